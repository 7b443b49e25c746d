//! Counts the state at the source that a mirror cannot carry over: positions that it cannot
//! translate, and delayed messages that it does not hold.

use std::collections::{BTreeMap, BTreeSet};

use admin::text::counted;
use backend::Failed;
use protocol::attributes::{self, RECORD_DELIVERIES};
use protocol::body::{ConsumerOffsetFile, TimerList};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::timer::ListTimers;
use protocol::request::RequestCode;
use protocol::{dedup, light};
use remoting::pool::successful;

use super::consumers::Broadcasting;
use super::notes::Count;
use super::round::{Round, concurrently};
use super::{catalog, consumers};
use crate::context::Context;
use crate::site::{self, TIMEOUT, unless_denied};
use crate::wording::list;

/// The delayed messages of one broker are counted in this many pages of this size at most.
const TIMER_PAGES: (usize, i32) = (16, 1000);
/// The number of topics that a broker is asked about singly.
const TIMER_TOPICS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Found {
    /// One sentence for each group or kind of message that a switch leaves behind.
    pub(super) warnings: Vec<String>,
    /// The groups without a known offset at the source. Nothing else shows a broadcasting consumer
    /// that is stopped.
    idle: Vec<String>,
}

impl Found {
    /// Names the idle groups, except those whose offsets the mirror has found since.
    pub(super) async fn without_offsets(&mut self, context: &Context) -> Option<String> {
        if !self.idle.is_empty() {
            let statuses = super::statuses::status(context).await.unwrap_or_default().into_iter();
            let known: BTreeSet<_> =
                statuses.filter(|it| it.is_notable()).map(|it| it.group).collect();
            self.idle.retain(|group| !known.contains(group));
        }
        (!self.idle.is_empty()).then(|| {
            format!(
                "The groups {} have no offsets at the source. If they have broadcasting \
                 consumers, delete the offset files of these and choose their start at the target, \
                 or they miss or repeat messages.",
                list(&self.idle)
            )
        })
    }
}

pub(super) async fn warnings(round: &Round<'_>) -> Result<Found, Failed> {
    let context = round.context;
    let links = round.topics.values().flat_map(|it| &it.links);
    let names: BTreeSet<_> = links.map(|it| context.source.current_broker(&it.source)).collect();
    let brokers: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    let mut warnings = Vec::from_iter(delayed(round, &brokers).await?);
    let mut with_offsets = BTreeSet::new();
    let mut idle = Vec::new();
    let mut hidden = Vec::new();
    warnings.extend(light_queues(context, &brokers, &mut with_offsets).await?);
    let catalog = catalog::of_source(context, &brokers).await?;
    let (broadcasting, groups): (Vec<_>, Vec<_>) =
        catalog.names(context).into_iter().partition(|group| catalog.broadcasts(group));
    warnings.extend(Box::pin(of_settings(round, broadcasting)).await);
    let asks: Vec<_> =
        groups.iter().map(|it| consumers::broadcasting(context, &brokers, it)).collect();
    for (group, outcome) in groups.iter().zip(concurrently(asks).await) {
        let (count, topics) = match outcome? {
            Broadcasting::Consumers(count, topics) => (count, topics),
            outcome => {
                hidden.extend(matches!(outcome, Broadcasting::Hidden).then(|| group.clone()));
                idle.extend((!with_offsets.contains(group)).then(|| group.clone()));
                continue;
            }
        };
        warnings.push(format!(
            "The group `{group}` has {} of `{}`, whose own offsets are not translated. Delete \
             their offset files and choose their start at the target, or they miss or repeat \
             messages.",
            counted(count, "broadcasting consumer"),
            topics.join("`, `")
        ));
    }
    warnings.extend((!hidden.is_empty()).then(|| {
        format!(
            "The source does not show the consumers of the groups {}. Messages that they still \
             consume there are repeated at the target.",
            list(&hidden)
        )
    }));
    Ok(Found { warnings, idle })
}

/// Describes the state that belongs to settings of groups and topics. The settings themselves are copied.
async fn of_settings(round: &Round<'_>, broadcasting: Vec<String>) -> Vec<String> {
    let mut deduplicated = Vec::new();
    let mut recorded = Vec::new();
    for topic in round.topics.values() {
        // The target has the attributes of the source's topic, and shows them more often.
        let (Some(link), Ok(target)) = (topic.links.first(), round.context.target.backend()) else {
            continue;
        };
        let Ok(Some(config)) = target.topic(&link.target.topic).await else { continue };
        deduplicated.extend(dedup::has_window(&config.attributes).then(|| topic.name.clone()));
        recorded.extend(
            attributes::is_true(&config.attributes, RECORD_DELIVERIES).then(|| topic.name.clone()),
        );
    }

    let listed = |names: Vec<String>| (!names.is_empty()).then(|| list(&names));
    let sentences = [
        listed(broadcasting).map(|groups| {
            format!(
                "The positions of the instances of the broadcasting groups {groups} stay at the \
                 source. Each instance gets the messages that follow its first connection to the \
                 target."
            )
        }),
        listed(deduplicated).map(|topics| {
            format!(
                "The deduplication windows of {topics} begin empty at the target, so a send that \
                 is repeated across the switch is stored twice."
            )
        }),
        listed(recorded)
            .map(|topics| format!("The recorded deliveries of {topics} stay at the source.")),
    ];
    sentences.into_iter().flatten().collect()
}

