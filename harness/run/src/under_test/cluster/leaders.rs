//! Finds the leaders with the description's `leads`, where the protocol does not report them.

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use labrys_catalog::description::Question;

use super::{Cluster, Readiness};

impl Cluster {
    /// Checks that in each group `leads` succeeds on some node. A run whose `leads` never works
    /// would hit no leader, and blame the system for not electing one.
    pub(in crate::under_test) async fn finds_leaders(
        &self,
        timeout: Duration,
    ) -> Result<Readiness> {
        'groups: for (group, leads) in self.groups_with_leads() {
            let mut refusals = Vec::new();
            for node in self.present(group.clone()) {
                match self.health_check(node, leads).ask(timeout).await? {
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
    pub(super) async fn has_one_leader(&self, timeout: Duration) -> Result<Readiness> {
        let names = self.node_names();
        for (group, leads) in self.groups_with_leads() {
            let of_group = self.of_group(group.start);
            let mut leaders = Vec::new();
            for node in self.present(group) {
                if self.health_check(node, leads).ask(timeout).await?.is_ok() {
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
