//! Determines why a group lags.

use protocol::body::STUCK_MS;
use protocol::lanes::MAIN_NAME;

use super::details::{CauseCode, GroupMember, GroupQueue, LagCause};
use super::rows::{GroupRow, GroupState, KafkaGroupType, SubscriptionRow};

/// The queues are uneven if one of them has more than this percentage of the lag.
const UNEVEN_PERCENT: i64 = 80;

/// The cause of the lag in the group's worst topic. `is_tried` tells whether a member that consumes in order reports that
/// it works on the head of a queue.
pub(super) fn cause(
    group: &GroupRow,
    queues: &[GroupQueue],
    is_tried: &dyn Fn(&GroupQueue) -> bool,
) -> Option<LagCause> {
    let worst = group
        .subscriptions
        .iter()
        .max_by_key(|it| (it.unreadable && it.lag.lag > Some(0), it.lag.state, it.lag.lag));
    if group.paused {
        let text = "The group is paused. Resume it to deliver its messages.".to_owned();
        return Some(LagCause {
            code: CauseCode::Paused,
            text,
            topic: None,
            queue: None,
            blocks: false,
            since_reset_ms: None,
        });
    }
    let subscription = worst.filter(|it| it.lag.lag > Some(0))?;
    let queues: Vec<_> = queues.iter().filter(|it| it.topic == subscription.topic).collect();
    let (code, queue) = classify(group, subscription, &queues, is_tried)?;
    let blocks = queue.filter(|it| it.stuck_ms.is_some()).is_some_and(|it| {
        code == CauseCode::FailingMessage
            || code == CauseCode::UnacknowledgedMessage && is_tried(it)
    });
    let mut text = text(code, group, subscription, queue);
    if blocks {
        text += " Skipping the message releases those behind it.";
    }
    Some(LagCause {
        code,
        text,
        topic: Some(subscription.topic.clone()),
        queue: queue.cloned(),
        blocks,
        since_reset_ms: subscription.lag.since_reset_ms.filter(|_| code == CauseCode::OffsetsReset),
    })
}

/// The cause if messages wait while all members are in other lanes than the main one.
pub(super) fn of_main_lane(group: &GroupRow, members: &[GroupMember]) -> Option<LagCause> {
    let is_elsewhere = |it: &GroupMember| it.lane.as_ref().is_some_and(|lane| lane != MAIN_NAME);
    if group.paused || members.is_empty() || !members.iter().all(is_elsewhere) {
        return None;
    }
    let waiting =
        group.subscriptions.iter().find(|it| it.lag.lag > it.lag.in_flight.or(Some(0)))?;
    Some(LagCause {
        code: CauseCode::NoMembers,
        text: "The main lane has no consumer. Start one, or delete the other lanes.".to_owned(),
        topic: Some(waiting.topic.clone()),
        queue: None,
        blocks: false,
        since_reset_ms: None,
    })
}

