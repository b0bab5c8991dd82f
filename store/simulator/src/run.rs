//! One simulated run, from startup to verdict.
//!
//! The phases are those of a real run, plus a liveness check:
//!
//! 1. The cluster starts.
//! 2. Clients and the nemesis run (*safety*).
//! 3. All faults are undone.
//! 4. Only a random majority, the *core*, stays alive and must make progress within a deadline
//!    (*liveness*). A store that misses the deadline is *unavailable*, which is reported separately
//!    from safety violations.
//! 5. The other nodes return, the cluster recovers, the workload's final phase runs, and the nodes'
//!    state digests are compared.
//!
//! The split into safety and liveness phases follows TigerBeetle's simulator, the VOPR. The idea of
//! a stable core is from Dwork, Lynch and Stockmeyer, J. ACM 1988.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::Parser as _;
use labrys_catalog::clients::Protocol as _;
use labrys_catalog::clients::reference_store::{self, client_options, defects, node_flags};
use labrys_checker::Budget;
use labrys_checker::observer::Observation;
use labrys_checker::verdict::{Validity, Verdict};
use labrys_config::interrupt::{self, Interrupted};
use labrys_config::verdict::check_run;
use labrys_config::{Checks, ConfigError, InboundCut, TestConfig, invalid};
use labrys_faults::types::InjectedFault;
use labrys_history::History;
use labrys_raft::{NodeId, Status};
use labrys_run::faults::{PlannedFaults, SkippedFaults, announce, planned};
use labrys_store::options::{Arguments, resolve};
use labrys_store::server::ServerOptions;
use labrys_workloads::Workload;
use labrys_workloads::generator::{Generator, GeneratorExt, any};

use crate::environment::{randomize_store, shorten_log};
use crate::interpreter::Remaining;
use crate::oracles::Violation;
use crate::trace::Trace;
use crate::world::{MILLISECOND, World, address_of};
use crate::{Config, liveness};

/// How a run ended.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// It completed all phases.
    Completed,
    /// An oracle detected a violation, and the run was stopped.
    Violated,
    /// The store failed to make progress.
    Unavailable { what: String },
    /// Labrys itself received a signal, such as SIGINT.
    Interrupted(Interrupted),
}

/// The result of a simulated run.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Debug)]
pub struct Simulated {
    pub history: History,
    /// The faults as injected.
    pub schedule: Vec<InjectedFault>,
    pub ended: Ended,
    pub violations: Vec<Violation>,
    /// The verdict of all checkers and oracles.
    pub verdict: Verdict,
    pub simulated: Duration,
    pub events: u64,
    /// Number of snapshots that nodes installed from a leader.
    pub snapshots_installed: u64,
    /// The messages between nodes, if tracing was enabled.
    pub trace: Trace,
}

/// Polling interval of [`wait`].
const CHECK_EVERY_NS: u64 = 5 * MILLISECOND;

/// Simulates a run and checks it. `budget` limits only the checkers, and never affects the run.
/// With `is_traced`, messages are recorded for a diagram.
///
/// # Errors
/// Fails if the configuration is invalid, or because of a bug in Labrys. A misbehaving store is not
/// an error: it is reported in the verdict.
pub fn run(run: &Config, budget: Budget<'_>, is_traced: bool) -> Result<Simulated> {
    let config = &run.test;
    let plan = planned(config)?;
    let mut world = World::new(run, client_options(config)?, store_options(run)?, &plan.schedule);
    world.trace.is_kept = is_traced;
    // The store's clients reach the leader through any node, so no node needs a writer of its own.
    let options = labrys_workloads::WorkloadOptions { nodes: 1, ..config.workload_options() };
    let mut workload = labrys_workloads::build(&config.workload, &options)?;
    let ends_ms = u64::try_from(config.time_limit.as_millis()).unwrap_or(u64::MAX);
    let steps = PlannedFaults::new(&plan.schedule, ends_ms, world.nemesis.signals());
    let skipped_faults = steps.skipped_faults();
    workload.generator = any(vec![workload.generator, steps.boxed()]).boxed();
    // A simulated node starts at once.
    let announcement = announce(config, &plan, config.node_names(), Duration::ZERO)?;
    let ended = match phases(&mut world, config, &announcement, workload, &skipped_faults) {
        Ok(()) => world.observe_finally(),
        Err(Stopped::Ended(ended)) => ended,
        Err(Stopped::Stuck) => {
            bail!(
                "the generator is stuck: it waits for a completion, but no operation is in flight"
            )
        }
    };
    check_world(world, ended, budget)
}