/// Describes the positions in light queues, and adds the groups that have any offset to
/// `with_offsets`.
async fn light_queues(
    context: &Context,
    brokers: &BTreeSet<&str>,
    with_offsets: &mut BTreeSet<String>,
) -> Result<Vec<String>, Failed> {
    let site = &context.source;
    let definition = context.definition();
    // The number of queues of each group, and the sum of its offsets.
    let mut groups = BTreeMap::<String, (i64, i64)>::new();
    for broker in brokers {
        let command = Command::request(RequestCode::GetAllConsumerOffset.to_wire(), &Empty {});
        let reply = unless_denied(site.call(broker, command, TIMEOUT).await.and_then(successful))?;
        let Some(reply) = reply else { continue };
        for (key, offsets) in site::read::<ConsumerOffsetFile>(&reply)?.offset_table {
            let Some((queue, group)) = key.rsplit_once('@') else { continue };
            with_offsets.extend(site.short_name(group));
            if !light::is_light(queue) {
                continue;
            }
            // A light queue does not name its topics, so it may belong to a mirrored one.
            let is_mirrored = light::lite_topic(queue).is_none_or(|(parent, _)| {
                site.short_name(parent).is_some_and(|it| definition.has_topic(&it))
            });
            let group = site.short_name(group).filter(|it| is_mirrored && definition.has_group(it));
            if let Some(group) = group {
                let (queues, consumed) = groups.entry(group).or_default();
                (*queues, *consumed) = (*queues + 1, *consumed + offsets.values().sum::<i64>());
            }
        }
    }
    let describe = |(group, (queues, consumed))| {
        format!(
            "The group `{group}` has {} in lite topics or light queues, which a mirror does not \
             translate. At the target it starts as a new group, and can repeat {} or miss unread \
             ones.",
            counted(queues, "position"),
            counted(consumed, "consumed message")
        )
    };
    Ok(groups.into_iter().map(describe).collect())
}

async fn delayed(round: &Round<'_>, brokers: &BTreeSet<&str>) -> Result<Option<String>, Failed> {
    let context = round.context;
    if context.definition().delayed {
        return Ok(None);
    }
    let mut by_topic = BTreeMap::new();
    let mut is_exact = true;
    for broker in brokers {
        if let Some(is_whole) = count_timers(context, broker, None, &mut by_topic).await? {
            is_exact &= is_whole;
            continue;
        }
        // The user may have access only to the mirrored topics.
        let mut topics = Vec::new();
        for topic in round.topics.values() {
            if context.definition().has_topic(&topic.name)
                && let Some(link) = topic.links.iter().find(|it| it.source.broker == *broker)
            {
                topics.push(link.source.topic.clone());
            }
        }
        is_exact &= topics.len() <= TIMER_TOPICS_MAX;
        topics.truncate(TIMER_TOPICS_MAX);
        for topic in topics {
            is_exact &=
                count_timers(context, broker, Some(topic), &mut by_topic).await? == Some(true);
        }
    }
    let mut count = Count::default();
    by_topic.iter().for_each(|(topic, messages)| count.add(topic, *messages));
    let amount = match (count.text(), is_exact) {
        (None, true) => return Ok(None),
        (Some(text), true) => text,
        (Some(text), false) => format!("at least {text}"),
        (None, false) => "the source does not show their number".to_owned(),
    };
    Ok(Some(format!(
        "With `delayed: false`, the waiting delayed messages stay at the source: {amount}."
    )))
}

/// Adds the delayed messages of mirrored topics on one broker. Returns whether it has seen all, or
/// `None` after a refusal.
async fn count_timers(
    context: &Context,
    broker: &str,
    topic: Option<String>,
    by_topic: &mut BTreeMap<String, i64>,
) -> Result<Option<bool>, Failed> {
    let site = &context.source;
    let (from_ms, until_ms, after, key) = Default::default();
    let mut request = ListTimers { topic, from_ms, until_ms, max_num: TIMER_PAGES.1, after, key };
    for _ in 0..TIMER_PAGES.0 {
        let Some((page, reply)) = unless_denied(site.ask(broker, &request).await)? else {
            return Ok(None);
        };
        for timer in site::read::<TimerList>(&reply)?.timers {
            let name = site.short_name(&timer.topic);
            if let Some(name) = name.filter(|it| context.definition().has_topic(it)) {
                *by_topic.entry(name).or_default() += 1;
            }
        }
        request.after = page.after;
        if request.after.is_none() {
            return Ok(Some(true));
        }
    }
    Ok(Some(false))
}
