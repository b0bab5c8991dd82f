//! The table of broken systems. No workload may pass any of them, and every workload must pass the
//! correct one.

use labrys_checker::verdict::{Validity, Verdict};
use labrys_history::{UNREADABLE_REPLY, Value, operation_kind};
use labrys_workloads::clients::in_memory::{Breakage, InMemory};
use labrys_workloads::testing::Reply;
use labrys_workloads::transactions::steps_of;
use labrys_workloads::{Op, Outcome, WORKLOADS};

use super::simulated::{self, Moment};

const MILLISECOND_NS: u64 = 1_000_000;

/// The kinds of operation that change nothing.
const READS: [&str; 5] = ["read", "get", "fetch", "poll", "read-only txn"];

/// The ways in which a system misbehaves after its `Onset`.
#[derive(Clone, Debug)]
enum Flaw {
    None,
    ForgetsOnce,
    StoresNothing,
    TurnsReadOnly,
    /// It no longer updates key 1, which is in use for a short time at the start.
    FreezesAKey,
    Hangs,
    /// Each of the ten clients times out nine times.
    HangsForNineSeconds,
    GarblesOneReply,
    Rejects(String),
}

/// When a system begins to misbehave.
#[derive(Clone, Copy, Debug)]
enum Onset {
    Start,
    Operation(u64),
    FinalPhase,
}

fn touches(op: &Op, key: &Value) -> bool {
    op.key.as_ref() == Some(key) || steps_of(op).into_iter().flatten().any(|step| step.key == *key)
}

fn run(workload: &str, flaw: Flaw, from: Onset) -> Verdict {
    let seconds = if matches!(flaw, Flaw::HangsForNineSeconds) { 11 } else { 2 };
    let keys = if matches!(flaw, Flaw::FreezesAKey) {
        "key-count = 1\nops-per-key = 30"
    } else {
        "key-count = 2"
    };
    let options = format!(
        "workload = '{workload}'\ntime-limit = '{seconds}s'\nrate = 200\n{keys}\n\
         recovery-timeout = '3s'"
    );
    let mut map = InMemory::new(Breakage::None);
    let mut affected = 0;
    simulated::run(&options, move |moment: Moment, op: &Op| {
        let has_begun = match from {
            Onset::Start => true,
            Onset::Operation(first) => moment.number >= first,
            Onset::FinalPhase => moment.is_final_phase,
        };
        affected += u64::from(has_begun);
        let kind = operation_kind(&op.f, &op.value);
        match if has_begun { &flaw } else { &Flaw::None } {
            Flaw::ForgetsOnce if affected == 1 => map = InMemory::new(Breakage::None),
            Flaw::StoresNothing => map = InMemory::new(Breakage::None),
            Flaw::TurnsReadOnly if !READS.contains(&kind) => return Reply::fail(MILLISECOND_NS),
            Flaw::FreezesAKey if !READS.contains(&kind) && touches(op, &Value::Int(1)) => {
                return Reply::info(1_000 * MILLISECOND_NS);
            }
            Flaw::Hangs => return Reply::info(1_000 * MILLISECOND_NS),
            Flaw::HangsForNineSeconds if affected <= 90 => {
                return Reply::fail(1_000 * MILLISECOND_NS);
            }
            Flaw::GarblesOneReply if affected == 1 => {
                let error =
                    Value::vector(vec![Value::from(UNREADABLE_REPLY), Value::from("\0\0\0")]);
                return Reply { latency_ns: MILLISECOND_NS, outcome: Outcome::Fail { error } };
            }
            Flaw::Rejects(rejected) if rejected == kind => return Reply::fail(MILLISECOND_NS),
            Flaw::None
            | Flaw::ForgetsOnce
            | Flaw::TurnsReadOnly
            | Flaw::FreezesAKey
            | Flaw::HangsForNineSeconds
            | Flaw::GarblesOneReply
            | Flaw::Rejects(_) => {}
        }
        Reply { latency_ns: MILLISECOND_NS, outcome: map.perform_at(moment.time_ns, op) }
    })
}

#[test]
fn every_workload_passes_the_correct_system_and_no_broken_one() {
    let mut wrong = Vec::new();
    for workload in WORKLOADS.iter().map(|entry| entry.name) {
        let control = run(workload, Flaw::None, Onset::Start);
        assert_eq!(control.validity, Validity::Valid, "{workload}: {:?}", control.coverage);
        let functions = control.coverage.expect("a run has an account").functions;
        let halfway = Onset::Operation(
            functions.values().map(|function| function.before.attempts).sum::<u64>() / 2,
        );
        let mut rows = vec![
            (Flaw::StoresNothing, Onset::Start),
            (Flaw::HangsForNineSeconds, Onset::Operation(10)),
        ];
        for from in [halfway, Onset::FinalPhase] {
            rows.extend(
                [Flaw::ForgetsOnce, Flaw::TurnsReadOnly, Flaw::Hangs, Flaw::GarblesOneReply]
                    .map(|flaw| (flaw, from)),
            );
        }
        for from in [Onset::Start, halfway] {
            rows.extend(functions.keys().map(|function| (Flaw::Rejects(function.clone()), from)));
        }
        // A lease's key disappears when the lease ends, and with `key-count = 1` the workload `ids`
        // never uses key 1.
        if !["lease", "ids"].contains(&workload) {
            rows.extend([halfway, Onset::FinalPhase].map(|from| (Flaw::FreezesAKey, from)));
        }
        for (flaw, from) in rows {
            // Only a loss of data is a violation. The other systems give no wrong answer, and must
            // not be accused of one.
            let validity = run(workload, flaw.clone(), from).validity;
            let is_right = if matches!(flaw, Flaw::ForgetsOnce | Flaw::StoresNothing) {
                validity != Validity::Valid
            } else {
                validity.is_unknown()
            };
            if !is_right {
                wrong.push(format!("{workload}: {flaw:?} from {from:?} is {validity:?}"));
            }
        }
    }
    assert_eq!(wrong, [""; 0]);
}
