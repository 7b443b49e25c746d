//! Finds the broker groups whose events this proxy cannot read at present.

use admin::cluster::queues;
use admin::masters::MissingBroker;
use api::{Error, Result};
use protocol::perm;

use super::Buses;
use super::past::queues_of;

/// Like [`groups`], together with those of `silent` that were not retired or forgotten.
pub(crate) async fn with_silent(
    buses: &Buses,
    topic: &str,
    mut silent: Vec<MissingBroker>,
) -> Result<Vec<MissingBroker>> {
    let mut missing = groups(buses, topic).await?;
    silent.retain(|group| missing.iter().all(|known| known.broker != group.broker));
    if let Some(cluster) = buses.cluster.as_ref().filter(|_| !silent.is_empty())
        && let Ok(info) = cluster.info().await
    {
        let former = cluster.former_groups(&info).await;
        silent.retain(|group| !former.contains(&group.broker));
    }

    missing.extend(silent);
    Ok(missing)
}

/// Whether a group was retired or forgotten.
pub(crate) async fn has_left(buses: &Buses, broker: &str) -> bool {
    let Some(cluster) = &buses.cluster else { return false };
    let Ok(info) = cluster.info().await else { return false };
    cluster.former_groups(&info).await.contains(broker)
}

/// The groups that may have messages of `topic`, but have no master or are not in this proxy's
/// routes yet.
pub(crate) async fn groups(buses: &Buses, topic: &str) -> Result<Vec<MissingBroker>> {
    let Some(cluster) = &buses.cluster else { return Ok(Vec::new()) };
    let failed = |error| Error::unavailable(format!("cannot read the cluster: {error}"));
    let route = cluster.route_if_any(topic).await.map_err(failed)?.unwrap_or_default();
    let info = cluster.info().await.map_err(failed)?;
    let mut missing = cluster.missing_groups(&info).await;
    let masters = buses.backend.brokers().await?;
    let cached = queues_of(&buses.backend, topic).await?;
    let readable = queues(topic, &route, perm::READ);

    for group in &route.broker_datas {
        let name = &group.broker_name;
        let is_in_route = cached.iter().any(|queue| queue.broker == *name)
            || readable.iter().all(|readable| readable.queue.broker_name != *name);
        if !(group.broker_addrs.contains_key(&0) && masters.contains(name) && is_in_route) {
            let error = "this proxy knows no master of it".to_owned();
            missing.push(MissingBroker { broker: name.clone(), error });
        }
    }
    Ok(missing)
}
