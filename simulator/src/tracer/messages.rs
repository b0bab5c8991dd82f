//! [`Messages`]: the kinds of messages that roles send to each other over TCP, and the
//! [traps](Trap) that are armed at them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;

use rustc_hash::FxHashMap;

use super::clock::SECOND;
use super::sys::Tid;
use crate::control::{Trap, TrapAction};
use crate::message::{Message, kind_of, matches};

/// The number of kinds at which the tables are cleared. It bounds memory if payloads look like
/// words, so that each message is of a new kind.
const MAX_KINDS: usize = 10_000;

#[derive(Default)]
pub struct Messages {
    /// The role and the log of each address.
    roles: FxHashMap<Ipv4Addr, (String, Option<PathBuf>)>,
    /// A kind is logged only once it recurs, since random bytes sometimes form a word.
    seen: BTreeSet<String>,
    /// When each machine last logged a kind.
    logged_ns: FxHashMap<(Ipv4Addr, String), i64>,
    pub journal: Option<PathBuf>,
    pub traps: Vec<Trap>,
    /// The daemon that each trap has hit, and how.
    pub fired: BTreeMap<String, (Tid, TrapAction)>,
}

impl Messages {
    pub fn add_role(&mut self, address: Ipv4Addr, role: String, log: Option<PathBuf>) {
        self.roles.insert(address, (role, log));
    }

    /// Logs a message, and returns the traps that it reaches.
    pub fn note(
        &mut self,
        [from, to]: [SocketAddrV4; 2],
        is_request: bool,
        bytes: &[u8],
        now_ns: i64,
    ) -> io::Result<Vec<Trap>> {
        let (Some((sender, log)), Some((receiver, _))) =
            (self.roles.get(from.ip()), self.roles.get(to.ip()))
        else {
            return Ok(Vec::new());
        };
        if sender == receiver {
            return Ok(Vec::new());
        }
        let message = Message {
            sender: sender.clone(),
            receiver: receiver.clone(),
            kind: kind_of(bytes),
            bytes: bytes.len(),
            connection: if is_request { [from, to] } else { [to, from] },
            is_request,
            time_ns: now_ns,
        };
        if let Some(journal) = &self.journal {
            writeln!(
                File::options().append(true).open(journal)?,
                "{}",
                serde_json::to_string(&message)?
            )?;
        }
        let Some(log) = log else { return Ok(Vec::new()) };
        if self.seen.len() >= MAX_KINDS {
            self.seen.clear();
            self.logged_ns.clear();
        }
        let message = message.name();
        if !self.seen.insert(message.clone()) {
            let logged_ns =
                self.logged_ns.entry((*from.ip(), message.clone())).or_insert(now_ns - SECOND);
            if now_ns - *logged_ns >= SECOND {
                *logged_ns = now_ns;
                writeln!(File::options().append(true).open(log)?, "{message}")?;
            }
        }
        let mut reached = Vec::new();
        for trap in self.traps.iter_mut().filter(|trap| matches(&trap.message, &message)) {
            match trap.skipped.checked_sub(1) {
                Some(rest) => trap.skipped = rest,
                None => reached.push(trap.clone()),
            }
        }
        Ok(reached)
    }
}
