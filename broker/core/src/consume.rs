//! Consuming: heartbeats, queue assignment, pull, long polling, offsets and send-back.

pub mod assignment;
pub mod clients;
pub mod cold;
pub mod conversion;
pub mod filter;
pub mod find;
pub mod group_offsets;
pub mod long_polling;
pub mod offsets;
pub mod pull;
pub mod read_queues;
pub mod readable;
pub mod send_back;
pub mod start;
pub mod subscribed;
