//! Paths into JSON bodies, such as `$.order.items[0].name`.

use events::json::{Json, Value};

#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Key(String),
    Index(usize),
    /// Every element of an array.
    All,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Path(Vec<Step>);

impl Path {
    /// Reads the path at the start of `text`, and returns the rest of the text.
    pub(crate) fn read(text: &str) -> Result<(Self, &str), String> {
        let invalid = || {
            let word = text.split_whitespace().next().unwrap_or_default();
            format!(
                "`{word}` is not a valid path; use a form such as $.order.items[0].name or $[\"a b\"]"
            )
        };
        let (mut rest, mut steps) = (text.strip_prefix('$').ok_or_else(invalid)?, Vec::new());
        loop {
            let step;
            (step, rest) = if let Some(key) = rest.strip_prefix('.') {
                let end = key.find(|c: char| c.is_whitespace() || ".[=!<>~,".contains(c));
                let (key, after) = key.split_at(end.unwrap_or(key.len()));
                (
                    Some(key).filter(|key| !key.is_empty()).map(|key| Step::Key(key.to_owned())),
                    after,
                )
            } else if let Some(key) = rest.strip_prefix("[\"") {
                let (key, after) = key.split_once("\"]").ok_or_else(invalid)?;
                (Some(Step::Key(key.to_owned())), after)
            } else if let Some(index) = rest.strip_prefix('[') {
                let (index, after) = index.split_once(']').ok_or_else(invalid)?;
                (
                    if index == "*" {
                        Some(Step::All)
                    } else {
                        index.parse().ok().map(Step::Index)
                    },
                    after,
                )
            } else {
                return Ok((Self(steps), rest));
            };
            steps.push(step.ok_or_else(invalid)?);
        }
    }

    /// The values at this path. As in event patterns, a key applies to each element of an array.
    pub(crate) fn find<'j, 'a>(&self, document: &'j Json<'a>) -> Vec<&'j Json<'a>> {
        let mut found = Vec::new();
        collect(&self.0, document, &mut found);
        found
    }
}

fn collect<'j, 'a>(steps: &[Step], json: &'j Json<'a>, found: &mut Vec<&'j Json<'a>>) {
    let Some((step, rest)) = steps.split_first() else { return found.push(json) };
    match (step, &json.value) {
        (Step::Key(key), Value::Object(members)) => {
            members
                .iter()
                .filter(|it| it.key == *key)
                .for_each(|it| collect(rest, &it.value, found));
        }
        (Step::Key(_), Value::Array(items)) => {
            items.iter().for_each(|it| collect(steps, it, found))
        }
        (Step::All, Value::Array(items)) => items.iter().for_each(|it| collect(rest, it, found)),
        (Step::Index(index), Value::Array(items)) => {
            items.get(*index).into_iter().for_each(|it| collect(rest, it, found));
        }
        _ => {}
    }
}

/// Parses a body, which may begin with a byte-order mark.
pub(crate) fn document(body: &[u8]) -> Option<Json<'_>> {
    events::json::parse(body.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(body)).ok()
}
