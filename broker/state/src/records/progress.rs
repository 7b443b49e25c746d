//! How far this broker has come in its exchange of records with the other broker groups.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// How long the answer to a change waits for the other masters. A slow one gets the change later.
const SPREAD_WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Progress {
    is_catching_up: AtomicBool,
    caught_up: Notify,
    /// The generation of the records at the start of the last round; the maximum while there are no rounds.
    spread: watch::Sender<u64>,
    /// Starts the next round at once.
    pub urge: Notify,
    /// The groups that cannot take records, such as those of RocketMQ, with the time of their last refusal.
    pub outsiders: Mutex<BTreeMap<String, Instant>>,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            is_catching_up: AtomicBool::new(false),
            caught_up: Notify::new(),
            spread: watch::Sender::new(u64::MAX),
            urge: Notify::new(),
            outsiders: Mutex::default(),
        }
    }
}

impl Progress {
    /// Whether the users of this broker may be outdated, so that nobody is to be authenticated yet.
    #[inline]
    pub fn is_catching_up(&self) -> bool {
        self.is_catching_up.load(Ordering::Acquire)
    }

    pub fn set_catching_up(&self, is_catching_up: bool) {
        self.is_catching_up.store(is_catching_up, Ordering::Release);
        self.caught_up.notify_waiters();
    }

    pub async fn until_caught_up(&self) {
        loop {
            let notified = self.caught_up.notified();
            if !self.is_catching_up() {
                return;
            }
            notified.await;
        }
    }

    pub fn set_spread(&self, generation: u64) {
        self.spread.send_replace(generation);
    }

    /// Waits until the other masters were offered the records of this generation.
    pub async fn until_spread(&self, generation: u64) {
        let mut spread = self.spread.subscribe();
        if *spread.borrow() >= generation {
            return;
        }
        self.urge.notify_one();
        let _ =
            tokio::time::timeout(SPREAD_WAIT_MAX, spread.wait_for(|it| *it >= generation)).await;
    }
}
