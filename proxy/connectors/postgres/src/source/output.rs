//! Collects events into chunks, and tracks which place in the log the flow has committed.

use std::collections::VecDeque;

use connector::{CHUNK_BYTES_MAX, CHUNK_EVENTS_MAX, Chunk, Commits, Outlet};
use events::event::Event;

use super::config::Config;
use super::position::{Lsn, Position};
use crate::client::MESSAGE_BYTES_MAX;
use crate::values::Converter;

#[derive(Debug)]
pub(super) struct Output {
    pub(super) outlet: Outlet,
    /// The position behind the events in `chunk`.
    pub(super) position: Position,
    pub(super) chunk: Chunk,
    bytes: usize,
    commits: Commits,
    /// The number and the place of each chunk that was sent and is not known to be committed.
    unconfirmed: VecDeque<(u64, Lsn)>,
    committed: Lsn,
}

impl Output {
    pub(super) fn new(outlet: Outlet, position: Position) -> Self {
        let (commits, unconfirmed) = (outlet.commits(), VecDeque::new());
        Self {
            outlet,
            position,
            chunk: Chunk::default(),
            bytes: 0,
            commits,
            unconfirmed,
            committed: Lsn(0),
        }
    }

    /// Adds an event whose values `converter` has converted.
    pub(super) fn push(&mut self, event: Event, converter: &Converter) {
        self.bytes += event.data.as_ref().map_or(0, |data| data.len());
        if converter.has_invalid_text {
            let reason = "the row has text that is not UTF-8, which this event has in the form of a binary value";
            self.chunk.rejected.push((event, reason.to_owned()));
        } else {
            self.chunk.events.push(event);
        }
    }

    /// Adds a dead letter about a table.
    pub(super) fn reject(&mut self, config: &Config, id: String, table: &str, reason: String) {
        let event = Event::new(id, config.endpoint.uri(), "postgres.error");
        let subject = Some(table.replace(char::is_control, "\u{fffd}"));
        self.chunk.rejected.push((Event { subject, ..event }, reason));
    }

    pub(super) fn reject_large_row(&mut self, config: &Config, id: String, table: &str) {
        let reason =
            format!("a row of {table} is larger than {MESSAGE_BYTES_MAX} bytes and was not read");
        self.reject(config, id, table, reason);
    }

    pub(super) fn count(&self) -> usize {
        self.chunk.events.len() + self.chunk.rejected.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= CHUNK_BYTES_MAX || self.count() >= CHUNK_EVENTS_MAX
    }

    pub(super) async fn send(&mut self) {
        self.position.compact();
        let chunk = Chunk { position: self.position.to_text(), ..std::mem::take(&mut self.chunk) };
        self.bytes = 0;
        let number = self.outlet.send(chunk).await;
        self.unconfirmed.push_back((number, self.position.lsn));
        self.committed();
    }

    /// The place that may be confirmed to the server. The server ignores 0, which is the value before the first commit.
    pub(super) fn committed(&mut self) -> Lsn {
        let latest = self.commits.latest();
        while let Some(&(_, lsn)) = self.unconfirmed.front().filter(|(number, _)| *number <= latest)
        {
            self.committed = lsn;
            self.unconfirmed.pop_front();
        }
        self.committed
    }
}
