//! Tiered storage: closed log files are uploaded to an object store and read from there. A local file is deleted only after
//! its upload is verified.

pub(crate) mod archive;
pub(crate) mod cache;
pub(crate) mod catalog;
pub(crate) mod cleanup;
pub(crate) mod copies;
pub(crate) mod cursors;
pub(crate) mod damaged;
mod direct;
pub(crate) mod ends;
mod kept;
pub(crate) mod light;
pub(crate) mod load;
pub(crate) mod manifest;
pub(crate) mod object;
mod parallel;
pub(crate) mod piece;
pub(crate) mod read;
pub(crate) mod remote;
pub(crate) mod restore;
pub(crate) mod restored;
pub(crate) mod search;
pub(crate) mod settings;
pub(crate) mod state;
pub(crate) mod stats;
pub(crate) mod table;
pub(crate) mod takeover;
pub(crate) mod upload;
pub(crate) mod uploader;
pub(crate) mod writer;

pub use archive::{Archive, ArchivedObject, ArchivedRun};
pub use remote::{Directory, ObjectInfo, PIECE_BYTES, Remote, RemoteError, Upload, folder_name};
pub use restore::{Progress, RestoreError, restore, unpack_file};
pub use settings::{Level, Owner, Role, Search, Settings, SingleBroker};
pub use stats::{QueueStats, Stats};
