//! The service `Lease`. Unlike etcd, the store puts each renewal into the log.

use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tonic::{Request, Response, Status, Streaming};

use super::{Answer, Etcd, MAX_LEADERLESS, errors, needs_leader};
use crate::api::etcd::services::lease_server::Lease;
use crate::api::etcd::{
    Empty, HeaderResponse, LeaseGrantRequest, LeaseLeasesResponse, LeaseReference, LeaseResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use crate::machine::{Done, LeaseId, Operation, RECORD_BYTES};

/// As etcd does with its default options, the store lengthens a shorter lease, and refuses a longer
/// one.
const MIN_TTL_S: i64 = 2;
const MAX_TTL_S: i64 = 9_000_000_000;

/// A client renews all its leases on one stream. So many share a sync.
const CONCURRENT_RENEWALS: usize = 256;

fn seconds(time_ms: u64) -> i64 {
    (time_ms / 1000).cast_signed()
}

#[tonic::async_trait]
impl Lease for Etcd {
    async fn grant(&self, request: Request<LeaseGrantRequest>) -> Answer<LeaseResponse> {
        let LeaseGrantRequest { ttl, id } = request.into_inner();
        if ttl > MAX_TTL_S {
            return Err(Status::out_of_range("etcdserver: too large lease TTL"));
        }
        let ttl_ms = ttl.max(MIN_TTL_S).cast_unsigned() * 1000;
        // Clients choose small ids, and rely on etcd's own being far from those, and on their never
        // coming back after a restore.
        let id = if id == 0 {
            (crate::client::transport::random_session() >> 66) as i64 + 1
        } else {
            id
        };
        let written = self
            .write(Operation::GrantLeaseAs { lease: LeaseId(id.cast_unsigned()), ttl_ms })
            .await?;
        let Done::LeaseGranted { .. } = written.done else {
            return Err(errors::of_result(&written.done));
        };
        Ok(Response::new(LeaseResponse {
            header: Some(self.header(written.revision)),
            id,
            ttl: seconds(ttl_ms),
        }))
    }

    async fn revoke(&self, request: Request<LeaseReference>) -> Answer<HeaderResponse> {
        let lease = LeaseId(request.get_ref().id.cast_unsigned());
        let written = self.write(Operation::RevokeLease { lease }).await?;
        let Done::LeaseRevoked = written.done else { return Err(errors::of_result(&written.done)) };
        Ok(Response::new(HeaderResponse { header: Some(self.header(written.revision)) }))
    }

    type LeaseKeepAliveStream = BoxStream<'static, Result<LeaseResponse, Status>>;

    async fn keep_alive(
        &self,
        requests: Request<Streaming<LeaseReference>>,
    ) -> Answer<Self::LeaseKeepAliveStream> {
        let etcd = self.clone();
        let node = self.node.handle.clone();
        let needs_leader = needs_leader(&requests);
        let renewals = requests.into_inner().map_ok(move |lease| etcd.clone().renew(lease.id));
        let renewals = renewals.try_buffered(CONCURRENT_RENEWALS).boxed();
        let responses = stream::unfold((renewals, node), move |(mut renewals, node)| async move {
            let next = tokio::select! {
                next = renewals.next() => next?,
                () = node.leaderless_for(MAX_LEADERLESS), if needs_leader => {
                    Err(errors::no_leader())
                }
            };
            Some((next, (renewals, node)))
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Answer<LeaseTimeToLiveResponse> {
        let LeaseTimeToLiveRequest { id, keys: wants_keys } = request.into_inner();
        self.catch_up().await?;
        let lease = LeaseId(id.cast_unsigned());
        let memory = self.node.handle.reply_memory.clone();
        let seen = self.inspect_state(move |machine| {
            let keys = if wants_keys { machine.keys_of(lease) } else { Vec::new() };
            let reservation =
                memory.reserve(keys.iter().map(|key| key.len() + RECORD_BYTES).sum())?;
            Some((machine.lease(lease), keys, reservation))
        });
        let (header, seen) = seen.await?;
        let (lease, keys, _reservation) = seen.ok_or_else(errors::overloaded)?;
        let (_, now_ms) = self.inspect(|node| node.replica().log_time_ms()).await?;
        let mut response =
            LeaseTimeToLiveResponse { header: Some(header), id, ttl: -1, granted_ttl: 0, keys };
        if let Some(lease) = lease {
            response.ttl = seconds(lease.expires_ms.saturating_sub(now_ms));
            response.granted_ttl = seconds(lease.ttl_ms);
        }
        Ok(Response::new(response))
    }

    async fn list(&self, _: Request<Empty>) -> Answer<LeaseLeasesResponse> {
        self.catch_up().await?;
        let memory = self.node.handle.reply_memory.clone();
        let seen = self.inspect_state(move |machine| {
            let ids = machine.lease_ids();
            Some((memory.reserve(size_of_val(&ids[..]))?, ids))
        });
        let (header, seen) = seen.await?;
        let (_reservation, ids) = seen.ok_or_else(errors::overloaded)?;
        let leases = ids.iter().map(|id| LeaseReference { id: id.0.cast_signed() }).collect();
        Ok(Response::new(LeaseLeasesResponse { header: Some(header), leases }))
    }
}

impl Etcd {
    async fn renew(self, id: i64) -> Result<LeaseResponse, Status> {
        let written =
            self.write(Operation::RenewLease { lease: LeaseId(id.cast_unsigned()) }).await?;
        let ttl = match written.done {
            Done::LeaseRenewed { ttl_ms } => seconds(ttl_ms),
            Done::LeaseUnknown => 0,
            other => return Err(errors::of_result(&other)),
        };
        Ok(LeaseResponse { header: Some(self.header(written.revision)), id, ttl })
    }
}
