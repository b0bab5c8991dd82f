//! `labrys heal`: undoes the faults that an interrupted run left behind. Idempotent.

use std::io::{self, IsTerminal};
use std::path::PathBuf;

use anyhow::anyhow;
use labrys_checker::verdict::Validity;
use labrys_config::TestOptions;
use labrys_config::inventory::Login;
use labrys_config::run_directory::RunDirectory;
use labrys_run::heal::{Leftovers, LocalRun};
use labrys_run::machines::local_files;
use labrys_run::runner::configure;
use labrys_sanitize::text;
use labrys_seed::Seed;
use labrys_testbed::{Healing, SshTestbedConfig, heal_machines};

use crate::exit::{Failure, Outcome};

const EXAMPLES: &str = "Examples:
  labrys heal labrys-runs/latest
  labrys heal --end labrys-runs/latest     stop the run first if it is still running

After a run on this machine there is usually nothing to undo: its faults ended with its \
    namespaces. After a run on other machines (--testbed ssh) the command undoes the faults \
    there, stops the remaining processes, fetches the files, and reports what is left on each \
    machine. If another user or machine wrote the run, the command lists its hosts and asks \
    before it connects.

Exit codes: 0 nothing is left, 254 usage error, not a run directory, or hosts not confirmed, 255 \
    the run is still running, or something is left.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Run directory
    #[arg(value_name = "RUN_DIR")]
    run_directory: PathBuf,
    /// Stop the run if it is still running
    #[arg(long)]
    end: bool,
    /// Connect to the hosts of a run that was written elsewhere, without asking
    #[arg(long)]
    yes: bool,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let directory = RunDirectory::open(&arguments.run_directory).map_err(Failure::usage)?;
    match Leftovers::of(&directory)? {
        Leftovers::None => {
            println!("{}: nothing to undo: the run injected no faults", directory.path().display());
            Ok(0)
        }
        Leftovers::Remote { machines, is_trusted } => {
            if !is_trusted {
                confirm_hosts(&machines, arguments.yes)?;
            }
            // Logs can only be fetched by someone who knows which secrets to mask in them.
            let may_fetch = is_trusted
                && TestOptions::read(&directory.config())
                    .is_ok_and(|options| configure(&options, Seed(0)).is_ok());
            let files = may_fetch.then(|| local_files(&directory));
            let with_data =
                !directory.read_verdict().is_ok_and(|verdict| verdict.validity == Validity::Valid);
            let outcome = heal_all(
                &machines,
                Healing {
                    force: arguments.end,
                    fetch_to: files.as_ref(),
                    with_data,
                    only_unfetched: false,
                },
            );
            if may_fetch {
                directory.mask_secrets(directory.path())?;
            }
            outcome
        }
        Leftovers::Local(run) => heal_here(&run, arguments),
    }
}

fn heal_here(run: &LocalRun, arguments: &Arguments) -> Outcome {
    if let Some(init) = run.holder()? {
        if !arguments.end {
            return Err(Failure::environment(anyhow!(
                "the run is still running: its first process is {} ({}). Wait for it to finish, \
                 or stop it with `labrys heal --end {}`",
                init.pid,
                init.name,
                labrys_sanitize::shell::path(&arguments.run_directory)
            )));
        }
        run.end()?;
        println!("the run was stopped, and its faults ended with it");
    } else {
        println!("{}", nothing_to_undo(run.open_faults()));
    }
    for group in run.remove_control_groups()? {
        println!("removed: {}", group.display());
    }
    Ok(0)
}

/// Lists the hosts in a journal that another user or machine wrote, and fails unless the user
/// agrees to connect to them.
fn confirm_hosts(config: &SshTestbedConfig, is_confirmed: bool) -> Result<(), Failure> {
    let inventory = &config.inventory;
    eprintln!(
        "This machine did not write the run's journal. Healing uploads Labrys to these hosts and \
         runs it there:"
    );
    for machine in &inventory.machines {
        let Login { user, port, key, sudo, .. } = inventory.login(machine);
        let details = [
            user.map(|user| format!("user {user}")),
            port.map(|port| format!("port {port}")),
            key.map(|key| format!("key {}", key.display())),
            sudo.then(|| "with sudo".to_owned()),
        ];
        let host = machine.ssh_address.as_ref().unwrap_or(&machine.address);
        let details: String =
            details.iter().flatten().map(|detail| format!(", {detail}")).collect();
        eprintln!("  {}", text::line(format!("{}: {host}{details}", machine.name)));
    }
    if let Some(release) = &inventory.release {
        eprintln!(
            "Hosts of another architecture run the program in {}",
            text::line(release.display().to_string())
        );
    }
    if is_confirmed {
        return Ok(());
    }
    let mut answer = String::new();
    if io::stdin().is_terminal() {
        eprint!("Connect? [y/N] ");
        io::stdin().read_line(&mut answer)?;
    }
    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    Err(Failure::usage(anyhow!(
        "did not connect. If these hosts are yours, repeat the command with --yes"
    )))
}

/// Undoes the faults on the machines of a run, and prints a line for each machine.
fn heal_all(machines: &SshTestbedConfig, how: Healing<'_>) -> Outcome {
    let mut unclean = Vec::new();
    for (node, healed) in heal_machines(machines, how)? {
        match healed {
            Ok(ending) if ending.left.is_empty() => {
                let list = |what: &str, all: &[String]| match all {
                    [] => String::new(),
                    _ => format!("; {what}: {}", all.join(", ")),
                };
                println!(
                    "{node}: clean{}{}",
                    list("undone", &ending.undone),
                    list("ended", &ending.ended)
                );
            }
            Ok(ending) => {
                println!("{node}: not clean: {}", ending.left.join("; "));
                unclean.push(node);
            }
            Err(problem) => {
                println!("{problem:#}");
                unclean.push(node);
            }
        }
    }
    if unclean.is_empty() {
        return Ok(0);
    }
    Err(Failure::environment(anyhow!(
        "some faults or processes may be left on {}. Fix the errors above, and repeat the command",
        unclean.join(", ")
    )))
}

/// Returns the message for a run that has already ended. `open` is the number of faults that the
/// journal lists as still applied.
fn nothing_to_undo(open: usize) -> String {
    let faults = match open {
        0 => return "nothing to undo: the run has ended".to_owned(),
        1 => "its open fault".to_owned(),
        _ => format!("its {open} open faults"),
    };
    format!("nothing to undo: the run has ended, and {faults} ended with its namespaces")
}
