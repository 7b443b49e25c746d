//! Divides a batch into files, and names them.
//!
//! The names and the contents depend only on the batch, the target and its subject. A repeated batch therefore replaces
//! its files with equal ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use connector::{CompiledTarget, Delivery, Settings, SinkError};
use events::event::Event;
use events::rule::Invalid;
use jiff::Timestamp;
use remoting::clock;
use ring::digest;

use crate::format::{Format, Record};
use crate::layout::Layout;

/// The number of files that one attempt writes. A batch with more is halved, so that an attempt can end in time.
pub(crate) const FILES_MAX: usize = 256;

/// A batch that owns its events, so that another thread can encode it.
#[derive(Debug)]
pub(crate) struct OwnedBatch {
    /// Each event after the target's edits, and the time at which it was stored.
    events: Vec<(Result<Event, SinkError>, Timestamp)>,
    /// The range of an exactly-once batch, in the form that names its files.
    range: Option<String>,
    /// Identifies the deliveries of any other batch.
    deliveries: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct File {
    /// The path below the target's URL.
    pub(crate) path: String,
    pub(crate) contents: Bytes,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Encoded {
    pub(crate) files: Vec<File>,
    /// The refused events, by their index in the batch and in ascending order.
    pub(crate) failures: Vec<(usize, SinkError)>,
}

#[derive(Debug)]
pub(crate) struct Encoder {
    pub(crate) target: Arc<CompiledTarget>,
    pub(crate) format: Format,
    layout: Layout,
    has_whole_events: bool,
}

impl Encoder {
    pub(crate) fn new(target: Arc<CompiledTarget>, settings: &Settings) -> Result<Self, Invalid> {
        Ok(Self {
            target,
            format: Format::new(settings)?,
            layout: Layout::new(settings)?,
            has_whole_events: settings.text("content") == Some("event"),
        })
    }

    pub(crate) fn own(&self, batch: &[Delivery<'_>]) -> OwnedBatch {
        let places =
            batch.first().and_then(|it| it.place).zip(batch.last().and_then(|it| it.place));
        let range = places.map(|(first, last)| {
            format!("{:019}-{:019}-{}", first.offset, last.offset, first.stream)
        });
        let unplaced = batch.iter().filter(|_| range.is_none());
        let ids = unplaced.flat_map(|it| ["\n", it.id, "\n", it.replay.unwrap_or_default()]);
        let deliveries = [&*self.target.path].into_iter().chain(ids).collect::<String>().into();
        let own = |it| (self.target.outgoing(it).map(|event| event.into_owned()), stored_time(it));
        OwnedBatch { events: batch.iter().map(own).collect(), range, deliveries }
    }

    /// The record of an event, before the format is applied.
    pub(crate) fn content(&self, event: &Event) -> Result<Bytes, SinkError> {
        match self.format {
            _ if self.has_whole_events => Ok(event.to_json().into()),
            // The default columns have room for both the stored bytes and their JSON.
            Format::Parquet(None) => self.target.payload(event),
            _ => self.target.document(event),
        }
    }

    pub(crate) fn encode(&self, batch: &OwnedBatch) -> Result<Encoded, SinkError> {
        let mut encoded = Encoded::default();
        let mut folders = BTreeMap::<_, Vec<_>>::new();
        for (index, (event, stored)) in batch.events.iter().enumerate() {
            let placed = event.as_ref().map_err(Clone::clone).and_then(|event| {
                let record =
                    Record { index, event, stored: *stored, content: self.content(event)? };
                Ok((self.layout.folder(&self.target, event, *stored)?, record))
            });
            match placed {
                Ok((folder, record)) => folders.entry(folder).or_default().push(record),
                Err(error) => encoded.failures.push((index, error)),
            }
            if folders.len() > FILES_MAX {
                // The runtime halves the batch, and never refuses a single event for this reason.
                return Err(SinkError::refused(format!("a batch has over {FILES_MAX} folders")));
            }
        }
        for (folder, records) in folders {
            let failed = |why| SinkError::retryable(format!("cannot encode a file: {why}"));
            let (contents, refusals) = self.format.encode(&records).map_err(failed)?;
            if refusals.len() < records.len() {
                let name = batch.name(records[0].stored, &contents);
                let path = format!("{folder}{name}.{}", self.format.extension());
                encoded.files.push(File { path, contents: contents.into() });
            }
            let failures = refusals.into_iter().map(|(at, why)| (at, SinkError::refused(why)));
            encoded.failures.extend(failures);
        }
        encoded.failures.sort_by_key(|(index, _)| *index);
        Ok(encoded)
    }
}

impl OwnedBatch {
    /// The name of a file without its extension. A range may be repeated after an upgrade, so its form must not change.
    fn name(&self, stored: Timestamp, contents: &[u8]) -> String {
        self.range.clone().unwrap_or_else(|| {
            // With the contents in the hash, a file never replaces a different one.
            let mut hash = digest::Context::new(&digest::SHA256);
            hash.update(&self.deliveries);
            hash.update(contents);
            let hash =
                hash.finish().as_ref()[..16].iter().fold(0, |all, it| all << 8 | u128::from(*it));
            format!("{}-{hash:032x}", stored.as_millisecond())
        })
    }
}

/// The store time within the version of a delivery, which is the same in every attempt. A preview has no version.
fn stored_time(delivery: &Delivery<'_>) -> Timestamp {
    let ms = delivery.version.map_or_else(clock::now_ms, |it| it / Delivery::version_of(1, 0));
    Timestamp::from_millisecond(ms).unwrap_or(Timestamp::UNIX_EPOCH)
}
