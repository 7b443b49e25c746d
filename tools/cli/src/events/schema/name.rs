//! The three ways to name a schema, and the subjects that they stand for.

use std::fmt;

use anyhow::{Result, bail};
use clap::Args;
use events::rule::DEFAULT_BUS;
use protocol::kafka::kafka_name;
use protocol::naming;
use registry::name::{self as subjects, Owner};
use serde_json::Value;

use super::subject::{live, path};
use crate::events::catalog::format::Place;
use crate::events::print::{list, text};
use crate::events::server::{Server, encoded, has_status};
use crate::failure::{self, Exit, Failure};

/// The schemas that an error suggests.
const SUGGESTIONS_MAX: usize = 3;

#[derive(Debug, Clone, Args)]
pub(super) struct NameFlags {
    /// An event type, such as `order.created`. With --topic, a tag [default: the whole topic]
    pub(super) r#type: Option<String>,
    /// The schema of this topic's messages, instead of an event type of a bus.
    #[arg(short, long)]
    pub(super) topic: Option<String>,
    /// The schema with this name in the registry, such as `orders-key` or `common.proto`.
    #[arg(long)]
    pub(super) subject: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Name {
    /// Without a type, the Avro or Protobuf format of a whole bus.
    Bus {
        bus: String,
        kind: Option<String>,
    },
    Topic {
        topic: String,
        tag: Option<String>,
    },
    Subject(String),
}

impl NameFlags {
    pub(super) fn is_empty(&self) -> bool {
        self.r#type.is_none() && self.topic.is_none() && self.subject.is_none()
    }

    pub(super) fn name(&self, bus: Option<&str>) -> Result<Name, Failure> {
        let Self { r#type: kind, topic, subject } = self.clone();
        match (topic, subject) {
            (None, None) if kind.is_some() || bus.is_some() => {
                Ok(Name::Bus { bus: bus.unwrap_or(DEFAULT_BUS).to_owned(), kind })
            }
            (Some(topic), None) if bus.is_none() => Ok(Name::Topic { topic, tag: kind }),
            (None, Some(subject)) if bus.is_none() && kind.is_none() => Ok(Name::Subject(subject)),
            _ => Err(Failure::Wrong(
                "name the schema in one of three ways: TYPE [--bus BUS], [TAG] --topic TOPIC, or --subject SUBJECT".to_owned(),
            )),
        }
    }
}

/// The words that name the schema on the command line.
impl fmt::Display for Name {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bus { bus, kind: Some(kind) } if bus == DEFAULT_BUS => {
                write!(out, "{}", word(kind))
            }
            Self::Bus { bus, kind: Some(kind) } => write!(out, "{} --bus {bus}", word(kind)),
            Self::Bus { bus, kind: None } => write!(out, "--bus {bus}"),
            Self::Topic { topic, tag: Some(tag) } => {
                write!(out, "{} --topic {}", word(tag), word(topic))
            }
            Self::Topic { topic, tag: None } => write!(out, "--topic {}", word(topic)),
            Self::Subject(subject) => write!(out, "--subject {}", word(subject)),
        }
    }
}

impl Name {
    /// The bus and the event type, if the name is that of one.
    pub(super) fn event_type(&self) -> Option<(&str, &str)> {
        match self {
            Self::Bus { bus, kind: Some(kind) } => Some((bus, kind)),
            _ => None,
        }
    }

