//! [`Intents`]: what the user's programs have asked of the nodes' processes.

use std::collections::BTreeMap;
use std::sync::Mutex;

use anyhow::Result;
use labrys_checker::observer::ExitExcuse;
use labrys_host::DaemonSpec;
use labrys_testbed::lifecycle::{self, DaemonExit};
use labrys_testbed::process::lock;
use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGKILL, SIGTERM};

use super::{NodeProcess, Processes};

/// Which exits of a node are no crashes, unless they are memory errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excused {
    /// Those that a command can ask for: with the code 0, or by a signal that only another process
    /// sends.
    Shutdown,
    /// The next one, if it is such a shutdown. It may come long after the command has returned.
    NextShutdown,
    /// Any, because a program has called `may_exit`.
    MayExit,
    /// Any, because the node has not yet come up since a program has changed its start.
    ChangedStart,
    /// Any, because a fault of the user's has failed.
    BrokenFault,
}

impl Excused {
    fn reason(self, exit: &DaemonExit) -> Option<ExitExcuse> {
        let is_sent =
            |signal| [SIGKILL, SIGTERM, SIGINT, SIGHUP].map(|it| it as i32).contains(&signal);
        // A shell or a JVM turns the signal into an exit code.
        let signal = exit.killed_by.or(exit.exit_code.map(|code| code - 128));
        let is_shutdown = exit.exit_code == Some(0) || signal.is_some_and(is_sent);
        match self {
            Excused::Shutdown | Excused::NextShutdown => is_shutdown.then_some(ExitExcuse::Command),
            Excused::MayExit => Some(ExitExcuse::Allowed),
            Excused::ChangedStart => Some(ExitExcuse::ChangedStart),
            Excused::BrokenFault => Some(ExitExcuse::BrokenFault),
        }
    }
}

/// A period in which some exits of a node are expected.
#[derive(Clone, Copy, Debug)]
pub struct Excuse {
    /// The node's index.
    pub node: usize,
    /// Its position in [`Intents::periods`].
    number: usize,
}

/// Periods are counted in a node's exits, because its machine has a clock of its own.
struct Period {
    node: usize,
    excused: Excused,
    first_exit: usize,
    /// The first exit after it.
    end_exit: usize,
}

#[derive(Default)]
pub struct Intents {
    /// How each node starts, if that is no longer as described.
    specs: Mutex<BTreeMap<usize, DaemonSpec>>,
    periods: Mutex<Vec<Period>>,
}

impl Processes {
    /// Returns how a node starts now.
    pub fn spec(&self, node: usize) -> DaemonSpec {
        lock(&self.intents.specs).get(&node).unwrap_or(&self.nodes[node].spec).clone()
    }

    pub fn set_spec(&self, node: usize, spec: DaemonSpec) {
        lock(&self.intents.specs).insert(node, spec);
    }

    /// Returns whether a node is meant to run: it is no spare, and has not been removed.
    pub fn is_present(&self, node: usize) -> bool {
        !lock(&self.intents.specs).get(&node).unwrap_or(&self.nodes[node].spec).is_absent
    }

    /// Begins to expect exits of a node.
    pub fn excuse(&self, node: usize, excused: Excused) -> Result<Excuse> {
        let first_exit = self.settled_exits(node)?.len();
        let mut periods = lock(&self.intents.periods);
        let end_exit = if excused == Excused::NextShutdown { first_exit + 1 } else { usize::MAX };
        periods.push(Period { node, excused, first_exit, end_exit });
        Ok(Excuse { node, number: periods.len() - 1 })
    }

    /// Stops expecting exits, if it still does. Returns whether the excuse covers the node's last
    /// exit.
    pub fn end_excuse(&self, Excuse { node, number }: Excuse) -> Result<bool> {
        let exits = self.settled_exits(node)?;
        let period = &mut lock(&self.intents.periods)[number];
        period.end_exit = period.end_exit.min(exits.len());
        Ok(exits.last().is_some_and(|exit| period.reason(exits.len() - 1, exit).is_some()))
    }

    /// Returns a node's exits, including that of a process which has only just gone.
    fn settled_exits(&self, node: usize) -> Result<Vec<DaemonExit>> {
        let NodeProcess { host, directory, .. } = &self.nodes[node];
        if let Some(daemon) = host.daemon()?
            && host.is_gone(daemon)?
        {
            self.wait_for_exit_record(node, daemon)?;
        }
        Ok(lifecycle::exits(host.as_ref(), directory)?)
    }

    /// Returns what a program has permitted for the exit at `position` among those of a node.
    pub(super) fn permitted(
        &self,
        node: usize,
        position: usize,
        exit: &DaemonExit,
    ) -> Option<ExitExcuse> {
        let periods = lock(&self.intents.periods);
        periods.iter().filter(|it| it.node == node).find_map(|it| it.reason(position, exit))
    }
}

impl Period {
    fn reason(&self, position: usize, exit: &DaemonExit) -> Option<ExitExcuse> {
        let is_within = (self.first_exit..self.end_exit).contains(&position);
        if is_within { self.excused.reason(exit) } else { None }
    }
}
