//! Objects that differ only in their state: strings, lists, logs, counters, sets, and queues with repeated
//! values.
//!
//! # The violation
//!
//! One read on key 0 returns a result that no linearization explains:
//!
//! - *String, list*: the value w that update X left. X completes, then another update Y is invoked and
//!   completes, and then the read is invoked. Appended values are unique, so the object equals w only while X
//!   is the last update, but Y is between X and the read in every order.
//! - *Log*: record a is missing, although a later record b is present. The `send` of a completed before that
//!   of b was invoked, so a precedes b in every order.
//! - *Counter*: less than the sum of the additions that completed before the read was invoked. The counter
//!   never decreases.
//! - *Set*: 0 is missing. All operations on 0 complete, then an `add 0` is invoked and completes, and then
//!   the read is invoked. No other operation on 0 is invoked until the read completes, and none crashes.
//! - *Queue with repeated values*: 0 is dequeued once more than it was enqueued. A `dequeue` returns 0 while
//!   0 is not in the queue and no enqueue of it is pending. None is invoked until the dequeue completes, and
//!   none crashes.

use std::collections::{BTreeSet, VecDeque};

use labrys_history::Value;
use labrys_seed::Rng;
use rand::Rng as _;

use crate::call::{Call, Fate, Function, Response, SimulatedObject, text_of};
use crate::recipe::{Object, Recipe};

/// The key of the violation.
const KEY: usize = 0;
/// The value involved in the violation, if values repeat.
const WITHHELD: i64 = 0;
/// Maximum distance of a poll from the end of the log.
const MAX_POLL_LAG: i64 = 30;

#[derive(Clone, Debug)]
enum State {
    Text(String),
    Elements(Vec<i64>),
    Total(i64),
    Members(BTreeSet<i64>),
    Queue(VecDeque<i64>),
}

impl State {
    fn seen(&self) -> Value {
        let numbers = |numbers: &mut dyn Iterator<Item = &i64>| {
            numbers.copied().map(Value::Int).collect::<Vec<Value>>()
        };
        match self {
            State::Text(text) => Value::string(text.as_str()),
            State::Elements(elements) => Value::vector(numbers(&mut elements.iter())),
            State::Total(total) => Value::Int(*total),
            State::Members(members) => Value::set(numbers(&mut members.iter())),
            State::Queue(queue) => Value::vector(numbers(&mut queue.iter())),
        }
    }
}

/// The progress of the violation.
#[derive(Clone, Debug)]
enum ViolationStage {
    /// No violation was requested.
    Never,
    /// It starts after this many invocations.
    From(usize),
    /// Waiting for an update numbered above `after` to complete. The wrong result will be `seen`.
    Overwriting { seen: Value, after: usize },
    /// No operation on [`WITHHELD`] is invoked, except that operation `added_by` adds it to a set.
    Withheld { added_by: Option<usize> },
    /// The next read returns a wrong result: this one, if it is already known.
    Ready(Option<Value>),
    /// Read number `by` returns the wrong result.
    Observing { by: usize, seen: Option<Value> },
    /// That read has completed.
    Done,
}

pub(crate) struct Plain {
    object: Object,
    crashed_per_mille: u32,
    /// The state of each key.
    states: Vec<State>,
    /// The last unique value.
    fresh: i64,
    invoked: usize,
    /// The last operation that updated [`KEY`].
    last_change: usize,
    /// The sum of the completed additions to [`KEY`].
    added: i64,
    /// The number of pending operations on [`KEY`] that involve [`WITHHELD`].
    open_on_withheld: usize,
    /// For each record, the invocation count when its `send` was invoked and when it completed.
    sent: Vec<(usize, usize)>,
    stage: ViolationStage,
}

impl Plain {
    pub fn new(recipe: &Recipe) -> Plain {
        let state = match recipe.object {
            Object::Texts => State::Text(String::new()),
            Object::Counter(_) => State::Total(0),
            Object::Set(_) => State::Members(BTreeSet::new()),
            Object::QueueOfFew(_) => State::Queue(VecDeque::new()),
            _ => State::Elements(Vec::new()),
        };
        Plain {
            object: recipe.object,
            crashed_per_mille: recipe.crashed_per_mille,
            states: vec![state; recipe.keys],
            fresh: if recipe.object == Object::Texts { recipe.keys as i64 } else { 0 },
            invoked: 0,
            last_change: 0,
            added: 0,
            open_on_withheld: 0,
            sent: vec![(0, usize::MAX)],
            stage: recipe.prepared_from().map_or(ViolationStage::Never, ViolationStage::From),
        }
    }

