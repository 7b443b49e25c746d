//! Values that are computed from an event: paths, `${…}` templates, `${{ … }}` SQL, constants, and lists and mappings of these.

use std::borrow::Cow;

use json::node::{Node, Value};
use json::{quoted, scan};

use crate::encoding::{Draft, Kind, Place};
use crate::failure::{Failure, check_length};
use crate::path::{Found, Path, View, closing};
use crate::sql::Sql;

/// A value in a definition, which can report a mistake with its position.
pub trait Written: Sized {
    type Error;

    fn node(&self) -> &Node;

    /// The items of a list or the values of a mapping, in their order.
    fn children(&self) -> Vec<Self>;

    fn mistake(&self, reason: &str) -> Self::Error;
}

impl Written for &Node {
    type Error = String;

    fn node(&self) -> &Node {
        self
    }

    fn children(&self) -> Vec<Self> {
        let node: Self = self;
        match &node.value {
            Value::List(items) => items.iter().collect(),
            Value::Map(members) => members.iter().map(|(_, value)| value).collect(),
            _ => Vec::new(),
        }
    }

    fn mistake(&self, reason: &str) -> String {
        reason.to_owned()
    }
}

#[derive(Debug, Clone)]
pub enum Expression {
    /// JSON text.
    Constant(String),
    Path(Path),
    Sql(Sql),
    Template(Vec<Part>),
    List(Vec<Expression>),
    /// Each key is in JSON, followed by its colon.
    Map(Vec<(String, Expression)>),
}

/// A part of a template.
#[derive(Debug, Clone)]
pub enum Part {
    Text(String),
    Path(Path),
    Sql(Sql),
}

impl Part {
    /// Returns `None` for an absent value, and for the NULL of an SQL expression.
    pub fn find<'a, 'e: 'a>(&'a self, view: &View<'e>) -> Result<Option<Found<'a>>, Failure> {
        match self {
            Self::Text(text) => Ok(Some(Found::Text(text))),
            Self::Path(path) => path.find(view),
            Self::Sql(sql) => Ok(Some(sql.evaluate(view)?).filter(|found| !found.is_null())),
        }
    }
}

impl Expression {
    pub fn compile<W: Written>(field: &W) -> Result<Self, W::Error> {
        if let Some(constant) = escaped_constant(field.node()) {
            return Ok(Self::Constant(constant.to_json()));
        }
        Ok(match &field.node().value {
            Value::Text(text) if text.starts_with("$.") => {
                Self::Path(Path::parse(text).map_err(|reason| field.mistake(&reason))?)
            }
            Value::Text(text) if text.starts_with("$data.") => {
                return Err(field.mistake(
                    "a path begins with `$.`, as in `$.data.id`; to keep the text as it is, write \
                     `{form: CONSTANT, value: …}`",
                ));
            }
            Value::Text(text) if text.contains("${") => {
                let parts = parse_template(text).map_err(|reason| field.mistake(&reason))?;
                match &parts[..] {
                    [Part::Sql(sql)] => Self::Sql(sql.clone()),
                    // A block of YAML ends with a line break.
                    [Part::Sql(sql), Part::Text(end)] if end == "\n" => Self::Sql(sql.clone()),
                    _ => Self::Template(parts),
                }
            }
            Value::List(_) => {
                Self::List(field.children().iter().map(Self::compile).collect::<Result<_, _>>()?)
            }
            Value::Map(entries) => {
                let mut members = Vec::new();
                for ((key, _), value) in entries.iter().zip(field.children()) {
                    members.push((quoted(key) + ":", Self::compile(&value)?));
                }
                Self::Map(members)
            }
            _ => Self::Constant(field.node().to_json()),
        })
    }

    /// Compiles a value of a rule or a webhook source, where a mistake may be a text that was meant literally.
    pub(crate) fn from_json(json: &str) -> Result<Self, String> {
        let node = Node::from_json(json).map_err(|error| error.to_string())?;
        Self::compile(&&node).map_err(|reason| match reason.contains("CONSTANT") {
            true => reason,
            false => {
                format!("{reason}; to keep the text as it is, write `{{form: CONSTANT, value: …}}`")
            }
        })
    }

    /// All paths, including those in SQL.
    pub fn paths(&self) -> Vec<&Path> {
        match self {
            Self::Constant(_) => Vec::new(),
            Self::Path(path) => vec![path],
            Self::Sql(sql) => sql.paths(),
            Self::Template(parts) => parts
                .iter()
                .flat_map(|part| match part {
                    Part::Text(_) => Vec::new(),
                    Part::Path(path) => vec![path],
                    Part::Sql(sql) => sql.paths(),
                })
                .collect(),
            Self::List(items) => items.iter().flat_map(Self::paths).collect(),
            Self::Map(members) => members.iter().flat_map(|(_, value)| value.paths()).collect(),
        }
    }

    pub fn reads_data(&self) -> bool {
        self.paths().into_iter().any(Path::reads_data)
    }

    /// Fails if a path outside SQL is absent, or if an SQL expression is NULL.
    pub fn check_complete(&self, view: &View<'_>) -> Result<(), Failure> {
        match self {
            Self::Constant(_) => Ok(()),
            Self::Path(path) => path.require(view).map(drop),
            Self::Sql(sql) => sql.require(view).map(drop),
            Self::Template(parts) => parts.iter().try_for_each(|part| match part {
                Part::Text(_) => Ok(()),
                Part::Path(path) => path.require(view).map(drop),
                Part::Sql(sql) => sql.require(view).map(drop),
            }),
            Self::List(items) => items.iter().try_for_each(|item| item.check_complete(view)),
            Self::Map(members) => members.iter().try_for_each(|(_, it)| it.check_complete(view)),
        }
    }

