//! [`Question`]: the model and the property to check, resolved from a `CheckSpec`.

use std::collections::BTreeMap;
use std::sync::Arc;

use labrys_history::{History, MicroOp, Operation, Value, argument, read_value};
use labrys_sort::InsertAll as _;
use rustc_hash::FxHashMap;

use super::{CheckConfig, CheckSpec, is_run, rewrite, usage};
use crate::builtin::catalog::{ModelId, declarations};
use crate::builtin::declaration::{
    self, Clients, DataModel, Declaration, Inference, InitialValue, Keys, Levels, Time,
};
use crate::builtin::inference::EarlierState;
use crate::builtin::transactions::consistency::Level;
use crate::builtin::transactions::sessions::{Guarantee, Sessions};
use crate::builtin::transactions::{AnomaliesFirst, Assumption, Isolation};
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::initial::Initial;
use crate::types::spec::Compare;
use crate::types::verdict::{CheckVerdict, Evidence, Verdict};

/// The default consistency level for operations that are not transactions.
const LINEARIZABLE: &str = "linearizable";

/// Returns the names that [`CheckSpec::model`] accepts.
pub fn model_names() -> impl Iterator<Item = &'static str> {
    ModelId::ALL.into_iter().map(ModelId::name)
}

/// Returns the extra fields that a built-in model reads.
#[must_use]
pub fn fields_of(model: &str) -> &'static [&'static str] {
    ModelId::named(model).map_or(&[], |model| model.declaration().fields)
}

/// Returns the built-in models that read the field `name`, which is spelled as in a history file.
pub fn models_with_field(name: &str) -> impl Iterator<Item = &'static str> {
    declarations().filter(move |model| model.reads_field(name)).map(|model| model.name)
}

/// Returns whether the name of a model or a workload is the path of a program. Built-in names
/// contain neither `/` nor `.`.
#[must_use]
pub fn is_path(name: &str) -> bool {
    name.contains(['/', '.'])
}

/// Returns the names that [`CheckSpec::consistency`] accepts, without aliases.
pub fn consistency_names() -> impl Iterator<Item = &'static str> {
    Level::all().map(Level::name).chain(Guarantee::ALL.map(Guarantee::name)).chain([LINEARIZABLE])
}

/// What judges the operations.
pub(super) enum Judge {
    BuiltIn(&'static Declaration, Property),
    /// The user's own checkers, and the name under which they are reported.
    Own(String, Vec<Arc<dyn Checker>>),
}

/// The property that the operations must have: the model's own, or the one that `--consistency`
/// selects.
#[derive(Clone, Copy)]
pub enum Property {
    /// Linearizability, which for transactions is strict serializability.
    Linearizable,
    /// An isolation level of transactions.
    Isolation(DataModel, Level, Assumption),
    /// A session guarantee of single reads and writes.
    Sessions(Guarantee),
    /// Whatever a workload checker checks.
    Workload,
}

/// The model and the property that a history is checked against.
pub struct Question {
    pub(super) judge: Judge,
    pub(super) are_transactions: bool,
    /// Whether Labrys itself has recorded the history.
    pub is_run: bool,
}

impl Question {
    /// Resolves `spec`. If there are checkers in `own`, they judge the operations, and `spec.model`
    /// is only the name under which they are reported.
    ///
    /// # Errors
    /// Fails if there is no such model or level, or if an option would do nothing.
    pub fn of(
        history: &History,
        spec: &CheckSpec,
        own: &[Arc<dyn Checker>],
    ) -> Result<Question, CheckError> {
        let Some(name) = spec.model.as_deref() else {
            return usage("the history has operations, so it needs a model. Add --model");
        };
        let is_run = is_run(history, spec);
        if !own.is_empty() {
            refuse_built_in_options(spec, name)?;
            let judge = Judge::Own(name.to_owned(), own.to_vec());
            return Ok(Question { judge, are_transactions: false, is_run });
        }
        let model = built_in(name)?;
        let judge = Judge::BuiltIn(model, property(model, Question::level_of(spec), spec)?);
        Ok(Question { judge, are_transactions: Question::are_transactions(history), is_run })
    }

