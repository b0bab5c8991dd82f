//! Describes a counterexample, and says in words what it shows.
//!
//! The anomaly, the headline and the explanation are derived from the counterexample that reports
//! draw, and name only its operations.

use labrys_history::Value;
use labrys_search::counterexample::{self, Missed};
use labrys_search::differing;
use rustc_hash::FxHashSet;

use super::anomaly;
use super::bad_read::{BadRead, Origin, Writes, is_explained_by};
use super::erased::{Call, State};
use super::impasse::Claim;
use super::minimal::{Minimal, Prefix};
use super::totals;
use crate::types::access::{Access, Effect};
use crate::types::class::{Class, ClassCall};
use crate::types::interval::Interval;
use crate::types::model::Model;
use crate::types::verdict::{Anomaly, LinearizedOperation, MinimalHistory, MinimalOperation};

/// Maximum length of a value or a call in a sentence, in characters. A headline with a title, a
/// key and two values then stays within 200.
const TEXT_LIMIT: usize = 48;
/// The length beyond which an explanation loses its last sentences, in characters.
const HEADLINE_LIMIT: usize = 200;
/// Maximum length of a model's refusal that is quoted whole, in bytes.
const LONG_REFUSAL: usize = 300;

/// A violation in words.
pub(super) struct Reason {
    pub anomaly: Anomaly,
    /// The key that the violation is about, if the partition has several.
    pub key: Option<Value>,
    /// A short summary, e.g. `#1258 read 4 instead of 1`.
    pub headline: String,
    /// The full explanation, e.g. `#1258 read 4 after write 1 (#1229) had completed. Only 1 was
    /// possible. The value 4 was written by #1194.`
    pub text: String,
    /// The positions of the operations that the text names, besides the blocked one.
    pub named: Vec<u32>,
}

impl Reason {
    /// Returns the explanation with its title. `partition` is the key of the partition.
    pub fn with_title(&self, partition: Option<&Value>) -> String {
        let on_key = self
            .key
            .as_ref()
            .or(partition)
            .map(|key| format!(" on key {}", brief(key)))
            .unwrap_or_default();
        let mut text = format!("{}{on_key}: {}", self.anomaly.title(), self.text);
        // Later sentences only add what the counterexample shows too, unless they quote a model.
        while self.anomaly != Anomaly::ImpossibleResult
            && text.chars().count() > HEADLINE_LIMIT
            && let Some(end) = end_of_last_but_one_sentence(&text)
        {
            text.truncate(end);
        }
        text
    }
}

/// Returns the offset behind the last full stop that is followed by more text, outside quotes.
fn end_of_last_but_one_sentence(text: &str) -> Option<usize> {
    let mut stops = text.rmatch_indices(". ").map(|(offset, _)| offset + 1);
    stops.find(|&end| text[..end].matches('"').count().is_multiple_of(2))
}

/// A counterexample with a legal order of its operations, except the blocked one.
pub(super) struct Replayed<'r> {
    prefix: &'r Prefix<'r>,
    minimal: Minimal,
    /// Empty if no legal order is known.
    order: Vec<u32>,
    /// The state at the start and after each operation of the order. Empty if no legal order is
    /// known.
    states: Vec<State>,
}

