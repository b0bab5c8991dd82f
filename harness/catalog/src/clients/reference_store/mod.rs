//! Client and node status for the reference store.

mod accounts;
mod client;
mod locks;
#[cfg(test)]
mod one_replica;
mod rows;
pub mod sharded;
mod transactions;
mod watches;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use clap::Parser as _;
use labrys_checker::observer::Observation;
use labrys_config::{ConfigError, TestConfig, invalid};
use labrys_faults::types::Fault;
use labrys_host::{Failpoint, NodeCommandName};
use labrys_raft::{Defect, Defects, ReadMode, Role};
use labrys_store::client::{ClientOptions, StatusClient};
use labrys_store::exit::Exit;
use labrys_store::options::Arguments;
use labrys_store::server::failpoints::{Action, Point};
use labrys_workloads::ClientFactory;
use memchr::memmem;
use serde::Deserialize;

use crate::clients::{ClusterSettings, Endpoints, NodeClock, NodeStatus, Protocol, StatusSource};
use crate::description::{Exits, Variables};

pub use client::{Execution, Next, session_of};
pub use transactions::TransactionMode;
pub use watches::{PendingWatch, watch_ended};

/// The name of the protocol, and of the system.
pub const NAME: &str = "labrys-store";

/// Option that selects how reads are served.
const READ_MODE: &str = "read-mode";
/// Option that selects the node to which a client first sends an operation.
const CLIENTS: &str = "clients";
/// Option for how long a client waits for one node before it tries the next.
const ATTEMPT_TIMEOUT: &str = "attempt-timeout-ms";
/// Options that apply to clients rather than nodes.
const CLIENT_OPTIONS: [&str; 3] = [READ_MODE, CLIENTS, ATTEMPT_TIMEOUT];

/// Node flags that the harness sets.
const HARNESS_FLAGS: [&str; 10] = [
    "id",
    "listen",
    "peers",
    "join",
    "data-dir",
    "seed",
    "defect",
    "clock-file",
    "wall-clock",
    "failpoints",
];

/// Returns the node flags of a test, as `--NAME=VALUE`.
pub fn node_flags(config: &TestConfig) -> Vec<String> {
    let is_node_option = |option: &&String| {
        option.split_once('=').is_none_or(|(name, _)| !CLIENT_OPTIONS.contains(&name))
    };
    config.option.iter().filter(is_node_option).map(|option| format!("--{option}")).collect()
}

/// Returns the client options of a test.
pub fn client_options(config: &TestConfig) -> Result<ClientOptions, ConfigError> {
    client_options_of(|name| config.system_option(name))
}

fn client_options_of<'a>(
    value: impl Fn(&str) -> Option<&'a str>,
) -> Result<ClientOptions, ConfigError> {
    let begins_at_preferred = value(CLIENTS) == Some("own-node");
    let mut options = ClientOptions { begins_at_preferred, ..ClientOptions::default() };
    if let Some(text) = value(READ_MODE) {
        let mode = text.parse::<ReadMode>();
        options.read_mode =
            mode.map_err(|error| invalid("--option", format!("{READ_MODE}: {error}")))?;
    }
    if let Some(text) = value(ATTEMPT_TIMEOUT) {
        options.attempt_timeout_ms =
            text.parse::<u64>().ok().filter(|ms| *ms > 0).ok_or_else(|| {
                invalid(
                    "--option",
                    format!("{ATTEMPT_TIMEOUT}: `{text}` is not a number of milliseconds"),
                )
            })?;
    }
    Ok(options)
}

/// Returns the defects that a test of a single Raft group enables. Refuses defects of the sharded
/// store, which would have no effect.
pub fn defects(config: &TestConfig) -> Result<Defects, ConfigError> {
    let defects = all_defects(config)?;
    let Some(defect) = defects.iter().find(|defect| defect.is_sharded()) else {
        return Ok(defects);
    };
    let fix = format!("Use labrys test --system {}", sharded::NAME);
    Err(invalid("--defect", format!("`{defect}` is a defect of the sharded store. {fix}")))
}

fn all_defects(config: &TestConfig) -> Result<Defects, ConfigError> {
    let parse = |name: &String| name.parse::<Defect>().map_err(|error| invalid("--defect", error));
    config.defect.iter().map(parse).collect()
}

/// Refuses a defect that no client of etcd's API could meet, since a valid run would mean nothing.
pub(crate) fn check_defects_for_other_api(config: &TestConfig) -> Result<(), ConfigError> {
    for defect in all_defects(config)?.iter() {
        if let Some(feature) = defect.etcd_lacks() {
            let problem = format!(
                "`{defect}` needs {feature}, which the store does not offer through etcd's API. \
                 Choose one that `labrys-store defects` does not mark"
            );
            return Err(invalid("--defect", problem));
        }
    }
    Ok(())
}

