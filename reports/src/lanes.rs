//! Assigns operations to lanes, the rows of the timeline. Each client has one.
//!
//! In Labrys and Jepsen, a client continues as a new process after an `info` completion, and
//! process `p` belongs to client `p mod concurrency`. In other histories, each process is a client.
//! If there are too many of those, they share a lane when their lifetimes do not overlap. They are
//! assigned greedily in order of start time (interval partitioning), which uses the fewest possible
//! lanes. O(n log n).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use labrys_history::{Completion, Operation, Process};
use rustc_hash::FxHashMap;

use crate::describe::display_name;

/// Maximum number of clients that get a lane each, if their number is not configured.
const CLIENTS_LIMIT: usize = 200;
/// With this many processes or fewer, a match with Jepsen's numbering may be chance. It is Jepsen's
/// default number of clients.
const FEW_PROCESSES: usize = 5;

/// The lane assignment of all client operations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lanes {
    pub of_operation: Vec<u32>,
    /// The label of each lane: `client 3`, `alice`.
    pub names: Vec<String>,
}

impl Lanes {
    /// Assigns lanes to `operations`, which must be in order of invocation.
    pub fn new(operations: &[Operation], concurrency: Option<u64>) -> Lanes {
        let (lives, life_of_operation) = lives(operations);
        let concurrency =
            concurrency.filter(|&clients| clients > 0).or_else(|| infer_concurrency(&lives));
        let client = |life: &Life| match (life.process.number(), concurrency) {
            (Some(number), Some(clients)) => Process::Client(number % clients),
            _ => life.process.clone(),
        };
        let mut clients = BTreeSet::new();
        clients.extend(lives.iter().map(client));
        if concurrency.is_none() && clients.len() > CLIENTS_LIMIT {
            return Lanes::shared(operations);
        }
        let lane_of: BTreeMap<&Process, u32> = clients.iter().zip(0..).collect();
        let lanes: Vec<u32> = lives.iter().map(|life| lane_of[&client(life)]).collect();
        Lanes {
            of_operation: life_of_operation.into_iter().map(|life| lanes[life as usize]).collect(),
            names: clients.iter().map(name).collect(),
        }
    }

    fn shared(operations: &[Operation]) -> Lanes {
        let lane_of = packed(operations);
        let mut members: BTreeMap<u32, Vec<&Process>> = BTreeMap::new();
        for (process, lane) in &lane_of {
            members.entry(*lane).or_default().push(process);
        }
        let label = |clients: &Vec<&Process>| match clients[..] {
            [only] => name(only),
            _ => format!("{} clients", clients.len()),
        };
        Lanes {
            of_operation: operations.iter().map(|operation| lane_of[operation.process()]).collect(),
            names: members.values().map(label).collect(),
        }
    }
}

/// A process, with its first and its last operation.
struct Life<'h> {
    process: &'h Process,
    first: Operation<'h>,
    last: Operation<'h>,
}

/// Returns the processes, and for each operation the position of its own among them.
fn lives<'h>(operations: &[Operation<'h>]) -> (Vec<Life<'h>>, Vec<u32>) {
    let mut lives = Vec::new();
    let mut positions: FxHashMap<&Process, u32> = FxHashMap::default();
    let mut of_operation = Vec::with_capacity(operations.len());
    for &operation in operations {
        let process = operation.process();
        let position = *positions.entry(process).or_insert(lives.len() as u32);
        match lives.get_mut(position as usize) {
            Some(Life { last, .. }) => *last = operation,
            None => lives.push(Life { process, first: operation, last: operation }),
        }
        of_operation.push(position);
    }
    (lives, of_operation)
}

fn name(client: &Process) -> String {
    client.number().map_or_else(|| display_name(client), |number| format!("client {number}"))
}

/// Returns the smallest `n` such that every process `p ≥ n` begins after process `p − n` has ended
/// with `info`, as in Jepsen.
fn infer_concurrency(processes: &[Life]) -> Option<u64> {
    // For each process, the index of its first event, and that of its last if it is `info`.
    let mut lives: BTreeMap<u64, (u64, Option<u64>)> = BTreeMap::new();
    for Life { process, first, last } in processes {
        let ended =
            if let Completion::Info { index, .. } = last.completion() { index } else { None };
        lives.insert(process.number()?, (first.invoke_index(), ended));
    }
    if lives.len() <= FEW_PROCESSES {
        return None;
    }
    (1..=CLIENTS_LIMIT as u64).find(|&clients| {
        lives.range(clients..).all(|(process, (began, _))| {
            matches!(lives.get(&(process - clients)), Some((_, Some(ended))) if ended < began)
        })
    })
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
            let event = |time_ns, kind| {
                Event::new(time_ns, time_ns, Process::Client(process), kind, "read", Value::Nil)
            };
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
        assert_eq!(lanes.names, ["client 0", "client 1"]);
    }

    #[test]
    fn the_number_of_clients_is_inferred_from_the_numbering_of_processes() {
        let history = history(&(0..20).map(|p| (p, 10 * p, Some(10 * p + 25))).collect::<Vec<_>>());
        assert_eq!(
            Lanes::new(&history.operations(), None).names,
            ["client 0", "client 1", "client 2"]
        );
    }

    #[test]
    fn only_shared_lanes_are_reused() {
        let history = history(&[(7, 1, Some(2)), (8, 2, None), (9, 3, Some(5)), (11, 5, None)]);
        assert_eq!(Lanes::new(&history.operations(), None).of_operation, [0, 1, 2, 3]);
        let shared = Lanes::shared(&history.operations());
        assert_eq!(shared.of_operation, [0, 1, 0, 2]);
        assert_eq!(shared.names, ["2 clients", "client 8", "client 11"]);
    }
}
