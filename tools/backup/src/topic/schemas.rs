//! Adds the subjects that the messages of a restored topic need to the schema registry of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use admin::cluster::{Master, queues};
use json::Exact;
use protocol::append::{self, Condition, GroupEntry};
use protocol::header::topic::CreateTopic;
use protocol::internal::RULES_MARKER_TOPIC;
use protocol::name::EVENT_RULES_TOPIC;
use protocol::properties::{self, name::KEYS};
use protocol::record::Record;
use registry::name::{self, Owner};
use registry::{Transfer, Update, id_in, misreading};
use remoting::{clock, pool};
use serde::Serialize;

use super::import::Connection;
use super::options::{TopicOptions, TopicReport};
use super::source::Source;
use crate::batches::{can_be_opened, each_opened};
use crate::error::Error;
use crate::registry_records::{RegistryRecords, each_record};

const WITHOUT: &str = "add --without-schemas to restore only the messages";

/// Stores the subjects, unless this is a dry run. `first` gets the configuration of a cluster that has none.
pub(super) fn restore(
    connection: &Connection,
    (sources, records): (&[Source<'_>], &RegistryRecords),
    first: &Master,
    options: &TopicOptions,
    report: &mut TopicReport,
) -> Result<(), Error> {
    let source = records.registry();
    let mut ids = BTreeSet::new();
    for group in sources.iter().filter(|_| source.subjects().len() > 0) {
        let mut see = |record: &Record<'_>| {
            ids.extend(id_in(record).filter(|id| source.schema(*id).is_some()));
            Ok(())
        };
        group.each_message(&mut |record| {
            if can_be_opened(record) { each_opened(record, &mut see) } else { see(record) }
        })?;
        if options.with_delayed {
            group.each_delayed(&mut see)?;
        }
    }
    let own = source.subjects().filter(|it| it.owner() == Owner::Topic(&options.topic));
    let rename = |it: &str| (it.to_owned(), name::with_topic(it, &options.topic, &options.target));
    let selected = BTreeMap::from_iter(own.map(|it| rename(&it.name)));
    if selected.is_empty() && ids.is_empty() {
        return Ok(());
    }
    let (holder, stored) = connection.runtime.block_on(read(connection))?;
    let target = stored.registry();
    if let Some(reason) = ids.iter().find_map(|id| misreading(&source, &target, *id)) {
        return Err(Error::Invalid(format!(
            "nothing was changed, because the messages would be misread: {reason}; use another cluster, or {WITHOUT}"
        )));
    }
    let (updates, warnings) = Transfer { source: source.into(), selected, ids, sites: None }
        .plan(target, clock::now_ms());
    report.differences.extend(warnings);
    report.subjects = updates.iter().map(|it| it.after.name.clone()).collect();
    if options.dry_run || updates.is_empty() {
        return Ok(());
    }
    if holder.is_none() {
        connection.runtime.block_on(create_topics(connection, first))?;
    }
    let holder = holder.as_ref().unwrap_or(first);
    let mut written = BTreeSet::new();
    for Update { schemas, after, .. } in &updates {
        for (id, schema) in schemas {
            let key = name::id_key(*id);
            if stored.revision(&key).is_none() && written.insert(id) {
                put(connection, holder, &key, None, &**schema)?;
            }
        }
        let key = name::key(&after.name);
        put(connection, holder, &key, stored.revision(&key), &after.record())?;
    }
    Ok(())
}

/// The master that stores the cluster's configuration, and the records of the registry.
async fn read(
    Connection { cluster, .. }: &Connection,
) -> Result<(Option<Master>, RegistryRecords), Error> {
    let mut records = RegistryRecords::default();
    let route = cluster.route_if_any(EVENT_RULES_TOPIC).await?;
    if route.is_none() && cluster.route_if_any(RULES_MARKER_TOPIC).await?.is_none() {
        return Ok((None, records));
    }
    let queue = route.and_then(|it| queues(EVENT_RULES_TOPIC, &it, protocol::perm::READ).pop());
    let down = || {
        format!("the broker group that stores the schema registry is down; start it, or {WITHOUT}")
    };
    let queue = queue.ok_or_else(|| Error::Interrupted(down()))?;
    each_record(cluster, &queue, |record| records.see(record)).await?;
    Ok((Some(Master { name: queue.queue.broker_name, address: queue.address }), records))
}

async fn create_topics(
    Connection { cluster, .. }: &Connection,
    holder: &Master,
) -> Result<(), Error> {
    let attributes = Some("+cleanup.policy=COMPACTION".to_owned());
    cluster
        .ask(
            &holder.address,
            &CreateTopic { attributes, ..CreateTopic::plain(EVENT_RULES_TOPIC, 1) },
        )
        .await?;
    for other in cluster.masters().await?.iter().filter(|it| it.name != holder.name) {
        cluster.ask(&other.address, &CreateTopic::plain(RULES_MARKER_TOPIC, 1)).await?;
    }
    Ok(())
}

fn put(
    Connection { cluster, runtime }: &Connection,
    holder: &Master,
    key: &str,
    expected: Option<i64>,
    value: &impl Serialize,
) -> Result<(), Error> {
    let body = format!(r#"{{"value":{}}}"#, Exact::of(value).map_err(io::Error::other)?);
    let topic = EVENT_RULES_TOPIC;
    let keys = properties::encode([(KEYS, key)]);
    let condition = Condition { topic, key, expected };
    let entry = GroupEntry::plain(topic, -1, body.as_bytes(), &keys);
    let request = append::request(&holder.name, Some(condition), &[entry], clock::now_ms());
    let reply =
        runtime.block_on(cluster.call(&holder.address, request.map_err(io::Error::other)?))?;
    pool::successful(reply).map(drop).map_err(|it| {
        Error::Interrupted(format!(
            "cannot store the record `{key}`: {it}; repeat the command, or {WITHOUT}"
        ))
    })
}
