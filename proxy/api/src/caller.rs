//! The user who made a request, and the permissions of that user.

use std::net::IpAddr;
use std::sync::Arc;

use auth::copies::{self, Denials, Lineage};
use auth::sessions::Session;
use auth::{Access, Action, CopyCheck, Kind, Named, Permissions, Principal, Sight};
use remoting::http::StatusCode;

use crate::error::{Error, Result};
use crate::names::{Topics, Translations};
use crate::owners::Neighbours;
use crate::permission::{Need, READ, SUBSCRIBE};

/// The caller of a route. It holds a copy of the user's policies, so its questions never wait for a broker.
#[derive(Debug, Clone)]
pub struct Caller {
    source: IpAddr,
    /// `None` without access control, and for an unsigned request in permissive mode.
    user: Option<Arc<User>>,
    /// The request has no credentials, and is served only because of the permissive mode.
    is_unsigned: bool,
    /// The request comes from a console that may not make changes.
    pub(crate) is_read_only: bool,
    pub(crate) lineage: Option<Arc<dyn Lineage>>,
    pub(crate) topics: Option<Arc<dyn Topics>>,
    pub(crate) neighbours: Neighbours,
}

/// Decides which messages of a retry, dead-letter, delay or transaction topic a caller may read.
#[derive(Debug, Clone)]
pub struct Readable {
    caller: Caller,
    topic: String,
    /// The caller has access only through the group, which does not include the contents of other topics.
    is_of_group: bool,
}

#[derive(Debug)]
struct User {
    principal: Principal,
    session: Session,
    permissions: Permissions,
    roles: Vec<String>,
    sight: Sight,
    /// Without authorization, policies do not apply: every user reads and publishes, and only super users make changes.
    authorizes: bool,
}

impl Caller {
    /// The text that replaces such an error; see [`Caller::only_views`].
    pub const HIDDEN_REASON: &str = auth::role::HIDDEN_REASON;

    /// A caller who may do everything, as all callers may without access control.
    pub fn unrestricted(source: IpAddr) -> Self {
        Self {
            source,
            user: None,
            is_unsigned: false,
            is_read_only: false,
            lineage: None,
            topics: None,
            neighbours: Neighbours::default(),
        }
    }

    pub(crate) fn unsigned(source: IpAddr) -> Self {
        Self { is_unsigned: true, ..Self::unrestricted(source) }
    }

    pub(crate) fn user(
        source: IpAddr,
        principal: Principal,
        known: &Access,
        cluster: &str,
        authorizes: bool,
        begun_ms: i64,
    ) -> Self {
        let session = known.begin(principal.clone(), begun_ms);
        let permissions = known.permissions(&principal);
        let roles = known.role_names(&principal);
        let sight = if authorizes {
            Sight::of(known, &principal, cluster, source)
        } else {
            Sight::default()
        };
        Self {
            user: Some(Arc::new(User {
                principal,
                session,
                permissions,
                roles,
                sight,
                authorizes,
            })),
            ..Self::unrestricted(source)
        }
    }

    /// The name of the user, if the request was authenticated.
    pub fn name(&self) -> Option<&str> {
        self.principal().map(Principal::name)
    }

    pub fn principal(&self) -> Option<&Principal> {
        self.user.as_ref().map(|user| &user.principal)
    }

    /// The sign-in of a cookie, or else the request itself.
    pub fn session(&self) -> Option<&Session> {
        self.user.as_ref().map(|user| &user.session)
    }

    pub(crate) fn roles(&self) -> &[String] {
        self.user.as_ref().map_or(&[], |user| &user.roles)
    }

    pub(crate) fn expires_ms(&self) -> Option<i64> {
        self.principal()?.expires_ms()
    }

    /// The address of the client.
    pub fn source(&self) -> IpAddr {
        self.source
    }

    /// Whether the caller may do everything.
    pub fn is_super(&self) -> bool {
        self.principal().is_none_or(Principal::is_super)
    }

    /// The users, roles, clients and other names that the caller sees in an answer about the cluster.
    pub fn sight(&self) -> Sight {
        self.user.as_ref().map(|user| user.sight.clone()).unwrap_or_default()
    }

