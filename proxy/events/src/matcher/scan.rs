//! Scans an event once and collects the values at the paths that rules use. The scan stops early
//! when it has passed all of these paths.

use std::borrow::Cow;

use json::decimal::Decimal;
use json::{Json, Value};
use smallvec::SmallVec;

use super::paths::{Paths, ROOT};
use crate::event::{DataForm, Event};
use crate::pattern::Dialect;
use crate::pattern::predicate::Scalar;
use crate::view;

/// A scalar value at a path that a rule uses.
#[derive(Debug, Clone)]
pub(super) struct Leaf<'e> {
    pub(super) node: u32,
    value: Held<'e>,
    pub(super) within: ArrayElement,
}

/// The element of the outermost array that contains a value. Terms on paths below an array must
/// match in the same element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ArrayElement {
    /// The array's path.
    pub(super) array: u32,
    /// The number of the element, counted from 1 across the whole event. It is 0 outside arrays.
    pub(super) element: u32,
    /// Whether the value is also inside a nested array.
    pub(super) nested: bool,
}

const OUTSIDE: ArrayElement = ArrayElement { array: ROOT, element: 0, nested: false };
/// An unknown location, used for duplicate keys and for values from a parsed tree. If several terms
/// have such values, the matcher evaluates the fully parsed event.
const ANYWHERE: ArrayElement = ArrayElement { array: ROOT, element: 1, nested: true };

#[derive(Debug, Clone)]
enum Held<'e> {
    Null,
    Bool(bool),
    Number(Decimal),
    Text(Cow<'e, str>),
}

impl Leaf<'_> {
    pub(super) fn scalar(&self) -> Scalar<'_> {
        match &self.value {
            Held::Null => Scalar::Null,
            Held::Bool(truth) => Scalar::Bool(*truth),
            Held::Number(number) => Scalar::Number(*number),
            Held::Text(text) => Scalar::Text(text),
        }
    }
}

/// Turns off the early end of a scan.
const UNLIMITED: u32 = u32::MAX;

pub(super) type Leaves<'e> = SmallVec<Leaf<'e>, 8>;

pub(super) fn scan<'e>(event: &'e Event, dialect: Dialect, paths: &Paths) -> Leaves<'e> {
    let mut scanner = Scanner {
        text: &[],
        at: 0,
        paths,
        leaves: Leaves::new(),
        left: UNLIMITED,
        elements: 0,
        dots_are_paths: dialect == Dialect::Aws,
        saw_dotted_path: false,
    };

    let root = paths.node(ROOT);
    if !root.has_children() {
        return scanner.leaves;
    }

    if dialect == Dialect::Aws {
        for (name, value) in view::aws_attributes(event) {
            if let Some(node) = paths.child(ROOT, name.as_bytes()) {
                scanner.tree(&value, node, OUTSIDE);
            }
        }
    } else {
        for (name, text) in event.attributes() {
            if let Some(node) = paths.child(ROOT, name.as_bytes()) {
                match view::attribute(name, text) {
                    Value::Text(text) => scanner.keep(node, Held::Text(text), OUTSIDE),
                    value => scanner.tree(&value, node, OUTSIDE),
                }
            }
        }
    }

    let Some(node) = paths.child(ROOT, b"data") else { return scanner.leaves };
    if let Some(data) = event.json_data() {
        scanner.text = data;
        let twins = !data.has_unique_keys();
        // The scan cannot stop early if a path can occur again, as a duplicate key or as a key with
        // dots.
        let can_repeat = twins || scanner.dots_are_paths;
        scanner.left = if can_repeat { UNLIMITED } else { paths.node(node).ends() };
        scanner.value(node, if twins { ANYWHERE } else { OUTSIDE });

        if scanner.saw_dotted_path {
            scanner.leaves.clear();
            scanner.tree(&dialect.view(event).value, ROOT, ANYWHERE);
        }
    } else if let DataForm::Text(text) = event.data_form() {
        scanner.keep(node, Held::Text(text.into()), OUTSIDE);
    }
    scanner.leaves
}

struct Scanner<'e, 'p> {
    text: &'e [u8],
    at: usize,
    paths: &'p Paths,
    leaves: Leaves<'e>,
    /// The number of paths that the scan has yet to pass. It is [`UNLIMITED`] where paths can
    /// repeat.
    left: u32,
    /// The number of elements of outermost arrays that the scan has seen.
    elements: u32,
    /// Whether the key `a.b` means `b` inside `a`, as it does for Amazon's patterns.
    dots_are_paths: bool,
    /// Whether such a key leads to a path that a rule uses. The values are then taken from the
    /// parsed event.
    saw_dotted_path: bool,
}

