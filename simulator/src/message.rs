//! Classifies network messages without knowing their protocol.
//!
//! A message is what one system call writes to a TCP socket. Its *kind* is its first few words,
//! such as `INSERT INTO orders`, or its size if it has no words. Kinds tell messages apart, and
//! suggest an order for faults. No checker relies on them.

use std::net::SocketAddrV4;

use serde::{Deserialize, Serialize};

/// The number of words in a kind: enough for a verb and its object, as in
/// `UPDATE accounts SET balance`. More words would tend to include data.
const WORDS: usize = 4;
/// The length of the prefix that is searched for words. It bounds the work for each message.
const FIRST_BYTES: usize = 200;

const DATES: &str = "Mon Tue Wed Thu Fri Sat Sun Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec";

/// Messages without words are classified by exact length up to this size, and by the next power of
/// two above it, where the length is more likely to depend on the data.
const SHORT_BYTES: usize = 64;

/// Messages in one direction within this time are parts of one request or reply, such as a header
/// and a body. A longer time would merge separate ones.
pub const SAME_MESSAGE_NS: i64 = 1_000_000;

/// The wildcard suffix of a pattern. It matches any further words.
pub const ANY_WORDS: &str = " …";

/// The verbs of SQL, HTTP, Redis, MongoDB and NATS.
const WRITES: &str = "INSERT UPDATE DELETE UPSERT REPLACE MERGE COMMIT POST PUT PATCH SET SETEX \
    SETNX MSET DEL INCR INCRBY DECR DECRBY HSET HDEL HINCRBY LPUSH RPUSH LREM SADD SREM ZADD ZREM \
    XADD XACK EVAL EVALSHA EXEC PUBLISH PUB HPUB findAndModify";
const READS: &str = "SELECT SHOW SAVEPOINT RELEASE ROLLBACK GET HEAD MGET HGET HMGET HGETALL \
    EXISTS LLEN LRANGE SISMEMBER SMEMBERS WATCH find";
const BEGINNINGS: &str = "BEGIN START TRANSACTION MULTI";

/// How handshakes and heartbeats begin.
const HOUSEKEEPING: &str = "PING, PONG, HELLO, AUTH, QUIT, AMQP, isMaster, heartbeat, CLIENT \
    SETINFO, CLIENT SETNAME, CLIENT MAINT_NOTIFICATIONS, SET NAMES, SET autocommit, SET TIME \
    ZONE, SELECT set_config";
/// Words that occur only in housekeeping messages: MariaDB's login, and Celery's events and
/// bindings.
const HOUSEKEEPING_WORDS: &str = "mysql_native_password celeryev _kombu";

/// A line of the [journal](crate::control::Request::Journal).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Message {
    /// The role that sends it.
    pub sender: String,
    /// The role that it is sent to.
    pub receiver: String,
    /// For example `UPDATE accounts SET balance`.
    pub kind: String,
    /// For the first message of a reply, the kind of its request.
    pub request: Option<String>,
    /// The addresses of the connection's client and server.
    pub connection: [SocketAddrV4; 2],
    /// Whether the sender has opened the connection.
    pub is_request: bool,
    /// Whether it begins a request of HTTP.
    #[serde(default)]
    pub is_http: bool,
    /// When it was sent.
    pub time_ns: i64,
    /// How often the server's machine has changed a directory, or a file other than a standard
    /// stream.
    pub disk_writes: u64,
}

impl Message {
    /// Returns its name, such as `app to db: COMMIT` or `db to app: reply to SET cart`.
    #[must_use]
    pub fn name(&self) -> String {
        let Message { sender, receiver, kind, .. } = self;
        match &self.request {
            None => format!("{sender} to {receiver}: {kind}"),
            Some(request) => format!("{sender} to {receiver}: reply to {request}"),
        }
    }

    /// Returns its name, followed by a reply's own words. They tell a job from an empty poll.
    #[must_use]
    pub fn full_name(&self) -> String {
        if self.request.is_some() && has_words(&self.kind) {
            format!("{} ({})", self.name(), self.kind)
        } else {
            self.name()
        }
    }

    /// Returns the names by which a trap can refer to it. A reply also goes by its kind alone.
    #[must_use]
    pub fn names(&self) -> [String; 3] {
        let by_kind = format!("{} to {}: {}", self.sender, self.receiver, self.kind);
        [self.name(), self.full_name(), by_kind]
    }
}

/// What follows a request in a node's log of messages. Only a request has a reply to spoil.
pub const REQUEST_MARK: &str = "\t(request)";

/// Returns the method of the HTTP request with which `bytes` begin, if they do.
pub(crate) fn http_method(bytes: &[u8]) -> Option<&str> {
    let mut request = httparse::Request::new(&mut []);
    // It has no room for the headers, which do not matter.
    let _ = request.parse(bytes);
    request.version.and(request.method)
}

/// Returns whether a kind consists of words, and is not a size.
pub(crate) fn has_words(kind: &str) -> bool {
    !kind.contains(char::is_numeric)
}

/// Returns whether the message of this `name` is the `wanted` one, which may end in [`ANY_WORDS`].
#[must_use]
pub fn matches(wanted: &str, name: &str) -> bool {
    match wanted.strip_suffix(ANY_WORDS) {
        Some(start) => {
            name.strip_prefix(start).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
        }
        None => name == wanted,
    }
}

/// What a request seems to be for, from the most interesting to the least. It is a guess from
/// words, so it may order work and never remove any.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Intent {
    /// It changes data.
    Write,
    /// It may change data.
    Unknown,
    /// It changes nothing.
    Read,
    /// It is a handshake or a heartbeat.
    Housekeeping,
}

