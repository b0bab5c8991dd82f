//! Sequential composition of generators.

use std::collections::VecDeque;

use labrys_history::Event;

use super::{BoxGenerator, Context, Generator, Invocation, Peek};
use crate::shared::Shared;

/// Runs `children` in order. Each starts once its predecessor is exhausted *and* all threads in
/// scope are free.
pub fn phases(children: Vec<BoxGenerator>) -> impl Generator {
    Phases { children: children.into(), has_started: false }
}

struct Phases {
    children: VecDeque<BoxGenerator>,
    /// Whether the front child has started.
    has_started: bool,
}

impl Generator for Phases {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        while let Some(child) = self.children.front_mut() {
            self.has_started = self.has_started || context.all_free();
            let peeked = if self.has_started { child.peek(context) } else { Peek::Pending };
            if peeked != Peek::Exhausted {
                return peeked;
            }
            self.children.pop_front();
            self.has_started = false;
        }
        Peek::Exhausted
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let child = self.children.front_mut();
        child.expect("take follows a successful peek").take(context)
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        if let Some(child) = self.children.front_mut() {
            child.update(context, event);
        }
    }
}

/// Runs `make(0)`, `make(1)` and so on, each as soon as its predecessor is exhausted. Stops at the
/// first generator that yields no operation at all, because skipping such generators could make a
/// peek loop forever.
pub fn cycle<G: Generator>(make: impl FnMut(u64) -> G + Send) -> impl Generator {
    Cycle { make, round: 0, current: None, ended: false }
}

struct Cycle<F, G> {
    make: F,
    round: u64,
    current: Option<G>,
    ended: bool,
}

impl<F: FnMut(u64) -> G + Send, G: Generator> Generator for Cycle<F, G> {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        if self.ended {
            return Peek::Exhausted;
        }
        match self.current.as_mut().map(|current| current.peek(context)) {
            None | Some(Peek::Exhausted) => {}
            Some(peeked) => return peeked,
        }
        let peeked = self.current.insert((self.make)(self.round)).peek(context);
        self.round += 1;
        self.ended = peeked == Peek::Exhausted;
        peeked
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        self.current.as_mut().expect("take follows a successful peek").take(context)
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        if let Some(current) = &mut self.current {
            current.update(context, event);
        }
    }
}

/// A generator that can be stopped and later resumed through a clone.
impl Generator for Shared<BoxGenerator> {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        self.lock().peek(context)
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        self.lock().take(context)
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        self.lock().update(context, event);
    }
}
