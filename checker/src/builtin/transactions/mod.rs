//! Checks the isolation level of a transactional history.
//!
//! Transactions append to lists or write to registers, and written values are unique per key
//! ([`DataModel`]). Every read therefore identifies the transactions whose effects it observed,
//! which gives a dependency graph. A cycle in the graph is an anomaly, and each anomaly violates
//! some levels. This is the method of Elle (Kingsbury and Alvaro, "Elle: inferring isolation
//! anomalies from experimental observations", VLDB 2020), with the definitions of Adya 1999 and
//! Elle's names.
//!
//! Every reported anomaly is real. Lists reveal their version order, so a list history without
//! anomalies is (strictly) serializable. In two cases a level can be violated without any anomaly:
//! registers reveal their version order only in part, and some violations of weaker levels are not
//! among Elle's anomalies. `decider` settles both cases. If values are not unique,
//! [`AnomaliesFirst`] falls back to a linearizability search.
//!
//! O(n log n) for serializable list histories, at any concurrency.
//!
//! - `history` flattens the transactions; `within` checks each one by itself.
//! - `list_append` and `rw_register` infer version orders and dependencies.
//! - `graph` is the dependency graph; `cycles` finds its most severe cycles.
//! - `anomalies` and [`consistency`] are the tables of anomalies and levels; `results` and
//!   `explain` build the verdict.
//! - `counterexample` reduces an invalid history to a small one.
//!
//! [`sessions`] checks session guarantees for single reads and writes. It shares `accesses`,
//! `seen`, `contradiction`, `sequence` and `polygraph` with the decider. These five modules and
//! `real_time` do not look at values, only at which operation read from which (the reads-from
//! relation).

mod accesses;
mod anomalies;
mod anomalies_first;
pub mod consistency;
mod contradiction;
mod counterexample;
mod cycles;
pub(crate) mod data_models;
mod decider;
mod explain;
mod graph;
mod history;
mod joined;
mod list_append;
mod polygraph;
mod real_time;
mod results;
mod rw_register;
mod seen;
mod sequence;
pub mod sessions;
mod within;

use labrys_history::{History, Value};
use labrys_search::budget::{Account, Budget, Exhausted, Meter};

pub use anomalies::{Order, Phenomenon, Shape};
pub use anomalies_first::AnomaliesFirst;
use consistency::{Level, Levels};
pub use counterexample::Counterexample;
use explain::VersionOrder;
use graph::{Dependency, Edges, Graph};
use history::{Action, Transactions};
use list_append::Lists;
use results::Results;
pub use rw_register::Assumption;
use rw_register::Registers;

pub use crate::builtin::declaration::DataModel;
use crate::builtin::models::ModelChoiceError;
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::initial::Initial;
use crate::types::model::ModelError;
use crate::types::verdict::{Anomaly, CheckVerdict, Validity};

impl DataModel {
    /// All data models.
    pub const ALL: [DataModel; 2] = [DataModel::ListAppend, DataModel::RwRegister];

    /// Returns the name on the command line, as in Elle.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.declaration().name
    }

    /// Returns the first data model under which all operations are transactions with unique writes.
    /// Only the first `sample_size` operations of each independent key are examined.
    #[must_use]
    pub fn meant_by(history: &History, sample_size: usize) -> Option<DataModel> {
        let groups = history.by_key();
        let is_meant = |data: &DataModel| {
            groups.iter().all(|(_, operations)| {
                let first = operations.iter().take(sample_size).cloned().collect();
                Transactions::read_steps(*data, first, &Initial::Unknown).is_ok()
            })
        };
        if groups.is_empty() { None } else { DataModel::ALL.into_iter().find(is_meant) }
    }

    /// Returns the error that prevents parsing the history as transactions, if any. It is parsed as
    /// lists if it has appends, and otherwise as registers.
    #[must_use]
    pub fn obstacle(history: &History) -> Option<ModelError> {
        let is_append =
            |step| matches!(DataModel::ListAppend.parts(step), Some((Action::Write, ..)));
        history.by_key().into_iter().find_map(|(_, operations)| {
            let mut steps =
                operations.iter().filter_map(|operation| operation.value().as_sequence()).flatten();
            let data =
                if steps.any(is_append) { DataModel::ListAppend } else { DataModel::RwRegister };
            Transactions::read_steps(data, operations, &Initial::Unknown).err()
        })
    }

    /// Parses a micro-operation into its action, key and value.
    fn parts(self, step: &Value) -> Option<(Action, &Value, &Value)> {
        let (f, key, value) = match step.as_sequence()? {
            [f, key] => (f, key, &Value::Nil),
            [f, key, value] => (f, key, value),
            _ => return None,
        };
        let action = match (self, f.as_name()?) {
            (_, "r" | "read") => Action::Read,
            (DataModel::ListAppend, "append") | (DataModel::RwRegister, "w" | "write") => {
                Action::Write
            }
            _ => return None,
        };
        Some((action, key, value))
    }

    /// Returns the name of the writing micro-operation.
    fn verb(self) -> &'static str {
        match self {
            DataModel::ListAppend => "append",
            DataModel::RwRegister => "write",
        }
    }
}

