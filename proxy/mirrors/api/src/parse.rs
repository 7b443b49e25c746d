//! Parses the definitions in requests, and names the field of a mistake.

use api::{Error, Result, unknown};
use mirror::definition::{Definition, Invalid};
use schemars::JsonSchema;
use serde::Deserialize as _;
use serde_json::{Value, json};

/// The form of `start` that flows use. The schema of a definition has only the text form.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "the type only describes a field")]
struct StartTime {
    timestamp: Value,
}

pub(crate) fn json_of(body: &[u8]) -> Result<Value> {
    serde_json::from_slice(body)
        .map_err(|error| Error::invalid(format!("the request body is not valid JSON: {error}")))
}

/// Parses a definition that may omit the name in the path, but must not contradict it.
pub(crate) fn named(mut value: Value, name: &str) -> Result<Definition> {
    let given = value.as_object_mut().map(|it| it.entry("name").or_insert_with(|| name.into()));
    if given.is_some_and(|given| given != name) {
        let reason = "must be the same as the name in the URL path".to_owned();
        return Err(invalid(name, Invalid { field: "name".to_owned(), reason }));
    }
    definition(&value)
}

/// Parses and validates a definition.
pub(crate) fn definition(value: &Value) -> Result<Definition> {
    let name = value["name"].as_str().unwrap_or_default();
    let start = || unknown::check::<StartTime>(&value["start"]).map_err(|it| it.within("start"));
    unknown::check::<Definition>(value).and_then(|()| start()).map_err(|unknown| {
        invalid(name, Invalid { field: unknown.path(), reason: unknown.reason() })
    })?;
    let parsed = Definition::deserialize(value).map_err(|error| locate(value, &error));
    let valid = parsed.and_then(|definition| definition.validate().map(|()| definition));
    valid.map_err(|mistake| invalid(name, mistake))
}

pub(crate) fn invalid(name: &str, Invalid { field, reason }: Invalid) -> Error {
    let subject = if name.is_empty() { "a mirror".to_owned() } else { format!("mirror `{name}`") };
    let place = if field.is_empty() { String::new() } else { format!("{field}: ") };
    let error = Error::invalid(format!("{subject}: {place}{reason}")).code("invalidDefinition");
    let error = error.with("mirror", name).with("field", field).with("reason", reason);
    Error { fields: error.values.clone(), ..error }
}

/// Finds the field that cannot be parsed, which the parser does not report, by trying each in a valid definition.
fn locate(value: &Value, error: &serde_json::Error) -> Invalid {
    let valid = json!({"name": "", "from": {"site": ""}, "to": {"site": ""}, "topics": []});
    let Some(fields) = value.as_object() else {
        let reason = "must be an object with `name`, `from`, `to` and `topics`".to_owned();
        return Invalid { field: String::new(), reason };
    };
    for (key, given) in fields {
        let side = given.as_object().filter(|_| matches!(key.as_str(), "from" | "to"));
        let inner = side.into_iter().flatten().map(|(inner, given)| {
            let mut side = json!({"site": ""});
            side[inner] = given.clone();
            (format!("{key}.{inner}"), side)
        });
        for (field, given) in inner.chain([(key.clone(), given.clone())]) {
            let mut probe = valid.clone();
            probe[key] = given;
            if let Err(error) = Definition::deserialize(&probe) {
                return Invalid { field, reason: error.to_string() };
            }
        }
    }
    match ["name", "from", "to", "topics"].into_iter().find(|key| !fields.contains_key(*key)) {
        Some(field) => Invalid { field: field.to_owned(), reason: "is required".to_owned() },
        None => Invalid { field: String::new(), reason: error.to_string() },
    }
}
