//! The routes of the event bridge: publishing events, and all management.

use std::sync::Arc;

use ::api::Table;
use serde_json::Value;

use crate::bridge::Bridge;
use handler::Rows;

pub(crate) mod amazon;
mod apache;
pub(crate) mod apply;
mod archives;
mod buses;
mod code;
mod connections;
mod counters;
mod dead_letters;
mod encoding;
mod handler;
mod needs;
mod preview;
mod put;
mod registry;
mod rules;
mod schemas;
mod subjects;
mod test;
pub(crate) mod webhook_requests;
mod webhook_sources;

/// All routes of the event bridge.
pub fn routes(bridge: &Arc<Bridge>) -> Table {
    let mut rows = Rows::new(bridge);
    for add in [
        put::routes,
        buses::routes,
        dead_letters::routes,
        rules::routes,
        rules::replay_routes,
        archives::routes,
        counters::routes,
        preview::routes,
        test::routes,
        connections::routes,
        schemas::routes,
        subjects::routes,
        code::routes,
        webhook_sources::routes,
        registry::routes,
        amazon::routes,
        apache::routes,
    ] {
        add(&mut rows);
    }
    let connectors = rows.connectors;
    Table::from(rows.routes).amend(move |document: &mut Value| {
        for name in ["Target", "TargetInput", "TargetBody"] {
            if let Some(target) = document["components"]["schemas"].get_mut(name) {
                connector::reference::complete_schema(connectors, target);
            }
        }
        webhook_requests::describe(document);
    })
}
