//! The master of one broker group, and the requests that scaling sends to it.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::append::{self, Condition, GroupEntry};
use protocol::body::scaling::{Dependents, GroupStatus, ScalingChange};
use protocol::body::{ClusterInfo, MessageQueue, TopicConfigAndMappingSerializeWrapper};
use protocol::fields::Fields;
use protocol::header::send::{AppendGroupReply, ReadKey};
use protocol::json::{self, Dialect};
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::{clock, pool};

use crate::cluster::{BrokerQueue, Cluster, body};
use crate::error::{Error, MissingBroker};
use crate::pull::{Pull, Status};
use crate::scope::Scope;

/// A broker waits for its disk, its replicas and its nameservers before it answers a change.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// The namespace in which nameservers record the group of each compacted topic and deduplication window.
pub(super) const CLAIMS: &str = "FERROMQ_COMPACTED_TOPICS";
const PULL_MESSAGES: i32 = 512;

#[derive(Debug, Clone)]
pub struct Group {
    pub cluster: Cluster,
    pub name: String,
    pub address: String,
}

impl Group {
    /// Fails if the group has no registered master.
    pub fn of(cluster: &Cluster, info: &ClusterInfo, name: &str) -> Result<Self, Error> {
        let master = info.broker_addr_table.get(name).and_then(|it| it.broker_addrs.get(&0));
        if let Some(group) =
            info.broker_addr_table.get(name).filter(|it| it.broker_addrs.is_empty())
        {
            return Err(MissingBroker::without_master(group).into());
        }
        let address = master.cloned().ok_or_else(|| Error::BrokerUnavailable {
            broker: name.to_owned(),
            reason: "it has no registered master".to_owned(),
        })?;
        Ok(Self { cluster: cluster.clone(), name: name.to_owned(), address })
    }

    /// The client for adding or retiring a group, which must be in the scope. It sees all clusters of the nameservers,
    /// because they share the records of rules, flows and mirrors.
    pub(super) async fn client(cluster: &Cluster, name: &str) -> Result<Cluster, Error> {
        Self::peers(&cluster.info().await?, name)?;
        Ok(cluster.with_scope(Scope::All))
    }

    /// The names of the other groups in the cluster of `name`. Fails if `name` is unknown.
    pub fn peers(info: &ClusterInfo, name: &str) -> Result<Vec<String>, Error> {
        let groups = &info.broker_addr_table;
        let own = groups.get(name).ok_or_else(|| {
            let known = groups.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
            Error::NotFound(format!(
                "the broker group `{name}` is not registered; registered groups: {known}"
            ))
        })?;
        let peers =
            groups.values().filter(|it| it.cluster == own.cluster && it.broker_name != name);
        Ok(peers.map(|it| it.broker_name.clone()).collect())
    }

    /// Returns `None` for RocketMQ.
    pub async fn status(&self) -> Result<Option<GroupStatus>, Error> {
        match self.cluster.plain(&self.address, RequestCode::GetGroupStatus, Vec::new()).await {
            Err(error) if error.is(ReplyCode::RequestCodeNotSupported) => Ok(None),
            reply => body(&reply?).map(Some),
        }
    }

    pub async fn dependents(&self) -> Result<Dependents, Error> {
        let reply = self.cluster.plain(&self.address, RequestCode::GetDependents, Vec::new()).await;
        body(&reply.map_err(|it| it.with_upgrade_advice("be retired"))?)
    }

    pub async fn change(&self, change: ScalingChange) -> Result<GroupStatus, Error> {
        let code = RequestCode::ApplyScalingChange;
        let json = json::write(&change, Dialect::Standard);
        body(&self.cluster.plain(&self.address, code, json).await?)
    }

    pub async fn set_status(&self, status: GroupStatus) -> Result<GroupStatus, Error> {
        self.change(ScalingChange { status: Some(status), ..ScalingChange::default() }).await
    }

    /// All topics, with the mappings of the static ones.
    pub async fn topics(&self) -> Result<TopicConfigAndMappingSerializeWrapper, Error> {
        let mut all = TopicConfigAndMappingSerializeWrapper::default();
        let add = |page| {
            let page: TopicConfigAndMappingSerializeWrapper = body(&page)?;
            all.topic_config_table.extend(page.topic_config_table);
            all.topic_queue_mapping_detail_map.extend(page.topic_queue_mapping_detail_map);
            Ok(())
        };
        let code = RequestCode::GetAllTopicConfig;
        self.cluster.pages(&self.address, code, Fields::default(), add).await?;
        Ok(all)
    }

