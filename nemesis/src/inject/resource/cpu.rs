//! CPU faults: each process of the node gets a percentage of one CPU, and is stopped for the rest
//! of every 100 ms.
//!
//! An unprivileged helper process does the throttling ([`crate::limit_cpu`]). A process that stays
//! below its share is unaffected. The evidence is the number of stops and the CPU time used.
//!
//! When faults overlap, the lowest share applies, so the limit is a function of the set of active
//! faults.
//!
//! The limiter must not resume a process that a *pause* has stopped. A pause therefore notifies the
//! limiter before stopping the process, waits for the acknowledgement, and notifies it again at the
//! end; see [`notify_cpu_limiters`]. A limiter that dies may leave the process stopped, so undoing
//! the CPU fault resumes the process, unless a pause is active.

use std::path::PathBuf;

use labrys_faults::types::{Effect, Limit, LimitMechanism, ResourceFault};
use labrys_host::{ProcessIdentity, ProcessState};

use super::limit::{fault_of, limit_in, others_with, plan, planned};
use crate::cpu_limiter::{CpuLimitAnswer, CpuLimitCommand};
use crate::files::{answer_file, read_json, remove, remove_answer, start_process};
use crate::inject::injector::{Injector, Node, StepError, StepResult, is_paused};

pub(in crate::inject) struct Cpu;

impl Injector for Cpu {
    fn check(&self, node: &Node<'_>) -> StepResult {
        if node.run.programs.cpu.is_empty() {
            return Err("no CPU limiter program is configured".into());
        }
        node.daemon().map(drop)
    }

    fn prepare(&self, node: &Node<'_>) -> StepResult {
        plan(node, |process| {
            let ProcessIdentity { pid, start_ticks } = process;
            let name = format!("processor-{}-{pid}-{start_ticks}.json", node.run.run_tag);
            let place = node.daemon()?.directory.join(name).to_string_lossy().into_owned();
            Ok(Limit { process, by: LimitMechanism::Signals, place, back_to: None })
        })
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let Some(limit) = planned(node) else { return Ok(()) };
        let sent = CpuLimiter::new(node, limit)
            .send(lowest_share(node, limit, true), is_paused(node, limit.process));
        node.unless_gone(limit.process, sent).map(drop)
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        let Some(limit) = planned(node) else { return Ok(()) };
        let process = limit.process;
        let answer = CpuLimiter::new(node, limit).live_status()?;
        let expected = lowest_share(node, limit, true);
        node.record(match answer.filter(|answer| Some(answer.percent) == expected) {
            _ if node.host.is_gone(process)? => Effect::NoProcess,
            Some(CpuLimitAnswer { percent, stops: times, used_ms, at_ms, .. }) => {
                Effect::CpuLimited { process, percent, times, used_ms, at_ms }
            }
            None => {
                return Err(
                    format!("it is not limited to {expected:?} % of a CPU: {answer:?}").into()
                );
            }
        });
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        let Some(limit) = planned(node) else { return Ok(()) };
        let process = limit.process;
        let cpu_limiter = CpuLimiter::new(node, limit);
        // Missing evidence must not prevent the undo.
        let _ = record_usage(node, &cpu_limiter);
        if let Some(percent) = lowest_share(node, limit, false) {
            let sent = cpu_limiter.send(Some(percent), is_paused(node, process));
            node.unless_gone(process, sent)?;
            node.record(Effect::StillHeld);
            return Ok(());
        }
        cpu_limiter.end()?;
        if !is_paused(node, process) && !node.host.is_gone(process)? {
            node.resume(process)?;
        }
        Ok(())
    }

    /// `undo` has already verified that the process runs.
    fn verify_undone(&self, _node: &Node<'_>) -> StepResult {
        Ok(())
    }
}

/// Returns the lowest share among the other faults on the process and, if `with_this`, this one.
fn lowest_share(node: &Node<'_>, limit: &Limit, with_this: bool) -> Option<u32> {
    let this = if with_this { fault_of(&node.fault.resolved) } else { None };
    let percents = others_with(node, limit).chain(this).filter_map(|fault| match fault {
        ResourceFault::CpuPercent(percent) => Some(percent),
        _ => None,
    });
    percents.min()
}

