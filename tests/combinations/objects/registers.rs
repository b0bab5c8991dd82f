//! Objects that hold one value or a few numbers.

use std::collections::BTreeMap;

use super::{register_values, results};
use crate::data::{Data, Shape};
use crate::history::{Call, Draw, Operation, Outcome, Start};
use crate::linearizable::Object;

#[derive(Clone, Default)]
pub struct Register {
    has_cas: bool,
    value: Data,
}

impl Register {
    pub fn with_cas() -> Register {
        Register { has_cas: true, value: Data::Nil }
    }
}

/// Returns a `cas` that usually expects `current`.
pub fn cas(current: &Data, draw: &mut Draw) -> Call {
    let expected = if draw.chance(0.6) { current.clone() } else { draw.value() };
    Call::new("cas", Data::list([expected, draw.value()]))
}

/// Executes a read, a write or a `cas` on a register that holds `current`. Returns the outcome and
/// the next value.
pub fn access(current: &Data, call: &Call) -> (Outcome, Data) {
    match (call.f, call.argument.items()) {
        ("read" | "get", _) => (Outcome::of(current.clone()), current.clone()),
        ("cas", [expected, new]) if expected == current => (Outcome::DONE, new.clone()),
        ("cas", _) => (Outcome::Rejected("precondition-failed"), current.clone()),
        ("write" | "put" | "delete", _) => (Outcome::DONE, call.argument.clone()),
        (f, _) => panic!("a register has no function {f}"),
    }
}

impl Object for Register {
    fn call(&self, _: usize, draw: &mut Draw) -> Call {
        match draw.below(if self.has_cas { 3 } else { 2 }) {
            0 => Call::new("read", Data::Nil),
            1 => Call::new("write", draw.value()),
            _ => cas(&self.value, draw),
        }
    }

    fn answers(&self, _: usize, call: &Call) -> Vec<(Outcome, Register)> {
        let (outcome, value) = access(&self.value, call);
        vec![(outcome, Register { value, ..*self })]
    }

    fn preloaded(&self, draw: &mut Draw) -> (Register, Data) {
        let value = draw.old_value();
        (Register { value: value.clone(), ..*self }, value)
    }

    fn initial_states(&self, operations: &[&Operation]) -> Vec<Register> {
        register_values(operations).into_iter().map(|value| Register { value, ..*self }).collect()
    }
}

/// A register whose reads may return any version from the last one that their process saw.
#[derive(Clone)]
pub struct SessionRegister {
    versions: Vec<Data>,
    seen: BTreeMap<usize, usize>,
}

impl SessionRegister {
    pub fn holding(value: Data) -> SessionRegister {
        SessionRegister { versions: vec![value], seen: BTreeMap::new() }
    }

    fn seen_by(mut self, process: usize, version: usize) -> SessionRegister {
        self.seen.insert(process, version);
        self
    }
}

impl Object for SessionRegister {
    fn call(&self, process: usize, draw: &mut Draw) -> Call {
        Register { has_cas: true, value: self.versions.last().unwrap().clone() }.call(process, draw)
    }

    fn answers(&self, process: usize, call: &Call) -> Vec<(Outcome, SessionRegister)> {
        if call.f == "read" {
            let readable = self.seen.get(&process).copied().unwrap_or(0)..self.versions.len();
            let read = |version: usize| {
                (
                    Outcome::of(self.versions[version].clone()),
                    self.clone().seen_by(process, version),
                )
            };
            return readable.rev().map(read).collect();
        }
        let (outcome, value) = access(self.versions.last().unwrap(), call);
        let mut next = self.clone();
        if outcome.is_ok() {
            next.versions.push(value);
        }
        let latest = next.versions.len() - 1;
        vec![(outcome, next.seen_by(process, latest))]
    }

    fn preloaded(&self, draw: &mut Draw) -> (SessionRegister, Data) {
        let value = draw.old_value();
        (SessionRegister::holding(value.clone()), value)
    }

    fn initial_states(&self, operations: &[&Operation]) -> Vec<SessionRegister> {
        register_values(operations).into_iter().map(SessionRegister::holding).collect()
    }
}

