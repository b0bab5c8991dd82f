//! Changes soft resource limits of running processes with `prlimit`, and implements the descriptor
//! fault. Hard limits are left alone, because raising them again needs privileges.
//!
//! The original limit is journalled and restored, because it may differ from the node's current
//! default.

use labrys_faults::types::{Effect, Limit, LimitMechanism};
use labrys_host::{Host, ProcessIdentity};
use procfs_core::FromRead as _;
use procfs_core::process::{self, LimitValue, Limits};

use super::limit::{cat, limit_in, others_with, plan, plan_for};
use crate::inject::injector::{Injector, Node, StepError, StepResult};

/// A resource's name in `prlimit`, and its line in `/proc/PID/limits`.
#[derive(Clone, Copy)]
pub(super) struct Resource {
    pub option: &'static str,
    pub of: fn(Limits) -> process::Limit,
}

impl Resource {
    /// Plans a change, recording the current limit.
    pub fn plan(self, host: &dyn Host, process: ProcessIdentity) -> Result<Limit, StepError> {
        let back_to = Some(self.limit(host, process)?);
        Ok(Limit { process, by: LimitMechanism::Rlimit, place: self.option.to_owned(), back_to })
    }

    /// Reads a process's soft limit: a number or `unlimited`.
    pub fn limit(self, host: &dyn Host, process: ProcessIdentity) -> Result<String, StepError> {
        let limits = cat(host, &format!("/proc/{}/limits", process.pid))?;
        let limits = Limits::from_read(limits.as_bytes()).map_err(|_| "its limits are unknown")?;
        Ok(match (self.of)(limits).soft_limit {
            LimitValue::Value(value) => value.to_string(),
            LimitValue::Unlimited => "unlimited".to_owned(),
        })
    }

    pub fn set(self, host: &dyn Host, process: ProcessIdentity, limit: &str) -> StepResult {
        host.run(
            "prlimit",
            &["--pid", &process.pid.to_string(), &format!("--{}={limit}:", self.option)],
        )?;
        Ok(())
    }

    pub fn restore(self, node: &Node<'_>, limit: &Limit) -> StepResult {
        let back_to = limit.back_to.as_deref().ok_or("its earlier limit is unknown")?;
        self.set(node.host, limit.process, back_to)
    }

    pub fn is_restored(self, node: &Node<'_>, limit: &Limit) -> Result<bool, StepError> {
        Ok(Some(self.limit(node.host, limit.process)?) == limit.back_to)
    }
}

/// Lowers each process's limit to just above its highest open descriptor, so that it cannot open
/// files or accept connections. Open descriptors keep working, and free descriptor numbers below
/// the limit can still be used.
pub(in crate::inject) struct Descriptors;

const OPEN_FILES: Resource = Resource { option: "nofile", of: |limits| limits.max_open_files };

impl Injector for Descriptors {
    fn prepare(&self, node: &Node<'_>) -> StepResult {
        let new_plan = |process| OPEN_FILES.plan(node.host, process);
        plan(node, new_plan)?;
        let others = node
            .live_daemon()?
            .map(|(daemon, _)| node.host.other_processes(daemon))
            .unwrap_or_default();
        others.into_iter().try_for_each(|process| plan_for(node, process, new_plan))
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        for limit in node.earlier().filter_map(limit_in) {
            let lowered = highest_descriptor(node.host, limit.process).and_then(|highest| {
                OPEN_FILES.set(node.host, limit.process, &(highest + 1).to_string())
            });
            node.unless_gone(limit.process, lowered)?;
        }
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        // `unlimited` is greater than any number.
        let number = |text: &str| text.parse().unwrap_or(u64::MAX);
        for limit in node.earlier().filter_map(limit_in) {
            let read = OPEN_FILES.limit(node.host, limit.process);
            let Some(now) = node.unless_gone(limit.process, read)? else { continue };
            let usual = limit.back_to.as_deref().map_or(u64::MAX, number);
            node.record(Effect::DescriptorsLimited {
                process: limit.process,
                limit: number(&now),
                usual,
            });
        }
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        for limit in node.earlier().filter_map(limit_in) {
            if others_with(node, limit).next().is_some() {
                node.record(Effect::StillHeld);
            } else {
                node.unless_gone(limit.process, OPEN_FILES.restore(node, limit))?;
            }
        }
        Ok(())
    }

    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        let limits = node.earlier().filter_map(limit_in);
        for limit in limits.filter(|limit| others_with(node, limit).next().is_none()) {
            if node.unless_gone(limit.process, OPEN_FILES.is_restored(node, limit))? == Some(false)
            {
                return Err("its limit of open files has not been restored".into());
            }
        }
        Ok(())
    }
}

fn highest_descriptor(host: &dyn Host, process: ProcessIdentity) -> Result<u64, StepError> {
    let listed = host.run("ls", &[&format!("/proc/{}/fd", process.pid)])?;
    let highest = listed.split_whitespace().filter_map(|number| number.parse().ok()).max();
    Ok(highest.ok_or("its open files are not listed")?)
}
