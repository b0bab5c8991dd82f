//! Plans: which faults happen when, from a seed alone.
//!
//! In the manner of Jepsen's combined nemesis packages, each kind of fault has times of its own: it is active for a *window*, then pauses. Both
//! last for random times around a common interval, or of any scale around the time in which the cluster chooses a new leader. Kinds overlap
//! freely. In a window, most kinds have one fault, which lasts as long, and some a sequence of faults. Each kind draws from its own sub-stream of
//! the seed, so that naming one more kind leaves the faults of the others as they were.
//!
//! Faults of any scale are frequent. So their kinds take turns: in each *episode*, about [`KINDS_AT_ONCE`] random ones are active. One run then
//! has many combinations, and the nemesis can keep up with the plan. One more kind then takes turns away from the others.
//!
//! Without a limit on outages, every kind that a cluster of this size can have gets at least one fault, however short the run, as long as there are
//! [`MINIMUM_INTERVAL_MS`] between the fault-free periods ([`kinds_without_faults`] says which got none, and why): a kind that
//! was asked for and is never injected tests nothing.
//!
//! No fault is active in the *fault-free periods*: at the start, at the end, and after every *fault period*. There the system
//! must recover by itself, which is where a cluster that got stuck shows.
//!
//! With a limit on outages ([`crate::outage`]) the faults of one kind do depend on those of the others, and a sequence has the nodes to itself.
//! Sequences of any scale then come in [`rotation`].
//!
//! Pure: no clock, no randomness but the seed. O(f log f) for f faults.

use std::collections::BTreeMap;

use labrys_seed::{Rng, Seed};
use rand::Rng as _;
use rand::seq::SliceRandom as _;
use serde::{Deserialize, Serialize};

use crate::faults::Fault;
use crate::kinds::FaultKind;
use crate::outage::{Outages, ends_ms, is_exclusive, longest_exclusive_ms, within_budget};
use crate::sequences::{Part, Window};
use crate::trigger::Trigger;

/// A shorter interval than this is raised to it: no injector is faster.
pub const MINIMUM_INTERVAL_MS: u64 = 20;

/// Mean number of kinds with faults of any scale that are active in an episode. In the simulator, two find as many defects as eight.
const KINDS_AT_ONCE: u64 = 3;

/// Fewer kinds of sequences than this rest longer, to leave time to the other kinds of a run.
const SEQUENCES_FILLING_A_RUN: usize = 4;

/// Usual length of a sequence, in times that the cluster needs to choose a new leader.
const SEQUENCE_FAILOVERS: u64 = 6;

/// Length of an episode, in times that the cluster needs to choose a new leader: that of the longest fault.
const EPISODE_FAILOVERS: u64 = 10;

/// No kind begins more faults, or skips more fault periods too short for one, than this in one plan.
const MAXIMUM_STEPS_PER_KIND: usize = 100_000;

/// A planned fault.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Scheduled {
    /// Unique in its schedule.
    pub id: u64,
    /// When it begins, in milliseconds since the start of the run.
    pub at_ms: u64,
    /// How long it lasts.
    pub duration_ms: u64,
    /// What it is.
    pub fault: Fault,
    /// What it waits for from `at_ms` on, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trigger: Option<Trigger>,
    /// When the sequence begins of which it is a step, if it is one. All steps then have the same `leader`: see [`resolve`](crate::resolve).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence_at_ms: Option<u64>,
}

impl Scheduled {
    /// A single fault with the number 0 that waits for nothing but its time.
    pub fn at(at_ms: u64, duration_ms: u64, fault: Fault) -> Scheduled {
        Scheduled { id: 0, at_ms, duration_ms, fault, trigger: None, sequence_at_ms: None }
    }
}

/// The faults of a run, in order of `at_ms`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The faults.
    pub faults: Vec<Scheduled>,
}

/// What a plan is made of.
#[derive(Clone, Debug)]
pub struct PlanConfig {
    /// The kinds of faults. A kind that is named twice counts once.
    pub kinds: Vec<FaultKind>,
    /// About how long a fault lasts, and about how long its kind rests before the next: each time uniformly from half of
    /// it to one and a half. 0, with a `failover_ms`: each time from a tenth of that to ten times that.
    pub interval_ms: u64,
    /// About how long the cluster needs to choose a new leader; 0 if that is not known.
    pub failover_ms: u64,
    /// The intervals of kinds that have one of their own, by their names.
    pub intervals_ms: BTreeMap<String, u64>,
    /// When the run ends.
    pub time_limit_ms: u64,
    /// No fault begins before this.
    pub fault_free_start_ms: u64,
    /// Every fault has ended this long before the time limit.
    pub fault_free_end_ms: u64,
    /// Length of a fault period; 0 for no fault-free periods between them.
    pub fault_period_ms: u64,
    /// Length of a fault-free period.
    pub fault_free_ms: u64,
    /// How many nodes the cluster has.
    pub node_count: usize,
    /// The largest share of the time, in percent, in which the faults may leave the cluster without a majority or a leader; 100: no limit.
    pub outage_percent: u8,
}

