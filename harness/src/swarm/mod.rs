//! Swarm testing: for each option that is not set, the seed draws a value, within what the system offers.
//!
//! A run has the faults of some random families, and a cluster, clients and options of the system of its own. Many such runs reach
//! more than as many runs of one configuration, also of one that has everything: features of a run can hide what others would show (Groce and
//! others, *Swarm Testing*, ISSTA 2012). [`tables`] has all numbers.
//!
//! Pure: [`drawn`] is a function of its arguments. Each option has a random stream of its own, so that a user who sets one option leaves the
//! others as they were, unless they depend on it.

pub mod tables;

use std::collections::BTreeSet;
use std::time::Duration;

use labrys_checker::transactions::DataModel;
use labrys_checker::transactions::consistency::Level;
use labrys_nemesis::{DiskKind, Family, FaultKind, Window};
use labrys_seed::{Rng, Seed};
use labrys_workloads::{lease, lock, sessions, watch};
use rand::Rng as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::config::{
    ATTACHED, ClockBy, Concurrency, InboundCut, NETNS, SIMULATOR, SSH, SimulationOptions, TestConfig,
    TestOptions, is_level_of, joined, tolerated,
};
use crate::faults::planned;
use crate::system::{Choice, Condition, Description};

/// The options that [`drawn`] sets, and those whose default depends on these, by their names on the command line.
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
    "fault-free-every",
    "outage-budget",
    "inbound-cut",
    "option",
];

/// So many seeds, from a multiple of this number on, share the values of most options among them.
pub const SEEDS_IN_A_BLOCK: u64 = 10;

/// Kinds of faults that can drop old changes. A watch that has still to return them then fails, and the verdict is unknown.
const COMPACTING: [&str; 3] = ["all", "application", "application-compact"];

/// Kinds of faults that need a second family. The first two drop only packets with data: machines with network faults have the module for that.
const ALSO_NEEDED: [(&str, Family); 3] = [
    ("partition-inbound-data", Family::Network),
    ("membership-partitioned", Family::Network),
    ("disk-error-power-cut", Family::PowerCut),
];

/// The given options, and what `seed` draws for those that are missing. `missing` are the families of faults that the testbed does not support.
pub fn drawn(given: TestOptions, seed: Seed, description: &Description, missing: &[Family]) -> TestOptions {
    let swarm = Swarm { seed: seed.fork("swarm"), turn: seed.0, given: &given, description, missing };
    let drawn = swarm.options();
    given.or(drawn)
}

/// The options that were drawn and not given, as flags of `labrys test`. Those that every run without options has are left out.
pub fn in_words(given: &TestOptions, config: &TestConfig) -> String {
    let duration = |duration: Duration| humantime::format_duration(duration).to_string().replace(' ', "");
    let is_usual = config.consistency == Level::default().name();
    let is_longer = config.time_limit > tables::TIME_LIMIT_BOUNDS.0;
    let has_inbound_cut = config.inbound_cut != InboundCut::None;
    let flags = [
        ("nodes", given.nodes.is_none(), config.nodes.to_string()),
        ("time-limit", given.time_limit.is_none() && is_longer, duration(config.time_limit)),
        ("workload", given.workload.is_none(), config.workload.clone()),
        ("consistency", given.consistency.is_none() && !is_usual, config.consistency.clone()),
        ("concurrency", given.concurrency.is_none(), config.concurrency.to_string()),
        ("key-count", given.key_count.is_none(), config.key_count.to_string()),
        ("ops-per-key", given.ops_per_key.is_none(), config.ops_per_key.to_string()),
        ("unique-values", given.unique_values.is_none() && config.unique_values, "true".to_owned()),
        ("rate", given.rate.is_none(), config.rate.to_string()),
        ("operation-timeout", given.operation_timeout.is_none(), duration(config.operation_timeout)),
        ("nemesis", given.nemesis.is_none() && given.faults.is_none(), config.nemesis.join(",")),
        ("inbound-cut", given.inbound_cut.is_none() && has_inbound_cut, config.inbound_cut.name().to_owned()),
    ];
    let options = config.option.iter().map(|option| ("option", !is_given(given, option), option.clone()));
    let drawn = flags.into_iter().chain(options).filter(|(_, is_drawn, _)| *is_drawn);
    drawn.map(|(name, _, value)| format!("--{name} {value}")).collect::<Vec<_>>().join(" ")
}