/// How a store lets a write depend on what its client has read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scheme {
    /// The number of writes since the key was last absent.
    Versions,
    /// A hash of the value.
    Etags,
    /// A number that grows with every change.
    Revisions,
}

/// A register with conditional writes.
#[derive(Clone)]
pub struct VersionedRegister {
    scheme: Scheme,
    value: Data,
    changes: usize,
}

impl VersionedRegister {
    /// The model allows other ETags and revisions than this register issues. With those schemes,
    /// the oracle can therefore only show that a history is valid.
    pub fn new(draw: &mut Draw) -> VersionedRegister {
        let schemes = [Scheme::Versions, Scheme::Etags, Scheme::Revisions];
        let scheme = if draw.is_valid { draw.pick(&schemes) } else { Scheme::Versions };
        VersionedRegister { scheme, value: Data::Nil, changes: 0 }
    }

    /// Returns the names of the fields that hold the stamp: in the condition of a write, its
    /// result, and the result of a read.
    fn fields(&self) -> [&'static str; 3] {
        match self.scheme {
            Scheme::Versions => ["if_version", "new_version", "version"],
            Scheme::Etags => ["if_match", "etag", "etag"],
            Scheme::Revisions => ["if_revision", "revision", "revision"],
        }
    }

    /// Returns the version, the ETag or the revision.
    fn stamp(&self) -> Option<Data> {
        match self.scheme {
            Scheme::Versions => Some(Data::count(self.changes)),
            Scheme::Etags | Scheme::Revisions if self.value.is_nil() => None,
            Scheme::Etags => Some(Data::Text(format!(
                "e{}",
                self.value.edn().replace(|c: char| !c.is_ascii_digit(), "")
            ))),
            Scheme::Revisions => Some(Data::count(2 * self.changes)),
        }
    }

    fn holding(&self, value: Data, changes: usize) -> VersionedRegister {
        let is_reset = self.scheme == Scheme::Versions && value.is_nil();
        VersionedRegister { value, changes: if is_reset { 0 } else { changes }, ..*self }
    }
}

impl Object for VersionedRegister {
    fn is_exact(&self) -> bool {
        self.scheme == Scheme::Versions
    }

    fn call(&self, _: usize, draw: &mut Draw) -> Call {
        let believed = if draw.chance(0.7) {
            self.clone()
        } else {
            self.holding(draw.value(), 1 + draw.below(2))
        };
        match (draw.below(10), believed.stamp()) {
            (0..4, _) => Call::new("get", Data::Nil),
            (4..7, Some(stamp)) => Call::new("put", draw.value()).with(self.fields()[0], stamp),
            (4..8, _) => Call::new("put", draw.value()).with("if_absent", Data::Bool(true)),
            (8, _) => Call::new("put", draw.value()),
            _ => Call::new("delete", Data::Nil),
        }
    }

    fn answers(&self, _: usize, call: &Call) -> Vec<(Outcome, VersionedRegister)> {
        let [condition, written, read] = self.fields();
        let stamped = |name, state: &VersionedRegister| {
            state.stamp().map(|stamp| (name, stamp)).into_iter().collect::<Vec<_>>()
        };
        let is_rejected =
            call.field(condition).is_some_and(|expected| Some(expected) != self.stamp().as_ref())
                || call.field("if_absent").is_some() && !self.value.is_nil();
        let next = self.holding(call.argument.clone(), self.changes + 1);
        vec![match call.f {
            "get" => (Outcome::Ok(Some(self.value.clone()), stamped(read, self)), self.clone()),
            "delete" => (Outcome::DONE, next),
            _ if is_rejected => (Outcome::Rejected("precondition-failed"), self.clone()),
            _ => (Outcome::Ok(None, stamped(written, &next)), next),
        }]
    }

    /// A value from `--initial` may have any version.
    fn alike(&self) -> Vec<VersionedRegister> {
        let versions = if self.value.is_nil() { 0..1 } else { 0..16 };
        versions.map(|changes| self.holding(self.value.clone(), changes)).collect()
    }

