//! A second permission check, for requests whose topic is known only from the stored message.

use std::net::IpAddr;

use auth::{Action, CopyCheck, Kind, Named, Principal, Sight};
use protocol::light;
use protocol::name;
use protocol::properties;
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};

use crate::answer::Context;
use crate::broker::Broker;

pub type Check<'c> = dyn FnMut(Named<'_>, &[Action]) -> Result<(), Refusal> + 'c;

/// Who asks, and what for.
#[derive(Debug, Clone)]
pub struct Permit {
    principal: Option<Principal>,
    source: IpAddr,
    any: &'static [Action],
}

impl Permit {
    pub fn of(context: &Context<'_>) -> Self {
        Self {
            principal: context.principal.cloned(),
            source: context.peer.remote.ip(),
            any: context.needs.any,
        }
    }

    /// Refuses a message that whoever asks may not have to do with.
    pub fn check(&self, broker: &Broker, message: &Record<'_>) -> Result<(), Refusal> {
        let Some(principal) = &self.principal else { return Ok(()) };
        if principal.is_super() || !broker.config.load().authorizes {
            return Ok(());
        }
        // What waits for something lies in a topic of the system's, and says where it belongs.
        let real = properties::get_str(message.properties, properties::name::REAL_TOPIC);
        let topic = real.filter(|_| name::is_system_topic(message.topic)).unwrap_or(message.topic);
        let access = broker.state.users.access();
        let mut check = |named: Named<'_>, any: &[Action]| {
            let allowed = access.authorize_remoting(principal, named, any, self.source);
            allowed.map_err(|denied| Refusal::new(ReplyCode::NoPermission, denied.to_string()))
        };
        on_topic(&mut check, topic, self.any)?;
        if self.any.contains(&Action::Pub) {
            return Ok(());
        }
        CopyCheck::new(&access, principal, topic, self.any, self.source)?.record(message)
    }
}

/// The check for the records that a request reads from `topic`.
#[inline]
pub(crate) fn copy_check(context: &Context<'_>, topic: &str) -> Result<CopyCheck, Refusal> {
    let Context { broker, principal, peer, needs, .. } = context;
    match principal {
        Some(it) if CopyCheck::applies_to(topic) && broker.config.load().authorizes => {
            CopyCheck::new(&broker.state.users.access(), it, topic, needs.any, peer.remote.ip())
        }
        _ => Ok(CopyCheck::default()),
    }
}

/// Retries are the group's own, whoever reads or writes them.
pub(super) fn on_topic(check: &mut Check<'_>, topic: &str, any: &[Action]) -> Result<(), Refusal> {
    // The light queue of a lite topic is as open as its parent.
    let topic = light::lite_topic(topic).map_or(topic, |(parent, _)| parent);
    match name::retry_group(topic) {
        Some(group) => check(Named { kind: Kind::Group, name: group }, on_retries(any)),
        None => check(Named { kind: Kind::Topic, name: topic }, any),
    }
}

/// The actions on a group that allow one of `any` on its retry topic.
fn on_retries(any: &[Action]) -> &'static [Action] {
    use Action::{Create, Delete, Get, Sub, Update, View};
    if View.covers(any) {
        &[Sub, Get, View]
    } else if any.contains(&Sub) {
        &[Sub, Get]
    } else {
        &[Sub, Create, Update, Delete]
    }
}

/// Whether the caller may also do one of these actions, beyond those that the request needs.
pub fn also_allows(context: &Context<'_>, named: Named<'_>, any: &[Action]) -> bool {
    let Context { broker, principal, peer, .. } = context;
    principal.filter(|_| broker.config.load().authorizes).is_none_or(|principal| {
        broker.state.users.access().authorize(principal, named, any, peer.remote.ip()).is_ok()
    })
}

/// The names that the reply to a request may have.
pub fn sight(context: &Context<'_>) -> Sight {
    let Context { broker, principal, peer, .. } = context;
    let config = broker.config.load();
    principal.filter(|_| config.authorizes).map_or_else(Sight::default, |principal| {
        Sight::of(&broker.state.users.access(), principal, &config.cluster, peer.remote.ip())
    })
}

/// Refuses whoever is asked who they are, and has limits.
pub fn takes_super(context: &Context<'_>, remark: &'static str) -> Result<(), Refusal> {
    let is_asked = context.broker.config.load().authenticates && !context.peer.is_inside;
    if is_asked && !context.principal.is_some_and(Principal::is_super) {
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }
    Ok(())
}
