//! CESQL 1.0, the CloudEvents SQL: expressions over the attributes of an event.
//!
//! An operator whose operand has an error gives the error on, with the zero value of its own type.

mod parse;

use std::borrow::Cow;
use std::fmt;

pub use parse::{CesqlError, DEPTH_MAX, EXPRESSION_BYTES_MAX};

use crate::event::Event;

/// An expression that was read.
#[derive(Debug, Clone)]
pub struct Expression {
    text: Box<str>,
    root: Expr,
}

#[derive(Debug, Clone)]
enum Expr {
    Literal(Value<'static>),
    Attribute(Box<str>),
    Exists(Box<str>),
    Not(Box<Expr>),
    Negate(Box<Expr>),
    Like(Box<Expr>, Box<regex::Regex>, bool),
    In(Box<Expr>, Box<[Expr]>, bool),
    Binary(Operator, Box<[Expr; 2]>),
    Call(Function, Box<[Expr]>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Times,
    Divide,
    Modulo,
    Plus,
    Minus,
    Equal,
    Unequal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    And,
    Or,
    Xor,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Function {
    Int,
    Bool,
    String,
    IsInt,
    IsBool,
    Abs,
    Length,
    Concat,
    ConcatWs,
    Lower,
    Upper,
    Trim,
    Left,
    Right,
    Substring,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value<'a> {
    Integer(i32),
    Boolean(bool),
    Text(Cow<'a, str>),
}

/// Why the value of an expression does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("an attribute is missing")]
    MissingAttribute,
    #[error("a value cannot be converted to the required type")]
    Cast,
    #[error("division by zero or integer overflow")]
    Math,
    #[error("a function received an invalid argument")]
    Function,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome<'a> {
    pub value: Value<'a>,
    pub fault: Option<Fault>,
}

impl Expression {
    pub fn parse(text: &str) -> Result<Self, CesqlError> {
        Ok(Self { text: text.into(), root: parse::parse(text)? })
    }

    /// The expression as it was written.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn evaluate<'e>(&'e self, event: &'e Event) -> Outcome<'e> {
        self.root.evaluate(event)
    }

    /// Whether an event passes: the value is true, and nothing went wrong on the way.
    pub fn matches(&self, event: &Event) -> bool {
        self.evaluate(event) == Outcome::from(Value::Boolean(true))
    }
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.borrowed())
    }
}

impl<'a> From<Value<'a>> for Outcome<'a> {
    fn from(value: Value<'a>) -> Self {
        Self { value, fault: None }
    }
}

fn failed(value: Value<'_>, fault: Fault) -> Outcome<'_> {
    Outcome { value, fault: Some(fault) }
}

fn boolean(truth: bool) -> Outcome<'static> {
    Value::Boolean(truth).into()
}

/// Gives an error on with the zero value of the operator's type.
macro_rules! operand {
    ($outcome:expr, $zero:expr) => {
        match $outcome {
            Outcome { value, fault: None } => value,
            Outcome { fault: Some(fault), .. } => return failed($zero, fault),
        }
    };
}

/// Reads a value as another type.
macro_rules! cast {
    ($value:expr, $zero:expr) => {
        match $value {
            Some(value) => value,
            None => return failed($zero, Fault::Cast),
        }
    };
}

const FALSE: Value<'static> = Value::Boolean(false);
const ZERO: Value<'static> = Value::Integer(0);
const EMPTY: Value<'static> = Value::Text(Cow::Borrowed(""));

