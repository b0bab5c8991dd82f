//! Builds a node's options, variables, arguments and environment from the description and the run's
//! settings.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use labrys_catalog::clients::{ClusterSettings, NodeClock};
use labrys_catalog::description::oracles::{
    ASSERTION_FILES, ASSERTIONS_ARCHIVE, ASSERTIONS_FILE, ASSERTIONS_VARIABLE, OUTPUT_VARIABLE,
};
use labrys_catalog::description::{Description, Member, RestartPolicy, Variables};
use labrys_catalog::system::{System, find, find_chosen, is_our_own};
use labrys_host::{ClockMechanism, Commands, DaemonSpec, Host, Libfaketime};
use labrys_nemesis::OTHER_VERSION;
use labrys_testbed::image::Launcher;
use labrys_testbed::{SYSTEM_DIRECTORY, disks};

/// Keeps Python from writing `__pycache__` beside a system's files. Its programs would then make
/// other system calls, and an earlier simulated run would no longer replay.
pub(super) const NO_BYTECODE: &str = "PYTHONDONTWRITEBYTECODE";

pub(super) fn data_directory(directory: &Path, settings: &ClusterSettings) -> PathBuf {
    if settings.disk_faults {
        disks::mount_point(directory).join("data")
    } else {
        directory.join("data")
    }
}

/// Returns the working directory of a node, if it is on its disk. A container has its own.
fn works_in(member: &Member, directory: &Path, settings: &ClusterSettings) -> Option<PathBuf> {
    let is_on_disk = settings.disk_faults && member.description.image.is_none();
    is_on_disk.then(|| disks::mount_point(directory))
}

/// Returns the directory that the node with this directory shares with the others.
pub(super) fn shared_directory(directory: &Path) -> PathBuf {
    directory.parent().unwrap_or(directory).with_file_name("internal").join("shared")
}

/// Returns the directory in which a node finds the description's files.
fn system_directory(system: &System, directory: &Path, settings: &ClusterSettings) -> PathBuf {
    if settings.has_uploaded_files {
        directory.join(SYSTEM_DIRECTORY)
    } else {
        system.directory.clone()
    }
}

/// Returns the path of a node's program, which may be one of the description's files.
fn program(
    system: &System,
    member: &Member,
    directory: &Path,
    settings: &ClusterSettings,
) -> PathBuf {
    if member.description.image.is_some() {
        return launcher(Launcher::Start, directory);
    }
    let name = member.description.program();
    if let Some(remote) = settings.remote_programs.get(directory) {
        let path = if is_our_own(name) {
            remote.uploaded.as_ref()
        } else {
            remote.installed.get(&system.installed_name(name))
        };
        if let Some(path) = path {
            return path.clone();
        }
    }
    let program = if name == system.description.program() {
        settings.program.clone()
    } else {
        // A missing program has been reported before the testbed was built.
        find_chosen(system, name).unwrap_or_else(|_| name.into())
    };
    match program.strip_prefix(&system.directory) {
        Ok(file) => system_directory(system, directory, settings).join(file),
        Err(_) => program,
    }
}

/// Returns the path of a launcher of the node with this directory.
fn launcher(launcher: Launcher, directory: &Path) -> PathBuf {
    launcher.path(&directory.file_name().unwrap_or_default().to_string_lossy())
}

/// Returns whether the run's upgrades apply to a node: it runs the program or the image at the top
/// of the description.
pub(super) fn has_two_versions(
    system: &System,
    member: &Member,
    settings: &ClusterSettings,
) -> bool {
    let own = &member.description;
    let common = &system.description;
    settings.other_version.is_some()
        && own.image == common.image
        && own.program() == common.program()
}

/// Returns the symbolic links, as (link, target), through which a node with two versions is
/// started. The first link is the program to start.
pub(super) fn version_links(
    system: &System,
    member: &Member,
    directory: &Path,
    settings: &ClusterSettings,
) -> Vec<(PathBuf, PathBuf)> {
    let other = match &settings.other_version {
        _ if !has_two_versions(system, member, settings) => return Vec::new(),
        Some(program) if member.description.image.is_none() => program.clone(),
        _ => launcher(Launcher::StartOtherVersion, directory),
    };
    let first = program(system, member, directory, settings);
    // Keep the file name, because some programs choose their behavior by the name under which they
    // are started.
    let link = directory.join("versions").join(first.file_name().unwrap_or_default());
    vec![(link.clone(), first), (link.with_extension(OTHER_VERSION), other)]
}

