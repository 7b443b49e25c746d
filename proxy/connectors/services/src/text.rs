//! Prepares text from events and servers for requests and error messages.

use connector::{CompiledTarget, Dialer, SinkError};
use events::event::Event;
use events::rule::Parameter;
use events::transform::{Form, Segment};
use json::Value;
use ring::digest::{SHA256, digest};

/// An error message quotes at most this many bytes of a response.
const QUOTED_BYTES_MAX: usize = 600;

/// The beginning of a server's message, on one line and without the connection's secrets.
pub(crate) fn quote(dialer: &Dialer, message: &str) -> String {
    prefix(dialer.redact(message).trim(), QUOTED_BYTES_MAX).replace(char::is_control, " ")
}

/// The longest beginning of `text` that has at most `bytes` bytes.
pub(crate) fn prefix(text: &str, bytes: usize) -> &str {
    let end = (0..=bytes.min(text.len())).rfind(|end| text.is_char_boundary(*end));
    &text[..end.unwrap_or_default()]
}

/// The first half of the SHA-256 hash, as 32 hexadecimal digits.
pub(crate) fn hash(bytes: &[u8]) -> String {
    const_hex::encode(&digest(&SHA256, bytes).as_ref()[..16])
}

/// Validates a JSON object and puts it on one line. All values keep their bytes.
pub(crate) fn object_line(data: &[u8]) -> Result<String, SinkError> {
    let parsed =
        json::parse(data).map_err(|why| SinkError::refused(format!("the data is {why}")))?;
    if !matches!(parsed.value, Value::Object(_)) {
        let kind = parsed.value.kind();
        return Err(SinkError::refused(format!("the data must be a JSON object, not {kind}")));
    }
    // A string in valid JSON contains no literal line break.
    Ok(String::from_utf8_lossy(data).replace(['\r', '\n'], " "))
}

/// Computes the parameter `key`, or takes the event's data if it is not set. `escape` is applied to everything that
/// comes from the event, but not to the text that the author of the target has written.
pub(crate) fn escaped(
    target: &CompiledTarget,
    key: &str,
    event: &Event,
    escape: impl Fn(&str) -> String,
) -> Result<String, SinkError> {
    match target.target.config.get(key) {
        None => {
            let data = event.readable_data().map_err(SinkError::refused)?;
            let binary = |_| SinkError::refused(format!("the data is not UTF-8; set `{key}`"));
            std::str::from_utf8(data).map(escape).map_err(binary)
        }
        Some(Parameter::Made(made)) if matches!(made.form, Form::Original | Form::JsonPath) => {
            Ok(escape(&target.text(key, event)?.unwrap_or_default()))
        }
        Some(_) => {
            let parts = target.segments(key, event)?.into_iter().map(|segment| match segment {
                Segment::Literal(text) => text,
                Segment::Value(value) => escape(&value),
            });
            Ok(parts.collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_loses_its_line_breaks_and_nothing_else() {
        let line = object_line(b"{\r\n\"a\": 1.10, \"b\": \"x\\ny\"\n}").unwrap();
        assert_eq!(line, "{  \"a\": 1.10, \"b\": \"x\\ny\" }");
        for bad in [&b"{}\n{}"[..], b"[]", b"", b"{\"a\":\"x\ny\"}", b"{\"a\":\"\xff\"}"] {
            assert!(object_line(bad).unwrap_err().is_refusal);
        }
    }
}