impl Expr {
    fn evaluate<'e>(&'e self, event: &'e Event) -> Outcome<'e> {
        match self {
            Self::Literal(value) => value.clone().into(),
            Self::Attribute(name) => match event.attribute(name) {
                Some(text) => Value::Text(text.into()).into(),
                None => failed(FALSE, Fault::MissingAttribute),
            },
            Self::Exists(name) => boolean(event.attribute(name).is_some()),
            Self::Not(expr) => match operand!(expr.evaluate(event), FALSE) {
                // So the conformance tests have it, although numbers are cast everywhere else.
                Value::Integer(_) => failed(Value::Boolean(true), Fault::Cast),
                value => boolean(!cast!(value.truth(), FALSE)),
            },
            Self::Negate(expr) => {
                let number = cast!(operand!(expr.evaluate(event), ZERO).number(), ZERO);
                integer(number.checked_neg())
            }
            Self::Like(expr, pattern, not) => {
                let text = operand!(expr.evaluate(event), FALSE).text();
                boolean(pattern.is_match(&text) != *not)
            }
            Self::In(expr, items, not) => {
                let value = operand!(expr.evaluate(event), FALSE);
                for item in items {
                    let item = operand!(item.evaluate(event), FALSE);
                    if cast!(item.equals(&value), FALSE) {
                        return boolean(!not);
                    }
                }
                boolean(*not)
            }
            Self::Binary(operator, sides) => binary(*operator, &sides[0], &sides[1], event),
            Self::Call(function, arguments) => function.call(arguments, event),
        }
    }
}

fn integer(number: Option<i32>) -> Outcome<'static> {
    match number {
        Some(number) => Value::Integer(number).into(),
        None => failed(ZERO, Fault::Math),
    }
}

fn binary<'e>(
    operator: Operator,
    left: &'e Expr,
    right: &'e Expr,
    event: &'e Event,
) -> Outcome<'e> {
    use Operator::{And, Divide, Equal, Greater, GreaterOrEqual, Less, LessOrEqual, Minus, Modulo};
    use Operator::{Or, Plus, Times, Unequal, Xor};
    match operator {
        And | Or | Xor => {
            let left = cast!(operand!(left.evaluate(event), FALSE).truth(), FALSE);
            if (operator == And && !left) || (operator == Or && left) {
                return boolean(left);
            }
            let right = cast!(operand!(right.evaluate(event), FALSE).truth(), FALSE);
            boolean(if operator == Xor { left != right } else { right })
        }
        Equal | Unequal => {
            let left = operand!(left.evaluate(event), FALSE);
            let right = operand!(right.evaluate(event), FALSE);
            boolean(cast!(left.equals(&right), FALSE) == (operator == Equal))
        }
        Less | LessOrEqual | Greater | GreaterOrEqual => {
            let left = cast!(operand!(left.evaluate(event), FALSE).number(), FALSE);
            let right = cast!(operand!(right.evaluate(event), FALSE).number(), FALSE);
            boolean(match operator {
                Less => left < right,
                LessOrEqual => left <= right,
                Greater => left > right,
                _ => left >= right,
            })
        }
        Times | Divide | Modulo | Plus | Minus => {
            let left = cast!(operand!(left.evaluate(event), ZERO).number(), ZERO);
            let right = cast!(operand!(right.evaluate(event), ZERO).number(), ZERO);
            integer(match operator {
                Times => left.checked_mul(right),
                Divide => left.checked_div(right),
                Modulo => left.checked_rem(right),
                Plus => left.checked_add(right),
                _ => left.checked_sub(right),
            })
        }
    }
}

impl Value<'_> {
    fn number(&self) -> Option<i32> {
        match self {
            Self::Integer(number) => Some(*number),
            Self::Boolean(truth) => Some(i32::from(*truth)),
            Self::Text(text) => text.parse().ok(),
        }
    }

    fn truth(&self) -> Option<bool> {
        match self {
            Self::Integer(number) => Some(*number != 0),
            Self::Boolean(truth) => Some(*truth),
            Self::Text(text) if text.eq_ignore_ascii_case("true") => Some(true),
            Self::Text(text) if text.eq_ignore_ascii_case("false") => Some(false),
            Self::Text(_) => None,
        }
    }

    /// Whether it is equal once it is read as the other's type.
    fn equals(&self, other: &Value<'_>) -> Option<bool> {
        match other {
            Value::Integer(number) => Some(self.number()? == *number),
            Value::Boolean(truth) => Some(self.truth()? == *truth),
            Value::Text(text) => Some(*self.borrowed() == **text),
        }
    }

    fn borrowed(&self) -> Cow<'_, str> {
        match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Integer(number) => number.to_string().into(),
            Self::Boolean(truth) => if *truth { "true" } else { "false" }.into(),
        }
    }
}

