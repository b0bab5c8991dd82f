//! [`Declaration`]: everything that the rest of Labrys knows about a built-in model.
//!
//! Each model, transactional data model and workload checker has one declaration, in its own file,
//! and one line in [`crate::catalog`]. No field has a default, so a new model must answer every
//! question, and a new question must be answered by every model. Only a variant of another model
//! takes the remaining answers from that one.

use labrys_history::{Operation, Part, Value};

use crate::builtin::violations::Violations;
use crate::linearizable::Linearizable;
use crate::types::checker::{CheckError, Checker};
use crate::types::initial::{Candidates, Initial};
use crate::types::model::{ModelChoiceError, ModelError};

/// A built-in model. Two declarations are equal only if they are the same `static`.
#[derive(Debug)]
pub struct Declaration {
    /// The name on the command line and in verdicts.
    pub name: &'static str,
    /// One line for `--help`.
    pub description: &'static str,
    /// The functions, with the arguments and results that the model reads. A history with any other
    /// argument or result is refused.
    pub functions: &'static [Function],
    /// The extra fields of an operation that the model reads.
    pub fields: &'static [&'static str],
    /// How operations name their keys.
    pub keys: Keys,
    /// The values that `--initial` accepts.
    pub initial: InitialValue,
    /// How an unknown initial state is found.
    pub inference: Inference,
    /// What the model needs to know about time.
    pub time: Time,
    /// What the model does with texts.
    pub texts: Texts,
    /// Whether the model needs to know which operations are those of one client.
    pub clients: Clients,
    /// When the model is chosen without `--model`.
    pub detection: Detection,
    /// What the operations must satisfy.
    pub property: Property,
    /// What users may expect the model to check although it does not, one phrase each.
    pub not_checked: &'static [&'static str],
}

/// A function of a model.
#[derive(Clone, Copy, Debug)]
pub struct Function {
    /// The name, followed by its aliases.
    pub names: &'static [&'static str],
    /// The argument that the model reads.
    pub argument: Argument,
    /// The result that the model reads.
    pub result: Returns,
    /// What a file must record, if only as null.
    pub requires: &'static [Part],
    /// What it does with the stored state.
    pub mode: Mode,
    /// The extra fields of the invocation that a model of linearizability reads.
    pub given: &'static [&'static str],
    /// The extra fields of the completion that it reads.
    pub returned: &'static [&'static str],
    /// The function that does the same and returns the new value, if that can equal the argument
    /// and so pass for an acknowledgement.
    pub returning_variant: Option<&'static str>,
}

/// What a function does with the stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// It only reads.
    Read,
    /// It updates, and shows something of the state only if it returns a result.
    Write,
    /// It updates, and shows something of the state, as a dequeue does. This is also the mode of a
    /// model that stores nothing.
    ReadWrite,
    /// It updates only if a condition holds, as a compare-and-set does. Its success shows that, and
    /// its failure does not count against the availability of the system.
    Conditional,
    /// It concerns only the client, as a subscription does.
    Unrelated,
}

/// The argument of a function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Argument {
    /// No argument.
    None,
    /// The key, unless the operation has a key field.
    Key,
    /// Nil, or a map with some of these fields.
    Fields(&'static [&'static str]),
    /// Any value: the model interprets all of it, or reports its shape as an error.
    Value,
}

/// The result of a successful operation. Nil and an echo of the argument are always allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Returns {
    /// Nothing, or `"ok"`. `true` could mean that there was something to remove, so it is not
    /// allowed.
    Nothing,
    /// An acknowledgement: `true` or `"ok"`.
    Acknowledgement,
    /// A boolean.
    Boolean,
    /// Any value: the model interprets all of it, or reports its shape as an error.
    Value,
}

/// How operations name their keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// The model is a single object. If operations have keys, each key is an independent copy of
    /// it.
    Independent,
    /// The model holds many keys. An operation names them in its argument, or in its key field.
    InArguments,
    /// The model holds many keys. An operation's key field names a key or a range of keys, and some
    /// operations have none.
    InField,
}

/// The values that `--initial` accepts besides nil.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialValue {
    /// No value.
    None,
    /// A value for every key, or a map from the history's keys to their values. Nil is the empty
    /// state.
    Plain,
    /// Like `Plain`, but the value is itself a map, whose keys need not be in the history.
    Map,
    /// Like `Map`, but with nil the model takes its state from the results. The text states that
    /// assumption.
    MapOrObserved(&'static str),
}

