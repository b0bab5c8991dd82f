//! Faults at the messages that roles send to each other.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::lines::serde_as_string;

/// What happens to the sender of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MessageAction {
    /// Its connection is reset.
    Cut,
    /// It is killed, and restarted when the fault ends.
    Kill,
    /// It is paused until the fault ends.
    Stall,
}

impl fmt::Display for MessageAction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            MessageAction::Cut => "cut",
            MessageAction::Kill => "kill",
            MessageAction::Stall => "stall",
        })
    }
}

/// The moment just before or just after a kind of message is sent, such as `after app to db: COMMIT`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MessagePoint {
    /// Whether the message is still sent.
    pub is_after: bool,
    /// The roles of the sender and the receiver, and the kind.
    pub message: String,
}

serde_as_string!(MessagePoint);

impl FromStr for MessagePoint {
    type Err = String;

    fn from_str(text: &str) -> Result<MessagePoint, String> {
        match text.split_once(' ') {
            Some((moment @ ("before" | "after"), message)) => {
                Ok(MessagePoint { is_after: moment == "after", message: message.to_owned() })
            }
            _ => Err(format!("`{text}` must be `before` or `after`, and a line of a node's `messages.txt`")),
        }
    }
}

impl fmt::Display for MessagePoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", if self.is_after { "after" } else { "before" }, self.message)
    }
}
