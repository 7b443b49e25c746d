//! Checks consumer groups.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::body::{ClusterInfo, DeadLetterList};
use protocol::header::dead_letter::GetDeadLetters;
use protocol::reply::ReplyCode;
use remoting::clock;
use serde_json::json;

use super::finding::{Finding, FindingCode as Code};
use crate::cluster::{self, Cluster};
use crate::error::{Error, ErrorKind};
use crate::figures::{
    CauseCode, Figures, GroupRow, GroupState, KafkaGroupType, LagCause, SubscriptionRow, TopicKind,
};
use crate::handle::Admin;
use crate::masters::{MissingBroker, ask_each};
use crate::query::lag;
use crate::text::counted;

/// Dead letters are reported until the newest of them is a day old.
pub(super) const NEW_DEAD_LETTER_MS: i64 = 24 * 3_600_000;
/// The stuck groups whose blocking message is looked up.
const CAUSES_MAX: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Checked {
    pub findings: Vec<Finding>,
    /// Whether there are groups through which rules read.
    pub has_readers: bool,
    pub missing: Vec<MissingBroker>,
}

pub(super) async fn check(admin: &Admin, cluster: &Cluster, stock_time: Duration) -> Checked {
    let figures = match admin.figures().await {
        Ok(figures) => figures,
        Err(error) => {
            return Checked {
                findings: vec![Finding::unchecked("groups", &error)],
                ..Checked::default()
            };
        }
    };
    let has_readers = figures.groups.iter().any(|it| is_reader(&it.name));
    let groups: Vec<_> = figures.groups.iter().filter(|it| !it.system).collect();
    let mut lookups = Vec::new();
    // A broker that does not answer would delay the findings a second time.
    if figures.missing.is_empty() {
        let stuck = groups.iter().filter(|it| it.lag.state == GroupState::Stuck);
        lookups.extend(stuck.take(CAUSES_MAX).map(|it| admin.group_detail(&it.name)));
    }
    let details = join_all(lookups).await.into_iter().flatten();
    let causes: BTreeMap<_, _> = details.filter_map(|it| Some((it.row.name, it.cause?))).collect();
    let mut findings = Vec::new();
    for group in &groups {
        findings.extend(of_group(group, causes.get(&group.name)));
        findings.extend(unordered(&figures, group));
        findings.extend(group.mixes_protocols.then(|| mixed(&group.name)));
    }
    // A flow has further groups, whose names end with its number of resets.
    let is_of_flow = |name: &str| {
        name.starts_with("FLOW_GROUP_")
            && !name.rsplit_once('_').is_some_and(|(start, resets)| {
                start.len() == "FLOW_GROUP_".len() + 16 && resets.parse::<u32>().is_ok()
            })
    };
    let of_proxies = figures.groups.iter().filter(|it| is_reader(&it.name) || is_of_flow(&it.name));
    findings.extend(of_proxies.filter_map(losing));
    let is_complete = figures.limited.is_empty() && figures.missing.is_empty();
    if findings.is_empty() && !groups.is_empty() && is_complete {
        findings.push(Finding::ok(
            "groups",
            format!("no problem in {}", counted(groups.len(), "group")),
        ));
    }
    if figures.missing.is_empty() {
        let unknown: Vec<_> = groups
            .iter()
            .filter(|it| it.lag.state == GroupState::Unknown && it.members.is_none())
            .collect();
        let mut failure = None;
        let checking = async {
            for group in unknown {
                match on_stock_brokers(cluster, &group.name).await {
                    Ok(finding) => findings.extend(finding),
                    // A group that has never had a consumer has no route.
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    Err(error) if error.is(ReplyCode::BroadcastConsumption) => {}
                    Err(error) => failure = Some(error.to_string()),
                }
            }
        };
        if tokio::time::timeout(stock_time, checking).await.is_err() {
            failure = Some("the time ran out; `ferromq doctor` checks all of them".to_owned());
        }
        findings.extend(failure.map(|it| Finding::unchecked("some groups", &it)));
    }
    Checked { findings, has_readers, missing: figures.missing.clone() }
}

/// The groups that begin with `EVENTBRIDGE%%` exist without any rule.
fn is_reader(group: &str) -> bool {
    group.strip_prefix("EVENTBRIDGE%").is_some_and(|bus| !bus.starts_with('%'))
}

async fn on_stock_brokers(cluster: &Cluster, group: &str) -> Result<Option<Finding>, Error> {
    let progress = cluster.progress(group, None).await?;
    let behind: i64 = progress.offset_table.values().map(lag).sum();
    // RocketMQ's brokers do not know gRPC consumers, but they count their deliveries.
    if behind <= 0 || progress.consume_tps > 0.0 {
        return Ok(None);
    }
    match cluster.consumer_connection(group, None).await {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Ok(Some(without_members(group, behind, None, None)))
        }
        members => members.map(|_| None),
    }
}

