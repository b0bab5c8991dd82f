//! The account of what a run tested ([`Coverage`]), computed from its history.
//!
//! A run that shows no violation is valid only if its account has no [decisive
//! gap](Gap::is_decisive). That requires:
//!
//! - After the last fault, every kind of operation works again, and the final reads follow
//!   (`operations`, `keys`).
//! - No function was only ever rejected, and no reply was unreadable (`operations`).
//! - The system was not down for many failover times while no fault was active (`down`).
//! - Each fault that the user named took effect, and disk faults reached the data (`faults`).
//! - The user's own checkers object when the results are scrambled (`scramble`).
//! - The harness has recorded no [`Observation::NotTested`].
//!
//! Only a history with an [`Observation::Planned`] has an account. Other tools' histories are not
//! held to these conditions.

mod down;
mod earlier;
mod faults;
mod keys;
mod operations;
mod run;
mod scramble;

use std::collections::BTreeMap;
use std::sync::Arc;

use labrys_history::History;
use labrys_sort::SharedSort as _;
use rustc_hash::FxHashSet;

use self::run::Run;
pub use self::run::keys_of;
use super::availability::Service;
use super::invariants::{ONE_LEADER_PER_TERM, REPLICAS_AGREE};
use super::nodes::leaders;
pub use crate::types::account::{
    Attempts, Coverage, ExcusedError, FaultCoverage, FunctionCoverage, Gap, LatePass, Missed,
    Tally, TrialCoverage,
};
use crate::types::checker::{Checker, Context};
use crate::types::earlier::Earlier;
use crate::types::observer::{Observation, groups, observations};
pub use crate::types::outage_table::{LongestOutage, OutageRow, OutageTable};
use crate::types::verdict::{CheckVerdict, UnknownKind, Verdict};

/// The name of the check that fails if a run has a decisive gap.
pub const NAME: &str = "coverage";

/// Returns whether `history` has an account.
pub(crate) fn applies_to(history: &History) -> bool {
    observations(history).any(|(_, seen)| matches!(seen, Observation::Planned(_)))
}

/// Returns whether `history` is that of a run which did not get all the final reads of its
/// workload.
#[must_use]
pub fn lacks_final_reads(history: &History) -> bool {
    Run::of(history).is_some_and(|run| {
        !run.observations.contains(&Observation::RunEnded)
            || operations::final_reads(&run).is_some_and(|gap| gap.is_decisive())
    })
}

/// Returns whether some [`Observation::ImpliedFaults`] of a run, which need not have ended, have
/// tested nothing.
#[must_use]
pub fn has_faults_in_vain(history: &History) -> bool {
    Run::of(history).is_some_and(|run| !faults::gaps_of_implied(&run).is_empty())
}

/// Returns the account of a run, or `None` if Labrys did not record `history`. O(n log n) for n
/// operations.
#[must_use]
pub fn of(history: &History) -> Option<Coverage> {
    of_part(history, None)
}

/// Like [`of`], with the operations of `earlier` parts.
pub(crate) fn of_part(history: &History, earlier: Option<&Earlier>) -> Option<Coverage> {
    let run = Run::of(history)?;
    let before = earlier.and_then(|earlier| earlier.coverage.as_ref());
    let functions = earlier::functions(before, operations::tallies(&run), &run);
    let mut gaps = operations::gaps(&run, &functions);
    let on_key = keys::gap(&run);
    // Retrying such a key in the final phase is no outage.
    let retries_ms = if on_key.is_some() {
        run.recovery.map(|recovery| recovery.time_ns / 1_000_000)
    } else {
        None
    };
    let is_retrying = |gap: &Gap| {
        let Gap::Down { from_ms, .. } = gap else { return false };
        retries_ms.is_some_and(|ms| *from_ms >= ms)
    };
    gaps.extend(on_key);
    let works_again = !gaps.iter().any(Gap::is_decisive);
    gaps.extend(down::gaps(&run).into_iter().filter(|gap| !is_retrying(gap)));
    for seen in &run.observations {
        if let Observation::NotTested(reason) = seen {
            gaps.push(Gap::NotTested { reason: reason.clone() });
        }
    }
    gaps.extend(faults::gaps(&run));
    let unknown = run.operations.iter().filter(|operation| operation.is_unknown());
    let service = Service::of(history, &run.operations, earlier);
    let mut coverage = Coverage {
        longest_outage: service.longest(),
        outages: service.table(),
        functions,
        faults: faults::tallies(&run),
        recovery_ms: if works_again { down::recovery_ms(&run) } else { None },
        leader_changes: leader_changes(history),
        unknown_outcomes: unknown.count() as u64,
        excused_errors: super::invariants::excused_errors(history),
        trials: run.planned.trials.clone(),
        growth: super::usage::growth(history),
        gaps,
        ..Coverage::default()
    };
    if let Some(before) = before {
        earlier::add(before, &mut coverage);
    }
    for seen in &run.observations {
        if let Observation::RetriedWrites(count) = seen {
            coverage.retried_writes.get_or_insert(*count);
        }
        if let Observation::NotSimulated(features) = seen {
            coverage.not_simulated.clone_from(features);
        }
        if let Observation::LatePass(pass) = seen {
            coverage.late_passes.push(pass.clone());
        }
    }
    coverage.gaps.extend(missed_situations(&run, &coverage));
    coverage.gaps.shared_sort_by_key(|gap| (!gap.is_decisive(), !fails_a_series(gap)));
    Some(coverage)
}

