//! What a run requires of remote machines. `labrys doctor --hosts` checks the same requirements
//! without starting a run.

use anyhow::Result;
use labrys_catalog::system::System;
use labrys_config::run_directory::RunDirectory;
use labrys_config::{InboundCut, TestConfig};
use labrys_faults::types::{Family, Schedule};
use labrys_nemesis::{RuleKind, RunTag};
use labrys_testbed::probe::Diagnosis;
use labrys_testbed::{
    AttachedTestbed, Feature, LocalFiles, Needs, SshRequest, SshTestbed, SshTestbedConfig, Testbed,
    Upload, route_through_ssh,
};

use crate::faults::{planned, possible_faults};

/// Builds the testbed of a run whose nodes are on other machines.
pub(crate) fn build(
    config: &TestConfig,
    system: &System,
    schedule: &Schedule,
    directory: &RunDirectory,
    run_tag: &RunTag,
    upload: Upload,
) -> Result<Box<dyn Testbed>> {
    let inventory = config.hosts.first(config.all_nodes());
    let connect = || -> Result<Box<dyn Testbed>> {
        let run = directory.path().file_name().unwrap_or_default().to_string_lossy();
        let mut features = features(config, schedule);
        features.retain(|(_, is_required)| *is_required);
        let request = SshRequest {
            config: SshTestbedConfig::new(inventory.clone(), &run)?,
            run_tag: run_tag.clone(),
            needs: needs(config, system, &features),
            upload,
        };
        Ok(Box::new(SshTestbed::build(request, local_files(directory))?))
    };
    if config.capabilities().starts_nodes {
        return connect();
    }
    let needs_agents = config.has_faults()?
        || !config.lasting()?.is_empty()
        || inventory.process.is_some()
        || inventory.host.is_some();
    let machines = needs_agents.then(connect).transpose()?;
    Ok(Box::new(AttachedTestbed::new(&inventory, &directory.nodes(), machines)?))
}

/// Performs the preflight of a run, and also examines what only other faults would need.
pub fn examine(config: &TestConfig, system: &System) -> Result<Diagnosis> {
    let inventory = config.hosts.first(config.all_nodes());
    route_clients(config, system)?;
    let mut features = features(config, &possible_faults(config, &planned(config)?)?);
    for (feature, is_required) in &mut features {
        *is_required |= matches!(feature, Feature::RealClock | Feature::Reboot);
    }
    let mut needs = needs(config, system, &features);
    // A run would wait for an attached cluster that is still starting.
    for (needs, port) in needs.iter_mut().zip(client_ports(config, system)) {
        needs.client_port = port;
    }
    let unpacked = tempfile::tempdir()?;
    let system = system.unpacked(unpacked.path())?;
    let mut upload = Upload::default();
    if config.capabilities().uploads_system() {
        // This reports a program that is missing here.
        system.program_for_machines()?;
        upload.program = system.uploaded_program()?;
    }
    let request = SshRequest {
        config: SshTestbedConfig::new(inventory, &format!("doctor-{}", config.seed))?,
        run_tag: "doctor".parse()?,
        needs,
        upload,
    };
    request.examine()
}

/// Sends the clients' connections through ssh if there is no other way, and returns whether it
/// does.
pub(crate) fn route_clients(config: &TestConfig, system: &System) -> Result<bool> {
    let inventory = config.hosts.first(config.all_nodes());
    let has_ssh = config.capabilities().starts_nodes
        || inventory.faults
        || inventory.process.is_some()
        || inventory.machines.iter().any(|it| inventory.login(it).target != it.host());
    route_through_ssh(&inventory, &if has_ssh { client_ports(config, system) } else { Vec::new() })
}

fn client_ports(config: &TestConfig, system: &System) -> Vec<Option<u16>> {
    let defaults = config.hosts.machines.iter().zip(system.client_ports(config.all_nodes()));
    defaults.map(|(machine, default)| machine.client_port().or(default)).collect()
}

fn needs(config: &TestConfig, system: &System, features: &[(Feature, bool)]) -> Vec<Needs> {
    let needs = if config.capabilities().starts_nodes {
        let installed = labrys_catalog::load::installed(system, config.hosts.directory());
        let needs = system.needs(config.all_nodes()).into_iter();
        needs.map(|needs| Needs { installed: installed.clone(), ..needs }).collect()
    } else {
        vec![Needs::default(); config.all_nodes()]
    };
    needs.into_iter().map(|needs| Needs { features: features.to_vec(), ..needs }).collect()
}

/// Returns the features that runs on these machines may use, and whether this one does.
fn features(config: &TestConfig, schedule: &Schedule) -> Vec<(Feature, bool)> {
    let has = |family| schedule.faults.iter().any(|scheduled| scheduled.fault.family() == family);
    let has_rules = |kind: RuleKind| {
        let is_for_inbound_cut =
            kind == RuleKind::DropData && config.inbound_cut != InboundCut::None;
        is_for_inbound_cut
            || schedule.faults.iter().any(|scheduled| kind.is_needed_by(&scheduled.fault))
    };
    let mut features = Vec::from(RuleKind::ALL.map(|kind| (Feature::Rule(kind), has_rules(kind))));
    if config.capabilities().starts_nodes {
        features.push((Feature::Fuse, has(Family::Disk) || has(Family::PowerCut)));
    }
    if config.hosts.process.is_some() {
        features.push((Feature::Signals, has(Family::Pause) || has(Family::Kill)));
    }
    if config.hosts.real_clock {
        features.push((Feature::RealClock, has(Family::Clock)));
    }
    if config.hosts.reboot {
        features.push((Feature::Reboot, has(Family::Reboot)));
    }
    features
}

/// Returns the files of a run that concern remote machines.
pub fn local_files(run: &RunDirectory) -> LocalFiles {
    LocalFiles { journal: run.nemesis_journal(), nodes: run.nodes(), unfetched: run.unfetched() }
}
