//! The grammar of paths.

use super::{PathError, Selector, Step};
use crate::print::boundary;

/// Limit (Values): Length of a path.
const PATH_BYTES_MAX: usize = 1024;

/// Returns the steps of a path and its length. In a search, other text may follow the path.
pub(super) fn steps(text: &str, is_search: bool) -> Result<(Vec<Step>, usize), PathError> {
    let error = |at: usize, what: &'static str| PathError {
        path: text.into(),
        at: text[..boundary(text, at)].chars().count() + 1,
        what,
    };
    let too_long = || error(0, "a path can be at most 1024 bytes long");
    if !is_search && text.len() > PATH_BYTES_MAX {
        return Err(too_long());
    } else if !text.starts_with('$') {
        return Err(error(0, "a path must begin with `$`"));
    }
    let mut reader = Reader { text, at: 1, is_search };
    let mut steps = Vec::new();
    while text[reader.at..].starts_with(|c| !is_search || c == '.' || c == '[') {
        steps.push(reader.step().map_err(|what| error(reader.at, what))?);
    }
    // A search has its own limit of length, which is enough unless a step reads a value several times.
    if reader.at > PATH_BYTES_MAX && steps.iter().any(|step| step.selectors.len() > 1) {
        return Err(too_long());
    }
    // Each further `..` would multiply the time by the size of the document.
    if steps.iter().filter(|step| step.deep).count() > 1 {
        return Err(error(0, "a path can contain `..` only once"));
    }
    Ok((steps, reader.at))
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
    is_search: bool,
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
        let rest = &self.text[self.at..];
        if self.eat("[") {
            let start = self.at;
            let selectors = self.selectors().or_else(|what| {
                // A search also accepts a name whose quotes and backslashes are not escaped.
                let raw = rest.strip_prefix("[\"").and_then(|it| it.split_once("\"]"));
                let (name, _) = raw.filter(|_| self.is_search).ok_or(what)?;
                self.at = start + name.len() + 3;
                Read::Ok(vec![Selector::Key(name.into())])
            })?;
            return Ok(Step { deep, selectors });
        }
        if !deep && !self.eat(".") {
            return Err("`.name` or `[…]` is expected here");
        }
        let rest = &self.text[self.at..];
        let end = match self.is_search {
            true => rest.find(|c: char| c.is_whitespace() || ".[=!<>~,".contains(c)),
            false if rest.starts_with('*') => Some(1),
            // Dashes are allowed, for Amazon's `$.detail-type`.
            false => rest
                .find(|c: char| c.is_ascii() && !c.is_ascii_alphanumeric() && c != '_' && c != '-'),
        };
        let name = &rest[..end.unwrap_or(rest.len())];
        self.at += name.len();
        match name {
            "" => Err("a name is expected here; write a name with special characters as ['a b']"),
            "*" => Ok(Step { deep, selectors: vec![Selector::All] }),
            _ => Ok(Step { deep, selectors: vec![Selector::Key(name.into())] }),
        }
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
        let end = rest
            .find(|c: char| !c.is_ascii_digit() && c != '-' && (c != '+' || !self.is_search))
            .unwrap_or(rest.len());
        if end == 0 {
            return Ok(None);
        }
        let number = rest[..end].parse().map_err(|_| "expected a whole number")?;
        self.at += end;
        Ok(Some(number))
    }

    fn quoted(&mut self, quote: char) -> Read<Selector> {
        let mut name = String::new();
        let mut chars = self.text[self.at..].char_indices();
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
