//! The statistics that a broker reports about its object store.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use protocol::light;

use crate::shared::{Core, Store};
use crate::tier::load::first_position;
use crate::tier::state::Counts;

/// The state of the object store at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The URL or path of the object store.
    pub location: String,
    /// Everything before this position of the log was uploaded and verified.
    pub end: u64,
    /// The number and size of the closed log files that wait for upload.
    pub waiting_files: u64,
    pub waiting_bytes: u64,
    pub objects: u64,
    pub object_bytes: u64,
    pub uploaded_files: u64,
    pub uploaded_bytes: u64,
    pub downloads: u64,
    pub downloaded_bytes: u64,
    pub cache_bytes: u64,
    pub cache_chunks: u64,
    pub cache_messages: u64,
    pub cache_reads: u64,
    pub cache_hits: u64,
    pub failures: u64,
    /// If the object store is failing: since when, and the last error.
    pub trouble: Option<(i64, Arc<str>)>,
}

/// The statistics of one queue in the object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueStats {
    pub topic: Arc<str>,
    pub queue_id: i32,
    /// The offset after the newest uploaded message.
    pub end: i64,
    /// The store time of the oldest message in the object store, or `None` before the first upload.
    pub first_ms: Option<i64>,
}

impl Store {
    /// The statistics of the object store, if tiered storage is enabled.
    pub fn tier_stats(&self) -> Option<Stats> {
        let tier = self.core.tier.as_ref()?;
        let end = tier.safe_end();
        let segments = self.core.segments.all();
        let closed = &segments[..segments.len().saturating_sub(1)];
        let waiting = closed.iter().filter(|segment| segment.base >= end);
        let catalog = tier.catalog.read();
        let entries = &catalog.manifest.entries;
        let (cache_bytes, cache_chunks, cache_messages) = tier.chunks.lock().sizes();
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let Counts { uploaded_files, uploaded_bytes, downloads, downloaded_bytes, .. } =
            &tier.counts;
        let Counts { cache_reads, cache_hits, failures, .. } = &tier.counts;
        Some(Stats {
            location: tier.settings.remote.location(),
            end,
            waiting_files: waiting.clone().count() as u64,
            waiting_bytes: waiting.map(|segment| segment.bytes).sum(),
            objects: entries.len() as u64,
            object_bytes: entries.iter().map(|entry| entry.bytes).sum(),
            uploaded_files: count(uploaded_files),
            uploaded_bytes: count(uploaded_bytes),
            downloads: count(downloads),
            downloaded_bytes: count(downloaded_bytes),
            cache_bytes,
            cache_chunks,
            cache_messages,
            cache_reads: count(cache_reads),
            cache_hits: count(cache_hits),
            failures: count(failures),
            trouble: tier.current_outage().map(|trouble| (trouble.since_ms, trouble.why)),
        })
    }

    /// The object store statistics of every queue except light queues, in no particular order.
    pub fn tier_queues(&self) -> Vec<QueueStats> {
        let Some(tier) = &self.core.tier else { return Vec::new() };
        let catalog = tier.catalog.read();
        let queues = catalog.queues().filter(|(topic, ..)| !light::is_light(topic));
        let stats = queues.filter_map(|(topic, queue_id, spans)| {
            let first = spans.first()?;
            let last = spans.last()?;
            let topic = topic.clone();
            Some(QueueStats { topic, queue_id, end: last.end, first_ms: Some(first.first_ms) })
        });
        let waiting = self.core.queues.all().filter_map(|(_, queue)| {
            let topic = &self.core.queues.topic(queue).name;
            let queue_id = queue.queue_id;
            if light::is_light(topic) || !catalog.spans(topic, queue_id).is_empty() {
                return None;
            }
            // Messages before the manifest's end were uploaded and have expired in the object store, so they are not
            // waiting.
            let waits = first_position(&queue.state.lock())? >= catalog.manifest.end;
            let topic = Arc::from(&**topic);
            waits.then_some(QueueStats { topic, queue_id, end: 0, first_ms: None })
        });
        stats.chain(waiting).collect()
    }
}

impl Core {
    /// A suffix for the "disk is full" error that says how many log files wait for upload.
    pub(crate) fn waits_for_upload(&self) -> Option<Arc<str>> {
        let tier = self.tier.as_ref()?;
        let end = tier.safe_end();
        let segments = self.segments.all();
        let waiting = segments.iter().take(segments.len().saturating_sub(1));
        let files = waiting.filter(|segment| segment.base >= end).count();
        if files == 0 {
            return None;
        }
        let location = tier.settings.remote.location();
        let why = tier.trouble.lock().as_ref().map(|trouble| trouble.why.clone());
        let why = why.map_or(String::new(), |why| format!(", which is failing: {why}"));
        Some(
            format!(
                "; {files} log files are waiting for upload to the object store {location}{why}"
            )
            .into(),
        )
    }
}
