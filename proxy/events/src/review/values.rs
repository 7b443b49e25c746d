//! The parts of a value, and the constants that look like a path or an expression.

use json::path::Path;

use crate::path::closing;
use crate::sql::correction::corrected;
use crate::sql::tokens::{self, path_length};

/// The fields whose constants are names with dots, such as the topic `data.orders`.
const DOTTED_FIELDS: [&str; 14] = [
    "topic",
    "bus",
    "path",
    "prefix",
    "subject",
    "type",
    "source",
    "exchange",
    "routingKey",
    "index",
    "table",
    "stream",
    "channel",
    "bucket",
];

pub(super) enum Part<'t> {
    Text(&'t str),
    Path(&'t str),
    Expression(&'t str),
}

pub(super) fn parts(text: &str) -> Vec<Part<'_>> {
    if text.starts_with("$.") {
        return vec![Part::Path(text)];
    }

    let mut parts = Vec::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        parts.push(Part::Text(before));
        if let Some(expression) = after.strip_prefix('{') {
            rest = tokens::split(expression).1;
            parts.push(Part::Expression(&expression[..expression.len() - rest.len()]));
            continue;
        }

        let Some(end) = closing(after, b'}') else { return parts };
        parts.push(Part::Path(&after[..end]));
        rest = &after[end + 1..];
    }
    parts.push(Part::Text(rest));
    parts
}

/// `is_whole` says whether the text is the whole value, and not a part between expressions.
pub(super) fn of_constant(field: &str, text: &str, is_whole: bool) -> Option<String> {
    let whole = || as_path(field, text.trim()).or_else(|| as_expression(text));
    let (written, meant) = match is_whole.then(whole).flatten() {
        Some(meant) => (text, meant),
        None => in_braces(text).or_else(|| path_in_text(text))?,
    };
    Some(format!("`{written:.200}` is constant text; to compute a value, write `{meant:.200}`"))
}

/// `$['x']`, `data.x`, or a path after a blank.
fn as_path(field: &str, text: &str) -> Option<String> {
    if text.starts_with("$[") {
        return Path::parse(text).is_ok().then(|| braced(text));
    }

    let is_name = field.rsplit('.').next().is_some_and(|key| DOTTED_FIELDS.contains(&key));
    let prefixes = ["$.data.", ".data.", "event.data.", "data."];
    let prefixes = &prefixes[..prefixes.len() - usize::from(is_name)];
    let path = format!("$.data.{}", prefixes.iter().find_map(|prefix| text.strip_prefix(prefix))?);
    Path::parse(&path).is_ok().then_some(path)
}

/// `upper($.data.name)`
fn as_expression(text: &str) -> Option<String> {
    let expression = text.contains("$.").then(|| corrected(text, &|_| false))??;
    (expression == text.trim() && expression.contains("$.data")).then(|| braced(&expression))
}

/// `{{ data.x }}`, as other template languages write it.
fn in_braces(text: &str) -> Option<(&str, String)> {
    let start = text.find("{{")?;
    let end = start + text[start..].find("}}")?;

    let inner = text[start + 2..end].trim().trim_start_matches('.');
    let is_name = inner.starts_with(|char: char| char == '$' || char.is_alphabetic());
    let expression = corrected(inner, &|_| false).filter(|_| is_name)?;
    Some((&text[start..end + 2], braced(&expression)))
}

/// `Order $.data.id`, and `{$.data.id}`.
fn path_in_text(text: &str) -> Option<(&str, String)> {
    let start = ["$.data.", "$.data[", "$data."].iter().find_map(|start| text.find(start))?;
    let written = text[start..start + path_length(&text[start..])].trim_end_matches('.');

    // A JSON path in a string of SQL is meant for the database.
    let is_quoted = text[..start].ends_with('\'');
    (!is_quoted).then(|| (written, braced(&written.replace("$data", "$.data"))))
}

fn braced(expression: &str) -> String {
    ["${{ ", expression, " }}"].concat()
}
