//! Notes on the consistency levels that were not requested: which ones hold, and which ones do not.

use labrys_checker::catalog::{self, ModelId};
use labrys_checker::declaration::{self, DataModel, Declaration, Property};
use labrys_checker::transactions::Isolation;
use labrys_checker::transactions::consistency::{Level, Levels};
use labrys_checker::transactions::sessions::{Guarantee, Sessions};
use labrys_checker::verdict::{
    Anomaly, CheckVerdict, Evidence, LevelsVerdict, UnknownKind, Validity, Verdict,
};
use labrys_checker::{CheckSpec, Context, Linearizable};
use labrys_history::History;
use labrys_search::budget::{Budget, Meter};

/// For a history with more events, the note on which weaker levels hold is omitted: it needs one
/// check per level, which would take longer than the verdict.
const MAX_EVENTS: usize = 50_000;

/// Returns sentences on the consistency levels that `verdict` was not about. The checks that they
/// need share `budget`.
#[must_use]
pub fn notes(history: &History, verdict: &Verdict, budget: Budget<'_>) -> Vec<String> {
    let find = |name: &str| verdict.checks.iter().find(|check| check.checker == name);
    let mut notes = Vec::new();
    if let Some(check) = find(Isolation::NAME) {
        notes.extend(on_isolation(check, &verdict.spec));
        notes.extend(satisfied_levels(history, check, &verdict.spec, budget));
    }
    if let Some(check) = find(Sessions::NAME).filter(|check| check.validity == Validity::Valid) {
        let stronger =
            check.levels.as_ref().filter(|levels| levels.satisfied != [levels.requested.as_str()]);
        notes.extend(
            stronger
                .and_then(|levels| joined(&levels.satisfied))
                .map(|holds| format!("the operations satisfy {holds}")),
        );
    }
    if find(Linearizable::NAME).is_some_and(|check| check.validity == Validity::Invalid) {
        notes.extend(satisfied_guarantees(history, &verdict.spec, budget));
        notes.extend(satisfied_workloads(verdict));
        notes.extend(converging(history, &verdict.spec, budget));
        notes.extend(held_at_first(history, verdict, budget));
    }
    notes
}

/// Names the workload checkers that hold although the model that implies them does not.
fn satisfied_workloads(verdict: &Verdict) -> impl Iterator<Item = String> {
    let holds = |weaker: &&Declaration| {
        let Property::Workload { implied_by: Some(model), .. } = weaker.property else {
            return false;
        };
        Some(model) == model_of(&verdict.spec)
            && verdict
                .checks
                .iter()
                .any(|check| check.checker == weaker.name && check.validity == Validity::Valid)
    };
    catalog::declarations().filter(holds).map(|Declaration { name, .. }| {
        format!(
            "the weaker check {name} found no violation. Use --model {name} if the system \
             promises only that, as with snapshot isolation"
        )
    })
}

/// Names the checker of convergence, if it finds no violation in a set or a counter that is not
/// linearizable. The operations do not show which was promised.
fn converging(history: &History, spec: &CheckSpec, budget: Budget<'_>) -> Option<String> {
    const WEAKER: [(ModelId, ModelId); 2] =
        [(ModelId::Set, ModelId::SetFull), (ModelId::Counter, ModelId::EventualCounter)];
    let (_, weaker) =
        WEAKER.iter().find(|(model, _)| model_of(spec) == Some(model.declaration()))?;
    let name = weaker.name();
    let spec = CheckSpec { model: Some(name.to_owned()), consistency: None, ..spec.clone() };
    let verdict = check_within(history, &spec, budget)?;
    let check = verdict.checks.iter().find(|check| check.checker == name)?;
    let advice = format!("Use --model {name} if the system promises only that reads converge");
    match check.validity {
        Validity::Valid => Some(format!("the weaker check {name} found no violation. {advice}")),
        Validity::Unknown(_) => {
            Some(format!("{name} finds no violation, but {}. {advice}", check.reason))
        }
        Validity::Invalid => None,
    }
}

/// Names the option for a lock that was held before the history began, if that explains the
/// violation. It is no plausible reading, because a release without an acquisition is a common bug.
fn held_at_first(history: &History, verdict: &Verdict, budget: Budget<'_>) -> Option<String> {
    let mut violations = verdict.checks.iter().flat_map(CheckVerdict::violations);
    let needs_holder = |found: &Evidence| {
        matches!(found.anomaly(), Anomaly::LostLock | Anomaly::SpuriousLockDenial)
    };
    if labrys_checker::is_run(history, &verdict.spec)
        || verdict.spec.initial.as_deref() != Some("nil")
        || !violations.any(needs_holder)
    {
        return None;
    }
    let spec = CheckSpec { initial: Some(CheckSpec::UNKNOWN.to_owned()), ..verdict.spec.clone() };
    (check_within(history, &spec, budget)?.validity == Validity::Valid).then(|| {
        "the history is valid if the lock was already held when it began. If it may have been, \
         use --initial unknown"
            .to_owned()
    })
}

