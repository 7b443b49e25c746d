//! Chooses the producers that may get the check of a transaction, and their order.
//!
//! Only the application that sent a half message knows its outcome; another one would roll it back. The check therefore
//! goes to the sender, or else to a producer of the same user. A proxy is one member of the producer group for all its
//! gRPC clients. It returns a check for which it has no producer, and the broker then takes the next step.

use auth::{Action, Kind, Named, Principal, signature, temporary};
use broker_state::clients::Member;
use broker_state::config::Config;
use protocol::frame::Command;
use protocol::header::transaction::{SENDER_ID, SENDER_USER};
use protocol::properties::{self, name as property};
use protocol::record::Record;

use crate::broker::Broker;

/// One attempt to deliver a check.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) member: Member,
    /// Whether a proxy must return the check unless the sender itself is its client.
    pub(super) only_sender: bool,
}

/// Names the user of a send in its half message. A proxy that signs with the cluster credentials has done so itself.
pub fn name_user(config: &Config, request: &Command<'_>, half: &mut Vec<u8>) {
    let is_proxy = |key: &str| config.members.as_ref().is_some_and(|it| it.access_key == key);
    let signer = signature::signer(request).filter(|key| config.authenticates && !is_proxy(key));
    if let Some(key) = signer.filter(|_| !properties::contains(half, SENDER_USER)) {
        let user = temporary::person(key).unwrap_or_else(|| key.to_owned());
        properties::set(half, SENDER_USER, user.as_bytes());
    }
}

/// The members that can be asked about a half message. Any client may join a producer group, and a check carries the
/// message, so a member also needs the permission to send to its topic.
pub fn producers(broker: &Broker, half: &[u8]) -> Vec<Member> {
    let text = |name| properties::get_str(half, name).unwrap_or_default();
    let mut members = broker.clients.producer_group(text(property::PRODUCER_GROUP));

    if let Some(user) = properties::get_str(half, SENDER_USER) {
        let stands_for_user = |who: &Principal| who.is_member() || who.name() == user;
        members.retain(|member| member.principal.as_ref().is_none_or(stands_for_user));
    }
    if broker.config.load().authorizes {
        let topic = Named { kind: Kind::Topic, name: text(property::REAL_TOPIC) };
        let access = broker.state.users.access();
        members.retain(|Member { principal, peer, .. }| {
            let may_send = |who| access.still_allows(who, topic, &[Action::Pub], peer.remote.ip());
            principal.as_ref().is_none_or(may_send)
        });
    }
    members
}

/// The steps of one check. `turn` makes another member come first in each check.
pub(super) fn steps(broker: &Broker, half: &Record<'_>, turn: usize) -> Vec<Step> {
    let mut members = producers(broker, half.properties);
    let first = turn.checked_rem(members.len()).unwrap_or(0);
    members.rotate_left(first);
    // A remoting producer sends its messages and its heartbeats on the same connection.
    members.sort_by_key(|member| member.peer.remote != half.born_host);

    let seeks_sender = members.len() > 1 && properties::contains(half.properties, SENDER_ID);
    let rounds: &[bool] = if seeks_sender { &[true, false] } else { &[false] };
    let round = |only_sender: &bool| {
        let only_sender = *only_sender;
        members.iter().map(move |member| Step { member: member.clone(), only_sender })
    };
    rounds.iter().flat_map(round).collect()
}
