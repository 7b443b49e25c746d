//! Frees the space of expired messages in kept files.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::internal::awaits_operator;
use protocol::light;
use tracing::warn;

use crate::kept::awaited::Awaited;
use crate::kept::sparse::{is_worth_copying, is_worth_copying_when_full};
use crate::kept::state::Writer;
use crate::shared::Core;
use crate::tier::catalog::{Catalog, Span};
use crate::tier::manifest::Entry;
use crate::tier::object::{self, Index, Run};

/// The conditions of one cleanup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sweep {
    pub(crate) now_ms: i64,
    /// Whether it is an hour at which the messages of topics without a retention are deleted.
    pub(crate) is_due: bool,
    /// Whether disk space is low, so that smaller gains justify a rewrite.
    pub(crate) is_short: bool,
}

impl Core {
    /// Deletes the kept files whose messages have all expired, and rewrites those of which enough has.
    pub(crate) fn sweep(&self, sweep: Sweep) -> io::Result<()> {
        let mut writer = self.kept.writer.lock();
        self.kept.tier.catalog.write().forget_deletions_before(self.segments.min_position());
        if !self.may_expire_kept() {
            return Ok(());
        }

        // A start finds the expired messages again that are in files which have not been rewritten.
        let is_first = !std::mem::replace(&mut writer.has_swept, true);
        let is_due = sweep.is_due || sweep.is_short || is_first;
        let default_ms = if is_due { self.retention.lock().reserved_ms } else { i64::MAX };

        let owner = self.config.owner.as_deref().filter(|_| is_due);
        let awaited = owner.map(|owner| Awaited::new(owner, &self.kept.tier.catalog.read()));

        self.drop_spans(|topic, queue_id, spans| {
            let time_ms = self.promised_ms(topic).unwrap_or(0).max(default_ms);
            let purged_end = self.purged_end(topic, queue_id);
            let (purged, rest) =
                spans.split_at(spans.partition_point(|span| span.end <= purged_end));

            let is_old = |span: &&Span| span.newest_ms < sweep.now_ms.saturating_sub(time_ms);
            let old = &rest[..rest.iter().take_while(is_old).count()];
            let expired = awaited.as_ref().map(|awaited| awaited.unawaited(topic, queue_id, old));
            purged.len() + expired.unwrap_or(0)
        })?;
        self.shrink_files(&mut writer, sweep.is_short)
    }

    /// Deletes about one log file's worth of the oldest messages that no topic must keep, because the disk is nearly
    /// full. Returns false, and deletes nothing, if that would free hardly any space.
    pub(crate) fn evict(&self, now_ms: i64) -> io::Result<bool> {
        let mut writer = self.kept.writer.lock();
        if self.kept.is_pinned() || !self.may_expire_kept() {
            return Ok(false);
        }

        let unpromised = |topic: &str, queue_id: i32, spans: &[Span]| {
            let oldest_ms =
                self.promised_ms(topic).map_or(i64::MAX, |time_ms| now_ms.saturating_sub(time_ms));
            let pending =
                if awaits_operator(topic) { self.awaited_from(topic, queue_id) } else { i64::MAX };
            spans
                .iter()
                .take_while(|span| span.newest_ms < oldest_ms && span.end <= pending)
                .count()
        };
        let mut bytes_by_file = BTreeMap::<u64, u64>::new();
        for (topic, queue_id, spans) in self.kept.tier.catalog.read().queues() {
            for span in &spans[..unpromised(topic, queue_id, spans)] {
                *bytes_by_file.entry(span.object()).or_default() += u64::from(span.bytes);
            }
        }

        let mut bytes = 0;
        let mut last = None;
        for (file, file_bytes) in bytes_by_file {
            if bytes < self.file_bytes() {
                bytes += file_bytes;
                last = Some(file);
            }
        }
        let Some(last) = last.filter(|_| is_worth_copying(bytes, self.file_bytes(), true)) else {
            return Ok(false);
        };

        warn!(
            bytes,
            "the disk is nearly full, so the oldest messages of topics without their own retention are deleted"
        );
        let dropped = self.drop_spans(|topic, queue_id, spans| {
            spans[..unpromised(topic, queue_id, spans)]
                .iter()
                .take_while(|span| span.object() <= last)
                .count()
        })?;
        self.shrink_files(&mut writer, true)?;
        self.delete_garbage_files(&mut writer);
        Ok(dropped)
    }

    /// Deletes the files that were removed from the manifest before this call, merges small files, and frees unused caches.
    pub(crate) fn tidy_kept(&self, now_ms: i64) {
        self.delete_garbage_files(&mut self.kept.writer.lock());
        self.merge_kept();
        self.kept.tier.expire_caches(now_ms);
    }

