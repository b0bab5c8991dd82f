//! The command line of `labrys-store`.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use bytes::Bytes;
use clap::{ArgAction, Parser, Subcommand};
use labrys_raft::Defect;
use thiserror::Error;

use crate::client::transport::Remote;
use crate::ctl::CtlArguments;
use crate::gateway::GatewayOptions;
use crate::percolator::coordinator::Settings;
use crate::random;
use crate::security::{Security, SecurityError, SecurityFiles};
use crate::server::ServerOptions;
use crate::server::clock::Clock;

/// Environment variable that must be `1` to enable defects.
pub const DEFECTS_VARIABLE: &str = "LABRYS_DEFECTS";

/// Environment variable that must be `1` to enable clock faults.
pub const CLOCK_FAULTS_VARIABLE: &str = "LABRYS_CLOCK_FAULTS";

/// Environment variable that must be `1` to enable failpoints.
pub const FAILPOINTS_VARIABLE: &str = "LABRYS_FAILPOINTS";

/// A node of the reference store: a Raft-replicated key-value store.
#[derive(Debug, Parser)]
#[command(name = "labrys-store", version, args_conflicts_with_subcommands = true)]
pub struct Arguments {
    /// A command to run instead of a node.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// The flags of a node.
    #[command(flatten)]
    pub flags: Flags,
}

/// The commands that run instead of a node.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the deliberate bugs that --defect can enable.
    Defects,
    /// Administer a cluster, and do what etcdctl cannot.
    Ctl(Box<CtlArguments>),
    /// Serve transactions across several clusters, each of which holds a range of keys.
    Gateway(Box<GatewayFlags>),
    /// Create the data directory of a new cluster's founder from a backup.
    Restore {
        /// A file from `etcdctl snapshot save`. All founders need the same.
        #[arg(conflicts_with = "join")]
        backup: PathBuf,
        /// The flags with which the node will start.
        #[command(flatten)]
        flags: Box<Flags>,
    },
}

/// The flags of a gateway.
#[derive(Debug, Parser)]
pub struct GatewayFlags {
    /// The address to listen on.
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: String,
    /// The nodes of the cluster that hands out timestamps.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', required = true)]
    pub oracle: Vec<String>,
    /// The nodes of all shards, each after the number of its shard. Shards are numbered from 1, in
    /// key order.
    #[arg(
        long,
        value_name = "SHARD=HOST:PORT,…",
        value_delimiter = ',',
        required = true,
        value_parser = parse_member
    )]
    pub shards: Vec<(u64, String)>,
    /// The first key of each shard but the first, in ascending order. Must be the same on all
    /// gateways, and never change.
    #[arg(long, value_name = "KEY,…", value_delimiter = ',')]
    pub splits: Vec<String>,
    /// Age at which the locks of an unfinished commit may be rolled back.
    #[arg(long, value_name = "MS", default_value_t = 1000)]
    pub lock_ttl_ms: u64,
    /// Age up to which a snapshot stays usable; older versions are collected.
    #[arg(long, value_name = "MS", default_value_t = 60_000)]
    pub retention_ms: u64,
    /// How long to wait for one node before trying the next.
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 500,
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    pub attempt_timeout_ms: u64,
    /// TLS and token options, for both clients and nodes.
    #[command(flatten)]
    pub security: SecurityFiles,
    /// Enable a deliberate bug; may be repeated. For testing only: requires LABRYS_DEFECTS=1.
    #[arg(long, value_name = "NAME")]
    pub defect: Vec<Defect>,
    /// Inject the clock faults described in this file. For testing only: requires
    /// LABRYS_CLOCK_FAULTS=1.
    #[arg(long, value_name = "FILE")]
    pub clock_file: Option<PathBuf>,
}

