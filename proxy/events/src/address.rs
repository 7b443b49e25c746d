//! Decides which IP addresses a target may have. Callers must connect to the returned address instead of resolving the
//! name again, because a second lookup could return a different address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub use ipnet::IpNet;

/// The addresses that are allowed in addition to public ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    /// Whether loopback and private addresses are allowed. This is set for a proxy that listens only on loopback.
    pub near: bool,
    /// The networks in `eventTargetNetworks`. They are allowed even if they are private or reserved.
    pub allowed: Vec<IpNet>,
}

/// The reason why no connection to a target is made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("the host `{0}` has no IP address")]
    NoAddress(String),
    #[error(
        "the host `{host}` has the address {address}, which is {kind}; to allow it, add its network to `eventTargetNetworks`"
    )]
    NotAllowed { host: String, address: IpAddr, kind: &'static str },
}

/// Returns the first of the addresses of `host` that the policy allows.
pub fn choose(host: &str, addresses: &[IpAddr], policy: &Policy) -> Result<IpAddr, AddressError> {
    let mut refused = AddressError::NoAddress(host.to_owned());
    for address in addresses {
        let address = address.to_canonical();
        let kind = kind(address);
        let allowed = match kind {
            None => true,
            Some(Kind::Private(_)) => policy.near,
            Some(Kind::Reserved(_)) => false,
        };
        if allowed || policy.allowed.iter().any(|network| network.contains(&address)) {
            return Ok(address);
        }
        if let Some(Kind::Private(kind) | Kind::Reserved(kind)) = kind {
            refused = AddressError::NotAllowed { host: host.to_owned(), address, kind };
        }
    }
    Err(refused)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A loopback or private address, which is useful during development.
    Private(&'static str),
    /// A link-local or reserved address. Cloud providers serve credentials at such addresses.
    Reserved(&'static str),
}

/// Classifies an address. Returns `None` for a public address.
fn kind(address: IpAddr) -> Option<Kind> {
    match address {
        IpAddr::V4(address) => kind_v4(address),
        IpAddr::V6(address) => kind_v6(address),
    }
}

fn kind_v4(address: Ipv4Addr) -> Option<Kind> {
    let [a, b, c, _] = address.octets();
    Some(match (a, b, c) {
        (127, ..) => Kind::Private("a loopback address"),
        (10, ..) | (172, 16..=31, _) | (192, 168, _) => Kind::Private("a private address"),
        (100, 64..=127, _) => Kind::Private("a carrier-grade NAT address"),
        (169, 254, _) => Kind::Reserved("a link-local address"),
        (0, ..) => Kind::Reserved("not a valid host address"),
        (192, 0, 0) | (198, 18..=19, _) => Kind::Reserved("a reserved address"),
        (224..=255, ..) => Kind::Reserved("a multicast or reserved address"),
        _ => return None,
    })
}

fn kind_v6(address: Ipv6Addr) -> Option<Kind> {
    let parts = address.segments();
    if address == Ipv6Addr::LOCALHOST {
        return Some(Kind::Private("a loopback address"));
    }
    if let Some(inner) = embedded_ipv4(parts) {
        // An address that is routed to an IPv4 address is classified like that address.
        return kind_v4(inner);
    }
    Some(match parts[0] {
        0xfc00..=0xfdff => Kind::Private("a private address"),
        0xfe80..=0xfebf => Kind::Reserved("a link-local address"),
        0x2001 if parts[1] == 0 => Kind::Reserved("a Teredo tunnel address"),
        0x2000..=0x3fff => return None,
        _ => Kind::Reserved("a multicast or reserved address"),
    })
}

/// The IPv4 address that is embedded in a NAT64 (64:ff9b::/96) or 6to4 (2002::/16) address.
fn embedded_ipv4(parts: [u16; 8]) -> Option<Ipv4Addr> {
    let join = |high: u16, low: u16| Ipv4Addr::from(u32::from(high) << 16 | u32::from(low));
    match parts {
        [0x64, 0xff9b, 0, 0, 0, 0, high, low] => Some(join(high, low)),
        [0x2002, high, low, ..] => Some(join(high, low)),
        _ => None,
    }
}

/// Parses a network such as `10.0.0.0/8`, or a single address.
pub fn parse_network(text: &str) -> Result<IpNet, String> {
    let (address, bits) = text.split_once('/').unwrap_or((text, ""));
    let address: IpAddr = address
        .trim()
        .parse()
        .map_err(|_| format!("`{text}` is not a network such as 10.0.0.0/8"))?;
    let host = IpNet::from(address);
    if bits.is_empty() {
        return Ok(host);
    }
    let network = bits.trim().parse().ok().and_then(|bits| IpNet::new(address, bits).ok());
    network.ok_or_else(|| {
        format!("the prefix length in `{text}` must be from 0 to {}", host.prefix_len())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(policy: &Policy, addresses: &[&str]) -> Option<String> {
        let addresses: Vec<IpAddr> = addresses.iter().map(|text| text.parse().unwrap()).collect();
        choose("target", &addresses, policy).ok().map(|address| address.to_string())
    }

    const NEAR: [&str; 9] = [
        "127.0.0.1",
        "127.8.9.1",
        "10.1.2.3",
        "172.16.0.1",
        "192.168.1.1",
        "100.64.0.1",
        "::1",
        "fd00::1",
        "::ffff:10.0.0.1",
    ];
    const NEVER: [&str; 13] = [
        "169.254.169.254",
        "0.0.0.0",
        "224.0.0.1",
        "255.255.255.255",
        "198.18.0.1",
        "::",
        "fe80::1",
        "ff02::1",
        "64:ff9b::a9fe:a9fe",
        "2002:a9fe:a9fe::1",
        "2001::1",
        "::ffff:169.254.169.254",
        "192.0.0.192",
    ];
    const PUBLIC: [&str; 4] =
        ["93.184.216.34", "172.32.0.1", "2606:2800:220:1::1", "64:ff9b::5db8:d822"];

    #[test]
    fn only_public_addresses_are_allowed_by_default() {
        let policy = Policy::default();
        for address in NEAR.iter().chain(&NEVER) {
            assert_eq!(chosen(&policy, &[address]), None, "{address}");
        }
        for address in PUBLIC {
            assert_eq!(chosen(&policy, &[address]).as_deref(), Some(address));
        }
    }

    #[test]
    fn a_loopback_proxy_allows_private_but_not_reserved_addresses() {
        let policy = Policy { near: true, ..Policy::default() };
        assert!(NEAR.iter().all(|address| chosen(&policy, &[address]).is_some()));
        assert!(NEVER.iter().all(|address| chosen(&policy, &[address]).is_none()));
    }

    #[test]
    fn a_network_is_allowed_by_name_and_its_neighbour_is_not() {
        let policy = Policy { near: false, allowed: vec![parse_network("10.1.0.0/16").unwrap()] };
        assert_eq!(chosen(&policy, &["10.1.255.9"]).as_deref(), Some("10.1.255.9"));
        assert_eq!(chosen(&policy, &["::ffff:10.1.0.9"]).as_deref(), Some("10.1.0.9"));
        assert_eq!(chosen(&policy, &["10.2.0.1"]), None);
        let all = Policy { near: false, allowed: vec![parse_network("0.0.0.0/0").unwrap()] };
        assert!(chosen(&all, &["127.0.0.1"]).is_some() && chosen(&all, &["::1"]).is_none());
        for bad in ["10.0.0.0/33", "x/8", "10.0.0.0/-1", ""] {
            assert!(parse_network(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn of_several_addresses_the_first_allowed_one_is_the_answer() {
        let policy = Policy::default();
        assert_eq!(
            chosen(&policy, &["10.0.0.1", "93.184.216.34"]).as_deref(),
            Some("93.184.216.34")
        );
        assert_eq!(choose("x", &[], &policy), Err(AddressError::NoAddress("x".to_owned())));
        let said = choose("x", &["127.0.0.1".parse().unwrap()], &policy).unwrap_err().to_string();
        assert!(said.contains("loopback") && said.contains("eventTargetNetworks"), "{said}");
    }
}
