//! Splits a history into independent partitions, checks them in parallel, and combines their
//! verdicts.

use std::panic::{AssertUnwindSafe, catch_unwind};

use labrys_history::{Notation, Operation, OrderBy, Process, Value};
use labrys_search::budget::Meter;
use labrys_search::turns::Turns;
use rustc_hash::FxHashMap;

use super::erased::{AnyModel, Operations};
use super::explain::{blame_failed_write, location};
use super::further::further;
use super::impasse::with_allowance;
use super::in_sequence::{self, InSequence, Touching};
use super::{
    ALGORITHM, AlgorithmResult, Linearizable, Outcome, Turn, answer, explained, linearization,
};
use crate::support::json::to_json;
use crate::types::checker::{Context, bug_report};
use crate::types::model::ModelError;
use crate::types::verdict::{
    Anomaly, CheckVerdict, Evidence, Figures, PartitionVerdict, UnknownKind, Validity,
};

/// Returns the verdict on all partitions.
pub(super) fn check_operations(
    model: &dyn AnyModel,
    operations: Vec<Operation>,
    context: &Context<'_>,
) -> Result<CheckVerdict, ModelError> {
    let prepared = model.prepared(&operations);
    let model = prepared.as_deref().unwrap_or(model);
    let parts = split(model, operations)?;
    let mut verdict = check_parts(model, &parts, context);
    verdict.statistics.insert("model".to_owned(), model.name().into());
    Ok(verdict)
}

struct Part<'m> {
    key: Option<Value>,
    /// The operations that constrain the model.
    operations: Operations<'m>,
    /// Number of operations, including those that the model ignores.
    number: usize,
    /// Consecutive operations of one client whose timestamps tie. Empty if events are totally
    /// ordered.
    touching: Vec<Touching>,
}

/// Returns the partitions sorted by key. Consumes `operations` to free them before the check.
fn split<'m>(
    model: &'m dyn AnyModel,
    operations: Vec<Operation>,
) -> Result<Vec<Part<'m>>, ModelError> {
    let mut parts: Vec<Part<'m>> = Vec::new();
    let mut index_of: FxHashMap<Option<Value>, usize> = FxHashMap::default();
    // Each client's last operation on each key, to detect ties.
    let mut last: FxHashMap<(Option<Value>, &Process), u32> = FxHashMap::default();
    // That of the previous operation, which is often the same.
    let mut index = 0;
    for operation in operations {
        let key = model.partition(&operation);
        if parts.get(index).is_none_or(|previous| previous.key != key) {
            index = *index_of.entry(key).or_insert_with_key(|key| {
                let operations = Operations::on(model);
                parts.push(Part { key: key.clone(), operations, number: 0, touching: Vec::new() });
                parts.len() - 1
            });
        }
        let Part { key, operations, number, touching } = &mut parts[index];
        *number += 1;
        let position = operations.intervals.len() as u32;
        let Some(invoked_at) = operations.push(&operation)?.map(|interval| interval.invoked_at)
        else {
            continue;
        };
        if operation.order_by() == OrderBy::Time {
            let before = last.insert((key.clone(), operation.process()), position);
            let touches = |&before: &u32| {
                operations.intervals[before as usize].completed_at() == Some(invoked_at)
            };
            touching.extend(before.filter(touches).map(|before| (before, position)));
        }
    }
    parts.sort_unstable_by(|a, b| a.key.cmp(&b.key));
    Ok(parts)
}

