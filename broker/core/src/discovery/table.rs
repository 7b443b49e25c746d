//! The observations of a master, with their limits and the rules for when they are written. It has no I/O and no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use protocol::body::catalog::{
    EXPIRY_MS, Observed, ProducerKind, SHAPE_BYTES_MAX, Sampled, Sent, Subscribed, TYPES_MAX,
};

use super::tally::{Counts, NAME_BYTES_MAX, Producer};

/// Limit (Discovery): Producers of a topic on one broker. The rest is counted as `other`.
const PRODUCERS_MAX: usize = 100;
/// Limit (Discovery): Filter of a group. A longer one is shown as unknown.
const FILTER_BYTES_MAX: usize = 1024;
/// Limit (Discovery): Estimated memory for the observations of one topic on a broker. Types and
/// producers, subscriptions, and shapes each have this limit.
const TOPIC_BYTES_MAX: usize = 1 << 20;
/// The estimated memory for the producers, the subscriptions and the shapes of all topics.
const BYTES_MAX: [usize; 3] = [6 << 20, 16 << 20, 16 << 20];
/// The positions of the three budgets.
const SENT: usize = 0;
const GROUPS: usize = 1;
const SHAPES: usize = 2;
const ROW_BYTES: usize = 220;
/// A row whose counts have changed is written again after this time.
const REWRITE_MS: i64 = 3_600_000;
/// Members with different filters must not cause a write in every period.
const FILTER_REWRITE_MS: i64 = 600_000;
const MINUTE_MS: i64 = 60_000;

#[derive(Debug, Default)]
pub struct Table {
    topics: BTreeMap<String, Topic>,
    bytes: [usize; 3],
    has_deletions: bool,
    has_traffic: bool,
}

#[derive(Debug, Default)]
struct Topic {
    types: BTreeMap<String, Vec<Row<Counted>>>,
    other: Option<Row<Counted>>,
    producers: BTreeSet<(ProducerKind, String)>,
    groups: BTreeMap<String, Row<Subscribed>>,
    shapes: BTreeMap<String, Row<Sampled>>,
    bytes: [usize; 3],
}

#[derive(Debug)]
struct Row<T> {
    value: T,
    /// The `last_ms` of the value in the log; `None` if the value must be written.
    written_ms: Option<i64>,
    has_new_filter: bool,
}

#[derive(Debug)]
struct Counted {
    kind: ProducerKind,
    producer: Box<str>,
    counts: Counts,
    /// The messages in the minute of `counts.last_ms`, and in the minute before.
    recent: [u64; 2],
}

impl<T> Row<T> {
    fn new(value: T, written_ms: Option<i64>) -> Self {
        Self { value, written_ms, has_new_filter: false }
    }

    /// Whether the row must be written because it is new or has advanced by `after_ms`. If so, it counts as written.
    fn take_due(&mut self, last_ms: i64, after_ms: i64) -> bool {
        let is_due = self.written_ms.is_none_or(|it| last_ms.saturating_sub(it) >= after_ms);
        if is_due {
            (self.written_ms, self.has_new_filter) = (Some(last_ms), false);
        }
        is_due
    }
}

impl Counted {
    fn new(kind: ProducerKind, producer: &str, first_ms: i64) -> Row<Self> {
        let counts = Counts { first_ms, ..Counts::default() };
        Row::new(Self { kind, producer: producer.into(), counts, recent: [0; 2] }, None)
    }

    fn recent_at(&self, now_ms: i64) -> [u64; 2] {
        match now_ms / MINUTE_MS - self.counts.last_ms / MINUTE_MS {
            ..=0 => self.recent,
            1 => [0, self.recent[0]],
            _ => [0; 2],
        }
    }

    fn add(&mut self, new: Counts) {
        self.recent = self.recent_at(new.last_ms);
        self.recent[0] += new.messages;
        let old = self.counts;
        self.counts = Counts {
            messages: old.messages.saturating_add(new.messages),
            bytes: old.bytes.saturating_add(new.bytes),
            first_ms: old.first_ms.min(new.first_ms),
            ..if new.last_ms >= old.last_ms { new } else { old }
        };
    }

