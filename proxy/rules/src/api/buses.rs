//! The routes for buses, their stored events and their dead letters.

use std::sync::Arc;

use api::Permission::{self, On};
use api::{Call, DELETE, Deleted, GET, Json, Kind, LIST, READ, Result, UPDATE};
use events::rule::Bus;
use remoting::http::{Method, Request};
use schemars::JsonSchema;
use serde::Serialize;

use super::handler::{Answer, Named, RangeQuery, Rows, flag, is_dry_run, limit, named, time_range};
use super::needs;
use crate::bridge::Bridge;
use crate::bus::past::{Selection, StoredEvent};
use crate::control::IfExists;
use crate::control::dead_letters::{self, EventDeadLetter, Redirection, Settlement};
use crate::control::trace::{self, EventTrace};

#[rustfmt::skip]
pub(super) fn routes(rows: &mut Rows) {
    let one = "/v1/buses/{bus}";
    rows.add_list("/v1/buses", "List all buses", Permission::all_or_visible(Kind::Bus), list).id("listBuses");
    rows.add(Method::GET, one, "Show a bus", On(Kind::Bus, GET), show).id("getBus");
    rows.add(Method::PUT, one, "Create or update a bus, and create its topic if necessary", needs::save_bus(), save).id("putBus").accepts::<Named<Bus>>().dry_run();
    rows.add(Method::DELETE, one, "Delete a bus that has no rules; its topic is kept", On(Kind::Bus, DELETE), delete).id("deleteBus");
    rows.add(Method::GET, "/v1/buses/{bus}/events", "List the stored events of a bus", On(Kind::Bus, READ), events)
        .id("listEvents").own_query::<EventQuery>();
    rows.add(Method::GET, "/v1/buses/{bus}/events/{event}", "Show an event with its matching rules and delivery attempts", On(Kind::Bus, READ), event)
        .id("getEvent").own_query::<SourceQuery>();
    rows.add(Method::GET, "/v1/buses/{bus}/dead-letters", "List the events that could not be delivered, with the reason for each", On(Kind::Bus, READ), dead)
        .id("listDeadLetters").own_query::<SelectionQuery>();
    rows.add_with_caller(Method::POST, "/v1/buses/{bus}/redrive", "Retry the dead letters that have not been redriven", On(Kind::Bus, UPDATE), redrive)
        .id("redrive").own_query::<RedriveQuery>().dry_run();
}

#[derive(Serialize, JsonSchema)]
struct BusList {
    buses: Vec<Bus>,
}

#[derive(Serialize, JsonSchema)]
struct EventList {
    events: Vec<StoredEvent>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct EventDeadLetterList {
    dead_letters: Vec<EventDeadLetter>,
}

#[derive(Serialize, JsonSchema)]
struct RedrivenEvents {
    redriven: usize,
    /// The number of selected dead letters that stay. The field is absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    kept: Option<usize>,
    /// The reasons why they stay.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(JsonSchema)]
#[expect(dead_code, reason = "the type only describes a query")]
struct SelectionQuery {
    #[schemars(flatten)]
    range: RangeQuery,
    /// The maximum number of events; the default is 100.
    #[schemars(range(min = 1, max = 1000))]
    limit: Option<usize>,
    /// List the newest events first, instead of the oldest.
    newest: Option<bool>,
}

#[derive(JsonSchema)]
#[expect(dead_code, reason = "the type only describes a query")]
struct EventQuery {
    #[schemars(flatten)]
    selection: SelectionQuery,
    /// Only events of this type.
    r#type: Option<String>,
    /// Only events of this source.
    source: Option<String>,
}

#[derive(JsonSchema)]
#[expect(dead_code, reason = "the type only describes a query")]
struct SourceQuery {
    /// The source of the event. The default is the source of the newest event with this id.
    source: Option<String>,
}

#[derive(JsonSchema)]
#[expect(dead_code, reason = "the type only describes a query")]
struct RedriveQuery {
    /// Only the dead letters of this rule.
    rule: Option<String>,
    /// Only the dead letters of targets with this name.
    target: Option<String>,
    #[schemars(flatten)]
    to: Redirection,
}

fn selection(request: &Request) -> Result<Selection> {
    let range = time_range(request)?;
    let limit = limit(request)?;
    Ok(Selection { range, limit, newest_first: flag(request, "newest")? })
}

fn list(bridge: &Bridge, call: &Call) -> Answer<BusList> {
    let mut buses = bridge.configuration.plan().buses();
    buses.retain(|bus| call.caller.may(Kind::Bus, &bus.name, LIST));
    Ok(Json(BusList { buses }))
}

async fn show(bridge: Arc<Bridge>, request: Request) -> Answer<Bus> {
    bridge.configuration.bus(request.param("bus")).map(Json)
}

async fn save(bridge: Arc<Bridge>, request: Request) -> Answer<Bus> {
    let bus: Bus = named(&request, &[("name", request.param("bus"))])?;
    if is_dry_run(&request) {
        bridge.control.check_default_topic(&bus).await?;
        return Ok(Json(bridge.control.try_bus(&bus)?.after));
    }
    bridge.control.save_bus(bus, IfExists::Replace).await.map(Json)
}

async fn delete(bridge: Arc<Bridge>, request: Request) -> Result<Deleted<Bus>> {
    if is_dry_run(&request) {
        return bridge.control.try_delete_bus(request.param("bus")).map(Deleted::DryRun);
    }
    bridge.control.delete_bus(request.param("bus")).await.map(|()| Deleted::Done)
}

async fn events(bridge: Arc<Bridge>, request: Request) -> Answer<EventList> {
    let kind = request.query("type");
    let source = request.query("source");
    let events =
        bridge.buses.events(request.param("bus"), selection(&request)?, kind, source).await?;
    Ok(Json(EventList { events }))
}

async fn event(bridge: Arc<Bridge>, request: Request) -> Answer<EventTrace> {
    let source = request.query("source");
    trace::event(&bridge.buses, request.param("bus"), request.param("event"), source)
        .await
        .map(Json)
}

async fn dead(bridge: Arc<Bridge>, request: Request) -> Answer<EventDeadLetterList> {
    let listing = dead_letters::list(&bridge.buses, request.param("bus"), selection(&request)?);
    Ok(Json(EventDeadLetterList { dead_letters: listing.await? }))
}

async fn redrive(bridge: Arc<Bridge>, call: Call) -> Answer<RedrivenEvents> {
    let request = &call.request;
    let bus = request.param("bus");
    let text = |name: &str| request.query(name).map(str::to_owned);
    let to = Redirection { to_rule: text("toRule"), to_target: text("toTarget") };
    to.authorize(&call.caller, bus)?;

    let rule = request.query("rule");
    let target = request.query("target");
    let dry_run = is_dry_run(request);
    let settlement = Settlement { rule, target, to, dry_run, ..Default::default() };
    let settled = dead_letters::settle(&bridge.buses, bus, &settlement).await?;
    let kept = Some(settled.kept()).filter(|count| *count > 0);
    Ok(Json(RedrivenEvents { redriven: settled.count, kept, warnings: settled.warnings() }))
}
