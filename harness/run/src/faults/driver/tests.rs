//! Tests of the driver, against a scripted nemesis.

use std::process::Command;

use labrys_faults::types::{
    Evidence, Failure, Fault, MembershipChange, Outcome, Schedule, Target, read_schedule,
};
use labrys_history::{MonotonicClock, Value};

use super::*;
use crate::faults::link::NemesisProcess;
use crate::interpreter::MemorySink;

struct Fixture {
    driver: FaultDriver,
    sink: Arc<MemorySink>,
    directory: tempfile::TempDir,
}

impl Fixture {
    /// Creates a driver whose fake nemesis sends these responses in order, and then hangs.
    fn new(outcomes: Vec<Outcome>) -> Fixture {
        Fixture::with(Fault::Pause { target: Target::One }, outcomes)
    }

    fn with(fault: Fault, outcomes: Vec<Outcome>) -> Fixture {
        // Use a short timeout only when the test expects it to fire.
        let response_timeout =
            Duration::from_millis(if outcomes.is_empty() { 500 } else { 60_000 });
        let responses = outcomes.into_iter().map(|response| {
            let line = serde_json::to_string(&response).expect("a serializable response");
            format!("read line; echo '{line}'\n")
        });
        let script = responses.collect::<String>() + "while read line; do :; done";
        let mut command = Command::new("sh");
        command.args(["-c", &script]);
        let process = NemesisProcess::spawn(command, response_timeout).expect("a shell");
        let directory = tempfile::tempdir().expect("a directory");
        let fault = Scheduled::at(1, 1, fault);
        let clock = Arc::new(MonotonicClock::start());
        let sink = Arc::new(MemorySink::new(clock.clone()));
        let driver = FaultDriver::new(DriverParts {
            nemesis: Box::new(process),
            plan: &Plan { schedule: Schedule { faults: vec![fault] }, ..Plan::default() },
            schedule_file: &directory.path().join("schedule.jsonl"),
            history: sink.clone(),
            clock,
            seed: Seed(1),
            look: Box::new(|_, _| View { nodes: vec!["n1".to_owned()], ..View::default() }),
            before_step: Box::new(|_, _, _| {}),
            aims_at_live_nodes: false,
            io_points: None,
            user_faults: None,
        });
        Fixture { driver: driver.expect("a driver"), sink, directory }
    }

    fn perform(&self, action: Action) -> Option<Value> {
        let op = crate::faults::operation(action, &self.driver.planned(0).expect("a fault"));
        self.driver.take_planned_step(&op).expect("a history").error().cloned()
    }

    /// Returns the history's last two events as (action, phase, has error, took effect).
    fn steps(&self) -> Vec<(String, String, bool, Option<Value>)> {
        let word = |event: &Event, name| {
            event.value.get(name).and_then(Value::as_text).unwrap_or_default().to_owned()
        };
        let step = |event: &Event| {
            (
                word(event, "action"),
                word(event, "phase"),
                event.error().is_some(),
                event.value.get("took_effect").cloned(),
            )
        };
        let events = self.sink.events();
        events[events.len() - 2..].iter().map(step).collect()
    }

    fn schedule(&self) -> Vec<InjectedFault> {
        read_schedule(&self.directory.path().join("schedule.jsonl")).expect("a schedule")
    }
}

fn report() -> FaultReport {
    let evidence = Evidence { took_effect: true, ..Evidence::default() };
    FaultReport { fault_id: 0, evidence, failures: Vec::new() }
}

fn refused() -> Outcome {
    let message = "n1 did not resume".to_owned();
    Err(Failure { message, faults: vec![report()], left_behind: vec![0] })
}

fn step(
    phase: &str,
    is_error: bool,
    took_effect: Option<bool>,
) -> (String, String, bool, Option<Value>) {
    ("undo".to_owned(), phase.to_owned(), is_error, took_effect.map(Value::Bool))
}

