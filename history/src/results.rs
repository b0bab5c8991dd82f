//! Tells arguments from results, by how the whole file records each function. O(n).
//!
//! | if some successful operation of a function | then one that lacks this |
//! | --- | --- |
//! | has a `result` | returned nothing: its `value` is only the argument |
//! | has its argument only in the completion | is refused if it may have taken effect, because its argument is unknown |
//! | is acknowledged with `"ok"` or `true` | needs `--outcome null=…`: Redis answers null if `SET NX` wrote nothing |
//!
//! A file that has no [place](Places) for arguments or results has not recorded them, so they are not taken for nil.

use rustc_hash::{FxHashMap, FxHashSet};

use crate::diagnostic::{Diagnostic, visible};
use crate::drain::operations;
use crate::functions::{is_transaction, is_update, needs_argument, only_returns, stores_argument};
use crate::history::is_invocation;
use crate::normalize::{FOUND, set_outcome};
use crate::order::RawEvents;
use crate::proposal::{Need, Proposal};
use crate::{Details, Event, EventKind, Outcome, ReadOptions, Text, Value, code};

/// Extra field of a completion whose record has a `result`. It holds the record's `value`, until [`separate`] removes it.
pub(crate) const ARGUMENT: &str = "labrys-argument";

/// The code under which `--outcome` maps a missing acknowledgement.
const NULL: &str = "null";

/// What a file has a field or a column for, even if that only ever holds null.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Places {
    pub(crate) argument: bool,
    pub(crate) result: bool,
    /// The two halves of the argument of a `cas`, if they are separate fields.
    pub(crate) expected: bool,
    pub(crate) new: bool,
}

impl Places {
    pub(crate) const BOTH: Places = Places { argument: true, result: true, expected: false, new: false };

    pub(crate) fn extend(&mut self, other: Places) {
        self.argument |= other.argument;
        self.result |= other.result;
        self.expected |= other.expected;
        self.new |= other.new;
    }
}

/// Fails if a function needs an argument, and none of its events has one.
pub(crate) fn require_arguments(raw: &RawEvents) -> Result<(), Diagnostic> {
    let invocations = || raw.events.iter().enumerate().filter(|(_, event)| is_invocation(event));
    let with_arguments: FxHashSet<&Text> =
        invocations().filter(|(_, event)| !event.value.is_nil()).map(|(_, event)| &event.f).collect();
    match invocations().find(|(_, event)| needs_argument(&event.f) && !with_arguments.contains(&event.f)) {
        Some((position, Event { f, .. })) => {
            Err(raw.error_at(position, format!("expected the `value` of this {}", visible(f))))
        }
        None => Ok(()),
    }
}

/// Gives the user's outcome to the successful operations of each function that should return something and never does. If the user gave
/// none, returns that need and the position of the first such completion.
pub(crate) fn settle_unrecorded(events: &mut [Event], options: &ReadOptions) -> Option<(Need, usize)> {
    let (mut with_results, mut silent) = (FxHashSet::default(), Vec::new());
    for (invoked, completed) in operations(events, |event| event.process.is_client()) {
        let Some(completed) = completed.filter(|&at| events[at].kind == EventKind::Ok) else { continue };
        let Event { f, value: argument, .. } = &events[invoked];
        if !events[completed].value.is_nil() {
            with_results.insert(f.clone());
        } else if events[completed].field(FOUND).is_none()
            && (only_returns(f) || matches!(&**f, "list" | "remove") && argument.is_nil())
        {
            silent.push(completed);
        }
    }
    silent.retain(|&completed| !with_results.contains(&events[completed].f));
    for completed in silent {
        let Some(outcome) = outcome_of_null(options) else {
            let f = visible(&events[completed].f);
            let problem = format!(
                "no {f} has a `result`, so the file does not say whether they returned nothing. Record it, as null if there is none"
            );
            return Some((need_for_null(problem, &[Outcome::Ok, Outcome::Info]), completed));
        };
        set_outcome(&mut events[completed], outcome);
    }
    None
}

