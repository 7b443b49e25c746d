//! Finds the conditions and values that are valid, but cannot mean what their author intended.
//!
//! These definitions can run, so the results are warnings and never refusals.

mod comparisons;
mod filters;
mod terms;
mod values;

use std::collections::HashSet;
use std::sync::Arc;

use json::path::{Path, Step};
use protocol::properties;

use crate::event::Event;
use crate::filter::{Filter, Language};
use crate::sql::correction::corrected;
use crate::sql::tokens::{self, Kind, Token};
use comparisons::Grammar;
use values::Part;

/// The warnings of each kind for one definition.
const WARNINGS_MAX: usize = 20;
/// The attributes that are compared with a sample.
const READS_MAX: usize = 1000;
const SAMPLE_NAMES_MAX: usize = 100_000;

/// The attributes and properties that FerroMQ or the specification defines.
const DEFINED: &str = "id source type specversion subject time datacontenttype dataschema data_base64 tags keys \
                       partitionkey bornTime traceparent tracestate resources snapshot ebreplay ebhops \
                       ebschemaerror ebtombstone kafkatombstone TAGS KEYS UNIQ_KEY __SHARDINGKEY";
/// The attributes that some sources set. Only a sample can show that they are missing.
const COMMON: &str = "region account eventbusname kafkapartition kafkaoffset kafkaheaders exchange redelivered \
                      contentencoding deliverymode priority correlationid replyto expiration messagetype userid \
                      appid retained";

/// The likely mistakes in one definition. Each method takes the position of a text in it, such as `steps[0].filter`.
#[derive(Debug, Clone, Default)]
pub struct Review {
    mistakes: Vec<String>,
    reads: Vec<Read>,
    /// The attributes that the parts reviewed so far give to an event.
    provided: HashSet<String>,
}

/// A use of an attribute, where the author may have meant a field of the data.
#[derive(Debug, Clone)]
struct Read {
    field: String,
    name: String,
    notation: Notation,
}

#[derive(Debug, Clone)]
enum Notation {
    Path(String),
    Pattern {
        /// `data`, or `detail` in Amazon's dialect.
        data_key: &'static str,
    },
    /// The whole filter in SQL92 or CESQL.
    Filter(Arc<str>),
}

/// The names of the attributes and properties of some events.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    names: HashSet<String>,
}

impl Sample {
    pub fn add(&mut self, event: &Event) {
        if self.names.len() >= SAMPLE_NAMES_MAX {
            return;
        }

        let stored = event.properties();
        let names = properties::pairs(&stored).map(|(name, _)| String::from_utf8_lossy(name));
        self.names.extend(names.map(String::from));
        self.names.extend(event.attributes().map(|(name, _)| name.to_owned()));
        self.names.extend(event.others.iter().map(|(name, _)| name.clone()));
    }
}

impl<'e> FromIterator<&'e Event> for Sample {
    fn from_iter<I: IntoIterator<Item = &'e Event>>(events: I) -> Self {
        let mut sample = Self::default();
        events.into_iter().for_each(|event| sample.add(event));
        sample
    }
}

impl Review {
    /// Reviews an expression that is a condition, with or without `${{` and `}}`.
    pub fn condition(&mut self, field: &str, text: &str) {
        self.expression(field, text.strip_prefix("${{").unwrap_or(text), true);
    }

    /// Reviews a filter in another language than `expr`. An invalid one has no warnings.
    pub fn filter(&mut self, field: &str, text: &str, language: Language) {
        match Filter::parse(text, language) {
            Ok(Filter::Pattern(pattern)) => {
                let findings = filters::of_pattern(&pattern);
                self.add(field, findings.mistakes);
                for name in findings.attributes {
                    self.read(field, &name, Notation::Pattern { data_key: findings.data_key });
                }
            }
            Ok(Filter::Tags(_)) => self.add(field, filters::of_tags(text)),
            Ok(_) if language == Language::Cesql => self.over_names(field, text, Grammar::Cesql),
            Ok(_) if language == Language::Sql => self.over_names(field, text, Grammar::Sql92),
            _ => {}
        }
    }

    /// Reviews a string that is a path, a text with expressions, or a constant.
    pub fn value(&mut self, field: &str, text: &str) {
        for part in values::parts(text) {
            match part {
                Part::Path(path) => self.path(field, path),
                Part::Expression(expression) => self.expression(field, expression, false),
                Part::Text(constant) => {
                    let is_whole = constant.len() == text.len();
                    self.add(field, values::of_constant(field, constant, is_whole));
                }
            }
        }
    }

