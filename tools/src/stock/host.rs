//! Chooses the address that a RocketMQ broker advertises if `brokerIP1` is not set.

#![allow(unsafe_code, reason = "only the C library lists the network interfaces")]

use std::ffi::{CStr, c_int};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

/// The address at which other machines most probably reach this one.
pub(super) fn address() -> IpAddr {
    choose(&interface_addresses())
}

/// The address that stands for all interfaces of the family of `address`.
pub(super) fn all_interfaces(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// As RocketMQ does, prefers IPv4 to IPv6, and then a public address to a private one.
fn choose(addresses: &[IpAddr]) -> IpAddr {
    let rank = |address: &&IpAddr| match address {
        IpAddr::V4(ip) => (ip.is_link_local(), false, ip.is_private()),
        IpAddr::V6(ip) => (false, true, ip.is_unique_local()),
    };
    let needs_scope =
        |address: &IpAddr| matches!(address, IpAddr::V6(ip) if ip.is_unicast_link_local());
    let usable = addresses.iter().filter(|address| !address.is_loopback() && !needs_scope(address));
    usable.min_by_key(rank).copied().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

/// The addresses of the interfaces that are up, except bridges such as Docker's, tunnels and aliases.
fn interface_addresses() -> Vec<IpAddr> {
    let mut first = std::ptr::null_mut();
    // SAFETY: the function only stores a pointer in `first`.
    if unsafe { libc::getifaddrs(&raw mut first) } != 0 {
        return Vec::new();
    }
    let mut addresses = Vec::new();
    let mut next = first;
    // SAFETY: `next` is null or an entry of the list, which is freed after the loop.
    while let Some(entry) = unsafe { next.as_ref() } {
        next = entry.ifa_next;
        // SAFETY: every entry has a name that ends with a zero byte.
        let name = unsafe { CStr::from_ptr(entry.ifa_name) }.to_string_lossy();
        let has = |flag: c_int| entry.ifa_flags & flag.cast_unsigned() != 0;
        let is_bridge = Path::new("/sys/class/net").join(&*name).join("bridge").exists();
        if has(libc::IFF_UP) && !has(libc::IFF_POINTOPOINT) && !is_bridge && !name.contains(':') {
            // SAFETY: the list has a null pointer or a complete socket address here.
            addresses.extend(unsafe { ip_of(entry.ifa_addr) });
        }
    }
    // SAFETY: `first` came from `getifaddrs`, and no reference into the list is left.
    unsafe { libc::freeifaddrs(first) };
    addresses
}

/// # Safety
/// `address` is null, or points to a socket address of the size that its family requires.
unsafe fn ip_of(address: *const libc::sockaddr) -> Option<IpAddr> {
    // SAFETY: guaranteed by the caller.
    match c_int::from(unsafe { address.as_ref() }?.sa_family) {
        libc::AF_INET => {
            // SAFETY: the family determines the type.
            let address = unsafe { address.cast::<libc::sockaddr_in>().read_unaligned() };
            Some(address.sin_addr.s_addr.to_ne_bytes().into())
        }
        libc::AF_INET6 => {
            // SAFETY: the family determines the type.
            let address = unsafe { address.cast::<libc::sockaddr_in6>().read_unaligned() };
            Some(address.sin6_addr.s6_addr.into())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_widely_reachable_address_is_chosen() {
        for (addresses, chosen) in [
            ("127.0.0.1 ::1 fe80::1", "127.0.0.1"),
            ("127.0.0.1 2001:db8::1 172.18.0.2 172.19.0.2", "172.18.0.2"),
            ("169.254.0.9 10.0.0.5 198.51.100.7", "198.51.100.7"),
            ("127.0.0.1 169.254.0.9 fe80::1 fd00::5", "fd00::5"),
        ] {
            let list: Vec<IpAddr> = addresses.split(' ').map(|it| it.parse().unwrap()).collect();
            assert_eq!(choose(&list).to_string(), chosen, "{addresses}");
        }
        assert!(interface_addresses().contains(&Ipv4Addr::LOCALHOST.into()));
    }
}
