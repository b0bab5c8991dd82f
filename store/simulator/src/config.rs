//! The options of a run: those of `labrys test` that this simulator supports, and the table
//! `[simulation]`.

use std::path::Path;
use std::sync::LazyLock;

use labrys_catalog::clients::reference_store;
use labrys_catalog::system::System;
use labrys_checker::is_path;
use labrys_config::{ConfigError, NO_WORKLOAD, TestConfig, TestOptions, TestbedKind, invalid};
use labrys_faults::plan::FaultKind;
use labrys_faults::types::{ClockChange, DiskFault, Family, Fault};
use labrys_run::faults::without_unplanned_faults;
use labrys_run::swarm::{self, Machine};
use labrys_seed::Seed;
use rand::RngExt as _;
use serde::{Deserialize, Serialize};

/// The families whose faults need a real process.
const MISSING_FAMILIES: [Family; 6] = [
    Family::Message,
    Family::Application,
    Family::Resource,
    Family::Restart,
    Family::Reboot,
    Family::Own,
];

/// The store's description, without the random choices that `environment` makes in its own way.
static STORE: LazyLock<System> = LazyLock::new(|| {
    let mut store = labrys_catalog::load::find(reference_store::NAME).expect("it is built in");
    let options = &mut store.description.options;
    options.get_mut("session-ttl-ms").expect("an option").draw.clear();
    options
        .get_mut("snapshot-entries")
        .expect("an option")
        .draw
        .retain(|choice| choice.with.is_empty());
    store
});

/// A campaign file of this simulator.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(try_from = "toml::Table")]
pub struct Options {
    /// The options that `labrys test` has too.
    pub test: TestOptions,
    /// The table `[simulation]`.
    pub simulation: Option<SimulationOptions>,
}

/// All that determines a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The workload, the faults and the seed.
    pub test: TestConfig,
    /// The simulated environment.
    pub simulation: SimulationOptions,
}

impl TryFrom<toml::Table> for Options {
    type Error = toml::de::Error;

    fn try_from(mut table: toml::Table) -> Result<Options, toml::de::Error> {
        let simulation = table.remove("simulation").map(toml::Value::try_into).transpose()?;
        Ok(Options { test: table.try_into()?, simulation })
    }
}

impl From<TestOptions> for Options {
    fn from(test: TestOptions) -> Options {
        Options { test, simulation: None }
    }
}

impl Options {
    /// Parses a campaign file. `path` is used in error messages.
    pub fn parse(text: &str, path: &Path) -> Result<Options, ConfigError> {
        labrys_config::files::parse_toml(text, path)
    }

    /// Applies the defaults, which are random with `swarm`. `fresh_seed` is used if no seed was
    /// given.
    ///
    /// # Errors
    /// The options are invalid, or ask for something that needs real programs.
    pub fn resolve(self, fresh_seed: Seed) -> Result<Config, ConfigError> {
        let Options { mut test, mut simulation } = self;
        let seed = test.seed.unwrap_or(fresh_seed);
        test.testbed = Some(TestbedKind::Sim);
        test.nemesis =
            test.nemesis.map(|entries| entries.iter().flat_map(|entry| expanded(entry)).collect());
        let draws_faults =
            test.swarm == Some(true) && test.nemesis.is_none() && test.faults.is_none();
        if draws_faults && test.nemesis_interval.is_none() {
            // With a budget, even seeds too get overlapping faults instead of trials.
            test.outage_budget.get_or_insert(swarm::tables::OUTAGE_BUDGET);
        }
        // This simulator has `inbound-cut` and the core in their place.
        test.lasting_faults.get_or_insert_default();
        if test.swarm == Some(true) {
            test = swarm::randomize(
                test,
                seed,
                &STORE.description,
                Machine { missing: &MISSING_FAMILIES, cores: 1, can_hand_over: false },
            );
            simulation.get_or_insert_with(|| SimulationOptions::random(seed));
        }
        let has_key_count = test.key_count.is_some();
        let mut test = test.resolve(seed)?;
        if !has_key_count {
            // The campaigns of the defects count on many keys, even if each has only one client.
            test.key_count = TestConfig::defaults().key_count.min(test.threads());
        }
        if draws_faults {
            // The oracles see damage at once, so the kinds that go on to expose it would only cost
            // time.
            let further = || swarm::tables::FURTHER_KINDS.iter().flat_map(|(_, _, kinds)| *kinds);
            test.nemesis.retain(|entry| further().all(|(_, name)| name != entry));
            test.nemesis.retain(|entry| entry.parse().ok().is_none_or(|kind| has_kind(&kind)));
            test = without_unplanned_faults(test)?;
        }
        check(&test)?;
        Ok(Config { test, simulation: simulation.unwrap_or_default() })
    }
}

