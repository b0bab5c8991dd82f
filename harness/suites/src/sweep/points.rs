//! Lists the points of a sweep, from the messages of two executions without faults. A *point* is
//! one fault, before or after one message.
//!
//! Equivalent points are left out. For example, losing a reply is the same as cutting the
//! connection after its request, and killing a sender at a read is the same as killing it before
//! its next write.

use std::collections::{BTreeMap, BTreeSet};

use labrys_faults::types::SweepAction::{self, Cut, Delay, Kill, Stall};
use labrys_faults::types::{MessagePoint, SweepPoint};
use labrys_host::CLIENTS;
use labrys_simulator::message::{ANY_WORDS, Intent, Message, matches};
use labrys_sort::{InsertAll as _, SharedSort as _};

/// Up to this size, a request without words is taken for a length, a greeting, a heartbeat or a
/// goodbye. AMQP's heartbeat has eight bytes.
const MAX_FRAMING_BYTES: usize = 8;

/// A message within this time of a reply counts as its second part, such as the body after a
/// header. A longer time would merge separate messages.
const SAME_REPLY_NS: i64 = 1_000_000;

/// A write that is sent more often than this is assumed to be in a loop, whose further iterations
/// would only lengthen the sweep.
const MAX_REPEATS: u32 = 20;

/// The purpose of a message.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    /// A request that may change data.
    Write,
    /// The reply to a write, or an unsolicited message such as the delivery of a job.
    Acknowledgement,
    Read,
    Result,
}

/// When two messages are equivalent, so that only the first gets a fault.
#[derive(Clone, Copy)]
enum Same {
    /// They pass between the same roles.
    Link,
    /// They have the same name.
    Name,
    /// They have the same name and, if that is generic, follow the same write. `COMMIT` after
    /// `INSERT orders` differs from `COMMIT` after `UPDATE accounts`.
    Step,
    /// They have the same name and follow the same two writes of their sender.
    Path,
    /// Never, but at most [`MAX_REPEATS`] with the same name get a fault.
    Never,
}

/// A fault, and the messages that get it.
struct Rule {
    part: Part,
    action: SweepAction,
    is_after: bool,
    same: Same,
}

/// The rules, in the order in which they are tried. Each comment names the bugs that the rules
/// below it look for.
const RULES: [Rule; 13] = [
    // Work that is half done.
    Rule { part: Part::Write, action: Kill, is_after: true, same: Same::Step },
    // A write that is based on a stale read. This needs a concurrent writer, started by some
    // earlier request.
    Rule { part: Part::Write, action: Delay, is_after: false, same: Same::Path },
    // A job that was taken, but not begun.
    Rule { part: Part::Write, action: Kill, is_after: false, same: Same::Name },
    // A retry of a write that succeeded, or a swallowed error.
    Rule { part: Part::Write, action: Cut, is_after: true, same: Same::Step },
    Rule { part: Part::Write, action: Cut, is_after: false, same: Same::Name },
    // An acknowledgement that is lost, or comes too early.
    Rule { part: Part::Acknowledgement, action: Cut, is_after: false, same: Same::Step },
    Rule { part: Part::Acknowledgement, action: Kill, is_after: true, same: Same::Step },
    // Half-done work at a repeated statement, which may be harmless in a deposit but half of a
    // transfer.
    Rule { part: Part::Write, action: Kill, is_after: true, same: Same::Never },
    Rule { part: Part::Write, action: Cut, is_after: true, same: Same::Path },
    // A lease that expires under its holder, and a caller that gives up.
    Rule { part: Part::Write, action: Stall, is_after: false, same: Same::Name },
    Rule { part: Part::Acknowledgement, action: Stall, is_after: false, same: Same::Step },
    // An error that is taken for an empty result. And `SELECT` can call a function that writes.
    Rule { part: Part::Read, action: Cut, is_after: true, same: Same::Name },
    Rule { part: Part::Result, action: Kill, is_after: false, same: Same::Link },
];

/// Number of leading rules that are first applied to the writes that several roles make, because
/// those have more ways to go wrong.
const PRIORITY_RULES: usize = 2;

/// A message at which faults are worth trying.
struct Site<'a> {
    message: &'a Message,
    /// The name by which a fault matches the message.
    name: String,
    /// Number of earlier matching messages, which the fault must skip.
    skipped: u32,
    part: Part,
    intent: Intent,
    /// For a write, its sender's two previous writes, the latest first.
    path: [String; 2],
    /// For a reply, the name of its request.
    request: Option<String>,
}

