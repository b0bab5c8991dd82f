//! Faults at the messages that roles send to each other.

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::lines::serde_as_string;

/// What happens to the sender of a message.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum MessageAction {
    /// Its connection is reset.
    Cut,
    /// It is killed, and restarted when the fault ends.
    Kill,
    /// It is paused until the fault ends.
    Stall,
    /// Its request gets an error in place of the reply: 503 or 429 before it arrives, or 500 after
    /// it has taken effect. Unless it is plain HTTP, this is a `close`.
    Error,
    /// Its connection is closed cleanly, before its request arrives or in place of the reply.
    Close,
    /// Its connection is closed, and its request arrives only when the fault ends.
    Late,
}

impl MessageAction {
    /// Returns whether it applies only to a request, whose reply it replaces.
    pub fn spoils_reply(self) -> bool {
        matches!(self, MessageAction::Error | MessageAction::Close | MessageAction::Late)
    }
}

impl fmt::Display for MessageAction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            MessageAction::Cut => "cut",
            MessageAction::Kill => "kill",
            MessageAction::Stall => "stall",
            MessageAction::Error => "error",
            MessageAction::Close => "close",
            MessageAction::Late => "late",
        })
    }
}

/// The moment just before or just after a kind of message is sent, such as
/// `after app to db: COMMIT`. With `COMMIT #3` it is the third such message from the start of the
/// fault.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MessagePoint {
    /// Whether the message is still sent.
    pub is_after: bool,
    /// The roles of the sender and the receiver, and the kind.
    pub message: String,
    /// How many such messages pass first.
    pub skipped: u32,
}

serde_as_string!(MessagePoint);

impl FromStr for MessagePoint {
    type Err = String;

    fn from_str(text: &str) -> Result<MessagePoint, String> {
        match text.split_once(' ') {
            Some((moment @ ("before" | "after"), message)) => {
                // `messages.txt` says after a tab which are requests.
                let message = message.replace("\t(request)", "");
                let message = message.as_str();
                let (message, number) = message.rsplit_once(" #").unwrap_or((message, "1"));
                let number: NonZeroU32 = number
                    .parse()
                    .map_err(|_| format!("`{text}`: expected a number from 1 after `#`"))?;
                Ok(MessagePoint {
                    is_after: moment == "after",
                    message: message.to_owned(),
                    skipped: number.get() - 1,
                })
            }
            _ => Err(format!(
                "`{text}` must be `before` or `after`, and a line of a node's `messages.txt`"
            )),
        }
    }
}

impl fmt::Display for MessagePoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", if self.is_after { "after" } else { "before" }, self.message)?;
        if self.skipped > 0 {
            write!(formatter, " #{}", self.skipped + 1)?;
        }
        Ok(())
    }
}

impl MessagePoint {
    /// Returns the role that sends the message.
    pub fn sender(&self) -> &str {
        self.message.split_once(' ').map_or(&self.message, |(sender, _)| sender)
    }
}

/// The one fault of an execution in a sweep, such as `kill after app to db: COMMIT`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SweepPoint {
    /// What happens.
    pub action: SweepAction,
    /// When it happens.
    pub at: MessagePoint,
}

/// What a sweep does to the sender of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SweepAction {
    /// Its connection is reset.
    Cut,
    /// It is killed and restarted.
    Kill,
    /// It is paused until others have overtaken it, but no timeout expires.
    Delay,
    /// It is paused until timeouts have expired.
    Stall,
    /// See [`MessageAction::Error`].
    Error,
    /// See [`MessageAction::Close`].
    Close,
    /// See [`MessageAction::Late`].
    Late,
}

impl SweepAction {
    fn name(self) -> &'static str {
        match self {
            SweepAction::Cut => "cut",
            SweepAction::Kill => "kill",
            SweepAction::Delay => "delay",
            SweepAction::Stall => "stall",
            SweepAction::Error => "error",
            SweepAction::Close => "close",
            SweepAction::Late => "late",
        }
    }
}

serde_as_string!(SweepPoint);

impl FromStr for SweepPoint {
    type Err = String;

    fn from_str(text: &str) -> Result<SweepPoint, String> {
        let (name, at) = text.split_once(' ').unwrap_or((text, ""));
        use SweepAction::{Close, Cut, Delay, Error, Kill, Late, Stall};
        let actions = [Cut, Kill, Delay, Stall, Error, Close, Late];
        let action = actions.into_iter().find(|action| action.name() == name);
        Ok(SweepPoint {
            action: action.ok_or_else(|| {
                format!("`{text}` must begin with cut, kill, delay, stall, error, close or late")
            })?,
            at: at.parse()?,
        })
    }
}

impl fmt::Display for SweepPoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.action.name(), self.at)
    }
}
