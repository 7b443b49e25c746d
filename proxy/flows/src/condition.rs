//! The filter of a `filter` step, of a target's `when`, and of a window's `until`.

use events::event::DataForm;
use events::filter::{Filter, FilterError, Language};
use events::matcher::Matcher;
use json::node::{Node, Value};

use crate::data;
use crate::error::Failure;
use crate::expression::Expression;
use crate::field::{Checked, Field, listed};
use crate::path::{Path, View, not_json};
use crate::sql::Sql;

/// The languages of rules, and `expr`.
pub(crate) const LANGUAGES: [(&str, Option<Language>); 5] = [
    ("expr", None),
    ("pattern", Some(Language::Pattern)),
    ("cesql", Some(Language::Cesql)),
    ("sql", Some(Language::Sql)),
    ("tags", Some(Language::Tag)),
];

/// The attributes that all values of one key of one topic have in common.
const IDENTITY: [&str; 3] = ["source", "keys", "partitionkey"];

#[derive(Debug, Clone)]
pub(crate) enum Condition {
    Pattern(Box<Pattern>),
    Expression(Filter),
    Sql(Sql),
}

#[derive(Debug, Clone)]
pub(crate) struct Pattern {
    /// A matcher reads only the fields that the pattern uses, whereas a single pattern parses the whole event.
    matcher: Matcher<()>,
    /// The members of the pattern that do not concern the data. It is `None` if the pattern has no others.
    attributes: Option<Filter>,
    reads_fields: bool,
    /// The members for the attributes in [`IDENTITY`].
    identity: Option<Filter>,
}

impl Condition {
    pub(crate) fn compile(field: &Field<'_>) -> Checked<Self> {
        if field.node.as_str().is_some_and(|text| text.starts_with("${{")) {
            return Self::sql(field);
        }
        if let Some(text) = field.node.as_str() {
            return Err(
                field.error(format!("must be a mapping, such as `{{expr: \"{text:.200}\"}}`"))
            );
        }
        let keys = LANGUAGES.map(|(key, _)| key);
        field.only(&keys)?;
        let mut given = LANGUAGES.iter().filter_map(|(key, it)| Some((field.get(key)?, *it)));
        let (Some((value, language)), None) = (given.next(), given.next()) else {
            return Err(field.error(format!("must have exactly one of {}", listed(&keys))));
        };
        let Some(language) = language else { return Self::sql(&value) };
        let text = match value.node.as_str() {
            None if language == Language::Pattern => value.node.to_json(),
            _ => value.string()?,
        };
        match Filter::parse(&text, language) {
            Ok(pattern @ Filter::Pattern(_)) => {
                Ok(Self::Pattern(Pattern::new(pattern, &text).into()))
            }
            Ok(filter) => Ok(Self::Expression(filter)),
            // The position refers to the generated JSON, not to the file.
            Err(FilterError::Pattern(error)) if value.node.as_str().is_none() => {
                Err(value.error(format!("invalid pattern: {}", error.message)))
            }
            Err(error) => Err(value.error(error)),
        }
    }

    /// Reads an SQL expression, with or without `${{` and `}}`.
    fn sql(field: &Field<'_>) -> Checked<Self> {
        if !field.text()?.starts_with("${{") {
            let (sql, _) = Sql::parse(field.text()?, "").map_err(|reason| field.error(reason))?;
            return Ok(Self::Sql(sql));
        }
        match Expression::compile(field)? {
            Expression::Sql(sql) => Ok(Self::Sql(sql)),
            _ => Err(field.error("a condition must be one `${{ … }}` without other text")),
        }
    }

    /// The paths of an expression. Other conditions have none.
    pub(crate) fn paths(&self) -> Vec<&Path> {
        if let Self::Sql(sql) = self { sql.paths() } else { Vec::new() }
    }

    /// Fails if the result depends on data that cannot be read.
    pub(crate) fn matches(&self, view: &View<'_>) -> Result<bool, Failure> {
        match self {
            Self::Pattern(pattern) => pattern.matches(view),
            Self::Expression(filter) => Ok(filter.matches(view.event)),
            Self::Sql(sql) => sql.holds(view),
        }
    }
}

/// The condition of a `filter` or a `when`.
#[derive(Debug, Clone)]
pub(crate) struct Gate(Condition);

