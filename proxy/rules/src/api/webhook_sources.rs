//! The routes that manage webhook sources.

use std::sync::Arc;

use api::Permission::On;
use api::{Deleted, GET, Json, Kind, LIST, Result, UPDATE};
use events::webhook::{Rotation, Source};
use remoting::http::{Method, Request};
use schemars::JsonSchema;
use serde::Serialize;

use super::handler::{Answer, Named, Rows, is_dry_run, named, strict_body};
use super::needs::SAVE_WEBHOOK;
use crate::bridge::Bridge;

#[rustfmt::skip]
pub(super) fn routes(rows: &mut Rows) {
    let one = "/v1/buses/{bus}/webhooks/{webhook}";
    rows.add(Method::GET, "/v1/buses/{bus}/webhooks", "List the webhook sources of a bus, without their secrets", On(Kind::Bus, LIST), list).id("listWebhookSources");
    rows.add(Method::GET, one, "Show a webhook source, without its secrets", On(Kind::Bus, GET), show).id("getWebhookSource");
    rows.add(Method::PUT, one, "Create or replace a webhook source", SAVE_WEBHOOK, save).id("putWebhookSource").accepts::<Named<Source>>().dry_run();
    rows.add(Method::DELETE, one, "Delete a webhook source", On(Kind::Bus, UPDATE), delete).id("deleteWebhookSource");
    rows.add(Method::POST, "/v1/buses/{bus}/webhooks/{webhook}/rotate", "Set new secrets, and keep the current ones as the previous secrets", SAVE_WEBHOOK, rotate)
        .id("rotateWebhookSecrets").accepts::<Rotation>().dry_run();
}

#[derive(Serialize, JsonSchema)]
struct WebhookSourceList {
    webhooks: Vec<Source>,
}

async fn list(bridge: Arc<Bridge>, request: Request) -> Answer<WebhookSourceList> {
    Ok(Json(WebhookSourceList { webhooks: bridge.control.webhooks(request.param("bus"))? }))
}

async fn show(bridge: Arc<Bridge>, request: Request) -> Answer<Source> {
    bridge.control.webhook(request.param("bus"), request.param("webhook")).map(Json)
}

async fn save(bridge: Arc<Bridge>, request: Request) -> Answer<Source> {
    let names = [("bus", request.param("bus")), ("name", request.param("webhook"))];
    let source: Source = named(&request, &names)?;
    if is_dry_run(&request) {
        let trial = bridge.control.try_webhook(&source)?;
        return bridge.configuration.bus(&source.bus).map(|_| Json(trial.after.shown()));
    }
    bridge.control.save_webhook(&source).await.map(Json)
}

async fn delete(bridge: Arc<Bridge>, request: Request) -> Result<Deleted<Source>> {
    let bus = request.param("bus");
    let name = request.param("webhook");
    if is_dry_run(&request) {
        return bridge.control.webhook(bus, name).map(Deleted::DryRun);
    }
    bridge.control.delete_webhook(bus, name).await.map(|()| Deleted::Done)
}

async fn rotate(bridge: Arc<Bridge>, request: Request) -> Answer<Source> {
    let bus = request.param("bus");
    let name = request.param("webhook");
    if is_dry_run(&request) {
        return bridge.control.try_rotation(bus, name, &strict_body(&request)?).map(Json);
    }
    bridge.control.rotate_webhook(bus, name, &strict_body(&request)?).await.map(Json)
}
