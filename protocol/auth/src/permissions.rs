//! Policies in the form in which they decide: parsed once, with their names translated to stored names.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use protocol::kafka;
use protocol::name::{EVENT_BRIDGE_GROUP, EVENT_RULES_TOPIC};

use crate::kafka::{applies, is_internal, needed as needed_operations};
use crate::need::{Action, Kind, Named, Operation};
use crate::network;
use crate::policy::{Decision, Entry, Pattern, Policy, PolicyType, target};
use crate::principal::Principal;
use crate::spelling::{Spellings, stored_name};

/// The entries of one user's or one role's policies.
pub(crate) type CompiledEntries = Arc<[CompiledEntry]>;

/// All entries that decide for one user: its own, and those of its roles.
#[derive(Debug, Clone, Default)]
pub struct Permissions(pub(crate) Vec<CompiledEntries>);

/// A policy entry with its parsed parts.
#[derive(Debug)]
pub struct CompiledEntry {
    /// The entry as its author wrote it.
    pub entry: Entry,
    pub policy_type: PolicyType,
    /// `None` for the resource `*`.
    pub(crate) kind: Option<Kind>,
    pub(crate) breadth: Breadth,
    pub(crate) spellings: Spellings,
    actions: Vec<Action>,
    networks: Vec<IpNet>,
}

/// How many names an entry covers. The narrowest entry comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Breadth {
    Name,
    Prefix(Reverse<usize>),
    All,
}

/// The entries of an earlier tier decide, however specific the others are. As in Kafka, any denial
/// wins over an ACL that allows, and an ACL that denies wins over any permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tier {
    KafkaDenial,
    Custom,
    KafkaPermission,
    Default,
}

/// The reason why a request is denied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("User:{user} has no permission to access {resource} from {source_ip}, {why} {}", needed(.actions))]
pub struct Denied {
    user: String,
    resource: String,
    source_ip: IpAddr,
    why: &'static str,
    /// One of these would have been enough.
    actions: Vec<Action>,
}

impl Denied {
    /// The refusal of a request whose reply cannot be limited to the names of a team.
    pub fn of_team(user: &str, cluster: &str, source_ip: IpAddr) -> Self {
        Self {
            user: user.to_owned(),
            resource: Named { kind: Kind::Cluster, name: cluster }.to_string(),
            source_ip,
            why: "the reply could have the names of other teams.",
            actions: vec![Action::Get, Action::List],
        }
    }

    /// The same refusal for a Kafka client, which knows the resource by its Kafka name.
    pub fn with_kafka_name(self) -> Self {
        Self { resource: kafka::kafka_name(&self.resource), ..self }
    }
}

/// This follows RocketMQ's sentence, which names no action, so that tools still recognize that sentence.
fn needed(actions: &[Action]) -> String {
    let names = Vec::from_iter(actions.iter().map(|action| action.name()));
    format!("The request needs the action {}.", names.join(" or "))
}

impl Permissions {
    pub fn new(policies: &[Policy]) -> Self {
        Self(vec![compile(policies)])
    }

    /// Whether a user with these permissions may do one of the actions.
    pub fn authorize(
        &self,
        principal: &Principal,
        named: Named<'_>,
        any: &[Action],
        source: IpAddr,
    ) -> Result<(), Denied> {
        authorize(&self.entries(), principal, named, any, source)
    }

    /// The decision of the most specific entry. Where two are equally specific, a denial counts.
    pub fn decide(&self, named: Named<'_>, any: &[Action], source: IpAddr) -> Option<Decision> {
        decide(&self.entries(), named, any, source).map(|compiled| compiled.entry.decision)
    }

    /// Whether a request reads the dead letters of a group only with `Get` on that group. A message then also needs the
    /// permission for the topic that it came from, which [`crate::CopyCheck`] checks.
    pub(crate) fn reads_through_group(&self, topic: &str, any: &[Action], source: IpAddr) -> bool {
        let Some(name) = topic.strip_prefix(protocol::name::DEAD_LETTER_PREFIX) else {
            return false;
        };
        let allows = |any: &[Action]| {
            self.decide(Named { kind: Kind::Group, name }, any, source) == Some(Decision::Allow)
        };

        (any.contains(&Action::Sub) || any.contains(&Action::Get))
            && self.decide(Named { kind: Kind::Topic, name: topic }, any, source).is_none()
            && allows(&[Action::Get])
            && (Action::View.covers(any) || allows(&[Action::Sub, Action::Get]))
    }

    /// The most specific entry that matches one of the actions.
    pub fn deciding_entry(
        &self,
        named: Named<'_>,
        any: &[Action],
        source: IpAddr,
    ) -> Option<&CompiledEntry> {
        deciding_entry(&self.entries(), named, any, needed_operations(named.kind, any), source)
    }

