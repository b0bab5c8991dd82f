//! Jepsen's conventions for the events of a nemesis, which have no ids and no actions.

use super::event::{Action, FaultEvent};
use super::family::Family;
use crate::{Event, Value};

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

/// Adds what `event` says to `read`, and returns the name of the fault. A function that begins with
/// `start` applies a fault, and one that begins with `stop` undoes it.
pub(super) fn read<'e>(event: &'e Event, read: &mut FaultEvent) -> &'e str {
    if read.details.what.is_empty() && !event.value.is_nil() {
        read.details.what = event.value.unquoted();
    }
    read.details.cut.extend(grudge(&event.value));
    for (word, action) in [("start", Action::Apply), ("stop", Action::Undo)] {
        if let Some(rest) = event.f.strip_prefix(word) {
            read.action = Some(action);
            let name = rest.trim_start_matches(['-', '_', ' ']);
            return if name.is_empty() { "nemesis" } else { name };
        }
    }
    &event.f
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
