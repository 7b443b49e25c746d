//! Reports the groups of this node's consumers to all masters. A consumer fetches at other nodes too,
//! and its group's quota must apply there.

use std::time::Duration;

use backend::Failed;
use coordinator::Call;
use futures_util::future::join_all;
use protocol::frame::Command;
use protocol::level::Feature;
use tokio::time::{sleep, timeout};

use crate::groups::client::command;
use crate::server::Server;

/// An unchanged report is repeated after this time, so that it does not expire and new masters get it.
const REPEAT: Duration = Duration::from_secs(3);
/// Changes within this time after a report are reported together.
const PAUSE: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(1);

/// Never returns.
pub(crate) async fn run(server: &Server) {
    let node = rand::random::<u64>();
    let mut has_consumers = false;
    loop {
        if has_consumers {
            let _ = timeout(REPEAT, server.clients.changed.notified()).await;
        } else {
            server.clients.changed.notified().await;
        }

        let groups = server.clients.groups();
        has_consumers = !groups.is_empty();
        let report = command(&Call::Consumers { node, groups });

        // The next report repairs a failure, and a master forgets an outdated one by itself.
        let brokers = server.backend.own_brokers().await.unwrap_or_default();
        let mut calls = Vec::new();
        for broker in &brokers {
            if server.outages.check(broker).is_ok() {
                calls.push(timeout(TIMEOUT, send(server, broker, report.clone())));
            }
        }
        join_all(calls).await;
        sleep(PAUSE).await;
    }
}

async fn send(server: &Server, broker: &str, report: Command<'static>) -> Result<(), Failed> {
    if server.levels.allows(broker, Feature::KafkaConsumerReports).await? {
        Box::pin(server.backend.command(broker, report)).await?;
    }
    Ok(())
}
