//! Keeps each compacted topic on one broker group, because a broker compares only the keys that it stores itself. For
//! the same reason, a topic with a deduplication window is writable on one group.
//!
//! A master claims these topics in the key-value configuration of the nameservers, and reads the claims before it
//! creates any topic. Routes are not enough: they do not show attributes, and they omit a broker that is down.

pub mod claims;

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use broker_state::error::invalid;
use broker_state::topics::Topic;
use protocol::body::{KVTable, TopicRouteData};
use protocol::header::route::{DeleteKvConfig, GetKvListByNamespace, GetRouteInfo, PutKvConfig};
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::Request;
use protocol::{json, perm};
use remoting::blocking::spawn_blocking;
use remoting::pool::Failed;
use serde::de::DeserializeOwned;
use tracing::{debug, warn};

use crate::broker::Broker;
use claims::{Claims, NAMESPACE};

/// How long a nameserver may take to list the claims. The first send to a new topic waits for this.
const READ_TIMEOUT: Duration = Duration::from_millis(700);
/// How long it may take to store a claim on its disk.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the claims are compared with the topics, and how soon again after a failure.
const PERIOD: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(3);

/// Work with the nameservers that precedes a request, and may refuse it.
pub type Check = Pin<Box<dyn Future<Output = Result<(), Refusal>> + Send>>;

/// Topics that a request is about to create.
#[derive(Debug, Default)]
pub struct NewTopics {
    pub plain: Vec<String>,
    pub compacted: Vec<String>,
    /// The topics that become writable with a deduplication window.
    pub deduplicated: Vec<String>,
}

/// Whether this broker group is the only one that may accept the messages of a topic.
pub fn is_home(broker: &Broker, topic: &Topic) -> bool {
    topic.is_compacted
        || topic.dedup.is_some()
            && perm::may_write(topic.config.perm)
            && !broker.state.scaling.is_retiring()
}

/// Refuses topics that would put a compacted topic on a second broker group, and claims the compacted ones.
pub fn before_creation(broker: &Arc<Broker>, new: NewTopics) -> Option<Check> {
    let is_empty = new.plain.is_empty() && new.compacted.is_empty() && new.deduplicated.is_empty();
    if is_empty || broker.config.load().nameservers.is_empty() {
        return None;
    }
    let broker = broker.clone();
    Some(Box::pin(async move { check(&broker, &new).await }))
}

/// Withdraws the claims of compacted topics, so that another broker can create them as soon as they are deleted.
pub fn before_deletion(broker: &Arc<Broker>, mut topics: BTreeSet<String>) -> Option<Check> {
    topics.retain(|topic| {
        broker.state.topics.made(topic).is_some_and(|known| is_home(broker, &known))
    });
    if topics.is_empty() {
        return None;
    }
    let broker = broker.clone();
    Some(Box::pin(async move {
        for topic in &topics {
            withdraw(&broker, topic, &broker.config.load_full().name).await;
        }
        Ok(())
    }))
}

async fn check(broker: &Broker, new: &NewTopics) -> Result<(), Refusal> {
    let own = &broker.config.load_full().name;
    // The client's connection waits meanwhile, so a nameserver that hangs is asked only once.
    let (claims, responsive) = read_claims(broker, nameservers(broker)).await;
    let responsive = if responsive.is_empty() { nameservers(broker) } else { responsive };
    let claimed = [&new.compacted[..], &new.deduplicated].concat();
    for topic in &claimed {
        check_route(broker, &responsive, topic, own, new.compacted.contains(topic)).await?;
    }
    refuse_claimed(&claims, &new.plain, own)?;
    if claimed.is_empty() {
        return Ok(());
    }
    refuse_claimed(&claims, &claimed, own)?;
    for nameserver in &responsive {
        for topic in &claimed {
            if let Err(error) = claim(broker, nameserver, topic).await {
                warn!(nameserver, topic, %error, "cannot register a compacted topic; retrying later");
                break;
            }
        }
    }
    // Another broker may have claimed one of them in the meantime.
    let outcome = refuse_claimed(&read_claims(broker, responsive).await.0, &claimed, own);
    if outcome.is_err() {
        for topic in &claimed {
            withdraw(broker, topic, own).await;
        }
    }
    outcome
}

