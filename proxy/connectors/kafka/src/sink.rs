//! The target `kafka`: its parameters, and the record and the partition of each event.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use ::events::event::Event;
use ::events::event::message::PLAIN;
use ::events::rule::{Batch, Invalid, Target};
use bytes::Bytes;
use connector::tombstone::Tombstone;
use connector::{
    CompiledTarget, Connector, Context, Delivery, Finding, Outgoing, Parameter, Receipt, Settings,
    Sink, SinkError, ValueKind,
};
use futures_util::future::BoxFuture;
use protocol::kafka::batch::{Header, Record};
use protocol::kafka::codec::Codec;
use protocol::kafka::partition_of;
use remoting::clock;

use crate::cluster::{self, Cluster, Operation, PAUSES, Topic, check_topic};
use crate::error::Error;
use crate::events;
use crate::producer::{Queue, produce};
use crate::registry;
use crate::serdes::Serializer;

pub const TARGET: Connector = Connector {
    name: "kafka",
    title: "Kafka",
    help: "Writes each event as a record to a Kafka topic.",
    page: "connectors/kafka.md",
    batch: Some(Batch { count: 2000, bytes: 1 << 20, window_ms: 5 }),
    timeout_ms: Some(30_000),
    parameters: &[
        cluster::BROKERS,
        Parameter::new("topic", "The topic.").required().with_example("orders").checked(check_topic),
        Parameter::new("key", "The key of the record. The default is the event's `partitionkey`."),
        Parameter::new("body", "The value of the record. The default is the data of the event."),
        Parameter::new("header.NAME", "A header of the record. It replaces headers of the same name."),
        Parameter::new(
            "tombstone",
            "With `true`, the value is null, which deletes the key from a compacted topic. That is the default for an \
             event without data that has `kafkatombstone` or a type that ends with `.tombstone`.",
        ),
        Parameter::new("partition", "The number of the partition. By default, it follows from the key.")
            .checked(|text| parse_partition(text).map(drop)),
        Parameter::setting("compression", ValueKind::Choice(Codec::NAMES), "The codec of record batches.")
            .with_default("none"),
        Parameter::setting(
            "cloudEvents",
            ValueKind::Boolean,
            "Whether the headers are the event's attributes, as in the binary mode of CloudEvents for Kafka.",
        )
        .with_default("false"),
        cluster::TLS,
        cluster::SASL,
        registry::URL,
        registry::CONNECTION,
        Parameter::setting("valueSubject", ValueKind::Text, "The subject in `registry` with which values are encoded."),
        Parameter::setting(
            "valueVersion",
            ValueKind::Integer(1, i32::MAX as i64),
            "The version of `valueSubject`. The default is the newest.",
        ),
        Parameter::setting("valueMessage", ValueKind::Text, "The Protobuf message of values. The default is the first."),
        Parameter::setting("keySubject", ValueKind::Text, "The subject in `registry` with which keys are encoded."),
    ],
    credentials: cluster::CREDENTIALS,
    check,
    open,
    ..Connector::DEFAULT
};

struct KafkaSink {
    target: Arc<CompiledTarget>,
    cluster: Cluster,
    codec: Codec,
    keys: Option<Serializer>,
    values: Option<Serializer>,
    writes_cloud_events: bool,
    /// The topic, unless it depends on the event.
    topic: Option<String>,
    /// Counts the batches, so that records without a key go to each partition in turn.
    turn: AtomicU32,
}

struct Addressed {
    topic: String,
    partition: Option<i32>,
    record: Record,
}

fn check(target: &Target) -> Result<(), Invalid> {
    let has = |key| target.config.contains_key(key);
    if has("registry") && !has("valueSubject") && !has("keySubject") {
        return Err(Invalid::new("config.registry", "needs `valueSubject` or `keySubject`"));
    }
    // Invalid values are reported when they are saved.
    Settings::new(TARGET.parameters, &target.config).map_or(Ok(()), |it| registry::check(&it))
}

