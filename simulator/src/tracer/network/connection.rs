//! [`Connection`]: the segments in flight between two sockets.
//!
//! Each program's socket is a Unix socket whose peer the supervisor holds. The kernel thus does the buffering and the polling, and no
//! kernel timer is involved.

use std::collections::VecDeque;
use std::net::SocketAddrV4;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, Shutdown, recv, send, shutdown};

use super::links::{Link, Links};
use crate::tracer::clock::MILLISECOND;

pub const CLIENT: usize = 0;
pub const SERVER: usize = 1;

/// The bytes in flight at which the sender's buffer starts to fill.
const WINDOW_BYTES: usize = 1 << 20;

/// How long a segment waits if the receiver has no room for it.
pub const RETRY_NS: i64 = 2 * MILLISECOND;

pub enum Segment {
    Syn,
    SynAck,
    Data(Vec<u8>),
    Fin,
    Reset,
}

impl Segment {
    fn data_bytes(&self) -> usize {
        if let Segment::Data(bytes) = self { bytes.len() } else { 0 }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The client has sent a SYN. Its socket is filled with this many bytes, so that it does not poll as writable.
    Connecting {
        filler_bytes: usize,
    },
    Established,
    /// The connection was refused or reset.
    Broken,
}

/// One end of a connection.
pub struct End {
    pub address: SocketAddrV4,
    pub state: State,
    /// The error that the program's next call on the socket returns.
    pub error: Option<Errno>,
    /// Whether connect(2) has returned success. It does so once, and then fails with `EISCONN`.
    pub has_told_of_connect: bool,
    /// Whether closing the socket resets the connection: `SO_LINGER` with a time of 0.
    pub resets_on_close: bool,
    /// The peer of the program's socket. `None` before the server accepts, and after the end.
    pub socket: Option<OwnedFd>,
    /// What the program has sent, with the times of arrival, which never decrease.
    outgoing: VecDeque<(i64, Segment)>,
    outgoing_bytes: usize,
    /// Whether a cut holds the first outgoing segment.
    is_held: bool,
    has_sent_fin: bool,
    has_received_fin: bool,
}

impl End {
    pub fn new(address: SocketAddrV4, state: State, socket: Option<OwnedFd>) -> End {
        End {
            address,
            state,
            error: None,
            has_told_of_connect: false,
            resets_on_close: false,
            socket,
            outgoing: VecDeque::new(),
            outgoing_bytes: 0,
            is_held: false,
            has_sent_fin: false,
            has_received_fin: false,
        }
    }

    fn has_data_first(&self) -> bool {
        self.outgoing.front().is_some_and(|(_, segment)| segment.data_bytes() > 0)
    }

    /// Ends the connection at this end, as the arrival of a reset does.
    fn abort(&mut self) {
        self.outgoing.clear();
        self.outgoing_bytes = 0;
        let Some(socket) = self.socket.take() else { return };
        // Closing a Unix socket with unread bytes would raise a second error.
        while recv(&socket, &mut [0; 4096], RecvFlags::DONTWAIT).is_ok_and(|(count, _)| count > 0) {}
        self.error = match self.state {
            State::Connecting { .. } => Some(Errno::CONNREFUSED),
            // Reads keep returning the end of the stream, and the Unix socket gives EPIPE for writes by itself.
            State::Established if self.has_received_fin => None,
            State::Established | State::Broken => Some(Errno::CONNRESET),
        };
        self.state = State::Broken;
    }
}

/// Returns whether the program has closed its socket, and not only shut it down for writing.
fn is_closed(peer: &OwnedFd) -> bool {
    send(peer, &[], SendFlags::DONTWAIT | SendFlags::NOSIGNAL) == Err(Errno::PIPE)
}

pub struct Connection {
    /// The ends, at the indices [`CLIENT`] and [`SERVER`].
    pub ends: [End; 2],
}

/// What moving a connection's segments needs.
pub struct Wire<'a> {
    pub links: &'a mut Links,
    pub now_ns: i64,
    pub scratch: &'a mut [u8],
    /// Connects to the socket that listens at the server's address.
    pub dial: &'a dyn Fn() -> Result<OwnedFd, Errno>,
}

impl Connection {
    pub fn link(&self, from: usize) -> Link {
        (*self.ends[from].address.ip(), *self.ends[1 - from].address.ip())
    }

    pub fn send(&mut self, from: usize, segment: Segment, links: &mut Links, now_ns: i64) {
        let Some(latency_ns) = links.send(self.link(from), segment.data_bytes(), now_ns) else {
            self.ends.iter_mut().for_each(End::abort);
            return;
        };
        let arrives_ns = now_ns + latency_ns;
        let outgoing = &mut self.ends[from].outgoing;
        outgoing.push_back((
            outgoing.back().map_or(arrives_ns, |(last_ns, _)| arrives_ns.max(*last_ns)),
            segment,
        ));
    }

    /// Takes what the programs have written, and delivers what has arrived. Returns when the next segment arrives.
    pub fn advance(&mut self, wire: &mut Wire<'_>) -> Option<i64> {
        for from in [CLIENT, SERVER] {
            self.collect(from, wire);
            while self.deliver(from, wire) {}
        }
        for from in [CLIENT, SERVER] {
            // Deliveries may have opened the window, or established the connection.
            self.collect(from, wire);
            let end = &mut self.ends[from];
            if end.has_sent_fin && end.has_received_fin {
                end.socket = None;
            }
        }
        let moving = self.ends.iter().filter(|end| !end.is_held);
        moving.filter_map(|end| Some(end.outgoing.front()?.0)).min()
    }

