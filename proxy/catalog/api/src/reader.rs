//! Reads the newest messages of one type from the brokers.

use std::cmp::Reverse;
use std::time::Duration;

use admin::cluster::{BrokerQueue, Cluster, queues};
use admin::message::Message;
use admin::scan::{Direction, ReadOptions, Reader};
use api::{Error, Result};
use bytes::Bytes;
use catalog::consumer::PLAIN_TYPE;
use catalog::view::TypeEntry;
use events::event::{DataForm, Event};
use protocol::perm;
use protocol::record::Record;
use serde_json::Value;

use crate::decoding::{self, SampleDecoding};
use crate::state::{Catalogs, blocking};

/// Limit (Catalogue): Time to read one sample.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Limit (Catalogue): Queues that one sample reads.
const QUEUES_MAX: usize = 16;
/// Limit (Catalogue): Newest messages of each queue that one sample searches. If these have no
/// message of the type, the place of its newest message is read.
const OFFSETS_MAX: i64 = 65_536;
/// Limit (Catalogue): Size of the messages of one sample.
const BYTES_MAX: usize = 32 << 20;
const MESSAGE_OVERHEAD_BYTES: usize = 512;

/// A stored message as an event.
#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) broker: String,
    pub(crate) queue_id: i32,
    pub(crate) offset: i64,
    pub(crate) stored_ms: i64,
    /// Its data is JSON if it was decoded.
    pub(crate) event: Event,
    pub(crate) decoding: Option<SampleDecoding>,
}

impl Stored {
    /// The data, if it is JSON.
    pub(crate) fn json(&self) -> Option<Value> {
        match self.event.data_form() {
            DataForm::Json(text) => serde_json::from_str(text).ok(),
            _ => None,
        }
    }
}

struct Search<'a> {
    cluster: &'a Cluster,
    name: &'a str,
    found: Vec<Stored>,
    bytes: usize,
}

/// About the newest `count` messages of a type, newest first. Queues are searched only near their ends.
pub(crate) async fn newest(
    catalogs: &Catalogs,
    topic: &str,
    entry: &TypeEntry,
    count: usize,
) -> Result<Vec<Stored>> {
    let reading = async {
        let _permit = catalogs.readers.acquire().await;
        let mut search = Search {
            cluster: catalogs.context.admin()?.cluster(),
            name: &entry.name,
            found: Vec::new(),
            bytes: 0,
        };
        search.topic(topic, entry, count).await?;
        search.found.sort_by_key(|it| Reverse((it.stored_ms, it.offset)));
        search.found.truncate(count);
        decoded(catalogs, topic, search.found).await
    };
    let late = |_| {
        Error::unavailable(format!(
            "cannot read a sample of `{topic}` within {} s; try again later",
            TIMEOUT.as_secs()
        ))
    };
    tokio::time::timeout(TIMEOUT, Box::pin(reading)).await.map_err(late)?
}

/// Decodes binary data. The sample ends when its JSON has the size of [`BYTES_MAX`].
async fn decoded(catalogs: &Catalogs, topic: &str, mut found: Vec<Stored>) -> Result<Vec<Stored>> {
    let formats = catalogs.formats().of_topic(topic, &|_| false);
    blocking(move || {
        let mut bytes = 0;
        found.retain_mut(|it| {
            let fits = bytes < BYTES_MAX;
            if fits {
                it.decoding = decoding::decode(&formats, &mut it.event);
                bytes += it.event.data.as_ref().map_or(0, |data| data.len());
            }
            fits
        });
        Ok(found)
    })
    .await
}

/// The tag filter that selects at least the messages of a type.
fn tags_of(entry: &TypeEntry) -> String {
    if entry.is_event {
        return Event::new("1", "/", entry.name.as_str()).tag().into_owned();
    }
    let name = entry.name.as_str();
    if name.is_empty() || name.contains('|') || name.trim() != name { "*" } else { name }.to_owned()
}

impl Search<'_> {
    async fn topic(&mut self, topic: &str, entry: &TypeEntry, count: usize) -> Result<()> {
        let Some(route) = self.cluster.route_if_any(topic).await? else { return Ok(()) };
        let mut places = queues(topic, &route, perm::READ);
        let recent = |it: &BrokerQueue| {
            entry.places.iter().position(|place| {
                place.broker == it.queue.broker_name && place.queue_id == it.queue.queue_id
            })
        };
        places.sort_by_key(|it| recent(it).unwrap_or(usize::MAX));
        places.truncate(QUEUES_MAX);
        let tags = tags_of(entry);
        let share = count.div_ceil(places.len().max(1)).max(count.min(10));
        for place in &places {
            let end = self.cluster.offset_at(&place.address, &place.queue, -1).await?;
            self.queue(place, end, &tags, share.max(count.saturating_sub(self.found.len())))
                .await?;
        }
        // The type is rare, or its events have another tag. Discovery knows where it was last stored.
        if self.found.is_empty()
            && let Some(place) = places.first()
            && let Some(at) = recent(place)
        {
            let end = self
                .cluster
                .offset_at(&place.address, &place.queue, entry.places[at].stored_ms + 1)
                .await?;
            self.queue(place, end, "*", count).await?;
        }
        Ok(())
    }

    /// Adds up to `count` messages from the offsets before `end`.
    async fn queue(
        &mut self,
        place: &BrokerQueue,
        end: i64,
        tags: &str,
        count: usize,
    ) -> Result<()> {
        let options = ReadOptions {
            tags: tags.into(),
            offsets_max: OFFSETS_MAX,
            ..Direction::Backward.into()
        };
        let mut messages = Reader::new(self.cluster.source(place), 0..end, options).messages();
        let enough = self.found.len() + count;
        // The queues share the remaining bytes.
        let bytes_max = self.bytes + BYTES_MAX.saturating_sub(self.bytes) / 2;
        while self.found.len() < enough
            && self.bytes < bytes_max
            && let Some(message) = messages.next().await?
        {
            self.add(&place.queue.broker_name, message);
        }
        Ok(())
    }

    fn add(&mut self, broker: &str, mut message: Message) {
        self.bytes += message.body.len();
        let name =
            message.property("CE_type").filter(|it| *it != PLAIN_TYPE).or_else(|| message.tags());
        if name.unwrap_or_default() != self.name {
            return;
        }
        let properties = message.encoded_properties();
        let body = Bytes::from(std::mem::take(&mut message.body));
        self.bytes += properties.len() + MESSAGE_OVERHEAD_BYTES;
        if let Some(event) =
            rules::tables::event(&Record { body: &body, ..message.record(&properties) }, &body)
        {
            let Message { queue_id, queue_offset: offset, store_timestamp: stored_ms, .. } =
                message;
            self.found.push(Stored {
                broker: broker.to_owned(),
                queue_id,
                offset,
                stored_ms,
                event,
                decoding: None,
            });
        }
    }
}
