//! Watches of clients. A client looks at what its node has to tell every few milliseconds, where a real one is told.

use labrys_store::machine::ChangeBatch;
use labrys_systems::reference_store::{Watching, watch_ended};

use crate::world::{Event, World};

/// Between two looks at a node.
const LOOK_AFTER_NS: u64 = 5_000_000;
/// Before a client gives up a node that does not answer and goes to the next one.
const GIVE_UP_AFTER_NS: u64 = 300_000_000;
/// What a node tells at a time: so many revisions, and so many bytes.
const BATCH: (usize, usize) = (1024, 256 * 1024);

/// A watch of a client.
#[derive(Debug)]
pub(crate) struct Watch {
    watching: Watching,
    /// The node that is watched, modulo their count.
    node: usize,
    /// The process that tells, by its number in the life of the node. Another one has to be told where to begin.
    life: Option<u64>,
}

impl World {
    /// A client begins to watch, first of all at the node that it prefers.
    pub(crate) fn begin_watch(&mut self, client: usize, watching: Watching) {
        let watch = Watch { watching, node: self.clients[client].preferred, life: None };
        let after_ns = self.network.latency_ns();
        self.plan_in(after_ns, Event::Look { client, watch });
    }

    /// A client looks at what a node has to tell. It is the only one who can end the operation.
    pub(crate) fn look(&mut self, client: usize, mut watch: Watch) {
        let deadline_ms =
            self.clients[client].under_way.as_ref().map_or(0, |under_way| under_way.deadline_ms);
        if self.now_ms() >= deadline_ms {
            return self.complete(client, watch_ended("nothing came in time"));
        }
        let (node, clients) = (watch.node % self.nodes.len(), self.nodes.len());
        let is_cut = self.network.loses(clients, node) || self.network.loses(node, clients);
        let machine = &self.nodes[node];
        let Some(process) = machine.process.as_ref().filter(|_| machine.is_running() && !is_cut) else {
            let watch = Watch { node: node + 1, life: None, ..watch };
            return self.plan_in(GIVE_UP_AFTER_NS, Event::Look { client, watch });
        };
        let Watch { watching, life, .. } = &mut watch;
        if life.replace(machine.lives) != Some(machine.lives) {
            watching.from = process.replica.watch_from(Some(watching.from));
        }
        match process.replica.machine().changes(watching.from, &watching.range, BATCH.0, BATCH.1) {
            Err(first) => {
                self.complete(client, watch_ended(format!("the revisions before {first} are compacted")))
            }
            Ok(ChangeBatch { revisions, through }) => match watching.told(revisions, through) {
                Some(outcome) => self.complete(client, outcome),
                None => self.plan_in(LOOK_AFTER_NS, Event::Look { client, watch }),
            },
        }
    }
}
