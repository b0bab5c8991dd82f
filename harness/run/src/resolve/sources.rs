//! Merges the options of a run. Each comes from the first of these sources that sets it:
//!
//! 1. the flags, or what a gate decides for each of its runs: the name, the seed and the directory;
//! 2. the campaign, which is a file, a table of a gate, or a bug's test;
//! 3. the description: its `[defaults]`, and then its other keys, such as `failover-time`;
//! 4. the seed, with `swarm`;
//! 5. the fixed defaults.
//!
//! [`chosen`] merges the first two, which a request carries to the process of the run. There,
//! [`with_defaults`] adds the others. An option that cannot be applied is an error.

use labrys_catalog::system::System;
use labrys_config::{
    ClockMechanism, ConfigError, TestConfig, TestOptions, TestbedKind, invalid, name_of,
};
use labrys_faults::plan::{FaultKind, HANDOVERS};
use labrys_faults::types::{DiskKind, Family};
use labrys_seed::Seed;

use super::{attached, resolve};
use crate::doctor::missing_families;
use crate::swarm;

/// Merges the `flags` with the `campaign`, if there is one. Unless `swarm` is set, the unset
/// options are randomized without a campaign, or if it leaves the faults open.
///
/// If the flags move a campaign from the testbed that it names to another, what only its own
/// testbed has is left behind. That is how a simulated run is tried on real nodes, and vice versa.
///
/// # Errors
/// An option needs the simulator, and the run is on real nodes.
pub fn chosen(
    mut flags: TestOptions,
    campaign: Option<TestOptions>,
) -> Result<TestOptions, ConfigError> {
    let has_campaign = campaign.is_some();
    let mut campaign = campaign.unwrap_or_default();
    imply_testbed(&mut campaign);
    if campaign.testbed != Some(TestbedKind::Attached) {
        imply_testbed(&mut flags);
    }
    if flags.capabilities().has_virtual_time {
        // The simulator changes any clock without a library.
        campaign.clock_by = None;
        if campaign.testbed.is_some() && !campaign.capabilities().has_virtual_time {
            campaign.hosts = None;
            campaign.disk.take_if(|disk| *disk == DiskKind::Ext4);
        }
    } else if flags.testbed.is_some() && campaign.capabilities().has_virtual_time {
        campaign = for_real_nodes(campaign);
    }
    let options = flags.or(campaign);
    if !options.capabilities().has_virtual_time {
        let is_slow =
            |latency: Option<std::time::Duration>| latency.is_some_and(|it| !it.is_zero());
        for (key, is_set) in [
            ("date", options.has_other_date()),
            ("link-latency", is_slow(options.link_latency)),
            ("sync-latency", is_slow(options.sync_latency)),
        ] {
            if is_set {
                let problem = "only the simulator can apply it. Remove it, or use `labrys sim`";
                return Err(invalid(key, problem));
            }
        }
    }
    let swarm = options.swarm.unwrap_or_else(|| !has_campaign || leaves_faults_open(&options));
    Ok(TestOptions { swarm: Some(swarm), ..options })
}

/// Machines are there to be used.
fn imply_testbed(options: &mut TestOptions) {
    if options.hosts.as_ref().is_some_and(|hosts| !hosts.machines.is_empty()) {
        options.testbed.get_or_insert(TestbedKind::Ssh);
    }
}

/// Returns whether a campaign leaves it to Labrys to choose and schedule its faults. Any other
/// describes one particular test.
fn leaves_faults_open(options: &TestOptions) -> bool {
    if options.nemesis.is_some() || options.faults.is_some() {
        return false;
    }
    // A regression test must stay the run that it was.
    if options.violation.is_some() {
        return false;
    }
    // Whoever resolves the options next reports the error.
    let Ok((config, _)) = resolve(options.clone(), Seed(0)) else { return true };
    config.has_scheduled_faults() && !config.has_own_test()
}

/// Returns `options` without those that only the simulator applies.
pub fn for_real_nodes(options: TestOptions) -> TestOptions {
    TestOptions { date: None, link_latency: None, sync_latency: None, ..options }
}

/// Completes the `chosen` options from the description and the seed. What they leave unset has a
/// fixed default.
pub(super) fn with_defaults(
    chosen: TestOptions,
    system: &System,
    fresh_seed: Seed,
) -> Result<TestOptions, ConfigError> {
    let has_own_kinds = chosen.nemesis.is_some() || !chosen.capabilities().starts_nodes;
    let own_load = (chosen.rate.is_some(), chosen.concurrency.is_some());
    let described = of_description(&chosen, system)?;
    let of_system = TestOptions {
        commands: Some(system.description.own_commands()),
        own_faults: Some(system.description.own_faults.clone()),
        ..TestOptions::default()
    };
    let mut options = chosen.or(described).or(of_system);
    system.choose_timing_of_faults(&mut options)?;
    system.description.register_secrets(&options)?;
    if options.swarm == Some(true) {
        options = randomized(options, own_load, system, fresh_seed);
    }
    if options.nemesis.iter().flatten().any(|entry| FaultKind::name_in(entry) == HANDOVERS) {
        let missing = missing_families(system, options.testbed.unwrap_or_default());
        let machine = machine(&options, system, &missing);
        let needs = swarm::needs_of_handovers(&options, &system.description, machine);
        options.needs.get_or_insert(needs);
    }
    if has_own_kinds && options.faults.as_ref().is_none_or(|faults| faults.0.is_empty()) {
        options
            .require_effect
            .get_or_insert_with(|| named_kinds(options.nemesis.as_deref().unwrap_or_default()));
    }
    // These depend on the options so far.
    let implied = implied_by(&options, system);
    let mut options = options.or(implied);
    if !options.capabilities().has_virtual_time {
        // A description's defaults serve all testbeds, and a simulated run may be repeated here.
        return Ok(for_real_nodes(options));
    }
    options.resolve_date(options.seed.unwrap_or(fresh_seed));
    Ok(options)
}

