//! Writes the store of one broker group from a backup.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use machine::atomic_file::write_secret;
use store::tier::{Archive, Remote, RemoteError};
use store::{Store, UNFINISHED_RESTORE};

use crate::error::Error;
use crate::manifest::{ArchivedFile, Group, LogFile, Manifest};
use crate::objects::{Objects, PARALLEL, in_parallel};
use crate::observer::{Meter, Observer};
use crate::piece::Chunk;
use crate::repository::{Repository, manifest_name};
use crate::select::{Point, chain_for};

const USERS_KEY: &str = "config/auth.key";

/// The store to create.
#[derive(Debug)]
pub struct Destination {
    pub store: store::Config,
    /// The tiered storage of the restored broker.
    pub tier: Option<Arc<dyn Remote>>,
    /// Leave out the messages that were only in tiered storage.
    pub without_archive: bool,
}

/// A restore that has been checked.
#[derive(Debug)]
pub struct RestorePlan<'a> {
    /// The id of the newest backup that is used.
    pub backup: String,
    /// The time of the restored state.
    pub time_ms: i64,
    /// The store time of the first record.
    pub oldest_ms: i64,
    /// The copy that supplies the beginning of the log and the data outside it.
    pub group: Group,
    /// The size of the log, and of the objects for tiered storage.
    pub log_bytes: u64,
    pub archive_bytes: u64,
    objects: Objects<'a>,
    destination: Destination,
    files: Vec<LogFile>,
    /// The end of the restored log.
    end: u64,
    archive: Archive,
}

/// Selects the data for a restore, and checks the destination. Nothing is written.
pub fn plan_restore<'a>(
    repository: &'a Repository,
    broker: &str,
    point: &Point,
    destination: Destination,
) -> Result<RestorePlan<'a>, Error> {
    check_empty(&destination.store)?;
    let objects = Objects::new(repository);
    let backups = match (point.time_ms, point.backup.as_deref()) {
        (None, id) => vec![repository.find(id)?],
        (Some(_), id) => {
            id.map(|id| repository.manifest(id)).transpose()?;
            repository.backups()?.backups
        }
    };
    let chain = match point.time_ms {
        Some(time_ms) => chain_for(&backups, point.backup.as_deref(), broker, time_ms)?,
        None => vec![(&backups[0], group_of(&backups[0], broker)?)],
    };
    let (group, (last_backup, last)) = (chain[0].1.clone(), chain[chain.len() - 1]);
    let mut files = Vec::<LogFile>::new();
    for (_, group) in &chain {
        files.retain(|file| file.position < group.start);
        files.extend(objects.log_files(group)?);
    }
    check_layout(&files, group.start, last.end)
        .map_err(|defect| Error::damaged(manifest_name(&last_backup.id), defect))?;
    let end = match point.time_ms {
        Some(time_ms) => cut_at(&objects, &mut files, time_ms)?,
        None => last.end,
    };
    let mut archive = Archive::decode(&objects.read_parts(&group.archive)?)?;
    if destination.without_archive {
        archive = Archive::default();
    }
    check_tier(&destination, &archive)?;
    let pieces = || files.iter().flat_map(|file| &file.pieces);
    Ok(RestorePlan {
        backup: last_backup.id.clone(),
        time_ms: point.time_ms.unwrap_or(last.time_ms),
        oldest_ms: pieces().find_map(|piece| piece.oldest_ms).unwrap_or(last.time_ms),
        log_bytes: pieces().map(|it| it.end().min(end) - it.position).sum(),
        archive_bytes: archive.objects().map(|object| object.bytes).sum(),
        group,
        objects,
        destination,
        files,
        end,
        archive,
    })
}

fn group_of<'a>(backup: &'a Manifest, broker: &str) -> Result<&'a Group, Error> {
    backup.group(broker).ok_or_else(|| {
        Error::NotFound(format!(
            "the backup {} has no broker group `{broker}`; set brokerName to one of its groups: {}",
            backup.id,
            backup.brokers().join(", ")
        ))
    })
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

/// Ends the log after the last record that was stored at or before `time_ms`, and returns that position. The records of
/// an atomic group have one store time, so a group is never split.
fn cut_at(objects: &Objects<'_>, files: &mut Vec<LogFile>, time_ms: i64) -> Result<u64, Error> {
    while let Some(file) = files.last_mut() {
        while let Some(piece) = file.pieces.last() {
            if piece.oldest_ms.is_some_and(|oldest_ms| oldest_ms <= time_ms) {
                let (bytes, position) = (&objects.read(piece.object)?, piece.position);
                let (file_end, readable_end) = (file.position + file.size, piece.end());
                let mut end = position;
                // The piece has only whole records, so no more bytes can be needed.
                let _ =
                    Chunk { bytes, position, file_end, readable_end }.cut(|after, stored_ms| {
                        end = if stored_ms <= time_ms { after } else { end };
                    });
                return Ok(end);
            }
            file.pieces.pop();
        }
        files.pop();
    }
    Err(Error::Invalid("the backup has no record that was stored before that time".to_owned()))
}

