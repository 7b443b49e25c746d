//! Archives and replays.

use std::sync::Arc;

use api::{Error, Result};
use api_types::archives::{Archive, DAYS_MAX};
use definitions::keys::{archive_days, replay_details};
use events::pattern::Dialect;
use events::rule::{DEFAULT_BUS, Progress, Replay, arn, check_name, rule_arn};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::input::{Input, if_exists, last, milliseconds, page, seconds};
use crate::archives::{changes, status};
use crate::bridge::Bridge;
use crate::bus::search;

/// The fields of `StartReplay` that do not affect the replay.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct ReplayDetails {
    archive: Option<String>,
    description: Option<String>,
}

const ARCHIVE_STATES: [&str; 6] =
    ["ENABLED", "DISABLED", "CREATING", "UPDATING", "CREATE_FAILED", "UPDATE_FAILED"];
const REPLAY_STATES: [&str; 6] =
    ["STARTING", "RUNNING", "CANCELLING", "COMPLETED", "CANCELLED", "FAILED"];

pub(super) async fn serve(bridge: &Arc<Bridge>, operation: &str, input: &Input) -> Result<Value> {
    if operation == "ListArchives" {
        return list(bridge, input).await;
    }
    let name = input.need("ArchiveName")?;
    check_name("ArchiveName", name)?;
    match operation {
        "DescribeArchive" => {
            let mut described = shown(bridge, &bridge.configuration.archive(name)?.archive);
            add_figures(bridge, &mut described).await?;
            Ok(described)
        }
        "DeleteArchive" => changes::delete(&bridge.buses, name).await.map(|_| json!({})),
        _ => save(bridge, operation, name, input).await.map(|archive| shown(bridge, &archive)),
    }
}

async fn list(bridge: &Bridge, input: &Input) -> Result<Value> {
    let prefix = input.text("NamePrefix").unwrap_or_default();
    let wants_state = input.one_of("State", &ARCHIVE_STATES)?.is_none_or(|it| it == "ENABLED");
    let all = bridge.all_archives();
    let found = all.iter().filter(|it| wants_state && it.name.starts_with(prefix));
    let found = found.filter(|it| input.wants_source(&it.bus));
    let mut page = page(input, "Archives", found.map(|it| shown(bridge, it)))?;
    for listed in page["Archives"].as_array_mut().into_iter().flatten() {
        add_figures(bridge, listed).await?;
    }
    Ok(page)
}

async fn save(bridge: &Bridge, operation: &str, name: &str, input: &Input) -> Result<Archive> {
    let settings = ["EventPattern", "RetentionDays", "Description"];
    if operation == "UpdateArchive" && !settings.iter().any(|it| input.0.contains_key(*it)) {
        return Err(Error::invalid(format!("provide at least one of {}", settings.join(", "))));
    }
    let days = input.0.get("RetentionDays").filter(|days| !days.is_null());
    let invalid =
        || Error::invalid(format!("`RetentionDays` must be an integer from 0 to {DAYS_MAX}"));
    let days =
        days.map(|it| it.as_i64().filter(|days| (0..=DAYS_MAX).contains(days)).ok_or_else(invalid));
    let days = days.transpose()?;
    let wanted = |before: Option<&Archive>| {
        if_exists(operation).check(before.is_some(), "archive", name)?;
        let mut archive = match before {
            Some(before) => before.clone(),
            None if operation == "CreateArchive" => {
                let bus = last(input.need("EventSourceArn")?).to_owned();
                Archive { name: name.to_owned(), bus, ..Archive::default() }
            }
            None => return Err(Error::not_found(format!("there is no archive `{name}`"))),
        };
        if let Some(description) = input.text("Description") {
            description.clone_into(&mut archive.description);
        }
        if let Some(pattern) = input.text("EventPattern") {
            (archive.pattern, archive.dialect) = (Some(pattern.into()), Dialect::Aws);
            archive.expr = None;
        }
        // In Amazon's API, 0 days mean that events never expire.
        archive.retention_days = match days.unwrap_or(archive.retention_days) {
            0 => DAYS_MAX,
            days => days,
        };
        Ok(archive)
    };
    let archive = changes::save(&bridge.buses, name, &wanted).await?.0;
    if let Some(days) = days {
        let written = (days == DAYS_MAX).then_some(days);
        bridge.definitions.update(&archive_days(name), |_| Ok(written)).await?;
    }
    Ok(archive)
}