/// Appended to the reason when the budget runs out.
const ADVICE: &str = "raise --check-time-limit, or check a shorter history";

/// The `isolation` checker.
#[derive(Clone, Debug)]
pub struct Isolation {
    /// The data model.
    pub data: DataModel,
    /// The required isolation level.
    pub level: Level,
    /// The initial state. Lists must be empty or unknown.
    pub initial: Initial,
    /// The assumption used to infer the version order of registers.
    pub assumption: Assumption,
}

impl Isolation {
    /// The name of this checker.
    pub const NAME: &'static str = "isolation";

    /// Returns a check for strict serializability, starting from an empty database.
    #[must_use]
    pub fn of(data: DataModel) -> Isolation {
        let initial = Initial::Value(Value::Nil);
        Isolation { data, level: Level::default(), initial, assumption: Assumption::default() }
    }

    /// Returns the kinds of edges that a cycle may use at this level: always data dependencies,
    /// plus process order and real-time order if the level guarantees them.
    fn orders(&self) -> Vec<Order> {
        let mut orders = vec![Order::Data];
        if self.level.orders_sessions() {
            orders.push(Order::Process);
        }
        if self.level.orders_by_real_time() {
            orders.push(Order::Realtime);
        }
        orders
    }

    /// Returns the initial state of the database under an independent key.
    ///
    /// # Errors
    /// Fails if lists are not initially empty.
    fn initial_of(&self, key: Option<&Value>) -> Result<Initial, ModelChoiceError> {
        let initial = self.initial.under(key);
        match &initial {
            Initial::Value(value)
                if self.data == DataModel::ListAppend
                    && history::elements(value).is_none_or(|elements| !elements.is_empty()) =>
            {
                Err(self.data.declaration().wrong_initial("nil, [] or unknown", value))
            }
            Initial::Value(_) | Initial::ByKey(_) | Initial::Unknown => Ok(initial),
        }
    }

    /// Records all anomalies in `results`. Returns the version order if the values are lists.
    fn find_anomalies(
        &self,
        transactions: &mut Transactions<'_>,
        results: &mut Results,
        meter: &Meter<'_>,
    ) -> Result<Option<Lists>, Exhausted> {
        meter.check_memory(transactions.bytes())?;
        let is_initial_known = self.initial != Initial::Unknown;
        let has_lists = self.data == DataModel::ListAppend;
        let lists = has_lists.then(|| Lists::infer(transactions, is_initial_known, results));
        let accesses = within::accesses(transactions, is_initial_known, results);
        within::find_lost_updates(transactions, &accesses, results);
        if !is_initial_known && results.held_before.is_none() {
            let unwritten =
                transactions.versions.iter().find(|version| version.writer == history::NONE);
            results.held_before = unwritten.map(|version| {
                format!(
                    "key {} held {}",
                    transactions.keys[version.key as usize],
                    explain::brief(version.value)
                )
            });
        }
        let mut edges = Edges::new(transactions.operations.len());
        if let Some(lists) = &lists {
            // Free memory for the graph.
            drop(accesses);
            transactions.free_lookup_tables();
            lists.add_dependencies(transactions, &mut edges, results);
            self.find_cycles(transactions, lists, edges, results, meter)?;
            let is_forbidden = explain::MISSED_IN_REAL_TIME.violated().contains(self.level);
            if is_forbidden && results.violated().contains(self.level) && results.lost.is_none() {
                results.lost = lists.find_lost(transactions);
            }
        } else {
            if !is_initial_known {
                within::find_initial_values(transactions, results);
            }
            let registers = Registers::infer(transactions, &accesses, self.assumption, results);
            registers.add_dependencies(transactions, &accesses, &mut edges);
            self.find_cycles(transactions, &registers, edges, results, meter)?;
        }
        Ok(lists)
    }

