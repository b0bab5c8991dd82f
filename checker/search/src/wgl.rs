//! WGL, which the other searches are measured against.
//!
//! This is the search of Wing and Gong with Lowe's cache (see [`crate::depth_first`] for the
//! sources), as Porcupine implements it. A crashed operation completes after all others. Operations
//! are tried in order of invocation, so a crashed one is tried as early as possible.
//!
//! It departs from that algorithm in two ways, which only save steps. It stops when all completed
//! operations are linearized. And of equal crashed operations it tries only the first unused one,
//! since a later one would fail in the same way.

use crate::bits::{append, clear, set};
use crate::budget::{Account, Exhausted, Meter};
use crate::compiled::{REFUSED, StateId};
use crate::crashed::CrashSets;
use crate::found::{Found, Taken};
use crate::machine::Machine;
use crate::memo::Memo;
use crate::problem::Problem;
use crate::rival::Rival;
use crate::stepper::Stepper;
use crate::uses::{Uses, UsesId};

/// An operation in a circular list of those that are not linearized, in order of invocation.
#[derive(Clone, Copy)]
struct Link {
    taken: Taken,
    /// For a crashed operation, its position in its group.
    member: u32,
    /// The level at which it is invoked.
    arrival: u32,
    previous: u32,
    next: u32,
}

/// The position of the link that begins and ends the list. It is no operation, and never arrives.
const HEAD: u32 = 0;

/// A linearized operation, with the configuration before it.
#[derive(Clone, Copy)]
struct Frame {
    link: u32,
    state: StateId,
    used: UsesId,
    level: u32,
}

pub(crate) struct Wgl<'p> {
    problem: &'p Problem,
    meter: &'p Meter<'p>,
    stepper: Stepper<'p>,
    links: Vec<Link>,
    /// The current configuration, and the operation to try next.
    at: Frame,
    stack: Vec<Frame>,
    is_linearized: Vec<bool>,
    /// The number of completed operations on the stack.
    linearized: u32,
    uses: Uses,
    /// The key of the current configuration in `memo`: two words, and then the slots of the
    /// linearized operations in flight.
    key: Vec<u64>,
    memo: Memo,
    no_crashed: CrashSets,
    /// The greatest (level, `linearized`) so far, and its order.
    best: (u32, u32),
    longest: Vec<Taken>,
    /// Length of the common prefix of `longest` and the stack.
    shared: usize,
}

impl<'p> Wgl<'p> {
    pub fn new(model: &'p dyn Machine, problem: &'p Problem, meter: &'p Meter<'p>) -> Self {
        let links = links(problem);
        let key = vec![0; 2 + problem.slots.div_ceil(64)];
        Wgl {
            problem,
            meter,
            stepper: Stepper::new(model, problem, meter),
            at: Frame {
                link: links[HEAD as usize].next,
                state: Stepper::INITIAL,
                used: Uses::NONE,
                level: 0,
            },
            links,
            stack: Vec::new(),
            is_linearized: vec![false; problem.entries.len()],
            linearized: 0,
            uses: Uses::new(problem.groups.len()),
            memo: Memo::new(key.len(), false),
            key,
            no_crashed: CrashSets::new(),
            best: (0, 0),
            longest: Vec::new(),
            shared: 0,
        }
    }

    fn try_next(&mut self, link: Link) -> Result<(), Exhausted> {
        let is_its_turn = match link.taken {
            Taken::Entry(_) => true,
            Taken::Crashed(group) => self.uses.count(self.at.used, group) == link.member,
        };
        let call = self.problem.call_of(link.taken);
        let state = if is_its_turn { self.stepper.step(self.at.state, call)? } else { REFUSED };
        if state == REFUSED {
            self.at.link = link.next;
            return Ok(());
        }
        self.take(link, state);
        self.key[0] = u64::from(self.at.level) << 32 | u64::from(state);
        self.key[1] = u64::from(self.at.used);
        if !self.memo.insert(&self.key, CrashSets::EMPTY, &self.no_crashed, self.meter)? {
            self.undo();
        } else if (self.at.level, self.linearized) > self.best {
            self.best = (self.at.level, self.linearized);
            self.longest.truncate(self.shared);
            self.longest.extend(
                self.stack[self.shared..].iter().map(|frame| self.links[frame.link as usize].taken),
            );
            self.shared = self.stack.len();
        }
        Ok(())
    }

