//! The memory allocator of the program, and how soon it gives free memory back.
//! `.cargo/config.toml` of the workspace has an option for its build.

#![allow(unsafe_code, reason = "the bindings of mimalloc lack this option")]

use std::ffi::{c_int, c_long};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_purge_delay` of `mimalloc.h`.
const PURGE_DELAY: c_int = 15;
/// With mimalloc's own second, what one checkpoint frees is still there when the next is due.
const PURGE_DELAY_MS: c_long = 100;

unsafe extern "C" {
    fn mi_option_set_default(option: c_int, value: c_long);
}

/// To be called before there are threads. `MIMALLOC_PURGE_DELAY` in the environment counts first.
pub(crate) fn configure() {
    // SAFETY: it stores a number in a table and checks the index; no other thread reads the table yet.
    unsafe { mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS) };
}

#[cfg(test)]
mod tests {
    use super::*;

    unsafe extern "C" {
        fn mi_option_get(option: c_int) -> c_long;
    }

    #[test]
    fn the_number_of_the_option_is_still_that_of_the_delay_of_a_second() {
        // SAFETY: it reads a number from a table that no test writes, and checks the index.
        let delay = unsafe { mi_option_get(PURGE_DELAY) };
        let wanted = std::env::var("MIMALLOC_PURGE_DELAY").map_or(1000, |it| it.parse().unwrap());
        assert_eq!(delay, wanted);
    }
}
