//! Kept files: the messages that outlive their log file, sorted by queue, on the broker's own disk.
//!
//! A kept file has the format of an object of tiered storage, and is read by the same code. Each replica makes its own.
//!
//! ```text
//! log file ──`select`──▶ kept file ──`sweep`──▶ smaller kept file ──`sweep`──▶ deleted
//!                          ▲     ▲
//!  wrapped messages ──`unwrap`   `copy`── the master's kept file
//!
//! small kept files ──`merge`──▶ one kept file        damaged kept file, another replica ──`repair`──▶ kept file
//! ```
//!
//! **Invariant.** A message that its topic must keep, or that a reader awaits, is in the log, in a file that the manifest lists, or in a readable
//! object store. A queue's entries for the log begin at or after the end of its kept messages.
//!
//! Every change first makes the new file durable, then replaces the manifest, and only then deletes a log file or an
//! earlier kept file. A crash therefore leaves either a file that the manifest does not list, which the next start deletes,
//! or messages that exist twice. The catalog lists each offset once.

pub(crate) mod awaited;
pub(crate) mod copy;
mod export;
pub(crate) mod load;
mod merge;
pub(crate) mod rebuild;
pub(crate) mod repair;
pub(crate) mod select;
pub(crate) mod sparse;
pub(crate) mod state;
pub(crate) mod sweep;
pub(crate) mod unwrap;
pub(crate) mod usage;
mod write;
