//! Connects to a server through a proxy of its cluster, for a client that can reach only the proxy.
//!
//! The first request of such a connection names the server. The proxy then forwards all further requests with their
//! signatures, and closes the connection when the server does.

use std::sync::Arc;
use std::time::Duration;

use auth::Credentials;
use protocol::frame::Command;
use protocol::header::relay::OpenRelay;
use protocol::request::Request as _;

use crate::connection::Session;
use crate::peer::Peer;
use crate::pool::{Failed, successful};
use crate::process::Shutdown;
use crate::server;
use crate::tls::Connector;

/// How long one proxy may take to accept a connection, to authenticate the client and to connect to the server.
const OPEN_MAX: Duration = Duration::from_secs(8);

/// The proxies through which a client reaches all servers of a cluster.
#[derive(Debug, Clone)]
pub struct Relay {
    /// The addresses (`host:port`), in the order in which they are tried.
    pub proxies: Vec<String>,
    pub credentials: Option<Credentials>,
}

impl Relay {
    /// Connects to `server` through the first proxy that answers. The error is the reason why that failed.
    pub(crate) async fn connect(
        &self,
        server: &str,
        tls: Option<&Connector>,
        session: impl Session + Clone,
        shutdown: Shutdown,
    ) -> Result<Arc<Peer>, String> {
        let mut request = Command::request(
            OpenRelay::CODE.to_wire(),
            &OpenRelay { server: Some(server.to_owned()) },
        );
        if let Some(credentials) = &self.credentials {
            credentials.sign(&mut request);
        }

        let mut reason = String::new();
        for proxy in &self.proxies {
            // The connection ends unless the proxy accepts it.
            let ended = shutdown.child_token();
            let guard = ended.clone().drop_guard();
            let connecting = server::connect(proxy, tls, session.clone(), ended);
            let opening = Box::pin(open(connecting, request.clone()));
            reason = match tokio::time::timeout(OPEN_MAX, opening).await {
                Ok(Ok((peer, reply))) => match successful(reply) {
                    Ok(_) => {
                        drop(guard.disarm());
                        return Ok(peer);
                    }
                    Err(Failed::Refused { remark, .. }) => {
                        format!("the proxy {proxy} answers: {remark}")
                    }
                    Err(error) => error.to_string(),
                },
                Ok(Err(error)) => format!("the proxy {proxy} cannot be used: {error}"),
                Err(_) => format!("the proxy {proxy} did not answer within {OPEN_MAX:?}"),
            };
        }
        Err(reason)
    }
}

async fn open(
    connecting: impl Future<Output = std::io::Result<Arc<Peer>>>,
    request: Command<'static>,
) -> std::io::Result<(Arc<Peer>, Command<'static>)> {
    let peer = connecting.await?;
    let reply = peer.call(request, OPEN_MAX).await.map_err(std::io::Error::other)?;
    Ok((peer, reply))
}
