//! `labrys system`: lists, creates and checks descriptions of systems under test.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use labrys_catalog::description::{DRIVERS, Driver};
use labrys_catalog::system::{System, find_program, find_programs};
use labrys_catalog::{compose, load};
use labrys_config::files::write_file;
use labrys_config::{ConfigError, NO_WORKLOAD, interrupt};
use labrys_history::faults::Family;
use labrys_run::runner::Message;
use labrys_run::swarm;
use labrys_run::system_check::{CLIENTS_LOG, SystemCheck};
use labrys_run::under_test::checkup::StepStatus;
use labrys_sanitize::shell;
use serde_json::json;

use super::bugs;
use super::progress::tell;
use crate::exit::{self, Failure, Outcome};
use crate::output::print_json;

const EXAMPLES: &str = "\
Examples:
  labrys system list           what Labrys can test
  labrys system new my-db      start a description from a working example
  labrys system new my-db --from compose.yaml
  labrys system check my-db    check the description, step by step
  labrys test --system my-db   test it

See docs/systems.md and docs/clients.md.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the built-in systems
    List {
        /// Print the list as JSON on standard output
        #[arg(long)]
        json: bool,
    },
    /// Show the workloads and options of a system
    Show {
        /// A name from `labrys system list`, or the path of a description
        #[arg(value_name = "NAME|PATH")]
        system: String,
    },
    /// Start a description of your own system from a built-in one, or from a Compose file
    New {
        /// Directory to create
        directory: PathBuf,
        /// Built-in system to copy, or Compose file to translate
        #[arg(long, value_name = "NAME|FILE", default_value = "example")]
        from: String,
        /// Write only a description, with the built-in client of this protocol
        #[arg(
            long,
            value_name = "PROTOCOL",
            conflicts_with = "from",
            value_parser = PossibleValuesParser::new(DRIVERS.iter().map(|driver| driver.name))
        )]
        client: Option<String>,
    },
    /// Check a description: start the system, use it, kill a node, isolate one, and replay a
    /// simulated run
    Check(CheckArguments),
    /// Install a system's Python packages, and a version for `--system NAME@VERSION`
    Install {
        /// For example, zookeeper or etcd@3.5.1
        #[arg(value_name = "NAME[@VERSION]|PATH")]
        system: String,
    },
    /// Fetch the container images of a system again
    Pull {
        /// A name from `labrys system list`, or the path of a description
        #[arg(value_name = "NAME|PATH")]
        system: String,
    },
    /// Reproduce published bugs of the built-in systems
    Bugs(bugs::Arguments),
}

#[derive(clap::Args)]
struct CheckArguments {
    /// A name from `labrys system list`, or the path of a description
    #[arg(value_name = "NAME|PATH")]
    system: String,
    /// Number of nodes [default: the system's, or 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=99))]
    nodes: Option<u8>,
    /// Workload whose operations to try [default: register if the system supports it, or else its
    /// first]
    #[arg(long, value_name = "NAME|FILE")]
    workload: Option<String>,
    /// Option of the system; repeatable
    #[arg(long, value_name = "NAME=VALUE")]
    option: Vec<String>,
    /// How long the nodes may take to start, and to recover
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = humantime::parse_duration,
        default_value = "30s"
    )]
    recovery_timeout: Duration,
}

fn list(json: bool) -> Outcome {
    let mut listed = Vec::new();
    for name in labrys_catalog::embedded::names() {
        let system = load::find(name).map_err(Failure::usage)?;
        // The installation command, if the system is not installed.
        let missing = match find_programs(&system) {
            Ok(_) => None,
            Err(_) => Some(system.first_install_command().unwrap_or_default()),
        };
        let summary = &system.description.summary;
        if !json {
            println!("{name:16}{summary}");
            missing.iter().for_each(|install| println!("{:16}not installed: {install}", ""));
        }
        listed.push(json!({ "name": name, "summary": summary, "missing": missing }));
    }
    if json {
        print_json(&listed)?;
    } else {
        println!(
            "\nTo test one: labrys test --system NAME. To add your own: labrys system new DIR"
        );
    }
    Ok(0)
}

