//! Mirror definitions, and the rules for copies and offsets, without I/O.

pub mod batch;
pub mod checkpoint;
pub mod held;
pub mod map;
pub mod mark;
pub mod moves;
pub mod ranges;
pub mod rewrite;
pub mod search;
pub mod translate;
pub mod window;

pub mod api;
pub mod definition;
pub mod lag;
pub mod names;
pub mod pattern;
mod phase;
pub mod report;
