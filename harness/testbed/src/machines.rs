//! [`Machines`]: what a run needs from nodes that are not on this machine.

use std::sync::Arc;

use anyhow::Result;
use labrys_host::{Host, SharedNetwork};
use labrys_nemesis::RunTag;

use crate::FaultLink;
use crate::agent::MachineOutage;

/// A function that lists the unplanned outages of all machines so far. It may outlive the testbed.
pub type Outages = Box<dyn Fn() -> Vec<MachineOutage> + Send + Sync>;

/// Other machines, which apply their own faults, and which a run may lose. All methods but
/// `hosts` and `outages` block.
pub trait Machines: Send + Sync {
    /// Returns the hosts, in node order.
    fn hosts(&self) -> Vec<Arc<dyn Host>>;

    /// Returns what applies the faults on all machines, as one nemesis.
    fn agents(&self, run_tag: &RunTag) -> Result<Box<dyn FaultLink>>;

    /// Finds out how faults reach each running node, given the ports of their clients.
    ///
    /// # Errors
    /// Fails if the inventory's `process` is not the server, so that kills and pauses would miss.
    fn networks(&self, ports: &[Option<u16>]) -> Result<Vec<SharedNetwork>>;

    /// Writes what was uploaded to the disks, so that it survives a reboot.
    fn sync(&self) -> Result<()>;

    /// Returns the source of their outages.
    fn outages(&self) -> Outages;

    /// Waits until each machine has answered or has been given up.
    fn settle(&self);

    /// Returns the nodes of an attached cluster whose process has exited without a fault, or `None`
    /// if the inventory does not say how to find the processes.
    fn vanished(&self) -> Result<Option<Vec<&str>>>;
}
