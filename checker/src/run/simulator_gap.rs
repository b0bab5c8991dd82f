//! Withdraws the violations that the harness has traced to the simulator: to a call that it
//! refused, or to its date.

use labrys_history::History;

use crate::types::observer::{Observation, observations};
use crate::types::verdict::{CheckVerdict, UnknownKind, Validity, Verdict};
use crate::types::violation::ViolationId;

/// Makes each check unknown whose violations are all listed by an [`Observation::SimulatorGap`] or
/// an [`Observation::WrongDate`].
pub(crate) fn excuse(verdict: &mut Verdict, history: &History) {
    for (_, seen) in observations(history) {
        let Some((violations, excuse)) = excuse_of(seen) else { continue };
        for check in verdict.checks.iter_mut().filter(|it| it.validity == Validity::Invalid) {
            if !has_only(check, &violations) {
                continue;
            }
            let reason = format!("{excuse}. The failure: {}", check.reason);
            let doubt = Some((UnknownKind::Suspect, reason));
            *check = CheckVerdict::unknown_if(&check.checker, doubt);
        }
        verdict.validity = Verdict::worst(&verdict.checks);
    }
}

/// Returns the violations that an observation withdraws, and why.
fn excuse_of(observation: Observation) -> Option<(Vec<ViolationId>, String)> {
    match observation {
        Observation::SimulatorGap { violations, calls } => {
            let excuse = format!(
                "the simulator refused {}, and may be to blame: other seeds fail alike, but real \
                 nodes pass. Use `labrys test` instead",
                calls.join(", ")
            );
            Some((violations, excuse))
        }
        Observation::WrongDate { violations, date } => {
            let excuse = format!(
                "the simulated date, {date}, may be to blame: other seeds fail alike, but pass \
                 with today's date. For certificates that were made outside the run, set \
                 `date = \"tomorrow\"` in the campaign, the test or the description's `defaults`"
            );
            Some((violations, excuse))
        }
        _ => None,
    }
}

fn has_only(check: &CheckVerdict, listed: &[ViolationId]) -> bool {
    if check.violations().next().is_none() {
        return listed.contains(&ViolationId::of_checker(&check.checker));
    }
    check.violations().all(|evidence| listed.contains(&ViolationId::of_evidence(check, evidence)))
}
