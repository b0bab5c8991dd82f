//! [`Length`]: divides a long run into parts, and ends a run in order before the memory or the disk
//! runs out.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Once, OnceLock};

use labrys_checker::ModelId;
use labrys_checker::observer::Observation;
use labrys_config::TestConfig;
use labrys_config::run_directory::RunDirectory;
use labrys_history::{Event, Recorder};
use labrys_import::allocator::in_use_bytes;
use labrys_import::memory::memory_budget_bytes;
use labrys_testbed::process::free_mib;
use labrys_workloads::generator::{BoxGenerator, Context, Generator, Invocation, Peek};
use labrys_workloads::parts::{Borders, Division, SHORT_RUN};
use tokio::sync::{Notify, watch};

use super::active::Test;
use super::history_check::HistoryCheck;
use crate::progress::Progress;
use crate::workload::Source;

/// A part of this size is checked in well under a second, so a violation is seen soon.
const PART_BYTES: u64 = 32 << 20;

/// The memory budget of a check divided by this is the longest history that is checked whole. Its
/// events take twice its length, and the check and the report several times that.
const WHOLE_DIVISOR: u64 = 6;

/// The same for a part. Its events are copied, and it may be checked together with another.
const PART_DIVISOR: u64 = 16;

/// The same for what the check keeps of all parts. The last check holds it twice.
const KEPT_DIVISOR: u64 = 3;

/// The parts leave this much of the budget to the stacks of threads, which `ulimit -d` counts.
const STACKS_BYTES: u64 = 24 << 20;

/// However little memory there is, a part has some operations on each of its keys.
const MIN_PART_BYTES: u64 = 1 << 20;

/// At so many borders in a row, the memory may be that of a log that is just being searched.
const CROWDED_BORDERS: u32 = 3;

/// The longest history of a simulated run. A seed must give the same run on every machine.
const SIMULATED_BYTES: u64 = 1 << 30;

/// About how much history an operation makes.
const OPERATION_BYTES: f64 = 200.0;

/// With less free space, the run ends once it has used more than is left.
const DISK_RESERVE_MIB: u64 = 1_024;

pub(super) struct Length {
    recorder: Arc<Recorder>,
    directory: RunDirectory,
    check: Arc<HistoryCheck>,
    progress: watch::Sender<Progress>,
    /// Why the run is not divided, once that is known.
    obstacle: OnceLock<Option<String>>,
    part_bytes: u64,
    whole_bytes: u64,
    /// The free space when the run began, if that is watched.
    first_free_mib: Option<u64>,
    /// The number of the present part.
    part: AtomicU32,
    /// Signals that a part is finished.
    pub finished: Notify,
    slowed: Once,
    /// At how many borders in a row too much memory was in use.
    crowded_borders: AtomicU32,
    /// Why the main phase must end.
    end: OnceLock<String>,
}

impl Length {
    pub fn new(test: Test<'_>, recorder: &Arc<Recorder>) -> Length {
        let Test { config, workload, directory, check, progress, .. } = test;
        let is_real = !config.capabilities().has_virtual_time;
        let budget_bytes = if is_real { memory_budget_bytes() as u64 } else { u64::MAX };
        let part_bytes = budget_bytes.saturating_sub(STACKS_BYTES) / PART_DIVISOR;
        let most_bytes = if config.time_limit > SHORT_RUN { PART_BYTES } else { u64::MAX };
        let obstacle = match obstacle_to_parts(config, workload, check) {
            // A user's model is asked when there are operations to show it.
            None if !check.own_checkers().is_empty() => OnceLock::new(),
            known => known.into(),
        };
        let length = Length {
            recorder: Arc::clone(recorder),
            directory: directory.clone(),
            check: Arc::clone(check),
            progress: progress.clone(),
            obstacle,
            part_bytes: part_bytes.clamp(MIN_PART_BYTES, most_bytes),
            whole_bytes: if is_real { budget_bytes / WHOLE_DIVISOR } else { SIMULATED_BYTES },
            first_free_mib: is_real.then(|| free_mib(directory.path()).ok()).flatten(),
            part: AtomicU32::new(1),
            finished: Notify::new(),
            slowed: Once::new(),
            crowded_borders: AtomicU32::new(0),
            end: OnceLock::new(),
        };
        length.warn_of_early_end(config);
        length
    }

    /// Tells the user now what they would otherwise read in the morning.
    fn warn_of_early_end(&self, config: &TestConfig) {
        let rate = if config.rate > 0.0 { config.rate } else { f64::INFINITY };
        let expected_bytes = rate * config.time_limit.as_secs_f64() * OPERATION_BYTES;
        if let Some(Some(obstacle)) = self.obstacle.get()
            && config.time_limit > SHORT_RUN
            && !config.has_command()
            && expected_bytes > self.whole_bytes as f64
        {
            self.warn(format!(
                "this run cannot be checked in parts: {obstacle}. It may end early, when its \
                 history has {} MiB",
                self.whole_bytes >> 20
            ));
        }
    }

    /// Returns why the main phase has ended before its time limit, if it has.
    pub fn early_end(&self) -> Option<&str> {
        self.end.get().map(String::as_str)
    }

