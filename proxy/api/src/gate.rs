//! Authenticates callers: by HTTP Basic authentication (curl's `-u`), by Amazon's signature, by a bearer token of
//! the identity provider, or by the cookie of a sign-in.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use auth::copies::Lineage;
use auth::sessions::Session;
use auth::signature::{self, AMAZON, Posted};
use auth::temporary::{PERSON_PREFIX, is_of_person};
use auth::{Access, Asks, Claim, Credentials, Principal, Secret, Wrong};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use remoting::audit::{self, PendingChanges};
use remoting::clock;
use remoting::http::{Method, Request, StatusCode};
use remoting::process::Shutdown;
use schemars::JsonSchema;
use serde::Serialize;

use crate::attempts::Attempts;
use crate::caller::Caller;
use crate::cookie::Cookie;
use crate::error::{Error, Result};
use crate::oidc::{self, Person, Provider, Token};

/// The users of the cluster, as a proxy knows them.
pub trait Users: Send + Sync {
    fn asks(&self) -> Asks;

    /// Whether requests without credentials are served although authentication is enabled.
    fn is_permissive(&self) -> bool;

    /// Records that such a request was served.
    fn count_unsigned(&self, source: IpAddr);

    /// Calls `visit` with access data that includes the user `name`, if that user exists.
    fn look_up<'a>(
        &'a self,
        name: &'a str,
        visit: &'a mut (dyn FnMut(&Access) + Send),
    ) -> BoxFuture<'a, Result<()>>;

    /// Ends the session of `name` that began at this time, for all servers.
    fn end_session<'a>(&'a self, name: &'a str, begun_ms: i64) -> BoxFuture<'a, Result<()>>;
}

impl fmt::Debug for dyn Users + '_ {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Users")
    }
}

/// A cluster without access control.
#[derive(Debug)]
pub struct NoUsers;

impl Users for NoUsers {
    fn asks(&self) -> Asks {
        Asks::Nothing
    }

    fn is_permissive(&self) -> bool {
        false
    }

    fn count_unsigned(&self, _: IpAddr) {}

    fn look_up<'a>(
        &'a self,
        _: &'a str,
        _: &'a mut (dyn FnMut(&Access) + Send),
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn end_session<'a>(&'a self, _: &'a str, _: i64) -> BoxFuture<'a, Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

/// The settings of a proxy that concern access to the API.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The name of the cluster in permissions.
    pub cluster: String,
    /// The credentials that all processes of the cluster share.
    pub members: Option<Credentials>,
    /// Whether changes from the console are refused.
    pub is_console_read_only: bool,
    pub features: Features,
    pub single_sign_on: Option<oidc::Settings>,
    /// Without it, a user with a denied topic can read no topic of an archive, a bus or a flow.
    pub lineage: Option<Arc<dyn Lineage>>,
    /// The clusters to which definitions belong.
    pub owners: Option<Arc<dyn crate::owners::Owners>>,
    /// Without it, a Kafka name never stands for the topic of a bus.
    pub topics: Option<Arc<dyn crate::names::Topics>>,
    /// Receives a copy of each audit entry, for the history of the cluster.
    pub changes: Arc<PendingChanges>,
    /// Streams end when it is cancelled.
    pub shutdown: Shutdown,
}

/// The optional parts of the API that this proxy serves.
#[derive(Debug, Clone, Copy, Default, Serialize, JsonSchema)]
pub struct Features {
    /// Event buses and rules.
    pub events: bool,
    pub flows: bool,
    pub mirrors: bool,
}

/// The kind of connection on which a request arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    Plain,
    Encrypted,
    /// The port for probes and metrics has no TLS, so it serves no sign-in and ignores the cookie.
    Metrics,
}