pub(super) fn variables_of(
    system: &System,
    members: &[Member],
    hosts: &[(Arc<dyn Host>, PathBuf)],
    settings: &ClusterSettings,
    options: &BTreeMap<String, String>,
) -> Vec<Variables> {
    let founders = members.len() - settings.spare_nodes;
    let own = |(node, (host, directory)): (usize, &(Arc<dyn Host>, PathBuf))| {
        let mut variables = Variables::default();
        let member = &members[node];
        let group: Vec<usize> =
            (0..founders).filter(|other| members[*other].group == member.group).collect();
        let path = |path: &Path| path.to_string_lossy().into_owned();
        let has_image = member.description.image.is_some();
        let exec =
            if has_image { path(&launcher(Launcher::Exec, directory)) } else { String::new() };
        let texts = [
            ("node", host.name().to_owned()),
            ("number", (node + 1).to_string()),
            ("address", host.address().to_string()),
            ("port", settings.port(node, &member.description).to_string()),
            ("role", member.role.clone()),
            ("group", member.group.clone()),
            ("group-number", member.group_number.to_string()),
            ("member", (node - group[0] + 1).to_string()),
            ("first", hosts[group[0]].0.address().to_string()),
            ("nodes", group.len().to_string()),
            ("majority", (group.len() / 2 + 1).to_string()),
            (
                "directory",
                path(works_in(member, directory, settings).as_ref().unwrap_or(directory)),
            ),
            ("data", path(&data_directory(directory, settings))),
            ("shared", path(&shared_directory(directory))),
            ("program", path(&program(system, member, directory, settings))),
            ("exec", exec),
            ("system", path(&system_directory(system, directory, settings))),
            ("seed", settings.seed.fork(&system.short_name()).fork_index(node as u64).to_string()),
            ("workload", settings.workload.to_owned()),
            ("consistency", settings.consistency.clone()),
            ("clock-file", path(&directory.join("clock.json"))),
        ];
        texts.into_iter().for_each(|(name, value)| variables.set(name, value));
        variables
    };
    let mut all: Vec<Variables> = hosts.iter().enumerate().map(own).collect();
    system.description.define_variables(members, founders, options, &mut all);
    all
}

/// Returns the description's `program-directories` as a node sees them, in the format of `PATH`.
pub(super) fn search_directories(
    system: &System,
    settings: &ClusterSettings,
    variables: &Variables,
) -> String {
    let copy = variables.fill("{system}");
    settings.node_path(&system.description.program_directories_at(&system.directory, &copy))
}

/// Returns the arguments that options, clock faults, defects and the protocol add to the start
/// command.
pub(super) fn extra_arguments(
    system: &System,
    description: &Description,
    settings: &ClusterSettings,
    options: &BTreeMap<String, String>,
    variables: &Variables,
) -> Vec<String> {
    let mut arguments = Vec::new();
    for (name, value) in options {
        let mut variables = variables.clone();
        let value = variables.get(name).unwrap_or(value).to_owned();
        variables.set("name", name.as_str());
        variables.set("value", value);
        match (description.options.get(name), &description.other_options) {
            (Some(option), _) => arguments.extend(variables.fill_line(&option.arguments)),
            (None, Some(other)) => arguments.push(variables.fill(other)),
            (None, None) => {}
        }
    }
    if let Some(NodeClock::File) = &settings.clock
        && let Some(line) = &description.clock_arguments
    {
        arguments.extend(variables.fill_line(line));
    }
    if system.takes_defects(description) {
        arguments.extend(settings.defects.iter().map(|defect| format!("--defect={defect}")));
    }
    if let Some(protocol) = &system.protocol {
        arguments.extend(protocol.node_arguments(settings));
    }
    arguments
}

/// Returns the environment variables that the description and the run add to those of the machine
/// or the image. Those that are declared secret are masked from now on.
pub(super) fn environment(
    description: &Description,
    directory: &Path,
    variables: &Variables,
) -> Vec<(String, String)> {
    let own =
        description.environment.iter().map(|(name, value)| (name.clone(), variables.fill(value)));
    let assertions = directory.join(ASSERTIONS_FILE).to_string_lossy().into_owned();
    let usual = [
        (ASSERTIONS_VARIABLE, assertions),
        (OUTPUT_VARIABLE, directory.to_string_lossy().into_owned()),
        (NO_BYTECODE, "1".to_owned()),
    ];
    let all: Vec<_> =
        usual.into_iter().map(|(name, value)| (name.to_owned(), value)).chain(own).collect();
    labrys_sanitize::secrets::register_variables(&all);
    all
}