/// Adds the size of an archive with a retention, unless a pattern selects its events only when they are read.
async fn add_figures(bridge: &Bridge, shown: &mut Value) -> Result<()> {
    let found = bridge.configuration.archive(shown["ArchiveName"].as_str().unwrap_or_default());
    if let Some(compiled) = found.ok().filter(|it| it.archive.retention_days > 0) {
        let status = status::of(&bridge.buses, &compiled.archive).await?;
        if status.is_exact {
            (shown["EventCount"], shown["SizeBytes"]) = (status.events.into(), status.bytes.into());
        }
    }
    Ok(())
}

fn replay_out(bridge: &Bridge, replay: &Replay) -> Value {
    let details = bridge.definitions.get(&replay_details(&replay.bus, &replay.name));
    let ReplayDetails { archive, description } =
        details.ok().and_then(|it| it.0).unwrap_or_default();
    let bus = arn("event-bus", &replay.bus);
    let source = archive
        .or_else(|| replay.archive.clone())
        .map_or_else(|| bus.clone(), |archive| arn("archive", &archive));
    let mut destination = json!({ "Arn": bus });
    if !replay.rules.is_empty() {
        destination["FilterArns"] =
            replay.rules.iter().map(|rule| rule_arn(&replay.bus, rule)).collect();
    }
    let state = match replay.state {
        Progress::Running => "RUNNING",
        Progress::Finished => "COMPLETED",
        Progress::Cancelled => "CANCELLED",
    };
    let mut all = json!({"ReplayName": replay.name, "ReplayArn": arn("replay", &replay.name), "State": state,
        "EventSourceArn": source, "Description": description, "Destination": destination,
        "EventStartTime": seconds(replay.from_ms),
        "EventEndTime": seconds(replay.until_ms), "ReplayStartTime": seconds(replay.created_ms)});
    if let Some(warning) = &replay.warning {
        all["StateReason"] = json!(warning);
    }
    all
}

/// Serves the replay operations.
pub(super) async fn replays(bridge: &Arc<Bridge>, operation: &str, input: &Input) -> Result<Value> {
    let all = || {
        let plan = bridge.configuration.plan();
        plan.buses().iter().flat_map(|bus| plan.replays(&bus.name)).collect::<Vec<_>>()
    };
    if operation == "ListReplays" {
        return list_replays(bridge, input, &all());
    }
    let name = input.need("ReplayName")?;
    let known = all().into_iter().find(|replay| replay.name == name);
    if operation == "StartReplay" {
        // Amazon's API addresses a replay without its bus, so the name must be unique among all buses.
        if known.is_some() {
            return Err(Error::conflict(format!("the replay `{name}` already exists")));
        }
        let destination = input.0.get("Destination").cloned().unwrap_or_default();
        let bus = last(destination["Arn"].as_str().unwrap_or(DEFAULT_BUS)).to_owned();
        let source = input.text("EventSourceArn").unwrap_or_default();
        let rules = destination["FilterArns"].as_array().into_iter().flatten();
        // An archive that is only a pattern can be deleted while its replay continues.
        let (archive, pattern, dialect) = match source_archive(bridge, source, &bus)? {
            Some(it) if it.retention_days == 0 && it.from_ms.is_none() && it.expr.is_none() => {
                (None, it.pattern, it.dialect)
            }
            found => (found.map(|it| it.name), None, Dialect::Aws),
        };
        let from_ms = milliseconds(input.0.get("EventStartTime"), "EventStartTime")?;
        let until_ms = milliseconds(input.0.get("EventEndTime"), "EventEndTime")?;
        let replay = Replay {
            stored_until_ms: Some(until_ms.max(stored_until_ms(bridge, &bus).await?)),
            moved: Vec::new(),
            warning: None,
            bus,
            name: name.to_owned(),
            archive,
            rules: rules.filter_map(Value::as_str).map(|arn| last(arn).to_owned()).collect(),
            from_ms,
            until_ms,
            pattern,
            dialect,
            expr: None,
            state: Progress::Running,
            created_ms: 0,
        };
        let replay = bridge.control.start_replay(replay).await?;
        let details = ReplayDetails {
            archive: source.split_once(":archive/").map(|(_, name)| name.to_owned()),
            description: input.text("Description").map(str::to_owned),
        };
        let record = replay_details(&replay.bus, name);
        bridge.definitions.update(&record, |_| Ok(Some(details.clone()))).await?;
        return Ok(replay_out(bridge, &replay));
    }
    let replay = known.ok_or_else(|| Error::not_found(format!("there is no replay `{name}`")))?;
    match operation {
        "CancelReplay" if replay.ended() => {
            Err(Error::conflict(format!("the replay `{name}` has already ended")))
        }
        "CancelReplay" => {
            let ended = bridge
                .configuration
                .end_replay(&replay.bus, name, Progress::Cancelled, None)
                .await?;
            Ok(replay_out(bridge, &ended))
        }
        _ => Ok(replay_out(bridge, &replay)),
    }
}

