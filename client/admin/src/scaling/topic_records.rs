//! Moves the deduplication windows, the recorded deliveries and the broadcasting instances of topics.
//!
//! A retiring group refuses all sends to a topic with a window, so its receipts are final. The target accepts sends only
//! when it has them. The source then becomes read-only, which keeps a cancellation from giving the topic two homes.

use std::collections::BTreeMap;

use protocol::body::TopicConfig;
use protocol::broadcast::{self, InstanceProgress};
use protocol::header::pop::{JoinBroadcast, ListInstances};
use protocol::header::route::DeleteKvConfig;
use protocol::header::scaling::{ExportTopicRecords, ImportTopicRecords};
use protocol::reply::ReplyCode;
use protocol::{dedup, perm};
use remoting::clock;

use super::copy::Mover;
use super::group::{CLAIMS, Group};
use crate::cluster::body;
use crate::error::Error;
use crate::hazard::Hazard;
use crate::update::{additions, copy_topic};

/// The topics whose home is the group.
async fn windows(group: &Group) -> Result<BTreeMap<String, TopicConfig>, Error> {
    let mut topics = group.topics().await?.topic_config_table;
    topics
        .retain(|_, config| dedup::has_window(&config.attributes) && perm::may_write(config.perm));
    Ok(topics)
}

pub(super) async fn hazard(source: &Group) -> Result<Option<Hazard>, Error> {
    Ok(Hazard::if_any(windows(source).await?.into_keys(), |topics| Hazard::PausedSends { topics }))
}

/// Copies the receipts. A topic that the target lacks is created afterwards, like any other.
pub(super) async fn copy_windows(Mover { source, target, .. }: &Mover) -> Result<(), Error> {
    for (topic, config) in windows(source).await? {
        let there = target.cluster.topic_config(&target.address, &topic).await?;
        if there.as_ref().is_some_and(|there| perm::may_write(there.perm)) {
            continue;
        }

        copy(source, target, ImportTopicRecords { topic, of_deliveries: false, first_queue_id: 0 })
            .await?;
        if let Some(there) = there {
            let mut attributes = config.attributes;
            attributes.retain(|name, _| [dedup::WINDOW_MS, dedup::KEY].contains(&name.as_str()));
            let opened =
                TopicConfig { perm: config.perm, attributes: additions(&attributes), ..there };
            copy_topic(&target.cluster, &target.address, &opened).await?;
        }
    }
    Ok(())
}

/// Makes the topics read-only on the source whose home is now the target.
pub(super) async fn close_windows(Mover { source, target, .. }: &Mover) -> Result<(), Error> {
    for (topic, config) in windows(source).await? {
        let there = target.cluster.topic_config(&target.address, &topic).await?;
        if there.is_some_and(|there| perm::may_write(there.perm)) {
            let closed = TopicConfig {
                perm: config.perm & !perm::WRITE,
                attributes: BTreeMap::new(),
                ..config
            };
            // The source may be switched off before it has withdrawn its claim itself.
            let claim = DeleteKvConfig {
                namespace: CLAIMS.to_owned(),
                key: format!("{topic}@{}", source.name),
            };
            let _withdrawn_later = source.cluster.broadcast(&claim).await;
            copy_topic(&source.cluster, &source.address, &closed).await?;
        }
    }
    Ok(())
}

/// Gives the target a position for each instance, so that one that is absent now misses nothing there.
pub(super) async fn copy_instances(Mover { source, target, .. }: &Mover) -> Result<(), Error> {
    let groups = source.cluster.group_configs(&source.address).await?.subscription_group_table;
    for (group, _) in groups.into_iter().filter(|(_, it)| broadcast::is_on(&it.attributes)) {
        let asked = clock::instant();
        let request = ListInstances { consumer_group: group.clone(), client_id: None };
        let reply = source.cluster.ask(&source.address, &request).await?.1;
        for InstanceProgress { instance, topic, age_ms, .. } in body::<Vec<_>>(&reply)? {
            let client_age_ms = age_ms + asked.elapsed().as_millis() as i64;
            let join = JoinBroadcast {
                consumer_group: group.clone(),
                topic,
                client_id: instance,
                client_age_ms,
            };
            match target.cluster.ask(&target.address, &join).await {
                // The topic has continued on another group, or the group may not read now.
                Err(error)
                    if error.is(ReplyCode::TopicNotExist) || error.is(ReplyCode::NoPermission) => {}
                joined => drop(joined?),
            }
        }
    }
    Ok(())
}

pub(super) async fn copy(
    source: &Group,
    target: &Group,
    import: ImportTopicRecords,
) -> Result<(), Error> {
    let mut next = Some(0);
    while let Some(offset) = next {
        let export = ExportTopicRecords {
            topic: import.topic.clone(),
            of_deliveries: import.of_deliveries,
            offset,
        };
        let (page, reply) = source.cluster.ask(&source.address, &export).await?;
        if !reply.body.is_empty() {
            target.cluster.ask_with(&target.address, &import, reply.body.to_vec()).await?;
        }
        next = page.next_offset;
    }
    Ok(())
}
