//! Calls to a broker in this process.

use std::collections::HashMap;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use auth::{Access, Asks, Mode};
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, RwLockReadGuard};
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use protocol::frame::Command;
use protocol::header::lite::PopLiteMessage;
use protocol::header::pop::PopMessage;
use protocol::header::pull::PullMessage;
use protocol::read_queues::{QueueResult, ReadQueues};
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::Request;
use remoting::in_process::InProcess;
use remoting::pool::{Failed, Pool, read_reply, successful};
use remoting::process::Shutdown;
use remoting::thread_key::ThreadKey;
use remoting::views::Views;
use tokio::sync::mpsc;

use super::append::{self, AppendError, Appended, BatchEntry, BatchOutcome, Condition, CopyEntry};
use super::calls::{
    ANSWER_TIMEOUT, MessageTypes, PopResult, PoppedMessages, PullResult, SendRequest, SendResult,
    refused,
};
use super::cancellation::Cancellation;
use super::commands::{marked, popped, popped_lite, pulled, send_command, stored};
use super::route::Route;
use super::views::ask_all;
use crate::handle::Handle;

/// The parts of a broker that a proxy in the same process uses directly.
///
/// The crate `proxy` implements this trait, so that a change to the broker does not rebuild the
/// users of `backend`.
pub trait LocalBroker: Send + Sync {
    /// Opens an in-memory connection. The receiver yields the requests that the broker sends over
    /// it.
    fn connect(&self, shutdown: Shutdown) -> (InProcess, mpsc::Receiver<Command<'static>>);
    /// The name of the broker group, which does not change while the broker runs.
    fn name(&self) -> String;
    fn address(&self) -> String;
    fn nameservers(&self) -> Vec<String>;
    /// The broker's connections to other servers.
    fn pool(&self) -> &Pool;
    fn asks(&self) -> Asks;
    fn mode(&self) -> Mode;
    /// The broker's users and their permissions.
    fn access(&self) -> RwLockReadGuard<'_, Access>;
    /// The wait until a broker that has just started has the current users of its cluster, if it has not.
    fn catching_up(&self) -> Option<BoxFuture<'_, ()>>;
    fn route(&self, topic: &str) -> Option<Arc<Route>>;
    fn topic(&self, topic: &str) -> Option<Arc<TopicConfig>>;
    fn message_types(&self, topic: &str) -> Option<MessageTypes>;
    /// For `reads_fifo`, see [`protocol::ordering::READS_FIFO_FIELD`].
    fn group(&self, group: &str, reads_fifo: bool) -> Result<Arc<SubscriptionGroupConfig>, Failed>;
    /// Waits for messages until `gone` is cancelled. An empty result is a refusal, as it is over
    /// the network.
    fn pop<'a>(
        &'a self,
        request: &'a PopMessage,
        gone: &'a Shutdown,
    ) -> BoxFuture<'a, Result<PoppedMessages, Refusal>>;
    /// Returns the records without copying them.
    fn read_queues(&self, request: ReadQueues) -> BoxFuture<'_, Result<Vec<QueueResult>, Refusal>>;
    /// Stores a group that is within the limits of a request, without encoding one. Returns `None`
    /// if the broker cannot store it at once.
    fn append_copies<'a>(
        &'a self,
        condition: Option<Condition<'a>>,
        copies: &'a [CopyEntry<'a>],
    ) -> BoxFuture<'a, Option<Result<Appended, AppendError>>>;
    /// Like [`Self::append_copies`], for the batches of Kafka's producers.
    fn append_batches<'a>(
        &'a self,
        entries: &'a [BatchEntry<'a>],
    ) -> BoxFuture<'a, Option<Result<Vec<BatchOutcome>, Refusal>>>;
    /// Returns one result per handle.
    fn ack(&self, group: &str, topic: &str, handles: &[Handle<'_>]) -> Vec<Result<(), Failed>>;
}

/// A broker in this process, with in-memory connections to it.
pub struct Local {
    pub(super) broker: Box<dyn LocalBroker>,
    name: String,
    /// The connection for all requests other than sends and appends.
    connection: InProcess,
    /// One connection per sending thread. Waking another thread would cost more than storing the
    /// message.
    senders: Mutex<HashMap<ThreadKey, InProcess>>,
    views: Views,
    pub(super) checks_schemas: AtomicBool,
    shutdown: Shutdown,
}

impl fmt::Debug for Local {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Local").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Local {
    /// Connects to `broker` until `shutdown`. The receiver yields the requests that the broker
    /// sends to the proxy.
    pub fn new(
        broker: Box<dyn LocalBroker>,
        shutdown: Shutdown,
    ) -> (Self, mpsc::Receiver<Command<'static>>) {
        let (connection, requests) = broker.connect(shutdown.clone());
        let name = broker.name();
        let views = Views::default();
        let senders = Mutex::default();
        let checks_schemas = AtomicBool::new(false);
        (Self { name, broker, connection, senders, views, checks_schemas, shutdown }, requests)
    }

    /// See [`crate::Backend::declare_schema_checks`].
    pub fn declare_schema_checks(&self) {
        self.checks_schemas.store(true, Ordering::Relaxed);
    }

    pub(super) fn leads(&self, broker: &str) -> bool {
        broker == self.name
    }

    /// Returns the current thread's connection. No client registers on it, so the broker sends no
    /// requests over it.
    fn sender(&self) -> InProcess {
        let mut senders = self.senders.lock();
        let open = || self.broker.connect(self.shutdown.clone()).0;
        senders.entry(ThreadKey::current()).or_insert_with(open).clone()
    }

    /// Fails unless `broker` is the local broker's name. Any other name comes from an outdated
    /// receipt handle.
    fn check(&self, broker: &str) -> Result<(), Failed> {
        if broker == self.name {
            return Ok(());
        }
        Err(refused(ReplyCode::BrokerNotExist, format!("the broker `{broker}` does not exist")))
    }

    pub(super) async fn send(
        &self,
        broker: &str,
        outgoing: SendRequest<'_>,
        client: &str,
        timeout: Duration,
    ) -> Result<Vec<SendResult>, Failed> {
        self.check(broker)?;

        let count = outgoing.messages.len();
        let sender = self.sender();
        let command = marked(&self.checks_schemas, send_command(&outgoing, client)?);
        let call = sender.call(command, timeout);
        stored(&call.await?, count)
    }

    /// Returns `None` if the copies have to be sent as a request, which is then held or refused.
    pub(super) async fn append_copies(
        &self,
        broker: &str,
        condition: Option<Condition<'_>>,
        copies: &[CopyEntry<'_>],
    ) -> Option<Result<Appended, AppendError>> {
        if broker != self.name || self.shutdown.is_cancelled() || !append::fits(copies) {
            return None;
        }
        // The call need not wait, so a task with many groups would otherwise never yield.
        tokio::task::coop::consume_budget().await;
        self.broker.append_copies(condition, copies).await
    }

    /// Like [`Self::append_copies`].
    pub(super) async fn append_batches(
        &self,
        broker: &str,
        entries: &[BatchEntry<'_>],
    ) -> Option<Result<Vec<BatchOutcome>, AppendError>> {
        let fits = protocol::append_batches::check_limits(entries).is_ok();
        if broker != self.name || self.shutdown.is_cancelled() || !fits {
            return None;
        }
        tokio::task::coop::consume_budget().await;
        let outcomes = self.broker.append_batches(entries).await?;
        Some(outcomes.map_err(|refusal| append::classify(failed(refusal))))
    }

    pub(super) async fn call_master(
        &self,
        broker: &str,
        command: Command<'static>,
    ) -> Result<Command<'static>, AppendError> {
        self.check(broker)?;
        let reply =
            self.sender().call(marked(&self.checks_schemas, command), append::TIMEOUT).await;
        reply.map_err(|error| AppendError::Unknown(error.into()))
    }

    pub(super) async fn pop(
        &self,
        broker: &str,
        request: &PopMessage,
        gone: &Shutdown,
    ) -> Result<PopResult, Failed> {
        self.check(broker)?;
        match self.broker.pop(request, gone).await {
            Ok(messages) => Ok(PopResult::Found(messages)),
            Err(refusal) => popped(Err(failed(refusal))),
        }
    }

    pub(super) async fn pop_lite(
        &self,
        broker: &str,
        request: &PopLiteMessage,
        timeout: Duration,
        gone: &Shutdown,
    ) -> Result<PopResult, Failed> {
        self.check(broker)?;

        let cancellation = Cancellation::new(&request.consumer_group, &request.topic, gone);
        let call = |command| self.connection.call(command, timeout);
        let reply = cancellation.during(pin!(call(cancellation.pop(request))), call).await?;
        popped_lite(read_reply::<PopLiteMessage>(reply))
    }

    pub(super) fn ack(
        &self,
        broker: &str,
        group: &str,
        topic: &str,
        handles: &[Handle<'_>],
    ) -> Vec<Result<(), Failed>> {
        match self.check(broker) {
            Ok(()) => self.broker.ack(group, topic, handles),
            Err(unknown) => vec![Err(unknown); handles.len()],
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
        pulled(self.connection.call(command, polling + ANSWER_TIMEOUT).await?, request.queue_offset)
    }

    pub(super) async fn read_queues(
        &self,
        broker: &str,
        request: ReadQueues,
        timeout: Duration,
    ) -> Result<Vec<QueueResult>, Failed> {
        self.check(broker)?;

        let timed_out =
            |_| refused(ReplyCode::SystemBusy, format!("the read took more than {timeout:?}"));
        let read = tokio::time::timeout(timeout, self.broker.read_queues(request)).await;
        read.map_err(timed_out)?.map_err(failed)
    }

    pub(super) async fn poll(
        &self,
        broker: &str,
        command: Command<'static>,
        timeout: Duration,
    ) -> Result<Command<'static>, Failed> {
        self.check(broker)?;
        Ok(self.connection.call(command, timeout).await?)
    }

    async fn ask<R: Request>(
        &self,
        request: &R,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<(R::Reply, Command<'static>), Failed> {
        let command = Command::request(R::CODE.to_wire(), request).with_body(body);
        read_reply::<R>(self.connection.call(command, timeout).await?)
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
        successful(self.connection.call(command, timeout).await?)
    }

    pub(super) fn address(&self, broker: &str) -> Result<String, Failed> {
        self.check(broker)?;
        Ok(self.broker.address())
    }

    /// Signs a request and sends it to the nameservers that the broker registers with.
    pub(super) async fn nameserver(
        &self,
        command: Command<'static>,
    ) -> Result<Command<'static>, Failed> {
        self.forward(self.broker.pool().signed(command)).await
    }

    /// Sends a request unchanged to the broker's nameservers.
    pub(super) async fn forward(
        &self,
        command: Command<'static>,
    ) -> Result<Command<'static>, Failed> {
        let addresses = self.broker.nameservers();
        if Views::merges(command.code) && !addresses.is_empty() {
            return Box::pin(ask_all(&self.views, self.broker.pool(), &addresses, command)).await;
        }

        let mut failure =
            refused(ReplyCode::SystemError, "the broker has no nameserver configured");

        for address in addresses {
            match self.broker.pool().forward(&address, command.clone(), ANSWER_TIMEOUT).await {
                Ok(reply) => return successful(reply),
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }

    pub(super) fn brokers(&self) -> Vec<String> {
        vec![self.name.clone()]
    }
}

/// Converts a local refusal to the form in which a remote one arrives.
pub fn failed(refusal: Refusal) -> Failed {
    refused(refusal.code, refusal.remark)
}
