//! Indexes new delayed messages, delivers those that are due, and rewrites those whose log file expires.

use std::sync::Arc;
use std::time::Duration;

use broker_state::error::{not_pushed, refused, topic_missing, unreadable};
use broker_state::events::Event;
use broker_state::metrics::traffic::MessageType;
use broker_state::stats::{counted_as, kind};
use protocol::body::scaling::RELEASED_TIMERS_TOPIC;
use protocol::name;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use remoting::blocking::spawn_blocking;
use remoting::clock;
use store::{Access, Batch, Limits, NewMessage, QueueRef, Status};
use timer::{Change, Entry};
use tracing::{error, warn};

use super::due::Due;
use super::{Pending, UNSAVED_MAX, entry, retry_hashes, wait_until};
use crate::broker::Broker;
use crate::moved::outbox;
use crate::transaction::copy;

/// The longest wait after a new message arrives, so that several messages are indexed together.
const GATHER: Duration = Duration::from_millis(5);
/// The wait before the next attempt after a failed step.
const REST: Duration = Duration::from_secs(1);
/// The longest wait between steps, so that a change of the system clock is noticed.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// The limits of one atomic group of deliveries, in messages and in bytes.
pub const GROUP_MESSAGES: usize = 512;
const GROUP_BYTES: usize = 1 << 20;
/// The limits of one read from the timer queue during indexing.
const LIMITS: Limits = Limits { messages: 1024, bytes: 4 << 20, scan: 1024 };
/// The number of index entries that are merged between two checks for due messages.
const TIDY_ENTRIES: usize = 16 * 1024;
/// If a message was accepted more than this far in the future, the clock was wrong at that time.
const AHEAD_MS: i64 = 60_000;
/// A search for cancelled messages blocks deliveries, so the next one waits this many times as long.
const SWEEP_PAUSES: u32 = 10;

/// The action for a message that is taken from the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Deliver,
    /// Copy the message to the end of the timer queue, where it stays pending.
    WriteAgain,
    /// Store the message in this queue, from which it moves to another broker group.
    Release(QueueRef),
}

/// Delivers due messages until the broker shuts down.
pub async fn run(broker: Arc<Broker>) {
    loop {
        let arrived = broker.timers.arrived.notified();
        let for_step = broker.clone();
        let step = spawn_blocking(move || step(&for_step)).await;
        if let Some(position) = broker.store.behind() {
            // The next step reports a disk failure. A full disk must not block the shutdown.
            tokio::select! {
                _ = broker.store.durable(position) => continue,
                () = broker.shutdown.cancelled() => return,
            }
        }
        let wait = match step {
            Ok(Ok(wait)) => wait,
            Ok(Err(refusal)) => {
                error!(error = %refusal, "cannot deliver delayed messages");
                REST
            }
            Err(defect) => {
                error!(%defect, "the delivery of delayed messages panicked");
                REST
            }
        };
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            // Wait briefly, so that one step indexes messages that arrive close together.
            () = arrived => tokio::time::sleep(GATHER.min(wait)).await,
            () = broker.shutdown.cancelled() => return,
        }
    }
}

/// Indexes, delivers and rewrites messages until no work remains. Returns the time to wait before
/// the next step.
pub fn step(broker: &Broker) -> Result<Duration, Refusal> {
    let timers = &broker.timers;
    while !broker.shutdown.is_cancelled() && broker.store.behind().is_none() {
        let mut pending = timers.pending.lock();
        let now_ms = timers.now_ms();
        pending.follow(broker)?;
        if pending.clock_unsure || now_ms < pending.now_ms.saturating_sub(AHEAD_MS) {
            pending.correct(broker, now_ms)?;
            pending.clock_unsure = false;
        }
        pending.now_ms = now_ms;
        if timers.released_hold.position() != u64::MAX
            && let Ok(first) = super::first_released(&broker.store)
        {
            timers.released_hold.move_to(first.unwrap_or(u64::MAX));
        }
        let delivered = pending.take_over_levels(broker, now_ms).and_then(|has_taken| {
            Ok(has_taken || pending.deliver(broker, now_ms, Outcome::Deliver)?)
        });
        // A full disk refuses the deliveries, and stays full while these messages hold its oldest file.
        if matches!(delivered, Ok(true))
            || broker.store.is_wanted(&timers.hold) && pending.roll(broker)?
        {
            continue;
        }
        delivered?;
        let progress = broker.state.timers.lock().clone();
        if pending.index.tidy(&progress, TIDY_ENTRIES).map_err(unreadable)? {
            pending.unsaved = true;
            continue;
        }
        let sleep_max = pending.sweep(broker).min(SLEEP_MAX);
        let Some(next_ms) = pending.index.next_ms() else { return Ok(sleep_max) };
        let wait = Duration::from_millis(next_ms.saturating_sub(now_ms).max(1).unsigned_abs());
        return Ok(wait.min(sleep_max));
    }
    Ok(SLEEP_MAX)
}

