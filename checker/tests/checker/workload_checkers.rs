//! Tests of the workload checkers: one history for each anomaly, and random concurrent histories
//! compared with the definitions.
//!
//! A history is written as sequential operations `PROCESS FUNCTION ARGUMENT → RESULT`. The result
//! is a value, `ok`, `fail` or `info`.

use std::path::Path;

use labrys_checker::CheckConfig;
use labrys_checker::initial::Initial;
use labrys_checker::verdict::{CheckVerdict, UnknownKind, Validity};
use labrys_history::{
    Event, EventKind, History, OrderBy, Process, ReadOptions, Value, read_bytes, read_value,
};
use labrys_seed::{Rng, Seed};
use rand::RngExt as _;

use crate::support::histories;

/// An operation with its invocation and completion times.
struct Op {
    process: u64,
    f: String,
    argument: Value,
    kind: EventKind,
    result: Value,
    invoked: u64,
    completed: u64,
}

fn parse(text: &str) -> Vec<Op> {
    let operation = |(number, line): (u64, &str)| {
        let (call, result) = line.split_once('→').expect("a result");
        let words: Vec<&str> = call.trim().splitn(3, ' ').collect();
        let argument = read_value(words.get(2).unwrap_or(&"nil")).expect("EDN");
        let (kind, result) = match EventKind::named(result.trim()) {
            Some(kind) => (kind, argument.clone()),
            None => (EventKind::Ok, read_value(result.trim()).expect("EDN")),
        };
        let process = words[0].parse().expect("a process");
        let invoked = 2 * number;
        let completed = 2 * number + 1;
        Op { process, f: words[1].to_owned(), argument, kind, result, invoked, completed }
    };
    (0..).zip(text.lines().map(str::trim).filter(|line| !line.is_empty())).map(operation).collect()
}

fn check_operations(name: &str, initial: impl Into<Initial>, ops: &[Op]) -> CheckVerdict {
    let mut ends: Vec<(u64, bool, usize)> = Vec::new();
    for (position, op) in ops.iter().enumerate() {
        ends.extend([(op.invoked, false, position), (op.completed, true, position)]);
    }
    ends.sort_unstable();
    let event = |(index, (time, has_ended, position)): (u64, (u64, bool, usize))| {
        let op = &ops[position];
        let (kind, value) =
            if has_ended { (op.kind, &op.result) } else { (EventKind::Invoke, &op.argument) };
        Event::new(index, time, Process::Client(op.process), kind, op.f.as_str(), value.clone())
    };
    let events = (0..).zip(ends).map(event).collect();
    let history = History::from_validated(events).ordered_by(OrderBy::Time);
    let mut config = CheckConfig::linearizable(name, initial).expect("a specification");
    config.context.finished = Some(true);
    config.check(&history).unwrap_or_else(|error| panic!("{error}")).checks.remove(0)
}

/// Asserts that the checker reports exactly `violations`, e.g.
/// `1 lost-write, 2 unexpected-element`. An empty string means valid.
fn assert_found(name: &str, text: &str, violations: &str) {
    let verdict = check_operations(name, None, &parse(text));
    assert_eq!(verdict.checker, name);
    if violations.is_empty() {
        assert_eq!(verdict.validity, Validity::Valid, "{verdict:#?}");
    } else {
        assert_eq!(verdict.validity, Validity::Invalid, "{verdict:#?}");
        let mut examples = 0;
        for (count, kind) in violations.split(", ").filter_map(|part| part.split_once(' ')) {
            assert_eq!(verdict.statistics[kind].to_string(), count, "{verdict:#?}");
            examples += count.parse::<usize>().unwrap();
        }
        assert_eq!(verdict.evidence.len(), examples, "{verdict:#?}");
    }
}

#[test]
fn bank_total_is_constant() {
    let reads = "0 read → {0 100, 1 0}\n 1 transfer {:from 0, :to 1, :amount 5} → ok";
    assert_found("bank", &format!("{reads}\n 0 read → {{0 95, 1 5}}"), "");
    assert_found("bank", &format!("{reads}\n 0 read → {{0 95, 1 0}}"), "1 wrong-total");
    assert_found("bank", &format!("{reads}\n 0 read → {{0 105, 1 -5}}"), "1 negative-balance");
    assert_found("bank", &format!("{reads}\n 0 read → {{0 100, 1 nil}}"), "1 missing-balance");
}