    /// The entries that apply to a client's address, in the order in which they decide.
    pub fn in_order(&self, source: IpAddr) -> Vec<&CompiledEntry> {
        let mut entries = Vec::from_iter(self.entries().filter(|entry| entry.applies_from(source)));
        entries.sort_by_key(|entry| entry.precedence());
        entries
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &CompiledEntry> + Clone {
        self.0.iter().flat_map(|entries| entries.iter())
    }
}

impl CompiledEntry {
    fn new(policy_type: PolicyType, entry: &Entry) -> Option<Self> {
        let (kind, pattern) = target(&entry.resource)?;
        let breadth = match pattern {
            Pattern::Exact(_) => Breadth::Name,
            Pattern::Prefix(length, _) => Breadth::Prefix(length),
            Pattern::Any => Breadth::All,
        };
        let spellings = match kind {
            Some(kind) => Spellings::new(kind, entry.name(), entry.reach()),
            None => Spellings::literal("*"),
        };

        Some(Self {
            entry: entry.clone(),
            policy_type,
            kind,
            breadth,
            spellings,
            actions: entry.actions.iter().filter_map(|name| Action::named(name)).collect(),
            networks: entry.source_ips.iter().filter_map(|text| network::parse(text)).collect(),
        })
    }

    pub fn actions(&self) -> &[Action] {
        &self.actions
    }

    /// The resource as it was written, followed by its other spellings.
    pub fn resources(&self) -> Vec<String> {
        let Some(kind) = self.kind else { return vec!["*".to_owned()] };
        let written = self.entry.name();

        let others = self.spellings.patterns.iter().filter(|pattern| *pattern != written);
        let names = [written].into_iter().chain(others.map(String::as_str));
        names.map(|name| Named { kind, name }.to_string()).collect()
    }

    /// The name for a refusal. It is the entry's own if that is one name with dots.
    pub(crate) fn shown_name<'a>(&'a self, stored: &'a str) -> &'a str {
        let written = self.entry.name();
        if self.breadth == Breadth::Name && written.contains('.') { written } else { stored }
    }

    /// Whether the actions are operations of Kafka's ACLs.
    pub fn is_of_kafka(&self) -> bool {
        self.actions.first().is_some_and(|action| action.is_of_kafka())
    }

    fn precedence(&self) -> (Tier, bool, Breadth, bool) {
        let allows = self.entry.decision == Decision::Allow;
        let tier = match self.policy_type {
            PolicyType::Default => Tier::Default,
            PolicyType::Custom if !self.is_of_kafka() => Tier::Custom,
            PolicyType::Custom if allows => Tier::KafkaPermission,
            PolicyType::Custom => Tier::KafkaDenial,
        };
        (tier, self.kind.is_none(), self.breadth, allows)
    }

    /// Whether this entry allows a topic only through a wildcard that is shorter than the event bridge's prefix.
    fn is_broad_permission(&self) -> bool {
        self.entry.decision == Decision::Allow && !self.entry.name().starts_with(EVENT_BRIDGE_GROUP)
    }

    fn applies_from(&self, source: IpAddr) -> bool {
        self.entry.source_ips.is_empty()
            || self.networks.iter().any(|net| network::contains(net, source))
    }
}

pub(crate) fn compile(policies: &[Policy]) -> CompiledEntries {
    let compiled = policies.iter().flat_map(|policy| {
        policy.entries.iter().filter_map(|entry| CompiledEntry::new(policy.policy_type, entry))
    });
    compiled.collect()
}

pub(crate) fn authorize<'e>(
    entries: &(impl Iterator<Item = &'e CompiledEntry> + Clone),
    principal: &Principal,
    named: Named<'_>,
    any: &[Action],
    source: IpAddr,
) -> Result<(), Denied> {
    if principal.is_super() {
        return Ok(());
    }

    let deciding = decide(entries, named, any, source);
    let why = match deciding.map(|compiled| compiled.entry.decision) {
        Some(Decision::Allow) if reaches_staged(named, any) => {
            "only a super user can access the state of Kafka transactions."
        }
        Some(Decision::Allow) => return Ok(()),
        Some(Decision::Deny) => "the decision is deny.",
        None if reaches_definitions(named, any) => {
            "no matched policies; Topic:* does not cover the stored definitions."
        }
        None => "no matched policies.",
    };

    let name = deciding.map_or(named.name, |compiled| compiled.shown_name(named.name));
    Err(Denied {
        user: principal.name().to_owned(),
        resource: Named { kind: named.kind, name }.to_string(),
        source_ip: source,
        why,
        actions: any.to_vec(),
    })
}

/// Whether a permission would read the staged batches of Kafka transactions, or forge them or their state.
fn reaches_staged(Named { kind, name }: Named<'_>, any: &[Action]) -> bool {
    use kafka::{COORDINATOR_TOPIC, PRODUCERS_PREFIX, STAGED_PREFIX};
    let reaches = if name.starts_with(STAGED_PREFIX) || name.starts_with(PRODUCERS_PREFIX) {
        any.iter().any(|it| matches!(it, Action::Pub | Action::Sub | Action::Get))
    } else {
        name == COORDINATOR_TOPIC && any == [Action::Pub]
    };
    reaches && kind == Kind::Topic
}

/// Whether a permission would read or write the records of rules, flows and connections. The request for a route
/// accepts either action, and returns no record.
fn reaches_definitions(Named { kind, name }: Named<'_>, any: &[Action]) -> bool {
    name == EVENT_RULES_TOPIC
        && kind == Kind::Topic
        && any.contains(&Action::Sub) != any.contains(&Action::Pub)
}

fn decide<'e>(
    entries: &(impl Iterator<Item = &'e CompiledEntry> + Clone),
    named: Named<'_>,
    any: &[Action],
    source: IpAddr,
) -> Option<&'e CompiledEntry> {
    // Producers and consumers ask for a route alike: a denial of one role must not stop the other.
    let roles = [Action::Pub, Action::Sub];
    let operations = needed_operations(named.kind, any);
    if roles.iter().all(|role| any.contains(role)) {
        let mut of_roles = roles
            .iter()
            .filter_map(|role| deciding_entry(entries, named, &[*role], operations, source));
        let allowing = of_roles.find(|compiled| compiled.entry.decision == Decision::Allow);
        if allowing.is_some() {
            return allowing;
        }
    }
    deciding_entry(entries, named, any, operations, source)
}

