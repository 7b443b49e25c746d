//! Uploads an object made from a log file or from an earlier object, and reads it back.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use protocol::record::Record;
use tracing::info;

use crate::log::repairs::damaged_in;
use crate::log::segment::Segment;
use crate::queue::Topic;
use crate::shared::Core;
use crate::tier::manifest::Entry;
use crate::tier::object::{self, Index, ObjectSummary, Run, Sink};
use crate::tier::remote::PIECE_BYTES;
use crate::tier::state::Tier;
use crate::tier::uploader::{StepError, Uploader, has_epoch};

impl Core {
    /// The end of the log that may be uploaded. Unconfirmed data could be replaced under the next master.
    pub(super) fn confirmed_end(&self, tier: &Tier) -> u64 {
        self.durable.position().min(self.visible_end()).min(tier.settings.owner.kept_position())
    }

    /// The oldest closed log file that is not yet uploaded. If there is none, the current file is closed if it is old
    /// enough.
    pub(super) fn next_file(&self, tier: &Tier, end: u64, now_ms: i64) -> Option<Arc<Segment>> {
        let segments = self.segments.all();
        let (last, closed) = segments.split_last()?;
        let safe = self.confirmed_end(tier);
        let next = closed.iter().find(|segment| segment.base >= end && segment.end() <= safe);
        if next.is_none() && closed.iter().all(|segment| segment.base < end) {
            let used = self.durable.appended().saturating_sub(last.base);
            let old = last
                .first_time()
                .is_some_and(|first| now_ms.saturating_sub(first) > tier.settings.roll_after_ms);
            if old && used > 0 && used >= tier.settings.roll_bytes_min {
                self.roll(last.base);
            }
        }
        next.cloned()
    }

    /// Converts a log file into an object, uploads it, and verifies it.
    pub(super) fn upload(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        segment: &Segment,
    ) -> Result<(Entry, Arc<Index>), StepError> {
        if self.repairs.are_offered() {
            // Repair damage first, because replicas delete their intact copies once the file is uploaded.
            let damaged = segment.with_whole(|log| Ok(damaged_in(log, segment.base)))?;
            self.repairs.ask_for(damaged.iter().map(|it| it.position))?;
        }
        let mut index_fields = self.object_index_fields();
        let (entry, index) = self.send(tier, uploader, "", segment.base, |out| {
            segment.with_whole(|log| object::pack(log, segment.base, &mut index_fields, out))
        })?;
        tier.counts.uploaded_files.fetch_add(1, Ordering::Relaxed);
        let object = entry.name();
        let bytes = entry.bytes;
        let waiting =
            self.segments.all().iter().filter(|next| next.base > segment.base).count() - 1;
        info!(object, bytes, waiting, "moved a log file to the object store");
        Ok((entry, index))
    }

    /// The function that gives a new object the keys of a record, and the number of its offsets.
    pub(crate) fn object_index_fields(&self) -> impl FnMut(&Record<'_>, &mut Vec<u32>) -> u16 {
        let mut topic: Option<Topic> = None;
        move |record, keys| {
            let known = topic.take().filter(|topic| *topic.name == *record.topic);
            let topic = topic.insert(known.unwrap_or_else(|| Topic::new(record.topic)));
            self.index_fields(topic, record.sys_flag, record.properties, keys).offsets
        }
    }

    /// Rewrites an object without its expired or deleted messages.
    pub(super) fn rewrite(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        entry: &Entry,
        now_ms: i64,
    ) -> Result<(Entry, Arc<Index>), StepError> {
        let index = tier.index(entry)?;
        let manifest = tier.catalog.read().manifest.clone();
        let lives = |run: &Run| !self.is_dead(tier, &manifest, &index, run, now_ms);
        self.send(tier, uploader, "", entry.position, |out| {
            object::rewrite(&index, lives, |range| tier.read(entry, range), out)
        })
    }

