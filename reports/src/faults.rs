//! Extracts fault intervals and observations from the events of the nemesis and the observer.
//!
//! Each nemesis action records two events, at its start and at its end. A fault becomes active
//! during its `apply` action and ends during its `undo` action. Histories from other tools have no
//! `action` field, so Jepsen's naming convention is used instead: an event whose `f` begins with
//! `start` counts as apply, one that begins with `stop` as undo, and any other as an instantaneous
//! fault.

use std::collections::{BTreeMap, BTreeSet};

use labrys_checker::observer::{self, Observation};
use labrys_history::{Event, History, Process, Value};

use crate::describe::display_name;

/// The families of faults that reports treat differently from others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Family {
    Clock,
    Disk,
    Kill,
    Message,
    Pause,
    PowerCut,
    Restart,
    #[default]
    Other,
}

impl Family {
    /// Reads the `f` of a nemesis event.
    fn named(f: &str) -> Family {
        match f {
            "clock" => Family::Clock,
            "disk" => Family::Disk,
            "kill" => Family::Kill,
            "message" => Family::Message,
            "pause" => Family::Pause,
            "power-cut" | "reboot" => Family::PowerCut,
            "restart" => Family::Restart,
            _ => Family::Other,
        }
    }
}

/// A fault, from apply to undo.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The fault's ID in the schedule, or a sequence number.
    pub id: String,
    /// `partition`, `pause`, `kill`, …
    pub kind: String,
    pub family: Family,
    pub what: String,
    pub nodes: Vec<String>,
    /// The links that drop packets, as (sender, receiver).
    pub cut: BTreeSet<(String, String)>,
    /// The files that have lost data in a power cut, as (node, path on its disk).
    pub lost_files: BTreeSet<(String, String)>,
    /// What a power cut has discarded, as (node, sentence).
    pub discarded: Vec<(String, String)>,
    /// Whether it took effect; `None` if the history does not say.
    pub took_effect: Option<bool>,
    pub evidence: String,
    /// Errors from applying or undoing the fault.
    pub errors: Vec<String>,
    /// Start of the `apply` action.
    pub apply_ns: u64,
    /// End of the `apply` action.
    pub applied_ns: Option<u64>,
    /// Start of the `undo` action.
    pub undo_ns: Option<u64>,
    /// End of the `undo` action.
    pub undone_ns: Option<u64>,
}

impl Fault {
    /// Returns the end of the fault's interval, or `history_end_ns` if it was never undone.
    pub fn end_ns(&self, history_end_ns: u64) -> u64 {
        self.undone_ns.or(self.undo_ns).unwrap_or(history_end_ns)
    }

    /// Returns whether packets from one endpoint to another are dropped.
    pub fn drops(&self, from: &str, to: &str) -> bool {
        self.cut.contains(&(from.to_owned(), to.to_owned()))
    }

    /// Formats whether the fault took effect: `yes`, `no` or `unknown`.
    pub fn effect(&self) -> &'static str {
        match self.took_effect {
            Some(true) => "yes",
            Some(false) => "no",
            None => "unknown",
        }
    }
}

/// Returns the faults that overlap an interval, except those known to have had no effect.
pub(crate) fn during(faults: &[Fault], from_ns: u64, to_ns: u64) -> Vec<&Fault> {
    let overlaps = |fault: &Fault| fault.apply_ns <= to_ns && fault.end_ns(u64::MAX) >= from_ns;
    faults.iter().filter(|fault| overlaps(fault) && fault.took_effect != Some(false)).collect()
}

