//! [`Configuration`]: what the user's ssh configuration says about a machine.

use std::process::{Command, Stdio};

use labrys_config::inventory::Login;

use super::command::{SSH, options};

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

    /// Returns `login` with the host and the port to which ssh really connects.
    pub fn applied_to(&self, login: &Login) -> Login {
        let target = self.get("hostname").unwrap_or(&login.target).to_owned();
        Login { target, port: self.port().or(login.port), ..login.clone() }
    }
}
