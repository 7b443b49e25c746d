//! Copies one broker group. Pieces of an earlier backup are reused as far as the master's log still contains them.

use std::collections::{BTreeMap, HashMap};

use protocol::body::backup::{BackupPart, READ_BYTES_MAX};
use serde::Serialize;
use store::tier::{Archive, ArchivedObject};

use crate::error::Error;
use crate::keys::NeededKey;
use crate::manifest::{ArchivedFile, Group, LogFile, Manifest, Object, Piece, Tier};
use crate::objects::{Objects, Uploader, in_parallel, intact};
use crate::observer::Meter;
use crate::piece::{Chunk, Need};
use crate::session::Session;

/// The data of a group that the previous backup, or an earlier attempt of this one, has stored.
#[derive(Debug, Default)]
pub(crate) struct Known {
    /// The pieces by position. They all come from one log.
    pieces: BTreeMap<u64, Piece>,
    /// The objects of tiered storage and the kept files, by name.
    archived: HashMap<String, ArchivedFile>,
    /// The previous backup with its id, as long as the master's log is found to continue it.
    parent: Option<(String, Group)>,
    /// The gaps in time that the previous backup knows.
    gaps_ms: Vec<(i64, i64)>,
    fork: Option<Fork>,
}

/// The master's log lacks the end of the previous backup, so it does not have the state of the times around that backup.
#[derive(Clone, Copy, Debug)]
struct Fork {
    /// The time of the previous backup.
    backup_ms: i64,
    /// The store times of the last record that both logs have, and of the first one after that backup.
    common_ms: i64,
    resumed_ms: i64,
}

impl Fork {
    fn see(&mut self, stored_ms: i64) {
        if stored_ms <= self.backup_ms {
            self.common_ms = self.common_ms.max(stored_ms);
        } else {
            self.resumed_ms = self.resumed_ms.min(stored_ms);
        }
    }
}

impl Known {
    /// Leaves out the lists that are damaged, so that their data is copied again.
    pub(crate) fn load(
        objects: &Objects<'_>,
        backup: &Manifest,
        group: &Group,
    ) -> Result<Self, Error> {
        let files = in_parallel(&group.log, |it| intact(objects.read_json::<LogFile>(*it)))?;
        let lists = Tier::ALL.map(|tier| group.lists(tier)).concat();
        let archived = in_parallel(&lists, |it| intact(objects.read_json::<ArchivedFile>(*it)))?;
        let pieces = files.into_iter().flatten().flat_map(|file| file.pieces);
        Ok(Self {
            pieces: pieces.map(|piece| (piece.position, piece)).collect(),
            archived: archived
                .into_iter()
                .flatten()
                .map(|file| (file.name.clone(), file))
                .collect(),
            parent: Some((backup.id.clone(), group.clone())),
            gaps_ms: group.gaps_ms.clone(),
            fork: None,
        })
    }

    /// The gaps that end after `complete_ms`. An earlier time needs an earlier backup, which has the other gaps.
    fn gaps_after(&self, complete_ms: i64, time_ms: i64) -> Vec<(i64, i64)> {
        let new = self.fork.map(|it| (it.common_ms, it.resumed_ms.min(time_ms)));
        let inherited = self.gaps_ms.iter().copied().filter(|gap| gap.1 > complete_ms);
        inherited.chain(new).collect()
    }
}

/// One attempt to copy a group.
pub(crate) struct Copier<'a> {
    pub(crate) session: Session,
    pub(crate) known: &'a mut Known,
    pub(crate) objects: &'a Objects<'a>,
    pub(crate) meter: &'a Meter<'a>,
    /// Whether to read everything from the broker and to check the stored objects against it.
    pub(crate) is_full: bool,
}

