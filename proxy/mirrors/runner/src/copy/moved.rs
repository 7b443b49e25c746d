//! Continues the copy of a queue that a retirement at the source has moved with its offsets.

use std::time::Duration;

use mirror::checkpoint::Checkpoint;
use worker::topics;

use super::lost::{PULL_BYTES, is_unreadable, newest_copy};
use super::source::Source;
use crate::checkpoints::{Slot, contended};
use crate::context::{Context, Link};

/// Gives the `new` link the checkpoint of the `old` one, unless its source is another queue, as
/// after the topic was created again. The old source must be unreadable, and the new one unmapped.
pub(crate) async fn continue_checkpoint(
    context: &Context,
    old: &Link,
    new: &Link,
) -> worker::Result<()> {
    let Some(checkpoint) = Slot::read(context, old).await?.checkpoint else { return Ok(()) };
    if !Box::pin(is_same_queue(context, (old, new), &checkpoint)).await? {
        return Ok(());
    }

    let slot = Slot::read(context, new).await?;
    // Another proxy may have done this step, and copied further.
    if slot.checkpoint.as_ref().is_some_and(|known| known.next > checkpoint.next) {
        return Ok(());
    }
    // `Slot::write` would replace the time of the checkpoint.
    let value = checkpoint.after_move_from(&old.source.broker).encode();
    match slot.table.write(&slot.key, slot.offset, &value).await? {
        Some(_) => Ok(()),
        None => Err(contended(new).into()),
    }
}

/// Whether the new source reaches the checkpoint, and has no other message than the original at the
/// offset of the last copy. Compaction may have removed that original.
async fn is_same_queue(
    context: &Context,
    (old, new): (&Link, &Link),
    checkpoint: &Checkpoint,
) -> worker::Result<bool> {
    let copy = match newest_copy(context, old, &checkpoint.earlier_sources).await {
        Ok(Some(copy)) => copy,
        Err(failed) if !is_unreadable(&failed) => return Err(context.target.describe(&failed)),
        // A target that cannot be read can still receive copies.
        Ok(None) | Err(_) => return Ok(false),
    };

    let source = Source::new(context, new);
    let pulled = source.pull(copy.source_offset, 1, PULL_BYTES, Duration::ZERO).await;
    let pulled = pulled.map_err(|failed| context.source.describe(&failed))?;
    let original =
        topics::decode(&pulled.records).find(|record| record.queue_offset == copy.source_offset);

    Ok(pulled.end >= checkpoint.next
        && original.is_none_or(|it| it.born_timestamp == copy.born_ms && it.body == copy.body))
}
