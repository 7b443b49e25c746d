//! The log, the kept files and the archived objects of one broker group at a point in time, as they are read from backups.

use std::ops::Range;

use bytes::Bytes;
use protocol::record::Record;
use store::tier::{Archive, ArchivedObject, ArchivedRun};

use crate::error::Error;
use crate::manifest::{ArchivedFile, Group, LogFile, Manifest, Object, Piece, Tier};
use crate::migration;
use crate::objects::{Objects, PARALLEL, in_parallel};
use crate::piece::Chunk;
use crate::repository::{Repository, manifest_name};
use crate::select::{Point, chain_for, group_of};

pub(crate) type Visitor<'v> = &'v mut dyn FnMut(&Record<'_>) -> Result<(), Error>;

#[derive(Debug)]
pub(crate) struct Image<'a> {
    pub(crate) objects: Objects<'a>,
    /// The newest backup that is used.
    pub(crate) backup: Manifest,
    /// The time of the state.
    pub(crate) time_ms: i64,
    /// The copy that supplies the beginning of the log and the data outside it.
    pub(crate) base: Group,
    pub(crate) files: Vec<LogFile>,
    /// The end of the log.
    pub(crate) end: u64,
    pub(crate) archive: Archive,
    pub(crate) kept: Archive,
}

/// A piece of the log with its contents up to the end of the image.
pub(crate) struct Loaded<'f> {
    pub(crate) file: &'f LogFile,
    pub(crate) piece: &'f Piece,
    pub(crate) bytes: Bytes,
}

/// Reads ranges of objects, and keeps the last object for the next range.
pub(crate) struct Reader<'o> {
    objects: &'o Objects<'o>,
    last: Option<(Object, Bytes)>,
}

/// The manifests from which a point is chosen, oldest first.
pub(crate) fn candidates(repository: &Repository, point: &Point) -> Result<Vec<Manifest>, Error> {
    let id = point.backup.as_deref();
    if point.time_ms.is_none() {
        return Ok(vec![repository.find(id)?]);
    }
    id.map(|id| repository.manifest(id)).transpose()?;
    Ok(repository.backups()?.backups)
}

impl<'a> Image<'a> {
    /// `backups` are the [`candidates`] of the point.
    pub(crate) fn open(
        repository: &'a Repository,
        backups: &[Manifest],
        broker: &str,
        point: &Point,
    ) -> Result<Self, Error> {
        let objects = Objects::new(repository);
        let chain = match point.time_ms {
            Some(time_ms) => chain_for(backups, point.backup.as_deref(), broker, time_ms)?,
            None => vec![(&backups[0], group_of(&backups[0], broker)?)],
        };
        let base = chain[0].1.clone();
        let (backup, last) = chain[chain.len() - 1];
        let mut files = Vec::<LogFile>::new();
        for (_, group) in &chain {
            files.retain(|file| file.position < group.start);
            files.extend(objects.log_files(group)?);
        }
        // A new master may have files that the previous one had deleted. The archive of the base has their messages.
        files.retain(|file| file.position >= base.start);
        check_layout(&files, base.start, last.end)
            .map_err(|defect| Error::damaged(manifest_name(&backup.id), defect))?;
        let archive = Archive::decode(&objects.read_parts(&base.archive)?)?;
        let kept = match base.kept.is_empty() {
            true => Archive::default(),
            false => Archive::decode(&objects.read_parts(&base.kept)?)?,
        };
        let time_ms = point.time_ms.unwrap_or(last.time_ms);
        let end = last.end;
        let mut image =
            Self { objects, backup: backup.clone(), time_ms, base, files, end, archive, kept };
        if point.time_ms.is_some() {
            migration::check_later_deletions(&image)?;
            image.cut()?;
        }
        Ok(image)
    }

