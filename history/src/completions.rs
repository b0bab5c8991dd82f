//! Pairs each completion with its invocation, once and for all formats, and brings the pair into
//! the form that models expect. O(n).
//!
//! - Lists of micro-operations, under any function, become transactions if the history has nothing
//!   else.
//! - An argument that only the completion has becomes the argument.
//! - A read that failed with `not-found` becomes a read of nil.
//! - `false` from `cas`, `acquire`, `release` or `delete` becomes a failure.
//! - `true` or `"ok"` from an update becomes an acknowledgement.
//! - Another result of an update becomes the outcome to which the user maps it with `--outcome`. So
//!   does the result of a read, if it is a standard code that nobody wrote.
//!
//! Any other result stays, and the checker refuses it unless the model reads it.

use std::collections::BTreeMap;

use crate::diagnostic::{Diagnostic, visible};
use crate::foreign::Recorded;
use crate::functions::{argument_of, can_be_transaction, is_update, only_returns, stores_argument};
use crate::order::{Origin, RawEvents};
use crate::shapes::{Shapes, says_ok};
use crate::{
    Details, Event, EventKind, EventRef, Events, MicroOp, Outcome, ReadOptions, Value, code,
    is_read,
};

/// Extra field that is set to false on a read of nil if the response explicitly said that the key
/// is absent.
pub const FOUND: &str = "found";

/// Extra field that holds the `value` of a completion with a `result`, until that is compared with
/// its invocation's.
pub(crate) const ARGUMENT: &str = "labrys-argument";

/// Matches the events, which must be in order. One that has no partner is left for the validator to
/// refuse.
pub(crate) fn match_all(raw: &mut RawEvents, options: &ReadOptions) -> Result<Shapes, Diagnostic> {
    let is_plain = |event: EventRef<'_>| {
        event.is_invocation()
            && matches!(event.f.as_str(), "read" | "write" | "append")
            && !is_empty_list(event.value)
            && !can_be_transaction(event.f, event.value)
    };
    let RawEvents { events, origins } = raw;
    let mut matcher = Matcher {
        options,
        keeps_names: options.literal || events.iter().any(is_plain),
        codes: codes_in_results(events, options),
        shapes: Shapes::default(),
    };
    // By process: the position of its invocation.
    let mut open: Vec<Option<usize>> = vec![None; events.processes().len()];
    for (position, origin) in origins.iter().enumerate() {
        let head = events.heads()[position];
        if head.is_invocation() {
            open[head.process as usize] = Some(position);
            continue;
        }
        let Some(invoked) = open[head.process as usize].take() else { continue };
        if head.f != events.heads()[invoked].f && !events.f(position).is_empty() {
            continue;
        }
        let mut origin = *origin;
        origin.recorded.argument = origins[invoked].recorded.argument;
        let mut invocation = events.take(invoked);
        let mut completion = events.take(position);
        (matcher.match_pair(&mut invocation, &mut completion, origin))
            .map_err(|message| Diagnostic::new(origin.offset, message))?;
        events.put(invoked, invocation);
        events.put(position, completion);
    }
    let mut pending: Vec<usize> = open.into_iter().flatten().collect();
    pending.sort_unstable();
    for position in pending {
        let origin = origins[position];
        (events.change(position, |invocation| matcher.match_open(invocation, origin)))
            .map_err(|message| Diagnostic::new(origin.offset, message))?;
    }
    Ok(matcher.shapes)
}

/// What is known of a whole file while its operations are matched.
struct Matcher<'o> {
    options: &'o ReadOptions,
    /// Whether a list that looks like micro-operations is only a value.
    keeps_names: bool,
    /// See [`codes_in_results`].
    codes: BTreeMap<String, Outcome>,
    shapes: Shapes,
}

impl Matcher<'_> {
    fn match_pair(
        &mut self,
        invocation: &mut Event,
        completion: &mut Event,
        mut origin: Origin,
    ) -> Result<(), String> {
        let options = self.options;
        name_transaction(invocation, self.keeps_names)?;
        if completion.f != invocation.f {
            completion.f = invocation.f.clone();
        }
        let is_late = match_argument(invocation, completion, origin.recorded, options)?;
        origin.recorded.argument |= is_late || completion.f == "txn" && !completion.value.is_nil();
        apply_outcome(completion, options);
        self.shapes.add(invocation, Some(completion), origin, is_late, options);
        match_result(invocation, completion, options)?;
        if self.codes.is_empty() || completion.kind != EventKind::Ok || !only_returns(&completion.f)
        {
            return Ok(());
        }
        let result = &completion.value;
        let text = result.as_name().map_or_else(|| result.to_string(), str::to_owned);
        if let Some(&outcome) = self.codes.get(&text) {
            completion.value = Value::Nil;
            set_outcome(completion, outcome, options);
        }
        Ok(())
    }

    /// Like [`Matcher::match_pair`], for an operation that never completed.
    fn match_open(&mut self, invocation: &mut Event, origin: Origin) -> Result<(), String> {
        name_transaction(invocation, self.keeps_names)?;
        self.shapes.add(invocation, None, origin, false, self.options);
        Ok(())
    }
}

