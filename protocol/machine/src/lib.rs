#![doc = include_str!("../README.md")]

pub mod atomic_file;
mod descriptors;
mod memory;

pub use descriptors::descriptors_max;
pub use memory::memory_bytes;
