//! [`Commands`]: a workload that consists of the user's commands, such as a test suite or a
//! [template](super::template).
//!
//! Each execution becomes an [observation](labrys_checker::observer::Observation::Command), which
//! the checker `commands-pass` judges.

mod points;
mod state;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};
use async_trait::async_trait;
use labrys_checker::coverage::LatePass;
use labrys_checker::observer::{CommandPhase, Observation};
use labrys_checker::verdict::UnknownKind;
use labrys_config::run_directory::RunDirectory;
use labrys_config::{NO_SYSTEM, Sweep, TestConfig, invalid};
use labrys_faults::types::Scheduled;
use labrys_history::Recorder;
use labrys_run::control::ControlSocket;
use labrys_run::faults::FaultDriver;
use labrys_run::suite::Suite;
use labrys_run::under_test::{Cluster, CommandDirectory, Replies};
use labrys_seed::Rng;
use labrys_simulator::control::{Request, request};
use labrys_simulator::places;
use labrys_testbed::process::lock;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use self::state::{Point, State, Wait, Work};
use crate::executor::{Ended, Executor};
use crate::judgement::{KEEP_THE_DATA, NO_REPLIES, NO_TESTS};
use crate::own_test::OwnTest;
use crate::shell;
use crate::template::{Command, Kind, templates};

/// How long to wait for background work after the tests end, in multiples of the failover time. It
/// covers a worker's restart and a first retry.
const SETTLING_FAILOVERS: u32 = 3;

/// A command that has to be repeated for longer than this is listed, in multiples of the failover
/// time. A restart and a few retries take less.
const LATE_FAILOVERS: u32 = 10;

/// How a [`LatePass`] refers to faults other than one point of a sweep.
const THE_FAULTS: &str = "the faults";

/// How often to check for a reply or a fired fault. A shorter interval times faults more precisely,
/// but each poll costs real time in the simulator.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The mean number of commands that start together, so that even short ones overlap.
const BURST: u32 = 3;

struct Commands {
    cluster: Arc<Cluster>,
    config: TestConfig,
    commands: Vec<Command>,
    /// The command of `--finally`, if there is one.
    check: Option<Command>,
    executor: Executor,
    state: Mutex<State>,
    /// How long the first check had to be repeated without any fault.
    usual_lag: OnceLock<Duration>,
}

/// Finds the commands of a run whose cluster is up. If there are several templates, consecutive
/// seeds take them in turn.
pub fn find(config: &TestConfig, cluster: &Arc<Cluster>) -> Result<Arc<dyn Suite>> {
    if config.has_own_test() {
        return Ok(Arc::new(OwnTest::new(config, cluster)));
    }
    let path = std::path::absolute(&config.command[0])
        .map_err(|_| invalid("command", "it is empty. Name a program"))?;
    let is_alone = config.system == NO_SYSTEM;
    // Run on a node, because the simulator stalls only the threads of nodes.
    let node = is_alone.then_some(0);
    if is_alone && config.capabilities().replays {
        request(&Request::StandaloneCommand)?;
        // Let virtual time pass: the longer no thread has reached a code location, the likelier
        // the simulator is to stall there.
        std::thread::sleep(Duration::from_secs(1));
    }
    let mut places = cluster.directories_in_images(&path)?;
    if places.is_empty() && path.is_dir() {
        places.push(CommandDirectory { node, content: path.clone(), path });
    }
    let (commands, working_directory) = if places.is_empty() || config.command.len() > 1 {
        // Detect deadlocks only for a single command. In a template, a command may wait for one
        // that has not started yet.
        if is_alone && config.capabilities().replays {
            request(&Request::WatchForDeadlock)?;
        }
        let kind = if is_alone { Kind::Singleton } else { Kind::Plain };
        let command =
            Command { name: config.command.join(" "), kind, words: config.command.clone(), node };
        (
            vec![command],
            if places::is_in_sandbox() { places::COPY.into() } else { std::env::current_dir()? },
        )
    } else {
        let mut templates = templates(&places).with_context(|| config.command[0].clone())?;
        let none = || {
            invalid(
                "command",
                format!(
                    "the directory {} has no command such as `parallel_driver_NAME`. See \
                         docs/services.md",
                    config.command[0]
                ),
            )
        };
        let turn = (config.seed.0 as usize).checked_rem(templates.len()).ok_or_else(none)?;
        (templates.swap_remove(turn), cluster.shared_directory()?)
    };
    let check = config.has_finally().then(|| Command {
        name: config.finally.clone(),
        kind: Kind::Check,
        words: shell::plain(&config.finally),
        node: None,
    });
    // The run that lists the points has the long wait too, as a control: time alone may fail a
    // check, as when records expire.
    let lists_points = config.sweep == Sweep::WHOLE;
    let state = State {
        point: Point::Recovered,
        work: if lists_points { Work::Unchecked } else { Work::Checked },
        wait: if lists_points || config.has_faults()? { Wait::Long } else { Wait::Short },
    };
    Ok(Arc::new(Commands {
        cluster: Arc::clone(cluster),
        config: config.clone(),
        commands,
        check,
        executor: Executor::new(config, cluster, working_directory),
        state: Mutex::new(state),
        usual_lag: OnceLock::new(),
    }))
}

