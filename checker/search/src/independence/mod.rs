//! Refutes a history by a few of its values, if the model declares that values are independent.
//!
//! **The declaration** is that a legal sequence stays legal without all operations that mention
//! some values. An operation of unknown outcome may also have returned values that nobody knows.
//!
//! **Why a proof is sound.** Choose a set K of values, and leave out the operations that mention
//! another one. If the history has a linearization, what remains of it is legal. It consists of
//! operations with values in K, and of *blank* ones without any value. So if an exhaustive search
//! finds no order of the former, although it may use each blank call as often as it likes, there is
//! no linearization. That includes a dequeue that timed out, whatever it took.
//!
//! Only the rare values of sources count ([`crate::values`]). A call that mentions none is blank,
//! which only admits more orders. Four precautions cover what a user may understand differently by
//! "mention", and each only admits more orders too:
//!
//! - A change with values both in K and outside it stays, as an optional one.
//! - So does a source whose text occurs anywhere in a text of the others.
//! - An operation of unknown outcome that is no source counts as blank.
//! - There is no proof if one of the sources from the same period would make the rest legal.
//!
//! `breach` tests the declaration itself on a legal order of the history, and `crowding` on the
//! operations of a proof.

mod breach;
mod crowding;
mod exhaust;

use rustc_hash::FxHashSet;

use crate::budget::Exhausted;
use crate::compiled::CallId;
use crate::mention::Mention;
use crate::oracle::Oracle;
use crate::problem::NONE;
use crate::rival::Refutation;
use crate::timeline::{Op, OpId, Timeline};
use crate::values::{ValueId, Values};
pub(crate) use breach::find_breach;
use exhaust::{Free, OPERATIONS_LIMIT, Outcome, exhaust};

/// The number of operations whose values are tried together with those of a suspect.
const PARTNERS: usize = 256;
/// The greatest number of values of a partner.
const PARTNER_VALUES: usize = 2;
/// The steps of a search that only might discard or shorten a proof.
const SMALL_EFFORT: usize = 1 << 10;
/// The number of operations in a message.
const LISTED: usize = 12;

/// Whether a model's values are independent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Independence {
    /// Nobody could declare it, so operations are not examined by themselves.
    #[default]
    Inapplicable,
    /// Operations that are illegal by themselves are only suspects.
    Undeclared,
    /// Operations that are illegal by themselves prove a violation.
    Declared,
}

/// What looking at a few values has shown. Operations are given by the positions of their
/// intervals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// These operations are illegal by themselves. That proves a violation if the declaration is
    /// true.
    Proof(Vec<u32>),
    /// These operations are illegal by themselves, and show a violation that another search has
    /// proven.
    Illustration(Vec<u32>),
    /// These operations are illegal by themselves.
    Suspects(Vec<u32>),
    /// The declaration is false: these operations are what remains of a legal sequence, but the
    /// model refuses the last.
    Breach(Vec<u32>),
}

impl Finding {
    /// Returns the words for [`Finding::Suspects`], with these descriptions of the operations.
    pub fn suspicion(operations: &[String], declaration: &str) -> String {
        format!(
            "These operations are not linearizable by themselves: {}. That proves a violation if a \
             legal sequence of your model stays legal without all operations that mention some \
             values. If so, declare {declaration}",
            last_few(operations)
        )
    }

    /// Returns the sentence that a verdict from a [`Finding::Proof`] must have.
    pub fn premise(declaration: &str) -> String {
        format!(
            "This verdict rests on the model's declaration {declaration}, and may be wrong if a \
             value can affect an operation that does not mention it."
        )
    }

    /// Returns the words for [`Finding::Breach`], with these descriptions of the operations.
    pub fn breach(operations: &[String]) -> String {
        format!(
            "the model declares that its values are independent, but they are not. Without the \
             operations that mention some values, a legal sequence of the history's operations \
             becomes {}; and the model refuses the last of these. Remove the declaration",
            last_few(operations)
        )
    }
}

