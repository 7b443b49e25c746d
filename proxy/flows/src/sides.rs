//! The two sides of a join: which events they have, and where the times of these events are.

use events::event::Event;
use registry::Key;

use crate::condition::Condition;
use crate::data;
use crate::error::Failure;
use crate::field::{Checked, Field, listed};
use crate::message_key::MessageKey;
use crate::path::View;
use crate::services::Services;
use crate::source::{Source, SourceKind};
use crate::sql::Sql;
use crate::time::EventTime;

/// The beginning of the `source` of a plain message.
pub(crate) const TOPIC_SOURCE: &str = "/topics/";

#[derive(Debug)]
pub(crate) struct Sides {
    pub(crate) left: Side,
    pub(crate) right: Side,
    has_table: bool,
    /// Whether the schema ids in keys are those of this cluster's registry.
    uses_registry: bool,
    /// The values for `source` in the conditions of both sides that stand for a topic of the flow, each with that topic.
    topic_sources: Vec<(String, String)>,
    /// The text of the conditions on `source`.
    source_conditions: String,
}

#[derive(Debug)]
pub(crate) struct Side {
    /// One of the names in the flow's source.
    pub(crate) topic: Option<String>,
    when: Option<Condition>,
    /// Without them, the settings of the flow apply.
    pub(crate) time: Option<EventTime>,
    pub(crate) lateness_ms: Option<i64>,
    pub(crate) key: MessageKey,
}

/// The sides to which an event belongs.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Membership {
    pub(crate) is_left: bool,
    pub(crate) is_right: bool,
}

/// The setting that gives an event its time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Clock {
    #[default]
    Flow,
    Left,
    Right,
}

/// The message key of an event for each side that has decoded it.
#[derive(Debug, Default)]
pub(crate) struct DecodedKeys {
    pub(crate) left: Option<Key>,
    pub(crate) right: Option<Key>,
}

impl Sides {
    pub(crate) fn compile(join: &Field<'_>, source: &Source) -> Checked<Self> {
        let [left_key, right_key] = MessageKey::compile(join)?;
        let left_field = join.required("left")?;
        let left = Side::compile(&left_field, source, left_key)?;
        let right = Side::compile(&join.required("right")?, source, right_key)?;
        if !left.is_selective() {
            return Err(left_field.error("needs `topic` or `when`, which select the left events"));
        }

        // If the only topic were the left side, the right side would have no events.
        let reads_only_source = match (pattern(&left_field), &left.when) {
            (Some(pattern), _) => pattern.entries().is_ok_and(|all| all.len() == 1),
            (None, when) => {
                when.iter().flat_map(Condition::paths).all(|path| path.text() == "$.source")
            }
        };
        let needs_source = source.names.len() == 1 && !right.is_selective() && reads_only_source;
        let conditions = ["left", "right"].map(|side| source_condition(&join.get(side)?));
        let source_conditions = String::from_iter(conditions.into_iter().flatten());
        let topic_sources =
            if needs_source { Vec::new() } else { topic_sources(&source_conditions, source) };
        Ok(Self {
            left,
            right,
            has_table: join.get("within").is_none(),
            uses_registry: source.kind != SourceKind::Outside && source.nameserver.is_none(),
            topic_sources,
            source_conditions,
        })
    }

    /// Refuses the settings that a join cannot have after stateful steps of these kinds.
    pub(crate) fn check_after(&self, join: &Field<'_>, earlier: &[&str]) -> Checked<()> {
        let setting = |key| ["left", "right"].iter().find_map(|side| join.get(side)?.get(key));
        if let Some(kind) = earlier.iter().find(|kind| **kind != "dedupe")
            && let Some(field) = setting("topic").or_else(|| setting("time"))
        {
            return Err(field.error(format!(
                "does not apply to the results of the `{kind}` step before this join; select them with `when`, or \
                 write them to a topic and join that in a second flow"
            )));
        }

        match setting("time") {
            Some(time) if !earlier.is_empty() && setting("when").is_some() => Err(time.error(
                "is read before the `dedupe` step, where `when` does not apply yet; select both sides by `topic` alone",
            )),
            _ => Ok(()),
        }
    }

    pub(crate) fn both(&self) -> [&Side; 2] {
        [&self.left, &self.right]
    }

