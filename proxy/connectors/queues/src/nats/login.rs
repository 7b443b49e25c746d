//! The credentials in the `CONNECT` line of NATS: a password, a token, or the signature of an NKey.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use connector::SinkError;
use events::rule::Auth;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::Value;

const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
/// The first byte of a user's public key, which makes its text begin with `U`.
const USER_PREFIX: u8 = 20 << 3;
const SEED_CHARACTERS: usize = 58;

/// Adds the credentials to the options. A password that has the form of a seed is never sent.
pub(super) fn add(auth: &Auth, nonce: Option<&str>, options: &mut Value) -> Result<(), SinkError> {
    match auth {
        Auth::Bearer { token } => options["auth_token"] = token.as_str().into(),
        Auth::Basic { username, password } if is_seed(password.trim()) => {
            let damaged =
                || SinkError::retryable("the NKey seed in the password has a wrong checksum");
            let key = key_pair(password.trim()).ok_or_else(damaged)?;
            // Like the official clients, this refuses to sign what could be a JSON document.
            let nonce = nonce.filter(|nonce| !nonce.starts_with('{'));
            let nonce =
                nonce.ok_or_else(|| SinkError::retryable("the server does not accept NKeys"))?;
            options["sig"] = URL_SAFE_NO_PAD.encode(key.sign(nonce.as_bytes())).into();
            if username.starts_with("eyJ") {
                options["jwt"] = username.trim().into();
            } else {
                options["nkey"] = public_key(&key).into();
            }
        }
        Auth::Basic { username, password } => {
            options["user"] = username.as_str().into();
            options["pass"] = password.as_str().into();
        }
        _ => {}
    }
    Ok(())
}

fn is_seed(text: &str) -> bool {
    text.len() == SEED_CHARACTERS
        && text.starts_with("SU")
        && text.bytes().all(|it| ALPHABET.contains(&it))
}

/// A seed is two bytes of prefix, 32 bytes of key and a checksum, in Base32.
fn key_pair(seed: &str) -> Option<Ed25519KeyPair> {
    let digits = seed.bytes().filter_map(|letter| ALPHABET.iter().position(|it| *it == letter));
    let bytes = regroup(digits.map(|digit| digit as u8), 5, 8);
    let (data, sum) = bytes.split_last_chunk::<2>()?;
    let key = data.get(2..).filter(|_| checksum(data) == *sum)?;
    Ed25519KeyPair::from_seed_unchecked(key).ok()
}

fn public_key(key: &Ed25519KeyPair) -> String {
    let mut bytes = [&[USER_PREFIX], key.public_key().as_ref()].concat();
    bytes.extend(checksum(&bytes));
    regroup(bytes.into_iter(), 8, 5)
        .into_iter()
        .map(|digit| char::from(ALPHABET[usize::from(digit)]))
        .collect()
}

/// Converts groups of `from` bits to groups of `to` bits, and drops an incomplete last group.
fn regroup(groups: impl Iterator<Item = u8>, from: u32, to: u32) -> Vec<u8> {
    let mut out = Vec::new();
    let mut buffer = 0_u32;
    let mut bits = 0;
    for group in groups {
        (buffer, bits) = (buffer << from | u32::from(group), bits + from);
        while bits >= to {
            bits -= to;
            out.push((buffer >> bits & ((1 << to) - 1)) as u8);
        }
    }
    out
}

/// CRC-16/XMODEM, least significant byte first.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let shift = |sum: u16, _| if sum & 0x8000 == 0 { sum << 1 } else { sum << 1 ^ 0x1021 };
    bytes.iter().fold(0, |sum, byte| (0..8).fold(sum ^ u16::from(*byte) << 8, shift)).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_seed_signs_the_nonce_and_is_not_sent() {
        let seed = "SUAACAIBAEAQCAIBAEAQCAIBAEAQCAIBAEAQCAIBAEAQCAIBAEAQCAN7EY";
        let login = |username: &str, seed: &str| {
            let auth = Auth::Basic { username: username.into(), password: seed.into() };
            let mut options = json!({});
            add(&auth, Some("nonce"), &mut options).map(|()| options)
        };
        let options = login("eyJ0.e30.c2ln", seed).unwrap();
        assert_eq!(options.as_object().unwrap().len(), 2);
        assert_eq!(
            (&options["jwt"], options["sig"].as_str().unwrap().len()),
            (&json!("eyJ0.e30.c2ln"), 86)
        );
        assert_eq!(
            login("", seed).unwrap()["nkey"],
            "UCFIRY65OQE7DFP5KLNS2PF2LVZMUZYJX4OZIEQ36N2IQANUB5XVZ45L"
        );
        assert!(login("", &seed.replacen("CAIB", "CAIC", 1)).is_err());
    }
}
