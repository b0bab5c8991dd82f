//! [`Trigger`]: events and conditions that start a fault, and their syntax.
//!
//! With `after = "new leader elected"`, the fault starts when the event occurs. With `while = "snapshot in flight"`, it starts
//! when the condition holds, and ends when it no longer does or its duration is over. Both are evaluated from the fault's `at-ms`
//! on, by the harness or the simulator.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::lines::serde_as_string;

/// The event or condition that starts a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trigger {
    /// The fault starts when this event occurs.
    After(TriggerEvent),
    /// The fault is active while this condition holds.
    While(Condition),
}

/// An event that can trigger a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TriggerEvent {
    /// A leader appears in a term higher than any seen before.
    NewLeader,
    /// This many client operations have failed or have an unknown outcome.
    OperationsFailed(u64),
    /// This many client operations have completed, with any outcome.
    OperationsCompleted(u64),
    /// Another fault was applied, identified by its 1-based position in the list.
    FaultApplied(u64),
    /// Another fault was undone.
    FaultUndone(u64),
}

/// A condition that can keep a fault active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Condition {
    /// A follower needs entries that the leader has compacted, so a snapshot is or will be sent.
    SnapshotInFlight,
    /// No leader is known.
    NoLeader,
}

serde_as_string!(TriggerEvent);
serde_as_string!(Condition);

const EVENTS: &str = "`new leader elected`, `100 operations failed`, `100 operations completed`, `fault 1 applied` or `fault 1 undone`";
const CONDITIONS: &str = "`snapshot in flight` or `no leader`";

impl fmt::Display for TriggerEvent {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TriggerEvent::NewLeader => formatter.write_str("new leader elected"),
            TriggerEvent::OperationsFailed(number) => write!(formatter, "{number} operations failed"),
            TriggerEvent::OperationsCompleted(number) => write!(formatter, "{number} operations completed"),
            TriggerEvent::FaultApplied(number) => write!(formatter, "fault {number} applied"),
            TriggerEvent::FaultUndone(number) => write!(formatter, "fault {number} undone"),
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Condition::SnapshotInFlight => "snapshot in flight",
            Condition::NoLeader => "no leader",
        })
    }
}

impl fmt::Display for Trigger {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Trigger::After(event) => write!(formatter, "after {event}"),
            Trigger::While(condition) => write!(formatter, "while {condition}"),
        }
    }
}

impl FromStr for TriggerEvent {
    type Err = String;

    fn from_str(text: &str) -> Result<TriggerEvent, String> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let number = |word: &str| word.parse().ok().filter(|number| *number > 0);
        let event = match words[..] {
            ["new", "leader", "elected"] => Some(TriggerEvent::NewLeader),
            [many, "operations", "failed"] => number(many).map(TriggerEvent::OperationsFailed),
            [many, "operations", "completed"] => number(many).map(TriggerEvent::OperationsCompleted),
            ["fault", which, "applied"] => number(which).map(TriggerEvent::FaultApplied),
            ["fault", which, "undone"] => number(which).map(TriggerEvent::FaultUndone),
            _ => None,
        };
        event.ok_or_else(|| unknown_trigger(text, EVENTS))
    }
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(text: &str) -> Result<Condition, String> {
        let all = [Condition::SnapshotInFlight, Condition::NoLeader];
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let found = all.into_iter().find(|condition| condition.to_string() == words);
        found.ok_or_else(|| unknown_trigger(text, CONDITIONS))
    }
}

fn unknown_trigger(text: &str, expected: &str) -> String {
    format!("`{text}` is not a trigger; expected {expected}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn triggers_round_trip_through_text() {
        for event in [
            TriggerEvent::NewLeader,
            TriggerEvent::OperationsFailed(100),
            TriggerEvent::OperationsCompleted(1),
            TriggerEvent::FaultApplied(2),
            TriggerEvent::FaultUndone(3),
        ] {
            assert_eq!(event.to_string().parse(), Ok(event));
        }
        for condition in [Condition::SnapshotInFlight, Condition::NoLeader] {
            assert_eq!(condition.to_string().parse(), Ok(condition));
        }
    }

    #[test]
    fn an_unknown_trigger_is_refused_with_the_known_ones() {
        for text in ["leader elected", "0 operations failed", "-1 operations failed", "fault x undone", ""] {
            let error = text.parse::<TriggerEvent>().unwrap_err();
            assert!(
                error.contains("`new leader elected`") && error.contains(&format!("`{text}`")),
                "{error}"
            );
        }
        let error = "snapshot".parse::<Condition>().unwrap_err();
        assert!(error.contains("`snapshot in flight`"), "{error}");
    }
}
