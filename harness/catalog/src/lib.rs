//! Systems that Labrys can test.
//!
//! Each system is a directory with a description (`system.toml`) and a `README.md`. The directories
//! are embedded in the binary, so `labrys test --system NAME` needs no other files. Users describe
//! their own systems the same way: `labrys test --system ./my-db.toml`.
//!
//! The built-in clients are the modules `etcd`, `http`, `redis` and `reference_store`. All but
//! `reference_store` are built on the module `registers`.
//!
//! The harness does not depend on this crate: it sees a system only as data and through the
//! `Protocol` trait.

#![cfg(target_os = "linux")]
#![warn(missing_docs)]

pub mod bugs;
pub mod compose;
mod drivers;
pub mod etcd;
mod http;
#[cfg(test)]
mod loopback;
mod redis;
pub mod reference_store;
mod registers;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use labrys_harness::config::{
    ClockControl, Concurrency, ConfigError, NO_SYSTEM, NO_WORKLOAD, Sweep, TestConfig, TestOptions,
    TestbedKind, invalid,
};
use labrys_harness::doctor::missing_families;
use labrys_harness::faults::without_unplanned_faults;
use labrys_harness::swarm;
use labrys_harness::under_test::{
    ClientKind, Description, Protocol, System, Variables, find_program, find_programs,
};
use labrys_nemesis::{DiskKind, Family};
use labrys_seed::Seed;
use labrys_simulator::places::real_path;
pub use labrys_systems::{DESCRIPTION, names};
use labrys_systems::{DIRECTORIES, split_version};
use labrys_workloads::register;

/// File name of the description of one plain node of a system, as a service would use it.
const ROLE: &str = "role.toml";

/// The description of [`NO_SYSTEM`]: one idle node, on which a command runs.
const IDLE_NODE: &str =
    "start = ['sleep', 'infinity']\ndefaults = { nodes = 1, nemesis = ['none'] }";

/// Builds a protocol from a description's settings. The second argument holds a valid sample value
/// for each variable that the settings may use.
type MakeProtocol = fn(&toml::Value, &Variables) -> Result<Arc<dyn Protocol>, String>;

/// The built-in client protocols, by name.
const PROTOCOLS: &[(&str, MakeProtocol)] = &[
    (etcd::NAME, registers::protocol::<etcd::Etcd>),
    (http::NAME, registers::protocol::<http::Http>),
    (redis::NAME, registers::protocol::<redis::Redis>),
    (reference_store::NAME, reference_store::protocol),
    (reference_store::sharded::NAME, reference_store::sharded::protocol),
];

/// Returns the JSON Schemas of the built-in protocols that have settings, by name.
pub fn settings_schemas(
    generator: &mut schemars::SchemaGenerator,
) -> [(&'static str, schemars::Schema); 3] {
    [
        (etcd::NAME, generator.subschema_for::<etcd::Etcd>()),
        (http::NAME, generator.subschema_for::<http::Http>()),
        (redis::NAME, generator.subschema_for::<redis::Redis>()),
    ]
}

/// Returns whether `name` is that of a built-in system or workload.
pub fn is_built_in(name: &str) -> bool {
    names().contains(&name) || labrys_workloads::entry(name).is_ok()
}

/// Loads a built-in system by name, or a description from a file or a directory with a
/// `system.toml`. `NAME@VERSION` selects a version of a system that was installed with [`install`].
///
/// # Errors
/// The system does not exist or its description is invalid.
pub fn find(name: &str) -> Result<System, ConfigError> {
    let Some((base_name, version)) = split_version(name) else { return find_unversioned(name) };
    let system = find_unversioned(base_name)?;
    let (program, directory) = program_of(&system, version)?;
    if !program.exists() {
        let directory = directory.display();
        let problem =
            format!("{name} is not installed in {directory}. Run `labrys system install {name}`");
        return Err(invalid("--system", problem));
    }
    Ok(System { name: name.to_owned(), program: Some(program), ..system })
}

/// Returns the name by which the cache knows a system. Two descriptions in directories of the same
/// name do not share their versions.
fn name_in_cache(system: &System) -> String {
    if names().contains(&system.name.as_str()) {
        return system.name.clone();
    }
    let directory = system.directory.canonicalize().unwrap_or_else(|_| system.directory.clone());
    let directory = real_path(&directory);
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    format!("{name}-{:016x}", Seed(0).fork(&directory.to_string_lossy()).0)
}

/// Returns the path of the node program in version `version`, and its installation directory.
fn program_of(system: &System, version: &str) -> Result<(PathBuf, PathBuf), ConfigError> {
    let Some(versions) = &system.description.versions else {
        let problem =
            format!("`{}` has no versions to choose from. Remove `@{version}`", system.name);
        return Err(invalid("--system", problem));
    };
    labrys_sanitize::fs::check_name(version).map_err(|problem| invalid("--system", problem))?;
    let directory = cache().join(format!("{}-{version}", name_in_cache(system)));
    let variables = version_variables(version, &directory);
    Ok((PathBuf::from(variables.fill(&versions.program)), directory))
}

/// Returns the cache directory, into which [`install`] puts versions and Python packages.
pub fn cache() -> PathBuf {
    let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".cache"));
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).or_else(home);
    cache.unwrap_or_else(std::env::temp_dir).join("labrys")
}