    /// Streams the output of `write` to a new object for the log file at `position`, and verifies the object. Its name
    /// begins with `prefix`.
    pub(super) fn send(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        prefix: &str,
        position: u64,
        write: impl FnOnce(&mut Sink<'_>) -> io::Result<ObjectSummary>,
    ) -> Result<(Entry, Arc<Index>), StepError> {
        if !has_epoch(tier, uploader.fence.version.epoch)? {
            return Err(StepError::EpochMissing);
        }
        let started = self.config.clock.now_ms();
        let epoch = uploader.fence.version.epoch;
        let number = uploader.objects;
        let entry = Entry { position, epoch, number, ..Entry::default() };
        let name = format!("{prefix}{}", entry.name());
        uploader.objects += 1;
        // Schedule the object for deletion until it is verified, so that a failed upload is cleaned up later.
        uploader.garbage.push((name.clone(), started));
        let mut upload = tier.settings.remote.upload(&name)?;
        let piece_bytes = tier.settings.remote.piece_bytes() as usize;
        let mut piece = Vec::with_capacity(piece_bytes);
        let mut sent = 0;
        let mut send = |piece: &mut Vec<u8>| -> io::Result<()> {
            upload.write(piece)?;
            sent += piece.len() as u64;
            piece.clear();
            tier.throttle(sent, self.config.clock.now_ms().saturating_sub(started))
        };
        let written = write(&mut |mut bytes| {
            while !bytes.is_empty() {
                let room = piece_bytes - piece.len();
                let (now, later) = bytes.split_at(room.min(bytes.len()));
                piece.extend_from_slice(now);
                bytes = later;
                if piece.len() == piece_bytes {
                    send(&mut piece)?;
                }
            }
            Ok(())
        })?;
        if !piece.is_empty() {
            send(&mut piece)?;
        }
        drop(piece);
        upload.finish()?;
        let entry = entry.describing(&written);
        let index = Arc::new(written.index);
        self.verify(tier, &name, &entry)?;
        uploader.garbage.retain(|(garbage, _)| *garbage != name);
        tier.counts.uploaded_bytes.fetch_add(entry.bytes, Ordering::Relaxed);
        Ok((entry, index))
    }

    /// Checks that the stored object matches the uploaded bytes.
    fn verify(&self, tier: &Tier, name: &str, entry: &Entry) -> Result<(), StepError> {
        let remote = &tier.settings.remote;
        if !tier.settings.read_back {
            // Check only the size, by reading the last byte.
            remote.read(name, Some(entry.bytes - 1..entry.bytes))?;
            return Ok(());
        }
        let mut crc = crc32fast::Hasher::new();
        let mut from = 0;
        while from < entry.bytes {
            let to = (from + remote.piece_bytes()).min(entry.bytes);
            let bytes = remote.read(name, Some(from..to))?;
            if bytes.len() as u64 != to - from {
                break;
            }
            crc.update(&bytes);
            from = to;
            if to.is_multiple_of(PIECE_BYTES) || to == entry.bytes {
                remote.uncache(name, to);
            }
            tier.counts.verified_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            if tier.sleep.is_over() {
                return Err(StepError::Refused("the store is closing".into()));
            }
        }
        if from != entry.bytes || crc.finalize() != entry.crc {
            let why = format!("{name} differs from the uploaded data; uploading it again");
            return Err(StepError::Refused(why));
        }
        Ok(())
    }
}

impl Tier {
    /// Sleeps to enforce the bandwidth limit. Fails if the store is closing.
    fn throttle(&self, sent: u64, took_ms: i64) -> io::Result<()> {
        let mut open = !self.sleep.is_over();
        if let Some(speed) = self.settings.upload_bytes_per_second {
            let due_ms = sent.saturating_mul(1000) / speed.max(1);
            let wait_ms = due_ms.saturating_sub(took_ms.max(0).cast_unsigned());
            open = self.sleep.wait(Duration::from_millis(wait_ms));
        }
        if open { Ok(()) } else { Err(io::Error::other("the store is closing")) }
    }
}
