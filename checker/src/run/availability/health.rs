//! [`Health`]: which nodes were broken at each time, and by what.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use labrys_history::History;
use labrys_history::faults::{Family, RecordedFault};

use crate::run::nodes::{Leader, downtimes, leaders};
use crate::types::lasting::{Harm, LastingFault, Victim};
use crate::types::observer::{Observation, applied_faults, groups, observations};

/// A system without terms is asked who leads as a fault begins. The answer is recorded within this
/// time, in which no such system elects another leader.
const SAMPLING_LAG_NS: u64 = 150_000_000;

type Nodes = BTreeSet<String>;

/// A maximal period with the same faults and the same broken nodes.
#[derive(Clone, Debug)]
pub(super) struct Period {
    pub from_ns: u64,
    pub until_ns: u64,
    /// The active faults, as positions in [`Health::faults`].
    pub faults: BTreeSet<usize>,
    /// The nodes that a fault has hit or that are down. All others are connected to each other.
    pub broken: Nodes,
    /// Those of them that have only lost some links, and still reach a majority of their group.
    pub in_touch: Nodes,
    /// Spare nodes that have not been started yet, and nodes left stopped in a cluster that is
    /// ready. They are no members.
    pub absent: Nodes,
    /// Whether the healthy nodes are a majority of each group.
    pub has_majority: bool,
}

impl Period {
    fn is_like(&self, other: &Period) -> bool {
        self.faults == other.faults && self.broken == other.broken && self.absent == other.absent
    }
}

/// What begins or ends at some time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Fault(usize),
    Downtime(usize),
    Absence(usize),
}

pub(super) struct Health {
    pub faults: Vec<RecordedFault>,
    /// In order, and without gaps.
    pub periods: Vec<Period>,
    /// When all nodes were seen to be ready.
    pub ready_ns: Vec<u64>,
    groups: Vec<Nodes>,
    /// The leaders of each group, without those that were seen only after a newer one.
    leaders: Vec<Vec<Leader>>,
}

impl Health {
    pub fn of(history: &History, client_nodes: &[String], end_ns: u64) -> Health {
        let group_of = groups(history);
        let mut nodes: Nodes = client_nodes.iter().chain(group_of.keys()).cloned().collect();
        let mut first_starts_ns = BTreeMap::new();
        let mut ready_ns = Vec::new();
        for (event, seen) in observations(history) {
            if let Observation::Started { node, .. } = seen {
                first_starts_ns.entry(node).or_insert(event.time_ns);
            } else if seen == Observation::AllReady {
                ready_ns.push(event.time_ns);
            }
        }
        if !first_starts_ns.is_empty() {
            nodes = first_starts_ns.keys().cloned().collect();
        }
        let mut groups: BTreeMap<_, Nodes> = BTreeMap::new();
        for node in nodes {
            groups.entry(group_of.get(&node)).or_default().insert(node);
        }
        let groups: Vec<Nodes> = groups.into_values().collect();
        let leaders = leaders(history);
        // The first nodes are recorded together, and perhaps only after the first fault.
        let first_ns = first_starts_ns.values().copied().min().unwrap_or(0);
        first_starts_ns.retain(|_, start_ns| *start_ns - first_ns > SAMPLING_LAG_NS);
        let mut health = Health {
            faults: applied_faults(history),
            periods: Vec::new(),
            ready_ns,
            leaders: groups.iter().map(|group| succession(&leaders, group)).collect(),
            groups,
        };
        health.add_periods(history, first_starts_ns, end_ns);
        health
    }