impl<'r> Replayed<'r> {
    pub fn of(prefix: &'r Prefix<'r>, mut minimal: Minimal) -> Replayed<'r> {
        let Prefix { model, intervals, ending, .. } = *prefix;
        minimal
            .positions
            .sort_by_key(|&position| (intervals[position as usize].invoked_at, position));
        let claim = prefix.witness.and_then(|witness| witness.claim.as_ref());
        let mut order: Vec<u32> = match prefix.order {
            Some(order) => order
                .iter()
                .copied()
                .filter(|position| minimal.positions.contains(position))
                .collect(),
            None => minimal
                .positions
                .iter()
                .copied()
                .filter(|&position| ending.completes_within(&intervals[position as usize]))
                .collect(),
        };
        order.retain(|&position| Some(position) != claim.map(Claim::culprit));
        let mut states = vec![minimal.start.clone().unwrap_or_else(|| model.init())];
        for &position in &order {
            let Some(next) = model.step(&states[states.len() - 1], prefix.call(position)) else {
                break;
            };
            states.push(next);
        }
        if states.len() <= order.len() {
            (order, states) = (Vec::new(), Vec::new());
        }
        Replayed { prefix, minimal, order, states }
    }

    /// Returns the counterexample as evidence.
    pub fn evidence(&self) -> MinimalHistory {
        let Prefix { model, intervals, ending, .. } = *self.prefix;
        let texts: Vec<String> =
            self.states.iter().map(|state| model.describe_state(state)).collect();
        let step = |(&position, pair): (&u32, &[String])| LinearizedOperation {
            operation: intervals[position as usize].operation,
            description: model.describe_call(self.prefix.call(position)),
            state: differing(&pair[1], &pair[0]),
        };
        let operation = |&position: &u32| {
            let interval = &intervals[position as usize];
            let is_in_flight = ending.has(interval)
                && position != ending.blocked
                && !ending.completes_within(interval);
            let completed = if is_in_flight { None } else { interval.completed };
            operation(
                &Interval { completed, ..interval.with(()) },
                model.describe_call(&interval.call),
            )
        };
        let start = |state| {
            differing(&model.describe_state(state), texts.last().map_or("", String::as_str))
        };
        MinimalHistory {
            start: self.minimal.start.as_ref().map(start),
            operations: self.minimal.positions.iter().map(operation).collect(),
            linearization: self.order.iter().zip(texts.windows(2)).map(step).collect(),
            is_minimal: self.minimal.is_minimal,
            holds_from_any_start: false,
        }
    }

    /// Says which write the blocked operation missed, if it missed one. `anomaly` is the one that
    /// its role implies.
    pub fn reason(&self, anomaly: Option<Anomaly>) -> Option<Reason> {
        let model = self.prefix.model;
        // An element that was delivered twice, or a lock that was granted twice, is better
        // explained by the model.
        let is_about_writes =
            matches!(model.class(), None | Some(Class::Register { .. } | Class::Set));
        Some(self.of_missed(&is_about_writes.then(|| self.missed())??, anomaly))
    }

    /// Returns the operation of the order without which the blocked one would be legal.
    fn missed(&self) -> Option<Missed> {
        let Prefix { model, ending, meter, .. } = *self.prefix;
        let call = self.prefix.call(ending.blocked);
        if model.step(self.states.last()?, call).is_some() {
            return None;
        }
        let calls: Vec<Call> =
            self.order.iter().map(|&position| *self.prefix.call(position)).collect();
        counterexample::missed(&model, self.states[0].clone(), &calls, *call, meter).ok()?
    }

    /// Says which increment a total lacks. One order alone does not show that, because an operation
    /// with a wrong result may be missing from it. The total must be too low for any order, or
    /// overlap with that of the increment.
    pub fn lacking_increment(&self, error: Option<totals::Error>) -> Option<Reason> {
        let Prefix { model, ending, .. } = *self.prefix;
        let missed = self.missed()?;
        let role = |&position: &u32| model.role(self.prefix.call(position));
        let amount_of = |position| match role(position) {
            Some(ClassCall::Add(amount) | ClassCall::AddAndTotal(amount, _)) => amount,
            _ => 0,
        };
        let later = &self.order[missed.rank..];
        let amount = amount_of(&later[0]);
        let has_crashed = self.prefix.intervals[later[0] as usize].completed.is_none();
        if amount <= 0 || has_crashed || later.iter().any(|position| amount_of(position) < 0) {
            return None;
        }
        let more = match (error, role(&ending.blocked)?, role(&later[0])?) {
            (Some(error), ..) if -error.by > amount.into() => {
                format!(" It is {}.", how_wrong(self.prefix, error))
            }
            (Some(totals::Error { by: ..0, .. }), ..) => String::new(),
            (None, ClassCall::AddAndTotal(own, total), ClassCall::AddAndTotal(_, other))
                if total.saturating_sub(own) < other && other.saturating_sub(amount) < total =>
            {
                String::new()
            }
            _ => return None,
        };
        // Nothing tells increments of the same amount apart.
        let [read, increment] = [ending.blocked, later[0]].map(|one| name(self.prefix, one));
        let headline = format!("{read} lacks an increment");
        let text = format!("{headline}, such as {increment}.{more}");
        Some(Reason { headline, text, ..self.of_missed(&missed, Some(Anomaly::MissingIncrement)) })
    }

    /// Says which element a read of a set lacks, if it has one that was added later.
    pub fn skipped_element(&self, writes: &Writes<'_>) -> Option<Reason> {
        let Prefix { model, intervals, ending, .. } = *self.prefix;
        if model.class() != Some(Class::Set) {
            return None;
        }
        let accesses = model.accesses(self.prefix.call(ending.blocked));
        let (found, absent): (Vec<_>, Vec<_>) = (accesses.iter())
            .filter(|access| !access.effect.is_change())
            .partition(|access| access.effect == Effect::FoundAny);
        let mut added = Vec::new();
        let mut removed = FxHashSet::default();
        for &position in &self.minimal.positions {
            match model.role(self.prefix.call(position)) {
                Some(ClassCall::Insert(value)) => added.push((position, value)),
                Some(ClassCall::Remove(value)) => _ = removed.insert(value),
                _ => {}
            }
        }
        let (ended_at, skipped, element) = (added.iter())
            .filter(|(_, value)| absent.iter().any(|access| access.keys.contains(value)))
            .filter(|(_, value)| !removed.contains(value))
            .filter_map(|&(add, value)| Some((intervals[add as usize].completed?.at, add, value)))
            .min()?;
        let &(later, other) = added.iter().find(|(add, value)| {
            intervals[*add as usize].invoked_at > ended_at
                && found.iter().any(|access| access.keys.contains(value))
        })?;
        // A read that overlaps both additions may only not be atomic.
        let is_read_later = intervals.iter().any(|other| {
            let reads_it =
                |access: &Access<'_>| !access.effect.is_change() && access.keys.contains(element);
            other.invoked_at > ended_at && model.accesses(&other.call).iter().any(reads_it)
        });
        let anomaly = if is_read_later {
            of_absent_element(writes, ending.blocked, element)
        } else {
            Anomaly::StaleRead
        };
        let [reader, first, second] =
            [ending.blocked, skipped, later].map(|position| intervals[position as usize].operation);
        let [element, other] = [element, other].map(brief);
        let headline = format!("#{reader} did not find {element}, which #{first} had added");
        let text = format!("{headline}, although it found {other}, which #{second} added later.");
        Some(Reason { anomaly, key: None, headline, text, named: vec![skipped, later] })
    }

    /// Returns why the model refuses the blocked operation after the others. The whole history may
    /// never have been in that state.
    pub fn refusal(&self) -> Option<String> {
        let Prefix { model, ending, .. } = *self.prefix;
        let call = self.prefix.call(ending.blocked);
        let end = self.states.last()?;
        model.step(end, call).is_none().then(|| model.refusal(end, call))
    }

    fn of_missed(&self, missed: &Missed, anomaly: Option<Anomaly>) -> Reason {
        let Prefix { model, intervals, ending, .. } = *self.prefix;
        let blocked = &intervals[ending.blocked as usize];
        let change = self.order[missed.rank];
        let precedes = |position: u32| intervals[position as usize].precedes(blocked);
        let name = |position: u32| name(self.prefix, position);
        let mut named = vec![change];
        if model.class().is_none() && *self.prefix.call(change) == blocked.call {
            let first = intervals[change as usize].operation;
            let headline = format!("#{} repeats the result of #{first}", ending.operation);
            let text = format!(
                "{} repeats the result of #{first}, which the model no longer allows.",
                name(ending.blocked)
            );
            return Reason { anomaly: Anomaly::ImpossibleResult, key: None, headline, text, named };
        }
        let next = self.order.get(missed.rank + 1).copied().filter(|&next| precedes(next));
        let why = match next {
            _ if precedes(change) => ", which had completed before it began".to_owned(),
            Some(next)
                if model.step(&self.states[missed.rank], self.prefix.call(next)).is_none() =>
            {
                named.push(next);
                format!(", which {} had already seen", name(next))
            }
            Some(_) | None => String::new(),
        };
        // The name of a counter's anomaly assumes that it starts at 0, but a read that missed an
        // increment is too low from any start.
        let anomaly = if anomaly == Some(Anomaly::ExtraIncrement) {
            Some(Anomaly::MissingIncrement)
        } else {
            anomaly
        };
        let anomaly = anomaly.unwrap_or_else(|| {
            if missed.is_lost {
                Anomaly::LostWrite
            } else if model.step(&missed.state, &blocked.call).is_some_and(|next| {
                model.describe_state(&next) == model.describe_state(&missed.state)
            }) {
                Anomaly::StaleRead
            } else {
                Anomaly::StaleUpdate
            }
        });
        let headline =
            format!("#{} missed #{}", ending.operation, intervals[change as usize].operation);
        let text = format!("{} missed {}{why}.", name(ending.blocked), name(change));
        Reason { anomaly, key: None, headline, text, named }
    }
}