impl Gate {
    pub(crate) fn compile(field: &Field<'_>) -> Checked<Self> {
        Condition::compile(field).map(Self)
    }

    pub(crate) fn matches(&self, view: &View<'_>) -> Result<bool, Failure> {
        self.0
            .matches(view)
            .or_else(|it| if data::is_deletion(view.event) { Ok(false) } else { Err(it) })
    }

    /// Whether the event is a deletion, and an earlier value of its key could have matched.
    pub(crate) fn may_have_matched(&self, view: &View<'_>) -> Result<bool, Failure> {
        match &self.0 {
            _ if !data::is_deletion(view.event) => Ok(false),
            Condition::Pattern(pattern) if pattern.may_match(view) => Ok(true),
            Condition::Expression(Filter::Tags(_)) => Ok(view.event.attribute("tags").is_none()),
            Condition::Sql(sql) => {
                sql.may_hold(view, |path| path.reads_data() && path.text() != "$.data")
            }
            _ => Ok(false),
        }
    }

    /// Whether any value of a deletion's key could match, whatever its data, type and tag are. A condition that
    /// excludes deletions with `$.data IS NOT NULL` admits no key.
    pub(crate) fn admits_key(&self, deletion: &View<'_>) -> bool {
        let can_differ = |path: &Path| match path.keys().as_deref() {
            Some([name]) => *name != "data" && !IDENTITY.contains(name),
            _ => true,
        };
        match &self.0 {
            Condition::Pattern(pattern) => {
                pattern.identity.as_ref().is_none_or(|filter| filter.matches(deletion.event))
            }
            Condition::Sql(sql) => sql.may_hold(deletion, can_differ).unwrap_or(false),
            // CESQL often selects the source, and its parts cannot be evaluated separately.
            Condition::Expression(filter) => !matches!(filter, Filter::Cesql(_)),
        }
    }
}

impl Pattern {
    fn new(filter: Filter, text: &str) -> Self {
        let mut matcher = Matcher::new();
        matcher.insert((), filter);
        let members = match Node::from_json(text).map(|node| node.value) {
            Ok(Value::Map(members)) => members,
            _ => Vec::new(),
        };
        let (on_data, others): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|(key, node)| !data_patterns(key, node).is_empty());
        let mut patterns = on_data.iter().flat_map(|(key, node)| data_patterns(key, node));
        let reads_fields = patterns.any(|node| matches!(node.value, Value::Map(_)));

        let identity = others.iter().filter(|(key, _)| IDENTITY.contains(&key.as_str()));
        let identity = pattern_of(identity.cloned().collect());
        let attributes = pattern_of(others).filter(|_| !on_data.is_empty());
        Self { matcher, attributes, reads_fields, identity }
    }

    fn matches(&self, view: &View<'_>) -> Result<bool, Failure> {
        if !self.matcher.matches(view.event).is_empty() {
            return Ok(true);
        }
        let is_unreadable = self.attributes.is_some()
            && match view.data() {
                DataForm::Bytes(bytes) => !bytes.is_empty(),
                DataForm::Text(text) => self.reads_fields && !text.is_empty(),
                DataForm::None | DataForm::Json(_) => false,
            };
        if is_unreadable && self.may_match(view) {
            return Err(not_json("pattern", view.event));
        }
        Ok(false)
    }

    /// Whether the event could match if it had other data.
    fn may_match(&self, view: &View<'_>) -> bool {
        self.attributes.as_ref().is_some_and(|filter| filter.matches(view.event))
    }
}

fn pattern_of(members: Vec<(String, Node)>) -> Option<Filter> {
    // The pattern `null` matches every event.
    let pattern = Node::from(if members.is_empty() { Value::Null } else { Value::Map(members) });
    Filter::parse(&pattern.to_json(), Language::Pattern).ok()
}

/// The patterns for `data` in a member at the top level of a pattern.
fn data_patterns<'n>(key: &str, node: &'n Node) -> Vec<&'n Node> {
    match (key, &node.value) {
        ("data", _) => vec![node],
        ("$or" | "$and", Value::List(items)) => {
            items.iter().flat_map(|item| data_patterns(key, item)).collect()
        }
        ("$or" | "$and" | "$not", Value::Map(members)) => {
            members.iter().flat_map(|(key, node)| data_patterns(key, node)).collect()
        }
        _ => Vec::new(),
    }
}
