//! Registers this broker and its topics with every nameserver: regularly, and at once on change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use broker_core::broker::{Broker, Master};
use broker_state::events::Event;
use broker_state::topics::{News, Topic};
use protocol::body::scaling::Phase;
use protocol::body::{
    DataVersion, KVTable, QueueData, RegisterBrokerBody, TopicConfig,
    TopicConfigAndMappingSerializeWrapper, TopicRouteData, body_crc32,
};
use protocol::frame::{Command, FRAME_BYTES_MAX};
use protocol::header::route::{
    BEGINS_TABLE, ENDS_TABLE, QueryDataVersion, RegisterBroker, RegisterTopic, UnregisterBroker,
};
use protocol::json::{self, Dialect};
use protocol::ordering::{self, PEERS_FIELD};
use protocol::perm;
use protocol::request::RequestCode;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::names::LOOK_UP_PERIOD;
use remoting::peer::Peer;
use remoting::pool::{Failed, read_reply};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::{debug, info, warn};

use crate::replica::second_master;

/// Changes within this time go out together.
const GATHER: Duration = Duration::from_millis(2);
/// The limit of the pause after a slow registration, and of the wait for the end of a series of changes.
const GATHER_MAX: Duration = Duration::from_millis(100);
/// How long a start waits for its first registration.
const FIRST_ATTEMPT_MAX: Duration = Duration::from_secs(10);
/// How long a nameserver has to take our leave when the process ends.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a replica waits for its new master before it tells nameservers of itself.
const MASTER_SERVES_WITHIN: Duration = Duration::from_secs(3);
/// How soon it is noticed that a nameserver has closed the connection.
const NOTICE_PERIOD: Duration = Duration::from_millis(250);
/// How soon a nameserver that did not answer is asked again, at first; then twice as late each time.
const AGAIN: Duration = Duration::from_secs(1);
/// The longest of these pauses. Each attempt resolves the name again.
const AGAIN_MAX: Duration = Duration::from_secs(8);

/// Bytes of the topics of one registration, which stays well below the size of a frame.
const PART_BYTES_MAX: usize = FRAME_BYTES_MAX / 4 * 3;
/// Bytes that a topic has in a registration besides its name and attributes, at most.
const TOPIC_BYTES: usize = 256;
/// Up to so many topics the whole table is told every time; of a larger one changes, and whether it is known.
const SMALL_TABLE_TOPICS: usize = 2_000;
/// How often a sign of life will do before a large table is told whole again, in case a topic was lost.
const WHOLE_AFTER_SIGNS: u32 = 20;
/// Changed topics that are told one by one; for more, everything is told.
const SINGLE_TOPICS_MAX: usize = 64;
/// Topics of a whole table that cost as much as one told alone.
const TOPICS_PER_SINGLE: usize = 32;

/// Whether clients can find the broker: a nameserver has it, or it has none to tell.
pub fn is_known(broker: &Broker) -> bool {
    let reached = broker.registered.borrow();
    broker.config.load().nameservers.is_empty() || reached.values().any(Option::is_some)
}

/// Waits until the first registration with this nameserver has succeeded or failed.
pub async fn first_attempt(broker: &Broker, nameserver: &str) {
    let mut registered = broker.registered.subscribe();
    // The generation 0 marks a nameserver that has not answered yet.
    let ended = registered.wait_for(|all| all.get(nameserver).is_some_and(|it| *it != Some(0)));
    let _ = tokio::time::timeout(FIRST_ATTEMPT_MAX, ended).await;
}

