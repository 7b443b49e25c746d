//! Serializes the key of a `lookup` in the way that the producers of its topic have serialized theirs.

use std::collections::BTreeMap;

use json::{number, quoted, scan};
use protocol::kafka::BINARY_KEY_PREFIX;
use protocol::kafka::records::{key_bytes, key_text};
use registry::{Key, KeyFormat, Registry};

use crate::schemas::Schemas;

/// The number of kinds of keys with which one key is compared.
const KINDS_MAX: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Form {
    Text,
    Binary,
    /// The key begins like Confluent's prefix with this id, as many integers do too.
    Prefixed(u32),
    /// Text that has fields, such as Debezium's `{"id":7}`, with a hash of their names.
    Object(u64),
}

#[derive(Debug, Clone)]
pub(crate) struct Kind {
    form: Form,
    count: usize,
    example: String,
}

/// The kinds of keys that a topic has, by their form and their width.
#[derive(Debug, Default)]
pub(crate) struct Kinds(BTreeMap<(Form, usize), Kind>);

impl Kinds {
    pub(crate) fn add(&mut self, stored: &str) {
        let (form, width) = classify(stored);
        let new = || Kind { form, count: 0, example: stored.to_owned() };
        self.0.entry((form, width)).or_insert_with(new).count += 1;
    }

    pub(crate) fn remove(&mut self, stored: &str) {
        let class = classify(stored);
        let Some(kind) = self.0.get_mut(&class) else { return };

        kind.count -= 1;
        if kind.count == 0 {
            self.0.remove(&class);
        }
    }

    pub(crate) fn examples(&self) -> Vec<Kind> {
        self.0.values().take(KINDS_MAX).cloned().collect()
    }
}

/// The form of a key, and its width if an integer can have that width.
fn classify(stored: &str) -> (Form, usize) {
    let bytes = key_bytes(stored.as_bytes());
    let is_text = !stored.starts_with(BINARY_KEY_PREFIX)
        || matches!(Registry::default().decode_key("", &bytes, KeyFormat::Auto), Ok(Key::Text(_)));

    let form = match formats::split_prefix(&bytes) {
        Some((id, _)) => Form::Prefixed(id),
        None if !is_text => Form::Binary,
        None if bytes.starts_with(b"{") && str::from_utf8(&bytes).is_ok_and(is_object) => {
            Form::Object(names_hash(&String::from_utf8_lossy(&bytes)))
        }
        None => Form::Text,
    };
    (form, if matches!(bytes.len(), 4 | 8) { bytes.len() } else { 0 })
}

/// A hash of the names of an object's fields, in any order.
fn names_hash(object: &str) -> u64 {
    let hashes = scan::members(object).map(|member| protocol::fnv::hash64(member.raw_key.bytes()));
    hashes.fold(0, u64::wrapping_add)
}

fn is_object(text: &str) -> bool {
    text.starts_with('{') && json::check(text).is_ok()
}

/// The values of `KEYS` under which a topic can have `key`. The error says why no key of the topic can be equal.
pub(crate) async fn stored_forms(
    schemas: &Schemas,
    topic: &str,
    kinds: &[Kind],
    key: &str,
    format: Option<KeyFormat>,
) -> Result<Vec<String>, String> {
    // The `$.keys` of a record with a binary key is serialized already.
    let is_stored = key.starts_with(BINARY_KEY_PREFIX);
    let Some(format) = format.filter(|_| !is_stored && !kinds.is_empty()) else {
        return Ok(vec![key.to_owned()]);
    };

    let bytes = match format {
        KeyFormat::Auto => return recognized_forms(schemas, topic, kinds, key).await,
        KeyFormat::Int32 => key.parse::<i32>().map(|number| number.to_be_bytes().to_vec()),
        KeyFormat::Int64 => key.parse::<i64>().map(|number| number.to_be_bytes().to_vec()),
    };
    let bytes = bytes.map_err(|_| "the key is not an integer that fits `keyFormat`")?;

    if !kinds.iter().any(|kind| key_bytes(kind.example.as_bytes()).len() == bytes.len()) {
        return Err(format!(
            "the topic's keys do not have {} bytes; check `keyFormat`",
            bytes.len()
        ));
    }
    Ok(vec![key_text(&bytes).into_owned()])
}

async fn recognized_forms(
    schemas: &Schemas,
    topic: &str,
    kinds: &[Kind],
    key: &str,
) -> Result<Vec<String>, String> {
    let mut forms = vec![key.to_owned()];
    let mut comparable = 0;
    let mut others = 0;
    let mut problem = String::new();

    for kind in kinds {
        let outcome = match kind.form {
            // Without a schema, the keys can have more sets of fields than are compared here.
            Form::Text | Form::Object(_) if kinds.len() >= KINDS_MAX => {
                Ok(text_like(kind, key).ok().flatten())
            }
            Form::Text | Form::Object(_) => text_like(kind, key),
            Form::Binary | Form::Prefixed(_) => encoded(schemas, topic, kind, key).await.map(Some),
        };
        match outcome {
            Ok(form) => {
                comparable += kind.count;
                forms.extend(form);
            }
            Err(reason) => {
                others += kind.count;
                problem = reason;
            }
        }
    }

    // A few stray keys neither make a table of text binary, nor a table of integers text.
    if forms.len() == 1 && others > comparable { Err(problem) } else { Ok(forms) }
}

