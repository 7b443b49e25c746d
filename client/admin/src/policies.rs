//! Saves a user together with all policy entries, and explains a decision on a permission.

use std::collections::BTreeMap;
use std::net::IpAddr;

use auth::{Action, Decision, Named, PolicyType, Secret};
use protocol::header::auth::{DeleteAcl, GetAcl, UpdateAcl};
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::access::User;
use crate::cluster::{Cluster, Master, Outcome, body};
use crate::error::Error;
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::masters::{Answers, MissingBroker};
use crate::users::UserSummary;

/// The policy entries that one request may give to a user.
pub const ENTRIES_MAX: usize = 1000;

/// One entry of a user's policies. The entry with the most specific resource decides.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UserPolicyEntry {
    /// A resource such as `Topic:orders`, `Group:pay*` or `*`.
    pub resource: String,
    /// `All`, `Pub`, `Sub`, `Create`, `Update`, `Delete`, `Get` or `List`.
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
    fn new(kind: PolicyType, entry: &auth::Entry) -> Self {
        Self {
            resource: entry.resource.clone(),
            actions: entry.actions.clone(),
            allow: entry.decision == Decision::Allow,
            source_ips: entry.source_ips.clone(),
            default: kind == PolicyType::Default,
        }
    }

    fn stored(&self) -> auth::Entry {
        auth::Entry {
            resource: self.resource.clone(),
            actions: self.actions.clone(),
            source_ips: self.source_ips.clone(),
            decision: if self.allow { Decision::Allow } else { Decision::Deny },
        }
    }
}

fn acl_of(user: &str, entries: &[UserPolicyEntry]) -> auth::Acl {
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
    pub policies: Vec<UserPolicyEntry>,
}

/// Whether a user has a permission, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct PermissionDecision {
    pub allowed: bool,
    pub reason: DecisionReason,
    /// The deciding entry, if the reason is `entry`.
    pub entry: Option<UserPolicyEntry>,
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
    /// Decides as a broker does on a request of this user that comes from `source`.
    pub fn decide(
        &self,
        resource: Named<'_>,
        action: Action,
        source: IpAddr,
    ) -> PermissionDecision {
        let acl = acl_of(&self.name, &self.policies);
        let entry = acl.deciding_entry(resource, &[action], source);
        let (allowed, reason, entry) = match entry.map(|(kind, it)| UserPolicyEntry::new(kind, it))
        {
            _ if !self.enabled => (false, DecisionReason::Disabled, None),
            _ if self.super_user => (true, DecisionReason::SuperUser, None),
            Some(entry) => (entry.allow, DecisionReason::Entry, Some(entry)),
            None => (false, DecisionReason::NoEntry, None),
        };
        PermissionDecision { allowed, reason, entry }
    }
}

/// The parts of a user to set. `None` keeps the current value.
#[derive(Debug, Clone, Default)]
pub struct UserSpec {
    /// A new user needs a password.
    pub password: Option<Secret>,
    pub super_user: Option<bool>,
    pub enabled: Option<bool>,
    /// Replaces all entries.
    pub policies: Option<Vec<UserPolicyEntry>>,
    /// Removes the entries for these resources.
    pub revoked: Vec<String>,
}

impl UserSpec {
    fn applied_to(&self, name: &str, before: Option<&UserAccount>) -> UserAccount {
        let policies = self.policies.as_ref().or_else(|| before.map(|it| &it.policies));
        let mut policies = policies.cloned().unwrap_or_default();
        policies
            .retain(|it| !self.revoked.iter().any(|one| auth::same_resource(one, &it.resource)));
        UserAccount {
            name: name.to_owned(),
            super_user: self.super_user.or_else(|| before.map(|it| it.super_user)).unwrap_or(false),
            enabled: self.enabled.or_else(|| before.map(|it| it.enabled)).unwrap_or(true),
            policies,
        }
    }
}

/// A user as each master stores it.
#[derive(Debug)]
#[must_use]
pub struct StoredUser {
    pub name: String,
    /// The user on each master that answered.
    pub copies: Vec<(Master, Option<UserAccount>)>,
    /// The broker groups that did not answer.
    pub missing: Vec<MissingBroker>,
    admin: Admin,
}

