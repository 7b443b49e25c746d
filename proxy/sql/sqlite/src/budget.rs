//! The limits of a query, and the accounting of its CPU time and memory.
//!
//! SQLite's own memory limit covers the whole process. This module wraps SQLite's allocator instead, and counts
//! for the query that runs on the calling thread.

#![expect(unsafe_code, reason = "rusqlite does not wrap the configuration of SQLite's allocator")]
#![expect(clippy::multiple_unsafe_ops_per_block, reason = "one invariant covers each block")]

use std::cell::{Cell, RefCell};
use std::ffi::{c_int, c_void};
use std::ptr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Once, OnceLock};
use std::time::Duration;

use rusqlite::ffi;
use rustix::time::{ClockId, clock_gettime};

use crate::error::{Error, ErrorKind};

/// One instruction can copy megabytes, so the clock is also read after this many bytes were allocated.
const BYTES_PER_CHECK: usize = 1 << 20;
/// A query takes at least this much from a pool, so that few allocations touch the shared counter.
const POOL_STEP_BYTES: usize = 256 << 10;

/// The limits of one run of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// CPU time of the calling thread, including the loading of the rows.
    pub time: Duration,
    /// The table and everything that the query builds.
    pub memory_bytes: usize,
    pub result_rows: usize,
    /// All result rows together, as JSON. A single value has the same limit.
    pub result_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            time: Duration::from_secs(5),
            memory_bytes: 64 << 20,
            result_rows: 100_000,
            result_bytes: 8 << 20,
        }
    }
}

#[derive(Clone, Copy)]
struct Budget {
    deadline: Duration,
    free_bytes: usize,
    unchecked_bytes: usize,
    exceeded: Option<ErrorKind>,
    /// The source of further memory, and the bytes that were taken from it.
    pool: Option<(&'static MemoryPool, usize)>,
}

/// Memory that several queries share. A query keeps what it has taken until it ends.
#[derive(Debug)]
pub struct MemoryPool {
    free_bytes: AtomicUsize,
}

impl MemoryPool {
    pub const fn new(bytes: usize) -> Self {
        Self { free_bytes: AtomicUsize::new(bytes) }
    }

    /// Runs `work` with memory from this pool, until `is_cancelled`. Returns `None` if the memory did not suffice.
    pub fn run<T>(
        &'static self,
        is_cancelled: Cancellation,
        work: impl FnOnce() -> T,
    ) -> Result<Option<T>, Error> {
        struct Refund;
        impl Drop for Refund {
            fn drop(&mut self) {
                CANCELLATION.set(None);
                if let Some((pool, taken)) = BUDGET.take().and_then(|budget| budget.pool) {
                    pool.free_bytes.fetch_add(taken, Ordering::Relaxed);
                }
            }
        }
        install_allocator()?;
        BUDGET.set(Some(Budget {
            deadline: Duration::MAX,
            free_bytes: 0,
            unchecked_bytes: 0,
            exceeded: None,
            pool: Some((self, 0)),
        }));
        CANCELLATION.set(Some(is_cancelled));
        let _refund = Refund;
        let result = work();
        Ok(update(|_| {}).then_some(result))
    }

