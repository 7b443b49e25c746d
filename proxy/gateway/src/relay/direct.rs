//! Relays a whole connection to one server of the proxy's cluster, for tools that can reach only the proxy.
//!
//! The client names the server in its first request. All further requests keep the client's signature, so the server
//! applies the client's permissions. Either connection ends with the other, as the client expects of a direct one.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use auth::Asks;
use futures_util::future::BoxFuture;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::relay::{DescribeRelayReply, OpenRelay};
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::{RequestCode, Server};
use remoting::audit;
use remoting::connection;
use remoting::outbox::{Outbox, ReplyTo};
use remoting::peer::Peer;
use remoting::process::Shutdown;

use crate::gateway::Gateway;
use crate::grpc::access;

/// Limit (Connections): Wait of a proxy for the response to a request that it relays for the command line.
const ANSWER_MAX: Duration = Duration::from_secs(600);
/// Limit (Connections): Address of the server to which a proxy relays for the command line.
const ADDRESS_BYTES_MAX: usize = 260;

/// Knows the servers of the proxy's cluster. The proxy relays to no other address.
pub trait ClusterServers: std::fmt::Debug + Send + Sync {
    fn describe(&self) -> BoxFuture<'_, DescribeRelayReply>;

    /// Returns `None` if the cluster does not name this address, and fails if the cluster cannot be asked.
    fn find<'a>(
        &'a self,
        address: &'a str,
    ) -> BoxFuture<'a, Result<Option<ClusterServer>, Refusal>>;
}

/// A nameserver, controller or broker of the proxy's cluster.
#[derive(Debug, Clone, Copy)]
pub struct ClusterServer {
    pub kind: Server,
    pub reads_proxy_headers: bool,
}

/// The first step for a request of [`Server::Proxy`].
#[derive(Debug)]
pub(super) enum Step {
    Reply(Box<Command<'static>>),
    Connect(String, ClusterServer),
}

/// Authenticates the client, and answers its request or finds the server that it names.
pub(super) async fn decide(
    gateway: &Gateway,
    servers: &dyn ClusterServers,
    request: &Command<'_>,
    source: IpAddr,
) -> Result<Step, Refusal> {
    if request.code == RequestCode::DescribeRelay.to_wire() {
        access::admit_remoting(gateway, request, source, &[]).await?;
        return Ok(Step::Reply(Box::new(Command::reply(&servers.describe().await))));
    }
    let Some(address) = request.fields.read::<OpenRelay>()?.server else {
        return Ok(Step::Reply(Box::new(Command::reply(&Empty {}))));
    };

    access::admit_remoting(gateway, request, source, &[]).await?;
    if address.len() > ADDRESS_BYTES_MAX {
        let remark = format!("the field `server` is longer than {ADDRESS_BYTES_MAX} bytes");
        return Err(Refusal::new(ReplyCode::InvalidParameter, remark));
    }
    let Some(server) = servers.find(&address).await? else {
        let remark = format!(
            "its cluster has no nameserver, controller or broker at {address}; use the address that `ferromq status` \
             shows, or connect to that server directly"
        );
        return Err(Refusal::new(ReplyCode::BrokerNotExist, remark));
    };
    Ok(Step::Connect(address, server))
}

/// The connection to the server that a client has named.
#[derive(Debug)]
pub(super) struct Direct {
    pub(super) kind: Server,
    pub(super) peer: Arc<Peer>,
}

impl Direct {
    /// Forwards a request unchanged. A broker checks it itself. A nameserver or controller may have no access control,
    /// as those of RocketMQ, so the proxy checks and logs their requests too.
    pub(super) async fn forward(
        &self,
        gateway: &Gateway,
        request: Command<'static>,
        source: IpAddr,
    ) -> Result<Command<'static>, Refusal> {
        if self.kind == Server::Broker {
            return self.send(request).await;
        }
        if !is_relayed(self.kind, &request) {
            return Err(Refusal::unsupported(request.code));
        }

        let asks = gateway.backend.asks() > Asks::Nothing;
        let is_audited = asks && auth::nameserver::is_change(&request);
        let entry = is_audited.then(|| audit::Entry::of(&request, source));
        let answer = match access::admit_remoting(gateway, &request, source, &[]).await {
            Ok(sight) if sight.is_complete() => self.send(request).await,
            Ok(sight) => Box::pin(super::topic_lists::visible(gateway, request, &sight)).await,
            Err(refusal) => Err(refusal),
        };
        if let Some(entry) = entry {
            entry.ended(&answer);
        }
        answer
    }

    async fn send(&self, request: Command<'static>) -> Result<Command<'static>, Refusal> {
        let answer = if request.is_oneway() {
            self.peer.tell(request, ANSWER_MAX).await.map(|()| Command::reply(&Empty {}))
        } else {
            self.peer.call(request, ANSWER_MAX).await
        };
        answer.map_err(|error| Refusal::new(ReplyCode::ServiceNotAvailable, error.to_string()))
    }
}

/// Whether tools send this request to a nameserver or a controller. Raft and the registration of brokers stay inside
/// the cluster.
fn is_relayed(kind: Server, request: &Command<'_>) -> bool {
    use RequestCode as Code;
    match Code::from_wire(request.code) {
        Some(Code::GetLevel) => true,
        None | Some(Code::RegisterBroker | Code::UnregisterBroker | Code::BrokerHeartbeat) => false,
        Some(_) if kind == Server::Controller => {
            auth::nameserver::is_for_users_of_controller(request)
        }
        Some(code) => code.server() == Server::NameServer,
    }
}

/// The session of the connection to the server.
#[derive(Debug)]
pub(super) struct Upstream {
    pub(super) client: Arc<Peer>,
    /// Ends the client's connection.
    pub(super) connection: Shutdown,
}

impl connection::Session for Upstream {
    /// Tools serve no requests.
    fn request(&mut self, request: Command<'_>, out: &mut Outbox) {
        out.now.refuse(ReplyTo::new(&request), &Refusal::unsupported(request.code));
    }

    /// Stops reading responses while the client is behind.
    fn flush(&mut self, out: &mut Outbox) {
        if !self.client.unread.has_room() {
            out.pause(self.client.unread.clone().room());
        }
    }

    fn closed(&mut self) {
        self.connection.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_requests_of_tools_reach_nameservers_and_controllers() {
        use RequestCode as Code;
        for (code, expected) in [
            (Code::GetLevel, [true, true]),
            (Code::WipeWritePermOfBroker, [true, false]),
            (Code::ControllerElectMaster, [false, true]),
            (Code::RegisterBroker, [false, false]),
            (Code::BrokerHeartbeat, [false, false]),
            (Code::ControllerAlterSyncStateSet, [false, false]),
            (Code::SendMessage, [false, false]),
        ] {
            let request = Command::request(code.to_wire(), &Empty {});
            let kinds = [Server::NameServer, Server::Controller];
            assert_eq!(kinds.map(|kind| is_relayed(kind, &request)), expected, "{code:?}");
        }
    }
}
