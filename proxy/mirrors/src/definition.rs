//! A mirror as the user writes it, and the rules that it must satisfy.

#[cfg(test)]
mod tests;
mod values;

use std::fmt;

use protocol::internal::is_of_proxies;
use protocol::level::Feature;
use protocol::name;
use protocol::naming::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
pub use values::{Bandwidth, Period, Start};

use crate::pattern::{self, Kind};

/// Limit (Mirror definitions): Name of a mirror or a namespace, `connection` and `certificate`.
pub const NAME_BYTES_MAX: usize = 64;
/// Limit (Mirror definitions): Name of a site.
pub const SITE_BYTES_MAX: usize = 32;
/// Limit (Mirror definitions): `hops`. The minimum is 1.
pub const HOPS_MAX: u32 = 8;
/// Limit (Mirror definitions): Entries in each of `topics`, `groups`, `excludeTopics`,
/// `excludeGroups` and `users`.
pub const PATTERNS_MAX: usize = 4096;
/// Limit (Mirror definitions): Addresses of one side.
const ADDRESSES_MAX: usize = 16;
/// Limit (Mirror definitions): List of the addresses of one side. Separators and spaces count too.
const ADDRESS_LIST_BYTES_MAX: usize = 4608;
/// Limit (Mirror definitions): `trust`.
const TRUST_BYTES_MAX: usize = 32 * 1024;
/// Limit (Mirror definitions): One entry in `users`.
const USER_BYTES_MAX: usize = 255;
const HOST_BYTES_MAX: usize = 255;
const POP_SAFETY_MS: i64 = 15 * 60_000;
/// Limit (Mirror definitions): `popSafety`.
const POP_SAFETY_MS_MAX: i64 = 7 * 86_400_000;

/// A mirror copies topics, the offsets of consumer groups and delayed messages from one cluster to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(rename = "MirrorDefinition")]
pub struct Definition {
    pub name: String,
    /// The cluster that the mirror reads.
    pub from: Side,
    /// The cluster that the mirror writes.
    pub to: Side,
    /// The names of the topics, without a namespace. `*` stands for any characters.
    pub topics: Vec<String>,
    /// The names of the consumer groups. The default is all groups.
    #[serde(default = "all")]
    pub groups: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude_topics: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude_groups: Vec<String>,
    /// The names of the rules whose definitions are copied. Only the rules of mirrored buses count.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<String>,
    /// The names of the flows whose definitions are copied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flows: Vec<String>,
    /// The maximum number of mirrors over which a message travels. With 1, only messages born at the source are copied.
    #[serde(default = "one")]
    pub hops: u32,
    /// The first message to copy from the queues that exist when the mirror is created: `earliest`, `latest` or a time.
    #[serde(default)]
    #[schemars(with = "String")]
    pub start: Start,
    /// The limit of bytes a second for the whole mirror, such as `10MiB`. The default is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub bandwidth: Option<Bandwidth>,
    #[serde(default)]
    pub on_gap: OnGap,
    /// How far the offsets of groups that pop from Apache RocketMQ are set back, such as `15m`.
    #[serde(default = "pop_safety")]
    #[schemars(with = "String")]
    pub pop_safety: Period,
    /// Whether delayed messages that still wait are held at the target.
    #[serde(default = "yes")]
    pub delayed: bool,
    /// Whether the schemas of the copied topics and messages are copied with their ids. The default is true.
    #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
    pub schemas: bool,
    /// Whether the topics at the target refuse the sends of applications until a switch.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// The names of the users that are copied with their secrets and permissions. `*` stands for any characters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
}

/// One of the two clusters of a mirror. A side without an address is this cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(rename = "MirrorSide")]
pub struct Side {
    /// The name of the cluster. All mirrors must use the same name for it.
    pub site: String,
    /// The nameservers: `HOST:PORT`, or several addresses separated by `;`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nameserver: Option<String>,
    /// The remoting address of a proxy, in place of `nameserver`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
    /// The connection that has the access key and the secret key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection: Option<String>,
    /// The namespace of the topics and groups on this side.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tls: bool,
    /// The certificates, in PEM format, that the servers must have or be signed by. Without them, the authorities of the system are trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trust: Option<String>,
    /// A host name for which the certificates of the servers may be valid in place of their addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// Whether any server is accepted, without verifying its certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub insecure: bool,
    /// The connection that has the client certificate for mutual TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    /// The consumer group in whose name the mirror reads, for a cluster in which it cannot create `MIRROR_WORKERS`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// The action when the source has deleted messages that were not copied yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "MirrorOnGap")]
pub enum OnGap {
    #[default]
    Stop,
    Skip,
}

/// A field of a definition that breaks a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalid {
    /// The path of the field, such as `from.site` or `topics[2]`.
    pub field: String,
    pub reason: String,
}

