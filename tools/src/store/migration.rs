//! `ferromq server store inspect` and `ferromq server store import`: the commands that prepare a move from a stock broker.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use broker::migration::import::Imported;
use broker::migration::layout::{Finding, Layout, Status};
use clap::Args;
use cli::output::{Format, Table};
use cli::progress::Progress;
use protocol::java_properties;
use remoting::settings::file::text_of;
use serde_json::json;

use crate::monitoring;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The store of a stock broker, and how that broker is configured.
#[derive(Debug, Args)]
pub(super) struct Source {
    /// Root directory of the store (storePathRootDir).
    root: PathBuf,
    /// The broker.conf of the RocketMQ broker; it is needed if the commit log is outside the root directory.
    #[arg(short, long)]
    config: Option<PathBuf>,
    /// Set a configuration key; this overrides the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

/// The RocketMQ store to import and the new store to create.
#[derive(Debug, Args)]
pub(super) struct Import {
    #[command(flatten)]
    source: Source,
    /// Root directory of the new store; it must be empty or not exist.
    new: PathBuf,
}

impl Source {
    /// The text of the configuration file; empty without one.
    fn text(&self) -> Result<String> {
        let Some(path) = &self.config else { return Ok(String::new()) };
        text_of(path).with_context(|| format!("cannot read {}", path.display()))
    }

    /// Reads only the paths: the other keys may be ones that a broker refuses.
    fn layout(&self) -> Result<Layout> {
        let mut values: BTreeMap<String, String> = java_properties::read(&self.text()?);
        for (key, value) in crate::flags::flag_pairs(&self.settings)? {
            ensure!(
                broker::config::keys().any(|known| known.name == key),
                "`{key}` is not a key of broker.conf"
            );
            values.insert(key, value);
        }
        Ok(Layout::new(&self.root, |key| values.get(key).cloned()))
    }
}

/// Prints the findings, and fails if a broker would refuse the store.
pub(super) fn inspect(source: &Source, output: Format) -> Result<()> {
    let mut findings = broker::migration::inspect::inspect(&source.layout()?)?;
    if let (Some(path), Err(error)) = (&source.config, check_config(&source.text()?)) {
        findings.push(Finding::new(Status::Refused, "configuration", path, format!("{error}.")));
    }
    let mut table = Table::new("status item path detail");
    let mut out = cli::progress::Stdout;
    for Finding { status, item, path, detail } in &findings {
        let path = path.strip_prefix(&source.root).unwrap_or(path).display().to_string();
        table.row([json!(status.name()), json!(item), json!(path), json!(detail)]);
    }
    table.print(output, &mut out)?;
    let refused = findings.iter().filter(|finding| finding.status == Status::Refused).count();
    ensure!(
        refused == 0,
        "a broker cannot open this store until you resolve the items marked `refused`"
    );
    if output.is_for_people() {
        writeln!(out, "\nA broker can open this store.")?;
    }
    Ok(())
}

/// Checks the text of a `broker.conf` as a start does.
fn check_config(text: &str) -> Result<()> {
    let mut given = broker::config::read_file(text)?.pairs;
    monitoring::take(&mut given, monitoring::BROKER_PORT)?;
    broker::config::Config::new(given)?;
    Ok(())
}

/// Imports a store, and reports the size of the new log while it grows.
fn copy(source: &Layout, target: &Path) -> Result<Imported> {
    // The import itself explains a store that cannot be read.
    let converted = source.dledger().unwrap_or_default().into_iter().flat_map(|(_, files)| files);
    let files = source.log_files().unwrap_or_default().into_iter().chain(converted);
    let total: u64 =
        files.filter(|file| file.is_written().unwrap_or(false)).map(|file| file.bytes).sum();

    let progress = Progress::start("copying the log, in MiB");
    std::thread::scope(|threads| {
        let import = threads.spawn(|| broker::migration::import::import(source, target));
        while !import.is_finished() {
            let files = std::fs::read_dir(target.join("commitlog")).into_iter().flatten().flatten();
            let copied: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
            progress.set(copied >> 20, Some(total >> 20));
            std::thread::sleep(PROGRESS_INTERVAL);
        }
        import.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Returns the report for the operator.
pub(super) fn import(args: &Import) -> Result<String> {
    let Imported { copied_files, dledger } = copy(&args.source.layout()?, &args.new)?;
    let mut said =
        format!("{} is ready; commit log files copied: {copied_files}", args.new.display());
    if let Some(converted) = dledger {
        write!(said, "; messages converted from DLedger: {}", converted.messages)?;
        if let Some(last) = converted.last {
            write!(said, ", up to Raft term {} and index {}", last.term, last.index)?;
        }
        if converted.uncommitted > 0 {
            let count = converted.uncommitted;
            write!(
                said,
                ". The new store includes the messages written after the last saved commit index: {count}"
            )?;
        }
        if converted.moved > 0 {
            write!(
                said,
                ". Messages with a new offset message id (the id that encodes the log position): {}",
                converted.moved
            )?;
        }
        if let Some(position) = converted.torn_at {
            write!(
                said,
                ". The log ends with an incomplete entry at position {position}; that entry was omitted"
            )?;
        }
    }
    write!(
        said,
        ". Start the master with storePathRootDir={}, and without enableDLegerCommitLog, storePathCommitLog and readOnlyCommitLogStorePaths",
        args.new.display()
    )?;
    Ok(said)
}
