//! Admission of connections by their address, before authentication.

use std::collections::HashMap;
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use auth::network::{self, IpNet};
use auth::origin::{self, Invalid, Sender};
use auth::{Credentials, Secret};
use parking_lot::Mutex;
use protocol::proxy_header::Origin;
use tracing::warn;

use crate::clock;

pub const CONNECTIONS_PER_ADDRESS: &str = "listener.connectionsPerAddress";
pub const TRUSTED_PROXIES: &str = "listener.trustedProxies";

/// The admission settings of a listener.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    /// 0 means no limit.
    pub connections_per_address: usize,
    /// The networks whose PROXY protocol headers are trusted. `None` if the key is not set.
    pub trusted_proxies: Option<Vec<IpNet>>,
    /// The limit of the whole process on [unread responses](crate::unread). `None` keeps the default.
    pub unread_bytes_max: Option<usize>,
}

/// Recognizes the PROXY protocol headers of the cluster's own proxies, whose addresses need not be listed.
pub trait OwnProxies: Debug + Send + Sync {
    /// Whether such a proxy has sent `origin` from the address `from`. It must not block. An error closes the
    /// connection, because its client would otherwise get the permissions of the proxy's address.
    fn has_sent(&self, origin: &Origin, from: IpAddr) -> Result<bool, Invalid>;
}

/// The proxies that sign their headers with the cluster credentials.
#[derive(Debug)]
pub struct SigningProxies {
    secrets: Vec<Secret>,
    /// Without access control, every client has the rights of a member of the cluster.
    is_open: bool,
}

impl SigningProxies {
    /// The proxies of a server with these cluster credentials.
    pub fn new(authenticates: bool, members: Option<&Credentials>) -> Self {
        let members = members.into_iter().filter(|_| authenticates);
        Self {
            secrets: members.flat_map(Credentials::secrets).cloned().collect(),
            is_open: !authenticates,
        }
    }
}

impl OwnProxies for SigningProxies {
    fn has_sent(&self, origin: &Origin, _: IpAddr) -> Result<bool, Invalid> {
        let sender = origin::sender(origin, &self.secrets, clock::now_ms())?;
        Ok(sender == Sender::Member || sender == Sender::Unproven && self.is_open)
    }
}

/// Counts the open connections of each client address, and decides which peers may name a client.
#[derive(Debug, Default)]
pub struct Admission {
    rules: Rules,
    open: Mutex<HashMap<IpAddr, usize>>,
    own_proxies: OnceLock<Box<dyn OwnProxies>>,
    has_warned: AtomicBool,
}

/// A guard that counts one connection until it is dropped.
#[derive(Debug)]
pub struct Counted<'a>(&'a Admission, IpAddr);

/// The error for a connection that exceeds the limit of its address.
#[derive(Debug, thiserror::Error)]
#[error(
    "the client's address has reached the limit of {0} connections ({CONNECTIONS_PER_ADDRESS})"
)]
pub struct TooMany(usize);

impl Admission {
    pub fn new(rules: Rules) -> Self {
        Self { rules, ..Self::default() }
    }

    /// Also trusts the headers of these proxies. Only the first call has an effect.
    pub fn trust_own_proxies(&self, proxies: Box<dyn OwnProxies>) {
        self.own_proxies.get_or_init(|| proxies);
    }

    /// Counts a connection, or returns `Ok(None)` if its address has no limit.
    /// A listed proxy has no limit, because it carries the connections of many clients.
    pub fn admit(&self, from: IpAddr) -> Result<Option<Counted<'_>>, TooMany> {
        let max = self.rules.connections_per_address;
        if max == 0 || self.is_listed(from) {
            return Ok(None);
        }
        let mut open = self.open.lock();
        let count = open.entry(from).or_default();
        if *count >= max {
            return Err(TooMany(max));
        }
        *count += 1;
        Ok(Some(Counted(self, from)))
    }

    /// Returns the content of a PROXY protocol header from the peer `from`, or an empty one if that peer is not trusted.
    pub fn verify(&self, origin: Origin, from: IpAddr) -> Result<Origin, Invalid> {
        if origin.addresses.is_none() || self.is_listed(from) {
            return Ok(origin);
        }
        if let Some(proxies) = self.own_proxies.get()
            && proxies.has_sent(&origin, from)?
        {
            return Ok(origin);
        }

        if !self.has_warned.swap(true, Ordering::Relaxed) {
            warn!(
                peer = %from,
                "ignoring the PROXY protocol header of an unlisted peer, and further ones without a warning; add a \
                 load balancer to {TRUSTED_PROXIES}, and give a FerroMQ proxy the cluster credentials"
            );
        }
        Ok(Origin::default())
    }

    fn is_listed(&self, from: IpAddr) -> bool {
        self.rules.trusted_proxies.iter().flatten().any(|network| network::contains(network, from))
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        let Self(admission, from) = self;
        let mut open = admission.open.lock();
        match open.get_mut(from) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(open.remove(from)),
        }
    }
}
