//! Code that the handlers share: adding them to the route table, size limits, and parsing of requests.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

use api::{Call, Error, Json, Permission, Result, Route, Routes};
use connector::Connector;
use events::pattern::keep_exact;
use events::unknown;
use json::Exact;
use remoting::clock;
use remoting::http::{Method, Request};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::encoding;
use crate::bridge::Bridge;
use crate::bus::past::TimeRange;

/// Limit (Events): Size of one publish request.
pub(super) const EVENTS_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Limit (Rules): Body of a request that configures events.
///
/// It applies to every request that does not publish events.
pub(super) const BYTES_MAX: usize = 4 * 1024 * 1024;

/// The default length of a queried time range.
const DAY_MS: i64 = 86_400_000;

pub(super) type Answer<T> = Result<Json<T>>;

/// The fields of a JSON object.
pub(super) type Fields = BTreeMap<String, Exact>;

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
            prepare(&bridge, &mut call.request).await?;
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

async fn prepare(bridge: &Bridge, request: &mut Request) -> Result<()> {
    if is_amazon_put(request) {
        // Its permission depends on the body, so a compressed body is refused.
        return encoding::decode(request, None).await.map(drop);
    }
    // Behind a load balancer, the last change may have gone to another proxy.
    bridge.configuration.catch_up().await;
    Ok(())
}

pub(super) fn is_amazon_put(request: &Request) -> bool {
    request.header("x-amz-target") == Some("AWSEvents.PutEvents")
}

/// Describes a body that [`named`] parses: a `T` that may omit the names in the path.
pub(super) struct Named<T>(PhantomData<T>);

impl<T: JsonSchema> JsonSchema for Named<T> {
    fn schema_name() -> Cow<'static, str> {
        format!("{}Body", T::schema_name()).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = T::json_schema(generator);
        // The path names a schema by its type, and everything else by its name.
        let in_path = if schema.pointer("/properties/name").is_some() { "name" } else { "type" };
        if let Some(Value::Array(required)) = schema.get_mut("required") {
            required.retain(|field| field != in_path);
        }
        schema
    }
}

/// The query of a list with [`Permission::all_or_visible`].
#[derive(Deserialize, JsonSchema)]
pub(super) struct VisibleQuery {
    /// Do not require the permission for all objects, and list those that the caller may see.
    #[expect(dead_code, reason = "only the permission depends on it")]
    visible: Option<bool>,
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

pub(super) fn body<T: DeserializeOwned>(request: &Request) -> Result<T> {
    parse(&request.body)
}

/// Like [`body`], but refuses unknown fields. The APIs of other products ignore them.
pub(super) fn strict_body<T: DeserializeOwned + JsonSchema>(request: &Request) -> Result<T> {
    api::check_fields::<T>(&request.body)?;
    body(request)
}

pub(super) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    parse_resource(json).map_err(invalid_body)
}

/// A pattern that `serde_json` would change is passed as a string that contains its JSON, which has the same meaning.
pub(super) fn parse_resource<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    // If parsing fails, parse the original, so that the line number in the error is correct.
    let read = keep_exact(json).and_then(|text| serde_json::from_str(&text).ok());
    read.map_or_else(|| serde_json::from_slice(json), Ok)
}

fn invalid_body(error: serde_json::Error) -> Error {
    Error::invalid(format!("the request body is invalid: {error}"))
}

/// Parses the body and fills in the names from the URL path. The body may omit these names, but must not contradict
/// them.
pub(super) fn named<T: DeserializeOwned + JsonSchema>(
    request: &Request,
    names: &[(&str, &str)],
) -> Result<T> {
    from_fields(&named_fields(request, names)?)
}

/// The first half of [`named`], for a handler that changes the fields.
pub(super) fn named_fields(request: &Request, names: &[(&str, &str)]) -> Result<Fields> {
    let json = if request.body.is_empty() { b"{}" } else { &request.body[..] };
    let quoted = keep_exact(json);
    let given =
        Exact::parse(quoted.as_ref().map_or(json, String::as_bytes)).map_err(invalid_body)?;
    let mut fields: Fields =
        given.read().map_err(|_| Error::invalid("the request body must be a JSON object"))?;
    for (field, name) in names {
        let given = fields.entry((*field).to_owned()).or_insert_with(|| Value::from(*name).into());
        if given.as_str() != Some(name) {
            let message = format!(
                "`{field}` is {given} in the body but `{name}` in the URL path; they must be the same"
            );
            return Err(Error::invalid(message));
        }
    }
    Ok(fields)
}

pub(super) fn from_fields<T: DeserializeOwned + JsonSchema>(fields: &Fields) -> Result<T> {
    let invalid = |error: serde_json::Error| Error::invalid(error.to_string());
    let given = Exact::of(fields).map_err(invalid)?;
    unknown::check::<T>(&given.rounded)?;
    given.read().map_err(invalid)
}