/// The flags of a node.
#[derive(Debug, Parser)]
pub struct Flags {
    /// This node's id, from 1.
    #[arg(long, value_name = "ID")]
    pub id: Option<u64>,
    /// The address to listen on [default: this node's in --peers].
    #[arg(long, value_name = "HOST:PORT")]
    pub listen: Option<String>,
    /// The addresses of all nodes, this one included.
    #[arg(long, value_name = "ID=HOST:PORT,…", value_parser = parse_peers)]
    pub peers: Option<BTreeMap<u64, String>>,
    /// Start empty and wait to be added to a cluster; --peers then needs only this node's address.
    /// Ignored once the log contains a configuration.
    #[arg(long)]
    pub join: bool,
    /// The cluster's id, recorded at the first start [default: a hash of --peers; with --join, that
    /// of the first leader that calls].
    #[arg(long, value_name = "NUMBER")]
    pub cluster_id: Option<u64>,
    /// Directory for the log and snapshots.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// A follower starts an election after one to two timeouts without a leader. The heartbeat
    /// interval is a sixth of this.
    #[arg(long, value_name = "MS", default_value_t = 300)]
    pub election_timeout_ms: u64,
    /// Run a pre-vote before incrementing the term.
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, default_value_t = true)]
    pub pre_vote: bool,
    /// Step down as leader after an election timeout without replies from a majority.
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, default_value_t = true)]
    pub check_quorum: bool,
    /// Bound on the rate difference between the nodes' clocks. Lease reads depend on it.
    #[arg(long, value_name = "PERCENT", default_value_t = 10)]
    pub max_clock_drift_percent: u64,
    /// Size at which a new log segment is started.
    #[arg(long, value_name = "BYTES", default_value_t = 16 * 1024 * 1024)]
    pub segment_bytes: u64,
    /// Take a snapshot after this many entries, or after 16 MiB of changes.
    #[arg(long, value_name = "NUMBER", default_value_t = 1_000_000)]
    pub snapshot_entries: u64,
    /// Entries to retain in the log after a snapshot, for slightly lagging followers.
    #[arg(long, value_name = "NUMBER", default_value_t = 5000)]
    pub kept_entries: u64,
    /// Idle time after which a client session expires. Must be the same on all nodes.
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 3_600_000)]
    pub session_ttl_ms: u64,
    /// As leader, refuse to write values once the keys and values have this size.
    #[arg(long, value_name = "BYTES", default_value_t = 8 << 30)]
    pub max_data_bytes: u64,
    /// Maximum pending requests; further ones are refused.
    #[arg(long, value_name = "NUMBER", default_value = "8192")]
    pub max_inflight_requests: NonZeroUsize,
    /// Serve /metrics (for Prometheus) and /health at this address, over plain HTTP.
    #[arg(long, value_name = "HOST:PORT")]
    pub metrics_listen: Option<String>,
    /// TLS and token options, which must be compatible across nodes.
    #[command(flatten)]
    pub security: SecurityFiles,
    /// File with a second token, required for Raft traffic only. Give it to every node and to no
    /// client.
    #[arg(long, value_name = "FILE")]
    pub peer_token_file: Option<PathBuf>,
    /// Seed for the election jitter [default: random].
    #[arg(long, value_name = "NUMBER")]
    pub seed: Option<u64>,
    /// Enable a deliberate bug; may be repeated. For testing only: requires LABRYS_DEFECTS=1.
    #[arg(long, value_name = "NAME")]
    pub defect: Vec<Defect>,
    /// Inject the clock faults described in this file. For testing only: requires
    /// LABRYS_CLOCK_FAULTS=1.
    #[arg(long, value_name = "FILE")]
    pub clock_file: Option<PathBuf>,
    /// Use the wall clock instead of the monotonic clock. For testing only: requires
    /// LABRYS_CLOCK_FAULTS=1.
    #[arg(long, conflicts_with = "clock_file")]
    pub wall_clock: bool,
    /// Accept `ctl failpoint` commands. For testing only: requires LABRYS_FAILPOINTS=1.
    #[arg(long)]
    pub failpoints: bool,
}

fn parse_member(pair: &str) -> Result<(u64, String), String> {
    let (id, address) =
        pair.split_once('=').ok_or_else(|| format!("`{pair}` is not of the form id=host:port"))?;
    let id = id
        .parse::<u64>()
        .ok()
        .filter(|id| *id > 0)
        .ok_or_else(|| format!("`{id}` is not a number from 1"))?;
    Remote::new(address, &Security::default()).map_err(|error| error.to_string())?;
    Ok((id, address.to_owned()))
}

fn parse_peers(text: &str) -> Result<BTreeMap<u64, String>, String> {
    let mut peers = BTreeMap::new();
    for pair in text.split(',') {
        let (id, address) = parse_member(pair)?;
        if peers.insert(id, address).is_some() {
            return Err(format!("node {id} is listed twice"));
        }
    }
    Ok(peers)
}