#[test]
fn a_fault_undone_by_heal_is_recorded() {
    for undo_failed_before in [false, true] {
        let mut outcomes = vec![Ok(vec![report()])];
        if undo_failed_before {
            outcomes.push(refused());
        }
        outcomes.push(Ok(vec![report()]));
        let fixture = Fixture::new(outcomes);
        assert_eq!(fixture.perform(Action::Apply), None);
        if undo_failed_before {
            assert!(fixture.perform(Action::Undo).is_some());
        }
        assert_eq!(fixture.driver.active(), ["pause n1"]);
        assert_eq!(fixture.driver.heal(Duration::ZERO).expect("healed"), Ok(()));
        assert_eq!(
            fixture.steps(),
            [step("invoke", false, None), step("complete", false, Some(true))]
        );
        let [fault] = &fixture.schedule()[..] else { panic!("{:?}", fixture.schedule()) };
        assert!(fault.took_effect && fault.undone_at_ms.is_some());
        assert_eq!(fault.errors.len(), usize::from(undo_failed_before));
        assert_eq!(fixture.driver.late_ends().len(), usize::from(undo_failed_before));
        assert_eq!(fixture.driver.active(), Vec::<String>::new());
    }
}

#[test]
fn a_retried_undo_is_reported_once() {
    let undone = Ok(vec![report()]);
    let fixture = Fixture::new(vec![Ok(vec![report()]), refused(), refused(), undone]);
    assert_eq!(fixture.perform(Action::Apply), None);
    let tried = [(); 3].map(|()| fixture.perform(Action::Undo).is_some());
    assert_eq!(tried, [true, true, false]);
    assert_eq!(fixture.driver.active(), Vec::<String>::new());
    assert_eq!(fixture.driver.late_ends().len(), 1);
    let [fault] = &fixture.schedule()[..] else { panic!("{:?}", fixture.schedule()) };
    assert!(fault.undone_at_ms.is_some());
}

#[test]
fn a_fault_that_cannot_be_undone_is_an_error_and_recorded() {
    let fixture = Fixture::new(vec![Ok(vec![report()]), refused()]);
    fixture.perform(Action::Apply);
    let error = fixture.driver.heal(Duration::ZERO).expect_err("left behind");
    assert!(error.to_string().contains("n1 did not resume"), "{error}");
    assert_eq!(fixture.steps(), [step("invoke", false, None), step("complete", true, None)]);
    let [fault] = &fixture.schedule()[..] else { panic!("{:?}", fixture.schedule()) };
    assert_eq!((fault.undone_at_ms, fault.errors.len()), (None, 1));
}

#[test]
fn failing_to_re_add_members_is_the_systems_failure() {
    let removal = Fault::Membership { target: Target::One, change: MembershipChange::Remove };
    let fixture = Fixture::with(removal.clone(), vec![Ok(vec![report()]), refused(), refused()]);
    fixture.perform(Action::Apply);
    assert!(fixture.perform(Action::Undo).is_some());
    assert_eq!(fixture.driver.late_ends(), Vec::<String>::new());
    let healed = fixture.driver.heal(Duration::ZERO).expect("no error");
    assert_eq!(healed, Err("the cluster did not re-add its removed members".to_owned()));

    let fixture = Fixture::with(removal, vec![Ok(vec![report()]), refused(), Ok(vec![report()])]);
    fixture.perform(Action::Apply);
    assert_eq!(fixture.driver.heal(Duration::MAX).expect("no error"), Ok(()));
    assert_eq!(fixture.steps(), [step("invoke", false, None), step("complete", false, Some(true))]);
}

#[test]
fn a_response_without_a_report_leaves_the_fault_active() {
    let fixture = Fixture::new(vec![Ok(Vec::new()), Ok(Vec::new())]);
    for action in [Action::Apply, Action::Undo] {
        let error = fixture.perform(action);
        let text = error.as_ref().and_then(Value::as_text).unwrap_or_default();
        assert!(text.contains("no report of the fault"), "{error:?}");
        assert_eq!(fixture.driver.active(), ["pause n1"]);
    }
}

#[test]
fn an_unresponsive_nemesis_is_killed() {
    let fixture = Fixture::new(vec![]);
    assert!(fixture.perform(Action::Apply).is_some());
    let failure = fixture.driver.failure().expect("a failure").to_string();
    assert!(failure.contains("no response for "), "{failure}");
    let error =
        fixture.driver.heal(Duration::ZERO).expect_err("the nemesis was killed").to_string();
    assert!(error.contains("the nemesis exited"), "{error}");
    fixture.driver.finish().expect("the nemesis has already exited");
}
