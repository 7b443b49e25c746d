//! The files of the timer index: runs of entries, and a manifest that lists the valid runs.
//!
//! All of it is derived from the log and may be lost: then the log is read for what is pending.

use std::collections::{HashMap, VecDeque};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::Entry;
use crate::index::{RunInfo, Runs};

const MANIFEST: &str = "manifest";
const MAGIC: [u8; 4] = [0xfe, 0x44, 0x7a, 0x01];

/// What a start goes on from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The first offset of the timer queue that is not in the runs.
    pub followed: i64,
    pub runs: Vec<RunInfo>,
}

#[derive(Debug)]
pub struct Files {
    dir: PathBuf,
    files: HashMap<u64, (Arc<File>, u64)>,
}

/// A manifest that is to be written, with the files it speaks of; done on any thread.
#[derive(Debug)]
pub struct Saving {
    dir: PathBuf,
    files: Vec<Arc<File>>,
    manifest: Manifest,
}

impl Files {
    /// The runs of this folder, and what is known of them. What the manifest does not name is removed.
    pub fn open(dir: &Path) -> io::Result<(Self, Manifest)> {
        std::fs::create_dir_all(dir)?;
        let mut files = Self { dir: dir.to_owned(), files: HashMap::new() };
        let manifest = match std::fs::read(dir.join(MANIFEST)) {
            Ok(bytes) => Manifest::decode(&bytes).filter(|manifest| files.attach(manifest)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let manifest = manifest.unwrap_or_default();
        let known = |run: u64| manifest.runs.iter().any(|info| info.number == run);
        files.files.retain(|run, _| known(*run));
        for entry in std::fs::read_dir(dir)? {
            let path = entry?.path();
            let is_run = path.extension().is_some_and(|extension| extension == "run");
            let stem = path.file_stem().and_then(|stem| stem.to_str());
            let number = stem.and_then(|stem| stem.parse().ok());
            if is_run && !number.is_some_and(known) {
                std::fs::remove_file(path)?;
            }
        }
        Ok((files, manifest))
    }

    /// Opens the runs of a manifest; false if one is not as it should be.
    fn attach(&mut self, manifest: &Manifest) -> bool {
        manifest.runs.iter().all(|run| {
            let Ok(file) = OpenOptions::new().read(true).write(true).open(self.path(run.number))
            else {
                return false;
            };
            let bytes = run.entries.saturating_mul(Entry::BYTES as u64);
            let whole = file.metadata().is_ok_and(|metadata| metadata.len() >= bytes);
            self.files.insert(run.number, (Arc::new(file), run.entries));
            whole
        })
    }

    fn path(&self, run: u64) -> PathBuf {
        self.dir.join(format!("{run:020}.run"))
    }

    /// What has to be done to write this down.
    pub fn saving(&self, manifest: Manifest) -> Saving {
        let files = manifest.runs.iter().filter_map(|run| self.files.get(&run.number));
        let files = files.map(|(file, _)| file.clone()).collect();
        Saving { dir: self.dir.clone(), files, manifest }
    }

    /// Removes runs that no manifest names any more.
    pub fn remove(&mut self, runs: &[u64]) -> io::Result<()> {
        for run in runs {
            if self.files.remove(run).is_some() {
                std::fs::remove_file(self.path(*run))?;
            }
        }
        Ok(())
    }
}

impl Saving {
    /// Waits for the disk.
    pub fn run(&self) -> io::Result<()> {
        for file in &self.files {
            file.sync_data()?;
        }
        machine::atomic_file::write_atomically(&self.dir.join(MANIFEST), &self.manifest.encode())
    }
}

impl Runs for Files {
    fn append(&mut self, run: u64, entries: &[Entry]) -> io::Result<()> {
        if !self.files.contains_key(&run) {
            let mut options = OpenOptions::new();
            let file = options.create(true).truncate(true).read(true).write(true);
            self.files.insert(run, (Arc::new(file.open(self.path(run))?), 0));
        }
        let bytes: Vec<u8> = entries.iter().flat_map(Entry::encode).collect();
        if let Some((file, written)) = self.files.get_mut(&run) {
            file.write_all_at(&bytes, *written * Entry::BYTES as u64)?;
            *written += entries.len() as u64;
        }
        Ok(())
    }

    fn read(&self, run: u64, from: u64, count: usize, out: &mut VecDeque<Entry>) -> io::Result<()> {
        let Some((file, _)) = self.files.get(&run) else {
            return Err(io::Error::other(format!("timer index file {run} does not exist")));
        };
        let mut bytes = vec![0; count * Entry::BYTES];
        file.read_exact_at(&mut bytes, from * Entry::BYTES as u64)?;
        out.extend(bytes.as_chunks().0.iter().map(Entry::decode));
        Ok(())
    }
}

impl Manifest {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&self.followed.to_be_bytes());
        for run in &self.runs {
            for word in [run.number, run.entries, run.end] {
                bytes.extend_from_slice(&word.to_be_bytes());
            }
        }
        let checksum = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&checksum.to_be_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (facts, checksum) = bytes.split_last_chunk::<4>()?;
        if crc32fast::hash(facts).to_be_bytes() != *checksum {
            return None;
        }
        let words = facts.strip_prefix(&MAGIC)?.as_chunks::<8>();
        let mut words = words.0.iter().map(|word| u64::from_be_bytes(*word));
        let followed = words.next()?.cast_signed();
        let mut runs = Vec::new();
        while let (Some(number), Some(entries), Some(end)) =
            (words.next(), words.next(), words.next())
        {
            runs.push(RunInfo { number, entries, end });
        }
        Some(Self { followed, runs })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Index, Progress};

