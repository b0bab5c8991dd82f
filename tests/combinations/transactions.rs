//! Histories of transactions, and an oracle that tries every commit order.
//!
//! The definitions from `monotonic-atomic-view` upwards are the axioms of Biswas and Enea, "On the
//! complexity of checking transactional consistency", OOPSLA 2019. Those of `read-uncommitted` and
//! `read-committed` are Adya's.

use rand::seq::SliceRandom as _;

use crate::data::Data;
use crate::history::{Call, Draw, History, Operation, Outcome, Start, Timeline};
use crate::objects::subsets;

/// Which other transactions a transaction must see.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sees {
    /// None, and it may read from any.
    Uncommitted,
    /// None, but it may read only from those that committed earlier.
    Committed,
    /// Those that its earlier reads saw.
    EarlierSources,
    /// Those that any of its reads saw.
    Sources,
    Causes,
    /// A prefix of the commit order.
    Prefix,
    /// A prefix that has all earlier transactions that write a key that it writes.
    Snapshot,
    AllEarlier,
}

/// The order that the commit order must respect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Any,
    Sessions,
    RealTime,
}

#[derive(Clone, Copy)]
struct Definition(Sees, Order);

/// Returns a definition that `level` implies, and one that implies `level`. They differ for the
/// levels that Labrys decides only by such a comparison, and a history between the two is not used.
fn bounds(level: &str) -> [Definition; 2] {
    let (order, base) = match (level.strip_prefix("strong-session-"), level.strip_prefix("strong-"))
    {
        (Some(base), _) => (Order::Sessions, base),
        (None, Some(base)) => (Order::RealTime, base),
        (None, None) if level == "strict-serializable" => (Order::RealTime, "serializable"),
        (None, None) => (Order::Any, level),
    };
    let bounds = match base {
        "read-uncommitted" => [Sees::Uncommitted; 2],
        "read-committed" => [Sees::Committed; 2],
        "monotonic-atomic-view" => [Sees::EarlierSources; 2],
        "read-atomic" => [Sees::Sources; 2],
        "causal" | "causal-cerone" => [Sees::Causes; 2],
        "prefix" => [Sees::Prefix; 2],
        "snapshot-isolation" => [Sees::Snapshot; 2],
        "repeatable-read" | "serializable" => [Sees::AllEarlier; 2],
        "update-atomic" => [Sees::Sources, Sees::Snapshot],
        "parallel-snapshot-isolation" => [Sees::Causes, Sees::Snapshot],
        "update-serializable" => [Sees::Committed, Sees::AllEarlier],
        "cursor-stability"
        | "monotonic-view"
        | "monotonic-snapshot-read"
        | "consistent-view"
        | "forward-consistent-view" => [Sees::Committed, Sees::Snapshot],
        _ => panic!("the level {level} has no oracle"),
    };
    bounds.map(|sees| Definition(sees, order))
}

/// What the keys hold.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cells {
    Lists,
    Registers,
}

impl Cells {
    /// Returns which of a key's `writers` a read of the transaction `reader` shows: the correct
    /// ones, unless `is_wrong`.
    fn shown(
        self,
        writers: &[usize],
        reader: usize,
        has_written: bool,
        is_wrong: bool,
        draw: &mut Draw,
    ) -> Vec<usize> {
        let own = writers.iter().position(|writer| *writer == reader);
        let length = match own {
            Some(own) if has_written => own + 1,
            Some(own) if is_wrong && self == Cells::Lists => draw.below(own + 1),
            Some(own) if is_wrong => {
                Some(draw.below(writers.len() + 1)).filter(|length| *length != own + 1).unwrap_or(0)
            }
            Some(own) => own,
            None if is_wrong => draw.below(writers.len() + 1),
            None => writers.iter().take_while(|writer| **writer < reader).count(),
        };
        writers[if self == Cells::Lists { 0 } else { length.saturating_sub(1) }..length].to_vec()
    }
}

/// The writer of a value that no transaction wrote. A read of it violates every level.
const NOBODY: usize = 50;

/// A step on a key. Keys and transactions are numbered. A transaction writes a key at most once.
#[derive(Clone)]
enum KeyStep {
    Write(usize),
    /// The transactions whose writes the read shows, in order. A register shows at most one.
    Read(usize, Vec<usize>),
}

/// Transactions, and their operations in the same order.
struct Database {
    cells: Cells,
    transactions: Vec<Vec<KeyStep>>,
    operations: Vec<Operation>,
}

