//! Tests the account of a run on hand-made histories. `harness/run/src/workload/broken.rs` tests it
//! with the real workloads.

use std::sync::Arc;

use labrys_checker::coverage::{self, Coverage, Gap};
use labrys_checker::observer::{Observation, Planned, RequestedFaults};
use labrys_checker::verdict::{CheckVerdict, UnknownKind, Validity};
use labrys_checker::{CheckError, CheckSpec, Checker, Context};
use labrys_history::{Draft, Event, EventKind, EventRef, History, Process, Value};
use labrys_import::{check, check_with};
use labrys_synthetic::in_order;

/// The end of the main phase. All times are in milliseconds.
const END: u64 = 60_000;

/// A run on one key, with a failover time of one second.
#[derive(Default)]
struct Run {
    events: Vec<Event>,
    faults: Vec<RequestedFaults>,
    are_random: bool,
    is_custom: bool,
}

impl Run {
    fn add(mut self, ms: u64, draft: Draft) -> Run {
        self.events.push(draft.at(0, ms * 1_000_000));
        self
    }

    fn operation(
        self,
        f: &str,
        (from, until): (u64, u64),
        kind: EventKind,
        error: Option<Value>,
    ) -> Run {
        let process = Process::Client(self.events.len() as u64);
        let draft = |kind| {
            Draft::new(process.clone(), kind, f, Value::Int(7)).with_key(Some(Value::Int(1)))
        };
        self.add(from, draft(EventKind::Invoke)).add(until, draft(kind).with_error(error))
    }

    fn ok(self, f: &str, span: (u64, u64)) -> Run {
        self.operation(f, span, EventKind::Ok, None)
    }

    fn refused(self, f: &str, ms: u64) -> Run {
        self.operation(f, (ms, ms + 1), EventKind::Fail, Some("refused".into()))
    }

    /// Adds a write and a read every 20 ms of the main phase.
    fn load(self, is_refused: impl Fn(&str, u64) -> bool) -> Run {
        let operations =
            (10..END - 20).step_by(20).flat_map(|ms| [("write", ms), ("read", ms + 5)]);
        operations.fold(self, |run, (f, ms)| {
            if is_refused(f, ms) { run.refused(f, ms) } else { run.ok(f, (ms, ms + 1)) }
        })
    }

    fn requested(mut self, id: u64, is_required: bool) -> Run {
        self.faults.push(RequestedFaults {
            name: format!("fault {id}"),
            ids: vec![id],
            is_required,
            ..RequestedFaults::default()
        });
        self
    }

    fn step(self, ms: u64, id: i64, action: &str, took_effect: bool, error: Option<Value>) -> Run {
        let fields = [
            ("fault", Value::Int(id)),
            ("action", action.into()),
            ("took_effect", took_effect.into()),
            ("evidence", "nothing was dropped".into()),
        ];
        let draft =
            Draft::new(Process::nemesis(), EventKind::Info, "partition", Value::fields(fields));
        self.add(ms, draft.with_error(error))
    }

    /// Adds a fault that reports `effects` when it is applied and when it is undone.
    fn fault(self, id: i64, (from, until): (u64, u64), effects: [bool; 2]) -> Run {
        self.step(from, id, "apply", effects[0], None).step(until, id, "undo", effects[1], None)
    }

    fn recovered(self) -> Run {
        let final_reads = Observation::FinalReads { is_custom: self.is_custom };
        self.add(END, Observation::recovery(0, None).draft()).add(END + 100, final_reads.draft())
    }

    /// Adds a final phase in which everything works.
    fn ended(self) -> Run {
        self.recovered().ok("write", (END + 10, END + 11)).ok("read", (END + 110, END + 111))
    }

    fn history(self) -> History {
        let planned = Planned {
            failover_ms: 1000,
            faults: self.faults.clone(),
            are_random: self.are_random,
            ..Planned::default()
        };
        let run = self.add(0, Observation::Planned(planned).draft());
        in_order(run.add(2 * END, Observation::RunEnded.draft()).events)
    }

    fn account(self) -> Coverage {
        coverage::of(&self.history()).unwrap()
    }

