#![doc = include_str!("../README.md")]

pub mod acting;
pub mod admission;
pub mod audit;
pub mod blocking;
pub mod budget;
mod busy_poll;
pub mod cache;
pub mod clock;
pub mod connection;
pub mod detect;
pub mod handoff;
pub mod http;
pub mod in_process;
pub mod kafka;
pub mod latency;
pub mod names;
pub mod outbox;
mod oversized;
pub mod peer;
pub mod peer_clock;
pub mod pool;
pub mod process;
mod rare_event;
pub mod reject;
pub mod relay;
pub mod sender;
pub mod server;
pub mod settings;
pub mod thread_key;
pub mod tls;
pub mod unread;
pub mod unsigned;
pub mod users;
pub mod views;
pub mod workers;

pub use ferromq_socket as socket;