/// Registers with every nameserver, each on its own, until the process ends; then unregisters.
pub async fn run(broker: Arc<Broker>) {
    if broker.config.load().nameservers.is_empty() {
        warn!("no nameserver is configured, so clients cannot find this broker; set namesrvAddr");
    }
    until_master_serves(&broker).await;
    let mut loops = JoinSet::new();
    let mut known = BTreeMap::new();
    loop {
        // An operator can change the list at run time.
        let nameservers = broker.config.load().nameservers.clone();
        let preferred = broker.pool.names.resolve(&nameservers).await;

        let mut attempts = broker.registered.subscribe();
        let have_all_failed = |attempts: &BTreeMap<String, Option<u64>>| {
            preferred.iter().all(|address| attempts.get(address) == Some(&None))
        };
        let is_cut_off = have_all_failed(&attempts.borrow());
        let mut found = preferred.clone();
        if is_cut_off {
            found.extend_from_slice(&broker.config.load().fallback_nameservers);
        }

        for address in &found {
            if !known.contains_key(address) {
                // It has nothing yet, which is worth waiting for; one that turns out to be away is not.
                broker.registered.send_modify(|all| {
                    all.insert(address.clone(), Some(0));
                });
                let keeping = loops.spawn(keep_registered(broker.clone(), address.clone()));
                known.insert(address.clone(), keeping);
            }
        }
        known.retain(|address, keeping| {
            let stays = found.contains(address);
            if !stays {
                info!(
                    nameserver = address,
                    "no longer registering here, because this is not an address of namesrvAddr"
                );
                keeping.abort();
                broker.registered.send_modify(|all| {
                    all.remove(address);
                });
            }
            stays
        });
        let wait = tokio::time::sleep(broker.config.load().register_period.min(LOOK_UP_PERIOD));
        tokio::select! {
            () = wait => {}
            _ = attempts.wait_for(have_all_failed), if !is_cut_off => {}
            () = broker.shutdown.cancelled() => break,
        }
    }
    while loops.join_next().await.is_some() {}
}

/// Where a controller has made another broker master, clients keep the old master's route until there is a new one: the
/// old one forwards what it gets.
async fn until_master_serves(broker: &Broker) {
    if !broker.follows || !broker.config.load().replicas.by_controller {
        return;
    }
    let mut known = broker.master.subscribe();
    let serves = known.wait_for(|it| it.as_ref().is_some_and(|master| !master.replicas.is_empty()));
    tokio::select! {
        _ = serves => {}
        () = tokio::time::sleep(MASTER_SERVES_WITHIN) => {}
        () = broker.shutdown.cancelled() => {}
    }
}

async fn keep_registered(broker: Arc<Broker>, address: String) {
    let mut changes = broker.state.topic_changes.subscribe();
    let mut registered = Registered::default();
    let mut known = false;
    let mut again = AGAIN;
    // Changes of topics must not postpone this time, or the nameserver would drop a broker that keeps deleting topics.
    let mut heartbeat_at = None;
    // Whether any attempt has succeeded, once there has been one.
    let mut was_reached = None;
    loop {
        changes.mark_unchanged();
        let begun = clock::instant();
        let mut connection = None;
        let telling = async {
            connection = Some(broker.pool.peer(&address).await?);
            if was_reached == Some(false) && !is_known(&broker) {
                Box::pin(second_master::check_late(&broker, &address)).await?;
            }
            tell(&broker, &address, &mut registered).await
        };
        let outcome = tokio::select! {
            outcome = telling => outcome,
            () = broker.shutdown.cancelled() => break,
        };
        // Each deletion needs the whole table. A series of them must not keep both servers busy with registrations.
        let rested_at = clock::instant() + begun.elapsed().min(GATHER_MAX);
        let reached = outcome.is_ok();
        match outcome {
            Ok(()) if !known => info!(nameserver = address, "registered"),
            Ok(()) => {}
            Err(error) => {
                registered = Registered::default();
                warn!(nameserver = address, %error, "cannot register with a nameserver");
            }
        }
        broker.registered.send_modify(|all| {
            all.insert(address.clone(), registered.has);
        });
        known = reached;
        was_reached = was_reached.max(Some(reached));
        let period = broker.config.load().register_period;
        // A slave comes again soon as long as nobody knows its master.
        let is_lost = broker.follows && broker.master.borrow().is_none();
        let wait = if reached && !is_lost { period } else { again.min(period) };
        again = if reached { AGAIN } else { again.saturating_mul(2).min(AGAIN_MAX) };
        let next = tokio::time::Instant::from_std(clock::instant()) + wait;
        let due_at = heartbeat_at.take().map_or(next, |earlier| next.min(earlier));
        tokio::select! {
            () = tokio::time::sleep_until(due_at) => registered.due = true,
            // One that has started anew knows no broker.
            () = closed(connection), if reached => registered = Registered::default(),
            _ = changes.changed(), if reached => {
                heartbeat_at = Some(due_at);
                gather(&mut changes, rested_at).await;
            }
            () = broker.shutdown.cancelled() => break,
        }
    }
    // A nameserver of RocketMQ 4.x would remove the new master, which has the same id.
    let is_replaced = broker.leader.get().is_some_and(|leader| leader.replaced.get().is_some());
    if known && !broker.changes_role() && !is_replaced {
        unregister(&broker, &address).await;
    }
}

