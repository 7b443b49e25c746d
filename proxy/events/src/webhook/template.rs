//! Splits the templates of a source into text and `${…}` variables.

use crate::expression;
use crate::schema::webhook::REQUEST_FIELDS;

/// Limit (Webhooks): Template of a source.
const TEMPLATE_BYTES_MAX: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part<'a> {
    Text(&'a str),
    /// `${header.NAME}`
    Header(&'a str),
    /// `${query.NAME}`
    Query(&'a str),
    /// `${form.NAME}`
    Form(&'a str),
    /// `${body.KEY.KEY}`, a value in a JSON body.
    Field(&'a str),
    /// `${unique}`
    Unique,
    /// `${body}`
    Body,
    /// `${timestamp}`
    Timestamp,
}

/// Whether a template has paths or expressions in the place of variables.
pub(super) fn is_expression(template: &str) -> bool {
    template.contains("${$") || template.contains("${{")
}

/// Parses a template for which [`is_expression`] holds.
pub(super) fn parse_expression(template: &str) -> Result<Vec<expression::Part>, String> {
    if template.len() > TEMPLATE_BYTES_MAX {
        return Err(format!("must have 1 to {TEMPLATE_BYTES_MAX} bytes"));
    }

    // A block of YAML ends with a line break.
    let parts = expression::parse_template(template.trim_end_matches('\n'))?;
    let mut paths = Vec::new();
    for part in &parts {
        match part {
            expression::Part::Text(text) if text.contains(char::is_control) => {
                return Err("contains a control character".to_owned());
            }
            expression::Part::Text(_) => {}
            expression::Part::Path(path) => paths.push(path),
            expression::Part::Sql(sql) => paths.extend(sql.paths()),
        }
    }

    let reads_request = |path: &&crate::path::Path| {
        let fields = path.syntax().fields().unwrap_or_default();
        path.reads_data() && fields.get(1).is_none_or(|field| REQUEST_FIELDS.contains(field))
    };
    if paths.is_empty() || !paths.iter().all(reads_request) {
        return Err(
            "must read the request, as `$.data.Body.id` and `$.data.Headers['x-event']` do"
                .to_owned(),
        );
    }
    Ok(parts)
}

pub(super) fn parse(template: &str) -> Result<Vec<Part<'_>>, String> {
    if !(1..=TEMPLATE_BYTES_MAX).contains(&template.len()) {
        return Err(format!("must have 1 to {TEMPLATE_BYTES_MAX} bytes"));
    }
    let mut parts = Vec::new();
    let mut rest = template;
    while let Some((text, after)) = rest.split_once("${") {
        let (name, after) = after.split_once('}').ok_or("has a `${` without a closing `}`")?;
        let variable = variable(name).ok_or_else(|| {
            format!(
                "has the unknown variable `{name}`; examples are `${{header.x-event}}` and `${{body.type}}`"
            )
        })?;
        parts.extend([Part::Text(text), variable]);
        rest = after;
    }
    parts.push(Part::Text(rest));
    Ok(parts)
}

fn variable(name: &str) -> Option<Part<'_>> {
    Some(match name.split_once('.') {
        Some((_, "")) => return None,
        Some(("header", name)) => Part::Header(name),
        Some(("query", name)) => Part::Query(name),
        Some(("form", name)) => Part::Form(name),
        Some(("body", path)) => Part::Field(path),
        None if name == "unique" => Part::Unique,
        None if name == "body" => Part::Body,
        None if name == "timestamp" => Part::Timestamp,
        _ => return None,
    })
}