#[async_trait]
impl Suite for Commands {
    async fn begin(&self, directory: &RunDirectory, warnings: &mut Vec<String>) -> Result<bool> {
        warnings.extend(self.executor.why_read_only().map(|error| {
            format!(
                "the current directory is read-only for the command, because Linux refused an \
                 overlay on it: {error}. Start Labrys in a directory that has no mounts below it, \
                 or use `labrys test`"
            )
        }));
        if self.config.capabilities().replays {
            request(&Request::Prelude)?;
        }
        if let Some(plain) = self.of(&[Kind::Plain]).pop() {
            return self.run_twice(&plain, directory.messages()).await;
        }
        let deadline = Instant::now() + self.config.recovery_timeout();
        while self.config.system != NO_SYSTEM && !self.cluster.is_setup_complete()? {
            if Instant::now() >= deadline {
                warnings.push(
                    "no node has reported `setup_complete` within --recovery-timeout, so the \
                     commands begin without it"
                        .to_owned(),
                );
                break;
            }
            sleep(Duration::from_millis(200)).await;
        }
        let Some(first) = self.of(&[Kind::First]).choose(&mut self.rng("first")).cloned() else {
            return Ok(true);
        };
        Ok(self
            .executor
            .run(&first, CommandPhase::First, 0, self.config.time_limit)
            .await?
            .has_passed())
    }

    fn record_in(&self, recorder: &Arc<Recorder>) -> Result<()> {
        self.executor.record_in(recorder)
    }

