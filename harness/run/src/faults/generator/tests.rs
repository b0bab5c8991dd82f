//! Tests of the generator, on a virtual clock.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;

use labrys_checker::observer::Observation;
use labrys_config::TestOptions;
use labrys_faults::types::{Condition, Fault, PointAction, Target, Trigger, TriggerEvent};
use labrys_history::Value;
use labrys_seed::Seed;
use labrys_testbed::process::lock;
use labrys_workloads::generator::{BoxGenerator, GeneratorExt, Threads};

use super::*;

fn kill(id: u64, at_ms: u64, duration_ms: u64, trigger: Option<Trigger>) -> Scheduled {
    Scheduled {
        id,
        trigger,
        ..Scheduled::at(at_ms, duration_ms, Fault::Kill { target: Target::One })
    }
}

#[test]
fn steps_run_on_time_and_undo_precedes_apply() {
    let faults = vec![kill(0, 10, 20, None), kill(1, 15, 100, None), kill(2, 30, 5, None)];
    let (seen, _) = run_for(300, planned(faults, 0), &[], |_, _| false);
    let expected = [
        (10, "apply", 0),
        (15, "apply", 1),
        (30, "undo", 0),
        (30, "apply", 2),
        (35, "undo", 2),
        (115, "undo", 1),
    ];
    assert_eq!(seen, expected.map(|(at_ms, action, fault)| (at_ms, action.to_owned(), fault)));
}

#[test]
fn a_late_nemesis_preserves_spacing_only_if_asked() {
    let faults = vec![
        kill(0, 10, 300, None),
        kill(1, 900, 3_000, None),
        kill(2, 1_800, 200, None),
        kill(3, 4_000, 1_000, None),
    ];
    // The nemesis is busy for the first two seconds.
    let steps = |preserves_spacing: bool| {
        let schedule = Schedule { faults: faults.clone() };
        let mut generator = PlannedFaults::new(&schedule, 9_000, Arc::new(ClusterSignals::default))
            .preserve_spacing(preserves_spacing);
        let threads = Threads::new(1, Seed(1));
        let mut now_ns = 2_000 * NANOSECONDS_PER_MILLISECOND;
        let mut steps = Vec::new();
        while let Peek::At(at_ns) = generator.peek(&threads.context(now_ns)) {
            if at_ns == now_ns {
                let step = step_of(&generator.take(&threads.context(now_ns)).op.value);
                steps.extend(
                    step.map(|(id, action)| (now_ns / NANOSECONDS_PER_MILLISECOND, action, id)),
                );
            }
            now_ns = at_ns;
        }
        (
            steps,
            generator.skipped_faults().faults().iter().map(|fault| fault.id).collect::<Vec<_>>(),
        )
    };
    let moved = vec![
        (2_000, Action::Apply, 0),
        (2_250, Action::Undo, 0),
        (2_840, Action::Apply, 1),
        (3_740, Action::Apply, 2),
        (3_940, Action::Undo, 2),
        (5_000, Action::Undo, 1),
    ];
    assert_eq!(steps(true), (moved, vec![3]));
    let (all, skipped) = steps(false);
    let times_ms: Vec<u64> = all.iter().map(|step| step.0).collect();
    assert_eq!(
        (times_ms, skipped),
        (vec![2_000, 2_000, 2_000, 2_000, 2_000, 3_900, 4_000, 5_000], vec![])
    );
}

fn budget_of(options: &str) -> Option<OutageBudget> {
    let options = TestOptions::parse(options, Path::new("test.toml")).expect("options");
    OutageBudget::of(&options.resolve(Seed(1)).expect("a configuration"))
}

#[test]
fn the_outage_budget_is_checked_every_second() {
    let schedule = Schedule { faults: vec![kill(0, 9_000, 20, None)] };
    let planned = PlannedFaults::new(&schedule, 30_000, Arc::new(ClusterSignals::default));
    let next =
        planned.within(budget_of("outage-budget = 30")).peek(&Threads::new(1, Seed(1)).context(7));
    assert_eq!(next, Peek::At(1_000 * NANOSECONDS_PER_MILLISECOND));
}

