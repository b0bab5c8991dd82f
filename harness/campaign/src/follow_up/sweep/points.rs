//! Lists the points of a sweep, from the messages of two executions without faults. A *point* is
//! one fault, before or after one message.
//!
//! Any message may be a write, so each gets the same faults. What it seems to do decides only how
//! soon they are tried.

use std::collections::{BTreeMap, BTreeSet};

use labrys_faults::types::SweepAction::{self, Cut, Delay, Kill, Stall};
use labrys_faults::types::{MessagePoint, SweepPoint};
use labrys_host::CLIENTS;
use labrys_simulator::message::{ANY_WORDS, Intent, Message, SAME_MESSAGE_NS, matches};
use labrys_sort::{InsertAll as _, SharedSort as _};

/// A message that is sent more often than this is assumed to be in a loop, whose further iterations
/// would only lengthen the sweep.
const MAX_REPEATS: u32 = 20;

/// When two messages are equivalent, so that only the first gets a fault.
#[derive(Clone, Copy)]
enum Same {
    /// They pass between the same roles.
    Link,
    /// They have the same name.
    Name,
    /// They have the same name and the same [path](Site::path). `COMMIT` after `INSERT orders`
    /// differs from `COMMIT` after `UPDATE accounts`.
    Path,
    /// Never, but at most [`MAX_REPEATS`] with the same name get a fault.
    Never,
}

/// A fault, and the messages that get it.
struct Rule {
    /// Whether it is for requests. Otherwise it is for replies, and for what a server sends
    /// unasked, such as a job.
    is_request: bool,
    action: SweepAction,
    is_after: bool,
    same: Same,
}

/// The rules of each action, in the order in which they are tried. Each comment names the bugs that
/// the rules below it look for.
const RULES: [Rule; 12] = [
    // Work that is half done.
    Rule { is_request: true, action: Kill, is_after: true, same: Same::Path },
    // A job that was taken, but not begun.
    Rule { is_request: true, action: Kill, is_after: false, same: Same::Name },
    // An acknowledgement that comes too early, or never.
    Rule { is_request: false, action: Kill, is_after: true, same: Same::Name },
    Rule { is_request: false, action: Kill, is_after: false, same: Same::Link },
    // A repeated statement, which may be all of a deposit but half of a transfer.
    Rule { is_request: true, action: Kill, is_after: true, same: Same::Never },
    // A write that is based on a stale read. This needs a concurrent writer, started by some
    // earlier request.
    Rule { is_request: true, action: Delay, is_after: false, same: Same::Path },
    // A retry of a write that succeeded, or a swallowed error.
    Rule { is_request: true, action: Cut, is_after: true, same: Same::Name },
    Rule { is_request: false, action: Cut, is_after: false, same: Same::Name },
    Rule { is_request: true, action: Cut, is_after: false, same: Same::Name },
    Rule { is_request: true, action: Cut, is_after: true, same: Same::Path },
    // A lease that expires under its holder, and a caller that gives up.
    Rule { is_request: true, action: Stall, is_after: false, same: Same::Name },
    Rule { is_request: false, action: Stall, is_after: false, same: Same::Name },
];

/// How soon the faults at a message are tried.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Promise {
    /// Its server has written to a file before it replied, or its words suggest a write.
    Write,
    /// Its words suggest a read or a handshake.
    Other,
    /// It also flows while no driver runs.
    Poll,
}

/// A message at which faults are tried.
struct Site<'a> {
    message: &'a Message,
    /// The name by which a fault matches the message.
    name: String,
    /// Number of earlier matching messages, which the fault must skip.
    skipped: u32,
    /// Whether the server has written to a file between the request and the reply.
    is_stored: bool,
    is_poll: bool,
    /// The sender's previous request, and its last two that were stored. Polls do not count.
    path: [String; 3],
}

impl Site<'_> {
    fn identity(&self, same: Same) -> (Vec<&String>, bool) {
        match same {
            Same::Link => (vec![&self.message.sender, &self.message.receiver], false),
            Same::Name | Same::Never => (vec![&self.name], self.is_stored),
            Same::Path => (self.path.iter().chain([&self.name]).collect(), self.is_stored),
        }
    }

    fn intent(&self) -> Intent {
        Intent::of(self.message.request.as_ref().unwrap_or(&self.message.kind))
    }

    fn promise(&self) -> Promise {
        if self.is_poll {
            Promise::Poll
        } else if self.is_stored || self.intent() < Intent::Read {
            Promise::Write
        } else {
            Promise::Other
        }
    }
}