/// Checks the partitions, which must be sorted by key.
fn check_parts(model: &dyn AnyModel, parts: &[Part<'_>], context: &Context<'_>) -> CheckVerdict {
    let meter = Meter::new(context.budget);
    let sizes: Vec<usize> = parts.iter().map(Part::size).collect();
    let on_all_threads = |work: &(dyn Fn() + Sync)| {
        rayon::scope(|scope| {
            (0..rayon::current_num_threads()).for_each(|_| scope.spawn(|_| work()))
        });
    };
    let turns = Turns {
        sizes: &sizes,
        is_well_known: model.class().is_some(),
        all: context.all,
        on_all_threads: &on_all_threads,
    };
    let notation = Notation::current();
    let check = |position: usize, turn: Turn<'_>| {
        // Explanations use the notation of the calling thread.
        let _notation = notation.enter();
        let part = &parts[position];
        // Panics in explanations are caught separately, so that they cannot turn `invalid` into
        // `unknown`.
        let checked =
            catch_unwind(AssertUnwindSafe(|| part.check_operations(context, &meter, turn)));
        checked.unwrap_or_else(|panic| {
            Some(part.verdict(Validity::Unknown(UnknownKind::Limit), bug_report(&*panic)))
        })
    };
    let decided = turns.run(check, |verdict| verdict.validity == Validity::Invalid);
    combine(decided.into_iter().map(|(_, verdict)| verdict).collect(), parts.len())
}

/// Combines the verdicts of the partitions, which must be sorted by key.
pub(crate) fn combine(partitions: Vec<PartitionVerdict>, total: usize) -> CheckVerdict {
    let validity =
        partitions.iter().map(|partition| partition.validity).max().unwrap_or(Validity::Valid);
    let not_checked = total - partitions.len();
    let reason = summarize(&partitions, validity);
    let numbers = vec![
        ("operations", partitions.iter().map(|p| p.operations).sum::<u64>().into()),
        ("partitions", total.into()),
        ("partitions-not-checked", not_checked.into()),
    ];
    let mut verdict = CheckVerdict::new(Linearizable::NAME, validity, reason, numbers);
    if not_checked > 0 {
        verdict.not_checked.push(format!(
            "{not_checked} of the keys, because checking stops at the first violation (to \
             continue: labrys check --all RUN_OR_FILE)"
        ));
    }
    CheckVerdict { partitions, ..verdict }
}

/// Returns the reason of the first partition with `validity`, which is the worst, followed by
/// counts of the others.
fn summarize(partitions: &[PartitionVerdict], validity: Validity) -> String {
    let mut worst = partitions.iter().filter(|partition| partition.validity == validity);
    let (Some(first), true) = (worst.next(), validity != Validity::Valid) else {
        return String::new();
    };
    let keys = |number: usize| {
        if number == 1 { "key is".to_owned() } else { format!("{number} keys are") }
    };
    let others = match worst.count() {
        0 => String::new(),
        more if validity == Validity::Invalid => {
            format!(" Another {} not linearizable.", keys(more))
        }
        more => format!(" Another {} undecided.", keys(more)),
    };
    let is_unnamed = first.key.is_null() || validity == Validity::Invalid;
    let key = if is_unnamed { String::new() } else { format!("Key {}: ", first.key) };
    let end = if others.is_empty() || first.reason.ends_with('.') { "" } else { "." };
    format!("{key}{}{end}{others}", first.reason)
}

/// Maximum number of reads of unwritten values that are traced to failed writes. Each takes a pass
/// over the history.
const BLAMED_LIMIT: usize = 200;

/// Explains reads of unwritten values by the failed writes of those values, if there are any.
pub(super) fn blame_failed_writes<'h>(
    model: &dyn AnyModel,
    operations: impl FnOnce() -> Vec<Operation<'h>>,
    verdict: &mut CheckVerdict,
) {
    let is_unwritten = |evidence: &Evidence| {
        matches!(
            evidence.anomaly(),
            Anomaly::UnwrittenValue
                | Anomaly::ReadFromTheFuture
                | Anomaly::UnexpectedElement
                | Anomaly::UnexpectedRecord
        )
    };
    if !verdict.all_evidence().any(is_unwritten) {
        return;
    }
    let operations = operations();
    let prepared = model.prepared(&operations);
    let model = prepared.as_deref().unwrap_or(model);
    let blamed =
        verdict.partitions.iter_mut().filter(|part| part.evidence.iter().any(is_unwritten));
    for partition in blamed.take(BLAMED_LIMIT) {
        for evidence in partition.evidence.iter_mut().filter(|evidence| is_unwritten(evidence)) {
            let Evidence::NonLinearizable(proof) = evidence else { continue };
            let Some(read) = operations.iter().find(|read| read.invoke_index() == proof.operation)
            else {
                continue;
            };
            let key = model.partition(read);
            let of_key: Vec<Operation> = operations
                .iter()
                .filter(|operation| model.partition(operation) == key)
                .copied()
                .collect();
            blame_failed_write(model, &of_key, key.as_ref(), proof);
        }
    }
    refresh_reasons(verdict);
}

