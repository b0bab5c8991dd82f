//! The service `Watch`. One stream carries many watches.

use std::collections::BTreeMap;

use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::ranges::{key_value, range_of, revision_of};
use super::{Answer, Etcd, errors};
use crate::api::etcd::services::watch_server::Watch;
use crate::api::etcd::{
    Event, EventType, KeyValue, WatchCreateRequest, WatchRequest, WatchResponse,
};
use crate::database::successor;
use crate::machine::query::MAX_PREVIOUS_BYTES;
use crate::machine::{Change, ChangeBatch, RangeQuery, Revision};
use crate::server::connections::Usage;
use crate::server::feed::{Feed, PROGRESS_INTERVAL};
use crate::server::watches::WatchId;

/// A response with this id concerns the whole stream.
const NO_WATCH: WatchId = -1;
const MAX_KEY_BYTES: usize = 4096;

#[tonic::async_trait]
impl Watch for Etcd {
    type WatchStream = ReceiverStream<Result<WatchResponse, Status>>;

    async fn watch(&self, requests: Request<Streaming<WatchRequest>>) -> Answer<Self::WatchStream> {
        let needs_leader = super::needs_leader(&requests);
        let (sender, responses) = mpsc::channel(1);
        let node = self.node.handle.clone();
        let stream = Stream {
            etcd: self.clone(),
            feed: Feed::new(node.clone(), Usage::of(requests.extensions())),
            sender: sender.clone(),
            watches: BTreeMap::new(),
            next_id: 0,
        };
        tokio::spawn(async move {
            let error = tokio::select! {
                Err(error) = stream.serve(requests.into_inner()) => error,
                () = node.leaderless_for(super::MAX_LEADERLESS), if needs_leader => {
                    errors::no_leader()
                }
                () = sender.closed() => return,
            };
            let _ = sender.send(Err(error)).await;
        });
        Ok(Response::new(ReceiverStream::new(responses)))
    }
}

struct Stream {
    etcd: Etcd,
    feed: Feed,
    sender: mpsc::Sender<Result<WatchResponse, Status>>,
    watches: BTreeMap<WatchId, WatchCreateRequest>,
    next_id: WatchId,
}

impl Stream {
    /// The watches go on after the client's last request.
    async fn serve(mut self, mut requests: Streaming<WatchRequest>) -> Result<(), Status> {
        let mut ticks = interval_at(Instant::now() + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut has_requests = true;
        let mut wants_progress = false;
        loop {
            tokio::select! {
                request = requests.message(), if has_requests => match request? {
                    Some(WatchRequest { create: Some(watch), .. }) => self.create(watch).await?,
                    Some(WatchRequest { cancel: Some(watch), .. }) => {
                        self.cancel(watch.watch_id, 0, String::new()).await?
                    }
                    Some(WatchRequest { progress: Some(_), .. }) => wants_progress = true,
                    Some(_) => return Err(errors::unsupported("this kind of request in a watch")),
                    None => has_requests = false,
                },
                next = self.feed.next() => match next.ok_or_else(errors::stopped)? {
                    (id, Ok(batch)) => self.send_events(id, batch).await?,
                    (id, Err(first)) => {
                        self.cancel(id, first.0.cast_signed(), String::new()).await?
                    }
                },
                _ = ticks.tick() => self.notify_of_progress().await?,
            }
            if wants_progress
                && let Some(through) = self.feed.through()
                && self.watches.values().all(|watch| has_begun(watch, through))
            {
                wants_progress = false;
                self.send(self.response(NO_WATCH, through)).await?;
            }
        }
    }

    async fn create(&mut self, mut watch: WatchCreateRequest) -> Result<(), Status> {
        if watch.key.is_empty() {
            watch.key = successor(&[]);
        }
        let range = range_of(&watch.key, &watch.range_end);
        let room = match self
            .objection_to(&watch, &range)
            .map_or_else(|| self.etcd.node.handle.sleepers.reserve(&range), Err)
        {
            Ok(room) => room,
            Err(reason) => {
                let cancel_reason = reason.to_owned();
                let response = self.response(NO_WATCH, self.revision());
                return self
                    .send(WatchResponse {
                        created: true,
                        canceled: true,
                        cancel_reason,
                        ..response
                    })
                    .await;
            }
        };
        let id = if watch.watch_id == 0 { self.new_id() } else { watch.watch_id };
        let added =
            self.feed.add(id, range, revision_of(watch.start_revision), watch.prev_kv, room);
        let revision = added.await.ok_or_else(errors::stopped)?;
        self.watches.insert(id, watch);
        self.send(WatchResponse { created: true, ..self.response(id, revision) }).await
    }

    fn objection_to(&self, watch: &WatchCreateRequest, range: &RangeQuery) -> Option<&'static str> {
        if range.is_empty() {
            Some("mvcc: watcher range is empty")
        } else if watch.watch_id != 0 && self.watches.contains_key(&watch.watch_id) {
            Some("mvcc: duplicate watch ID provided on the WatchStream")
        } else if watch.fragment {
            Some("labrys-store does not support `fragment`")
        } else if watch.key.len().max(watch.range_end.len()) > MAX_KEY_BYTES {
            Some("the key of a watch may have at most 4 KiB")
        } else if watch.filters.len() > 2 || !watch.filters.iter().copied().all(EventType::is_valid)
        {
            Some("unknown or repeated filters")
        } else if watch.watch_id < 0 || watch.start_revision < 0 {
            Some("the id and the revision of a watch must not be negative")
        } else {
            None
        }
    }

