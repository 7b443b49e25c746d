//! The source `kafka`: its parameters, its partitions, and the reports to a consumer group.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use connector::{
    Commits, Context, Finding, Outlet, Parameter, Reading, Source, SourceConnector, SourceError,
    SourceSetup, ValueKind,
};
use events::event::Event;
use events::rule::Invalid;
use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use parking_lot::Mutex;
use remoting::blocking::spawn_blocking;
use tokio::sync::watch;

use crate::cluster::{self, Cluster, Operation, check_topic};
use crate::error::{Error, Result};
use crate::events::Origin;
use crate::fetcher::{Fetcher, Lane};
use crate::offsets::{self, EARLIEST, LATEST};
use crate::partition::{PartitionReader, Start, committed_batches};
use crate::position::Position;

/// The shortest interval between two reports of a partition's offset to the group.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

pub const SOURCE: SourceConnector = SourceConnector {
    name: "kafka",
    title: "Kafka",
    help: "Reads the committed records of Kafka topics.",
    page: "connectors/kafka.md",
    promise: "exactly once",
    parameters: &[
        cluster::BROKERS,
        Parameter::setting("topic", ValueKind::List(16), "A topic, or a list of topics.")
            .required()
            .with_example("orders")
            .checked(check_topic),
        Parameter::setting(
            "start",
            ValueKind::Text,
            "Where a new flow begins: `earliest`, `latest`, or a time in RFC 3339 or in milliseconds since 1970.",
        )
        .with_default("latest")
        .checked(|text| start_time(text, 0).map(drop)),
        Parameter::setting(
            "group",
            ValueKind::Text,
            "A consumer group. A new flow begins at its offsets if it has any, and the flow copies its positions to it.",
        )
        .checked(check_group),
        cluster::TLS,
        cluster::SASL,
    ],
    // A position contains the id of its topic, so another cluster is detected as a gap.
    identifying: &[],
    credentials: cluster::CREDENTIALS,
    check: |_| Ok(()),
    open,
};

#[derive(Debug)]
struct KafkaSource {
    cluster: Arc<Cluster>,
    fetcher: Fetcher,
    topics: Vec<String>,
    group: Option<String>,
    start_ms: Option<i64>,
    is_reset: bool,
    /// The number of partitions that each topic had when it was first seen. Later ones are read from their beginning.
    first_counts: Mutex<HashMap<String, i32>>,
}

fn open(
    setup: SourceSetup,
    context: Arc<Context>,
) -> std::result::Result<Box<dyn Source>, Invalid> {
    let settings = &setup.settings;
    let cluster = Arc::new(Cluster::new(context, setup.connection.clone(), settings, false)?);
    let start_ms = start_time(settings.text("start").unwrap_or("latest"), setup.started_ms);
    let mut topics = settings.list("topic");
    topics.sort();
    topics.dedup();
    Ok(Box::new(KafkaSource {
        fetcher: Fetcher::new(cluster.clone()),
        cluster,
        topics,
        group: settings.text("group").map(str::to_owned),
        start_ms: start_ms.map_err(|reason| Invalid::new("config.start", reason))?,
        is_reset: setup.resets > 0,
        first_counts: Mutex::default(),
    }))
}

impl Source for KafkaSource {
    fn partitions(&self) -> BoxFuture<'_, std::result::Result<Vec<String>, SourceError>> {
        Box::pin(async move {
            let mut names = Vec::new();
            for name in &self.topics {
                let topic = self.cluster.load(name, false).await;
                let count = match &topic {
                    Ok(topic) => Some(topic.partitions()),
                    Err(error) => {
                        (error.code == Some(ResponseError::UnknownTopicOrPartition)).then_some(0)
                    }
                };
                if let Some(count) = count {
                    self.first_counts.lock().entry(name.clone()).or_insert(count);
                }
                names.extend((0..topic?.partitions()).map(|index| format!("{name}/{index}")));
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
            let mut findings = self.cluster.check(&self.topics, Operation::Read).await;
            if let (Some(group), Some(topic), true) =
                (&self.group, self.topics.first(), findings.is_empty())
                && let Err(error) = offsets::of_group(&self.cluster, group, topic, 0).await
                && !error.is_stale_metadata()
            {
                let fix = format!("grant the user Read on the group `{group}` with kafka-acls.sh");
                findings.push(Finding::error(error).fixed_by(fix));
            }
            findings
        })
    }

    fn sample(&self, count: usize) -> BoxFuture<'_, std::result::Result<Vec<Event>, SourceError>> {
        Box::pin(async move {
            let mut events = Vec::new();
            for name in &self.topics {
                let topic = self.cluster.load(name, false).await?;
                for partition in 0..topic.partitions() {
                    if events.len() >= count {
                        break;
                    }
                    events.extend(self.newest(&topic, partition, count - events.len()).await?);
                }
            }
            Ok(events)
        })
    }

    fn describe(&self, position: &str) -> String {
        Position::parse(position)
            .map_or_else(|_| position.to_owned(), |it| format!("offset {}", it.offset))
    }
}

impl KafkaSource {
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
        let is_new = self.first_counts.lock().get(topic).is_some_and(|count| partition >= *count);
        let start = Start {
            group: self.group.as_deref().filter(|_| !self.is_reset),
            time_ms: self.start_ms.filter(|_| !is_new),
        };
        let ((progress, sent), commits) = (watch::channel((0, 0)), outlet.commits());
        let reader = PartitionReader {
            cluster: &self.cluster,
            fetcher: &self.fetcher,
            topic,
            partition,
            start,
            skips_gaps: reading.skips_gaps,
            position: reading.position.as_deref().map(Position::parse).transpose()?,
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
        let (group, mut is_failing) = (self.group.as_deref()?, false);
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
        let (name, id) = (topic.name.clone(), topic.id);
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

/// The time of the first record to read, or `None` for the beginning. `{"timestamp": TIME}` is accepted as for topics.
fn start_time(text: &str, started_ms: i64) -> std::result::Result<Option<i64>, String> {
    let object = serde_json::from_str::<serde_json::Value>(text).ok();
    let inner = object.as_ref().and_then(|it| it.get("timestamp")).map(ToString::to_string);
    let time = match inner.as_deref().map_or(text, |inner| inner.trim_matches('"')) {
        "earliest" => return Ok(None),
        "latest" => return Ok(Some(started_ms)),
        time => time,
    };
    let time_ms =
        time.parse().ok().or_else(|| Some(time.parse::<jiff::Timestamp>().ok()?.as_millisecond()));
    let reason = "must be `earliest`, `latest`, a time such as 2026-01-31T08:15:00Z, or milliseconds since 1970";
    time_ms.filter(|ms: &i64| *ms >= 0).map(Some).ok_or_else(|| reason.to_owned())
}

fn check_group(name: &str) -> std::result::Result<(), String> {
    let is_valid = (1..=255).contains(&name.len()) && !name.contains(char::is_control);
    if is_valid {
        Ok(())
    } else {
        Err("must have 1 to 255 bytes, without control characters".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_a_word_or_a_time() {
        for (text, expected) in [
            ("earliest", None),
            ("latest", Some(7)),
            ("1500", Some(1500)),
            ("1970-01-01T01:00:01+01:00", Some(1000)),
            (r#"{"timestamp": "1970-01-01T00:00:02Z"}"#, Some(2000)),
        ] {
            assert_eq!(start_time(text, 7), Ok(expected), "{text}");
        }
        assert!(start_time("-2", 7).is_err() && start_time("yesterday", 7).is_err());
    }
}
