//! The filter of a rule, in any of the languages that a bus supports.

use std::cell::OnceCell;
use std::str::FromStr;

use protocol::sql::{Sql, SqlError};
use serde::{Deserialize, Serialize};

use crate::cesql::{CesqlError, Expression};
use crate::event::Event;
use crate::failure::Failure;
use crate::path::View;
use crate::pattern::{Dialect, Explanation, Pattern, PatternError};
use crate::sql::correction::corrected;

/// An explanation shows the values of this many paths.
const EXPLAINED_PATHS_MAX: usize = 8;

#[derive(Debug, Clone)]
pub enum Filter {
    Pattern(Pattern),
    Expr(crate::sql::Sql),
    Cesql(Expression),
    Sql(Sql),
    Tags(Tags),
}

/// The language of a filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Language {
    #[default]
    Pattern,
    /// Amazon's patterns.
    Aws,
    /// The expressions that flows use too: `$.data.total > 100`.
    Expr,
    Cesql,
    /// RocketMQ's SQL92 expressions, over attributes and properties: `type = 'order.paid' AND sum > 5`.
    Sql,
    /// RocketMQ's tags: `order.paid || order.sent`, compared with the type.
    Tag,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error("invalid pattern at {0}")]
    Pattern(#[from] PatternError),
    #[error("{0}")]
    Expr(String),
    #[error("invalid CESQL expression at {0}")]
    Cesql(#[from] CesqlError),
    #[error("invalid SQL92 expression: {0}")]
    Sql(#[from] SqlError),
    #[error("invalid tags: {0}")]
    Tags(&'static str),
    /// The error of a filter that names a field of the data, and the same condition as an expression.
    #[error("{0}; this language cannot read the data, so use `expr: \"{1}\"`")]
    ReadsData(Box<FilterError>, String),
}

impl FilterError {
    fn advised(self, text: &str) -> Self {
        match text.contains("data.").then(|| corrected(text, &|_| true)).flatten() {
            Some(expression) => Self::ReadsData(self.into(), expression),
            None => self,
        }
    }
}

impl Filter {
    pub fn parse(text: &str, language: Language) -> Result<Self, FilterError> {
        let advised = |error: FilterError| error.advised(text);
        Ok(match language {
            Language::Pattern => Self::Pattern(Pattern::parse(text, Dialect::Ferro)?),
            Language::Aws => Self::Pattern(Pattern::parse(text, Dialect::Aws)?),
            Language::Expr => {
                Self::Expr(crate::sql::Sql::parse_condition(text).map_err(FilterError::Expr)?)
            }
            Language::Cesql => {
                Self::Cesql(Expression::parse(text).map_err(|error| advised(error.into()))?)
            }
            Language::Sql => Self::Sql(Sql::parse(text).map_err(|error| advised(error.into()))?),
            Language::Tag => Self::Tags(text.parse()?),
        })
    }

    /// An event for which `expr` fails counts as a match, so that it is not lost. See [`Self::failure`].
    pub fn matches(&self, event: &Event) -> bool {
        self.matches_with(event, &OnceCell::new())
    }

    /// The reason why `expr` cannot be evaluated. The event must then become a dead letter instead of being delivered.
    pub fn failure(&self, event: &Event) -> Option<Failure> {
        let Self::Expr(expr) = self else { return None };
        expr.holds(&View::new(event)).err()
    }

    /// Like `matches`, but caches the event's encoded properties, so that many filters can share
    /// them.
    pub(crate) fn matches_with(&self, event: &Event, properties: &OnceCell<Vec<u8>>) -> bool {
        match self {
            Self::Pattern(pattern) => pattern.matches(event),
            Self::Expr(expr) => expr.holds(&View::new(event)).unwrap_or(true),
            Self::Cesql(expression) => expression.matches(event),
            Self::Sql(sql) => sql.wants(properties.get_or_init(|| event.properties())),
            Self::Tags(tags) => tags.matches(event),
        }
    }

    /// Explains why an event matches or not: the result of an expression, or the result of each
    /// predicate of a pattern.
    pub fn explain(&self, event: &Event) -> Explanation {
        let (matched, reason) = match self {
            Self::Pattern(pattern) => return pattern.explain(event),
            Self::Expr(expr) => explain_expr(expr, &View::new(event)),
            Self::Cesql(expression) => {
                let outcome = expression.evaluate(event);
                let reason = match outcome.fault {
                    Some(fault) => format!("The expression cannot be evaluated: {fault}."),
                    None => format!("The expression evaluates to {}.", outcome.value),
                };
                (expression.matches(event), reason)
            }
            Self::Sql(_) => {
                let matched = self.matches(event);
                let is = if matched { "true" } else { "not true" };
                (matched, format!("The expression is {is} for the event's properties."))
            }
            Self::Tags(tags) if tags.0.is_empty() => (true, "All events match.".to_owned()),
            Self::Tags(tags) => {
                (tags.matches(event), format!("The event's tag is `{}`.", event.tag()))
            }
        };
        Explanation { matched, reason, predicates: Vec::new() }
    }
}

/// Whether an expression holds, and a sentence with the values that it has read.
fn explain_expr(expr: &crate::sql::Sql, view: &View<'_>) -> (bool, String) {
    let holds = match expr.holds(view) {
        Ok(holds) => holds,
        Err(failure) => {
            return (
                false,
                format!("The event becomes a dead letter, because the expression fails {failure}."),
            );
        }
    };

    let mut values = Vec::new();
    for path in expr.paths().into_iter().take(EXPLAINED_PATHS_MAX) {
        let found = path.find(view).ok().flatten();
        let json = found.as_ref().map(|found| found.json());
        let value = format!("; `{}` is {:.64}", path.text(), json.as_deref().unwrap_or("absent"));
        if !values.contains(&value) {
            values.push(value);
        }
    }
    let truth = if holds { "true" } else { "not true" };
    (holds, format!("The expression is {truth}{}.", values.concat()))
}

impl From<&Pattern> for Filter {
    fn from(pattern: &Pattern) -> Self {
        Self::Pattern(pattern.clone())
    }
}

impl From<&Filter> for Filter {
    fn from(filter: &Filter) -> Self {
        filter.clone()
    }
}

/// The tags of which an event must have one. An empty list matches all events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tags(Box<[Box<str>]>);

impl FromStr for Tags {
    type Err = FilterError;

    fn from_str(text: &str) -> Result<Self, FilterError> {
        if text.trim() == "*" {
            return Ok(Self(Box::default()));
        }
        let tags = text.split("||").map(str::trim).filter(|tag| !tag.is_empty());
        let tags: Box<[Box<str>]> = tags.map(Into::into).collect();
        if tags.is_empty() {
            return Err(FilterError::Tags(
                "specify one tag, several tags such as `a || b`, or `*` for all",
            ));
        }
        Ok(Self(tags))
    }
}

impl Tags {
    pub(crate) fn is_everything(&self) -> bool {
        self.0.is_empty()
    }

    pub fn matches(&self, event: &Event) -> bool {
        let has = |tag: &str| *tag == *event.tag() || tag == event.kind;
        self.0.is_empty() || self.0.iter().any(|tag| has(tag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_language_filters_the_same_event() {
        let mut event = Event::new("1", "/shop", "order.paid");
        event.data = Some("{\"sum\":5}".into());
        for (language, text, matched, reason) in [
            (Language::Pattern, r#"{"data":{"sum":[5]}}"#, true, "The event matches."),
            (
                Language::Aws,
                r#"{"detail":{"sum":[6]}}"#,
                false,
                "`detail.sum` is 5; the pattern requires [6].",
            ),
            (
                Language::Expr,
                "$.data.sum * 2 = 10",
                true,
                "The expression is true; `$.data.sum` is 5.",
            ),
            (
                Language::Expr,
                "${{ $.data.vat > 1 }}",
                false,
                "The expression is not true; `$.data.vat` is absent.",
            ),
            (Language::Cesql, "type LIKE 'order.%'", true, "The expression evaluates to true."),
            (
                Language::Cesql,
                "subject = 'x'",
                false,
                "The expression cannot be evaluated: an attribute is missing.",
            ),
            (
                Language::Sql,
                "type = 'order.paid' AND TAGS IN ('order.paid') AND CE_source = '/shop'",
                true,
                "The expression is true for the event's properties.",
            ),
            (
                Language::Sql,
                "orderId > 5",
                false,
                "The expression is not true for the event's properties.",
            ),
            (Language::Tag, "order.sent || order.paid", true, "The event's tag is `order.paid`."),
            (Language::Tag, "*", true, "All events match."),
        ] {
            let filter = Filter::parse(text, language).unwrap();
            let explanation = filter.explain(&event);
            assert_eq!(filter.matches(&event), matched, "{text}");
            assert_eq!((explanation.matched, &*explanation.reason), (matched, reason), "{text}");
        }
    }

    #[test]
    fn a_plain_message_is_asked_for_as_its_consumers_would() {
        let stored = protocol::properties::encode([
            ("UNIQ_KEY", "7F"),
            ("TAGS", "paid"),
            ("orderId", "42"),
            ("region", "north"),
        ]);
        let event = Event::from_message("orders", &stored, "x".into()).unwrap();
        for (language, text, matched) in [
            (Language::Sql, "orderId > 41 AND region = 'north' AND TAGS = 'paid'", true),
            (Language::Sql, "orderId BETWEEN 1 AND 41", false),
            (Language::Tag, "paid || sent", true),
            (Language::Tag, "sent", false),
            (Language::Tag, "rocketmq.message", true),
        ] {
            assert_eq!(Filter::parse(text, language).unwrap().matches(&event), matched, "{text}");
        }
        let refused = Filter::parse("orderId >", Language::Sql).unwrap_err().to_string();
        assert!(refused.starts_with("invalid SQL92 expression: "), "{refused}");
    }
}