#[test]
fn a_wrong_total_names_the_recent_transfers_of_the_missing_amount() {
    let reason = |transfers: &str| {
        let before = "1 transfer {:from 0, :to 1, :amount 5} → ok\n 0 read → {0 95, 1 5}";
        check_operations(
            "bank",
            None,
            &parse(&format!("{before}\n {transfers}\n 0 read → {{0 90, 1 5}}")),
        )
        .reason
    };
    let wrong =
        "Wrong total: the sum of all balances was 95 instead of 100. It was still correct in #2.";
    let five = "1 transfer {:from 0, :to 1, :amount 5} → fail\n";
    let two = "1 transfer {:from 0, :to 1, :amount 2} → fail\n";
    assert_eq!(
        reason(&format!("{two}{five}")),
        format!("{wrong} The difference matches transfer #6 (5 from 0 to 1, failed).")
    );
    assert_eq!(reason(two), wrong, "no transfer since the last correct read matches");
    assert_eq!(reason(&five.repeat(4)), wrong, "too many transfers match");
}

#[test]
fn the_reason_is_the_violation_that_completed_first() {
    let mut ops = parse(&format!(
        "0 read → {{0 50, 1 50}}\n{} 0 read → {{0 50, 1 49}}",
        "1 read → {0 101, 1 -1}\n 1 read → {0 0}\n".repeat(12)
    ));
    // All reads between the first and the last are slow.
    for (process, slow) in (1..).zip(&mut ops[1..25]) {
        (slow.process, slow.completed) = (process, 100 + process);
    }
    let verdict = check_operations("bank", None, &ops);
    assert!(
        verdict.reason.starts_with(
            "Wrong total: the sum of all balances was 99 instead of 100. It was still correct in \
             #0."
        ),
        "{verdict:#?}"
    );
    assert_eq!(verdict.evidence.len(), 20);
    let both =
        check_operations("bank", None, &parse("0 read → {0 50, 1 50}\n 0 read → {0 105, 1 -10}"));
    assert!(both.reason.starts_with("Wrong total"), "{}", both.reason);
}

#[test]
fn a_lost_transfer_is_named_if_its_amount_matches() {
    let event = |kind: &str, f: &str, value: &str| {
        format!("{{:process 0 :type :{kind} :f :{f} :value {value}}}\n")
    };
    let transfer = |amount: u64, outcome: &str| {
        ["invoke", outcome]
            .map(|kind| event(kind, "transfer", &format!("{{:from 0 :to 1 :amount {amount}}}")))
            .concat()
    };
    let reason = |balances: &str| {
        let recovery = "{:process :observer :type :info :f :recovery :value {:recovered true}}\n";
        let read = event("invoke", "read", "{0 50, 1 50}") + &event("ok", "read", balances);
        let text = [&transfer(5, "ok"), &transfer(2, "ok"), &transfer(1, "fail"), recovery, &read]
            .concat();
        let history = read_bytes(text.as_bytes(), "h.edn", &Default::default()).unwrap().history;
        CheckConfig::linearizable("bank", None)
            .unwrap()
            .check(&history)
            .unwrap()
            .checks
            .remove(0)
            .reason
    };
    assert_eq!(reason("{0 43, 1 57}"), "");
    for (balances, end) in [
        ("{0 45, 1 55}", "matches transfer #2 (2 from 0 to 1, acknowledged)."),
        ("{0 42, 1 58}", "matches transfer #4 (1 from 0 to 1, failed)."),
        ("{0 50, 1 50}", "leave it with 43."),
    ] {
        assert!(reason(balances).ends_with(end), "{}", reason(balances));
    }
}

#[test]
fn causal_reverse_requires_all_earlier_writes() {
    let writes = "0 write 1 → ok\n 1 write 2 → ok";
    assert_found("causal-reverse", &format!("{writes}\n 2 read → [1]\n 2 read → [1 2]"), "");
    assert_found("causal-reverse", &format!("{writes}\n 2 read → [2]"), "1 causal-reverse");
    assert_found("causal-reverse", "0 write 1 → info\n 1 write 2 → ok\n 2 read → [2]", "");
    assert_found("causal-reverse", &format!("{writes}\n 2 read → [1 2 7]"), "1 unexpected-element");
    assert_found(
        "causal-reverse",
        "0 write 1 → ok\n 1 write 2 → fail\n 2 read → [1 2]",
        "1 unexpected-element",
    );
    assert_found("causal-reverse", &format!("2 read → [1]\n {writes}"), "1 unexpected-element");
}