/// Describes an operation of a counterexample.
pub(super) fn operation<C>(interval: &Interval<C>, description: String) -> MinimalOperation {
    MinimalOperation {
        operation: interval.operation,
        description,
        invoked_at: interval.invoked_at,
        completion: interval.completed.map(|completed| completed.index),
        completed_at: interval.completed_at(),
    }
}

/// Returns the reason for an operation about which nothing is known but the model's `refusal`, if
/// that.
pub(super) fn refused(
    operation: u64,
    call: &str,
    refusal: Option<&str>,
    anomaly: Option<Anomaly>,
) -> Reason {
    let headline = format!("{} is not possible", label(operation, call));
    let text = match refusal {
        // A refusal of this length quotes a long state. What matters is where it differs from the
        // result.
        Some(refusal) if refusal.len() > LONG_REFUSAL => {
            format!("#{operation} ({}): {}.", differing(call, refusal), differing(refusal, call))
        }
        Some(refusal) => match refusal.strip_prefix(&format!("{call}, but ")) {
            Some(why) => format!("{headline}: {why}."),
            None => format!("{}: {refusal}.", label(operation, call)),
        },
        None => format!("{headline} in any order of the operations."),
    };
    Reason {
        anomaly: anomaly.unwrap_or(Anomaly::ImpossibleResult),
        key: None,
        headline,
        text,
        named: Vec::new(),
    }
}

