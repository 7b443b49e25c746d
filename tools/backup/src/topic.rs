//! Restores one topic into a running cluster.

mod config_topic;
mod earlier;
mod import;
mod kafka_settings;
mod options;
mod schemas;
mod source;
mod target;

use std::collections::{BTreeMap, BTreeSet};

use admin::cluster::Cluster;
use protocol::attributes::KAFKA_NAME;
use protocol::kafka::placement::has_kafka_placement;
use protocol::naming::{Name, is_kafka_topic};
use protocol::record::Record;
use protocol::{internal, name};
use remoting::clock::rfc3339;

use crate::error::Error;
use crate::image::{Image, Visitor, candidates};
use crate::observer::{Meter, Observer};
use crate::offsets::Offsets;
use crate::repository::Repository;
use crate::select::{Point, groups_at};
use crate::{batches, state};
use import::{Connection, Importer};
pub use options::{TopicGroup, TopicOptions, TopicReport};
use source::{Configuration, Source};
use target::Target;

/// Copies the messages of a topic from all broker groups of a backup. A repeated call for the same point continues the
/// earlier one, and stores nothing twice.
///
/// The calling thread must not belong to an asynchronous runtime.
pub fn restore_topic(
    cluster: &Cluster,
    repository: &Repository,
    point: &Point,
    options: &TopicOptions,
    observer: &dyn Observer,
) -> Result<TopicReport, Error> {
    let source = parse_name("--topic", &options.topic)?;
    let target = parse_name("--as", &options.target)?;
    check_names(source.stored(), target.stored())?;

    let connection = Connection::new(cluster)?;
    let mut renamed = None;
    if target != source {
        renamed = Some(connection.runtime.block_on(cluster.resolve_topic(&target))?);
    }
    let restore = |topic: &str| {
        let stored_target = renamed.as_deref().unwrap_or(topic).to_owned();
        let stored =
            TopicOptions { topic: topic.to_owned(), target: stored_target, ..options.clone() };
        restore_stored(&connection, repository, point, &stored, &target, observer)
    };

    // As for a Kafka client, the name stands for the topic of a bus if only that exists.
    match (restore(source.stored()), source.bus_topic()) {
        (Err(Error::NotFound(first)), Some(bus_topic)) => match restore(&bus_topic) {
            Err(Error::NotFound(_)) => Err(Error::NotFound(first)),
            result => result,
        },
        (result, _) => result,
    }
}

/// `options` has the stored names, and `written` is the target as the user has named it.
fn restore_stored(
    connection: &Connection,
    repository: &Repository,
    point: &Point,
    options: &TopicOptions,
    written: &Name,
    observer: &dyn Observer,
) -> Result<TopicReport, Error> {
    let masters = target::masters(connection, &options.target)?;
    let (sources, configuration) = sources(repository, point, options, observer)?;
    let mut target = Target::plan(connection, masters, &sources, options)?;
    if let Some(name) = kafka_name(&sources, options, written) {
        for (_, config) in &mut target.created {
            config.attributes.insert(format!("+{KAFKA_NAME}"), name.clone());
        }
    }

    let kafka_topics = configuration.kafka_topics.as_ref();
    let settings =
        kafka_settings::plan(connection, (&sources, kafka_topics), &mut target, options)?;

    let newest = sources.iter().map(|source| &source.image).max_by_key(|it| &it.backup.id);
    let newest = &newest.expect("a topic that was found has a source").backup;
    let mut report = TopicReport {
        backup: newest.id.clone(),
        time_ms: point.time_ms.unwrap_or_else(|| newest.time_ms()),
        created: target.created.iter().map(|(master, _)| master.name.clone()).collect(),
        other_messages: target.other_messages,
        differences: target.differences.clone(),
        ..TopicReport::default()
    };
    match configuration.registry {
        _ if options.without_schemas => {}
        Some(records) => {
            let first = &target.importers[0].master;
            schemas::restore(connection, (&sources, &records), first, options, &mut report)?;
        }
        None if options.without.is_empty() => {}
        None => {
            let warning = "if a group in --without-broker stored the schema registry, the schemas of the messages are not restored";
            report.differences.insert(warning.to_owned());
        }
    }
    if options.dry_run {
        return copy(&sources, target.importers, options, &mut report, observer).map(|()| report);
    }
    // A repeated restore finds the topic, so its settings must be stored before it.
    if let Some(settings) = settings {
        settings.store(connection, &target.importers[0].master)?;
    }
    target.create(connection)?;
    let copied = copy(&sources, target.importers, options, &mut report, observer);
    copied.map_err(|error| Error::Unfinished {
        topic: options.target.clone(),
        point: match point.time_ms {
            Some(time_ms) => format!("--to {}", rfc3339(time_ms)),
            None => format!("the backup {}", report.backup),
        },
        source: Box::new(error),
    })?;
    Ok(report)
}