/// Applies `--outcome F:RESULT=…`. Without it, a result that is the code of a failure, and that no operation has as an argument, may be
/// either an outcome or a value: returns that need and the position of the completion.
pub(crate) fn settle_codes(events: &mut [Event], options: &ReadOptions) -> Option<(Need, usize)> {
    let standard = |result: &Value| match result {
        Value::String(text) if text.starts_with(char::is_alphabetic) => Outcome::of_code(text),
        _ => None,
    };
    if options.outcomes.is_empty() && events.iter().all(|event| standard(&event.value).is_none()) {
        return None;
    }
    let operations = operations(events, |event| event.process.is_client());
    let mut arguments = FxHashSet::default();
    for argument in operations.iter().map(|&(invoked, _)| &events[invoked].value) {
        arguments.extend(argument.as_sequence().unwrap_or(std::slice::from_ref(argument)).iter().cloned());
    }
    for (invoked, completed) in operations {
        let Some(completed) = completed.filter(|&at| events[at].kind == EventKind::Ok) else { continue };
        let (f, result) = (&events[invoked].f, &events[completed].value);
        if result.as_sequence().is_some() || matches!(result, Value::Map(_)) {
            continue;
        }
        let own = format!("{f}:{}", code(result));
        let is_failure =
            |outcome: &&Outcome| !matches!(outcome, Outcome::Invoke | Outcome::Return | Outcome::Ok);
        if let Some(outcome) = options.outcomes.get(&own) {
            if is_failure(&outcome) {
                events[completed].value = events[invoked].value.clone();
                set_outcome(&mut events[completed], *outcome);
            }
        } else if let Some(outcome) =
            options.outcomes.get(&code(result)).or(standard(result).as_ref()).filter(is_failure)
            && !is_update(f)
            && !arguments.contains(result)
        {
            let problem = format!(
                "this {} returned {}, which may be an outcome or a value",
                visible(f),
                visible(result)
            );
            let meanings = [*outcome, Outcome::Ok].map(|outcome| Proposal::Outcome(own.clone(), outcome));
            return Some((Need::new(problem, meanings), completed));
        }
    }
    None
}

fn outcome_of_null(options: &ReadOptions) -> Option<Outcome> {
    options.outcomes.get(NULL).copied().filter(|outcome| *outcome != Outcome::Invoke)
}

fn need_for_null(problem: String, outcomes: &[Outcome]) -> Need {
    Need::new(problem, outcomes.iter().map(|outcome| Proposal::Outcome(NULL.to_owned(), *outcome)))
}

fn is_empty(value: &Value) -> bool {
    value.is_nil() || value.as_text() == Some("")
}

pub(crate) fn says_ok(value: &Value) -> bool {
    value.as_text().is_some_and(|text| text.eq_ignore_ascii_case("ok"))
}

/// Removes the extra fields of `event` whose names pass `is_removed`.
pub(crate) fn remove_fields(event: &mut Event, is_removed: impl Fn(&str) -> bool) {
    if event.extra().iter().any(|(name, _)| is_removed(name)) {
        let rest = event.extra().iter().filter(|(name, _)| !is_removed(name)).cloned().collect();
        event.details = Details::new(event.error().cloned(), rest);
    }
}

/// Returns a need, and the position of the completion, if an update returned its argument although another returned nothing. Such a
/// result is no echo: it may be the previous value. Must run before [`separate`].
pub(crate) fn find_false_echo(events: &[Event], options: &ReadOptions) -> Option<(Need, usize)> {
    let mut first = FxHashMap::default();
    for (invoked, completed) in operations(events, |event| event.process.is_client()) {
        let Some(completed) = completed.filter(|&at| events[at].kind == EventKind::Ok) else { continue };
        let (Event { f, value: argument, .. }, completion) = (&events[invoked], &events[completed]);
        let is_echo = completion.value == *argument;
        if !stores_argument(f) || is_empty(argument) || !(is_echo || is_empty(&completion.value)) {
            continue;
        }
        // An echo in `result` is the greatest shape.
        let shape = (is_echo, is_echo && completion.field(ARGUMENT).is_some());
        let earlier = *first.entry(f).or_insert((shape, completed));
        let (_, position) = earlier.max((shape, completed));
        let result = &events[position].value;
        if shape != earlier.0
            && !options.ignore_fields.contains(&format!("{f}:result"))
            && options.outcomes.get(&code(result)) != Some(&Outcome::Ok)
        {
            let problem = format!(
                "this {f} returned its argument {}, but another returned nothing, so it may be the previous value",
                visible(result)
            );
            return Some((Need::new(problem, [Proposal::Ignore(format!("{f}:result"))]), position));
        }
    }
    None
}

