//! The history of one message in the consumer groups of its topic.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use protocol::body::{
    ConsumeType, DeliveryOutcome, FiguresPage, FiguresRequest, GroupFigures, GroupList,
    InFlightList, InFlightRequest, MessageModel, Passage, REDRIVEN_FROM, RecordedDelivery,
    dead_letter_index,
};
use protocol::header::offset::QueryConsumerOffset;
use protocol::header::pop::GetDeliveries;
use protocol::header::topic::QueryTopicConsumeByWho;
use protocol::json::{self, Dialect};
use protocol::properties::name as property;
use protocol::request::RequestCode;
use protocol::sql::Sql;
use protocol::{broadcast, light, name};

use crate::cluster::{Cluster, Master, body};
use crate::dead_letters;
use crate::error::{Error, ErrorKind};
use crate::handle::{Admin, Partial};
use crate::locate::{Located, PATIENCE, brokers_of};
use crate::message::Message;

/// Limit (Message browser): Groups in one trace.
pub const GROUPS_MAX: usize = 200;
/// The groups of a trace that are read at the same time.
const GROUPS_IN_FLIGHT: usize = 16;

// The observations that explain an uncertain state.
const DIFFERENT_FILTERS: &str = "the members have or had different subscriptions";
const UNKNOWN_FILTER: &str = "the filter with which the group read it is unknown";
const RESET: &str = "a reset moved the group's offset past it";
const NO_DELIVERY: &str = "the broker has no record of its delivery";
const UNKNOWN_RETRIES: &str = "it was delivered, but its retries could not be looked up";
const UNCOMMITTED: &str = "it was delivered, and the committed offset has not passed it";
const POSTPONED: &str = "the consumer changed its invisible time, to retry it or to gain time";
const EXPIRED: &str = "its invisible time ended without an acknowledgement";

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
    /// The deliveries, the oldest first, if the topic records them.
    pub deliveries: Vec<RecordedDelivery>,
}

impl GroupTrace {
    fn with(self, state: Result<State, Error>) -> Self {
        match state {
            Ok(state) => Self { state, ..self },
            Err(error) => Self { state: State::Unknown, detail: Some(error.to_string()), ..self },
        }
    }

    fn because(&mut self, detail: &str, state: State) -> State {
        self.detail = Some(detail.to_owned());
        state
    }

    /// The state of a message that the group has moved past, by the broker's record of how it did.
    fn passed(&mut self, passage: Option<Passage>, message: &Message) -> State {
        let is_sql = matches!(passage, Some(Passage::Sql(_)));
        match passage {
            Some(Passage::All) => State::Consumed,
            Some(Passage::Tags(filter) | Passage::Sql(filter)) => {
                match accepts(&filter, is_sql, message) {
                    Some(true) => self.because(&filter, State::Consumed),
                    Some(false) => self.because(&filter, State::Filtered),
                    None => self.because(UNKNOWN_FILTER, State::Passed),
                }
            }
            Some(Passage::LongFilter) => self.because(UNKNOWN_FILTER, State::Passed),
            Some(Passage::OtherSubscription) => self.because(DIFFERENT_FILTERS, State::Passed),
            Some(Passage::Reset) => self.because(RESET, State::Passed),
            None => self.because(NO_DELIVERY, State::Passed),
        }
    }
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
        if let Some(held) = &located.message.held {
            return Err(Error::NotFound(crate::held::describe(held)));
        }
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
        let Located { broker, message } = located;
        let mut result = Partial::<Vec<_>>::default();
        let topic = &message.topic;
        let cluster = self.cluster.with_timeout(PATIENCE);
        let mut groups = match owner(topic) {
            Some(group) => BTreeSet::from([group.to_owned()]),
            None => {
                let request = QueryTopicConsumeByWho { topic: topic.clone() };
                body::<GroupList>(&cluster.ask(&broker.address, &request).await?.1)?.group_list
            }
        };
        let deliveries = deliveries(&cluster, located).await?;
        groups.extend(deliveries.iter().map(|delivery| delivery.group.clone()));
        groups.retain(|group| wanted(group));
        if groups.len() > GROUPS_MAX {
            result.warnings.push(format!("only {GROUPS_MAX} of {} groups are shown", groups.len()));
        }
        let id = message.unique_id().unwrap_or_default();
        let mut tracer = Tracer {
            cluster: &cluster,
            located,
            knows_retries: !id.is_empty(),
            brokers: Vec::new(),
            timers: Vec::new(),
            deliveries,
        };
        // A consumer stores a retry before it moves on. Reading in the opposite order cannot mistake a failure for a success.
        let mut reads = Vec::new();
        for group in groups.into_iter().take(GROUPS_MAX) {
            reads.push(tracer.of_original(group));
        }
        let originals: Vec<_> = stream::iter(reads).buffered(GROUPS_IN_FLIGHT).collect().await;
        let brokers = brokers_of(&cluster.route(topic).await?);
        let timers = brokers.iter().map(|it| cluster.copies(&it.address, name::TIMER_TOPIC, id));
        for (timers, broker) in join_all(timers).await.into_iter().zip(brokers.clone()) {
            match timers {
                Err(error) if error.kind() == ErrorKind::Unreachable => {
                    tracer.knows_retries = false;
                    result
                        .warnings
                        .push(format!("the retries on {} are unknown: {error}", broker.name));
                }
                timers => {
                    tracer.knows_retries &=
                        timers.as_ref().err().is_none_or(|it| it.kind() == ErrorKind::NotFound);
                    let located = |message| Located { broker: broker.clone(), message };
                    tracer.timers.extend(timers.unwrap_or_default().into_iter().map(located));
                    tracer.brokers.push(broker);
                }
            }
        }
        let mut traces = Vec::new();
        for original in originals {
            traces.push(tracer.with_copies(original));
        }
        result.value = stream::iter(traces).buffered(GROUPS_IN_FLIGHT).collect().await;
        Ok(result)
    }
}

