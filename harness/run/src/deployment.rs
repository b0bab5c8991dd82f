//! [`Deployment`]: the testbed, the disks and the cluster of a run.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, bail};
use labrys_catalog::clients::{AttachedCluster, ClusterSettings, NodeClock};
use labrys_catalog::system::{System, find_other_version, find_program, find_programs, not_found};
use labrys_config::inventory::{Machine, Obstacle, Unavailable};
use labrys_config::run_directory::RunDirectory;
use labrys_config::{ClockMechanism, TestConfig, TestbedKind};
use labrys_faults::types::{DiskKind, Family, Schedule, Scheduled};
use labrys_host::{LIBFAKETIME_FIX, SharedNetwork, find_libfaketime};
use labrys_nemesis::RunTag;
use labrys_testbed::disks::{DISK_PROCESS, Disk, disk_program};
use labrys_testbed::namespaces::TestNamespaces;
use labrys_testbed::{LocalTestbed, Testbed};

use crate::machines;
use crate::under_test::Cluster;
use crate::workload::Source;

pub(crate) struct Deployment {
    pub testbed: Box<dyn Testbed>,
    pub run_tag: RunTag,
    /// A warning that lists the files beside the description that were not uploaded, if any.
    pub upload_warning: Option<String>,
    /// Fault-injecting disks, if the run needs them.
    disks: Vec<Disk>,
    pub cluster: Arc<Cluster>,
    /// The network of each running node, if it is on another machine.
    pub networks: Vec<SharedNetwork>,
}

impl Deployment {
    pub fn build(
        config: &TestConfig,
        system: &System,
        workload: &Source,
        schedule: &Schedule,
        namespaces: Option<&TestNamespaces>,
        directory: &RunDirectory,
    ) -> Result<Deployment> {
        if config.disk == DiskKind::Ext4
            && namespaces.is_some_and(TestNamespaces::has_user_namespace)
        {
            bail!(
                "disk = 'ext4': only root can mount an ext4 file system. Run labrys as root, or \
                 omit `disk`"
            );
        }
        let run_tag: RunTag = format!("{:x}", config.seed.0).parse()?;
        // Also look up the programs of clients and commands, to report a missing one before
        // anything starts.
        let program = if config.capabilities().is_local {
            find_programs(system)?;
            find_program(system)?
        } else if config.capabilities().starts_nodes {
            system.program_for_machines()?
        } else {
            // An attached cluster's program need not be installed on this machine.
            find_program(system).unwrap_or_else(|_| system.description.program().into())
        };
        std::fs::create_dir_all(directory.nodes())?;
        let (upload, upload_warning) = if config.capabilities().uploads_system() {
            system.upload(config)?
        } else {
            Default::default()
        };
        let testbed: Box<dyn Testbed> = match config.testbed {
            TestbedKind::Ssh | TestbedKind::Attached => {
                machines::build(config, system, schedule, directory, &run_tag, upload)?
            }
            TestbedKind::Netns => {
                Box::new(LocalTestbed::netns(namespaces, &config.node_names(), &directory.nodes())?)
            }
            TestbedKind::Sim => {
                Box::new(LocalTestbed::supervised(&config.node_names(), &directory.nodes())?)
            }
        };
        let set_up = set_up(config, system, workload, schedule, &*testbed, program, directory);
        let (disks, cluster) =
            set_up.map_err(|error| blame_lost_host(&*testbed, error)).inspect_err(|_| {
                // Leave nothing behind on remote machines.
                for problem in testbed.tear_down(false) {
                    tracing::warn!("{problem}");
                }
            })?;
        Ok(Deployment { testbed, run_tag, upload_warning, disks, cluster, networks: Vec::new() })
    }

    /// Makes the machines of nodes that have started ready for faults. Blocks.
    pub fn prepare_machines(&mut self) -> Result<()> {
        let Some(machines) = self.testbed.machines() else { return Ok(()) };
        let ports: Vec<_> = (0..self.testbed.nodes().len())
            .map(|node| self.cluster.daemon_spec(node).port)
            .collect();
        self.networks = machines.networks(&ports)?;

        Ok(())
    }

    /// Stops the nodes and unmounts the disks. Returns any errors as warnings, because removing the
    /// testbed kills the nodes anyway.
    pub async fn tear_down(&mut self) -> Vec<String> {
        let mut warnings = Vec::new();
        self.cluster.begin_teardown();
        // Stop in reverse order: a node may crash when one that it depends on stops.
        for (node, name) in self.cluster.node_names().into_iter().enumerate().rev() {
            warnings.extend(
                self.cluster
                    .tear_down(node)
                    .await
                    .err()
                    .map(|error| format!("stopping {name}: {error}")),
            );
        }
        for disk in self.disks.drain(..) {
            if let Err(error) = tokio::task::block_in_place(|| disk.stop()) {
                warnings.push(format!("unmounting: {error}"));
            }
        }
        // A disk completes its copies of the files when it stops.
        warnings.extend(tokio::task::block_in_place(|| self.cluster.close_log_files()));
        warnings
    }
}