impl Admin {
    /// Lists the users of all masters, which are asked at the same time. It fails only if no master answers.
    pub async fn user_summaries(&self) -> Result<(Vec<UserSummary>, Vec<MissingBroker>), Error> {
        let read = |cluster: Cluster, master: Master| async move {
            cluster.users(&master.address, None).await
        };
        let Answers { found, missing } = self.at_least_one(self.ask_masters(read).await?)?;
        // The version on the first master replaces the others.
        let users = found.iter().rev().flat_map(|(_, users)| users);
        let users: BTreeMap<_, _> = users.map(|it| (&it.username, UserSummary::from(it))).collect();
        Ok((users.into_values().collect(), missing))
    }

    /// Reads a user from all masters at the same time. It fails only if no master answers.
    pub async fn stored_user(&self, name: &str) -> Result<StoredUser, Error> {
        let read = |cluster: Cluster, master: Master| async move {
            read_account(&cluster, &master.address, name).await
        };
        let Answers { found, missing } = self.at_least_one(self.ask_masters(read).await?)?;
        Ok(StoredUser { name: name.to_owned(), copies: found, missing, admin: self.clone() })
    }

    fn at_least_one<T>(&self, mut answers: Answers<T>) -> Result<Answers<T>, Error> {
        if answers.found.is_empty() {
            return Err(answers
                .missing
                .pop()
                .map_or_else(|| self.cluster.no_master(), Error::from));
        }
        Ok(answers)
    }
}

async fn read_account(
    cluster: &Cluster,
    address: &str,
    name: &str,
) -> Result<Option<UserAccount>, Error> {
    let user = match cluster.user(address, name).await {
        // No user can have an invalid name.
        Err(error) if error.is(ReplyCode::InvalidParameter) => None,
        user => user?,
    };
    let Some(user) = user else { return Ok(None) };
    let (_, reply) =
        cluster.ask(address, &GetAcl { subject: Some(format!("User:{name}")) }).await?;
    let acl = if reply.body.is_empty() { None } else { body::<Option<auth::Acl>>(&reply)? };
    let mut policies = Vec::new();
    for auth::Policy { policy_type, entries } in acl.unwrap_or_default().policies {
        policies.extend(entries.iter().map(|entry| UserPolicyEntry::new(policy_type, entry)));
    }
    let (super_user, enabled) = (user.is_admin(), user.is_enabled());
    Ok(Some(UserAccount { name: user.username, super_user, enabled, policies }))
}

impl StoredUser {
    /// The user on the first master that has it.
    pub fn account(&self) -> Option<&UserAccount> {
        self.copies.iter().find_map(|(_, account)| account.as_ref())
    }

    /// Like [`Self::account`], but fails if no master has the user.
    pub fn existing(&self) -> Result<&UserAccount, Error> {
        self.account().ok_or_else(|| Error::no_such("user", &self.name))
    }

    /// The broker groups that lack the user, or store it differently from [`Self::account`].
    pub fn differing(&self) -> Vec<String> {
        let same = |one: &UserAccount, other: &UserAccount| {
            (one.super_user, one.enabled) == (other.super_user, other.enabled)
                && one.policies.iter().all(|it| other.policies.contains(it))
                && other.policies.iter().all(|it| one.policies.contains(it))
        };
        let Some(first) = self.account() else { return Vec::new() };
        let others =
            self.copies.iter().filter(|(_, it)| !it.as_ref().is_some_and(|it| same(it, first)));
        others.map(|(master, _)| master.name.clone()).collect()
    }

    /// The hazards of saving or deleting the user.
    pub fn hazards(&self) -> Vec<Hazard> {
        let missing = self.missing.iter().map(|it| it.broker.clone());
        Vec::from_iter(Hazard::if_any(missing, |brokers| Hazard::SkippedBrokers { brokers }))
    }

