//! What the event bridge answers over HTTP: events in, and everything that manages them. `openapi` describes it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use eventbridge::rule::{Bus, Connection, Progress, Replay, Rule, State};
use futures_util::future::BoxFuture;
use remoting::clock;
use remoting::http::{Method, Reply, Request, Router, StatusCode};
use serde_json::{Value, json};

use super::Bridge;
use super::past::Span;
use super::problem::Problem;
use super::ready::Ready;

/// Makes an async function one that a table can hold.
macro_rules! boxed {
    ($handler:expr) => {
        |bridge, request| Box::pin($handler(bridge, request))
    };
}

pub(super) mod amazon;
mod apache;
mod apply;
mod openapi;
mod put;
mod registry;
mod schemas;
mod test;

/// Bytes of a request with events.
const EVENTS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes of any other request.
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// A day.
const DAY_MS: i64 = 86_400_000;
/// Events in one answer.
const LISTED_MAX: usize = 1000;

type Answer = Result<Reply, Problem>;

/// A handler for the router: a problem is an answer, too.
fn with<F, A>(
    bridge: &Arc<Bridge>,
    handler: F,
) -> impl Fn(Request) -> BoxFuture<'static, Reply> + use<F, A>
where
    F: Fn(Arc<Bridge>, Request) -> A + Send + Sync + 'static,
    A: Future<Output = Answer> + Send + 'static,
{
    let bridge = bridge.clone();
    move |request| {
        if is_cross_origin(request.header("origin"), request.header("host")) {
            let message = "requests of other web sites are not served";
            return Box::pin(async move { Reply::error(StatusCode::FORBIDDEN, message) });
        }
        let manages = (!puts_events(&request)).then(|| bridge.clone());
        let answering = handler(bridge.clone(), request);
        Box::pin(async move {
            // Behind a load balancer, the last change may have gone to another proxy.
            if let Some(bridge) = manages {
                bridge.catch_up().await;
            }
            answering
                .await
                .unwrap_or_else(|Problem { status, message }| Reply::error(status, message))
        })
    }
}

/// Whether a request brings events, by any of the APIs.
fn puts_events(request: &Request) -> bool {
    let path = &request.path;
    request.method == Method::POST && path.ends_with("/events")
        || path.starts_with("/v1/webhooks/")
        || path.ends_with("/putEvents")
        || request.header("x-amz-target") == Some("AWSEvents.PutEvents")
}

/// Whether a browser sends this for a page of another server: its user has not asked for it.
fn is_cross_origin(origin: Option<&str>, host: Option<&str>) -> bool {
    let Some(origin) = origin else { return false };
    origin.split_once("://").map(|(_, host)| host) != host
}

/// Everything the event bridge answers.
pub(crate) fn routes(bridge: &Arc<Bridge>) -> Router {
    let on = |router: Router, method, pattern, handler: Handler| {
        router.route(method, pattern, BYTES_MAX, with(bridge, handler))
    };
    let mut router = Router::new().route(
        Method::POST,
        "/v1/buses/{bus}/events",
        EVENTS_BYTES_MAX,
        with(bridge, put::put_events),
    );
    for (method, pattern, handler) in table() {
        router = on(router, method, pattern, handler);
    }
    for path in ["/v1/webhooks/{bus}", "/v1/webhooks/{bus}/", "/v1/webhooks/{bus}/{*path}"] {
        router = router.route(Method::OPTIONS, path, BYTES_MAX, with(bridge, put::allow));
        router = router.route(None, path, EVENTS_BYTES_MAX, with(bridge, put::webhook));
    }
    let router = router.get("/v1/openapi.json", async |_| openapi::document());
    let router = registry::routes(router, bridge);
    apache::routes(amazon::routes(router, bridge), bridge)
}

type Handler = fn(Arc<Bridge>, Request) -> BoxFuture<'static, Answer>;