/// Counts the recorded effects of `faults`: `2 took effect, 1 had no effect`. Returns `None` if
/// none is recorded, as in an imported history.
pub(crate) fn effects(faults: &[Fault]) -> Option<String> {
    let count = |effect| faults.iter().filter(|fault| fault.took_effect == Some(effect)).count();
    match (count(true), count(false)) {
        (0, 0) => None,
        (took_effect, 0) => Some(format!("{took_effect} took effect")),
        (took_effect, missed) => Some(format!("{took_effect} took effect, {missed} had no effect")),
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    pub time_ns: u64,
    pub node: String,
    pub term: Option<u64>,
}

/// Formats a value, without quotes if it is a string.
pub(crate) fn unquoted(value: &Value) -> String {
    value.as_text().map_or_else(|| value.to_string(), str::to_owned)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Apply,
    Undo,
    Instant,
}

/// Returns the faults in the order in which they were applied. O(events + faults²) in the worst
/// case, when all faults are open at once.
pub(crate) fn faults(history: &History) -> Vec<Fault> {
    let mut faults: Vec<Fault> = Vec::new();
    let mut open: Vec<usize> = Vec::new();
    for event in history.named(Process::NEMESIS) {
        let (action, kind) = action_and_kind(event);
        let id = event.value.get("fault").map(unquoted);
        let matches = |fault: &Fault| match &id {
            Some(id) => fault.id == *id,
            None => fault.kind == kind,
        };
        let found = open.iter().copied().find(|&position| matches(&faults[position]));
        let position = match found {
            Some(position) => position,
            None if action == Action::Undo => continue,
            None => {
                let id = id.unwrap_or_else(|| (faults.len() + 1).to_string());
                faults.push(Fault {
                    id,
                    family: Family::named(&kind),
                    kind,
                    apply_ns: event.time_ns,
                    ..Fault::default()
                });
                open.push(faults.len() - 1);
                faults.len() - 1
            }
        };
        let fault = &mut faults[position];
        update(fault, event);
        match action {
            Action::Apply if found.is_some() => fault.applied_ns = Some(event.time_ns),
            Action::Apply => {}
            // The undo failed, so the fault is still active and the nemesis will retry.
            Action::Undo if event.error().is_some() => fault.undo_ns = None,
            Action::Undo if fault.undo_ns.is_none() => fault.undo_ns = Some(event.time_ns),
            Action::Undo => {
                fault.undone_ns = Some(event.time_ns);
                open.retain(|&other| other != position);
            }
            Action::Instant => {
                fault.undone_ns = Some(event.time_ns);
                open.retain(|&other| found.is_none() || other != position);
            }
        }
    }
    faults
}

fn action_and_kind(event: &Event) -> (Action, String) {
    let f = &*event.f;
    match event.value.get("action").and_then(Value::as_text) {
        Some("apply") => return (Action::Apply, f.to_owned()),
        Some("undo") => return (Action::Undo, f.to_owned()),
        _ => {}
    }
    for (word, action) in [("start", Action::Apply), ("stop", Action::Undo)] {
        if let Some(rest) = f.strip_prefix(word) {
            let kind = rest.trim_start_matches(['-', '_', ' ']);
            return (action, if kind.is_empty() { "nemesis".to_owned() } else { kind.to_owned() });
        }
    }
    (Action::Instant, f.to_owned())
}

/// Merges the details of a nemesis event into its fault.
fn update(fault: &mut Fault, event: &Event) {
    let value = &event.value;
    if let Some(what) = value.get("what") {
        fault.what = unquoted(what);
    } else if fault.what.is_empty() {
        fault.what = if value.is_nil() { fault.kind.clone() } else { unquoted(value) };
    }
    if let Some(nodes) = value.get("nodes").and_then(Value::as_sequence) {
        fault.nodes = nodes.iter().map(unquoted).collect();
    }
    let pairs = |field| {
        let pairs = value.get(field).and_then(Value::as_sequence).unwrap_or_default().iter();
        pairs.filter_map(|pair| match pair.as_sequence()? {
            [node, text] => Some((unquoted(node), unquoted(text))),
            _ => None,
        })
    };
    fault.lost_files.extend(pairs("lost_files"));
    if value.get("discarded").is_some() {
        fault.discarded = pairs("discarded").collect();
    }
    for (from, to) in cut_links(value) {
        fault.cut.insert((display_name(unquoted(from)), display_name(unquoted(to))));
    }
    if let Some(Value::Bool(took_effect)) = value.get("took_effect") {
        fault.took_effect = Some(fault.took_effect == Some(true) || *took_effect);
    }
    if let Some(evidence) = value.get("evidence").filter(|evidence| !evidence.is_nil()) {
        fault.evidence = unquoted(evidence);
    }
    let errors = [value.get("error"), event.error()];
    for error in errors.into_iter().flatten().filter(|error| !error.is_nil()).map(unquoted) {
        if !fault.errors.contains(&error) {
            fault.errors.push(error);
        }
    }
}

/// Returns the links that a nemesis event cuts, as (sender, receiver). Jepsen records them as
/// `[:isolated {receiver #{sender …}}]`.
fn cut_links(value: &Value) -> Vec<(&Value, &Value)> {
    if let Some([tag, Value::Map(grudge)]) = value.as_sequence()
        && tag.as_text() == Some("isolated")
    {
        let links = grudge.iter().flat_map(|(receiver, senders)| {
            let senders = if let Value::Set(senders) = senders {
                &senders[..]
            } else {
                senders.as_sequence().unwrap_or_default()
            };
            senders.iter().map(move |sender| (sender, receiver))
        });
        return links.collect();
    }
    let links = value.get("cut").and_then(Value::as_sequence).unwrap_or_default().iter();
    links
        .filter_map(|link| Some((link.as_sequence()?.first()?, link.as_sequence()?.get(1)?)))
        .collect()
}

/// Each node's clock samples: (time in nanoseconds, offset from the host clock in microseconds).
pub(crate) type Clocks = BTreeMap<String, Vec<(u64, i64)>>;

/// Splits the observer's events into observed leaders, clock offsets and other observations, each
/// in time order.
pub(crate) fn observations(history: &History) -> (Vec<Leader>, Clocks, Vec<&Event>) {
    let mut leaders = Vec::new();
    let mut clocks = Clocks::new();
    let mut others = Vec::new();
    for (event, seen) in observer::observations(history) {
        let time_ns = event.time_ns;
        if let Observation::Leader { node, term } = seen {
            leaders.push(Leader { time_ns, node: display_name(node), term: Some(term) });
        } else if let Observation::Primary { node } = seen {
            leaders.push(Leader { time_ns, node: display_name(node), term: None });
        } else if let Observation::Clock { node, offset_us } = seen {
            clocks.entry(node).or_default().push((time_ns, offset_us));
        } else if !matches!(
            seen,
            Observation::Role { .. }
                | Observation::RunStarted { .. }
                | Observation::Planned(_)
                | Observation::Assertion { .. }
        ) {
            // Other parts of the report show the exceptions.
            others.push(event);
        }
    }
    (leaders, clocks, others)
}

#[cfg(test)]
mod tests {
    use labrys_history::EventKind;

    use super::*;

    fn event(time_ns: u64, f: &str, entries: &[(&str, Value)]) -> Event {
        let map = entries.iter().map(|(name, value)| (Value::from(*name), value.clone())).collect();
        Event::new(time_ns, time_ns, Process::nemesis(), EventKind::Info, f, Value::Map(map))
    }

    #[test]
    fn a_fault_lasts_from_its_first_apply_to_its_last_undo() {
        let id = ("fault", Value::Int(4));
        let what = ("what", Value::from("n1 | n2 n3"));
        let [apply, undo] = ["apply", "undo"].map(|action| ("action", Value::from(action)));
        let history = History::from_validated(vec![
            event(10, "partition", &[id.clone(), apply.clone(), what.clone()]),
            event(12, "partition", &[id.clone(), apply, ("took_effect", Value::Bool(false))]),
            event(50, "partition", &[id.clone(), undo.clone(), ("took_effect", Value::Bool(true))]),
            event(55, "partition", &[id, undo, ("evidence", Value::from("12 packets dropped"))]),
        ]);
        let [fault] = &faults(&history)[..] else { panic!("one fault") };
        assert_eq!(
            (fault.id.as_str(), fault.kind.as_str(), fault.what.as_str()),
            ("4", "partition", "n1 | n2 n3")
        );
        assert_eq!(
            (fault.apply_ns, fault.applied_ns, fault.undo_ns, fault.undone_ns),
            (10, Some(12), Some(50), Some(55))
        );
        assert_eq!(
            (fault.took_effect, fault.evidence.as_str()),
            (Some(true), "12 packets dropped")
        );
    }

    #[test]
    fn a_fault_that_was_never_undone_lasts_to_the_end_of_the_history() {
        let history = History::from_validated(vec![event(
            10,
            "kill",
            &[("fault", Value::Int(1)), ("action", Value::from("apply"))],
        )]);
        assert_eq!(faults(&history)[0].end_ns(99), 99);
    }

    #[test]
    fn jepsen_start_and_stop_delimit_a_fault() {
        let names = [
            "start-partition",
            "start-partition",
            "stop-partition",
            "stop-partition",
            "bump-clock",
        ];
        let events = names.iter().zip(1..).map(|(f, time)| {
            Event::new(time, time, Process::nemesis(), EventKind::Info, *f, Value::Nil)
        });
        let found = faults(&History::from_validated(events.collect()));
        let intervals: Vec<_> =
            found.iter().map(|fault| (&*fault.kind, fault.apply_ns, fault.end_ns(9))).collect();
        assert_eq!(intervals, [("partition", 1, 4), ("bump-clock", 5, 5)]);
    }
}
