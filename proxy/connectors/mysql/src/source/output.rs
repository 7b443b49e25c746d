//! Collects events into chunks, and passes each chunk on with the current position.

use std::time::{Duration, Instant};

use connector::{
    CHUNK_BYTES_MAX, CHUNK_EVENTS_MAX, Chunk, Outlet, POSITION_BYTES_MAX, SourceError,
};
use events::event::Event;
use remoting::clock;

use super::convert::Record;
use super::position::Position;

/// A position without events is passed on at most this often.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time that a failing source waits for the commit of what it has read.
const LAST_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Output {
    /// Whenever a method of this type waits, the position must be behind exactly the added events.
    pub position: Position,
    pub skips_gaps: bool,
    outlet: Outlet,
    chunk: Chunk,
    bytes: usize,
    sent: u64,
    sent_at: Instant,
    was_at_end: bool,
}

impl Output {
    pub(super) fn new(outlet: Outlet, position: Position, skips_gaps: bool) -> Self {
        let (chunk, sent_at) = (Chunk::default(), clock::instant());
        Self { position, skips_gaps, outlet, chunk, bytes: 0, sent: 0, sent_at, was_at_end: false }
    }

    pub(super) fn add(&mut self, records: Vec<Record>, stored_ms: i64) {
        self.chunk.stored_ms = Some(stored_ms);
        for (event, fault) in records {
            self.bytes += event.data.as_ref().map_or(0, |data| data.bytes().len());
            match fault {
                Some(reason) => self.chunk.rejected.push((event, reason)),
                None => self.chunk.events.push(event),
            }
        }
    }

    /// Handles changes that cannot be read: the flow waits, or continues after a dead letter that describes the gap.
    pub(super) fn gap(
        &mut self,
        source: &str,
        id: String,
        reason: &str,
    ) -> Result<(), SourceError> {
        if !self.skips_gaps {
            return Err(SourceError(format!(
                "changes are missing: {reason}; reset the flow to take a new snapshot, or set `onGap: skip` to \
                 continue without them"
            )));
        }
        let reason = format!("changes were skipped: {reason}");
        self.chunk.rejected.push((Event::new(id, source, "mysql.gap"), reason));
        Ok(())
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= CHUNK_BYTES_MAX || self.count() >= CHUNK_EVENTS_MAX
    }

    pub(super) fn is_due(&self) -> bool {
        self.is_full() || self.sent_at.elapsed() >= INTERVAL
    }

    /// Call this before waiting for the server.
    pub(super) async fn pause(&mut self, is_at_end: bool) -> Result<(), SourceError> {
        if self.count() > 0 || self.is_due() || (is_at_end && !self.was_at_end) {
            self.flush(is_at_end).await?;
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self, is_at_end: bool) -> Result<(), SourceError> {
        let position = self.position.text();
        if position.len() > POSITION_BYTES_MAX {
            return Err(SourceError(format!(
                "the position has {} bytes, and the limit is {POSITION_BYTES_MAX}; it lists {} prepared XA \
                 transactions, and the tables of a partly read transaction",
                position.len(),
                self.position.prepared.len()
            )));
        }
        let chunk = Chunk { position, is_at_end, ..std::mem::take(&mut self.chunk) };
        self.sent = self.outlet.send(chunk).await;
        (self.bytes, self.sent_at, self.was_at_end) = (0, clock::instant(), is_at_end);
        Ok(())
    }

    /// Passes on what was read before an error, so that the flow stops directly before its cause.
    pub(super) async fn close(mut self) {
        let commit = async {
            if self.flush(false).await.is_ok() {
                self.outlet.commits().reach(self.sent).await;
            }
        };
        let _ = tokio::time::timeout(LAST_COMMIT_TIMEOUT, commit).await;
    }

    fn count(&self) -> usize {
        self.chunk.events.len() + self.chunk.rejected.len()
    }
}
