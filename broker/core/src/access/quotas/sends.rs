//! Applies the quotas of users, topics and teams to the messages that a request stores.

use std::sync::Arc;

use auth::Principal;
use auth::quota::{Metered, Of, Part, Rules, Sender, Team};
use protocol::append::GroupEntry;
use protocol::body::catalog::CLIENT_FIELD;
use protocol::frame::Command;
use protocol::header::send::Send;
use protocol::internal::is_of_proxies;
use protocol::message;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use remoting::peer::Peer;

use super::ledger::Ledger;
use super::meters::{Rate, Spent};
use super::{WAIT_MAX, may_name_client, rules};
use crate::broker::Broker;

/// Retries, dead letters and archives are stored up to this multiple of a team's storage, so that
/// the consumers of a team at its limit keep working.
const DERIVED_FACTOR: u64 = 2;
/// The estimated size of a record without its body. The next measurement corrects it.
const RECORD_BYTES: u64 = 200;

/// The quotas of one request.
#[derive(Debug)]
pub struct Account {
    rules: Arc<Rules>,
    sender: Sender,
    origin: Origin,
    /// The request commits a Kafka transaction, whose user and teams have paid for its batches.
    is_commit: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// A user on a connection of its own.
    User,
    /// A proxy, for the client that it names.
    Client,
    /// A proxy or another server.
    Cluster,
    /// An unsigned request, which may come from a proxy of RocketMQ.
    Unknown,
}

/// Messages for one topic.
#[derive(Debug, Clone, Copy)]
pub struct Load<'a> {
    pub topic: &'a str,
    pub messages: u64,
    pub bytes: u64,
}

/// The reason why a request may not store its messages now.
#[derive(Debug)]
pub enum Exceeded {
    Rate(Spent),
    Storage(Refusal),
}

impl<'a> Load<'a> {
    pub fn of_send(request: &'a Command<'_>) -> Result<Self, Refusal> {
        let send: Send<'a> = request.fields.read()?;
        let is_batch = send.batch || request.code == RequestCode::SendBatchMessage.to_wire();
        let messages = if is_batch { message::batch_entries(&request.body).count() } else { 1 };
        Ok(Self { topic: send.topic, messages: messages as u64, bytes: request.body.len() as u64 })
    }

    pub fn of_group(messages: &[GroupEntry<'a>]) -> Vec<Self> {
        let runs = messages.chunk_by(|one, next| one.topic == next.topic);
        Vec::from_iter(runs.map(|run| Self {
            topic: run[0].topic,
            messages: run.len() as u64,
            bytes: run.iter().map(|message| message.body.len() as u64).sum(),
        }))
    }
}

impl From<Exceeded> for Refusal {
    fn from(exceeded: Exceeded) -> Self {
        match exceeded {
            Exceeded::Rate(spent) => Self::new(ReplyCode::SystemBusy, spent.to_string()),
            Exceeded::Storage(refusal) => refusal,
        }
    }
}

impl Account {
    /// Returns `None` if no quota can apply to the request.
    #[inline]
    pub fn of(
        broker: &Broker,
        peer: &Peer,
        principal: Option<&Principal>,
        request: &Command<'_>,
    ) -> Option<Self> {
        let fields = &request.fields;
        let may_be_proxy = peer.is_inside || principal.is_some_and(Principal::is_super);
        let rules = rules(broker)
            .or_else(|| (may_be_proxy && Sender::brings_rates(fields)).then(Arc::default))?;

        let named = Sender::read(fields).filter(|_| may_name_client(broker, peer, principal));
        let (sender, origin) = match (named, principal) {
            (Some(sender), _) => (sender, Origin::Client),
            (None, Some(user)) if !user.is_member() => {
                (Sender { user: user.name().to_owned(), ..Sender::default() }, Origin::User)
            }
            _ if may_be_proxy || fields.get(CLIENT_FIELD).is_some() => {
                (Sender::default(), Origin::Cluster)
            }
            _ => (Sender::default(), Origin::Unknown),
        };
        Some(Self::new(broker, rules, sender, origin))
    }

    /// The same for the call of a proxy in this process.
    pub fn inside(broker: &Broker, sender: Option<&Sender>) -> Option<Self> {
        let brings_rates = sender.is_some_and(|it| it.messages_max.or(it.bytes_max).is_some());
        let rules = rules(broker).or_else(|| brings_rates.then(Arc::default))?;
        let origin = if sender.is_some() { Origin::Client } else { Origin::Cluster };
        Some(Self::new(broker, rules, sender.cloned().unwrap_or_default(), origin))
    }

    fn new(broker: &Broker, rules: Arc<Rules>, mut sender: Sender, origin: Origin) -> Self {
        // The cluster credentials are not a user, also for a client of a proxy.
        if broker.config.load().members.as_ref().is_some_and(|it| it.access_key == sender.user) {
            sender.user.clear();
        }
        Self { rules, sender, origin, is_commit: false }
    }

