//! Makes the declaration of a type from a message of either format.

use serde_json::{Value, json};

use super::reader::{Found, Reader};
use crate::error::Result;
use crate::files::{CHAIN_MAX, Files, endless};
use crate::names::{AVRO, PROTOBUF};
use crate::notes::Kind;
use crate::place::Place;
use crate::schema::bundle::Bundle;
use crate::schema::dialect::Dialect;
use crate::schema::normal::normalize;
use crate::tree::{self, items, without_empty};

/// The names that the bindings of CloudEvents give to the attribute `type`.
pub(super) const TYPE_HEADERS: [&str; 3] = ["CE_type", "ce_type", "ce-type"];
/// The levels of `allOf` in which a property is looked for.
const LEVELS_MAX: usize = 4;

/// The parts of a message that a declaration has.
#[derive(Default)]
pub(super) struct Message<'a> {
    pub(super) summary: Option<&'a str>,
    pub(super) description: Option<&'a str>,
    pub(super) is_deprecated: bool,
    pub(super) content_type: Option<&'a str>,
    /// The value of `schemaFormat` in AsyncAPI 2.
    pub(super) format: Option<&'a str>,
    pub(super) payload: Option<Place<'a>>,
    pub(super) examples: Vec<(Option<&'a str>, &'a Value)>,
    pub(super) extension: Option<Place<'a>>,
}

/// Returns the declaration, and the type if the payload is a whole CloudEvent that has a fixed one.
pub(super) fn declare<'a>(
    reader: &mut Reader<'_, 'a>,
    place: &Place<'a>,
    mut message: Message<'a>,
    dialect: Dialect,
) -> Result<(Found, Option<&'a str>)> {
    let files = reader.files;
    let mut name = None;
    let mut payload = json_schema(reader, &message, dialect)?;
    if message.content_type.is_some_and(|it| it.starts_with("application/cloudevents+json")) {
        if let Some(event) = payload.take() {
            name = fixed_property(files, &event, &["type"])?;
            payload = property(files, &event, &["data"], 0)?;
            if let Some(data) = &mut payload {
                data.dialect = data.dialect.or(event.dialect);
            }
        }
        message.examples.iter_mut().for_each(|it| it.1 = &it.1["data"]);
    }
    let mut examples = Vec::new();
    for (name, data) in message.examples {
        files.budget.spend(tree::bytes(data), place)?;
        let mut example = without_empty(json!({"name": name}));
        example["data"] = data.clone();
        examples.push(example);
    }
    // An export omits the usual state, and another document says nothing about it.
    let state = if message.is_deprecated {
        Some("deprecated")
    } else {
        reader.is_export.then_some("active")
    };
    let fields = json!({
        "summary": message.summary, "description": message.description, "state": state, "examples": examples,
    });
    let keys = "owner state successor sunset labels examples compatibility";
    let mut found = reader.found(place, fields, message.extension, keys)?;
    found.schema = payload.map(|it| bundle(reader, it)).transpose()?;
    Ok((found, name))
}

/// The payload with its dialect, unless it is in another format or describes other data than JSON.
fn json_schema<'a>(
    reader: &mut Reader<'_, 'a>,
    message: &Message<'a>,
    mut dialect: Dialect,
) -> Result<Option<Place<'a>>> {
    let Some(mut payload) = message.payload.clone() else { return Ok(None) };
    let mut format = message.format;
    // A schema in another format can be in a file that was not read, so its reference is not followed.
    if format.is_none() {
        let target = own_root(reader.files, &payload)?;
        if let Some((named, schema)) = target.text("schemaFormat").zip(target.get("schema")) {
            (format, payload) = (Some(named), schema);
        } else if let Some(schema) = target.get("schema").filter(|_| dialect == Dialect::Draft7) {
            payload = schema;
        }
    }
    if let Some(format) = format {
        let Some(named) = Dialect::of_format(format) else {
            reader.notes.add(Kind::SchemaFormat, format, &payload);
            return Ok(None);
        };
        dialect = named;
    }
    // In an export, the JSON Schema of a type with a binary format describes the decoded body.
    let is_decoded = |it: &str| reader.is_export && [PROTOBUF, AVRO].contains(&it);
    if let Some(other) = message.content_type.filter(|it| !is_json(it) && !is_decoded(it)) {
        reader.notes.add(Kind::ContentType, other, &payload);
        return Ok(None);
    }
    payload.dialect = payload.dialect.or(Some(dialect));
    Ok(Some(payload))
}

pub(super) fn is_json(content_type: &str) -> bool {
    content_type.len() < 256
        && (content_type.to_lowercase().contains("json") || content_type == "*/*")
}

/// The schema that a payload stands for. One with definitions is its own root, even if it has a `$ref`.
fn own_root<'a>(files: &Files<'a>, payload: &Place<'a>) -> Result<Place<'a>> {
    let mut place = payload.clone();
    for _ in 0..CHAIN_MAX {
        let has_definitions = ["$defs", "definitions"].iter().any(|it| place.get(it).is_some());
        match place.text("$ref").filter(|_| !has_definitions) {
            Some(reference) => place = files.resolve(&place, reference, None)?,
            None => return Ok(place),
        }
    }
    Err(endless(&place))
}

fn bundle<'a>(reader: &mut Reader<'_, 'a>, payload: Place<'a>) -> Result<Bundle> {
    let files = reader.files;
    let own_root = own_root(files, &payload)?;
    let resolve = |from: &Place<'a>, key: &str| {
        let target = files.resolve(from, from.text(key).unwrap_or_default(), Some(&own_root))?;
        Ok(match target.text("schemaFormat").zip(target.get("schema")) {
            Some((format, schema)) => Dialect::of_format(format).map(|_| schema),
            None => Some(target),
        })
    };
    normalize(payload, &resolve, files.budget, &mut reader.notes)
}

/// The schema of the first of these properties that an object has, directly or through `allOf`.
pub(super) fn property<'a>(
    files: &Files<'a>,
    object: &Place<'a>,
    names: &[&str],
    level: usize,
) -> Result<Option<Place<'a>>> {
    let object = files.follow(object)?;
    let own = object.get("properties").and_then(|all| names.iter().find_map(|it| all.get(it)));
    if own.is_some() || level == LEVELS_MAX {
        return Ok(own);
    }
    // Later parts usually narrow a common base.
    for part in object.all("allOf").iter().rev() {
        if let Some(found) = property(files, part, names, level + 1)? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

pub(super) fn fixed_property<'a>(
    files: &Files<'a>,
    object: &Place<'a>,
    names: &[&str],
) -> Result<Option<&'a str>> {
    property(files, object, names, 0)?.map_or(Ok(None), |it| fixed(files, &it))
}

/// The only string that a schema accepts.
pub(super) fn fixed<'a>(files: &Files<'a>, schema: &Place<'a>) -> Result<Option<&'a str>> {
    let schema = files.follow(schema)?;
    Ok(match items(&schema.value["enum"]) {
        [only] => only.as_str(),
        _ => schema.text("const"),
    })
}
