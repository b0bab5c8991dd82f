//! The independent parts of a history: split by the model, checked by several threads, and put together to one verdict.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use labrys_history::{Operation, OrderBy, Process, Value};
use rustc_hash::FxHashMap;

use super::erased::{AnyModel, Operations};
use super::in_sequence::{self, InSequence, Touching};
use super::initial;
use super::race::Turn;
use super::{ALGORITHM, Answered, Linearizable, Outcome, answer, explained, linearization, reason};
use crate::budget::Meter;
use crate::check::{Context, bug_report};
use crate::class::Class;
use crate::json::to_json;
use crate::model::ModelError;
use crate::sort::sort_by_numbers;
use crate::verdict::{CheckVerdict, Evidence, PartitionVerdict, Validity};

/// With fewer operations than this the partitions are searched one after the other: threads would cost more than they give.
const PARALLEL_FROM_OPERATIONS: usize = 4_000;
/// Steps of a part in its first turn, where there are several parts; and how many times as many in each further one.
const FIRST_TURN: u64 = 1 << 17;
const TURN_GROWTH: u64 = 4;

/// The verdict on a history of these operations.
pub(super) fn check_operations(
    model: &dyn AnyModel,
    operations: Vec<Operation>,
    context: &Context<'_>,
) -> Result<CheckVerdict, ModelError> {
    let reading = model.reading(&operations, context.foreign);
    let model = reading.as_deref().unwrap_or(model);
    let parts = split(model, operations)?;
    let conventions = model.conventions().into_iter().map(|(name, how)| (name.to_owned(), how.into()));
    let mut verdict = check_parts(&parts, context);
    verdict.statistics.insert("model".to_owned(), model.name().into());
    verdict.statistics.extend(conventions);
    Ok(verdict)
}

struct Part<'m> {
    key: Option<Value>,
    /// Those that say something.
    operations: Operations<'m>,
    /// The number of all.
    number: usize,
    /// Operations of one client that touch at one time; none where every event has a moment of its own.
    touching: Vec<Touching>,
}

/// The parts, in order of key. Takes the operations so that they are gone when the parts are checked.
fn split<'m>(model: &'m dyn AnyModel, operations: Vec<Operation>) -> Result<Vec<Part<'m>>, ModelError> {
    let mut parts: Vec<Part<'m>> = Vec::new();
    let mut place_of: FxHashMap<Option<Value>, usize> = FxHashMap::default();
    // By key and client the last operation, where times decide: what else touches it.
    let mut last: FxHashMap<(Option<Value>, &Process), u32> = FxHashMap::default();
    for operation in operations {
        let key = model.partition(&operation);
        let place = *place_of.entry(key).or_insert_with_key(|key| {
            let (operations, touching) = (Operations::on(model), Vec::new());
            parts.push(Part { key: key.clone(), operations, number: 0, touching });
            parts.len() - 1
        });
        let Part { key, operations, number, touching } = &mut parts[place];
        *number += 1;
        let position = operations.intervals.len() as u32;
        let Some(invoked_at) = operations.push(&operation)?.map(|interval| interval.invoked_at) else {
            continue;
        };
        if operation.order_by() == OrderBy::Time {
            let before = last.insert((key.clone(), operation.process()), position);
            let touches = |&before: &u32| {
                operations.intervals[before as usize].completed.is_some_and(|end| end.at == invoked_at)
            };
            touching.extend(before.filter(touches).map(|before| (before, position)));
        }
    }
    parts.sort_unstable_by(|a, b| a.key.cmp(&b.key));
    Ok(parts)
}

/// Checks the parts, which are in order of key.
fn check_parts(parts: &[Part<'_>], context: &Context<'_>) -> CheckVerdict {
    let mut by_size: Vec<usize> = (0..parts.len()).collect();
    sort_by_numbers(&mut by_size, |&position| (u64::MAX - parts[position].size() as u64, 0));
    let total: usize = parts.iter().map(Part::size).sum();
    let mut queue = Queue {
        parts,
        meter: &Meter::new(context.budget),
        context,
        steps: FIRST_TURN,
        next_rank: AtomicUsize::new(0),
        first_invalid_rank: AtomicUsize::new(usize::MAX),
        verdicts: by_size.iter().map(|_| OnceLock::new()).collect(),
        by_size,
    };
    let mut decided = Vec::new();
    while !queue.by_size.is_empty() {
        if let [_] = *queue.by_size {
            queue.steps = u64::MAX;
        }
        if total < PARALLEL_FROM_OPERATIONS || queue.by_size.len() == 1 {
            queue.work_off();
        } else {
            rayon::scope(|scope| {
                for _ in 0..rayon::current_num_threads() {
                    scope.spawn(|_| queue.work_off());
                }
            });
        }
        queue = match queue.after_turn(&mut decided) {
            Some(rest) => rest,
            None => break,
        };
    }
    sort_by_numbers(&mut decided, |&(position, _)| (position as u64, 0));
    combine(decided.into_iter().map(|(_, verdict)| verdict).collect(), parts.len())
}

/// The parts that are not decided, taken off one by one by the threads.
struct Queue<'q> {
    parts: &'q [Part<'q>],
    meter: &'q Meter<'q>,
    context: &'q Context<'q>,
    /// Of each part in this turn.
    steps: u64,
    /// Positions of the parts; the position in this list is a part's rank.
    by_size: Vec<usize>,
    next_rank: AtomicUsize,
    first_invalid_rank: AtomicUsize,
    /// By rank; none if the turn was over before.
    verdicts: Vec<OnceLock<PartitionVerdict>>,
}

