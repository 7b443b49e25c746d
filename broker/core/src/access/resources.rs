//! Finds the topics and groups that a request names, so that the permission for each is checked.

use std::collections::BTreeSet;

use auth::{Action, Kind, Named, Need};
use broker_state::error::{illegal, invalid};
use protocol::append;
use protocol::append_batches;
use protocol::body::mirrors::Registration;
use protocol::body::{
    BatchAckMessageRequestBody, CreateTopicListRequestBody, DeleteSubscriptionGroupListRequestBody,
    DeleteTopicListRequestBody, HeartbeatData, LiteSubscriptionCtlRequestBody,
    LockBatchRequestBody, SubscriptionGroupConfig, SubscriptionGroupList,
};
use protocol::frame::Command;
use protocol::json;
use protocol::read_queues::ReadQueues;
use protocol::reply::{Refusal, ReplyCode};
use serde::Deserialize;

use super::permit::{Check, on_topic};
use crate::pop::handle::real_topic;

type Checked = Result<(), Refusal>;

/// Where a kind of request names its topics and groups: a column of the table of requests.
#[derive(Debug, Clone, Copy)]
pub enum Resources {
    /// In its header. A request that names none is about the cluster.
    Header,
    /// The same, and fields may have names of one letter.
    SendHeader,
    /// The same, and the topic may be that of a popped retry.
    AckHeader,
    /// In its header. A request that names none needs no permission.
    OptionalHeader,
    /// In its body, which this function reads.
    Body(fn(&Command<'_>, &[Action], &mut Check<'_>) -> Checked),
    /// Nowhere: the permission is checked later, if one is needed. See [`super::permit::Permit`] for requests about a stored message.
    Later,
}

impl Resources {
    /// Calls `check` with everything that a request names and what is done to it.
    pub fn check_each(
        self,
        request: &Command<'_>,
        needs: Need,
        cluster: &str,
        check: &mut Check<'_>,
    ) -> Checked {
        match self {
            Self::Later => Ok(()),
            Self::Body(each_in_body) => each_in_body(request, needs.any, check),
            Self::OptionalHeader => each_in_header(request, needs, self, check).map(drop),
            Self::Header | Self::SendHeader | Self::AckHeader => {
                if each_in_header(request, needs, self, check)? {
                    return Ok(());
                }
                check(Named { kind: Kind::Cluster, name: cluster }, needs.any)
            }
        }
    }
}

/// Checks what the header names, and says whether it names anything. Handlers read one of several fields, and a request
/// may have more of them than its kind has: all of them count.
fn each_in_header(
    request: &Command<'_>,
    needs: Need,
    resources: Resources,
    check: &mut Check<'_>,
) -> Result<bool, Refusal> {
    let Need { kind, any } = needs;
    let mut found = false;
    for (field, value) in request.fields.iter().filter(|(_, value)| !value.is_empty()) {
        let of = match field {
            b"topic" | b"originTopic" | b"parentTopic" => Kind::Topic,
            b"b" if matches!(resources, Resources::SendHeader) => Kind::Topic,
            b"consumerGroup" | b"group" | b"groupName" | b"srcGroup" | b"destGroup"
            | b"compareGroup" => Kind::Group,
            _ => continue,
        };
        if kind != of && kind != Kind::GroupAndTopic {
            continue;
        }
        let name = std::str::from_utf8(value)
            .map_err(|_| invalid("a topic or group name is not valid UTF-8"))?;
        if of == Kind::Topic {
            let is_ack = matches!(resources, Resources::AckHeader);
            on_topic(check, if is_ack { acked_topic(request, name) } else { name }, any)?
        } else {
            on_group(check, name, any)?
        }
        found = true;
    }
    Ok(found)
}

/// Clients acknowledge a popped retry under `%RETRY%group_topic`, which is not of a group `group_topic`.
fn acked_topic<'t>(request: &Command<'_>, topic: &'t str) -> &'t str {
    let groups = request.fields.iter().filter(|&(field, _)| field == b"consumerGroup").count();
    match request.fields.get("consumerGroup") {
        Some(group) if groups == 1 => real_topic(topic, group),
        _ => topic,
    }
}

pub fn group_of_topic(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let asked: GroupOfTopic = read(request)?;
    on_topic(check, &asked.topic, any)?;
    on_group(check, &asked.consumer_group, any)
}

