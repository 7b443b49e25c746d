//! Reads many queues with one request to each broker group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use backend::Backend;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use protocol::read_queues::{QueueRead, QueueResult, ReadQueues};
use protocol::reply::ReplyCode;
use remoting::budget::Purpose;
use remoting::clock;
use worker::Queue;

use crate::error::Refusal;
use crate::outages::Outages;

/// The time that a broker gets in addition to the wait. It may have to read from an object store.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The same for a slave, after which the master is asked.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(2);
/// After this pause between two fetches, the end of a queue from an earlier read is no longer
/// reported.
const STALE_AFTER: Duration = Duration::from_secs(1);
/// Records of several reads are copied into one buffer up to this size.
const MERGED_BYTES_MAX: usize = 8 << 10;

/// The result for one queue.
#[derive(Debug, Clone)]
pub struct Slice {
    pub start: i64,
    pub end: i64,
    /// The offset behind `records`.
    pub next: i64,
    /// Each buffer has whole records.
    pub records: Vec<Bytes>,
}

/// The read of one broker group.
#[derive(Debug)]
pub(crate) struct GroupRead {
    pub(crate) request: ReadQueues,
    /// The address of a slave that is asked before the master.
    pub(crate) replica: Option<String>,
}

/// A queue and an offset in it.
pub(crate) type Place = (Queue, i64);
pub type Slices = Vec<Result<Slice, Refusal>>;

impl Slice {
    pub(crate) fn empty(start: i64, end: i64, next: i64) -> Self {
        Self { start, end, next, records: Vec::new() }
    }

    pub fn bytes(&self) -> usize {
        self.records.iter().map(Bytes::len).sum()
    }

    /// Adds the result of a read from `next`. An end of -1 means that its broker group has not
    /// answered yet.
    pub(crate) fn extend(&mut self, more: &Self) {
        if more.end >= 0 {
            for buffer in &more.records {
                if buffer.len() > MERGED_BYTES_MAX {
                    self.records.push(buffer.clone());
                    continue;
                }
                // Without the copy, a few records would keep the whole response of each read in
                // memory.
                let last = self.records.pop_if(|last| last.len() <= MERGED_BYTES_MAX);
                let mut last = Vec::from(last.unwrap_or_default());
                last.extend_from_slice(buffer);
                self.records.push(last.into());
            }

            self.start = more.start;
            self.end = more.end;
            self.next = more.next;
        }
    }
}

/// Returns one result for each queue of the request.
pub fn read(
    backend: &Arc<Backend>,
    outages: &Arc<Outages>,
    broker: &str,
    request: &ReadQueues,
) -> BoxFuture<'static, Slices> {
    let backend = backend.clone();
    let outages = outages.clone();
    let broker = broker.to_owned();
    let count = request.queues.len();
    let request = request.clone();
    let timeout = Duration::from_millis(request.wait_ms.into()) + READ_TIMEOUT;

    let reading = async move {
        outages.check(&broker)?;
        let results = backend.read_queues(&broker, request, timeout).await;
        let results = results.inspect_err(|failed| outages.report(&broker, failed))?;
        Ok(results.into_iter().map(slice).collect())
    };
    let fail_all = move |refusal: Refusal| vec![Err(refusal); count];
    Box::pin(async move { reading.await.unwrap_or_else(fail_all) })
}

/// Like [`read`]. The master decides on every error, because a slave can be behind.
fn read_nearby(
    backend: &Arc<Backend>,
    outages: &Arc<Outages>,
    broker: &str,
    GroupRead { request, replica }: &GroupRead,
) -> BoxFuture<'static, Slices> {
    let from_master = read(backend, outages, broker, request);
    let Some(address) = replica.clone() else { return from_master };

    let backend = backend.clone();
    let request = request.clone();
    let timeout = Duration::from_millis(request.wait_ms.into()) + REPLICA_TIMEOUT;
    Box::pin(async move {
        match backend.read_queues_at(&address, &request, timeout).await {
            Ok(results) if results.iter().all(|result| result.code == ReplyCode::Success) => {
                results.into_iter().map(slice).collect()
            }
            _ => from_master.await,
        }
    })
}

fn slice(result: QueueResult) -> Result<Slice, Refusal> {
    let QueueResult { code, min_offset: start, max_offset: end, next_offset: next, records } =
        result;
    match code {
        ReplyCode::Success => Ok(Slice { start, end, next, records }),
        ReplyCode::PullOffsetMoved => {
            let message = format!("the partition has the offsets from {start} to {end}");
            Err(Refusal::new(ResponseError::OffsetOutOfRange, message))
        }
        _ => Err(Refusal::unavailable(String::from_utf8_lossy(&records.concat()))),
    }
}