    /// Checks the finished parts, and looks at the disk and the memory. Blocks. No other check may
    /// be in progress, because its memory would count.
    pub fn catch_up(&self) {
        if self.check.checked_parts() + 1 < self.part.load(Ordering::Relaxed) {
            self.check.catch_up().into_iter().for_each(|warning| self.warn(warning));
            let is_crowded = in_use_bytes() as u64 > memory_budget_bytes() as u64 / KEPT_DIVISOR;
            if !is_crowded {
                self.crowded_borders.store(0, Ordering::Relaxed);
            } else if self.crowded_borders.fetch_add(1, Ordering::Relaxed) >= CROWDED_BORDERS {
                self.end_early(
                    "what is kept of its parts, such as its faults, would outgrow the memory. \
                    Give it more",
                );
            }
        }
    }

    /// Ends the main phase if the disk is about to fill.
    pub fn watch_disk(&self) {
        let Some(first_mib) = self.first_free_mib else { return };
        let Ok(free_mib) = free_mib(self.directory.path()) else { return };
        if free_mib < DISK_RESERVE_MIB.min(first_mib.saturating_sub(free_mib)) {
            self.end_early(&format!(
                "only {free_mib} MiB were left on its disk. Free some, or use another --out"
            ));
        }
    }

    fn end_early(&self, reason: &str) {
        self.end
            .get_or_init(|| format!("the run has ended before its time limit, because {reason}"));
    }

    fn warn(&self, warning: String) {
        tracing::warn!("{warning}");
        self.progress.send_modify(|progress| progress.warnings.push(warning));
    }

    fn obstacle(&self) -> Option<&str> {
        let of_model = || match tokio::task::block_in_place(|| self.check.is_model_by_key()) {
            Ok(true) => None,
            Ok(false) => Some("the model has no `partition` that sets the keys apart".to_owned()),
            Err(error) => Some(format!("the model has failed ({error:#})")),
        };
        self.obstacle.get_or_init(of_model).as_deref()
    }

    fn must_end(&self) -> bool {
        if self.end.get().is_none() && self.recorder.length_bytes() > self.whole_bytes {
            let obstacle = self.obstacle().unwrap_or("the system has served nothing for too long");
            self.end_early(&format!(
                "its history of {} MiB would outgrow the memory. It cannot be checked in parts: \
                 {obstacle}. Make many shorter runs with --budget, or lower --rate",
                self.whole_bytes >> 20
            ));
        }
        self.end.get().is_some()
    }
}

/// Returns why a run cannot be divided, as far as its options tell.
fn obstacle_to_parts(
    config: &TestConfig,
    workload: &Source,
    check: &HistoryCheck,
) -> Option<String> {
    let own = check.own_checkers();
    let Source::BuiltIn(entry) = workload else {
        return Some("Labrys can retire the keys only of a built-in workload".to_owned());
    };
    let is_usual_model = config.checked_by() == entry.checked_by.name()
        || ModelId::named(config.checked_by()) == Some(ModelId::Register);
    Some(match entry.division {
        _ if config.capabilities().has_virtual_time => "it is simulated".to_owned(),
        _ if config.has_command() => "it has a command".to_owned(),
        _ if own.iter().any(|checker| checker.needs_whole_history()) => {
            "the user's `check` gets the whole history".to_owned()
        }
        Division::None => format!("the keys of the workload `{}` cannot be retired", entry.name),
        Division::ByKeys if !own.is_empty() => return None,
        _ if is_usual_model => return None,
        _ => format!("the model `{}` needs the whole history", config.checked_by()),
    })
}

impl Borders for Length {
    fn is_due(&self) -> bool {
        self.recorder.length_bytes() >= self.part_bytes && self.obstacle().is_none()
    }

    fn retire_keys(&self) {
        // The recorder's error is sticky, so the next operation reports it.
        let _ = self.recorder.record(Observation::KeysRetired.draft());
    }

    fn has_room(&self) -> bool {
        let has_room = self.check.checked_parts() + 1 >= self.part.load(Ordering::Relaxed);
        if !has_room {
            let warning =
                "the checks have fallen behind, so the clients wait for them from time to time";
            self.slowed.call_once(|| self.warn(warning.to_owned()));
        }
        has_room
    }

    fn begin_part(&self, first_key: i64) {
        let files = self.directory.parts();
        let finished = self.part.load(Ordering::Relaxed);
        let began = Observation::PartBegan { part: finished + 1, first_key };
        // Without the directory, the recorder fails. Its error is sticky, as above.
        let _ = std::fs::create_dir(files.directory());
        let _ = self.recorder.begin_part(&files.plain(finished), began.draft());
        self.part.store(finished + 1, Ordering::Relaxed);
        self.finished.notify_one();
    }
}

/// The generator of the main phase, until that must end early.
pub(super) struct WithinLength(pub BoxGenerator, pub Arc<Length>);

impl Generator for WithinLength {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        if self.1.must_end() { Peek::Exhausted } else { self.0.peek(context) }
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        self.0.take(context)
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        self.0.update(context, event);
    }
}
