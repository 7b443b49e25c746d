//! Measures the replication rate from a master to a follower. Pure: the caller passes the time.

/// What has passed over a connection lately.
#[derive(Clone, Copy, Debug, Default)]
pub struct Transfer {
    /// When the follower last said what it has; 0 if it never did.
    pub last_ms: i64,
    position: Option<u64>,
    /// In the second before that of `last_ms`, and in that one.
    bytes: [u64; 2],
}

impl Transfer {
    pub fn reached(&mut self, position: u64, now_ms: i64) {
        self.bytes = self.bytes_at(now_ms);
        self.bytes[1] += self.position.map_or(0, |before| position.saturating_sub(before));
        (self.position, self.last_ms) = (Some(position), now_ms);
    }

    /// Of the last whole second.
    pub fn bytes_per_second(&self, now_ms: i64) -> u64 {
        self.bytes_at(now_ms)[0]
    }

    fn bytes_at(&self, now_ms: i64) -> [u64; 2] {
        match now_ms / 1000 - self.last_ms / 1000 {
            0 => self.bytes,
            1 => [self.bytes[1], 0],
            _ => [0, 0],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_speed_is_that_of_the_last_whole_second() {
        let mut transfer = Transfer::default();
        for (position, now_ms) in [(500, 7000), (530, 7500), (600, 7999), (605, 8000)] {
            transfer.reached(position, now_ms);
        }
        assert_eq!(
            [8500, 9500, 10_500].map(|now_ms| transfer.bytes_per_second(now_ms)),
            [100, 5, 0]
        );
    }
}