    #[test]
    fn what_was_saved_is_there_after_a_start_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let progress = Progress::default();
        let (files, manifest) = Files::open(dir.path()).unwrap();
        assert_eq!(manifest, Manifest::default());
        let mut index = Index::open(files, &manifest.runs, &progress).unwrap();
        for position in 0..100 {
            index.add(Entry::message(1000 - i64::from(position), u64::from(position), 7, position));
        }
        let (runs, _) = index.runs(&progress).unwrap();
        let saved = Manifest { followed: 100, runs };
        index.storage().saving(saved.clone()).run().unwrap();
        index.add(Entry::message(5, 200, 7, 7));
        index.write_out(&progress).unwrap();
        drop(index);
        let (files, manifest) = Files::open(dir.path()).unwrap();
        assert_eq!(manifest, saved);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2, "a run and the manifest");
        let mut index = Index::open(files, &manifest.runs, &progress).unwrap();
        assert_eq!((index.len(), index.next_ms()), (100, Some(901)));
        let first = index.take(i64::MAX, &progress).unwrap();
        assert_eq!(first, Some(Entry::message(901, 99, 7, 99)));
        // A manifest that was damaged is none.
        let path = dir.path().join(MANIFEST);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[9] ^= 1;
        std::fs::write(path, bytes).unwrap();
        assert_eq!(Files::open(dir.path()).unwrap().1, Manifest::default());
    }

    /// `TIMERS=10000000` tries it with as many, and `--nocapture` shows what they take.
    #[test]
    fn a_start_reads_little_of_what_is_far_ahead() {
        let count = std::env::var("TIMERS").ok().and_then(|count| count.parse().ok());
        let count: u64 = count.unwrap_or(300_000);
        let dir = tempfile::tempdir().unwrap();
        let progress = Progress::default();
        let mut index = Index::open(Files::open(dir.path()).unwrap().0, &[], &progress).unwrap();
        for position in 0..count {
            // Over a year, in no order.
            let due_ms = (position * 7_919_000_003 % 31_536_000_000).cast_signed();
            index.add(Entry::message(due_ms, position, 1024, 1));
            if index.is_full() {
                index.write_out(&progress).unwrap();
                while index.tidy(&progress, 16 * 1024).unwrap() {}
            }
        }
        let (runs, _) = index.runs(&progress).unwrap();
        let saved = Manifest { followed: count.cast_signed(), runs };
        index.storage().saving(saved).run().unwrap();
        let memory = || {
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            let line = status.lines().find(|line| line.starts_with("RssAnon")).unwrap().to_owned();
            line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1024
        };
        drop(index);
        let (files, manifest) = Files::open(dir.path()).unwrap();
        let mut index = Index::open(files, &manifest.runs, &progress).unwrap();
        let left = index.len();
        let in_memory = index.entries_in_memory();
        println!(
            "{left} pending in {} runs, {in_memory} in memory, {} MiB",
            manifest.runs.len(),
            memory()
        );
        assert_eq!(left, count);
        assert!(in_memory <= 28 * 512, "{in_memory}");
        assert_eq!(index.take(i64::MAX, &progress).unwrap().unwrap().position(), 0);
    }
}