fn table() -> Vec<(Method, &'static str, Handler)> {
    let (get, put, post, delete) = (Method::GET, Method::PUT, Method::POST, Method::DELETE);
    let mut table: Vec<(Method, &'static str, Handler)> = vec![
        (get.clone(), "/v1/buses", boxed!(buses)),
        (get.clone(), "/v1/buses/{bus}", boxed!(bus)),
        (put.clone(), "/v1/buses/{bus}", boxed!(save_bus)),
        (delete.clone(), "/v1/buses/{bus}", boxed!(delete_bus)),
        (get.clone(), "/v1/buses/{bus}/events", boxed!(events)),
        (Method::OPTIONS, "/v1/buses/{bus}/events", boxed!(put::allow)),
        (get.clone(), "/v1/buses/{bus}/events/{event}", boxed!(event)),
        (get.clone(), "/v1/buses/{bus}/dead-letters", boxed!(dead_letters)),
        (post.clone(), "/v1/buses/{bus}/redrive", boxed!(redrive)),
        (post.clone(), "/v1/buses/{bus}/dry-run", boxed!(dry_run)),
        (post.clone(), "/v1/buses/{bus}/explain", boxed!(explain)),
        (get.clone(), "/v1/buses/{bus}/rules", boxed!(rules)),
        (get.clone(), "/v1/buses/{bus}/rules/{rule}", boxed!(rule)),
        (put.clone(), "/v1/buses/{bus}/rules/{rule}", boxed!(save_rule)),
        (delete.clone(), "/v1/buses/{bus}/rules/{rule}", boxed!(delete_rule)),
        (post.clone(), "/v1/buses/{bus}/rules/{rule}/{state}", boxed!(set_state)),
        (get.clone(), "/v1/buses/{bus}/rules/{rule}/times", boxed!(test::times)),
        (put.clone(), "/v1/buses/{bus}/rules/{rule}/targets/{target}", boxed!(save_target)),
        (delete.clone(), "/v1/buses/{bus}/rules/{rule}/targets/{target}", boxed!(delete_target)),
        (get.clone(), "/v1/buses/{bus}/replays", boxed!(replays)),
        (get.clone(), "/v1/buses/{bus}/replays/{replay}", boxed!(replay)),
        (put.clone(), "/v1/buses/{bus}/replays/{replay}", boxed!(start_replay)),
        (post.clone(), "/v1/buses/{bus}/replays/{replay}/cancel", boxed!(cancel_replay)),
        (delete.clone(), "/v1/buses/{bus}/replays/{replay}", boxed!(delete_replay)),
        (get.clone(), "/v1/destinations", boxed!(destinations)),
        (get.clone(), "/v1/destinations/{destination}", boxed!(destination)),
        (put.clone(), "/v1/destinations/{destination}", boxed!(save_destination)),
        (delete.clone(), "/v1/destinations/{destination}", boxed!(delete_destination)),
        (get.clone(), "/v1/connections", boxed!(connections)),
        (get.clone(), "/v1/connections/{connection}", boxed!(connection)),
        (put, "/v1/connections/{connection}", boxed!(save_connection)),
        (delete, "/v1/connections/{connection}", boxed!(delete_connection)),
        (post.clone(), "/v1/test-pattern", boxed!(test::test_pattern)),
        (post.clone(), "/v1/test-schedule", boxed!(test::test_schedule)),
        (post, "/v1/apply", boxed!(apply::apply)),
        (get, "/v1/event-counters", boxed!(counters)),
    ];
    table.extend(schemas::table());
    table
}

fn ok(value: &impl serde::Serialize) -> Answer {
    Ok(Reply::json(StatusCode::OK, value))
}

fn body<T: serde::de::DeserializeOwned>(request: &Request) -> Result<T, Problem> {
    let exact = eventbridge::pattern::keep_exact(&request.body);
    // An error names a line of the body as it was sent.
    let read = exact.and_then(|text| serde_json::from_str(&text).ok());
    read.map_or_else(|| serde_json::from_slice(&request.body), Ok)
        .map_err(|error| Problem::bad(format!("the body cannot be read: {error}")))
}