pub(crate) const NO_LIMIT: u8 = 100;

impl PlanConfig {
    /// A plan with customary fault-free periods: at the start half of an interval, at most a tenth of the run; at the end one
    /// interval, at most a fifth of the run; and one interval after each fault period of six intervals.
    pub fn new(kinds: Vec<FaultKind>, interval_ms: u64, time_limit_ms: u64, node_count: usize) -> PlanConfig {
        PlanConfig {
            kinds,
            interval_ms,
            failover_ms: 0,
            intervals_ms: BTreeMap::new(),
            time_limit_ms,
            fault_free_start_ms: (interval_ms / 2).min(time_limit_ms / 10),
            fault_free_end_ms: interval_ms.min(time_limit_ms / 5),
            fault_period_ms: interval_ms.saturating_mul(6),
            fault_free_ms: interval_ms,
            node_count,
            outage_percent: NO_LIMIT,
        }
    }

    fn times(&self, kind: &FaultKind) -> Times {
        let own_ms = self.intervals_ms.get(&kind.to_string()).copied();
        match own_ms.unwrap_or(self.interval_ms) {
            0 if self.failover_ms > 0 => Times::AnyScale(self.failover_ms.max(MINIMUM_INTERVAL_MS)),
            interval_ms => Times::Around(interval_ms.max(MINIMUM_INTERVAL_MS)),
        }
    }

    /// The fault period at `time_ms`, or else the next one: from when until when (exclusive). `None` at the end.
    fn fault_period_at(&self, time_ms: u64) -> Option<(u64, u64)> {
        let end_ms = self.time_limit_ms.saturating_sub(self.fault_free_end_ms);
        let mut from_ms = self.fault_free_start_ms;
        let mut until_ms = end_ms;
        if self.fault_period_ms > 0 {
            let period_ms = self.fault_period_ms.saturating_add(self.fault_free_ms);
            let passed = time_ms.saturating_sub(from_ms) / period_ms;
            from_ms = from_ms.saturating_add(passed.saturating_mul(period_ms));
            if time_ms >= from_ms.saturating_add(self.fault_period_ms) {
                from_ms = from_ms.saturating_add(period_ms);
            }
            until_ms = from_ms.saturating_add(self.fault_period_ms).min(end_ms);
        }
        (from_ms < until_ms && time_ms < end_ms).then_some((from_ms, until_ms))
    }
}

/// How long the faults of a kind last, and how long it rests between them, in milliseconds.
#[derive(Clone, Copy, Debug)]
enum Times {
    /// From half of this to one and a half.
    Around(u64),
    /// From a tenth of this to ten times this.
    AnyScale(u64),
}

impl Times {
    fn usual_ms(self) -> u64 {
        match self {
            Times::Around(ms) | Times::AnyScale(ms) => ms,
        }
    }

    /// What is left of a fault period is too short for a fault below this.
    fn shortest_ms(self) -> u64 {
        match self {
            Times::Around(ms) => ms / 4,
            Times::AnyScale(ms) => (ms / 10).max(MINIMUM_INTERVAL_MS),
        }
    }

    fn draw(self, rng: &mut Rng) -> u64 {
        match self {
            Times::Around(ms) => around(ms, rng),
            Times::AnyScale(ms) => at_any_scale(ms, rng),
        }
    }

    /// The cluster needs time to react to each step of a sequence.
    fn draw_window(self, kind: &FaultKind, rng: &mut Rng) -> u64 {
        match self {
            Times::AnyScale(ms) if kind.is_sequence() => {
                let usual_ms = ms.saturating_mul(SEQUENCE_FAILOVERS);
                rng.random_range(usual_ms - usual_ms / 3..=usual_ms.saturating_add(usual_ms / 3))
            }
            times => times.draw(rng),
        }
    }