    fn add_periods(&mut self, history: &History, starts_ns: BTreeMap<String, u64>, end_ns: u64) {
        let downtimes = downtimes(history).unwrap_or_default();
        let mut absences: Vec<_> =
            starts_ns.into_iter().map(|(node, ns)| (node, (0, ns))).collect();
        absences.extend(downtimes.iter().filter_map(|down| {
            let ready_ns = self.ready_ns.iter().find(|ready_ns| **ready_ns > down.from_ns)?;
            Some((down.node.clone(), (*ready_ns, down.until_ns.unwrap_or(u64::MAX))))
        }));
        let mut changes: BTreeMap<u64, Vec<(Cause, bool)>> = BTreeMap::from([(0, Vec::new())]);
        let mut add = |cause, (from_ns, until_ns): (u64, u64)| {
            if from_ns < until_ns {
                changes.entry(from_ns).or_default().push((cause, true));
                changes.entry(until_ns).or_default().push((cause, false));
            }
        };
        for (position, fault) in self.faults.iter().enumerate() {
            let spans = fault.active_ns(fault.undone_ns.unwrap_or(u64::MAX));
            spans.into_iter().for_each(|span| add(Cause::Fault(position), span));
        }
        for (position, down) in downtimes.iter().enumerate() {
            add(Cause::Downtime(position), (down.from_ns, down.until_ns.unwrap_or(u64::MAX)));
        }
        for (position, (_, span)) in absences.iter().enumerate() {
            add(Cause::Absence(position), *span);
        }
        let mut active = BTreeSet::new();
        for (from_ns, changes) in changes.into_iter().filter(|(time_ns, _)| *time_ns <= end_ns) {
            for (cause, begins) in changes {
                let _ = if begins { active.insert(cause) } else { active.remove(&cause) };
            }
            let mut faults = BTreeSet::new();
            let (mut down, mut absent) = (Nodes::new(), Nodes::new());
            for cause in &active {
                let _ = match *cause {
                    Cause::Fault(position) => faults.insert(position),
                    Cause::Downtime(position) => down.insert(downtimes[position].node.clone()),
                    Cause::Absence(position) => absent.insert(absences[position].0.clone()),
                };
            }
            let period = self.period(from_ns..end_ns, faults, &down - &absent, absent);
            match self.periods.last_mut() {
                Some(last) if last.is_like(&period) => continue,
                Some(last) => last.until_ns = from_ns,
                None => {}
            }
            self.periods.push(period);
        }
    }

    fn period(
        &self,
        span_ns: Range<u64>,
        faults: BTreeSet<usize>,
        down: Nodes,
        absent: Nodes,
    ) -> Period {
        let active = || faults.iter().map(|position| &self.faults[*position]);
        let hit = self.broken_by(active().filter(|it| it.family != Family::Partition), down);
        let broken = self.broken_by(active(), hit.clone());
        let is_in_touch = |node: &&String| {
            let is_cut = |peer: &&String| {
                active().any(|fault| fault.drops(node, peer) || fault.drops(peer, node))
            };
            let peers = self.group_of(node).into_iter().flatten();
            let lost: Nodes = peers.filter(is_cut).chain(&hit).cloned().collect();
            self.has_majority_without(&lost, &absent)
        };
        Period {
            from_ns: span_ns.start,
            until_ns: span_ns.end,
            in_touch: broken.difference(&hit).filter(is_in_touch).cloned().collect(),
            has_majority: self.has_majority_without(&broken, &absent),
            faults,
            broken,
            absent,
        }
    }