    /// The committed offsets by topic, group and queue.
    pub async fn offsets(&self) -> Result<Offsets, Error> {
        let all = self.cluster.all_consume_stats(&self.address, false).await?;
        let mut offsets = Offsets::new();
        for (group, stats) in all.consume_stats_list.into_iter().flatten() {
            for (queue, it) in stats.into_iter().flat_map(|it| it.offset_table) {
                let queues = offsets.entry(queue.topic).or_default().entry(group.clone());
                queues.or_default().insert(queue.queue_id, it.consumer_offset.max(0));
            }
        }
        Ok(offsets)
    }

    /// Reads the next records that have one of `tags`, and moves `offset` past them. Returns `None` at the end of the
    /// queue, and if the topic does not exist.
    pub async fn read(
        &self,
        queue: (&str, i32),
        tags: &str,
        offset: &mut i64,
    ) -> Result<Option<Vec<u8>>, Error> {
        self.read_with(queue, Pull { tags, ..Pull::default() }, offset).await
    }

    /// Like [`Self::read`], with other options than the tags.
    pub(super) async fn read_with(
        &self,
        (topic, queue_id): (&str, i32),
        options: Pull<'_>,
        offset: &mut i64,
    ) -> Result<Option<Vec<u8>>, Error> {
        let queue = MessageQueue::new(topic, self.name.as_str(), queue_id);
        let queue = BrokerQueue { queue, address: self.address.clone() };
        loop {
            let options = Pull { messages: PULL_MESSAGES, ..options };
            let (pulled, reply) = match self.cluster.pull_records(&queue, *offset, options).await {
                Err(error) if error.is(ReplyCode::TopicNotExist) => return Ok(None),
                pulled => pulled?,
            };
            if pulled.next <= *offset {
                return Ok(None);
            }
            *offset = pulled.next;
            if pulled.status == Status::Found {
                return Ok(Some(reply.body.to_vec()));
            }
        }
    }

    /// The offset and the value of each key in a queue of a compacted topic.
    pub async fn values(&self, queue: (&str, i32)) -> Result<Values, Error> {
        let mut values = Values::new();
        let mut offset = 0;
        while let Some(bytes) = self.read(queue, "*", &mut offset).await? {
            for (record, _) in records(&bytes)? {
                let key =
                    properties::get_str(record.properties, property::KEYS).unwrap_or_default();
                values.insert(key.to_owned(), (record.queue_offset, record.body.to_vec()));
            }
        }
        values.retain(|_, (_, value)| !value.is_empty());
        Ok(values)
    }

    /// The offset and the value of one key.
    pub async fn get(&self, topic: &str, key: &str) -> Result<Option<(i64, Vec<u8>)>, Error> {
        let request = ReadKey { broker_name: None, topic: topic.to_owned(), key: key.to_owned() };
        let reply = match self.cluster.ask(&self.address, &request).await {
            Err(error) if error.is(ReplyCode::TopicNotExist) => return Ok(None),
            reply => reply?.1,
        };
        Ok(records(&reply.body)?.first().map(|(it, _)| (it.queue_offset, it.body.to_vec())))
    }

    /// Stores values together, provided that the first key is at the offset `expected`. Returns its new offset.
    pub async fn put(
        &self,
        topic: &str,
        expected: Option<i64>,
        values: &[(&str, &[u8])],
    ) -> Result<Option<i64>, Error> {
        let keys: Vec<_> =
            values.iter().map(|it| properties::encode([(property::KEYS, it.0)])).collect();
        let entries =
            values.iter().zip(&keys).map(|(it, key)| GroupEntry::plain(topic, -1, it.1, key));
        let condition = Some(Condition { topic, key: values[0].0, expected });
        let request =
            append::request(&self.name, condition, &Vec::from_iter(entries), clock::now_ms());
        let request = request.map_err(|error| Error::Invalid(error.to_string()))?;
        let code = request.code;
        let reply = pool::successful(self.cluster.call(&self.address, request).await?);
        let reply = reply.map_err(|failed| Error::of(&self.address, code, failed))?;
        let header = reply.fields.read::<AppendGroupReply>();
        Ok(header.map_err(|error| Error::unreadable(&self.address, error))?.key_offset)
    }
}

pub type Offsets = BTreeMap<String, BTreeMap<String, BTreeMap<i32, i64>>>;
pub type Values = BTreeMap<String, (i64, Vec<u8>)>;

/// Decodes stored records, each with its bytes.
pub fn records(mut rest: &[u8]) -> Result<Vec<(Record<'_>, &[u8])>, Error> {
    let mut all = Vec::new();
    while !rest.is_empty() {
        let (record, size) =
            Record::decode(rest).map_err(|it| Error::unreadable("a broker", it))?;
        all.push((record, &rest[..size]));
        rest = &rest[size..];
    }
    Ok(all)
}