    fn find_cycles(
        &self,
        transactions: &Transactions<'_>,
        order: &dyn VersionOrder,
        mut edges: Edges,
        results: &mut Results,
        meter: &Meter<'_>,
    ) -> Result<(), Exhausted> {
        meter.check_time()?;
        // Test this before adding process and real-time edges, which relate all transactions.
        results.has_dependencies |= edges.relate_transactions(self.data == DataModel::ListAppend);
        let orders = self.orders();
        // These edges are added after the data dependencies, so that the search for cycles tries
        // data dependencies first: they make better explanations.
        if orders.contains(&Order::Process) {
            edges.add_order_of_processes(transactions);
        }
        if orders.contains(&Order::Realtime) {
            edges.add_order_of_real_time(transactions);
        }
        let mut account = Account::open(meter);
        account.set(transactions.bytes() + edges.bytes())?;
        let graph = edges.into_graph();
        let found = cycles::find(&graph, &orders, results.violated(), meter);
        let shorter = cycles::shorter(&graph, &orders, self.level, &found, meter);
        for cycle in found.cycles.iter().chain(&shorter) {
            let evidence = || explain::cycle(transactions, order, cycle);
            results.add_evidence(cycle.anomaly, cycle.links.len(), evidence);
        }
        if let Some((anomaly, exhausted)) = found.given_up {
            let anomaly = Anomaly::from(anomaly);
            results.give_up(
                found.undecided,
                format!("{exhausted} while looking for {anomaly}: {ADVICE}"),
            );
        }
        // Update serializability forbids all cycles of the other shapes, and some of these.
        let may_be_allowed = |cycle: &cycles::Cycle| {
            matches!(cycle.anomaly, Phenomenon::Cycle(Shape::GNonadjacent | Shape::G2, Order::Data))
        };
        if self.level.includes("update-serializable")
            && results.among_updates.is_none()
            && found.cycles.iter().any(may_be_allowed)
        {
            find_among_updates(transactions, order, &graph, results, meter);
        }
        Ok(())
    }
}

/// Looks for a cycle that violates update serializability.
fn find_among_updates(
    transactions: &Transactions<'_>,
    order: &dyn VersionOrder,
    graph: &Graph,
    results: &mut Results,
    meter: &Meter<'_>,
) {
    let only_reads = |transaction| {
        transactions.steps(transaction).iter().all(|step| step.action == Action::Read)
    };
    let is_read_only: Vec<_> = (0..graph.transactions).map(only_reads).collect();
    match cycles::among_updates(graph, &is_read_only, meter) {
        Ok(cycle) => {
            results.among_updates = cycle.map(|cycle| explain::cycle(transactions, order, &cycle))
        }
        Err(exhausted) => results.give_up(
            Levels::of([Level::expect_named("update-serializable")]),
            format!("{exhausted} while looking for a cycle among the updates: {ADVICE}"),
        ),
    }
}

impl Checker for Isolation {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let mut verdict = self.decide(history, context)?;
        self.name_transactions(history, &mut verdict, context);
        Ok(verdict)
    }
}

impl Isolation {
    /// Checks each independent key as a separate database. Sessions connect these databases, and
    /// session order, unlike real-time order, can hold in each of them but not in all together
    /// (Herlihy and Wing 1990, section 3.3).
    fn decide(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let meter = Meter::new(context.budget);
        let mut results = Results::default();
        let databases = history.by_key();
        let are_connected = databases.len() > 1
            && self.level.orders_sessions()
            && !self.level.orders_by_real_time();
        for (key, operations) in databases {
            let transactions = Transactions::read(self.data, operations, &self.initial_of(key)?)?;
            self.decide_database(history, transactions, &mut results, &meter);
        }
        let apart = results.verdict(self.level);
        if !are_connected || apart.validity == Validity::Invalid {
            return Ok(apart);
        }
        let (joined, initial) = joined::as_one_database(history, &self.initial);
        let mut results = Results::default();
        self.decide_database(
            history,
            Transactions::read(self.data, joined.operations(), &initial)?,
            &mut results,
            &meter,
        );
        Ok(results.verdict(self.level))
    }

    fn decide_database(
        &self,
        history: &History,
        mut transactions: Transactions<'_>,
        results: &mut Results,
        meter: &Meter<'_>,
    ) {
        transactions.has_time_unit = !history.source().lacks_time_unit;
        let found = self.find_anomalies(&mut transactions, results, meter);
        let decided = found.and_then(|lists| {
            decider::decide(self, &mut transactions, lists.as_ref(), results, meter)
        });
        if let Err(exhausted) = decided {
            results.give_up(Levels::of(Level::all()), format!("{exhausted}: {ADVICE}"));
        }
    }
}

/// Returns a shortest cycle in each strongly connected component. `reads` are (writer, reader)
/// pairs, and `misses` are (reader, writer that it did not see) pairs. O(n) for n pairs if there is
/// no cycle.
pub(crate) fn shortest_cycles(
    transactions: usize,
    reads: &[(usize, usize)],
    misses: &[(usize, usize)],
) -> Vec<Vec<usize>> {
    let mut edges = Edges::new(transactions);
    for (pairs, dependency) in [(reads, Dependency::WriteRead), (misses, Dependency::ReadWrite)] {
        pairs
            .iter()
            .for_each(|&(earlier, later)| edges.add(earlier as u32, later as u32, dependency));
    }
    let meter = Meter::new(Budget::unlimited());
    let found = cycles::find(&edges.into_graph(), &[Order::Data], Levels::default(), &meter);
    let cycles = found.cycles.iter();
    cycles.map(|cycle| cycle.links.iter().map(|link| link.transaction as usize).collect()).collect()
}