    /// Returns the level that `spec` names, unless that is the default one.
    #[must_use]
    pub fn level_of(spec: &CheckSpec) -> Option<&str> {
        let is_default =
            |name: &str| name == LINEARIZABLE || Level::named(name) == Some(Level::default());
        spec.consistency.as_deref().filter(|name| !is_default(name))
    }

    /// Returns whether there are operations, and all of them are transactions.
    #[must_use]
    pub fn are_transactions(history: &History) -> bool {
        matches!(history.functions(), [only] if only == "txn")
    }

    pub(super) fn own_checkers(&self) -> &[Arc<dyn Checker>] {
        match &self.judge {
            Judge::Own(_, own) => own,
            Judge::BuiltIn(..) => &[],
        }
    }

    /// Returns the model's name.
    pub fn name(&self) -> &str {
        match &self.judge {
            Judge::BuiltIn(model, _) => model.name,
            Judge::Own(name, _) => name,
        }
    }

    /// Returns the model, unless it is the user's own.
    pub fn model(&self) -> Option<&'static Declaration> {
        match self.judge {
            Judge::BuiltIn(model, _) => Some(model),
            Judge::Own(..) => None,
        }
    }

    /// Returns the property to check, unless the model is the user's own.
    pub fn property(&self) -> Option<Property> {
        match self.judge {
            Judge::BuiltIn(_, property) => Some(property),
            Judge::Own(..) => None,
        }
    }

    /// Returns whether the model holds many keys.
    pub fn is_map(&self) -> bool {
        self.model().is_some_and(|model| model.keys != Keys::Independent)
    }

    /// Returns whether the verdict depends on the order of operations in real time.
    pub fn needs_real_time(&self) -> bool {
        match self.judge {
            Judge::BuiltIn(_, Property::Isolation(_, level, _)) => level.orders_by_real_time(),
            Judge::BuiltIn(_, Property::Sessions(_)) => false,
            Judge::BuiltIn(model, Property::Linearizable | Property::Workload) => {
                !matches!(model.time, Time::Ignored)
            }
            Judge::Own(..) => true,
        }
    }

    /// Returns whether the verdict depends on which operations are those of one client, beyond what
    /// real time implies.
    pub(super) fn needs_clients(&self, history: &History) -> bool {
        match self.judge {
            Judge::BuiltIn(_, Property::Sessions(_)) => true,
            Judge::BuiltIn(_, Property::Isolation(_, level, assumption)) => {
                level.orders_sessions() && !level.orders_by_real_time()
                    || assumption == Assumption::SequentialKeys
            }
            Judge::BuiltIn(model, Property::Linearizable | Property::Workload) => {
                match model.clients {
                    Clients::Ignored => false,
                    Clients::UnlessInArgument(field) => history
                        .each_operation()
                        .any(|operation| operation.value().get(field).is_none()),
                    Clients::Needed => true,
                }
            }
            Judge::Own(..) => false,
        }
    }

    /// Parses the initial state. If `text` is `None`, uses the initial value that the file
    /// declares, or else nil.
    pub fn initial(&self, history: &History, text: Option<&str>) -> Result<Initial, CheckError> {
        let Some(model) = self.model() else { return Ok(Initial::Value(Value::Nil)) };
        let name = model.name;
        let value = match text {
            Some(CheckSpec::UNKNOWN) if matches!(model.inference, Inference::Refused) => {
                let remedy = if model.initial == InitialValue::None {
                    "Remove"
                } else {
                    "Give an explicit value, or remove"
                };
                return usage(format!(
                    "--initial unknown: the model {name} cannot infer its initial state. {remedy} \
                     the option"
                ));
            }
            Some(CheckSpec::UNKNOWN) => return Ok(Initial::Unknown),
            Some(text) => {
                read_value(text).or_else(|error| usage(format!("--initial {text}: {error}")))?
            }
            None => history.source().initial.clone().unwrap_or_default(),
        };
        match &value {
            Value::Nil => Ok(Initial::Value(value)),
            _ if model.initial == InitialValue::None => usage(format!(
                "--initial {value} does nothing: the model {name} has no initial value. Remove it"
            )),
            Value::Map(entries) if !entries.is_empty() => {
                self.initial_by_key(model, history, entries)
            }
            _ => Ok(Initial::Value(value)),
        }
    }

