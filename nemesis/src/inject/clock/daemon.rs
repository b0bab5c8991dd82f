//! The injector for a daemon's own clock.

use labrys_faults::types::{ClockChange, Effect};
use labrys_host::ClockMechanism;

use super::control::{DaemonClock, Measurement};
use super::rate::{NORMAL_PERMILLE, change, rate_permille};
use super::{faketime, file};
use crate::inject::injector::{Injector, Node, StepError, StepResult};

fn clock_of<'a>(node: &'a Node<'_>) -> Result<Box<dyn DaemonClock + 'a>, StepError> {
    match &node.daemon()?.clock {
        Some(ClockMechanism::File(file)) => Ok(Box::new(file::Clock { node, file })),
        Some(ClockMechanism::Libfaketime(libfaketime)) => {
            Ok(Box::new(faketime::Clock { node, libfaketime }))
        }
        None => Err("the daemon was not started with a controllable clock".into()),
    }
}

pub(in crate::inject) struct Clock;

impl Injector for Clock {
    fn check(&self, node: &Node<'_>) -> StepResult {
        clock_of(node).map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let clock = clock_of(node)?;
        let change = change(&node.fault.resolved);
        // Fail before changing a clock that the daemon would ignore.
        clock.is_read()?;
        clock.set(rate_permille(node, change), change.and_then(ClockChange::jump_ms))
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        let (clock, Some(change)) = (clock_of(node)?, change(&node.fault.resolved)) else {
            return Ok(());
        };
        let expected = rate_permille(node, Some(change));
        let watched = match change.jump_ms() {
            Some(by_ms) => clock.jumped(by_ms)?,
            None => clock.watch(expected)?,
        };
        let is_read = clock.is_read()?;
        if clock.is_bypassed()? {
            node.record(Effect::ClockBypassed);
            return Ok(());
        }
        let watched = if is_read { watched } else { None };
        let Some(Measurement { from_ns, to_ns, within_ns }) = watched else {
            node.record(Effect::ClockUnread);
            return Ok(());
        };
        let own = NORMAL_PERMILLE.saturating_add_signed(change.deviation_permille());
        node.record(if change.jump_ms().is_none() && own != expected {
            // Another fault has a larger deviation, so this one has no effect.
            Effect::ClockStillWrong { offset_us: to_ns / 1_000 }
        } else {
            let from_us = from_ns / 1_000;
            // Round the difference, not each offset, so that a jump keeps its exact size.
            let to_us = from_us.saturating_add(to_ns.saturating_sub(from_ns) / 1_000);
            Effect::ClockWrong { from_us, to_us, within_us: within_ns / 1_000 }
        });
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        clock_of(node)?.set(rate_permille(node, None), None)
    }

    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        let clock = clock_of(node)?;
        let expected = rate_permille(node, None);
        clock.check(expected)?;
        // The node may have started during the fault.
        if clock.is_bypassed()? {
            node.record_once(Effect::ClockBypassed);
            return Ok(());
        }
        if let Some(Measurement { to_ns, .. }) = clock.watch(expected)? {
            let offset_us = to_ns / 1_000;
            node.record(match expected {
                NORMAL_PERMILLE => Effect::ClockRight { offset_us },
                _ => Effect::ClockStillWrong { offset_us },
            });
        }
        Ok(())
    }
}
