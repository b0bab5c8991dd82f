//! Brings the histories of earlier runs of Labrys to the current version.
//!
//! A migration changes events in place, and never adds or removes one, because a stored verdict
//! refers to them by index. An event that no checker reads any more must be replaced by one that
//! weighs as much, or an old run would get a better verdict than it had.

use std::collections::{BTreeMap, BTreeSet};

use crate::{EventKind, EventRef, Events, MicroOp, Process, Value, is_read, is_update};

/// Migrates version 1, which is any history without a version. Only the observer's events differ,
/// and only those of 554f3b77.
pub(crate) fn to_version_2(events: &mut Events) {
    let observer = Process::observer();
    if !events.processes().contains(&observer) {
        return;
    }
    for position in 0..events.len() {
        let event = events.at(position);
        if *event.process != observer {
            continue;
        }
        match event.f.as_str() {
            "finding" => events.change(position, |event| event.f = "check-result".into()),
            "command" => events.change(position, |event| give_problems_a_kind(&mut event.value)),
            "planned" => {
                if let Some(planned) = without_random_crashes(event.value, events) {
                    events.change(position, |event| event.value = planned);
                }
            }
            _ => {}
        }
    }
}

/// `{"undecided": REASON}` has become `{"undecided": [KIND, REASON]}`.
fn give_problems_a_kind(command: &mut Value) {
    let Some(problems) = command.get("problems").and_then(Value::as_sequence) else { return };
    let migrate = |problem: &Value| match problem.get("undecided") {
        Some(reason @ Value::String(_)) => {
            let with_kind = Value::vector(vec![Value::string("incomplete"), reason.clone()]);
            with_field(problem, "undecided", with_kind)
        }
        Some(_) | None => problem.clone(),
    };
    let problems = Value::Vector(problems.iter().map(migrate).collect());
    *command = with_field(command, "problems", problems);
}

/// `random-crashes` listed the crashes whose times Labrys had chosen. If a run had no other faults,
/// and all were over before a write had succeeded, they had only delayed the start, and the run was
/// unknown. Such a plan now gets a required fault that was left out.
fn without_random_crashes(planned: &Value, events: &Events) -> Option<Value> {
    let crashes = planned.get("random-crashes")?.as_sequence()?;
    let mut requested = planned.get("faults")?.as_sequence()?.to_vec();
    let required =
        requested.iter().find(|faults| faults.get("is-required") == Some(&Value::Bool(true)));
    if let Some(name) = required.and_then(|faults| faults.get("name")).cloned()
        && let Some((written_ns, f)) = first_write(events)
        && are_only_faults_and_over(crashes, written_ns, events)
    {
        let reason = format!("it was over before any `{f}` had succeeded");
        requested.push(Value::fields([
            ("name", name),
            ("ids", Value::vector(Vec::new())),
            ("is-required", Value::Bool(true)),
            ("left-out", Value::string(reason)),
        ]));
    }
    let planned = with_field(planned, "faults", Value::vector(requested));
    let planned = with_field(&planned, "are-random", Value::Bool(true));
    Some(without_field(&planned, "random-crashes"))
}

/// Returns whether some faults were applied, all of them are among `ids`, and all had begun to be
/// undone before `deadline_ns`.
fn are_only_faults_and_over(ids: &[Value], deadline_ns: u64, events: &Events) -> bool {
    let nemesis = Process::nemesis();
    let mut applied = BTreeSet::new();
    let mut over = BTreeSet::new();
    for event in events.iter().filter(|event| *event.process == nemesis && event.error().is_none())
    {
        let text = |field| event.value.get(field).and_then(Value::as_text);
        let Some(id) = event.value.get("fault") else { continue };
        if text("action") == Some("apply") && text("phase") != Some("invoke") {
            applied.insert(id.as_int());
        }
        if text("action") == Some("undo") && event.time_ns < deadline_ns && ids.contains(id) {
            over.insert(id.as_int());
        }
    }
    !applied.is_empty() && applied.is_subset(&over)
}

/// Returns the end and the function of the first successful write, as 554f3b77 found it. In a
/// workload with names of its own, any function may be the one that writes.
fn first_write(events: &Events) -> Option<(u64, &str)> {
    let successes =
        || events.iter().filter(|event| event.process.is_client() && event.kind == EventKind::Ok);
    if let Some(write) = successes().find(|event| is_known_write(*event)) {
        return Some((write.time_ns, write.f));
    }
    let observer = Process::observer();
    let is_recovery = |event: EventRef<'_>| *event.process == observer && event.f == "recovery";
    let main_phase = events.iter().take_while(|event| !is_recovery(*event));
    let functions: BTreeSet<&str> = main_phase.map(|event| event.f.as_str()).collect();
    let mut firsts_ns: BTreeMap<&str, u64> = BTreeMap::new();
    for success in successes().filter(|event| functions.contains(event.f.as_str())) {
        firsts_ns.entry(success.f).or_insert(success.time_ns);
    }
    // A read counts only if nothing else has succeeded.
    let (f, end_ns) = firsts_ns.into_iter().max_by_key(|(f, end_ns)| (!is_read(f), *end_ns))?;
    Some((end_ns, f))
}

fn is_known_write(success: EventRef<'_>) -> bool {
    match success.f.as_str() {
        "txn" => MicroOp::all_in(success.value).any(|step| step.f != "r"),
        "acquire" | "create" => true,
        // On an empty store, these leave nothing to lose.
        "delete" | "release" => false,
        f => is_update(f.trim_end_matches("-and-get")),
    }
}

fn with_field(map: &Value, name: &str, value: Value) -> Value {
    Value::Map(other_fields(map, name).chain([(Value::string(name), value)]).collect())
}

fn without_field(map: &Value, name: &str) -> Value {
    Value::Map(other_fields(map, name).collect())
}

fn other_fields<'a>(map: &'a Value, name: &'a str) -> impl Iterator<Item = (Value, Value)> + 'a {
    let fields: &[(Value, Value)] = if let Value::Map(fields) = map { fields } else { &[] };
    fields.iter().filter(move |(key, _)| key.as_name() != Some(name)).cloned()
}
