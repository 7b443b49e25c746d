//! The source of one query: it resolves names, checks permissions, and chooses how to read.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use admin::scan::QueueRange;
use admin::topics::KafkaTopic;
use api::{Caller, Kind, READ};
use definitions::Definitions;
use events::event::Event;
use parking_lot::Mutex;
use protocol::archives::Part;
use protocol::naming::Name;
use rules::{ArchiveContents, Bridge, tables};
use sql::{Decoder, Error, ErrorKind, Order, Row, Rows, Scan, Source, TableKind};

use crate::binary::Decoding;
use crate::decode::DecodedRows;
use crate::merge::{Merge, Sequence};
use crate::probe::Probe;
use crate::requests::Requests;
use crate::snapshot::{Snapshot, within_times};
use crate::{archives, index};

/// Limit (SQL): Topics in one query. `values.limit` is `topics`.
const TOPICS_MAX: usize = 1000;
/// The most tags in a broker's filter.
const TAGS_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct ClusterSource {
    pub(crate) requests: Arc<Requests>,
    pub(crate) caller: Caller,
    pub(crate) definitions: Option<Arc<Definitions>>,
    pub(crate) bridge: Option<Arc<Bridge>>,
    pub(crate) without_brokers: Arc<[String]>,
    pub(crate) seen: Mutex<Seen>,
    pub(crate) decoding: Arc<Decoding>,
    pub(crate) probe: Arc<Probe>,
}

/// The facts that a query has learned. Only its thread uses them.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    snapshots: HashMap<String, Arc<Snapshot>>,
    /// All scans of an archive use the same definition and the same end of its retention.
    archives: HashMap<String, ArchiveContents>,
    is_indexed: HashMap<(TableKind, String), bool>,
    /// The partition numbers of topics, by their names in the query.
    partitions: HashMap<String, Option<KafkaTopic>>,
    pub(crate) brokers: BTreeSet<Arc<str>>,
}

impl Source for ClusterSource {
    fn check(&self, table: TableKind, name: &str) -> Result<(), Error> {
        self.open(table, name).map(drop)
    }

    fn decoder(&self, table: TableKind, name: &str) -> Option<Arc<dyn Decoder>> {
        let topic = match table {
            TableKind::Topic => self.stored_topic(name).ok()?,
            TableKind::Bus | TableKind::DeadLetters => {
                self.definitions.as_ref()?.bus_topic(name)?
            }
            TableKind::Archive => self.archive(name).ok()?.bus_topic,
            TableKind::Deliveries => return None,
        };
        Some(self.decoding.decoder(&topic, &|origin| self.caller.may(Kind::Topic, origin, READ)))
    }

    fn partition(&self, topic: &str, row: &Row) -> Result<Option<i32>, Error> {
        let of_row = |known: &Option<KafkaTopic>| known.as_ref()?.partition(&row.broker, row.queue);
        if let Some(known) = self.seen.lock().partitions.get(topic) {
            return Ok(of_row(known));
        }

        let stored = self.stored_topic(topic)?;
        let pending = self
            .requests
            .start(|cluster| async move { Ok(KafkaTopic::read(&cluster, &stored).await) });
        let known = self.requests.wait(&pending)?;

        let partition = of_row(&known);
        self.seen.lock().partitions.insert(topic.to_owned(), known);
        Ok(partition)
    }

    fn scan(&self, scan: &Scan) -> Result<Box<dyn Rows>, Error> {
        if scan.table != TableKind::Archive {
            return self.read(scan, &[]);
        }
        let contents = self.archive(&scan.name)?;
        let rows = self.read(&archives::narrowed(scan, &contents), contents.moved())?;
        Ok(Box::new(archives::ArchiveRows { rows, contents }))
    }
}

impl ClusterSource {
    /// `parts` are the moved events of an archive.
    fn read(&self, scan: &Scan, parts: &[Part]) -> Result<Box<dyn Rows>, Error> {
        let snapshot = self.open(scan.table, &scan.name)?;
        let requests = &self.requests;
        let mut queues = match parts {
            [] => snapshot.select(scan)?,
            _ => archives::select_unmoved(requests, &snapshot, scan, parts)?,
        };
        let keys = index::keys(scan);
        let tags = tag_expression(scan);
        let meter = &requests.meter;
        let is_decoded =
            index::is_of_key_column(scan) && self.decoding.has_key_subject(&snapshot.topic);
        let keys = keys.filter(|_| !is_decoded);
        let readable =
            self.caller.readable(&snapshot.topic).filter(|_| scan.table == TableKind::Topic);
        // With an index, the progress would count the hidden messages that have a key or a tag.
        let mut is_indexed = readable.is_none()
            && (keys.is_some() || tags.is_some())
            && self.is_indexed(&snapshot, scan)?;
        for part in parts.iter().filter(|it| !self.without_brokers.contains(&it.holder)) {
            if scan.brokers.as_ref().is_none_or(|labels| labels.contains(&part.label())) {
                let moved = self.snapshot(part.topic.clone())?;
                queues.extend(archives::select_part(requests, &moved, scan, part)?);
                is_indexed = is_indexed && self.is_indexed(&moved, scan)?;
            }
        }
        let broker = |queue: &QueueRange| Arc::<str>::from(queue.place.queue.broker_name.as_str());
        self.seen.lock().brokers.extend(queues.iter().map(broker));
        if let Some(keys) = keys.filter(|_| is_indexed && !snapshot.is_static)
            && let Some(found) = index::find(requests, &queues, &keys, scan)?
        {
            return Ok(DecodedRows::boxed(found, scan, meter, readable));
        }
        let queues = within_times(requests, queues, scan)?;
        if !queues.is_empty() {
            meter.count_scan(scan)?;
        }
        let length = |queue: &QueueRange| queue.offsets.end.abs_diff(queue.offsets.start);
        meter.count(|totals| totals.total += queues.iter().map(length).sum::<u64>());
        let tags = tags.filter(|_| is_indexed).map_or_else(|| "*".into(), Arc::from);
        Ok(match scan.order {
            Order::Any => {
                DecodedRows::boxed(Sequence::new(requests, queues, tags), scan, meter, readable)
            }
            order => {
                DecodedRows::boxed(Merge::new(requests, queues, tags, order), scan, meter, readable)
            }
        })
    }

