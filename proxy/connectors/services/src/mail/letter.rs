//! Builds the email for an event. Values from the event cannot add headers or recipients.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use connector::{CompiledTarget, Delivery, Settings, SinkError};
use lettre::Message;
use lettre::message::header::{ContentTransferEncoding, ContentType, HeaderName, HeaderValue};
use lettre::message::{Mailbox, MessageBuilder};

use crate::text;

const MAILBOX_BYTES_MAX: usize = 500;
const SUBJECT_BYTES_MAX: usize = 2000;
/// An encoded word with this many bytes fits on the first line of the subject.
const WORD_BYTES_MAX: usize = 39;

/// Returns the message, and its body before encoding.
pub(super) fn build(
    target: &CompiledTarget,
    settings: &Settings,
    delivery: &Delivery<'_>,
) -> Result<(Message, String), SinkError> {
    let event = target.outgoing(delivery)?;
    let from = mailbox(settings.text("from").unwrap_or_default()).map_err(SinkError::retryable)?;
    let id =
        text::hash(format!("{}\n{}", delivery.id, delivery.replay.unwrap_or_default()).as_bytes());
    let domain = Some(from.email.domain()).filter(|it| it.is_ascii()).unwrap_or("ferromq.invalid");
    let id = format!("<{id}@{domain}>");
    let mut builder = Message::builder().message_id(Some(id)).from(from);
    type Add = fn(MessageBuilder, Mailbox) -> MessageBuilder;
    let fields: [(&str, Add); 4] = [
        ("to", MessageBuilder::to),
        ("cc", MessageBuilder::cc),
        ("bcc", MessageBuilder::bcc),
        ("replyTo", MessageBuilder::reply_to),
    ];
    for (key, add) in fields {
        let values = match settings.text(key) {
            Some(_) => settings.list(key),
            None => Vec::from_iter(target.text(key, &event)?),
        };
        for value in values.iter().filter(|value| key == "to" || !value.is_empty()) {
            let parsed = mailbox(value).map_err(|why| SinkError::refused(format!("`{key}` {why}")));
            builder = add(builder, parsed?);
        }
    }
    let subject = subject(&target.text("subject", &event)?.unwrap_or_else(|| event.kind.clone()))?;
    let is_html = settings.text("format") == Some("html");
    let escape = |value: &str| if is_html { escape_html(value) } else { value.to_owned() };
    let body = text::escaped(target, "body", &event, escape)?;
    // This header keeps servers from sending automatic replies.
    let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
    let message = builder
        .raw_header(subject)
        .raw_header(HeaderValue::new(automatic, "auto-generated".to_owned()))
        .header(if is_html { ContentType::TEXT_HTML } else { ContentType::TEXT_PLAIN })
        .header(ContentTransferEncoding::Base64)
        .body(body.clone().into_bytes());
    Ok((message.map_err(SinkError::refused)?, body))
}

/// Parses one address with an optional name. Servers interpret `%` and `!` in an address as a route.
pub(super) fn mailbox(text: &str) -> Result<Mailbox, String> {
    let is_plain = text.len() <= MAILBOX_BYTES_MAX && !text.contains(char::is_control);
    let parsed = text.parse::<Mailbox>().ok().filter(|_| is_plain);
    parsed.filter(|it| !it.email.user().contains(['"', '%', '!', '@'])).ok_or_else(|| {
        format!(
            "must be one address, such as `ann@example.com` or `Ann <ann@example.com>`, of at most \
             {MAILBOX_BYTES_MAX} bytes"
        )
    })
}

pub(super) fn check_mailbox(text: &str) -> Result<(), String> {
    mailbox(text).map(drop)
}

/// Encodes a subject that is long, is not ASCII, or would itself be taken for encoded words.
fn subject(subject: &str) -> Result<HeaderValue, SinkError> {
    if subject.len() > SUBJECT_BYTES_MAX {
        let limit = SUBJECT_BYTES_MAX;
        return Err(SinkError::refused(format!("`subject` exceeds the limit of {limit} bytes")));
    }
    let name = HeaderName::new_from_ascii_str("Subject");
    let subject = subject.replace(char::is_control, " ");
    if subject.is_ascii() && subject.len() <= 200 && !subject.contains("=?") {
        return Ok(HeaderValue::new(name, subject));
    }
    let mut words = Vec::new();
    let mut rest = subject.as_str();
    while !rest.is_empty() {
        let word = text::prefix(rest, WORD_BYTES_MAX);
        words.push(format!("=?utf-8?b?{}?=", BASE64.encode(word)));
        rest = &rest[word.len()..];
    }
    Ok(HeaderValue::dangerous_new_pre_encoded(name, subject, words.join("\r\n ")))
}

fn escape_html(value: &str) -> String {
    let entities = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&quot;"), ('\'', "&#39;")];
    entities.into_iter().fold(value.to_owned(), |text, (c, entity)| text.replace(c, entity))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_neither_adds_nor_hides_a_recipient() {
        for name in [r#""a\" <e@example.com>, \"b""#, r#""a\\""#, r#""a, b; (c)""#, r#""""#, "A. B"]
        {
            let Ok(to) = mailbox(&format!("{name} <a@example.com>")) else { continue };
            let other = mailbox("b@example.com").unwrap();
            let message = Message::builder().from(other.clone()).cc(to).cc(other);
            let message = message.body(String::new()).unwrap();
            let recipients = Vec::from_iter(message.envelope().to().iter().map(|it| it.user()));
            assert_eq!(recipients, ["a", "b"], "{name}");
        }
    }

    #[test]
    fn a_recipient_is_exactly_one_address() {
        for good in ["a@example.com", "o'b+x@example.com", "张三 <a@example.com>"] {
            assert_eq!(check_mailbox(good), Ok(()), "{good}");
        }
        for bad in [
            "",
            "a@example.com, b@example.com",
            "a@example.com b@example.com",
            "A <a@example.com>, B <b@example.com>",
            "a@example.com\r\nBcc: b@example.com",
            "a%example.org@example.com",
            "\"a>b\"@example.com",
        ] {
            assert!(check_mailbox(bad).is_err(), "{bad}");
        }
    }
}