/// The body, in which the names of the path may be left out and must not be others.
fn named<T: serde::de::DeserializeOwned>(
    request: &Request,
    names: &[(&str, &str)],
) -> Result<T, Problem> {
    let mut value: Value = match request.body.is_empty() {
        true => json!({}),
        false => body(request)?,
    };
    let Some(object) = value.as_object_mut() else {
        return Err(Problem::bad("the body is a JSON object"));
    };
    for (field, name) in names {
        let given = object.entry((*field).to_owned()).or_insert_with(|| (*name).into());
        if given != name {
            let message = format!("`{field}` is {given} in the body and `{name}` in the path");
            return Err(Problem::bad(message));
        }
    }
    serde_json::from_value(value).map_err(|error| Problem::bad(error.to_string()))
}

fn number(request: &Request, name: &str) -> Result<Option<i64>, Problem> {
    let read = |text: &str| {
        text.parse().map_err(|_| Problem::bad(format!("`{name}` is a number, not `{text}`")))
    };
    request.query(name).map(read).transpose()
}

/// The stretch of time that a request names; the last day by itself.
fn span(request: &Request) -> Result<Span, Problem> {
    let until_ms = number(request, "untilMs")?.unwrap_or_else(|| clock::now_ms() + 1000);
    let from_ms = number(request, "fromMs")?.unwrap_or_else(|| until_ms.saturating_sub(DAY_MS));
    Ok(Span { from_ms, until_ms })
}

fn limit(request: &Request) -> Result<usize, Problem> {
    let limit = usize::try_from(number(request, "limit")?.unwrap_or(100)).unwrap_or(0);
    if !(1..=LISTED_MAX).contains(&limit) {
        return Err(Problem::bad(format!("`limit` is from 1 to {LISTED_MAX}")));
    }
    Ok(limit)
}

async fn buses(bridge: Arc<Bridge>, _: Request) -> Answer {
    let buses = bridge.plan.read().buses();
    ok(&json!({ "buses": buses }))
}

async fn bus(bridge: Arc<Bridge>, request: Request) -> Answer {
    ok(&bridge.need_bus(request.param("bus"))?)
}

async fn save_bus(bridge: Arc<Bridge>, request: Request) -> Answer {
    let bus: Bus = named(&request, &[("name", request.param("bus"))])?;
    ok(&bridge.save_bus(bus).await?)
}

async fn delete_bus(bridge: Arc<Bridge>, request: Request) -> Answer {
    bridge.delete_bus(request.param("bus")).await?;
    Ok(Reply::empty(StatusCode::NO_CONTENT))
}

async fn events(bridge: Arc<Bridge>, request: Request) -> Answer {
    let (span, limit) = (span(&request)?, limit(&request)?);
    let (kind, source) = (request.query("type"), request.query("source"));
    let events = bridge.events(request.param("bus"), span, kind, source, limit).await?;
    ok(&json!({ "events": events }))
}

async fn event(bridge: Arc<Bridge>, request: Request) -> Answer {
    ok(&bridge.event(request.param("bus"), request.param("event")).await?)
}

async fn dead_letters(bridge: Arc<Bridge>, request: Request) -> Answer {
    let (span, limit) = (span(&request)?, limit(&request)?);
    let dead = bridge.dead_letters(request.param("bus"), span, limit).await?;
    ok(&json!({ "deadLetters": dead }))
}

async fn redrive(bridge: Arc<Bridge>, request: Request) -> Answer {
    let (rule, target) = (request.query("rule"), request.query("target"));
    let count = bridge.redrive(request.param("bus"), rule, target).await?;
    ok(&json!({ "redriven": count }))
}