/// The workloads, and the families of faults, that seeds can draw and that none of `runs` has: one phrase for each of the two, unless it is given or complete.
pub fn not_drawn(given: &TestOptions, runs: &[TestConfig], description: &Description) -> Vec<String> {
    let workloads = description.workloads.iter().filter(|name| {
        given.workload.is_none() && weight_of(name) > 0 && runs.iter().all(|run| run.workload != **name)
    });
    let faults = runs.iter().filter_map(|run| planned(run).ok()).flat_map(|schedule| schedule.faults);
    let had: BTreeSet<Family> = faults.map(|scheduled| scheduled.fault.family()).collect();
    let is_planned = given.nemesis.is_none() && given.faults.is_none();
    let offered: BTreeSet<Family> =
        tables::FOR_EVERY_SYSTEM.iter().chain(&description.faults).copied().collect();
    let families = offered.difference(&had).filter(|_| is_planned).map(Family::to_string);
    let lists = [("workloads", workloads.cloned().collect::<Vec<_>>()), ("faults", families.collect())];
    let lists = lists.into_iter().filter(|(_, names)| !names.is_empty());
    lists.map(|(what, names)| format!("{what} {}", names.join(", "))).collect()
}

/// The share of a workload in the runs.
fn weight_of(workload: &str) -> u32 {
    labrys_workloads::entry(workload).map_or(1, |entry| entry.weight)
}

/// Whether the user has chosen a value for the option of the system that `option` (`NAME=VALUE`) names.
fn is_given(given: &TestOptions, option: &str) -> bool {
    let name = |option: &str| option.split('=').next().unwrap_or_default().to_owned();
    given.option.iter().flatten().any(|other| name(other) == name(option))
}

/// The name of a liveness check in `unless` of a description.
fn liveness_check(inbound_cut: InboundCut) -> &'static str {
    match inbound_cut {
        InboundCut::None => "",
        InboundCut::Leader => "inbound-cut-leader",
        InboundCut::Follower => "inbound-cut-follower",
        InboundCut::Removed => "inbound-cut-removed",
    }
}

/// One of the choices, with a chance in proportion to its weight.
fn weighted<T: Copy>(choices: &[(u32, T)], rng: &mut Rng) -> T {
    match choices.choose_weighted(rng, |(weight, _)| *weight) {
        Ok((_, choice)) => *choice,
        Err(error) => unreachable!("every table has a row with a weight: {error}"),
    }
}

/// The choice for this turn. Turns that follow each other take every choice as often as its weight says, at about equal distances. `None` if all
/// weights are 0.
fn in_turn<T: Copy>(choices: &[(u32, T)], turn: u64) -> Option<T> {
    let of_choice = |&(weight, choice): &(u32, T)| {
        (0..weight).map(move |time| ((u64::from(time) << 32) / u64::from(weight), choice))
    };
    let mut round: Vec<(u64, T)> = choices.iter().flat_map(of_choice).collect();
    round.sort_by_key(|(place, _)| *place);
    Some(round[turn.checked_rem(round.len() as u64)? as usize].1)
}

struct Swarm<'a> {
    seed: Seed,
    /// The seed of the run, as a number.
    turn: u64,
    given: &'a TestOptions,
    description: &'a Description,
    missing: &'a [Family],
}

impl<'a> Swarm<'a> {
    fn options(&self) -> TestOptions {
        let nodes = self.nodes();
        let (threads, keys) = self.clients(nodes);
        let workload = self.given.workload.clone().or_else(|| self.workload());
        let (option, excluded) = self.system_options();
        // Nothing is planned beside a list of faults.
        let is_planned = self.given.nemesis.is_none() && self.given.faults.is_none();
        let inbound_cut =
            self.given.inbound_cut.or_else(|| self.inbound_cut(nodes, &excluded).filter(|_| is_planned));
        let failover_time = self.failover_time(&option);
        let rates = if self.is_simulated() { tables::RATES_SIMULATED } else { tables::RATES };
        TestOptions {
            nodes: Some(nodes),
            time_limit: self.time_limit(failover_time),
            consistency: self.consistency(workload.as_deref()),
            concurrency: Some(Concurrency::Threads(threads)),
            key_count: Some(keys),
            ops_per_key: Some(match workload.as_deref() {
                Some(lease::NAME) => tables::OPS_PER_LEASE,
                _ => self.pick("ops-per-key", tables::OPS_PER_KEY),
            }),
            unique_values: Some(self.pick("unique-values", tables::UNIQUE_VALUES)),
            rate: Some(self.pick("rate", rates)),
            operation_timeout: Some(self.operation_timeout(failover_time)),
            nemesis: is_planned.then(|| self.nemesis(nodes, workload.as_deref(), excluded)),
            workload,
            inbound_cut,
            nemesis_interval: Some(Duration::ZERO),
            failover_time: Some(failover_time),
            // With an interval, the user wants as many faults as that gives.
            outage_budget: (!self.has_interval()).then_some(tables::OUTAGE_BUDGET),
            option: Some(option),
            simulation: self.is_simulated().then(|| self.simulation()),
            ..TestOptions::default()
        }
    }

