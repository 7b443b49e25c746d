//! The grammar of SQL expressions: SQLite's, with paths in the place of columns and without subqueries.

use json::big_decimal::BigDecimal;

use sql_functions::value::Value;

use super::functions;
use super::node::{Node, Operation};
use crate::path::Path;

/// Limit (Expressions): Text of an expression.
const TEXT_BYTES_MAX: usize = 16 << 10;
/// Limit (Expressions): Levels of nested operations in an expression.
///
/// Parsing and evaluation recurse, so the depth is bounded well within a thread's stack.
const DEPTH_MAX: usize = 100;

/// The binary operators, from the loosest to the tightest. `NOT` precedes `LIKE`, `IN` and others.
const LEVELS: [&[&str]; 7] = [
    &["or"],
    &["and"],
    &["==", "=", "!=", "<>", "is", "in", "between", "like", "glob", "regexp", "not"],
    &["<=", ">=", "<", ">"],
    &["+", "-"],
    &["*", "/", "%"],
    &["||", "->>", "->"],
];
const EQUALITY_LEVEL: usize = 2;
const LONG_SYMBOLS: [&str; 9] = ["->>", "->", "==", "!=", "<>", "<=", ">=", "||", "}}"];

type Parsed<T = Node> = Result<T, String>;

/// Returns the expression at the start of `text`, and the position of `end`, which must follow it.
pub(super) fn parse(text: &str, end: &str) -> Parsed<(Node, usize)> {
    let mut parser = Parser { text, at: 0, token: "", nesting: 0 };
    let parsed = parser.advance().and_then(|_| parser.expression(0)).and_then(|node| {
        if parser.token == end {
            return Ok(node);
        }
        let end = if end.is_empty() { "the end".to_owned() } else { format!("`{end}`") };
        Err(parser.expected(&format!("an operator or {end}")))
    });
    match parsed {
        Ok(node) => Ok((node, parser.at)),
        Err(reason) => {
            let position = text[..parser.at].chars().count() + 1;
            Err(format!("invalid expression at character {position}: {reason}"))
        }
    }
}

struct Parser<'t> {
    text: &'t str,
    /// The position of `token`, which is empty at the end of the text.
    at: usize,
    token: &'t str,
    nesting: usize,
}

impl<'t> Parser<'t> {
    /// Reads operands that are joined by operators of at least this level.
    fn expression(&mut self, level_min: usize) -> Parsed {
        self.nesting += 1;
        check_depth(self.nesting)?;
        let mut left = self.operand()?;
        while let Some(level) = (level_min..LEVELS.len())
            .find(|level| LEVELS[*level].iter().any(|it| it.eq_ignore_ascii_case(self.token)))
        {
            left = self.operator(left, level + 1)?;
        }
        self.nesting -= 1;
        Ok(left)
    }

    /// Reads an operator and its further operands, whose operators have at least this level.
    fn operator(&mut self, left: Node, level: usize) -> Parsed {
        let mut is_negated = self.eat("not")?;
        let name = self.token.to_ascii_lowercase();
        if is_negated && !["in", "between", "like", "glob", "regexp"].contains(&&*name) {
            return Err(self.expected("`IN`, `BETWEEN`, `LIKE`, `GLOB` or `REGEXP`"));
        }
        self.advance()?;
        let mut arguments = vec![left];
        if name == "is" {
            is_negated = self.eat("not")?;
            if self.eat("distinct")? {
                self.expect("from")?;
                is_negated = !is_negated;
            }
        }
        match &*name {
            "in" => arguments.extend(self.list()?),
            _ => arguments.push(self.expression(level)?),
        }
        if name == "between" {
            self.expect("and")?;
        }
        if name == "between" || name == "like" && self.eat("escape")? {
            arguments.push(self.expression(level)?);
        }
        if matches!(&*name, "like" | "glob" | "regexp") {
            // The functions behind these operators take the pattern first.
            arguments.swap(0, 1);
        }
        let is_truth_test = name == "is" && matches!(arguments[1], Node::Constant(Value::Bool(_)));
        let node = call(if is_truth_test { "is true" } else { name.as_str() }, arguments)?;
        if is_negated { call("not", vec![node]) } else { Ok(node) }
    }

