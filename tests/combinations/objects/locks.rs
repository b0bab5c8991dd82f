//! Locks and leases.

use std::collections::BTreeMap;

use super::{register_values, results, subsets};
use crate::data::{Data, Shape};
use crate::history::{Call, Draw, Operation, Outcome};
use crate::linearizable::Object;

/// No simulated system issues a greater token.
const LAST_TOKEN: i64 = 45;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Mutex,
    Reentrant,
    Semaphore,
    Fenced,
}

#[derive(Clone)]
pub struct Lock {
    kind: Kind,
    capacity: i64,
    taken: i64,
    holder: Option<usize>,
    token: i64,
}

impl Lock {
    pub fn new(kind: Kind) -> Lock {
        Lock {
            kind,
            capacity: if kind == Kind::Reentrant { i64::MAX } else { 1 },
            taken: 0,
            holder: None,
            token: 0,
        }
    }

    /// Returns whether the lock makes no difference between `process` and its holder, if it has
    /// one.
    fn admits(&self, process: usize) -> bool {
        matches!(self.kind, Kind::Mutex | Kind::Semaphore)
            || self.taken == 0
            || self.holder == Some(process)
    }
}

impl Object for Lock {
    fn call(&self, process: usize, draw: &mut Draw) -> Call {
        let can_release = self.taken > 0 && self.admits(process);
        let f =
            if draw.chance(if can_release { 0.7 } else { 0.15 }) { "release" } else { "acquire" };
        Call::new(
            f,
            if self.kind == Kind::Semaphore { Data::Int(draw.pick(&[1, 1, 2])) } else { Data::Nil },
        )
    }

    fn answers(&self, process: usize, call: &Call) -> Vec<(Outcome, Lock)> {
        let permits = if call.argument.is_nil() { 1 } else { call.argument.int() };
        let taken = if call.f == "acquire" { self.taken + permits } else { self.taken - permits };
        if !self.admits(process) || !(0..=self.capacity).contains(&taken) {
            let outcome = match (call.f, self.kind) {
                ("acquire", Kind::Semaphore) => Outcome::Rejected("unavailable"),
                ("acquire", Kind::Mutex | Kind::Reentrant | Kind::Fenced) => {
                    Outcome::Rejected("held")
                }
                (_, Kind::Semaphore) => Outcome::Failed,
                (_, Kind::Mutex) => Outcome::Rejected("free"),
                (_, Kind::Reentrant | Kind::Fenced) => Outcome::Rejected("not-holder"),
            };
            return vec![(outcome, self.clone())];
        }
        let next = Lock { taken, holder: Some(process), ..*self };
        if self.kind == Kind::Fenced && call.f == "acquire" {
            let issue = |token| (Outcome::of(Data::Int(token)), Lock { token, ..next });
            return (self.token + 1..=LAST_TOKEN).map(issue).collect();
        }
        vec![(Outcome::DONE, next)]
    }

    fn preloaded(&self, draw: &mut Draw) -> (Lock, Data) {
        match self.kind {
            Kind::Mutex => (Lock { taken: 1, ..*self }, Data::Name("held")),
            Kind::Reentrant if draw.start.is_hidden() => {
                (Lock { taken: 2, holder: Some(0), ..*self }, Data::Nil)
            }
            Kind::Reentrant => {
                (Lock { capacity: 2, ..*self }, Data::record([("limit", Data::Int(2))]))
            }
            Kind::Semaphore => (Lock { capacity: 3, ..*self }, Data::Int(3)),
            Kind::Fenced if draw.start.is_hidden() => {
                (Lock { taken: 1, holder: Some(0), token: 5, ..*self }, Data::Nil)
            }
            Kind::Fenced => (Lock { token: 5, ..*self }, Data::Int(5)),
        }
    }

    fn initial_states(&self, operations: &[&Operation]) -> Vec<Lock> {
        let holders = operations.iter().map(|operation| Some(operation.process)).chain([None]);
        let most = if self.kind == Kind::Reentrant { operations.len() as i64 + 1 } else { 1 };
        let held = |holder| (1..=most).map(move |taken| Lock { taken, holder, ..*self });
        holders.flat_map(held).chain([self.clone()]).collect()
    }
}

/// A register that accepts a write only with a token that is neither outdated nor released.
#[derive(Clone, Default)]
pub struct FencedRegister {
    token: i64,
    is_held: bool,
    value: Data,
}

impl Object for FencedRegister {
    fn call(&self, _: usize, draw: &mut Draw) -> Call {
        let token = Data::Int(self.token);
        match draw.below(6) {
            0 | 1 => Call::new("read", Data::Nil),
            2 | 3 if self.is_held => Call::new("write-if-held", Data::list([token, draw.value()])),
            4 if self.is_held => Call::new("release", token),
            _ => Call::new("acquire", Data::Nil),
        }
    }

