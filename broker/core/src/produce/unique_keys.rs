//! Makes the `UNIQ_KEY` properties for a group of messages, without a lock or an allocation for
//! each.

use protocol::id;
use protocol::properties::{self, name};

use crate::broker::Broker;

/// The ids of a block have the same time. It is small, so that the counter cannot wrap within a
/// millisecond.
const BLOCK_IDS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct UniqueKeys {
    block_ids: u16,
    /// The unused ids of the current block.
    left: u16,
    property: Vec<u8>,
}

impl UniqueKeys {
    pub(super) fn new(messages: usize) -> Self {
        Self { block_ids: messages.clamp(1, BLOCK_IDS_MAX) as u16, ..Self::default() }
    }

    /// The encoded property with a new id.
    pub(super) fn next(&mut self, broker: &Broker) -> &[u8] {
        if self.left == 0 {
            self.left = self.block_ids;
            let first = broker.reserve_ids(self.left);
            self.property.clear();
            self.property.reserve(name::UNIQ_KEY.len() + first.len() + 2);
            properties::append(&mut self.property, name::UNIQ_KEY, first.as_bytes());
        } else {
            let value_end = self.property.len() - 1;
            id::advance_counter(&mut self.property[..value_end]);
        }
        self.left -= 1;
        &self.property
    }
}