    /// Returns the initial state, with its keys and values spelled as in `rewritten`, which is
    /// `history` under `spec`.
    pub(super) fn initial_under(
        &self,
        history: &History,
        rewritten: &History,
        spec: &CheckSpec,
    ) -> Result<Initial, CheckError> {
        let text = spec.initial.as_deref();
        Ok(match self.initial(history, text)? {
            Initial::ByKey(_) | Initial::Value(Value::Map(_)) => self.initial(rewritten, text)?,
            Initial::Value(value) if spec.compare == Some(Compare::Loose) => {
                Initial::Value(rewrite::loosen(&value, rewrite::has_numbers(rewritten)))
            }
            initial @ (Initial::Value(_) | Initial::Unknown) => initial,
        })
    }

    /// Matches the keys of an initial map to those of the history. `:x`, `"x"` and `x` are the same
    /// key, and so are `1` and `"1"`.
    fn initial_by_key(
        &self,
        model: &Declaration,
        history: &History,
        entries: &[(Value, Value)],
    ) -> Result<Initial, CheckError> {
        let operations = history.operations();
        // `Initial::ByKey` would check an operation without a key field apart from those that name
        // the same key in theirs.
        let has_keys_in_arguments = model.keys == Keys::InArguments
            && operations.iter().any(|operation| operation.key().is_none());
        let in_fields = || operations.iter().filter_map(Operation::key);
        if !has_keys_in_arguments && let Some(by_key) = matching(entries, in_fields()) {
            let holds_maps = entries.iter().any(|(_, value)| matches!(value, Value::Map(_)));
            let is_one_map = match model.keys {
                Keys::Independent => false,
                Keys::InArguments => holds_maps && !self.are_transactions,
                Keys::InField => true,
            };
            return Ok(if is_one_map {
                Initial::Value(map_of(by_key))
            } else {
                Initial::ByKey(by_key)
            });
        }
        if self.is_map()
            && let Some(by_key) =
                matching(entries, operations.iter().flat_map(keys_in_argument).chain(in_fields()))
        {
            return Ok(Initial::Value(map_of(by_key)));
        }
        let has_keys =
            self.is_map() || operations.iter().any(|operation| operation.key().is_some());
        if has_keys && model.initial == InitialValue::Plain && !operations.is_empty() {
            return usage(
                "--initial does nothing: the history has none of its keys. Write a map from the \
                 history's keys to their values",
            );
        }
        Ok(Initial::Value(Value::map(entries.to_vec())))
    }

    /// Returns the checkers that judge the clients' operations with a built-in model.
    pub(super) fn checkers(
        &self,
        model: &'static Declaration,
        property: Property,
        initial: &Initial,
    ) -> Result<Vec<Box<dyn Checker>>, CheckError> {
        match property {
            Property::Isolation(..) => return Ok(vec![Box::new(self.isolation(initial))]),
            Property::Sessions(guarantee) => {
                return Ok(vec![Box::new(Sessions { model, initial: initial.clone(), guarantee })]);
            }
            Property::Linearizable | Property::Workload => {}
        }
        let mut checkers = CheckConfig::of_model(model, initial.clone())
            .or_else(|error| usage(format!("--initial: {error}")))?
            .checkers;
        if self.are_transactions && model.has_transactions() {
            let search = checkers.remove(0);
            checkers.insert(0, Box::new(AnomaliesFirst::new(initial.clone(), search)));
        }
        if self.is_run
            && let Time::DurationsInRuns { checker, .. } = model.time
        {
            checkers.push(checker());
        }
        Ok(checkers)
    }