impl<'q> Queue<'q> {
    fn work_off(&self) {
        loop {
            let rank = self.next_rank.fetch_add(1, Ordering::Relaxed);
            if rank >= self.by_size.len() || !self.is_wanted(rank) {
                return;
            }
            let part = &self.parts[self.by_size[rank]];
            // A failing explanation is caught before, by itself: it does not weaken a verdict.
            let checked = catch_unwind(AssertUnwindSafe(|| {
                let turn = Turn { steps: self.steps, is_wanted: &|| self.is_wanted(rank) };
                part.check_operations(self.context, self.meter, turn)
            }));
            let checked =
                checked.unwrap_or_else(|panic| Some(part.verdict(Validity::Unknown, bug_report(&*panic))));
            let Some(verdict) = checked else { continue };
            if verdict.validity == Validity::Invalid {
                self.first_invalid_rank.fetch_min(rank, Ordering::Relaxed);
            }
            let fresh = self.verdicts[rank].set(verdict);
            assert!(fresh.is_ok(), "each part is checked once in a turn");
        }
    }

    /// Whether the part of that rank can still have a say in this turn.
    fn is_wanted(&self, rank: usize) -> bool {
        self.context.all || rank <= self.first_invalid_rank.load(Ordering::Relaxed)
    }

    /// Adds what was decided in this turn, with the positions of the parts; the rest, unless the check is decided.
    fn after_turn(self, decided: &mut Vec<(usize, PartitionVerdict)>) -> Option<Queue<'q>> {
        let decided_at = self.first_invalid_rank.into_inner();
        let mut rest = Vec::new();
        for (rank, (position, verdict)) in self.by_size.into_iter().zip(self.verdicts).enumerate() {
            match verdict.into_inner() {
                Some(verdict) if self.context.all || rank <= decided_at => decided.push((position, verdict)),
                _ => rest.push(position),
            }
        }
        let is_open = self.context.all || decided_at == usize::MAX;
        is_open.then(|| Queue {
            steps: self.steps.saturating_mul(TURN_GROWTH),
            next_rank: AtomicUsize::new(0),
            first_invalid_rank: AtomicUsize::new(usize::MAX),
            verdicts: rest.iter().map(|_| OnceLock::new()).collect(),
            by_size: rest,
            ..self
        })
    }
}

/// The verdict of the whole check from those of its partitions, which are in order of key.
pub(super) fn combine(partitions: Vec<PartitionVerdict>, partitions_in_all: usize) -> CheckVerdict {
    let validity = partitions.iter().map(|partition| partition.validity).max().unwrap_or(Validity::Valid);
    let not_checked = partitions_in_all - partitions.len();
    let reason = reason_of_all(&partitions, not_checked);
    let numbers = vec![
        ("operations", partitions.iter().map(|p| p.operations).sum::<u64>().into()),
        ("partitions", partitions_in_all.into()),
        ("partitions-not-checked", not_checked.into()),
    ];
    CheckVerdict { partitions, ..CheckVerdict::new(Linearizable::NAME, validity, reason, numbers) }
}

/// The reason of the first of the gravest partitions, and how many others there are.
fn reason_of_all(partitions: &[PartitionVerdict], not_checked: usize) -> String {
    let validity = partitions.iter().map(|partition| partition.validity).max().unwrap_or(Validity::Valid);
    let mut gravest = partitions.iter().filter(|partition| partition.validity == validity);
    let (Some(first), true) = (gravest.next(), validity != Validity::Valid) else { return String::new() };
    let keys = |number: usize| if number == 1 { "key is" } else { "keys are" };
    let others = match gravest.count() {
        0 => String::new(),
        more if validity == Validity::Invalid => format!(" {more} more {} not linearizable.", keys(more)),
        more => format!(" {more} more {} undecided.", keys(more)),
    };
    let rest = match not_checked {
        0 => String::new(),
        rest => format!(" {rest} more {} not checked.", keys(rest)),
    };
    let is_unnamed = first.key.is_null() || validity == Validity::Invalid;
    let key = if is_unnamed { String::new() } else { format!("Key {}: ", first.key) };
    let end = if (others.is_empty() && rest.is_empty()) || first.reason.ends_with('.') { "" } else { "." };
    format!("{key}{}{end}{others}{rest}", first.reason)
}