#[test]
fn a_late_nemesis_undoes_all_faults_at_once_when_the_outage_budget_is_spent() {
    let faults =
        vec![kill(0, 0, 1_000, None), kill(1, 0, 20_000, None), kill(2, 25_000, 100, None)];
    let planned =
        PlannedFaults::new(&Schedule { faults }, 30_000, Arc::new(ClusterSignals::default));
    let mut planned = planned.preserve_spacing(true).within(budget_of("outage-budget = 30"));
    let threads = Threads::new(1, Seed(1));
    let mut steps_at = |now_ns: u64| {
        let mut steps = Vec::new();
        while planned.peek(&threads.context(now_ns)) == Peek::At(now_ns) {
            steps.extend(step_of(&planned.take(&threads.context(now_ns)).op.value));
        }
        steps
    };
    assert_eq!(steps_at(0), [(0, Action::Apply), (1, Action::Apply)]);
    assert_eq!(
        steps_at(9_000 * NANOSECONDS_PER_MILLISECOND),
        [(0, Action::Undo), (1, Action::Undo)]
    );
}

/// Runs `faults` for 30 s, with a success in every second outside `lost_s`. Returns the steps and
/// the number of skipped faults.
fn with_outage(
    options: &str,
    faults: Vec<Scheduled>,
    lost_s: Range<u64>,
) -> (Vec<(u64, String, i64)>, usize) {
    let budget = budget_of(options);
    let planned =
        PlannedFaults::new(&Schedule { faults }, 30_000, Arc::new(ClusterSignals::default));
    let skipped_faults = planned.skipped_faults();
    let leader = Arc::new(Mutex::new(LeaderState { seen: None, newest: 0 }));
    let kind = |second| if lost_s.contains(&second) { EventKind::Info } else { EventKind::Ok };
    let changes: Vec<_> =
        (0..30).map(|second| (second * 1_000 + 500, Change::Completed(kind(second)))).collect();
    run_for(30_000, (planned.within(budget).boxed(), leader, skipped_faults), &changes, |_, _| {
        false
    })
}

#[test]
fn faults_end_early_and_are_skipped_while_the_outage_budget_is_spent() {
    let faults = || {
        vec![
            kill(0, 1_000, 15_000, None),
            kill(1, 2_000, 9_000, None),
            kill(2, 20_000, 9_000, None),
            kill(3, 27_000, 900, None),
        ]
    };
    // The budget is 6 s during the first 20 s. At 27 s it has grown enough to cover the 7 lost
    // seconds and one more.
    let expected = [
        (1_000, "apply", 0),
        (2_000, "apply", 1),
        (8_000, "undo", 0),
        (8_000, "undo", 1),
        (27_000, "apply", 3),
        (27_900, "undo", 3),
    ];
    let expected = expected.map(|(at_ms, action, fault)| (at_ms, action.to_owned(), fault));
    assert_eq!(with_outage("outage-budget = 30", faults(), 2..9), (expected.to_vec(), 1));

    let as_planned = with_outage("", faults(), 0..0);
    assert_eq!((as_planned.0.len(), as_planned.1), (8, 0));
    assert_eq!(with_outage("outage-budget = 30", faults(), 2..7), as_planned, "within the budget");
    assert_eq!(
        with_outage("outage-budget = 30\nfailover-time = '5s'", faults(), 2..9),
        as_planned,
        "a slow system"
    );
    assert_eq!(
        with_outage("outage-budget = 30\nrequire-effect = ['kill']", faults(), 2..9),
        as_planned,
        "required"
    );
    assert_eq!(with_outage("outage-budget = 0", faults(), 0..0), as_planned, "no outage");
    assert_eq!(with_outage("outage-budget = 100", faults(), 0..30), as_planned, "no limit");
    assert_eq!(
        with_outage("outage-budget = 30\nrate = 1.0", faults(), 2..9),
        as_planned,
        "few operations"
    );
}

