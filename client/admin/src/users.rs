//! Lists and changes users and their permissions. Each broker group stores its own users, so the groups can differ.

use std::collections::{BTreeMap, BTreeSet};

use auth::Secret;
use serde::Serialize;

use crate::access::{Acl, Policy, PolicyEntry, User};
use crate::cluster::{Cluster, Master, Outcome};
use crate::error::Error;
use crate::handle::{Admin, Partial};
use crate::hazard::Hazard;

/// A user in the list of all users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UserSummary {
    pub name: String,
    pub admin: bool,
    pub enabled: bool,
}

/// A user with permissions.
#[derive(Debug, Clone, Serialize)]
pub struct UserDetails {
    #[serde(flatten)]
    pub summary: UserSummary,
    pub permissions: Vec<PolicyEntry>,
}

/// Compares users without regard to the order of their permissions.
impl PartialEq for UserDetails {
    fn eq(&self, other: &Self) -> bool {
        self.summary == other.summary
            && self.permissions.iter().all(|it| other.permissions.contains(it))
            && other.permissions.iter().all(|it| self.permissions.contains(it))
    }
}

impl From<&User> for UserSummary {
    fn from(user: &User) -> Self {
        Self { name: user.username.clone(), admin: user.is_admin(), enabled: user.is_enabled() }
    }
}

/// A change of one user.
#[derive(Debug, Clone)]
pub enum UserChange {
    Create {
        password: Secret,
        admin: bool,
    },
    SetPassword(Secret),
    Delete,
    /// Replaces the permissions and denials on the grant's resources.
    Allow(Grant),
    /// Replaces the permissions on the grant's resources. Earlier denials stay.
    Deny(Grant),
}

/// Actions on resources that a user is allowed or denied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Grant {
    /// The resources, such as `Topic:orders` or `Group:*`.
    pub resources: Vec<String>,
    /// The actions, such as `Pub` or `Sub`.
    pub actions: Vec<String>,
    /// Limits the grant to clients with these addresses.
    pub source_ips: Option<Vec<String>>,
}

impl Grant {
    fn entries(&self, decision: &str) -> impl Iterator<Item = PolicyEntry> {
        self.resources.iter().map(move |resource| PolicyEntry {
            resource: resource.clone(),
            actions: self.actions.clone(),
            source_ips: self.source_ips.clone(),
            decision: Some(decision.to_owned()),
        })
    }
}

impl Admin {
    /// Lists the users of all masters. Warnings name each broker group that could not be read or that differs.
    pub async fn users(&self) -> Result<Partial<Vec<UserSummary>>, Error> {
        let cluster = &self.cluster;
        let read = |address: String| async move { cluster.users(&address, None).await };
        let Partial { value: replies, mut warnings, errors } = read_masters(cluster, read).await?;
        let mut brokers = Vec::new();
        for (broker, users) in &replies {
            let by_name: BTreeMap<_, _> =
                users.iter().map(|it| (&it.username, UserSummary::from(it))).collect();
            brokers.push((broker, by_name));
        }
        let (mut value, mut listed) = (Vec::new(), BTreeSet::new());
        for user in replies.iter().flat_map(|(_, users)| users) {
            let name = &user.username;
            if listed.insert(name) {
                value.push(user.into());
                let versions: Vec<_> =
                    brokers.iter().map(|(broker, users)| (*broker, users.get(name))).collect();
                warnings.extend(differences(name, &versions));
            }
        }
        Ok(Partial { value, warnings, errors })
    }

    /// Reads a user from the first master that has that user. The value is `None` if no master that answered has it.
    pub async fn user(&self, name: &str) -> Result<Partial<Option<UserDetails>>, Error> {
        let read = |address| details(&self.cluster, address, name);
        let Partial { value: replies, mut warnings, errors } =
            read_masters(&self.cluster, read).await?;
        let versions: Vec<_> = replies.iter().map(|(broker, it)| (broker, it.as_ref())).collect();
        warnings.extend(differences(name, &versions));
        Ok(Partial { value: replies.into_iter().find_map(|(_, it)| it), warnings, errors })
    }

    /// Plans a change of a user on all masters.
    pub async fn plan_user_change(
        &self,
        user: &str,
        change: UserChange,
    ) -> Result<UserPlan, Error> {
        let (skipped, mut masters) = (self.cluster.groups_without_master().await?, Vec::new());
        for master in self.cluster.masters().await? {
            // Deleting an unknown user succeeds, so look it up first. A master whose lookup fails stays in the plan.
            if !matches!(change, UserChange::Delete)
                || !matches!(self.cluster.user(&master.address, user).await, Ok(None))
            {
                masters.push(master);
            }
        }
        match (masters.is_empty(), skipped.is_empty()) {
            (true, true) => Err(Error::no_such("user", user)),
            (true, false) => Err(Error::NotFound(format!(
                "no master has the user `{user}`; these broker groups have no master and were not checked: {}",
                skipped.join(", ")
            ))),
            _ => Ok(UserPlan {
                user: user.to_owned(),
                masters,
                hazards: Vec::from_iter(Hazard::if_any(skipped, |brokers| {
                    Hazard::SkippedBrokers { brokers }
                })),
                change,
                admin: self.clone(),
            }),
        }
    }
}

/// Calls `read` with each master's address, and returns the replies by broker name. It fails only if no master answers.
async fn read_masters<T, F: Future<Output = Result<T, Error>>>(
    cluster: &Cluster,
    read: impl Fn(String) -> F,
) -> Result<Partial<Vec<(String, T)>>, Error> {
    let mut all = Partial::<Vec<_>>::default();
    for (name, mut group) in cluster.info().await?.broker_addr_table {
        let Some(address) = group.broker_addrs.remove(&0) else {
            all.warnings.push(format!("cannot read the users of {name}: it has no master"));
            continue;
        };
        add_reply(&mut all, name, read(address).await);
    }
    if all.value.is_empty() {
        return Err(all.errors.pop().unwrap_or_else(|| cluster.no_master()));
    }
    Ok(all)
}

