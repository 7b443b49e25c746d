//! The address of a process's HTTP port, from its configuration.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::hosts::HOSTS_KEY;

/// The port, or `off`.
pub const PORT_KEY: &str = "httpPort";
/// The address to listen on. The default is loopback.
pub const ADDRESS_KEY: &str = "httpAddress";
/// Whether the port serves the proxy's API; by default only at addresses where the proxy accepts clients.
pub const API_KEY: &str = "httpServeApi";
/// All HTTP keys that are specific to FerroMQ.
pub const KEYS: [&str; 4] = [PORT_KEY, ADDRESS_KEY, API_KEY, HOSTS_KEY];

/// The address of the HTTP port, which is `None` if the port is disabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Binding {
    pub address: Option<SocketAddr>,
    /// Whether the port is the default and was not configured. A failure to bind it is then not fatal.
    pub optional: bool,
}

/// An invalid port or address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadBinding {
    #[error("`{PORT_KEY}` cannot be `{0}`: use a port between 0 and 65535, or `off`")]
    Port(String),
    #[error("`{ADDRESS_KEY}` cannot be `{0}`: use an IP address to listen on")]
    Address(String),
}

impl Binding {
    /// An optional binding to `port` on loopback.
    pub fn default_for(port: u16) -> Self {
        let address = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port);
        Self { address: Some(address), optional: true }
    }

    /// Reads [`PORT_KEY`] and [`ADDRESS_KEY`] through `value`. The defaults are `default_port` and loopback.
    pub fn read<'a>(
        value: impl Fn(&str) -> Option<&'a str>,
        default_port: u16,
    ) -> Result<Self, BadBinding> {
        let ip = match value(ADDRESS_KEY) {
            Some(text) => text.parse().map_err(|_| BadBinding::Address(text.to_owned()))?,
            None => IpAddr::V4(Ipv4Addr::LOCALHOST),
        };
        let port = match value(PORT_KEY) {
            Some("off") => return Ok(Self { address: None, optional: false }),
            Some(text) => Some(text.parse().map_err(|_| BadBinding::Port(text.to_owned()))?),
            None => None,
        };
        let address = SocketAddr::new(ip, port.unwrap_or(default_port));
        Ok(Self { address: Some(address), optional: port.is_none() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_port_that_was_asked_for_has_to_be_free() {
        let read = |port: Option<&'static str>, address: Option<&'static str>| {
            Binding::read(|key| if key == PORT_KEY { port } else { address }, 5557)
                .map(|binding| (binding.address.map(|it| it.to_string()), binding.optional))
                .map_err(|error| error.to_string())
        };
        let at = |text: &str| Some(text.to_owned());
        assert_eq!(read(None, None), Ok((at("127.0.0.1:5557"), true)));
        assert_eq!(read(Some("0"), None), Ok((at("127.0.0.1:0"), false)));
        assert_eq!(read(Some("1"), Some("::")), Ok((at("[::]:1"), false)));
        assert_eq!(read(Some("off"), None), Ok((None, false)));
        assert!(read(Some("x"), None).unwrap_err().starts_with("`httpPort` cannot be `x`"));
        assert!(read(None, Some("x")).unwrap_err().starts_with("`httpAddress` cannot be `x`"));
    }
}
