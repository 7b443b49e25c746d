//! The load of `--half-capacity`: synchronous producers on the replicated group, and two readers of each queue.
//!
//! The live reader is checked against ledgers. The late reader gets the same messages from tiered storage. It is millions
//! of messages behind, so it is compared with the live reader by checksums.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration_tests::ask;
use integration_tests::queues::Reader;
use integration_tests::wire::{Wire, success};
use protocol::header::send::Send;
use protocol::record::Record;
use protocol::request::RequestCode;
use remoting::clock;

use crate::soak::direct::Master;
use crate::soak::disk::BULK_FILLER;
use crate::soak::ledger::{Counts, Ledger, Promise, Stamp};
use crate::soak::paths::{DEADLINE_MS, Run};
use crate::soak::site::{APPLICATION, BULK_QUEUES, BULK_TOPIC, NAMESERVERS};

/// The approximate size of a message in the log.
pub(crate) const RECORD_BYTES: u64 = 1250;
/// A replica keeps the messages of this many seconds, so that another one can catch up after the longest fault:
/// a terminated master forwards sends for 31 s without replicating, and then stays down for up to 20 s.
pub(crate) const LOG_SECONDS: u64 = 65;
/// The producers of one queue. They share a connection, and each has one send in flight.
const PRODUCERS: usize = 16;
/// Producers wait while the live reader of their queue is this far behind, which bounds the ledgers.
const OWED_MAX: usize = 20_000;
/// The readers are compared after this many messages.
const MARK_INTERVAL: u64 = 1024;
/// After a fault, producers make up for at most this much time.
const ARREARS_MAX: Duration = Duration::from_secs(1);
const POLLING: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Bulk {
    queues: [Mutex<Queue>; BULK_QUEUES],
    /// The messages per second of all producers together.
    pub(crate) rate: AtomicU64,
    /// Messages that were read when no replica had them on its disk.
    pub(crate) archive_reads: AtomicU64,
}

#[derive(Debug)]
struct Queue {
    ledgers: Vec<Ledger>,
    live: Progress,
    late: Progress,
}

/// The messages that a reader has got.
#[derive(Debug, Default, PartialEq, Eq)]
struct Progress {
    count: u64,
    checksum: u64,
    /// The log position of the last message.
    position: u64,
    /// The earlier counts and checksums that the other reader has not reached yet.
    marks: VecDeque<(u64, u64)>,
}

impl Bulk {
    /// Starts the clients without a limit on their rate, and returns the producers too.
    pub(crate) fn start(run: &Arc<Run>) -> (Arc<Self>, Vec<JoinHandle<()>>) {
        let queues = std::array::from_fn(|_| Mutex::new(Queue::new()));
        let bulk = Arc::new(Self { queues, rate: u64::MAX.into(), archive_reads: 0.into() });
        let mut producers = Vec::new();
        for queue in 0..BULK_QUEUES {
            for is_late in [false, true] {
                let bulk = bulk.clone();
                let run = run.clone();
                spawn(move || bulk.read(&run, queue, is_late));
            }
            let bulk = bulk.clone();
            let run = run.clone();
            producers.push(spawn(move || bulk.produce(&run, queue)));
        }
        (bulk, producers)
    }

    /// Returns the first broken promise.
    pub(crate) fn check(&self) -> Result<()> {
        (0..BULK_QUEUES).try_for_each(|at| {
            self.queue(at).check(clock::now_ms()).with_context(|| format!("bulk queue {at}"))
        })
    }

    /// Succeeds if both readers have all acknowledged messages.
    pub(crate) fn check_complete(&self) -> Result<()> {
        for at in 0..BULK_QUEUES {
            let queue = self.queue(at);
            let owed = queue.owed();
            let live = queue.live.count;
            let late = queue.late.count;
            ensure!(
                owed == 0 && queue.live == queue.late,
                "bulk queue {at}: {owed} messages are missing; the readers have {live} and {late}"
            );
        }
        Ok(())
    }

    /// One of the counts, for each queue.
    pub(crate) fn counts(&self, of: fn(&Counts) -> u64) -> [u64; BULK_QUEUES] {
        std::array::from_fn(|at| self.queue(at).ledgers.iter().map(|it| of(&it.counts)).sum())
    }

