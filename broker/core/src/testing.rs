//! Helpers for the unit tests of this crate and of `broker`, which includes this file.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use broker_core::broker::Broker;
use broker_state::config::Config;
use broker_state::events::Event;
use broker_state::follower_tables::FollowerTables;
use broker_state::journal::JournalError;
use broker_state::pops;
use protocol::body::{LogicQueueMappingItem, TopicConfig, TopicQueueMappingDetail};
use remoting::clock;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use store::{Batch, NewMessage, Store};

/// The type of `broker::process::load::load`.
type Load = fn(
    Config,
    Arc<Store>,
    Pool,
    SocketAddr,
    Shutdown,
    Option<FollowerTables>,
) -> Result<Arc<Broker>, JournalError>;

/// A broker on an empty folder, or on one that such a broker has written. It has no background tasks.
pub(crate) fn blank(root: &Path) -> Arc<Broker> {
    open(root, |config, store, pool, host, shutdown, tables| {
        let (broker, replaced) = Broker::new(config, store, pool, host, shutdown, tables)?;
        broker_core::transaction::check::load(&broker).unwrap();
        pops::replay::load(&broker.state, &broker.store, replaced.offsets, clock::now_ms())?;
        Ok(Arc::new(broker))
    })
}

pub(crate) fn open(root: &Path, load: Load) -> Arc<Broker> {
    let root = root.display().to_string();
    let given = [("storePathRootDir", root.as_str()), ("mappedFileSizeCommitLog", "1048576")];
    let given = given.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let config = Config::new(given).unwrap();
    let settings = store::Config { maintenance: false, ..config.store_settings() };
    let store = Store::open(settings).unwrap();
    let shutdown = Shutdown::new();
    let pool = Pool::new(shutdown.clone());
    let host = ([127, 0, 0, 1], 10911).into();
    load(config, store, pool, host, shutdown, None).unwrap()
}

/// Deletes log files as if all were old, and lets go of them whoever holds them.
pub(crate) fn delete_expired(broker: &Broker) {
    broker.store.flush().unwrap();
    let now_ms = clock::now_ms();
    let delete = || broker.store.delete_expired(store::Cleaning::Manual, now_ms + (1 << 40));
    delete().unwrap();
    broker.state.journal.snapshot(&broker.store, now_ms, || broker.state.events()).unwrap();
    broker.state.pops.write(&broker.store, now_ms, true).unwrap();
    broker_core::delay::deliver::step(broker).unwrap();
    broker_core::compaction::step(broker).unwrap();
    broker_core::transaction::check::step(broker);
    delete().unwrap();
}

/// The offset at which queues continue after [`restore`].
pub(crate) const RESTORED_OFFSET: i64 = 1 << 32;

/// Records that the log was restored at its current end, and that its messages may expire.
pub(crate) fn restore(broker: &Broker) {
    let position = broker.store.appended_position();
    let restore =
        store::Restore { position, first_offsets: vec![RESTORED_OFFSET], ..Default::default() };
    broker.record(&[Event::Restored(restore)]).unwrap();
}

/// Makes a static topic of four queues, of which these are here.
pub(crate) fn make_static(broker: &Broker, config: TopicConfig, held: &[i32]) {
    let item = |queue_id: &i32| (*queue_id, vec![LogicQueueMappingItem::default()]);
    let mapping = TopicQueueMappingDetail {
        topic: config.topic_name.clone(),
        total_queues: 4,
        hosted_queues: held.iter().map(item).collect(),
        ..TopicQueueMappingDetail::default()
    };
    broker.record(&[Event::Topic(config), Event::StaticTopic(mapping)]).unwrap();
}

/// Stores a message in the first queue of a topic.
pub(crate) fn put(broker: &Broker, topic: &str, properties: &str) {
    put_body(broker, topic, properties, b"body");
}

pub(crate) fn put_body(broker: &Broker, topic: &str, properties: &str, body: &[u8]) {
    let message = NewMessage {
        properties: &[properties.as_bytes()],
        ..NewMessage::plain(broker.store_host, 0, body)
    };
    let mut batch = Batch::new();
    let queue = broker.queue(topic, 0).unwrap();
    broker.store.push(&mut batch, queue, &message).unwrap();
    broker.append(&mut batch).unwrap();
}
