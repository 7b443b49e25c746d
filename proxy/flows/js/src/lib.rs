//! JavaScript functions of flows, on QuickJS.
//!
//! A [`Script`] is checked source code that threads can share. A [`Function`] runs a script on one thread,
//! within [`Limits`]. A [`Probe`] lets a watchdog see a call that does not return.

mod builtins;
mod engine;
mod error;
mod event;
mod function;
mod heap;
mod helpers;
mod meter;
mod probe;
mod reader;
mod writer;

pub use error::{Error, ErrorKind};
pub use function::{Function, Key, Kind, Outcome, SOURCE_BYTES_MAX, Script, TimerChange};
pub use meter::Limits;
pub use probe::Probe;