/// Puts each argument into its invocation, and takes it out of a completion in which it would pass for a result.
pub(crate) fn separate(raw: &mut RawEvents) -> Result<(), Diagnostic> {
    let operations = operations(&raw.events, |event| event.process.is_client());
    let (mut with_results, mut with_late_arguments) = (FxHashSet::default(), FxHashSet::default());
    for &(invoked, completed) in &operations {
        let Some(completed) = completed else { continue };
        let (invocation, completion) = (&raw.events[invoked], &raw.events[completed]);
        if completion.kind == EventKind::Ok && completion.field(ARGUMENT).is_some() {
            with_results.insert(invocation.f.clone());
        }
        if completion.kind == EventKind::Ok && late_argument(invocation, completion).is_some() {
            with_late_arguments.insert(invocation.f.clone());
        }
    }
    for (invoked, completed) in operations {
        let invocation = &raw.events[invoked];
        let (f, completion) = (invocation.f.clone(), completed.map(|completed| &raw.events[completed]));
        if invocation.value.is_nil() && with_late_arguments.contains(&f) {
            if let Some(argument) = completion.and_then(|completion| late_argument(invocation, completion)) {
                raw.events[invoked].value = argument.clone();
            } else if completion.is_none_or(|completion| completion.kind == EventKind::Info) {
                let message = format!(
                    "expected the argument of this {}, which may have taken effect. Record it in the invocation",
                    visible(&f)
                );
                return Err(raw.error_at(invoked, message));
            }
        }
        let Some(completed) = completed else { continue };
        let (before, after) = raw.events.split_at_mut(completed);
        let (invocation, completion) = (&mut before[invoked], &mut after[0]);
        if let Some(argument) = argument_beside_result(invocation, completion) {
            if !is_empty(argument) && *argument != invocation.value && *argument != completion.value {
                let message = format!(
                    "expected the `value` of the invocation ({}) beside the result, found {}",
                    visible(&invocation.value),
                    visible(argument)
                );
                return Err(raw.error_at(completed, message));
            }
        } else if completion.kind == EventKind::Ok
            && with_results.contains(&f)
            && !(is_update(&f) || is_transaction(&completion.value))
            && (invocation.value.is_nil() || invocation.value == completion.value)
        {
            invocation.value = std::mem::take(&mut completion.value);
        }
    }
    raw.events.iter_mut().for_each(|event| remove_fields(event, |name| name == ARGUMENT));
    Ok(())
}

/// Returns the `value` of a completion that has a `result` too, without the key if that was split off.
fn argument_beside_result<'e>(invocation: &'e Event, completion: &'e Event) -> Option<&'e Value> {
    let argument = completion.field(ARGUMENT)?;
    Some(match argument.as_sequence() {
        _ if *argument == invocation.value => argument,
        Some([key, value]) if invocation.key.as_ref() == Some(key) => value,
        Some([key, rest @ ..])
            if invocation.key.as_ref() == Some(key) && invocation.value.as_sequence() == Some(rest) =>
        {
            &invocation.value
        }
        _ => argument,
    })
}

/// Returns the argument of an operation, if only its completion has it.
fn late_argument<'e>(invocation: &'e Event, completion: &'e Event) -> Option<&'e Value> {
    let (f, value) = (&*invocation.f, &completion.value);
    if !invocation.value.is_nil() || only_returns(f) {
        return None;
    }
    // Old versions of Jepsen put an error such as `:timed-out` in the place of the value.
    let is_error = completion.kind != EventKind::Ok && matches!(value, Value::Keyword(_));
    let is_argument = stores_argument(f) || f == "add" && !matches!(value, Value::Bool(_));
    let argument = argument_beside_result(invocation, completion)
        .or((is_argument && !is_error && !says_ok(value)).then_some(value))?;
    (!argument.is_nil()).then_some(argument)
}

/// Gives the user's outcome to each update that returned nothing, although one like it was acknowledged. If the user gave none, returns
/// that need and the position of the first such completion.
pub(crate) fn settle_unacknowledged(events: &mut [Event], options: &ReadOptions) -> Option<(Need, usize)> {
    // A conditional write may be acknowledged although a plain one is not.
    let fields = |event: &Event| -> Vec<Text> {
        let read = event.extra().iter().filter(|(name, value)| {
            options.model_reads(name) && !is_empty(value) && *value != Value::Bool(false)
        });
        read.map(|(name, _)| name.clone()).collect()
    };
    let (mut acknowledged, mut silent) = (FxHashSet::default(), Vec::new());
    for (invoked, completed) in operations(events, |event| event.process.is_client()) {
        let Some(completed) = completed else { continue };
        let (Event { f, value: argument, .. }, Event { kind, value, .. }) =
            (&events[invoked], &events[completed]);
        if *kind != EventKind::Ok || !(stores_argument(f) || matches!(&**f, "create" | "acquire")) {
            continue;
        }
        let is_acknowledgement =
            says_ok(value) || *value == Value::Bool(true) || &**f == "acquire" && value.as_int().is_some();
        if is_acknowledgement && value != argument {
            acknowledged.insert((f.clone(), fields(&events[invoked])));
        } else if is_empty(value) || value == argument && !is_acknowledgement {
            silent.push((invoked, completed));
        }
    }
    acknowledged.retain(|(f, _)| !options.ignore_fields.contains(&format!("{f}:result")));
    for (invoked, completed) in silent {
        let invocation = &events[invoked];
        let is_alike = |(f, others): &(Text, Vec<Text>)| {
            *f == invocation.f && others.iter().all(|name| fields(invocation).contains(name))
        };
        if !acknowledged.iter().any(is_alike) {
            continue;
        }
        let Some(outcome) = outcome_of_null(options) else {
            let problem =
                format!("this {} returned nothing, although others were acknowledged", invocation.f);
            let meanings =
                [Outcome::Ok, Outcome::PreconditionFailed, Outcome::NotFound, Outcome::Fail, Outcome::Info];
            return Some((need_for_null(problem, &meanings), completed));
        };
        set_outcome(&mut events[completed], outcome);
    }
    None
}
