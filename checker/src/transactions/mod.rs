//! [`Isolation`]: which isolation levels do the transactions of a history satisfy?
//!
//! Transactions append to lists or write to registers, each value once ([`DataModel`]). So every read names the transactions whose effects it
//! shows. From this follows which transaction came before which: a graph. A cycle in it is an anomaly, and each anomaly violates some levels. This
//! is the method of Elle (Kingsbury and Alvaro, "Elle: inferring isolation anomalies from experimental observations", VLDB 2020), over the
//! definitions of Adya 1999, and with its names.
//!
//! Every anomaly that is found is one. Lists show the order of their values, so without an anomaly the transactions satisfy serializability, or
//! strict serializability if that was asked for. Registers show it only in part, and levels below these need more than cycles: what no anomaly
//! decides, `decider` does. If values are written more than once, [`AnomaliesFirst`] searches for an order of all transactions.
//!
//! O(n log n) for serializable transactions on lists, whatever the concurrency.
//!
//! - `history` reads the transactions into flat lists; `within` checks what each did by itself.
//! - `list_append` and `rw_register` find the order of the values of each key, and what depends on what.
//! - `graph` has the graph, `cycles` finds the worst cycles of it.
//! - `anomalies` and [`consistency`] are the tables of anomalies and levels; `findings` and `explain` make the verdict of it.
//! - `counterexample` finds a small part of a history that is wrong by itself.
//!
//! [`sessions`] decides on guarantees for single reads and writes. `accesses`, `seen`, `contradiction`, `polygraph` and `sequence`, which it shares with the
//! decider, and `real_time` know only which operation read what which other one wrote.

mod accesses;
mod anomalies;
mod anomalies_first;
pub mod consistency;
mod contradiction;
mod counterexample;
mod cycles;
mod decider;
mod explain;
mod findings;
mod graph;
mod history;
mod list_append;
mod polygraph;
mod real_time;
mod rw_register;
mod seen;
mod sequence;
pub mod sessions;
mod within;

use labrys_history::{History, Value};

pub use anomalies::{Anomaly, Order, Shape};
pub use anomalies_first::AnomaliesFirst;
use consistency::{Level, Levels};
pub use counterexample::Counterexample;
use explain::VersionOrder;
use findings::Findings;
use graph::{Dependency, Edges};
use history::{Action, Transactions};
use list_append::Lists;
pub use rw_register::Assumption;
use rw_register::Registers;

use crate::budget::{Account, Budget, Exhausted, Meter};
use crate::check::{CheckError, Checker, Context};
use crate::linearizable::Initial;
use crate::model::ModelError;
use crate::models::{ModelChoiceError, wrong_initial};
use crate::verdict::CheckVerdict;

/// What the keys hold, and what transactions do to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataModel {
    /// Lists: `[[:append x 1] [:r x [1]]]`.
    ListAppend,
    /// Registers: `[[:w x 1] [:r x 1]]`.
    RwRegister,
}

impl DataModel {
    /// Both.
    pub const ALL: [DataModel; 2] = [DataModel::ListAppend, DataModel::RwRegister];

