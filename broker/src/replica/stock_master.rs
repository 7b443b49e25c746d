//! Copies topics, groups and offsets from a stock master, as stock slaves do.

use std::time::Duration;

use anyhow::{Context as _, Result};
use machine::atomic_file::write_atomically;
use protocol::body::KVTable;
use protocol::json;
use protocol::request::RequestCode as Code;
use remoting::pool::Failed;
use tracing::{info, warn};

use crate::broker::Broker;
use crate::state::files::{DELAYS, GROUPS, MODES, OFFSETS, TOPICS};

/// The tables a stock broker tells, and the files it keeps them in: what it tells is what it writes.
const TABLES: [(Code, &str); 6] = [
    (Code::GetAllTopicConfig, TOPICS),
    (Code::GetAllSubscriptionGroupConfig, GROUPS),
    (Code::GetAllConsumerOffset, OFFSETS),
    (Code::GetAllDelayOffset, DELAYS),
    (Code::GetAllMessageRequestMode, MODES),
    // Without it all messages with a time of their own would be delivered once more.
    (Code::GetTimerCheckPoint, "timercheck"),
];
/// Those that brokers of 4.x do not have.
const OPTIONAL: [Code; 2] = [Code::GetAllMessageRequestMode, Code::GetTimerCheckPoint];
const TIMEOUT: Duration = Duration::from_secs(3);
/// How often they are copied. Offsets that are older than that are consumed again after a switch.
const PERIOD: Duration = Duration::from_secs(1);

/// Where a master's log begins.
pub(super) async fn log_begin(broker: &Broker, master: &str) -> Result<u64> {
    let reply =
        broker.pool.ask_plain(master, Code::GetBrokerRuntimeInfo, Vec::new(), TIMEOUT).await?;
    let figures: KVTable = json::read(&reply.body)?;
    let begin =
        figures.table.get("commitLogMinOffset").context("it does not say where its log begins")?;
    Ok(begin.parse::<i64>()?.max(0).cast_unsigned())
}

/// Copies the tables again and again.
pub(super) async fn copy_tables(broker: &Broker, master: &str) -> std::convert::Infallible {
    let mut told = None;
    loop {
        let copied = copy_once(broker, master).await.map_err(|error| format!("{error:#}"));
        if told.as_ref() != Some(&copied) {
            match &copied {
                Ok(()) => {
                    info!(master, "topics, groups and offsets are copied from a stock master")
                }
                Err(error) => warn!(master, error, "cannot copy topics, groups and offsets"),
            }
            told = Some(copied);
        }
        tokio::time::sleep(PERIOD).await;
    }
}

async fn copy_once(broker: &Broker, master: &str) -> Result<()> {
    let root = broker.config.load().store_root.clone();
    for (code, name) in TABLES {
        let reply = match broker.pool.ask_plain(master, code, Vec::new(), TIMEOUT).await {
            Ok(reply) => reply,
            Err(Failed::Refused { .. }) if OPTIONAL.contains(&code) => continue,
            Err(error) => return Err(error).with_context(|| format!("{name} of {master}")),
        };
        if !reply.body.is_empty() {
            write_atomically(&root.join("config").join(name), &reply.body)?;
        }
    }
    broker.state.take_copied_files(&root);
    Ok(())
}
