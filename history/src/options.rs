//! [`ReadOptions`]: how to read a file, including the user's mapping of its fields, functions and
//! outcomes.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{EventKind, Format, OrderBy, Value};

/// The completion field with an integer that the database assigned to the transaction, such as its
/// commit timestamp. Writes to a key are ordered by it. Elle has an option of the same name.
pub const TRANSACTION_ORDER: &str = "transaction-order";

/// How to read a history. The default reads files that use only the standard names, and refuses all
/// others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReadOptions {
    /// The format; detected from the content if `None`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<Format>,
    /// The part to read, from 1, of a file that several recorders of a test run have written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub part: Option<u32>,
    /// Whether values are `[key value]` pairs, as in Jepsen's independent workloads; detected from
    /// the values if `None`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub independent: Option<bool>,
    /// The source of the real-time order. If `None` and the file is ambiguous, see
    /// [`History::ordered_by_time`](crate::History::ordered_by_time).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order_by: Option<OrderBy>,
    /// Maps the file's field names to standard ones. A dot selects a field of a nested object:
    /// `request.key`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub fields: BTreeMap<String, String>,
    /// Fields that do not affect the verdict. `*` stands for all non-standard fields.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub ignore_fields: BTreeSet<String>,
    /// Maps the file's function names to the model's.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub functions: BTreeMap<String, String>,
    /// Maps the exact text of a type, status or error to an outcome.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub outcomes: BTreeMap<String, Outcome>,
    /// Keeps non-standard fields in [`Event::extra`](crate::Event::extra), and all results as they
    /// are. Only for models that read them: any other model would ignore them silently.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_fields: bool,
    /// Applies no conventions of the built-in models, for a model of the user's own: functions and
    /// errors keep their names, fields such as `amount` remain extra fields, and a missing result
    /// is nil. Use it with `keep_fields`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub literal: bool,
    /// The non-standard fields that the chosen built-in model reads. They are kept, as are the
    /// results of conditional writes.
    #[serde(skip)]
    pub model_fields: &'static [&'static str],
    /// Approximate limit for the decompressed text and the events.
    #[serde(skip)]
    pub memory_limit_bytes: Option<usize>,
}

impl ReadOptions {
    /// Returns the equivalent command-line options, quoted for a shell.
    #[must_use]
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = Vec::new();
        arguments.extend(self.format.map(|format| argument("format", format.name())));
        arguments.extend(self.part.map(|part| format!("--part {part}")));
        arguments.extend(self.independent.map(|is_split| {
            if is_split { "--independent" } else { "--independent=false" }.to_owned()
        }));
        arguments.extend(self.order_by.map(|order_by| argument("order-by", order_by.name())));
        arguments.extend(
            self.fields.iter().map(|(from, to)| argument("field", &format!("{from}={to}"))),
        );
        arguments.extend(self.ignore_fields.iter().map(|name| argument("ignore-field", name)));
        arguments.extend(
            self.functions.iter().map(|(from, to)| argument("function", &format!("{from}={to}"))),
        );
        arguments.extend(
            self.outcomes
                .iter()
                .map(|(from, to)| argument("outcome", &format!("{from}={}", to.name()))),
        );
        arguments
    }

    /// Returns whether the non-standard field `name` is ignored.
    pub(crate) fn ignores(&self, name: &str) -> bool {
        self.ignore_fields.contains(name) || self.ignore_fields.contains("*")
    }

    /// Returns whether the non-standard field `name` needs no option: it is ignored, or the model
    /// reads it.
    pub(crate) fn accepts(&self, name: &str) -> bool {
        self.ignores(name) || self.model_reads(name)
    }

    pub(crate) fn model_reads(&self, name: &str) -> bool {
        name == TRANSACTION_ORDER || self.model_fields.iter().any(|known| is_same_name(known, name))
    }

    /// Returns the outcome that a type, status or error stands for: the user's mapping, or else a
    /// standard code.
    #[must_use]
    pub fn outcome(&self, value: &Value) -> Option<Outcome> {
        let mapped = (!self.outcomes.is_empty()).then(|| self.outcomes.get(&code(value)).copied());
        mapped.flatten().or_else(|| match value.as_name() {
            Some(text) => Outcome::of_code(text),
            // The numbers among the codes have three digits, and most others are results.
            None if matches!(value, Value::Int(..=-1000 | 1000..)) => None,
            None => Outcome::of_code(&code(value)),
        })
    }
}

