//! Admission of connections by their address, before authentication.

use std::collections::HashMap;
use std::net::IpAddr;

use auth::network::{self, IpNet};
use parking_lot::Mutex;

pub const CONNECTIONS_PER_ADDRESS: &str = "listener.connectionsPerAddress";
pub const TRUSTED_PROXIES: &str = "listener.trustedProxies";

/// The admission settings of a listener.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    /// 0 means no limit.
    pub connections_per_address: usize,
    /// The networks whose PROXY protocol headers are trusted. `None` trusts every sender.
    pub trusted_proxies: Option<Vec<IpNet>>,
    /// The limit of the whole process on [unread responses](crate::unread). `None` keeps the default.
    pub unread_bytes_max: Option<usize>,
}

/// Counts the open connections of each client address.
#[derive(Debug, Default)]
pub struct Admission {
    rules: Rules,
    open: Mutex<HashMap<IpAddr, usize>>,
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
        Self { rules, open: Mutex::default() }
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

    /// Whether a PROXY protocol header from this address is trusted.
    pub fn trusts(&self, from: IpAddr) -> bool {
        self.rules.trusted_proxies.is_none() || self.is_listed(from)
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