    /// Checks a change, and returns the user as it would be afterwards.
    pub fn changed(&self, spec: &UserSpec) -> Result<UserAccount, Error> {
        let (name, before) = (&self.name, self.account());
        if before.is_none() && spec.password.is_none() {
            return Err(Error::Invalid(format!("the new user `{name}` needs a `password`")));
        }
        let entries = spec.policies.as_deref().unwrap_or_default();
        if entries.len() > ENTRIES_MAX {
            let count = entries.len();
            return Err(Error::Invalid(format!(
                "`policies` has {count} entries; the limit is {ENTRIES_MAX}"
            )));
        }
        for (index, entry) in entries.iter().map(UserPolicyEntry::stored).enumerate() {
            entry.check().map_err(|error| Error::Invalid(format!("policies[{index}]: {error}")))?;
            let is_old = before.is_some_and(|it| it.policies.contains(&entries[index]));
            if entry.matches_nothing() && !is_old {
                return Err(Error::Invalid(format!(
                    "policies[{index}]: `{}` matches nothing, because `*` is a wildcard only at the end of a name",
                    entry.resource
                )));
            }
        }
        for resource in &spec.revoked {
            let copies = self.copies.iter().filter_map(|(_, account)| account.as_ref());
            let mut entries = copies.flat_map(|it| &it.policies);
            if !entries.any(|it| auth::same_resource(resource, &it.resource)) {
                let text = format!("the user `{name}` has no entry for `{resource}`");
                return Err(Error::NotFound(text));
            }
        }
        Ok(spec.applied_to(name, before))
    }

    /// Makes a change that [`Self::changed`] has accepted on every master that answered. With a password, this also
    /// creates the user on a master that lacks it.
    pub async fn save(&self, spec: &UserSpec) -> Outcome {
        let (mut outcome, password) = (Outcome::default(), spec.password.as_ref());
        for (Master { address, .. }, before) in &self.copies {
            // Each copy keeps its other parts, because the first master may be the one that has missed a revocation.
            let after = spec.applied_to(&self.name, before.as_ref().or_else(|| self.account()));
            let result = save_on(&self.admin.cluster, address, before.as_ref(), &after, password);
            outcome.record(address, result.await);
        }
        self.with_missing(outcome)
    }

    /// Deletes the user, with its policies, on every master that has it.
    pub async fn delete(&self) -> Outcome {
        let mut outcome = Outcome::default();
        for (Master { address, .. }, _) in self.copies.iter().filter(|(_, it)| it.is_some()) {
            outcome.record(address, self.admin.cluster.delete_user(address, &self.name).await);
        }
        self.with_missing(outcome)
    }

    /// A change has failed for each broker group that did not answer.
    fn with_missing(&self, mut outcome: Outcome) -> Outcome {
        outcome.errors.extend(self.missing.iter().cloned().map(Error::from));
        outcome
    }
}

async fn save_on(
    cluster: &Cluster,
    address: &str,
    before: Option<&UserAccount>,
    after: &UserAccount,
    password: Option<&Secret>,
) -> Result<(), Error> {
    if before.is_none() && password.is_none() {
        let text = format!("the user is missing on {address}; set a password to create it there");
        return Err(Error::NotFound(text));
    }
    let user = User {
        username: after.name.clone(),
        password: password.map(|it| it.reveal().to_owned()),
        user_type: Some(if after.super_user { "Super" } else { "Normal" }.to_owned()),
        user_status: Some(if after.enabled { "enable" } else { "disable" }.to_owned()),
    };
    cluster.put_user(address, &user, before.is_none()).await?;
    let old = before.map(|it| it.policies.as_slice()).unwrap_or_default();
    if old == after.policies {
        return Ok(());
    }
    // The new entries come first, so that the user keeps the permissions that both lists have at every moment.
    let acl = acl_of(&after.name, &after.policies);
    let subject = Some(acl.subject.clone());
    if !acl.policies.is_empty() {
        let request = UpdateAcl { subject: subject.clone() };
        cluster.ask_with(address, &request, json::write(&acl, Dialect::Fastjson)).await?;
    }
    let mut settled: Vec<&UserPolicyEntry> = after.policies.iter().collect();
    for entry in old {
        let is_same = |it: &&UserPolicyEntry| {
            it.default == entry.default && auth::same_resource(&it.resource, &entry.resource)
        };
        if !settled.iter().any(is_same) {
            let policy_type = Some(if entry.default { "Default" } else { "Custom" }.to_owned());
            let resource = Some(entry.resource.clone());
            cluster
                .ask(address, &DeleteAcl { subject: subject.clone(), policy_type, resource })
                .await?;
            settled.push(entry);
        }
    }
    Ok(())
}
