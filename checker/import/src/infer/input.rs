//! Refuses histories with parts that the chosen model would silently ignore, according to its
//! declaration. The file readers do the same for fields that no model reads. O(n).

use std::collections::{BTreeMap, BTreeSet};

use labrys_checker::CheckError;
use labrys_checker::catalog::declarations;
use labrys_checker::declaration::{
    Argument, Declaration, Detection, Function, Keys, Mode, Property, Returns, Time, is_field,
};
use labrys_checker::invariants::Available;
use labrys_checker::models::field_in;
use labrys_checker::{CheckSpec, is_run};
use labrys_history::{
    Completion, History, Operation, Outcome, Part, Process, Refusal, Remedy, Value, argument, code,
};

use super::detection::Sample;
use super::usage;

pub(super) fn validate(
    history: &History,
    spec: &CheckSpec,
    model: &Declaration,
) -> Result<(), CheckError> {
    let untimed = history.source().untimed;
    let name = model.name;
    if untimed > 0 && Available::from(spec.availability).is_limited() {
        return usage(format!(
            "{untimed} events have no time, so availability cannot be measured. Remove the \
             availability limits, e.g. --max-outage"
        ));
    }
    if untimed > 0 && matches!(model.time, Time::Durations(_)) {
        return usage(format!(
            "{untimed} events have no time, but the model {name} needs times to check how long \
             things last"
        ));
    }
    if let Some(field) = spec.read.ignore_fields.iter().find(|field| model.reads_field(field)) {
        return usage(format!(
            "--ignore-field {field} does nothing: the model {name} reads that field. Remove the \
             option"
        ));
    }
    if is_run(history, spec) {
        return Ok(());
    }
    if spec.availability.max_recovery_ms.is_some()
        && history.named(Process::NEMESIS).next().is_none()
    {
        return usage(
            "--max-recovery does nothing: the history has no faults. Remove it, or use \
             --max-outage",
        );
    }
    if let Some(error) = missing_part(history, model).or_else(|| possible_total(history, model)) {
        return Err(error);
    }
    let keyed = if history.has_keys() {
        history.each_operation().find(|operation| operation.key().is_some())
    } else {
        None
    };
    let reads_other_fields = |other: &&Declaration| {
        matches!(other.property, Property::Linearizable { .. })
            && !other.fields.is_empty()
            && *other != model
    };
    let foreign: Vec<&Declaration> = declarations().filter(reads_other_fields).collect();
    for operation in history.each_operation() {
        let operation = &operation;
        let problem = missing_key(operation, keyed.as_ref(), model)
            .or_else(|| unclear_final(operation))
            .or_else(|| late_argument(operation, model))
            .or_else(|| misplaced_field(operation, model))
            .or_else(|| ignored_field(operation, &foreign, spec, model))
            .map(Refusal::from)
            .or_else(|| ambiguous_failure(operation))
            .or_else(|| {
                Some(Ignored::in_operation(operation, model)?.refusal(
                    operation,
                    model,
                    &history.operations(),
                ))
            });
        if let Some(problem) = problem {
            return Err(error_in(operation, problem));
        }
    }
    let has_flags = model.keys == Keys::InField
        || model.functions.iter().any(|function| function.result == Returns::Boolean);
    if has_flags { refuse_omitted_false(history, model) } else { Ok(()) }
}

/// Fails if the file lacks an argument or a result that a built-in model would ask for, even after
/// some functions have been renamed.
///
/// # Errors
/// Names the first such record.
pub fn require_parts(history: &History) -> Result<(), CheckError> {
    require_parts_of_fitting_models(history)?;
    if let Some(error) = fitting_models(history).find_map(|model| possible_total(history, model)) {
        return Err(error);
    }
    for (offset, f, part) in &history.source().missing {
        let functions: Vec<_> = declarations().filter_map(|model| model.function(f)).collect();
        if !functions.is_empty()
            && functions.iter().all(|function| function.requires.contains(part))
        {
            return Err(lacks(*offset, f, *part));
        }
    }
    Ok(())
}

/// Fails if the file lacks an argument or a result, and no built-in model with all its functions
/// can do without.
pub(super) fn require_parts_of_fitting_models(history: &History) -> Result<(), CheckError> {
    let errors: Option<Vec<CheckError>> =
        fitting_models(history).map(|model| missing_part(history, model)).collect();
    errors.and_then(|mut errors| errors.pop()).map_or(Ok(()), Err)
}

/// Returns the built-in models that have all functions of `history`.
fn fitting_models(history: &History) -> impl Iterator<Item = &'static Declaration> {
    let sample = Sample::of(&history.operations());
    declarations().filter(move |model| sample.has_only_functions_of(model))
}

