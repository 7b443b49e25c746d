//! The clocks of the source's brokers. The silence of a queue is measured from a store time, so it needs the same clock.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use backend::Backend;
use protocol::body::KVTable;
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

/// By broker, the moment of the last reading, and its time unless the broker has not told it.
#[derive(Debug, Default)]
pub(crate) struct Clocks(Mutex<HashMap<String, (Instant, Option<i64>)>>);

impl Clocks {
    /// The current time of a broker.
    pub(crate) async fn now_ms(&self, backend: &Backend, broker: &str) -> i64 {
        if matches!(backend, Backend::Local(_)) {
            return clock::now_ms();
        }
        let mut readings = self.0.lock().await;
        if readings.get(broker).is_none_or(|(at, _)| at.elapsed() > READING_PERIOD) {
            let time_ms = read(backend, broker).await;
            readings.insert(broker.to_owned(), (clock::instant(), time_ms));
        }
        let ((at, time_ms), local_ms) = (readings[broker], clock::now_ms());
        let broker_ms = time_ms.map(|time_ms| time_ms + at.elapsed().as_millis() as i64);
        broker_ms.filter(|it| (it - local_ms).abs() > TOLERANCE_MS).unwrap_or(local_ms)
    }
}

/// A broker's time is its start time plus its uptime, which has the form `[ 1 days, 2 hours, 3 minutes, 4 seconds ]`.
async fn read(backend: &Backend, broker: &str) -> Option<i64> {
    let command = Command::request(RequestCode::GetBrokerRuntimeInfo.to_wire(), &Empty {});
    let reply = tokio::time::timeout(TIMEOUT, backend.command(broker, command)).await.ok()?.ok()?;
    let KVTable { table } = protocol::json::read(&reply.body).ok()?;
    let numbers = table.get("runtime")?.split(' ').filter_map(|word| word.parse::<i32>().ok());
    let [days, hours, minutes, seconds] = numbers.map(i64::from).collect::<Vec<_>>()[..] else {
        return None;
    };
    let uptime_ms = (((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1000;
    table.get("bootTimestamp")?.parse::<i64>().ok()?.checked_add(uptime_ms)
}
