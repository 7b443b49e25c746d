//! The limits of a call, and the accounting of its CPU time and memory.

use std::cell::Cell;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::error::ErrorKind;

/// The clock is read after this many bytes were allocated or elements were visited by built-in functions.
const WORK_PER_CHECK: usize = 256 << 10;
/// After a limit is exceeded, only blocks up to this size are granted, which is enough to build the error.
const SMALL_BLOCK_BYTES: usize = 8 << 10;
/// The memory beyond the limit in which QuickJS builds an error.
const RESERVE_BYTES: usize = 64 << 10;

/// The limits of one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// CPU time of the calling thread.
    pub time: Duration,
    /// The whole runtime, including the event.
    pub memory_bytes: usize,
    /// The calling thread needs this much free stack, and 256 KiB more.
    pub stack_bytes: usize,
    /// All returned events together. The state of a key has the same limit.
    pub result_bytes: usize,
    pub result_events: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            time: Duration::from_millis(100),
            memory_bytes: 32 << 20,
            stack_bytes: 512 << 10,
            result_bytes: 8 << 20,
            result_events: 10_000,
        }
    }
}

#[derive(Clone, Copy)]
enum Timer {
    Off,
    /// Reading the CPU clock is a system call, so the time counts from the first check. Short calls have none.
    Armed,
    Since(Duration),
}

/// Tracks one runtime. An exceeded limit is never reset, so a script cannot catch the error and continue.
pub(crate) struct Meter {
    pub(crate) limits: Limits,
    timer: Cell<Timer>,
    work: Cell<usize>,
    used_bytes: Cell<usize>,
    reserve_bytes: Cell<usize>,
    exceeded: Cell<Option<ErrorKind>>,
}

impl Meter {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            timer: Cell::new(Timer::Off),
            work: Cell::new(0),
            used_bytes: Cell::new(0),
            reserve_bytes: Cell::new(0),
            exceeded: Cell::new(None),
        }
    }

    pub(crate) fn start_timer(&self) {
        self.timer.set(Timer::Armed);
        self.work.set(0);
    }

    pub(crate) fn stop_timer(&self) {
        self.timer.set(Timer::Off);
    }

    pub(crate) fn exceeded(&self) -> Option<ErrorKind> {
        self.exceeded.get()
    }

    /// Checks the time and returns whether the script must be interrupted.
    pub(crate) fn must_stop(&self) -> bool {
        self.check_time();
        let stop = self.exceeded().is_some();
        if stop {
            // Without memory for the uncatchable error, QuickJS throws a `null` that scripts can catch.
            self.extend_reserve();
        }
        stop
    }

    /// Counts work that QuickJS does without checking for interrupts.
    pub(crate) fn add_work(&self, units: usize) {
        self.work.set(self.work.get().saturating_add(units));
        if self.work.get() >= WORK_PER_CHECK {
            self.work.set(0);
            self.check_time();
        }
    }

    /// Returns whether the runtime may grow by `bytes`, and counts them if so.
    pub(crate) fn grant(&self, bytes: usize) -> bool {
        self.add_work(bytes);
        if self.exceeded().is_some() && bytes > SMALL_BLOCK_BYTES {
            return false;
        }
        let used = self.used_bytes.get().saturating_add(bytes);
        if used > self.limits.memory_bytes.saturating_add(self.reserve_bytes.get()) {
            if self.exceeded().is_none() {
                self.exceeded.set(Some(ErrorKind::Memory));
                self.extend_reserve();
            }
            return false;
        }
        self.used_bytes.set(used);
        true
    }

    pub(crate) fn release(&self, bytes: usize) {
        self.used_bytes.set(self.used_bytes.get() - bytes);
    }

    fn extend_reserve(&self) {
        let beyond = self.used_bytes.get().saturating_sub(self.limits.memory_bytes);
        self.reserve_bytes.set(beyond + RESERVE_BYTES);
    }

    fn check_time(&self) {
        match self.timer.get() {
            Timer::Armed => self.timer.set(Timer::Since(cpu_time())),
            Timer::Since(start)
                if self.exceeded().is_none()
                    && cpu_time().saturating_sub(start) > self.limits.time =>
            {
                self.exceeded.set(Some(ErrorKind::Time));
            }
            Timer::Off | Timer::Since(_) => {}
        }
    }
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
