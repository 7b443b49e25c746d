//! Records each delivery and its outcome, for the topics that ask for that.
//!
//! Pops and acknowledgements add [entries](entry) to a [buffer], and do not wait for them. The buffer
//! becomes a record of one system topic, whose keys name the blocks of offsets in it. The key index
//! therefore finds the entries of a message. A crash loses the entries of the last [`DELAY`].

pub mod buffer;
pub mod entry;
pub mod read;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_state::consumer::Consumer;
use broker_state::error::{not_pushed, refused};
use broker_state::pops::{PopQueue, PopSubscription};
use protocol::header::pop::instance_nonce;
use protocol::header::pull::PullMessage;
use protocol::header::send::ConsumerSendMsgBack;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::Refusal;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use store::{Batch, NewMessage, Read};
use tracing::warn;

use crate::broker::Broker;
use entry::{Act, Head};

pub const TOPIC: &str = "rmq_sys_ferromq_deliveries";
const DELAY: Duration = Duration::from_millis(100);
/// The pause after the log has refused a record.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Records what has happened to messages of a ledger. Each comes with the number of its delivery.
pub(crate) fn of_pop(
    broker: &Broker,
    subscription: &PopSubscription,
    pop_queue: &PopQueue,
    act: Act<&Consumer>,
    messages: impl Iterator<Item = (i64, i32)>,
) {
    let (topic, queue_id) = broker.store.queue_name(pop_queue.queue);
    let group = &subscription.group;
    let instance = instance_nonce(subscription.nonce);
    let head = Head { at_ms: clock::now_ms(), topic, queue_id, group, instance };
    broker.delivery_log.add(&head, act, messages);
}

/// Like [`of_pop`], for the end of deliveries. It does nothing unless the topic records them.
#[inline]
pub(crate) fn of_outcome(
    broker: &Broker,
    subscription: &PopSubscription,
    pop_queue: &PopQueue,
    act: Act<&Consumer>,
    offsets: impl IntoIterator<Item = i64>,
) {
    if subscription.is_recorded.load(Ordering::Relaxed) {
        of_pop(broker, subscription, pop_queue, act, offsets.into_iter().map(|offset| (offset, 0)));
    }
}

#[cold]
pub(crate) fn of_pull(broker: &Broker, request: &PullMessage, peer_id: u64, read: &Read) {
    let PullMessage { consumer_group: group, topic, queue_id, .. } = request;
    if protocol::internal::is_group(group) {
        return;
    }
    let consumer = broker.clients.identity(group, peer_id).unwrap_or_default();
    let head = Head { at_ms: clock::now_ms(), topic, queue_id: *queue_id, group, instance: 0 };
    let messages = read.entries.iter().map(|entry| (entry.queue_offset, 1));
    broker.delivery_log.add(&head, Act::Pulled(&consumer), messages);
}

/// Records that a consumer has sent a message back, for a retry or as a dead letter.
pub(crate) fn of_send_back(
    broker: &Broker,
    request: &ConsumerSendMsgBack,
    message: &Record<'_>,
    is_dead: bool,
) {
    // Only pops record the deliveries from a retry topic.
    let origin = request
        .revive_qid
        .and_then(|_| properties::get_str(message.properties, property::RETRY_TOPIC));
    let topic = broker.state.topics.made(origin.unwrap_or(message.topic));
    if topic.is_some_and(|topic| topic.records_deliveries) {
        let head = Head {
            at_ms: clock::now_ms(),
            topic: message.topic,
            queue_id: message.queue_id,
            group: &request.group,
            instance: request.revive_qid.map_or(0, instance_nonce),
        };
        let act = if is_dead { Act::Dead } else { Act::Returned };
        broker.delivery_log.add(&head, act, [(message.queue_offset, 0)].into_iter());
    }
}

/// Writes the entries shortly after they were added, until the master's role ends.
pub async fn run(broker: Arc<Broker>) {
    let writing = async {
        loop {
            broker.delivery_log.added.notified().await;
            tokio::time::sleep(DELAY).await;
            let for_step = broker.clone();
            if let Ok(Err(error)) = spawn_blocking(move || flush(&for_step)).await {
                warn!(%error, "cannot record deliveries");
                tokio::time::sleep(RETRY_PAUSE).await;
                broker.delivery_log.added.notify_one();
            }
        }
    };
    broker.shutdown.run_until_cancelled(writing).await;
}

/// Appends all entries to the log.
pub fn flush(broker: &Broker) -> Result<(), Refusal> {
    let dropped = broker.delivery_log.drain(|part| {
        let now_ms = clock::now_ms();
        let keys = properties::encode([(property::KEYS, &*part.keys())]);
        let plain = NewMessage::plain(broker.store_host, now_ms, &part.entries);
        let message = NewMessage { properties: &[&keys], ..plain };

        let mut batch = Batch::new();
        broker.store.push(&mut batch, broker.queue(TOPIC, 0)?, &message).map_err(not_pushed)?;
        broker.store.append(&mut batch, now_ms).map(drop).map_err(refused)
    })?;
    if dropped > 0 {
        warn!(
            entries = dropped,
            "some deliveries were not recorded, because the log took no writes"
        );
    }
    Ok(())
}
