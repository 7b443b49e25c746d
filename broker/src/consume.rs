//! Consumers that pull: reading queues, waiting, offsets, and giving messages back.

pub mod assignment;
pub mod filter;
pub mod find;
pub mod long_polling;
pub mod offsets;
pub mod pull;
pub mod readable;
pub mod send_back;
