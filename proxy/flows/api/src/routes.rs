//! The routes of flows and their permissions.

mod changes;
mod copies;
mod drafts;
pub(crate) mod reports;
pub(crate) mod request;

use std::sync::Arc;

use api::Permission::On;
use api::{Action, DELETE, GET, Kind, Need, Permission, Routes, SUBSCRIBE, Table, UPDATE};
use connector::{Connector, SourceConnector};
use flow::Definition;
use flow::api::FlowDefinition;
use serde_json::{Value, json};

use crate::needs;
use crate::record::KIND;
use crate::service::Flows;
use request::{FlowCheck, FlowDraft, FlowManifest};

/// Limit (Flow definitions): Body of a request about flows.
const BYTES_MAX: usize = 4 * 1024 * 1024;

const OF_DEFINITION: &str =
    "Create or Update on Flow:{flow}, and the use of all that the definition refers to";

/// All routes of flows.
#[rustfmt::skip]
pub fn routes(flows: &Arc<Flows>) -> Table {
    // Handlers parse definitions themselves, which keeps their numbers exact.
    let mut rows = Routes::new(flows.clone()).each(BYTES_MAX, |flows, is_change| Box::pin(async move { flows.prepare(is_change).await }));
    let table = flows.bridge.connectors();
    let one = "/v1/flows/{flow}";
    let on = |any| On(Kind::Flow, any);
    let save = Permission::computed(OF_DEFINITION, move |request| of_all(table, request::definition(request)));
    let save_all = Permission::computed(OF_DEFINITION, move |request| of_all(table, request::definitions(&request.body).unwrap_or_default()));
    rows.get("/v1/flows", "List all flows, without their tasks", Permission::all_or_visible(Kind::Flow), reports::list).id("listFlows");
    rows.post("/v1/flows", "Create or update several flows; all are validated before the first one is stored", save_all, changes::save_all)
        .id("saveFlows").accepts::<FlowManifest>().dry_run();
    rows.get(one, "Show a flow with its status", on(GET), reports::show).id("getFlow");
    rows.put(one, "Create or update a flow; an existing flow keeps its positions", save, changes::save)
        .id("putFlow").accepts::<FlowDefinition>().dry_run();
    rows.delete(one, "Delete a flow with its positions, state and dead letters", on(DELETE), changes::delete).id("deleteFlow");
    rows.post("/v1/flows/{flow}/pause", "Pause a flow", on(UPDATE), changes::pause).id("pauseFlow").dry_run();
    rows.post("/v1/flows/{flow}/resume", "Resume a paused flow", on(UPDATE), changes::resume).id("resumeFlow").dry_run();
    rows.post("/v1/flows/{flow}/reset", "Discard the state of a flow and move its positions", on(UPDATE), changes::reset).id("resetFlow").dry_run();
    rows.post("/v1/flows/{flow}/redrive", "Process all dead letters again, each from the step or target that failed", on(UPDATE), changes::redrive)
        .id("redriveFlow").dry_run();
    rows.post("/v1/flows/{flow}/skip", "Turn events that wait for a target into dead letters", on(UPDATE), copies::skip).id("skipFlowEvents").dry_run();
    rows.post("/v1/flows/{flow}/alter", "Run the statements for which the copies of tables wait", on(UPDATE), copies::alter).id("alterFlowCopies").dry_run();
    rows.get("/v1/flows/{flow}/tables", "List the tables of a database that a flow reads", on(GET), copies::tables).id("listFlowTables");
    rows.post("/v1/flows/{flow}/snapshot", "Read tables of a database again, beside the stream of their changes", on(UPDATE), copies::snapshot)
        .id("snapshotFlowTables").dry_run();
    rows.post("/v1/flows/{flow}/verify", "Compare the next part of a table with its copy at a SQL target", on(SUBSCRIBE), copies::verify).id("verifyFlowTable").reads();
    rows.get("/v1/flows/{flow}/dead-letters", "List the oldest dead letters that have not been redriven", on(SUBSCRIBE), reports::dead_letters).id("listFlowDeadLetters");
    rows.get("/v1/flows/{flow}/state", "List the keys of the stateful steps", on(SUBSCRIBE), reports::state).id("listFlowState");
    rows.post("/v1/flows/{flow}/preview", "Run the draft in the body, or else the saved flow, on the newest source messages, and write nothing", of_draft(table, SUBSCRIBE), drafts::preview)
        .id("previewFlow").accepts::<FlowDraft>().reads();
    rows.post("/v1/flows/{flow}/check", "Test the sources, targets and connections of the draft in the body, or else of the saved flow", of_draft(table, GET), drafts::check)
        .id("checkFlow").accepts::<FlowCheck>().reads();
    let sources = flows.bridge.sources();
    Table::from(rows).versioned(one, KIND).amend(move |document| describe_sources(sources, &mut document["components"]["schemas"]))
}

/// Returns `None` if a definition requires a super user. A body that cannot be parsed has no definitions and needs no
/// permission, because the handler rejects it.
fn of_all(table: &[Connector], all: impl IntoIterator<Item = Definition>) -> Option<Vec<Need>> {
    let needs = all.into_iter().map(|definition| needs::of_definition(table, &definition));
    Some(needs.collect::<Option<Vec<_>>>()?.concat())
}

/// A draft requires the permissions for saving it, and the saved flow one of the actions `any`.
fn of_draft(table: &'static [Connector], any: &'static [Action]) -> Permission {
    let description = "for a draft, the permissions for saving it; for the saved flow, Sub (preview) or Get (check), and Update with a sample";
    Permission::computed(description, move |request| match request::draft(request) {
        Ok(None) => {
            // A body without a definition is a sample, which chooses the input of real lookups and calls.
            let on = |any| (Kind::Flow, request.param("flow").to_owned(), any);
            let has_sample = request::has_sample(request);
            Some([on(any)].into_iter().chain(has_sample.then(|| on(UPDATE))).collect())
        }
        draft => of_all(table, draft.ok().flatten()),
    })
}

/// Adds the types of sources and their parameters to the schema of a flow.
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
