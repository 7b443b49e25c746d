//! Compares a table of a flow's source with its copy while both change, one part in each request.
//!
//! A row that differs is only a suspect, because its change may be on its way. It is read again after the flow has
//! delivered everything that the source had, and counts only if the source's row has stayed the same meanwhile.

mod pair;
mod values;

use std::sync::Arc;
use std::time::Duration;

use flow::api::{FlowVerification, FlowVerifyRequest};
use remoting::clock;
use serde::{Deserialize, Serialize};
use worker::Error;

use self::pair::{Pair, Side};
use crate::backlog::Backlog;
use crate::shared::Instance;
use crate::{copies, snapshots, source_log};

/// A request looks for suspects for this long, or until it has this many.
const SCAN_PERIOD: Duration = Duration::from_secs(4);
const SUSPECTS_MAX: usize = 500;
/// The time that the flow gets to deliver its changes, in all rounds of a request.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(14);
const POLL_PERIOD: Duration = Duration::from_millis(100);
/// A row can change and change back during one round, so a difference must be the same in two.
const ROUNDS_MAX: usize = 3;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Cursor {
    /// 0 while the rows of the source are read, and then 1 for the keys of the copy.
    side: usize,
    after: Option<String>,
}

pub(crate) async fn verify(
    instance: &Arc<Instance>,
    request: &FlowVerifyRequest,
) -> worker::Result<FlowVerification> {
    let cursor = request.cursor.as_deref().map(serde_json::from_str::<Cursor>).transpose();
    let invalid =
        || Error::Invalid("`cursor` must be the value of `next` in an earlier response".to_owned());
    let mut cursor =
        cursor.ok().map(Option::unwrap_or_default).filter(|it| it.side < 2).ok_or_else(invalid)?;
    let mut result = FlowVerification::default();
    let Some((mut pair, sides)) = open(instance, request, &mut result).await? else {
        return Ok(result);
    };
    let started = clock::instant();
    let mut suspects = Vec::new();
    while cursor.side < sides && suspects.len() < SUSPECTS_MAX && started.elapsed() < SCAN_PERIOD {
        let part = match cursor.side {
            0 => pair.forward(cursor.after.as_deref()).await?,
            _ => pair.backward(cursor.after.as_deref()).await?,
        };
        result.rows += part.rows;
        suspects.extend(part.suspects.into_iter().map(|key| (key, cursor.side)));
        cursor = Cursor { side: cursor.side + usize::from(part.last.is_none()), after: part.last };
    }
    result.next = serde_json::to_string(&cursor).ok().filter(|_| cursor.side < sides);
    settle(instance, request, &mut pair, suspects, &mut result).await?;
    Ok(result)
}

/// Returns the tables and the number of sides to read, or `None` if the target does not get the table.
async fn open(
    instance: &Instance,
    request: &FlowVerifyRequest,
    result: &mut FlowVerification,
) -> worker::Result<Option<(Pair, usize)>> {
    let database = copies::database(instance)?;
    let plan = &instance.flow.plan;
    let name = request.target.escape_debug();
    let invalid = |reason: String| Error::Invalid(reason);
    let index = plan
        .targets()
        .iter()
        .position(|it| it.target.name == request.target && copies::is_comparable(&it.target));
    let index = index.ok_or_else(|| {
        invalid(format!(
            "the flow has no target `{name}` of the type `postgres` or `mysql` in the mode `cdc`"
        ))
    })?;
    if !plan.passes_unchanged(index) {
        return Err(invalid(format!(
            "the target `{name}` cannot be compared with the source, because steps, edits or `body` can change its rows"
        )));
    }
    let tables = snapshots::tables(instance, &[]).await?;
    let table = tables.into_iter().find(|it| it.to_string() == request.table);
    let table = table.ok_or_else(|| {
        invalid(format!("the flow reads no table `{}`", request.table.escape_debug()))
    })?;
    if !plan.may_select(index, &database.probe(&table)) {
        return Ok(None);
    }
    let missing = || invalid(format!("the target `{name}` has no table for {table}"));
    let mut copy = copies::at_target(instance, index, &table).await?.ok_or_else(missing)?;
    let mut session = database.connect().await.map_err(|it| it.0)?;
    let source = session.shape(&table).await.map_err(|it| it.0)?.filter(|it| !it.key.is_empty());
    let source = source
        .ok_or_else(|| invalid(format!("{table} has no key by which its rows can be compared")))?;
    let shapes =
        [source, copy.session.shape(&copy.table).await.map_err(|it| it.0)?.ok_or_else(missing)?];
    result.copy = Some(copy.table.to_string());
    if let Some(other) = &copy.shared_with {
        result.warnings.push(format!(
            "extra rows are not looked for, because the copy also has the rows of {other}"
        ));
    }
    if plan.targets()[index].conditional {
        result
            .warnings
            .push("rows that the target's `when` leaves out count as missing".to_owned());
    }
    let side = |session, table| Side { session, table, columns: Vec::new() };
    let (pair, absent) = Pair::new([side(session, table), side(copy.session, copy.table)], &shapes)
        .map_err(|column| invalid(format!("the copy lacks the column `{column}` of the key")))?;
    result.warnings.extend(
        absent
            .iter()
            .map(|it| format!("the column `{it}` is not compared, because the copy lacks it")),
    );
    Ok(Some((pair, if copy.shared_with.is_some() { 1 } else { 2 })))
}

