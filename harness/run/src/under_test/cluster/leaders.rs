//! Finds the leaders with the description's `leads`, where the protocol does not report them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use labrys_catalog::description::Question;
use labrys_host::ProcessState;
use tokio::runtime::Handle;

use super::leads::{Candidate, INTERVAL, Leads};
use super::{Cluster, Readiness};
use crate::under_test::watcher::{MAX_STATUS_AGE, Watcher};

/// The longest that a sample for the report delays the end of a fault. A simulated node answers in
/// less, so its answer precedes that.
const MAX_SAMPLING_DELAY: Duration = Duration::from_millis(10);

impl Cluster {
    /// Returns the nodes that last claimed to be the leader, highest term first. Does not block,
    /// and asks no node.
    pub fn primaries(&self) -> Vec<String> {
        let mut leaders = self.if_watched(Watcher::primaries).unwrap_or_default();
        leaders.extend(self.leads().leaders().into_iter().map(|node| self.name(node)));
        leaders
    }

    /// Brings [`Cluster::primaries`] up to date. Blocks.
    pub(crate) fn find_leaders(&self) {
        self.find_leaders_unless_known(Duration::ZERO);
    }

    /// Like [`Cluster::find_leaders`], but accepts answers that are as old as those of
    /// [`Cluster::watch_leaders`].
    pub(crate) fn find_recent_leaders(&self) {
        self.find_leaders_unless_known(INTERVAL);
    }

    /// Like [`Cluster::find_leaders`], but accepts answers up to this age.
    pub(crate) fn find_leaders_unless_known(&self, max_age: Duration) {
        let mut nodes = self.present(self.leads().older_than(max_age));
        // A paused node would not answer, so its last answer stands.
        nodes.retain(|node| !matches!(self.process_state(*node), Ok(ProcessState::Stopped)));
        self.leads().find(&nodes, Duration::MAX);
    }

    /// Asks the running nodes who leads for the report, unless they have just said so. Blocks
    /// briefly.
    pub(crate) fn sample_leaders(&self) {
        let mut nodes = self.leads().older_than(MAX_STATUS_AGE);
        nodes.retain(|node| {
            self.is_attached || matches!(self.process_state(*node), Ok(ProcessState::Running))
        });
        self.leads().find(&nodes, MAX_SAMPLING_DELAY);
    }

    /// Keeps [`Cluster::primaries`] and [`Cluster::signals`] up to date, for as long as it is
    /// called several times a second. Returns whether they are already. Does not block.
    pub(crate) fn watch_leaders(&self) -> bool {
        self.leads().watch()
    }

    /// Returns the leaders for a display that is updated several times a second. They are watched
    /// only while they are likely to change.
    pub(crate) fn leaders_on_display(&self, has_faults: bool) -> Vec<String> {
        if has_faults || self.leads().leaders().len() != self.groups_with_leads().len() {
            self.watch_leaders();
        }
        self.primaries()
    }

    /// The first call, which the start of the cluster makes, must be on the runtime.
    pub(super) fn leads(&self) -> &Arc<Leads> {
        self.leads.get_or_init(|| {
            let candidates = self.groups_with_leads().into_iter().flat_map(|(group, leads)| {
                group.clone().map(move |node| {
                    let question = self.health_check(node, leads);
                    (node, Candidate { group: group.start, question, runtime: Handle::current() })
                })
            });
            Arc::new(Leads::new(candidates.collect()))
        })
    }

    /// Checks that in each group `leads` succeeds on some node. A run whose `leads` never works
    /// would hit no leader, and blame the system for not electing one.
    pub(in crate::under_test) async fn finds_leaders(
        &self,
        timeout: Duration,
    ) -> Result<Readiness> {
        'groups: for (group, _) in self.groups_with_leads() {
            let mut refusals = Vec::new();
            for node in self.present(group.clone()) {
                match self.leads().ask(node, timeout).await? {
                    Ok(()) => continue 'groups,
                    Err(refusal) => refusals.push(refusal),
                }
            }
            let of_group = self.of_group(group.start);
            return Ok(Err(format!("`leads` succeeds on no node{of_group} ({})", refusals[0])));
        }
        Ok(Ok(()))
    }

    /// Checks that in each group `leads` succeeds on exactly one node. After a partition, it may
    /// succeed on two for a while, until the deposed leader notices its replacement.
    pub(in crate::under_test) async fn has_one_leader(
        &self,
        timeout: Duration,
    ) -> Result<Readiness> {
        let names = self.node_names();
        for (group, _) in self.groups_with_leads() {
            let of_group = self.of_group(group.start);
            let mut leaders = Vec::new();
            for node in self.present(group) {
                if self.leads().ask(node, timeout).await?.is_ok() {
                    leaders.push(names[node].as_str());
                }
            }
            match leaders.len() {
                1 => {}
                0 => return Ok(Err(format!("no node is the leader{of_group}"))),
                _ => {
                    let leaders = leaders.join(" and ");
                    return Ok(Err(format!("{leaders} are leaders{of_group} at the same time")));
                }
            }
        }
        Ok(Ok(()))
    }

    fn groups_with_leads(&self) -> Vec<(Range<usize>, &Question)> {
        let groups = self.group_ranges().into_iter();
        groups
            .filter(|group| self.protocol_source(group.start).is_none())
            .filter_map(|group| {
                let leads = self.members[group.start].description.leads.as_ref()?;
                Some((group, leads))
            })
            .collect()
    }

    /// Returns the words that name the group of `node`, if it has a name.
    fn of_group(&self, node: usize) -> String {
        let name = &self.members[node].group;
        if name.is_empty() { String::new() } else { format!(" of {name}") }
    }
}