/// Rejects unknown flags and flags that the harness sets.
fn check_flags(flags: &[String]) -> Result<(), ConfigError> {
    let mut names = flags.iter().filter_map(|flag| flag.trim_start_matches("--").split('=').next());
    if let Some(name) = names.find(|name| HARNESS_FLAGS.contains(name)) {
        return Err(invalid("--option", format!("`{name}` is set by labrys test itself")));
    }
    // A call to the parser costs the same for one flag as for all. Parse them together first, and
    // one by one only to locate an error.
    let all = std::iter::once(NAME).chain(flags.iter().map(String::as_str));
    if Arguments::try_parse_from(all).is_ok() {
        return Ok(());
    }
    for flag in flags {
        if let Err(error) = Arguments::try_parse_from([NAME, flag.as_str()]) {
            let text = error.to_string();
            let first = text.lines().next().unwrap_or_default().trim_start_matches("error: ");
            let problem = format!("{first} (labrys-store --help lists its flags)");
            return Err(invalid("--option", problem));
        }
    }
    Ok(())
}

/// Rejects scheduled failpoints whose name or action the store does not know.
fn check_failpoints(config: &TestConfig) -> Result<(), ConfigError> {
    for timed in &config.faults.0 {
        let Fault::Application {
            command: NodeCommandName::Failpoint(Failpoint { at, action }),
            ..
        } = &timed.fault
        else {
            continue;
        };
        at.parse::<Point>().map_err(|unknown| invalid("--faults", format!("at: {unknown}")))?;
        action
            .parse::<Action>()
            .map_err(|unknown| invalid("--faults", format!("action: {unknown}")))?;
    }
    Ok(())
}

/// Builds the protocol for a description. It is configured through system options and accepts no
/// settings.
pub fn protocol(
    settings: &toml::Value,
    _variables: &Variables,
) -> Result<Arc<dyn Protocol>, String> {
    if settings.as_table().is_some_and(toml::Table::is_empty) {
        Ok(Arc::new(ReferenceStore))
    } else {
        Err(format!("`{NAME}` has no settings"))
    }
}

/// The reference store's [`Protocol`].
#[derive(Clone, Copy, Debug)]
pub struct ReferenceStore;

impl Protocol for ReferenceStore {
    fn check(&self, config: &TestConfig) -> Result<(), ConfigError> {
        client_options(config)?;
        defects(config)?;
        check_flags(&node_flags(config))?;
        check_failpoints(config)
    }

    fn is_api_of_store(&self) -> bool {
        true
    }

    fn client_options(&self) -> &'static [&'static str] {
        &CLIENT_OPTIONS
    }

    fn node_arguments(&self, settings: &ClusterSettings) -> Vec<String> {
        let mut arguments = Vec::new();
        if matches!(settings.clock, Some(NodeClock::Libfaketime(_))) {
            arguments.push("--wall-clock".to_owned());
        }
        if settings.failpoints {
            arguments.push("--failpoints".to_owned());
        }
        arguments
    }

    fn restrict_exits(&self, exits: &mut Exits) {
        let of_disk = [Exit::DataDir, Exit::Corrupt, Exit::DiskFull, Exit::DiskFailed];
        exits.disk = Some(of_disk.map(|exit| exit as i32).to_vec());
        exits.asked = Some(vec![Exit::Success as i32]);
    }

    fn clients(&self, endpoints: &Endpoints) -> Result<Arc<dyn ClientFactory>, ConfigError> {
        let options = client_options_of(|name| endpoints.options.get(name).map(String::as_str))?;
        Ok(Arc::new(client::Sessions::new(endpoints, options)))
    }

    fn status(&self, address: &str, from: Option<IpAddr>) -> Option<Box<dyn StatusSource>> {
        let client = StatusClient::new(address).ok()?;
        Some(Box::new(Status(match from {
            Some(own) => client.from_address(own),
            None => client,
        })))
    }

    fn log_patterns(&self) -> Vec<String> {
        vec!["\"invariant_broken\"".to_owned()]
    }

    fn scan_log(&self, node: &str, log: &[u8]) -> Vec<Observation> {
        // This filter is cheap, so that most lines need not be parsed as JSON.
        let is_relevant = |line: &&[u8]| {
            memmem::find(line, b"\"leader\"").is_some()
                || memmem::find(line, b"\"invariant_broken\"").is_some()
        };
        let lines = log.split(|byte| *byte == b'\n').filter(is_relevant);
        let node = || node.to_owned();
        let observation = |line| match line {
            Line::Leader { term } => Observation::Leader { node: node(), term },
            Line::InvariantBroken { what } => {
                Observation::Invariant { name: None, node: node(), what, line: None, age_ms: None }
            }
        };
        lines
            .filter_map(|line| serde_json::from_slice::<Line>(line).ok())
            .map(observation)
            .collect()
    }
}

