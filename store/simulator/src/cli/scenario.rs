//! `cargo xtask store scenario`: runs the examples of the literature on Raft.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use labrys_checker::verdict::Validity;
use labrys_config::files::write_file;
use labrys_reports::summary;
use labrys_store_simulator::diagram;
use labrys_store_simulator::scenario::{Reported, SCENARIOS, Scenario, ScenarioRun};
use serde_json::json;

use crate::sim::history_of;
use crate::{Outcome, exit_code, print_json, usage};

const EXAMPLES: &str = "\
Examples:
  cargo xtask store scenario
  cargo xtask store scenario figure-8
  cargo xtask store scenario figure-8 --defect commit-prior-term-by-count --svg figure-8.svg
  cargo xtask store scenario ./mine.toml";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Name of a built-in scenario, or the path of a .toml file [default: list the scenarios]
    name: Option<String>,
    /// Enable a known bug of the store; repeatable
    #[arg(long, value_name = "NAME")]
    defect: Vec<String>,
    /// Write a message diagram to this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Write history.jsonl, verdict.json and messages.svg into this directory
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Print the result as JSON on standard output
    #[arg(long)]
    json: bool,
}

fn list(json: bool) -> Outcome {
    let scenarios: Vec<Scenario> =
        SCENARIOS.iter().map(|(name, _)| Scenario::named(name)).collect::<Result<_, _>>()?;
    if json {
        let listed = |scenario: &Scenario| {
            let Scenario { name, title, defect, .. } = scenario;
            json!({ "name": name, "title": title, "defects": defect })
        };
        print_json(&scenarios.iter().map(listed).collect::<Vec<_>>())?;
        return Ok(0);
    }
    for Scenario { name, title, defect, .. } in &scenarios {
        let defects: Vec<&str> = defect.iter().map(|defect| defect.name.as_str()).collect();
        println!(
            "{name:28} {title}\n{:28} fails with --defect {}",
            "",
            defects.join(", --defect ")
        );
    }
    Ok(0)
}

pub fn run(Arguments { name, defect: defects, svg, out, json }: &Arguments) -> Outcome {
    let Some(name) = name else { return list(*json) };
    let scenario = &load(name).map_err(usage("scenario"))?;
    let scenario_run = scenario.run(defects).map_err(usage("scenario"))?;
    let simulated = &scenario_run.simulated;
    let messages = || diagram::of_scenario(scenario, defects, &scenario_run);
    if let Some(file) = svg {
        write_file(file, messages())?;
    }
    if let Some(directory) = out {
        write_file(&directory.join("history.jsonl"), history_of(simulated)?)?;
        write_file(
            &directory.join("verdict.json"),
            serde_json::to_string_pretty(&simulated.verdict)?,
        )?;
        write_file(&directory.join("messages.svg"), messages())?;
    }
    let validity = simulated.verdict.validity;
    let as_expected = scenario.expectation(defects).map(|expected| expected == validity);
    if *json {
        let violations = simulated.violations.iter().map(ToString::to_string);
        print_json(&json!({
            "scenario": scenario.name,
            "defects": defects,
            "steps": scenario_run.steps,
            "intervals": scenario_run.intervals,
            "verdict": simulated.verdict,
            "seen_by": scenario_run.seen_by,
            "violations": violations.collect::<Vec<_>>(),
            "as_expected": as_expected,
        }))?;
    } else {
        print_result(scenario, &scenario_run, as_expected);
    }
    Ok(exit_code(validity))
}

/// Loads a built-in scenario or a file.
fn load(name: &str) -> anyhow::Result<Scenario> {
    if Path::new(name).extension().is_none_or(|extension| extension != "toml") {
        return Scenario::named(name);
    }
    Scenario::parse(name, &fs::read_to_string(name).with_context(|| name.to_owned())?)
}

fn print_result(scenario: &Scenario, scenario_run: &ScenarioRun, as_expected: Option<bool>) {
    println!("{}\n\n{}\n", scenario.title, scenario.explanation.join("\n").trim());
    for Reported { at_ns, step, happened } in &scenario_run.steps {
        let happened =
            if happened.is_empty() { String::new() } else { format!("  → {happened}") };
        println!("{:>12.3} ms  {step}{happened}", *at_ns as f64 / 1e6);
    }
    println!();
    let verdict = &scenario_run.simulated.verdict;
    let failed_checks = verdict.checks.iter().filter(|check| check.validity != Validity::Valid);
    for check in failed_checks {
        println!("{}: {}: {}", check.checker, summary::word(check.validity), check.reason);
    }
    if !scenario_run.seen_by.is_empty() {
        println!("seen by {}", scenario_run.seen_by.join(", "));
    }
    let expected = match as_expected {
        Some(true) => ", as expected",
        Some(false) => ", which was not expected",
        None => "",
    };
    println!("\n{}{expected}", summary::word(verdict.validity));
}