    /// The name on the command line, as in Elle.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            DataModel::ListAppend => "list-append",
            DataModel::RwRegister => "rw-register",
        }
    }

    /// One line for `--help`.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            DataModel::ListAppend => {
                "isolation of transactions: txn [[append key value] [r key values] …], each value once"
            }
            DataModel::RwRegister => {
                "isolation of transactions: txn [[w key value] [r key value] …], each value once"
            }
        }
    }

    /// The one with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<DataModel> {
        DataModel::ALL.into_iter().find(|data| data.name() == name)
    }

    /// The first one of `among` that all operations of a history mean, if they are transactions that write each value once. Without a write, what they
    /// read decides. Of each independent key, only the first `looked_at` operations count.
    #[must_use]
    pub fn meant_by(history: &History, among: &[DataModel], looked_at: usize) -> Option<DataModel> {
        let groups = history.by_key();
        let is_meant = |data: &DataModel| {
            let mut read = groups.iter().map(|(_, operations)| {
                let first = operations.iter().take(looked_at).cloned().collect();
                Transactions::read_steps(*data, first, &Initial::NotSaid)
            });
            read.all(|transactions| transactions.is_ok())
        };
        among.iter().copied().find(is_meant).filter(|_| !groups.is_empty())
    }

    /// Why the transactions of a history are of neither: as those on lists if they append, else as those on registers.
    #[must_use]
    pub fn obstacle(history: &History) -> Option<ModelError> {
        let is_append = |step| matches!(DataModel::ListAppend.parts(step), Some((Action::Write, ..)));
        history.by_key().into_iter().find_map(|(_, operations)| {
            let mut steps =
                operations.iter().filter_map(|operation| operation.value().as_sequence()).flatten();
            let data = if steps.any(is_append) { DataModel::ListAppend } else { DataModel::RwRegister };
            Transactions::read_steps(data, operations, &Initial::NotSaid).err()
        })
    }

    /// What a micro-operation does, to which key, and the value that it has.
    fn parts(self, step: &Value) -> Option<(Action, &Value, &Value)> {
        let (f, key, value) = match step.as_sequence()? {
            [f, key] => (f, key, &Value::Nil),
            [f, key, value] => (f, key, value),
            _ => return None,
        };
        let action = match (self, f.as_text()?) {
            (_, "r" | "read") => Action::Read,
            (DataModel::ListAppend, "append") | (DataModel::RwRegister, "w" | "write") => Action::Write,
            _ => return None,
        };
        Some((action, key, value))
    }

    /// What a transaction does that changes a key.
    fn verb(self) -> &'static str {
        match self {
            DataModel::ListAppend => "append",
            DataModel::RwRegister => "write",
        }
    }
}

/// What helps if something runs out.
const ADVICE: &str = "raise --check-time-limit, or check a shorter history";

/// The checker `isolation`.
#[derive(Clone, Debug)]
pub struct Isolation {
    /// What the keys hold.
    pub data: DataModel,
    /// The level that the transactions must satisfy.
    pub level: Level,
    /// What the keys held before the first transaction. Lists were empty, or what they held is unknown.
    pub initial: Initial,
    /// What is assumed of single registers.
    pub assumption: Assumption,
}

impl Isolation {
    /// The name of this checker.
    pub const NAME: &'static str = "isolation";

    /// The statistic that names a value which no transaction wrote, if the initial values are not known.
    pub const HELD_BEFORE: &'static str = "held-before";

    /// Whether transactions on such data are strictly serializable, if nothing was there before.
    #[must_use]
    pub fn of(data: DataModel) -> Isolation {
        let initial = Initial::Value(Value::Nil);
        Isolation { data, level: Level::default(), initial, assumption: Assumption::default() }
    }

    /// The orders besides that of the data which the level asks for.
    fn orders(&self) -> Vec<Order> {
        let includes = |name| self.level.included().contains(Level::of_table(name));
        let mut orders = vec![Order::Data];
        orders.extend(includes("strong-session-read-uncommitted").then_some(Order::Process));
        orders.extend(includes("strong-read-uncommitted").then_some(Order::Realtime));
        orders
    }

    /// What the database of an independent key held.
    ///
    /// # Errors
    /// If these are lists that were not empty.
    fn initial_of(&self, key: Option<&Value>) -> Result<Initial, ModelChoiceError> {
        let initial = self.initial.under(key);
        match &initial {
            Initial::Value(value)
                if self.data == DataModel::ListAppend
                    && history::elements(value).is_none_or(|elements| !elements.is_empty()) =>
            {
                Err(wrong_initial(self.data.name(), "nil, [] or unknown", value))
            }
            _ => Ok(initial),
        }
    }