impl Config {
    /// Returns a short campaign file that starts with `comment` and gives exactly this
    /// configuration.
    pub fn to_campaign(&self, comment: &str) -> String {
        let table = |options: &SimulationOptions| {
            toml::Table::try_from(options).expect("the options are TOML")
        };
        let defaults = table(&SimulationOptions::default());
        let mut simulation = table(&self.simulation);
        simulation.retain(|name, value| defaults.get(name) != Some(&*value));
        let test = self
            .test
            .to_campaign(comment, |options, seed| Ok(Options::from(options).resolve(seed)?.test));
        format!("{test}\n[simulation]\n{simulation}")
    }
}

/// Replaces `all` in an entry of `--nemesis` by the families that this simulator has.
fn expanded(entry: &str) -> Vec<String> {
    let Some(interval) = entry.strip_prefix("all") else { return vec![entry.to_owned()] };
    let families = Family::ALL.into_iter().filter(|family| !MISSING_FAMILIES.contains(family));
    families.map(|family| format!("{family}{interval}")).collect()
}

fn has_kind(kind: &FaultKind) -> bool {
    !kind.waits_for_io_point()
        && !kind.is_in_trials()
        && !kind.needs_libfaketime()
        && kind.family().is_none_or(|family| !MISSING_FAMILIES.contains(&family))
}

fn has_fault(fault: &Fault) -> bool {
    match fault {
        Fault::IoPoint { .. }
        | Fault::Clock { change: ClockChange::JumpBackMs(_) | ClockChange::BehindMs(_), .. }
        | Fault::Disk {
            fault:
                DiskFault::ReadsFail
                | DiskFault::NextReadFails
                | DiskFault::NextWriteFails
                | DiskFault::SyncsHang,
            ..
        } => false,
        other => !MISSING_FAMILIES.contains(&other.family()),
    }
}

fn check(test: &TestConfig) -> Result<(), ConfigError> {
    let refuse = |option, what: &str| {
        Err(invalid(
            option,
            format!("the store's simulator does not support {what}. Use `labrys sim`"),
        ))
    };
    if test.system != reference_store::NAME {
        return refuse("--system", "other systems");
    }
    if test.workload == NO_WORKLOAD || is_path(&test.workload) {
        return refuse("--workload", &format!("`{}`", test.workload));
    }
    if !test.lasting()?.is_empty() {
        return refuse("--lasting-faults", "lasting faults");
    }
    if is_path(&test.model) {
        return refuse("--model", "models in files");
    }
    if let Some(kind) = test.fault_kinds()?.iter().find(|kind| !has_kind(kind)) {
        return refuse("--nemesis", &format!("`{kind}`"));
    }
    if let Some(position) = test.faults.0.iter().position(|timed| !has_fault(&timed.fault)) {
        return refuse("--faults", &format!("fault {} of the list", position + 1));
    }
    STORE.check(test)
}

/// Simulator-only options. They have no command-line flags.
///
/// Each duration is a range that is sampled anew for every event. One sample in a hundred is up to
/// ten times the upper bound, unless both bounds are equal. Faults can add further delay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct SimulationOptions {
    /// Whether to randomize the store's sizes and intervals, so that its rare code paths run.
    pub randomize_store: bool,
    /// Whether the store keeps only the tail of its log, so that a node needs a snapshot to catch
    /// up after even a short absence.
    pub short_log: bool,
    /// Whether the run ends with a liveness check, in which a random majority (the *core*) must
    /// make progress without the other nodes.
    pub core: bool,
    /// The property or checker that the run is known to violate. Shrinking sets this option.
    pub violates: Option<String>,
    /// Network latency between two machines, in microseconds.
    pub message_us: (u64, u64),
    /// Duration of a log write including its sync, in microseconds.
    pub log_write_us: (u64, u64),
    /// Duration of one step of snapshot I/O, in microseconds.
    pub snapshot_us: (u64, u64),
    /// Delay before a node handles a message, in microseconds. Messages that arrive meanwhile join
    /// the same batch.
    pub wake_up_us: (u64, u64),
    /// Time from the start of a node until it serves requests, in milliseconds.
    pub start_ms: (u64, u64),
}

impl Default for SimulationOptions {
    fn default() -> SimulationOptions {
        SimulationOptions {
            randomize_store: true,
            short_log: false,
            core: true,
            violates: None,
            message_us: (100, 1_000),
            log_write_us: (300, 3_000),
            snapshot_us: (1_000, 20_000),
            wake_up_us: (5, 60),
            start_ms: (20, 200),
        }
    }
}

impl SimulationOptions {
    /// A third of the runs get a short log: the store's limits are rarely all small by chance, so a
    /// node would hardly ever receive a snapshot while it has conflicting entries. A quarter get a
    /// slow disk.
    fn random(seed: Seed) -> SimulationOptions {
        let mut rng = seed.fork("environment").rng();
        let defaults = SimulationOptions::default();
        let log_write_us =
            if rng.random_ratio(1, 4) { (2_000, 5_000) } else { defaults.log_write_us };
        SimulationOptions { log_write_us, short_log: rng.random_ratio(1, 3), ..defaults }
    }
}
