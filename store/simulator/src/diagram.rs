//! Turns the message trace of a simulated run into a Lamport diagram.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use labrys_config::TestConfig;
use labrys_config::files::write_file;
use labrys_config::run_directory::RunDirectory;
use labrys_history::{EventKind, EventRef, History, Process};
use labrys_recorded::result::first_violation;
use labrys_reports::lamport::{Arrow, Diagram, Mark, Span, Window, svg};

use crate::run::traced;
use crate::scenario::{Interval, Scenario, ScenarioRun};
use crate::trace::Trace;
use crate::{Config, Simulated};

/// Number of messages drawn before a violation.
const MESSAGES_BEFORE: usize = 80;
/// Number of messages drawn of a scenario.
const MESSAGES_DRAWN: usize = 150;
/// Maximum number of clients drawn. Those that were active last before the violation are chosen.
const MAX_CLIENTS: usize = 4;
/// How long the diagram continues after the violation.
const AFTERMATH_NS: u64 = 5_000_000;
/// Number of messages that a simulated node logs before a violation.
const MESSAGES_LOGGED: usize = 200;

/// Simulates a failing run again with tracing, and draws the messages leading up to its first
/// violation into `file`.
pub fn draw_violation(config: &Config, file: &Path) -> anyhow::Result<()> {
    let simulated = traced(config)?;
    write_file(file, before_violation(&config.test, &simulated))
}

/// Like [`draw_violation`], but writes the diagram into a run directory. Also writes each node's
/// part of the trace as its log.
pub fn trace_violation(config: &Config, directory: &RunDirectory) -> anyhow::Result<()> {
    let simulated = traced(config)?;
    let to_ns = violation(&simulated).0 + AFTERMATH_NS;
    for (node, name) in config.test.node_names().iter().enumerate() {
        write_file(
            &directory.nodes().join(name).join("trace.log"),
            log(&simulated.trace, node, to_ns),
        )?;
    }
    write_file(&directory.path().join("messages.svg"), before_violation(&config.test, &simulated))
}

/// Returns the log of a node: its events, and the last messages that it sent up to `to_ns` on the
/// history's clock, except heartbeats. Times are printed as if the history had begun at the Unix
/// epoch.
fn log(trace: &Trace, node: usize, to_ns: u64) -> String {
    let is_logged = |message: &&Arrow| {
        !message.is_routine && message.from == node && trace.history_ns(message.sent_ns) <= to_ns
    };
    let sent: Vec<_> = trace.messages.iter().filter(is_logged).collect();
    let sent = sent[sent.len().saturating_sub(MESSAGES_LOGGED)..].iter().map(|message| {
        let lost_suffix = if message.arrived_ns.is_some() { "" } else { " (lost)" };
        (message.sent_ns, format!("to n{}: {}{lost_suffix}", message.to + 1, message.label))
    });
    let marks = trace
        .marks
        .iter()
        .filter(|mark| mark.line == node)
        .map(|mark| (mark.at_ns, mark.label.clone()));
    let mut lines: Vec<(u64, String)> = marks.chain(sent).collect();
    lines.sort_by_key(|(time_ns, _)| *time_ns);
    let time = |time_ns| {
        humantime::format_rfc3339_nanos(
            UNIX_EPOCH + Duration::from_nanos(trace.history_ns(time_ns)),
        )
    };
    lines.into_iter().map(|(time_ns, text)| format!("{} {text}\n", time(time_ns))).collect()
}

/// Returns the time of the first violation on the history's clock, and the violated property.
fn violation(simulated: &Simulated) -> (u64, String) {
    let trace = &simulated.trace;
    let by_oracle = simulated
        .violations
        .iter()
        .map(|found| (trace.history_ns(found.at_ns), found.property.to_string()));
    let by_checker = first_violation(&simulated.history, &simulated.verdict);
    by_oracle
        .chain(by_checker)
        .min()
        .unwrap_or((trace.history_ns(simulated.simulated.as_nanos() as u64), "the end".to_owned()))
}

/// Draws the messages before the first violation, with the same times and process names as the
/// report.
fn before_violation(config: &TestConfig, simulated: &Simulated) -> String {
    let trace = &simulated.trace;
    let history = &simulated.history;
    let (violated_ns, what) = violation(simulated);
    let mut processes: BTreeMap<usize, &Process> = BTreeMap::new();
    for event in history.events().iter().rev().filter(|event| event.time_ns <= violated_ns) {
        if let Some(client) = client_of(event, config.threads())
            && processes.len() < MAX_CLIENTS
        {
            processes.entry(client).or_insert(event.process);
        }
    }
    let names = if config.defect.is_empty() {
        String::new()
    } else {
        format!(" with {}", config.defect.join(", "))
    };
    let title = format!(
        "seed {}{names}: until {what} is violated at {:.3} s",
        config.seed,
        violated_ns as f64 / 1e9
    );
    let clients: Vec<usize> = processes.keys().copied().collect();
    let run =
        Run { nodes: config.nodes, threads: config.threads(), clients: &clients, trace, history };
    let mut diagram = of_run(&title, &run);
    diagram
        .lines
        .iter_mut()
        .zip(processes.values())
        .for_each(|(line, process)| *line = format!("process {process}"));
    diagram.origin_ns = trace.history_begins_ns;
    let to_ns = diagram.origin_ns + violated_ns + AFTERMATH_NS;
    let drawn =
        diagram.messages.iter().rev().filter(|arrow| !arrow.is_routine && arrow.sent_ns <= to_ns);
    let from_ns = drawn.take(MESSAGES_BEFORE).last().map_or(0, |arrow| arrow.sent_ns);
    svg(&diagram, Window { from_ns, to_ns, messages: MESSAGES_BEFORE })
}

