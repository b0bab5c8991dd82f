//! The [`Checker`] trait, with its context and its errors.

use std::any::Any;

use labrys_history::History;
use labrys_search::budget::Budget;
pub use labrys_search::{Algorithm, Search};
use thiserror::Error;

use crate::types::earlier::Earlier;
use crate::types::model::{ModelChoiceError, ModelError};
use crate::types::verdict::CheckVerdict;

/// Checks one property of a history. Equal inputs give equal verdicts, unless the budget runs out.
pub trait Checker: Send + Sync {
    /// Returns the checker's name in verdicts, e.g. `linearizable`.
    fn name(&self) -> &str;

    /// Checks `history`.
    ///
    /// # Errors
    /// Fails if the checker cannot interpret the history. That is a usage error, never a violation.
    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError>;

    /// Returns whether a store that drops every update could not have given the results of
    /// `history`, or `None` if this checker has no model to ask.
    fn shows_update(&self, _history: &History, _context: &Context<'_>) -> Option<bool> {
        None
    }

    /// Returns whether this is a user's checker that judges when operations happened, and so may
    /// have no use for their results.
    fn judges_timing(&self) -> bool {
        false
    }

    /// Returns whether this is a user's checker that may rely on all operations of a run, and on
    /// its final reads.
    fn needs_whole_history(&self) -> bool {
        false
    }

    /// Returns whether this is a user's model that is not given the failed operations.
    fn skips_failed_operations(&self) -> bool {
        false
    }
}

/// The limits and options that all checkers share.
#[derive(Clone, Copy, Default)]
pub struct Context<'a> {
    /// The time and memory limits.
    pub budget: Budget<'a>,
    /// Whether to keep checking after the first violation, both in its partition and in the others.
    /// A *partition* is a part of the history that is checked independently, usually the operations
    /// on one key.
    pub all: bool,
    /// The algorithm for linearizability. It affects only time and memory.
    pub algorithm: Algorithm,
    /// Whether to include a linearization of each valid partition
    /// ([`crate::verdict::PartitionVerdict::linearization`]).
    pub linearization: bool,
    /// Whether only the validity is wanted. A violation of linearizability is then located, but not
    /// explained.
    pub skips_explanation: bool,
    /// Whether the test ran to its end, if something besides the history says so.
    /// [`crate::CheckSpec::finished`] overrides it.
    pub finished: Option<bool>,
    /// What came before, if the history has only one part of a long run's operations.
    pub earlier: Option<&'a Earlier>,
}

/// The history cannot be checked as requested. This is a usage error (exit code 254), not a
/// violation.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CheckError {
    /// The model cannot interpret an operation.
    #[error(transparent)]
    Model(#[from] ModelError),
    /// The model is unknown, or the initial value does not suit it.
    #[error(transparent)]
    ModelChoice(#[from] ModelChoiceError),
    /// A model or checker that is an external program failed. The message may have several lines.
    #[error("{0}")]
    Program(String),
    /// The operations are not recorded as the model needs them, or no model fits them.
    #[error("{message}")]
    Record {
        /// What is wrong, and how to fix it.
        message: String,
        /// The position of the record in [`labrys_history::Input::text`], if that is known.
        offset: Option<usize>,
        /// The index of the event that the message names, if it names one.
        event: Option<u64>,
        /// The options that together get past it, if there are any.
        remedies: Vec<labrys_history::Remedy>,
    },
    /// An option would be ignored or cannot be used. The message says how to fix it.
    #[error("{0}")]
    Usage(String),
    /// An event of the observer is malformed.
    #[error("event {event}: `{f}` of observer: {problem}")]
    Convention {
        /// The event's index.
        event: u64,
        /// The function.
        f: String,
        /// What is wrong with the value.
        problem: String,
    },
}

/// Returns the reason for a verdict that is unknown because of a panic.
pub(crate) fn bug_report(panic: &(dyn Any + Send)) -> String {
    let message = panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no message".to_owned());
    format!("bug in the checker, please report it with the history: {message}")
}
