//! The slaves that a master with fixed roles expects. Nameservers forget a stopped slave at once, so only its master can
//! report it. Pure: times are milliseconds since the master began.

use std::collections::BTreeMap;

const SLAVES_MAX: usize = 1024;

#[derive(Debug)]
struct Slave {
    address: String,
    absent_since_ms: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Attendance {
    slaves: BTreeMap<i64, Slave>,
}

impl Attendance {
    /// Expects the slaves at these addresses, none of which is connected yet.
    pub(crate) fn new(addresses: BTreeMap<i64, String>) -> Self {
        let absent = |(id, address)| (id, Slave { address, absent_since_ms: Some(0) });
        Self { slaves: addresses.into_iter().map(absent).collect() }
    }

    pub(crate) fn joined(&mut self, id: i64, address: &str) {
        if self.slaves.len() < SLAVES_MAX || self.slaves.contains_key(&id) {
            self.slaves.insert(id, Slave { address: address.to_owned(), absent_since_ms: None });
        }
    }

    pub(crate) fn left(&mut self, id: i64, now_ms: u64) {
        if let Some(slave) = self.slaves.get_mut(&id) {
            slave.absent_since_ms = Some(now_ms);
        }
    }

    /// Stops expecting the slaves that have been absent for `absent_max_ms`, and returns their ids.
    pub(crate) fn expire(&mut self, absent_max_ms: u64, now_ms: u64) -> Vec<i64> {
        let mut expired = Vec::new();
        self.slaves.retain(|id, slave| {
            let absent_ms = slave.absent_since_ms.map(|since_ms| now_ms.saturating_sub(since_ms));
            let is_expired = absent_ms.is_some_and(|ms| ms >= absent_max_ms);
            expired.extend(is_expired.then_some(*id));
            !is_expired
        });
        expired
    }

    /// The address for clients of each expected slave. It is empty if the slave has sent no valid one.
    pub(crate) fn addresses(&self) -> BTreeMap<i64, String> {
        self.slaves.iter().map(|(id, slave)| (*id, slave.address.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slave_is_expected_until_it_has_been_absent_for_the_whole_timeout() {
        let mut attendance = Attendance::new([(1, "a:1".to_owned()), (2, "b:2".to_owned())].into());
        attendance.joined(2, "b:2");
        attendance.joined(3, "c:3");
        attendance.left(3, 50);

        for (now_ms, expected) in [(99, vec![]), (100, vec![1]), (149, vec![]), (9000, vec![3])] {
            assert_eq!(attendance.expire(100, now_ms), expected, "{now_ms}");
        }
        assert_eq!(attendance.addresses(), [(2, "b:2".to_owned())].into());
    }
}
