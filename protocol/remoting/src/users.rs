//! A cache of the brokers' users, for processes that do not store users.
//! Each user is fetched by name and cached for a few seconds.

use std::sync::Arc;
use std::time::Duration;

use auth::role::Role;
use auth::sessions::{EndedSessions, SessionsQuery};
use auth::temporary::{PERSON_PREFIX, is_of_person};
use auth::{
    ALL_USERS, Access, Acl, Credentials, NAME_BYTES_MAX, User, UserInfo, UserStatus, UserType,
};
use futures_util::future::BoxFuture;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::auth::{GetAcl, GetUser};
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use crate::cache::{Cache, Fetch, Rules};
use crate::clock;
use crate::pool::{Failed, Pool, successful};

/// A change to a user takes effect within this time, as long as the brokers respond.
pub const CACHED_MAX: Duration = Duration::from_secs(10);
const RULES: Rules =
    Rules { refresh: Duration::from_secs(3), expire: CACHED_MAX, entries_max: 10_000 };
/// The maximum number of brokers that are queried for one user. All brokers should have the same users.
const ASKED_MAX: usize = 3;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// A future that yields the addresses of the brokers. It is created only when a user must be fetched.
pub type Brokers = BoxFuture<'static, Result<Vec<String>, Failed>>;

/// Looks up users and their permissions at brokers, and caches them.
#[derive(Debug)]
pub struct Users {
    own: Credentials,
    pool: Pool,
    /// The access rights of this cluster's own processes, which need no lookup.
    members: Arc<Access>,
    nobody: Arc<Access>,
    known: Arc<Cache<Access>>,
}

impl Users {
    /// Queries brokers through `pool` and signs with `own`. The brokers must have the same credentials, because they
    /// share the secrets of users only with such callers, encrypted with these credentials.
    pub fn new(own: Credentials, pool: Pool) -> Arc<Self> {
        let pool = pool.signing_as(Some(own.clone()));
        let members = Access::new(Some(own.clone()));
        let members = members.into();
        let nobody = Arc::default();
        Arc::new(Self { own, pool, members, nobody, known: Cache::new(RULES) })
    }

    /// Returns the user `name` and its permissions. An unknown user is not an error: the result then permits nothing.
    pub async fn of(
        self: &Arc<Self>,
        name: &str,
        brokers: impl FnOnce() -> Brokers,
    ) -> Result<Arc<Access>, Failed> {
        if let Some(members) = self.members(name) {
            return Ok(members);
        }
        // All persons share one entry, which holds the roles.
        let name = if is_of_person(name) { PERSON_PREFIX } else { name };
        if name.len() > NAME_BYTES_MAX {
            return Ok(self.nobody.clone());
        }
        let ask = || {
            let users = self.clone();
            let name = name.to_owned();
            let brokers = brokers();
            Box::pin(async move { users.ask(&name, brokers.await?).await.map(Some) })
                as Fetch<Access>
        };
        let known = self.known.get(name, ask).await?;
        Ok(known.unwrap_or_else(|| self.nobody.clone()))
    }

    /// Makes the next lookup of `name` ask a broker, after this process has changed the user or its sessions.
    pub fn doubt(&self, name: &str) {
        self.known.doubt(if is_of_person(name) { PERSON_PREFIX } else { name });
    }

    /// The access rights of this cluster's own processes, if `name` is their access key.
    pub fn members(&self, name: &str) -> Option<Arc<Access>> {
        (name == self.own.access_key).then(|| self.members.clone())
    }

    async fn ask(&self, name: &str, brokers: Vec<String>) -> Result<Access, Failed> {
        let nobody = "no broker is available yet to look up users and permissions";
        let mut failure = brokers.is_empty().then(|| refused(nobody));
        for address in brokers.iter().take(ASKED_MAX) {
            match self.ask_one(name, address).await {
                Ok(Some(mut access)) => {
                    if let Some(ended) = self.ask_ended(name, address).await? {
                        access.ended_sessions = ended;
                        access.put_acl(ALL_USERS, self.ask_acl_for_all(address).await?);
                    }
                    return Ok(access);
                }
                Ok(None) => {}
                Err(error) => failure = Some(error),
            }
        }
        let nobody =
            if name == PERSON_PREFIX { self.persons(Vec::new()) } else { Access::default() };
        failure.map_or(Ok(nobody), Err)
    }

