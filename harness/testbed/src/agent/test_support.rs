//! Test helpers for both ends of the agent protocol.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use labrys_host::DaemonSpec;

use super::protocol::AgentSetup;

pub const LONG_TIMEOUT_MS: u64 = 600_000;

/// Returns the setup for node `n1` at 127.0.0.1, with one remote peer.
pub fn setup(directory: &Path, silence_ms: u64) -> AgentSetup {
    let address = |last| IpAddr::V4(Ipv4Addr::new(127, 0, 0, last));
    AgentSetup {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        run_tag: "agent".parse().expect("a tag"),
        node: "n1".to_owned(),
        addresses: [("n1".to_owned(), address(1)), ("n2".to_owned(), address(2))].into(),
        directory: directory.to_owned(),
        silence_ms,
        real_clock: false,
        process: None,
        shares_host: false,
    }
}

pub fn sleeper(directory: &Path) -> DaemonSpec {
    DaemonSpec {
        program: "sleep".into(),
        args: vec!["600".to_owned()],
        directory: directory.to_owned(),
        log_file: directory.join("sleep.log"),
        ..DaemonSpec::default()
    }
}

pub fn eventually(what: &str, holds: impl FnMut() -> bool) {
    assert!(crate::process::eventually(Duration::from_secs(20), holds), "not within 20 s: {what}");
}