impl Site<'_> {
    fn identity(&self, same: Same) -> [&str; 3] {
        let says_little = self.intent == Intent::Unknown || !self.message.kind.contains(' ');
        match (same, &self.request) {
            (Same::Link, _) => [&self.message.sender, &self.message.receiver, ""],
            (Same::Step, Some(request)) => [&self.name, request, ""],
            (Same::Step, None) if says_little => [&self.name, &self.path[0], ""],
            (Same::Name | Same::Step | Same::Never, _) => [&self.name, "", ""],
            (Same::Path, _) => [&self.name, &self.path[0], &self.path[1]],
        }
    }
}

/// Returns the points of the `second` execution, the most promising first. The `first` shows which
/// words are only data, and has set up the connections. O(messages × kinds).
pub(super) fn points(first: &[Message], second: &[Message]) -> Vec<SweepPoint> {
    let sites = sites(first, second);
    let mut senders: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for message in second.iter().filter(|message| message.is_request) {
        senders.entry(&message.kind).or_default().insert(&message.sender);
    }
    let mut points = Vec::new();
    for (rank, Rule { part, action, is_after, same }) in RULES.into_iter().enumerate() {
        let mut seen = BTreeSet::new();
        for site in sites.iter().filter(|site| site.part == part) {
            // The tests' own requests get no faults.
            let is_tried_at_request =
                action == Cut && site.request.is_some() && site.message.receiver != CLIENTS;
            let is_distinct =
                matches!(same, Same::Never) && site.skipped < MAX_REPEATS && !is_poll(site.message);
            if !is_tried_at_request && (seen.insert(site.identity(same)) || is_distinct) {
                let kind = &*site.message.kind;
                let is_urgent =
                    rank < PRIORITY_RULES && kind.contains(' ') && senders[kind].len() > 1;
                let at =
                    MessagePoint { is_after, message: site.name.clone(), skipped: site.skipped };
                points.push(((!is_urgent, rank, site.intent), SweepPoint { action, at }));
            }
        }
    }
    points.shared_sort_by_key(|(order, _)| *order);
    let mut listed = BTreeSet::new();
    points
        .into_iter()
        .map(|(_, point)| point)
        .filter(|point| listed.insert(point.to_string()))
        .collect()
}

fn sites<'a>(first: &'a [Message], second: &'a [Message]) -> Vec<Site<'a>> {
    let names = stable_names(first, second);
    let wordy_links: BTreeSet<_> = second
        .iter()
        .filter(|message| !is_framing(message))
        .map(|message| (&message.sender, &message.receiver))
        .collect();
    let intent_of = |message: &Message| {
        let is_framing =
            is_framing(message) && wordy_links.contains(&(&message.sender, &message.receiver));
        if is_framing { Intent::Housekeeping } else { Intent::of(&message.kind) }
    };
    let mut last_on: BTreeMap<_, _> =
        first.iter().map(|message| (message.connection, message)).insert_all();
    let mut writes_of: BTreeMap<&str, [String; 2]> = BTreeMap::new();
    let mut counts: BTreeMap<String, u32> = BTreeMap::new();
    let mut sites = Vec::new();
    for message in second {
        let name = names[&message.name()].clone();
        let skipped =
            counts.iter().filter(|(other, _)| matches(&name, other)).map(|(_, count)| count).sum();
        *counts.entry(message.name()).or_default() += 1;
        let previous = last_on.get(&message.connection).copied();
        let is_second_part = previous.is_some_and(|previous| {
            previous.is_request == message.is_request
                && message.time_ns - previous.time_ns < SAME_REPLY_NS
        });
        // A reply is classified by the verb of its request, not by the body.
        if !is_second_part
            || previous.is_some_and(|previous| intent_of(message) < intent_of(previous))
        {
            last_on.insert(message.connection, message);
        }
        let intent = match previous {
            _ if message.is_request => intent_of(message),
            Some(request) if request.is_request => intent_of(request),
            Some(_) if is_second_part => continue,
            Some(_) | None => intent_of(message),
        };
        let part = match (intent, message.is_request) {
            _ if message.sender == CLIENTS => continue,
            (Intent::Housekeeping, _) => continue,
            (Intent::Write | Intent::Unknown, true) => Part::Write,
            (Intent::Write | Intent::Unknown, false) => Part::Acknowledgement,
            (Intent::Read, true) => Part::Read,
            (Intent::Read, false) => Part::Result,
        };
        let mut path = <[String; 2]>::default();
        // A worker asks for jobs whenever it is idle, so that says nothing about what it is doing.
        if part == Part::Write && !is_poll(message) {
            let writes = writes_of.entry(&message.sender).or_default();
            path = std::mem::replace(writes, [name.clone(), writes[0].clone()]);
        }
        let request = previous
            .filter(|previous| previous.is_request && !message.is_request)
            .map(Message::name);
        let request = request.map(|name| names.get(&name).cloned().unwrap_or(name));
        sites.push(Site { message, name, skipped, part, intent, path, request });
    }
    sites
}

