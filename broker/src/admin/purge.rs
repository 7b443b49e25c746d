//! Code 300048: removes the oldest messages of a topic, and keeps the topic, its offsets and its groups.

use std::collections::BTreeMap;

use broker_core::answer::{Context, Outcome};
use broker_core::broker::Broker;
use broker_core::moved::progress::Progress;
use broker_core::moved::{peers, reads, sync};
use broker_state::events::Event;
use broker_state::topics::{self, Topic};
use protocol::frame::Command;
use protocol::header::topic::{KEEP_OFFSETS, PurgeTopic, PurgeTopicReply};
use protocol::internal::has_undecided_transactions;
use protocol::json::{self, Dialect};
use protocol::reply::{Refusal, ReplyCode};
use tracing::info;

pub fn purge(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let request = context.header::<PurgeTopic>()?;
    let ends = context.body::<BTreeMap<i32, i64>>()?;
    let topic = &request.topic;
    let keeps_offsets = context.request.fields.get(KEEP_OFFSETS) == Some("true");
    if keeps_offsets && !reads::is_forwarded(context.request) {
        purge_earlier_segments(broker, &request, &ends)?;
    }
    let _deciding = broker.deciding.lock();
    let known = broker.topic(topic)?;
    check(broker, &known)?;
    let store = &broker.store;
    let groups = broker.state.offsets.groups_of(topic);
    let mut events = Vec::new();
    let mut messages = 0;
    for (queue_id, queue) in store.queues_of(topic) {
        let Some(end) = ends.get(&queue_id) else { continue };
        let offset = store.max_offset(queue).min(*end);
        if offset <= store.purged(queue) {
            continue;
        }
        let [all, kept] = store.backlog(queue, [0, offset]);
        messages += all.messages - kept.messages;
        // Groups move first, so that the purge is not reported as a loss of unread messages by retention.
        // The offsets of flows mark their finished work, so a flow must find the gap.
        for group in
            groups.iter().filter(|group| !keeps_offsets && *group != protocol::flows::GROUP)
        {
            let progress = Progress { broker, topic: &known, queue_id, group };
            if progress.committed().is_some_and(|committed| committed < offset) {
                events.extend(progress.events(offset));
            }
        }
        events.push(Event::Purged { topic: topic.clone(), queue_id, offset });
    }
    if !request.dry_run && !events.is_empty() {
        broker.record(&events)?;
        info!(topic, messages, "topic purged");
    }
    Ok(Command::reply(&PurgeTopicReply { messages }))
}

/// Passes the purge of moved queues on to the broker groups that store their earlier messages. It blocks.
fn purge_earlier_segments(
    broker: &Broker,
    request: &PurgeTopic,
    ends: &BTreeMap<i32, i64>,
) -> Result<(), Refusal> {
    let topic = broker.topic(&request.topic)?;
    for (queue_id, end) in ends {
        topic.check_leads(*queue_id)?;
        for earlier in sync::earlier_brokers(&topic, *queue_id).into_keys() {
            let body = json::write(&BTreeMap::from([(queue_id, end)]), Dialect::Standard);
            let mut command = reads::forwarded(request).with_body(body);
            command.fields = command.fields.with(KEEP_OFFSETS, "true");
            tokio::runtime::Handle::current().block_on(peers::ask(broker, earlier, command))?;
        }
    }
    Ok(())
}

fn check(broker: &Broker, topic: &Topic) -> Result<(), Refusal> {
    let is_system = topics::is_system(&broker.config.load(), &topic.name);
    let reason = if is_system && !has_undecided_transactions(&topic.name) {
        "it is a system topic"
    } else if topic.is_compacted {
        "it is compacted; delete its keys, or delete the topic and create it again"
    } else if topic.is_lite() || broker.state.topics.made(&topic.name).is_none() {
        "it has lite topics or light queues; delete the topic and create it again"
    } else {
        return Ok(());
    };
    let remark = format!("cannot purge the topic `{}`, because {reason}", topic.name);
    Err(Refusal::new(ReplyCode::IllegalOperation, remark))
}
