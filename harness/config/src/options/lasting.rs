//! `--lasting-faults`: which a run has, and the faults that they stand for.

use std::time::Duration;

use labrys_checker::lasting::{Harm, LastingFault};
use labrys_faults::types::{DiskFault, Fault, Link, PartitionShape, PlannedCut, Target};

use super::support::Needs;
use super::{ConfigError, NO_WORKLOAD, TestConfig, check, invalid};

const OPTION: &str = "--lasting-faults";

/// What a system gets for its failover besides `--recovery-timeout`, in failover times. Split votes
/// can make an election take several.
const FAILOVERS_OF_DEADLINE: u32 = 10;

/// Returns the fault that does this harm to `victim`. `peers` are the other nodes of its group. A
/// partial cut separates it from the first of them.
pub fn fault_of(harm: Harm, victim: &str, peers: &[String]) -> Fault {
    let target = Target::Named(vec![victim.to_owned()]);
    let link = |from: &str, to: &str| Link { from: from.to_owned(), to: to.to_owned() };
    let cut = |shape, description| Fault::Partition(PlannedCut { shape, description });
    match harm {
        Harm::Kill => Fault::Kill { target },
        Harm::Pause => Fault::Pause { target },
        Harm::Isolated => cut(PartitionShape::Apart(target), None),
        // Acknowledgements pass, or TCP would soon stall in both directions.
        Harm::Deaf => cut(PartitionShape::InboundData(target), None),
        Harm::Mute => {
            let links = peers.iter().map(|peer| link(victim, peer)).collect();
            let description = format!("{victim} -x-> {}", peers.join(" "));
            cut(PartitionShape::DataLinks(links), Some(description))
        }
        Harm::PartialCut => {
            let peer = &peers[0];
            let links = vec![link(victim, peer), link(peer, victim)];
            cut(PartitionShape::Links(links), Some(format!("{victim} | {peer}")))
        }
        Harm::DiskFull => Fault::Disk { target, fault: DiskFault::Full },
        Harm::DiskErrors => Fault::Disk { target, fault: DiskFault::WritesFail },
        Harm::DiskHang => Fault::Disk { target, fault: DiskFault::SyncsHang },
    }
}

/// Returns a fault that needs the same of a machine as any that does this harm.
pub fn example_of(harm: Harm) -> Fault {
    fault_of(harm, "n1", &["n2".to_owned()])
}

impl TestConfig {
    /// Returns the lasting faults in their order, each with a victim. `all` leaves out those that
    /// this run cannot inject.
    pub fn lasting(&self) -> Result<Vec<LastingFault>, ConfigError> {
        let mut faults = Vec::new();
        for name in self.lasting_faults.iter().filter(|name| *name != "none") {
            if name == "all" {
                faults.extend(LastingFault::all().filter(|it| self.check_harm(it.harm).is_ok()));
                continue;
            }
            let named: LastingFault = name.parse().map_err(|problem| invalid(OPTION, problem))?;
            self.check_harm(named.harm)?;
            faults.extend(LastingFault::all().filter(|fault| fault.overlaps(named)));
        }
        Ok(faults)
    }

    /// Returns how long a lasting fault is held at most, and how long an outage under one may be.
    pub fn outage_deadline(&self) -> Duration {
        let failovers = self.failover_time.saturating_mul(FAILOVERS_OF_DEADLINE);
        self.recovery_timeout().saturating_add(failovers)
    }

    fn check_harm(&self, harm: Harm) -> Result<(), ConfigError> {
        let which = format!("`{}`", harm.name());
        self.check_needs(&Needs::of_fault(&example_of(harm), which), OPTION)
    }

    pub(super) fn check_lasting_faults(&self) -> Result<(), ConfigError> {
        if self.lasting_faults.iter().all(|name| name == "none") {
            return Ok(());
        }
        if self.lasting()?.is_empty() {
            // This says why `all` has found none.
            self.check_harm(Harm::Isolated)?;
        }
        check(self.nodes > 2, OPTION, "the other nodes must be a majority. Use --nodes 3 or more")?;
        check(
            self.workload != NO_WORKLOAD,
            OPTION,
            "only the clients of a workload show whether the system serves. Remove the option, or \
             give a --workload",
        )
    }
}
