//! What anomalies leave open: does a level hold that none of them violates? Where this finishes, it knows.
//!
//! Registers show the order of their values only in part, so without an anomaly a level may still be violated. Lists show it, and so whether
//! transactions are serializable. But no anomaly says that a transaction missed a part of what another one did, and appends that no read shows
//! may have no order that a level allows.
//!
//! Each value is written once, and this is enough for more: each level demands an order in which transactions commit, and says which transactions
//! another one must have seen ([`Demand`]). A register then returned the last value among those, so that all others come before it, and a list
//! all of them. Weak levels hold if these constraints do not contradict each other: O(n · sessions), or O(n²) where the order of sessions does not
//! count and is violated. For the stronger ones an order is searched for, with a budget. A few levels are only compared with these: if
//! the stronger ones are violated and the weaker ones are not, the answer is unknown. (Biswas and Enea, "On the complexity of checking transactional consistency", OOPSLA 2019;
//! Møldrup and Pavlogiannis, "AWDIT: an optimal weak database isolation tester", PLDI 2025; for lists: Cerone, Bernardi and Gotsman 2015, with all
//! appends that are visible in place of the last write)

use std::mem::replace;

use labrys_history::Operation;

use super::accesses::{Accesses, Read};
use super::consistency::{Level, Levels};
use super::contradiction::{self, Orders, Words};
use super::findings::Findings;
use super::history::{Action, INITIAL, NONE, Step, Transactions, end_of, sessions_of};
use super::list_append::Lists;
use super::rw_register::{Assumption, Registers};
use super::seen::{self, Constraint, Kept};
use super::sequence::Effort;
use super::{Isolation, Order, explain, real_time, sequence, within};
use crate::budget::{Exhausted, Meter};
use crate::verdict::{Evidence, InvolvedTransaction, IsolationAnomaly};

/// A search for an order looks at all transactions of unknown outcome again and again. With more of them, it could take the time that a contradiction
/// needs to be found.
const FEW_UNKNOWN: usize = 1 << 9;

/// What a level demands of each transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Demand {
    /// After it has read from a transaction, it sees all effects of that one.
    MonotonicView,
    /// It sees all effects of each transaction that it reads from.
    Atomic,
    /// Also of all transactions that these may depend on.
    Causal,
    /// It reads from the state at some moment before its commit.
    Snapshot,
    /// Also, no other transaction changes what it writes between that moment and its commit.
    ExclusiveSnapshot,
    /// It reads from the state at its commit.
    Serial,
}

/// The levels that are decided, and the order of transactions that each demands. Each stands behind those that it includes. No read is of a predicate,
/// so repeatable reads are serializable.
const DECIDED: [(&str, Demand, Order); 14] = [
    ("monotonic-atomic-view", Demand::MonotonicView, Order::Data),
    ("read-atomic", Demand::Atomic, Order::Data),
    ("causal-cerone", Demand::Causal, Order::Data),
    ("prefix", Demand::Snapshot, Order::Data),
    ("repeatable-read", Demand::Serial, Order::Data),
    ("snapshot-isolation", Demand::ExclusiveSnapshot, Order::Data),
    ("serializable", Demand::Serial, Order::Data),
    ("strong-session-read-atomic", Demand::Atomic, Order::Process),
    ("strong-session-causal", Demand::Causal, Order::Process),
    ("strong-session-prefix", Demand::Snapshot, Order::Process),
    ("strong-session-snapshot-isolation", Demand::ExclusiveSnapshot, Order::Process),
    ("strong-session-serializable", Demand::Serial, Order::Process),
    ("strong-snapshot-isolation", Demand::ExclusiveSnapshot, Order::Realtime),
    ("strict-serializable", Demand::Serial, Order::Realtime),
];

/// The strongest level whose violations need no order of the values: anomalies show all of them.
const SHOWN_BY_ANOMALIES: &str = "strong-read-committed";

