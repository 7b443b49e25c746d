//! All users and policies of a cluster, with authentication and authorization against them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use crate::credentials::Credentials;
use crate::need::{Action, Named};
use crate::permissions::{self, CompiledEntries, Denied, Permissions};
use crate::policy::{Acl, Entry};
use crate::principal::{Principal, Rank};
use crate::role::{self, Role};
use crate::roles::{CompiledRole, Roles};
use crate::secret::Secret;
use crate::sessions::{EndedSessions, Session};
use crate::signature::{Claim, Wrong};
use crate::temporary::{self, Grant, Marks};
use crate::user::{ALL_USERS, User, UserStatus, UserType};

/// Who there is, and what they may do.
#[derive(Debug, Default)]
pub struct Access {
    users: BTreeMap<Arc<str>, User>,
    /// By user.
    acls: BTreeMap<String, CompiledAcl>,
    /// The entries of [`ALL_USERS`] that have Kafka's operations.
    for_all: Option<CompiledEntries>,
    /// What processes of this cluster sign with. They need no user.
    members: Option<Credentials>,
    roles: Roles,
    pub ended_sessions: EndedSessions,
    /// Returns the time in milliseconds. Without it, all temporary keys count as expired.
    clock: Option<fn() -> i64>,
}

#[derive(Debug)]
struct CompiledAcl {
    acl: Acl,
    entries: CompiledEntries,
}

impl Access {
    /// Nobody yet but the processes of this cluster.
    pub fn new(members: Option<Credentials>) -> Self {
        Self { members, ..Self::default() }
    }

    /// Also accepts temporary keys, until they expire by this clock.
    pub fn with_clock(self, now_ms: fn() -> i64) -> Self {
        Self { clock: Some(now_ms), ..self }
    }

    /// Makes temporary keys for a person whom the identity provider has confirmed.
    pub fn issue(
        &self,
        person: &str,
        groups: &[String],
        expires_ms: i64,
    ) -> Result<Credentials, Wrong> {
        self.issue_marked(person, groups, expires_ms, Marks::default())
    }

    /// Like [`Self::issue`], for a sign-in with marks.
    pub fn issue_marked(
        &self,
        person: &str,
        groups: &[String],
        expires_ms: i64,
        marks: Marks,
    ) -> Result<Credentials, Wrong> {
        let groups = groups.iter().map(|it| temporary::group_id(it));
        let groups =
            Vec::from_iter(BTreeSet::from_iter(groups.filter(|it| self.roles.has_group(it))));
        let name = format!("{}{person}", temporary::PERSON_PREFIX);
        if person.is_empty() || !role::is_name(&name) || groups.len() > temporary::GROUPS_MAX {
            return Err(Wrong::UnusablePerson);
        }
        let now_ms = self.clock.map_or(0, |now_ms| now_ms());
        let begun_ms = self.ended_sessions.next_start(&name, now_ms);
        let grant = Grant { begun_ms, expires_ms, groups, marks };
        let cluster = self.members.as_ref().ok_or(Wrong::Unfitting(name))?;
        Ok(temporary::issue(&cluster.secret, person, &grant))
    }

    /// Who made this signature.
    pub fn authenticate(&self, claim: &Claim<'_>) -> Result<Principal, Wrong> {
        self.proven(claim.user, |secret| claim.fits(secret))
    }

    /// Who knows this secret, for those who send it over an encrypted connection instead of signing.
    pub fn log_in(&self, name: &str, secret: &Secret) -> Result<Principal, Wrong> {
        self.proven(name, |known| known.is_same(secret))
    }

    /// Whether there is anybody of this name, who has to prove it then.
    pub fn knows(&self, name: &str) -> bool {
        let is_member = self.members.as_ref().is_some_and(|members| members.access_key == name);
        is_member || self.users.contains_key(name) || temporary::is_of_person(name)
    }

    fn proven(&self, name: &str, fits: impl Fn(&Secret) -> bool) -> Result<Principal, Wrong> {
        if let Some(members) = self.members.as_ref().filter(|it| it.access_key == name)
            && members.secrets().any(&fits)
        {
            return Ok(Principal::new(name.into(), Rank::Member));
        }
        if let Some((person, grant, _)) = self.temporary(name).filter(|it| fits(&it.2)) {
            return self.person(&person, grant.into());
        }
        self.enabled(name, fits).ok_or_else(|| {
            Wrong::Unfitting(
                temporary::person(name).as_deref().unwrap_or(name).chars().take(100).collect(),
            )
        })
    }

    fn temporary(&self, access_key: &str) -> Option<(String, Grant, Secret)> {
        self.members.as_ref()?.secrets().find_map(|secret| temporary::open(secret, access_key))
    }

