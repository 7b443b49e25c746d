//! Memory-mapped log files: the only place in the store that needs `unsafe`.
//!
//! If the disk cannot read a mapped page, the kernel sends SIGBUS. The handler in this file replaces the page with zeros
//! instead of letting the process die. After that, the log is read only with system calls, which return errors.
#![allow(unsafe_code, reason = "mapping a file cannot be proven safe by the compiler")]

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use memmap2::{Advice, Mmap, MmapOptions};
use smallvec::SmallVec;

/// The smallest possible page size. The actual size is cached, because a signal handler cannot query it.
const PAGE: usize = 4096;
static PAGE_BYTES: AtomicUsize = AtomicUsize::new(PAGE);
/// The maximum number of mapped log files. Each is usually 1 GiB.
const MAPS_MAX: usize = 1024;
/// Old files are mapped only while there are fewer mappings than this, so that recent files always find a slot.
const MAPS_FOR_OLD_FILES_MAX: usize = 128;

/// The start and end address of each mapping. A free slot holds zeros.
static MAPS: [[AtomicUsize; 2]; MAPS_MAX] =
    [const { [const { AtomicUsize::new(0) }; 2] }; MAPS_MAX];

static MAP_COUNT: AtomicUsize = AtomicUsize::new(0);
static FAILURES: AtomicUsize = AtomicUsize::new(0);

/// The number of mapped pages that the disk could not read and that were replaced by zeros.
pub(crate) fn failures() -> usize {
    FAILURES.load(Ordering::Acquire)
}

/// Whether a mapped page was unreadable. If so, readers may have seen zeros instead of data.
pub(crate) fn has_failed() -> bool {
    failures() > 0
}

/// Reads one byte of each page to detect unreadable pages now. A socket write would fail on them with an obscure error.
pub(crate) fn touch_pages(slice: &[u8]) {
    for byte in slice.iter().step_by(PAGE).chain(slice.last()) {
        std::hint::black_box(*byte);
    }
}