/// The flags are incomplete or inconsistent.
#[allow(missing_docs, reason = "the error messages document the variants")]
#[derive(Debug, Error, PartialEq, Eq)]
pub enum OptionsError {
    #[error("--{0} is required")]
    Missing(&'static str),
    #[error(transparent)]
    Security(#[from] SecurityError),
    #[error("node {0} is not in --peers")]
    NotAPeer(u64),
    #[error("--splits must be in ascending order, without duplicates")]
    UnorderedSplits,
    #[error(
        "--splits defines {0} shards, so --shards needs nodes for exactly the numbers 1 to {0}"
    )]
    ShardNumbers(usize),
    /// The flag deliberately breaks the store, so it needs an explicit opt-in.
    #[error("--{flag} is for testing only and requires {variable}=1 in the environment")]
    NotAllowed { flag: &'static str, variable: &'static str },
}

/// Validates the flags and builds the server's options. `allows` returns whether an opt-in
/// environment variable is set.
pub fn resolve(flags: Flags, allows: impl Fn(&str) -> bool) -> Result<ServerOptions, OptionsError> {
    let testing_flags = [
        (!flags.defect.is_empty(), "defect", DEFECTS_VARIABLE),
        (flags.clock_file.is_some(), "clock-file", CLOCK_FAULTS_VARIABLE),
        (flags.wall_clock, "wall-clock", CLOCK_FAULTS_VARIABLE),
        (flags.failpoints, "failpoints", FAILPOINTS_VARIABLE),
    ];
    check_allowed(&testing_flags, allows)?;
    let id = flags.id.ok_or(OptionsError::Missing("id"))?;
    let peers = flags.peers.ok_or(OptionsError::Missing("peers"))?;
    let data_dir = flags.data_dir.ok_or(OptionsError::Missing("data-dir"))?;
    if flags.security.tls_ca.is_some() && flags.security.tls_certificate.is_none() {
        return Err(OptionsError::Missing("tls-certificate"));
    }
    let own_address = peers.get(&id).ok_or(OptionsError::NotAPeer(id))?.clone();
    let mut server = ServerOptions::new(id, peers, data_dir);
    server.listen = flags.listen.unwrap_or(own_address);
    server.join = flags.join;
    server.cluster_id = flags.cluster_id;
    server.raft.election_timeout_ms = flags.election_timeout_ms;
    server.raft.heartbeat_interval_ms = (flags.election_timeout_ms / 6).max(1);
    server.raft.pre_vote = flags.pre_vote;
    server.raft.check_quorum = flags.check_quorum;
    server.raft.max_clock_drift_percent = flags.max_clock_drift_percent;
    server.raft.kept_entries = flags.kept_entries;
    server.raft.seed = flags.seed.unwrap_or_else(random);
    server.raft.defects = flags.defect.into_iter().collect();
    server.machine.sessions.ttl_ms = flags.session_ttl_ms;
    server.max_data_bytes = flags.max_data_bytes;
    server.segment_bytes = flags.segment_bytes;
    server.snapshots.entries = flags.snapshot_entries.max(1);
    server.raft.max_pending = flags.max_inflight_requests.get();
    server.metrics_listen = flags.metrics_listen;
    server.security =
        Security::load(&flags.security)?.with_peer_token(flags.peer_token_file.as_deref())?;
    server.clock_file = flags.clock_file;
    server.wall_clock = flags.wall_clock;
    server.failpoints = flags.failpoints;
    Ok(server)
}

/// Like [`resolve`], for a gateway.
pub fn resolve_gateway(
    flags: GatewayFlags,
    allows: impl Fn(&str) -> bool,
) -> Result<GatewayOptions, OptionsError> {
    let testing_flags = [
        (!flags.defect.is_empty(), "defect", DEFECTS_VARIABLE),
        (flags.clock_file.is_some(), "clock-file", CLOCK_FAULTS_VARIABLE),
    ];
    check_allowed(&testing_flags, allows)?;
    if flags.security.tls_ca.is_some() && flags.security.tls_certificate.is_none() {
        return Err(OptionsError::Missing("tls-certificate"));
    }
    let splits: Vec<Bytes> =
        flags.splits.into_iter().filter(|key| !key.is_empty()).map(Bytes::from).collect();
    if !splits.is_sorted_by(|one, next| one < next) {
        return Err(OptionsError::UnorderedSplits);
    }
    let mut shards: BTreeMap<u64, Vec<String>> = BTreeMap::new();
    flags
        .shards
        .into_iter()
        .for_each(|(shard, address)| shards.entry(shard).or_default().push(address));
    if !shards.keys().copied().eq(1..=splits.len() as u64 + 1) {
        return Err(OptionsError::ShardNumbers(splits.len() + 1));
    }
    let defects = flags.defect.into_iter().collect();
    Ok(GatewayOptions {
        oracle: flags.oracle,
        shards: shards.into_values().collect(),
        settings: Settings {
            splits,
            lock_ttl_ms: flags.lock_ttl_ms,
            retention_ms: flags.retention_ms,
            defects,
        },
        attempt_timeout_ms: flags.attempt_timeout_ms,
        security: Security::load(&flags.security)?,
        clock: flags.clock_file.as_deref().map_or_else(Clock::start, Clock::start_injected),
    })
}

