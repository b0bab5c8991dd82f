//! Requests to etcd, as in the `operations.json` of its robustness tests.
//!
//! The types are in `tests/robustness/model/types.go` of <https://github.com/etcd-io/etcd>: an
//! `Input` is an `EtcdRequest`, an `Output` a `MaybeEtcdResponse`. Requests are translated to
//! operations on a key-value map:
//!
//! - A request with one micro-operation is a `get`, `put` or `delete`; any other request is a
//!   `txn`. A range request becomes a read of each key that it returned.
//! - A range with `KeysOnly` shows only that its keys exist. So does a failed `cas` from nil, which
//!   is what each of those keys becomes.
//! - A transaction with an unknown outcome may have taken either of its branches.
//! - `Error` means an unknown outcome, `ClientError` a failure.
//! - Revoking a lease may delete each key that was ever put under it.
//!
//! A map cannot express revisions, conditions on them, deletion counts, or that a range is
//! complete. If a file has any of these, a violation among keys and values is still reported, but a
//! `valid` verdict requires `--ignore-field Revision`.

use std::collections::BTreeMap;

use super::Operation;
use crate::diagnostic::{Diagnostic, visible};
use crate::event::unsigned;
use crate::foreign::{ForeignEvent, Recorded};
use crate::functions::argument_of;
use crate::reader::Reader;
use crate::record::Content;
use crate::times::Time;
use crate::{EventKind, Process, ReadOptions, Value};

/// The state of translating a file's requests.
#[derive(Default)]
pub(super) struct Requests {
    /// The keys that were ever put under each lease.
    leased: BTreeMap<Value, Vec<Value>>,
    /// The offset, call time and lease of each revocation.
    revoked: Vec<(usize, u64, Value)>,
    /// The keys that the current request has returned without their values.
    existing: Vec<Value>,
    /// Whether some request or response has information that is lost in the translation to a
    /// key-value map.
    is_lossy: bool,
}

/// The operations of a transaction that run if its conditions hold, or if they do not.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Branch {
    Success,
    Failure,
}

impl Branch {
    fn operations(self, transaction: &Value) -> &[Value] {
        match self {
            Branch::Success => elements(transaction, "OperationsOnSuccess"),
            Branch::Failure => elements(transaction, "OperationsOnFailure"),
        }
    }
}

/// A micro-operation of a request: `[f key value]`.
type EtcdMicroOp = [Value; 3];

/// The types of requests, and of the operations in a transaction.
const REQUEST_TYPES: [&str; 6] =
    ["range", "txn", "leaseGrant", "leaseRevoke", "defragment", "compact"];
const OPERATION_TYPES: [&str; 3] = ["range-operation", "put-operation", "delete-operation"];

/// The fields of each part of a request. Any other could change what the request does.
const RANGE_OPTIONS: &[&str] = &["Start", "End", "Limit", "KeysOnly"];
const PUT_OPTIONS: &[&str] = &["Key", "Value", "LeaseID"];
const DELETE_OPTIONS: &[&str] = &["Key"];
const CONDITION_OPTIONS: &[&str] = &["Key", "ExpectedRevision", "ExpectedVersion"];

/// etcd's tests record a value of this many bytes, or more, as its hash.
const HASHED_BYTES: usize = 20;

pub(super) fn is_request(input: &Value) -> bool {
    ["Type", "Range", "Txn"].iter().all(|name| input.get(name).is_some())
}

