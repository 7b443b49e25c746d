//! The source `kafka`: its parameters, its partitions, and the reports to a consumer group.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use connector::{
    Commits, Context, Finding, Outlet, Parameter, Reading, SinkError, Source, SourceConnector,
    SourceError, SourceSetup, ValueKind,
};
use events::event::Event;
use events::rule::Invalid;
use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use remoting::blocking::spawn_blocking;
use tokio::sync::watch;

use crate::cluster::{self, Cluster, Operation};
use crate::error::{Error, Result};
use crate::events::Origin;
use crate::fetcher::{Fetcher, Lane};
use crate::offsets::{self, EARLIEST, LATEST};
use crate::partition::{PartitionReader, committed_batches};
use crate::position::Position;
use crate::registry;
use crate::serdes::Deserializer;
use crate::start::{Place, Start};
use crate::topics::{Topics, check_pattern};

/// The shortest interval between two reports of a partition's offset to the group.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The number of topics that match a pattern and on which `flow test --connections` tests the rights.
const CHECKED_TOPICS_MAX: usize = 100;

pub const SOURCE: SourceConnector = SourceConnector {
    name: "kafka",
    title: "Kafka",
    help: "Reads the committed records of Kafka topics.",
    page: "connectors/kafka.md",
    promise: "exactly once",
    parameters: &[
        cluster::BROKERS,
        Parameter::setting("topic", ValueKind::List(16), "A topic, or a list of topics. A `*` stands for any text.")
            .required()
            .with_example("orders")
            .checked(check_pattern),
        Parameter::setting(
            "start",
            ValueKind::Text,
            "Where a new flow begins: `earliest`, `latest`, or a time in RFC 3339 or in milliseconds since 1970.",
        )
        .with_default("latest")
        .checked(|text| Place::parse(text, 0).map(drop)),
        Parameter::setting(
            "group",
            ValueKind::Text,
            "A consumer group. A new flow begins at its offsets if it has any, and the flow copies its positions to it.",
        )
        .checked(check_group),
        cluster::TLS,
        cluster::SASL,
        registry::URL,
        registry::CONNECTION,
        Parameter::setting("decodeKeys", ValueKind::Boolean, "Whether `registry` decodes keys as well as values.")
            .with_default("false"),
        // The flow reads this parameter, as it does for its own topics.
        Parameter::setting(
            "mergeSchemas",
            ValueKind::Boolean,
            "Whether the changes of tables with the same name in several schemas or databases may \
             share a copy, as shards do.",
        )
        .with_default("false"),
    ],
    // A position contains the id of its topic, so another cluster is detected as a gap.
    identifying: &[],
    credentials: cluster::CREDENTIALS,
    check: registry::check,
    open,
};

#[derive(Debug)]
struct KafkaSource {
    cluster: Arc<Cluster>,
    fetcher: Fetcher,
    deserializer: Option<Deserializer>,
    topics: Topics,
    group: Option<String>,
    place: Place,
    is_reset: bool,
    /// The topics that existed when this process first asked. The flow stores no list while it waits for a topic.
    first_topics: OnceLock<HashSet<String>>,
}

fn open(
    setup: SourceSetup,
    context: Arc<Context>,
) -> std::result::Result<Box<dyn Source>, Invalid> {
    let settings = &setup.settings;
    let deserializer = Deserializer::new(&context, settings);
    let cluster = Arc::new(Cluster::new(context, setup.connection.clone(), settings, false)?);
    let place = Place::parse(settings.text("start").unwrap_or("latest"), setup.started_ms);
    Ok(Box::new(KafkaSource {
        fetcher: Fetcher::new(cluster.clone()),
        cluster,
        deserializer,
        topics: Topics::new(settings.list("topic")),
        group: settings.text("group").map(str::to_owned),
        place: place.map_err(|reason| Invalid::new("config.start", reason))?,
        is_reset: setup.resets > 0,
        first_topics: OnceLock::new(),
    }))
}