/// The Kafka name of a new topic: the name that the user has given, or else the one that it had in the backup.
fn kafka_name(sources: &[Source<'_>], options: &TopicOptions, written: &Name) -> Option<String> {
    // The attribute also keeps the placement of keys, so a copy of a Kafka topic needs it under any name.
    let places_keys = sources.iter().any(|source| {
        has_kafka_placement(
            &options.topic,
            &source.config.attributes,
            source.state.mapping.is_some(),
        )
    });
    let plain = (places_keys && !written.is_translated() && is_kafka_topic(written.written()))
        .then(|| written.to_string());

    let given = written.topic_attribute().or(plain).filter(|_| written.stored() == options.target);
    given.or_else(|| {
        let source = sources.first().filter(|_| options.topic == options.target)?;
        Name::of_topic(&options.topic, &source.config.attributes).topic_attribute()
    })
}

fn parse_name(flag: &str, written: &str) -> Result<Name, Error> {
    Name::topic(written).map_err(|error| Error::Invalid(format!("{flag}: {error}")))
}

fn check_names(topic: &str, target: &str) -> Result<(), Error> {
    let refusal = if name::is_system_topic(topic) {
        format!("`{topic}` is a system topic; only the restore of a whole broker group includes it")
    } else if let Some(contents) = internal::contents(target) {
        format!("the topic `{target}` holds {contents}; choose another name with --as")
    } else {
        return Ok(());
    };
    Err(Error::Invalid(refusal))
}

/// The broker groups that had the topic, and the configuration of their cluster.
fn sources<'a>(
    repository: &'a Repository,
    point: &Point,
    options: &TopicOptions,
    observer: &dyn Observer,
) -> Result<(Vec<Source<'a>>, Configuration), Error> {
    let backups = candidates(repository, point)?;
    let mut images = Vec::new();
    let mut groups = groups_at(&backups, point);
    if groups.is_empty() {
        return Err(Error::Invalid(format!(
            "{} has no backup that covers this time; `ferromq backup list` shows the covered ranges",
            repository.location()
        )));
    }
    if let Some(unknown) = options.without.iter().find(|it| !groups.contains(it.as_str())) {
        let known = Vec::from_iter(groups).join(", ");
        return Err(Error::Invalid(format!(
            "--without-broker {unknown}: the backup has the groups {known}"
        )));
    }
    groups.retain(|group| !options.without.iter().any(|it| it == group));
    if groups.is_empty() {
        return Err(Error::Invalid(
            "--without-broker leaves out all groups of the backup".to_owned(),
        ));
    }
    let mut refusal = None;
    for group in groups {
        match Image::open(repository, &backups, group, point) {
            Ok(image) => images.push(image),
            Err(Error::Invalid(text)) => refusal = refusal.or(Some((group, text))),
            Err(error) => return Err(error),
        }
    }
    if let Some((group, mut text)) = refusal {
        if !images.is_empty() {
            text +=
                &format!(". To restore the topic without that group, add --without-broker {group}");
        }
        return Err(Error::Invalid(text));
    }
    let meter = Meter::start(observer, "searching the log, in MiB");
    meter.expect(images.iter().map(Image::log_bytes).sum());
    let mut sources = Vec::<Source<'_>>::new();
    let mut deleted_ms = Vec::new();
    let mut configuration = Configuration::default();
    for image in images {
        sources.extend(Source::find(
            image,
            &options.topic,
            &meter,
            &mut deleted_ms,
            &mut configuration,
        )?);
    }
    // A retirement copies a compacted topic, and only one of the two is readable at any time.
    if sources.iter().any(|it| it.is_compacted() && protocol::perm::may_read(it.config.perm)) {
        sources.retain(|it| !it.is_compacted() || protocol::perm::may_read(it.config.perm));
    }
    if sources.is_empty() {
        let advice = deleted_ms.iter().min().map(|time_ms| {
            format!(
                "; it was deleted at {}, so choose an earlier time with --to",
                rfc3339(*time_ms)
            )
        });
        let topic = &options.topic;
        let advice = advice.unwrap_or_default();
        return Err(Error::NotFound(format!("the backup has no topic `{topic}`{advice}")));
    }
    Ok((sources, configuration))
}

