//! The clocks of the source's brokers. The silence of a queue is measured from a store time, so it
//! needs the same clock.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::Backend;
use protocol::body::{KVTable, broker_time_ms};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::request::RequestCode;
use remoting::clock;
use tokio::sync::Mutex;

/// How long a reading is used.
const READING_PERIOD: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(1);
/// A reading has whole seconds, so the local clock is used if it is this close.
const TOLERANCE_MS: i64 = 1500;

/// The last answer of a broker to the question for its time.
#[derive(Debug, Clone, Copy)]
struct Reading {
    at: Instant,
    /// `None` if the broker has not told its time.
    time_ms: Option<i64>,
}

/// Each broker has its own lock, so that a slow broker delays only the tasks that read from it.
#[derive(Debug, Default)]
pub(crate) struct Clocks(parking_lot::Mutex<HashMap<String, Arc<Mutex<Option<Reading>>>>>);

impl Clocks {
    /// The current time of a broker.
    pub(crate) async fn now_ms(&self, backend: &Backend, broker: &str) -> i64 {
        if matches!(backend, Backend::Local(_)) {
            return clock::now_ms();
        }

        let slot = self.0.lock().entry(broker.to_owned()).or_default().clone();
        let mut reading = slot.lock().await;
        let Reading { at, time_ms } =
            match reading.filter(|known| known.at.elapsed() <= READING_PERIOD) {
                Some(known) => known,
                None => {
                    let time_ms = read(backend, broker).await;
                    *reading.insert(Reading { at: clock::instant(), time_ms })
                }
            };

        let local_ms = clock::now_ms();
        let broker_ms = time_ms.map(|time_ms| time_ms + at.elapsed().as_millis() as i64);
        broker_ms
            .filter(|broker_ms| (broker_ms - local_ms).abs() > TOLERANCE_MS)
            .unwrap_or(local_ms)
    }
}

async fn read(backend: &Backend, broker: &str) -> Option<i64> {
    let command = Command::request(RequestCode::GetBrokerRuntimeInfo.to_wire(), &Empty {});
    let reply = tokio::time::timeout(TIMEOUT, backend.command(broker, command)).await.ok()?.ok()?;
    let KVTable { table } = protocol::json::read(&reply.body).ok()?;
    broker_time_ms(&table)
}
