//! The patterns that the linear engine refuses: look-around, backreferences, large counts and legacy syntax.
//!
//! The library's backtracking engine limits only the backtracks of one match, which does not bound its time. Such
//! patterns therefore run on a matcher that counts every step, and all matches of a document share one budget.

mod legacy;
mod matcher;
mod program;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;

use jsonschema::{Keyword, PatternOptions, ValidationError};
use serde_json::{Value, json};

use program::Program;

/// Limit (JSON Schema): Size of a compiled regular expression.
pub(crate) const COMPILED_BYTES_MAX: usize = 256 * 1024;
/// Limit (JSON Schema): Steps to match expressions with look-around, backreferences or large counts
/// in one event. Data that needs more does not fit the schema, and the error names the expression.
const STEPS_MAX: usize = 2_000_000;
/// Limit (JSON Schema): Additional steps for each matched byte.
const STEPS_PER_BYTE: usize = 16;

thread_local! {
    /// The steps that are left. The library passes no state to a keyword.
    static BUDGET: RefCell<Option<Result<usize, Exceeded>>> = const { RefCell::new(None) };
}

/// A match has reached the limit of steps, so its result is unknown.
#[derive(Debug, Clone)]
pub struct Exceeded {
    pattern: String,
}

impl fmt::Display for Exceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "cannot be checked, because the pattern `{:.80}` reaches the limit of {STEPS_MAX} steps; simplify the \
             pattern, or shorten the text",
            self.pattern
        )
    }
}

/// Ends a budget, also after a panic.
struct BudgetGuard;

impl Drop for BudgetGuard {
    fn drop(&mut self) {
        BUDGET.set(None);
    }
}

/// Runs work whose matches share one budget of steps. Inside another call, the work uses the budget of that call.
pub fn within_budget<T>(work: impl FnOnce() -> T) -> Result<T, Exceeded> {
    let _guard = BUDGET.with_borrow(Option::is_none).then(|| {
        BUDGET.set(Some(Ok(STEPS_MAX)));
        BudgetGuard
    });

    let result = work();
    BUDGET.with_borrow(Clone::clone).transpose().map(|_| result)
}

/// A pattern on the counting matcher.
#[derive(Debug)]
pub(crate) struct Counted {
    pattern: String,
    program: Program,
}

impl Counted {
    fn new(pattern: &str) -> Result<Self, String> {
        let program = Program::compile(pattern)
            .map_err(|why| format!("the pattern `{pattern:.80}` {why}"))?;
        Ok(Self { pattern: pattern.to_owned(), program })
    }

    /// At the limit, the result is false, and [`within_budget`] fails.
    fn is_match(&self, text: &str) -> bool {
        let Some(Ok(steps)) = BUDGET.with_borrow(Clone::clone) else { return false };

        let mut steps = steps.saturating_add(text.len().saturating_mul(STEPS_PER_BYTE));
        let found = matcher::is_match(&self.program, text, &mut steps);

        let exceeded = || Exceeded { pattern: self.pattern.clone() };
        BUDGET.set(Some(found.map(|_| steps).ok_or_else(exceeded)));
        found == Some(true)
    }
}

/// Replaces the library's keyword `pattern`.
enum PatternKeyword {
    Linear(String, Box<jsonschema::Validator>),
    Counted(Counted),
}

impl<'i> Keyword<'i> for PatternKeyword {
    fn validate(&self, instance: &'i Value) -> Result<(), ValidationError<'i>> {
        if self.is_valid(instance) {
            return Ok(());
        }
        let (Self::Linear(pattern, _) | Self::Counted(Counted { pattern, .. })) = self;
        Err(ValidationError::custom(format!("it does not match \"{pattern}\"")))
    }

    fn is_valid(&self, instance: &'i Value) -> bool {
        match self {
            Self::Linear(_, validator) => validator.is_valid(instance),
            Self::Counted(counted) => instance.as_str().is_none_or(|text| counted.is_match(text)),
        }
    }
}

pub(crate) fn keyword(
    value: &Value,
) -> Result<Box<dyn for<'i> Keyword<'i>>, ValidationError<'static>> {
    let pattern = value.as_str().ok_or_else(|| ValidationError::custom("must be a string"))?;
    Ok(Box::new(match linear(pattern) {
        Some(validator) => PatternKeyword::Linear(pattern.to_owned(), Box::new(validator)),
        None => PatternKeyword::Counted(Counted::new(pattern).map_err(ValidationError::custom)?),
    }))
}

fn linear(pattern: &str) -> Option<jsonschema::Validator> {
    let engine = PatternOptions::regex().size_limit(COMPILED_BYTES_MAX);
    let options = jsonschema::options().offline().with_pattern_options(engine);
    options.build(&json!({ "pattern": pattern })).ok()
}

/// The patterns of a schema that need attention.
#[derive(Default)]
pub(crate) struct Survey {
    /// Whether the linear engine refuses a pattern as it was written.
    pub(crate) has_refused: bool,
    /// The patterns of `patternProperties` for which the library backtracks.
    of_keys: BTreeSet<String>,
}

impl Survey {
    /// Visits the patterns, and rewrites their legacy syntax. The caller limits the depth of the schema.
    pub(crate) fn visit(&mut self, schema: &mut Value) {
        let members = match schema {
            Value::Object(members) => members,
            Value::Array(parts) => return parts.iter_mut().for_each(|part| self.visit(part)),
            _ => return,
        };

        for (keyword, value) in members {
            match (keyword.as_str(), value) {
                ("const" | "default" | "enum" | "example" | "examples", _) => {}
                ("pattern", Value::String(pattern)) => self.rewrite(pattern),
                ("patternProperties", Value::Object(parts)) => {
                    for (mut pattern, mut part) in std::mem::take(parts) {
                        self.visit_key(&mut pattern);
                        self.visit(&mut part);
                        // Two spellings of one pattern both apply.
                        if let Some(other) = parts.remove(&pattern) {
                            part = json!({"allOf": [other, part]});
                        }
                        parts.insert(pattern, part);
                    }
                }
                (
                    "properties" | "$defs" | "definitions" | "dependencies" | "dependentSchemas",
                    Value::Object(parts),
                ) => parts.values_mut().for_each(|part| self.visit(part)),
                (_, part) => self.visit(part),
            }
        }
    }

    fn rewrite(&mut self, pattern: &mut String) {
        if linear(pattern).is_none() {
            self.has_refused = true;
            *pattern = legacy::rewrite(pattern);
        }
    }

    fn visit_key(&mut self, pattern: &mut String) {
        self.rewrite(pattern);

        let has_boundary = pattern.contains("\\b") || pattern.contains("\\B");
        if has_boundary || linear(pattern).is_none() {
            self.of_keys.insert(pattern.clone());
        }
    }

    pub(crate) fn key_patterns(&self) -> Result<Vec<Counted>, String> {
        self.of_keys.iter().map(|pattern| Counted::new(pattern)).collect()
    }
}

/// Matches all keys in the data, and returns whether the budget was enough. Only the library can apply
/// `patternProperties`, so it gets no key that is expensive to match.
pub(crate) fn try_keys(patterns: &[Counted], data: &Value) -> bool {
    let mut pending = if patterns.is_empty() { Vec::new() } else { vec![data] };

    while let Some(value) = pending.pop() {
        pending.extend(value.as_array().into_iter().flatten());
        for (key, member) in value.as_object().into_iter().flatten() {
            let matching = || patterns.iter().filter(|pattern| pattern.is_match(key)).count();
            if within_budget(matching).is_err() {
                return false;
            }
            pending.push(member);
        }
    }
    true
}
