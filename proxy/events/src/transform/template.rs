//! Templates. One that is JSON stays JSON whatever the values are: inside a string they are escaped, and where
//! a value stands alone it is written as JSON.

use std::collections::BTreeMap;
use std::ops::Range;

use json::path::Path;
use json::{Json, Value};

use super::{Context, Output, TransformError};
use crate::encoding::{Draft, Kind, Place};
use crate::event::Event;
use crate::path::View;
use crate::pattern::Dialect;
use crate::sql::Sql;
use crate::view;

/// Limit (Values): Size of a template.
pub const TEMPLATE_BYTES_MAX: usize = 64 * 1024;
/// Limit (Values): Paths or expressions in a template.
pub const VARIABLES_MAX: usize = 100;
/// Limit (Values): Value of a parameter, and growth of the data by edits.
pub const OUTPUT_BYTES_MAX: usize = 8 * 1024 * 1024;

#[derive(Debug, Clone)]
pub(super) struct Template {
    parts: Vec<Part>,
    variables: Vec<Variable>,
    is_json: bool,
    dialect: Dialect,
}

#[derive(Debug, Clone)]
enum Part {
    Text(Box<str>),
    /// The number of the variable, and whether it stands inside a JSON string.
    Value(usize, bool),
}

#[derive(Debug, Clone)]
enum Variable {
    Path(Path),
    Sql(Sql),
    Known(Known),
}

/// Amazon's own variables.
#[derive(Debug, Clone, Copy)]
enum Known {
    RuleArn,
    RuleName,
    IngestionTime,
    EventSummary,
    Event,
}

impl Known {
    fn of(name: &str) -> Option<Self> {
        match name {
            "aws.events.rule-arn" => Some(Self::RuleArn),
            "aws.events.rule-name" => Some(Self::RuleName),
            "aws.events.event.ingestion-time" => Some(Self::IngestionTime),
            "aws.events.event" => Some(Self::EventSummary),
            "aws.events.event.json" => Some(Self::Event),
            _ => None,
        }
    }
}

/// The first `<name>` in an Amazon template that is neither predefined nor accepted by `is_defined`. Amazon rejects
/// such a template. The parser treats the name as text, because stored templates may contain such names.
pub fn undefined_aws_variable(template: &str, is_defined: impl Fn(&str) -> bool) -> Option<&str> {
    let is_name = |name: &&str| {
        !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-.".contains(&b))
    };
    let names = template.split('<').skip(1).filter_map(|rest| Some(rest.split_once('>')?.0));
    names.filter(is_name).find(|name| !is_defined(name) && Known::of(name).is_none())
}