/// Waits until `rested_at`, and until the changes pause. A table that is registered in the middle of
/// a list of topics would be outdated at once, and would delay the registration that the list awaits.
async fn gather(changes: &mut watch::Receiver<()>, rested_at: Instant) {
    let begun = clock::instant();
    tokio::time::sleep_until(rested_at.max(begun + GATHER).into()).await;
    while changes.has_changed().unwrap_or(false) && clock::instant() < begun + GATHER_MAX {
        changes.mark_unchanged();
        tokio::time::sleep(GATHER).await;
    }
}

async fn closed(connection: Option<Arc<Peer>>) {
    while connection.as_ref().is_none_or(|it| it.is_usable()) {
        clock::tick(NOTICE_PERIOD).await;
    }
}

/// What one nameserver was told.
#[derive(Debug, Default)]
struct Registered {
    /// The generation of the topic table that it has.
    has: Option<u64>,
    /// A period has passed: it is time for a sign of life.
    due: bool,
    /// Signs of life since it was told the whole table.
    signs: u32,
    /// A topic was deleted since then.
    has_deletions: bool,
    /// The other groups of the cluster that it was told.
    peers: Vec<String>,
}

/// Tells a nameserver what is new to it, and at times everything.
async fn tell(
    broker: &Arc<Broker>,
    address: &str,
    registered: &mut Registered,
) -> Result<(), Failed> {
    let News { generation, version, topics } = broker.state.topics.news(registered.has);
    let due = std::mem::take(&mut registered.due);
    let config = broker.config.load_full();
    // Of two masters, nameservers keep the one with the higher state version.
    let fixed_master = broker.leader.get().filter(|leader| !leader.is_of_an_epoch());
    let epoch = fixed_master.and_then(|it| it.last_epoch()).map_or(config.state_version, i64::from);
    let version = DataVersion { state_version: version.state_version.max(epoch), ..version };
    let small = broker.state.topics.len() <= SMALL_TABLE_TOPICS;
    let singles_max = SINGLE_TOPICS_MAX.max(broker.state.topics.len() / TOPICS_PER_SINGLE);
    let permission = shown_permission(broker);
    let existing = |changed: &[Arc<str>]| -> Vec<TopicConfig> {
        let found = changed.iter().filter_map(|topic| broker.state.topics.made(topic));
        found.map(|topic| shown(broker, permission, &topic.config)).collect()
    };
    let is_split = broker.state.topics.len() * TOPIC_BYTES > PART_BYTES_MAX;
    let is_deleted = |topic: &Arc<str>| broker.state.topics.made(topic).is_none();
    registered.has_deletions |= topics.iter().flatten().any(is_deleted);
    let has_changes = topics.as_ref().is_some_and(|changed| !changed.is_empty());
    let peers = peers(broker);
    match topics {
        _ if peers != registered.peers => {
            register_all(broker, address, version, registered).await?;
            registered.peers = peers;
        }
        // That a topic is gone only a whole table says, which can wait for the next period if it is a large one.
        _ if registered.has_deletions && (small || due) => {
            register_all(broker, address, version, registered).await?;
        }
        Some(changed) if is_split && changed.len() > SINGLE_TOPICS_MAX => {
            register_changes(broker, address, existing(&changed), version).await?;
        }
        Some(changed) if !changed.is_empty() && changed.len() <= singles_max => {
            let found = existing(&changed);
            if config.single_topic_register
                && !changed.iter().any(|name| needs_mapping(broker, name))
            {
                register_queues(broker, address, &found).await?;
            } else {
                register_singly(broker, address, found, version).await?;
            }
        }
        Some(changed) if changed.is_empty() && !due => {}
        Some(changed) if changed.is_empty() && !(config.force_register && small) => {
            registered.signs += 1;
            let whole = config.force_register && registered.signs >= WHOLE_AFTER_SIGNS;
            if whole || lacks(broker, address, version).await? {
                register_all(broker, address, version, registered).await?;
            }
        }
        _ => register_all(broker, address, version, registered).await?,
    }
    // Topics that are registered alone (217) are no sign of life.
    if due && has_changes && lacks(broker, address, version).await? {
        register_all(broker, address, version, registered).await?;
    }
    registered.has = Some(generation);
    Ok(())
}