#[test]
#[should_panic(expected = "written only once")]
fn causal_reverse_rejects_duplicate_writes() {
    check_operations(
        "causal-reverse",
        None,
        &parse("0 write 1 → info\n 1 write 2 → ok\n 2 write 1 → ok"),
    );
}

#[test]
fn elements_stay_in_a_set() {
    let adds = "0 add 1 → ok\n 0 add 2 → info";
    assert_found("set-full", &format!("{adds}\n 1 read → [1]"), "");
    assert_found("set-full", &format!("{adds}\n 1 read → [1]\n 1 read → []"), "1 lost-write");
    assert_found("set-full", &format!("{adds}\n 1 read → [1 2]\n 1 read → [1]"), "1 lost-write");
    assert_found("set-full", &format!("{adds}\n 1 read → [1 7]"), "1 unexpected-element");
    assert_found("set-full", &format!("{adds}\n 1 read → [1 1]"), "1 duplicate-element");
    assert_found("set-full", &format!("{adds}\n 0 add 2 → ok\n 1 read → [1]"), "1 lost-write");
    let late = parse("0 add 1 → ok\n 1 read → []\n 1 read → [1]\n 0 add 3 → ok");
    let verdict = check_operations("set-full", None, &late);
    assert_eq!(verdict.validity, Validity::Valid);
    assert_eq!(
        ["stable", "stale", "never-read"].map(|name| verdict.statistics[name].as_u64()),
        [Some(1); 3]
    );
}

#[test]
fn record_append_allows_duplicates_but_no_losses() {
    let appends = "0 append 1 → ok\n 0 append 2 → ok";
    assert_found("record-append", &format!("{appends}\n 1 read → [1 nil 2 1]"), "");
    assert_found("record-append", &format!("{appends}\n 1 read → [1 nil 1]"), "1 lost-write");
    assert_found("record-append", &format!("{appends}\n 1 read → [1 2 7]"), "1 unexpected-element");
    assert_found(
        "record-append",
        "0 append 1 → ok\n 0 append 2 → info\n 1 read → [1 2]\n 2 read → [1]",
        "",
    );
}

#[test]
fn total_queue_requires_every_value_to_be_dequeued() {
    let values = "0 enqueue 1 → ok\n 0 enqueue 2 → ok\n 0 enqueue 3 → info";
    assert_found(
        "total-queue",
        &format!("{values}\n 1 dequeue → 2\n 1 dequeue → 1\n 1 dequeue → 1"),
        "",
    );
    assert_found(
        "total-queue",
        &format!("{values}\n 1 dequeue → 2\n 1 dequeue → nil"),
        "1 lost-message",
    );
    let undrained = format!("1 dequeue → nil\n {values}\n 1 dequeue → 2");
    assert_eq!(
        check_operations("total-queue", None, &parse(&undrained)).validity,
        Validity::Unknown(UnknownKind::Incomplete)
    );
    assert_found("total-queue", &format!("{values}\n 1 dequeue → 2\n 2 dequeue → info"), "");
    assert_found(
        "total-queue",
        &format!("{values}\n 1 dequeue → 2\n 1 dequeue → 1\n 1 dequeue → 7"),
        "1 unexpected-element",
    );
    let validity = |text: &str| {
        let initial = Value::vector([Value::Int(8), Value::Int(9)]);
        check_operations("total-queue", Some(initial), &parse(text)).validity
    };
    assert_eq!(
        validity("0 enqueue 1 → ok\n 1 dequeue → 9\n 1 dequeue → 8\n 1 dequeue → 1"),
        Validity::Valid
    );
    assert_eq!(
        validity("0 enqueue 1 → ok\n 1 dequeue → 9\n 1 dequeue → 1\n 1 dequeue → nil"),
        Validity::Invalid,
        "8 is lost"
    );
}

#[test]
fn ids_are_unique_or_monotonic() {
    let ids = "0 generate → 5\n 1 generate → 7\n 0 generate → 6";
    assert_found("unique-ids", ids, "");
    assert_found("unique-ids", &format!("{ids}\n 1 generate → 5"), "1 duplicate-id");
    assert_found(
        "unique-ids",
        &format!("{ids}\n 1 generate → nil\n 1 generate → nil"),
        "2 missing-id",
    );
    assert_found("monotonic-ids", ids, "1 non-monotonic-id");
    assert_found("monotonic-ids", "0 generate → 5\n 1 generate → 7", "");
}

