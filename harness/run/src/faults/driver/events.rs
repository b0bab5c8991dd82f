//! The events with which the history records the steps of a fault.

use labrys_faults::types::{Effect, Fault, FaultReport, Nodes};
use labrys_history::faults::{Action, FaultEvent, Phase};
use labrys_history::{Draft, EventKind, Process};
use labrys_workloads::Op;

use super::Active;

impl Active {
    /// Adds to the first event of a step what tells a fault of the user's from others.
    pub(super) fn introduced(&self, mut invocation: FaultEvent) -> FaultEvent {
        if let Fault::Own { name, .. } = &self.injected.resolved {
            invocation.details.name = Some(name.clone());
        }
        invocation.details.within = self.within;
        invocation
    }

    /// Returns the last event of a step, which has ended with a report if any, or else an error.
    pub(super) fn completion(
        &self,
        action: Action,
        end: Result<Option<&FaultReport>, String>,
    ) -> FaultEvent {
        let report = end.as_ref().ok().copied().flatten();
        let mut event = describe(self.injected.id, action, &self.shown(), report);
        if self.is_partial {
            // The history has its steps as faults of their own, each with its effect.
            event.details.took_effect = Some(false);
        }
        FaultEvent { error: end.err(), ..self.introduced(event) }
    }
}

/// Returns the event that an operation of the generator stands for.
pub(super) fn draft_of(op: &Op) -> Draft {
    Draft::new(Process::nemesis(), EventKind::Info, op.f.clone(), op.value.clone())
}

/// Returns the event of a completed step.
pub fn describe(
    id: u64,
    action: Action,
    resolved: &Fault<Nodes>,
    report: Option<&FaultReport>,
) -> FaultEvent {
    let mut event = FaultEvent::new(id, action, Phase::Complete, resolved.family());
    let details = &mut event.details;
    if resolved.name() != resolved.family().name() {
        details.name = Some(resolved.name().to_owned());
    }
    details.what = resolved.to_string();
    details.nodes = resolved.nodes().into_iter().map(str::to_owned).collect();
    if let (Fault::Partition(cut), Action::Apply) = (resolved, action) {
        details.cut = cut.links.iter().map(|link| (link.from.clone(), link.to.clone())).collect();
    }
    let Some(FaultReport { evidence, .. }) = report else { return event };
    details.took_effect = Some(evidence.took_effect);
    details.evidence = evidence.to_string();
    details.has_restarted = matches!(resolved, Fault::IoPoint { restart_after_ms: Some(_), .. });
    for seen in &evidence.details {
        let on_node = |text: &String| (seen.node.clone(), text.clone());
        if let Effect::UnsyncedLost { lost, .. } = &seen.effect {
            details.lost_files.extend(lost.files.iter().map(on_node));
            details.discarded.extend(lost.discarded.iter().map(on_node));
        } else if let Effect::CommandAccepted { output, .. } = &seen.effect
            && !output.is_empty()
        {
            details.output.push(on_node(output));
        }
    }
    event
}
