//! Imports a stock broker's compaction logs: the messages of compacted topics that are no longer in the commit log.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::Result;
use broker_state::compaction::{TOPIC, key_of};
use machine::atomic_file::write_atomically;
use protocol::record::Record;
use remoting::clock;
use store::stock::files::{Records, numbered};
use store::{Batch, NewMessage, QueueEnd, Store};
use tracing::info;

use super::layout::{Finding, Layout, Status};

pub(super) const ITEM: &str = "compacted topics";
/// Has a folder `TOPIC/QUEUE` for each queue, with files in the format of the commit log.
pub(crate) const LOGS: &str = "compaction/compactionLog";
/// Exists once the logs are imported: a second import could restore a key that was deleted since. It is empty, unless the
/// store was prepared for a stock broker afterwards.
const IMPORTED: &str = "compaction/ferromq.imported";
/// The import waits for the disk after this many bytes, long before the store would refuse appends.
const UNFLUSHED_MAX: u64 = 8 << 20;

/// The topic, queue id and folder of each compaction log.
pub(super) fn logs(root: &Path) -> io::Result<Vec<(String, i32, PathBuf)>> {
    store::stock_queues(&root.join(LOGS))
}

/// Calls `visit` with each record of a compaction log and its bytes.
pub(super) fn each_record(
    folder: &Path,
    mut visit: impl FnMut(&Record<'_>, &[u8]) -> Result<()>,
) -> Result<()> {
    for file in numbered(&[folder])? {
        let mut records = Records::open(&file)?;
        while let Some((record, bytes)) = records.read()? {
            visit(&record, bytes)?;
        }
    }
    Ok(())
}

/// The first compaction log that cannot be read to its end.
pub(super) fn damaged(root: &Path) -> io::Result<Option<Finding>> {
    Ok(logs(root)?.iter().find_map(|(_, _, folder)| {
        let error = each_record(folder, |_, _| Ok(())).err()?;
        let detail = format!(
            "{error}. Copy this folder from a replica, or move it out of the store to start without the messages \
             that exist only in it."
        );
        Some(Finding::new(Status::Refused, ITEM, folder, detail))
    }))
}

/// Compaction logs with expired messages that were not imported, and that no later start imports.
pub(super) fn skipped(layout: &Layout) -> io::Result<Option<Finding>> {
    let root = &layout.root;
    if root.join(IMPORTED).exists() || !root.join(LOGS).exists() {
        return Ok(None);
    }
    let begin = layout.log_files()?.first().map_or(0, |first| first.base);
    let begins_earlier = |folder: &Path| -> Option<bool> {
        let mut records = Records::open(numbered(&[folder]).ok()?.first()?).ok()?;
        Some(records.read().ok()??.0.physical_offset.cast_unsigned() < begin)
    };
    let any = logs(root)?.iter().any(|(_, _, folder)| begins_earlier(folder) == Some(true));
    let detail = "Compacted topics are missing the keys whose last message expired before the migration, unless another replica \
     imported those keys as the master. Send a message for each missing key again, then delete this folder.";
    Ok((any && !broker_state::files::are_foreign(root))
        .then(|| Finding::new(Status::Ignored, ITEM, &root.join("compaction"), detail)))
}

/// Keeps the last message of each key whose log file has expired. It is safe to repeat after a crash.
pub(super) fn import(
    store: &Store,
    host: SocketAddr,
    is_compacted: impl Fn(&str) -> bool,
) -> Result<()> {
    let root = store.root();
    let logs = logs(store.root())?;
    if logs.is_empty() || std::fs::metadata(root.join(IMPORTED)).is_ok_and(|mark| mark.len() == 0) {
        return Ok(());
    }
    let mut ends = Vec::new();
    let mut messages = 0;
    // A stock broker leaves the compaction log of a deleted topic in place.
    for (topic, queue_id, folder) in logs.iter().filter(|(topic, ..)| is_compacted(topic)) {
        let (kept, end) = import_queue(store, host, folder)?;
        messages += kept;
        ends.push(QueueEnd { topic: topic.as_str().into(), queue_id: *queue_id, end });
    }
    store.flush()?;
    store.continue_queues(&ends)?;
    write_atomically(&root.join(IMPORTED), b"")?;
    info!(messages, "imported the compaction logs of an Apache RocketMQ broker");
    Ok(())
}

/// Returns the number of kept messages and the offset after the last expired one.
fn import_queue(store: &Store, host: SocketAddr, folder: &Path) -> Result<(u64, i64)> {
    let begin = store.min_position();
    let has_expired = |record: &Record<'_>| record.physical_offset.cast_unsigned() < begin;
    let mut last = HashMap::<Vec<u8>, i64>::new();
    let mut end = 0;
    // Messages that are still in the commit log replace these when the broker reads the queue.
    each_record(folder, |record, _| {
        if has_expired(record) {
            let offset = last.entry(key_of(record).to_vec()).or_default();
            *offset = record.queue_offset.max(*offset);
            end = record.queue_offset.saturating_add(1).max(end);
        }
        Ok(())
    })?;
    let queue = store.queue(TOPIC, 0)?;
    let mut batch = Batch::new();
    let mut kept = 0;
    each_record(folder, |record, bytes| {
        let is_last = last.get(key_of(record)) == Some(&record.queue_offset);
        if has_expired(record) && is_last && !record.is_tombstone() {
            let now_ms = clock::now_ms();
            batch.clear();
            store.push(&mut batch, queue, &NewMessage::plain(host, now_ms, bytes))?;
            let end = store.append_own(&mut batch, now_ms)?.end;
            if end > store.durable_position() + UNFLUSHED_MAX {
                store.flush()?;
            }
            kept += 1;
        }
        Ok(())
    })?;
    Ok((kept, end))
}

/// A stock broker is about to use the store. The next move from it imports the compaction logs again.
pub(super) fn hand_back(root: &Path) -> io::Result<()> {
    let mark = root.join(IMPORTED);
    if mark.exists() { write_atomically(&mark, b"exported\n") } else { Ok(()) }
}
