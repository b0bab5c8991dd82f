//! [`ExitStatus`]: how a node's process ended.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How a node's process ended. A history has it as text, such as `exit code 101` or `signal 6`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(from = "String", into = "String")]
pub enum ExitStatus {
    /// It exited with this code.
    Code(i32),
    /// It was killed by this signal, in the numbering of Linux.
    Signal(i32),
    /// Neither is known. The text is only shown.
    Other(String),
}

impl ExitStatus {
    /// Returns whether the processor stopped the program, with SIGILL, SIGBUS, SIGFPE or SIGSEGV.
    /// The program has not chosen to exit then, and its last message says nothing about the cause.
    pub(crate) fn is_trap(&self) -> bool {
        matches!(self, ExitStatus::Signal(4 | 7 | 8 | 11))
    }
}

/// Why the exit of a node's process is no crash.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum ExitExcuse {
    /// Labrys has killed or stopped it.
    Signalled,
    /// It has exited at a failpoint.
    Failpoint,
    /// It has logged its removal from the cluster.
    Removed,
    /// Its restart policy covers the exit, and other nodes were not up yet, or no longer.
    OthersDown,
    /// A command of the user's may have shut it down.
    Command,
    /// A test or a fault has called `may_exit`.
    Allowed,
    /// A test or a fault has started it in another way, with which it has not come up.
    ChangedStart,
    /// A fault of the user's has failed, so the cluster was in a state that nobody intended.
    BrokenFault,
    /// A fault at an I/O point or a message has killed it.
    KilledAtPoint,
    /// Its disk has returned an injected error, or damaged data.
    DiskError,
    /// A fault has limited its memory.
    MemoryLimit,
}

impl fmt::Display for ExitStatus {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ExitStatus::Code(code) => write!(formatter, "exit code {code}"),
            ExitStatus::Signal(signal) => write!(formatter, "signal {signal}"),
            ExitStatus::Other(text) => formatter.write_str(text),
        }
    }
}

impl From<ExitStatus> for String {
    fn from(status: ExitStatus) -> String {
        status.to_string()
    }
}

impl From<String> for ExitStatus {
    fn from(text: String) -> ExitStatus {
        let number_after = |prefix| text.strip_prefix(prefix)?.parse().ok();
        if let Some(code) = number_after("exit code ") {
            ExitStatus::Code(code)
        } else if let Some(signal) = number_after("signal ") {
            ExitStatus::Signal(signal)
        } else {
            ExitStatus::Other(text)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_status_is_written_as_text_and_read_back() {
        for (status, text) in [
            (ExitStatus::Code(11), "exit code 11"),
            (ExitStatus::Signal(11), "signal 11"),
            (ExitStatus::Other("signal lost".to_owned()), "signal lost"),
        ] {
            assert_eq!(json!(status), text);
            assert_eq!(serde_json::from_value::<ExitStatus>(json!(text)).unwrap(), status);
            assert_eq!(status.is_trap(), text == "signal 11");
        }
    }
}
