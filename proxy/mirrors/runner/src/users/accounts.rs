//! Reads and writes the users of one broker, with their permissions.

use std::collections::BTreeMap;

use auth::{Acl, Entry, PolicyType, Secret, UserInfo, UserStatus, UserType};
use backend::Failed;
use protocol::frame::Command;
use protocol::header::auth::{
    CreateAcl, CreateUser, DeleteAcl, DeleteUser, ListAcls, ListUsers, UpdateAcl, UpdateUser,
};
use protocol::json::{self, Dialect};
use protocol::request::Request;
use remoting::pool::successful;
use serde::de::DeserializeOwned;

use crate::site::{self, Site, TIMEOUT};

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Account {
    pub(super) kind: UserType,
    pub(super) status: UserStatus,
    /// `None` unless the broker shows it to the mirror's credentials.
    pub(super) secret: Option<Secret>,
    /// Whether the secret before the last one is valid too.
    pub(super) is_rotating: bool,
    pub(super) acl: Acl,
}

pub(super) type Accounts = BTreeMap<String, Account>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Broker<'a> {
    pub(super) site: &'a Site,
    pub(super) name: &'a str,
}

impl Broker<'_> {
    pub(super) async fn accounts(self) -> Result<Accounts, Failed> {
        let signer = self.site.signer().map_err(site::unusable)?;
        let users: Vec<UserInfo> = self.list(&ListUsers { filter: None }).await?;
        let all = ListAcls { subject_filter: None, resource_filter: None };
        let acls: Vec<Acl> = self.list(&all).await?;
        let mut acls: BTreeMap<_, _> =
            acls.into_iter().map(|it| (it.subject.clone(), it)).collect();
        let account = |user: UserInfo| {
            let name = &user.username;
            let subject = format!("User:{}", user.username);
            let mut account = Account {
                kind: user.user_type.as_deref().and_then(UserType::named).unwrap_or_default(),
                // An unknown status disables the user.
                status: (user.user_status.as_deref())
                    .map_or(Some(UserStatus::Enable), UserStatus::named)
                    .unwrap_or(UserStatus::Disable),
                secret: (user.password.as_deref().filter(|it| !it.is_empty()))
                    .and_then(|text| signer.as_ref()?.open(name, text).ok()),
                is_rotating: user.has_old_password,
                acl: acls.remove(&subject).unwrap_or_default(),
            };
            // The target has its own roles, so the copy gets the permissions of the source's roles as entries.
            for role in &user.roles {
                if role.name == auth::role::ADMIN {
                    account.kind = UserType::Super;
                }
                account.acl.subject.clone_from(&subject);
                account.acl.extend(role.policy().entries);
            }
            account.acl = account.acl.tidied();
            (user.username, account)
        };
        Ok(users.into_iter().map(account).collect())
    }

    /// Creates or changes a user, apart from its permissions.
    pub(super) async fn put_user(
        self,
        name: &str,
        it: &Account,
        is_new: bool,
    ) -> Result<(), Failed> {
        let user = UserInfo {
            username: name.to_owned(),
            password: it.secret.as_ref().map(|it| it.reveal().to_owned()),
            user_type: Some(it.kind.name().to_owned()),
            user_status: Some(it.status.name().to_owned()),
            keep_old_password: Some(it.is_rotating),
            ..UserInfo::default()
        };
        let username = Some(name.to_owned());
        let body = json::write(&user, Dialect::Fastjson);
        match is_new {
            true => self.call(&CreateUser { username }, body).await.map(drop),
            false => self.call(&UpdateUser { username }, body).await.map(drop),
        }
    }

    /// Turns the permissions `old` into `new`. The entries that both have stay in effect all the time.
    pub(super) async fn put_acl(self, name: &str, new: &Acl, old: &Acl) -> Result<(), Failed> {
        let subject = || Some(format!("User:{name}"));
        let wanted: Vec<_> = entries(new).collect();
        let present: Vec<_> = entries(old).collect();
        let is_replaced = |(kind, entry): &(PolicyType, &Entry)| {
            wanted
                .iter()
                .any(|it| it.0 == *kind && auth::same_resource(&it.1.resource, &entry.resource))
        };
        if wanted.iter().any(|it| !present.contains(it))
            || present.iter().any(|it| !wanted.contains(it) && is_replaced(it))
        {
            let body = json::write(&auth::AclUpdate::new(new.clone(), true), Dialect::Fastjson);
            match present.is_empty() {
                true => self.call(&CreateAcl { subject: subject() }, body).await?,
                false => self.call(&UpdateAcl { subject: subject() }, body).await?,
            };
        }
        let mut removed: Vec<_> = present.iter().filter(|it| !is_replaced(it)).collect();
        // Without a denial, a wider entry that is about to be removed too would apply.
        removed.sort_by_key(|it| it.1.decision == auth::Decision::Deny);
        for (kind, entry) in removed {
            let policy_type = Some(format!("{kind:?}"));
            let resource = Some(entry.resource.clone());
            match self
                .call(&DeleteAcl { subject: subject(), policy_type, resource }, Vec::new())
                .await
            {
                Err(failed) if failed.has_code(protocol::reply::ReplyCode::PolicyNotExist) => {}
                outcome => drop(outcome?),
            }
        }
        Ok(())
    }

    pub(super) async fn delete(self, name: &str) -> Result<(), Failed> {
        self.call(&DeleteUser { username: Some(name.to_owned()) }, Vec::new()).await.map(drop)
    }

    async fn list<R: Request + Sync, T: DeserializeOwned>(
        self,
        request: &R,
    ) -> Result<Vec<T>, Failed> {
        let reply = self.call(request, Vec::new()).await?;
        if matches!(&*reply.body, b"" | b"null") { Ok(Vec::new()) } else { site::read(&reply) }
    }

    async fn call<R: Request + Sync>(
        self,
        request: &R,
        body: Vec<u8>,
    ) -> Result<Command<'static>, Failed> {
        let command = Command::request(R::CODE.to_wire(), request).with_body(body);
        successful(self.site.call(self.name, command, TIMEOUT).await?)
    }
}

fn entries(acl: &Acl) -> impl Iterator<Item = (PolicyType, &Entry)> {
    acl.policies.iter().flat_map(|policy| policy.entries.iter().map(|it| (policy.policy_type, it)))
}
