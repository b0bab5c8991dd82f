//! The section on a test that has driven the cluster: its failed assertion, and then its steps
//! beside the faults and the nodes' logs.

use labrys_checker::Checker as _;
use labrys_checker::invariants::COMMANDS_PASS;
use labrys_checker::observer::{CommandPhase, Observation, observations};
use labrys_checker::test_step::{SourceLine, StepResult, TestStep};
use labrys_checker::verdict::Validity;
use labrys_history::Process;
use labrys_sanitize::secrets;
use maud::{Html, html};

use crate::describe::{plural, shortened};
use crate::facts::Facts;
use crate::logs::{Line, Logs, signed};

/// Maximum number of tests that are shown. Those that share a cluster may fail by the hundred.
const TESTS_SHOWN: usize = 20;
/// Maximum number of steps that are shown of a test: the last ones before its failure, and the
/// first ones after it.
const STEPS_BEFORE: usize = 200;
const STEPS_AFTER: usize = 20;
/// Maximum number of log lines between two steps. The section on the logs has all.
const LINES_BETWEEN: usize = 50;
/// Maximum number of lines of a message, of a step's result and of a test's output.
const TEXT_LINES: usize = 40;
/// Maximum length of such a line, in characters.
const LINE_CHARS: usize = 500;

/// What one test has done.
#[derive(Default)]
pub(super) struct Test {
    name: String,
    /// Whether it has shared the cluster.
    is_member: bool,
    ended_ns: Option<u64>,
    steps: Vec<Step>,
    failure: Option<Failure>,
    has_problems: bool,
}

struct Step {
    began_ns: u64,
    last: TestStep,
    /// How often it was made in a row, as by a loop that polls.
    times: usize,
}

struct Failure {
    at_ns: u64,
    message: String,
    stack: Vec<SourceLine>,
}

impl Test {
    /// Returns the tests that have failed, and the last one if the run has something else to show.
    pub(super) fn all_of(facts: &Facts<'_>) -> Vec<Test> {
        let mut tests: Vec<Test> = Vec::new();
        let mut current = Test::default();
        for (event, seen) in observations(facts.inputs.history) {
            if let Observation::TestBegan { name } = seen {
                current.name = name;
                current.is_member = true;
            } else if let Observation::Step(step) = seen {
                current.add(event.time_ns, step);
            } else if let Observation::TestFailed { name, message, stack } = seen {
                current.name = name;
                current.failure = Some(Failure { at_ns: event.time_ns, message, stack });
            } else if let Observation::Command { name, phase, problems, .. } = seen
                && phase == CommandPhase::OwnTest
            {
                let ended_ns = Some(event.time_ns);
                let has_problems = !problems.is_empty();
                tests.push(Test { name, ended_ns, has_problems, ..std::mem::take(&mut current) });
            }
        }
        tests.push(current);
        tests.retain(|test| !test.steps.is_empty() || test.failure.is_some() || test.has_problems);
        let has_other_findings = facts.inputs.verdict.checks.iter().any(|check| {
            check.validity != Validity::Valid && check.checker != COMMANDS_PASS.name()
        });
        let last = tests.pop_if(|_| has_other_findings);
        tests.retain(|test| test.failure.is_some() || test.has_problems);
        tests.truncate(TESTS_SHOWN);
        tests.extend(last);
        tests
    }

    fn add(&mut self, ended_ns: u64, step: TestStep) {
        if let Some(previous) = self.steps.last_mut()
            && (&previous.last.what, &previous.last.at) == (&step.what, &step.at)
        {
            previous.last = step;
            previous.times += 1;
            return;
        }
        let began_ns = ended_ns.saturating_sub(step.took_ms.saturating_mul(1_000_000));
        self.steps.push(Step { began_ns, last: step, times: 1 });
    }
}

pub(super) fn section(facts: &Facts<'_>, logs: &Logs<'_>, tests: &[Test]) -> Html {
    html! {
        @if !tests.is_empty() {
            section #test {
                @for test in tests {
                    h2 { "The test " code { (shortened(&test.name, LINE_CHARS)) } }
                    @if let Some(failure) = &test.failure { (assertion(failure)) }
                    (output(facts, test))
                    (steps(facts, logs, test))
                }
            }
        }
    }
}

fn assertion(failure: &Failure) -> Html {
    html! {
        div.assertion {
            @for line in &failure.stack {
                p {
                    strong.place { (shortened(&line.at, LINE_CHARS)) } " "
                    code { (shortened(&line.text, LINE_CHARS)) }
                }
            }
            pre { (block(failure.message.lines())) }
        }
    }
}