    fn archive(&self, name: &str) -> Result<ArchiveContents, Error> {
        if let Some(known) = self.seen.lock().archives.get(name) {
            return Ok(known.clone());
        }
        let contents = archives::open(self.bridge.as_deref(), &self.caller, name)?;
        self.seen.lock().archives.insert(name.to_owned(), contents.clone());
        Ok(contents)
    }

    /// The topic that a Kafka client finds under a name. The snapshots keep the answer the same during a query.
    fn stored_topic(&self, written: &str) -> Result<String, Error> {
        let name = Name::topic(written).map_err(|_| no_such("topic", written))?;
        let may_read = |topic: &str| self.caller.may(Kind::Topic, topic, READ);
        if let Some(bus_topic) = name.bus_topic()
            && (may_read(name.stored()) || may_read(&bus_topic))
            && self.snapshot(name.stored().to_owned())?.is_absent
            && !self.snapshot(bus_topic.clone())?.is_absent
        {
            return Ok(bus_topic);
        }
        Ok(name.into_stored())
    }

    /// Checks the permission for a table, and returns the topic that stores its rows.
    fn resolve(&self, table: TableKind, name: &str) -> Result<String, Error> {
        let require = |kind, name: &str| {
            let allowed = self.caller.require(kind, name, READ);
            allowed.map_err(|error| Error::new(ErrorKind::Forbidden, error.message))
        };
        let bus_topic = || {
            require(Kind::Bus, name)?;
            let off = || Error::new(ErrorKind::NotFound, "the event bridge of this proxy is off");
            self.definitions
                .as_ref()
                .ok_or_else(off)?
                .bus_topic(name)
                .ok_or_else(|| no_such("bus", name))
        };
        match table {
            TableKind::Topic => {
                let stored = self.stored_topic(name)?;
                let as_written =
                    |error: Error| Error { message: error.message.replace(&stored, name), ..error };
                require(Kind::Topic, &stored).map_err(as_written)?;
                Ok(stored)
            }
            TableKind::Bus => bus_topic(),
            TableKind::Archive => self.archive(name).map(|contents| contents.topic),
            TableKind::Deliveries => bus_topic().map(|_| tables::HISTORY_TOPIC.to_owned()),
            TableKind::DeadLetters => bus_topic().map(|_| tables::dead_letter_topic(name)),
        }
    }

    /// All scans of a topic use the same snapshot, so they see the same messages.
    fn open(&self, table: TableKind, name: &str) -> Result<Arc<Snapshot>, Error> {
        let snapshot = self.snapshot(self.resolve(table, name)?)?;
        // The topics of a bus are created on first use.
        if snapshot.is_absent && table == TableKind::Topic {
            return Err(no_such("topic", name));
        }
        Ok(snapshot)
    }

    fn snapshot(&self, topic: String) -> Result<Arc<Snapshot>, Error> {
        if let Some(known) = self.seen.lock().snapshots.get(&topic) {
            return Ok(known.clone());
        }
        if self.seen.lock().snapshots.len() == TOPICS_MAX {
            let message =
                format!("the query reads more than the limit of {TOPICS_MAX} topics; split it");
            return Err(Error::new(ErrorKind::Limit("topics"), message));
        }
        let without = self.without_brokers.clone();
        let pending = self.requests.start(|cluster| Snapshot::take(cluster, topic, without));
        let snapshot = Arc::new(self.requests.wait(&pending)?);
        if snapshot.is_static {
            self.requests.static_topics.lock().insert(snapshot.topic.clone());
        }
        self.seen.lock().snapshots.insert(snapshot.topic.clone(), snapshot.clone());
        Ok(snapshot)
    }

    fn is_indexed(&self, snapshot: &Snapshot, scan: &Scan) -> Result<bool, Error> {
        let key = (scan.table, snapshot.topic.clone());
        if let Some(known) = self.seen.lock().is_indexed.get(&key) {
            return Ok(*known);
        }
        let is_indexed = !protocol::light::is_light(&snapshot.topic)
            && self.probe.is_indexed(&self.requests, &snapshot.queues, scan)?;
        self.seen.lock().is_indexed.insert(key, is_indexed);
        Ok(is_indexed)
    }
}

fn no_such(kind: &str, name: &str) -> Error {
    Error::new(ErrorKind::NotFound, format!("the {kind} `{name:.300}` does not exist"))
}

/// The tags of a scan as a broker's filter, unless the filter's syntax cannot express one of them.
fn tag_expression(scan: &Scan) -> Option<String> {
    let tag = |value: &String| {
        let tag = match scan.table {
            TableKind::Topic => value.clone(),
            // Plain messages on a bus keep their own tags, so the tag for their type is empty.
            _ => Event::new("", "", value).tag().into_owned(),
        };
        (!tag.is_empty() && tag != "*" && !tag.contains('|') && tag.trim() == tag).then_some(tag)
    };
    let tags = scan.tags.as_ref().filter(|tags| tags.len() <= TAGS_MAX)?;
    Some(tags.iter().map(tag).collect::<Option<Vec<_>>>()?.join("||"))
}
