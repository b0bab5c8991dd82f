//! What a worker says about a result that does not fit into a message.

use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_checker::violation::Violation;
use labrys_recorded::result::{InCampaign, RunResult, SweepProgress, UndecidedCheck};

use super::QueuedRun;
use super::waivers::{WHOLE_RESULT, covering};

/// Short enough for an excerpt to take a few kilobytes.
const MAX_TEXT_CHARS: usize = 500;

/// Returns a small result that stands in for `whole`, in case that does not arrive. It has one of
/// the violations, a new one if there is any, and it never passes a gate.
pub(super) fn excerpt(whole: &RunResult, run: &QueuedRun) -> RunResult {
    const REASON: &str = "the worker's result was too large for a message, and only its beginning \
        has arrived. Raise `max_payload` of the NATS server, or run this campaign without the \
        queue";
    let cut = |text: &str| text.chars().take(MAX_TEXT_CHARS).collect::<String>();
    let is_waived =
        |violation: &&Violation| covering(&run.known, &run.campaign, &violation.id).is_some();
    let is_on_real_nodes = whole.in_campaign.is_on_real_nodes;
    let sweep = whole.in_campaign.sweep.as_ref().map(|sweep| SweepProgress {
        excused_errors: Vec::new(),
        late_passes: Vec::new(),
        ..*sweep
    });
    let mut excerpt = RunResult {
        seed: whole.seed,
        run_directory: whole.run_directory.clone(),
        in_campaign: InCampaign { is_on_real_nodes, sweep, ..InCampaign::default() },
        ..RunResult::default()
    };
    // A waived violation is left out, since its name might be cut and then count as new.
    if let Some(violation) = whole.violates.iter().find(|violation| !is_waived(violation)) {
        let mut id = violation.id.clone();
        id.name = id.name.as_deref().map(cut);
        excerpt.validity = Some(Validity::Invalid);
        excerpt.violates.push(Violation { id, message: cut(&violation.message) });
        excerpt.undecided.push(UndecidedCheck::new(WHOLE_RESULT, UnknownKind::Limit, REASON));
    } else {
        excerpt.validity = Some(Validity::Unknown(UnknownKind::Limit));
        excerpt.reason = REASON.to_owned();
    }
    excerpt
}
