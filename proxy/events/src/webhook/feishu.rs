//! Verifies and decrypts the events of Feishu and Lark.

use bytes::Bytes;
use serde::Deserialize;

use super::outcome::{Answer, Rejection, Verified};
use super::request::Request;
use super::schemes::{challenge, check_token};
use super::signature::{base64, check_time, decrypt, matches, require, sha256};
use super::source::Verify;
use crate::rule::HIDDEN;

const BLOCK_BYTES: u8 = 16;

/// The fields that verification needs. Events of version 1.0 have the token at the top level, and those of 2.0 in `header`.
#[derive(Default, Deserialize)]
struct Envelope {
    encrypt: Option<String>,
    token: Option<String>,
    header: Option<Header>,
}

#[derive(Deserialize)]
struct Header {
    token: Option<String>,
}

pub(super) fn verify(
    verify: &Verify,
    request: &Request,
    now_ms: i64,
) -> Result<Verified, Rejection> {
    let envelope: Envelope = serde_json::from_slice(&request.body).unwrap_or_default();
    let has_key = verify.encryption_key.is_some();
    if envelope.encrypt.is_some() && !has_key {
        return Err(Rejection::Encrypted);
    }
    // A wrong key can produce valid padding by chance, but not JSON.
    let is_json = |content: &Vec<u8>| serde_json::from_slice::<Envelope>(content).is_ok();
    let content = envelope.encrypt.as_deref().and_then(|text| {
        verify.encryption_keys().filter_map(|key| decrypt_event(key, text)).find(is_json)
    });
    let body = content.as_deref().unwrap_or(&request.body);
    let Envelope { token, header, .. } = serde_json::from_slice(body).unwrap_or_default();
    let token = header.and_then(|header| header.token).or(token);
    let has_token = token.as_ref().is_some_and(|token| check_token(verify, token).is_ok());
    let needs_token = verify.secret.is_some();
    // Feishu does not sign the handshake. The order of the checks below ensures that an error reveals nothing about
    // the padding of a forged ciphertext.
    if let Some(challenge) = challenge(body)
        && (has_token || !needs_token && content.is_some())
    {
        return Ok(Verified::Handshake(Answer::challenge(&challenge)));
    }
    if has_key {
        let is_signed = request.header("x-lark-signature").is_some();
        require(envelope.encrypt.is_none() || is_signed)?;
        check_signature(verify, request, now_ms)?;
        require(envelope.encrypt.is_none() || content.is_some())?;
    }
    require(has_token || has_key && (token.is_none() || !needs_token))?;
    Ok(Verified::Event { content, answer: Some(r#"{"msg":"success"}"#.to_owned()) })
}

fn check_signature(verify: &Verify, request: &Request, now_ms: i64) -> Result<(), Rejection> {
    let given = request.required_header("x-lark-signature")?;
    let timestamp = request.required_header("x-lark-request-timestamp")?;
    let nonce = request.required_header("x-lark-request-nonce")?;
    let expected = |key: &str| {
        sha256(&[timestamp.as_bytes(), nonce.as_bytes(), key.as_bytes(), &request.body])
    };
    require(verify.encryption_keys().any(|key| matches(given, &expected(key))))?;
    check_time(timestamp, verify.tolerance(), now_ms)
}

pub(super) fn decrypt_event(key: &str, encrypted: &str) -> Option<Vec<u8>> {
    let bytes = base64(encrypted)?;
    let (iv, data) = bytes.split_at_checked(BLOCK_BYTES.into())?;
    decrypt(&sha256(&[key.as_bytes()]), iv, data, BLOCK_BYTES)
}

/// Masks the verification token in a body.
pub(super) fn without_tokens(verify: &Verify, body: &[u8]) -> Bytes {
    let mask = |text: String, token: &str| {
        text.replace(&serde_json::json!(token).to_string(), &format!("\"{HIDDEN}\""))
    };
    verify.secrets().fold(String::from_utf8_lossy(body).into_owned(), mask).into()
}
