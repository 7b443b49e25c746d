//! POP: messages are taken one by one, invisible for a while, and acknowledged one by one.
//!
//! What is in flight is kept by [`broker_state::pops`].

pub mod ack;
pub(crate) mod batch;
pub mod handle;
pub mod lite;
pub mod requests;
pub mod retries;
pub mod take;
mod wait;
