//! Checkers of observer events about the nodes and their recovery. [`crate::observer`] defines the
//! events.

use std::collections::BTreeMap;

use labrys_history::History;
use labrys_history::faults::{Family, RecordedFault};
use labrys_sort::SharedSort as _;

use super::{crash, verdict};
use crate::support::slug::slug;
use crate::support::spans::{merged, overlaps};
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::observer::{
    AT_REST, Observation, applied_faults, first_host_lost, groups, observations, well_formed,
};
use crate::types::verdict::{Anomaly, CheckVerdict, Evidence, UnknownKind, Validity};

/// A checker that is a stateless function of observer events.
#[derive(Clone, Copy, Debug)]
pub struct Observed {
    pub(super) name: &'static str,
    pub(super) check: fn(&History, &str) -> Result<CheckVerdict, CheckError>,
}

impl Checker for Observed {
    fn name(&self) -> &str {
        self.name
    }

    fn check(&self, history: &History, _: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        (self.check)(history, self.name)
    }
}

/// Election safety, "at most one leader can be elected in a given term" (Ongaro and Ousterhout, "In
/// search of an understandable consensus algorithm", USENIX ATC 2014, figure 3).
pub const ONE_LEADER_PER_TERM: Observed =
    Observed { name: "one-leader-per-term", check: one_leader_per_term };

/// State machine safety (figure 3 of the Raft paper): replicas that have applied the log up to the
/// same index are in the same state.
pub const REPLICAS_AGREE: Observed = Observed { name: "replicas-agree", check: replicas_agree };

/// A node's process exits only when the harness stops it, or, if it has a restart policy, while a
/// fault explains that.
///
/// A crash is *invalid*. An exit that the harness attributes to the environment (a full disk, an
/// external `kill -9`) is *unknown*; see [`environment_exit`].
pub const NO_CRASHES: Observed = Observed { name: "no-crashes", check: no_crashes };

/// No node reports a violation of its own invariants.
pub const NODE_INVARIANTS: Observed = Observed { name: "node-invariants", check: node_invariants };

/// The system recovers once all faults are undone. If it does not, its final state cannot be
/// observed, and the verdict is *unknown*. If it recovers and then fails a requested liveness
/// check, the verdict is *invalid*.
pub const RECOVERY: Observed = Observed { name: "recovery", check: recovery };

/// One node's report: its group with a term or log index; the leader or digest that it reported, on
/// which all nodes must agree; and a description for messages.
type Claim<'a> = ((Option<&'a String>, u64), String, String);

fn one_leader_per_term(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let groups = groups(history);
    let mut seen = Vec::new();
    for (event, observation) in well_formed(history)? {
        if let Observation::Leader { node, term } = observation {
            seen.push((event.index, ((groups.get(&node), term), node.clone(), node)));
        }
    }
    Ok(check_agreement(name, Anomaly::TwoLeaders, seen, |term, nodes| {
        format!("term {term} had {} leaders: {}", nodes.len(), nodes.join(", "))
    }))
}

fn replicas_agree(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let groups = groups(history);
    let mut seen = Vec::new();
    for (event, observation) in well_formed(history)? {
        if let Observation::Digest { node, applied, digest } = observation {
            let state = format!("{node} has {digest}");
            seen.push((event.index, ((groups.get(&node), applied), digest, state)));
        }
    }
    Ok(check_agreement(name, Anomaly::DivergingReplicas, seen, |index, states| {
        let when =
            if index == AT_REST { "at rest".to_owned() } else { format!("at index {index}") };
        format!("replicas differ {when}: {}", states.join(", "))
    }))
}

