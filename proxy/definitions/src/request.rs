//! Parses the definitions in requests and manifests, and keeps their numbers exact.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::marker::PhantomData;

use api::{Error, List, Manifest, Result};
use events::pattern::keep_exact;
use events::unknown;
use json::Exact;
use remoting::http::Request;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Limit (Rules): Body of a request that configures events.
///
/// It applies to every request that does not publish events.
pub const BYTES_MAX: usize = 4 * 1024 * 1024;

/// The fields of a JSON object.
pub type Fields = BTreeMap<String, Exact>;

/// Describes a body that [`named`] parses: a `T` that may omit the names in the path.
#[derive(Debug)]
pub struct Named<T>(PhantomData<T>);

impl<T: JsonSchema> JsonSchema for Named<T> {
    fn schema_name() -> Cow<'static, str> {
        format!("{}Body", T::schema_name()).into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut schema = T::json_schema(generator);
        // The path names a schema by its type, and everything else by its name.
        let in_path = if schema.pointer("/properties/name").is_some() { "name" } else { "type" };
        if let Some(Value::Array(required)) = schema.get_mut("required") {
            required.retain(|field| field != in_path);
        }
        schema
    }
}

/// The query of a list with [`api::Permission::all_or_visible`].
#[derive(Debug, Deserialize, JsonSchema)]
pub struct VisibleQuery {
    /// Do not require the permission for all objects, and list those that the caller may see.
    #[expect(dead_code, reason = "only the permission depends on it")]
    visible: Option<bool>,
}

pub fn body<T: DeserializeOwned>(request: &Request) -> Result<T> {
    parse(&request.body)
}

/// Like [`body`], but refuses unknown fields. The APIs of other products ignore them.
pub fn strict_body<T: DeserializeOwned + JsonSchema>(request: &Request) -> Result<T> {
    api::check_fields::<T>(&request.body)?;
    body(request)
}

pub fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    parse_resource(json).map_err(invalid_body)
}

/// A pattern that `serde_json` would change is passed as a string that contains its JSON, which has the same meaning.
fn parse_resource<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    // If parsing fails, parse the original, so that the line number in the error is correct.
    let read = keep_exact(json).and_then(|text| serde_json::from_str(&text).ok());
    read.map_or_else(|| serde_json::from_slice(json), Ok)
}

fn invalid_body(error: serde_json::Error) -> Error {
    Error::invalid(format!("the request body is invalid: {error}"))
}

/// Parses the body and fills in the names from the URL path. The body may omit these names, but must not contradict
/// them.
pub fn named<T: DeserializeOwned + JsonSchema>(
    request: &Request,
    names: &[(&str, &str)],
) -> Result<T> {
    from_fields(&named_fields(request, names)?)
}

/// The first half of [`named`], for a handler that changes the fields.
pub fn named_fields(request: &Request, names: &[(&str, &str)]) -> Result<Fields> {
    let json = if request.body.is_empty() { b"{}" } else { &request.body[..] };
    let quoted = keep_exact(json);
    let given =
        Exact::parse(quoted.as_ref().map_or(json, String::as_bytes)).map_err(invalid_body)?;
    let mut fields: Fields =
        given.read().map_err(|_| Error::invalid("the request body must be a JSON object"))?;
    for (field, name) in names {
        let given = fields.entry((*field).to_owned()).or_insert_with(|| Value::from(*name).into());
        if given.as_str() != Some(name) {
            let message = format!(
                "`{field}` is {given} in the body but `{name}` in the URL path; they must be the same"
            );
            return Err(Error::invalid(message));
        }
    }
    Ok(fields)
}

pub fn from_fields<T: DeserializeOwned + JsonSchema>(fields: &Fields) -> Result<T> {
    let invalid = |error: serde_json::Error| Error::invalid(error.to_string());
    let given = Exact::of(fields).map_err(invalid)?;
    unknown::check::<T>(&given.rounded)?;
    given.read().map_err(invalid)
}

/// A list of a manifest, whose entries are parsed as [`parse`] does.
pub fn list<T: DeserializeOwned + JsonSchema>(name: &'static str) -> List {
    List { check: |entry| parse_resource::<T>(entry).map(drop), ..List::of::<T>(name) }
}

pub fn entries<T: DeserializeOwned>(manifest: &Manifest, list: &str) -> Result<Vec<T>> {
    manifest.entries(list).map(parse).collect()
}