/// Returns the options that all nodes share.
pub(crate) fn store_options(
    Config { test: config, simulation }: &Config,
) -> Result<ServerOptions, ConfigError> {
    reference_store::ReferenceStore.check(config)?;
    let members = (1..=config.nodes as u64).map(|id| (id, address_of(NodeId(id))));
    let mut options = parsed_options(config)?.with_initial_members(members.collect());
    options.raft.defects = defects(config)?;
    if simulation.randomize_store {
        randomize_store(&mut options, config);
    }
    if simulation.short_log {
        shorten_log(&mut options, config);
    }
    Ok(options)
}

/// Parses the node flags as the store's own process would. They have already been validated.
fn parsed_options(test: &TestConfig) -> Result<ServerOptions, ConfigError> {
    let fixed_flags =
        ["labrys-store", "--id=1", "--peers=1=n1:7000", "--data-dir=/simulated", "--seed=0"];
    let arguments = fixed_flags.into_iter().map(str::to_owned).chain(node_flags(test));
    let invalid_option = |problem: String| invalid("--option", problem);
    let arguments =
        Arguments::try_parse_from(arguments).map_err(|error| invalid_option(error.to_string()))?;
    resolve(arguments.flags, |_| true).map_err(|error| invalid_option(error.to_string()))
}

/// Why a run stopped early.
enum Stopped {
    Ended(Ended),
    /// The generator is waiting for a completion, but no operation is in flight.
    Stuck,
}

impl From<Ended> for Stopped {
    fn from(ended: Ended) -> Stopped {
        Stopped::Ended(ended)
    }
}

fn phases(
    world: &mut World,
    config: &TestConfig,
    announcement: &Observation,
    mut workload: Workload,
    skipped_faults: &SkippedFaults,
) -> Result<(), Stopped> {
    let timeout_ns = world.recovery_timeout_ns();
    (0..world.nodes.len()).for_each(|node| world.start(node));
    wait(world, timeout_ns, "the cluster does not come up", World::is_ready)?;
    world.origin_ns = world.now_ns;
    world.record(announcement.draft());
    perform(world, &mut workload.generator)?;
    for fault in skipped_faults.faults() {
        world.record(SkippedFaults::describe(&fault).draft());
    }
    world.heal();
    liveness::wait_for_full_membership(world)?;
    if config.inbound_cut != InboundCut::None {
        liveness::progress_with_inbound_cut(world, config.inbound_cut)?;
    }
    if world.simulation.core {
        liveness::core_makes_progress(world)?;
    }
    let began_ns = world.now_ns;
    let recovered = wait(world, timeout_ns, "the cluster does not recover", World::has_converged);
    let failed = recovered.as_ref().err().map(|ended| match ended {
        Ended::Unavailable { what } => what.clone(),
        Ended::Completed | Ended::Violated | Ended::Interrupted(_) => {
            "a property is violated".to_owned()
        }
    });
    world.record(Observation::recovery((world.now_ns - began_ns) / MILLISECOND, failed).draft());
    recovered?;
    perform(world, &mut workload.again)?;
    perform(world, &mut workload.old_keys)?;
    world.record(Observation::FinalReads { is_custom: false }.draft());
    perform(world, &mut workload.final_generator)?;
    // The last writes must reach every node before digests are compared.
    wait(world, timeout_ns, "the cluster does not converge", World::has_converged)?;
    Ok(())
}