/// Reports each term or index that has conflicting values, in ascending order.
fn check_agreement(
    checker: &str,
    anomaly: Anomaly,
    mut seen: Vec<(u64, Claim<'_>)>,
    describe: fn(u64, &[&str]) -> String,
) -> CheckVerdict {
    seen.shared_sort_by_key(|(_, (number, ..))| *number);
    let mut violations = Vec::new();
    for equal in seen.chunk_by(|(_, a), (_, b)| a.0 == b.0) {
        let mut first: Vec<&(u64, Claim<'_>)> = Vec::new();
        for one in equal {
            if first.iter().all(|other| other.1.1 != one.1.1) {
                first.push(one);
            }
        }
        if first.len() > 1 {
            let descriptions: Vec<&str> =
                first.iter().map(|(_, (.., description))| description.as_str()).collect();
            let what = describe(first[0].1.0.1, &descriptions);
            violations.push(Evidence::broken(
                anomaly,
                what,
                first.iter().map(|(event, _)| *event).collect(),
            ));
        }
    }
    verdict(checker, vec![("events", seen.len().into())], violations)
}

/// Returns the periods in which a fault can explain an exit: while it acts, and then until the
/// system should have recovered.
fn aftermaths_ns(history: &History, counts: fn(&RecordedFault) -> bool) -> Vec<(u64, u64)> {
    const FAILOVERS: u64 = 5;
    let recovery_ms = observations(history).find_map(|(_, seen)| {
        let Observation::Planned(planned) = seen else { return None };
        Some(planned.failover_ms.saturating_mul(FAILOVERS).saturating_add(planned.start_ms))
    });
    let recovery_ns = recovery_ms.unwrap_or(0).saturating_mul(1_000_000);
    let effective = applied_faults(history).into_iter().filter(counts);
    let active =
        effective.filter_map(|fault| fault.active_ns(fault.undone_ns.unwrap_or(u64::MAX)).pop());
    // A peer that backs off exponentially may learn of a broken connection as late as the fault has
    // lasted.
    let extended = active.map(|(from_ns, to_ns)| {
        (from_ns, to_ns.saturating_add(to_ns.saturating_sub(from_ns)).saturating_add(recovery_ns))
    });
    merged(extended.collect())
}

fn no_crashes(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let mut events = 0_u64;
    let mut crashed = Vec::new();
    let mut restarts = BTreeMap::<String, u64>::new();
    let aftermaths = aftermaths_ns(history, |fault| fault.took_effect == Some(true));
    // An effect may show only when its fault is undone, and a partition that leaks can still have
    // dropped most packets.
    let doubtful = aftermaths_ns(history, |fault| {
        fault.undone_ns.is_none() || fault.family == Family::Partition
    });
    let [lost_ns, absent_ns] = [true, false].map(|only_final| {
        first_host_lost(history, only_final).map_or(u64::MAX, |(time_ns, _)| time_ns)
    });
    let mut doubt = None;
    let mut last_exits_ns = BTreeMap::new();
    for (event, observation) in well_formed(history)? {
        events += u64::from(matches!(observation, Observation::Exit { .. }));
        let Observation::Exit {
            node,
            status,
            expected: false,
            environment: None,
            log,
            log_file,
            is_restarted,
            ..
        } = observation
        else {
            continue;
        };
        let may_be_explained = is_restarted && !status.is_trap();
        let is_explained_by = |periods: &[(u64, u64)]| {
            may_be_explained && overlaps((event.time_ns, event.time_ns), periods)
        };
        // A process that has lived through a fault may notice a broken connection only when it next
        // uses it.
        let began_ns = last_exits_ns.insert(node.clone(), event.time_ns).unwrap_or(0);
        let has_survived =
            aftermaths.iter().any(|(from_ns, _)| (began_ns..=event.time_ns).contains(from_ns));
        if is_explained_by(&aftermaths) {
            *restarts.entry(node).or_default() += 1;
        } else if is_explained_by(&doubtful) {
            doubt.get_or_insert(format!(
                "{node} exited ({status}) during a fault whose effect was not confirmed"
            ));
        } else if event.time_ns >= lost_ns || is_restarted && event.time_ns >= absent_ns {
            doubt.get_or_insert(format!("{node} exited ({status}) after a machine was lost"));
        } else if may_be_explained && has_survived {
            doubt.get_or_insert(format!(
                "{node} exited ({status}) long after a fault, and was restarted. If it needs so \
                 long to notice one, raise --failover-time"
            ));
        } else {
            crashed.push(crash::evidence(&node, &status, &log, log_file.as_deref(), event.index));
        }
    }
    let mut verdict = verdict(name, vec![("events", events.into())], crashed);
    if verdict.validity == Validity::Valid && !restarts.is_empty() {
        let counts: Vec<_> =
            restarts.iter().map(|(node, count)| format!("{node} {count} ×")).collect();
        verdict.reason = format!("exited during faults and was restarted: {}", counts.join(", "));
    }
    let doubt = match doubt {
        Some(reason) => Some((UnknownKind::Suspect, reason)),
        None => environment_exit(history).map(|reason| (UnknownKind::Disturbed, reason)),
    };
    if verdict.validity == Validity::Valid
        && let Some((kind, reason)) = doubt
    {
        (verdict.validity, verdict.reason) = (Validity::Unknown(kind), reason);
    }
    Ok(verdict)
}

/// Describes the first exit of a node that the environment caused, if there is one.
#[must_use]
pub fn environment_exit(history: &History) -> Option<String> {
    observations(history).find_map(|(_, seen)| {
        let Observation::Exit {
            node,
            status,
            expected: false,
            environment: Some(why),
            log,
            log_file,
            ..
        } = seen
        else {
            return None;
        };
        let log_file = log_file.as_deref().unwrap_or("its log");
        let from_log = crash::last_words(&log)
            .map(|line| format!("; {log_file} says: {line}"))
            .unwrap_or_default();
        Some(format!("{node} exited because of its environment ({status}: {why}){from_log}"))
    })
}

fn node_invariants(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let mut violations = Vec::new();
    for (event, observation) in well_formed(history)? {
        if let Observation::Invariant { node, what, line, name, .. } = observation {
            let name = name.or_else(|| Some(slug(&what))).filter(|name| !name.is_empty());
            let place = line.map(|line| format!(" (line {line} of its log)")).unwrap_or_default();
            let what = format!("{node} says: {what}{place}");
            violations.push(Evidence::named(
                Anomaly::BrokenInvariant,
                name,
                what,
                vec![event.index],
            ));
        }
    }
    Ok(verdict(name, vec![("events", violations.len().into())], violations))
}

fn recovery(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let mut events = 0_u64;
    let mut recovery_ms = None;
    let mut failure = None;
    let mut liveness = None;
    for (event, observation) in well_formed(history)? {
        if let Observation::Recovery { recovered, what, after_ms } = observation {
            events += 1;
            recovery_ms = after_ms;
            if !recovered {
                failure.get_or_insert(what);
            }
        } else if let Observation::Liveness { passed, what } = observation {
            liveness.get_or_insert((passed, what, event.index));
        }
    }
    let mut statistics = vec![("events", events.into())];
    if let Some(ms) = recovery_ms {
        statistics.push(("recovery_ms", ms.into()));
    }
    let (validity, reason) = match (failure, liveness) {
        (Some(what), _) => (Validity::Unknown(UnknownKind::NotRecovered), what),
        (None, None) => (Validity::Valid, String::new()),
        (None, Some((true, what, _))) => (Validity::Valid, what),
        (None, Some((false, what, _))) if first_host_lost(history, false).is_some() => (
            Validity::Unknown(UnknownKind::Suspect),
            format!("{what}, but a machine had been unreachable"),
        ),
        (None, Some((false, what, event))) => {
            let violation = Evidence::broken(Anomaly::NoRecovery, what, vec![event]);
            return Ok(verdict(name, statistics, vec![violation]));
        }
    };
    Ok(CheckVerdict::new(name, validity, reason, statistics))
}