    /// Whether the kind that has this seed, and is one of so many, is active in the episode at `time_ms`.
    fn has_turn(self, seed: Seed, kinds: usize, time_ms: u64) -> bool {
        let Times::AnyScale(ms) = self else { return true };
        let episode = time_ms / ms.saturating_mul(EPISODE_FAILOVERS);
        seed.fork_index(episode).rng().random_range(0..kinds as u64) < KINDS_AT_ONCE
    }
}

/// The plan of `seed`. Empty if there are no kinds, no nodes, or no time between the fault-free periods.
pub fn plan(seed: Seed, config: &PlanConfig) -> Schedule {
    let numbered = plan_kinds(seed, config).into_iter().zip(0..);
    Schedule { faults: numbered.map(|((_, fault), id)| Scheduled { id, ..fault }).collect() }
}

/// The faults of all kinds in order, not yet numbered, each with the position of its kind in the configuration.
fn plan_kinds(seed: Seed, config: &PlanConfig) -> Vec<(usize, Scheduled)> {
    let seed = seed.fork("plan");
    let kinds =
        config.kinds.iter().enumerate().filter(|(position, kind)| !config.kinds[..*position].contains(kind));
    let (in_rotation, others): (Vec<_>, Vec<_>) = kinds.partition(|(_, kind)| is_in_rotation(kind, config));
    let mut windows = rotation(in_rotation, seed.fork("rotation"), config);
    for (position, kind) in others {
        for window in plan_kind(kind, seed.fork(&kind.stream()), config) {
            match is_exclusive(&window, config) {
                true => windows.push((position, window)),
                false => windows.extend(window.into_iter().map(|fault| (position, vec![fault]))),
            }
        }
    }
    windows.sort_by_key(|(position, window)| (window.first().map(|fault| fault.at_ms), *position));
    let mut faults = within_budget(windows, config);
    faults.sort_by_key(|(position, fault)| (fault.at_ms, *position));
    faults
}

/// Whether a kind is a sequence that has the nodes to itself, and has no interval of its own.
fn is_in_rotation(kind: &FaultKind, config: &PlanConfig) -> bool {
    let Times::AnyScale(failover_ms) = config.times(kind) else { return false };
    let usual_ms = failover_ms.saturating_mul(SEQUENCE_FAILOVERS);
    usual_ms <= longest_exclusive_ms(config)
        && is_exclusive(&in_window(kind, &mut Seed(0).rng(), config, 0, usual_ms), config)
}

/// The windows of such kinds, each with the position of its kind. They follow each other; the next one is of the kind that has waited longest, of those
/// that the budget allows. With times of their own, they would mostly meet each other, and many runs would have none of a kind, most of all of one that
/// costs much. A window that has to wait stays as it was drawn. Else the budget would choose the shortest ones, which end before the cluster has reacted.
/// When it has waited for a whole round, the budget is saved for it.
fn rotation(
    kinds: Vec<(usize, &FaultKind)>,
    seed: Seed,
    config: &PlanConfig,
) -> Vec<(usize, Vec<Scheduled>)> {
    let rng = &mut seed.rng();
    // Each with the number of its windows so far.
    let mut queue: Vec<_> = kinds.into_iter().map(|(position, kind)| (position, kind, 0)).collect();
    queue.shuffle(rng);
    let Some(times) = queue.first().map(|(_, kind, _)| config.times(kind)) else { return Vec::new() };
    let (mut outages, mut windows, mut at_ms) = (Outages::new(config).shared(), Vec::new(), times.draw(rng));
    let rests = (config.kinds.len().min(SEQUENCES_FILLING_A_RUN) / queue.len()).max(1) as u64;
    let mut times_passed = 0;
    for _ in 0..MAXIMUM_STEPS_PER_KIND {
        let Some((from_ms, until_ms)) = config.fault_period_at(at_ms) else { break };
        let begins_ms = at_ms.max(from_ms);
        at_ms = begins_ms.saturating_add(times.usual_ms());
        for (place, &(position, kind, turn)) in queue.iter().enumerate() {
            let window = window_of_turn(kind, seed.fork(&kind.stream()).fork_index(turn), config, begins_ms);
            let ends_ms = window.iter().map(ends_ms).fold(begins_ms, u64::max);
            let may_pass = place == 0 || times_passed < queue.len() || outages.costs_nothing(&window);
            if ends_ms <= until_ms && may_pass && outages.add_sequence(&window) {
                times_passed = if place == 0 { 0 } else { times_passed + 1 };
                windows.push((position, window));
                queue[place].2 += 1;
                queue[place..].rotate_left(1);
                // Most sequences need a leader to begin with, and elections often take twice the usual time.
                let has_leader_ms = outages.until_ms().saturating_add(times.usual_ms());
                at_ms = ends_ms.saturating_add(times.draw(rng).saturating_mul(rests)).max(has_leader_ms);
                break;
            }
        }
    }
    let left_out = queue.into_iter().filter(|(.., turns)| *turns == 0);
    windows
        .extend(left_out.filter_map(|(position, kind, _)| Some((position, only_window(kind, rng, config)?))));
    windows
}

