//! The name of a topic or a bus.

use std::fmt;
use std::str::FromStr;

use protocol::naming::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A topic or a bus, written as `topic:NAME` or `bus:NAME`.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline)]
pub enum Channel {
    Bus(String),
    Topic(String),
}

impl Channel {
    /// The channel of a topic that a definition names in either spelling.
    pub fn topic(written: String) -> Self {
        Self::Topic(Name::topic(&written).map_or(written, Name::into_stored))
    }

    pub fn name(&self) -> &str {
        let (Self::Bus(name) | Self::Topic(name)) = self;
        name
    }
}

impl fmt::Display for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bus(name) => write!(f, "bus:{name}"),
            Self::Topic(name) => write!(f, "topic:{name}"),
        }
    }
}

impl FromStr for Channel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            Some(("bus", name)) => match events::rule::check_bus_name("bus", name) {
                Ok(()) => Ok(Self::Bus(name.to_owned())),
                Err(invalid) => Err(invalid.to_string()),
            },
            Some(("topic", name)) => match Name::topic(name) {
                Ok(name) => Ok(Self::Topic(name.into_stored())),
                Err(error) => Err(error.to_string()),
            },
            _ => Err("a channel must have the form `topic:NAME` or `bus:NAME`".to_owned()),
        }
    }
}

impl TryFrom<String> for Channel {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Channel> for String {
    fn from(channel: Channel) -> Self {
        channel.to_string()
    }
}
