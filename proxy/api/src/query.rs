//! Converts the query of a request to JSON, as the schema of the route's query type directs.

use schemars::generate::SchemaSettings;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value};

use crate::error::{Error, Result};

pub(crate) const DRY_RUN: &str = "dryRun";

/// A query parameter of a route.
#[derive(Debug)]
pub(crate) struct Parameter {
    pub(crate) name: String,
    pub(crate) is_required: bool,
    pub(crate) description: Option<Value>,
    pub(crate) schema: Value,
}

/// The parameters that the fields of a query type stand for.
pub(crate) fn parameters(schema_of: fn(&mut SchemaGenerator) -> Schema) -> Vec<Parameter> {
    let settings = SchemaSettings::draft2020_12().with(|it| it.inline_subschemas = true);
    let schema = schema_of(&mut settings.into_generator()).to_value();
    let parameter = |(name, field): (&String, &Value)| {
        let is_required = items(&schema["required"]).iter().any(|required| required == name);
        let description = field.get("description").cloned();
        Parameter { name: name.clone(), is_required, description, schema: without_null(field) }
    };
    schema["properties"].as_object().into_iter().flatten().map(parameter).collect()
}

/// Removes the null of an `Option`, because a query expresses it by omitting the parameter.
fn without_null(field: &Value) -> Value {
    let is_value = |it: &&Value| !it.is_null() && **it != "null" && it["type"] != "null";
    let mut schema = match items(&field["anyOf"]).iter().filter(is_value).collect::<Vec<_>>()[..] {
        [only] => only.clone(),
        _ => field.clone(),
    };
    if let Some(fields) = schema.as_object_mut() {
        fields.retain(|name, value| name != "description" && !value.is_null());
        if let Some(Value::Array(choices)) = fields.get_mut("enum") {
            choices.retain(|choice| !choice.is_null());
        }
        let only_type = fields.get("type").and_then(|it| items(it).iter().find(is_value).cloned());
        fields.extend(only_type.map(|only| ("type".to_owned(), only)));
    }
    schema
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the query as a JSON object. Unknown parameters are refused, because a misspelled filter would otherwise
/// widen a change.
pub(crate) fn read(parameters: &[Parameter], pairs: &[(String, String)]) -> Result<Value> {
    let mut query = Map::new();
    for (name, text) in pairs {
        let Some(Parameter { schema, .. }) = parameters.iter().find(|it| it.name == *name) else {
            if name == DRY_RUN {
                continue;
            }
            let known: Vec<&str> = parameters.iter().map(|it| it.name.as_str()).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            let message = format!("unknown query parameter `{name}`; this route has {known}");
            return Err(Error::invalid_parameter(name, message));
        };
        if schema["type"] == "array" {
            let item = value(name, &schema["items"], text)?;
            if let Value::Array(all) = query.entry(name).or_insert(Value::Array(Vec::new())) {
                all.push(item);
            }
        } else if query.insert(name.clone(), value(name, schema, text)?).is_some() {
            return Err(repeated(name));
        }
    }
    match parameters.iter().find(|it| it.is_required && !query.contains_key(&it.name)) {
        Some(Parameter { name, .. }) => {
            Err(Error::invalid_parameter(name, format!("the parameter `{name}` is required")))
        }
        None => Ok(Value::Object(query)),
    }
}

/// The value of `dryRun`. Other spellings are refused, because a route that ignores them would make a real change.
pub(crate) fn dry_run(pairs: &[(String, String)]) -> Result<bool> {
    let is_similar = |name: &str| name.replace(['-', '_'], "").eq_ignore_ascii_case(DRY_RUN);
    if let Some((name, _)) = pairs.iter().find(|(name, _)| name != DRY_RUN && is_similar(name)) {
        let message = format!("unknown query parameter `{name}`; did you mean `{DRY_RUN}`?");
        return Err(Error::invalid_parameter(name, message));
    }
    let mut given = pairs.iter().filter(|(name, _)| name == DRY_RUN);
    match (given.next(), given.next()) {
        (None, _) => Ok(false),
        (Some((_, text)), None) => text.parse().map_err(|_| wrong(DRY_RUN, "true or false", text)),
        _ => Err(repeated(DRY_RUN)),
    }
}

fn value(name: &str, schema: &Value, text: &str) -> Result<Value> {
    let (value, expected) = match schema["type"].as_str() {
        Some("boolean") => (text.parse::<bool>().ok().map(Value::from), "true or false".to_owned()),
        Some("integer") => integer(schema, text),
        Some("number") => {
            let number = text.parse::<f64>().ok().filter(|number| number.is_finite());
            (number.map(Value::from), "a number".to_owned())
        }
        _ => {
            let choices = choices(schema).unwrap_or_default();
            let is_allowed = choices.is_empty() || choices.contains(&text);
            (is_allowed.then(|| text.into()), format!("one of {}", choices.join(", ")))
        }
    };
    value.ok_or_else(|| wrong(name, &expected, text))
}

/// The integer in `text` if it is in the range of the schema, and a description of that range.
fn integer(schema: &Value, text: &str) -> (Option<Value>, String) {
    let (min, max) = match schema["format"].as_str() {
        Some("int32") => (Some(i32::MIN.into()), Some(i32::MAX.into())),
        Some("uint32") => (Some(0), Some(u32::MAX.into())),
        _ => (None, None),
    };
    let min = schema["minimum"].as_i64().or(min);
    let max = schema["maximum"].as_i64().or(max);
    let range = min.unwrap_or(i64::MIN)..=max.unwrap_or(i64::MAX);
    let expected = match (min, max) {
        (Some(min), Some(max)) => format!("an integer from {min} to {max}"),
        (Some(min), None) => format!("an integer of at least {min}"),
        (None, Some(max)) => format!("an integer of at most {max}"),
        (None, None) => "an integer".to_owned(),
    };
    (text.parse::<i64>().ok().filter(|it| range.contains(it)).map(Value::from), expected)
}

/// The values of an enumeration, or `None` if the schema allows other strings too.
fn choices(schema: &Value) -> Option<Vec<&str>> {
    if let Some(variants) = schema["oneOf"].as_array() {
        return Some(variants.iter().map(choices).collect::<Option<Vec<_>>>()?.concat());
    }
    let listed =
        schema["enum"].as_array().map(|all| all.iter().filter_map(Value::as_str).collect());
    listed.or_else(|| Some(vec![schema["const"].as_str()?]))
}

fn wrong(name: &str, expected: &str, text: &str) -> Error {
    let message = format!("the parameter `{name}` must be {expected}, not `{text}`");
    Error::invalid_parameter(name, message)
}

fn repeated(name: &str) -> Error {
    Error::invalid_parameter(name, format!("the parameter `{name}` may be given only once"))
}

#[cfg(test)]
mod tests {
    use schemars::JsonSchema;
    use serde::Deserialize;

    use super::*;
    use crate::page::ListQuery;

    #[derive(Debug, PartialEq, Deserialize, JsonSchema)]
    #[serde(rename_all = "camelCase")]
    enum Color {
        /// A description changes the form of the schema.
        Red,
        Green,
    }

    #[derive(Debug, PartialEq, Deserialize, JsonSchema)]
    struct Query {
        #[serde(flatten)]
        list: ListQuery,
        topic: String,
        all: Option<bool>,
        color: Option<Color>,
        #[serde(default)]
        queue: Vec<i32>,
    }

    fn parse(query: &str) -> Result<Query> {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let pairs: Vec<_> = pairs.map(|(name, text)| (name.to_owned(), text.to_owned())).collect();
        Ok(serde_json::from_value(read(&parameters(Query::json_schema), &pairs)?).unwrap())
    }

    #[test]
    fn parameters_get_the_types_of_their_fields() {
        let list = ListQuery { q: Some("12".into()), limit: Some(7), ..ListQuery::default() };
        let topic = "true".to_owned();
        let color = Some(Color::Red);
        assert_eq!(
            parse("q=12&limit=7&topic=true&all=true&color=red&queue=1&queue=-2").unwrap(),
            Query { list, topic, all: Some(true), color, queue: vec![1, -2] }
        );
    }

    #[test]
    fn an_error_names_the_parameter_and_its_values() {
        for (query, expected) in [
            ("", "`topic` is required"),
            ("topic=a&topic=b", "`topic` may be given only once"),
            ("limit=1001", "`limit` must be an integer from 1 to 1000, not `1001`"),
            ("all=1", "`all` must be true or false"),
            ("color=blue", "`color` must be one of green, red"),
            ("queue=2147483648", "`queue` must be an integer from -2147483648"),
            ("dryrun=true", "unknown query parameter `dryrun`; this route has after, all,"),
        ] {
            let message = parse(query).unwrap_err().message;
            assert!(message.contains(expected), "{message}");
        }
    }
}