    /// Whether a side has the setting `topic`.
    pub(crate) fn has_topics(&self) -> bool {
        self.both().iter().any(|side| side.topic.is_some())
    }

    pub(crate) fn has_times(&self) -> bool {
        self.both().iter().any(|side| side.time.is_some())
    }

    /// Whether both keys are message keys, which are compared without decoding.
    pub(crate) fn compares_stored_keys(&self) -> bool {
        self.both().iter().all(|side| side.key.attribute.is_some() && side.key.format.is_none())
    }

    /// Whether a condition selects a topic of the flow by the `source` of its plain messages.
    pub(crate) fn has_topic_sources(&self) -> bool {
        !self.topic_sources.is_empty()
    }

    /// `topic` is the name in the flow's source from which the event was read.
    pub(crate) fn select(
        &self,
        view: &View<'_>,
        topic: Option<&str>,
    ) -> Result<Membership, Failure> {
        if topic.is_none() && self.has_topics() {
            return Err(Failure::new(
                "the topic of the event is unknown; in a test or a sample, set the attribute `topic` to a topic of \
                 the source",
            ));
        }

        let mut found = self.evaluate(view, topic)?;
        if let Some(source) = self.source_of_topic(view.event, topic, found) {
            let event = Event { source: source.to_owned(), ..view.event.clone() };
            found = self.evaluate(&View::new(&event), topic)?;
        }

        let [left_path, right_path] =
            self.both().map(|side| side.time.as_ref().map(|time| time.path.text()));
        if found.is_left && found.is_right && left_path != right_path {
            return Err(Failure::new(
                "the event is on both sides, which have different times; give both sides the same `time`",
            ));
        }
        Ok(found)
    }

    /// Whether an event of this topic replaces a row of the table, even if it does not match `right.when`.
    pub(crate) fn is_of_table(&self, view: &View<'_>, topic: Option<&str>) -> bool {
        // Without a `topic`, `when` may be what tells the rows from the events of a third topic.
        let is_known = self.right.topic.is_some() || self.right.when.is_none();
        self.has_table
            && is_known
            && self.right.reads(topic)
            && self.select(view, topic).is_ok_and(|found| !found.is_left)
    }

    fn evaluate(&self, view: &View<'_>, topic: Option<&str>) -> Result<Membership, Failure> {
        let holds = |when: &Condition| when.matches(view);
        let is_left = self.left.reads(topic) && self.left.when.as_ref().map_or(Ok(true), holds)?;
        let is_right = match &self.right.when {
            _ if !self.right.reads(topic) => false,
            // A deletion has no data that a condition could match.
            Some(when) if !(self.has_table && data::is_deletion(view.event)) => holds(when)?,
            None if self.right.topic.is_some() => true,
            _ => !is_left,
        };
        Ok(Membership { is_left, is_right })
    }

    /// The `source` by which a condition means the topic of an event that has another `source`. An event that a side has
    /// `found` as it is stays there, unless its `source` stands for another topic of the flow, or for a topic that no
    /// condition mentions.
    fn source_of_topic(
        &self,
        event: &Event,
        topic: Option<&str>,
        found: Membership,
    ) -> Option<&str> {
        let (source, _) = self.topic_sources.iter().find(|(_, name)| Some(&**name) == topic)?;
        let is_selected = found.is_left || found.is_right && self.right.is_selective();
        let first_topic = event.source.strip_prefix(TOPIC_SOURCE);
        let is_misleading = self.topic_sources.iter().any(|(other, _)| *other == event.source)
            || first_topic.is_some_and(|name| !self.source_conditions.contains(name));
        (*source != event.source && (is_misleading || !is_selected)).then_some(source.as_str())
    }

    pub(crate) fn clock(&self, view: &View<'_>, topic: Option<&str>) -> Clock {
        if !self.has_times() {
            return Clock::Flow;
        }
        match self.select(view, topic) {
            Ok(found) if found.is_left && self.left.time.is_some() => Clock::Left,
            Ok(found) if found.is_right && self.right.time.is_some() => Clock::Right,
            _ => Clock::Flow,
        }
    }

