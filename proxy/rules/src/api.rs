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
mod authors;
mod buses;
mod code;
mod collections;
mod counters;
mod dead_letters;
mod destinations;
mod encoding;
mod handler;
mod needs;
mod preview;
mod put;
mod rules;
mod schemas;
mod test;
pub(crate) mod webhook_requests;
mod webhook_sources;

/// The path of each kind of record. A bus comes after the objects below its path.
const RECORDS: [(&str, &str); 6] = [
    ("/v1/archives/{archive}", "archive"),
    ("/v1/destinations/{destination}", "destination"),
    ("/v1/buses/{bus}/rules/{rule}", "rule"),
    ("/v1/buses/{bus}/replays/{replay}", "replay"),
    ("/v1/buses/{bus}/webhooks/{webhook}", "webhook"),
    ("/v1/buses/{bus}", "bus"),
];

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
        destinations::routes,
        schemas::routes,
        code::routes,
        webhook_sources::routes,
        amazon::routes,
        apache::routes,
    ] {
        add(&mut rows);
    }
    let connectors = rows.connectors;
    let table = Table::from(rows.routes);
    let table = RECORDS.into_iter().fold(table, |table, (path, kind)| table.versioned(path, kind));
    table.amend(move |document: &mut Value| {
        for name in ["Target", "TargetInput", "TargetBody"] {
            if let Some(target) = document["components"]["schemas"].get_mut(name) {
                connector::reference::complete_schema(connectors, target);
            }
        }
        webhook_requests::describe(document);
    })
}