/// `operations` are what the request needs from the entries with Kafka's operations.
fn deciding_entry<'e>(
    entries: &(impl Iterator<Item = &'e CompiledEntry> + Clone),
    Named { kind, name }: Named<'_>,
    any: &[Action],
    operations: &[Action],
    source: IpAddr,
) -> Option<&'e CompiledEntry> {
    // The name of a message's topic has no dot. A name that a route has not yet translated must not pass a denial.
    let stored = if name.contains('.') { stored_name(kind, name) } else { Cow::Borrowed(name) };

    let creator = match (kind, operations) {
        (Kind::Topic, [Action::Kafka(Operation::Create)]) if !is_internal(kind, &stored) => {
            creator_of_topics(entries, source)
        }
        _ => None,
    };
    let has_action = |compiled: &CompiledEntry| {
        if !compiled.is_of_kafka() {
            return compiled.actions.iter().any(|action| action.covers(any));
        }
        let decision = compiled.entry.decision;
        creator.is_none()
            && applies(decision, &compiled.actions, operations)
            && (decision == Decision::Deny || !is_internal(kind, &stored))
    };

    let is_closed = reaches_definitions(Named { kind, name }, any);
    let matching = entries.clone().filter(|compiled| {
        if is_closed && compiled.is_broad_permission() {
            return false;
        }
        compiled.kind.is_none_or(|own| own == kind)
            && compiled.spellings.matches(&stored)
            && has_action(compiled)
            && compiled.applies_from(source)
    });
    matching.chain(creator).min_by_key(|compiled| compiled.precedence())
}

