//! Objects that hold many values.

use std::collections::BTreeSet;

use super::{results, subsets};
use crate::data::Data;
use crate::history::{Call, Draw, Operation, Outcome};
use crate::linearizable::Object;

/// Which value a removal returns.
#[derive(Clone, Copy)]
pub enum Discipline {
    Oldest,
    Newest,
    Least,
    Any,
}

/// A queue, a stack, a priority queue or a bag.
#[derive(Clone)]
pub struct Container {
    discipline: Discipline,
    insert: &'static str,
    remove: &'static str,
    /// The outcome of a removal from an empty container.
    nothing: Outcome,
    /// In order of insertion.
    pub values: Vec<Data>,
}

impl Container {
    pub fn new(
        discipline: Discipline,
        [insert, remove]: [&'static str; 2],
        draw: &mut Draw,
    ) -> Container {
        let nothing = draw.pick(&[Outcome::of(Data::Nil), Outcome::Rejected("empty")]);
        Container { discipline, insert, remove, nothing, values: Vec::new() }
    }

    fn holding(&self, values: Vec<Data>) -> Container {
        Container { values, ..self.clone() }
    }
}

/// Returns every sequence that uses each of `values` at most once.
fn arrangements(values: &[Data]) -> BTreeSet<Vec<Data>> {
    let mut all = BTreeSet::from([Vec::new()]);
    for (position, first) in values.iter().enumerate() {
        let others = [&values[..position], &values[position + 1..]].concat();
        all.extend(
            arrangements(&others).into_iter().map(|rest| [vec![first.clone()], rest].concat()),
        );
    }
    all
}

impl Object for Container {
    fn call(&self, _: usize, draw: &mut Draw) -> Call {
        if draw.chance(0.5) {
            Call::new(self.insert, draw.value())
        } else {
            Call::new(self.remove, Data::Nil)
        }
    }

    fn answers(&self, _: usize, call: &Call) -> Vec<(Outcome, Container)> {
        if call.f == self.insert {
            return vec![(
                Outcome::DONE,
                self.holding([self.values.clone(), vec![call.argument.clone()]].concat()),
            )];
        }
        if self.values.is_empty() {
            return vec![(self.nothing.clone(), self.clone())];
        }
        let is_next = |position: &usize| match self.discipline {
            Discipline::Oldest => *position == 0,
            Discipline::Newest => *position == self.values.len() - 1,
            Discipline::Least => self.values.iter().all(|other| self.values[*position] <= *other),
            Discipline::Any => true,
        };
        let remove = |position| {
            let mut next = self.clone();
            (Outcome::of(next.values.remove(position)), next)
        };
        (0..self.values.len()).filter(is_next).map(remove).collect()
    }

    fn preloaded(&self, draw: &mut Draw) -> (Container, Data) {
        let values = draw.old_values(2);
        (self.holding(values.clone()), Data::List(values))
    }

    /// An initial value that no removal returned explains nothing.
    fn initial_states(&self, operations: &[&Operation]) -> Vec<Container> {
        let removed: Vec<Data> = results(operations, self.remove)
            .into_iter()
            .filter(|value| !value.is_nil())
            .cloned()
            .collect();
        arrangements(&removed).into_iter().map(|values| self.holding(values)).collect()
    }
}

#[derive(Clone)]
pub struct Set {
    functions: &'static [&'static str],
    /// Whether `add` and `remove` return whether they changed the set.
    reports_changes: bool,
    pub members: BTreeSet<Data>,
}

impl Set {
    /// Returns an empty set. A function that is not one of the model `set` adds its argument.
    pub fn with(functions: &'static [&'static str], reports_changes: bool) -> Set {
        Set { functions, reports_changes, members: BTreeSet::new() }
    }
}

impl Object for Set {
    fn call(&self, _: usize, draw: &mut Draw) -> Call {
        let f = draw.pick(self.functions);
        let member = self.members.iter().nth(draw.below(self.members.len() + 1));
        match (f, member) {
            ("read", _) => Call::new(f, Data::Nil),
            ("remove" | "contains", Some(member)) => Call::new(f, member.clone()),
            _ => Call::new(f, draw.value()),
        }
    }

