//! Code that the handlers share: adding them to the route table, size limits, and time ranges.

use std::sync::Arc;

use api::{Call, Json, Permission, Result, Route, Routes};
use connector::Connector;
use definitions::request::BYTES_MAX;
use remoting::clock;
use remoting::http::{Method, Request};
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::encoding;
use crate::bridge::Bridge;
use crate::bus::past::TimeRange;

/// Limit (Events): Size of one publish request.
pub(super) const EVENTS_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The default length of a queried time range.
const DAY_MS: i64 = 86_400_000;

pub(super) type Answer<T> = Result<Json<T>>;

/// The routes of the event bridge. The handlers parse their bodies themselves, which keeps numbers exact.
pub(super) struct Rows {
    pub(super) routes: Routes<Bridge>,
    pub(super) connectors: &'static [Connector],
}

impl Rows {
    pub(super) fn new(bridge: &Arc<Bridge>) -> Self {
        Self { routes: Routes::new(bridge.clone()), connectors: bridge.configuration.connectors }
    }

    /// Adds a route that reads or changes the configuration.
    pub(super) fn add<Q, A, F>(
        &mut self,
        method: Method,
        path: &'static str,
        summary: &'static str,
        permission: Permission,
        handler: fn(Arc<Bridge>, Call<Q>) -> F,
    ) -> &mut Route
    where
        Q: DeserializeOwned + JsonSchema + Send + 'static,
        A: api::Answer,
        F: Future<Output = Result<A>> + Send + 'static,
    {
        let serve = move |bridge: Arc<Bridge>, mut call: Call<Q>| async move {
            prepare(&bridge, &mut call.request, call.is_change).await?;
            handler(bridge, call).await
        };
        self.routes.add(Some(method), path, summary, permission, serve).body_bytes_max(BYTES_MAX)
    }

    /// Adds a route that publishes events. Its permission must not depend on the body, which may be compressed.
    pub(super) fn add_for_events<A, F>(
        &mut self,
        method: Option<Method>,
        path: &'static str,
        summary: &'static str,
        permission: Permission,
        handler: fn(Arc<Bridge>, Call) -> F,
    ) -> &mut Route
    where
        A: api::Answer,
        F: Future<Output = Result<A>> + Send + 'static,
    {
        let serve = move |bridge: Arc<Bridge>, mut call: Call| async move {
            let _reservation = encoding::decode(&mut call.request, Some(EVENTS_BYTES_MAX)).await?;
            handler(bridge, call).await
        };
        let route = self.routes.add(method, path, summary, permission, serve);
        route.body_bytes_max(EVENTS_BYTES_MAX).moves_messages().for_senders()
    }
}

async fn prepare(bridge: &Bridge, request: &mut Request, is_change: bool) -> Result<()> {
    if is_amazon_put(request) {
        // Its permission depends on the body, so a compressed body is refused.
        return encoding::decode(request, None).await.map(drop);
    }
    bridge.definitions.prepare(is_change).await
}

pub(super) fn is_amazon_put(request: &Request) -> bool {
    request.header("x-amz-target") == Some("AWSEvents.PutEvents")
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct RangeQuery {
    /// The start of the time range, in milliseconds since 1970. The default is one day before the end.
    from_ms: Option<i64>,
    /// The end of the time range, in milliseconds since 1970. The default is the current time.
    until_ms: Option<i64>,
}

impl RangeQuery {
    pub(super) fn range(&self) -> TimeRange {
        let until_ms = self.until_ms.unwrap_or_else(|| clock::now_ms() + 1000);
        let from_ms = self.from_ms.unwrap_or_else(|| until_ms.saturating_sub(DAY_MS));
        TimeRange { from_ms, until_ms }
    }
}
