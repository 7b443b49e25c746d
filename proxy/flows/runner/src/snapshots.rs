//! Prepares the requests for new snapshots of tables, and reports their progress.
//!
//! The source takes the snapshots. `proxy/connectors/cdc/src/snapshots.rs` describes the protocol.

use std::sync::Arc;

use connector::{Omission, Removal, SnapshotRequest, SnapshotStatus, TableName};
use flow::api::{FlowOmission, FlowRemoval, FlowSnapshot, FlowSnapshotPlan, FlowSnapshotRequest};
use protocol::wildcard;
use remoting::clock;
use worker::Error;

use crate::copies::Keys;
use crate::outside::{self, INSPECTION_TIMEOUT};
use crate::shared::Instance;
use crate::{copies, source_log};

const KEYS_MAX: usize = 1000;
/// The size limit of the requests that a flow stores, which is also a limit on their number.
const STORED_BYTES_MAX: usize = 512 << 10;
/// The copies of at most this many tables are examined for a plan.
const EXAMINED_MAX: usize = 16;

/// The tables that a flow reads and that match one of the patterns. A pattern without a dot matches
/// in every namespace.
pub(crate) async fn tables(
    instance: &Instance,
    patterns: &[String],
) -> worker::Result<Vec<TableName>> {
    let listing =
        outside::limited(INSPECTION_TIMEOUT, copies::database(instance)?.tables()).await?;
    let mut tables = listing.map_err(|error| error.0)?;

    let matches = |pattern: &String, table: &TableName| {
        wildcard::matches(pattern, &table.to_string()) || wildcard::matches(pattern, &table.1)
    };
    if let Some(pattern) =
        patterns.iter().find(|pattern| !tables.iter().any(|table| matches(pattern, table)))
    {
        let name = instance.flow.plan.name();
        let pattern = pattern.escape_debug();
        return Err(Error::Invalid(format!(
            "the flow `{name}` reads no table `{pattern}`; check the name, and the source's \
             `tables` and `exclude`"
        )));
    }

    tables.retain(|table| {
        patterns.is_empty() || patterns.iter().any(|pattern| matches(pattern, table))
    });
    Ok(tables)
}

/// Returns the effects of a request, and all unfinished requests of the flow including the new
/// ones.
pub(crate) async fn plan(
    instance: &Arc<Instance>,
    request: &FlowSnapshotRequest,
) -> worker::Result<(FlowSnapshotPlan, Vec<SnapshotRequest>)> {
    let invalid = |reason: String| Err(Error::Invalid(reason));
    let FlowSnapshotRequest { tables: patterns, keys, removal } = request;
    if patterns.is_empty() || patterns.len() > 256 {
        return invalid("`tables` must have 1 to 256 names".to_owned());
    }

    let tables = tables(instance, patterns).await?;
    if keys.len() > KEYS_MAX || !keys.is_empty() && tables.len() > 1 {
        return invalid(format!("`keys` can have at most {KEYS_MAX} keys, all of one table"));
    }
    if !keys.is_empty() {
        let mut session = copies::database(instance)?.connect().await.map_err(|error| error.0)?;
        let key = session.shape(&tables[0]).await.map_err(|error| error.0)?.unwrap_or_default().key;
        if key.is_empty() || !keys.iter().all(|text| is_key(text, &key)) {
            return invalid(format!(
                "each of `keys` must be a JSON object with the members {key:?}"
            ));
        }
    }

    let removal = match removal {
        FlowRemoval::Deletes => Removal::Deletes,
        FlowRemoval::Truncation => Removal::Truncation,
        FlowRemoval::None => Removal::None,
    };
    let position = source_log::position(instance).await?.unwrap_or_default();
    let finished = status(instance, &position).finished;

    let mut requests = instance.flow.snapshots.clone();
    // The numbers follow the clock, so that they stay higher than those of a position from another
    // site.
    let last =
        requests.iter().map(|request| request.number).fold(finished.max(clock::now_ms()), i64::max);
    requests.retain(|request| request.number > finished);
    let new = tables.iter().cloned().zip(last + 1..);
    requests.extend(new.map(|(table, number)| SnapshotRequest {
        is_automatic: false,
        number,
        table,
        keys: keys.clone(),
        removal,
    }));

    if serde_json::to_vec(&requests).map_or(0, |stored| stored.len()) > STORED_BYTES_MAX {
        return invalid(format!(
            "the unfinished requests for snapshots would exceed {} KiB; ask again when some have \
             finished",
            STORED_BYTES_MAX >> 10
        ));
    }

    let mut plan = FlowSnapshotPlan {
        tables: tables.iter().map(TableName::to_string).collect(),
        ..Default::default()
    };
    if instance.flow.paused {
        plan.warnings.push("the flow is paused; the snapshot begins when it is resumed".to_owned());
    }
    match removal {
        Removal::Truncation => plan.losses.push(format!(
            "all rows of {} in every target, until the snapshot has written them again",
            plan.tables.join(", ")
        )),
        Removal::Deletes if keys.is_empty() => {
            outside::limited(INSPECTION_TIMEOUT, describe_deletes(instance, &tables, &mut plan))
                .await??;
        }
        _ => {}
    }
    Ok((plan, requests))
}

