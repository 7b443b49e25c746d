//! Finds the quotas that apply to a user, a topic or a group.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use protocol::{flows, internal, name};

use super::{Of, Quota};
use crate::need::Kind;
use crate::person;
use crate::policy::Pattern;
use crate::spelling::{Reach, Spellings};

/// The prefixes of the topics that hold messages for a group, a bus, an archive or a flow, whose
/// name follows.
const DERIVED: [&str; 5] = [
    name::RETRY_PREFIX,
    name::DEAD_LETTER_PREFIX,
    internal::EVENT_DEAD_PREFIX,
    internal::ARCHIVE_PREFIX,
    flows::DEAD_PREFIX,
];

/// A set of quotas, prepared for matching stored names.
#[derive(Debug, Default)]
pub struct Rules {
    /// The most specific one comes first.
    single: Vec<Single>,
    teams: Vec<Team>,
}

/// A quota that each matching name has for itself.
#[derive(Debug)]
struct Single {
    quota: Quota,
    of: Of,
    /// A name, or a prefix that ends with `*`.
    written: String,
    spellings: Spellings,
}

/// A quota that all topics and groups of a team share.
#[derive(Debug)]
pub struct Team {
    pub quota: Quota,
    /// Its names and prefixes. There are none if its role is missing, or is not limited to names.
    pub names: Vec<String>,
    topics: Vec<Spellings>,
    groups: Vec<Spellings>,
}

/// The way in which a topic belongs to a team.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The topic has one of the team's names.
    Named,
    /// The topic has retries, dead letters or an archive of a resource with such a name.
    Derived,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the queue quota of {team} does not allow {added} more queues: the team has {used} on all broker \
     groups, and its limit is {limit}. Use fewer queues, delete topics, or raise `queues` in the quota"
)]
pub struct TooManyQueues {
    team: String,
    used: u64,
    added: u64,
    limit: u64,
}

impl Rules {
    /// Of several quotas with one name, the first counts. `names_of` returns the names of a role.
    pub fn new(
        quotas: impl IntoIterator<Item = Quota>,
        names_of: impl Fn(&str) -> Vec<String>,
    ) -> Self {
        let mut rules = Self::default();
        let mut seen = BTreeSet::new();
        for quota in quotas.into_iter().filter(|quota| seen.insert(quota.name.clone())) {
            let Some((of, written)) = quota.subject() else { continue };
            let written = written.to_owned();
            let spellings = match of {
                Of::User => Spellings::literal(&written),
                Of::Topic => Spellings::new(Kind::Topic, &written, Reach::Certain),
                Of::Group => Spellings::new(Kind::Group, &written, Reach::Certain),
                Of::Team => {
                    let names = quota.role().map_or_else(|| vec![written], &names_of);
                    rules.teams.push(Team::new(quota, names));
                    continue;
                }
            };
            rules.single.push(Single { quota, of, written, spellings });
        }

        rules.single.sort_by(|one, other| pattern(&one.written).cmp(&pattern(&other.written)));
        rules
    }

    pub fn is_empty(&self) -> bool {
        self.single.is_empty() && self.teams.is_empty()
    }

    /// The most specific quota of a user, a topic or a group. `*` does not match the topics and
    /// groups with which the cluster does its own work.
    pub fn find(&self, of: Of, name: &str) -> Option<&Quota> {
        let mut of_kind = self.single.iter().filter(|rule| rule.of == of);
        let found = of_kind.find(|rule| match of {
            Of::User => is_user(&rule.written, name),
            _ => rule.spellings.matches(name),
        })?;

        let is_internal = || match of {
            Of::Topic => internal::is_of_proxies(name) || name.starts_with(name::OWN_PREFIX),
            Of::Group => internal::is_of_proxies(name),
            Of::User | Of::Team => false,
        };
        (found.written != "*" || !is_internal()).then_some(&found.quota)
    }

    /// The quotas of users, topics and groups.
    pub fn single(&self) -> impl Iterator<Item = &Quota> {
        self.single.iter().map(|rule| &rule.quota)
    }

    pub fn teams(&self) -> &[Team] {
        &self.teams
    }
}

impl Team {
    fn new(quota: Quota, names: Vec<String>) -> Self {
        let spell = |kind| {
            Vec::from_iter(names.iter().map(|name| Spellings::new(kind, name, Reach::Certain)))
        };
        let topics = spell(Kind::Topic);
        let groups = spell(Kind::Group);
        Self { quota, names, topics, groups }
    }

