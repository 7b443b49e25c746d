//! Decides which PROXY protocol headers come from the proxies of this cluster, and may therefore name a client.

use std::net::IpAddr;
use std::sync::Arc;

use auth::origin::Invalid;
use broker_state::config::Config;
use protocol::proxy_header::Origin;
use remoting::admission::{self, SigningProxies};

use super::current::CurrentBroker;
use crate::migration;

#[derive(Debug)]
pub(crate) struct OwnProxies {
    signing: SigningProxies,
    current: Arc<CurrentBroker>,
}

impl OwnProxies {
    pub(crate) fn new(config: &Config, current: Arc<CurrentBroker>) -> Self {
        Self {
            signing: SigningProxies::new(config.authenticates, config.members.as_ref()),
            current,
        }
    }
}

impl admission::OwnProxies for OwnProxies {
    fn has_sent(&self, origin: &Origin, from: IpAddr) -> Result<bool, Invalid> {
        if admission::OwnProxies::has_sent(&self.signing, origin, from)? {
            return Ok(true);
        }
        let broker = self.current.broker();
        Ok(broker.is_some_and(|broker| migration::proxies::is_unsigned_proxy(&broker, from)))
    }
}
