//! The state that all remoting clients of a proxy share.

use std::sync::Arc;

use protocol::frame::Command;
use protocol::reply::Refusal;
use remoting::process::Shutdown;
use remoting::tls::Connector;

use crate::proxy::Proxy;

/// Where remoting clients come in.
#[derive(Debug)]
pub struct RemotingService {
    pub proxy: Arc<Proxy>,
    /// What clients are told to dial, `host:port`; without it what they dialled.
    pub advertise: Option<String>,
    /// How brokers are spoken to, if not plainly.
    pub tls: Option<Connector>,
    /// Ends the connections to brokers, after everything that may use them.
    pub calls: Shutdown,
}

/// How most requests end.
pub(super) type Outcome = Result<Command<'static>, Refusal>;
