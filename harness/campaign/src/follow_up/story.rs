//! Converts the effects that the simulator recorded into steps, and writes the story that a run's
//! reports show.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use labrys_checker::violation::slug;
use labrys_config::files::write_file;
use labrys_config::run_directory::RunDirectory;
use labrys_reports::story::{Access, CLIENTS, StepKind, StoryStep, Subject};
use labrys_simulator::DIRECTORY;
use labrys_simulator::control::TrapAction;
use labrys_simulator::message::Intent;
use labrys_simulator::probe::{Effect, Frame, Object, Probes, Watch};
use labrys_testbed::{HARNESS_ADDRESS, OBSERVER_ADDRESS};

/// Number of steps before the violation that a run directory lists. More would reach further back,
/// but make every invalid run larger.
const LISTED_STEPS: usize = 10_000;

/// Returns the probes that record what the story of `subject` needs.
pub fn probes(subject: &Subject<'_>) -> Probes {
    let period = |ns: RangeInclusive<u64>| {
        Duration::from_nanos(*ns.start())..=Duration::from_nanos(*ns.end())
    };
    let stalls = subject.moments_ns().into_iter().map(period).collect();
    let watch = if subject.precedes_history() {
        Watch::Prelude
    } else {
        Watch::Period(period(subject.period_ns()))
    };
    Probes { watch: Some(watch), stalls, ..Probes::default() }
}

/// Writes the story and the list of steps into `run`, whose nodes have these names.
pub fn write(
    run: &RunDirectory,
    subject: &Subject<'_>,
    effects: &[Effect],
    nodes: &[String],
) -> anyhow::Result<()> {
    let steps: Vec<StoryStep> =
        effects.iter().filter_map(|effect| step_of(effect, nodes)).flat_map(lines_of).collect();
    write_file(&run.story(), serde_json::to_vec_pretty(&subject.story(&steps))?)?;
    let last = steps[steps.len().saturating_sub(LISTED_STEPS)..].iter();
    write_file(&run.steps(), last.map(|step| format!("{step}\n")).collect::<String>())
}

fn step_of(effect: &Effect, nodes: &[String]) -> Option<StoryStep> {
    let name = |address: Ipv4Addr| match address {
        HARNESS_ADDRESS => Some(CLIENTS),
        _ if address.is_loopback() => None,
        _ => nodes.get(usize::from(address.octets()[3]).checked_sub(1)?).map(String::as_str),
    };
    let node = name(effect.machine)?;
    let (kind, what) = match &effect.object {
        Object::Link { from, to, intent } => {
            let end_at = |address| {
                from.iter().chain([to]).copied().find(|end: &SocketAddrV4| *end.ip() == address)
            };
            // Leave out the observer's own requests, and the first hop of a forwarded port.
            if end_at(OBSERVER_ADDRESS).is_some() || node == CLIENTS && to.ip().is_loopback() {
                return None;
            }
            let to = name(*to.ip()).unwrap_or(node).to_owned();
            (
                StepKind::Message {
                    to,
                    client: end_at(HARNESS_ADDRESS),
                    access: intent.and_then(access_of),
                },
                String::new(),
            )
        }
        Object::Files(paths) => {
            on_files(effect, paths, &Path::new(DIRECTORY).join("nodes").join(node))?
        }
        Object::Trap(trap) => {
            let moment = if trap.is_after { "after" } else { "before" };
            let what = match trap.action {
                TrapAction::Reset => format!("loses its connection just {moment} it sends"),
                TrapAction::Kill => format!("is killed just {moment} it sends"),
                TrapAction::Stop => format!("is paused just {moment} it sends"),
                TrapAction::Error => format!("gets an error {moment} its request takes effect"),
                TrapAction::Close => {
                    format!("finds its connection closed {moment} its request takes effect")
                }
                TrapAction::Late => "sees its request fail, which then arrives late".to_owned(),
            };
            (StepKind::Fault(vec![node.to_owned()]), format!("{node} {what}"))
        }
        Object::Stall { length, stack } => {
            let length_ms = length.as_secs_f64() * 1e3;
            let (place, library_frames) = place(stack);
            let call = if effect.call.is_empty() {
                String::new()
            } else {
                format!(" at the system call `{}`", effect.call)
            };
            let what =
                format!("thread {} stalls for {length_ms:.2} ms{call} in {place}", effect.thread);
            (
                StepKind::Stall {
                    length_ns: u64::try_from(length.as_nanos()).ok()?,
                    library_frames,
                },
                what,
            )
        }
    };
    // A client may send its credentials in an encoding that no mask recognizes.
    let data =
        if node == CLIENTS { format!("{} bytes", effect.length) } else { effect.text.clone() };
    let binary_bytes = (effect.is_binary && node != CLIENTS).then_some(effect.length);
    let time_ns = u64::try_from(effect.at.as_nanos()).ok()?;
    let file =
        if let Object::Files(paths) = &effect.object { paths.first().cloned() } else { None };
    Some(StoryStep {
        file,
        time_ns,
        node: node.to_owned(),
        thread: Some(effect.thread),
        kind,
        what,
        data,
        binary_bytes,
    })
}

