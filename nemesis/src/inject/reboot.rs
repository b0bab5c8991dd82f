//! Hard reboots: the machine restarts without syncing its disks, and the daemon is started again
//! when the fault ends.
//!
//! No process outlives a reboot to report it. So this injector only prepares one, and the harness
//! then tells all targets to restart at once. The next agent on the machine finds the fault in the
//! journal. The fault took effect if the kernel's boot ID has changed.

use std::path::Path;

use labrys_faults::types::Effect;

use super::injector::{Injector, Node, StepError, StepResult};
use crate::files::exists;

pub(super) struct Reboot;

impl Injector for Reboot {
    fn check(&self, node: &Node<'_>) -> StepResult {
        node.daemon().map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        // The log is evidence, and not the node's data.
        let log = &node.daemon()?.log_file;
        if exists(node.host, log) {
            node.host.run("sync", &["--", &log.to_string_lossy()])?;
        }
        node.record(Effect::RebootPrepared { boot_id: boot_id(node)? });
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        let now = boot_id(node)?;
        if node
            .earlier()
            .any(|effect| matches!(effect, Effect::RebootPrepared { boot_id } if *boot_id != now))
        {
            node.record_once(Effect::Rebooted);
        }
        node.restart()
    }
}

fn boot_id(node: &Node<'_>) -> Result<String, StepError> {
    Ok(String::from_utf8(node.host.read_file(Path::new("/proc/sys/kernel/random/boot_id"))?)?
        .trim()
        .to_owned())
}