    pub(crate) fn total(&self, of: fn(&Counts) -> u64) -> u64 {
        self.counts(of).iter().sum()
    }

    /// All readers have passed this log position.
    pub(crate) fn read_position(&self) -> u64 {
        let queues = (0..BULK_QUEUES).map(|at| self.queue(at));
        queues.map(|it| it.live.position.min(it.late.position)).min().unwrap_or(0)
    }

    pub(crate) fn print(&self, elapsed: Duration) {
        let acknowledged = self.total(|it| it.acknowledged);
        println!(
            "Of {} bulk messages, {acknowledged} were acknowledged ({} per second, including the faults), {} have \
             arrived, and {} were read again from tiered storage.",
            self.total(|it| it.sent),
            acknowledged / elapsed.as_secs().max(1),
            self.total(|it| it.arrived),
            self.archive_reads.load(Ordering::Relaxed)
        );
    }

    fn produce(&self, run: &Run, queue: usize) {
        let client = format!("bulk producer {queue}");
        let mut master = Master::new(run, client, &NAMESERVERS, APPLICATION);
        let started = clock::instant();
        let mut due = Duration::ZERO;
        for number in (1..).take_while(|_| run.is_sending()) {
            if self.queue(queue).owed() > OWED_MAX {
                sleep(PAUSE);
                continue;
            }
            master.attempt(|wire| self.send(wire, queue, number));
            let rate = self.rate.load(Ordering::Relaxed) as f64;
            due += Duration::from_secs_f64((BULK_QUEUES * PRODUCERS) as f64 / rate);
            due = due.max(started.elapsed().saturating_sub(ARREARS_MAX));
            sleep(due.saturating_sub(started.elapsed()));
        }
    }

    /// Sends one message of each producer, and waits for all answers.
    fn send(&self, wire: &mut Wire, queue: usize, number: u64) -> Result<()> {
        const CODE: RequestCode = RequestCode::SendMessageV2;
        let stamp = Stamp { number, due_ms: clock::now_ms(), rolled_back: false };
        self.queue(queue).ledgers.iter_mut().for_each(|ledger| ledger.send(stamp));
        let opaques: [i32; PRODUCERS] = std::array::from_fn(|producer| {
            let id = format!("UNIQ_KEY\u{1}{queue:08X}{producer:08X}{number:016X}\u{2}");
            let plain = Send::plain("tests", BULK_TOPIC, queue as i32);
            let head =
                [producer as u64, number, stamp.due_ms.cast_unsigned()].map(u64::to_be_bytes);
            let body = [head.as_flattened(), &BULK_FILLER[..]].concat();
            wire.push(ask::send(CODE, &Send { properties: Some(&id), ..plain }, body))
        });
        wire.flush()?;
        let mut refusal = None;
        for _ in 0..PRODUCERS {
            let reply = wire.receive()?;
            let producer = opaques.iter().position(|it| reply.is_reply() && *it == reply.opaque);
            let producer = producer.context("a frame answers no send")?;
            match success(CODE.to_wire(), reply) {
                Ok(_) => self.queue(queue).ledgers[producer].acknowledge(stamp),
                Err(refused) => refusal = Some(refused),
            }
        }
        refusal.map_or(Ok(()), Err).with_context(|| format!("message {number}"))
    }