fn copy(
    sources: &[Source<'_>],
    mut importers: Vec<Importer<'_>>,
    options: &TopicOptions,
    report: &mut TopicReport,
    observer: &dyn Observer,
) -> Result<(), Error> {
    let label = if options.dry_run { "counting" } else { "restoring" };
    let meter = Meter::start(observer, &format!("{label} messages, in MiB"));
    let segments = segments(sources);
    let segment_of = |record: &Record<'_>| {
        let starts = segments.get(&record.queue_id);
        starts.map_or(0, |starts| starts.range(..=record.queue_offset).count())
    };
    // During a retirement, two groups have the same messages of a static topic.
    let mut copied = BTreeMap::<i32, Offsets>::new();
    for round in 0..=segments.values().map(BTreeSet::len).max().unwrap_or(0) {
        for (source, importer) in sources.iter().zip(&mut importers) {
            let mut restore = |record: &Record<'_>| {
                let offsets = state::offsets(record);
                for (group, committed) in &source.state.offsets {
                    let first = committed.get(&record.queue_id).copied().unwrap_or(0);
                    if let unread @ 1.. = offsets.end.saturating_sub(first.max(offsets.start)) {
                        *report.consumers.entry(group.clone()).or_default() +=
                            unread.cast_unsigned();
                    }
                }
                meter.add(record.body.len() as u64);
                importer.add_message(record)
            };

            source.each_message(&mut |record| {
                if segment_of(record) != round {
                    return Ok(());
                }
                if source.state.mapping.is_none() || source.is_compacted() {
                    return restore(record);
                }
                each_new(record, copied.entry(record.queue_id).or_default(), &mut restore)
            })?;
            importer.flush()?;
        }
    }
    for (source, mut importer) in sources.iter().zip(importers) {
        source.each_delayed(&mut |record| importer.add_delayed(record))?;
        importer.flush()?;
        for group in source.state.offsets.keys() {
            report.consumers.entry(group.clone()).or_default();
        }
        let open_transactions = source.open_transactions;
        let damaged = source.damaged;
        report.groups.push(TopicGroup { open_transactions, damaged, ..importer.counts });
    }
    report.consumers.retain(|group, _| !internal::is_group(group));
    Ok(())
}

/// Visits the messages of a record that are not among the `copied` ones of its queue, and adds them to these.
fn each_new(record: &Record<'_>, copied: &mut Offsets, see: Visitor<'_>) -> Result<(), Error> {
    let mut offsets = state::offsets(record);
    if !copied.overlaps(offsets.clone()) {
        copied.insert(offsets);
        return see(record);
    }
    if !batches::can_be_opened(record) || offsets.all(|it| copied.contains(it)) {
        return Ok(());
    }
    batches::each_opened(record, &mut |message| each_new(message, copied, see))
}

/// The offsets at which each queue of a static topic has moved. A queue that has moved is in order only if its
/// segments are copied one after another, from whichever group has each.
fn segments(sources: &[Source<'_>]) -> BTreeMap<i32, BTreeSet<i64>> {
    let mut all = BTreeMap::<i32, BTreeSet<i64>>::new();
    for mapping in sources.iter().filter_map(|source| source.state.mapping.as_ref()) {
        for (queue_id, segments) in &mapping.hosted_queues {
            let starts = segments.iter().map(|it| it.logic_offset).filter(|start| *start > 0);
            all.entry(*queue_id).or_default().extend(starts);
        }
    }
    all
}
