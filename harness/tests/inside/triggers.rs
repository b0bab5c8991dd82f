//! What faults can wait for, on real nodes: that nobody leads is seen between two leaders, and a leader who was out of sight is none that was
//! newly elected.

use std::sync::{Arc, Mutex, PoisonError};

use labrys_harness::faults::{PlannedFaults, Signals};
use labrys_harness::system::ClusterSignals;
use labrys_nemesis::{Fault, Happening, Schedule, Scheduled, Target, Trigger};
use labrys_seed::Seed;
use labrys_testbed::OBSERVER_ADDRESS;
use labrys_workloads::generator::{BoxGenerator, Generator as _, Peek, Threads};

use super::nemesis::{Scene, Stage};
use super::scenario::{Result, eventually, same};

pub const SCENES: &[Scene] = &[
    ("the_loss_of_a_leader_is_detected", no_leader),
    ("a_leader_that_was_unreachable_is_not_new_and_the_next_one_is", hidden_leader),
];

/// A run that does not end while a test lasts.
const ENDS_MS: u64 = 1_000_000_000;

impl Stage {
    /// What faults are told; the nodes are watched from the first call on.
    fn known(&self) -> Result<ClusterSignals> {
        self.runtime.block_on(self.db.observe())?;
        Ok(self.db.signals())
    }

    fn eventually_signalled(
        &self,
        what: &str,
        is_it: impl Fn(&ClusterSignals) -> bool,
    ) -> Result<ClusterSignals> {
        let mut last = ClusterSignals::default();
        eventually(what, || {
            last = self.known().unwrap_or_default();
            is_it(&last)
        })?;
        Ok(last)
    }

    fn position(&self, signals: &ClusterSignals) -> Result<usize> {
        let (leader, _) = signals.leader.as_ref().ok_or("no node leads")?;
        let names = self.db.node_names();
        Ok(names.iter().position(|name| name == leader).ok_or(format!("no node {leader}"))?)
    }
}

/// An election takes longer than a look at a dead node, unless the machine is slow: not every time.
fn no_leader(stage: &Stage) -> Result {
    let mut was_seen = false;
    for _ in 0..5 {
        let before = stage.eventually_signalled("a leader", |signals| signals.leader.is_some())?;
        let leader = stage.position(&before)?;
        stage.runtime.block_on(stage.db.kill(leader))?;
        let is_over = |signals: &ClusterSignals| signals.leader != before.leader;
        let after = stage.eventually_signalled("the leader is not seen to lead any more", is_over)?;
        was_seen |= after.leader.is_none();
        let next = |signals: &ClusterSignals| signals.newest_term_led > before.newest_term_led;
        stage.eventually_signalled("another leader", |signals| next(signals) && signals.leader.is_some())?;
        stage.runtime.block_on(stage.db.start(leader))?;
        stage.recovers()?;
    }
    same("that no node leads was seen between two leaders", was_seen, true)
}

/// A fault that waits for a new leader from now on, told of what the nodes say.
struct Waiting {
    generator: BoxGenerator,
    known: Arc<Mutex<ClusterSignals>>,
    readings: u64,
}

impl Waiting {
    fn new(stage: &Stage) -> Result<Waiting> {
        let fault = Scheduled {
            id: 1,
            trigger: Some(Trigger::After(Happening::NewLeader)),
            ..Scheduled::at(0, 1_000, Fault::Pause { target: Target::One })
        };
        let known = Arc::new(Mutex::new(stage.known()?));
        let shared = Arc::clone(&known);
        let signals: Signals =
            Arc::new(move || shared.lock().unwrap_or_else(PoisonError::into_inner).clone());
        let planned = PlannedFaults::new(&Schedule { faults: vec![fault] }, ENDS_MS, signals);
        let mut waiting = Waiting { generator: planned.boxed(), known, readings: 0 };
        same("it begins at once", waiting.begins(stage)?, false)?;
        Ok(waiting)
    }

    /// Whether it would begin now.
    fn begins(&mut self, stage: &Stage) -> Result<bool> {
        *self.known.lock().unwrap_or_else(PoisonError::into_inner) = stage.known()?;
        self.readings += 1;
        // It looks every 10 ms.
        let now_ns = self.readings * 10_000_000;
        let threads = Threads::new(1, Seed(1));
        // Until the next look there is nothing to be done, or the fault's first step is, now.
        Ok(matches!(self.generator.peek(&threads.context(now_ns)), Peek::At(at_ns) if at_ns <= now_ns))
    }
}

fn hidden_leader(stage: &Stage) -> Result {
    let mut client = stage.nemesis()?;
    let before = stage.eventually_signalled("a leader", |signals| signals.leader.is_some())?;
    let leader = stage.position(&before)?;
    let mut began_in_sight = Waiting::new(stage)?;
    // It does not hear the observer, whom nobody else hides from.
    let (host, observer) = (stage.host(leader)?, OBSERVER_ADDRESS.to_string());
    let rule = |change: &str| host.run("iptables", &["-w", change, "INPUT", "-s", &observer, "-j", "DROP"]);
    rule("-I")?;
    stage.eventually_signalled("the leader is out of sight", |signals| signals.leader.is_none())?;
    let mut began_out_of_sight = Waiting::new(stage)?;
    rule("-D")?;
    let back = stage.eventually_signalled("the leader is in sight", |signals| signals.leader.is_some())?;
    same("the same leader", (back.leader, back.newest_term_led), (before.leader, before.newest_term_led))?;
    same("a new leader for who waits since before", began_in_sight.begins(stage)?, false)?;
    same("a new leader for who waits since meanwhile", began_out_of_sight.begins(stage)?, false)?;

    client.apply(0, Fault::Kill { target: vec![host.name().to_owned()] })?;
    for waiting in [&mut began_in_sight, &mut began_out_of_sight] {
        eventually("the next leader is new", || waiting.begins(stage).unwrap_or(false))?;
    }
    client.undo(0)?;
    Ok(())
}
