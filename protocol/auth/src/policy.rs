//! The access policy of a user as it is written and stored: entries by resource.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::need::{Action, Kind, Named};
use crate::network;
use crate::spelling::{self, Reach, stored_name};

/// The policies of one subject, as tools send and show them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Acl {
    pub subject: String,
    pub policies: Vec<Policy>,
}

/// The body of a request that replaces the entries of some resources.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AclUpdate {
    pub subject: String,
    pub policies: Vec<Policy>,
    /// The sender has read the present entries, and means to remove the denials that it leaves out.
    pub removes_denials: bool,
}

impl AclUpdate {
    pub fn new(Acl { subject, policies }: Acl, removes_denials: bool) -> Self {
        Self { subject, policies, removes_denials }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Policy {
    pub policy_type: PolicyType,
    pub entries: Vec<Entry>,
}

/// What a user was given, or what counts where nothing of that matches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PolicyType {
    #[default]
    Custom,
    Default,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Entry {
    /// `Topic:orders`, `Group:pay*`, `Cluster:*`, or `*`.
    pub resource: String,
    pub actions: Vec<String>,
    /// Addresses and networks it counts for; all without any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_ips: Vec<String>,
    pub decision: Decision,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    #[serde(alias = "ALLOW", alias = "allow")]
    Allow,
    #[default]
    #[serde(alias = "DENY", alias = "deny")]
    Deny,
}

/// Which names an entry is about. The order is how exact they are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pattern<'a> {
    Exact(&'a str),
    /// Longer prefixes come first.
    Prefix(Reverse<usize>, &'a str),
    Any,
}

/// A policy that cannot be meant so.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WrongPolicy {
    #[error(
        "invalid resource `{0}`; expected Topic:NAME, Group:NAME or Cluster:NAME, or for events Bus:NAME, \
         Rule:BUS/NAME, Connection:NAME or Destination:NAME, or for flows Flow:NAME or Function:NAME, or \
         Mirror:NAME or TransactionalId:NAME. A name that ends in * matches a prefix"
    )]
    Resource(String),
    #[error(
        "unknown action `{0}`; expected All, Pub, Sub, Create, Update, Delete, Get, List or View"
    )]
    Action(String),
    #[error(
        "the entry for `{0}` has both Kafka's operations and other actions, which differ in their \
         precedence; use one entry for each kind"
    )]
    Mixed(String),
    #[error("invalid source `{0}`; expected an IP address or a network such as 10.0.0.0/8")]
    Source(String),
    #[error("the policy has no entries; specify a resource and actions")]
    Empty,
    #[error(
        "`{0}` has a denial of these actions, which takes precedence; remove it first with `ferromq user revoke` or \
         `mqadmin deleteAcl`"
    )]
    Denied(String),
}

/// The kind of a resource, or all kinds, and the names.
pub(crate) fn target(resource: &str) -> Option<(Option<Kind>, Pattern<'_>)> {
    let text = resource.trim();
    if text == "*" {
        return Some((None, Pattern::Any));
    }
    let (kind, name) = text.split_once(':')?;
    let kind = match kind.to_ascii_lowercase().as_str() {
        "cluster" => Kind::Cluster,
        "topic" => Kind::Topic,
        "group" => Kind::Group,
        "bus" => Kind::Bus,
        "rule" => Kind::Rule,
        "connection" => Kind::Connection,
        "destination" => Kind::Destination,
        "flow" => Kind::Flow,
        "function" => Kind::Function,
        "mirror" => Kind::Mirror,
        "transactionalid" => Kind::TransactionalId,
        _ => return None,
    };
    let pattern = match name.strip_suffix('*') {
        Some("") => Pattern::Any,
        Some(prefix) => Pattern::Prefix(Reverse(prefix.len()), prefix),
        None if name.is_empty() => return None,
        None => Pattern::Exact(name),
    };
    Some((Some(kind), pattern))
}

/// Parses the name of a single resource, such as `Topic:orders`. A pattern gives `None`.
pub fn single_resource(resource: &str) -> Option<Named<'_>> {
    match target(resource)? {
        (Some(kind), Pattern::Exact(name)) => Some(Named { kind, name }),
        _ => None,
    }
}

/// Whether two texts mean one resource, as `Topic:a.b` and `topic:a%b` do.
pub fn same_resource(one: &str, other: &str) -> bool {
    match (target(one), target(other)) {
        _ if one == other => true,
        (Some((None, _)), Some((None, _))) => true,
        (Some((Some(kind), _)), Some((Some(other_kind), _))) if kind == other_kind => {
            stored_name(kind, name_in(one)) == stored_name(kind, name_in(other))
        }
        _ => false,
    }
}

/// The name or the pattern in a resource.
fn name_in(resource: &str) -> &str {
    let text = resource.trim();
    text.split_once(':').map_or(text, |(_, name)| name)
}

