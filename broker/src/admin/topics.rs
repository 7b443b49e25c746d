//! Topics: created, changed, deleted, and their offsets.

use std::collections::{BTreeMap, BTreeSet};

use broker_core::access::quotas::queues;
use broker_core::answer::{Context, Outcome, body, done, reply};
use broker_core::broker::Broker;
use broker_core::capacity;
use broker_core::consume::readable::{self, Readable};
use broker_core::lite::expiry;
use broker_core::transaction::check::open_in;
use broker_state::error::{failed, invalid, unreadable};
use broker_state::events::Event;
use broker_state::topics::{self, TOPICS_MAX};
use protocol::body::{
    CreateTopicListRequestBody, DeleteTopicListRequestBody, MessageQueue, TopicConfig,
    TopicFilterType, TopicList, TopicOffset, TopicStatsTable,
};
use protocol::frame::Command;
use protocol::header::topic::{
    CountTransactions, CountTransactionsReply, CreateTopic, DeleteTopic, IS_COPY,
};
use protocol::name;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use protocol::{attributes, dedup, internal, retention};
use remoting::clock;
use tracing::{info, warn};

use super::once::delete_once;
use super::{hidden, timers, to_delete, unused, views};

/// Code 17.
pub fn update(context: &Context<'_>) -> Outcome {
    change(context, vec![wanted(context.header()?)?])
}

/// What a request to create a topic asks for; its attributes are signed changes.
pub(super) fn wanted(request: CreateTopic) -> Result<TopicConfig, Refusal> {
    let filters = [TopicFilterType::SingleTag, TopicFilterType::MultiTag];
    let filter = filters.into_iter().find(|filter| filter.name() == request.topic_filter_type);
    let Some(topic_filter_type) = filter else {
        return Err(invalid(format_args!(
            "topicFilterType of topic {} is `{}`; it must be SINGLE_TAG or MULTI_TAG",
            request.topic, request.topic_filter_type
        )));
    };
    let changes = request.attributes.as_deref().unwrap_or_default();
    Ok(TopicConfig {
        attributes: attributes::parse(changes).map_err(failed)?,
        order: request.order,
        perm: request.perm,
        read_queue_nums: request.read_queue_nums,
        topic_filter_type,
        topic_name: request.topic,
        topic_sys_flag: request.topic_sys_flag.unwrap_or(0),
        write_queue_nums: request.write_queue_nums,
    })
}

/// Code 18. All of them, or none.
pub fn update_list(context: &Context<'_>) -> Outcome {
    let request: CreateTopicListRequestBody = context.body()?;
    change(context, request.topic_config_list)
}

/// Makes topics, or changes them.
fn change(context: &Context<'_>, wanted: Vec<TopicConfig>) -> Outcome {
    let broker = context.broker;
    let _deciding = broker.deciding.lock();
    let events = changes(broker, wanted, is_copy(context.request))?;
    let mut reply = done();
    if !events.is_empty() {
        let sight = broker_core::access::permit::sight(context);
        let warnings: Vec<String> =
            events.iter().filter_map(|it| hides(broker, &sight, it)).collect();
        unused::record(broker, &events)?;
        for warning in warnings {
            warn!("{warning}");
            reply.remark.get_or_insert_with(|| warning.into());
        }
        for event in &events {
            if let Event::Topic(config) = event {
                broker.repeats.lock().created(RequestCode::DeleteTopicInBroker, &config.topic_name);
            }
        }
        info!(topics = events.len(), "topics changed");
    }
    Ok(reply)
}

/// A warning if the event, which is not recorded yet, hides unread or future messages.
fn hides(broker: &Broker, sight: &auth::Sight, event: &Event) -> Option<String> {
    let Event::Topic(new) = event else { return None };
    let old = broker.state.topics.made(&new.topic_name);
    let of_stored = old.and_then(|old| hidden::warning(broker, sight, &old.config, new));
    of_stored.or_else(|| hidden::unread_queues(new))
}

/// Whether a request has the attributes of a topic on another broker; see [`IS_COPY`].
pub(super) fn is_copy(request: &Command<'_>) -> bool {
    request.fields.get(IS_COPY) == Some("true")
}

