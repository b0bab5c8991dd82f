//! Checks linearizability from any [`Initial`] state, including an unknown one.
//!
//! With an unknown initial state, a partition (usually one key) is valid if some initial state
//! *explains* it, that is, if it is linearizable when starting from that state. This is decided in
//! two steps, from the model's [`Inference`].
//!
//! 1. The model is started from nil, and then from each of its [`Candidates`]. This uses the fast
//!    algorithms, and finds a value to show. A proof that holds from any start ends the search.
//! 2. If none explains the partition and the candidates are incomplete, the search runs on the
//!    model's *open* variant (`open`), whose state is whatever the results so far allow. Without
//!    such a variant, the verdict is unknown.
//!
//! So a partition is invalid only if no initial state explains it. The evidence comes from the
//! start that explains the longest prefix, so the prefix that ends with the reported operation is
//! non-linearizable from every start.

mod open;
pub(crate) mod preexisting;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use labrys_history::{History, Operation, Value};
use labrys_sort::InsertAll as _;

pub(crate) use open::{Belief, one_of, open};

use crate::builtin::declaration::{Declaration, Inference, Property};
use crate::linearizable::{Linearizable, combine};
use crate::support::json::to_json;
use crate::support::sort::sort_by_numbers;
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::initial::{Candidates, Initial, is_never_observed};
use crate::types::model::ModelChoiceError;
use crate::types::verdict::{
    CheckVerdict, Evidence, PartitionVerdict, UnknownKind, Validity, Verdict,
};

/// The `linearizable` checker for any [`Initial`].
pub(crate) struct FromInitial {
    pub model: &'static Declaration,
    /// The model's [`Property::Linearizable::start`].
    pub start: fn(&Value) -> Result<Linearizable, ModelChoiceError>,
    pub initial: Initial,
}

/// The check of one partition from one start.
struct Attempt {
    /// The initial value; nil for the open variant too.
    initial: Value,
    verdict: CheckVerdict,
}

/// Returns a key that is greater for the verdict that leaves more room for a legal order: valid,
/// then unknown, then invalid by length of the prefix.
fn progress(partitions: &[PartitionVerdict]) -> (Reverse<Option<Validity>>, Option<u64>) {
    let evidence = partitions.iter().flat_map(|partition| &partition.evidence);
    let ends = evidence.filter_map(|evidence| {
        if let Evidence::NonLinearizable(proof) = evidence { Some(proof.prefix_end) } else { None }
    });
    (Reverse(partitions.iter().map(|partition| partition.validity).max()), ends.min())
}

/// Returns whether there are violations, and no initial state can excuse any of them.
fn hold_from_any_start<'v>(violations: impl Iterator<Item = &'v Evidence>) -> bool {
    let mut violations = violations.peekable();
    violations.peek().is_some() && violations.all(Evidence::holds_from_any_start)
}

impl Attempt {
    /// Returns whether no other start needs to be tried.
    fn is_final(&self) -> bool {
        self.verdict.validity == Validity::Valid || hold_from_any_start(self.verdict.violations())
    }

    /// Makes the evidence say which initial value it starts from. The same operations may be legal
    /// from another.
    fn with_stated_start(mut self) -> Attempt {
        if self.is_final() {
            return self;
        }
        let start = match &self.initial {
            Value::Nil => "an empty initial state".to_owned(),
            value if is_never_observed(value) => {
                "an initial value that nothing observed".to_owned()
            }
            value => format!("the initial value {value}"),
        };
        let remark =
            format!(" This assumes {start}, but no other start explains all results either.");
        for partition in &mut self.verdict.partitions {
            if partition.validity == Validity::Invalid {
                partition.reason.push_str(&remark);
            }
            for evidence in &mut partition.evidence {
                let Evidence::NonLinearizable(proof) = evidence else { continue };
                proof.what.push_str(&remark);
                if let Some(minimal) = &mut proof.minimal {
                    minimal.start.get_or_insert_with(|| start.clone());
                }
            }
        }
        self
    }