fn version_variables(version: &str, directory: &Path) -> Variables {
    let mut variables = Variables::default();
    variables.set("version", version);
    variables.set("directory", directory.to_string_lossy());
    variables
}

/// Installs a system's Python packages and, for `NAME@VERSION`, that version, unless they are
/// already installed. Returns the path of the node program, or an empty path if all nodes run from
/// container images.
///
/// # Errors
/// An installer failed, or another program that the system needs is missing.
pub fn install(name: &str) -> Result<PathBuf, ConfigError> {
    let failed = ConfigError::Install;
    let versioned = split_version(name);
    let system = find_unversioned(versioned.map_or(name, |(plain, _)| plain))?;
    if let Some((_, version)) = versioned {
        let (program, directory) = program_of(&system, version)?;
        if let Some(versions) = system.description.versions.as_ref()
            && !program.exists()
        {
            let files = directory.with_file_name(format!("{}-installer", name_in_cache(&system)));
            let unpacked = system
                .unpacked(&files)
                .map_err(|error| failed(format!("{}: {error}", files.display())))?;
            let mut variables = version_variables(version, &directory);
            variables.set("system", unpacked.directory.to_string_lossy());
            run(&variables.fill_line(&versions.install)).map_err(failed)?;
        }
        if !program.exists() {
            return Err(failed(format!(
                "the installer of {name} did not create {}",
                program.display()
            )));
        }
    }
    drivers::install(&system.description).map_err(failed)?;
    let system = find(name)?;
    find_programs(&system)
        .and_then(|_| find_program(&system))
        .map_err(|error| failed(error.to_string()))
}

/// Runs an installer, whose output goes to the terminal.
fn run(line: &[String]) -> Result<(), String> {
    match std::process::Command::new(&line[0]).args(&line[1..]).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("`{}`: {status}", line[0])),
        Err(error) => Err(format!("`{}`: {error}", line[0])),
    }
}

fn find_unversioned(name: &str) -> Result<System, ConfigError> {
    if name == NO_SYSTEM {
        return system(
            name,
            Description::parse(IDLE_NODE, Path::new(name))?,
            PathBuf::from("."),
            Vec::new(),
        );
    }
    let built_in = DIRECTORIES
        .get_file(Path::new(name).join(DESCRIPTION))
        .and_then(|file| file.contents_utf8());
    if let Some(text) = built_in {
        let path = Path::new("systems").join(name).join(DESCRIPTION);
        let is_used = |name: &str| name != DESCRIPTION && !name.ends_with(".md");
        let files = files(name)?.into_iter().filter(|(name, _)| is_used(name)).collect();
        return system(name, Description::parse(text, &path)?, PathBuf::from("."), files);
    }
    let given = Path::new(name);
    if !given.exists() {
        return Err(unknown(name));
    }
    let path = if given.is_dir() { given.join(DESCRIPTION) } else { given.to_owned() };
    let text = std::fs::read_to_string(&path)
        .map_err(|source| ConfigError::Unreadable { path: path.clone(), source })?;
    let directory =
        path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let absolute = std::path::absolute(directory)
        .map_err(|source| ConfigError::Unreadable { path: directory.to_owned(), source })?;
    let description = Description::parse_with(&text, &path, &shipped_roles())?;
    Ok(System { text, ..system(name, description, absolute, Vec::new())? })
}

/// Returns the descriptions of the built-in systems that can be a role of another system, by name.
fn shipped_roles() -> BTreeMap<&'static str, &'static str> {
    let role =
        |name| Some((name, DIRECTORIES.get_file(Path::new(name).join(ROLE))?.contents_utf8()?));
    DIRECTORIES.dirs().filter_map(|directory| directory.path().to_str()).filter_map(role).collect()
}

