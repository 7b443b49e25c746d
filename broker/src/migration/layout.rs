//! The folders of a stock store, and the findings about them.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use store::stock::files::{NumberedFile, entries, numbered};

/// Exists in the new store while `ferromq server store import` has not finished.
pub(super) const UNFINISHED_IMPORT: &str = "import.unfinished";

/// Where a broker's configuration puts its data.
#[derive(Debug, Clone)]
pub struct Layout {
    pub root: PathBuf,
    /// The folders of the commit log. A stock broker may have several.
    pub logs: Vec<PathBuf>,
    /// The folders of DLedger's data files, if they are not in the member's folder.
    dledger_data: Vec<PathBuf>,
}

impl Layout {
    /// `value` returns the value of a key of `broker.conf`.
    pub fn new(root: &Path, value: impl Fn(&str) -> Option<String>) -> Self {
        let folders = |key| -> Vec<PathBuf> {
            let list = value(key).unwrap_or_default();
            let names = list.split(',').map(str::trim).filter(|name| !matches!(*name, "" | "null"));
            names.map(PathBuf::from).collect()
        };
        let mut logs = folders("storePathCommitLog");
        let mut dledger_data = folders("storePathDLedgerCommitLog");
        if logs.is_empty() {
            logs.push(root.join("commitlog"));
        }
        let with_read_only = if dledger_data.is_empty() { &mut logs } else { &mut dledger_data };
        for folder in folders("readOnlyCommitLogStorePaths") {
            if !with_read_only.contains(&folder) {
                with_read_only.push(folder);
            }
        }
        Self { root: root.to_owned(), logs, dledger_data }
    }

    /// Whether FerroMQ has ever opened the store.
    pub fn was_opened(&self) -> bool {
        let marks = ["ferromq", "config/ferromq.files", store::STOCK_QUEUES];
        marks.iter().any(|name| self.root.join(name).exists())
    }

    /// Fails unless the root is that of a store. The error names a store one level below or above it.
    pub fn require_store(&self) -> anyhow::Result<()> {
        let is_store = |root: &Path| {
            let folders = ["commitlog", "consumequeue", "compaction", "ferromq/queues"];
            folders.iter().any(|name| root.join(name).is_dir())
                || ["config/topics.json", "config/timercheck"]
                    .iter()
                    .any(|it| root.join(it).exists())
                || members(root).is_ok_and(|members| !members.is_empty())
        };
        if is_store(&self.root) {
            return Ok(());
        }
        let mut near = entries(&self.root)?;
        near.extend(self.root.parent().map(Path::to_owned));
        let hint = match near.iter().find(|it| !it.as_os_str().is_empty() && is_store(it)) {
            Some(store) => format!("did you mean {}?", store.display()),
            None => "specify the folder that storePathRootDir points to".to_owned(),
        };
        anyhow::bail!("{} is not a broker's store; {hint}", self.root.display())
    }

    /// The files of the commit log.
    pub fn log_files(&self) -> io::Result<Vec<NumberedFile>> {
        numbered(&self.logs)
    }

    /// The folders of DLedger members that have a log, each with its data files.
    pub fn dledger(&self) -> io::Result<Vec<(PathBuf, Vec<NumberedFile>)>> {
        let mut found = Vec::new();
        for member in members(&self.root)? {
            let files = match self.dledger_data.as_slice() {
                [] => numbered(&[member.join("data")])?,
                folders => numbered(folders)?,
            };
            if !files.is_empty() || !numbered(&[member.join("index")])?.is_empty() {
                found.push((member, files));
            }
        }
        Ok(found)
    }
}

/// The folders `dledger-ID` of a store.
fn members(root: &Path) -> io::Result<Vec<PathBuf>> {
    let mut folders = entries(root)?;
    folders.retain(|path| file_name(path).starts_with("dledger-") && path.is_dir());
    Ok(folders)
}

pub(super) fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// What a move does with one part of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// The broker serves the data.
    Imported,
    /// The broker derives the data again, from the log or from its clients.
    Rebuilt,
    /// The broker starts, but the operator has a step to take.
    Manual,
    /// The broker starts without the data.
    Ignored,
    /// The broker does not start until the operator has taken a step.
    Refused,
}

impl Status {
    pub fn name(self) -> &'static str {
        match self {
            Self::Imported => "imported",
            Self::Rebuilt => "rebuilt",
            Self::Manual => "manual",
            Self::Ignored => "ignored",
            Self::Refused => "refused",
        }
    }
}

/// One part of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub status: Status,
    pub item: &'static str,
    pub path: PathBuf,
    /// Full sentences: what was found, and the steps to take.
    pub detail: String,
}

impl Finding {
    pub fn new(status: Status, item: &'static str, path: &Path, detail: impl Into<String>) -> Self {
        Self { status, item, path: path.to_owned(), detail: detail.into() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} ({}): {}", self.path.display(), self.item, self.detail)
    }
}