    /// For a request with Kafka records. Only the commit of a transaction names no client.
    pub fn of_kafka(self) -> Self {
        Self { is_commit: self.origin != Origin::Client, ..self }
    }

    /// Whether the connection may be paused, because it has no other clients.
    pub fn has_own_connection(&self) -> bool {
        self.origin == Origin::User
    }

    /// The answer to a send. `FlowControl` asks a proxy to repeat it soon.
    pub fn refusal(&self, exceeded: Exceeded) -> Refusal {
        let is_of_proxy = matches!(self.origin, Origin::Client | Origin::Cluster);
        match exceeded {
            Exceeded::Rate(spent) if is_of_proxy && spent.wait < WAIT_MAX => {
                Refusal::new(ReplyCode::FlowControl, spent.to_string())
            }
            exceeded => exceeded.into(),
        }
    }

    pub fn check(&self, broker: &Broker, loads: &[Load<'_>]) -> Result<(), Exceeded> {
        let now = broker.running();
        let mut ledger = broker.quotas.ledger.lock();
        for Load { topic, .. } in self.charged(loads) {
            if !self.is_commit {
                has_room(&ledger, &self.rules, topic).map_err(Exceeded::Storage)?;
            }
            for rate in self.rates(topic).filter(Rate::is_limited) {
                let checked = ledger.meters.check_in_lane(rate, self.origin as u8, now);
                checked.map_err(Exceeded::Rate)?;
            }
        }
        Ok(())
    }

    /// Counts messages that were stored.
    pub fn charge(&self, broker: &Broker, loads: &[Load<'_>]) {
        let now = broker.running();
        let mut ledger = broker.quotas.ledger.lock();
        for Load { topic, messages, bytes } in self.charged(loads) {
            for rate in self.rates(topic) {
                ledger.meters.take(rate, [messages, bytes], now);
                ledger.meters.served(rate, self.origin as u8);
            }
            for team in teams(&self.rules, topic).filter(|_| self.sender.staged.is_none()) {
                ledger.write(&team.quota.name, bytes + messages * RECORD_BYTES);
            }
        }
    }

    /// A staged batch counts for the topic that it will enter, and not for the one in which it
    /// waits.
    fn charged<'a>(&'a self, loads: &'a [Load<'a>]) -> impl Iterator<Item = Load<'a>> {
        let staged = self.sender.staged.as_ref();
        let staged =
            staged.map(|it| Load { topic: &it.topic, messages: it.messages, bytes: it.bytes });
        loads.iter().copied().filter(move |_| staged.is_none()).chain(staged)
    }

    fn rates<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = Rate<'a>> {
        let Self { rules, sender, .. } = self;
        let is_payable = !self.is_commit && !is_of_proxies(topic);

        let of_user = (is_payable && !sender.user.is_empty()).then(|| {
            let of_proxy = (sender.messages_max, sender.bytes_max);
            let quota = rules.find(Of::User, &sender.user);
            let (messages, bytes) = quota.map_or(of_proxy, |quota| (quota.messages, quota.bytes));
            Rate { of: Metered::User, name: &sender.user, messages, bytes }
        });

        let of_topic = rules.find(Of::Topic, topic).filter(|_| sender.staged.is_none());
        let of_topic = of_topic.map(|quota| Rate {
            of: Metered::Topic,
            name: topic,
            messages: quota.messages,
            bytes: quota.bytes,
        });

        let of_teams = teams(rules, topic).filter(move |_| is_payable).map(|team| Rate {
            of: Metered::TeamSends,
            name: &team.quota.name,
            messages: team.quota.messages,
            bytes: team.quota.bytes,
        });
        of_user.filter(Rate::is_limited).into_iter().chain(of_topic).chain(of_teams)
    }
}

/// Refuses a message that the broker copies for a consumer, if its team has no room for it.
pub fn check_copy(broker: &Broker, topic: &str) -> Result<(), Refusal> {
    let Some(rules) = rules(broker) else { return Ok(()) };
    has_room(&broker.quotas.ledger.lock(), &rules, topic)
}

fn teams<'a>(rules: &'a Rules, topic: &'a str) -> impl Iterator<Item = &'a Team> {
    rules.teams().iter().filter(move |team| team.part(topic).is_some())
}

fn has_room(ledger: &Ledger, rules: &Rules, topic: &str) -> Result<(), Refusal> {
    for team in rules.teams() {
        let Some(limit) = team.quota.storage else { continue };
        let allowed = match team.part(topic) {
            None => continue,
            Some(Part::Named) => limit,
            Some(Part::Derived) => limit.saturating_mul(DERIVED_FACTOR),
        };

        let name = &team.quota.name;
        let stored = ledger.stored_here(name).saturating_add(ledger.elsewhere(name).storage);
        if stored >= allowed {
            let remark = format!(
                "the storage quota of {name} is used up: the team stores {stored} bytes, and its \
                 limit is {limit}. Purge or delete its topics, shorten their retention, or raise \
                 `storage` in the quota"
            );
            return Err(Refusal::new(ReplyCode::QuotaExceeded, remark));
        }
    }
    Ok(())
}
