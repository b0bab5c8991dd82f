//! The configuration of a test.
//!
//! [`TestOptions`] declares each option once, for both flags and TOML files. Flags override the file, and the file
//! overrides the defaults. Unset options can also be randomized from the seed ([`crate::swarm`]).
//!
//! [`TestConfig`] is the resolved configuration. A run records it as `test.toml`, which is itself a valid campaign
//! file: `labrys test RUN_DIR/test.toml` repeats the test.
//!
//! The same configuration serves all testbeds. Simulator-only options are in the `[simulation]` table
//! ([`SimulationOptions`]).

mod campaign;
mod checks;
mod commands;
mod concurrency;
mod disk;
mod faults;
mod secrets;
mod simulation;

use std::path::{Path, PathBuf};
use std::time::Duration;

use labrys_checker::invariants::Available;
use labrys_checker::transactions::consistency::Level;
use labrys_checker::transactions::sessions::Guarantee;
use labrys_nemesis::{DiskKind, FaultList};
use labrys_seed::Seed;
use labrys_testbed::Inventory;
pub use labrys_workloads::WORKLOADS;
use labrys_workloads::{WorkloadOptions, WrittenValues, sessions};
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use self::commands::UserCommands;
pub use self::concurrency::Concurrency;
pub use self::faults::{ClockBy, InboundCut};
pub use self::simulation::SimulationOptions;

use self::commands::read_command;
use self::faults::read_faults;
pub(crate) use self::faults::tolerated;

/// An invalid configuration.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the messages say what it is")]
pub enum ConfigError {
    #[error("{path}: {source}")]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("{path}: {source}")]
    Malformed { path: PathBuf, source: Box<toml::de::Error> },
    #[error("{path}: {problem}")]
    System { path: PathBuf, problem: String },
    #[error("{option}: {problem}")]
    Invalid { option: &'static str, problem: String },
}

/// The evidence that a run's verdict is based on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Checks {
    /// All that the system shows, also of the inside of its nodes
    All,
    /// What every system shows: results of operations, and nodes that exit
    BlackBox,
}