impl<'a> Value<'a> {
    fn text(self) -> Cow<'a, str> {
        match self {
            Self::Text(text) => text,
            other => other.borrowed().into_owned().into(),
        }
    }
}

impl Function {
    /// How many arguments it takes.
    fn arity(self) -> std::ops::RangeInclusive<usize> {
        match self {
            Self::Concat => 0..=usize::MAX,
            Self::ConcatWs => 1..=usize::MAX,
            Self::Left | Self::Right => 2..=2,
            Self::Substring => 2..=3,
            _ => 1..=1,
        }
    }

    fn zero(self) -> Value<'static> {
        match self {
            Self::Int | Self::Abs | Self::Length => ZERO,
            Self::Bool | Self::IsInt | Self::IsBool => FALSE,
            _ => EMPTY,
        }
    }

    fn call<'e>(self, arguments: &'e [Expr], event: &'e Event) -> Outcome<'e> {
        let mut values = Vec::with_capacity(arguments.len());
        for argument in arguments {
            values.push(operand!(argument.evaluate(event), self.zero()));
        }
        let mut numbers = values.iter().skip(1).map(Value::number);
        match self {
            Self::Concat => return text(values.into_iter().map(Value::text).collect()),
            Self::ConcatWs => {
                let parts: Vec<_> = values.iter().map(Value::borrowed).collect();
                return text(parts[1..].join(&*parts[0]));
            }
            Self::Left | Self::Right => {
                let count = cast!(numbers.next().flatten(), EMPTY);
                let whole = values.swap_remove(0).text();
                return self.side(whole, count);
            }
            Self::Substring => {
                let position = cast!(numbers.next().flatten(), EMPTY);
                let length = match numbers.next() {
                    Some(length) => Some(cast!(length, EMPTY)),
                    None => None,
                };
                return substring(&values[0].borrowed(), position, length);
            }
            _ => {}
        }
        let Some(value) = values.pop() else { return failed(self.zero(), Fault::Function) };
        match self {
            Self::Int => Value::Integer(cast!(value.number(), ZERO)).into(),
            Self::Bool => boolean(cast!(value.truth(), FALSE)),
            Self::IsInt => boolean(value.number().is_some()),
            Self::IsBool => boolean(value.truth().is_some()),
            Self::Abs => match cast!(value.number(), ZERO).checked_abs() {
                Some(number) => Value::Integer(number).into(),
                None => failed(Value::Integer(i32::MAX), Fault::Math),
            },
            Self::Length => integer(i32::try_from(value.borrowed().chars().count()).ok()),
            Self::Lower => text(value.borrowed().to_lowercase()),
            Self::Upper => text(value.borrowed().to_uppercase()),
            Self::Trim => text(value.borrowed().trim().to_owned()),
            _ => Value::Text(value.text()).into(),
        }
    }

    fn side(self, whole: Cow<'_, str>, count: i32) -> Outcome<'_> {
        let Ok(count) = usize::try_from(count) else {
            return failed(Value::Text(whole), Fault::Function);
        };
        let length = whole.chars().count();
        if self == Self::Left {
            text(whole.chars().take(count).collect())
        } else {
            text(whole.chars().skip(length.saturating_sub(count)).collect())
        }
    }
}

fn text(text: String) -> Outcome<'static> {
    Value::Text(text.into()).into()
}

/// Positions count from 1, negative ones from the end.
fn substring(whole: &str, position: i32, length: Option<i32>) -> Outcome<'static> {
    let size = whole.chars().count();
    let distance = position.unsigned_abs() as usize;
    let Ok(length) = usize::try_from(length.unwrap_or(i32::MAX)) else {
        return failed(EMPTY, Fault::Function);
    };
    if distance > size {
        return failed(EMPTY, Fault::Function);
    }
    match position {
        0 => EMPTY.into(),
        1.. => text(whole.chars().skip(distance - 1).take(length).collect()),
        _ => text(whole.chars().skip(size - distance).take(length).collect()),
    }
}

#[cfg(test)]
mod tests;
