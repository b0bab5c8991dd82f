//! [`Spoiling`]: a fault that replaces the reply to a request, as a dependency in trouble or a
//! proxy before it would.
//!
//! The connection is severed in the middle. Each end then gets a clean close from us, and nothing
//! more from the other.

use super::connection::{CLIENT, Connection, SERVER, Segment, Wire};
use crate::message::http_method;
use crate::tracer::clock::{MILLISECOND, SECOND};

/// How long a client has to send the rest of its request, before it gets our answer.
const ANSWER_DELAY_NS: i64 = 50 * MILLISECOND;

/// How long after a late request its connection ends. Some servers abandon a request as soon as
/// they see that.
const LATE_CLOSE_NS: i64 = SECOND;

const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// What becomes of the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It never arrives.
    Dropped,
    /// It arrives, and its reply is dropped if it comes before the fault of this name ends.
    Delivered(String),
    /// It arrives when the fault of this name ends.
    Late(String),
}

/// How far the fault on a connection has got.
pub enum Spoiling {
    /// Holds the name of the fault, and the answer that the client gets once the server replies.
    AwaitingReply(String, Vec<u8>),
    /// The client has been answered. Holds the name of the fault, and the request.
    Holding(String, Vec<u8>),
    Severed,
}

/// What the client gets in place of the reply.
pub struct Answer {
    error: Vec<u8>,
    /// Whether the client waits for `100 Continue` before it sends its body.
    must_continue: bool,
}

impl Answer {
    pub fn to(request: &[u8], fate: &Fate, prefers_429: bool) -> Answer {
        let mut headers = [httparse::EMPTY_HEADER; 64];
        let mut parsed = httparse::Request::new(&mut headers);
        let must_continue = parsed.parse(request).is_ok()
            && parsed.headers.iter().any(|header| header.name.eq_ignore_ascii_case("expect"));
        Answer { error: error_for(request, fate, prefers_429), must_continue }
    }
}

/// Returns an error of HTTP for `request`, or nothing if that is in another protocol. S3's clients
/// read the `Code`.
///
/// A server says 503 or 429 only if it has done nothing, so an effect comes only with 500.
fn error_for(request: &[u8], fate: &Fate, prefers_429: bool) -> Vec<u8> {
    let Some(method) = http_method(request) else { return Vec::new() };
    let (status, code) = match fate {
        Fate::Delivered(_) | Fate::Late(_) => ("500 Internal Server Error", "InternalError"),
        Fate::Dropped if prefers_429 => ("429 Too Many Requests", "SlowDown"),
        Fate::Dropped => ("503 Service Unavailable", "SlowDown"),
    };
    let body = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <Error><Code>{code}</Code><Message>Injected by Labrys</Message></Error>"
    );
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/xml\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n",
        body.len()
    );
    if method == "HEAD" { head } else { head + &body }.into_bytes()
}

/// Returns whether `bytes` are only the reply `100 Continue`, after which the request goes on.
fn is_interim_reply(bytes: &[u8]) -> bool {
    let mut headers = [httparse::EMPTY_HEADER; 16];
    let mut reply = httparse::Response::new(&mut headers);
    reply.parse(bytes) == Ok(httparse::Status::Complete(bytes.len())) && reply.code == Some(100)
}

impl Connection {
    /// Spoils the reply to what the client writes next. The client gets `answer`, and then a close.
    pub fn spoil(&mut self, fate: Fate, answer: Answer, wire: &mut Wire<'_>) {
        self.collect(CLIENT, wire);
        let Answer { error: answer, must_continue } = answer;
        self.spoiling = Some(match fate {
            Fate::Delivered(name) => Spoiling::AwaitingReply(name, answer),
            Fate::Dropped => {
                self.say_last(SERVER, answer, wire.now_ns + ANSWER_DELAY_NS, 0, wire);
                self.say_last(CLIENT, Vec::new(), wire.now_ns, 0, wire);
                Spoiling::Severed
            }
            Fate::Late(name) => {
                // Otherwise the client would never send the body that is to arrive late.
                if must_continue {
                    self.say(SERVER, CONTINUE.to_vec(), wire.now_ns, wire);
                }
                self.say_last(SERVER, answer, wire.now_ns + ANSWER_DELAY_NS, 0, wire);
                Spoiling::Holding(name, Vec::new())
            }
        });
    }

    /// Ends the fault with this name. Returns whether that lets a request arrive.
    pub fn release_request(&mut self, name: &str, wire: &mut Wire<'_>) -> bool {
        self.spoiling
            .take_if(|it| matches!(it, Spoiling::AwaitingReply(fault, _) if fault == name));
        let Some(Spoiling::Holding(fault, request)) = &mut self.spoiling else { return false };
        if fault != name {
            return false;
        }
        let request = std::mem::take(request);
        self.say_last(CLIENT, request, wire.now_ns, LATE_CLOSE_NS, wire);
        self.spoiling = Some(Spoiling::Severed);
        true
    }

    /// Returns whether an end's own close must not reach the other.
    pub(super) fn is_severed(&self) -> bool {
        matches!(self.spoiling, Some(Spoiling::Holding(..) | Spoiling::Severed))
    }

    /// Returns whether the fault takes the first `count` bytes of the scratch space, which an end
    /// has written.
    pub(super) fn intercepts(&mut self, from: usize, count: usize, wire: &mut Wire<'_>) -> bool {
        let bytes = &wire.scratch[..count];
        match &mut self.spoiling {
            None => return false,
            Some(Spoiling::AwaitingReply(..)) if from == CLIENT || is_interim_reply(bytes) => {
                return false;
            }
            Some(Spoiling::AwaitingReply(_, answer)) => {
                let answer = std::mem::take(answer);
                self.say_last(SERVER, answer, wire.now_ns, 0, wire);
                self.say_last(CLIENT, Vec::new(), wire.now_ns, 0, wire);
                self.spoiling = Some(Spoiling::Severed);
            }
            Some(Spoiling::Holding(_, request)) if from == CLIENT => request.extend(bytes),
            Some(Spoiling::Holding(..) | Spoiling::Severed) => {}
        }
        true
    }

    /// Sends `bytes` in the name of an end at `at_ns`, and its close `linger_ns` later.
    fn say_last(
        &mut self,
        from: usize,
        bytes: Vec<u8>,
        at_ns: i64,
        linger_ns: i64,
        wire: &mut Wire<'_>,
    ) {
        self.say(from, bytes, at_ns, wire);
        self.transmit(from, Segment::Fin, wire.links, at_ns + linger_ns);
    }

    fn say(&mut self, from: usize, bytes: Vec<u8>, at_ns: i64, wire: &mut Wire<'_>) {
        if !bytes.is_empty() {
            self.ends[from].outgoing_bytes += bytes.len();
            self.transmit(from, Segment::Data(bytes), wire.links, at_ns);
        }
    }
}
