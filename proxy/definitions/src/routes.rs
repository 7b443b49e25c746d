//! The routes for connections, and for the dependents of definitions.

use std::sync::Arc;

use api::Permission::{self, AnyUser, On};
use api::{Call, DELETE, Deleted, Error, GET, Json, Kind, Result, Routes, SAVE, Table};
use api_types::dependents::{Request, Response};
use api_types::lists::ConnectionList;
use events::rule::Connection;

use crate::diff::IfExists;
use crate::request::{BYTES_MAX, Named, VisibleQuery, named};
use crate::store::Definitions;
use crate::{connections, dependents};

/// Limit (HTTP API): Body of a request for dependents.
const DEPENDENTS_BYTES_MAX: usize = 16 * 1024 * 1024;

#[rustfmt::skip]
pub fn routes(definitions: &Arc<Definitions>) -> Table {
    // Behind a load balancer, the last change may have gone to another proxy.
    let mut rows = Routes::new(definitions.clone()).each(BYTES_MAX, |it, is_change| Box::pin(async move { it.prepare(is_change).await }));
    let one = "/v1/connections/{connection}";
    rows.get("/v1/connections", "List all connections, with their secrets masked", Permission::all_or_visible(Kind::Connection), list).id("listConnections");
    rows.get(one, "Show a connection, with its secrets masked", On(Kind::Connection, GET), show).id("getConnection");
    rows.put(one, "Create or replace a connection", On(Kind::Connection, SAVE), save).id("putConnection").accepts::<Named<Connection>>().dry_run();
    rows.delete(one, "Delete a connection that no definition uses", On(Kind::Connection, DELETE), delete).id("deleteConnection");
    rows.post("/v1/dependents", "List the definitions that would prevent deletions", AnyUser, in_use).id("listDependents").reads().body_bytes_max(DEPENDENTS_BYTES_MAX);
    Table::from(rows).versioned(one, "connection")
}

async fn list(
    definitions: Arc<Definitions>,
    call: Call<VisibleQuery>,
) -> Result<Json<ConnectionList>> {
    Ok(Json(ConnectionList { connections: connections::visible(&definitions, &call.caller) }))
}

async fn show(definitions: Arc<Definitions>, call: Call) -> Result<Json<Connection>> {
    definitions.connection(call.param("connection")).map(Json)
}

async fn save(definitions: Arc<Definitions>, call: Call) -> Result<Json<Connection>> {
    let connection = named(&call.request, &[("name", call.param("connection"))])?;
    if call.dry_run {
        return Ok(Json(connections::validate(&definitions, &connection)?.after.shown()));
    }
    connections::save(&definitions, connection, IfExists::Replace).await.map(Json)
}

async fn delete(definitions: Arc<Definitions>, call: Call) -> Result<Deleted<Connection>> {
    let name = call.param("connection");
    if call.dry_run {
        let connection = definitions.connection(name)?;
        dependents::require_none(&definitions, "connection", name, Some(&call.caller))?;
        return Ok(Deleted::DryRun(connection));
    }
    connections::delete(&definitions, name, Some(&call.caller)).await.map(|()| Deleted::Done)
}

async fn in_use(definitions: Arc<Definitions>, call: Call<(), Request>) -> Result<Json<Response>> {
    // An incomplete copy would report objects as unused.
    if !definitions.is_current() {
        return Err(Error::unavailable(
            "the proxy cannot read its configuration from the brokers; try again later",
        ));
    }
    let finding = move || dependents::after(&definitions, &call.body, &call.caller);
    let found = tokio::task::spawn_blocking(finding).await;
    let in_use = found.map_err(|error| Error::internal(error.to_string()))?;
    Ok(Json(Response { in_use }))
}
