//! Ranges of IP addresses.

use std::net::IpAddr;

/// An address, or all that begin with its first bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network {
    ip: IpAddr,
    bits: u8,
}

impl Network {
    /// Reads `10.0.0.7` or `10.0.0.0/8`.
    pub fn read(text: &str) -> Option<Self> {
        let text = text.trim();
        let (ip, bits) = text.split_once('/').map_or((text, None), |(ip, bits)| (ip, Some(bits)));
        let ip: IpAddr = ip.parse().ok()?;
        let all = if ip.is_ipv4() { 32 } else { 128 };
        let bits = bits.map_or(Some(all), |bits| bits.parse().ok().filter(|bits| *bits <= all))?;
        Some(Self { ip, bits })
    }

    pub fn contains(self, ip: IpAddr) -> bool {
        let number = |ip: IpAddr| match ip {
            IpAddr::V4(ip) => (u128::from(u32::from(ip)) << 96, 4),
            IpAddr::V6(ip) => (u128::from(ip), 6),
        };
        let (net, ip) = (number(self.ip), number(ip.to_canonical()));
        net.1 == ip.1 && (self.bits == 0 || (net.0 ^ ip.0) >> (128 - u32::from(self.bits)) == 0)
    }
}
