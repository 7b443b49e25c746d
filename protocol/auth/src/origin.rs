//! The note in a PROXY protocol header by which a proxy shows that it belongs to the broker's cluster.
//!
//! The note is `ferromq`. A proxy that has the cluster credentials adds the time and a signature of the client's
//! address and that time. It is text, because RocketMQ's brokers keep only such notes.

use std::net::SocketAddr;

use protocol::proxy_header::Origin;
use ring::hmac;

use crate::secret::Secret;

/// The type of the note, from the range that the PROXY protocol leaves to applications.
const KIND: u8 = 0xe7;
const MARK: &str = "ferromq";
/// A recorded header cannot be replayed after this time.
const CLOCK_DIFFERENCE_MAX_MS: u64 = 5 * 60 * 1000;

/// The sender of a PROXY protocol header, as far as the header shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// A load balancer or any other program.
    Other,
    /// It calls itself a FerroMQ proxy, but one of the two sides has no cluster credentials.
    Unproven,
    /// A proxy with the cluster credentials.
    Member,
}

/// A signed header that cannot be accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    #[error(
        "the signature in the PROXY protocol header is wrong; give the proxy the same \
         innerClientAuthenticationCredentials as this server"
    )]
    Signature,
    #[error(
        "the time in the PROXY protocol header is more than five minutes from this server's clock; synchronize the \
         clocks of the proxy and this server"
    )]
    Time,
}

/// The type and the text of the note for a connection of `client`. `secret` is that of the cluster credentials.
pub fn note(secret: Option<&Secret>, client: SocketAddr, now_ms: i64) -> (u8, String) {
    let Some(secret) = secret else { return (KIND, MARK.to_owned()) };
    let signature = hmac::sign(&key(secret), signed_text(client, now_ms).as_bytes());
    (KIND, format!("{MARK} {now_ms} {}", const_hex::encode(signature)))
}

/// Checks the note of a header. `secrets` are all valid secrets of the cluster credentials.
pub fn sender(origin: &Origin, secrets: &[Secret], now_ms: i64) -> Result<Sender, Invalid> {
    let mut notes = origin.notes.iter().filter(|(kind, _)| *kind == KIND);
    let note = notes.find_map(|(_, text)| text.strip_prefix(MARK));
    let Some((proof, (client, _))) = note.zip(origin.addresses) else { return Ok(Sender::Other) };
    if proof.is_empty() || secrets.is_empty() {
        return Ok(Sender::Unproven);
    }

    let (time, signature) = proof.trim_start().split_once(' ').ok_or(Invalid::Signature)?;
    let time_ms: i64 = time.parse().map_err(|_| Invalid::Signature)?;
    let signature = const_hex::decode(signature).map_err(|_| Invalid::Signature)?;
    let text = signed_text(client, time_ms);
    let fits = |secret: &Secret| hmac::verify(&key(secret), text.as_bytes(), &signature).is_ok();
    if !secrets.iter().any(fits) {
        return Err(Invalid::Signature);
    }
    if time_ms.abs_diff(now_ms) > CLOCK_DIFFERENCE_MAX_MS {
        return Err(Invalid::Time);
    }
    Ok(Sender::Member)
}

/// A header can carry an IPv4 address as an IPv6 address, so the canonical form is signed.
fn signed_text(client: SocketAddr, time_ms: i64) -> String {
    format!("{} {} {time_ms}", client.ip().to_canonical(), client.port())
}

/// A key of its own keeps these signatures apart from those of requests.
fn key(secret: &Secret) -> hmac::Key {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.reveal().as_bytes());
    hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, b"addresses of clients").as_ref())
}

#[cfg(test)]
mod tests {
    use protocol::proxy_header::{self, Start};

    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;

    /// The header for `client` as a broker with an IPv6 address reads it.
    fn received(client: &str, note: (u8, String)) -> Origin {
        let broker = "[2001:db8::1]:10911".parse().unwrap();
        let header = proxy_header::write_with(client.parse().unwrap(), broker, &[note]);
        let Start::Header(_, origin) = proxy_header::read(&header).unwrap() else {
            panic!("the header is incomplete")
        };
        origin
    }

    #[test]
    fn only_a_recent_signature_of_the_same_address_proves_a_member() {
        let client = "192.0.2.7:4711";
        let secrets = ["current", "previous"].map(Secret::new);
        let signed = |secret: &str, time_ms| {
            note(Some(&Secret::new(secret)), client.parse().unwrap(), time_ms)
        };
        let cases = [
            (client, signed("current", NOW_MS), Ok(Sender::Member)),
            (client, signed("previous", NOW_MS + 300_000), Ok(Sender::Member)),
            (client, signed("current", NOW_MS - 300_001), Err(Invalid::Time)),
            (client, signed("guessed", NOW_MS), Err(Invalid::Signature)),
            ("192.0.2.8:4711", signed("current", NOW_MS), Err(Invalid::Signature)),
            (client, (KIND, format!("ferromq {NOW_MS} ")), Err(Invalid::Signature)),
            (client, note(None, client.parse().unwrap(), NOW_MS), Ok(Sender::Unproven)),
            (client, (0xea, "vpce-1".to_owned()), Ok(Sender::Other)),
        ];
        for (client, note, expected) in cases {
            let origin = received(client, note);
            assert_eq!(sender(&origin, &secrets, NOW_MS), expected, "{origin:?}");
        }

        let origin = received(client, signed("current", NOW_MS));
        assert_eq!(sender(&origin, &[], NOW_MS), Ok(Sender::Unproven));
    }
}
