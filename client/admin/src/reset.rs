//! Resets a group's offsets with a preview, and returns the offsets that undo the reset.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::body::{ConsumeStats, MessageQueue, QueueOffsets, ResetOffsetBody, TopicList};
use protocol::header::offset::ResetOffset;
use protocol::header::stats::GetConsumeStats;
use protocol::header::topic::QueryTopicsByConsumer;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, Master, body, static_leaders};
use crate::error::{Error, ErrorKind};
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::kafka_transactions::Change;
use crate::masters::{Answers, MissingBroker};
use crate::offsets::END;

/// The number of queues that are reset at a time. Each reset waits for the broker's disk.
const CONCURRENT_QUEUES: usize = 16;

/// The new position of a group in a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    Start,
    End,
    /// The first message that was stored at or after this time.
    Time(i64),
    /// These queues only.
    Offsets(Vec<QueueOffset>),
}

/// The offset of a group in one queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct QueueOffset {
    pub broker: String,
    pub queue: i32,
    pub offset: i64,
}

/// The effect of a reset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OffsetMove {
    pub group: String,
    pub topic: String,
    /// The reset was only planned.
    pub dry_run: bool,
    /// The number of messages that the group skips. The group's filter is not applied.
    pub skipped: i64,
    /// The number of messages that the group receives again.
    pub repeated: i64,
    /// The number of queues whose offset changes.
    pub changed_queues: usize,
    pub queues: Vec<QueueMove>,
    /// The offsets that restore the previous position. For a queue without a previous offset, this is its start.
    pub undo: Vec<QueueOffset>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hazards: Vec<Hazard>,
}

/// The effect of a reset on one queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct QueueMove {
    pub broker: String,
    pub queue: i32,
    /// The previous offset. It is absent if the group has never consumed the topic on this broker.
    pub before: Option<i64>,
    pub after: i64,
    pub start: i64,
    pub end: i64,
}

/// A planned reset.
#[derive(Debug)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct MovePlan {
    pub effect: OffsetMove,
    brokers: Vec<(Master, Method)>,
    /// The error that prevented the preview.
    denial: Option<Error>,
    admin: Admin,
}

/// The method by which a group's offsets are changed on one broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Method {
    /// The broker redirects the group's members. This needs `useServerSideResetOffset`.
    Reset,
    /// The offsets are committed, which is enough for a group without members.
    Commit,
    /// The broker looks up the offsets of this time, and makes the group's members continue there.
    Notify(i64),
}