/// Runs `generator` to completion.
fn perform(world: &mut World, generator: &mut dyn Generator) -> Result<(), Stopped> {
    let mut needs_peek = true;
    loop {
        if needs_peek {
            match world.pump(generator) {
                Remaining::Exhausted => return Ok(()),
                Remaining::Stuck => return Err(Stopped::Stuck),
                Remaining::More => {}
            }
        }
        if world.is_violated() {
            return Err(Ended::Violated.into());
        }
        if let Some(interrupted) = interrupt::received() {
            return Err(Ended::Interrupted(interrupted).into());
        }
        if !world.advance() {
            return Err(Stopped::Stuck);
        }
        // The generator's next operation can change only when the time that it last returned
        // arrives, or when an operation completes.
        needs_peek = world.scheduled_ns.is_none() || !world.completed.is_empty();
    }
}

/// Advances the simulation until `condition` holds. Fails if that takes longer than `timeout_ns` or
/// an oracle is violated.
pub(crate) fn wait(
    world: &mut World,
    timeout_ns: u64,
    message: &str,
    condition: impl Fn(&World) -> bool,
) -> Result<(), Ended> {
    let until_ns = world.now_ns.saturating_add(timeout_ns);
    let mut checked_ns = 0;
    loop {
        if world.is_violated() {
            return Err(Ended::Violated);
        }
        if world.now_ns >= checked_ns + CHECK_EVERY_NS {
            checked_ns = world.now_ns;
            if condition(world) {
                return Ok(());
            }
        }
        if world.now_ns > until_ns || !world.advance() {
            let after = Duration::from_nanos(timeout_ns);
            let what = format!(
                "{message} within {after:?} of simulated time ({})",
                world.describe_nodes()
            );
            return Err(Ended::Unavailable { what });
        }
    }
}

impl World {
    /// Returns whether all nodes are up and a majority follows a leader that has committed an
    /// entry.
    fn is_ready(&self) -> bool {
        self.nodes.iter().all(|node| node.process.is_some())
            && self.follow_one_leader(self.nodes.len() / 2 + 1)
    }

    /// Returns whether all nodes are running, follow the same leader, and have applied every
    /// committed entry.
    pub(crate) fn has_converged(&self) -> bool {
        let commit = self.statuses().map(|(_, status)| status.commit).max().unwrap_or_default();
        self.nodes.iter().all(|node| node.is_running())
            && self.follow_one_leader(self.nodes.len())
            && self.statuses().all(|(_, status)| status.applied >= commit)
    }

    fn follow_one_leader(&self, followers: usize) -> bool {
        let leaders = self.statuses().filter(|(_, status)| status.leader == Some(status.id));
        let Some((_, newest)) = leaders.max_by_key(|(_, status)| status.term) else { return false };
        let follows_leader = |(_, status): &(usize, Status)| {
            (status.term, status.leader) == (newest.term, newest.leader)
        };
        self.statuses().filter(follows_leader).count() >= followers && newest.commit.0 > 0
    }

    /// Describes the state of each node, for error messages.
    pub(crate) fn describe_nodes(&self) -> String {
        let describe = |node: usize| {
            let name = &self.nodes[node].name;
            let Some(status) = self.status_of(node) else { return format!("{name} is down") };
            let leader =
                status.leader.map_or_else(|| "no leader".to_owned(), |leader| format!("n{leader}"));
            format!(
                "{name} follows {leader} in term {}, {} of {} committed, {} applied",
                status.term, status.commit, status.last_index, status.applied
            )
        };
        (0..self.nodes.len()).map(describe).collect::<Vec<_>>().join("; ")
    }

