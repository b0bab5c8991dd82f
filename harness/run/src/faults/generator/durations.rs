//! The timing of faults if one step can take seconds: on other machines, or with the user's own
//! faults. The nemesis then has several threads, and two rules keep a slow fault from changing
//! the length of another:
//!
//! - A fault's duration counts from the moment when it has been applied.
//! - A fault is undone on time, even while others are being applied or undone. Each node lets only
//!   steps that conflict wait for each other.
//!
//! A fault still begins only after all steps that the plan has before it, so faults that were
//! planned apart never overlap.

use labrys_workloads::Op;
use labrys_workloads::generator::{Context, Thread};

use super::timeline::MAX_LATENESS_NS;
use super::{Action, PlannedFaults, duration_ns, step_of};

/// The most steps that an undo can overtake. It is sought before each operation of a client, and a
/// night has many thousand steps.
const MAX_OVERTAKEN: usize = 100;

pub(super) fn free_nemeses<'a>(context: &Context<'a>) -> impl Iterator<Item = Thread> + use<'a> {
    let threads = context.threads();
    (0..threads.nemesis_count()).map(Thread::Nemesis).filter(|thread| threads.is_free(*thread))
}

impl PlannedFaults {
    /// Returns the position of the next step that need not wait for one in flight. O(1).
    pub(super) fn next_step(&self, context: &Context<'_>) -> Option<usize> {
        let threads = context.threads();
        let free = free_nemeses(context).count();
        if free == threads.nemesis_count() {
            return (!self.timeline.steps.is_empty()).then_some(0);
        }
        if free == 0 {
            return None;
        }
        self.timeline.steps.iter().take(MAX_OVERTAKEN).position(|(_, op)| {
            let ends_a_fault =
                |(id, action)| action == Action::Undo && self.happened.applied.contains(&id);
            step_of(&op.value).is_some_and(ends_a_fault)
        })
    }

    /// Moves the end of each fault that was applied late, and preserves the spacing of the faults
    /// that have not begun.
    pub(super) fn keep_durations(&mut self, context: &Context<'_>) {
        let newly_applied = std::mem::take(&mut self.newly_applied);
        for (id, applied_ns) in newly_applied {
            let is_undo = |(_, op): &(u64, Op)| step_of(&op.value) == Some((id, Action::Undo));
            let Some(position) = self.timeline.steps.iter().position(is_undo) else { continue };
            let ends_ns = applied_ns.saturating_add(duration_ns(&self.timeline.faults[&id]));
            // The end may have been delayed by another fault before this one was applied.
            if self.timeline.faults[&id].sequence_at_ms.is_none() {
                self.timeline.steps[position].0 = self.timeline.steps[position].0.min(ends_ns);
            }
            self.delay_from(position, ends_ns.saturating_sub(self.timeline.steps[position].0));
        }
        let are_all_free = free_nemeses(context).count() == context.threads().nemesis_count();
        if self.timeline.last_step_ns.is_some()
            && are_all_free
            && self.timeline.due(context.time_ns, Action::Apply).is_some()
        {
            self.delay_from(
                0,
                (context.time_ns - self.timeline.steps[0].0).saturating_sub(MAX_LATENESS_NS),
            );
        }
    }

    /// Delays the step at `first`, and the later ones that do not end an active fault. The faults
    /// of a sequence are delayed together.
    fn delay_from(&mut self, first: usize, by_ns: u64) {
        let last_ns = self.timeline.latest_ns();
        let fault_of =
            |op: &Op| step_of(&op.value).and_then(|(id, _)| self.timeline.faults.get(&id));
        let sequence =
            fault_of(&self.timeline.steps[first].1).and_then(|fault| fault.sequence_at_ms);
        for (position, (at_ns, op)) in self.timeline.steps.iter_mut().enumerate().skip(first) {
            let keeps_its_end = fault_of(op).is_some_and(|fault| {
                self.happened.applied.contains(&fault.id)
                    && (sequence.is_none() || fault.sequence_at_ms != sequence)
            });
            if position == first || !keeps_its_end {
                *at_ns = at_ns.saturating_add(by_ns).min(last_ns).max(*at_ns);
            }
        }
        self.timeline.sort();
    }
}
