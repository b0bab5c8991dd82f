//! Gives the default runs of a system that promises to stay available some lasting faults.

use std::collections::BTreeSet;

use labrys_checker::lasting::{Harm, LastingFault, Victim};
use labrys_config::{InboundCut, NO_WORKLOAD, TestOptions};
use labrys_faults::types::Family;
use labrys_seed::Seed;
use labrys_workloads::lease;

use super::{Swarm, tables};

/// The fault that every run has. Heartbeats still arrive, so only the leader itself can notice it.
const DEAF_LEADER: LastingFault = LastingFault { harm: Harm::Deaf, victim: Some(Victim::Leader) };

impl Swarm<'_> {
    /// Adds the lasting faults to `options`, on which they depend. Consecutive seeds go through all
    /// that the promise covers.
    pub(super) fn with_lasting_faults(&self, mut options: TestOptions, seed: Seed) -> TestOptions {
        let exceptions = self.description.exceptions_to_availability(options.option.as_deref());
        let (Some(exceptions), true) = (exceptions, self.may_have_lasting_faults(&options)) else {
            return options;
        };
        let (_, excluded) = self.system_options();
        let mut others: Vec<LastingFault> = LastingFault::all().collect();
        others.retain(|fault| {
            self.can_do(fault.harm, &excluded) && !exceptions.iter().any(|it| it.overlaps(*fault))
        });
        let mut faults: Vec<LastingFault> =
            others.extract_if(.., |it| *it == DEAF_LEADER).collect();
        if !faults.is_empty() && self.given.inbound_cut.is_none() {
            // It would only repeat that fault, without clients.
            options.inbound_cut.take_if(|cut| *cut == InboundCut::Leader);
        }
        let (most, failovers_for_each) = tables::LASTING_FAULTS;
        let failovers = options.time_limit.zip(options.failover_time);
        let failovers = failovers.map_or(f64::MAX, |(limit, time)| limit.div_duration_f64(time));
        let count = ((failovers / failovers_for_each) as usize).min(most).min(others.len());
        let first = seed.0.wrapping_mul(count as u64).checked_rem(others.len() as u64).unwrap_or(0);
        faults.extend(others.iter().cycle().skip(first as usize).take(count));
        options.lasting_faults = Some(faults.iter().map(ToString::to_string).collect());
        options
    }

    fn may_have_lasting_faults(&self, options: &TestOptions) -> bool {
        let nodes = options.nodes.expect("it has been drawn");
        let groups = self.description.groups(&self.description.node_names(nodes));
        self.is_planned()
            && options.lasting_faults.is_none()
            && self.given.capabilities().starts_nodes
            // The user has set those for other faults.
            && !self.has_limits_on_availability()
            // The workload of leases writes only once in several failover times.
            && !matches!(options.workload.as_deref(), Some(NO_WORKLOAD | lease::NAME))
            && nodes > 2
            && (groups.is_empty() || groups.iter().any(|group| group.nodes.len() > 2))
    }

    /// Returns whether the system tolerates this harm, and this machine can do it.
    fn can_do(&self, harm: Harm, excluded: &BTreeSet<&str>) -> bool {
        let is_ruled_out = |name: &str| excluded.contains(name);
        let has = |family: Family| self.has_family(family) && !is_ruled_out(family.name());
        // Other machines may lack FUSE, and the firewall's match on the length of a packet.
        let is_local = self.given.capabilities().is_local;
        let has_disks = is_local && self.has_disks() && !is_ruled_out(harm.name());
        match harm {
            Harm::Kill => has(Family::Kill),
            Harm::Pause => has(Family::Pause),
            Harm::Isolated | Harm::PartialCut => has(Family::Partition),
            Harm::Deaf | Harm::Mute => is_local && has(Family::Partition) && has(Family::Network),
            Harm::DiskFull | Harm::DiskErrors => has_disks && has(Family::Disk),
            // A system that survives power cuts syncs, and a late sync loses nothing.
            Harm::DiskHang => has_disks && (has(Family::Disk) || has(Family::PowerCut)),
        }
    }
}