/// Returns the verdict under other options; `None` if they do not apply or the time is up.
fn check_within(history: &History, spec: &CheckSpec, budget: Budget<'_>) -> Option<Verdict> {
    Meter::new(budget).check_time().ok()?;
    let context = Context { budget, skips_explanation: true, ..Context::default() };
    super::check(history, spec, &context).ok()
}

fn model_of(spec: &CheckSpec) -> Option<&'static Declaration> {
    ModelId::named(spec.model.as_deref()?).map(ModelId::declaration)
}

/// Returns `None` if there are no names.
fn joined(names: &[String]) -> Option<String> {
    (!names.is_empty()).then(|| names.join(" and "))
}

fn on_isolation(check: &CheckVerdict, spec: &CheckSpec) -> Option<String> {
    let LevelsVerdict { requested: level, violated, unordered_values: unordered, .. } =
        check.levels.as_ref()?;
    if check.validity == Validity::Valid {
        return Some(format!(
            "the transactions violate {}, but no violation of {level} was found",
            joined(violated)?
        ));
    }
    (*unordered > 0 && model_of(spec) == Some(DataModel::RwRegister.declaration())).then(|| {
        format!(
            "the order of {unordered} written values is unknown, so some violations may have been \
             missed. If each key by itself is linearizable, add --assume linearizable-keys"
        )
    })
}

/// Names the strongest isolation levels that hold, if the requested one does not. The check at the
/// requested level may not have found every anomaly, so a level counts as satisfied only after a
/// check at that level or a stronger one.
fn satisfied_levels(
    history: &History,
    check: &CheckVerdict,
    spec: &CheckSpec,
    budget: Budget<'_>,
) -> Option<String> {
    if check.validity != Validity::Invalid || history.events().len() > MAX_EVENTS {
        return None;
    }
    let requested = Level::named(&check.levels.as_ref()?.requested)?;
    let mut satisfied = Levels::default();
    let mut undecided = Levels::default();
    // Check stronger levels first: if one holds, the weaker levels that it implies need no check.
    for level in Level::all().collect::<Vec<_>>().into_iter().rev() {
        let mut anomalies =
            check.evidence.iter().filter(|found| matches!(found, Evidence::Anomaly(_)));
        if level.included().contains(requested)
            || anomalies.any(|found| level.is_violated_by(found))
            || satisfied.contains(level)
        {
            continue;
        }
        match check_at(level.name(), Isolation::NAME, history, spec, budget)
            .map_or(Validity::Unknown(UnknownKind::Limit), |check| check.validity)
        {
            Validity::Valid => satisfied = satisfied.union(level.included()),
            Validity::Unknown(_) => undecided = undecided.union(Levels::of([level])),
            Validity::Invalid => {}
        }
    }
    let parts = [
        ("the strongest levels that the transactions satisfy", satisfied),
        ("not decided", undecided),
    ];
    let parts = parts.into_iter().filter(|(_, levels)| !levels.is_empty());
    let parts =
        parts.map(|(what, levels)| format!("{what}: {}", levels.strongest().names().join(", ")));
    (!satisfied.is_empty()).then(|| parts.collect::<Vec<_>>().join("; "))
}

/// Names the strongest guarantees that hold for a register that is not linearizable.
fn satisfied_guarantees(history: &History, spec: &CheckSpec, budget: Budget<'_>) -> Option<String> {
    let is_register = model_of(spec)?.levels() == declaration::Levels::OfRegisters;
    let events = history.events();
    if !is_register || events.len() > MAX_EVENTS || events.iter().any(|event| event.f == "txn") {
        return None;
    }
    let check = |guarantee: &str| check_at(guarantee, Sessions::NAME, history, spec, budget);
    let mut satisfied = check(Guarantee::CausalConvergence.name())?.levels?.satisfied;
    // A guarantee that no read puts to the test is not violated, but checking it gives no verdict.
    satisfied.retain(|guarantee| {
        check(guarantee).is_some_and(|check| check.validity == Validity::Valid)
    });
    // Only sequential consistency needs a search, which may use up the time, so it comes last.
    let sequential = Guarantee::Sequential.name();
    if satisfied == [Guarantee::CausalConvergence.name()]
        && check(sequential).is_some_and(|check| check.validity == Validity::Valid)
    {
        satisfied = vec![sequential.to_owned()];
    }
    Some(format!(
        "the operations are not linearizable, but satisfy weaker guarantees: {}. To check a \
         weaker guarantee, use --consistency",
        joined(&satisfied)?
    ))
}

/// Returns the verdict of `checker` at another level; `None` if the level does not apply or the
/// time is up.
fn check_at(
    level: &str,
    checker: &str,
    history: &History,
    spec: &CheckSpec,
    budget: Budget<'_>,
) -> Option<CheckVerdict> {
    let spec = CheckSpec { consistency: Some(level.to_owned()), ..spec.clone() };
    check_within(history, &spec, budget)?.checks.into_iter().find(|check| check.checker == checker)
}
