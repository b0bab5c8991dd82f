//! Jepsen's `kafka` checker: logs of records that clients send and poll. Offsets may have gaps, and
//! a consumer resumes from its last position.
//!
//! The meaning of each operation and its completion:
//!
//! - `txn`, `send`, `poll` with steps → `ok`: the steps took effect, as a transaction.
//! - Step `[:send k v]` → `[:send k [o v]]`: `v` is in log `k` at offset `o`; values are unique.
//! - Step `[:poll]` → `[:poll {k [[o v] …]}]`: the next records of each log, with their offsets.
//! - `produce v` → `ok o`: `v` is at offset `o` of the log that the operation's key names.
//! - `fetch o` → `ok [[o v] …]`: consecutive records of that log, from offset `o` on.
//! - `assign [k …]`, `subscribe [k …]` → `ok`, `info`: the process switches logs and may resume at
//!   any offset.
//!
//! Anomalies:
//!
//! - `lost`: an acknowledged record was never polled in a finished test, although later records of
//!   its log were.
//! - `duplicated`: a value is at several offsets.
//! - `inconsistent-offset`: several values are at one offset.
//! - `aborted-read`: a poll returned a record whose send failed.
//! - `unexpected`: a poll returned a record whose send had not been invoked.
//! - `precommitted-read`: a transaction polled its own uncommitted record.
//! - `G1c`: a cycle of transactions, each of which polled a record of the previous one.
//! - `skipped`: a consumer skipped a record.
//! - `reordered`: a consumer went back to an earlier record.
//! - `reordered-send`: a producer's record got a smaller offset than its previous one.
//!
//! After a `subscribe`, the system may rebalance logs between consumers at any time, so records
//! need to be consecutive only within one poll. If an acknowledged record was never polled, and
//! neither was any later record of its log, it may or may not be lost, and the verdict is unknown.
//!
//! The initial contents of the logs are either empty or unknown. If they are unknown, a polled
//! record that was never sent may have been there from the start, so it is `unexpected` only if it
//! follows a record that was sent. If the user did not say which of the two applies, a record that
//! may be an initial one makes the verdict unknown. O(n log n) for n records.

use labrys_history::{Completion, Operation, Process, Value};
use rustc_hash::FxHashMap;

use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Mode, Property,
    Texts, Time,
};
use crate::builtin::transactions::shortest_cycles;
use crate::builtin::violations::Violations;
use crate::types::checker::CheckError;
use crate::types::initial::Initial;
use crate::types::verdict::{Anomaly, UnknownKind};

pub(crate) static KAFKA: Declaration = Declaration {
    name: "kafka",
    description: "logs of records: txn, send, poll, assign, subscribe; no record is lost, skipped \
        or duplicated",
    functions: &[
        Function::call(&["txn"]),
        Function::call(&["send"]),
        Function::call(&["poll"]).with_mode(Mode::Read),
        Function::call(&["assign"]).requiring(&[]).with_mode(Mode::Unrelated),
        Function::call(&["subscribe"]).requiring(&[]).with_mode(Mode::Unrelated),
        Function::call(&["produce"]),
        Function::call(&["fetch"]).with_mode(Mode::Read),
        Function::call(&["crash"]).requiring(&[]).with_mode(Mode::Unrelated),
        Function::call(&["debug-topic-partitions"]).requiring(&[]).with_mode(Mode::Unrelated),
    ],
    fields: &[],
    keys: Keys::InField,
    initial: InitialValue::None,
    inference: Inference::ByChecker { shows_earlier_state },
    time: Time::Order,
    texts: Texts::Compared,
    clients: Clients::Needed,
    detection: Detection::ByShape(is_shown_by),
    property: Property::Workload { check, implied_by: None },
    not_checked: &[],
};

struct Record<'h> {
    log: usize,
    value: &'h Value,
    /// The operation that sent it. Among several attempts, `ok` is preferred to `info`, and `info`
    /// to `fail`.
    sent_by: Option<usize>,
    /// The number of attempts that did not fail, and the invocation time of the first of them.
    attempts: usize,
    first_sent_at: Option<u64>,
    /// Among the operations that polled it, the one that completed first.
    polled_by: Option<usize>,
    /// Its rank among the known records of its log.
    rank: Option<usize>,
}