    /// Ends the log after the last record that was stored at or before the time. The records of an atomic group have
    /// one store time, so a group is never split.
    fn cut(&mut self) -> Result<(), Error> {
        while let Some(file) = self.files.last() {
            let is_early = |it: &Piece| it.oldest_ms.is_some_and(|it| it <= self.time_ms);
            let Some(index) = file.pieces.iter().rposition(is_early) else {
                self.files.pop();
                continue;
            };
            let piece = &file.pieces[index];
            let mut end = piece.position;
            Loaded { file, piece, bytes: self.objects.read(piece.object)? }.see(|after, record| {
                end = if record.store_timestamp <= self.time_ms { after } else { end };
            });
            self.end = end;
            self.files.last_mut().into_iter().for_each(|file| file.pieces.truncate(index + 1));
            return Ok(());
        }
        Err(Error::Invalid("the backup has no record that was stored before that time".to_owned()))
    }

    pub(crate) fn pieces(&self) -> impl Iterator<Item = &Piece> {
        self.files.iter().flat_map(|file| &file.pieces)
    }

    /// The size of a piece without the part after the end of the log.
    pub(crate) fn size_of(&self, piece: &Piece) -> u64 {
        piece.end().min(self.end).saturating_sub(piece.position)
    }

    pub(crate) fn log_bytes(&self) -> u64 {
        self.pieces().map(|piece| self.size_of(piece)).sum()
    }

    /// Reads the wanted pieces of a log file in their order.
    pub(crate) fn each_piece(
        &self,
        file: &LogFile,
        is_wanted: impl Fn(&Piece) -> bool,
        see: &mut dyn FnMut(&Loaded<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let wanted: Vec<_> = file.pieces.iter().filter(|piece| is_wanted(piece)).collect();
        for pieces in wanted.chunks(PARALLEL) {
            let contents = in_parallel(pieces, |piece| self.objects.read(piece.object))?;
            for (piece, bytes) in pieces.iter().zip(contents) {
                see(&Loaded { file, piece, bytes: bytes.slice(..self.size_of(piece) as usize) })?;
            }
        }
        Ok(())
    }

    /// Reads the intact records of the wanted pieces in their order.
    pub(crate) fn each_record(
        &self,
        is_wanted: impl Fn(&Piece) -> bool,
        see: Visitor<'_>,
    ) -> Result<(), Error> {
        self.files.iter().try_for_each(|file| {
            self.each_piece(file, &is_wanted, &mut |it| it.records().iter().try_for_each(&mut *see))
        })
    }

    /// The bytes of the piece that has a position, from that position on.
    pub(crate) fn log_from(&self, reader: &mut Reader<'_>, position: u64) -> Result<Bytes, Error> {
        let file = &self.files[self.files.partition_point(|it| it.position <= position) - 1];
        let piece = &file.pieces[file.pieces.partition_point(|it| it.position <= position) - 1];
        Ok(reader.whole(piece.object)?.slice((position - piece.position) as usize..))
    }

    pub(crate) fn reader(&self) -> Reader<'_> {
        Reader { objects: &self.objects, last: None }
    }

    fn manifest(&self, tier: Tier) -> &Archive {
        match tier {
            Tier::Kept => &self.kept,
            Tier::Remote => &self.archive,
        }
    }

    /// The list of the parts of each file of a place.
    pub(crate) fn archived_files(
        &self,
        tier: Tier,
    ) -> impl Iterator<Item = Result<ArchivedFile, Error>> {
        self.manifest(tier).objects().enumerate().map(move |(index, object)| {
            let list = self.base.lists(tier).get(index);
            let file = list.map(|it| self.objects.read_json::<ArchivedFile>(*it)).transpose()?;
            file.filter(|file| file.name == object.name).ok_or_else(|| {
                Error::damaged(manifest_name(&self.backup.id), format!("lacks {}", object.name))
            })
        })
    }

