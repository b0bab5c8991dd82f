//! The option `disk`. Of power cuts and disk faults, a real file system supports one: a power cut that loses all unsynced data.

use labrys_nemesis::{DiskKind, Family, Fault, FaultKind, PowerLoss};

use super::{ClockBy, ConfigError, NETNS, TestConfig, check};

/// The only storage fault kind that a real file system supports.
const PLAIN: &str = "power-cut-plain";

impl TestConfig {
    /// The kind that `all` stands for in a family of faults, with this disk and these clocks; `None` if there is none.
    pub(super) fn of_all(&self, family: &'static str) -> Option<&'static str> {
        match (self.disk, family) {
            (DiskKind::Ext4, "power-cut") => Some(PLAIN),
            (DiskKind::Ext4, "disk") => None,
            (_, "resource") if self.clock_by == ClockBy::Libfaketime => Some("resource-processor"),
            _ => Some(family),
        }
    }

    /// ext4 works only for local nodes, and supports no storage fault but [`PLAIN`].
    pub(super) fn check_disk(&self) -> Result<(), ConfigError> {
        if self.disk != DiskKind::Ext4 {
            return Ok(());
        }
        check(self.testbed == NETNS, "disk", || {
            let why = if self.is_simulated() {
                "the simulator has its own disks"
            } else {
                "on other machines, a killed agent would leave its mounts behind"
            };
            format!("`{}` works only with --testbed {NETNS}: {why}. Remove `disk`", self.disk)
        })?;
        let is_for_it = |kind: &FaultKind| {
            kind.what() == PLAIN || !matches!(kind.family(), Some(Family::Disk | Family::PowerCut))
        };
        // A list takes the place of what is planned.
        let planned = if self.faults.0.is_empty() { self.fault_kinds()? } else { Vec::new() };
        if let Some(kind) = planned.into_iter().find(|kind| !is_for_it(kind)) {
            return check(false, "disk", || {
                format!("`{}` does not support `{kind}`. Remove `disk`, or use `{PLAIN}`", self.disk)
            });
        }
        let wrong = self.faults.0.iter().position(|timed| match &timed.fault {
            Fault::Disk { .. } => true,
            Fault::PowerCut { loss, .. } => *loss != PowerLoss::Everything,
            _ => false,
        });
        check(wrong.is_none(), "disk", || {
            format!(
                "`{}` does not support fault {} of the list. Remove `disk`, or use `power-cut` with `loss = \"everything\"`",
                self.disk,
                wrong.unwrap_or_default() + 1
            )
        })
    }
}
