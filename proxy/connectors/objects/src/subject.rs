//! Derives the columns of Parquet files from the JSON Schemas of a subject's versions.

use std::collections::{HashMap, HashSet};
use std::ptr;

use parquet_writer::{COLUMNS_MAX, Column, Kind, PRECISION_MAX};
use serde_json::Value;
use validator::References;

/// A column for each field of any version, so that earlier events fit too. The fields of later versions come last.
pub(crate) fn columns(
    versions: impl Iterator<Item = Result<json::Exact, String>>,
) -> Result<Vec<Column>, String> {
    let mut names = Vec::new();
    let mut kinds = HashMap::new();
    for schema in versions {
        let schema = schema?;
        let references = validator::references(&schema)?;
        let fields =
            Vec::from_iter(parts(&schema, &references, |_| false).into_iter().flat_map(fields));
        if fields.len() > COLUMNS_MAX {
            return Err(format!("it has more than {COLUMNS_MAX} fields"));
        }
        for (name, field) in fields {
            let known = kinds.entry(name.clone()).or_insert_with(|| {
                names.push(name.clone());
                None
            });
            let typed = parts(field, &references, |it| it.get("type").is_some());
            *known = typed.into_iter().flat_map(kinds_of).chain(*known).reduce(wider);
        }
    }
    if names.is_empty() {
        return Err("it describes no object with fields".to_owned());
    }
    Ok(names.iter().map(|it| Column::new(it, kinds[it].unwrap_or(Kind::Json))).collect())
}

/// The schema, and those to which its references and branches lead.
fn parts<'a>(
    schema: &'a Value,
    references: &References<'a>,
    is_end: fn(&Value) -> bool,
) -> Vec<&'a Value> {
    let mut found = Vec::new();
    let mut open = vec![schema];
    let mut seen = HashSet::new();
    while let Some(part) = open.pop() {
        let Some(members) = part.as_object().filter(|it| seen.insert(ptr::from_ref(*it))) else {
            continue;
        };
        found.push(part);
        if !is_end(part) {
            let branches =
                ["allOf", "anyOf", "oneOf"].into_iter().filter_map(|it| part[it].as_array());
            open.extend(branches.flatten().rev().chain(part.get("then")).chain(part.get("else")));
            open.extend(references.get(&ptr::from_ref(members)).into_iter().flatten());
        }
    }
    found
}

/// The fields in the order of `required`, which is that of the record for Avro, and then by name.
fn fields(schema: &Value) -> Vec<(&String, &Value)> {
    let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let places: HashMap<_, _> = required.zip(0..).collect();
    let mut fields = Vec::from_iter(schema["properties"].as_object().into_iter().flatten());
    fields.sort_by_key(|(name, _)| places.get(name.as_str()).copied().unwrap_or(usize::MAX));
    fields
}

/// The types of the values other than null that a schema names.
fn kinds_of(schema: &Value) -> Vec<Kind> {
    let Some(types) = schema.get("type") else {
        let values = schema["enum"].as_array().into_iter().flatten().chain(schema.get("const"));
        return values
            .filter(|it| !it.is_null())
            .map(|it| if it.is_string() { Kind::Text } else { Kind::Json })
            .collect();
    };
    let digits = |key: &str| u8::try_from(schema[key].as_u64()?).ok();
    let kind = |name: &str| match (name, schema["format"].as_str().unwrap_or_default()) {
        ("boolean", _) => Kind::Boolean,
        ("integer", "uint64") => decimal(20, 0),
        ("integer", _) => Kind::Integer,
        ("number", "decimal") => digits("x-precision")
            .zip(digits("x-scale"))
            .map_or(Kind::Text, |it| decimal(it.0, it.1)),
        ("number", _) => schema["multipleOf"].as_f64().map_or(Kind::Double, |step| {
            let scale = step.to_string().split_once('.').map_or(0, |it| it.1.len());
            decimal(PRECISION_MAX, scale.try_into().unwrap_or(u8::MAX))
        }),
        ("string", "date") => Kind::Date,
        ("string", "date-time") => Kind::Timestamp,
        ("string", _) if schema["contentEncoding"] == "base64" => Kind::Bytes,
        ("string", _) => Kind::Text,
        _ => Kind::Json,
    };
    let names = types.as_array().into_iter().flatten().chain([types]).filter_map(Value::as_str);
    names.filter(|it| *it != "null").map(kind).collect()
}

/// Text keeps the digits of a decimal that is too wide for a column.
fn decimal(precision: u8, scale: u8) -> Kind {
    if (scale.max(1)..=PRECISION_MAX).contains(&precision) {
        Kind::Decimal { precision, scale }
    } else {
        Kind::Text
    }
}

/// A type for the values of two types.
fn wider(one: Kind, other: Kind) -> Kind {
    // The digits before and after the point.
    let digits = |kind| match kind {
        Kind::Integer => Some((19, 0)),
        Kind::Decimal { precision, scale } => Some((precision - scale, scale)),
        _ => None,
    };
    match (one, other, digits(one).zip(digits(other))) {
        _ if one == other => one,
        (Kind::Integer | Kind::Double, Kind::Integer | Kind::Double, _) => Kind::Double,
        (_, _, Some((a, b))) => decimal(a.0.max(b.0) + a.1.max(b.1), a.1.max(b.1)),
        _ => Kind::Json,
    }
}
