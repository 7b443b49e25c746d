//! The description of a client, collected from the requests of its connection.

use std::collections::BTreeSet;

/// The topics that are remembered for one connection.
const TOPICS_MAX: usize = 32;
/// Clients choose their ids and the names of their software, so longer ones are cut off.
const TEXT_CHARS_MAX: usize = 128;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Profile {
    /// The `client.id`. It is absent until a request has been served, apart from the handshakes.
    pub id: Option<String>,
    pub user: Option<String>,
    /// The name and the version of the library. Only newer clients report them.
    pub software: String,
    pub version: String,
    /// The stored name of the group for which it last joined or committed.
    pub group: Option<String>,
    /// The stored names of the topics that it has written or read.
    pub topics: BTreeSet<String>,
}

impl Profile {
    pub(crate) fn identify(&mut self, id: &str, user: Option<&str>) {
        if self.id.is_none() {
            self.id = Some(shortened(id));
        }
        if self.user.as_deref() != user {
            self.user = user.map(str::to_owned);
        }
    }

    pub fn set_software(&mut self, name: &str, version: &str) {
        self.software = shortened(name);
        self.version = shortened(version);
    }

    pub fn add_topic(&mut self, stored: &str) {
        if self.topics.len() < TOPICS_MAX && !self.topics.contains(stored) {
            self.topics.insert(stored.to_owned());
        }
    }
}

fn shortened(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}