    pub fn has_group(&self, group: &str) -> bool {
        self.groups.iter().any(|spellings| spellings.matches(group))
    }

    /// Decides whether a team with `used` queues may get more.
    pub fn check_queues(&self, used: u64, added: u64) -> Result<(), TooManyQueues> {
        let exceeded = self.quota.queues.filter(|limit| used.saturating_add(added) > *limit);
        exceeded.map_or(Ok(()), |limit| {
            Err(TooManyQueues { team: self.quota.name.clone(), used, added, limit })
        })
    }

    /// Whether a topic counts for this team, and why.
    pub fn part(&self, topic: &str) -> Option<Part> {
        let has_topic = |topic: &str| self.topics.iter().any(|spellings| spellings.matches(topic));
        let Some(owner) = DERIVED.iter().find_map(|prefix| topic.strip_prefix(*prefix)) else {
            return has_topic(topic).then_some(Part::Named);
        };

        // The retries of pops are in `%RETRY%GROUP+TOPIC`, and the topic of an archive ends with
        // `%` and a hash.
        let end = if topic.starts_with(internal::ARCHIVE_PREFIX) { '%' } else { '+' };
        let owner = owner.split_once(end).map_or(owner, |(owner, _)| owner);
        (self.has_group(owner) || has_topic(owner)).then_some(Part::Derived)
    }
}

/// Whether a name or a prefix covers a user. An email address has no letter case.
pub(crate) fn is_user(written: &str, user: &str) -> bool {
    if person::is_address(user) {
        return pattern(&person::lowercase(written)).matches(&person::lowercase(user));
    }
    pattern(written).matches(user)
}

fn pattern(text: &str) -> Pattern<'_> {
    match text.strip_suffix('*') {
        Some("") => Pattern::Any,
        Some(prefix) => Pattern::Prefix(Reverse(prefix.len()), prefix),
        None => Pattern::Exact(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_quota_applies_to_each_spelling_of_a_name() {
        let text = "Topic:* messages=9; Topic:shop.* messages=1; Topic:shop.orders messages=2; \
                    Group:app:v1 messages=3; User:a.b messages=4; User:a.b messages=5; \
                    User:sso:ann@Example.com messages=6; User:sso:Bo* messages=7";
        let rules = Rules::new(Quota::read_all(text).unwrap(), |_| Vec::new());

        for (of, name, expected) in [
            (Of::Topic, "shop%carts", Some(1)),
            (Of::Topic, "shop%orders", Some(2)),
            (Of::Topic, "shop|orders", Some(2)),
            (Of::Topic, "shopping", Some(9)),
            (Of::Topic, "EVENTBRIDGE_PULSE", None),
            (Of::Group, &protocol::kafka::stored_group("app:v1"), Some(3)),
            (Of::Group, "shop%carts", None),
            (Of::User, "a.b", Some(4)),
            (Of::User, "a%b", None),
            (Of::User, "sso:Ann@example.com", Some(6)),
            (Of::User, "sso:bob@example.com", Some(7)),
            (Of::User, "sso:bob", None),
        ] {
            assert_eq!(rules.find(of, name).and_then(|quota| quota.messages), expected, "{name}");
        }
    }

    #[test]
    fn a_team_has_its_topics_with_their_retries_dead_letters_and_archives() {
        let quota = Quota { name: "Team:ads".to_owned(), ..Quota::default() };
        let rules = Rules::new([quota], |_| vec!["ads.*".to_owned(), "banners".to_owned()]);

        for (topic, expected) in [
            ("ads%clicks", Some(Part::Named)),
            ("ads|bus", Some(Part::Named)),
            ("banners", Some(Part::Named)),
            ("%RETRY%banners+shop", Some(Part::Derived)),
            ("%DLQ%ads%billing", Some(Part::Derived)),
            ("EVENTBRIDGE_DLQ_ads|bus", Some(Part::Derived)),
            ("EVENTBRIDGE_ARCHIVE_banners%0123", Some(Part::Derived)),
            ("FLOW_DLQ_banners", Some(Part::Derived)),
            ("%RETRY%shop+banners", None),
            ("banners2", None),
        ] {
            assert_eq!(rules.teams()[0].part(topic), expected, "{topic}");
        }
    }
}