    fn answers(&self, _: usize, call: &Call) -> Vec<(Outcome, FencedRegister)> {
        let next =
            |token, is_held, value: &Data| FencedRegister { token, is_held, value: value.clone() };
        let used = match (call.f, call.argument.items()) {
            ("read", _) => return vec![(Outcome::of(self.value.clone()), self.clone())],
            ("acquire", _) => {
                let issue = |token| (Outcome::of(Data::Int(token)), next(token, true, &self.value));
                return (self.token + 1..=LAST_TOKEN).map(issue).collect();
            }
            ("write-if-held", [token, value]) => next(token.int(), true, value),
            _ => next(call.argument.int(), false, &self.value),
        };
        let is_allowed = used.token > self.token || used.token == self.token && self.is_held;
        vec![if is_allowed { (Outcome::DONE, used) } else { (Outcome::Failed, self.clone()) }]
    }

    fn preloaded(&self, draw: &mut Draw) -> (FencedRegister, Data) {
        let value = draw.old_value();
        (FencedRegister { value: value.clone(), ..*self }, value)
    }

    fn initial_states(&self, operations: &[&Operation]) -> Vec<FencedRegister> {
        register_values(operations)
            .into_iter()
            .map(|value| FencedRegister { value, ..*self })
            .collect()
    }
}

/// A key that is attached to a lease. Leases last for 1 ms, which is less than any operation takes,
/// so they may expire at any time.
#[derive(Clone, Default)]
pub struct Leases {
    /// Whether each lease that was granted is still live.
    is_live: BTreeMap<i64, bool>,
    /// The lease of the key, and its value.
    key: Option<(i64, Data)>,
}

/// The ID of a lease from before the history. The generator never grants it, so that it does not
/// look like that of another key.
const EARLIER: i64 = 10;

impl Leases {
    fn ended(mut self, lease: i64) -> Leases {
        self.is_live.insert(lease, false);
        self.key.take_if(|(owner, _)| *owner == lease);
        self
    }

    fn execute(self, call: &Call) -> (Outcome, Leases) {
        if call.f == "read" {
            return (Outcome::of(self.key.clone().unwrap_or_default().1), self);
        }
        let lease = call.argument.items().first().unwrap_or(&call.argument).int();
        match (call.f, call.argument.items()) {
            _ if self.is_live.get(&lease) != Some(&true) => {
                (Outcome::Rejected("lease-unknown"), self)
            }
            ("put", [_, value]) => {
                (Outcome::DONE, Leases { key: Some((lease, value.clone())), ..self })
            }
            ("revoke", _) => (Outcome::DONE, self.ended(lease)),
            _ => (Outcome::DONE, self),
        }
    }
}

impl Object for Leases {
    const RETURNING_IDS: &[&str] = &["grant"];

    fn call(&self, _: usize, draw: &mut Draw) -> Call {
        let f = draw.pick(&["grant", "put", "put", "read", "read", "keep-alive", "revoke"]);
        if f == "grant" || self.is_live.is_empty() {
            return Call::new("grant", Data::Int(1));
        }
        let lease = Data::Int(draw.pick(&self.is_live.keys().copied().collect::<Vec<_>>()));
        match f {
            "read" => Call::new(f, Data::Nil),
            "put" => Call::new(f, Data::list([lease, draw.value()])),
            _ => Call::new(f, lease),
        }
    }

    fn answers(&self, _: usize, call: &Call) -> Vec<(Outcome, Leases)> {
        if call.f == "grant" {
            let grant = |lease| {
                let mut next = self.clone();
                next.is_live.insert(lease, true);
                (Outcome::of(Data::list([Data::Int(lease), call.argument.clone()])), next)
            };
            // Any ID is legal. The generator takes one of the first, so that no two keys get the
            // same, as in etcd.
            let is_second = Shape::ALL.iter().any(|shape| call.key == Some(shape.key(1)));
            return (11..50)
                .map(|lease| if is_second { 60 - lease } else { lease })
                .chain([EARLIER])
                .filter(|lease| !self.is_live.contains_key(lease))
                .map(grant)
                .collect();
        }
        let live = self.is_live.iter().filter(|(_, is_live)| **is_live).map(|(lease, _)| *lease);
        let after =
            |expired: Vec<i64>| expired.into_iter().fold(self.clone(), Leases::ended).execute(call);
        subsets(live).into_iter().map(after).collect()
    }

    /// `--initial` cannot describe this state.
    fn preloaded(&self, draw: &mut Draw) -> (Leases, Data) {
        (
            Leases {
                is_live: BTreeMap::from([(EARLIER, true)]),
                key: Some((EARLIER, draw.value())),
            },
            Data::Nil,
        )
    }

    fn initial_states(&self, operations: &[&Operation]) -> Vec<Leases> {
        let granted: Vec<i64> =
            results(operations, "grant").iter().map(|grant| grant.items()[0].int()).collect();
        let uses =
            operations.iter().filter(|operation| !["grant", "read"].contains(&operation.call.f));
        let used = uses.map(|Operation { call, .. }| {
            call.argument.items().first().unwrap_or(&call.argument).int()
        });
        // No operation mentions lease 99.
        let is_live: BTreeMap<i64, bool> = used
            .chain([99])
            .filter(|lease| !granted.contains(lease))
            .map(|lease| (lease, true))
            .collect();
        let values = register_values(operations);
        let keys = is_live
            .keys()
            .flat_map(|&lease| values.iter().map(move |value| Some((lease, value.clone()))));
        keys.chain([None]).map(|key| Leases { is_live: is_live.clone(), key }).collect()
    }
}
