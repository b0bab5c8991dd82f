//! [`Connection`]: the segments in flight between two sockets.
//!
//! Each program's socket is a Unix socket whose peer the supervisor holds. The kernel thus does the
//! buffering and the polling, and no kernel timer is involved.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, Shutdown, recv, send, shutdown};

use super::links::{Link, Links};
use super::spoil::Spoiling;
use super::timeouts::{Action, Timeouts};
use crate::tracer::clock::{MILLISECOND, SECOND};

pub const CLIENT: usize = 0;
pub const SERVER: usize = 1;

/// The send window. Beyond it, data stays in the sender's socket buffer, which creates
/// backpressure. It trades throughput on slow links against the supervisor's memory.
const WINDOW_BYTES: usize = 1 << 20;

/// The delay before a delivery to a full receiver is retried. It trades latency against the CPU
/// time of the retries.
pub const RETRY_NS: i64 = 2 * MILLISECOND;

/// How long the end that closes first holds its port: `TIME_WAIT`.
const TIME_WAIT_NS: i64 = 60 * SECOND;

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
    /// The client has sent a SYN. Its socket is filled with this many bytes, so that it does not
    /// poll as writable.
    Connecting {
        filler_bytes: usize,
    },
    Established,
    /// The connection was refused, reset or forgotten, or has timed out.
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
    /// Whether the program has called `shutdown(SHUT_RD)`, which on a Unix socket looks like a
    /// close to the sender.
    pub has_stopped_reading: bool,
    /// Whether a socket with `SO_REUSEADDR` can be bound to its port.
    pub reuses_address: bool,
    pub timeouts: Timeouts,
    /// The peer of the program's socket. `None` before the server accepts, and after the end.
    pub socket: Option<OwnedFd>,
    /// What the program has sent, with the times of arrival, which never decrease.
    outgoing: VecDeque<(i64, Segment)>,
    pub outgoing_bytes: usize,
    /// Whether a cut holds the first outgoing segment.
    is_held: bool,
    has_sent_fin: bool,
    has_received_fin: bool,
    /// The end of `TIME_WAIT`.
    waits_until_ns: i64,
}

impl End {
    pub fn new(address: SocketAddrV4, state: State, socket: Option<OwnedFd>) -> End {
        End {
            address,
            state,
            error: None,
            has_told_of_connect: false,
            resets_on_close: false,
            has_stopped_reading: false,
            reuses_address: true,
            timeouts: Timeouts::default(),
            socket,
            outgoing: VecDeque::new(),
            outgoing_bytes: 0,
            is_held: false,
            has_sent_fin: false,
            has_received_fin: false,
            waits_until_ns: 0,
        }
    }

    pub fn is_connecting(&self) -> bool {
        matches!(self.state, State::Connecting { .. })
    }

    /// Returns the number of its state in the kernel's `tcp_states.h`.
    pub fn tcp_state(&self) -> u8 {
        const ESTABLISHED: u8 = 1;
        const SYN_SENT: u8 = 2;
        const FIN_WAIT_2: u8 = 5;
        const CLOSE: u8 = 7;
        const CLOSE_WAIT: u8 = 8;
        match (self.state, self.has_sent_fin, self.has_received_fin) {
            (State::Connecting { .. }, ..) => SYN_SENT,
            (State::Established, false, false) => ESTABLISHED,
            (State::Established, true, false) => FIN_WAIT_2,
            (State::Established, false, true) => CLOSE_WAIT,
            (State::Established, true, true) | (State::Broken, ..) => CLOSE,
        }
    }

    pub fn holds_port(&self, now_ns: i64) -> bool {
        self.state == State::Established && (!self.has_sent_fin || now_ns < self.waits_until_ns)
    }

    fn next_action(&self) -> Option<(i64, Action)> {
        let is_open = self.state != State::Broken && self.socket.is_some();
        if is_open { self.timeouts.next_action(self.is_connecting()) } else { None }
    }

    fn has_data_first(&self) -> bool {
        self.outgoing.front().is_some_and(|(_, segment)| segment.data_bytes() > 0)
    }

    /// Ends the connection at this end, and tells the peer nothing. `error` is what the program
    /// gets.
    pub fn abort(&mut self, error: Errno) {
        self.outgoing.clear();
        (self.outgoing_bytes, self.is_held) = (0, false);
        let state = std::mem::replace(&mut self.state, State::Broken);
        let Some(socket) = self.socket.take() else { return };
        if matches!(state, State::Connecting { .. }) {
            // The unread filler makes the program's socket poll with an error.
            self.error = Some(if error == Errno::CONNRESET { Errno::CONNREFUSED } else { error });
            return;
        }
        // Closing a Unix socket with unread bytes would raise a second error.
        while recv(&socket, &mut [0; 4096], RecvFlags::DONTWAIT).is_ok_and(|(count, _)| count > 0) {
        }
        // After a FIN, reads keep returning the end of the stream, and the Unix socket gives EPIPE
        // for writes by itself.
        self.error = (!self.has_received_fin).then_some(error);
    }
}

