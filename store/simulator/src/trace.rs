//! A record of the messages between nodes, for diagrams.

use std::collections::{BTreeMap, BTreeSet};

use labrys_raft::{Message, MessageBody};
use labrys_reports::lamport::{Arrow, Mark};
use labrys_store::client::logic::Reply;

use crate::event_queue::EventQueue;
use crate::world::Event;

/// A client request, or the reply to one.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracedCall {
    pub sent_ns: u64,
    /// Arrival time, or `None` if the request or reply was lost.
    pub arrived_ns: Option<u64>,
    pub client: usize,
    pub node: usize,
    pub is_reply: bool,
    /// The error or redirect of an unsuccessful reply. Otherwise empty.
    pub label: String,
}

/// The messages and events of a run. Empty unless `is_kept` is set.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trace {
    /// Simulated time at which the history starts. History timestamps are relative to it.
    pub history_begins_ns: u64,
    pub is_kept: bool,
    /// Messages between nodes, in order of sending. Each line is the index of a node.
    pub messages: Vec<Arrow>,
    /// Client requests and replies, in order of sending.
    pub calls: Vec<TracedCall>,
    /// Node events, in order of time. Each line is the index of a node.
    pub marks: Vec<Mark>,
}

impl Trace {
    /// Records a sent message and returns its number, which `record_arrival` takes.
    pub(crate) fn record_send(
        &mut self,
        sent_ns: u64,
        from: usize,
        to: usize,
        message: &Message,
    ) -> usize {
        if !self.is_kept {
            return 0;
        }
        let label = label_of(message);
        self.messages.push(Arrow { from, to, sent_ns, arrived_ns: None, label, is_routine: false });
        self.messages.len() - 1
    }

    /// Records the arrival of a message. If the network duplicated the message, only the first
    /// arrival is kept.
    pub(crate) fn record_arrival(&mut self, number: usize, at_ns: u64) {
        if let Some(message) = self.messages.get_mut(number) {
            message.arrived_ns.get_or_insert(at_ns);
        }
    }

    /// Records a client request, or a reply if `reply` is given.
    pub(crate) fn record_call(
        &mut self,
        sent_ns: u64,
        arrived_ns: Option<u64>,
        client: usize,
        node: usize,
        reply: Option<&Reply>,
    ) {
        if self.is_kept {
            let is_reply = reply.is_some();
            let label = reply.map(label_of_reply).unwrap_or_default();
            self.calls.push(TracedCall { sent_ns, arrived_ns, client, node, is_reply, label });
        }
    }

    /// Finishes the trace. Messages still in flight are removed, so that they are not drawn as
    /// lost.
    pub(crate) fn finish(
        mut self,
        mut event_queue: EventQueue<Event>,
        history_begins_ns: u64,
    ) -> Trace {
        self.history_begins_ns = history_begins_ns;
        let mut in_flight = BTreeSet::new();
        while let Some((_, event)) = event_queue.pop()
            && self.is_kept
        {
            if let Event::Arrive { number, .. } = event {
                in_flight.insert(number);
            }
        }
        let mut number = 0;
        self.messages.retain(|message| {
            number += 1;
            message.arrived_ns.is_some() || !in_flight.contains(&(number - 1))
        });
        self.mark_routine();
        self
    }

    /// Records an event on a node.
    pub(crate) fn record_mark(&mut self, at_ns: u64, node: usize, label: &str) {
        if self.is_kept {
            self.marks.push(Mark { at_ns, line: node, label: label.to_owned() });
        }
    }

    /// Converts a simulated time to the history's clock.
    pub(crate) fn history_ns(&self, time_ns: u64) -> u64 {
        time_ns.saturating_sub(self.history_begins_ns)
    }
}

