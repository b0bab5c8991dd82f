//! Assigns operations to lanes, the rows of the timeline.
//!
//! A process is retired after an `info` completion, so a long run has many more processes than threads. If the number of threads is
//! known, process `p` gets lane `p mod concurrency`. If it is unknown, or if processes have names instead of numbers, processes share a
//! lane when their lifetimes do not overlap. They are assigned greedily in order of start time (interval partitioning), which uses the
//! fewest possible lanes. O(n log n).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use labrys_history::{Operation, Process};

use crate::describe::display_name;

/// The lane assignment of all client operations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lanes<'h> {
    pub of_operation: Vec<u32>,
    /// The processes of each lane, in order of appearance.
    pub processes: Vec<Vec<&'h Process>>,
}

impl<'h> Lanes<'h> {
    /// Assigns lanes to `operations`, which must be in order of invocation.
    pub fn new(operations: &[Operation<'h>], concurrency: Option<u64>) -> Lanes<'h> {
        let by_thread =
            concurrency.filter(|&threads| threads > 0).and_then(|threads| by_thread(operations, threads));
        let of_process = by_thread.unwrap_or_else(|| packed(operations));
        let mut lanes = Lanes::default();
        let mut seen = BTreeSet::new();
        for operation in operations {
            let lane = of_process[operation.process()];
            lanes.of_operation.push(lane);
            if lanes.processes.len() <= lane as usize {
                lanes.processes.resize(lane as usize + 1, Vec::new());
            }
            if seen.insert(operation.process()) {
                lanes.processes[lane as usize].push(operation.process());
            }
        }
        lanes
    }

    /// Returns a lane's label: its first three processes.
    pub fn name(&self, lane: usize) -> String {
        let shown: Vec<String> = self.processes[lane].iter().take(3).map(display_name).collect();
        let more = if self.processes[lane].len() > 3 { " …" } else { "" };
        format!("{}{more}", shown.join(" "))
    }
}

/// Assigns one lane per thread, numbered consecutively. Returns `None` if any process has a name instead of a number.
fn by_thread<'h>(operations: &[Operation<'h>], threads: u64) -> Option<BTreeMap<&'h Process, u32>> {
    let thread = |operation: &Operation| operation.process().number().map(|number| number % threads);
    let used: BTreeSet<u64> = operations.iter().map(thread).collect::<Option<_>>()?;
    let lane_of_thread: BTreeMap<u64, u32> = used.into_iter().zip(0..).collect();
    operations
        .iter()
        .map(|operation| Some((operation.process(), lane_of_thread[&thread(operation)?])))
        .collect()
}

fn packed<'h>(operations: &[Operation<'h>]) -> BTreeMap<&'h Process, u32> {
    let mut end_ns_of: BTreeMap<&Process, u64> = BTreeMap::new();
    for operation in operations {
        let end_ns = operation.completion().time_ns().unwrap_or(u64::MAX);
        end_ns_of.insert(operation.process(), end_ns);
    }
    let mut of_process = BTreeMap::new();
    let mut busy: BinaryHeap<Reverse<(u64, u32)>> = BinaryHeap::new();
    let mut free: BTreeSet<u32> = BTreeSet::new();
    let mut lane_count = 0;
    for operation in operations {
        if of_process.contains_key(operation.process()) {
            continue;
        }
        while let Some(Reverse((end_ns, lane))) = busy.peek().copied() {
            if end_ns >= operation.invoke_time_ns() {
                break;
            }
            busy.pop();
            free.insert(lane);
        }
        let lane = free.pop_first().unwrap_or_else(|| {
            lane_count += 1;
            lane_count - 1
        });
        of_process.insert(operation.process(), lane);
        busy.push(Reverse((end_ns_of[operation.process()], lane)));
    }
    of_process
}

#[cfg(test)]
mod tests {
    use labrys_history::{Event, EventKind, History, Process, Value};

    use super::*;

    /// Builds a history of reads from (process, invocation time, time at which the client gave up).
    fn history(operations: &[(u64, u64, Option<u64>)]) -> History {
        let mut events: Vec<Event> = Vec::new();
        for &(process, from_ns, to_ns) in operations {
            let event =
                |time_ns, kind| Event::new(0, time_ns, Process::Client(process), kind, "read", Value::Nil);
            events.push(event(from_ns, EventKind::Invoke));
            events.extend(to_ns.map(|to_ns| event(to_ns, EventKind::Info)));
        }
        History::from_validated(events)
    }

    #[test]
    fn processes_of_a_thread_share_its_lane() {
        let history = history(&[(0, 1, Some(2)), (1, 2, Some(4)), (10, 3, None)]);
        let lanes = Lanes::new(&history.operations(), Some(10));
        assert_eq!(lanes.of_operation, [0, 1, 0]);
        assert_eq!((lanes.name(0), lanes.name(1)), ("0 10".to_owned(), "1".to_owned()));
    }

    #[test]
    fn without_a_thread_count_lanes_are_reused() {
        let history = history(&[(7, 1, Some(2)), (8, 2, None), (9, 3, Some(5)), (11, 5, None)]);
        assert_eq!(Lanes::new(&history.operations(), None).of_operation, [0, 1, 0, 2]);
    }
}