    pub fn path(&mut self, field: &str, text: &str) {
        let Ok(path) = Path::parse(text) else { return };
        if let Some(name) = path.steps().first().and_then(Step::key).filter(|name| *name != "data")
        {
            self.read(field, name, Notation::Path(text.to_owned()));
        }
    }

    /// Adds a mistake that the caller has found.
    pub fn note(&mut self, field: &str, reason: String) {
        self.add(field, [reason]);
    }

    /// Notes that the parts that follow can read this attribute.
    pub fn provide(&mut self, name: &str) {
        self.provided.insert(name.to_owned());
    }

    /// The warnings that do not depend on events.
    pub fn mistakes(&self) -> &[String] {
        &self.mistakes
    }

    /// Whether stored events can decide some warnings.
    pub fn needs_sample(&self) -> bool {
        !self.reads.is_empty()
    }

    /// Forgets the attributes that these events have, such as the inputs of tests.
    pub fn confirm(&mut self, sample: &Sample) {
        self.reads.retain(|read| !sample.names.contains(&read.name));
    }

    /// A warning for each field that reads an attribute which no event of the sample has.
    pub fn missing_attributes(&self, sample: &Sample) -> Vec<String> {
        let is_empty = sample.names.is_empty();
        let exists = |name: &str| sample.names.contains(name) || is_empty && is_in(COMMON, name);

        let mut missing: Vec<_> = self.reads.iter().filter(|read| !exists(&read.name)).collect();
        missing.dedup_by_key(|read| &read.field);

        let warning = |Read { field, name, notation }: &Read| {
            let advice = match notation {
                Notation::Path(path) => format!("write `$.data{:.200}`", &path[1..]),
                Notation::Pattern { data_key } => format!("put it under `{data_key}`"),
                Notation::Filter(text) => {
                    let is_attribute =
                        |name: &str| self.is_known(name) || sample.names.contains(name);
                    let expression = corrected(text, &is_attribute);
                    let expression = expression.unwrap_or_else(|| format!("$.data.{name} …"));
                    let step =
                        if field.starts_with("source.") { " in a `filter` step" } else { "" };
                    format!("use `expr: \"{expression}\"`{step}")
                }
            };
            let evidence = if is_empty { "" } else { ", and no recent event has it" };
            format!(
                "field `{field}`: `{name}` is read as an attribute or a message property{evidence}; if you mean a \
                 field of the data, {advice}"
            )
        };
        missing.into_iter().take(WARNINGS_MAX).map(warning).collect()
    }

    /// All warnings.
    pub fn warnings(&self, sample: &Sample) -> Vec<String> {
        [self.mistakes.clone(), self.missing_attributes(sample)].concat()
    }

    fn expression(&mut self, field: &str, text: &str, is_condition: bool) {
        let (tokens, _) = tokens::split(text);
        self.add(field, comparisons::mistakes(text, &tokens, Grammar::Expression, is_condition));

        for path in tokens.iter().filter(|token| token.kind == Kind::Path) {
            self.path(field, path.text);
        }
    }

    /// Reviews a filter whose names are attributes or properties.
    fn over_names(&mut self, field: &str, text: &str, grammar: Grammar) {
        let (tokens, _) = tokens::split(text);
        self.add(field, comparisons::mistakes(text, &tokens, grammar, true));

        let whole = Arc::<str>::from(text);
        for Token { text, .. } in tokens.iter().filter(|token| token.kind == Kind::Name) {
            // CESQL converts names to lower case.
            let name =
                if grammar == Grammar::Cesql { text.to_lowercase() } else { (*text).to_owned() };
            self.read(field, &name, Notation::Filter(whole.clone()));
        }
    }

    fn is_known(&self, name: &str) -> bool {
        is_in(DEFINED, name) || name.starts_with("CE_") || self.provided.contains(name)
    }

    fn read(&mut self, field: &str, name: &str, notation: Notation) {
        if !self.is_known(name) && self.reads.len() < READS_MAX {
            self.reads.push(Read { field: field.to_owned(), name: name.to_owned(), notation });
        }
    }

    fn add(&mut self, field: &str, reasons: impl IntoIterator<Item = String>) {
        let warnings = reasons.into_iter().map(|reason| format!("field `{field}`: {reason}"));
        self.mistakes.extend(warnings.take(WARNINGS_MAX - self.mistakes.len()));
    }
}

fn is_in(names: &str, name: &str) -> bool {
    names.split(' ').any(|known| known == name)
}

#[cfg(test)]
mod tests;