fn open(target: Arc<CompiledTarget>, context: Arc<Context>) -> Result<Box<dyn Sink>, Invalid> {
    let settings = target.settings()?;
    Ok(Box::new(KafkaSink {
        keys: Serializer::new(&context, &settings, "key"),
        values: Serializer::new(&context, &settings, "value"),
        cluster: Cluster::new(context, target.target.connection.clone(), &settings, true)?,
        codec: Codec::named(settings.text("compression")),
        writes_cloud_events: settings.flag("cloudEvents"),
        topic: settings.text("topic").map(str::to_owned),
        turn: AtomicU32::new(0),
        target,
    }))
}

impl Sink for KafkaSink {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            let turn = (self.turn.fetch_add(1, Ordering::Relaxed) & 0x7fff_ffff) as i32;
            let mut topics: HashMap<String, Result<Arc<Topic>, Error>> = HashMap::new();
            let mut queues = BTreeMap::new();
            let mut failures = Vec::new();
            let started = clock::instant();
            for (index, delivery) in batch.iter().enumerate() {
                let Addressed { topic: name, partition, record } =
                    match self.encoded(delivery, started).await {
                        Ok(addressed) => addressed,
                        Err(error) if error.is_retryable => return Err(error),
                        Err(error) => {
                            failures.push((index, error));
                            continue;
                        }
                    };
                if !topics.contains_key(&name) {
                    topics.insert(name.clone(), self.describe(&name).await);
                }
                let topic = match &topics[&name] {
                    Ok(topic) => topic,
                    Err(error) if error.code.is_none() => return Err(error.clone().into()),
                    Err(error) => {
                        failures.push((index, SinkError::retryable(error)));
                        continue;
                    }
                };
                let count = topic.partitions();
                let by_key =
                    || record.key.as_deref().map_or(turn % count, |key| partition_of(key, count));
                let partition = partition.unwrap_or_else(by_key);
                let queue = queues
                    .entry((name, partition))
                    .or_insert_with(|| Queue::new(topic.clone(), partition));
                queue.push(index, record);
            }
            failures
                .extend(produce(&self.cluster, queues.into_values().collect(), self.codec).await);
            failures.sort_by_key(|(index, _)| *index);
            if failures.len() == batch.len() && failures.iter().all(|(_, error)| error.is_retryable)
            {
                return Err(failures.swap_remove(0).1);
            }
            Ok(Receipt { status: None, failures })
        })
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let Addressed { topic, partition, record } = self.address(delivery)?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mut head = format!("Kafka topic {topic}");
        head.extend(partition.map(|partition| format!(", partition {partition}")));
        head.extend(record.key.map(|key| format!(", key {:?}", text(&key))));
        head.extend(record.value.is_none().then_some(", tombstone"));
        head.extend(self.values.as_ref().map(|it| format!(", to be encoded with {}", it.subject)));
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| (text(name), text(value.as_deref().unwrap_or_default())));
        Ok(Outgoing { head, headers: headers.collect(), body: record.value.unwrap_or_default() })
    }

    fn check(&self) -> BoxFuture<'_, Option<Vec<Finding>>> {
        Box::pin(async move {
            let mut findings = self.cluster.check(self.topic.as_slice(), Operation::Write).await;
            for serializer in self.keys.iter().chain(&self.values) {
                findings
                    .extend(serializer.usable(clock::instant()).await.err().map(Finding::error));
            }
            Some(findings)
        })
    }
}

impl KafkaSink {
    /// A broker that creates a topic on demand reports it as missing at first.
    async fn describe(&self, name: &str) -> Result<Arc<Topic>, Error> {
        for pause in &PAUSES[..2] {
            match self.cluster.topic(name).await {
                Err(error) if error.is_stale_metadata() => tokio::time::sleep(*pause).await,
                result => return result,
            }
        }
        self.cluster.topic(name).await
    }

    /// Like [`Self::address`], with the key and the value in the formats of their subjects. Null stays null.
    async fn encoded(
        &self,
        delivery: &Delivery<'_>,
        started: Instant,
    ) -> Result<Addressed, SinkError> {
        let mut addressed = self.address(delivery)?;
        let Record { key, value, .. } = &mut addressed.record;
        for part in [(&self.keys, key), (&self.values, value)] {
            if let (Some(serializer), Some(bytes)) = part {
                *bytes = Box::pin(serializer.encode(bytes, started)).await?;
            }
        }
        Ok(addressed)
    }

