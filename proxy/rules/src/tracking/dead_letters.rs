//! An index of the dead letters of rules that have not been redriven.
//!
//! All targets of a bus share its dead-letter queues, so counting by target requires reading them. The index reads each
//! dead letter once, and later requests read only the new ones.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::{Backend, Failed, PullResult};
use events::event::Event;
use parking_lot::Mutex;
use protocol::header::pull::PullMessage;
use protocol::properties;
use protocol::record::Record;
use remoting::clock;

use worker::{Queue, offsets, topics};

use crate::bridge::Bridge;
use crate::bus::Buses;
use crate::bus::decoder::Decoder;
use crate::bus::past::queues_of;
use crate::bus::stored::read_event;
use crate::control::dead_letters::{Settled, Settlement, redriven, settle};
use crate::control::settled;
use crate::delivery::stored::{STATUS, StoredDelivery, WHY};
use crate::names::{GROUP, dead_letter_topic};

/// Limit (Dead letters): Listed dead letters of rules in each queue of a bus.
///
/// The index holds no more than these.
const LETTERS_MAX: usize = 100_000;
/// The most distinct reasons of one target in one queue. Further ones are counted as [`OTHER_REASONS`].
const REASONS_MAX: usize = 32;
const OTHER_REASONS: &str = "other errors";
/// The time for which one request reads new dead letters.
const READ_TIME_MAX: Duration = Duration::from_secs(1);
const PULL_MESSAGES: i32 = 1024;
/// The index of a queue is dropped when it has been unused for this long.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// The pending dead letters of one target.
#[derive(Debug, Clone, Default)]
pub struct TargetDeadLetters {
    pub rule: String,
    pub target: String,
    pub reasons: BTreeMap<String, i64>,
    /// The store time, the queue and the offset of each dead letter, in no particular order.
    pub letters: Vec<(i64, Arc<Queue>, i64)>,
}

/// One dead letter of a rule.
#[derive(Debug, Clone)]
pub struct RuleDeadLetter {
    pub rule: String,
    pub target: String,
    /// The id of the delivery.
    pub delivery: String,
    pub attempts: u32,
    pub reason: String,
    /// The reason why the delivery was abandoned.
    pub cause: Option<String>,
    /// The HTTP status of the last attempt.
    pub status: Option<u16>,
    pub event: Event,
}

#[derive(Debug)]
pub struct DeadLetterIndex {
    buses: Arc<Buses>,
    queues: Mutex<HashMap<Queue, OfQueue>>,
}

#[derive(Debug)]
struct OfQueue {
    used: Instant,
    /// The first offset that has not been read.
    next: i64,
    targets: BTreeMap<(String, String), OfTarget>,
}

#[derive(Debug)]
struct OfTarget {
    /// The consumer group whose offset shows how far the target's dead letters have been redriven.
    group: String,
    reasons: Vec<String>,
    /// The offset, the store time and the index of the reason.
    letters: VecDeque<(i64, i64, usize)>,
}

impl DeadLetterIndex {
    pub fn new(bridge: &Bridge) -> Self {
        Self { buses: bridge.buses.clone(), queues: Mutex::default() }
    }

    /// The pending dead letters of a bus by target, and whether the list is complete.
    pub async fn of_bus(&self, bus: &str) -> Result<(Vec<TargetDeadLetters>, bool), Failed> {
        let mut targets = BTreeMap::<_, TargetDeadLetters>::new();
        let mut is_complete = true;
        let deadline = clock::instant() + READ_TIME_MAX;
        for queue in queues_of(&self.buses.backend, &dead_letter_topic(bus)).await? {
            // A request takes the index out while it reads, so that a frozen broker does not delay other buses.
            let known = self.queues.lock().remove(&queue);
            let used = clock::instant();
            let mut index =
                known.unwrap_or_else(|| OfQueue { used, next: 0, targets: BTreeMap::new() });
            is_complete &= index.update(&self.buses.backend, &queue, deadline).await?;
            let shared = Arc::new(queue.clone());
            for (name, of_target) in &index.targets {
                let all = targets.entry(name.clone()).or_default();
                let mut counts = vec![0; of_target.reasons.len()];
                for &(offset, stored_ms, reason) in &of_target.letters {
                    counts[reason] += 1;
                    all.letters.push((stored_ms, shared.clone(), offset));
                }
                for (reason, count) in
                    of_target.reasons.iter().zip(counts).filter(|(_, count)| *count > 0)
                {
                    *all.reasons.entry(reason.clone()).or_default() += count;
                }
            }
            self.queues.lock().insert(queue, OfQueue { used, ..index });
        }
        self.queues.lock().retain(|_, index| index.used.elapsed() < IDLE_MAX);
        let named = |((rule, target), all)| TargetDeadLetters { rule, target, ..all };
        Ok((targets.into_iter().map(named).collect(), is_complete))
    }