async fn dry_run(bridge: Arc<Bridge>, request: Request) -> Answer {
    let name = request.query("rule").unwrap_or("dry-run");
    let rule: Rule = named(&request, &[("bus", request.param("bus")), ("name", name)])?;
    let samples = limit(&request)?.min(100);
    ok(&bridge.dry_run(&Ready::new(rule)?, span(&request)?, samples).await?)
}

/// Which rules an event would match that is not put.
async fn explain(bridge: Arc<Bridge>, request: Request) -> Answer {
    bridge.need_bus(request.param("bus"))?;
    let event = put::received(&request)?.into_iter().next();
    let event = event.ok_or_else(|| Problem::bad("there is no event in the request"))?;
    let event = event.map_err(|error| Problem::bad(error.to_string()))?;
    let all = bridge.explain(request.param("bus"), &event);
    let all: Vec<Value> =
        all.iter().map(|(rule, why)| json!({"rule": rule, "explanation": why})).collect();
    ok(&json!({ "rules": all }))
}

async fn rules(bridge: Arc<Bridge>, request: Request) -> Answer {
    bridge.need_bus(request.param("bus"))?;
    let rules = bridge.plan.read().rules(request.param("bus"));
    let rules: Vec<&Rule> = rules.iter().map(|ready| &ready.rule).collect();
    ok(&json!({ "rules": rules }))
}

async fn rule(bridge: Arc<Bridge>, request: Request) -> Answer {
    ok(&bridge.need_rule(request.param("bus"), request.param("rule"))?.rule)
}

async fn save_rule(bridge: Arc<Bridge>, request: Request) -> Answer {
    let names = [("bus", request.param("bus")), ("name", request.param("rule"))];
    let rule: Rule = named(&request, &names)?;
    ok(&bridge.save_rule(rule).await?.rule)
}

async fn delete_rule(bridge: Arc<Bridge>, request: Request) -> Answer {
    bridge.delete_rule(request.param("bus"), request.param("rule")).await?;
    Ok(Reply::empty(StatusCode::NO_CONTENT))
}

async fn set_state(bridge: Arc<Bridge>, request: Request) -> Answer {
    let state = match request.param("state") {
        "enable" | "resume" => State::Enabled,
        "disable" => State::Disabled,
        "pause" => State::Paused,
        other => {
            let message = format!("a rule takes enable, disable, pause and resume, not `{other}`");
            return Err(Problem::missing(message));
        }
    };
    let skip = match request.query("from") {
        None => false,
        Some("latest") => true,
        Some(other) => return Err(Problem::bad(format!("`from` is `latest`, not `{other}`"))),
    };
    let (bus, rule) = (request.param("bus"), request.param("rule"));
    ok(&bridge.set_state(bus, rule, state, skip).await?.rule)
}

async fn save_target(bridge: Arc<Bridge>, request: Request) -> Answer {
    let target: eventbridge::rule::Target = named(&request, &[("name", request.param("target"))])?;
    let set = |rule: &mut Rule| {
        rule.set_target(target.clone());
        Ok(())
    };
    ok(&bridge.change_rule(request.param("bus"), request.param("rule"), set).await?.rule)
}

async fn delete_target(bridge: Arc<Bridge>, request: Request) -> Answer {
    let (name, target) = (request.param("rule"), request.param("target"));
    let remove = |rule: &mut Rule| {
        let missing = || Problem::missing(format!("the rule `{name}` has no target `{target}`"));
        let at = rule.targets.iter().position(|known| known.name == target).ok_or_else(missing)?;
        rule.targets.remove(at);
        Ok(())
    };
    ok(&bridge.change_rule(request.param("bus"), name, remove).await?.rule)
}

async fn replays(bridge: Arc<Bridge>, request: Request) -> Answer {
    bridge.need_bus(request.param("bus"))?;
    let replays = bridge.plan.read().replays(request.param("bus"));
    ok(&json!({ "replays": replays }))
}

async fn replay(bridge: Arc<Bridge>, request: Request) -> Answer {
    ok(&bridge.need_replay(request.param("bus"), request.param("replay"))?)
}