/// Formats a command-line option with its value, quoted for a shell: `--initial '[1 2]'`.
#[must_use]
pub fn argument(option: &str, value: &str) -> String {
    format!("--{option} {}", labrys_sanitize::shell::word(value))
}

/// Returns the text under which `--outcome` looks up a type, status or error. For a structured
/// error, such as Maelstrom's `[:timeout "…"]` or `{:type :timeout, …}`, this is the error's code:
/// `timeout`.
#[must_use]
pub fn code(value: &Value) -> String {
    let inner =
        value.as_sequence().and_then(<[Value]>::first).or(value.get("type")).or(value.get("code"));
    let value = inner.unwrap_or(value);
    value.as_name().map_or_else(|| value.to_string(), str::to_owned)
}

/// The meaning of a type, status or error.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The event is an invocation.
    Invoke,
    /// The event is a completion, and other fields give its outcome.
    Return,
    /// The operation took effect.
    Ok,
    /// The operation did not take effect, and never will.
    Fail,
    /// The operation may or may not take effect.
    Info,
    /// The operation had no effect, and observed that its key was absent.
    NotFound,
    /// The operation had no effect, and observed that its condition was false.
    PreconditionFailed,
}

impl Outcome {
    /// The standard codes of each outcome, starting with its own name. Codes match exactly, except
    /// for case, `_` and `-`. Numbers are HTTP statuses. Words such as `failed` and `error` are
    /// missing on purpose: programs use them for timeouts too. So are 400 and 409, which many
    /// services use for a false condition.
    pub const CODES: [(Outcome, &'static [&'static str]); 7] = [
        (Outcome::Invoke, &["invoke", "call"]),
        (Outcome::Return, &["return"]),
        (Outcome::Ok, &["ok", "success", "committed", "200", "201", "204"]),
        (Outcome::Fail, &["fail", "aborted", "401", "403", "429"]),
        (
            Outcome::Info,
            &[
                "info",
                "unknown",
                "timeout",
                "timed-out",
                "deadline-exceeded",
                "unavailable",
                "408",
                "500",
                "502",
                "503",
                "504",
            ],
        ),
        (
            Outcome::NotFound,
            &["not-found", "key-not-found", "key-does-not-exist", "no-such-key", "ErrNoKey", "404"],
        ),
        (Outcome::PreconditionFailed, &["precondition-failed", "412"]),
    ];

    /// Returns the name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        Outcome::CODES[self as usize].1[0]
    }

    /// Looks up an outcome by its name.
    #[must_use]
    pub fn named(name: &str) -> Option<Outcome> {
        Outcome::CODES.iter().map(|(outcome, _)| *outcome).find(|outcome| outcome.name() == name)
    }

    pub(crate) fn of_code(code: &str) -> Option<Outcome> {
        // Nearly all records have one of these.
        match code {
            "invoke" => return Some(Outcome::Invoke),
            "ok" => return Some(Outcome::Ok),
            _ => {}
        }
        let row = Outcome::CODES
            .iter()
            .find(|(_, codes)| codes.iter().any(|known| is_same_name(known, code)));
        row.map(|(outcome, _)| *outcome)
    }

    pub(crate) fn kind(self) -> EventKind {
        match self {
            Outcome::Invoke => EventKind::Invoke,
            Outcome::Return | Outcome::Ok => EventKind::Ok,
            Outcome::Fail | Outcome::NotFound | Outcome::PreconditionFailed => EventKind::Fail,
            Outcome::Info => EventKind::Info,
        }
    }

    /// Returns whether this is a failure that reveals something about the state.
    pub(crate) fn is_observation(self) -> bool {
        matches!(self, Outcome::NotFound | Outcome::PreconditionFailed)
    }
}

/// Compares names, ignoring ASCII case, `_`, `-` and spaces.
pub(crate) fn is_same_name(a: &str, b: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| !b"_- ".contains(byte)).map(|byte| byte.to_ascii_lowercase())
    }
    letters(a).eq(letters(b))
}
