//! Paths into an event: JSONPath as in RFC 9535, without filters.

use std::borrow::Cow;

use super::TransformError;
use crate::json::{self, Json, Value};

pub const PATH_BYTES_MAX: usize = 1024;
/// Values that one path may find.
pub const FOUND_MAX: usize = 10_000;

#[derive(Debug, Clone, PartialEq)]
pub struct Path {
    text: Box<str>,
    steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// `..`: here and everywhere below.
    pub deep: bool,
    pub selectors: Vec<Selector>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Selector {
    Key(Box<str>),
    /// From the end if it is negative.
    Index(i64),
    Slice {
        start: Option<i64>,
        end: Option<i64>,
        step: i64,
    },
    All,
}

impl Path {
    pub fn parse(text: &str) -> Result<Self, TransformError> {
        let error = |at: usize, what: &'static str| TransformError::Path {
            path: text.into(),
            at: text[..json::boundary(text, at)].chars().count() + 1,
            what,
        };
        if text.len() > PATH_BYTES_MAX {
            return Err(error(0, "a path can be at most 1024 bytes long"));
        }
        let mut reader = Reader { text, at: 1 };
        if !text.starts_with('$') {
            return Err(error(0, "a path must begin with `$`"));
        }
        let mut steps = Vec::new();
        while reader.at < text.len() {
            steps.push(reader.step().map_err(|what| error(reader.at, what))?);
        }
        // Each more would multiply the time by the size of the event.
        if steps.iter().filter(|step| step.deep).count() > 1 {
            return Err(error(0, "a path can contain `..` only once"));
        }
        Ok(Self { text: text.into(), steps })
    }

    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// The keys, if the path is made of them alone.
    pub fn keys(&self) -> Option<Vec<&str>> {
        let key = |step| match step {
            &Step { deep: false, ref selectors } => match &selectors[..] {
                [Selector::Key(key)] => Some(&**key),
                _ => None,
            },
            _ => None,
        };
        self.steps.iter().map(key).collect()
    }

    /// The keys on the way to what it finds, whichever elements of arrays it takes. None if it looks everywhere.
    pub(crate) fn fields(&self) -> Option<Vec<&str>> {
        let mut keys = Vec::new();
        for step in &self.steps {
            match &step.selectors[..] {
                _ if step.deep => return None,
                [Selector::Key(key)] => keys.push(&**key),
                [Selector::Index(_) | Selector::Slice { .. }] => {}
                // Of an object it may take any field.
                _ => return None,
            }
        }
        Some(keys)
    }

    /// Whether it can find one value at the most.
    pub fn is_singular(&self) -> bool {
        self.steps.iter().all(|step| {
            let one = matches!(step.selectors[..], [Selector::Key(_) | Selector::Index(_)]);
            one && !step.deep
        })
    }

    /// The value at the path. A path that may find several gives them as an array, even if it is one or none.
    pub fn find<'j, 'a>(&self, root: &'j Json<'a>) -> Option<Cow<'j, Json<'a>>> {
        let mut found = vec![root];
        for step in &self.steps {
            let mut next = Vec::new();
            for json in found {
                step.select(json, &mut next);
            }
            found = next;
        }
        if self.is_singular() {
            return found.first().map(|json| Cow::Borrowed(*json));
        }
        let items = found.into_iter().cloned().collect();
        Some(Cow::Owned(Json { at: 0, end: 0, value: Value::Array(items) }))
    }
}

impl Step {
    fn select<'j, 'a>(&self, json: &'j Json<'a>, found: &mut Vec<&'j Json<'a>>) {
        for selector in &self.selectors {
            selector.select(json, found);
        }
        if self.deep {
            match &json.value {
                Value::Array(items) => items.iter().for_each(|item| self.select(item, found)),
                Value::Object(members) => {
                    members.iter().for_each(|member| self.select(&member.value, found));
                }
                _ => {}
            }
        }
    }
}

