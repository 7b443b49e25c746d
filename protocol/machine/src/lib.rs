#![doc = include_str!("../README.md")]

pub mod atomic_file;
mod descriptors;
pub mod file;
mod memory;
mod pace;
mod priority;
mod program;
pub mod time_slice;

pub use descriptors::descriptors_max;
pub use memory::memory_bytes;
pub use pace::{STEP_BYTES, give_way};
pub use priority::run_in_background;
pub use program::release_program_pages;
