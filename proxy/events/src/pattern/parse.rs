//! Parses patterns, and reports the position and the reason of an error.

use std::sync::Arc;

use json::decimal::Decimal;
use json::{Json, Member, Value};

use super::Dialect;
use super::expr::{Expr, Field};
use super::fold::folded;
use super::predicate::{Anchor, Predicate, Relation, Wildcard, address, parse_network};
use super::tree::{self, COMBINATIONS_MAX, Term};

/// Limit (Patterns): Size of a pattern.
pub const PATTERN_BYTES_MAX: usize = 64 * 1024;
/// Limit (Patterns): Length of a regular expression.
pub const REGEX_BYTES_MAX: usize = 1024;
/// Limit (Patterns): Regular expressions in a pattern.
pub const REGEXES_MAX: usize = 10;
/// Limit (Patterns): Size of a compiled regular expression.
const REGEX_COMPILED_BYTES_MAX: usize = 256 * 1024;

/// An error in a pattern, with its position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[error("line {line}, column {column}: {message}")]
pub struct PatternError {
    /// Lines and columns start at 1. Columns count characters.
    pub line: usize,
    pub column: usize,
    pub message: String,
}

/// An error with a byte offset, which `parse` converts to a line and a column.
struct Wrong {
    at: usize,
    message: String,
}

type Parsed<T> = Result<T, Wrong>;

fn wrong<T>(at: usize, message: impl Into<String>) -> Parsed<T> {
    Err(Wrong { at, message: message.into() })
}

pub(super) fn parse(
    text: &str,
    dialect: Dialect,
) -> Result<(Option<Expr>, Vec<Vec<Term>>), PatternError> {
    read(text, dialect).map_err(|Wrong { at, message }| {
        let before = &text[..json::boundary(text, at)];
        let line = before.matches('\n').count() + 1;
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        PatternError { line, column, message }
    })
}

fn read(text: &str, dialect: Dialect) -> Parsed<(Option<Expr>, Vec<Vec<Term>>)> {
    if text.len() > PATTERN_BYTES_MAX {
        return wrong(0, format!("the pattern is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    let json = json::parse(text.as_bytes()).map_err(|error| Wrong {
        at: error.at,
        message: format!("not valid JSON: {}", error.what),
    })?;
    let expr = match &json.value {
        Value::Object(members) => {
            let mut parser = Parser { dialect, path: Vec::new(), regexes: 0 };
            parser.object(json.at, members)?
        }
        Value::Null if dialect == Dialect::Ferro => return Ok((None, vec![Vec::new()])),
        other => {
            return wrong(json.at, format!("a pattern must be an object, not {}", other.kind()));
        }
    };
    match tree::combinations(&expr) {
        Ok(combinations) => Ok((Some(expr), combinations)),
        Err(tree::TooMany) => wrong(
            0,
            format!(
                "`$or` expands to more than {COMBINATIONS_MAX} combinations, or to combinations that are too long"
            ),
        ),
    }
}

/// Maps Amazon's names for an event's type and data to the names of the attributes.
pub(super) fn aws_name(name: &str) -> Option<&'static str> {
    match name {
        "detail-type" => Some("type"),
        "detail" => Some("data"),
        _ => None,
    }
}

struct Parser {
    dialect: Dialect,
    /// The path from the root to the current member, with a marker for each enclosing `$not`.
    path: Vec<Step>,
    regexes: usize,
}

#[derive(Clone)]
enum Step {
    Key {
        name: Box<str>,
        shown: Box<str>,
    },
    /// Marks a `$not`. The paths inside it are relative to this point.
    Not,
}

