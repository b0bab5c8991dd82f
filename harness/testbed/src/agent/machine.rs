//! Executes host operations on the agent's own machine.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use labrys_host::{CLIENTS, Host, HostError};
use serde::Serialize;
use serde_json::Value;
use walkdir::WalkDir;

use super::protocol::{AgentSetup, Bytes, HostWork, READ_CHUNK_BYTES};
use super::{AGENT_MARKER, RemotePeer};
use crate::{LocalHost, process};

pub(super) fn local_host(setup: &AgentSetup) -> anyhow::Result<LocalHost> {
    let address = *setup.addresses.get(&setup.node).context("the node has no address")?;
    let host = LocalHost::of_this_machine(&setup.node, address, &setup.directory)?;
    let path = process::path_with_system_directories();
    let mark = setup.directory.to_string_lossy();
    let host =
        host.with_variable(AGENT_MARKER, &mark).with_variable("PATH", &path.to_string_lossy());
    let host = host.with_process(setup.process.clone());
    Ok(if setup.shares_host && setup.process.is_some() { host.in_container() } else { host })
}

/// Returns the run's hosts: this machine, and a stub with the address of each other node.
pub(super) fn hosts(setup: &AgentSetup, host: &LocalHost) -> Vec<Arc<dyn Host>> {
    let others = setup.addresses.iter().filter(|(name, _)| **name != setup.node);
    let others = others.map(|(name, address)| {
        Arc::new(RemotePeer { name: name.clone(), address: *address }) as Arc<dyn Host>
    });
    // Each node's `SharedNetwork` has the addresses of the clients.
    let clients = RemotePeer { name: CLIENTS.to_owned(), address: Ipv4Addr::UNSPECIFIED.into() };
    others.chain([Arc::new(host.clone()) as Arc<dyn Host>, Arc::new(clients)]).collect()
}

pub(super) fn on_machine(host: &LocalHost, work: HostWork) -> Result<Value, HostError> {
    let host = &host.outside();
    Ok(match work {
        HostWork::Run { program, args, within_ms } => {
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            json(match within_ms {
                Some(within_ms) => {
                    host.run_within(Duration::from_millis(within_ms), &program, &args)?
                }
                None => host.run(&program, &args)?,
            })
        }
        HostWork::StartDaemon(spec) => json(host.start_daemon(&spec)?),
        HostWork::FindDaemon => json(host.daemon()?),
        HostWork::ProcessState(process) => json(host.process_state(process)?),
        HostWork::Signal { process, signal } => {
            host.signal(process, signal)?;
            Value::Null
        }
        HostWork::ReadFile { path, offset } => {
            let read = || {
                let mut file = File::open(&path)?;
                file.seek(SeekFrom::Start(offset))?;
                let mut content = Vec::new();
                file.take(READ_CHUNK_BYTES as u64).read_to_end(&mut content)?;
                Ok(content)
            };
            json(Bytes(read().map_err(host.file_error(&path))?))
        }
        HostWork::WriteFile { path, append: false, content } => {
            host.write_file(&path, &content.0)?;
            Value::Null
        }
        HostWork::WriteFile { path, append: true, content } => {
            let opened = File::options().append(true).open(&path);
            let written = opened.and_then(|mut file| file.write_all(&content.0));
            written.map_err(host.file_error(&path))?;
            Value::Null
        }
        HostWork::ListFiles { path } => json(list(&path).map_err(host.file_error(&path))?),
        HostWork::TextFiles(search) => json(host.text_files(&search)?),
        HostWork::SurveyData(survey) => json(host.survey_data(&survey)?),
        HostWork::Usage { data } => json(host.usage(&data)?),
    })
}

/// Converts a response to JSON. This cannot fail, because responses contain only numbers and
/// strings.
pub(super) fn json(answer: impl Serialize) -> Value {
    serde_json::to_value(answer).unwrap_or_default()
}

/// The regular files below a directory, relative to it, with their sizes in bytes.
fn list(directory: &Path) -> std::io::Result<BTreeMap<PathBuf, u64>> {
    let mut files = BTreeMap::new();
    for entry in WalkDir::new(directory) {
        let entry = entry.map_err(labrys_sanitize::walk::with_cause)?;
        if entry.file_type().is_file()
            && let Ok(name) = entry.path().strip_prefix(directory)
            && name.to_str().is_some()
        {
            files.insert(name.to_owned(), entry.metadata()?.len());
        }
    }
    Ok(files)
}
