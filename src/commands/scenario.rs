//! `labrys scenario`: runs scenarios from the literature. Raft scenarios run in the simulator. Textbook scenarios, which show the flaws of
//! classic protocols, run on real nodes.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, anyhow};
use labrys_campaign::diagram::{self, Run};
use labrys_checker::verdict::Validity;
use labrys_harness::config::unknown_name;
use labrys_history::write_json_lines;
use labrys_reports::lamport::{Window, svg};
use labrys_store_simulator::Simulated;
use labrys_store_simulator::scenario::{Reported, SCENARIOS, Scenario, ScenarioRun};
use labrys_systems::bugs::{self, Bug, TEXTBOOK};
use serde_json::json;

use super::explore;
use crate::exit::{self, Failure, Outcome};
use crate::output::{print_json, write_file};

const EXAMPLES: &str = "\
Examples:
  labrys scenario list
  labrys scenario run last-write-wins
  labrys scenario run last-write-wins --control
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
    Run(RunArguments),
    /// Check every state that a small cluster can reach
    Explore(explore::Arguments),
}

#[derive(clap::Args)]
struct RunArguments {
    /// Name of a built-in scenario, or the path of a .toml file
    name: String,
    /// Textbook: run the repaired protocol, which must be valid
    #[arg(long)]
    control: bool,
    /// Raft: enable a known bug of the store; repeatable
    #[arg(long, value_name = "NAME")]
    defect: Vec<String>,
    /// Raft: write a message diagram to this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Raft: write history.jsonl, verdict.json and messages.svg into this directory. Textbook: create the run directory in it
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Print the result as JSON on standard output
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: &Arguments) -> Outcome {
    match &arguments.action {
        Action::Explore(arguments) => explore::run(arguments),
        Action::List { json } => list(*json),
        Action::Run(arguments) => {
            let textbook = bugs::of(TEXTBOOK)?;
            match textbook.iter().find(|bug| bug.name == arguments.name) {
                Some(bug) => run_textbook(bug, arguments),
                None => run_raft(&load(&arguments.name, &textbook)?, arguments),
            }
        }
    }
}

fn list(json: bool) -> Outcome {
    let scenarios: Result<Vec<Scenario>, _> =
        SCENARIOS.iter().map(|(name, _)| Scenario::named(name)).collect();
    let scenarios = scenarios.map_err(Failure::usage)?;
    let textbook = bugs::of(TEXTBOOK)?;
    if json {
        let of_textbook = |bug: &Bug| json!({ "name": bug.name, "kind": TEXTBOOK, "title": bug.summary, "control": bug.control_is });
        let listed = |scenario: &Scenario| json!({ "name": scenario.name, "kind": "raft", "title": scenario.title, "defects": scenario.defect });
        print_json(
            &textbook.iter().map(of_textbook).chain(scenarios.iter().map(listed)).collect::<Vec<_>>(),
        )?;
        return Ok(0);
    }
    println!(
        "The textbook, on real nodes (docs/textbook.md). Each scenario shows a violation. Add --control to run a variant that passes:\n"
    );
    for Bug { name, summary, .. } in &textbook {
        println!("{name:28} {summary}");
    }
    println!("\nRaft, in the simulator (docs/scenarios.md):\n");
    for Scenario { name, title, defect, .. } in &scenarios {
        let defects: Vec<&str> = defect.iter().map(|defect| defect.name.as_str()).collect();
        println!("{name:28} {title}\n{:28} fails with --defect {}", "", defects.join(", --defect "));
    }
    Ok(0)
}

/// Replaces this process with the equivalent `labrys test`.
fn run_textbook(Bug { name, summary, control_is, report, .. }: &Bug, arguments: &RunArguments) -> Outcome {
    if !arguments.defect.is_empty() || arguments.svg.is_some() {
        let hint = "fails by default, and its picture is report/timeline.svg in the run directory";
        return Err(Failure::usage(anyhow!("--defect and --svg are for Raft scenarios. `{name}` {hint}")));
    }
    let (lead, test_name, option) = if arguments.control {
        ("This run is the control", format!("{name}-control"), " --control")
    } else {
        ("With --control", name.clone(), "")
    };
    eprintln!("{name}: {summary}\n{lead}: {control_is}\nSee docs/textbook.md, and {report}");
    eprintln!(
        "This runs the built-in copy. To run your edits in a clone: labrys test --system systems/textbook --bug {name}{option}\n"
    );
    let mut test = Command::new(std::env::current_exe()?);
    test.args(["test", "--system", TEXTBOOK, "--bug", name, "--name", &test_name]);
    test.args(arguments.control.then_some("--control")).args(arguments.json.then_some("--json"));
    if let Some(out) = &arguments.out {
        test.arg("--out").arg(out);
    }
    Err(test.exec()).context("starting labrys test").map_err(Failure::environment)
}

fn run_raft(scenario: &Scenario, arguments: &RunArguments) -> Outcome {
    let RunArguments { control, defect: defects, svg, out, json, .. } = arguments;
    if *control {
        return Err(Failure::usage(anyhow!(
            "--control is for textbook scenarios. A Raft scenario passes unless it has a --defect"
        )));
    }
    let scenario_run = scenario.run(defects).map_err(Failure::usage)?;
    let messages = || draw(scenario, defects, &scenario_run);
    if let Some(file) = svg {
        write_file(file, messages())?;
    }
    if let Some(directory) = out {
        let Simulated { history, verdict, .. } = &scenario_run.simulated;
        let mut events = Vec::new();
        write_json_lines(&mut events, history.events())?;
        write_file(&directory.join("history.jsonl"), events)?;
        write_file(&directory.join("verdict.json"), serde_json::to_string_pretty(verdict)?)?;
        write_file(&directory.join("messages.svg"), messages())?;
    }
    let validity = scenario_run.simulated.verdict.validity;
    let as_expected = scenario.expectation(defects).map(|expected| expected == validity);
    if *json {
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
        print_result(scenario, &scenario_run, as_expected);
    }
    Ok(exit::of(validity))
}

/// Loads a built-in Raft scenario or a file. If the name is unknown, the error suggests a similar one from among both the Raft scenarios
/// and `textbook`.
fn load(name: &str, textbook: &[Bug]) -> Result<Scenario, Failure> {
    if Path::new(name).extension().is_none_or(|extension| extension != "toml") {
        let raft = SCENARIOS.iter().map(|(name, _)| *name);
        let names: Vec<&str> = raft.chain(textbook.iter().map(|bug| bug.name.as_str())).collect();
        if !names.contains(&name) {
            return Err(Failure::usage(anyhow!(unknown_name("scenario", name, &names))));
        }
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