    /// Redrives or purges dead letters of a bus.
    pub async fn settle(&self, bus: &str, request: &Settlement<'_>) -> api::Result<Settled> {
        Box::pin(settle(&self.buses, bus, request)).await
    }

    /// Reads one dead letter; `None` if it has expired.
    pub async fn read(&self, queue: &Queue, offset: i64) -> Result<Option<RuleDeadLetter>, Failed> {
        let request = PullMessage::everything(GROUP, &queue.topic, queue.id, offset, 1);
        let pulled =
            topics::pull(&self.buses.backend, &queue.broker, request, Duration::ZERO).await?;
        let PullResult::Found { records, .. } = pulled else { return Ok(None) };
        let record = topics::decode(&records).find(|record| record.queue_offset == offset);
        Ok(record.and_then(|record| {
            let delivery = StoredDelivery::read(record.properties)?;
            let event = read_event(&queue.topic, &record, &records).ok()?;
            let event = Decoder::new(&self.buses.configuration, &delivery.bus).attach(event);
            let reason = reason(&delivery, &record).to_owned();
            let text = |name| properties::get_str(record.properties, name);
            Some(RuleDeadLetter {
                rule: delivery.rule,
                target: delivery.target,
                delivery: delivery.id,
                attempts: delivery.failures,
                reason,
                cause: text(WHY).map(str::to_owned),
                status: text(STATUS).and_then(|status| status.parse().ok()),
                event,
            })
        }))
    }
}

fn reason<'a>(delivery: &'a StoredDelivery, record: &Record<'a>) -> &'a str {
    let why = || properties::get_str(record.properties, WHY);
    delivery.error.as_deref().or_else(why).unwrap_or(OTHER_REASONS)
}

impl OfQueue {
    /// Reads new dead letters and forgets redriven and expired ones. Returns false if some are still unread.
    async fn update(
        &mut self,
        backend: &Backend,
        queue: &Queue,
        deadline: Instant,
    ) -> Result<bool, Failed> {
        let min = offsets::min(backend, queue).await?;
        let max = offsets::max(backend, queue).await?;
        if max < self.next {
            (self.next, self.targets) = (0, BTreeMap::new());
        }
        self.next = self.next.max(min);
        let is_full = |index: &Self| {
            index.targets.values().map(|it| it.letters.len()).sum::<usize>() >= LETTERS_MAX
        };
        while self.next < max && !is_full(self) {
            let request =
                PullMessage::everything(GROUP, &queue.topic, queue.id, self.next, PULL_MESSAGES);
            match topics::pull(backend, &queue.broker, request, Duration::ZERO).await? {
                PullResult::Found { records, next_offset } => {
                    topics::decode(&records).for_each(|record| self.add(&record));
                    self.next = next_offset;
                }
                PullResult::Nothing { next_offset } | PullResult::Moved { next_offset }
                    if next_offset > self.next =>
                {
                    self.next = next_offset
                }
                PullResult::Nothing { .. } | PullResult::Moved { .. } => break,
            }
            if clock::instant() > deadline {
                break;
            }
        }
        if self.targets.is_empty() {
            return Ok(self.next >= max);
        }
        let settled = settled::read(backend, queue).await?;
        for target in self.targets.values_mut() {
            let first =
                offsets::committed(backend, &target.group, queue).await?.unwrap_or(0).max(min);
            target.letters.retain(|(offset, ..)| *offset >= first && !settled.contains(*offset));
        }
        self.targets.retain(|_, target| !target.letters.is_empty());
        Ok(self.next >= max)
    }

    fn add(&mut self, record: &Record<'_>) {
        let Some(delivery) = StoredDelivery::read(record.properties) else { return };
        let new = || OfTarget {
            group: redriven(&delivery),
            reasons: Vec::new(),
            letters: VecDeque::new(),
        };
        let target = self
            .targets
            .entry((delivery.rule.clone(), delivery.target.clone()))
            .or_insert_with(new);
        let mut reason = reason(&delivery, record);
        if target.reasons.len() >= REASONS_MAX && target.reasons.iter().all(|it| it != reason) {
            reason = OTHER_REASONS;
        }
        let index = target.reasons.iter().position(|it| it == reason).unwrap_or_else(|| {
            target.reasons.push(reason.to_owned());
            target.reasons.len() - 1
        });
        target.letters.push_back((record.queue_offset, record.store_timestamp, index));
    }
}