    /// The place in the catalogue where a format can be declared.
    pub(super) fn place(&self) -> Option<Place> {
        let (channel, kind) = match self {
            Self::Bus { bus, kind } => (format!("bus:{bus}"), kind),
            Self::Topic { topic, tag } => (format!("topic:{}", stored(topic)), tag),
            Self::Subject(_) => return None,
        };
        Some(Place { channel, r#type: kind.clone() })
    }

    /// The format that is declared for exactly this name.
    pub(super) fn declared(&self, server: &Server) -> Result<Option<(Place, Value)>> {
        let Some(place) = self.place() else { return Ok(None) };
        let format = declared_at(server, &place)?;
        Ok(format.map(|format| (place, format)))
    }

    /// The subject that gets a new version, unless that version is declared as a format.
    pub(super) fn own_subject(&self, server: &Server) -> Result<String> {
        Ok(match self {
            Self::Bus { bus, kind: Some(kind) } => subjects::of_type(bus, kind),
            Self::Bus { bus, kind: None } => subjects::of_format(&format!("bus:{bus}"), None),
            Self::Topic { topic, tag: Some(tag) } => subjects::of_tag(&stored(topic), tag),
            Self::Topic { topic, tag: None } => {
                // A serializer may have registered the subject under the topic's other spelling.
                let written = subjects::of_topic(topic);
                let stored = stored(topic);
                let others = [kafka_name(&stored), stored].map(|topic| subjects::of_topic(&topic));
                match others.into_iter().find(|other| *other != written) {
                    Some(other) if !is_live(server, &written)? && is_live(server, &other)? => other,
                    _ => written,
                }
            }
            Self::Subject(subject) => subject.clone(),
        })
    }

    /// The subject that has the versions. That of a declared format comes first, because the format decodes the bodies.
    pub(super) fn subject(&self, server: &Server) -> Result<String> {
        if let Some((place, _)) = self.declared(server)? {
            let of_format = subjects::of_format(&place.channel, place.r#type.as_deref());
            if is_live(server, &of_format)? {
                return Ok(of_format);
            }
        }

        let own = self.own_subject(server)?;
        let stored = match self {
            Self::Subject(_) => return Ok(own),
            _ => stored_subject(server, &own)?,
        };
        // `TOPIC-value` can also be an event type of the default bus.
        let is_foreign = |stored: &Value| stored["ofTopic"] == self.event_type().is_some();
        if stored.is_none_or(|stored| is_foreign(&stored)) {
            bail!(Failure::NotFound(format!(
                "{} has no schema; `ferromq schema create {self} -f FILE` registers one",
                self.noun()
            )));
        }
        Ok(own)
    }

    /// The event type, topic or tag whose messages a subject describes.
    pub(super) fn described_by(server: &Server, subject: &str) -> Result<Self> {
        let is_of_topic = stored_subject(server, subject)?.is_none_or(|it| it["ofTopic"] != false);
        match Self::of_subject(&subjects::canonical(subject), is_of_topic) {
            Self::Subject(_) | Self::Bus { kind: None, .. } => bail!(Failure::Wrong(format!(
                "the subject {subject} describes the bodies of no event type and no topic; name one with TYPE or --topic"
            ))),
            name => Ok(name),
        }
    }

    /// The shortest name of a subject.
    fn of_subject(subject: &str, is_of_topic: bool) -> Self {
        let topic = subjects::topic_in(subject).filter(|_| is_of_topic);
        let typed = subject.split_once(":type:").map(|(_, kind)| kind.to_owned());
        match (subjects::Place::of(subject), topic) {
            (_, Some(topic)) if subject.ends_with("-value") => Self::Topic { topic, tag: None },
            (subjects::Place::Type { bus, kind }, None) => {
                Self::Bus { bus: bus.to_owned(), kind: Some(kind.to_owned()) }
            }
            (subjects::Place::Tag { topic, tag }, _) => {
                Self::Topic { topic: topic.to_owned(), tag: Some(tag.to_owned()) }
            }
            (subjects::Place::Format(owner), _) if !subject.contains(":import:") => match owner {
                Owner::Bus(bus) => Self::Bus { bus: bus.to_owned(), kind: typed },
                Owner::Topic(topic) => Self::Topic { topic: topic.to_owned(), tag: typed },
                Owner::Cluster => Self::Subject(subject.to_owned()),
            },
            _ => Self::Subject(subject.to_owned()),
        }
    }

    /// The name of a row in the list of subjects.
    pub(super) fn of_row(row: &Value) -> Self {
        Self::of_subject(&text(&row["name"]), text(&row["channel"]).starts_with("topic:"))
    }

    fn noun(&self) -> String {
        match self {
            Self::Bus { bus, kind: Some(kind) } => format!("the type `{kind}` of the bus `{bus}`"),
            Self::Bus { bus, kind: None } => format!("the bus `{bus}` as a whole"),
            Self::Topic { topic, tag: Some(tag) } => {
                format!("the tag `{tag}` of the topic `{topic}`")
            }
            Self::Topic { topic, tag: None } => format!("the topic `{topic}`"),
            Self::Subject(subject) => format!("the subject `{subject}`"),
        }
    }

    /// Adds the commands that the user may have meant to the error for a missing schema.
    pub(super) fn explain_missing(
        &self,
        server: &Server,
        verb: &str,
        error: anyhow::Error,
    ) -> anyhow::Error {
        let (said, exit) = failure::describe(&error);
        let typed = match self {
            _ if exit != Exit::NotFound => return error,
            Self::Bus { kind: Some(typed), .. }
            | Self::Topic { topic: typed, .. }
            | Self::Subject(typed) => typed,
            Self::Bus { bus, .. } => bus,
        };
        let found = server.get(&format!("/v1/subjects?limit=1000&q={}", encoded(typed)));
        let found = found.unwrap_or_default();
        let rows = Vec::from_iter(list(&found["items"]).filter(|row| row["liveVersions"] != 0));

        let commands = self.similar(typed, &rows).into_iter().take(SUGGESTIONS_MAX);
        let commands =
            Vec::from_iter(commands.map(|name| format!("`ferromq schema {verb} {name}`")));
        if commands.is_empty() {
            return error;
        }
        let reason = said.split_once("; ").map_or(said.as_str(), |(reason, _)| reason);
        Failure::NotFound(format!("{reason}; did you mean {}?", commands.join(" or "))).into()
    }

    /// The other schemas that have `typed` as their subject, topic, bus, tag or type.
    fn similar(&self, typed: &str, rows: &[&Value]) -> Vec<Self> {
        let mut names = Vec::new();
        for row in rows {
            let name = Self::of_row(row);
            if name == *self || *self == Self::Subject(text(&row["name"])) {
                // The schema exists, and only a version is missing.
                return Vec::new();
            }

            let has_word = |place: Place| {
                let channel = place.channel.split_once(':').map(|(_, name)| name);
                place.r#type.as_deref() == Some(typed) || channel == Some(&stored(typed))
            };
            if (row["name"] == typed || name.place().is_some_and(has_word))
                && !names.contains(&name)
            {
                names.push(name);
            }
        }
        names
    }
}

pub(super) fn declared_at(server: &Server, place: &Place) -> Result<Option<Value>> {
    match place.stored(server) {
        // A proxy can run without the catalogue.
        Err(error) if has_status(&error, &[404]) => Ok(None),
        format => format,
    }
}

pub(super) fn is_live(server: &Server, subject: &str) -> Result<bool> {
    Ok(stored_subject(server, subject)?.is_some_and(|stored| !live(&stored).is_empty()))
}

fn stored_subject(server: &Server, subject: &str) -> Result<Option<Value>> {
    match server.get(&path(subject)) {
        Err(error) if has_status(&error, &[404]) => Ok(None),
        stored => stored.map(Some),
    }
}

/// The stored name of a topic that may have a Kafka name.
fn stored(topic: &str) -> String {
    naming::Name::topic(topic).map_or_else(|_| topic.to_owned(), naming::Name::into_stored)
}

/// A name as one word of a shell.
fn word(name: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "._-:/%".contains(letter);
    if !name.is_empty() && name.chars().all(is_plain) {
        name.to_owned()
    } else {
        format!("'{}'", name.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_has_the_name_of_the_messages_that_it_describes() {
        for (subject, is_of_topic, words) in [
            ("order.paid", false, "order.paid"),
            ("bus:shop:a b", false, "'a b' --bus shop"),
            ("orders-value", true, "--topic orders"),
            ("orders-value", false, "orders-value"),
            ("orders-key", true, "--subject orders-key"),
            ("topic:orders:paid", true, "paid --topic orders"),
            ("format:topic:orders:type:", true, "'' --topic orders"),
            ("format:bus:shop", false, "--bus shop"),
            ("format:bus:shop:import:a.proto", false, "--subject format:bus:shop:import:a.proto"),
            ("__GLOBAL", false, "--subject __GLOBAL"),
        ] {
            assert_eq!(Name::of_subject(subject, is_of_topic).to_string(), words);
        }
    }
}
