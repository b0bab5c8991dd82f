//! [`SharedEngine`]: lets the steps of different lanes run at the same time.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Mutex;

use labrys_faults::types::{Lane, Outcome, Request};

use super::Engine;
use crate::inject::state::lock;
use crate::inject::step;

/// An engine that serves several threads. Requests about faults of one lane take turns, and a
/// request about all faults waits for every lane. A request about a fault on other nodes waits for
/// none.
///
/// A step works on a copy of the engine, and its results are copied back. That is sound because an
/// injector depends only on the other faults of its own lane.
pub struct SharedEngine {
    /// `None` after [`SharedEngine::take`].
    engine: Mutex<Option<Engine>>,
    turns: [Mutex<()>; Lane::COUNT],
}

impl SharedEngine {
    /// Shares `engine`.
    pub fn new(engine: Engine) -> SharedEngine {
        SharedEngine { engine: Mutex::new(Some(engine)), turns: Default::default() }
    }

    /// Handles a request. Returns `None` if the engine has been taken.
    pub fn answer(&self, request: Request) -> Option<Outcome> {
        let scope = lock(&self.engine).as_ref()?.scope_of(&request);
        let Scope::Lane { fault_id, lane } = scope else {
            let _turns = (scope == Scope::AllLanes).then(|| self.turns.each_ref().map(lock));
            return Some(lock(&self.engine).as_mut()?.answer(request));
        };
        let _turn = lock(&self.turns[lane as usize]);
        let mut copy = lock(&self.engine).clone()?;
        // After a panic the fault may be partly applied, so the engine must learn of it all the
        // same.
        let outcome = catch_unwind(AssertUnwindSafe(|| copy.answer(request)));
        lock(&self.engine).as_mut()?.copy_back(copy, fault_id, lane);
        Some(outcome.unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Waits for the requests in flight, and takes the engine.
    pub fn take(&self) -> Option<Engine> {
        let _turns = self.turns.each_ref().map(lock);
        lock(&self.engine).take()
    }
}

/// What a request may change on the engine's nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Nothing,
    Lane { fault_id: u64, lane: Lane },
    AllLanes,
}

impl Engine {
    fn scope_of(&self, request: &Request) -> Scope {
        let (fault_id, fault) = match request {
            Request::Apply { fault_id, resolved } => (*fault_id, resolved),
            Request::Undo { fault_id } if self.run.active.contains_key(fault_id) => {
                (*fault_id, &self.run.active[fault_id].resolved)
            }
            Request::Undo { .. } | Request::UndoAll | Request::SetDaemons { .. } => {
                return Scope::AllLanes;
            }
        };
        let is_elsewhere = |node: &str| !step::nodes_of(&self.run, fault).contains(&node);
        if self.run.only.as_deref().is_some_and(is_elsewhere) {
            return Scope::Nothing;
        }
        let lane = Lane::of(fault.family());
        // Unless it is the machine's, a clock belongs to the node's process.
        let is_of_process = lane == Lane::Clocks && self.run.programs.clock.is_empty();
        Scope::Lane { fault_id, lane: if is_of_process { Lane::Processes } else { lane } }
    }

    fn copy_back(&mut self, mut copy: Engine, fault_id: u64, lane: Lane) {
        match copy.run.active.remove(&fault_id) {
            Some(fault) => self.run.active.insert(fault_id, fault),
            None => self.run.active.remove(&fault_id),
        };
        self.undone.append(&mut copy.undone);
        self.failed_undos.append(&mut copy.failed_undos);
        if lane == Lane::Processes {
            self.run.daemons = copy.run.daemons;
        }
    }
}