impl Intent {
    /// Guesses the intent from a message's kind.
    #[must_use]
    pub fn of(kind: &str) -> Intent {
        let words: Vec<_> = kind.split(' ').collect();
        let is_in =
            |list: &str, word: &str| list.split(' ').any(|known| known.eq_ignore_ascii_case(word));
        let begins_with = |start: &str| {
            format!("{kind} ").to_lowercase().starts_with(&format!("{start} ").to_lowercase())
        };
        let is_login = words.contains(&"user") && words.contains(&"database");
        let writes = words.iter().any(|word| is_in(WRITES, word));
        let verb = words.iter().find(|word| !is_in(BEGINNINGS, word));
        if is_login
            || HOUSEKEEPING.split(", ").any(begins_with)
            || words.iter().any(|word| is_in(HOUSEKEEPING_WORDS, word))
        {
            Intent::Housekeeping
        } else if is_in(READS, words[0]) || !writes && verb.is_none_or(|verb| is_in(READS, verb)) {
            Intent::Read
        } else if writes {
            Intent::Write
        } else {
            Intent::Unknown
        }
    }
}

/// Returns the kind of a message: the part that stays the same when it recurs with other data.
pub(crate) fn kind_of(bytes: &[u8]) -> String {
    let is_separator = |byte: &u8| !byte.is_ascii_graphic() || b"/\"'`,:;(){}[]?&$.".contains(byte);
    let is_word = |token: &&[u8]| {
        DATES.split(' ').all(|date| date.as_bytes() != *token)
            && token.iter().filter(|byte| byte.is_ascii_alphabetic()).count() >= 3
            && token.iter().all(|byte| byte.is_ascii_alphabetic() || b"_+".contains(byte))
    };
    let start = start_without_lengths(bytes, FIRST_BYTES);
    let mut tokens = start.split(is_separator);
    if bytes.len() > FIRST_BYTES {
        // The last token may be truncated.
        tokens.next_back();
    }
    let words: Vec<_> = tokens.filter(is_word).take(WORDS).map(String::from_utf8_lossy).collect();
    if !words.is_empty() {
        words.join(" ")
    } else if bytes.len() <= SHORT_BYTES {
        // In text, a number counts as one byte, so that an id which grows does not change the kind.
        let further_digits = bytes
            .windows(2)
            .filter(|pair| bytes.is_ascii() && pair.iter().all(u8::is_ascii_digit))
            .count();
        format!("{} bytes", bytes.len() - further_digits)
    } else {
        format!("up to {} bytes", bytes.len().next_power_of_two())
    }
}

/// Returns the first `count` bytes of a message, with plausible 32-bit big-endian length fields
/// zeroed. Their last byte could be mistaken for a letter, as in PostgreSQL's `mUPDATE`.
pub(crate) fn start_without_lengths(bytes: &[u8], count: usize) -> Vec<u8> {
    let mut start = bytes[..bytes.len().min(count)].to_vec();
    let mut position = 0;
    while let Some(field) = start[position..].first_chunk_mut::<4>() {
        if (1..=bytes.len() - position).contains(&(u32::from_be_bytes(*field) as usize)) {
            *field = [0; 4];
            position += field.len();
        } else {
            position += 1;
        }
    }
    start
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_leaves_out_the_data() {
        let kinds: [(&[u8], &str); 7] = [
            (b"Q\0\0\0\x0bCOMMIT\0", "COMMIT"),
            (
                b"PUT /orders/9f3c-ab HTTP/1.1\r\nHost: 10.0.0.1\r\nAccept: x",
                "PUT orders HTTP Host",
            ),
            (b"*3\r\n$5\r\nLPUSH\r\n$4\r\njobs\r\n$5\r\njob17\r\n", "LPUSH jobs"),
            (b"PUB $KV.done.2216 1\r\n", "PUB done"),
            (b":1234\r\n", "4 bytes"),
            (&[1; 21], "21 bytes"),
            (&[1; 300], "up to 512 bytes"),
        ];
        for (message, kind) in kinds {
            assert_eq!(kind_of(message), kind);
        }
    }

    #[test]
    fn the_length_of_a_query_does_not_change_its_kind() {
        for length in 30..2_000_u32 {
            let query = format!("{:1<1$}\0", "UPDATE accounts SET n = ", length as usize - 5);
            assert_eq!(
                kind_of(&[b"Q", &length.to_be_bytes()[..], query.as_bytes()].concat()),
                "UPDATE accounts SET",
                "{length}"
            );
        }
    }

    #[test]
    fn a_request_is_harmless_only_if_its_verb_says_so() {
        let table = [
            ("UPDATE jobs SET heartbeat", Intent::Write),
            ("MULTI ZREM unacked", Intent::Write),
            ("BEGIN INSERT INTO orders", Intent::Write),
            ("MULTI GET stock DECR", Intent::Write),
            ("SELECT orders FOR UPDATE", Intent::Read),
            ("BEGIN", Intent::Read),
            ("charge user", Intent::Unknown),
            ("user alice amount", Intent::Unknown),
            ("21 bytes", Intent::Unknown),
            ("user postgres database shop", Intent::Housekeeping),
            ("PUBLISH celeryev worker heartbeat", Intent::Housekeeping),
            ("SET NAMES", Intent::Housekeeping),
            ("PING", Intent::Housekeeping),
        ];
        for (kind, intent) in table {
            assert_eq!(Intent::of(kind), intent, "{kind}");
        }
    }
}