    /// Refuses the member of a team.
    pub(crate) fn require_all_names(&self, cluster: &str) -> Result<()> {
        let Some(user) = self.name().filter(|_| self.sight().is_team()) else { return Ok(()) };
        let denied = auth::Denied::of_team(user, cluster, self.source);
        Err(Error::new(StatusCode::FORBIDDEN, denied.to_string())
            .code("forbidden")
            .with("user", user)
            .with("resource", format!("Cluster:{cluster}"))
            .with("actions", vec!["Get", "List"]))
    }

    /// Whether the caller may do one of the actions on a resource.
    pub fn may(&self, kind: Kind, name: &str, any: &[Action]) -> bool {
        match self.restricted() {
            _ if self.neighbours.check_resource(kind, name).is_err() => false,
            None => true,
            Some(user) if !user.authorizes => !any.iter().any(is_change),
            Some(user) => {
                let named = resource(kind, name);
                let decision = user.permissions.decide(named, any, self.source);
                decision == Some(auth::Decision::Allow) && self.denied_source(named, any).is_none()
            }
        }
    }

    /// Whether the caller sees a resource only through `View`. Its errors are then hidden, because they can quote messages.
    pub fn only_views(&self, kind: Kind, name: &str) -> bool {
        self.may(kind, name, &[Action::View]) && !self.may(kind, name, READ)
    }

    /// Fails with an error that names the missing permission, unless [`Caller::may`] returns true.
    pub fn require(&self, kind: Kind, name: &str, any: &[Action]) -> Result<()> {
        self.neighbours.check_resource(kind, name)?;
        let Some(user) = self.restricted() else { return Ok(()) };
        if !user.authorizes {
            return if any.iter().any(is_change) { self.require_super() } else { Ok(()) };
        }
        let named = resource(kind, name);
        user.permissions.authorize(&user.principal, named, any, self.source).map_err(|denied| {
            let actions: Vec<&str> = any.iter().map(|action| action.name()).collect();
            Error::new(StatusCode::FORBIDDEN, denied.to_string())
                .code("forbidden")
                .with("user", user.principal.name())
                .with("resource", named.to_string())
                .with("actions", actions)
        })?;
        self.denied_source(named, any).map_or(Ok(()), |topic| Err(self.copy_refusal(&topic, any)))
    }

    /// The check for each message of a topic, or `None` if the permission for the topic covers all of its messages.
    pub fn readable(&self, topic: &str) -> Option<Readable> {
        self.restricted().filter(|user| user.authorizes && copies::is_mixed(topic))?;
        let is_of_group =
            protocol::name::retry_group(topic).is_some() || !self.may(Kind::Topic, topic, READ);
        Some(Readable { caller: self.clone(), topic: topic.to_owned(), is_of_group })
    }

    /// The check for the messages that the caller consumes from a topic.
    pub fn copy_check(&self, topic: &str) -> CopyCheck {
        let user = self.restricted().filter(|user| user.authorizes);
        let check = |user: &User| {
            CopyCheck::with(&user.permissions, user.principal.name(), topic, SUBSCRIBE, self.source)
        };
        // The only failure is an unknown source, which `require` has judged with the lineage.
        user.and_then(|it| check(it).ok()).unwrap_or_default()
    }

    /// A denied topic whose messages a resource contains.
    fn denied_source(&self, holder: Named<'_>, any: &[Action]) -> Option<String> {
        copies::reads_copies(holder, any).then(|| self.denials(holder, any)?.of_holder()).flatten()
    }

