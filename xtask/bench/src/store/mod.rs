//! `cargo xtask bench store`: measures the reference store under load. If etcd is installed, it is measured under the same load.
//!
//! The clusters run one after the other, in network namespaces and on the same disk. Both systems sync every write. The load is closed-loop and
//! goes directly to the leader.

mod connection;
mod load;
pub mod sharded;
mod system;
mod table;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use labrys_seed::Seed;
use labrys_testbed::NetnsTestbed;
use labrys_testbed::namespaces::TestNamespaces;
use serde::Serialize;

use load::{Load, Measured};
use system::{Cluster, ClusterOptions, System, has_etcd};

/// Options of `cargo xtask bench store`.
#[derive(Clone, Debug, clap::Args)]
pub struct StoreOptions {
    /// How long each load is measured
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_positive)]
    duration: Duration,
    /// How long each load runs before it is measured
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = humantime::parse_duration)]
    warm_up: Duration,
    /// Election timeout of both systems
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_positive)]
    election_timeout: Duration,
    /// Number of failovers to measure
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    failovers: u64,
    /// Number of keys for the restart measurement; 0 skips it
    #[arg(long, value_name = "N", default_value_t = 1_000_000)]
    keys: u64,
    /// Skip the measurements with other client counts, value sizes and cluster sizes
    #[arg(long)]
    no_growth: bool,
    /// Skip etcd even if it is installed
    #[arg(long)]
    no_etcd: bool,
    /// Directory for the nodes' data, on the disk to measure
    #[arg(long, value_name = "DIR", default_value = "labrys-runs/bench-store")]
    directory: PathBuf,
    /// Seed of keys and values
    #[arg(long, value_name = "U64", default_value_t = Seed(1))]
    seed: Seed,
    /// Print the figures as JSON on standard output
    #[arg(long)]
    pub json: bool,
}

/// Parses a duration of at least 1 ms.
pub(crate) fn parse_positive(text: &str) -> Result<Duration, String> {
    let duration = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if duration < Duration::from_millis(1) { Err("must be at least 1ms".to_owned()) } else { Ok(duration) }
}

/// The text below the options in `--help`.
pub const AFTER_HELP: &str = "\
Examples:
  cargo xtask bench store                                    everything; about ten minutes
  cargo xtask bench store --no-growth --keys 0 --duration 3s the load of 64 clients, and failover
  cargo xtask bench store --markdown docs/performance.md     update the tables in the documentation

Exit codes: 0 measured, even if slow; 254 usage error; 255 the testbed, a node or a file failed.";

#[derive(Clone, Debug, Serialize)]
struct Row {
    what: String,
    nodes: usize,
    clients: usize,
    value_bytes: usize,
    measured: Vec<(System, Measured)>,
}

/// The times that each system took for one task, such as a failover, in the order of measurement.
#[derive(Clone, Debug, Serialize)]
struct Times {
    what: String,
    times_ms: Vec<(System, Vec<f64>)>,
}

/// The results.
#[derive(Clone, Debug, Default, Serialize)]
pub struct StoreReport {
    /// Description of the machine and its disk.
    machine: String,
    election_timeout_ms: u64,
    rows: Vec<Row>,
    /// The times for failover, for writing the initial keys, and for catching up after a restart.
    times: Vec<Times>,
}

impl StoreReport {
    /// Formats the results as Markdown tables.
    #[must_use]
    pub fn markdown(&self) -> String {
        table::markdown(self)
    }
}

// The default load.
const CLIENTS: usize = 64;
const VALUE_BYTES: usize = 256;
const KEYS: u64 = 10_000;
const MAX_NODES: usize = 7;

/// Runs all measurements inside the namespaces, with progress on standard error.
///
/// # Errors
/// If the testbed cannot be built, a node does not start, or a load fails altogether.
pub async fn run(options: &StoreOptions, namespaces: &TestNamespaces) -> anyhow::Result<StoreReport> {
    let directory = std::path::absolute(&options.directory)?;
    std::fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    // Only this subdirectory is removed at the end: the user's directory may hold other files.
    let directory = tempfile::Builder::new().prefix("bench-").tempdir_in(&directory)?.keep();
    let nodes = if options.no_growth { 3 } else { MAX_NODES };
    let testbed =
        NetnsTestbed::build(namespaces, &labrys_testbed::numbered_names(nodes), &directory.join("hosts"))?;
    let mut systems = vec![System::LabrysStore];
    if options.no_etcd || !has_etcd() {
        eprintln!("etcd is not measured{}", if options.no_etcd { "" } else { ": it is not installed" });
    } else {
        systems.push(System::Etcd);
    }
    let mut bench = Bench { options, testbed, systems, directory, report: StoreReport::default() };
    bench.report.machine = table::machine(&bench.directory);
    bench.report.election_timeout_ms =
        u64::try_from(options.election_timeout.as_millis()).unwrap_or(u64::MAX);
    bench.loads().await?;
    bench.failovers().await?;
    if options.keys > 0 {
        bench.restarts().await?;
    }
    let Bench { report, directory, .. } = bench;
    // The data can take gigabytes.
    if let Err(error) = std::fs::remove_dir_all(&directory) {
        eprintln!("labrys: warning: {}: {error}", directory.display());
    }
    // This fails, as it should, if the user's directory holds anything else.
    let _ = std::fs::remove_dir(&options.directory);
    Ok(report)
}