fn is_poll(message: &Message) -> bool {
    const VERBS: [&str; 6] = ["BRPOP", "BLPOP", "BLMOVE", "BRPOPLPUSH", "BZPOPMIN", "XREADGROUP"];
    message
        .kind
        .split(' ')
        .take(1)
        .any(|word| VERBS.iter().any(|verb| verb.eq_ignore_ascii_case(word)))
}

fn is_framing(message: &Message) -> bool {
    message.bytes <= MAX_FRAMING_BYTES && message.kind.starts_with(char::is_numeric)
}

/// Maps each message name in the `second` execution to the text that a fault should match. Words
/// that differ from a similar name in the `first` are data, such as a random ID, and will not
/// recur.
fn stable_names(first: &[Message], second: &[Message]) -> BTreeMap<String, String> {
    /// Number of words in the prefix `app to db:`.
    const WORDS_OF_ROLES: usize = 3;
    let [before, now] =
        [first, second].map(|messages| messages.iter().map(Message::name).collect::<BTreeSet<_>>());
    let gone: Vec<_> = before.difference(&now).collect();
    let stable = |name: &String| {
        let shared_words = |other: &&String| {
            name.split(' ').zip(other.split(' ')).take_while(|(a, b)| a == b).count()
        };
        match gone.iter().map(shared_words).max() {
            Some(words) if words > WORDS_OF_ROLES && !before.contains(name) => {
                name.split(' ').take(words).collect::<Vec<_>>().join(" ") + ANY_WORDS
            }
            Some(_) | None => name.clone(),
        }
    };
    now.iter().map(|name| (name.clone(), stable(name))).insert_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns messages between `app` and `db`, a second apart. A kind that begins with `<` is a
    /// reply.
    fn conversation(kinds: &[&str]) -> Vec<Message> {
        let message = |(second, kind): (i64, &&str)| {
            let is_request = !kind.starts_with('<');
            let [sender, receiver] =
                if is_request { ["app", "db"] } else { ["db", "app"] }.map(String::from);
            let connection = ["10.0.0.1:1".parse().unwrap(); 2];
            Message {
                sender,
                receiver,
                kind: kind.replace('<', ""),
                bytes: 5,
                connection,
                is_request,
                time_ns: second * 1_000_000_000,
            }
        };
        (0..).zip(kinds).map(message).collect()
    }

    fn kills_after(first: &[&str], second: &[&str]) -> Vec<String> {
        let all = points(&conversation(first), &conversation(second)).into_iter();
        all.filter_map(|point| {
            Some(point.to_string().strip_prefix("kill after ")?.split_once(": ")?.1.to_owned())
        })
        .collect()
    }

    #[test]
    fn writes_come_first_and_housekeeping_is_left_out() {
        let kinds = [
            "5 bytes",
            "<ready",
            "PING",
            "<+PONG",
            "SELECT orders",
            "<rows",
            "charge",
            "INSERT orders",
            "<done",
            "<job",
        ];
        assert_eq!(kills_after(&kinds, &kinds), ["INSERT orders", "charge", "done", "job"]);
    }

    #[test]
    fn a_protocol_of_only_short_messages_has_points() {
        assert_eq!(kills_after(&["5 bytes"], &["5 bytes"]), ["5 bytes"]);
    }

    #[test]
    fn each_write_is_tried_and_mere_repetitions_come_last() {
        let kinds = ["INSERT orders", "COMMIT", "UPDATE stock", "COMMIT", "UPDATE stock", "COMMIT"];
        assert_eq!(
            kills_after(&kinds, &kinds),
            [
                "INSERT orders",
                "COMMIT",
                "UPDATE stock",
                "COMMIT #2",
                "UPDATE stock #2",
                "COMMIT #3"
            ]
        );
    }

    #[test]
    fn words_that_change_are_data() {
        assert_eq!(
            kills_after(&["SET cart all", "SET cart qxz"], &["SET cart all", "SET cart wvu"]),
            ["SET cart all", "SET cart … #2"]
        );
    }
}
