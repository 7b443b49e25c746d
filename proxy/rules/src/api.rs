//! The routes of the event bridge: publishing events, and all management.

use std::sync::Arc;

use ::api::Table;
use connector::SourceConnector;
use serde_json::{Value, json};

use crate::bridge::Bridge;
use handler::Rows;

pub(crate) mod amazon;
mod apache;
mod apply;
mod archives;
mod buses;
mod code;
mod connections;
mod counters;
mod encoding;
mod handler;
mod needs;
mod preview;
mod put;
mod registry;
mod rules;
mod schemas;
mod test;
pub(crate) mod webhook_requests;
mod webhook_sources;

/// All routes of the event bridge.
pub fn routes(bridge: &Arc<Bridge>) -> Table {
    let mut rows = Rows::new(bridge);
    for add in [
        put::routes,
        buses::routes,
        rules::routes,
        rules::replay_routes,
        archives::routes,
        counters::routes,
        preview::routes,
        test::routes,
        connections::routes,
        schemas::routes,
        code::routes,
        webhook_sources::routes,
        apply::routes,
        registry::routes,
        amazon::routes,
        apache::routes,
    ] {
        add(&mut rows);
    }
    let (connectors, sources) = (rows.connectors, bridge.sources);
    Table::from(rows.routes).amend(move |document: &mut Value| {
        for name in ["Target", "TargetInput", "TargetBody"] {
            if let Some(target) = document["components"]["schemas"].get_mut(name) {
                connector::reference::complete_schema(connectors, target);
            }
        }
        describe_sources(sources, &mut document["components"]["schemas"]);
        webhook_requests::describe(document);
    })
}

/// Adds the types of sources and their parameters to the schema of a flow, if this proxy has flows.
fn describe_sources(table: &[SourceConnector], schemas: &mut Value) {
    let Some(source) = schemas.pointer_mut("/FlowDefinition/properties/source") else { return };
    // The schema stays open, because the manual describes the other fields of a source.
    *source = json!({"anyOf": [source.take(), {"$ref": "#/components/schemas/FlowSource"}]});
    let mut schema = json!({"type": "object", "additionalProperties": true, "properties": {
        "type": {"enum": ["rocketmq", "bus"]},
        "config": {"type": "object", "additionalProperties": true},
    }});
    connector::reference::complete_source_schema(table, &mut schema);
    schemas["FlowSource"] = schema;
}