/// Returns the names and contents of a built-in system's files.
pub fn files(name: &str) -> Result<Vec<(&'static str, &'static [u8])>, ConfigError> {
    if !names().contains(&name) {
        return Err(unknown(name));
    }
    let directory = DIRECTORIES.get_dir(name).ok_or_else(|| unknown(name))?;
    let file = |file: &'static include_dir::File<'static>| {
        Some((file.path().file_name()?.to_str()?, file.contents()))
    };
    Ok(directory.files().filter_map(file).filter(|(name, _)| *name != ROLE).collect())
}

fn unknown(name: &str) -> ConfigError {
    let known = names().join(", ");
    invalid(
        "--system",
        format!(
            "unknown system `{name}`. Use {known}, or the path of a description (docs/systems.md)"
        ),
    )
}

fn system(
    name: &str,
    mut description: Description,
    directory: PathBuf,
    files: Vec<(&'static str, &'static [u8])>,
) -> Result<System, ConfigError> {
    // A built-in system has no directory until a run unpacks it, so its paths start with the
    // placeholder `{system}`.
    description.anchor_paths(if files.is_empty() { &directory } else { Path::new("{system}") });
    drivers::require(&mut description, name);
    let protocol = match &description.client {
        ClientKind::Program(_) | ClientKind::None => None,
        ClientKind::Protocol { name: protocol, settings } => {
            let made = protocol_of(&description, protocol, settings);
            Some(made.map_err(|problem| invalid("--system", format!("`{name}`: {problem}")))?)
        }
    };
    Ok(System {
        name: name.to_owned(),
        description,
        text: String::new(),
        directory,
        files,
        program: None,
        protocol,
    })
}

/// Builds the built-in protocol `name` with `settings`.
fn protocol_of(
    description: &Description,
    name: &str,
    settings: &toml::Value,
) -> Result<Arc<dyn Protocol>, String> {
    let Some((_, make)) = PROTOCOLS.iter().find(|(known, _)| *known == name) else {
        let names: Vec<&str> = PROTOCOLS.iter().map(|(name, _)| *name).collect();
        let names = names.join(", ");
        return Err(format!(
            "unknown protocol `{name}` in `client`. Use {names}, or a command in brackets"
        ));
    };
    let mut defaults = Variables::default();
    for (option, described) in &description.options {
        defaults.set(option, described.default.clone().unwrap_or_default());
    }
    make(settings, &defaults).map_err(|problem| format!("`client`: {problem}"))
}

/// Returns `system` with the client that `workload` needs. If the description has an
/// `other-client`, that program replaces the built-in client for every workload that needs more
/// than register operations.
pub fn for_workload(mut system: System, workload: &str) -> System {
    let has_registers =
        labrys_workloads::entry(workload).is_ok_and(|entry| entry.clients == register::NAME);
    let is_other = !has_registers && workload != NO_WORKLOAD;
    if is_other && let Some(command) = system.description.other_client.take() {
        system.description.client = ClientKind::Program(command);
        drivers::require(&mut system.description, &system.name);
    }
    system
}

/// Returns the default of `--require-effect` for the user's `--nemesis`: every kind, except those
/// that only `all` selects.
fn named_kinds(nemesis: &[String]) -> Vec<String> {
    let names =
        nemesis.iter().map(|entry| entry.split_once('=').map_or(entry.as_str(), |(name, _)| name));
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
    if options.capabilities().has_virtual_time {
        default_date(&mut options);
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
    let is_local = options.testbed.is_none_or(|testbed| testbed == TestbedKind::Netns);
    let names = options.nemesis.iter().flatten();
    let has_clock_faults = names
        .into_iter()
        .any(|name| labrys_nemesis::FaultKind::name_in(name).starts_with("clock"))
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
        [word] if Path::new(word).is_dir() => false,
        // An absolute path that does not exist here may be a template inside an image.
        [word] => !word.starts_with('/') || Path::new(word).exists(),
        [_, ..] => true,
    };
    is_plain && options.capabilities().sees_messages && !system.description.roles.is_empty()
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
            "it needs `labrys sim`, a system with roles, and a command that is not a template"
                .to_owned(),
        ));
    }
    options.nemesis.get_or_insert_with(|| vec!["none".to_owned()]);
    Ok(())
}

/// Gives `date` its default, unless it is set.
fn default_date(options: &mut TestOptions) {
    if options.date.as_ref().is_none_or(String::is_empty) {
        options.date =
            Some(humantime::format_rfc3339(labrys_simulator::next_midnight()).to_string());
    }
}

#[cfg(test)]
mod tests;
