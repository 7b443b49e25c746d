//! The memory allocator of the program: mimalloc, as `build.rs` compiles it.
//!
//! The functions are declared here, because using the crate `libmimalloc-sys` would link its own build of mimalloc.

#![allow(unsafe_code, reason = "the allocator is a C library")]

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{c_int, c_long};
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: Mimalloc = Mimalloc;

/// `mi_option_purge_delay` of `mimalloc.h`: the time after which free memory is returned to the system.
const PURGE_DELAY: c_int = 15;
/// With mimalloc's default of one second, the memory that a checkpoint frees is still resident at the next one.
const PURGE_DELAY_MS: c_long = 100;
const RELEASE_INTERVAL: Duration = Duration::from_secs(15);
const WORD_BYTES: usize = size_of::<usize>();

unsafe extern "C" {
    safe fn mi_malloc(size: usize) -> *mut u8;
    safe fn mi_malloc_aligned(size: usize, alignment: usize) -> *mut u8;
    safe fn mi_zalloc_aligned(size: usize, alignment: usize) -> *mut u8;
    fn mi_realloc_aligned(block: *mut u8, size: usize, alignment: usize) -> *mut u8;
    fn mi_free(block: *mut u8);
    safe fn mi_collect(force: bool);
    fn mi_option_set_default(option: c_int, value: c_long);
}

struct Mimalloc;

// SAFETY: mimalloc returns null or a block of the requested size and alignment, and any thread may free it.
unsafe impl GlobalAlloc for Mimalloc {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match layout.align() {
            // Every block is aligned to a word, and the function for other alignments is slower.
            ..=WORD_BYTES => mi_malloc(layout.size()),
            alignment => mi_malloc_aligned(layout.size(), alignment),
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        mi_zalloc_aligned(layout.size(), layout.align())
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that this allocator returned the block.
        unsafe { mi_realloc_aligned(block, size, layout.align()) }
    }

    unsafe fn dealloc(&self, block: *mut u8, _layout: Layout) {
        // SAFETY: the caller guarantees that this allocator returned the block.
        unsafe { mi_free(block) }
    }
}

/// Sets the purge delay, unless the variable `MIMALLOC_PURGE_DELAY` does. Call it before starting any thread.
pub(crate) fn configure() {
    // SAFETY: the call checks the index and stores a number in a table that no other thread reads yet.
    unsafe { mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS) };
}

/// Returns free memory to the system at intervals. mimalloc does so only while it allocates, which an idle server does not.
pub(crate) async fn release_free_memory() {
    loop {
        tokio::time::sleep(RELEASE_INTERVAL).await;
        mi_collect(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    unsafe extern "C" {
        fn mi_option_get(option: c_int) -> c_long;
        safe fn mi_good_size(size: usize) -> usize;
    }

    #[test]
    fn the_option_number_still_refers_to_the_purge_delay() {
        // SAFETY: the call checks the index and reads a number from a table that no test writes.
        let delay = unsafe { mi_option_get(PURGE_DELAY) };
        let wanted = std::env::var("MIMALLOC_PURGE_DELAY").map_or(1000, |it| it.parse().unwrap());
        assert_eq!(delay, wanted);
    }

    #[test]
    fn the_allocator_has_no_large_pages() {
        const ODD_SIZE: usize = 257 << 10;
        // Large pages would round this up to a size class. Without them it is a whole number of system pages.
        assert_eq!(mi_good_size(ODD_SIZE), ODD_SIZE.next_multiple_of(rustix::param::page_size()));
    }
}