/// If a machine was unreachable during the run, returns an error that names it as the cause.
/// Otherwise returns `error`. Blocks until the state of every machine is known.
pub(crate) fn blame_lost_host(testbed: &dyn Testbed, error: anyhow::Error) -> anyhow::Error {
    let Some(machines) = testbed.machines() else { return error };
    machines.settle();
    let outages = machines.outages()();
    let mut reasons: Vec<_> = outages.iter().map(|outage| outage.reason.as_str()).collect();
    reasons.sort_unstable();
    reasons.dedup();
    let message = match outages.iter().max_by_key(|outage| outage.is_final) {
        Some(outage) if outage.is_final => format!("a machine was lost: {}", outage.reason),
        Some(_) => format!("{error:#}. Before that: {}", reasons.join("; ")),
        None => return error,
    };
    Unavailable { obstacle: Obstacle::Unreachable, message }.into()
}

fn running_cluster(config: &TestConfig) -> AttachedCluster {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    AttachedCluster {
        ports: config.hosts.machines.iter().take(config.nodes).map(Machine::client_port).collect(),
        seed: config.seed.fork("running-cluster").fork_index(now.as_nanos() as u64),
        is_disposable: config.hosts.disposable,
    }
}

/// Mounts the disks that the run's faults need, and configures the cluster.
fn set_up(
    config: &TestConfig,
    system: &System,
    workload: &Source,
    schedule: &Schedule,
    testbed: &dyn Testbed,
    program: PathBuf,
    directory: &RunDirectory,
) -> Result<(Vec<Disk>, Arc<Cluster>)> {
    let has = |families: &[Family]| {
        schedule.faults.iter().any(|fault| families.contains(&fault.fault.family()))
    };
    let disk_faults = has(&[Family::Disk, Family::PowerCut]) || config.disk == DiskKind::Ext4;
    let reboots = has(&[Family::Reboot]);
    if reboots {
        testbed.machines().iter().try_for_each(|machines| machines.sync())?;
    }
    let nodes = testbed.nodes();
    let directories = nodes.iter().map(|(_, directory)| directory.clone());
    let settings = ClusterSettings {
        remote_programs: directories.zip(testbed.uploaded_programs()).collect(),
        other_version: config.has_upgrades()?.then(|| find_other_version(system)).transpose()?,
        options: config.option.clone(),
        consistency: config.consistency.clone(),
        defects: config.defect.clone(),
        clock: (has(&[Family::Clock]) && !has_virtual_clocks(config, system, schedule))
            .then(|| node_clock(config.clock_by))
            .transpose()?,
        failpoints: schedule.faults.iter().any(|fault| fault.fault.is_failpoint()),
        spare_nodes: config.spare_nodes,
        failover_time: config.failover_time,
        disk_faults,
        reboots,
        observer_address: testbed.observer_address(),
        clients_log: directory.clients_log(),
        scratch: Some(directory.internal()),
        has_uploaded_files: config.capabilities().uploads_system()
            && system.description.needs_description_directory(),
        running: (!config.capabilities().starts_nodes).then(|| running_cluster(config)),
        ..workload
            .adapt(ClusterSettings::new(program, config.seed.fork("store")), &system.description)
    };
    let start_disk = |node: &(_, PathBuf)| {
        let program = match settings.remote_programs.get(&node.1) {
            Some(remote) => {
                vec![remote.labrys.to_string_lossy().into_owned(), DISK_PROCESS.to_owned()]
            }
            None => disk_program(),
        };
        Disk::start(node.clone(), &program, config.disk)
    };
    let disks = if disk_faults {
        nodes.iter().map(start_disk).collect::<Result<_, _>>()?
    } else {
        Vec::new()
    };
    let cluster = Cluster::new(system, nodes, &settings)?;
    cluster.open_log_files(&testbed.log_hosts());
    if let Some(machines) = testbed.machines() {
        cluster.open_attached_output(&machines.hosts(), config.hosts.process.as_ref())?;
    }
    Ok((disks, Arc::new(cluster)))
}

fn node_clock(by: ClockMechanism) -> Result<NodeClock> {
    match by {
        ClockMechanism::Own => Ok(NodeClock::File),
        ClockMechanism::Libfaketime => {
            find_libfaketime().map(NodeClock::Libfaketime).map_err(|places| {
                not_found("libfaketime", &places, &format!("For clock faults {LIBFAKETIME_FIX}"))
            })
        }
    }
}

/// Returns whether clock faults act on the clocks of the simulator. A system that reads a clock
/// file gets the same faults as on real nodes, unless they set a clock back.
fn has_virtual_clocks(config: &TestConfig, system: &System, schedule: &Schedule) -> bool {
    let sets_back =
        |scheduled: &Scheduled| scheduled.fault.clock_step_ms().is_some_and(i64::is_negative);
    if !config.capabilities().has_virtual_time {
        return false;
    }
    let reads_clock_file = system.description.clock_arguments.is_some();
    !reads_clock_file || schedule.faults.iter().any(sets_back)
}

/// Returns whether the simulator steps wall clocks in this run, and changes no other clocks.
pub fn only_steps_wall_clocks(config: &TestConfig, system: &System, schedule: &Schedule) -> bool {
    let mut faults = schedule
        .faults
        .iter()
        .filter(|scheduled| scheduled.fault.family() == Family::Clock)
        .peekable();
    has_virtual_clocks(config, system, schedule)
        && faults.peek().is_some()
        && faults.all(|scheduled| scheduled.fault.clock_step_ms().is_some())
}
