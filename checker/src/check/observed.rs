//! Finds out whether any result concerns an object that the history updates. If none does, a store
//! that drops everything would pass. O(n).

use labrys_history::{Completion, EventKind, History, MicroOp, Operation, Outcome, Value, is_read};
use rustc_hash::{FxHashMap, FxHashSet};

use super::question::keys_in_argument;
use super::{CheckSpec, Compare, NilRead};
use crate::builtin::declaration::{Argument, Declaration, Function, Keys, Mode, Returns};
use crate::builtin::models::field_in;
use crate::types::initial::Initial;
use crate::types::model::elements;

/// The key field of an operation, and a key or an element in its argument.
type Object = Vec<Value>;

/// When an object was first updated and last observed.
#[derive(Clone, Copy, Default)]
struct Uses {
    /// The earliest invocation of an update.
    updated_at: Option<u64>,
    /// The latest completion with a result.
    observed_at: Option<u64>,
}

impl Uses {
    fn add(&mut self, other: Uses) {
        self.updated_at = self.updated_at.into_iter().chain(other.updated_at).min();
        self.observed_at = self.observed_at.max(other.observed_at);
    }

    /// Returns whether a result of either may show an update of the other.
    fn meets(self, other: Uses) -> bool {
        let shows = |a: Uses, b: Uses| b.updated_at.is_some() && b.updated_at <= a.observed_at;
        shows(self, other) || shows(other, self)
    }
}

#[derive(Default)]
struct Objects {
    named: FxHashMap<Object, Uses>,
    /// The ranges, whose keys only the model knows.
    unnamed: Uses,
    all: Uses,
}

impl Objects {
    /// Adds the uses of an object, or of unnamed ones. Returns whether a result may now show an
    /// update.
    fn add(&mut self, object: Option<Object>, uses: Uses) -> bool {
        self.all.add(uses);
        let Some(object) = object else {
            self.unnamed.add(uses);
            return uses.meets(self.all);
        };
        let named = self.named.entry(object).or_default();
        named.add(uses);
        uses.meets(*named) || uses.meets(self.unnamed)
    }
}

/// If `in_real_time`, a result counts only for the updates that had begun by then.
pub(super) fn is_any_update_observed(
    history: &History,
    spec: &CheckSpec,
    model: &Declaration,
    initial: &Initial,
    in_real_time: bool,
) -> bool {
    let mut objects = Objects::default();
    let has_elements = model.function("contains").is_some();
    let comparable = |key: &Value| match key.as_text() {
        _ if spec.compare != Some(Compare::Loose) => key.clone(),
        Some(text) => Value::keyword(text),
        None => Value::keyword(key.to_string()),
    };
    for operation in history.operations() {
        let Some(function) = model.function(operation.f()) else { continue };
        for (keys, mode) in parts(&operation, function, model) {
            let mut object: Option<Object> =
                keys.map(|keys| keys.into_iter().map(comparable).collect());
            let mut uses = Uses::default();
            if may_update(&operation, function, mode) && !leaves_empty(&operation, model, initial) {
                uses.updated_at = Some(if in_real_time { operation.invoked_at() } else { 0 });
            }
            if has_result(&operation, function, mode, spec, model) {
                uses.observed_at = operation.completed_at();
            }
            // An operation on an element updates the whole set, but its result concerns only that
            // element.
            if has_elements
                && function.argument == Argument::Value
                && let Some(set) = &mut object
            {
                if objects.add(Some(set.clone()), Uses { observed_at: None, ..uses }) {
                    return true;
                }
                set.push(comparable(operation.value()));
            }
            if objects.add(object, uses) {
                return true;
            }
        }
    }
    false
}

/// Returns whether the ends of operations seem to have a finer unit or another clock than their
/// starts. They would then overlap, and a stale read would pass. A unit that the file names is
/// believed.
pub(super) fn may_mix_clocks(history: &History) -> bool {
    /// Units differ by a factor of 1,000. This leaves room for pauses between operations.
    const MIN_FACTOR: u64 = 200;
    if !history.source().lacks_time_unit {
        return false;
    }
    // A client that ends one operation before it starts the next shows that the times fit together.
    let mut clients = FxHashSet::default();
    let mut successes = history.events().iter().filter(|event| event.kind == EventKind::Ok);
    if !history.source().lacks_clients && successes.any(|event| !clients.insert(&event.process)) {
        return false;
    }
    let mut starts_ns = Vec::new();
    let mut durations_ns = Vec::new();
    for operation in history
        .operations()
        .iter()
        .filter(|operation| operation.completion().kind() != EventKind::Info)
    {
        let start_ns = operation.invoke_time_ns();
        starts_ns.push(start_ns);
        if let Some(end_ns) = operation.completion().time_ns() {
            durations_ns.push(end_ns.saturating_sub(start_ns));
        }
    }
    let gaps_ns = starts_ns.windows(2).map(|pair| pair[0].abs_diff(pair[1])).collect();
    median_above_zero(durations_ns)
        .zip(median_above_zero(gaps_ns))
        .is_some_and(|(duration_ns, gap_ns)| duration_ns / MIN_FACTOR >= gap_ns)
}