impl Database {
    fn writes(&self, transaction: usize, key: usize) -> bool {
        self.transactions[transaction]
            .iter()
            .any(|step| matches!(step, KeyStep::Write(other) if *other == key))
    }

    /// Returns the reads whose results are known: their positions in the transaction, their keys
    /// and the writers that they show.
    fn reads(&self, transaction: usize) -> impl Iterator<Item = (usize, usize, &[usize])> {
        let is_ok = self.operations[transaction].outcome.is_ok();
        self.transactions[transaction].iter().enumerate().filter_map(move |(position, step)| {
            match step {
                KeyStep::Read(key, shown) if is_ok => Some((position, *key, &shown[..])),
                KeyStep::Read(..) | KeyStep::Write(_) => None,
            }
        })
    }

    fn reads_from(&self, reader: usize, writer: usize) -> bool {
        reader != writer && self.reads(reader).any(|(_, _, shown)| shown.contains(&writer))
    }

    fn is_ordered(&self, first: usize, second: usize, order: Order) -> bool {
        let first = &self.operations[first];
        let second = &self.operations[second];
        match order {
            Order::Any => false,
            Order::Sessions => first.process == second.process && first.precedes(second),
            Order::RealTime => first.precedes(second),
        }
    }

    /// Returns whether the reads show that `second` overwrote a version of `first`. A register's
    /// write follows the version that its transaction first read, which is the default of
    /// `--assume`.
    fn overwrites(&self, second: usize, first: usize) -> bool {
        match self.cells {
            Cells::Registers => {
                let is_first_read = |position, key| {
                    self.reads(second).all(|(at, other, _)| other != key || at >= position)
                };
                self.reads(second).any(|(position, key, shown)| {
                    shown == [first] && self.writes(second, key) && is_first_read(position, key)
                })
            }
            Cells::Lists => (0..self.transactions.len()).flat_map(|reader| self.reads(reader)).any(
                |(_, key, shown)| {
                    let before_second = shown.split(|writer| *writer == second).next().unwrap();
                    self.writes(second, key) && before_second.contains(&first)
                },
            ),
        }
    }

    /// Returns whether the definition holds for some choice of the transactions with unknown
    /// outcomes that committed.
    fn satisfies(&self, definition: Definition) -> bool {
        let with = |wanted: fn(&Outcome) -> bool| {
            (0..self.operations.len())
                .filter(move |number| wanted(&self.operations[*number].outcome))
        };
        subsets(with(|outcome| *outcome == Outcome::Unknown)).into_iter().any(|lucky| {
            let committed: Vec<usize> = with(Outcome::is_ok).chain(lucky).collect();
            self.can_commit(&[], &committed, definition)
        })
    }

    /// Returns whether `rest` can commit after `done` in some order.
    fn can_commit(&self, done: &[usize], rest: &[usize], definition: Definition) -> bool {
        let can_be_next = |&next: &usize| {
            let others: Vec<usize> = rest.iter().copied().filter(|other| *other != next).collect();
            let waits_for = |&other: &usize| {
                self.is_ordered(other, next, definition.1) || self.overwrites(next, other)
            };
            !others.iter().any(waits_for)
                && self.reads_are_legal(next, done, definition)
                && self.can_commit(&[done, &[next]].concat(), &others, definition)
        };
        rest.is_empty() || rest.iter().any(can_be_next)
    }

    /// Returns whether the reads of `reader` are legal if it commits right after `earlier`.
    fn reads_are_legal(&self, reader: usize, earlier: &[usize], definition: Definition) -> bool {
        if definition.0 == Sees::Uncommitted {
            return self.reads(reader).all(|(_, _, shown)| !shown.contains(&NOBODY));
        }
        let rank = |transaction: usize| earlier.iter().position(|other| *other == transaction);
        self.reads(reader).all(|(position, key, shown)| {
            let is_hidden = |writer: usize| match self.cells {
                Cells::Lists => false,
                Cells::Registers => {
                    shown.iter().any(|last| *last == reader || rank(*last) > rank(writer))
                }
            };
            let is_missed = |&writer: &usize| {
                self.writes(writer, key)
                    && !shown.contains(&writer)
                    && !is_hidden(writer)
                    && self.must_see(reader, position, writer, earlier, definition)
            };
            shown.iter().all(|writer| *writer == reader || earlier.contains(writer))
                && !earlier.iter().any(is_missed)
        })
    }