/// What becomes of topics when these are wanted; their attributes are the signed changes of a request.
pub(super) fn changes(
    broker: &Broker,
    wanted: Vec<TopicConfig>,
    is_copy: bool,
) -> Result<Vec<Event>, Refusal> {
    let mut named = BTreeSet::new();
    let mut events = Vec::new();
    let mut new = 0;
    let mut new_of_users = 0;
    for wanted in wanted {
        let topic = wanted.topic_name.clone();
        topics::check_config(&wanted).map_err(invalid)?;
        check_not_system(broker, &topic)?;
        let known = broker.state.topics.made(&topic);
        let current = known.as_ref().map(|known| &known.config.attributes);
        let attributes = attributes::alter(&attributes::TOPIC, current, &wanted.attributes);
        let mut config = TopicConfig { attributes: attributes.map_err(failed)?, ..wanted };
        if !is_copy {
            retention::align(current.unwrap_or(&BTreeMap::new()), &mut config.attributes);
        }
        retention::check(&config.attributes).map_err(invalid)?;
        check_served(broker, &config)?;
        attributes::check_partitioner(current, &config.attributes).map_err(failed)?;
        if let Some(known) = &known {
            events.extend(unused::prepare(broker, known, &mut config)?);
        }
        if !named.insert(topic) {
            return Err(invalid(format_args!(
                "topic {} appears twice in the list; remove the duplicate",
                config.topic_name
            )));
        }
        new += usize::from(known.is_none());
        new_of_users += usize::from(known.is_none() && capacity::counts(&config.topic_name));
        if known.is_none_or(|known| known.config != config) {
            events.push(Event::Topic(config));
        }
    }
    capacity::check(&broker.state, 0, new_of_users)?;
    let queues_of = events.iter().filter_map(|event| match event {
        Event::Topic(config) => Some((config.topic_name.as_str(), queues::of_config(config))),
        _ => None,
    });
    queues::check(broker, &Vec::from_iter(queues_of))?;
    if broker.state.topics.len() + new > TOPICS_MAX {
        let remark = format!("a broker can have at most {TOPICS_MAX} topics; delete some first");
        return Err(Refusal::new(ReplyCode::SystemBusy, remark));
    }
    Ok(events)
}

/// The system's own topics are not for operators to change.
pub(super) fn check_not_system(broker: &Broker, topic: &str) -> Result<(), Refusal> {
    let config = broker.config.load();
    let own = topic.starts_with(name::OWN_PREFIX);
    if own || config.protect_system_topics && topics::is_system(&config, topic) {
        return Err(invalid(format_args!("The topic[{topic}] is conflict with system topic.")));
    }
    Ok(())
}

/// What an attribute promises and this broker does not do is better refused than forgotten.
fn check_served(broker: &Broker, config: &TopicConfig) -> Result<(), Refusal> {
    let is = |name: &str, value| config.attributes.get(name).is_some_and(|is| is == value);
    if is(attributes::MESSAGE_TYPE, "MIXED") && !broker.config.load().mixed_message_type {
        return Err(invalid("MIXED message type is not supported."));
    }
    if config.is_compacted() && config.keeps_batches_whole() {
        return Err(invalid("a compacted topic cannot have queue.type=BatchCQ"));
    }
    attributes::check_window(&config.attributes).map_err(invalid)?;
    let is_static =
        broker.state.topics.made(&config.topic_name).is_some_and(|it| it.mapping.is_some());
    if dedup::has_window(&config.attributes)
        && (is_static || internal::contents(&config.topic_name).is_some())
    {
        return Err(invalid(
            "a static or internal topic cannot have a deduplication window; use an ordinary topic",
        ));
    }
    super::require_level(broker, &config.attributes)
}

/// Code 215: the topic, its stored and waiting messages, what groups had read of it, and its retry topics of pops.
pub fn delete(context: &Context<'_>) -> Outcome {
    let topic = context.header::<DeleteTopic>()?.topic;
    check_deletion(context.broker, &topic)?;
    delete_one(context, &topic)
}

/// Code 5002. No topic is deleted if one of the names is refused.
pub fn delete_list(context: &Context<'_>) -> Outcome {
    for topic in deletable(context.broker, context.body()?)? {
        delete_one(context, &topic)?;
    }
    Ok(done())
}

