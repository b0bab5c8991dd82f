//! Downloads a run's files from its machines, when the run ends or during a later cleanup.

use std::cell::RefCell;
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use labrys_config::inventory::is_shell_safe;
use labrys_host::HostError;
use labrys_nemesis::Entry;
use labrys_sanitize::secrets::{self, Stream};

use super::programs::programs;
use super::transport::SshTransport;
use super::{SYSTEM_DIRECTORY, SshTestbedConfig, agent_arguments};
use crate::TestbedNode;
use crate::agent::protocol::{CleanupReport, MAX_LINE_BYTES, Response, Work, line, read_line};
use crate::agent::{CONNECT_TIMEOUT, CallError, Caller, Channel, JOURNAL, Transport, Watchdog};
use crate::disks::DATA_DIRECTORIES;
use crate::process::{free_mib, in_parallel};

/// Idle timeout while a machine is healed. It is long because it covers two phases. First the agent
/// is asked to exit, and may wait for its harness to reconnect, for in-flight actions and for slow
/// undos. If the agent takes too long, it is killed, and the cleanup is then repeated from its
/// journal.
const HEAL_TIMEOUT: Duration = Duration::from_secs(240);

/// A node's data, or one of its logs, may take the local free space divided by this. That leaves
/// room for the other nodes, which are downloaded at the same time.
const PARTS_OF_FREE_SPACE: u64 = 10;

/// The local paths at which a run keeps its machines' state and files.
#[derive(Clone, Debug)]
pub struct LocalFiles {
    /// The journal of faults, whose first entry names the machines.
    pub journal: PathBuf,
    /// The directory with one subdirectory per node.
    pub nodes: PathBuf,
    /// A directory with a marker file for each node whose machine may still hold files of the run.
    /// It is removed with the last marker.
    pub unfetched: PathBuf,
}

impl LocalFiles {
    pub(super) fn mark_unfetched(&self, node: &str) -> io::Result<()> {
        fs::create_dir_all(&self.unfetched)?;
        fs::write(self.unfetched.join(node), "")
    }

    /// Removes a node's marker. Errors are ignored, because they only cause another download.
    pub(super) fn mark_fetched(&self, node: &str) {
        let _ = fs::remove_file(self.unfetched.join(node))
            .and_then(|()| fs::remove_dir(&self.unfetched));
    }

    /// Copies a node's files, except those that were uploaded. Returns a warning about what was too
    /// large.
    pub(super) fn download(
        &self,
        agent: &impl Caller,
        directory: &Path,
        with_data: bool,
    ) -> Result<Option<String>> {
        let files = match agent.list_files(directory) {
            Err(HostError::File { source, .. }) if source.kind() == ErrorKind::NotFound => {
                return Ok(None);
            }
            files => files?,
        };
        let is_data = |file: &Path| DATA_DIRECTORIES.iter().any(|data| file.starts_with(data));
        let data_mib = files
            .iter()
            .filter(|(file, _)| is_data(file))
            .map(|(_, bytes)| *bytes)
            .fold(0, u64::saturating_add)
            >> 20;
        fs::create_dir_all(&self.nodes)?;
        let room_mib = free_mib(&self.nodes)? / PARTS_OF_FREE_SPACE;
        // The files stay on the machine until there is room.
        ensure!(room_mib > 0, "the disk of {} is full", self.nodes.display());
        let is_too_large = with_data && data_mib > room_mib;
        let takes_data = with_data && !is_too_large;
        let mut left_out = Vec::new();
        if is_too_large {
            left_out.push(format!("its data ({data_mib} MiB)"));
        }
        for (file, length_bytes) in &files {
            if file.starts_with(SYSTEM_DIRECTORY) {
                continue;
            }
            if is_data(file) && !takes_data {
                continue;
            }
            // Reject path traversal from an untrusted machine.
            let is_inside = file.components().all(|part| matches!(part, Component::Normal(_)));
            ensure!(is_inside, "{} is outside the node's directory", file.display());
            let start = if is_data(file) { 0 } else { length_bytes.saturating_sub(room_mib << 20) };
            if start > 0 {
                left_out.push(format!("the start of {}", file.display()));
            }
            let to = self.nodes.join(agent.node()).join(file);
            if file == Path::new(JOURNAL) {
                download_journal(agent, &directory.join(file), &to)?;
            } else {
                download_file(agent, &directory.join(file), start, &to)?;
            }
        }
        Ok((!left_out.is_empty()).then(|| {
            format!("{}: this disk has no room for {}", agent.node(), left_out.join(", "))
        }))
    }
}

