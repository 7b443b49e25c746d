//! Splits the templates of a source into text and `${…}` variables.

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