/// Returns the label of a message's arrow. Narrow diagrams show only about 20 characters, so
/// AppendEntries is shortened to `Append`.
pub(crate) fn label_of(message: &Message) -> String {
    let term = message.term;
    match &message.body {
        MessageBody::PreVote { .. } => format!("PreVote term={term}"),
        MessageBody::PreVoteReply { granted: true } => format!("pre-vote ok, term={term}"),
        MessageBody::PreVoteReply { granted: false } => "pre-vote denied".to_owned(),
        MessageBody::Vote { .. } => format!("RequestVote term={term}"),
        MessageBody::VoteReply { granted: true } => format!("vote granted, term={term}"),
        MessageBody::VoteReply { granted: false } => format!("vote denied, term={term}"),
        MessageBody::Append { prev_index, entries, commit, .. } => match entries.last() {
            None => format!("heartbeat, commit={commit}"),
            Some(last) if entries.len() == 1 => format!("Append {}, commit={commit}", last.index),
            Some(last) => format!("Append {}–{}, commit={commit}", prev_index.0 + 1, last.index),
        },
        MessageBody::AppendReply { outcome: Ok(matched), .. } => {
            format!("Append ok, match={matched}")
        }
        MessageBody::AppendReply { outcome: Err(rejection), .. } => {
            format!("Append rejected at {}", rejection.rejected)
        }
        MessageBody::InstallSnapshot { snapshot, offset, data, .. } => {
            format!("InstallSnapshot {}, offset={offset}, {} bytes", snapshot.index(), data.len())
        }
        MessageBody::SnapshotReply { index, .. } => format!("snapshot {index} incomplete"),
        MessageBody::TimeoutNow => "TimeoutNow".to_owned(),
        MessageBody::ReadIndex { request, .. } => format!("ReadIndex request={request}"),
        MessageBody::ReadIndexReply { index, .. } => format!("ReadIndex ok, index={index}"),
        MessageBody::Removed => "removed from the cluster".to_owned(),
    }
}

fn label_of_reply(reply: &Reply) -> String {
    match reply {
        Reply::Ok(_) => String::new(),
        Reply::NotLeader { address: None, .. } => "no known leader".to_owned(),
        Reply::NotLeader { address: Some(address), .. } => {
            format!("redirect to {}", address.split(':').next().unwrap_or_default())
        }
        Reply::Failed { error, .. } => error.to_string(),
    }
}

impl Trace {
    /// Marks the routine messages. A heartbeat or a successful append reply is routine if the
    /// previous message of the same kind on its link had the same label and the same outcome
    /// (delivered or lost). O(n).
    pub(crate) fn mark_routine(&mut self) {
        let mut last: BTreeMap<(usize, usize, bool), (&str, bool)> = BTreeMap::new();
        for message in &mut self.messages {
            let is_heartbeat = message.label.starts_with("heartbeat");
            if !is_heartbeat && !message.label.starts_with("Append ok") {
                continue;
            }
            let now = (message.label.as_str(), message.arrived_ns.is_some());
            let before = last.insert((message.from, message.to, is_heartbeat), now);
            // The first heartbeat or reply on a link is routine if the commit or match index that
            // it reports is 0.
            message.is_routine =
                before.map_or(message.label.ends_with("=0"), |before| before == now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_with_the_same_content_and_outcome_are_routine() {
        let message = |label: &str, arrived_ns| Arrow {
            is_routine: false,
            sent_ns: 0,
            arrived_ns,
            from: 0,
            to: 1,
            label: label.to_owned(),
        };
        let messages = vec![
            message("heartbeat, commit=0", Some(1)),
            message("heartbeat, commit=3", Some(1)),
            message("heartbeat, commit=3", Some(1)),
            message("heartbeat, commit=3", None),
            message("heartbeat, commit=3", None),
            message("RequestVote term=2", None),
            message("RequestVote term=2", None),
        ];
        let mut trace = Trace { is_kept: true, messages, ..Trace::default() };
        trace.mark_routine();
        let routine: Vec<bool> = trace.messages.iter().map(|message| message.is_routine).collect();
        assert_eq!(routine, [true, false, true, false, true, false, false]);
    }
}
