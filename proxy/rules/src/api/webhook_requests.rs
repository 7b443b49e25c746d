//! Serves the URLs of webhook sources. These routes need no cluster user, because each source verifies its sender.

use std::sync::Arc;

use api::is_cross_origin;
use api::{Error, Result};
use definitions::request::BYTES_MAX;
use events::webhook::{self, Context, Receipt, Scheme, Source};
use futures_util::future::OptionFuture;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::http::{Method, Reply, Request, Router, StatusCode, header, is_webhook_origin};
use serde_json::{Value, json};
use tracing::debug;

use super::put::{handshake_reply, keep_trace, put_one, webhook_request};
use super::{apache, encoding};
use crate::bridge::Bridge;
use crate::webhook_counts::Outcome;

/// A larger body is verified on the blocking pool, so that it does not delay the other connections of the thread.
const INLINE_BYTES_MAX: usize = 64 * 1024;

/// Adds the URLs of webhook sources and `HttpEvent` sources to `api`, whose routes require a user.
pub fn with_webhooks(api: Router, bridge: &Arc<Bridge>) -> Router {
    let api = api.merge(&routes(bridge));
    let bridge = bridge.clone();
    // `HttpEvent` sources share their path with a route that requires a user, so their requests are answered before it.
    api.guarded(move |request| {
        let serving = apache::is_for_source(request)
            .then(|| Box::pin(apache::serve_source(bridge.clone(), request.clone())));
        (OptionFuture::from(serving), None)
    })
}

/// Adds the URL of a source to the OpenAPI document. It is served outside the table, because it has no permission.
pub(super) fn describe(document: &mut Value) {
    let parameter =
        |name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}});
    document["paths"]["/v1/hooks/{bus}/{webhook}"]["post"] = json!({
        "operationId": "receiveWebhook",
        "summary": "Verify a webhook and publish it as an event",
        "description": "This operation needs no cluster user, and also accepts other methods.",
        "tags": ["hooks"],
        "security": [],
        "parameters": [parameter("bus"), parameter("webhook")],
        "responses": {
            "2XX": {"description": "The event was stored."},
            "default": {"$ref": "#/components/responses/Error"},
        },
        "x-permission": "none",
        "x-effect": "messages",
    });
}

fn routes(bridge: &Arc<Bridge>) -> Router {
    let bridge = bridge.clone();
    let handler = move |request| {
        let serving = Box::pin(serve(bridge.clone(), request));
        async move {
            serving
                .await
                .unwrap_or_else(|Error { status, message, .. }| Reply::error(status, message))
        }
    };
    Router::new().route(None, "/v1/hooks/{bus}/{webhook}", BYTES_MAX, handler.clone()).route(
        None,
        "/v1/hooks/{bus}/{webhook}/",
        BYTES_MAX,
        handler,
    )
}

async fn serve(bridge: Arc<Bridge>, request: Request) -> Result<Reply> {
    let source = find(&bridge, request.param("bus"), request.param("webhook")).await?;
    let path = source.path.clone();
    let result = match request.method {
        Method::OPTIONS => handshake_reply(&bridge, &request).map(|it| (Outcome::Handshake, it)),
        // Some senders check with HEAD that the URL exists.
        Method::HEAD => Ok((Outcome::Handshake, Reply::empty(StatusCode::OK))),
        _ => accept(&bridge, source, request).await,
    };
    let outcome = match &result {
        Ok((outcome, _)) => *outcome,
        Err(Error { status, message, .. }) => {
            debug!(path, %status, reason = message, "a webhook request was not accepted");
            let is_rejected = matches!(*status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
            if is_rejected { Outcome::Rejected } else { Outcome::Failed }
        }
    };
    bridge.webhook_counts.add(&path, outcome);
    result.map(|(_, reply)| reply)
}

/// Looks up a source, which another proxy may have saved a moment ago.
async fn find(bridge: &Bridge, bus: &str, name: &str) -> Result<Source> {
    let look_up = || bridge.control.webhook_with_secrets(bus, name);
    bridge.definitions.find_current(|| look_up().ok()).await?.map_or_else(look_up, Ok)
}

async fn accept(bridge: &Bridge, source: Source, mut request: Request) -> Result<(Outcome, Reply)> {
    // A web page does not know a secret, but it can use the address of its visitor.
    let origin = request.header("origin").filter(|origin| !is_webhook_origin(origin));
    if source.verify.scheme == Scheme::Address && is_cross_origin(origin, request.header("host")) {
        return Err(Error::new(StatusCode::FORBIDDEN, "cross-origin requests are not allowed"));
    }
    let mut received = webhook_request(&request);
    let _reservation = encoding::decode(&mut request, Some(BYTES_MAX)).await?;
    if request.body != received.body {
        received.original = Some(std::mem::replace(&mut received.body, request.body.clone()));
    }
    let bus = source.bus.clone();
    let unique_id = bridge.buses.message_id();
    let now_ms = clock::now_ms();
    let receive = move || {
        let context = Context { now_ms, unique_id: &unique_id, random: rand::random() };
        webhook::receive(&source, received, &context)
    };
    let interrupted = |_| Error::unavailable("verification was interrupted");
    let receipt = match request.body.len() > INLINE_BYTES_MAX {
        true => spawn_blocking(receive).await.map_err(interrupted)?,
        false => receive(),
    };
    let Receipt { event, answer } = receipt
        .map_err(|rejection| Error::new(status(rejection.status()), rejection.to_string()))?;
    let Some(mut event) = event else { return Ok((Outcome::Handshake, reply(answer))) };
    event.time = Some(clock::rfc3339(now_ms));
    keep_trace(&request, &mut event);
    put_one(bridge, &bus, event).await?;
    Ok((Outcome::Stored, reply(answer)))
}

fn reply(answer: webhook::Answer) -> Reply {
    let reply = match answer.body.is_empty() {
        true => Reply::empty(status(answer.status)),
        false => Reply::new(status(answer.status), "application/json", answer.body),
    };
    match answer.header {
        Some((name, value)) => reply.with_header(header::HeaderName::from_static(name), &value),
        None => reply,
    }
}

fn status(code: u16) -> StatusCode {
    StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}
