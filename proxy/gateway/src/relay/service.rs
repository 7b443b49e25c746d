//! The state that all remoting clients of a proxy share.

use std::sync::Arc;

use auth::Credentials;
use remoting::process::Shutdown;
use remoting::tls::Connector;

use super::direct::ClusterServers;
use crate::gateway::Gateway;

/// The service that accepts remoting clients on one listener.
#[derive(Debug)]
pub struct RemotingService {
    pub gateway: Arc<Gateway>,
    /// The `host:port` that routes give to clients. The default is the local address of the
    /// client's connection.
    pub advertise: Option<String>,
    /// The TLS connector for connections to brokers, or `None` for plain TCP.
    pub tls: Option<Connector>,
    /// The cluster credentials, which sign the address of each client for the brokers.
    pub members: Option<Credentials>,
    /// The servers to which the command line can connect through this proxy; `None` without nameservers.
    pub servers: Option<Arc<dyn ClusterServers>>,
    /// Closes the connections to brokers. It is cancelled after all their users have stopped.
    pub calls: Shutdown,
}
