//! Sends what `labrys system install` has installed to a machine, once for each installation.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use labrys_host::{Host, HostError};

use super::Remote;
use crate::agent::examine::Installed;
use crate::probe::{Probe, missing, probe};

/// A server with its libraries can have a gigabyte.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The archive of an installation. It is made when the first machine turns out to need it.
pub(super) type Archive = OnceLock<Result<Vec<u8>, String>>;

/// Sends `installed` unless the machine has it, and finds out whether it can run there.
pub(super) fn provide(remote: &Remote, installed: &Installed, archive: &Archive) -> Probe {
    let name = installed.local.file_name().unwrap_or_default().to_string_lossy();
    let result = match send(remote, installed, archive) {
        Err(problem) => Err(missing(format!("it cannot be uploaded: {problem}"), "")),
        Ok(()) => verify(&remote.agent, installed).map_err(|error| {
            let fix = "install what it lacks there, or run Labrys on a machine like that one";
            missing(format!("it cannot run there: {}", reason(error)), fix)
        }),
    };
    let result = result.map(|()| installed.remote.display().to_string());
    probe(&name, "the node", installed.is_required, result)
}

fn send(remote: &Remote, installed: &Installed, archive: &Archive) -> Result<(), String> {
    let agent = &remote.agent;
    let [local, directory] = [&installed.local, &installed.remote].map(|it| it.to_string_lossy());
    if agent.run("test", &["-d", &directory]).is_ok() {
        return Ok(());
    }
    tracing::info!(node = agent.name(), "uploading {local}");
    let content = archive.get_or_init(|| pack(&installed.local)).as_ref()?;
    let file = agent.setup().directory.join("installed.tar.gz");
    agent.write_file(&file, content).map_err(reason)?;
    let arguments = [&*file.to_string_lossy(), &local, &directory];
    run_script(agent, include_str!("unpack.sh"), &arguments).map_err(reason)
}

fn pack(directory: &Path) -> Result<Vec<u8>, String> {
    let mut tar = Command::new("tar");
    tar.args(["--use-compress-program=gzip -1", "-cf", "-", "-C"]).arg(directory).arg(".");
    let output = tar.stdin(Stdio::null()).output().map_err(|error| format!("tar: {error}"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    }
    Ok(output.stdout)
}

fn verify(host: &dyn Host, installed: &Installed) -> Result<(), HostError> {
    let directory = installed.remote.to_string_lossy();
    let program = installed.program.as_deref().and_then(|program| installed.moved(program));
    let program = program.unwrap_or_default().to_string_lossy().into_owned();
    run_script(host, include_str!("verify.sh"), &[&directory, std::env::consts::ARCH, &program])?;
    if let Some(arguments) = &installed.version_arguments {
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        host.run_within(TIMEOUT, &program, &arguments)?;
    }
    Ok(())
}

/// Removes what earlier runs have uploaded to the working `directory`, if it is out of date.
pub(super) fn prune(remote: &Remote, directory: &Path) {
    let run = remote.agent.setup().directory.parent().unwrap_or(directory);
    let programs = remote.transport.programs().map(|program| program.on(directory));
    let installed = remote.needs.installed.iter().map(|installed| installed.remote.clone());
    let paths = [directory.to_owned(), run.to_owned()].into_iter().chain(programs).chain(installed);
    let paths: Vec<_> = paths.collect();
    let arguments: Vec<&str> = paths.iter().filter_map(|path| path.to_str()).collect();
    if let Err(error) = run_script(&remote.agent, include_str!("prune.sh"), &arguments) {
        tracing::warn!(node = remote.agent.name(), "older uploads remain: {}", reason(error));
    }
}

fn run_script(host: &dyn Host, script: &str, arguments: &[&str]) -> Result<(), HostError> {
    host.run_within(TIMEOUT, "sh", &[&["-c", script, "sh"], arguments].concat()).map(drop)
}

/// Returns why a command failed, without the command, which may be a whole script.
fn reason(error: HostError) -> String {
    match error {
        HostError::Command { detail, .. } => {
            detail.trim_start_matches("exit status: 1: ").to_owned()
        }
        other => other.to_string(),
    }
}