impl Copier<'_> {
    pub(crate) fn run(mut self) -> Result<Group, Error> {
        let log = self.session.log.clone();
        let objects = self.objects;
        let start = log.files.first().map_or(log.end, |(position, _)| *position);
        let archive = self.session.read(&BackupPart::Archive, 0, u64::MAX)?;
        let kept = match log.has_kept {
            true => self.session.read(&BackupPart::Kept, 0, u64::MAX)?,
            false => Vec::new(),
        };
        let remote_objects = objects_of(&archive)?;
        let kept_objects = objects_of(&kept)?;
        let kept_bytes = size_of_all(&kept_objects);
        let earlier_bytes = kept_bytes + size_of_all(&remote_objects);
        self.meter.expect(log.end - start + earlier_bytes);

        self.forget_diverged(start)?;
        let (files, kept_files, archived_files) = objects.with_uploads(self.is_full, |upload| {
            let files =
                log.files.iter().map(|(position, size)| self.log_file(*position, *size, upload));
            let files = files.collect::<Result<Vec<_>, _>>()?;
            // The other files can take hours, in which the broker must be able to delete its newer log files too.
            self.session.keep_from = u64::MAX;
            let kept_files = self.archived_files(Tier::Kept, &kept_objects, upload)?;
            Ok((files, kept_files, self.archived_files(Tier::Remote, &remote_objects, upload)?))
        })?;

        let pieces = || files.iter().flat_map(|file| &file.pieces);
        if let Some(piece) = pieces().find(|piece| piece.damaged) {
            self.meter.observer.warn(&format!(
                "the log of {} has damaged records, the first between the positions {} and {}; they were copied as they are",
                log.broker,
                piece.position,
                piece.end()
            ));
        }
        let first_ms = pieces().find_map(|piece| piece.oldest_ms).unwrap_or(log.time_ms);
        let complete_ms = log.complete_ms.max(first_ms).min(log.time_ms);
        let offsets = self.session.read(&BackupPart::Offsets, 0, u64::MAX)?;
        let users_key = self.session.read(&BackupPart::UsersKey, 0, u64::MAX)?;
        // These objects are small and a restore needs them all, so stored copies are always checked.
        objects.with_uploads(true, |upload| {
            let parts = |bytes: &[u8]| -> Result<Vec<Object>, Error> {
                bytes.chunks(READ_BYTES_MAX as usize).map(|part| upload(part.to_vec())).collect()
            };
            let piece_bytes: u64 = pieces().map(|piece| piece.object.bytes).sum();
            Ok(Group {
                cluster: log.cluster.clone(),
                broker: log.broker.clone(),
                level: log.level,
                time_ms: log.time_ms,
                complete_ms,
                start,
                end: log.end,
                bytes: piece_bytes + earlier_bytes,
                kept_bytes,
                parent: self.known.parent.as_ref().map(|(id, _)| id.clone()),
                request_ms: Some(self.session.request_ms),
                gaps_ms: self.known.gaps_after(complete_ms, log.time_ms),
                log: upload_json(&files, upload)?,
                archived: upload_json(&archived_files, upload)?,
                archive: parts(&archive)?,
                kept_files: upload_json(&kept_files, upload)?,
                kept: parts(&kept)?,
                offsets: parts(&offsets)?,
                users_key: Vec::new(),
                keys: Vec::from_iter(NeededKey::of_users(&log, &users_key)),
            })
        })
    }

    /// Forgets the known pieces that the master's log does not contain, as after a failover that truncated it.
    ///
    /// Records contain their position, time and broker address. If one piece with records is equal in two logs, the logs
    /// are therefore equal up to there.
    fn forget_diverged(&mut self, start: u64) -> Result<(), Error> {
        let with_records = |piece: &&Piece| piece.oldest_ms.is_some() && !piece.damaged;
        let pieces = self.known.pieces.range(start..).map(|(_, piece)| piece);
        let pieces: Vec<Piece> = pieces.filter(with_records).copied().collect();
        let equal = leading_matches(&pieces, |piece| {
            let bytes = self.session.read(&BackupPart::Log, piece.position, piece.object.bytes)?;
            Ok(Object::of(&bytes) == piece.object)
        })?;
        let equal_end = pieces[..equal].last().map_or(start, Piece::end);
        self.known.pieces.retain(|position, _| (start..equal_end).contains(position));
        let Some((id, parent)) = &self.known.parent else { return Ok(()) };
        let broker = &parent.broker;
        let first_lost = pieces.get(equal);
        if parent.end <= start {
            self.meter.observer.warn(&format!(
                "{broker} has deleted log files that it wrote after the backup {id}, so some times between the two \
                 backups cannot be restored; to cover them, take backups more often than it deletes log files"
            ));
        } else if let Some(piece) = first_lost {
            self.meter.observer.warn(&format!(
                "the log of {broker} differs from the backup {id} after position {}, as after a failover or a restore; \
                 it is copied again from there, and the earlier backup is unchanged",
                piece.position
            ));
        }
        if let Some(piece) = first_lost.filter(|piece| piece.position < parent.end) {
            let common_ms = piece.oldest_ms.unwrap_or(0);
            self.known.fork =
                Some(Fork { backup_ms: parent.time_ms, common_ms, resumed_ms: i64::MAX });
        }
        // The state of the parent is complete only with the records up to its `complete_ms`.
        let loses_state = first_lost.is_some_and(|it| it.oldest_ms <= Some(parent.complete_ms));
        if equal == 0 || parent.end <= start || loses_state {
            self.known.parent = None;
        }
        Ok(())
    }

    fn log_file(
        &mut self,
        position: u64,
        size: u64,
        upload: Uploader<'_>,
    ) -> Result<LogFile, Error> {
        let file_end = position + size;
        let mut pieces = Vec::new();
        let mut next = position;
        let end = file_end.min(self.session.log.end);
        self.session.keep_from = position;
        while next < end {
            let known = self.known.pieces.range(next..end).next().map(|(_, piece)| *piece);
            let piece = match known {
                Some(piece) if piece.position == next && self.is_reusable(&piece) => piece,
                // Keep the known boundaries, so that a lost object is created again under its name.
                Some(piece) if piece.position == next => {
                    self.read_piece(next, piece.end(), file_end, upload)?
                }
                Some(later) => self.read_piece(next, later.position, file_end, upload)?,
                None => self.read_piece(next, end, file_end, upload)?,
            };
            next = if piece.closes { end } else { piece.end() };
            self.meter.add(next - piece.position);
            self.known.pieces.insert(piece.position, piece);
            pieces.push(piece);
        }
        Ok(LogFile { position, size, pieces })
    }

    /// A damaged piece is read again, because a replica may have repaired the log.
    fn is_reusable(&self, piece: &Piece) -> bool {
        !self.is_full && !piece.damaged && self.objects.has(piece.object)
    }

    /// Copies the records from `position` on. The piece goes beyond `until` only if its first record does.
    fn read_piece(
        &mut self,
        position: u64,
        until: u64,
        file_end: u64,
        upload: Uploader<'_>,
    ) -> Result<Piece, Error> {
        let mut bytes = Vec::<u8>::new();
        let mut wanted = READ_BYTES_MAX.min(until - position);
        let readable_end = file_end.min(self.session.log.end);
        let cut = loop {
            let have = bytes.len() as u64;
            let read = self.session.read(&BackupPart::Log, position + have, wanted - have)?;
            bytes = if have == 0 { read } else { [bytes, read].concat() };
            if bytes.len() as u64 != wanted {
                let broker = &self.session.log.broker;
                return Err(Error::Interrupted(format!("the log of {broker} has become shorter")));
            }
            let chunk = Chunk { bytes: &bytes, position, file_end, readable_end };
            let fork = &mut self.known.fork;
            match chunk
                .cut(|_, record| fork.iter_mut().for_each(|it| it.see(record.store_timestamp)))
            {
                Ok(cut) => break cut,
                Err(Need(size)) => wanted = size as u64,
            }
        };
        bytes.truncate(cut.bytes);
        let oldest_ms = cut.oldest_ms;
        let closes = cut.closes;
        let damaged = cut.damaged;
        Ok(Piece { position, object: upload(bytes)?, oldest_ms, closes, damaged })
    }

    fn archived_files(
        &mut self,
        tier: Tier,
        objects: &[ArchivedObject],
        upload: Uploader<'_>,
    ) -> Result<Vec<ArchivedFile>, Error> {
        objects.iter().map(|object| self.archived_file(tier, object, upload)).collect()
    }

    fn archived_file(
        &mut self,
        tier: Tier,
        object: &ArchivedObject,
        upload: Uploader<'_>,
    ) -> Result<ArchivedFile, Error> {
        let ArchivedObject { name, bytes, crc, .. } = object;
        let is_stored = |file: &&ArchivedFile| {
            !self.is_full && file.crc32 == *crc && file.parts.iter().all(|it| self.objects.has(*it))
        };
        if let Some(file) = self.known.archived.get(name).filter(is_stored) {
            self.meter.add(*bytes);
            return Ok(file.clone());
        }

        let source = match tier {
            Tier::Kept => BackupPart::KeptFile(name.clone()),
            Tier::Remote => BackupPart::ArchivedObject(name.clone()),
        };
        let mut parts = Vec::new();
        let mut checksum = crc32fast::Hasher::new();
        for position in (0..*bytes).step_by(READ_BYTES_MAX as usize) {
            let part = self.session.read(&source, position, READ_BYTES_MAX)?;
            checksum.update(&part);
            self.meter.add(part.len() as u64);
            parts.push(upload(part)?);
        }
        let file = ArchivedFile { name: name.clone(), crc32: checksum.finalize(), parts };
        if file.crc32 != *crc {
            self.meter.observer.warn(&format!(
                "{}: {} is damaged; it was copied as it is",
                self.session.log.broker,
                tier.describe(name)
            ));
        }
        self.known.archived.insert(name.clone(), file.clone());
        Ok(file)
    }
}

