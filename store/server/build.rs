//! Generates the gRPC services of a node and of a gateway. Their messages are this crate's own types, so there is no `.proto` file.

use tonic_build::manual::{Builder, Method, MethodBuilder, Service};

fn method(name: &str, route: &str, request: &str, reply: &str) -> MethodBuilder {
    let method = Method::builder().name(name).route_name(route).codec_path("crate::api::Postcard");
    method.input_type(request).output_type(reply)
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let watch = method("watch", "Watch", "crate::api::WatchRequest", "crate::api::WatchReply");
    let deliver = method("deliver", "Deliver", "Vec<crate::raft::Message>", "crate::api::Nothing");
    let failpoints =
        ("crate::server::failpoints::FailpointCommand", "Vec<crate::server::failpoints::PointStatus>");
    let timestamp = "crate::api::Answer<crate::percolator::Timestamp>";
    let service = Service::builder()
        .package("labrys.store")
        .name("Node")
        .comment("The service of one node; see `labrys_store::api`.")
        .method(method("ask", "Ask", "crate::api::TimedRequest", "crate::client::logic::Reply").build())
        .method(watch.server_streaming().build())
        .method(deliver.client_streaming().build())
        .method(method("status", "Status", "Option<u64>", "crate::api::NodeStatus").build())
        .method(method("take_snapshot", "TakeSnapshot", "bool", "crate::api::SnapshotTaken").build())
        .method(method("timestamps", "Timestamps", "u32", timestamp).build())
        .method(method("failpoints", "Failpoints", failpoints.0, failpoints.1).build());
    let page = "crate::api::Answer<crate::percolator::Page>";
    let gateway = Service::builder()
        .package("labrys.store")
        .name("Gateway")
        .comment("The service of a gateway; see `labrys_store::gateway`.")
        .method(method("begin", "Begin", "u64", timestamp).build())
        .method(method("read", "Read", "crate::api::ReadRequest", page).build())
        .method(method("commit", "Commit", "crate::api::CommitRequest", timestamp).build());
    Builder::new().compile(&[service.build(), gateway.build()]);
}
