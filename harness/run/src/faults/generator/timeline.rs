//! [`Timeline`]: the steps that the nemesis has yet to take, and when each is due.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use labrys_faults::types::{Family, Schedule, Scheduled};
use labrys_sort::SharedSort as _;
use labrys_workloads::Op;

use super::{Action, NANOSECONDS_PER_MILLISECOND, duration_ns, operation, step_of};

/// A step (an apply or an undo) may start this late without delaying later steps. Some lateness is
/// normal, because several steps may be planned for the same time and run one after another. Most
/// take less time than this.
pub(super) const MAX_LATENESS_NS: u64 = 50 * NANOSECONDS_PER_MILLISECOND;

/// The order of steps that are due at the same time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    /// One fault ends before the next begins.
    Undo,
    /// The cluster must agree to this one, which it may not while other faults last.
    UndoOfMembership,
    Apply,
    /// The end of a fault that begins at the same time.
    UndoOfInstant,
}

pub(super) struct Timeline {
    /// In order of their times, and at the same time [in a fixed order](Timeline::order_at).
    pub steps: VecDeque<(u64, Op)>,
    /// All faults of the schedule, by id.
    pub faults: BTreeMap<u64, Scheduled>,
    /// The end of the run.
    pub ends_ns: u64,
    /// The time of the last planned step, if spacing is preserved.
    pub last_step_ns: Option<u64>,
}

impl Timeline {
    /// Plans the steps of the faults without a trigger. O(n log n).
    pub fn new(schedule: &Schedule, ends_ms: u64) -> Timeline {
        let mut timeline = Timeline {
            steps: VecDeque::new(),
            faults: BTreeMap::new(),
            ends_ns: ends_ms.saturating_mul(NANOSECONDS_PER_MILLISECOND),
            last_step_ns: None,
        };
        timeline.add(&schedule.faults);
        timeline
    }

    /// Adds faults, and plans the steps of those without a trigger.
    pub fn add(&mut self, faults: &[Scheduled]) {
        for fault in faults {
            self.faults.insert(fault.id, fault.clone());
            if fault.trigger.is_none() {
                let at_ns = fault.at_ms.saturating_mul(NANOSECONDS_PER_MILLISECOND);
                let ends_ns = at_ns.saturating_add(duration_ns(fault));
                self.steps.push_back((at_ns, operation(Action::Apply, fault)));
                self.steps.push_back((ends_ns, operation(Action::Undo, fault)));
            }
        }
        self.sort();
    }

    /// Inserts a step.
    pub fn plan(&mut self, at_ns: u64, op: Op) {
        let position = self.steps.partition_point(|(planned_ns, _)| *planned_ns <= at_ns);
        self.steps.insert(position, (at_ns, op));
        self.order_at(at_ns);
    }

    /// Restores the order of the steps after their times have changed.
    pub fn sort(&mut self) {
        let steps = self.steps.make_contiguous();
        steps.shared_sort_by_key(|(at_ns, _)| *at_ns);
        let simultaneous = steps.chunk_by(|a, b| a.0 == b.0).filter(|steps| steps.len() > 1);
        let times_ns: Vec<u64> = simultaneous.map(|steps| steps[0].0).collect();
        times_ns.into_iter().for_each(|at_ns| self.order_at(at_ns));
    }

    /// Orders the steps that are due at `at_ns`, by [`Turn`] and then by fault. That does not
    /// depend on how they came to be due together, so a list of a run's faults, which has only
    /// their times, takes them in the run's order.
    fn order_at(&mut self, at_ns: u64) {
        let start = self.steps.partition_point(|(other_ns, _)| *other_ns < at_ns);
        let end = self.steps.partition_point(|(other_ns, _)| *other_ns <= at_ns);
        let steps = &mut self.steps.make_contiguous()[start..end];
        let mut beginning = BTreeSet::new();
        let mut keyed = Vec::new();
        for step in &*steps {
            let (id, action) = step_of(&step.1.value).expect("each step is of a fault");
            let turn = match action {
                Action::Apply => {
                    beginning.insert(id);
                    Turn::Apply
                }
                Action::Undo if beginning.contains(&id) => Turn::UndoOfInstant,
                Action::Undo if self.faults[&id].fault.family() == Family::Membership => {
                    Turn::UndoOfMembership
                }
                Action::Undo => Turn::Undo,
            };
            keyed.push(((turn, id), step.clone()));
        }
        keyed.shared_sort_by_key(|(key, _)| *key);
        for (place, (_, step)) in steps.iter_mut().zip(keyed) {
            *place = step;
        }
    }

