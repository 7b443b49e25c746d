//! Reads typed values from a definition, and reports errors with their field and line.

use std::ops::RangeInclusive;

use events::expression::Written;
use events::path::Path;
use json::node::{Node, Value};
use protocol::spelling::suggestion;

use crate::error::DefinitionError;

pub(crate) type Checked<T> = Result<T, DefinitionError>;

/// The longest duration: ten years.
const DURATION_MS_MAX: i64 = 3650 * 86_400_000;

/// A value of a definition with its position.
#[derive(Debug, Clone)]
pub(crate) struct Field<'a> {
    pub(crate) node: &'a Node,
    /// The position in the flow, such as `steps[1].map.id`.
    pub(crate) path: String,
}

impl<'a> Field<'a> {
    pub(crate) fn root(node: &'a Node) -> Self {
        Self { node, path: String::new() }
    }

    pub(crate) fn error(&self, reason: impl ToString) -> DefinitionError {
        DefinitionError::new(&self.path, self.node.line, reason)
    }

    /// An error in a line of this field's JavaScript or SQL. The line counts from 1.
    pub(crate) fn error_in_text(
        &self,
        line: Option<u32>,
        reason: impl ToString,
    ) -> DefinitionError {
        let Some(line) = line else { return self.error(reason) };
        let reason = format!("{} (line {line} of the code)", reason.to_string());
        let lines = self.node.as_str().map_or(1, |text| text.lines().count().max(1));
        let offset = line.clamp(1, u32::try_from(lines).unwrap_or(u32::MAX)) - 1;
        let in_file = if self.node.line == 0 { 0 } else { self.node.line + offset };
        DefinitionError::new(&self.path, in_file, reason)
    }

    /// Checks that the value is a mapping with no other keys than `known`.
    pub(crate) fn only(&self, known: &[&str]) -> Checked<()> {
        match self.entries()?.into_iter().find(|(key, _)| !known.contains(key)) {
            None => Ok(()),
            Some(("js", field)) if known.contains(&"expr") || known.contains(&"when") => Err(field.error(
                "JavaScript is a step of its own; compute the value in a step `js`, and use its path here",
            )),
            Some((key, field)) => {
                let meant = suggestion(known.iter().copied(), key);
                Err(field.error(format!("unknown field; the fields are {}{meant}", listed(known))))
            }
        }
    }

    /// The value of a key. A key whose value is null counts as absent.
    pub(crate) fn get(&self, key: &str) -> Option<Self> {
        self.get_nullable(key).filter(|field| field.node.value != Value::Null)
    }

    /// The value of a key for which null is a value like any other.
    pub(crate) fn get_nullable(&self, key: &str) -> Option<Self> {
        self.node.get(key).map(|node| Self { node, path: self.child(key) })
    }

    pub(crate) fn required(&self, key: &str) -> Checked<Self> {
        self.get(key).ok_or_else(|| self.missing(key))
    }

    pub(crate) fn missing(&self, key: &str) -> DefinitionError {
        DefinitionError::new(&self.child(key), self.node.line, "this required field is missing")
    }

    /// Reads an optional key: `field.optional("size", Field::duration_ms)`.
    pub(crate) fn optional<T>(
        &self,
        key: &str,
        read: impl FnOnce(&Self) -> Checked<T>,
    ) -> Checked<Option<T>> {
        self.get(key).as_ref().map(read).transpose()
    }

    /// The keys and values of a mapping, in their written order.
    pub(crate) fn entries(&self) -> Checked<Vec<(&'a str, Self)>> {
        let Value::Map(entries) = &self.node.value else { return Err(self.expected("a mapping")) };
        let entries = entries.iter();
        Ok(entries.map(|(key, node)| (&**key, Self { node, path: self.child(key) })).collect())
    }

    pub(crate) fn items(&self) -> Checked<Vec<Self>> {
        let Value::List(items) = &self.node.value else { return Err(self.expected("a list")) };
        let item = |(index, node)| Self { node, path: format!("{}[{index}]", self.path) };
        Ok(items.iter().enumerate().map(item).collect())
    }

    /// Like [`Self::items`], for a list of at most `max` items.
    pub(crate) fn items_up_to(&self, max: usize) -> Checked<Vec<Self>> {
        let items = self.items()?;
        if items.len() > max {
            let count = items.len();
            return Err(self.error(format!("the list has {count} items, and the limit is {max}")));
        }
        Ok(items)
    }

    pub(crate) fn text(&self) -> Checked<&'a str> {
        self.node.as_str().ok_or_else(|| self.expected("a string"))
    }

    pub(crate) fn string(&self) -> Checked<String> {
        self.text().map(str::to_owned)
    }

    pub(crate) fn as_path(&self) -> Checked<Path> {
        Path::parse(self.text()?).map_err(|reason| self.error(reason))
    }

    pub(crate) fn boolean(&self) -> Checked<bool> {
        match self.node.value {
            Value::Bool(truth) => Ok(truth),
            _ => Err(self.expected("`true` or `false`")),
        }
    }

    pub(crate) fn integer(&self, range: RangeInclusive<u64>) -> Checked<u64> {
        let number = match &self.node.value {
            Value::Number(number) => number.parse().ok(),
            _ => None,
        };
        number.filter(|number| range.contains(number)).ok_or_else(|| {
            self.error(format!("must be a whole number from {} to {}", range.start(), range.end()))
        })
    }

    /// Reads a duration such as `500ms`, `5m` or `1h30m`. It may be zero.
    pub(crate) fn duration_ms(&self) -> Checked<i64> {
        let ms = self.node.as_str().and_then(protocol::duration::parse_ms);
        ms.filter(|ms| *ms <= DURATION_MS_MAX).ok_or_else(|| {
            self.error(
                "must be a duration of at most 3650 days, written as a whole number and a unit: `500ms`, `30s`, \
                 `5m`, `1h` or `7d`",
            )
        })
    }

    /// Reads one of several words.
    pub(crate) fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Checked<T> {
        let found = choices.iter().find(|(word, _)| self.node.as_str() == Some(word));
        found.map(|(_, value)| *value).ok_or_else(|| {
            let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
            self.error(format!("must be one of {}", listed(&words)))
        })
    }

    fn expected(&self, wanted: &str) -> DefinitionError {
        self.error(format!("must be {wanted}, but is {}", self.node.value.kind()))
    }

    fn child(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }
}

impl Written for Field<'_> {
    type Error = DefinitionError;

    fn node(&self) -> &Node {
        self.node
    }

    fn children(&self) -> Vec<Self> {
        match self.entries() {
            Ok(entries) => entries.into_iter().map(|(_, value)| value).collect(),
            Err(_) => self.items().unwrap_or_default(),
        }
    }

    fn mistake(&self, reason: &str) -> DefinitionError {
        self.error(reason)
    }
}

pub(crate) fn listed(words: &[&str]) -> String {
    words.iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ")
}
