//! Measures the messages that each team stores on this broker. Each round reads only the queue
//! entries that are new.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use auth::quota::Team;
use broker_core::access::quotas;
use broker_core::broker::Broker;
use broker_core::transaction::check::each_open;
use broker_state::topics::Topic;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use store::{QueueRef, Stretch};
use tracing::{error, warn};

use crate::work;

const PERIOD: Duration = Duration::from_secs(1);
/// The pause after a long round is this multiple of its duration.
const PAUSE_FACTOR: u32 = 20;
/// The sizes of a queue are kept in steps of about its size divided by this number.
const STEPS: u64 = 64;

/// The queues that the last round has measured, each with the life of its topic.
type Known = HashMap<QueueRef, (Arc<()>, Extent)>;

/// The sizes of the messages of one queue.
#[derive(Debug, Default)]
struct Extent {
    start: i64,
    steps: VecDeque<Stretch>,
}

/// Measures until the role of this master ends.
pub(crate) async fn run(broker: Arc<Broker>) {
    let mut known = Known::new();
    let mut pause = Duration::ZERO;
    while broker.shutdown.run_until_cancelled(tokio::time::sleep(pause)).await.is_some() {
        pause = clock::until_tick(clock::instant(), PERIOD);
        let Some(rules) = quotas::rules(&broker).filter(|rules| !rules.teams().is_empty()) else {
            known = Known::new();
            continue;
        };

        let started = broker.running();
        let for_round = broker.clone();
        let round = spawn_blocking(move || round(&for_round, rules.teams(), known));
        known = round.await.unwrap_or_else(|defect| {
            error!(%defect, "the task that measures the storage of teams has panicked");
            Known::new()
        });
        pause = PERIOD.max(broker.running().saturating_sub(started) * PAUSE_FACTOR);
    }
}

/// Reads the disk.
fn round(broker: &Broker, teams: &[Team], mut earlier: Known) -> Known {
    broker.quotas.begin_measurement();
    let waiting = waiting(broker);

    let mut known = Known::new();
    let mut totals = vec![0; teams.len()];
    for topic in broker.state.topics.all() {
        let owners = teams.iter().zip(&mut totals);
        let mut owners = owners.filter(|(team, _)| team.part(&topic.name).is_some()).peekable();
        if owners.peek().is_some() {
            let waiting = waiting.get(&timer::topic_hash(&topic.name)).copied().unwrap_or(0);
            let bytes = waiting + measure(broker, &topic, &mut earlier, &mut known);
            owners.for_each(|(_, total)| *total += bytes);
        }
    }

    broker.quotas.end_measurement(teams.iter().map(|team| team.quota.name.clone()).zip(totals));
    known
}

/// The size of the delayed messages and the open transactions, by the hash of their topic.
fn waiting(broker: &Broker) -> HashMap<u32, u64> {
    let mut bytes = HashMap::<u32, u64>::new();
    let delayed = work::each_delayed(broker, i64::MAX, |entry| {
        *bytes.entry(entry.topic).or_default() += u64::from(entry.size);
    });
    if let Err(error) = delayed {
        warn!(%error, "cannot measure the delayed messages of teams");
    }

    let open = each_open(broker, &mut |topic, size| {
        *bytes.entry(timer::topic_hash(topic)).or_default() += size as u64;
    });
    if let Err(error) = open {
        warn!(%error, "cannot measure the open transactions of teams");
    }
    bytes
}

/// The size of a topic's messages. It moves the topic's queues from `earlier` to `known`.
fn measure(broker: &Broker, topic: &Topic, earlier: &mut Known, known: &mut Known) -> u64 {
    let store = &broker.store;
    let mut bytes = 0;
    for (queue_id, queue) in store.queues_of(&topic.name) {
        let same = earlier.remove(&queue).filter(|(life, _)| Arc::ptr_eq(life, &topic.life));
        let mut extent = same.map(|(_, extent)| extent).unwrap_or_default();
        if let Err(error) = extent.update(store, queue) {
            warn!(topic = %topic.name, queue_id, %error, "cannot measure a queue of a team");
        }
        bytes += extent.bytes();
        known.insert(queue, (topic.life.clone(), extent));
    }

    if topic.is_compacted {
        bytes += broker.state.compaction.preserved_bytes(store, &topic.name);
    }
    bytes
}

impl Extent {
    fn update(&mut self, store: &store::Store, queue: QueueRef) -> io::Result<()> {
        self.drop_before(store.min_offset(queue));
        work::stretches(store, queue, self.end())?.into_iter().for_each(|it| self.push(it));
        Ok(())
    }

    fn end(&self) -> i64 {
        self.steps.back().map_or(self.start, |last| last.end)
    }

    fn bytes(&self) -> u64 {
        self.steps.iter().map(|step| step.bytes).sum()
    }

    fn push(&mut self, stretch: Stretch) {
        let step_bytes = self.bytes() / STEPS;
        match self.steps.back_mut() {
            Some(last) if last.bytes + stretch.bytes <= step_bytes => {
                *last = Stretch { end: stretch.end, bytes: last.bytes + stretch.bytes };
            }
            _ => self.steps.push_back(stretch),
        }
    }

    /// Forgets deleted messages. Within a step, all messages count as equally large.
    fn drop_before(&mut self, offset: i64) {
        while let Some(first) = self.steps.pop_front() {
            if first.end > offset {
                let left = u128::from(first.end.abs_diff(offset.max(self.start)));
                let all = u128::from(first.end.abs_diff(self.start)).max(1);
                let bytes = (u128::from(first.bytes) * left / all) as u64;
                self.steps.push_front(Stretch { end: first.end, bytes });
                break;
            }
            self.start = first.end;
        }
        self.start = self.start.max(offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_messages_no_longer_count() {
        let mut extent = Extent::default();
        extent.push(Stretch { end: 1000, bytes: 1000 });
        extent.push(Stretch { end: 1002, bytes: 8_000_000 });

        for (offset, bytes) in
            [(0, 8_001_000), (500, 8_000_500), (500, 8_000_500), (1001, 4_000_000), (2000, 0)]
        {
            extent.drop_before(offset);
            assert_eq!(extent.bytes(), bytes, "{offset}");
        }
        assert_eq!(extent.end(), 2000);
    }

    #[test]
    fn a_growing_queue_needs_few_steps() {
        let mut extent = Extent::default();
        (1..=20_000).for_each(|end| extent.push(Stretch { end, bytes: 100 }));
        assert_eq!(extent.bytes(), 2_000_000);
        assert!(extent.steps.len() < 1000, "{}", extent.steps.len());
    }
}
