//! Generates the gRPC services of a node and of a gateway. Their messages are this crate's own
//! types, so there is no `.proto` file.

use tonic_build::manual::{Builder, Method, MethodBuilder, Service};

fn method(name: &str, route: &str, request: &str, reply: &str) -> MethodBuilder {
    let method = Method::builder().name(name).route_name(route).codec_path("crate::api::Postcard");
    method.input_type(request).output_type(reply)
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let watch = method("watch", "Watch", "crate::api::WatchRequest", "crate::api::WatchReply");
    let deliver = method("deliver", "Deliver", "Vec<labrys_raft::Message>", "crate::api::Nothing");
    let failpoints = (
        "crate::server::failpoints::FailpointCommand",
        "Vec<crate::server::failpoints::PointStatus>",
    );
    let timestamp = "crate::api::Answer<crate::percolator::Timestamp>";
    let service = Service::builder()
        .package("labrys.store")
        .name("Node")
        .method(
            method("ask", "Ask", "crate::api::TimedRequest", "crate::client::logic::Reply").build(),
        )
        .method(watch.server_streaming().build())
        .method(deliver.client_streaming().build())
        .method(method("status", "Status", "Option<u64>", "crate::api::NodeStatus").build())
        .method(
            method("take_snapshot", "TakeSnapshot", "bool", "crate::api::SnapshotTaken").build(),
        )
        .method(method("timestamps", "Timestamps", "u32", timestamp).build())
        .method(method("failpoints", "Failpoints", failpoints.0, failpoints.1).build());
    let page = "crate::api::Answer<crate::percolator::Page>";
    let gateway = Service::builder()
        .package("labrys.store")
        .name("Gateway")
        .method(method("begin", "Begin", "u64", timestamp).build())
        .method(method("read", "Read", "crate::api::ReadRequest", page).build())
        .method(method("commit", "Commit", "crate::api::CommitRequest", timestamp).build());
    Builder::new().compile(&[service.build(), gateway.build()]);
    Builder::new().compile(&services_of_etcd());
}

fn services_of_etcd() -> [Service; 6] {
    let method = |name: &str, route: &str, request: &str, reply: &str| {
        let [request, reply] =
            [request, reply].map(|message| format!("crate::api::etcd::{message}"));
        method(name, route, &request, &reply).codec_path("tonic_prost::ProstCodec")
    };
    let service = |package: &str, name: &str, methods: Vec<MethodBuilder>| {
        let empty = Service::builder().package(package).name(name);
        methods.into_iter().fold(empty, |service, method| service.method(method.build())).build()
    };
    let kv = vec![
        method("range", "Range", "RangeRequest", "RangeResponse"),
        method("put", "Put", "PutRequest", "PutResponse"),
        method("delete_range", "DeleteRange", "DeleteRangeRequest", "DeleteRangeResponse"),
        method("txn", "Txn", "TxnRequest", "TxnResponse"),
        method("compact", "Compact", "CompactionRequest", "HeaderResponse"),
    ];
    let watch = method("watch", "Watch", "WatchRequest", "WatchResponse")
        .client_streaming()
        .server_streaming();
    let lease = vec![
        method("grant", "LeaseGrant", "LeaseGrantRequest", "LeaseResponse"),
        method("revoke", "LeaseRevoke", "LeaseReference", "HeaderResponse"),
        method("keep_alive", "LeaseKeepAlive", "LeaseReference", "LeaseResponse")
            .client_streaming()
            .server_streaming(),
        method(
            "time_to_live",
            "LeaseTimeToLive",
            "LeaseTimeToLiveRequest",
            "LeaseTimeToLiveResponse",
        ),
        method("list", "LeaseLeases", "Empty", "LeaseLeasesResponse"),
    ];
    let members = method("member_list", "MemberList", "MemberListRequest", "MemberListResponse");
    let maintenance = vec![
        method("alarm", "Alarm", "AlarmRequest", "HeaderResponse"),
        method("status", "Status", "Empty", "StatusResponse"),
        method("snapshot", "Snapshot", "Empty", "SnapshotResponse").server_streaming(),
    ];
    let health = method("check", "Check", "HealthCheckRequest", "HealthCheckResponse");
    [
        service("etcdserverpb", "KV", kv),
        service("etcdserverpb", "Watch", vec![watch]),
        service("etcdserverpb", "Lease", lease),
        service("etcdserverpb", "Cluster", vec![members]),
        service("etcdserverpb", "Maintenance", maintenance),
        service("grpc.health.v1", "Health", vec![health]),
    ]
}