/// Refuses a destination with any data, except that of an interrupted restore.
fn check_empty(config: &store::Config) -> Result<(), Error> {
    let marker = std::fs::read(config.root.join(UNFINISHED_RESTORE)).ok();
    let is_ours = marker.as_deref() == Some(&log_path(config)?);
    let folders = [(&config.root, marker.is_some()), (&config.commit_log, is_ours)];
    for (folder, _) in folders.iter().filter(|(_, is_ours)| !is_ours) {
        if let Some(path) =
            entries(folder)?.iter().find(|it| !entries(it).is_ok_and(|it| it.is_empty()))
        {
            return Err(Error::Invalid(format!(
                "{} is not empty, as it contains {}; nothing was changed. Restore into an empty directory, or stop \
                 the broker and move this one away",
                folder.display(),
                path.display()
            )));
        }
    }
    Ok(())
}

/// The contents of the marker file, which names the log folder that the restore may overwrite.
fn log_path(config: &store::Config) -> io::Result<Vec<u8>> {
    Ok(std::path::absolute(&config.commit_log)?.into_os_string().into_encoded_bytes())
}

/// The entries of a folder, without the one that a new file system has. A missing folder has none.
fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let all = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        all => all?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?,
    };
    Ok(all.into_iter().filter(|path| !path.ends_with("lost+found")).collect())
}

/// A restored broker in the tiered storage of another broker would take over that storage, and delete its objects.
fn check_tier(destination: &Destination, archive: &Archive) -> Result<(), Error> {
    let count = archive.objects().count();
    match &destination.tier {
        Some(tier) if !Archive::may_claim(&**tier, &destination.store.root)? => {
            Err(Error::Invalid(format!(
                "the tiered storage {} is not empty; nothing was changed. A restored broker needs its own: set \
             tieredStoreFilePath or objectStoreBucket to a new location",
                tier.location()
            )))
        }
        None if count > 0 => Err(Error::Invalid(format!(
            "the backup has {count} log files that were only in tiered storage; nothing was changed. Set \
             tieredStoreFilePath or objectStoreBucket to a new location for them, or add --without-archive to \
             restore without their messages"
        ))),
        _ => Ok(()),
    }
}

