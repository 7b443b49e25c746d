//! Gives a restored topic the settings that only Kafka's clients use.
//!
//! They are not attributes, but stand in the topic's record. A record counts for the topic whose `kafka.id` it has.

use std::collections::BTreeMap;

use admin::cluster::Master;
use admin::scope::Scope;
use protocol::attributes::{KAFKA_ID, KAFKA_NAME};
use protocol::kafka::TopicRecord;
use protocol::kafka::placement::derived_id;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;

use super::config_topic::ConfigTopic;
use super::import::Connection;
use super::options::TopicOptions;
use super::source::Source;
use super::target::Target;
use crate::config_records::{ConfigRecords, KAFKA_TOPIC_PREFIX, KAFKA_TOPICS};
use crate::error::Error;

/// The record of a topic that is about to be created.
#[derive(Debug)]
pub(super) struct NewRecord {
    stored: ConfigTopic,
    key: String,
    record: TopicRecord,
}

impl NewRecord {
    /// `first` gets the records of a cluster that has none.
    pub(super) fn store(self, connection: &Connection, first: &Master) -> Result<(), Error> {
        let Self { mut stored, key, record } = self;
        stored.put(connection, first, &key, &record, "repeat the command")
    }
}

/// Returns the record for a new topic, and adds its id to the planned topics. Settings that cannot be restored become
/// a difference.
pub(super) fn plan(
    connection: &Connection,
    (sources, records): (&[Source<'_>], Option<&ConfigRecords>),
    target: &mut Target<'_>,
    options: &TopicOptions,
) -> Result<Option<NewRecord>, Error> {
    let name = &options.target;
    let ids = Vec::from_iter(sources.iter().filter_map(|it| it.config.attributes.get(KAFKA_ID)));
    if records.is_none() && !ids.is_empty() {
        let warning = "the broker group that stored the settings of Kafka's topics is not part of the restore, so \
                       settings such as message.timestamp.type are not restored";
        target.differences.insert(warning.to_owned());
    }

    let original = records.and_then(|records| records.kafka_topic(&options.topic));
    let Some(original) = original.filter(|record| {
        ids.contains(&&record.id) && (!record.settings.is_empty() || record.lead_ms.is_some())
    }) else {
        return Ok(None);
    };

    let Some(stored) = ConfigTopic::read(connection, KAFKA_TOPICS)? else {
        return Err(Error::Interrupted(
            "nothing was changed, because the broker group that stores the settings of Kafka's topics is down; start it"
                .to_owned(),
        ));
    };
    let previous = stored.records.kafka_topic(name).unwrap_or_default();
    if target.has_topic || !may_replace(connection, &stored, &previous)? {
        if !original.settings.is_empty() && original.settings != previous.settings {
            let pairs = original.settings.iter().map(|(key, value)| format!("{key}={value}"));
            let pairs = Vec::from_iter(pairs).join(", ");
            target.differences.insert(format!(
                "`{name}` does not get these settings of the backup; set them with a Kafka client: {pairs}"
            ));
        }
        return Ok(None);
    }

    let mut record = TopicRecord {
        id: derived_id(name, &previous.id),
        name: protocol::kafka::kafka_name(name),
        settings: original.settings,
        // The producers of the original topic continue with their sequence numbers, as after a deletion.
        former: BTreeMap::from([(String::new(), clock::now_ms())]),
        lead_ms: original.lead_ms,
        ..TopicRecord::default()
    };
    target.created.sort_by(|one, other| one.0.name.cmp(&other.0.name));
    for (master, config) in &mut target.created {
        record.add_queues(&master.name, config.read_queue_nums);
        if let Some(written) = config.attributes.get(&format!("+{KAFKA_NAME}")) {
            record.name.clone_from(written);
        }
        config.attributes.insert(format!("+{KAFKA_ID}"), record.id.clone());
    }
    Ok(Some(NewRecord { stored, key: format!("{KAFKA_TOPIC_PREFIX}{name}"), record }))
}

/// RocketMQ cannot store a record conditionally. Clusters that share nameservers also share the records, so the
/// `previous` record can belong to another one.
fn may_replace(
    Connection { cluster, runtime }: &Connection,
    stored: &ConfigTopic,
    previous: &TopicRecord,
) -> Result<bool, Error> {
    let Some(holder) = &stored.holder else { return Ok(true) };
    let status = cluster.plain(&holder.address, RequestCode::GetGroupStatus, Vec::new());
    if runtime.block_on(status).is_err_and(|error| error.is(ReplyCode::RequestCodeNotSupported)) {
        return Ok(false);
    }

    let own = runtime.block_on(cluster.info())?.broker_addr_table;
    let all = runtime.block_on(cluster.with_scope(Scope::All).info())?.broker_addr_table;
    let mut groups = previous.partitions.iter().map(|(group, _)| group);
    Ok(groups.all(|group| own.contains_key(group) || !all.contains_key(group)))
}
