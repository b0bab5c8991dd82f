//! `cargo xtask bench sharded`: transactions on one, two and four shards, and timestamps from the oracle. The load is closed-loop.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use labrys_harness::system::{Cluster, ClusterSettings, find_program, set_up_and_start};
use labrys_seed::{Rng, Seed};
use labrys_store::client::{GatewayClient, StatusClient};
use labrys_store::security::Security;
use labrys_systems::reference_store::sharded::NAME;
use labrys_testbed::NetnsTestbed;
use labrys_testbed::namespaces::TestNamespaces;
use rand::Rng as _;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::load::{Stats, key};
use super::table::{machine, milliseconds};
use super::{CLIENTS, KEYS, VALUE_BYTES, parse_positive};

/// The text below the options in `--help`.
pub const AFTER_HELP: &str = "\
Examples:
  cargo xtask bench sharded                                  about a minute
  cargo xtask bench sharded --markdown docs/performance.md   update the table in the documentation

Exit codes: 0 measured, however slow; 254 usage error; 255 the testbed, a node or a file failed.";

const SHARDS: [usize; 3] = [1, 2, 4];
/// The oracle, four shards and the gateways.
const MAX_NODES: usize = 3 + 4 * 3 + 2;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Options of `cargo xtask bench sharded`.
#[derive(Clone, Debug, clap::Args)]
pub struct ShardedOptions {
    /// How long each load is measured
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_positive)]
    duration: Duration,
    /// How long each load runs before it is measured
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = humantime::parse_duration)]
    warm_up: Duration,
    /// Directory for the nodes' data, on the disk to measure
    #[arg(long, value_name = "DIR", default_value = "labrys-runs/bench-sharded")]
    directory: PathBuf,
    /// Seed of the keys
    #[arg(long, value_name = "U64", default_value_t = Seed(1))]
    seed: Seed,
    /// Print the figures as JSON on standard output
    #[arg(long)]
    pub json: bool,
}

#[derive(Clone, Debug, Serialize)]
struct Row {
    what: String,
    shards: usize,
    clients: usize,
    /// Committed transactions, or timestamps.
    per_second: f64,
    p50_us: u64,
    p99_us: u64,
    /// Requests that failed, mostly by write conflicts.
    failed: u64,
}

/// The results.
#[derive(Clone, Debug, Serialize)]
pub struct ShardedReport {
    machine: String,
    rows: Vec<Row>,
}

impl ShardedReport {
    /// Formats the results as a Markdown table.
    #[must_use]
    pub fn markdown(&self) -> String {
        let row = |Row { what, shards, clients, per_second, p50_us, p99_us, failed }: &Row| {
            let [p50, p99] = [p50_us, p99_us].map(|us| milliseconds(*us as f64 / 1e3));
            format!("| {what} | {shards} | {clients} | {per_second:.0} | {p50} | {p99} | {failed} |\n")
        };
        format!(
            "{}\n\n| load | shards | clients | per second | median | 99 % below | failed |\n\
             | --- | --- | --- | --- | --- | --- | --- |\n{}",
            self.machine,
            self.rows.iter().map(row).collect::<String>()
        )
    }
}

#[derive(Clone, Copy)]
enum Load {
    /// Reads and writes two random keys.
    Transaction,
    /// Gets one timestamp from a gateway.
    Timestamp,
    /// Gets this many timestamps directly from the oracle.
    Batch(u32),
}

/// Runs all measurements inside the namespaces, with progress on standard error.
///
/// # Errors
/// If the testbed cannot be built, a node does not start, or a load fails altogether.
pub async fn run(options: &ShardedOptions, namespaces: &TestNamespaces) -> anyhow::Result<ShardedReport> {
    let directory = std::path::absolute(&options.directory)?;
    std::fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    // Only this subdirectory is removed at the end: the user's directory may hold other files.
    let directory = tempfile::Builder::new().prefix("bench-").tempdir_in(&directory)?.keep();
    let testbed = NetnsTestbed::build(
        namespaces,
        &labrys_testbed::numbered_names(MAX_NODES),
        &directory.join("hosts"),
    )?;
    let mut report = ShardedReport { machine: machine(&directory), rows: Vec::new() };
    for shards in SHARDS {
        let cluster = start(&testbed, shards, &directory.join(format!("shards-{shards}"))).await?;
        let mut loads = vec![(Load::Transaction, 1), (Load::Transaction, CLIENTS)];
        if shards == 1 {
            loads.splice(0..0, [(Load::Batch(1), 1), (Load::Batch(1000), 1), (Load::Timestamp, CLIENTS)]);
        }
        for (load, clients) in loads {
            let row = measure(&cluster, shards, load, clients, options).await?;
            eprintln!("{}, {shards} shards, {clients} clients: {:.0}/s", row.what, row.per_second);
            report.rows.push(row);
        }
        for node in 0..cluster.node_names().len() {
            cluster.kill(node).await?;
        }
    }
    if let Err(error) = std::fs::remove_dir_all(&directory) {
        eprintln!("labrys: warning: {}: {error}", directory.display());
    }
    // This fails, as it should, if the user's directory holds anything else.
    let _ = std::fs::remove_dir(&options.directory);
    Ok(report)
}