/// Runs the generator until `ends_ms`, feeding it `changes`. `fails(time, fault)` says whether an
/// undo fails. Returns the steps with their times, and the number of faults that were not injected.
fn run_for(
    ends_ms: u64,
    (mut generator, leader, skipped_faults): Planned,
    changes: &[(u64, Change)],
    fails: impl Fn(u64, i64) -> bool,
) -> (Vec<(u64, String, i64)>, usize) {
    let mut threads = Threads::new(1, Seed(1));
    let mut changes: VecDeque<(u64, Change)> = changes.iter().copied().collect();
    let mut seen = Vec::new();
    for now_ms in 0..ends_ms {
        let now_ns = now_ms * NANOSECONDS_PER_MILLISECOND;
        while let Some((_, change)) = changes.pop_front_if(|(at_ms, _)| *at_ms <= now_ms) {
            match change {
                Change::Leader(term) => {
                    let mut led = lock(&leader);
                    (led.seen, led.newest) = (term, led.newest.max(term.unwrap_or(0)));
                }
                Change::Completed(kind) => {
                    let event =
                        Event::new(0, now_ns, Process::Client(0), kind, "write", Value::Nil);
                    generator.update(&threads.context(now_ns), &event);
                }
            }
        }
        while generator.peek(&threads.context(now_ns)) == Peek::At(now_ns) {
            let invocation = generator.take(&threads.context(now_ns));
            let value = invocation.op.value.clone();
            threads.occupy(invocation.thread);
            assert_eq!(generator.peek(&threads.context(now_ns)), Peek::Pending);
            threads.release(invocation.thread, false);
            let action =
                value.get("action").and_then(Value::as_text).expect("an action").to_owned();
            let fault = value.get("fault").and_then(Value::as_int).expect("a number");
            let error =
                (action == "undo" && fails(now_ms, fault)).then(|| Value::from("undo failed"));
            let event = Event::new(0, now_ns, Process::nemesis(), EventKind::Info, "kill", value);
            generator.update(&threads.context(now_ns), &event.with_error(error));
            seen.push((now_ms, action, fault));
        }
    }
    assert_eq!(
        generator.peek(&threads.context(ends_ms * NANOSECONDS_PER_MILLISECOND)),
        Peek::Exhausted
    );
    (seen, skipped_faults.faults().len())
}

#[derive(Clone, Copy)]
enum Change {
    Leader(Option<u64>),
    Completed(EventKind),
}

/// The term of the visible leader, and the highest term known to have had a leader.
struct LeaderState {
    seen: Option<u64>,
    newest: u64,
}

type Planned = (BoxGenerator, Arc<Mutex<LeaderState>>, SkippedFaults);

/// Returns a generator for a run that ends at `ends_ms`, initially with a leader in term 1.
fn planned(faults: Vec<Scheduled>, ends_ms: u64) -> Planned {
    let leader = Arc::new(Mutex::new(LeaderState { seen: Some(1), newest: 1 }));
    let shared = Arc::clone(&leader);
    let signals: Signals = Arc::new(move || {
        let led = lock(&shared);
        ClusterSignals {
            leader: led.seen.map(|term| ("n1".to_owned(), term)),
            newest_term_led: led.newest,
            ..ClusterSignals::default()
        }
    });
    let planned = PlannedFaults::new(&Schedule { faults }, ends_ms, signals);
    let skipped_faults = planned.skipped_faults();
    (planned.boxed(), leader, skipped_faults)
}

/// Runs one timed and one triggered fault, and returns the steps of the latter.
fn steps(trigger: Trigger, changes: &[(u64, Change)]) -> (Vec<(u64, String)>, usize) {
    let faults = vec![kill(1, 50, 20, None), kill(2, 30, 100, Some(trigger))];
    let (seen, skipped_faults) = run_for(300, planned(faults, 250), changes, |_, _| false);
    let first: Vec<u64> = seen.iter().filter(|step| step.2 == 1).map(|step| step.0).collect();
    assert_eq!(first, [50, 70], "the other fault keeps its times");
    let of_second = seen.into_iter().filter(|step| step.2 == 2);
    (of_second.map(|(at_ms, action, _)| (at_ms, action)).collect(), skipped_faults)
}

fn applied_and_undone(from_ms: u64, to_ms: u64) -> (Vec<(u64, String)>, usize) {
    (vec![(from_ms, "apply".to_owned()), (to_ms, "undo".to_owned())], 0)
}

#[test]
fn a_triggered_fault_starts_at_the_next_poll() {
    use Change::{Completed, Leader};
    let after_leader = Trigger::After(TriggerEvent::NewLeader);
    // Events before the trigger is armed do not count.
    assert_eq!(
        steps(after_leader.clone(), &[(10, Leader(Some(2))), (83, Leader(Some(3)))]),
        applied_and_undone(90, 190)
    );
    // A leader that was only unreachable for a while does not count as a new leader.
    let hidden =
        [(10, Leader(None)), (40, Leader(Some(1))), (60, Leader(None)), (70, Leader(Some(1)))];
    assert_eq!(steps(after_leader.clone(), &hidden), (vec![], 1));
    let failed = Trigger::After(TriggerEvent::OperationsFailed(2));
    let ends = [
        (10, Completed(EventKind::Fail)),
        (41, Completed(EventKind::Fail)),
        (42, Completed(EventKind::Ok)),
        (111, Completed(EventKind::Info)),
    ];
    assert_eq!(steps(failed, &ends), applied_and_undone(120, 220));
    assert_eq!(
        steps(Trigger::After(TriggerEvent::OperationsCompleted(2)), &ends),
        applied_and_undone(50, 150)
    );
    assert_eq!(
        steps(Trigger::After(TriggerEvent::FaultUndone(1)), &[]),
        applied_and_undone(80, 180)
    );
    assert_eq!(
        steps(Trigger::After(TriggerEvent::FaultApplied(1)), &[]),
        applied_and_undone(60, 160)
    );
}

