//! Delays the shutdown of a broker while its controllers elect their leader.
//!
//! Only the leading controller can take a broker out of the in-sync set, or elect its successor. A
//! broker that left during an election would stop its group's writes until the election ends. This
//! is common when controllers and brokers are upgraded at the same time.

use std::sync::Arc;
use std::time::Duration;

use broker_core::broker::Broker;
use futures_util::future::join_all;
use protocol::header::controller::GetMetaDataReply;
use protocol::request::RequestCode;
use remoting::clock;
use remoting::process::Shutdown;
use tracing::info;

use crate::process::current::CurrentBroker;

/// An election usually takes three seconds. Controllers without a majority never finish it.
const ELECTION_MAX: Duration = Duration::from_secs(6);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_PERIOD: Duration = Duration::from_millis(100);
/// Long enough for a heartbeat, by which the broker finds the new leader.
const DISCOVERY: Duration = Duration::from_secs(1);

/// Returns a signal that follows `told` as soon as the controllers have a leader.
/// Cancelling that signal, as a master with a failed disk does, also cancels `told`.
pub(super) fn after_election(told: Shutdown, current: Arc<CurrentBroker>) -> Shutdown {
    let leaves = Shutdown::new();
    let signal = leaves.clone();
    tokio::spawn(async move {
        let may_leave = async {
            told.cancelled().await;
            if let Some(broker) = current.broker() {
                await_leader(&broker).await;
            }
        };
        leaves.run_until_cancelled(may_leave).await;

        told.cancel();
        leaves.cancel();
    });
    signal
}

async fn await_leader(broker: &Broker) {
    let started = clock::instant();
    if !are_electing(broker).await {
        return;
    }

    info!("waiting for the controllers to elect their leader before shutting down");
    while started.elapsed() < ELECTION_MAX {
        tokio::time::sleep(POLL_PERIOD).await;
        if !are_electing(broker).await {
            return tokio::time::sleep(DISCOVERY).await;
        }
    }
}

/// Whether some controllers answer, but none of them leads.
async fn are_electing(broker: &Broker) -> bool {
    let controllers = broker.pool.names.current(&broker.config.load().replicas.controllers);
    let answers = join_all(controllers.iter().map(|address| is_leader(broker, address))).await;
    answers.contains(&Some(false)) && !answers.contains(&Some(true))
}

/// Returns `None` if the controller does not answer.
async fn is_leader(broker: &Broker, controller: &str) -> Option<bool> {
    let code = RequestCode::ControllerGetMetadataInfo;
    let request = broker.pool.ask_plain(controller, code, Vec::new(), ANSWER_TIMEOUT);
    // A connection attempt has a longer timeout of its own.
    let reply = tokio::time::timeout(ANSWER_TIMEOUT, request).await.ok()?.ok()?;
    Some(reply.fields.read::<GetMetaDataReply>().ok()?.is_leader)
}