impl Definition {
    /// Checks the rules that need no request to a cluster.
    pub fn validate(&self) -> Result<(), Invalid> {
        check_word("name", &self.name, NAME_BYTES_MAX)?;
        self.from.validate("from")?;
        self.to.validate("to")?;
        if self.from.site == self.to.site {
            return invalid("to.site", "must differ from `from.site`");
        }
        if self.from.is_local() && self.to.is_local() {
            return invalid("from", "one of the two sides needs a `nameserver` or a `proxy`");
        }
        if self.from.addresses().any(|one| self.to.addresses().any(|other| one == other)) {
            return invalid(
                "to",
                "has an address of `from`; a mirror needs two different clusters",
            );
        }
        if self.topics.is_empty() {
            return invalid("topics", "must have at least one name or pattern, such as `order*`");
        }
        check_patterns("topics", Kind::Topic, &self.topics)?;
        check_patterns("groups", Kind::Group, &self.groups)?;
        check_patterns("excludeTopics", Kind::Topic, &self.exclude_topics)?;
        check_patterns("excludeGroups", Kind::Group, &self.exclude_groups)?;
        self.check_definitions()?;
        let is_internal = |topic: &String| is_internal_topic(&Kind::Topic.stored(topic));
        if let Some(index) = self.topics.iter().position(is_internal) {
            let reason = "system topics are not copied, and retry and dead-letter topics are copied with their group";
            return invalid(format!("topics[{index}]"), reason);
        }
        self.check_users()?;
        if !(1..=HOPS_MAX).contains(&self.hops) {
            return invalid("hops", format!("must be between 1 and {HOPS_MAX}"));
        }
        if self.pop_safety.ms > POP_SAFETY_MS_MAX {
            return invalid("popSafety", "must not be longer than 7d");
        }
        Ok(())
    }

    fn check_definitions(&self) -> Result<(), Invalid> {
        for (field, patterns) in [("rules", &self.rules), ("flows", &self.flows)] {
            // A dot in these names needs no translation.
            check_patterns(
                field,
                Kind::Topic,
                &Vec::from_iter(patterns.iter().map(|it| it.replace('.', "_"))),
            )?;
            let has_namespace = self.from.namespace.is_some() || self.to.namespace.is_some();
            if !patterns.is_empty() && (has_namespace || !self.to.is_local()) {
                return invalid(
                    field,
                    "needs a mirror that is stored at its target and has no namespace",
                );
            }
        }
        Ok(())
    }

    /// Whether the mirror copies the definitions of any rules or flows.
    pub fn copies_definitions(&self) -> bool {
        !(self.rules.is_empty() && self.flows.is_empty())
    }

    /// Checks that this definition may replace `old`. The stored positions depend on the fields that cannot change.
    pub fn check_change(&self, old: &Self) -> Result<(), Invalid> {
        let changes = [
            ("from.site", self.from.site != old.from.site),
            ("to.site", self.to.site != old.to.site),
            ("from.namespace", self.from.namespace != old.from.namespace),
            ("to.namespace", self.to.namespace != old.to.namespace),
            ("from", self.from.is_local() != old.from.is_local()),
            ("to", self.to.is_local() != old.to.is_local()),
        ];
        let reason =
            "cannot be changed, because the stored positions depend on it; create another mirror";
        changes.iter().find(|it| it.1).map_or(Ok(()), |(field, _)| invalid(*field, reason))
    }

