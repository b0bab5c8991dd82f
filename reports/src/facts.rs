//! Data that several outputs need, computed once: operations, lanes, faults, counts, and the
//! locations of violations.

use std::collections::{BTreeMap, BTreeSet};

use hdrhistogram::Histogram;
use labrys_checker::observer::{self, Observation};
use labrys_checker::verdict::{Evidence, Validity, Verdict};
use labrys_history::{Completion, EventKind, EventRef, Operation};

use crate::Inputs;
use crate::describe::{Times, display_key, display_name, shortened};
use crate::faults::{Clocks, Fault, Leader, during, faults, observations};
use crate::lanes::Lanes;
use crate::nodes::Nodes;
use crate::proof::{Proof, Statement, leading, statements};
use crate::violations::{Violation, key_text, violations};

/// The order of outcomes in every table and plot.
pub(crate) const OUTCOMES: [EventKind; 3] = [EventKind::Ok, EventKind::Fail, EventKind::Info];

// Indices into `OUTCOMES`.
pub(crate) const OK: usize = 0;
pub(crate) const FAIL: usize = 1;
pub(crate) const INFO: usize = 2;

/// The built-in fault kinds, in the order of their colours in the palette.
const FAMILIES: [&str; 11] = [
    "partition",
    "pause",
    "kill",
    "network",
    "clock",
    "disk",
    "membership",
    "application",
    "power-cut",
    "resource",
    "restart",
];

/// Maximum displayed length of a reason, in characters.
pub(crate) const REASON_LIMIT: usize = 1_000;

/// A run, indexed for rendering.
#[derive(Debug)]
pub(crate) struct Facts<'a> {
    pub inputs: Inputs<'a>,
    /// In order of invocation.
    pub operations: Vec<Operation<'a>>,
    pub lanes: Lanes,
    pub faults: Vec<Fault>,
    /// Fault kinds, sorted by name. The timeline's data refers to a kind by its index in this list.
    pub fault_kinds: Vec<String>,
    pub leaders: Vec<Leader>,
    /// The observer's events that no other part of the report shows.
    pub observations: Vec<EventRef<'a>>,
    pub clocks: Clocks,
    pub functions: BTreeMap<String, FunctionFacts>,
    /// In order of first appearance in the history.
    pub keys: Vec<KeyFacts>,
    pub nodes: Nodes,
    pub violations: Vec<Violation<'a>>,
    pub statements: Vec<Statement<'a>>,
    /// The time of the last event.
    pub end_ns: u64,
    pub times: Times,
    /// Whether the history is still growing.
    pub is_running: bool,
}

/// Outcome counts and latencies of one function.
#[derive(Clone, Debug)]
pub(crate) struct FunctionFacts {
    /// In the order of [`OUTCOMES`].
    pub outcomes: [u64; 3],
    /// Latencies of the `ok` operations, in microseconds.
    pub latency_us: Histogram<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyFacts {
    pub text: String,
    pub operations: u64,
    /// The worst result for this key, if any checker checked it separately.
    pub validity: Option<Validity>,
    pub reason: String,
}

impl<'a> Facts<'a> {
    /// Returns the faults without the parts of a user's own, which counts once.
    pub fn whole_faults(&self) -> Vec<Fault> {
        self.faults.iter().filter(|fault| fault.within.is_none()).cloned().collect()
    }

    /// Returns whether faults were requested, but the run was stopped before any began.
    pub fn has_stopped_before_faults(&self) -> bool {
        let is_stop = |(_, seen)| matches!(seen, Observation::StoppedEarly { .. });
        self.faults.is_empty()
            && !self.inputs.run.faults.is_empty()
            && observer::observations(self.inputs.history).any(is_stop)
    }