/// The other groups of this cluster that have not left it. Order keys wait for them while they are down.
fn peers(broker: &Broker) -> Vec<String> {
    let config = broker.config.load();
    let known = broker.state.scaling.known_groups().groups.into_iter();
    let peers = known.filter(|(name, group)| {
        *name != config.name && group.cluster == config.cluster && !group.has_left()
    });
    peers.map(|(name, _)| name).collect()
}

/// Only a registration of the broker says which queues of a static topic are here, or that such a
/// topic has become a compacted one without a mapping.
fn needs_mapping(broker: &Broker, topic: &str) -> bool {
    let known = broker.state.topics.made(topic);
    known.is_some_and(|topic| topic.mapping.is_some() || topic.is_compacted)
}

/// Tells the whole table, in as many parts as it takes.
async fn register_all(
    broker: &Arc<Broker>,
    address: &str,
    version: DataVersion,
    registered: &mut Registered,
) -> Result<(), Failed> {
    let config = broker.config.load_full();
    let table = broker.state.topics.clone();
    let permission = shown_permission(broker);
    let own = broker.clone();
    let copy = move || {
        let topics =
            table.all().iter().map(|topic| shown(&own, permission, &topic.config)).collect();
        parts(topics, config.split_registration, PART_BYTES_MAX)
    };
    // Copying a million topics would stall the connections of this thread.
    let parts = spawn_blocking(copy).await;
    let parts = parts.map_err(|error| Failed::Unreadable(error.to_string()))?;
    // A slave's table may be behind its master's.
    register_parts(broker, address, parts, version, !broker.follows).await?;

    registered.signs = 0;
    registered.has_deletions = false;
    Ok(())
}

/// Registers only the changed topics of a table that exceeds one registration, so that the cost of an import does not
/// grow with the table. The nameservers of such a broker must already treat each part as an addition.
async fn register_changes(
    broker: &Arc<Broker>,
    address: &str,
    mut topics: Vec<TopicConfig>,
    version: DataVersion,
) -> Result<(), Failed> {
    // The last part has the real version. With a single topic, it cannot be mistaken for the whole table.
    let Some(last) = topics.pop() else { return Ok(()) };
    let mut parts = parts(topics, broker.config.load().split_registration, PART_BYTES_MAX);
    parts.retain(|part| !part.is_empty());
    parts.push(vec![last]);
    register_parts(broker, address, parts, version, false).await
}

