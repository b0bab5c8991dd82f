//! Soft limits of running processes (`prlimit`), and the faults that they are. Hard ones are left alone: who may not raise them could not undo it.
//!
//! What a process had is written down before it is changed, and given back to it: it may have been started with other limits than a process
//! has that is started on the node now.

use super::{cat, limit_in, others_with, plan, plan_for};
use crate::evidence::{Effect, Limit, LimitMechanism};
use crate::faults::injector::{Done, Injector, Node, Problem};
use crate::host::{Host, ProcessIdentity};

/// A resource, as `prlimit` and `/proc/PID/limits` call it.
#[derive(Clone, Copy)]
pub(super) struct Resource {
    pub option: &'static str,
    pub line: &'static str,
}

impl Resource {
    /// How the limit of a process is about to be changed.
    pub fn plan(self, host: &dyn Host, process: ProcessIdentity) -> Result<Limit, Problem> {
        let back_to = Some(self.limit(host, process)?);
        Ok(Limit { process, by: LimitMechanism::Rlimit, place: self.option.to_owned(), back_to })
    }

    /// The limit of a process: a number or `unlimited`.
    pub fn limit(self, host: &dyn Host, process: ProcessIdentity) -> Result<String, Problem> {
        let limits = cat(host, &format!("/proc/{}/limits", process.pid))?;
        let line = limits.lines().find_map(|line| line.strip_prefix(self.line));
        Ok(line.and_then(|line| line.split_whitespace().next()).ok_or("its limits are unknown")?.to_owned())
    }

    pub fn set(self, host: &dyn Host, process: ProcessIdentity, limit: &str) -> Done {
        host.run("prlimit", &["--pid", &process.pid.to_string(), &format!("--{}={limit}:", self.option)])?;
        Ok(())
    }

    pub fn give_back(self, node: &Node<'_>, limit: &Limit) -> Done {
        self.set(node.host, limit.process, limit.back_to.as_deref().unwrap_or_default())
    }

    pub fn is_given_back(self, node: &Node<'_>, limit: &Limit) -> Result<bool, Problem> {
        Ok(Some(self.limit(node.host, limit.process)?) == limit.back_to)
    }
}

/// File descriptors: the limit is lowered to the highest descriptor that the process has open, so that it can open no other file and accept no
/// connection; what is open stays so.
pub(super) struct Descriptors;

const OPEN_FILES: Resource = Resource { option: "nofile", line: "Max open files" };

impl Injector for Descriptors {
    fn prepare(&self, node: &Node<'_>) -> Done {
        let first = |process| OPEN_FILES.plan(node.host, process);
        plan(node, first)?;
        let others = node.living()?.map(|(daemon, _)| node.host.other_processes(daemon)).unwrap_or_default();
        others.into_iter().try_for_each(|process| plan_for(node, process, first))
    }

    fn apply(&self, node: &Node<'_>) -> Done {
        for limit in node.earlier().filter_map(limit_in) {
            let lowered = highest_descriptor(node.host, limit.process)
                .and_then(|highest| OPEN_FILES.set(node.host, limit.process, &(highest + 1).to_string()));
            node.unless_gone(limit.process, lowered)?;
        }
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> Done {
        // `unlimited` is greater than any number.
        let number = |text: &str| text.parse().unwrap_or(u64::MAX);
        for limit in node.earlier().filter_map(limit_in) {
            let read = OPEN_FILES.limit(node.host, limit.process);
            let Some(now) = node.unless_gone(limit.process, read)? else { continue };
            let usual = limit.back_to.as_deref().map_or(u64::MAX, number);
            node.saw(Effect::DescriptorsLimited { process: limit.process, limit: number(&now), usual });
        }
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> Done {
        for limit in node.earlier().filter_map(limit_in) {
            if others_with(node, limit).next().is_some() {
                node.saw(Effect::StillHeld);
            } else {
                node.unless_gone(limit.process, OPEN_FILES.give_back(node, limit))?;
            }
        }
        Ok(())
    }

    fn verify_undone(&self, node: &Node<'_>) -> Done {
        let limits = node.earlier().filter_map(limit_in);
        for limit in limits.filter(|limit| others_with(node, limit).next().is_none()) {
            if node.unless_gone(limit.process, OPEN_FILES.is_given_back(node, limit))? == Some(false) {
                return Err("its limit of open files has not been restored".into());
            }
        }
        Ok(())
    }
}

fn highest_descriptor(host: &dyn Host, process: ProcessIdentity) -> Result<u64, Problem> {
    let listed = host.run("ls", &[&format!("/proc/{}/fd", process.pid)])?;
    let highest = listed.split_whitespace().filter_map(|number| number.parse().ok()).max();
    Ok(highest.ok_or("its open files are not listed")?)
}