/// `Key 3 is not linearizable: …`.
fn in_subject(key: Option<&Value>, reason: &str) -> String {
    match key {
        Some(key) => format!("Key {key} is not linearizable: {reason}"),
        None => format!("The history is not linearizable: {reason}"),
    }
}

/// The most partitions of which the reason is looked for in the history.
const REASONS_LIMIT: usize = 20;

/// Says of reads of registers what was possible and who wrote what was read, as far as the history shows it.
pub(super) fn name_writers(
    model: &dyn AnyModel,
    operations: &[Operation],
    context: &Context<'_>,
    verdict: &mut CheckVerdict,
) {
    let reading = model.reading(operations, context.foreign);
    let model = reading.as_deref().unwrap_or(model);
    let Some(class @ (Class::Register { .. } | Class::Set)) = model.class() else { return };
    let invalid = verdict.partitions.iter_mut().filter(|partition| partition.validity == Validity::Invalid);
    for partition in invalid.take(REASONS_LIMIT) {
        let Some(Evidence::NonLinearizable(proof)) = partition.evidence.first_mut() else { continue };
        let is_it = |operation: &&Operation| operation.invoke_index() == proof.operation;
        let Some(key) = operations.iter().find(is_it).map(|read| model.partition(read)) else { continue };
        let of_it: Vec<Operation> =
            operations.iter().filter(|operation| model.partition(operation) == key).copied().collect();
        let reason = match &class {
            Class::Register { initial } => reason::of_read(&of_it, initial, proof),
            Class::Set => reason::of_members(&of_it, proof),
            _ => None,
        };
        if let Some(reason) = reason {
            partition.reason = in_subject(key.as_ref(), &reason.text);
            proof.headline = reason.headline;
        }
    }
    let in_all = verdict.statistics.get("partitions-not-checked").and_then(serde_json::Value::as_u64);
    verdict.reason = reason_of_all(&verdict.partitions, in_all.unwrap_or(0) as usize);
}

impl Part<'_> {
    fn size(&self) -> usize {
        self.operations.intervals.len()
    }

    /// `None` if the turn is over before it is decided.
    fn check_operations(
        &self,
        context: &Context<'_>,
        meter: &Meter<'_>,
        turn: Turn<'_>,
    ) -> Option<PartitionVerdict> {
        let answered = answer(&self.operations, context.algorithm, meter, turn);
        if let Outcome::Linearizable(order) = &answered.outcome
            && !in_sequence::is_kept(&self.touching, order)
        {
            let (model, intervals) = self.operations.erased();
            let model = InSequence(model);
            let operations = Operations::of(&model, in_sequence::linked(&intervals, &self.touching));
            let answered = answer(&operations, context.algorithm, meter, turn);
            return self.conclude(&operations, answered, context, meter);
        }
        self.conclude(&self.operations, answered, context, meter)
    }

    /// Turns the answer for `operations` into a verdict: verifies a linearization, or explains a failure.
    fn conclude(
        &self,
        operations: &Operations<'_>,
        answered: Answered,
        context: &Context<'_>,
        meter: &Meter<'_>,
    ) -> Option<PartitionVerdict> {
        let mut verdict = match answered.outcome {
            Outcome::Linearizable(order) => match linearization::verify(&self.operations, &order) {
                Ok(()) => {
                    assert!(in_sequence::is_kept(&self.touching, &order), "the linearization reorders a client");
                    let linearization = context.linearization.then(|| operations.names(&order));
                    PartitionVerdict { linearization, ..self.verdict(Validity::Valid, String::new()) }
                }
                Err(problem) => self.verdict(Validity::Unknown, bug_report(&problem)),
            },
            Outcome::NonLinearizable(_)
                if context.tries_initial && !initial::found_at_first(operations, false).0.is_nil() =>
            {
                self.verdict(Validity::Invalid, String::new())
            }
            Outcome::NonLinearizable(failure) => {
                let (evidence, reason) = explained(operations, failure, meter);
                let mut verdict = self.verdict(Validity::Invalid, in_subject(self.key.as_ref(), &reason));
                verdict.evidence.push(Evidence::NonLinearizable(evidence));
                verdict
            }
            Outcome::Unknown(reason) => self.verdict(Validity::Unknown, reason),
            Outcome::TurnIsOver => return None,
        };
        answered.algorithm.clone_into(&mut verdict.algorithm);
        verdict.statistics = answered.statistics;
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
            statistics: BTreeMap::new(),
        }
    }
}
