//! Lists the points of a sweep, from the messages of two executions without faults. A *point* is
//! one fault, before or after one message.
//!
//! Any message may be a write, so each gets the same faults. What it seems to do decides only how
//! soon they are tried.

use std::collections::{BTreeMap, BTreeSet};

use labrys_faults::types::SweepAction::{self, Close, Cut, Delay, Error, Kill, Late, Stall};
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
    /// They have the same name.
    Name,
    /// They have the same name and the same [path](Site::path). `COMMIT` after `INSERT orders`
    /// differs from `COMMIT` after `UPDATE accounts`.
    Path,
    /// They have the same name, and [nothing was stored](Site::is_stored). Otherwise as for
    /// [`Same::Never`].
    UnlessStored,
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
const RULES: [Rule; 19] = [
    // Work that is half done.
    Rule { is_request: true, action: Kill, is_after: true, same: Same::Path },
    // A job that was taken, but not begun.
    Rule { is_request: true, action: Kill, is_after: false, same: Same::Name },
    // An acknowledgement that comes too early, or never.
    Rule { is_request: false, action: Kill, is_after: true, same: Same::Name },
    // A retry of a write whose server has died before its reply. The caller then sees the end of
    // the stream and refused connections, and not the reset of a cut.
    Rule { is_request: false, action: Kill, is_after: false, same: Same::Name },
    Rule { is_request: false, action: Kill, is_after: false, same: Same::Path },
    // A repeated statement, which may be all of a deposit but half of a transfer.
    Rule { is_request: true, action: Kill, is_after: true, same: Same::Never },
    Rule { is_request: false, action: Kill, is_after: false, same: Same::UnlessStored },
    // A write that is based on a stale read. This needs a concurrent writer, started by some
    // earlier request.
    Rule { is_request: true, action: Delay, is_after: false, same: Same::Path },
    // A retry of a write that succeeded, or a swallowed error.
    Rule { is_request: true, action: Cut, is_after: true, same: Same::Name },
    Rule { is_request: false, action: Cut, is_after: false, same: Same::Name },
    Rule { is_request: true, action: Cut, is_after: false, same: Same::Name },
    Rule { is_request: true, action: Cut, is_after: true, same: Same::Path },
    // A retry of a write that succeeded, by a client that gives up after a reset.
    Rule { is_request: true, action: Error, is_after: true, same: Same::Name },
    Rule { is_request: true, action: Error, is_after: true, same: Same::UnlessStored },
    Rule { is_request: true, action: Close, is_after: true, same: Same::Name },
    // An error that is taken for a success, or for a missing object.
    Rule { is_request: true, action: Error, is_after: false, same: Same::Name },
    // A write that overtakes its own retry, or what has followed that.
    Rule { is_request: true, action: Late, is_after: false, same: Same::Name },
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
    /// Whether it continues a request, as a body does.
    is_later_part: bool,
    /// The sender's previous request, and its last two that were stored. Polls do not count. A
    /// reply has the path of its request.
    path: [String; 3],
}

