//! Swarm testing: randomizes every unset option from the seed, within what the system supports.
//!
//! Each run gets a random subset of fault families, and its own cluster size, clients and system
//! options. Many such runs cover more than the same number of runs with one configuration, even one
//! that enables everything, because one feature can mask the bugs of another (Groce et al., *Swarm
//! Testing*, ISSTA 2012). The probabilities are in [`tables`].
//!
//! Consecutive seeds take turns in the [`Style`] of their faults.
//!
//! [`randomize`] is a pure function. Each option has its own random stream, so setting one option
//! changes only those that depend on it.

mod kinds;
mod lasting;
mod latency;
mod style;
mod system_options;
pub mod tables;

use std::collections::BTreeSet;
use std::time::Duration;

use labrys_catalog::description::{ClientKind, Description};
use labrys_checker::is_path;
use labrys_config::{
    Concurrency, InboundCut, MIN_THREADS_FOR_TWO_WRITERS, TestOptions, is_valid_consistency,
    name_of,
};
use labrys_faults::plan::{FaultKind, Window};
use labrys_faults::types::{DiskKind, Family};
use labrys_seed::{Rng, Seed};
use labrys_sort::SharedSort as _;
use labrys_workloads::parts::{Division, SHORT_RUN};
use labrys_workloads::{Sensitivity, lease, register, watch};
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

pub use self::style::Style;

/// Command-line names of the options that the swarm sets, and of those whose defaults depend on
/// them.
pub const DRAWN: &[&str] = &[
    "nodes",
    "time-limit",
    "workload",
    "consistency",
    "concurrency",
    "key-count",
    "ops-per-key",
    "unique-values",
    "rate",
    "operation-timeout",
    "nemesis",
    "nemesis-interval",
    "failover-time",
    "fault-free",
    "outage-budget",
    "lasting-faults",
    "inbound-cut",
    "option",
];

/// The number of consecutive seeds in a block: seeds 0 to 9, 10 to 19, and so on. Within a block,
/// the values of most options occur in proportion to their probabilities (stratified sampling). A
/// larger block matches small probabilities better, but takes more runs to complete.
pub const SEEDS_PER_BLOCK: u64 = 10;

/// Fault kinds that can compact old revisions. A watch that has not yet delivered those revisions
/// then fails, and the verdict is unknown.
const COMPACTING: [&str; 2] = ["all", "application"];

/// What the testbed's machine offers.
#[derive(Clone, Copy, Debug)]
pub struct Machine<'a> {
    /// The fault families that it does not support.
    pub missing: &'a [Family],
    /// The number of CPU cores for the clients.
    pub cores: usize,
    /// Whether the cluster is large enough for handovers, and Labrys can tell who leads it.
    pub can_hand_over: bool,
}

/// Returns `given` with its unset options randomized from `seed`.
pub fn randomize(
    given: TestOptions,
    seed: Seed,
    description: &Description,
    machine: Machine<'_>,
) -> TestOptions {
    let swarm = Swarm::new(&given, seed, description, machine).with_style();
    let options = swarm.with_light_load(given.clone().or(swarm.options()));
    swarm.with_latencies(swarm.with_lasting_faults(options, seed))
}

/// Returns the value of `needs` for a run with handovers: the further kinds of faults that the
/// system must tolerate, and that this machine can inject.
pub fn needs_of_handovers(
    options: &TestOptions,
    description: &Description,
    machine: Machine<'_>,
) -> Vec<String> {
    Swarm::new(options, Seed(0), description, machine).needs_of_handovers()
}

/// Returns a workload's relative weight among those of a system. A weight of 0 counts as 1 if the
/// rotation has room for all workloads.
fn weight_of(workload: &str, description: &Description) -> u32 {
    /// The longest rotation in which any ten consecutive runs include every workload of weight 2.
    const MAX_ROTATION: u32 = 19;
    let weight = |name: &str| labrys_workloads::entry(name).map_or(1, |entry| entry.weight);
    let rotation: u32 = description.workloads.iter().map(|name| weight(name).max(1)).sum();
    weight(workload).max(u32::from(rotation <= MAX_ROTATION))
}