fn list_replays(bridge: &Arc<Bridge>, input: &Input, all: &[Replay]) -> Result<Value> {
    let prefix = input.text("NamePrefix").unwrap_or_default();
    let state = input.one_of("State", &REPLAY_STATES)?;
    let found = all
        .iter()
        .filter(|replay| replay.name.starts_with(prefix))
        .map(|it| replay_out(bridge, it));
    let found = found
        .filter(|it| input.wants_source(last(it["EventSourceArn"].as_str().unwrap_or_default())));
    let found = found.filter(|replay| state.is_none_or(|state| replay["State"] == state));
    page(input, "Replays", found)
}

/// A time after the store times of all events of a bus so far. The clocks of its brokers may be ahead.
async fn stored_until_ms(bridge: &Bridge, bus: &str) -> Result<i64> {
    let backend = &bridge.buses.backend;
    let mut newest_ms = remoting::clock::now_ms();
    for queue in bridge.buses.queues(bus).await? {
        let last = search::last(backend, &queue, i64::MAX).await?;
        newest_ms = newest_ms.max(last.map_or(0, |it| it.stored_ms));
    }
    Ok(newest_ms + 1)
}

/// The archive that `source` names; `None` if `source` is not the ARN of an archive. The archive must belong to `bus`,
/// because a replay delivers events only to the rules of their own bus.
fn source_archive(bridge: &Bridge, source: &str, bus: &str) -> Result<Option<Archive>> {
    let Some((_, name)) = source.split_once(":archive/") else { return Ok(None) };
    let found = bridge.configuration.archive(name);
    let archive = found.map_err(|problem| Error::invalid(problem.message))?.archive.clone();
    bridge.definitions.bus(bus)?;
    if archive.bus != bus {
        return Err(Error::invalid(format!(
            "`Destination.Arn` must be the bus `{}`, to which the archive `{name}` belongs",
            archive.bus
        )));
    }
    Ok(Some(archive))
}

fn shown(bridge: &Bridge, archive: &Archive) -> Value {
    let is_written = || bridge.definitions.contains(&archive_days(&archive.name));
    let is_unlimited = archive.retention_days == DAYS_MAX && !is_written();
    let days = if is_unlimited { 0 } else { archive.retention_days };
    let mut shown = json!({"ArchiveName": archive.name, "ArchiveArn": arn("archive", &archive.name), "State": "ENABLED",
        "EventSourceArn": arn("event-bus", &archive.bus), "Description": archive.description,
        "EventPattern": archive.pattern_text(), "RetentionDays": days,
        "CreationTime": seconds(archive.created_ms)});
    if archive.retention_days == 0 {
        shown["StateReason"] = json!(
            "This archive has only the events that its bus still has. UpdateArchive with RetentionDays=0 makes it \
             unlimited."
        );
    }
    shown
}