fn refuse_claimed(claims: &Claims, topics: &[String], own: &str) -> Result<(), Refusal> {
    for topic in topics {
        if let Some(other) = claims.others(topic, own).first() {
            return Err(invalid(format_args!(
                "topic {topic} is a compacted topic on broker {other}, or has a deduplication window there, and \
                 cannot also be created on {own}, because each broker compares only its own messages. Send the request to {other} only. \
                 If {other} has been removed, run `ferromq tools admin deleteKvConfig -s {NAMESPACE} -k {}`",
                claims::key(topic, other)
            )));
        }
    }
    Ok(())
}

/// Refuses a compacted topic whose name another broker group serves, and another topic that is writable there.
async fn check_route(
    broker: &Broker,
    nameservers: &[String],
    topic: &str,
    own: &str,
    is_compacted: bool,
) -> Result<(), Refusal> {
    let request = GetRouteInfo { topic: topic.to_owned(), accept_standard_json_only: Some(true) };
    let mut addresses = nameservers.to_vec();
    if addresses.is_empty() {
        addresses.clone_from(&broker.config.load().nameservers);
    }
    let mut is_answered = false;
    for nameserver in addresses {
        let route = fetch::<TopicRouteData>(broker, &nameserver, &request, WRITE_TIMEOUT).await;
        let Ok(route) = route else { continue };
        is_answered = true;
        let mut others = route.queue_datas.iter().filter(|it| it.broker_name != own);
        if let Some(other) = others.find(|it| is_compacted || perm::may_write(it.perm)) {
            let other = &other.broker_name;
            if !is_compacted {
                return Err(invalid(format_args!(
                    "topic {topic} is also writable on broker {other}, where a repeated send would be stored again. \
                     Set the window with `ferromq topic update {topic} --dedup-window`, which keeps one broker group \
                     writable"
                )));
            }
            return Err(invalid(format_args!(
                "topic {topic} exists on broker {other} and cannot also be created on {own}, because a compacted \
                 topic must be on one broker. Send the request to {other} only, or choose another name"
            )));
        }
    }
    if is_answered {
        return Ok(());
    }
    let remark = format!(
        "cannot place the topic {topic}: no nameserver responded, so it is unknown whether another broker \
         already has the topic. Try again"
    );
    Err(Refusal::new(ReplyCode::ServiceNotAvailable, remark))
}

/// The nameservers that answered the last registration; before the first one, those of the configuration.
pub fn nameservers(broker: &Broker) -> Vec<String> {
    let registered = broker.registered.borrow();
    if registered.is_empty() {
        return broker.config.load().nameservers.clone();
    }
    registered.iter().filter(|(_, has)| has.is_some()).map(|(address, _)| address.clone()).collect()
}

/// The body of an answer; an empty one if the nameserver has no such topic or namespace.
pub async fn fetch<T: DeserializeOwned + Default>(
    broker: &Broker,
    nameserver: &str,
    request: &impl Request,
    timeout: Duration,
) -> Result<T, Failed> {
    let not_found = [ReplyCode::QueryNotFound, ReplyCode::TopicNotExist].map(ReplyCode::to_wire);
    match broker.pool.ask(nameserver, request, Vec::new(), timeout).await {
        Ok((_, reply)) => json::read(&reply.body).map_err(|it| Failed::Unreadable(it.to_string())),
        Err(Failed::Refused { code, .. }) if not_found.contains(&code) => Ok(T::default()),
        Err(failed) => Err(failed),
    }
}

async fn claims_at(broker: &Broker, nameserver: &str) -> Result<Claims, Failed> {
    let request = GetKvListByNamespace { namespace: NAMESPACE.to_owned() };
    let listed: KVTable = fetch(broker, nameserver, &request, READ_TIMEOUT).await?;
    Ok(Claims(listed.table.into_keys().collect()))
}

/// The claims of these nameservers together, or the last known ones if none answers, and the nameservers that answered.
async fn read_claims(broker: &Broker, nameservers: Vec<String>) -> (Claims, Vec<String>) {
    let mut all = None::<Claims>;
    let mut responsive = Vec::new();
    for nameserver in nameservers {
        if let Ok(claims) = claims_at(broker, &nameserver).await {
            all.get_or_insert_default().0.extend(claims.0);
            responsive.push(nameserver);
        }
    }
    let mut known = broker.compacted_claims.lock();
    if let Some(all) = all {
        *known = all;
    }
    (known.clone(), responsive)
}