    async fn ask_acl_for_all(&self, address: &str) -> Result<Acl, Failed> {
        match self.ask_acl(ALL_USERS, address).await {
            Err(failed) if failed.has_code(ReplyCode::UserNotExist) => Ok(Acl::default()),
            acl => acl,
        }
    }

    async fn ask_acl(&self, name: &str, address: &str) -> Result<Acl, Failed> {
        let request = GetAcl { subject: Some(format!("User:{name}")) };
        let (_, reply) = self.pool.ask(address, &request, Vec::new(), ANSWER_TIMEOUT).await?;
        if reply.body.is_empty() { Ok(Acl::default()) } else { read(&reply.body) }
    }

    /// Returns `None` for a broker of RocketMQ, which has neither this table nor ACLs for all users.
    async fn ask_ended(&self, name: &str, address: &str) -> Result<Option<EndedSessions>, Failed> {
        let query = SessionsQuery { name: Some(name.to_owned()), digest: None };
        let query = json::write(&query, Dialect::Standard);
        let code = RequestCode::GetEndedSessions;
        match self.pool.ask_plain(address, code, query, ANSWER_TIMEOUT).await {
            Err(failed) if failed.has_code(ReplyCode::RequestCodeNotSupported) => Ok(None),
            reply => read(&reply?.body).map(Some),
        }
    }

    fn persons(&self, roles: Vec<Role>) -> Access {
        let mut access = Access::new(Some(self.own.clone())).with_clock(clock::now_ms);
        roles.into_iter().for_each(|role| access.put_role(role));
        access
    }

    async fn ask_roles(&self, address: &str) -> Result<Option<Access>, Failed> {
        let request = Command::request(RequestCode::ListRoles.to_wire(), &Empty {});
        let reply = successful(self.pool.call(address, request, ANSWER_TIMEOUT).await?)?;
        let roles: Vec<Role> = read(&reply.body)?;
        // A broker group that was just added has no roles yet.
        Ok((!roles.is_empty()).then(|| self.persons(roles)))
    }

    async fn ask_one(&self, name: &str, address: &str) -> Result<Option<Access>, Failed> {
        if name == PERSON_PREFIX {
            return self.ask_roles(address).await;
        }
        let user = GetUser { username: Some(name.to_owned()) };
        let (_, reply) = self.pool.ask(address, &user, Vec::new(), ANSWER_TIMEOUT).await?;
        if reply.body.is_empty() {
            return Ok(None);
        }
        let info: UserInfo = read(&reply.body)?;
        let secret = info.password.and_then(|text| self.own.open(name, &text).ok());
        let secret = secret.ok_or_else(|| {
            refused(format!(
                "broker {address} did not share its users with this process; give the broker and this process the \
                 same innerClientAuthenticationCredentials"
            ))
        })?;
        let mut access = Access::default();
        let named = |text: &Option<String>| text.clone().unwrap_or_default();
        access.put_user(User {
            name: name.to_owned(),
            secret,
            old_secret: info.old_password.and_then(|text| self.own.open(name, &text).ok()),
            kind: UserType::named(&named(&info.user_type)).unwrap_or_default(),
            // A missing or unknown status disables the user.
            status: UserStatus::named(&named(&info.user_status)).unwrap_or(UserStatus::Disable),
        });
        info.roles.into_iter().for_each(|role| access.put_role(role));
        access.put_acl(name, self.ask_acl(name, address).await?);
        Ok(Some(access))
    }
}

fn read<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, Failed> {
    json::read(body).map_err(|error| Failed::Unreadable(error.to_string()))
}

fn refused(remark: impl Into<String>) -> Failed {
    Failed::Refused { code: ReplyCode::SystemError.to_wire(), remark: remark.into() }
}