    /// Describes the initial value of each partition, unless it is nil.
    fn held_before(&self) -> Vec<String> {
        let value = match &self.initial {
            Value::Nil => return Vec::new(),
            value if is_never_observed(value) => "an unknown value".to_owned(),
            value => value.to_string(),
        };
        let describe = |partition: &PartitionVerdict| {
            if partition.key.is_null() {
                format!("it held {value}")
            } else {
                format!("key {} held {value}", partition.key)
            }
        };
        self.verdict.partitions.iter().map(describe).collect()
    }
}

impl FromInitial {
    fn attempt(
        &self,
        initial: Value,
        operations: &[Operation<'_>],
        context: &Context<'_>,
    ) -> Result<Attempt, CheckError> {
        let verdict = (self.start)(&initial)?.check_operations(operations, context)?;
        Ok(Attempt { initial, verdict })
    }

    /// Tries `candidates` until one explains the partition. Returns the attempt that gets furthest,
    /// without an explanation, if it gets further than `from_nil`.
    fn better_than(
        &self,
        from_nil: &[PartitionVerdict],
        candidates: Vec<Value>,
        operations: &[Operation<'_>],
        context: &Context<'_>,
    ) -> Result<Option<Attempt>, CheckError> {
        let context = Context { skips_explanation: true, ..*context };
        let mut best: Option<Attempt> = None;
        for candidate in candidates {
            let attempt = self.attempt(candidate, operations, &context)?;
            if attempt.is_final() {
                return Ok(Some(attempt));
            }
            let so_far = best.as_ref().map_or(from_nil, |best| &best.verdict.partitions);
            if progress(&attempt.verdict.partitions) > progress(so_far) {
                best = Some(attempt);
            }
        }
        Ok(best)
    }

    /// Returns the attempt that gets furthest, from nil or one of `candidates`.
    fn best(
        &self,
        candidates: Vec<Value>,
        operations: &[Operation<'_>],
        context: &Context<'_>,
    ) -> Result<Attempt, CheckError> {
        let nil = self.attempt(Value::Nil, operations, context)?;
        if nil.is_final() {
            return Ok(nil);
        }
        let better = self.better_than(&nil.verdict.partitions, candidates, operations, context)?;
        let Some(best) = better else { return Ok(nil) };
        if best.verdict.validity != Validity::Invalid || context.skips_explanation {
            return Ok(best);
        }
        let explained = self.attempt(best.initial.clone(), operations, context)?;
        Ok(if explained.verdict.validity == Validity::Invalid { explained } else { best })
    }

    /// Decides whether some initial state explains a partition.
    fn infer(
        &self,
        operations: &[Operation<'_>],
        context: &Context<'_>,
    ) -> Result<Attempt, CheckError> {
        let Inference::Candidates { candidates, open, .. } = self.model.inference else {
            return self.attempt(Value::Nil, operations, context);
        };
        let Candidates { values, is_complete } = candidates(operations);
        if is_complete {
            return self.best(values, operations, context).map(Attempt::with_stated_start);
        }
        // A wrong guess can be hard to refute, so leave time for the search that decides.
        let mut first_half = *context;
        first_half.budget.time = context.budget.time.map(|(clock, limit)| (clock, limit / 2));
        let mut best = self.best(values, operations, &first_half)?;
        if best.is_final() {
            return Ok(best);
        }
        let Some(open) = open else {
            best.verdict.validity = Validity::Unknown(UnknownKind::Limit);
            for partition in &mut best.verdict.partitions {
                (partition.validity, partition.evidence) = (best.verdict.validity, Vec::new());
                "there are too many possible initial values to try. Give the right one with \
                 --initial"
                    .clone_into(&mut partition.reason);
            }
            return Ok(best);
        };
        let open = Attempt {
            initial: Value::Nil,
            verdict: open(operations).check_operations(operations, context)?,
        };
        // If a guess fails at the same operation, its evidence is more concrete.
        let fail_alike = open.verdict.validity == Validity::Invalid
            && progress(&open.verdict.partitions) == progress(&best.verdict.partitions);
        Ok(if fail_alike { best.with_stated_start() } else { open })
    }

    /// Splits the operations into the model's partitions, sorted by key.
    fn partitions<'h>(
        &self,
        history: &'h History,
    ) -> Result<BTreeMap<Option<Value>, Vec<Operation<'h>>>, CheckError> {
        let empty = (self.start)(&Value::Nil)?.model;
        let operations = history.operations();
        let prepared = empty.prepared(&operations);
        let model = prepared.as_deref().unwrap_or(&*empty);
        let mut partitions: BTreeMap<Option<Value>, Vec<Operation<'h>>> = BTreeMap::new();
        for operation in &operations {
            partitions.entry(model.partition(operation)).or_default().push(*operation);
        }
        Ok(partitions)
    }

    /// Checks the partitions one after the other.
    fn check_unknown(
        &self,
        history: &History,
        context: &Context<'_>,
    ) -> Result<CheckVerdict, CheckError> {
        let parts = self.partitions(history)?;
        // Report an operation that the model cannot interpret, even if an earlier partition is
        // invalid.
        let empty = (self.start)(&Value::Nil)?;
        parts.values().try_for_each(|operations| empty.knows(operations))?;
        let mut partitions = Vec::new();
        let mut held_before = Vec::new();
        let mut left = parts.len();
        for operations in parts.values() {
            let attempt = self.infer(operations, context)?;
            let is_invalid = attempt.verdict.validity == Validity::Invalid;
            held_before.extend(attempt.held_before());
            partitions.extend(attempt.verdict.partitions);
            left -= 1;
            if is_invalid && !context.all {
                break;
            }
        }
        let total = partitions.len() + left;
        Ok(CheckVerdict { held_before, ..combine(partitions, total) })
    }

    /// Checks the independent keys, grouped by initial value.
    fn check_by_key(
        &self,
        history: &History,
        context: &Context<'_>,
    ) -> Result<CheckVerdict, CheckError> {
        let mut groups: BTreeMap<Value, Vec<Operation<'_>>> = BTreeMap::new();
        for (key, operations) in history.by_key() {
            groups.entry(self.initial.of(key)).or_default().extend(operations);
        }
        let mut partitions = Vec::new();
        for (initial, mut operations) in groups {
            sort_by_numbers(&mut operations, |operation| (operation.invoke_index(), 0));
            partitions.extend(self.attempt(initial, &operations, context)?.verdict.partitions);
        }
        let keys = self.partitions(history)?.into_keys();
        let positions: BTreeMap<String, u64> =
            keys.map(|key| json_of(key.as_ref()).to_string()).zip(0..).insert_all();
        sort_by_numbers(&mut partitions, |partition| {
            (positions.get(&partition.key.to_string()).copied().unwrap_or(u64::MAX), 0)
        });
        let total = positions.len().max(partitions.len());
        Ok(combine(partitions, total))
    }

    /// Returns the plausible initial values that cast doubt on `invalid`, the verdict from an empty
    /// state: one for each partition that has any.
    fn doubts(
        &self,
        history: &History,
        invalid: &Verdict,
        context: &Context<'_>,
    ) -> Result<Vec<Value>, CheckError> {
        let Inference::Candidates { candidates, is_plausible, .. } = self.model.inference else {
            return Ok(Vec::new());
        };
        let checked = invalid.checks.iter().flat_map(|check| &check.partitions);
        let violated: Vec<&PartitionVerdict> =
            checked.filter(|partition| partition.validity == Validity::Invalid).collect();
        let mut doubts = Vec::new();
        for (key, operations) in self.partitions(history)? {
            let Candidates { mut values, is_complete } = candidates(&operations);
            values.retain(|value| is_plausible(&operations, value));
            let Some(likeliest) = values.first().cloned() else { continue };
            let key = json_of(key.as_ref());
            if !is_complete || violated.is_empty() {
                doubts.push(likeliest);
            } else if let Some(from_nil) = violated.iter().find(|partition| partition.key == key) {
                let from_nil = std::slice::from_ref(*from_nil);
                let better = self.better_than(from_nil, values, &operations, context)?;
                doubts.extend(better.map(|attempt| attempt.initial));
            }
        }
        Ok(doubts)
    }
}

fn json_of(key: Option<&Value>) -> serde_json::Value {
    key.map_or(serde_json::Value::Null, to_json)
}

impl Checker for FromInitial {
    fn name(&self) -> &str {
        Linearizable::NAME
    }

    fn shows_update(&self, history: &History, _: &Context<'_>) -> Option<bool> {
        let shows = |initial: &Value, operations: &[Operation<'_>]| {
            (self.start)(initial).is_ok_and(|model| model.shows_update_in(operations))
        };
        Some(match &self.initial {
            Initial::Value(value) => shows(value, &history.operations()),
            Initial::ByKey(_) => history
                .by_key()
                .iter()
                .any(|(key, operations)| shows(&self.initial.of(*key), operations)),
            // The store may have been frozen in any state.
            Initial::Unknown => self.partitions(history).ok()?.values().any(|operations| {
                let mut starts = vec![Value::Nil];
                if let Inference::Candidates { candidates, .. } = self.model.inference {
                    starts.extend(candidates(operations).values);
                }
                starts.iter().all(|initial| shows(initial, operations))
            }),
        })
    }

    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let mut verdict = match &self.initial {
            Initial::Value(value) => return (self.start)(value)?.check(history, context),
            Initial::ByKey(_) => self.check_by_key(history, context)?,
            Initial::Unknown => self.check_unknown(history, context)?,
        };
        verdict.statistics.insert("model".to_owned(), self.model.name.into());
        Ok(verdict)
    }
}

/// Whether the results of a history suggest that it did not begin with an empty state.
#[derive(Debug, PartialEq, Eq)]
pub enum EarlierState {
    /// They do not, or it could excuse none of the violations.
    NotShown,
    /// They do.
    Shown,
    /// They do, and all point to this initial value.
    Evident(Value),
}

impl EarlierState {
    pub(crate) fn shown_if(is_shown: bool) -> EarlierState {
        if is_shown { EarlierState::Shown } else { EarlierState::NotShown }
    }