/// The input has already been validated as JSON, so the scanner reports no syntax errors.
impl<'e> Scanner<'e, '_> {
    fn keep(&mut self, node: u32, value: Held<'e>, within: ArrayElement) {
        if self.paths.node(node).is_wanted() {
            self.leaves.push(Leaf { node, value, within });
        }
    }

    fn peek(&self) -> u8 {
        self.text.get(self.at).copied().unwrap_or(0)
    }

    /// Skips whitespace, and returns the next byte without consuming it.
    fn next(&mut self) -> u8 {
        while matches!(self.peek(), b' ' | b'\n' | b'\r' | b'\t') {
            self.at += 1;
        }
        self.peek()
    }

    /// Returns the value of `left` after the scan has passed this many paths.
    fn left_after(&self, passed: u32) -> u32 {
        if self.left == UNLIMITED { UNLIMITED } else { self.left.saturating_sub(passed) }
    }

    fn value(&mut self, node: u32, within: ArrayElement) {
        let after = self.left_after(self.paths.node(node).ends());
        match self.next() {
            b'{' => {
                // The value is an object, so this path has no scalar to collect.
                self.left = self.left_after(u32::from(self.paths.node(node).is_wanted()));
                self.object(node, within);
                if self.left == 0 {
                    return;
                }
            }
            b'[' => {
                self.left = UNLIMITED;
                self.at += 1;
                while !matches!(self.next(), b']' | 0) {
                    let within = self.element(node, within);
                    self.value(node, within);
                    self.at += usize::from(self.next() == b',');
                }
                self.at += 1;
            }
            b'"' => {
                let text = self.string();
                self.keep(node, Held::Text(text), within);
            }
            b't' => self.word(node, 4, Held::Bool(true), within),
            b'f' => self.word(node, 5, Held::Bool(false), within),
            b'n' => self.word(node, 4, Held::Null, within),
            _ => {
                let start = self.at;
                self.skip_plain();
                let number = self.text.get(start..self.at).map(text_of).and_then(Decimal::parse);
                if let Some(number) = number {
                    self.keep(node, Held::Number(number), within);
                }
            }
        }

        self.left = after;
    }

    /// Returns the location of the next element of an array.
    fn element(&mut self, array: u32, within: ArrayElement) -> ArrayElement {
        if !self.paths.node(array).has_children() {
            return within;
        }
        if within.element > 0 {
            return ArrayElement { nested: true, ..within };
        }
        self.elements += 1;
        ArrayElement { array, element: self.elements, nested: false }
    }

    fn word(&mut self, node: u32, length: usize, value: Held<'e>, within: ArrayElement) {
        self.at += length;
        self.keep(node, value, within);
    }

    fn object(&mut self, node: u32, within: ArrayElement) {
        self.at += 1;
        while self.next() == b'"' {
            let child = self.key(node);
            self.next();
            self.at += 1;
            match child {
                Some(child) => {
                    self.value(child, within);
                    if self.left == 0 {
                        return;
                    }
                }
                None => self.skip(),
            }
            self.at += usize::from(self.next() == b',');
        }
        self.at += 1;
    }

    fn string(&mut self) -> Cow<'e, str> {
        let (raw, has_escapes) = self.raw_string();
        if has_escapes { json::unescape(text_of(raw)) } else { Cow::Borrowed(text_of(raw)) }
    }

    /// Reads an object key. Returns its node if a rule uses that path.
    #[inline]
    fn key(&mut self, node: u32) -> Option<u32> {
        match self.raw_string() {
            (raw, false) => self.child(node, raw),
            (raw, true) => self.child(node, json::unescape(text_of(raw)).as_bytes()),
        }
    }

    #[inline]
    fn child(&mut self, node: u32, key: &[u8]) -> Option<u32> {
        if self.dots_are_paths
            && let Some(dot) = memchr::memchr(b'.', key)
        {
            self.saw_dotted_path |= self.paths.child(node, &key[..dot]).is_some();
        }
        self.paths.child(node, key)
    }

    /// Reads a string. Returns the bytes between the quotes, and whether they contain escapes.
    #[inline]
    fn raw_string(&mut self) -> (&'e [u8], bool) {
        let start = self.at + 1;
        let has_escapes = self.skip_string();
        (self.text.get(start..self.at - 1).unwrap_or_default(), has_escapes)
    }

    /// Advances past the closing quote. Returns whether the string contains escapes.
    #[inline]
    fn skip_string(&mut self) -> bool {
        let bytes = self.text;
        let first = json::plain_end(bytes, self.at + 1);
        let mut end = first;
        while bytes.get(end) == Some(&b'\\') {
            end = json::plain_end(bytes, end + 2);
        }
        self.at = end + 1;
        end != first
    }

    /// Skips a number, `true`, `false` or `null`.
    fn skip_plain(&mut self) {
        while !matches!(self.peek(), b',' | b']' | b'}' | b' ' | b'\n' | b'\r' | b'\t' | 0) {
            self.at += 1;
        }
    }

    fn skip(&mut self) {
        match self.next() {
            b'"' => {
                self.skip_string();
            }
            b'{' => self.skip_nested(b'{', b'}'),
            b'[' => self.skip_nested(b'[', b']'),
            _ => self.skip_plain(),
        }
    }

    /// Skips an object or array. Brackets of the other kind need not be counted, because they are
    /// balanced inside it.
    fn skip_nested(&mut self, open: u8, close: u8) {
        let bytes = self.text;
        let mut depth = 0_u32;
        let next = |at: usize| Some(at + memchr::memchr3(b'"', open, close, bytes.get(at..)?)?);
        while let Some(at) = next(self.at) {
            self.at = at;
            if bytes[at] == b'"' {
                self.skip_string();
                continue;
            }
            self.at += 1;
            depth = if bytes[at] == open { depth + 1 } else { depth - 1 };
            if depth == 0 {
                return;
            }
        }
    }

    /// Collects the values from JSON that is already parsed.
    fn tree(&mut self, value: &Value<'e>, node: u32, within: ArrayElement) {
        match value {
            Value::Null => self.keep(node, Held::Null, within),
            Value::Bool(truth) => self.keep(node, Held::Bool(*truth), within),
            Value::Text(text) => self.keep(node, Held::Text(text.clone()), within),
            Value::Number(number) => {
                if let Some(number) = Decimal::parse(number) {
                    self.keep(node, Held::Number(number), within);
                }
            }
            Value::Array(items) => {
                for Json { value, .. } in items {
                    self.tree(value, node, ANYWHERE);
                }
            }
            Value::Object(members) => {
                for member in members {
                    if let Some(child) = self.paths.child(node, member.key.as_bytes()) {
                        self.tree(&member.value.value, child, within);
                    }
                }
            }
        }
    }
}

/// Converts the bytes of a complete string or number. The document is known to be valid UTF-8.
fn text_of(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap_or_default()
}
