//! The real functions of the C library, and the calls that the simulation itself makes.

use std::ffi::{CStr, c_int, c_long, c_void};
use std::io;
use std::sync::atomic::{AtomicPtr, AtomicU32, Ordering};
use std::time::Duration;

/// Finds a function in the libraries behind this program.
pub(crate) fn original(name: &CStr, cache: &AtomicPtr<c_void>) -> *mut c_void {
    let mut address = cache.load(Ordering::Relaxed);
    if address.is_null() {
        // SAFETY: the name is a C string.
        address = unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr()) };
        assert!(!address.is_null(), "the C library has no function {name:?}");
        cache.store(address, Ordering::Relaxed);
    }
    address
}

/// Sets `errno`, and returns the result of a failed call.
pub(crate) fn fail(error: c_int) -> c_int {
    // SAFETY: the function has no preconditions.
    let errno = unsafe { libc::__errno_location() };
    // SAFETY: each thread has its own `errno`.
    unsafe { errno.write(error) };
    -1
}

pub(crate) fn checked(result: c_int) -> io::Result<c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

pub(crate) fn status(descriptor: c_int) -> io::Result<libc::stat> {
    // SAFETY: the structure has only numbers.
    let mut status: libc::stat = unsafe { std::mem::zeroed() };
    // SAFETY: the structure is writable.
    checked(unsafe { libc::fstat(descriptor, &raw mut status) })?;
    Ok(status)
}

/// Keeps the process on one core. Turns then pass quickly, and programs size their pools alike on every machine.
/// Killed processes never close their files, so the limit on descriptors is raised too.
pub(crate) fn prepare() -> io::Result<()> {
    // SAFETY: the function has no preconditions.
    let core = checked(unsafe { libc::sched_getcpu() })?;
    // SAFETY: zeros are the empty set.
    let mut cores: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: the function checks the bounds.
    unsafe { libc::CPU_SET(core as usize, &mut cores) };
    // SAFETY: the size is that of the set.
    checked(unsafe { libc::sched_setaffinity(0, size_of_val(&cores), &raw const cores) })?;

    // With this policy, a thread that gets the turn does not preempt the one that is about to sleep.
    let priority = libc::sched_param { sched_priority: 0 };
    // SAFETY: the parameter is valid.
    checked(unsafe { libc::sched_setscheduler(0, libc::SCHED_BATCH, &raw const priority) })?;

    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the limit is writable.
    checked(unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) })?;
    limit.rlim_cur = limit.rlim_max;
    // SAFETY: the limit is valid.
    checked(unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) }).map(drop)
}

pub(crate) fn cpu_time() -> Duration {
    // SAFETY: the structure has only numbers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the structure is writable.
    unsafe { libc::getrusage(libc::RUSAGE_SELF, &raw mut usage) };
    let duration =
        |time: libc::timeval| Duration::new(time.tv_sec as u64, time.tv_usec as u32 * 1000);
    duration(usage.ru_utime) + duration(usage.ru_stime)
}

pub(crate) fn give_turn(signal: &AtomicU32) {
    signal.store(1, Ordering::Release);
    futex(signal, libc::FUTEX_WAKE, 1);
}

pub(crate) fn await_turn(signal: &AtomicU32) {
    while signal.swap(0, Ordering::Acquire) == 0 {
        futex(signal, libc::FUTEX_WAIT, 0);
    }
}

fn futex(signal: &AtomicU32, operation: c_int, value: c_long) {
    type Syscall = unsafe extern "C" fn(c_long, *mut u32, c_int, c_long, usize) -> c_long;
    static ADDRESS: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());

    // SAFETY: `syscall` passes its arguments on as machine words.
    let syscall =
        unsafe { std::mem::transmute::<*mut c_void, Syscall>(original(c"syscall", &ADDRESS)) };
    // SAFETY: the futex is a live word, and there is no timeout.
    unsafe {
        syscall(libc::SYS_futex, signal.as_ptr(), operation | libc::FUTEX_PRIVATE_FLAG, value, 0)
    };
}