/// Decides which suspects differ.
async fn settle(
    instance: &Arc<Instance>,
    request: &FlowVerifyRequest,
    pair: &mut Pair,
    mut suspects: Vec<(String, usize)>,
    result: &mut FlowVerification,
) -> worker::Result<()> {
    let deadline = clock::instant() + DELIVERY_TIMEOUT;
    // For each suspect, the rows of both sides if they differed in the last round.
    let mut earlier = vec![None; suspects.len()];
    for _ in 0..ROUNDS_MAX {
        if suspects.is_empty() {
            break;
        }
        let before = pair.rows(0, &suspects).await?;
        if result.behind.is_none() {
            let delivered =
                tokio::time::timeout_at(deadline.into(), await_delivery(instance, request)).await;
            result.behind = delivered
                .unwrap_or_else(|_| Ok(Some("the flow is behind its source".to_owned())))?;
        }
        let copies = pair.rows(1, &suspects).await?;
        let after = pair.rows(0, &suspects).await?;
        let rounds = std::mem::take(&mut suspects).into_iter().zip(std::mem::take(&mut earlier));
        for (((suspect, last), before), (copy, after)) in
            rounds.zip(before).zip(copies.into_iter().zip(after))
        {
            if copy == before || copy == after {
                continue;
            }
            let seen = (before == after).then_some((after, copy));
            if let Some((source, copy)) = seen.as_ref().filter(|_| seen == last) {
                result.differences.push(pair.difference(
                    suspect.0,
                    source.as_deref(),
                    copy.as_deref(),
                ));
            } else {
                suspects.push(suspect);
                earlier.push(seen);
            }
        }
    }
    result.changing = suspects.len() as u64;
    Ok(())
}

/// Waits until the target has all that the source has committed by now. Returns the reason if that cannot happen soon.
async fn await_delivery(
    instance: &Arc<Instance>,
    request: &FlowVerifyRequest,
) -> worker::Result<Option<String>> {
    let database = copies::database(instance)?;
    let mark = database.mark().await.map_err(|it| it.0)?;
    let mut backlog = Backlog::of(instance, Some(&request.target)).await;
    loop {
        let position = source_log::position(instance).await?.unwrap_or_default();
        if snapshots::pending(instance, &position).iter().any(|it| it.table == request.table) {
            return Ok(Some("a snapshot of the table is in progress".to_owned()));
        }
        if !position.is_empty()
            && database.has_passed(&position, &mark)
            && backlog.has_passed_first_ends(&request.table).await?
        {
            return Ok(None);
        }
        if instance.flow.paused {
            return Ok(Some("the flow is paused".to_owned()));
        }
        if let Some(reason) = Box::pin(backlog.reason(&request.table)).await? {
            return Ok(Some(format!("the flow waits: {reason}")));
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}