    fn read(&self, run: &Run, queue: usize, is_late: bool) {
        let client = format!("{} bulk reader {queue}", if is_late { "late" } else { "live" });
        let mut master = Master::new(run, client.clone(), &NAMESERVERS, APPLICATION);
        let mut reader = Reader::new(BULK_TOPIC, queue as i32);
        loop {
            let local_log_start = run.local_log_start.load(Ordering::Relaxed);
            if is_late && run.is_sending() && self.queue(queue).late.position >= local_log_start {
                sleep(PAUSE);
                continue;
            }
            let check = |record: &Record<'_>| {
                let position = record.physical_offset.cast_unsigned();
                self.archive_reads
                    .fetch_add((position < local_log_start).into(), Ordering::Relaxed);
                if let Err(error) = self.queue(queue).arrive(record.body, position, is_late) {
                    run.fail(format!("{client}: offset {}: {error:#}", record.queue_offset));
                }
            };
            master.attempt(|wire| reader.pull(wire, POLLING, check));
        }
    }

    fn queue(&self, at: usize) -> MutexGuard<'_, Queue> {
        self.queues[at].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    fn new() -> Self {
        let promise = Promise { ordered: true, exactly_once: true, deadline_ms: DEADLINE_MS };
        let ledgers = vec![Ledger::new(promise); PRODUCERS];
        Self { ledgers, live: Progress::default(), late: Progress::default() }
    }

    fn owed(&self) -> usize {
        self.ledgers.iter().map(Ledger::owed).sum()
    }

    fn arrive(&mut self, body: &[u8], position: u64, is_late: bool) -> Result<()> {
        let head = body.strip_suffix(&BULK_FILLER).context("a body is damaged")?;
        let head: [[u8; 8]; 3] = head.as_chunks::<8>().0.try_into().context("a body is damaged")?;
        let words @ [producer, number, due_ms] = head.map(u64::from_be_bytes);
        if is_late {
            self.late.add(words, position);
            return Ok(());
        }
        self.live.add(words, position);
        let ledger = self.ledgers.get_mut(producer as usize).context("an unknown producer")?;
        let stamp = Stamp { number, due_ms: due_ms.cast_signed(), rolled_back: false };
        ledger.arrive(stamp, clock::now_ms()).with_context(|| format!("producer {producer}"))
    }

    fn check(&mut self, now_ms: i64) -> Result<()> {
        let common = self.live.marks.len().min(self.late.marks.len());
        for (live, late) in self.live.marks.drain(..common).zip(self.late.marks.drain(..common)) {
            ensure!(live == late, "the readers differ before their message {}", live.0);
        }
        Ok(self.ledgers.iter_mut().try_for_each(|ledger| ledger.expire(now_ms))?)
    }
}

impl Progress {
    fn add(&mut self, words: [u64; 3], position: u64) {
        for word in words {
            self.checksum = (self.checksum.rotate_left(5) ^ word).wrapping_mul(0x0100_0000_01b3);
        }
        (self.count, self.position) = (self.count + 1, position);
        if self.count.is_multiple_of(MARK_INTERVAL) {
            self.marks.push_back((self.count, self.checksum));
        }
    }
}

/// Returns half of `capacity`. If a log of `room` bytes is too short for that, `fit_disk` allows a lower rate.
pub(crate) fn choose_rate(capacity: u64, room: u64, fit_disk: bool) -> Result<u64> {
    let half = capacity / 2;
    let rate_max = room / (RECORD_BYTES * LOG_SECONDS);
    ensure!(half > 0, "no bulk message has arrived during the measurement of the capacity");
    ensure!(
        fit_disk || half <= rate_max,
        "half of the capacity is {half} messages per second, but the disks suffice for {rate_max}; \
         multiply --disk by {:.1} or more, or pass --fit-disk",
        half as f64 / rate_max as f64 + 0.1
    );
    Ok(half.min(rate_max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_above_the_limit_of_the_disks_is_lowered_only_on_request() {
        let room = 10_000 * RECORD_BYTES * LOG_SECONDS;
        for (capacity, strict, fitted) in [
            (0, None, None),
            (8_000, Some(4_000), Some(4_000)),
            (20_000, Some(10_000), Some(10_000)),
            (20_002, None, Some(10_000)),
            (2_000_000, None, Some(10_000)),
        ] {
            assert_eq!(choose_rate(capacity, room, false).ok(), strict, "{capacity}");
            assert_eq!(choose_rate(capacity, room, true).ok(), fitted, "{capacity}");
        }
    }

    #[test]
    fn a_loss_a_duplicate_or_another_order_in_tiered_storage_is_detected() {
        let cases: [(&[u64], bool); 4] =
            [(&[0, 1, 2], true), (&[0, 2], false), (&[0, 1, 1, 2], false), (&[0, 2, 1], false)];
        for (first, is_right) in cases {
            let mut queue = Queue::new();
            (0..2000).for_each(|number| queue.live.add([0, number, 0], 0));
            let late = first.iter().copied().chain(3..2000);
            late.for_each(|number| queue.late.add([0, number, 0], 0));
            assert_eq!(queue.check(0).is_ok(), is_right, "{first:?}");
            assert!(queue.live.marks.is_empty());
        }
    }
}
