//! The checksums of the newest parts of the log, so that a master computes them once for all
//! followers.

use std::collections::VecDeque;
use std::ops::Range;

use crc32fast::Hasher;
use parking_lot::Mutex;

/// A follower that is further behind than this number of frames computes its own checksums.
const PARTS_MAX: usize = 32;

/// Ranges of the log in ascending order, each with its checksum.
#[derive(Debug, Default)]
pub(super) struct Checksums(Mutex<VecDeque<(Range<u64>, Hasher)>>);

impl Checksums {
    /// The CRC32 of `bytes`, which the log has at `position`.
    pub(super) fn of(&self, position: u64, bytes: &[u8]) -> u32 {
        let end = position + bytes.len() as u64;
        let slice =
            |from: u64, to: u64| &bytes[(from - position) as usize..(to - position) as usize];
        let known: Vec<_> = {
            // The new part is computed under the lock, because all followers need it at the same
            // moment.
            let mut parts = self.0.lock();
            let new = parts.back().map_or(position, |(last, _)| last.end.max(position));
            if new < end {
                let mut checksum = Hasher::new();
                checksum.update(slice(new, end));
                if parts.len() == PARTS_MAX {
                    parts.pop_front();
                }
                parts.push_back((new..end, checksum));
            }
            parts.iter().filter(|(it, _)| position <= it.start && it.end <= end).cloned().collect()
        };
        let mut whole = Hasher::new();
        let mut at = position;
        for (part, checksum) in known {
            whole.update(slice(at, part.start));
            whole.combine(&checksum);
            at = part.end;
        }
        whole.update(slice(at, end));
        whole.finalize()
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn followers_get_correct_checksums_wherever_their_frames_end() {
        let mut random = rand::rngs::StdRng::seed_from_u64(1);
        let log: Vec<u8> = (0..20_000).map(|_| random.random()).collect();
        let checksums = Checksums::default();
        let mut followers = [0; 3];
        for _ in 0..1000 {
            let from = &mut followers[random.random_range(0..3)];
            let frame = &log[*from..][..random.random_range(1..20)];
            assert_eq!(checksums.of(*from as u64, frame), crc32fast::hash(frame));
            *from += frame.len();
        }
        assert_eq!(checksums.0.lock().len(), PARTS_MAX);
    }
}
