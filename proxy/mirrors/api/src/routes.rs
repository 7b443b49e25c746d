//! The routes of mirrors and their permissions.

pub(crate) mod changes;
pub(crate) mod reports;

use std::sync::Arc;

use api::Permission::{On, SuperUser};
use api::{DELETE, GET, Kind, Permission, Routes, Table, UPDATE};
use mirror::definition::Definition;

use crate::record::KIND;
use crate::service::Mirrors;
use changes::MirrorManifest;

/// Limit (Mirror definitions): Body of a request about mirrors.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// All routes of mirrors.
///
/// Only a super user may save a mirror, because its patterns also cover topics and groups that do not exist yet.
#[rustfmt::skip]
pub fn routes(mirrors: &Arc<Mirrors>) -> Table {
    let mut rows = Routes::new(mirrors.clone()).each(BYTES_MAX, |it, is_change| Box::pin(async move { it.store.definitions.prepare(is_change).await }));
    let one = "/v1/mirrors/{mirror}";
    let on = |any| On(Kind::Mirror, any);
    rows.get("/v1/mirrors", "List all mirrors, without their topics and groups", Permission::all_or_visible(Kind::Mirror), reports::list).id("listMirrors");
    rows.post("/v1/mirrors", "Create or update several mirrors; all are validated before the first one is stored", SuperUser, changes::save_all)
        .id("saveMirrors").accepts::<MirrorManifest>().dry_run();
    rows.get(one, "Show a mirror with its status", on(GET), reports::show).id("getMirror");
    rows.put(one, "Create or update a mirror; a mirror that has been switched stays stopped", SuperUser, changes::save_one)
        .id("putMirror").accepts::<Definition>().dry_run();
    rows.delete(one, "Delete a mirror with its checkpoints and held messages; the copies are kept", on(DELETE), changes::delete).id("deleteMirror");
    rows.post("/v1/mirrors/{mirror}/check", "Test the sites of the draft in the body, or else of the saved mirror", of_draft(), reports::check)
        .id("checkMirror").accepts::<Definition>().reads();
    rows.post("/v1/mirrors/{mirror}/pause", "Pause a mirror", on(UPDATE), changes::pause).id("pauseMirror").dry_run();
    rows.post("/v1/mirrors/{mirror}/resume", "Resume a paused mirror, or cancel a promotion that still waits", on(UPDATE), changes::resume).id("resumeMirror").dry_run();
    rows.post("/v1/mirrors/{mirror}/promote", "Begin the planned switch to the target, which waits until nothing lags", on(UPDATE), changes::promote)
        .id("promoteMirror").dry_run();
    rows.post("/v1/mirrors/{mirror}/failover", "Begin the switch to the target without the source", on(UPDATE), changes::failover).id("failoverMirror").dry_run();
    rows.post("/v1/mirrors/{mirror}/restart", "Continue a mirror that a switch has ended, from its checkpoints", on(UPDATE), changes::restart).id("restartMirror").dry_run();
    rows.post("/v1/mirrors/{mirror}/skip-gap", "Continue after messages that the source deleted before they were copied, or after a message that the target refuses", on(UPDATE), changes::skip_gap)
        .id("skipMirrorGap").dry_run();
    Table::from(rows).versioned(one, KIND)
}

/// A draft chooses addresses and credentials, so it requires the permission for saving it.
fn of_draft() -> Permission {
    let description = "for a draft, super user; for the saved mirror, Get on Mirror:{mirror}";
    Permission::computed(description, |request| {
        let saved = (Kind::Mirror, request.param("mirror").to_owned(), GET);
        (!reports::has_draft(request)).then(|| vec![saved])
    })
}