/// Decides on the level that is asked for, if the anomalies in `findings` leave it open. `lists` is the order of the values, if they are in lists.
///
/// # Errors
/// What ran out.
pub(super) fn decide(
    isolation: &Isolation,
    transactions: &mut Transactions<'_>,
    lists: Option<&Lists>,
    findings: &mut Findings,
    meter: &Meter<'_>,
) -> Result<(), Exhausted> {
    let level = isolation.level;
    let mut doubtful = findings.doubtful();
    if doubtful.contains(level) || Level::of_table(SHOWN_BY_ANOMALIES).included().contains(level) {
        return Ok(());
    }
    // Elle's lattice lacks this: no cycle of that level has fewer than two anti-dependencies (Cerone and Gotsman, "Analysing snapshot isolation", 2016).
    if level == Level::of_table("parallel-snapshot-isolation")
        && let Some(anomaly) = findings.worst(Level::of_table("consistent-view")).cloned()
    {
        let violates = vec![level.name().to_owned()];
        findings.violation = Some(Evidence::Anomaly(IsolationAnomaly { violates, ..anomaly }));
        return Ok(());
    }
    let levels = DECIDED.iter().map(|&(name, demand, order)| (Level::of_table(name), demand, order));
    let including: Vec<(Level, Demand, Order)> =
        levels.clone().filter(|(other, ..)| other.included().contains(level)).collect();
    let is_shown =
        |(other, demand, _): &(Level, Demand, Order)| *demand == Demand::Serial && !doubtful.contains(*other);
    // Transactions on lists are serializable if no cycle says otherwise.
    if lists.is_some() && including.iter().any(is_shown) {
        return Ok(());
    }
    for (other, demand, order) in including {
        if doubtful.contains(other) {
            continue;
        }
        let question = Question { isolation, lists, demand };
        let Some(violation) = question.violation(order, transactions, meter)? else { return Ok(()) };
        if other == level {
            findings.violation = Some(violation);
            return Ok(());
        }
        doubtful = doubtful.union(Levels::of([other]).with_stronger());
    }
    if let Some((_, demand, order)) = levels.clone().rfind(|(other, ..)| level.included().contains(*other))
        && let Some(violation) =
            (Question { isolation, lists, demand }).violation(order, transactions, meter)?
    {
        findings.violation = Some(violation);
        return Ok(());
    }
    let why = "levels that include it are violated, and whether it is violated itself is not decided";
    findings.give_up(Levels::of([level]), why.to_owned());
    Ok(())
}

/// Do transactions have what is demanded?
struct Question<'q> {
    isolation: &'q Isolation,
    lists: Option<&'q Lists>,
    demand: Demand,
}

