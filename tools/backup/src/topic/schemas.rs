//! Adds the subjects that the messages of a restored topic need to the schema registry of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use admin::cluster::Master;
use protocol::record::Record;
use registry::name::{self, Owner};
use registry::{Transfer, Update, id_in, misreading};
use remoting::clock;

use super::config_topic::ConfigTopic;
use super::import::Connection;
use super::options::{TopicOptions, TopicReport};
use super::source::Source;
use crate::batches::{can_be_opened, each_opened};
use crate::config_records::{ConfigRecords, REGISTRY};
use crate::error::Error;

const WITHOUT: &str = "add --without-schemas to restore only the messages";

/// Stores the subjects, unless this is a dry run. `first` gets the configuration of a cluster that has none.
pub(super) fn restore(
    connection: &Connection,
    (sources, records): (&[Source<'_>], &ConfigRecords),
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
    let Some(mut stored) = ConfigTopic::read(connection, REGISTRY)? else {
        return Err(Error::Interrupted(format!(
            "the broker group that stores the schema registry is down; start it, or {WITHOUT}"
        )));
    };
    let target = stored.records.registry();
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
    let advice = format!("repeat the command, or {WITHOUT}");
    let mut written = BTreeSet::new();
    for Update { schemas, after, .. } in &updates {
        for (id, schema) in schemas {
            let key = name::id_key(*id);
            if stored.records.revision(&key).is_none() && written.insert(id) {
                stored.put(connection, first, &key, &**schema, &advice)?;
            }
        }
        let key = name::key(&after.name);
        stored.put(connection, first, &key, &after.record(), &advice)?;
    }
    Ok(())
}
