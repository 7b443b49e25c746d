//! Lets a query keep its sorted and materialized rows in temporary files, and measures these files.
//!
//! SQLite removes the name of such a file when it creates it, so a crash leaves none behind. It has no limit for their
//! size, so this module wraps its system calls, and counts for the query that runs on the calling thread.

#![expect(unsafe_code, reason = "rusqlite does not wrap SQLite's table of system calls")]
#![expect(clippy::multiple_unsafe_ops_per_block, reason = "one invariant covers each block")]

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::{c_int, c_void};
use std::mem::transmute;
use std::os::fd::BorrowedFd;
use std::ptr;

use rusqlite::{Connection, ffi};

/// The free space is checked whenever a file has grown by this much.
const CHECK_STEP_BYTES: u64 = 32 << 20;
/// A disk with less free space than both is nearly full. A broker on it refuses sends a little later.
const FREE_BYTES_MIN: u64 = 5 << 30;
const FREE_PERCENT_MIN: u64 = 12;

thread_local! {
    /// The size of each open file, by its descriptor.
    static FILES: RefCell<BTreeMap<c_int, u64>> = const { RefCell::new(BTreeMap::new()) };
    static IS_DISK_FULL: Cell<bool> = const { Cell::new(false) };
}

/// Lets the queries of a connection write files when a sort has 8 MiB.
pub fn allow(connection: &Connection) -> rusqlite::Result<()> {
    IS_DISK_FULL.set(false);
    connection.execute_batch("PRAGMA temp_store = FILE; PRAGMA cache_size = -8192")
}

/// The size of the files that this thread's query has.
pub fn bytes() -> u64 {
    FILES.with_borrow(|files| files.values().sum())
}

/// Whether this thread's query has written to a disk that is nearly full.
pub fn is_disk_full() -> bool {
    IS_DISK_FULL.get()
}

/// Must be called before a connection is opened, and while no other thread uses SQLite.
pub(crate) fn install() {
    type Call = unsafe extern "C" fn();
    type Write = unsafe extern "C" fn(c_int, *const c_void, usize, i64) -> isize;
    type Close = unsafe extern "C" fn(c_int) -> c_int;

    // SAFETY: The default file system lives as long as the process. SQLite converts each pointer back to the type of
    // the system call with that name, which is the type of its replacement on a 64-bit system.
    unsafe {
        let system = ffi::sqlite3_vfs_find(ptr::null());
        let Some(replace) = system.as_ref().and_then(|system| system.xSetSystemCall) else {
            return;
        };
        for name in [c"pwrite", c"pwrite64"] {
            replace(system, name.as_ptr(), Some(transmute::<Write, Call>(write)));
        }
        replace(system, c"close".as_ptr(), Some(transmute::<Close, Call>(close_file)));
    }
}

unsafe extern "C" {
    fn pwrite(file: c_int, bytes: *const c_void, length: usize, offset: i64) -> isize;
    fn close(file: c_int) -> c_int;
}

unsafe extern "C" fn write(file: c_int, bytes: *const c_void, length: usize, offset: i64) -> isize {
    let end = offset.cast_unsigned() + length as u64;
    let before = FILES.with_borrow_mut(|files| {
        let size = files.entry(file).or_default();
        std::mem::replace(size, end.max(*size))
    });

    // SAFETY: SQLite passes an open file, and a buffer of this length.
    unsafe {
        if end / CHECK_STEP_BYTES > before / CHECK_STEP_BYTES
            && let Ok(disk) = rustix::fs::fstatvfs(BorrowedFd::borrow_raw(file))
            && disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN
            && disk.f_bavail.saturating_mul(100) < disk.f_blocks.saturating_mul(FREE_PERCENT_MIN)
        {
            IS_DISK_FULL.set(true);
        }
        pwrite(file, bytes, length, offset)
    }
}

unsafe extern "C" fn close_file(file: c_int) -> c_int {
    FILES.with_borrow_mut(|files| files.remove(&file));
    // SAFETY: SQLite owns the file.
    unsafe { close(file) }
}