    fn observation(&self, key: usize, rng: &mut Rng) -> Function {
        match (self.object, &self.states[key]) {
            (Object::Texts, _) => Function::Get,
            (Object::Log, State::Elements(records)) => {
                Function::Poll((records.len() as i64 - rng.random_range(0..=MAX_POLL_LAG)).max(0))
            }
            (Object::QueueOfFew(_), _) => Function::Dequeue,
            _ => Function::Read,
        }
    }

    fn change(&mut self, is_withheld: bool, rng: &mut Rng) -> Function {
        self.fresh += 1;
        let mut one_of = |number: u32| rng.random_range(i64::from(is_withheld)..i64::from(number));
        match self.object {
            Object::Log => {
                self.sent.push((self.invoked, usize::MAX));
                Function::Send(self.fresh)
            }
            Object::Counter(most) => Function::Add(1 + rng.random_range(0..i64::from(most))),
            Object::QueueOfFew(number) => Function::Enqueue(one_of(number)),
            Object::Set(number) => {
                let element = one_of(number);
                if rng.random_bool(0.5) { Function::Add(element) } else { Function::Remove(element) }
            }
            Object::Texts if rng.random_bool(0.5) => Function::Put(self.fresh),
            Object::Texts => Function::AppendText(self.fresh),
            _ => Function::Append(self.fresh),
        }
    }

    /// Returns whether `call` inserts or removes [`WITHHELD`] on [`KEY`].
    fn is_on_withheld(&self, call: &Call) -> bool {
        let has_repeats = matches!(self.object, Object::Set(_) | Object::QueueOfFew(_));
        let is_withheld_value = matches!(
            call.function,
            Function::Add(WITHHELD) | Function::Remove(WITHHELD) | Function::Enqueue(WITHHELD)
        );
        has_repeats && is_withheld_value && call.key == KEY
    }

    /// Advances the violation before an invocation.
    fn advance(&mut self) {
        let is_queued = match &self.states[KEY] {
            State::Queue(queue) => queue.contains(&WITHHELD),
            _ => false,
        };
        match (&self.stage, self.object) {
            (&ViolationStage::From(from), _) if self.invoked < from => {}
            (ViolationStage::From(_), Object::Set(_) | Object::QueueOfFew(_)) => {
                self.stage = ViolationStage::Withheld { added_by: None };
            }
            (ViolationStage::From(_), Object::Counter(_)) if self.added > 0 => {
                self.stage = ViolationStage::Ready(Some(Value::Int(self.added - 1)));
            }
            (ViolationStage::From(_), Object::Log) => self.stage = ViolationStage::Ready(None),
            (ViolationStage::Withheld { .. }, Object::QueueOfFew(_))
                if self.open_on_withheld == 0 && !is_queued =>
            {
                self.stage = ViolationStage::Ready(Some(Value::Int(WITHHELD)));
            }
            _ => {}
        }
    }

    /// Returns the records from offset `from`. The violating poll omits one, if that is provably wrong.
    fn polled(&mut self, from: i64, number: usize) -> Value {
        let State::Elements(records) = &self.states[KEY] else { return Value::Nil };
        let mut records = records[(from as usize).min(records.len())..].to_vec();
        if matches!(self.stage, ViolationStage::Observing { by, seen: None } if by == number) {
            let sent = |record: i64| self.sent[record as usize];
            let is_before =
                |&at: &usize| records[at + 1..].iter().any(|&later| sent(records[at]).1 < sent(later).0);
            match (0..records.len()).find(is_before) {
                Some(missing) => {
                    records.remove(missing);
                }
                None => self.stage = ViolationStage::Ready(None),
            }
        }
        let record = |(offset, &record): (i64, &i64)| {
            Value::vector([Value::Int(offset), Value::string(text_of(record))])
        };
        Value::vector((from..).zip(&records).map(record).collect::<Vec<_>>())
    }

    /// Advances the violation after an update completes.
    fn after_change(&mut self, call: &Call) {
        match &self.stage {
            &ViolationStage::From(from) if self.invoked >= from && self.last_change == call.number => {
                self.stage =
                    ViolationStage::Overwriting { seen: self.states[KEY].seen(), after: self.invoked };
            }
            ViolationStage::Overwriting { seen, after } if call.number > *after => {
                self.stage = ViolationStage::Ready(Some(seen.clone()));
            }
            _ => {}
        }
    }
}

impl SimulatedObject for Plain {
    /// Checkers disagree on the initial value of a string, so each key is written first.
    fn setup_calls(&self) -> Vec<(Function, usize)> {
        let is_texts = self.object == Object::Texts;
        let keys = if is_texts { 0..self.states.len() } else { 0..0 };
        keys.map(|key| (Function::Put(key as i64 + 1), key)).collect()
    }

