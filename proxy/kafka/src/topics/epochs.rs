//! Begins a leader epoch in the record of a topic when one of its broker groups has a new master.

use std::collections::{BTreeMap, BTreeSet};

use backend::route::Route;
use kafka_core::error::Refusal;
use protocol::kafka::TopicRecord;
use protocol::kafka::leader_epochs::LeaderEpochs;
use protocol::read_queues::{QueueRead, QueueResult, ReadQueues};
use protocol::reply::ReplyCode;
use remoting::clock;
use remoting::pool::successful;

use super::loader::Loader;

/// A topic gets epochs when a failover of one of its groups can lose records, and then keeps them.
pub(super) async fn follow(loader: &Loader, stored: &str, record: &mut TopicRecord, route: &Route) {
    if record.leader_epochs.is_some() {
        loader.survey.refresh().await;
    }
    let groups = BTreeSet::from_iter(record.partitions.iter().map(|(group, _)| group));
    let master = |group: &String| loader.survey.read(|roster| roster.master(group).cloned());
    let masters = Vec::from_iter(groups.iter().filter_map(|it| Some((*it, master(it)?))));

    let epochs = match &mut record.leader_epochs {
        Some(epochs) => epochs,
        none if masters.iter().any(|(_, master)| master.may_be_unclean) => {
            let epochs = none.insert(LeaderEpochs::default());
            epochs.begin(BTreeMap::new(), clock::now_ms());
            epochs
        }
        _ => return,
    };
    epochs.masters.retain(|group, _| groups.contains(group));

    for (group, master) in masters {
        let (Some(epoch), Some(holder)) = (master.epoch, route.holder(group)) else { continue };
        let known = *epochs.masters.entry(group.clone()).or_insert(epoch);
        if !epochs.is_new_master(known, epoch, clock::now_ms()) {
            continue;
        }

        let own = (0..).zip(&record.partitions).filter(|(_, (home, _))| home == group);
        let (partitions, queues): (Vec<i32>, Vec<_>) = own
            .map(|(partition, (_, queue_id))| {
                let topic = stored.to_owned();
                (partition, QueueRead { topic, queue_id: *queue_id, offset: 0, bytes_max: 0 })
            })
            .unzip();
        let request = ReadQueues { queues, master_epoch: Some(known), ..ReadQueues::default() };
        // Until the master answers, it serves no fetch of this topic.
        if let Ok(ends) = ends(loader, group, &holder.address, &request).await {
            let starts = partitions.into_iter().zip(ends).filter_map(|(at, end)| Some((at, end?)));
            epochs.begin(starts.collect(), clock::now_ms());
            epochs.masters.insert(group.clone(), epoch);
        }
    }
}

/// The end of each queue after the master's epoch in the request, unless the queue is not there.
async fn ends(
    loader: &Loader,
    group: &str,
    address: &str,
    request: &ReadQueues,
) -> Result<Vec<Option<i64>>, Refusal> {
    let reply = loader.outages.ask(group, loader.cluster.call(address, request.command())).await?;
    let body = successful(reply)?.body.into_owned().into();
    let results = QueueResult::decode_all(&body, request.queues.len());
    let results = results.ok_or_else(|| Refusal::unavailable("the response lacks queues"))?;

    let end = |result: QueueResult| match result.code {
        ReplyCode::Success => Ok(Some(result.next_offset)),
        ReplyCode::InvalidParameter | ReplyCode::NotLeaderForQueue => Ok(None),
        _ => Err(Refusal::unavailable("a queue cannot be read")),
    };
    results.into_iter().map(end).collect()
}
