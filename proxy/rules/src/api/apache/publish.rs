//! The routes of Apache's API that publish events.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{Call, Result};
use events::event::{Event, EventError};
use events::rule::DEFAULT_BUS;
use remoting::http::{Reply, Request};
use serde_json::{Value, json};

use super::failure::{Failure, WithCode as _};
use super::{answer, http_source, respond, sources};
use crate::api::encoding;
use crate::api::handler::EVENTS_BYTES_MAX;
use crate::api::put::{put_all, received, webhook_event};
use crate::bridge::Bridge;

pub(super) const WEBHOOK_PATH: &str = "/webhook/putEvents";

/// The id of an event, and the reason why the event was not stored.
type Entry = (String, Option<Failure>);

pub(super) async fn put(bridge: Arc<Bridge>, Call { request, .. }: Call) -> Result<Reply> {
    let events = match received(&request) {
        Ok(events) => events,
        Err(problem) => {
            return Ok(answer(&bridge, Err(problem).code("EventHTTPProtocolBindingInvalid")));
        }
    };
    let mut entries = vec![Entry::default(); events.len()];
    let mut by_bus: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for (index, event) in events.into_iter().enumerate() {
        let bus = event.as_ref().ok().and_then(|event| bus_of(&bridge, event));
        by_bus.entry(bus.unwrap_or(DEFAULT_BUS).to_owned()).or_default().push((index, event));
    }
    for (bus, events) in by_bus {
        let (indexes, events): (Vec<usize>, Vec<_>) = events.into_iter().unzip();
        for (index, entry) in indexes.into_iter().zip(store(&bridge, &bus, events).await) {
            entries[index] = entry;
        }
    }
    Ok(report(&bridge, &entries))
}

/// The bus that an event names. Events from Alibaba Cloud also carry `aliyuneventbusname`, which is used only if that
/// bus exists here.
fn bus_of<'e>(bridge: &Bridge, event: &'e Event) -> Option<&'e str> {
    let other = event.attribute("aliyuneventbusname");
    event
        .attribute("eventbusname")
        .or_else(|| other.filter(|bus| bridge.definitions.bus(bus).is_ok()))
}

/// Accepts a webhook whose parameter `token` is the name of a bus.
pub(super) async fn webhook(bridge: Arc<Bridge>, Call { request, .. }: Call) -> Result<Reply> {
    let bus = request.query("token").filter(|it| !it.is_empty()).unwrap_or(DEFAULT_BUS);
    let event = webhook_event(&request, format!("/webhooks/{bus}"), bridge.buses.message_id());
    Ok(report(&bridge, &store(&bridge, bus, vec![Ok(event)]).await))
}

/// Whether a request is addressed to an `HttpEvent` source.
pub(in crate::api) fn is_for_source(request: &Request) -> bool {
    request.path == WEBHOOK_PATH
        && request.query("token").is_some_and(|token| token.len() == http_source::TOKEN_BYTES)
}

/// Accepts a webhook for an `HttpEvent` source. The token is the only credential that the sender needs.
pub(in crate::api) async fn serve_source(bridge: Arc<Bridge>, mut request: Request) -> Reply {
    let accepting = async {
        let token = request.query("token").unwrap_or_default().to_owned();
        let source = sources::with_token(&bridge, &token).await?;
        http_source::check_sender(&source, &request)?;
        let _reservation = encoding::decode(&mut request, Some(EVENTS_BYTES_MAX)).await?;
        let event = http_source::event(&source, &token, request, bridge.buses.message_id())?;
        Ok::<_, Failure>(store(&bridge, &source.bus, vec![Ok(event)]).await)
    };
    match accepting.await {
        Ok(entries) => report(&bridge, &entries),
        Err(failure) => answer(&bridge, Err(failure)),
    }
}

async fn store(bridge: &Bridge, bus: &str, events: Vec<Result<Event, EventError>>) -> Vec<Entry> {
    let ids = events.iter().map(|it| it.as_ref().map(|it| it.id.clone()).unwrap_or_default());
    let ids: Vec<String> = ids.collect();
    match put_all(bridge, bus, events).await.code("EventBusNotExist") {
        Ok(all) => all.into_iter().map(|put| (put.id, put.outcome.err().map(Into::into))).collect(),
        Err(failure) => ids.into_iter().map(|id| (id, Some(failure.clone()))).collect(),
    }
}

/// Lists the result of each event. A request that stored no event fails, because many senders read only the status.
fn report(bridge: &Bridge, entries: &[Entry]) -> Reply {
    let failures: Vec<&Failure> = entries.iter().filter_map(|entry| entry.1.as_ref()).collect();
    let shown = entries.iter().map(|(id, failure)| {
        json!({"eventId": id, "errorCode": failure.as_ref().map_or("Success", |it| it.code),
            "errorMessage": failure.as_ref().map(|it| &it.message)})
    });
    let output = json!({"failedEntryCount": failures.len(), "entryList": shown.collect::<Value>()});
    // A server error takes precedence, so that the sender tries again.
    let worst = failures.iter().copied().max_by_key(|failure| failure.status);
    respond(bridge, output, worst.filter(|_| failures.len() == entries.len()))
}