/// Takes the next group of pending messages, regardless of their due times, and stores it in
/// [`RELEASED_TIMERS_TOPIC`].
pub fn release(broker: &Broker) -> Result<(), Refusal> {
    let queue = broker.topic_or_create(RELEASED_TIMERS_TOPIC, 1, 0)?.queue(&broker.store, 0)?;
    let mut pending = broker.timers.pending.lock();
    pending.follow(broker)?;
    let hold = &broker.timers.released_hold;
    hold.move_to(hold.position().min(broker.store.appended_position()));
    // A group can consist of recalled messages only.
    let end = broker.store.next_offset(queue);
    while broker.store.next_offset(queue) == end
        && pending.deliver(broker, i64::MAX, Outcome::Release(queue))?
    {}
    Ok(())
}

impl Pending {
    /// Indexes the records that were appended to the timer queue since the last call.
    pub fn follow(&mut self, broker: &Broker) -> Result<(), Refusal> {
        loop {
            let queue = broker.timers.queue;
            // The body is verified at the delivery, and may be repaired by then.
            let read = broker.store.read(
                queue,
                self.followed,
                LIMITS,
                Access::Blocking,
                store::EvenDamaged,
            );
            let read = read.map_err(unreadable)?;
            if matches!(read.status, Status::Empty | Status::AtEnd) {
                return Ok(());
            }
            for (at, (_, bytes)) in read.entries.iter().zip(read.records()) {
                let decoded = Record::decode(bytes).ok();
                if decoded.as_ref().is_some_and(|(record, _)| broker.deletions.cancels(record)) {
                    broker.store.count_cancelled(at.position, at.size);
                    continue;
                }
                let found =
                    decoded.as_ref().and_then(|(record, _)| entry(record, at.position, at.size));
                match found {
                    Some(entry) => {
                        self.index.add(entry);
                        decoded.iter().for_each(|(record, _)| count(broker, &entry, record));
                    }
                    None => {
                        warn!(
                            position = at.position,
                            "skipping a delayed message that has no delivery time"
                        )
                    }
                }
            }
            self.followed = read.next_offset;
            self.unsaved |= self.followed - self.saved >= UNSAVED_MAX;
            if self.index.is_full() {
                let progress = broker.state.timers.lock().clone();
                self.index.write_out(&progress).map_err(unreadable)?;
                self.unsaved = true;
            }
        }
    }

    /// Removes the messages of deleted topics from the index, so that they are not counted. Returns
    /// the time after which it must be called again.
    fn sweep(&mut self, broker: &Broker) -> Duration {
        let last = broker.deletions.last();
        let begun = broker.running();
        if self.swept == last || self.index.is_empty() {
            self.swept = last;
            return Duration::MAX;
        }
        if begun < self.sweeps_from {
            return self.sweeps_from - begun;
        }

        let mut hashes = retry_hashes(&broker.state.topics);
        hashes.extend(broker.deletions.after(self.swept).iter().map(|it| timer::topic_hash(it)));
        // Two topics can have the same hash, so only the record decides.
        let is_cancelled = |position| {
            let bytes = broker.store.appended_message_at(position).ok().flatten();
            let bytes = bytes.unwrap_or_default();
            Record::decode(&bytes).is_ok_and(|(record, _)| broker.deletions.cancels(&record))
        };
        let removed = self.index.remove(|entry| {
            let position = entry.position();
            let is_gone =
                position < last && hashes.contains(&entry.topic) && is_cancelled(position);
            if is_gone {
                broker.store.count_cancelled(position, entry.size);
            }
            is_gone
        });

        let pause = broker.running().saturating_sub(begun) * SWEEP_PAUSES;
        match removed {
            Ok(has_removed) => {
                self.unsaved |= has_removed;
                self.swept = last;
                self.sweeps_from = begun + pause;
                Duration::MAX
            }
            Err(error) => {
                warn!(%error, "cannot remove the messages of deleted topics from the timer index");
                self.sweeps_from = begun + pause.max(REST);
                REST
            }
        }
    }

