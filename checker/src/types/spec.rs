//! [`CheckSpec`]: everything besides the history that a verdict depends on.

use labrys_history::{Notation, ReadOptions, Value, argument, read_value};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The specification of a check. A run stores it as `check.json`, and a verdict contains the
/// specification that produced it.
///
/// The fields are the options of `labrys check`. The checker needs a model, and takes any other
/// field that is `None` literally: it starts from the state that the file declares or else from an
/// empty one, and compares exactly. `labrys-import` leaves such a field open, and infers it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CheckSpec {
    /// The name of a model, of a transactional data model, or of a workload checker; or the path of
    /// a program, which only [`Question`](crate::Question) accepts. `None` for a run without
    /// clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// The state before the first operation: a value in EDN, or [`CheckSpec::UNKNOWN`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initial: Option<String>,
    /// An isolation level or a session guarantee. The default is linearizability, or strict
    /// serializability for transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consistency: Option<String>,
    /// For `rw-register`: a per-key guarantee that is assumed in order to infer each key's version
    /// order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assume: Option<String>,
    /// The meaning of a read that returned nil.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nil_read: Option<NilRead>,
    /// How keys and values are compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compare: Option<Compare>,
    /// Whether the test ran to its end, so that its last reads are final even without the field
    /// `final`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finished: Option<bool>,
    /// How the file is read.
    #[serde(skip_serializing_if = "is_default")]
    pub read: ReadOptions,
    /// Accepts a history in which no result depends on an update.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_vacuous: bool,
    /// Limits on outages.
    #[serde(skip_serializing_if = "is_default")]
    pub availability: Availability,
    /// The settings of the run that recorded the history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<RunSpec>,
    /// The time limit for reading and checking the history. The caller enforces it through its
    /// [`Budget`](crate::Budget), which has the clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_limit_ms: Option<u64>,
    /// The memory limit for reading and checking the history. The caller enforces it through its
    /// budget too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_limit_mib: Option<u64>,
}

/// The meaning of a successful read of nil.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NilRead {
    /// The key is absent, the collection is empty, or the counter is 0.
    Absent,
    /// The result was not recorded, so the read matches any state, as in Knossos.
    Any,
}

/// How keys and values are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Compare {
    /// A string never equals a number, a keyword or nil.
    Exact,
    /// `"82"` equals `82`, `"x"` equals `:x`, `""` equals nil, and a decimal of at most 17 digits
    /// equals the nearest float.
    Loose,
}

/// Limits on outages; see [`Available`](crate::invariants::Available). `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Availability {
    /// The longest time without a successful operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_outage_ms: Option<u64>,
    /// The largest share of the history spent in outages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_outage_percent: Option<u8>,
    /// The longest time from the end of a fault to the next success.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_recovery_ms: Option<u64>,
    /// The smallest share of operations that succeed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_success_percent: Option<u8>,
}

/// The settings of a run that affect its verdict and are not recorded in its history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RunSpec {
    /// Whether the nodes' internal state is left unchecked even if they report it.
    pub is_black_box: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl CheckSpec {
    /// The value of [`CheckSpec::initial`] that accepts any initial state that explains the
    /// history.
    pub const UNKNOWN: &str = "unknown";

    /// Returns the specification for `model`, starting from an empty state.
    #[must_use]
    pub fn of_model(model: &str) -> CheckSpec {
        CheckSpec {
            model: Some(model.to_owned()),
            initial: Some("nil".to_owned()),
            ..CheckSpec::default()
        }
    }

    /// Returns the options of `labrys check` that can change a decided verdict, quoted for a shell.
    #[must_use]
    pub fn arguments(&self) -> Vec<String> {
        let nil_read =
            self.nil_read.map(|meaning| if meaning == NilRead::Any { "any" } else { "absent" });
        let compare =
            self.compare.map(|compare| if compare == Compare::Loose { "loose" } else { "exact" });
        let limits = self.availability;
        let duration = |limit_ms: Option<u64>| limit_ms.map(|limit_ms| format!("{limit_ms}ms"));
        let percent = |limit: Option<u8>| limit.map(|limit| limit.to_string());
        let options = [
            ("model", self.model.clone()),
            ("consistency", self.consistency.clone()),
            ("assume", self.assume.clone()),
            ("initial", self.initial.as_deref().map(in_current_notation)),
            ("nil-read", nil_read.map(str::to_owned)),
            ("compare", compare.map(str::to_owned)),
            ("max-outage", duration(limits.max_outage_ms)),
            ("max-outage-percent", percent(limits.max_outage_percent)),
            ("max-recovery", duration(limits.max_recovery_ms)),
            ("min-success-percent", percent(limits.min_success_percent)),
        ];
        let options =
            options.into_iter().filter_map(|(option, value)| Some(argument(option, &value?)));
        options
            .chain(self.allow_vacuous.then(|| "--allow-vacuous".to_owned()))
            .chain(self.finished.map(|finished| format!("--finished={finished}")))
            .chain(self.read.arguments())
            .collect()
    }
}

/// Rewrites the EDN text of an initial value as JSON, if that is the current notation. `--initial`
/// accepts both.
fn in_current_notation(initial: &str) -> String {
    match (Notation::current(), read_value(initial)) {
        (Notation::Json, Ok(value @ (Value::Nil | Value::Map(_) | Value::Vector(_)))) => {
            serde_json::to_string(&value).unwrap_or_else(|_| initial.to_owned())
        }
        (Notation::Json | Notation::Edn, _) => initial.to_owned(),
    }
}
