//! The history of one message in the consumer groups of its topic.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use protocol::body::{
    FiguresPage, FiguresRequest, GroupFigures, GroupList, InFlightList, InFlightRequest,
    MessageModel, REDRIVEN_FROM, dead_letter_index,
};
use protocol::header::offset::QueryConsumerOffset;
use protocol::header::topic::QueryTopicConsumeByWho;
use protocol::json::{self, Dialect};
use protocol::name;
use protocol::properties::name as property;
use protocol::request::RequestCode;
use protocol::sql::Sql;

use crate::cluster::{Cluster, Master, body};
use crate::dead_letters;
use crate::error::{Error, ErrorKind};
use crate::handle::{Admin, Partial};
use crate::history::Reset;
use crate::locate::{Located, PATIENCE, brokers_of};
use crate::message::Message;

/// The most groups in one trace, and the number that are read at the same time.
pub const GROUPS_MAX: usize = 200;
const GROUPS_IN_FLIGHT: usize = 16;
/// The brokers' counter of the messages that a group has received from a topic.
const DELIVERIES: &str = "GROUP_GET_NUMS";

// The reasons why it is not known that a group has consumed a message.
const DIFFERENT_FILTERS: &str = "the members have different subscriptions";
const UNKNOWN_FILTERS: &str = "the broker does not report the subscription of each member";
const RESET: &str = "the group's offsets were reset after the message was stored";
const NO_DELIVERY: &str =
    "the broker's delivery counts of the last day do not show that it was delivered";

/// The state of a message in a group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum State {
    Waiting,
    InFlight,
    Consumed,
    /// The group's offset is past the message, but the group may not have received it.
    Passed,
    Filtered,
    Retrying,
    Dead,
    Purged,
    Broadcast,
    #[default]
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepKind {
    Received,
    Failed,
    Retried,
    Dead,
    Redriven,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub at_ms: i64,
    pub kind: StepKind,
    pub attempt: Option<i32>,
}

/// The history of a message in one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupTrace {
    pub group: String,
    pub state: State,
    /// The group's filter unless it accepts everything, or the reason why the state is uncertain or unknown.
    pub detail: Option<String>,
    /// The number of messages that the group must read in this queue first.
    pub ahead: Option<i64>,
    pub next_attempt_ms: Option<i64>,
    pub steps: Vec<Step>,
}

/// The group that owns a retry or dead-letter topic.
pub fn owner(topic: &str) -> Option<&str> {
    name::retry_group(topic).or_else(|| topic.strip_prefix(name::DEAD_LETTER_PREFIX))
}

/// The time at which a delayed message or a retry is due.
pub fn due_ms(message: &Message) -> Option<i64> {
    let names = [property::TIMER_OUT_MS, property::TIMER_DELIVER_MS];
    names.into_iter().find_map(|name| message.property(name)?.parse().ok())
}

impl Admin {
    /// Finds a message by its id, and traces it through all groups of its topic.
    pub async fn track_message(
        &self,
        topic: &str,
        id: &str,
    ) -> Result<Partial<Vec<GroupTrace>>, Error> {
        let located = self.locate_message(topic, id).await?;
        if located.message.topic != topic {
            return Err(Error::NotFound(format!(
                "the message {id} has not entered `{topic}`, because it is delayed or its transaction is not committed"
            )));
        }
        self.trace_groups(&located, &|_| true).await
    }