impl Requests {
    /// Adds the map operation that corresponds to a request, if there is one.
    pub(super) fn push(
        &mut self,
        reader: &mut Reader<'_>,
        operation: &Operation,
        offset: usize,
    ) -> Result<(), Diagnostic> {
        let request = &operation.input;
        let response = &operation.output;
        let (Some(client), Some(call_ns), Some(return_ns)) =
            (unsigned(&operation.client), unsigned(&operation.call), unsigned(&operation.returned))
        else {
            return Err(Diagnostic::new(
                offset,
                "expected `ClientId`, `Call` and `Return`: integers from 0",
            ));
        };
        refuse_unknown(request, reader.options)
            .map_err(|message| Diagnostic::new(offset, message))?;
        let outcome = outcome(response);
        let return_ns = Some(return_ns).filter(|time| *time != i64::MAX as u64);
        self.is_lossy |= !is_zero(field(response, "Revision")) || !operation.others.is_empty();
        let steps = match text(request, "Type") {
            "range" if is_zero(field(field(request, "Range"), "Revision")) => {
                self.steps_of_range(field(request, "Range"), field(response, "Range"))
            }
            "txn" => {
                let transaction = field(request, "Txn");
                let response = field(response, "Txn");
                let (branch, other) = possible_branches(transaction, response, outcome.0);
                if let Some(other) = other {
                    let steps = self.steps_of_transaction(transaction, response, other);
                    let other = record(steps, outcome.clone(), None, call_ns, return_ns);
                    reader.batch.push_record(Ok(other), offset)?;
                }
                self.steps_of_transaction(transaction, response, branch)
            }
            other => {
                if other == "leaseRevoke" && outcome.0 != EventKind::Fail {
                    self.revoked.push((
                        offset,
                        call_ns,
                        field(field(request, "LeaseRevoke"), "LeaseID").clone(),
                    ));
                }
                self.is_lossy |= !matches!(other, "leaseGrant" | "defragment");
                return Ok(());
            }
        };
        let existing = std::mem::take(&mut self.existing);
        if outcome.0 == EventKind::Ok {
            for key in &existing {
                reader.batch.push_record(Ok(existence(key.clone(), call_ns, return_ns)), offset)?;
            }
        }
        if steps.is_empty() && !existing.is_empty() {
            return Ok(());
        }
        reader.batch.push_record(
            Ok(record(steps, outcome, Some(Process::Client(client)), call_ns, return_ns)),
            offset,
        )
    }

    fn steps_of_transaction(
        &mut self,
        transaction: &Value,
        response: &Value,
        branch: Branch,
    ) -> Vec<EtcdMicroOp> {
        let mut steps = Vec::new();
        for condition in elements(transaction, "Conditions") {
            let is_new = ["ExpectedRevision", "ExpectedVersion"]
                .iter()
                .all(|name| is_zero(field(condition, name)));
            if is_new && branch == Branch::Success {
                steps.push([Value::keyword("r"), field(condition, "Key").clone(), Value::Nil]);
            } else {
                self.is_lossy = true;
            }
        }
        let results = elements(response, "Results").iter().chain(std::iter::repeat(&Value::Nil));
        for (operation, result) in branch.operations(transaction).iter().zip(results) {
            self.steps_of_operation(operation, result, &mut steps);
        }
        // A key that the transaction writes need not exist before or after it.
        let is_written = |key: &Value| {
            steps.iter().any(|[f, other, _]| f.as_text() == Some("w") && other == key)
        };
        self.existing.retain(|key| !is_written(key));
        steps
    }

    fn steps_of_operation(
        &mut self,
        operation: &Value,
        result: &Value,
        steps: &mut Vec<EtcdMicroOp>,
    ) {
        match text(operation, "Type") {
            "put-operation" => {
                let put = field(operation, "Put");
                let key = field(put, "Key").clone();
                let lease = field(put, "LeaseID");
                if !is_zero(lease) {
                    self.leased.entry(lease.clone()).or_default().push(key.clone());
                }
                steps.push([Value::keyword("w"), key, contents(field(put, "Value"))]);
            }
            "delete-operation" => {
                let key = field(field(operation, "Delete"), "Key").clone();
                self.is_lossy |= result.get("Deleted").is_some();
                steps.push([Value::keyword("w"), key, Value::Nil]);
            }
            // The result of this read is unknown.
            _ if result.is_nil() => {}
            _ => steps.extend(self.steps_of_range(field(operation, "Range"), result)),
        }
    }

