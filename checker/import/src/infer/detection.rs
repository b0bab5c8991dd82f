//! Detects the model of a history, from the models' declarations.

use std::collections::{BTreeMap, BTreeSet};

use labrys_checker::catalog::{ModelId, declarations};
use labrys_checker::declaration::{
    Argument, DataModel, Declaration, Detection, Function, Keys, Levels, Property,
};
use labrys_checker::model::{ModelError, elements};
use labrys_checker::{CheckError, CheckSpec, Question};
use labrys_history::{EventKind, EventRef, History, MicroOp, Operation, Value};

use super::{unfit, usage};

/// The number of operations per function that a model must be able to interpret.
const SAMPLED: usize = 1_000;

/// Returns the model that the operations imply, or `None` if the one in `spec` is to be used. Looks
/// only at the first `sampled` transactions.
pub(super) fn model(
    history: &History,
    spec: &CheckSpec,
    sampled: usize,
) -> Result<Option<&'static Declaration>, CheckError> {
    let are_transactions = Question::are_transactions(history);
    let has_level = Question::level_of(spec).is_some() || spec.assume.is_some();
    let may_be_replaced =
        |name| ModelId::named(name).is_some_and(|model| model.declaration().has_transactions());
    if are_transactions && has_level && spec.model.as_deref().is_none_or(may_be_replaced) {
        return Ok(Some(data_model(history, sampled)?.declaration()));
    }
    if spec.model.is_some() {
        return Ok(None);
    }
    let limit = if are_transactions { sampled } else { usize::MAX };
    let operations: Vec<Operation<'_>> = history.each_operation().take(limit).collect();
    detect(&operations, history).map(Some)
}

/// Detects the data model with which to check the transactions' isolation level.
fn data_model(history: &History, sampled: usize) -> Result<DataModel, CheckError> {
    DataModel::meant_by(history, sampled).ok_or_else(|| {
        let obstacle = DataModel::obstacle(history)
            .map_or_else(|| "values are not unique".to_owned(), |error| error.to_string());
        CheckError::Usage(format!("the isolation level cannot be checked: {obstacle}"))
    })
}

/// Returns the model that the operations imply. Fails unless a model recognizes their shape, or
/// exactly one fits.
fn detect(
    operations: &[Operation<'_>],
    history: &History,
) -> Result<&'static Declaration, CheckError> {
    if operations.is_empty() {
        return Ok(ModelId::Register.declaration());
    }
    let sample = Sample::of(operations);
    let recognizes = |model: &&Declaration| {
        let Detection::ByShape(has_shape) = model.detection else { return false };
        sample.functions.iter().any(|f| model.function(f).is_some()) && has_shape(operations)
    };
    if let Some(model) = declarations().find(recognizes) {
        return Ok(model);
    }
    let mut nearly = None;
    let mut fitting: Vec<(&'static Declaration, &[&Declaration])> = Vec::new();
    for model in declarations().filter(|model| sample.has_only_functions_of(model)) {
        let Detection::IfItFits { only_if, yields_to } = model.detection else { continue };
        match sample.interpret(model) {
            Ok(()) if only_if(operations) => fitting.push((model, yields_to)),
            Ok(()) => {}
            Err(error) => nearly = nearly.or(Some(error)),
        }
    }
    let fits = |model: &&Declaration| fitting.iter().any(|(other, _)| other == model);
    let preferred = fitting.iter().filter(|(_, yields_to)| !yields_to.iter().any(fits));
    let preferred: Vec<&'static Declaration> = preferred.map(|(model, _)| *model).collect();
    match (preferred.as_slice(), nearly) {
        ([model], _) => Ok(model),
        ([], Some(error)) => unfit(format!(
            "cannot detect the model: {error}. Fix the history, or choose a model with --model"
        )),
        ([], None) => unfit(format!(
            "cannot detect the model: no model supports all of {}. Rename a function with \
             --function NAME=FUNCTION{}",
            sample.functions.join(", "),
            super::own_model::advice(history)
        )),
        (several, _) => {
            let names: Vec<&str> = several.iter().map(|model| model.name).collect();
            usage(format!(
                "{} may be operations on {}. Add --model {}",
                sample.functions.join(" and "),
                names.join(" or "),
                names.join(" or --model ")
            ))
        }
    }
}

/// The type of a value, as far as all formats agree on it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Type {
    Boolean,
    Number,
    Text,
    Map,
    Collection,
    CollectionOfCollections,
}

impl Type {
    /// Returns the types that `value` may have been meant to have.
    fn all_of(value: &Value) -> &'static [Type] {
        let is_collection = |value: &Value| !value.is_nil() && elements(value).is_some();
        match (value, value.as_text(), elements(value)) {
            (Value::Nil, ..) => &[],
            (Value::Bool(_), ..) => &[Type::Boolean],
            (Value::Int(_) | Value::BigInt(_) | Value::Float(_) | Value::Decimal(_), ..) => {
                &[Type::Number]
            }
            (Value::Map(_), ..) => &[Type::Map],
            (_, Some("true" | "false"), _) => &[Type::Text, Type::Boolean],
            (_, Some(text), _) if text.parse::<f64>().is_ok() => &[Type::Text, Type::Number],
            (.., Some([])) => &[Type::Collection, Type::CollectionOfCollections],
            (.., Some(items)) if items.iter().all(is_collection) => {
                &[Type::CollectionOfCollections]
            }
            (.., Some(_)) => &[Type::Collection],
            (.., None) => &[Type::Text],
        }
    }
}