#[test]
fn reads_that_disagree_on_the_write_order_are_a_long_fork() {
    let first = "0 txn [[:r 0 nil] [:r 1 nil]] → [[:r 0 1] [:r 1 nil]]";
    assert_found("long-fork", &format!("{first}\n 1 txn [] → [[:r 1 1] [:r 0 1]]"), "");
    assert_found(
        "long-fork",
        &format!("{first}\n 1 txn [] → [[:r 1 1] [:r 0 nil]]"),
        "1 long-fork",
    );
}

#[test]
fn reads_of_different_keys_can_show_a_fork_too() {
    let first = "0 txn [] → [[:r 0 1] [:r 1 nil]]";
    assert_found(
        "long-fork",
        &format!("{first}\n 1 txn [] → [[:r 2 nil] [:r 1 1] [:r 0 nil]]"),
        "1 long-fork",
    );
    let second = "1 txn [] → [[:r 1 1] [:r 2 nil]]";
    assert_found("long-fork", &format!("{first}\n {second}"), "");
    let circle = format!("{first}\n {second}\n 2 txn [] → [[:r 2 1] [:r 0 nil]]");
    assert_found("long-fork", &circle, "1 long-fork");
    let reason = check_operations("long-fork", None, &parse(&circle)).reason;
    assert!(reason.contains("the write to key 1 but not the write to key 2"), "{reason}");
}

#[test]
fn two_successful_inserts_on_one_key_are_write_skew() {
    assert_found("write-skew", "0 insert [9 [1 nil]] → ok\n 1 insert [9 [nil 2]] → fail", "");
    assert_found(
        "write-skew",
        "0 insert [9 [1 nil]] → ok\n 1 insert [9 [nil 2]] → ok",
        "1 write-skew",
    );
    assert_found("write-skew", "0 insert [8 [1 nil]] → ok\n 1 insert [9 [nil 2]] → ok", "");
    assert_found("write-skew", "0 insert [1 nil] → ok\n 1 insert [nil 2] → ok", "1 write-skew");
}

#[test]
fn records_of_a_log_are_neither_lost_nor_skipped_nor_reordered() {
    let sent = "0 send [[:send 0 5]] → [[:send 0 [0 5]]]\n 0 send [[:send 0 6]] → [[:send 0 [2 \
                6]]]\n 0 txn [[:send 0 7]] → [[:send 0 [3 7]]]";
    let polls = |polls: &str| format!("{sent}\n {polls}");
    let poll = |records: &str| format!("1 poll [[:poll]] → [[:poll {{0 {records}}}]]\n ");
    let all = poll("[[0 5] [2 6]]") + &poll("[[3 7]]");
    assert_found("kafka", &polls(&all), "");
    assert_found("kafka", &polls(&poll("[[3 7]]")), "2 lost-record");
    let other = poll("[[0 5] [2 6] [3 7]]").replace("1 poll", "2 poll");
    assert_found("kafka", &polls(&(poll("[[0 5] [3 7]]") + &other)), "1 skipped-record");
    assert_found(
        "kafka",
        &polls(&(poll("[[0 5] [2 6]]") + &poll("[[2 6] [3 7]]"))),
        "1 reordered-records",
    );
    let assigned = poll("[[0 5] [2 6]]") + "1 assign [0] → ok\n" + &poll("[[0 5] [2 6] [3 7]]");
    assert_found("kafka", &polls(&assigned), "");
    assert_found(
        "kafka",
        &polls(&(all.clone() + &poll("[[4 5]]"))),
        "1 duplicate-record, 1 reordered-records",
    );
    assert_found("kafka", &polls(&(all.clone() + &poll("[[4 9]]"))), "1 unexpected-record");
    assert_found("kafka", &polls(&all).replace("[[:send 0 [2 6]]]", "fail"), "1 G1a");
    let backwards =
        "0 send [[:send 0 5]] → [[:send 0 [3 5]]]\n 0 send [[:send 0 6]] → [[:send 0 [1 6]]]";
    assert_found("kafka", &format!("{backwards}\n {}", poll("[[1 6] [3 5]]")), "1 reordered-sends");
    let retried = "0 send [[:send 0 5]] → info\n 2 send [[:send 0 5]] → fail";
    assert_found("kafka", &format!("{retried}\n {}", poll("[[0 5]]")), "");
    let tried_again = format!("{sent}\n 2 send [[:send 0 5]] → info");
    assert_found("kafka", &format!("{tried_again}\n {}", poll("[[2 6]]")), "1 lost-record");
    let divided =
        "0 send [[:send 0 5]] → [[:send 0 [0 5]]]\n 2 send [[:send 0 6]] → [[:send 0 [0 6]]]";
    assert_found("kafka", &format!("{divided}\n {}", poll("[[0 5]]")), "1 inconsistent-offset");
}

