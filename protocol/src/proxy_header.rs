//! The PROXY protocol header (versions 1 and 2), in which a load balancer passes on the client's address.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use ppp::{PartialResult as _, v1, v2};

/// The second version's first bytes. No frame begins so: they would claim 218 MB.
const SIGNATURE: &[u8] = v2::PROTOCOL_PREFIX;
const START: &[u8] = b"PROXY ";
/// A line of the first version with its end.
const LINE_BYTES_MAX: usize = 107;
const HEAD_BYTES: usize = 16;
/// What the second version may carry; balancers send well under 1 KiB.
const PAYLOAD_BYTES_MAX: usize = u16::MAX as usize;

/// The most that has to be read before a header is whole.
pub const BYTES_MAX: usize = HEAD_BYTES + PAYLOAD_BYTES_MAX;

/// What the first bytes of a connection are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// They may become a header: more is needed.
    Unfinished,
    /// They belong to whatever the client speaks.
    None,
    /// A header of so many bytes; what the client speaks follows.
    Header(usize, Origin),
}

/// Whose connection it is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origin {
    /// The client and the address it asked for; nothing when the balancer speaks for itself.
    pub addresses: Option<(SocketAddr, SocketAddr)>,
    /// What else the balancer says, as far as it is text: kind and value.
    pub notes: Vec<(u8, String)>,
}

/// A header that is begun and makes no sense.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the PROXY protocol header is invalid: {0:?}")]
pub struct Malformed(String);

/// Looks the first bytes of a connection over.
pub fn read(bytes: &[u8]) -> Result<Start, Malformed> {
    let agrees = |with: &[u8]| bytes.iter().zip(with).all(|(is, wanted)| is == wanted);
    if agrees(SIGNATURE) {
        binary(bytes)
    } else if agrees(START) {
        line(bytes)
    } else {
        Ok(Start::None)
    }
}

/// A header of the second version that says whose a connection is, and which address was asked for.
pub fn write(from: SocketAddr, to: SocketAddr) -> Vec<u8> {
    write_with(from, to, &[])
}

/// Like [`write()`], with short [notes](Origin::notes).
pub fn write_with(from: SocketAddr, to: SocketAddr, notes: &[(u8, String)]) -> Vec<u8> {
    let mapped = |address: SocketAddr| -> Ipv6Addr {
        match address.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        }
    };
    let addresses: v2::Addresses = match from.is_ipv4() == to.is_ipv4() {
        true => (from, to).into(),
        false => v2::IPv6::new(mapped(from), mapped(to), from.port(), to.port()).into(),
    };
    let command = v2::Version::Two | v2::Command::Proxy;
    let header = v2::Builder::with_addresses(command, v2::Protocol::Stream, addresses);
    let header = notes
        .iter()
        .try_fold(header, |header, (kind, text)| header.write_tlv(*kind, text.as_bytes()));
    header.and_then(v2::Builder::build).expect("two addresses and short notes fit into a header")
}

fn line(bytes: &[u8]) -> Result<Start, Malformed> {
    // The parser takes some unfinished lines for invalid ones, and some invalid lines for unfinished ones.
    let bytes = &bytes[..bytes.len().min(LINE_BYTES_MAX)];
    let length = match bytes.windows(2).position(|pair| pair == b"\r\n") {
        Some(end) => end + 2,
        None if bytes.len() < LINE_BYTES_MAX => return Ok(Start::Unfinished),
        None => return Err(Malformed("the line is too long or has no end".to_owned())),
    };

    let header = v1::Header::try_from(&bytes[..length]);
    let header = header.map_err(|error| Malformed(error.to_string()))?;
    let addresses = match header.addresses {
        v1::Addresses::Tcp4(pair) => Some(ipv4(pair)),
        v1::Addresses::Tcp6(pair) => Some(ipv6(pair)),
        v1::Addresses::Unknown => None,
    };
    Ok(Start::Header(length, Origin { addresses, notes: Vec::new() }))
}

fn binary(bytes: &[u8]) -> Result<Start, Malformed> {
    let header = match v2::Header::try_from(bytes) {
        Ok(header) => header,
        Err(error) if error.is_incomplete() => return Ok(Start::Unfinished),
        Err(error) => return Err(Malformed(error.to_string())),
    };
    let addresses = match (header.command, header.protocol, header.addresses) {
        (v2::Command::Proxy, v2::Protocol::Stream, v2::Addresses::IPv4(pair)) => ipv4(pair),
        (v2::Command::Proxy, v2::Protocol::Stream, v2::Addresses::IPv6(pair)) => ipv6(pair),
        // A health check of the balancer, datagrams or local sockets: there is no address to show.
        _ => return Ok(Start::Header(header.len(), Origin::default())),
    };

    // Notes that are not plain text are for other programs.
    let texts = header.tlvs().map_while(Result::ok).filter(|note| note.value.is_ascii());
    let notes = texts.map(|note| (note.kind, String::from_utf8_lossy(&note.value).into_owned()));
    Ok(Start::Header(header.len(), Origin { addresses: Some(addresses), notes: notes.collect() }))
}

