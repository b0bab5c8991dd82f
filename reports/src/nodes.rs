//! The nodes of a run: which one served each operation, and when each was the leader, down, paused
//! or cut off.

use std::collections::{BTreeMap, BTreeSet};

use labrys_checker::nodes::{Downtime, downtimes, teardown_ns};
use labrys_checker::observer::{Observation, groups, observations};
use labrys_history::{History, Operation, Value};
use labrys_sort::SharedSort as _;
use rustc_hash::{FxHashMap, FxHashSet};

use crate::describe::display_name;
use crate::excerpt::Interval;
use crate::facts::Facts;
use crate::faults::{Family, Fault, Leader};
use crate::roles::{Leadership, Leaderships};

/// Maximum number of nodes. An operation on a node beyond this limit is shown as if its node were
/// unknown.
const NODES_LIMIT: usize = 64;
/// The name that stands for all clients when it appears as an endpoint of a cut link.
pub const CLIENTS: &str = "clients";

/// A state other than being a healthy follower. Later variants are drawn over earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    /// The node has led at each of several samples, which are too far apart to prove more.
    LeaderWhenAsked,
    Leader,
    Paused,
    Down,
    CutOff,
}

impl State {
    /// Returns the CSS class, which is also the name in the timeline's data.
    pub fn class(self) -> &'static str {
        match self {
            State::LeaderWhenAsked | State::Leader => "leader",
            State::Paused => "paused",
            State::Down => "down",
            State::CutOff => "cut",
        }
    }
}

/// An interval in which a node was in one state. A node can be in several states at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub state: State,
    pub from_ns: u64,
    pub to_ns: u64,
    /// `leader of term 3`, `cut off from n3 n4 n5`.
    pub label: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    pub name: String,
    /// The node's role when it is running and not the leader: `follower`, `follower in shard-1`, or
    /// the name of a leaderless group, such as `gateway`. Empty if unknown.
    pub role: String,
    /// Sorted by state, then by time.
    pub spans: Vec<Span>,
    /// The periods in which it may or may not have been the leader.
    pub doubts: Vec<Interval>,
}

impl Node {
    /// Describes the node when it answered `operation`, or else while that was in flight.
    pub fn describe_for(&self, operation: &Operation) -> String {
        let from_ns = operation.invoke_time_ns();
        let to_ns = operation.completion().time_ns().unwrap_or(from_ns);
        if !operation.is_ok() {
            return self.describe(from_ns, to_ns);
        }
        // The span of a fault includes the steps that begin and end it, in which a node can answer.
        let can_answer = |span: &&Span| !matches!(span.state, State::Down | State::Paused);
        self.describe_spans(self.during(to_ns, to_ns).filter(can_answer).collect(), to_ns, to_ns)
    }

    /// Describes the node during an interval: `leader of term 3, cut off from n3 n4 n5, then
    /// down`. Empty if nothing is known.
    pub fn describe(&self, from_ns: u64, to_ns: u64) -> String {
        self.describe_spans(self.during(from_ns, to_ns).collect(), from_ns, to_ns)
    }

    fn describe_spans(&self, mut spans: Vec<&Span>, from_ns: u64, to_ns: u64) -> String {
        spans.shared_sort_by_key(|span| span.from_ns.max(from_ns));
        let last = spans.last().copied();
        spans.dedup_by_key(|span| &span.label);
        spans.truncate(6);
        let is_role = |span: &&Span| {
            span.from_ns <= from_ns && matches!(span.state, State::Leader | State::Down)
        };
        let is_in_doubt = self.doubts.iter().any(|doubt| (doubt.0..doubt.1).contains(&from_ns));
        let role =
            (!self.name.starts_with(&self.role) && !is_in_doubt && !spans.iter().any(is_role))
                .then(|| self.role.clone());
        let label = |span: &&Span| {
            format!("{}{}", if span.from_ns > from_ns { "then " } else { "" }, span.label)
        };
        let end = last.filter(|span| span.to_ns < to_ns).and_then(|span| match span.state {
            State::Down => Some("then restarted".to_owned()),
            State::CutOff => Some("then reconnected".to_owned()),
            State::LeaderWhenAsked | State::Leader | State::Paused => None,
        });
        role.into_iter().chain(spans.iter().map(label)).chain(end).collect::<Vec<_>>().join(", ")
    }