/// Starts a store with equally large shards and the gateway's own defaults, and waits until it is ready.
async fn start(testbed: &NetnsTestbed, shards: usize, directory: &Path) -> anyhow::Result<Cluster> {
    let mut system = labrys_systems::find(NAME)?;
    system.description.roles.get_mut("shard").context("the system has no shards")?.groups = shards;
    let mut places = Vec::new();
    for host in testbed.hosts().into_iter().take(system.description.node_count().unwrap_or(0)) {
        let directory = directory.join(host.name());
        std::fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
        places.push((host, directory));
    }
    let split = |shard| String::from_utf8_lossy(&key(KEYS * shard as u64 / shards as u64)).into_owned();
    let splits = format!("splits={}", (1..shards).map(split).collect::<Vec<_>>().join(","));
    let options = [&splits, "lock-ttl-ms=1000", "retention-ms=60000", "election-timeout-ms=1000"];
    let options = options.map(str::to_owned).to_vec();
    let settings =
        ClusterSettings { options, probe: None, ..ClusterSettings::new(find_program(&system)?, Seed(1)) };
    let cluster = Cluster::new(&system, places, &settings)?;
    set_up_and_start(&cluster, Duration::from_secs(60)).await?;
    Ok(cluster)
}

async fn measure(
    cluster: &Cluster,
    shards: usize,
    load: Load,
    clients: usize,
    options: &ShardedOptions,
) -> anyhow::Result<Row> {
    let (gateways, oracle) = (cluster.client_nodes(), oracle_leader(cluster).await?);
    let count_from = Instant::now() + options.warm_up;
    let mut tasks = JoinSet::new();
    for number in 0..clients {
        let gateway = std::slice::from_ref(&gateways[number % gateways.len()].1);
        let client = Client {
            gateway: GatewayClient::connect(gateway, &Security::default())?,
            oracle: StatusClient::new(&oracle)?,
            rng: options.seed.fork("client").fork_index(number as u64).rng(),
        };
        tasks.spawn(client.work(load, count_from, count_from + options.duration));
    }
    let mut all = Stats::new();
    for seen in tasks.join_all().await {
        all.latencies_us.add(&seen.latencies_us)?;
        all.errors += seen.errors;
    }
    let (what, each) = match load {
        Load::Transaction => ("transactions that read and write 2 keys".to_owned(), 1),
        Load::Timestamp => ("timestamps through the gateways".to_owned(), 1),
        Load::Batch(count) => (format!("timestamps from the oracle, in batches of {count}"), count),
    };
    ensure!(!all.latencies_us.is_empty(), "no {what} in {:?}", options.duration);
    let per_second = all.latencies_us.len() as f64 * f64::from(each) / options.duration.as_secs_f64();
    let [p50_us, p99_us] = [0.5, 0.99].map(|quantile| all.latencies_us.value_at_quantile(quantile));
    Ok(Row { what, shards, clients, per_second, p50_us, p99_us, failed: all.errors })
}

/// Returns the address of the oracle's leader. The oracle's nodes come first.
async fn oracle_leader(cluster: &Cluster) -> anyhow::Result<String> {
    let status = StatusClient::new(&cluster.client_address(0))?.status(None, TIMEOUT).await?;
    status.leader_address.context("the oracle has no leader")
}

struct Client {
    gateway: GatewayClient,
    oracle: StatusClient,
    rng: Rng,
}

impl Client {
    /// Repeats the load's request. One that is in flight at the end is not counted.
    async fn work(mut self, load: Load, count_from: Instant, end: Instant) -> Stats {
        let mut seen = Stats::new();
        loop {
            let begin = Instant::now();
            match self.request(load, begin + TIMEOUT).await {
                _ if Instant::now() >= end => return seen,
                _ if begin < count_from => {}
                Ok(()) => seen.record(begin.elapsed()),
                Err(_) => seen.errors += 1,
            }
        }
    }

    async fn request(&mut self, load: Load, deadline: Instant) -> anyhow::Result<()> {
        match load {
            Load::Batch(count) => self.oracle.timestamps(count, TIMEOUT).await?,
            Load::Timestamp => self.gateway.begin(deadline).await?,
            Load::Transaction => {
                let snapshot = self.gateway.begin(deadline).await?;
                let keys = [(); 2].map(|()| key(self.rng.random_range(0..KEYS)));
                for key in &keys {
                    self.gateway.get(key, snapshot, deadline).await?;
                }
                let writes = keys.map(|key| (key, Some(Bytes::from_static(&[b'v'; VALUE_BYTES]))));
                self.gateway.commit(snapshot, writes.to_vec(), deadline).await?
            }
        };
        Ok(())
    }
}