fn missing_part(history: &History, model: &Declaration) -> Option<CheckError> {
    let mut missing = history.source().missing.iter();
    let (offset, f, part) = missing.find(|(_, f, part)| {
        model.function(f).is_some_and(|function| function.requires.contains(part))
    })?;
    Some(lacks(*offset, f, *part))
}

fn lacks(offset: usize, f: &str, part: Part) -> CheckError {
    let message = match part {
        Part::Argument => format!("this {f} has no `value`"),
        Part::Result => {
            format!(
                "this {f} has succeeded, but has no `result`. Record it, as null if there is none"
            )
        }
    };
    CheckError::Record { message, offset: Some(offset), event: None, remedies: Vec::new() }
}

/// Returns the variant of the function `f` that returns the new value, if `model` has one.
fn and_get(f: &str, model: &Declaration) -> Option<Remedy> {
    let variant = format!("{f}-and-get");
    model.function(&variant)?;
    Some(Remedy::Function(f.into(), variant.into()))
}

/// Returns an error if a `result` that may be a counter's new value equals the argument. It would
/// pass for an acknowledgement, so a counter that is stuck would go unnoticed.
fn possible_total(history: &History, model: &Declaration) -> Option<CheckError> {
    history.source().repeated_numbers.iter().find_map(|(offset, f)| {
        let remedy = and_get(f, model)?;
        let message = format!(
            "this {f} returned its own argument. If it returns nothing, record null as the \
             result. If that number is the counter's new value, add {}",
            remedy.argument()
        );
        let remedies = vec![remedy];
        Some(CheckError::Record { message, offset: Some(*offset), event: None, remedies })
    })
}

fn error_in(operation: &Operation<'_>, Refusal { message, remedy }: Refusal) -> CheckError {
    let index = operation.invoke_index();
    CheckError::Record {
        message: format!("event {index}: {message}"),
        offset: None,
        event: Some(index),
        remedies: remedy.into_iter().collect(),
    }
}

/// Returns an error message if `operation` has no key although the operation `keyed` has one.
/// Without this error, `operation` would be checked against a separate object, which no keyed
/// operation touches.
fn missing_key(
    operation: &Operation<'_>,
    keyed: Option<&Operation<'_>>,
    model: &Declaration,
) -> Option<String> {
    let needs_key = match model.keys {
        Keys::Independent => true,
        Keys::InArguments => operation.value().is_nil(),
        Keys::InField => false,
    };
    if operation.key().is_some() || !needs_key {
        return None;
    }
    // A read without a result constrains nothing.
    if model.reads_state(operation.f()) && !operation.is_ok() {
        return None;
    }
    let keyed = keyed?;
    Some(format!(
        "this {} has no key, but the {} at event {} has one. Record the key of every operation",
        operation.f(),
        keyed.f(),
        keyed.invoke_index()
    ))
}

fn unclear_final(operation: &Operation<'_>) -> Option<String> {
    let value = field_in(operation.fields(), "final").or(field_in(operation.fields(), "final?"))?;
    (!matches!(value, Value::Bool(_)))
        .then(|| format!("expected true or false as `final`, found {value}"))
}

fn ambiguous_failure(operation: &Operation<'_>) -> Option<Refusal> {
    if !operation.has_failed() || operation.f() != "txn" {
        return None;
    }
    (operation.error()?.as_text() == Some(Outcome::NotFound.name())).then(|| {
        let message = "this transaction failed with not-found, which does not say which key was \
            absent. Record a read of null, or add --outcome not-found=fail";
        let remedy = Remedy::Outcome(Outcome::NotFound.name().into(), Some(Outcome::Fail));
        Refusal { message: message.to_owned(), remedy: Some(remedy) }
    })
}

/// Returns an error message if `operation` has a field that changes its meaning for one of the
/// models `others`. A history that was converted, or built in memory, can have any field.
fn ignored_field(
    operation: &Operation<'_>,
    others: &[&Declaration],
    spec: &CheckSpec,
    model: &Declaration,
) -> Option<String> {
    let ignored = &spec.read.ignore_fields;
    operation.fields().iter().chain(operation.result_fields()).find_map(|(field, value)| {
        let other = others
            .iter()
            .find(|other| other.reads_field(field) && other.function(operation.f()).is_some())?;
        let is_ignored = value.is_nil() || ignored.contains(&**field) || ignored.contains("*");
        (!is_ignored).then(|| {
            format!(
                "this {} has the field `{field}`, which the model {} would ignore. To check it, \
                 add --model {}. If it is only metadata, add {}",
                operation.f(),
                model.name,
                other.name,
                argument("ignore-field", field)
            )
        })
    })
}