    /// Returns what keeps the run from being valid.
    fn reasons(self) -> String {
        let gaps = self.account().gaps.into_iter().filter(Gap::is_decisive);
        gaps.map(|gap| gap.to_string()).collect::<Vec<_>>().join("\n")
    }
}

fn healthy() -> Run {
    Run::default().load(|_, _| false)
}

#[test]
fn operations_are_counted_before_during_and_after_the_faults() {
    let run = Run::default().load(|_, ms| (2000..3500).contains(&ms)).requested(1, true);
    let account = run.fault(1, (2000, 3000), [true; 2]).ended().account();
    let write = &account.functions["write"];
    let counts =
        [&write.before, &write.during, &write.after].map(|tally| (tally.succeeded, tally.attempts));
    assert_eq!(counts, [(100, 100), (0, 50), (2825, 2850)]);
    let partition = &account.faults["partition"];
    assert_eq!(
        (partition.applied, partition.took_effect, partition.operations.attempts),
        (1, 1, 100)
    );
    assert_eq!(account.recovery_ms, Some(511));
    assert!(!account.gaps.iter().any(Gap::is_decisive), "{:?}", account.gaps);
}

#[test]
fn a_missed_fault_has_its_own_kind_only_if_it_is_random_and_the_only_gap() {
    let kind = |are_random, is_refused: fn(&str, u64) -> bool| {
        let run = Run { are_random, ..Run::default() }.load(is_refused);
        let history = run.requested(1, true).fault(1, (100, 500), [false; 2]).ended().history();
        let spec = labrys_checker::CheckSpec::of_model("register");
        let verdict = labrys_checker::check(&history, &spec, &Default::default()).unwrap();
        let coverage = verdict.checks.iter().find(|check| check.checker == coverage::NAME);
        coverage.unwrap().validity.unknown_kind()
    };
    use labrys_checker::verdict::UnknownKind::{FaultMissed, NothingTested, Unavailable};
    assert_eq!(kind(true, |_, _| false), Some(FaultMissed));
    assert_eq!(kind(false, |_, _| false), Some(NothingTested));
    assert_eq!(kind(true, |_, ms| (10_000..30_000).contains(&ms)), Some(Unavailable));
}

#[test]
fn an_old_key_must_work_in_the_final_phase() {
    let on_second_key = |mut run: Run| {
        run.events.iter_mut().rev().take(2).for_each(|event| event.key = Some(Value::Int(2)));
        run
    };
    let reasons = |retry: fn(Run) -> Run| {
        let mut run = healthy();
        for ms in (1000..2000).step_by(20) {
            run = on_second_key(run.refused("write", ms));
        }
        run = on_second_key(retry(run.ended()));
        on_second_key(run.ok("read", (END + 120, END + 121))).reasons()
    };
    let reason = reasons(|run| run.refused("write", END + 20));
    assert!(reason.starts_with("`write` stopped working on key 2"), "{reason}");
    assert_eq!(reasons(|run| run.ok("write", (END + 20, END + 21))), "");
}

#[test]
fn what_the_harness_has_found_untested_is_a_gap() {
    let run = healthy().add(END, Observation::NotTested("it is blind".to_owned()).draft());
    assert_eq!(run.ended().reasons(), "it is blind");
}

#[test]
fn some_fault_must_take_effect_while_an_operation_is_in_flight() {
    let run = || Run::default().requested(1, false).ok("write", (100, 200)).ended();
    let missed = "no fault overlapped a client operation (1 applied)";
    let idle = "no fault took effect (1 applied)";
    for (span, effects, expected) in [
        ((10, 99), [true; 2], missed),
        ((10, 100), [true; 2], ""),
        ((150, 160), [true; 2], ""),
        ((200, 260), [true; 2], ""),
        ((201, 260), [true; 2], missed),
        ((150, 160), [false, true], ""),
        ((150, 160), [true, false], ""),
        ((150, 160), [false; 2], idle),
    ] {
        assert_eq!(run().fault(1, span, effects).reasons(), expected, "{span:?} {effects:?}");
    }
    let none = "faults were requested, but none was applied";
    assert_eq!(run().reasons(), none);
    assert_eq!(run().step(150, 1, "apply", true, Some("no such rule".into())).reasons(), none);
}

