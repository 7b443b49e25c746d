//! The tasks that run in the background of every client.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use protocol::grpc::telemetry_command::Command;
use protocol::grpc::{self, Code};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tracing::{debug, warn};

use super::Core;
use crate::endpoints::Address;
use crate::error::Error;
use crate::name::Topic;
use crate::session::ProxyCommand;
use crate::settings::Role;

const HEARTBEAT_PERIOD: Duration = Duration::from_secs(10);
const ROUTES_PERIOD: Duration = Duration::from_secs(30);

/// Notifies the proxies if the client is dropped without a shutdown. They would otherwise keep its
/// messages invisible until the client times out.
pub(super) async fn leave_when_dropped(core: Arc<Core>) {
    core.stop.cancelled().await;
    if !core.has_left.load(Ordering::Relaxed) {
        core.notify_termination().await;
    }
}

/// Sends a heartbeat to each newly connected proxy, and periodically to all proxies.
pub(super) async fn send_heartbeats(core: Arc<Core>) {
    // The proxies that have had a heartbeat in this period.
    let mut served: HashSet<Address> = HashSet::new();
    let mut next = tokio::time::interval(HEARTBEAT_PERIOD);
    next.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        tokio::select! {
            _ = next.tick() => served.clear(),
            () = core.hub.changed.notified() => {}
            () = core.stop.cancelled() => return,
        }

        let up = core.up();
        if core.hub.signer.user_changed() {
            // A proxy sends transaction checks only while the user who opened the stream may still
            // publish.
            for session in &up {
                session.renew();
            }
        }

        served.retain(|address| up.iter().any(|session| session.address == *address));
        let due: Vec<_> =
            up.iter().filter(|session| served.insert(session.address.clone())).collect();

        let beats =
            futures_util::future::join_all(due.iter().map(|session| core.send_heartbeat(session)));
        // A shutdown does not wait for an unresponsive proxy.
        if core.stop.run_until_cancelled(beats).await.is_none() {
            return;
        }
    }
}

/// Refreshes the cached routes periodically.
pub(super) async fn refresh_routes(core: Arc<Core>) {
    let mut next = tokio::time::interval(ROUTES_PERIOD);
    next.set_missed_tick_behavior(MissedTickBehavior::Delay);
    next.reset();

    loop {
        tokio::select! {
            _ = next.tick() => {}
            () = core.stop.cancelled() => return,
        }

        let topics: Vec<Topic> = core.routes.lock().keys().cloned().collect();
        for topic in topics {
            match core.fetch_route(&topic).await {
                Ok(_) => {}
                Err(error @ Error::TopicNotFound { .. }) => {
                    warn!(%error, "removing the cached route");
                    core.routes.lock().remove(&topic);
                    core.change_role(|role| {
                        if let Role::Producer { topics } = role {
                            topics.retain(|known| known != topic.as_str());
                        }
                    });
                }
                Err(error) => {
                    debug!(
                        %topic, %error,
                        "cannot refresh the topic's route; keeping the previous one"
                    )
                }
            }
        }

        core.close_idle_sessions();
    }
}

/// Handles the commands from proxies, and forwards those that depend on the client's role.
pub(super) async fn handle_commands(
    core: Arc<Core>,
    mut commands: mpsc::Receiver<ProxyCommand>,
    forward: mpsc::Sender<ProxyCommand>,
) {
    loop {
        let incoming = tokio::select! {
        incoming = commands.recv() => incoming,
                    () = core.stop.cancelled() => return,
                };
        let Some(incoming) = incoming else { return };

        match &incoming.command {
            Command::Settings(settings) => {
                core.negotiated.send_if_modified(|negotiated| {
                    let merged = negotiated.merged(settings);
                    let differs = merged != *negotiated;
                    *negotiated = merged;
                    differs
                });
            }
            Command::PrintThreadStackTraceCommand(command) => {
                let text = format!(
                    "the client runs {} async tasks; stack traces are not available",
                    core.tasks.len()
                );
                let trace = grpc::ThreadStackTrace {
                    nonce: command.nonce.clone(),
                    thread_stack_trace: Some(text),
                };
                incoming.reply(Code::Ok, Command::ThreadStackTrace(trace));
            }
            // If the command cannot be queued, the proxy repeats it when necessary.
            Command::RecoverOrphanedTransactionCommand(_)
            | Command::VerifyMessageCommand(_)
            | Command::NotifyUnsubscribeLiteCommand(_) => {
                let _ = forward.try_send(incoming);
            }
            _ => {}
        }
    }
}
