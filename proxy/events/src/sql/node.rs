//! The tree of an SQL expression, and its evaluation.

use std::borrow::Cow;
use std::cmp::Ordering;

use json::big_decimal::BigDecimal;
use regex::Regex;
use sql_functions::Computed;
use sql_functions::value::Value;

use crate::failure::{Failure, check_length};
use crate::path::{Found, Path, View};

/// Limit (Expressions): Work of one evaluation.
///
/// Unlike a limit on time, a count of the bytes that are read and written gives the same result on
/// every proxy.
const WORK_BYTES_MAX: usize = 64 << 20;
/// This many bytes of a scan or a search count as one byte of work.
const SCAN_DISCOUNT: usize = 16;

#[derive(Debug)]
pub(super) enum Node {
    Constant(Value<'static>),
    Path(Path),
    Call {
        operation: Operation,
        arguments: Vec<Node>,
        depth: usize,
        /// Whether the operator is `=` or `IN`.
        is_equality: bool,
    },
}

#[derive(Debug, Clone)]
pub(super) enum Operation {
    And,
    Or,
    Coalesce,
    /// The arguments are the subject if there is one, pairs of `WHEN` and `THEN`, and the value of `ELSE`.
    Case {
        has_subject: bool,
    },
    /// The first argument that has this order to the others.
    Extreme(Ordering),
    NullIf,
    /// A function that gives NULL if an argument is NULL.
    Strict(fn(&[Value<'_>]) -> Computed),
    /// A function that handles NULL itself.
    Nullable(fn(&[Value<'_>]) -> Computed),
    /// A strict function with a regular expression as its second argument.
    Regex {
        function: fn(&Regex, &[Value<'_>]) -> Computed,
        regex: Regex,
        repeats: bool,
    },
    /// A function of SQLite: the caller, and the statement.
    Sqlite {
        call: fn(&str, &[Value<'_>]) -> Computed,
        select: String,
        searches: bool,
    },
}

impl Node {
    pub(super) fn depth(&self) -> usize {
        if let Self::Call { depth, .. } = self { *depth } else { 0 }
    }

    pub(super) fn paths(&self) -> Vec<&Path> {
        match self {
            Self::Constant(_) => Vec::new(),
            Self::Path(path) => vec![path],
            Self::Call { arguments, .. } => arguments.iter().flat_map(Self::paths).collect(),
        }
    }
}

/// One evaluation of an expression.
pub(super) struct Evaluator<'a, 'e> {
    view: &'a View<'e>,
    work_bytes: usize,
}

impl<'a, 'e> Evaluator<'a, 'e> {
    pub(super) fn new(view: &'a View<'e>) -> Self {
        Self { view, work_bytes: 0 }
    }

    pub(super) fn truth(&mut self, node: &Node) -> Result<Option<bool>, Failure> {
        self.value(node)?.truth()
    }

    pub(super) fn value<'n>(&mut self, node: &'n Node) -> Result<Value<'n>, Failure>
    where
        'e: 'n,
    {
        let value = match node {
            Node::Constant(Value::Text(text)) => Value::Text((&**text).into()),
            Node::Constant(value) => value.clone(),
            Node::Path(path) => {
                self.count(self.view.event.data.as_ref().map_or(0, |it| it.len()) / SCAN_DISCOUNT)?;
                path.find(self.view)?.map_or(Value::Null, value_of)
            }
            Node::Call { operation, arguments, .. } => self.call(operation, arguments)?,
        };
        self.count(value.bytes())?;
        Ok(value)
    }

    /// Evaluates only the arguments that the result needs, so that a condition can guard a division.
    fn call<'n>(&mut self, operation: &Operation, nodes: &'n [Node]) -> Result<Value<'n>, Failure>
    where
        'e: 'n,
    {
        match operation {
            Operation::And | Operation::Or => {
                let decisive = Some(matches!(operation, Operation::Or));
                let left = self.truth(&nodes[0])?;
                let right = if left == decisive { left } else { self.truth(&nodes[1])? };
                Ok(if right == decisive { right } else { left.and(right) }.into())
            }
            Operation::Coalesce => {
                let mut values = nodes.iter().map(|node| self.value(node));
                values.find(|it| !matches!(it, Ok(Value::Null))).unwrap_or(Ok(Value::Null))
            }
            Operation::Case { has_subject } => {
                let subject = has_subject.then(|| self.value(&nodes[0])).transpose()?;
                for pair in nodes[usize::from(*has_subject)..].as_chunks::<2>().0 {
                    let when = self.value(&pair[0])?;
                    self.count(subject.as_ref().map_or(0, Value::bytes))?;
                    let truth = subject.as_ref().map(|it| Ok(it.equals(&when)));
                    if truth.unwrap_or_else(|| when.truth())? == Some(true) {
                        return self.value(&pair[1]);
                    }
                }
                self.value(&nodes[nodes.len() - 1])
            }
            _ => {
                let values = nodes.iter().map(|node| self.value(node)).collect::<Result<_, _>>()?;
                self.apply(operation, values)
            }
        }
    }

    fn apply<'n>(
        &mut self,
        operation: &Operation,
        mut values: Vec<Value<'n>>,
    ) -> Result<Value<'n>, Failure> {
        // `IN` compares its first value with each other one, and a search can compare each byte with each other one.
        let cost = match operation {
            Operation::Regex { .. } | Operation::Sqlite { searches: true, .. } => {
                values.get(1).map_or(0, Value::bytes)
            }
            _ => values.len(),
        };
        self.count(values.first().map_or(0, Value::bytes).saturating_mul(cost) / SCAN_DISCOUNT)?;
        let value = match operation {
            Operation::Nullable(function) => function(&values)?,
            Operation::Sqlite { call, select, .. } => call(select, &values)?,
            Operation::NullIf if values[0].equals(&values[1]) == Some(true) => Value::Null,
            Operation::NullIf => values.swap_remove(0),
            _ if values.iter().any(Value::is_null) => Value::Null,
            Operation::Strict(function) => function(&values)?,
            Operation::Regex { function, regex, repeats } => {
                if *repeats {
                    // The search for each match can read the whole text.
                    let text = values[0].text();
                    regex
                        .find_iter(&text)
                        .try_for_each(|_| self.count(text.len() / SCAN_DISCOUNT))?;
                }
                function(regex, &values)?
            }
            Operation::Extreme(wanted) => {
                let mut best = values.swap_remove(0);
                for value in values {
                    if value.compare(&best)? == Some(*wanted) {
                        best = value;
                    }
                }
                best
            }
            _ => unreachable!("`call` evaluates the other operations"),
        };
        if let Value::Text(text) = &value {
            check_length(text)?;
        }
        Ok(value)
    }

    fn count(&mut self, bytes: usize) -> Result<(), Failure> {
        self.work_bytes = self.work_bytes.saturating_add(bytes);
        if self.work_bytes > WORK_BYTES_MAX {
            let limit = WORK_BYTES_MAX >> 20;
            return Err(Failure::new(format!(
                "the work exceeds the limit of {limit} MiB; use shorter texts or fewer operations"
            )));
        }
        Ok(())
    }
}

fn value_of(found: Found<'_>) -> Value<'_> {
    let json = match found {
        Found::Text(text) => return Value::Text(text.into()),
        Found::Json(Cow::Owned(json)) if json.starts_with('"') => {
            return json::scan::string(&json).unwrap_or_default().into_owned().into();
        }
        Found::Json(json) => json,
    };
    match (&json, json.as_bytes().first()) {
        (Cow::Borrowed(json), Some(b'"')) => {
            Value::Text(json::scan::string(json).unwrap_or_default())
        }
        (_, Some(b'n')) => Value::Null,
        (_, Some(first @ (b't' | b'f'))) => Value::Bool(*first == b't'),
        (_, Some(b'{' | b'[')) => Value::Json(json),
        _ => BigDecimal::parse(&json).map_or(Value::Json(json), Value::Number),
    }
}