/// The topics of a list, if all of them may be deleted.
pub(super) fn deletable(
    broker: &Broker,
    list: DeleteTopicListRequestBody,
) -> Result<BTreeSet<String>, Refusal> {
    let topics = to_delete("topicList", list.topic_list)?;
    topics.iter().try_for_each(|topic| check_deletion(broker, topic))?;
    Ok(topics)
}

fn check_deletion(broker: &Broker, topic: &str) -> Result<(), Refusal> {
    name::check_topic(topic).map_err(invalid)?;
    check_not_system(broker, topic)
}

fn delete_one(context: &Context<'_>, topic: &str) -> Outcome {
    let _no_deliveries = context.broker.timers.pending.lock();
    let _deciding = context.broker.deciding.lock();
    let delete = || delete_with_retries(context.broker, topic);
    delete_once(context, RequestCode::DeleteTopicInBroker, topic, delete)
}

/// The caller holds `deciding`.
pub(crate) fn delete_with_retries(broker: &Broker, topic: &str) -> Outcome {
    let mut gone = vec![topic.to_owned()];
    if broker.config.load().clear_retry_topics {
        for group in broker.state.offsets.groups_of(topic) {
            let retry = name::retry_topic(&group);
            let of_pops = [format!("{retry}+{topic}"), format!("{retry}_{topic}")];
            gone.extend(
                of_pops.into_iter().filter(|topic| broker.state.topics.get(topic).is_some()),
            );
        }
    }
    if broker.state.topics.made(topic).is_some_and(|topic| topic.is_lite()) {
        for (queue, _) in expiry::queues_of(broker, topic) {
            expiry::delete(broker, &queue, None)?;
        }
        broker.waiting_pulls.wake_all();
    }
    for topic in gone {
        // First nobody can send to it any more, then the messages go.
        broker.record(&[Event::TopicDeleted(topic.clone())])?;
        broker.delete_messages(&topic)?;
        // Waiting pulls are answered that the topic is gone.
        broker.waiting_pulls.arrived(broker.store.queues_of(&topic).into_iter().map(|it| it.1));
        info!(topic, "topic deleted");
    }
    Ok(done())
}

/// Code 305.
pub fn system(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let config = broker.config.load();
    let own = broker.state.topics.all().into_iter();
    let own = own.filter(|it| topics::is_system(&config, &it.name)).map(|it| it.name.to_string());
    let always = name::SYSTEM_TOPICS.into_iter().map(str::to_owned);
    body(&TopicList { broker_addr: None, topic_list: own.chain(always).collect() })
}

/// Code 202.
pub fn stats(context: &Context<'_>) -> Outcome {
    let CountTransactions { topic, count_transactions } = context.header()?;
    let broker = context.broker;
    let Some(known) = broker.state.topics.get(&topic) else {
        let remark = format!("topic[{topic}] not exist");
        return Err(Refusal::new(ReplyCode::TopicNotExist, remark));
    };
    let mut table = TopicStatsTable::default();
    for view in views::of(&known, known.queue_count(), views::wants_logical(context.request)) {
        let offset = match broker.store.find_queue(&topic, view.queue_id) {
            None => TopicOffset::default(),
            Some(queue) => {
                // A snapshot that begins later has no message before this offset.
                let min_offset = Readable::new(broker, queue).min_offset();
                let max_offset = readable::max_offset(broker, queue, context.request);
                TopicOffset {
                    last_update_timestamp: super::stored_at(broker, queue, max_offset - 1)?,
                    max_offset,
                    min_offset,
                    gap_offsets: Some(broker.store.gap_offsets(queue)).filter(|count| *count > 0),
                }
            }
        };
        let queue = MessageQueue::new(topic.as_str(), &*broker.config.load().name, view.shown_id);
        table.offset_table.insert(queue, view.offsets(&known, offset));
    }
    let rates = known.put.rates(clock::now_ms());
    table.topic_put_tps = rates.stats_minute.map_or(0.0, |minute| minute.tps);
    let open = (count_transactions == Some(true)).then(|| open_in(broker, &topic));
    let open_transactions = open.transpose().map_err(unreadable)?;
    let mut head = Command::reply(&CountTransactionsReply { open_transactions });
    if open_transactions.is_some() {
        let retries = timers::retries_of(broker, &topic)?;
        head.fields = head.fields.with("pendingRetries", retries.to_string());
    }
    reply(head, &table)
}
