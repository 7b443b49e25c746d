//! Offline work on a store directory: hand it back to a stock broker, compare it with one, or restore it.

mod archive;
mod migration;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ::store::stock::ReadLock;
use ::store::tier::{Progress, restore as restore_store};
use ::store::{Comparison, Store};
use admin::text::counted;
use anyhow::{Context as _, Result, bail, ensure};
use broker::config::Config;
use broker::migration::export::check_batches;
use broker::migration::layout::Layout;
use broker::migration::log_sizes;
use clap::{Args as ClapArgs, Subcommand};
use cli::output::{Format, Table};
use serde_json::json;

use crate::broker_name;
use crate::restored::RestoredBroker;

const LOG_FILE_BYTES: &str = "mappedFileSizeCommitLog";

/// Inspect, import, export or restore the store of a stopped broker.
#[derive(Debug, ClapArgs)]
pub(crate) struct Args {
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t)]
    output: Format,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show which parts of a RocketMQ store FerroMQ can open, and what to do about the others. The store is not changed.
    Inspect(migration::Source),
    /// Copy a RocketMQ store with a DLedger log, or with a log in several directories, to a new store. The original is not changed.
    Import(migration::Import),
    /// Write the consume queues, tables and checkpoints that a RocketMQ broker needs to open this store.
    Export(Export),
    /// Compare FerroMQ's queues with the consume queues that a RocketMQ broker left in the store, entry by entry.
    Verify(StoreArgs),
    /// Restore a store from tiered storage into an empty directory.
    Restore(Restore),
    /// Convert a tiered storage object back to the original commit log file.
    Unpack {
        /// A local copy of the object.
        #[arg(short, long, value_name = "FILE")]
        file: PathBuf,
        /// The log file to write.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
}