    /// Schedules the retransmission of held segments whose link is whole again. Returns whether there were any.
    pub fn release(&mut self, links: &mut Links, now_ns: i64) -> bool {
        let mut has_released = false;
        for from in [CLIENT, SERVER] {
            let link = self.link(from);
            let end = &mut self.ends[from];
            if end.is_held && !links.is_cut(link, end.has_data_first()) {
                let again_ns = now_ns + links.retransmission_ns(link);
                end.outgoing.iter_mut().for_each(|(arrives_ns, _)| *arrives_ns = again_ns.max(*arrives_ns));
                end.is_held = false;
                has_released = true;
            }
        }
        has_released
    }

    fn collect(&mut self, from: usize, wire: &mut Wire<'_>) {
        loop {
            let end = &mut self.ends[from];
            let Some(socket) = &end.socket else { return };
            if end.state != State::Established || end.has_sent_fin || end.outgoing_bytes >= WINDOW_BYTES {
                return;
            }
            let segment = match recv(socket, &mut *wire.scratch, RecvFlags::DONTWAIT) {
                Err(Errno::AGAIN) => return,
                Ok((0, _)) if end.resets_on_close && is_closed(socket) => {
                    (end.socket, end.state) = (None, State::Broken);
                    Segment::Reset
                }
                Ok((0, _)) => {
                    end.has_sent_fin = true;
                    Segment::Fin
                }
                Ok((count, _)) => {
                    end.outgoing_bytes += count;
                    Segment::Data(wire.scratch[..count].to_vec())
                }
                // The program closed the socket without reading everything.
                Err(_) => {
                    (end.socket, end.state) = (None, State::Broken);
                    Segment::Reset
                }
            };
            self.send(from, segment, wire.links, wire.now_ns);
        }
    }

    /// Delivers the first segment from one end, if it has arrived. Returns whether it did.
    fn deliver(&mut self, from: usize, wire: &mut Wire<'_>) -> bool {
        let link = self.link(from);
        let end = &mut self.ends[from];
        if end.is_held || end.outgoing.front().is_none_or(|(arrives_ns, _)| *arrives_ns > wire.now_ns) {
            return false;
        }
        end.is_held = wire.links.is_cut(link, end.has_data_first());
        if end.is_held {
            return false;
        }
        let Some((_, segment)) = end.outgoing.pop_front() else { return false };
        let Some(rest) = self.receive(1 - from, segment, wire) else { return true };
        self.ends[from].outgoing.push_front((wire.now_ns + RETRY_NS, rest));
        false
    }

    /// Hands a segment to the end `to`. Returns the part for which there was no room.
    fn receive(&mut self, to: usize, segment: Segment, wire: &mut Wire<'_>) -> Option<Segment> {
        let end = &mut self.ends[to];
        match segment {
            Segment::Syn => match (wire.dial)() {
                // The listener's backlog is full.
                Err(Errno::AGAIN) => return Some(Segment::Syn),
                Err(_) => self.send(to, Segment::Reset, wire.links, wire.now_ns),
                Ok(socket) => {
                    (end.socket, end.state) = (Some(socket), State::Established);
                    self.send(to, Segment::SynAck, wire.links, wire.now_ns);
                }
            },
            Segment::SynAck => {
                if let (State::Connecting { filler_bytes }, Some(socket)) = (end.state, &end.socket) {
                    let taken = recv(socket, &mut wire.scratch[..filler_bytes], RecvFlags::DONTWAIT);
                    assert_eq!(taken.map(|(count, _)| count), Ok(filler_bytes), "only this reads the filler");
                    end.state = State::Established;
                }
            }
            Segment::Data(bytes) => return self.receive_data(to, bytes, wire),
            Segment::Fin => {
                end.has_received_fin = true;
                // This fails only if the program has closed the socket, which `collect` notices.
                let _ = end.socket.as_ref().map(|socket| shutdown(socket, Shutdown::Write));
            }
            Segment::Reset => end.abort(),
        }
        None
    }

    fn receive_data(&mut self, to: usize, mut bytes: Vec<u8>, wire: &mut Wire<'_>) -> Option<Segment> {
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        self.ends[1 - to].outgoing_bytes -= bytes.len();
        let count = match self.ends[to].socket.as_ref().map(|socket| send(socket, &bytes, flags)) {
            Some(Ok(count)) => count,
            Some(Err(Errno::AGAIN)) => 0,
            Some(Err(_)) => {
                // The program has closed the socket. What it sent before that still arrives before the reset.
                self.collect(to, wire);
                (self.ends[to].socket, self.ends[to].state) = (None, State::Broken);
                self.send(to, Segment::Reset, wire.links, wire.now_ns);
                bytes.len()
            }
            None => bytes.len(),
        };
        bytes.drain(..count);
        self.ends[1 - to].outgoing_bytes += bytes.len();
        (!bytes.is_empty()).then_some(Segment::Data(bytes))
    }
}