/// A send or poll of one record.
#[derive(Clone, Copy)]
struct Access {
    operation: usize,
    record: usize,
    offset: Option<i64>,
    /// The poll's serial number, or `None` for a send.
    poll: Option<usize>,
}

/// The records and accesses of a history.
#[derive(Default)]
struct Logs<'h> {
    names: Vec<String>,
    log_numbers: FxHashMap<String, usize>,
    records: Vec<Record<'h>>,
    record_numbers: FxHashMap<(usize, &'h Value), usize>,
    accesses: Vec<Access>,
    polls: usize,
}

impl<'h> Logs<'h> {
    /// Interns a record. Logs are identified by text, because JSON turns numeric map keys into
    /// strings.
    fn record(&mut self, log: &Value, value: &'h Value) -> usize {
        let name = log.as_text().map_or_else(|| log.to_string(), str::to_owned);
        let log = *self.log_numbers.entry(name.clone()).or_insert(self.names.len());
        if log == self.names.len() {
            self.names.push(name);
        }
        let next = self.records.len();
        let record = *self.record_numbers.entry((log, value)).or_insert(next);
        if record == next {
            self.records.push(Record {
                log,
                value,
                sent_by: None,
                attempts: 0,
                first_sent_at: None,
                polled_by: None,
                rank: None,
            });
        }
        record
    }

