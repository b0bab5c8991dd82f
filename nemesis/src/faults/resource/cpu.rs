//! Time of a processor: the process gets so many hundredths of one, and stands still for the rest of each tenth of a second.
//!
//! A process of its own stops it and continues it ([`crate::limit_cpu`]), which takes no privilege to do. It measures what the process uses and
//! keeps it from no more than that, so one that wants little does not notice; the effect is that it was kept from running, and what it
//! had of the processor stands beside it.
//!
//! Where faults overlap on a process, it gets the least of what they say; so what it gets is a function of the set of its faults.
//!
//! Who stops others must leave those alone that a *pause* holds, and a pause must find nobody who continues what it has stopped:
//! so a pause first tells that process, waits until it knows, and tells it again when the pause is over; see
//! [`tell_cpu_limiters`]. Should it die, what it had stopped is continued when the fault ends, unless a pause holds it.

use std::path::PathBuf;

use super::{ResourceFault, fault_of, limit_in, others_with, plan, planned};
use crate::cpu_limiter::{CpuLimitAnswer, CpuLimitCommand};
use crate::evidence::{Effect, Limit, LimitMechanism};
use crate::faults::injector::{Done, Injector, Node, Problem};
use crate::faults::pause::is_paused;
use crate::files::{answer_file, read_json, remove, remove_answer, start_process};
use crate::host::{ProcessIdentity, ProcessState};

pub(super) struct Cpu;

impl Injector for Cpu {
    fn check(&self, node: &Node<'_>) -> Done {
        if node.engine.programs.cpu.is_empty() {
            return Err("this nemesis has no command to start the process that limits CPU time".into());
        }
        node.daemon().map(drop)
    }

    fn prepare(&self, node: &Node<'_>) -> Done {
        plan(node, |process| {
            let ProcessIdentity { pid, start_ticks } = process;
            let name = format!("processor-{}-{pid}-{start_ticks}.json", node.engine.run_tag);
            let place = node.daemon()?.directory.join(name).to_string_lossy().into_owned();
            Ok(Limit { process, by: LimitMechanism::Signals, place, back_to: None })
        })
    }

    fn apply(&self, node: &Node<'_>) -> Done {
        let Some(limit) = planned(node) else { return Ok(()) };
        let given =
            CpuLimiter::new(node, limit).send(least(node, limit, true), is_paused(node, limit.process));
        node.unless_gone(limit.process, given).map(drop)
    }

    fn verify(&self, node: &Node<'_>) -> Done {
        let Some(limit) = planned(node) else { return Ok(()) };
        let process = limit.process;
        let answer = CpuLimiter::new(node, limit).living()?;
        let expected = least(node, limit, true);
        node.saw(match answer.filter(|answer| Some(answer.percent) == expected) {
            _ if node.is_gone(process)? => Effect::NoProcess,
            Some(CpuLimitAnswer { percent, stops: times, used_ms, at_ms, .. }) => {
                Effect::CpuLimited { process, percent, times, used_ms, at_ms }
            }
            None => {
                return Err(format!("it is not limited to {expected:?} % of a CPU: {answer:?}").into());
            }
        });
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> Done {
        let Some(limit) = planned(node) else { return Ok(()) };
        let (process, cpu_limiter) = (limit.process, CpuLimiter::new(node, limit));
        // What cannot be told any more is no reason to leave the fault.
        let _ = tell_use(node, &cpu_limiter);
        if let Some(percent) = least(node, limit, false) {
            let given = cpu_limiter.send(Some(percent), is_paused(node, process));
            node.unless_gone(process, given)?;
            node.saw(Effect::StillHeld);
            return Ok(());
        }
        cpu_limiter.end()?;
        if !is_paused(node, process) && !node.is_gone(process)? {
            node.go_on(process)?;
        }
        Ok(())
    }

    /// That it goes on has been seen.
    fn verify_undone(&self, _node: &Node<'_>) -> Done {
        Ok(())
    }
}

/// The least share that the faults on a process say, in percent, this one's too if it counts; `None` if there are none.
fn least(node: &Node<'_>, limit: &Limit, with_this: bool) -> Option<u32> {
    let this = fault_of(&node.fault.resolved).filter(|_| with_this);
    let percents = others_with(node, limit).chain(this).filter_map(|fault| match fault {
        ResourceFault::CpuPercent(percent) => Some(percent),
        _ => None,
    });
    percents.min()
}

fn tell_use(node: &Node<'_>, cpu_limiter: &CpuLimiter<'_>) -> Done {
    let before = node.earlier().find_map(|effect| match effect {
        Effect::CpuLimited { times, used_ms, at_ms, .. } => Some((times, used_ms, at_ms)),
        _ => None,
    });
    let Some((times, used_ms, at_ms)) = before else { return Ok(()) };
    let process = cpu_limiter.process;
    if cpu_limiter.living()?.is_some() {
        // It measures when it is told something. Whoever has died has told all that it will.
        cpu_limiter.send(None, is_paused(node, process))?;
    }
    if let Some(now) = cpu_limiter.answer()? {
        node.saw_once(Effect::CpuThrottled {
            process,
            times: now.stops.saturating_sub(*times),
            used_ms: now.used_ms.saturating_sub(*used_ms),
            within_ms: now.at_ms.saturating_sub(*at_ms),
        });
    }
    Ok(())
}

/// Tells those who stop a process whether a pause holds it, and waits until they know: they leave it alone then.
pub(in crate::faults) fn tell_cpu_limiters(node: &Node<'_>, process: ProcessIdentity, is_held: bool) -> Done {
    cpu_limiters(node, process).try_for_each(|cpu_limiter| cpu_limiter.send(None, is_held))
}

/// Whether a process that was found like that does nothing until a fault ends. One that is stopped for the rest of its time does something
/// in every tenth of a second, and the moment in which somebody looks is seldom that in which it runs.
pub(in crate::faults) fn is_suspended(
    node: &Node<'_>,
    (process, state): (ProcessIdentity, ProcessState),
) -> bool {
    let is_limited = || cpu_limiters(node, process).next().is_some();
    state == ProcessState::Stopped && (is_paused(node, process) || !is_limited())
}

fn cpu_limiters<'a>(node: &'a Node<'_>, process: ProcessIdentity) -> impl Iterator<Item = CpuLimiter<'a>> {
    let limits = node.effects_of_others().filter_map(limit_in);
    let own = limits.filter(move |limit| limit.process == process && limit.by == LimitMechanism::Signals);
    own.map(move |limit| CpuLimiter::new(node, limit))
}

/// A process that stops another, at arm's length.
struct CpuLimiter<'a> {
    node: &'a Node<'a>,
    process: ProcessIdentity,
    file: PathBuf,
}

