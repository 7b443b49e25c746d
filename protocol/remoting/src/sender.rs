//! Names the client for whom a task of a proxy stores messages, so that brokers apply its quota.

use std::sync::Arc;

pub use auth::quota::Sender;
use protocol::frame::Command;

tokio::task_local! {
    static SENDER: Option<Arc<Sender>>;
}

/// The sends and appends of `work` are those of this client. Tasks that it spawns have no client.
pub fn scope<F: Future>(sender: Option<Arc<Sender>>, work: F) -> impl Future<Output = F::Output> {
    SENDER.scope(sender, work)
}

/// The client of the current task.
pub fn current() -> Option<Arc<Sender>> {
    SENDER.try_with(Clone::clone).ok().flatten()
}

/// Adds the client of the current task to a request that stores messages.
pub fn named(mut command: Command<'static>) -> Command<'static> {
    if let Some(sender) = current() {
        sender.write(&mut command.fields);
    }
    command
}
