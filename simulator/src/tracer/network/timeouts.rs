//! [`Timeouts`]: when one end of a connection sends again, probes its peer, or gives up (tcp(7)).

use super::links::RETRANSMISSION_US;
use crate::tracer::clock::{MICROSECOND, MILLISECOND, SECOND};

pub const RETRANSMISSION_NS: i64 = RETRANSMISSION_US.cast_signed() * MICROSECOND;

/// The initial retransmission timeout of a SYN: Linux's `TCP_TIMEOUT_INIT`.
const SYN_INTERVAL_NS: i64 = SECOND;
/// The maximum retransmission timeout: Linux's `TCP_RTO_MAX`.
const MAX_INTERVAL_NS: i64 = 120 * SECOND;

/// When Linux gives up on data, with the default of `tcp_retries2`.
const GIVE_UP_NS: i64 = 924_600 * MILLISECOND;

/// How long a receiver delays an acknowledgement, so that its reply can carry it: Linux's
/// `TCP_DELACK_MIN`.
const DELAYED_ACK_NS: i64 = 40 * MILLISECOND;

#[derive(Clone, Copy)]
pub struct Keepalive {
    pub idle_ns: i64,
    pub interval_ns: i64,
    pub probes: i64,
}

#[derive(Default)]
pub struct Timeouts {
    pub keepalive: Option<Keepalive>,
    /// `TCP_USER_TIMEOUT`.
    pub user_ns: Option<i64>,
    /// `TCP_SYNCNT`.
    pub syn_retries: i64,
    /// When the peer was last heard from.
    heard_ns: i64,
    /// The time since which sent data has been unacknowledged.
    unanswered_since_ns: Option<i64>,
    unanswered_probes: i64,
    /// When the peer got the last segment, if its acknowledgement may still come with a reply.
    delivered_ns: Option<i64>,
}

/// What an end does if nothing arrives first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Probe,
    GiveUp,
}

impl Timeouts {
    pub fn note_sent(&mut self, now_ns: i64) {
        self.unanswered_since_ns.get_or_insert(now_ns);
    }

    pub fn note_heard(&mut self, now_ns: i64) {
        (self.heard_ns, self.unanswered_probes, self.delivered_ns) = (now_ns, 0, None);
    }

    /// Notes an acknowledgement. `has_more` says that later segments still need one.
    pub fn note_answer(&mut self, now_ns: i64, has_more: bool) {
        self.note_heard(now_ns);
        self.unanswered_since_ns = has_more.then_some(now_ns);
        self.delivered_ns = Some(now_ns);
    }

    /// Notes that a segment from the peer was lost, and with it any acknowledgement that it
    /// carried.
    pub fn note_lost_reply(&mut self, now_ns: i64) {
        if let Some(since_ns) =
            self.delivered_ns.filter(|since_ns| now_ns - since_ns < DELAYED_ACK_NS)
        {
            self.note_sent(since_ns);
        }
    }

    pub fn note_unanswered_probe(&mut self) {
        self.unanswered_probes += 1;
    }

    pub fn is_waiting(&self) -> bool {
        self.unanswered_since_ns.is_some()
    }

    /// Returns whether the first retransmission is past. From then on, nothing new is sent until an
    /// acknowledgement comes.
    pub fn is_stuck(&self, now_ns: i64) -> bool {
        self.unanswered_since_ns.is_some_and(|since_ns| now_ns - since_ns >= RETRANSMISSION_NS)
    }

    /// Returns when the oldest segment is next sent again. The interval doubles each time.
    pub fn next_retransmission_ns(&self, is_connecting: bool, now_ns: i64) -> i64 {
        let mut interval_ns = if is_connecting { SYN_INTERVAL_NS } else { RETRANSMISSION_NS };
        let mut at_ns = self.unanswered_since_ns.unwrap_or(now_ns) + interval_ns;
        while at_ns < now_ns {
            interval_ns = (2 * interval_ns).min(MAX_INTERVAL_NS);
            at_ns += interval_ns;
        }
        at_ns
    }

    pub fn next_action(&self, is_connecting: bool) -> Option<(i64, Action)> {
        if let Some(since_ns) = self.unanswered_since_ns {
            let limit_ns = if is_connecting {
                let intervals_ns = (0..=self.syn_retries)
                    .map(|n| (SYN_INTERVAL_NS << n.min(7)).min(MAX_INTERVAL_NS));
                self.user_ns.unwrap_or(i64::MAX).min(intervals_ns.sum())
            } else {
                self.user_ns.unwrap_or(GIVE_UP_NS)
            };
            return Some((since_ns + limit_ns, Action::GiveUp));
        }
        let Keepalive { idle_ns, interval_ns, probes } = self.keepalive?;
        let silence_ns = idle_ns + self.unanswered_probes * interval_ns;
        let is_over = match self.user_ns {
            Some(user_ns) => self.unanswered_probes > 0 && silence_ns >= user_ns,
            None => self.unanswered_probes >= probes,
        };
        Some((self.heard_ns + silence_ns, if is_over { Action::GiveUp } else { Action::Probe }))
    }
}