/// The credentials in a request.
pub(crate) enum Proof<'a> {
    Missing,
    Password(String, Secret),
    Amazon(Result<Claim<'a>, Wrong>),
    Cookie(Cookie),
    Bearer(&'a str),
}

/// Authenticates the callers of one proxy.
#[derive(Debug)]
pub struct Gate {
    pub(crate) users: Box<dyn Users>,
    pub(crate) settings: Settings,
    pub(crate) attempts: Mutex<Attempts>,
    /// The part of every cookie's key that users do not know.
    pub(crate) cookie_secret: Secret,
    provider: Option<Provider>,
}

impl Gate {
    /// Without the cluster's credentials, cookies are signed with a random key and are valid only in this process.
    pub fn new(users: Box<dyn Users>, settings: Settings) -> std::io::Result<Self> {
        let shared = settings.members.as_ref().map(|members| members.secret.clone());
        let cookie_secret = shared.or_else(Secret::random);
        let cookie_secret =
            cookie_secret.ok_or_else(|| std::io::Error::other("cannot generate a random key"))?;
        let provider = settings.single_sign_on.clone().map(Provider::new).transpose()?;
        if provider.is_some() && (users.asks() != Asks::Whether || settings.members.is_none()) {
            return Err(std::io::Error::other(
                "oidcIssuer requires auth.enabled=true, and in a cluster also innerClientAuthenticationCredentials",
            ));
        }
        Ok(Self { users, settings, attempts: Mutex::default(), cookie_secret, provider })
    }

    pub(crate) fn provider(&self) -> Result<&Provider> {
        let message = "this proxy has no single sign-on; set oidcIssuer and oidcClientId";
        self.provider.as_ref().ok_or_else(|| Error::unsupported(message))
    }

    /// Makes temporary keys for a person who has a role.
    pub(crate) async fn issue(
        &self,
        person: &Person,
        source: IpAddr,
    ) -> Result<(Credentials, Caller)> {
        let lifetime_ms = self.provider()?.settings.session_ms;
        let mut issued = Err(Wrong::Missing);
        let mut visit = |access: &Access| {
            let expires_ms = person.until_ms.min(clock::now_ms() + lifetime_ms);
            let keys = access.issue_marked(&person.name, &person.groups, expires_ms, person.marks);
            issued = keys.and_then(|keys| {
                let principal = access.log_in(&keys.access_key, &keys.secret)?;
                let cluster = &self.settings.cluster;
                Ok((keys, Caller::user(source, principal, access, cluster, true, clock::now_ms())))
            });
        };
        self.users.look_up(PERSON_PREFIX, &mut visit).await?;
        issued.map_err(|wrong| match &wrong {
            Wrong::NoRole(user) => Error::new(StatusCode::FORBIDDEN, wrong.to_string())
                .code("noRole")
                .with("user", user.as_str())
                .with("groups", person.groups.clone()),
            Wrong::UnknownGroups(user) => Error::new(StatusCode::FORBIDDEN, wrong.to_string())
                .code("unknownGroups")
                .with("user", user.as_str()),
            _ => Error::new(StatusCode::UNAUTHORIZED, wrong.to_string()).code("invalidToken"),
        })
    }

    /// Returns the caller of a request. `takes_cookie` says whether the cookie of a sign-in counts for it.
    pub(crate) async fn caller(&self, request: &Request, takes_cookie: bool) -> Result<Caller> {
        let source = request.peer.ip();
        if self.users.asks() == Asks::Nothing {
            return Ok(Caller::unrestricted(source));
        }
        let message = match Proof::of(request, takes_cookie) {
            Proof::Password(name, secret) => return self.log_in(&name, &secret, source).await,
            Proof::Amazon(claim) => {
                let claim = claim.map_err(wrong_credentials)?;
                let prove = |access: &Access| access.authenticate(&claim);
                return self.prove(claim.user, source, clock::now_ms(), &prove).await;
            }
            Proof::Cookie(cookie) => {
                let prove = |access: &Access| self.verify(&cookie, access);
                let has_keys = is_of_person(&cookie.user);
                let begun_ms = if has_keys { clock::now_ms() } else { cookie.begun_ms() };
                match self.prove(&cookie.user, source, begun_ms, &prove).await {
                    Err(error) if error.status == StatusCode::UNAUTHORIZED => {
                        "the sign-in has expired or ended, or the user was changed; sign in again"
                    }
                    result => return result,
                }
            }
            Proof::Bearer(token) if self.provider.is_some() => {
                let person = Box::pin(self.provider()?.bearer(token)).await?;
                return Ok(self.issue(&person, source).await?.1);
            }
            Proof::Missing | Proof::Bearer(_) => {
                "send an access key and a secret key: curl -u ACCESS:SECRET"
            }
        };
        if authorization(request).is_empty() && self.users.is_permissive() {
            self.users.count_unsigned(source);
            return Ok(Caller::unsigned(source));
        }
        Err(Error::new(StatusCode::UNAUTHORIZED, message))
    }

    pub(crate) async fn log_in(
        &self,
        name: &str,
        secret: &Secret,
        source: IpAddr,
    ) -> Result<Caller> {
        self.prove(name, source, clock::now_ms(), &|access| access.log_in(name, secret)).await
    }

    /// Fails if a session has ended since its request began.
    pub(crate) async fn resume(&self, session: &Session) -> Result<()> {
        let mut resumed = Ok(());
        let mut visit = |access: &Access| {
            resumed = match access.resume(session) {
                // The keys for a bearer token may expire before the token does.
                Ok(_) | Err(Wrong::Expired) => Ok(()),
                Err(wrong) => Err(Error::new(StatusCode::UNAUTHORIZED, wrong.to_string())),
            };
        };
        self.users.look_up(session.name(), &mut visit).await?;
        resumed
    }

    /// Ends the session of a request's cookie or temporary keys, and so of all their copies.
    pub(crate) async fn sign_out(&self, request: &Request) -> Result<()> {
        let cookie_ms = match Proof::of(request, true) {
            Proof::Cookie(cookie) => Some(cookie.begun_ms()),
            Proof::Password(name, _) if is_of_person(&name) => None,
            _ => return Ok(()),
        };
        let caller = match self.caller(request, true).await {
            Err(error) if error.status.is_client_error() => return Ok(()),
            caller => caller?,
        };
        let Some(principal) = caller.principal() else { return Ok(()) };
        let Some(begun_ms) = principal.begun_ms().or(cookie_ms) else { return Ok(()) };

        self.users.end_session(principal.name(), begun_ms).await?;
        let source = caller.source();
        tracing::info!(target: audit::TARGET, user = principal.name(), %source, "a user signed out");
        Ok(())
    }

    fn verify(&self, cookie: &Cookie, access: &Access) -> Result<Principal, Wrong> {
        if access.ended_sessions.contains(&cookie.user, cookie.begun_ms())
            && !is_of_person(&cookie.user)
        {
            return Err(Wrong::Ended);
        }
        let members = self.settings.members.as_ref().filter(|it| it.access_key == cookie.user);
        let own = access.secrets_of(&cookie.user);
        let mut secrets = members.into_iter().flat_map(Credentials::secrets).chain(&own);
        // During a rotation, another proxy may have signed the cookie with the cluster's second secret.
        let of_cluster = || self.settings.members.iter().flat_map(Credentials::secrets);
        let fits = |secret: &&Secret| {
            let mut all = std::iter::once(&self.cookie_secret).chain(of_cluster().skip(1));
            all.any(|cluster| cookie.is_valid(secret, cluster, clock::now_ms()))
        };
        let secret = secrets.find(fits);
        access.log_in(&cookie.user, secret.ok_or_else(|| Wrong::Unfitting(String::new()))?)
    }

    async fn prove(
        &self,
        name: &str,
        source: IpAddr,
        begun_ms: i64,
        prove: &(dyn Fn(&Access) -> Result<Principal, Wrong> + Sync),
    ) -> Result<Caller> {
        let authorizes = self.users.asks() == Asks::Whether;
        let mut caller = Err(Wrong::Unfitting(String::new()));
        let mut visit = |access: &Access| {
            caller = prove(access).map(|principal| {
                Caller::user(
                    source,
                    principal,
                    access,
                    &self.settings.cluster,
                    authorizes,
                    begun_ms,
                )
            });
        };
        self.users.look_up(name, &mut visit).await?;
        caller.map_err(wrong_credentials)
    }
}

impl<'a> Proof<'a> {
    pub(crate) fn of(request: &'a Request, takes_cookie: bool) -> Self {
        let given = authorization(request);
        // Amazon's signature does not cover the path, so it counts only on Amazon's route.
        if given.starts_with(AMAZON) && amazon_operation(request).is_some() {
            let date_time = request.header("x-amz-date").unwrap_or_default();
            let posted = Posted { authorization: given, date_time, body: &request.body };
            let header = |name: &str| request.header(name);
            return Self::Amazon(signature::of_amazon(posted, header, clock::now_ms()));
        }
        // A reverse proxy with a password of its own makes the browser send that one too, so the cookie comes first.
        let cookie = takes_cookie.then(|| Cookie::read(&request.headers)).flatten();
        let password = || basic(given).map(|(name, secret)| Self::Password(name, secret));
        let token = || bearer(request).map(Self::Bearer);
        cookie.map(Self::Cookie).or_else(password).or_else(token).unwrap_or(Self::Missing)
    }

    /// The name of the user that the request claims to come from.
    pub(crate) fn user(self, settings: &Settings) -> Option<String> {
        match self {
            Self::Password(name, _) => Some(name),
            Self::Amazon(Ok(claim)) => Some(claim.user.to_owned()),
            Self::Cookie(cookie) => Some(cookie.user),
            Self::Bearer(token) => {
                let settings = settings.single_sign_on.as_ref()?;
                let token = Token::parse(token).ok()?;
                Some(format!("{PERSON_PREFIX}{}", token.name(settings)?))
            }
            Self::Missing | Self::Amazon(Err(_)) => None,
        }
    }
}

/// The operation of a request to Amazon's API.
pub(crate) fn amazon_operation(request: &Request) -> Option<&str> {
    let is_amazon =
        request.method == Method::POST && request.path == "/" && request.query.is_empty();
    request.header("x-amz-target").filter(|_| is_amazon)
}

fn authorization(request: &Request) -> &str {
    request.header("authorization").unwrap_or_default()
}

/// The token of `Authorization: Bearer`.
pub(crate) fn bearer(request: &Request) -> Option<&str> {
    let (scheme, token) = authorization(request).split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// The name and the secret of `Authorization: Basic`.
fn basic(given: &str) -> Option<(String, Secret)> {
    let text = STANDARD.decode(given.strip_prefix("Basic ")?.trim()).ok()?;
    let text = String::from_utf8(text).ok()?;
    let (name, secret) = text.split_once(':')?;
    Some((name.to_owned(), Secret::new(secret)))
}

fn wrong_credentials(wrong: Wrong) -> Error {
    Error::new(StatusCode::UNAUTHORIZED, wrong.to_string()).code("wrongCredentials")
}
