#![doc = include_str!("../README.md")]

pub mod failure;
mod functions;
pub mod regexes;
pub mod time_format;
pub mod value;

pub use functions::{
    Computed, FUNCTIONS, Function, Kind, duration_ms, number, reading_format, regexp_extract,
    regexp_replace,
};