fn is_key(text: &str, columns: &[String]) -> bool {
    let Ok(json::Value::Object(members)) = json::parse(text.as_bytes()).map(|root| root.value)
    else {
        return false;
    };
    members.iter().map(|member| &*member.key).eq(columns)
}

async fn describe_deletes(
    instance: &Instance,
    tables: &[TableName],
    plan: &mut FlowSnapshotPlan,
) -> worker::Result<()> {
    let mut session = copies::database(instance)?.connect().await.map_err(|error| error.0)?;
    for table in &tables[..tables.len().min(EXAMINED_MAX)] {
        let key = session.shape(table).await.map_err(|error| error.0)?.unwrap_or_default().key;
        for (target, keys) in copies::find(instance, table, &key).await? {
            let copy = match keys {
                Keys::Table(copy, _) => copy.table.to_string(),
                Keys::Other(_) => "the copy".to_owned(),
                Keys::Unlisted(reason) => {
                    plan.warnings.push(reason);
                    continue;
                }
            };
            plan.losses
                .push(format!("the rows of {copy} at the target `{target}` that {table} lacks"));
        }
    }

    if tables.len() > EXAMINED_MAX {
        plan.losses.push(format!(
            "such rows in the copies of {} more tables",
            tables.len() - EXAMINED_MAX
        ));
    }
    Ok(())
}

/// The snapshots that run or wait at a position.
pub(crate) fn pending(instance: &Instance, position: &str) -> Vec<FlowSnapshot> {
    let SnapshotStatus { finished, mut tables, .. } = status(instance, position);
    for request in instance.flow.snapshots.iter().filter(|request| request.number > finished) {
        if tables.iter().all(|(table, _)| *table != request.table) {
            tables.push((request.table.clone(), 0));
        }
    }

    tables
        .into_iter()
        .map(|(table, rows)| FlowSnapshot { table: table.to_string(), rows })
        .collect()
}

/// The tables that the source leaves out at a position.
pub(crate) fn omitted(instance: &Instance, position: &str) -> Vec<FlowOmission> {
    let describe = |omission: &Omission| FlowOmission {
        table: omission.table.to_string(),
        reason: omission.to_string(),
        stale: omission.is_stale(),
    };
    status(instance, position).omitted.iter().map(describe).collect()
}

fn status(instance: &Instance, position: &str) -> SnapshotStatus {
    let database = copies::database(instance).ok().filter(|_| !position.is_empty());
    database.map(|database| database.snapshots(position)).unwrap_or_default()
}