    /// Returns the isolation checker for this question. If the property is not an isolation level,
    /// the checker tests strict serializability of `rw-register` transactions.
    pub fn isolation(&self, initial: &Initial) -> Isolation {
        let initial = initial.clone();
        if let Some(Property::Isolation(data, level, assumption)) = self.property() {
            Isolation { data, level, initial, assumption }
        } else {
            Isolation { initial, ..Isolation::of(DataModel::RwRegister) }
        }
    }

    /// Returns whether the results suggest that the history, which is `invalid` from an empty
    /// state, did not begin with one.
    pub fn earlier_state(
        &self,
        history: &History,
        invalid: &Verdict,
        context: &Context<'_>,
    ) -> Result<EarlierState, CheckError> {
        match self.judge {
            Judge::Own(..) => Ok(EarlierState::NotShown),
            Judge::BuiltIn(model, Property::Sessions(_)) => {
                Ok(EarlierState::shown_if(Sessions::shows_earlier_state(model, history)?))
            }
            Judge::BuiltIn(
                model,
                Property::Linearizable | Property::Isolation(..) | Property::Workload,
            ) => EarlierState::of(model, history, invalid, context),
        }
    }

    /// Returns whether some proof in `invalid`, the verdict from an empty state, holds from every
    /// initial state.
    ///
    /// A cycle of transactions does. Each edge says who wrote a value, or that a read missed a
    /// write, and neither depends on the initial values as long as no transaction writes those.
    pub fn is_invalid_from_any_start(
        &self,
        history: &History,
        invalid: &Verdict,
    ) -> Result<bool, CheckError> {
        let mut violations = invalid.checks.iter().flat_map(CheckVerdict::violations);
        if !matches!(self.property(), Some(Property::Isolation(..))) {
            return Ok(violations.any(Evidence::holds_from_any_start));
        }
        let has_cycle = violations.any(
            |found| matches!(found, Evidence::Anomaly(found) if !found.dependencies.is_empty()),
        );
        Ok(has_cycle && !self.may_rewrite_initial_value(history)?)
    }

    /// Returns whether the checker needs values that differ from the initial ones, and a value was
    /// read before it was written. If the initial state is unknown, a violation may then be due to
    /// an initial value that was written again.
    pub(super) fn may_rewrite_initial_value(&self, history: &History) -> Result<bool, CheckError> {
        Ok(match self.judge {
            Judge::BuiltIn(_, Property::Isolation(data, ..)) => {
                history.by_key().iter().any(|(_, operations)| data.reads_before_write(operations))
            }
            Judge::BuiltIn(model, Property::Sessions(_)) => {
                Sessions::reads_before_write(model, history)?
            }
            Judge::BuiltIn(_, Property::Linearizable | Property::Workload) | Judge::Own(..) => {
                false
            }
        })
    }
}

fn refuse_built_in_options(spec: &CheckSpec, model: &str) -> Result<(), CheckError> {
    let options = [
        ("initial", spec.initial.as_ref().is_some_and(|initial| initial != "nil")),
        ("consistency", spec.consistency.is_some()),
        ("assume", spec.assume.is_some()),
        ("nil-read", spec.nil_read.is_some()),
        ("compare", spec.compare.is_some()),
    ];
    let Some((option, _)) = options.into_iter().find(|(_, is_set)| *is_set) else { return Ok(()) };
    usage(format!(
        "--{option} does nothing: it applies only to built-in models, not to {model}. Remove the \
         option"
    ))
}

/// Looks up a built-in model.
fn built_in(name: &str) -> Result<&'static Declaration, CheckError> {
    if is_path(name) {
        return usage(format!(
            "the model is the program {name:?}, and a run directory cannot start programs. If you \
             trust that file, run `labrys check` with {}",
            argument("model", name)
        ));
    }
    crate::builtin::catalog::declaration(name)
        .or_else(|error| usage(format!("{error}, or a file (docs/models.md)")))
}

