#![doc = include_str!("../README.md")]

mod codec;
mod context;
mod dedupe;
mod error;
mod layout;
mod number;
pub mod payload;
mod stamp;
mod state;
mod store;
mod task;
mod time;
pub mod value;
mod watermark;
mod window;

pub use context::{Origin, Output};
pub use dedupe::Dedupe;
pub use error::Error;
pub use layout::{KEY_BYTES_MAX, KEY_STATE_BYTES_MAX};
pub use stamp::{FUTURE_MS_MAX, Stamp, hash};
pub use state::{Call, Handler, Outcome, State, TIMER_TYPE, TIMERS_MAX, TimerChange};
pub use task::Task;
pub use watermark::{LEAD_BYTES_MAX, Lead, Progress, Watermarks};
pub use window::{
    Aggregate, Content, FAILED_WINDOW_TYPE, FIELDS_MAX, Function, Grid, RESERVED_FIELDS, Select,
    Session, Shape, Window,
};