fn add_reply<T>(all: &mut Partial<Vec<(String, T)>>, broker: String, reply: Result<T, Error>) {
    match reply {
        Ok(reply) => all.value.push((broker, reply)),
        Err(error) => {
            all.warnings.push(format!("cannot read the users of {broker}: {error}"));
            all.errors.push(error);
        }
    }
}

async fn details(
    cluster: &Cluster,
    address: String,
    name: &str,
) -> Result<Option<UserDetails>, Error> {
    let Some(user) = cluster.user(&address, name).await? else { return Ok(None) };
    let acl = cluster.acl(&address, &format!("User:{name}")).await?.unwrap_or_default();
    let permissions = acl.policies.into_iter().flat_map(|it| it.entries).collect();
    Ok(Some(UserDetails { summary: UserSummary::from(&user), permissions }))
}

/// A warning for each broker that lacks a user, or that stores it differently from the first broker that has it.
fn differences<T: PartialEq>(user: &str, versions: &[(&String, Option<T>)]) -> Vec<String> {
    let Some((first, shown)) = versions.iter().find(|(_, it)| it.is_some()) else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    for (broker, version) in versions {
        if version.is_none() {
            warnings.push(format!("the user `{user}` is missing on {broker}"));
        } else if version != shown {
            warnings.push(format!(
                "the user `{user}` differs on {broker}; the output shows the version on {first}"
            ));
        }
    }
    warnings
}

/// A planned change of a user.
#[derive(Debug, Serialize)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct UserPlan {
    pub user: String,
    pub masters: Vec<Master>,
    pub hazards: Vec<Hazard>,
    #[serde(skip)]
    change: UserChange,
    #[serde(skip)]
    admin: Admin,
}

impl UserPlan {
    /// Fails where a master would refuse the change. A dry run calls this instead of [`Self::apply`].
    pub async fn validate(&self) -> Result<(), Error> {
        if let UserChange::Allow(grant) | UserChange::Deny(grant) = &self.change {
            for entry in grant.entries("Allow") {
                crate::validate::permission(&entry).map_err(crate::validate::refusal)?;
            }
        }
        let is_new = matches!(self.change, UserChange::Create { .. });
        for Master { address, .. } in &self.masters {
            match self.admin.cluster.user(address, &self.user).await? {
                Some(_) if is_new => {
                    return Err(crate::validate::refusal(format!(
                        "User:{} already exists",
                        self.user
                    )));
                }
                None if !is_new => return Err(Error::no_such("user", &self.user)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Sends the change to every master. It continues after an error, so that a broker that is down or lacks the user does not
    /// block the others.
    pub async fn apply(self) -> Outcome {
        let mut outcome = Outcome::default();
        for Master { address, .. } in &self.masters {
            outcome.record(address, self.apply_on(address).await);
        }
        outcome
    }

    async fn apply_on(&self, address: &str) -> Result<(), Error> {
        let cluster = &self.admin.cluster;
        let user = |password: &Secret| User {
            username: self.user.clone(),
            password: Some(password.reveal().to_owned()),
            ..User::default()
        };
        match &self.change {
            UserChange::Create { password, admin } => {
                let user_type = Some(if *admin { "Super" } else { "Normal" }.to_owned());
                cluster.put_user(address, &User { user_type, ..user(password) }, true).await
            }
            UserChange::SetPassword(password) => {
                cluster.put_user(address, &user(password), false).await
            }
            UserChange::Delete => cluster.delete_user(address, &self.user).await,
            UserChange::Allow(grant) => self.put_grant(address, grant, "Allow").await,
            UserChange::Deny(grant) => self.put_grant(address, grant, "Deny").await,
        }
    }

    async fn put_grant(&self, address: &str, grant: &Grant, decision: &str) -> Result<(), Error> {
        let (cluster, subject) = (&self.admin.cluster, format!("User:{}", self.user));
        let current = cluster.acl(address, &subject).await?;
        let is_new = current.is_none();
        // A broker replaces all entries of a resource, so a new denial must repeat the earlier ones.
        let mut entries = match current {
            Some(acl) if decision == "Deny" => denials(acl, &grant.resources),
            _ => Vec::new(),
        };
        entries.extend(grant.entries(decision));
        let policies = vec![Policy { policy_type: None, entries }];
        cluster.put_acl(address, &Acl { subject, policies }, is_new).await
    }
}

/// The denials of an ACL on these resources, without those of its default policy.
fn denials(acl: Acl, resources: &[String]) -> Vec<PolicyEntry> {
    let custom = acl.policies.into_iter().filter(|it| it.policy_type.as_deref() != Some("Default"));
    custom
        .flat_map(|it| it.entries)
        .filter(|it| it.decision.as_deref() == Some("Deny"))
        .filter(|it| resources.iter().any(|named| auth::same_resource(named, &it.resource)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_that_fails_gets_a_warning_and_the_others_are_read() {
        let mut all = Partial::default();
        add_reply(&mut all, "a".to_owned(), Err(Error::Invalid("timed out".to_owned())));
        add_reply(&mut all, "b".to_owned(), Ok(1));
        assert_eq!(all.warnings, ["cannot read the users of a: timed out"]);
        assert_eq!(all.value, [("b".to_owned(), 1)]);
    }
}