/// Returns the standard codes that the user maps to something other than a success, and that nobody
/// wrote. As the result of a read, each stands for its outcome.
fn codes_in_results(events: &Events, options: &ReadOptions) -> BTreeMap<String, Outcome> {
    let mut codes = options.outcomes.clone();
    codes.retain(|text, outcome| {
        let is_success = matches!(outcome, Outcome::Invoke | Outcome::Return | Outcome::Ok);
        if is_success || Outcome::of_code(text).is_none() {
            return false;
        }
        let mut updates = events.iter().filter(|one| one.is_invocation() && !only_returns(one.f));
        !updates.any(|EventRef { value, .. }| {
            let parts = value.as_sequence().unwrap_or(std::slice::from_ref(value));
            parts.iter().any(|part| code(part) == *text)
        })
    });
    codes
}

fn is_empty_list(value: &Value) -> bool {
    value.as_sequence().is_some_and(<[Value]>::is_empty)
}

/// Renames a transaction to `txn`. If the file `keeps_names`, a list that looks like
/// micro-operations is only a value.
fn name_transaction(Event { f, value, .. }: &mut Event, keeps_names: bool) -> Result<(), String> {
    let is_renamed = if f.is_empty() {
        can_be_transaction(f, value) || is_empty_list(value)
    } else {
        !keeps_names && f != "txn" && can_be_transaction(f, value)
    };
    if is_renamed {
        *f = arcstr::literal!("txn");
    }
    if f.is_empty() {
        return Err(
            "expected the function of the operation, such as `read` or `write`, in `op` or `f`"
                .to_owned(),
        );
    }
    Ok(())
}

/// Checks that a completion repeats the key and the argument, if it has them. Returns whether only
/// it had the argument, as Knossos allows.
fn match_argument(
    invocation: &mut Event,
    completion: &mut Event,
    recorded: Recorded,
    options: &ReadOptions,
) -> Result<bool, String> {
    if let Some(key) = &completion.key
        && completion.key != invocation.key
    {
        let invoked = invocation.key.as_ref().map_or_else(|| "none".to_owned(), visible);
        return Err(format!(
            "expected the key of the invocation ({invoked}), found {}",
            visible(key)
        ));
    }
    let f = &*invocation.f;
    let beside = completion.take_field(ARGUMENT);
    if invocation.value.is_nil() && !only_returns(f) && !options.literal {
        let value = &completion.value;
        // Old versions of Jepsen put an error such as `:timed-out` in the place of the value.
        let may_be_error =
            matches!(value, Value::Keyword(_)) || (recorded.argument && value.as_text().is_some());
        let is_error = completion.kind != EventKind::Ok && may_be_error;
        let is_result = recorded.result_field && completion.kind == EventKind::Ok || says_ok(value);
        let is_stored = stores_argument(f) || f == "add" && !matches!(value, Value::Bool(_));
        invocation.value = beside
            .or_else(|| (is_stored && !is_error && !is_result).then(|| value.clone()))
            .unwrap_or_default();
        return Ok(!invocation.value.is_nil());
    }
    let Some(beside) = beside else { return Ok(false) };
    let with_key =
        Value::vector([invocation.key.clone().unwrap_or_default(), invocation.value.clone()]);
    if [&invocation.value, &completion.value, &with_key, &"".into()].contains(&&beside) {
        return Ok(false);
    }
    Err(format!(
        "expected the `value` of the invocation ({}) beside the result, found {}",
        visible(&invocation.value),
        visible(beside)
    ))
}