    /// Decodes the message key of an event for each of its sides that needs it.
    pub(crate) async fn decode_keys(
        &self,
        event: &Event,
        topic: Option<&str>,
        found: Membership,
        services: &impl Services,
    ) -> Result<DecodedKeys, Failure> {
        let mut keys = DecodedKeys::default();
        for (side, is_member, decoded) in [
            (&self.left, found.is_left, &mut keys.left),
            (&self.right, found.is_right, &mut keys.right),
        ] {
            if is_member && side.key.is_encoded(event) {
                let stored = self.uses_registry.then(|| topic.unwrap_or_default());
                *decoded = Some(Box::pin(side.key.decode(event, stored, services)).await?);
            }
        }
        Ok(keys)
    }
}

impl Side {
    fn compile(field: &Field<'_>, source: &Source, key: MessageKey) -> Checked<Self> {
        let topic = field.optional("topic", |topic| source_topic(topic, source))?;
        let when = field.optional("when", Condition::compile)?;
        let Some(time) = field.get("time") else {
            return Ok(Self { topic, when, time: None, lateness_ms: None, key });
        };

        EventTime::check_format(&time)?;
        if let Some(idle) = time.get("idle") {
            return Err(idle.error("applies to the whole flow; set it in the flow's `time`"));
        }
        if let (Some(lateness), None) = (time.get("lateness"), &topic) {
            return Err(
                lateness.error("applies to the queues of a topic; set the `topic` of this side")
            );
        }
        let lateness_ms = time.optional("lateness", Field::duration_ms)?;
        Ok(Self { topic, when, time: EventTime::compile(&time)?, lateness_ms, key })
    }

    fn is_selective(&self) -> bool {
        self.topic.is_some() || self.when.is_some()
    }

    /// Whether events of this topic can be on the side.
    fn reads(&self, topic: Option<&str>) -> bool {
        self.topic.is_none() || self.topic.as_deref() == topic
    }
}

/// Reads a name that must be in the flow's source, and returns it as the source has it.
fn source_topic(field: &Field<'_>, source: &Source) -> Checked<String> {
    if source.kind == SourceKind::Outside {
        return Err(
            field.error("requires a source of topics or buses; select the events with `when`")
        );
    }

    let written = field.text()?;
    source.find(written).map(str::to_owned).ok_or_else(|| {
        field.error(format!(
            "the source does not read `{}`; add it to the source, or write one of {}",
            written.escape_debug(),
            listed(&source.spellings.iter().map(String::as_str).collect::<Vec<_>>())
        ))
    })
}

fn pattern<'a>(side: &Field<'a>) -> Option<Field<'a>> {
    side.get("when")?.get("pattern")
}

fn expression(side: &Field<'_>) -> Option<Sql> {
    let when = side.get("when")?;
    Sql::parse_condition(when.get("expr").unwrap_or(when).node.as_str()?).ok()
}

/// The values for `source` that the conditions of both sides of a join list.
pub(crate) fn listed_sources(join: &Field<'_>) -> Vec<String> {
    let mut values = Vec::new();
    for side in ["left", "right"].into_iter().filter_map(|side| join.get(side)) {
        let items = pattern(&side).and_then(|pattern| pattern.get("source")?.items().ok());
        values.extend(
            items.iter().flatten().filter_map(|item| item.node.as_str()).map(str::to_owned),
        );
        values.extend(
            expression(&side).and_then(|expr| expr.values_of("source")).unwrap_or_default(),
        );
    }
    values
}

/// The part of a side's condition that can test `source`, as JSON.
fn source_condition(side: &Field<'_>) -> Option<String> {
    if let Some(pattern) = pattern(side) {
        return Some(pattern.get("source")?.node.to_json());
    }

    let text = side.get("when")?.node.to_json();
    let reads_source = match expression(side) {
        Some(expr) => expr.paths().iter().any(|path| path.keys() == Some(vec!["source"])),
        None => text.contains("source"),
    };
    reads_source.then_some(text)
}

/// The topics of the flow that the conditions on `source` mention, whether with `=`, `LIKE` or a suffix. Each has the
/// `source` of its plain messages.
fn topic_sources(conditions: &str, source: &Source) -> Vec<(String, String)> {
    let is_separator = |char: char| !char.is_alphanumeric() && !"._-%|".contains(char);
    let words = conditions.split(is_separator).map(|word| word.trim_matches('%'));
    let with_topic =
        |word: &str| Some((format!("{TOPIC_SOURCE}{word}"), source.find(word)?.to_owned()));
    words.filter_map(with_topic).collect()
}
