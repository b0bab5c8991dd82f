//! Jepsen's conventions for the events of a nemesis, which have no ids, actions or phases.
//!
//! A function is a verb, perhaps with an object, as in `start-partition` or `kill-db`. `stop` ends
//! a `start`, `resume` ends a `pause`, and `start` ends a `kill`. Any other function is a fault
//! without a duration.

use std::collections::BTreeSet;

use super::event::{Action, FaultEvent, Phase};
use super::family::Family;
use crate::{EventRef, History, Process, Value};

/// Returns the family of the fault with this name, ours or Jepsen's.
pub(super) fn family(name: &str) -> Family {
    match name {
        // Those of `jepsen.nemesis.time` and `jepsen.nemesis.combined`.
        "bump" | "strobe" | "reset" | "bump-clock" | "strobe-clock" | "reset-clock" => {
            Family::Clock
        }
        _ => Family::ALL.into_iter().find(|family| family.name() == name).unwrap_or(Family::Own),
    }
}

/// Splits a function into its verb and its object.
fn words(f: &str) -> (&str, &str) {
    f.split_once(['-', '_', ' ']).unwrap_or((f, ""))
}

/// What the other events of a history say about the meaning of the next one.
pub(super) struct Context<'h> {
    functions: BTreeSet<(&'h str, &'h str)>,
    /// The objects that were killed, and not started since.
    killed: BTreeSet<&'h str>,
    /// The function of the step in progress. Both events of a step look alike.
    invoked: Option<&'h str>,
}

impl<'h> Context<'h> {
    pub(super) fn of(history: &'h History) -> Context<'h> {
        let functions = history.named(Process::NEMESIS).map(|event| words(event.f)).collect();
        Context { functions, killed: BTreeSet::new(), invoked: None }
    }

    /// Adds what the next `event` says to `read`.
    pub(super) fn interpret(&mut self, event: EventRef<'h>, read: &mut FaultEvent) {
        let is_complete = self.invoked.take() == Some(event.f);
        if !is_complete {
            self.invoked = Some(event.f);
        }
        let (verb, object) = words(event.f);
        let has = |verb| self.functions.contains(&(verb, object));
        let is_restart = has("kill") && (!has("stop") || self.killed.contains(object));
        let named = |verb| event.f.replacen(words(event.f).0, verb, 1);
        let started = if object.is_empty() { "nemesis" } else { object };
        let (action, family, name) = match verb {
            // Where nothing ever ends them, the history does not say how long they have lasted.
            "kill" => (has("start").then_some(Action::Apply), Family::Kill, named("kill")),
            "pause" => (has("resume").then_some(Action::Apply), Family::Pause, named("pause")),
            "start" if is_restart => (Some(Action::Undo), Family::Kill, named("kill")),
            "resume" => (Some(Action::Undo), Family::Pause, named("pause")),
            "start" => (Some(Action::Apply), family(started), started.to_owned()),
            "stop" => (Some(Action::Undo), family(started), started.to_owned()),
            _ => (None, family(event.f), event.f.to_string()),
        };
        if verb == "kill" {
            self.killed.insert(object);
        } else if verb == "start" && is_complete {
            self.killed.remove(object);
        }
        read.action = action;
        read.phase = Some(if is_complete { Phase::Complete } else { Phase::Invoke });
        read.family = family;
        read.details.name = Some(name);
        if action == Some(Action::Undo) {
            return;
        }
        if read.details.what.is_empty() && !event.value.is_nil() {
            read.details.what = event.value.unquoted();
        }
        read.details.cut.extend(grudge(event.value));
        // The result of a kill or a pause has an entry for each of its nodes.
        if let Value::Map(results) = event.value
            && is_complete
            && matches!(family, Family::Kill | Family::Pause)
        {
            read.details.nodes = results.iter().map(|(node, _)| node.unquoted()).collect();
        }
    }
}

/// Returns the links of `[:isolated {receiver #{sender …}}]`, as (sender, receiver).
fn grudge(value: &Value) -> Vec<(String, String)> {
    let mut links = Vec::new();
    if let Some([tag, Value::Map(grudge)]) = value.as_sequence()
        && tag.as_text() == Some("isolated")
    {
        for (receiver, senders) in grudge.iter() {
            if let Value::Set(senders) | Value::Vector(senders) | Value::List(senders) = senders {
                links.extend(senders.iter().map(|sender| (sender.unquoted(), receiver.unquoted())));
            }
        }
    }
    links
}
