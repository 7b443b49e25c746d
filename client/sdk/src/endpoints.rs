//! Proxy endpoints: one or several addresses, any of which serves every request.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use protocol::grpc::{self, AddressScheme};

use crate::error::Error;

/// Addresses are tried in turn, so a longer list would only delay the error.
const ADDRESSES_MAX: usize = 64;

/// A host name or IP address, and a port.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Address {
    /// The host name or IP address. An IPv6 address has no brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

/// The proxies of one cluster. The text form is a list of `host:port` addresses separated by `;` or
/// `,`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoints {
    /// The addresses. A client can use any of them for any request.
    pub addresses: Vec<Address>,
}

impl FromStr for Endpoints {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let parts = text.split([';', ',']).map(str::trim).filter(|part| !part.is_empty());
        let addresses = parts.map(str::parse).collect::<Result<Vec<Address>, Error>>()?;
        match addresses.len() {
            0 => Err(Error::invalid("the endpoints", "the list is empty")),
            1..=ADDRESSES_MAX => Ok(Self { addresses }),
            _ => Err(Error::invalid(
                "the endpoints",
                format!("the limit is {ADDRESSES_MAX} addresses"),
            )),
        }
    }
}

impl FromStr for Address {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let bad = |why: &str| Error::invalid("the endpoint", format!("`{text}` {why}"));
        if text.contains("://") {
            return Err(bad(
                "must not have a scheme; choose TLS or plaintext with `Options::security`",
            ));
        }

        let (host, port) = text.rsplit_once(':').ok_or_else(|| bad("has no port"))?;
        let port = port.parse().map_err(|_| bad("has an invalid port"))?;
        let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(inner) => {
                inner.parse::<Ipv6Addr>().map_err(|_| bad("is not an IPv6 address"))?;
                inner
            }
            None => host,
        };

        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        if host.is_empty() || !(host.chars().all(allowed) || host.parse::<Ipv6Addr>().is_ok()) {
            return Err(bad("has an invalid host name"));
        }
        Ok(Self { host: host.to_owned(), port })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl fmt::Display for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, address) in self.addresses.iter().enumerate() {
            let separator = if at == 0 { "" } else { ";" };
            write!(f, "{separator}{address}")?;
        }
        Ok(())
    }
}

impl Endpoints {
    pub(crate) fn to_wire(&self) -> grpc::Endpoints {
        let all = |is: fn(&str) -> bool| self.addresses.iter().all(|address| is(&address.host));
        let scheme = if all(|host| host.parse::<Ipv4Addr>().is_ok()) {
            AddressScheme::IPv4
        } else if all(|host| host.parse::<Ipv6Addr>().is_ok()) {
            AddressScheme::IPv6
        } else {
            AddressScheme::DomainName
        };

        let mut addresses: Vec<_> = self
            .addresses
            .iter()
            .map(|address| grpc::Address {
                host: address.host.clone(),
                port: i32::from(address.port),
            })
            .collect();
        if scheme == AddressScheme::DomainName {
            // The protocol allows only one domain name. The client keeps the others locally.
            addresses.truncate(1);
        }
        grpc::Endpoints { scheme: scheme.into(), addresses }
    }

    /// The proxies that a route names for a queue. If the route only repeats these endpoints, or
    /// the one name of them that was sent, the list is empty, so that clients spread over all of
    /// them.
    pub(crate) fn preferred(&self, route: Option<&grpc::Endpoints>) -> Vec<Address> {
        let named = from_wire(route);
        if named == from_wire(Some(&self.to_wire())) { Vec::new() } else { named }
    }
}

/// The valid addresses in the endpoints of a route.
fn from_wire(endpoints: Option<&grpc::Endpoints>) -> Vec<Address> {
    let addresses = endpoints.map(|endpoints| endpoints.addresses.as_slice()).unwrap_or_default();
    let address = |address: &grpc::Address| {
        let port = u16::try_from(address.port).ok().filter(|port| *port != 0)?;
        let host = match address.host.parse::<IpAddr>() {
            Ok(_) => address.host.clone(),
            Err(_) => format!("{}:{port}", address.host).parse::<Address>().ok()?.host,
        };
        Some(Address { host, port })
    };
    addresses.iter().take(ADDRESSES_MAX).filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_addresses_are_read_as_they_are_written() {
        for (text, written, scheme) in [
            ("127.0.0.1:8081", "127.0.0.1:8081", AddressScheme::IPv4),
            ("10.0.0.1:8081; 10.0.0.2:8082;", "10.0.0.1:8081;10.0.0.2:8082", AddressScheme::IPv4),
            ("mq.example.com:8081", "mq.example.com:8081", AddressScheme::DomainName),
            ("a:1,b:2", "a:1;b:2", AddressScheme::DomainName),
            ("[::1]:8081", "[::1]:8081", AddressScheme::IPv6),
        ] {
            let endpoints: Endpoints = text.parse().unwrap();
            assert_eq!(endpoints.to_string(), written);
            assert_eq!(endpoints.to_wire().scheme(), scheme, "{text}");
        }
        for bad in ["", ";", "host", "host:", "host:x", "host:70000", ":1", "http://a:1", "a b:1"] {
            assert!(bad.parse::<Endpoints>().is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_route_that_repeats_the_access_point_prefers_no_proxy() {
        let access_point: Endpoints = "a:1;b:2;c:3".parse().unwrap();
        let told = access_point.to_wire();
        assert_eq!(told.addresses.len(), 1, "the protocol takes no more names");
        assert!(access_point.preferred(Some(&told)).is_empty());
        let other: Endpoints = "b:2".parse().unwrap();
        assert_eq!(access_point.preferred(Some(&other.to_wire())), other.addresses);
    }

    #[test]
    fn an_address_that_cannot_be_dialled_is_left_out_of_a_route() {
        let address = |host: &str, port| grpc::Address { host: host.to_owned(), port };
        let addresses = vec![address("a", 1), address("b", 0), address("c", 70000), address("", 1)];
        let found = from_wire(Some(&grpc::Endpoints { scheme: 3, addresses }));
        assert_eq!(found, [Address { host: "a".to_owned(), port: 1 }]);
        assert!(from_wire(None).is_empty());
    }
}
