//! A user with its policy entries: the effect of a change, and the reason for a decision on a permission.

use std::net::IpAddr;

use auth::role::{ADMIN, Role};
use auth::{Action, Decision, Named, Permissions, PolicyType, Secret};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::entries::{self, Revocation};
use crate::error::Error;

/// Limit (HTTP API): Policy entries that one request saves.
pub const ENTRIES_MAX: usize = 1000;

/// One entry of a user's policies. The entry with the most specific resource decides.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UserPolicyEntry {
    /// A resource such as `Topic:orders`, `Group:pay*` or `*`.
    pub resource: String,
    /// `All`, `Pub`, `Sub`, `Create`, `Update`, `Delete`, `Get`, `List` or `View`.
    pub actions: Vec<String>,
    /// Whether the entry allows the actions or denies them.
    #[serde(default = "allows")]
    pub allow: bool,
    /// The addresses and networks to which the entry is limited.
    #[serde(default)]
    pub source_ips: Vec<String>,
    /// An entry of the default policy applies only if no other entry matches.
    #[serde(default)]
    pub default: bool,
}

fn allows() -> bool {
    true
}

impl UserPolicyEntry {
    pub(crate) fn new(kind: PolicyType, entry: &auth::Entry) -> Self {
        Self {
            resource: entry.resource.clone(),
            actions: entry.actions.clone(),
            allow: entry.decision == Decision::Allow,
            source_ips: entry.source_ips.clone(),
            default: kind == PolicyType::Default,
        }
    }

    /// Whether both entries are for the same resource in the same policy. A broker replaces such entries together.
    pub(crate) fn has_place_of(&self, other: &Self) -> bool {
        self.default == other.default && auth::same_resource(&self.resource, &other.resource)
    }

    /// `old` are the user's present entries, which may stay although they match nothing.
    fn check(&self, old: &[Self]) -> Result<(), String> {
        let entry = self.stored();
        entry.check().map_err(|error| error.to_string())?;
        match entry.why_unmatched().filter(|_| !old.contains(self)) {
            Some(reason) => Err(format!("`{}` matches nothing, because {reason}", self.resource)),
            None => Ok(()),
        }
    }

    pub(crate) fn stored(&self) -> auth::Entry {
        auth::Entry {
            resource: self.resource.clone(),
            actions: self.actions.clone(),
            source_ips: self.source_ips.clone(),
            decision: if self.allow { Decision::Allow } else { Decision::Deny },
        }
    }
}

pub(crate) fn acl_of(user: &str, entries: &[UserPolicyEntry]) -> auth::Acl {
    let policy = |policy_type| {
        let own = entries.iter().filter(|it| it.default == (policy_type == PolicyType::Default));
        auth::Policy { policy_type, entries: own.map(UserPolicyEntry::stored).collect() }
    };
    let policies = [PolicyType::Custom, PolicyType::Default].into_iter().map(policy);
    let policies = policies.filter(|it| !it.entries.is_empty()).collect();
    auth::Acl { subject: format!("User:{user}"), policies }
}

/// A user with all policy entries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserAccount {
    pub name: String,
    /// A super user may do everything, whatever the policies say.
    pub super_user: bool,
    pub enabled: bool,
    /// Whether the password before a rotation is still valid. The field is absent if not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_old_password: bool,
    pub policies: Vec<UserPolicyEntry>,
    /// The roles of the user. The field is absent if there are none.
    #[serde(serialize_with = "role_names", skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub roles: Vec<Role>,
}

fn role_names<S: serde::Serializer>(roles: &[Role], out: S) -> Result<S::Ok, S::Error> {
    out.collect_seq(roles.iter().map(|it| &it.name))
}

/// Whether a user has a permission, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct PermissionDecision {
    pub allowed: bool,
    pub reason: DecisionReason,
    /// The deciding entry, if the reason is `entry`.
    pub entry: Option<UserPolicyEntry>,
    /// The role that has the deciding entry, unless the user has that entry itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
}

/// The fact that decides on a permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum DecisionReason {
    Disabled,
    SuperUser,
    Entry,
    /// No entry matches the resource, the action and the address.
    NoEntry,
}

impl UserAccount {
    /// The user's own entries, followed by those of its roles.
    pub(crate) fn all_entries(&self) -> Vec<UserPolicyEntry> {
        let shared = self.roles.iter().flat_map(|role| &role.entries);
        let shared = shared.map(|entry| UserPolicyEntry::new(PolicyType::Custom, entry));
        self.policies.iter().cloned().chain(shared).collect()
    }