/// Adds the account of a run to the verdict of all other checks. `satisfied` are the user's own
/// checkers, if they have found nothing. Does nothing for other histories.
pub(crate) fn add_to(
    verdict: &mut Verdict,
    history: &History,
    satisfied: &[Arc<dyn Checker>],
    context: &Context<'_>,
) {
    let Some(mut coverage) = of_part(history, context.earlier) else { return };
    if verdict.spec.allow_vacuous {
        coverage.gaps.retain(|gap| !matches!(gap, Gap::NeverSucceeded { .. }));
    }
    // The user's own limit replaces the one that follows from the failover time.
    if verdict.spec.availability.max_outage_ms.is_some() {
        coverage.gaps.retain(|gap| !matches!(gap, Gap::Down { .. }));
    }
    if !coverage.gaps.iter().any(fails_a_series) {
        let blind = satisfied.iter().filter(|checker| {
            !checker.judges_timing() && !scramble::objects(&***checker, history, context)
        });
        coverage.gaps.splice(
            ..0,
            blind.map(|checker| Gap::BlindChecker { checker: checker.name().to_owned() }),
        );
    }
    coverage.gaps.extend(verdict.not_checked.drain(..).map(|what| Gap::NotChecked { what }));
    coverage.gaps.extend(hidden_node_state(history, verdict));
    let are_random = observations(history)
        .any(|(_, seen)| matches!(seen, Observation::Planned(planned) if planned.are_random));
    let doubt = coverage.gaps.iter().find_map(|gap| match gap.unknown_kind()? {
        // Another seed would not improve the user's own schedule.
        UnknownKind::FaultMissed if !are_random => {
            Some((UnknownKind::NothingTested, gap.to_string()))
        }
        kind => Some((kind, gap.to_string())),
    });
    let check = CheckVerdict::unknown_if(NAME, doubt);
    verdict.validity = verdict.validity.max(check.validity);
    verdict.checks.push(check);
    verdict.coverage = Some(coverage);
}

fn hidden_node_state(history: &History, verdict: &Verdict) -> Option<Gap> {
    let of_nodes = [ONE_LEADER_PER_TERM, REPLICAS_AGREE];
    let missing = of_nodes
        .iter()
        .map(|checker| checker.name())
        .filter(|name| !verdict.checks.iter().any(|check| check.checker == *name));
    let missing: Vec<&str> = missing.collect();
    let is_black_box = verdict.spec.run.as_ref().is_some_and(|run| run.is_black_box);
    let why = if is_black_box {
        "the nodes are checked as black boxes"
    } else if missing == [ONE_LEADER_PER_TERM.name()] {
        "this system's client does not report each node's election term"
    } else {
        "this system's client reports no election terms, and no `digest` of the nodes' data was \
         compared"
    };
    let has_leader = observations(history)
        .any(|(_, seen)| matches!(seen, Observation::Leader { .. } | Observation::Primary { .. }));
    let what = format!("{}, because {why}", missing.join(", "));
    (!missing.is_empty() && has_leader).then_some(Gap::HiddenState { what })
}

fn fails_a_series(gap: &Gap) -> bool {
    gap.unknown_kind().is_some_and(|kind| kind != UnknownKind::FaultMissed)
}

/// Counts the leaders that follow an earlier one of the same group.
fn leader_changes(history: &History) -> Option<u64> {
    let groups = groups(history);
    let leaders = leaders(history);
    let led_groups: FxHashSet<_> = leaders.iter().map(|leader| groups.get(&leader.node)).collect();
    (!leaders.is_empty()).then(|| (leaders.len() - led_groups.len()) as u64)
}

/// Returns the situations that expose many bugs and did not occur.
fn missed_situations(run: &Run<'_>, coverage: &Coverage) -> Vec<Gap> {
    let mut gaps = Vec::new();
    if !run.faults.is_empty() && coverage.leader_changes == Some(0) {
        gaps.push(Gap::NoLeaderChange);
    }
    if !run.faults.is_empty() && !run.operations.is_empty() {
        if coverage.unknown_outcomes == 0 {
            gaps.push(Gap::NoUnknownOutcome);
        }
        if coverage.retried_writes == Some(0) {
            gaps.push(Gap::NoRetriedWrite);
        }
    }
    if run.observations.contains(&Observation::Attached { watches_processes: false }) {
        gaps.push(Gap::NotChecked {
            what: "crashes of the nodes (add `process` to hosts.toml)".to_owned(),
        });
    }
    let mut is_reached: BTreeMap<&String, bool> = BTreeMap::new();
    for seen in &run.observations {
        if let Observation::State { name, count, .. } = seen {
            *is_reached.entry(name).or_default() |= *count > 0;
        }
    }
    let states: Vec<String> = is_reached
        .into_iter()
        .filter(|(_, is_reached)| !is_reached)
        .map(|(name, _)| name.clone())
        .collect();
    if !states.is_empty() {
        gaps.push(Gap::StatesNotReached { states });
    }
    gaps
}