    fn preloaded(&self, draw: &mut Draw) -> (VersionedRegister, Data) {
        let is_first = draw.start == Start::Given && self.scheme == Scheme::Versions;
        let value = draw.old_value();
        let changes = if is_first { 0 } else { 1 + draw.below(3) };
        (self.holding(value.clone(), changes), value)
    }

    fn initial_states(&self, operations: &[&Operation]) -> Vec<VersionedRegister> {
        let versions =
            |value: Data| (0..16).map(move |changes| self.holding(value.clone(), changes));
        register_values(operations).into_iter().flat_map(versions).collect()
    }
}

#[derive(Clone)]
pub struct Counter {
    functions: &'static [&'static str],
    pub total: i64,
}

impl Counter {
    pub fn with(functions: &'static [&'static str]) -> Counter {
        Counter { functions, total: 0 }
    }
}

impl Object for Counter {
    fn call(&self, _: usize, draw: &mut Draw) -> Call {
        let f = draw.pick(self.functions);
        Call::new(f, if f == "read" { Data::Nil } else { Data::count(1 + draw.below(3)) })
    }

    fn answers(&self, _: usize, call: &Call) -> Vec<(Outcome, Counter)> {
        let total = match call.f {
            "read" => self.total,
            "decrement" => self.total - call.argument.int(),
            _ => self.total + call.argument.int(),
        };
        let returns_total = matches!(call.f, "read" | "add-and-get");
        let outcome = if returns_total { Outcome::of(Data::Int(total)) } else { Outcome::DONE };
        vec![(outcome, Counter { total, ..*self })]
    }

    fn preloaded(&self, draw: &mut Draw) -> (Counter, Data) {
        let total = draw.pick(&[1, 2, 7, 20]);
        (Counter { total, ..*self }, Data::Int(total))
    }

    fn initial_states(&self, _: &[&Operation]) -> Vec<Counter> {
        (-60..=80).map(|total| Counter { total, ..*self }).collect()
    }
}

/// Two accounts. Their balances are large enough to stay positive.
#[derive(Clone)]
pub struct Accounts {
    names: Shape,
    pub balances: [i64; 2],
}

impl Accounts {
    pub fn named(names: Shape) -> Accounts {
        Accounts { names, balances: [0, 0] }
    }

    pub fn snapshot(&self) -> Data {
        Data::Map(
            (0..2)
                .map(|account| (self.names.key(account), Data::Int(self.balances[account])))
                .collect(),
        )
    }
}

impl Object for Accounts {
    fn call(&self, _: usize, draw: &mut Draw) -> Call {
        if draw.chance(0.5) {
            return Call::new("read", Data::Nil);
        }
        let from = draw.below(2);
        let amount = Data::count(1 + draw.below(3));
        let fields =
            [("from", self.names.key(from)), ("to", self.names.key(1 - from)), ("amount", amount)];
        Call::new("transfer", Data::record(fields))
    }

    fn answers(&self, _: usize, call: &Call) -> Vec<(Outcome, Accounts)> {
        let Data::Map(fields) = &call.argument else {
            return vec![(Outcome::of(self.snapshot()), self.clone())];
        };
        let from = &fields[0].1;
        let amount = fields[2].1.int();
        let moved = if *from == self.names.key(0) { amount } else { -amount };
        let [first, second] = self.balances;
        vec![(Outcome::DONE, Accounts { balances: [first - moved, second + moved], ..*self })]
    }

    fn preloaded(&self, draw: &mut Draw) -> (Accounts, Data) {
        let accounts = Accounts { balances: [draw.pick(&[50, 52]), draw.pick(&[48, 50])], ..*self };
        (accounts.clone(), accounts.snapshot())
    }

    fn initial_states(&self, operations: &[&Operation]) -> Vec<Accounts> {
        let Some(Data::Map(read)) = results(operations, "read").pop() else {
            return vec![self.clone()];
        };
        let first = read[0].1.int();
        let second = read[1].1.int();
        (-40..=40)
            .map(|moved| Accounts { balances: [first + moved, second - moved], ..*self })
            .collect()
    }
}