/// Renders what a test has printed. Go's tests say only there what has failed.
fn output(facts: &Facts<'_>, test: &Test) -> Html {
    let mut logs = facts.inputs.run.logs.iter();
    let Some(log) = logs.find(|log| log.path.contains("/clients/command")) else {
        return html! {};
    };
    let text = secrets::mask(&log.text);
    let lines: Vec<&str> = text.lines().collect();
    let named = lines.iter().position(|line| test.is_member && line.ends_with(&test.name));
    let first = named.unwrap_or(lines.len().saturating_sub(TEXT_LINES));
    let is_only_hint = test.failure.as_ref().is_none_or(|failure| failure.stack.is_empty());
    html! {
        details.printed open[is_only_hint] {
            summary { "What it has printed" }
            pre { (block(lines[first..].iter().copied())) }
        }
    }
}

fn block<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    let lines =
        lines.take(TEXT_LINES).map(|line| shortened(&line.replace('\t', "    "), LINE_CHARS));
    lines.collect::<Vec<_>>().join("\n")
}

fn steps(facts: &Facts<'_>, logs: &Logs<'_>, test: &Test) -> Html {
    let ended_ns = test.ended_ns.unwrap_or(facts.end_ns);
    let failed_ns = test.failure.as_ref().map_or(ended_ns, |failure| failure.at_ns);
    let split = test.steps.iter().take_while(|step| step.began_ns <= failed_ns).count();
    let first = split.saturating_sub(STEPS_BEFORE);
    let before = &test.steps[first..split];
    let after = &test.steps[split..test.steps.len().min(split + STEPS_AFTER)];
    let rows = |steps: &[Step], until_ns: u64| {
        let ends_ns = steps.iter().skip(1).map(|next| next.began_ns).chain([until_ns]);
        html! {
            @for (step, end_ns) in steps.iter().zip(ends_ns) {
                (step_row(facts, step))
                (meanwhile(facts, logs, step.began_ns, end_ns))
            }
        }
    };
    html! {
        @if !test.steps.is_empty() {
            table.log.steps {
                caption {
                    "Its steps, the faults, and the nodes' logs"
                    @if first > 0 { ", after " (plural(first, "earlier step")) }
                }
                tbody {
                    (rows(before, failed_ns))
                    @if let Some(Failure { at_ns, stack, .. }) = &test.failure {
                        tr.marker {
                            td.times { (facts.times.time(*at_ns)) }
                            th scope="row" {
                                @if let Some(line) = stack.first() {
                                    (shortened(&line.at, LINE_CHARS))
                                }
                            }
                            td { "✗ the test fails" }
                        }
                    }
                    (rows(after, ended_ns))
                }
            }
        }
    }
}

fn step_row(facts: &Facts<'_>, Step { began_ns, last, times }: &Step) -> Html {
    html! {
        tr.step {
            td.times { (facts.times.time(*began_ns)) }
            th scope="row" { @if let Some(at) = &last.at { (shortened(at, LINE_CHARS)) } }
            td {
                strong { (shortened(&last.what, LINE_CHARS)) }
                span.soft {
                    @if *times > 1 { " " (times) " times, the last" }
                    " in " (facts.times.duration(last.took_ms.saturating_mul(1_000_000)))
                }
                @match &last.result {
                    StepResult::Ok(text) if text.is_empty() => {}
                    StepResult::Ok(text) => pre { "→ " (block(text.lines())) },
                    StepResult::Error(text) => pre.error { "✗ " (block(text.lines())) },
                    StepResult::Unfinished => pre.error { "✗ it never returned" },
                }
            }
        }
    }
}

/// Renders the faults and observations of an interval, and its log lines in one folded row.
fn meanwhile(facts: &Facts<'_>, logs: &Logs<'_>, from_ns: u64, to_ns: u64) -> Html {
    let position = |at_ns| logs.lines.partition_point(|line| line.time_ns < signed(at_ns));
    let lines = &logs.lines[position(from_ns)..position(to_ns.max(from_ns))];
    let is_event = |line: &&Line| [Process::NEMESIS, Process::OBSERVER].contains(&&*line.source);
    let (events, logged): (Vec<&Line>, Vec<&Line>) = lines.iter().partition(is_event);
    let row = |line: &Line| {
        html! {
            tr.outside {
                td.times { (facts.times.time(line.time_ns.unsigned_abs())) }
                th scope="row" { (line.source) }
                td { (line.text) }
            }
        }
    };
    html! {
        @for event in events.iter().take(LINES_BETWEEN) { (row(event)) }
        @if !logged.is_empty() {
            tr.outside {
                td colspan="2" {}
                td {
                    details {
                        summary { (plural(logged.len(), "log line")) }
                        table.log { @for line in logged.iter().take(LINES_BETWEEN) { (row(line)) } }
                        @if logged.len() > LINES_BETWEEN { a href="#logs" { "all logs" } }
                    }
                }
            }
        }
    }
}
