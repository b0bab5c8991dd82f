//! Generates synthetic histories from a simulated object and closed-loop clients.
//!
//! A [`Recipe`] and a seed determine the history on every machine. Each operation takes effect
//! atomically between its invocation and its completion, so the history is linearizable by
//! construction, and transactions are strictly serializable. A recipe can request a violation: one
//! operation whose result is provably wrong, regardless of the others. The modules `register`,
//! `queue`, `plain` and `transactions` contain the proofs.
//!
//! Properties of every history:
//! - Timestamps are distinct, so conventions about equal times do not matter.
//! - The history begins with a write to each register, so conventions about the initial value do
//!   not matter.
//! - After a crashed operation (`info`), the client continues as a new process. Half of the crashed
//!   operations never take effect, a quarter take effect before the client times out, and a quarter
//!   afterwards.
//!
//! For generators that drive real clients, see `labrys-workloads`.
//!
//! O(n log c) time for n operations and c clients; O(n) memory.

#![warn(missing_docs)]

mod call;
mod clients;
mod plain;
mod queue;
mod recipe;
mod register;
mod transactions;

use labrys_history::{Event, History};
pub use recipe::{Object, Recipe, RecipeError, Values};

/// Sorts `events` by time, renumbers them, and returns them as a history.
pub fn in_order(mut events: Vec<Event>) -> History {
    events.sort_by_key(|event| event.time_ns);
    (0..).zip(&mut events).for_each(|(index, event)| event.index = index);
    History::from_validated(events)
}

/// Returns the number of random histories that a checker test should try: `full` under
/// `cargo xtask test --all`, and otherwise a tenth of that. Override it with
/// `LABRYS_CHECKER_HISTORIES=1000000 cargo test --release -p labrys-checker …`.
#[expect(clippy::disallowed_methods, reason = "affects only how long a test runs")]
pub fn histories(full: u64) -> u64 {
    match std::env::var("LABRYS_CHECKER_HISTORIES").as_deref() {
        Ok("full") => full,
        Ok(text) => text.parse().expect("LABRYS_CHECKER_HISTORIES is a number, or `full`"),
        Err(_) => full / 10,
    }
}
