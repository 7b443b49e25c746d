//! Translates a value such as `$.data.id` or `${{ … }}` to a transform. An expression becomes a variable of a template,
//! so its result is encoded exactly like that of a path.

use std::collections::BTreeMap;

use json::scan;

use super::template::Template;
use super::{Body, Form, Parameter, Transform, TransformError};
use crate::expression::{Expression, Part};
use crate::pattern::Dialect;
use crate::sql::Sql;

/// The stored form of a computed value, which is given as JSON.
///
/// It also has the form that targets and Amazon's API need; see [`form_of`].
pub fn parameter(json: String) -> Parameter {
    let (form, value) =
        Expression::from_json(&json).map_or((Form::Template, None), |it| form_of(&it));
    Parameter { form, value, template: None, written: Some(json) }
}

/// The text that a target gets for a value without paths and expressions.
pub fn constant_text(expression: &Expression) -> Option<String> {
    if let Expression::Constant(json) = expression {
        return Some(scan::string(json).map_or_else(|| json.clone(), Into::into));
    }

    let mut builder = Builder::default();
    builder.add_json(expression);
    builder.variables.is_empty().then_some(builder.text)
}

/// Targets decide by the form whether a whole value comes from the event.
fn form_of(expression: &Expression) -> (Form, Option<String>) {
    match expression {
        Expression::Path(path) => (Form::JsonPath, Some(path.text().to_owned())),
        Expression::Sql(_) => (Form::JsonPath, None),
        _ => (Form::Template, None),
    }
}

pub(super) fn transform(parameter: &Parameter, json: &str) -> Result<Transform, TransformError> {
    let expression = Expression::from_json(json).map_err(TransformError::Expression)?;
    let (form, value) = form_of(&expression);
    if parameter.form != form || parameter.value != value || parameter.template.is_some() {
        let reason = "only the proxy sets `written`; write the value itself, without `form`";
        return Err(TransformError::Expression(reason.to_owned()));
    }

    let mut builder = Builder::default();
    let body = match expression {
        Expression::Path(path) => Body::Path(path.syntax().clone()),
        Expression::Sql(sql) => Body::Sql(sql),
        Expression::Template(parts) => {
            builder.add_parts(&parts, |text, out| out.push_str(text));
            // A string that spells a JSON object or array is filled in as JSON, so that values cannot break its syntax.
            let may_be_json = builder.text.trim_start().starts_with(['{', '[']);
            Body::Template(builder.build(may_be_json).or_else(|_| builder.build(false))?)
        }
        structure => {
            builder.add_json(&structure);
            Body::Template(builder.build(true)?)
        }
    };
    Ok(Transform { dialect: Dialect::Ferro, body })
}

/// The text of a template, and its named variables.
#[derive(Default)]
struct Builder {
    text: String,
    variables: BTreeMap<String, String>,
}

impl Builder {
    fn add_variable(&mut self, definition: String) {
        let name = format!("v{}", self.variables.len());
        self.text.push_str(&format!("${{{name}}}"));
        self.variables.insert(name, definition);
    }

    fn add_sql(&mut self, sql: &Sql) {
        // The expression may end with a comment.
        self.add_variable(["${{ ", sql.text(), "\n}}"].concat());
    }

    fn add_parts(&mut self, parts: &[Part], write: fn(&str, &mut String)) {
        for part in parts {
            match part {
                Part::Text(text) => write(text, &mut self.text),
                Part::Path(path) => self.add_variable(path.text().to_owned()),
                Part::Sql(sql) => self.add_sql(sql),
            }
        }
    }

    fn add_json(&mut self, expression: &Expression) {
        // In JSON, `${` can occur only inside a string, where an escape hides it from the template.
        let literal = |json: &str| json.replace("${", "\\u0024{");
        match expression {
            Expression::Constant(json) => self.text.push_str(&literal(json)),
            Expression::Path(path) => self.add_variable(path.text().to_owned()),
            Expression::Sql(sql) => self.add_sql(sql),
            Expression::Template(parts) => {
                self.text.push('"');
                self.add_parts(parts, json::escape);
                self.text.push('"');
            }
            Expression::List(items) => {
                self.text.push('[');
                for item in items {
                    scan::separate(&mut self.text);
                    self.add_json(item);
                }
                self.text.push(']');
            }
            Expression::Map(members) => {
                self.text.push('{');
                for (key, value) in members {
                    scan::separate(&mut self.text);
                    self.text.push_str(&literal(key));
                    self.add_json(value);
                }
                self.text.push('}');
            }
        }
    }

    fn build(&self, may_be_json: bool) -> Result<Template, TransformError> {
        Template::parse(&self.variables, &self.text, Dialect::Ferro, may_be_json)
    }
}