    /// Compares users without regard to the order of their entries.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (self.super_user, self.enabled) == (other.super_user, other.enabled)
            && self.policies.iter().all(|it| other.policies.contains(it))
            && other.policies.iter().all(|it| self.policies.contains(it))
    }

    /// Decides as a broker does on a request of this user that comes from `source`. `resource` has a stored name.
    /// `for_all` are the entries of the user `*`.
    pub(crate) fn decide(
        &self,
        for_all: &[UserPolicyEntry],
        resource: Named<'_>,
        action: Action,
        source: IpAddr,
    ) -> PermissionDecision {
        let mut acl = acl_of(&self.name, &self.policies);
        self.roles.iter().for_each(|role| acl.extend(role.policy().entries));
        let mut for_all = Vec::from_iter(for_all.iter().map(UserPolicyEntry::stored));
        for_all.retain(auth::Entry::is_of_kafka);
        acl.extend(for_all.clone());
        let is_super = self.super_user || self.roles.iter().any(|it| it.name == ADMIN);

        let permissions = Permissions::new(&acl.policies);
        let deciding = permissions.deciding_entry(resource, &[action], source);
        let entry =
            deciding.map(|compiled| UserPolicyEntry::new(compiled.policy_type, &compiled.entry));
        let (allowed, reason, entry) = match entry {
            _ if !self.enabled => (false, DecisionReason::Disabled, None),
            _ if is_super => (true, DecisionReason::SuperUser, None),
            Some(entry) => (entry.allow, DecisionReason::Entry, Some(entry)),
            None => (false, DecisionReason::NoEntry, None),
        };
        let shared =
            entry.as_ref().filter(|it| !self.policies.contains(it)).map(UserPolicyEntry::stored);
        let role = shared.and_then(|entry| {
            let role = self.roles.iter().find(|it| it.policy().entries.contains(&entry));
            let all = || for_all.contains(&entry).then_some(auth::ALL_USERS);
            role.map(|role| role.name.as_str()).or_else(all).map(str::to_owned)
        });
        PermissionDecision { allowed, reason, entry, role }
    }
}

/// The parts of a user to set. `None` keeps the current value.
#[derive(Debug, Clone, Default)]
pub struct UserSpec {
    /// A new user needs a password.
    pub password: Option<Secret>,
    /// `true` keeps the password that `password` replaces valid, and `false` ends that old password. A new password
    /// ends it by default.
    pub keep_old_password: Option<bool>,
    pub super_user: Option<bool>,
    pub enabled: Option<bool>,
    /// Replaces all entries.
    pub policies: Option<Vec<UserPolicyEntry>>,
    /// Are added to the entries.
    pub granted: Vec<UserPolicyEntry>,
    pub revoked: Revocation,
}

impl UserSpec {
    /// Whether the old password stays valid, or `None` if the change does not affect it.
    pub(crate) fn keeps_old_password(&self) -> Option<bool> {
        self.keep_old_password.or_else(|| self.password.is_some().then_some(false))
    }

    pub(crate) fn changes_entries(&self) -> bool {
        self.removes_entries() || !self.granted.is_empty()
    }

    pub(crate) fn removes_entries(&self) -> bool {
        self.policies.is_some() || !self.revoked.resources.is_empty()
    }

    /// Checks the entries. `old` are those of the user on all masters.
    pub(crate) fn check(&self, name: &str, old: &[UserPolicyEntry]) -> Result<(), Error> {
        if self.keep_old_password == Some(true) && self.password.is_none() {
            return Err(Error::Invalid(
                "`keepOldPassword: true` needs a new `password`".to_owned(),
            ));
        }
        let policies = self.policies.as_deref().unwrap_or_default();
        let count = policies.len() + self.granted.len();
        if count > ENTRIES_MAX {
            let text = format!("`policies` has {count} entries; the limit is {ENTRIES_MAX}");
            return Err(Error::Invalid(text));
        }
        for (index, entry) in policies.iter().enumerate() {
            entry.check(old).map_err(|why| Error::Invalid(format!("policies[{index}]: {why}")))?;
        }
        self.granted.iter().try_for_each(|entry| entry.check(old).map_err(Error::Invalid))?;
        self.revoked.check(&format!("the user `{name}`"), old)
    }

    pub(crate) fn applied_to(&self, name: &str, before: Option<&UserAccount>) -> UserAccount {
        let policies = self.policies.as_ref().or_else(|| before.map(|it| &it.policies));
        let policies = policies.cloned().unwrap_or_default();
        let policies = entries::changed(policies, &self.granted, &self.revoked);
        UserAccount {
            name: name.to_owned(),
            super_user: self.super_user.or_else(|| before.map(|it| it.super_user)).unwrap_or(false),
            enabled: self.enabled.or_else(|| before.map(|it| it.enabled)).unwrap_or(true),
            has_old_password: before
                .is_some_and(|it| self.keeps_old_password().unwrap_or(it.has_old_password)),
            policies,
            roles: before.map(|it| it.roles.clone()).unwrap_or_default(),
        }
    }
}
