//! [`Messages`]: the kinds of messages that roles send to each other over TCP, and the [traps](Trap) that are armed at them.
//!
//! No protocol is known here. A message is what one call writes, and its kind is its first few words, or else its size.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::path::PathBuf;

use super::clock::SECOND;
use super::sys::Tid;
use crate::control::{Trap, TrapAction};

/// A message is known by so many words among its first bytes.
const WORDS: usize = 4;
const FIRST_BYTES: usize = 200;

const DATES: &str = "Mon Tue Wed Thu Fri Sat Sun Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec";

/// Up to this size, messages without words are of one kind only if they are equally long.
const SHORT_BYTES: usize = 64;

/// Bounds the memory if the data looks like words.
const MOST_KINDS: usize = 10_000;

#[derive(Default)]
pub struct Messages {
    /// The role and the log of each address.
    roles: BTreeMap<Ipv4Addr, (String, Option<PathBuf>)>,
    /// A kind is logged only once it recurs, since random bytes sometimes form a word.
    seen: BTreeSet<String>,
    /// When each machine last logged a kind.
    logged_ns: BTreeMap<(Ipv4Addr, String), i64>,
    pub traps: Vec<Trap>,
    /// The daemon that each trap has hit, and how.
    pub fired: BTreeMap<String, (Tid, TrapAction)>,
}

impl Messages {
    pub fn add_role(&mut self, address: Ipv4Addr, role: String, log: Option<PathBuf>) {
        self.roles.insert(address, (role, log));
    }

    /// Logs a message, and returns the traps for its kind.
    pub fn note(&mut self, from: Ipv4Addr, to: Ipv4Addr, bytes: &[u8], now_ns: i64) -> io::Result<Vec<Trap>> {
        let (Some((sender, Some(log))), Some((receiver, _))) = (self.roles.get(&from), self.roles.get(&to))
        else {
            return Ok(Vec::new());
        };
        if sender == receiver {
            return Ok(Vec::new());
        }
        if self.seen.len() >= MOST_KINDS {
            self.seen.clear();
            self.logged_ns.clear();
        }
        let message = format!("{sender} to {receiver}: {}", kind_of(bytes));
        if !self.seen.insert(message.clone()) {
            let logged_ns = self.logged_ns.entry((from, message.clone())).or_insert(now_ns - SECOND);
            if now_ns - *logged_ns >= SECOND {
                *logged_ns = now_ns;
                writeln!(File::options().append(true).open(log)?, "{message}")?;
            }
        }
        Ok(self.traps.iter().filter(|trap| trap.message == message).cloned().collect())
    }
}

/// Returns what stays the same when a message recurs with other data.
fn kind_of(bytes: &[u8]) -> String {
    let is_separator = |byte: &u8| !byte.is_ascii_graphic() || b"/\"'`,:;(){}[]?&$.".contains(byte);
    let is_word = |token: &&[u8]| {
        DATES.split(' ').all(|date| date.as_bytes() != *token)
            && token.iter().filter(|byte| byte.is_ascii_alphabetic()).count() >= 3
            && token.iter().all(|byte| byte.is_ascii_alphabetic() || b"_+".contains(byte))
    };
    let mut tokens = bytes[..bytes.len().min(FIRST_BYTES)].split(is_separator);
    if bytes.len() > FIRST_BYTES {
        // It may be only the start of a word.
        tokens.next_back();
    }
    let words = Vec::from_iter(tokens.filter(is_word).take(WORDS).map(String::from_utf8_lossy));
    if !words.is_empty() {
        words.join(" ")
    } else if bytes.len() <= SHORT_BYTES {
        format!("{} bytes", bytes.len())
    } else {
        format!("up to {} bytes", bytes.len().next_power_of_two())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_leaves_out_the_data() {
        let kinds: [(&[u8], &str); 6] = [
            (b"Q\0\0\0\x0bCOMMIT\0", "COMMIT"),
            (b"PUT /orders/9f3c-ab HTTP/1.1\r\nHost: 10.0.0.1\r\nAccept: x", "PUT orders HTTP Host"),
            (b"*3\r\n$5\r\nLPUSH\r\n$4\r\njobs\r\n$5\r\njob17\r\n", "LPUSH jobs"),
            (b"PUB $KV.done.2216 1\r\n", "PUB done"),
            (&[1; 21], "21 bytes"),
            (&[1; 300], "up to 512 bytes"),
        ];
        for (message, kind) in kinds {
            assert_eq!(kind_of(message), kind);
        }
    }
}
