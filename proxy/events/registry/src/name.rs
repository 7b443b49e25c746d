//! The names of subjects, what they describe, and the keys of their records.

use events::rule::{DEFAULT_BUS, Invalid, check_bus_name};
use events::schema::TYPE_BYTES_MAX;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use protocol::kafka::{kafka_name, stored_topic};
use protocol::naming::Name;

/// The subject without versions that holds the default compatibility level and mode. Confluent uses this name too.
pub const GLOBAL: &str = "__GLOBAL";
/// Limit (Registry): Name of a subject with `topic:` or `format:`. After `bus:BUS:`, the limit for
/// an event type applies.
const NAME_BYTES_MAX: usize = 1024;

/// The prefixes of the keys of all records of the registry.
pub const KEY_PREFIXES: [&str; 4] = [TYPE_KEY, TAG_KEY, OTHER_KEY, ID_KEY];
const TYPE_KEY: &str = "schema/";
const TAG_KEY: &str = "catalog/schema/";
const OTHER_KEY: &str = "subject/";
pub(crate) const ID_KEY: &str = "schema-id/";

/// Separates the subject of a format from the type, and from the path of an import.
const TYPE: &str = ":type:";
pub(crate) const IMPORT: &str = ":import:";

/// What the name of a subject stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place<'a> {
    /// `bus:BUS:TYPE`. Every name that has none of the other forms is a type of the default bus.
    Type {
        bus: &'a str,
        kind: &'a str,
    },
    /// `topic:TOPIC:TAG`.
    Tag {
        topic: &'a str,
        tag: &'a str,
    },
    /// `format:topic:TOPIC…` or `format:bus:BUS…`: the schemas of a format, or one of its imports.
    Format(Owner<'a>),
    Global,
}

/// The resource whose permissions apply to a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner<'a> {
    Bus(&'a str),
    Topic(&'a str),
    Cluster,
}

/// The messages to which a format applies.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    /// `topic:NAME` or `bus:NAME`.
    pub channel: String,
    /// The event type or the tag. `None` stands for all types that have no format of their own.
    pub kind: Option<String>,
}

impl Scope {
    pub fn new(channel: String, kind: Option<&str>) -> Self {
        Self { channel, kind: kind.map(str::to_owned) }
    }

    pub fn topic(&self) -> Option<&str> {
        self.channel.strip_prefix("topic:")
    }

    pub fn bus(&self) -> Option<&str> {
        self.channel.strip_prefix("bus:")
    }

    /// The messages whose bodies a subject describes.
    pub fn of(name: &str, is_of_topic: bool) -> Option<Self> {
        match Place::of(name) {
            Place::Type { .. } if is_of_topic => {
                let topic = topic_in(name).filter(|_| name.ends_with("-value"))?;
                Some(Self::new(format!("topic:{topic}"), None))
            }
            Place::Type { bus, kind } => Some(Self::new(format!("bus:{bus}"), Some(kind))),
            Place::Tag { topic, tag } => Some(Self::new(format!("topic:{topic}"), Some(tag))),
            Place::Format(owner) => {
                let channel = match owner {
                    Owner::Bus(bus) => format!("bus:{bus}"),
                    Owner::Topic(topic) => format!("topic:{topic}"),
                    Owner::Cluster => return None,
                };
                match name.strip_prefix(&of_format(&channel, None))? {
                    "" => Some(Self::new(channel, None)),
                    rest => Some(Self::new(channel, Some(rest.strip_prefix(TYPE)?))),
                }
            }
            Place::Global => None,
        }
    }

    pub(crate) fn format_subject(&self) -> String {
        of_format(&self.channel, self.kind.as_deref())
    }

    pub(crate) fn import_subject(&self, path: &str) -> String {
        format!("{}{IMPORT}{path}", self.format_subject())
    }

    /// `TOPIC-value`, if the scope is a whole topic that can have this subject.
    pub(crate) fn value_subject(&self) -> Option<String> {
        let topic = self.topic().filter(|_| self.kind.is_none())?;
        Some(of_topic(topic))
            .filter(|name| topic_in(name).as_deref() == Some(topic) && check(name).is_ok())
    }
}

impl<'a> Place<'a> {
    pub fn of(name: &'a str) -> Self {
        let mut parts = name.splitn(3, ':');
        let first = |it: &'a str| it.split(':').next().unwrap_or(it);
        match (parts.next(), parts.next(), parts.next()) {
            (Some("bus"), Some(bus), Some(kind)) => Self::Type { bus, kind },
            (Some("topic"), Some(topic), Some(tag)) => Self::Tag { topic, tag },
            (Some("format"), Some("bus"), Some(rest)) => Self::Format(Owner::Bus(first(rest))),
            (Some("format"), Some("topic"), Some(rest)) => Self::Format(Owner::Topic(first(rest))),
            _ if name == GLOBAL => Self::Global,
            _ => Self::Type { bus: DEFAULT_BUS, kind: name },
        }
    }