impl Template {
    pub(super) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.variables.iter().flat_map(|variable| match variable {
            Variable::Path(path) => vec![path],
            Variable::Sql(sql) => sql.paths().into_iter().map(|path| path.syntax()).collect(),
            Variable::Known(_) => Vec::new(),
        })
    }

    pub(super) fn parse(
        paths: &BTreeMap<String, String>,
        template: &str,
        dialect: Dialect,
        may_be_json: bool,
    ) -> Result<Self, TransformError> {
        let wrong = |at: usize, what: String| {
            let before = &template[..json::boundary(template, at)];
            let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
            TransformError::Template { line: before.matches('\n').count() + 1, column, what }
        };
        if template.len() > TEMPLATE_BYTES_MAX || paths.len() > VARIABLES_MAX {
            let most = format!("{TEMPLATE_BYTES_MAX} bytes and {VARIABLES_MAX} variables");
            return Err(wrong(0, format!("a template can have at most {most}")));
        }
        let mut variables = Vec::with_capacity(paths.len());
        for path in paths.values() {
            variables.push(match dialect == Dialect::Ferro && path.starts_with("${{") {
                true => {
                    Variable::Sql(Sql::parse_condition(path).map_err(TransformError::Expression)?)
                }
                false => Variable::Path(Path::parse(path)?),
            });
        }
        let (open, close) = if dialect == Dialect::Aws { ("<", '>') } else { ("${", '}') };
        // The same text with values in place, to see whether it is JSON, and where the rest of it went.
        let mut parts = Vec::new();
        let mut sample = String::new();
        let mut moved = Vec::new();
        let mut rest = template;
        let mut quoted = false;
        while let Some(start) = rest.find(open) {
            let at = template.len() - rest.len() + start;
            let name = rest[start + open.len()..].split_once(close).map(|(name, _)| name);
            let variable = name.and_then(|name| {
                if let Some(at) = paths.keys().position(|known| known == name) {
                    return Some(at);
                }
                let known = Known::of(name).filter(|_| dialect == Dialect::Aws)?;
                variables.push(Variable::Known(known));
                Some(variables.len() - 1)
            });
            let Some((variable, name)) = variable.zip(name) else {
                // Amazon's sign is also an ordinary one.
                if dialect == Dialect::Aws {
                    let text = &rest[..start + open.len()];
                    quoted = ends_quoted(text, quoted);
                    push(&mut parts, &mut sample, text);
                    rest = &rest[start + open.len()..];
                    continue;
                }
                let what = match name {
                    Some(name) => format!("unknown variable `{name}`"),
                    None => "`${` has no closing `}`".into(),
                };
                return Err(wrong(at, what));
            };
            quoted = ends_quoted(&rest[..start], quoted);
            push(&mut parts, &mut sample, &rest[..start]);
            parts.push(Part::Value(variable, quoted));
            sample.push('0');
            rest = &rest[start + open.len() + name.len() + 1..];
            moved.push((sample.len(), template.len() - rest.len()));
        }
        push(&mut parts, &mut sample, rest);
        let is_json = match json::parse(sample.as_bytes()) {
            _ if !may_be_json => false,
            Ok(_) => true,
            Err(error) if template.trim_start().starts_with(['{', '[']) => {
                let (from, to) =
                    moved.iter().rfind(|(from, _)| *from <= error.at).copied().unwrap_or((0, 0));
                return Err(wrong(error.at - from + to, format!("not valid JSON: {}", error.what)));
            }
            Err(_) => false,
        };
        Ok(Self { parts, variables, is_json, dialect })
    }

    /// Fills in the template. Paths are looked up in `view`, which is the event in the template's dialect.
    /// `on_value` receives the position of each value in the output.
    pub(super) fn apply(
        &self,
        event: &Event,
        view: &Json<'_>,
        context: &Context<'_>,
        mut on_value: impl FnMut(Range<usize>),
    ) -> Result<Output, TransformError> {
        let results = self.evaluate(event)?;
        let values = self.values(event, view, context, &results);
        let mut out = String::new();
        for part in &self.parts {
            match part {
                Part::Text(text) => out.push_str(text),
                Part::Value(variable, quoted) => {
                    let value = values[*variable].as_ref();
                    let start = out.len();
                    let aws = (self.dialect == Dialect::Aws).then(|| aws_text(value, *quoted));
                    write(aws.flatten().as_ref().or(value), self.is_json, *quoted, &mut out);
                    on_value(start..out.len());
                }
            }
            if out.len() > OUTPUT_BYTES_MAX {
                return Err(TransformError::TooLong);
            }
        }
        Ok(Output { text: out, is_json: self.is_json })
    }

    /// Like [`Self::apply`], but encodes the values for `place`.
    pub(super) fn apply_for(
        &self,
        place: Place<'_>,
        event: &Event,
        view: &Json<'_>,
        context: &Context<'_>,
    ) -> Result<Output, TransformError> {
        // A quoted string or a number is JSON only by chance if the content type is another one, such as CSV.
        let is_document = match &self.parts[..] {
            [Part::Text(text), ..] if text.trim_start().starts_with(['{', '[']) => true,
            parts => parts.len() == 1,
        };
        let text = if self.is_json && (is_document || place.accepts_json()) {
            place.protect_json(self.apply(event, view, context, |_| {})?.text)
        } else {
            let results = self.evaluate(event)?;
            self.draft(&self.values(event, view, context, &results))?.encode(place)?
        };
        if text.len() > OUTPUT_BYTES_MAX {
            return Err(TransformError::TooLong);
        }
        Ok(Output { text, is_json: self.is_json })
    }

    fn draft(&self, values: &[Option<Value<'_>>]) -> Result<Draft, TransformError> {
        let mut draft = Draft::default();
        for part in &self.parts {
            match part {
                Part::Text(text) => draft.push(Kind::Literal, text),
                Part::Value(variable, quoted) => {
                    let value = values[*variable].as_ref();
                    let aws = (self.dialect == Dialect::Aws).then(|| aws_text(value, *quoted));
                    match aws.flatten().as_ref().or(value) {
                        None => draft.push(Kind::Missing, ""),
                        Some(Value::Text(text)) => draft.push(Kind::Text, text),
                        Some(other) => {
                            let mut json = String::new();
                            other.write(&mut json);
                            draft.push(Kind::Json, &json);
                        }
                    }
                }
            }
            if draft.text().len() > OUTPUT_BYTES_MAX {
                return Err(TransformError::TooLong);
            }
        }
        Ok(draft)
    }

    /// The JSON of each variable that is an expression, in their order.
    fn evaluate(&self, event: &Event) -> Result<Vec<String>, TransformError> {
        let view = View::new(event);
        let mut results = Vec::new();
        let mut bytes = 0;
        for variable in &self.variables {
            let Variable::Sql(sql) = variable else { continue };
            let json = sql.evaluate(&view)?.json().into_owned();
            bytes += json.len();
            if bytes > OUTPUT_BYTES_MAX {
                return Err(TransformError::TooLong);
            }
            results.push(json);
        }
        Ok(results)
    }

    /// The value of each variable. `results` come from [`Self::evaluate`], and NULL among them is a missing value.
    fn values<'a>(
        &self,
        event: &'a Event,
        view: &'a Json<'a>,
        context: &Context<'_>,
        results: &'a [String],
    ) -> Vec<Option<Value<'a>>> {
        let mut results = results.iter();
        let text = |text: &str| Some(Value::Text(text.to_owned().into()));
        let value = |variable: &Variable| match variable {
            Variable::Path(path) => path.find(view).map(|json| json.into_owned().value),
            Variable::Sql(_) => {
                let result = results.next().filter(|result| *result != "null")?;
                json::parse(result.as_bytes()).ok().map(|json| json.value)
            }
            Variable::Known(Known::RuleArn) => text(context.rule_arn),
            Variable::Known(Known::RuleName) => text(context.rule_name),
            Variable::Known(Known::IngestionTime) => text(context.ingestion_time),
            Variable::Known(Known::EventSummary) => Some(view::aws_summary(event).value),
            Variable::Known(Known::Event) => Some(view.value.clone()),
        };
        self.variables.iter().map(value).collect()
    }
}