    fn person(&self, name: &str, grant: Arc<Grant>) -> Result<Principal, Wrong> {
        if self.clock.is_none_or(|now_ms| now_ms() >= grant.expires_ms) {
            return Err(Wrong::Expired);
        }
        let roles = || self.roles.of(name, Some(&*grant)).map(|it| it.role.name.as_str());
        let has_role = roles().next().is_some();
        if roles().any(|it| it == role::BLOCKED) || !has_role && !grant.marks.lacks_groups {
            return Err(Wrong::NoRole(name.to_owned()));
        }

        if self.ended_sessions.contains(name, grant.begun_ms) {
            return Err(Wrong::Ended);
        }

        let rank = if roles().any(|it| it == role::ADMIN) { Rank::Super } else { Rank::Normal };
        // The person may be in a group with a denial, which applies to all but super users.
        let may_be_denied = || rank != Rank::Super && self.roles.restricts_a_group();
        if grant.marks.lacks_groups && (!has_role || may_be_denied()) {
            return Err(Wrong::UnknownGroups(name.to_owned()));
        }
        Ok(Principal::new(name.into(), rank).with_grant(grant))
    }

    fn enabled(&self, name: &str, fits: impl Fn(&Secret) -> bool) -> Option<Principal> {
        let (name, user) = self.users.get_key_value(name)?;
        let is_super = user.kind == UserType::Super || self.has_admin_role(name);
        let rank = if is_super { Rank::Super } else { Rank::Normal };
        (user.status == UserStatus::Enable && **name != *ALL_USERS && user.secrets().any(fits))
            .then(|| Principal::new(name.clone(), rank))
    }

    /// Whether a user may do one of these actions.
    pub fn authorize(
        &self,
        principal: &Principal,
        named: Named<'_>,
        any: &[Action],
        source: IpAddr,
    ) -> Result<(), Denied> {
        if principal.is_super() {
            return Ok(());
        }
        let own = self.acls.get(principal.name()).map_or(&[][..], |own| &own.entries);
        let roles = self.roles.of(principal.name(), principal.grant.as_deref());
        let shared = roles.map(|role| &role.entries).chain(&self.for_all);
        let entries = own.iter().chain(shared.flat_map(|entries| entries.iter()));
        permissions::authorize(&entries, principal, named, any, source)
    }

    /// Like [`Self::authorize`] for a remoting request, with which tools also read the dead letters of their groups.
    #[inline]
    pub fn authorize_remoting(
        &self,
        principal: &Principal,
        named: Named<'_>,
        any: &[Action],
        source: IpAddr,
    ) -> Result<(), Denied> {
        self.authorize(principal, named, any, source).or_else(|denied| {
            let is_allowed = named.kind == crate::need::Kind::Topic
                && self.permissions(principal).reads_through_group(named.name, any, source);
            if is_allowed { Ok(()) } else { Err(denied) }
        })
    }

    /// The same for somebody who was authenticated a while ago, and may have been changed, disabled or deleted since.
    pub fn still_allows(
        &self,
        principal: &Principal,
        named: Named<'_>,
        any: &[Action],
        source: IpAddr,
    ) -> bool {
        let allows = |now: Principal| self.authorize(&now, named, any, source).is_ok();
        self.current(principal).is_ok_and(allows)
    }

    /// Begins the session of a stream, a connection or a waiting request.
    pub fn begin(&self, principal: Principal, now_ms: i64) -> Session {
        Session { begun_ms: self.ended_sessions.next_start(principal.name(), now_ms), principal }
    }

    /// The user of a session with its present rank, unless the session has ended.
    pub fn resume(&self, session: &Session) -> Result<Principal, Wrong> {
        let Session { principal, begun_ms } = session;
        if !principal.is_member() && self.ended_sessions.contains(principal.name(), *begun_ms) {
            return Err(Wrong::Ended);
        }
        self.current(principal)
    }

    fn current(&self, principal: &Principal) -> Result<Principal, Wrong> {
        let name = principal.name();
        match &principal.grant {
            Some(grant) => self.person(name, grant.clone()),
            None if principal.is_member() => Ok(principal.clone()),
            None => self.enabled(name, |_| true).ok_or_else(|| Wrong::Unfitting(name.to_owned())),
        }
    }

    /// All entries that decide for a principal: its own, those of its roles, and those for all users.
    pub fn permissions(&self, principal: &Principal) -> Permissions {
        let own = self.acls.get(principal.name()).map(|own| &own.entries);
        let shared = self.distinct_roles(principal).into_values().map(|role| &role.entries);
        Permissions(own.into_iter().chain(shared).chain(&self.for_all).cloned().collect())
    }

    pub fn role_names(&self, principal: &Principal) -> Vec<String> {
        self.distinct_roles(principal).into_keys().cloned().collect()
    }