fn access_of(intent: Intent) -> Option<Access> {
    match intent {
        Intent::Write => Some(Access::Write),
        Intent::Unknown => Some(Access::Unknown),
        Intent::Read => Some(Access::Read),
        Intent::Housekeeping => None,
    }
}

/// Makes a step of each line that is logged, without its timestamp, and puts other data on one
/// line.
fn lines_of(step: StoryStep) -> Vec<StoryStep> {
    if step.kind != StepKind::Log || step.binary_bytes.is_some() {
        return vec![StoryStep {
            data: step.data.split_whitespace().collect::<Vec<_>>().join(" "),
            ..step
        }];
    }
    let of_line = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let time = words
            .iter()
            .take_while(|word| slug(word).is_empty())
            .position(|word| word.matches(':').count() >= 2);
        StoryStep { data: words[time.map_or(0, |at| at + 1)..].join(" "), ..step.clone() }
    };
    step.data.lines().map(of_line).filter(|line| !line.data.is_empty()).collect()
}

/// Formats a stack: the library function that was called, then the program's own innermost
/// functions. Also returns how many of the named functions are in libraries.
fn place(stack: &[Frame]) -> (String, usize) {
    let first = stack.iter().position(Frame::is_of_user).map_or(0, |own| own.saturating_sub(1));
    if stack.is_empty() {
        return ("generated code".to_owned(), 1);
    }
    let named = stack[first..].iter().take(3);
    let library_frames = named.clone().take_while(|frame| !frame.is_of_user()).count();
    let names: Vec<_> = named.map(Frame::to_string).collect();
    (names.join(", called from "), library_frames)
}

/// Describes a call on files. `home` is the node's directory, which has its logs at the top.
fn on_files(effect: &Effect, paths: &[PathBuf], home: &Path) -> Option<(StepKind, String)> {
    let first = paths.first().filter(|first| !first.starts_with("/proc"))?;
    if first.parent() == Some(home) && first.extension().is_some_and(|extension| extension == "log")
    {
        return Some((StepKind::Log, String::new()));
    }
    let short = |path: &PathBuf| path.strip_prefix(home).unwrap_or(path).display().to_string();
    let call = if effect.call.starts_with("open") { "create or empty" } else { &effect.call };
    let files = paths.iter().map(short).collect::<Vec<_>>().join(" → ");
    let (kind, outcome) = match effect.result.map(|(_, result)| result) {
        None => (StepKind::Error, " (the process died in this call)".to_owned()),
        Some(result @ ..0) => {
            let error = std::io::Error::from_raw_os_error(
                i32::try_from(result.unsigned_abs()).unwrap_or(i32::MAX),
            );
            match error.kind() {
                // Programs often create and remove files just in case.
                kind @ (ErrorKind::AlreadyExists | ErrorKind::NotFound) => {
                    (StepKind::Disk, format!(" ({kind})"))
                }
                _ => (StepKind::Error, format!(" (failed: {error})")),
            }
        }
        Some(result) if result < effect.length as i64 => {
            (StepKind::Error, format!(" (only {result} bytes were written)"))
        }
        Some(_) if call.contains("sync") => (StepKind::Sync, String::new()),
        Some(_) => (StepKind::Disk, String::new()),
    };
    let took_ms = effect
        .result
        .map_or(0.0, |(returned, _)| returned.saturating_sub(effect.at).as_secs_f64() * 1e3);
    let took = if took_ms >= 1.0 { format!(" (took {took_ms:.1} ms)") } else { String::new() };
    let size = if effect.length > 0 && !effect.is_binary {
        format!(", {} bytes", effect.length)
    } else {
        String::new()
    };
    Some((kind, format!("{call} {files}{outcome}{took}{size}")))
}