#[test]
fn a_record_is_polled_after_it_was_sent() {
    let early =
        "1 poll [[:poll]] → [[:poll {0 [[0 5]]}]]\n 0 send [[:send 0 5]] → [[:send 0 [0 5]]]";
    assert_found("kafka", early, "1 unexpected-record");
    let unknown = check_operations("kafka", Initial::Unknown, &parse(early));
    assert_eq!(
        unknown.validity,
        Validity::Invalid,
        "the record's offset comes from its send, so it cannot be initial: {unknown:#?}"
    );
    // The poll that is invoked first completes last.
    let mut ops = parse(&format!("2 poll [[:poll]] → [[:poll {{0 [[0 5]]}}]]\n {early}"));
    ops[0].completed = 9;
    let verdict = check_operations("kafka", None, &ops);
    assert_eq!(verdict.validity, Validity::Invalid, "{verdict:#?}");
}

#[test]
fn an_unsent_record_may_be_initial_only_before_the_first_send() {
    let checked = |records: &str| {
        let sent = "0 send [[:send 0 5]] → [[:send 0 [3 5]]]";
        let ops = parse(&format!("{sent}\n 1 poll [[:poll]] → [[:poll {{0 {records}}}]]"));
        [Initial::Unknown, Initial::Value(Value::Nil)]
            .map(|initial| check_operations("kafka", initial, &ops).validity)
    };
    assert_eq!(checked("[[2 7] [3 5]]"), [Validity::Valid, Validity::Invalid]);
    assert_eq!(checked("[[3 5] [4 7]]"), [Validity::Invalid; 2]);
}

#[test]
fn transactions_do_not_poll_uncommitted_records() {
    let own = "0 txn [[:send 0 5] [:poll]] → [[:send 0 [0 5]] [:poll {0 [[0 5]]}]]";
    assert_found("kafka", own, "1 precommitted-read");
    let mut ops = parse(
        "0 txn [[:send 0 5] [:poll]] → [[:send 0 [0 5]] [:poll {1 [[0 6]]}]]
         1 txn [[:send 1 6] [:poll]] → [[:send 1 [0 6]] [:poll {0 [[0 5]]}]]",
    );
    // Make them concurrent.
    ops[1].invoked = ops[0].invoked;
    let verdict = check_operations("kafka", None, &ops);
    assert!(verdict.reason.starts_with("G1c (circular information flow): "), "{verdict:#?}");
}

#[test]
fn records_at_the_end_of_a_log_that_were_never_polled_may_be_lost() {
    let sent =
        "0 send [[:send 0 5]] → [[:send 0 [0 5]]]\n 0 send [[:send 0 6]] → [[:send 0 [1 6]]]";
    let poll = |records: &str| format!("{sent}\n 1 poll [[:poll]] → [[:poll {{0 {records}}}]]");
    assert_found("kafka", &poll("[[0 5] [1 6]]"), "");
    let verdict = check_operations("kafka", None, &parse(&poll("[[0 5]]")));
    assert_eq!(verdict.validity, Validity::Unknown(UnknownKind::Incomplete), "{verdict:#?}");
    assert!(
        verdict.reason.contains("nor later ones of their logs were polled: 1."),
        "{verdict:#?}"
    );
}

