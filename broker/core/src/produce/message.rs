//! The parts of a stored message that sends, group appends and replies build in the same way.

use std::net::SocketAddr;

use broker_state::config::Config;
use protocol::header::send::Send;
use protocol::properties::{self, name as property};
use store::NewMessage;

use crate::broker::Broker;

/// The properties that the broker adds to every message, and the settings from which they were
/// made.
#[derive(Debug)]
pub(super) struct Suffix {
    pub(super) text: Vec<u8>,
    pub(super) region: String,
    pub(super) trace_on: bool,
}

impl Suffix {
    pub(super) fn new(config: &Config) -> Self {
        let trace = if config.trace_on { "true" } else { "false" };
        let text = properties::encode([
            (property::MSG_REGION, config.region.as_str()),
            (property::TRACE_SWITCH, trace),
            (property::CLUSTER, config.cluster.as_str()),
        ]);
        Self { text, region: config.region.clone(), trace_on: config.trace_on }
    }
}

/// A message as it was sent, without its properties and its number of retries.
pub(super) fn blank_message<'a>(
    broker: &Broker,
    born_host: SocketAddr,
    send: &Send<'_>,
    body: &'a [u8],
) -> NewMessage<'a> {
    NewMessage {
        flag: send.flag,
        sys_flag: send.sys_flag,
        born_timestamp: send.born_timestamp,
        born_host,
        store_host: broker.store_host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        properties: &[],
    }
}