fn classify<'q>(
    group: &GroupRow,
    subscription: &SubscriptionRow,
    queues: &[&'q GroupQueue],
    is_tried: &dyn Fn(&GroupQueue) -> bool,
) -> Option<(CauseCode, Option<&'q GroupQueue>)> {
    let attempts = |queue: &GroupQueue| queue.head.as_ref().and_then(|it| it.attempts).unwrap_or(0);
    let queues = queues.iter().copied();
    // An old message may have been delivered a moment ago, so its age proves nothing.
    let is_overdue = |it: &&GroupQueue| it.held_ms >= Some(STUCK_MS) || attempts(it) > 1;
    let overdue = queues.clone().filter(is_overdue).max_by_key(|it| it.wait_ms);
    let largest = queues.clone().max_by_key(|it| it.lag);
    let lag = &subscription.lag;
    // Without order, any member that pops can help with any queue. Lite topics are always ordered.
    let is_shared =
        subscription.pops && !group.ordered && queues.clone().all(|it| it.lite_topic.is_none());
    let repeated = queues.clone().filter(|it| attempts(it) > 1).max_by_key(|it| it.wait_ms);
    let of_repeated = if is_shared { CauseCode::Retries } else { CauseCode::FailingMessage };
    let is_uneven = |it: &&GroupQueue| it.lag * 100 > lag.lag.unwrap_or(0) * UNEVEN_PERCENT;
    let uneven = largest.filter(is_uneven).filter(|_| lag.queues > 1 && !is_shared);
    Some(match lag.state {
        _ if subscription.unreadable => (CauseCode::Unreadable, None),
        GroupState::NoMembers => (CauseCode::NoMembers, None),
        _ if overdue_transaction(group, subscription).is_some() => {
            (CauseCode::OpenTransaction, None)
        }
        GroupState::Stuck => {
            let stuck = queues.filter(|it| it.stuck_ms.is_some());
            let queue = stuck
                .max_by_key(|it| (attempts(it) > 1, is_tried(it), it.in_flight > 0, it.wait_ms));
            let code = match queue {
                Some(it) if !is_shared && attempts(it) > 1 => CauseCode::FailingMessage,
                Some(it) if !is_shared && it.in_flight > 0 => CauseCode::UnacknowledgedMessage,
                _ if group.subscriptions_differ && !subscription.pops => {
                    CauseCode::SubscriptionsDiffer
                }
                _ => CauseCode::NotReceiving,
            };
            (code, queue)
        }
        GroupState::Retrying if is_shared || repeated.is_some() => (of_repeated, repeated),
        // Only RocketMQ's consumers need time to notice a reset.
        GroupState::Behind if lag.since_reset_ms.is_some() && group.kafka_type.is_none() => {
            (CauseCode::OffsetsReset, None)
        }
        GroupState::Behind if repeated.is_some() && lag.rate_out > lag.rate_in => {
            (of_repeated, repeated)
        }
        GroupState::CatchingUp if is_shared && lag.lag == lag.in_flight && overdue.is_some() => {
            (CauseCode::UnacknowledgedMessage, overdue)
        }
        GroupState::CatchingUp => (CauseCode::Backlog, None),
        GroupState::Behind | GroupState::FallingBehind => match uneven {
            _ if lag.lag == lag.in_flight && overdue.is_some() => {
                (CauseCode::UnacknowledgedMessage, overdue)
            }
            _ if lag.lag == lag.in_flight => (CauseCode::InFlight, None),
            Some(_) => (CauseCode::UnevenQueues, uneven),
            None => (CauseCode::SlowConsumers, None),
        },
        _ => return None,
    })
}

fn overdue_transaction<'g>(group: &'g GroupRow, subscription: &SubscriptionRow) -> Option<&'g str> {
    let mut overdue = group.transactions.iter().filter(|transaction| transaction.overdue);
    Some(&overdue.find(|transaction| transaction.topics.contains(&subscription.topic))?.id)
}