impl Source for KafkaSource {
    fn partitions(&self) -> BoxFuture<'_, std::result::Result<Vec<String>, SourceError>> {
        Box::pin(async move {
            let mut names = Vec::new();
            for (name, count) in self.list().await? {
                names.extend((0..count).map(|index| format!("{name}/{index}")));
            }
            Ok(names)
        })
    }

    fn has_fixed_partitions(&self) -> bool {
        false
    }

    fn read(&self, reading: Reading, outlet: Outlet) -> BoxFuture<'_, SourceError> {
        Box::pin(async move {
            let Err(error) = self.read_partition(reading, outlet).await;
            error.into()
        })
    }

    fn check(&self) -> BoxFuture<'_, Vec<Finding>> {
        Box::pin(async move {
            let (matching, failure) = match self.topics.matching(&self.cluster).await {
                Ok(matching) => (matching, None),
                Err(error) => (Default::default(), Some(error)),
            };
            let mut topics = self.topics.names.clone();
            topics.extend(matching.into_iter().take(CHECKED_TOPICS_MAX).map(|(name, _)| name));
            let mut findings = self.cluster.check(&topics, Operation::Read).await;
            // The check of the cluster reports a failure to reach it.
            if let Some(error) = failure.filter(|_| findings.is_empty()) {
                findings.push(Finding::error(format!("the topics cannot be listed: {error}")));
            }
            if findings.is_empty() && topics.is_empty() {
                findings.push(Finding::warning(self.no_match()));
            }
            if let (Some(group), Some(topic), true) =
                (&self.group, topics.first(), findings.is_empty())
                && let Err(error) = offsets::of_group(&self.cluster, group, topic, 0).await
                && !error.is_stale_metadata()
            {
                let fix = format!("grant the user Read on the group `{group}` with kafka-acls.sh");
                findings.push(Finding::error(error).fixed_by(fix));
            }
            if let Some(deserializer) = &self.deserializer {
                findings.extend(
                    deserializer.registry.get("schemas/types").await.err().map(Finding::error),
                );
            }
            findings
        })
    }

    fn sample(&self, count: usize) -> BoxFuture<'_, std::result::Result<Vec<Event>, SourceError>> {
        Box::pin(async move {
            let mut events = Vec::new();
            for (name, _) in self.list().await? {
                if events.len() >= count {
                    break;
                }
                let topic = self.cluster.load(&name, false).await?;
                for partition in 0..topic.partitions() {
                    if events.len() >= count {
                        break;
                    }
                    events.extend(self.newest(&topic, partition, count - events.len()).await?);
                }
            }
            for event in &mut events {
                match self.decode_again(event.clone()).await {
                    Ok(decoded) => *event = decoded,
                    Err(error) if error.is_retryable => return Err(Error::from(error).into()),
                    Err(error) => event
                        .data
                        .iter_mut()
                        .for_each(|it| it.set_decoded(Some(Err(error.to_string())))),
                }
            }
            Ok(events)
        })
    }

    fn decode_again(
        &self,
        mut event: Event,
    ) -> BoxFuture<'_, std::result::Result<Event, SinkError>> {
        Box::pin(async move {
            if let Some(deserializer) = &self.deserializer {
                deserializer.decode(&mut event).await?;
            }
            Ok(event)
        })
    }

    fn describe(&self, position: &str) -> String {
        Position::parse(position)
            .map_or_else(|_| position.to_owned(), |it| format!("offset {}", it.offset))
    }
}

impl KafkaSource {
    /// The selected topics, each with its number of partitions. A named topic must exist.
    async fn list(&self) -> Result<Vec<(String, i32)>> {
        let mut found = Vec::new();
        let mut missing = None;
        for name in &self.topics.names {
            match self.cluster.load(name, false).await {
                Ok(topic) => found.push((name.clone(), topic.partitions())),
                Err(error) if error.code == Some(ResponseError::UnknownTopicOrPartition) => {
                    missing = missing.or(Some(error));
                }
                Err(error) => return Err(error),
            }
        }
        found.extend(self.topics.matching(&self.cluster).await?);
        self.first_topics.get_or_init(|| found.iter().map(|(name, _)| name.clone()).collect());
        let missing = missing.or_else(|| found.is_empty().then(|| Error::new(self.no_match())));
        missing.map_or(Ok(found), Err)
    }

    fn no_match(&self) -> String {
        format!(
            "no topic that the user may describe matches `{}`",
            self.topics.patterns.join("`, `")
        )
    }