    fn sent(&self, type_name: Option<&String>, now_ms: i64) -> Sent {
        let Counts { messages, bytes, queue_id, first_ms, last_ms } = self.counts;
        let [current, previous] = self.recent_at(now_ms).map(|it| it as f64);
        let rest = 1.0 - (now_ms % MINUTE_MS) as f64 / MINUTE_MS as f64;
        Sent {
            type_name: type_name.cloned(),
            kind: self.kind,
            producer: self.producer.to_string(),
            first_ms,
            last_ms,
            messages,
            bytes,
            queue_id,
            per_second: (current + previous * rest) / 60.0,
        }
    }
}

/// A name that can be recorded.
fn text(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    (text.len() <= NAME_BYTES_MAX && !text.contains(char::is_control)).then_some(text)
}

fn entry<'t>(topics: &'t mut BTreeMap<String, Topic>, name: &str) -> &'t mut Topic {
    if !topics.contains_key(name) {
        topics.insert(name.to_owned(), Topic::default());
    }
    topics.get_mut(name).expect("the topic was just inserted")
}

/// Changes the size of a row in the budget `part` of a topic and of the table, if both have room.
fn resize(
    topic: &mut [usize; 3],
    all: &mut [usize; 3],
    part: usize,
    old: usize,
    new: usize,
) -> bool {
    let [of_topic, of_all] = [topic[part], all[part]].map(|it| it.saturating_sub(old) + new);
    let fits = new <= old || of_topic <= TOPIC_BYTES_MAX && of_all <= BYTES_MAX[part];
    if fits {
        (topic[part], all[part]) = (of_topic, of_all);
    }
    fits
}

impl Topic {
    /// The row of a type and a producer, or the row for "other" if a limit is reached.
    fn row(
        &mut self,
        name: Option<&str>,
        Producer(kind, producer): Producer<'_>,
        first_ms: i64,
        all: &mut [usize; 3],
    ) -> &mut Row<Counted> {
        let name = name.filter(|it| self.types.len() < TYPES_MAX || self.types.contains_key(*it));
        let named = text(producer).filter(|_| name.is_some()).map(|it| (kind, it.to_owned()));
        let named =
            named.filter(|it| self.producers.len() < PRODUCERS_MAX || self.producers.contains(it));
        let (kind, producer) = named.unwrap_or((ProducerKind::Other, String::new()));
        if let Some(name) = name {
            let is_same =
                |it: &Row<Counted>| it.value.kind == kind && *it.value.producer == *producer;
            let mut at = self.types.get(name).and_then(|rows| rows.iter().position(is_same));
            let bytes = ROW_BYTES + name.len() + producer.len();
            if at.is_none() && resize(&mut self.bytes, all, SENT, 0, bytes) {
                let rows = self.types.entry(name.to_owned()).or_default();
                at = Some(rows.len());
                rows.reserve_exact(1);
                rows.push(Counted::new(kind, &producer, first_ms));
                self.producers.insert((kind, producer));
            }
            if let Some(at) = at {
                return &mut self.types.get_mut(name).expect("the type has a row")[at];
            }
        }
        self.other.get_or_insert_with(|| Counted::new(ProducerKind::Other, "", first_ms))
    }

    fn measure(&mut self) {
        let rows = || {
            self.types.iter().flat_map(|(name, rows)| rows.iter().map(move |it| (name, &it.value)))
        };
        let sent = rows().map(|(name, it)| ROW_BYTES + name.len() + it.producer.len()).sum();
        self.producers = rows().map(|(_, it)| (it.kind, it.producer.to_string())).collect();
        let groups = self.groups.values().map(|it| subscription_bytes(&it.value)).sum();
        let shapes = self.shapes.values().map(|it| shape_bytes(&it.value)).sum();
        self.bytes = [sent, groups, shapes];
    }

    fn rows(&self) -> usize {
        let sent: usize = self.types.values().map(Vec::len).sum();
        sent + usize::from(self.other.is_some()) + self.groups.len() + self.shapes.len()
    }
}

fn subscription_bytes(subscribed: &Subscribed) -> usize {
    ROW_BYTES + subscribed.group.len() + subscribed.filter.as_ref().map_or(0, String::len)
}

fn shape_bytes(sampled: &Sampled) -> usize {
    ROW_BYTES + sampled.type_name.len() + sampled.shape.len()
}