fn text(
    code: CauseCode,
    group: &GroupRow,
    subscription: &SubscriptionRow,
    queue: Option<&GroupQueue>,
) -> String {
    let topic = &subscription.topic;
    let head = queue.and_then(|it| it.head.as_ref());
    let place = match queue {
        Some(GroupQueue { lite_topic: Some(name), .. }) => {
            format!("the lite topic {name} of {topic}")
        }
        Some(queue) => format!("queue {} of {topic} on {}", queue.queue, queue.broker),
        None => topic.clone(),
    };
    let message = format!("The message at offset {} in {place}", head.map_or(0, |it| it.offset));
    let attempts = head.and_then(|it| it.attempts).unwrap_or(1);
    let [stored, delivered] =
        [subscription.lag.rate_in, subscription.lag.rate_out].map(|it| it.unwrap_or(0.0));
    let is_share_group = group.kafka_type == Some(KafkaGroupType::Share);
    match code {
        CauseCode::UnacknowledgedMessage if is_share_group => format!(
            "{message} was delivered and has not been acknowledged. Check whether the consumer is busy, hangs or fails on it. The message returns when its lock expires."
        ),
        CauseCode::NotReceiving if is_share_group => format!(
            "Consumers are connected, but none receives the waiting messages in {place}. Check whether they hang, or have stopped calling poll."
        ),
        CauseCode::Paused | CauseCode::Unreadable => format!(
            "The group may not read {topic}. Check the access of the topic, the permission of its brokers, and the topics that are forbidden to the group."
        ),
        CauseCode::NoMembers => {
            format!("No consumer of the group reads {topic}. Start one if the messages are needed.")
        }
        CauseCode::FailingMessage => format!(
            "{message} has been delivered {attempts} times and blocks the later messages of its message group, or of its queue if it has none. Look for its error in the consumer's log."
        ),
        CauseCode::UnacknowledgedMessage => format!(
            "{message} was delivered and has not been acknowledged. Check whether the consumer is busy, hangs or fails on it. If a network failure has lost the delivery, the message returns after its invisible time."
        ),
        CauseCode::SubscriptionsDiffer => format!(
            "Members have different subscriptions, so {place} may be assigned to a member that does not read it. Give all members the same subscriptions."
        ),
        CauseCode::NotReceiving => format!(
            "Consumers are connected, but none receives the waiting messages in {place}. Check whether they hang, are throttled or share a client id."
        ),
        CauseCode::Retries => format!(
            "Messages in {place} were delivered more than once and are not acknowledged. They block no other message."
        ),
        CauseCode::UnevenQueues => format!(
            "Most of the lag is in {place}, which only one consumer can read at a time. Use more distinct order keys, or speed up that consumer."
        ),
        CauseCode::SlowConsumers => format!(
            "In the last minute, {topic} stored {stored:.1} messages per second and delivered {delivered:.1} to the group. If the lag does not shrink, add consumers or speed them up."
        ),
        CauseCode::InFlight => format!(
            "The whole lag in {topic} counts as delivered and is not acknowledged yet. No message is known to be overdue."
        ),
        CauseCode::OffsetsReset => format!(
            "The offsets in {topic} were reset. Consumers of RocketMQ 4.x need about half a minute to continue from the new offsets. If the lag does not shrink then, check the consumers."
        ),
        CauseCode::OpenTransaction => format!(
            "The open Kafka transaction {} holds offsets in {topic}. A consumer that starts reads nothing until it ends. If its producer has stopped, abort it, or wait for its timeout.",
            overdue_transaction(group, subscription).unwrap_or_default()
        ),
        CauseCode::Backlog => format!(
            "The group is working through a backlog in {topic}. It consumes {delivered:.1} messages per second while {stored:.1} arrive."
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::details::UnackedMessage;
    use super::super::rows::Lag;
    use super::*;

    /// A group with two queues, of which the second has 90 of the 100 messages of the lag.
    fn lagging(state: GroupState) -> (GroupRow, [GroupQueue; 2]) {
        let lag = Lag { state, lag: Some(100), in_flight: Some(0), queues: 2, ..Lag::default() };
        let subscriptions = vec![SubscriptionRow { topic: "t".into(), lag, ..Default::default() }];
        let queue = |queue, lag, stuck_ms| GroupQueue {
            topic: "t".into(),
            queue,
            lag,
            stuck_ms,
            wait_ms: Some(lag),
            head: Some(UnackedMessage::default()),
            ..GroupQueue::default()
        };
        let stuck_ms = (state == GroupState::Stuck).then_some(30_000);
        (
            GroupRow { lag, subscriptions, ..Default::default() },
            [queue(0, 10, None), queue(1, 90, stuck_ms)],
        )
    }

    #[test]
    fn each_state_has_its_cause() {
        use CauseCode as Code;
        use GroupState::*;
        type Change = fn(&mut GroupRow, &mut GroupQueue);
        let failing: Change = |group, queue| {
            (group.ordered, group.subscriptions[0].pops) = (true, true);
            queue.head = Some(UnackedMessage { attempts: Some(4), ..Default::default() });
        };
        let cases: [(GroupState, Change, Option<Code>, Option<i32>); 13] = [
            (KeepsUp, |_, _| {}, None, None),
            (Paused, |it, _| it.paused = true, Some(Code::Paused), None),
            (KeepsUp, |it, _| it.subscriptions[0].unreadable = true, Some(Code::Unreadable), None),
            (NoMembers, |_, _| {}, Some(Code::NoMembers), None),
            (Stuck, failing, Some(Code::FailingMessage), Some(1)),
            (Stuck, |_, it| it.in_flight = 5, Some(Code::UnacknowledgedMessage), Some(1)),
            (
                Stuck,
                |it, _| it.subscriptions_differ = true,
                Some(Code::SubscriptionsDiffer),
                Some(1),
            ),
            (Stuck, |_, _| {}, Some(Code::NotReceiving), Some(1)),
            (Retrying, failing, Some(Code::FailingMessage), Some(1)),
            (Retrying, |it, _| it.subscriptions[0].pops = true, Some(Code::Retries), None),
            (FallingBehind, |_, _| {}, Some(Code::UnevenQueues), Some(1)),
            (
                FallingBehind,
                |it, _| it.subscriptions[0].pops = true,
                Some(Code::SlowConsumers),
                None,
            ),
            (CatchingUp, |_, _| {}, Some(Code::Backlog), None),
        ];
        for (state, change, code, queue) in cases {
            let (mut group, mut queues) = lagging(state);
            change(&mut group, &mut queues[1]);
            let found = cause(&group, &queues, &|_| false);
            let found_queue = found.as_ref().and_then(|it| Some(it.queue.as_ref()?.queue));
            assert_eq!((found.map(|it| it.code), found_queue), (code, queue), "{state:?}");
        }
    }
}