    fn denials<'a>(&'a self, holder: Named<'a>, any: &'a [Action]) -> Option<Denials<'a>> {
        let source = self.source;
        let lineage = self.lineage.as_deref();
        Some(Denials { permissions: self.permissions()?, source, lineage, holder, any })
    }

    fn copy_refusal(&self, topic: &str, any: &[Action]) -> Error {
        let user = self.name().unwrap_or_default();
        let resource = format!("Topic:{topic}");
        let message = format!(
            "user {user} may not read {resource}, and this request could show copies of its messages"
        );
        Error::new(StatusCode::FORBIDDEN, message)
            .code("forbidden")
            .with("user", user)
            .with("resource", resource)
            .with("actions", Vec::from_iter(any.iter().map(|action| action.name())))
    }

    pub fn require_super(&self) -> Result<()> {
        let Some(user) = self.restricted() else { return Ok(()) };
        let name = user.principal.name();
        let message =
            format!("user {name} is not permitted to do this; it requires a user of type Super");
        Err(Error::new(StatusCode::FORBIDDEN, message).code("superUserRequired").with("user", name))
    }

    /// Refuses a request that only the permissive mode admits without credentials.
    pub fn require_signed(&self) -> Result<()> {
        let message =
            "this request needs credentials even with auth.mode=permissive: curl -u ACCESS:SECRET";
        if self.is_unsigned { Err(Error::new(StatusCode::UNAUTHORIZED, message)) } else { Ok(()) }
    }

    /// Refuses a request from a read-only console.
    pub fn require_writable(&self) -> Result<()> {
        if !self.is_read_only {
            return Ok(());
        }
        let message = "the console is read-only, because this proxy has consoleReadOnly=true";
        Err(Error::new(StatusCode::FORBIDDEN, message).code("readOnly"))
    }

    /// Like [`Self::require_all`], for topics and groups that have the names that a request has written.
    pub(crate) async fn require_written(&self, mut needs: Option<Vec<Need>>) -> Result<()> {
        let mut names = Translations::default();
        let written = needs.as_deref_mut().unwrap_or_default();
        names.apply_to_needs(written, self.topics.as_deref()).await?;
        self.require_all(needs.as_deref()).map_err(|error| names.restore(error))
    }

    /// Requires all permissions in `needs`, or a super user if it is `None`.
    fn require_all(&self, needs: Option<&[Need]>) -> Result<()> {
        let Some(needs) = needs else { return self.require_super() };
        needs.iter().try_for_each(|(kind, name, any)| self.require(*kind, name, any))?;
        // Flows and buses read with the proxy's credentials, so their single messages are never checked.
        let is_delegated = needs.iter().any(|it| matches!(it.0, Kind::Flow | Kind::Bus));
        if !is_delegated || !self.restricted().is_some_and(|user| user.authorizes) {
            return Ok(());
        }
        let denied = needs.iter().find_map(|(kind, name, any)| {
            (*kind == Kind::Topic && *any == SUBSCRIBE && copies::is_mixed(name)).then_some(())?;
            self.denials(copies::resource_of(name), any)?.of_unknown_source()
        });
        denied.map_or(Ok(()), |topic| Err(self.copy_refusal(&topic, SUBSCRIBE)))
    }

    pub(crate) fn permissions(&self) -> Option<&Permissions> {
        self.user.as_ref().map(|user| &user.permissions)
    }

    fn restricted(&self) -> Option<&User> {
        self.user.as_deref().filter(|user| !user.principal.is_super())
    }
}

impl Readable {
    /// Whether the caller may read the message with these encoded properties. `stored_in` is the topic in its record.
    pub fn allows(&self, stored_in: &str, properties: &[u8]) -> bool {
        self.missing_topic(stored_in, properties).is_none()
    }

    pub fn require(&self, stored_in: &str, properties: &[u8]) -> Result<()> {
        self.missing_topic(stored_in, properties)
            .map_or(Ok(()), |it| Err(self.caller.copy_refusal(&it, READ)))
    }

    /// The topic for which the caller lacks the permission that this message requires.
    fn missing_topic(&self, stored_in: &str, properties: &[u8]) -> Option<String> {
        let Self { caller, topic, is_of_group } = self;
        let required = copies::consumed_topic(stored_in, properties).unwrap_or(topic);
        if *is_of_group && !caller.may(Kind::Topic, required, READ) {
            return Some(required.to_owned());
        }
        caller.denials(resource(Kind::Topic, topic), READ)?.of_message(stored_in, properties)
    }
}

fn is_change(action: &Action) -> bool {
    matches!(action, Action::Create | Action::Update | Action::Delete)
}

/// As on brokers, the policy of a group covers its retry topic.
fn resource(kind: Kind, name: &str) -> Named<'_> {
    match kind {
        Kind::Topic => copies::resource_of(name),
        Kind::GroupAndTopic => Named { kind: Kind::Group, name },
        _ => Named { kind, name },
    }
}