fn match_result(
    invocation: &mut Event,
    completion: &mut Event,
    options: &ReadOptions,
) -> Result<(), String> {
    if completion.kind != EventKind::Ok || options.literal {
        return Ok(());
    }
    if invocation.f == "txn" {
        return match_steps(invocation, completion);
    }
    if completion.value.is_nil() || completion.value == invocation.value || options.keep_fields {
        return Ok(());
    }
    let outcome = match (&*invocation.f, &completion.value) {
        ("add" | "remove", Value::Bool(_)) => None,
        ("put" | "write", Value::Bool(false) | Value::Int(0 | 1))
        | ("delete", Value::Bool(_) | Value::Int(_))
            if !options.model_fields.is_empty() =>
        {
            None
        }
        ("cas", Value::Bool(false)) => Some(Outcome::PreconditionFailed),
        ("delete", Value::Bool(false)) => Some(Outcome::NotFound),
        ("acquire" | "release", &Value::Bool(is_done)) => {
            (completion.kind, completion.value) =
                (if is_done { EventKind::Ok } else { EventKind::Fail }, Value::Nil);
            None
        }
        (f, _) if !(is_update(f) || f == "remove" && !invocation.value.is_nil()) => None,
        (f, Value::Bool(true)) if f != "delete" => Some(Outcome::Ok),
        (_, result) if says_ok(result) || result.as_text() == Some("") => Some(Outcome::Ok),
        (_, result) => options
            .outcomes
            .get(&code(result))
            .copied()
            .filter(|outcome| *outcome != Outcome::Invoke),
    };
    if let Some(outcome) = outcome {
        completion.value = invocation.value.clone();
        set_outcome(completion, outcome, options);
    }
    Ok(())
}

/// Checks that a committed transaction has all the micro-operations that it was invoked with, in
/// order. The completion may have additional ones.
fn match_steps(invocation: &mut Event, completion: &Event) -> Result<(), String> {
    if invocation.value.is_nil() {
        invocation.value = argument_of("txn", &completion.value);
    }
    // With a keyword, as in `[:r :y]`, this is how Elle may write a read of nil.
    let lacks_result = |step: &&Value| match step.as_sequence() {
        Some([f @ Value::String(_), _key]) => f.as_name().is_some_and(is_read),
        _ => false,
    };
    if let Some(step) = completion.value.as_sequence().unwrap_or_default().iter().find(lacks_result)
    {
        return Err(format!(
            "expected the result of {}, as null if it found nothing",
            visible(step)
        ));
    }
    let mut completed = MicroOp::all_in(&completion.value);
    let is_same = |a: MicroOp<'_>, b: MicroOp<'_>| {
        if a.f != b.f || a.key != b.key {
            return false;
        }
        // The completion may supply a value that the invocation could not know.
        a.f == "r" || a.value == b.value || a.value.is_nil()
    };
    match MicroOp::all_in(&invocation.value)
        .find(|invoked| !completed.any(|step| is_same(*invoked, step)))
    {
        Some(missing) => Err(format!(
            "expected the completion to have the micro-operation {} of its invocation",
            visible(missing.to_value())
        )),
        None => Ok(()),
    }
}

/// Applies the user's `--outcome` mappings to the errors of unsuccessful operations, and recognizes
/// the errors that reveal something about the state, such as `not-found`.
pub(crate) fn apply_outcome(event: &mut Event, options: &ReadOptions) {
    let (EventKind::Fail | EventKind::Info, Some(error)) = (event.kind, event.error()) else {
        return;
    };
    let mapped = options.outcomes.get(&code(error)).copied();
    // A standard error code such as `not-found` can make a `fail`, or the `info` of a read, more
    // specific. It does not overrule the `info` of an update, which may have taken effect.
    let refined = || {
        options.outcome(error).filter(|outcome| {
            let had_no_effect = event.kind == EventKind::Fail || is_read(&event.f);
            outcome.is_observation() && !options.literal && had_no_effect
        })
    };
    let Some(outcome) = mapped.or_else(refined).filter(|outcome| *outcome != Outcome::Invoke)
    else {
        return;
    };
    let is_empty_read = outcome == Outcome::NotFound && options.is_read(&event.f);
    let needs_standard_code = outcome.is_observation() && error.as_text() != Some(outcome.name());
    if is_empty_read || needs_standard_code {
        set_outcome(event, outcome, options);
        return;
    }
    if !outcome.is_observation() && error.as_text().and_then(Outcome::named).is_some() {
        // The user says that this error reveals nothing about the state.
        event.details = Details::new(None, event.extra().to_vec());
    }
    event.kind = outcome.kind();
}

fn set_outcome(completion: &mut Event, outcome: Outcome, options: &ReadOptions) {
    if outcome == Outcome::NotFound && options.is_read(&completion.f) {
        (completion.kind, completion.value) = (EventKind::Ok, Value::Nil);
        completion.details = Details::new(None, completion.extra().to_vec());
        completion.add_extra(FOUND, Value::Bool(false));
    } else if outcome.is_observation() {
        completion.kind = EventKind::Fail;
        completion.details = Details::new(Some(outcome.name().into()), completion.extra().to_vec());
    } else {
        completion.kind = outcome.kind();
    }
}
