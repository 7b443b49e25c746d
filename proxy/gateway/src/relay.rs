//! The remoting service: forwards each request of a 4.x client to the broker it is meant for.
//!
//! The proxy opens separate broker connections for each client, so a broker treats the client as directly connected
//! and handles its rebalancing, notices, transaction checks and replies. In routes, the proxy address to which the
//! client connected replaces the addresses of the brokers.

mod client;
mod direct;
mod outcome;
mod polls;
mod queues;
mod route;
mod schemas;
mod service;
mod target;
mod topic_lists;

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use protocol::frame::Command;
use remoting::budget::Purpose;
use remoting::connection;
use remoting::detect::Opened;
use remoting::outbox::{Chunk, Outbox, ReplyTo};
use remoting::peer::Peer;
use remoting::process::Shutdown;
use remoting::server::{self, Service};

use client::Client;
pub use direct::{ClusterServer, ClusterServers};
pub use service::RemotingService;

/// Serves the connection of a remoting client until it ends.
pub fn serve(
    opened: Opened,
    remote: SocketAddr,
    local: SocketAddr,
    service: &Arc<RemotingService>,
    shutdown: Shutdown,
) -> BoxFuture<'_, ()> {
    let Opened { stream, head, certified, .. } = opened;
    let connection = shutdown.child_token();
    let accepted = Arc::new(Accepted { service: service.clone(), connection: connection.clone() });
    Box::pin(async move {
        server::serve_stream(stream, head, (remote, local), certified, &accepted, connection).await;
    })
}

/// The service of one client connection, with the token that ends that connection.
struct Accepted {
    service: Arc<RemotingService>,
    connection: Shutdown,
}

/// The session of one client connection.
#[derive(Debug)]
struct Session(Arc<Client>);

impl Service for Accepted {
    type Session = Session;
    const REQUESTS: Purpose = Purpose::ProxyRequests;

    fn open(self: &Arc<Self>, peer: &Arc<Peer>) -> Session {
        Session(Client::new(self.service.clone(), peer.clone(), self.connection.clone()))
    }
}

impl connection::Session for Session {
    fn request(&mut self, request: Command<'_>, out: &mut Outbox) {
        let to = ReplyTo::new(&request);
        let client = self.0.clone();
        let request = request.into_owned();
        out.forward(request.body.len(), async move {
            let mut chunk = Chunk::default();
            match client.serve(request).await {
                Ok(reply) => chunk.answer(to, reply),
                // The connection closes without a response, so the client knows that the outcome is unknown.
                Err(_) if client.has_lost_server() => {}
                Err(refusal) => chunk.refuse(to, &refusal),
            }
            chunk
        });
    }

    fn flush(&mut self, _: &mut Outbox) {}

    fn closed(&mut self) {
        self.0.end();
    }
}