    /// Whether there are kept files, and the reasons to delete messages are known and final.
    pub(super) fn may_expire_kept(&self) -> bool {
        let settled_end = self.settled_end();
        let is_ready = {
            let catalog = self.kept.tier.catalog.read();
            let mut deleted = catalog.manifest.deleted.iter();
            let is_unsettled = deleted
                .any(|(topic, position)| *position >= settled_end && !light::is_light(topic));
            !catalog.manifest.entries.is_empty() && !is_unsettled
        };
        is_ready && self.config.owner.as_ref().is_some_and(|owner| owner.refresh())
    }

    /// Removes as many of each queue's oldest offset ranges as `count` returns. Returns whether it removed any.
    fn drop_spans(&self, count: impl Fn(&str, i32, &[Span]) -> usize) -> io::Result<bool> {
        let tier = &self.kept.tier;
        let ends: Vec<(Arc<str>, i32, i64)> = {
            let catalog = tier.catalog.read();
            let ends = catalog.queues().filter_map(|(topic, queue_id, spans)| {
                let last = spans[..count(topic, queue_id, spans)].last()?;
                Some((topic.clone(), queue_id, last.end))
            });
            ends.collect()
        };

        for (topic, queue_id, end) in &ends {
            let mut catalog = tier.catalog.write();
            catalog.retain(topic, *queue_id, |span| span.end > *end);
            self.fit_queue(&catalog, topic, *queue_id)?;
            self.expiries.fetch_add(1, Ordering::AcqRel);
        }
        Ok(!ends.is_empty())
    }

    /// Looks at the files that have lost offset ranges, and deletes or rewrites them.
    fn shrink_files(&self, writer: &mut Writer, is_short: bool) -> io::Result<()> {
        let tier = &self.kept.tier;
        let mut spans_by_file = HashMap::<u64, usize>::new();
        let entries = {
            let catalog = tier.catalog.read();
            for span in catalog.queues().flat_map(|(.., spans)| spans) {
                *spans_by_file.entry(span.object()).or_default() += 1;
            }
            catalog.manifest.entries.clone()
        };

        // Deletions come first, because they make room for the rewrites.
        let is_used = |entry: &Entry| spans_by_file.contains_key(&entry.position);
        self.unlist(writer, is_used)?;

        for entry in entries.into_iter().filter(is_used) {
            let state = (spans_by_file[&entry.position], is_short, self.is_full());
            if writer.examined.get(&entry.position) != Some(&state) {
                match self.shrink_file(writer, entry, is_short) {
                    // A smaller file may fit, and make room for this one.
                    Err(error) if error.kind() == io::ErrorKind::StorageFull => continue,
                    Err(error) => warn!(file = entry.name(), %error, "cannot rewrite a kept file"),
                    Ok(()) => {}
                }
                writer.examined.insert(entry.position, state);
            }
        }
        Ok(())
    }

    fn shrink_file(&self, writer: &mut Writer, entry: Entry, is_short: bool) -> io::Result<()> {
        let tier = &self.kept.tier;
        let index = tier.index(&entry)?;
        let lives = |run: &Run| is_listed(&tier.catalog.read(), &index, run);
        let living: u64 = index.runs.iter().filter(|run| lives(run)).map(Run::bytes).sum();
        let expired = index.keys_at - living;
        let is_needed = self.is_full() && is_worth_copying_when_full(expired, index.keys_at);
        if !is_needed && !is_worth_copying(expired, index.keys_at, is_short) {
            return Ok(());
        }

        self.check_room(living)?;
        let file = self.write_file(writer, entry.position, |out| {
            let read = |range| tier.read(&entry, range).inspect_err(|_| self.suspect(tier, &entry));
            object::rewrite(&index, lives, read, out).inspect_err(|error| {
                if error.kind() == io::ErrorKind::InvalidData {
                    self.suspect(tier, &entry);
                }
            })
        })?;
        self.note_discarded();
        self.commit(writer, file)?;

        // The next rewrite may need the space.
        if is_short {
            self.delete_garbage_files(writer);
        }
        Ok(())
    }
}

/// Whether the catalog leads to the records of a queue in a file. A message that was sent directly to a light queue is in
/// a range without offsets, and lives as long as the offsets of that queue.
pub(crate) fn is_listed(catalog: &Catalog, index: &Index, run: &Run) -> bool {
    let spans = catalog.spans(&run.topic, run.queue_id);
    if run.end == run.first {
        return spans.iter().any(|span| span.object() == index.position);
    }

    let later = &spans[spans.partition_point(|span| span.end <= run.first)..];
    let mut overlapping = later.iter().take_while(|span| span.first < run.end);
    overlapping.any(|span| span.object() == index.position && span.position == run.position)
}