impl Site<'_> {
    /// Returns the fault of a rule at this message, or `None` if the rule is for other messages.
    fn point(&self, rule: &Rule) -> Option<SweepPoint> {
        let Rule { is_request, action, is_after, .. } = *rule;
        // Losing a reply is the same as a cut after its request, but the driver's own requests get
        // no faults.
        let is_tried_at_request =
            action == Cut && self.message.request.is_some() && self.message.receiver != CLIENTS;
        if self.message.is_request != is_request || is_tried_at_request {
            return None;
        }
        let spoils_reply = matches!(action, Error | Close | Late);
        if spoils_reply && (self.is_later_part || self.message.receiver == CLIENTS) {
            return None;
        }
        if action == Error && !self.message.is_http {
            return None;
        }
        let at = MessagePoint { is_after, message: self.name.clone(), skipped: self.skipped };
        Some(SweepPoint { action, at })
    }

    fn identity(&self, same: Same) -> (Vec<&String>, bool) {
        match same {
            Same::Name | Same::UnlessStored | Same::Never => (vec![&self.name], self.is_stored),
            Same::Path => (self.path.iter().chain([&self.name]).collect(), self.is_stored),
        }
    }

    /// Returns whether it gets a fault even if an earlier message has the same identity.
    fn is_distinct(&self, same: Same) -> bool {
        match same {
            Same::Name | Same::Path => false,
            Same::UnlessStored => self.is_stored && self.skipped < MAX_REPEATS,
            Same::Never => self.skipped < MAX_REPEATS,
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

/// What a sweep tries, and what it does not.
pub(super) struct Listing {
    /// The points, the most promising first.
    pub points: Vec<SweepPoint>,
    /// The faults that are no points, for the list of what was not checked.
    pub left_out: Vec<String>,
}

/// Lists the points of the `second` execution. The `first` shows which words are only data, and
/// `idle` has what flowed between the two. O(messages × kinds).
pub(super) fn list(first: &[Message], idle: &[Message], second: &[Message]) -> Listing {
    let sites = sites(first, idle, second);
    let points = points(&sites);
    let left_out = left_out(&sites, &points).into_iter().chain(without_errors(&sites)).collect();
    Listing { left_out, points }
}

/// Names the roles to which no request could get an error.
fn without_errors(sites: &[Site<'_>]) -> Option<String> {
    let requests = sites.iter().map(|site| site.message).filter(|message| message.is_request);
    let mut roles: BTreeSet<&str> = requests.clone().map(|request| &*request.receiver).collect();
    roles.remove(CLIENTS);
    for request in requests.filter(|request| request.is_http) {
        roles.remove(&*request.receiver);
    }
    let roles: Vec<&str> = roles.into_iter().collect();
    (!roles.is_empty()).then(|| {
        format!(
            "errors as replies of {}: only plain HTTP can get them. Other requests meet a close, \
             and arrive late",
            roles.join(", ")
        )
    })
}

/// Describes the faults that only an equivalent message gets. Polls are not worth a mention.
fn left_out(sites: &[Site<'_>], points: &[SweepPoint]) -> Option<String> {
    let listed: BTreeSet<_> = points.iter().map(SweepPoint::to_string).collect();
    let mut missing = BTreeSet::new();
    for site in sites.iter().filter(|site| !site.is_poll) {
        let all = RULES.iter().filter_map(|rule| site.point(rule));
        missing.extend(all.map(|point| point.to_string()).filter(|name| !listed.contains(name)));
    }
    let example = missing.first()?;
    Some(format!(
        "faults at messages that repeat an earlier one: {}, such as `{example}` (name them in \
         `sweep`)",
        missing.len()
    ))
}

fn points(sites: &[Site<'_>]) -> Vec<SweepPoint> {
    let mut points = Vec::new();
    for (rank, rule) in RULES.iter().enumerate() {
        let mut seen = BTreeSet::new();
        for site in sites {
            let Some(point) = site.point(rule) else { continue };
            if seen.insert(site.identity(rule.same)) || site.is_distinct(rule.same) {
                let order = (rank, !site.is_stored, site.intent());
                points.push((site.promise(), order, point));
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
    let mut path_of_request = BTreeMap::new();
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
        let is_later_part = previous.is_some_and(|previous| {
            let is_soon = message.time_ns - previous.time_ns < SAME_MESSAGE_NS;
            is_soon && previous.is_request == message.is_request
        });
        let is_rest_of_reply = is_later_part && !message.is_request;
        // A server may write between two parts of a reply, or between the replies to a pipeline.
        let follows_write = is_rest_of_reply
            && previous.is_some_and(|previous| message.disk_writes > previous.disk_writes);
        if message.sender == CLIENTS || (is_rest_of_reply && !follows_write) {
            continue;
        }
        let is_poll = polls.contains(&(message.full_name(), is_stored));
        let is_stored = is_stored || follows_write;
        let path = paths.entry(&message.sender).or_default();
        if message.is_request {
            path_of_request.insert(message.connection, path.clone());
        }
        sites.push(Site {
            message,
            name: name.clone(),
            skipped,
            is_stored,
            is_poll,
            is_later_part,
            // The driver's requests have none.
            path: path_of_request.get(&message.connection).cloned().unwrap_or_default(),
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
                is_http: false,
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
        list(&first, &idle, &second).points.iter().map(SweepPoint::to_string).collect()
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
        assert_eq!(actions[..12], ["kill", "delay", "cut", "close", "late", "stall"].repeat(2));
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

    fn crashes_before_replies(messages: &[Message]) -> Vec<String> {
        let all = list(messages, &[], messages).points.into_iter().map(|point| point.to_string());
        all.filter_map(|point| Some(point.strip_prefix("kill before db to app: ")?.to_owned()))
            .collect()
    }

    #[test]
    fn a_server_dies_before_its_reply_to_each_write() {
        let replies = |kinds: &[&str]| crashes_before_replies(&conversation(kinds));
        assert_eq!(replies(&["GET a", "PUT b"]), ["reply to PUT b", "reply to GET a"]);
        assert_eq!(replies(&["PUT b!"; 9]).len(), 9);
        let transactions = ["INSERT a", "COMMIT", "INSERT b", "COMMIT"];
        assert!(replies(&transactions).contains(&"reply to COMMIT #2".to_owned()));
    }

    #[test]
    fn a_server_dies_between_the_parts_of_a_reply_if_it_has_written() {
        for (disk_writes, points) in [(0, 1), (1, 2)] {
            let mut messages = conversation(&["PUT b"]);
            messages.push(Message { request: None, disk_writes, ..messages[1].clone() });
            assert_eq!(crashes_before_replies(&messages).len(), points);
        }
    }

    #[test]
    fn faults_that_are_no_points_are_counted() {
        let left_out = |kinds: &[&str], idle: &[&str]| {
            let messages = conversation(kinds);
            let notes = list(&messages, &conversation(idle), &messages).left_out;
            notes.into_iter().find(|note| note.contains("such as"))
        };
        assert_eq!(left_out(&["GET a", "PUT b!"], &[]), None);
        assert_eq!(left_out(&["GET a"; 30], &["GET a"]), None);
        let text = left_out(&["PUT b!"; 2], &[]).unwrap();
        assert!(text.contains(": 7, such as `close after app to db: PUT b #2`"), "{text}");
    }

    #[test]
    fn words_that_change_are_data() {
        assert_eq!(
            kills_after(&["SET cart all", "SET cart qxz"], &[], &["SET cart all", "SET cart wvu"]),
            ["SET cart all", "SET cart … #2"]
        );
    }
}
