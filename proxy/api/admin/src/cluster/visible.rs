//! Removes the topics and groups that the caller may not see from an answer. The totals still include them.

use admin::figures::{GroupDetail, GroupRow, TopicDetail};
use api::{Caller, GET, Kind, LIST};
use protocol::body::OTHER_TOPICS;
use protocol::light;

/// Whether the caller may see the details and the messages of a topic. A lite topic is as open as its parent.
pub(crate) fn may_get(caller: &Caller, topic: &str) -> bool {
    caller.may(Kind::Topic, light::lite_topic(topic).map_or(topic, |(parent, _)| parent), GET)
}

pub(crate) fn group_row(caller: &Caller, mut row: GroupRow) -> GroupRow {
    row.subscriptions
        .retain(|it| it.topic == OTHER_TOPICS || caller.may(Kind::Topic, &it.topic, LIST));
    for transaction in &mut row.transactions {
        transaction.topics.retain(|topic| may_get(caller, topic));
    }
    row.transactions.retain(|transaction| !transaction.topics.is_empty());
    row
}

pub(crate) fn group(caller: &Caller, mut detail: GroupDetail) -> GroupDetail {
    detail.row = group_row(caller, detail.row);
    detail.queue_list.retain(|it| may_get(caller, &it.topic));
    for member in &mut detail.member_list {
        member.subscriptions.retain(|topic, _| caller.may(Kind::Topic, topic, LIST));
    }
    if let Some(cause) = &mut detail.cause
        && cause.topic.as_ref().is_some_and(|topic| !may_get(caller, topic))
    {
        (cause.topic, cause.queue) = (None, None);
        "The cause is in a topic for which you lack the permission Get."
            .clone_into(&mut cause.text);
    }
    detail
}

pub(crate) fn topic(caller: &Caller, mut detail: TopicDetail) -> TopicDetail {
    detail.group_list.retain(|it| caller.may(Kind::Group, &it.name, LIST));
    detail
}

/// Whether the caller may see a message that was found in a readable topic. A dead letter may be from a denied topic.
pub(crate) fn is_readable(caller: &Caller, found: &admin::figures::MessageMatch) -> bool {
    use protocol::properties::{encode, name::RETRY_TOPIC};
    let properties = encode(found.original_topic.as_deref().map(|topic| (RETRY_TOPIC, topic)));
    caller.readable(&found.topic).is_none_or(|it| it.allows(&found.topic, &properties))
}