fn last_few(operations: &[String]) -> String {
    let omitted = operations.len().saturating_sub(LISTED);
    format!("{}{}", if omitted > 0 { "…, " } else { "" }, operations[omitted..].join(", "))
}

/// The parts of a history that mention only some values.
pub(crate) struct Projections<'a, 'p> {
    ops: &'a [Op],
    values: &'a Values,
    oracle: &'a mut Oracle<'p>,
}

/// How the values of an operation relate to a set.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    Blank,
    Inside,
    Across,
    Outside,
}

impl<'a, 'p> Projections<'a, 'p> {
    pub fn new(timeline: &'a Timeline, values: &'a Values, oracle: &'a mut Oracle<'p>) -> Self {
        Projections { ops: &timeline.ops, values, oracle }
    }

    /// Returns the values of `call` that count. What no other operation mentions, such as the ID of
    /// a request, counts only if there is nothing else.
    fn values_of(&self, call: CallId) -> impl Iterator<Item = ValueId> + use<'a> {
        let all = &self.values.all;
        let sourced = self.values.of(call).values.iter().copied();
        let sourced = sourced.filter(move |&value| !all[value].sources.is_empty());
        let has_shared = sourced.clone().any(|value| all[value].operations > 1);
        sourced.filter(move |&value| !has_shared || all[value].operations > 1)
    }

    fn relation(&self, op: &Op, kept: &FxHashSet<ValueId>) -> Relation {
        // Nobody knows which values it has returned, whatever else it mentions.
        if op.is_optional() && !self.values.is_source(op.call) {
            return Relation::Blank;
        }
        let (mut inside, mut outside) = (false, false);
        for value in self.values_of(op.call) {
            *if kept.contains(&value) { &mut inside } else { &mut outside } = true;
        }
        match (inside, outside) {
            (false, false) => Relation::Blank,
            (true, false) => Relation::Inside,
            (true, true) => Relation::Across,
            (false, true) => Relation::Outside,
        }
    }

    /// Returns operations that are illegal by themselves: those with the values of `suspect`, and
    /// of at most one operation near it. Each search tries at most `effort` steps.
    pub fn refute_around(
        &mut self,
        suspect: OpId,
        effort: usize,
    ) -> Result<Option<Refutation>, Exhausted> {
        let ops = self.ops;
        let own: Vec<ValueId> = self.values_of(ops[suspect].call).collect();
        let mut near: Vec<&Op> = ops.iter().filter(|op| !op.is_optional()).collect();
        near.sort_by_key(|op| op.end.abs_diff(ops[suspect].start));
        let mut seen = FxHashSet::default();
        let partners = near.iter().map(|op| self.values_of(op.call).collect::<Vec<_>>());
        let partners = partners.filter(|values| (1..=PARTNER_VALUES).contains(&values.len()));
        let partners = partners.filter(|values| seen.insert(values.clone())).take(PARTNERS);
        let partners: Vec<Vec<ValueId>> = [Vec::new()].into_iter().chain(partners).collect();
        let until = self.oracle.work() + effort as u64;
        for partner in partners {
            let kept = own.iter().copied().chain(partner).collect();
            let refutation = self.refute(suspect, &kept, effort)?;
            if refutation.is_some() || self.oracle.work() > until {
                return Ok(refutation);
            }
        }
        Ok(None)
    }

    /// Searches the operations with the `kept` values. Of the blank ones, `suspect` is required.
    fn refute(
        &mut self,
        suspect: OpId,
        kept: &FxHashSet<ValueId>,
        effort: usize,
    ) -> Result<Option<Refutation>, Exhausted> {
        let (mut inside, mut across, mut outside) = (Vec::new(), Vec::new(), Vec::new());
        let (mut free, mut seen) = (Vec::new(), FxHashSet::default());
        self.oracle.spend(self.ops.len() / 4)?;
        for (id, &op) in self.ops.iter().enumerate() {
            match self.relation(&op, kept) {
                Relation::Inside => inside.push(op),
                Relation::Blank if id == suspect => inside.push(op),
                Relation::Across if self.values.is_source(op.call) => across.push(optional(op)),
                Relation::Across if !self.oracle.was_seen_to_change(op.call) => {}
                Relation::Blank | Relation::Across if seen.insert(op.call) => {
                    free.push(Free { call: op.call, start: op.start })
                }
                Relation::Outside if self.values.is_source(op.call) => outside.push(op),
                Relation::Blank | Relation::Across | Relation::Outside => {}
            }
        }
        let Outcome::Stuck(_) = self.search(&inside, &[], &[], effort)? else {
            return Ok(None);
        };
        let texts = self.whole_texts(&inside);
        let quoted = outside.iter().filter(|op| self.is_quoted(op, &texts));
        across.extend(quoted.copied().map(optional));
        let Outcome::Stuck(bound) = self.search(&inside, &across, &free, effort)? else {
            return Ok(None);
        };
        inside.retain(|op| op.start <= bound);
        let began = inside.iter().map(|op| op.start).min().unwrap_or(0);
        let prefix: Vec<Op> =
            inside.iter().map(|&op| if op.end > bound { optional(op) } else { op }).collect();
        outside.retain(|op| op.start <= bound && op.end >= began);
        for other in outside.into_iter().rev().take(PARTNERS) {
            let other = [optional(other)];
            if self.search(&prefix, &other, &[], SMALL_EFFORT)? == Outcome::Legal {
                return Ok(None);
            }
        }
        let operations = self.without_idle(prefix)?.iter().map(|op| op.position).collect();
        Ok(Some(Refutation { bound, operations: Some(operations) }))
    }

    fn search(
        &mut self,
        ops: &[Op],
        optional: &[Op],
        free: &[Free],
        limit: usize,
    ) -> Result<Outcome, Exhausted> {
        if ops.len() + optional.len() > OPERATIONS_LIMIT {
            return Ok(Outcome::Undecided);
        }
        exhaust(&[ops, optional].concat(), free, limit, self.oracle)
    }

    /// Returns the texts of `ops`, as they were before they were split into values.
    fn whole_texts(&self, ops: &[Op]) -> Vec<Box<[u8]>> {
        let text = |mention| match mention {
            Mention::Text(text) => Some(text),
            Mention::Tag(_) | Mention::Number(_) => None,
        };
        ops.iter().flat_map(|op| self.oracle.mentions(op.call)).filter_map(text).collect()
    }

    /// Returns whether a value of `source` occurs anywhere in `texts`.
    fn is_quoted(&self, source: &Op, texts: &[Box<[u8]>]) -> bool {
        self.values_of(source.call).any(|value| match &self.values.all[value].mention {
            Mention::Text(part) => is_part_of_any(part, texts),
            Mention::Tag(_) | Mention::Number(_) => false,
        })
    }

    /// Drops the reads that an illegal prefix does not need. This only shortens the report.
    fn without_idle(&mut self, mut ops: Vec<Op>) -> Result<Vec<Op>, Exhausted> {
        let last = ops.iter().filter(|op| !op.is_optional()).map(|op| op.end).max();
        for number in (0..ops.len()).rev() {
            let op = ops[number];
            if Some(op.end) != last && !self.oracle.was_seen_to_change(op.call) {
                let rest = [&ops[..number], &ops[number + 1..]].concat();
                if let Outcome::Stuck(_) = self.search(&rest, &[], &[], 4 * SMALL_EFFORT)? {
                    ops = rest;
                }
            }
        }
        Ok(ops)
    }
}

fn optional(op: Op) -> Op {
    Op { end: NONE, ..op }
}

fn is_part_of_any(part: &[u8], texts: &[Box<[u8]>]) -> bool {
    texts.iter().any(|text| text.windows(part.len()).any(|window| window == part))
}