/// If the parts are the whole table of a master, a FerroMQ nameserver removes the group's other topics.
async fn register_parts(
    broker: &Arc<Broker>,
    address: &str,
    parts: Vec<Vec<TopicConfig>>,
    version: DataVersion,
    is_whole: bool,
) -> Result<(), Failed> {
    let count = parts.len();
    for (at, part) in parts.into_iter().enumerate() {
        let following = count - 1 - at;
        let begins = (is_whole && at == 0).then_some(BEGINS_TABLE);
        let ends = (is_whole && following == 0).then_some(ENDS_TABLE);
        let flags = Vec::from_iter(begins.into_iter().chain(ends));
        register(broker, address, part, unlike(version, following), &flags).await?;
    }
    Ok(())
}

/// The table as one, unless the configuration wants it in parts or it would exceed a frame: a nameserver
/// may take each part for the whole table.
fn parts(
    topics: Vec<TopicConfig>,
    topics_max: Option<usize>,
    bytes_max: usize,
) -> Vec<Vec<TopicConfig>> {
    let mut parts = vec![Vec::new()];
    let mut bytes = 0;
    for topic in topics {
        let attributes = topic.attributes.iter().map(|(key, value)| key.len() + value.len() + 8);
        let size = TOPIC_BYTES + 2 * topic.topic_name.len() + attributes.sum::<usize>();
        let part = parts.last().map_or(0, Vec::len);
        if part > 0 && (topics_max.is_some_and(|max| part >= max) || bytes + size > bytes_max) {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        parts.last_mut().expect("there is at least one part").push(topic);
    }
    parts
}

/// Tells topics one by one. A nameserver takes a single topic for an addition; of several it may think
/// that there are no others.
async fn register_singly(
    broker: &Arc<Broker>,
    address: &str,
    topics: Vec<TopicConfig>,
    version: DataVersion,
) -> Result<(), Failed> {
    let count = topics.len();
    for (at, topic) in topics.into_iter().enumerate() {
        register(broker, address, vec![topic], unlike(version, count - 1 - at), &[]).await?;
    }
    Ok(())
}

/// The version of a part that so many others follow. A nameserver overlooks changes that come under the
/// version it has, and must not believe it has this one before the last part is there.
fn unlike(version: DataVersion, following: usize) -> DataVersion {
    match i64::try_from(following) {
        Ok(0) | Err(_) => version,
        Ok(following) => DataVersion { counter: -following, ..version },
    }
}

async fn register(
    broker: &Arc<Broker>,
    address: &str,
    topics: Vec<TopicConfig>,
    version: DataVersion,
    flags: &[&str],
) -> Result<(), Failed> {
    let config = broker.config.load_full();
    let compressed = config.compressed_register;
    let holder = broker.clone();
    let encode = move || {
        let known = topics.iter().filter_map(|topic| holder.state.topics.made(&topic.topic_name));
        let topic_queue_mapping_info_map = known
            .filter_map(|topic| Some((topic.name.to_string(), topic.mapping.as_deref()?.into())))
            .collect();
        let table = topics.into_iter().map(|topic| (topic.topic_name.clone(), topic)).collect();
        let topic_config_serialize_wrapper = TopicConfigAndMappingSerializeWrapper {
            data_version: version,
            topic_config_table: table,
            topic_queue_mapping_info_map,
            ..Default::default()
        };
        let filter_server_list = Vec::new();
        RegisterBrokerBody { filter_server_list, topic_config_serialize_wrapper }.encode(compressed)
    };
    // Many topics take a while.
    let encoded = spawn_blocking(encode).await;
    let body = encoded.map_err(|error| Failed::Unreadable(error.to_string()))?;
    let header = RegisterBroker {
        broker_name: config.name.clone(),
        broker_addr: config.address(),
        cluster_name: config.cluster.clone(),
        ha_server_addr: config.replica_address(),
        broker_id: config.id,
        heartbeat_timeout_millis: None,
        enable_acting_master: Some(config.replicas.acting_master),
        compressed,
        body_crc32: Some(body_crc32(&body)),
    };
    let mut request =
        Command::request(RequestCode::RegisterBroker.to_wire(), &header).with_body(body);
    for flag in flags {
        request.fields = request.fields.with(flag, "true");
    }
    let peers = peers(broker);
    if !peers.is_empty() {
        let peers = json::write(&peers, Dialect::Standard);
        request.fields = request.fields.with(PEERS_FIELD, String::from_utf8_lossy(&peers));
    }
    let reply = broker.pool.call(address, request, config.register_timeout).await?;
    let (told, reply) = read_reply::<RegisterBroker>(reply)?;
    if broker.follows {
        // A controller knows of a new master before nameservers do.
        if !config.replicas.by_controller
            && let Some(replicas) = told.ha_server_addr.filter(|master| !master.is_empty())
        {
            broker.master.send_replace(Some(Master { clients: told.master_addr, replicas }));
        }
        return Ok(());
    }
    if !reply.body.is_empty() {
        let ordered: KVTable =
            json::read(&reply.body).map_err(|error| Failed::Unreadable(error.to_string()))?;
        put_in_order(broker, ordered.table.keys());
    }
    Ok(())
}

/// Topics that have an order by what operators told the nameserver. That others have none it does not say: the
/// topic's own configuration may.
fn put_in_order<'t>(broker: &Broker, topics: impl Iterator<Item = &'t String>) {
    let _deciding = broker.deciding.lock();
    let known = topics.filter_map(|topic| broker.state.topics.made(topic));
    let changed = known.filter(|topic| !topic.config.order);
    let ordered = |topic: Arc<Topic>| TopicConfig { order: true, ..topic.config.clone() };
    let events: Vec<Event> = changed.map(|topic| Event::Topic(ordered(topic))).collect();
    if events.is_empty() {
        return;
    }
    match broker.record(&events) {
        Ok(_) => info!(
            topics = events.len(),
            "marking topics as ordered, because a nameserver lists them as ordered"
        ),
        Err(error) => warn!(%error, "cannot record which topics are ordered"),
    }
}