    fn invoke(&mut self, number: usize, rng: &mut Rng) -> Call {
        self.advance();
        self.invoked = number;
        let key = rng.random_range(0..self.states.len());
        let share = if self.object == Object::Texts { 1.0 / 3.0 } else { 0.5 };
        let is_observation = rng.random_bool(share);
        let fate = if is_observation { Fate::Completes } else { Fate::random(self.crashed_per_mille, rng) };
        let is_withheld = fate != Fate::Completes
            || key == KEY
                && matches!(
                    self.stage,
                    ViolationStage::Withheld { .. }
                        | ViolationStage::Ready(_)
                        | ViolationStage::Observing { .. }
                );
        let mut call = Call { function: Function::Read, key, fate, number };
        if let (ViolationStage::Withheld { added_by: None }, Object::Set(_), 0) =
            (&self.stage, self.object, self.open_on_withheld)
        {
            self.stage = ViolationStage::Withheld { added_by: Some(number) };
            call = Call { function: Function::Add(WITHHELD), key: KEY, fate: Fate::Completes, number };
        } else if is_observation {
            call.function = self.observation(key, rng);
            if let (ViolationStage::Ready(seen), KEY) = (&self.stage, key) {
                self.stage = ViolationStage::Observing { by: number, seen: seen.clone() };
            } else if let (Object::Set(elements), true) = (self.object, rng.random_bool(0.5)) {
                call.function = Function::Contains(rng.random_range(0..i64::from(elements)));
            }
        } else {
            call.function = self.change(is_withheld, rng);
        }
        self.open_on_withheld += usize::from(self.is_on_withheld(&call));
        call
    }

    fn take_effect(&mut self, call: &Call) -> Response {
        if let ViolationStage::Observing { by, seen: Some(seen) } = &self.stage
            && *by == call.number
        {
            return Response::Observed(seen.clone());
        }
        if let Function::Poll(from) = call.function {
            return Response::Observed(self.polled(from, call.number));
        }
        let is_wrong = matches!(self.stage, ViolationStage::Observing { by, .. } if by == call.number);
        let is_change = !matches!(call.function, Function::Read | Function::Get | Function::Contains(_));
        if is_change && call.key == KEY {
            self.last_change = call.number;
        }
        match (&mut self.states[call.key], call.function) {
            (State::Text(text), Function::Put(number)) => *text = text_of(number),
            (State::Text(text), Function::AppendText(number)) => text.push_str(&text_of(number)),
            (State::Elements(elements), Function::Append(number) | Function::Send(number)) => {
                elements.push(number)
            }
            (State::Total(total), Function::Add(number)) => *total += number,
            (State::Members(members), Function::Add(member)) => {
                members.insert(member);
            }
            (State::Members(members), Function::Remove(member)) => {
                members.remove(&member);
            }
            (State::Members(members), Function::Contains(member)) => {
                return Response::Observed(Value::Bool(members.contains(&member)));
            }
            (State::Members(members), _) if is_wrong => {
                let others: BTreeSet<i64> =
                    members.iter().copied().filter(|&member| member != WITHHELD).collect();
                return Response::Observed(State::Members(others).seen());
            }
            (State::Queue(queue), Function::Enqueue(value)) => queue.push_back(value),
            (State::Queue(queue), Function::Dequeue) => {
                return queue.pop_front().map_or(Response::Empty, Response::Value);
            }
            (state, _) => return Response::Observed(state.seen()),
        }
        Response::Done
    }

    fn complete(&mut self, call: &Call) {
        self.open_on_withheld -= usize::from(self.is_on_withheld(call));
        if matches!(self.stage, ViolationStage::Observing { by, .. } if by == call.number) {
            self.stage = ViolationStage::Done;
        }
        if matches!(self.stage, ViolationStage::Withheld { added_by: Some(number) } if number == call.number)
        {
            self.stage = ViolationStage::Ready(None);
        }
        if call.fate != Fate::Completes || call.key != KEY {
            return;
        }
        match call.function {
            Function::Add(number) if matches!(self.object, Object::Counter(_)) => self.added += number,
            Function::Send(record) => self.sent[record as usize].1 = self.invoked,
            Function::Put(_) | Function::AppendText(_) | Function::Append(_) => self.after_change(call),
            _ => {}
        }
    }

    fn has_violation(&self) -> bool {
        matches!(self.stage, ViolationStage::Done)
    }
}
