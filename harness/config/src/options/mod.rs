//! The configuration of a test.
//!
//! [`TestOptions`] declares each option once, for both flags and TOML files. `labrys_run::resolve`
//! merges them with a system's defaults and with the values that the seed chooses.
//!
//! [`TestConfig`] is the resolved configuration. A run records it as `test.toml`, which is itself a
//! valid campaign file (a TOML file of test options): `labrys test RUN_DIR/test.toml` repeats the
//! test.

mod campaign;
mod checks;
mod commands;
mod concurrency;
pub mod date;
mod disk;
mod faults;
mod lasting;
mod own_faults;
mod recovery;
mod secrets;
mod support;
mod sweep;
mod testbed;
mod violation;

use std::path::{Path, PathBuf};
use std::time::Duration;

use labrys_checker::transactions::consistency::Level;
use labrys_checker::transactions::sessions::Guarantee;
use labrys_faults::plan::FaultList;
use labrys_faults::types::{DiskKind, Family};
use labrys_seed::Seed;
use labrys_workloads::{WorkloadOptions, WrittenValues, sessions};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::inventory::Inventory;

pub use self::commands::UserCommands;
pub use self::concurrency::{Concurrency, MIN_THREADS_FOR_TWO_WRITERS};
pub use self::faults::{ClockMechanism, InboundCut, tolerated_families};
pub use self::lasting::{example_of, fault_of};
pub use self::own_faults::{OwnFault, OwnFaults};
pub use self::recovery::RecoveryTimeout;
pub use self::sweep::Sweep;
pub use self::testbed::{Capabilities, TestbedKind};
pub use self::violation::RecordedViolation;

use self::faults::read_faults;

/// An invalid configuration.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the error messages document the variants")]
pub enum ConfigError {
    #[error("{path}: {source}")]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("{path}: {source}")]
    Malformed { path: PathBuf, source: Box<toml::de::Error> },
    #[error("{path}: {problem}")]
    System { path: PathBuf, problem: String },
    #[error("{option}: {problem}")]
    Invalid { option: &'static str, problem: String },
    #[error("install: {0}")]
    Install(String),
}

/// The evidence that a run's verdict is based on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Checks {
    /// Everything that the system exposes, including the internal state of its nodes
    All,
    /// Only what every system exposes: results of operations, and node exits
    BlackBox,
}