impl Admin {
    /// Plans to move a group in a topic. It fails if a broker that has one of the queues does not answer.
    ///
    /// The preview needs more permissions than a reset to a time. Without them, the plan lists no queues.
    pub async fn plan_move_offsets(
        &self,
        group: &str,
        topic: &str,
        target: &Target,
    ) -> Result<MovePlan, Error> {
        self.cluster.require_one_cluster(Some(topic)).await?;
        let time_ms = match *target {
            Target::Time(time_ms) if time_ms < 0 => {
                return Err(Error::Invalid("timeMs must not be negative".to_owned()));
            }
            Target::Time(time_ms) => Some(time_ms),
            Target::Start => Some(0),
            Target::End => Some(END),
            Target::Offsets(_) => None,
        };
        let open = Change::Offsets(&[group], Some(topic)).hazard(&self.cluster).await;
        let effect = OffsetMove {
            group: group.to_owned(),
            topic: topic.to_owned(),
            hazards: Hazard::of_group(group).into_iter().chain(open).collect(),
            dry_run: true,
            ..Default::default()
        };
        match (Box::pin(self.preview(effect.clone(), target, time_ms)).await, time_ms) {
            // A reset to a time needs no preview, which has a short timeout and needs further permissions.
            (Err(error), Some(time_ms))
                if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unreachable) =>
            {
                let route = self.cluster.route(topic).await.map_err(Error::without_route_remark)?;
                let mut brokers = Vec::new();
                for it in &route.broker_datas {
                    let absent = || MissingBroker::new(&it.broker_name, &"it has no master");
                    brokers.push((Master::of(it).ok_or_else(absent)?, Method::Notify(time_ms)));
                }
                Ok(MovePlan { effect, brokers, denial: Some(error), admin: self.clone() })
            }
            (plan, _) => plan,
        }
    }

    async fn preview(
        &self,
        mut effect: OffsetMove,
        target: &Target,
        time_ms: Option<i64>,
    ) -> Result<MovePlan, Error> {
        let cluster = &*self.cluster;
        let group = &effect.group.clone();
        let topic = &effect.topic.clone();
        let times = Vec::from_iter(time_ms.filter(|_| matches!(target, Target::Time(_))));
        let Answers { found, mut missing } = self.offsets_at(topic, &times).await?;
        let mut chosen = None;
        if let Target::Offsets(offsets) = target {
            missing.retain(|it| offsets.iter().any(|offset| offset.broker == it.broker));
            if let Some(missing) = missing.pop() {
                return Err(missing.into());
            }
            chosen = Some(check_offsets(offsets, &found)?);
        }
        let route = cluster.route(topic).await?;
        let has_topic = |name: &str| route.broker_datas.iter().any(|it| it.broker_name == name);
        if let Some(missing) = missing.iter().find(|it| has_topic(&it.broker)) {
            return Err(missing.clone().into());
        }
        effect
            .hazards
            .extend((!missing.is_empty()).then_some(Hazard::AbsentMasters { brokers: missing }));
        let mut brokers = Vec::new();
        let mut skipped = Vec::new();
        for (master, queues) in found {
            let after = |queue: &QueueOffsets| match (target, &chosen) {
                (_, Some(chosen)) => chosen.get(&(master.name.clone(), queue.queue_id)).copied(),
                (Target::Start, _) => Some(queue.start),
                (Target::End, _) => Some(queue.end),
                _ => queue.offsets.first().copied(),
            };
            let moves: Vec<_> = queues.iter().filter_map(|it| Some((it, after(it)?))).collect();
            if moves.is_empty() {
                continue;
            }
            if cluster.group_if_any(&master.address, group).await?.is_none() {
                skipped.push(master.name);
                continue;
            }
            let members = cluster.consumer_connection(group, Some(&master.address)).await;
            if let Some(reason) = members.ok().and_then(|it| it.reset_obstacle(group, topic)) {
                return Err(Error::Invalid(reason));
            }
            let before = committed(cluster, &master.address, group, topic).await?;
            let stats = cluster.topic_stats_at(&master.address, topic).await.unwrap_or_default();
            for (queue, after) in moves {
                let before = before.get(&queue.queue_id).copied();
                let readable = effect.add(&master.name, queue, before, after);
                let passed = readable.min(after)..readable.max(after);
                let named = MessageQueue::new(&**topic, &*master.name, queue.queue_id);
                let count = match stats.offset_table.get(&named).and_then(|it| it.gap_offsets) {
                    Some(_) => cluster.count_messages(&master.address, &named, passed).await?,
                    None => passed.end - passed.start,
                };
                *(if after > readable { &mut effect.skipped } else { &mut effect.repeated }) +=
                    count;
            }
            let method = method(cluster, &master, group, time_ms).await?;
            brokers.push((master, method));
        }
        if brokers.is_empty() {
            self.group(group).await?;
            return Err(Error::Invalid(format!(
                "no broker has both the group `{group}` and the selected queues of `{topic}`; save the group to create it on all brokers"
            )));
        }
        effect.hazards.extend(Hazard::if_any(skipped, |brokers| Hazard::SkippedQueues { brokers }));
        if let Some(leaders) = static_leaders(&route) {
            reset_whole_queues(&mut effect.queues, &leaders)?;
        }
        Ok(MovePlan { effect, brokers, denial: None, admin: self.clone() })
    }
}

/// The leader of a moved queue keeps the group's offset in all segments, so it gets an offset in an earlier one too.
fn reset_whole_queues(moves: &mut [QueueMove], leaders: &[&str]) -> Result<(), Error> {
    let leader = |queue: i32| usize::try_from(queue).ok().and_then(|at| leaders.get(at)).copied();
    let earlier =
        moves.iter().filter(|it| leader(it.queue) != Some(&it.broker) && it.after < it.end);
    for (queue, after) in earlier.map(|it| (it.queue, it.after)).collect::<Vec<_>>() {
        let led =
            moves.iter_mut().find(|it| it.queue == queue && leader(queue) == Some(&it.broker));
        let led = led.ok_or_else(|| {
            Error::Invalid(format!("queue {queue} has moved; reset the group to a time instead"))
        })?;
        led.after = led.after.min(after);
    }
    Ok(())
}