    fn operand(&mut self) -> Parsed {
        let token = self.token;
        let constant = match token.as_bytes() {
            [b'$', ..] => {
                let path = Path::parse(token)?;
                return self.advance().map(|_| Node::Path(path));
            }
            [b'\'', ..] => token[1..token.len() - 1].replace("''", "'").into(),
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
                Value::Number(BigDecimal::parse(token).ok_or_else(|| self.expected("a number"))?)
            }
            [b'(', ..] => {
                let node = self.advance().and_then(|_| self.expression(0))?;
                return self.expect(")").map(|()| node);
            }
            [b'-' | b'+'] => {
                let operand = self.advance().and_then(|_| self.expression(LEVELS.len()))?;
                return call(token, vec![Node::Constant(0.into()), operand]);
            }
            [first, ..] if first.is_ascii_alphabetic() => return self.word(),
            [b'"', ..] => return Err("a string needs single quotes, as in 'paid'".to_owned()),
            _ => return Err(self.expected("a value")),
        };
        self.advance().map(|_| Node::Constant(constant))
    }

    fn word(&mut self) -> Parsed {
        let word = self.advance()?;
        match &*word.to_ascii_lowercase() {
            "null" => Ok(Node::Constant(Value::Null)),
            truth @ ("true" | "false") => Ok(Node::Constant(Value::Bool(truth == "true"))),
            "not" => call("not", vec![self.expression(EQUALITY_LEVEL)?]),
            "case" => self.case(),
            "cast" => {
                let value = self.expect("(").and_then(|()| self.expression(0))?;
                let kind = self.expect("as").and_then(|()| self.advance())?.to_ascii_lowercase();
                let node = call(&format!("cast as {kind}"), vec![value]).map_err(|_| {
                    "the types of `CAST` are `INTEGER`, `NUMERIC`, `REAL`, `TEXT` and `BOOLEAN`"
                })?;
                self.expect(")").map(|()| node)
            }
            "select" | "exists" | "with" => Err("an expression cannot contain a query".to_owned()),
            name if self.token == "(" => call(name, self.list()?),
            "data" => Err("a path begins with `$.`, as in `$.data.id`".to_owned()),
            _ => Err(format!(
                "unknown name `{word}`; write a field as `$.data.{word}`, a field with a dash as \
                 `$.data['a-b']`, and a string in single quotes"
            )),
        }
    }

    fn case(&mut self) -> Parsed {
        let has_subject = !self.token.eq_ignore_ascii_case("when");
        let mut arguments = Vec::from_iter(has_subject.then(|| self.expression(0)).transpose()?);
        while arguments.len() < 2 || self.token.eq_ignore_ascii_case("when") {
            for keyword in ["when", "then"] {
                arguments.push(self.expect(keyword).and_then(|()| self.expression(0))?);
            }
        }
        let otherwise = self.eat("else")?.then(|| self.expression(0)).transpose()?;
        arguments.push(otherwise.unwrap_or(Node::Constant(Value::Null)));
        self.expect("end").and_then(|()| node(Operation::Case { has_subject }, arguments, false))
    }

    fn list(&mut self) -> Parsed<Vec<Node>> {
        self.expect("(")?;
        let mut items = Vec::new();
        while self.token != ")" && items.is_empty() || self.eat(",")? {
            items.push(self.expression(0)?);
        }
        self.expect(")").map(|()| items)
    }

    fn eat(&mut self, wanted: &str) -> Parsed<bool> {
        Ok(self.token.eq_ignore_ascii_case(wanted) && self.advance().map(|_| true)?)
    }

    fn expect(&mut self, wanted: &str) -> Parsed<()> {
        let is_found = self.eat(wanted)?;
        is_found.then_some(()).ok_or_else(|| self.expected(&format!("`{}`", wanted.to_uppercase())))
    }

    fn expected(&self, wanted: &str) -> String {
        match self.token {
            "" => format!("expected {wanted}, but the text ends"),
            token => format!("expected {wanted}, but found `{token:.40}`"),
        }
    }

    /// Moves to the next token, and returns the current one.
    fn advance(&mut self) -> Parsed<&'t str> {
        let mut rest = self.text[self.at + self.token.len()..].trim_start();
        while let Some((_, end)) =
            [("--", "\n"), ("/*", "*/")].into_iter().find(|(start, _)| rest.starts_with(start))
        {
            rest = rest[2..].split_once(end).unwrap_or_default().1.trim_start();
        }
        self.at = self.text.len() - rest.len();
        if self.at > TEXT_BYTES_MAX {
            return Err(format!("the text is longer than the limit of {TEXT_BYTES_MAX} bytes"));
        }
        let length = token_length(rest).ok_or("a quote or a bracket is never closed")?;
        Ok(std::mem::replace(&mut self.token, &rest[..length]))
    }
}

fn token_length(text: &str) -> Option<usize> {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii();
    let bytes = text.as_bytes();
    let mut at = 0;
    match bytes {
        [] => {}
        // A doubled quote does not end a string.
        [b'\'', ..] => {
            while bytes.get(at) == Some(&b'\'') {
                at += text[at + 1..].find('\'')? + 2;
            }
        }
        // A dash ends a path, because it is a subtraction.
        [b'$', ..] => loop {
            at += match bytes[at..] {
                [b'[', ..] => crate::path::closing(&text[at..], b']')? + 1,
                [b'.', b'*', ..] => 2,
                [byte, ..] if at == 0 || byte == b'.' || is_word(byte) => 1,
                _ => break,
            };
        },
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => loop {
            at += match bytes[at..] {
                [b'e' | b'E', b'+' | b'-', ..] => 2,
                [byte, ..] if byte == b'.' || is_word(byte) => 1,
                _ => break,
            };
        },
        [first, ..] if is_word(*first) => at = text.bytes().take_while(|it| is_word(*it)).count(),
        _ => at = LONG_SYMBOLS.iter().find(|it| text.starts_with(*it)).map_or(1, |it| it.len()),
    }
    Some(at)
}

fn call(name: &str, mut arguments: Vec<Node>) -> Parsed {
    node(functions::resolve(name, &mut arguments)?, arguments, matches!(name, "=" | "==" | "in"))
}

fn node(operation: Operation, arguments: Vec<Node>, is_equality: bool) -> Parsed {
    let depth = 1 + arguments.iter().map(Node::depth).max().unwrap_or(0);
    check_depth(depth).map(|()| Node::Call { operation, arguments, depth, is_equality })
}

fn check_depth(depth: usize) -> Parsed<()> {
    if depth > DEPTH_MAX {
        return Err(format!("operations are nested more than {DEPTH_MAX} levels deep"));
    }
    Ok(())
}