    /// Looks for anomalies. The result is the order of the values, if they are in lists.
    fn find_anomalies(
        &self,
        transactions: &mut Transactions<'_>,
        findings: &mut Findings,
        meter: &Meter<'_>,
    ) -> Result<Option<Lists>, Exhausted> {
        meter.check_memory(transactions.bytes())?;
        let is_initial_known = matches!(self.initial, Initial::Value(_) | Initial::ByKey(_));
        let has_lists = self.data == DataModel::ListAppend;
        let lists = has_lists.then(|| Lists::infer(transactions, is_initial_known, findings));
        let accesses = within::accesses(transactions, is_initial_known, findings);
        within::find_lost_updates(transactions, &accesses, findings);
        if !is_initial_known && findings.held_before.is_none() {
            let unwritten = transactions.versions.iter().find(|version| version.writer == history::NONE);
            findings.held_before = unwritten.map(|version| {
                format!(
                    "key {} held {}",
                    transactions.keys[version.key as usize],
                    explain::brief(version.value)
                )
            });
        }
        let mut edges = Edges::new(transactions.operations.len());
        if let Some(lists) = &lists {
            // The graph needs the memory.
            drop(accesses);
            transactions.forget_numbers();
            lists.add_dependencies(transactions, &mut edges, findings);
            self.find_cycles(transactions, lists, edges, findings, meter)?;
        } else {
            if !is_initial_known {
                within::find_initial_values(transactions, findings);
            }
            let registers = Registers::infer(transactions, &accesses, self.assumption, findings);
            registers.add_dependencies(transactions, &accesses, &mut edges);
            self.find_cycles(transactions, &registers, edges, findings, meter)?;
        }
        Ok(lists)
    }

    fn find_cycles(
        &self,
        transactions: &Transactions<'_>,
        order: &dyn VersionOrder,
        mut edges: Edges,
        findings: &mut Findings,
        meter: &Meter<'_>,
    ) -> Result<(), Exhausted> {
        meter.check_time()?;
        // The order of processes and of real time relates all transactions, whatever they did.
        findings.is_related |= edges.relate_transactions(self.data == DataModel::ListAppend);
        let orders = self.orders();
        // Behind those of the data, which are found first and say more.
        if orders.contains(&Order::Process) {
            edges.add_order_of_processes(transactions);
        }
        if orders.contains(&Order::Realtime) {
            edges.add_order_of_real_time(transactions);
        }
        let mut account = Account::open(meter);
        account.set(transactions.bytes() + edges.bytes())?;
        let found = cycles::find(&edges.into_graph(), &orders, findings.violated(), meter);
        for cycle in &found.cycles {
            findings.add_evidence(cycle.anomaly, || explain::cycle(transactions, order, cycle));
        }
        if let Some((anomaly, exhausted)) = found.given_up {
            findings.give_up(found.undecided, format!("{exhausted} while looking for {anomaly}: {ADVICE}"));
        }
        Ok(())
    }
}

impl Checker for Isolation {
    fn name(&self) -> &str {
        Self::NAME
    }

    /// Independent keys are databases of their own.
    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let meter = Meter::new(context.budget);
        let mut findings = Findings::default();
        for (key, operations) in history.by_key() {
            let mut transactions = Transactions::read(self.data, operations, &self.initial_of(key)?)?;
            let found = self.find_anomalies(&mut transactions, &mut findings, &meter);
            let decided = found.and_then(|lists| {
                decider::decide(self, &mut transactions, lists.as_ref(), &mut findings, &meter)
            });
            if let Err(exhausted) = decided {
                findings.give_up(Levels::of(Level::all()), format!("{exhausted}: {ADVICE}"));
            }
        }
        Ok(findings.verdict(self.level))
    }
}

/// A shortest cycle of each group of transactions that come before one another. Each pair of `reads` has a transaction and one that read what it wrote,
/// each pair of `misses` a transaction and one whose write it did not see. On a cycle, each transaction comes before the next one, and the last before the
/// first. O(n) for n pairs without a cycle.
pub(crate) fn shortest_cycles(
    transactions: usize,
    reads: &[(usize, usize)],
    misses: &[(usize, usize)],
) -> Vec<Vec<usize>> {
    let mut edges = Edges::new(transactions);
    for (pairs, dependency) in [(reads, Dependency::WriteRead), (misses, Dependency::ReadWrite)] {
        pairs.iter().for_each(|&(earlier, later)| edges.add(earlier as u32, later as u32, dependency));
    }
    let meter = Meter::new(Budget::unlimited());
    let found = cycles::find(&edges.into_graph(), &[Order::Data], Levels::default(), &meter);
    let cycles = found.cycles.iter();
    cycles.map(|cycle| cycle.links.iter().map(|link| link.transaction as usize).collect()).collect()
}
