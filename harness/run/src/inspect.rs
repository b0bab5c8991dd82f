//! Replays a simulated run up to a given time, and runs a command in its sandbox while its
//! processes are stopped.

use std::ffi::OsString;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow, ensure};
use labrys_checker::observer::{CommandPhase, Observation, observations};
use labrys_config::error::usage;
use labrys_config::run_directory::RunDirectory;
use labrys_reports::cause::Cause;
use labrys_simulator::DIRECTORY;

use crate::campaign_file::CampaignFile;
use crate::runner::simulated::{Execution, explained};
use crate::runner::{Listener, Message};

/// Where a replay stops.
#[derive(Clone, Copy)]
pub enum Place {
    /// At this time of the history.
    Time(Duration),
    /// At the event with this index.
    Event(u64),
}

/// Replays `run` up to `place`, and runs `command` there. The defaults are the moment that
/// `labrys shrink` found to cause the violation, and a shell.
///
/// The command needs the terminal, so this process becomes the simulator's supervisor. It must have
/// one thread.
pub fn inspect(
    run: &RunDirectory,
    place: Option<Place>,
    command: &[OsString],
    listener: Listener<'_>,
) -> Result<ExitStatus> {
    let file = CampaignFile::read(&run.config(), listener)?;
    if !file.options.capabilities().replays {
        let fix =
            format!("Simulate it first: labrys sim {}", labrys_sanitize::shell::path(run.config()));
        return Err(usage(anyhow!("only a simulated run can be replayed to a moment. {fix}")));
    }
    let at = time_of(place, run).map_err(usage)?;
    let request = file.single_request(file.options.clone(), &Default::default());
    let (config, system) = request.configure()?;
    listener(Message::Note(format!("replaying up to {:.6} s", at.as_secs_f64())));
    let out = tempfile::tempdir().context("creating a temporary directory")?;
    let directory = RunDirectory::create(out.path(), &config.name, SystemTime::now(), config.seed)?;
    directory.write_config(&config)?;
    let mut execution = Execution::new(&request, &config, &system, &directory, listener)?;
    if let Some(recording) = &request.recording {
        recording
            .replay_warnings(&config, &execution.supervision)
            .into_iter()
            .map(Message::Warning)
            .for_each(listener);
        execution.stop_like(recording)?;
    }
    execution.supervision.probes.stop_at = Some(at);
    let mut status = None;
    labrys_simulator::inspect(&execution.supervision, |mounts| {
        status = Some(run_in_namespace(mounts, command, listener))
    })
    .map_err(explained)?;
    status.context("the replay has ended before that time, so it differs from the recorded run")?
}

fn time_of(place: Option<Place>, run: &RunDirectory) -> Result<Duration> {
    let history = run.read_history()?;
    let time_ns = match place {
        Some(Place::Time(time)) => u64::try_from(time.as_nanos()).unwrap_or(u64::MAX),
        Some(Place::Event(index)) => {
            history
                .event(index)
                .with_context(|| format!("--at: the history has no event #{index}"))?
                .time_ns
        }
        None => {
            let cause = labrys_recorded::runs::read_optional::<Cause>(&run.cause())?;
            // If the cause links to another run's report, its times refer to that run.
            let moment =
                cause.filter(|cause| cause.report.is_none()).and_then(|cause| cause.moment());
            let end_of_test = || {
                let is_end = |observation: &Observation| {
                    matches!(observation, Observation::Command { phase: CommandPhase::OwnTest, .. })
                };
                let end = observations(&history).find(|(_, observation)| is_end(observation));
                end.map(|(event, _)| event.time_ns)
            };
            let time_ns = moment.map(|[_, (time_ns, _)]| time_ns).or_else(end_of_test);
            time_ns.context("say where to stop, e.g. with --at 3.2s")?
        }
    };
    let end_ns = history.events().last().map_or(0, |event| event.time_ns);
    ensure!(time_ns <= end_ns, "--at: the history ends at {:.3} s", end_ns as f64 / 1e9);
    Ok(Duration::from_nanos(time_ns))
}

/// Runs `command` in the mount namespace `mounts`.
fn run_in_namespace(
    mounts: &Path,
    command: &[OsString],
    listener: Listener<'_>,
) -> Result<ExitStatus> {
    let mut enter = Command::new("nsenter");
    enter.arg(format!("--mount={}", mounts.display()));
    enter
        .args(["--preserve-credentials", "sh", "-c", r#"cd "$0" && exec "$@""#, DIRECTORY])
        .args(command);
    if command.is_empty() {
        let hint = "stopped: the nodes' files are below nodes/, and `ps ax` lists the processes. \
                    Leave with `exit`";
        listener(Message::Note(hint.to_owned()));
        enter.arg(std::env::var_os("SHELL").unwrap_or_else(|| "sh".into()));
    }
    enter.status().context("starting nsenter, which comes with util-linux")
}
