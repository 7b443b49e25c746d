//! The step `split`, which creates an event for each element of an array or each piece of a text.

use events::event::Event;
use json::scan;

use crate::budget::Budget;
use crate::data;
use crate::error::Failure;
use crate::expression::Expression;
use crate::field::{Checked, Field};
use crate::operand::Operand;
use crate::path::{Found, Path, View};

#[derive(Debug)]
pub(crate) struct Split {
    path: Operand,
    separator: Option<String>,
    /// A mapping whose fields are computed from the input and added to each element.
    with: Option<Expression>,
}

impl Split {
    pub(super) fn compile(field: &Field<'_>) -> Checked<Self> {
        if field.node.as_str().is_some() {
            return Ok(Self { path: Operand::compile(field)?, separator: None, with: None });
        }
        field.only(&["path", "separator", "with"])?;
        let path = match field.get("path") {
            Some(path) => Operand::compile(&path)?,
            None => Path::parse("$.data").map_err(|reason| field.error(reason))?.into(),
        };
        let separator = field.optional("separator", |separator| match separator.text()? {
            "" => Err(separator.error("must not be empty")),
            text => Ok(text.to_owned()),
        })?;
        let with = field.optional("with", |with| match Expression::compile(with)? {
            mapping @ Expression::Map(_) => Ok(mapping),
            _ => Err(with.error("must be a mapping, such as `{order: $.data.id}`")),
        })?;
        Ok(Self { path, separator, with })
    }

    pub(super) fn apply(&self, event: &Event, budget: &mut Budget) -> Result<Vec<Event>, Failure> {
        let view = View::new(event);
        let shared = self.with.as_ref().map(|with| with.require(&view)).transpose()?;
        let shared = shared.as_ref().map(Found::json);
        let mut events = Vec::new();
        let mut emit = |piece: Found<'_>| {
            let piece = match &shared {
                Some(shared) => Found::Json(merge(shared, &piece.json()).into()),
                None => piece,
            };
            let mut result = data::replaced(event, piece);
            result.id = data::derived_id(&event.id, events.len());
            budget.create(&result)?;
            events.push(result);
            Ok::<(), Failure>(())
        };
        let Some(separator) = &self.separator else {
            let found = self.path.require(&view)?;
            let array = found.json();
            if !array.starts_with('[') {
                return Err(self.wrong_type("an array; to split a text, set `separator`"));
            }
            scan::elements(&array).try_for_each(|element| emit(Found::Json(element.into())))?;
            return Ok(events);
        };
        // The data is split as text even if it is JSON, because a message of JSON lines may have only one line.
        let whole = event.data.as_deref().filter(|_| self.path.text() == "$.data");
        let found = match whole.map(std::str::from_utf8) {
            Some(Ok(text)) => Found::Text(protocol::text::unmarked(text)),
            Some(Err(_)) => return Err(self.wrong_type("UTF-8; convert it with a `parse` step")),
            None => self.path.require(&view)?,
        };
        if !found.is_string() {
            return Err(self.wrong_type("a string; to split an array, remove `separator`"));
        }
        for piece in found.text().split(separator.as_str()) {
            let piece = if separator == "\n" { piece.trim_end_matches('\r') } else { piece };
            if !piece.is_empty() {
                emit(Found::Text(piece))?;
            }
        }
        Ok(events)
    }

    fn wrong_type(&self, wanted: &str) -> Failure {
        Failure::new(format!("the value at `{}` is not {wanted}", self.path.text()))
    }
}

/// Joins the shared fields with those of an element, which take precedence. An element that is not an object becomes
/// the field `value`.
fn merge(shared: &str, element: &str) -> String {
    let wrapped;
    let element = if element.starts_with('{') {
        element
    } else {
        wrapped = format!("{{\"value\":{element}}}");
        &wrapped
    };
    let own: Vec<_> = scan::members(element).collect();
    let inherited = scan::members(shared).filter(|member| {
        let key = scan::string(member.raw_key).unwrap_or_default();
        !own.iter().any(|other| other.has_key(&key))
    });
    let mut out = String::from("{");
    for member in inherited.chain(own.iter().copied()) {
        scan::separate(&mut out);
        out.extend([member.raw_key, ":", member.value]);
    }
    out + "}"
}