    /// Adds the steps of an operation. Returns `None` if they are malformed.
    fn add_steps(&mut self, operations: &[Operation<'h>], number: usize) -> Option<()> {
        let operation = &operations[number];
        let invoked = operation.value().as_sequence()?;
        let (steps, is_ok) = match operation.result() {
            Some(value) => (value.as_sequence()?, true),
            None => (invoked, false),
        };
        for (position, step) in steps.iter().enumerate() {
            let step = step.as_sequence()?;
            match (step.first()?.as_name()?, &step[1..]) {
                ("send", [log, sent]) => {
                    // The result is `[offset value]`, or the value alone.
                    let argument = invoked
                        .get(position)
                        .and_then(Value::as_sequence)
                        .and_then(|step| step.get(2));
                    let (offset, value) = match sent.as_sequence() {
                        Some([offset, value]) if is_ok && argument != Some(sent) => {
                            (offset.as_int(), value)
                        }
                        _ => (None, sent),
                    };
                    self.add_send(operations, number, log, value, offset);
                }
                ("poll", [] | [Value::Nil]) => {}
                ("poll", _) if !is_ok => {}
                ("poll", [Value::Map(logs)]) => {
                    self.polls += 1;
                    for (log, records) in logs {
                        self.add_polled(operations, number, log, records)?;
                    }
                }
                _ => return None,
            }
        }
        Some(())
    }

    fn add_send(
        &mut self,
        operations: &[Operation<'h>],
        number: usize,
        log: &Value,
        value: &'h Value,
        offset: Option<i64>,
    ) {
        let operation = &operations[number];
        let record = self.record(log, value);
        // A failed retry does not undo an earlier attempt, so keep the attempt that most likely
        // took effect.
        let certainty = |number: usize| match operations[number].completion() {
            Completion::Ok { .. } => 2,
            Completion::Info { .. } => 1,
            Completion::Fail { .. } => 0,
        };
        let Record { sent_by, attempts, first_sent_at, .. } = &mut self.records[record];
        *sent_by = sent_by.filter(|&first| certainty(first) > certainty(number)).or(Some(number));
        if certainty(number) > 0 {
            *attempts += 1;
            first_sent_at.get_or_insert(operation.invoked_at());
        }
        self.accesses.push(Access { operation: number, record, offset, poll: None });
    }

    /// Adds `[[offset value] …]` to the current poll. Returns `None` if they are malformed.
    fn add_polled(
        &mut self,
        operations: &[Operation<'h>],
        number: usize,
        log: &Value,
        records: &'h Value,
    ) -> Option<()> {
        let operation = &operations[number];
        for pair in records.as_sequence()? {
            let [offset, value] = pair.as_sequence()? else { return None };
            let record = self.record(log, value);
            let polled_by = &mut self.records[record].polled_by;
            let ended_first =
                |first: &usize| operations[*first].completed_at() <= operation.completed_at();
            *polled_by = polled_by.filter(ended_first).or(Some(number));
            let offset = offset.as_int();
            let poll = Some(self.polls);
            self.accesses.push(Access { operation: number, record, offset, poll });
        }
        Some(())
    }

    /// Adds a `produce` or a `fetch`. Returns `None` if it is malformed.
    fn add_simple(&mut self, operations: &[Operation<'h>], number: usize) -> Option<()> {
        let operation = &operations[number];
        let log = operation.key().unwrap_or(&Value::Int(0));
        match (operation.f(), operation.result()) {
            ("produce", Some(value)) => {
                self.add_send(operations, number, log, operation.value(), Some(value.as_int()?))
            }
            ("produce", _) => self.add_send(operations, number, log, operation.value(), None),
            (_, Some(value)) => {
                operation.value().as_int()?;
                self.polls += 1;
                self.add_polled(operations, number, log, value)?;
            }
            _ => {}
        }
        Some(())
    }

    /// Reports each `fetch` that skipped the first record at or after its offset. All accesses must
    /// be to the same log.
    fn check_fetches(&self, operations: &[Operation<'_>], violations: &mut Violations) {
        let mut offsets: Vec<i64> =
            self.accesses.iter().filter_map(|access| access.offset).collect();
        offsets.sort_unstable();
        for accesses in self.accesses.chunk_by(|a, b| a.operation == b.operation) {
            let fetch = &operations[accesses[0].operation];
            let (Some(from), Some(first), "fetch") =
                (fetch.value().as_int(), accesses[0].offset, fetch.f())
            else {
                continue;
            };
            if let Some(expected) = offsets
                .get(offsets.partition_point(|offset| *offset < from))
                .filter(|offset| **offset < first)
            {
                violations.add(
                    Anomaly::SkippedRecord,
                    &[fetch],
                    &format!(
                        "a fetch from offset {from} began at {first}, but there is a record at \
                         {expected}"
                    ),
                );
            }
        }
    }

    fn describe(&self, record: &Record<'_>) -> String {
        format!("value {} of log {}", record.value, self.names[record.log])
    }

    /// Ranks the records of each log by offset. Reports `inconsistent-offset` and `duplicated`.
    fn rank_records(&mut self, operations: &[Operation<'_>], violations: &mut Violations) {
        let of_access = |access: &Access| {
            Some((self.records[access.record].log, access.offset?, access.record, access.operation))
        };
        let mut located: Vec<(usize, i64, usize, usize)> =
            self.accesses.iter().filter_map(of_access).collect();
        located.sort_unstable();
        located.dedup_by_key(|rank| (rank.0, rank.1, rank.2));
        for of_log in located.chunk_by(|a, b| a.0 == b.0) {
            for (rank, same) in of_log.chunk_by(|a, b| a.1 == b.1).enumerate() {
                if let [first, second, ..] = same {
                    let [one, other] = [first, second].map(|found| self.records[found.2].value);
                    let message = format!(
                        "offset {} of log {} holds both {one} and {other}",
                        first.1, self.names[first.0]
                    );
                    violations.add(
                        Anomaly::InconsistentOffset,
                        &[&operations[first.3], &operations[second.3]],
                        &message,
                    );
                }
                for (_, offset, record, operation) in same {
                    if self.records[*record].rank.is_some() {
                        let record = self.describe(&self.records[*record]);
                        let message = format!("{record} appears again at offset {offset}");
                        violations.add(
                            Anomaly::DuplicateRecord,
                            &[&operations[*operation]],
                            &message,
                        );
                    } else {
                        self.records[*record].rank = Some(rank);
                    }
                }
            }
        }
    }

    /// Compares sends with polls. Reports `lost`, `aborted-read` and `unexpected`.
    fn check_delivery(
        &self,
        operations: &[Operation<'_>],
        initial: &Initial,
        violations: &mut Violations,
    ) {
        // For each log, the highest rank that was polled.
        let mut last = vec![None; self.names.len()];
        for record in self.records.iter().filter(|record| record.polled_by.is_some()) {
            last[record.log] = last[record.log].max(record.rank);
        }
        // For each log, the lowest rank that a send returned. Records from there on cannot be
        // initial ones.
        let mut first_sent = vec![usize::MAX; self.names.len()];
        for access in
            self.accesses.iter().filter(|access| access.poll.is_none() && access.offset.is_some())
        {
            let Record { log, rank, .. } = self.records[access.record];
            first_sent[log] = first_sent[log].min(rank.unwrap_or(usize::MAX));
        }
        let mut unseen = 0;
        for record in &self.records {
            if let Some(poll) = record.polled_by {
                let is_new = record.rank.is_some_and(|rank| rank >= first_sent[record.log]);
                let may_be_initial = !is_new && *initial == Initial::Unknown;
                self.check_sender(record, poll, operations, may_be_initial, violations);
                continue;
            }
            let Some(send) = record.sent_by.filter(|send| operations[*send].is_ok()) else {
                continue;
            };
            if record.rank.is_some() && record.rank < last[record.log] {
                let message = format!(
                    "{} was sent and never polled, but later records were",
                    self.describe(record)
                );
                violations.add_missing(
                    violations.is_finished,
                    Anomaly::LostRecord,
                    &[&operations[send]],
                    &message,
                );
            } else {
                unseen += 1;
            }
        }
        violations.count("unseen", unseen);
        if unseen > 0 {
            violations.mark_unknown(
                UnknownKind::Incomplete,
                format!(
                    "acknowledged records that may be lost, because neither they nor later ones of \
                 their logs were polled: {unseen}. Poll each log to its end before the test ends"
                ),
            );
        }
    }

    /// Checks that a send of `record` was invoked before `poll` completed, and did not fail. `poll`
    /// is the first operation that returned the record. If no send had been invoked, that is a
    /// violation unless the record `may_be_initial`.
    fn check_sender(
        &self,
        record: &Record<'_>,
        poll: usize,
        operations: &[Operation<'_>],
        may_be_initial: bool,
        violations: &mut Violations,
    ) {
        let had_begun = |began: u64| Some(began) <= operations[poll].completed_at();
        if record.first_sent_at.is_some_and(had_begun) {
            return;
        }
        let description = self.describe(record);
        let (message, involved) = match record.sent_by {
            Some(send) if record.attempts == 0 && had_begun(operations[send].invoked_at()) => {
                let message = format!("{description} was polled, but its send failed");
                violations.add(Anomaly::G1a, &[&operations[send], &operations[poll]], &message);
                return;
            }
            Some(send) => {
                let message = format!("{description} was polled before it was sent");
                (message, vec![&operations[poll], &operations[send]])
            }
            None => (format!("{description} was polled, but never sent"), vec![&operations[poll]]),
        };
        if !may_be_initial {
            violations.add(Anomaly::UnexpectedRecord, &involved, &message);
        }
    }

    /// Reports `precommitted-read` and `G1c`.
    fn check_transactions(&self, operations: &[Operation<'_>], violations: &mut Violations) {
        let mut reads = Vec::new();
        for access in self.accesses.iter().filter(|access| access.poll.is_some()) {
            let record = &self.records[access.record];
            // With several attempts, the sender is ambiguous.
            if record.attempts != 1 {
                continue;
            }
            let Some(send) = record.sent_by else { continue };
            if send == access.operation {
                let message =
                    format!("a transaction sent {}, and polled it too", self.describe(record));
                violations.add(Anomaly::PrecommittedRead, &[&operations[send]], &message);
            }
            reads.push((send, access.operation));
        }
        for cycle in shortest_cycles(operations.len(), &reads, &[]) {
            let involved: Vec<&Operation<'_>> =
                cycle.iter().map(|number| &operations[*number]).collect();
            let message = format!(
                "{} transactions form a cycle in which each polled a record that the previous one \
                 sent",
                cycle.len()
            );
            violations.add(Anomaly::G1c, &involved, &message);
        }
    }

    /// Checks the order of each process's polls and sends. Reports `skipped`, `reordered` and
    /// `reordered-send`.
    fn check_process_order(&self, operations: &[Operation<'_>], violations: &mut Violations) {
        let may_rebalance = operations.iter().any(|operation| operation.f() == "subscribe");
        let mut accesses = self.accesses.iter().peekable();
        // The last access for each (process, log, is a send).
        let mut latest: FxHashMap<(&Process, usize, bool), Access> = FxHashMap::default();
        // For each process, the last operation that may have changed its position.
        let mut assigned: FxHashMap<&Process, usize> = FxHashMap::default();
        for (number, operation) in operations.iter().enumerate() {
            let process = operation.process();
            // An indeterminate poll may have advanced the position.
            if operation.is_unknown() || matches!(operation.f(), "assign" | "subscribe" | "fetch") {
                assigned.insert(process, number);
            }
            while let Some(access) = accesses.next_if(|access| access.operation == number) {
                let record = &self.records[access.record];
                if !operation.is_ok() || record.rank.is_none() {
                    continue;
                }
                let Some(before) =
                    latest.insert((process, record.log, access.poll.is_none()), *access)
                else {
                    continue;
                };
                let is_assigned =
                    assigned.get(process).is_some_and(|assigned| *assigned > before.operation);
                let is_another_poll = access.poll.is_some() && access.poll != before.poll;
                if is_another_poll && (may_rebalance || is_assigned) {
                    continue;
                }
                let previous = &self.records[before.record];
                let kind = match (access.poll, record.rank.cmp(&previous.rank)) {
                    (None, std::cmp::Ordering::Less) => Anomaly::ReorderedSends,
                    (None, _) => continue,
                    (Some(_), std::cmp::Ordering::Greater) => {
                        if record.rank == previous.rank.map(|rank| rank + 1) {
                            continue;
                        }
                        Anomaly::SkippedRecord
                    }
                    (Some(_), _) => Anomaly::ReorderedRecords,
                };
                let at = |access: &Access, record: &Record<'_>| match access.offset {
                    Some(offset) => format!("offset {offset} (value {})", record.value),
                    None => format!("value {}", record.value),
                };
                let first = at(&before, previous);
                let second = format!("{} of log {}", at(access, record), self.names[record.log]);
                let message = match access.poll {
                    Some(_) => format!("process {process} polled {first} and then {second}"),
                    None => format!(
                        "process {process} sent {first} and then {second}, which got a smaller \
                         offset"
                    ),
                };
                violations.add(kind, &[&operations[before.operation], operation], &message);
            }
        }
    }
}

/// Returns whether some operation is a `produce`, or has steps such as `[[:send 0 5]]`, which the
/// model `log` would treat as an ordinary value.
fn is_shown_by(operations: &[Operation<'_>]) -> bool {
    operations.iter().any(|operation| operation.f() == "produce")
        || operations
            .iter()
            .filter(|operation| matches!(operation.f(), "txn" | "send" | "poll"))
            .any(|operation| {
                let step =
                    operation.value().as_sequence().and_then(|steps| steps.first()?.as_sequence());
                matches!(step.and_then(|step| step.first()?.as_name()), Some("send" | "poll"))
            })
}

/// Returns whether a record was polled before any operation tried to send it.
fn shows_earlier_state(operations: &[Operation<'_>]) -> bool {
    let is_unsent = |record: &Record<'_>| {
        let tried_at =
            record.first_sent_at.or(record.sent_by.map(|send| operations[send].invoked_at()));
        record.polled_by.is_some_and(|poll| {
            tried_at.is_none_or(|at| Some(at) > operations[poll].completed_at())
        })
    };
    logs_of(operations).is_ok_and(|logs| logs.records.iter().any(is_unsent))
}

fn logs_of<'h>(operations: &[Operation<'h>]) -> Result<Logs<'h>, CheckError> {
    let mut logs = Logs::default();
    for (number, operation) in operations.iter().enumerate() {
        match operation.f() {
            "txn" | "send" | "poll" => {
                let expected = "steps [[:send key value] [:poll] …]";
                logs.add_steps(operations, number)
                    .ok_or_else(|| KAFKA.wrong_argument(operation, expected))?;
            }
            "produce" | "fetch" => {
                let expected = "`produce value` that returns its offset, or `fetch offset` that \
                    returns [[offset value] …]";
                logs.add_simple(operations, number)
                    .ok_or_else(|| KAFKA.wrong_argument(operation, expected))?;
            }
            // Control operations in Jepsen's histories.
            "assign" | "subscribe" | "crash" | "debug-topic-partitions" => {}
            _ => {
                return Err(KAFKA.unknown_function(operation).into());
            }
        }
    }
    Ok(logs)
}

fn check(
    operations: &[Operation<'_>],
    initial: &Initial,
    violations: &mut Violations,
) -> Result<(), CheckError> {
    let mut logs = logs_of(operations)?;
    violations.observe(logs.polls);
    logs.rank_records(operations, violations);
    // A skipped record is often lost too. The skip is reported first, because it shows where the
    // record went missing.
    logs.check_process_order(operations, violations);
    logs.check_delivery(operations, initial, violations);
    logs.check_fetches(operations, violations);
    logs.check_transactions(operations, violations);
    Ok(())
}