struct Status(StatusClient);

#[async_trait]
impl StatusSource for Status {
    async fn status(
        &mut self,
        digest_at: Option<u64>,
        timeout: Duration,
    ) -> Result<NodeStatus, String> {
        let status = self.0.status(digest_at, timeout).await.map_err(|error| error.to_string())?;
        let own = status.leader_changes.iter().filter(|change| change.leader == Some(status.node));
        let known = status
            .leader_changes
            .iter()
            .filter(|change| change.leader.is_some())
            .map(|change| change.term);
        let leader = if status.role == Role::Leader { Some(status.node) } else { status.leader };
        let current_term_led = if leader.is_some() { status.term } else { 0 };
        Ok(NodeStatus {
            member: status.node,
            term: status.term,
            leader,
            led_terms: own.map(|change| change.term).collect(),
            newest_term_led: known.fold(current_term_led, u64::max),
            log: (status.first_index, status.last_index),
            committed: status.commit_index,
            applied: status.applied_index,
            digest: status.digest_at_index.map(|digest| format!("{digest:016x}")),
            uptime_ms: Some(status.uptime_ms),
        })
    }
}

/// The relevant log events, as documented in `labrys_store::logging`. Other lines fail to parse.
#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum Line {
    Leader { term: u64 },
    InvariantBroken { what: String },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::description::Description;

    fn description() -> Description {
        crate::load::find(NAME).expect("it is built in").description
    }

    #[test]
    fn scan_log_skips_other_lines_and_garbage() {
        let log = "{\"time\":\"…\",\"level\":\"INFO\",\"node\":2,\"event\":\"leader\",\"term\":7,\
                   \"message\":\"became leader\"}\n\
                   {\"event\":\"role\",\"term\":8,\"role\":\"follower\",\"leader\":3}\n\
                   thread 'main' panicked at \"leader\"\n\
                   {\"event\":\"invariant_broken\",\"node\":2,\"what\":\"two \
                   \\\"leaders\\\"\",\"fatal\":false}\n\
                   {\"event\":\"leader\",\"te";
        let found = ReferenceStore.scan_log("n2", log.as_bytes());
        let node = || "n2".to_owned();
        assert_eq!(
            found,
            [
                Observation::Leader { node: node(), term: 7 },
                Observation::Invariant {
                    name: None,
                    node: node(),
                    what: "two \"leaders\"".to_owned(),
                    line: None,
                    age_ms: None
                },
            ]
        );
    }

    #[test]
    fn the_description_knows_the_exit_codes_of_the_store() {
        use Exit::{
            Corrupt, DataDir, DiskFailed, DiskFull, Failpoint, InvariantBroken, Listen, Other,
            Panicked,
        };
        let mut exits = description().exits;
        ReferenceStore.restrict_exits(&mut exits);
        for exit in
            [Exit::Success, Exit::Usage, Listen, DataDir, DiskFull, DiskFailed, Exit::System]
        {
            assert!(exits.environment_cause(exit as i32).is_some(), "{exit:?}");
        }
        for exit in [Other, Corrupt, InvariantBroken, Panicked] {
            assert_eq!(exits.environment_cause(exit as i32), None, "{exit:?}");
        }
        for exit in [DataDir, Corrupt, DiskFull, DiskFailed] {
            assert!(exits.allows_disk_exit(exit as i32), "{exit:?}");
        }
        assert!(!exits.allows_disk_exit(Panicked as i32));
        assert_eq!(exits.ordered, [Failpoint as i32]);
    }

    #[test]
    fn the_description_knows_the_failpoints_and_read_modes_of_the_store() {
        let commands = description()
            .commands(&Default::default())
            .expect("valid commands")
            .expect("the description defines them");
        let failpoints = commands.failpoints.expect("the description defines them");
        let places: Vec<&str> = Point::ALL.iter().map(|point| point.name()).collect();
        assert_eq!(failpoints.places, places);
        for action in &failpoints.actions {
            action.parse::<Action>().expect("an action");
        }
        let modes = &description().options[READ_MODE].values;
        assert!(modes.iter().all(|mode| mode.parse::<ReadMode>().is_ok()), "{modes:?}");
    }
}