    /// Returns a read for each key that a range request returned with its value. A request for a
    /// single key that is absent gives a read of nil.
    fn steps_of_range(&mut self, range: &Value, response: &Value) -> Vec<EtcdMicroOp> {
        let read = |key: &Value, value: Value| [Value::keyword("r"), key.clone(), value];
        let found = elements(response, "KVs");
        let is_single = text(range, "End").is_empty();
        self.is_lossy |=
            !is_single || found.iter().any(|found| !is_zero(field(found, "ModRevision")));
        if *field(range, "KeysOnly") == Value::Bool(true) && !found.is_empty() {
            self.existing.extend(found.iter().map(|found| field(found, "Key").clone()));
            return Vec::new();
        }
        if is_single {
            return vec![read(
                field(range, "Start"),
                found.first().map_or(Value::Nil, |found| contents(field(found, "Value"))),
            )];
        }
        found
            .iter()
            .map(|found| read(field(found, "Key"), contents(field(found, "Value"))))
            .collect()
    }

    /// Adds the deletions that revoked leases may have caused, and records what was not translated.
    pub(super) fn finish(self, reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
        for (offset, call_ns, lease) in self.revoked {
            let mut keys = self.leased.get(&lease).cloned().unwrap_or_default();
            keys.sort();
            keys.dedup();
            for key in keys {
                let deletion = vec![[Value::keyword("w"), key, Value::Nil]];
                reader.batch.push_record(
                    Ok(record(deletion, (EventKind::Info, None), None, call_ns, None)),
                    offset,
                )?;
            }
        }
        if self.is_lossy && !reader.options.ignores("Revision") {
            let omission = "etcd's revisions, conditions, leases, deletion counts and the \
                completeness of ranges are not checked. To check only keys and values, add \
                --ignore-field Revision";
            reader.source.omissions.push(omission.to_owned());
        }
        Ok(())
    }
}

/// Fails if a request has a type or an option that the translation would ignore.
fn refuse_unknown(request: &Value, options: &ReadOptions) -> Result<(), String> {
    let check_type = |part: &Value, known: &[&str]| match text(part, "Type") {
        name if known.contains(&name) => Ok(()),
        name => {
            Err(format!("expected a `Type` among {}, found `{}`", known.join(", "), visible(name)))
        }
    };
    let check_options = |part: &Value, known: &[&str]| {
        let Value::Map(entries) = part else { return Ok(()) };
        for (name, value) in entries.iter() {
            let name = name.as_text().unwrap_or_default();
            let is_set =
                !is_zero(value) && *value != Value::Bool(false) && value.as_text() != Some("");
            if is_set && !known.contains(&name) && !options.ignores(name) {
                return Err(format!(
                    "the request has the option `{0}`, which Labrys does not know. If it does \
                     not change what is read or written, add --ignore-field {0}",
                    visible(name)
                ));
            }
        }
        Ok(())
    };
    check_type(request, &REQUEST_TYPES)?;
    check_options(field(request, "Range"), &[RANGE_OPTIONS, &["Revision"]].concat())?;
    let transaction = field(request, "Txn");
    for condition in elements(transaction, "Conditions") {
        check_options(condition, CONDITION_OPTIONS)?;
    }
    for branch in [Branch::Success, Branch::Failure] {
        for operation in branch.operations(transaction) {
            check_type(operation, &OPERATION_TYPES)?;
            check_options(field(operation, "Range"), RANGE_OPTIONS)?;
            check_options(field(operation, "Put"), PUT_OPTIONS)?;
            check_options(field(operation, "Delete"), DELETE_OPTIONS)?;
        }
    }
    Ok(())
}

