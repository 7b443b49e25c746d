//! `ferromq event archive export`: writes an archive as `day=DATE/BROKER-QUEUE-FIRST-LAST.parquet`.
//!
//! A file appears only when it is complete, and its name has its offsets. The names are therefore the whole progress, and
//! an export continues exactly, whatever the clocks of the brokers say and however far the copying lags.

use std::collections::HashMap;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;

use admin::text::counted;
use anyhow::{Context as _, Result, bail, ensure};
use api_types::archives::{Archive, ArchiveQueue, ArchiveStatus};
use api_types::lists::Missing;
use remoting::clock;
use serde_json::{Value, json};

use crate::events::change::print_warnings;
use crate::events::print::say;
use crate::events::server::{DryRun, Server, encoded, read};
use crate::events::sql::{Summary, first_row, write_parquet};
use crate::progress::Progress;
use crate::terminal::notice;

const DAY_MS: i64 = 86_400_000;
/// Identifies the exported archive. Spark and Hive skip files whose names begin with an underscore.
const MARKER: &str = "_archive.json";
/// The approximate stored size that one query reads, which is well below the limit of a query.
const QUERY_BYTES: i64 = 1 << 30;
const QUERY_OFFSETS_MAX: i64 = 1_000_000;

struct Export<'a> {
    server: &'a Server,
    dir: &'a Path,
    /// The table in a query.
    table: String,
    /// The most offsets that one query covers.
    span: i64,
    /// Every stored message is an event of the archive.
    is_exact: bool,
    /// Counts offsets.
    progress: Progress,
    events: u64,
    files: u64,
}

pub(super) fn run(server: &Server, name: &str, dir: &Path) -> Result<()> {
    let archive: Archive = read(&server.get(&super::path(name))?)?;
    let status: ArchiveStatus = read(&server.get(&format!("{}/status", super::path(name)))?)?;
    if server.is_dry_run() {
        let action =
            format!("export the events of the archive {name} that {} lacks", dir.display());
        return Err(DryRun::new(action).into());
    }
    let table = format!("archive({})", literal(name));
    // The status omits a broker that is down, but a query fails without it.
    first_row(server, &format!("SELECT offset FROM {table} WHERE offset < 0"))?;
    let mut identity =
        json!({"archive": name, "topic": status.topic, "createdMs": archive.created_ms});
    // Without copies, the pattern also selects among the offsets that are already exported.
    if archive.copy_topic.is_none() {
        if let Some(pattern) = archive.pattern {
            identity["pattern"] = pattern;
            identity["dialect"] = json!(archive.dialect);
        }
        if let Some(expr) = archive.expr {
            identity["expr"] = expr.into();
        }
    }
    let unusable = || format!("cannot export to {}", dir.display());
    let _lock = claim(dir, &identity).with_context(unusable)?;
    let exported = exported(dir).with_context(unusable)?;
    if let Some(Missing { broker, error: reason }) = status.missing.into_iter().next() {
        return Err(anyhow::Error::from(admin::Error::BrokerUnavailable { broker, reason })
            .context("the export would be incomplete"));
    }
    let event_bytes = (status.bytes / status.events.max(1)).max(1);
    let span = (QUERY_BYTES / event_bytes).clamp(1, QUERY_OFFSETS_MAX);
    let is_exact = status.is_exact;
    let progress = Progress::start("exporting events");
    let mut export = Export { server, dir, table, span, is_exact, progress, events: 0, files: 0 };

    let mut parts = Vec::new();
    for ArchiveQueue { broker, queue, start, end } in status.queues {
        let id = i64::from(queue);
        let done = exported.get(&stem(&broker, id)).copied().unwrap_or(0);
        ensure!(
            done <= end,
            "queue {id} of the broker `{broker}` is shorter than its exported part; export to a new folder"
        );
        if done > 0 && done < start {
            notice(&format!(
                "warning: up to {} of queue {id} of the broker `{broker}` have left the archive since the last export, \
                 and are missing from the folder",
                counted(start - done, "event")
            ));
        }
        parts.push((broker, id, start.max(done)..end));
    }

    let total = parts.iter().map(|(_, _, offsets)| offsets.end.abs_diff(offsets.start)).sum();
    let mut finished = 0;
    for (broker, id, offsets) in parts {
        export.progress.set(finished, Some(total));
        finished += offsets.end.abs_diff(offsets.start);
        export.queue(&broker, id, offsets)?;
    }
    print_warnings(&status.warnings);
    if status.waiting > 0 {
        let waiting = counted(status.waiting, "event");
        notice(&format!(
            "warning: the archive had yet to examine {waiting} of its bus; export again later"
        ));
    }
    let result = json!({"events": export.events, "files": export.files});
    let events = counted(export.events, "event");
    let files = counted(export.files, "new file");
    server.out.tell(&result, || say(&format!("exported {events} to {files} in {}", dir.display())))
}

