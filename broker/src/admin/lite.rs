//! Admin requests about lite topics.

use std::collections::{BTreeMap, BTreeSet};

use broker_core::access::permit::sight;
use broker_core::answer::{self, Context, Outcome, body, done};
use broker_core::broker::Broker;
use broker_core::consume::assignment;
use broker_core::lite::bound::{group, parent};
use broker_core::lite::subscriptions::{client_id, key};
use broker_core::lite::{Rules, expiry, light_queues};
use broker_state::error::invalid;
use protocol::body::{
    ClientGroup, GetBrokerLiteInfoResponseBody, GetLiteClientInfoResponseBody,
    GetLiteGroupInfoResponseBody, GetLiteTopicInfoResponseBody, GetParentTopicInfoResponseBody,
    LiteLagInfo, OffsetWrapper, TopicOffset, TopicRouteData,
};
use protocol::header::lite::{
    GetLiteClientInfo, GetLiteGroupInfo, GetLiteTopicInfo, GetParentTopicInfo, TriggerLiteDispatch,
};
use protocol::light;
use protocol::perm;
use protocol::reply::Refusal;
use remoting::blocking::spawn_blocking;
use remoting::outbox::Outbox;

use crate::admin::stored_at;

/// Lite topics of a client, or of a group, in one answer.
const NAMED_MAX: usize = 10_000;

