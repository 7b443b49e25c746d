//! Compiled rules and targets: their filters, schedules and parameters are parsed once and reused
//! for every event.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use connector::{CompiledTarget, Connector};
use events::event::Event;
use events::filter::{Filter, Language};
use events::matcher::Matcher;
use events::pattern::{Dialect, Explanation};
use events::rule::{Destination, Invalid, Rule, State};
use events::schedule::{self, Schedule};
use events::schema::impact::Asks;

use crate::names::Reader;

/// A rule with its filter, schedule and targets parsed.
#[derive(Debug, Clone)]
pub(crate) struct CompiledRule {
    pub(crate) rule: Rule,
    /// The rule's event filter. It matches no event if the rule has only a schedule.
    pub(crate) filter: Filter,
    /// See [`Self::matches_for_own_reader`]. Its tables are large, so other rules have none.
    matcher: OnceLock<Box<Matcher<()>>>,
    pub(crate) schedule: Option<Schedule>,
    pub(crate) targets: Vec<Arc<CompiledTarget>>,
}

impl CompiledRule {
    /// Validates and compiles a rule. The error names the invalid field.
    pub(crate) fn new(table: &'static [Connector], rule: Rule) -> Result<Self, Invalid> {
        rule.check()?;
        let schedule = rule.schedule()?;

        let invalid = |field: &str, reason: String| Invalid { field: field.to_owned(), reason };
        let (field, text, language) = match &rule {
            Rule { expr: Some(text), .. } => ("expr", text.clone(), Language::Expr),
            Rule { cesql: Some(text), .. } => ("cesql", text.clone(), Language::Cesql),
            Rule { sql: Some(text), .. } => ("sql", text.clone(), Language::Sql),
            Rule { tags: Some(text), .. } => ("tags", text.clone(), Language::Tag),
            Rule { pattern: Some(pattern), dialect, .. } => {
                let text = pattern.as_str().map_or_else(|| pattern.to_string(), str::to_owned);
                let language = match dialect {
                    Dialect::Ferro => Language::Pattern,
                    Dialect::Aws => Language::Aws,
                };
                ("pattern", text, language)
            }
            _ if schedule.is_some() => ("schedule", "FALSE".to_owned(), Language::Cesql),
            _ => ("tags", "*".to_owned(), Language::Tag),
        };

        let filter = Filter::parse(&text, language);
        let filter = filter.map_err(|error| invalid(field, error.to_string()))?;

        let mut targets = Vec::with_capacity(rule.targets.len());
        for (at, target) in rule.targets.iter().enumerate() {
            let compiled = CompiledTarget::new(table, &rule, target.clone());
            targets.push(Arc::new(compiled.map_err(|invalid| invalid.in_target(at))?));
        }
        Ok(Self { rule, filter, matcher: OnceLock::new(), schedule, targets })
    }

    /// Fills in the URL, method, connection and rate of each target that refers to an API
    /// destination.
    pub(crate) fn complete(&mut self, destinations: &BTreeMap<String, Destination>) {
        for (compiled_target, target) in self.targets.iter_mut().zip(&self.rule.targets) {
            let Some(name) = &target.destination else { continue };
            let found = destinations.get(name);
            let whole = found.map_or_else(|| target.clone(), |found| found.complete(target));
            // A destination adds only constant parameters, so compiling cannot fail here.
            if let Ok(new) = CompiledTarget::compile(compiled_target.connector, &self.rule, whole) {
                *compiled_target = Arc::new(new);
            }
        }
    }

    pub(crate) fn refers_to(&self, destination: &str) -> bool {
        let mut targets = self.rule.targets.iter();
        targets.any(|target| target.destination.as_deref() == Some(destination))
    }

    pub(crate) fn matches(&self, event: &Event) -> bool {
        self.filter.matches(event)
    }

    /// Like [`Self::matches`], for a reader that gives every event of the bus to this rule. A
    /// matcher reads only the fields that a pattern uses, instead of parsing the whole event.
    pub(crate) fn matches_for_own_reader(&self, event: &Event) -> bool {
        let matcher = self.matcher.get_or_init(|| {
            let mut matcher = Matcher::new();
            matcher.insert((), &self.filter);
            Box::new(matcher)
        });
        !matcher.matches(event).is_empty()
    }

    /// Whether another version of this rule selects the same events of the bus.
    pub(crate) fn has_filter_of(&self, other: &Self) -> bool {
        let [old, new] = [&self.rule, &other.rule].map(|rule| {
            let texts = [&rule.expr, &rule.cesql, &rule.sql, &rule.tags];
            (&rule.pattern, rule.dialect, texts, rule.sees_events())
        });
        old == new
    }

    pub(crate) fn target(&self, name: &str) -> Option<&Arc<CompiledTarget>> {
        self.targets.iter().find(|compiled| compiled.target.name == name)
    }

    /// Whether this rule's schedule generated the event.
    pub(crate) fn has_fired(&self, event: &Event) -> bool {
        self.schedule.is_some() && schedule::is_of(&self.rule, event)
    }

    pub(crate) fn explain(&self, event: &Event) -> Explanation {
        let because = |matched, reason: &str| Explanation {
            matched,
            reason: reason.to_owned(),
            predicates: Vec::new(),
        };
        if self.has_fired(event) {
            return because(true, "The rule's schedule generated this event.");
        }
        if !self.rule.sees_events() {
            return because(
                false,
                "The rule has only a schedule and does not match published events.",
            );
        }

        self.filter.explain(event)
    }

    pub(crate) fn uses_shared_reader(&self) -> bool {
        self.rule.state == State::Enabled && !self.rule.own_position && self.rule.sees_events()
    }

    /// The filter and the event fields that this rule depends on, for checking a schema change
    /// against the rule.
    pub(crate) fn asks(&self) -> Asks<'_> {
        let fields = self.targets.iter().flat_map(|target| target.fields()).collect();
        Asks { filter: &self.filter, fields }
    }

    /// The readers that deliver events for this rule.
    pub(crate) fn readers(&self) -> Vec<Reader> {
        let bus = &self.rule.bus;
        let rule = &self.rule.name;
        let mut readers = Vec::new();
        if !self.rule.sees_events() {
            return readers;
        }

        if self.rule.targets.iter().any(|target| !target.has_own_reader()) {
            readers.push(if self.rule.own_position {
                Reader::Rule { bus: bus.clone(), rule: rule.clone() }
            } else {
                Reader::Bus(bus.clone())
            });
        }

        for target in self.rule.targets.iter().filter(|target| target.has_own_reader()) {
            let bus = bus.clone();
            let rule = rule.clone();
            let target = target.name.clone();
            readers.push(Reader::Target { bus, rule, target });
        }
        readers
    }
}
