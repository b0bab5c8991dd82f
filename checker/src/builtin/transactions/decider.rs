//! Decides an isolation level when no anomaly violates it. If it finishes, the answer is exact.
//!
//! Registers reveal their version order only in part, so a level may be violated without any
//! anomaly. Lists reveal their version order, which settles serializability but not the weaker
//! levels, for two reasons. First, no anomaly describes a fractured read, which sees only some of
//! another transaction's writes. Second, the appends that no read shows must still be put in some
//! order, and the level may forbid every such order.
//!
//! With unique writes, each level can be stated as an axiom ([`Axiom`]): there is a commit order,
//! and each transaction must see certain others. A register read must return the last visible
//! write, which constrains the commit order; a list read must contain all visible appends.
//!
//! A level up to causal consistency holds if these constraints are acyclic. Checking that takes O(n
//! · sessions), or O(n²) if the history violates session order and the level does not require it.
//! For stronger levels, the decider searches for a commit order within the budget.
//!
//! A few levels have no decider. Such a level is valid if a stronger level holds, invalid if a
//! weaker level is violated, and otherwise unknown.
//!
//! Sources: Biswas and Enea, "On the complexity of checking transactional consistency", OOPSLA
//! 2019; Møldrup and Pavlogiannis, "AWDIT: an optimal weak database isolation tester", PLDI 2025;
//! for lists, Cerone, Bernardi and Gotsman 2015, with all visible appends in place of the last
//! write.

use std::mem::replace;

use labrys_history::{Operation, Value};
use labrys_search::budget::{Exhausted, Meter};

use super::accesses::{Accesses, Read};
use super::consistency::{Level, Levels};
use super::contradiction::{self, Orders};
use super::explain::Describe;
use super::history::{Action, INITIAL, MicroOp, NONE, Transactions, end_of, sessions_of};
use super::list_append::Lists;
use super::results::Results;
use super::rw_register::{Assumption, Registers};
use super::seen::{self, Constraint, SessionOrders};
use super::sequence::Effort;
use super::{DataModel, Isolation, Order, explain, real_time, sequence, within};
use crate::types::verdict::{Anomaly, Evidence, InvolvedTransaction, IsolationAnomaly};

/// A level's visibility axiom: what each transaction T must see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Axiom {
    /// Once T has read from another transaction, T's later reads see all effects of that
    /// transaction.
    MonotonicView,
    /// All of T's reads see all effects of each transaction that T reads from.
    Atomic,
    /// As `Atomic`, and T also sees everything that those transactions causally depend on.
    Causal,
    /// T reads from a snapshot taken before its commit.
    Snapshot,
    /// As `Snapshot`, and between T's snapshot and its commit, no other transaction writes a key
    /// that T writes.
    ExclusiveSnapshot,
    /// T reads from the state at its commit.
    Serial,
}

/// The levels that have a decider, with their axioms and required orders. Weaker levels come first.
/// There are no predicate reads, so repeatable read equals serializability.
const DECIDED: [(&str, Axiom, Order); 14] = [
    ("monotonic-atomic-view", Axiom::MonotonicView, Order::Data),
    ("read-atomic", Axiom::Atomic, Order::Data),
    ("causal-cerone", Axiom::Causal, Order::Data),
    ("prefix", Axiom::Snapshot, Order::Data),
    ("repeatable-read", Axiom::Serial, Order::Data),
    ("snapshot-isolation", Axiom::ExclusiveSnapshot, Order::Data),
    ("serializable", Axiom::Serial, Order::Data),
    ("strong-session-read-atomic", Axiom::Atomic, Order::Process),
    ("strong-session-causal", Axiom::Causal, Order::Process),
    ("strong-session-prefix", Axiom::Snapshot, Order::Process),
    ("strong-session-snapshot-isolation", Axiom::ExclusiveSnapshot, Order::Process),
    ("strong-session-serializable", Axiom::Serial, Order::Process),
    ("strong-snapshot-isolation", Axiom::ExclusiveSnapshot, Order::Realtime),
    ("strict-serializable", Axiom::Serial, Order::Realtime),
];

/// Up to this level, every violation shows up as an anomaly even if the version order is unknown,
/// so no decider is needed.
const SHOWN_BY_ANOMALIES: &str = "strong-read-committed";