fn count(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// Groups by the parent topic that they are bound to.
fn groups_by_parent(broker: &Broker) -> BTreeMap<String, BTreeSet<String>> {
    let mut groups: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for config in broker.state.groups.all() {
        if let Some(parent) = Rules(&config).parent() {
            groups.entry(parent.to_owned()).or_default().insert(config.group_name.clone());
        }
    }
    groups
}

/// Code 200074.
pub fn broker(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let parents = broker.state.topics.all();
    let parents = parents.iter().filter(|topic| topic.is_lite());
    let light_queues = count(light_queues::count(&broker.store));
    let taken = broker.state.pops.all();
    let taken = taken.iter().filter(|it| light::lite_topic(&it.topic).is_some()).count();
    let config = broker.config.load();
    let max = config.values["maxLmqConsumeQueueNum"].parse().unwrap_or(0);
    let (subscriptions, clients) = {
        // Once: a second guard in the same expression would wait for a writer that waits for the first.
        let table = broker.lite.table.read();
        (table.count(), table.clients())
    };
    body(&GetBrokerLiteInfoResponseBody {
        store_type: config.values["storeType"].clone(),
        max_lmq_num: max,
        current_lmq_num: light_queues,
        lite_subscription_count: count(subscriptions),
        order_info_count: count(taken),
        cq_table_size: count(broker.store.topics().len()),
        offset_table_size: count(broker.state.offsets.all().len()),
        event_map_size: count(clients),
        topic_meta: parents.map(|it| (it.name.to_string(), expiry::minutes(it))).collect(),
        group_meta: groups_by_parent(broker),
    })
}

/// Code 200075.
pub fn parent_topic(context: &Context<'_>) -> Outcome {
    let GetParentTopicInfo { topic } = context.header()?;
    let broker = context.broker;
    let known = parent(broker, &topic)?;
    let sight = sight(context);
    let own = expiry::queues_of(broker, &topic).len();
    let groups = groups_by_parent(broker).remove(&topic);
    body(&GetParentTopicInfoResponseBody {
        ttl: expiry::minutes(&known),
        lmq_num: count(if sight.is_team() { own } else { light_queues::count(&broker.store) }),
        lite_topic_count: count(own),
        groups: groups.map(|all| all.into_iter().filter(|group| sight.group(group)).collect()),
        topic,
    })
}

/// Code 200076.
pub fn lite_topic(context: &Context<'_>, out: &mut Outbox) {
    let broker = context.broker.clone();
    let threads = context.threads.clone();
    let sight = sight(context);
    let asked = context.header().and_then(|asked: GetLiteTopicInfo| {
        let parent_topic = asked.parent_topic.unwrap_or_default();
        parent(&broker, &parent_topic)?;
        Ok((parent_topic, asked.lite_topic.unwrap_or_default()))
    });
    let (parent_topic, lite_topic) = match asked {
        Ok(asked) => asked,
        Err(refusal) => return out.now.refuse(context.to, &refusal),
    };
    answer::later(context, out, async move {
        let nameservers = broker.config.load().nameservers.clone();
        let route = assignment::route(&broker, &nameservers, &parent_topic).await;
        let owner = route.and_then(|route| owner(&route, &lite_topic));
        let sharding_to_broker = owner.is_none_or(|owner| owner == broker.config.load().name);
        let _permit = threads.permit().await;
        let read = spawn_blocking(move || {
            let queue = light::lite_queue(&parent_topic, &lite_topic);
            let mut subscriber = subscribers(&broker, &parent_topic, &queue);
            subscriber.retain(|it| sight.group(&it.group));
            body(&GetLiteTopicInfoResponseBody {
                topic_offset: reach(&broker, &queue)?,
                subscriber,
                sharding_to_broker,
                parent_topic,
                lite_topic,
            })
        });
        read.await.unwrap_or_else(|_| Err(broker_state::error::defect()))
    });
}

/// The broker to which producers send a lite topic: that of one of the queues that can be written to.
fn owner(route: &TopicRouteData, lite_topic: &str) -> Option<String> {
    let mut queues: Vec<_> =
        route.queue_datas.iter().filter(|queues| perm::may_write(queues.perm)).collect();
    queues.sort_by(|a, b| a.broker_name.cmp(&b.broker_name));
    let counts = queues.iter().map(|it| u32::try_from(it.write_queue_nums).unwrap_or(0));
    let mut chosen = light::queue_of_lite_topic(lite_topic, counts.clone().sum())?;
    for (queues, count) in queues.iter().zip(counts) {
        if chosen < count {
            return Some(queues.broker_name.clone());
        }
        chosen -= count;
    }
    None
}

fn reach(broker: &Broker, queue: &str) -> Result<TopicOffset, Refusal> {
    let Some(queue) = broker.store.find_queue(queue, light::QUEUE_ID) else {
        return Ok(TopicOffset::default());
    };
    let max_offset = broker.store.max_offset(queue);
    Ok(TopicOffset {
        last_update_timestamp: stored_at(broker, queue, max_offset - 1)?,
        max_offset,
        min_offset: broker.store.min_offset(queue),
        gap_offsets: None,
    })
}

/// Who subscribes to a lite topic; groups that get all of them with `*` in place of a client.
fn subscribers(broker: &Broker, parent: &str, queue: &str) -> BTreeSet<ClientGroup> {
    let table = broker.lite.table.read();
    let one = |client: &str, group: &str| ClientGroup {
        client_id: client_id(client).to_owned(),
        group: group.to_owned(),
    };
    let named = table.subscribers(queue).iter().map(|it| one(&it.client, &it.group));
    named.chain(table.of_all(parent).map(|(group, _)| one("*", group))).collect()
}

/// Code 200077.
pub fn client(context: &Context<'_>) -> Outcome {
    let GetLiteClientInfo { parent_topic, group: group_name, client_id, max_count } =
        context.header()?;
    let broker = context.broker;
    let [parent_topic, group_name, client_id] =
        [parent_topic, group_name, client_id].map(Option::unwrap_or_default);
    parent(broker, &parent_topic)?;
    Rules(&*group(broker, &group_name)?).check_parent(&parent_topic)?;
    let table = broker.lite.table.read();
    let known = table.client(&key(&group_name, &client_id));
    let max = usize::try_from(max_count).unwrap_or(0).min(NAMED_MAX);
    let times = known.map(|client| {
        let list = client.inbox.list.lock();
        (list.accessed_ms, list.consumed_ms)
    });
    let (last_access_time, last_consume_time) = times.unwrap_or((-1, 0));
    body(&GetLiteClientInfoResponseBody {
        lite_topic_count: known.map_or(-1, |client| count(client.queues.len())),
        lite_topic_set: known
            .map(|client| client.queues.iter().take(max).map(|queue| queue.to_string()).collect()),
        last_access_time,
        last_consume_time,
        parent_topic,
        group: group_name,
        client_id,
    })
}

/// Code 200078: how far a group is behind, in one lite topic or in those where it is most.
pub fn lite_group(context: &Context<'_>) -> Outcome {
    let GetLiteGroupInfo { group: group_name, lite_topic, top_k } = context.header()?;
    let broker = context.broker;
    let parent_topic = bound(broker, &group_name)?;
    let lite_topic = lite_topic.filter(|it| !it.is_empty());
    let mut info = GetLiteGroupInfoResponseBody {
        earliest_unconsumed_timestamp: -1,
        group: group_name.clone(),
        parent_topic: parent_topic.clone(),
        lite_topic: lite_topic.clone(),
        ..GetLiteGroupInfoResponseBody::default()
    };
    let Some(lite_topic) = lite_topic else {
        add_lags(broker, &mut info, usize::try_from(top_k).unwrap_or(0).min(NAMED_MAX))?;
        return body(&info);
    };
    let name = light::lite_queue(&parent_topic, &lite_topic);
    let queue = broker.store.find_queue(&name, light::QUEUE_ID);
    let Some(queue) = queue.filter(|queue| broker.store.max_offset(*queue) > 0) else {
        info.total_lag_count = -1;
        return body(&info);
    };
    if let Some(at) = broker.state.offsets.committed(&group_name, &name, light::QUEUE_ID) {
        let end = broker.store.max_offset(queue);
        info.total_lag_count = end - at;
        info.earliest_unconsumed_timestamp =
            if at < end { stored_at(broker, queue, at)? } else { -1 };
        info.lite_topic_offset_wrapper = Some(OffsetWrapper {
            broker_offset: end,
            consumer_offset: at,
            last_timestamp: stored_at(broker, queue, at - 1)?,
            ..OffsetWrapper::default()
        });
    }
    body(&info)
}

/// The parent of what a group consumes.
fn bound(broker: &Broker, group_name: &str) -> Result<String, Refusal> {
    let config = group(broker, group_name)?;
    let parent = Rules(&config).parent().map(str::to_owned);
    parent.ok_or_else(|| invalid(format_args!("Group [{group_name}] is not a LITE group.")))
}

/// Adds up how far the group is behind, and names the lite topics that have most or wait longest.
fn add_lags(
    broker: &Broker,
    info: &mut GetLiteGroupInfoResponseBody,
    max: usize,
) -> Result<(), Refusal> {
    let mut lags = Vec::new();
    for (name, queue) in expiry::queues_of(broker, &info.parent_topic) {
        let at = broker.state.offsets.committed(&info.group, &name, light::QUEUE_ID);
        let Some(at) = at.filter(|at| *at < broker.store.max_offset(queue)) else { continue };
        let lag_count = broker.store.max_offset(queue) - at;
        let lite_topic = light::lite_topic(&name).map_or("", |(_, name)| name).to_owned();
        let earliest_unconsumed_timestamp = stored_at(broker, queue, at)?;
        lags.push(LiteLagInfo { earliest_unconsumed_timestamp, lag_count, lite_topic });
    }
    info.total_lag_count = lags.iter().map(|lag| lag.lag_count).sum();
    lags.sort_by_key(|lag| lag.earliest_unconsumed_timestamp);
    let earliest = lags.first().map(|lag| lag.earliest_unconsumed_timestamp);
    info.earliest_unconsumed_timestamp = earliest.unwrap_or(-1);
    info.lag_timestamp_top_k = Some(lags.iter().take(max).cloned().collect());
    lags.sort_by_key(|lag| std::cmp::Reverse(lag.lag_count));
    lags.truncate(max);
    info.lag_count_top_k = Some(lags);
    Ok(())
}

/// Code 200079: clients look at everything that they subscribe to.
pub fn dispatch(context: &Context<'_>) -> Outcome {
    let TriggerLiteDispatch { group: group_name, client_id: only } = context.header()?;
    let broker = context.broker;
    let parent_topic = bound(broker, &group_name)?;
    let only = only.filter(|id| !id.is_empty());
    {
        let table = broker.lite.table.read();
        let clients = table.of_group(&group_name);
        let is_meant = |key: &str| only.as_ref().is_none_or(|only| **only == *client_id(key));
        for (_, client) in clients.filter(|(key, _)| is_meant(key)) {
            client.queues.iter().for_each(|queue| client.inbox.offer(queue));
        }
    }
    if Rules(&*group(broker, &group_name)?).wants_all() {
        broker_core::lite::requests::offer_all(broker, &group_name, &parent_topic);
    }
    Ok(done())
}