/// Copies a file, with masks for its secrets and holes for its zeros. Many systems allocate their
/// logs in advance.
fn download_file(agent: &impl Caller, path: &Path, start: u64, to: &Path) -> Result<(), HostError> {
    let failed = |source| local_error(to, source);
    let file = to
        .parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| File::create(to))
        .map_err(failed)?;
    let mut length = 0;
    let mut append = |bytes: Vec<u8>| {
        if bytes != vec![0; bytes.len()] {
            file.write_all_at(&bytes, length).map_err(failed)?;
        }
        length += bytes.len() as u64;
        Ok(())
    };
    let mut stream = None;
    agent.read_chunks(path, start, |chunk| {
        append(stream.get_or_insert_with(|| Stream::for_file(chunk)).push(chunk))
    })?;
    stream.map_or(Ok(()), |mut stream| append(stream.finish()))?;
    file.set_len(length).map_err(failed)
}

/// Copies an agent's journal without the values of the variables that were passed on by name. Only
/// the agent needs them, to restart its node.
fn download_journal(agent: &impl Caller, path: &Path, to: &Path) -> Result<(), HostError> {
    let mut content = Vec::new();
    agent.read_chunks(path, 0, |chunk| {
        content.extend(chunk);
        Ok(())
    })?;
    let mut text = String::new();
    // A torn last line is left out.
    for line in String::from_utf8_lossy(&content).split_inclusive('\n') {
        match serde_json::from_str(line) {
            Ok(Entry::Daemons { mut daemons }) => {
                for spec in daemons.values_mut() {
                    spec.env.retain(|(name, _)| !spec.passed_variables.contains(name));
                }
                text += &serde_json::to_string(&Entry::Daemons { daemons }).expect("it was JSON");
                text.push('\n');
            }
            _ if line.ends_with('\n') => text += line,
            _ => {}
        }
    }
    let made = to.parent().map_or(Ok(()), fs::create_dir_all);
    made.and_then(|()| fs::write(to, secrets::mask(&text)))
        .map_err(|source| local_error(to, source))
}

fn local_error(path: &Path, source: io::Error) -> HostError {
    HostError::File { host: "this machine".to_owned(), path: path.to_owned(), source }
}

/// Options of [`heal_machines`].
#[derive(Clone, Copy, Default)]
pub struct Healing<'a> {
    /// Whether to end a run that is still active.
    pub force: bool,
    /// Where to move the files that the run has left on the machines.
    pub fetch_to: Option<&'a LocalFiles>,
    /// Whether to download the nodes' data too.
    pub with_data: bool,
    /// Whether to leave out the machines that are known to be clean.
    pub only_unfetched: bool,
}