fn ipv4(pair: v2::IPv4) -> (SocketAddr, SocketAddr) {
    let from = (pair.source_address, pair.source_port);
    (from.into(), (pair.destination_address, pair.destination_port).into())
}

fn ipv6(pair: v2::IPv6) -> (SocketAddr, SocketAddr) {
    let from = (pair.source_address, pair.source_port);
    (from.into(), (pair.destination_address, pair.destination_port).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FROM: &str = "203.0.113.7:5000";
    const TO: &str = "10.0.0.1:10911";

    fn second_version(command: u8, family: u8, payload: &[u8]) -> Vec<u8> {
        let mut bytes = SIGNATURE.to_vec();
        bytes.extend([command, family]);
        bytes.extend((payload.len() as u16).to_be_bytes());
        bytes.extend(payload);
        bytes
    }

    fn addresses() -> Vec<u8> {
        let mut payload = vec![203, 0, 113, 7, 10, 0, 0, 1];
        payload.extend(5000u16.to_be_bytes());
        payload.extend(10911u16.to_be_bytes());
        payload
    }

    /// Reads `header`, whole, with a frame behind it and in every part.
    fn check(header: &[u8]) -> Origin {
        for len in 1..header.len() {
            assert_eq!(read(&header[..len]).unwrap(), Start::Unfinished, "{len} bytes");
        }
        let followed = [header, &[0, 0, 0, 9]].concat();
        let Start::Header(len, origin) = read(&followed).unwrap() else { panic!("no header") };
        assert_eq!(len, header.len());
        origin
    }

    #[test]
    fn both_versions_say_whose_the_connection_is() {
        let wanted = Some((FROM.parse().unwrap(), TO.parse().unwrap()));
        assert_eq!(check(b"PROXY TCP4 203.0.113.7 10.0.0.1 5000 10911\r\n").addresses, wanted);
        let mut payload = addresses();
        payload.extend([0xe0, 0, 3]);
        payload.extend(b"vpc");
        payload.extend([0xe1, 0, 1, 0xff]);
        let origin = check(&second_version(0x21, 0x11, &payload));
        assert_eq!(origin.addresses, wanted);
        assert_eq!(origin.notes, [(0xe0, "vpc".to_owned())]);
        let (from, _) = check(b"PROXY TCP6 2001:db8::1 ::1 1 2\r\n").addresses.unwrap();
        assert_eq!(from.to_string(), "[2001:db8::1]:1");
    }

    #[test]
    fn what_is_written_reads_back() {
        for (from, to) in [(FROM, TO), ("[2001:db8::1]:1", "[::1]:2"), (FROM, "[::1]:2")] {
            let from: SocketAddr = from.parse().unwrap();
            let to: SocketAddr = to.parse().unwrap();
            let (read_from, read_to) = check(&write(from, to)).addresses.unwrap();
            assert_eq!((read_from.ip().to_canonical(), read_from.port()), (from.ip(), from.port()));
            assert_eq!(read_to, to);
        }
    }

    #[test]
    fn a_balancer_that_speaks_for_itself_names_nobody() {
        assert_eq!(check(b"PROXY UNKNOWN\r\n"), Origin::default());
        assert_eq!(check(b"PROXY UNKNOWN ::1 ::1 1 2\r\n"), Origin::default());
        assert_eq!(check(&second_version(0x20, 0x11, &addresses())), Origin::default());
        assert_eq!(check(&second_version(0x21, 0x12, &addresses())), Origin::default());
        assert_eq!(check(&second_version(0x20, 0, &[])), Origin::default());
        assert_eq!(check(&second_version(0x21, 0x31, &[0; 216])), Origin::default());
    }

    #[test]
    fn frames_handshakes_and_prefaces_are_no_headers() {
        for other in [&[0, 0, 1, 0][..], &[0x16, 3, 1], b"PRI * HTTP/2.0", b"GET /", b"PROXX"] {
            assert_eq!(read(other).unwrap(), Start::None);
        }
    }

    #[test]
    fn nonsense_is_refused_and_never_waited_for() {
        let long = format!("PROXY TCP4 {}", "1".repeat(200));
        let cases: [Vec<u8>; 5] = [
            long.into_bytes(),
            b"PROXY TCP4 here there 1 2\r\n".to_vec(),
            b"PROXY TCP4 1.2.3.4 1.2.3.4 1\r\n".to_vec(),
            second_version(0x31, 0x11, &addresses()),
            second_version(0x21, 0x11, &[1, 2]),
        ];
        for bytes in cases {
            assert!(read(&bytes).is_err(), "{bytes:?}");
        }
    }
}
