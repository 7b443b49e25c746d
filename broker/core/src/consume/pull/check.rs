//! Decides whether a pull is allowed, and finds its queue and its filter.

use broker_state::deliveries;
use broker_state::groups::FORBIDDEN_READ;
use protocol::attributes::directs_messages;
use protocol::body::{MessageModel, Passage};
use protocol::header::pull::{PullMessage, SNAPSHOT_END};
use protocol::reply::{Refusal, ReplyCode};
use protocol::{light, name, perm};
use remoting::clock;

use super::{Pull, flag};
use crate::access::permit::copy_check;
use crate::access::waiting::{Waiter, disabled};
use crate::answer::Context;
use crate::consume::conversion::Reader;
use crate::consume::filter::MessageFilter;
use crate::group_protocol::{admit_pull, admit_rocketmq};
use crate::moved::reads;

/// A client's first heartbeat is the only one for up to this long.
const FIRST_HEARTBEAT_MS: i64 = 35_000;

/// The values of `forbiddenType`, which name the rule that forbade a pull.
mod forbidden {
    pub(super) const BROKER: i32 = 1;
    pub(super) const GROUP: i32 = 2;
    pub(super) const TOPIC: i32 = 3;
    pub(super) const BROADCAST: i32 = 4;
    pub(super) const SUBSCRIPTION: i32 = 5;
}

/// The reason why a pull is refused.
pub(super) struct Refused {
    pub(super) refusal: Refusal,
    /// One of the values in [`forbidden`], if a permission is the cause.
    pub(super) forbidden_type: Option<i32>,
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        Self { refusal, forbidden_type: None }
    }
}

