//! Restores the time zone that Canal's envelope leaves out.

use bytes::Bytes;
use events::event::Event;
use json::{Json, Member, Value};

/// Appends `Z` to each `TIMESTAMP` in the data of a change, if the source `mysql` has written it in Canal's envelope.
/// These values are in UTC, but a server would read them in its own zone. The zone of other tools' messages is unknown.
pub fn with_zones(event: &Event, data: Bytes) -> Bytes {
    let is_own = event.kind.starts_with("mysql.") && data.starts_with(b"{\"data\":");
    is_own.then(|| append_zones(&data)).flatten().unwrap_or(data)
}

/// Returns `None` if no value lacks its zone.
fn append_zones(data: &[u8]) -> Option<Bytes> {
    let message = json::parse(data).ok()?;
    let part = |name: &str| members(&message).iter().find(|it| it.key == name).map(|it| &it.value);
    let is_timestamp =
        |it: &&Member<'_>| matches!(&it.value.value, Value::Text(it) if it == "timestamp");
    let columns: Vec<_> =
        part("mysqlType").into_iter().flat_map(members).filter(is_timestamp).collect();
    let rows =
        ["data", "old", "newKey"].into_iter().filter_map(part).flat_map(|it| match &it.value {
            Value::Array(rows) => &rows[..],
            _ => std::slice::from_ref(it),
        });
    let lacks_zone = |field: &&Member<'_>| {
        columns.iter().any(|it| it.key == field.key)
            && matches!(&field.value.value, Value::Text(it) if it.ends_with(|it: char| it.is_ascii_digit()))
    };
    let mut quotes: Vec<usize> =
        rows.flat_map(members).filter(lacks_zone).map(|it| it.value.end - 1).collect();
    if quotes.is_empty() {
        return None;
    }
    quotes.sort_unstable();
    let mut out = Vec::with_capacity(data.len() + quotes.len());
    let mut copied = 0;
    for quote in quotes {
        out.extend_from_slice(&data[copied..quote]);
        out.push(b'Z');
        copied = quote;
    }
    out.extend_from_slice(&data[copied..]);
    Some(out.into())
}

fn members<'j, 'a>(object: &'j Json<'a>) -> &'j [Member<'a>] {
    if let Value::Object(members) = &object.value { members } else { &[] }
}
