//! Publishing and consuming over HTTP. The routes call the handlers of the gRPC calls, so they share their checks.

mod acknowledge;
mod new_groups;
mod publish;
mod receipt;
mod receive;
mod request;

use std::sync::Arc;

use api::Permission::{All, On};
use api::{Context, Kind, PUBLISH, Routes, SUBSCRIBE, Table};

use self::new_groups::NewGroups;
use crate::proxy::Proxy;

/// The body limit of `publish` if `maxMessageSize` sets none: the size of the largest frame that a broker accepts.
const BODY_BYTES_FALLBACK: usize = 16 * 1024 * 1024;

pub(super) fn routes(proxy: &Arc<Proxy>, context: &Context) -> Table {
    let body_bytes_max = Some(proxy.gateway.config.body_bytes_max).filter(|max| *max > 0);
    let mut routes = Routes::new(proxy.clone());
    routes
        .post(
            "/v1/topics/{topic}/publish",
            "Publish a message",
            On(Kind::Topic, PUBLISH),
            publish::publish,
        )
        .raw_body("application/octet-stream", body_bytes_max.unwrap_or(BODY_BYTES_FALLBACK))
        .moves_messages();
    let both = All(&[(Kind::Group, SUBSCRIBE), (Kind::Topic, SUBSCRIBE)]);
    let new_groups = Arc::new(NewGroups::new(context.admin().ok().cloned()));
    routes
        .post("/v1/groups/{group}/receive", "Receive messages", both, move |proxy, call| {
            receive::receive(proxy, new_groups.clone(), call)
        })
        .moves_messages();
    // The handlers also require the permission on the topic of each receipt.
    let group = On(Kind::Group, SUBSCRIBE);
    routes
        .post("/v1/groups/{group}/ack", "Acknowledge messages", group.clone(), acknowledge::ack)
        .moves_messages();
    let summary = "Change the time for which messages stay invisible";
    routes
        .post("/v1/groups/{group}/change-invisible", summary, group, acknowledge::change_invisible)
        .moves_messages();
    routes.into()
}