    /// Adds the nodes of `faults` to `broken`. For partitions, it adds the node with the most cut
    /// links until none is left. That may be more nodes than necessary, but never too few.
    fn broken_by<'a>(
        &self,
        faults: impl IntoIterator<Item = &'a RecordedFault>,
        mut broken: Nodes,
    ) -> Nodes {
        let mut links = Vec::new();
        for fault in faults {
            if fault.family == Family::Partition {
                links.extend(&fault.cut);
            } else {
                broken.extend(fault.nodes.iter().cloned());
            }
        }
        loop {
            links.retain(|(from, to)| !broken.contains(from) && !broken.contains(to));
            let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
            // The clients are no node.
            let ends = links.iter().flat_map(|(from, to)| [from, to]);
            for node in ends.filter(|node| self.group_of(node).is_some()) {
                *counts.entry(node).or_default() += 1;
            }
            let Some((worst, _)) = counts.into_iter().max_by_key(|(_, count)| *count) else {
                return broken;
            };
            broken.insert(worst.clone());
        }
    }

    fn group_of(&self, node: &str) -> Option<&Nodes> {
        self.groups.iter().find(|group| group.contains(node))
    }

    pub fn has_majority_without(&self, broken: &Nodes, absent: &Nodes) -> bool {
        let has_majority = |group: &Nodes| {
            let members = group - absent;
            2 * members.difference(broken).count() > members.len()
        };
        !self.groups.is_empty() && self.groups.iter().all(has_majority)
    }

    /// Returns whether a node is in a broken minority, so that an operation through it says nothing
    /// about the others. Without a healthy majority, the failures of all nodes belong to the
    /// outage.
    ///
    /// Either end of a cut link may be the one that goes on leading, so what it serves does count.
    pub fn is_broken(&self, node: &str, time_ns: u64, is_served: bool) -> bool {
        let begun = self.periods.partition_point(|period| period.from_ns <= time_ns);
        let Some(period) = self.periods[..begun].last() else { return false };
        period.has_majority
            && period.broken.contains(node)
            && !(is_served && period.in_touch.contains(node))
    }

    /// Returns the nodes that may still lack their data or their membership at this time.
    pub fn damaged(&self, time_ns: u64) -> Nodes {
        let ready_ns = self.ready_ns.iter().copied().rfind(|at_ns| *at_ns <= time_ns).unwrap_or(0);
        let may_damage = |fault: &&RecordedFault| {
            matches!(fault.family, Family::Membership | Family::Own | Family::Application)
                || ["restart-empty", "restart-stale", "disk-corruption"].contains(&&*fault.name)
        };
        let since = self.faults.iter().filter(|it| (ready_ns..time_ns).contains(&it.began_ns));
        since.filter(may_damage).flat_map(|fault| fault.nodes.iter().cloned()).collect()
    }

    /// Returns the nodes that a fault breaks by itself.
    pub fn nodes_of(&self, fault: &RecordedFault) -> Nodes {
        self.broken_by([fault], Nodes::new())
    }

    /// Returns the kind of a fault, if a promise can cover it.
    pub fn lasting_kind(&self, fault: &RecordedFault) -> Option<LastingFault> {
        let harm = match fault.family {
            Family::Kill | Family::PowerCut | Family::Reboot => Harm::Kill,
            Family::Pause => Harm::Pause,
            Family::Partition => self.harm_of_partition(fault)?,
            Family::Disk => Harm::ALL.into_iter().find(|harm| harm.name() == fault.name)?,
            Family::Network
            | Family::Clock
            | Family::Message
            | Family::Application
            | Family::Membership
            | Family::Resource
            | Family::Restart
            | Family::Own => return None,
        };
        Some(LastingFault { harm, victim: self.victim_of(fault, Some(harm)) })
    }

    fn harm_of_partition(&self, fault: &RecordedFault) -> Option<Harm> {
        let mut ends = fault.cut.iter().flat_map(|(from, to)| [from, to]);
        // No system can serve the clients that cannot reach it.
        if fault.cut.is_empty() || ends.any(|node| self.group_of(node).is_none()) {
            return None;
        }
        let broken = self.nodes_of(fault);
        // For each link of a broken node to a healthy peer: is it cut inbound, and outbound?
        let mut directions = BTreeSet::new();
        for node in &broken {
            for peer in self.group_of(node)?.difference(&broken) {
                directions.insert((fault.drops(peer, node), fault.drops(node, peer)));
            }
        }
        let directions: Vec<(bool, bool)> = directions.into_iter().collect();
        match directions[..] {
            [(true, true)] => Some(Harm::Isolated),
            [(true, false)] => Some(Harm::Deaf),
            [(false, true)] => Some(Harm::Mute),
            // It separates only nodes of different groups.
            [] | [(false, false)] => None,
            [_, _, ..] => Some(Harm::PartialCut),
        }
    }

    /// Returns whether a fault has hit a leader, if the history says who led.
    pub fn victim_of(&self, fault: &RecordedFault, harm: Option<Harm>) -> Option<Victim> {
        let nodes = if harm == Some(Harm::PartialCut) {
            fault.cut.iter().flat_map(|(from, to)| [from.clone(), to.clone()]).collect()
        } else {
            self.nodes_of(fault)
        };
        let is_known = |leader: &Leader| {
            let lag_ns = if leader.term.is_none() { SAMPLING_LAG_NS } else { 0 };
            leader.time_ns <= fault.began_ns.saturating_add(lag_ns)
        };
        let hits = self.groups.iter().zip(&self.leaders).filter_map(|(group, leaders)| {
            let leader = leaders[..leaders.partition_point(is_known)].last()?;
            (!group.is_disjoint(&nodes)).then(|| nodes.contains(&leader.node))
        });
        hits.max().map(|is_hit| if is_hit { Victim::Leader } else { Victim::Follower })
    }
}

/// Returns the leaders of a group that were the newest one when they were seen.
fn succession(leaders: &[Leader], group: &Nodes) -> Vec<Leader> {
    let mut found: Vec<Leader> = Vec::new();
    for leader in leaders.iter().filter(|leader| group.contains(&leader.node)) {
        if found.last().is_none_or(|last| last.term <= leader.term) {
            found.push(leader.clone());
        }
    }
    found
}
