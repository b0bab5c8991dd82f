//! Fault triggers on real nodes: a period without a leader is detected, and a leader that was
//! briefly unreachable does not count as a new leader when it returns.

use std::sync::{Arc, Mutex, PoisonError};

use labrys_faults::types::{Fault, Schedule, Scheduled, Target, Trigger, TriggerEvent};
use labrys_run::faults::{PlannedFaults, Signals};
use labrys_run::under_test::ClusterSignals;
use labrys_seed::Seed;
use labrys_testbed::OBSERVER_ADDRESS;
use labrys_workloads::generator::{BoxGenerator, Generator as _, GeneratorExt, Peek, Threads};

use super::nemesis::{Fixture, FixtureTest};
use super::scenario::{Result, eventually, same};

pub const TESTS: &[FixtureTest] = &[("the_loss_of_a_leader_is_detected", no_leader)];

/// Tests that an unprovoked election would spoil.
pub const STABLE_LEADER_TESTS: &[FixtureTest] =
    &[("a_leader_that_was_unreachable_is_not_new_and_the_next_one_is", hidden_leader)];

/// The end of the run, far beyond the test's duration.
const ENDS_MS: u64 = 1_000_000_000;

impl Fixture {
    /// Returns the trigger signals. The first call starts polling the nodes.
    fn current_signals(&self) -> Result<ClusterSignals> {
        self.runtime.block_on(self.db.observe())?;
        Ok(self.db.signals())
    }

    fn eventually_signalled(
        &self,
        what: &str,
        condition: impl Fn(&ClusterSignals) -> bool,
    ) -> Result<ClusterSignals> {
        let mut last = ClusterSignals::default();
        eventually(what, || {
            last = self.current_signals().unwrap_or_default();
            condition(&last)
        })?;
        Ok(last)
    }

    fn position(&self, signals: &ClusterSignals) -> Result<usize> {
        let (leader, _) = signals.leader.as_ref().ok_or("no node leads")?;
        let names = self.db.node_names();
        Ok(names.iter().position(|name| name == leader).ok_or(format!("no node {leader}"))?)
    }
}

/// On a slow machine an election can finish between two polls, so this tries several times.
fn no_leader(fixture: &Fixture) -> Result {
    let mut was_seen = false;
    for _ in 0..5 {
        let before =
            fixture.eventually_signalled("a leader", |signals| signals.leader.is_some())?;
        let leader = fixture.position(&before)?;
        fixture.runtime.block_on(fixture.db.kill(leader))?;
        let is_over = |signals: &ClusterSignals| signals.leader != before.leader;
        let after = fixture
            .eventually_signalled("the killed node is no longer reported as the leader", is_over)?;
        was_seen |= after.leader.is_none();
        let next = |signals: &ClusterSignals| signals.newest_term_led > before.newest_term_led;
        fixture.eventually_signalled("another leader", |signals| {
            next(signals) && signals.leader.is_some()
        })?;
        fixture.runtime.block_on(fixture.db.start(leader))?;
        fixture.recovers()?;
    }
    same("a period without a leader was observed", was_seen, true)
}

/// A planned fault that waits for a new leader. Its trigger reads the signals of the real cluster.
struct Waiting {
    generator: BoxGenerator,
    current_signals: Arc<Mutex<ClusterSignals>>,
    readings: u64,
}

impl Waiting {
    fn new(fixture: &Fixture) -> Result<Waiting> {
        let fault = Scheduled {
            id: 1,
            trigger: Some(Trigger::After(TriggerEvent::NewLeader)),
            ..Scheduled::at(0, 1_000, Fault::Pause { target: Target::One })
        };
        let current_signals = Arc::new(Mutex::new(fixture.current_signals()?));
        let shared = Arc::clone(&current_signals);
        let signals: Signals =
            Arc::new(move || shared.lock().unwrap_or_else(PoisonError::into_inner).clone());
        let planned = PlannedFaults::new(&Schedule { faults: vec![fault] }, ENDS_MS, signals);
        let mut waiting = Waiting { generator: planned.boxed(), current_signals, readings: 0 };
        same("the fault starts as soon as it is armed", waiting.begins(fixture)?, false)?;
        Ok(waiting)
    }

    /// Returns whether the fault would start now.
    fn begins(&mut self, fixture: &Fixture) -> Result<bool> {
        *self.current_signals.lock().unwrap_or_else(PoisonError::into_inner) =
            fixture.current_signals()?;
        self.readings += 1;
        // Triggers are polled every 10 ms.
        let now_ns = self.readings * 10_000_000;
        let threads = Threads::new(1, Seed(1));
        // The generator returns the current time only if the fault's first step is due.
        let next = self.generator.peek(&threads.context(now_ns));
        Ok(matches!(next, Peek::At(at_ns) if at_ns <= now_ns))
    }
}

fn hidden_leader(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    let before = fixture.eventually_signalled("a leader", |signals| signals.leader.is_some())?;
    let leader = fixture.position(&before)?;
    let mut armed_before_outage = Waiting::new(fixture)?;
    // Hide the leader from the observer only.
    let host = fixture.host(leader)?;
    let observer = OBSERVER_ADDRESS.to_string();
    let rule = |change: &str| {
        host.run("iptables", &["-w", change, "INPUT", "-s", &observer, "-j", "DROP"])
    };
    rule("-I")?;
    fixture.eventually_signalled("the observer cannot reach the leader", |signals| {
        signals.leader.is_none()
    })?;
    let mut armed_during_outage = Waiting::new(fixture)?;
    rule("-D")?;
    let back = fixture
        .eventually_signalled("the observer reaches the leader again", |signals| {
            signals.leader.is_some()
        })?;
    same(
        "the same leader",
        (back.leader, back.newest_term_led),
        (before.leader, before.newest_term_led),
    )?;
    same("a trigger armed before the outage fires", armed_before_outage.begins(fixture)?, false)?;
    same("a trigger armed during the outage fires", armed_during_outage.begins(fixture)?, false)?;

    client.apply(0, Fault::Kill { target: vec![host.name().to_owned()] })?;
    for waiting in [&mut armed_before_outage, &mut armed_during_outage] {
        eventually("the next leader is new", || waiting.begins(fixture).unwrap_or(false))?;
    }
    client.undo(0)?;
    Ok(())
}
