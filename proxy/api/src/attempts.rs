//! Delays sign-ins from an address after failed attempts.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};

/// The failures for one user from one address that cause no delay.
const FREE_FOR_USER: u32 = 5;
/// The same for all users together. It is higher, because all users behind a reverse proxy share an address.
const FREE_FOR_ADDRESS: u32 = 30;
const DELAY_MS_MAX: i64 = 60_000;
/// Limit (Sign-in): Time for which a proxy remembers a failed sign-in.
const MEMORY_MS: i64 = 15 * 60_000;
/// Limit (Sign-in): Addresses and users whose failed sign-ins a proxy remembers.
const ENTRIES_MAX: usize = 10_000;

/// An address, with a user or for all users.
type Source = (IpAddr, Option<String>);

#[derive(Debug, Default)]
pub(crate) struct Attempts {
    failures: HashMap<Source, Failures>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Failures {
    count: u32,
    last_ms: i64,
}

impl Attempts {
    /// Counts an attempt as a failure before it is checked, so that parallel attempts gain nothing. If the attempt
    /// must wait, this returns the remaining milliseconds instead.
    pub(crate) fn begin(&mut self, address: IpAddr, user: &str, now_ms: i64) -> Result<(), i64> {
        let is_recent = |failures: &Failures| now_ms - failures.last_ms < MEMORY_MS;
        let sources = sources(address, user).map(|(source, free)| {
            let failures =
                self.failures.get(&source).copied().filter(is_recent).unwrap_or_default();
            (source, failures, free)
        });
        let wait_ms = |(_, failures, free): &(Source, Failures, u32)| {
            let delay_ms =
                (1000_i64 << failures.count.checked_sub(*free)?.min(6)).min(DELAY_MS_MAX);
            Some((failures.last_ms + delay_ms - now_ms).min(delay_ms))
                .filter(|wait_ms| *wait_ms > 0)
        };
        if let Some(wait_ms) = sources.iter().filter_map(wait_ms).max() {
            return Err(wait_ms);
        }
        if self.failures.len() >= ENTRIES_MAX {
            self.forget_older_half();
        }
        for (source, failures, _) in sources {
            self.failures.insert(source, Failures { count: failures.count + 1, last_ms: now_ms });
        }
        Ok(())
    }

    /// Withdraws an attempt that did not fail. A correct password also clears the earlier failures of its user.
    pub(crate) fn withdraw(&mut self, address: IpAddr, user: &str, was_correct: bool) {
        for (source, _) in sources(address, user) {
            if was_correct && source.1.is_some() {
                self.failures.remove(&source);
            } else if let Some(failures) = self.failures.get_mut(&source) {
                failures.count = failures.count.saturating_sub(1);
            }
        }
    }

    fn forget_older_half(&mut self) {
        let mut times: Vec<i64> = self.failures.values().map(|it| it.last_ms).collect();
        let (_, median_ms, _) = times.select_nth_unstable(self.failures.len() / 2);
        self.failures.retain(|_, failures| failures.last_ms > *median_ms);
    }
}

fn sources(address: IpAddr, user: &str) -> [(Source, u32); 2] {
    let address = match address.to_canonical() {
        // One IPv6 client usually has a whole /64 network.
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    };
    let user = user.chars().take(auth::NAME_BYTES_MAX).collect();
    [((address, Some(user)), FREE_FOR_USER), ((address, None), FREE_FOR_ADDRESS)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_for_one_user_and_address() {
        let mut attempts = Attempts::default();
        let here = IpAddr::from([10, 0, 0, 1]);
        let mut now_ms = 0;
        (0..FREE_FOR_USER).for_each(|_| attempts.begin(here, "ann", now_ms).unwrap());
        for delay_ms in [1000, 2000, 4000, 8000, 16_000, 32_000, 60_000, 60_000] {
            assert_eq!(attempts.begin(here, "ann", now_ms), Err(delay_ms));
            now_ms += delay_ms;
            attempts.begin(here, "ann", now_ms).unwrap();
        }
        attempts.begin(here, "bob", now_ms).unwrap();
        attempts.begin([10, 0, 0, 2].into(), "ann", now_ms).unwrap();
        attempts.withdraw(here, "ann", true);
        attempts.begin(here, "ann", now_ms).unwrap();
    }

    #[test]
    fn many_names_delay_their_address_and_memory_is_bounded() {
        let mut attempts = Attempts::default();
        let here = IpAddr::from([10, 0, 0, 1]);
        (0..FREE_FOR_ADDRESS).for_each(|at| attempts.begin(here, &at.to_string(), 0).unwrap());
        assert_eq!(attempts.begin(here, "new", 0), Err(1000));
        attempts.begin(here, "new", MEMORY_MS).unwrap();
        for at in 0..30_000_u32 {
            attempts.begin(at.to_be_bytes().into(), "ann", at.into()).unwrap();
        }
        assert!(attempts.failures.len() <= ENTRIES_MAX + 1);
    }
}
