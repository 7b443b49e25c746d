//! Announces the instances of broadcasting groups to all brokers of their topics.
//!
//! A consumer may wait at one broker for a long time. The others must meanwhile keep its position,
//! and must begin it at the same moment.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;
use protocol::body::SubscriptionGroupConfig;
use protocol::broadcast::{self, InstanceProgress};
use protocol::header::pop::{JoinBroadcast, LeaveBroadcast, ListInstances};
use remoting::clock;
use tracing::debug;

use crate::clients::CLIENTS_MAX;
use crate::gateway::Gateway;

/// How long a new instance waits for the brokers. A later announcement has its age, so it misses nothing.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// An instance is announced again after this time, or after a third of its expiry if that is less.
const PERIOD_MAX: Duration = Duration::from_secs(30);

/// The instances that this proxy has served recently, by group, topic and name.
#[derive(Debug, Default)]
pub struct Instances(Mutex<HashMap<String, Announced>>);

#[derive(Debug, Clone, Copy)]
struct Announced {
    connected: Instant,
    /// The times of its last announcement, and of its expiry at the brokers.
    at: Instant,
    expires: Instant,
}

/// Announces an instance if that is due, and returns its age in milliseconds.
pub(crate) async fn join(
    gateway: &Arc<Gateway>,
    group: &SubscriptionGroupConfig,
    topic: &str,
    instance: &str,
) -> i64 {
    let now = clock::instant();
    let expiry = Duration::from_millis(broadcast::expiry_ms(&group.attributes).unsigned_abs());
    let key = [&group.group_name, " ", topic, " ", instance].concat();
    let known = gateway.instances.0.lock().get(&key).filter(|known| now < known.expires).copied();
    let connected = match known {
        Some(known) if now - known.at < PERIOD_MAX.min(expiry / 3) => {
            return age_ms(known.connected);
        }
        Some(known) => known.connected,
        None => {
            let here = gateway.clients.kind_and_start(instance).1.unwrap_or(now);
            let earlier = Box::pin(first_connection(gateway, &group.group_name, topic, instance));
            earlier.await.map_or(here, |earlier| earlier.min(here))
        }
    };
    {
        let mut all = gateway.instances.0.lock();
        if all.len() == all.capacity() {
            all.retain(|_, known| now < known.expires);
        }
        if all.len() < CLIENTS_MAX && instance.len() <= broadcast::NAME_BYTES_MAX {
            all.insert(key, Announced { connected, at: now, expires: now + expiry });
        }
    }

    let request = JoinBroadcast {
        consumer_group: group.group_name.clone(),
        topic: topic.to_owned(),
        client_id: instance.to_owned(),
        client_age_ms: 0,
    };
    let announced = tokio::spawn(announce(gateway.clone(), request, connected));
    if known.is_none() {
        let _late = tokio::time::timeout(WAIT_MAX, announced).await;
    }
    age_ms(connected)
}

pub(crate) fn age_ms(connected: Instant) -> i64 {
    connected.elapsed().as_millis() as i64
}

/// When an instance has first connected through any proxy. A broker that has joined the topic since then must learn it.
async fn first_connection(
    gateway: &Gateway,
    group: &str,
    topic: &str,
    instance: &str,
) -> Option<Instant> {
    let route = gateway.route(topic).await.ok().filter(|route| route.brokers.len() > 1)?;
    let asked = clock::instant();
    let request =
        ListInstances { consumer_group: group.to_owned(), client_id: Some(instance.to_owned()) };
    let ask = async |broker: &str| {
        let reply =
            tokio::time::timeout(WAIT_MAX, gateway.backend.ask(broker, &request, Vec::new()));
        let body = reply.await.ok()?.ok()?.1.body;
        let all: Vec<InstanceProgress> = protocol::json::read(&body).ok()?;
        all.into_iter().find(|progress| progress.topic == topic).map(|progress| progress.age_ms)
    };
    let ages = join_all(route.brokers.iter().map(|it| ask(&it.broker))).await;
    asked.checked_sub(Duration::from_millis(ages.into_iter().flatten().max()?.try_into().ok()?))
}

async fn announce(gateway: Arc<Gateway>, request: JoinBroadcast, connected: Instant) {
    let Ok(route) = gateway.route(&request.topic).await else { return };
    let join = async |broker: &str| {
        let request = JoinBroadcast { client_age_ms: age_ms(connected), ..request.clone() };
        if let Err(error) = gateway.backend.ask(broker, &request, Vec::new()).await {
            debug!(broker, instance = request.client_id, %error, "cannot announce an instance");
        }
    };
    join_all(route.brokers.iter().filter(|it| it.readable).map(|it| join(&it.broker))).await;
}

/// Removes the positions of a client that has shut down, if its group broadcasts. Otherwise they expire.
pub(crate) async fn leave(gateway: &Gateway, group: &str, instance: &str) {
    if !gateway.backend.group(group).await.is_ok_and(|it| broadcast::is_on(&it.attributes)) {
        return;
    }
    // A later client with this name must not begin where this one did.
    gateway.instances.0.lock().retain(|key, _| {
        let mut parts = key.splitn(3, ' ');
        parts.next() != Some(group) || parts.nth(1) != Some(instance)
    });

    let request =
        LeaveBroadcast { consumer_group: group.to_owned(), client_id: instance.to_owned() };
    let brokers = gateway.backend.brokers().await.unwrap_or_default();
    join_all(brokers.iter().map(|broker| gateway.backend.ask(broker, &request, Vec::new()))).await;
}