/// Checks that each offset is in an existing queue, and returns the offsets by broker and queue.
fn check_offsets(
    offsets: &[QueueOffset],
    brokers: &[(Master, Vec<QueueOffsets>)],
) -> Result<BTreeMap<(String, i32), i64>, Error> {
    let queues = brokers.iter().flat_map(|(master, queues)| {
        queues.iter().map(move |it| ((master.name.as_str(), it.queue_id), it.start..=it.end))
    });
    let ranges = BTreeMap::from_iter(queues);
    let mut chosen = BTreeMap::new();
    for (index, QueueOffset { broker, queue, offset }) in offsets.iter().enumerate() {
        let problem = match ranges.get(&(broker.as_str(), *queue)) {
            None => format!("the topic has no readable queue {queue} on the broker `{broker}`"),
            Some(range) if !range.contains(offset) => {
                format!(
                    "the offset must be between {} and {}, not {offset}",
                    range.start(),
                    range.end()
                )
            }
            _ if chosen.insert((broker.clone(), *queue), *offset).is_none() => continue,
            _ => format!("queue {queue} on `{broker}` is listed twice"),
        };
        return Err(Error::Invalid(format!("offsets[{index}]: {problem}")));
    }
    if chosen.is_empty() {
        return Err(Error::Invalid("offsets must list at least one queue".to_owned()));
    }
    Ok(chosen)
}

/// The committed offsets of a group by queue. It is empty if the group has never consumed the topic on this broker.
async fn committed(
    cluster: &Cluster,
    address: &str,
    group: &str,
    topic: &str,
) -> Result<BTreeMap<i32, i64>, Error> {
    let (_, reply) =
        cluster.ask(address, &QueryTopicsByConsumer { group: group.to_owned() }).await?;
    if !body::<TopicList>(&reply)?.topic_list.contains(topic) {
        return Ok(BTreeMap::new());
    }
    // With `topicList`, a broker also reports a topic that the connected members do not subscribe to.
    let topic_list = Some(topic.to_owned());
    let topic = Some(topic.to_owned());
    let request = GetConsumeStats { consumer_group: group.to_owned(), topic, topic_list };
    let fields = protocol::fields::Fields::of(&request).with("lo", "true");
    let reply = cluster.with_fields(address, RequestCode::GetConsumeStats, fields, Vec::new());
    let table = body::<ConsumeStats>(&reply.await?)?.offset_table;
    Ok(table.into_iter().map(|(queue, it)| (queue.queue_id, it.consumer_offset)).collect())
}

async fn method(
    cluster: &Cluster,
    master: &Master,
    group: &str,
    time_ms: Option<i64>,
) -> Result<Method, Error> {
    let settings = cluster.settings(&master.address, RequestCode::GetBrokerConfig).await?;
    if settings.get("useServerSideResetOffset").is_some_and(|it| it.eq_ignore_ascii_case("true")) {
        return Ok(Method::Reset);
    }
    match cluster.consumer_connection(group, Some(&master.address)).await {
        Err(error) if error.is(ReplyCode::ConsumerNotOnline) => Ok(Method::Commit),
        Err(error) => Err(error),
        Ok(_) => time_ms.map(Method::Notify).ok_or_else(|| {
            Error::Invalid(format!(
                "{} cannot move a group with members to single offsets; stop the members, or set useServerSideResetOffset=true",
                master.name
            ))
        }),
    }
}

impl OffsetMove {
    /// Returns the first offset that the group could read before the move.
    fn add(&mut self, broker: &str, queue: &QueueOffsets, before: Option<i64>, after: i64) -> i64 {
        let QueueOffsets { queue_id: queue, start, end, .. } = *queue;
        // Messages that retention has deleted are neither skipped nor restored.
        let readable = before.unwrap_or(start).max(start).min(end);
        self.changed_queues += usize::from(before != Some(after));
        self.undo.push(QueueOffset { broker: broker.to_owned(), queue, offset: readable });
        self.queues.push(QueueMove { broker: broker.to_owned(), queue, before, after, start, end });
        readable
    }
}

