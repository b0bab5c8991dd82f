//! Choice between generators: [`mix_weighted`] picks at random, [`any`] picks the first that is
//! ready.

use labrys_history::Event;
use labrys_seed::{Rng, Seed};
use rand::Rng as _;

use super::{BoxGenerator, Context, Generator, Invocation, Peek, ThreadSet};

/// Takes each operation from a random child, in proportion to the weights, which must be non-zero.
/// Exhausted children are dropped.
///
/// The child is chosen once per operation. While that child is pending, the whole mix is pending,
/// even if another child is ready. So mix only generators that use the same threads, and combine
/// others with [`any`].
pub fn mix_weighted(seed: Seed, children: Vec<(u32, BoxGenerator)>) -> impl Generator {
    let mut mix = Mix { rng: seed.rng(), children, drawn: 0 };
    mix.draw();
    mix
}

struct Mix {
    rng: Rng,
    children: Vec<(u32, BoxGenerator)>,
    drawn: usize,
}

impl Mix {
    fn draw(&mut self) {
        let total: u64 = self.children.iter().map(|(weight, _)| u64::from(*weight)).sum();
        if total == 0 {
            return;
        }
        let mut roll = self.rng.random_range(0..total);
        for (position, (weight, _)) in self.children.iter().enumerate() {
            let weight = u64::from(*weight);
            if roll < weight {
                self.drawn = position;
                return;
            }
            roll -= weight;
        }
    }
}

impl Generator for Mix {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        while let Some((_, child)) = self.children.get_mut(self.drawn) {
            match child.peek(context) {
                Peek::Exhausted => {
                    self.children.remove(self.drawn);
                    self.draw();
                }
                ready => return ready,
            }
        }
        Peek::Exhausted
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let taken = self.children[self.drawn].1.take(context);
        self.draw();
        taken
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        for (_, child) in &mut self.children {
            child.update(context, event);
        }
    }
}

/// Takes each operation from the child that is ready first. Ties are broken at random, so no child
/// starves. All children that are already due count as tied. Exhausted when all children are.
pub fn any(children: Vec<BoxGenerator>) -> impl Generator {
    Split::new(move |scope| {
        children
            .into_iter()
            .map(|child| Part { threads: scope.clone(), weight: 1, child })
            .collect()
    })
}

/// Runs one generator on each subset of the threads, and takes the next operation from the first
/// that is ready.
pub(super) struct Split {
    /// Divides the threads that this generator may use into `parts`. It is called on the first
    /// peek, when those threads become known.
    divide: Option<Box<dyn FnOnce(&ThreadSet) -> Vec<Part> + Send>>,
    parts: Vec<Part>,
    chosen: Option<usize>,
    /// Skip parts that have no free thread. With hundreds of parts, peeking dominates the cost.
    pub skips_busy: bool,
}

/// A child generator, and the threads that it may use.
pub(super) struct Part {
    pub threads: ThreadSet,
    /// Weight for breaking ties between parts.
    weight: u64,
    child: BoxGenerator,
}

impl Part {
    /// Creates a part weighted by its number of threads.
    pub fn of(threads: ThreadSet, child: BoxGenerator) -> Part {
        Part { weight: threads.len() as u64, threads, child }
    }
}

impl Split {
    pub fn new(divide: impl FnOnce(&ThreadSet) -> Vec<Part> + Send + 'static) -> Split {
        Split { divide: Some(Box::new(divide)), parts: Vec::new(), chosen: None, skips_busy: false }
    }
}

impl Generator for Split {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        if let Some(divide) = self.divide.take() {
            self.parts = divide(context.scope());
        }
        let mut earliest = Earliest { context, candidates: 0, best: None, weight: 0 };
        self.parts.retain_mut(|part| {
            let peeked = if self.skips_busy && !context.any_free_in(&part.threads) {
                Peek::Pending
            } else {
                part.child.peek(&context.restricted(&part.threads))
            };
            earliest.offer(peeked, part.weight)
        });
        self.chosen = earliest.best.map(|(_, position)| position);
        match earliest.best {
            Some((at_ns, _)) => Peek::At(at_ns),
            None if self.parts.is_empty() => Peek::Exhausted,
            None => Peek::Pending,
        }
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let chosen = self.chosen.take().expect("take follows a successful peek");
        let part = &mut self.parts[chosen];
        part.child.take(&context.restricted(&part.threads))
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        let Some(thread) = context.thread_of(event) else { return };
        for part in self.parts.iter_mut().filter(|part| part.threads.contains(thread)) {
            part.child.update(&context.restricted(&part.threads), event);
        }
    }
}

/// Selects the earliest of several peek results, breaking ties by weighted reservoir sampling
/// (Vitter, "Random sampling with a reservoir", 1985).
///
/// The caller offers the peek result of each part in order, and removes the exhausted parts from
/// its list as it goes. Exhausted parts are therefore not counted here, so that the winner's
/// position is an index into the remaining list.
struct Earliest<'c, 'a> {
    context: &'c Context<'a>,
    /// Number of parts offered so far that are not exhausted.
    candidates: usize,
    /// The earliest time so far, in nanoseconds, and the position of the winning part.
    best: Option<(u64, usize)>,
    /// Total weight of the parts that are tied at the earliest time.
    weight: u64,
}

impl Earliest<'_, '_> {
    /// Considers the peek result of the next part. Returns `false` if that part is exhausted.
    fn offer(&mut self, peeked: Peek, weight: u64) -> bool {
        if let Peek::At(at_ns) = peeked {
            self.consider(at_ns, weight);
        }
        let is_alive = peeked != Peek::Exhausted;
        self.candidates += usize::from(is_alive);
        is_alive
    }

    fn consider(&mut self, at_ns: u64, weight: u64) {
        match self.best {
            Some((best_ns, _)) if at_ns > best_ns => return,
            Some((best_ns, _)) if at_ns == best_ns => self.weight += weight,
            _ => self.weight = weight,
        }
        if self.weight == weight || self.context.draw(self.candidates as u64) % self.weight < weight
        {
            self.best = Some((at_ns, self.candidates));
        }
    }
}