    fn rng(&self, name: &str) -> Rng {
        self.seed.fork(name).rng()
    }

    /// A random number below `count`. Those of the seeds of a block are at equal distances, in a random order for each `name`: a Latin hypercube (McKay,
    /// Beckman and Conover, Technometrics 21(2), 1979). So ten runs have each value about as often as its chance says. Independent draws would give a
    /// value with a chance of a third to at most one of them in a tenth of the cases.
    fn lot(&self, name: &str, count: u64) -> u64 {
        let rng = &mut Seed(self.turn / SEEDS_IN_A_BLOCK).fork("swarm block").fork(name).rng();
        let mut places: Vec<u64> = (0..SEEDS_IN_A_BLOCK).collect();
        places.shuffle(rng);
        let place = places[(self.turn % SEEDS_IN_A_BLOCK) as usize];
        (place * count + rng.random_range(0..count.max(1))) / SEEDS_IN_A_BLOCK
    }

    fn pick<T: Copy>(&self, name: &str, choices: &[(u32, T)]) -> T {
        let each = |&(weight, choice): &(u32, T)| std::iter::repeat_n(choice, weight as usize);
        let tickets: Vec<T> = choices.iter().flat_map(each).collect();
        tickets[self.lot(name, tickets.len() as u64) as usize]
    }

    fn testbed(&self) -> &str {
        self.given.testbed.as_deref().unwrap_or(NETNS)
    }

    fn is_simulated(&self) -> bool {
        self.testbed() == SIMULATOR
    }

    /// Whether the user has set an interval, for all kinds of faults or for one.
    fn has_interval(&self) -> bool {
        let mut kinds = self.given.nemesis.iter().flatten();
        self.given.nemesis_interval.is_some_and(|interval| !interval.is_zero())
            || kinds.any(|kind| kind.contains('='))
    }

    /// One for each machine, if there is a list of them.
    fn nodes(&self) -> usize {
        let machines = self.given.hosts.as_ref().map(|hosts| hosts.machines.len());
        let machines = machines.filter(|count| *count > 0);
        self.given.nodes.or(machines).unwrap_or_else(|| self.pick("nodes", tables::NODES))
    }

    /// Numbers of client threads and of keys.
    fn clients(&self, nodes: usize) -> (usize, usize) {
        let keys = self.given.key_count.unwrap_or_else(|| self.pick("key-count", tables::KEYS));
        let per_key = nodes * self.pick("threads-per-key", tables::THREADS_PER_KEY_AND_NODE);
        let threads = match self.given.concurrency {
            Some(concurrency) => concurrency.threads(nodes),
            None => keys.saturating_mul(per_key),
        };
        (threads, keys.min(threads))
    }

    /// One of those that the system offers. Seeds that follow each other take them in turn: most bugs show with one workload only, and ten
    /// independent draws would leave out a given one of these in a third of the cases.
    fn workload(&self) -> Option<String> {
        let may_compact = self.may_compact() && self.description.workloads.len() > 1;
        let names = self.description.workloads.iter().filter(|name| *name != watch::NAME || !may_compact);
        let choices: Vec<(u32, &String)> = names.map(|name| (weight_of(name), name)).collect();
        in_turn(&choices, self.turn).or(choices.first().map(|(_, name)| *name)).cloned()
    }

    /// Whether the faults that the user has chosen can drop old changes.
    fn may_compact(&self) -> bool {
        let planned = self.given.nemesis.iter().flatten().any(|entry| COMPACTING.contains(&what(entry)));
        let listed = self.given.faults.iter().any(|faults| faults.families().contains(&Family::Application));
        !self.is_simulated() && (planned || listed)
    }

    /// One of those that the system offers for transactions, or for sessions.
    fn consistency(&self, workload: Option<&str>) -> Option<String> {
        let workload = labrys_workloads::entry(workload?).ok()?;
        let has_levels = DataModel::named(workload.model).is_some() || workload.name == sessions::NAME;
        let offered = self.description.consistency.iter();
        let levels: Vec<&String> =
            offered.filter(|level| has_levels && is_level_of(workload.name, level)).collect();
        levels.choose(&mut self.rng("consistency")).map(|level| (*level).clone())
    }