    /// Describes how this mirror, together with the other mirrors of this cluster, would copy a message twice.
    pub fn warnings<'d>(&self, others: impl IntoIterator<Item = &'d Self>) -> Vec<String> {
        let others: Vec<&Self> = others
            .into_iter()
            .filter(|it| it.name != self.name && self.shares_topics(it))
            .collect();
        let mut warnings = Vec::new();
        for other in &others {
            let name = &other.name;
            let site = &self.to.site;
            if let Some((own, theirs)) =
                self.local_site().zip(other.local_site()).filter(|(own, theirs)| own != theirs)
            {
                warnings.push(format!(
                    "This mirror calls this cluster `{own}`, but the mirror `{name}` calls it `{theirs}`. Use one name, \
                     or messages may return to the cluster that they came from."
                ));
            }
            warnings.extend(self.second_name(other));
            if other.to.site != *site || other.to.namespace != self.to.namespace {
                continue;
            }
            let relays = |far: &Self, near: &Self| {
                let feeds =
                    |it: &&Self| it.from.site == near.from.site && it.to.site == far.from.site;
                far.hops > 1 && others.iter().any(feeds)
            };
            if other.from.site == self.from.site && other.from.namespace == self.from.namespace {
                warnings.push(format!(
                    "The mirror `{name}` copies some of the same topics between the same sites. Their messages will \
                     arrive twice."
                ));
            } else if relays(self, other) || relays(other, self) {
                warnings.push(format!(
                    "Some messages will reach `{site}` twice, over this mirror and over the mirror `{name}`. Set \
                     `hops` to 1 in both."
                ));
            }
        }
        warnings
    }

    /// Whether the mirror copies a topic. The name has no namespace. Retry and dead-letter topics never match.
    pub fn has_topic(&self, topic: &str) -> bool {
        !is_internal_topic(topic)
            && Kind::Topic.selects(&self.topics, topic)
            && !Kind::Topic.selects(&self.exclude_topics, topic)
    }

    /// Whether the mirror may copy a topic that `old` has left out.
    pub fn adds_topics_to(&self, old: &Self) -> bool {
        // A pattern that matches the text of another pattern also matches all names of that one.
        let topics = Kind::Topic.all_stored(&self.topics);
        let is_added = |it: &String| !Kind::Topic.selects(&old.topics, it);
        let is_readmitted = |it: &String| {
            !Kind::Topic.selects(&self.exclude_topics, it)
                && topics.iter().any(|own| pattern::overlap(own, it))
        };
        topics.iter().any(is_added)
            || Kind::Topic.all_stored(&old.exclude_topics).iter().any(is_readmitted)
    }

    /// Whether the mirror translates the offsets of a group. The name has no namespace.
    pub fn has_group(&self, group: &str) -> bool {
        let is_reader =
            [&self.from, &self.to].iter().any(|it| it.stored_group().as_deref() == Some(group));
        let is_internal = name::is_system_group(group) || is_of_proxies(group) || is_reader;
        !is_internal
            && Kind::Group.selects(&self.groups, group)
            && !Kind::Group.selects(&self.exclude_groups, group)
    }

    /// The sides that use TLS without verifying the servers, each with the name of its field.
    pub fn unverified_sides(&self) -> impl Iterator<Item = (&'static str, &Side)> {
        let sides = [("from", &self.from), ("to", &self.to)].into_iter();
        sides.filter(|(_, side)| side.insecure)
    }

    /// The feature that the cluster level must allow before this definition is stored.
    pub fn feature(&self) -> Option<Feature> {
        let needs_it = |side: &Side| side.insecure || side.server_name.is_some();
        (needs_it(&self.from) || needs_it(&self.to)).then_some(Feature::MirrorVerification)
    }

    /// Whether the mirror copies a user.
    pub fn has_user(&self, user: &str) -> bool {
        self.users.iter().any(|pattern| protocol::wildcard::matches(pattern, user))
    }

    fn check_users(&self) -> Result<(), Invalid> {
        if self.users.len() > PATTERNS_MAX {
            return invalid(
                "users",
                format!("must not have more than {PATTERNS_MAX} entries; use `*`"),
            );
        }
        let is_invalid = |it: &String| !is_word(&it.replace(['*', '.', '@'], "_"), USER_BYTES_MAX);
        if let Some(index) = self.users.iter().position(is_invalid) {
            let reason = format!(
                "must consist of 1 to {USER_BYTES_MAX} letters, digits, `_`, `-`, `.`, `@` and `*`, which stands for any characters"
            );
            return invalid(format!("users[{index}]"), reason);
        }
        // Otherwise an administrator could send the secrets of this cluster, which no request shows, to any server.
        if self.from.is_local() && !self.users.is_empty() {
            let reason = "this cluster does not give the secrets of its users away; create the mirror at the target, with \
                          the cluster credentials of the source in `from.connection`";
            return invalid("users", reason);
        }
        Ok(())
    }

    /// The names of the connections that the mirror uses.
    pub fn connections(&self) -> impl Iterator<Item = &str> {
        [&self.from, &self.to]
            .into_iter()
            .flat_map(|side| [&side.connection, &side.certificate])
            .filter_map(Option::as_deref)
    }

    /// The side that stands for this cluster as the store of the mirror's state. It has no namespace.
    pub fn home_side(&self) -> Side {
        Side { site: self.local_site().unwrap_or("home").to_owned(), ..Side::default() }
    }

    /// Returns a warning if the other mirror has another name for an address of this one.
    fn second_name(&self, other: &Self) -> Option<String> {
        let sides = [&self.from, &self.to].into_iter();
        let mut pairs = sides.flat_map(|own| [(own, &other.from), (own, &other.to)]);
        pairs.find_map(|(own, theirs)| {
            let address = own.addresses().find(|it| theirs.addresses().any(|other| other == *it))?;
            (own.site != theirs.site && own.namespace == theirs.namespace).then(|| {
                format!(
                    "This mirror calls the cluster at {address} `{}`, but the mirror `{}` calls it `{}`. Their \
                     messages may arrive twice. Use one name, and copy each topic with one mirror.",
                    own.site, other.name, theirs.site
                )
            })
        })
    }

    fn local_site(&self) -> Option<&str> {
        [&self.from, &self.to].into_iter().find(|it| it.is_local()).map(|it| it.site.as_str())
    }

    fn shares_topics(&self, other: &Self) -> bool {
        let mut theirs = Kind::Topic.all_stored(&other.topics);
        theirs.retain(|topic| !Kind::Topic.selects(&self.exclude_topics, topic));
        Kind::Topic.all_stored(&self.topics).iter().any(|own| {
            if pattern::is_literal(own) {
                return other.has_topic(own) && self.has_topic(own);
            }
            theirs.iter().any(|it| pattern::overlap(own, it))
                && !Kind::Topic.selects(&other.exclude_topics, own)
        })
    }
}