impl Question<'_> {
    /// What shows that they have not. If they have it with the order of real time or of sessions, which takes less time to find out, they have it
    /// without.
    fn violation(
        &self,
        order: Order,
        transactions: &mut Transactions<'_>,
        meter: &Meter<'_>,
    ) -> Result<Option<Evidence>, Exhausted> {
        let is_searched = matches!(self.demand, Demand::ExclusiveSnapshot | Demand::Serial);
        if is_searched && self.lists.is_none() && self.has_order_soon(transactions, meter)? {
            return Ok(None);
        }
        match self.violation_in(order.max(Order::Process), transactions, meter)? {
            Some(_) if order == Order::Data => self.violation_in(order, transactions, meter),
            found => Ok(found),
        }
    }

    /// The same if transactions are in this order.
    fn violation_in(
        &self,
        order: Order,
        transactions: &mut Transactions<'_>,
        meter: &Meter<'_>,
    ) -> Result<Option<Evidence>, Exhausted> {
        let accesses = accesses(transactions, self.lists, order);
        let mut constraints = match self.demand {
            Demand::MonotonicView => of_views(&accesses, false),
            Demand::Atomic => {
                let mut constraints = of_views(&accesses, true);
                constraints.extend(seen::of_own_writes(&accesses));
                constraints
            }
            _ => seen::constraints(&accesses, Kept::ALL, meter)?,
        };
        constraints.extend(self.assumed_order(transactions));
        let level = self.isolation.level;
        if let Some(found) = contradiction::find(&accesses, Kept::ALL, &constraints, Orders::One, meter)? {
            let anomaly = found.evidence(&accesses, Kept::ALL, level.name(), &*transactions);
            return Ok(Some(Evidence::Anomaly(anomaly)));
        }
        if matches!(self.demand, Demand::MonotonicView | Demand::Atomic | Demand::Causal) {
            return Ok(None);
        }
        let anomaly = self.anomaly_of_keys(transactions, meter)?;
        if anomaly.is_some() || self.has_order(transactions, &accesses, constraints, Effort::Complete, meter)? {
            return Ok(anomaly);
        }
        let mut what = format!("no order of all transactions that {level} allows explains what was read");
        if self.lists.is_none()
            && Assumption::implied_by(level).max(self.isolation.assumption) < Assumption::LinearizableKeys
        {
            what.push_str(
                ". With --assume linearizable-keys, a cycle may show which transactions are involved",
            );
        }
        Ok(Some(Evidence::Broken { what, events: Vec::new() }))
    }

    /// The order of the writes to each register that is assumed. Without an assumption, reads say all that is known.
    fn assumed_order(&self, transactions: &Transactions<'_>) -> Vec<Constraint> {
        let assumption = self.isolation.assumption;
        if self.lists.is_some() || assumption <= Assumption::WritesFollowReads {
            return Vec::new();
        }
        // Anomalies were reported before.
        let mut findings = Findings::default();
        let accesses = within::accesses(transactions, true, &mut findings);
        Registers::infer(transactions, &accesses, assumption, &mut findings).order_of_writes(transactions)
    }

    /// An anomaly that shows if each register by itself has the order which the level demands. It says more than a search without a result.
    fn anomaly_of_keys(
        &self,
        transactions: &mut Transactions<'_>,
        meter: &Meter<'_>,
    ) -> Result<Option<Evidence>, Exhausted> {
        let level = self.isolation.level;
        let assumption = Assumption::implied_by(level);
        if self.lists.is_some() || assumption <= self.isolation.assumption {
            return Ok(None);
        }
        let mut findings = Findings::default();
        let isolation = Isolation { assumption, ..self.isolation.clone() };
        isolation.find_anomalies(transactions, &mut findings, meter)?;
        let violates = vec![level.name().to_owned()];
        let anomaly = findings.worst(level).cloned();
        Ok(anomaly.map(|anomaly| Evidence::Anomaly(IsolationAnomaly { violates, ..anomaly })))
    }

    /// Whether an order that real time allows is found almost without second attempts. Then nothing contradicts the level, and nothing needs an
    /// explanation.
    fn has_order_soon(&self, transactions: &Transactions<'_>, meter: &Meter<'_>) -> Result<bool, Exhausted> {
        let accesses = &accesses(transactions, None, Order::Realtime);
        let are_unknown = (0..accesses.number()).filter(|operation| !accesses.is_known(*operation));
        if are_unknown.count() > FEW_UNKNOWN {
            return Ok(false);
        }
        let moments = transactions.moments(transactions.with_effect());
        let found = real_time::constraints(accesses, &moments, meter).and_then(|constraints| {
            // Nothing comes before an initial value, which is no transaction either.
            let is_possible = constraints.iter().all(|constraint| constraint.after != INITIAL);
            Ok(is_possible && self.has_order(transactions, accesses, constraints, Effort::Greedy, meter)?)
        });
        match found {
            Err(Exhausted::Steps | Exhausted::Memory(_)) => Ok(false),
            found => found,
        }
    }

    /// Searches for an order of all transactions in which `constraints` hold, or the order of the lists.
    fn has_order(
        &self,
        transactions: &Transactions<'_>,
        accesses: &Accesses,
        constraints: Vec<Constraint>,
        effort: Effort,
        meter: &Meter<'_>,
    ) -> Result<bool, Exhausted> {
        let constraints = self.lists.map_or(constraints, |lists| order_of_appends(transactions, lists));
        if self.demand == Demand::Serial {
            let ends = ends(transactions, false);
            return sequence::exists(accesses, &constraints, &ends, false, effort, meter);
        }
        let is_exclusive = self.demand == Demand::ExclusiveSnapshot;
        // The second operation of each transaction commits. Both transactions of a constraint write the same key.
        let of_commits = |constraint: &Constraint| Constraint {
            before: 2 * constraint.before + 1,
            after: if is_exclusive { accesses.first_of(constraint.after) } else { 2 * constraint.after + 1 },
            ..*constraint
        };
        let constraints: Vec<Constraint> = constraints.iter().map(of_commits).collect();
        let (accesses, ends) = (accesses.split(), ends(transactions, true));
        sequence::exists(&accesses, &constraints, &ends, is_exclusive, effort, meter)
    }
}

