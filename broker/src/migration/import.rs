//! Copies a stock store that a broker cannot open in place to a new folder: one with a DLedger log, or with a commit log
//! in several folders. The original is only read, so a stock broker can use it again.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use store::stock::ReadLock;
use store::stock::dledger::{self, Converted};
use store::stock::files::{NumberedFile, entries, gap};
use store::{UNIT, Unit};

use super::layout::{Layout, Status, UNFINISHED_IMPORT, file_name};
use super::{compacted, obstacles};

/// The folders that an import creates.
const FOLDERS: [&str; 4] = ["commitlog", "config", "consumequeue", "compaction"];

/// The result of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Imported {
    /// Commit log files that were copied unchanged.
    pub copied_files: usize,
    pub dledger: Option<Converted>,
}

/// Creates a store in `target`, which must be empty. After a crash, no broker opens `target`, and the same call starts over.
pub fn import(source: &Layout, target: &Path) -> Result<Imported> {
    source.require_store()?;
    let _lock = ReadLock::take(&source.root)?;
    let Sources { plain, member, data } = sources(source)?;
    let existed = target.exists();
    let marker = begin(target)?;
    let copy = || {
        let log = target.join("commitlog");
        fs::create_dir(&log)?;
        for file in &plain {
            fs::copy(&file.path, log.join(file_name(&file.path)))?;
        }
        let convert =
            |member: PathBuf| dledger::convert(&data, dledger::committed_index(&member), &log);
        let dledger = member.map(convert).transpose()?;
        copy_state(&source.root, target)?;
        // One call for the many small files of the queues.
        machine::file::sync_tree(target, &marker)?;
        anyhow::Ok(Imported { copied_files: plain.len(), dledger })
    };
    let outcome = copy();
    if outcome.is_err() {
        clear(target)?;
    }
    fs::remove_file(target.join(UNFINISHED_IMPORT))?;
    File::open(target)?.sync_all()?;
    if outcome.is_err() && !existed {
        fs::remove_dir(target)?;
    }
    outcome.with_context(|| format!("nothing was imported into {}", target.display()))
}

/// The files of a log. A broker that was switched to DLedger has commit log files before its data files.
struct Sources {
    plain: Vec<NumberedFile>,
    member: Option<PathBuf>,
    data: Vec<NumberedFile>,
}

fn sources(source: &Layout) -> Result<Sources> {
    let mut refused = obstacles::find(source, false)?;
    refused.retain(|finding| {
        finding.status == Status::Refused
            && ![obstacles::DLEDGER, obstacles::SEVERAL_LOGS].contains(&finding.item)
    });
    let refused: Vec<String> = refused.iter().map(ToString::to_string).collect();
    ensure!(refused.is_empty(), "nothing was imported. {}", refused.join(" "));
    let root = source.root.display();
    let mut members = source.dledger()?;
    ensure!(
        members.len() < 2,
        "{root} contains several dledger-* folders; keep the one that matches dLegerSelfId and move the others out"
    );
    let (member, data) = match members.pop() {
        Some((member, data)) if data.is_empty() => bail!(
            "{} has no data files; specify storePathDLedgerCommitLog with --set or -c",
            member.display()
        ),
        Some((member, data)) => (Some(member), data),
        None if source.was_opened() => {
            bail!("{root} is already a FerroMQ store and does not need to be imported")
        }
        None => (None, Vec::new()),
    };
    let mut plain = source.log_files()?;
    while plain.last().map(NumberedFile::is_written).transpose()? == Some(false) {
        plain.pop();
    }
    if let Some((one, next)) = gap(&[plain.as_slice(), &data].concat()) {
        bail!(
            "log file {} does not directly follow {}; specify all log folders with -c broker.conf, or move files \
             that do not belong to the log out of the store",
            next.path.display(),
            one.path.display()
        );
    }
    Ok(Sources { plain, member, data })
}

/// Fails unless a folder is empty or absent.
pub fn require_empty(target: &Path) -> Result<()> {
    let is_empty = entries(target)?.iter().all(|path| file_name(path) == "lost+found");
    ensure!(is_empty, "{} is not empty; specify a new folder", target.display());
    Ok(())
}

/// Marks `target` as unfinished and removes the rest of an interrupted import. Returns the locked marker.
fn begin(target: &Path) -> Result<File> {
    let path = target.join(UNFINISHED_IMPORT);
    if !path.exists() {
        require_empty(target)?;
    }
    fs::create_dir_all(target).with_context(|| format!("cannot create {}", target.display()))?;
    let marker =
        File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    ensure!(marker.try_lock().is_ok(), "another import is writing to {}", target.display());
    File::open(target)?.sync_all()?;
    clear(target)?;
    Ok(marker)
}

fn clear(target: &Path) -> Result<()> {
    for folder in FOLDERS.iter().map(|name| target.join(name)).filter(|folder| folder.exists()) {
        fs::remove_dir_all(&folder)
            .with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    Ok(())
}

/// Copies RocketMQ's files in the folder `config`.
pub(super) fn copy_tables(source: &Path, target: &Path) -> Result<()> {
    fs::create_dir(target.join("config"))?;
    for path in entries(&source.join("config"))?.iter().filter(|path| path.is_file()) {
        let name = file_name(path);
        if !name.is_empty() && !name.starts_with("ferromq.") {
            fs::copy(path, target.join("config").join(name))?;
        }
    }
    Ok(())
}

/// Copies the tables, the ends of the queues and the compaction logs, in the form in which a first start imports them.
fn copy_state(source: &Path, target: &Path) -> Result<()> {
    copy_tables(source, target)?;
    let first_file = |folder: PathBuf, base: u64| {
        fs::create_dir_all(&folder)?;
        File::create(folder.join(format!("{base:020}")))
    };
    for end in store::stock_queue_ends(source)?.iter().filter(|end| end.end > 0) {
        // The start reads only the end of a queue, so one filler unit is enough.
        let folder = target.join("consumequeue").join(&*end.topic).join(end.queue_id.to_string());
        let base = (end.end - 1).cast_unsigned() * UNIT as u64;
        first_file(folder, base)?.write_all(&Unit::HOLE.encode())?;
    }
    for (topic, queue_id, log) in compacted::logs(source)? {
        let folder = target.join(compacted::LOGS).join(topic).join(queue_id.to_string());
        let mut file = BufWriter::new(first_file(folder, 0)?);
        compacted::each_record(&log, |_, bytes| Ok(file.write_all(bytes)?))?;
        file.flush()?;
    }
    Ok(())
}
