//! Renews receipts in time, and releases those whose clients are gone. This is the driver of
//! [`crate::receipts`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use backend::Reason;
use backend::handle::Handle;
use futures_util::{StreamExt as _, stream};
use protocol::grpc::Code;
use remoting::clock;
use remoting::process::Shutdown;
use tokio::task::JoinHandle;
use tracing::debug;

use crate::clients::ABSENT_MAX;
use crate::gateway::{AT_ONCE_MAX, Gateway, RETURN_MS, Return};
use crate::grpc::status::Failure;
use crate::members;
use crate::receipts::Renewal;

/// How long a stopping proxy may take to release the messages whose newest handles only it knows.
const RETURN_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a receive call waits for the verification of its client's receipts.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// Renews receipts and expires clients periodically, until `served` says that the last call has
/// ended.
pub async fn run(gateway: Arc<Gateway>, served: Shutdown) {
    let mut period = tokio::time::interval(gateway.config.renew_period);
    let mut renewing: HashMap<String, JoinHandle<()>> = HashMap::new();

    while served.run_until_cancelled(period.tick()).await.is_some() {
        gateway.stats.sample(clock::instant());
        expire(&gateway);

        renewing.retain(|_, task| !task.is_finished());
        // Each broker has its own task, so one that does not respond delays only its own receipts.
        let due = gateway.receipts.lock().due(
            gateway.running_ms(),
            gateway.config.renew_max_ms,
            |broker| renewing.contains_key(broker),
        );
        for (broker, renewals) in due {
            renewing.insert(broker, tokio::spawn(renew_all(gateway.clone(), renewals)));
        }
    }

    for task in renewing.into_values() {
        task.abort();
    }
    let left = gateway.receipts.lock().end();
    let count = left.len();
    if tokio::time::timeout(RETURN_TIMEOUT, gateway.give_back(left, Return::Lost)).await.is_err() {
        debug!(count, "timed out while releasing unacknowledged messages");
    }
}

/// Forgets clients that are silent.
fn expire(gateway: &Arc<Gateway>) {
    for client in gateway.clients.expire(gateway.config.client_silent_max, clock::instant()) {
        debug!(client, "a client timed out");
        if gateway.receipts.lock().any_of(&client).is_some() {
            tokio::spawn(release_when_gone(gateway.clone(), client));
        }
    }
}

/// Releases the messages of a client that is silent here, unless a load balancer sends its calls to
/// other proxies.
async fn release_when_gone(gateway: Arc<Gateway>, client: String) {
    // Until then, the brokers may still have this proxy's own report of the client.
    tokio::time::sleep(3 * members::REPORT_DELAY).await;
    let timeout = gateway.config.client_silent_max.min(ABSENT_MAX);
    let mut listed_at = None;

    loop {
        let Some(receipt) = gateway.receipts.lock().any_of(&client) else { return };
        let Ok(Handle { broker, .. }) = Handle::parse(&receipt.newest) else { break };
        if members::is_listed(&gateway, broker, &receipt.group, &client).await {
            listed_at = Some(clock::instant());
        }

        if gateway.clients.knows(&client) {
            return;
        }
        if listed_at.is_none_or(|listed_at| listed_at.elapsed() >= timeout) {
            break;
        }
        tokio::time::sleep(gateway.config.renew_period).await;
    }

    let left = gateway.receipts.lock().leave(&client);
    gateway.give_back(left, Return::Lost).await;
}

/// Drops the receipts of a client that the brokers no longer accept.
pub(crate) async fn verify(gateway: &Arc<Gateway>, client: &str) {
    let renewals = gateway.receipts.lock().verifications(client, gateway.running_ms());
    // A renewal that has begun must end, even if the caller stops waiting.
    let renewing = tokio::spawn(renew_all(gateway.clone(), renewals));
    let _ = tokio::time::timeout(VERIFY_TIMEOUT, renewing).await;
}

async fn renew_all(gateway: Arc<Gateway>, renewals: Vec<Renewal>) {
    let each = |renewal| renew(&gateway, renewal);
    stream::iter(renewals).for_each_concurrent(AT_ONCE_MAX, each).await;
}

async fn renew(gateway: &Gateway, renewal: Renewal) {
    let asked_ms = gateway.running_ms();
    let invisible_ms = gateway.config.invisible_default_ms;
    if !gateway.receipts.lock().begin(&renewal, asked_ms) {
        return;
    }

    let group = &renewal.group;
    let topic = &renewal.topic;
    let outcome = match Handle::parse(&renewal.newest) {
        // The time is short, because a message returns only after it if this proxy is killed.
        Ok(handle) => {
            gateway
                .change_invisible_time(group, topic, &handle, invisible_ms, Reason::Renewal)
                .await
        }
        Err(error) => Err(Failure::new(Code::InvalidReceiptHandle, error.to_string())),
    };

    match outcome {
        Ok(newest) => {
            let visible_ms = asked_ms.saturating_add(invisible_ms);
            let held = gateway.receipts.lock().renewed(&renewal, newest.clone(), visible_ms);
            if !held && let Ok(handle) = Handle::parse(&newest) {
                // The message was given back in the meantime, and this renewal may have undone
                // that. The handle is kept, so that the other request still decides whether the
                // delivery counts.
                let undone = gateway.change_invisible_time(
                    group,
                    topic,
                    &handle,
                    RETURN_MS,
                    Reason::Renewal,
                );
                if let Err(failure) = undone.await {
                    debug!(group, topic, %failure, "cannot undo the renewal of a message that was given back");
                }
            }
        }
        Err(failure) => {
            debug!(group, topic, %failure, "cannot renew a receipt handle");
            let is_final = failure.code == Code::InvalidReceiptHandle;
            gateway.receipts.lock().failed(&renewal, is_final, gateway.running_ms());
        }
    }

    gateway.renewed.notify_waiters();
}