    fn new_id(&mut self) -> WatchId {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    async fn cancel(
        &mut self,
        id: WatchId,
        compact_revision: i64,
        cancel_reason: String,
    ) -> Result<(), Status> {
        if self.watches.remove(&id).is_none() {
            return Ok(());
        }
        self.feed.remove(id);
        self.send(WatchResponse {
            canceled: true,
            compact_revision,
            cancel_reason,
            ..self.response(id, self.revision())
        })
        .await
    }

    async fn send_events(&mut self, id: WatchId, batch: ChangeBatch) -> Result<(), Status> {
        let watch = &self.watches[&id];
        let mut events = Vec::new();
        for changed in batch.revisions {
            events.extend(
                changed.changes.into_iter().map(|change| event_of(change, changed.revision)),
            );
        }
        if events.iter().map(prost::Message::encoded_len).sum::<usize>() > MAX_PREVIOUS_BYTES {
            let cancel_reason = format!(
                "with `prev_kv`, the events of a revision exceed {} MiB",
                MAX_PREVIOUS_BYTES >> 20
            );
            return self.cancel(id, 0, cancel_reason).await;
        }
        events.retain(|event| !watch.filters.contains(&event.kind));
        if events.is_empty() {
            return Ok(());
        }
        self.send(WatchResponse { events, ..self.response(id, batch.through) }).await
    }

    async fn notify_of_progress(&self) -> Result<(), Status> {
        let Some(through) = self.feed.through() else { return Ok(()) };
        for (id, watch) in &self.watches {
            if watch.progress_notify && has_begun(watch, through) {
                self.send(self.response(*id, through)).await?;
            }
        }
        Ok(())
    }

    fn revision(&self) -> Revision {
        self.etcd.node.handle.sleepers.lock().through
    }

    fn response(&self, watch_id: WatchId, revision: Revision) -> WatchResponse {
        WatchResponse {
            header: Some(self.etcd.header(revision)),
            watch_id,
            ..WatchResponse::default()
        }
    }

    /// Also waits until the response has left the channel: see [`Feed::next`].
    async fn send(&self, response: WatchResponse) -> Result<(), Status> {
        if self.sender.send(Ok(response)).await.is_err() || self.sender.reserve().await.is_err() {
            return Err(Status::cancelled("the client has gone"));
        }
        Ok(())
    }
}

/// A client resumes after the last progress that it has heard of, so a node that lags behind it
/// must report none.
fn has_begun(watch: &WatchCreateRequest, through: Revision) -> bool {
    revision_of(watch.start_revision).is_none_or(|start| start <= through.next())
}

fn event_of(Change { key, record, previous }: Change, revision: Revision) -> Event {
    let prev_kv = previous.map(|record| key_value(key.clone(), &record));
    let (kind, pair) = match record {
        Some(record) => (EventType::Put, key_value(key, &record)),
        None => (
            EventType::Delete,
            KeyValue { key, mod_revision: revision.0.cast_signed(), ..KeyValue::default() },
        ),
    };
    Event { kind: kind.into(), kv: Some(pair), prev_kv }
}
