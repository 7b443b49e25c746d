//! Metrics of replication: the role of this broker, and the lag of its replicas.

use broker_core::broker::Broker;
use broker_state::metrics::names;
use replication::{Replica, Role};
use telemetry::Page;

/// `replica` is there where roles may change; without it the broker is a master for good.
pub(super) fn write(replica: Option<&Replica>, broker: Option<&Broker>, page: &mut Page) {
    let status = replica.map(Replica::status);
    let role = status.as_ref().map_or(Role::Master { epoch: None }, |status| status.role.clone());
    let number = match &role {
        Role::Master { .. } => 2,
        Role::Follower { .. } => 1,
        Role::Waiting => 0,
    };
    page.one(&names::ROLE, number);
    if let Some(status) = &status {
        page.one(&names::EPOCH, status.epoch.into());
    }
    if let Role::Follower { connected, .. } = role {
        page.one(&names::FOLLOWS, connected.into());
    }
    let Some((broker, leader)) = broker.and_then(|broker| Some((broker, broker.leader.get()?)))
    else {
        return;
    };
    let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let end = broker.store.appended_position();
    let (followers, members) =
        leader.ask(|set| (set.followers().collect::<Vec<_>>(), set.in_sync().members.clone()));
    for (id, progress, connected) in followers {
        let id_text = id.to_string();
        let in_sync = members.contains(&id);
        let of_replica = [("replica", id_text.as_str())];
        let lag = bytes(end.saturating_sub(progress.received));
        page.metric(&names::REPLICA_LAG).add(&of_replica, lag);
        page.metric(&names::REPLICA_CONNECTED).add(&of_replica, connected.into());
        page.metric(&names::IN_SYNC).add(&of_replica, in_sync.into());
    }
    let behind = leader.change(|set, now_ms| set.behind_ms(now_ms).collect::<Vec<_>>());
    for (id, behind_ms) in behind {
        let seconds = behind_ms as f64 / 1000.0;
        let of_replica = [("replica", &*id.to_string())];
        page.metric(&names::REPLICA_LAG_TIME).add_float(&of_replica, seconds);
    }
    page.one(&names::REPLICAS_REFUSED, leader.refused().cast_signed());
    if leader.waits() {
        let missing = end.saturating_sub(leader.safe_position());
        page.one(&names::UNCONFIRMED, bytes(missing));
    }
}