impl<'a> CpuLimiter<'a> {
    fn new(node: &'a Node<'_>, limit: &Limit) -> CpuLimiter<'a> {
        CpuLimiter { node, process: limit.process, file: PathBuf::from(&limit.place) }
    }

    /// Gives it commands, starts it if there is none, and waits until it has taken them. Without a share it keeps that which it
    /// has, and nothing is done where it has none.
    fn send(&self, percent: Option<u32>, is_held: bool) -> Done {
        let host = self.node.host;
        let last: Option<CpuLimitCommand> = read_json(host, &self.file)?;
        let serial = last.as_ref().map_or(1, |last| last.serial + 1);
        let Some(percent) = percent.or(last.map(|last| last.percent)) else { return Ok(()) };
        let processes = [vec![self.process], host.other_processes(self.process)].concat();
        let command = CpuLimitCommand { serial, processes, percent, is_held };
        host.write_file(&self.file, &serde_json::to_vec(&command)?)?;
        if self.living()?.is_none() {
            if self.node.engine.programs.cpu.is_empty() {
                // Whoever heals has nobody to start, and nobody to tell.
                return Ok(());
            }
            start_process(host, &self.node.engine.programs.cpu, &self.file)?;
        }
        let taken = self.node.engine.patience.wait_for(|| {
            let answer = self.answer()?;
            Ok::<_, Problem>(answer.filter(|answer| answer.serial == serial).map(|_| ()))
        })?;
        Ok(taken.ok_or_else(|| format!("no process reads the commands in {}", self.file.display()))?)
    }

    /// Takes its commands away and waits until it has ended.
    fn end(&self) -> Done {
        remove(self.node.host, &self.file)?;
        let patience = self.node.engine.patience;
        let ended = patience.wait_for(|| Ok::<_, Problem>(self.living()?.is_none().then_some(())))?;
        ended.ok_or("the process that stops it has not ended")?;
        Ok(remove_answer(self.node.host, &self.file)?)
    }

    /// Its last answer, if it lives.
    fn living(&self) -> Result<Option<CpuLimitAnswer>, Problem> {
        let Some(answer) = self.answer()? else { return Ok(None) };
        Ok((!self.node.is_gone(answer.cpu_limiter)?).then_some(answer))
    }

    fn answer(&self) -> Result<Option<CpuLimitAnswer>, Problem> {
        Ok(read_json(self.node.host, &answer_file(&self.file))?)
    }
}
