//! The routes of mirrors and their permissions.

mod changes;
pub(crate) mod reports;

use std::sync::{Arc, Weak};

use api::Permission::{On, SuperUser};
use api::{Answer, Call, DELETE, GET, Kind, Permission, Route, Routes, Table, UPDATE};
use mirror::definition::Definition;
use remoting::http::Method;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use crate::service::Mirrors;
use changes::MirrorManifest;

/// The size limit of a request.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// All routes of mirrors. This also adds mirrors to the event bridge's manifests.
///
/// Only a super user may save a mirror, because its patterns also cover topics and groups that do not exist yet.
#[rustfmt::skip]
pub fn routes(mirrors: &Arc<Mirrors>) -> Table {
    let weak: Weak<Mirrors> = Arc::downgrade(mirrors);
    mirrors.store.0.set_mirror_api(weak);
    let mut rows = Rows(Routes::new(mirrors.clone()));
    let (one, on) = ("/v1/mirrors/{mirror}", |any| On(Kind::Mirror, any));
    rows.add(Method::GET, "/v1/mirrors", "List all mirrors, without their topics and groups", Permission::all_or_visible(Kind::Mirror), reports::list).id("listMirrors");
    rows.add(Method::POST, "/v1/mirrors", "Create or update several mirrors; all are validated before the first one is stored", SuperUser, changes::save_all)
        .id("saveMirrors").accepts::<MirrorManifest>().dry_run();
    rows.add(Method::GET, one, "Show a mirror with its status", on(GET), reports::show).id("getMirror");
    rows.add(Method::PUT, one, "Create or update a mirror; a mirror that has been switched stays stopped", SuperUser, changes::save_one)
        .id("putMirror").accepts::<Definition>().dry_run();
    rows.add(Method::DELETE, one, "Delete a mirror with its checkpoints and held messages; the copies are kept", on(DELETE), changes::delete).id("deleteMirror");
    rows.add(Method::POST, "/v1/mirrors/{mirror}/check", "Test the sites of the draft in the body, or else of the saved mirror", of_draft(), reports::check)
        .id("checkMirror").accepts::<Definition>().reads();
    rows.add(Method::POST, "/v1/mirrors/{mirror}/pause", "Pause a mirror", on(UPDATE), changes::pause).id("pauseMirror").dry_run();
    rows.add(Method::POST, "/v1/mirrors/{mirror}/resume", "Resume a paused mirror, or cancel a promotion that still waits", on(UPDATE), changes::resume).id("resumeMirror").dry_run();
    rows.add(Method::POST, "/v1/mirrors/{mirror}/promote", "Begin the planned switch to the target, which waits until nothing lags", on(UPDATE), changes::promote)
        .id("promoteMirror").dry_run();
    rows.add(Method::POST, "/v1/mirrors/{mirror}/failover", "Begin the switch to the target without the source", on(UPDATE), changes::failover).id("failoverMirror").dry_run();
    rows.add(Method::POST, "/v1/mirrors/{mirror}/restart", "Continue a mirror that a switch has ended, from its checkpoints", on(UPDATE), changes::restart).id("restartMirror").dry_run();
    rows.add(Method::POST, "/v1/mirrors/{mirror}/skip-gap", "Continue after messages that the source deleted before they were copied, or after a message that the target refuses", on(UPDATE), changes::skip_gap)
        .id("skipMirrorGap").dry_run();
    rows.0.into()
}

struct Rows(Routes<Mirrors>);

impl Rows {
    /// Adds a route whose handler sees every change that any proxy has acknowledged.
    fn add<Q, A, F>(
        &mut self,
        method: Method,
        path: &'static str,
        summary: &'static str,
        permission: Permission,
        handler: fn(Arc<Mirrors>, Call<Q>) -> F,
    ) -> &mut Route
    where
        Q: DeserializeOwned + JsonSchema + Send + 'static,
        A: Answer,
        F: Future<Output = api::Result<A>> + Send + 'static,
    {
        let serve = move |mirrors: Arc<Mirrors>, call: Call<Q>| async move {
            mirrors.store.0.catch_up().await;
            handler(mirrors, call).await
        };
        self.0.add(Some(method), path, summary, permission, serve).body_bytes_max(BYTES_MAX)
    }
}

/// A draft chooses addresses and credentials, so it requires the permission for saving it.
fn of_draft() -> Permission {
    let description = "for a draft, super user; for the saved mirror, Get on Mirror:{mirror}";
    Permission::computed(description, |request| {
        let saved = (Kind::Mirror, request.param("mirror").to_owned(), GET);
        (!reports::has_draft(request)).then(|| vec![saved])
    })
}
