//! A small client of Kafka's protocol. The official clients cannot run under the simulated clock.

pub(crate) mod connection;
pub(crate) mod member;
pub(crate) mod producer;