/// Refuses a flag that is set without its opt-in variable.
fn check_allowed(
    flags: &[(bool, &'static str, &'static str)],
    allows: impl Fn(&str) -> bool,
) -> Result<(), OptionsError> {
    match flags.iter().find(|(is_set, _, variable)| *is_set && !allows(variable)) {
        Some((_, flag, variable)) => Err(OptionsError::NotAllowed { flag, variable }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(more: &[&str], allowed: &str) -> Result<ServerOptions, OptionsError> {
        let base = ["labrys-store", "--id=1", "--peers=1=a:1,2=b:2", "--data-dir=d"];
        let arguments = Arguments::try_parse_from(base.iter().chain(more).copied()).unwrap();
        resolve(arguments.flags, |variable| variable == allowed)
    }

    #[test]
    fn addresses_and_intervals_follow_from_the_flags() {
        let options = parsed(&["--election-timeout-ms", "90", "--pre-vote=false"], "").unwrap();
        assert_eq!((options.listen.as_str(), options.raft.heartbeat_interval_ms), ("a:1", 15));
        assert!(options.raft.check_quorum && !options.raft.pre_vote);
        for bad in ["1", "x=a:1", "0=a:1", "1=a", "1=:1", "1=a:99999", "1=a:1,1=b:1"] {
            assert!(parse_peers(bad).is_err(), "{bad}");
        }
        assert!(Arguments::try_parse_from(["labrys-store", "--max-inflight-requests=0"]).is_err());
    }

    #[test]
    fn a_gateway_needs_ordered_splits_and_nodes_for_each_shard() {
        let shards = |more: &str| {
            let line = format!("gateway --listen a:1 --oracle o:1 {more}");
            resolve_gateway(GatewayFlags::parse_from(line.split(' ')), |_| false)
                .map(|options| options.shards)
        };
        assert_eq!(
            shards("--shards 2=c:1,1=a:1,1=b:1 --splits m").unwrap(),
            [&["a:1", "b:1"][..], &["c:1"]]
        );
        assert_eq!(shards("--shards 1=a:1,3=b:1 --splits m"), Err(OptionsError::ShardNumbers(2)));
        assert_eq!(shards("--shards 1=a:1,2=b:1"), Err(OptionsError::ShardNumbers(1)));
        assert_eq!(
            shards("--shards 1=a:1,2=b:1,3=c:1 --splits m,m"),
            Err(OptionsError::UnorderedSplits)
        );
        assert!(matches!(
            shards("--shards 1=a:1 --defect sharded-late-prewrite"),
            Err(OptionsError::NotAllowed { .. })
        ));
    }

    #[test]
    fn each_flag_that_breaks_the_store_needs_its_own_permission() {
        for (arguments, variable) in [
            (&["--defect", "follower-read"][..], DEFECTS_VARIABLE),
            (&["--clock-file", "clock"], CLOCK_FAULTS_VARIABLE),
            (&["--wall-clock"], CLOCK_FAULTS_VARIABLE),
            (&["--failpoints"], FAILPOINTS_VARIABLE),
        ] {
            assert!(parsed(arguments, variable).is_ok(), "{arguments:?}");
            for other in [DEFECTS_VARIABLE, CLOCK_FAULTS_VARIABLE, FAILPOINTS_VARIABLE] {
                assert_eq!(
                    parsed(arguments, other).is_ok(),
                    other == variable,
                    "{arguments:?} {other}"
                );
            }
        }
    }
}
