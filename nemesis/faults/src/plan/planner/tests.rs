//! Tests of whole plans.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::fake::kinds;
use crate::plan::outage::ends_ms;
use crate::plan::timeline::MAXIMUM_STEPS_PER_KIND;
use crate::types::Family;

fn schedule_of(seed: Seed, config: &PlanConfig) -> Schedule {
    plan(seed, config).schedule
}

fn kinds_without_faults(seed: Seed, config: &PlanConfig) -> Vec<(FaultKind, LeftOut)> {
    plan(seed, config).left_out
}

fn config(names: &str, interval_ms: u64, time_limit_ms: u64) -> PlanConfig {
    PlanConfig::new(kinds(names), interval_ms, time_limit_ms, 5)
}

#[test]
fn a_run_of_thirty_seconds_has_several_faults_of_each_kind_on_every_seed() {
    // 5 s is the default of `labrys test`. The harness tests its own defaults.
    for (seed, interval_ms) in (0..200).flat_map(|seed| [(seed, 3_000), (seed, 5_000)]) {
        let schedule =
            schedule_of(Seed(seed), &config("partition,pause,kill", interval_ms, 30_000));
        for family in ["partition", "pause", "kill"] {
            let count =
                schedule.faults.iter().filter(|f| f.fault.family().name() == family).count();
            assert!(count >= 2, "seed {seed}: {count} of {family}: {schedule:?}");
        }
    }
}

#[test]
fn log_uniform_durations_span_all_scales_unless_a_kind_has_an_interval() {
    let intervals_ms = BTreeMap::from([("pause".to_owned(), 2_000)]);
    let by_failover =
        PlanConfig { failover_ms: 300, intervals_ms, ..config("kill:leader,pause", 0, 600_000) };
    let faults = schedule_of(Seed(5), &by_failover).faults;
    let of = |family: &str| -> Vec<u64> {
        let faults = faults.iter().filter(|fault| fault.fault.family().name() == family);
        faults.map(|fault| fault.duration_ms).collect()
    };
    let kills = of("kill");
    let pauses = of("pause");
    let shares = [30..100, 100..300, 300..1_000, 1_000..3_001]
        .map(|range| kills.iter().filter(|ms| range.contains(&**ms)).count() * 100 / kills.len());
    // There is a single fault period, so almost no fault is shortened.
    // Half of the faults are spread evenly over the scales, and the others last several failover
    // times.
    let are_as_drawn =
        shares.iter().zip([13, 12, 29, 46]).all(|(share, expected)| share.abs_diff(expected) <= 5);
    assert!(kills.len() > 200 && are_as_drawn, "{shares:?}");
    assert!(pauses.iter().all(|ms| (1_000..=3_000).contains(ms)), "{pauses:?}");
}

#[test]
fn many_kinds_take_turns_at_the_fault_rate_of_three() {
    let faults = |names| {
        schedule_of(Seed(5), &PlanConfig { failover_ms: 300, ..config(names, 0, 600_000) }).faults
    };
    let few = faults("kill,pause,partition");
    let many = faults("kill,pause,partition,clock,disk,network,power-cut,membership,resource");
    assert!(
        (85..115).contains(&(many.len() * 100 / few.len())),
        "{} and {}",
        many.len(),
        few.len()
    );
    let turns = many.chunk_by(|one, next| one.at_ms / 3_000 == next.at_ms / 3_000);
    let combinations: BTreeSet<BTreeSet<Family>> =
        turns.map(|faults| faults.iter().map(|fault| fault.fault.family()).collect()).collect();
    assert!(combinations.len() > 80, "{combinations:?}");
}

#[test]
fn nearly_every_run_has_each_sequence_despite_the_budget() {
    let names = "pause-partitioned,kill-election,power-cut-staggered,power-cut-syncing,\
                 power-cut-loop,clock-partitioned,membership-partitioned,partition:leader,\
                 kill:leader";
    let config = PlanConfig { failover_ms: 300, outage_percent: 30, ..config(names, 0, 30_000) };
    let missing = (0..50).flat_map(|seed| kinds_without_faults(Seed(seed), &config));
    let missing: Vec<_> = missing.filter(|(kind, _)| kind.is_sequence()).collect();
    // Allow 4 of 400 (50 seeds, 8 sequence kinds) to be missing: single faults can spend the budget
    // that a sequence relied on.
    assert!(missing.len() <= 4, "{missing:?}");
}