/// The window that a kind in [`rotation`] has with this seed.
fn window_of_turn(kind: &FaultKind, seed: Seed, config: &PlanConfig, at_ms: u64) -> Vec<Scheduled> {
    let rng = &mut seed.rng();
    let mut duration_ms = config.times(kind).draw_window(kind, rng).min(longest_exclusive_ms(config));
    // A window that no fault period has room for would wait for ever. But one of less than half the usual length would only seem to test something.
    if config.fault_period_ms > 0 {
        let shortest_ms = config.times(kind).usual_ms().saturating_mul(SEQUENCE_FAILOVERS / 2);
        duration_ms = duration_ms.min(shortest_ms.max(config.fault_period_ms - config.fault_period_ms / 4));
    }
    in_window(kind, rng, config, at_ms, duration_ms)
}

/// The kinds that were asked for and of which the plan of `seed` has no fault, each with the reason, in words.
pub fn kinds_without_faults(seed: Seed, config: &PlanConfig) -> Vec<(FaultKind, &'static str)> {
    let planned = plan_kinds(seed, config);
    let has_none = |kind: &&FaultKind| !planned.iter().any(|(position, _)| config.kinds[*position] == **kind);
    let missing = config.kinds.iter().filter(|kind| kind.what() != "none").filter(has_none);
    missing.map(|kind| (kind.clone(), why_without_faults(kind, seed, config))).collect()
}

fn why_without_faults(kind: &FaultKind, seed: Seed, config: &PlanConfig) -> &'static str {
    let window = Window { node_count: config.node_count, duration_ms: config.times(kind).usual_ms() };
    let without_limit = PlanConfig { kinds: vec![kind.clone()], outage_percent: NO_LIMIT, ..config.clone() };
    if kind.generate(&mut seed.rng(), window).is_empty() {
        "the cluster is too small for one"
    } else if plan(seed, &without_limit).faults.is_empty() {
        "the time limit is too short for one"
    } else {
        "--outage-budget does not allow one"
    }
}

/// The faults of one kind, window by window, not yet numbered.
fn plan_kind(kind: &FaultKind, seed: Seed, config: &PlanConfig) -> Vec<Vec<Scheduled>> {
    let rng = &mut seed.rng();
    let times = config.times(kind);
    let interval_ms = times.usual_ms();
    let mut windows = Vec::new();
    // The first rest is anything from nothing to an interval, or all kinds would begin together.
    let mut free_from_ms = config.fault_free_start_ms.saturating_add(rng.random_range(0..interval_ms));
    for _ in 0..MAXIMUM_STEPS_PER_KIND {
        let Some((period_from_ms, period_until_ms)) = config.fault_period_at(free_from_ms) else { break };
        // After a fault-free period kinds start at different times again.
        let at_ms = match period_from_ms > free_from_ms {
            true => period_from_ms.saturating_add(rng.random_range(0..interval_ms)),
            false => free_from_ms,
        };
        let duration_ms = times.draw_window(kind, rng).min(period_until_ms.saturating_sub(at_ms));
        if duration_ms < times.shortest_ms() {
            free_from_ms = period_until_ms.max(at_ms).saturating_add(1);
            continue;
        }
        let work = in_window(kind, rng, config, at_ms, duration_ms);
        if work.is_empty() {
            break;
        }
        if times.has_turn(seed, config.kinds.len(), at_ms) {
            windows.push(work);
        }
        free_from_ms = at_ms.saturating_add(duration_ms).saturating_add(times.draw(rng));
    }
    if windows.is_empty() {
        windows.extend(only_window(kind, rng, config));
    }
    windows
}

