//! The HTTP API for testing filters and schedules before they are used.

use std::sync::Arc;

use api::Permission::{AnyUser, On};
use api::{Call, Error, GET, Json, Kind};
use api_types::rules::{FilterTestResult, Times};
use definitions::keys::{CLAIM, key};
use definitions::request::strict_body;
use events::filter::{Filter, Language};
use events::pattern::{Dialect, Explanation, Pattern};
use events::review::Sample;
use events::schedule::{Claim, Missed, Schedule, TIMES_MAX};
use remoting::clock;
use remoting::http::Method;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use super::handler::{Answer, Rows};
use crate::bridge::Bridge;
use crate::bus::review;
use crate::bus::shown::sample_event;

#[rustfmt::skip]
pub(super) fn routes(rows: &mut Rows) {
    rows.add(Method::POST, "/v1/test-pattern", "Test whether a filter matches an event, and explain the result", AnyUser, test_pattern)
        .id("testPattern").reads().accepts::<Test>();
    rows.add(Method::POST, "/v1/test-schedule", "List the times at which a schedule would fire if it were created now", AnyUser, test_schedule)
        .id("testSchedule").reads().accepts::<ScheduleTest>();
    rows.add(Method::GET, "/v1/buses/{bus}/rules/{rule}/times", "Show the last and the next firing times of a scheduled rule", On(Kind::Rule, GET), times)
        .id("getRuleTimes");
}

/// An event and exactly one filter.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "FilterTest")]
struct Test {
    /// An event pattern, as an object or as a string of JSON.
    #[serde(default)]
    pattern: Option<Value>,
    #[serde(default)]
    dialect: Dialect,
    /// A condition such as `$.data.total > 100`.
    #[serde(default)]
    expr: Option<String>,
    #[serde(default)]
    cesql: Option<String>,
    #[serde(default)]
    sql: Option<String>,
    #[serde(default)]
    tags: Option<String>,
    /// An event, as an object or as a string of JSON. For filters other than patterns, missing required attributes get
    /// default values.
    #[schemars(with = "Value")]
    event: Box<RawValue>,
}

async fn test_pattern(_: Arc<Bridge>, call: Call) -> Answer<FilterTestResult> {
    let test: Test = strict_body(&call.request)?;
    let event: String =
        serde_json::from_str(test.event.get()).unwrap_or_else(|_| test.event.get().to_owned());
    let warnings = review::of(&test).warnings(&Sample::from_iter(sample_event(&event).iter()));

    let Json(explanation) = explain(test, event)?;
    Ok(Json(FilterTestResult { explanation, warnings }))
}

/// Tests an event pattern against any JSON document, or another kind of filter against an event, and explains the
/// result.
fn explain(test: Test, event: String) -> Answer<Explanation> {
    let others = [
        ("expr", test.expr, Language::Expr),
        ("cesql", test.cesql, Language::Cesql),
        ("sql", test.sql, Language::Sql),
        ("tags", test.tags, Language::Tag),
    ];
    let mut others =
        others.into_iter().filter_map(|(name, text, language)| Some((name, text?, language)));
    let pattern = match (test.pattern, others.next(), others.next()) {
        (Some(pattern), None, _) => pattern,
        (None, Some((name, text, language)), None) => {
            let filter = Filter::parse(&text, language);
            let filter = filter.map_err(|error| Error::invalid(format!("{name}: {error}")))?;
            let event =
                sample_event(&event).map_err(|error| Error::invalid(format!("event: {error}")))?;
            return Ok(Json(filter.explain(&event)));
        }
        _ => {
            return Err(Error::invalid(
                "the request must have exactly one of `pattern`, `expr`, `cesql`, `sql` and `tags`",
            ));
        }
    };
    let pattern = pattern.as_str().map_or_else(|| pattern.to_string(), str::to_owned);
    let pattern = Pattern::parse(&pattern, test.dialect);
    let pattern = pattern.map_err(|error| Error::invalid(format!("pattern: {error}")))?;
    let explanation = pattern.explain_document(event.as_bytes());
    explanation.map(Json).map_err(|error| Error::invalid(format!("event: {error}")))
}

#[derive(Deserialize, JsonSchema)]
struct TimesQuery {
    /// The number of firing times; the default is 5.
    #[schemars(range(min = 1, max = TIMES_MAX))]
    limit: Option<usize>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ScheduleTest {
    schedule: String,
    #[serde(default)]
    time_zone: Option<String>,
}

/// Lists the times at which a schedule would fire if it were created now.
async fn test_schedule(_: Arc<Bridge>, call: Call<TimesQuery>) -> Answer<Times> {
    let ScheduleTest { schedule, time_zone } = strict_body(&call.request)?;
    let schedule = Schedule::parse(&schedule, time_zone.as_deref());
    let schedule = schedule.map_err(|error| Error::invalid(format!("schedule: {error}")))?;
    let now_ms = clock::now_ms();
    let schedule = schedule.since(now_ms, Missed::Once);
    Ok(Json(Times { last: None, next: next(&schedule, now_ms, &call.query) }))
}

/// Returns the time at which a scheduled rule last fired, and its next times.
async fn times(bridge: Arc<Bridge>, call: Call<TimesQuery>) -> Answer<Times> {
    let bus = call.param("bus");
    let rule = call.param("rule");
    let compiled = bridge.configuration.rule(bus, rule)?;
    let Some(schedule) = &compiled.schedule else {
        return Err(Error::invalid(format!("the rule `{rule}` has no schedule")));
    };
    let claimed = bridge.definitions.get::<Claim>(&key(CLAIM, &[bus, rule]))?.0;
    let last = claimed.filter(|claim| claim.since_ms == compiled.rule.scheduled_ms);
    let after_ms = last.map_or(0, |claim| claim.at_ms).max(clock::now_ms());
    let last = last.map(|claim| schedule.text(claim.at_ms));
    Ok(Json(Times { last, next: next(schedule, after_ms, &call.query) }))
}

fn next(schedule: &Schedule, after_ms: i64, query: &TimesQuery) -> Vec<String> {
    let times = std::iter::successors(schedule.next(after_ms), |at_ms| schedule.next(*at_ms));
    times.take(query.limit.unwrap_or(5)).map(|at_ms| schedule.text(at_ms)).collect()
}
