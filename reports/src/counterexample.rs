//! Formats a minimal counterexample as a plain-text diagram that fits a screen, and as a history
//! that other checkers can read.
//!
//! The diagram preserves only the order of invocations and completions. Adjacent events are equally
//! spaced, whether a microsecond or a minute separates them.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use labrys_checker::transactions::Counterexample;
use labrys_checker::verdict::{
    Evidence, MinimalHistory, MinimalOperation, NonLinearizable, Verdict,
};
use labrys_history::{Event, EventKind, History, Notation, Value, write_edn, write_json_lines};
use labrys_sort::SharedSort as _;
use rustc_hash::FxHashMap;

use crate::ci::evidence_text;
use crate::ci::markdown::{code_block, escape};
use crate::describe::{display_name, plural, shortened};
use crate::facts::REASON_LIMIT;
use crate::proof::Part;
use crate::summary::mark;
use crate::violations::find;

/// Target width of the bar area, in characters. The area is wider if there are more events than
/// this, since each needs a column.
const BARS_WIDTH: usize = 56;
/// Maximum length of a description, in characters.
const TEXT_LIMIT: usize = 60;
/// Maximum number of operations in a diagram. The size of a diagram is quadratic in its number of
/// operations.
const OPERATIONS_SHOWN: usize = 200;

/// Returns the caption, without punctuation: `These 3 operations alone are not linearizable`.
pub(crate) fn caption(minimal: &MinimalHistory) -> String {
    let (this, operations) = match minimal.operations.len() {
        1 => ("This", "operation alone is".to_owned()),
        number => ("These", format!("{} alone are", plural(number, "operation"))),
    };
    match &minimal.start {
        Some(start) => {
            let start = shortened(start, 3 * TEXT_LIMIT);
            format!("Starting from {start}, {} {operations} not linearizable", this.to_lowercase())
        }
        None => format!("{this} {operations} not linearizable"),
    }
}

/// Draws the counterexample with one line per operation.
///
/// `├──┤` spans an operation from invocation to completion. `├┄┄▷` is an operation that may take
/// effect later or never. The operation with the index `culprit` is marked, and never left out.
#[must_use]
pub fn diagram(minimal: &MinimalHistory, culprit: u64, history: &History) -> String {
    let part = |index| if index == culprit { Part::Culprit } else { Part::Premise };
    draw(&minimal.operations, part, history)
}

/// Draws the `kept` operations of the counterexample of `found`, and its suspects.
fn with_suspects(kept: &[MinimalOperation], found: &NonLinearizable, history: &History) -> String {
    let mut shown = kept.to_vec();
    if !found.suspects.is_empty() {
        shown.retain(|one| found.suspects.iter().all(|other| other.operation != one.operation));
        shown.extend_from_slice(&found.suspects);
        shown.shared_sort_by_key(|one| (one.invoked_at, one.operation));
    }
    draw(&shown, |index| Part::of(index, found), history)
}

fn draw(operations: &[MinimalOperation], part: impl Fn(u64) -> Part, history: &History) -> String {
    let mut shown = operations.to_vec();
    let hidden = shown.split_off(shown.len().min(OPERATIONS_SHOWN));
    shown.extend(hidden.into_iter().filter(|one| part(one.operation) != Part::Premise));
    let hidden = operations.len() - shown.len();
    let columns = Columns::of(&shown);
    let mut text = String::new();
    let process = |operation: &MinimalOperation| {
        let event = history.event(operation.operation);
        event.map(|event| format!("process {}", display_name(event.process))).unwrap_or_default()
    };
    let processes =
        shown.iter().map(|operation| process(operation).chars().count()).max().unwrap_or(0);
    let digits =
        shown.iter().map(|operation| operation.operation.to_string().len()).max().unwrap_or(0);
    let bars = columns.width;
    for operation in &shown {
        let bar = columns.bar(operation);
        let index = operation.operation;
        let what = shortened(&operation.description, TEXT_LIMIT);
        let mark = mark(part(index));
        let _ = writeln!(
            text,
            "{:processes$}  {bar:bars$}  #{index:<digits$}  {what}{mark}",
            process(operation)
        );
    }
    if hidden > 0 {
        let _ = writeln!(text, "… and {}", plural(hidden, "more operation"));
    }
    text
}