#[test]
fn a_fault_with_a_condition_ends_with_the_condition_or_after_its_duration() {
    let no_leader = Trigger::While(Condition::NoLeader);
    let short = [(61, Change::Leader(None)), (95, Change::Leader(Some(2)))];
    assert_eq!(steps(no_leader.clone(), &short), applied_and_undone(70, 100));
    assert_eq!(steps(no_leader.clone(), &short[..1]), applied_and_undone(70, 170));
}

#[test]
fn a_triggered_fault_is_bounded_by_the_end_of_the_run() {
    let no_leader = Trigger::While(Condition::NoLeader);
    let leader_goes = |at_ms| [(at_ms, Change::Leader(None))];
    assert_eq!(steps(no_leader.clone(), &leader_goes(150)), applied_and_undone(150, 250));
    assert_eq!(steps(no_leader.clone(), &leader_goes(151)), (vec![], 1));
    for trigger in [Trigger::After(TriggerEvent::OperationsCompleted(1)), no_leader] {
        for (came_at_ms, expected) in [(1_499, 2), (1_501, 0)] {
            let planned = planned(vec![kill(1, 0, 60_000, Some(trigger.clone()))], 2_500);
            let changes = [
                (came_at_ms, Change::Leader(None)),
                (came_at_ms, Change::Completed(EventKind::Ok)),
            ];
            let (seen, skipped_faults) = run_for(3_000, planned, &changes, |_, _| false);
            let last = seen.last().map(|step| step.0);
            assert_eq!((seen.len(), skipped_faults), (expected, 1 - expected / 2), "{trigger}");
            assert_eq!(last, (expected > 0).then_some(2_500), "{trigger}: it ends with the run");
        }
    }
}

#[test]
fn a_failed_undo_is_retried_with_backoff() {
    let run = |ends_ms, fails: &dyn Fn(u64, i64) -> bool| {
        let faults = vec![kill(1, 100, 100, None), kill(2, 2_150, 100, None)];
        let (seen, _) = run_for(20_000, planned(faults, ends_ms), &[], fails);
        seen.into_iter()
            .map(|(at_ms, action, id)| format!("{at_ms} {action} {id}"))
            .collect::<Vec<_>>()
    };
    let without_retries = ["100 apply 1", "200 undo 1", "2150 apply 2", "2250 undo 2"];
    assert_eq!(run(20_000, &|_, _| false), without_retries);
    let fails_until = |until_ms| move |now_ms, id| id == 1 && now_ms < until_ms;
    let retried = [
        "100 apply 1",
        "200 undo 1",
        "700 undo 1",
        "1700 undo 1",
        "2150 apply 2",
        "2250 undo 2",
        "3700 undo 1",
    ];
    assert_eq!(run(20_000, &fails_until(3_000)), retried);
    assert_eq!(run(3_700, &fails_until(20_000)), retried[..6], "what is left is undone at the end");
}

#[test]
fn a_fault_whose_event_does_not_occur_is_reported_as_not_injected() {
    let trigger = Trigger::After(TriggerEvent::NewLeader);
    assert_eq!(steps(trigger.clone(), &[]), (vec![], 1));
    let (.., skipped_faults) = planned(vec![kill(2, 30, 100, Some(trigger.clone()))], 250);
    let kind = "kill".to_owned();
    let waited_for = "after new leader elected".to_owned();
    let expected = Observation::FaultNotInjected { fault: 2, kind, waited_for };
    assert_eq!(SkippedFaults::describe(&skipped_faults.faults()[0]), expected);
}