/// How the state before the first operation is found, with `--initial unknown`. See
/// [`crate::inference`].
#[derive(Clone, Copy, Debug)]
pub enum Inference {
    /// `--initial unknown` is refused.
    Refused,
    /// The model's checker accepts [`Initial::Unknown`] itself.
    ByChecker {
        /// Returns whether a result shows something that was there before the history began.
        shows_earlier_state: fn(&[Operation<'_>]) -> bool,
    },
    /// The model is started from each of some values. All functions get the operations of one
    /// partition.
    Candidates {
        /// Returns the values to try besides nil.
        candidates: fn(&[Operation<'_>]) -> Candidates,
        /// Returns whether a candidate is reason enough to doubt that the state was empty, if the
        /// user did not say so. The value of a failed write is not, nor is a negative count: taking
        /// either for the initial state would hide a bug.
        is_plausible: fn(&[Operation<'_>], &Value) -> bool,
        /// Returns the model with an open initial state, which decides if the candidates are
        /// incomplete and all fail.
        open: Option<fn(&[Operation<'_>]) -> Linearizable>,
    },
}

impl Inference {
    /// Returns the inference of a model that has no candidates, so that its `open` variant decides.
    pub(crate) const fn by_search(open: fn(&[Operation<'_>]) -> Linearizable) -> Inference {
        Inference::Candidates {
            candidates: |_| Candidates::guesses([]),
            is_plausible: |_, _| false,
            open: Some(open),
        }
    }
}

/// What a model needs to know about time.
#[derive(Clone, Copy, Debug)]
pub enum Time {
    /// Nothing. For transactions, the isolation level decides.
    Ignored,
    /// The real-time order of the operations.
    Order,
    /// The order, and the time of every event, which this further checker needs.
    Durations(fn() -> Box<dyn Checker>),
    /// The order. A further checker needs times in nanoseconds, and so applies only to the runs of
    /// Labrys.
    DurationsInRuns {
        /// Returns that checker.
        checker: fn() -> Box<dyn Checker>,
        /// What it checks.
        what: &'static str,
    },
}

/// What a model does with the texts in keys, arguments and results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Texts {
    /// It only compares them for equality.
    Compared,
    /// It also joins them, but only in this function, which may be a step of a transaction.
    JoinedBy(&'static str),
    /// It orders or parses them.
    Interpreted,
}

/// Whether a model needs to know which operations are those of one client, beyond what real time
/// implies. For transactions and session guarantees, the level decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clients {
    /// It does not.
    Ignored,
    /// It does, unless each operation names its client in this field of its argument.
    UnlessInArgument(&'static str),
    /// It does.
    Needed,
}

/// When a model is chosen without `--model`.
#[derive(Clone, Copy, Debug)]
pub enum Detection {
    /// Never.
    Never,
    /// Whenever this function recognizes the operations, although other models may be able to
    /// interpret them too.
    ByShape(fn(&[Operation<'_>]) -> bool),
    /// If it is the only model that fits. A model fits if it can interpret every operation.
    IfItFits {
        /// A further condition for fitting.
        only_if: fn(&[Operation<'_>]) -> bool,
        /// The models that are preferred if they fit too, because they have fewer functions or are
        /// stricter.
        yields_to: &'static [&'static Declaration],
    },
}

/// What the operations must satisfy.
#[derive(Clone, Copy, Debug)]
pub enum Property {
    /// Linearizability.
    Linearizable {
        /// Returns the checker for an initial value, which is nil if none was given. Fails if the
        /// value does not suit the model.
        start: fn(&Value) -> Result<Linearizable, ModelChoiceError>,
        /// Whether `--consistency` may select a weaker property.
        levels: Levels,
    },
    /// An isolation level of transactions.
    Isolation(DataModel),
    /// The property of one of Jepsen's workloads.
    Workload {
        /// Checks the operations on one independent key.
        check: Check,
        /// A model that implies this property. A check of that model runs this checker first,
        /// because its explanations are clearer.
        implied_by: Option<&'static Declaration>,
    },
}

/// Checks the operations on one independent key, given its initial value.
pub(crate) type Check = fn(&[Operation<'_>], &Initial, &mut Violations) -> Result<(), CheckError>;

/// The weaker properties that can be checked in place of a model's linearizability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Levels {
    /// No others.
    None,
    /// Session guarantees, for single reads and writes. If the model has [`Keys::InArguments`],
    /// also isolation levels, for transactions.
    OfRegisters,
    /// Session guarantees, for a model that allows stale reads itself, so that a violation is not
    /// one of linearizability.
    OfSessions,
}

/// The type of the values in transactions, and the micro-operations on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataModel {
    /// Lists: `[[:append x 1] [:r x [1]]]`.
    ListAppend,
    /// Registers: `[[:w x 1] [:r x 1]]`.
    RwRegister,
}

impl PartialEq for Declaration {
    fn eq(&self, other: &Declaration) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Declaration {}

impl Declaration {
    /// Returns the function that has the name or alias `f`.
    #[must_use]
    pub fn function(&self, f: &str) -> Option<&'static Function> {
        self.functions.iter().find(|function| function.names.contains(&f))
    }

    /// Returns whether the function `f` only reads.
    #[must_use]
    pub fn reads_state(&self, f: &str) -> bool {
        self.function(f).is_some_and(|function| function.mode == Mode::Read)
    }

    /// Returns whether the model reads the extra field `name`, which is spelled as in a history
    /// file.
    #[must_use]
    pub fn reads_field(&self, name: &str) -> bool {
        self.fields.iter().any(|field| is_field(name, field))
    }

    /// Returns the weaker properties that can be checked in place of linearizability.
    #[must_use]
    pub fn levels(&self) -> Levels {
        match self.property {
            Property::Linearizable { levels, .. } => levels,
            Property::Isolation(_) | Property::Workload { .. } => Levels::None,
        }
    }

    /// Returns whether this is a map of registers, whose transactions the isolation checker can
    /// judge too.
    #[must_use]
    pub fn has_transactions(&self) -> bool {
        self.levels() == Levels::OfRegisters && self.keys == Keys::InArguments
    }

    /// Returns the error for an operation whose function the model does not have.
    pub(crate) fn unknown_function(&self, operation: &Operation<'_>) -> ModelError {
        let known: Vec<&str> = self.functions.iter().map(|function| function.names[0]).collect();
        ModelError::UnknownFunction {
            event: operation.invoke_index(),
            f: operation.f().to_owned(),
            model: self.name.to_owned(),
            known: known.join(", "),
        }
    }

    /// Returns the error for an initial value that does not suit the model.
    pub(crate) fn wrong_initial(&self, expected: &str, found: &Value) -> ModelChoiceError {
        ModelChoiceError::WrongInitial {
            model: self.name.to_owned(),
            expected: expected.to_owned(),
            found: found.to_string(),
        }
    }

    /// Returns the error for an argument of the wrong shape.
    pub(crate) fn wrong_argument(&self, operation: &Operation, expected: &str) -> ModelError {
        self.wrong_field(operation, expected, operation.value())
    }

    /// Returns the error for a result of the wrong shape.
    pub(crate) fn wrong_result(
        &self,
        operation: &Operation,
        expected: &str,
        found: &Value,
    ) -> ModelError {
        let event = operation.completion().index().unwrap_or(operation.invoke_index());
        self.wrong_shape(operation, event, &format!("{expected} as the result"), found)
    }

    /// Returns the error for an extra field of the wrong shape.
    pub(crate) fn wrong_field(
        &self,
        operation: &Operation,
        expected: &str,
        found: &Value,
    ) -> ModelError {
        self.wrong_shape(operation, operation.invoke_index(), expected, found)
    }

    fn wrong_shape(
        &self,
        operation: &Operation,
        event: u64,
        expected: &str,
        found: &Value,
    ) -> ModelError {
        ModelError::WrongShape {
            event,
            f: operation.f().to_owned(),
            model: self.name.to_owned(),
            expected: expected.to_owned(),
            found: found.to_string(),
        }
    }
}

impl Function {
    /// Creates a function. `names` is its name, followed by its aliases.
    #[must_use]
    pub const fn new(
        names: &'static [&'static str],
        argument: Argument,
        result: Returns,
    ) -> Function {
        let requires: &[Part] = match (argument, result) {
            (Argument::Value, Returns::Value) => &[Part::Argument, Part::Result],
            (Argument::Value, _) => &[Part::Argument],
            (_, Returns::Value) => &[Part::Result],
            _ => &[],
        };
        Function {
            names,
            argument,
            result,
            requires,
            mode: Mode::Write,
            given: &[],
            returned: &[],
            returning_variant: None,
        }
    }

    /// Sets what a file must record, which is otherwise each part that can be any value.
    #[must_use]
    pub const fn requiring(self, requires: &'static [Part]) -> Function {
        Function { requires, ..self }
    }

    /// Sets the mode, which is otherwise `Read` for a [query](Function::query), and `Write` for the
    /// rest.
    #[must_use]
    pub const fn with_mode(self, mode: Mode) -> Function {
        Function { mode, ..self }
    }

    /// Sets the extra fields of the invocation and of the completion. All must be in
    /// [`Declaration::fields`].
    #[must_use]
    pub const fn with_fields(
        self,
        given: &'static [&'static str],
        returned: &'static [&'static str],
    ) -> Function {
        Function { given, returned, ..self }
    }

    /// Sets [`Function::returning_variant`].
    #[must_use]
    pub const fn with_returning_variant(self, name: &'static str) -> Function {
        Function { returning_variant: Some(name), ..self }
    }

    /// Creates a function that takes no argument and returns a value.
    #[must_use]
    pub const fn query(names: &'static [&'static str]) -> Function {
        Function::new(names, Argument::None, Returns::Value).with_mode(Mode::Read)
    }

    /// Creates a function that takes a value and only acknowledges it.
    #[must_use]
    pub const fn update(names: &'static [&'static str]) -> Function {
        Function::new(names, Argument::Value, Returns::Acknowledgement)
    }

    /// Creates a function that takes a value and returns one.
    #[must_use]
    pub const fn call(names: &'static [&'static str]) -> Function {
        Function::new(names, Argument::Value, Returns::Value)
    }
}

/// Returns whether `written`, a field name as spelled in a file, matches `name`. Ignores case, `-`
/// and `_`.
pub fn is_field(written: &str, name: &str) -> bool {
    let is_letter = |byte: &u8| !matches!(byte, b'-' | b'_');
    written
        .bytes()
        .filter(is_letter)
        .map(|byte| byte.to_ascii_lowercase())
        .eq(name.bytes().filter(is_letter))
}
