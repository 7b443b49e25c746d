//! POP: each message is delivered, stays invisible for a while, and is acknowledged on its own.
//!
//! [`broker_state::pops`] tracks the messages in flight, and describes the protocol.

pub mod ack;
pub(crate) mod batch;
pub mod broadcast;
mod deliver;
pub mod handle;
pub mod lite;
pub mod many;
mod member;
mod order;
mod queues;
pub mod reject;
pub mod requests;
pub mod retries;
mod selection;
pub mod take;
mod wait;