/// Returns an error message if the model would take an operation with an unknown outcome for one
/// without an argument, although its completion has a value. A keyword there is an error code.
fn late_argument(operation: &Operation<'_>, model: &Declaration) -> Option<String> {
    let Completion::Info { value, .. } = operation.completion() else { return None };
    let is_late = operation.value().is_nil() && !matches!(value, Value::Nil | Value::Keyword(_));
    (is_late && model.function(operation.f())?.argument == Argument::Value).then(|| {
        format!(
            "only the completion of this {} has the value {value}. If that is its argument, \
             record it in the invocation",
            operation.f()
        )
    })
}

/// Returns an error message if `operation` has one of the model's fields twice, or where the model
/// does not read it: in another function, or in the other event. Either event may repeat a field of
/// the other.
fn misplaced_field(operation: &Operation<'_>, model: &Declaration) -> Option<String> {
    if model.fields.is_empty() || !matches!(model.property, Property::Linearizable { .. }) {
        return None;
    }
    let f = operation.f();
    let function = model.function(operation.f())?;
    let invocation = ("invocation", operation.fields(), function.given);
    let completion = ("completion", operation.result_fields(), function.returned);
    for ((side, fields, read), (_, opposite, read_opposite)) in
        [(invocation, completion), (completion, invocation)]
    {
        for (written, value) in fields {
            let Some(name) = model.fields.iter().find(|name| is_field(written, name)) else {
                continue;
            };
            if fields.iter().any(|(twin, other)| is_field(twin, name) && other != value) {
                return Some(format!(
                    "the {side} of this {f} has two different values for the field `{name}`"
                ));
            }
            let repeated = field_in(opposite, name);
            // Go writes 0 for a field that is not set, but a condition that only the completion has
            // can be 0 too.
            let is_unset_number =
                *value == Value::Int(0) && (repeated.is_some() || !function.given.contains(name));
            let is_unset =
                field_in(fields, name).is_none() || *value == Value::Bool(false) || is_unset_number;
            let is_repeated = read_opposite.contains(name)
                && (repeated == Some(value) || operation.completed_at().is_none());
            if !(read.contains(name) || is_unset || is_repeated) {
                return Some(format!(
                    "the {side} of this {f} has the field `{written}`, which the model {} does \
                     not read there. If it means another of the model's fields, map it with \
                     --field. Otherwise leave it out, or write a model of your own \
                     (docs/models.md)",
                    model.name
                ));
            }
        }
    }
    None
}

/// Returns whether `result` only acknowledges `operation`.
pub(super) fn says_nothing(operation: &Operation<'_>, result: &Value) -> bool {
    result.is_nil()
        || result == operation.value()
        || result.as_text().is_some_and(|text| text.eq_ignore_ascii_case("ok"))
}

/// Fails if some updates return `true` and the others nothing, as when Go's `omitempty` or Protocol
/// Buffers leave out `false`.
fn refuse_omitted_false(history: &History, model: &Declaration) -> Result<(), CheckError> {
    let mut has_true = false;
    let mut with_false = BTreeSet::new();
    let mut silent = BTreeMap::new();
    for operation in history.each_operation() {
        let f = operation.f();
        // A delete of a range may count the keys.
        let says_whether =
            model.function(f).is_some_and(|function| function.result == Returns::Boolean)
                || f == "delete" && model.keys == Keys::InField;
        let (true, Some(value)) = (says_whether, operation.result()) else {
            continue;
        };
        if says_nothing(&operation, value) {
            silent.entry(f).or_insert(operation);
        } else if matches!(value, Value::Bool(true) | Value::Int(1..)) {
            has_true = true;
        } else {
            with_false.insert(f);
        }
    }
    let Some(silent) =
        silent.values().find(|operation| has_true && !with_false.contains(operation.f()))
    else {
        return Ok(());
    };
    let message = format!(
        "this {} has no result, while other updates say that they changed something, so a false \
         or a 0 may have been omitted. Record the result of every update, or of none",
        silent.f()
    );
    Err(error_in(silent, message.into()))
}