/// Heals the machines of a run in parallel, and returns the result for each node.
pub fn heal_machines(
    config: &SshTestbedConfig,
    how: Healing<'_>,
) -> Result<Vec<(String, Result<CleanupReport>)>> {
    validate_journal(config).map_err(anyhow::Error::msg)?;
    let programs = Arc::new(programs(&config.inventory, None)?);
    let fetch_to =
        |node: &TestbedNode| how.fetch_to.filter(|files| files.unfetched.join(&node.name).exists());
    let machines = config.inventory.machines.iter().zip(&config.nodes);
    let machines = machines.filter(|(_, node)| !how.only_unfetched || fetch_to(node).is_some());
    Ok(in_parallel(machines, |(machine, node)| {
        let mut arguments = agent_arguments("heal", &node.directory);
        if how.force {
            arguments.push("--force".to_owned());
        }
        let transport = SshTransport::new(&config.inventory, machine, &programs, arguments);
        (node.name.clone(), heal(&transport, node, Healing { fetch_to: fetch_to(node), ..how }))
    }))
}

fn heal(transport: &dyn Transport, node: &TestbedNode, how: Healing<'_>) -> Result<CleanupReport> {
    let watchdog = Watchdog::start(CONNECT_TIMEOUT)?;
    let explained = |reason: String| match watchdog.timed_out_after() {
        Some(silent) => anyhow!("{}: nothing was received for {} s", node.name, silent.as_secs()),
        None => anyhow!(reason),
    };
    let Channel { reader, writer, close_reason } =
        transport.open(&watchdog).map_err(|error| explained(error.reason))?;
    watchdog.set_timeout(HEAL_TIMEOUT);
    let healer = Healer {
        node,
        reader: RefCell::new(BufReader::new(reader)),
        writer: RefCell::new(writer),
        watchdog: &watchdog,
    };
    let Ok(Response::CleanedUp(mut report)) = healer.receive() else {
        bail!(explained(close_reason()))
    };
    if let Some(files) = how.fetch_to
        && report.left.is_empty()
    {
        let warning = files
            .download(&healer, &node.directory, how.with_data)
            .with_context(|| format!("downloading the files of {}", node.name))?;
        report.ended.extend(warning);
        if let Response::CleanedUp(removal) = healer.request(Work::ShutDown { remove: true })? {
            report.left = removal.left;
        }
        if report.left.is_empty() {
            files.mark_fetched(&node.name);
        }
    }
    Ok(report)
}

/// The connection to `agent heal`.
struct Healer<'a> {
    node: &'a TestbedNode,
    reader: RefCell<BufReader<Box<dyn Read + Send>>>,
    writer: RefCell<Box<dyn Write + Send>>,
    watchdog: &'a Watchdog,
}

impl Healer<'_> {
    fn receive(&self) -> io::Result<Response> {
        let text = read_line(&mut *self.reader.borrow_mut(), MAX_LINE_BYTES)?
            .ok_or(ErrorKind::ConnectionAborted)?;
        self.watchdog.record_activity();
        Ok(serde_json::from_slice(text.as_bytes())?)
    }
}

impl Caller for Healer<'_> {
    fn node(&self) -> &str {
        &self.node.name
    }

    fn request(&self, work: Work) -> Result<Response, CallError> {
        let sent = line(&work).and_then(|line| self.writer.borrow_mut().write_all(line.as_bytes()));
        sent.and_then(|()| self.receive())
            .map_err(|error| CallError(format!("{}: {error}", self.node.name)))
    }
}

impl Drop for Healer<'_> {
    fn drop(&mut self) {
        self.watchdog.cut();
    }
}

/// Validates the machines in a journal like user input, because a run directory may come from
/// someone else.
fn validate_journal(config: &SshTestbedConfig) -> Result<(), String> {
    config.inventory.check()?;
    let ours = config.inventory.directory();
    let is_ours = |directory: &Path| {
        let below = directory.strip_prefix(ours).map(|rest| rest.to_string_lossy().into_owned());
        below.is_ok_and(|rest| !rest.split('/').any(|part| part == "..") && is_shell_safe(&rest))
    };
    match config.nodes.iter().find(|node| !is_ours(&node.directory)) {
        Some(node) => Err(format!(
            "invalid journal: the directory of {} is {}, which is outside {}",
            node.name,
            node.directory.display(),
            ours.display()
        )),
        None => Ok(()),
    }
}
