//! The thread that moves closed log files to the object store, one after the other, and deletes there what has expired.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use protocol::light;
use protocol::record::Record;
use tracing::{debug, info, warn};

use crate::queue::{Queue, QueueRef, Topic};
use crate::repairs::damaged_in;
use crate::segment::Segment;
use crate::shared::Core;
use crate::tier::catalog::is_own;
use crate::tier::copies::Known;
use crate::tier::ends;
use crate::tier::learn::{newest_manifest, tell_of_copy};
use crate::tier::manifest::{
    self, Entry, Fence, MANIFESTS, Manifest, SEGMENTS, Step, Version, epoch_name, epoch_of,
};
use crate::tier::object::{self, Index, Run, Sink, Written};
use crate::tier::remote::RemoteError;
use crate::tier::settings::Role;
use crate::tier::state::{Tier, Trouble};
use crate::tier::takeover::random;

const TICK: Duration = Duration::from_secs(1);
/// After a failure it is tried again, later and later.
const RETRY: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// Others may still be reading an object that has just left the manifest.
const DELETE_AFTER_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * 3_600_000;
/// Older manifests that are kept, for people.
const MANIFESTS_KEPT: usize = 100;
/// Changes that are remembered while nothing can be uploaded; later ones only save the next start some work.
const NEEDS_MAX: usize = 4096;
/// How often a broker that does not write looks at what the writer did.
const FOLLOW_MS: i64 = 10_000;
/// How often new queues are looked for. Each queue adds a millisecond, as the list of their ends grows with them.
const NEW_QUEUES_MS: u64 = 10_000;

/// What the thread remembers between two steps.
#[derive(Debug)]
struct Uploader {
    fence: Fence,
    term: u64,
    /// The manifest that is being written, with the objects that are new in it.
    next: Option<Next>,
    /// Objects that no manifest names any more, and since when.
    waste: Vec<(String, i64)>,
    objects: u64,
    listed_ms: i64,
    expired_ms: i64,
    followed_ms: i64,
    retry: Duration,
    /// From where the owner needed the log for a start when it ended there.
    needs: Vec<(u64, u64)>,
    /// Objects that are to be written anew without what has expired, by position.
    half_gone: Vec<u64>,
    /// Queues in the newest list of ends of this epoch, and when others were looked for.
    with_ends: HashSet<QueueRef>,
    new_queues_ms: i64,
}

/// The next manifest.
#[derive(Debug)]
struct Next {
    manifest: Manifest,
    /// What it names for the first time.
    new: Option<(Entry, Arc<Index>)>,
}