#[test]
fn a_named_fault_must_take_effect_and_another_is_only_listed() {
    let run = |is_required| {
        healthy().requested(1, true).requested(2, is_required).fault(1, (10, 90), [true; 2])
    };
    let ineffective = |is_required| run(is_required).fault(2, (100, 190), [false; 2]).ended();
    assert!(
        ineffective(true).reasons().starts_with("fault 2 had no effect (nothing was dropped). ")
    );
    assert_eq!(ineffective(false).reasons(), "");
    assert_eq!(
        ineffective(false).account().gaps[0].to_string(),
        "fault 2 had no effect (nothing was dropped)"
    );
    let skipped =
        Observation::FaultNotInjected { fault: 2, kind: "kill".into(), waited_for: "snow".into() };
    let reason = run(true).add(100, skipped.draft()).ended().reasons();
    assert!(reason.starts_with("fault 2 was never injected (it waited for: snow). "), "{reason}");
}

#[test]
fn every_function_must_work_again_and_every_key_must_be_read() {
    assert_eq!(healthy().ended().reasons(), "");
    assert_eq!(
        healthy()
            .recovered()
            .refused("write", END + 10)
            .ok("read", (END + 110, END + 111))
            .reasons(),
        "`write` stopped working: it did not succeed in the final phase, after 1 attempt, with \
         the error \"refused\""
    );
    let run = healthy().recovered().ok("read", (END + 10, END + 11));
    assert_eq!(
        run.refused("read", END + 110).refused("read", END + 120).reasons(),
        "1 of 1 keys have no successful final read (1): 2 attempts, most often with the error \
         \"refused\""
    );
    assert!(healthy().reasons().starts_with("the run has no final phase"));
}

#[test]
fn a_function_that_is_only_rejected_or_a_garbled_reply_is_a_gap() {
    let reason = healthy().refused("cas", 500).ended().reasons();
    assert_eq!(reason, "`cas` never succeeded: 1 attempt, with the error \"refused\"");
    let garbled = Value::from(vec![Value::from("unreadable-reply"), Value::from("<html>")]);
    let reason =
        healthy().operation("read", (500, 501), EventKind::Fail, Some(garbled)).ended().reasons();
    assert!(reason.starts_with("results were lost") && reason.contains("<html>"), "{reason}");
}

#[test]
fn an_outage_without_a_fault_may_last_five_failover_times() {
    let down = |until| Run::default().load(|_, ms| (10_000..until).contains(&ms));
    assert_eq!(down(14_900).ended().reasons(), "");
    let reason = down(15_200).ended().reasons();
    assert!(reason.starts_with("no operation succeeded for 5.2 s, from 10.0 s on"), "{reason}");

    // A fault's own time does not count, and the system may need as long again to come back.
    assert_eq!(down(34_000).fault(1, (10_000, 20_000), [true; 2]).ended().reasons(), "");
    let reason = down(36_000).fault(1, (10_000, 20_000), [true; 2]).ended().reasons();
    assert!(reason.starts_with("no operation succeeded for 16.0 s, from 20.0 s on"), "{reason}");

    let reason = Run::default()
        .load(|f, ms| f == "write" && (10_000..20_000).contains(&ms))
        .ended()
        .reasons();
    assert!(reason.starts_with("no `write` succeeded for 10.0 s"), "{reason}");
}