/// Performs all steps at once when they are due. Returns their times, actions and faults, and the
/// idle periods that they name.
fn steps_of(
    mut generator: PlannedFaults,
    on_time: impl Fn(u64),
) -> (Vec<(u64, Action, u64)>, Vec<Value>) {
    let threads = Threads::new(1, Seed(1));
    let mut now_ns = 0;
    let mut steps = Vec::new();
    let mut values = Vec::new();
    while let Peek::At(at_ns) = generator.peek(&threads.context(now_ns)) {
        if at_ns == now_ns {
            let value = generator.take(&threads.context(now_ns)).op.value;
            steps.extend(
                step_of(&value)
                    .map(|(id, action)| (now_ns / NANOSECONDS_PER_MILLISECOND, action, id)),
            );
            values.extend(value.get("idle_ms").cloned());
        }
        now_ns = at_ns;
        on_time(now_ns / NANOSECONDS_PER_MILLISECOND);
    }
    (steps, values)
}

#[test]
fn a_point_stays_armed_until_it_fires_or_the_faults_end() {
    let undone = |is_planned: bool, fires_ms: u64| {
        let action = PointAction::Kill;
        let point = None;
        let fault = Fault::IoPoint { target: Target::All, action, point, restart_after_ms: None };
        let schedule =
            Schedule { faults: vec![Scheduled::at(100, 900, fault), kill(1, 2_000, 3_000, None)] };
        let now_ms = Arc::new(Mutex::new(0));
        let shared = Arc::clone(&now_ms);
        let generator = PlannedFaults::new(&schedule, 9_000, Arc::new(ClusterSignals::default))
            .preserve_spacing(is_planned)
            .waiting_for_points(Box::new(move |_| *lock(&shared) >= fires_ms));
        let (mut steps, idle) = steps_of(generator, |at_ms| *lock(&now_ms) = at_ms);
        let undo = steps.remove(
            steps.iter().position(|step| (step.1, step.2) == (Action::Undo, 0)).expect("an undo"),
        );
        assert_eq!(
            steps,
            [(100, Action::Apply, 0), (2_000, Action::Apply, 1), (5_000, Action::Undo, 1)]
        );
        (undo.0, idle.iter().map(Value::to_string).collect::<String>().replace(',', ""))
    };
    assert_eq!(undone(true, 500), (1_000, String::new()));
    assert_eq!(undone(true, 2_450), (2_800, "[1000 2400]".to_owned()));
    assert_eq!(undone(true, u64::MAX), (5_000, "[1000 5000]".to_owned()));
    assert_eq!(undone(false, u64::MAX), (9_000, "[1000 9000]".to_owned()));
}

#[test]
fn withheld_faults_end_or_are_skipped() {
    thread_local! {
        static KEPT: std::cell::Cell<Option<&'static [u64]>> = const { std::cell::Cell::new(None) };
    }
    let steps = |kept: &'static [u64]| {
        KEPT.set(None);
        let schedule = Schedule { faults: vec![kill(0, 100, 900, None), kill(1, 600, 100, None)] };
        let generator = PlannedFaults::new(&schedule, 9_000, Arc::new(ClusterSignals::default));
        let from_300_ms = |at_ms| KEPT.set((at_ms >= 300).then_some(kept));
        steps_of(generator.with_kept_faults(Some(|| KEPT.get().map(Vec::from))), from_300_ms).0
    };
    assert_eq!(steps(&[0, 1]).len(), 4);
    assert_eq!(steps(&[0]), [(100, Action::Apply, 0), (1_000, Action::Undo, 0)]);
    assert_eq!(steps(&[]), [(100, Action::Apply, 0), (300, Action::Undo, 0)]);
}

#[test]
fn a_late_sequence_is_completed_if_it_has_begun() {
    let skipped = |has_begun: bool| {
        let step = |id, at_ms| Scheduled { sequence_at_ms: Some(0), ..kill(id, at_ms, 10, None) };
        let schedule = Schedule { faults: vec![step(1, 0), step(2, 100)] };
        let mut generator = PlannedFaults::new(&schedule, 9_000, Arc::new(ClusterSignals::default))
            .preserve_spacing(true);
        let threads = Threads::new(1, Seed(1));
        if has_begun {
            generator.take(&threads.context(0));
            generator.happened.applied.insert(1);
        }
        let late = threads.context(500 * NANOSECONDS_PER_MILLISECOND);
        while let Peek::At(_) = generator.peek(&late) {
            generator.take(&late);
        }
        generator.skipped_faults().faults().len()
    };
    assert_eq!([true, false].map(skipped), [0, 2]);
}

