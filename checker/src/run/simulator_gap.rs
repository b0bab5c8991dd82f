//! Withdraws the violations that the harness has traced to a call which the simulator refused.

use labrys_history::History;

use crate::types::observer::{Observation, observations};
use crate::types::verdict::{CheckVerdict, UnknownKind, Validity, Verdict};
use crate::types::violation::ViolationId;

/// Makes each check unknown whose violations are all listed by an [`Observation::SimulatorGap`].
pub(crate) fn excuse(verdict: &mut Verdict, history: &History) {
    for (_, seen) in observations(history) {
        let Observation::SimulatorGap { violations, calls } = seen else { continue };
        for check in verdict.checks.iter_mut().filter(|it| it.validity == Validity::Invalid) {
            if !has_only(check, &violations) {
                continue;
            }
            let reason = format!(
                "the simulator refused {}, and may be to blame: other seeds fail alike, but real \
                 nodes pass. Use `labrys test` instead. The failure: {}",
                calls.join(", "),
                check.reason
            );
            let doubt = Some((UnknownKind::Suspect, reason));
            *check = CheckVerdict::unknown_if(&check.checker, doubt);
        }
        verdict.validity = Verdict::worst(&verdict.checks);
    }
}

fn has_only(check: &CheckVerdict, listed: &[ViolationId]) -> bool {
    if check.violations().next().is_none() {
        return listed.contains(&ViolationId::of_checker(&check.checker));
    }
    check.violations().all(|evidence| listed.contains(&ViolationId::of_evidence(check, evidence)))
}
