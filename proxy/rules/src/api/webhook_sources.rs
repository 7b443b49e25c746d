//! The routes that manage webhook sources.

use std::sync::Arc;

use api::Permission::On;
use api::{Call, Deleted, GET, Json, Kind, LIST, Result, UPDATE};
use api_types::lists::WebhookSourceList;
use definitions::request::{Named, named, strict_body};
use events::webhook::{Rotation, Source};
use remoting::http::Method;

use super::handler::{Answer, Rows};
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

async fn list(bridge: Arc<Bridge>, call: Call) -> Answer<WebhookSourceList> {
    Ok(Json(WebhookSourceList { webhooks: bridge.control.webhooks(call.param("bus"))? }))
}

async fn show(bridge: Arc<Bridge>, call: Call) -> Answer<Source> {
    bridge.control.webhook(call.param("bus"), call.param("webhook")).map(Json)
}

async fn save(bridge: Arc<Bridge>, call: Call) -> Answer<Source> {
    let names = [("bus", call.param("bus")), ("name", call.param("webhook"))];
    let source: Source = named(&call.request, &names)?;
    if call.dry_run {
        let diff = bridge.control.try_webhook(&source)?;
        return bridge.definitions.bus(&source.bus).map(|_| Json(diff.after.shown()));
    }
    bridge.control.save_webhook(&source).await.map(Json)
}

async fn delete(bridge: Arc<Bridge>, call: Call) -> Result<Deleted<Source>> {
    let bus = call.param("bus");
    let name = call.param("webhook");
    if call.dry_run {
        return bridge.control.webhook(bus, name).map(Deleted::DryRun);
    }
    bridge.control.delete_webhook(bus, name).await.map(|()| Deleted::Done)
}

async fn rotate(bridge: Arc<Bridge>, call: Call) -> Answer<Source> {
    let bus = call.param("bus");
    let name = call.param("webhook");
    if call.dry_run {
        return bridge.control.try_rotation(bus, name, &strict_body(&call.request)?).map(Json);
    }
    bridge.control.rotate_webhook(bus, name, &strict_body(&call.request)?).await.map(Json)
}