/// Returns the reason for a total that no order explains. A counter has many possible values at a
/// time, so the model's refusal in one of them would mislead.
pub(super) fn of_total(
    prefix: &Prefix<'_>,
    call: &str,
    error: Option<totals::Error>,
    anomaly: Option<Anomaly>,
) -> Reason {
    let operation = prefix.ending.operation;
    let plain = refused(operation, call, None, anomaly);
    let Some(error) = error else { return plain };
    let headline = format!("{} is {}", label(operation, call), how_wrong(prefix, error));
    Reason { text: format!("{headline}."), headline, ..plain }
}

fn how_wrong(prefix: &Prefix<'_>, error: totals::Error) -> String {
    let direction = if error.by < 0 { "low" } else { "high" };
    let after = error.anchor.map(|anchor| format!(" after {}", name(prefix, anchor)));
    format!("at least {} too {direction}{}", error.by.abs(), after.unwrap_or_default())
}

/// Explains what a witness shows about a removal from a container.
pub(super) fn of_claim(prefix: &Prefix<'_>, claim: &Claim) -> Reason {
    let Prefix { model, intervals, .. } = *prefix;
    let id = |position: u32| format!("#{}", intervals[position as usize].operation);
    let value = |position: u32| match model.role(prefix.call(position)) {
        Some(ClassCall::Insert(value) | ClassCall::Remove(value)) => brief(value),
        _ => "nothing".to_owned(),
    };
    let got = format!("{} got {}", id(claim.culprit()), value(claim.culprit()));
    let (anomaly, headline, more, named) = match claim {
        Claim::Repeated { first, .. } => {
            let headline = format!("{got}, and so did {}", id(*first));
            (Anomaly::DuplicateDelivery, headline, "", vec![*first])
        }
        Claim::Uninserted { .. } => {
            let headline = format!("{got}, which nothing had added");
            (Anomaly::UnexpectedElement, headline, "", Vec::new())
        }
        Claim::Passed { removal, inserts } => {
            let anomaly = anomaly::of_passed(&model, intervals, *removal, inserts);
            let first = inserts[0];
            let headline = format!(
                "{got} while {}, which {} had added, should still have been there",
                value(first),
                id(first)
            );
            let more = if inserts.len() > 1 {
                " By the time that could be gone, another value was in the way."
            } else if anomaly == Anomaly::LostMessage {
                " No operation ever returned that value."
            } else {
                ""
            };
            (anomaly, headline, more, vec![first])
        }
    };
    Reason { anomaly, key: None, text: format!("{headline}.{more}"), headline, named }
}