/// A part of an operation that a model would ignore.
enum Ignored<'h> {
    Argument(&'h Value),
    Result(&'h Value),
}

impl<'h> Ignored<'h> {
    /// Returns the part of `operation` that `model` would ignore. An unknown function is left to
    /// the model to report.
    fn in_operation(operation: &Operation<'h>, model: &Declaration) -> Option<Ignored<'h>> {
        let function = model.function(operation.f())?;
        if !reads_argument(function, operation) {
            return Some(Ignored::Argument(operation.value()));
        }
        let result = operation.result()?;
        let says_nothing = || says_nothing(operation, result);
        let is_read = match function.result {
            Returns::Nothing => says_nothing(),
            Returns::Acknowledgement => says_nothing() || *result == Value::Bool(true),
            Returns::Boolean => says_nothing() || matches!(result, Value::Bool(_)),
            Returns::Value => true,
        };
        (!is_read).then_some(Ignored::Result(result))
    }

    fn refusal(
        &self,
        operation: &Operation<'_>,
        model: &Declaration,
        operations: &[Operation<'_>],
    ) -> Refusal {
        let f = operation.f();
        let name = model.name;
        let other = other_model(operations)
            .map(|other| format!(" The model {other} reads it: add --model {other}."))
            .unwrap_or_default();
        let remedy = match self {
            Ignored::Argument(_) => None,
            Ignored::Result(value) if f == "cas" => Some(Remedy::Outcome(code(value).into(), None)),
            Ignored::Result(_) => and_get(f, model),
        };
        let is_boolean_word = |text: &str| labrys_history::BOOLEAN_WORDS.contains(&text);
        let other = match self {
            Ignored::Result(value) if value.as_text().is_some_and(is_boolean_word) => format!(
                " It is a text: spreadsheets and Python write a boolean so. Write true and false \
                 in lower case.{other}"
            ),
            Ignored::Result(_) | Ignored::Argument(_) => other,
        };
        let message = match self {
            Ignored::Argument(value) => format!(
                "this {f} has the argument {value}, which the model {name} would ignore.{other} \
                 If it is what was returned, record it as `result`. If it names the object, \
                 record it as the operation's `key`. Otherwise write a model of your own \
                 (docs/models.md)"
            ),
            Ignored::Result(value) if and_get(f, model).is_some() => {
                format!(
                    "{f} returned {value}. If that is the counter's new value, add --function \
                     {f}={f}-and-get"
                )
            }
            Ignored::Result(value) if f == "cas" => format!(
                "cas returned {value}, which the model {name} would ignore.{other} If it means \
                 that the key did not hold the expected value, add {} (`fail` would leave that \
                 unchecked). If it means success, add {}",
                argument("outcome", &format!("{}=precondition-failed", code(value))),
                argument("outcome", &format!("{}=ok", code(value)))
            ),
            Ignored::Result(value) if f == "delete" => {
                format!(
                    "delete returned {value}, which the model {name} would ignore. To check it, \
                     add --model versioned-register"
                )
            }
            Ignored::Result(value) => format!(
                "{f} returned {value}, which the model {name} would ignore.{other} If it is an \
                 outcome, map it with --outcome: a false condition is precondition-failed, not \
                 fail. Otherwise record it in a form that a built-in model reads, or write a \
                 model of your own (docs/models.md)"
            ),
        };
        Refusal { message, remedy }
    }
}

/// Returns whether the model reads all that the argument of `operation` says.
fn reads_argument(function: &Function, operation: &Operation<'_>) -> bool {
    let argument = operation.value();
    // Go programs and CSV files write the empty string for an argument that is not set.
    let is_missing =
        argument.is_nil() || argument.as_text() == Some("") || operation.key() == Some(argument);
    // Knossos copies the result of a read to its invocation. Without a result, a read constrains
    // nothing. The argument of a delete would be a condition.
    let is_result = || {
        function.result == Returns::Value
            && function.mode != Mode::Write
            && operation.result().is_none_or(|result| result == argument)
    };
    match function.argument {
        Argument::None => is_missing || is_result(),
        Argument::Key => is_missing || operation.key().is_none() || is_result(),
        Argument::Fields(known) => match argument {
            Value::Map(fields) => fields
                .iter()
                .all(|(name, _)| name.as_name().is_some_and(|name| known.contains(&name))),
            _ => is_missing,
        },
        Argument::Value => true,
    }
}

/// Returns the name of the only model that detection considers and that reads every argument and
/// result of `operations`.
fn other_model(operations: &[Operation<'_>]) -> Option<&'static str> {
    let sample = Sample::of(operations);
    let reads_all = |model: &&Declaration| {
        matches!(model.detection, Detection::IfItFits { .. })
            && sample.has_only_functions_of(model)
            && sample.interpret(model).is_ok()
            && operations.iter().all(|operation| Ignored::in_operation(operation, model).is_none())
    };
    let mut models = declarations().filter(reads_all);
    let model = models.next()?;
    models.next().is_none().then_some(model.name)
}
