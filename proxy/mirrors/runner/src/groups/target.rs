//! Reads and moves the offset of one group in one target queue.

use mirror::translate::Translator;
use protocol::reply::ReplyCode;
use worker::Queue;

use super::follower::{Finding, Follower};
use super::offsets;
use super::reader::LinkReader;
use super::round::{Mode, Round};
use crate::context::Link;

/// The reads for one queue in one round.
const READS_MAX: usize = 64;

/// Translates the source offset `committed`, and returns whether the offset at the target was
/// moved.
pub(super) async fn follow(
    follower: &mut Follower,
    round: &Round<'_>,
    group: &str,
    link: &Link,
    committed: i64,
) -> worker::Result<bool> {
    let progress = round.progress(link, committed).await?;
    if !follower.needs_translation(progress, round.now_ms) {
        return Ok(false);
    }

    let from = current(round, group, &link.target).await?;
    match follower.compare(from.unwrap_or(0), progress) {
        Finding::Unchanged => {}
        Finding::Reset => return Ok(false),
        Finding::Changed => {
            let site = &round.context.target;
            let kind = site.kind(&link.target.broker).await;
            let is_ferromq = kind.map_err(|failed| site.describe(&failed))?.stores_copies;
            if follower.yields(is_ferromq, progress, round.now_ms) {
                return Ok(false);
            }
        }
    }

    let mut translator = Translator::new(LinkReader { round, link });
    let (to, stop) =
        translator.advance(from.unwrap_or(0), progress, &mut follower.scans, READS_MAX).await?;

    let must_write = from != Some(to);
    if must_write {
        // Another client may have moved the offset during the translation.
        if current(round, group, &link.target).await? != from {
            return Ok(false);
        }
        commit(round, group, &link.target, to).await?;
        round.context.counters.offset_updates.add(1);
    }

    let is_running = round.mode == Mode::Running;
    follower.record(progress, to, stop, is_running, round.now_ms);
    Ok(must_write)
}

/// Returns the group's offset at the target. RocketMQ 4 reports 0 for a group without an offset, so
/// 0 counts as absent and is written again.
pub(super) async fn current(
    round: &Round<'_>,
    group: &str,
    queue: &Queue,
) -> worker::Result<Option<i64>> {
    let offset = offsets::committed(&round.context.target, group, queue).await;
    Ok(offset
        .map_err(|failed| round.context.target.describe(&failed))?
        .filter(|offset| *offset > 0))
}

/// Commits an offset at the target, and creates the group if the broker requires that.
pub(super) async fn commit(
    round: &Round<'_>,
    group: &str,
    queue: &Queue,
    offset: i64,
) -> worker::Result<()> {
    let site = &round.context.target;
    let mut outcome = offsets::commit(site, group, queue, offset).await;
    if outcome.as_ref().is_err_and(|failed| failed.has_code(ReplyCode::SubscriptionGroupNotExist)) {
        round.catalog.create(site, &queue.broker, group).await.map_err(|failed| {
            format!(
                "the group does not exist at the target and cannot be created ({failed}); create \
                 it there"
            )
        })?;
        outcome = offsets::commit(site, group, queue, offset).await;
    }
    outcome.map_err(|failed| round.context.target.describe(&failed))
}
