//! Users and their permissions, as brokers store them.

use protocol::fields::Fields;
use protocol::header::auth::{
    CreateAcl, CreateUser, DeleteAcl, DeleteUser, GetAcl, GetUser, ListAcls, ListUsers, UpdateAcl,
    UpdateUser,
};
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::Request;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, body};
use crate::error::Error;

/// A user account, as a broker stores it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct User {
    pub username: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// In a change, `true` keeps the replaced password valid, and `false` ends the old password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_old_password: Option<bool>,
    #[serde(skip_serializing)]
    pub has_old_password: bool,
    #[serde(skip_serializing)]
    pub is_first: bool,
    #[serde(skip_serializing)]
    pub is_last_administrator: bool,
    /// The user type: `Super` or `Normal`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_type: Option<String>,
    /// The user status: `enable` or `disable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_status: Option<String>,
    /// The roles of the user. A change of the user does not change them.
    #[serde(skip_serializing)]
    pub roles: Vec<auth::role::Role>,
}

impl User {
    pub fn is_admin(&self) -> bool {
        self.user_type.as_ref().is_some_and(|it| it.eq_ignore_ascii_case("super"))
    }

    pub fn is_enabled(&self) -> bool {
        self.user_status.as_ref().is_none_or(|it| it.eq_ignore_ascii_case("enable"))
    }
}

/// The permissions of a subject, such as `User:alice`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Acl {
    pub subject: String,
    pub policies: Vec<Policy>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Policy {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_type: Option<String>,
    pub entries: Vec<PolicyEntry>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyEntry {
    pub resource: String,
    pub actions: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_ips: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<String>,
}

/// Decodes a reply. Returns `None` if its body is empty, or if the user or policy does not exist.
fn if_any<T: DeserializeOwned>(
    answer: Result<protocol::frame::Command<'static>, Error>,
) -> Result<Option<T>, Error> {
    match answer {
        Ok(reply) if matches!(&*reply.body, b"" | b"null") => Ok(None),
        Ok(reply) => body(&reply).map(Some),
        Err(error) if error.is(ReplyCode::UserNotExist) || error.is(ReplyCode::PolicyNotExist) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

impl Cluster {
    pub async fn user(&self, address: &str, name: &str) -> Result<Option<User>, Error> {
        let request = GetUser { username: Some(name.to_owned()) };
        if_any(self.ask(address, &request).await.map(|(_, reply)| reply))
    }

    pub async fn users(&self, address: &str, filter: Option<String>) -> Result<Vec<User>, Error> {
        self.list(address, &ListUsers { filter }).await
    }

    /// Creates a user if `new` is set. Otherwise updates the fields that are not `None`.
    pub async fn put_user(&self, address: &str, user: &User, new: bool) -> Result<(), Error> {
        let username = Some(user.username.clone());
        let text = json::write(user, Dialect::Fastjson);
        if new {
            self.ask_with(address, &CreateUser { username }, text).await.map(drop)
        } else {
            self.ask_with(address, &UpdateUser { username }, text).await.map(drop)
        }
    }

    pub async fn delete_user(&self, address: &str, name: &str) -> Result<(), Error> {
        self.ask(address, &DeleteUser { username: Some(name.to_owned()) }).await.map(drop)
    }

    pub async fn acl(&self, address: &str, subject: &str) -> Result<Option<Acl>, Error> {
        let request = GetAcl { subject: Some(subject.to_owned()) };
        // An unknown subject is an error. `None` means that the subject exists and has no ACL.
        let (_, reply) = self.ask(address, &request).await?;
        if_any(Ok(reply))
    }

    pub async fn acls(
        &self,
        address: &str,
        subject: Option<String>,
        resource: Option<String>,
    ) -> Result<Vec<Acl>, Error> {
        let request = ListAcls { subject_filter: subject, resource_filter: resource };
        self.list(address, &request).await
    }

    async fn list<R: Request, T: DeserializeOwned>(
        &self,
        address: &str,
        request: &R,
    ) -> Result<Vec<T>, Error> {
        let mut all = Vec::new();
        let add = |page| {
            all.extend(if_any::<Vec<T>>(Ok(page))?.unwrap_or_default());
            Ok(())
        };
        match self.pages(address, R::CODE, Fields::of(request), add).await {
            Ok(()) => Ok(all),
            Err(error) => if_any(Err(error)).map(Option::unwrap_or_default),
        }
    }

    pub async fn put_acl(&self, address: &str, acl: &Acl, new: bool) -> Result<(), Error> {
        let subject = Some(acl.subject.clone());
        let text = json::write(acl, Dialect::Fastjson);
        if new {
            self.ask_with(address, &CreateAcl { subject }, text).await.map(drop)
        } else {
            self.ask_with(address, &UpdateAcl { subject }, text).await.map(drop)
        }
    }

    pub async fn delete_acl(
        &self,
        address: &str,
        subject: &str,
        resource: Option<String>,
    ) -> Result<(), Error> {
        let request = DeleteAcl { subject: Some(subject.to_owned()), policy_type: None, resource };
        self.ask(address, &request).await.map(drop)
    }
}