/// Returns whether the program has closed its socket, and not only shut it down for writing.
fn is_closed(peer: &OwnedFd) -> bool {
    send(peer, &[], SendFlags::DONTWAIT | SendFlags::NOSIGNAL) == Err(Errno::PIPE)
}

pub struct Connection {
    /// The ends, at the indices [`CLIENT`] and [`SERVER`].
    pub ends: [End; 2],
    /// The machine of each end.
    pub machines: [Ipv4Addr; 2],
    /// When it must next advance.
    pub due_ns: Option<i64>,
    /// The fault that replaces a reply, if there is one.
    pub spoiling: Option<Spoiling>,
}

/// The context that a connection needs to send and deliver segments.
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

    /// Sends a segment that an end has caused.
    pub fn send(&mut self, from: usize, segment: Segment, links: &mut Links, now_ns: i64) {
        if !self.is_severed() {
            self.transmit(from, segment, links, now_ns);
        }
    }

    pub(super) fn transmit(
        &mut self,
        from: usize,
        segment: Segment,
        links: &mut Links,
        now_ns: i64,
    ) {
        let Some(latency_ns) = links.send(self.link(from), segment.data_bytes(), now_ns) else {
            self.ends.iter_mut().for_each(|end| end.abort(Errno::CONNRESET));
            return;
        };
        if matches!(segment, Segment::Syn | Segment::Data(_) | Segment::Fin) {
            self.ends[from].timeouts.note_sent(now_ns);
        }
        let arrives_ns = now_ns + latency_ns;
        let outgoing = &mut self.ends[from].outgoing;
        outgoing.push_back((
            outgoing.back().map_or(arrives_ns, |(last_ns, _)| arrives_ns.max(*last_ns)),
            segment,
        ));
    }

    /// Takes what the programs have written, and delivers what has arrived. Returns when it must be
    /// called again.
    pub fn advance(&mut self, wire: &mut Wire<'_>) -> Option<i64> {
        for from in [CLIENT, SERVER] {
            self.collect(from, wire);
            while self.deliver(from, wire) {}
            self.time_out(from, wire);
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
        let arrivals = moving.filter_map(|end| Some(end.outgoing.front()?.0));
        arrivals.chain(self.ends.iter().filter_map(|end| Some(end.next_action()?.0))).min()
    }

    /// Resets the connection at one end. What that end has written so far still arrives.
    pub fn reset(&mut self, side: usize, wire: &mut Wire<'_>) {
        self.collect(side, wire);
        let end = &mut self.ends[side];
        let in_flight = (std::mem::take(&mut end.outgoing), end.outgoing_bytes);
        end.abort(Errno::CONNRESET);
        (end.outgoing, end.outgoing_bytes) = in_flight;
        self.send(side, Segment::Reset, wire.links, wire.now_ns);
    }

    /// Returns whether a cut keeps what an end sends from being acknowledged.
    fn is_cut(&self, from: usize, links: &Links) -> bool {
        links.is_cut(self.link(from), self.ends[from].has_data_first())
            || links.is_cut(self.link(1 - from), false)
    }

    /// Sends a keepalive probe or times the connection out, if either is due.
    fn time_out(&mut self, side: usize, wire: &mut Wire<'_>) {
        while let Some((at_ns, action)) = self.ends[side].next_action()
            && at_ns <= wire.now_ns
        {
            let is_cut = self.is_cut(side, wire.links);
            let peer = self.ends[1 - side].state;
            let end = &mut self.ends[side];
            match action {
                Action::GiveUp => end.abort(Errno::TIMEDOUT),
                Action::Probe if is_cut => end.timeouts.note_unanswered_probe(),
                Action::Probe if peer == State::Broken => end.abort(Errno::CONNRESET),
                Action::Probe => end.timeouts.note_heard(wire.now_ns),
            }
        }
    }

    /// Schedules the retransmission of held segments whose link is whole again. Returns whether
    /// there were any.
    pub fn release(&mut self, links: &Links, now_ns: i64) -> bool {
        let mut has_released = false;
        for from in [CLIENT, SERVER] {
            if self.is_cut(from, links) {
                continue;
            }
            let is_connecting = self.ends[CLIENT].is_connecting();
            let again_ns = self.ends[if is_connecting { CLIENT } else { from }]
                .timeouts
                .next_retransmission_ns(is_connecting, now_ns);
            let end = &mut self.ends[from];
            if std::mem::take(&mut end.is_held) {
                end.outgoing
                    .iter_mut()
                    .for_each(|(arrives_ns, _)| *arrives_ns = again_ns.max(*arrives_ns));
                has_released = true;
            } else if end.outgoing.is_empty() && end.timeouts.is_waiting() && !is_connecting {
                // Only the acknowledgement was lost.
                end.timeouts.note_answer(now_ns, false);
                has_released = true;
            }
        }
        has_released
    }

    pub(super) fn collect(&mut self, from: usize, wire: &mut Wire<'_>) {
        loop {
            let end = &mut self.ends[from];
            let Some(socket) = &end.socket else { return };
            if end.state != State::Established
                || end.has_sent_fin
                || end.outgoing_bytes >= WINDOW_BYTES
            {
                return;
            }
            match recv(socket, &mut *wire.scratch, RecvFlags::DONTWAIT) {
                Err(Errno::AGAIN) => return,
                Ok((0, _)) if end.resets_on_close && is_closed(socket) => {
                    self.break_off(from, wire)
                }
                Ok((0, _)) => {
                    end.has_sent_fin = true;
                    if !end.has_received_fin {
                        end.waits_until_ns = wire.now_ns + TIME_WAIT_NS;
                    }
                    self.send(from, Segment::Fin, wire.links, wire.now_ns);
                }
                Ok((count, _)) => {
                    if !self.intercepts(from, count, wire) {
                        self.ends[from].outgoing_bytes += count;
                        self.send_data(from, count, wire);
                    }
                }
                // The program closed the socket without reading everything.
                Err(_) => self.break_off(from, wire),
            }
        }
    }

    /// Gives up an end whose socket is gone, and sends a reset to its peer.
    fn break_off(&mut self, side: usize, wire: &mut Wire<'_>) {
        (self.ends[side].socket, self.ends[side].state) = (None, State::Broken);
        self.send(side, Segment::Reset, wire.links, wire.now_ns);
    }

    /// Sends the first `count` bytes of the scratch space.
    fn send_data(&mut self, from: usize, count: usize, wire: &mut Wire<'_>) {
        let mut start = 0;
        while start < count && self.ends[from].state != State::Broken {
            let end = start + wire.links.first_part(self.link(from), count - start);
            self.send(
                from,
                Segment::Data(wire.scratch[start..end].to_vec()),
                wire.links,
                wire.now_ns,
            );
            start = end;
        }
    }

    /// Delivers the first segment from one end, if it has arrived. Returns whether it did.
    fn deliver(&mut self, from: usize, wire: &mut Wire<'_>) -> bool {
        let link = self.link(from);
        let now_ns = wire.now_ns;
        let is_answered = !wire.links.is_cut(self.link(1 - from), false);
        let end = &mut self.ends[from];
        if end.is_held || end.outgoing.front().is_none_or(|(arrives_ns, _)| *arrives_ns > now_ns) {
            return false;
        }
        end.is_held = wire.links.is_cut(link, end.has_data_first())
            || !is_answered && end.timeouts.is_stuck(now_ns);
        if end.is_held {
            if wire.links.is_cut(link, false) {
                self.ends[1 - from].timeouts.note_lost_reply(now_ns);
            }
            return false;
        }
        let Some((_, segment)) = end.outgoing.pop_front() else { return false };
        self.ends[1 - from].timeouts.note_heard(now_ns);
        let rest = self.receive(1 - from, segment, wire);
        let end = &mut self.ends[from];
        let is_delivered = rest.is_none();
        if let Some(rest) = rest {
            end.outgoing.push_front((now_ns + RETRY_NS, rest));
        }
        // A full receiver still acknowledges, but only progress resets `TCP_USER_TIMEOUT`.
        let resets_timeout = is_delivered || end.timeouts.user_ns.is_none();
        if is_answered && !end.is_connecting() && resets_timeout {
            end.timeouts.note_answer(now_ns, !end.outgoing.is_empty());
        }
        is_delivered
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
                if let (State::Connecting { filler_bytes }, Some(socket)) = (end.state, &end.socket)
                {
                    let taken =
                        recv(socket, &mut wire.scratch[..filler_bytes], RecvFlags::DONTWAIT);
                    assert_eq!(
                        taken.map(|(count, _)| count),
                        Ok(filler_bytes),
                        "only this reads the filler"
                    );
                    end.state = State::Established;
                    end.timeouts.note_answer(wire.now_ns, false);
                } else {
                    self.send(to, Segment::Reset, wire.links, wire.now_ns);
                }
            }
            Segment::Data(bytes) => return self.receive_data(to, bytes, wire),
            Segment::Fin => {
                end.has_received_fin = true;
                // This fails only if the program has closed the socket, which `collect` notices.
                let _ = end.socket.as_ref().map(|socket| shutdown(socket, Shutdown::Write));
            }
            Segment::Reset => end.abort(Errno::CONNRESET),
        }
        None
    }

    fn receive_data(
        &mut self,
        to: usize,
        mut bytes: Vec<u8>,
        wire: &mut Wire<'_>,
    ) -> Option<Segment> {
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        self.ends[1 - to].outgoing_bytes -= bytes.len();
        let end = &self.ends[to];
        let count = match end.socket.as_ref().map(|socket| send(socket, &bytes, flags)) {
            Some(Ok(count)) => count,
            Some(Err(Errno::AGAIN)) => 0,
            Some(Err(_)) if end.has_stopped_reading && !end.has_sent_fin => bytes.len(),
            Some(Err(_)) | None => {
                // The connection is gone at this end. What the program sent before it closed the
                // socket still arrives before the reset.
                self.collect(to, wire);
                self.break_off(to, wire);
                bytes.len()
            }
        };
        bytes.drain(..count);
        self.ends[1 - to].outgoing_bytes += bytes.len();
        (!bytes.is_empty()).then_some(Segment::Data(bytes))
    }
}