/// Returns the caption and the [`diagram`] of a violation's counterexample, or `None` if it has
/// none. A long counterexample is reduced to a few operations and a summary of the others.
pub(crate) fn abridged(proof: &NonLinearizable, history: &History) -> Option<(String, String)> {
    let Some(minimal) = &proof.minimal else {
        let suspects = || ("The suspects:".to_owned(), with_suspects(&[], proof, history));
        return (!proof.suspects.is_empty()).then(suspects);
    };
    let (kept, omitted) = crate::proof::abridge(minimal, proof, &history.operations());
    let diagram = with_suspects(&kept.operations, proof, history)
        + &omitted.map(|omitted| omitted + "\n").unwrap_or_default();
    let is_other = |suspect: &&MinimalOperation| {
        minimal.operations.iter().all(|one| one.operation != suspect.operation)
    };
    let others = match proof.suspects.iter().filter(is_other).count() {
        0 => String::new(),
        others => format!(", drawn with {}", plural(others, "other suspect")),
    };
    Some((format!("{}{others} (the distances are not to scale):", caption(minimal)), diagram))
}

/// Horizontal layout of the diagram.
struct Columns {
    /// Column of each event, keyed by (time, is completion), so that invocations precede
    /// completions at the same time.
    of_event: FxHashMap<(u64, bool), usize>,
    width: usize,
}

impl Columns {
    fn of(operations: &[MinimalOperation]) -> Columns {
        let mut events = BTreeSet::new();
        for operation in operations {
            events.insert((operation.invoked_at, false));
            events.extend(operation.completed_at.map(|time_ns| (time_ns, true)));
        }
        let distance = (BARS_WIDTH / events.len().max(1)).clamp(1, 6);
        // Leave room for `▷` after the last event.
        let width = events.len().saturating_sub(1) * distance + 2;
        Columns { of_event: events.into_iter().zip((0..).step_by(distance)).collect(), width }
    }

    fn bar(&self, operation: &MinimalOperation) -> String {
        let begin = self.of_event[&(operation.invoked_at, false)];
        let indent = " ".repeat(begin);
        match operation.completed_at {
            Some(time_ns) => {
                let inner = self.of_event[&(time_ns, true)].saturating_sub(begin + 1);
                format!("{indent}├{}┤", "─".repeat(inner))
            }
            None => format!("{indent}├{}▷", "┄".repeat(self.width.saturating_sub(begin + 2))),
        }
    }
}

/// Returns the counterexample as a standalone history, in the notation of `history`: EDN or JSON
/// Lines.
///
/// An operation that was still open at the end of the shortest non-linearizable prefix gets an
/// `:info` completion. The result is still a counterexample, because it is not linearizable whether
/// or not that operation takes effect.
pub fn standalone(minimal: &MinimalHistory, history: &History) -> String {
    let operations = history.operations();
    let mut events: Vec<Event> = Vec::new();
    let mut open: Vec<Event> = Vec::new();
    for shown in &minimal.operations {
        let Some(invocation) = history.event(shown.operation) else { continue };
        events.push(invocation.to_event());
        let ended = find(&operations, shown.operation)
            .and_then(|position| operations[position].completion().index());
        let info = Event { kind: EventKind::Info, ..invocation.to_event() }
            .with_error(Some(Value::keyword("not-completed")));
        match ended.and_then(|index| history.event(index)) {
            Some(completion) if shown.completion.is_some() => events.push(completion.to_event()),
            Some(completion) => {
                events.push(Event { index: completion.index, time_ns: completion.time_ns, ..info })
            }
            None => open.push(info),
        }
    }
    events.shared_sort_by_key(|event| event.index);
    let (index, time_ns) = events.last().map_or((0, 0), |event| (event.index, event.time_ns));
    events.extend((1..).zip(open).map(|(number, info)| Event {
        index: index.saturating_add(number),
        time_ns,
        ..info
    }));
    text_of(&events, history.notation())
}

fn text_of(events: &[Event], notation: Notation) -> String {
    let mut bytes = Vec::new();
    let written = match notation {
        Notation::Edn => write_edn(&mut bytes, events),
        Notation::Json => write_json_lines(&mut bytes, events),
    };
    written.expect("writing to memory cannot fail");
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns the language of a Markdown code block that holds a history.
fn language(notation: Notation) -> &'static str {
    match notation {
        Notation::Edn => "clojure",
        Notation::Json => "json",
    }
}

