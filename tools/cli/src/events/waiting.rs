//! Finds the undelivered events that a change to a rule would drop.

use anyhow::Result;
use serde_json::Value;

use super::print::{list, text};
use super::server::{Server, encoded, has_status};
use crate::terminal::notice;

pub(crate) fn rule_path(bus: &str, rule: &str) -> String {
    format!("/v1/buses/{}/rules/{}", encoded(bus), encoded(rule))
}

/// Describes the events that are lost if the rule at `path` changes from `before` to `after`. `None` means deletion.
pub(crate) fn dropped(
    server: &Server,
    path: &str,
    before: &Value,
    after: Option<&Value>,
) -> Result<Option<String>> {
    let mut ending = receivers(before);
    let remaining = after.map(receivers).unwrap_or_default();
    let stops_reading = after.is_some_and(|after| reads_bus(before) && !reads_bus(after));
    ending.retain(|target| stops_reading || !remaining.contains(target));
    if ending.is_empty() {
        return Ok(None);
    }
    let rule = path.rsplit('/').next().unwrap_or_default();
    let waiting = match server.get(&format!("{path}/waiting")) {
        Ok(waiting) => waiting,
        // Proxies of earlier releases do not have this route.
        Err(error) if has_status(&error, &[404, 405]) => {
            let is_paused = before["state"] == "paused";
            return Ok(
                is_paused.then(|| format!("any events that wait for the paused rule {rule}"))
            );
        }
        Err(error) if server.is_confirmed() => {
            return Ok(Some(format!("an unknown number of events ({error})")));
        }
        Err(error) => {
            return Err(error.context(format!(
                "cannot count the events that wait for the rule {rule}; pass --yes to continue anyway"
            )));
        }
    };
    let is_complete = waiting["complete"] == true;
    let more = if is_complete { "" } else { " or more" };
    let counts =
        ending.iter().map(|target| (target, waiting["targets"][target].as_u64().unwrap_or(0)));
    let lost: Vec<String> = counts
        .filter(|(_, count)| *count > 0 || !is_complete)
        .map(|(target, count)| {
            let verb = if format!("{count}{more}") == "1" {
                "event that waits"
            } else {
                "events that wait"
            };
            format!("{count}{more} {verb} for {rule}/{target}")
        })
        .collect();
    Ok((!lost.is_empty()).then(|| lost.join(", ")))
}

/// Asks for confirmation if changing the rule from `before` to `after` would drop events.
pub(super) fn confirm(
    server: &Server,
    path: &str,
    before: &Value,
    after: Option<&Value>,
) -> Result<()> {
    match dropped(server, path, before, after)? {
        Some(events) => server.confirm(&format!("drop {events}")),
        None => Ok(()),
    }
}

/// Warns that a new filter of a paused rule also applies to the events that wait for it.
pub(super) fn warn_of_new_filter(server: &Server, path: &str, before: &Value, after: &Value) {
    if before["state"] != "paused" || FILTERS.iter().all(|name| before[name] == after[name]) {
        return;
    }
    let Ok(waiting) = server.get(&format!("{path}/waiting")) else { return };
    let counts = waiting["targets"].as_object().into_iter().flat_map(|it| it.values());
    if let Some(count) = counts.filter_map(Value::as_u64).max().filter(|count| *count > 0) {
        notice(&format!(
            "{count} events wait for this rule to resume. `rule resume` skips events that do not match the new filter; \
             restore the old filter first to deliver them"
        ));
    }
}

/// The names of the targets that get events now or after `resume`.
fn receivers(rule: &Value) -> Vec<String> {
    let targets = list(&rule["targets"]).filter(|_| rule["state"] != "disabled");
    targets.map(|target| text(&target["name"])).collect()
}

/// Whether a rule receives events from its bus. A rule with a schedule and no filter does not.
fn reads_bus(rule: &Value) -> bool {
    rule["schedule"].is_null() || FILTERS.iter().any(|filter| !rule[filter].is_null())
}

/// The fields of a rule that hold its filter.
pub(super) const FILTERS: [&str; 5] = ["pattern", "expr", "cesql", "sql", "tags"];
