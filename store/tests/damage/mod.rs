//! What a crash or a bad disk leaves behind is cut, refused or rebuilt, never believed.

mod derived;
mod full_disk;
mod groups;
mod log_end;
mod power_loss;
mod records;
mod stock;

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use store::{Access, AppendError, Batch, Config, DiskSpace, OpenError, Status, StockFiles, Store};

use crate::common;
use crate::common::{
    NOW, assert_derived_from_log, bodies, config, message, open, read, send, send_at,
};

fn log_file(root: &Path, base: u64) -> PathBuf {
    root.join("commitlog").join(format!("{base:020}"))
}

fn overwrite(path: &Path, at: u64, bytes: &[u8]) {
    OpenOptions::new().write(true).open(path).unwrap().write_all_at(bytes, at).unwrap();
}

fn files(queue_units: u32) -> StockFiles {
    StockFiles { queue_units, ..StockFiles::default() }
}

/// Three messages, the place of the last, and a crash without a checkpoint.
fn three_messages(root: &Path) -> (u64, u64) {
    let store = open(root);
    send(&store, "t", 0, b"first");
    send(&store, "t", 0, b"second");
    let (_, last) = send_at(&store, "t", 0, b"third", NOW);
    (last.start, last.end)
}

/// Names of what a folder holds.
fn list(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into()).collect();
    names.sort();
    names
}
