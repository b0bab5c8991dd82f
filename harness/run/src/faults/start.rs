//! Starts the nemesis of a run, and the [`FaultDriver`] in front of it.

mod leaders;

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use labrys_config::run_directory::RunDirectory;
use labrys_config::{InboundCut, TestConfig, UserCommands};
use labrys_faults::plan::{Plan, ReachedPoint};
use labrys_faults::types::{Family, Fault, Request, Scheduled};
use labrys_history::{Clock, MonotonicClock};
use labrys_host::{FailpointCommands, NodeCommandName, SharedNetwork};
use labrys_nemesis::{RunTag, View};
use labrys_seed::Seed;
use labrys_testbed::{FaultLink, Injectors, Testbed};

use self::leaders::{LeaderNeeds, SamplingLeaders};
use super::driver::{BeforeStep, DriverParts, FaultDriver, Look, UserFaults};
use super::generator::TrialHost;
use super::io_points::IoPoints;
use super::link::{NemesisProcess, NemesisSetup};
use super::trial_log::TrialLog;
use crate::deployment::Deployment;
use crate::interpreter::{EventSink, MemorySink};
use crate::under_test::Cluster;

/// Starts the nemesis, unless the run can have no faults.
pub(crate) fn start_nemesis(
    config: &TestConfig,
    directory: &RunDirectory,
    deployment: &Deployment,
    (plan, trials): (&Plan, Arc<TrialLog>),
    (history, clock): (Arc<dyn EventSink>, MonotonicClock),
    user_faults: Arc<dyn UserFaults>,
) -> Result<Option<FaultDriver>> {
    let is_needed = !plan.possible().faults.is_empty()
        || !config.lasting()?.is_empty()
        || config.inbound_cut != InboundCut::None
        || config.has_own_test();
    if !is_needed {
        return Ok(None);
    }
    let Some(nemesis) = connect(&*deployment.testbed, &deployment.run_tag, directory)? else {
        return Ok(None);
    };
    let cluster = Arc::clone(&deployment.cluster);
    configure(&*nemesis, &cluster, &config.commands, &deployment.networks)?;
    let needs = LeaderNeeds::new(config.capabilities().replays);
    let look = look_at(&cluster, &config.commands, needs);
    let history = Arc::new(SamplingLeaders { history, cluster: Arc::clone(&cluster) });
    let io_points = IoPoints::new(
        config,
        Box::new(move |family, node| {
            if family == Family::Message { cluster.messages(node) } else { cluster.io_points(node) }
        }),
        trials,
    );
    let parts = DriverParts {
        nemesis,
        plan,
        schedule_file: &directory.schedule(),
        history,
        clock: Arc::new(clock),
        seed: config.seed.fork("nemesis"),
        look,
        before_step: search_files_of(&deployment.cluster),
        aims_at_live_nodes: config.faults.0.is_empty(),
        io_points: Some(io_points),
        user_faults: Some(user_faults),
    };
    FaultDriver::new(parts).map(Some)
}

/// The faults and the disks of a run, as its trials use them.
pub(crate) struct TrialsOnCluster {
    pub driver: FaultDriver,
    pub cluster: Arc<Cluster>,
}

impl TrialHost for TrialsOnCluster {
    fn plan(&self, fault: Scheduled) -> Scheduled {
        self.driver.plan(fault)
    }

    fn points(&self) -> Vec<ReachedPoint> {
        self.driver.io_points()
    }

    fn fired(&self, fault: &Scheduled) -> (usize, usize) {
        (self.cluster.nodes_hit(fault), self.cluster.node_names().len())
    }

    fn has_leader(&self) -> bool {
        self.leaders_of_last_group().is_none_or(|leaders| !leaders.is_empty())
    }

    fn rivals(&self) -> Option<Vec<String>> {
        let old = self.driver.last_leader()?;
        let mut leaders = self.leaders_of_last_group()?;
        leaders.retain(|node| *node != old);
        Some(leaders)
    }
}

impl TrialsOnCluster {
    /// Returns who leads the group that the last sequence has hit, if Labrys can tell.
    fn leaders_of_last_group(&self) -> Option<Vec<String>> {
        let old = self.driver.last_leader()?;
        let group = self.cluster.groups().into_iter().find(|group| group.nodes.contains(&old));
        // Asking the nodes now would make the run differ from the list of its faults.
        let mut leaders = self.cluster.primaries();
        leaders.retain(|node| group.as_ref().is_none_or(|group| group.nodes.contains(node)));
        let role = group.as_ref().map_or("", |group| &group.role);
        self.cluster.system.knows_leaders_of(role).then_some(leaders)
    }
}