/// Returns `entries` with their keys replaced by the equivalent ones in `keys`; `None` if no key of
/// `entries` has an equivalent. Entries without an equivalent are kept unchanged.
fn matching<'h>(
    entries: &[(Value, Value)],
    keys: impl Iterator<Item = &'h Value>,
) -> Option<BTreeMap<Value, Value>> {
    let text = |key: &Value| key.as_text().map_or_else(|| key.to_string(), str::to_owned);
    let by_text: FxHashMap<String, &Value> =
        entries.iter().map(|(key, value)| (text(key), value)).collect();
    let matched: BTreeMap<Value, Value> = keys
        .filter_map(|key| Some((key.clone(), (*by_text.get(&text(key))?).clone())))
        .insert_all();
    let unmatched = entries
        .iter()
        .filter(|(key, _)| !matched.keys().any(|known| text(known) == text(key)))
        .cloned();
    (!matched.is_empty()).then(|| unmatched.chain(matched.clone()).collect())
}

fn map_of(entries: BTreeMap<Value, Value>) -> Value {
    Value::Map(entries.into_iter().collect())
}

/// Returns the keys that an operation on a map names in its argument.
#[must_use]
pub fn keys_in_argument<'h>(operation: &Operation<'h>) -> Vec<&'h Value> {
    let argument = operation.value();
    match (operation.f(), argument.as_sequence()) {
        ("txn", _) => MicroOp::all_in(argument).map(|step| step.key).collect(),
        _ if operation.key().is_some() => Vec::new(),
        (_, Some([key, _])) => vec![key],
        _ => vec![argument],
    }
}

/// Resolves the consistency level for `model`. Fails if that level cannot be checked for the model.
fn property(
    model: &Declaration,
    level: Option<&str>,
    spec: &CheckSpec,
) -> Result<Property, CheckError> {
    let assumption = spec.assume.as_deref().map(assumption).transpose()?;
    if assumption.is_some()
        && !matches!(model.property, declaration::Property::Isolation(DataModel::RwRegister))
    {
        return usage(format!(
            "--assume does nothing for the model {}: it is only for rw-register transactions. \
             Remove it",
            model.name
        ));
    }
    let isolation = |data, level| Property::Isolation(data, level, assumption.unwrap_or_default());
    let (own, level) = match model.property {
        declaration::Property::Linearizable { .. } => (Property::Linearizable, level),
        declaration::Property::Isolation(data) => (isolation(data, Level::default()), level),
        declaration::Property::Workload { .. } => (Property::Workload, spec.consistency.as_deref()),
    };
    let Some(name) = level else { return Ok(own) };
    let has_guarantees = |model: &Declaration| model.levels() != Levels::None;
    match (own, Level::named(name), Guarantee::named(name)) {
        (_, None, None) if name != LINEARIZABLE => usage(format!(
            "--consistency {name}: unknown level. Use one of {}",
            consistency_names().collect::<Vec<_>>().join(", ")
        )),
        (Property::Isolation(data, ..), Some(level), _) => Ok(isolation(data, level)),
        (Property::Isolation(..), None, _) => usage(format!(
            "--consistency {name} is for single reads and writes, and these are transactions. Use \
             a level of docs/transactions.md"
        )),
        (_, _, Some(guarantee)) if has_guarantees(model) => Ok(Property::Sessions(guarantee)),
        _ if has_guarantees(model) => usage(format!(
            "--consistency {name} needs transactions, and these are single reads and writes. Use \
             one of {}, {LINEARIZABLE}",
            Guarantee::ALL.map(Guarantee::name).join(", ")
        )),
        _ => usage(format!(
            "--consistency {name} cannot be checked: the model {} has no levels. The models with \
             levels are {} for transactions, and {} for single reads and writes. Remove the \
             option to check the model's own property",
            model.name,
            DataModel::ALL.map(DataModel::name).join(" and "),
            declarations()
                .filter(|model| has_guarantees(model))
                .map(|model| model.name)
                .collect::<Vec<_>>()
                .join(", ")
        )),
    }
}

fn assumption(name: &str) -> Result<Assumption, CheckError> {
    match Assumption::NAMED.iter().find(|(known, _)| *known == name) {
        Some((_, assumption)) => Ok(*assumption),
        None => usage(format!(
            "--assume {name}: use one of {}",
            Assumption::NAMED.map(|(name, _)| name).join(", ")
        )),
    }
}
