//! The routes for connections, API destinations and the list of connectors.

use std::sync::Arc;

use api::Permission::{self, On};
use api::{Call, DELETE, Deleted, GET, Json, Kind, LIST, Result, SAVE};
use connector::catalog::Catalog;
use events::rule::{Connection, Destination};
use events::secrets::HasSecrets as _;
use remoting::http::Method;
use schemars::JsonSchema;
use serde::Serialize;

use super::handler::{Answer, Named, Rows, VisibleQuery, named};
use super::needs;
use crate::bridge::Bridge;
use crate::control::IfExists;
use crate::control::references::References;

#[rustfmt::skip]
pub(super) fn routes(rows: &mut Rows) {
    let one = "/v1/destinations/{destination}";
    rows.add(Method::GET, "/v1/destinations", "List all API destinations", Permission::all_or_visible(Kind::Destination), destinations).id("listDestinations");
    rows.add(Method::GET, one, "Show an API destination", On(Kind::Destination, GET), destination).id("getDestination");
    rows.add(Method::PUT, one, "Create or replace an API destination", needs::save_destination(), save_destination).id("putDestination").accepts::<Named<Destination>>().dry_run();
    rows.add(Method::DELETE, one, "Delete an API destination that no target refers to", On(Kind::Destination, DELETE), delete_destination).id("deleteDestination");
    let one = "/v1/connections/{connection}";
    rows.add(Method::GET, "/v1/connections", "List all connections, with their secrets masked", Permission::all_or_visible(Kind::Connection), connections).id("listConnections");
    rows.add(Method::GET, one, "Show a connection, with its secrets masked", On(Kind::Connection, GET), connection).id("getConnection");
    rows.add(Method::PUT, one, "Create or replace a connection", On(Kind::Connection, SAVE), save_connection).id("putConnection").accepts::<Named<Connection>>().dry_run();
    rows.add(Method::DELETE, one, "Delete a connection", On(Kind::Connection, DELETE), delete_connection).id("deleteConnection");
    rows.add(Method::GET, "/v1/connectors", "List the types of targets and sources, with their parameters", Permission::AnyUser, connector_types).id("listConnectors");
}

#[derive(Serialize, JsonSchema)]
struct DestinationList {
    destinations: Vec<Destination>,
}

#[derive(Serialize, JsonSchema)]
struct ConnectionList {
    connections: Vec<Connection>,
}

/// The effect of deleting a connection.
#[derive(Serialize, JsonSchema)]
struct ConnectionUse {
    /// The number of targets of rules whose deliveries would fail without the connection.
    targets: usize,
}

async fn connector_types(bridge: Arc<Bridge>, _: Call) -> Answer<Catalog> {
    Ok(Json(Catalog::new(bridge.connectors(), bridge.sources())))
}

async fn destinations(bridge: Arc<Bridge>, call: Call<VisibleQuery>) -> Answer<DestinationList> {
    let mut destinations = bridge.configuration.plan().destinations();
    destinations.retain(|it| call.caller.may(Kind::Destination, &it.name, LIST));
    Ok(Json(DestinationList {
        destinations: destinations.iter().map(Destination::masked).collect(),
    }))
}

async fn destination(bridge: Arc<Bridge>, call: Call) -> Answer<Destination> {
    bridge.configuration.destination(call.param("destination")).map(|it| Json(it.masked()))
}

async fn save_destination(bridge: Arc<Bridge>, call: Call) -> Answer<Destination> {
    let destination = named(&call.request, &[("name", call.param("destination"))])?;
    if call.dry_run {
        let references = References::stored(&bridge.configuration);
        return Ok(Json(bridge.control.try_destination(destination, &references)?.after.masked()));
    }
    bridge.control.save_destination(destination, IfExists::Replace).await.map(Json)
}

async fn delete_destination(bridge: Arc<Bridge>, call: Call) -> Result<Deleted<Destination>> {
    let name = call.param("destination");
    if call.dry_run {
        return bridge.control.try_delete_destination(name).map(Deleted::DryRun);
    }
    bridge.control.delete_destination(name).await.map(|()| Deleted::Done)
}

async fn connections(bridge: Arc<Bridge>, call: Call<VisibleQuery>) -> Answer<ConnectionList> {
    let mut all = bridge.configuration.plan().connections();
    all.retain(|it| call.caller.may(Kind::Connection, &it.name, LIST));
    Ok(Json(ConnectionList {
        connections: all.iter().map(|connection| connection.shown()).collect(),
    }))
}

async fn connection(bridge: Arc<Bridge>, call: Call) -> Answer<Connection> {
    bridge.configuration.connection(call.param("connection")).map(Json)
}

async fn save_connection(bridge: Arc<Bridge>, call: Call) -> Answer<Connection> {
    let connection = named(&call.request, &[("name", call.param("connection"))])?;
    if call.dry_run {
        return Ok(Json(bridge.control.try_connection(&connection)?.after.shown()));
    }
    bridge.control.save_connection(connection, IfExists::Replace).await.map(Json)
}

async fn delete_connection(bridge: Arc<Bridge>, call: Call) -> Result<Deleted<ConnectionUse>> {
    let name = call.param("connection");
    if call.dry_run {
        bridge.configuration.connection(name)?;
        bridge.check_connection_is_unused(name)?;
        let rules = bridge.configuration.plan().all_rules();
        let targets = rules.iter().flat_map(|rule| &rule.targets);
        let targets = targets.filter(|it| it.target.connection.as_deref() == Some(name)).count();
        return Ok(Deleted::DryRun(ConnectionUse { targets }));
    }
    bridge.delete_connection(name).await.map(|()| Deleted::Done)
}
