//! The candidates for the initial value of a register, which may have appends.
//!
//! An operation can observe the initial value only if it was invoked before the first overwrite
//! completed. It then sees that value followed by some appended ones. All values that no operation
//! observes behave alike, so one stands for them all. These candidates are therefore complete.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use labrys_history::{Operation, Value, is_read};
use rustc_hash::FxHashSet;

use super::register_call::RegisterCall;
use crate::types::initial::{Candidates, never_observed};
use crate::types::model::Model;

/// A call on one register.
pub(super) struct TimedCall {
    pub invoked_at: u64,
    /// `u64::MAX` if the outcome is unknown.
    pub completed_at: u64,
    pub call: RegisterCall,
}

impl TimedCall {
    /// Returns the accesses of the operations that `model` can interpret, and whose calls
    /// `on_register` translates.
    pub fn all<M: Model>(
        model: &M,
        operations: &[Operation<'_>],
        on_register: impl Fn(M::Call) -> Option<RegisterCall>,
    ) -> Vec<TimedCall> {
        let access = |operation: &Operation<'_>| {
            let (is_completed, call) = model.meaning(operation).ok()?.call()?;
            let completed_at = if is_completed { operation.completed_at()? } else { u64::MAX };
            Some(TimedCall {
                invoked_at: operation.invoked_at(),
                completed_at,
                call: on_register(call)?,
            })
        };
        operations.iter().filter_map(access).collect()
    }

    /// Returns the value that the register held if the call took effect.
    pub fn observed(&self) -> Option<&Value> {
        match &self.call {
            RegisterCall::Read(value) | RegisterCall::Cas { expected: value, .. } => Some(value),
            RegisterCall::Write(_) | RegisterCall::Append(_) | RegisterCall::CasUnequal(_) => None,
        }
    }

    /// Returns the value with which the call replaces another.
    pub fn written(&self) -> Option<&Value> {
        match &self.call {
            RegisterCall::Write(value) => Some(value),
            RegisterCall::Cas { expected, new } => (expected != new).then_some(new),
            RegisterCall::Read(_) | RegisterCall::Append(_) | RegisterCall::CasUnequal(_) => None,
        }
    }

    fn appended(&self) -> Option<&Value> {
        if let RegisterCall::Append(value) = &self.call { Some(value) } else { None }
    }
}

/// Returns the possible initial values of a register. O(n) without appends.
pub(super) fn candidates(accesses: &[TimedCall]) -> Candidates {
    let overwrites = || accesses.iter().filter(|access| access.written().is_some());
    let first_began = overwrites().map(|access| access.invoked_at).min().unwrap_or(u64::MAX);
    let first_ended = overwrites().map(|access| access.completed_at).min().unwrap_or(u64::MAX);
    let early: Vec<&TimedCall> =
        accesses.iter().filter(|access| access.invoked_at <= first_ended).collect();
    let written: FxHashSet<&Value> = accesses.iter().filter_map(TimedCall::written).collect();
    let appended: FxHashSet<&Value> = accesses.iter().filter_map(TimedCall::appended).collect();
    let origins_of = |access: &TimedCall| {
        let Some(value) = access.observed() else { return Vec::new() };
        let appends = || early.iter().filter(|other| other.appended().is_some());
        let counts = if appended.is_empty() {
            0..=0
        } else {
            appends().filter(|append| append.completed_at < access.invoked_at).count()
                ..=accesses
                    .iter()
                    .filter(|other| {
                        other.appended().is_some() && other.invoked_at <= access.completed_at
                    })
                    .count()
        };
        origins(value, &appended, counts)
    };
    let must_see_initial = |access: &&&TimedCall| {
        access.observed().is_some_and(|value| {
            let is_unwritten = appended.is_empty() && !written.contains(value);
            access.completed_at < first_began || access.completed_at < u64::MAX && is_unwritten
        })
    };
    if let Some(access) =
        early.iter().filter(must_see_initial).min_by_key(|access| access.completed_at)
    {
        return Candidates::all(origins_of(access));
    }
    let unobserved = if appended.is_empty() {
        early
            .iter()
            .any(|access| matches!(access.call, RegisterCall::CasUnequal(_)))
            .then(never_observed)
    } else {
        Some(Value::vector([never_observed()]))
    };
    Candidates::all(early.iter().flat_map(|access| origins_of(access)).chain(unobserved))
}

/// Returns the values from which `seen` results by appending some of `appended`, as many times as
/// one of `counts` says.
fn origins(
    seen: &Value,
    appended: &FxHashSet<&Value>,
    counts: RangeInclusive<usize>,
) -> Vec<Value> {
    let mut origins = Vec::new();
    if let Some(elements) = seen.as_sequence() {
        let most = elements.iter().rev().take_while(|element| appended.contains(element)).count();
        let counts = *counts.start()..=most.min(*counts.end());
        origins
            .extend(counts.map(|count| Value::vector(elements[..elements.len() - count].to_vec())));
    } else if let Value::String(text) = seen {
        let mut prefixes = BTreeSet::from([&**text]);
        for count in 0..=*counts.end() {
            if counts.contains(&count) {
                origins.extend(prefixes.iter().map(|prefix| Value::from(*prefix)));
            }
            let pairs =
                prefixes.iter().flat_map(|prefix| appended.iter().map(move |end| (*prefix, *end)));
            prefixes =
                pairs.filter_map(|(prefix, end)| prefix.strip_suffix(end.as_text()?)).collect();
        }
    } else if counts.contains(&0) {
        origins.push(seen.clone());
    }
    origins.reverse();
    origins
}

/// Returns whether `value` is a plausible initial value. It is not if a failed write, or an append
/// that was applied twice or despite failing, could be its source.
pub(super) fn is_plausible(operations: &[Operation<'_>], value: &Value) -> bool {
    // The value of an operation on a map may be `[key value]`.
    let is_in = |whole: &Value, test: &dyn Fn(&Value) -> bool| {
        test(whole) || matches!(whole.as_sequence(), Some([_, last]) if test(last))
    };
    let reads = || {
        let reads =
            operations.iter().filter(|operation| operation.is_ok() && is_read(operation.f()));
        reads.filter_map(|read| read.completed_at().zip(read.result()))
    };
    let first_read = reads().map(|(at, _)| at).min();
    let first_seen =
        reads().filter(|(_, seen)| is_in(seen, &|seen| seen == value)).map(|(at, _)| at).min();
    !operations.iter().any(|operation| match operation.f() {
        "append" => {
            Some(operation.invoked_at()) < first_seen.or(first_read)
                && is_in(operation.value(), &|appended| ends_with(value, appended))
        }
        "write" | "w" | "put" | "write-if-held" => {
            operation.has_failed()
                && Some(operation.invoked_at()) < first_seen
                && is_in(operation.value(), &|tried| tried == value)
        }
        _ => false,
    })
}

fn ends_with(value: &Value, appended: &Value) -> bool {
    match (value.as_sequence(), value.as_text(), appended.as_text()) {
        (Some(elements), ..) => elements.last() == Some(appended),
        (None, Some(text), Some(end)) => !end.is_empty() && text.ends_with(end),
        _ => false,
    }
}
