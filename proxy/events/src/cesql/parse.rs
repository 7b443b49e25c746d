//! The CESQL parser.

use std::fmt;

use super::{Expr, Function, Operator, Value};

pub const EXPRESSION_BYTES_MAX: usize = 8 * 1024;
/// Operators and parentheses inside one another.
pub const DEPTH_MAX: usize = 128;
/// Memory that one compiled `LIKE` may take.
const LIKE_BYTES_MAX: usize = 256 * 1024;

/// What is wrong with an expression, and at which character.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("character {at}: {message}")]
pub struct CesqlError {
    pub at: usize,
    pub message: String,
}

struct Wrong(usize, String);

type Parsed<T> = Result<T, Wrong>;

fn wrong<T>(at: usize, message: impl Into<String>) -> Parsed<T> {
    Err(Wrong(at, message.into()))
}

pub(super) fn parse(text: &str) -> Result<Expr, CesqlError> {
    read(text).map_err(|Wrong(at, message)| CesqlError {
        at: text.char_indices().take_while(|(position, _)| *position < at).count() + 1,
        message,
    })
}

fn read(text: &str) -> Parsed<Expr> {
    if text.len() > EXPRESSION_BYTES_MAX {
        return wrong(0, format!("an expression can be at most {EXPRESSION_BYTES_MAX} bytes long"));
    }
    let mut parser = Parser { tokens: tokens(text)?, at: 0, end: text.len() };
    let expr = parser.logic(0)?;
    match parser.peek() {
        None => Ok(expr),
        Some(token) => wrong(parser.position(), format!("{token} is not expected here")),
    }
}

#[derive(Debug, Clone, PartialEq)]
enum Token {
    Text(String),
    /// Names, keywords and numbers.
    Word(String),
    Sign(&'static str),
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(_) => f.write_str("text"),
            Self::Word(word) => write!(f, "`{word}`"),
            Self::Sign(sign) => write!(f, "`{sign}`"),
        }
    }
}

const SIGNS: &[&str] =
    &["!=", "<>", "<=", ">=", "=", "<", ">", "(", ")", ",", "+", "-", "*", "/", "%"];

fn tokens(text: &str) -> Parsed<Vec<(usize, Token)>> {
    let mut tokens = Vec::new();
    let mut at = 0;
    while let Some(first) = text[at..].chars().next() {
        let start = at;
        let rest = &text[at..];
        if matches!(first, ' ' | '\t' | '\r' | '\n') {
            at += 1;
            continue;
        }
        let token = if matches!(first, '\'' | '"') {
            let (token, length) = quoted(&rest[1..], first)
                .ok_or_else(|| Wrong(start, "unterminated string".into()))?;
            at += 1 + length;
            Token::Text(token)
        } else if first.is_ascii_alphanumeric() {
            let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            let word = &rest[..end.unwrap_or(rest.len())];
            at += word.len();
            Token::Word(word.into())
        } else if let Some(sign) = SIGNS.iter().find(|sign| rest.starts_with(**sign)) {
            at += sign.len();
            Token::Sign(sign)
        } else {
            return wrong(start, format!("unexpected character `{first}`"));
        };
        tokens.push((start, token));
    }
    Ok(tokens)
}

/// The text and how far it reaches. Only its own quote is escaped; other backslashes stay, for `LIKE`.
fn quoted(text: &str, quote: char) -> Option<(String, usize)> {
    let mut read = String::new();
    let mut chars = text.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        let next = chars.peek().map(|(_, next)| *next);
        match c {
            '\\' if next == Some(quote) => read.extend(chars.next().map(|(_, c)| c)),
            '\\' => {
                read.push(c);
                read.extend(chars.next().map(|(_, c)| c));
            }
            _ if c != quote => read.push(c),
            // A quote written twice stands for one.
            _ if next == Some(quote) => read.extend(chars.next().map(|(_, c)| c)),
            _ => return Some((read, at + 1)),
        }
    }
    None
}

struct Parser {
    tokens: Vec<(usize, Token)>,
    at: usize,
    end: usize,
}