    fn take(&self, bytes: usize) -> bool {
        let take = |free: usize| free.checked_sub(bytes);
        self.free_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }
}

type Cancellation = Box<dyn Fn() -> bool>;

thread_local! {
    static CANCELLATION: RefCell<Option<Cancellation>> = const { RefCell::new(None) };
    static BUDGET: Cell<Option<Budget>> = const { Cell::new(None) };
}

/// Runs `work` within the limits. An exceeded limit overrides its result.
pub(crate) fn within<T>(
    limits: &Limits,
    work: impl FnOnce() -> Result<T, Error>,
) -> Result<T, Error> {
    install_allocator()?;
    let deadline = cpu_time().saturating_add(limits.time);
    BUDGET.set(Some(Budget {
        deadline,
        free_bytes: limits.memory_bytes,
        unchecked_bytes: 0,
        exceeded: None,
        pool: None,
    }));
    let result = work();
    let Some(kind) = BUDGET.take().and_then(|budget| budget.exceeded) else { return result };
    let limit = match kind {
        ErrorKind::Time => format!("{} ms of CPU time", limits.time.as_millis()),
        _ => format!("{} MiB of memory", limits.memory_bytes >> 20),
    };
    Err(Error::new(
        kind,
        format!(
            "the query used more than {limit}; check its joins and recursion, or use a smaller window"
        ),
    ))
}

/// Checks the time and returns whether the query must be interrupted.
pub(crate) fn must_stop() -> bool {
    CANCELLATION.with_borrow(|it| it.as_ref().is_some_and(|is_cancelled| is_cancelled()))
        || !update(|budget| {
            // Reading this clock is a system call, and a query with a pool has no deadline.
            if budget.pool.is_none() && budget.exceeded.is_none() && cpu_time() > budget.deadline {
                budget.exceeded = Some(ErrorKind::Time);
            }
        })
}

/// Returns whether the query may use `bytes` more, and counts them if so.
pub fn grant(bytes: usize) -> bool {
    let mut check_time = false;
    let granted = update(|budget| {
        if bytes > budget.free_bytes
            && let Some((pool, taken)) = &mut budget.pool
        {
            let wanted = (bytes - budget.free_bytes).max(POOL_STEP_BYTES);
            if pool.take(wanted) {
                *taken += wanted;
                budget.free_bytes += wanted;
            }
        }
        match budget.free_bytes.checked_sub(bytes) {
            Some(free_bytes) => budget.free_bytes = free_bytes,
            None => budget.exceeded = budget.exceeded.or(Some(ErrorKind::Memory)),
        }
        budget.unchecked_bytes += bytes;
        check_time = budget.unchecked_bytes >= BYTES_PER_CHECK;
        budget.unchecked_bytes %= BYTES_PER_CHECK;
    });
    granted && !(check_time && must_stop())
}

/// Returns memory that [`grant`] has counted.
pub fn release(bytes: usize) {
    update(|budget| budget.free_bytes = budget.free_bytes.saturating_add(bytes));
}

/// Changes the budget of the running query, if there is one. Returns whether it is within its limits.
fn update(change: impl FnOnce(&mut Budget)) -> bool {
    let Some(mut budget) = BUDGET.get() else { return true };
    change(&mut budget);
    BUDGET.set(Some(budget));
    budget.exceeded.is_none()
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// SQLite's default allocator.
struct Allocator {
    malloc: unsafe extern "C" fn(c_int) -> *mut c_void,
    free: unsafe extern "C" fn(*mut c_void),
    realloc: unsafe extern "C" fn(*mut c_void, c_int) -> *mut c_void,
    size: unsafe extern "C" fn(*mut c_void) -> c_int,
}

static ALLOCATOR: OnceLock<Option<Allocator>> = OnceLock::new();
static SYSTEM_CALLS: Once = Once::new();

fn install_allocator() -> Result<(), Error> {
    // SAFETY: Every use of SQLite is within a budget and waits for this closure, so no other thread is inside
    // SQLite. All fields of the methods may be zero, and each option gets the argument that it documents.
    let allocator = ALLOCATOR.get_or_init(|| unsafe {
        let mut methods: ffi::sqlite3_mem_methods = std::mem::zeroed();
        ffi::sqlite3_config(ffi::SQLITE_CONFIG_GETMALLOC, &raw mut methods);
        let default = Allocator {
            malloc: methods.xMalloc.replace(malloc)?,
            free: methods.xFree.replace(free)?,
            realloc: methods.xRealloc.replace(realloc)?,
            size: methods.xSize?,
        };
        // The statistics would take a process-wide lock for each allocation.
        ffi::sqlite3_config(ffi::SQLITE_CONFIG_MEMSTATUS, 0 as c_int);
        (ffi::sqlite3_config(ffi::SQLITE_CONFIG_MALLOC, &raw const methods) == ffi::SQLITE_OK)
            .then_some(default)
    });
    // This starts SQLite, which needs the allocator.
    if allocator.is_some() {
        SYSTEM_CALLS.call_once(crate::spill::install);
    }
    let missing = || Error::new(ErrorKind::Failed, "cannot limit the memory of SQLite");
    allocator.as_ref().map(drop).ok_or_else(missing)
}

fn allocator() -> &'static Allocator {
    ALLOCATOR.get().and_then(Option::as_ref).expect("SQLite is first used after the installation")
}

unsafe extern "C" fn malloc(bytes: c_int) -> *mut c_void {
    if !grant(bytes as usize) {
        return ptr::null_mut();
    }
    // SAFETY: The argument comes from SQLite.
    unsafe { (allocator().malloc)(bytes) }
}

unsafe extern "C" fn free(block: *mut c_void) {
    // SAFETY: SQLite passes a live block of the default allocator.
    unsafe {
        release((allocator().size)(block) as usize);
        (allocator().free)(block);
    }
}

unsafe extern "C" fn realloc(block: *mut c_void, bytes: c_int) -> *mut c_void {
    // SAFETY: SQLite passes a live block of the default allocator.
    unsafe {
        release((allocator().size)(block) as usize);
        if grant(bytes as usize) { (allocator().realloc)(block, bytes) } else { ptr::null_mut() }
    }
}