struct Tracer<'a> {
    cluster: &'a Cluster,
    located: &'a Located,
    /// Whether all retries of the message can be found.
    knows_retries: bool,
    brokers: Vec<Master>,
    /// The copies of the message that were stored for a later delivery to any group.
    timers: Vec<Located>,
    /// The recorded deliveries of the original to all groups.
    deliveries: Vec<RecordedDelivery>,
}

impl Tracer<'_> {
    async fn of_original(&self, group: String) -> GroupTrace {
        let deliveries =
            self.deliveries.iter().filter(|delivery| delivery.group == group).cloned().collect();
        let mut trace = GroupTrace { group, deliveries, ..GroupTrace::default() };
        let state = Box::pin(self.state_of_original(&mut trace)).await;

        let is_acknowledged =
            trace.deliveries.iter().any(|it| it.outcome == DeliveryOutcome::Acknowledged);
        if is_acknowledged && matches!(state, Ok(State::Passed)) {
            return GroupTrace { state: State::Consumed, detail: None, ..trace };
        }
        trace.with(state)
    }

    async fn with_copies(&self, mut trace: GroupTrace) -> GroupTrace {
        match Box::pin(self.state_of_copies(&mut trace)).await {
            Ok(state)
                if trace.state == State::Broadcast
                    && !matches!(state, State::Dead | State::Purged) =>
            {
                GroupTrace { detail: None, ..trace }
            }
            Ok(State::Consumed) if !self.knows_retries => {
                trace.state = trace.because(UNKNOWN_RETRIES, State::Passed);
                trace
            }
            state => trace.with(state),
        }
    }

    async fn state_of_copies(&self, trace: &mut GroupTrace) -> Result<State, Error> {
        let copies = self.copies(&trace.group).await?;
        let Some(last @ Located { broker, message }) = copies.last() else {
            return Ok(trace.state);
        };
        (trace.detail, trace.ahead, trace.next_attempt_ms) = (None, None, None);
        trace.steps = copies.iter().map(|copy| step(&copy.message)).collect();
        let is_other =
            |copy: &&Located| copy.message.physical_offset != self.located.message.physical_offset;
        for copy in copies
            .iter()
            .filter(is_other)
            .filter(|copy| name::retry_group(&copy.message.topic).is_some())
        {
            trace.deliveries.extend(deliveries(self.cluster, copy).await?);
        }
        trace.deliveries.sort_by_key(|delivery| delivery.at_ms);
        // A delayed retry is stored again when it would outlive its log file.
        trace.steps.dedup_by_key(|step| (step.kind, step.attempt));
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
                trace.passed(self.in_flight(&trace.group, last).await?.passage, message)
            }
            _ => State::Retrying,
        })
    }

    /// The failures, retries and dead letters of the message in a group, oldest first.
    async fn copies(&self, group: &str) -> Result<Vec<Located>, Error> {
        let message = &self.located.message;
        let retries = name::retry_topic(group);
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
        let config = self.cluster.group_if_any(&broker.address, &trace.group).await.ok().flatten();
        if config.is_some_and(|config| broadcast::is_on(&config.attributes))
            || members.as_ref().is_some_and(|it| it.message_model == MessageModel::Broadcasting)
        {
            return Ok(State::Broadcast);
        }
        let figures = self.figures(&trace.group).await?;
        let differ = figures.as_ref().map(|it| it.subscriptions_differ);
        let committed = self.committed(&trace.group, self.located).await?;
        let record = self.in_flight(&trace.group, self.located).await?;
        // A pop that passes a message leaves it in the ledger without an attempt.
        if let Some(popped) = record.messages.first().filter(|it| it.attempts != Some(0)) {
            let step = |at_ms| Step { at_ms, kind: StepKind::Received, attempt: popped.attempts };
            trace.steps.extend(popped.delivered_ms.map(step));
            trace.next_attempt_ms = popped.visible_ms;
            // A push consumer changes the invisible time only to give a message back.
            let pushes = members.is_some_and(|it| it.consume_type == ConsumeType::Passively);
            return Ok(match record.postponed {
                _ if record.expired => trace.because(EXPIRED, State::Retrying),
                _ if popped.attempts > Some(1) => State::Retrying,
                true if pushes => State::Retrying,
                true => trace.because(POSTPONED, State::InFlight),
                false => State::InFlight,
            });
        }
        let is_past = record.acknowledged == Some(true) || committed > Some(message.queue_offset);
        let is_pulled = record.pulled && members.is_some() && record.passage.is_some();
        if is_past || is_pulled {
            return Ok(match trace.passed(record.passage, message) {
                State::Consumed if !is_past => trace.because(UNCOMMITTED, State::InFlight),
                State::Passed if !is_past => State::InFlight,
                // A client that pulls applies its own tags once more.
                State::Consumed if record.pulled && differ == Some(true) => {
                    trace.because(DIFFERENT_FILTERS, State::Passed)
                }
                state => state,
            });
        }
        let filter = match members.as_ref().and_then(|it| it.subscription_table.get(&message.topic))
        {
            Some(it) => Some((it.sub_string.trim().to_owned(), it.expression_type == "SQL92")),
            None => figures.as_ref().and_then(|it| filter_of_pops(it, &message.topic)),
        };
        // The broker reports the filter of one member, which need not be the member that will get the message.
        let may_differ =
            differ.unwrap_or_else(|| members.is_some_and(|it| it.connection_set.len() > 1));
        if let Some((text, is_sql)) = filter
            && !may_differ
            && accepts(&text, is_sql, message) == Some(false)
        {
            return Ok(trace.because(&text, State::Filtered));
        }
        trace.ahead = committed.map(|offset| message.queue_offset - offset);
        Ok(State::Waiting)
    }

    async fn in_flight(&self, group: &str, at: &Located) -> Result<InFlightList, Error> {
        let Located { broker, message } = at;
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
        let group = Some(group.to_owned());
        let topic = Some(message.topic.clone());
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

/// The recorded deliveries of a stored message, from its queue and from its lite topic. RocketMQ has none.
async fn deliveries(
    cluster: &Cluster,
    Located { broker, message }: &Located,
) -> Result<Vec<RecordedDelivery>, Error> {
    let [names, offsets] = [property::INNER_MULTI_DISPATCH, property::INNER_MULTI_QUEUE_OFFSET]
        .map(|name| message.property(name).unwrap_or_default().as_bytes());
    let mut places = vec![(&*message.topic, message.queue_id, message.queue_offset)];
    places.extend(light::entered(names, offsets).map(|(queue, offset)| (queue, 0, offset)));

    let mut all = Vec::new();
    for (topic, queue_id, offset) in places {
        let request = GetDeliveries {
            topic: topic.to_owned(),
            queue_id,
            offset,
            stored_ms: message.store_timestamp,
        };
        match cluster.ask(&broker.address, &request).await {
            Err(Error::Refused { .. }) => {}
            reply => all.extend(body::<Vec<RecordedDelivery>>(&reply?.1)?),
        }
    }
    Ok(all)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_request_leaves_the_state_unknown() {
        let consumed = GroupTrace::default().with(Ok(State::Consumed));
        assert_eq!(consumed.state, State::Consumed);
        let failed = consumed.with(Err(Error::NoNameserver));
        assert!(failed.state == State::Unknown && failed.detail.is_some(), "{failed:?}");
    }
}
