//! Validates the option `disk`.
//!
//! A real file system (`disk = "ext4"`) supports only one storage fault: a power cut that loses all
//! unsynced data.

use labrys_faults::types::DiskKind;

use super::{ClockMechanism, ConfigError, TestConfig, check};

/// The only storage fault kind that a real file system supports.
pub(super) const PLAIN_POWER_CUT: &str = "power-cut-plain";

impl TestConfig {
    /// Returns the fault kind that `--nemesis all` uses for `family`, or `None` if the run's file
    /// system supports no kind in that family. Under libfaketime, `resource` means only CPU limits.
    /// The library opens a file at each clock read, and the other resource limits can make that
    /// fail.
    pub(super) fn kind_for_all(&self, family: &'static str) -> Option<&'static str> {
        match (self.disk, family) {
            (DiskKind::Ext4, "power-cut") => Some(PLAIN_POWER_CUT),
            (DiskKind::Ext4, "disk") => None,
            (_, "resource") if self.clock_by == ClockMechanism::Libfaketime => {
                Some("resource-processor")
            }
            _ => Some(family),
        }
    }

    /// Checks that ext4 is used only for local nodes.
    pub(super) fn check_disk(&self) -> Result<(), ConfigError> {
        if self.disk != DiskKind::Ext4 {
            return Ok(());
        }
        let why = if !self.has_machines() {
            "the simulator has its own disks"
        } else {
            "on other machines, a killed agent would leave its mounts behind"
        };
        check(
            self.capabilities().has_namespaces,
            "disk",
            format!("`ext4` works only with --testbed netns: {why}. Remove `disk`"),
        )
    }
}