impl Side {
    /// Whether this side is the cluster that stores the mirror.
    pub fn is_local(&self) -> bool {
        self.nameserver.is_none() && self.proxy.is_none()
    }

    /// The stored name of [`Self::group`].
    pub fn stored_group(&self) -> Option<std::borrow::Cow<'_, str>> {
        self.group.as_deref().map(|group| Kind::Group.stored(group))
    }

    /// The addresses of the nameservers or proxies.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        let list = self.nameserver.as_deref().or(self.proxy.as_deref()).unwrap_or_default();
        list.split(';').map(str::trim).filter(|address| !address.is_empty())
    }

    fn validate(&self, side: &str) -> Result<(), Invalid> {
        let field = |name: &str| format!("{side}.{name}");
        check_word(&field("site"), &self.site, SITE_BYTES_MAX)?;
        if let Some(namespace) = &self.namespace {
            check_word(&field("namespace"), namespace, NAME_BYTES_MAX)?;
        }
        if let Some(group) = &self.group {
            Name::group(group)
                .map(drop)
                .or_else(|error| invalid(field("group"), error.to_string()))?;
        }
        for (key, name) in [("connection", &self.connection), ("certificate", &self.certificate)] {
            // Unlike the other names, that of a connection may contain dots.
            if name.as_ref().is_some_and(|it| !is_word(&it.replace('.', "_"), NAME_BYTES_MAX)) {
                let reason = format!(
                    "must be the name of a connection: 1 to {NAME_BYTES_MAX} letters, digits, `.`, `_` and `-`"
                );
                return invalid(field(key), reason);
            }
        }
        let verifies = self.trust.is_some() || self.server_name.is_some();
        if !self.tls && (verifies || self.insecure || self.certificate.is_some()) {
            let reason =
                "must be true if `trust`, `serverName`, `insecure` or `certificate` is set";
            return invalid(field("tls"), reason);
        }
        if self.insecure && verifies {
            return invalid(field("insecure"), "cannot be combined with `trust` or `serverName`");
        }
        let is_host = |name: &String| is_word(&name.replace('.', "_"), HOST_BYTES_MAX);
        if self.server_name.as_ref().is_some_and(|name| !is_host(name)) {
            let reason =
                format!("must be a host name without a port, of at most {HOST_BYTES_MAX} bytes");
            return invalid(field("serverName"), reason);
        }
        let is_pem =
            |text: &String| text.len() <= TRUST_BYTES_MAX && text.contains("BEGIN CERTIFICATE");
        if self.trust.as_ref().is_some_and(|text| !is_pem(text) || text.contains("PRIVATE KEY")) {
            let reason = format!(
                "must contain certificates in PEM format and no key, in at most {TRUST_BYTES_MAX} bytes"
            );
            return invalid(field("trust"), reason);
        }
        if self.is_local() {
            let reason = "is used only for another cluster; set `nameserver` or `proxy` too";
            return match (&self.connection, self.tls) {
                (Some(_), _) => invalid(field("connection"), reason),
                (None, true) => invalid(field("tls"), reason),
                (None, false) => Ok(()),
            };
        }
        if self.nameserver.is_some() && self.proxy.is_some() {
            return invalid(
                field("proxy"),
                "a side can have `nameserver` or `proxy`, but not both",
            );
        }
        if self.nameserver.iter().chain(&self.proxy).any(|it| it.len() > ADDRESS_LIST_BYTES_MAX)
            || !(1..=ADDRESSES_MAX).contains(&self.addresses().count())
            || !self.addresses().all(is_address)
        {
            return invalid(
                field(if self.proxy.is_some() { "proxy" } else { "nameserver" }),
                format!(
                    "must be `HOST:PORT`, or up to {ADDRESSES_MAX} addresses separated by `;`, in at most {ADDRESS_LIST_BYTES_MAX} bytes"
                ),
            );
        }
        Ok(())
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.reason)
    }
}

