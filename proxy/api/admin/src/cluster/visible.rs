//! Removes the names that the caller may not see from an answer. The lag of a group still includes all its topics.

use std::collections::{BTreeSet, HashMap};

use admin::figures::{GroupDetail, GroupRow, GroupState, TopicDetail, TopicRow};
use admin::roles::RoleSummary;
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
    count_own_groups(caller, &detail.group_list, std::slice::from_mut(&mut detail.row));
    let groups = detail.group_list.into_iter().filter(|it| caller.may(Kind::Group, &it.name, LIST));
    detail.group_list = groups.map(|row| group_row(caller, row)).collect();
    detail
}

/// For the member of a team, replaces the figures of the groups in these rows with those of the team's groups.
pub(crate) fn count_own_groups(caller: &Caller, groups: &[GroupRow], topics: &mut [TopicRow]) {
    let sight = caller.sight();
    if !sight.is_team() {
        return;
    }

    let mut by_name = HashMap::new();
    for topic in topics {
        topic.groups = topic.groups.map(|_| 0);
        topic.stuck_groups = 0;
        topic.wait_ms = None;
        by_name.insert(topic.name.clone(), topic);
    }
    let own = groups.iter().filter(|group| sight.group(&group.name));
    for subscription in own.flat_map(|group| &group.subscriptions) {
        let Some(topic) = by_name.get_mut(&subscription.topic) else { continue };
        topic.groups = topic.groups.map(|count| count + 1);
        topic.stuck_groups += u32::from(subscription.lag.state == GroupState::Stuck);
        topic.wait_ms = topic.wait_ms.max(subscription.lag.wait_ms);
    }
}

/// The member of a team sees its own roles, without their other members.
pub(crate) fn role(caller: &Caller, mut role: RoleSummary) -> Option<RoleSummary> {
    let sight = caller.sight();
    if sight.is_team() {
        role.spec.users = caller.name().map(str::to_owned).into_iter().collect();
        role.spec.groups = BTreeSet::new();
    }
    sight.has_role(&role.name).then_some(role)
}

/// Whether the caller may see a message that was found in a readable topic. A dead letter may be from a denied topic.
pub(crate) fn is_readable(caller: &Caller, found: &admin::figures::MessageMatch) -> bool {
    use protocol::properties::{encode, name::RETRY_TOPIC};
    let properties = encode(found.original_topic.as_deref().map(|topic| (RETRY_TOPIC, topic)));
    caller.readable(&found.topic).is_none_or(|it| it.allows(&found.topic, &properties))
}