    /// Examines a history whose verdict from an empty state is `invalid`.
    pub fn of(
        model: &'static Declaration,
        history: &History,
        invalid: &Verdict,
        context: &Context<'_>,
    ) -> Result<EarlierState, CheckError> {
        if hold_from_any_start(invalid.checks.iter().flat_map(CheckVerdict::violations)) {
            return Ok(EarlierState::NotShown);
        }
        let values = match (model.inference, model.property) {
            (Inference::Refused, _) => Vec::new(),
            (Inference::ByChecker { shows_earlier_state }, _) => {
                let is_shown =
                    history.by_key().iter().any(|(_, operations)| shows_earlier_state(operations));
                return Ok(EarlierState::shown_if(is_shown));
            }
            (Inference::Candidates { .. }, Property::Linearizable { start, .. }) => {
                FromInitial { model, start, initial: Initial::Unknown }
                    .doubts(history, invalid, context)?
            }
            (Inference::Candidates { candidates, is_plausible, .. }, _) => {
                let likeliest = |(_, operations): (_, Vec<Operation<'_>>)| {
                    candidates(&operations)
                        .values
                        .into_iter()
                        .find(|value| is_plausible(&operations, value))
                };
                history.by_key().into_iter().filter_map(likeliest).insert_all()
            }
        };
        Ok(match values.split_first() {
            None => EarlierState::NotShown,
            Some((first, rest))
                if !is_never_observed(first) && rest.iter().all(|value| value == first) =>
            {
                EarlierState::Evident(first.clone())
            }
            Some(_) => EarlierState::Shown,
        })
    }
}