    /// Applies `onward` to one group of the messages that are due at `now_ms`. Returns false if no
    /// index entry is due.
    pub fn deliver(
        &mut self,
        broker: &Broker,
        now_ms: i64,
        onward: Outcome,
    ) -> Result<bool, Refusal> {
        let progress = broker.state.timers.lock().clone();
        let mut batch = Batch::new();
        let mut taken = Vec::new();
        let mut last = None;
        let mut stuck = None;
        while taken.len() < GROUP_MESSAGES && batch.bytes() < GROUP_BYTES {
            let entry = match self.index.take(now_ms, &progress) {
                Ok(Some(entry)) => entry,
                Ok(None) => break,
                Err(error) => {
                    stuck = Some(unreadable(error));
                    break;
                }
            };
            if let Err(refusal) = self.push(broker, &mut batch, &entry, onward) {
                self.index.put_back([entry]);
                stuck = Some(refusal);
                break;
            }
            taken.push(entry);
            if !entry.is_recall() {
                last = Some(entry);
            }
        }
        if let Some(last) = last {
            let due_ms = last.due_ms;
            let position = last.position();
            let change = Change::Delivered { due_ms, position, end: self.index.end() };
            if let Err(refusal) = broker.append_with(&mut batch, &[Event::Timers(change)]) {
                self.index.put_back(taken);
                return Err(refusal);
            }
        }
        stuck.map_or(Ok(!taken.is_empty()), Err)
    }

    /// Adds the message of an entry to the batch. Skips recall records, recalled and cancelled
    /// messages, and messages that can never be delivered.
    fn push(
        &mut self,
        broker: &Broker,
        batch: &mut Batch,
        entry: &Entry,
        onward: Outcome,
    ) -> Result<(), Refusal> {
        let position = entry.position();
        let bytes = broker.store.known_message_at(position).map_err(unreadable)?;
        let Some((record, _)) = bytes.as_ref().and_then(|bytes| Record::decode(bytes).ok()) else {
            warn!(position, "skipping a delayed message that cannot be read");
            return Ok(());
        };
        if broker.deletions.cancels(&record) || !self.recalled.lets_pass(entry.due_ms, &record) {
            return Ok(());
        }
        let pushed = match onward {
            Outcome::Deliver => push(broker, batch, &record),
            Outcome::WriteAgain => write_again(broker, batch, &record),
            Outcome::Release(queue) => {
                let message =
                    NewMessage { properties: &[record.properties], ..copy(broker, &record) };
                broker.store.push(batch, queue, &message).map_err(not_pushed)
            }
        };
        match pushed {
            // Skip a message only after a permanent error, so that it does not block later
            // messages.
            Err(refusal) if is_hopeless(&refusal) => {
                warn!(position, error = %refusal, "skipping a delayed message");
                Ok(())
            }
            pushed => pushed,
        }
    }

    /// Copies the oldest pending messages to the end of the log, so that retention can delete their
    /// files. Returns false if the hold did not advance.
    fn roll(&mut self, broker: &Broker) -> Result<bool, Refusal> {
        let timers = &broker.timers;
        let progress = broker.state.timers.lock().clone();
        let limits = Limits { messages: GROUP_MESSAGES, bytes: GROUP_BYTES, scan: LIMITS.scan };
        let read =
            broker.store.read(timers.queue, self.rolled, limits, Access::Blocking, store::All);
        let read = read.map_err(unreadable)?;
        let mut batch = Batch::new();
        let mut to = progress.rolled_to();
        let mut has_pending = false;
        for (at, (_, bytes)) in read.entries.iter().zip(read.records()) {
            to = to.max(at.position + u64::from(at.size));
            let Ok((record, _)) = Record::decode(bytes) else { continue };
            let waits = entry(&record, at.position, at.size);
            if waits.is_some_and(|entry| !progress.is_done(&entry)) {
                has_pending = true;
                if !broker.deletions.cancels(&record) && !self.discarded.contains(&at.position) {
                    write_again(broker, &mut batch, &record)?;
                }
            }
        }
        // Without the event, a saved index could count cancelled messages after their deletion has left the log.
        if has_pending {
            if !batch.is_empty() {
                broker.store.check_own_room(batch.bytes()).map_err(refused)?;
            }
            let change = Change::Rolled { from: 0, to };
            broker.append_own_with(&mut batch, &[Event::Timers(change)])?;
        }
        self.rolled = read.next_offset;
        self.discarded = self.discarded.split_off(&to);
        // The queue does not show messages that the replicas have not confirmed, such as the new copies.
        let before = timers.hold.position();
        let end = broker.store.confirmed_position();
        let first = broker.store.position_from(timers.queue, self.rolled).map_err(unreadable)?;
        timers.hold.move_to(first.unwrap_or(end));
        Ok(timers.hold.position() > before)
    }

