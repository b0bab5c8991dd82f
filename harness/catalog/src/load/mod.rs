//! Finds a system by its name or path, and installs what it needs.

pub(crate) mod drivers;

use std::path::{Path, PathBuf};

use labrys_config::files::read_input;
use labrys_config::{ConfigError, NO_SYSTEM, NO_WORKLOAD, invalid};
use labrys_seed::Seed;
use labrys_simulator::places::real_path;
use labrys_workloads::register;

use crate::clients::protocol_of;
use crate::description::{
    ClientKind, DRIVER_PROGRAM, DRIVERS, Description, OWN_DIRECTORY, Variables,
};
use crate::embedded::{DESCRIPTION, DIRECTORIES, ROLE, names, split_version};
use crate::system::System;
use labrys_testbed::Installed;

/// The description of [`NO_SYSTEM`]: one idle node, on which a command runs.
const IDLE_NODE: &str =
    "start = ['sleep', 'infinity']\ndefaults = { nodes = 1, nemesis = ['none'] }";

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
        let command = format!("labrys system install {}", labrys_sanitize::shell::word(name));
        let problem = format!("{name} is not installed in {directory}. Run `{command}`");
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

/// Returns what [`install`] has installed for `system`, as remote machines with the working
/// `directory` get it.
pub fn installed(system: &System, directory: &Path) -> Vec<Installed> {
    let description = &system.description;
    let version = split_version(&system.name).and_then(|(name, version)| {
        let (program, local) = program_of(&find_unversioned(name).ok()?, version).ok()?;
        let version = description.version.as_ref().and_then(|words| words.split_first());
        let version = version.filter(|(name, _)| *name == "{program}");
        Some(Installed {
            version_arguments: version.map(|(_, arguments)| arguments.to_vec()),
            program: Some(program.clone()),
            is_required: true,
            ..Installed::new(&local, directory).filter(|_| program.starts_with(&local))?
        })
    });
    let packages =
        drivers::environment(description).and_then(|local| Installed::new(&local, directory));
    let is_required = description.of_each_role().iter().any(|role| role.mentions("python3"));
    version.into_iter().chain(packages.map(|it| Installed { is_required, ..it })).collect()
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
/// already installed. Returns the system, which may still lack other programs.
///
/// # Errors
/// An installer failed.
pub fn install(name: &str) -> Result<System, ConfigError> {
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
    find(name)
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
    // For a path, the error of reading it says more than a list of names.
    if !given.exists() && !name.contains('/') {
        return Err(unknown(name));
    }
    let path = if given.is_dir() { given.join(DESCRIPTION) } else { given.to_owned() };
    let text = read_input(&path)?;
    let directory =
        path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let absolute = std::path::absolute(directory)
        .map_err(|source| ConfigError::Unreadable { path: directory.to_owned(), source })?;
    let resolve = |description: &mut Description| crate::compose::resolve(description, &absolute);
    let description = Description::parse_with(&text, &path, resolve)?;
    Ok(System { text, ..system(name, description, absolute, Vec::new())? })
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
    // A description names a driver's program by its protocol.
    let is_home = DRIVERS.iter().any(|driver| driver.home == name);
    let is_own = |name: &str| name != ROLE && !(is_home && name == DRIVER_PROGRAM);
    Ok(directory.files().filter_map(file).filter(|(name, _)| is_own(name)).collect())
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
    let refused = |problem| invalid("--system", format!("`{name}`: {problem}"));
    description.anchor_login(&directory);
    description.choose_driver().map_err(refused)?;
    // A built-in system has no directory until a run unpacks it, so its paths start with the
    // placeholder `{system}`.
    description.anchor_paths(if files.is_empty() { &directory } else { Path::new(OWN_DIRECTORY) });
    if files.is_empty() {
        description.anchor_programs(&directory);
    }
    drivers::provide(&mut description);
    let protocol = match &description.client {
        ClientKind::Program(_) | ClientKind::None => None,
        ClientKind::Protocol { name: protocol, settings } => {
            Some(protocol_of(&description, protocol, settings).map_err(refused)?)
        }
    };
    Ok(System {
        name: name.to_owned(),
        description,
        text: String::new(),
        directory,
        files,
        unpacked_in: PathBuf::new(),
        program: None,
        protocol,
    })
}

/// Returns `system` with the client that `workload` needs. If the description has an
/// `other-client`, that program replaces the built-in client for every workload that needs more
/// than register operations.
pub fn for_workload(mut system: System, workload: &str) -> System {
    let has_registers =
        labrys_workloads::entry(workload).is_ok_and(|entry| entry.clients() == register::NAME);
    let is_other = !has_registers && workload != NO_WORKLOAD;
    if is_other && let Some(command) = system.description.other_client.take() {
        system.description.client = ClientKind::Program(command);
        drivers::require(&mut system.description);
    }
    system
}
