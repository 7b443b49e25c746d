//! Records when a group begins to consume a topic, and exchanges that moment with the topic's other
//! broker groups.
//!
//! Brokers exchange ages instead of times, so their clocks may differ.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker_state::events::Event;
use broker_state::filters::{LIVE_MS, StoredFilters};
use broker_state::groups::GROUPS_MAX;
use broker_state::subscriptions::{CREATION, Since};
use broker_state::topics;
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::offset::QueryConsumerOffset;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use protocol::{json, light, name};
use remoting::clock;
use serde::{Deserialize, Serialize};
use tracing::{debug, warn};

use super::assignment::try_route;
use crate::broker::Broker;
use crate::moved::peers;

/// A field of FerroMQ in request 300. It asks for the [`Ages`] of one group, or of all with
/// `ALL`.
pub const AGE_OF: &str = "ageOf";
const ALL: &str = "*";
/// How long a comparison with the other broker groups may take.
const TIMEOUT: Duration = Duration::from_secs(4);
/// After comparisons have failed for this long, a group is assumed to exist, so that it can
/// consume.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after each changed topic. It limits the load when many topics are created.
const PAUSE: Duration = Duration::from_millis(20);
/// The most events in one record.
const RECORDED_AT_ONCE: usize = 10_000;

/// The response to request 300 with [`AGE_OF`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Ages {
    /// For how many milliseconds each group has consumed the topic.
    ages: Option<BTreeMap<String, i64>>,
    /// RocketMQ sends only this list, which includes connected groups without
    /// an offset.
    group_list: BTreeSet<String>,
}

/// The topic under which the moment is kept; `None` if it is not kept. Lite topics count as queues
/// of their parent.
pub fn subject<'t>(group: &str, topic: &'t str) -> Option<&'t str> {
    if name::is_system_group(group) || name::retry_group(topic) == Some(group) {
        return None;
    }
    if light::is_light(topic) {
        light::lite_topic(topic).map(|(parent, _)| parent)
    } else {
        Some(topic)
    }
}

/// Since when the group consumes the topic, as far as this broker knows.
pub fn since(broker: &Broker, group: &str, topic: &str) -> Option<Since> {
    let recorded = || broker.state.subscriptions.since(group, topic);
    // A concurrent request records the moment before the first offset, so the second lookup finds
    // it.
    let of_offsets = || recorded().unwrap_or(Since::ALWAYS);
    recorded().or_else(|| has_offsets(broker, group, topic).then(of_offsets))
}

fn has_offsets(broker: &Broker, group: &str, topic: &str) -> bool {
    let offsets = &broker.state.offsets;
    let is_below =
        |queue: &String| light::lite_topic(queue).is_some_and(|(parent, _)| parent == topic);
    !offsets.of_topic(group, topic).is_empty()
        || broker.state.topics.made(topic).is_some_and(|known| known.is_lite())
            && offsets.topics_of(group).iter().any(is_below)
}

/// Records that the group consumes the topic, unless that is known. Call it before the group gets
/// an offset.
pub fn record_start(broker: &Broker, group: &str, topic: &str) {
    let Some(topic) = subject(group, topic) else { return };
    if broker.state.subscriptions.since(group, topic).is_none() {
        let since = since(broker, group, topic).unwrap_or_else(|| aged(broker, 0, 0));
        record(broker, &[event(group, topic, since)]);
    }
}

/// Like [`record_start`], for a commit that is refused because no pull or heartbeat has created the
/// group here yet. Clients only log that refusal, and continue to consume.
pub(crate) fn record_start_before_creation(broker: &Broker, group: &str, topic: &str) {
    if broker.config.load().auto_create_group
        && name::check_group(group).is_ok()
        && broker.state.topics.made(topic).is_some()
        && broker.state.subscriptions.count_of(topic) < GROUPS_MAX
    {
        record_start(broker, group, topic);
    }
}

/// Records the different filters of a group's members; an empty list if they agree again.
pub(crate) fn record_filters(
    broker: &Broker,
    group: &str,
    topic: &str,
    filters: Vec<(String, String)>,
) {
    record_start(broker, group, topic);
    let stored = StoredFilters { group: group.to_owned(), topic: topic.to_owned(), filters };
    record(broker, &[Event::Filters(Box::new(stored))]);
}