    /// Returns whether the step at `position` in `reader` must see `writer`, which is one of
    /// `earlier`.
    fn must_see(
        &self,
        reader: usize,
        position: usize,
        writer: usize,
        earlier: &[usize],
        definition: Definition,
    ) -> bool {
        let Definition(sees, order) = definition;
        let follows =
            |second, first| self.reads_from(second, first) || self.is_ordered(first, second, order);
        let conflicts = |other: usize| {
            self.transactions[reader]
                .iter()
                .any(|step| matches!(step, KeyStep::Write(key) if self.writes(other, *key)))
        };
        let mut from_writer = earlier.iter().copied().skip_while(|other| *other != writer);
        match sees {
            Sees::Uncommitted | Sees::Committed => false,
            Sees::EarlierSources => {
                self.reads(reader).any(|(at, _, shown)| at < position && shown.contains(&writer))
            }
            Sees::Sources => follows(reader, writer),
            Sees::Causes => {
                let mut effects = vec![writer];
                for next in from_writer.chain([reader]) {
                    if effects.iter().any(|cause| follows(next, *cause)) {
                        effects.push(next);
                    }
                }
                effects.contains(&reader)
            }
            Sees::Prefix => from_writer.any(|other| follows(reader, other)),
            Sees::Snapshot => from_writer.any(|other| follows(reader, other) || conflicts(other)),
            Sees::AllEarlier => true,
        }
    }

    /// Runs `transactions` one after the other. Some reads then return an older version, or one
    /// that is not committed.
    fn run(
        cells: Cells,
        mut transactions: Vec<Vec<KeyStep>>,
        keys: usize,
        draw: &mut Draw,
    ) -> Database {
        let mut timeline = Timeline::default();
        for _ in &transactions {
            let process = timeline.idle_process(draw);
            let outcome = draw.mishap().unwrap_or(Outcome::DONE);
            timeline.push(process, Call::new("txn", Data::Nil), outcome, draw);
        }
        let serial =
            Database { cells, transactions: transactions.clone(), operations: timeline.operations };
        let wrong = draw.pick(&[0.0, 0.3, 0.6]);
        for key in 0..keys {
            let is_installed = |writer: &usize| {
                serial.writes(*writer, key)
                    && (serial.operations[*writer].outcome != Outcome::Failed || draw.chance(wrong))
            };
            let mut writers: Vec<usize> = (0..transactions.len()).filter(is_installed).collect();
            if draw.chance(wrong / 2.0) {
                writers.shuffle(&mut draw.rng);
            }
            for (number, steps) in transactions.iter_mut().enumerate() {
                let mut has_written = false;
                for step in steps {
                    match step {
                        KeyStep::Write(other) => has_written |= *other == key,
                        KeyStep::Read(other, shown) if *other == key => {
                            *shown = cells.shown(
                                &writers,
                                number,
                                has_written,
                                draw.chance(wrong),
                                draw,
                            );
                        }
                        KeyStep::Read(..) => {}
                    }
                }
            }
        }
        Database { transactions, ..serial }
    }

    /// Returns whether the reads rule out that a value which some transaction writes was there from
    /// the start too. Otherwise values may not be unique, and no level is defined.
    fn shows_initial_state(&self) -> bool {
        let all = 0..self.transactions.len();
        let reads: Vec<_> = all
            .flat_map(|reader| self.reads(reader).map(move |(_, key, shown)| (reader, key, shown)))
            .collect();
        reads.iter().all(|&(reader, key, shown)| {
            let is_later = |writer: &usize| {
                self.operations
                    .get(*writer)
                    .is_some_and(|writer| self.operations[reader].precedes(writer))
            };
            !shown.iter().any(is_later)
                && reads.iter().any(|(_, other, shown)| *other == key && shown.is_empty())
        })
    }

