//! [`Recipe`]: the parameters of a synthetic history.

use labrys_history::History;
use labrys_seed::Seed;
use thiserror::Error;

use crate::clients::Clients;
use crate::plain::Plain;
use crate::queue::Queue;
use crate::register::Register;
use crate::transactions::Transactions;

/// The simulated object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Object {
    /// Registers, for the models `register` and `cas-register`. Reads, writes and optional
    /// compare-and-sets are equally frequent. Half of the compare-and-sets expect the register's
    /// value at their invocation.
    Register {
        /// The values to write.
        values: Values,
        /// Whether to generate compare-and-sets.
        has_cas: bool,
    },
    /// A FIFO queue, for the model `queue`: equally frequent `enqueue` and `dequeue`, with unique
    /// values.
    Queue,
    /// A FIFO queue with repeated values from `0..n`.
    QueueOfFew(u32),
    /// Strings, for the model `kv`: equally frequent `get`, `put` and `append`, with unique values.
    Texts,
    /// A list, for the model `list`: equally frequent `append` and `read`, with unique values.
    List,
    /// A log, for the model `log`: equally frequent `send` and `poll`, with unique records. `send`
    /// does not return the offset.
    Log,
    /// A counter, for the model `counter`: equally frequent `add` and `read`, with increments from
    /// `1..=n`.
    Counter(u32),
    /// A set of elements from `0..n`, for the model `set`: equally frequent `add`, `remove`,
    /// `contains` and `read`.
    Set(u32),
    /// Transactions of four micro-operations, for the model `list-append`: equally frequent appends
    /// and reads, with unique values.
    ListAppend,
    /// Like `ListAppend`, but with writes to registers, for the model `rw-register`.
    RwRegister,
}

/// The values that are written to a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Values {
    /// Every write has a unique value.
    Unique,
    /// Values from `0..n`, where n is at least 2.
    Below(u32),
}

/// The parameters of a synthetic history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recipe {
    /// The simulated object.
    pub object: Object,
    /// Number of operations.
    pub operations: usize,
    /// Number of closed-loop clients.
    pub clients: usize,
    /// Number of independent keys. With one key, operations carry no key, except for the object
    /// `Texts`. For transactions, the number of keys in use at a time.
    pub keys: usize,
    /// The share of updates (for a queue, of enqueues) that crash, per thousand.
    pub crashed_per_mille: u32,
    /// The position of the violation, in percent of the history. `None` gives a valid history.
    pub violation_at_percent: Option<u32>,
}

/// An invalid recipe.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct RecipeError(String);

impl Recipe {
    /// Generates the history for `seed`.
    ///
    /// # Errors
    /// A parameter is out of range, or the history is too short for the requested violation.
    pub fn history(&self, seed: Seed) -> Result<History, RecipeError> {
        self.validate()?;
        let clients = Clients::new(self, seed.fork("synthetic").rng());
        let (events, has_violation) = match self.object {
            Object::Register { values, has_cas } => {
                clients.run(Register::new(self, values, has_cas))
            }
            Object::Queue => clients.run(Queue::new(self)),
            Object::ListAppend | Object::RwRegister => clients.run(Transactions::new(self)),
            Object::QueueOfFew(_)
            | Object::Texts
            | Object::List
            | Object::Log
            | Object::Counter(_)
            | Object::Set(_) => clients.run(Plain::new(self)),
        };
        match self.violation_at_percent {
            // The recipe needs more operations, fewer clients or keys, or an earlier violation.
            Some(percent) if !has_violation => Err(RecipeError(format!(
                "{} operations of {} clients leave no room for a violation at {percent}%",
                self.operations, self.clients
            ))),
            _ => Ok(History::from_validated(events)),
        }
    }

    /// Returns whether operations carry a key.
    pub(crate) fn has_keys(&self) -> bool {
        match self.object {
            Object::Texts => true,
            Object::ListAppend | Object::RwRegister => false,
            Object::Register { .. }
            | Object::Queue
            | Object::QueueOfFew(_)
            | Object::List
            | Object::Log
            | Object::Counter(_)
            | Object::Set(_) => self.keys > 1,
        }
    }

    /// Returns the invocation count at which to start preparing the violation. This is earlier than
    /// its requested position, because the preparation takes a few operations per client, and more
    /// if there are many keys.
    pub(crate) fn prepared_from(&self) -> Option<usize> {
        let at = self.operations * self.violation_at_percent? as usize / 100;
        let other_keys = self.keys.saturating_sub(1);
        Some(at.saturating_sub(4 * self.clients + 4 * other_keys))
    }

    fn validate(&self) -> Result<(), RecipeError> {
        let has_two_values = match self.object {
            Object::Register { values: Values::Below(number), .. }
            | Object::QueueOfFew(number)
            | Object::Set(number) => number >= 2,
            Object::Register { values: Values::Unique, .. }
            | Object::Queue
            | Object::Texts
            | Object::List
            | Object::Log
            | Object::Counter(_)
            | Object::ListAppend
            | Object::RwRegister => true,
        };
        for (is_met, what) in [
            (self.clients > 0, "a client"),
            (self.keys > 0, "a key"),
            (has_two_values, "two values"),
            (self.keys == 1 || self.object != Object::Queue, "no more than one key for a queue"),
            (self.keys == 1 || self.object != Object::Log, "no more than one key for a log"),
            (self.object != Object::Counter(0), "something to add"),
        ] {
            if !is_met {
                return Err(RecipeError(format!("a history needs {what}")));
            }
        }
        for (what, found, max) in [
            ("the share of crashed operations", self.crashed_per_mille, 1_000),
            ("the position of the violation", self.violation_at_percent.unwrap_or(0), 100),
        ] {
            if found > max {
                return Err(RecipeError(format!("{what} is {found}, but it can be at most {max}")));
            }
        }
        Ok(())
    }
}