#[test]
fn the_checker_is_detected_from_the_arguments() {
    let detected = |history: &History| {
        labrys_import::detect(history).expect("a model").model.expect("its name")
    };
    for (operation, model) in [
        (":f :send, :value [[:send 0 5]]", "kafka"),
        (":f :insert, :value [9 [nil 2]]", "write-skew"),
        (":f :broadcast, :value 7", "set-full"),
        (":f :txn, :value [[:w 0 1]]", "kv"),
        (":f :write, :value [1 2]", "register"),
        (":f :insert, :value 7", "priority-queue"),
    ] {
        let text = format!(
            "{{:process 0, :type :invoke, {operation}}}\n{{:process 0, :type :ok, {operation}}}"
        );
        let report = read_bytes(text.as_bytes(), Path::new("history.edn"), &ReadOptions::default());
        assert_eq!(detected(&report.expect("a history").history), model, "{operation}");
    }
    // Our own workload stores the key in the event.
    let pair = Value::vector(vec![Value::Int(1), Value::Nil]);
    let mut insertion = Event::new(0, 0, Process::Client(0), EventKind::Invoke, "insert", pair);
    insertion.key = Some(Value::Int(9));
    let history = History::from_validated(vec![insertion]);
    assert_eq!(detected(&history), "write-skew");
    // With `remove-min`, the history is that of a priority queue whose elements happen to be pairs.
    let mut events = history.events().to_vec();
    events.push(Event::new(1, 1, Process::Client(1), EventKind::Invoke, "remove-min", Value::Nil));
    assert_eq!(detected(&History::from_validated(events)), "priority-queue");
}

