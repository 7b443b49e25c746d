//! The routes that list the dead letters of a bus with their whole events, and redrive them.

use std::sync::Arc;

use api::Permission::On;
use api::{Call, Json, Kind, READ, UPDATE};
use remoting::http::Method;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::buses::SelectionQuery;
use super::handler::{Answer, Rows};
use crate::bridge::Bridge;
use crate::control::dead_letters::{self, EventDeadLetter, Redirection, Settlement};

#[rustfmt::skip]
pub(super) fn routes(rows: &mut Rows) {
    rows.add(Method::GET, "/v1/buses/{bus}/dead-letters", "List the events that could not be delivered, with the reason for each", On(Kind::Bus, READ), list)
        .id("listDeadLetters");
    rows.add(Method::POST, "/v1/buses/{bus}/redrive", "Retry the dead letters that have not been redriven", On(Kind::Bus, UPDATE), redrive)
        .id("redrive").dry_run();
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct EventDeadLetterList {
    dead_letters: Vec<EventDeadLetter>,
}

#[derive(Deserialize, JsonSchema)]
struct RedriveQuery {
    /// Only the dead letters of this rule.
    rule: Option<String>,
    /// Only the dead letters of targets with this name.
    target: Option<String>,
    #[serde(flatten)]
    to: Redirection,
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

async fn list(bridge: Arc<Bridge>, call: Call<SelectionQuery>) -> Answer<EventDeadLetterList> {
    let listing = dead_letters::list(&bridge.buses, call.param("bus"), call.query.selection());
    Ok(Json(EventDeadLetterList { dead_letters: listing.await? }))
}

async fn redrive(bridge: Arc<Bridge>, call: Call<RedriveQuery>) -> Answer<RedrivenEvents> {
    let bus = call.param("bus");
    let RedriveQuery { rule, target, to } = &call.query;
    to.authorize(&call.caller, bus)?;

    let settlement = Settlement {
        rule: rule.as_deref(),
        target: target.as_deref(),
        to: to.clone(),
        dry_run: call.dry_run,
        ..Settlement::default()
    };
    let settled = dead_letters::settle(&bridge.buses, bus, &settlement).await?;
    let kept = Some(settled.kept()).filter(|count| *count > 0);
    Ok(Json(RedrivenEvents { redriven: settled.count, kept, warnings: settled.warnings() }))
}