/// Brings the reasons up to date with evidence that has been reworded.
pub(super) fn refresh_reasons(verdict: &mut CheckVerdict) {
    for partition in &mut verdict.partitions {
        if let Some(first) = partition.evidence.first() {
            partition.reason = first.summary();
        }
    }
    verdict.reason = summarize(&verdict.partitions, verdict.validity);
}

impl Part<'_> {
    fn size(&self) -> usize {
        self.operations.intervals.len()
    }

    /// Returns `None` if the turn ends before the partition is decided.
    fn check_operations(
        &self,
        context: &Context<'_>,
        meter: &Meter<'_>,
        turn: Turn<'_>,
    ) -> Option<PartitionVerdict> {
        let result = answer(&self.operations, context.algorithm, meter, turn);
        if let Outcome::Linearizable(order) = &result.outcome
            && !in_sequence::is_kept(&self.touching, order)
        {
            let (model, intervals) = self.operations.erased();
            let model = InSequence(model);
            let operations =
                Operations::of(&model, in_sequence::linked(&intervals, &self.touching));
            let result = answer(&operations, context.algorithm, meter, turn);
            return self.conclude(&operations, result, context, meter);
        }
        self.conclude(&self.operations, result, context, meter)
    }

    /// Turns the answer for `operations` into a verdict: verifies a linearization, or explains an
    /// impasse.
    fn conclude(
        &self,
        operations: &Operations<'_>,
        result: AlgorithmResult,
        context: &Context<'_>,
        meter: &Meter<'_>,
    ) -> Option<PartitionVerdict> {
        let mut verdict = match result.outcome {
            Outcome::Linearizable(order) => {
                match linearization::verify(&self.operations, &order, meter) {
                    Ok(()) => {
                        assert!(
                            in_sequence::is_kept(&self.touching, &order),
                            "the linearization violates program order"
                        );
                        let linearization = context.linearization.then(|| operations.names(&order));
                        PartitionVerdict {
                            linearization,
                            ..self.verdict(Validity::Valid, String::new())
                        }
                    }
                    Err(problem) => self.verdict(Validity::Unknown(UnknownKind::Limit), problem),
                }
            }
            Outcome::NonLinearizable(impasse) if context.skips_explanation => {
                let found = location(operations, &impasse);
                let verdict = self.verdict(Validity::Invalid, found.what.clone());
                PartitionVerdict { evidence: vec![Evidence::NonLinearizable(found)], ..verdict }
            }
            Outcome::NonLinearizable(impasse) => {
                let first = explained(operations, self.key.as_ref(), impasse, meter);
                let further = || {
                    with_allowance(meter, self.size(), |meter| {
                        further(operations, self.key.as_ref(), &first, meter)
                    })
                };
                let others = if context.all {
                    catch_unwind(AssertUnwindSafe(further)).unwrap_or_default()
                } else {
                    Vec::new()
                };
                let verdict = self.verdict(Validity::Invalid, first.what.clone());
                let evidence =
                    std::iter::once(first).chain(others).map(Evidence::NonLinearizable).collect();
                PartitionVerdict { evidence, ..verdict }
            }
            Outcome::Unknown(reason) => self.verdict(Validity::Unknown(UnknownKind::Limit), reason),
            Outcome::TurnIsOver => return None,
        };
        result.algorithm.clone_into(&mut verdict.algorithm);
        verdict.statistics = result.statistics;
        Some(verdict)
    }

    fn verdict(&self, validity: Validity, reason: String) -> PartitionVerdict {
        PartitionVerdict {
            key: self.key.as_ref().map_or(serde_json::Value::Null, to_json),
            validity,
            reason,
            algorithm: ALGORITHM.to_owned(),
            operations: self.number as u64,
            evidence: Vec::new(),
            linearization: None,
            statistics: Figures::default(),
        }
    }
}