/// Starts a nemesis for `labrys system check`, which keeps its files in `directory` and needs no
/// history.
pub(crate) fn start_nemesis_of_check(
    testbed: &dyn Testbed,
    cluster: &Arc<Cluster>,
    directory: &Path,
) -> Result<FaultDriver> {
    let directory = RunDirectory::in_empty(directory.to_owned())?;
    let nemesis = connect(testbed, &"check".parse()?, &directory)?;
    let nemesis = nemesis.context("this testbed cannot inject faults")?;
    let commands = UserCommands::default();
    configure(&*nemesis, cluster, &commands, &[])?;
    let clock: Arc<dyn Clock> = Arc::new(MonotonicClock::start());
    FaultDriver::new(DriverParts {
        nemesis,
        plan: &Plan::default(),
        schedule_file: &directory.schedule(),
        history: Arc::new(MemorySink::new(Arc::clone(&clock))),
        clock,
        seed: Seed(1),
        look: look_at(cluster, &commands, LeaderNeeds::default()),
        before_step: search_files_of(cluster),
        aims_at_live_nodes: false,
        io_points: None,
        user_faults: None,
    })
}

/// Returns the callback that searches the nodes' files before a step can empty them.
fn search_files_of(cluster: &Arc<Cluster>) -> BeforeStep {
    let cluster = Arc::clone(cluster);
    Box::new(move |id, fault, action| cluster.search_files_before(id, fault, action))
}

/// Returns the link to what applies the testbed's faults, if anything does.
fn connect(
    testbed: &dyn Testbed,
    run_tag: &RunTag,
    directory: &RunDirectory,
) -> Result<Option<Box<dyn FaultLink>>> {
    Ok(match testbed.injectors() {
        Injectors::Local(testbed) => {
            let setup = NemesisSetup {
                run_tag: run_tag.clone(),
                journal: directory.nemesis_journal(),
                testbed: testbed.clone(),
            };
            let process =
                NemesisProcess::start(&setup, &directory.nemesis_setup(), &directory.nemesis_log());
            Some(Box::new(process.context("cannot start the nemesis process")?))
        }
        Injectors::Agents(machines) => Some(machines.agents(run_tag)?),
        Injectors::None => None,
    })
}

/// Tells the nemesis how to start each node, and which commands it has.
fn configure(
    nemesis: &dyn FaultLink,
    cluster: &Cluster,
    commands: &UserCommands,
    networks: &[SharedNetwork],
) -> Result<()> {
    let daemon_of = |(node, name)| {
        let mut daemon = cluster.daemon_spec(node);
        daemon.network = networks.get(node).cloned().map(Box::new);
        (name, cluster.with_commands(node, daemon, commands))
    };
    let daemons = cluster.node_names().into_iter().enumerate().map(daemon_of).collect();
    nemesis.request(Request::SetDaemons { daemons }).context("cannot configure the nemesis")?;
    Ok(())
}

/// Returns the function that tells the driver what a fault can choose from.
fn look_at(cluster: &Arc<Cluster>, commands: &UserCommands, needs: LeaderNeeds) -> Look {
    let names = cluster.node_names();
    let described: Vec<_> =
        (0..names.len()).filter_map(|node| cluster.daemon_spec(node).commands).collect();
    let is_defined = |name: &NodeCommandName| {
        commands.0.contains_key(name.key())
            || described.iter().any(|commands| commands.by_name.contains_key(name.key()))
    };
    let failpoints = described.iter().find_map(|commands| commands.failpoints.as_deref());
    let fixed = View {
        standard_commands: NodeCommandName::STANDARD.into_iter().filter(is_defined).collect(),
        groups: cluster.groups(),
        commands: commands.custom_names(),
        failpoints: failpoints.map(FailpointCommands::all).unwrap_or_default(),
        ..View::default()
    };
    let cluster = Arc::clone(cluster);
    Box::new(move |planned: &Scheduled, is_in_plan| {
        if let Some(max_age) = needs.max_age(planned, is_in_plan) {
            cluster.find_leaders_unless_known(max_age);
        }
        let present = cluster.present(0..names.len()).into_iter();
        let mut view = View {
            nodes: present.map(|node| names[node].clone()).collect(),
            leaders: cluster.primaries(),
            ..fixed.clone()
        };
        if let Fault::Partition(_) = planned.fault {
            view.used_links = cluster.used_links();
        }
        view
    })
}
