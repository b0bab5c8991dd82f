//! `labrys doctor`: checks whether a machine can run tests, and suggests fixes.

use std::path::PathBuf;

use labrys_campaign::random_seed;
use labrys_config::inventory::Inventory;
use labrys_config::{TestConfig, TestOptions, TestbedKind};
use labrys_run::doctor::examine;
use labrys_run::machines;
use labrys_run::runner::configure;
use labrys_testbed::namespaces::{self, Entered};
use labrys_testbed::probe::{Diagnosis, Probe, ProbeStatus};

use crate::exit::{Failure, Outcome};
use crate::output::print_json;

const NOTE: &str = "\
Examples:
  labrys doctor                          check this machine
  labrys doctor --hosts n1,n2,n3         check other machines, as ssh knows them

Local probes run in temporary namespaces and change nothing.
Exit codes: 0 `labrys test` can run, 255 it cannot.";

#[derive(clap::Args)]
#[command(after_help = NOTE)]
pub struct Arguments {
    /// Directory whose free disk space is checked
    #[arg(long, value_name = "DIR", default_value = ".")]
    out: PathBuf,
    /// Machines to check instead of this one, as before each run of `labrys test --testbed ssh` or
    /// `--attach`
    #[arg(long, value_name = "NAMES|FILE", value_parser = Inventory::of_argument)]
    hosts: Option<Inventory>,
    /// System whose programs and ports are checked [default: labrys-store]
    #[arg(long, value_name = "NAME|PATH")]
    system: Option<String>,
    /// Print the result as JSON on standard output
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let system = labrys_catalog::load::find(
        &arguments.system.clone().unwrap_or(TestConfig::defaults().system),
    )
    .map_err(Failure::usage)?;
    let report_here =
        |diagnosis: Diagnosis| report(&diagnosis, arguments.json, "labrys test", "this machine");
    if let Some(mut inventory) = arguments.hosts.clone() {
        super::machines::discover(&mut inventory)?;
        return examine_machines(&inventory, arguments);
    }
    match namespaces::enter() {
        Ok(Entered::Inside(namespaces)) => {
            report_here(examine(Ok(&namespaces), &arguments.out, &system))
        }
        Ok(Entered::Finished { exit_code, message: None, .. }) => Ok(exit_code),
        Ok(Entered::Finished { message: Some(message), .. }) => {
            Err(Failure::environment(anyhow::anyhow!(message)))
        }
        Err(error) => report_here(examine(Err(&error), &arguments.out, &system)),
    }
}

/// Performs the preflight of a default run.
fn examine_machines(inventory: &Inventory, arguments: &Arguments) -> Outcome {
    let (testbed, command) = if inventory.is_of_running_cluster() {
        (TestbedKind::Attached, "labrys test --attach")
    } else {
        (TestbedKind::Ssh, "labrys test --testbed ssh")
    };
    let options = TestOptions {
        testbed: Some(testbed),
        hosts: Some(inventory.clone()),
        system: arguments.system.clone(),
        nemesis: inventory.faults.then(|| vec!["partition".to_owned()]),
        ..TestOptions::default()
    };
    let (config, system) = configure(&options, random_seed()).map_err(Failure::usage)?;
    report(&machines::examine(&config, &system)?, arguments.json, command, "these machines")
}

fn report(diagnosis: &Diagnosis, json: bool, command: &str, machines: &str) -> Outcome {
    if json {
        print_json(diagnosis)?;
    } else {
        diagnosis.probes.iter().for_each(print_probe);
        if diagnosis.can_run_tests() {
            println!("\n`{command}` can run on {machines}.");
        } else {
            let missing = diagnosis.missing().join(", ");
            println!("\n`{command}` cannot run on {machines}. Missing: {missing}.");
        }
    }
    Ok(diagnosis.exit_code())
}

fn print_probe(probe: &Probe) {
    println!("{:<10} {}: {}", probe.status, probe.name, probe.detail);
    if matches!(probe.status, ProbeStatus::Ok | ProbeStatus::NotTested) {
        return;
    }
    println!("{:<10} needed for: {}", "", probe.purpose);
    if let Some(fix) = &probe.fix {
        println!("{:<10} fix: {fix}", "");
    }
}
