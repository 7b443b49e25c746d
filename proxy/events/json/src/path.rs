//! Finds values by JSONPath, as in RFC 9535 but without filters.

mod read;

use std::borrow::Cow;
use std::collections::HashSet;

use crate::parse::{Json, Value};

/// Limit (Values): Values that one path matches.
const FOUND_MAX: usize = 10_000;

#[derive(Debug, Clone, PartialEq)]
pub struct Path {
    text: Box<str>,
    steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// Whether the step is `..`, which applies to a value and to all values below it.
    pub deep: bool,
    pub selectors: Vec<Selector>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Selector {
    Key(Box<str>),
    /// A negative index counts from the end.
    Index(i64),
    Slice {
        start: Option<i64>,
        end: Option<i64>,
        step: i64,
    },
    All,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid path `{path}` at character {at}: {what}")]
pub struct PathError {
    pub path: String,
    /// Counted from 1.
    pub at: usize,
    pub what: &'static str,
}

impl Path {
    pub fn parse(text: &str) -> Result<Self, PathError> {
        Ok(Self { text: text.into(), steps: read::steps(text, false)?.0 })
    }

    /// Reads the path at the start of a search, and returns the rest of the text. There, a name after a dot may
    /// contain any character that does not end the path, as in `$.@type`.
    pub fn parse_prefix(text: &str) -> Result<(Self, &str), PathError> {
        let (steps, end) = read::steps(text, true)?;
        Ok((Self { text: text[..end].into(), steps }, &text[end..]))
    }

    #[inline]
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    #[inline]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The keys of a path that consists only of keys.
    pub fn keys(&self) -> Option<Vec<&str>> {
        self.steps.iter().map(Step::key).collect()
    }

    /// The keys of the path without its indexes and slices. Returns `None` if the path can select any field.
    pub fn fields(&self) -> Option<Vec<&str>> {
        let mut keys = Vec::new();
        for step in &self.steps {
            match &step.selectors[..] {
                _ if step.deep => return None,
                [Selector::Key(key)] => keys.push(&**key),
                [Selector::Index(_) | Selector::Slice { .. }] => {}
                // These selectors can take any field of an object.
                _ => return None,
            }
        }
        Some(keys)
    }

    /// Whether the path can find at most one value.
    pub fn is_singular(&self) -> bool {
        self.steps.iter().all(|step| {
            let one = matches!(step.selectors[..], [Selector::Key(_) | Selector::Index(_)]);
            one && !step.deep
        })
    }

    /// The value at the path. A path that can select several values always returns an array.
    pub fn find<'j, 'a>(&self, root: &'j Json<'a>) -> Option<Cow<'j, Json<'a>>> {
        let found = self.select(root, FOUND_MAX, false);
        if self.is_singular() {
            return found.first().map(|json| Cow::Borrowed(*json));
        }
        let items = found.into_iter().cloned().collect();
        Some(Cow::Owned(Json { at: 0, end: 0, value: Value::Array(items) }))
    }

    /// The values that a search compares. As in event patterns, a key applies to each element of an array, and to each
    /// of several equal keys.
    pub fn search<'j, 'a>(&self, root: &'j Json<'a>) -> Vec<&'j Json<'a>> {
        // A document has fewer values than bytes, so the limit affects only paths that select values repeatedly.
        self.select(root, FOUND_MAX.max(root.end), true)
    }

    fn select<'j, 'a>(
        &self,
        root: &'j Json<'a>,
        limit: usize,
        is_search: bool,
    ) -> Vec<&'j Json<'a>> {
        let mut selection = Selection { values: vec![root], limit, is_search };
        for step in &self.steps {
            for json in std::mem::take(&mut selection.values) {
                selection.step(json, step);
            }
            // Without this, steps such as `[0,0]` would multiply the time of a search.
            if is_search && step.selectors.len() > 1 {
                let mut seen = HashSet::new();
                selection.values.retain(|json| seen.insert(json.at));
            }
        }
        selection.values
    }
}

impl Step {
    /// The key, if the step consists only of one key.
    #[inline]
    pub fn key(&self) -> Option<&str> {
        match &self.selectors[..] {
            [Selector::Key(key)] if !self.deep => Some(key),
            _ => None,
        }
    }
}

struct Selection<'j, 'a> {
    values: Vec<&'j Json<'a>>,
    limit: usize,
    is_search: bool,
}

impl<'j, 'a> Selection<'j, 'a> {
    fn step(&mut self, json: &'j Json<'a>, step: &Step) {
        for selector in &step.selectors {
            self.select(json, selector, step.deep);
        }
        if step.deep {
            children(json).for_each(|child| self.step(child, step));
        }
    }

    fn select(&mut self, json: &'j Json<'a>, selector: &Selector, is_deep: bool) {
        match (selector, &json.value) {
            (Selector::Key(key), Value::Object(members)) if self.is_search => {
                self.add(members.iter().filter(|it| *it.key == **key).map(|it| &it.value));
            }
            // A deep step visits the elements anyway.
            (Selector::Key(_), Value::Array(items)) if self.is_search && !is_deep => {
                items.iter().for_each(|item| self.select(item, selector, false));
            }
            (Selector::Key(key), _) => self.add(json.get(key)),
            (Selector::All, _) => self.add(children(json)),
            (Selector::Index(index), Value::Array(items)) => {
                self.add(position(*index, items.len()).and_then(|at| items.get(at)));
            }
            (Selector::Slice { start, end, step }, Value::Array(items)) => {
                self.add(slice(*start, *end, *step, items.len()).map(|at| &items[at]));
            }
            _ => {}
        }
    }

    fn add(&mut self, values: impl IntoIterator<Item = &'j Json<'a>>) {
        let room = self.limit - self.values.len();
        self.values.extend(values.into_iter().take(room));
    }
}

fn children<'j, 'a>(json: &'j Json<'a>) -> impl Iterator<Item = &'j Json<'a>> {
    let (items, members) = match &json.value {
        Value::Array(items) => (&items[..], &[][..]),
        Value::Object(members) => (&[][..], &members[..]),
        _ => Default::default(),
    };
    items.iter().chain(members.iter().map(|member| &member.value))
}

/// The element that an index names. A negative index counts from the end.
#[inline]
pub fn position(index: i64, length: usize) -> Option<usize> {
    let length = i64::try_from(length).ok()?;
    usize::try_from(if index < 0 { index.checked_add(length)? } else { index }).ok()
}

/// The indexes that a slice selects, by the rules of RFC 9535, 2.3.4.2.2.
pub fn slice(
    start: Option<i64>,
    end: Option<i64>,
    step: i64,
    length: usize,
) -> impl Iterator<Item = usize> {
    let length = i64::try_from(length).unwrap_or(i64::MAX);
    let normal = |at: i64| if at < 0 { at.saturating_add(length) } else { at };
    let (mut at, stop) = if step >= 0 {
        (
            normal(start.unwrap_or(0)).clamp(0, length),
            normal(end.unwrap_or(length)).clamp(0, length),
        )
    } else {
        let end = end.map_or(-1, |end| normal(end).clamp(-1, length - 1));
        (normal(start.unwrap_or(length - 1)).clamp(-1, length - 1), end)
    };
    std::iter::from_fn(move || {
        let within = (step > 0 && at < stop) || (step < 0 && at > stop);
        let here = within.then_some(at)?;
        at = at.saturating_add(step);
        usize::try_from(here).ok()
    })
}