pub fn run(arguments: Arguments) -> Outcome {
    match arguments.command {
        Command::List { json } => list(json),
        Command::Bugs(arguments) => bugs::run(&arguments),
        Command::Show { system } => show(&with_defaults(&system)?),
        Command::Install { system } => {
            let system = load::install(&system).map_err(|error| match error {
                // The installer failed. Every other error means that the system's name or version
                // is wrong.
                ConfigError::Install(_) => Failure::environment(error),
                _ => Failure::usage(error),
            })?;
            match find_programs(&system).and_then(|_| find_program(&system)) {
                Ok(program) => println!("{}", program.display()),
                Err(error) if system.description.python_packages.is_empty() => {
                    return Err(Failure::environment(error));
                }
                // It may be built later, or be needed only on other machines.
                Err(error) => eprintln!("labrys: note: the packages are installed, but {error}"),
            }
            Ok(0)
        }
        Command::Pull { system } => {
            let system = with_defaults(&system)?;
            if system.description.images().is_empty() {
                return Err(Failure::usage(anyhow::anyhow!("`{}` has no images", system.name)));
            }
            system
                .fetch_images(true, |name| eprintln!("labrys: note: fetching the image {name}"))?;
            Ok(0)
        }
        Command::New { directory, .. } if directory.exists() => Err(Failure::usage(
            anyhow::anyhow!("{} exists. Use a new directory", directory.display()),
        )),
        Command::New { directory, client: Some(protocol), .. } => sketch(&protocol, &directory),
        Command::New { directory, from, .. } if labrys_checker::is_path(&from) => {
            translate(Path::new(&from), &directory)
        }
        Command::New { directory, from, .. } => copy(&from, &directory),
        Command::Check(arguments) => check(arguments),
    }
}

/// Loads a system as a run without `--option` has it.
fn with_defaults(name: &str) -> Result<System, Failure> {
    let system = load::find(name).map_err(Failure::usage)?;
    let options = system.description.defaults.option.clone().unwrap_or_default();
    system.with_options(&options).map_err(Failure::usage)
}

fn show(system: &System) -> Outcome {
    let description = &system.description;
    // Most summaries already name their system.
    if description.summary.to_lowercase().contains(&system.name.to_lowercase()) {
        println!("{}\n", description.summary);
    } else {
        println!("{}: {}\n", system.name, description.summary);
    }
    println!("workloads: {}", description.supported_workloads().join(", "));
    if description.supported_workloads().iter().any(|name| name.contains("{system}")) {
        println!(
            "  (write `{{system}}` literally in --workload; Labrys replaces it with the system's \
             directory)"
        );
    }
    let own = description.own_faults.0.iter().filter(|(_, fault)| fault.by_default);
    let commands = description.own_commands();
    let families: Vec<&str> = swarm::tables::UNIVERSAL_FAMILIES
        .iter()
        .chain(&description.faults)
        .map(|family| family.name())
        .chain(own.map(|(name, _)| name.as_str()))
        .chain(commands.default_names())
        .collect();
    println!("faults in default runs: {} (see docs/faults.md)", families.join(", "));
    for group in description.groups(&description.node_names(0)) {
        println!("group {}: {}", group.name, group.nodes.join(", "));
    }
    description.images().iter().for_each(|image| println!("image: {image}"));
    if let Err(problem) = description.check_use(None, true) {
        println!("cannot be started: {problem}");
    }
    match find_programs(system) {
        Ok(programs) if programs.is_empty() => {}
        Ok(programs) => {
            let paths: Vec<String> =
                programs.iter().map(|path| path.display().to_string()).collect();
            println!("programs: {}", paths.join(", "));
        }
        Err(error) => println!("programs: {error}"),
    }
    for (name, option) in &description.options {
        let default = option
            .default
            .as_deref()
            .map(|default| format!(" [default: {default}]"))
            .unwrap_or_default();
        let values =
            if option.values.is_empty() { "VALUE".to_owned() } else { option.values.join("|") };
        let drawn: Vec<&str> = option.draw.iter().map(|choice| choice.value.as_str()).collect();
        let drawn = if drawn.is_empty() {
            String::new()
        } else {
            format!(" [randomized: {}]", drawn.join(", "))
        };
        println!("  --option {name}={values}  {}{default}{drawn}", option.help);
    }
    if description.other_options.is_some() {
        println!("  --option NAME=VALUE  any other flag of `{}`", description.program());
    }
    Ok(0)
}

fn copy(name: &str, directory: &Path) -> Outcome {
    let files = load::files(name).map_err(Failure::usage)?;
    // The README describes the original system and links into this repository.
    for (file, content) in files.into_iter().filter(|(file, _)| !file.ends_with(".md")) {
        let path = directory.join(file);
        write_file(&path, content)?;
        println!("{}", path.display());
    }
    println!("\nEdit these files, then run: labrys system check {}", shell::path(directory));
    Ok(0)
}

