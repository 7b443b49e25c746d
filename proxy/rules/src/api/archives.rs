//! The routes for archives. An archive has the permissions of its bus, which the handlers check.

use std::sync::Arc;

use api::{Call, DELETE, Deleted, Error, Json, Kind, Permission, READ};
use api_types::archives::{Archive, ArchiveList, ArchiveStatus, Effect};
use definitions::request::{Named, VisibleQuery, named};
use remoting::http::Method;
use schemars::JsonSchema;
use serde::{Deserialize as _, Serialize};
use serde_json::Value;

use super::handler::{Answer, Rows};
use super::needs;
use crate::archives::changes;
use crate::archives::is_visible;
use crate::archives::status;
use crate::bridge::Bridge;
use crate::bus::review::Reviewer;

#[rustfmt::skip]
pub(super) fn routes(rows: &mut Rows) {
    let one = "/v1/archives/{archive}";
    let checked = Permission::of_handler;
    rows.add(Method::GET, "/v1/archives", "List all archives", Permission::all_or_visible(Kind::Bus), list).id("listArchives");
    rows.add(Method::GET, one, "Show an archive", checked("Sub or Get on the bus of the archive"), show).id("getArchive");
    rows.add(Method::GET, "/v1/archives/{archive}/status", "Count the events of an archive, and those that it has yet to copy", checked("Sub or Get on the bus of the archive"), show_status)
        .id("getArchiveStatus");
    rows.add(Method::PUT, one, "Create or replace an archive; a dry run counts the events that a shorter retention drops", checked("Update and Sub on the bus of the archive"), save)
        .id("putArchive").accepts::<Named<Archive>>().dry_run();
    rows.add(Method::DELETE, one, "Delete an archive with its events; a dry run counts them", checked("Delete on the bus of the archive"), delete).id("deleteArchive");
}

#[derive(Serialize, JsonSchema)]
struct SavedArchive {
    #[serde(flatten)]
    archive: Archive,
    #[serde(flatten)]
    effect: Effect,
}

async fn list(bridge: Arc<Bridge>, call: Call<VisibleQuery>) -> Answer<ArchiveList> {
    let mut archives = bridge.all_archives();
    archives.retain(|archive| is_visible(&call.caller, archive));
    Ok(Json(ArchiveList { archives }))
}

async fn show(bridge: Arc<Bridge>, call: Call) -> api::Result<Json<Archive>> {
    Ok(Json(bridge.permitted_archive(&call.caller, call.param("archive"), READ)?.archive.clone()))
}

async fn show_status(bridge: Arc<Bridge>, call: Call) -> api::Result<Json<ArchiveStatus>> {
    let compiled = bridge.permitted_archive(&call.caller, call.param("archive"), READ)?;
    Ok(Json(status::of(&bridge.buses, &compiled.archive).await?))
}

async fn save(
    bridge: Arc<Bridge>,
    Call { request, caller, dry_run, .. }: Call,
) -> api::Result<Json<SavedArchive>> {
    let mut given: Value = named(&request, &[("name", request.param("archive"))])?;
    // A program may send back the answer to its last change.
    if let Some(fields) = given.as_object_mut() {
        fields.retain(|field, _| !matches!(field.as_str(), "losses" | "warnings"));
    }
    events::unknown::check::<Archive>(&given)?;
    let archive =
        Archive::deserialize(&given).map_err(|error| Error::invalid(error.to_string()))?;
    for (kind, name, any) in needs::of_archive(&archive.bus) {
        caller.require(kind, &name, any)?;
    }
    let (archive, mut effect) = if dry_run {
        let (diff, effect) = changes::try_save(&bridge.buses, &archive, None).await?;
        (diff.after, effect)
    } else {
        changes::save(&bridge.buses, &archive.name, &|_| Ok(archive.clone())).await?
    };
    effect.warnings.extend(Reviewer::new(&bridge.buses).warnings("archive", &archive).await);
    Ok(Json(SavedArchive { archive, effect }))
}

async fn delete(bridge: Arc<Bridge>, call: Call) -> api::Result<Deleted<Effect>> {
    let archive = &bridge.permitted_archive(&call.caller, call.param("archive"), DELETE)?.archive;
    if call.dry_run {
        return Ok(Deleted::DryRun(changes::try_delete(&bridge.buses, archive).await?));
    }
    let effect = changes::delete(&bridge.buses, &archive.name).await?;
    Ok(if effect.warnings.is_empty() { Deleted::Done } else { Deleted::Partly(effect) })
}