fn median_above_zero(mut numbers: Vec<u64>) -> Option<u64> {
    numbers.retain(|number| *number > 0);
    let middle = numbers.len().checked_sub(1)? / 2;
    Some(*numbers.select_nth_unstable(middle).1)
}

/// Returns whether an update could at most restore the initial state, in which its object is
/// absent.
fn leaves_empty(operation: &Operation<'_>, model: &Declaration, initial: &Initial) -> bool {
    match operation.f() {
        // A filter with a misspelt field writes only null, and reads it back.
        "put" | "write" => operation.value().is_nil() && may_start_empty(operation, model, initial),
        "delete" | "remove" => super::readings::is_empty(initial),
        _ => false,
    }
}

fn may_start_empty(operation: &Operation<'_>, model: &Declaration, initial: &Initial) -> bool {
    match initial.of(operation.key()) {
        Value::Map(entries) if model.keys != Keys::Independent || entries.is_empty() => {
            !entries.iter().any(|(key, value)| Some(key) == operation.key() && !value.is_nil())
        }
        value => value.is_nil(),
    }
}

/// Returns the keys that name each object of an operation, and what it does with that object.
fn parts<'h>(
    operation: &Operation<'h>,
    function: &Function,
    model: &Declaration,
) -> Vec<(Option<Vec<&'h Value>>, Mode)> {
    let object =
        |inner: Option<&'h Value>| Some(operation.key().into_iter().chain(inner).collect());
    let value =
        if let Completion::Ok { value, .. } = operation.completion() { value } else { &Value::Nil };
    match model.keys {
        Keys::InArguments if function.names.contains(&"txn") => {
            let steps = MicroOp::all_in(if value.is_nil() { operation.value() } else { value });
            steps
                .map(|step| {
                    (object(Some(step.key)), if step.f == "r" { Mode::Read } else { Mode::Write })
                })
                .collect()
        }
        Keys::InArguments => vec![(object(keys_in_argument(operation).pop()), function.mode)],
        Keys::InField if operation.f() == "batch" => {
            let steps = operation
                .value()
                .as_sequence()
                .unwrap_or_default()
                .iter()
                .filter_map(Value::as_sequence);
            let reads = |step: &[Value]| step.first().and_then(Value::as_name).is_some_and(is_read);
            steps
                .map(|step| {
                    (object(step.get(1)), if reads(step) { Mode::Read } else { Mode::Write })
                })
                .collect()
        }
        Keys::InField
            if operation.key().is_none()
                || operation.f() == "list"
                || is_conditional(operation, function) =>
        {
            let has_found_nothing = function.mode == Mode::Read
                && (elements(value).is_some_and(<[Value]>::is_empty) || *value == Value::map([]));
            vec![(if has_found_nothing { object(None) } else { None }, function.mode)]
        }
        Keys::InField | Keys::Independent => vec![(object(None), function.mode)],
    }
}

/// Returns whether a field says when or where an operation applies, such as a version or a prefix.
fn is_conditional(operation: &Operation<'_>, function: &Function) -> bool {
    function.given.iter().any(|name| field_in(operation.fields(), name).is_some())
}

fn may_update(operation: &Operation<'_>, function: &Function, mode: Mode) -> bool {
    match (mode, operation.completion()) {
        (Mode::Read, _) | (_, Completion::Fail { .. }) => false,
        // A dequeue that has found nothing.
        (Mode::ReadWrite, Completion::Ok { value: Value::Nil, .. }) => {
            function.result != Returns::Value || !operation.value().is_nil()
        }
        (Mode::Write | Mode::ReadWrite, _) => true,
    }
}

fn has_result(
    operation: &Operation<'_>,
    function: &Function,
    mode: Mode,
    spec: &CheckSpec,
    model: &Declaration,
) -> bool {
    let can_answer = matches!(function.result, Returns::Value | Returns::Boolean);
    match (operation.completion(), mode) {
        (Completion::Info { .. }, _) => false,
        (Completion::Fail { error, .. }, _) => {
            let answers =
                [Outcome::NotFound.name(), Outcome::PreconditionFailed.name(), "present", "absent"];
            (can_answer || mode == Mode::ReadWrite)
                && error.and_then(Value::as_text).is_some_and(|code| answers.contains(&code))
        }
        (Completion::Ok { value, .. }, Mode::Read) => {
            !value.is_nil() || spec.nil_read != Some(NilRead::Any)
        }
        (Completion::Ok { .. }, Mode::ReadWrite) => true,
        // The results of a transaction are those of its reads.
        (Completion::Ok { value, .. }, Mode::Write)
            if operation.f() == "batch" || MicroOp::all_in(value).next().is_some() =>
        {
            false
        }
        (Completion::Ok { value, .. }, Mode::Write) => {
            if can_answer && !super::input::says_nothing(operation, value) {
                return true;
            }
            // The success of a conditional write shows that its condition held.
            if model.keys != Keys::InField && is_conditional(operation, function) {
                return true;
            }
            function.returned.iter().any(|name| field_in(operation.result_fields(), name).is_some())
        }
    }
}
