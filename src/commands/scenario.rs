//! `labrys scenario`: runs scripted scenarios from the Raft literature in the simulator.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use labrys_campaign::diagram::{self, Run};
use labrys_checker::verdict::Validity;
use labrys_history::write_json_lines;
use labrys_reports::lamport::{Window, svg};
use labrys_simulator::Simulated;
use labrys_simulator::scenario::{Reported, SCENARIOS, Scenario, ScenarioRun};
use serde_json::json;

use super::explore;
use crate::exit::{self, Failure, Outcome};
use crate::output::{print_json, write_file};

const EXAMPLES: &str = "\
Examples:
  labrys scenario list
  labrys scenario run figure-8
  labrys scenario run figure-8 --defect commit-prior-term-by-count --svg figure-8.svg
  labrys scenario run ./mine.toml
  labrys scenario explore --help

The exit code of `run` is that of the verdict: 0 valid, 1 invalid.";

const MESSAGES_DRAWN: usize = 150;

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List the scenarios
    List {
        /// Print the list as JSON on standard output
        #[arg(long)]
        json: bool,
    },
    /// Run a scenario and check it
    Run {
        /// Name of a built-in scenario, or the path of a .toml file
        name: String,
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
    },
    /// Check every state that a small cluster can reach
    Explore(explore::Arguments),
}

pub fn run(arguments: &Arguments) -> Outcome {
    match &arguments.action {
        Action::Explore(arguments) => explore::run(arguments),
        Action::List { json } => list(*json),
        Action::Run { name, defect, svg, out, json } => {
            run_scenario(name, defect, Files { svg: svg.as_deref(), directory: out.as_deref() }, *json)
        }
    }
}

fn list(json: bool) -> Outcome {
    let scenarios: Result<Vec<Scenario>, _> =
        SCENARIOS.iter().map(|(name, _)| Scenario::named(name)).collect();
    let scenarios = scenarios.map_err(Failure::usage)?;
    if json {
        let listed = |scenario: &Scenario| json!({ "name": scenario.name, "title": scenario.title, "defects": scenario.defect });
        print_json(&scenarios.iter().map(listed).collect::<Vec<_>>())?;
        return Ok(0);
    }
    for Scenario { name, title, defect, .. } in &scenarios {
        let defects: Vec<&str> = defect.iter().map(|defect| defect.name.as_str()).collect();
        println!("{name:28} {title}\n{:28} fails with --defect {}", "", defects.join(", --defect "));
    }
    Ok(0)
}

struct Files<'a> {
    svg: Option<&'a Path>,
    directory: Option<&'a Path>,
}

fn run_scenario(name: &str, defects: &[String], files: Files<'_>, json: bool) -> Outcome {
    let scenario = load(name)?;
    let scenario_run = scenario.run(defects).map_err(Failure::usage)?;
    let messages = || draw(&scenario, defects, &scenario_run);
    if let Some(file) = files.svg {
        write_file(file, messages())?;
    }
    if let Some(directory) = files.directory {
        let Simulated { history, verdict, .. } = &scenario_run.simulated;
        let mut events = Vec::new();
        write_json_lines(&mut events, history.events())?;
        write_file(&directory.join("history.jsonl"), events)?;
        write_file(&directory.join("verdict.json"), serde_json::to_string_pretty(verdict)?)?;
        write_file(&directory.join("messages.svg"), messages())?;
    }
    let validity = scenario_run.simulated.verdict.validity;
    let as_expected = scenario.expectation(defects).map(|expected| expected == validity);
    if json {
        let violations = scenario_run.simulated.violations.iter().map(ToString::to_string);
        print_json(&json!({
            "scenario": scenario.name,
            "defects": defects,
            "steps": scenario_run.steps,
            "intervals": scenario_run.intervals,
            "verdict": scenario_run.simulated.verdict,
            "seen_by": scenario_run.seen_by,
            "violations": violations.collect::<Vec<_>>(),
            "as_expected": as_expected,
        }))?;
    } else {
        print_result(&scenario, &scenario_run, as_expected);
    }
    Ok(exit::of(validity))
}

/// Loads a built-in scenario or a file.
fn load(name: &str) -> Result<Scenario, Failure> {
    if Path::new(name).extension().is_none_or(|extension| extension != "toml") {
        return Scenario::named(name).map_err(Failure::usage);
    }
    let text = fs::read_to_string(name).with_context(|| name.to_owned()).map_err(Failure::usage)?;
    Scenario::parse(name, &text).map_err(Failure::usage)
}

fn print_result(scenario: &Scenario, scenario_run: &ScenarioRun, as_expected: Option<bool>) {
    println!("{}\n\n{}\n", scenario.title, scenario.explanation.join("\n").trim());
    for Reported { at_ns, step, happened } in &scenario_run.steps {
        let happened = if happened.is_empty() { String::new() } else { format!("  → {happened}") };
        println!("{:>12.3} ms  {step}{happened}", *at_ns as f64 / 1e6);
    }
    println!("");
    let failed_checks =
        scenario_run.simulated.verdict.checks.iter().filter(|check| check.validity != Validity::Valid);
    for check in failed_checks {
        println!("{}: {}: {}", check.checker, labrys_reports::summary::word(check.validity), check.reason);
    }
    if !scenario_run.seen_by.is_empty() {
        println!("seen by {}", scenario_run.seen_by.join(", "));
    }
    let expected = match as_expected {
        Some(true) => ", as expected",
        Some(false) => ", which was not expected",
        None => "",
    };
    println!("\n{}{expected}", labrys_reports::summary::word(scenario_run.simulated.verdict.validity));
}

fn draw(scenario: &Scenario, defects: &[String], scenario_run: &ScenarioRun) -> String {
    let title = match defects {
        [] => format!("{}, correct store", scenario.name),
        _ => format!("{} with {}", scenario.name, defects.join(", ")),
    };
    let clients: Vec<usize> = (0..scenario.clients()).collect();
    let (nodes, threads, Simulated { trace, history, .. }) =
        (scenario.nodes(), clients.len(), &scenario_run.simulated);
    let mut diagram = diagram::of_run(&title, &Run { nodes, threads, clients: &clients, trace, history });
    diagram.spans = diagram::spans(threads, &scenario_run.intervals);
    svg(&diagram, Window::whole(MESSAGES_DRAWN))
}