fn sensitivity_of(workload: &str) -> Sensitivity {
    labrys_workloads::entry(workload).map_or(Sensitivity::Other, |entry| entry.sensitivity)
}

/// Returns the name by which a description's `unless` refers to this liveness check.
fn liveness_check(inbound_cut: InboundCut) -> &'static str {
    match inbound_cut {
        InboundCut::None => "",
        InboundCut::Leader => "inbound-cut-leader",
        InboundCut::Follower => "inbound-cut-follower",
        InboundCut::Removed => "inbound-cut-removed",
    }
}

/// Weighted round robin: consecutive turns take each choice as often as its weight, evenly spaced.
/// Returns `None` if all weights are 0.
fn in_turn<T: Copy>(choices: &[(u32, T)], turn: u64) -> Option<T> {
    let of_choice = |&(weight, choice): &(u32, T)| {
        (0..weight).map(move |time| ((u64::from(time) << 32) / u64::from(weight), choice))
    };
    let mut round: Vec<(u64, T)> = choices.iter().flat_map(of_choice).collect();
    round.shared_sort_by_key(|(position, _)| *position);
    let length = round.len() as u64;
    // Otherwise a choice would come only with odd seeds, or only with even ones.
    let skipped =
        if length.is_multiple_of(2) { turn.saturating_sub(1).checked_div(length)? } else { 0 };
    Some(round[(turn.wrapping_add(skipped) % length) as usize].1)
}

struct Swarm<'a> {
    seed: Seed,
    /// The run's number among those with handovers, or among the others. Of those, the even ones
    /// have trials.
    turn: u64,
    has_handovers: bool,
    given: &'a TestOptions,
    description: &'a Description,
    machine: Machine<'a>,
}

