//! The rates of users at one proxy, for a proxy whose brokers cannot apply them.

use std::time::Duration;

use auth::quota::{Metered, Sender};
use parking_lot::Mutex;

use super::meters::{Meters, Rate, Spent};

#[derive(Debug, Default)]
pub struct UserRates(Mutex<Meters>);

impl UserRates {
    /// Counts the messages and bytes of a send, unless it comes too soon.
    pub fn take(&self, sender: &Sender, counts: [u64; 2], now: Duration) -> Result<(), Spent> {
        let Sender { user, messages_max, bytes_max, .. } = sender;
        let rate =
            Rate { of: Metered::User, name: user, messages: *messages_max, bytes: *bytes_max };
        if rate.is_limited() {
            let mut meters = self.0.lock();
            meters.check(rate, now)?;
            meters.take(rate, counts, now);
        }
        Ok(())
    }
}
