//! What targets that are not SQL databases read from the attributes of a change event.

use events::event::Event;
use events::event::message::PARTITION_KEY;

use crate::value::{Field, Value, field, parse_row};

/// Whether an event is a tombstone or describes a table. The parameters of a target may not be computable for it.
pub fn changes_no_row(event: &Event) -> bool {
    event.kind.ends_with(".schema") || event.kind.ends_with(".tombstone")
}

/// Whether the columns that a target's parameter names, if any, are those of the source's key.
pub fn is_source_key(names: &[String], key: &[connector::ColumnShape]) -> bool {
    names.is_empty() || names.len() == key.len() && key.iter().all(|it| names.contains(&it.name))
}

/// The values of the row's key in the event's `partitionkey`, without quotes.
pub fn key_values(event: &Event) -> Option<Vec<String>> {
    let key = event.attribute(PARTITION_KEY)?;
    values_of_object(key).or_else(|| values_behind_table(key)).filter(|it| !it.is_empty())
}

/// Like [`key_values`], but only if the row has these values. A step can have replaced the attribute.
pub fn key_of_row(event: &Event, row: &[Field<'_>]) -> Option<Vec<String>> {
    let has = |value: &String| row.iter().any(|it| it.value.text() == Some(value.as_str()));
    key_values(event).filter(|values| values.iter().all(has))
}

/// Reads Debezium's form, `{"id":7}`, which may be the `payload` beside a `schema`.
fn values_of_object(key: &str) -> Option<Vec<String>> {
    let fields = parse_row(key.as_bytes()).ok()?;
    match (field(&fields, "schema"), field(&fields, "payload").map(|it| &it.value)) {
        (Some(_), Some(Value::Json(payload))) => values_of_object(payload),
        _ => fields.iter().map(|it| it.value.text().map(str::to_owned)).collect(),
    }
}

/// Reads the form `TABLE:VALUE,VALUE`, in which the values are JSON and the table can contain colons.
fn values_behind_table(key: &str) -> Option<Vec<String>> {
    key.match_indices(':').find_map(|(colon, _)| {
        let array = format!("[{}]", &key[colon + 1..]);
        let json::Value::Array(items) = json::parse(array.as_bytes()).ok()?.value else {
            return None;
        };
        let text = |item| Value::of(item, &array).text().unwrap_or("null").to_owned();
        Some(items.into_iter().map(text).collect())
    })
}

#[test]
fn both_forms_of_a_key_have_the_same_values() {
    let of = |key: &str| {
        let mut event = Event::new("1", "/s", "t");
        event.set(PARTITION_KEY, key).unwrap();
        key_values(&event).map(|values| values.join("|"))
    };
    for key in [
        r#"shop.a:b:1790000000000000001,"a:\",b""#,
        r#"{"n":1790000000000000001,"s":"a:\",b"}"#,
        r#"{"schema":{},"payload":{"n":1790000000000000001,"s":"a:\",b"}}"#,
    ] {
        assert_eq!(of(key).as_deref(), Some("1790000000000000001|a:\",b"), "{key}");
    }
    assert_eq!(["shop.t", "shop.t:", "shop.t:#0f", "{}"].map(of), [None, None, None, None]);
}
