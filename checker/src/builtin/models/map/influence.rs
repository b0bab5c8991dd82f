//! What a crashed call on a map can mean to a later call.

use labrys_history::Value;

use super::MapStep;
use crate::builtin::models::RegisterCall;
use crate::types::model::Influence;

/// See [`crate::Model::influence`]. A write is observed only by a call that finds its value.
pub(super) fn influence(crashed: &[MapStep], later: &[MapStep]) -> Influence {
    let mut cannot_follow = false;
    let mut overwrites_all = true;
    for (position, step) in crashed.iter().enumerate() {
        if !changes(step)
            || crashed[position + 1..].iter().any(|next| next.key == step.key && changes(next))
        {
            continue;
        }
        match later.iter().find(|first| first.key == step.key).map(|first| &first.action) {
            None => overwrites_all = false,
            Some(RegisterCall::Write(_)) => {}
            Some(RegisterCall::Read(found) | RegisterCall::Cas { expected: found, .. }) => {
                if written(step).is_none_or(|written| written == found) {
                    return Influence::Observed;
                }
                cannot_follow = true;
            }
            Some(RegisterCall::Append(_) | RegisterCall::CasUnequal(_)) => {
                return Influence::Observed;
            }
        }
    }
    let conflicts =
        later.iter().any(|step| changes(step) && crashed.iter().any(|other| other.key == step.key));
    if cannot_follow || overwrites_all || !conflicts {
        Influence::Nothing
    } else {
        Influence::Order
    }
}

fn changes(step: &MapStep) -> bool {
    !step.action.role().is_pure()
}

/// Returns the value that a step leaves, unless that depends on the previous one.
fn written(step: &MapStep) -> Option<&Value> {
    match &step.action {
        RegisterCall::Write(value) | RegisterCall::Cas { new: value, .. } => Some(value),
        RegisterCall::Append(_) | RegisterCall::Read(_) | RegisterCall::CasUnequal(_) => None,
    }
}