/// Prefetches these bytes into the CPU cache without blocking or causing page faults. It uses the L2 cache, which allows
/// more outstanding loads than L1.
pub(crate) fn prefetch(bytes: &[u8]) {
    #[cfg(target_arch = "x86_64")]
    for line in bytes.chunks(64) {
        use std::arch::x86_64::{_MM_HINT_T1, _mm_prefetch};
        // SAFETY: every x86-64 CPU has this instruction, and it has no effect that the program can observe.
        unsafe { _mm_prefetch::<_MM_HINT_T1>(line.as_ptr().cast()) };
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = bytes;
}

/// The actual page size, once a file has been mapped.
fn page_size() -> usize {
    PAGE_BYTES.load(Ordering::Relaxed)
}

/// Whether the page that contains this mapped byte is in memory. Returns true if the kernel cannot tell.
pub(crate) fn is_resident(byte: &u8) -> bool {
    let page = std::ptr::from_ref(byte).map_addr(|address| address & !(page_size() - 1));
    let mut state = 0;
    // SAFETY: the page is mapped, because one of its bytes is borrowed. `mincore` writes one byte for one page.
    let failed = unsafe { libc::mincore(page.cast_mut().cast(), 1, &raw mut state) };
    failed != 0 || state & 1 == 1
}

/// Whether all pages of these ranges of a mapping are in memory. Returns false if the kernel cannot tell.
pub(crate) fn are_resident(map: &[u8], ranges: impl Iterator<Item = Range<usize>> + Clone) -> bool {
    let page = page_size();
    let first = ranges.clone().map(|range| range.start).min().unwrap_or(0) / page;
    let end = ranges.clone().map(|range| range.end).max().unwrap_or(0);
    let Some(span) = map.get(first * page..end) else { return false };
    let mut states: SmallVec<u8, 256> = SmallVec::new();
    states.resize(span.len().div_ceil(page), 0);
    let address = span.as_ptr().cast_mut().cast();
    let out = states.as_mut_ptr().cast();
    // SAFETY: the span is borrowed, and `mincore` writes one byte for each of its pages. It fails if the span does not start
    // at a page boundary.
    let failed = unsafe { libc::mincore(address, span.len(), out) };
    let mut pages = ranges.flat_map(|range| range.start / page..range.end.div_ceil(page));
    failed == 0 && pages.all(|at| states[at - first] & 1 == 1)
}

/// Whether another old log file may be mapped.
pub(crate) fn has_spare_slots() -> bool {
    MAP_COUNT.load(Ordering::Relaxed) < MAPS_FOR_OLD_FILES_MAX
}

/// Maps a whole log file read-only. The file is unmapped when the last slice is dropped.
pub(crate) fn map(file: &File, advice: Advice) -> io::Result<Bytes> {
    static HANDLED: Once = Once::new();
    HANDLED.call_once(handle_bus_errors);
    // SAFETY: a mapping must not change or shrink under its readers. Log files never shrink while the store
    // is open (only recovery cuts, before anything is mapped), no other process writes them (exclusive lock),
    // and slices are handed out only of ranges that were written completely and are never written again.
    let map = unsafe { MmapOptions::new().map(file)? };
    map.advise(advice)?;
    Ok(Bytes::from_owner(RegisteredMap::new(map)?))
}

/// A mapping that is registered with the SIGBUS handler.
struct RegisteredMap {
    map: Mmap,
    slot: usize,
}

impl RegisteredMap {
    fn new(map: Mmap) -> io::Result<RegisteredMap> {
        let start = map.as_ptr() as usize;
        let free = |[first, _]: &[AtomicUsize; 2]| {
            first.compare_exchange(0, start, Ordering::AcqRel, Ordering::Relaxed).is_ok()
        };
        let slot = MAPS.iter().position(free).ok_or(io::ErrorKind::OutOfMemory)?;
        MAPS[slot][1].store(start + map.len(), Ordering::Release);
        MAP_COUNT.fetch_add(1, Ordering::Relaxed);
        Ok(RegisteredMap { map, slot })
    }
}

impl AsRef<[u8]> for RegisteredMap {
    fn as_ref(&self) -> &[u8] {
        &self.map
    }
}

impl Drop for RegisteredMap {
    fn drop(&mut self) {
        let [first, end] = &MAPS[self.slot];
        end.store(0, Ordering::Release);
        first.store(0, Ordering::Release);
        MAP_COUNT.fetch_sub(1, Ordering::Relaxed);
    }
}

fn handle_bus_errors() {
    // The function of rustix reads the kernel's auxiliary vector, which crashes under Valgrind.
    // SAFETY: the call only returns a number.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    PAGE_BYTES.store(usize::try_from(page_bytes).unwrap_or(PAGE), Ordering::Relaxed);
    let handler: extern "C" fn(libc::c_int, *mut libc::siginfo_t, *mut libc::c_void) = on_bus_error;
    // SAFETY: all-zero bytes are a valid `sigaction`, whose fields are then set.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    action.sa_sigaction = handler as usize;
    action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK | libc::SA_RESTART;
    // SAFETY: the handler only uses atomics and system calls, which is safe in a signal handler.
    unsafe { libc::sigaction(libc::SIGBUS, &raw const action, std::ptr::null_mut()) };
}

/// Replaces an unreadable page of a log file with zeros. Any other bus error ends the process as usual.
extern "C" fn on_bus_error(
    signal: libc::c_int,
    info: *mut libc::siginfo_t,
    _context: *mut libc::c_void,
) {
    // SAFETY: the kernel gives a valid `siginfo_t` to a handler with `SA_SIGINFO`.
    let info = unsafe { &*info };
    // SAFETY: the `siginfo_t` of a bus error contains an address.
    let address = unsafe { info.si_addr() } as usize;
    let holds = |[first, end]: &[AtomicUsize; 2]| {
        (first.load(Ordering::Acquire)..end.load(Ordering::Acquire)).contains(&address)
    };
    if MAPS.iter().any(holds) {
        let page_bytes = page_size();
        let page = (address & !(page_bytes - 1)) as *mut libc::c_void;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_FIXED;
        FAILURES.fetch_add(1, Ordering::Release);
        // SAFETY: the page belongs to a registered mapping, which the faulting thread keeps alive.
        let made = unsafe { libc::mmap(page, page_bytes, libc::PROT_READ, flags, -1, 0) };
        if made != libc::MAP_FAILED {
            return;
        }
    }
    // SAFETY: restoring the default action is safe. The faulting instruction then runs again and ends the process.
    unsafe { libc::signal(signal, libc::SIG_DFL) };
}
