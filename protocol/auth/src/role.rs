//! A role: permissions that several users, persons and groups of an identity provider share.

use std::collections::BTreeSet;

use protocol::name::{EVENT_RULES_TOPIC, SYSTEM_TOPICS};
use protocol::naming::KAFKA_DEAD_LETTER_PREFIX;
use serde::{Deserialize, Serialize};

use crate::migration;
use crate::policy::{Decision, Entry, Policy, PolicyType, WrongPolicy};
use crate::temporary::PERSON_PREFIX;
use crate::user::NAME_BYTES_MAX;

/// The members of this role are super users.
pub const ADMIN: &str = "admin";
/// The persons in this role are refused, whatever other roles they have.
pub const BLOCKED: &str = "blocked";
/// The roles that always exist. Only their members can be changed.
pub const BUILT_IN: [&str; 5] = ["viewer", "reader", "operator", ADMIN, BLOCKED];

/// Replaces the error of a flow or a target for a viewer, because an error can quote a message.
pub const HIDDEN_REASON: &str = "the reason is shown only to users who may read the messages";

const ENTRIES_MAX: usize = 100;
const MEMBERS_MAX: usize = 1000;
const ROLE_NAME_BYTES_MAX: usize = 64;

const READ: &str = "Get List Sub";
const OPERATE: &str = "Get List Sub Pub Create Update";
/// The actions of `viewer`, `reader`, `operator` and `admin` on each kind of resource.
const ACTIONS: [(&str, [&str; 4]); 9] = [
    ("Topic", ["View", READ, OPERATE, "All"]),
    // `Sub` on a group takes its messages and moves its offsets.
    ("Group", ["View", "Get List", OPERATE, "All"]),
    ("Bus", ["View", READ, OPERATE, "All"]),
    ("Rule", ["View", "View", OPERATE, "All"]),
    ("Flow", ["View", READ, OPERATE, "All"]),
    ("Function", ["", "", OPERATE, "All"]),
    ("Mirror", ["View", "View", "Get List Update", "All"]),
    // The URL of a destination may contain a secret.
    ("Destination", ["", "", "Get List Pub", "All"]),
    // `Pub` on a connection can send its secret to any server.
    ("Connection", ["", "", "Get List", "All"]),
];

/// Topics and groups with these prefixes hold the messages or the state of other resources.
const RESERVED: [&str; 8] = [
    "%",
    KAFKA_DEAD_LETTER_PREFIX,
    "rmq_sys_",
    "RMQ_SYS_",
    "CID_RMQ_SYS_",
    "EVENTBRIDGE",
    "FLOW_",
    "MIRROR_",
];

/// A role with its members, as brokers store and send it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Role {
    pub name: String,
    /// The built-in role whose permissions this role has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base: Option<String>,
    /// The names and prefixes to which `base` is limited. Without any, it applies to all names.
    pub names: Vec<String>,
    pub entries: Vec<Entry>,
    /// Users of the cluster, and persons as `sso:NAME`.
    pub users: BTreeSet<String>,
    /// Groups of the identity provider.
    pub groups: BTreeSet<String>,
}

/// Replaces a role only if it still equals `before`, so that a concurrent revocation is never undone.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Replacement {
    pub name: String,
    pub before: Option<Role>,
    pub after: Option<Role>,
}

/// The reason why a role is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRole {
    #[error(
        "the name of a role must consist of 1 to {ROLE_NAME_BYTES_MAX} letters, digits, `_` or `-`"
    )]
    Name,
    #[error(
        "only the members of a built-in role can be changed; create another role with this one as its `base`"
    )]
    BuiltIn,
    #[error(
        "`base` must be viewer, reader, operator or admin; only a role with policy entries and without `names` may omit it"
    )]
    Base,
    #[error(
        "a role with the base `admin` needs `names`; use the built-in role `admin` for the whole cluster"
    )]
    UnlimitedAdmin,
    #[error("`{0}` has more than {1} items; use several roles")]
    TooMany(&'static str, usize),
    #[error(
        "each item of `{0}` must have 1 to {NAME_BYTES_MAX} bytes, without control characters or surrounding blanks"
    )]
    Item(&'static str),
    #[error("`{0}` matches nothing; use one name, or a prefix with `*` at its end")]
    Pattern(String),
    #[error("`{0}` matches nothing, because {1}")]
    Unmatched(String, &'static str),
    #[error(
        "`{0}` also matches the internal names that begin with `{1}`; use another prefix, or omit `names` to cover all names"
    )]
    Reserved(String, &'static str),
    #[error(
        "the role `blocked` accepts only persons, as `sso:NAME`; disable a user, or remove a group from its roles"
    )]
    Blocked,
    #[error(transparent)]
    Policy(#[from] WrongPolicy),
}

