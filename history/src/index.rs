//! [`Index`]: the paired operations of a history, found once.

use crate::events::Head;
use crate::{EventKind, Events, Text};

/// What one pass over the events has found.
#[derive(Clone, Debug, Default)]
pub(crate) struct Index {
    /// In order of invocation.
    pub pairs: Vec<Pair>,
    /// The functions that clients invoke, in order of first appearance.
    pub functions: Vec<Text>,
    /// The positions of the events that are not those of clients.
    pub others: Vec<u32>,
    /// Those of the clients' events that have failed, or have an error or extra fields.
    pub detailed: Vec<u32>,
    pub has_keys: bool,
}

/// The positions of an invocation and its completion.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pair {
    pub invoked: u32,
    /// [`Pair::OPEN`] if there is no completion.
    pub completed: u32,
}

impl Pair {
    /// No event has this position.
    pub const OPEN: u32 = u32::MAX;
}

impl Index {
    /// Pairs `events`. Before each, `inspect` gets its position and that of the invocation that its
    /// client has open, and may end the pass with an error.
    pub fn of<E>(
        events: &Events,
        mut inspect: impl FnMut(usize, Option<usize>) -> Result<(), E>,
    ) -> Result<Index, E> {
        let mut index = Index { pairs: Vec::with_capacity(events.len() / 2), ..Index::default() };
        // By process: a position in `pairs`.
        let mut open: Vec<Option<u32>> = vec![None; events.processes().len()];
        let mut is_invoked = vec![false; events.functions().len()];
        for (position, &Head { process, f, kind, is_client }) in (0..).zip(events.heads()) {
            let pair = open[process as usize].take().map(|pair| &mut index.pairs[pair as usize]);
            inspect(position as usize, pair.as_ref().map(|pair| pair.invoked as usize))?;
            if !is_client {
                index.others.push(position);
                continue;
            }
            if kind == EventKind::Invoke {
                open[process as usize] = Some(index.pairs.len() as u32);
                index.pairs.push(Pair { invoked: position, completed: Pair::OPEN });
                if !std::mem::replace(&mut is_invoked[f as usize], true) {
                    index.functions.push(events.functions()[f as usize].clone());
                }
            } else if let Some(pair) = pair {
                pair.completed = position;
            }
            if kind == EventKind::Fail || !events.details(position as usize).is_empty() {
                index.detailed.push(position);
            }
            index.has_keys |= events.key(position as usize).is_some();
        }
        Ok(index)
    }
}
