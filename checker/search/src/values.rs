//! Finds the rare values that calls mention.
//!
//! A *source* is a call that is legal in the initial state and changes it, like a write or an
//! enqueue. A value is *rare* if few sources mention it, however often it is read. A value that no
//! source mentions is rare if few operations do. A text that consists of the texts of sources, like
//! the result of several appends, mentions those.
//!
//! An append that returns the new value is legal in only one state. It is the source of the value
//! that it *reports*: its first one, if it mentions that again, alone or within a text.

use std::hash::{Hash, Hasher};

use rustc_hash::{FxHashMap, FxHasher};

use crate::budget::Exhausted;
use crate::compiled::{CallId, REFUSED};
use crate::machine::Machine;
use crate::mention::Mention;
use crate::oracle::{INITIAL, Oracle};
use crate::problem::Problem;
use crate::timeline::{OpId, Timeline};

/// The greatest number of sources of a rare value, and of operations if it has no source.
const RARE_SOURCES: usize = 3;
const RARE_OPERATIONS: usize = 64;

pub(crate) type ValueId = usize;

pub(crate) struct Value {
    pub mention: Mention,
    /// The sources that mention it.
    pub sources: Vec<OpId>,
    /// The number of operations that mention it.
    pub operations: usize,
}

/// What a call does in the initial state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Initially {
    Source,
    /// It is legal and changes nothing, like a failed compare-and-set.
    Idle,
    Refused,
}

pub(crate) struct Described {
    pub initially: Initially,
    /// The value that it reports.
    pub reported: Option<ValueId>,
    /// Its rare values, in order.
    pub values: Vec<ValueId>,
    /// A hash of all that it mentions, in which all rare values look alike.
    pub shape: u64,
}

pub(crate) struct Values {
    pub all: Vec<Value>,
    calls: Vec<Described>,
}

impl Values {
    pub fn new(
        model: &dyn Machine,
        problem: &Problem,
        timeline: &Timeline,
        oracle: &mut Oracle<'_>,
    ) -> Result<Values, Exhausted> {
        let calls = &problem.calls.calls;
        let steps: Vec<_> = (0..calls.len() as CallId).map(|call| (INITIAL, call)).collect();
        let initially = oracle.all(&steps)?.into_iter().map(|next| match next {
            INITIAL => Initially::Idle,
            REFUSED => Initially::Refused,
            _ => Initially::Source,
        });
        let described =
            |initially| Described { initially, reported: None, values: Vec::new(), shape: 0 };
        let mut values = Values { all: Vec::new(), calls: initially.map(described).collect() };
        let mut names = Names::default();
        let mut mentioned = 0;
        // The texts of all sources must be known before a result is split into them.
        for are_results in [false, true] {
            for (call, described) in calls.iter().zip(&mut values.calls) {
                match (described.initially, are_results) {
                    (Initially::Source, false) => {
                        described.values = names.of(model.mentions(call), true, oracle)?;
                    }
                    (Initially::Refused, false) => {
                        if let Some((_, value)) = reported(&model.mentions(call)) {
                            described.reported = names.of(vec![value.clone()], true, oracle)?.pop();
                        }
                        continue;
                    }
                    (Initially::Refused | Initially::Idle, true) => {
                        let mut mentions = model.mentions(call);
                        // Only the result says where the value belongs.
                        if described.reported.is_some()
                            && let Some((at, _)) = reported(&mentions)
                        {
                            mentions.remove(at);
                        }
                        described.values = names.of(mentions, false, oracle)?;
                    }
                    (Initially::Source, true) | (Initially::Idle, false) => continue,
                }
                mentioned += size_of_val(&*described.values);
                oracle.check_memory(mentioned)?;
            }
        }
        let value = |mention| Value { mention, sources: Vec::new(), operations: 0 };
        values.all = names.mentions.into_iter().map(value).collect();
        values.count(timeline, oracle)?;
        values.keep_rare(timeline.ops.len());
        Ok(values)
    }

    pub fn of(&self, call: CallId) -> &Described {
        &self.calls[call as usize]
    }

    pub fn is_source(&self, call: CallId) -> bool {
        self.of(call).initially == Initially::Source
    }

    pub fn bytes(&self) -> usize {
        let lists = self.calls.iter().map(|call| size_of_val(&*call.values)).sum::<usize>();
        lists + size_of_val(&*self.calls) + 2 * size_of_val(&*self.all)
    }