fn sketch(protocol: &str, directory: &Path) -> Outcome {
    let driver = Driver::named(protocol).expect("clap has checked the name");
    let description = format!(
        r#"client = "{protocol}"
port = {}
# Remove those that your server does not support.
workloads = {:?}
start = ["my-server", "--data={{data}}", "--listen={{address}}:{{port}}", "--peers={{peers}}"]
lists.peers.each = "{{address}}:{{port}}"

# If the server refuses root:
# user = "nobody"
# If it wants a password or TLS:
# login = {{ user = "labrys", password = "my-password", ca = "ca.pem" }}
"#,
        driver.port, driver.workloads
    );
    let path = directory.join(labrys_catalog::embedded::DESCRIPTION);
    write_file(&path, description)?;
    let directory = shell::path(directory);
    println!("{}\n\nEdit `start`, then run:", path.display());
    println!("  labrys system install {directory}\n  labrys system check {directory}");
    Ok(0)
}

fn translate(compose_file: &Path, directory: &Path) -> Outcome {
    let translation = compose::translate(compose_file, directory, &|name| std::env::var(name).ok())
        .map_err(|problem| {
            Failure::usage(anyhow::anyhow!("{}: {problem}", compose_file.display()))
        })?;
    let path = directory.join(labrys_catalog::embedded::DESCRIPTION);
    write_file(&path, &translation.description)?;
    println!("{}\n", path.display());
    translation.roles.iter().for_each(|role| println!("{role}"));
    if !translation.notes.is_empty() {
        println!("\nNot translated, or to be checked:");
        translation.notes.iter().for_each(|note| println!("  - {note}"));
    }
    if translation.is_service {
        println!(
            "\nWrite a driver and a check (docs/services.md). Then run: labrys sim --system {} \
             --finally CHECK -- DRIVER",
            shell::path(directory)
        );
    } else {
        println!(
            "\nEdit the client in this file, then run: labrys system check {}",
            shell::path(directory)
        );
    }
    Ok(0)
}

fn check(arguments: CheckArguments) -> Outcome {
    let CheckArguments { system, nodes, workload, option, recovery_timeout } = arguments;
    let check =
        SystemCheck { system, nodes: nodes.map(usize::from), workload, option, recovery_timeout };
    interrupt::install()?;
    let tester = super::tester()?;
    if let Some(logs) = check.on_real_nodes(&tester.runner, &tell).map_err(Failure::of)? {
        print_logs(&logs);
        return Ok(exit::ENVIRONMENT);
    }
    let out = tempfile::tempdir()?;
    let replayed = check.in_simulator(out.path()).and_then(|request| tester.check_replay(&request));
    interrupt::check().map_err(Failure::of)?;
    let system = shell::path(&check.system);
    let (found, workload) = check.find().map_err(Failure::of)?;
    let has_clients = workload != NO_WORKLOAD;
    let (status, command) = match replayed {
        Ok(()) => {
            (StepStatus::Works("two simulated runs made the same system calls".to_owned()), "sim")
        }
        Err(error) => {
            let error = format!("{error:#}");
            let first_line = error.lines().next().unwrap_or_default();
            let options =
                if has_clients { "--nemesis none" } else { "--workload none --nemesis pause" };
            (
                StepStatus::Limited(format!(
                    "{first_line}. For details: labrys sim --system {system} {options}"
                )),
                "test",
            )
        }
    };
    tell(Message::Step("replay".to_owned(), status));
    let workload = match &check.workload {
        Some(name) => format!(" --workload {}", shell::path(name)),
        None if has_clients => String::new(),
        None => " -- YOUR_DRIVER".to_owned(),
    };
    if has_clients && !found.description.faults.contains(&Family::PowerCut) {
        println!(
            "\nDefault runs cut no power. If the system syncs its data, describe it with \
             `faults = [\"power-cut\"]`."
        );
    }
    println!("\nThe description works. Next: labrys {command} --system {system}{workload}");
    Ok(0)
}

fn print_logs(directory: &Path) {
    // Only client programs have this log.
    let errors = std::fs::read_to_string(directory.join(CLIENTS_LOG)).unwrap_or_default();
    let last: Vec<&str> = errors.lines().rev().take(10).collect();
    if !last.is_empty() {
        println!("\nLast lines of the client's standard error:");
        last.iter().rev().for_each(|line| println!("    {line}"));
    }
    println!("\nLogs: {}", directory.display());
}