/// Returns the anomaly of a bad read about the operation at `observer`.
pub(super) fn anomaly_of(writes: &Writes<'_>, observer: u32, bad_read: &BadRead<'_>) -> Anomaly {
    let is_set = writes.model.class() == Some(Class::Set);
    match bad_read.origin {
        _ if matches!(bad_read.seen, Effect::Expected(_)) => Anomaly::ImpossibleCas,
        Origin::Future(_) | Origin::Nowhere if is_set => Anomaly::UnexpectedElement,
        Origin::Initial | Origin::Write(_) if is_set && bad_read.is_absence() => {
            of_absent_element(writes, observer, bad_read.key)
        }
        _ if bad_read.is_absence() => Anomaly::VanishedObject,
        Origin::Initial | Origin::Write(_) => Anomaly::StaleRead,
        Origin::Future(_) => Anomaly::ReadFromTheFuture,
        Origin::Nowhere => Anomaly::UnwrittenValue,
    }
}

fn of_absent_element(writes: &Writes<'_>, observer: u32, element: &Value) -> Anomaly {
    if writes.is_found_later(observer, element) { Anomaly::StaleRead } else { Anomaly::LostWrite }
}

/// Explains a bad read about the blocked operation. `missed` is the overwriter that the
/// counterexample contains.
pub(super) fn of_bad_read(
    prefix: &Prefix<'_>,
    anomaly: Anomaly,
    bad_read: &BadRead<'_>,
    missed: Option<u32>,
) -> Reason {
    let Prefix { model, intervals, ending, .. } = *prefix;
    let is_set = model.class() == Some(Class::Set);
    let key = key_of(prefix, bad_read);
    let id = |position: u32| format!("#{}", intervals[position as usize].operation);
    let observer = id(ending.blocked);
    let seen = seen(bad_read, is_set);
    if let Some(missed) = missed
        && bad_read.is_absence()
        && anomaly != Anomaly::ImpossibleCas
    {
        let (object, verb) =
            if is_set { (seen.as_str(), "added") } else { ("the object", "written") };
        let headline = format!("{observer} did not find {object}, which {} had {verb}", id(missed));
        let text = format!(
            "{} did not find {object}, although {} had completed and nothing had removed it since.",
            name(prefix, ending.blocked),
            name(prefix, missed)
        );
        return Reason { anomaly, key, headline, text, named: vec![missed] };
    }
    let is_plain_read = !is_set
        && model.accesses(prefix.call(ending.blocked)).len() == 1
        && matches!(bad_read.seen, Effect::Found(_));
    let (subject, verb) = if is_plain_read {
        (observer.clone(), "read")
    } else {
        (name(prefix, ending.blocked), "found")
    };
    let after = missed.map(|missed| {
        format!(
            " after {} ({}) had completed",
            brief(model.describe_call(prefix.call(missed))),
            id(missed)
        )
    });
    // The first possible value is that of the latest write. The others come from writes that the
    // counterexample does not have.
    let has_latest = !is_set && missed.is_some() && missed == bad_read.overwriters.first().copied();
    let mut instead = String::new();
    let mut only = String::new();
    if has_latest && let [latest, others @ ..] = &bad_read.possible[..] {
        let latest = brief(latest);
        instead = format!(" instead of {latest}");
        if others.is_empty() {
            only = format!(" Only {latest} was possible.");
        }
    }
    let written = if is_set { "added" } else { "written" };
    let value = if is_set {
        format!("The element {seen}")
    } else if matches!(bad_read.seen, Effect::FoundAny | Effect::Changed) {
        "It".to_owned()
    } else {
        format!("The value {seen}")
    };
    let (origin, source) = match bad_read.origin {
        Origin::Initial => (format!("{value} is the initial value."), None),
        Origin::Write(source) => {
            (format!("{value} was {written} by {}.", id(source)), Some(source))
        }
        Origin::Future(later) => (
            format!("{value} was first {written} by {}, which began later.", id(later)),
            Some(later),
        ),
        Origin::Nowhere => (format!("{value} was never {written}."), None),
    };
    Reason {
        anomaly,
        key,
        headline: format!("{observer} {verb} {seen}{instead}"),
        text: format!("{subject} {verb} {seen}{}.{only} {origin}", after.unwrap_or_default()),
        named: missed.into_iter().chain(source).collect(),
    }
}

