//! Locks. They differ in their number of permits and in which client may release them.
//!
//! - `mutex` has one permit, which any process may release. `acquire` fails with `held`, and
//!   `release` with `free`. `--initial` is `free` (the default) or `held`.
//! - `reentrant-mutex` admits one client, up to a limit. `acquire` fails with `held`, and `release`
//!   with `not-holder`. `--initial` is `{:limit N}`; by default there is no limit.
//! - `semaphore` has N permits, which any process may release. `acquire` fails with `unavailable`.
//!   `--initial` is N, by default 1.
//! - `fenced-lock` has one permit, which only the holder may release. `acquire` fails with `held`,
//!   and `release` with `not-holder`. `--initial` is an exclusive lower bound of the tokens; by
//!   default there is none.
//!
//! The meaning of each completion:
//!
//! - `ok`: the operation was legal and took effect.
//! - `fail` with the error above: an `acquire` found too few free permits, or a `release` found the
//!   lock free or held by another client.
//! - Any other `fail`: no effect.
//! - `info`: may take effect at any later time.
//!
//! The errors `already-held` and `not-held` of Jepsen's etcd test describe the client's own state
//! and not the lock's, so they count as any other `fail`. The argument of a semaphore operation is
//! a number of permits, 1 by default.
//!
//! The client is the `:client` field of the argument, or else the process. Jepsen replaces a
//! process after a crashed operation, so a client that may still hold the lock after such an
//! operation should set that field.
//!
//! # Fencing tokens
//!
//! `acquire` on a fenced lock returns a token greater than all earlier ones. If the token is
//! unknown, the model uses the last token plus one. A greater token only restricts later tokens, so
//! if an order is legal with some choice of the unknown token, it is legal with this smallest
//! choice too.

use std::collections::{BTreeMap, BTreeSet};

use labrys_history::{Completion, Operation, Value};
use rustc_hash::FxHashSet;

use super::{ModelChoiceError, shape};
use crate::builtin::declaration::{
    Argument, Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Levels,
    Mode, Property, Returns, Texts, Time,
};
use crate::builtin::inference;
use crate::linearizable::Linearizable;
use crate::types::anomaly::Anomaly;
use crate::types::class::{Class, ClassCall};
use crate::types::initial::{Candidates, never_observed};
use crate::types::model::{Meaning, Model, ModelError};

/// The argument of a lock without permits.
const CLIENT: Argument = Argument::Fields(&["client"]);
const ACQUIRE: Function =
    Function::new(&["acquire"], CLIENT, Returns::Acknowledgement).with_mode(Mode::Conditional);
const RELEASE: Function =
    Function::new(&["release"], CLIENT, Returns::Acknowledgement).with_mode(Mode::Conditional);