fn push(parts: &mut Vec<Part>, sample: &mut String, text: &str) {
    if !text.is_empty() {
        parts.push(Part::Text(text.into()));
        sample.push_str(text);
    }
}

/// Whether a JSON string is open behind a text.
fn ends_quoted(text: &str, mut quoted: bool) -> bool {
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => quoted = !quoted,
            b'\\' if quoted => {
                bytes.next();
            }
            _ => {}
        }
    }
    quoted
}

/// The text that Amazon inserts instead of a value: an empty string for a missing value, and inside a string, an object
/// or an array without its quotes.
fn aws_text(value: Option<&Value<'_>>, quoted: bool) -> Option<Value<'static>> {
    let mut text = String::new();
    match value {
        None => {}
        Some(value) if quoted && !value.is_scalar() => {
            value.write(&mut text);
            text.retain(|c| c != '"');
        }
        Some(_) => return None,
    }
    Some(Value::Text(text.into()))
}

/// A missing value is `null` where a JSON value is expected, and is omitted inside text.
fn write(value: Option<&Value<'_>>, is_json: bool, quoted: bool, out: &mut String) {
    match (value, is_json) {
        (None, true) if !quoted => out.push_str("null"),
        (None, _) => {}
        (Some(value), true) if !quoted => value.write(out),
        (Some(Value::Text(text)), true) => json::escape(text, out),
        (Some(Value::Text(text)), false) => out.push_str(text),
        (Some(value), true) => {
            let mut text = String::new();
            value.write(&mut text);
            json::escape(&text, out);
        }
        (Some(value), false) => value.write(out),
    }
}