    /// With the options that are given, and those that were drawn.
    fn failover_time(&self, drawn: &[String]) -> Duration {
        let options = [self.given.option.clone().unwrap_or_default(), drawn.to_vec()].concat();
        let described = || self.description.failover(&options).unwrap_or(tables::FAILOVER_TIME);
        self.given.failover_time.unwrap_or_else(described)
    }

    /// Long enough for some failovers. The same with a list of faults: it may be the schedule of a default run.
    fn time_limit(&self, failover_time: Duration) -> Option<Duration> {
        let has_list = self.given.faults.as_ref().is_some_and(|faults| !faults.families().is_empty());
        let plans_no_faults =
            self.given.nemesis.as_ref().is_some_and(|kinds| kinds.iter().all(|kind| kind == "none"));
        let (shortest, longest) = tables::TIME_LIMIT_BOUNDS;
        let time_limit = failover_time.saturating_mul(tables::TIME_LIMIT).clamp(shortest, longest);
        (!plans_no_faults || has_list).then_some(time_limit)
    }

    fn operation_timeout(&self, failover_time: Duration) -> Duration {
        let times = self.pick("operation-timeout", tables::OPERATION_TIMEOUTS);
        let (shortest, longest) = tables::OPERATION_TIMEOUT_BOUNDS;
        failover_time.saturating_mul(times).clamp(shortest, longest)
    }

    /// One of the liveness checks that the system passes with its options.
    fn inbound_cut(&self, nodes: usize, excluded: &BTreeSet<&str>) -> Option<InboundCut> {
        let is_possible =
            self.description.tolerates_inbound_cuts && nodes > 2 && self.has_family(Family::Network);
        let mut cuts = tables::INBOUND_CUTS.to_vec();
        cuts.retain(|(_, cut)| is_possible && !excluded.contains(liveness_check(*cut)));
        let can_remove = self.has_family(Family::Membership) && self.has_kind(InboundCut::REMOVAL, nodes);
        cuts.retain(|(_, cut)| can_remove || *cut != InboundCut::Removed);
        (!cuts.is_empty()).then(|| self.pick("inbound-cut", &cuts))
    }

    fn simulation(&self) -> SimulationOptions {
        let log_write_us = self.pick("log-write", tables::LOG_WRITES_US);
        let short_log = self.pick("short-log", tables::SHORT_LOG);
        SimulationOptions { log_write_us, short_log, ..SimulationOptions::default() }
    }

    /// Kinds of faults from some random families.
    fn nemesis(&self, nodes: usize, workload: Option<&str>, mut excluded: BTreeSet<&str>) -> Vec<String> {
        if workload == Some(watch::NAME) {
            excluded.extend(COMPACTING);
        }
        let is_possible = |name: &str| self.has_kind(name, nodes) && !excluded.contains(what(name));
        let has_leases = workload == Some(lease::NAME);
        if has_leases
            && self.given.require_effect.is_none()
            && self.pick("kinds for leases", tables::ONLY_KINDS_FOR_LEASES)
            && tables::KINDS_FOR_LEASES.iter().all(|name| is_possible(name))
        {
            return tables::KINDS_FOR_LEASES.iter().map(|name| (*name).to_owned()).collect();
        }
        // After a clock fault, nothing can be said of how long a lease, or a lock, has lasted.
        let needs_clocks = has_leases || workload == Some(lock::NAME);
        let mut offered = Vec::new();
        for &(family, percent, kinds) in tables::KINDS {
            let is_useful = !(needs_clocks && family == Family::Clock) || self.is_required(family);
            let is_drawn = self.lot(&format!("with {}", kinds[0].1), 100) < u64::from(percent);
            let mut kinds = kinds.to_vec();
            kinds.retain(|(_, name)| is_useful && self.has_family(family) && is_possible(name));
            let is_chosen = self.is_required(family) || is_drawn;
            offered.extend((!kinds.is_empty()).then(|| (is_chosen, self.some_of(family, kinds))));
        }
        let has_chosen = offered.iter().any(|(is_chosen, _)| *is_chosen);
        let chosen = offered.into_iter().filter(|(is_chosen, _)| *is_chosen || !has_chosen);
        let kinds: Vec<String> = chosen.flat_map(|(_, kinds)| kinds).collect();
        if kinds.is_empty() { vec!["none".to_owned()] } else { kinds }
    }