/// Explains a bad read of a value that only the failed operation `writer` tried to write. Returns
/// `None` if it did not.
pub(super) fn of_failed_write(
    prefix: &Prefix<'_>,
    bad_read: &BadRead<'_>,
    writer: u32,
) -> Option<Reason> {
    let wrote_it = |effect| match effect {
        Effect::Wrote(value) => is_explained_by(bad_read.seen, Some(value)),
        Effect::Changed => bad_read.seen == Effect::FoundAny,
        Effect::Found(_) | Effect::FoundAny | Effect::Expected(_) => false,
    };
    let accesses = prefix.model.accesses(prefix.call(writer));
    accesses.iter().find(|access| access.keys.contains(bad_read.key) && wrote_it(access.effect))?;
    let is_set = prefix.model.class() == Some(Class::Set);
    let reason = of_failure(prefix, &seen(bad_read, is_set), writer);
    Some(Reason { key: key_of(prefix, bad_read), ..reason })
}

/// Explains an element that only a failed operation tried to add to a container, list or log. The
/// failed operations begin at the position `first_failed`.
pub(super) fn of_failed_addition(prefix: &Prefix<'_>, first_failed: usize) -> Option<Reason> {
    let added = |position: u32| match prefix.model.role(prefix.call(position))? {
        ClassCall::Insert(value) | ClassCall::Append(value) | ClassCall::Send(value, _) => {
            Some(value)
        }
        _ => None,
    };
    let mut unexplained: FxHashSet<&Value> =
        match prefix.model.role(prefix.call(prefix.ending.blocked))? {
            ClassCall::Remove(value) => [value].into_iter().collect(),
            ClassCall::Read(list) => list.as_sequence()?.iter().collect(),
            ClassCall::Poll(_, records, _) => records.iter().map(|(_, value)| value).collect(),
            _ => return None,
        };
    let has_begun = |position: &u32| prefix.ending.has(&prefix.intervals[*position as usize]);
    for value in (0..first_failed as u32).filter(has_begun).filter_map(added) {
        unexplained.remove(value);
    }
    (first_failed as u32..prefix.intervals.len() as u32).find_map(|writer| {
        let value = unexplained.get(added(writer)?)?;
        Some(of_failure(prefix, &brief(value), writer))
    })
}

/// Says that the blocked operation has `seen` what only the failed `writer` wrote.
fn of_failure(prefix: &Prefix<'_>, seen: &str, writer: u32) -> Reason {
    let headline = format!("#{} read {seen}", prefix.ending.operation);
    let text = format!(
        "{headline}, which only {} had written. That operation failed, so it must not be visible.",
        name(prefix, writer)
    );
    Reason { anomaly: Anomaly::ReadOfFailedWrite, key: None, text, headline, named: vec![writer] }
}

/// Returns the key of a bad read, unless it is that of the whole partition or an element of a set.
fn key_of(prefix: &Prefix<'_>, bad_read: &BadRead<'_>) -> Option<Value> {
    (prefix.model.class().is_none() && !bad_read.key.is_nil()).then(|| bad_read.key.clone())
}

/// Formats what a bad read's operation found: a value, or the element of a set.
fn seen(bad_read: &BadRead<'_>, is_set: bool) -> String {
    match bad_read.seen {
        _ if is_set => brief(bad_read.key),
        Effect::Found(value) | Effect::Expected(value) | Effect::Wrote(value) => brief(value),
        Effect::FoundAny | Effect::Changed => "the object".to_owned(),
    }
}

/// Formats the operation at `position` with [`label`].
fn name(prefix: &Prefix<'_>, position: u32) -> String {
    let interval = &prefix.intervals[position as usize];
    label(interval.operation, &prefix.model.describe_call(&interval.call))
}

/// Formats an operation as `#1258 (write 4)`, or as `#1258` if its call is too long to quote.
pub(super) fn label(operation: u64, call: &str) -> String {
    if call.chars().count() <= TEXT_LIMIT {
        format!("#{operation} ({call})")
    } else {
        format!("#{operation}")
    }
}

/// Leaves out the middle of a long text.
fn brief(text: impl ToString) -> String {
    let text = text.to_string();
    let chars: Vec<char> = text.chars().collect();
    if chars.len() <= TEXT_LIMIT {
        return text;
    }
    chars[..TEXT_LIMIT / 2]
        .iter()
        .chain(&['…'])
        .chain(&chars[chars.len() - TEXT_LIMIT / 2..])
        .collect()
}