    /// Records each node's digest at the lowest applied index, and runs the oracles' final checks.
    pub(crate) fn observe_finally(&mut self) -> Ended {
        let index = self.statuses().map(|(_, status)| status.applied).min().unwrap_or_default();
        let mut seen = Vec::new();
        for (position, node) in self.nodes.iter().enumerate() {
            let Some(process) = &node.process else { continue };
            self.oracles.ended(self.now_ns, position, &process.replica);
            if let Some(digest) = process.applier.machine().digest(index) {
                let digest = format!("{digest:016x}");
                seen.push(Observation::Digest {
                    node: node.name.clone(),
                    applied: index.0,
                    digest,
                });
            }
        }
        for observation in seen {
            self.record(observation.draft());
        }
        if self.is_violated() { Ended::Violated } else { Ended::Completed }
    }
}

/// Checks a finished run and returns its result.
pub(crate) fn check_world(mut world: World, ended: Ended, budget: Budget<'_>) -> Result<Simulated> {
    record_end(&mut world, &ended);
    let origin_ns = clock_origin_ns(&world);
    let history = History::new(world.history).map_err(|(index, problem)| {
        anyhow!("event {index} of the simulated history: {problem}; this is a bug in Labrys")
    })?;
    let verdict = check_run(&world.config, &history, budget)?;
    Ok(Simulated {
        history,
        schedule: world.nemesis.into_injected(),
        ended,
        violations: world.oracles.violations,
        verdict,
        simulated: Duration::from_nanos(world.now_ns),
        events: world.handled,
        snapshots_installed: world.snapshots_installed,
        trace: world.trace.finish(world.event_queue, origin_ns),
    })
}

/// Returns the simulated time that counts as 0 in the messages of violations: the start of the
/// history, or the start of the simulation if the clients never started.
fn clock_origin_ns(world: &World) -> u64 {
    if world.origin_ns == u64::MAX { 0 } else { world.origin_ns }
}

/// Records the results of the oracles and of the liveness checks, and closes the history.
fn record_end(world: &mut World, ended: &Ended) {
    let mut seen = BTreeSet::new();
    let violations =
        world.oracles.violations.iter().filter(|violation| seen.insert(violation.property));
    let mut events: Vec<_> = violations
        .map(|found| Violation {
            at_ns: found.at_ns.saturating_sub(clock_origin_ns(world)),
            ..found.clone()
        })
        .map(|violation| {
            Observation::check_result(
                violation.property.name(),
                Validity::Invalid,
                &violation.to_string(),
            )
        })
        .collect();
    if events.is_empty() && world.config.checks == Checks::All {
        events.push(Observation::check_result(
            "oracles",
            Validity::Valid,
            "the nodes' internal state met Raft's invariants",
        ));
    }
    events.extend(match ended {
        Ended::Completed => Some(Observation::check_result(
            "available",
            Validity::Valid,
            "the cluster met the simulator's deadline for progress after the faults",
        )),
        Ended::Unavailable { what } => {
            Some(Observation::check_result("available", Validity::Invalid, what))
        }
        Ended::Interrupted(interrupted) => {
            let reason =
                format!("{interrupted} after {:.1} simulated s", world.time_ns() as f64 / 1e9);
            Some(Observation::StoppedEarly { what: reason })
        }
        Ended::Violated => None,
    });
    for event in events.into_iter().chain([Observation::RunEnded]) {
        world.record(event.draft());
    }
}

/// The checkers' memory limit in [`simulate`]. They have no time limit, because a time limit would
/// make results depend on the machine.
const CHECKER_BYTES: usize = 256 << 20;

/// Runs `config` with a deterministic checker budget and no trace.
pub fn simulate(config: &Config) -> anyhow::Result<Simulated> {
    run(config, Budget::unlimited().with_memory_limit_bytes(CHECKER_BYTES), false)
}

/// Like [`simulate`], but records the messages.
pub(crate) fn traced(config: &Config) -> anyhow::Result<Simulated> {
    run(config, Budget::unlimited().with_memory_limit_bytes(CHECKER_BYTES), true)
}