    pub fn owner(self) -> Owner<'a> {
        match self {
            Self::Type { bus, .. } => Owner::Bus(bus),
            Self::Tag { topic, .. } => Owner::Topic(topic),
            Self::Format(owner) => owner,
            Self::Global => Owner::Cluster,
        }
    }
}

/// The subject of an event type on a bus.
pub fn of_type(bus: &str, kind: &str) -> String {
    if Place::of(kind) == (Place::Type { bus, kind }) {
        kind.to_owned()
    } else {
        format!("bus:{bus}:{kind}")
    }
}

/// The subject of the messages of a topic that have one tag or event type.
pub fn of_tag(topic: &str, tag: &str) -> String {
    format!("topic:{topic}:{tag}")
}

/// The subject of all bodies of a topic.
pub fn of_topic(topic: &str) -> String {
    format!("{topic}-value")
}

/// The subject that only the format of `topic:NAME` or `bus:NAME`, or of one of its types, uses.
pub fn of_format(channel: &str, kind: Option<&str>) -> String {
    kind.map_or_else(|| format!("format:{channel}"), |kind| format!("format:{channel}{TYPE}{kind}"))
}

/// The stored name of the topic in `TOPIC-value` or `TOPIC-key`. Kafka's serializers write `shop.orders` for `shop%orders`.
pub fn topic_in(name: &str) -> Option<String> {
    let topic = name.strip_suffix("-value").or_else(|| name.strip_suffix("-key"));
    let topic = topic.filter(|it| !it.is_empty() && !it.contains(':'))?;
    let is_kafka_name = topic.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it));
    Some(if is_kafka_name { stored_topic(topic) } else { topic.to_owned() })
}

/// The name that a subject of the topic `old` has for the topic `new`.
pub fn with_topic(name: &str, old: &str, new: &str) -> String {
    if let Some((written, part)) = name.rsplit_once('-')
        && written != old
        && old != new
        && topic_in(name).is_some_and(|it| it == old)
    {
        let dotted = Some(kafka_name(new)).filter(|it| stored_topic(it) == new);
        return format!("{}-{part}", dotted.as_deref().unwrap_or(new));
    }
    let prefix = ["topic:", "format:topic:"].into_iter().find(|it| name.starts_with(it));
    let (prefix, rest) = name.split_at(prefix.map_or(0, str::len));
    prefix.to_owned() + &rest.replacen(old, new, 1)
}

/// The name without a needless `bus:default:`, and with the stored name of the topic in `topic:TOPIC:TAG`.
pub fn canonical(name: &str) -> String {
    match Place::of(name) {
        Place::Type { bus, kind } => of_type(bus, kind),
        Place::Tag { topic, tag } => {
            Name::topic(topic).map_or_else(|_| name.to_owned(), |topic| of_tag(topic.stored(), tag))
        }
        _ => name.to_owned(),
    }
}

pub(crate) fn check(name: &str) -> Result<(), Invalid> {
    let (own, max) = match Place::of(name) {
        Place::Type { bus, kind } => {
            check_bus_name("subject", bus)?;
            (kind, TYPE_BYTES_MAX)
        }
        _ => (name, NAME_BYTES_MAX),
    };
    if own.is_empty() || own.len() > max || own.chars().any(char::is_control) {
        return Err(Invalid::new(
            "subject",
            format!("must have 1 to {max} bytes and no control character"),
        ));
    }
    if from_key(&key(name)).as_deref() != Some(name) {
        return Err(Invalid::new(
            "subject",
            "must not have `/` in its topic, or begin with `bus:default:`",
        ));
    }
    Ok(())
}

/// The key of a subject's record.
pub fn key(name: &str) -> String {
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    match Place::of(name) {
        Place::Type { bus, kind } => format!("{TYPE_KEY}{bus}/{}", encode(kind)),
        Place::Tag { topic, tag } => TAG_KEY.to_owned() + &encode(&format!("topic:{topic}/{tag}")),
        Place::Format(_) | Place::Global => OTHER_KEY.to_owned() + &encode(name),
    }
}

/// The key of a schema's record.
pub fn id_key(id: u32) -> String {
    format!("{ID_KEY}{id}")
}

pub(crate) fn from_key(key: &str) -> Option<String> {
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    if let Some(rest) = key.strip_prefix(TYPE_KEY) {
        return rest.split_once('/').map(|(bus, kind)| of_type(bus, &decode(kind)));
    }
    if let Some(rest) = key.strip_prefix(TAG_KEY).map(decode) {
        return rest.strip_prefix("topic:")?.split_once('/').map(|(topic, tag)| of_tag(topic, tag));
    }
    key.strip_prefix(OTHER_KEY).map(decode)
}
