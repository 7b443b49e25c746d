//! Message ids in the format of 5.x clients: 34 digits, unique without coordination.

use std::sync::atomic::{AtomicU32, Ordering};

/// 2021-01-01T00:00:00Z, from which the seconds of an id count.
const EPOCH_SECONDS: i64 = 1_609_459_200;
const VERSION: u8 = 1;

/// Makes ids. An id has a version, six random bytes for the host, two bytes of the process id, the
/// time in seconds, and a sequence number.
#[derive(Debug)]
pub(crate) struct Ids {
    prefix: [u8; 9],
    sequence: AtomicU32,
}

impl Ids {
    pub(crate) fn new(host: [u8; 6], process: u32) -> Self {
        let mut prefix = [0; 9];
        prefix[0] = VERSION;
        prefix[1..7].copy_from_slice(&host);
        prefix[7..9].copy_from_slice(&process.to_be_bytes()[2..]);
        Self { prefix, sequence: AtomicU32::new(0) }
    }

    /// The sequence number wraps after 2^32 ids, which takes longer than a second.
    pub(crate) fn next(&self, now_ms: i64) -> String {
        let mut bytes = [0; 17];
        bytes[..9].copy_from_slice(&self.prefix);
        let seconds = (now_ms / 1000 - EPOCH_SECONDS) as u32;
        bytes[9..13].copy_from_slice(&seconds.to_be_bytes());
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        bytes[13..].copy_from_slice(&sequence.to_be_bytes());
        const_hex::encode_upper(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_have_the_form_all_clients_know() {
        let ids = Ids::new([1, 2, 3, 4, 5, 6], 0x1234_abcd);
        let at = |second| (EPOCH_SECONDS + second) * 1000;
        assert_eq!(ids.next(at(10)), "01010203040506ABCD0000000A00000000");
        assert_eq!(ids.next(at(10)), "01010203040506ABCD0000000A00000001");
        ids.sequence.store(0, Ordering::Relaxed);
        assert_eq!(ids.next(at(11)), "01010203040506ABCD0000000B00000000");
    }
}
