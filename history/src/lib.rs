//! Histories: the record of what clients did to a system, and when. This crate reads, writes and
//! validates them, and knows no model or system.
//!
//! A *history* is a list of [`Event`]s. A client operation is a pair of them: an *invocation* and a
//! *completion* (`ok`, `fail` or `info`) of the same process. The terms are Jepsen's. A [`History`]
//! holds its events in the columns of [`Events`], and lends each as an [`EventRef`].
//!
//! The readers check these invariants of a [`History`], and the recorder maintains them:
//! - Timestamps never decrease.
//! - A process has at most one pending operation.
//! - A completion matches the pending invocation of its process.
//!
//! The order of the events is the real-time order; see [`OrderBy`] for the exception.

#![warn(missing_docs)]

mod answers;
mod batch;
mod clock;
mod completions;
mod decimal;
mod detect;
mod diagnostic;
mod document;
mod drain;
mod edn;
mod event;
mod events;
pub mod faults;
mod foreign;
mod formats;
mod functions;
mod history;
mod index;
mod input;
mod items;
mod json;
mod keys;
mod marks;
mod migration;
mod names;
mod normalize;
mod notation;
mod open_cell;
mod operation;
mod options;
mod order;
mod parts;
mod read;
mod read_error;
mod reader;
mod record;
mod recorder;
mod remedy;
mod shapes;
mod source;
mod times;
mod unpack;
mod validate;
mod value;
mod write;

pub use answers::{
    UNREADABLE_REPLY, is_answer, is_lost_result, is_read_by_a_model, operation_kind,
    shows_final_state,
};
/// An immutable, reference-counted string, the size of a pointer.
pub use arcstr::ArcStr as Text;
pub use clock::{Clock, MonotonicClock};
pub use completions::FOUND;
pub use edn::with_keywords;
pub use event::{Details, Draft, Event, EventKind, EventRef, Process};
pub use events::Events;
pub use formats::Format;
pub use formats::csv::{BOOLEAN_WORDS, NULL_WORDS};
pub use formats::table::Table;
pub use functions::{FUNCTIONS, MicroOp, is_read, is_update, is_write, only_returns};
pub use history::History;
pub use input::{File, Input, read_start};
pub use items::Items;
pub use json::with_exact_numbers;
pub use marks::{VERSION, split_parts};
pub use notation::{Notation, NotationGuard};
pub use open_cell::{Column, OpenCell};
pub use operation::{Completion, Operation};
pub use options::{Outcome, ReadOptions, TRANSACTION_ORDER, argument, code};
pub use order::OrderBy;
pub use read::{ReadReport, read_bytes, read_history, read_value};
pub use read_error::{Location, ReadError, Warning};
pub use record::{field_names, is_field_name};
pub use recorder::{RecordError, Recorder, Sink};
pub use remedy::{Refusal, Remedy};
pub use source::{Part, Source};
pub use validate::Problem;
pub use value::{MAX_DEPTH, Value};
pub use write::{write_edn, write_history, write_json_lines};