/// Generates a process's function, argument and result.
type Call = fn(&mut Rng, u64) -> (&'static str, Value, Value);

/// Returns random concurrent operations.
fn random(rng: &mut Rng, call: Call) -> Vec<Op> {
    let number = rng.random_range(2..9);
    let operation = |process| {
        let invoked = rng.random_range(0..20);
        let completed = invoked + rng.random_range(1..8);
        let (f, argument, result) = call(rng, process);
        let f = f.to_owned();
        Op { process, f, argument, kind: EventKind::Ok, result, invoked, completed }
    };
    (0..number).map(operation).collect()
}

/// Returns a random subset of `0..numbers`.
fn random_subset(rng: &mut Rng, numbers: i64) -> Value {
    let chosen: Vec<Value> =
        (0..numbers).filter(|_| rng.random_bool(0.6)).map(Value::Int).collect();
    Value::vector(chosen)
}

fn contains(read: &Op, value: &Value) -> bool {
    read.f == "read" && read.result.as_sequence().is_some_and(|values| values.contains(value))
}

/// Compares the verdicts on random histories with a definition.
fn compare(name: &str, initial: Option<&Value>, call: Call, is_violated: fn(&[Op]) -> bool) {
    let mut counts = [0_u64; 2];
    for number in 0..histories(2_000) {
        let ops = random(&mut Seed(0x59ec).fork_index(number).rng(), call);
        let expected = is_violated(&ops);
        let verdict = check_operations(name, initial.cloned(), &ops);
        assert_eq!(
            verdict.validity == Validity::Invalid,
            expected,
            "{name}, history {number}: {verdict:#?}"
        );
        counts[usize::from(expected)] += 1;
    }
    assert!(counts.iter().all(|count| *count * 20 > counts[0] + counts[1]), "{name}: {counts:?}");
}

#[test]
fn set_full_matches_its_definition() {
    let call = |rng: &mut Rng, process: u64| match process {
        0..3 => {
            let value = Value::Int(rng.random_range(0..2));
            ("add", value.clone(), value)
        }
        _ => ("read", Value::Nil, random_subset(rng, 3)),
    };
    // 2 is an initial element.
    compare("set-full", Some(&Value::vector([Value::Int(2)])), call, |ops| {
        (0..3).map(Value::Int).any(|value| {
            let adds = ops.iter().filter(|op| op.f == "add" && op.argument == value);
            let reads = ops.iter().filter(|op| op.f == "read");
            let (with, without): (Vec<&Op>, Vec<&Op>) =
                reads.partition(|read| contains(read, &value));
            let (began, known) = if value == Value::Int(2) {
                (Some(0), None)
            } else {
                let ends = adds.clone().chain(with.iter().copied()).map(|op| op.completed);
                (adds.map(|add| add.invoked).min(), ends.min())
            };
            let Some(began) = began else { return !with.is_empty() };
            let missed =
                without.iter().map(|read| read.invoked).filter(|invoked| Some(*invoked) > known);
            with.iter().any(|read| read.completed < began)
                || with.iter().map(|read| read.invoked).max() < missed.max()
        })
    });
}

#[test]
fn total_queue_matches_its_definition() {
    let call = |rng: &mut Rng, process: u64| {
        let value = Value::Int(rng.random_range(0..2));
        let dequeued = if rng.random_range(0..3) == 0 { Value::Nil } else { value.clone() };
        if process % 2 == 1 {
            ("enqueue", value.clone(), value)
        } else {
            ("dequeue", Value::Nil, dequeued)
        }
    };
    compare("total-queue", None, call, |ops| {
        [Value::Int(0), Value::Int(1)].iter().any(|value| {
            let with =
                |f: &'static str| ops.iter().filter(move |op| op.f == f && op.result == *value);
            let put_in = with("enqueue").map(|op| op.invoked).min();
            let is_early = |out: &Op| put_in.is_none_or(|put_in| out.completed < put_in);
            let is_last =
                |empty: &Op| ops.iter().all(|op| op.f != "enqueue" || op.completed < empty.invoked);
            let is_drained = ops.iter().any(|op| op.result.is_nil() && is_last(op));
            with("dequeue").any(is_early)
                || (is_drained && with("dequeue").count() < with("enqueue").count())
        })
    });
}

#[test]
fn causal_reverse_matches_its_definition() {
    let call = |rng: &mut Rng, process: u64| match process {
        0..3 => ("write", Value::Int(process.cast_signed()), Value::Int(process.cast_signed())),
        _ => ("read", Value::Nil, random_subset(rng, 3)),
    };
    compare("causal-reverse", None, call, |ops| {
        let is_before =
            |write: &Op, later: &Op| write.f == "write" && write.completed < later.invoked;
        ops.iter().filter(|op| op.f == "read").any(|read| {
            let mut shown = ops.iter().filter(|op| op.f == "write" && contains(read, &op.argument));
            shown.any(|later| {
                read.completed < later.invoked
                    || ops
                        .iter()
                        .any(|write| is_before(write, later) && !contains(read, &write.argument))
            })
        })
    });
}

#[test]
fn monotonic_ids_matches_its_definition() {
    let call =
        |rng: &mut Rng, _: u64| ("generate", Value::Nil, Value::Int(rng.random_range(0..30)));
    compare("monotonic-ids", None, call, |ops| {
        let is_wrong = |one: &Op, other: &Op| {
            if one.completed < other.invoked {
                one.result >= other.result
            } else {
                one.process != other.process && one.result == other.result
            }
        };
        ops.iter().any(|one| ops.iter().any(|other| is_wrong(one, other)))
    });
}

#[test]
fn long_fork_matches_its_definition() {
    let call = |rng: &mut Rng, _: u64| {
        let keys: Vec<i64> = (0..3).filter(|_| rng.random_bool(0.8)).collect();
        let step = |key: i64| {
            let value = if rng.random_bool(0.8) { Value::Int(1) } else { Value::Nil };
            Value::vector([Value::keyword("r"), Value::Int(key), value])
        };
        ("txn", Value::Nil, Value::vector(keys.into_iter().map(step).collect::<Vec<Value>>()))
    };
    compare("long-fork", None, call, |ops| {
        let orders = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
        // `None` if the key was not read.
        let has_value = |op: &Op, key: i64| {
            let steps = op.result.as_sequence().expect("steps");
            steps.iter().find_map(|step| match step.as_sequence() {
                Some([_, Value::Int(read), value]) if *read == key => Some(!value.is_nil()),
                _ => None,
            })
        };
        // The keys with values must be a prefix of the order.
        let explains = |order: &[i64; 3], op: &Op| {
            order
                .iter()
                .filter_map(|key| has_value(op, *key))
                .is_sorted_by(|first, second| first >= second)
        };
        !orders.iter().any(|order| ops.iter().all(|op| explains(order, op)))
    });
}

#[test]
fn an_element_added_between_the_final_reads_and_never_read_leaves_convergence_unknown() {
    let text = "{:process 0 :type :invoke :f :add :value 1 }
{:process 0 :type :ok :f :add :value 1 }
{:process 2 :type :invoke :f :read :value nil :final? true}
{:process 2 :type :ok :f :read :value [1] :final? true}
{:process 0 :type :invoke :f :add :value 2 }
{:process 0 :type :ok :f :add :value 2 }
{:process 3 :type :invoke :f :read :value nil :final? true}
{:process 3 :type :ok :f :read :value [1] :final? true}";
    // The element may also be seen once, and then be missing from the last final read.
    let seen = "{:process 1 :type :invoke :f :read :value nil}\n\
                {:process 1 :type :ok :f :read :value [1 2]}\n{:process 3 :type :invoke";
    for text in [text.to_owned(), text.replace("{:process 3 :type :invoke", seen)] {
        let history = read_bytes(text.as_bytes(), "h.edn", &Default::default()).unwrap().history;
        let config = CheckConfig::linearizable("set-full", None).unwrap();
        assert_eq!(
            config.check(&history).unwrap().checks[0].validity,
            Validity::Unknown(UnknownKind::Incomplete),
            "{text}"
        );
    }
}

#[test]
fn final_reads_of_a_counter_must_agree_on_a_possible_total() {
    let validity = |indeterminate: &[i64], totals: &[i64]| {
        let mut text =
            "{:process 0 :type :invoke :f :add :value 1}\n{:process 0 :type :ok :f :add :value 1}\n"
                .to_owned();
        for (process, amount) in (1..).zip(indeterminate) {
            text += &format!("{{:process {process} :type :invoke :f :add :value {amount}}}\n");
            text += &format!("{{:process {process} :type :info :f :add :value {amount}}}\n");
        }
        for total in totals {
            text += "{:process 0 :type :invoke :f :read :value nil :final? true}\n";
            text += &format!("{{:process 0 :type :ok :f :read :value {total} :final? true}}\n");
        }
        let history = read_bytes(text.as_bytes(), "h.edn", &Default::default()).unwrap().history;
        CheckConfig::linearizable("eventual-counter", None).unwrap().check(&history).unwrap().checks
            [0]
        .validity
    };
    for amounts in [vec![], vec![5], vec![4, 6], vec![-3, 5, 5], vec![1, 1, 2, -7]] {
        let sum_of = |subset: usize| {
            amounts
                .iter()
                .enumerate()
                .filter(|(bit, _)| subset >> bit & 1 == 1)
                .map(|(_, amount)| amount)
                .sum::<i64>()
        };
        for total in -10..15 {
            let is_possible = (0..1 << amounts.len()).any(|subset| 1 + sum_of(subset) == total);
            let expected = if is_possible { Validity::Valid } else { Validity::Invalid };
            assert_eq!(validity(&amounts, &[total, total]), expected, "{amounts:?}, {total}");
        }
    }
    assert_eq!(validity(&[5], &[1, 6]), Validity::Unknown(UnknownKind::Incomplete));
}

#[test]
fn a_counter_read_is_within_the_sums_that_its_concurrent_additions_allow() {
    let mut rng = Seed(1).rng();
    for _ in 0..500 {
        let mut operation = |process, f: &str, argument, kind| {
            let invoked = 2 * rng.random_range(0..10);
            let completed = invoked + 1 + 2 * rng.random_range(0..4);
            let result = Value::Int(rng.random_range(-4..8));
            let result = if f == "read" { result } else { Value::clone(&argument) };
            Op { process, f: f.to_owned(), argument, kind, result, invoked, completed }
        };
        let additions = [
            (1, EventKind::Ok),
            (4, EventKind::Ok),
            (-3, EventKind::Ok),
            (2, EventKind::Info),
            (7, EventKind::Fail),
        ];
        let mut ops: Vec<Op> = (1..)
            .zip(additions)
            .map(|(process, (amount, kind))| operation(process, "add", Value::Int(amount), kind))
            .collect();
        let read = operation(0, "read", Value::Nil, EventKind::Ok);
        let mut sums = vec![0];
        for add in ops.iter().filter(|add| add.kind != EventKind::Fail) {
            let with: Vec<i64> =
                sums.iter().map(|sum| sum + add.argument.as_int().unwrap()).collect();
            if add.kind == EventKind::Ok && add.completed < read.invoked {
                sums = with;
            } else if add.invoked < read.completed {
                sums.extend(with);
            }
        }
        let total = read.result.as_int();
        let is_within = sums.iter().min().copied() <= total && total <= sums.iter().max().copied();
        ops.push(read);
        let verdict = check_operations("counter-bounds", Initial::Value(Value::Nil), &ops);
        assert_eq!(verdict.validity == Validity::Invalid, !is_within, "{total:?} in {sums:?}");
    }
}