impl<'a> Swarm<'a> {
    fn new(
        given: &'a TestOptions,
        seed: Seed,
        description: &'a Description,
        machine: Machine<'a>,
    ) -> Swarm<'a> {
        let turn = seed.0;
        Swarm { seed: seed.fork("swarm"), turn, has_handovers: false, given, description, machine }
    }

    fn options(&self) -> TestOptions {
        let nodes = self.nodes();
        let (threads, keys) = self.clients(nodes);
        let workload = self.workload();
        let (option, excluded) = self.system_options();
        let is_planned = self.is_planned();
        let inbound_cut = self
            .given
            .inbound_cut
            .or_else(|| if is_planned { self.inbound_cut(nodes, &excluded) } else { None });
        let failover_time = self.failover_time(&option);
        let time_limit = self.time_limit(failover_time);
        let draw = |swarm: &Swarm<'_>| {
            swarm.nemesis(
                nodes,
                workload.as_deref(),
                excluded.clone(),
                self.given.time_limit.or(time_limit),
            )
        };
        let (nemesis, unavailable) = is_planned.then(|| self.on_any_machine(draw)).unzip();
        TestOptions {
            nodes: Some(nodes),
            time_limit,
            consistency: self.consistency(workload.as_deref()),
            concurrency: Some(Concurrency::Threads(threads)),
            key_count: Some(keys),
            ops_per_key: Some(match workload.as_deref() {
                Some(lease::NAME) => tables::OPS_PER_LEASE,
                Some(name)
                    if self.has_handovers && sensitivity_of(name) == Sensitivity::LastWrite =>
                {
                    tables::OPS_PER_REGISTER_IN_HANDOVERS
                }
                Some(register::NAME) => self.pick("ops-per-key", tables::OPS_PER_REGISTER),
                _ => self.pick("ops-per-key", tables::OPS_PER_KEY),
            }),
            unique_values: Some(
                self.has_one_fault_at_a_time() || self.pick("unique-values", tables::UNIQUE_VALUES),
            ),
            rate: Some(self.rate()),
            operation_timeout: Some(self.operation_timeout(failover_time)),
            nemesis,
            unavailable,
            workload,
            inbound_cut,
            nemesis_interval: Some(Duration::ZERO),
            failover_time: Some(failover_time),
            outage_budget: self.outage_budget(),
            option: Some(option),
            ..TestOptions::default()
        }
    }

    /// Picks the operations per second.
    fn rate(&self) -> f64 {
        let rates = if self.has_own_service_workload() {
            tables::SERVICE_RATES
        } else if self.has_handovers {
            &[(1, tables::SLOW_RATE)]
        } else if self.given.capabilities().has_virtual_time {
            tables::RATES_SIMULATED
        } else {
            tables::RATES
        };
        self.pick("rate", rates)
    }

    /// Returns the fault kinds that `draw` picks on a machine that supports every family, and the
    /// families among them that this machine lacks. A seed thus has the same remaining faults on
    /// every machine. If no fault would remain, picks among the supported families instead.
    fn on_any_machine(
        &self,
        draw: impl Fn(&Swarm<'_>) -> Vec<String>,
    ) -> (Vec<String>, Vec<Family>) {
        let names = draw(&Swarm { machine: Machine { missing: &[], ..self.machine }, ..*self });
        let kinds: Vec<FaultKind> =
            names.iter().filter_map(|name| name_of(name).parse().ok()).collect();
        let mut lacking = self.machine.missing.to_vec();
        lacking.retain(|family| kinds.iter().any(|kind| kind.needs(*family)));
        let is_left = |kind: &FaultKind| {
            kind.family() != Some(Family::Clock)
                && !lacking.iter().any(|family| kind.needs(*family))
        };
        if self.given.capabilities().is_local && kinds.iter().any(is_left) {
            (names, lacking)
        } else {
            (draw(self), Vec::new())
        }
    }

    /// Returns whether the system is a service whose workload is the user's own, and so has no keys
    /// to contend for.
    fn has_own_service_workload(&self) -> bool {
        self.description.is_service() && self.workload().is_some_and(|name| is_path(&name))
    }

    /// Returns whether the faults are ours to choose.
    fn is_planned(&self) -> bool {
        self.given.nemesis.is_none() && self.given.faults.is_none()
    }

    /// Returns whether the run has trials or handovers, and no other faults.
    fn has_one_fault_at_a_time(&self) -> bool {
        self.has_handovers || self.has_only_trials()
    }

    fn has_limits_on_availability(&self) -> bool {
        self.given.max_outage.or(self.given.max_recovery).is_some()
            || self.given.max_outage_percent.or(self.given.min_success_percent).is_some()
    }

    /// Trials and explicit intervals fix how often faults occur, and so have no budget.
    fn outage_budget(&self) -> Option<u8> {
        if self.has_interval() || self.has_one_fault_at_a_time() {
            None
        } else if self.description.is_service() {
            Some(tables::SERVICE_OUTAGE_BUDGET)
        } else {
            Some(tables::OUTAGE_BUDGET)
        }
    }

    fn rng(&self, name: &str) -> Rng {
        self.seed.fork(name).rng()
    }

    /// Returns a random number below `count`. The range is divided into one equal part per seed of
    /// a block, and each seed samples from a different part. The parts are assigned in a different
    /// random order for each `name`. This is Latin hypercube sampling (McKay, Beckman and Conover,
    /// Technometrics 21(2), 1979).
    ///
    /// Ten runs therefore contain each value in proportion to its probability. With independent
    /// samples, a value with probability 1/3 would occur at most once in 10% of blocks.
    fn stratified(&self, name: &str, count: u64) -> u64 {
        let rng = &mut Seed(self.turn / SEEDS_PER_BLOCK).fork("swarm block").fork(name).rng();
        // The odd seeds, and so the even ones, get every other part.
        let mut pairs: [Vec<u64>; 2] = std::array::from_fn(|_| (0..SEEDS_PER_BLOCK / 2).collect());
        pairs.iter_mut().for_each(|pairs| pairs.shuffle(rng));
        let pair = pairs[self.turn as usize % 2][(self.turn % SEEDS_PER_BLOCK / 2) as usize];
        let position = 2 * pair + (self.turn % 2 + rng.random_range(0..2)) % 2;
        (position * count + rng.random_range(0..count.max(1))) / SEEDS_PER_BLOCK
    }

    fn pick<T: Copy>(&self, name: &str, choices: &[(u32, T)]) -> T {
        let each = |&(weight, choice): &(u32, T)| std::iter::repeat_n(choice, weight as usize);
        let tickets: Vec<T> = choices.iter().flat_map(each).collect();
        tickets[self.stratified(name, tickets.len() as u64) as usize]
    }

    /// Returns whether the user set an interval, for all fault kinds or for one.
    fn has_interval(&self) -> bool {
        let mut kinds = self.given.nemesis.iter().flatten();
        self.given.nemesis_interval.is_some_and(|interval| !interval.is_zero())
            || kinds.any(|kind| kind.contains('='))
    }

    /// Returns the cluster size: one node per machine if there is an inventory.
    fn nodes(&self) -> usize {
        let machines = self.given.hosts.as_ref().map(|hosts| hosts.machines.len());
        let spares = self.given.spare_nodes.unwrap_or(0);
        let machines =
            machines.filter(|count| *count > 0).map(|count| count.saturating_sub(spares));
        let drawn = if self.has_one_fault_at_a_time() || self.has_long_pauses() {
            tables::NODES_FOR_TRIALS
        } else {
            self.pick("nodes", tables::NODES)
        };
        self.given.nodes.or(machines).unwrap_or(drawn)
    }

    /// Returns the numbers of client threads and keys. If the threads are limited, there are fewer
    /// keys, so that each keeps its share.
    fn clients(&self, nodes: usize) -> (usize, usize) {
        let serving = self.description.client_node_count(nodes);
        let for_each_node =
            |threads: usize| serving.saturating_mul(threads).max(tables::MIN_THREADS_PER_KEY);
        let least = self.least_threads(nodes);
        // Further clients find races, but nothing that one fault at a time is meant to find.
        let (drawn, keys) = if self.has_one_fault_at_a_time() {
            (least, 1)
        } else if self.has_long_pauses() {
            (least, tables::KEYS_FOR_LONG_PAUSES)
        } else {
            let threads = self.pick("threads-per-key", tables::THREADS_PER_KEY_AND_NODE);
            (for_each_node(threads), self.pick("key-count", tables::KEYS))
        };
        if let Some(concurrency) = self.given.concurrency {
            let threads = concurrency.threads(nodes);
            let keys = self
                .given
                .key_count
                .unwrap_or(keys.min(threads / MIN_THREADS_FOR_TWO_WRITERS).max(1));
            return (threads, keys.min(threads));
        }
        if self.has_own_service_workload() && self.given.key_count.is_none() {
            return (tables::SERVICE_THREADS.max(serving), 1);
        }
        let has_programs = matches!(self.description.client, ClientKind::Program(_))
            || self.description.other_client.is_some();
        let limit =
            if has_programs { self.machine.cores * tables::PROGRAMS_PER_CORE } else { usize::MAX };
        let keys = self.given.key_count.unwrap_or(keys.min(limit / least).max(1));
        let per_key = if keys.saturating_mul(drawn) <= limit { drawn } else { least };
        (keys.saturating_mul(per_key), keys)
    }

    /// Returns the fewest client threads for one key.
    fn least_threads(&self, nodes: usize) -> usize {
        let serving = self.description.client_node_count(nodes);
        serving.saturating_mul(2).max(tables::MIN_THREADS_PER_KEY)
    }

    /// Returns the user's workload, or picks one by round robin over consecutive seeds. Most bugs
    /// show under only one workload, and ten independent samples would miss a given one a third of
    /// the time.
    fn workload(&self) -> Option<String> {
        if self.given.workload.is_some() {
            return self.given.workload.clone();
        }
        let may_compact = self.may_compact() && self.description.workloads.len() > 1;
        let mut names: Vec<&String> = self.description.workloads.iter().collect();
        names.retain(|name| *name != watch::NAME || !may_compact);
        // Any other would end a long run early.
        let has_parts = |name: &&String| {
            labrys_workloads::entry(name).is_ok_and(|entry| entry.division != Division::None)
                && !self.description.models.contains_key(*name)
        };
        if self.given.time_limit > Some(SHORT_RUN) && names.iter().any(has_parts) {
            names.retain(has_parts);
        }
        if self.has_handovers {
            Swarm::keep_most_sensitive(&mut names);
        }
        let mut choices: Vec<(u32, &String)> =
            names.into_iter().map(|name| (weight_of(name, self.description), name)).collect();
        let is_lease = |name: &String| name == lease::NAME;
        if self.is_turn_of_trials() && in_turn(&choices, self.turn).is_some_and(is_lease) {
            choices.retain(|(_, name)| !is_lease(name));
        }
        in_turn(&choices, self.turn).or(choices.first().map(|(_, name)| *name)).cloned()
    }

    /// Returns whether the user's faults can compact old revisions.
    fn may_compact(&self) -> bool {
        let planned = self
            .given
            .nemesis
            .iter()
            .flatten()
            .any(|entry| COMPACTING.contains(&FaultKind::name_in(entry)));
        let listed =
            self.given.faults.iter().any(|faults| faults.families().contains(&Family::Application));
        planned || listed
    }

    /// Picks one of the system's isolation levels or session guarantees, if the workload has any.
    fn consistency(&self, workload: Option<&str>) -> Option<String> {
        let workload = labrys_workloads::entry(workload?).ok()?;
        let has_levels = workload.checked_by.has_levels();
        let offered = self.description.consistency.iter();
        let levels: Vec<&String> = offered
            .filter(|level| has_levels && is_valid_consistency(workload.name, level))
            .collect();
        levels.choose(&mut self.rng("consistency")).map(|level| (*level).clone())
    }

    /// Returns the failover time under the given and the randomized system options.
    fn failover_time(&self, drawn: &[String]) -> Duration {
        let options = [self.given.option.clone().unwrap_or_default(), drawn.to_vec()].concat();
        let described = || self.description.failover(&options).unwrap_or(tables::FAILOVER_TIME);
        self.given.failover_time.unwrap_or_else(described)
    }

    /// Returns a time limit that allows several failovers. A run with explicit faults gets the same
    /// limit, because it may be replaying the schedule of a randomized run. Returns `None` for a
    /// run without faults.
    fn time_limit(&self, failover_time: Duration) -> Option<Duration> {
        let has_list =
            self.given.faults.as_ref().is_some_and(|faults| !faults.families().is_empty());
        let plans_no_faults = self
            .given
            .nemesis
            .as_ref()
            .is_some_and(|kinds| kinds.iter().all(|kind| kind == "none"));
        let (shortest, longest) = tables::TIME_LIMIT_BOUNDS;
        let bounded = |times| failover_time.saturating_mul(times).clamp(shortest, longest);
        let mut time_limit = bounded(tables::TIME_LIMIT);
        if self.has_handovers {
            let (times, most_added) = tables::TIME_LIMIT_OF_HANDOVERS;
            time_limit = bounded(times).min(time_limit + most_added);
        }
        (!plans_no_faults || has_list).then_some(time_limit)
    }

    fn operation_timeout(&self, failover_time: Duration) -> Duration {
        // A client that waited longer would miss whole terms of leaders.
        let times = if self.has_handovers {
            1
        } else {
            self.pick("operation-timeout", tables::OPERATION_TIMEOUTS)
        };
        let (shortest, longest) = tables::OPERATION_TIMEOUT_BOUNDS;
        failover_time.saturating_mul(times).clamp(shortest, longest)
    }

    /// Picks a liveness check that the system should pass with its options.
    fn inbound_cut(&self, nodes: usize, excluded: &BTreeSet<&str>) -> Option<InboundCut> {
        let is_possible = self.description.tolerates_inbound_cuts
            && nodes > 2
            && self.has_family(Family::Network);
        let mut cuts = tables::INBOUND_CUTS.to_vec();
        cuts.retain(|(_, cut)| is_possible && !excluded.contains(liveness_check(*cut)));
        let can_remove =
            self.has_family(Family::Membership) && self.has_kind(InboundCut::REMOVAL, nodes);
        cuts.retain(|(_, cut)| can_remove || *cut != InboundCut::Removed);
        (!cuts.is_empty()).then(|| self.pick("inbound-cut", &cuts))
    }

    /// Returns whether the nodes keep files on disks that can inject faults.
    fn has_disks(&self) -> bool {
        self.description.has_data_directory()
            && self.given.disk != Some(DiskKind::Ext4)
            && !self.machine.missing.contains(&Family::Disk)
    }

    fn has_own_clock(&self) -> bool {
        self.description.clock_arguments.is_some()
    }

    fn is_required(&self, family: Family) -> bool {
        self.given.require_effect.iter().flatten().any(|name| name.starts_with(&family.to_string()))
    }

    fn has_family(&self, family: Family) -> bool {
        let is_on_real_disks = self.given.disk == Some(DiskKind::Ext4);
        let has_real_clocks = self.given.hosts.as_ref().is_some_and(|hosts| hosts.real_clock);
        if is_on_real_disks && matches!(family, Family::Disk | Family::PowerCut) {
            return false;
        }
        if has_real_clocks && family == Family::Clock {
            return false;
        }
        let is_tolerated = tables::UNIVERSAL_FAMILIES.contains(&family)
            || self.description.faults.contains(&family);
        is_tolerated && !self.machine.missing.contains(&family)
    }

    /// Returns whether this fault kind is possible on this testbed with this many nodes.
    fn has_kind(&self, name: &str, nodes: usize) -> bool {
        let Ok(kind) = name.parse::<FaultKind>() else { return false };
        let is_supported =
            kind.family().is_none_or(|family| self.given.capabilities().can_inject(family));
        let has_failpoints = self
            .description
            .commands
            .as_ref()
            .is_some_and(|commands| commands.get("failpoints").is_some());
        // Under libfaketime, a change of the clock's rate breaks the timers of many runtimes,
        // whereas a jump is harmless.
        let is_clock_supported = if self.has_own_clock() {
            !kind.needs_libfaketime()
        } else {
            tables::CLOCK_KINDS_FOR_TTLS.contains(&kind.name())
        };
        let lacks_clock = kind.family() == Some(Family::Clock) && !is_clock_supported;
        let lacks_network = kind.needs(Family::Network) && !self.has_family(Family::Network);
        let lacks_disks = kind.family() == Some(Family::Disk) && !self.has_disks();
        let lacks_failpoints = kind.name() == "application-failpoint" && !has_failpoints;
        if !is_supported || lacks_clock || lacks_network || lacks_disks || lacks_failpoints {
            return false;
        }
        // A kind that needs more nodes generates no faults.
        let window = Window { node_count: nodes, duration_ms: 1_000 };
        !kind.generate(&mut Seed(0).rng(), window).is_empty()
    }
}

#[cfg(test)]
mod tests;