/// `topic` is given if the group has consumers of other topics. Nothing shows that a group is obsolete, so the advice is
/// never to delete it.
fn without_members(
    group: &str,
    lag: i64,
    topic: Option<&str>,
    kafka_type: Option<KafkaGroupType>,
) -> Finding {
    let mut values = json!({"group": group, "lag": lag});
    let unread = counted(lag, "unread message");
    let message = if let Some(topic) = topic {
        values["topic"] = topic.into();
        format!("the group has {unread} in {topic}, which none of its consumers reads")
    } else {
        format!("the group has {unread}, and no consumer is connected to a broker")
    };
    let advice = if kafka_type.is_some() {
        "start a consumer if the messages are needed; ignore this warning if the consumers run at \
         the source of a mirror"
    } else {
        "start a consumer if the messages are needed; ignore this warning if the consumers use \
         RocketMQ's own proxy, or run at the source of a mirror"
    };
    Finding::warning(format!("group {group}"), message, advice)
        .coded(Code::GroupWithoutMembers, values)
}

fn of_group(group: &GroupRow, cause: Option<&LagCause>) -> Vec<Finding> {
    let name = &group.name;
    let mut findings = Vec::new();
    let subject = || format!("group {name}");
    let worst = |wanted: &dyn Fn(&SubscriptionRow) -> bool| {
        group.subscriptions.iter().filter(|it| wanted(it)).max_by_key(|it| it.lag.wait_ms)
    };
    let values = |it: &SubscriptionRow| json!({"group": name, "topic": it.topic, "lag": it.lag.lag, "waitMs": it.lag.wait_ms});
    if let Some(it) = worst(&|it| it.lag.state == GroupState::NoMembers) {
        let (lag, topic) =
            if group.active { (it.lag, Some(&*it.topic)) } else { (group.lag, None) };
        findings.push(without_members(name, lag.lag.unwrap_or(0), topic, group.kafka_type));
    }
    // A group that only waits for a Kafka transaction has no stuck queue, and the check of transactions reports it.
    if let Some(it) = worst(&|it| it.lag.state == GroupState::Stuck && it.lag.stuck_queues > 0) {
        findings.push(stuck(subject(), it, cause).coded(Code::GroupStuck, values(it)));
    }
    if let Some(it) = worst(&|it| it.lag.state == GroupState::FallingBehind) {
        let [rate_in, rate_out] = [it.lag.rate_in, it.lag.rate_out].map(|it| it.unwrap_or(0.0));
        let message = format!(
            "the group consumes {rate_out:.1} messages per second from {} while {rate_in:.1} arrive; {}",
            it.topic,
            backlog(it)
        );
        let mut values = values(it);
        (values["rateIn"], values["rateOut"]) = (rate_in.into(), rate_out.into());
        let advice = if group.kafka_type == Some(KafkaGroupType::Share) {
            "add consumers, or make them faster"
        } else {
            "add consumers, or queues if each consumer already has one, or make the consumers faster"
        };
        findings.push(
            Finding::warning(subject(), message, advice).coded(Code::GroupFallingBehind, values),
        );
    }
    if let Some(it) = worst(&|it| it.unreadable && it.lag.state == GroupState::Behind) {
        let message = format!("the group may not read {}; {}", it.topic, backlog(it));
        let advice = "allow reading in the settings of the topic, its brokers and the group";
        findings.push(
            Finding::warning(subject(), message, advice).coded(Code::GroupCannotRead, values(it)),
        );
    }
    findings.extend(losing(group));
    if group.subscriptions_differ {
        let message = "the members have different subscriptions, so a message can wait for the few members that select it";
        let advice =
            "give all members the same topics and filters, or move some of them to another group";
        findings.push(
            Finding::problem(subject(), message, advice)
                .coded(Code::SubscriptionsDiffer, json!({"group": name})),
        );
    }
    findings
}

/// The problem that the oldest unread message has reached nine tenths of an explicit retention.
fn losing(group: &GroupRow) -> Option<Finding> {
    let is_losing = |it: &&SubscriptionRow| {
        it.lag.expires_in_ms.zip(it.lag.wait_ms).is_some_and(|(left, wait)| left <= wait / 9)
    };
    let it = group.subscriptions.iter().filter(is_losing).max_by_key(|it| it.lag.wait_ms)?;

    let name = &group.name;
    let message =
        format!("retention will soon delete unread messages of {}; {}", it.topic, backlog(it));
    let advice = "consume the messages, raise the limit with `ferromq topic update --retention` or `--retention-bytes`, or reset the group's offsets if they are not needed";
    let values =
        json!({"group": name, "topic": it.topic, "lag": it.lag.lag, "waitMs": it.lag.wait_ms});
    let finding = Finding::problem(format!("group {name}"), message, advice);
    Some(finding.coded(Code::GroupLosingMessages, values))
}

