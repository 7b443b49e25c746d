//! The requests of a share session to the brokers.
//!
//! Each request is a task, so that it completes if the client leaves. Messages that no session has
//! claimed by then are returned to their broker.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use backend::Failed;
use backend::append::AppendError;
use bytes::Bytes;
use futures_util::future::join_all;
use kafka_core::error::Refusal;
use kafka_core::share::conversion;
use kafka_core::share::locks::Decided;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::pop_queues::{FailedQueue, Outcome, Part, PopQueues, PopQueuesReply, Settlement};
use protocol::reply::ReplyCode;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::server::Server;
use crate::share_sessions::{Session, Sessions};

/// The time that a broker gets in addition to the wait. It may have to read from an object store.
const POP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a closing session waits for the release of its records.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The brokers, as one share group uses them.
#[derive(Clone)]
pub(super) struct Brokers {
    pub(super) server: Arc<Server>,
    /// The stored name.
    pub(super) group: String,
    /// The client id and the user of the member.
    pub(super) client: String,
    pub(super) user: String,
}

/// A request that is on its way.
pub(super) struct Call {
    pub(super) broker: String,
    /// The decisions of each settlement of the request.
    pub(super) decided: Vec<Vec<Decided>>,
    pub(super) task: JoinHandle<Result<Reply, Refusal>>,
}

pub(super) struct Reply {
    pub(super) settled: Vec<Outcome>,
    pub(super) failed_queues: Vec<FailedQueue>,
    pub(super) taken: Taken,
}

/// Messages that a broker has delivered, and that no session holds yet. Dropping this undoes their
/// delivery.
pub(super) struct Taken {
    brokers: Brokers,
    pub(super) broker: String,
    pub(super) parts: Vec<Part>,
}

impl Drop for Taken {
    fn drop(&mut self) {
        let undo = |Part { delivery, records, .. }| Settlement {
            delivery,
            ranges: conversion::undo(&records),
        };
        let settlements: Vec<_> = self.parts.drain(..).map(undo).collect();
        // If this fails, the messages return when their locks expire.
        if !settlements.is_empty()
            && let Ok(runtime) = Handle::try_current()
        {
            let request = PopQueues { settlements, ..PopQueues::default() };
            let brokers = self.brokers.clone();
            let broker = self.broker.clone();
            runtime.spawn(async move { brokers.ask(&broker, request).await.map(drop) });
        }
    }
}

impl Brokers {
    /// Sends the decisions to a broker group, and then pops the queues of `request`.
    pub(super) fn start(&self, broker: &str, decided: Vec<Decided>, request: PopQueues) -> Call {
        let of_one_pop = |one: &Decided, next: &Decided| one.lock.origin == next.lock.origin;
        let decided: Vec<_> = decided.chunk_by(of_one_pop).map(<[Decided]>::to_vec).collect();
        let settlement = |decided: &Vec<Decided>| Settlement {
            delivery: decided[0].lock.origin.delivery.clone(),
            ranges: decided.iter().map(Decided::at_broker).collect(),
        };
        let request =
            PopQueues { settlements: decided.iter().map(settlement).collect(), ..request };

        let brokers = self.clone();
        let name = broker.to_owned();
        let task = tokio::spawn(async move {
            let reply = brokers.ask(&name, request).await?;
            let PopQueuesReply { settled, parts, failed_queues, .. } = reply;
            Ok(Reply { settled, failed_queues, taken: Taken { brokers, broker: name, parts } })
        });
        Call { broker: broker.to_owned(), decided, task }
    }

    /// Waits at a broker group, and returns whether the queues of `request` have a message.
    pub(super) fn watch(
        &self,
        broker: &str,
        request: PopQueues,
    ) -> JoinHandle<Result<bool, Refusal>> {
        let brokers = self.clone();
        let broker = broker.to_owned();
        let request = PopQueues { records_max: 0, ..request };
        tokio::spawn(async move { Ok(brokers.ask(&broker, request).await?.is_available) })
    }

    /// Sends decisions whose outcome no client waits for. If one fails, its records return when
    /// their locks expire.
    pub(super) fn start_all(&self, decided: Vec<Decided>) -> Vec<Call> {
        let start =
            |(broker, decided): (String, _)| self.start(&broker, decided, PopQueues::default());
        by_broker(decided).into_iter().map(start).collect()
    }

    /// Releases the records of a session that has closed.
    pub(super) async fn release_all(&self, session: &Mutex<Session>) {
        let held = session.lock().locks.release_all();
        let releases = join_all(self.start_all(held).into_iter().map(|call| call.task));
        let _ = tokio::time::timeout(RELEASE_TIMEOUT, releases).await;
    }

    async fn ask(&self, broker: &str, request: PopQueues) -> Result<PopQueuesReply, Refusal> {
        let Self { group, client, user, .. } = self.clone();
        let request = PopQueues { group, client, user, ..request };
        self.server.outages.check(broker)?;
        let reply = self.send(broker, &request).await;
        let reply = reply.inspect_err(|failed| self.server.outages.report(broker, failed))?;

        if reply.code == ReplyCode::RequestCodeNotSupported.to_wire() {
            let message =
                format!("the broker group {broker} runs RocketMQ, which has no share groups");
            return Err(Refusal::new(ResponseError::UnknownServerError, message));
        }
        let body = Bytes::from(remoting::pool::successful(reply)?.body.into_owned());
        let reply = PopQueuesReply::decode(&body);
        let reply = reply.filter(|reply| reply.settled.len() == request.settlements.len());
        reply.ok_or_else(|| Refusal::unavailable(format!("the response of {broker} is malformed")))
    }

    async fn send(&self, broker: &str, request: &PopQueues) -> Result<Command<'static>, Failed> {
        let backend = &self.server.backend;
        let command = request.command();
        if request.wait_ms > 0 {
            let timeout = Duration::from_millis(request.wait_ms.into()) + POP_TIMEOUT;
            return Box::pin(backend.poll(broker, command, timeout)).await;
        }

        let calling = pin!(backend.call(broker, &command));
        self.server.outages.watch(broker, calling).await?.map_err(|error| match error {
            AppendError::Failed(failed) | AppendError::Unknown(failed) => failed,
            error => Failed::Unreadable(error.to_string()),
        })
    }
}

pub(super) fn by_broker(decided: Vec<Decided>) -> BTreeMap<String, Vec<Decided>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for one in decided {
        all.entry(one.lock.origin.broker.clone()).or_default().push(one);
    }
    all
}

/// Closes the sessions of a connection that has ended.
pub(crate) async fn close_sessions(server: &Arc<Server>, sessions: &Mutex<Sessions>) {
    let sessions = sessions.lock().remove_all();
    for (member, session) in sessions {
        let (client, user) = Default::default();
        Brokers { server: server.clone(), group: member.group, client, user }
            .release_all(&session)
            .await;
    }
}