    /// Returns the spans that overlap the interval.
    pub fn during(&self, from_ns: u64, to_ns: u64) -> impl Iterator<Item = &Span> {
        self.spans.iter().filter(move |span| span.from_ns <= to_ns && span.to_ns >= from_ns)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Nodes {
    pub list: Vec<Node>,
    /// For each operation, the position of its node in `list`.
    pub of_operation: Vec<Option<u8>>,
    /// The group of each node, in a system with roles.
    pub groups: BTreeMap<String, String>,
}

impl Nodes {
    /// Derives the nodes from the operations, the faults and the leaders in `facts`.
    pub fn of(facts: &Facts<'_>) -> Nodes {
        let served: Vec<Option<&Value>> = facts
            .operations
            .iter()
            .map(|operation| node_field(facts.inputs.history, operation))
            .collect();
        let distinct: BTreeSet<&Value> = served.iter().flatten().copied().collect();
        let node = |name| Node { name, role: String::new(), spans: Vec::new(), doubts: Vec::new() };
        let list = names(facts, &distinct).into_iter().map(node);
        let groups = groups(facts.inputs.history);
        let mut nodes = Nodes { list: list.collect(), groups, ..Nodes::default() };
        let position = |value| Some((value, nodes.position(&Value::unquoted(value))? as u8));
        let positions: FxHashMap<&Value, u8> = distinct.into_iter().filter_map(position).collect();
        nodes.of_operation = served.iter().map(|value| positions.get((*value)?).copied()).collect();
        let downtimes = downtimes(facts.inputs.history);
        nodes.add_faults(facts, downtimes.is_some());
        for down in downtimes.unwrap_or_else(|| crashes(facts.inputs.history)) {
            let interval = (down.from_ns, down.until_ns.unwrap_or(facts.end_ns));
            let label = if down.is_crash { "crashed" } else { "down" };
            nodes.add(&down.node, State::Down, interval, label.to_owned());
        }
        nodes.add_leaders(facts);
        for node in &mut nodes.list {
            node.spans.shared_sort_by_key(|span| (span.state, span.from_ns));
        }
        nodes
    }

    /// Returns the observations in `leaders` that follow an earlier one of the same group.
    pub fn leader_changes<'a>(&self, leaders: &'a [Leader]) -> Vec<&'a Leader> {
        let mut led = FxHashSet::default();
        leaders.iter().filter(|leader| !led.insert(self.groups.get(&leader.node))).collect()
    }

    /// Returns `leaders` without those that were seen only after the leader of a later term.
    pub fn successors<'a>(&self, leaders: &'a [Leader]) -> Vec<&'a Leader> {
        let mut newest = FxHashMap::default();
        let is_newest = |leader: &&Leader| {
            let term = newest.entry(self.groups.get(&leader.node)).or_insert(leader.term);
            *term = leader.term.max(*term);
            *term == leader.term
        };
        leaders.iter().filter(is_newest).collect()
    }

    /// Returns the node that served the operation at `position`.
    pub fn serving(&self, position: usize) -> Option<&Node> {
        self.list.get(usize::from((*self.of_operation.get(position)?)?))
    }

    fn position(&self, name: &str) -> Option<usize> {
        let name = display_name(name);
        self.list.iter().position(|node| node.name == name)
    }

    fn add(&mut self, name: &str, state: State, (from_ns, to_ns): (u64, u64), label: String) {
        if let Some(position) = self.position(name) {
            self.list[position].spans.push(Span { state, from_ns, to_ns, label });
        }
    }

    /// Unless the history `has_processes`, only its kills say when a node was down.
    fn add_faults(&mut self, facts: &Facts<'_>, has_processes: bool) {
        for fault in facts.faults.iter().filter(|fault| fault.took_effect != Some(false)) {
            let interval = (fault.began_ns, fault.end_ns(facts.end_ns));
            let state = match fault.family {
                Family::Kill | Family::PowerCut | Family::Reboot | Family::Restart => {
                    (!has_processes).then_some(State::Down)
                }
                Family::Pause => Some(State::Paused),
                Family::Partition
                | Family::Network
                | Family::Clock
                | Family::Disk
                | Family::Message
                | Family::Application
                | Family::Membership
                | Family::Resource
                | Family::Own => None,
            };
            if let Some(state) = state {
                for name in &fault.nodes {
                    self.add(name, state, interval, state.class().to_owned());
                }
            }
            for (name, label) in self.cut_off(fault) {
                self.add(&name, State::CutOff, interval, label);
            }
        }
    }

    /// Returns the nodes that the fault cuts off, each with a label. A node is cut off if it can no
    /// longer exchange messages in both directions with a majority of the nodes (counting itself),
    /// or with the clients.
    fn cut_off(&self, fault: &Fault) -> Vec<(String, String)> {
        if fault.cut.is_empty() {
            return Vec::new();
        }
        let cut_off_label = |node: &Node| {
            let is_cut =
                |other: &&str| fault.drops(&node.name, other) || fault.drops(other, &node.name);
            let mut lost: Vec<&str> =
                self.list.iter().map(|other| other.name.as_str()).filter(is_cut).collect();
            if (self.list.len() - lost.len()) * 2 > self.list.len() {
                lost.clear();
            }
            lost.extend(Some(CLIENTS).filter(is_cut));
            (!lost.is_empty())
                .then(|| (node.name.clone(), format!("cut off from {}", lost.join(" "))))
        };
        self.list.iter().filter_map(cut_off_label).collect()
    }

    fn add_leaders(&mut self, facts: &Facts<'_>) {
        let mut led = BTreeSet::new();
        let Leaderships { mut leaderships, doubts } =
            Leaderships::of(facts.inputs.history, facts.end_ns);
        if leaderships.is_empty() {
            // Without samples of the roles, each leadership is assumed to last until the next.
            let leaders = self.successors(&facts.leaders);
            let ends = leaders.iter().skip(1).map(|next| next.time_ns).chain([facts.end_ns]);
            let unbroken = |(leader, to_ns)| Leadership::unbroken(leader, to_ns);
            leaderships = leaders.iter().copied().cloned().zip(ends).map(unbroken).collect();
        }
        let teardown_ns = teardown_ns(facts.inputs.history);
        leaderships.retain(|leadership| leadership.leader.time_ns < teardown_ns);
        for (name, period) in doubts {
            if let Some(position) = self.position(&name) {
                self.list[position].doubts.push(period);
            }
        }
        for Leadership { leader, to_ns, has_gaps } in leaderships {
            let group = self.groups.get(&leader.node).map(display_name);
            led.insert(group.clone());
            let Some(position) = self.position(&leader.node) else { continue };
            // In a system with terms, a leader loses its leadership when it goes down. In a system
            // without terms, a primary may still be the primary after a restart, so going down ends
            // its leadership only if it stays down until that would have ended anyway.
            let down = self.list[position].spans.iter().filter(|span| span.state == State::Down);
            let down = down.filter(|span| leader.term.is_some() || span.to_ns >= to_ns);
            let down = down.map(|span| span.from_ns).filter(|at| *at > leader.time_ns);
            let to_ns = down.fold(to_ns, u64::min);
            let mut label =
                leader.term.map_or("leader".to_owned(), |term| format!("leader of term {term}"));
            label.extend(group.map(|group| format!(" in {group}")));
            let mut state = State::Leader;
            if has_gaps {
                state = State::LeaderWhenAsked;
                label += " whenever asked";
            }
            self.add(&leader.node, state, (leader.time_ns, to_ns), label);
        }
        for node in &mut self.list {
            let group = self.groups.get(&node.name).map(display_name);
            node.role = match (led.contains(&group), group) {
                (true, Some(group)) => format!("follower in {group}"),
                (true, None) => "follower".to_owned(),
                (false, group) => group.unwrap_or_default(),
            };
        }
    }
}