/// Generates the following from one declaration of each option:
///
/// - `TestOptions`, in which every option may be unset;
/// - `TestConfig`, in which every option has a value;
/// - the methods that merge options and apply defaults.
///
/// An option starts with the clap attributes of its flag in brackets, or with `@skip` if only
/// campaign files can set it.
macro_rules! options {
    ($(
        $(#[doc = $doc:literal])+
        $([$($argument:tt)+])? $(@$file_only:ident)? $field:ident
            : $type:ty $([serde $with:literal])? = $default:expr;
    )+) => {
        /// The options of `labrys test`. Unset options take their defaults.
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, clap::Args, JsonSchema)]
        #[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
        pub struct TestOptions {
            $(
                $(#[doc = $doc])+
                $(#[arg(long, $($argument)+)])?
                $(#[arg($file_only)])?
                $(#[serde(with = $with)] #[schemars(with = "Option<String>")])?
                pub $field: Option<$type>,
            )+
            /// Randomize the options that you leave unset (swarm testing)
            ///
            /// The chosen values are printed. With false, unset options keep fixed defaults
            /// [default: true, unless a campaign names faults or is a sweep]
            #[arg(long, value_name = "BOOL")]
            pub swarm: Option<bool>,
            /// The violation that this simulated run once showed, as `labrys shrink` records it. If
            /// the run is now valid, its faults are tried with enough other seeds to show that the
            /// bug is fixed. A gate runs such a campaign once, with its own seed
            #[arg(skip)]
            pub violation: Option<RecordedViolation>,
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
            /// The replication groups. They come from the system's description, and are empty until
            /// the description has been loaded.
            #[serde(skip)]
            pub groups: Vec<labrys_faults::types::Group>,
        }

        impl TestConfig {
            /// Returns the options that resolve to this configuration.
            pub fn to_options(&self) -> TestOptions {
                TestOptions { $($field: Some(self.$field.clone()),)+ swarm: None, violation: None }
            }
        }

        impl TestOptions {
            /// Returns these options, with each unset option taken from `other`.
            pub fn or(mut self, mut other: TestOptions) -> TestOptions {
                // `unavailable` refers to the `nemesis` of the same options, so it is overridden
                // along with it.
                if self.nemesis.is_some() && other.nemesis.is_some() {
                    other.unavailable = None;
                }
                // A list of faults would replace the kinds that are meant to override it.
                if self.nemesis.is_some() {
                    other.faults.take_if(|faults| !faults.0.is_empty());
                }
                self.option = merge_options(self.option, other.option.take());
                self.secret = merge_options(self.secret, other.secret.take());
                if let (Some(ours), Some(others)) = (&mut self.commands, &mut other.commands) {
                    others.0.append(&mut ours.0);
                    self.commands = None;
                }
                if let (Some(ours), Some(others)) = (&mut self.own_faults, &mut other.own_faults) {
                    others.0.append(&mut ours.0);
                    self.own_faults = None;
                }
                TestOptions {
                    $($field: self.$field.or(other.$field),)+
                    swarm: self.swarm.or(other.swarm),
                    violation: self.violation.or(other.violation),
                }
            }

            /// Applies the defaults and validates the result. `fresh_seed` is used if no seed was
            /// given. To randomize options, call `swarm::randomize` first.
            pub fn resolve(mut self, fresh_seed: Seed) -> Result<TestConfig, ConfigError> {
                self.seed.get_or_insert(fresh_seed);
                let config = self.with_defaults();
                config.validate()?;
                Ok(config)
            }

            /// Fills in the defaults without validating the result. Validation depends on the
            /// environment, e.g. on the working directory.
            fn with_defaults(self) -> TestConfig {
                let key_count_was_given = self.key_count.is_some();
                let nodes_was_given = self.nodes.is_some();
                let consistency_was_given = self.consistency.is_some();
                let fault_free = self.fault_free;
                let mut config = TestConfig {
                    $($field: match self.$field {
                        Some(value) => value,
                        None => $default,
                    },)+
                    groups: Vec::new(),
                };
                if !nodes_was_given && !config.hosts.machines.is_empty() {
                    config.nodes = config.hosts.machines.len().saturating_sub(config.spare_nodes);
                }
                config.complete_listed_faults();
                if !consistency_was_given && config.workload == sessions::NAME {
                    config.consistency = Guarantee::default().to_string();
                }
                if let Some(guarantee) = Guarantee::named(&config.consistency) {
                    config.consistency = guarantee.to_string();
                }
                if let Some(level) = Level::named(&config.consistency)
                    && config.workload != sessions::NAME
                {
                    // Clients know a level only by its canonical name.
                    config.consistency = level.to_string();
                }
                if !key_count_was_given {
                    let max_keys = config.threads() / MIN_THREADS_FOR_TWO_WRITERS;
                    config.key_count = config.key_count.min(max_keys).max(1);
                }
                config.fault_free = fault_free.unwrap_or(config.longest_interval());
                config
            }
        }
    };
}

/// The default duration of a run. A longer run reaches more states, but a series then tries fewer
/// configurations.
pub const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(30);

options! {
    /// Name of the test, and of the directory that holds its runs
    ///
    /// Defaults to the name of the system
    [value_name = "NAME"] name: String = "labrys".to_owned();
    /// Number of nodes, 1 to 99
    [value_name = "N"] nodes: usize = 5;
    /// How long to run clients and faults, e.g. 30s or 2m
    ///
    /// When this option is randomized, a run lasts 30 times --failover-time, but at least 30s and
    /// at most 3m. A run without faults then lasts 30s
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    time_limit: Duration [serde "humantime_serde"] = DEFAULT_TIME_LIMIT;
    /// Number of clients: 10, or 2n for two per node
    [value_name = "N|Nn"] concurrency: Concurrency = Concurrency::Threads(10);
    /// Mean operations per second in total; 0 means unlimited
    [value_name = "OPS/S"] rate: f64 = 1000.0;
    /// What the clients do, e.g. register or list-append
    ///
    /// It can also be a file such as inventory.py, or none for faults without clients
    [value_name = "NAME|FILE"] workload: String = "register".to_owned();
    /// A command that is the workload, such as a short driver, or a directory of commands in the
    /// convention of Antithesis. On the command line it follows `--`. See docs/services.md
    @skip command: Vec<String> = Vec::new();
    /// Shell command that checks your data after the recovery
    ///
    /// The driver may then fail under faults. It must print a line `examined N`, where N counts the
    /// records that it has looked at, and grows when the driver runs. See docs/services.md
    [value_name = "COMMAND"]
    finally: String = String::new();
    /// Whether to try one fault at a time at each kind of message, or which such points to try
    ///
    /// Defaults to true for a simulated command against a system with roles, unless you choose the
    /// faults. In a series, only the first run is a sweep, and the others have random faults
    @skip
    sweep: Sweep = Sweep::OFF;
    /// Built-in model, or a file with your own model or checker
    ///
    /// For example, total-queue suits a queue that delivers at least once. By default, Labrys uses
    /// the model that the system's description lists for the workload under `models`. If the
    /// description lists none, Labrys uses the workload's own model. See docs/workloads.md
    [value_name = "NAME|FILE"] model: String = String::new();
    /// Isolation level to request and check, e.g. serializable
    ///
    /// The sessions workload takes a session guarantee instead, such as read-your-writes, and
    /// defaults to causal. See docs/transactions.md
    [value_name = "LEVEL"] consistency: String = Level::default().to_string();
    /// Faults to inject, e.g. partition,kill:leader; or none, or all
    ///
    /// Each entry is a fault kind; `labrys help test` describes the kinds. Related kinds form a
    /// family: for example, partition-halves belongs to the family partition.
    ///
    /// `all` selects every family that the system and the testbed support, except restart, reboot
    /// and message.
    ///
    /// To give one kind its own --nemesis-interval, append a duration, as in `kill=3s`
    [value_name = "KIND[:TARGET]", value_delimiter = ',']
    nemesis: Vec<String> = ["partition", "pause", "kill"].map(String::from).to_vec();
    /// Mean duration of a fault, and of the gap after it
    ///
    /// The gap is the time between two faults of the same kind. The minimum is 20ms. The special
    /// value 0s makes each of these times random, between 0.1 and 10 times --failover-time
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    nemesis_interval: Duration [serde "humantime_serde"] = Duration::from_secs(5);
    /// Roughly how long the system takes to elect a leader
    ///
    /// Random fault durations and lease lengths scale with it. Defaults to the `failover-time` of
    /// the system's description, if it has one
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    failover_time: Duration [serde "humantime_serde"] = Duration::from_secs(1);
    /// Length of each fault-free period, in which the cluster can recover; 0s disables these
    /// periods
    ///
    /// Defaults to --nemesis-interval. If --nemesis-interval is 0s, defaults to ten times
    /// --failover-time. The time between two periods is six times that default
    @skip fault_free: Duration [serde "humantime_serde"] = Duration::from_secs(5);
    /// Maximum percentage of the run in which planned faults may leave the cluster without a
    /// majority or a leader; 100 means unlimited
    ///
    /// The planner shortens or drops faults to stay within this budget. Some fault kinds consist of
    /// several coordinated faults, called a sequence; a sequence is planned whole or not at all.
    ///
    /// On real nodes, Labrys also measures the percentage of seconds in which no operation
    /// succeeded, and holds back new faults while that percentage exceeds the budget
    @skip outage_budget: u8 = 100;
    /// Faults that must take effect, or the verdict is unknown
    ///
    /// Name fault kinds or families, each of which must take effect at least once; or all, or none.
    /// By default, each kind that you name in --nemesis must, and each fault that --faults lists
    [value_name = "KIND", value_delimiter = ',']
    require_effect: Vec<String> = Vec::new();
    /// Seed of all random choices; printed by every run
    ///
    /// Defaults to a random seed. The default is 1 when the simulator makes several runs, and with
    /// --shard
    // `resolve` always sets it, so this value is never used.
    [value_name = "U64"] seed: Seed = Seed(0);
    /// What the clocks of a simulated run show at its start, such as 2027-01-01T00:00:00Z
    ///
    /// Defaults to 2027-01-01T00:00:00Z, so that a seed gives the same run on any day. A gate's
    /// seed that is a day, such as 20261121, gives the end of that day. `tomorrow` is the next
    /// midnight in UTC, when a certificate that was made outside the run is valid
    @skip date: String = String::new();
    /// Mean time that the simulator adds to each message between two nodes while the clients run.
    /// It is randomized with `swarm`
    @skip
    link_latency: Duration [serde "humantime_serde"] = Duration::ZERO;
    /// Mean time that the simulator adds to each sync while the clients run. It is randomized with
    /// `swarm`
    @skip
    sync_latency: Duration [serde "humantime_serde"] = Duration::ZERO;
    /// Fault families that are planned, but then left out. A randomized run lists those that its
    /// machine cannot inject
    @skip
    unavailable: Vec<Family> = Vec::new();
    /// Any number but 0 gives the clients other operations. The faults, and the places where the
    /// simulator delays a node, stay those of the seed
    @skip variation: u32 = 0;
    /// Number of keys in use at a time; at most one per client
    [value_name = "N"] key_count: usize = 5;
    /// Number of operations on a key before it is replaced
    [value_name = "N"] ops_per_key: u64 = 500;
    /// Write a distinct value each time
    ///
    /// Every read then identifies its write. Otherwise writes choose among five values
    [value_name = "BOOL"] unique_values: bool = false;
    /// Where the nodes run: netns, ssh, attached or sim
    [value_name = "NAME", value_enum] testbed: TestbedKind = TestbedKind::default();
    /// File system that holds the nodes' data in runs with power cuts or disk faults
    ///
    /// - `fuse`: a new file is durable only once its directory is synced.
    /// - `journaled`: behaves like ext4 and XFS. This is the default for all systems but the
    ///   reference store.
    /// - `ext4`: a real ext4 file system. It needs root, and its only storage fault is
    ///   power-cut-plain.
    @skip disk: DiskKind = DiskKind::Fuse;
    /// System under test: a name from `labrys system list`, or a path
    ///
    /// A path names a system.toml or its directory; see docs/systems.md
    [value_name = "NAME|PATH"] system: String = DEFAULT_SYSTEM.to_owned();
    /// Option of the system, e.g. read-mode=lease; repeatable
    ///
    /// `labrys system show NAME` lists a system's options
    [value_name = "NAME=VALUE"] option: Vec<String> = Vec::new();
    /// Option or environment variable whose value is redacted; repeatable
    ///
    /// The value appears neither in the files nor in the output of the run. See SECURITY.md
    [value_name = "NAME"] secret: Vec<String> = Vec::new();
    /// Directory for the run directories
    [value_name = "DIR"] out: PathBuf = PathBuf::from(crate::output::DEFAULT);
    /// How long a client waits for a response
    ///
    /// Final reads on real nodes wait at least 2s
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    operation_timeout: Duration [serde "humantime_serde"] = Duration::from_secs(1);
    /// How long the cluster may take to start, and to recover
    ///
    /// The recovery begins after the last fault. Client programs get the same time to start, and a
    /// failing --finally is repeated for as long. The default is 30s, but 30m for --finally in the
    /// simulator
    [value_name = "DURATION"]
    recovery_timeout: RecoveryTimeout = RecoveryTimeout(None);
    /// Faults to hold until clients are served again; or all
    ///
    /// They follow the time limit one at a time, each on one node of a recovered cluster: kill,
    /// pause, isolated, deaf, mute, partial-cut, disk-full, disk-errors or disk-hang. Each hits the
    /// leader and then a follower, unless you add :leader or :follower. Default runs have a few if
    /// the system promises `stays-available`. See docs/availability.md
    [value_name = "KIND[:ROLE]", value_delimiter = ',']
    lasting_faults: Vec<String> = Vec::new();
    /// Check liveness while one node can send but not receive
    ///
    /// The check comes at the end of the run, and the value selects the node. The other nodes must
    /// have a leader in spite of the cut. The check needs at least three nodes, and the nodes must
    /// report their leader
    [value_name = "ROLE", value_enum] inbound_cut: InboundCut = InboundCut::None;
    /// Which clock the clock faults change
    ///
    /// - `own`: the system's own clock, if the system has one.
    /// - `libfaketime`: the wall clock of each node's process.
    @skip clock_by: ClockMechanism = ClockMechanism::Own;
    /// Which evidence the verdict may use
    @skip checks: Checks = Checks::All;
    /// Time for the checker, after which the verdict is unknown
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    check_time_limit: Duration [serde "humantime_serde"] = Duration::from_secs(120);
    /// Longest allowed outage
    ///
    /// In an outage, clients of the healthy nodes try to write, and none is served. A longer one
    /// makes the run invalid; 0s means unlimited
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    max_outage: Duration [serde "humantime_serde"] = Duration::ZERO;
    /// Largest allowed share of the run spent in outages
    ///
    /// Outages of 500ms or more count. A larger share makes the run invalid; 100 means unlimited
    [value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100)]
    max_outage_percent: u8 = 100;
    /// Longest allowed time from a fault's end to a success
    ///
    /// The run is invalid if no operation succeeds within this time; 0s means unlimited
    [value_name = "DURATION", value_parser = humantime::parse_duration]
    max_recovery: Duration [serde "humantime_serde"] = Duration::ZERO;
    /// Smallest allowed share of successful operations
    ///
    /// A smaller share makes the run invalid. A failed cas, acquire or release is not counted
    [value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100)]
    min_success_percent: u8 = 0;
    /// Stop a run soon after its first new violation
    ///
    /// A violation with a waiver stops nothing, and your own models and checkers judge only at the
    /// end. --keep-going turns this off
    [value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true"]
    fail_fast: bool = true;
    /// Enable a deliberate bug of the reference store; repeatable
    ///
    /// The reference store is Labrys's own Raft store, and the default system.
    /// `labrys-store defects` lists its defects
    [value_name = "NAME"] defect: Vec<String> = Vec::new();
    /// Run the nodes on these machines: names that ssh knows, such as n1,n2,n3, or a hosts.toml;
    /// see docs/ssh.md
    ///
    /// A campaign file names such a file, or has its content as a table
    [value_name = "NAMES|FILE", value_parser = Inventory::of_argument]
    hosts: Inventory = Inventory::default();
    /// Inject the faults in this file, instead of random ones
    ///
    /// The file is a run's internal/schedule.jsonl, or TOML with `faults = [...]`
    [value_name = "FILE", value_parser = read_faults]
    faults: FaultList = FaultList::default();
    /// Named commands that run on the nodes. Each is a kind of fault, and the kind
    /// application-command picks one at random
    @skip commands: UserCommands = UserCommands::default();
    /// Your own faults, by name, besides those of the description. See docs/own-faults.md
    @skip own_faults: OwnFaults = OwnFaults::default();
    /// The name of the test that `command` runs, if that drives the cluster itself. It runs once,
    /// for at most `time-limit`. See docs/own-tests.md
    @skip own_test: String = String::new();
    /// If that command has several tests that share the cluster, those that it leaves out, because
    /// they have run on an earlier cluster
    @skip finished_tests: Vec<String> = Vec::new();
    /// The kinds of faults that such a test begins, as far as they must be prepared: `power-cut`,
    /// `disk`, `clock`, `upgrade` or `application-failpoint`. Handovers also use the kinds here
    /// that delay messages, slow down disks or cut the power: by default, all that the system must
    /// tolerate
    @skip needs: Vec<String> = Vec::new();
    /// Number of further nodes, which stay down until a fault or test of your own starts them. The
    /// clients of a workload do not use them
    @skip spare_nodes: usize = 0;
}

impl TestOptions {
    /// Returns what the testbed can do.
    pub fn capabilities(&self) -> Capabilities {
        self.testbed.unwrap_or_default().capabilities()
    }

    /// Returns only the options that say how a system is tested, and not which one, or where the
    /// results go.
    pub fn without_system(self) -> TestOptions {
        TestOptions {
            system: None,
            option: None,
            defect: None,
            secret: None,
            name: None,
            out: None,
            swarm: None,
            ..self
        }
    }

    /// Returns the options that may name files.
    pub fn file_names(&mut self) -> impl Iterator<Item = &mut String> {
        let faults = self.own_faults.iter_mut().flat_map(|faults| faults.0.values_mut());
        let named = [&mut self.system, &mut self.workload, &mut self.model].into_iter().flatten();
        named.chain(faults.map(|fault| &mut fault.file))
    }

    /// Names the files below `directory` by relative paths, so that the options also work in
    /// another checkout.
    pub fn make_relative_to(&mut self, directory: &Path) {
        for name in self.file_names() {
            if let Ok(rest) = Path::new(name).strip_prefix(directory) {
                let relative: PathBuf = Path::new(".").join(rest).components().collect();
                *name = relative.display().to_string();
            }
        }
    }

    /// Reads a campaign file.
    pub fn read(path: &Path) -> Result<TestOptions, ConfigError> {
        let text = crate::files::read_input(path)?;
        TestOptions::parse(&text, path)?.with_hosts_read(path.parent().unwrap_or(path))
    }

    /// Reads the file that `hosts` names, if it does, for a campaign in `directory`.
    pub fn with_hosts_read(mut self, directory: &Path) -> Result<TestOptions, ConfigError> {
        if let Some(hosts) = &mut self.hosts {
            hosts.read_named(directory).map_err(|problem| invalid("hosts", problem))?;
        }
        Ok(self)
    }

    /// Parses the text of a campaign file. `path` is used in error messages.
    pub fn parse(text: &str, path: &Path) -> Result<TestOptions, ConfigError> {
        let migrated = labrys_stored::migrations::campaign::migrated(text);
        let text = migrated.as_deref().unwrap_or(text);
        toml::from_str(text).map_err(|source| match unknown_key(text, &source) {
            Some(problem) => ConfigError::System { path: path.to_owned(), problem },
            None => ConfigError::Malformed { path: path.to_owned(), source: Box::new(source) },
        })
    }

    /// Serializes the options as a campaign file.
    ///
    /// # Panics
    /// If TOML cannot represent them. [`TestOptions::resolve`] rejects such options.
    pub fn to_toml(&self) -> String {
        secrets::to_concealed_toml(self).expect("valid options are always TOML")
    }
}

/// The value of `--workload` for a run without clients.
pub const NO_WORKLOAD: &str = "none";

/// The value of `--system` for a command that runs alone.
pub const NO_SYSTEM: &str = "none";

const DEFAULT_SYSTEM: &str = "labrys-store";

/// Merges two lists of `NAME=VALUE` options by name. `first` takes precedence.
pub fn merge_options(
    first: Option<Vec<String>>,
    second: Option<Vec<String>>,
) -> Option<Vec<String>> {
    let Some(mut merged) = first else { return second };
    let mut others = second.unwrap_or_default();
    others.retain(|other| merged.iter().all(|given| name_of(given) != name_of(other)));
    merged.extend(others);
    Some(merged)
}

/// Returns the name in `NAME=VALUE`, or all of an entry without a value.
pub fn name_of(entry: &str) -> &str {
    entry.split_once('=').map_or(entry, |(name, _)| name)
}

/// Returns `duration` in whole milliseconds, saturating.
pub fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[allow(missing_docs, reason = "self-explanatory")]
impl TestConfig {
    /// Returns the default configuration, with a placeholder seed.
    pub fn defaults() -> TestConfig {
        TestOptions::default().with_defaults()
    }

    /// Returns the time between two fault-free periods. A longer one lets more faults overlap, but
    /// gives the cluster fewer chances to recover.
    pub fn fault_period(&self) -> Duration {
        self.longest_interval().saturating_mul(6)
    }

    /// Returns the interval that fault-free periods scale with.
    fn longest_interval(&self) -> Duration {
        if self.nemesis_interval.is_zero() {
            self.failover_time.saturating_mul(10)
        } else {
            self.nemesis_interval
        }
    }

    pub fn to_toml(&self) -> String {
        secrets::to_concealed_toml(self).expect("a configuration is always TOML")
    }

    pub fn threads(&self) -> usize {
        self.concurrency.threads(self.nodes)
    }

    /// Returns what the testbed can do.
    pub fn capabilities(&self) -> Capabilities {
        self.testbed.capabilities()
    }

    pub fn has_command(&self) -> bool {
        !self.command.is_empty()
    }

    /// Returns whether the run is only a command, without a system or faults.
    pub fn is_standalone_command(&self) -> bool {
        self.has_command()
            && !self.has_own_test()
            && self.system == NO_SYSTEM
            && self.has_faults().is_ok_and(|has| !has)
    }

    /// Returns whether the nodes run on the machines that `--hosts` or `--attach` lists.
    pub fn has_machines(&self) -> bool {
        !self.capabilities().is_local
    }

    pub fn workload_options(&self) -> WorkloadOptions {
        let defaults = WorkloadOptions::default();
        WorkloadOptions {
            concurrency: self.threads(),
            rate_per_second: (self.rate > 0.0).then_some(self.rate),
            key_count: self.key_count,
            ops_per_key: self.ops_per_key,
            values: if self.unique_values { WrittenValues::Unique } else { defaults.values },
            time_limit_ms: milliseconds(self.time_limit),
            failover_ms: milliseconds(self.failover_time),
            seed: Seed(self.seed.0 ^ (u64::from(self.variation) << 32)).fork("workload"),
            nodes: self.nodes,
            recovery_ms: milliseconds(self.recovery_timeout()),
            model: self.model.clone(),
            moves_keys: !self.capabilities().starts_nodes && !self.hosts.disposable,
            ..defaults
        }
    }

    /// Returns the name of the model that checks the history, or the path of a file that defines or
    /// names the model.
    pub fn checked_by(&self) -> &str {
        let of_workload = || {
            labrys_workloads::entry(&self.workload)
                .map_or(&*self.workload, |entry| entry.checked_by.name())
        };
        // With a command, `--model` applies to the histories that the command records, not to the
        // run's own, unless that has a workload too.
        if self.model.is_empty() || self.model_is_for_commands() {
            of_workload()
        } else {
            &self.model
        }
    }

    /// Returns whether `model` checks the histories that a command records.
    pub fn model_is_for_commands(&self) -> bool {
        self.has_command() && self.workload == NO_WORKLOAD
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
        if self.has_machines() {
            self.hosts
                .machines
                .iter()
                .take(self.all_nodes())
                .map(|machine| machine.name.clone())
                .collect()
        } else if self.groups.is_empty() {
            crate::inventory::numbered_names(self.all_nodes())
        } else {
            self.groups.iter().flat_map(|group| group.nodes.clone()).collect()
        }
    }
}

/// Returns whether `consistency` applies to `workload`: a session guarantee for `sessions`,
/// otherwise an isolation level.
pub fn is_valid_consistency(workload: &str, consistency: &str) -> bool {
    match workload {
        sessions::NAME => Guarantee::named(consistency).is_some(),
        _ => Level::named(consistency).is_some(),
    }
}

/// Returns the error for an invalid value of `option`.
pub fn invalid(option: &'static str, problem: impl Into<String>) -> ConfigError {
    ConfigError::Invalid { option, problem: problem.into() }
}

/// Returns the error message for an unknown `name`. `kind` is the expected sort of name, such as
/// `workload`. The message suggests a close match, or else lists the `known` names.
pub fn unknown_name(kind: &str, name: &str, known: &[&str]) -> String {
    match (closest(name, known), known) {
        (Some(close), _) if strsim::jaro_winkler(name, close) > 0.85 => {
            format!("unknown {kind} `{name}`. Did you mean `{close}`?")
        }
        (_, [others @ .., last]) if !others.is_empty() => {
            format!("unknown {kind} `{name}`. Use {} or {last}", others.join(", "))
        }
        _ => format!("unknown {kind} `{name}`. Use {}", known.concat()),
    }
}

fn closest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    known
        .iter()
        .copied()
        .max_by(|a, b| strsim::jaro_winkler(name, a).total_cmp(&strsim::jaro_winkler(name, b)))
}

/// If `error` points at an unknown top-level key of a campaign file, returns a message with the
/// closest option. Serde's own message would list every option.
fn unknown_key(text: &str, error: &toml::de::Error) -> Option<String> {
    let span = error.span()?;
    let key = text.get(span.clone())?;
    let defaults = toml::Table::try_from(TestConfig::defaults()).ok()?;
    let known: Vec<&str> =
        defaults.keys().map(String::as_str).chain(["swarm", "violation"]).collect();
    if known.contains(&key) || !text.parse::<toml::Table>().ok()?.contains_key(key) {
        return None;
    }
    let line = text[..span.start].matches('\n').count() + 1;
    Some(format!("line {line}: unknown option `{key}`. The closest is `{}`", closest(key, &known)?))
}

fn check(
    condition: bool,
    option: &'static str,
    problem: impl Into<String>,
) -> Result<(), ConfigError> {
    if condition { Ok(()) } else { Err(invalid(option, problem)) }
}

#[cfg(test)]
mod tests;
