//! [`RestartPolicy`]: whether a node that has exited by itself is started again.

use labrys_testbed::lifecycle::DaemonExit;
use schemars::JsonSchema;
use serde::Deserialize;

/// When a node that exits by itself is started again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RestartPolicy {
    /// Never: any such exit is a crash.
    #[default]
    No,
    /// Unless its exit code is 0.
    OnFailure,
    /// After any exit.
    #[serde(alias = "unless-stopped")]
    Always,
}

impl RestartPolicy {
    /// Returns whether a node is started again after `exit`.
    pub fn covers(self, exit: &DaemonExit) -> bool {
        match self {
            RestartPolicy::No => false,
            RestartPolicy::OnFailure => exit.exit_code != Some(0),
            RestartPolicy::Always => true,
        }
    }
}