impl RestorePlan<'_> {
    pub fn root(&self) -> &Path {
        &self.destination.store.root
    }

    /// Writes the store. A broker refuses it until this has succeeded, and an interrupted restore can be repeated.
    pub fn apply(&self, observer: &dyn Observer) -> Result<(), Error> {
        let (root, marker) = (self.root(), self.root().join(UNFINISHED_RESTORE));
        let _locked = self.begin(&marker)?;
        let meter = Meter::start(observer, "restoring the log, in MiB");
        meter.expect(self.log_bytes + self.archive_bytes);
        self.files.iter().try_for_each(|file| self.write_log_file(file, &meter))?;
        sync_folder(&self.destination.store.commit_log)?;
        if let Some(tier) = &self.destination.tier {
            self.write_archive(&**tier, &meter)?;
        }
        if self.group.has_users_key() {
            let (path, key) =
                (root.join(USERS_KEY), self.objects.read_parts(&self.group.users_key)?);
            write_secret(&path, &key).map_err(Error::file(&path))?;
        }
        observer.step("building the queues and the key index");
        self.build_queues(observer)?;
        std::fs::remove_file(&marker).map_err(Error::file(&marker))?;
        sync_folder(root)
    }

    /// Creates and locks the marker file, and removes the files of an interrupted restore.
    fn begin(&self, marker: &Path) -> Result<File, Error> {
        let store::Config { root, commit_log, .. } = &self.destination.store;
        check_empty(&self.destination.store)?;
        for folder in [root, commit_log] {
            std::fs::create_dir_all(folder).map_err(Error::file(folder))?;
        }
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(marker);
        let file = file.map_err(Error::file(marker))?;
        if matches!(file.try_lock(), Err(std::fs::TryLockError::WouldBlock)) {
            return Err(Error::Invalid(format!(
                "another restore is writing to {}",
                root.display()
            )));
        }
        let text = log_path(&self.destination.store)?;
        let written = file.write_all_at(&text, 0).and_then(|()| file.set_len(text.len() as u64));
        written.and_then(|()| file.sync_all()).map_err(Error::file(marker))?;
        sync_folder(root)?;
        let others = ["ferromq", "abort", "checkpoint", USERS_KEY].map(|name| root.join(name));
        for path in entries(commit_log)?.iter().chain(&others).filter(|path| path.exists()) {
            let remove = if path.is_dir() { std::fs::remove_dir_all } else { std::fs::remove_file };
            remove(path).map_err(Error::file(path))?;
        }
        Ok(file)
    }

    fn write_log_file(&self, file: &LogFile, meter: &Meter<'_>) -> Result<(), Error> {
        let path = &self.destination.store.commit_log.join(format!("{:020}", file.position));
        let out = File::create(path).map_err(Error::file(path))?;
        out.set_len(file.size).map_err(Error::file(path))?;
        in_parallel(&file.pieces, |piece| {
            let bytes = self.objects.read(piece.object)?;
            let bytes = &bytes[..(piece.end().min(self.end) - piece.position) as usize];
            meter.add(bytes.len() as u64);
            out.write_all_at(bytes, piece.position - file.position).map_err(Error::file(path))
        })?;
        out.sync_all().map_err(Error::file(path))
    }

    fn write_archive(&self, tier: &dyn Remote, meter: &Meter<'_>) -> Result<(), Error> {
        let mut lists = self.group.archived.iter();
        self.archive.install(tier, self.root(), |object| {
            let name = &object.name;
            let list = lists.next().map(|it| self.objects.read_json::<ArchivedFile>(*it));
            let Some(file) = list.transpose()?.filter(|file| file.name == *name) else {
                return Err(Error::damaged(manifest_name(&self.backup), format!("lacks {name}")));
            };
            let failed = |error: RemoteError| Error::Storage {
                action: format!("write {name}"),
                location: tier.location(),
                reason: error.to_string(),
            };
            let mut upload = tier.upload(name).map_err(failed)?;
            for parts in file.parts.chunks(PARALLEL) {
                let bytes = self.objects.read_parts(parts)?;
                meter.add(bytes.len() as u64);
                let mut pieces = bytes.chunks(tier.piece_bytes() as usize);
                pieces.try_for_each(|piece| upload.write(piece)).map_err(failed)?;
            }
            upload.finish().map_err(failed)
        })
    }

    /// Opens the store once, which checks every record, and continues the queues whose messages had all expired.
    fn build_queues(&self, observer: &dyn Observer) -> Result<(), Error> {
        let offsets = store::decode_offsets(&self.objects.read_parts(&self.group.offsets)?);
        let malformed =
            || Error::damaged(manifest_name(&self.backup), "has malformed queue offsets");
        let config =
            store::Config { maintenance: false, tier: None, ..self.destination.store.clone() };
        let store = Store::open(config).map_err(io::Error::other)?;
        for offset in offsets.ok_or_else(malformed)? {
            store.continue_queue(&offset).map_err(io::Error::other)?;
        }
        let end = store.appended_position();
        if end < self.end {
            observer.warn(&format!(
                "the log was damaged on the original broker, so the restored log ends at position {end} instead of {}; \
                 the later records are in the folder commitlog.cut",
                self.end
            ));
        }
        Ok(store.close().map_err(io::Error::other)?)
    }
}

fn sync_folder(folder: &Path) -> Result<(), Error> {
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(Error::file(folder))
}

#[cfg(test)]
mod tests {
    use protocol::record::Record;
    use store::{Access, Clock, Limits};

    use super::*;
    use crate::{Location, verify};

    struct Silent;

    impl Observer for Silent {
        fn step(&self, _: &str) {}

        fn bytes(&self, _: u64, _: u64) {}

        fn warn(&self, warning: &str) {
            panic!("{warning}");
        }
    }

    /// The two backups were taken after the messages `one` and `two`, and after `three`.
    #[test]
    fn the_golden_backups_of_format_1_are_restored() {
        let address = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/format-1").to_owned();
        let repository = Repository::open(&Location { address, ..Location::default() }).unwrap();
        assert_eq!(verify(&repository, None, &Silent).unwrap().problems, []);
        let backups = repository.backups().unwrap().backups;
        let (first, second) = (&backups[0], &backups[1]);
        assert_eq!(second.encode(), repository.read(&manifest_name(&second.id)).unwrap().unwrap());
        for (backup, time_ms, expected) in [
            (None, None, "one two three"),
            (Some(first.id.clone()), None, "one two"),
            (Some(second.id.clone()), Some(first.time_ms()), "one two"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let config = store::Config::new(dir.path(), Clock::new(|| 0, || 0));
            let config = store::Config { maintenance: false, segment_bytes: 1 << 20, ..config };
            let destination =
                Destination { store: config.clone(), tier: None, without_archive: false };
            let plan =
                plan_restore(&repository, "broker-a", &Point { backup, time_ms }, destination);
            plan.unwrap().apply(&Silent).unwrap();
            let store = Store::open(config).unwrap();
            let limits = Limits { messages: 9, bytes: 1 << 20, scan: 9 };
            let queue = store.queue("orders", 0).unwrap();
            let read = store.read(queue, 0, limits, Access::Blocking, store::All).unwrap();
            let bodies: Vec<_> =
                read.records().map(|it| Record::decode(it.1).unwrap().0.body).collect();
            assert_eq!(bodies.join(&b' '), expected.as_bytes());
        }
    }
}