/// The flags of `ferromq server store export`.
#[derive(Debug, ClapArgs)]
struct Export {
    #[command(flatten)]
    store: StoreArgs,
    /// Write a new store for RocketMQ in this empty directory; a store with the batches of Kafka producers needs it.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// The flags of `ferromq server store restore`.
#[derive(Debug, ClapArgs)]
struct Restore {
    #[command(flatten)]
    broker: RestoredBroker,
    /// Also download the commit log files since this time or age, such as 12h; earlier messages are read from the object store.
    #[arg(long, value_name = "TIME", value_parser = cli::time::Moment::parse)]
    since: Option<cli::time::Moment>,
}

/// A store directory and how it was configured.
#[derive(Debug, ClapArgs)]
struct StoreArgs {
    /// Root directory of the store (storePathRootDir).
    root: PathBuf,
    /// Set a broker.conf key, such as storePathCommitLog; use the same values as the broker that wrote this store.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

#[expect(clippy::print_stdout, reason = "this is what the command says")]
pub(crate) fn run(args: Args) -> Result<()> {
    let Args { output, command } = args;
    // A restore prints its own progress.
    if !matches!(command, Command::Restore(_)) {
        cli::progress::until_output();
    }
    let changed = |said: String| output.print_change(true, &said, &mut cli::progress::Stdout);
    match command {
        Command::Inspect(source) => migration::inspect(&source, output)?,
        Command::Import(args) => changed(migration::import(&args)?)?,
        Command::Export(Export { store, out }) => {
            let config = checked_config(&store)?;
            let warnings = match &out {
                Some(target) => export_copy(config, target)?,
                None => export(config)?,
            };
            let root = out.unwrap_or(store.root);
            let done = format!("{} can be opened by a stock broker", root.display());
            changed([vec![done], warnings].concat().join(". Warning: "))?;
        }
        Command::Verify(offline) => {
            let comparison = verify(&checked_config(&offline)?)?;
            if output.is_for_people() {
                cli::progress::end_general();
                let queues = counted(comparison.queues, "queue");
                let entries = comparison.units;
                println!(
                    "compared {queues}; entries: {entries}, different: {}",
                    comparison.different
                );
                for difference in &comparison.differences {
                    let place =
                        format!("queue {} at offset {}", difference.queue_id, difference.offset);
                    let fault = match (&difference.stock, &difference.ours) {
                        (None, _) => "only FerroMQ has an entry",
                        (_, None) => "only RocketMQ has an entry",
                        _ => "the entries differ",
                    };
                    println!("{}, {place}: {fault}", cli::printable::one_line(&difference.topic));
                }
            } else {
                let mut table = Table::new("queues units different");
                table.row([
                    json!(comparison.queues),
                    json!(comparison.units),
                    json!(comparison.different),
                ]);
                table.print(output, &mut cli::progress::Stdout)?;
            }
            if !comparison.differences.is_empty() {
                bail!("the queues differ between FerroMQ and the RocketMQ broker");
            }
            ensure!(
                comparison.queues > 0,
                "nothing was compared, because the store has no consume queues of a RocketMQ broker"
            );
        }
        Command::Restore(args) => changed(restore(&args)?)?,
        Command::Unpack { file, out } => {
            ::store::tier::unpack_file(&file, &out)?;
            changed(format!("the commit log file was written to {}", out.display()))?;
        }
    }
    Ok(())
}

/// Prepares the store for a stock broker, and returns the warnings.
fn export(config: Config) -> Result<Vec<String>> {
    let progress = cli::progress::Progress::start("opening the store");
    let store = open(&config)?;
    let mut files = layout(&config).log_files()?;
    // A preallocated file is removed when the store closes.
    files.retain(|file| file.base <= store.last_file().base);
    let size_warning = check_batches(&store).and_then(|()| log_sizes::check(&files));
    if size_warning.is_err() {
        store.close()?;
    }
    let mut warnings = Vec::from_iter(size_warning?);
    progress.label("returning retained messages to the log");
    let (store, not_returned) = store.return_kept()?;
    progress.label("writing the consume queues");
    warnings.extend(broker::migration::export::export(config, &store, not_returned)?);
    Ok(warnings)
}

/// Writes a new store for a stock broker, and returns the warnings.
fn export_copy(config: Config, target: &Path) -> Result<Vec<String>> {
    broker::migration::import::require_empty(target)?;
    let progress = cli::progress::Progress::start("opening the store");
    let store = open(&config)?;

    progress.label("copying the messages");
    let copied = broker::migration::export::export_copy(config, &store, target);
    store.close()?;
    let warnings = copied.with_context(|| {
        format!("{} is incomplete; delete its contents before you try again", target.display())
    })?;

    let files = Layout::new(target, |_| None).log_files()?;
    Ok(log_sizes::check(&files)?.into_iter().chain(warnings).collect())
}

/// Compares a stock broker's consume queues with the queues that FerroMQ builds from the log.
fn verify(config: &Config) -> Result<Comparison> {
    let root = &config.store_root;
    let current = root.join("consumequeue");
    let aside = root.join(::store::STOCK_QUEUES);
    let progress = cli::progress::Progress::start("building the queues from the log");
    let compare = |store: Arc<Store>, queues: &Path| {
        progress.label("comparing the queues");
        let comparison = store.verify_against_stock_queues(queues)?;
        store.close()?;
        Ok(comparison)
    };
    if !current.is_dir() {
        ensure!(
            aside.is_dir(),
            "{} contains no consume queues of a RocketMQ broker",
            root.display()
        );
        return compare(open(config)?, &aside);
    }
    // Opening the store would move the queues aside, and a stock broker could not start without them.
    let _lock = ReadLock::take(root)?;
    let scratch = root.join("ferromq.verify");
    let settings =
        ::store::Config { root: scratch.clone(), maintenance: false, ..config.store_settings() };
    if scratch.exists() {
        std::fs::remove_dir_all(&scratch)?;
    }
    let outcome =
        Store::open(settings).map_err(Into::into).and_then(|store| compare(store, &current));
    let removed = std::fs::remove_dir_all(&scratch);
    outcome.and_then(|comparison| Ok(removed.map(|()| comparison)?))
}

/// Shows people its progress, and returns what is to be said at the end.
fn restore(args: &Restore) -> Result<String> {
    let (config, remote) = archive::find(&args.broker)?;
    broker::migration::check(&config)?;
    let settings = config.store_settings();
    let since_ms = args.since.map(|since| since.at(settings.clock.now_ms()));
    let bar = cli::progress::Progress::start("restoring indexes and log files");
    let done =
        restore_store(&settings.root, &settings.commit_log, &*remote, since_ms, |progress| {
            let Progress { indexes, objects, files, files_wanted, .. } = progress;
            bar.set((indexes + files) as u64, Some((objects + files_wanted) as u64));
        })?;
    broker_name::Pending::of(&config).save()?;

    let mut said = format!(
        "{} is ready: {} log files are on the local disk, and {} are readable from {}",
        settings.root.display(),
        done.files,
        done.objects,
        remote.location()
    );
    said += &format!(
        "\nwarning: the restored log ends at {}. The object store has no record of later messages and changes of any \
         topic, so they are lost unless a replica has them, and groups repeat the messages that they consumed later",
        remoting::clock::rfc3339(done.newest_ms)
    );
    said += &format!(
        "\nno message or group expires until you have checked the data and run `ferromq cluster broker config {} expirySuspended false`",
        config.name
    );
    if config.replicas.by_controller {
        said.push_str(
            "\ncontrollers elect this broker only if enableElectUncleanMaster=true. If another replica still has the data, do not use the restored store: start that replica first. After that, start this broker with an empty store"
        );
    }
    Ok(said)
}

/// The configuration of an existing store that a broker would open. Nothing is written before these checks.
fn checked_config(args: &StoreArgs) -> Result<Config> {
    let mut given = crate::flags::flag_pairs(&args.settings)?;
    given.push(("storePathRootDir".to_owned(), args.root.display().to_string()));
    let config = Config::new(given.clone())?;
    let layout = layout(&config);
    layout.require_store()?;
    broker::migration::check(&config)?;
    let Some(first) = layout.log_files()?.into_iter().next() else {
        bail!(
            "{} has no log files; if they are in another folder, add --set storePathCommitLog=FOLDER",
            layout.logs[0].display()
        );
    };
    // An export can start a log file, and a stock broker does not open a log whose files differ in size.
    given.retain(|(key, _)| key != LOG_FILE_BYTES);
    given.push((LOG_FILE_BYTES.to_owned(), first.bytes.to_string()));
    // A stock broker can have smaller log files than this one accepts.
    Ok(Config::new(given).unwrap_or(config))
}

fn layout(config: &Config) -> Layout {
    Layout::new(&config.store_root, |key| config.values.get(key).cloned())
}

fn open(config: &Config) -> Result<Arc<Store>> {
    Ok(Store::open(::store::Config { maintenance: false, ..config.store_settings() })?)
}
