//! Saves the timer index regularly, so that a start need not rebuild it.

use std::sync::Arc;
use std::time::Duration;

use remoting::blocking::spawn_blocking;
use remoting::clock;
use tracing::{error, warn};

use crate::broker::Broker;

/// The interval between checks for expired log files that delayed messages still hold.
const PERIOD: Duration = Duration::from_secs(1);
/// The number of periods between saves of an index that has changed.
const SAVE_AFTER: u32 = 5;

/// Saves the index periodically. Also wakes the delivery task when retention needs a log file that
/// delayed messages hold.
pub async fn run(broker: Arc<Broker>) {
    let mut periods = 0u32;
    loop {
        tokio::select! {
            () = clock::tick(PERIOD) => {}
            () = broker.shutdown.cancelled() => return,
        }
        let holds = [&broker.timers.hold, &broker.timers.released_hold];
        if holds.into_iter().any(|hold| broker.store.is_wanted(hold)) {
            broker.timers.arrived();
        }
        periods = periods.wrapping_add(1);
        if !periods.is_multiple_of(SAVE_AFTER)
            || !broker.timers.pending.try_lock().is_some_and(|pending| pending.unsaved)
        {
            continue;
        }
        let for_step = broker.clone();
        let saved = spawn_blocking(move || {
            for_step.timers.save(&for_step.store, &for_step.state.timers, false)
        });
        match saved.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                warn!(%error, "cannot save the timer index; the next start rebuilds it from the log")
            }
            Err(defect) => error!(%defect, "the task that saves the timer index has panicked"),
        }
    }
}
