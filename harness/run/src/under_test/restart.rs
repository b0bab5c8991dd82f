//! Starts a node again that has exited by itself, as Docker or systemd would.
//! The checker decides whether a fault explains the exit.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use labrys_catalog::description::RestartPolicy;
use labrys_testbed::lifecycle::DaemonExit;

use super::{NodeExit, Processes, Readiness};

/// The delay before a restart. A shorter one reduces the outage, but lets a crash loop spin faster.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// A node counts as being in a crash loop until this long after its last exit. It spans several
/// restart delays, and the wait for recovery lasts at least this long after an exit.
const STABLE_TIME: Duration = Duration::from_secs(5);

/// After the faults, a node is watched at least this long after its last exit. Docker takes a start
/// to have succeeded after ten seconds.
const MIN_WATCH_TIME: Duration = Duration::from_secs(12);

/// How often a node may exit during the set-up, in which the nodes that it needs may not be up yet.
/// The limit ends the set-up of a node that can never start.
const EXITS_IN_SETUP: usize = 10;

fn time_of(exit: &DaemonExit) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(exit.unix_ms)
}

impl Processes {
    /// Returns whether the exit at `position` among those of a node is one of the first during the
    /// set-up, or during the teardown, and the node's policy covers it.
    pub(super) fn lacked_other_nodes(
        &self,
        node: usize,
        position: usize,
        exit: &DaemonExit,
    ) -> bool {
        let is_early =
            position < EXITS_IN_SETUP && self.set_up_at.get().is_none_or(|at| time_of(exit) < *at);
        // The time of an exit is rounded down.
        let is_late = self
            .torn_down_at
            .get()
            .is_some_and(|at| time_of(exit) + Duration::from_millis(1) >= *at);
        self.nodes[node].restart.covers(exit) && exit.exit_code.is_some() && (is_early || is_late)
    }

    /// Returns the longest time for which a restarted node must still be watched for a crash loop,
    /// and that node's name.
    ///
    /// A node may exit at the same uptime each time, so it must outlive each of its earlier
    /// processes that exited by itself, up to `longest`.
    pub(super) fn remaining_watch_time(
        &self,
        longest: Duration,
    ) -> Result<Option<(Duration, String)>> {
        let mut last = None;
        for (node, process) in self
            .nodes
            .iter()
            .enumerate()
            .filter(|(_, process)| process.restart != RestartPolicy::No)
        {
            let mut watch_time = MIN_WATCH_TIME;
            let mut exited_at = None;
            for NodeExit { daemon: exit, excuse } in self.exits(node)? {
                let began = exited_at.or(self.set_up_at.get().copied());
                if excuse.is_none()
                    && let Some(age) = began.and_then(|at| time_of(&exit).duration_since(at).ok())
                {
                    watch_time = watch_time.max(longest.min(age + STABLE_TIME));
                }
                exited_at = Some(time_of(&exit));
            }
            let rest = exited_at.and_then(|at| watch_time.checked_sub(at.elapsed().ok()?));
            last = last.max(rest.map(|rest| (rest, process.host.name().to_owned())));
        }
        Ok(last)
    }

    /// Starts the node again if its policy says so. Returns whether it has stopped exiting.
    pub(super) fn follow_policy(&self, node: usize) -> Result<Readiness> {
        let process = &self.nodes[node];
        let is_set_up = self.set_up_at.get().is_some();
        if process.restart == RestartPolicy::No || !self.is_present(node) {
            return Ok(Ok(()));
        }
        let is_own = |exit: &NodeExit| {
            process.restart.covers(&exit.daemon) && (exit.excuse.is_none() || !is_set_up)
        };
        let Some(NodeExit { daemon: exit, .. }) = self.exits(node)?.into_iter().rfind(is_own)
        else {
            return Ok(Ok(()));
        };
        let age = time_of(&exit).elapsed().unwrap_or(STABLE_TIME);
        let is_down = process.host.daemon()? == Some(exit.process);
        // The nemesis may start it at the same moment.
        if is_down
            && age >= RESTART_DELAY
            && let Err(error) = self.start(node)
            && process.host.daemon()? == Some(exit.process)
        {
            return Err(error);
        }
        if is_down || age < STABLE_TIME {
            return Ok(Err(format!("{} keeps exiting ({})", process.host.name(), exit.status())));
        }
        Ok(Ok(()))
    }
}
