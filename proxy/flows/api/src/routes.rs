//! The routes of flows and their permissions.

mod changes;
mod drafts;
pub(crate) mod reports;
mod request;

use std::sync::{Arc, Weak};

use api::Permission::On;
use api::{Action, Answer, Call, DELETE, GET, Kind, Need, Permission, Route, Routes};
use api::{SUBSCRIBE, Table, UPDATE};
use connector::Connector;
use flow::Definition;
use futures_util::future::BoxFuture;
use remoting::http::{Method, Refused};
use rules::FlowApi;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use crate::control::save::Options;
use crate::needs;
use crate::service::Flows;
use request::{FlowCheck, FlowDefinition, FlowDraft, FlowManifest};

/// The size limit of a request.
const BYTES_MAX: usize = 4 * 1024 * 1024;

const OF_DEFINITION: &str =
    "Create or Update on Flow:{flow}, and the use of all that the definition refers to";

/// All routes of flows. This also adds flows to the event bridge's manifests.
#[rustfmt::skip]
pub fn routes(flows: &Arc<Flows>) -> Table {
    let weak: Weak<Flows> = Arc::downgrade(flows);
    flows.bridge.set_flow_api(weak);
    let (mut rows, table) = (Rows(Routes::new(flows.clone())), flows.bridge.connectors());
    let (one, on) = ("/v1/flows/{flow}", |any| On(Kind::Flow, any));
    let save = Permission::computed(OF_DEFINITION, move |request| of_all(table, request::definition(request)));
    let save_all = Permission::computed(OF_DEFINITION, move |request| of_all(table, request::definitions(&request.body).unwrap_or_default()));
    rows.add(Method::GET, "/v1/flows", "List all flows, without their tasks", Permission::all_or_visible(Kind::Flow), reports::list).id("listFlows");
    rows.add(Method::POST, "/v1/flows", "Create or update several flows; all are validated before the first one is stored", save_all, changes::save_all)
        .id("saveFlows").accepts::<FlowManifest>().dry_run();
    rows.add(Method::GET, one, "Show a flow with its status", on(GET), reports::show).id("getFlow");
    rows.add(Method::PUT, one, "Create or update a flow; an existing flow keeps its positions", save, changes::save)
        .id("putFlow").accepts::<FlowDefinition>().dry_run();
    rows.add(Method::DELETE, one, "Delete a flow with its positions, state and dead letters", on(DELETE), changes::delete).id("deleteFlow");
    rows.add(Method::POST, "/v1/flows/{flow}/pause", "Pause a flow", on(UPDATE), changes::pause).id("pauseFlow").dry_run();
    rows.add(Method::POST, "/v1/flows/{flow}/resume", "Resume a paused flow", on(UPDATE), changes::resume).id("resumeFlow").dry_run();
    rows.add(Method::POST, "/v1/flows/{flow}/reset", "Discard the state of a flow and move its positions", on(UPDATE), changes::reset).id("resetFlow").dry_run();
    rows.add(Method::POST, "/v1/flows/{flow}/redrive", "Process all dead letters again, each from the step or target that failed", on(UPDATE), changes::redrive)
        .id("redriveFlow").dry_run();
    rows.add(Method::GET, "/v1/flows/{flow}/dead-letters", "List the oldest dead letters that have not been redriven", on(SUBSCRIBE), reports::dead_letters).id("listFlowDeadLetters");
    rows.add(Method::GET, "/v1/flows/{flow}/state", "List the keys of the stateful steps", on(SUBSCRIBE), reports::state).id("listFlowState");
    rows.add(Method::POST, "/v1/flows/{flow}/preview", "Run the draft in the body, or else the saved flow, on the newest source messages, and write nothing", of_draft(table, SUBSCRIBE), drafts::preview)
        .id("previewFlow").accepts::<FlowDraft>().reads();
    rows.add(Method::POST, "/v1/flows/{flow}/check", "Test the sources, targets and connections of the draft in the body, or else of the saved flow", of_draft(table, GET), drafts::check)
        .id("checkFlow").accepts::<FlowCheck>().reads();
    rows.0.into()
}

struct Rows(Routes<Flows>);

impl Rows {
    /// Adds a route whose handler sees the newest configuration. Handlers parse definitions themselves, which keeps
    /// their numbers exact.
    fn add<Q, A, E, F>(
        &mut self,
        method: Method,
        path: &'static str,
        summary: &'static str,
        permission: Permission,
        handler: fn(Arc<Flows>, Call<Q>) -> F,
    ) -> &mut Route
    where
        Q: DeserializeOwned + JsonSchema + Send + 'static,
        A: Answer,
        E: Into<api::Error> + 'static,
        F: Future<Output = Result<A, E>> + Send + 'static,
    {
        let serve = move |flows: Arc<Flows>, call: Call<Q>| async move {
            flows.catch_up().await;
            handler(flows, call).await.map_err(Into::<api::Error>::into)
        };
        self.0.add(Some(method), path, summary, permission, serve).body_bytes_max(BYTES_MAX)
    }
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

impl FlowApi for Flows {
    fn apply<'a>(
        &'a self,
        manifest: &'a [u8],
        dry_run: bool,
    ) -> BoxFuture<'a, Result<(), Refused>> {
        let saving = async move {
            self.catalog.refresh().await;
            let options = Options { dry_run, ..Options::default() };
            self.control.save(&request::definitions(manifest)?, options).await
        };
        Box::pin(async { saving.await.map(drop).map_err(|it| Refused::new(it.status, it.message)) })
    }
}
