//! The queues of a topic and their offsets at the start of a query.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin::cluster::{Cluster, TIMEOUT, queues};
use admin::scan::QueueRange;
use futures_util::future::join_all;
use protocol::body::TopicRouteData;
use protocol::perm;
use sql::{Error, ErrorKind, Scan};

use crate::requests::{Requests, unavailable};

#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) topic: String,
    /// They are sorted by broker and number.
    pub(crate) queues: Vec<QueueRange>,
    /// The broker groups that may have messages of the topic and cannot be read, with the reasons.
    missing: BTreeMap<String, String>,
    /// No broker has the topic, and none is missing.
    pub(crate) is_absent: bool,
    /// The queues of a static topic can have segments on several brokers.
    pub(crate) is_static: bool,
}

impl Snapshot {
    pub(crate) async fn take(
        cluster: Cluster,
        topic: String,
        without: Arc<[String]>,
    ) -> Result<Self, Error> {
        let cluster = cluster.with_timeout(TIMEOUT);
        let failed =
            |error| Error::new(ErrorKind::Unavailable, format!("cannot read the cluster: {error}"));
        // In this order, a broker that disappears between the requests is in the route or is missed in the list.
        let route = cluster.route_if_any(&topic).await.map_err(failed)?;
        let info = cluster.info().await.map_err(failed)?;
        // A group that registers between them is in neither.
        let route = match cluster.route_if_any(&topic).await.map_err(failed)? {
            Some(later) if is_superset(&later, route.as_ref()) => Some(later),
            _ => route,
        };
        let absent = cluster.missing_groups(&info).await.into_iter();
        let mut missing = BTreeMap::from_iter(absent.map(|it| (it.broker, it.error)));
        if info.broker_addr_table.is_empty() && missing.is_empty() {
            let message = "no broker has registered with the nameservers; try again later";
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        let has_route = route.is_some();
        let route = route.unwrap_or_default();
        // A replica may lag behind its master.
        for group in route.broker_datas.iter().filter(|it| !it.broker_addrs.contains_key(&0)) {
            missing.insert(group.broker_name.clone(), "it has no master".to_owned());
        }
        for data in route.queue_datas.iter().filter(|it| it.perm & perm::READ == 0) {
            // A compacted topic that has moved stays in the route of its former group.
            let group = route.broker_datas.iter().find(|it| it.broker_name == data.broker_name);
            if let Some(master) = group.and_then(|it| it.broker_addrs.get(&0))
                && route.queue_datas.iter().any(|it| it.perm & perm::READ != 0)
                && matches!(cluster.topic_config(master, &topic).await, Ok(None))
            {
                continue;
            }
            let reason = format!("its permission for the topic `{topic}` forbids reading");
            missing.insert(data.broker_name.clone(), reason);
        }
        let mut places = queues(&topic, &route, perm::READ);
        places.sort();
        places.retain(|it| {
            !missing.contains_key(&it.queue.broker_name) && !without.contains(&it.queue.broker_name)
        });
        let brokers: Vec<_> = places.chunk_by(|a, b| a.address == b.address).collect();
        let mut requests = Vec::new();
        for places in &brokers {
            requests.push(cluster.queue_ranges(places, true));
        }
        let mut queues = Vec::new();
        for (answer, places) in join_all(requests).await.into_iter().zip(&brokers) {
            match answer {
                Ok(found) => queues.extend(found),
                Err(error) => {
                    missing.extend([(places[0].queue.broker_name.clone(), error.to_string())])
                }
            }
        }
        missing.retain(|broker, _| !without.contains(broker));
        let is_static = route.topic_queue_mapping_by_broker.is_some_and(|it| !it.is_empty());
        Ok(Self { topic, queues, is_absent: !has_route && missing.is_empty(), missing, is_static })
    }

    /// The queues and offsets that a scan selects, apart from its times. Fails if it needs a missing broker.
    pub(crate) fn select(&self, scan: &Scan) -> Result<Vec<QueueRange>, Error> {
        let wants = |broker: &str| scan.brokers.as_ref().is_none_or(|it| it.contains(broker));
        if let Some((broker, reason)) = self.missing.iter().find(|(broker, _)| wants(broker)) {
            return Err(unavailable(broker, reason));
        }
        let selected = self.queues.iter().filter(|queue| {
            let id = i64::from(queue.place.queue.queue_id);
            wants(&queue.broker) && scan.queues.as_ref().is_none_or(|it| it.contains(&id))
        });
        let start = *scan.offsets.start();
        let end = scan.offsets.end().saturating_add(1);
        let narrowed = |queue: &QueueRange| QueueRange {
            offsets: queue.offsets.start.max(start)..queue.offsets.end.min(end),
            ..queue.clone()
        };
        Ok(selected.map(narrowed).collect())
    }
}

/// Whether a route has all broker groups of an earlier one.
fn is_superset(route: &TopicRouteData, earlier: Option<&TopicRouteData>) -> bool {
    let has = |name: &String| route.queue_datas.iter().any(|it| it.broker_name == *name);
    earlier.is_none_or(|earlier| earlier.queue_datas.iter().all(|it| has(&it.broker_name)))
}

/// Narrows the offsets of queues to the times of a scan, and drops the empty ones.
pub(crate) fn within_times(
    requests: &Requests,
    mut queues: Vec<QueueRange>,
    scan: &Scan,
) -> Result<Vec<QueueRange>, Error> {
    let from_ms = *scan.stored_ms.start();
    let to_ms = *scan.stored_ms.end();
    queues.retain(|queue| !queue.offsets.is_empty());
    if from_ms <= 0 && to_ms == i64::MAX {
        return Ok(queues);
    }
    let narrow = |queue: QueueRange| {
        requests.start(move |cluster| async move {
            let broker = queue.broker.clone();
            let narrowed = queue.within(&cluster, from_ms..=to_ms, true).await;
            narrowed.map_err(|error| unavailable(&broker, error))
        })
    };
    let mut queues = requests.wait_all(queues.into_iter().map(narrow))?;
    queues.retain(|queue| !queue.offsets.is_empty());
    Ok(queues)
}
