//! Detects the model of a history, from the models' declarations.

use std::collections::BTreeMap;

use labrys_history::{EventKind, History, Operation, Step, Value, is_read};

use crate::builtin::catalog::{ModelId, declarations};
use crate::builtin::declaration::{DataModel, Declaration, Detection, Levels, Property};
use crate::types::checker::CheckError;
use crate::types::model::{ModelChoiceError, ModelError};

/// The number of operations per function that a model must be able to interpret.
const SAMPLED: usize = 1_000;

/// Returns the model that the operations imply.
///
/// # Errors
/// Fails unless a model recognizes their shape, or exactly one fits.
pub(super) fn detect(operations: &[Operation<'_>]) -> Result<&'static Declaration, ModelChoiceError> {
    if operations.is_empty() {
        return Ok(ModelId::Register.declaration());
    }
    let recognizes = |model: &&Declaration| matches!(model.detection, Detection::ByShape(has_shape) if has_shape(operations));
    if let Some(model) = declarations().find(recognizes) {
        return Ok(model);
    }
    let sample = Sample::of(operations);
    let mut nearly = None;
    let mut fitting: Vec<(&'static Declaration, &[&Declaration])> = Vec::new();
    for model in declarations().filter(|model| sample.has_only_functions_of(model)) {
        let Detection::IfItFits { only_if, yields_to } = model.detection else { continue };
        match sample.interpret(model) {
            Ok(()) if only_if(operations) => fitting.push((model, yields_to)),
            Ok(()) => {}
            Err(error) => nearly = nearly.or(Some(Box::new(error))),
        }
    }
    let fits = |model: &&Declaration| fitting.iter().any(|(other, _)| other == model);
    let preferred = fitting.iter().filter(|(_, yields_to)| !yields_to.iter().any(fits));
    let preferred: Vec<&'static Declaration> = preferred.map(|(model, _)| *model).collect();
    let functions = sample.functions.iter().map(|&f| f.to_owned()).collect();
    match preferred.as_slice() {
        [] => Err(ModelChoiceError::NoneMatches { functions, nearly }),
        [model] => Ok(model),
        _ => Err(ModelChoiceError::SeveralMatch {
            functions,
            models: preferred.iter().map(|model| model.name).collect(),
        }),
    }
}

/// Fails if `model` has registers, although only single values are written and only collections are read.
pub(super) fn refuse_other_types(history: &History, model: &Declaration) -> Result<(), CheckError> {
    if model.levels() == Levels::None && model != DataModel::RwRegister.declaration() {
        return Ok(());
    }
    let (mut written, mut read) = (None, None);
    for event in history.events().iter().filter(|event| event.process.is_client()) {
        let steps = Step::all_in(&event.value).map(|step| (step.f, step.value));
        for (f, value) in steps.chain((&*event.f != "txn").then_some((&*event.f, &event.value))) {
            let value = if let ("cas", Some([_, new])) = (f, value.as_sequence()) { new } else { value };
            let is_collection =
                matches!(value, Value::Vector(_) | Value::List(_) | Value::Set(_) | Value::Map(_));
            match (is_read(f), is_collection) {
                _ if value.is_nil() || is_read(f) && event.kind != EventKind::Ok => {}
                (true, true) => read = read.or(Some(value)),
                (false, false) if f != "append" => written = written.or(Some(value)),
                _ => return Ok(()),
            }
        }
    }
    let (Some(written), Some(read)) = (written, read) else { return Ok(()) };
    super::usage(format!(
        "cannot detect the model: writes have single values such as {written}, but reads return collections such as {read}. \
         If a write adds to a collection, call it `add` or `append`. If it replaces the value, add --model {}",
        model.name
    ))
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

    /// Returns the error of `model` for the first argument or result of the wrong shape. Only the models of linearizability can tell
    /// without a check.
    pub fn interpret(&self, model: &Declaration) -> Result<(), ModelError> {
        match model.property {
            Property::Linearizable { start, .. } => {
                start(&Value::Nil).expect("every model can start from nil").knows(&self.operations)
            }
            Property::Isolation(_) | Property::Workload { .. } => Ok(()),
        }
    }
}