/// The oracle tries every stretch of whole seconds.
#[test]
fn no_stretch_may_be_down_for_five_failover_times_longer_than_it_is_up() {
    for (down_s, up_s) in (2..=7).flat_map(|down_s| (1..=4).map(move |up_s| (down_s, up_s))) {
        let is_down = |second: u64| (2..32).contains(&second) && second % (down_s + up_s) < down_s;
        let excess_s = |from: u64, until: u64| -> i64 {
            (from..until).map(|second| if is_down(second) { 1 } else { -1 }).sum()
        };
        let stretches = (0..60).flat_map(|from| (from..60).map(move |until| (from, until)));
        let worst_s = stretches.map(|(from, until)| excess_s(from, until)).max().unwrap();
        let reason = Run::default().load(|_, ms| is_down(ms / 1000)).ended().reasons();
        assert_eq!(reason.is_empty(), worst_s <= 5, "{down_s} s down, {up_s} s up: {reason}");
    }
    let reason = Run::default().load(|_, ms| ms % 4000 > 500).ended().reasons();
    assert!(reason.contains("for 7.0 s in 2 outages close together, from 0.5 s on"), "{reason}");
}

#[test]
fn the_wait_for_recovery_prolongs_only_an_outage_that_no_fault_has_caused() {
    let down = || Run::default().load(|_, ms| ms > END - 4_000);
    let reasons = |run: Run| {
        let run = run.add(END, Observation::recovery(20_000, None).draft());
        let run = run.add(END + 100, Observation::FinalReads { is_custom: false }.draft());
        run.ok("write", (END + 10, END + 11)).ok("read", (END + 110, END + 111)).reasons()
    };
    let reason = reasons(down());
    assert!(reason.starts_with("no operation succeeded for 24.0 s"), "{reason}");
    assert_eq!(reasons(down().fault(1, (END - 4_000, END - 3_000), [true; 2])), "");

    // Requests to one slow node fail after the last answer of the others.
    let slow_from = |ms| {
        let answered = Run::default().ok("write", (10, 11)).ok("read", (END - 3_001, END - 3_000));
        let fail = |run: Run, _| {
            run.operation("read", (ms, END - 1_000), EventKind::Fail, Some("timeout".into()))
        };
        reasons((0..2).fold(answered, fail))
    };
    assert_eq!(slow_from(END - 4_000), "");
    assert!(slow_from(END - 2_500).starts_with("no operation succeeded for 21.5 s"));
}

#[test]
fn slow_answers_and_idle_clients_are_no_outage() {
    let slow =
        Run::default().ok("write", (10, 20_000)).refused("read", 21_000).refused("read", 40_000);
    assert_eq!(slow.ok("read", (41_000, 59_000)).ended().reasons(), "");
}

#[test]
fn an_imported_history_is_not_held_to_the_conditions_of_a_run() {
    let run = || Run::default().load(|_, ms| ms > 10_000);
    let checked =
        |history: &History| check(history, &CheckSpec::default(), &Context::default()).unwrap();
    let imported = checked(&in_order(run().events));
    assert_eq!((imported.validity, imported.coverage), (Validity::Valid, None));
    assert_eq!(
        checked(&run().ended().history()).validity,
        Validity::Unknown(UnknownKind::Unavailable)
    );
}

/// Requires that the function with this name returns 7.
struct ReturnsSeven(&'static str);

impl Checker for ReturnsSeven {
    fn name(&self) -> &'static str {
        "mine"
    }

    fn check(&self, history: &History, _: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let is_wrong = |event: EventRef<'_>| event.f == self.0 && *event.value != Value::Int(7);
        let validity =
            if history.events().iter().any(is_wrong) { Validity::Invalid } else { Validity::Valid };
        Ok(CheckVerdict::new("mine", validity, String::new(), Vec::new()))
    }
}

#[test]
fn a_checker_of_the_users_must_object_to_scrambled_results() {
    let spec = CheckSpec { model: Some("./mine.py".to_owned()), ..CheckSpec::default() };
    let checked = |history: &History, function| {
        check_with(history, &spec, &[Arc::new(ReturnsSeven(function))], &Context::default())
            .unwrap()
    };
    let history = healthy().ended().history();
    assert_eq!(checked(&history, "read").validity, Validity::Valid);
    let blind = checked(&history, "get");
    assert_eq!(blind.validity, Validity::Unknown(UnknownKind::NothingTested));
    assert_eq!(blind.coverage.unwrap().gaps[0], Gap::BlindChecker { checker: "mine".to_owned() });
    assert_eq!(
        checked(&in_order(healthy().events), "get").validity,
        Validity::Valid,
        "an imported history"
    );
}
