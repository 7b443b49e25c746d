//! Runs the first stage on the chunks of an outside source. A job ends only between two chunks.

use connector::{Chunk, POSITION_BYTES_MAX};
use flow::api::Failure;
use remoting::clock;

use super::Steps;
use crate::checkpoint::Bookmark;
use crate::names;

/// Limit (Running flows): Output of the steps for the events of an outside source that are
/// committed together.
///
/// The output of one chunk must be kept in memory until its commit.
const OUTPUT_BYTES_MAX: usize = 256 << 20;

impl Steps {
    /// Processes a whole chunk. After an error, nothing of the current job may be committed.
    pub(super) async fn chunk(&mut self, queue: u32, mut chunk: Chunk) -> worker::Result<()> {
        if chunk.position.len() > POSITION_BYTES_MAX {
            return Err(format!(
                "the position of the source has {} bytes, and the limit is {POSITION_BYTES_MAX}; \
                 read fewer tables or streams in one flow",
                chunk.position.len()
            )
            .into());
        }

        let first = self.cursor.work.positions[0].offset;
        let now_ms = clock::now_ms();
        let mut offset = first;
        let mut progress = self.cursor.work.progress.unwrap_or_default();
        for event in std::mem::take(&mut chunk.events) {
            // Only stateful steps need the exact time. Like the store times of a queue, it never
            // goes back.
            let time = event.time.as_deref().filter(|_| self.reporter.is_some());
            let stored_ms = time.and_then(flow::parse_time).or(chunk.stored_ms).unwrap_or(now_ms);
            let stored_ms = stored_ms.min(now_ms).max(progress.stored_ms);
            let place = (names::hash(&[event.id.as_bytes()]).cast_signed(), offset, 0);
            self.enter(event, stored_ms, (queue, offset), place, &mut progress).await?;
            progress.drained(stored_ms);
            offset += 1;

            if self.emitter.bytes > OUTPUT_BYTES_MAX {
                return Err(format!(
                    "the steps make more than {} MiB from events that must be committed together; \
                     make their output smaller, or write the events to a topic and run the steps \
                     in a second flow",
                    OUTPUT_BYTES_MAX >> 20
                )
                .into());
            }
            self.take_turns().await;
        }

        for (event, reason) in &chunk.rejected {
            self.emitter.dead_letter(
                event,
                Failure::of("source", reason),
                Some((queue, offset)),
            )?;
            self.emitter.counts.read += 1;
            offset += 1;
        }

        let work = &mut self.cursor.work;
        work.positions[0].offset = offset;
        if self.reporter.is_some() {
            work.progress = Some(progress);
        }

        let Chunk { position, stored_ms, backlog, is_at_end, .. } = chunk;
        let is_known =
            |known: &Bookmark| known.position == position && (known.is_at_end || !is_at_end);
        if offset > first || !work.partition.as_ref().is_some_and(is_known) {
            let stored_ms = stored_ms.or_else(|| work.partition.as_ref()?.stored_ms);
            let stored_ms = stored_ms.filter(|_| !is_at_end);
            work.partition = Some(Bookmark { position, is_at_end, stored_ms, backlog });
            self.cursor.is_dirty = true;
        }
        self.chunks_done += 1;
        Ok(())
    }
}
