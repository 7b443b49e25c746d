#![doc = include_str!("../README.md")]

mod codec;
mod context;
mod dedupe;
mod error;
mod join;
mod layout;
mod migration;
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
pub use dedupe::{Dedupe, ID_BYTES_MAX};
pub use error::Error;
pub use join::{Join, Side, Within};
pub use layout::{KEY_BYTES_MAX, KEY_STATE_BYTES_MAX};
pub use stamp::{FUTURE_MS_MAX, Stamp, hash};
pub use state::{Call, Handler, Outcome, State, TIMER_TYPE, TIMERS_MAX, TimerChange};
pub use task::Task;
pub use watermark::{LEAD_BYTES_MAX, Lead, Progress, Watermarks};
pub use window::{
    Aggregate, Content, FAILED_WINDOW_TYPE, FIELDS_MAX, Function, Grid, PARTIAL_FIELD,
    PERCENT_UNIT, RESERVED_FIELDS, RESULT_TYPE, Select, Session, Shape, TOTAL_TYPE, Window,
};
