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
use crate::message::{
    Message, REQUEST_MARK, SAME_MESSAGE_NS, has_words, http_method, kind_of, matches,
};

/// The number of kinds at which the tables are cleared. It bounds memory if payloads look like
/// words, so that each message is of a new kind.
const MAX_KINDS: usize = 10_000;

#[derive(Default)]
pub struct Messages {
    /// The role and the log of each address.
    pub roles: FxHashMap<Ipv4Addr, (String, Option<PathBuf>)>,
    /// A kind is logged only once it recurs, since random bytes sometimes form a word.
    seen: BTreeSet<String>,
    /// When each machine last logged a kind.
    logged_ns: FxHashMap<(Ipv4Addr, String), i64>,
    /// The kind and the time of each connection's request that has had no reply yet.
    unanswered: FxHashMap<[SocketAddrV4; 2], (String, i64)>,
    /// See [`Message::disk_writes`].
    disk_writes: FxHashMap<Ipv4Addr, u64>,
    pub journal: Option<PathBuf>,
    pub traps: Vec<Trap>,
    /// The daemon that each trap has hit, and how.
    pub fired: BTreeMap<String, (Tid, TrapAction)>,
}

impl Messages {
    pub fn note_disk_write(&mut self, machine: Ipv4Addr) {
        *self.disk_writes.entry(machine).or_default() += 1;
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
        let connection = if is_request { [from, to] } else { [to, from] };
        let kind = kind_of(bytes);
        let mut request = None;
        let mut begins_request = false;
        if is_request {
            // The first part that has words stands for the whole request.
            let is_later_part = self.unanswered.get(&connection).is_some_and(|(first, sent_ns)| {
                has_words(first) && now_ns - sent_ns < SAME_MESSAGE_NS
            });
            begins_request = !is_later_part;
            if begins_request {
                self.unanswered.insert(connection, (kind.clone(), now_ns));
            }
        } else {
            request = self.unanswered.remove(&connection).map(|(kind, _)| kind);
        }
        let message = Message {
            sender: sender.clone(),
            receiver: receiver.clone(),
            kind,
            request,
            connection,
            is_request,
            is_http: is_request && http_method(bytes).is_some(),
            time_ns: now_ns,
            disk_writes: self.disk_writes.get(connection[1].ip()).copied().unwrap_or(0),
        };
        if let Some(journal) = &self.journal {
            writeln!(
                File::options().append(true).open(journal)?,
                "{}",
                serde_json::to_string(&message)?
            )?;
        }
        let Some(log) = log else { return Ok(Vec::new()) };
        if self.seen.len() >= MAX_KINDS || self.unanswered.len() >= MAX_KINDS {
            self.unanswered.clear();
            self.seen.clear();
            self.logged_ns.clear();
        }
        let names = message.names();
        let message = &names[0];
        if !self.seen.insert(message.clone()) {
            let logged_ns =
                self.logged_ns.entry((*from.ip(), message.clone())).or_insert(now_ns - SECOND);
            if now_ns - *logged_ns >= SECOND {
                *logged_ns = now_ns;
                let mark = if begins_request { REQUEST_MARK } else { "" };
                writeln!(File::options().append(true).open(log)?, "{message}{mark}")?;
            }
        }
        let mut reached = Vec::new();
        let is_for_it = |trap: &&mut Trap| names.iter().any(|name| matches(&trap.message, name));
        for trap in self.traps.iter_mut().filter(is_for_it) {
            match trap.skipped.checked_sub(1) {
                Some(rest) => trap.skipped = rest,
                None => reached.push(trap.clone()),
            }
        }
        Ok(reached)
    }
}
