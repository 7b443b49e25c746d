//! The memory allocator of the program: mimalloc.

#![allow(unsafe_code, reason = "the allocator is a C library")]

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_long;
use std::time::Duration;

use libmimalloc_sys as mi;

#[global_allocator]
static ALLOCATOR: Mimalloc = Mimalloc;

/// The time after which free memory is returned to the system. With mimalloc's default of one second, the memory that a
/// checkpoint frees is still resident at the next one.
const PURGE_DELAY_MS: c_long = 100;
const RELEASE_INTERVAL: Duration = Duration::from_secs(15);
const WORD_BYTES: usize = size_of::<usize>();

struct Mimalloc;

// SAFETY: mimalloc returns null or a block of the requested size and alignment, and any thread may free it.
unsafe impl GlobalAlloc for Mimalloc {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // Every block is aligned to a word, and the function for other alignments is slower.
        if layout.align() <= WORD_BYTES {
            // SAFETY: the function accepts every size.
            return unsafe { mi::mi_malloc(layout.size()) }.cast();
        }
        // SAFETY: the alignment of a layout is a power of two.
        unsafe { mi::mi_malloc_aligned(layout.size(), layout.align()) }.cast()
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the alignment of a layout is a power of two.
        unsafe { mi::mi_zalloc_aligned(layout.size(), layout.align()) }.cast()
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that this allocator returned the block.
        unsafe { mi::mi_realloc_aligned(block.cast(), size, layout.align()) }.cast()
    }

    unsafe fn dealloc(&self, block: *mut u8, _layout: Layout) {
        // SAFETY: the caller guarantees that this allocator returned the block.
        unsafe { mi::mi_free(block.cast()) }
    }
}

/// Sets the purge delay, unless the variable `MIMALLOC_PURGE_DELAY` does. Call it before starting any thread.
pub(crate) fn configure() {
    // SAFETY: the call stores a number in a table that no other thread reads yet.
    unsafe { mi::mi_option_set_default(mi::mi_option_purge_delay, PURGE_DELAY_MS) };
}

/// Returns free memory to the system at intervals. mimalloc does so only while it allocates, which an idle server does not.
pub(crate) async fn release_free_memory() {
    loop {
        tokio::time::sleep(RELEASE_INTERVAL).await;
        // SAFETY: any thread may call the function at any time.
        unsafe { mi::mi_collect(true) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allocator_has_no_large_pages() {
        const ODD_SIZE: usize = 257 << 10;
        // SAFETY: the function accepts every size.
        let size = unsafe { mi::mi_good_size(ODD_SIZE) };
        // Large pages would round this up to a size class. Without them it is a whole number of system pages.
        assert_eq!(size, ODD_SIZE.next_multiple_of(rustix::param::page_size()));
    }
}