/// Decides the requested level, unless the anomalies in `results` already do. `lists` is the
/// version order for list histories.
///
/// # Errors
/// Returns the limit that was reached.
pub(super) fn decide(
    isolation: &Isolation,
    transactions: &mut Transactions<'_>,
    lists: Option<&Lists>,
    results: &mut Results,
    meter: &Meter<'_>,
) -> Result<(), Exhausted> {
    let level = isolation.level;
    let mut doubtful = results.doubtful();
    if doubtful.contains(level)
        || Level::expect_named(SHOWN_BY_ANOMALIES).included().contains(level)
    {
        return Ok(());
    }
    // Parallel snapshot isolation forbids cycles with fewer than two anti-dependencies (Cerone and
    // Gotsman, "Analysing snapshot isolation", 2016). Elle's lattice does not record this, so it is
    // checked here.
    let forbidden = if level == Level::expect_named("parallel-snapshot-isolation") {
        results.worst(Level::expect_named("consistent-view"))
    } else if level == Level::expect_named("update-serializable") {
        results.against_update_serializability()
    } else {
        None
    };
    if let Some(anomaly) = forbidden {
        results.violation = Some(violation_of(level, anomaly));
        return Ok(());
    }
    // If the lists show the whole version order, the graph is Adya's.
    if level == Level::expect_named("update-serializable")
        && lists.is_some()
        && results.unordered == 0
    {
        return Ok(());
    }
    let levels =
        DECIDED.iter().map(|&(name, axiom, order)| (Level::expect_named(name), axiom, order));
    let including: Vec<(Level, Axiom, Order)> =
        levels.clone().filter(|(other, ..)| other.included().contains(level)).collect();
    let is_shown = |(other, axiom, _): &(Level, Axiom, Order)| {
        *axiom == Axiom::Serial && !doubtful.contains(*other)
    };
    // List histories without a cycle are serializable.
    if lists.is_some() && including.iter().any(is_shown) {
        return Ok(());
    }
    for (other, axiom, order) in including {
        if doubtful.contains(other) {
            continue;
        }
        let check = AxiomCheck { isolation, lists, axiom, meter };
        let Some(violation) = check.violation(order, transactions)? else { return Ok(()) };
        if other == level {
            results.violation = Some(violation);
            return Ok(());
        }
        doubtful = doubtful.union(Levels::of([other]).with_stronger());
    }
    if let Some((_, axiom, order)) =
        levels.clone().rfind(|(other, ..)| level.included().contains(*other))
        && let Some(violation) =
            (AxiomCheck { isolation, lists, axiom, meter }).violation(order, transactions)?
    {
        results.violation = Some(violation);
        return Ok(());
    }
    let why = "stronger levels are violated, and Labrys has no exact check for this one";
    results.give_up(Levels::of([level]), why.to_owned());
    Ok(())
}

/// Returns `anomaly` as the evidence against `level`.
fn violation_of(level: Level, anomaly: &IsolationAnomaly) -> Evidence {
    Evidence::Anomaly(IsolationAnomaly { violates: vec![level.to_string()], ..anomaly.clone() })
}

/// The check of one axiom.
struct AxiomCheck<'q> {
    isolation: &'q Isolation,
    lists: Option<&'q Lists>,
    axiom: Axiom,
    meter: &'q Meter<'q>,
}