#[expect(clippy::too_many_lines, reason = "the checks of a pull, in the stock order")]
pub(super) fn check(context: &Context<'_>) -> Result<Pull, Refused> {
    let broker = context.broker;
    let request: PullMessage = context.header()?;
    let config = broker.config.load();
    let PullMessage { consumer_group: group, topic: topic_name, queue_id, .. } = &request;
    let deny = |remark: String, kind| {
        Err(Refused {
            refusal: Refusal::new(ReplyCode::NoPermission, remark),
            forbidden_type: Some(kind),
        })
    };
    let ip = config.advertised_ip;

    if broker.follows && !config.replicas.may_be_read() {
        let remark = "this broker is a slave and does not serve reads; see slaveReadEnable";
        return Err(Refusal::new(ReplyCode::SystemBusy, remark).into());
    }
    if !perm::may_read(config.permission) {
        return deny(format!("the broker[{ip}] pulling message is forbidden"), forbidden::BROKER);
    }
    if context.request.code == 361 && !config.lite_pull {
        let remark = format!("the broker[{ip}] for lite pull consumer is forbidden");
        return deny(remark, forbidden::BROKER);
    }

    let group_config = broker.group(group)?;
    if !group_config.consume_enable {
        return Err(Refused { refusal: disabled(group), forbidden_type: Some(forbidden::GROUP) });
    }
    admit_rocketmq(broker, group)?;
    if directs_messages(&group_config.attributes) && !reads::is_forwarded(context.request) {
        admit_pull(broker, &group_config, topic_name)?;
    }

    let topic = broker.topic(topic_name)?;
    if !perm::may_read(topic.config.perm) {
        let remark = format!("the topic[{topic_name}] pulling message is forbidden");
        return deny(remark, forbidden::TOPIC);
    }
    let readable = topic.readable_count();
    if !(0..readable).contains(queue_id) {
        let remark = format!(
            "queueId[{queue_id}] is illegal, topic:[{topic_name}] \
             topicConfig.readQueueNums:[{readable}] consumer:[{}]",
            context.peer.remote
        );
        return Err(Refusal::new(ReplyCode::InvalidParameter, remark).into());
    }
    if topic.mapping.is_some() && !reads::is_forwarded(context.request) {
        topic.check_leads(*queue_id)?;
    }

    let by_properties = broker.config.load().property_filter;
    let parse = |kind: &str, text: &str| {
        let record = |_: &_| broker.figures.pull_filters.record(group, topic_name, kind, text);
        let filter = MessageFilter::parse(kind, text, by_properties).inspect(record);
        filter.map(|filter| (filter, deliveries::read_with(kind, text)))
    };
    let mut is_ahead = false;
    let (filter, passage) = if request.sys_flag & flag::SUBSCRIPTION != 0 {
        let kind = request.expression_type.as_deref().unwrap_or("TAG");
        let text = request.subscription.as_deref().unwrap_or("*");
        parse(kind, text)?
    } else {
        let missing = |remark: &'static str| Refusal::new(ReplyCode::SubscriptionNotExist, remark);
        let Some((model, subscription, is_own)) =
            broker.clients.subscription_for_pull(group, topic_name, context.peer.id)
        else {
            return Err(missing("the consumer's group info not exist").into());
        };
        if model == MessageModel::Broadcasting && !group_config.consume_broadcast_enable {
            let remark = format!("the consumer group[{group}] can not consume by broadcast way");
            return deny(remark, forbidden::BROADCAST);
        }
        if broker.state.groups.forbidden(group, topic_name) & FORBIDDEN_READ != 0 {
            let remark =
                format!("the consumer group[{group}] is forbidden for topic[{topic_name}]");
            return deny(remark, forbidden::SUBSCRIPTION);
        }
        let Some(subscription) = subscription else {
            return Err(missing("the consumer's subscription not exist").into());
        };
        // Java's client raises the version at each rebalance, and omits the heartbeat if it is just
        // sending one. A refusal would stop it until its next heartbeat, 30 seconds later.
        let is_newer = subscription.sub_version < request.sub_version;
        let kinds = [Some(&*subscription.expression_type), request.expression_type.as_deref()];
        is_ahead = is_newer && !kinds.contains(&Some("SQL92"));
        // No client applies SQL92 itself, so the filter of the heartbeat has to be the current one.
        let has_just_joined = || {
            let joined_ms = broker.clients.joined_ms(group, context.peer.id);
            joined_ms.is_some_and(|joined_ms| clock::now_ms() - joined_ms < FIRST_HEARTBEAT_MS)
        };
        let is_served = !is_newer || is_ahead || kinds == [Some("SQL92"); 2] && has_just_joined();
        if !is_served {
            let remark = "the consumer's subscription not latest";
            return Err(Refusal::new(ReplyCode::SubscriptionNotLatest, remark).into());
        }
        let (filter, passage) = parse(&subscription.expression_type, &subscription.sub_string)?;
        let is_own = is_own || name::retry_group(topic_name).is_some();
        (filter, if is_own { passage } else { Passage::OtherSubscription })
    };

    let mut request = request;
    let mut topic = topic;
    if let Some(lite_topic) = request.lite_topic.take().filter(|name| !name.trim().is_empty()) {
        request.topic = light::lite_queue(&request.topic, &lite_topic);
        topic = broker.topic(&request.topic)?;
    }
    let queue = topic.queue(&broker.store, request.queue_id)?;

    let snapshot_end = topic.is_compacted.then(|| context.request.fields.get(SNAPSHOT_END));
    let snapshot_end = snapshot_end.flatten().and_then(|end| end.parse().ok());

    let broker = broker.clone();
    let threads = context.threads.clone();
    Ok(Pull {
        broker,
        copies: copy_check(context, &request.topic)?,
        request,
        to: context.to,
        queue,
        topic,
        filter,
        is_ahead,
        peer_id: context.peer.id,
        passage,
        reader: Reader::of(context.request),
        suggest_broker_id: 0,
        threads,
        cold_turn: None,
        segment_end: i64::MAX,
        snapshot_end,
        waiter: Waiter::default(),
    })
}
