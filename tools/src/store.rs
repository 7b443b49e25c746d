//! Offline work on a store directory: hand it back to a stock broker, or compare it with one.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use ::store::tier::{Progress, restore as restore_store};
use ::store::{StockFiles, Store};
use admin::output::{Format, Table};
use anyhow::{Result, bail};
use broker::config::Config;
use broker::state::{files, topics};
use clap::{Args as ClapArgs, Subcommand};
use remoting::pool::Pool;
use remoting::process::Shutdown;
use serde_json::json;

/// Look after a store that no broker has open.
#[derive(Debug, ClapArgs)]
pub(crate) struct Args {
    /// How to print
    #[arg(short, long, global = true, value_enum, default_value_t)]
    output: Format,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write consume queues and marks, so that a stock broker finds everything when it opens the directory.
    Export(StoreArgs),
    /// Compare our queues with the consume queues a stock broker left in the directory, unit by unit.
    Verify(StoreArgs),
    /// Make an empty store directory ready from the object store of tiered storage alone.
    Restore(Restore),
    /// Make a log file again from its object, byte for byte.
    Unpack {
        /// The object, as a file.
        object: PathBuf,
        /// The log file to write.
        file: PathBuf,
    },
}

/// What to restore.
#[derive(Debug, ClapArgs)]
struct Restore {
    #[command(flatten)]
    broker: crate::flags::BrokerSettings,
    /// Also bring back the log files with messages of the last hours; other old messages are read where they are.
    #[arg(long, value_name = "HOURS")]
    since: Option<u32>,
}

/// A store directory and how it was configured.
#[derive(Debug, ClapArgs)]
struct StoreArgs {
    /// The store's root (storePathRootDir).
    root: PathBuf,
    /// The broker key and value it was written with, where it is not the default.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

#[expect(clippy::print_stdout, reason = "this is what the command says")]
pub(crate) fn run(args: Args) -> Result<()> {
    let Args { output, command } = args;
    let changed = |said: String| output.print_change(true, &said, &mut std::io::stdout());
    match command {
        Command::Export(offline) => {
            let files = stock_files(&config(&offline)?);
            let store = open(&offline)?;
            hand_back_timers(config(&offline)?, &store)?;
            let topics = files::read(&offline.root).topics.value.topic_config_table;
            let whole = |topic: &str| topics.get(topic).is_some_and(topics::keeps_batches_whole);
            store.close_for_stock(files, whole)?;
            changed(format!("{} can be opened by a stock broker", offline.root.display()))?;
        }
        Command::Verify(offline) => {
            let store = open(&offline)?;
            let queues = ["consumequeue", "consumequeue.stock"].map(|name| offline.root.join(name));
            let Some(queues) = queues.iter().find(|folder| folder.is_dir()) else {
                bail!("{} holds no consume queues of a stock broker", offline.root.display());
            };
            let comparison = store.verify_against_stock_queues(queues)?;
            if output.is_for_people() {
                println!("{comparison:?}");
            } else {
                let mut table = Table::new("queues units different");
                table.row([
                    json!(comparison.queues),
                    json!(comparison.units),
                    json!(comparison.different),
                ]);
                table.print(output, &mut std::io::stdout())?;
            }
            store.close()?;
            if !comparison.differences.is_empty() {
                bail!("the queues differ");
            }
        }
        Command::Restore(args) => changed(restore(&args, output)?)?,
        Command::Unpack { object, file } => {
            ::store::tier::unpack_file(&object, &file)?;
            changed(format!("{} is the log file again", file.display()))?;
        }
    }
    Ok(())
}

/// Messages that wait for their time go where a stock broker begins to read.
fn hand_back_timers(config: Config, store: &Arc<Store>) -> Result<()> {
    let (shutdown, host) = (Shutdown::new(), SocketAddr::new(config.advertised_ip, config.port));
    let pool = Pool::new(shutdown.clone());
    let broker = broker::process::load::load(config, store.clone(), pool, host, shutdown, None)?;
    Ok(broker::delay::stock::hand_back(&broker)?)
}

/// Shows people its progress, and returns what is to be said at the end.
#[expect(clippy::print_stdout, reason = "this is what the command says")]
fn restore(args: &Restore, output: Format) -> Result<String> {
    let config = crate::roles::broker_config(&args.broker)?;
    let Some(remote) = broker::config::tiering::remote(&config)? else {
        bail!("tieredStoreFilePath or objectStoreBucket has to say where the log files are");
    };
    let settings = config.store_settings();
    let since_ms = args.since.map(|hours| settings.clock.now_ms() - i64::from(hours) * 3_600_000);
    let mut told = 0;
    let done = restore_store(
        &settings.root,
        &settings.commit_log,
        &*remote,
        since_ms,
        |progress| {
            let step = progress.indexes / 100 + progress.files;
            if step > told && output.is_for_people() {
                told = step;
                let Progress { indexes, objects, files, files_wanted, bytes } = progress;
                println!(
                    "{indexes} of {objects} objects known, {files} of {files_wanted} log files made ({} MiB)",
                    bytes >> 20
                );
            }
        },
    )?;
    let mut said = format!(
        "{} is ready: {} log files are there, messages of {} are read from {}",
        settings.root.display(),
        done.files,
        done.objects,
        remote.location()
    );
    if config.replicas.by_controller {
        said.push_str(
            "\ncontrollers make it the master only while enableElectUncleanMaster=true; if a replica still has its disk, start that one, and this one with an empty store"
        );
    }
    Ok(said)
}

fn config(args: &StoreArgs) -> Result<Config> {
    let mut given = crate::flags::flag_pairs(&args.settings)?;
    given.push(("storePathRootDir".to_owned(), args.root.display().to_string()));
    Ok(Config::new(given)?)
}

fn open(args: &StoreArgs) -> Result<std::sync::Arc<Store>> {
    let mut settings = config(args)?.store_settings();
    settings.maintenance = false;
    Ok(Store::open(settings)?)
}

/// The files the stock broker is configured to have.
fn stock_files(config: &Config) -> StockFiles {
    let bytes = |key: &str, default: u64| {
        let mut values = config.pairs().filter(|(name, _)| *name == key);
        values.find_map(|(_, value)| value.parse().ok()).unwrap_or(default)
    };
    StockFiles::of_bytes(
        bytes("mappedFileSizeConsumeQueue", 6_000_000),
        bytes("mapperFileSizeBatchConsumeQueue", 13_800_000),
    )
}
