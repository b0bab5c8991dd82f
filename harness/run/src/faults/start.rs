//! Starts the nemesis of a run on real nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result};
use labrys_config::run_directory::RunDirectory;
use labrys_config::{InboundCut, TestConfig};
use labrys_faults::types::{Family, Fault, Request, Schedule};
use labrys_history::MonotonicClock;
use labrys_host::{FailpointCommands, NodeCommandName};
use labrys_nemesis::View;
use labrys_sort::InsertAll as _;
use labrys_testbed::{FaultLink, Injectors};

use super::driver::{FaultDriver, NemesisSetup};
use super::io_points::IoPoints;
use super::link::NemesisProcess;
use crate::deployment::Deployment;

/// Starts the nemesis, unless the run has no faults.
pub(crate) fn start_nemesis(
    config: &TestConfig,
    directory: &RunDirectory,
    deployment: &Deployment,
    schedule: &Schedule,
    clock: MonotonicClock,
) -> Result<Option<FaultDriver>> {
    if schedule.faults.is_empty() && config.inbound_cut == InboundCut::None {
        return Ok(None);
    }
    let cluster = Arc::clone(&deployment.cluster);
    let daemons = cluster.node_names().into_iter().enumerate();
    let daemons = daemons.map(|(node, name)| {
        let mut daemon = cluster.daemon_spec(node);
        daemon.network = deployment.networks.get(node).cloned().map(Box::new);
        let known = daemon.commands.get_or_insert_default();
        known.by_name.extend(
            config
                .commands
                .0
                .iter()
                .map(|(name, command)| (name.clone(), cluster.expand(node, command))),
        );
        (name, daemon)
    });
    let daemons: BTreeMap<_, _> = daemons.insert_all();
    let known = daemons.values().find_map(|daemon| daemon.commands.as_ref()?.failpoints.as_deref());
    let is_supported = |name: &NodeCommandName| {
        daemons
            .values()
            .filter_map(|daemon| daemon.commands.as_ref())
            .any(|commands| commands.by_name.contains_key(name.key()))
    };
    let view = View {
        standard_commands: NodeCommandName::STANDARD.into_iter().filter(is_supported).collect(),
        nodes: config.node_names(),
        groups: cluster.groups(),
        commands: config.commands.custom_names(),
        failpoints: known.map(FailpointCommands::all).unwrap_or_default(),
        ..View::default()
    };
    let journal = directory.nemesis_journal();
    let nemesis: Box<dyn FaultLink> = match deployment.testbed.injectors() {
        Injectors::Local(testbed) => {
            let setup = NemesisSetup {
                run_tag: deployment.run_tag.clone(),
                journal,
                testbed: testbed.clone(),
            };
            Box::new(
                NemesisProcess::start(&setup, &directory.nemesis_setup(), &directory.nemesis_log())
                    .context("cannot start the nemesis process")?,
            )
        }
        Injectors::Agents(machines) => Box::new(machines.agents(&deployment.run_tag)?),
        Injectors::None => return Ok(None),
    };
    nemesis.request(Request::SetDaemons { daemons }).context("cannot configure the nemesis")?;
    let update_view = Arc::new(move |fault: &Fault, view: &mut View| {
        view.leaders = cluster.primaries();
        if let Fault::Partition(_) = fault {
            view.used_links = cluster.used_links();
        }
    });
    let file = directory.schedule();
    let seed = config.seed.fork("nemesis");
    let clock = Arc::new(clock);
    let cluster = Arc::clone(&deployment.cluster);
    let points = IoPoints::new(
        config,
        Box::new(move |family, node| {
            if family == Family::Message { cluster.messages(node) } else { cluster.io_points(node) }
        }),
    );
    let mut driver = FaultDriver::new(nemesis, schedule, &file, view, update_view, clock, seed)?;
    driver.aims_at_live_nodes = config.faults.0.is_empty();
    driver.io_points = Some(Arc::new(points));
    Ok(Some(driver))
}
