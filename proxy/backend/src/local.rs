//! A broker in this process, called directly.

use std::collections::HashMap;
use std::sync::Arc;
use std::thread::ThreadId;
use std::time::Duration;

use auth::{Access, Asks, Mode};
use broker::access::quotas;
use broker::broker::Broker;
use broker::pop::{self, ack, take};
use broker::state::pops::ledger::{Run, Runs};
use parking_lot::{Mutex, RwLockReadGuard};
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use protocol::frame::Command;
use protocol::header::lite::PopLiteMessage;
use protocol::header::pop::PopMessage;
use protocol::header::pull::PullMessage;
use protocol::perm;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::Request;
use remoting::in_process::InProcess;
use remoting::pool::{Failed, read_reply, successful};
use remoting::process::Shutdown;
use tokio::sync::mpsc;

use super::append::{self, AppendError};
use super::calls::{
    ANSWER_TIMEOUT, PopResult, PoppedMessages, PullResult, SendRequest, SendResult, refused,
};
use super::commands::{popped_lite, pulled, send_command, stored};
use super::route::{Holder, Route};
use crate::handle::{Handle, Retry};

/// A broker in this process, with in-memory connections to it.
#[derive(Debug)]
pub struct Local {
    broker: Arc<Broker>,
    inside: InProcess,
    /// One connection per sending thread. Waking another thread would cost more than storing the message.
    senders: Mutex<HashMap<ThreadId, InProcess>>,
    shutdown: Shutdown,
}

impl Local {
    /// Connects to `broker` until `shutdown`. The receiver yields the requests that the broker sends to the proxy.
    pub fn new(
        broker: Arc<Broker>,
        shutdown: Shutdown,
    ) -> (Self, mpsc::Receiver<Command<'static>>) {
        let (inside, asked) = InProcess::open(&broker, shutdown.clone());
        (Self { broker, inside, senders: Mutex::default(), shutdown }, asked)
    }

    /// Returns the current thread's connection. No client registers on it, so the broker sends no requests over it.
    fn sender(&self) -> InProcess {
        let mut senders = self.senders.lock();
        let open = || InProcess::open(&self.broker, self.shutdown.clone()).0;
        senders.entry(std::thread::current().id()).or_insert_with(open).clone()
    }

    pub(super) fn asks(&self) -> Asks {
        let config = self.broker.config.load();
        Asks::of(config.authenticates, config.authorizes)
    }

    pub(super) fn mode(&self) -> Mode {
        self.broker.config.load().mode
    }

    pub(super) fn count_sent(&self, user: &str, messages: u64, bytes: u64) -> Result<(), Failed> {
        quotas::user_sends(&self.broker, user, messages, bytes).map_err(failed)
    }

