//! Requests to etcd, as in the `operations.json` of its robustness tests.
//!
//! The types are in `tests/robustness/model/types.go` of <https://github.com/etcd-io/etcd>: an
//! `Input` is an `EtcdRequest`, an `Output` a `MaybeEtcdResponse`. Requests are translated to
//! operations on a key-value map:
//!
//! - A request with one micro-operation is a `get`, `put` or `delete`; any other request is a
//!   `txn`. A range request becomes a read of each key that it returned.
//! - `Error` means an unknown outcome, `ClientError` a failure.
//! - Revoking a lease may delete each key that was ever put under it.
//!
//! A map cannot express revisions, conditions on them, deletion counts, or that a range is
//! complete. If a file has any of these, a violation among keys and values is still reported, but a
//! `valid` verdict requires `--ignore-field Revision`.

use std::collections::BTreeMap;

use super::Operation;
use crate::diagnostic::Diagnostic;
use crate::event::unsigned;
use crate::foreign::{ForeignEvent, Recorded};
use crate::functions::argument_of;
use crate::read::Reader;
use crate::record::Content;
use crate::times::Time;
use crate::{EventKind, Process, Value};

/// The state of translating a file's requests.
#[derive(Default)]
pub(super) struct Requests {
    /// The keys that were ever put under each lease.
    leased: BTreeMap<Value, Vec<Value>>,
    /// The offset, call time and lease of each revocation.
    revoked: Vec<(usize, u64, Value)>,
    /// Whether some request or response has information that is lost in the translation to a
    /// key-value map.
    is_lossy: bool,
}

/// A micro-operation of a request: `[f key value]`.
type EtcdMicroOp = [Value; 3];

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
        let outcome = outcome(response);
        self.is_lossy |= !is_zero(field(response, "Revision")) || !operation.others.is_empty();
        let steps = match text(request, "Type") {
            "range" if is_zero(field(field(request, "Range"), "Revision")) => {
                self.steps_of_range(field(request, "Range"), field(response, "Range"))
            }
            "txn" => self
                .steps_of_transaction(request, response, outcome.0)
                .map_err(|message| Diagnostic::new(offset, message))?,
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
        let return_ns = Some(return_ns).filter(|time| *time != i64::MAX as u64);
        reader.push_record(
            Ok(record(steps, outcome, Some(Process::Client(client)), call_ns, return_ns)),
            offset,
        )
    }

    fn steps_of_transaction(
        &mut self,
        request: &Value,
        response: &Value,
        kind: EventKind,
    ) -> Result<Vec<EtcdMicroOp>, String> {
        let transaction = field(request, "Txn");
        let response = field(response, "Txn");
        let conditions = elements(transaction, "Conditions");
        let success = elements(transaction, "OperationsOnSuccess");
        let failure = elements(transaction, "OperationsOnFailure");
        let writes = |operations: &[Value]| {
            operations.iter().any(|operation| text(operation, "Type") != "range-operation")
        };
        let has_failed = match kind {
            EventKind::Ok => *field(response, "Failure") == Value::Bool(true),
            EventKind::Fail => false,
            _ if conditions.is_empty() || !writes(failure) => false,
            _ if !writes(success) => true,
            _ => {
                let expected = "expected a transaction that writes in one of its branches, as the \
                    outcome does not show which was taken";
                return Err(expected.to_owned());
            }
        };
        let mut steps = Vec::new();
        for condition in conditions {
            let is_new = ["ExpectedRevision", "ExpectedVersion"]
                .iter()
                .all(|name| is_zero(field(condition, name)));
            if is_new && !has_failed {
                steps.push([Value::keyword("r"), field(condition, "Key").clone(), Value::Nil]);
            } else {
                self.is_lossy = true;
            }
        }
        let results = elements(response, "Results").iter().chain(std::iter::repeat(&Value::Nil));
        for (operation, result) in (if has_failed { failure } else { success }).iter().zip(results)
        {
            self.steps_of_operation(operation, result, &mut steps);
        }
        Ok(steps)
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

    /// Returns a read for each key that a range request returned. A request for a single key always
    /// gives one read, of nil if the key is absent.
    fn steps_of_range(&mut self, range: &Value, response: &Value) -> Vec<EtcdMicroOp> {
        let read = |key: &Value, value: Value| [Value::keyword("r"), key.clone(), value];
        let found = elements(response, "KVs");
        let is_single = text(range, "End").is_empty();
        self.is_lossy |=
            !is_single || found.iter().any(|found| !is_zero(field(found, "ModRevision")));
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
                reader.push_record(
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

/// Returns a key's value: its text, or its hash if the file has only the hash. etcd's tests hash
/// long values.
fn contents(value: &Value) -> Value {
    match (text(value, "Value"), field(value, "Hash")) {
        ("", hash) if !is_zero(hash) => hash.clone(),
        (text, _) => Value::string(text),
    }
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