    fn count(&mut self, timeline: &Timeline, oracle: &mut Oracle<'_>) -> Result<(), Exhausted> {
        let mut last_counted = vec![None; self.all.len()];
        for (id, op) in timeline.ops.iter().enumerate() {
            let call = &self.calls[op.call as usize];
            oracle.spend(call.values.len())?;
            for &value in &call.values {
                if last_counted[value].replace(id) != Some(id) {
                    let is_source =
                        call.initially == Initially::Source || call.reported == Some(value);
                    let value = &mut self.all[value];
                    value.operations += 1;
                    value.sources.extend(is_source.then_some(id));
                }
            }
        }
        Ok(())
    }

    fn keep_rare(&mut self, operations: usize) {
        let is_rare = |value: &Value| match (&value.mention, value.sources.len()) {
            (Mention::Tag(_), _) => false,
            (Mention::Text(text), _) if text.is_empty() => false,
            (_, 0) => value.operations <= RARE_OPERATIONS.min(2 + operations / 4),
            (_, sources) => sources <= RARE_SOURCES,
        };
        for call in &mut self.calls {
            let mut shape = FxHasher::default();
            call.values.retain(|&value| {
                let is_rare = is_rare(&self.all[value]);
                (!is_rare).then_some(value).hash(&mut shape);
                is_rare
            });
            call.shape = shape.finish();
        }
    }
}

/// Returns the position and the value that a call with these `mentions` reports. A result that only
/// repeats the argument, as that of a compare-and-set may, reports nothing.
fn reported(mentions: &[Mention]) -> Option<(usize, &Mention)> {
    let mut values = mentions.iter().enumerate().filter(|(_, one)| !matches!(one, Mention::Tag(_)));
    let (at, first) = values.next()?;
    let rest: Vec<&Mention> = values.map(|(_, mention)| mention).collect();
    let has_it = |later: &&Mention| match (first, later) {
        (Mention::Text(part), Mention::Text(text)) if !part.is_empty() => {
            text.len() > part.len() && text.windows(part.len()).any(|window| window == &**part)
        }
        _ => false,
    };
    let is_listed = rest.iter().skip(1).any(|later| *later == first);
    let is_echo =
        rest.split_at(rest.len() / 2).1.split_first() == Some((&first, &rest[..rest.len() / 2]));
    (rest.iter().any(has_it) || is_listed && !is_echo).then_some((at, first))
}

/// Numbers what calls mention.
#[derive(Default)]
struct Names {
    mentions: Vec<Mention>,
    numbers: FxHashMap<Mention, ValueId>,
    /// The texts of sources, and their lengths in descending order.
    pieces: FxHashMap<Box<[u8]>, ValueId>,
    lengths: Vec<usize>,
}

impl Names {
    fn of(
        &mut self,
        mentions: Vec<Mention>,
        is_source: bool,
        oracle: &mut Oracle<'_>,
    ) -> Result<Vec<ValueId>, Exhausted> {
        let mut values = Vec::with_capacity(mentions.len());
        oracle.spend(mentions.len())?;
        for mention in mentions {
            match &mention {
                Mention::Text(text) if is_source && !text.is_empty() => {
                    if let Err(at) = self.lengths.binary_search_by(|other| text.len().cmp(other)) {
                        self.lengths.insert(at, text.len());
                    }
                    let value = self.number(mention.clone());
                    self.pieces.insert(text.clone(), value);
                    values.push(value);
                }
                Mention::Text(text) => {
                    oracle.spend(text.len())?;
                    let pieces = self.split(text);
                    values.extend(pieces.unwrap_or_else(|| vec![self.number(mention)]));
                }
                Mention::Tag(_) | Mention::Number(_) => values.push(self.number(mention)),
            }
        }
        Ok(values)
    }

    fn number(&mut self, mention: Mention) -> ValueId {
        *self.numbers.entry(mention).or_insert_with_key(|mention| {
            self.mentions.push(mention.clone());
            self.mentions.len() - 1
        })
    }

    /// Returns the texts of sources in `text`, if they make up most of it. The rest may be
    /// separators.
    fn split(&self, text: &[u8]) -> Option<Vec<ValueId>> {
        let (mut pieces, mut rest, mut skipped) = (Vec::new(), text, 0);
        while !rest.is_empty() && 2 * skipped <= text.len() {
            let piece = |&length: &usize| Some((*self.pieces.get(rest.get(..length)?)?, length));
            let found = self.lengths.iter().find_map(piece);
            pieces.extend(found.map(|(value, _)| value));
            skipped += usize::from(found.is_none());
            rest = &rest[found.map_or(1, |(_, length)| length)..];
        }
        (rest.is_empty() && (pieces.len() > 1 || skipped == 0)).then_some(pieces)
    }
}
