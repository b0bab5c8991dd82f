//! A minimal gRPC client for etcd. The reference store defines the messages, since it serves them.

use bytes::Bytes;
use hyper::http::uri::PathAndQuery;
use labrys_store::api::etcd::{
    Compare, CompareTarget, HashKvRequest, HashKvResponse, PutRequest, RangeRequest, RangeResponse,
    RequestOp, StatusResponse, TxnRequest, TxnResponse,
};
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
        let request = range_request(key, serializable);
        let response: RangeResponse = self.call("/etcdserverpb.KV/Range", request).await?;
        Ok(response.kvs.into_iter().next().map(|found| found.value))
    }

    /// Sets the value of a key.
    pub async fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), Status> {
        self.call("/etcdserverpb.KV/Put", put_request(key, value)).await
    }

    /// Sets `key` to `new` if its value is `expected`, where `None` means absent. Returns whether
    /// the comparison succeeded.
    pub(super) async fn compare_and_set(
        &mut self,
        key: Bytes,
        expected: Option<Bytes>,
        new: Bytes,
    ) -> Result<bool, Status> {
        let request = compare_and_set_request(key, expected, new);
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

fn range_request(key: Bytes, serializable: bool) -> RangeRequest {
    RangeRequest { key, serializable, ..RangeRequest::default() }
}

fn put_request(key: Bytes, value: Bytes) -> PutRequest {
    PutRequest { key, value, ..PutRequest::default() }
}

fn compare_and_set_request(key: Bytes, expected: Option<Bytes>, new: Bytes) -> TxnRequest {
    let of_key = Compare { key: key.clone(), ..Compare::default() };
    let compare = match expected {
        Some(value) => {
            Compare { target: CompareTarget::Value.into(), value: Some(value), ..of_key }
        }
        // A missing key has version 0.
        None => Compare { target: CompareTarget::Version.into(), version: Some(0), ..of_key },
    };
    let put = RequestOp { put: Some(put_request(key, new)), ..RequestOp::default() };
    TxnRequest {
        compare: vec![compare.encode_to_vec().into()],
        success: vec![put.encode_to_vec().into()],
        failure: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected bytes were produced by `protoc` from etcd's definitions.
    #[test]
    fn messages_have_the_tags_of_etcd() {
        let cas = |expected| {
            compare_and_set_request(Bytes::from("k"), expected, Bytes::from("7")).encode_to_vec()
        };
        assert_eq!(
            cas(Some(Bytes::from("5"))),
            b"\n\x08\x10\x03\x1a\x01k:\x015\x12\x08\x12\x06\n\x01k\x12\x017"
        );
        assert_eq!(cas(None), b"\n\x05\x1a\x01k \x00\x12\x08\x12\x06\n\x01k\x12\x017");
        assert_eq!(range_request(Bytes::from("k"), true).encode_to_vec(), b"\n\x01k8\x01");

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
