//! Runs the reader of one queue for a query thread. The next chunk is fetched while the query uses the current one.

use std::collections::VecDeque;
use std::sync::Arc;

use admin::scan::{Chunk, QueueRange, ReadOptions, Reader};
use sql::{Error, ErrorKind, Reservation};

use crate::decode::Stored;
use crate::direct::DirectQueue;
use crate::requests::{Pending, Requests, unavailable};

#[derive(Debug)]
pub(crate) struct Lane {
    requests: Arc<Requests>,
    queue: QueueRange,
    reader: Reader,
    /// The next chunk, with the reader after it.
    pending: Option<Pending<(Chunk, Reader)>>,
    chunks: u64,
    records: VecDeque<Stored>,
    memory: Reservation,
    /// Whether messages may be deleted before they are read. Otherwise that is an error.
    pub(crate) skips_deleted: bool,
}

impl Lane {
    pub(crate) fn new(requests: &Arc<Requests>, queue: QueueRange, options: &ReadOptions) -> Self {
        let mut source = queue.source(&requests.cluster);
        if !requests.static_topics.lock().contains(&queue.place.queue.topic) {
            source = Arc::new(DirectQueue::new(requests.backend.clone(), source));
        }
        let reader = Reader::new(source, queue.offsets.clone(), options.clone());
        let requests = requests.clone();
        let records = VecDeque::new();
        let memory = Reservation::default();
        Self {
            requests,
            queue,
            reader,
            pending: None,
            chunks: 0,
            records,
            memory,
            skips_deleted: false,
        }
    }

    /// Requests the next chunk, unless it has been requested or the queue has ended.
    pub(crate) fn prefetch(&mut self) {
        if self.pending.is_some() || self.reader.is_finished() {
            return;
        }
        let mut reader = self.reader.clone();
        let broker = self.queue.broker.clone();
        self.pending = Some(self.requests.start(|_| async move {
            let chunk = reader.next_chunk().await.map_err(|error| unavailable(&broker, error))?;
            Ok((chunk.unwrap_or_default(), reader))
        }));
    }

    /// The store time of the next record, or `None` at the end.
    pub(crate) fn peek(&mut self) -> Result<Option<i64>, Error> {
        while self.records.is_empty() {
            self.memory = Reservation::default();
            self.prefetch();
            let Some(pending) = self.pending.take() else { return Ok(None) };
            let (chunk, reader) = self.requests.wait(&pending)?;
            (self.reader, self.chunks) = (reader, self.chunks + 1);
            self.receive(chunk)?;
            // The first chunk often suffices.
            if self.chunks > 1 {
                self.prefetch();
            }
        }
        Ok(self.records.front().map(|it| it.record.stored_ms))
    }

    pub(crate) fn pop(&mut self) -> Option<Stored> {
        self.records.pop_front()
    }

    fn receive(&mut self, chunk: Chunk) -> Result<(), Error> {
        if chunk.has_deleted && !self.skips_deleted {
            let message = format!(
                "messages of the topic `{}` were deleted while the query ran; repeat it, or leave out the oldest \
                 messages with a condition on stored_ms",
                self.queue.place.queue.topic
            );
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        self.requests.meter.count(|totals| {
            totals.messages += chunk.pulled_records as u64;
            totals.bytes += chunk.pulled_bytes as u64;
            totals.scanned += chunk.offsets.end.abs_diff(chunk.offsets.start);
        });
        // The next chunk is assumed to have the same size.
        self.memory = Reservation::new(2 * chunk.pulled_bytes)?;
        let stored = |record| Stored::new(&self.queue, chunk.offsets.clone(), record);
        self.records.extend(chunk.records.into_iter().map(stored));
        Ok(())
    }
}