/// Clients that pull choose their own order, and share groups have none.
fn unordered(figures: &Figures, group: &GroupRow) -> Option<Finding> {
    if group.ordered || group.kafka_type.is_some() {
        return None;
    }
    let is_fifo = |topic: &str| figures.topic(topic).is_some_and(|it| it.kind == TopicKind::Fifo);
    let topic = &group.subscriptions.iter().find(|it| it.pops && is_fifo(&it.topic))?.topic;

    let name = &group.name;
    let message = format!(
        "the group is not ordered, so it can process the messages of the FIFO topic `{topic}` out of order"
    );
    let advice =
        format!("run `ferromq group update {name} --ordered true`, and restart its consumers");
    let finding = Finding::warning(format!("group {name}"), message, &advice);
    Some(finding.coded(Code::GroupUnordered, json!({"group": name, "topic": topic})))
}

fn mixed(group: &str) -> Finding {
    let message = "the group has both Kafka and RocketMQ consumers, and those of RocketMQ get no messages while the others run";
    let advice = "give the consumers of each protocol their own group";
    Finding::problem(format!("group {group}"), message, advice)
        .coded(Code::GroupMixesProtocols, json!({"group": group}))
}

fn backlog(subscription: &SubscriptionRow) -> String {
    let lag = subscription.lag.lag.unwrap_or(0);
    let wait_ms = subscription.lag.wait_ms.unwrap_or(0);
    let wait = protocol::duration::text(wait_ms / 1000 * 1000);
    format!("its lag is {}, and the oldest has waited for {wait}", counted(lag, "message"))
}

fn stuck(subject: String, subscription: &SubscriptionRow, cause: Option<&LagCause>) -> Finding {
    let topic = &subscription.topic;
    let stuck = subscription.lag.stuck_queues;
    let queues = subscription.lag.queues;
    let mut message = format!(
        "the group has stopped in {stuck} of {queues} queues of {topic}; {}",
        backlog(subscription)
    );
    let mut values = json!({"stuckQueues": stuck, "queues": queues});
    let mut advice =
        "check whether the consumers of these queues hang; `ferromq group lag` shows the queues";
    if let Some(cause) = cause
        && let Some(queue) = cause.queue.as_ref().filter(|it| it.topic == *topic)
        && let Some(head) = &queue.head
    {
        let is_blocked = cause.blocks;
        if is_blocked {
            advice = "fix the consumer that fails on the blocking message, or skip it with `ferromq message reject`, or with a reset if the group pulls";
        }
        (values["blocked"], values["stuckMs"]) = (is_blocked.into(), queue.stuck_ms.into());
        let verb = if is_blocked { "is blocked" } else { "has stopped" };
        message += &format!(
            "; queue {} of {} {verb} at offset {}",
            queue.queue, queue.broker, head.offset
        );
        if cause.code == CauseCode::UnacknowledgedMessage && subscription.pops {
            message += "; if a network failure has lost that delivery, the queue resumes after the invisible time";
        }
        (values["broker"], values["queue"]) = (queue.broker.clone().into(), queue.queue.into());
        (values["offset"], values["attempts"]) = (head.offset.into(), head.attempts.into());
    }
    Finding::problem(subject, message, advice).coded(Code::GroupStuck, values)
}

/// Returns the number of pending dead letters of each group, a finding for each group with new ones,
/// and the brokers that did not answer.
pub(super) async fn dead_letters(
    cluster: &Cluster,
    info: &ClusterInfo,
) -> (BTreeMap<String, u64>, Vec<Finding>, Vec<MissingBroker>) {
    let answers = ask_each(info, |master| async move {
        match cluster.ask(&master.address, &GetDeadLetters { consumer_group: None }).await {
            Err(error) if error.is(ReplyCode::RequestCodeNotSupported) => Ok(Vec::new()),
            answer => Ok(cluster::body::<DeadLetterList>(&answer?.1)?.groups),
        }
    })
    .await;
    let mut groups = BTreeMap::<String, (u64, bool)>::new();
    let since_ms = clock::now_ms() - NEW_DEAD_LETTER_MS;
    for pending in answers.found.into_iter().flat_map(|(_, list)| list) {
        let (count, is_new) = groups.entry(pending.group).or_default();
        *count += pending.count.unsigned_abs();
        *is_new |= pending.newest_ms.is_none_or(|it| it > since_ms);
    }
    let mut findings = Vec::new();
    for (group, (count, _)) in groups.iter().filter(|(_, (_, is_new))| *is_new) {
        let message =
            format!("the group has {} to redrive or purge", counted(count, "dead letter"));
        let advice = "fix the consumers, and then redrive or purge the dead letters";
        let finding = Finding::warning(format!("group {group}"), message, advice);
        findings
            .push(finding.coded(Code::GroupDeadLetters, json!({"group": group, "count": count})));
    }
    let old: u64 = groups.values().filter(|(_, is_new)| !is_new).map(|(count, _)| count).sum();
    if old > 0 {
        let message =
            format!("groups without a new dead letter for a day still have {old} earlier ones");
        findings.push(Finding::ok("dead letters", message));
    }
    (
        groups.into_iter().map(|(group, (count, _))| (group, count)).collect(),
        findings,
        answers.missing,
    )
}
