//! A minimal gRPC client for etcd.
//!
//! The messages are written by hand, because a `.proto` compiler takes longer to build than this
//! crate. Tags follow etcd's `api/etcdserverpb/rpc.proto` and `api/mvccpb/kv.proto`. Unused fields
//! are omitted: they take their defaults in requests and are skipped in responses.

use bytes::Bytes;
use hyper::http::uri::PathAndQuery;
use prost::Message;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::with_cause;

/// A client of one node.
pub struct Client(Grpc<Channel>);

impl Client {
    /// Creates a client on `channel`.
    pub fn new(channel: Channel) -> Client {
        Client(Grpc::new(channel))
    }

    /// Returns the value of `key`, or `None` if it does not exist. A serializable read is served
    /// locally and may be stale.
    pub async fn get(&mut self, key: Bytes, serializable: bool) -> Result<Option<Bytes>, Status> {
        let request = RangeRequest { key, serializable };
        let response: RangeResponse = self.call("/etcdserverpb.KV/Range", request).await?;
        Ok(response.kvs.into_iter().next().map(|found| found.value))
    }

    /// Sets the value of a key.
    pub async fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), Status> {
        self.call("/etcdserverpb.KV/Put", PutRequest { key, value }).await
    }

    /// Sets `key` to `new` if its value is `expected`, where `None` means absent. Returns whether
    /// the comparison succeeded.
    pub(super) async fn compare_and_set(
        &mut self,
        key: Bytes,
        expected: Option<Bytes>,
        new: Bytes,
    ) -> Result<bool, Status> {
        let request = TxnRequest::compare_and_set(key, expected, new);
        let response: TxnResponse = self.call("/etcdserverpb.KV/Txn", request).await?;
        Ok(response.succeeded)
    }

    pub(super) async fn status(&mut self) -> Result<StatusResponse, Status> {
        self.call("/etcdserverpb.Maintenance/Status", ()).await
    }

    /// Returns the hash of all keys and values at `revision`.
    pub(super) async fn hash(&mut self, revision: i64) -> Result<HashKvResponse, Status> {
        self.call("/etcdserverpb.Maintenance/HashKV", HashKvRequest { revision }).await
    }

    async fn call<Q, A>(&mut self, method: &'static str, request: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        self.0.ready().await.map_err(|error| Status::unknown(with_cause(&error)))?;
        let codec = ProstCodec::<Q, A>::default();
        let response =
            self.0.unary(Request::new(request), PathAndQuery::from_static(method), codec).await;
        response.map(Response::into_inner)
    }
}

#[derive(Message)]
struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bool, tag = "7")]
    serializable: bool,
}

#[derive(Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Message)]
struct KeyValue {
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

#[derive(Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Message)]
struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
}

/// A condition on a key's version or value. A missing key has version 0.
#[derive(Message)]
struct Compare {
    #[prost(int32, tag = "2")]
    target: i32,
    #[prost(bytes = "bytes", tag = "3")]
    key: Bytes,
    #[prost(int64, optional, tag = "4")]
    version: Option<i64>,
    #[prost(bytes = "bytes", optional, tag = "7")]
    value: Option<Bytes>,
}

/// Values of the `CompareTarget` enum.
const VERSION: i32 = 0;
const VALUE: i32 = 3;

#[derive(Message)]
struct RequestOp {
    #[prost(message, optional, tag = "2")]
    request_put: Option<PutRequest>,
}

impl TxnRequest {
    fn compare_and_set(key: Bytes, expected: Option<Bytes>, new: Bytes) -> TxnRequest {
        let (target, version) = if expected.is_some() { (VALUE, None) } else { (VERSION, Some(0)) };
        let compare = Compare { target, key: key.clone(), version, value: expected };
        let put = RequestOp { request_put: Some(PutRequest { key, value: new }) };
        TxnRequest { compare: vec![compare], success: vec![put] }
    }
}

#[derive(Message)]
struct TxnResponse {
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

#[derive(Message)]
pub(super) struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    pub header: Option<ResponseHeader>,
    /// The leader's member ID, or 0 if the node knows of no leader.
    #[prost(uint64, tag = "4")]
    pub leader: u64,
    #[prost(uint64, tag = "6")]
    pub raft_term: u64,
}

#[derive(Message)]
pub(super) struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    pub member_id: u64,
    #[prost(int64, tag = "3")]
    pub revision: i64,
}

#[derive(Message)]
struct HashKvRequest {
    #[prost(int64, tag = "1")]
    revision: i64,
}

#[derive(Message)]
pub(super) struct HashKvResponse {
    #[prost(uint32, tag = "2")]
    pub hash: u32,
    #[prost(int64, tag = "3")]
    pub compact_revision: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected bytes were produced by `protoc` from etcd's definitions.
    #[test]
    fn messages_have_the_tags_of_etcd() {
        let cas = |expected| {
            TxnRequest::compare_and_set(Bytes::from("k"), expected, Bytes::from("7"))
                .encode_to_vec()
        };
        assert_eq!(
            cas(Some(Bytes::from("5"))),
            b"\n\x08\x10\x03\x1a\x01k:\x015\x12\x08\x12\x06\n\x01k\x12\x017"
        );
        assert_eq!(cas(None), b"\n\x05\x1a\x01k \x00\x12\x08\x12\x06\n\x01k\x12\x017");
        assert_eq!(
            RangeRequest { key: Bytes::from("k"), serializable: true }.encode_to_vec(),
            b"\n\x01k8\x01"
        );

        let response: &[u8] =
            b"\n\x08\x08\x01\x10\x02\x18\x03 \x04\x12\x0c\n\x01k\x10\x01\x18\x02 \x01*\x017 \x01";
        assert_eq!(RangeResponse::decode(response).unwrap().kvs[0].value, "7");
        let response: &[u8] = b"\n\x08\x08\x01\x10\x02\x18\x03 \x04\x12\x013 \x050\x068\x07";
        let status = StatusResponse::decode(response).unwrap();
        let header = status.header.unwrap();
        assert_eq!(
            (header.member_id, header.revision, status.leader, status.raft_term),
            (2, 3, 5, 6)
        );
    }
}
