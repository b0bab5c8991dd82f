//! Independent keys: many short histories instead of a long one.
//!
//! The cost of checking linearizability is exponential in a history's concurrency and grows with
//! its length. But linearizability is local (Herlihy and Wing, "Linearizability", TOPLAS 1990,
//! theorem 1), so keys can be checked separately. The threads are split into groups, and each group
//! works on its own key for a while before it moves to the next.

use labrys_history::{Event, Value};

use super::choice::{Part, Split};
use super::{BoxGenerator, Context, Generator, Invocation, Peek, Thread};
use crate::shared::Shared;

/// Splits the client threads into groups of `threads_per_key` (at least one). Each group runs the
/// generator `make(key)` until that generator is exhausted, and then takes the next of `keys`. The
/// key is attached to every operation. Exhausted when no keys remain and all groups are done.
///
/// Threads are assigned in order, and the last group gets the remainder. With fewer than
/// `threads_per_key` threads there is one group.
pub fn concurrent_keys(
    threads_per_key: usize,
    keys: impl IntoIterator<Item = Value, IntoIter: Send + 'static>,
    mut make: impl FnMut(&Value) -> BoxGenerator + Send + 'static,
) -> impl Generator {
    let keys = Keys::new(Box::new(keys.into_iter().map(move |key| (make(&key), key))));
    let mut all = Split::new(move |scope| {
        let threads: Vec<Thread> = scope.clients().map(Thread::Client).collect();
        let size = threads_per_key.max(1);
        let count = threads.len() / size;
        let end = |group: usize| if group + 1 < count { (group + 1) * size } else { threads.len() };
        let groups = (0..count.max(1)).map(|group| {
            let members = threads[group * size..end(group)].iter().copied().collect();
            Part::of(members, Box::new(Group { keys: keys.clone(), current: None }))
        });
        groups.filter(|group| !group.threads.is_empty()).collect()
    });
    all.skips_busy = true;
    all
}

/// The remaining keys with their generators, shared by all groups.
type Keys = Shared<Box<dyn Iterator<Item = (BoxGenerator, Value)> + Send>>;

/// A group of threads that works through keys one at a time.
struct Group {
    keys: Keys,
    current: Option<(BoxGenerator, Value)>,
}

impl Generator for Group {
    /// Peeks the current key's generator, advancing past exhausted keys.
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        loop {
            match self.current.as_mut().map(|(generator, _)| generator.peek(context)) {
                None | Some(Peek::Exhausted) => {}
                Some(peeked) => return peeked,
            }
            let next = self.keys.lock().next();
            if next.is_none() {
                return Peek::Exhausted;
            }
            self.current = next;
        }
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let (generator, key) = self.current.as_mut().expect("a peek has chosen its key");
        let mut invocation = generator.take(context);
        invocation.op.key = Some(key.clone());
        invocation
    }

    /// Ignores completions that arrive after the group has moved to another key.
    fn update(&mut self, context: &Context<'_>, event: &Event) {
        if let Some((generator, key)) = &mut self.current
            && event.key.as_ref() == Some(key)
        {
            generator.update(context, event);
        }
    }
}
