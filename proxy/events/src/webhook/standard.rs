//! Verifies requests according to Standard Webhooks, and answers its endpoint verification.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::hmac::HMAC_SHA256;

use super::outcome::{Answer, Rejection, Verified};
use super::request::Request;
use super::signature::{base64, check_time, hmac, matches, require};
use super::source::{STANDARD_PREFIX, Verify};

pub(super) fn verify(
    verify: &Verify,
    request: &Request,
    now_ms: i64,
) -> Result<Verified, Rejection> {
    if let Some(challenge) = request.header("webhook-challenge") {
        // The challenge is not signed. The response uses a derived key, so it is never the signature of a webhook.
        let key = verify.secrets().flat_map(keys).next().ok_or(Rejection::Mismatch)?;
        let key = hmac(HMAC_SHA256, &key, &[b"wev-v1"]);
        let response = BASE64.encode(hmac(HMAC_SHA256, &key, &[challenge.as_bytes()]));
        let header = Some(("webhook-challenge-response", format!("v1,{response}")));
        return Ok(Verified::Handshake(Answer { status: 204, header, body: String::new() }));
    }
    check_signature(verify, request, now_ms).map(|()| Verified::PLAIN)
}

pub(super) fn check_signature(
    verify: &Verify,
    request: &Request,
    now_ms: i64,
) -> Result<(), Rejection> {
    // Svix sends the same headers with its own prefix.
    let is_svix = request.header("webhook-id").is_none() && request.header("svix-id").is_some();
    let prefix = if is_svix { "svix" } else { "webhook" };
    let header = |name: &str| request.required_header(&format!("{prefix}-{name}"));
    let signatures = header("signature")?;
    let id = header("id")?;
    let timestamp = header("timestamp")?;
    let is_signed = |key: Vec<u8>| {
        request.signed_bodies().any(|body| {
            let parts = [id.as_bytes(), b".", timestamp.as_bytes(), b".", body];
            let expected = hmac(HMAC_SHA256, &key, &parts);
            let mut given = signatures.split(' ').filter_map(|it| it.strip_prefix("v1,"));
            given.any(|given| matches(given, &expected))
        })
    };
    require(verify.secrets().flat_map(keys).any(is_signed))?;
    check_time(timestamp, verify.tolerance(), now_ms)
}

/// The keys that a secret can mean. The reference libraries decode a secret without the prefix, but some senders use
/// its text.
fn keys(secret: &str) -> impl Iterator<Item = Vec<u8>> {
    let encoded = secret.strip_prefix(STANDARD_PREFIX);
    let decoded = base64(encoded.unwrap_or(secret)).filter(|key| !key.is_empty());
    decoded.into_iter().chain(encoded.is_none().then(|| secret.into()))
}