/// The form of a key among text keys of this kind, if that differs from the key.
fn text_like(kind: &Kind, key: &str) -> Result<Option<String>, String> {
    let example = key_bytes(kind.example.as_bytes());
    let example = String::from_utf8_lossy(&example);
    match kind.form {
        Form::Object(names) => {
            let shaped = shaped_like(&example, key)?;
            if names_hash(&shaped) != names {
                return Err(format!(
                    "the key has more fields than the topic's keys, such as {example:.200}; remove them from `key`"
                ));
            }
            Ok(Some(shaped))
        }
        _ if is_object(key) => Err(format!(
            "the topic's keys have no fields, as in `{example:.200}`; write `key` as one value, such as \
             `$.data.customer`"
        )),
        _ => Ok(None),
    }
}

/// Encodes a key with the schema of a kind of keys.
async fn encoded(schemas: &Schemas, topic: &str, kind: &Kind, key: &str) -> Result<String, String> {
    let bytes = key_bytes(kind.example.as_bytes());
    let decoded = schemas.decode_key(topic, &bytes, KeyFormat::Auto).await;
    let decoded = decoded.map_err(|reason| {
        format!("the topic's keys cannot be decoded: {reason}; check `keyFormat`")
    })?;
    let Key::Json { json: example, .. } = decoded else {
        return Err(format!(
            "the topic's keys have {} bytes that are not text; set `keyFormat` to `int32` or `int64` for Java's \
             IntegerSerializer or LongSerializer, or register their schema under the subject `TOPIC-key`",
            bytes.len()
        ));
    };

    if !schemas.key_forms(topic, &example).contains(&kind.example) {
        return Err(format!(
            "the subject `TOPIC-key` does not give the bytes of the topic's key {example:.200}; register its \
             schema there, or use a `join`"
        ));
    }
    let forms = schemas.key_forms(topic, &shaped_like(&example, key)?);
    let form = forms.into_iter().find(|form| classify(form).0 == kind.form);
    form.ok_or_else(|| format!("the key does not fit the schema of the topic's key {example:.200}"))
}

/// Gives a key the order of fields and the types of a key of the topic, which is JSON.
fn shaped_like(example: &str, key: &str) -> Result<String, String> {
    if !is_object(example) {
        return Ok(typed_like(example, &quoted(key)));
    }

    // Kafka Connect writes the same schema before each key.
    if let [schema, payload] = &Vec::from_iter(scan::members(example))[..]
        && schema.has_key("schema")
        && payload.has_key("payload")
        && !scan::members(key).any(|member| member.has_key("payload"))
    {
        let payload = shaped_like(payload.value, key)?;
        return Ok(format!(r#"{{"schema":{},"payload":{payload}}}"#, schema.value));
    }

    let mismatch = || {
        format!(
            "the topic's keys have fields, as in {example:.200}; write `key` as a mapping with the names of these \
             fields, such as `{{id: $.data.customer}}`"
        )
    };
    if !is_object(key) {
        return Err(mismatch());
    }

    let mut given = Vec::from_iter(scan::members(key));
    let mut fields = Vec::new();
    for wanted in scan::members(example) {
        let index = given.iter().position(|member| member.raw_key == wanted.raw_key);
        let member = given.remove(index.ok_or_else(mismatch)?);
        fields.push(format!("{}:{}", member.raw_key, typed_like(wanted.value, member.value)));
    }

    // Protobuf leaves out the fields that have their default.
    fields.extend(given.iter().map(|member| format!("{}:{}", member.raw_key, member.value)));
    Ok(format!("{{{}}}", fields.join(",")))
}

/// Two systems often write the same id with different types.
fn typed_like(example: &str, value: &str) -> String {
    match scan::string(value) {
        Some(text) if number::is_json(example) && number::is_json(&text) => text.into_owned(),
        None if example.starts_with('"') && number::is_json(value) => quoted(value),
        _ => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_with_other_fields_than_those_of_its_topic_is_an_error() {
        for (stored, key, reason) in [
            (r#"{"id":1}"#, r#"{"id":7}"#, None),
            (r#"{"id":1}"#, r#"{"idd":7}"#, Some("names of these fields")),
            (r#"{"id":1}"#, r#"{"id":7,"shop":1}"#, Some("more fields")),
            ("1", r#"{"id":7}"#, Some("as one value")),
            ("1", "7", None),
        ] {
            let mut kinds = Kinds::default();
            kinds.add(&key_text(stored.as_bytes()));

            let error = text_like(&kinds.examples()[0], key).err();
            assert_eq!(error.is_some(), reason.is_some(), "{key}");
            assert!(error.unwrap_or_default().contains(reason.unwrap_or_default()), "{key}");
        }
    }

    #[test]
    fn a_lookup_key_gets_the_order_and_the_types_of_the_keys_of_its_topic() {
        for (example, key, shaped) in [
            (r#"{"a":1,"b":"x"}"#, r#"{"b":8,"a":"7"}"#, r#"{"a":7,"b":"8"}"#),
            ("1", "7", "7"),
            (
                r#"{"schema":{},"payload":{"a":1}}"#,
                r#"{"a":7}"#,
                r#"{"schema":{},"payload":{"a":7}}"#,
            ),
            (r#""x""#, "7", r#""7""#),
        ] {
            assert_eq!(shaped_like(example, key).as_deref(), Ok(shaped));
        }
        for key in ["7", r#"{"other":7}"#] {
            assert!(shaped_like(r#"{"id":1}"#, key).unwrap_err().contains("as a mapping"));
        }
    }
}