    fn distinct_roles<'a>(&'a self, of: &'a Principal) -> BTreeMap<&'a String, &'a CompiledRole> {
        self.roles.of(of.name(), of.grant.as_deref()).map(|it| (&it.role.name, it)).collect()
    }

    /// The roles of a stored user, sorted by name and without their other members.
    pub fn roles_of_user(&self, user: &str) -> Vec<Role> {
        let mut roles = Vec::from_iter(self.roles.of(user, None).map(|it| it.role.of_user(user)));
        roles.sort_by(|one, other| one.name.cmp(&other.name));
        roles
    }

    /// Whether a user of this name is a super user through a role, or would be one if it were created.
    pub fn has_admin_role(&self, user: &str) -> bool {
        self.role(role::ADMIN).is_some_and(|it| it.users.contains(user))
    }

    /// The number of enabled super users, and of the persons and groups in the role `admin`, if that role were
    /// `admin_role`.
    pub fn administrators(&self, admin_role: Option<&Role>) -> usize {
        let is_member = |name: &str| admin_role.is_some_and(|role| role.users.contains(name));
        let users = self.users().filter(|user| {
            user.status == UserStatus::Enable
                && (user.kind == UserType::Super || is_member(&user.name))
        });
        let is_blocked =
            |name: &str| self.roles.of(name, None).any(|it| it.role.name == role::BLOCKED);
        let persons = admin_role.iter().flat_map(|role| &role.users);
        let persons =
            persons.filter(|name| name.starts_with(temporary::PERSON_PREFIX) && !is_blocked(name));
        users.count() + persons.count() + admin_role.map_or(0, |role| role.groups.len())
    }

    /// Whether this user is the only administrator.
    pub fn is_last_administrator(&self, name: &str) -> bool {
        self.enabled(name, |_| true).is_some_and(|user| user.is_super())
            && self.administrators(self.role(role::ADMIN)) == 1
    }

    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.by_name.get(name).map(|it| &it.role)
    }

    pub fn roles(&self) -> impl Iterator<Item = &Role> {
        self.roles.by_name.values().map(|it| &it.role)
    }

    pub fn put_role(&mut self, role: Role) {
        self.roles.put(role);
    }

    pub fn remove_role(&mut self, name: &str) {
        self.roles.remove(name);
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// What to sign with for a user who has shown a certificate. A request is signed where it comes in, so that it is
    /// checked, counted and passed on like any other. The credentials of the cluster are never given.
    /// A temporary access key gives its pair even after the expiry, so the caller must still authenticate with it.
    pub fn credentials_of(&self, name: &str) -> Option<Credentials> {
        if let Some((.., secret)) = self.temporary(name) {
            return Some(Credentials::of(name.to_owned(), secret));
        }
        let user = self.user(name)?;
        Some(Credentials::of(user.name.clone(), user.secret.clone()))
    }

    /// The secrets that a proof for this name may be made with, for checks that need the secret itself. The caller must
    /// still authenticate with the one that fits.
    pub fn secrets_of(&self, name: &str) -> Vec<Secret> {
        let old = self.user(name).and_then(|user| user.old_secret.clone());
        self.credentials_of(name).map(|it| it.secret).into_iter().chain(old).collect()
    }

    pub fn users(&self) -> impl ExactSizeIterator<Item = &User> {
        self.users.values()
    }

    pub fn put_user(&mut self, user: User) {
        self.users.insert(user.name.as_str().into(), user);
    }

    /// Nobody knows this user's secret any more, while what was allowed to them stays.
    pub fn lock_out(&mut self, name: &str) {
        self.users.remove(name);
    }

    /// A user goes with all that was allowed to them.
    pub fn remove_user(&mut self, name: &str) {
        self.users.remove(name);
        self.put_acl(name, Acl::default());
        self.roles.remove_user(name);
    }

    /// The entries of a user without those of its roles; see [`Self::permissions`].
    pub fn acl(&self, user: &str) -> Option<&Acl> {
        self.acls.get(user).map(|own| &own.acl)
    }

    pub fn acls(&self) -> impl Iterator<Item = (&str, &Acl)> {
        self.acls.iter().map(|(user, own)| (user.as_str(), &own.acl))
    }

    /// Without policies there is none.
    pub fn put_acl(&mut self, user: &str, acl: Acl) {
        if user == ALL_USERS {
            let mut policies = acl.policies.clone();
            policies.iter_mut().for_each(|policy| policy.entries.retain(Entry::is_of_kafka));
            self.for_all = (!policies.is_empty()).then(|| permissions::compile(&policies));
        }

        if acl.policies.is_empty() {
            self.acls.remove(user);
        } else {
            let entries = permissions::compile(&acl.policies);
            self.acls.insert(user.to_owned(), CompiledAcl { acl, entries });
        }
    }
}

#[cfg(test)]
mod tests;
