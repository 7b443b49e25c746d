//! Receives webhooks: verifies the sender of a request, answers handshakes, and converts the request to an event.

mod addresses;
mod dingtalk;
mod feishu;
mod form;
mod mapping;
mod outcome;
mod request;
mod schemes;
mod signature;
mod source;
mod standard;
mod template;

pub use mapping::delivery_id;
pub use outcome::{Answer, Rejection};
pub use request::Request;
pub use schemes::challenge;
pub use source::{Algorithm, Rotation, Scheme, Source, Verify};

use crate::event::Event;
use outcome::Verified;

/// A secret of this length does not occur in another value by chance.
const DISTINCT_SECRET_BYTES: usize = 8;

/// The values that [`receive`] cannot compute without a clock or a random number generator.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    pub now_ms: i64,
    /// An id that no other event has.
    pub unique_id: &'a str,
    pub random: [u8; 16],
}

/// The result of an accepted request.
#[derive(Debug)]
pub struct Receipt {
    /// The event that must be stored before the answer is sent. A handshake has none.
    pub event: Option<Event>,
    pub answer: Answer,
}

/// Verifies a request to a source, and converts it to an event.
pub fn receive(
    source: &Source,
    mut request: Request,
    context: &Context<'_>,
) -> Result<Receipt, Rejection> {
    addresses::check(source, &request)?;
    let verify = &source.verify;
    let verified = match verify.scheme {
        Scheme::Github => schemes::github(verify, &request),
        Scheme::Gitlab => schemes::gitlab(verify, &request, context.now_ms),
        Scheme::Stripe => schemes::stripe(verify, &request, context.now_ms),
        Scheme::Shopify => schemes::shopify(verify, &request),
        Scheme::Slack => schemes::slack(verify, &request, context.now_ms),
        Scheme::Feishu => feishu::verify(verify, &request, context.now_ms),
        Scheme::Dingtalk => dingtalk::verify(verify, &request, context.now_ms, context.random),
        Scheme::Standard => standard::verify(verify, &request, context.now_ms),
        Scheme::Hmac => schemes::generic_hmac(verify, &request, context.now_ms),
        Scheme::Token => schemes::token(verify, &request),
        Scheme::Address => Ok(Verified::PLAIN),
    };
    let (content, answer) = match verified? {
        Verified::Handshake(answer) => return Ok(Receipt { event: None, answer }),
        Verified::Event { content, answer } => (content, answer),
    };
    if let Some(content) = content {
        request.replace_body(content);
    }
    remove_secrets(verify, &mut request);
    let path = format!("/webhooks/{}/{}", source.bus, source.name);
    let mut event = request.to_event(String::new(), path, String::new());
    mapping::set_type_and_id(source, &request, context.unique_id, &mut event);
    let body = answer.unwrap_or_else(|| serde_json::json!({ "id": event.id }).to_string());
    // HTTP forbids a body with these statuses.
    let body = if matches!(source.status, 204 | 205) { String::new() } else { body };
    Ok(Receipt { event: Some(event), answer: Answer { status: source.status, header: None, body } })
}

/// Removes the values with which a reader of the bus could forge requests. Gateways copy the URL into headers such as
/// `X-Original-URI`, so the names alone are not enough.
fn remove_secrets(verify: &Verify, request: &mut Request) {
    let reveals = |value: &str| {
        verify.secrets().any(|secret| {
            value == secret || secret.len() >= DISTINCT_SECRET_BYTES && value.contains(secret)
        })
    };
    let is_credential = |name: &str| match verify.scheme {
        Scheme::Token => verify.header.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(name)),
        // The signature of a DingTalk robot does not cover the body, so it is as sensitive as a password.
        Scheme::Dingtalk => name == "sign",
        _ => false,
    };
    request.query.retain(|(_, value)| !reveals(value));
    request.headers.retain(|(name, value)| {
        let spaced = value.replace('+', " ");
        let decoded = percent_encoding::percent_decode_str(&spaced).decode_utf8_lossy();
        !is_credential(name) && !reveals(value) && !reveals(&decoded)
    });
    // Feishu sends its verification token in the body.
    if verify.scheme == Scheme::Feishu {
        request.body = feishu::without_tokens(verify, &request.body);
    }
}

#[cfg(test)]
mod tests;
