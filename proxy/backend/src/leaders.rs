//! Follows the queues of static topics to the broker groups that lead them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::body::TopicQueueMappingDetail;
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::topic::GetTopicConfig;
use protocol::json;
use protocol::reply::ReplyCode;
use protocol::request::Request as _;
use remoting::clock;
use remoting::pool::Failed;
use serde::Deserialize;

use crate::Backend;
use crate::calls::ANSWER_TIMEOUT;
use crate::cluster::{Cluster, Origins};
use crate::route::Route;

/// How long a request waits for a queue that is moving.
const MOVE_TIMEOUT: Duration = Duration::from_secs(2);
const MOVE_RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct WithMapping {
    mapping_detail: Option<TopicQueueMappingDetail>,
}

impl Backend {
    /// Makes a request about one queue. `call` gets `broker`, or the leader if the topic is static.
    /// It is repeated if the queue has moved, because the previous leader has refused it without
    /// any effect.
    pub async fn at_leader<T, F: Future<Output = Result<T, Failed>>>(
        &self,
        (topic, queue_id): (&str, i32),
        broker: &str,
        call: impl Fn(String) -> F,
    ) -> Result<T, Failed> {
        let mut refused_at = None;
        loop {
            let route = self.static_route(topic).await;
            let leader = route.as_ref().and_then(|route| route.leader(queue_id)).unwrap_or(broker);
            let failed = match call(leader.to_owned()).await {
                Ok(answer) => return Ok(answer),
                Err(failed) => failed,
            };

            let has_moved = failed.has_code(ReplyCode::NotLeaderForQueue);
            if !has_moved && route.is_none() {
                return Err(failed);
            }

            // A previous leader that was switched off gives no response.
            let newest = Box::pin(self.refresh_route(topic)).await;
            let Some(newest) = newest.filter(|route| has_moved && !route.leaders.is_empty()) else {
                return Err(failed);
            };

            if refused_at.get_or_insert_with(clock::instant).elapsed() > MOVE_TIMEOUT {
                return Err(failed);
            }
            if newest.leader(queue_id).is_none_or(|next| next == leader) {
                Box::pin(tokio::time::sleep(MOVE_RETRY_DELAY)).await;
            }
        }
    }

    /// The route of a topic that an earlier route has shown to be static. Other topics cause no
    /// request.
    pub async fn static_route(&self, topic: &str) -> Option<Arc<Route>> {
        let Self::Cluster(cluster) = self else { return None };
        if !cluster.static_topics.lock().contains(topic) {
            return None;
        }
        Box::pin(cluster.route(topic))
            .await
            .ok()
            .flatten()
            .filter(|route| !route.leaders.is_empty())
    }

    /// Makes the next use of a route ask the nameservers.
    pub fn doubt_route(&self, topic: &str) {
        if let Self::Cluster(cluster) = self {
            cluster.routes.doubt(topic);
        }
    }

    /// Asks the nameservers for a route again.
    pub async fn refresh_route(&self, topic: &str) -> Option<Arc<Route>> {
        self.doubt_route(topic);
        self.route(topic).await.ok().flatten()
    }

    /// The broker group on which each queue of a static topic was created. A move does not change
    /// it. A queue is missing while none of its brokers answers.
    pub async fn origins(&self, topic: &str, route: &Arc<Route>) -> Result<Arc<Origins>, Failed> {
        let Self::Cluster(cluster) = self else { return Ok(Arc::default()) };
        let fetch = || fetch_origins(cluster.clone(), topic.to_owned(), route.clone());
        let origins = cluster.origins.get(topic, || Box::pin(fetch())).await?.unwrap_or_default();

        if origins.len() != route.leaders.len() {
            cluster.origins.doubt(topic);
            cluster.routes.doubt(topic);
        }
        Ok(origins)
    }
}

/// Asks the brokers, because routes have only the leaders.
async fn fetch_origins(
    cluster: Arc<Cluster>,
    topic: String,
    route: Arc<Route>,
) -> Result<Option<Origins>, Failed> {
    let ask = |broker: String| {
        let cluster = cluster.clone();
        let request = GetTopicConfig { topic: topic.clone() };
        async move {
            let mut command = Command::request(GetTopicConfig::CODE.to_wire(), &request);
            // A broker returns the mapping only if the request asks for logical queues.
            command.fields = Fields::of(&request).with("lo", "true");
            let reply = cluster.command(&broker, command, ANSWER_TIMEOUT).await?;
            let body = json::read::<WithMapping>(&reply.body);
            body.map(|body| body.mapping_detail)
                .map_err(|error| Failed::Unreadable(error.to_string()))
        }
    };

    let asking: Vec<_> = route.brokers.iter().map(|holder| ask(holder.broker.clone())).collect();

    let mut origins = BTreeMap::new();
    let mut failure = None;
    for answer in join_all(asking).await {
        match answer {
            Ok(Some(mapping)) => add_origins(&mapping, &mut origins),
            Ok(None) => {}
            Err(failed) => failure = Some(failed),
        }
    }

    match failure.filter(|_| origins.is_empty()) {
        Some(failed) => Err(failed),
        None => Ok(Some(origins)),
    }
}

/// A broker knows the origin of a queue once it has led the queue. The current leader decides.
fn add_origins(mapping: &TopicQueueMappingDetail, origins: &mut Origins) {
    for (queue_id, items) in &mapping.hosted_queues {
        let has_led =
            items.iter().any(|item| item.bname == mapping.bname && item.logic_offset >= 0);
        let decides = mapping.led_segment(*queue_id).is_some() || !origins.contains_key(queue_id);
        if let Some(origin) = mapping.origin(*queue_id).filter(|_| has_led && decides) {
            origins.insert(*queue_id, origin.to_owned());
        }
    }
}