/// Why a step was not taken.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error("{0}")]
    Remote(#[from] RemoteError),
    #[error("{0}")]
    Io(#[from] io::Error),
    /// It does not help to try again soon.
    #[error("{0}")]
    Refused(String),
    /// The writer's own epoch is missing. What is written below an empty mount point is hidden by the next mount.
    #[error("what this broker has written there is gone; mount it again, or bring it back")]
    EpochMissing,
}

impl Core {
    /// The thread of the object store.
    pub(crate) fn run_tier(&self) {
        let Some(tier) = &self.tier else { return };
        // What clients wait for comes first. Where that is not allowed, it is only slower.
        let _ = rustix::process::nice(10);
        let mut uploader = Uploader::new();
        loop {
            let wait = match self.tier_step(tier, &mut uploader) {
                Ok(more) => {
                    uploader.retry = RETRY;
                    self.tell_of_end(tier);
                    if more { Duration::ZERO } else { TICK }
                }
                Err(error) => {
                    tier.counts.failures.fetch_add(1, Ordering::Relaxed);
                    self.tell_trouble(tier, &error);
                    uploader.retry = (uploader.retry * 2).min(RETRY_MAX);
                    uploader.retry
                }
            };
            let now_ms = self.config.clock.now_ms();
            tier.chunks.lock().expire(now_ms.saturating_sub(tier.settings.cache_expiry_ms));
            if !tier.sleep.wait(wait) {
                return;
            }
        }
    }

    fn tell_of_end(&self, tier: &Tier) {
        if let Some(trouble) = tier.trouble.lock().take() {
            let for_ms = self.config.clock.now_ms().saturating_sub(trouble.since_ms);
            info!(
                for_ms,
                location = tier.settings.remote.location(),
                "the object store works again"
            );
        }
    }

    fn tell_trouble(&self, tier: &Tier, error: &StepError) {
        let why = error.to_string();
        if Trouble::note(&tier.trouble, &why, self.config.clock.now_ms()) {
            let location = tier.settings.remote.location();
            warn!(%location, %why, "log files cannot be moved to the object store; they stay here until they can");
        }
    }

    /// Does one thing; false when there is nothing to do.
    fn tier_step(&self, tier: &Tier, uploader: &mut Uploader) -> Result<bool, StepError> {
        let now_ms = self.config.clock.now_ms();
        self.let_go_when_full(tier);
        let term = match tier.settings.owner.role() {
            Role::Starting => return Ok(false),
            Role::Writer { term } => term,
            Role::Reader => {
                uploader.fence = Fence::new();
                if now_ms.saturating_sub(uploader.followed_ms) >= FOLLOW_MS {
                    self.follow(tier)?;
                    uploader.followed_ms = now_ms;
                    self.expire(tier, now_ms)?;
                }
                return Ok(false);
            }
        };
        self.note_needs(tier, uploader);
        match uploader.fence.step {
            Step::TakeEpoch => self.take_epoch(tier, uploader, term)?,
            Step::TakeOver => {
                if self.take_over(tier, term)? {
                    // The objects stay for a day, for whoever wants to save them.
                    uploader.listed_ms = now_ms;
                }
                uploader.fence.took_over();
                self.expire(tier, now_ms)?;
            }
            Step::Publish => return self.publish(tier, uploader, now_ms),
            Step::CheckEpoch => {
                let is_newest = !has_epoch(tier, uploader.fence.version.epoch + 1)?;
                uploader.fence.checked(is_newest);
            }
            Step::Delete => {
                self.apply_manifest(tier, uploader, now_ms)?;
                uploader.fence.deleted();
            }
            Step::Stop if uploader.term < term => uploader.fence = Fence::new(),
            Step::Stop => {
                let why = "another broker has taken over and writes there now; nothing is uploaded or deleted by this one until it is restarted";
                return Err(StepError::Refused(why.into()));
            }
        }
        Ok(true)
    }

    /// Becomes the writer, unless one of a later term is.
    fn take_epoch(&self, tier: &Tier, uploader: &mut Uploader, term: u64) -> Result<(), StepError> {
        let remote = &tier.settings.remote;
        let listed = remote.list(manifest::EPOCHS)?;
        let newest = listed.iter().filter_map(|object| epoch_of(&object.name)).max().unwrap_or(0);
        if newest > 0 {
            let text = remote.read(&epoch_name(newest), None)?;
            let text = String::from_utf8_lossy(&text);
            let known = text.split_whitespace().find_map(|word| word.strip_prefix("term="));
            let known: u64 = known.and_then(|term| term.parse().ok()).unwrap_or(0);
            if known > term {
                let why =
                    format!("a broker of term {known} writes there, and this one has term {term}");
                return Err(StepError::Refused(why));
            }
        }
        // A new epoch stops the writer, which a broker with another log must not do.
        if let Some((_, manifest)) = newest_manifest(tier)? {
            self.compare(tier, &manifest, term)?;
        } else {
            self.check_nothing_was_moved(tier)?;
        }
        let now_ms = self.config.clock.now_ms();
        let word = random();
        let text = format!("term={term} time={now_ms} word={word:032x}\n");
        match create(tier, &epoch_name(newest + 1), text.as_bytes()) {
            // Somebody was quicker; the next attempt looks again.
            Err(RemoteError::Exists) => Ok(()),
            Err(error) => Err(error.into()),
            Ok(()) => {
                uploader.term = term;
                uploader.next = None;
                uploader.with_ends.clear();
                uploader.fence.took_epoch(newest + 1);
                Ok(())
            }
        }
    }

    /// Uploads the next closed log file, or looks for what has expired, and writes the manifest that says so.
    fn publish(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        now_ms: i64,
    ) -> Result<bool, StepError> {
        if uploader.next.is_none() {
            self.keep_new_ends(tier, uploader, now_ms)?;
            uploader.next = self.next_manifest(tier, uploader, now_ms)?;
        }
        let Some(Next { manifest, .. }) = &uploader.next else { return Ok(false) };
        if !has_epoch(tier, uploader.fence.version.epoch)? {
            // Its new object may have gone to the wrong place.
            uploader.next = None;
            return Err(StepError::EpochMissing);
        }
        match create(tier, &uploader.fence.next().to_string(), &manifest.encode()) {
            Ok(()) => uploader.fence.published(),
            // The epoch is somebody else's after all: the object store was another one when it was taken.
            Err(RemoteError::Exists) => uploader.fence = Fence::new(),
            Err(error) => return Err(error.into()),
        }
        Ok(true)
    }

    fn next_manifest(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        now_ms: i64,
    ) -> Result<Option<Next>, StepError> {
        let mut manifest = tier.catalog.read().manifest.clone();
        if let Some(segment) = self.next_file(tier, manifest.end, now_ms) {
            let (entry, index) = self.upload(tier, uploader, &segment)?;
            // Topics may have been deleted meanwhile.
            manifest.deleted = tier.catalog.read().manifest.deleted.clone();
            manifest.entries.push(entry);
            manifest.end = entry.end();
            let known = uploader.needs.partition_point(|(end, _)| *end <= manifest.end);
            if let Some((_, from)) = uploader.needs[..known].last() {
                manifest.needed_from = (*from).min(manifest.end);
            }
            uploader.needs.drain(..known.saturating_sub(1));
            return Ok(Some(Next { manifest, new: Some((entry, index)) }));
        }
        let due = tier.settings.delete
            && now_ms.saturating_sub(uploader.expired_ms) >= tier.settings.delete_interval_ms;
        if due {
            self.expire(tier, now_ms)?;
            let (gone, half_gone) = self.over(tier, &manifest, now_ms)?;
            if !(gone.is_empty() && half_gone.is_empty()) {
                self.keep_ends(tier, uploader)?;
            }
            uploader.expired_ms = now_ms;
            uploader.half_gone = half_gone;
            manifest.entries.retain(|entry| gone.binary_search(&entry.position).is_err());
            manifest.forget_deletions();
            let is_due = |waste: &(String, i64)| now_ms.saturating_sub(waste.1) >= DELETE_AFTER_MS;
            if !gone.is_empty() || uploader.waste.first().is_some_and(is_due) {
                return Ok(Some(Next { manifest, new: None }));
            }
        }
        if let Some(position) = uploader.half_gone.pop()
            && let Some(entry) =
                manifest.entries.iter_mut().find(|entry| entry.position == position)
        {
            let (smaller, index) = self.rewrite(tier, uploader, entry, now_ms)?;
            *entry = smaller;
            return Ok(Some(Next { manifest, new: Some((smaller, index)) }));
        }
        // The first manifest says who writes now.
        Ok((uploader.fence.version.number == 0).then_some(Next { manifest, new: None }))
    }

    /// A restore has to know a queue whose messages are all in lost files, and where an earlier restore made it go on.
    fn keep_new_ends(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        now_ms: i64,
    ) -> Result<(), StepError> {
        if now_ms.abs_diff(uploader.new_queues_ms) < NEW_QUEUES_MS + u64::from(self.queues.len()) {
            return Ok(());
        }
        let is_new = |(queue_ref, queue): (QueueRef, &Queue)| {
            let topic = &self.queues.topic(queue).name;
            // Light queues come and go all the time.
            let counts = !is_own(topic) && !light::is_light(topic);
            let is_used = counts && queue.max.load(Ordering::Acquire) > 0;
            is_used && !uploader.with_ends.contains(&queue_ref)
        };
        if self.queues.all().any(is_new) {
            if !has_epoch(tier, uploader.fence.version.epoch)? {
                return Err(StepError::EpochMissing);
            }
            self.keep_ends(tier, uploader)?;
        }
        uploader.new_queues_ms = now_ms;
        Ok(())
    }

    /// Writes where queues end; also before objects go that may be the last to tell it.
    fn keep_ends(&self, tier: &Tier, uploader: &mut Uploader) -> io::Result<()> {
        let version = Version { number: uploader.objects, ..uploader.fence.version };
        uploader.objects += 1;
        let all = self.queues.all().map(|(queue_ref, queue)| {
            let end = queue.max.load(Ordering::Acquire);
            (queue_ref, (&*self.queues.topic(queue).name, queue.queue_id, end))
        });
        let used: Vec<_> = all.filter(|(_, (topic, _, end))| *end > 0 && !is_own(topic)).collect();
        ends::write(&*tier.settings.remote, version, used.iter().map(|(_, end)| *end))?;
        uploader.with_ends = used.iter().map(|(queue_ref, _)| *queue_ref).collect();
        Ok(())
    }

    /// Objects in which every message has expired or belongs to a deleted topic, and those in which many have.
    fn over(
        &self,
        tier: &Tier,
        manifest: &Manifest,
        now_ms: i64,
    ) -> io::Result<(Vec<u64>, Vec<u64>)> {
        let (mut gone, mut half_gone) = (Vec::new(), Vec::new());
        // A start from the object store alone needs the others whole.
        for entry in manifest.entries.iter().filter(|entry| entry.end() <= manifest.needed_from) {
            let index = tier.index(entry)?;
            let bytes = |over: bool| -> u64 {
                let is_it = |run: &&Run| tier.is_over(manifest, run, now_ms) == over;
                index.runs.iter().filter(is_it).map(Run::bytes).sum()
            };
            let (dead, living) = (bytes(true), bytes(false));
            if living == 0 {
                gone.push(entry.position);
            } else if dead > living / 2 {
                half_gone.push(entry.position);
            }
        }
        Ok((gone, half_gone))
    }

    /// The oldest log file that is complete and not uploaded.
    fn next_file(&self, tier: &Tier, end: u64, now_ms: i64) -> Option<Arc<Segment>> {
        let segments = self.segments.all();
        let (last, closed) = segments.split_last()?;
        // What the replicas have not confirmed may be something else under the next master.
        let kept = self.visible_end().min(tier.settings.owner.kept_position());
        let safe = self.durable.position().min(kept);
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

    /// Sorts a log file, uploads it, and reads it back.
    fn upload(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        segment: &Segment,
    ) -> Result<(Entry, Arc<Index>), StepError> {
        if self.repairs.are_offered() {
            // Replicas delete their sound copies once this one is uploaded.
            let damaged = segment.with_whole(|log| Ok(damaged_in(log, segment.base)))?;
            self.repairs.ask_for(damaged.iter().map(|it| it.position))?;
        }
        let mut topic: Option<Topic> = None;
        let mut meaning = |record: &Record<'_>, keys: &mut Vec<u32>| {
            let known = topic.take().filter(|topic| *topic.name == *record.topic);
            let topic = topic.insert(known.unwrap_or_else(|| Topic::new(record.topic)));
            self.meaning(topic, record.sys_flag, record.properties, keys).offsets
        };
        let (entry, index) = self.send(tier, uploader, segment.base, |out| {
            segment.with_whole(|log| object::pack(log, segment.base, &mut meaning, out))
        })?;
        tier.counts.uploaded_files.fetch_add(1, Ordering::Relaxed);
        let (object, bytes) = (entry.name(), entry.bytes);
        let waiting =
            self.segments.all().iter().filter(|next| next.base > segment.base).count() - 1;
        info!(object, bytes, waiting, "moved a log file to the object store");
        Ok((entry, index))
    }

    /// Writes an object anew without what has expired.
    fn rewrite(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        entry: &Entry,
        now_ms: i64,
    ) -> Result<(Entry, Arc<Index>), StepError> {
        let index = tier.index(entry)?;
        let manifest = tier.catalog.read().manifest.clone();
        let lives = |run: &Run| !tier.is_over(&manifest, run, now_ms);
        self.send(tier, uploader, entry.position, |out| {
            object::rewrite(&index, lives, |range| tier.read(entry, range), out)
        })
    }

    /// Uploads an object of this log file while it is written, and reads it back.
    fn send(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        position: u64,
        write: impl FnOnce(&mut Sink<'_>) -> io::Result<Written>,
    ) -> Result<(Entry, Arc<Index>), StepError> {
        if !has_epoch(tier, uploader.fence.version.epoch)? {
            return Err(StepError::EpochMissing);
        }
        let started = self.config.clock.now_ms();
        let (epoch, number) = (uploader.fence.version.epoch, uploader.objects);
        let mut entry = Entry { position, epoch, number, ..Entry::default() };
        let name = entry.name();
        uploader.objects += 1;
        // Until a manifest names it, it is waste.
        uploader.waste.push((name.clone(), started));
        let mut upload = tier.settings.remote.upload(&name)?;
        let piece_bytes = tier.settings.remote.piece_bytes() as usize;
        let mut piece = Vec::with_capacity(piece_bytes);
        let mut sent = 0;
        let mut send = |piece: &mut Vec<u8>| -> io::Result<()> {
            upload.write(piece)?;
            sent += piece.len() as u64;
            piece.clear();
            tier.go_slowly(sent, self.config.clock.now_ms().saturating_sub(started))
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
        let index = Arc::new(written.index);
        entry = Entry {
            file_bytes: index.file_bytes,
            file_crc: index.file_crc,
            bytes: written.bytes,
            crc: written.crc,
            index_at: index.index_at,
            newest_ms: index.newest_ms,
            ..entry
        };
        self.verify(tier, &entry)?;
        uploader.waste.retain(|(waste, _)| *waste != name);
        tier.counts.uploaded_bytes.fetch_add(entry.bytes, Ordering::Relaxed);
        Ok((entry, index))
    }

    /// The object is what was sent, all of it.
    fn verify(&self, tier: &Tier, entry: &Entry) -> Result<(), StepError> {
        let name = entry.name();
        let remote = &tier.settings.remote;
        if !tier.settings.read_back {
            // The last byte is there, and nothing behind it.
            remote.read(&name, Some(entry.bytes - 1..entry.bytes))?;
            return Ok(());
        }
        let mut crc = crc32fast::Hasher::new();
        let mut from = 0;
        while from < entry.bytes {
            let to = (from + remote.piece_bytes()).min(entry.bytes);
            let bytes = remote.read(&name, Some(from..to))?;
            if bytes.len() as u64 != to - from {
                break;
            }
            crc.update(&bytes);
            from = to;
            tier.counts.verified_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            if tier.sleep.is_over() {
                return Err(StepError::Refused("the store closes".into()));
            }
        }
        if from != entry.bytes || crc.finalize() != entry.crc {
            let why = format!("{name} is not what was sent; it is uploaded again");
            return Err(StepError::Refused(why));
        }
        Ok(())
    }

    /// The manifest counts, and nobody else writes: what it names may go here, and there what it does not.
    fn apply_manifest(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        now_ms: i64,
    ) -> Result<(), StepError> {
        if let Some(Next { manifest, new }) = uploader.next.take() {
            if let Some((entry, index)) = &new {
                tell_of_copy(tier.copies.keep_index(entry, index));
                tier.indexes.lock().put(entry, index.clone());
            }
            let waste = uploader.waste.len();
            {
                let mut catalog = tier.catalog.write();
                let gone = catalog.manifest.entries.iter().filter(|entry| !manifest.names(entry));
                uploader.waste.extend(gone.map(|entry| (entry.name(), now_ms)));
                if let Some((entry, index)) = &new {
                    let known = &mut catalog.manifest.entries;
                    match known.binary_search_by_key(&entry.position, |known| known.position) {
                        // It was written anew without what has expired.
                        Ok(at) => known[at] = *entry,
                        Err(_) => {
                            catalog.add(*entry, index);
                            let counts = |run: &&Run| run.end > run.first && !run.is_light();
                            for run in index.runs.iter().filter(counts) {
                                let messages = (run.end - run.first).unsigned_abs();
                                tier.settings.owner.moved(&run.topic, run.queue_id, messages);
                            }
                        }
                    }
                }
                if new.is_none() {
                    catalog.keep_named(&manifest);
                }
                catalog.manifest.needed_from = manifest.needed_from;
            }
            self.show_remote(tier);
            if uploader.waste.len() > waste {
                tell_of_copy(tier.copies.delete_others(&manifest.entries));
            }
            let (version, safe_end) = (uploader.fence.version, manifest.end);
            tell_of_copy(tier.copies.keep_manifest(&Known { version, safe_end, manifest }));
            self.release(tier, safe_end);
        }
        if tier.settings.delete {
            self.delete_waste(tier, uploader, now_ms)?;
        }
        Ok(())
    }

    /// Deletes objects that nothing names any more.
    fn delete_waste(
        &self,
        tier: &Tier,
        uploader: &mut Uploader,
        now_ms: i64,
    ) -> Result<(), StepError> {
        let remote = &tier.settings.remote;
        while let Some((name, since_ms)) = uploader.waste.first() {
            if now_ms.saturating_sub(*since_ms) < DELETE_AFTER_MS {
                break;
            }
            remote.delete(name)?;
            debug!(object = name, "deleted an object");
            uploader.waste.remove(0);
        }
        if now_ms.saturating_sub(uploader.listed_ms) < DAY_MS {
            return Ok(());
        }
        uploader.listed_ms = now_ms;
        let epoch = uploader.fence.version.epoch;
        let known: HashSet<String> =
            tier.catalog.read().manifest.entries.iter().map(Entry::name).collect();
        let is_old = |modified_ms: i64| now_ms.saturating_sub(modified_ms) > DAY_MS;
        for object in remote.list(SEGMENTS)? {
            let older = manifest::epoch_of_segment(&object.name).is_some_and(|other| other < epoch);
            if older && is_old(object.modified_ms) && !known.contains(&object.name) {
                remote.delete(&object.name)?;
            }
        }
        let mut manifests = remote.list(MANIFESTS)?;
        manifests.sort_by_key(|object| std::cmp::Reverse(Version::of(&object.name)));
        for object in manifests.iter().skip(MANIFESTS_KEPT) {
            let older =
                Version::of(&object.name).is_some_and(|version| version < uploader.fence.version);
            if older && now_ms.saturating_sub(object.modified_ms) > 7 * DAY_MS {
                remote.delete(&object.name)?;
            }
        }
        Ok(())
    }

    /// What a start needs of the log as it is now. Of the log as it was uploaded it may need older parts.
    fn note_needs(&self, tier: &Tier, uploader: &mut Uploader) {
        let first = self.holds.first_but(tier.hold.lock().as_ref());
        let end = self.durable.appended();
        let changed = uploader.needs.last().is_none_or(|(_, known)| *known != first);
        if changed && uploader.needs.len() < NEEDS_MAX {
            uploader.needs.push((end, first));
        }
    }

    /// Where the owner would rather lose old messages than stop, a full disk does not wait for the object store.
    fn let_go_when_full(&self, tier: &Tier) {
        if !tier.settings.drop_when_full || self.watch.full().is_none() {
            return;
        }
        let end = tier.safe_end();
        let segments = self.segments.all();
        let closed = &segments[..segments.len().saturating_sub(1)];
        if closed.first().is_some_and(|first| first.end() <= end) {
            // There is something to delete already.
            return;
        }
        if let Some(segment) = closed.iter().find(|segment| segment.end() > end) {
            warn!(
                path = %segment.path.display(),
                "the disk is full and tieredStoreDropWhenFull is set: a log file may go that is not in the object store"
            );
            self.release(tier, segment.end());
        }
    }
}

impl Uploader {
    fn new() -> Uploader {
        Uploader {
            fence: Fence::new(),
            term: 0,
            next: None,
            waste: Vec::new(),
            objects: 0,
            listed_ms: 0,
            expired_ms: 0,
            followed_ms: 0,
            retry: RETRY,
            needs: Vec::new(),
            half_gone: Vec::new(),
            with_ends: HashSet::new(),
            new_queues_ms: 0,
        }
    }
}

impl Tier {
    /// Whether nobody can want these records any more.
    fn is_over(&self, manifest: &Manifest, run: &Run, now_ms: i64) -> bool {
        let reserved_ms = if run.is_light() {
            self.offsets_reserved_ms(&run.topic)
        } else {
            self.reserved_ms(&run.topic)
        };
        run.newest_ms < now_ms.saturating_sub(reserved_ms)
            || manifest.is_deleted(&run.topic, run.position)
    }

    /// Keeps to the speed that was set, and ends when the store does.
    fn go_slowly(&self, sent: u64, took_ms: i64) -> io::Result<()> {
        let mut open = !self.sleep.is_over();
        if let Some(speed) = self.settings.upload_bytes_per_second {
            let due_ms = sent.saturating_mul(1000) / speed.max(1);
            let wait_ms = due_ms.saturating_sub(took_ms.max(0).cast_unsigned());
            open = self.sleep.wait(Duration::from_millis(wait_ms));
        }
        if open { Ok(()) } else { Err(io::Error::other("the store closes")) }
    }
}

/// Whether a writer has taken this epoch.
fn has_epoch(tier: &Tier, epoch: u64) -> Result<bool, RemoteError> {
    match tier.settings.remote.read(&epoch_name(epoch), None) {
        Ok(_) => Ok(true),
        Err(RemoteError::Missing) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Creates an object, and knows its own when the answer got lost.
fn create(tier: &Tier, name: &str, bytes: &[u8]) -> Result<(), RemoteError> {
    match tier.settings.remote.create(name, bytes) {
        Err(RemoteError::Exists) if *tier.settings.remote.read(name, None)? == *bytes => Ok(()),
        other => other,
    }
}