/// Returns the points of the `second` execution, the most promising first. The `first` shows which
/// words are only data, and `idle` has what flowed between the two. O(messages × kinds).
pub(super) fn points(first: &[Message], idle: &[Message], second: &[Message]) -> Vec<SweepPoint> {
    let sites = sites(first, idle, second);
    let mut points = Vec::new();
    for (rank, Rule { is_request, action, is_after, same }) in RULES.into_iter().enumerate() {
        let mut seen = BTreeSet::new();
        for site in sites.iter().filter(|site| site.message.is_request == is_request) {
            // Losing a reply is the same as a cut after its request, but the driver's own requests
            // get no faults.
            let is_tried_at_request =
                action == Cut && site.message.request.is_some() && site.message.receiver != CLIENTS;
            let is_distinct = matches!(same, Same::Never) && site.skipped < MAX_REPEATS;
            if !is_tried_at_request && (seen.insert(site.identity(same)) || is_distinct) {
                let at =
                    MessagePoint { is_after, message: site.name.clone(), skipped: site.skipped };
                let order = (rank, !site.is_stored, site.intent());
                points.push((site.promise(), order, SweepPoint { action, at }));
            }
        }
    }
    points.shared_sort_by_key(|(promise, order, _)| (*promise, *order));
    let mut listed = BTreeSet::new();
    points.retain(|(.., point)| listed.insert(point.to_string()));
    // The actions take turns.
    let mut turns: BTreeMap<_, u32> = BTreeMap::new();
    let mut ordered = Vec::new();
    for (promise, _, point) in points {
        let turn = turns.entry((promise, point.action)).or_default();
        *turn += 1;
        ordered.push(((promise, *turn), point));
    }
    ordered.shared_sort_by_key(|(order, _)| *order);
    ordered.into_iter().map(|(_, point)| point).collect()
}

fn sites<'a>(first: &[Message], idle: &[Message], second: &'a [Message]) -> Vec<Site<'a>> {
    let names = stable_names(first, second);
    // The `COMMIT` of a job is not that of an empty poll.
    let polls: BTreeSet<_> = idle.iter().map(Message::full_name).zip(are_stored(idle)).collect();
    let mut variants: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for message in second {
        variants.entry(message.name()).or_default().insert(message.full_name());
    }
    let mut last_on = BTreeMap::new();
    let mut paths: BTreeMap<&str, [String; 3]> = BTreeMap::new();
    let mut counts: BTreeMap<[String; 3], u32> = BTreeMap::new();
    let mut sites = Vec::new();
    for (message, is_stored) in second.iter().zip(are_stored(second)) {
        // Name a reply's own words only if they differ among the replies to its request.
        let is_enough = variants[&message.name()].len() == 1;
        let name = if is_enough { message.name() } else { message.full_name() };
        let name = names[&name].clone();
        let earlier = counts.iter().filter(|(all, _)| all.iter().any(|one| matches(&name, one)));
        let skipped = earlier.map(|(_, count)| count).sum();
        *counts.entry(message.names()).or_default() += 1;
        let previous = last_on.insert(message.connection, message);
        let is_rest_of_reply = previous.is_some_and(|previous| {
            let is_soon = message.time_ns - previous.time_ns < SAME_MESSAGE_NS;
            is_soon && !previous.is_request && !message.is_request
        });
        if message.sender == CLIENTS || is_rest_of_reply {
            continue;
        }
        let is_poll = polls.contains(&(message.full_name(), is_stored));
        let path = paths.entry(&message.sender).or_default();
        sites.push(Site {
            message,
            name: name.clone(),
            skipped,
            is_stored,
            is_poll,
            path: path.clone(),
        });
        // A worker polls whenever it is idle, so that says nothing about what it is doing.
        if message.is_request && !is_poll {
            if is_stored {
                path[2] = std::mem::replace(&mut path[1], name.clone());
            }
            path[0] = name;
        }
    }
    sites
}

/// Returns [`Site::is_stored`] for each message.
fn are_stored(messages: &[Message]) -> Vec<bool> {
    let mut are_stored = vec![false; messages.len()];
    let mut unanswered: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (position, message) in messages.iter().enumerate() {
        let requests = unanswered.entry(message.connection).or_default();
        if message.is_request {
            requests.push(position);
            continue;
        }
        for request in requests.drain(..) {
            are_stored[request] = message.disk_writes > messages[request].disk_writes;
            are_stored[position] |= are_stored[request];
        }
    }
    are_stored
}