/// Returns the description's `[defaults]` for a run with the `chosen` options.
fn of_description(chosen: &TestOptions, system: &System) -> Result<TestOptions, ConfigError> {
    let defaults = system.description.defaults.clone();
    // Commands act on these before they read the description.
    for (key, is_set) in [
        ("system", defaults.system.is_some()),
        ("testbed", defaults.testbed.is_some()),
        ("hosts", defaults.hosts.is_some()),
        ("out", defaults.out.is_some()),
        ("seed", defaults.seed.is_some()),
        ("swarm", defaults.swarm.is_some()),
        ("violation", defaults.violation.is_some()),
    ] {
        if is_set {
            let problem = format!(
                "`{}`: a description cannot set `defaults.{key}`. Move it to a campaign file",
                system.name
            );
            return Err(invalid("--system", problem));
        }
    }
    if !chosen.capabilities().starts_nodes {
        return Ok(attached::defaults(chosen, system));
    }
    Ok(defaults)
}

fn randomized(
    options: TestOptions,
    (has_own_rate, has_own_concurrency): (bool, bool),
    system: &System,
    fresh_seed: Seed,
) -> TestOptions {
    let seed = options.seed.unwrap_or(fresh_seed);
    let missing = missing_families(system, options.testbed.unwrap_or_default());
    let machine = machine(&options, system, &missing);
    let mut description = system.description.clone();
    if has_own_rate {
        // A slow run lowers the description's rate, but not the same rate from the user.
        description.defaults.rate = None;
    }
    if has_own_concurrency {
        description.defaults.concurrency = None;
    }
    swarm::randomize(options, seed, &description, machine)
}

fn machine<'a>(
    options: &TestOptions,
    system: &System,
    missing: &'a [Family],
) -> swarm::Machine<'a> {
    // Assume a fixed number of cores, so that a seed gives the same run on every machine.
    let cores = if options.capabilities().replays {
        2
    } else {
        std::thread::available_parallelism().map_or(1, usize::from)
    };
    let machines = options.hosts.as_ref().map(|hosts| hosts.machines.len()).filter(|it| *it > 0);
    let machines = machines.map(|count| count.saturating_sub(options.spare_nodes.unwrap_or(0)));
    let nodes = options.nodes.or(machines).unwrap_or(swarm::tables::NODES_FOR_TRIALS);
    swarm::Machine { missing, cores, can_hand_over: system.can_hand_over(nodes) }
}

/// Returns the defaults that follow from the description's other keys.
fn implied_by(options: &TestOptions, system: &System) -> TestOptions {
    let description = &system.description;
    // If the system does not read a clock file, clock faults need libfaketime on this machine; on
    // remote machines they change the real clock. `--nemesis all` alone does not enable
    // libfaketime, because the library has no effect on many programs and breaks the timers of
    // others.
    let has_own_clock = description.clock_arguments.is_some();
    let is_local = options.capabilities().has_namespaces;
    let mut kinds = named_or_needed_kinds(options);
    let has_clock_faults = kinds.any(|kind| kind.family() == Some(Family::Clock))
        || options.faults.as_ref().is_some_and(|faults| faults.families().contains(&Family::Clock));
    let workload = match (&options.workload, description.workloads.first()) {
        (Some(workload), _) => workload.clone(),
        (None, Some(first)) if !description.supports_register() => first.clone(),
        (None, _) => TestConfig::defaults().workload,
    };
    TestOptions {
        // Few systems fsync their directories, because common file systems do not require it.
        disk: Some(DiskKind::Journaled),
        clock_by: (has_clock_faults && !has_own_clock && is_local)
            .then_some(ClockMechanism::Libfaketime),
        failover_time: description.failover(options.option.as_deref().unwrap_or_default()),
        model: description.models.get(&workload).cloned(),
        workload: Some(workload),
        ..TestOptions::default()
    }
}

/// Returns those kinds of ours that `options` name, or that the user's programs in them need.
fn named_or_needed_kinds(options: &TestOptions) -> impl Iterator<Item = FaultKind> {
    let named = options.nemesis.iter().chain(&options.needs).flatten();
    let named: Vec<&str> = named.map(|entry| FaultKind::name_in(entry)).collect();
    let listed = options.faults.iter().flat_map(|faults| &faults.0);
    let used: Vec<&str> =
        listed.map(|timed| timed.fault.kind_name()).chain(named.clone()).collect();
    let own =
        options.own_faults.iter().flat_map(|faults| &faults.0).filter(move |(name, fault)| {
            used.contains(&name.as_str()) || (fault.by_default && used.contains(&"all"))
        });
    let needed = own.flat_map(|(_, fault)| fault.needs.iter().flatten()).map(String::as_str);
    named.into_iter().chain(needed).filter_map(|name| name.parse().ok())
}

/// Returns the default of `--require-effect` for the user's `--nemesis`: every kind, except those
/// that only `all` selects.
fn named_kinds(nemesis: &[String]) -> Vec<String> {
    let names = nemesis.iter().map(|entry| name_of(entry));
    if names.clone().any(|name| name == "all") {
        names.filter(|name| *name != "all").map(str::to_owned).collect()
    } else {
        vec!["all".to_owned()]
    }
}