/// Whether members may not have reached this broker since its start.
pub(crate) fn awaits_members(broker: &Broker) -> bool {
    broker.running() < Duration::from_millis(LIVE_MS.unsigned_abs())
}

/// The filters from before this broker's start, while their members may still return.
pub(crate) fn awaited_filters(broker: &Broker, group: &str, topic: &str) -> Vec<(String, String)> {
    if !awaits_members(broker) {
        return Vec::new();
    }
    broker.state.subscriptions.filters(group, topic, broker.started_ms)
}

/// The event that makes a group receive the messages that are stored from now on, in any topic.
pub fn creation(broker: &Broker, group: &str) -> Event {
    event(group, CREATION, aged(broker, 0, 0))
}

pub fn event(group: &str, topic: &str, since: Since) -> Event {
    let group = group.to_owned();
    let topic = topic.to_owned();
    let Since { time_ms, earliest_ms, position } = since;
    Event::Subscribed { group, topic, time_ms, earliest_ms, position }
}

/// The moment `age_ms` before a measurement that was made within the last `took_ms`.
fn aged(broker: &Broker, age_ms: i64, took_ms: i64) -> Since {
    let time_ms = clock::now_ms().saturating_sub(age_ms.max(0)).max(0);
    let earliest_ms = (time_ms - took_ms).max(0);
    Since { time_ms, earliest_ms, position: broker.store.appended_position() }
}

/// Consumers must not fail because the log takes no records. If the record is lost, the group
/// counts as preceding every message, so it skips none.
fn record(broker: &Broker, events: &[Event]) {
    if broker.follows || broker.record(events).is_err() {
        for event in events {
            broker.state.apply(event, clock::now_ms());
        }
    }
}

/// The answer to another broker group.
pub fn ages(broker: &Broker, topic: &str, wanted: &str, sight: &auth::Sight) -> Ages {
    let mut groups = vec![wanted.to_owned()];
    if wanted == ALL {
        groups = broker.state.subscriptions.groups_of(topic);
        groups.extend(broker.state.offsets.groups_of(topic));
    }
    groups.retain(|group| sight.group(group));

    let now_ms = clock::now_ms();
    let with_age = |group: String| {
        let age_ms = match since(broker, &group, subject(&group, topic)?)?.time_ms {
            0 => i64::MAX,
            time_ms => now_ms - time_ms,
        };
        Some((group, age_ms))
    };
    Ages { ages: Some(groups.into_iter().filter_map(with_age).collect()), ..Ages::default() }
}

/// Like [`since`], for the whole cluster. Fails while another broker group of the topic does not
/// answer.
pub(crate) async fn in_cluster(
    broker: &Broker,
    group: &str,
    topic: &str,
) -> Result<Option<Since>, Refusal> {
    let table = &broker.state.subscriptions;
    if table.is_compared(group, topic) {
        return Ok(since(broker, group, topic));
    }

    let compared = tokio::time::timeout(TIMEOUT, compare(broker, topic, group)).await;
    match compared.unwrap_or_else(|_| Err(unknown("the request timed out"))) {
        Ok(()) => {
            table.set_compared(group, topic);
            Ok(since(broker, group, topic))
        }
        Err(error) if has_failed_for_long(broker) => {
            warn!(
                group, topic, %error,
                "the group starts at the first message, so that it skips none"
            );
            Ok(Some(Since::ALWAYS))
        }
        Err(error) => Err(error),
    }
}

fn has_failed_for_long(broker: &Broker) -> bool {
    let now = broker.running();
    let mut failures = broker.failed_comparisons.lock();
    let ongoing =
        failures.take().filter(|period| now.saturating_sub(period.end) < 2 * FAILURE_TIMEOUT);
    let first = ongoing.map_or(now, |period| period.start);
    *failures = Some(first..now);
    now.saturating_sub(first) >= FAILURE_TIMEOUT
}

fn unknown(why: impl std::fmt::Display) -> Refusal {
    let remark = format!(
        "cannot ask the other broker groups whether the consumer group is new: {why}; try again"
    );
    Refusal::new(ReplyCode::ServiceNotAvailable, remark)
}