struct Bench<'a> {
    options: &'a StoreOptions,
    testbed: NetnsTestbed,
    systems: Vec<System>,
    directory: PathBuf,
    report: StoreReport,
}

impl Bench<'_> {
    async fn cluster(&self, system: System, nodes: usize) -> anyhow::Result<Cluster> {
        let options = ClusterOptions {
            nodes,
            election_timeout: self.options.election_timeout,
            directory: self.directory.clone(),
        };
        Cluster::start(system, &self.testbed, &options).await
    }

    fn load(&self, reads_percent: u32) -> Load {
        Load {
            clients: CLIENTS,
            value_bytes: VALUE_BYTES,
            reads_percent,
            keys: KEYS,
            warm_up: self.options.warm_up,
            duration: self.options.duration,
        }
    }

    /// Measures three read/write mixes, and how writes scale.
    async fn loads(&mut self) -> anyhow::Result<()> {
        let mut wanted = vec![
            ("put", 3, self.load(0)),
            ("get, linearizable", 3, self.load(100)),
            ("90 % get, 10 % put", 3, self.load(90)),
        ];
        if !self.options.no_growth {
            let put = self.load(0);
            wanted.extend([1, 8, 256].map(|clients| ("put", 3, Load { clients, ..put })));
            wanted.extend([16, 4096, 65_536].map(|value_bytes| ("put", 3, Load { value_bytes, ..put })));
            wanted.extend([5, 7].map(|nodes| ("put", nodes, put)));
        }
        for (what, nodes, load) in wanted {
            let mut measured = Vec::new();
            for system in self.systems.clone() {
                let cluster = self.cluster(system, nodes).await?;
                if load.reads_percent > 0 {
                    // Reads of missing keys would be unrealistically fast.
                    load::fill(&cluster, load.keys, load.value_bytes).await?;
                }
                let figures = load::run(&cluster, load, self.options.seed).await?;
                eprintln!(
                    "{what}, {nodes} nodes, {} clients, {} B: {} {:.0}/s, median {} µs, 99 % below {} µs",
                    load.clients,
                    load.value_bytes,
                    system.name(),
                    figures.per_second,
                    figures.p50_us,
                    figures.p99_us
                );
                measured.push((system, figures));
                cluster.end().await?;
            }
            let (clients, value_bytes) = (load.clients, load.value_bytes);
            self.report.rows.push(Row { what: what.to_owned(), nodes, clients, value_bytes, measured });
        }
        Ok(())
    }

    async fn failovers(&mut self) -> anyhow::Result<()> {
        let mut times_ms = Vec::new();
        for system in self.systems.clone() {
            let cluster = self.cluster(system, 3).await?;
            let mut times = Vec::new();
            for round in 0..self.options.failovers {
                let elapsed = load::failover(&cluster, round).await?;
                eprintln!("failover: {} {} ms", system.name(), elapsed.as_millis());
                times.push(elapsed.as_secs_f64() * 1e3);
                load::settle(&cluster).await?;
            }
            times_ms.push((system, times));
            cluster.end().await?;
        }
        let what = "from killing the leader (SIGKILL) to the next write".to_owned();
        self.report.times.push(Times { what, times_ms });
        Ok(())
    }

    async fn restarts(&mut self) -> anyhow::Result<()> {
        let keys = self.options.keys;
        let (mut filled, mut restarted) = (Vec::new(), Vec::new());
        for system in self.systems.clone() {
            let cluster = self.cluster(system, 3).await?;
            let elapsed = load::fill(&cluster, keys, VALUE_BYTES).await?;
            eprintln!("{keys} keys: {} {:.1} s", system.name(), elapsed.as_secs_f64());
            filled.push((system, vec![elapsed.as_secs_f64() * 1e3]));
            let elapsed = load::restart(&cluster).await?;
            eprintln!("restart with {keys} keys: {} {:.1} s", system.name(), elapsed.as_secs_f64());
            restarted.push((system, vec![elapsed.as_secs_f64() * 1e3]));
            cluster.end().await?;
        }
        self.report.times.push(Times { what: format!("writing {keys} keys"), times_ms: filled });
        let what = format!("catch-up of a restarted follower with {keys} keys");
        self.report.times.push(Times { what, times_ms: restarted });
        Ok(())
    }
}
