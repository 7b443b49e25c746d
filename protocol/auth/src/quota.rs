//! A quota as operators write it: the limits of a user, a topic, a group or a team.

mod rules;
mod sender;
mod usage;

use serde::{Deserialize, Serialize};

use crate::role::{self, InvalidRole};
pub(crate) use rules::is_user;
pub use rules::{Part, Rules, Team, TooManyQueues};
pub use sender::{Sender, Staged};
pub use usage::{Demand, Metered, Report, Usage};

/// The kind of subject that a quota limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Of {
    User,
    Topic,
    Group,
    Team,
}

/// The limits of one subject. Rates are per second, and for the whole cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Quota {
    /// `User:NAME`, `Topic:NAME`, `Group:NAME` or `Team:ROLE`. A name that ends with `*` is a prefix.
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivered_messages: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivered_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queues: Option<u64>,
}

/// The body of `SetQuota`. Without a quota, it deletes the one with this name.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    pub name: String,
    pub quota: Option<Quota>,
}

/// The reason why a quota is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuota {
    #[error(
        "invalid quota `{0}`; expected User:NAME, Topic:NAME or Group:NAME, followed by messages=N, bytes=N or \
         connections=N. A name that ends in * matches a prefix. Set the quota of a team with `ferromq quota set`"
    )]
    Setting(String),
    #[error(
        "the name of a quota must be Team:ROLE, User:NAME, Topic:NAME or Group:NAME, with at most \
         {NAME_BYTES_MAX} bytes and no blanks. A name that ends in * matches a prefix"
    )]
    Name,
    #[error("the quota has no limit; set `messages`, `bytes` or another one, or delete the quota")]
    Empty,
    #[error("`{0}` must be a number from 1 to {max}; omit it for no limit", max = i64::MAX)]
    Range(&'static str),
    #[error("`{0}` applies only to a quota whose name begins with `{1:?}:`")]
    Misplaced(&'static str, Of),
    #[error(
        "the prefix also matches internal names; use a longer one, such as Team:shop-*, or the name of a role"
    )]
    Reserved,
}

/// Limit (Sign-in): Name of a quota.
const NAME_BYTES_MAX: usize = 300;

impl Quota {
    /// Reads the key `quotas`, such as `Topic:orders* messages=1000; User:* bytes=1048576`.
    pub fn read_all(text: &str) -> Result<Vec<Self>, InvalidQuota> {
        let wrong = |rule: &str| InvalidQuota::Setting(rule.chars().take(200).collect());
        let rules = text.split(';').map(str::trim).filter(|rule| !rule.is_empty());
        rules.map(|rule| Self::read(rule).ok_or_else(|| wrong(rule))).collect()
    }

    fn read(rule: &str) -> Option<Self> {
        let mut words = rule.split_whitespace();
        let (of, name) = subject(words.next()?).filter(|(of, _)| *of != Of::Team)?;
        let mut quota = Self { name: format!("{of:?}:{name}"), ..Self::default() };

        for word in words {
            let (what, number) = word.split_once('=')?;
            let slot = match what {
                "messages" => &mut quota.messages,
                "bytes" => &mut quota.bytes,
                "connections" if of == Of::User => &mut quota.connections,
                _ => return None,
            };
            *slot = Some(number.parse().ok().filter(|number| *number > 0)?);
        }
        (!quota.is_empty()).then_some(quota)
    }

    /// The kind of its subject, and the name or prefix.
    pub fn subject(&self) -> Option<(Of, &str)> {
        subject(&self.name)
    }

    /// The role whose `names` this quota covers.
    pub fn role(&self) -> Option<&str> {
        let (of, name) = self.subject()?;
        (of == Of::Team && !name.ends_with('*')).then_some(name)
    }

    /// Each limit with its field, and the only kind of subject that can have it.
    fn limits(&self) -> [(&'static str, Option<u64>, Option<Of>); 7] {
        [
            ("messages", self.messages, None),
            ("bytes", self.bytes, None),
            ("connections", self.connections, Some(Of::User)),
            ("deliveredMessages", self.delivered_messages, Some(Of::Team)),
            ("deliveredBytes", self.delivered_bytes, Some(Of::Team)),
            ("storage", self.storage, Some(Of::Team)),
            ("queues", self.queues, Some(Of::Team)),
        ]
    }

    fn is_empty(&self) -> bool {
        self.limits().iter().all(|(_, limit, _)| limit.is_none())
    }

    /// Checks a quota that is to be stored.
    pub fn check(&self) -> Result<(), InvalidQuota> {
        let (of, name) = self.subject().ok_or(InvalidQuota::Name)?;
        let stem = name.strip_suffix('*').unwrap_or(name);
        let is_odd = |letter: char| letter == '*' || letter.is_whitespace() || letter.is_control();
        if self.name.len() > NAME_BYTES_MAX
            || self.name != format!("{of:?}:{name}")
            || stem.contains(is_odd)
        {
            return Err(InvalidQuota::Name);
        }
        if of == Of::Team && stem != name {
            role::check_pattern(name).map_err(|error| match error {
                InvalidRole::Reserved(..) => InvalidQuota::Reserved,
                _ => InvalidQuota::Name,
            })?;
        }

        for (field, limit, only) in self.limits() {
            let Some(limit) = limit else { continue };
            if let Some(only) = only.filter(|only| *only != of) {
                return Err(InvalidQuota::Misplaced(field, only));
            }
            if limit == 0 || i64::try_from(limit).is_err() {
                return Err(InvalidQuota::Range(field));
            }
        }
        if self.is_empty() { Err(InvalidQuota::Empty) } else { Ok(()) }
    }
}

pub(crate) fn subject(text: &str) -> Option<(Of, &str)> {
    const KINDS: [(&str, Of); 4] =
        [("User", Of::User), ("Topic", Of::Topic), ("Group", Of::Group), ("Team", Of::Team)];

    let (kind, name) = text.split_once(':').filter(|(_, name)| !name.is_empty())?;
    let (_, of) = KINDS.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(kind))?;
    Some((of, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_rule_of_the_key_is_named() {
        assert_eq!(Quota::read_all(" ; "), Ok(Vec::new()));
        assert_eq!(Quota::read_all("user:a bytes=1").unwrap()[0].name, "User:a");

        for text in [
            "x",
            "User:a",
            "User:a messages",
            "User:a messages=0",
            "Topic:a connections=1",
            "Team:a messages=1",
        ] {
            assert_eq!(Quota::read_all(text), Err(InvalidQuota::Setting(text.to_owned())));
        }
    }

    #[test]
    fn a_stored_quota_has_a_subject_and_limits_that_fit_it() {
        for (name, storage, expected) in [
            ("Team:ads", Some(1), Ok(())),
            ("Team:ads-*", Some(1), Ok(())),
            ("Team:*", Some(1), Err(InvalidQuota::Reserved)),
            ("Team:a*b", Some(1), Err(InvalidQuota::Name)),
            ("team:ads", Some(1), Err(InvalidQuota::Name)),
            ("ads", Some(1), Err(InvalidQuota::Name)),
            ("Team:ads", Some(0), Err(InvalidQuota::Range("storage"))),
            ("Team:ads", None, Err(InvalidQuota::Empty)),
            ("Topic:ads", Some(1), Err(InvalidQuota::Misplaced("storage", Of::Team))),
        ] {
            let quota = Quota { name: name.to_owned(), storage, ..Quota::default() };
            assert_eq!(quota.check(), expected, "{name}");
        }
    }
}