pub(super) fn daemon_spec(
    system: &System,
    member: &Member,
    settings: &ClusterSettings,
    directory: &Path,
    variables: &Variables,
    extra: &[String],
) -> Result<DaemonSpec, String> {
    let description = &member.description;
    // Put the program directories in `PATH`, for the node's child processes.
    let directories = search_directories(system, settings, variables);
    let path = if directories.is_empty() {
        None
    } else if settings.remote_programs.contains_key(directory) {
        // The agent appends the `PATH` of its machine.
        Some(directories)
    } else {
        std::env::var("PATH").ok().map(|path| format!("{directories}:{path}"))
    };
    let path = path.map(|path| ("PATH".to_owned(), path));
    let mut env: Vec<_> =
        path.into_iter().chain(environment(description, directory, variables)).collect();
    labrys_sanitize::secrets::check_variables(&env)?;
    if settings.remote_programs.contains_key(directory) {
        // The agent there has the variables of another login.
        let mut ours = labrys_sanitize::environment::settings();
        ours.extend(labrys_sanitize::environment::passed(&description.pass_environment));
        env.splice(..0, ours);
    }
    if description.image.is_some() {
        // The launcher sets the variables after it has entered the image. Before that, `LD_PRELOAD`
        // and the like would refer to files of this machine.
        labrys_sanitize::secrets::register_url_passwords(&format!(
            "{:?}",
            std::mem::take(&mut env)
        ));
    }
    let mut commands: Option<Commands> = description
        .commands(variables)
        .map_err(|error| format!("commands: {}", error.message()))?;
    if let Some(commands) = &mut commands {
        if !settings.failpoints {
            commands.failpoints = None;
        }
        if let Some(membership) = &mut commands.membership {
            membership.joiner_args.extend(extra.iter().cloned());
        }
    }
    let line = variables.fill_line(&description.start_line());
    let arguments = line.into_iter().skip(usize::from(description.image.is_none()));
    let own_program = || match description.variable_program() {
        Some(_) => {
            // It may be on another machine, or be made by `prepare`.
            let name = variables.fill("{program}");
            let is_here = !settings.remote_programs.contains_key(directory);
            if is_here { find(system, &name, None).unwrap_or(name.into()) } else { name.into() }
        }
        None => program(system, member, directory, settings),
    };
    let link = version_links(system, member, directory, settings).into_iter().next();
    let spec = DaemonSpec {
        program: link.map_or_else(own_program, |(link, _)| link),
        args: arguments.chain(extra.iter().cloned()).collect(),
        env,
        // A launcher has its variables in a file.
        passed_variables: if description.image.is_some() {
            Vec::new()
        } else {
            description.pass_environment.clone()
        },
        user: description.user.clone(),
        directory: directory.to_owned(),
        works_in: works_in(member, directory, settings),
        log_file: directory.join(format!("{}.log", system.short_name())),
        archived_files: ASSERTION_FILES
            .map(|file| (directory.join(file), directory.join(ASSERTIONS_ARCHIVE)))
            .into(),
        is_absent: false,
        may_exit: description.restart != RestartPolicy::No,
        port: variables.fill("{port}").parse().ok().filter(|port| *port != 0),
        clock: settings.clock.as_ref().map(|clock| clock_mechanism(directory, clock)),
        commands,
        data_directory: Some(data_directory(directory, settings)),
        disk_file: settings.disk_faults.then(|| disks::command_file(directory)),
        network: None,
    };
    // The nemesis writes the spec to its journal, and conceals only registered secrets there.
    labrys_sanitize::secrets::register_url_passwords(
        &serde_json::to_string(&spec).unwrap_or_default(),
    );
    Ok(spec)
}

fn clock_mechanism(directory: &Path, clock: &NodeClock) -> ClockMechanism {
    match clock {
        NodeClock::File => ClockMechanism::File(directory.join("clock.json")),
        NodeClock::Libfaketime(library) => ClockMechanism::Libfaketime(Box::new(Libfaketime {
            library: library.clone(),
            file: directory.join("faketime"),
            // The name need not be unique across runs: each has its own `/dev/shm`.
            shared: format!(
                "labrys-{}",
                directory.file_name().unwrap_or_default().to_string_lossy()
            ),
        })),
    }
}