    pub fn of(inputs: Inputs<'a>) -> Facts<'a> {
        let history = inputs.history;
        let operations = history.operations();
        let end_ns = history.events().last().map_or(0, |event| event.time_ns);
        let (leaders, clocks, observations) = observations(history);
        let faults = faults(history);
        let kinds: BTreeSet<&str> = faults.iter().map(Fault::kind).collect();
        let facts = Facts {
            // They are derived from the other facts, below.
            nodes: Nodes::default(),
            statements: statements(inputs.verdict, history, &operations),
            lanes: Lanes::new(&operations, inputs.run.concurrency),
            fault_kinds: kinds.into_iter().map(str::to_owned).collect(),
            faults,
            leaders,
            observations,
            clocks,
            functions: functions(&operations),
            keys: keys(&operations, inputs.verdict),
            violations: violations(inputs.verdict, history, &operations, end_ns),
            operations,
            end_ns,
            times: Times::of(history.events()),
            is_running: false,
            inputs,
        };
        Facts { nodes: Nodes::of(&facts), ..facts }
    }

    /// Returns the number of the run's operations per outcome, in the order of [`OUTCOMES`].
    pub fn outcomes(&self) -> [u64; 3] {
        let of_long_run = self.inputs.verdict.long_run.as_ref().map(|run| run.outcomes());
        of_long_run.unwrap_or_else(|| self.outcomes_in_history())
    }

    /// Like [`Facts::outcomes`], without the operations that a long run has left in its parts.
    pub fn outcomes_in_history(&self) -> [u64; 3] {
        std::array::from_fn(|at| {
            self.functions.values().map(|function| function.outcomes[at]).sum()
        })
    }

    /// Returns the palette index of a fault kind. A built-in kind has the same colour in every
    /// report. Other kinds get the colours that this run leaves unused.
    pub fn colour_of(&self, kind: &str) -> usize {
        let built_in = FAMILIES.iter().position(|family| *family == kind);
        built_in.unwrap_or_else(|| {
            let is_free =
                |colour: &usize| !self.fault_kinds.iter().any(|kind| kind == FAMILIES[*colour]);
            let others =
                self.fault_kinds.iter().filter(|other| !FAMILIES.contains(&other.as_str()));
            let rank = others.take_while(|other| *other != kind).count();
            (0..FAMILIES.len()).filter(is_free).nth(rank).unwrap_or(rank % FAMILIES.len())
        })
    }

    /// Returns the faults that were active [`during`] an interval.
    pub fn faults_during(&self, from_ns: u64, to_ns: u64) -> Vec<&Fault> {
        during(&self.faults, from_ns, to_ns)
    }

    /// Returns the nodes involved in a violation: those that served the operations of `proof`, and
    /// those named by `events`, which are indices into the history. If the proof has no operations
    /// and the events name no node, returns all nodes.
    pub fn nodes_of(&self, proof: &Proof, events: &[u64]) -> BTreeSet<String> {
        let served = proof.operations.iter().filter_map(|shown| self.nodes.serving(shown.position));
        let named =
            events.iter().filter_map(|index| self.inputs.history.event(*index)?.value.get("node"));
        let nodes: BTreeSet<_> = served
            .map(|node| node.name.clone())
            .chain(named.map(|node| display_name(node.unquoted())))
            .collect();
        // A command or an assertion of a client does not say which nodes it has used.
        let all: BTreeSet<_> = self.nodes.list.iter().map(|node| node.name.clone()).collect();
        if proof.operations.is_empty() && nodes.is_disjoint(&all) { all } else { nodes }
    }

    /// Returns the last power cut before `proof` that has discarded something on `nodes`, and what.
    /// Each sentence comes once.
    pub fn last_discarded(
        &self,
        proof: &Proof,
        nodes: &BTreeSet<String>,
    ) -> Option<(&Fault, Vec<&(String, String)>)> {
        let is_involved = |(node, _): &&(String, String)| nodes.contains(&display_name(node));
        let has_discarded = |fault: &&Fault| fault.discarded.iter().any(|loss| is_involved(&loss));
        let cut = self.faults_during(0, proof.at_ns).into_iter().rfind(has_discarded)?;
        let mut losses: Vec<_> = cut.discarded.iter().filter(is_involved).collect();
        let mut seen = BTreeSet::new();
        losses.retain(|(_, sentence)| seen.insert(sentence));
        Some((cut, losses))
    }

    /// Returns the last few faults that hit `nodes` and had ended before `before_ns`, in order.
    /// The damage that a fault does can outlast it.
    pub fn earlier_faults(&self, before_ns: u64, nodes: &BTreeSet<String>) -> Vec<&Fault> {
        /// Older faults are less likely to matter, and would lengthen the summary.
        const MAX_EARLIER_FAULTS: usize = 3;
        let mut earlier = self.faults_during(0, before_ns);
        earlier.retain(|fault| {
            fault.end_ns(u64::MAX) < before_ns
                && fault.nodes.iter().any(|node| nodes.contains(&display_name(node)))
        });
        earlier.split_off(earlier.len().saturating_sub(MAX_EARLIER_FAULTS))
    }

    /// Returns the proof of the violation that every output leads with.
    pub fn first_proof(&self) -> Option<&Proof> {
        let statement = self.leading_statement().map(|statement| &statement.proof);
        statement.or(self.violations.first().map(|violation| &violation.shown))
    }

    /// Returns the non-linearizable sub-history that every output leads with; `None` if another
    /// kind of evidence leads.
    pub fn leading_violation(&self) -> Option<&Violation<'a>> {
        let evidence = leading(self.inputs.verdict)?.1?;
        if let Evidence::NonLinearizable(_) = evidence { self.violations.first() } else { None }
    }

