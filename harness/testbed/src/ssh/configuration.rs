//! [`Configuration`]: what the user's ssh configuration says about a machine.

use std::process::{Command, Stdio};
use std::time::Duration;

use labrys_config::inventory::Login;

use super::command::{Patience, SSH, options};

/// How long the first connection to a machine may take. A busy virtual machine needs many seconds
/// for a login.
const FIRST_TIMEOUT: Duration = Duration::from_secs(60);

/// The same for a later one, which must be back before the agent gives up on the harness.
const LATER_TIMEOUT: Duration = Duration::from_secs(5);

/// The silence after which a later connection counts as dead.
const LATER_SILENCE: Duration = Duration::from_secs(4);

/// The output of `ssh -G`, which applies `Host`, `Match` and `Include` as a connection would.
pub(super) struct Configuration(String);

impl Configuration {
    /// Asks ssh. The result is empty if there is none, which an attached cluster does not need.
    pub fn of(login: &Login) -> Configuration {
        if login.is_local {
            return Configuration(String::new());
        }
        let mut ssh = Command::new(SSH);
        ssh.arg("-G").args(options(login)).arg(&login.target).stdin(Stdio::null());
        let printed = ssh.output().map(|output| output.stdout).unwrap_or_default();
        Configuration(String::from_utf8_lossy(&printed).into_owned())
    }

    /// Returns the value of a keyword in lower case, unless it is `none`.
    pub fn get(&self, keyword: &str) -> Option<&str> {
        let mut settings = self.0.lines().filter_map(|line| line.split_once(' '));
        let (_, value) = settings.find(|(name, _)| *name == keyword)?;
        (value != "none").then_some(value)
    }

    /// Returns the port of the machine's sshd.
    pub fn port(&self) -> Option<u16> {
        self.get("port")?.parse().ok()
    }

    /// Returns the patience at the start of a run.
    pub fn first_patience(&self) -> Patience {
        let connect = self.connect_timeout().unwrap_or(FIRST_TIMEOUT);
        Patience { connect, silence: connect.max(FIRST_TIMEOUT) }
    }

    /// Returns the patience while a run is in progress.
    pub fn later_patience(&self) -> Patience {
        Patience {
            connect: self.connect_timeout().unwrap_or(LATER_TIMEOUT),
            silence: LATER_SILENCE,
        }
    }

    fn connect_timeout(&self) -> Option<Duration> {
        let seconds = self.get("connecttimeout")?.parse().ok();
        seconds.filter(|seconds| *seconds > 0).map(Duration::from_secs)
    }

    /// Returns whether ssh forgets the machine's host key, as Vagrant and Lima tell it to.
    pub fn forgets_host_key(&self) -> bool {
        self.get("userknownhostsfile") == Some("/dev/null")
    }

    /// Returns `login` with the host and the port to which ssh really connects.
    pub fn applied_to(&self, login: &Login) -> Login {
        let target = self.get("hostname").unwrap_or(&login.target).to_owned();
        Login { target, port: self.port().or(login.port), ..login.clone() }
    }
}
