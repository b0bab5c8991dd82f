//! The table of built-in models. To add one, write a file with its [`Declaration`], and add a line
//! here.

use labrys_history::Value;

use crate::builtin::declaration::{DataModel, Declaration, Property};
use crate::builtin::{models, transactions, workload_checkers};
use crate::linearizable::Linearizable;
use crate::types::model::ModelChoiceError;

/// Defines [`ModelId`], with a variant for each declaration.
macro_rules! catalog {
    ($($variant:ident = $declaration:path,)*) => {
        /// A built-in model, transactional data model or workload checker.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ModelId {
            $(#[doc = concat!("Declared by `", stringify!($declaration), "`.")] $variant,)*
        }

        impl ModelId {
            /// All models, sorted by name.
            pub const ALL: [ModelId; [$(ModelId::$variant),*].len()] = [$(ModelId::$variant),*];

            /// Returns the model's declaration.
            #[must_use]
            pub fn declaration(self) -> &'static Declaration {
                match self {
                    $(ModelId::$variant => &$declaration,)*
                }
            }
        }
    };
}

catalog! {
    Accounts = models::accounts::ACCOUNTS,
    Bag = models::disciplines::BAG,
    Bank = workload_checkers::bank::BANK,
    CasRegister = models::register::CAS_REGISTER,
    CausalReverse = workload_checkers::causal_reverse::CAUSAL_REVERSE,
    Counter = models::counter::COUNTER,
    CounterBounds = workload_checkers::counter_bounds::COUNTER_BOUNDS,
    Echo = workload_checkers::echo::ECHO,
    EventualCounter = workload_checkers::eventual_counter::EVENTUAL_COUNTER,
    FencedLock = models::locks::FENCED_LOCK,
    FencedRegister = models::fenced_register::FENCED_REGISTER,
    Kafka = workload_checkers::kafka::KAFKA,
    Kv = models::map::KV,
    Lease = models::lease::LEASE,
    List = models::list::LIST,
    ListAppend = transactions::data_models::LIST_APPEND,
    Log = models::log::LOG,
    LongFork = workload_checkers::long_fork::LONG_FORK,
    MonotonicIds = workload_checkers::ids::MONOTONIC_IDS,
    MultiRegister = models::map::MULTI_REGISTER,
    Mutex = models::locks::MUTEX,
    OrderedKv = models::ordered_map::ORDERED_KV,
    PriorityQueue = models::disciplines::PRIORITY_QUEUE,
    Queue = models::disciplines::QUEUE,
    RecordAppend = workload_checkers::set_full::RECORD_APPEND,
    ReentrantMutex = models::locks::REENTRANT_MUTEX,
    Register = models::register::REGISTER,
    RwRegister = transactions::data_models::RW_REGISTER,
    Semaphore = models::locks::SEMAPHORE,
    SessionRegister = models::session_register::SESSION_REGISTER,
    Set = models::set::SET,
    SetFull = workload_checkers::set_full::SET_FULL,
    Stack = models::disciplines::STACK,
    TotalQueue = workload_checkers::total_queue::TOTAL_QUEUE,
    UniqueIds = workload_checkers::ids::UNIQUE_IDS,
    VersionedRegister = models::versioned_register::VERSIONED_REGISTER,
    WriteSkew = workload_checkers::write_skew::WRITE_SKEW,
}

impl ModelId {
    /// Looks up a model by its name on the command line.
    #[must_use]
    pub fn named(name: &str) -> Option<ModelId> {
        ModelId::ALL.into_iter().find(|model| model.name() == name)
    }

    /// Returns the name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.declaration().name
    }

    /// Returns the data model, if the model is one of transactions with an isolation level.
    #[must_use]
    pub fn data_model(self) -> Option<DataModel> {
        if let Property::Isolation(data) = self.declaration().property { Some(data) } else { None }
    }
}

/// Returns all declarations, sorted by name.
pub fn declarations() -> impl Iterator<Item = &'static Declaration> {
    ModelId::ALL.into_iter().map(ModelId::declaration)
}

/// Returns the declaration of the model `name`.
///
/// # Errors
/// Fails if there is no such model.
pub fn declaration(name: &str) -> Result<&'static Declaration, ModelChoiceError> {
    ModelId::named(name).map(ModelId::declaration).ok_or_else(|| unknown(name, declarations()))
}

/// Returns the linearizability checker for the model `name`. The initial value defaults to nil.
///
/// # Errors
/// Fails if no model of that name is checked for linearizability, or the initial value does not
/// suit it.
pub fn find(name: &str, initial: Option<Value>) -> Result<Linearizable, ModelChoiceError> {
    if let Property::Linearizable { start, .. } = declaration(name)?.property {
        return start(&initial.unwrap_or_default());
    }
    Err(unknown(
        name,
        declarations().filter(|model| matches!(model.property, Property::Linearizable { .. })),
    ))
}

fn unknown(name: &str, known: impl Iterator<Item = &'static Declaration>) -> ModelChoiceError {
    let known: Vec<&str> = known.map(|model| model.name).collect();
    ModelChoiceError::UnknownModel { name: name.to_owned(), known: known.join(", ") }
}

#[cfg(test)]
mod tests {
    use labrys_history::{Event, EventKind, History, Process};

    use super::*;
    use crate::check::CheckConfig;
    use crate::types::checker::CheckError;
    use crate::types::model::ModelError;

    #[test]
    fn the_table_is_sorted_and_each_declaration_builds_the_named_model() {
        assert!(ModelId::ALL.is_sorted_by(|a, b| a.name() < b.name()));
        for model in declarations() {
            if let Property::Linearizable { start, .. } = model.property {
                assert_eq!(start(&Value::Nil).unwrap().model.name(), model.name);
            }
        }
    }

    #[test]
    fn every_model_has_exactly_the_functions_that_it_declares() {
        let all =
            declarations().flat_map(|model| model.functions).flat_map(|function| function.names);
        for f in all {
            let invocation =
                Event::new(0, 0, Process::Client(0), EventKind::Invoke, *f, Value::Nil);
            let history = History::from_validated(vec![invocation]);
            for model in declarations() {
                let checked = CheckConfig::linearizable(model.name, None).unwrap().check(&history);
                let is_unknown =
                    matches!(checked, Err(CheckError::Model(ModelError::UnknownFunction { .. })));
                assert_eq!(is_unknown, model.function(f).is_none(), "{f} of {}", model.name);
            }
        }
    }
}