/// Adds topics without a word of the broker (217), as `enableSingleTopicRegister` wants it.
async fn register_queues(
    broker: &Broker,
    address: &str,
    topics: &[TopicConfig],
) -> Result<(), Failed> {
    let config = broker.config.load_full();
    for topic in topics {
        let queues = QueueData {
            broker_name: config.name.clone(),
            perm: topic.perm,
            read_queue_nums: topic.read_queue_nums,
            write_queue_nums: topic.write_queue_nums,
            topic_sys_flag: topic.topic_sys_flag,
        };
        let route = TopicRouteData { queue_datas: vec![queues], ..Default::default() };
        let body = json::write(&route, Dialect::Fastjson);
        let header = RegisterTopic { topic: topic.topic_name.clone() };
        broker.pool.ask(address, &header, body, config.register_timeout).await?;
    }
    Ok(())
}

/// A sign of life that asks whether the nameserver has another state of the table (322).
async fn lacks(broker: &Broker, address: &str, version: DataVersion) -> Result<bool, Failed> {
    let config = broker.config.load_full();
    let header = QueryDataVersion {
        broker_name: config.name.clone(),
        broker_addr: config.address(),
        cluster_name: config.cluster.clone(),
        broker_id: config.id,
    };
    let body = json::write(&version, Dialect::Fastjson);
    let (reply, _) = broker.pool.ask(address, &header, body, config.register_timeout).await?;
    Ok(reply.changed)
}

/// A topic as nameservers are to know it: what the broker does not permit, no topic permits.
fn shown(broker: &Broker, mut permission: i32, topic: &TopicConfig) -> TopicConfig {
    // A drain must not move the keys that keep an order. Only a retirement does that.
    if !perm::may_write(permission) && keeps_order(broker, topic) {
        let status = broker.state.scaling.status();
        if status.phase == Phase::Drained && status.retirement.is_none() {
            permission = broker.config.load().permission;
        }
    }
    if broker.state.scaling.is_closed(&topic.topic_name) {
        permission &= !perm::WRITE;
    }
    let both = perm::may_read(permission) && perm::may_write(permission);
    let perm = if both { topic.perm } else { topic.perm & permission };
    TopicConfig { perm, ..topic.clone() }
}