impl Selector {
    fn select<'j, 'a>(&self, json: &'j Json<'a>, found: &mut Vec<&'j Json<'a>>) {
        let room = FOUND_MAX.saturating_sub(found.len());
        match (self, &json.value) {
            (Self::Key(key), Value::Object(members)) => {
                // The last one counts, as for most readers of JSON.
                let member = members.iter().rfind(|member| *member.key == **key);
                found.extend(member.map(|member| &member.value).into_iter().take(room));
            }
            (Self::All, Value::Object(members)) => {
                found.extend(members.iter().map(|member| &member.value).take(room));
            }
            (Self::All, Value::Array(items)) => found.extend(items.iter().take(room)),
            (Self::Index(index), Value::Array(items)) => {
                let item = position(*index, items.len()).and_then(|at| items.get(at));
                found.extend(item.into_iter().take(room));
            }
            (Self::Slice { start, end, step }, Value::Array(items)) => {
                found.extend(
                    slice(*start, *end, *step, items.len()).map(|at| &items[at]).take(room),
                );
            }
            _ => {}
        }
    }
}

/// The element that an index names. A negative index counts from the end.
pub fn position(index: i64, length: usize) -> Option<usize> {
    let length = i64::try_from(length).ok()?;
    usize::try_from(if index < 0 { index.checked_add(length)? } else { index }).ok()
}

/// The places a slice names, by the rules of RFC 9535, 2.3.4.2.2.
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

struct Reader<'a> {
    text: &'a str,
    at: usize,
}

type Read<T> = Result<T, &'static str>;

impl Reader<'_> {
    fn eat(&mut self, wanted: &str) -> bool {
        let found = self.text[self.at..].starts_with(wanted);
        self.at += if found { wanted.len() } else { 0 };
        found
    }

    fn space(&mut self) {
        while self.eat(" ") {}
    }

    fn step(&mut self) -> Read<Step> {
        let deep = self.eat("..");
        if self.eat("[") {
            return Ok(Step { deep, selectors: self.selectors()? });
        }
        if !deep && !self.eat(".") {
            return Err("`.name` or `[…]` is expected here");
        }
        if self.eat("*") {
            return Ok(Step { deep, selectors: vec![Selector::All] });
        }
        // Dashes are let through, for Amazon's `$.detail-type`.
        let rest = &self.text[self.at..];
        let end =
            rest.find(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric() && c != '_' && c != '-');
        let name = &rest[..end.unwrap_or(rest.len())];
        if name.is_empty() {
            return Err("a name is expected here; write a name with special characters as ['a b']");
        }
        self.at += name.len();
        Ok(Step { deep, selectors: vec![Selector::Key(name.into())] })
    }

    fn selectors(&mut self) -> Read<Vec<Selector>> {
        let mut selectors = Vec::new();
        loop {
            self.space();
            selectors.push(self.selector()?);
            self.space();
            if self.eat("]") {
                return Ok(selectors);
            }
            if !self.eat(",") {
                return Err("`,` or `]` is expected here");
            }
        }
    }

    fn selector(&mut self) -> Read<Selector> {
        if self.eat("*") {
            return Ok(Selector::All);
        }
        for quote in ['\'', '"'] {
            if self.text[self.at..].starts_with(quote) {
                self.at += 1;
                return self.quoted(quote);
            }
        }
        if self.eat("?") {
            return Err(
                "filter expressions are not supported; select events with the rule's pattern",
            );
        }
        let start = self.number()?;
        self.space();
        if !self.eat(":") {
            return start
                .map(Selector::Index)
                .ok_or("a name in quotes, a number or `*` is expected here");
        }
        self.space();
        let end = self.number()?;
        self.space();
        let step = if self.eat(":") {
            self.space();
            self.number()?
        } else {
            None
        };
        Ok(Selector::Slice { start, end, step: step.unwrap_or(1) })
    }

    fn number(&mut self) -> Read<Option<i64>> {
        let rest = &self.text[self.at..];
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '-').unwrap_or(rest.len());
        if end == 0 {
            return Ok(None);
        }
        let number = rest[..end].parse().map_err(|_| "expected a whole number")?;
        self.at += end;
        Ok(Some(number))
    }

    fn quoted(&mut self, quote: char) -> Read<Selector> {
        let (mut name, mut chars) = (String::new(), self.text[self.at..].char_indices());
        while let Some((at, c)) = chars.next() {
            match c {
                _ if c == quote => {
                    self.at += at + 1;
                    return Ok(Selector::Key(name.into()));
                }
                '\\' => match chars.next() {
                    Some((_, escaped @ ('\\' | '\'' | '"' | '/'))) => name.push(escaped),
                    _ => {
                        return Err(
                            "only quotes, slashes and backslashes can be escaped in a name",
                        );
                    }
                },
                _ => name.push(c),
            }
        }
        Err("the name has no closing quote")
    }
}