/// A window for a run in which the dice left no room for one: somewhere in the first fault period, which is the longest.
fn only_window(kind: &FaultKind, rng: &mut Rng, config: &PlanConfig) -> Option<Vec<Scheduled>> {
    let (from_ms, until_ms) = config.fault_period_at(0)?;
    let room_ms = (until_ms - from_ms).checked_sub(MINIMUM_INTERVAL_MS)?;
    // What it does is drawn before its times, as it always was, or seeds would have other faults; but a sequence has to know them.
    let mut before = rng.clone();
    let _ = kind.generate(rng, Window { node_count: config.node_count, duration_ms: room_ms.max(1) });
    let at_ms = from_ms + rng.random_range(0..=room_ms / 2);
    let duration_ms = config.times(kind).draw_window(kind, rng).min(until_ms - at_ms);
    Some(in_window(kind, &mut before, config, at_ms, duration_ms))
}

/// What a kind does in a window, at its times in the run; not yet numbered.
fn in_window(
    kind: &FaultKind,
    rng: &mut Rng,
    config: &PlanConfig,
    at_ms: u64,
    duration_ms: u64,
) -> Vec<Scheduled> {
    let parts = kind.generate(rng, Window { node_count: config.node_count, duration_ms });
    let scheduled = parts.into_iter().map(|Part { offset_ms, duration_ms, fault }| Scheduled {
        sequence_at_ms: kind.is_sequence().then_some(at_ms),
        ..Scheduled::at(at_ms.saturating_add(offset_ms), duration_ms, fault)
    });
    scheduled.collect()
}

/// Uniformly from half of `interval_ms` to one and a half.
fn around(interval_ms: u64, rng: &mut Rng) -> u64 {
    let half_ms = interval_ms / 2;
    rng.random_range(half_ms..=interval_ms.saturating_add(half_ms))
}

/// The bounds between which [`at_any_scale`] draws, in thousandths: five to a power of ten. A table, as logarithms may differ between machines.
const SCALE_PERMILLE: [u64; 11] = [100, 158, 251, 398, 631, 1_000, 1_585, 2_512, 3_981, 6_310, 10_000];

