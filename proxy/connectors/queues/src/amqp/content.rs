//! Reads the properties and the headers of a message.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes};
use connector::SinkError;
use remoting::clock;

use crate::message::Message;
use crate::wire::{Fields, malformed};

/// The depth to which tables and arrays in a header may be nested.
const DEPTH_MAX: usize = 32;
/// The end of the year 9999.
const SECONDS_MAX: u64 = 253_402_000_000;
/// The attribute for each property, in the order of the flags, and the width of a property that is a number.
const PROPERTIES: [(&str, usize); 13] = [
    ("datacontenttype", 0),
    ("contentencoding", 0),
    ("headers", 0),
    ("deliverymode", 1),
    ("priority", 1),
    ("correlationid", 0),
    ("replyto", 0),
    ("expiration", 0),
    ("id", 0),
    ("time", 8),
    ("messagetype", 0),
    ("userid", 0),
    ("appid", 0),
];

enum Value {
    Bytes(Bytes),
    Json(String),
}

/// Copies the properties of a content header, which begin with their flags, into a message.
pub(super) fn read_properties(mut fields: Fields, message: &mut Message) -> Result<(), SinkError> {
    let flags = fields.number(2)?;
    let mut headers = Fields(Bytes::new());
    for (index, (name, width)) in PROPERTIES.into_iter().enumerate() {
        match (name, width) {
            _ if flags & (0x8000 >> index) == 0 => {}
            ("headers", _) => headers = Fields(fields.sized(4)?),
            ("time", _) => match fields.number(width)? {
                seconds @ ..=SECONDS_MAX => {
                    message.event.time = Some(clock::rfc3339(seconds as i64 * 1000))
                }
                other => message.attribute("timestamp", other.to_string().as_bytes()),
            },
            (_, 0) => message.attribute(name, &fields.sized(1)?),
            _ => message.attribute(name, fields.number(width)?.to_string().as_bytes()),
        }
    }
    while !headers.0.is_empty() {
        let name = headers.sized(1)?;
        match value(&mut headers, 0)? {
            Value::Bytes(bytes) => message.header(&name, &bytes),
            Value::Json(text) => message.header(&name, text.as_bytes()),
        }
    }
    Ok(())
}

/// The type codes are those of RabbitMQ, which differ from the specification.
fn value(fields: &mut Fields, depth: usize) -> Result<Value, SinkError> {
    let float = |text: String, is_finite| if is_finite { text } else { format!("\"{text}\"") };
    Ok(Value::Json(match fields.number(1)? as u8 {
        b'S' | b'x' => return Ok(Value::Bytes(fields.sized(4)?)),
        b't' => (fields.number(1)? != 0).to_string(),
        b'b' => fields.take(1)?.get_i8().to_string(),
        b's' | b'U' => fields.take(2)?.get_i16().to_string(),
        b'I' => fields.take(4)?.get_i32().to_string(),
        b'l' | b'L' => fields.take(8)?.get_i64().to_string(),
        b'B' => fields.number(1)?.to_string(),
        b'u' => fields.number(2)?.to_string(),
        b'i' => fields.number(4)?.to_string(),
        b'T' => fields.number(8)?.to_string(),
        b'f' => fields
            .take(4)
            .map(|mut it| it.get_f32())
            .map(|it| float(it.to_string(), it.is_finite()))?,
        b'd' => fields
            .take(8)
            .map(|mut it| it.get_f64())
            .map(|it| float(it.to_string(), it.is_finite()))?,
        b'D' => {
            let scale = fields.number(1)?;
            format!("{}e-{scale}", fields.take(4)?.get_i32())
        }
        b'V' => "null".to_owned(),
        kind @ (b'A' | b'F') if depth < DEPTH_MAX => {
            nested(Fields(fields.sized(4)?), kind == b'F', depth)?
        }
        _ => return Err(malformed()),
    }))
}

fn nested(mut fields: Fields, is_table: bool, depth: usize) -> Result<String, SinkError> {
    let mut out = String::from(if is_table { "{" } else { "[" });
    while !fields.0.is_empty() {
        out.push_str(if out.len() > 1 { "," } else { "" });
        if is_table {
            json::write_text(&String::from_utf8_lossy(&fields.sized(1)?), &mut out);
            out.push(':');
        }
        match value(&mut fields, depth + 1)? {
            Value::Json(text) => out.push_str(&text),
            Value::Bytes(bytes) => match std::str::from_utf8(&bytes) {
                Ok(text) => json::write_text(text, &mut out),
                Err(_) => json::write_text(&STANDARD.encode(&bytes), &mut out),
            },
        }
    }
    out.push(if is_table { '}' } else { ']' });
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::super::frame::{long, short};
    use super::*;

    fn read(table: &[u8]) -> Result<Message, SinkError> {
        let mut message = Message::default();
        let fields = [&[0x20, 0x80], &*long(table), &short("m1")].concat();
        read_properties(Fields(fields.into()), &mut message).map(|()| message)
    }

    #[test]
    fn headers_keep_exact_numbers_and_nested_values() {
        let list = long(&[b"t\x01V", &b"S"[..], &long(b"x")].concat());
        let table =
            [b"\x03bigl", &1_790_000_000_000_000_001_i64.to_be_bytes()[..], b"\x04listA", &list];
        let event = read(&table.concat()).unwrap().event;
        assert_eq!((&*event.id, event.attribute("big")), ("m1", Some("1790000000000000001")));
        assert_eq!(event.attribute("list"), Some(r#"[true,null,"x"]"#));
    }

    #[test]
    fn deep_or_cut_headers_are_errors() {
        let deep = (0..1000).fold(b"V".to_vec(), |inner, _| [&b"A"[..], &long(&inner)].concat());
        assert!(read(&[&short("a")[..], &deep].concat()).is_err());
        assert!(read(b"\x01aS\xff\xff\xff\xff").is_err());
    }
}