#[test]
fn a_tight_budget_makes_sequences_rare_and_not_short() {
    let lengths_ms = |outage_percent| -> Vec<u64> {
        let config = config("power-cut-staggered", 0, 600_000);
        let faults =
            schedule_of(Seed(1), &PlanConfig { failover_ms: 300, outage_percent, ..config }).faults;
        let sequences = faults.chunk_by(|one, next| one.sequence_at_ms == next.sequence_at_ms);
        sequences
            .map(|steps| steps.iter().map(ends_ms).fold(0, u64::max) - steps[0].at_ms)
            .collect()
    };
    let tight = lengths_ms(5);
    let loose = lengths_ms(30);
    assert!(
        tight.len() > 10 && 2 * tight.len() < loose.len(),
        "{} and {}",
        tight.len(),
        loose.len()
    );
    assert_eq!(tight, loose[..tight.len()]);
}

#[test]
fn neither_a_cheap_kind_nor_short_fault_periods_starve_a_sequence() {
    let count = |config: &PlanConfig, family| {
        let faults = schedule_of(Seed(1), config)
            .faults
            .into_iter()
            .filter(|fault| fault.fault.family() == family);
        faults.map(|fault| fault.sequence_at_ms).collect::<BTreeSet<_>>().len()
    };
    let both = config("kill-election,pause-partitioned", 0, 600_000);
    let both = PlanConfig { failover_ms: 300, outage_percent: 10, ..both };
    let costly = count(&both, Family::Kill);
    let cheap = count(&both, Family::Pause);
    assert!(costly > 10 && 4 * costly > cheap, "{costly} and {cheap}");
    let short =
        PlanConfig { outage_percent: 30, fault_period_ms: 1_800, fault_free_ms: 900, ..both };
    assert!(count(&short, Family::Pause) > 30, "{}", count(&short, Family::Pause));
    let tiny = PlanConfig { fault_period_ms: 1, ..short };
    assert_eq!(
        schedule_of(Seed(1), &tiny).faults,
        [],
        "a sequence that does not fit must be left out, not shrunk to a millisecond"
    );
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
    let faults = schedule_of(Seed(1), &config).faults;
    let cuts = faults.iter().filter(|fault| fault.fault.family() == Family::Partition);
    let percent = cuts.map(|fault| fault.duration_ms).sum::<u64>() / 6_000;
    assert!((30..50).contains(&percent), "{percent}");
}

#[test]
fn a_sequence_is_repeated_and_always_complete() {
    let config = config("pause-partitioned", 4_000, 60_000);
    let faults = schedule_of(Seed(3), &config).faults;
    let active_faults_at = |at_ms: u64| {
        faults
            .iter()
            .filter(|fault| (fault.at_ms..fault.at_ms + fault.duration_ms).contains(&at_ms))
            .count()
    };
    let counts: Vec<usize> = (0..60_000).step_by(10).map(active_faults_at).collect();
    let sequences = counts.windows(2).filter(|pair| pair[0] == 0 && pair[1] > 0).count();
    assert!(sequences >= 4, "{sequences}: {faults:?}");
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
        assert_eq!(schedule_of(Seed(1), &config), Schedule::default(), "{config:?}");
    }
}

#[test]
fn every_possible_kind_has_a_fault_even_in_a_short_run() {
    for (seed, time_limit_ms) in
        (0..200).flat_map(|seed| [(seed, 40), (seed, 1_000), (seed, 5_000)])
    {
        let config = config("partition,pause,kill", 5_000, time_limit_ms);
        let faults = schedule_of(Seed(seed), &config).faults;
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
    let without_outages =
        PlanConfig { outage_percent: 0, ..config("kill:all,pause:one", 1_000, 60_000) };
    for (config, missing, reason) in [
        (one_node, "partition", "cluster is too small"),
        (config("none,kill", 1_000, 10), "kill", "time limit is too short"),
        (without_outages, "kill", "the key `outage-budget` leaves no room"),
    ] {
        let [(kind, why)] = &kinds_without_faults(Seed(1), &config)[..] else {
            panic!("{config:?}")
        };
        assert!(kind.name() == missing && why.to_string().contains(reason), "{kind}: {why}");
    }
}

#[test]
fn adding_a_kind_does_not_change_the_other_faults() {
    let alone = schedule_of(Seed(9), &config("kill", 2_000, 60_000));
    let together = schedule_of(Seed(9), &config("partition,kill,pause:leader", 2_000, 60_000));
    let kills = together.faults.into_iter().filter(|fault| fault.fault.family().name() == "kill");
    assert!(alone.faults.len() > 5);
    let strip = |fault: Scheduled| Scheduled { id: 0, ..fault };
    assert_eq!(
        alone.faults.into_iter().map(strip).collect::<Vec<_>>(),
        kills.map(strip).collect::<Vec<_>>()
    );
}

#[test]
fn empty_fault_free_periods_and_extreme_values_are_accepted() {
    let no_fault_free_periods = PlanConfig { fault_free_ms: 0, ..config("kill", 1_000, 60_000) };
    assert!(schedule_of(Seed(1), &no_fault_free_periods).faults.len() > 10);
    let huge = PlanConfig { interval_ms: u64::MAX, ..config("kill", 1, u64::MAX) };
    assert!(schedule_of(Seed(1), &huge).faults.len() <= 1);
    let dense = schedule_of(Seed(1), &config("kill", 0, u64::MAX));
    assert!(
        dense.faults.len() > MAXIMUM_STEPS_PER_KIND / 2
            && dense.faults.len() <= MAXIMUM_STEPS_PER_KIND
    );
}

prop_compose! {
    fn any_config()(
        kinds in proptest::sample::subsequence(
            FaultKind::all().filter(|kind| !kind.is_in_trials()).collect::<Vec<_>>(),
            0..6,
        ),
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
            kinds,
            interval_ms,
            failover_ms,
            intervals_ms,
            time_limit_ms,
            fault_free_start_ms,
            fault_free_end_ms,
            fault_period_ms,
            fault_free_ms,
            node_count,
            outage_percent,
            groups: Vec::new(),
            prepared: Vec::new(),
        }
    }
}

