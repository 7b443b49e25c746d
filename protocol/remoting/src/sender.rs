//! Names the client for whom a task of a proxy stores messages, so that brokers apply its quota and store its
//! address.

use std::net::SocketAddr;
use std::sync::Arc;

pub use auth::quota::Sender;
use protocol::fields::Sink as _;
use protocol::frame::Command;

/// The header field with the address of the client.
const ADDRESS_FIELD: &str = "clientAddr";

tokio::task_local! {
    static SENDER: Option<Arc<Sender>>;
    static ADDRESS: Arc<str>;
}

/// The sends and appends of `work` are those of this client. Tasks that it spawns have no client.
pub fn scope<F: Future>(sender: Option<Arc<Sender>>, work: F) -> impl Future<Output = F::Output> {
    SENDER.scope(sender, work)
}

/// The messages that `work` sends have this address as their born host. [`address_text`] makes it.
pub fn at_address<F: Future>(address: Arc<str>, work: F) -> impl Future<Output = F::Output> {
    ADDRESS.scope(address, work)
}

/// An IPv4 client of an IPv6 listener keeps its short address, which every consumer can decode.
pub fn address_text(address: SocketAddr) -> Arc<str> {
    SocketAddr::new(address.ip().to_canonical(), address.port()).to_string().into()
}

/// The address that a proxy has named in a request.
#[inline]
pub fn address_of(request: &Command<'_>) -> Option<SocketAddr> {
    request.fields.get(ADDRESS_FIELD)?.parse().ok()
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
    let _ = ADDRESS.try_with(|address| command.fields.put(ADDRESS_FIELD, address.as_bytes()));
    command
}