    /// Corrects the messages that were accepted while the clock was ahead; they are the last
    /// records of the queue. A relative delay starts again at `now_ms`, and an absolute delivery
    /// time is kept.
    fn correct(&mut self, broker: &Broker, now_ms: i64) -> Result<(), Refusal> {
        let store = &broker.store;
        let queue = broker.timers.queue;
        let accepted_ms = |record: &Record<'_>| -> i64 {
            properties::get_number(record.properties, property::TIMER_ENQUEUE_MS).unwrap_or(0)
        };
        let is_ahead = |bytes: &[u8]| {
            let record = Record::decode(bytes).ok();
            record.is_some_and(|(record, _)| accepted_ms(&record) > now_ms.saturating_add(AHEAD_MS))
        };
        let min = store.min_offset(queue);
        let end = store.max_offset(queue);
        let mut first = end;
        while first > min {
            let from = (first - GROUP_MESSAGES as i64).max(min);
            let limits = Limits {
                messages: (first - from) as usize,
                bytes: usize::MAX,
                scan: GROUP_MESSAGES,
            };
            let read = store.read(queue, from, limits, Access::Blocking, store::All);
            let read = read.map_err(unreadable)?;
            let all: Vec<_> = read.records().collect();
            let behind = all.iter().rposition(|(_, bytes)| !is_ahead(bytes));
            match behind {
                Some(behind) => {
                    first = all.get(behind + 1).map_or(first, |(offset, _)| *offset);
                    break;
                }
                None => first = from,
            }
        }
        while first < end {
            // Stop at `end`, so that the copies that this loop appends are not read.
            let messages = GROUP_MESSAGES.min((end - first) as usize);
            let limits = Limits { messages, bytes: GROUP_BYTES, scan: messages };
            let read = store.read(queue, first, limits, Access::Blocking, store::All);
            let read = read.map_err(unreadable)?;
            let Some((head, last)) = read.entries.first().zip(read.entries.last()) else { break };
            let rolled =
                Change::Rolled { from: head.position, to: last.position + u64::from(last.size) };
            let progress = broker.state.timers.lock().clone();
            let mut batch = Batch::new();
            for (at, (_, bytes)) in read.entries.iter().zip(read.records()) {
                let Ok((record, _)) = Record::decode(bytes) else { continue };
                let Some(waits) = entry(&record, at.position, at.size) else { continue };
                if progress.is_done(&waits) || broker.deletions.cancels(&record) {
                    continue;
                }
                let mut properties = record.properties.to_vec();
                if !properties::contains(&properties, property::TIMER_DELIVER_MS) {
                    let wait_ms = waits.due_ms.saturating_sub(accepted_ms(&record)).max(0);
                    let due_ms = now_ms.saturating_add(wait_ms).to_string();
                    properties::set(&mut properties, property::TIMER_OUT_MS, due_ms.as_bytes());
                }
                let now = now_ms.to_string();
                properties::set(&mut properties, property::TIMER_ENQUEUE_MS, now.as_bytes());
                let message = NewMessage { properties: &[&properties], ..copy(broker, &record) };
                store.push(&mut batch, queue, &message).map_err(not_pushed)?;
            }
            broker.append_own_with(&mut batch, &[Event::Timers(rolled)])?;
            first = read.next_offset;
        }
        self.follow(broker)
    }

    /// Moves one batch from the queue of a delay level to the timer queue. A stock broker
    /// leaves messages in those queues. Returns false when all levels are done.
    fn take_over_levels(&mut self, broker: &Broker, now_ms: i64) -> Result<bool, Refusal> {
        let Some(&level) = self.levels.last() else { return Ok(false) };
        let from = broker.state.delay_offsets.lock().get(&level).copied().unwrap_or(0);
        let limits = Limits { messages: GROUP_MESSAGES, bytes: GROUP_BYTES, scan: LIMITS.scan };
        let queue = broker.store.find_queue(name::SCHEDULE_TOPIC, level - 1);
        let read =
            queue.map(|queue| broker.store.read(queue, from, limits, Access::Blocking, store::All));
        let Some(read) = read.transpose().map_err(unreadable)?.filter(|read| {
            !matches!(read.status, Status::Empty | Status::AtEnd | Status::BeyondEnd)
        }) else {
            self.levels.pop();
            return Ok(true);
        };
        let wait_ms = broker.config.load().delay_levels_ms[(level - 1) as usize];
        let mut batch = Batch::new();
        for (at, (_, bytes)) in read.entries.iter().zip(read.records()) {
            let Ok((record, _)) = Record::decode(bytes) else { continue };
            if broker.deletions.cancels(&record) {
                continue;
            }
            let mut properties = record.properties.to_vec();
            let topic = properties::get_str(record.properties, property::REAL_TOPIC);
            let queue_id = properties::get_number(record.properties, property::REAL_QUEUE_ID);
            // Limit the wait to the level's delay, in case the clock was wrong.
            let due_ms = at.tags_code.min(now_ms.saturating_add(wait_ms));
            let topic = topic.unwrap_or_default();
            let queue_id = queue_id.unwrap_or(0);
            wait_until(&mut properties, topic, queue_id, due_ms, record.store_timestamp);
            let message = NewMessage { properties: &[&properties], ..copy(broker, &record) };
            broker.store.push(&mut batch, broker.timers.queue, &message).map_err(not_pushed)?;
        }
        broker.append_with(&mut batch, &[Event::Delayed { level, offset: read.next_offset }])?;
        Ok(true)
    }
}