/// Runs `faults` on a nemesis with several threads, whose steps take `step_ms`. Returns for each
/// fault when it had been applied, when its undo began, and when that had ended.
fn concurrently(
    faults: Vec<Scheduled>,
    step_ms: impl Fn(u64, Action) -> u64,
) -> BTreeMap<u64, [u64; 3]> {
    let planned =
        PlannedFaults::new(&Schedule { faults }, 600_000, Arc::new(ClusterSignals::default));
    let mut generator = planned.boxed();
    let mut threads = Threads::new(1, Seed(1)).with_nemeses(Threads::MAX_NEMESES);
    let mut in_flight = Vec::<(u64, Invocation)>::new();
    let mut times_ms = BTreeMap::<u64, [u64; 3]>::new();
    for now_ms in (0..600_000).step_by(100) {
        let now_ns = now_ms * NANOSECONDS_PER_MILLISECOND;
        for (_, done) in in_flight.extract_if(.., |(ends_ms, _)| *ends_ms <= now_ms) {
            let (id, action) = step_of(&done.op.value).expect("a step");
            times_ms.entry(id).or_default()[if action == Action::Apply { 0 } else { 2 }] = now_ms;
            threads.release(done.thread, false);
            let event =
                Event::new(0, now_ns, done.process, EventKind::Info, done.op.f, done.op.value);
            generator.update(&threads.context(now_ns), &event);
        }
        loop {
            match generator.peek(&threads.context(now_ns)) {
                Peek::Exhausted => return times_ms,
                Peek::At(at_ns) if at_ns <= now_ns => {}
                Peek::At(_) | Peek::Pending => break,
            }
            let invocation = generator.take(&threads.context(now_ns));
            let (id, action) = step_of(&invocation.op.value).expect("a step");
            times_ms.entry(id).or_default()[1] = now_ms;
            threads.occupy(invocation.thread);
            in_flight.push((now_ms + step_ms(id, action), invocation));
        }
    }
    panic!("the faults never end: {times_ms:?}");
}

#[test]
fn a_slow_fault_neither_stretches_nor_swallows_another() {
    use rand::RngExt as _;
    let loss = labrys_faults::types::LinkFault { loss_permille: 500, ..Default::default() };
    for seed in 0..200 {
        let mut rng = Seed(seed).rng();
        // Two kills one after the other, and two slow network faults at any time.
        let mut draw =
            |id, from_ms: u64| kill(id, from_ms + rng.random_range(0..40) * 100, 3_000, None);
        let mut faults = vec![draw(0, 0), draw(1, 7_000), draw(2, 0), draw(3, 7_000)];
        // In half of the cases the slow faults are kills too.
        if seed % 2 == 0 {
            for planned in &mut faults[2..] {
                planned.fault = Fault::Network { target: Target::All, fault: loss };
            }
        }
        let slow_ms = rng.random_range(1..130) * 100;
        let times_ms = concurrently(faults, |id, _| if id < 2 { 100 } else { slow_ms });
        assert_eq!(times_ms.len(), 4, "seed {seed}");
        for (id, [applied_ms, undo_ms, _]) in &times_ms {
            assert_eq!(undo_ms - applied_ms, 3_000, "fault {id} of seed {seed}: {times_ms:?}");
        }
        assert!(
            times_ms[&0][2] < times_ms[&1][0] && times_ms[&2][2] < times_ms[&3][0],
            "{times_ms:?}"
        );
    }
}

#[test]
fn the_first_fault_waits_until_each_function_has_been_answered() {
    let schedule = Schedule { faults: vec![kill(0, 150, 200, None), kill(1, 5_000, 200, None)] };
    let mut generator = PlannedFaults::new(&schedule, 9_000, Arc::new(ClusterSignals::default))
        .preserve_spacing(true)
        .after_answers(2);
    let threads = Threads::new(1, Seed(1));
    let mut after = |now_ms: u64, f: &str, kind| {
        let now_ns = now_ms * NANOSECONDS_PER_MILLISECOND;
        let event = Event::new(0, now_ns, Process::Client(0), kind, f, Value::Nil);
        generator.update(&threads.context(now_ns), &event);
        generator.peek(&threads.context(now_ns))
    };
    let at = |ms: u64| Peek::At(ms * NANOSECONDS_PER_MILLISECOND);
    assert_eq!(after(150, "read", EventKind::Ok), at(200));
    assert_eq!(after(200, "write", EventKind::Info), at(300));
    assert_eq!(after(300, "read", EventKind::Ok), at(400));
    assert_eq!(after(400, "write", EventKind::Ok), at(400));
}
