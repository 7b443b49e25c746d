//! The filter of a `filter` step, of a target's `when`, and of a window's `until`.

use events::filter::{Filter, FilterError, Language};
use events::matcher::Matcher;

use crate::error::Failure;
use crate::field::{Checked, Field};
use crate::path::View;

const LANGUAGES: [(&str, Language); 4] = [
    ("pattern", Language::Pattern),
    ("cesql", Language::Cesql),
    ("sql", Language::Sql),
    ("tags", Language::Tag),
];

#[derive(Debug, Clone)]
pub(crate) enum Condition {
    /// A matcher reads only the fields that the pattern uses, whereas a single pattern parses the whole event.
    Pattern(Box<Matcher<()>>),
    Expression(Filter),
}

impl Condition {
    pub(crate) fn compile(field: &Field<'_>) -> Checked<Self> {
        field.only(&LANGUAGES.map(|(key, _)| key))?;
        let mut given = LANGUAGES.iter().filter_map(|(key, it)| Some((field.get(key)?, *it)));
        let (Some((value, language)), None) = (given.next(), given.next()) else {
            return Err(
                field.error("must have exactly one of `pattern`, `cesql`, `sql` and `tags`")
            );
        };
        let text = match value.node.as_str() {
            None if language == Language::Pattern => value.node.to_json(),
            _ => value.string()?,
        };
        match Filter::parse(&text, language) {
            Ok(pattern @ Filter::Pattern(_)) => {
                let mut matcher = Matcher::new();
                matcher.insert((), pattern);
                Ok(Self::Pattern(Box::new(matcher)))
            }
            Ok(filter) => Ok(Self::Expression(filter)),
            // The position refers to the generated JSON, not to the file.
            Err(FilterError::Pattern(error)) if value.node.as_str().is_none() => {
                Err(value.error(format!("invalid pattern: {}", error.message)))
            }
            Err(error) => Err(value.error(error)),
        }
    }

    pub(crate) fn matches(&self, view: &View<'_>) -> Result<bool, Failure> {
        Ok(match self {
            Self::Pattern(matcher) => !matcher.matches(view.event).is_empty(),
            Self::Expression(filter) => filter.matches(view.event),
        })
    }
}
