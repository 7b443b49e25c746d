//! Prepares the store of a stopped broker for a stock broker.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, bail};
use broker_state::config::Config;
use broker_state::{files, topics};
use protocol::body::TopicConfig;
use protocol::name::OWN_PREFIX;
use protocol::retention::Retention;
use remoting::clock;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use store::{Exported, StockFiles, Store};

use super::{compacted, import};
use crate::process;

/// The topics that one warning names.
const NAMED_MAX: usize = 10;

type Topics = BTreeMap<String, TopicConfig>;

/// Writes the timers, tables and queues of a stock broker, and closes the store. Returns a warning for each difference
/// that consumers will see. `not_returned` has the topics with kept messages that are not in the log.
pub fn export(
    config: Config,
    store: &Arc<Store>,
    not_returned: BTreeSet<String>,
) -> Result<Vec<String>> {
    let queue_files = stock_files(&config);
    let topics = hand_back(config, store)?;
    finish(store, queue_files, &topics, not_returned)
}

/// Fails if a stock broker cannot use the log as it is.
pub fn check_batches(store: &Store) -> Result<()> {
    let Some(topics) = named(store.topics_with_kafka_batches()?) else { return Ok(()) };
    bail!(
        "RocketMQ cannot read the batches of Kafka producers in these topics: {topics}. Add `--out DIR` to write a \
         new store that has their messages"
    )
}

/// Like [`export`], for a copy of the store in `target`, which must be empty. The copy has no Kafka batches.
pub fn export_copy(config: Config, store: &Arc<Store>, target: &Path) -> Result<Vec<String>> {
    let queue_files = stock_files(&config);
    let topics = hand_back(config, store)?;

    let copy = store.copy_opened(target)?;
    let folder = File::open(target)?;
    import::copy_tables(store.root(), target)?;
    let warnings = finish(&copy, queue_files, &topics, BTreeSet::new())?;

    // Without FerroMQ's own files, a later move from RocketMQ imports the copy like any other store.
    drop(copy);
    std::fs::remove_dir_all(target.join("ferromq"))?;
    machine::file::sync_tree(target, &folder)?;
    Ok(warnings)
}

/// Writes the timers and the tables of a stock broker, and returns the topics.
fn hand_back(config: Config, store: &Arc<Store>) -> Result<Topics> {
    let root = config.store_root.clone();
    let listed = files::read(&root).topics.value.topic_config_table;
    let mut added = topics::system_topics(&config);
    added.retain(|topic| !listed.contains_key(&topic.topic_name));
    let shutdown = Shutdown::new();
    let host = SocketAddr::new(config.advertised_ip, config.port);
    let pool = Pool::new(shutdown.clone());
    let broker = process::load::load(config, store.clone(), pool, host, shutdown, None)?;
    super::timers::hand_back(&broker)?;
    compacted::hand_back(&root)?;
    // Loading has added the system topics for this command's settings, which may not be those of the broker.
    for topic in added {
        broker.state.topics.remove(&topic.topic_name, clock::now_ms());
    }
    store.flush()?;
    files::export(&broker.state, &root, clock::now_ms())?;
    Ok(files::topics_file(&broker.state).topic_config_table)
}

/// Writes the queues, closes the store, and returns the warnings.
fn finish(
    store: &Store,
    queue_files: StockFiles,
    topics: &Topics,
    not_returned: BTreeSet<String>,
) -> Result<Vec<String>> {
    let has_messages =
        |name: &str| store.queues_of(name).iter().any(|it| store.max_offset(it.1) > 0);
    let compacted = topics.values().filter(|it| it.is_compacted() && has_messages(&it.topic_name));
    let compacted = compacted.map(|it| it.topic_name.clone()).collect();
    let retained =
        topics.values().filter(|topic| Retention::of(&topic.attributes).is_until_purged());
    let retained = retained.map(|topic| topic.topic_name.clone()).collect();
    let whole = |topic: &str| topics.get(topic).is_some_and(|it| it.keeps_batches_whole());
    Ok(warnings(store.close_for_stock(queue_files, whole)?, compacted, retained, not_returned))
}

/// The files the stock broker is configured to have.
fn stock_files(config: &Config) -> StockFiles {
    let bytes = |key: &str, default: u64| {
        let mut values = config.pairs().filter(|(name, _)| *name == key);
        values.find_map(|(_, value)| value.parse().ok()).unwrap_or(default)
    };
    StockFiles::of_bytes(
        bytes("mappedFileSizeConsumeQueue", 6_000_000),
        bytes("mapperFileSizeBatchConsumeQueue", 13_800_000),
    )
}

fn warnings(
    exported: Exported,
    compacted: BTreeSet<String>,
    retained: BTreeSet<String>,
    not_returned: BTreeSet<String>,
) -> Vec<String> {
    let repeated = exported.repeated.iter().map(|(topic, count)| format!("{topic} ({count})"));
    let differences = [
        (
            "RocketMQ cannot skip a gap inside a log file, so it delivers the next message once more for each \
             missing offset",
            repeated.collect(),
        ),
        (
            "RocketMQ delivers purged messages to groups that start at the first offset, until it deletes its \
             first log file",
            exported.purged,
        ),
        (
            "With enableCompaction=true, RocketMQ does not deliver the messages that FerroMQ stored in compacted \
             topics; send them again, or set enableCompaction=false",
            compacted,
        ),
        (
            "RocketMQ has no retention for each topic, and deletes all messages with their log file, \
             fileReservedTime after its last change",
            retained,
        ),
        (
            "RocketMQ does not deliver the messages that this broker group adopted in a retirement, because the \
             log has no room for them before its start; copy them to another topic with FerroMQ first",
            not_returned,
        ),
    ];
    let warning = |(text, mut topics): (&str, BTreeSet<String>)| {
        topics.retain(|topic| !topic.starts_with(OWN_PREFIX));
        named(topics).map(|topics| format!("{text}. Topics: {topics}"))
    };
    differences.into_iter().filter_map(warning).collect()
}

/// A list of the first topics, if there are any.
fn named(topics: BTreeSet<String>) -> Option<String> {
    let topics = Vec::from_iter(topics);
    let (named, others) = topics.split_at(topics.len().min(NAMED_MAX));
    let more =
        if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    (!named.is_empty()).then(|| format!("{}{more}", named.join(", ")))
}