impl Parser {
    fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.at).map(|(_, token)| token)
    }

    fn position(&self) -> usize {
        self.tokens.get(self.at).map_or(self.end, |(at, _)| *at)
    }

    fn sign(&mut self, wanted: &[&str]) -> Option<&'static str> {
        match self.peek() {
            Some(Token::Sign(sign)) if wanted.contains(sign) => {
                let sign = *sign;
                self.at += 1;
                Some(sign)
            }
            _ => None,
        }
    }

    fn keyword(&mut self, wanted: &str) -> bool {
        let found =
            matches!(self.peek(), Some(Token::Word(word)) if word.eq_ignore_ascii_case(wanted));
        self.at += usize::from(found);
        found
    }

    fn expect(&mut self, sign: &str) -> Parsed<()> {
        match self.sign(&[sign]) {
            Some(_) => Ok(()),
            None => wrong(self.position(), format!("`{sign}` is expected here")),
        }
    }

    /// AND, OR and XOR have one rank and are grouped from the right, as in the specification's grammar.
    fn logic(&mut self, depth: usize) -> Parsed<Expr> {
        if depth > DEPTH_MAX {
            return wrong(
                self.position(),
                format!("expressions are nested more than {DEPTH_MAX} levels deep"),
            );
        }
        let left = self.comparison(depth)?;
        let operators = [("AND", Operator::And), ("OR", Operator::Or), ("XOR", Operator::Xor)];
        for (word, operator) in operators {
            if self.keyword(word) {
                return Ok(Expr::Binary(operator, Box::new([left, self.logic(depth + 1)?])));
            }
        }
        Ok(left)
    }

    fn comparison(&mut self, depth: usize) -> Parsed<Expr> {
        let signs = ["=", "!=", "<>", "<", "<=", ">", ">="];
        self.chain(depth, &signs, |parser, depth| {
            parser.chain(depth, &["+", "-"], |parser, depth| {
                parser.chain(depth, &["*", "/", "%"], Self::tested)
            })
        })
    }

    /// Operators of one rank, grouped from the left.
    fn chain(
        &mut self,
        depth: usize,
        signs: &[&str],
        operand: impl Fn(&mut Self, usize) -> Parsed<Expr>,
    ) -> Parsed<Expr> {
        let mut left = operand(self, depth)?;
        let mut count = depth;
        while let Some(sign) = self.sign(signs) {
            count += 1;
            if count > DEPTH_MAX {
                return wrong(
                    self.position(),
                    format!("more than {DEPTH_MAX} operators are chained"),
                );
            }
            let operator = match sign {
                "=" => Operator::Equal,
                "!=" | "<>" => Operator::Unequal,
                "<" => Operator::Less,
                "<=" => Operator::LessOrEqual,
                ">" => Operator::Greater,
                ">=" => Operator::GreaterOrEqual,
                "+" => Operator::Plus,
                "-" => Operator::Minus,
                "*" => Operator::Times,
                "/" => Operator::Divide,
                _ => Operator::Modulo,
            };
            left = Expr::Binary(operator, Box::new([left, operand(self, depth)?]));
        }
        Ok(left)
    }

    /// `x LIKE '…'` and `x IN (…)`
    fn tested(&mut self, depth: usize) -> Parsed<Expr> {
        let mut expr = self.unary(depth)?;
        loop {
            let start = self.at;
            let not = self.keyword("NOT");
            if self.keyword("LIKE") {
                let position = self.position();
                let Some(Token::Text(pattern)) = self.peek().cloned() else {
                    return wrong(position, "`LIKE` requires a quoted string");
                };
                self.at += 1;
                expr = Expr::Like(Box::new(expr), Box::new(like(position, &pattern)?), not);
            } else if self.keyword("IN") {
                self.expect("(")?;
                let items = self.list(depth)?;
                if items.is_empty() {
                    return wrong(self.position(), "`IN` requires at least one value");
                }
                expr = Expr::In(Box::new(expr), items.into(), not);
            } else {
                self.at = start;
                return Ok(expr);
            }
        }
    }

    /// Expressions up to the closing parenthesis.
    fn list(&mut self, depth: usize) -> Parsed<Vec<Expr>> {
        let mut items = Vec::new();
        if self.sign(&[")"]).is_some() {
            return Ok(items);
        }
        loop {
            items.push(self.logic(depth + 1)?);
            if self.sign(&[","]).is_none() {
                self.expect(")")?;
                return Ok(items);
            }
        }
    }

    fn unary(&mut self, depth: usize) -> Parsed<Expr> {
        if depth > DEPTH_MAX {
            return wrong(
                self.position(),
                format!("expressions are nested more than {DEPTH_MAX} levels deep"),
            );
        }
        if self.keyword("NOT") {
            return Ok(Expr::Not(Box::new(self.unary(depth + 1)?)));
        }
        if let Some(sign) = self.sign(&["-", "+"]) {
            // The lowest number has no counterpart that could be negated.
            if let Some(Token::Word(word)) = self.peek()
                && word.bytes().all(|byte| byte.is_ascii_digit())
            {
                let number = format!("{sign}{word}");
                return self.number(&number);
            }
            if sign == "+" {
                return wrong(self.position(), "a number is expected here");
            }
            return Ok(Expr::Negate(Box::new(self.unary(depth + 1)?)));
        }
        self.atom(depth)
    }

    fn number(&mut self, text: &str) -> Parsed<Expr> {
        match text.parse() {
            Ok(number) => {
                self.at += 1;
                Ok(Expr::Literal(Value::Integer(number)))
            }
            Err(_) => wrong(self.position(), "a number must be between -2147483648 and 2147483647"),
        }
    }

    fn atom(&mut self, depth: usize) -> Parsed<Expr> {
        let position = self.position();
        if self.sign(&["("]).is_some() {
            let inner = self.logic(depth + 1)?;
            self.expect(")")?;
            return Ok(inner);
        }
        let word = match self.peek().cloned() {
            Some(Token::Text(text)) => {
                self.at += 1;
                return Ok(Expr::Literal(Value::Text(text.into())));
            }
            Some(Token::Word(word)) => word,
            Some(token) => {
                return wrong(position, format!("expected a value, found {token}"));
            }
            None => return wrong(position, "a value is expected here"),
        };
        if word.bytes().all(|byte| byte.is_ascii_digit()) {
            return self.number(&word);
        }
        self.at += 1;
        if self.sign(&["("]).is_some() {
            return self.call(position, &word, depth);
        }
        match &*word.to_ascii_uppercase() {
            "TRUE" => Ok(Expr::Literal(Value::Boolean(true))),
            "FALSE" => Ok(Expr::Literal(Value::Boolean(false))),
            "EXISTS" => match self.peek().cloned() {
                Some(Token::Word(name)) => {
                    let position = self.position();
                    self.at += 1;
                    attribute(position, &name).map(Expr::Exists)
                }
                _ => wrong(self.position(), "`EXISTS` requires an attribute name"),
            },
            "AND" | "OR" | "XOR" | "LIKE" | "IN" => {
                wrong(position, format!("expected a value, found `{word}`"))
            }
            _ => attribute(position, &word).map(Expr::Attribute),
        }
    }

    fn call(&mut self, position: usize, name: &str, depth: usize) -> Parsed<Expr> {
        let function = match &*name.to_ascii_uppercase() {
            "INT" => Function::Int,
            "BOOL" => Function::Bool,
            "STRING" => Function::String,
            "IS_INT" => Function::IsInt,
            "IS_BOOL" => Function::IsBool,
            "ABS" => Function::Abs,
            "LENGTH" => Function::Length,
            "CONCAT" => Function::Concat,
            "CONCAT_WS" => Function::ConcatWs,
            "LOWER" => Function::Lower,
            "UPPER" => Function::Upper,
            "TRIM" => Function::Trim,
            "LEFT" => Function::Left,
            "RIGHT" => Function::Right,
            "SUBSTRING" => Function::Substring,
            _ => return wrong(position, format!("unknown function `{name}`")),
        };
        let arguments = self.list(depth)?;
        if !function.arity().contains(&arguments.len()) {
            let count = arguments.len();
            return wrong(position, format!("function `{name}` does not take {count} arguments"));
        }
        Ok(Expr::Call(function, arguments.into()))
    }
}

fn attribute(position: usize, name: &str) -> Parsed<Box<str>> {
    if name.contains('_') {
        return wrong(
            position,
            format!("invalid attribute name `{name}`; only letters and digits are allowed"),
        );
    }
    Ok(name.to_ascii_lowercase().into())
}

/// `%` is any text, `_` any character, and a backslash makes them ordinary.
fn like(position: usize, pattern: &str) -> Parsed<regex::Regex> {
    let mut text = String::from(r"(?s)\A");
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '%' => text.push_str(".*"),
            '_' => text.push('.'),
            '\\' if matches!(chars.peek(), Some('%' | '_')) => text.extend(chars.next()),
            _ => text.push_str(&regex::escape(c.encode_utf8(&mut [0; 4]))),
        }
    }
    text.push_str(r"\z");
    let built = regex::RegexBuilder::new(&text).size_limit(LIKE_BYTES_MAX).build();
    built.map_err(|_| Wrong(position, "the `LIKE` pattern is too long".into()))
}