/// Declares the options once: the optional form (flags and file), the resolved form, the defaults, and what joins them.
macro_rules! options {
    ($(
        $(#[doc = $doc:literal])+
        $([$($argument:tt)+])? $field:ident
            : $type:ty $([serde $with:literal / $with_option:literal])? = $default:expr;
    )+) => {
        /// Options of `labrys test`; what is absent has its default.
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, clap::Args)]
        #[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
        pub struct TestOptions {
            $(
                $(#[doc = $doc])+
                #[arg(long $(, $($argument)+)?)]
                $(#[serde(with = $with_option)])?
                pub $field: Option<$type>,
            )+
            /// What only the simulator knows: a table in files, without flags.
            #[arg(skip)]
            pub simulation: Option<SimulationOptions>,
            /// Whether the seed draws the options that are not set, within what the system offers; the run prints them. false: they have
            /// their defaults. Unset: true, but false for a campaign file
            #[arg(long, value_name = "BOOL")]
            pub swarm: Option<bool>,
        }

        /// A complete test configuration.
        #[derive(Clone, Debug, PartialEq, Serialize)]
        #[serde(rename_all = "kebab-case")]
        pub struct TestConfig {
            $(
                $(#[doc = $doc])+
                $(#[serde(with = $with)])?
                pub $field: $type,
            )+
            /// Simulator-only options.
            #[serde(skip_serializing_if = "SimulationOptions::is_default")]
            pub simulation: SimulationOptions,
        }

        impl TestOptions {
            /// Returns these options, falling back to `other` for those that are unset.
            pub fn or(self, other: TestOptions) -> TestOptions {
                let option = joined(self.option.clone(), other.option.clone());
                let simulation = self.simulation.or(other.simulation);
                let swarm = self.swarm.or(other.swarm);
                let secret = joined(self.secret.clone(), other.secret.clone());
                let rest = TestOptions { $($field: self.$field.or(other.$field),)+ ..TestOptions::default() };
                TestOptions { option, secret, simulation, swarm, ..rest }
            }

            /// Applies the defaults and validates the result. `fresh_seed` is used if no seed was given. To randomize
            /// options, call [`crate::swarm::drawn`] first.
            pub fn resolve(self, fresh_seed: Seed) -> Result<TestConfig, ConfigError> {
                let config = self.with_defaults(fresh_seed);
                config.validate()?;
                Ok(config)
            }

            /// Fills in the defaults without validating the result. Validation depends on the environment, e.g. on the working directory.
            fn with_defaults(self, fresh_seed: Seed) -> TestConfig {
                let key_count_was_given = self.key_count.is_some();
                let nodes_was_given = self.nodes.is_some();
                let consistency_was_given = self.consistency.is_some();
                let (fault_free, fault_free_every) = (self.fault_free, self.fault_free_every);
                let mut config = TestConfig {
                    $($field: self.$field.unwrap_or_else(|| $default(fresh_seed)),)+
                    simulation: self.simulation.unwrap_or_default(),
                };
                if !nodes_was_given && !config.hosts.machines.is_empty() {
                    config.nodes = config.hosts.machines.len();
                }
                if !consistency_was_given && config.workload == sessions::NAME {
                    config.consistency = Guarantee::default().to_string();
                }
                if let Some(level) = Level::named(&config.consistency).filter(|_| config.workload != sessions::NAME) {
                    // Clients know a level only by its canonical name.
                    config.consistency = level.to_string();
                }
                if !key_count_was_given {
                    // The default must not exceed the number of threads.
                    config.key_count = config.key_count.min(config.threads());
                }
                let interval = config.longest_interval();
                config.fault_free = fault_free.unwrap_or(interval);
                config.fault_free_every = fault_free_every.unwrap_or(interval.saturating_mul(6));
                config
            }
        }
    };
}

/// The default duration of a run.
pub(crate) const USUAL_TIME_LIMIT: Duration = Duration::from_secs(30);

options! {
    /// Name of the test, and of the directory of its runs
    [value_name = "NAME"] name: String = |_| "labrys".to_owned();
    /// Number of nodes, 1 to 99
    [value_name = "N"] nodes: usize = |_| 5;
    /// How long clients run and faults are injected, e.g. 30s or 2m. If drawn: thirty times --failover-time, from 30s to 3m; 30s
    /// without faults
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    time_limit: Duration [serde "humantime_serde" / "humantime_serde::option"] = |_| USUAL_TIME_LIMIT;
    /// Number of client threads: 10, or 2n for two per node
    [value_name = "N|Nn"] concurrency: Concurrency = |_| Concurrency::Threads(10);
    /// Mean number of operations per second, all clients together. 0: no limit
    [value_name = "OPS/S"] rate: f64 = |_| 1000.0;
    /// Operations of the clients; `labrys test --help` lists the workloads at its end
    [value_name = "NAME"] workload: String = |_| "register".to_owned();
    /// Isolation level that clients ask the system for, and that transactions must satisfy, e.g. snapshot-isolation; for the workload
    /// sessions a guarantee, e.g. read-your-writes, or if unset causal. See docs/transactions.md
    [value_name = "LEVEL"] consistency: String = |_| Level::default().to_string();
    /// Fault kinds, comma-separated; `labrys test --help` lists them at its end. `none`: no faults. `all`: all families that
    /// the system and the testbed support, except restart. `kill=3s` sets the interval of one kind
    [value_name = "KIND[=DURATION]", value_delimiter = ',']
    nemesis: Vec<String> = |_| ["partition", "pause", "kill"].map(String::from).to_vec();
    /// Mean duration of a fault, and mean pause before the next fault of that kind; at least 20ms. 0s: each time anything from a tenth of
    /// --failover-time to ten times as long
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    nemesis_interval: Duration [serde "humantime_serde" / "humantime_serde::option"] = |_| Duration::from_secs(5);
    /// About how long the system takes to choose a new leader. With --nemesis-interval 0s, faults have times around it. Leases are shorter if it is short
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    failover_time: Duration [serde "humantime_serde" / "humantime_serde::option"] = |_| Duration::from_secs(1);
    /// Length of the fault-free periods, in which the cluster can recover. 0s: no such periods. Unset: one --nemesis-interval; if that is
    /// 0s, ten times --failover-time
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    fault_free: Duration [serde "humantime_serde" / "humantime_serde::option"]
        = |_| Duration::from_secs(5);
    /// Time with faults between two fault-free periods. Unset: six times --nemesis-interval; if that is 0s, sixty times --failover-time
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    fault_free_every: Duration [serde "humantime_serde" / "humantime_serde::option"]
        = |_| Duration::from_secs(30);
    /// Largest share of the time, in percent, in which planned faults may leave the cluster without a majority or a leader. Longer ones are
    /// shortened or left out; one with several steps is planned whole or not at all. On real nodes, faults also rest while more of the seconds have
    /// had no successful operation. 100: no limit
    [value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100)]
    outage_budget: u8 = |_| 100;
    /// Fault families that must take effect at least once each; otherwise the verdict is unknown. `all`: every family in this
    /// run
    [value_name = "FAMILY", value_delimiter = ',']
    require_effect: Vec<String> = |_| Vec::new();
    /// Seed of every random choice. Unset: a new seed, which the run prints
    [value_name = "U64"] seed: Seed = |fresh: Seed| fresh;
    /// Number of keys in use at the same time, at most the number of client threads
    [value_name = "N"] key_count: usize = |_| 5;
    /// Number of operations on a key before a new key replaces it
    [value_name = "N"] ops_per_key: u64 = |_| 500;
    /// Whether each write to a key has a value of its own, so that no other write can explain what was read. false: one of five values
    [value_name = "BOOL"] unique_values: bool = |_| false;
    /// Where the nodes run: netns (network namespaces on this machine), ssh (other machines; needs --hosts), attached (a running cluster;
    /// use --attach) or sim (the simulator)
    [value_name = "NAME"] testbed: String = |_| NETNS.to_owned();
    /// File system of the nodes in power cuts and disk faults: fuse (a new file is durable only when its directory was synced, too),
    /// journaled (as ext4 and XFS behave; the default for all systems but the reference store), or ext4 (a real one, only for power-cut-plain;
    /// needs root)
    [value_name = "fuse|journaled|ext4"] disk: DiskKind = |_| DiskKind::Fuse;
    /// System under test: a name from `labrys system list`, or the path of a description; see docs/systems.md
    [value_name = "NAME|PATH"] system: String = |_| DEFAULT_SYSTEM.to_owned();
    /// Option of the system under test, e.g. read-mode=lease; repeatable. `labrys system show NAME` lists them
    [value_name = "NAME=VALUE"] option: Vec<String> = |_| Vec::new();
    /// Option or environment variable whose value must not appear in the files and output of the run; repeatable. See SECURITY.md
    [value_name = "NAME"] secret: Vec<String> = |_| Vec::new();
    /// Directory in which the run directories are created
    [value_name = "DIR"] out: PathBuf = |_| PathBuf::from("labrys-runs");
    /// How long a client waits for an answer. For the final reads of real nodes, it waits at least 2 s
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    operation_timeout: Duration [serde "humantime_serde" / "humantime_serde::option"] = |_| Duration::from_secs(1);
    /// How long the cluster may take to start, then the client programs, and the cluster to recover after the faults are undone
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    recovery_timeout: Duration [serde "humantime_serde" / "humantime_serde::option"] = |_| Duration::from_secs(30);
    /// Liveness check after the recovery: the node with this role sends but receives nothing, and the others must have a leader. Needs three nodes that
    /// say who leads
    [value_name = "ROLE", value_enum] inbound_cut: InboundCut = |_| InboundCut::None;
    /// What clock faults change: own (the system's own clock, if it has one) or libfaketime (the wall clock of its process)
    [value_name = "MEANS", value_enum] clock_by: ClockBy = |_| ClockBy::Own;
    /// What the verdict rests on
    [value_name = "EVIDENCE", value_enum] checks: Checks = |_| Checks::All;
    /// How long the checker may search before the verdict is unknown
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    check_time_limit: Duration [serde "humantime_serde" / "humantime_serde::option"] = |_| Duration::from_secs(120);
    /// Longest time without a successful operation; a longer outage makes the run invalid. 0s: no limit
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    max_outage: Duration [serde "humantime_serde" / "humantime_serde::option"]
        = |_| Duration::ZERO;
    /// Largest share of the run, in percent, that outages of 500 ms or more may take. 100: no limit
    [value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100)]
    max_outage_percent: u8 = |_| 100;
    /// Longest time from the end of a fault to the next successful operation; a longer one makes the run invalid. 0s: no limit
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    max_recovery: Duration [serde "humantime_serde" / "humantime_serde::option"] = |_| Duration::ZERO;
    /// Smallest share of the operations, in percent, that must succeed. A failed cas, acquire or release does not count. 0: no limit
    [value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100)]
    min_success_percent: u8 = |_| 0;
    /// Stop the clients at the first violation of the workload's model. Transactions and accounts are checked only at the end
    [value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true"]
    fail_fast: bool = |_| false;
    /// Enable a known bug of the system, to test Labrys; repeatable. `cargo xtask defects --list` has the names
    [value_name = "NAME"] defect: Vec<String> = |_| Vec::new();
    /// File with the machines for --testbed ssh; see docs/ssh.md. The first machine is the first node
    [value_name = "HOSTS.TOML"] hosts: Inventory = |_| Inventory::default();
    /// File with the faults to inject instead of planned ones: a run's schedule.jsonl, or TOML with `faults = [...]`
    [value_name = "FILE", value_parser = read_faults]
    faults: FaultList = |_| FaultList::default();
    /// Command for the fault kind application-command; a shell runs it on the nodes. For several commands, and for commands
    /// that undo them, use the table `commands` of a campaign file
    [value_name = "NAME=COMMAND", value_parser = read_command]
    commands: UserCommands = |_| UserCommands::default();
}

impl TestOptions {
    /// Reads a campaign file.
    pub fn read(path: &Path) -> Result<TestOptions, ConfigError> {
        let text = std::fs::read_to_string(path)
            .map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
        TestOptions::parse(&text, path)
    }

    /// Reads the text of a campaign file; `path` is what errors call it.
    pub fn parse(text: &str, path: &Path) -> Result<TestOptions, ConfigError> {
        toml::from_str(text)
            .map_err(|source| ConfigError::Malformed { path: path.to_owned(), source: Box::new(source) })
    }

    /// Serializes the options as a campaign file.
    ///
    /// # Panics
    /// If TOML cannot represent them. [`TestOptions::resolve`] rejects such options.
    pub fn to_toml(&self) -> String {
        secrets::to_concealed_toml(self)
            .unwrap_or_else(|error| unreachable!("valid options are always TOML: {error}"))
    }
}

/// The testbed of network namespaces on this machine.
pub const NETNS: &str = "netns";

/// The testbed of machines reached by ssh.
pub const SSH: &str = "ssh";

/// The testbed of a cluster that is already running (`--attach`).
pub const ATTACHED: &str = "attached";

/// The simulated testbed.
pub const SIMULATOR: &str = "sim";

/// The values of `--testbed`.
pub const TESTBEDS: &[&str] = &[NETNS, SSH, ATTACHED, SIMULATOR];

const DEFAULT_SYSTEM: &str = "labrys-store";

/// Merges two lists of `NAME=VALUE` options by name. `first` takes precedence.
pub(crate) fn joined(first: Option<Vec<String>>, second: Option<Vec<String>>) -> Option<Vec<String>> {
    let (Some(mut first), Some(second)) = (first.clone(), second.clone()) else { return first.or(second) };
    let name = |option: &String| option.split('=').next().unwrap_or_default().to_owned();
    let given: Vec<String> = first.iter().map(name).collect();
    first.extend(second.into_iter().filter(|option| !given.contains(&name(option))));
    Some(first)
}

#[allow(missing_docs, reason = "the names say it")]
impl TestConfig {
    /// Returns the default configuration, with a placeholder seed.
    pub fn defaults() -> TestConfig {
        TestOptions::default().with_defaults(Seed(0))
    }

    /// Returns the interval that fault-free periods scale with.
    fn longest_interval(&self) -> Duration {
        match self.nemesis_interval.is_zero() {
            true => self.failover_time.saturating_mul(10),
            false => self.nemesis_interval,
        }
    }

    pub fn to_toml(&self) -> String {
        secrets::to_concealed_toml(self)
            .unwrap_or_else(|error| unreachable!("a configuration is always TOML: {error}"))
    }

    pub fn availability(&self) -> Available {
        let limit = |duration: Duration| Some(duration).filter(|duration| !duration.is_zero());
        Available {
            longest: limit(self.max_outage),
            most_percent: Some(f64::from(self.max_outage_percent)).filter(|percent| *percent < 100.0),
            recovery: limit(self.max_recovery),
            least_success_percent: Some(f64::from(self.min_success_percent)).filter(|percent| *percent > 0.0),
        }
    }

    pub fn threads(&self) -> usize {
        self.concurrency.threads(self.nodes)
    }

    pub fn is_simulated(&self) -> bool {
        self.testbed == SIMULATOR
    }

    /// Returns whether the nodes are machines from an inventory.
    pub fn has_machines(&self) -> bool {
        [SSH, ATTACHED].contains(&self.testbed.as_str())
    }

    pub fn workload_options(&self) -> WorkloadOptions {
        let usual = WorkloadOptions::default();
        let milliseconds = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        WorkloadOptions {
            concurrency: self.threads(),
            rate_per_second: (self.rate > 0.0).then_some(self.rate),
            key_count: self.key_count,
            ops_per_key: self.ops_per_key,
            values: if self.unique_values { WrittenValues::Unique } else { usual.values },
            time_limit_ms: milliseconds(self.time_limit),
            failover_ms: milliseconds(self.failover_time),
            seed: self.seed.fork("workload"),
            ..usual
        }
    }

    /// Returns the isolation level, or the default if the workload uses session guarantees.
    pub fn consistency_level(&self) -> Level {
        Level::named(&self.consistency).unwrap_or_default()
    }

    /// Returns the value of a system option, if it is set.
    pub fn system_option(&self, name: &str) -> Option<&str> {
        let mut options = self.option.iter().filter_map(|option| option.split_once('='));
        options.find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    pub fn node_names(&self) -> Vec<String> {
        let machines = self.hosts.machines.iter().map(|machine| machine.name.clone());
        let numbered = (1..=self.nodes).map(|number| format!("n{number}"));
        if self.has_machines() { machines.take(self.nodes).collect() } else { numbered.collect() }
    }
}

/// Returns whether `consistency` applies to `workload`: a session guarantee for `sessions`, otherwise an isolation
/// level.
pub(crate) fn is_level_of(workload: &str, consistency: &str) -> bool {
    match workload {
        sessions::NAME => Guarantee::named(consistency).is_some(),
        _ => Level::named(consistency).is_some(),
    }
}

/// Returns the error for an invalid value of `option`.
pub fn invalid(option: &'static str, problem: String) -> ConfigError {
    ConfigError::Invalid { option, problem }
}

fn check(holds: bool, option: &'static str, problem: impl FnOnce() -> String) -> Result<(), ConfigError> {
    if holds { Ok(()) } else { Err(invalid(option, problem())) }
}

#[cfg(test)]
mod tests;