    async fn drive(self: Arc<Self>, _: Option<ControlSocket>) -> Result<()> {
        let mut rng = self.rng("drivers");
        let deadline = Instant::now() + self.config.time_limit;
        let mut running = JoinSet::new();
        // A single driver of a template may have nothing to do, but together they must reach the
        // system.
        let is_watched = self
            .commands
            .iter()
            .all(|command| command.kind != Kind::Plain && command.node.is_none());
        let mut awaited = is_watched.then(Replies::watch).transpose()?;
        let mut choices = self.of(&[Kind::Parallel, Kind::Serial, Kind::Plain]);
        if let Some(singleton) = self.of(&[Kind::Singleton]).choose(&mut rng)
            && (choices.is_empty() || rng.random())
        {
            choices.clear();
            running.spawn(Arc::clone(&self).run_under_faults(singleton.clone(), 0, deadline, None));
        }
        let has_drivers = !choices.is_empty() || !running.is_empty();
        choices.extend(self.of(&[Kind::Anytime]));
        let threads = self.config.threads();
        let [drivers, others] = [threads; 2].map(|permits| Arc::new(Semaphore::new(permits)));
        while let Some(command) = choices.choose(&mut rng)
            && Instant::now() < deadline
        {
            // Hold back `anytime_` commands until a driver has had a reply, because their traffic
            // cannot be distinguished.
            if command.kind == Kind::Anytime && has_drivers && is_still_awaited(&mut awaited)? {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let room = Arc::clone(if command.kind == Kind::Anytime { &others } else { &drivers });
            let permits = if matches!(command.kind, Kind::Serial | Kind::Plain) {
                u32::try_from(threads)?
            } else {
                1
            };
            let Ok(permit) = timeout_at(deadline, room.acquire_many_owned(permits)).await else {
                break;
            };
            running.spawn(Arc::clone(&self).run_under_faults(
                command.clone(),
                running.len(),
                deadline,
                Some(permit?),
            ));
            let burst = if command.kind == Kind::Plain { 1 } else { BURST };
            if self.config.rate > 0.0 && rng.random_ratio(1, burst) {
                let pause_s = rng.random_range(0.0..2.0) * f64::from(burst) / self.config.rate;
                sleep_until(deadline.min(Instant::now() + Duration::try_from_secs_f64(pause_s)?))
                    .await;
            }
        }
        let have_tested = running.join_all().await.into_iter().collect::<Result<Vec<bool>>>()?;
        if self.config.system == NO_SYSTEM {
            self.executor.record_programs()?;
        }
        let doubt = if is_still_awaited(&mut awaited)? {
            NO_REPLIES
        } else if has_drivers && !have_tested.contains(&true) {
            NO_TESTS
        } else {
            return Ok(());
        };
        self.executor.record_undecided(
            self.config.command.join(" "),
            CommandPhase::Main,
            UnknownKind::NothingTested,
            doubt.to_owned(),
        )
    }

    async fn try_points(&self, faults: &[Scheduled], nemesis: &FaultDriver) -> Result<()> {
        self.try_in_turn(faults, nemesis).await
    }

    fn waits_after_failure(&self) -> bool {
        let State { point, work, .. } = *lock(&self.state);
        self.check.is_some() && point == Point::Failed && work == Work::Unchecked
    }

    async fn finish(&self) -> Result<()> {
        let point = lock(&self.state).point;
        if point == Point::NotRecovered {
            let how = "could not go on, because the system took too long to recover. If it needs \
                       so long, raise --recovery-timeout";
            self.executor.record_undecided(
                self.config.command.join(" "),
                CommandPhase::Final,
                UnknownKind::NotRecovered,
                how.to_owned(),
            )?;
        }
        // A sweep has already checked the system after each point, unless the last recovery timed
        // out.
        if self.config.sweep == Sweep::OFF || matches!(point, Point::Begun | Point::NotRecovered) {
            self.judge(0, THE_FAULTS).await?;
        }
        self.check_for_late_harm(0, THE_FAULTS).await.map(drop)
    }
}

impl Commands {
    fn of(&self, kinds: &[Kind]) -> Vec<Command> {
        self.commands.iter().filter(|command| kinds.contains(&command.kind)).cloned().collect()
    }

    fn rng(&self, name: &str) -> Rng {
        self.config.workload_options().seed.fork(name).rng()
    }

    /// Runs the tests twice without faults, so that a test that cannot be repeated is not blamed on
    /// a fault. Returns whether the run can go on. It can if only named tests fail, because those
    /// may have waivers.
    async fn run_twice(&self, plain: &Command, journals: [PathBuf; 3]) -> Result<bool> {
        let is_final = |ended: &Ended| ended.has_timed_out || ended.cannot_be_waived();
        let mut counts = Vec::new();
        let [first, idle, second] = journals;
        for (phase, journal) in [(CommandPhase::First, first), (CommandPhase::Repeated, second)] {
            if phase == CommandPhase::Repeated {
                self.log_polls_in(&idle).await?;
            }
            self.log_messages_in(Some(journal))?;
            if is_final(&self.executor.run(plain, phase, 0, self.config.time_limit).await?) {
                return Ok(false);
            }
            if self.check.is_some() || self.config.sweep != Sweep::OFF {
                sleep(self.settling_time()).await;
            }
            self.log_messages_in(None)?;
            let Some(check) = &self.check else { continue };
            let checked = self.executor.run_with_retries(check, CommandPhase::First, 0).await?;
            if is_final(&checked) {
                return Ok(false);
            }
            if checked.has_passed() {
                self.usual_lag.get_or_init(|| checked.retried_for);
            }
            counts.push(checked.judgement.examined);
        }
        // The count must grow. Otherwise `--finally` may be seeing only the rows of a migration, or
        // those of the last test.
        if let (Some(check), [Some(first), Some(second)]) = (&self.check, &counts[..])
            && second <= first
        {
            let how = format!(
                "has examined {first} records, and {second} after the driver had run again, so it \
                 does not see what that does. {KEEP_THE_DATA}"
            );
            self.executor.record_undecided(
                check.name.clone(),
                CommandPhase::First,
                UnknownKind::NothingTested,
                how,
            )?;
        }
        Ok(true)
    }

