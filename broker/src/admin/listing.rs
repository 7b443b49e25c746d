//! Lists topics and groups, whole or in pages. [`protocol::paging`] describes the two ways to page.

use std::sync::Arc;

use auth::Sight;
use broker_core::access::permit::sight;
use broker_core::answer::{Context, Outcome, done, reply};
use broker_core::broker::Broker;
use broker_state::error::failed;
use broker_state::names::{Names, Start};
use protocol::attributes::KAFKA_NAME;
use protocol::body::{
    DataVersion, SubscriptionGroupConfig, SubscriptionGroupWrapper,
    TopicConfigAndMappingSerializeWrapper, TopicConfigSerializeWrapper,
};
use protocol::fields::Sink as _;
use protocol::frame::{Command, FRAME_BYTES_MAX};
use protocol::header::group::GetAllSubscriptionGroup;
use protocol::header::topic::GetAllTopicConfig;
use protocol::json::{self, Dialect};
use protocol::paging::{self, PAGE_ENTRIES, Table};
use serde::Serialize;

use crate::visible;

/// The body of a page leaves room for the header of its frame.
const PAGE_BYTES_MAX: usize = FRAME_BYTES_MAX - 64 * 1024;
/// No topic or group is shorter in JSON.
const ENTRY_BYTES_MIN: usize = 100;

/// The paging fields of RocketMQ.
struct Numbered {
    first: Option<i32>,
    size: Option<i32>,
    version: Option<String>,
}

/// The state of the table that is listed.
#[derive(Clone, Copy)]
struct Source<'a> {
    names: &'a Names,
    total: usize,
    version: DataVersion,
    total_field: &'static str,
}

/// Code 21.
pub fn topics(context: &Context<'_>) -> Outcome {
    let GetAllTopicConfig { topic_seq, data_version, max_topic_num } = context.header()?;
    let request = Numbered { first: topic_seq, size: max_topic_num, version: data_version };
    let topics = &context.broker.state.topics;
    let version = topics.version();
    let total_field = TopicConfigSerializeWrapper::TOTAL;
    let source = Source { names: &topics.names, total: topics.len(), version, total_field };
    list(context, &request, &source, Sight::topic, |names| {
        let found = names.iter().filter_map(|name| topics.made(name));
        let mapped = found.clone().filter_map(|it| it.mapping.as_deref().cloned());
        TopicConfigAndMappingSerializeWrapper {
            topic_queue_mapping_detail_map: mapped.map(|it| (it.topic.clone(), it)).collect(),
            data_version: version,
            topic_config_table: found.map(|it| (it.name.to_string(), it.config.clone())).collect(),
            ..Default::default()
        }
    })
}

/// Code 201. With the field `kafka.name`, each group of a Kafka client is listed with that attribute.
pub fn groups(context: &Context<'_>) -> Outcome {
    let GetAllSubscriptionGroup { group_seq, data_version, max_group_num } = context.header()?;
    let request = Numbered { first: group_seq, size: max_group_num, version: data_version };
    let groups = &context.broker.state.groups;
    let version = groups.version();
    let total_field = SubscriptionGroupWrapper::TOTAL;
    let source = Source { names: &groups.names, total: groups.len(), version, total_field };
    let wants_kafka_names = context.request.fields.get(KAFKA_NAME).is_some();
    let config_of = |stored: &SubscriptionGroupConfig| {
        let mut config = stored.clone();
        if wants_kafka_names && let Some(name) = kafka_name(context.broker, &config.group_name) {
            config.attributes.insert(KAFKA_NAME.to_owned(), name);
        }
        config
    };
    let sight = sight(context);
    list(context, &request, &source, Sight::group, |names| {
        let found = names.iter().filter_map(|name| groups.get(name));
        let forbidden = |name: &Arc<str>| {
            let mut by_topic = groups.forbidden_of(name)?;
            by_topic.retain(|topic, _| sight.topic(topic));
            Some((name.to_string(), by_topic))
        };
        SubscriptionGroupWrapper {
            data_version: version,
            forbidden_table: names.iter().filter_map(forbidden).collect(),
            subscription_group_table: found
                .map(|it| (it.group_name.clone(), config_of(&it)))
                .collect(),
        }
    })
}

/// The name that Kafka's clients gave a group. Only the coordinator knows it.
fn kafka_name(broker: &Broker, group: &str) -> Option<String> {
    let table = broker.kafka_groups.lock();
    Some(table.as_ref()?.groups.get(group)?.group.describe(false).name)
}