/// The reads of a connection that were still waiting when its last fetch ended, by broker group.
#[derive(Default)]
pub(crate) struct OpenReads {
    reads: BTreeMap<String, (Vec<QueueRead>, BoxFuture<'static, Slices>)>,
    left_at: Option<Instant>,
    /// Whether a fetch is waiting for these reads.
    is_awaited: Arc<AtomicBool>,
}

impl std::fmt::Debug for OpenReads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.reads.keys()).finish()
    }
}

impl OpenReads {
    /// Waits until a group has answered, and returns the answers so far.
    pub(crate) async fn first(
        &mut self,
        backend: &Arc<Backend>,
        outages: &Arc<Outages>,
        requests: BTreeMap<String, GroupRead>,
    ) -> Vec<(Place, Result<Slice, Refusal>)> {
        let is_stale = self.left_at.is_some_and(|at| at.elapsed() > STALE_AFTER);
        let count = requests.len();
        self.is_awaited.store(true, Ordering::Relaxed);

        // librdkafka rotates its partitions. If that started a new read, a faster group could
        // always win.
        self.reads.retain(|broker, (old, _)| {
            requests.get(broker).is_some_and(|new| set_of(&new.request.queues) == set_of(old))
        });
        let stale = Vec::from_iter(self.reads.keys().filter(|_| is_stale).cloned());

        for (broker, wanted) in requests {
            self.reads.entry(broker).or_insert_with_key(|broker| {
                let mut reading = read_nearby(backend, outages, broker, &wanted);
                if count > 1 {
                    // It must continue between fetches, because it may be opening a connection that
                    // others share.
                    reading = in_background(reading, self.is_awaited.clone());
                }
                (wanted.request.queues, reading)
            });
        }

        let mut answers = Vec::new();
        std::future::poll_fn(|task| {
            self.reads.retain(|broker, (queues, reading)| {
                let Poll::Ready(slices) = reading.as_mut().poll(task) else { return true };
                for (read, slice) in queues.drain(..).zip(slices) {
                    let QueueRead { topic, queue_id, offset, .. } = read;
                    let is_outdated = stale.contains(broker)
                        && slice.as_ref().is_ok_and(|slice| slice.next == offset);
                    if !is_outdated {
                        let queue = Queue { topic, broker: broker.clone(), id: queue_id };
                        answers.push(((queue, offset), slice));
                    }
                }
                false
            });
            // A group whose wait has ended is not watched any more, so the fetch must not wait for
            // the others.
            if count > 0 && self.reads.len() == count { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;

        self.is_awaited.store(false, Ordering::Relaxed);
        self.left_at = Some(clock::instant());
        answers
    }
}

/// Runs a read in a task. Records that arrive between two fetches are kept only if the budget has
/// room for them; otherwise a later fetch reads them again.
fn in_background(
    reading: BoxFuture<'static, Slices>,
    is_awaited: Arc<AtomicBool>,
) -> BoxFuture<'static, Slices> {
    let task = tokio::spawn(async move {
        let slices = reading.await;
        let bytes = slices.iter().flatten().map(Slice::bytes).sum();
        match Purpose::ReadAhead.try_reserve(bytes) {
            None if !is_awaited.load(Ordering::Relaxed) => (Slices::new(), None),
            reservation => (slices, reservation),
        }
    });
    Box::pin(async { task.await.unwrap_or_default().0 })
}

fn set_of(queues: &[QueueRead]) -> BTreeSet<(i32, i64, &str)> {
    queues.iter().map(|read| (read.queue_id, read.offset, read.topic.as_str())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_offset_outside_its_queue_makes_a_consumer_reset_its_position() {
        use ResponseError::{NotLeaderOrFollower, OffsetOutOfRange};
        for (code, expected) in [
            (ReplyCode::Success, Ok((10, 20, 15))),
            (ReplyCode::PullOffsetMoved, Err(OffsetOutOfRange)),
            (ReplyCode::TopicNotExist, Err(NotLeaderOrFollower)),
            (ReplyCode::NotLeaderForQueue, Err(NotLeaderOrFollower)),
            (ReplyCode::SystemError, Err(NotLeaderOrFollower)),
        ] {
            let records = Vec::new();
            let result =
                QueueResult { code, min_offset: 10, max_offset: 20, next_offset: 15, records };

            let answer = slice(result)
                .map(|slice| (slice.start, slice.end, slice.next))
                .map_err(|refusal| refusal.for_partition().code);
            assert_eq!(answer, expected, "{code:?}");
        }
    }
}