impl std::error::Error for Invalid {}

fn invalid(field: impl Into<String>, reason: impl Into<String>) -> Result<(), Invalid> {
    Err(Invalid { field: field.into(), reason: reason.into() })
}

fn is_internal_topic(topic: &str) -> bool {
    let prefixes = [name::RETRY_PREFIX, name::DEAD_LETTER_PREFIX, "%LMQ%"];
    name::is_system_topic(topic)
        || is_of_proxies(topic)
        || prefixes.iter().any(|prefix| topic.starts_with(prefix))
}

fn is_address(address: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-:[]".contains(&byte);
    address.rsplit_once(':').is_some_and(|(host, port)| {
        (1..=HOST_BYTES_MAX).contains(&host.len())
            && host.bytes().all(is_allowed)
            && port.parse::<u16>().is_ok_and(|port| port > 0)
    })
}

fn is_word(word: &str, bytes_max: usize) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    (1..=bytes_max).contains(&word.len()) && word.bytes().all(is_allowed)
}

fn check_word(field: &str, word: &str, bytes_max: usize) -> Result<(), Invalid> {
    if is_word(word, bytes_max) {
        return Ok(());
    }
    invalid(field, format!("must consist of 1 to {bytes_max} letters, digits, `_` and `-`"))
}

fn check_patterns(field: &str, kind: Kind, patterns: &[String]) -> Result<(), Invalid> {
    if patterns.len() > PATTERNS_MAX {
        return invalid(field, format!("must not have more than {PATTERNS_MAX} entries; use `*`"));
    }
    patterns.iter().position(|pattern| !kind.is_valid(pattern)).map_or(Ok(()), |index| {
        let reason = format!(
            "must consist of 1 to {} letters, digits, `.`, `%`, `|`, `_`, `-` and `*`, which stands for any characters; \
             regular expressions are not supported",
            name::TOPIC_BYTES_MAX
        );
        invalid(format!("{field}[{index}]"), reason)
    })
}

fn all() -> Vec<String> {
    vec!["*".to_owned()]
}

fn one() -> u32 {
    1
}

fn yes() -> bool {
    true
}

fn pop_safety() -> Period {
    Period { ms: POP_SAFETY_MS }
}