impl MovePlan {
    /// Fails if the plan has no preview. A dry run calls this instead of [`Self::apply`].
    pub fn validate(&self) -> Result<(), Error> {
        self.denial.clone().map_or(Ok(()), Err)
    }

    /// Moves the group to the planned offsets, one broker after another. After an error, the message names the brokers
    /// that were completed. Without a preview, the result has only the new offset of each queue.
    pub async fn apply(mut self) -> Result<OffsetMove, Error> {
        for (done, (master, method)) in self.brokers.iter().enumerate() {
            let error = match self.apply_at(master, *method).await {
                Ok(reported) => {
                    self.effect.queues.extend(reported);
                    continue;
                }
                Err(error) if done == 0 && self.denial.is_some() => return Err(error),
                Err(error) if done == 0 && error.is(ReplyCode::NoPermission) => return Err(error),
                Err(error) => error,
            };
            let done: Vec<_> = self.brokers[..done].iter().map(|(it, _)| &*it.name).collect();
            let completed = if done.is_empty() { "no broker".to_owned() } else { done.join(", ") };
            let reason = format!("{error}. The reset is complete on {completed}; repeat it");
            return Err(Error::BrokerUnavailable { broker: master.name.clone(), reason });
        }
        Ok(OffsetMove { dry_run: false, ..self.effect })
    }

    /// Returns the queues that the preview lacks.
    async fn apply_at(&self, master: &Master, method: Method) -> Result<Vec<QueueMove>, Error> {
        let cluster = &*self.admin.cluster;
        let OffsetMove { group, topic, .. } = &self.effect;
        let reset = |queue_id, offset, timestamp| {
            let group = group.clone();
            let topic = topic.clone();
            ResetOffset { group, topic, queue_id, offset, timestamp, is_force: true }
        };
        if let Method::Notify(timestamp) = method {
            let address = &master.address;
            let mut offsets = match request(cluster, address, &reset(-1, None, timestamp)).await {
                // With `useServerSideResetOffset=false`, a broker resets only a group that has members.
                Err(error) if error.is(ReplyCode::ConsumerNotOnline) => {
                    let mut offsets = BTreeMap::new();
                    for queue in
                        cluster.topic_stats_at(address, topic).await?.offset_table.into_keys()
                    {
                        let offset = cluster.offset_at(address, &queue, timestamp).await?;
                        cluster.commit(address, group, &queue, offset).await?;
                        offsets.insert(queue, offset);
                    }
                    offsets
                }
                reply => reply?,
            };
            offsets.retain(|_, _| self.denial.is_some());
            let moved = |(it, after): (MessageQueue, i64)| QueueMove {
                broker: it.broker_name,
                queue: it.queue_id,
                after,
                ..QueueMove::default()
            };
            return Ok(offsets.into_iter().map(moved).collect());
        }
        let mut moves = Vec::new();
        for it in self.effect.queues.iter().filter(|it| it.broker == master.name) {
            let header = reset(it.queue, Some(it.after), 0);
            moves.push(async move {
                if method == Method::Reset {
                    return request(cluster, &master.address, &header).await.map(drop);
                }
                let queue = MessageQueue::new(&**topic, &*master.name, it.queue);
                cluster.commit(&master.address, group, &queue, it.after).await
            });
        }
        stream::iter(moves).buffer_unordered(CONCURRENT_QUEUES).try_collect::<()>().await?;
        Ok(Vec::new())
    }
}

/// Makes one broker reset a group, and returns the new offsets.
pub async fn request(
    cluster: &Cluster,
    address: &str,
    header: &ResetOffset,
) -> Result<BTreeMap<MessageQueue, i64>, Error> {
    let code = RequestCode::InvokeBrokerToResetOffset;
    let reply = cluster.with_header(address, code, header, Vec::new()).await?;
    if reply.body.is_empty() {
        return Ok(BTreeMap::new());
    }
    Ok(body::<ResetOffsetBody>(&reply)?.offset_table)
}