impl Table {
    pub(super) fn count(
        &mut self,
        topic: &[u8],
        name: &[u8],
        producer: Producer<'_>,
        counts: Counts,
    ) {
        let Some(topic) = text(topic) else { return };
        let topic = entry(&mut self.topics, topic);
        topic.row(text(name), producer, counts.first_ms, &mut self.bytes).value.add(counts);
        self.has_traffic = true;
    }

    /// Records a subscription, unless a newer one of the group is known.
    pub(super) fn subscribe(&mut self, topic: &str, mut new: Subscribed) {
        new.filter.take_if(|it| it.len() > FILTER_BYTES_MAX || it.contains(|c: char| c < '\t'));
        let topic = entry(&mut self.topics, topic);
        match topic.groups.get_mut(&new.group) {
            Some(row) if row.value.last_ms >= new.last_ms => {}
            Some(row) => {
                let old = subscription_bytes(&row.value);
                if !resize(&mut topic.bytes, &mut self.bytes, GROUPS, old, subscription_bytes(&new))
                {
                    new.filter = None;
                    resize(
                        &mut topic.bytes,
                        &mut self.bytes,
                        GROUPS,
                        old,
                        subscription_bytes(&new),
                    );
                }
                row.has_new_filter |= row.value.filter != new.filter;
                row.value = new;
            }
            None if resize(
                &mut topic.bytes,
                &mut self.bytes,
                GROUPS,
                0,
                subscription_bytes(&new),
            ) =>
            {
                topic.groups.insert(new.group.clone(), Row::new(new, None));
            }
            None => {}
        }
    }

    /// Replaces the shape of a type. Returns false if it exceeds a limit.
    pub fn set_shape(&mut self, topic: &str, new: Sampled) -> bool {
        let topic = entry(&mut self.topics, topic);
        let old = topic.shapes.get(&new.type_name);
        let old_bytes = old.map_or(0, |it| shape_bytes(&it.value));
        let written_ms =
            old.filter(|it| it.value.digest == new.digest).and_then(|it| it.written_ms);
        let fits = new.shape.len() <= SHAPE_BYTES_MAX
            && text(new.type_name.as_bytes()).is_some()
            && resize(&mut topic.bytes, &mut self.bytes, SHAPES, old_bytes, shape_bytes(&new));
        if fits {
            topic.shapes.insert(new.type_name.clone(), Row::new(new, written_ms));
        }
        fits
    }

    /// Adds stored rows, which are given from the newest to the oldest.
    pub(super) fn restore(&mut self, stored: Vec<Observed>) {
        let mut known = BTreeSet::new();
        for Observed { topic: name, sent, subscribed, sampled } in stored {
            let topic = entry(&mut self.topics, &name);
            for it in sent {
                if known.insert((name.clone(), it.type_name.clone(), it.kind, it.producer.clone()))
                {
                    let Sent { messages, bytes, queue_id, first_ms, last_ms, .. } = it;
                    let producer = Producer(it.kind, it.producer.as_bytes());
                    let row =
                        topic.row(it.type_name.as_deref(), producer, first_ms, &mut self.bytes);
                    row.value.add(Counts { messages, bytes, queue_id, first_ms, last_ms });
                    (row.value.recent, row.written_ms) = ([0; 2], Some(last_ms));
                }
            }
            for it in subscribed {
                let written_ms = Some(it.last_ms);
                topic.groups.entry(it.group.clone()).or_insert_with(|| Row::new(it, written_ms));
            }
            for it in sampled {
                let written_ms = Some(it.last_ms);
                topic
                    .shapes
                    .entry(it.type_name.clone())
                    .or_insert_with(|| Row::new(it, written_ms));
            }
        }
        self.topics.values_mut().for_each(Topic::measure);
        self.sum_bytes();
    }

    fn sum_bytes(&mut self) {
        self.bytes =
            [SENT, GROUPS, SHAPES].map(|part| self.topics.values().map(|it| it.bytes[part]).sum());
    }