/// Maps each message name in the `second` execution to the text that a fault should match. Words
/// that differ from a similar name in the `first` are data, such as a random ID, and will not
/// recur.
fn stable_names(first: &[Message], second: &[Message]) -> BTreeMap<String, String> {
    /// Number of words in the prefix `app to db:`.
    const WORDS_OF_ROLES: usize = 3;
    let [before, now] = [first, second]
        .map(|messages| messages.iter().flat_map(Message::names).collect::<BTreeSet<_>>());
    let gone: Vec<_> = before.difference(&now).collect();
    let stable = |name: &String| {
        let shared_words = |other: &&String| {
            name.split(' ').zip(other.split(' ')).take_while(|(a, b)| a == b).count()
        };
        let fixed_words = WORDS_OF_ROLES + if name.contains(": reply to ") { 2 } else { 0 };
        match gone.iter().map(shared_words).max() {
            Some(words) if words > fixed_words && !before.contains(name) => {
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

    /// Returns the requests of `app` to `db` with their replies, a second apart. `db` writes to its
    /// disk for a kind that ends with `!`.
    fn conversation(kinds: &[&str]) -> Vec<Message> {
        let mut messages = Vec::new();
        let mut disk_writes = 0;
        for (second, kind) in (0..).zip(kinds) {
            let request = Message {
                sender: "app".to_owned(),
                receiver: "db".to_owned(),
                kind: kind.replace('!', ""),
                request: None,
                connection: ["10.0.0.1:1".parse().unwrap(); 2],
                is_request: true,
                time_ns: second * 1_000_000_000,
                disk_writes,
            };
            disk_writes += u64::from(kind.ends_with('!'));
            let reply = Message {
                sender: request.receiver.clone(),
                receiver: request.sender.clone(),
                kind: "4 bytes".to_owned(),
                request: Some(request.kind.clone()),
                is_request: false,
                disk_writes,
                ..request.clone()
            };
            messages.extend([request, reply]);
        }
        messages
    }

    fn listed(first: &[&str], idle: &[&str], second: &[&str]) -> Vec<String> {
        let [first, idle, second] = [first, idle, second].map(conversation);
        points(&first, &idle, &second).iter().map(SweepPoint::to_string).collect()
    }

    fn kills_after(first: &[&str], idle: &[&str], second: &[&str]) -> Vec<String> {
        let all = listed(first, idle, second).into_iter();
        all.filter_map(|point| Some(point.strip_prefix("kill after app to db: ")?.to_owned()))
            .collect()
    }

    #[test]
    fn what_is_stored_comes_first_and_polls_come_last() {
        let kinds = ["SET beat!", "PING", "SELECT orders", "charge", "INSERT orders", "SET names!"];
        assert_eq!(
            kills_after(&kinds, &["SET beat!"], &kinds),
            ["SET names", "INSERT orders", "charge", "SELECT orders", "PING", "SET beat"]
        );
    }

    #[test]
    fn the_actions_take_turns_and_a_reply_is_named_after_its_request() {
        let kinds = ["INCR visits!", "SET cart!"];
        let all = listed(&kinds, &[], &kinds);
        let actions: Vec<_> = all.iter().filter_map(|point| point.split(' ').next()).collect();
        assert_eq!(actions[..8], ["kill", "delay", "cut", "stall"].repeat(2));
        assert!(all.contains(&"stall before db to app: reply to SET cart".to_owned()), "{all:?}");
    }

    /// Tries all conversations of four requests, with and without a disk and a poll.
    #[test]
    fn other_words_give_the_same_points() {
        const PLAIN: [&str; 3] = ["INSERT alpha", "INSERT beta", "INSERT gamma"];
        let others = [["PING", "SET NAMES", "SELECT orders"], ["BRPOP jobs", "5 bytes", "BEGIN"]];
        for case in 0..3_usize.pow(4) * 4 {
            let points_with = |words: [&str; 3]| {
                let stored = words[0].to_owned() + if case % 2 == 0 { "!" } else { "" };
                let kinds = [&*stored, words[1], words[2]];
                let kinds = [0, 1, 2, 3].map(|place| kinds[case / 4 / 3_usize.pow(place) % 3]);
                let idle = &words[1..=case / 2 % 2 + 1][1..];
                let rename = |point: String| {
                    let pairs = words.iter().zip(PLAIN);
                    pairs.fold(point, |point, (word, plain)| point.replace(word, plain))
                };
                listed(&kinds, idle, &kinds).into_iter().map(rename).collect::<BTreeSet<_>>()
            };
            for words in others {
                assert_eq!(points_with(words), points_with(PLAIN), "case {case}");
            }
        }
    }

    #[test]
    fn each_write_is_tried_and_mere_repetitions_come_last() {
        let kinds =
            ["UPDATE stock", "COMMIT", "UPDATE stock", "COMMIT", "UPDATE stock", "DEL cart"];
        assert_eq!(
            kills_after(&kinds, &[], &kinds),
            [
                "UPDATE stock",
                "COMMIT",
                "UPDATE stock #2",
                "DEL cart",
                "COMMIT #2",
                "UPDATE stock #3"
            ]
        );
    }

    #[test]
    fn each_transaction_loses_its_acknowledgement_although_polls_commit_too() {
        let poll = ["SELECT jobs", "COMMIT"];
        let jobs = ["INSERT a", "INSERT b", "INSERT c", "INSERT d"].map(|write| [write, "COMMIT!"]);
        let kinds = [&poll[..], jobs.as_flattened()].concat();
        let all = listed(&kinds, &poll, &kinds);
        let cuts = all.iter().filter_map(|point| point.strip_prefix("cut after app to db: COMMIT"));
        assert_eq!(cuts.collect::<Vec<_>>(), [" #2", " #3", " #4", " #5", ""]);
    }

    #[test]
    fn words_that_change_are_data() {
        assert_eq!(
            kills_after(&["SET cart all", "SET cart qxz"], &[], &["SET cart all", "SET cart wvu"]),
            ["SET cart all", "SET cart … #2"]
        );
    }
}