impl Entry {
    /// The reason why no name can match the resource. A denial of `Topic:*-secret` only looks as if it held.
    pub fn why_unmatched(&self) -> Option<&'static str> {
        match target(&self.resource) {
            Some((kind, _)) => spelling::why_unmatched(kind?, self.name(), self.reach()),
            None => Some("it does not have the form KIND:NAME"),
        }
    }

    /// The kind of the resource, or `None` for all kinds, and its names.
    pub fn target(&self) -> Option<(Option<Kind>, Pattern<'_>)> {
        target(&self.resource)
    }

    /// Whether the actions are operations of Kafka's ACLs.
    pub fn is_of_kafka(&self) -> bool {
        self.actions.iter().any(|name| Action::named(name).is_some_and(Action::is_of_kafka))
    }

    /// Whether this denial leaves a permission for the same resource without any effect.
    fn cancels(&self, permission: &Self) -> bool {
        let has = |action: &str| self.actions.iter().any(|it| it == action);
        permission.decision == Decision::Allow
            && same_resource(&self.resource, &permission.resource)
            && (self.source_ips.is_empty() || self.source_ips == permission.source_ips)
            && permission.actions.iter().all(|action| has(action) || has(Action::All.name()))
    }

    pub(crate) fn name(&self) -> &str {
        name_in(&self.resource)
    }

    pub(crate) fn reach(&self) -> Reach {
        match self.decision {
            Decision::Allow => Reach::Certain,
            Decision::Deny => Reach::Possible,
        }
    }

    pub fn check(&self) -> Result<(), WrongPolicy> {
        target(&self.resource).ok_or_else(|| WrongPolicy::Resource(self.resource.clone()))?;
        if self.actions.is_empty() {
            return Err(WrongPolicy::Empty);
        }
        if let Some(action) = self.actions.iter().find(|name| Action::named(name).is_none()) {
            return Err(WrongPolicy::Action(action.clone()));
        }
        let mut actions = self.actions.iter().filter_map(|name| Action::named(name));
        if self.is_of_kafka() && !actions.all(Action::is_of_kafka) {
            return Err(WrongPolicy::Mixed(self.resource.clone()));
        }
        match self.source_ips.iter().find(|text| network::parse(text).is_none()) {
            Some(source) => Err(WrongPolicy::Source(source.clone())),
            None => Ok(()),
        }
    }
}

impl Policy {
    fn names(&self, resource: &str) -> bool {
        self.entries.iter().any(|entry| same_resource(&entry.resource, resource))
    }
}

impl Acl {
    /// The same with every action under its own name, however it was typed.
    pub fn tidied(mut self) -> Self {
        let entries = self.policies.iter_mut().flat_map(|policy| &mut policy.entries);
        for name in entries.flat_map(|entry| &mut entry.actions) {
            if let Some(action) = Action::named(name) {
                action.name().clone_into(name);
            }
        }
        self
    }

    pub fn check(&self) -> Result<(), WrongPolicy> {
        let mut entries = self.policies.iter().flat_map(|policy| &policy.entries).peekable();
        entries.peek().ok_or(WrongPolicy::Empty)?;
        entries.try_for_each(Entry::check)
    }

    /// Adds the denials of `known` that a [`Self::merge`] of these entries would remove.
    pub fn keep_denials_of(&mut self, known: &Self) -> Result<(), WrongPolicy> {
        for policy in &mut self.policies {
            let kind = policy.policy_type;
            let same_kind = known.policies.iter().filter(|it| it.policy_type == kind);
            for old in same_kind.flat_map(|it| &it.entries) {
                let is_removed = policy.names(&old.resource) && !policy.entries.contains(old);
                if old.decision == Decision::Allow || !is_removed {
                    continue;
                }
                if policy.entries.iter().any(|entry| old.cancels(entry)) {
                    return Err(WrongPolicy::Denied(old.resource.clone()));
                }
                policy.entries.push(old.clone());
            }
        }
        Ok(())
    }

    /// Takes over entries; earlier ones for the same resource are replaced.
    pub fn merge(&mut self, new: &Self) {
        for policy in &new.policies {
            let known = self.policies.iter_mut().find(|it| it.policy_type == policy.policy_type);
            let Some(known) = known else {
                self.policies.push(policy.clone());
                continue;
            };
            known.entries.retain(|old| !policy.names(&old.resource));
            for entry in &policy.entries {
                if !known.entries.contains(entry) {
                    known.entries.push(entry.clone());
                }
            }
        }
    }

    /// Takes away the entries of a resource. `mqadmin` cannot name a kind of policy: then it is the first that has any.
    pub fn remove(&mut self, kind: Option<PolicyType>, resource: &str) {
        let is_custom = |it: &Policy| it.policy_type == PolicyType::Custom && it.names(resource);
        let kind = match kind {
            Some(kind) => kind,
            None if self.policies.iter().any(is_custom) => PolicyType::Custom,
            None => PolicyType::Default,
        };
        for policy in self.policies.iter_mut().filter(|policy| policy.policy_type == kind) {
            policy.entries.retain(|entry| !same_resource(&entry.resource, resource));
        }
        self.policies.retain(|policy| !policy.entries.is_empty());
    }

