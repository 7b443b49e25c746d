//! Keeps a topic with a deduplication window writable on one broker group, its home.

use protocol::body::TopicConfig;
use protocol::{dedup, perm};

use crate::cluster::Master;
use crate::error::Error;
use crate::handle::Admin;
use crate::hazard::Hazard;

/// Chooses the home among the masters that have a topic. The hazard names the others that accept messages now.
pub(crate) async fn home(
    admin: &Admin,
    holders: &[(Master, TopicConfig)],
) -> Result<(Master, Option<Hazard>), Error> {
    let in_service =
        admin.in_service(holders.iter().map(|(master, _)| master.clone()).collect()).await;
    let rank = |(master, config): &&(Master, TopicConfig)| {
        (
            !in_service.contains(master),
            !perm::may_write(config.perm),
            !dedup::has_window(&config.attributes),
        )
    };
    let (home, config) =
        holders.iter().min_by_key(rank).ok_or_else(|| admin.cluster.no_master())?;
    let topic = &config.topic_name;

    let closed =
        holders.iter().filter(|(master, config)| master != home && perm::may_write(config.perm));
    let hazard = Hazard::if_any(closed.map(|(master, _)| master.name.clone()), |brokers| {
        Hazard::ConfinedTopic { topic: topic.clone(), brokers }
    });
    if hazard.is_some() && config.has_kafka_clients() {
        return Err(Error::Invalid(format!(
            "a deduplication window needs a single writable broker group, and `{topic}` has Kafka \
             partitions on several; create a new topic with the window"
        )));
    }
    Ok((home.clone(), hazard))
}