impl AxiomCheck<'_> {
    /// Returns evidence of a violation, if there is one. Stronger orders (real time, then sessions)
    /// are tried first: they are faster to check, and if the axiom holds under a stronger order, it
    /// also holds under `order`.
    fn violation(
        &self,
        order: Order,
        transactions: &mut Transactions<'_>,
    ) -> Result<Option<Evidence>, Exhausted> {
        let is_searched = matches!(self.axiom, Axiom::ExclusiveSnapshot | Axiom::Serial);
        if is_searched && self.lists.is_none() && self.has_real_time_order(transactions)? {
            return Ok(None);
        }
        match self.violation_in(order.max(Order::Process), transactions)? {
            Some(_) if order == Order::Data => self.violation_in(order, transactions),
            found => Ok(found),
        }
    }

    /// Returns evidence of a violation, if there is one, requiring `order` and nothing stronger.
    fn violation_in(
        &self,
        order: Order,
        transactions: &mut Transactions<'_>,
    ) -> Result<Option<Evidence>, Exhausted> {
        let accesses = accesses(transactions, self.lists, order);
        let mut constraints = match self.axiom {
            Axiom::MonotonicView => view_constraints(&accesses, false),
            Axiom::Atomic => {
                let mut constraints = view_constraints(&accesses, true);
                constraints.extend(seen::of_own_writes(&accesses));
                constraints
            }
            Axiom::Causal | Axiom::Snapshot | Axiom::ExclusiveSnapshot | Axiom::Serial => {
                seen::constraints(&accesses, SessionOrders::ALL, self.meter)?
            }
        };
        constraints.extend(self.assumed_order(transactions));
        let level = self.isolation.level;
        if let Some(found) = contradiction::find(
            &accesses,
            SessionOrders::ALL,
            &constraints,
            Orders::One,
            self.meter,
        )? {
            let anomaly =
                found.evidence(&accesses, SessionOrders::ALL, level.name(), &*transactions);
            return Ok(Some(Evidence::Anomaly(anomaly)));
        }
        if matches!(self.axiom, Axiom::MonotonicView | Axiom::Atomic | Axiom::Causal) {
            return Ok(None);
        }
        let anomaly = self.anomaly_of_keys(transactions)?;
        if anomaly.is_some()
            || self.has_order(transactions, &accesses, constraints, Effort::Complete)?
        {
            return Ok(anomaly);
        }
        let mut what = format!("no commit order that {level} allows explains the reads");
        if self.lists.is_none()
            && Assumption::implied_by(level).max(self.isolation.assumption)
                < Assumption::LinearizableKeys
        {
            what.push_str(
                ". With --assume linearizable-keys, a cycle may show which transactions are \
                 involved",
            );
        }
        Ok(Some(Evidence::broken(Anomaly::NoValidOrder, what, Vec::new())))
    }

    /// Returns the version order that follows from the user's assumption. Empty for the default
    /// assumption, whose order the reads already imply.
    fn assumed_order(&self, transactions: &Transactions<'_>) -> Vec<Constraint> {
        let assumption = self.isolation.assumption;
        if self.lists.is_some() || assumption <= Assumption::WritesFollowReads {
            return Vec::new();
        }
        // Discard the anomalies that this inference finds: the first pass has already reported
        // them.
        let mut results = Results::default();
        let accesses = within::accesses(transactions, true, &mut results);
        Registers::infer(transactions, &accesses, assumption, &mut results)
            .order_of_writes(transactions)
    }

    /// Looks for anomalies again, under the assumption about each key that the level itself
    /// implies, e.g. linearizable keys for strict serializability. An anomaly is better evidence
    /// than a failed search for a commit order.
    fn anomaly_of_keys(
        &self,
        transactions: &mut Transactions<'_>,
    ) -> Result<Option<Evidence>, Exhausted> {
        let level = self.isolation.level;
        let assumption = Assumption::implied_by(level);
        if self.lists.is_some() || assumption <= self.isolation.assumption {
            return Ok(None);
        }
        let mut results = Results::default();
        let isolation = Isolation { assumption, ..self.isolation.clone() };
        isolation.find_anomalies(transactions, &mut results, self.meter)?;
        Ok(results.worst(level).map(|anomaly| violation_of(level, anomaly)))
    }

    /// Fast path: returns whether the greedy search finds a commit order that also respects real
    /// time.
    fn has_real_time_order(&self, transactions: &Transactions<'_>) -> Result<bool, Exhausted> {
        let accesses = &accesses(transactions, None, Order::Realtime);
        let moments = transactions.moments(transactions.with_effect());
        let found =
            real_time::constraints(accesses, &moments, self.meter).and_then(|constraints| {
                // Nothing precedes an initial value.
                let is_possible = constraints.iter().all(|constraint| constraint.after != INITIAL);
                Ok(is_possible
                    && self.has_order(transactions, accesses, constraints, Effort::Greedy)?)
            });
        match found {
            Err(Exhausted::Steps | Exhausted::Memory(_)) => Ok(false),
            found => found,
        }
    }

    /// Returns whether a commit order exists that satisfies `constraints` or, for lists, their
    /// version order.
    fn has_order(
        &self,
        transactions: &Transactions<'_>,
        accesses: &Accesses,
        constraints: Vec<Constraint>,
        effort: Effort,
    ) -> Result<bool, Exhausted> {
        let constraints =
            self.lists.map_or(constraints, |lists| order_of_appends(transactions, lists));
        if self.axiom == Axiom::Serial {
            let ends = ends(transactions, false);
            return sequence::exists(accesses, &constraints, &ends, false, effort, self.meter);
        }
        let is_exclusive = self.axiom == Axiom::ExclusiveSnapshot;
        // After the split, the second operation of each transaction is its commit. The two
        // transactions of a constraint write the same key, so if `is_exclusive`, the earlier one
        // must commit before the later one starts.
        let of_commits = |constraint: &Constraint| Constraint {
            before: 2 * constraint.before + 1,
            after: if is_exclusive {
                accesses.first_of(constraint.after)
            } else {
                2 * constraint.after + 1
            },
            ..*constraint
        };
        let constraints: Vec<Constraint> = constraints.iter().map(of_commits).collect();
        let accesses = accesses.split();
        let ends = ends(transactions, true);
        sequence::exists(&accesses, &constraints, &ends, is_exclusive, effort, self.meter)
    }
}

