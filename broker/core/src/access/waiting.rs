//! The checks that a request repeats after a wait, because its group or its user may have been changed meanwhile.

use std::net::IpAddr;

use auth::sessions::Session;
use auth::{Action, Kind, Named};
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;

use super::permit::on_topic;
use crate::answer::Context;
use crate::broker::Broker;

/// The sender of a request that waits for messages. It is empty if no user was authenticated here: a proxy checks its
/// own clients.
#[derive(Debug, Default)]
pub struct Waiter(Option<WaitingUser>);

#[derive(Debug)]
struct WaitingUser {
    session: Session,
    source: IpAddr,
    /// The actions of which the user needs one; `None` if the request needs no permission.
    any: Option<&'static [Action]>,
}

impl Waiter {
    pub(crate) fn of(context: &Context<'_>) -> Self {
        let Context { broker, principal, peer, needs, request, .. } = context;
        Self(principal.filter(|principal| !principal.is_member()).map(|principal| {
            let config = broker.config.load();
            let needs_permission =
                config.authorizes && !config.authorization_whitelist.has(request.code);
            WaitingUser {
                session: broker.state.users.access().begin(principal.clone(), clock::now_ms()),
                source: peer.remote.ip(),
                any: needs_permission.then_some(needs.any),
            }
        }))
    }

    /// Fails if the request may no longer consume `topic` in `group`.
    pub(crate) fn check(&self, broker: &Broker, group: &str, topic: &str) -> Result<(), Refusal> {
        if is_disabled(broker, group) {
            return Err(disabled(group));
        }
        self.check_user(broker, Some(group), [topic])
    }

    /// Fails if the user was disabled or deleted, or has lost the permission for the group or one of the topics.
    pub(crate) fn check_user<'t>(
        &self,
        broker: &Broker,
        group: Option<&str>,
        topics: impl IntoIterator<Item = &'t str>,
    ) -> Result<(), Refusal> {
        let Some(WaitingUser { session, source, any }) = &self.0 else { return Ok(()) };
        let refusal = |remark: String| Refusal::new(ReplyCode::NoPermission, remark);
        let access = broker.state.users.access();
        let principal = access.resume(session).map_err(|wrong| refusal(wrong.to_string()))?;

        let Some(any) = *any else { return Ok(()) };
        let mut check = |named: Named<'_>, any: &[Action]| {
            let allowed = access.authorize(&principal, named, any, *source);
            allowed.map_err(|denied| refusal(denied.to_string()))
        };
        if let Some(name) = group {
            check(Named { kind: Kind::Group, name }, any)?;
        }
        topics.into_iter().try_for_each(|topic| on_topic(&mut check, topic, any))
    }
}

pub(crate) fn is_disabled(broker: &Broker, group: &str) -> bool {
    broker.state.groups.get(group).is_some_and(|config| !config.consume_enable)
}

/// The refusal for a disabled group. Clients and proxies recognize it by RocketMQ's words.
pub(crate) fn disabled(group: &str) -> Refusal {
    Refusal::new(ReplyCode::NoPermission, format!("subscription group no permission, {group}"))
}
