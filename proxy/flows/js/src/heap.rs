//! The allocator of a runtime. It enforces the memory limit and frees all blocks when it is dropped.
//!
//! `JS_FreeRuntime` is never called, because it aborts the process if an error path of QuickJS leaked an object.
//! A runtime owns nothing but these blocks.

#![expect(unsafe_code, reason = "QuickJS takes its allocator as C functions")]
#![expect(clippy::multiple_unsafe_ops_per_block, reason = "one invariant covers each block")]

use std::alloc::{self, Layout};
use std::cell::RefCell;
use std::ffi::c_void;
use std::ptr;

use rquickjs::qjs::{JSMallocFunctions, size_t};

use crate::meter::Meter;

/// The functions expect a pointer to a [`Heap`] as their opaque argument.
pub(crate) const FUNCTIONS: JSMallocFunctions = JSMallocFunctions {
    js_calloc: Some(calloc),
    js_malloc: Some(malloc),
    js_free: Some(free),
    js_realloc: Some(realloc),
    js_malloc_usable_size: Some(usable_size),
};

/// Precedes the bytes of each block.
#[repr(C, align(16))]
struct Header {
    bytes: usize,
    /// The position in [`Heap::blocks`].
    index: usize,
}

pub(crate) struct Heap {
    pub(crate) meter: Meter,
    /// Each entry is a live allocation with the layout that its header states.
    blocks: RefCell<Vec<*mut Header>>,
}

impl Heap {
    pub(crate) fn new(meter: Meter) -> Self {
        Self { meter, blocks: RefCell::default() }
    }

    fn allocate(&self, bytes: usize) -> *mut c_void {
        if !self.meter.grant(bytes) {
            return ptr::null_mut();
        }
        let mut blocks = self.blocks.borrow_mut();
        // SAFETY: The layout is not empty, and has the room and the alignment for the header.
        unsafe {
            let block = alloc::alloc(layout(bytes)).cast::<Header>();
            if block.is_null() {
                alloc::handle_alloc_error(layout(bytes));
            }
            block.write(Header { bytes, index: blocks.len() });
            blocks.push(block);
            block.add(1).cast()
        }
    }
}

impl Drop for Heap {
    fn drop(&mut self) {
        for block in self.blocks.get_mut().drain(..) {
            // SAFETY: See `blocks`. The runtime is no longer used.
            unsafe { alloc::dealloc(block.cast(), layout((*block).bytes)) };
        }
    }
}

fn layout(bytes: usize) -> Layout {
    Layout::from_size_align(size_of::<Header>() + bytes, align_of::<Header>())
        .expect("a granted size is within the memory limit")
}

unsafe extern "C" fn malloc(heap: *mut c_void, bytes: size_t) -> *mut c_void {
    // SAFETY: The heap outlives its runtime.
    unsafe { &*heap.cast::<Heap>() }.allocate(bytes as usize)
}

unsafe extern "C" fn calloc(heap: *mut c_void, count: size_t, size: size_t) -> *mut c_void {
    let bytes = count.saturating_mul(size);
    // SAFETY: The heap outlives its runtime, and a new block has the requested size.
    unsafe {
        let data = malloc(heap, bytes);
        if !data.is_null() {
            data.cast::<u8>().write_bytes(0, bytes as usize);
        }
        data
    }
}

unsafe extern "C" fn free(heap: *mut c_void, data: *mut c_void) {
    if data.is_null() {
        return;
    }
    // SAFETY: QuickJS passes a live block of this heap.
    unsafe {
        let heap = &*heap.cast::<Heap>();
        let block = data.cast::<Header>().sub(1);
        let Header { bytes, index } = block.read();
        let mut blocks = heap.blocks.borrow_mut();
        blocks.swap_remove(index);
        if let Some(&moved) = blocks.get(index) {
            (*moved).index = index;
        }
        heap.meter.release(bytes);
        alloc::dealloc(block.cast(), layout(bytes));
    }
}

unsafe extern "C" fn realloc(heap: *mut c_void, data: *mut c_void, size: size_t) -> *mut c_void {
    // SAFETY: QuickJS passes null or a live block of this heap.
    unsafe {
        if data.is_null() {
            return malloc(heap, size);
        }
        let heap = &*heap.cast::<Heap>();
        let block = data.cast::<Header>().sub(1);
        let Header { bytes: old, index } = block.read();
        let bytes = size as usize;
        if bytes <= old {
            heap.meter.release(old - bytes);
        } else if !heap.meter.grant(bytes - old) {
            return ptr::null_mut();
        }
        let block =
            alloc::realloc(block.cast(), layout(old), layout(bytes).size()).cast::<Header>();
        if block.is_null() {
            alloc::handle_alloc_error(layout(bytes));
        }
        (*block).bytes = bytes;
        heap.blocks.borrow_mut()[index] = block;
        block.add(1).cast()
    }
}

unsafe extern "C" fn usable_size(data: *const c_void) -> size_t {
    if data.is_null() {
        return 0;
    }
    // SAFETY: QuickJS passes a live block.
    unsafe { (*data.cast::<Header>().sub(1)).bytes as size_t }
}
