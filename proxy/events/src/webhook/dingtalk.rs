//! Verifies the encrypted event callbacks and the robot messages of DingTalk.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use cbc::cipher::block_padding::NoPadding;
use cbc::cipher::{BlockModeEncrypt as _, KeyIvInit as _};
use ring::digest::SHA1_FOR_LEGACY_USE_ONLY as SHA1;
use ring::hmac::HMAC_SHA256;
use serde::Deserialize;
use serde_json::{Value, json};

use super::outcome::{Answer, Rejection, Verified};
use super::request::Request;
use super::signature::{base64, check_time, decrypt, hash, hmac, matches, require};
use super::source::Verify;

/// DingTalk pads to twice the block size of AES.
const PADDING_BYTES: u8 = 32;
/// The length of the random prefix of a message, and of the part of the key that is also the initialization vector.
const BLOCK_BYTES: usize = 16;

#[derive(Deserialize)]
struct Envelope {
    encrypt: String,
}

/// The plain text of a callback.
struct Message {
    content: Vec<u8>,
    /// The id of the app or company, which the response must repeat.
    owner: Vec<u8>,
}

pub(super) fn verify(
    verify: &Verify,
    request: &Request,
    now_ms: i64,
    random: [u8; 16],
) -> Result<Verified, Rejection> {
    let envelope = serde_json::from_slice::<Envelope>(&request.body).ok();
    if verify.encryption_key.is_none() {
        return envelope
            .map_or_else(|| robot(verify, request, now_ms), |_| Err(Rejection::Encrypted));
    }
    let encrypted =
        envelope.ok_or_else(|| Rejection::Missing("field", "encrypt".to_owned()))?.encrypt;
    let parameter = |name: &str, other: &str| {
        let found = request.parameter(name).or_else(|| request.parameter(other));
        found.ok_or_else(|| Rejection::Missing("query parameter", name.to_owned()))
    };
    let given = parameter("msg_signature", "signature")?;
    let timestamp = parameter("timestamp", "timeStamp")?;
    let nonce = parameter("nonce", "nonce")?;
    let is_signer = |token: &&str| matches(given, &sign([token, timestamp, nonce, &encrypted]));
    let token = verify.secrets().find(is_signer).ok_or(Rejection::Mismatch)?;
    check_time(timestamp, verify.tolerance(), now_ms)?;
    let mut keys = verify.encryption_keys().filter_map(base64);
    let opened = keys.find_map(|key| Some((open(&key, &encrypted)?, key)));
    let (Message { content, owner }, key) = opened.ok_or(Rejection::Mismatch)?;

    let event: Value = serde_json::from_slice(&content).unwrap_or_default();
    let is_handshake = matches!(
        event["EventType"].as_str(),
        Some("check_url" | "check_create_suite_url" | "check_update_suite_url")
    );
    let reply = event["Random"].as_str().filter(|_| is_handshake).unwrap_or("success");
    let sealed = seal(&key, random, &Message { content: reply.into(), owner });
    let sealed = sealed.ok_or(Rejection::Mismatch)?;
    let signature = const_hex::encode(sign([token, timestamp, nonce, &sealed]));
    let answer = json!({"msg_signature": signature, "timeStamp": timestamp, "nonce": nonce,
        "encrypt": sealed})
    .to_string();
    Ok(match is_handshake {
        true => Verified::Handshake(Answer::ok(answer)),
        false => Verified::Event { content: Some(content), answer: Some(answer) },
    })
}

/// A robot signs only the timestamp, with the app's secret.
fn robot(verify: &Verify, request: &Request, now_ms: i64) -> Result<Verified, Rejection> {
    let given = request.required_header("sign")?;
    let timestamp = request.required_header("timestamp")?;
    let expected =
        |secret: &[u8]| hmac(HMAC_SHA256, secret, &[timestamp.as_bytes(), b"\n", secret]);
    require(verify.secrets().any(|secret| matches(given, &expected(secret.as_bytes()))))?;
    check_time(timestamp, verify.tolerance(), now_ms)?;
    // DingTalk posts a response to the chat unless it has this type.
    Ok(Verified::Event { content: None, answer: Some(r#"{"msgtype":"empty"}"#.to_owned()) })
}

fn sign(mut parts: [&str; 4]) -> Vec<u8> {
    parts.sort_unstable();
    hash(&SHA1, &parts.map(str::as_bytes))
}

/// The plain text consists of 16 random bytes, the length of the content, the content and the owner.
fn open(key: &[u8], encrypted: &str) -> Option<Message> {
    let plain = decrypt(key, key.get(..BLOCK_BYTES)?, &base64(encrypted)?, PADDING_BYTES)?;
    let (length, rest) = plain.get(BLOCK_BYTES..)?.split_first_chunk()?;
    let (content, owner) = rest.split_at_checked(u32::from_be_bytes(*length).try_into().ok()?)?;
    Some(Message { content: content.to_vec(), owner: owner.to_vec() })
}

fn seal(key: &[u8], random: [u8; 16], message: &Message) -> Option<String> {
    let length = u32::try_from(message.content.len()).ok()?.to_be_bytes();
    let mut data = [&random[..], &length, &message.content, &message.owner].concat();
    let padded = (data.len() + 1).next_multiple_of(PADDING_BYTES.into());
    data.resize(padded, u8::try_from(padded - data.len()).ok()?);
    let encryptor = cbc::Encryptor::<aes::Aes256>::new_from_slices(key, key.get(..BLOCK_BYTES)?);
    Some(BASE64.encode(encryptor.ok()?.encrypt_padded::<NoPadding>(&mut data, padded).ok()?))
}