/// Returns the external reads and the writes of the transactions, with session and real-time order
/// as far as `order` requires.
pub(super) fn accesses(
    transactions: &Transactions<'_>,
    lists: Option<&Lists>,
    order: Order,
) -> Accesses {
    let number = transactions.operations.len();
    let (sessions, count) = match order {
        Order::Data => ((0..number as u32).collect(), number),
        Order::Process | Order::Realtime => sessions_of(&transactions.operations),
    };
    let mut accesses = Accesses::new(count, transactions.keys.len());
    // The last writer of each key.
    let mut written_by = vec![NONE; transactions.keys.len()];
    let mut reads: Vec<Read> = Vec::new();
    let mut writes: Vec<u32> = Vec::new();
    for (transaction, session) in (0..).zip(sessions) {
        reads.clear();
        writes.clear();
        if transactions.took_effect(transaction) {
            for step in transactions.steps(transaction).iter() {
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
                // Drop a repeated read only if it directly follows the same read. Another read in
                // between may have made more writes visible.
                if writer != transaction && reads.last() != Some(&read) {
                    reads.push(read);
                }
            }
        }
        let is_known = transactions.is_committed(transaction);
        accesses.push(session, is_known, &reads, &writes);
    }
    if let Some(lists) = lists {
        accesses.set_lists((0..transactions.keys.len() as u32).map(|key| lists.writers(key)));
    }
    if order == Order::Realtime {
        let has_dependencies =
            |one: &u32| !accesses.reads(*one).is_empty() || !accesses.writes(*one).is_empty();
        accesses.in_real_time =
            transactions.in_real_time((0..accesses.operation_count()).filter(has_dependencies));
    }
    accesses
}

/// Returns the order of the appends to each key, as far as reads show it.
fn order_of_appends(transactions: &Transactions<'_>, lists: &Lists) -> Vec<Constraint> {
    let mut order = Vec::new();
    for after in transactions.with_effect() {
        for step in transactions.steps(after).iter().filter(|step| step.action == Action::Write) {
            if let Some(before) =
                lists.before(step).last().copied().filter(|before| *before != after)
            {
                order.push(Constraint { before, after, reader: after, key: step.key });
            }
        }
    }
    order
}

/// Returns the completion time of each transaction, preceded by its invocation time if they
/// `are_split`.
fn ends(transactions: &Transactions<'_>, are_split: bool) -> Vec<u64> {
    let mut ends = Vec::new();
    for operation in &transactions.operations {
        if are_split {
            ends.push(operation.invoked_at());
        }
        ends.push(end_of(operation));
    }
    ends
}

/// Returns the constraints of atomic visibility. If T reads from another transaction, that
/// transaction is visible to all of T's reads if `is_atomic`, and otherwise only to T's later
/// reads. O(reads²) per transaction, times the length of the lists.
fn view_constraints(accesses: &Accesses, is_atomic: bool) -> Vec<Constraint> {
    let mut constraints = Vec::new();
    for reader in 0..accesses.operation_count() {
        let reads = accesses.reads(reader);
        for (position, &read) in reads.iter().enumerate() {
            let seen = if is_atomic { reads } else { &reads[..position] };
            let seen = seen.iter().flat_map(|read| accesses.shown(read));
            let writers = seen.filter(|before| accesses.writes(**before).contains(&read.key));
            constraints.extend(
                writers.filter_map(|before| Constraint::new(accesses, reader, read, *before)),
            );
        }
    }
    constraints
}

impl Describe for Transactions<'_> {
    fn operation(&self, operation: u32) -> InvolvedTransaction {
        explain::describe(self, operation)
    }

    fn recorded(&self, operation: u32) -> &Operation<'_> {
        &self.operations[operation as usize]
    }

    fn has_lists(&self) -> bool {
        self.data == DataModel::ListAppend
    }

    fn has_time_unit(&self) -> bool {
        self.has_time_unit
    }

    fn key(&self, key: u32) -> &Value {
        self.keys[key as usize]
    }

    fn value(&self, operation: u32, key: u32) -> &Value {
        let is_written = |step: &&MicroOp<'_>| step.action == Action::Write && step.key == key;
        let written = self.steps(operation).iter().rev().find(is_written);
        written.map_or(&Value::Nil, |step| step.value)
    }
}