fn record_usage(node: &Node<'_>, cpu_limiter: &CpuLimiter<'_>) -> StepResult {
    let before = node.earlier().find_map(|effect| match effect {
        Effect::CpuLimited { times, used_ms, at_ms, .. } => Some((times, used_ms, at_ms)),
        _ => None,
    });
    let Some((times, used_ms, at_ms)) = before else { return Ok(()) };
    let process = cpu_limiter.process;
    if cpu_limiter.live_status()?.is_some() {
        // A command makes the limiter take a new sample. If the limiter has died, its last response
        // is used.
        cpu_limiter.send(None, is_paused(node, process))?;
    }
    if let Some(now) = cpu_limiter.answer()? {
        node.record_once(Effect::CpuThrottled {
            process,
            times: now.stops.saturating_sub(*times),
            used_ms: now.used_ms.saturating_sub(*used_ms),
            within_ms: now.at_ms.saturating_sub(*at_ms),
        });
    }
    Ok(())
}

/// Tells a process's CPU limiters whether the process is paused, and waits for their
/// acknowledgement.
pub(in crate::inject) fn notify_cpu_limiters(
    node: &Node<'_>,
    process: ProcessIdentity,
    is_held: bool,
) -> StepResult {
    cpu_limiters(node, process).try_for_each(|cpu_limiter| cpu_limiter.send(None, is_held))
}

/// Returns whether the process is stopped and will stay so until a fault ends. A process that is
/// only throttled does not count: it is usually seen stopped too, but the limiter keeps resuming
/// it.
pub(in crate::inject) fn is_suspended(
    node: &Node<'_>,
    (process, state): (ProcessIdentity, ProcessState),
) -> bool {
    let is_limited = || cpu_limiters(node, process).next().is_some();
    state == ProcessState::Stopped && (is_paused(node, process) || !is_limited())
}

fn cpu_limiters<'a>(
    node: &'a Node<'_>,
    process: ProcessIdentity,
) -> impl Iterator<Item = CpuLimiter<'a>> {
    let limits = node.effects_of_others().filter_map(limit_in);
    let own =
        limits.filter(move |limit| limit.process == process && limit.by == LimitMechanism::Signals);
    own.map(move |limit| CpuLimiter::new(node, limit))
}

/// A client of a CPU limiter process.
struct CpuLimiter<'a> {
    node: &'a Node<'a>,
    process: ProcessIdentity,
    file: PathBuf,
}

impl<'a> CpuLimiter<'a> {
    fn new(node: &'a Node<'_>, limit: &Limit) -> CpuLimiter<'a> {
        CpuLimiter { node, process: limit.process, file: PathBuf::from(&limit.place) }
    }

    /// Sends a command and waits for its acknowledgement, starting the limiter if necessary. If
    /// `percent` is `None`, the command repeats the current share; if no share has been set,
    /// nothing is sent.
    fn send(&self, percent: Option<u32>, is_held: bool) -> StepResult {
        let host = self.node.host;
        let last: Option<CpuLimitCommand> = read_json(host, &self.file)?;
        let serial = last.as_ref().map_or(1, |last| last.serial + 1);
        let Some(percent) = percent.or(last.map(|last| last.percent)) else { return Ok(()) };
        let processes = [vec![self.process], host.other_processes(self.process)].concat();
        let command = CpuLimitCommand { serial, processes, percent, is_held };
        host.write_file(&self.file, &serde_json::to_vec(&command)?)?;
        if self.live_status()?.is_none() {
            if self.node.run.programs.cpu.is_empty() {
                // No limiter is running, and none can be started: `heal` runs without a limiter
                // program.
                return Ok(());
            }
            start_process(host, &self.node.run.programs.cpu, &self.file)?;
        }
        let acknowledged = self.node.run.timeouts.for_start().wait_for(|| {
            let answer = self.answer()?;
            Ok::<_, StepError>(answer.filter(|answer| answer.serial == serial).map(|_| ()))
        })?;
        Ok(acknowledged
            .ok_or_else(|| format!("no process reads the commands in {}", self.file.display()))?)
    }

    /// Removes the command file and waits until the limiter has exited.
    fn end(&self) -> StepResult {
        remove(self.node.host, &self.file)?;
        let timeouts = self.node.run.timeouts;
        let ended = timeouts
            .wait_for(|| Ok::<_, StepError>(self.live_status()?.is_none().then_some(())))?;
        ended.ok_or("the CPU limiter did not exit")?;
        Ok(remove_answer(self.node.host, &self.file)?)
    }

    /// Returns the limiter's last response, if it is alive.
    fn live_status(&self) -> Result<Option<CpuLimitAnswer>, StepError> {
        let Some(answer) = self.answer()? else { return Ok(None) };
        Ok((!self.node.host.is_gone(answer.cpu_limiter)?).then_some(answer))
    }

    fn answer(&self) -> Result<Option<CpuLimitAnswer>, StepError> {
        Ok(read_json(self.node.host, &answer_file(&self.file))?)
    }
}