/// The ACL that allows `Create` on the cluster. Kafka then does not read the ACLs of a new topic.
fn creator_of_topics<'e>(
    entries: &(impl Iterator<Item = &'e CompiledEntry> + Clone),
    source: IpAddr,
) -> Option<&'e CompiledEntry> {
    let matching = entries.clone().filter(|compiled| {
        compiled.is_of_kafka()
            && compiled.kind == Some(Kind::Cluster)
            && compiled.breadth == Breadth::All
            && applies(
                compiled.entry.decision,
                &compiled.actions,
                &[Action::Kafka(Operation::Create)],
            )
            && compiled.applies_from(source)
    });
    let deciding = matching.min_by_key(|compiled| compiled.precedence());
    deciding.filter(|compiled| compiled.entry.decision == Decision::Allow)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copies::Denials;
    use crate::policy::Decision::{Allow, Deny};

    const SOURCE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn entry(resource: &str, actions: &str, sources: &str, decision: Decision) -> Entry {
        let list = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        let resource = resource.to_owned();
        Entry { resource, actions: list(actions), source_ips: list(sources), decision }
    }

    fn permissions(entries: Vec<Entry>) -> Permissions {
        Permissions::new(&[Policy { policy_type: PolicyType::Custom, entries }])
    }

    fn topics(allowed: &str, denied: &str) -> Permissions {
        let of = |name, decision| entry(&format!("Topic:{name}"), "All", "", decision);
        permissions(vec![of(allowed, Allow), of(denied, Deny)])
    }

    #[test]
    fn the_most_exact_entry_counts() {
        let permissions = permissions(vec![
            entry("Topic:*", "Sub", "", Allow),
            entry("Topic:pay*", "pub", "", Deny),
            entry("Topic:pay-out*", "All", "10.0.0.0/8", Allow),
            entry("Topic:pay-out-1", "Pub", "", Deny),
            entry("*", "Get", "", Allow),
        ]);
        let decide = |kind, name, action, source: &str| {
            permissions.decide(Named { kind, name }, &[action], source.parse().unwrap())
        };
        for (name, action, source, wanted) in [
            ("orders", Action::Sub, "1.1.1.1", Some(Allow)),
            ("orders", Action::Pub, "1.1.1.1", None),
            ("pay", Action::Pub, "10.1.1.1", Some(Deny)),
            ("pay-out-2", Action::Pub, "10.1.1.1", Some(Allow)),
            ("pay-out-2", Action::Pub, "11.1.1.1", Some(Deny)),
            ("pay-out-1", Action::Pub, "10.1.1.1", Some(Deny)),
            ("pay-out-1", Action::Get, "::ffff:10.1.1.1", Some(Allow)),
        ] {
            assert_eq!(
                decide(Kind::Topic, name, action, source),
                wanted,
                "{name} {action:?} {source}"
            );
        }
        assert_eq!(decide(Kind::Cluster, "c", Action::Get, "1.1.1.1"), Some(Allow));
        assert_eq!(decide(Kind::Group, "pay", Action::Sub, "1.1.1.1"), None);
    }

    #[test]
    fn only_an_entry_that_names_the_event_bridge_opens_the_definitions() {
        let named = Named { kind: Kind::Topic, name: EVENT_RULES_TOPIC };
        for (resource, wanted) in [
            ("*", None),
            ("Topic:*", None),
            ("Topic:E*", None),
            ("Topic:EVENTBRIDGE*", Some(Allow)),
            ("Topic:EVENTBRIDGE_RULES", Some(Allow)),
        ] {
            let permissions = permissions(vec![entry(resource, "All", "", Allow)]);
            for any in [&[Action::Sub][..], &[Action::Sub, Action::Get], &[Action::Pub]] {
                assert_eq!(permissions.decide(named, any, SOURCE), wanted, "{resource} {any:?}");
            }
            assert_eq!(permissions.decide(named, &[Action::Get], SOURCE), Some(Allow));
        }
    }

    #[test]
    fn who_is_denied_one_role_gets_the_route_for_the_other() {
        for (denied, wanted) in [("Pub", Allow), ("Sub", Allow), ("Pub Sub", Deny), ("All", Deny)] {
            let entries =
                vec![entry("Topic:*", "All", "", Allow), entry("Topic:a", denied, "", Deny)];
            let named = Named { kind: Kind::Topic, name: "a" };
            let any = [Action::Pub, Action::Sub, Action::Get];
            assert_eq!(permissions(entries).decide(named, &any, SOURCE), Some(wanted), "{denied}");
        }
    }

    #[test]
    fn the_spelling_of_an_entry_does_not_change_its_precedence() {
        for (allowed, denied, wanted) in [
            ("*", "hr.salaries", Deny),
            ("*", "hr%salaries", Deny),
            ("*", "hr|salaries", Deny),
            ("hr%salaries", "hr.salaries", Deny),
            ("hr.salaries", "hr%salaries", Deny),
            ("hr%*", "hr.*", Deny),
            ("hr.*", "hr|sal*", Deny),
            ("hr.sal*", "hr%*", Allow),
            ("hr.salaries", "hr.*", Allow),
        ] {
            for name in ["hr%salaries", "hr|salaries", "hr.salaries"] {
                let named = Named { kind: Kind::Topic, name };
                let decision = topics(allowed, denied).decide(named, &[Action::Sub], SOURCE);
                assert_eq!(decision, Some(wanted), "{allowed} and {denied} on {name}");
            }
        }
    }

    #[test]
    fn a_denial_with_dots_covers_the_copies_of_its_topic() {
        let holder = Named { kind: Kind::Topic, name: "%DLQ%billing" };
        for (denied, original, shown) in [
            ("hr.salaries", "hr%salaries", Some("hr.salaries")),
            ("hr.salaries", "hr|salaries", Some("hr.salaries")),
            ("hr.*", "hr%salaries", Some("hr%salaries")),
            ("hr.salaries", "hr%holidays", None),
        ] {
            let permissions = &topics("*", denied);
            let any = &[Action::Sub];
            let denials = Denials { permissions, source: SOURCE, lineage: None, holder, any };
            let properties = format!("RETRY_TOPIC\u{1}{original}\u{2}");

            assert_eq!(denials.of_message(holder.name, properties.as_bytes()).as_deref(), shown);
            assert_eq!(denials.of_unknown_source().as_deref(), Some(denied));
        }
    }
}
