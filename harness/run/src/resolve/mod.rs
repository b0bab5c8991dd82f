//! Resolves the options of a test into its configuration and its system.

use std::path::{Path, PathBuf};

use labrys_catalog::embedded::DESCRIPTION;
use labrys_catalog::load::{find, for_workload, is_built_in};
use labrys_catalog::system::System;
use labrys_config::{
    ClockControl, Concurrency, ConfigError, NO_SYSTEM, NO_WORKLOAD, Sweep, TestConfig, TestOptions,
    TestbedKind, invalid, name_of,
};
use labrys_faults::types::{DiskKind, Family};
use labrys_seed::Seed;
use labrys_simulator::places::real_path;

use crate::doctor::missing_families;
use crate::faults::without_unplanned_faults;
use crate::swarm;

/// Resolves `options` into a complete configuration and its system, applying the system's defaults.
/// `fresh_seed` is used if no seed is given. With `swarm`, options that neither the user nor the
/// system sets are randomized from the seed.
pub fn resolve(
    options: TestOptions,
    fresh_seed: Seed,
) -> Result<(TestConfig, System), ConfigError> {
    let mut options = options.with_secrets_revealed()?;
    let system = system_for(&mut options)?;
    if options.testbed == Some(TestbedKind::Attached) {
        // An attached cluster has a fixed size, and gets faults only on request.
        let machines = options.hosts.as_ref().map(|hosts| hosts.machines.len());
        options.nodes = options.nodes.or(machines);
        options.nemesis.get_or_insert_with(|| vec!["none".to_owned()]);
    }
    if options.capabilities().has_virtual_time && options.date.as_ref().is_none_or(String::is_empty)
    {
        options.date =
            Some(humantime::format_rfc3339(labrys_simulator::next_midnight()).to_string());
    }
    let has_own_kinds = options.nemesis.is_some();
    let mut options = options.or(system.description.defaults.clone());
    default_sweep(&mut options, &system)?;
    system.description.register_secrets(&options)?;
    // With `swarm`, if the user chose no faults, the fault kinds are drawn or come from the
    // system's defaults. Any of those kinds that does not fit into the fault plan is dropped at the
    // end of this function.
    let randomizes_faults =
        options.swarm == Some(true) && !has_own_kinds && options.faults.is_none();
    if options.swarm == Some(true) {
        let seed = options.seed.unwrap_or(fresh_seed);
        let missing = missing_families(&system, options.testbed.unwrap_or_default());
        // Assume a fixed number of cores, so that a seed gives the same run on every machine.
        let cores = if options.capabilities().replays {
            2
        } else {
            std::thread::available_parallelism().map_or(1, usize::from)
        };
        options = swarm::randomize(
            options,
            seed,
            &system.description,
            swarm::Machine { missing: &missing, cores },
        );
    }
    if has_own_kinds && options.faults.as_ref().is_none_or(|faults| faults.0.is_empty()) {
        options
            .require_effect
            .get_or_insert_with(|| named_kinds(options.nemesis.as_deref().unwrap_or_default()));
    }
    // Default to the journaled disk: few systems fsync their directories, because common file
    // systems do not require it.
    let mut defaults = TestOptions { disk: Some(DiskKind::Journaled), ..TestOptions::default() };
    // If the system does not read a clock file, clock faults need libfaketime on this machine; on
    // remote machines they change the real clock. `--nemesis all` alone does not enable
    // libfaketime, because the library has no effect on many programs and breaks the timers of
    // others.
    let has_own_clock = system.description.clock_arguments.is_some();
    let is_local = options.testbed.unwrap_or_default() == TestbedKind::Netns;
    let has_clock_faults = options
        .nemesis
        .iter()
        .flatten()
        .any(|name| labrys_faults::plan::FaultKind::name_in(name).starts_with("clock"))
        || options.faults.as_ref().is_some_and(|faults| faults.families().contains(&Family::Clock));
    defaults.clock_by =
        (has_clock_faults && !has_own_clock && is_local).then_some(ClockControl::Libfaketime);
    if !system.description.supports_register() {
        defaults.workload = system.description.workloads.first().cloned();
    }
    let mut options = options.or(defaults);
    let workload = options.workload.clone().unwrap_or_else(|| TestConfig::defaults().workload);
    options.model = options.model.or_else(|| system.description.models.get(&workload).cloned());
    if options.capabilities().replays
        && let Ok(here) = std::env::current_dir()
    {
        options.make_relative_to(&here);
    }
    let config = options.resolve(fresh_seed)?;
    let system = for_workload(system, &config.workload);
    let names = if config.has_machines() {
        config.node_names()
    } else {
        system.description.node_names(config.nodes)
    };
    let config = TestConfig { groups: system.description.groups(&names), ..config };
    let config = system.with_supported_faults(config)?;
    system.check(&config)?;
    Ok((if randomizes_faults { without_unplanned_faults(config)? } else { config }, system))
}