    /// Returns the history, or `None` if no transaction read from another: the verdict would be
    /// unknown.
    fn history(mut self, keys: &[Data], is_valid: bool, draw: &Draw) -> Option<History> {
        let all = || 0..self.transactions.len();
        let is_ok = |number: usize| {
            self.operations.get(number).is_some_and(|operation| operation.outcome.is_ok())
        };
        let has_source = |reader| {
            self.reads(reader)
                .any(|(.., shown)| shown.last().is_some_and(|last| *last != reader && is_ok(*last)))
        };
        if !all().any(has_source) {
            return None;
        }
        if !is_valid
            && !matches!(draw.start, Start::Empty | Start::Given)
            && !self.shows_initial_state()
        {
            return None;
        }
        let old = |key: usize| (!draw.start.is_empty()).then(|| draw.value_shape.value(90 + key));
        let value = |writer: &usize| draw.value_shape.value(writer + 1);
        let contents = |key: usize, shown: &[usize]| {
            let versions = old(key).into_iter().chain(shown.iter().map(value));
            if self.cells == Cells::Lists {
                Data::list(versions)
            } else {
                versions.last().unwrap_or_default()
            }
        };
        let write = if self.cells == Cells::Lists { "append" } else { "w" };
        for (number, (steps, operation)) in
            self.transactions.iter().zip(&mut self.operations).enumerate()
        {
            let written = |has_results: bool| {
                Data::list(steps.iter().map(|step| {
                    let (f, key, value) = match step {
                        KeyStep::Write(key) => (write, key, value(&number)),
                        KeyStep::Read(key, shown) => {
                            ("r", key, if has_results { contents(*key, shown) } else { Data::Nil })
                        }
                    };
                    Data::list([Data::Name(f), keys[*key].clone(), value])
                }))
            };
            operation.call.argument = written(false);
            if operation.outcome.is_ok() {
                operation.outcome = Outcome::of(written(true));
            }
        }
        Some(History {
            initial: Data::Map(
                keys.iter()
                    .enumerate()
                    .map(|(number, key)| (key.clone(), contents(number, &[])))
                    .collect(),
            ),
            operations: self.operations,
            is_valid,
            depends_on_initial: is_valid && !draw.start.is_empty(),
            shows_update: true,
            needs_real_time: false,
            is_telling: true,
            oracle: None,
        })
    }
}

/// Generates a history for an isolation level.
pub fn generate(cells: Cells, level: &str, draw: &mut Draw) -> Option<History> {
    let keys = draw.named_keys(2);
    let transaction = |draw: &mut Draw| {
        let mut steps = Vec::new();
        for _ in 0..=draw.below(3) {
            let key = draw.below(keys.len());
            let is_written =
                steps.iter().any(|step| matches!(step, KeyStep::Write(other) if *other == key));
            steps.push(if is_written || draw.chance(0.5) {
                KeyStep::Read(key, Vec::new())
            } else {
                KeyStep::Write(key)
            });
        }
        steps
    };
    let transactions = (0..3 + draw.below(4)).map(|_| transaction(draw)).collect();
    let mut database = Database::run(cells, transactions, keys.len(), draw);
    if !draw.is_valid && draw.chance(0.02) {
        database.transactions[0].insert(0, KeyStep::Read(0, vec![NOBODY]));
    }
    let [weaker, stronger] = bounds(level);
    if database.satisfies(if draw.is_valid { stronger } else { weaker }) != draw.is_valid {
        return None;
    }
    // A telling history has different verdicts at different levels.
    let extreme = if draw.is_valid {
        Definition(Sees::AllEarlier, Order::RealTime)
    } else {
        Definition(Sees::Committed, Order::Any)
    };
    let is_telling = database.satisfies(extreme) != draw.is_valid;
    let history = database.history(&keys, draw.is_valid, draw)?;
    Some(History { needs_real_time: weaker.1 == Order::RealTime, is_telling, ..history })
}

/// Generates a history in which each key is written once, and other transactions read all keys. It
/// has a long fork if the reads do not all see prefixes of one order.
pub fn long_fork(draw: &mut Draw) -> Option<History> {
    let keys: Vec<Data> = (0..2 + draw.below(2)).map(|number| draw.key_shape.key(number)).collect();
    let read: Vec<KeyStep> = (0..keys.len()).map(|key| KeyStep::Read(key, Vec::new())).collect();
    let mut transactions: Vec<Vec<KeyStep>> =
        (0..keys.len()).map(|key| vec![KeyStep::Write(key)]).collect();
    transactions.extend(vec![read; 3]);
    transactions.shuffle(&mut draw.rng);
    let database = Database::run(Cells::Registers, transactions, keys.len(), draw);
    if !database.satisfies(Definition(Sees::Committed, Order::Any)) {
        return None;
    }
    let is_valid = database.satisfies(Definition(Sees::Prefix, Order::Any));
    database.history(&keys, is_valid, draw)
}
