//! The states of delayed and transactional messages that are not in their topic.

use futures_util::future::join_all;
use protocol::body::{HeldMessage, HeldState};
use protocol::duration;
use protocol::header::timer::GetHeldMessages;
use remoting::clock;

use crate::cluster::{Cluster, Master, address_of, body};
use crate::handle::Admin;
use crate::masters::QUERY_TIMEOUT;
use protocol::internal::is_of_group;

impl Cluster {
    /// The messages of a topic with this id or key that have waited outside it, the newest first.
    ///
    /// This explains the result of another query, so a broker that cannot answer is left out.
    pub async fn held_messages(&self, topic: &str, key: &str) -> Vec<HeldMessage> {
        let cluster = self.with_timeout(QUERY_TIMEOUT.min(self.timeout));
        let route = cluster.route(topic).await.unwrap_or_default();
        let request = GetHeldMessages { topic: Some(topic.to_owned()), key: key.to_owned() };

        let mut requests = Vec::new();
        for address in route.broker_datas.iter().filter_map(address_of) {
            requests.push(cluster.ask(address, &request));
        }
        let mut messages = Vec::new();
        for (_, reply) in join_all(requests).await.into_iter().flatten() {
            messages.extend(body::<Vec<HeldMessage>>(&reply).unwrap_or_default());
        }
        messages.sort_by_key(|message| std::cmp::Reverse(message.stored_ms));
        messages
    }

    /// The state of the message with a unique id. If it was sent several times, a send that still waits comes first.
    pub async fn held_message(&self, topic: &str, id: &str) -> Option<HeldMessage> {
        let sends = self.held_messages(topic, id).await.into_iter().filter(|send| send.id == id);
        sends.min_by_key(|send| !matches!(send.state, HeldState::Delayed | HeldState::Open))
    }
}

impl Admin {
    /// Like [`Cluster::held_messages`] for all topics, without the messages that have entered theirs.
    pub async fn all_held_messages(&self, key: &str) -> Vec<HeldMessage> {
        let request = &GetHeldMessages { topic: None, key: key.to_owned() };
        let ask = |cluster: Cluster, master: Master| async move {
            let reply = cluster.ask(&master.address, request).await;
            Ok(reply.and_then(|(_, reply)| body::<Vec<HeldMessage>>(&reply)).unwrap_or_default())
        };
        let found = self.ask_masters(ask).await.map(|answers| answers.found).unwrap_or_default();

        let mut messages = Vec::from_iter(found.into_iter().flat_map(|(_, messages)| messages));
        messages.retain(|message| {
            message.state != HeldState::Delivered && !is_of_group(&message.topic)
        });
        messages.sort_by_key(|message| std::cmp::Reverse(message.stored_ms));
        messages
    }
}

/// Says why a message is not in its topic.
pub fn describe(HeldMessage { id, state, due_ms, .. }: &HeldMessage) -> String {
    match state {
        HeldState::Delayed => {
            let wait_ms = due_ms.map_or(0, |due_ms| (due_ms - clock::now_ms()).max(0));
            let wait = duration::text(wait_ms - wait_ms % 1000);
            format!("the message {id} is delayed, and is due in {wait}")
        }
        HeldState::Cancelled => format!("the message {id} was cancelled before its delivery"),
        HeldState::Open => format!("the message {id} waits for the outcome of its transaction"),
        HeldState::RolledBack => format!("the transaction of the message {id} was rolled back"),
        HeldState::Discarded => format!(
            "the transaction of the message {id} was discarded, because no check had an outcome"
        ),
        HeldState::Delivered => {
            format!(
                "the message {id} was delivered to its topic, but is not there; it may have expired"
            )
        }
        HeldState::Ended => format!(
            "the transaction of the message {id} has ended; it was rolled back, or the topic no longer has the message"
        ),
    }
}