/// Adds a new delayed message to the metrics of its topic. Ignores recalls, copies made by
/// `write_again` and messages stored before this process started.
fn count(broker: &Broker, entry: &Entry, record: &Record<'_>) {
    let properties = record.properties;
    if entry.is_recall()
        || record.store_timestamp < broker.started_ms
        || properties::contains(properties, property::TIMER_ROLL_TIMES)
    {
        return;
    }
    let topic = properties::get_str(properties, property::REAL_TOPIC);
    if let Some(topic) = topic.and_then(|topic| broker.state.topics.get(topic)) {
        broker.stats.counter(kind::TOPIC_DELAYED_NUMS, counted_as(&topic.name)).add(1);
        topic.traffic.waits(record.store_timestamp, entry.due_ms - record.born_timestamp);
    }
}

/// Adds the message to the topic and queue it was sent to.
fn push(broker: &Broker, batch: &mut Batch, record: &Record<'_>) -> Result<(), Refusal> {
    let Due { topic, queue_id, properties } = Due::new(record.properties, clock::now_ms());
    // These are a stock broker's pop checkpoints and acknowledgements. `pop::stock` reads them
    // directly from the timer queue.
    if topic.starts_with(name::REVIVE_TOPIC_PREFIX) {
        return Ok(());
    }
    let topic = match broker.state.topics.get(topic) {
        Some(topic) => topic,
        // A retirement or a stock broker can leave retries for a group without a retry topic.
        None if name::retry_group(topic).is_some() => broker.topic_or_create(topic, 1, 0)?,
        None => return Err(topic_missing(topic)),
    };
    let message = NewMessage { properties: &[&properties], ..copy(broker, record) };
    let bytes_before = batch.bytes();
    outbox::push(broker, batch, &topic, topic.queue_for_deferred(queue_id, &properties), &message)?;
    let bytes = (batch.bytes() - bytes_before) as u64;
    topic.put.add(1);
    topic.put_bytes.add(bytes);
    topic.traffic.add(MessageType::Delay, bytes);
    topic.traffic.delivered();
    Ok(())
}

/// Adds to the batch a copy of a pending message for the end of the timer queue.
pub fn write_again(broker: &Broker, batch: &mut Batch, record: &Record<'_>) -> Result<(), Refusal> {
    let mut properties = record.properties.to_vec();
    let times: i64 =
        properties::get_number(&properties, property::TIMER_ROLL_TIMES).unwrap_or_default();
    let times = times.saturating_add(1).to_string();
    properties::set(&mut properties, property::TIMER_ROLL_TIMES, times.as_bytes());
    let message = NewMessage { properties: &[&properties], ..copy(broker, record) };
    broker.store.push(batch, broker.timers.queue, &message).map_err(not_pushed)
}

/// Whether an error is permanent, so that a retry cannot deliver the message.
fn is_hopeless(refusal: &Refusal) -> bool {
    matches!(
        refusal.code,
        ReplyCode::TopicNotExist | ReplyCode::MessageIllegal | ReplyCode::InvalidParameter
    )
}
