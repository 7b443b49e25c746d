//! Exports the metrics of each topic's incoming messages.

use broker_core::broker::Broker;
use broker_state::metrics::names::{self, labels};
use broker_state::metrics::traffic::MessageType;
use protocol::name;
use telemetry::Page;

use super::flag;

/// Writes the traffic of all topics.
pub(super) fn write(broker: &Broker, page: &mut Page) {
    let config = broker.config.load();
    let mut topics = broker.state.topics.all();
    topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    for topic in &topics {
        let name = &*topic.name;
        // As RocketMQ: what comes back from consumers is not what producers send.
        if name::retry_group(name).is_some() || name.starts_with(name::DEAD_LETTER_PREFIX) {
            continue;
        }
        let is_system = flag(broker_state::topics::is_system(&config, name));
        for of in MessageType::ALL {
            let Some(sizes) = topic.traffic.sizes[of as usize].get() else { continue };
            let labels = [
                (labels::TOPIC, name),
                (labels::MESSAGE_TYPE, of.name()),
                (labels::IS_SYSTEM, is_system),
            ];
            let (counts, bytes) = sizes.read();
            let messages: u64 = counts.iter().sum();
            page.metric(&names::MESSAGES_IN).add(&labels, messages.cast_signed());
            page.metric(&names::THROUGHPUT_IN).add(&labels, bytes.cast_signed());
            page.metric(&names::MESSAGE_SIZE).add_counts(&labels, &counts, bytes);
        }
        if let Some(delayed) = topic.traffic.delayed.get() {
            let labels = [
                (labels::TOPIC, name),
                (labels::STORAGE_TYPE, "local"),
                (labels::STORAGE_MEDIUM, "disk"),
            ];
            page.metric(&names::TIMER_CAME).add(&labels, delayed.came.get().cast_signed());
            let delivered = delayed.delivered.get().cast_signed();
            page.metric(&names::TIMER_DELIVERED).add(&labels, delivered);
            page.metric(&names::DELAY).add_histogram(&labels, &delayed.waits);
        }
        if let Some(ended) = topic.traffic.transactions.get() {
            let labels = [(labels::TOPIC, name)];
            page.metric(&names::COMMITTED).add(&labels, ended.committed.get().cast_signed());
            page.metric(&names::ROLLED_BACK).add(&labels, ended.rolled_back.get().cast_signed());
            page.metric(&names::FINISH_TIME).add_histogram(&labels, &ended.finished);
        }
    }
}
