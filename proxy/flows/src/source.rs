//! The source of a flow: topics of this or another cluster, buses, or another system.

use std::collections::BTreeMap;

use events::filter::{Filter, Language};
use events::rule::{self, Start};
use json::node::Value;
use protocol::name;
use protocol::naming::Name;

use crate::definition::Definition;
use crate::field::{Checked, Field};
use crate::time;

/// Limit (Flow definitions): Topics or buses of a source.
const NAMES_MAX: usize = 16;

#[derive(Debug, Clone, PartialEq)]
pub struct Source {
    pub kind: SourceKind,
    /// The stored names of the topics, or the buses. An outside source has none.
    pub names: Vec<String>,
    /// The same names as the definition spells them.
    pub spellings: Vec<String>,
    /// The connection that has the credentials for another cluster or system.
    pub connection: Option<String>,
    /// The nameservers of another cluster: `HOST:PORT;…`.
    pub nameserver: Option<String>,
    pub namespace: Option<String>,
    pub tags: Option<String>,
    pub sql: Option<String>,
    /// The consumer group whose offsets give the start of a new flow, and show its progress.
    pub group: Option<Name>,
    pub start: Start,
    /// Set if the kind is [`SourceKind::Outside`].
    pub outside: Option<OutsideSource>,
}

/// A source that a connector reads. The connector checks the type and the parameters.
#[derive(Debug, Clone, PartialEq)]
pub struct OutsideSource {
    /// The name of the connector, such as `postgres`.
    pub kind: String,
    /// Constants. Values other than strings are JSON text, which keeps their numbers exact.
    pub config: BTreeMap<String, rule::Parameter>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceKind {
    Rocketmq,
    Bus,
    Outside,
}

impl Source {
    /// Reads only the source of a definition. This runs no function.
    pub fn of(definition: &Definition) -> Option<Self> {
        Self::compile(&Field::root(definition.node()).get("source")?).ok()
    }

    /// One of [`Self::names`] as the definition spells it.
    pub fn written<'a>(&'a self, name: &'a str) -> &'a str {
        let index = self.names.iter().position(|known| known == name);
        index.map_or(name, |index| &self.spellings[index])
    }

    /// The one of [`Self::names`] that a name means, in any spelling.
    pub(crate) fn find(&self, written: &str) -> Option<&str> {
        let topic = Name::topic(written).ok().filter(|_| self.kind == SourceKind::Rocketmq);
        let stored = topic.as_ref().map(|topic| topic.stored().to_owned());
        let meanings =
            [Some(written.to_owned()), stored, topic.and_then(|topic| topic.bus_topic())];

        let mut meanings = meanings.into_iter().flatten();
        meanings
            .find_map(|meant| self.names.iter().find(|name| **name == meant))
            .map(String::as_str)
    }

    pub(crate) fn compile(field: &Field<'_>) -> Checked<Self> {
        field.only(&["type", "connection", "config"])?;
        let kind = match field.required("type")?.text()? {
            "rocketmq" => SourceKind::Rocketmq,
            "bus" => SourceKind::Bus,
            other => return Self::outside(other, field),
        };
        let config = field.required("config")?;
        if let Some(expr) = config.get("expr") {
            return Err(expr.error("write the condition as the first step: `- filter: {expr: …}`"));
        }
        let (names, spellings) = if kind == SourceKind::Bus {
            config.only(&["bus", "tags", "sql", "group", "start", "mergeSchemas"])?;
            names(&config.required("bus")?, bus_name)?
        } else {
            config.only(&[
                "topic",
                "tags",
                "sql",
                "group",
                "start",
                "nameserver",
                "namespace",
                "mergeSchemas",
            ])?;
            names(&config.required("topic")?, |item| topic(item).map(Name::into_stored))?
        };
        if let (Some(_), Some(sql)) = (config.get("tags"), config.get("sql")) {
            return Err(sql.error("a source can have `tags` or `sql`, but not both"));
        }
        let nameserver = config.optional("nameserver", nameservers)?;
        if let (None, Some(stray)) =
            (&nameserver, field.get("connection").or_else(|| config.get("namespace")))
        {
            return Err(
                stray.error("is used only for another cluster; set `config.nameserver` too")
            );
        }
        Ok(Self {
            kind,
            names,
            spellings,
            connection: field.optional("connection", resource_name)?,
            nameserver,
            namespace: config.optional("namespace", namespace)?,
            tags: config.optional("tags", |it| filter(it, Language::Tag))?,
            sql: config.optional("sql", |it| filter(it, Language::Sql))?,
            group: config.optional("group", group)?,
            start: config.optional("start", start)?.unwrap_or_default(),
            outside: None,
        })
    }

