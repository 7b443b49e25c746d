//! Counts the messages of a static topic on one broker group that mirrors have not copied.
//!
//! A mirror registers its position in a queue at the group that led the queue when it last read from it.

use std::collections::BTreeMap;

use protocol::body::mirrors::Registration;

use super::mappings::Mappings;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::mirrors::{needs, position, registered};

/// Returns each mirror that needs the topic, with its count. The group `broker` need not have a master.
pub(crate) async fn count(
    cluster: &Cluster,
    mappings: &Mappings,
    broker: &str,
) -> Result<Vec<(Registration, i64)>, Error> {
    let topic = mappings.layout.template.topic_name.as_str();
    let mut mirrors = BTreeMap::<String, Vec<Registration>>::new();
    for address in mappings.masters.values() {
        for mirror in registered(cluster, address, Some(topic)).await?.unwrap_or_default() {
            if needs(&mirror, topic) {
                mirrors.entry(mirror.id.clone()).or_default().push(mirror);
            }
        }
    }
    let mut stored = BTreeMap::new();
    if let Some(address) = mappings.masters.get(broker).filter(|_| !mirrors.is_empty()) {
        for (queue, it) in cluster.topic_stats_at(address, topic).await?.offset_table {
            stored.insert(queue.queue_id, (it.min_offset, it.max_offset));
        }
    }
    let mut counts = Vec::new();
    for mut known in mirrors.into_values() {
        let mut total = 0;
        for (queue, items) in &mappings.layout.queues {
            let next = known.iter().map(|it| position(it, (topic, *queue)).next).max().unwrap_or(0);
            let (min, max) = stored.get(queue).copied().unwrap_or((0, 0));
            for (at, item) in items.iter().enumerate() {
                if item.bname == broker && item.logic_offset >= 0 {
                    let end = items.get(at + 1).map(|it| it.logic_offset).filter(|it| *it >= 0);
                    total += (end.unwrap_or(max) - item.logic_offset.max(min).max(next)).max(0);
                }
            }
        }
        counts.extend(known.pop().map(|mirror| (mirror, total)));
    }
    Ok(counts)
}