    fn address(&self, delivery: &Delivery<'_>) -> Result<Addressed, SinkError> {
        let tombstone = Tombstone::of(&self.target, delivery)?;
        let (target, event) = match &tombstone {
            Some(Tombstone { target, event }) => (target, Cow::Borrowed(event)),
            None => (&*self.target, self.target.outgoing(delivery)?),
        };
        let topic = target.topic(&event)?;
        check_topic(&topic).map_err(SinkError::refused)?;
        let partition = target.text("partition", &event)?.map(|text| parse_partition(&text));
        let original = events::original(&event);
        let key = match (target.text("key", &event)?, &original) {
            (Some(key), _) => (!key.is_empty()).then(|| key.into()),
            (None, Some(original)) => original.key.clone(),
            (None, None) => events::key(&event),
        };
        let is_tombstone = match target.text("tombstone", &event)? {
            Some(flag) => flag == "true",
            // A step or an edit may have given the event data.
            None => {
                event.data.is_none()
                    && (event.attribute(events::TOMBSTONE) == Some("true")
                        || event.kind.ends_with(".tombstone")
                        || event.is_deletion()
                        || original.as_ref().is_some_and(|original| original.value.is_none()))
            }
        };
        let value = match self.values {
            _ if is_tombstone => None,
            Some(_) => Some(target.document(&event)?),
            // The value of a record can be a whole CloudEvent, and not only its data.
            None if !self.writes_cloud_events && !target.target.config.contains_key("body") => {
                let value = original.as_ref().and_then(|original| original.value.clone());
                Some(value.map_or_else(|| target.payload(&event), Ok)?)
            }
            None => Some(target.payload(&event)?),
        };

        let time_ms =
            original.as_ref().map_or_else(|| time_ms(&event), |original| original.time_ms);
        let headers = self.headers(&event, original)?;
        let record = Record { offset: 0, time_ms, key, value, headers };
        Ok(Addressed {
            topic,
            partition: partition.transpose().map_err(SinkError::refused)?,
            record,
        })
    }

    fn headers(&self, event: &Event, original: Option<Record>) -> Result<Vec<Header>, SinkError> {
        let header =
            |name: String, value: &str| (Bytes::from(name), Some(Bytes::from(value.to_owned())));
        let mut headers: Vec<Header> = if self.writes_cloud_events {
            let attributes = event.attributes().map(|(name, value)| match name {
                "datacontenttype" => header("content-type".to_owned(), value),
                _ => header(format!("ce_{name}"), value),
            });
            attributes
                .chain(event.others.iter().map(|(name, value)| header(name.clone(), value)))
                .collect()
        } else if let Some(original) = original {
            original.headers
        } else {
            events::headers(event).map_err(SinkError::refused)?
        };
        for (name, value) in self.target.prefixed("header.", event)? {
            headers.retain(|(known, _)| known != name.as_bytes());
            headers.push(header(name.to_owned(), &value));
        }
        Ok(headers)
    }
}

/// Retention follows the time of a record, so only a copied record or message keeps its old time.
fn time_ms(event: &Event) -> i64 {
    let time = event.time.as_deref().filter(|_| event.kind == events::RECORD_TYPE);
    let time = time.and_then(|time| time.parse::<jiff::Timestamp>().ok());
    let time_ms = time.map(jiff::Timestamp::as_millisecond).filter(|ms| *ms >= 0);

    let is_copy = matches!(event.kind.as_str(), events::RECORD_TYPE | PLAIN);
    time_ms.or_else(|| event.born_ms().filter(|_| is_copy)).unwrap_or_else(clock::now_ms)
}

fn parse_partition(text: &str) -> Result<i32, String> {
    text.parse()
        .ok()
        .filter(|it| *it >= 0)
        .ok_or_else(|| "`partition` must be a number from 0 on".to_owned())
}