/// Returns a Markdown section for the first partition that has a minimal counterexample: the
/// explanation, the diagram, and the [`standalone`] history. Returns `None` if no partition has
/// one.
pub fn markdown(title: &str, verdict: &Verdict, history: &History) -> Option<String> {
    let partitions = verdict.checks.iter().flat_map(|check| &check.partitions);
    let (proof, minimal) =
        partitions.flat_map(|partition| &partition.evidence).find_map(|evidence| {
            let Evidence::NonLinearizable(proof) = evidence else { return None };
            Some((proof, proof.minimal.as_ref()?))
        })?;
    Some(format!(
        "## {}\n\n{}\n\n{}, of {} in the history:\n\n{}\n{}\n",
        escape(title),
        escape(&shortened(&proof.what, REASON_LIMIT)),
        escape(&caption(minimal)),
        history.operations().len(),
        code_block("text", &with_suspects(&minimal.operations, proof, history)),
        code_block(language(history.notation()), &standalone(minimal, history))
    ))
}

/// Like [`markdown`], for transactions of `history` that violate an isolation level.
pub fn markdown_of_transactions(title: &str, found: &Counterexample, history: &History) -> String {
    let number = found.history.operations().len();
    let all = history.operations().len();
    let why = evidence_text(&[&found.evidence], &found.history);
    format!(
        "## {}\n\n{number} of {all} transactions, without their reads of other transactions:\n\n\
         {}\n{}\n",
        escape(title),
        code_block("text", &why),
        code_block(
            language(history.notation()),
            &text_of(&found.history.events().to_vec(), history.notation())
        )
    )
}

#[cfg(test)]
mod tests {
    use labrys_history::Process;

    use super::*;

    fn operation(operation: u64, description: &str, completion: Option<u64>) -> MinimalOperation {
        MinimalOperation {
            operation,
            description: description.to_owned(),
            invoked_at: operation * 1_000,
            completion,
            completed_at: completion.map(|index| index * 1_000),
        }
    }

    /// Sequential writes of 1 and 2, a crashed write, and a stale read of 1.
    fn stale_read() -> (MinimalHistory, History) {
        let event = |index: u64, process, kind, f: &str, value| {
            Event::new(index, index * 1_000, Process::Client(process), kind, f, value)
        };
        let invoke = EventKind::Invoke;
        let ok = EventKind::Ok;
        let history = History::from_validated(vec![
            event(0, 0, invoke, "write", Value::Int(1)),
            event(1, 0, ok, "write", Value::Int(1)),
            event(2, 1, invoke, "write", Value::Int(7)),
            event(3, 0, invoke, "write", Value::Int(2)),
            event(4, 0, ok, "write", Value::Int(2)),
            event(5, 2, invoke, "read", Value::Nil),
            event(6, 2, ok, "read", Value::Int(1)),
        ]);
        let operations = vec![
            operation(0, "write 1", Some(1)),
            operation(2, "write 7", None),
            operation(3, "write 2", Some(4)),
            operation(5, "read → 1", Some(6)),
        ];
        (MinimalHistory { operations, ..MinimalHistory::default() }, history)
    }

    #[test]
    fn the_diagram_preserves_event_order() {
        let (minimal, history) = stale_read();
        let diagram = diagram(&minimal, 5, &history);
        let column = |line: usize, mark: char| {
            diagram.lines().nth(line).unwrap().chars().position(|c| c == mark)
        };
        assert!(column(0, '┤') < column(1, '├') && column(1, '├') < column(2, '├'), "{diagram}");
        assert!(column(2, '┤') < column(3, '├') && column(3, '┤') <= column(1, '▷'), "{diagram}");
        assert!(diagram.lines().all(|line| line.chars().count() <= 100), "{diagram}");
    }

    #[test]
    fn operations_that_share_an_instant_overlap() {
        let touching = MinimalHistory {
            operations: vec![
                MinimalOperation { completed_at: Some(5), ..operation(0, "write 1", Some(2)) },
                MinimalOperation {
                    invoked_at: 5,
                    completed_at: Some(9),
                    ..operation(1, "read → 0", Some(3))
                },
            ],
            ..MinimalHistory::default()
        };
        let diagram = diagram(&touching, 1, &History::default());
        let column = |line: usize, mark: char| {
            diagram.lines().nth(line).unwrap().chars().position(|c| c == mark)
        };
        assert!(column(1, '├') < column(0, '┤'), "{diagram}");
    }

    #[test]
    fn the_edn_history_ends_with_info_for_open_operations() {
        let (minimal, history) = stale_read();
        let text = standalone(&minimal, &history);
        let report =
            labrys_history::read_bytes(text.as_bytes(), "x.edn", &Default::default()).unwrap();
        let kinds: Vec<EventKind> =
            report.history.events().iter().map(|event| event.kind).collect();
        assert_eq!(kinds.len(), 8, "{text}");
        assert_eq!(kinds[7], EventKind::Info);
        assert_eq!(report.history.operations().len(), 4);
    }
}