    /// The broker's users and their permissions.
    pub(super) fn access(&self) -> RwLockReadGuard<'_, Access> {
        self.broker.state.users.access()
    }

    fn name(&self) -> String {
        self.broker.config.load().name.clone()
    }

    /// Fails unless `broker` is the local broker's name. Any other name comes from an outdated receipt handle.
    fn check(&self, broker: &str) -> Result<(), Failed> {
        if broker == self.broker.config.load().name {
            return Ok(());
        }
        Err(refused(ReplyCode::BrokerNotExist, format!("the broker `{broker}` does not exist")))
    }

    pub(super) fn route(&self, topic: &str) -> Option<Arc<Route>> {
        let config = &self.broker.state.topics.get(topic)?.config;
        let ours = self.broker.config.load();
        let holder = Holder {
            broker: ours.name.clone(),
            cluster: ours.cluster.clone(),
            address: self.broker.store_host.to_string(),
            read_queues: config.read_queue_nums.max(0),
            write_queues: config.write_queue_nums.max(0),
            readable: config.perm & ours.permission & perm::READ != 0,
            writable: config.perm & ours.permission & perm::WRITE != 0,
        };
        Some(Arc::new(Route::of(vec![holder])))
    }

    pub(super) fn topic(&self, topic: &str) -> Option<Arc<TopicConfig>> {
        self.broker.state.topics.get(topic).map(|topic| Arc::new(topic.config.clone()))
    }

    pub(super) fn group(&self, group: &str) -> Result<Arc<SubscriptionGroupConfig>, Failed> {
        self.broker.group(group).map_err(failed)
    }

    pub(super) async fn send(
        &self,
        broker: &str,
        outgoing: SendRequest<'_>,
        client: &str,
    ) -> Result<Vec<SendResult>, Failed> {
        self.check(broker)?;
        let count = outgoing.messages.len();
        let reply = self.sender().call(send_command(&outgoing, client)?, ANSWER_TIMEOUT).await?;
        stored(&reply, count)
    }

    pub(super) async fn call_master(
        &self,
        broker: &str,
        command: Command<'static>,
    ) -> Result<Command<'static>, AppendError> {
        self.check(broker)?;
        let reply = self.sender().call(command, append::TIMEOUT).await;
        reply.map_err(|error| AppendError::Unknown(error.into()))
    }

    pub(super) async fn pop(
        &self,
        broker: &str,
        request: &PopMessage,
        gone: &Shutdown,
    ) -> Result<PopResult, Failed> {
        self.check(broker)?;
        let pop = take::Pop::check(&self.broker, request).map_err(failed)?;
        let reply = match pop.serve_until(gone).await {
            Ok(reply) => reply,
            Err(refusal) => return nothing_or(failed(refusal)),
        };
        match reply.code {
            ReplyCode::Success => {
                Ok(PopResult::Found(PoppedMessages { header: reply.header, records: reply.slices }))
            }
            code => nothing_or(refused(code, "")),
        }
    }

    pub(super) async fn pop_lite(
        &self,
        broker: &str,
        request: &PopLiteMessage,
        timeout: Duration,
    ) -> Result<PopResult, Failed> {
        self.check(broker)?;
        popped_lite(self.ask(request, Vec::new(), timeout).await)
    }

    pub(super) fn ack(
        &self,
        broker: &str,
        group: &str,
        topic: &str,
        handles: &[Handle<'_>],
    ) -> Vec<Result<(), Failed>> {
        if let Err(unknown) = self.check(broker) {
            return vec![Err(unknown); handles.len()];
        }
        let mut outcomes = vec![Ok(()); handles.len()];
        for (delivery, indexes) in deliveries(handles) {
            let acknowledge = |indexes: &[usize]| {
                let messages = runs(indexes.iter().map(|index| handles[*index].offset).collect());
                let ack = ack::Ack { messages, ..ack::Ack::of(&delivery, group, topic, 0) };
                match ack::ack(&self.broker, &ack).map_err(failed)? {
                    0 if !ack.messages.is_empty() => Ok(()),
                    _ => {
                        let remark = "the receipt handle is outdated: the message has been redelivered, or was never delivered";
                        Err(refused(ReplyCode::NoMessage, remark))
                    }
                }
            };
            // Acknowledgements can be repeated, and single ones show which handles are stale.
            if acknowledge(&indexes).is_err() {
                for index in indexes {
                    outcomes[index] = acknowledge(&[index]);
                }
            }
        }
        match ack::keep(&self.broker) {
            Ok(()) => outcomes,
            Err(refusal) => vec![Err(failed(refusal)); handles.len()],
        }
    }

    pub(super) async fn pull(
        &self,
        broker: &str,
        request: &PullMessage,
        polling: Duration,
    ) -> Result<PullResult, Failed> {
        self.check(broker)?;
        let code = protocol::request::RequestCode::PullMessage.to_wire();
        let command = Command::request(code, request);
        pulled(self.inside.call(command, polling + ANSWER_TIMEOUT).await?)
    }

    pub(super) async fn poll(
        &self,
        broker: &str,
        command: Command<'static>,
        timeout: Duration,
    ) -> Result<Command<'static>, Failed> {
        self.check(broker)?;
        Ok(self.inside.call(command, timeout).await?)
    }

    async fn ask<R: Request>(
        &self,
        request: &R,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<(R::Reply, Command<'static>), Failed> {
        let command = Command::request(R::CODE.to_wire(), request).with_body(body);
        read_reply::<R>(self.inside.call(command, timeout).await?)
    }

    pub(super) async fn ask_named<R: Request>(
        &self,
        broker: &str,
        request: &R,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<(R::Reply, Command<'static>), Failed> {
        self.check(broker)?;
        self.ask(request, body, timeout).await
    }

    pub(super) async fn command(
        &self,
        broker: &str,
        command: Command<'static>,
        timeout: Duration,
    ) -> Result<Command<'static>, Failed> {
        self.check(broker)?;
        successful(self.inside.call(command, timeout).await?)
    }

    pub(super) fn address(&self, broker: &str) -> Result<String, Failed> {
        self.check(broker)?;
        Ok(self.broker.store_host.to_string())
    }

    /// Signs a request and sends it to the nameservers that the broker registers with.
    pub(super) async fn nameserver(
        &self,
        command: Command<'static>,
    ) -> Result<Command<'static>, Failed> {
        self.forward(self.broker.pool.signed(command)).await
    }

    /// Sends a request unchanged to the broker's nameservers, until one responds.
    pub(super) async fn forward(
        &self,
        command: Command<'static>,
    ) -> Result<Command<'static>, Failed> {
        let addresses = self.broker.config.load().nameservers.clone();
        let mut failure = refused(
            protocol::reply::ReplyCode::SystemError,
            "the broker has no nameserver configured",
        );
        for address in addresses {
            match self.broker.pool.forward(&address, command.clone(), ANSWER_TIMEOUT).await {
                Ok(reply) => return successful(reply),
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }

    pub(super) fn brokers(&self) -> Vec<String> {
        vec![self.name()]
    }
}

