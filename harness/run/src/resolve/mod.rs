//! Resolves the options of a test into its configuration and its system.

mod attached;
mod sources;

use std::path::{Path, PathBuf};
use std::time::Duration;

use labrys_catalog::embedded::DESCRIPTION;
use labrys_catalog::load::{find, for_workload, is_built_in};
use labrys_catalog::system::System;
use labrys_config::{
    Concurrency, ConfigError, InboundCut, NO_SYSTEM, NO_WORKLOAD, TestConfig, TestOptions, invalid,
};
use labrys_seed::Seed;
use labrys_simulator::places::real_path;

pub use self::sources::{chosen, for_real_nodes};
use crate::faults::without_unplanned_faults;

/// Resolves the [`chosen`] `options` into a complete configuration and its system. What they leave
/// unset comes from the system's description, or else with `swarm` from the seed, or else from the
/// fixed defaults. `fresh_seed` is used if no seed is given.
pub fn resolve(
    options: TestOptions,
    fresh_seed: Seed,
) -> Result<(TestConfig, System), ConfigError> {
    let mut options = options.with_secrets_revealed()?;
    let system = system_for(&mut options)?;
    // With `swarm`, if the user chose no faults, the fault kinds are drawn or come from the
    // system's defaults. Any of those kinds that does not fit into the fault plan is dropped.
    let is_attached = !options.capabilities().starts_nodes;
    let has_faults = options.nemesis.is_some()
        || options.faults.is_some()
        || system.description.defaults.faults.is_some();
    let randomizes_faults = options.swarm == Some(true) && !has_faults && !is_attached;
    let has_failover_time =
        options.failover_time.or(system.description.defaults.failover_time).is_some();
    let mut options = sources::with_defaults(options, &system, fresh_seed)?;
    if options.capabilities().replays
        && let Ok(here) = std::env::current_dir()
    {
        options.make_relative_to(&here);
    }
    let config = options.resolve(fresh_seed)?;
    if is_attached {
        attached::check(&config, &system)?;
    }
    let system = for_workload(system, &config.workload).with_options(&config.option)?;
    let names = if config.has_machines() {
        config.node_names()
    } else {
        system.description.node_names(config.all_nodes())
    };
    let config = TestConfig { groups: system.groups(&names), ..config };
    let config = system.with_supported_faults(config)?;
    system.check(&config)?;
    if let Some(described) = &system.description.failover_time
        && !has_failover_time
        && system.description.failover(&config.option).is_none()
    {
        let problem = format!(
            "with these options, the description's `{described}` is not a duration. Correct the \
             --option, or give a duration"
        );
        return Err(invalid("--failover-time", problem));
    }
    Ok((if randomizes_faults { without_unplanned_faults(config)? } else { config }, system))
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
    if options.own_test.as_ref().is_some_and(|name| !name.is_empty()) {
        *defaults = defaults_of_test(options, defaults.clone());
    } else if has_command(options) || runs_default_command {
        let plain = TestConfig::defaults();
        // Use a low rate, because starting a program costs far more than an operation. The options
        // about keys do not apply to commands, so keep them from being randomized.
        let for_commands = TestOptions {
            workload: Some(NO_WORKLOAD.to_owned()),
            rate: Some(if options.capabilities().has_virtual_time { 1.0 } else { 4.0 }),
            concurrency: Some(Concurrency::Threads(4)),
            key_count: Some(1),
            ops_per_key: Some(plain.ops_per_key),
            unique_values: Some(plain.unique_values),
            operation_timeout: Some(plain.operation_timeout),
            ..TestOptions::default()
        };
        // Unless the description has a command itself, its values of these are meant for clients.
        *defaults = if has_command(defaults) {
            TestOptions { workload: None, ..defaults.clone() }.or(for_commands)
        } else {
            for_commands.or(TestOptions { model: None, ..defaults.clone() })
        };
    } else {
        *defaults = defaults.clone().without_command();
    }
    Ok(system)
}

/// Returns the defaults of a test that drives the cluster itself. It has no faults and no clients
/// that it does not ask for, whatever the `described` defaults of campaigns are.
fn defaults_of_test(options: &TestOptions, described: TestOptions) -> TestOptions {
    /// Far more than a test with a few waits needs, yet a hung one ends before most CI jobs do.
    const TIME_LIMIT: Duration = Duration::from_secs(300);
    let has_workload = options.workload.as_ref().is_some_and(|name| name != NO_WORKLOAD);
    let overriding = TestOptions {
        workload: Some(NO_WORKLOAD.to_owned()),
        nemesis: Some(vec!["none".to_owned()]),
        time_limit: Some(TIME_LIMIT),
        lasting_faults: Some(Vec::new()),
        inbound_cut: Some(InboundCut::None),
        ..TestOptions::default()
    };
    let kept = TestOptions {
        command: None,
        finally: None,
        faults: None,
        require_effect: None,
        model: if has_workload { described.model.clone() } else { None },
        ..described
    };
    // Many tests run at a time, and most of them are short.
    let modest = TestOptions {
        nodes: Some(3),
        rate: Some(100.0),
        nemesis_interval: Some(Duration::from_secs(2)),
        ..TestOptions::default()
    };
    overriding.with_scheduled_faults().or(kept).or(modest)
}

#[cfg(test)]
mod tests;
