//! [`RacePoints`]: software breakpoints at which threads stall between their calls.
//!
//! The places come from the program's files: `functions` lists the functions, and `instructions` finds what may race in each. `fixed`
//! chooses among them for a lone command, and `sampled` for a server.

mod fixed;
mod functions;
mod instructions;
mod patches;
mod sampled;

use std::cell::RefCell;
use std::rc::Rc;

use labrys_seed::Seed;
use rand::Rng as _;
use rustix::io::Result;

use self::fixed::FixedPoints;
pub use self::functions::Modules;
use self::functions::{Code, Coverage};
pub use self::instructions::{SIGNATURE_BYTES, signature};
use self::patches::Patches;
use self::sampled::SampledPoints;
use super::memory::Address;
use super::random::Lots;
use super::sys::Tid;

/// Where the breakpoints of a process come from. Its forks inherit this.
#[derive(Clone)]
pub enum Places {
    /// It has not needed any yet.
    Unknown,
    /// Its files do not say enough, so it gets [surveys](super::slow_points).
    Surveyed,
    Listed(Rc<RefCell<RacePoints>>),
}

impl Places {
    /// Decides for the process of a stopped thread.
    pub fn find(tid: Tid, code: Code, is_lone_command: bool, seed: Seed) -> Places {
        let is_listed = match code.coverage {
            Coverage::Whole => true,
            // A survey cannot step through breakpoints, so a seed has one or the other.
            Coverage::OnlyLibraries => Lots(seed.fork("libraries")).random(),
            Coverage::Nothing => false,
        };
        if !is_listed || code.functions.is_empty() {
            return Places::Surveyed;
        }
        let mut patches = Patches::default();
        let choice = if is_lone_command {
            Choice::Fixed(FixedPoints::arm(tid, &code.functions, &mut patches, seed))
        } else {
            Choice::Sampled(SampledPoints::new(code, Lots(seed.fork_index(tid as u64))))
        };
        Places::Listed(Rc::new(RefCell::new(RacePoints { patches, choice })))
    }

    pub fn race_points(&self) -> Option<Rc<RefCell<RacePoints>>> {
        match self {
            Places::Listed(points) => Some(Rc::clone(points)),
            Places::Unknown | Places::Surveyed => None,
        }
    }
}

pub struct RacePoints {
    pub patches: Patches,
    choice: Choice,
}

enum Choice {
    Fixed(FixedPoints),
    Sampled(SampledPoints),
}

/// What a thread does at a point.
pub enum Passage {
    /// It waits for so many nanoseconds, and then hits the point again.
    Stall(i64),
    /// It executes the original instruction, after which the breakpoint must be set again.
    Step,
    /// The point is gone. The thread stalls before the instruction with this [`signature`], if its node can afford that.
    MayStall { code: u64 },
    /// It goes on, since the point is gone.
    Free,
}

impl RacePoints {
    /// Replaces the points that a server has used up.
    pub fn renew(&mut self, tid: Tid, now_ns: i64) {
        if let Choice::Sampled(points) = &mut self.choice {
            points.renew(tid, &mut self.patches, now_ns);
        }
    }

    /// Decides about a thread that has executed a breakpoint at `address`. Returns `None` if that is the program's own.
    pub fn hit(&mut self, tid: Tid, address: Address, now_ns: i64, random: Lots) -> Result<Option<Passage>> {
        if !self.patches.contains(address) {
            return Ok(None);
        }
        let passage = match &mut self.choice {
            Choice::Fixed(points) => points.hit(tid, address, now_ns, random),
            Choice::Sampled(points) => {
                let code = if points.hit(address) {
                    self.patches.read(tid, address, SIGNATURE_BYTES).ok()
                } else {
                    None
                };
                code.map_or(Passage::Free, |code| Passage::MayStall { code: signature(&code) })
            }
        };
        if !matches!(passage, Passage::Stall(_)) {
            self.patches.clear(tid, address)?;
        }
        Ok(Some(passage))
    }

    /// Returns whether a breakpoint that is none of the points may be a copy of one, because no file has that code.
    pub fn may_be_copy(tid: Tid, address: Address) -> bool {
        let has_address = |line: &str| {
            let mut bounds = line.split(['-', ' ']).map(|digits| u64::from_str_radix(digits, 16));
            matches!((bounds.next(), bounds.next()), (Some(Ok(start)), Some(Ok(end))) if (start..end).contains(&address))
        };
        let maps = std::fs::read_to_string(format!("/proc/{tid}/maps")).unwrap_or_default();
        maps.lines().any(|line| has_address(line) && (!line.contains('/') || line.contains("/memfd:")))
    }
}