    fn outside(kind: &str, field: &Field<'_>) -> Checked<Self> {
        let mut config = BTreeMap::new();
        for (key, value) in field.optional("config", Field::entries)?.unwrap_or_default() {
            let text = match &value.node.value {
                Value::Null => continue,
                Value::Text(text) => text.clone(),
                _ => value.node.to_json(),
            };
            config.insert(key.to_owned(), rule::Parameter::Constant(text.into()));
        }
        Ok(Self {
            kind: SourceKind::Outside,
            names: Vec::new(),
            spellings: Vec::new(),
            connection: field.optional("connection", resource_name)?,
            nameserver: None,
            namespace: None,
            tags: None,
            sql: None,
            group: None,
            start: Start::default(),
            outside: Some(OutsideSource { kind: kind.to_owned(), config }),
        })
    }
}

/// Reads the name of a topic.
pub(crate) fn topic(field: &Field<'_>) -> Checked<Name> {
    Name::topic(field.text()?).map_err(|error| field.error(error))
}

fn namespace(field: &Field<'_>) -> Checked<String> {
    name::check_topic(field.text()?).map_err(|error| field.error(error))?;
    field.string()
}

fn bus_name(field: &Field<'_>) -> Checked<String> {
    rule::check_bus_name("", field.text()?).map_err(|invalid| field.error(invalid.reason))?;
    field.string()
}

/// Reads the name of a connection.
pub(crate) fn resource_name(field: &Field<'_>) -> Checked<String> {
    rule::check_name("", field.text()?).map_err(|invalid| field.error(invalid.reason))?;
    field.string()
}

/// Reads one name or a list of names. Returns the results of `read`, and the names as they are written.
fn names(
    field: &Field<'_>,
    read: fn(&Field<'_>) -> Checked<String>,
) -> Checked<(Vec<String>, Vec<String>)> {
    if !matches!(field.node.value, Value::List(_)) {
        return Ok((vec![read(field)?], vec![field.string()?]));
    }

    let mut names = Vec::new();
    let mut spellings = Vec::new();
    for item in field.items_up_to(NAMES_MAX)? {
        let name = read(&item)?;
        if names.contains(&name) {
            return Err(item.error(format!("`{}` is listed twice", item.text()?)));
        }
        names.push(name);
        spellings.push(item.string()?);
    }
    if names.is_empty() {
        Err(field.error("the list must not be empty"))
    } else {
        Ok((names, spellings))
    }
}

fn group(field: &Field<'_>) -> Checked<Name> {
    let group = Name::group(field.text()?).map_err(|error| field.error(error))?;
    if name::is_system_group(group.stored()) {
        return Err(field.error("this group is reserved for the system; choose another one"));
    }
    Ok(group)
}

fn nameservers(field: &Field<'_>) -> Checked<String> {
    let is_address = |address: &str| {
        let parts = address.trim().rsplit_once(':');
        parts.is_some_and(|(host, port)| {
            !host.is_empty() && !host.contains(['/', ',', ' ']) && port.parse::<u16>().is_ok()
        })
    };
    if !field.text()?.trim_end_matches(';').split(';').all(is_address) {
        return Err(field.error("must be `HOST:PORT`, or several addresses separated by `;`"));
    }
    field.string()
}

fn filter(field: &Field<'_>, language: Language) -> Checked<String> {
    Filter::parse(field.text()?, language).map_err(|error| field.error(error))?;
    field.string()
}

fn start(field: &Field<'_>) -> Checked<Start> {
    match (field.node.as_str(), field.get("timestamp")) {
        (Some("earliest"), _) => Ok(Start::Earliest),
        (Some("latest"), _) => Ok(Start::Latest),
        (_, Some(timestamp)) => {
            field.only(&["timestamp"])?;
            let time_ms = match &timestamp.node.value {
                Value::Number(number) => number.parse().ok(),
                Value::Text(text) => time::parse(text),
                _ => None,
            };
            time_ms.filter(|ms| *ms >= 0).map(Start::Timestamp).ok_or_else(|| {
                timestamp.error(
                    "must be milliseconds since 1970, or a time such as 2026-01-31T08:15:00Z",
                )
            })
        }
        _ => Err(field.error("must be `earliest`, `latest` or `{timestamp: TIME}`")),
    }
}