/// Records the earlier moments that the other broker groups of the topic know for `wanted`.
async fn compare(broker: &Broker, topic: &str, wanted: &str) -> Result<(), Refusal> {
    let config = broker.config.load_full();
    let route = try_route(broker, &config.nameservers, topic).await.map_err(unknown)?;
    let others =
        route.into_iter().flat_map(|route| route.broker_datas).map(|data| data.broker_name);

    let mut outcome = Ok(());
    for other in others.filter(|other| *other != config.name).collect::<Vec<_>>() {
        let asked = broker.running();
        match ask(broker, &other, topic, wanted).await {
            Ok(ages) => merge_peer_starts(broker, topic, &ages, asked),
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

/// Records the starts that another broker group has reported, where they are earlier than those
/// known here.
fn merge_peer_starts(broker: &Broker, topic: &str, ages: &BTreeMap<String, i64>, asked: Duration) {
    let earlier = ages.iter().filter_map(|(group, age_ms)| {
        let took_ms = broker.running().saturating_sub(asked).as_millis() as i64 + 1;
        let told = aged(broker, *age_ms, took_ms);
        let is_earlier =
            since(broker, group, topic).is_none_or(|known| told.time_ms < known.time_ms);
        (is_earlier && name::check_group(group).is_ok()).then(|| event(group, topic, told))
    });

    let events: Vec<_> = earlier.collect();
    if broker.state.topics.made(topic).is_some() {
        for events in events.chunks(RECORDED_AT_ONCE) {
            record(broker, events);
        }
    }
}

async fn ask(
    broker: &Broker,
    other: &str,
    topic: &str,
    wanted: &str,
) -> Result<BTreeMap<String, i64>, Refusal> {
    let code = RequestCode::QueryTopicConsumeByWho.to_wire();
    let mut request = Command::request(code, &protocol::header::Empty {});
    request.fields = Fields::default().with("topic", topic).with(AGE_OF, wanted);
    let reply = call(broker, other, request).await?;

    if reply.code == ReplyCode::NoPermission.to_wire() {
        // Waiting would not help, and every new group would receive all stored messages.
        if wanted != ALL {
            warn!(
                group = wanted,
                topic,
                broker = other,
                "another broker group refuses to tell whether a consumer group is new, so the \
                 group may skip messages here; set innerClientAuthenticationCredentials"
            );
        }
        return Ok(BTreeMap::new());
    }

    let reply = remoting::pool::successful(reply).map_err(unknown)?;
    let Ages { ages, group_list } = json::read(&reply.body).map_err(unknown)?;
    if ages.is_some() || !group_list.contains(wanted) {
        return Ok(ages.unwrap_or_default());
    }

    // This broker sent no ages, so ask whether the group has an offset there.
    let query = QueryConsumerOffset {
        consumer_group: wanted.to_owned(),
        topic: topic.to_owned(),
        queue_id: 0,
        set_zero_if_not_found: Some(false),
    };
    let reply =
        call(broker, other, Command::request(RequestCode::QueryConsumerOffset.to_wire(), &query))
            .await?;
    let has_offset = reply.code == ReplyCode::Success.to_wire();
    Ok(has_offset.then(|| (wanted.to_owned(), i64::MAX)).into_iter().collect())
}

async fn call(
    broker: &Broker,
    other: &str,
    request: Command<'static>,
) -> Result<Command<'static>, Refusal> {
    let reply = peers::call(broker, other, request).await;
    reply.map_err(|_| unknown(format_args!("{other} is not reachable")))
}

/// Fetches the moments of all groups for each topic that is created or changed, until the role of
/// this master ends. The other broker groups may be down when a consumer first comes here.
pub async fn run(broker: Arc<Broker>) {
    let mut changes = broker.state.topic_changes.subscribe();
    let mut generation = broker.state.topics.generation();
    let follow = async {
        while changes.changed().await.is_ok() {
            let news = broker.state.topics.news(Some(generation));
            generation = news.generation;
            for topic in news.topics.unwrap_or_default() {
                if !is_shared(&broker, &topic) {
                    continue;
                }
                if let Err(error) = compare(&broker, &topic, ALL).await {
                    debug!(topic = &*topic, %error, "cannot fetch the consumer groups of a topic");
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    };
    broker.shutdown.run_until_cancelled(follow).await;
}

fn is_shared(broker: &Broker, topic: &str) -> bool {
    broker.state.topics.made(topic).is_some()
        && !topic.starts_with(name::RETRY_PREFIX)
        && !topics::is_system(&broker.config.load(), topic)
}
