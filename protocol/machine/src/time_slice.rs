//! Lets waking threads preempt a thread, without changing its share of the CPU.
//!
//! Since Linux 6.12, a waking thread preempts a thread with a longer time slice at once. Elsewhere, this module has no effect.
#![expect(clippy::disallowed_methods, reason = "this times the scheduler, which no Clock moves")]

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The default slice has at most 3 ms.
const LONG_NS: u64 = 4_000_000;
const DEFAULT_NS: u64 = 0;
/// A long slice outlasts the pauses within a stream of bulk work.
const LINGER: Duration = Duration::from_millis(100);

/// Whether any thread has had a long slice. A nameserver has none, and its systemd unit forbids the system call.
static WAS_USED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// The time of the last call of [`lengthen`], while the slice is long.
    static LENGTHENED: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Gives the calling thread a long slice. The threads that it starts inherit that slice.
pub fn lengthen() {
    if LENGTHENED.replace(Some(Instant::now())).is_none() {
        WAS_USED.store(true, Ordering::Relaxed);
        set(LONG_NS);
    }
}

/// Restores the default slice, unless [`lengthen`] was called recently. On a busy core, a thread with a long slice wakes late.
pub fn reset_if_unused() {
    if LENGTHENED.get().is_some_and(|last| last.elapsed() >= LINGER) {
        reset();
    }
}

/// Gives the calling thread the default slice.
pub fn reset() {
    LENGTHENED.set(None);
    if WAS_USED.load(Ordering::Relaxed) {
        set(DEFAULT_NS);
    }
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "no library of ours wraps sched_setattr")]
fn set(slice_ns: u64) {
    let Ok(nice) = rustix::process::getpriority_process(None) else { return };
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_OTHER.cast_unsigned(),
        sched_flags: libc::SCHED_FLAG_KEEP_POLICY as u64,
        sched_nice: nice,
        sched_priority: 0,
        sched_runtime: slice_ns,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel reads `size` bytes of the attributes, which live until it returns, and writes nothing.
    unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
}

#[cfg(not(target_os = "linux"))]
fn set(_slice_ns: u64) {}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    /// Returns the nice value and the slice of this thread. Before Linux 6.12, the slice is always 0.
    #[expect(unsafe_code, reason = "no library of ours wraps sched_getattr")]
    fn nice_and_slice() -> (i32, u64) {
        // SAFETY: the attributes consist of integers.
        let mut found: libc::sched_attr = unsafe { std::mem::zeroed() };
        // SAFETY: the kernel writes at most the given number of bytes.
        unsafe {
            libc::syscall(libc::SYS_sched_getattr, 0, &raw mut found, size_of_val(&found), 0)
        };
        (found.sched_nice, found.sched_runtime)
    }

    #[test]
    fn a_slice_is_long_until_the_work_has_ended_and_the_nice_value_stays() {
        let check = || {
            rustix::process::nice(1).unwrap();
            let (nice, default) = nice_and_slice();
            lengthen();
            // A pause of this thread must not count as the end of the work.
            LENGTHENED.set(Some(Instant::now() + Duration::from_secs(3600)));
            reset_if_unused();
            assert_eq!(nice_and_slice(), (nice, if default == 0 { 0 } else { LONG_NS }));
            lengthen();
            std::thread::sleep(LINGER);
            reset_if_unused();
            assert_eq!(nice_and_slice(), (nice, default));
        };
        std::thread::spawn(check).join().unwrap();
    }
}