    fn answers(&self, _: usize, call: &Call) -> Vec<(Outcome, Set)> {
        let mut next = self.clone();
        let changed = |is_changed| {
            if self.reports_changes { Outcome::of(Data::Bool(is_changed)) } else { Outcome::DONE }
        };
        let outcome = match call.f {
            "read" => Outcome::of(Data::list(self.members.clone())),
            "contains" => Outcome::of(Data::Bool(self.members.contains(&call.argument))),
            "remove" => changed(next.members.remove(&call.argument)),
            _ => changed(next.members.insert(call.argument.clone())),
        };
        vec![(outcome, next)]
    }

    fn preloaded(&self, draw: &mut Draw) -> (Set, Data) {
        let members: BTreeSet<_> = draw.old_values(2).into_iter().collect();
        (Set { members: members.clone(), ..*self }, Data::list(members))
    }

    fn initial_states(&self, operations: &[&Operation]) -> Vec<Set> {
        let read = results(operations, "read").into_iter().flat_map(Data::items);
        let arguments = operations.iter().map(|operation| &operation.call.argument);
        let mentioned: BTreeSet<&Data> =
            read.chain(arguments).filter(|value| !value.is_nil()).collect();
        let holding =
            |members: Vec<&Data>| Set { members: members.into_iter().cloned().collect(), ..*self };
        subsets(mentioned).into_iter().map(holding).collect()
    }
}

#[derive(Clone, Default)]
pub struct List(Vec<Data>);

impl Object for List {
    fn call(&self, _: usize, draw: &mut Draw) -> Call {
        if draw.chance(0.5) {
            Call::new("append", draw.value())
        } else {
            Call::new("read", Data::Nil)
        }
    }

    fn answers(&self, _: usize, call: &Call) -> Vec<(Outcome, List)> {
        vec![if call.f == "read" {
            (Outcome::of(Data::List(self.0.clone())), self.clone())
        } else {
            (Outcome::DONE, List([self.0.clone(), vec![call.argument.clone()]].concat()))
        }]
    }

    fn preloaded(&self, draw: &mut Draw) -> (List, Data) {
        let elements = draw.old_values(2);
        (List(elements.clone()), Data::List(elements))
    }

    fn initial_states(&self, operations: &[&Operation]) -> Vec<List> {
        let read = results(operations, "read").pop().map(Data::items).unwrap_or_default();
        (0..=read.len()).map(|length| List(read[..length].to_vec())).collect()
    }
}

/// Records at the offsets 0, 1, 2, …, and how many of the first ones were deleted.
#[derive(Clone, Default)]
pub struct Log(Vec<Data>, usize);

impl Object for Log {
    fn call(&self, _: usize, draw: &mut Draw) -> Call {
        if draw.chance(0.5) {
            return Call::new("poll", Data::count(draw.below(self.0.len() + 1)));
        }
        // An offset that equals the record could be an echo of the argument.
        let number = 20 + draw.below(5);
        Call::new("send", draw.value_shape.value(number))
    }

    fn answers(&self, _: usize, call: &Call) -> Vec<(Outcome, Log)> {
        if call.f == "send" {
            let next = Log([self.0.clone(), vec![call.argument.clone()]].concat(), self.1);
            return vec![(Outcome::of(Data::count(self.0.len())), next)];
        }
        let records = self
            .0
            .iter()
            .enumerate()
            .map(|(offset, value)| Data::list([Data::count(offset), value.clone()]));
        let records: Vec<Data> =
            records.skip(usize::try_from(call.argument.int()).unwrap().max(self.1)).collect();
        let poll =
            |count: usize| (Outcome::of(Data::List(records[..count].to_vec())), self.clone());
        (records.len().min(1)..=records.len()).rev().map(poll).collect()
    }

    fn preloaded(&self, draw: &mut Draw) -> (Log, Data) {
        let records = draw.old_values(2);
        if draw.chance(0.3) {
            return (Log(records.clone(), records.len()), Data::count(records.len()));
        }
        (Log(records.clone(), 0), Data::List(records))
    }

    fn initial_states(&self, operations: &[&Operation]) -> Vec<Log> {
        let polled: Vec<&Data> =
            results(operations, "poll").into_iter().flat_map(Data::items).collect();
        let record = |offset| {
            let found = polled.iter().find(|record| record.items()[0] == Data::count(offset));
            found.map_or(Data::text("other"), |record| record.items()[1].clone())
        };
        let of_length = |length| {
            (0..=length).map(move |deleted| Log((0..length).map(record).collect(), deleted))
        };
        (0..16).flat_map(of_length).collect()
    }
}