/// Groups receipt handles by the pop and the queue that they came from, because the broker records one acknowledgement
/// per group. Each group comes with the indexes of its handles.
fn deliveries(handles: &[Handle<'_>]) -> Vec<(pop::handle::Handle, Vec<usize>)> {
    let mut found: Vec<(pop::handle::Handle, Vec<usize>)> = Vec::new();
    for (index, handle) in handles.iter().enumerate() {
        let delivery = pop::handle::Handle {
            popped_ms: handle.pop_time_ms,
            revive_queue: handle.revive_queue_id,
            retry: handle.retry != Retry::No,
            queue_id: handle.queue_id,
            offset: None,
        };
        match found.iter_mut().find(|(other, _)| *other == delivery) {
            Some((_, indexes)) => indexes.push(index),
            None => found.push((delivery, vec![index])),
        }
    }
    found
}

/// Converts the offsets of one queue to the bit sets in which the broker tracks popped messages.
fn runs(mut offsets: Vec<i64>) -> Runs {
    // An offset outside this range cannot belong to a popped message.
    offsets.retain(|offset| (0..i64::MAX - 64).contains(offset));
    offsets.sort_unstable();
    let mut runs = Runs::new();
    for offset in offsets {
        match runs.last_mut() {
            Some(run) if offset - run.first < 64 => run.bits |= 1 << (offset - run.first),
            _ => runs.push(Run { first: offset, bits: 1 }),
        }
    }
    runs
}

/// Converts the refusals that mean "no messages" or "too many polls" to results.
fn nothing_or(refusal: Failed) -> Result<PopResult, Failed> {
    super::commands::popped(Err(refusal))
}

fn failed(refusal: Refusal) -> Failed {
    refused(refusal.code, refusal.remark)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_that_were_taken_together_are_acknowledged_together() {
        let texts = [
            "10 5 60000 3 0 b 2 75",
            "10 5 60000 3 0 b 2 10",
            "10 6 60000 3 0 b 2 11",
            "10 5 60000 3 0 b 2 73",
            "10 5 60000 3 1 b 2 12",
            "10 5 60000 3 0 b 2 9223372036854775807",
        ];
        let handles: Vec<_> = texts.iter().map(|text| Handle::parse(text).unwrap()).collect();
        let indexes: Vec<_> =
            deliveries(&handles).into_iter().map(|(_, indexes)| indexes).collect();
        assert_eq!(indexes, [vec![0, 1, 3, 5], vec![2], vec![4]]);
        let runs = runs(indexes[0].iter().map(|index| handles[*index].offset).collect());
        let expected = [Run { first: 10, bits: 1 | 1 << 63 }, Run { first: 75, bits: 1 }];
        assert_eq!(runs.as_slice(), expected);
    }
}