impl Role {
    pub fn check(&self) -> Result<(), InvalidRole> {
        let Self { name, base, names, entries, users, groups } = self;
        let is_plain = name.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it));
        if !is_plain || !(1..=ROLE_NAME_BYTES_MAX).contains(&name.len()) {
            return Err(InvalidRole::Name);
        }
        check_items("names", names.iter(), ENTRIES_MAX)?;
        check_items("policies", entries.iter().map(|it| &it.resource), ENTRIES_MAX)?;
        check_items("users", users.iter(), MEMBERS_MAX)?;
        check_items("groups", groups.iter(), MEMBERS_MAX)?;
        let are_persons = groups.is_empty() && users.iter().all(|it| it.starts_with(PERSON_PREFIX));
        if name == BLOCKED && !are_persons {
            return Err(InvalidRole::Blocked);
        }
        let lacks_base = base.is_none() && names.is_empty();
        if BUILT_IN.contains(&name.as_str()) {
            return (lacks_base && entries.is_empty()).then_some(()).ok_or(InvalidRole::BuiltIn);
        }
        if self.level().is_none() && (!lacks_base || entries.is_empty()) {
            return Err(InvalidRole::Base);
        }
        if base.as_deref() == Some(ADMIN) && names.is_empty() {
            return Err(InvalidRole::UnlimitedAdmin);
        }
        for entry in entries {
            entry.check()?;
            if let Some(reason) = entry.why_unmatched() {
                return Err(InvalidRole::Unmatched(entry.resource.clone(), reason));
            }
        }
        names.iter().try_for_each(|pattern| check_pattern(pattern))
    }

    /// The permissions of the role, in the same form as those of a user.
    pub fn policy(&self) -> Policy {
        let mut entries = self.entries.clone();
        let mut add = |resource: String, actions: &str, decision| {
            let actions = actions.split(' ').map(str::to_owned).collect();
            entries.push(Entry { resource, actions, source_ips: Vec::new(), decision });
        };
        if self.name == ADMIN {
            add("*".to_owned(), "All", Decision::Allow);
        } else if let Some(level) = self.level() {
            let all = self.names.is_empty().then_some("*");
            let names = self.names.iter().filter(|name| !migration::is_void_role_name(name));
            for name in names.map(String::as_str).chain(all) {
                for (kind, actions) in ACTIONS.iter().filter(|it| !it.1[level].is_empty()) {
                    let rules = if *kind == "Rule" && !name.ends_with('*') { "/*" } else { "" };
                    add(format!("{kind}:{name}{rules}"), actions[level], Decision::Allow);
                }
            }
            // Every tool first asks for the brokers. No role has `Update` here, because that action changes users.
            add("Cluster:*".to_owned(), "View", Decision::Allow);
            if level > 0 {
                add("Group:TOOLS_CONSUMER".to_owned(), "Sub", Decision::Allow);
            }
            if BUILT_IN[level] == "operator" && all.is_some() {
                // A message in this topic could define a rule or a mirror that only a super user may save.
                add(format!("Topic:{EVENT_RULES_TOPIC}*"), "Pub Create Update", Decision::Deny);
            }
        }
        Policy { policy_type: PolicyType::Custom, entries }
    }

    /// The same role with only one member.
    pub fn of_user(&self, user: &str) -> Self {
        Self {
            name: self.name.clone(),
            base: self.base.clone(),
            names: self.names.clone(),
            entries: self.entries.clone(),
            users: [user.to_owned()].into(),
            groups: BTreeSet::new(),
        }
    }

    /// The column of [`ACTIONS`].
    fn level(&self) -> Option<usize> {
        let base = self.base.as_ref().unwrap_or(&self.name);
        BUILT_IN.iter().position(|it| it == base && *it != BLOCKED)
    }
}

fn check_items<'a>(
    field: &'static str,
    mut items: impl ExactSizeIterator<Item = &'a String>,
    max: usize,
) -> Result<(), InvalidRole> {
    if items.len() > max {
        return Err(InvalidRole::TooMany(field, max));
    }
    items.all(|it| is_name(it)).then_some(()).ok_or(InvalidRole::Item(field))
}

pub(crate) fn is_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len())
        && text.trim() == text
        && !text.contains(char::is_control)
}

pub(crate) fn check_pattern(pattern: &str) -> Result<(), InvalidRole> {
    let stem = pattern.strip_suffix('*').unwrap_or(pattern);
    if stem.contains(['*', ' ', ',', ':']) {
        return Err(InvalidRole::Pattern(pattern.to_owned()));
    }
    let overlaps = |it: &&str| stem.starts_with(it) || stem != pattern && it.starts_with(stem);
    match RESERVED.into_iter().chain(SYSTEM_TOPICS).find(overlaps) {
        Some(reserved) => Err(InvalidRole::Reserved(pattern.to_owned(), reserved)),
        None => Ok(()),
    }
}