    /// Whether a partition was created after the start of the flow, which then had the partitions `first`.
    fn is_new(&self, topic: &str, partition: &str, first: &[String]) -> bool {
        let has = |name: &str| first.iter().any(|it| it == name);
        // A user can also add the name of an old topic to a flow.
        let is_named = self.topics.names.iter().any(|it| it == topic);
        self.first_topics.get().is_some_and(|topics| !topics.contains(topic))
            || !has(partition) && (has(&format!("{topic}/0")) || !is_named)
    }

    async fn read_partition(
        &self,
        reading: Reading,
        outlet: Outlet,
    ) -> Result<std::convert::Infallible> {
        let name = &reading.partition;
        let parsed =
            name.rsplit_once('/').and_then(|(topic, index)| Some((topic, index.parse().ok()?)));
        let (topic, partition) =
            parsed.ok_or_else(|| Error::new(format!("{name:?} is not a Kafka partition")))?;
        // In place of a missing position, the flow passes the names of the partitions that it had at its start.
        let position = reading.position.as_deref();
        let first: Option<Vec<String>> = position.and_then(|it| serde_json::from_str(it).ok());
        let is_new = first.as_ref().is_some_and(|first| self.is_new(topic, name, first));
        let start = Start {
            group: self.group.as_deref().filter(|_| !self.is_reset),
            place: if is_new { Place::Earliest } else { self.place },
        };
        let (progress, sent) = watch::channel((0, 0));
        let commits = outlet.commits();
        let reader = PartitionReader {
            cluster: &self.cluster,
            fetcher: &self.fetcher,
            deserializer: self.deserializer.as_ref(),
            topic,
            partition,
            start,
            skips_gaps: reading.skips_gaps,
            position: position.filter(|_| first.is_none()).map(Position::parse).transpose()?,
            outlet,
            progress,
        };
        tokio::select! {
            error = Box::pin(reader.run()) => Err(error),
            Some(never) = self.report(topic, partition, sent, commits) => match never {},
        }
    }

    /// Copies committed positions to the group. A failure does not stop the flow, which has its own positions.
    async fn report(
        &self,
        topic: &str,
        partition: i32,
        mut sent: watch::Receiver<(u64, i64)>,
        mut commits: Commits,
    ) -> Option<std::convert::Infallible> {
        let group = self.group.as_deref()?;
        let mut is_failing = false;
        loop {
            sent.changed().await.ok()?;
            let (number, offset) = *sent.borrow_and_update();
            commits.reach(number).await;
            match offsets::store(&self.cluster, group, topic, partition, offset).await {
                Ok(()) => is_failing = false,
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(
                            "cannot report the position in {topic}/{partition}: {error}"
                        );
                    }
                    sent.mark_changed();
                }
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }

    /// At most `count` of the last records of a partition.
    async fn newest(
        &self,
        topic: &Arc<cluster::Topic>,
        partition: i32,
        count: usize,
    ) -> Result<Vec<Event>> {
        let first = offsets::at_time(&self.cluster, topic, partition, EARLIEST).await?;
        let end = offsets::at_time(&self.cluster, topic, partition, LATEST).await?;
        // Transaction markers have offsets too.
        let offset = first.max(end.saturating_sub(count as i64 * 2));
        let mut position = Position { offset, epoch: -1, topic: topic.id };
        let fetched = self.fetcher.start(topic, partition, position, Lane::Backlog)?.wait().await?;
        Error::check(fetched.code, || format!("read the topic `{}`", topic.name))?;
        let batches = committed_batches(fetched, &mut position)?;
        let name = topic.name.clone();
        let id = topic.id;
        let convert = move || -> Result<Vec<Event>> {
            let mut origin = Origin::new(&name, id, partition);
            let mut events = std::collections::VecDeque::new();
            for batch in batches {
                for record in batch.records()? {
                    events.push_back(origin.event(record?).0);
                    if events.len() > count {
                        events.pop_front();
                    }
                }
            }
            Ok(events.into())
        };
        spawn_blocking(convert).await.map_err(Error::new)?
    }
}

fn check_group(name: &str) -> std::result::Result<(), String> {
    let is_valid = (1..=255).contains(&name.len()) && !name.contains(char::is_control);
    if is_valid {
        Ok(())
    } else {
        Err("must have 1 to 255 bytes, without control characters".to_owned())
    }
}