/// The files that an encoded manifest lists. A broker without kept files sends no manifest for them.
fn objects_of(manifest: &[u8]) -> Result<Vec<ArchivedObject>, Error> {
    if manifest.is_empty() {
        return Ok(Vec::new());
    }
    Ok(Archive::decode(manifest)?.objects().collect())
}

fn size_of_all(objects: &[ArchivedObject]) -> u64 {
    objects.iter().map(|object| object.bytes).sum()
}

fn upload_json(values: &[impl Serialize], upload: Uploader<'_>) -> Result<Vec<Object>, Error> {
    values.iter().map(|it| upload(serde_json::to_vec(it).expect("a list is plain data"))).collect()
}

/// The number of leading items that match, where a match implies that all earlier items match. It tries the last first.
fn leading_matches<T>(
    items: &[T],
    mut matches: impl FnMut(&T) -> Result<bool, Error>,
) -> Result<usize, Error> {
    let mut low = 0;
    let mut high = items.len();
    let mut probe = high.saturating_sub(1);
    while low < high {
        if matches(&items[probe])? {
            low = probe + 1;
        } else {
            high = probe;
        }
        probe = low + (high - low) / 2;
    }
    Ok(low)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unchanged_log_costs_one_comparison_and_a_diverged_one_few() {
        let items: Vec<usize> = (0..100).collect();
        for equal in 0..=100 {
            let mut comparisons = 0;
            let found = leading_matches(&items, |item| {
                comparisons += 1;
                Ok(*item < equal)
            });
            assert_eq!(found.unwrap(), equal);
            assert!(comparisons <= if equal == 100 { 1 } else { 8 }, "{equal}: {comparisons}");
        }
    }
}
