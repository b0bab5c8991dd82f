//! Turns the system calls that the supervisor has watched into the steps that a report shows.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use labrys_reports::cause::{Step, StepKind};
use labrys_sanitize::secrets;
use labrys_simulator::DIRECTORY;
use labrys_simulator::probe::{Effect, Object};
use labrys_testbed::{HARNESS_ADDRESS, OBSERVER_ADDRESS};

/// Number of written bytes that a step quotes, unless they are a line of a log.
const QUOTED_BYTES: usize = 80;

/// Returns the steps of the nodes with these names.
pub fn of(effects: &[Effect], nodes: &[String]) -> Vec<Step> {
    let name = |address: Ipv4Addr| {
        if address.is_loopback() {
            return None;
        }
        nodes.get(usize::from(address.octets()[3]).checked_sub(1)?)
    };
    let step = |effect: &Effect| {
        let node = name(effect.machine)?;
        let (kind, what) = match &effect.object {
            // Labrys's own questions are no part of the story.
            Object::Peer(peer) if *peer.ip() == OBSERVER_ADDRESS => return None,
            Object::Peer(peer) => {
                let other =
                    if *peer.ip() == HARNESS_ADDRESS { "a client".to_owned() } else { peer.to_string() };
                (StepKind::Network, format!("to {}{}", name(*peer.ip()).unwrap_or(&other), quoted(effect)))
            }
            Object::Files(paths) => on_files(effect, paths, &Path::new(DIRECTORY).join("nodes").join(node))?,
        };
        let time_ns = u64::try_from(effect.at.as_nanos()).ok()?;
        Some(Step { time_ns, node: node.clone(), kind, what })
    };
    effects.iter().filter_map(step).collect()
}

/// Describes a call on files. `home` is the node's directory, which has its logs at the top.
fn on_files(effect: &Effect, paths: &[PathBuf], home: &Path) -> Option<(StepKind, String)> {
    let first = paths.first().filter(|first| !first.starts_with("/proc"))?;
    if first.parent() == Some(home) && first.extension().is_some_and(|extension| extension == "log") {
        let text = secrets::mask(&String::from_utf8_lossy(&effect.bytes)).trim().replace('\n', " ⏎ ");
        return (!text.is_empty()).then_some((StepKind::Log, text));
    }
    let short = |path: &PathBuf| path.strip_prefix(home).unwrap_or(path).display().to_string();
    let call = if effect.call.starts_with("open") { "create or empty" } else { &effect.call };
    let files = Vec::from_iter(paths.iter().map(short)).join(" → ");
    let error = |result: i64| {
        std::io::Error::from_raw_os_error(i32::try_from(result.unsigned_abs()).unwrap_or(i32::MAX))
    };
    let (kind, outcome) = match effect.result.map(|(_, result)| result) {
        None => (StepKind::Error, " (the process died in this call)".to_owned()),
        // Programs often create and remove files just in case.
        Some(result @ ..0)
            if matches!(error(result).kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound) =>
        {
            (StepKind::Disk, format!(" ({})", error(result).kind()))
        }
        Some(result @ ..0) => (StepKind::Error, format!(" (failed: {})", error(result))),
        Some(result) if result < effect.length as i64 => {
            (StepKind::Error, format!(" (only {result} bytes were written)"))
        }
        Some(_) => (StepKind::Disk, String::new()),
    };
    let took_ms =
        effect.result.map_or(0.0, |(returned, _)| returned.saturating_sub(effect.at).as_secs_f64() * 1e3);
    let took = if took_ms >= 1.0 { format!(" (took {took_ms:.1} ms)") } else { String::new() };
    Some((kind, format!("{call} {files}{outcome}{took}{}", quoted(effect))))
}

/// Returns the number and the first of the written bytes, with a dot for each that is not printable.
fn quoted(effect: &Effect) -> String {
    if effect.length == 0 {
        return String::new();
    }
    let printable = |byte: &u8| if (b' '..=b'~').contains(byte) { char::from(*byte) } else { '·' };
    let text = secrets::mask(&effect.bytes.iter().map(printable).collect::<String>());
    let more = if effect.length > QUOTED_BYTES { "…" } else { "" };
    format!(", {} bytes: {}{more}", effect.length, text.chars().take(QUOTED_BYTES).collect::<String>())
}