pub(crate) static MUTEX: Declaration = Declaration {
    name: "mutex",
    description: "acquire, release, by any process; --initial free or held (default: free)",
    functions: &[ACQUIRE, RELEASE],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::Plain,
    inference: Inference::Candidates {
        candidates: |_| Candidates::all([Value::keyword("held")]),
        is_plausible: |_, _| false,
        open: None,
    },
    time: Time::Order,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits {
        only_if: |operations| !shows_holders(operations),
        yields_to: &[],
    },
    property: Property::Linearizable {
        start: |initial| Lock::mutex(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    not_checked: &[],
};

pub(crate) static REENTRANT_MUTEX: Declaration = Declaration {
    name: "reentrant-mutex",
    description: "acquire, release, by the holder; --initial {:limit N} (default: no limit)",
    initial: InitialValue::Map,
    inference: Inference::by_search(open_reentrant_mutex),
    clients: Clients::UnlessInArgument("client"),
    detection: Detection::Never,
    property: Property::Linearizable {
        start: |initial| Lock::reentrant_mutex(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    ..MUTEX
};

pub(crate) static SEMAPHORE: Declaration = Declaration {
    name: "semaphore",
    description: "acquire, release of N permits; --initial PERMITS (default: 1)",
    functions: &[
        Function::update(&["acquire"]).requiring(&[]).with_mode(Mode::Conditional),
        Function::update(&["release"]).requiring(&[]).with_mode(Mode::Conditional),
    ],
    // The initial value is a capacity, and an unknown capacity would allow any number of holders.
    inference: Inference::Refused,
    detection: Detection::IfItFits { only_if: may_have_permits, yields_to: &[] },
    property: Property::Linearizable {
        start: |initial| Lock::semaphore(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    ..MUTEX
};

pub(crate) static FENCED_LOCK: Declaration = Declaration {
    name: "fenced-lock",
    description: "acquire, which returns an increasing fencing token, and release; --initial \
        TOKEN (default: none)",
    functions: &[
        Function::new(&["acquire"], CLIENT, Returns::Value)
            .requiring(&[])
            .with_mode(Mode::Conditional),
        RELEASE,
    ],
    inference: Inference::by_search(open_fenced_lock),
    clients: Clients::UnlessInArgument("client"),
    detection: Detection::IfItFits {
        only_if: |operations| !may_have_permits(operations) && !is_plain(operations),
        yields_to: &[],
    },
    property: Property::Linearizable {
        start: |initial| Lock::fenced_lock(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    ..MUTEX
};

/// The properties of a kind of lock.
#[derive(Debug)]
struct Rules {
    model: &'static Declaration,
    /// Whether only the holder can release or reacquire the lock.
    tracks_holder: bool,
    /// Whether operations take a number of permits.
    has_permits: bool,
    /// The error of an `acquire` that found too few permits.
    denied: &'static str,
    /// The error of a `release` that found the lock free or held by another client.
    unheld: Option<&'static str>,
}

static ANY_RELEASES: Rules = Rules {
    model: &MUTEX,
    tracks_holder: false,
    has_permits: false,
    denied: "held",
    unheld: Some("free"),
};
static REENTRANT: Rules = Rules {
    model: &REENTRANT_MUTEX,
    tracks_holder: true,
    unheld: Some("not-holder"),
    ..ANY_RELEASES
};
static COUNTING: Rules = Rules {
    model: &SEMAPHORE,
    has_permits: true,
    denied: "unavailable",
    unheld: None,
    ..ANY_RELEASES
};
static FENCED: Rules = Rules { model: &FENCED_LOCK, ..REENTRANT };

/// The effect or observation of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    Acquire,
    Release,
    /// A failed `acquire`.
    Denied,
    /// A failed `release`.
    Unheld,
}

/// A call on a lock, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LockCall {
    action: Action,
    permits: u64,
    /// The caller, if the lock tracks its holder.
    client: Option<Value>,
    /// The token that an acquisition returned.
    token: Option<i64>,
}

/// The state of a lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Held {
    permits: u64,
    /// The holder, if the lock tracks it.
    client: Option<Value>,
    /// The greatest token so far, if the lock has tokens.
    token: Option<i64>,
}

/// The models `mutex`, `reentrant-mutex`, `semaphore` and `fenced-lock`.
#[derive(Clone, Debug)]
pub struct Lock {
    rules: &'static Rules,
    /// The capacity.
    permits: u64,
    initial: Held,
}

impl Lock {
    pub fn mutex(initial: &Value) -> Result<Lock, ModelChoiceError> {
        let permits = match initial.as_text() {
            Some("held") => 1,
            Some("free") => 0,
            None if initial.is_nil() => 0,
            _ => return Err(MUTEX.wrong_initial("free or held", initial)),
        };
        Ok(Lock { rules: &ANY_RELEASES, permits: 1, initial: Held { permits, ..Held::default() } })
    }

    pub fn reentrant_mutex(initial: &Value) -> Result<Lock, ModelChoiceError> {
        let limit = initial
            .get("limit")
            .and_then(Value::as_int)
            .and_then(|limit| u64::try_from(limit).ok());
        let permits = match limit {
            None if initial.is_nil() => u64::MAX,
            Some(limit @ 1..) => limit,
            _ => {
                return Err(REENTRANT_MUTEX.wrong_initial("{:limit N} with N above 0", initial));
            }
        };
        Ok(Lock { rules: &REENTRANT, permits, initial: Held::default() })
    }

    pub fn semaphore(initial: &Value) -> Result<Lock, ModelChoiceError> {
        let permits = match (initial, initial.as_int().map(u64::try_from)) {
            (Value::Nil, _) => 1,
            (_, Some(Ok(permits))) => permits,
            _ => return Err(SEMAPHORE.wrong_initial("a number of permits", initial)),
        };
        Ok(Lock { rules: &COUNTING, permits, initial: Held::default() })
    }

    pub fn fenced_lock(initial: &Value) -> Result<Lock, ModelChoiceError> {
        let token = match initial {
            Value::Nil => Some(i64::MIN),
            Value::Int(token) => Some(*token),
            _ => return Err(FENCED_LOCK.wrong_initial("a number", initial)),
        };
        Ok(Lock { rules: &FENCED, permits: 1, initial: Held { token, ..Held::default() } })
    }

    fn permits_of(&self, operation: &Operation) -> Result<u64, ModelError> {
        let permits = match operation.value() {
            _ if !self.rules.has_permits => Some(1),
            Value::Nil => Some(1),
            Value::Int(number) => u64::try_from(*number).ok().filter(|&number| number > 0),
            _ => None,
        };
        permits
            .ok_or_else(|| self.rules.model.wrong_argument(operation, "a positive number or nil"))
    }

    /// Says who holds the lock, e.g. `held by 3`.
    fn occupancy(&self, held: &Held) -> String {
        let state = match (&held.client, held.permits) {
            (_, taken) if self.rules.has_permits => format!("{taken} of {} taken", self.permits),
            (_, 0) => "free".to_owned(),
            (None, _) => "held".to_owned(),
            (Some(client), 1) => format!("held by {client}"),
            (Some(client), times) => format!("held by {client} {times} times"),
        };
        // Until a result shows a token, the state counts up from the least integer.
        let shown = held.token.filter(|token| *token > i64::MIN / 2);
        let token = shown.map_or_else(String::new, |token| format!(", last token {token}"));
        format!("{state}{token}")
    }
}

/// Returns whether the results show that the lock knows its holder: an `acquire` returned a token,
/// or a `release` failed with `not-holder`.
fn shows_holders(operations: &[Operation]) -> bool {
    operations.iter().any(|operation| match (operation.f(), operation.completion()) {
        // 0 and 1 may be flags, so they are tokens only beside others, or with `--model`.
        ("acquire", Completion::Ok { value, .. }) => {
            !matches!(value, Value::Nil | Value::Int(0 | 1)) && value != operation.value()
        }
        ("release", _) => shape::failed_with(operation, "not-holder"),
        _ => false,
    })
}

/// Returns whether the results show no holders, and every `release` that did not fail came from a
/// client that had acquired the lock. If so, tracking the holder would reveal no violation that
/// `mutex` misses: each acquisition needs a release of the previous one, and only the holder
/// releases. Jepsen's clients continue as new processes after an indeterminate operation, so if the
/// history has one, this does not check which client a release came from.
fn is_plain(operations: &[Operation]) -> bool {
    let mut held = FxHashSet::default();
    let is_by_holder = |operation: &Operation| {
        let holder = (operation.key().cloned(), shape::caller(operation));
        match (operation.f(), operation.completion()) {
            ("acquire", Completion::Ok { .. }) => {
                held.insert(holder);
                true
            }
            ("release", Completion::Ok { .. }) => held.remove(&holder),
            _ => true,
        }
    };
    !shows_holders(operations)
        && (operations.iter().any(Operation::is_unknown) || operations.iter().all(is_by_holder))
}

/// Returns whether the history may be that of a semaphore: every argument is a number, and every
/// result is nil or echoes the argument.
fn may_have_permits(operations: &[Operation]) -> bool {
    operations.iter().all(|operation| match operation.result() {
        Some(value) if !value.is_nil() && value != operation.value() => false,
        _ => operation.value().as_int().is_some(),
    })
}

impl Model for Lock {
    type State = Held;
    type Call = LockCall;

    fn name(&self) -> &str {
        self.rules.model.name
    }

    fn init(&self) -> Held {
        self.initial.clone()
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<LockCall>, ModelError> {
        let Rules { model, tracks_holder, denied, unheld, .. } = *self.rules;
        let (action, fails, error_of_failure) = match operation.f() {
            "acquire" => (Action::Acquire, Action::Denied, Some(denied)),
            "release" => (Action::Release, Action::Unheld, unheld),
            _ => return Err(model.unknown_function(operation)),
        };
        let permits = self.permits_of(operation)?;
        let client = tracks_holder.then(|| shape::caller(operation));
        let call = LockCall { action, permits, client, token: None };
        let has_token = action == Action::Acquire && self.initial.token.is_some();
        match operation.result() {
            None if error_of_failure.is_some_and(|error| shape::failed_with(operation, error)) => {
                Ok(Meaning::Completed(LockCall { action: fails, ..call }))
            }
            // A completion that echoes its argument carries no token.
            Some(value) if has_token && !value.is_nil() && *value != *operation.value() => {
                let wrong = || model.wrong_result(operation, "a token, which is a number", value);
                let token = Some(value.as_int().ok_or_else(wrong)?);
                Ok(Meaning::Completed(LockCall { token, ..call }))
            }
            _ => Ok(shape::of_update(operation, call)),
        }
    }

    fn step(&self, held: &Held, call: &LockCall) -> Option<Held> {
        let LockCall { action, permits, ref client, token } = *call;
        let is_available =
            (held.permits == 0 || held.client == *client) && permits <= self.permits - held.permits;
        let is_held = held.permits >= permits && held.client == *client;
        let holding = |permits: u64, token| {
            let client = if permits > 0 { client.clone() } else { None };
            Held { permits, client, token }
        };
        match action {
            Action::Acquire => {
                let token = held.token.map(|last| token.unwrap_or(last.saturating_add(1)));
                let is_legal = is_available && (token.is_none() || token > held.token);
                is_legal.then(|| holding(held.permits + permits, token))
            }
            Action::Release => is_held.then(|| holding(held.permits - permits, held.token)),
            Action::Denied => (!is_available).then(|| held.clone()),
            Action::Unheld => (!is_held).then(|| held.clone()),
        }
    }

    fn refusal(&self, held: &Held, call: &LockCall) -> String {
        let name = self.rules.model.name;
        format!("{}, but the {name} is {}", self.describe_call(call), self.occupancy(held))
    }

    fn anomaly(&self, held: &Held, call: &LockCall) -> Option<Anomaly> {
        let without_token = LockCall { token: None, ..call.clone() };
        self.step(held, &without_token).map(|_| Anomaly::NonMonotonicId)
    }

    /// The state is a permit count and a holder, so it is finite unless the count is unbounded or
    /// there are tokens.
    fn is_finite(&self) -> bool {
        self.permits < u64::MAX && self.initial.token.is_none()
    }

    fn class(&self) -> Option<Class> {
        Some(Class::Lock { is_held: self.initial.permits > 0 })
    }

    fn role<'c>(&self, call: &'c LockCall) -> Option<ClassCall<'c>> {
        Some(match call.action {
            Action::Acquire => ClassCall::Acquire(call.permits, call.client.as_ref()),
            Action::Release => ClassCall::Release(call.permits, call.client.as_ref()),
            Action::Denied => ClassCall::Denied,
            Action::Unheld => ClassCall::Unheld,
        })
    }

    fn describe_call(&self, call: &LockCall) -> String {
        let permits =
            if self.rules.has_permits { format!(" {}", call.permits) } else { String::new() };
        let by = call.client.as_ref().map_or_else(String::new, |client| format!(" by {client}"));
        match call.action {
            Action::Acquire => {
                let token =
                    call.token.map_or_else(String::new, |token| format!(" → token {token}"));
                format!("acquire{permits}{by}{token}")
            }
            Action::Release => format!("release{permits}{by}"),
            Action::Denied => format!("acquire{permits}{by} → {}", self.rules.denied),
            Action::Unheld => {
                format!("release{permits}{by} → {}", self.rules.unheld.unwrap_or_default())
            }
        }
    }

    fn describe_state(&self, held: &Held) -> String {
        format!("{} = {}", self.rules.model.name, self.occupancy(held))
    }
}

/// Returns the checker for a fenced lock that allows any token at first, and is free or held by any
/// client.
fn open_fenced_lock(operations: &[Operation<'_>]) -> Linearizable {
    let free = Held { permits: 0, client: None, token: Some(i64::MIN) };
    let callers: BTreeSet<Value> =
        operations.iter().map(shape::caller).chain([never_observed()]).collect();
    let held =
        callers.into_iter().map(|client| Held { permits: 1, client: Some(client), ..free.clone() });
    let starts = held.chain([free.clone()]);
    inference::one_of(Lock { rules: &FENCED, permits: 1, initial: free.clone() }, starts)
}

/// Returns the checker for a reentrant mutex without a limit that is free at first, or held any
/// number of times by any client.
fn open_reentrant_mutex(operations: &[Operation<'_>]) -> Linearizable {
    let mut by_caller = BTreeMap::new();
    by_caller.insert(never_observed(), Vec::new());
    for operation in operations {
        by_caller.entry(shape::caller(operation)).or_default().push(*operation);
    }
    let held = by_caller.iter().flat_map(|(client, own)| {
        // All counts that the client can never release entirely are alike.
        (1..=max_released(own) + 1).map(|permits| Held {
            permits,
            client: Some(client.clone()),
            token: None,
        })
    });
    let starts = held.chain([Held::default()]);
    inference::one_of(
        Lock { rules: &REENTRANT, permits: u64::MAX, initial: Held::default() },
        starts,
    )
}

/// Returns how far the releases among `operations` can ever be ahead of the acquisitions.
fn max_released(operations: &[Operation<'_>]) -> u64 {
    let change = |operation: &Operation<'_>| match (operation.f(), operation.completion()) {
        ("acquire", Completion::Ok { .. }) => Some((operation.completed_at()?, 1)),
        ("release", Completion::Ok { .. } | Completion::Info { .. }) => {
            Some((operation.invoked_at(), -1))
        }
        _ => None,
    };
    let mut changes: Vec<(u64, i64)> = operations.iter().filter_map(change).collect();
    changes.sort_unstable();
    let mut holds = 0;
    let mut least = 0_i64;
    for (_, change) in changes {
        holds += change;
        least = least.min(holds);
    }
    least.unsigned_abs()
}

#[cfg(test)]
mod tests {
    use labrys_history::Value;
    use labrys_seed::{Rng, Seed};
    use rand::RngExt as _;

    use super::is_plain;
    use crate::builtin::catalog::find;
    use crate::builtin::models::testing::{
        Answer, Called, Object, Op, Outcome, agrees_with_brute_force, recorded,
    };
    use crate::types::checker::Context;
    use crate::types::verdict::Validity;

    struct Mutex;

    impl Object for Mutex {
        /// Whether it is held.
        type State = bool;
        const NAME: &'static str = "mutex";

        fn start(rng: &mut Rng) -> (Value, bool) {
            let starts = [
                (Value::Nil, false),
                (Value::Symbol("free".into()), false),
                (Value::keyword("held"), true),
            ];
            starts[rng.random_range(0..3)].clone()
        }

        fn call(rng: &mut Rng, process: u64) -> Called {
            let f = if rng.random_bool(0.5) { "acquire" } else { "release" };
            Called { process, key: None, f, argument: Value::Nil }
        }

        fn answers(&is_held: &bool, call: &Called) -> Vec<(Answer, bool)> {
            // This error describes only the client, so the model ignores it.
            let unknown = (Answer::Fail("not-held"), is_held);
            let wants_it_held = call.f == "release";
            if is_held == wants_it_held {
                return vec![(Answer::Ok(Value::Bool(true)), !is_held), unknown];
            }
            vec![(Answer::Fail(if is_held { "held" } else { "free" }), is_held), unknown]
        }
    }

    #[test]
    fn a_mutex_agrees_with_brute_force() {
        let outcomes =
            "acquire held, acquire, acquire not-held, release free, release, release not-held";
        agrees_with_brute_force::<Mutex>(outcomes);
    }

    struct ReentrantMutex;

    impl Object for ReentrantMutex {
        /// The limit, the holder, and the hold count.
        type State = (i64, Option<Value>, i64);
        const NAME: &'static str = "reentrant-mutex";

        fn start(rng: &mut Rng) -> (Value, Self::State) {
            match rng.random_range(0..3) {
                0 => (Value::Nil, (i64::MAX, None, 0)),
                limit => (
                    Value::map(vec![(Value::keyword("limit"), Value::Int(limit))]),
                    (limit, None, 0),
                ),
            }
        }

        fn call(rng: &mut Rng, process: u64) -> Called {
            let f = if rng.random_bool(0.6) { "acquire" } else { "release" };
            let named = Value::map(vec![(Value::keyword("client"), Value::string("a"))]);
            let argument = if rng.random_bool(0.5) { named } else { Value::Nil };
            Called { process, key: None, f, argument }
        }

        fn answers(
            (limit, holder, times): &Self::State,
            call: &Called,
        ) -> Vec<(Answer, Self::State)> {
            let caller = match &call.argument {
                Value::Nil => Value::Int(call.process as i64),
                _ => Value::string("a"),
            };
            let is_mine = *times > 0 && *holder == Some(caller.clone());
            let after = |times: i64| (*limit, (times > 0).then(|| caller.clone()), times);
            let same = (*limit, holder.clone(), *times);
            vec![match call.f {
                "acquire" if *times == 0 || is_mine && times < limit => {
                    (Answer::Ok(Value::Bool(true)), after(times + 1))
                }
                "acquire" => (Answer::Fail("held"), same),
                _ if is_mine => (Answer::Ok(Value::Bool(true)), after(times - 1)),
                _ => (Answer::Fail("not-holder"), same),
            }]
        }
    }

    #[test]
    fn a_reentrant_mutex_agrees_with_brute_force() {
        agrees_with_brute_force::<ReentrantMutex>(
            "acquire held, acquire, release, release not-holder",
        );
    }

    struct Semaphore;

    impl Object for Semaphore {
        /// The total and the free permits.
        type State = (i64, i64);
        const NAME: &'static str = "semaphore";

        fn start(rng: &mut Rng) -> (Value, (i64, i64)) {
            match rng.random_range(0..4) {
                0 => (Value::Nil, (1, 1)),
                permits => (Value::Int(permits), (permits, permits)),
            }
        }

        fn call(rng: &mut Rng, process: u64) -> Called {
            let f = if rng.random_bool(0.6) { "acquire" } else { "release" };
            let argument = if rng.random_bool(0.5) { Value::Nil } else { Value::Int(2) };
            Called { process, key: None, f, argument }
        }

        fn answers(&(permits, free): &(i64, i64), call: &Called) -> Vec<(Answer, (i64, i64))> {
            let number = call.argument.as_int().unwrap_or(1);
            let done = Answer::Ok(Value::Bool(true));
            match call.f {
                "acquire" if free >= number => vec![(done, (permits, free - number))],
                "acquire" => vec![(Answer::Fail("unavailable"), (permits, free))],
                _ if free + number <= permits => vec![(done, (permits, free + number))],
                _ => Vec::new(),
            }
        }
    }

    #[test]
    fn a_semaphore_agrees_with_brute_force() {
        agrees_with_brute_force::<Semaphore>("acquire, acquire unavailable, release");
    }

    struct FencedLock;

    /// An exclusive upper bound of the tokens.
    const GREATEST: i64 = 20;

    impl Object for FencedLock {
        /// The holder and the last token.
        type State = (Option<u64>, i64);
        const NAME: &'static str = "fenced-lock";

        fn start(rng: &mut Rng) -> (Value, Self::State) {
            match rng.random_range(0..3) {
                0 => (Value::Int(2), (None, 2)),
                _ => (Value::Int(0), (None, 0)),
            }
        }

        fn call(rng: &mut Rng, process: u64) -> Called {
            let f = if rng.random_bool(0.6) { "acquire" } else { "release" };
            let argument = if rng.random_bool(0.3) { Value::Int(GREATEST) } else { Value::Nil };
            Called { process, key: None, f, argument }
        }

        fn answers(&(holder, last): &Self::State, call: &Called) -> Vec<(Answer, Self::State)> {
            let process = call.process;
            match (call.f, holder) {
                ("acquire", None) => {
                    let with = |token: i64| (Some(process), token);
                    let mut answers: Vec<(Answer, Self::State)> = Vec::new();
                    for token in last + 1..GREATEST {
                        // Prefer the next tokens.
                        let times = if token < last + 3 { 5 } else { 1 };
                        let answer = (Answer::Ok(Value::Int(token)), with(token));
                        answers.extend(std::iter::repeat_n(answer, times));
                    }
                    // The completion echoes the argument, so the token is unknown.
                    let unseen = |token| (Answer::Ok(call.argument.clone()), with(token));
                    answers.extend((last + 1..last + 4).map(unseen));
                    answers
                }
                ("acquire", Some(_)) => vec![(Answer::Fail("held"), (holder, last))],
                (_, Some(other)) if other == process => {
                    vec![(Answer::Ok(Value::Bool(true)), (None, last))]
                }
                _ => vec![(Answer::Fail("not-holder"), (holder, last))],
            }
        }

        fn effects(state: &Self::State, call: &Called) -> Vec<Self::State> {
            let mut effects: Vec<Self::State> =
                Self::answers(state, call).into_iter().map(|(_, after)| after).collect();
            effects.sort_unstable();
            effects.dedup();
            effects.truncate(4);
            effects
        }
    }

    #[test]
    fn a_fenced_lock_agrees_with_brute_force() {
        agrees_with_brute_force::<FencedLock>("acquire held, acquire, release, release not-holder");
    }

    /// Generates clients that mostly alternate between `acquire` and `release`.
    fn alternating_clients(rng: &mut Rng) -> Vec<Op> {
        let mut ops = Vec::new();
        for process in 0..2 {
            let mut completed = rng.random_range(0..10);
            for turn in 0..rng.random_range(1..=4) {
                let f = if (turn % 2 == 0) ^ rng.random_bool(0.07) { "acquire" } else { "release" };
                let outcome = match (rng.random_range(0..10), f) {
                    (0, "acquire") => Outcome::Answered(Answer::Fail("held")),
                    _ => Outcome::Answered(Answer::Ok(Value::Nil)),
                };
                let invoked = completed + rng.random_range(1..6);
                completed = invoked + rng.random_range(1..12);
                let call = Called { process, key: None, f, argument: Value::Nil };
                ops.push(Op { call, outcome, invoked, completed });
            }
        }
        ops
    }

    #[test]
    fn mutex_and_fenced_lock_agree_on_plain_histories() {
        let mut found = [0; 2];
        for number in 0..2_000 {
            let ops = alternating_clients(&mut Seed(0x10c4).fork_index(number).rng());
            let recorded = recorded(&ops);
            let operations = recorded.operations();
            if !is_plain(&operations) {
                continue;
            }
            let [one, other] = ["mutex", "fenced-lock"].map(|model| {
                let checked =
                    find(model, None).unwrap().check_operations(&operations, &Context::default());
                checked.unwrap().validity
            });
            assert_eq!(one, other, "{ops:#?}");
            found[usize::from(one == Validity::Valid)] += 1;
        }
        assert!(found.iter().all(|number| *number > 100), "{found:?}");
    }
}