    /// Returns the statement that every output leads with, unless a non-linearizable sub-history
    /// leads.
    pub fn leading_statement(&self) -> Option<&Statement<'a>> {
        self.statements
            .first()
            .filter(|first| first.is_violation && self.leading_violation().is_none())
    }

    /// For an invalid verdict, returns the name of the anomaly that [`Facts::reason`] describes.
    /// For a valid or unknown verdict, returns a fixed phrase.
    pub fn headline(&self) -> String {
        let verdict = self.inputs.verdict;
        match verdict.validity {
            Validity::Valid => "No violation found".to_owned(),
            Validity::Unknown(_) => "Not decided".to_owned(),
            Validity::Invalid => crate::runs::anomaly(verdict),
        }
    }

    /// Summarizes the verdict in one sentence: the first reason among the checks with the worst
    /// result, or the list of checks that passed.
    pub fn reason(&self) -> String {
        shortened(&self.full_reason(), REASON_LIMIT)
    }

    /// Returns whether [`Facts::reason`] already states `reason`.
    pub fn is_main_reason(&self, reason: &str) -> bool {
        self.full_reason().starts_with(reason)
    }

    fn full_reason(&self) -> String {
        let verdict = self.inputs.verdict;
        let leading = leading(verdict);
        // The reason of a check is about its first evidence.
        if let Some((check, Some(evidence))) = leading
            && check.violations().next() != Some(evidence)
        {
            return evidence.summary();
        }
        let worst = verdict.checks.iter().filter(|check| check.validity == verdict.validity);
        let explained = leading
            .map(|(check, _)| check)
            .into_iter()
            .chain(worst)
            .find(|check| !check.reason.is_empty());
        match (verdict.validity, explained) {
            (Validity::Valid, _) => {
                let names: Vec<String> =
                    verdict.checks.iter().map(|check| display_name(&check.checker)).collect();
                format!("Every check passed: {}.", names.join(", "))
            }
            (_, Some(check)) => check.reason.clone(),
            (Validity::Unknown(_), None) if verdict.checks.is_empty() => {
                "Nothing was checked.".to_owned()
            }
            (Validity::Unknown(_), None) => {
                "A check could not be decided and gave no reason.".to_owned()
            }
            (Validity::Invalid, None) => self.violations.first().map_or_else(
                || "A check found a violation and gave no reason.".to_owned(),
                |violation| violation.proof.what.clone(),
            ),
        }
    }
}

/// Returns the index of an operation's outcome in [`OUTCOMES`].
pub(crate) fn outcome_index(operation: &Operation) -> usize {
    match operation.outcome() {
        EventKind::Ok => OK,
        EventKind::Fail => FAIL,
        EventKind::Invoke | EventKind::Info => INFO,
    }
}

fn functions(operations: &[Operation]) -> BTreeMap<String, FunctionFacts> {
    let mut functions: BTreeMap<&str, FunctionFacts> = BTreeMap::new();
    for operation in operations {
        let empty = || FunctionFacts { outcomes: [0; 3], latency_us: histogram() };
        let function = functions.entry(operation.f()).or_insert_with(empty);
        function.outcomes[outcome_index(operation)] += 1;
        if let Completion::Ok { time_ns, .. } = operation.completion() {
            function
                .latency_us
                .saturating_record(time_ns.saturating_sub(operation.invoke_time_ns()) / 1_000);
        }
    }
    functions.into_iter().map(|(name, facts)| (name.to_owned(), facts)).collect()
}

/// Creates an auto-resizing histogram of microseconds with three significant digits.
pub(crate) fn histogram() -> Histogram<u64> {
    let mut histogram =
        Histogram::new_with_bounds(1, 3_600_000_000, 3).expect("the histogram bounds are valid");
    histogram.auto(true);
    histogram
}

fn keys(operations: &[Operation], verdict: &Verdict) -> Vec<KeyFacts> {
    let mut keys: Vec<KeyFacts> = Vec::new();
    let mut position_of: BTreeMap<String, usize> = BTreeMap::new();
    let mut position = |text: String, keys: &mut Vec<KeyFacts>| {
        *position_of.entry(text.clone()).or_insert_with(|| {
            keys.push(KeyFacts { text, operations: 0, validity: None, reason: String::new() });
            keys.len() - 1
        })
    };
    for operation in operations {
        if let Some(key) = operation.key() {
            let at = position(display_key(key), &mut keys);
            keys[at].operations += 1;
        }
    }
    for sub_history in verdict.checks.iter().flat_map(|check| &check.partitions) {
        let Some(text) = key_text(&sub_history.key) else { continue };
        let at = position(text, &mut keys);
        if keys[at].validity < Some(sub_history.validity) {
            keys[at].validity = Some(sub_history.validity);
            keys[at].reason = shortened(&sub_history.reason, REASON_LIMIT);
        }
    }
    keys
}