impl Export<'_> {
    fn queue(&mut self, broker: &str, id: i64, Range { mut start, end }: Range<i64>) -> Result<()> {
        let source =
            format!("FROM {} WHERE broker = {} AND queue = {id}", self.table, literal(broker));
        while start < end {
            let limit = end.min(start + self.span);
            let rows = format!("{source} AND offset >= {start} AND offset < {limit}");
            let first =
                first_row(self.server, &format!("SELECT offset, stored_ms {rows} LIMIT 1"))?;
            let [first, stored_ms] = first[..] else {
                start = limit;
                // A gap can have billions of offsets, and a query finds its end without reading them.
                if self.is_exact {
                    let rest = format!("SELECT offset {source} AND offset >= {limit} LIMIT 1");
                    start = first_row(self.server, &rest)?.first().copied().unwrap_or(end);
                }
                continue;
            };
            // The file ends before the first event of a later day.
            let next_day_ms = (stored_ms.div_euclid(DAY_MS) + 1) * DAY_MS;
            let later = format!("SELECT offset {rows} AND stored_ms >= {next_day_ms} LIMIT 1");
            start =
                first_row(self.server, &later)?.first().copied().unwrap_or(limit).max(first + 1);
            let folder = self.dir.join(format!("day={:.10}", clock::rfc3339(stored_ms)));
            fs::create_dir_all(&folder)
                .with_context(|| format!("cannot create {}", folder.display()))?;
            let file =
                folder.join(format!("{}-{first:012}-{:012}.parquet", stem(broker, id), start - 1));
            // The hidden columns `text` and `bytes` have the stored body, unless `data` is that body.
            let query = format!(
                "SELECT *, iif(data IS text, NULL, text) AS text, bytes {source} AND offset >= {first} AND offset < {start}"
            );
            let written = write_parquet(self.server, &query, &file)?;
            warn_of_damage(&written, &file);
            self.events += written.rows;
            self.files += 1;
            self.progress.add(start.abs_diff(first));
        }
        Ok(())
    }
}

/// A repeated export does not read a file's events again, so each file is reported as soon as it is complete.
fn warn_of_damage(Summary { damaged, first_damage, unreadable, .. }: &Summary, file: &Path) {
    let file = file.display();
    let events = |count: &u64| counted(count, "event");
    if *damaged > 0 {
        notice(&format!(
            "warning: {file}: `data` is NULL where it does not fit its format ({}), and `text` or `bytes` has the \
             stored body; the first is {first_damage}",
            events(damaged)
        ));
    }
    if *unreadable > 0 {
        notice(&format!(
            "warning: {file}: {} cannot be decoded, so the file has only the position and the store time",
            events(unreadable)
        ));
    }
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// The beginning of the names of a queue's files.
fn stem(broker: &str, queue: i64) -> String {
    format!("{}-{queue}", encoded(broker))
}

/// Locks the folder, and checks that its offsets are those of this archive.
fn claim(dir: &Path, identity: &Value) -> Result<File> {
    ensure!(dir.is_dir() || !dir.exists(), "this is a file; name a folder");
    fs::create_dir_all(dir)?;
    let lock = File::open(dir)?;
    // Some network file systems have no locks.
    if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
        bail!("another export is writing to this folder");
    }
    let marker = dir.join(MARKER);
    match fs::read(&marker) {
        Ok(stored) => {
            let stored: Value = serde_json::from_slice(&stored).unwrap_or_default();
            ensure!(
                ["archive", "topic", "createdMs"].iter().all(|it| stored[it] == identity[it]),
                "the folder has the export of another archive, or of an earlier one with this name; choose another folder"
            );
            ensure!(
                stored == *identity,
                "the folder was exported with another pattern, so earlier events would be skipped; choose another folder"
            );
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {
            ensure!(
                exported(dir)?.is_empty(),
                "the folder has exported files but no {MARKER}; choose another folder"
            );
            machine::atomic_file::write_atomically(&marker, format!("{identity}\n").as_bytes())?;
        }
        Err(error) => return Err(error.into()),
    }
    Ok(lock)
}

/// The offset after the exported events, by the [`stem`] of each queue. Removes the unfinished files of a killed export.
fn exported(dir: &Path) -> Result<HashMap<String, i64>> {
    let mut ends = HashMap::new();
    for day in fs::read_dir(dir)? {
        let day = day?;
        if !day.file_name().to_string_lossy().starts_with("day=") || !day.path().is_dir() {
            continue;
        }
        for file in fs::read_dir(day.path())? {
            let file = file?;
            let name = file.file_name().to_string_lossy().into_owned();
            if name.starts_with('.') && name.ends_with(".partial") {
                fs::remove_file(file.path())?;
            } else if let Some((stem, last)) = parse_name(&name) {
                let end = ends.entry(stem.to_owned()).or_insert(0);
                *end = last.saturating_add(1).max(*end);
            }
        }
    }
    Ok(ends)
}

/// The stem and the last offset in the name of a file.
fn parse_name(name: &str) -> Option<(&str, i64)> {
    let (rest, last) = name.strip_suffix(".parquet")?.rsplit_once('-')?;
    let (stem, first) = rest.rsplit_once('-')?;
    first.parse::<i64>().ok()?;
    Some((stem, last.parse().ok()?))
}