/// Returns whether a sweep is possible. A test template is not one execution that could be repeated
/// for each point.
pub fn can_sweep(options: &TestOptions, system: &System) -> bool {
    let is_plain = match options.command.as_deref().unwrap_or_default() {
        [] => false,
        // An absolute path that does not exist here may be a template inside an image.
        [word] => !Path::new(word).is_dir() && (!word.starts_with('/') || Path::new(word).exists()),
        [_, ..] => true,
    };
    is_plain && options.capabilities().sees_messages && !system.description.roles.is_empty()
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

/// Returns the system of a run, with the defaults that follow from its name and from a command.
fn system_for(options: &mut TestOptions) -> Result<System, ConfigError> {
    let has_command =
        |options: &TestOptions| options.command.as_ref().is_some_and(|words| !words.is_empty());
    if has_command(options) {
        options.system.get_or_insert_with(|| NO_SYSTEM.to_owned());
    }
    let mut system = find(options.system.as_ref().unwrap_or(&TestConfig::defaults().system))?;
    let names_directory = Path::new(&system.name).is_dir() && !is_built_in(&system.name);
    let is_directory = names_directory || system.name.ends_with(DESCRIPTION);
    let name = match options.command.iter().flatten().next() {
        Some(program) if system.name == NO_SYSTEM => PathBuf::from(program),
        _ if is_directory => real_path(&system.directory.canonicalize().unwrap_or_default()),
        _ => system.short_name().into(),
    };
    let name = name
        .file_name()
        .and_then(|name| Some(name.to_str()?.trim_start_matches('.')))
        .filter(|name| labrys_sanitize::fs::check_name(name).is_ok() && *name != "latest");
    let defaults = &mut system.description.defaults;
    defaults.name = defaults.name.take().or(name.map(str::to_owned));
    let runs_default_command = has_command(defaults) && options.workload.is_none();
    if has_command(options) || runs_default_command {
        let plain = TestConfig::defaults();
        // Use a low rate, because starting a program costs far more than an operation. The options
        // about keys do not apply to commands, so keep them from being randomized.
        *defaults = TestOptions {
            workload: Some(NO_WORKLOAD.to_owned()),
            rate: Some(if options.capabilities().has_virtual_time { 1.0 } else { 4.0 }),
            concurrency: Some(Concurrency::Threads(4)),
            key_count: Some(1),
            ops_per_key: Some(plain.ops_per_key),
            unique_values: Some(plain.unique_values),
            operation_timeout: Some(plain.operation_timeout),
            model: None,
            ..defaults.clone()
        };
    } else {
        defaults.command = None;
        defaults.finally = None;
        defaults.sweep = None;
    }
    Ok(system)
}

/// Gives `sweep` its default, and keeps random faults out of a sweep.
fn default_sweep(options: &mut TestOptions, system: &System) -> Result<(), ConfigError> {
    let is_possible = can_sweep(options, system);
    let has_chosen_faults = options.nemesis.is_some()
        || options.faults.is_some()
        || options.nemesis_interval.is_some()
        || options.require_effect.is_some();
    if *options.sweep.get_or_insert(Sweep::All(is_possible && !has_chosen_faults)) == Sweep::OFF {
        return Ok(());
    }
    if !is_possible {
        return Err(invalid(
            "sweep",
            "it needs `labrys sim`, a system with roles, and a command that is not a template",
        ));
    }
    options.nemesis.get_or_insert_with(|| vec!["none".to_owned()]);
    Ok(())
}

#[cfg(test)]
mod tests;