async fn claim(broker: &Broker, nameserver: &str, topic: &str) -> Result<(), Failed> {
    let config = broker.config.load_full();
    let namespace = NAMESPACE.to_owned();
    let key = claims::key(topic, &config.name);
    let request = PutKvConfig { namespace, key, value: config.cluster.clone() };
    broker.pool.ask(nameserver, &request, Vec::new(), WRITE_TIMEOUT).await.map(drop)
}

/// Removes a claim. If that fails, [`run`] of the claiming broker removes it later.
async fn withdraw(broker: &Broker, topic: &str, holder: &str) {
    let request =
        DeleteKvConfig { namespace: NAMESPACE.to_owned(), key: claims::key(topic, holder) };
    for nameserver in nameservers(broker) {
        if let Err(error) = broker.pool.ask(&nameserver, &request, Vec::new(), WRITE_TIMEOUT).await
        {
            debug!(nameserver, topic, %error, "cannot unregister a compacted topic");
        }
    }
}

/// Keeps the claims of this broker equal to its compacted topics, until its role ends.
pub async fn run(broker: Arc<Broker>) {
    let mut state = Reconciler::default();
    loop {
        let round = async {
            // A broker without nameservers can get some at run time.
            let is_alone = broker.config.load().nameservers.is_empty();
            let is_done = is_alone || state.round(&broker).await;
            tokio::time::sleep(if is_done { PERIOD } else { RETRY }).await;
        };
        if broker.shutdown.run_until_cancelled(round).await.is_none() {
            return;
        }
    }
}

/// The state that [`run`] keeps between two rounds.
#[derive(Debug, Default)]
struct Reconciler {
    /// Own claims without a topic. They are withdrawn one round later, because the topic may be about to be created.
    unused: BTreeSet<String>,
    /// Topics of this broker that another one claims. Each is logged once.
    spread: BTreeSet<String>,
}

impl Reconciler {
    /// Returns whether every nameserver that is in use has the claims.
    async fn round(&mut self, broker: &Arc<Broker>) -> bool {
        let own = &broker.config.load_full().name;
        let for_listing = broker.clone();
        let listing = spawn_blocking(move || {
            let all = for_listing.state.topics.special();
            all.iter()
                .filter(|it| is_home(&for_listing, it))
                .map(|it| it.name.clone())
                .collect::<Vec<_>>()
        });
        let Ok(claimed) = listing.await else { return false };
        let is_own =
            |topic: &str| broker.state.topics.made(topic).is_some_and(|it| is_home(broker, &it));
        let addresses = nameservers(broker);
        let mut is_done = !addresses.is_empty();
        for nameserver in addresses {
            let publishing = async {
                let known = claims_at(broker, &nameserver).await?;
                for topic in &claimed {
                    if !known.0.contains(&claims::key(topic, own)) && is_own(topic) {
                        claim(broker, &nameserver, topic).await?;
                    }
                }
                Ok::<_, Failed>(())
            };
            is_done &= publishing.await.is_ok();
        }
        let before = std::mem::take(self);
        let (claims, _) = read_claims(broker, nameservers(broker)).await;
        let pairs: Vec<_> = claims.pairs().collect();
        for (topic, holder) in pairs {
            // A topic that moves between two groups is not writable on both.
            let known = broker.state.topics.made(topic);
            if holder != own
                && known.is_some_and(|it| it.dedup.is_none() && perm::may_write(it.config.perm))
            {
                if self.spread.insert(topic.to_owned()) && !before.spread.contains(topic) {
                    warn!(
                        topic,
                        other = holder,
                        "a compacted topic is on two brokers, so a key can have two last values; delete it on one of them"
                    );
                }
            } else if holder == own && !is_own(topic) {
                if before.unused.contains(topic) {
                    withdraw(broker, topic, own).await;
                } else {
                    self.unused.insert(topic.to_owned());
                }
            }
        }
        is_done
    }
}