impl Parser {
    fn object(&mut self, at: usize, members: &[Member<'_>]) -> Parsed<Expr> {
        if members.is_empty() {
            return wrong(at, "an empty object is not allowed; remove it, or add a field");
        }
        let mut parts = Vec::with_capacity(members.len());
        for (index, member) in members.iter().enumerate() {
            let same = |other: &Member<'_>| other.key == member.key;
            if self.dialect == Dialect::Aws && members[index + 1..].iter().any(same) {
                // In Amazon's dialect, the last of several duplicate keys wins.
                continue;
            }
            if self.dialect == Dialect::Ferro && members[..index].iter().any(same) {
                return wrong(member.at, format!("`{}` appears twice", member.key));
            }
            parts.push(self.member(member)?);
        }
        Ok(if parts.len() == 1 { parts.remove(0) } else { Expr::All(parts) })
    }

    fn member(&mut self, member: &Member<'_>) -> Parsed<Expr> {
        match (&*member.key, &member.value.value) {
            ("$or", Value::Array(items)) if is_group(items) => {
                Ok(Expr::Any(self.branches("$or", member, items)?))
            }
            ("$and", Value::Array(items)) if self.dialect == Dialect::Ferro && is_group(items) => {
                Ok(Expr::All(self.branches("$and", member, items)?))
            }
            ("$not", Value::Object(members)) if self.dialect == Dialect::Ferro => {
                let path = self.keys().into();
                self.path.push(Step::Not);
                let inner = self.object(member.value.at, members);
                self.path.pop();
                Ok(Expr::Not(path, Box::new(inner?)))
            }
            _ => {
                let depth = self.path.len();
                self.enter(&member.key);
                let field = self.field(member);
                self.path.truncate(depth);
                field
            }
        }
    }

    fn branches(
        &mut self,
        name: &str,
        member: &Member<'_>,
        items: &[Json<'_>],
    ) -> Parsed<Vec<Expr>> {
        if items.len() < 2 {
            return wrong(member.at, format!("`{name}` requires at least two branches"));
        }
        let branch = |item: &Json<'_>| match &item.value {
            Value::Object(members) => self.object(item.at, members),
            other => wrong(
                item.at,
                format!("a branch of `{name}` must be an object with fields, not {}", other.kind()),
            ),
        };
        items.iter().map(branch).collect()
    }

    /// Appends a key to the current path. In Amazon's dialect, `a.b` appends `a` and then `b`.
    fn enter(&mut self, key: &str) {
        if self.dialect == Dialect::Ferro {
            return self.path.push(Step::Key { name: key.into(), shown: key.into() });
        }
        // An escaped dot is the same as a plain one, because the keys of the event are split at their dots too.
        for name in key.replace("\\.", ".").split('.') {
            let known = if self.path.is_empty() { aws_name(name) } else { None };
            self.path.push(Step::Key { name: known.unwrap_or(name).into(), shown: name.into() });
        }
    }

    /// The keys of the current path, relative to the innermost `$not` or to the root.
    fn keys(&self) -> Vec<Box<str>> {
        let start = self.path.iter().rposition(|step| matches!(step, Step::Not));
        let steps = &self.path[start.map_or(0, |at| at + 1)..];
        let name = |step: &Step| match step {
            Step::Key { name, .. } => Some(name.clone()),
            Step::Not => None,
        };
        steps.iter().filter_map(name).collect()
    }

    fn shown(&self) -> String {
        let mut shown = String::new();
        for step in &self.path {
            if let Step::Key { shown: key, .. } = step {
                if !shown.is_empty() {
                    shown.push('.');
                }
                shown.push_str(key);
            }
        }
        shown
    }

    fn field(&mut self, member: &Member<'_>) -> Parsed<Expr> {
        let alternatives = match &member.value.value {
            Value::Object(members) => return self.object(member.value.at, members),
            Value::Array(alternatives) => alternatives,
            other => {
                return wrong(
                    member.value.at,
                    format!(
                        "`{}` is {}, but the values to match must be in an array, such as [{}]",
                        self.shown(),
                        other.kind(),
                        member.value.to_text()
                    ),
                );
            }
        };
        if alternatives.is_empty() {
            return wrong(
                member.value.at,
                format!(
                    "`{}` has an empty array; list at least one value or operator",
                    self.shown()
                ),
            );
        }
        let mut any = Vec::new();
        let mut absent = false;
        for alternative in alternatives {
            match &alternative.value {
                Value::Object(operators) if is_absent(operators) => absent = true,
                Value::Object(operators) => any.push(self.operators(alternative.at, operators)?),
                _ => any.push(self.exact(alternative)?),
            }
        }
        Ok(Expr::Field(Arc::new(Field {
            path: self.keys().into(),
            any: any.into(),
            absent,
            shown: self.shown().into(),
            wanted: member.value.to_text().into(),
        })))
    }

    fn exact(&self, json: &Json<'_>) -> Parsed<Predicate> {
        match &json.value {
            Value::Null => Ok(Predicate::Null),
            Value::Bool(truth) => Ok(Predicate::Bool(*truth)),
            Value::Number(text) => number(json.at, text).map(Predicate::Number),
            Value::Text(text) => Ok(match address(text) {
                // Amazon compares IP addresses by value, regardless of their notation.
                Some(address) if self.dialect == Dialect::Aws => Predicate::Cidr(address.into()),
                _ => Predicate::Text((&**text).into()),
            }),
            Value::Array(_) => {
                wrong(json.at, "expected a value or an operator, not a nested array")
            }
            Value::Object(_) => wrong(json.at, "a value is expected here, not an object"),
        }
    }

    fn operators(&mut self, at: usize, operators: &[Member<'_>]) -> Parsed<Predicate> {
        if operators.is_empty() {
            return wrong(at, "expected an operator, such as {\"prefix\": \"a\"}");
        }
        if self.dialect == Dialect::Aws && operators.len() > 1 {
            return wrong(
                operators[1].at,
                "an Amazon EventBridge pattern allows only one operator per object",
            );
        }
        let mut all = Vec::with_capacity(operators.len());
        for (index, operator) in operators.iter().enumerate() {
            if operators[..index].iter().any(|earlier| earlier.key == operator.key) {
                return wrong(operator.at, format!("`{}` appears twice", operator.key));
            }
            all.push(self.operator(operator)?);
        }
        Ok(if all.len() == 1 { all.remove(0) } else { Predicate::All(all.into()) })
    }

    fn operator(&mut self, operator: &Member<'_>) -> Parsed<Predicate> {
        let name = &*operator.key;
        let value = &operator.value;
        let ferro = self.dialect == Dialect::Ferro;
        match name {
            "exactly" => Ok(Predicate::Text(text(name, value)?.into())),
            "prefix" | "suffix" | "equals-ignore-case" | "wildcard" => {
                self.text_operator(name, value)
            }
            "contains" | "regex" if ferro => self.text_operator(name, value),
            "numeric" => self.numeric(value),
            "cidr" => match parse_network(text(name, value)?) {
                Some(network) => Ok(Predicate::Cidr(network)),
                None => wrong(
                    value.at,
                    "`cidr` requires a network such as \"10.0.0.0/24\" or \"2001:db8::/32\"",
                ),
            },
            "exists" => match &value.value {
                Value::Bool(true) => Ok(Predicate::Exists),
                Value::Bool(false) => {
                    wrong(value.at, "{\"exists\": false} cannot be combined with another operator")
                }
                other => wrong(
                    value.at,
                    format!("`exists` requires true or false, not {}", other.kind()),
                ),
            },
            "anything-but" => self.anything_but(value),
            _ => {
                let more = if ferro { ", contains, regex" } else { "" };
                wrong(
                    operator.at,
                    format!(
                        "unknown operator `{name}`; the operators are prefix, suffix, equals-ignore-case, \
                         wildcard, numeric, cidr, exists, anything-but{more}"
                    ),
                )
            }
        }
    }

    /// Parses an operator that tests a string.
    fn text_operator(&mut self, name: &str, value: &Json<'_>) -> Parsed<Predicate> {
        let anchor = match name {
            "prefix" => Anchor::Start,
            "suffix" => Anchor::End,
            _ => Anchor::Whole,
        };
        if let (Anchor::Start | Anchor::End, Value::Object(operators)) = (anchor, &value.value) {
            return match &operators[..] {
                [inner] if inner.key == "equals-ignore-case" => {
                    Ok(self.ignore_case(anchor, text(&inner.key, &inner.value)?))
                }
                _ => wrong(
                    value.at,
                    format!("`{name}` requires a string or {{\"equals-ignore-case\": \"…\"}}"),
                ),
            };
        }
        let wanted = text(name, value)?;
        match name {
            "prefix" => Ok(Predicate::Prefix(wanted.into())),
            "suffix" => Ok(Predicate::Suffix(wanted.into())),
            "contains" => Ok(Predicate::Contains(wanted.into())),
            "wildcard" => match Wildcard::parse(wanted) {
                Ok(wildcard) => Ok(Predicate::Wildcard(wildcard)),
                Err(what) => wrong(value.at, format!("the wildcard {what}")),
            },
            "regex" => self.regex(value.at, wanted),
            _ => Ok(self.ignore_case(anchor, wanted)),
        }
    }

    fn ignore_case(&self, anchor: Anchor, text: &str) -> Predicate {
        match self.dialect {
            Dialect::Ferro => Predicate::IgnoreCase(anchor, folded(text).into()),
            Dialect::Aws => Predicate::IgnoreCaseAws(anchor, text.into()),
        }
    }

    fn regex(&mut self, at: usize, text: &str) -> Parsed<Predicate> {
        self.regexes += 1;
        if self.regexes > REGEXES_MAX {
            return wrong(
                at,
                format!("a pattern can contain at most {REGEXES_MAX} regular expressions"),
            );
        }
        if text.len() > REGEX_BYTES_MAX {
            return wrong(
                at,
                format!("a regular expression can be at most {REGEX_BYTES_MAX} bytes long"),
            );
        }
        let mut builder = regex::RegexBuilder::new(text);
        builder.size_limit(REGEX_COMPILED_BYTES_MAX).dfa_size_limit(REGEX_COMPILED_BYTES_MAX);
        match builder.build() {
            Ok(regex) => Ok(Predicate::Regex(Box::new(regex))),
            Err(regex::Error::CompiledTooBig(_)) => {
                wrong(at, "the regular expression is too large once its repetitions are expanded")
            }
            Err(error) => {
                // The last line of the error has the reason. The earlier lines show the position.
                let text = error.to_string();
                let what = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
                wrong(at, format!("invalid regular expression: {what}"))
            }
        }
    }

    fn numeric(&self, value: &Json<'_>) -> Parsed<Predicate> {
        let form = "`numeric` requires one or two comparisons, such as [\">\", 0, \"<=\", 5]";
        let Value::Array(items) = &value.value else { return wrong(value.at, form) };
        if items.is_empty() || items.len() % 2 == 1 || items.len() > 4 {
            return wrong(value.at, form);
        }
        let mut bounds = Vec::with_capacity(2);
        for pair in items.as_chunks::<2>().0 {
            let relation = match &pair[0].value {
                Value::Text(text) => match &**text {
                    "=" => Relation::Equal,
                    "!=" if self.dialect == Dialect::Ferro => Relation::Unequal,
                    "<" => Relation::Less,
                    "<=" => Relation::LessOrEqual,
                    ">" => Relation::Greater,
                    ">=" => Relation::GreaterOrEqual,
                    other => {
                        return wrong(pair[0].at, format!("unknown comparison operator `{other}`"));
                    }
                },
                _ => return wrong(pair[0].at, form),
            };
            match &pair[1].value {
                Value::Number(text) => bounds.push((relation, number(pair[1].at, text)?)),
                other => {
                    return wrong(
                        pair[1].at,
                        format!("`numeric` must compare with a number, not {}", other.kind()),
                    );
                }
            }
        }
        let lower = |relation| matches!(relation, Relation::Greater | Relation::GreaterOrEqual);
        let upper = |relation| matches!(relation, Relation::Less | Relation::LessOrEqual);
        if let [(first, low), (second, high)] = bounds[..] {
            if self.dialect == Dialect::Aws && !(lower(first) && upper(second)) {
                return wrong(
                    value.at,
                    "in an Amazon EventBridge pattern, a range must give the lower bound first, then the upper bound",
                );
            }
            let (low, high) = if upper(first) { (high, low) } else { (low, high) };
            let closed = matches!(first, Relation::GreaterOrEqual | Relation::LessOrEqual)
                && matches!(second, Relation::GreaterOrEqual | Relation::LessOrEqual);
            let opposite = (lower(first) && upper(second)) || (upper(first) && lower(second));
            if opposite && (low > high || (low == high && !closed)) {
                return wrong(value.at, "no number is within this range");
            }
        }
        Ok(Predicate::Numeric { bounds: bounds.into(), reads_text: self.dialect == Dialect::Ferro })
    }

    fn anything_but(&mut self, value: &Json<'_>) -> Parsed<Predicate> {
        let aws = self.dialect == Dialect::Aws;
        let none = match &value.value {
            Value::Array(values) => {
                if aws {
                    let kinds = values.iter().map(|value| value.value.kind());
                    if kinds.clone().any(|kind| Some(kind) != kinds.clone().next()) {
                        return wrong(
                            value.at,
                            "in an Amazon EventBridge pattern, `anything-but` can list strings or numbers, but not both",
                        );
                    }
                }
                values.iter().map(|value| self.excluded(value)).collect::<Parsed<Vec<_>>>()?
            }
            Value::Object(operators) => self.excluded_by_operator(value.at, operators)?,
            _ => vec![self.excluded(value)?],
        };
        if none.is_empty() {
            return wrong(value.at, "`anything-but` requires at least one value");
        }
        Ok(Predicate::AnythingBut(none.into()))
    }

    fn excluded(&self, value: &Json<'_>) -> Parsed<Predicate> {
        match &value.value {
            Value::Null | Value::Bool(_) if self.dialect == Dialect::Aws => wrong(
                value.at,
                "in an Amazon EventBridge pattern, `anything-but` accepts only strings and numbers",
            ),
            _ => self.exact(value),
        }
    }

    /// `{"anything-but": {"prefix": ["a", "b"]}}`
    fn excluded_by_operator(
        &mut self,
        at: usize,
        operators: &[Member<'_>],
    ) -> Parsed<Vec<Predicate>> {
        let [operator] = operators else {
            return wrong(
                at,
                "`anything-but` accepts exactly one operator; give that operator an array to exclude several strings",
            );
        };
        let name = &*operator.key;
        let known = matches!(name, "prefix" | "suffix" | "wildcard" | "equals-ignore-case")
            || (self.dialect == Dialect::Ferro && matches!(name, "contains" | "regex" | "cidr"));
        if !known {
            return wrong(
                operator.at,
                format!(
                    "`anything-but` does not support the operator `{name}`; use prefix, suffix, wildcard or equals-ignore-case"
                ),
            );
        }
        let one = [operator.value.clone()];
        let values = match &operator.value.value {
            Value::Array(values) => &values[..],
            _ => &one,
        };
        let mut none = Vec::with_capacity(values.len());
        for value in values {
            // These two operators compare the whole string.
            let is_whole = matches!(name, "wildcard" | "equals-ignore-case");
            if !is_whole && matches!(&value.value, Value::Text(text) if text.is_empty()) {
                return wrong(value.at, format!("an empty `{name}` would exclude every string"));
            }
            let member = Member { at: operator.at, key: name.into(), value: value.clone() };
            none.push(self.operator(&member)?);
        }
        Ok(none)
    }
}

/// Whether the array of a `$or` or `$and` contains branches. If it has only plain values, the key
/// is an ordinary field name.
fn is_group(items: &[Json<'_>]) -> bool {
    items.is_empty() || items.iter().any(|item| matches!(item.value, Value::Object(_)))
}

fn is_absent(operators: &[Member<'_>]) -> bool {
    matches!(operators, [one] if one.key == "exists" && one.value.value == Value::Bool(false))
}

fn text<'j>(name: &str, json: &'j Json<'_>) -> Parsed<&'j str> {
    match &json.value {
        Value::Text(text) => Ok(text),
        other => wrong(json.at, format!("`{name}` requires a string, not {}", other.kind())),
    }
}

fn number(at: usize, text: &str) -> Parsed<Decimal> {
    match Decimal::parse(text) {
        Some(number) if number.is_exact() => Ok(number),
        _ => wrong(at, "a number in a pattern can have at most 38 digits"),
    }
}