/// From a tenth of `usual_ms` to ten times that, but at least [`MINIMUM_INTERVAL_MS`]; about as often from 100 to 200 ms as from 1 to 2 s.
fn at_any_scale(usual_ms: u64, rng: &mut Rng) -> u64 {
    let step = rng.random_range(1..SCALE_PERMILLE.len());
    let bound = |step: usize| usual_ms.saturating_mul(SCALE_PERMILLE[step]) / 1_000;
    rng.random_range(bound(step - 1)..=bound(step)).max(MINIMUM_INTERVAL_MS)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::fake::kinds;
    use crate::faults::Family;

    fn config(names: &str, interval_ms: u64, time_limit_ms: u64) -> PlanConfig {
        PlanConfig::new(kinds(names), interval_ms, time_limit_ms, 5)
    }

    #[test]
    fn a_run_of_thirty_seconds_has_several_faults_of_each_kind_on_every_seed() {
        // 5 s are the default of `labrys test`; the harness has a test that its defaults have every kind.
        for (seed, interval_ms) in (0..200).flat_map(|seed| [(seed, 3_000), (seed, 5_000)]) {
            let schedule = plan(Seed(seed), &config("partition,pause,kill", interval_ms, 30_000));
            for family in ["partition", "pause", "kill"] {
                let count = schedule.faults.iter().filter(|f| f.fault.family().name() == family).count();
                assert!(count >= 2, "seed {seed}: {count} of {family}: {schedule:?}");
            }
        }
    }

    #[test]
    fn the_plan_of_a_seed_never_changes_between_versions() {
        // Recorded once: a change here gives every committed seed other faults.
        let schedule = plan(Seed(42), &config("partition,kill", 4_000, 20_000));
        let describe = |f: &Scheduled| format!("{} {}+{} {:?}", f.id, f.at_ms, f.duration_ms, f.fault);
        let text: Vec<String> = schedule.faults.iter().map(describe).collect();
        assert_eq!(text, RECORDED);
    }

    const RECORDED: [&str; 4] = [
        "0 3292+5016 Kill { target: Leader }",
        "1 5020+2336 Partition(PlannedCut { shape: Leader })",
        "2 12257+3743 Kill { target: Minority }",
        "3 12866+3134 Partition(PlannedCut { shape: OneWay })",
    ];

    #[test]
    fn around_a_failover_faults_are_of_every_scale_and_a_kind_can_have_its_own_interval() {
        let intervals_ms = BTreeMap::from([("pause".to_owned(), 2_000)]);
        let by_failover =
            PlanConfig { failover_ms: 300, intervals_ms, ..config("kill:leader,pause", 0, 600_000) };
        let faults = plan(Seed(5), &by_failover).faults;
        let of = |family: &str| -> Vec<u64> {
            let faults = faults.iter().filter(|fault| fault.fault.family().name() == family);
            faults.map(|fault| fault.duration_ms).collect()
        };
        let (kills, pauses) = (of("kill"), of("pause"));
        let shares = [30..100, 100..300, 300..1_000, 1_000..3_001]
            .map(|range| kills.iter().filter(|ms| range.contains(&**ms)).count() * 100 / kills.len());
        // There is one fault period, so that hardly any fault is shortened.
        assert!(kills.len() > 200 && shares.iter().all(|share| (15..35).contains(share)), "{shares:?}");
        assert!(pauses.iter().all(|ms| (1_000..=3_000).contains(ms)), "{pauses:?}");
    }

    #[test]
    fn many_kinds_of_any_scale_take_turns_and_have_no_more_faults_than_three() {
        let faults =
            |names| plan(Seed(5), &PlanConfig { failover_ms: 300, ..config(names, 0, 600_000) }).faults;
        let few = faults("kill,pause,partition");
        let many = faults("kill,pause,partition,clock,disk,network,power-cut,membership,resource");
        assert!((85..115).contains(&(many.len() * 100 / few.len())), "{} and {}", many.len(), few.len());
        let episodes = many.chunk_by(|one, next| one.at_ms / 3_000 == next.at_ms / 3_000);
        let combinations: BTreeSet<BTreeSet<Family>> =
            episodes.map(|faults| faults.iter().map(|fault| fault.fault.family()).collect()).collect();
        assert!(combinations.len() > 80, "{combinations:?}");
    }

    #[test]
    fn within_a_budget_nearly_every_run_has_each_kind_of_sequence_also_the_costly_ones() {
        let names = "pause-partitioned,kill-election,power-cut-staggered,power-cut-syncing,power-cut-loop,clock-partitioned,\
                     disk-error-power-cut,membership-partitioned,partition:leader,kill:leader";
        let config = PlanConfig { failover_ms: 300, outage_percent: 30, ..config(names, 0, 30_000) };
        let missing = (0..50).flat_map(|seed| kinds_without_faults(Seed(seed), &config));
        let missing: Vec<_> = missing.filter(|(kind, _)| kind.is_sequence()).collect();
        // Of 400. Single faults can spend the budget that a sequence has counted on.
        assert!(missing.len() <= 4, "{missing:?}");
    }

    #[test]
    fn a_tight_budget_makes_sequences_rare_and_not_short() {
        let lengths_ms = |outage_percent| -> Vec<u64> {
            let config = config("power-cut-staggered", 0, 600_000);
            let faults = plan(Seed(1), &PlanConfig { failover_ms: 300, outage_percent, ..config }).faults;
            let sequences = faults.chunk_by(|one, next| one.sequence_at_ms == next.sequence_at_ms);
            sequences.map(|steps| steps.iter().map(ends_ms).fold(0, u64::max) - steps[0].at_ms).collect()
        };
        let (tight, loose) = (lengths_ms(5), lengths_ms(30));
        assert!(tight.len() > 10 && 2 * tight.len() < loose.len(), "{} and {}", tight.len(), loose.len());
        assert_eq!(tight, loose[..tight.len()]);
    }

    #[test]
    fn neither_a_cheap_kind_nor_short_fault_periods_starve_a_sequence() {
        let count = |config: &PlanConfig, family| {
            let faults =
                plan(Seed(1), config).faults.into_iter().filter(|fault| fault.fault.family() == family);
            faults.map(|fault| fault.sequence_at_ms).collect::<BTreeSet<_>>().len()
        };
        let both = config("kill-election,pause-partitioned", 0, 600_000);
        let both = PlanConfig { failover_ms: 300, outage_percent: 10, ..both };
        let (costly, cheap) = (count(&both, Family::Kill), count(&both, Family::Pause));
        assert!(costly > 10 && 4 * costly > cheap, "{costly} and {cheap}");
        let short = PlanConfig { outage_percent: 30, fault_period_ms: 1_800, fault_free_ms: 900, ..both };
        assert!(count(&short, Family::Pause) > 30, "{}", count(&short, Family::Pause));
        let tiny = PlanConfig { fault_period_ms: 1, ..short };
        assert_eq!(plan(Seed(1), &tiny).faults, [], "no room is no reason for faults of a millisecond");
    }

    #[test]
    fn a_run_of_only_thirty_failovers_nearly_always_has_its_sequence() {
        for (names, outage_percent) in
            [("pause-partitioned,kill:one,network,disk", 30), ("pause-partitioned", 10)]
        {
            let config = PlanConfig { failover_ms: 1_000, outage_percent, ..config(names, 0, 30_000) };
            let lacks = |seed: &u64| {
                kinds_without_faults(Seed(*seed), &config).iter().any(|(kind, _)| kind.is_sequence())
            };
            assert!((0..100).filter(lacks).count() <= 3, "{names}");
        }
    }

    #[test]
    fn one_kind_of_sequence_leaves_half_of_the_time_to_other_kinds() {
        let names = "pause-partitioned,kill:one,network,disk";
        let config = PlanConfig { failover_ms: 300, outage_percent: 30, ..config(names, 0, 600_000) };
        let faults = plan(Seed(1), &config).faults;
        let cuts = faults.iter().filter(|fault| fault.fault.family() == Family::Partition);
        let percent = cuts.map(|fault| fault.duration_ms).sum::<u64>() / 6_000;
        assert!((30..50).contains(&percent), "{percent}");
    }

    #[test]
    fn a_sequence_is_repeated_and_always_complete() {
        let config = config("partition-swizzle", 4_000, 60_000);
        let faults = plan(Seed(3), &config).faults;
        // All nodes of a swizzle are cut off in its middle; between two of them nobody is.
        let is_alone = |at_ms: u64| {
            faults
                .iter()
                .filter(|fault| (fault.at_ms..fault.at_ms + fault.duration_ms).contains(&at_ms))
                .count()
        };
        let counts: Vec<usize> = (0..60_000).step_by(10).map(is_alone).collect();
        let swizzles = counts.windows(2).filter(|pair| pair[0] == 0 && pair[1] > 0).count();
        assert!(swizzles >= 4, "{swizzles}: {faults:?}");
        assert!(counts.iter().max() >= Some(&2), "{faults:?}");
    }

    #[test]
    fn without_kinds_nodes_or_time_the_plan_is_empty() {
        let both = || config("partition,kill", 1_000, 60_000);
        for config in [
            config("none", 1_000, 60_000),
            config("partition,kill", 1_000, 0),
            PlanConfig { node_count: 0, ..both() },
            PlanConfig { fault_free_end_ms: 60_000, ..both() },
            PlanConfig { node_count: 1, ..config("partition", 1_000, 60_000) },
        ] {
            assert_eq!(plan(Seed(1), &config), Schedule::default(), "{config:?}");
        }
    }

    #[test]
    fn every_possible_kind_has_a_fault_even_in_a_short_run() {
        for (seed, time_limit_ms) in (0..200).flat_map(|seed| [(seed, 40), (seed, 1_000), (seed, 5_000)]) {
            let config = config("partition,pause,kill", 5_000, time_limit_ms);
            let faults = plan(Seed(seed), &config).faults;
            for family in ["partition", "pause", "kill"] {
                let found = faults.iter().find(|fault| fault.fault.family().name() == family);
                let fault = found.unwrap_or_else(|| panic!("seed {seed}: no {family} in {faults:?}"));
                assert!(fault.at_ms + fault.duration_ms <= time_limit_ms, "seed {seed}: {fault:?}");
            }
            assert_eq!(kinds_without_faults(Seed(seed), &config), []);
        }
    }

    #[test]
    fn a_kind_without_faults_is_named_with_the_reason() {
        let one_node = PlanConfig { node_count: 1, ..config("partition,kill", 1_000, 60_000) };
        let without_outages = PlanConfig { outage_percent: 0, ..config("kill:all,pause:one", 1_000, 60_000) };
        for (config, missing, reason) in [
            (one_node, "partition", "cluster is too small"),
            (config("none,kill", 1_000, 10), "kill", "time limit is too short"),
            (without_outages, "kill", "--outage-budget does not allow"),
        ] {
            let [(kind, why)] = &kinds_without_faults(Seed(1), &config)[..] else { panic!("{config:?}") };
            assert!(kind.what() == missing && why.contains(reason), "{kind}: {why}");
        }
    }

    #[test]
    fn another_kind_leaves_the_faults_of_the_others_as_they_were() {
        let alone = plan(Seed(9), &config("kill", 2_000, 60_000));
        let together = plan(Seed(9), &config("partition,kill,pause:leader", 2_000, 60_000));
        let kills = together.faults.into_iter().filter(|fault| fault.fault.family().name() == "kill");
        assert!(alone.faults.len() > 5);
        let strip = |fault: Scheduled| Scheduled { id: 0, ..fault };
        assert_eq!(
            alone.faults.into_iter().map(strip).collect::<Vec<_>>(),
            kills.map(strip).collect::<Vec<_>>()
        );
    }

    #[test]
    fn fault_free_periods_of_no_length_and_absurd_numbers_are_accepted() {
        let no_fault_free_periods = PlanConfig { fault_free_ms: 0, ..config("kill", 1_000, 60_000) };
        assert!(plan(Seed(1), &no_fault_free_periods).faults.len() > 10);
        let huge = PlanConfig { interval_ms: u64::MAX, ..config("kill", 1, u64::MAX) };
        assert!(plan(Seed(1), &huge).faults.len() <= 1);
        let dense = plan(Seed(1), &config("kill", 0, u64::MAX));
        assert!(
            dense.faults.len() > MAXIMUM_STEPS_PER_KIND / 2 && dense.faults.len() <= MAXIMUM_STEPS_PER_KIND
        );
    }

    prop_compose! {
        fn any_config()(
            kinds in proptest::sample::subsequence(FaultKind::all().collect::<Vec<_>>(), 0..6),
            interval_ms in prop_oneof![Just(0_u64), 0..20_000_u64],
            failover_ms in 0..2_000_u64,
            time_limit_ms in 0..120_000_u64,
            fault_free_start_ms in 0..10_000_u64,
            fault_free_end_ms in 0..10_000_u64,
            fault_period_ms in 0..40_000_u64,
            fault_free_ms in 0..10_000_u64,
            node_count in 0..8_usize,
            outage_percent in prop_oneof![Just(100_u8), 0..=100_u8],
        ) -> PlanConfig {
            let intervals_ms = BTreeMap::from([("kill".to_owned(), interval_ms / 3)]);
            PlanConfig {
                kinds, interval_ms, failover_ms, intervals_ms, time_limit_ms, fault_free_start_ms, fault_free_end_ms, fault_period_ms, fault_free_ms, node_count,
                outage_percent
            }
        }
    }

    /// Whether the millisecond `time_ms` is in a fault period, by definition rather than by the planner's arithmetic.
    fn is_in_fault_period(config: &PlanConfig, time_ms: u64) -> bool {
        let in_run = time_ms >= config.fault_free_start_ms
            && time_ms + config.fault_free_end_ms < config.time_limit_ms;
        let in_fault_period = config.fault_period_ms == 0
            || time_ms.wrapping_sub(config.fault_free_start_ms)
                % (config.fault_period_ms + config.fault_free_ms)
                < config.fault_period_ms;
        in_run && in_fault_period
    }

    proptest! {
        #[test]
        fn faults_are_in_order_do_not_overlap_within_a_kind_and_leave_fault_free_periods(
            seed in any::<u64>(), config in any_config()
        ) {
            let schedule = plan(Seed(seed), &config);
            prop_assert_eq!(&schedule, &plan(Seed(seed), &config));
            for (position, fault) in schedule.faults.iter().enumerate() {
                prop_assert_eq!(fault.id, position as u64);
                prop_assert!(position == 0 || schedule.faults[position - 1].at_ms <= fault.at_ms);
                prop_assert!(fault.duration_ms > 0);
                prop_assert!(is_in_fault_period(&config, fault.at_ms), "{fault:?}");
                prop_assert!(is_in_fault_period(&config, fault.at_ms + fault.duration_ms - 1), "{fault:?}");
                prop_assert!(fault.duration_ms <= config.fault_period_ms || config.fault_period_ms == 0);
            }
            // With a limit on outages, faults of a kind may fit alone and not beside the others, or the other way round.
            let unlimited = PlanConfig { outage_percent: NO_LIMIT, ..config.clone() };
            let missing = kinds_without_faults(Seed(seed), &unlimited);
            for kind in &config.kinds {
                let alone = plan(Seed(seed), &PlanConfig { kinds: vec![kind.clone()], ..unlimited.clone() });
                let is_named = missing.iter().any(|(named, _)| named == kind);
                prop_assert_eq!(alone.faults.is_empty(), is_named || kind.what() == "none");
                // A kind of one fault at a time, not a sequence.
                let window = Window { node_count: 5, duration_ms: 1_000 };
                if kind.generate(&mut Seed(seed).rng(), window).len() == 1 {
                    for pair in alone.faults.windows(2) {
                        prop_assert!(pair[0].at_ms + pair[0].duration_ms < pair[1].at_ms);
                    }
                }
            }
        }
    }
}