    /// Adds entries to the custom policy. Unlike [`Self::merge`], it replaces none.
    pub fn extend(&mut self, entries: Vec<Entry>) {
        match self.policies.iter_mut().find(|it| it.policy_type == PolicyType::Custom) {
            Some(custom) => custom.entries.extend(entries),
            None => self.policies.push(Policy { policy_type: PolicyType::Custom, entries }),
        }
    }
}

impl Pattern<'_> {
    pub fn matches(&self, name: &str) -> bool {
        match self {
            Self::Exact(exact) => *exact == name,
            Self::Prefix(_, prefix) => name.starts_with(prefix),
            Self::Any => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(resource: &str, actions: &str, sources: &str, decision: Decision) -> Entry {
        let list = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        let actions = list(actions);
        let source_ips = list(sources);
        Entry { resource: resource.to_owned(), actions, source_ips, decision }
    }

    #[test]
    fn a_kafka_name_and_its_stored_name_are_one_resource() {
        let hashed = format!("Group:{}", protocol::kafka::stored_group("my group"));
        for (one, other, expected) in [
            ("Topic:hr.salaries", "topic:hr%salaries", true),
            ("Topic:hr.*", "Topic:hr%*", true),
            ("Topic:.DLQ.a.b", "Topic:%DLQ%a%b", true),
            ("Group:a.*", "Group:a%*", true),
            ("Group:my group", &hashed, true),
            (" *", "*", true),
            ("Topic:hr.salaries", "Topic:hr|salaries", false),
            ("Topic:hr.", "Topic:hr.*", false),
            ("Topic:.*", "Topic:%*", false),
            ("Topic:a.b", "Group:a.b", false),
            ("Bus:a.b", "Bus:a%b", false),
        ] {
            assert_eq!(same_resource(one, other), expected, "{one} and {other}");
        }
    }

    #[test]
    fn what_is_replaced_or_deleted_is_gone_however_it_was_written() {
        use PolicyType::{Custom, Default};
        let of = |policy_type, resource, actions| {
            let entries = vec![entry(resource, actions, "", Decision::Allow)];
            Acl { subject: String::new(), policies: vec![Policy { policy_type, entries }] }
        };
        let mut acl = of(Custom, "topic:*", "Pub");
        acl.merge(&of(Custom, "Topic:*", "Sub"));
        assert_eq!(acl, of(Custom, "Topic:*", "Sub"));
        acl.merge(&of(Default, "Topic:*", "Pub"));
        acl.remove(None, "TOPIC:*");
        acl.remove(Some(Custom), "Topic:*");
        assert_eq!(acl, of(Default, "Topic:*", "Pub"));
        acl.remove(None, "Topic:*");
        assert_eq!(acl.policies, []);
    }

    #[test]
    fn a_permission_keeps_the_denials_of_its_resource_however_they_were_written() {
        let of = |entries: &[Entry]| {
            let mut acl = Acl::default();
            acl.extend(entries.to_vec());
            acl
        };
        let denial = entry("Topic:hr.pay", "Sub", "", Decision::Deny);
        let known = of(&[denial.clone(), entry("Topic:other", "Sub", "", Decision::Deny)]);

        let permission = entry("topic:hr%pay", "Pub", "10.0.0.0/8", Decision::Allow);
        let mut new = of(std::slice::from_ref(&permission));
        assert_eq!(new.keep_denials_of(&known), Ok(()));
        assert_eq!(new, of(&[permission, denial]));

        let mut new = of(&[entry("Topic:hr.pay", "Sub", "", Decision::Allow)]);
        let refusal = WrongPolicy::Denied("Topic:hr.pay".to_owned());
        assert_eq!(new.keep_denials_of(&known), Err(refusal));
    }

    #[test]
    fn a_resource_that_matches_nothing_is_noticed_and_taken() {
        let cases = [("Topic:*-a", true), ("Topic: a", true), ("Topic:a*", false), ("*", false)];
        for (resource, expected) in cases {
            let entry = entry(resource, "Pub", "", Decision::Deny);
            let found = (entry.why_unmatched().is_some(), entry.check());
            assert_eq!(found, (expected, Ok(())), "{resource}");
        }
    }

    #[test]
    fn what_cannot_be_meant_is_refused() {
        use Decision::Allow;
        for (wrong, sentence) in [
            (entry("orders", "Pub", "", Allow), "invalid resource `orders`"),
            (entry("Topic:", "Pub", "", Allow), "invalid resource `Topic:`"),
            (entry("Topic:a", "Read", "", Allow), "unknown action `Read`"),
            (entry("Topic:a", "Pub", "10.0.0.0/33", Allow), "invalid source `10.0.0.0/33`"),
            (entry("Topic:a", "", "", Allow), "the policy has no entries"),
        ] {
            let said = wrong.check().unwrap_err().to_string();
            assert!(said.starts_with(sentence), "{said}");
        }
    }
}
