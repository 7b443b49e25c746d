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
use serde::Serialize;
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

/// Maximum number of events in one response.
const LISTED_MAX: usize = 1000;

pub(super) type Answer<T> = Result<Json<T>>;

/// The fields of a JSON object.
pub(super) type Fields = BTreeMap<String, Exact>;

/// The routes of the event bridge.
///
/// Released clients may send query parameters that a route does not know, so these handlers parse their requests
/// themselves, and each row describes the query and the body.
pub(super) struct Rows {
    pub(super) routes: Routes<Bridge>,
    pub(super) connectors: &'static [Connector],
}

impl Rows {
    pub(super) fn new(bridge: &Arc<Bridge>) -> Self {
        Self { routes: Routes::new(bridge.clone()), connectors: bridge.configuration.connectors }
    }

    /// Adds a route that reads or changes the configuration.
    pub(super) fn add<A: api::Answer, F: Future<Output = Result<A>> + Send + 'static>(
        &mut self,
        method: Method,
        path: &'static str,
        summary: &'static str,
        permission: Permission,
        handler: fn(Arc<Bridge>, Request) -> F,
    ) -> &mut Route {
        let serve = move |bridge: Arc<Bridge>, call: Call| handler(bridge, call.request);
        self.add_with_caller(method, path, summary, permission, serve)
    }

    /// Like [`Self::add`], for a handler whose answer depends on the caller's permissions.
    pub(super) fn add_with_caller<
        A: api::Answer,
        F: Future<Output = Result<A>> + Send + 'static,
    >(
        &mut self,
        method: Method,
        path: &'static str,
        summary: &'static str,
        permission: Permission,
        handler: impl Fn(Arc<Bridge>, Call) -> F + Copy + Send + Sync + 'static,
    ) -> &mut Route {
        let serve = move |bridge: Arc<Bridge>, mut call: Call| async move {
            prepare(&bridge, &mut call.request).await?;
            handler(bridge, call).await
        };
        let route = self.routes.add(Some(method), path, summary, permission, serve);
        route.body_bytes_max(BYTES_MAX).own_query::<()>()
    }

    /// Adds a list whose handler shows only the objects that the caller may see.
    pub(super) fn add_list<T: Serialize + JsonSchema + Send + 'static>(
        &mut self,
        path: &'static str,
        summary: &'static str,
        permission: Permission,
        handler: fn(&Bridge, &Call) -> Answer<T>,
    ) -> &mut Route {
        let serve = move |bridge: Arc<Bridge>, call: Call| async move {
            if call.request.query("visible").is_some_and(|text| text.parse::<bool>().is_err()) {
                let message = "the query parameter `visible` must be true or false";
                return Err(Error::invalid_parameter("visible", message));
            }
            bridge.configuration.catch_up().await;
            handler(&bridge, &call)
        };
        self.routes.get(path, summary, permission, serve).own_query::<VisibleQuery>()
    }

    /// Adds a route that publishes events. Its permission must not depend on the body, which may be compressed.
    pub(super) fn add_for_events<A, F>(
        &mut self,
        method: Option<Method>,
        path: &'static str,
        summary: &'static str,
        permission: Permission,
        handler: fn(Arc<Bridge>, Request) -> F,
    ) -> &mut Route
    where
        A: api::Answer,
        F: Future<Output = Result<A>> + Send + 'static,
    {
        let serve = move |bridge: Arc<Bridge>, call: Call| async move {
            let mut request = call.request;
            let _reservation = encoding::decode(&mut request, Some(EVENTS_BYTES_MAX)).await?;
            handler(bridge, request).await
        };
        let route = self.routes.add(method, path, summary, permission, serve);
        route.body_bytes_max(EVENTS_BYTES_MAX).own_query::<()>().moves_messages().for_senders()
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

/// Whether the request is a dry run. The table has validated the parameter.
pub(super) fn is_dry_run(request: &Request) -> bool {
    request.query("dryRun") == Some("true")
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

#[derive(JsonSchema)]
#[expect(dead_code, reason = "the type only describes a query")]
struct VisibleQuery {
    /// Do not require the permission for all objects, and list those that the caller may see.
    visible: Option<bool>,
}

/// Describes the parameters that [`time_range`] parses.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
#[expect(dead_code, reason = "the type only describes a query")]
pub(super) struct RangeQuery {
    /// The start of the time range, in milliseconds since 1970. The default is one day before the end.
    from_ms: Option<i64>,
    /// The end of the time range, in milliseconds since 1970. The default is the current time.
    until_ms: Option<i64>,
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

pub(super) fn number(request: &Request, name: &str) -> Result<Option<i64>> {
    let read = |text: &str| {
        text.parse()
            .map_err(|_| Error::invalid(format!("`{name}` must be an integer, not `{text}`")))
    };
    request.query(name).map(read).transpose()
}

/// The time range in `fromMs` and `untilMs`; by default the last 24 hours.
pub(super) fn time_range(request: &Request) -> Result<TimeRange> {
    let until_ms = number(request, "untilMs")?.unwrap_or_else(|| clock::now_ms() + 1000);
    let from_ms = number(request, "fromMs")?.unwrap_or_else(|| until_ms.saturating_sub(DAY_MS));
    Ok(TimeRange { from_ms, until_ms })
}

pub(super) fn limit(request: &Request) -> Result<usize> {
    let limit = usize::try_from(number(request, "limit")?.unwrap_or(100)).unwrap_or(0);
    if !(1..=LISTED_MAX).contains(&limit) {
        return Err(Error::invalid(format!("`limit` must be from 1 to {LISTED_MAX}")));
    }
    Ok(limit)
}

pub(super) fn flag(request: &Request, name: &str) -> Result<bool> {
    let invalid =
        |text| Error::invalid(format!("`{name}` must be `true` or `false`, not `{text}`"));
    request.query(name).map_or(Ok(false), |text| text.parse().map_err(|_| invalid(text)))
}