/// An independent definition of the fault periods, to check the planner's arithmetic.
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
        seed in any::<u64>(),
        config in any_config(),
    ) {
        let schedule = schedule_of(Seed(seed), &config);
        prop_assert_eq!(&schedule, &schedule_of(Seed(seed), &config));
        for (position, fault) in schedule.faults.iter().enumerate() {
            prop_assert_eq!(fault.id, position as u64 + 1);
            prop_assert!(position == 0 || schedule.faults[position - 1].at_ms <= fault.at_ms);
            prop_assert!(fault.duration_ms > 0);
            prop_assert!(is_in_fault_period(&config, fault.at_ms), "{fault:?}");
            prop_assert!(
                is_in_fault_period(&config, fault.at_ms + fault.duration_ms - 1),
                "{fault:?}"
            );
            prop_assert!(
                fault.duration_ms <= config.fault_period_ms || config.fault_period_ms == 0
            );
        }
        // With an outage budget, a kind may fit alone but not with the others, or vice versa.
        let unlimited = PlanConfig { outage_percent: NO_LIMIT, ..config.clone() };
        let missing = kinds_without_faults(Seed(seed), &unlimited);
        for kind in &config.kinds {
            let alone = schedule_of(
                Seed(seed),
                &PlanConfig { kinds: vec![kind.clone()], ..unlimited.clone() },
            );
            let is_named = missing.iter().any(|(named, _)| named == kind);
            prop_assert_eq!(alone.faults.is_empty(), is_named || kind.name() == "none");
            // Single faults of one kind must not overlap.
            if !kind.is_sequence() {
                for pair in alone.faults.windows(2) {
                    prop_assert!(pair[0].at_ms + pair[0].duration_ms < pair[1].at_ms);
                }
            }
        }
    }
}

#[test]
fn most_random_faults_outlast_two_failovers() {
    let config = PlanConfig {
        interval_ms: 0,
        failover_ms: 500,
        fault_period_ms: 0,
        outage_percent: 30,
        ..config("partition:leader,pause:one,kill:one", 500, 30_000)
    };
    let faults: Vec<_> =
        (0..50).flat_map(|seed| plan(Seed(seed), &config).schedule.faults).collect();
    let long = faults.iter().filter(|fault| fault.duration_ms >= 1_000).count();
    assert!(2 * long > faults.len(), "{long} of {}", faults.len());
}

#[test]
fn no_pause_is_spent_on_a_cluster_that_is_down() {
    let mut wasted = 0;
    for seed in 0..200 {
        let faults = schedule_of(Seed(seed), &config("kill:all,pause", 2_000, 30_000)).faults;
        let (kills, pauses): (Vec<_>, Vec<_>) = faults.iter().partition(|it| it.fault.holds_down());
        let is_down = |at_ms| kills.iter().any(|kill| (kill.at_ms..ends_ms(kill)).contains(&at_ms));
        assert!(pauses.len() >= 4 && kills.len() >= 4, "seed {seed}");
        wasted += pauses.iter().filter(|pause| is_down(pause.at_ms)).count();
    }
    // Of about 1,200, where half would be by chance. Two faults can begin almost together.
    assert!(wasted < 12, "{wasted}");
}