    fn is_required(&self, family: Family) -> bool {
        self.given.require_effect.iter().flatten().any(|name| name.starts_with(&family.to_string()))
    }

    fn has_family(&self, family: Family) -> bool {
        let is_on_real_disks = self.given.disk == Some(DiskKind::Ext4);
        let has_real_clocks = self.given.hosts.as_ref().is_some_and(|hosts| hosts.real_clock);
        let is_supported = match family {
            Family::Disk | Family::PowerCut => !is_on_real_disks,
            Family::Clock => !has_real_clocks,
            _ => true,
        };
        let is_tolerated =
            tables::FOR_EVERY_SYSTEM.contains(&family) || self.description.faults.contains(&family);
        is_supported && is_tolerated && !self.missing.contains(&family)
    }

    /// Whether there can be such a fault on this testbed, in a cluster of this size.
    fn has_kind(&self, name: &str, nodes: usize) -> bool {
        let Ok(kind) = name.parse::<FaultKind>() else { return false };
        let is_supported = match self.testbed() {
            SIMULATOR => !kind.needs_real_nodes(),
            SSH | ATTACHED => kind.is_for_agents(),
            _ => true,
        };
        let has_failpoints = self.description.when.contains_key(&Condition::Failpoints);
        let window = Window { node_count: nodes, duration_ms: 1_000 };
        is_supported
            && ALSO_NEEDED.iter().all(|(what, family)| *what != kind.what() || self.has_family(*family))
            && (has_failpoints || kind.what() != "application-failpoint")
            && !kind.generate(&mut Seed(0).rng(), window).is_empty()
    }

    fn some_of(&self, family: Family, mut kinds: Vec<(u32, &str)>) -> Vec<String> {
        let mut rng = self.rng(&format!("kinds of {family}"));
        let how_many = weighted(tables::KINDS_PER_ROW, &mut rng).min(kinds.len());
        let mut chosen = Vec::new();
        for _ in 0..how_many {
            let name = weighted(&kinds, &mut rng);
            kinds.retain(|(_, other)| *other != name);
            chosen.push(name.to_owned());
        }
        chosen
    }

    /// What the user has chosen for the run, by the names that `unless` in a description has.
    fn contents(&self) -> BTreeSet<&str> {
        let mut names: BTreeSet<&str> =
            self.given.nemesis.iter().flatten().map(|entry| what(entry)).collect();
        if names.contains("all") {
            names.extend(tolerated().map(|name| -> &str { name }));
        }
        // A clock under the library jumps a little whenever its rate changes.
        names.extend((self.given.clock_by == Some(ClockBy::Libfaketime)).then_some("clock-jump"));
        names.extend(self.given.inbound_cut.map(liveness_check));
        names.insert(self.testbed());
        names
    }

    /// Options of the system, one value for each that says from which ones to draw. And what the run must not have because of these options, or
    /// those that the user has chosen.
    fn system_options(&self) -> (Vec<String>, BTreeSet<&'a str>) {
        let (given, run) = (self.given.option.clone().unwrap_or_default(), self.contents());
        let is_possible = |option: &String| given.contains(option) || !is_given(self.given, option);
        let is_right = |choice: &&Choice| {
            // What a list of faults has is not known here.
            let is_known = self.given.faults.is_none() || choice.unless.is_empty();
            is_known
                && !choice.unless.iter().any(|name| run.contains(name.as_str()))
                && choice.with.iter().all(is_possible)
        };
        let (mut needed, mut drawn, mut excluded) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (name, option) in &self.description.options {
            let choices: Vec<&Choice> = option.draw.iter().filter(is_right).collect();
            // Nodes that run already have their options.
            let is_free = !is_given(self.given, name) && self.testbed() != ATTACHED;
            let lot = self.lot(&format!("option {name}"), choices.len() as u64);
            let chosen = choices.get(lot as usize).copied().filter(|_| is_free);
            let of_user =
                option.draw.iter().filter(|choice| given.contains(&format!("{name}={}", choice.value)));
            excluded.extend(of_user.chain(chosen).flat_map(|choice| &choice.unless).map(String::as_str));
            if let Some(choice) = chosen {
                drawn.push(format!("{name}={}", choice.value));
                needed.extend(choice.with.iter().cloned());
            }
        }
        (joined(Some(needed), Some(drawn)).unwrap_or_default(), excluded)
    }
}

/// What happens in a fault of this name, without its target and its interval.
fn what(name: &str) -> &str {
    name.split([':', '=']).next().unwrap_or_default()
}

#[cfg(test)]
mod tests;
