use std::collections::BTreeSet;

use super::*;
use crate::fake::kinds;
use crate::plan::plan;

const AT_POINTS: &str =
    "trial-disk-point-power-cut:all,trial-disk-point-kill:all,trial-disk-point-error:all";

fn config(names: &str, time_limit_ms: u64) -> PlanConfig {
    PlanConfig { failover_ms: 1_000, ..PlanConfig::new(kinds(names), 0, time_limit_ms, 3) }
}

fn points() -> Vec<ReachedPoint> {
    let point = |name: &str, preceded_by: Option<&str>, seconds| ReachedPoint {
        name: name.to_owned(),
        preceded_by: preceded_by.map(str::to_owned),
        seconds,
    };
    vec![
        point("write log", Some("sync log"), 5),
        point("sync log", Some("write log"), 5),
        point("spanning-sync log", Some("spanning-write log"), 1),
        point("create log", None, 2),
        point("rename dump", Some("write dump.tmp"), 3),
    ]
}

/// Returns the trials of a run in which each takes two seconds.
fn trials_of(seed: u64, config: &PlanConfig) -> Vec<Trial> {
    let mut trials = Trials::new(Seed(seed), config);
    let times_ms = (trials.begin_ms()..).step_by(2_000);
    times_ms.map_while(|now_ms| trials.next(now_ms, 500, points())).collect()
}

#[test]
fn a_run_goes_through_all_points_and_actions_before_it_repeats_one() {
    let config = config(AT_POINTS, 600_000);
    let all: BTreeSet<String> =
        Trials::new(Seed(0), &config).names(&points()).into_iter().collect();
    assert_eq!(all.len(), 3 * 5 + 2, "a failed sync is exposed in two ways");
    for seed in 0..20 {
        let trials = trials_of(seed, &config);
        for round in trials.chunks_exact(all.len()) {
            assert_eq!(round.iter().map(|trial| trial.name.clone()).collect::<BTreeSet<_>>(), all);
        }
    }
    let first: Vec<_> = trials_of(2, &config).into_iter().map(|trial| trial.name).collect();
    let at_create = ["power cut", "kill", "error"].map(|action| format!("{action} at create log"));
    assert_eq!(first[..3], at_create, "each kind comes early");
    assert_eq!(first[3], "power cut at rename dump");
}

#[test]
fn any_few_even_seeds_in_a_row_cover_the_list_without_knowing_of_each_other() {
    let config = config(AT_POINTS, 17_000);
    assert_eq!(trials_of(2, &config).len(), 8);
    for first in [2, 1_000, u64::MAX - 101] {
        let runs = (first..).step_by(2).take(5).flat_map(|seed| trials_of(seed, &config));
        assert_eq!(runs.map(|trial| trial.name).collect::<BTreeSet<_>>().len(), 17, "{first}");
    }
}

#[test]
fn a_trial_stalls_the_preceding_point_restarts_for_a_rare_one_and_crashes_after_an_error() {
    for trial in trials_of(2, &config(AT_POINTS, 60_000)) {
        let Some(Fault::IoPoint { action, point: Some(name), restart_after_ms, .. }) =
            trial.steps.last().map(|step| &step.fault)
        else {
            panic!("{trial:?}")
        };
        let point = points().into_iter().find(|point| point.name == *name).expect("a known point");
        let stalled: Vec<_> = trial.steps.iter().rev().skip(1).map(|it| it.fault.point()).collect();
        assert_eq!(stalled, Vec::from_iter(point.preceded_by.map(Some)));
        assert_eq!(restart_after_ms.is_some(), name == "create log");
        let crash = trial.exposure.map(|exposure| exposure.crash.fault.family());
        assert_eq!(crash, (*action == PointAction::Error).then_some(Family::PowerCut));
    }
}

#[test]
fn a_run_begins_with_a_crash_only_for_its_points_and_cuts_the_power_only_if_a_kind_does() {
    for (names, expected) in [
        ("trial-kill:one,trial-power-cut:leader", None),
        ("trial-disk-point-kill,trial-disk-full:all", Some(Family::Kill)),
        ("trial-disk-point-error,trial-power-cut:one", Some(Family::PowerCut)),
    ] {
        let trials = Trials::new(Seed(1), &config(names, 30_000));
        assert_eq!(trials.first_crash().map(|crash| crash.fault.family()), expected);
    }
}

#[test]
fn points_and_kinds_take_turns_and_a_lasting_fault_comes_last() {
    let names = format!("trial-clock-jump-far-back:all,{AT_POINTS},trial-pause,trial-partition");
    for seed in 0..20 {
        let trials = trials_of(seed, &config(&names, 40_000));
        let names: Vec<&str> = trials.iter().map(|trial| trial.kind.name()).collect();
        let [others @ .., "clock-jump-far-back"] = &names[..] else { panic!("{names:?}") };
        assert!(others[0].starts_with("disk-point"), "{names:?}");
        assert!(others.contains(&"pause") && others.contains(&"partition"), "{names:?}");
        assert!(!others.contains(&"clock-jump-far-back"), "{names:?}");
    }
}

#[test]
fn beside_other_kinds_each_has_one_trial_after_all_their_faults() {
    let config = config("partition,trial-kill:leader,pause,trial-disk-full:all", 30_000);
    for seed in 0..20 {
        let plan = plan(Seed(seed), &config);
        let faults = &plan.schedule.faults;
        let ends_ms = faults.iter().map(|fault| fault.at_ms + fault.duration_ms).max();
        assert!(ends_ms.is_some_and(|ends_ms| ends_ms <= Trials::new(Seed(0), &config).begin_ms()));
        let names: Vec<_> = trials_of(seed, &config).into_iter().map(|it| it.name).collect();
        assert_eq!(names, ["kill:leader", "disk-full:all"]);
    }
}

#[test]
fn a_trial_that_hits_a_recovery_comes_again_without_a_restart_if_work_reaches_its_point() {
    for (seconds, recovery_ms, has_skipped_stall, expected) in [
        (1, 500, false, 0),
        (1, 500, true, 1),
        (2, 500, false, 1),
        (2, 1_500, false, 0),
        (3, 500, true, 0),
    ] {
        let name = "truncate log".to_owned();
        let points = vec![ReachedPoint { name, preceded_by: None, seconds }];
        let mut trials = Trials::new(Seed(2), &config("trial-disk-point-kill", 30_000));
        let mut repetitions = 0;
        for now_ms in [5_000, 6_000, 7_000] {
            let trial = trials.next(now_ms, 500, points.clone()).expect("there is time");
            if trial.name == "kill at truncate log, without a restart" {
                assert!(matches!(
                    trial.steps[0].fault,
                    Fault::IoPoint { restart_after_ms: None, .. }
                ));
                repetitions += 1;
            }
            trials.note_hit_in_recovery(&trial, recovery_ms, has_skipped_stall);
        }
        assert_eq!(repetitions, expected, "{seconds}");
    }
}

#[test]
fn a_kind_that_has_missed_its_point_gets_another() {
    let mut trials = Trials::new(Seed(2), &config(AT_POINTS, 60_000));
    let first = trials.next(5_000, 500, points()).expect("there is time");
    trials.note_miss(&first.kind);
    let second = trials.next(9_000, 500, points()).expect("there is time");
    assert_eq!([first.name, second.name], ["power cut at create log", "power cut at rename dump"]);
}