/// The parts of a run that a diagram shows.
pub struct Run<'a> {
    /// Number of nodes.
    pub nodes: usize,
    /// Number of client threads.
    pub threads: usize,
    /// The client threads to draw, in ascending order.
    pub clients: &'a [usize],
    /// The recorded messages.
    pub trace: &'a Trace,
    /// The clients' operations.
    pub history: &'a History,
}

/// Returns a diagram with a line for each client and node.
pub fn of_run(title: &str, run: &Run<'_>) -> Diagram {
    let Run { nodes, clients, trace, .. } = *run;
    let line_of = |client: usize| clients.binary_search(&client).ok();
    let named = |letter: char| move |number: usize| format!("{letter}{}", number + 1);
    let lines = clients.iter().copied().map(named('c')).chain((0..nodes).map(named('n'))).collect();
    let clients = clients.len();
    let arrows = trace.messages.iter().map(|message| Arrow {
        from: clients + message.from,
        to: clients + message.to,
        ..message.clone()
    });
    let calls = trace.calls.iter().filter_map(|call| {
        let client = line_of(call.client)?;
        let node = clients + call.node;
        Some(Arrow {
            from: if call.is_reply { node } else { client },
            to: if call.is_reply { client } else { node },
            sent_ns: call.sent_ns,
            arrived_ns: call.arrived_ns,
            label: call.label.clone(),
            is_routine: false,
        })
    });
    let node_marks =
        trace.marks.iter().map(|mark| Mark { line: clients + mark.line, ..mark.clone() });
    let mut messages: Vec<Arrow> = arrows.chain(calls).collect();
    messages.sort_by_key(|arrow| arrow.sent_ns);
    Diagram {
        title: title.to_owned(),
        lines,
        messages,
        marks: node_marks.chain(operations(run)).collect(),
        ..Diagram::default()
    }
}

/// Returns the intervals in which nodes were faulty, for a diagram with `clients` client lines.
fn spans(clients: usize, intervals: &[Interval]) -> Vec<Span> {
    let span = |interval: &Interval| Span {
        line: clients + interval.node,
        from_ns: interval.from_ns,
        to_ns: interval.to_ns,
        label: interval.label.clone(),
    };
    intervals.iter().map(span).collect()
}

/// Returns the client thread of an event. The process that replaces a crashed one runs on the same
/// thread, so the thread is the process ID modulo `threads`.
fn client_of(event: EventRef<'_>, threads: usize) -> Option<usize> {
    let Process::Client(process) = *event.process else { return None };
    usize::try_from(process).ok()?.checked_rem(threads)
}

/// Returns a mark for each invocation and completion.
fn operations<'a>(run: &'a Run<'a>) -> impl Iterator<Item = Mark> + 'a {
    run.history.events().iter().filter_map(move |event| {
        let line = run.clients.binary_search(&client_of(event, run.threads)?).ok()?;
        let key = event.key.as_ref().map(|key| key.to_string()).unwrap_or_default();
        let key = key.trim_matches('"');
        let label = match event.kind {
            EventKind::Invoke if event.f == "read" => format!("read {key}"),
            EventKind::Invoke => format!("{} {key} {}", event.f, event.value),
            EventKind::Ok if event.f == "read" => format!("→ {}", event.value),
            EventKind::Ok => "→ done".to_owned(),
            EventKind::Fail => "→ refused".to_owned(),
            EventKind::Info => "→ outcome unknown".to_owned(),
        };
        Some(Mark { line, at_ns: event.time_ns + run.trace.history_begins_ns, label })
    })
}

/// Draws a run of a scenario.
pub fn of_scenario(scenario: &Scenario, defects: &[String], scenario_run: &ScenarioRun) -> String {
    let title = match defects {
        [] => format!("{}, correct store", scenario.name),
        _ => format!("{} with {}", scenario.name, defects.join(", ")),
    };
    let clients: Vec<usize> = (0..scenario.clients()).collect();
    let nodes = scenario.nodes();
    let threads = clients.len();
    let Simulated { trace, history, .. } = &scenario_run.simulated;
    let mut diagram = of_run(&title, &Run { nodes, threads, clients: &clients, trace, history });
    diagram.spans = spans(threads, &scenario_run.intervals);
    svg(&diagram, Window::whole(MESSAGES_DRAWN))
}
