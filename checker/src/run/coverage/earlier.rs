//! Adds the operations of a long run's earlier parts to the account of a later one. The faults need
//! no adding: the last check sees them all.

use std::collections::BTreeMap;
use std::mem::{discriminant, take};

use super::operations::MIXED_TRANSACTIONS;
use super::run::Run;
use crate::types::account::{Coverage, FunctionCoverage, Gap};

type Functions = BTreeMap<String, FunctionCoverage>;

/// Returns the tallies of the whole run so far. Those `of_part` know only the faults of `run`.
pub(super) fn functions(
    earlier: Option<&Coverage>,
    of_part: Functions,
    run: &Run<'_>,
) -> Functions {
    let Some(earlier) = earlier else { return of_part };
    let mut all = earlier.functions.clone();
    let had_faults = earlier.faults.values().any(|faults| faults.applied > 0);
    let began_ns = run.operations.first().map_or(0, |operation| operation.invoke_time_ns());
    if run.fault_span_ns().is_some_and(|(_, last_ns)| last_ns > began_ns) {
        all.values_mut().for_each(|function| function.during.add(take(&mut function.after)));
    }
    for (name, FunctionCoverage { before, during, after }) in of_part {
        let function = all.entry(name).or_default();
        if had_faults { &mut function.during } else { &mut function.before }.add(before);
        function.during.add(during);
        function.after.add(after);
    }
    all
}

/// Adds the other counts, and decides the gaps that depend on all operations.
pub(super) fn add(earlier: &Coverage, coverage: &mut Coverage) {
    coverage.unknown_outcomes += earlier.unknown_outcomes;
    for (family, faults) in &earlier.faults {
        coverage
            .faults
            .entry(family.clone())
            .or_default()
            .operations
            .add(faults.operations.clone());
    }
    let had = |gap: &Gap| earlier.gaps.iter().any(|it| discriminant(it) == discriminant(gap));
    // These say that something has never happened.
    coverage.gaps.retain(|gap| match gap {
        // The tallies of a function are already those of the whole run.
        Gap::NeverSucceeded { function, .. } => function != MIXED_TRANSACTIONS || had(gap),
        Gap::NoOperations | Gap::NoFaultDuringOperations { .. } | Gap::IdleNodes { .. } => had(gap),
        _ => true,
    });
    // These say that something has happened once, so the first stays.
    let stays = |gap: &Gap| matches!(gap, Gap::LostResults { .. } | Gap::Down { .. });
    coverage.gaps.retain(|gap| !(stays(gap) && had(gap)));
    coverage.gaps.extend(earlier.gaps.iter().filter(|gap| stays(gap)).cloned());
}