fn list<B: Serialize>(
    context: &Context<'_>,
    request: &Numbered,
    source: &Source<'_>,
    sees: fn(&Sight, &str) -> bool,
    body_of: impl Fn(&[Arc<str>]) -> B,
) -> Outcome {
    let from = context.request.fields.get(paging::FROM);
    let sight = sight(context);
    let own = Names::default();
    let mut source = *source;
    if !sight.is_complete() {
        // A page that begins at a name needs neither the total nor the names after the next one.
        let count = from.map_or(usize::MAX, |_| request.size().max(1) + 1);
        let is_visible = |name: &str| sees(&sight, name);
        let names = visible::names(source.names, from.unwrap_or_default(), count, &is_visible);
        source = Source { names: &own, total: names.len(), ..source };
        names.into_iter().for_each(|name| own.insert(name));
    }

    let total = source.total;
    let mut head = done();
    head.fields.put(source.total_field, total.to_string().as_bytes());
    if from.is_none() && request.is_whole() {
        if total > FRAME_BYTES_MAX / ENTRY_BYTES_MIN {
            return Err(failed(format!(
                "{total} entries exceed the frame limit of {FRAME_BYTES_MAX} bytes; use a tool that reads them in \
                 pages, such as the current ferromq or mqadmin"
            )));
        }
        return reply(head, &body_of(&source.names.page(Start::Index(0), usize::MAX)));
    }
    let (start, size) = match from {
        Some(name) => (Start::Name(name), request.size().max(1)),
        None => request.page(&source),
    };
    let names = source.names.page(start, size + 1);
    let (count, body) = fitting(names.len().min(size), |count| body_of(&names[..count]));
    if from.is_some() {
        head = with_next(head, names.get(count).map(|name| &**name));
    }
    Ok(head.with_body(body?))
}

/// One page of entries that are sorted by name, or all of them if the request names no page.
pub(crate) fn sorted<'a, B: Serialize>(
    context: &Context<'_>,
    entries: impl Iterator<Item = (&'a str, impl FnOnce() -> Option<B>)>,
) -> Outcome {
    let Some(from) = context.request.fields.get(paging::FROM) else {
        return reply(done(), &entries.filter_map(|(_, entry)| entry()).collect::<Vec<_>>());
    };
    let rest = entries.skip_while(|(name, _)| *name < from);
    let (names, page): (Vec<&str>, Vec<B>) =
        rest.filter_map(|(name, entry)| Some((name, entry()?))).take(PAGE_ENTRIES + 1).unzip();
    let (count, body) = fitting(page.len().min(PAGE_ENTRIES), |count| &page[..count]);
    Ok(with_next(done(), names.get(count).copied()).with_body(body?))
}

/// Adds the start of the next page to a reply; `None` after the last page.
pub(super) fn with_next(mut head: Command<'static>, next: Option<&str>) -> Command<'static> {
    head.fields.put(paging::NEXT, next.unwrap_or_default().as_bytes());
    head
}

/// Encodes a page of `count` entries, and halves it until it fits into a frame. Returns the entries that it has.
fn fitting<B: Serialize>(
    mut count: usize,
    body_of: impl Fn(usize) -> B,
) -> (usize, Result<Vec<u8>, protocol::reply::Refusal>) {
    loop {
        let body = json::write(&body_of(count), Dialect::Fastjson);
        if body.len() <= PAGE_BYTES_MAX {
            return (count, Ok(body));
        }
        if count <= 1 {
            let bytes = body.len();
            return (
                count,
                Err(failed(format!("a single entry of {bytes} bytes exceeds the frame limit"))),
            );
        }
        count /= 2;
    }
}

impl Numbered {
    fn is_whole(&self) -> bool {
        self.first.is_none() && self.size.is_none() && self.version.is_none()
    }

    fn size(&self) -> usize {
        let size = self.size.and_then(|size| usize::try_from(size).ok());
        size.unwrap_or(PAGE_ENTRIES).min(PAGE_ENTRIES)
    }

    /// The start and the size of the page. A client that has seen another version of the table gets the first page.
    fn page(&self, source: &Source<'_>) -> (Start<'static>, usize) {
        let seen = self.version.as_ref().and_then(|text| json::read(text.as_bytes()).ok());
        let first = self.first.filter(|_| seen == Some(source.version));
        let first = first.and_then(|first| usize::try_from(first).ok()).unwrap_or(0);
        // RocketMQ's client stops when one entry is left, so that entry joins the page before it.
        let leaves_one = self.size() == PAGE_ENTRIES && source.total == first + PAGE_ENTRIES + 1;
        (Start::Index(first), self.size() + usize::from(leaves_one))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_large_entries_is_shortened_to_fit_into_a_frame() {
        let entry = "x".repeat(6 << 20);
        let (count, body) = fitting(4, |count| vec![&entry; count]);
        assert_eq!((count, body.unwrap().len()), (2, 2 * entry.len() + 7));
    }
}