    /// Traces a message through the `wanted` groups of its topic. A retry or a dead letter is traced in its own group.
    pub async fn trace_groups(
        &self,
        located: &Located,
        wanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<Partial<Vec<GroupTrace>>, Error> {
        let (Located { broker, message }, mut result) = (located, Partial::<Vec<_>>::default());
        let (topic, cluster) = (&message.topic, self.cluster.with_timeout(PATIENCE));
        let mut groups = match owner(topic) {
            Some(group) => BTreeSet::from([group.to_owned()]),
            None => {
                let request = QueryTopicConsumeByWho { topic: topic.clone() };
                body::<GroupList>(&cluster.ask(&broker.address, &request).await?.1)?.group_list
            }
        };
        groups.retain(|group| wanted(group));
        if groups.len() > GROUPS_MAX {
            result.warnings.push(format!("only {GROUPS_MAX} of {} groups are shown", groups.len()));
        }
        let id = message.unique_id().unwrap_or_default();
        let resets = Box::pin(cluster.resets_at(&broker.address, message.store_timestamp)).await;
        let mut tracer =
            Tracer { cluster: &cluster, located, resets, brokers: Vec::new(), timers: Vec::new() };
        let brokers = brokers_of(&cluster.route(topic).await?);
        let timers = brokers.iter().map(|it| cluster.copies(&it.address, name::TIMER_TOPIC, id));
        for (timers, broker) in join_all(timers).await.into_iter().zip(brokers.clone()) {
            match timers {
                Err(error) if error.kind() == ErrorKind::Unreachable => {
                    result
                        .warnings
                        .push(format!("the retries on {} are unknown: {error}", broker.name));
                }
                timers => {
                    let located = |message| Located { broker: broker.clone(), message };
                    tracer.timers.extend(timers.unwrap_or_default().into_iter().map(located));
                    tracer.brokers.push(broker);
                }
            }
        }
        let mut traces = Vec::new();
        for group in groups.into_iter().take(GROUPS_MAX) {
            traces.push(tracer.trace(group));
        }
        result.value = stream::iter(traces).buffered(GROUPS_IN_FLIGHT).collect().await;
        Ok(result)
    }
}

struct Tracer<'a> {
    cluster: &'a Cluster,
    located: &'a Located,
    /// The resets on the message's broker since it was stored.
    resets: Vec<Reset>,
    brokers: Vec<Master>,
    /// The copies of the message that were stored for a later delivery to any group.
    timers: Vec<Located>,
}