    fn take(&mut self, link: Link, state: StateId) {
        append(&mut self.stack, self.at);
        self.links[link.previous as usize].next = link.next;
        self.links[link.next as usize].previous = link.previous;
        (self.at.link, self.at.state) = (self.links[HEAD as usize].next, state);
        match link.taken {
            Taken::Crashed(group) => self.at.used = self.uses.with_one_more(self.at.used, group),
            Taken::Entry(entry) => {
                self.is_linearized[entry as usize] = true;
                self.linearized += 1;
                set(&mut self.key[2..], self.problem.entries[entry as usize].slot);
                while let Some(&next) = self.problem.completes.get(self.at.level as usize)
                    && self.is_linearized[next as usize]
                {
                    clear(&mut self.key[2..], self.problem.entries[next as usize].slot);
                    self.at.level += 1;
                }
            }
        }
    }

    /// Undoes the last step, and moves on to the operation after it.
    fn undo(&mut self) {
        let before = self.stack.pop().expect("the root is never undone");
        self.shared = self.shared.min(self.stack.len());
        let link = self.links[before.link as usize];
        self.links[link.previous as usize].next = before.link;
        self.links[link.next as usize].previous = before.link;
        if let Taken::Entry(entry) = link.taken {
            for &passed in &self.problem.completes[before.level as usize..self.at.level as usize] {
                set(&mut self.key[2..], self.problem.entries[passed as usize].slot);
            }
            clear(&mut self.key[2..], self.problem.entries[entry as usize].slot);
            self.is_linearized[entry as usize] = false;
            self.linearized -= 1;
        }
        self.at = Frame { link: link.next, ..before };
    }

    fn bytes(&self) -> usize {
        self.stepper.bytes()
            + self.memo.bytes()
            + self.uses.bytes()
            + size_of_val(&*self.links)
            + self.stack.capacity() * size_of::<Frame>()
            + self.longest.capacity() * size_of::<Taken>()
    }
}

impl Rival for Wgl<'_> {
    fn work(&self) -> u64 {
        self.stepper.tried
    }

    fn furthest(&self) -> u32 {
        self.best.0
    }

    fn run(&mut self, until: u64, account: &mut Account<'_>) -> Result<Option<Found>, Exhausted> {
        account.set(self.bytes())?;
        loop {
            if self.at.level as usize == self.problem.completes.len() {
                return Ok(Some(Found::Linearization(std::mem::take(&mut self.longest))));
            }
            let link = self.links[self.at.link as usize];
            if link.arrival <= self.at.level {
                if self.work() >= until {
                    return Ok(None);
                }
                self.try_next(link)?;
            } else if self.stack.is_empty() {
                return Ok(Some(Found::Nothing {
                    level: self.best.0,
                    longest: std::mem::take(&mut self.longest),
                }));
            } else {
                self.undo();
            }
        }
    }
}

/// Returns the list of all operations, after [`HEAD`].
fn links(problem: &Problem) -> Vec<Link> {
    let link = |taken, member, arrival| Link { taken, member, arrival, previous: HEAD, next: HEAD };
    let mut links = vec![link(Taken::Entry(0), 0, u32::MAX)];
    let mut crashed = problem.crashed_in_order().into_iter().peekable();
    for level in 0..problem.completes.len() {
        let end = problem.arrivals[level + 1];
        for entry in problem.arrivals[level]..=end {
            while let Some(one) =
                crashed.next_if(|one| (one.arrival, one.entries_before) <= (level as u32, entry))
            {
                links.push(link(Taken::Crashed(one.group), one.member, one.arrival));
            }
            if entry < end {
                links.push(link(Taken::Entry(entry), 0, level as u32));
            }
        }
    }
    let length = links.len() as u32;
    for (position, link) in (0..).zip(&mut links) {
        (link.previous, link.next) = ((position + length - 1) % length, (position + 1) % length);
    }
    links
}
