//! The topics of this broker: their configuration, and the location of their queues in the store.

use std::collections::{HashMap, HashSet, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use protocol::attributes::{
    self, MAX_MESSAGE_BYTES, MESSAGE_TYPE, MIN_INSYNC_REPLICAS, RECORD_DELIVERIES,
};
use protocol::body::{DataVersion, LogicQueueMappingItem, TopicConfig, TopicQueueMappingDetail};
use protocol::perm::{self, READ_WRITE};
use protocol::reply::{Refusal, ReplyCode};
use protocol::retention::Retention;
use protocol::{dedup, enforcement, light, name, properties};
use store::{QueueRef, Store};

use crate::config::Config;
use crate::error::failed;
use crate::metrics::traffic::Traffic;
use crate::names::Names;
use crate::segments::{self, Segment};
use crate::stats::{Counter, Stats, kind};

/// Limit (Topics and groups): Queues in one topic.
pub const QUEUES_MAX: i32 = 65_535;
/// Limit (Topics and groups): Topics on one broker. System topics and the retry topic of each group
/// count too.
pub const TOPICS_MAX: usize = 1_000_000;

/// One topic; replaced whole when its configuration changes.
#[derive(Debug)]
pub struct Topic {
    pub name: Arc<str>,
    /// The same as long as the topic is not deleted, however its configuration changes.
    pub life: Arc<()>,
    pub config: TopicConfig,
    /// Messages put, and the bytes of their records.
    pub put: Arc<Counter>,
    pub put_bytes: Arc<Counter>,
    pub traffic: Arc<Traffic>,
    /// Of each key only the last message counts.
    pub is_compacted: bool,
    pub retention: Retention,
    /// `None` if a send has to meet only the conditions of the broker.
    pub send_limits: Option<SendLimits>,
    pub dedup: Option<Box<dedup::Rule>>,
    pub records_deliveries: bool,
    /// See [`protocol::internal::is_configuration`].
    pub is_configuration: bool,
    /// A message's priority is its queue.
    pub by_priority: bool,
    /// Of a static topic: which of its queues this broker holds.
    pub mapping: Option<Arc<TopicQueueMappingDetail>>,
    /// The store's queues, looked up once each.
    queues: Box<[OnceLock<QueueRef>]>,
}

/// The conditions that a topic sets for a send.
#[derive(Clone, Copy, Debug)]
pub struct SendLimits {
    /// The number of replicas that must have a message before it is confirmed.
    pub copies: usize,
    pub body_bytes_max: usize,
}

impl SendLimits {
    fn of(config: &TopicConfig) -> Option<Self> {
        let number = |name| usize::try_from(attributes::number(&config.attributes, name)?).ok();
        let copies = number(MIN_INSYNC_REPLICAS).unwrap_or(1);
        let body_bytes_max = number(MAX_MESSAGE_BYTES);
        (copies > 1 || body_bytes_max.is_some())
            .then(|| Self { copies, body_bytes_max: body_bytes_max.unwrap_or(usize::MAX) })
    }
}

impl Topic {
    fn new(
        config: TopicConfig,
        life: Arc<()>,
        mapping: Option<Arc<TopicQueueMappingDetail>>,
        stats: &Stats,
    ) -> Self {
        let name: Arc<str> = config.topic_name.as_str().into();
        let on_all_brokers = mapping.as_ref().map_or(0, |mapping| mapping.total_queues);
        let count = config.read_queue_nums.max(config.write_queue_nums).max(on_all_brokers);
        let count = count.clamp(0, QUEUES_MAX);
        Self {
            life,
            put: stats.counter(kind::TOPIC_PUT_NUMS, &name),
            put_bytes: stats.counter(kind::TOPIC_PUT_SIZE, &name),
            traffic: stats.traffic(&name),
            is_compacted: config.is_compacted(),
            retention: Retention::of(&config.attributes),
            send_limits: SendLimits::of(&config),
            dedup: dedup::Rule::of(&config.attributes).map(Box::new),
            records_deliveries: attributes::is_true(&config.attributes, RECORD_DELIVERIES),
            is_configuration: protocol::internal::is_configuration(&name),
            by_priority: is(&config, MESSAGE_TYPE, "PRIORITY"),
            mapping,
            queues: std::iter::repeat_with(OnceLock::new).take(count as usize).collect(),
            name,
            config,
        }
    }

    /// The number of replicas that must have a message before it is confirmed, in addition to the rule of the group.
    #[inline]
    pub fn copies(&self) -> usize {
        self.send_limits.map_or(1, |limits| limits.copies)
    }

    pub fn queue_count(&self) -> i32 {
        self.queues.len() as i32
    }

    /// Queues with numbers below this one can be read, unless they are elsewhere.
    pub fn readable_count(&self) -> i32 {
        if self.mapping.is_some() { self.queue_count() } else { self.config.read_queue_nums }
    }

    /// The queues here, of which there are so many: their numbers in the store, and those that tools are told.
    pub fn queues_here(&self, count: i32) -> Vec<(i32, i32)> {
        let Some(mapping) = &self.mapping else {
            return (0..count).map(|queue_id| (queue_id, queue_id)).collect();
        };
        let own = |queue_id: &i32| {
            let last =
                segments::decided(self.segments(*queue_id)).filter(|it| self.is_own(it)).last();
            Some((*queue_id, last?.physical_id))
        };
        mapping.hosted_queues.keys().filter_map(own).collect()
    }

    /// The segments of a queue of a static topic, as far as this broker knows them. Other topics have none.
    pub fn segments(&self, queue_id: i32) -> &[LogicQueueMappingItem] {
        let known = self.mapping.as_ref().and_then(|it| it.hosted_queues.get(&queue_id));
        known.map_or(&[], Vec::as_slice)
    }

    /// Whether this broker stores the segment.
    pub fn is_own(&self, segment: &Segment<'_>) -> bool {
        self.mapping.as_ref().is_some_and(|it| it.bname == segment.broker)
    }

    /// Whether this broker leads a queue that has earlier segments.
    pub fn has_moved_queues(&self) -> bool {
        let mut led = self.mapping.iter().flat_map(|it| it.led_queues());
        led.any(|(queue_id, _)| self.has_moved(queue_id))
    }

    /// Whether a queue has more than one segment.
    pub fn has_moved(&self, queue_id: i32) -> bool {
        self.segments(queue_id).len() > 1
    }

    /// The first offset of a queue, at or after `offset`, that does not belong to another broker.
    pub fn first_own(&self, queue_id: i32, offset: i64) -> i64 {
        let first = |it: &Arc<TopicQueueMappingDetail>| {
            segments::first_on(self.segments(queue_id), &it.bname, offset)
        };
        self.mapping.as_ref().map_or(offset, first)
    }

    /// How many of these offsets of a queue do not belong to another broker.
    pub fn count_own(&self, queue_id: i32, range: &Range<i64>) -> i64 {
        match &self.mapping {
            Some(mapping) => segments::count_on(self.segments(queue_id), &mapping.bname, range),
            None => (range.end - range.start).max(0),
        }
    }

    /// Whether this broker stores a queue or, of a static topic, one of its segments.
    pub fn holds(&self, queue_id: i32) -> bool {
        self.mapping.is_none()
            || segments::decided(self.segments(queue_id)).any(|it| self.is_own(&it))
    }

    /// Whether this broker accepts the sends and keeps the consumer offsets of a queue.
    #[inline]
    pub fn leads(&self, queue_id: i32) -> bool {
        self.mapping.as_ref().is_none_or(|it| it.led_segment(queue_id).is_some())
    }

    /// Refuses a queue of which this broker stores nothing.
    pub fn check_holds(&self, queue_id: i32) -> Result<(), Refusal> {
        if self.holds(queue_id) { Ok(()) } else { Err(self.not_leader(queue_id)) }
    }

    /// Refuses a queue that another broker leads, or that is moving.
    #[inline]
    pub fn check_leads(&self, queue_id: i32) -> Result<(), Refusal> {
        if self.leads(queue_id) { Ok(()) } else { Err(self.not_leader(queue_id)) }
    }

    fn not_leader(&self, queue_id: i32) -> Refusal {
        let place = match self.segments(queue_id).last() {
            None => "is on another broker".to_owned(),
            Some(last) if self.mapping.as_ref().is_some_and(|it| it.bname == last.bname) => {
                format!(
                    "is still moving to this broker (`ferromq topic move {}` completes an interrupted move)",
                    self.name
                )
            }
            Some(last) => format!("has moved to {}", last.bname),
        };
        let remark = format!(
            "queue {queue_id} of static topic {} {place}; get the current route from the nameserver",
            self.name
        );
        Refusal::new(ReplyCode::NotLeaderForQueue, remark)
    }

    /// The queue of a key in a compacted topic.
    #[inline]
    pub fn queue_of_key(&self, key: &[u8]) -> Option<i32> {
        self.queue_for(protocol::kafka::key_hash(&self.config.attributes, key))
    }

    /// The queue for a delayed or transactional message that was sent to `queue_id`. The topic may have changed since
    /// then: if consumers no longer read that queue, the message goes to the first one.
    pub fn queue_for_deferred(&self, queue_id: i32, properties: &[u8]) -> i32 {
        if self.is_compacted
            && let Some(key) = properties::get(properties, properties::name::KEYS)
            && let Some(queue_id) = self.queue_of_key(key)
        {
            return queue_id;
        }
        // With no readable queue at all, reading is only suspended.
        let count = match self.readable_count() {
            0 => self.queue_count(),
            readable => readable,
        };
        if queue_id < count { queue_id } else { 0 }
    }

    /// A queue to write to that a number stands for, so that all have their turns.
    pub fn queue_for(&self, number: u32) -> Option<i32> {
        let Some(mapping) = &self.mapping else {
            let queues = u32::try_from(self.config.write_queue_nums).ok()?;
            return number.checked_rem(queues).map(u32::cast_signed);
        };
        let turn = (number as usize).checked_rem(mapping.led_queues().count())?;
        mapping.led_queues().nth(turn).map(|(queue_id, _)| queue_id)
    }

    /// Its messages are those of the lite topics below it.
    pub fn is_lite(&self) -> bool {
        is(&self.config, MESSAGE_TYPE, "LITE")
    }

    /// A batch that comes to this topic is kept as one record, which consumers take apart.
    pub fn keeps_batches_whole(&self) -> bool {
        self.config.keeps_batches_whole()
    }

    /// The store's queue of this number, which must be one of the topic's.
    #[inline]
    pub fn queue(&self, store: &Store, queue_id: i32) -> Result<QueueRef, Refusal> {
        let slot = usize::try_from(queue_id).ok().and_then(|at| self.queues.get(at));
        let Some(slot) = slot else {
            let topic = &self.name;
            let count = self.queue_count();
            let remark =
                format!("queueId[{queue_id}] is illegal, topic:[{topic}] has {count} queues");
            return Err(Refusal::new(ReplyCode::InvalidParameter, remark));
        };
        if let Some(queue) = slot.get() {
            return Ok(*queue);
        }
        self.check_holds(queue_id)?;
        let queue = store.queue(&self.name, queue_id);
        let queue = queue.map_err(failed)?;
        Ok(*slot.get_or_init(|| queue))
    }
}

fn is(config: &TopicConfig, attribute: &str, value: &str) -> bool {
    config.attributes.get(attribute).is_some_and(|given| given == value)
}

/// All topics of this broker.
#[derive(Debug, Default)]
pub struct Topics {
    by_name: RwLock<HashMap<Arc<str>, Arc<Topic>>>,
    /// The topics that background tasks look after, so that these need not visit all topics.
    special: Mutex<HashMap<Arc<str>, Arc<Topic>>>,
    pub names: Names,
    /// What every light queue is taken for, where there are some.
    light: OnceLock<Topic>,
    /// The topics with an enforced schema, and whether there are any; see [`protocol::enforcement`].
    enforced: RwLock<HashSet<Box<str>>>,
    has_enforced: AtomicBool,
    changes: Mutex<Changes>,
    /// Counts changes, so that whoever keeps a topic knows when to look again.
    generation: AtomicU64,
}

/// How the table came to be as it is.
#[derive(Debug, Default)]
struct Changes {
    version: DataVersion,
    /// The newest changes, one for each generation: its topic, or nothing if it was of all topics.
    newest: VecDeque<Option<Arc<str>>>,
}

/// Changes that are remembered by topic. An import has several thousand in flight; after more than this, the whole
/// table is registered again.
const CHANGES_MAX: usize = 32_768;

/// What is new to somebody.
#[derive(Debug)]
pub struct News {
    /// The state that these lead to.
    pub generation: u64,
    pub version: DataVersion,
    /// The topics that were changed or removed since, each once; nothing when that is not known.
    pub topics: Option<Vec<Arc<str>>>,
}

impl Topics {
    /// A topic that somebody has made, or one that a light queue needs not.
    #[inline]
    pub fn get(&self, name: &str) -> Option<Arc<Topic>> {
        self.made(name).or_else(|| self.light(name))
    }

    /// A topic that somebody has made.
    #[inline]
    pub fn made(&self, name: &str) -> Option<Arc<Topic>> {
        self.by_name.read().get(name).cloned()
    }

    /// Whether only a proxy may send to a topic, because it has an enforced schema. The topic need not exist.
    #[inline]
    pub fn is_enforced(&self, name: &str) -> bool {
        self.has_enforced.load(Ordering::Acquire) && self.enforced.read().contains(name)
    }

    fn set_enforced(&self, list: Option<&String>) {
        let names = list.into_iter().flat_map(|list| list.split(enforcement::SEPARATOR));
        *self.enforced.write() = names.map(Box::from).collect();
        self.has_enforced.store(list.is_some(), Ordering::Release);
    }

    /// From now on light queues can be read without a topic.
    pub fn serve_light_queues(&self, stats: &Stats) {
        let config = plain(light::PREFIX, 1, READ_WRITE);
        let _ = self.light.set(Topic::new(config, Arc::default(), None, stats));
    }

    fn light(&self, name: &str) -> Option<Arc<Topic>> {
        let like = self.light.get().filter(|_| light::is_light(name))?;
        // They are counted together: there may be many, and none for long.
        let Topic { life, put, put_bytes, traffic, config, .. } = like;
        (name.len() <= light::NAME_BYTES_MAX).then(|| {
            Arc::new(Topic {
                name: name.into(),
                dedup: None,
                records_deliveries: false,
                life: life.clone(),
                config: TopicConfig { topic_name: name.to_owned(), ..config.clone() },
                put: put.clone(),
                put_bytes: put_bytes.clone(),
                traffic: traffic.clone(),
                is_compacted: false,
                retention: Retention::default(),
                send_limits: None,
                is_configuration: false,
                by_priority: false,
                mapping: None,
                queues: [OnceLock::new()].into(),
            })
        })
    }

    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub fn version(&self) -> DataVersion {
        self.changes.lock().version
    }

    /// What changed since a generation; nothing of it is newer than the version that comes with it.
    pub fn news(&self, since: Option<u64>) -> News {
        let changes = self.changes.lock();
        let generation = self.generation();
        let topics = since.and_then(|since| {
            let count = usize::try_from(generation.checked_sub(since)?).ok()?;
            let first = changes.newest.len().checked_sub(count)?;
            let changed = changes.newest.range(first..).cloned();
            let mut topics = changed.collect::<Option<Vec<_>>>()?;
            topics.sort_unstable();
            topics.dedup();
            Some(topics)
        });
        News { generation, version: changes.version, topics }
    }

    pub fn len(&self) -> usize {
        self.by_name.read().len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.read().is_empty()
    }

    /// Every topic, in no order.
    pub fn all(&self) -> Vec<Arc<Topic>> {
        self.by_name.read().values().cloned().collect()
    }

    /// The compacted, lite and static topics, and those that name their retention, in no order.
    pub fn special(&self) -> Vec<Arc<Topic>> {
        self.special.lock().values().cloned().collect()
    }

    /// Whether a topic exists with exactly this configuration.
    pub fn contains(&self, config: &TopicConfig) -> bool {
        self.by_name.read().get(config.topic_name.as_str()).is_some_and(|it| it.config == *config)
    }

    /// Sets a topic up, or anew.
    pub fn insert(&self, config: TopicConfig, stats: &Stats, now_ms: i64) {
        let mapping = self.made(&config.topic_name).and_then(|known| known.mapping.clone());
        self.put(config, mapping, stats, now_ms);
    }

    /// Says which queues of a static topic this broker holds.
    pub fn map(&self, mapping: TopicQueueMappingDetail, stats: &Stats, now_ms: i64) {
        if let Some(known) = self.made(&mapping.topic) {
            self.put(known.config.clone(), Some(Arc::new(mapping)), stats, now_ms);
        }
    }

    /// Makes a static topic an ordinary one.
    pub fn unmap(&self, name: &str, stats: &Stats, now_ms: i64) {
        if let Some(known) = self.made(name) {
            self.put(known.config.clone(), None, stats, now_ms);
        }
    }

    fn put(
        &self,
        config: TopicConfig,
        mapping: Option<Arc<TopicQueueMappingDetail>>,
        stats: &Stats,
        now_ms: i64,
    ) {
        let known = self.made(&config.topic_name);
        let life = known.map_or_else(Arc::default, |known| known.life.clone());
        let topic = Arc::new(Topic::new(config, life, mapping, stats));
        let name = topic.name.clone();
        // Compaction must know a topic before a producer can find it.
        if topic.is_compacted
            || topic.retention.is_named()
            || topic.is_lite()
            || topic.mapping.is_some()
            || topic.dedup.is_some()
            || topic.records_deliveries
        {
            self.special.lock().insert(name.clone(), topic.clone());
        } else {
            self.special.lock().remove(&name);
        }
        if &*name == enforcement::MARKER_TOPIC {
            self.set_enforced(topic.config.attributes.get(enforcement::TOPICS_ATTRIBUTE));
        }
        self.by_name.write().insert(name.clone(), topic);
        self.names.insert(name.clone());
        self.changed(Some(name), now_ms);
    }

    pub fn remove(&self, name: &str, now_ms: i64) {
        let removed = self.by_name.write().remove(name);
        if let Some(topic) = removed {
            if name == enforcement::MARKER_TOPIC {
                self.set_enforced(None);
            }
            self.special.lock().remove(name);
            self.names.remove(name);
            self.changed(Some(topic.name.clone()), now_ms);
        }
    }

    /// The broker's own permission changed, which nameservers take for a change of every topic.
    pub fn permission_changed(&self, now_ms: i64) {
        self.changed(None, now_ms);
    }

    /// Takes over a version that was kept elsewhere.
    pub fn set_version(&self, version: DataVersion) {
        self.changes.lock().version = version;
    }

    fn changed(&self, topic: Option<Arc<str>>, now_ms: i64) {
        let mut changes = self.changes.lock();
        changes.version.next_version(0, now_ms);
        if changes.newest.len() == CHANGES_MAX {
            changes.newest.pop_front();
        }
        changes.newest.push_back(topic);
        self.generation.fetch_add(1, Ordering::AcqRel);
    }
}

/// What a topic is made from that a client sends to and nobody has created.
pub fn from_template(
    template: &TopicConfig,
    topic: &str,
    queues_wanted: i32,
    topic_sys_flag: i32,
) -> Option<TopicConfig> {
    if !perm::may_inherit(template.perm) {
        return None;
    }
    let queues = queues_wanted.clamp(0, template.write_queue_nums);
    Some(TopicConfig {
        topic_name: topic.to_owned(),
        read_queue_nums: queues,
        write_queue_nums: queues,
        perm: template.perm & !perm::INHERIT,
        topic_filter_type: template.topic_filter_type,
        topic_sys_flag,
        ..TopicConfig::default()
    })
}

/// A topic with so many queues, readable and writable.
pub fn plain(topic: &str, queues: i32, perm: i32) -> TopicConfig {
    TopicConfig {
        topic_name: topic.to_owned(),
        read_queue_nums: queues,
        write_queue_nums: queues,
        perm,
        ..TopicConfig::default()
    }
}

/// The topics every broker has; clients and tools look for them by these names.
pub fn system_topics(config: &Config) -> Vec<TopicConfig> {
    const ALL: i32 = READ_WRITE | perm::INHERIT;
    let cluster_perm = if config.cluster_topic { ALL } else { perm::INHERIT };
    let broker_perm = if config.broker_topic { ALL } else { perm::INHERIT };
    let levels = config.delay_levels_ms.len() as i32;
    let own = |topic: &str, queues, perm| plain(topic, queues, perm);
    let mut topics = vec![
        own(name::SELF_TEST_TOPIC, 1, READ_WRITE),
        own(name::BENCHMARK_TOPIC, 1024, READ_WRITE),
        own(&config.cluster, 16, cluster_perm),
        own(&config.name, 1, broker_perm),
        own(name::OFFSET_MOVED_TOPIC, 1, READ_WRITE),
        own(name::SCHEDULE_TOPIC, levels, READ_WRITE),
        own(&format!("{}_REPLY_TOPIC", config.cluster), 1, READ_WRITE),
        own(name::TRANSACTION_HALF_TOPIC, 1, READ_WRITE),
        own(name::TRANSACTION_OP_TOPIC, 1, READ_WRITE),
        own(name::TIMER_TOPIC, 1, READ_WRITE),
        own(&format!("{}{}", name::REVIVE_TOPIC_PREFIX, config.cluster), 8, READ_WRITE),
        own(&format!("rmq_sys_SYNC_BROKER_MEMBER_{}", config.name), 1, perm::INHERIT),
        own(crate::journal::TOPIC, 1, READ_WRITE),
    ];
    if config.auto_create_topic {
        topics.push(own(name::DEFAULT_TOPIC, config.default_topic_queues, ALL));
    }
    if let Some(trace) = &config.trace_topic {
        topics.push(own(trace, 1, READ_WRITE));
    }
    topics
}

/// Topics the system made, which tools list apart from users' own.
pub fn is_system(config: &Config, topic: &str) -> bool {
    name::is_system_topic(topic)
        || topic == config.cluster
        || topic == config.name
        || topic.strip_suffix("_REPLY_TOPIC") == Some(&config.cluster)
}

/// A configuration an operator asked for, checked.
pub fn check_config(config: &TopicConfig) -> Result<(), String> {
    name::check_topic(&config.topic_name).map_err(|error| error.to_string())?;
    for (what, queues) in
        [("readQueueNums", config.read_queue_nums), ("writeQueueNums", config.write_queue_nums)]
    {
        if !(0..=QUEUES_MAX).contains(&queues) {
            return Err(format!("{what} must be between 0 and {QUEUES_MAX}, not {queues}"));
        }
    }
    if config.perm & !(READ_WRITE | perm::INHERIT) != 0 {
        return Err(format!(
            "invalid perm {}; it must be a sum of 4 (read), 2 (write) and 1 (inherit)",
            config.perm
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_special_topics_follows_every_change() {
        let topics = Topics::default();
        let stats = Stats::new("c");
        let set = |name, attribute: &str, value: &str| {
            let attributes = [(attribute.to_owned(), value.to_owned())].into();
            topics.insert(TopicConfig { attributes, ..plain(name, 1, 6) }, &stats, 1);
        };
        let names = || {
            let mut names: Vec<_> = topics.special().iter().map(|it| it.name.clone()).collect();
            names.sort();
            names.join(" ")
        };
        set("a", protocol::attributes::CLEANUP_POLICY, "COMPACTION");
        set("b", MESSAGE_TYPE, "LITE");
        set("c", MESSAGE_TYPE, "FIFO");
        assert_eq!(names(), "a b");
        topics.map(TopicQueueMappingDetail { topic: "c".into(), ..Default::default() }, &stats, 1);
        topics.remove("a", 1);
        set("b", MESSAGE_TYPE, "NORMAL");
        assert_eq!(names(), "c");
    }

    #[test]
    fn news_name_each_changed_topic_once_as_far_back_as_they_are_remembered() {
        let topics = Topics::default();
        let stats = Stats::new("c");
        let set = |name: &str| topics.insert(plain(name, 1, 6), &stats, 1);
        let names = |since| topics.news(since).topics.map(|it| it.join(" "));
        assert_eq!(names(None), None);
        assert_eq!(names(Some(0)).as_deref(), Some(""));
        ["b", "a", "b"].into_iter().for_each(set);
        topics.remove("a", 1);
        assert_eq!(names(Some(0)).as_deref(), Some("a b"));
        assert_eq!(names(Some(3)).as_deref(), Some("a"));
        assert_eq!(topics.news(None).version, topics.version());
        topics.permission_changed(1);
        assert_eq!(names(Some(3)), None);
        assert_eq!(names(Some(5)).as_deref(), Some(""));
        (0..CHANGES_MAX).for_each(|_| set("c"));
        assert_eq!(names(Some(5)).as_deref(), Some("c"));
        assert_eq!(names(Some(4)), None);
        assert_eq!(names(Some(u64::MAX)), None, "nobody can know more than there is");
    }
}
