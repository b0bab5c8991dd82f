//! [`DaemonSpec`]: how a node is started.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::commands::Commands;
use crate::faketime::ClockMechanism;
use crate::network::SharedNetwork;

/// The file in a node's directory that has the [`ProcessIdentity`](crate::ProcessIdentity) of its
/// most recent daemon, as JSON.
pub const DAEMON_FILE: &str = "daemon.json";

/// How to start a node's daemon. It is plain data, so that the nemesis can restart what it has
/// killed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct DaemonSpec {
    /// The program.
    pub program: PathBuf,
    /// Its arguments.
    pub args: Vec<String>,
    /// Additional environment variables.
    pub env: Vec<(String, String)>,
    /// The names of the variables that it gets from whoever starts it, besides those that every
    /// node gets. Their values may be tokens, so they stay out of the nemesis's journal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passed_variables: Vec<String>,
    /// The user as whom it sees itself, if that is not root: see [`as_user`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The node's directory, created if missing.
    pub directory: PathBuf,
    /// Its working directory, if that is not the node's directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub works_in: Option<PathBuf>,
    /// The file to which its standard output and error are appended.
    pub log_file: PathBuf,
    /// Files that the daemon overwrites when it starts, each with an archive. Before a start, their
    /// content is moved to the end of the archive.
    #[serde(default)]
    pub archived_files: Vec<(PathBuf, PathBuf)>,
    /// The TCP port on which it serves clients, if known. The nemesis uses it to check that a kill
    /// or pause reaches the process that serves clients.
    pub port: Option<u16>,
    /// Whether it has a restart policy, so that it may exit while another fault keeps it from
    /// working.
    #[serde(default)]
    pub may_exit: bool,
    /// Whether the node is a spare or has been removed, so that nothing starts it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_absent: bool,
    /// How its clock is controlled. Required for clock faults.
    pub clock: Option<ClockMechanism>,
    /// The directory of its persistent state. Required for restart faults.
    pub data_directory: Option<PathBuf>,
    /// Its administrative commands. Required for application and membership faults.
    pub commands: Option<Commands>,
    /// The command file of the disk mounted over its directory. Required for disk faults and power
    /// cuts.
    pub disk_file: Option<PathBuf>,
    /// `None` if it has a network namespace to itself, in which every packet is its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Box<SharedNetwork>>,
}

/// Returns the words before a command that make it see itself as `user`, if there is one.
///
/// A user namespace maps the real user to that one, so it needs no privilege, and no file changes
/// its owner. The command gets its own System V IPC too, because the nodes now are one user to
/// PostgreSQL, which would find the shared memory of the others in use.
pub fn as_user(user: Option<&str>) -> Vec<String> {
    let Some(user) = user else { return Vec::new() };
    // The group `nogroup` or `nobody`. Not every user has a group of the same name.
    let words =
        ["unshare", "--user", "--ipc", &format!("--map-user={user}"), "--map-group=65534", "--"];
    words.map(str::to_owned).into()
}

impl DaemonSpec {
    /// Returns the directory in which the daemon starts.
    pub fn working_directory(&self) -> &PathBuf {
        self.works_in.as_ref().unwrap_or(&self.directory)
    }

    /// Returns the additional environment variables, including those that control the daemon's
    /// clock. If the daemon uses libfaketime, call
    /// [`Libfaketime::prepare`](crate::Libfaketime::prepare) before starting it.
    pub fn environment(&self) -> Vec<(String, String)> {
        let mut environment = self.env.clone();
        let Some(ClockMechanism::Libfaketime(libfaketime)) = &self.clock else {
            return environment;
        };
        for (name, value) in libfaketime.environment() {
            match environment.iter_mut().find(|(known, _)| *known == name) {
                Some((_, known)) if name == "LD_PRELOAD" => *known = format!("{value}:{known}"),
                Some((_, known)) => *known = value,
                None => environment.push((name, value)),
            }
        }
        environment
    }
}
