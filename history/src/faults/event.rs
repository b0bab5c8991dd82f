//! [`FaultEvent`]: the one writer and the one reader of the nemesis's events.

use super::family::Family;
use super::jepsen;
use crate::{Draft, EventKind, EventRef, Process, Value};

/// What a step does to its fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Undo the fault. Sorts before `Apply`, so that at equal times one fault ends before the next
    /// begins.
    Undo,
    /// Apply the fault.
    Apply,
}

impl Action {
    /// Returns the name used in the history.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Action::Apply => "apply",
            Action::Undo => "undo",
        }
    }
}

/// The end of a step that an event records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The step begins.
    Invoke,
    /// The step is over, whether or not it has failed.
    Complete,
}

/// What an event says about its fault. Most of it is known only when a step is complete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FaultDetails {
    /// The kind as in `--nemesis`, or the name of the user's command or fault, if that is not the
    /// name of the family.
    pub name: Option<String>,
    /// The id of the user's fault of which this one is a part.
    pub within: Option<u64>,
    /// A one-line description, such as `partition n1 | n2 n3`.
    pub what: String,
    /// The nodes on which it is applied.
    pub nodes: Vec<String>,
    /// The links that drop packets, as (sender, receiver).
    pub cut: Vec<(String, String)>,
    /// Whether an effect has been observed so far. A pause is confirmed as soon as it is applied,
    /// but a partition only when it is undone and its counters of dropped packets are read.
    pub took_effect: Option<bool>,
    /// Its observed effects, in words.
    pub evidence: String,
    /// What its command has printed, as (node, text).
    pub output: Vec<(String, String)>,
    /// The files that have lost data in a power cut, as (node, path on its disk).
    pub lost_files: Vec<(String, String)>,
    /// What a power cut has discarded, as (node, sentence).
    pub discarded: Vec<(String, String)>,
    /// A period in which it only waited for its I/O point, in milliseconds.
    pub idle_ms: Option<(u64, u64)>,
    /// Whether it has restarted its nodes to reach its I/O point. That is not the effect that it
    /// seeks, but can cause a violation too.
    pub has_restarted: bool,
}

/// An event of the nemesis. Applying a fault and undoing it are *steps*, and each has two events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultEvent {
    /// Identifies the fault within its run. Other tools record none.
    pub id: Option<u64>,
    /// `None` for another tool's fault that nothing undoes, such as a jump of a clock.
    pub action: Option<Action>,
    /// `None` if the history does not say.
    pub phase: Option<Phase>,
    /// The fault's family, which is the event's function.
    pub family: Family,
    /// What else is known about the fault.
    pub details: FaultDetails,
    /// Why the step has failed, if it has.
    pub error: Option<String>,
}

impl FaultEvent {
    /// Creates an event without details.
    #[must_use]
    pub fn new(id: u64, action: Action, phase: Phase, family: Family) -> FaultEvent {
        FaultEvent {
            id: Some(id),
            action: Some(action),
            phase: Some(phase),
            family,
            details: FaultDetails::default(),
            error: None,
        }
    }

    /// Converts it to an event of the history.
    #[must_use]
    pub fn draft(&self) -> Draft {
        Draft::new(Process::nemesis(), EventKind::Info, self.family.name(), self.value())
            .with_error(self.error.as_deref().map(Value::from))
    }

    /// Returns the value of its event: a map without the fields that say nothing.
    #[must_use]
    pub fn value(&self) -> Value {
        let number = |number: u64| Value::Int(number.try_into().unwrap_or(i64::MAX));
        let text = |text: &str| (!text.is_empty()).then(|| Value::from(text));
        let pairs = |pairs: &[(String, String)]| {
            let pair = |(a, b): &(String, String)| Value::vector([a, b].map(Value::string));
            (!pairs.is_empty()).then(|| Value::Vector(pairs.iter().map(pair).collect()))
        };
        let phase = self.phase.map(|phase| match phase {
            Phase::Invoke => "invoke",
            Phase::Complete => "complete",
        });
        let details = &self.details;
        let nodes = Value::Vector(details.nodes.iter().map(Value::string).collect());
        let has_nodes = self.phase == Some(Phase::Complete) || !details.nodes.is_empty();
        let fields = [
            ("fault", self.id.map(number)),
            ("action", self.action.map(|action| action.name().into())),
            ("phase", phase.map(Value::from)),
            ("name", details.name.as_deref().map(Value::from)),
            ("within", details.within.map(number)),
            ("what", text(&details.what)),
            ("nodes", has_nodes.then_some(nodes)),
            ("cut", pairs(&details.cut)),
            ("took_effect", details.took_effect.map(Value::Bool)),
            ("evidence", text(&details.evidence)),
            ("output", pairs(&details.output)),
            ("lost_files", pairs(&details.lost_files)),
            ("discarded", pairs(&details.discarded)),
            ("idle_ms", details.idle_ms.map(|(a, b)| Value::vector([a, b].map(number)))),
            ("restarted", details.has_restarted.then_some(Value::Bool(true))),
        ];
        Value::fields(fields.into_iter().filter_map(|(name, field)| Some((name, field?))))
    }

    /// Reads an event of the nemesis, as far as it has our fields. One of another shape counts as
    /// absent.
    #[must_use]
    pub fn read(event: EventRef<'_>) -> FaultEvent {
        let value = event.value;
        let get = |name| value.get(name).filter(|field| !field.is_nil());
        let list = |name| get(name).and_then(Value::as_sequence).unwrap_or_default();
        let pairs = |name| {
            let pair = |pair: &Value| match pair.as_sequence()? {
                [a, b] => Some((a.unquoted(), b.unquoted())),
                _ => None,
            };
            list(name).iter().filter_map(pair).collect()
        };
        let mut read = FaultEvent {
            id: get("fault").and_then(number),
            action: action_of(value),
            phase: match get("phase").and_then(Value::as_text) {
                Some("invoke") => Some(Phase::Invoke),
                Some("complete") => Some(Phase::Complete),
                _ => None,
            },
            family: jepsen::family(event.f),
            details: FaultDetails {
                name: get("name").map(Value::unquoted),
                within: get("within").and_then(number),
                what: get("what").map(Value::unquoted).unwrap_or_default(),
                nodes: list("nodes").iter().map(Value::unquoted).collect(),
                cut: pairs("cut"),
                took_effect: get("took_effect").map(|flag| *flag == Value::Bool(true)),
                evidence: get("evidence").map(Value::unquoted).unwrap_or_default(),
                output: pairs("output"),
                lost_files: pairs("lost_files"),
                discarded: pairs("discarded"),
                idle_ms: match list("idle_ms") {
                    [from, until] => number(from).zip(number(until)),
                    _ => None,
                },
                has_restarted: get("restarted") == Some(&Value::Bool(true)),
            },
            error: event.error().or(get("error")).map(Value::unquoted),
        };
        if event.f != read.family.name() {
            read.details.name.get_or_insert_with(|| event.f.to_string());
        }
        read
    }
}

/// Returns the fault's id and the action from the value of an event, without reading the rest.
#[must_use]
pub fn step_of(value: &Value) -> Option<(u64, Action)> {
    Some((number(value.get("fault")?)?, action_of(value)?))
}

fn action_of(value: &Value) -> Option<Action> {
    let word = value.get("action")?.as_text()?;
    [Action::Undo, Action::Apply].into_iter().find(|action| action.name() == word)
}

fn number(value: &Value) -> Option<u64> {
    value.as_int()?.try_into().ok()
}