/// Fails if `model` returns values as they were stored, although no result has the type of any
/// stored value.
pub(super) fn refuse_other_types(history: &History, model: &Declaration) -> Result<(), CheckError> {
    use ModelId::{
        Bag, List, ListAppend, PriorityQueue, Queue, RwRegister, Set, SetFull, Stack,
        VersionedRegister,
    };
    let is_among = |models: &[ModelId]| models.iter().any(|other| other.declaration() == model);
    let reads_elements = is_among(&[List, ListAppend, Set, SetFull]);
    let reads_values = model.levels() != Levels::None
        || is_among(&[Bag, PriorityQueue, Queue, RwRegister, Stack, VersionedRegister]);
    if !reads_elements && !reads_values {
        return Ok(());
    }
    let returns_values = |function: &Function| {
        function.names[0] == "txn" || matches!(function.argument, Argument::None | Argument::Key)
    };
    // The loop below ends with the first result that fits, so without any it would see all events.
    if !history.functions().iter().filter_map(|f| model.function(f)).any(returns_values) {
        return Ok(());
    }
    // The first value of each type.
    let mut written = BTreeMap::new();
    let mut read = BTreeMap::new();
    let mut has_several_results = false;
    for (f, value) in history.events().iter().flat_map(|event| values_in(event, model)) {
        let (examples, others, values) = match f {
            "append" if reads_values => return Ok(()),
            "r" if reads_elements => (&mut read, &written, elements(value).unwrap_or_default()),
            "r" => (&mut read, &written, std::slice::from_ref(value)),
            _ => (&mut written, &read, std::slice::from_ref(value)),
        };
        for value in values {
            // Maps are of one type if they have the same fields.
            let entries = if let Value::Map(entries) = value { &entries[..] } else { &[] };
            let fields: BTreeSet<_> = entries.iter().map(|(name, _)| name).collect();
            for kind in Type::all_of(value) {
                let kind = (*kind, fields.clone());
                if others.contains_key(&kind) {
                    return Ok(());
                }
                has_several_results |= *examples.entry(kind).or_insert(value) != value && f == "r";
            }
        }
    }
    let (Some((_, written)), Some(((kind, _), read))) = (written.pop_first(), read.pop_last())
    else {
        return Ok(());
    };
    // One plain value may be the initial one, or stand for absence. `readings` deals with those.
    if matches!(kind, Type::Boolean | Type::Number | Type::Text) && !has_several_results {
        return Ok(());
    }
    unfit(format!(
        "cannot detect the model: values such as {written} are written, but all that are read \
         have another type, such as {read}. Record both in the same form, and call a write that \
         adds to a collection `add` or `append`. To check them as they are, add --model {}",
        model.name
    ))
}

/// Returns the values that an event stores or returns, each with `w`, `append` or `r`.
fn values_in<'h>(event: EventRef<'h>, model: &Declaration) -> Vec<(&'static str, &'h Value)> {
    let (true, Some(function)) = (event.process.is_client(), model.function(event.f)) else {
        return Vec::new();
    };
    let second =
        |pair: &'h Value| if let Some([_, second]) = pair.as_sequence() { second } else { pair };
    let has_key_in_value = model.keys == Keys::InArguments && event.key.is_none();
    let value = if has_key_in_value { second(event.value) } else { event.value };
    match (function.names[0], function.argument, event.kind) {
        ("txn", ..) => {
            let steps = MicroOp::all_in(event.value)
                .filter(|step| step.f != "r" || event.kind == EventKind::Ok);
            steps.map(|step| (step.f, step.value)).collect()
        }
        ("delete", ..) => Vec::new(),
        ("append", _, EventKind::Invoke) => vec![("append", value)],
        ("cas", _, EventKind::Invoke) => vec![("w", second(value))],
        (_, Argument::Value, EventKind::Invoke) => vec![("w", value)],
        // A result may or may not repeat the key.
        (_, Argument::None | Argument::Key, EventKind::Ok) if !value.is_nil() => {
            vec![("r", value), ("r", event.value)]
        }
        _ => Vec::new(),
    }
}

/// The first operations of each function.
pub(super) struct Sample<'h> {
    /// Sorted.
    functions: Vec<&'h str>,
    operations: Vec<Operation<'h>>,
}

impl<'h> Sample<'h> {
    pub fn of(operations: &[Operation<'h>]) -> Sample<'h> {
        let mut by_function: BTreeMap<&str, Vec<Operation<'h>>> = BTreeMap::new();
        for operation in operations {
            let sample = by_function.entry(operation.f()).or_default();
            if sample.len() < SAMPLED {
                sample.push(*operation);
            }
        }
        Sample {
            functions: by_function.keys().copied().collect(),
            operations: by_function.into_values().flatten().collect(),
        }
    }

    pub fn has_only_functions_of(&self, model: &Declaration) -> bool {
        self.functions.iter().all(|f| model.function(f).is_some())
    }

    /// Returns the error of `model` for the first argument or result of the wrong shape. Only the
    /// models of linearizability can tell without a check.
    pub fn interpret(&self, model: &Declaration) -> Result<(), ModelError> {
        match model.property {
            Property::Linearizable { start, .. } => {
                start(&Value::Nil).expect("every model can start from nil").knows(&self.operations)
            }
            Property::Isolation(_) | Property::Workload { .. } => Ok(()),
        }
    }
}
