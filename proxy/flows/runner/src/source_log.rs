//! Watches how much of a database's log each flow needs. A paused flow has no tasks, but needs the most.

use std::sync::Arc;
use std::time::Duration;

use connector::{Database, LogUse};
use flow::api::FlowSourceLog;

use crate::checkpoint::Work;
use crate::copies;
use crate::outside::{self, CALL_TIMEOUT};
use crate::shared::Instance;
use crate::store::Task;
use crate::topology::Topology;

pub(crate) const PERIOD: Duration = Duration::from_secs(15);
/// A log is a risk if a flow holds this much of it. The limit for a flow that does not read is lower.
const HELD_BYTES_MAX: u64 = 1 << 30;
const PAUSED_BYTES_MAX: u64 = 64 << 20;
const SECONDS_LEFT_MIN: u64 = 6 * 3600;

/// The committed position of a flow that reads a database.
pub(crate) async fn position(instance: &Arc<Instance>) -> worker::Result<Option<String>> {
    let specs = Topology::discover(instance).await.tasks(&instance.flow);
    let Some(spec) = specs.into_iter().find(|spec| spec.partition.is_some()) else {
        return Ok(None);
    };
    let Work { partition, position_resets, .. } =
        Task::new(instance, spec).stored().await?.unwrap_or_default().work;
    let current = partition.filter(|_| position_resets == instance.flow.identity.position_resets);
    Ok(current.map(|it| it.position).filter(|it| !it.is_empty()))
}

/// Asks the database, and keeps the answer for the flow's status and metrics.
pub(crate) async fn refresh(instance: &Arc<Instance>) -> Option<FlowSourceLog> {
    let database = copies::database(instance).ok().filter(|_| instance.flow.follows.is_none());
    let found = match database {
        Some(database) => {
            outside::limited(CALL_TIMEOUT, Box::pin(ask(instance, database))).await.ok().flatten()
        }
        None => None,
    };
    let log = found.map(|it| judged(it, instance.flow.paused));
    instance.meter.source_log.lock().clone_from(&log);
    log
}

async fn ask(instance: &Arc<Instance>, database: &dyn Database) -> Option<LogUse> {
    database.log_use(&position(instance).await.ok()??).await.ok()?
}

fn judged(log: LogUse, is_paused: bool) -> FlowSourceLog {
    let LogUse { bytes, is_held, bytes_left, seconds_left } = log;
    let mebibytes = bytes.div_ceil(1 << 20);
    let warning = match (bytes_left, seconds_left) {
        (Some(left), _) if left < bytes => Some(format!(
            "needs {mebibytes} MiB of the database's log, and loses changes when {} MiB more are written",
            left >> 20
        )),
        // The newest file expires too if the period is short, but a flow that keeps up has left it by then.
        (_, Some(left)) if left < SECONDS_LEFT_MIN && (is_paused || bytes > PAUSED_BYTES_MAX) => {
            Some(format!(
                "needs {mebibytes} MiB of the database's log, which can expire in {} minutes",
                left / 60
            ))
        }
        _ if is_held && bytes > if is_paused { PAUSED_BYTES_MAX } else { HELD_BYTES_MAX } => Some(
            format!("makes the database keep {mebibytes} MiB of its log, which can fill its disk"),
        ),
        _ => None,
    };
    FlowSourceLog { bytes, held: is_held, bytes_left, seconds_left, warning }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_a_risk_if_it_is_large_or_about_to_be_deleted() {
        let held =
            |mebibytes: u64| LogUse { bytes: mebibytes << 20, is_held: true, ..LogUse::default() };
        let expiring =
            |seconds| LogUse { bytes: 9, seconds_left: Some(seconds), ..LogUse::default() };
        for (log, is_paused, warning) in [
            (held(123), false, None),
            (held(123), true, Some("keep 123 MiB")),
            (held(2000), false, Some("keep 2000 MiB")),
            (LogUse { bytes_left: Some(5 << 20), ..held(6) }, false, Some("5 MiB more")),
            (expiring(600), false, None),
            (expiring(600), true, Some("in 10 minutes")),
            (expiring(86_400), true, None),
        ] {
            let found = judged(log, is_paused).warning;
            assert_eq!(found.is_some(), warning.is_some(), "{log:?}");
            assert!(found.unwrap_or_default().contains(warning.unwrap_or_default()), "{log:?}");
        }
    }
}