    fn settling_time(&self) -> Duration {
        let lag = self.usual_lag.get().copied().unwrap_or(Duration::ZERO);
        self.config.failover_time.saturating_mul(SETTLING_FAILOVERS).saturating_add(lag)
    }

    /// Runs a command during the faults. Returns whether it is a driver that may have run a test.
    async fn run_under_faults(
        self: Arc<Self>,
        command: Command,
        turn: usize,
        deadline: Instant,
        _permit: Option<OwnedSemaphorePermit>,
    ) -> Result<bool> {
        let ended = self
            .executor
            .run(&command, self.phase_under_faults(&command), turn, deadline - Instant::now())
            .await?;
        if ended.has_timed_out {
            lock(&self.state).work = Work::TimedOut;
        }
        Ok(command.kind != Kind::Anytime && !ended.judgement.has_no_tests)
    }

    /// Returns the phase of a command that runs during the faults. With `--finally`, a plain
    /// command may fail there. A template's commands may not: they are written for faults, and do
    /// not run again after the recovery.
    fn phase_under_faults(&self, command: &Command) -> CommandPhase {
        if self.check.is_some() && command.kind == Kind::Plain {
            CommandPhase::Driving
        } else {
            CommandPhase::Main
        }
    }

    /// Repeats a command until it passes, and notes if that was long `after` a fault.
    async fn run_until_passed(&self, command: &Command, turn: usize, after: &str) -> Result<Ended> {
        let ended = self.executor.run_with_retries(command, CommandPhase::Final, turn).await?;
        let is_late = ended.retried_for > self.config.failover_time.saturating_mul(LATE_FAILOVERS);
        if is_late && ended.has_passed() {
            let delay = self.settling_time() + ended.retried_for;
            let pass = LatePass { after: after.to_owned(), delay_s: delay.as_secs() };
            self.executor.record(vec![Observation::LatePass(pass)])?;
        }
        Ok(ended)
    }

    /// Lets the system run on, and checks it again. Returns whether the check has passed.
    ///
    /// A fault may harm only the work that follows it, or do harm late, when a job is delivered
    /// again or a lease expires. Only virtual time is cheap enough to wait for that.
    async fn check_for_late_harm(&self, turn: usize, after: &str) -> Result<bool> {
        let Some(check) = &self.check else { return Ok(true) };
        let Some(wait) = lock(&self.state).begin_late_check() else { return Ok(true) };
        if wait == Wait::Long && self.config.capabilities().has_virtual_time {
            sleep(self.config.late_work_timeout()).await;
        }
        sleep(self.settling_time()).await;
        Ok(self.run_until_passed(check, turn, after).await?.has_passed())
    }

    /// Runs the commands that check a system which has recovered `after` a fault. Returns whether
    /// they have passed.
    async fn judge(&self, turn: usize, after: &str) -> Result<bool> {
        if self.check.is_some() || self.config.sweep != Sweep::OFF {
            sleep(self.settling_time()).await;
        }
        lock(&self.state).set_work(Work::Checked);
        let mut have_passed = true;
        let is_over = lock(&self.state).work == Work::TimedOut;
        // The check comes first, since the tests may repair what a fault has left.
        for command in
            self.check.iter().chain(&self.of(&[Kind::Eventually, Kind::Finally, Kind::Plain]))
        {
            if is_over && command.kind != Kind::Eventually {
                continue;
            }
            let ended = if self.check.is_some() && matches!(command.kind, Kind::Check | Kind::Plain)
            {
                self.run_until_passed(command, turn, after).await?
            } else {
                self.executor
                    .run(command, CommandPhase::Final, turn, self.config.time_limit)
                    .await?
            };
            // No waiver can excuse this, so more waiting could not change the verdict.
            if command.kind == Kind::Check && ended.cannot_be_waived() {
                return Ok(false);
            }
            have_passed &= ended.has_passed();
        }
        lock(&self.state).set_work(Work::Unchecked);
        Ok(have_passed)
    }
}

/// Returns whether replies are awaited, and none has come yet.
fn is_still_awaited(awaited: &mut Option<Replies>) -> Result<bool> {
    if let Some(replies) = awaited
        && replies.have_come()?
    {
        *awaited = None;
    }
    Ok(awaited.is_some())
}