/// Returns the crashes of a history that does not say when processes started. Each is an instant,
/// because nothing says how long the node was down.
fn crashes(history: &History) -> Vec<Downtime> {
    let crashes = observations(history).filter_map(|(event, seen)| {
        let Observation::Exit { node, expected: false, .. } = seen else { return None };
        let from_ns = event.time_ns;
        Some(Downtime { node, from_ns, until_ns: Some(from_ns), is_crash: true })
    });
    crashes.collect()
}

/// Returns the `node` field of the operation's completion, or else of its invocation.
fn node_field<'h>(history: &'h History, operation: &Operation<'h>) -> Option<&'h Value> {
    let invoked = || history.event(operation.invoke_index())?.field("node");
    operation.completion_field("node").or_else(invoked).filter(|value| !value.is_nil())
}

/// Returns the configured names, followed by all others in natural order: `n2` before `n10`.
fn names(facts: &Facts<'_>, served: &BTreeSet<&Value>) -> Vec<String> {
    let in_faults = facts.faults.iter().flat_map(|fault| {
        fault.nodes.iter().chain(fault.cut.iter().flat_map(|(from, to)| [from, to])).cloned()
    });
    let leader_names = facts.leaders.iter().map(|leader| leader.node.clone());
    let others = served
        .iter()
        .map(|value| value.unquoted())
        .chain(in_faults)
        .chain(leader_names)
        .map(display_name);
    let mut others: Vec<String> = others.collect();
    others.shared_sort_by_key(|name| (name.len(), name.clone()));
    // The options of a recorded run do not say what its roles are called.
    let of_groups: Vec<_> = groups(facts.inputs.history).into_keys().collect();
    let configured = &facts.inputs.run.nodes;
    let are_known = of_groups.iter().all(|name| configured.contains(name));
    let first = if are_known { configured } else { &of_groups };
    let all = first.iter().map(display_name).chain(others);
    let mut seen = BTreeSet::from([CLIENTS.to_owned()]);
    all.filter(|name| seen.insert(name.clone())).take(NODES_LIMIT).collect()
}