impl Tracer<'_> {
    async fn trace(&self, group: String) -> GroupTrace {
        let mut trace = GroupTrace { group, ..GroupTrace::default() };
        match Box::pin(self.state(&mut trace)).await {
            Ok(state) => trace.state = state,
            Err(error) => trace.detail = Some(error.to_string()),
        }
        trace
    }

    async fn state(&self, trace: &mut GroupTrace) -> Result<State, Error> {
        let copies = self.copies(&trace.group).await?;
        trace.steps = copies.iter().map(|copy| step(&copy.message)).collect();
        // A delayed retry is stored again when it would outlive its log file.
        trace.steps.dedup_by_key(|step| (step.kind, step.attempt));
        let Some(last @ Located { broker, message }) = copies.last() else {
            return self.state_of_original(trace).await;
        };
        Ok(match step(message).kind {
            StepKind::Dead => {
                let (pending, _) =
                    dead_letters::pending(self.cluster, &broker.address, &trace.group).await?;
                let index = dead_letter_index(message.queue_id, message.queue_offset);
                let is_pending = pending.ranges.iter().any(|it| it.contains(&index));
                if is_pending { State::Dead } else { State::Purged }
            }
            StepKind::Failed => {
                trace.next_attempt_ms = due_ms(message);
                State::Retrying
            }
            _ if self.committed(&trace.group, last).await? > Some(message.queue_offset) => {
                State::Consumed
            }
            _ => State::Retrying,
        })
    }

    /// The failures, retries and dead letters of the message in a group, oldest first.
    async fn copies(&self, group: &str) -> Result<Vec<Located>, Error> {
        let (message, retries) = (&self.located.message, name::retry_topic(group));
        let is_retry = |it: &&Located| it.message.property(property::REAL_TOPIC) == Some(&retries);
        let mut copies: Vec<Located> = self.timers.iter().filter(is_retry).cloned().collect();
        let Some(id) = message.unique_id() else { return Ok(copies) };
        for broker in &self.brokers {
            for topic in [retries.clone(), name::dead_letter_topic(group)] {
                for mut message in self.cluster.copies(&broker.address, &topic, id).await? {
                    message.body = Vec::new();
                    copies.push(Located { broker: broker.clone(), message });
                }
            }
        }
        // A message that was forwarded to another topic keeps its id.
        let origin = owner(&message.topic).and_then(|_| message.property(property::RETRY_TOPIC));
        let origin = origin.unwrap_or(&message.topic);
        copies
            .retain(|it| it.message.property(property::RETRY_TOPIC).is_none_or(|it| it == origin));
        copies.sort_by_key(|it| (it.message.store_timestamp, it.message.physical_offset));
        Ok(copies)
    }

    async fn state_of_original(&self, trace: &mut GroupTrace) -> Result<State, Error> {
        let Located { broker, message } = self.located;
        let members =
            match self.cluster.consumer_connection(&trace.group, Some(&broker.address)).await {
                Err(Error::Refused { .. }) => None,
                members => Some(members?),
            };
        let figures = self.figures(&trace.group).await?;
        let filter = members.as_ref().and_then(|it| it.subscription_table.get(&message.topic));
        let filter = match filter {
            Some(it) => Some((it.sub_string.trim().to_owned(), it.expression_type == "SQL92")),
            None => figures.as_ref().and_then(|it| filter_of_pops(it, &message.topic)),
        };
        // The broker reports the filter of one member, which need not be the member that has the queue.
        let doubt = match &figures {
            Some(it) => it.subscriptions_differ.then_some(DIFFERENT_FILTERS),
            None => {
                members.as_ref().filter(|it| it.connection_set.len() > 1).map(|_| UNKNOWN_FILTERS)
            }
        };
        let filter = filter.filter(|_| doubt.is_none());
        let accepts = filter.as_ref().and_then(|(text, is_sql)| accepts(text, *is_sql, message));
        let filter = filter.map(|(text, _)| text).filter(|it| !matches!(&**it, "" | "*"));
        let takes_all = filter.is_none();
        trace.detail = filter.or_else(|| doubt.map(str::to_owned));
        if accepts == Some(false) {
            return Ok(State::Filtered);
        }
        if members.is_some_and(|it| it.message_model == MessageModel::Broadcasting) {
            return Ok(State::Broadcast);
        }
        let in_flight = self.in_flight(&trace.group).await?;
        if let Some(popped) = in_flight.messages.first() {
            let step = |at_ms| Step { at_ms, kind: StepKind::Received, attempt: popped.attempts };
            trace.steps.extend(popped.delivered_ms.map(step));
            trace.next_attempt_ms = popped.visible_ms;
            return Ok(if popped.attempts > Some(1) { State::Retrying } else { State::InFlight });
        }
        let committed = self.committed(&trace.group, self.located).await?;
        if in_flight.acknowledged != Some(true) && committed <= Some(message.queue_offset) {
            trace.ahead = committed.map(|offset| message.queue_offset - offset);
            return Ok(State::Waiting);
        }
        if accepts.is_none() {
            return Ok(State::Passed);
        }
        // Without a filter, a group that received this message has also received all that it has passed since.
        let passed = committed.filter(|_| takes_all).map_or(1, |it| it - message.queue_offset);
        let Some(doubt) = self.doubt_of_delivery(&trace.group, passed.max(1)).await? else {
            return Ok(State::Consumed);
        };
        trace.detail = Some(doubt.to_owned());
        Ok(State::Passed)
    }

    /// The reason why a group may have moved past the message without receiving it. If it has received the message, the
    /// broker has delivered at least `deliveries_min` messages of the topic to it.
    async fn doubt_of_delivery(
        &self,
        group: &str,
        deliveries_min: i64,
    ) -> Result<Option<&'static str>, Error> {
        let Located { broker, message } = self.located;
        if self.resets.iter().any(|it| it.group == group && it.topic == message.topic) {
            return Ok(Some(RESET));
        }
        let key = format!("{}@{group}", message.topic);
        let counts = match self.cluster.broker_stats(&broker.address, DELIVERIES, &key).await {
            // The broker has no counter before the first delivery.
            Err(Error::Refused { .. }) => return Ok(Some(NO_DELIVERY)),
            counts => counts?,
        };
        let windows = [counts.stats_minute, counts.stats_hour, counts.stats_day];
        let is_enough = windows.into_iter().flatten().any(|it| it.sum >= deliveries_min);
        Ok((!is_enough).then_some(NO_DELIVERY))
    }

    async fn in_flight(&self, group: &str) -> Result<InFlightList, Error> {
        let Located { broker, message } = self.located;
        let request = InFlightRequest {
            group: group.to_owned(),
            topic: Some(message.topic.clone()),
            queue_id: Some(message.queue_id),
            offset: Some(message.queue_offset),
            limit: 1,
        };
        Ok(self.cluster.in_flight_at(&broker.address, &request).await?.unwrap_or_default())
    }

    /// The figures of a group in the message's topic, if the broker reports them.
    async fn figures(&self, group: &str) -> Result<Option<GroupFigures>, Error> {
        let Located { broker, message } = self.located;
        let (group, topic) = (Some(group.to_owned()), Some(message.topic.clone()));
        let request = FiguresRequest { group, topic, ..FiguresRequest::default() };
        let request = json::write(&request, Dialect::Standard);
        match self.cluster.plain(&broker.address, RequestCode::GetGroupFigures, request).await {
            Err(Error::Refused { .. }) => Ok(None),
            reply => Ok(body::<FiguresPage<GroupFigures>>(&reply?)?.rows.pop()),
        }
    }

    async fn committed(&self, group: &str, at: &Located) -> Result<Option<i64>, Error> {
        let request = QueryConsumerOffset {
            consumer_group: group.to_owned(),
            topic: at.message.topic.clone(),
            queue_id: at.message.queue_id,
            set_zero_if_not_found: Some(false),
        };
        match self.cluster.ask(&at.broker.address, &request).await {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            answer => Ok(Some(answer?.0.offset).filter(|offset| *offset >= 0)),
        }
    }
}

