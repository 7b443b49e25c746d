//! Process shutdown: one token that all tasks watch, and the signals that trigger it.

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
pub use tokio_util::sync::DropGuard;
use tracing::warn;

/// Tells every part of a process to finish its work in flight and stop.
pub type Shutdown = CancellationToken;

/// The future returned by a function that starts a role. It is boxed because a plain `async fn`, with every task that
/// it spawns, would be compiled again in each crate and test that calls it.
pub type Starting<'a, T> = futures_util::future::BoxFuture<'a, T>;

/// The host name of this machine.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns a token that is cancelled by SIGTERM or SIGINT. A second signal ends the process immediately.
pub fn shutdown_on_signal() -> std::io::Result<Shutdown> {
    let token = Shutdown::new();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let cancel = token.clone();
    tokio::spawn(async move {
        let mut told = async || {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        };
        told().await;
        cancel.cancel();
        told().await;
        warn!("second shutdown signal; not waiting for requests in flight");
        std::process::exit(1);
    });
    Ok(token)
}
