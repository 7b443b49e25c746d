//! The broker on which the proxies of a mirror register, and the list of these proxies.

use backend::Backend;
use mirror::names;
use protocol::body::GetConsumerListByGroupResponseBody;
use protocol::header::client::GetConsumerListByGroup;
use worker::WorkerGroup;

use crate::record::{HomeCluster, Identity};

pub(crate) const WORKERS: WorkerGroup =
    WorkerGroup { name: names::GROUP, heartbeat_topic: names::HEARTBEAT_TOPIC };

/// Returns the broker of this cluster on which the proxies register, or `None` if no broker is known now.
pub(crate) async fn broker(local: &Backend, identity: &Identity) -> Option<String> {
    match identity.home_cluster {
        HomeCluster::Local => Some(identity.home.clone()),
        _ => local.brokers().await.ok()?.into_iter().min(),
    }
}

/// Returns the ids of the registered proxies, or `None` if the broker does not answer.
pub(crate) async fn members(local: &Backend, identity: &Identity) -> Option<Vec<String>> {
    let request = GetConsumerListByGroup { consumer_group: names::GROUP.to_owned() };
    match local.ask(&broker(local, identity).await?, &request, Vec::new()).await {
        Ok((_, reply)) => protocol::json::read::<GetConsumerListByGroupResponseBody>(&reply.body)
            .ok()
            .map(|list| list.consumer_id_list),
        // A broker refuses the request if the group has no member.
        Err(backend::Failed::Refused { .. }) => Some(Vec::new()),
        Err(_) => None,
    }
}
