//! One run's part of a sweep. For each point, it runs the tests with one fault, waits for recovery,
//! and checks the system.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::Result;
use labrys_config::{Sweep, invalid};
use labrys_faults::types::Scheduled;
use labrys_run::faults::{Action, FaultDriver};
use labrys_run::under_test::{Unhealthy, wait_until_recovered};
use labrys_simulator::control::{Request, request};
use labrys_testbed::process::lock;
use tokio::time::{Instant, sleep};

use super::state::{Point, Wait, Work};
use super::{Commands, Ended, Kind, POLL_INTERVAL};

/// How long the messages that flow without a driver are watched, in multiples of the failover time.
/// Most queues poll more often than that.
const IDLE_FAILOVERS: u32 = 10;

/// How long a fault waits for its message after the driver has ended, in multiples of the failover
/// time. A periodic job may send it.
const FIRING_FAILOVERS: u32 = 30;

impl Commands {
    /// Begins or ends a journal of messages, if this is the run that lists the points.
    pub(super) fn log_messages_in(&self, journal: Option<PathBuf>) -> Result<()> {
        if self.config.sweep == Sweep::WHOLE {
            if let Some(file) = &journal {
                std::fs::write(file, "")?;
            }
            request(&Request::Journal(journal))?;
        }
        Ok(())
    }

    /// Begins a journal and lets the system idle, if this is the run that lists the points.
    pub(super) async fn log_polls_in(&self, journal: &Path) -> Result<()> {
        if self.config.sweep == Sweep::WHOLE {
            self.log_messages_in(Some(journal.to_owned()))?;
            sleep(self.config.failover_time.saturating_mul(IDLE_FAILOVERS)).await;
        }
        Ok(())
    }

    /// Implements [`Suite::try_points`](labrys_run::suite::Suite::try_points).
    pub(super) async fn try_in_turn(
        &self,
        faults: &[Scheduled],
        nemesis: &FaultDriver,
    ) -> Result<()> {
        for (turn, (fault, point)) in faults.iter().zip(self.config.sweep.points()).enumerate() {
            lock(&self.state).point = Point::Begun;
            let ended = self.run_with(fault, turn, nemesis).await?;
            if ended.has_timed_out {
                lock(&self.state).work = Work::TimedOut;
            }
            match wait_until_recovered(&self.cluster, self.config.recovery_timeout()).await {
                // The final wait for the recovery reports that, or else `finish` does.
                Err(error) if error.is::<Unhealthy>() => {
                    lock(&self.state).point = Point::NotRecovered;
                    break;
                }
                recovered => recovered?,
            }
            lock(&self.state).point = Point::Recovered;
            let is_left_to_check = self.check.is_some() && !ended.has_timed_out;
            let has_withstood = ended.has_passed() || is_left_to_check;
            let after = format!("`{point}`");
            if !self.judge(turn, &after).await? || !has_withstood {
                lock(&self.state).point = Point::Failed;
                break;
            }
            // The next fault could erase harm that is still to come, such as a retry that waits in
            // a node's memory. After the last point, `finish` waits.
            let is_screening = matches!(self.config.sweep, Sweep::Screening { .. });
            let waits = !is_screening && turn + 1 < faults.len();
            if waits && !self.check_for_late_harm(turn, &after).await? {
                break;
            }
        }
        Ok(())
    }

    /// Runs the tests once, and undoes `fault` when it has lasted its time, or can no longer be
    /// expected to fire.
    async fn run_with(
        &self,
        fault: &Scheduled,
        turn: usize,
        nemesis: &FaultDriver,
    ) -> Result<Ended> {
        let plain = self
            .of(&[Kind::Plain])
            .pop()
            .ok_or_else(|| invalid("sweep", "the command is a template. Set it to false"))?;
        let duration = Duration::from_millis(fault.duration_ms);
        let ended_at = OnceLock::new();
        nemesis.step(Action::Apply, fault).await?;
        let tests = async {
            let ended = self
                .executor
                .run(
                    &plain,
                    self.phase_under_faults(&plain),
                    turn,
                    self.config.time_limit + duration,
                )
                .await;
            ended_at.get_or_init(Instant::now);
            ended
        };
        let undoing = async {
            let patience =
                self.settling_time() + self.config.failover_time.saturating_mul(FIRING_FAILOVERS);
            let may_still_fire = || ended_at.get().is_none_or(|at| at.elapsed() < patience);
            while self.cluster.nodes_hit(fault) == 0 && may_still_fire() {
                sleep(POLL_INTERVAL).await;
            }
            if self.cluster.nodes_hit(fault) > 0 {
                lock(&self.state).wait = Wait::Long;
                sleep(duration).await;
            }
            nemesis.step(Action::Undo, fault).await
        };
        Ok(tokio::try_join!(tests, undoing)?.0)
    }
}