/// The topic of the condition needs no check of its own, because the group must have a message for it.
pub fn group_append(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let messages = append::decode(&request.body).map_err(|error| illegal(error.to_string()))?;
    let topics: BTreeSet<&str> = messages.iter().map(|message| message.topic).collect();
    topics.into_iter().try_for_each(|topic| on_topic(check, topic, any))
}

/// The handler requires a super user, or a message for a topic of mirrors. That topic also needs `Update`, because
/// `Pub` for all topics is a common permission of producers, which must not store copies.
pub fn copies(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let all = protocol::copies::decode(&request.body).map_err(|it| illegal(it.to_string()))?;
    let topics: BTreeSet<&str> = all.iter().map(|copy| copy.message.topic).collect();
    for topic in topics {
        on_topic(check, topic, any)?;
        if protocol::mirrors::is_of_mirrors(topic) {
            on_topic(check, topic, &[Action::Update])?;
        }
    }
    Ok(())
}

/// The handler also requires a super user.
pub fn batches(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let all = append_batches::decode(&request.body).map_err(|it| illegal(it.to_string()))?;
    let mut runs = all.chunk_by(|a, b| a.topic == b.topic);
    runs.try_for_each(|run| on_topic(check, run[0].topic, any))
}

pub fn read_queues(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let read = ReadQueues::decode(&request.body).ok_or_else(|| invalid(ReadQueues::MALFORMED))?;
    let mut runs = read.queues.chunk_by(|a, b| a.topic == b.topic);
    runs.try_for_each(|run| on_topic(check, &run[0].topic, any))
}

/// A mirror may register positions in the topics that it may read.
pub fn registration(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let change: Registration = read(request)?;
    change.positions.keys().try_for_each(|topic| on_topic(check, topic, any))?;
    on_group(check, request.fields.get("consumerGroup").unwrap_or_default(), any)
}

pub fn batch_ack(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let data: BatchAckMessageRequestBody = read(request)?;
    for ack in &data.acks {
        on_topic(check, real_topic(&ack.topic, &ack.consumer_group), any)?;
        on_group(check, &ack.consumer_group, any)?;
    }
    Ok(())
}

pub fn heartbeat(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let data: HeartbeatData = read(request)?;
    for consumer in &data.consumer_data_set {
        for subscription in &consumer.subscription_data_set {
            on_topic(check, &subscription.topic, any)?;
        }
        on_group(check, &consumer.group_name, any)?;
    }
    Ok(())
}

pub fn lite_subscriptions(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let data: LiteSubscriptionCtlRequestBody = read(request)?;
    for change in &data.subscription_set {
        on_topic(check, &change.topic, any)?;
        on_group(check, &change.group, any)?;
    }
    Ok(())
}

pub fn locks(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let data: LockBatchRequestBody = read(request)?;
    data.mq_set.iter().try_for_each(|queue| on_topic(check, &queue.topic, any))?;
    on_group(check, &data.consumer_group, any)
}

pub fn group(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let config: SubscriptionGroupConfig = read(request)?;
    on_group(check, &config.group_name, any)
}

pub fn groups(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let list: SubscriptionGroupList = read(request)?;
    for config in &list.group_config_list {
        on_group(check, &config.group_name, any)?;
    }
    Ok(())
}

pub fn topics(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let list: CreateTopicListRequestBody = read(request)?;
    for config in &list.topic_config_list {
        on_topic(check, &config.topic_name, any)?;
    }
    Ok(())
}

pub fn deleted_groups(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let list: DeleteSubscriptionGroupListRequestBody = read(request)?;
    list.group_name_list.iter().try_for_each(|group| on_group(check, group, any))
}

pub fn deleted_topics(request: &Command<'_>, any: &[Action], check: &mut Check<'_>) -> Checked {
    let list: DeleteTopicListRequestBody = read(request)?;
    list.topic_list.iter().try_for_each(|topic| on_topic(check, topic, any))
}

fn on_group(check: &mut Check<'_>, name: &str, any: &[Action]) -> Checked {
    check(Named { kind: Kind::Group, name }, any)
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct GroupOfTopic {
    topic: String,
    consumer_group: String,
}

fn read<T: serde::de::DeserializeOwned>(request: &Command<'_>) -> Result<T, Refusal> {
    json::read(&request.body).map_err(|error| {
        let remark = format!("the body of request {} is malformed: {error}", request.code);
        Refusal::new(ReplyCode::SystemError, remark)
    })
}