async fn start_replay(bridge: Arc<Bridge>, request: Request) -> Answer {
    let names = [("bus", request.param("bus")), ("name", request.param("replay"))];
    let replay: Replay = named(&request, &names)?;
    ok(&bridge.start_replay(replay).await?)
}

async fn cancel_replay(bridge: Arc<Bridge>, request: Request) -> Answer {
    let (bus, replay) = (request.param("bus"), request.param("replay"));
    ok(&bridge.end_replay(bus, replay, Progress::Cancelled).await?)
}

async fn delete_replay(bridge: Arc<Bridge>, request: Request) -> Answer {
    bridge.delete_replay(request.param("bus"), request.param("replay")).await?;
    Ok(Reply::empty(StatusCode::NO_CONTENT))
}

async fn destinations(bridge: Arc<Bridge>, _: Request) -> Answer {
    let destinations = bridge.plan.read().destinations();
    ok(&json!({ "destinations": destinations }))
}

async fn destination(bridge: Arc<Bridge>, request: Request) -> Answer {
    ok(&bridge.need_destination(request.param("destination"))?)
}

async fn save_destination(bridge: Arc<Bridge>, request: Request) -> Answer {
    let destination = named(&request, &[("name", request.param("destination"))])?;
    ok(&bridge.save_destination(destination).await?)
}

async fn delete_destination(bridge: Arc<Bridge>, request: Request) -> Answer {
    bridge.delete_destination(request.param("destination")).await?;
    Ok(Reply::empty(StatusCode::NO_CONTENT))
}

async fn connections(bridge: Arc<Bridge>, _: Request) -> Answer {
    let all = bridge.plan.read().connections();
    let all: Vec<Connection> = all.iter().map(|connection| connection.shown()).collect();
    ok(&json!({ "connections": all }))
}

async fn connection(bridge: Arc<Bridge>, request: Request) -> Answer {
    ok(&bridge.need_connection(request.param("connection"))?)
}

async fn save_connection(bridge: Arc<Bridge>, request: Request) -> Answer {
    let connection = named(&request, &[("name", request.param("connection"))])?;
    ok(&bridge.save_connection(connection).await?)
}

async fn delete_connection(bridge: Arc<Bridge>, request: Request) -> Answer {
    bridge.delete_connection(request.param("connection")).await?;
    Ok(Reply::empty(StatusCode::NO_CONTENT))
}

/// What this proxy has delivered since it started, by target.
async fn counters(bridge: Arc<Bridge>, _: Request) -> Answer {
    let lanes: Vec<_> = bridge.lanes.lock().values().cloned().collect();
    let mut all: Vec<Value> = lanes
        .iter()
        .map(|lane| {
            let (counts, state) = (&lane.counts, lane.target_state());
            let read = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
            json!({"bus": state.ready_target.bus, "rule": state.ready_target.rule, "target": state.ready_target.target.name,
                "reachable": state.is_open(), "matched": read(&counts.matched),
                "attempts": read(&counts.attempts), "delivered": read(&counts.delivered),
                "failed": read(&counts.failed), "parked": read(&counts.parked),
                "dead": read(&counts.dead)})
        })
        .collect();
    all.sort_by_key(|one| format!("{}/{}/{}", one["bus"], one["rule"], one["target"]));
    ok(&json!({ "targets": all }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_another_server_may_not_ask() {
        for (origin, host, cross_origin) in [
            (None, Some("127.0.0.1:8081"), false),
            (Some("http://127.0.0.1:8081"), Some("127.0.0.1:8081"), false),
            (Some("https://evil.example"), Some("127.0.0.1:8081"), true),
            (Some("null"), Some("127.0.0.1:8081"), true),
            (Some("http://127.0.0.1:9000"), Some("127.0.0.1:8081"), true),
        ] {
            assert_eq!(is_cross_origin(origin, host), cross_origin, "{origin:?}");
        }
    }
}