/// Whether a topic has the type FIFO, or is a bus that an ordered target reads as `EVENTBRIDGE%BUS%RULE%TARGET`.
fn keeps_order(broker: &Broker, topic: &TopicConfig) -> bool {
    let is_of_target = |group: &String| {
        group.starts_with("EVENTBRIDGE%")
            && !group.contains("%%")
            && group.matches('%').count() == 3
    };
    ordering::is_fifo(&topic.attributes)
        || broker.state.offsets.groups_of(&topic.topic_name).iter().any(is_of_target)
}

/// The permission of the broker in routes. A drained group shows no writable queues.
fn shown_permission(broker: &Broker) -> i32 {
    let permission = broker.config.load().permission;
    if broker.state.scaling.phase() == Phase::Open { permission } else { permission & !perm::WRITE }
}

async fn unregister(broker: &Broker, address: &str) {
    let config = broker.config.load_full();
    let header = UnregisterBroker {
        broker_name: config.name.clone(),
        broker_addr: config.address(),
        cluster_name: config.cluster.clone(),
        broker_id: config.id,
    };
    if let Err(error) = broker.pool.ask(address, &header, Vec::new(), LEAVE_TIMEOUT).await {
        debug!(nameserver = address, %error, "cannot unregister from a nameserver");
    }
}

#[cfg(test)]
mod tests {
    use broker_state::topics::plain;

    use super::*;
    use crate::testing::blank;

    #[tokio::test]
    async fn a_series_of_changes_postpones_the_registration_but_not_for_ever() {
        let (sender, mut changes) = watch::channel(());
        let series = async {
            loop {
                sender.send_replace(());
                tokio::task::yield_now().await;
            }
        };

        let begun = clock::instant();
        tokio::select! {
            biased;
            () = series => {}
            () = gather(&mut changes, begun) => {}
        }
        assert!(clock::instant() >= begun + GATHER_MAX);
    }

    #[test]
    fn topics_have_an_order_when_a_nameserver_says_so() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        broker.record(&["a", "b"].map(|topic| Event::Topic(plain(topic, 1, 6)))).unwrap();
        let ordered = ["a".to_owned(), "unknown".to_owned()];
        put_in_order(&broker, ordered.iter());
        let order = |topic| broker.state.topics.made(topic).map(|topic| topic.config.order);
        assert_eq!(["a", "b", "unknown"].map(order), [Some(true), Some(false), None]);
        let generation = broker.state.topics.generation();
        put_in_order(&broker, ordered.iter());
        assert_eq!(broker.state.topics.generation(), generation, "nothing is new");
    }

    #[test]
    fn a_table_is_told_as_one_unless_wanted_otherwise_or_too_large() {
        let topics = |count: usize| {
            let topic =
                |at| TopicConfig { topic_name: format!("topic{at:07}"), ..Default::default() };
            (0..count).map(topic).collect::<Vec<_>>()
        };
        let sizes = |count, max, bytes| {
            parts(topics(count), max, bytes).iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert_eq!(sizes(0, None, PART_BYTES_MAX), [0]);
        assert_eq!(sizes(30_000, None, PART_BYTES_MAX), [30_000]);
        assert_eq!(sizes(1_700, Some(800), PART_BYTES_MAX), [800, 800, 100]);
        assert_eq!(sizes(5, None, 2 * (TOPIC_BYTES + 24)), [2, 2, 1]);
        for part in parts(topics(100_000), None, PART_BYTES_MAX) {
            let table = part.into_iter().map(|topic| (topic.topic_name.clone(), topic)).collect();
            let mut body = RegisterBrokerBody::default();
            body.topic_config_serialize_wrapper.topic_config_table = table;
            assert!(body.encode(false).len() < PART_BYTES_MAX);
        }
    }
}
