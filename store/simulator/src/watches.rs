//! Simulated watches. A client polls its node every few milliseconds, whereas a real client
//! receives a stream.

use labrys_catalog::clients::reference_store::{PendingWatch, watch_ended};
use labrys_store::machine::ChangeBatch;

use crate::node::catch_panic;
use crate::world::{Event, World};

/// Polling interval.
const POLL_INTERVAL_NS: u64 = 5_000_000;
/// Time before a client moves from an unresponsive node to the next.
const FAILOVER_DELAY_NS: u64 = 300_000_000;
/// Limits of one batch of changes: (maximum revisions, maximum bytes).
const BATCH: (usize, usize) = (1024, 256 * 1024);

/// A client's watch.
#[derive(Debug)]
pub(crate) struct Watch {
    watching: PendingWatch,
    /// Index of the watched node, modulo the node count.
    node: usize,
    /// Incarnation of the process that serves the watch. After a restart, the watch must be
    /// resumed.
    incarnation: Option<u64>,
}

impl World {
    /// Starts a watch on the client's preferred node.
    pub(crate) fn begin_watch(&mut self, client: usize, watching: PendingWatch) {
        let watch = Watch { watching, node: self.clients[client].preferred, incarnation: None };
        let after_ns = self.network.latency_ns();
        self.schedule_in(after_ns, Event::PollWatch { client, watch });
    }

    /// Polls a watch. This is the only place where a watch operation completes, so it also checks
    /// the deadline.
    pub(crate) fn poll_watch(&mut self, client: usize, mut watch: Watch) {
        let deadline_ms =
            self.clients[client].in_flight.as_ref().map_or(0, |in_flight| in_flight.deadline_ms);
        if self.now_ms() >= deadline_ms {
            return self.complete(client, watch_ended("nothing came in time"));
        }
        let node = watch.node % self.nodes.len();
        let client_endpoint = self.nodes.len();
        let is_cut =
            self.network.loses(client_endpoint, node) || self.network.loses(node, client_endpoint);
        let machine = &self.nodes[node];
        let process = if machine.is_running() && !is_cut { machine.process.as_ref() } else { None };
        let Some(process) = process else {
            let watch = Watch { node: node + 1, incarnation: None, ..watch };
            return self.schedule_in(FAILOVER_DELAY_NS, Event::PollWatch { client, watch });
        };
        let Watch { watching, incarnation, .. } = &mut watch;
        if incarnation.replace(machine.incarnation) != Some(machine.incarnation) {
            watching.from = process.applier.watch_from(Some(watching.from));
        }
        match catch_panic(|| {
            process.applier.machine().changes(watching.from, &watching.range, BATCH.0, BATCH.1)
        }) {
            Err(cause) => {
                self.exited(node, cause);
                self.schedule_in(POLL_INTERVAL_NS, Event::PollWatch { client, watch });
            }
            Ok(Err(first)) => self.complete(
                client,
                watch_ended(format!("the revisions before {first} are compacted")),
            ),
            Ok(Ok(ChangeBatch { revisions, through })) => {
                match watching.receive(revisions, through) {
                    Some(outcome) => self.complete(client, outcome),
                    None => self.schedule_in(POLL_INTERVAL_NS, Event::PollWatch { client, watch }),
                }
            }
        }
    }
}