    /// Removes all steps of the chosen faults.
    pub fn remove(&mut self, is_chosen: impl Fn(u64) -> bool) {
        self.steps.retain(|(_, op)| step_of(&op.value).is_none_or(|(id, _)| !is_chosen(id)));
    }

    /// Returns the fault of the next step, if that step is due and has this `action`.
    pub fn due(&self, now_ns: u64, action: Action) -> Option<&Scheduled> {
        let (_, op) = self.steps.front().filter(|(at_ns, _)| *at_ns <= now_ns)?;
        let (id, _) = step_of(&op.value).filter(|(_, next)| *next == action)?;
        self.faults.get(&id)
    }

    /// Returns the IDs of the faults whose `apply` is still planned.
    pub fn not_begun(&self) -> BTreeSet<u64> {
        let steps = self.steps.iter().filter_map(|(_, op)| step_of(&op.value));
        steps.filter(|(_, action)| *action == Action::Apply).map(|(id, _)| id).collect()
    }

    /// Moves the steps of the chosen faults to the present.
    pub fn end_now(&mut self, now_ns: u64, is_chosen: impl Fn(u64) -> bool) {
        for (at_ns, op) in &mut self.steps {
            if step_of(&op.value).is_some_and(|(id, _)| is_chosen(id)) {
                *at_ns = now_ns.min(*at_ns);
            }
        }
        self.sort();
    }

    /// If the next step is late, delays the remaining steps by as much as its lateness exceeds
    /// `MAX_LATENESS_NS`.
    pub fn postpone(&mut self, now_ns: u64) {
        let Some((next_ns, _)) = self.steps.front() else { return };
        self.delay(now_ns.saturating_sub(*next_ns).saturating_sub(MAX_LATENESS_NS));
    }

    /// Delays the remaining steps, if spacing is preserved. O(steps), or O(1) for no delay.
    pub fn delay(&mut self, by_ns: u64) {
        // Round down to milliseconds, so that a fault list can express the new times.
        let by_ns = by_ns - by_ns % NANOSECONDS_PER_MILLISECOND;
        let (Some(last_ns), 1..) = (self.last_step_ns, by_ns) else { return };
        for (at_ns, _) in self.steps.iter_mut().take_while(|(at_ns, _)| *at_ns < last_ns) {
            *at_ns = at_ns.saturating_add(by_ns).min(last_ns);
        }
        self.order_at(last_ns);
    }

    /// Returns the latest time to which a step may be delayed.
    pub fn latest_ns(&self) -> u64 {
        self.last_step_ns.unwrap_or(self.ends_ns)
    }
}

#[cfg(test)]
mod tests {
    use labrys_faults::types::{Fault, Target};
    use labrys_seed::Seed;
    use rand::RngExt as _;

    use super::*;

    fn steps(timeline: &Timeline) -> Vec<(u64, (u64, Action))> {
        timeline.steps.iter().map(|(at_ns, op)| (*at_ns, step_of(&op.value).unwrap())).collect()
    }

    #[test]
    fn a_plan_that_was_delayed_or_cut_short_has_the_order_of_a_list_with_its_times() {
        const MS: u64 = NANOSECONDS_PER_MILLISECOND;
        for seed in 0..200 {
            let rng = &mut Seed(seed).rng();
            let mut faults = Vec::new();
            for id in 1..=6 {
                let pause = Fault::Pause { target: Target::One };
                let fault = Scheduled::at(rng.random_range(0..8), rng.random_range(1..8), pause);
                faults.push(Scheduled { id, ..fault });
            }
            let mut planned = Timeline::new(&Schedule { faults: faults.clone() }, 100);
            planned.last_step_ns = planned.steps.back().map(|(at_ns, _)| *at_ns);
            planned.delay(rng.random_range(0..8) * MS);
            planned.end_now(rng.random_range(0..20) * MS, |id| id % 2 == 0);

            let due = steps(&planned);
            let due_ms = |step| due.iter().find(|(_, other)| *other == step).unwrap().0 / MS;
            for fault in &mut faults {
                fault.at_ms = due_ms((fault.id, Action::Apply));
                fault.duration_ms = due_ms((fault.id, Action::Undo)) - fault.at_ms;
            }
            assert_eq!(steps(&Timeline::new(&Schedule { faults }, 100)), due, "seed {seed}");
        }
    }
}