/// Returns the branch that a transaction took. If the outcome is unknown and both branches write,
/// returns both.
fn possible_branches(
    transaction: &Value,
    response: &Value,
    kind: EventKind,
) -> (Branch, Option<Branch>) {
    let writes = |branch: Branch| {
        let operations = branch.operations(transaction);
        operations.iter().any(|operation| text(operation, "Type") != "range-operation")
    };
    let can_fail = !elements(transaction, "Conditions").is_empty();
    match kind {
        EventKind::Ok if *field(response, "Failure") == Value::Bool(true) => {
            (Branch::Failure, None)
        }
        EventKind::Info if can_fail && writes(Branch::Failure) => {
            (Branch::Failure, writes(Branch::Success).then_some(Branch::Success))
        }
        EventKind::Invoke | EventKind::Ok | EventKind::Fail | EventKind::Info => {
            (Branch::Success, None)
        }
    }
}

fn outcome(response: &Value) -> (EventKind, Option<Value>) {
    // The request took effect, but its result is lost.
    if ["Persisted", "PartialResponse"]
        .iter()
        .any(|name| *field(response, name) == Value::Bool(true))
    {
        return (EventKind::Info, None);
    }
    match (text(response, "Error"), text(response, "ClientError")) {
        ("", "") => (EventKind::Ok, None),
        ("", error) => (EventKind::Fail, Some(Value::string(error))),
        (error, _) => (EventKind::Info, Some(Value::string(error))),
    }
}

/// Builds the operation that consists of `steps`.
fn record(
    steps: Vec<EtcdMicroOp>,
    (kind, error): (EventKind, Option<Value>),
    process: Option<Process>,
    call_ns: u64,
    return_ns: Option<u64>,
) -> Content {
    let (f, key, value) = match steps.as_slice() {
        [[f, key, value]] if f.as_text() == Some("r") => ("get", Some(key.clone()), value.clone()),
        [[_, key, value]] => {
            (if value.is_nil() { "delete" } else { "put" }, Some(key.clone()), value.clone())
        }
        _ => ("txn", None, Value::Vector(steps.into_iter().map(Value::vector).collect())),
    };
    let argument = argument_of(f, &value);
    let completion = ForeignEvent {
        process,
        kind: Some(kind),
        f: Some(f.into()),
        key,
        value,
        error,
        recorded: Recorded::value(true),
        time: return_ns.map(Time::Whole),
        ..ForeignEvent::default()
    };
    Content::Operation { completion, start: Time::Whole(call_ns), argument, given: Vec::new() }
}

/// Builds an operation that shows only that `key` exists. It has a process of its own, because it
/// is concurrent with those for the other keys of its range.
fn existence(key: Value, call_ns: u64, return_ns: Option<u64>) -> Content {
    let argument = Value::vector([Value::Nil, Value::Nil]);
    let completion = ForeignEvent {
        kind: Some(EventKind::Fail),
        f: Some("cas".into()),
        key: Some(key),
        value: argument.clone(),
        error: Some(Value::keyword("precondition-failed")),
        recorded: Recorded::value(true),
        time: return_ns.map(Time::Whole),
        ..ForeignEvent::default()
    };
    Content::Operation { completion, start: Time::Whole(call_ns), argument, given: Vec::new() }
}

/// Returns a key's value: its text, or its hash if it is long.
fn contents(value: &Value) -> Value {
    match (text(value, "Value"), field(value, "Hash")) {
        ("", hash) if !is_zero(hash) => hash.clone(),
        // The put of a transaction is recorded in full, but a read of its value is not.
        (text, _) if text.len() >= HASHED_BYTES => Value::Int(fnv_1a(text).into()),
        (text, _) => Value::string(text),
    }
}

/// Returns the 32-bit FNV-1a hash, as Go's `hash/fnv` does.
fn fnv_1a(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

/// Returns a field, or nil if it is missing: Go omits some fields that have their zero value.
fn field<'v>(value: &'v Value, name: &str) -> &'v Value {
    value.get(name).unwrap_or(&Value::Nil)
}

fn text<'v>(value: &'v Value, name: &str) -> &'v str {
    field(value, name).as_text().unwrap_or_default()
}

fn elements<'v>(value: &'v Value, name: &str) -> &'v [Value] {
    field(value, name).as_sequence().unwrap_or_default()
}

fn is_zero(value: &Value) -> bool {
    matches!(value, Value::Nil | Value::Int(0))
}
