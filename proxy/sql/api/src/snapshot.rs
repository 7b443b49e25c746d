//! The queues of a topic and their offsets at the start of a query.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use admin::cluster::{BrokerQueue, Cluster, TIMEOUT, queues};
use futures_util::future::join_all;
use protocol::header::offset::GetMinOffset;
use protocol::perm;
use remoting::clock;
use sql::{Error, ErrorKind, Scan};

use crate::known::KnownBrokers;
use crate::requests::{Requests, unavailable};

#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) topic: String,
    /// They are sorted by broker and number.
    pub(crate) queues: Vec<Queue>,
    /// The broker groups that may have messages of the topic and cannot be read, with the reasons.
    missing: BTreeMap<String, String>,
    /// No broker has the topic, and none is missing.
    pub(crate) is_absent: bool,
    /// The queues of a static topic can have segments on several brokers.
    pub(crate) is_static: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Queue {
    pub(crate) place: Arc<BrokerQueue>,
    pub(crate) broker: Arc<str>,
    pub(crate) offsets: Range<i64>,
    /// The store time of the last message.
    last_ms: Option<i64>,
}

impl Snapshot {
    pub(crate) async fn take(
        cluster: Cluster,
        topic: String,
        known: Arc<KnownBrokers>,
        without: Arc<[String]>,
    ) -> Result<Self, Error> {
        let cluster = cluster.with_timeout(TIMEOUT);
        let failed =
            |error| Error::new(ErrorKind::Unavailable, format!("cannot read the cluster: {error}"));
        // In this order, a broker that disappears between the requests is in the route or is missed in the list.
        let route = cluster.route_if_any(&topic).await.map_err(failed)?;
        let groups = cluster.info().await.map_err(failed)?.broker_addr_table;
        let absent = known.observe(&Vec::from_iter(groups.keys().cloned()), clock::now_ms());
        let absent = absent.into_iter().map(|it| (it, "it has left the nameservers".to_owned()));
        let mut missing: BTreeMap<String, String> = absent.collect();
        if groups.is_empty() && missing.is_empty() {
            let message = "no broker has registered with the nameservers; try again later";
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        let (has_route, route) = (route.is_some(), route.unwrap_or_default());
        // A replica may lag behind its master.
        for group in route.broker_datas.iter().filter(|it| !it.broker_addrs.contains_key(&0)) {
            missing.insert(group.broker_name.clone(), "it has no master".to_owned());
        }
        for data in route.queue_datas.iter().filter(|it| it.perm & perm::READ == 0) {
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
            requests.push(of_broker(&cluster, places));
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
    pub(crate) fn select(&self, scan: &Scan) -> Result<Vec<Queue>, Error> {
        let wants = |broker: &str| scan.brokers.as_ref().is_none_or(|it| it.contains(broker));
        if let Some((broker, reason)) = self.missing.iter().find(|(broker, _)| wants(broker)) {
            return Err(unavailable(broker, reason));
        }
        let selected = self.queues.iter().filter(|queue| {
            let id = i64::from(queue.place.queue.queue_id);
            wants(&queue.broker) && scan.queues.as_ref().is_none_or(|it| it.contains(&id))
        });
        let (start, end) = (*scan.offsets.start(), scan.offsets.end().saturating_add(1));
        let narrowed = |queue: &Queue| Queue {
            offsets: queue.offsets.start.max(start)..queue.offsets.end.min(end),
            ..queue.clone()
        };
        Ok(selected.map(narrowed).collect())
    }
}

async fn of_broker(cluster: &Cluster, places: &[BrokerQueue]) -> Result<Vec<Queue>, admin::Error> {
    let BrokerQueue { queue: first, address } = &places[0];
    let stats = cluster.topic_stats_at(address, &first.topic).await?.offset_table;
    let (broker, mut queues) = (Arc::<str>::from(&*first.broker_name), Vec::new());
    for place in places {
        let stats = stats.get(&place.queue);
        let (start, end) = match stats {
            Some(stats) => (stats.min_offset, stats.max_offset),
            // Some stock brokers list only the writable queues.
            None => {
                let min =
                    GetMinOffset { topic: first.topic.clone(), queue_id: place.queue.queue_id };
                let start = cluster.ask(address, &min).await?.0.offset;
                (start, cluster.offset_at(address, &place.queue, -1).await?)
            }
        };
        queues.push(Queue {
            place: Arc::new(place.clone()),
            broker: broker.clone(),
            offsets: start.max(0)..end.max(0),
            last_ms: stats.map(|it| it.last_update_timestamp).filter(|ms| *ms > 0),
        });
    }
    Ok(queues)
}

/// Narrows the offsets of queues to the times of a scan, and drops the empty ones.
pub(crate) fn within_times(
    requests: &Requests,
    mut queues: Vec<Queue>,
    scan: &Scan,
) -> Result<Vec<Queue>, Error> {
    let (from_ms, to_ms) = (*scan.stored_ms.start(), *scan.stored_ms.end());
    queues.retain(|queue| !queue.offsets.is_empty());
    if from_ms <= 0 && to_ms == i64::MAX {
        return Ok(queues);
    }
    let narrow = |mut queue: Queue| {
        requests.start(move |cluster| async move {
            let (place, failed) = (&queue.place, |error| unavailable(&queue.broker, error));
            let Range { mut start, mut end } = queue.offsets.clone();
            if from_ms > 0 {
                start =
                    cluster.original_offset_at(place, start..end, from_ms).await.map_err(failed)?;
            }
            if start < end && to_ms < queue.last_ms.unwrap_or(i64::MAX) {
                end = cluster
                    .original_offset_at(place, start..end, to_ms + 1)
                    .await
                    .map_err(failed)?;
            }
            queue.offsets = start..end;
            Ok(queue)
        })
    };
    let mut queues = requests.wait_all(queues.into_iter().map(narrow))?;
    queues.retain(|queue| !queue.offsets.is_empty());
    Ok(queues)
}