/// The filter of a group that pops without being connected, as over HTTP, and whether it is SQL92.
fn filter_of_pops(group: &GroupFigures, topic: &str) -> Option<(String, bool)> {
    let popped = group.subscriptions.iter().find(|it| it.pops && it.topic == topic)?;
    // The broker knows the filter only after a request since its start.
    let text = popped.filter.clone().or_else(|| group.active.then(String::new))?;
    let is_sql = text.contains(['=', '<', '>', ' ', '(']) && Sql::parse(&text).is_ok();
    Some((text, is_sql))
}

fn step(copy: &Message) -> Step {
    let times = copy.reconsume_times;
    let (kind, attempt) = match name::retry_group(&copy.topic) {
        // Later retries of a redriven message keep the property, but count their failures.
        Some(_) if times == 0 && copy.property(REDRIVEN_FROM).is_some() => {
            (StepKind::Redriven, None)
        }
        Some(_) => (StepKind::Retried, Some(times.saturating_add(1))),
        None if copy.topic == name::TIMER_TOPIC => (StepKind::Failed, Some(times)),
        None => (StepKind::Dead, Some(times)),
    };
    Step { at_ms: copy.store_timestamp, kind, attempt }
}

/// Whether a filter selects a message; `None` if its expression cannot be evaluated.
fn accepts(filter: &str, is_sql: bool, message: &Message) -> Option<bool> {
    if is_sql {
        return Some(Sql::parse(filter).ok()?.wants(&message.encoded_properties()));
    }
    Some(crate::pull::has_tag(message, filter))
}