    /// Removes expired rows, and those of deleted topics and groups.
    pub(super) fn prune(
        &mut self,
        now_ms: i64,
        is_topic: impl Fn(&str) -> bool,
        is_group: impl Fn(&str) -> bool,
    ) {
        let is_current = |last_ms: i64| now_ms.saturating_sub(last_ms) < EXPIRY_MS;
        let has_deletions = &mut self.has_deletions;
        self.topics.retain(|name, topic| {
            if !is_topic(name) {
                // A stored row would otherwise return with a new topic of the same name.
                let mut sent = topic.types.values().flatten().chain(&topic.other);
                *has_deletions |= sent.any(|it| it.written_ms.is_some())
                    || topic.groups.values().any(|it| it.written_ms.is_some());
                return false;
            }
            let before = topic.rows();
            topic.types.retain(|_, rows| {
                rows.retain(|it| is_current(it.value.counts.last_ms));
                !rows.is_empty()
            });
            topic.other.take_if(|it| !is_current(it.value.counts.last_ms));
            topic.shapes.retain(|_, it| is_current(it.value.last_ms));
            topic.groups.retain(|group, it| {
                let exists = is_group(group);
                *has_deletions |= !exists && it.written_ms.is_some();
                exists && (it.value.last_ms == 0 || is_current(it.value.last_ms))
            });
            let after = topic.rows();
            if after != before {
                topic.measure();
            }
            after > 0
        });
        self.sum_bytes();
    }

    pub(super) fn rows(&self) -> usize {
        self.topics.values().map(Topic::rows).sum()
    }

    pub(super) fn take_deletions(&mut self) -> bool {
        std::mem::take(&mut self.has_deletions)
    }

    /// The rows to write: all of them for a snapshot, and all with new counts if the broker stops.
    pub(super) fn take_due(&mut self, is_full: bool, is_last: bool) -> Vec<Observed> {
        let after = |usual_ms: i64| if is_full { i64::MIN } else { usual_ms };
        let counts_ms = after(if is_last { 1 } else { REWRITE_MS });
        // Connected consumers alone do not make a broker write.
        let members_ms = if std::mem::take(&mut self.has_traffic) { REWRITE_MS } else { i64::MAX };
        let mut due = Vec::new();
        for (name, topic) in &mut self.topics {
            let mut rows = Observed::default();
            let typed = topic
                .types
                .iter_mut()
                .flat_map(|(name, rows)| rows.iter_mut().map(move |it| (Some(name), it)));
            for (name, row) in typed.chain(topic.other.iter_mut().map(|it| (None, it))) {
                if row.take_due(row.value.counts.last_ms, counts_ms) {
                    rows.sent.push(Sent { per_second: 0.0, ..row.value.sent(name, 0) });
                }
            }
            for row in topic.groups.values_mut() {
                let filter_ms = if is_last { 0 } else { FILTER_REWRITE_MS };
                let after_ms = after(if row.has_new_filter { filter_ms } else { members_ms });
                if row.take_due(row.value.last_ms, after_ms) {
                    rows.subscribed.push(row.value.clone());
                }
            }
            for row in topic.shapes.values_mut() {
                if row.take_due(row.value.last_ms, counts_ms) {
                    rows.sampled.push(row.value.clone());
                }
            }
            if rows != Observed::default() {
                due.push(Observed { topic: name.clone(), ..rows });
            }
        }
        due
    }

    /// The topics after a name, up to about `bytes_max`, and whether more follow.
    pub fn page(&self, after: &str, bytes_max: usize, now_ms: i64) -> (Vec<Observed>, bool) {
        let mut page = Vec::new();
        let mut bytes = 0;
        for (name, topic) in self.topics.range::<str, _>((Bound::Excluded(after), Bound::Unbounded))
        {
            if bytes > bytes_max {
                return (page, true);
            }
            bytes += ROW_BYTES * 2 + topic.bytes.iter().sum::<usize>();
            let typed = topic
                .types
                .iter()
                .flat_map(|(name, rows)| rows.iter().map(move |it| (Some(name), it)));
            let rows = typed.chain(topic.other.iter().map(|it| (None, it)));
            page.push(Observed {
                topic: name.clone(),
                sent: rows.map(|(name, it)| it.value.sent(name, now_ms)).collect(),
                subscribed: topic.groups.values().map(|it| it.value.clone()).collect(),
                sampled: topic.shapes.values().map(|it| it.value.clone()).collect(),
            });
        }
        (page, false)
    }
}
