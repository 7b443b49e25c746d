//! The history of a master: samples of its traffic and lag, and administrative changes, stored in its log.
//!
//! A master writes only after something has changed. Each sample says since when the master had been idle, so a reader
//! can tell an idle period from an outage.

mod observe;
mod plot;
pub mod requests;
#[cfg(test)]
mod tests;
mod topic;

use std::sync::Arc;
use std::time::Duration;

use broker_core::broker::Broker;
use broker_state::history::sample::Rows;
use protocol::body::history::{ChangeRecord, SAMPLE_MS};
use remoting::clock;
use store::Epochs;
use tracing::{debug, error};

use observe::Observer;

/// A master that stops after this much idle time records that it was running until then.
const CLOSING_IDLE_MS: i64 = 300_000;

/// Takes a sample at each multiple of [`SAMPLE_MS`], until the role of this master ends.
pub async fn run(broker: Arc<Broker>) {
    let mut observer = Observer::new(&broker);
    let is_elected = broker.leader.get().is_some_and(|leader| leader.is_of_an_epoch());
    note_start(&broker, is_elected);
    let mut is_last = false;
    while !is_last {
        let now_ms = clock::now_ms();
        let due_ms = now_ms - now_ms.rem_euclid(SAMPLE_MS) + SAMPLE_MS;
        // A timer can fire slightly before the wall clock has reached the time.
        let pause = Duration::from_millis((due_ms - now_ms + 20).cast_unsigned());
        is_last = broker.shutdown.run_until_cancelled(tokio::time::sleep(pause)).await.is_none();
        // A broker that restarts in a loop must not fill its log, and an elected master may already have a successor.
        if broker.running().as_millis() < SAMPLE_MS as u128 || is_last && is_elected {
            continue;
        }
        let now_ms = clock::now_ms();
        let end_ms = if is_last { now_ms } else { now_ms - now_ms.rem_euclid(SAMPLE_MS) };
        let for_step = broker.clone();
        let stepping = tokio::task::spawn_blocking(move || {
            // Both write at the same moment, so that an idle period has no further write.
            broker_core::discovery::step(&for_step, now_ms, is_last, can_write(&for_step));
            step(&for_step, &mut observer, end_ms, is_last);
            observer
        });
        observer = stepping.await.unwrap_or_else(|defect| {
            error!(%defect, "the task that records the history has panicked");
            Observer::new(&broker)
        });
    }
}

fn step(broker: &Broker, observer: &mut Observer, end_ms: i64, is_last: bool) {
    let history = &broker.history;
    let mut rows = observe::counts(broker);
    history.take_proxy_counts(&mut rows);
    history
        .presence
        .take_losses(clock::instant())
        .into_iter()
        .for_each(|it| history.changes.add(it));
    let is_enabled = broker.config.load().history;
    if is_enabled {
        observer.add_lags(broker, &mut rows);
    } else {
        history.changes.take();
    }
    let mut recorder = history.recorder.lock();
    if !is_enabled || !can_write(broker) {
        return recorder.skip(end_ms, &rows);
    }
    let closes = is_last && end_ms - recorder.tail().idle_since_ms >= CLOSING_IDLE_MS;
    let records = recorder.record(end_ms, rows, observe::disk_permille(broker), closes);
    let mut changes = history.changes.take();
    let is_due = |start: &mut ChangeRecord| {
        start.operation == ChangeRecord::ELECTION || records.sample.is_some() || !changes.is_empty()
    };
    let start = history.start.lock().take_if(is_due);
    changes.splice(0..0, start);
    match topic::append(broker, &records, changes) {
        Ok(Some(appended)) => observer.ignore_write(appended),
        Ok(None) => {}
        Err(refusal) => {
            debug!(reason = %refusal.remark, "cannot write the history, which will have a gap");
            recorder.skip(end_ms, &Rows::new());
        }
    }
}

/// The history does not use the space that is reserved for a full disk, and is not written while sends are refused.
fn can_write(broker: &Broker) -> bool {
    broker.store.own_room() == u64::MAX
        && broker.leader.get().is_none_or(|leader| leader.is_ready() && leader.lacks().is_none())
}

/// Notes that this broker has become the master.
fn note_start(broker: &Broker, is_elected: bool) {
    let mut object = format!("address={}", broker.config.load().address());
    let epochs = is_elected.then(|| Epochs::read(broker.store.root()).ok()).flatten();
    if let Some(epoch) = epochs.and_then(|epochs| epochs.last()) {
        object += &format!(" epoch={}", epoch.number);
    }
    let operation = if is_elected { ChangeRecord::ELECTION } else { ChangeRecord::START };
    *broker.history.start.lock() = Some(ChangeRecord {
        time_ms: broker.started_ms,
        operation: operation.to_owned(),
        object,
        outcome: ChangeRecord::DONE.to_owned(),
        ..ChangeRecord::default()
    });
}
