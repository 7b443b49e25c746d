//! The value that `time`, `split` or `parse` reads from an event: a path, or an expression.

use events::expression::Expression;
use events::path::{Found, Path, View};

use crate::error::Failure;
use crate::field::{Checked, Field};

#[derive(Debug, Clone)]
pub(crate) struct Operand {
    text: String,
    expression: Expression,
}

impl Operand {
    pub(crate) fn compile(field: &Field<'_>) -> Checked<Self> {
        let text = field.text()?;
        // A quoted key of a path may contain `${`.
        if !text.contains("${") || text.starts_with("$.") || text.starts_with("$[") {
            return field.as_path().map(Self::from);
        }

        let expression = Expression::compile(field)?;
        if expression.paths().is_empty() {
            return Err(field.error("must be a path such as `$.data.id`, or contain one"));
        }
        Ok(Self { text: text.trim().to_owned(), expression })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// The keys of a path that consists only of keys.
    pub(crate) fn keys(&self) -> Option<Vec<&str>> {
        if let Expression::Path(path) = &self.expression { path.keys() } else { None }
    }

    /// Returns `None` for a path whose value is absent.
    pub(crate) fn find<'a, 'e: 'a>(
        &'a self,
        view: &View<'e>,
    ) -> Result<Option<Found<'a>>, Failure> {
        self.expression.evaluate(view)
    }

    /// Like [`Self::find`], but an absent value and the NULL of an expression are failures.
    pub(crate) fn require<'a, 'e: 'a>(&'a self, view: &View<'e>) -> Result<Found<'a>, Failure> {
        match &self.expression {
            Expression::Sql(sql) => sql.require(view),
            other => other.require(view),
        }
    }
}

impl From<Path> for Operand {
    fn from(path: Path) -> Self {
        Self { text: path.text().to_owned(), expression: Expression::Path(path) }
    }
}
