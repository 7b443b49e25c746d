//! Checks which addresses a target may have. It returns the address to connect to, so that a name cannot resolve to one
//! address when it is checked and to another when it is used.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// What is allowed besides public addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    /// This machine and private networks, as is fitting where only this machine is served.
    pub near: bool,
    /// Networks allowed by name, whatever they are.
    pub allowed: Vec<Network>,
}

/// Addresses that begin with the same bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network {
    pub address: IpAddr,
    pub bits: u8,
}

/// Why a target is not dialled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("`{0}` has no address")]
    Nowhere(String),
    #[error(
        "`{host}` is at {address}, which is {kind}: allow its network with `eventTargetNetworks`"
    )]
    NotAllowed { host: String, address: IpAddr, kind: &'static str },
}

/// The address to dial for `host`, of those it has.
pub fn choose(host: &str, addresses: &[IpAddr], policy: &Policy) -> Result<IpAddr, Refused> {
    let mut refused = Refused::Nowhere(host.to_owned());
    for address in addresses {
        let address = plain(*address);
        let kind = kind(address);
        let allowed = match kind {
            None => true,
            Some(Kind::Near(_)) => policy.near,
            Some(Kind::Never(_)) => false,
        };
        if allowed || policy.allowed.iter().any(|network| network.contains(address)) {
            return Ok(address);
        }
        if let Some(Kind::Near(kind) | Kind::Never(kind)) = kind {
            refused = Refused::NotAllowed { host: host.to_owned(), address, kind };
        }
    }
    Err(refused)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Of use on a developer's machine.
    Near(&'static str),
    /// Of use to attackers: services of the machine's host that tell credentials live there.
    Never(&'static str),
}

/// What an address is if it is not public.
fn kind(address: IpAddr) -> Option<Kind> {
    match address {
        IpAddr::V4(address) => kind_v4(address),
        IpAddr::V6(address) => kind_v6(address),
    }
}

fn kind_v4(address: Ipv4Addr) -> Option<Kind> {
    let [a, b, c, _] = address.octets();
    Some(match (a, b, c) {
        (127, ..) => Kind::Near("this machine"),
        (10, ..) | (172, 16..=31, _) | (192, 168, _) => Kind::Near("a private address"),
        (100, 64..=127, _) => Kind::Near("an address of a provider's own network"),
        (169, 254, _) => Kind::Never("a link-local address"),
        (0, ..) => Kind::Never("no address of a host"),
        (192, 0, 0) | (198, 18..=19, _) => Kind::Never("a reserved address"),
        (224..=255, ..) => Kind::Never("a multicast or reserved address"),
        _ => return None,
    })
}

fn kind_v6(address: Ipv6Addr) -> Option<Kind> {
    let parts = address.segments();
    if address == Ipv6Addr::LOCALHOST {
        return Some(Kind::Near("this machine"));
    }
    if let Some(inner) = inside(parts) {
        // What leads to an IPv4 address is as good as that.
        return kind_v4(inner);
    }
    Some(match parts[0] {
        0xfc00..=0xfdff => Kind::Near("a private address"),
        0xfe80..=0xfebf => Kind::Never("a link-local address"),
        0x2001 if parts[1] == 0 => Kind::Never("an address of a tunnel"),
        0x2000..=0x3fff => return None,
        _ => Kind::Never("a multicast or reserved address"),
    })
}

/// The IPv4 address that an address of a translator (64:ff9b::/96) or of 6to4 (2002::/16) stands for.
fn inside(parts: [u16; 8]) -> Option<Ipv4Addr> {
    let join = |high: u16, low: u16| Ipv4Addr::from(u32::from(high) << 16 | u32::from(low));
    match parts {
        [0x64, 0xff9b, 0, 0, 0, 0, high, low] => Some(join(high, low)),
        [0x2002, high, low, ..] => Some(join(high, low)),
        _ => None,
    }
}

/// An IPv4 address that is written as one of IPv6 is what it stands for.
fn plain(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(six) => six.to_ipv4_mapped().map_or(address, IpAddr::V4),
        IpAddr::V4(_) => address,
    }
}

impl Network {
    pub fn contains(&self, address: IpAddr) -> bool {
        let same = |a: u128, b: u128, width: u32| {
            let free = width.saturating_sub(u32::from(self.bits));
            a.checked_shr(free) == b.checked_shr(free)
        };
        match (self.address, address) {
            (IpAddr::V4(a), IpAddr::V4(b)) => same(a.to_bits().into(), b.to_bits().into(), 32),
            (IpAddr::V6(a), IpAddr::V6(b)) => same(a.to_bits(), b.to_bits(), 128),
            _ => false,
        }
    }
}

impl FromStr for Network {
    type Err = String;

    /// Reads `10.0.0.0/8`, or a single address.
    fn from_str(text: &str) -> Result<Self, String> {
        let (address, bits) = text.split_once('/').unwrap_or((text, ""));
        let address: IpAddr = address
            .trim()
            .parse()
            .map_err(|_| format!("`{text}` is not a network like 10.0.0.0/8"))?;
        let width = if address.is_ipv4() { 32 } else { 128 };
        let bits = if bits.is_empty() { Ok(width) } else { bits.trim().parse() };
        match bits {
            Ok(bits) if bits <= width => Ok(Self { address, bits }),
            _ => Err(format!("`{text}` has no number of bits from 0 to {width}")),
        }
    }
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
    fn only_public_addresses_are_dialled_where_others_are_served() {
        let policy = Policy::default();
        for address in NEAR.iter().chain(&NEVER) {
            assert_eq!(chosen(&policy, &[address]), None, "{address}");
        }
        for address in PUBLIC {
            assert_eq!(chosen(&policy, &[address]).as_deref(), Some(address));
        }
    }

    #[test]
    fn what_is_near_is_dialled_where_only_this_machine_is_served() {
        let policy = Policy { near: true, ..Policy::default() };
        assert!(NEAR.iter().all(|address| chosen(&policy, &[address]).is_some()));
        assert!(NEVER.iter().all(|address| chosen(&policy, &[address]).is_none()));
    }

    #[test]
    fn a_network_is_allowed_by_name_and_its_neighbour_is_not() {
        let policy = Policy { near: false, allowed: vec!["10.1.0.0/16".parse().unwrap()] };
        assert_eq!(chosen(&policy, &["10.1.255.9"]).as_deref(), Some("10.1.255.9"));
        assert_eq!(chosen(&policy, &["::ffff:10.1.0.9"]).as_deref(), Some("10.1.0.9"));
        assert_eq!(chosen(&policy, &["10.2.0.1"]), None);
        let all = Policy { near: false, allowed: vec!["0.0.0.0/0".parse().unwrap()] };
        assert!(chosen(&all, &["127.0.0.1"]).is_some() && chosen(&all, &["::1"]).is_none());
        for bad in ["10.0.0.0/33", "x/8", "10.0.0.0/-1", ""] {
            assert!(bad.parse::<Network>().is_err(), "{bad}");
        }
    }

    #[test]
    fn of_several_addresses_the_first_allowed_one_is_the_answer() {
        let policy = Policy::default();
        assert_eq!(
            chosen(&policy, &["10.0.0.1", "93.184.216.34"]).as_deref(),
            Some("93.184.216.34")
        );
        assert_eq!(choose("x", &[], &policy), Err(Refused::Nowhere("x".to_owned())));
        let said = choose("x", &["127.0.0.1".parse().unwrap()], &policy).unwrap_err().to_string();
        assert!(said.contains("this machine") && said.contains("eventTargetNetworks"), "{said}");
    }
}