    /// Returns `None` only for a path whose value is absent.
    pub fn evaluate<'a, 'e: 'a>(&'a self, view: &View<'e>) -> Result<Option<Found<'a>>, Failure> {
        match self {
            Self::Constant(json) => Ok(Some(Found::Json(Cow::Borrowed(json)))),
            Self::Path(path) => path.find(view),
            Self::Sql(sql) => sql.evaluate(view).map(Some),
            _ => {
                let mut out = String::with_capacity(256);
                self.write(view, &mut out)?;
                Ok(Some(Found::Json(out.into())))
            }
        }
    }

    /// Like [`Self::evaluate`], but an absent value is a failure.
    pub fn require<'a, 'e: 'a>(&'a self, view: &View<'e>) -> Result<Found<'a>, Failure> {
        match self {
            Self::Path(path) => path.require(view),
            _ => Ok(self.evaluate(view)?.unwrap_or(Found::Text(""))),
        }
    }

    /// The text of the value for a body or a header, with the values of a template encoded for `place`. `found` is the
    /// result of [`Self::evaluate`].
    pub fn encoded(
        &self,
        found: &Found<'_>,
        place: Place<'_>,
        view: &View<'_>,
    ) -> Result<String, Failure> {
        let parts = match self {
            Self::Template(parts) => parts,
            Self::List(_) | Self::Map(_) => {
                return Ok(place.protect_json(found.text().into_owned()));
            }
            Self::Constant(_) | Self::Path(_) | Self::Sql(_) => {
                return Ok(found.text().into_owned());
            }
        };
        let mut draft = Draft::default();
        for part in parts {
            match part {
                Part::Text(text) => draft.push(Kind::Literal, text),
                _ => match part.find(view)? {
                    Some(value) if value.is_string() => draft.push(Kind::Text, &value.text()),
                    Some(value) => draft.push(Kind::Json, &value.text()),
                    None => draft.push(Kind::Missing, ""),
                },
            }
        }
        let text = draft.encode(place).map_err(|unfit| Failure::new(unfit.to_string()))?;
        check_length(&text).map(|()| text)
    }

    /// Appends the value as JSON, and returns whether it is present. An absent value is omitted from a mapping, is
    /// `null` in a list, and is empty in a template.
    fn write(&self, view: &View<'_>, out: &mut String) -> Result<bool, Failure> {
        match self {
            Self::Constant(json) => out.push_str(json),
            Self::Path(path) => match path.find(view)? {
                Some(found) => found.write_json(out),
                None => return Ok(false),
            },
            Self::Sql(sql) => sql.evaluate(view)?.write_json(out),
            Self::Template(parts) => write_template(parts, view, out)?,
            Self::List(items) => {
                out.push('[');
                for item in items {
                    scan::separate(out);
                    if !item.write(view, out)? {
                        out.push_str("null");
                    }
                }
                out.push(']');
            }
            Self::Map(members) => {
                out.push('{');
                for (key, value) in members {
                    let before = out.len();
                    scan::separate(out);
                    out.push_str(key);
                    if !value.write(view, out)? {
                        out.truncate(before);
                    }
                }
                out.push('}');
            }
        }
        check_length(out)?;
        Ok(true)
    }
}

/// Whether a text is a path, or contains a path or an expression. In a rule, any other text is a constant, such as
/// `${HOME}` and `$.50`.
pub fn is_computed_text(text: &str) -> bool {
    let begins_key = |first: char| first.is_alphabetic() || "_.*".contains(first);
    text.strip_prefix("$.").is_some_and(|rest| rest.starts_with(begins_key))
        || text.contains("${$")
        || text.contains("${{")
}

/// Whether [`is_computed_text`] holds for a string at any depth.
pub fn is_computed(value: &serde_json::Value) -> bool {
    match value {
        serde_json::Value::String(text) => is_computed_text(text),
        serde_json::Value::Array(items) => items.iter().any(is_computed),
        serde_json::Value::Object(members) => members.values().any(is_computed),
        _ => false,
    }
}

/// The value of `{form: CONSTANT, value: …}`, in which paths and templates have no meaning.
pub fn escaped_constant(node: &Node) -> Option<&Node> {
    let is_pair = matches!(&node.value, Value::Map(entries) if entries.len() == 2);
    node.get("value")
        .filter(|_| is_pair && node.get("form").and_then(Node::as_str) == Some("CONSTANT"))
}

pub fn parse_template(text: &str) -> Result<Vec<Part>, String> {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        parts.extend((!before.is_empty()).then(|| Part::Text(before.to_owned())));
        if let Some(after) = after.strip_prefix('{') {
            let sql;
            (sql, rest) = Sql::parse(after, "}}")?;
            parts.push(Part::Sql(sql));
            continue;
        }
        let end = closing(after, b'}').filter(|_| after.starts_with('$')).ok_or(
            "`${` begins no computed value here; write a field as `${{ $.data.id }}`; to keep the text as it \
             is, make it a string in an expression, as in `${{ '${HOME}' }}`",
        )?;
        parts.push(Part::Path(Path::parse(&after[..end])?));
        rest = &after[end + 1..];
    }
    parts.extend((!rest.is_empty()).then(|| Part::Text(rest.to_owned())));
    Ok(parts)
}

fn write_template(parts: &[Part], view: &View<'_>, out: &mut String) -> Result<(), Failure> {
    out.push('"');
    for part in parts {
        if let Some(found) = part.find(view)? {
            json::escape(&found.text(), out);
        }
        check_length(out)?;
    }
    out.push('"');
    Ok(())
}
