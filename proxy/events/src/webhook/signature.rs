//! The cryptography and the timestamp check that the verification schemes share.

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use cbc::cipher::block_padding::NoPadding;
use cbc::cipher::{BlockModeDecrypt as _, KeyIvInit as _};
use ring::{digest, hmac};
use subtle::ConstantTimeEq as _;

use super::outcome::Rejection;

/// A Unix time from this value on counts milliseconds. In seconds, it would be after the year 5000.
const MILLISECONDS_FROM: i64 = 100_000_000_000;

pub(super) fn hmac(algorithm: hmac::Algorithm, key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
    let mut context = hmac::Context::with_key(&hmac::Key::new(algorithm, key));
    parts.iter().for_each(|part| context.update(part));
    context.sign().as_ref().to_vec()
}

pub(super) fn hash(algorithm: &'static digest::Algorithm, parts: &[&[u8]]) -> Vec<u8> {
    let mut context = digest::Context::new(algorithm);
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().to_vec()
}

pub(super) fn sha256(parts: &[&[u8]]) -> Vec<u8> {
    hash(&digest::SHA256, parts)
}

/// Whether a signature, in hexadecimal or Base64, equals the expected bytes. The comparison takes constant time.
pub(super) fn matches(given: &str, expected: &[u8]) -> bool {
    let is_hex =
        given.to_ascii_lowercase().as_bytes().ct_eq(const_hex::encode(expected).as_bytes());
    is_hex.into() || base64(given).is_some_and(|given| given.ct_eq(expected).into())
}

/// Compares hashes, so that the time reveals neither the content nor the length of the secret.
pub(super) fn is_same_secret(given: &str, secret: &str) -> bool {
    sha256(&[given.as_bytes()]).ct_eq(&sha256(&[secret.as_bytes()])).into()
}

pub(super) fn require(is_match: bool) -> Result<(), Rejection> {
    if is_match { Ok(()) } else { Err(Rejection::Mismatch) }
}

/// Decodes either Base64 alphabet, with or without padding and line breaks. Unused bits may be set, as they are in
/// DingTalk's keys.
pub(super) fn base64(text: &str) -> Option<Vec<u8>> {
    const CONFIG: GeneralPurposeConfig = GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::RequireNone)
        .with_decode_allow_trailing_bits(true);
    const ENGINE: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, CONFIG);
    let text = text.replace(['\r', '\n'], "").replace('-', "+").replace('_', "/");
    ENGINE.decode(text.trim_end_matches('=')).ok()
}

/// Decrypts AES-256-CBC, and removes PKCS #7 padding of up to `padding_max` bytes.
pub(super) fn decrypt(key: &[u8], iv: &[u8], data: &[u8], padding_max: u8) -> Option<Vec<u8>> {
    let mut data = data.to_vec();
    let decryptor = cbc::Decryptor::<aes::Aes256>::new_from_slices(key, iv).ok()?;
    decryptor.decrypt_padded::<NoPadding>(&mut data).ok()?;
    let padding = data.last().copied().filter(|padding| (1..=padding_max).contains(padding))?;
    let removed = data.split_off(data.len().checked_sub(padding.into())?);
    removed.iter().all(|byte| *byte == padding).then_some(data)
}

/// Checks that a signed timestamp is within `tolerance` seconds of the current time. A tolerance of 0 accepts any time.
pub(super) fn check_time(timestamp: &str, tolerance: u32, now_ms: i64) -> Result<(), Rejection> {
    if tolerance == 0 {
        return Ok(());
    }
    let seconds = parse_ms(timestamp).ok_or(Rejection::Timestamp)?.abs_diff(now_ms) / 1000;
    if seconds > tolerance.into() {
        return Err(Rejection::Expired { seconds, tolerance });
    }
    Ok(())
}

fn parse_ms(text: &str) -> Option<i64> {
    if let Ok(number) = text.parse::<i64>() {
        return Some(if number < MILLISECONDS_FROM { number.saturating_mul(1000) } else { number });
    }
    let time = match text.splitn(4, ' ').collect::<Vec<_>>()[..] {
        // The default format of Go: `2026-01-31 08:15:00.5 +0800 CST`.
        [date, time, offset, _] => format!("{date}T{time}{offset}"),
        _ => text.to_owned(),
    };
    Some(time.parse::<jiff::Timestamp>().ok()?.as_millisecond())
}
