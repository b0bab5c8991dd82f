//! Runs the harness in this process, with its log and its progress.

use std::path::Path;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result};
use labrys_checker::verdict::Validity;
use labrys_config::TestConfig;
use labrys_config::error::Error;
use labrys_config::output::MOVED_OUT;
use labrys_config::run_directory::RunDirectory;
use labrys_sanitize::secrets::MaskingWriter;
use labrys_simulator::control::{self, Request};
use tokio::sync::watch;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;

use super::child::{Message, tell, with_progress};
use super::online_checker::OnlineChecker;
use super::{RunRequest, visibility};
use crate::phases::{self, Ran, RunOutcome, Setup};
use crate::progress::{Phase, Progress};

/// Like [`perform`], but hides Labrys's output directories from the programs under test, if they
/// run in namespaces.
pub(super) fn perform_with_output_hidden(request: &RunRequest, mut setup: Setup) -> Result<Ran> {
    let Some(namespaces) = setup.namespaces.clone() else { return perform(request, setup) };
    let Setup { config, system, directory, .. } = &setup;
    let here = std::env::current_dir()?;
    let named = visibility::named(&here, config, system);
    let named: Vec<_> = named.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let mut hidden = visibility::output(directory, &here, system);
    hidden.retain(|output| !named.iter().any(|path| path.starts_with(output)));

    // A command may put its own results beside ours, as with `--junitxml=labrys-runs/pytest.xml`.
    let paths = config.command.iter().flat_map(|word| word.split([' ', '=', '>']));
    hidden.retain(|output| {
        !paths
            .clone()
            .any(|path| here.join(path).parent().is_some_and(|parent| parent.starts_with(output)))
    });

    let out = directory.out()?.to_owned();
    namespaces.bind(&out, Path::new(MOVED_OUT))?;
    let moved = Path::new(MOVED_OUT).join(directory.path().strip_prefix(&out)?);
    setup.directory = RunDirectory::open(&moved)?;
    setup.config.out = MOVED_OUT.into();
    let ran = namespaces.while_covering(&hidden, || perform(request, setup))?;

    let restore_paths = |text: &mut String| *text = text.replace(MOVED_OUT, &out.to_string_lossy());
    match ran.map_err(Error::from) {
        Ok(mut ran) => {
            ran.warnings().iter_mut().for_each(restore_paths);
            Ok(ran)
        }
        Err(mut error) => {
            restore_paths(&mut error.message);
            Err(error.into())
        }
    }
}

/// Performs a run. Must be called at most once per process.
pub(super) fn perform(request: &RunRequest, setup: Setup) -> Result<Ran> {
    let Setup { config, system, directory, .. } = &setup;
    start_log(directory)?;
    // On virtual time, only one thread runs at a time, so further ones would only cost system
    // calls.
    let has_virtual_time = config.capabilities().has_virtual_time;
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if has_virtual_time {
        builder.worker_threads(1);
    }
    if crate::machines::route_clients(config, system)? {
        // Each client, and the observer of each node, may now block a thread while it connects.
        builder.worker_threads((config.threads() + config.nodes + 2).min(256));
    }
    let runtime = builder.enable_all().build()?;
    let (sender, progress) = watch::channel(Progress::default());
    let online_checker = online_checker_of(request, config, directory);
    // From the main thread, every handoff to another task would be a system call, which makes the
    // interpreter five times slower.
    let run = runtime.spawn(phases::run(setup, online_checker, sender));
    let mut warned = 0;
    let mut report = || {
        let now = progress.borrow().clone();
        now.warnings[warned..].iter().cloned().map(Message::Warning).for_each(tell);
        warned = now.warnings.len();
        let awaited = (now.phase == Phase::SettingUp).then(labrys_testbed::awaited_machines);
        tell(Message::Progress(awaited.flatten().unwrap_or_else(|| now.to_string())));
    };
    let ran = if has_virtual_time {
        runtime.block_on(run)
    } else {
        with_progress(&mut report, || runtime.block_on(run))
    };
    report();
    // Do not wait for blocked tasks, such as a hung nemesis or an abandoned client.
    runtime.shutdown_background();
    ran?.inspect_err(|error| tracing::error!("{error:#}"))
}

fn online_checker_of(
    request: &RunRequest,
    config: &TestConfig,
    directory: &RunDirectory,
) -> Option<phases::OnlineCheckerFn> {
    // A simulated run makes these requests even without `--fail-fast`, so that the flag does not
    // change the schedule.
    if config.capabilities().has_virtual_time {
        return Some(Arc::new(|_, _| {
            control::request(&Request::AskOnlineChecker).is_ok_and(|answer| answer != 0)
        }));
    }
    if !config.fail_fast {
        return None;
    }
    let online_checker = OnlineChecker::new(request, config, directory);
    Some(Arc::new(move |check, is_cancelled| online_checker.should_stop(check, is_cancelled)))
}

/// Sends the user the run's notes and warnings.
pub(super) fn tell_notes_and_warnings(outcome: &RunOutcome) {
    // Any other verdict says so itself.
    if let (Some(why), Validity::Invalid) = (&outcome.stopped_early, outcome.verdict.validity) {
        tell(Message::Note(format!("labrys: {why}")));
    }
    outcome.warnings.iter().cloned().map(Message::Warning).for_each(tell);
}

fn start_log(directory: &RunDirectory) -> Result<()> {
    let path = directory.log();
    let file = std::fs::File::create(&path).with_context(|| path.display().to_string())?;
    // Parse `RUST_LOG` as `Targets`, because `EnvFilter` would pull in a regex engine.
    let chosen = std::env::var("RUST_LOG").ok().and_then(|text| text.parse().ok());
    let targets: Targets = chosen.unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    let lines = tracing_subscriber::fmt::layer()
        .with_ansi(false)
        .with_writer(Mutex::new(MaskingWriter(file)));
    let subscriber = tracing_subscriber::registry().with(lines).with(targets);
    Ok(subscriber.try_init()?)
}