    /// Reads the index of each file of a place, in log order, without the topics that were deleted before the log begins.
    /// Returns the number of files that were damaged on the original broker.
    pub(crate) fn each_run(
        &self,
        tier: Tier,
        see: &mut dyn FnMut(&ArchivedFile, &ArchivedRun) -> Result<(), Error>,
    ) -> Result<u64, Error> {
        let manifest = self.manifest(tier);
        // A deletion in the log counts only if the log is read that far.
        let is_deleted = |run: &ArchivedRun| {
            manifest.is_deleted(&run.topic, run.position)
                && !manifest.is_deleted(&run.topic, self.base.start.saturating_sub(1))
        };

        let mut damaged = 0;
        for (object, file) in manifest.objects().zip(self.archived_files(tier)) {
            let file = file?;
            let runs = self.runs(&object, &file)?;
            damaged += u64::from(runs.is_none() || file.crc32 != object.crc);
            for run in runs.iter().flatten().filter(|run| !is_deleted(run)) {
                see(&file, run)?;
            }
        }
        Ok(damaged)
    }

    /// The index of a file, unless it was damaged on the original broker.
    pub(crate) fn runs(
        &self,
        object: &ArchivedObject,
        file: &ArchivedFile,
    ) -> Result<Option<Vec<ArchivedRun>>, Error> {
        let index = self.reader().range(file, object.index_at..object.bytes)?;
        Ok(ArchivedRun::decode_all(&index).ok())
    }
}

impl Loaded<'_> {
    fn see<'l>(&'l self, see: impl FnMut(u64, Record<'l>)) {
        let position = self.piece.position;
        let file_end = self.file.position + self.file.size;
        let readable_end = position + self.bytes.len() as u64;
        // The piece has only whole records, so no more bytes can be needed.
        let _ = Chunk { bytes: &self.bytes, position, file_end, readable_end }.cut(see);
    }

    /// The records, except those with a damaged body.
    pub(crate) fn records(&self) -> Vec<Record<'_>> {
        let mut records = Vec::new();
        self.see(|_, record| records.push(record));
        records.retain(|record| !self.piece.damaged || record.check_body().is_ok());
        records
    }
}

impl Reader<'_> {
    fn whole(&mut self, object: Object) -> Result<Bytes, Error> {
        let bytes = match self.last.take() {
            Some((last, bytes)) if last == object => bytes,
            _ => self.objects.read(object)?,
        };
        self.last = Some((object, bytes.clone()));
        Ok(bytes)
    }

    /// Reads the intact records of some blocks of a file.
    pub(crate) fn each_record(
        &mut self,
        file: &ArchivedFile,
        blocks: &[Range<u64>],
        see: Visitor<'_>,
    ) -> Result<(), Error> {
        for block in blocks {
            let bytes = self.range(file, block.clone())?;
            let mut rest = &bytes[..];
            while let Ok((record, size)) = Record::decode(rest) {
                rest = &rest[size..];
                if record.check_body().is_ok() {
                    see(&record)?;
                }
            }
        }
        Ok(())
    }

    /// A range of a file. The result is shorter if the file ends.
    fn range(&mut self, file: &ArchivedFile, range: Range<u64>) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        let mut start = 0;
        for part in &file.parts {
            let from = range.start.max(start);
            let to = range.end.min(start + part.bytes);
            if from < to {
                let within = (from - start) as usize..(to - start) as usize;
                bytes.extend_from_slice(&self.whole(*part)?[within]);
            }
            start += part.bytes;
        }
        Ok(bytes)
    }
}

/// Checks that the pieces cover the log from `start` to `end` without a gap. The error completes a sentence.
pub(crate) fn check_layout(files: &[LogFile], start: u64, end: u64) -> Result<(), String> {
    let mut next = start;
    let gap = |position| Err(format!("describes a log that has a gap at position {position}"));
    for file in files {
        if file.position != next {
            return gap(next);
        }
        let file_end = file.position.saturating_add(file.size);
        for piece in &file.pieces {
            if piece.position != next || piece.object.bytes > file_end - next {
                return gap(next);
            }
            next = if piece.closes { file_end } else { piece.end() };
        }
    }
    if next < end { gap(next) } else { Ok(()) }
}