/// What transactions read from others, and what they wrote; with the sessions and the real time that `order` has.
pub(super) fn accesses(transactions: &Transactions<'_>, lists: Option<&Lists>, order: Order) -> Accesses {
    let number = transactions.operations.len();
    let (sessions, count) = match order {
        Order::Data => ((0..number as u32).collect(), number),
        Order::Process | Order::Realtime => sessions_of(&transactions.operations),
    };
    let mut accesses = Accesses::new(count, transactions.keys.len());
    // By key, the last transaction that wrote to it.
    let mut written_by = vec![NONE; transactions.keys.len()];
    let (mut reads, mut writes): (Vec<Read>, Vec<u32>) = (Vec::new(), Vec::new());
    for (transaction, session) in (0..).zip(sessions) {
        reads.clear();
        writes.clear();
        let took_effect = transactions.took_effect(transaction);
        for step in transactions.steps(transaction).iter().filter(|_| took_effect) {
            if step.action == Action::Write {
                if replace(&mut written_by[step.key as usize], transaction) != transaction {
                    writes.push(step.key);
                }
                continue;
            }
            let writer = match lists {
                Some(lists) => lists.last_shown(transaction, step),
                None => transactions.writer(step.version).unwrap_or(INITIAL),
            };
            let read = Read { key: step.key, writer };
            // The same again counts if the transaction has read another key in between: it may have to see more now.
            if writer != transaction && reads.last() != Some(&read) {
                reads.push(read);
            }
        }
        let is_known = transactions.is_committed(transaction);
        accesses.push(session, is_known, &reads, &writes);
    }
    if let Some(lists) = lists {
        accesses.set_lists((0..transactions.keys.len() as u32).map(|key| lists.writers(key)));
    }
    if order == Order::Realtime {
        let is_related = |one: &u32| !accesses.reads(*one).is_empty() || !accesses.writes(*one).is_empty();
        accesses.in_real_time = transactions.in_real_time((0..accesses.number()).filter(is_related));
    }
    accesses
}

/// The order of the appends to each key, as far as lists show it.
fn order_of_appends(transactions: &Transactions<'_>, lists: &Lists) -> Vec<Constraint> {
    let mut order = Vec::new();
    for after in transactions.with_effect() {
        for step in transactions.steps(after).iter().filter(|step| step.action == Action::Write) {
            if let Some(before) = lists.before(step).last().copied().filter(|before| *before != after) {
                order.push(Constraint { before, after, reader: after, key: step.key });
            }
        }
    }
    order
}

/// The moments at which transactions ended; of each two, if they are `split`, when it began and ended.
fn ends(transactions: &Transactions<'_>, are_split: bool) -> Vec<u64> {
    let both = |operation: &Operation<'_>| {
        let begin = are_split.then_some(operation.invoked_at());
        begin.into_iter().chain([end_of(operation)])
    };
    transactions.operations.iter().flat_map(both).collect()
}

/// What follows from seeing all effects of a transaction that was read from: by all reads, or by those behind that one. O(reads²) for each
/// transaction, times the length of lists.
fn of_views(accesses: &Accesses, is_atomic: bool) -> Vec<Constraint> {
    let mut constraints = Vec::new();
    for reader in 0..accesses.number() {
        let reads = accesses.reads(reader);
        for (position, &read) in reads.iter().enumerate() {
            let seen = if is_atomic { reads } else { &reads[..position] };
            let seen = seen.iter().flat_map(|read| accesses.shown(read));
            let writers = seen.filter(|before| accesses.writes(**before).contains(&read.key));
            constraints.extend(writers.filter_map(|before| Constraint::new(accesses, reader, read, *before)));
        }
    }
    constraints
}

impl Words for Transactions<'_> {
    fn operation(&self, operation: u32) -> InvolvedTransaction {
        explain::describe(self, operation)
    }

    fn process(&self, operation: u32) -> String {
        self.operations[operation as usize].process().to_string()
    }

    fn key(&self, key: u32) -> String {
        format!("key {}", self.keys[key as usize])
    }

    fn value(&self, operation: u32, key: u32) -> String {
        let is_written = |step: &&Step<'_>| step.action == Action::Write && step.key == key;
        let written = self.steps(operation).iter().rev().find(is_written);
        written.map_or_else(String::new, |step| step.value.to_string())
    }
}
