//! The limits and the signatures of the chat services.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use connector::percent_encode;
use ring::hmac;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    DingTalk,
    Feishu,
    WeCom,
    Slack,
}

impl Service {
    pub(super) fn per_minute(self) -> usize {
        match self {
            Self::DingTalk | Self::WeCom => 20,
            Self::Feishu => 100,
            Self::Slack => 60,
        }
    }

    /// The size limits of a message's text and of the whole request, in bytes.
    pub(super) fn bytes_max(self, is_markdown: bool) -> (usize, usize) {
        match self {
            Self::DingTalk => (usize::MAX, 20_000),
            // The signature is added later.
            Self::Feishu => (usize::MAX, 19_900),
            Self::WeCom => (if is_markdown { 4096 } else { 2048 }, usize::MAX),
            Self::Slack => (40_000, usize::MAX),
        }
    }

    /// Adds the signature to the URL or to the body, which is a JSON object. WeCom and Slack have none.
    pub(super) fn sign(self, secret: &str, now_ms: i64, url: &mut String, body: &mut String) {
        let mac = |key: &str, text: &str| {
            let key = hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes());
            BASE64.encode(hmac::sign(&key, text.as_bytes()))
        };
        match self {
            Self::DingTalk if !secret.is_empty() => {
                let sign = percent_encode(&mac(secret, &format!("{now_ms}\n{secret}")));
                let separator = if url.contains('?') { '&' } else { '?' };
                url.push_str(&format!("{separator}timestamp={now_ms}&sign={sign}"));
            }
            Self::Feishu if !secret.is_empty() => {
                let seconds = now_ms / 1000;
                let sign = mac(&format!("{seconds}\n{secret}"), "");
                let rest = body.trim_start().strip_prefix('{').unwrap_or("}").trim_start();
                let comma = if rest.starts_with('}') { "" } else { "," };
                *body = format!(r#"{{"timestamp":"{seconds}","sign":"{sign}"{comma}{rest}"#);
            }
            _ => {}
        }
    }
}
