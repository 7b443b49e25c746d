#![doc = include_str!("../README.md")]

mod backup;
mod close;
mod config;
mod error;
mod index;
mod kept;
mod level;
mod log;
mod migration;
mod open;
mod queue;
mod read;
mod recovery;
mod restored;
mod retention;
mod shared;
mod stats;
pub mod stock;
pub mod tier;

pub use backup::{BackupView, PENDING_RESTORE, UNFINISHED_RESTORE, decode_offsets};
pub use config::{Clock, Config, Disk, DiskSpace, Flush, Retention, STOCK_DELAY_LEVELS_MS};
pub use error::{AppendError, FlushError, OpenError, PushError, TooManyQueues};
pub use index::keys::{KeyKind, KeyQuery};
pub use kept::copy::{KeptFiles, ReadKept};
pub use kept::rebuild::{FetchRecords, Fetched};
pub use kept::repair::KeptCheck;
pub use kept::state::FOLDER as KEPT_FOLDER;
pub use kept::unwrap::{ADOPTED, PRESERVED_TOPIC, is_for_kept_file};
pub use kept::usage::TopicBytes;
pub use level::{LEVEL_FILE, write_level};
pub use log::append::Appended;
pub use log::batch::{Batch, INNER_BASE_BLANK, KAFKA_BATCH_BYTES_MAX, NewMessage, Stored};
pub use log::end::STORE_TIME_LEAD_MAX_MS;
pub use log::epochs::{Epoch, EpochRefused, Epochs};
pub use log::flush::WaitDurable;
pub use log::receiver::Receiver;
pub use log::repairs::{Damaged, Repairs, damaged_in};
pub use log::replication::{CopyError, LogFile, LogRange, QueueEnd, WaitAppended};
pub use queue::backlog::Backlog;
pub use queue::deletion::{DeleteError, SYSTEM_TOPIC, deleted_topic};
pub use queue::sizes::{Stretch, stored_bytes};
pub use queue::{QueueRef, UNIT, Unit};
pub use read::types::{
    Access, All, AsStored, Boundary, Entry, EvenDamaged, Filter, KafkaBatches, Limits, Read,
    ReadError, Status,
};
pub use restored::Restore;
pub use retention::hold::{Hold, TrailingHold};
pub use retention::replaced::OUTDATED;
pub use retention::{Cleaning, CleanupResult};
pub use shared::Store;
pub use stats::Stats;
pub use stats::histogram::Durations;
pub use stock::Checkpoint;
pub use stock::export::Exported;
pub use stock::index::{StockIndex, StockKey};
pub use stock::queues::{
    Comparison, Difference, STOCK_QUEUES, StockFiles, UNITS_PER_FILE, each_unit,
    newest_stock_position, stock_queue_ends, stock_queues,
};
