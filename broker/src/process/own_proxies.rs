//! Decides which PROXY protocol headers come from the proxies of this cluster, and may therefore name a client.

use std::net::IpAddr;
use std::sync::Arc;

use auth::Secret;
use auth::origin::{self, Invalid, Sender};
use broker_state::config::Config;
use protocol::proxy_header::Origin;
use remoting::{admission, clock};

use super::current::CurrentBroker;
use crate::migration;

#[derive(Debug)]
pub(crate) struct OwnProxies {
    secrets: Vec<Secret>,
    /// Without access control, every client has the rights of a member of the cluster.
    is_open: bool,
    current: Arc<CurrentBroker>,
}

impl OwnProxies {
    pub(crate) fn new(config: &Config, current: Arc<CurrentBroker>) -> Self {
        let is_open = !config.authenticates;
        let members = config.members.iter().filter(|_| !is_open);
        Self { secrets: members.map(|members| members.secret.clone()).collect(), is_open, current }
    }
}

impl admission::OwnProxies for OwnProxies {
    fn has_sent(&self, origin: &Origin, from: IpAddr) -> Result<bool, Invalid> {
        Ok(match origin::sender(origin, &self.secrets, clock::now_ms())? {
            Sender::Member => true,
            Sender::Unproven => self.is_open,
            Sender::Other => {
                let broker = self.current.broker();
                broker.is_some_and(|broker| migration::proxies::is_unsigned_proxy(&broker, from))
            }
        })
    }
}
