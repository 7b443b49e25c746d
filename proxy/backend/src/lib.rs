//! The proxy's interface to brokers, implemented by a remote cluster or by a broker in this
//! process.

pub mod append;
mod calls;
mod cancellation;
mod changes;
pub mod cluster;
mod commands;
mod directory;
pub mod faults;
pub mod handle;
mod leaders;
mod level;
pub mod local;
mod membership;
pub mod message_types;
pub mod overdue;
pub mod own_master;
pub mod pace;
mod partition_table;
pub mod partitions;
pub mod route;
mod sessions;
mod views;
pub mod waiting;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use auth::{Access, Asks, Mode};
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use protocol::frame::Command;
use protocol::grpc::MessageType;
use protocol::header::lite::PopLiteMessage;
use protocol::header::pop::{
    AckMessage, ChangeInvisibleTime, ChangeInvisibleTimeReply, KEEP_HANDLE_FIELD, PopMessage,
};
use protocol::header::pull::PullMessage;
use protocol::kafka::staging;
use protocol::language::version;
use protocol::read_queues::{QueueResult, ReadQueues};
use protocol::request::Request;
use remoting::peer::CallError;
pub use remoting::pool::Failed;
use remoting::process::Shutdown;

use crate::append::{
    AppendError, Appended, BatchEntry, BatchOutcome, Condition, CopyEntry, GroupEntry, KeyValue,
};
use crate::handle::Handle;
pub use calls::{
    ANSWER_TIMEOUT, Entry, PopResult, PoppedMessages, PullResult, Reason, SendRequest, SendResult,
    refused,
};
use cluster::Cluster;
use local::Local;
use own_master::DirectBroker;
use route::Route;

/// Access to brokers, either over the network or in this process.
///
/// Every call ends within its timeout. A refusal carries the broker's own response code. A send
/// that fails without a response may still have been stored. A request is repeated only where that
/// is known to be safe.
///
/// In a broker's process, a cluster has an [`own_master::OwnMaster`]. Appends, reads of queues and long polls for that
/// broker's group are then direct calls, as they are for a local backend.
#[derive(Debug)]
pub enum Backend {
    Cluster(Arc<Cluster>),
    Local(Local),
}

/// The way on which appends and reads reach a broker group's master.
enum Path<'a> {
    Direct(DirectBroker<'a>),
    Network(&'a Arc<Cluster>),
}

impl Backend {
    /// Whether the appends and reads for a broker group stay in this process.
    pub fn is_direct(&self, broker: &str) -> bool {
        match self {
            Self::Cluster(cluster) => {
                cluster.own_master.as_ref().is_some_and(|it| it.leads(broker))
            }
            Self::Local(_) => true,
        }
    }

    fn path_to(&self, broker: &str) -> Path<'_> {
        match self {
            Self::Cluster(cluster) => match cluster.own_master().filter(|it| it.leads(broker)) {
                Some(local) => Path::Direct(DirectBroker::OwnMaster(local)),
                None => Path::Network(cluster),
            },
            Self::Local(local) => Path::Direct(DirectBroker::Only(local)),
        }
    }

    /// The broker in this process, if it gets the appends and reads for this group.
    pub(crate) fn local_for(&self, broker: &str) -> Option<DirectBroker<'_>> {
        match self.path_to(broker) {
            Path::Direct(local) => Some(local),
            Path::Network(_) => None,
        }
    }

    /// Returns a topic's route, or `None` if the topic does not exist.
    pub async fn route(&self, topic: &str) -> Result<Option<Arc<Route>>, Failed> {
        match self {
            Self::Cluster(cluster) => cluster.route(topic).await,
            Self::Local(local) => Ok(local.broker.route(topic)),
        }
    }

    /// Says which brokers are absent. While any are, a topic without a route may still exist.
    pub async fn outage(&self) -> Option<String> {
        match self {
            Self::Cluster(cluster) => Box::pin(cluster.outage()).await,
            Self::Local(_) => None,
        }
    }

    /// Returns a topic's configuration from one of its brokers.
    pub async fn topic(&self, topic: &str) -> Result<Option<Arc<TopicConfig>>, Failed> {
        match self {
            Self::Cluster(cluster) => cluster.topic(topic).await,
            Self::Local(local) => Ok(local.broker.topic(topic)),
        }
    }

    /// Returns a consumer group's configuration. If the group is new, a broker may create it.
    pub async fn group(&self, group: &str) -> Result<Arc<SubscriptionGroupConfig>, Failed> {
        match self {
            Self::Cluster(cluster) => cluster.group(group, false).await,
            Self::Local(local) => local.broker.group(group, false),
        }
    }

    /// Like [`Self::group`], for a group that is about to read `topic`. A group that a client has
    /// just created becomes ordered if that is a FIFO topic.
    pub async fn reader_of(
        &self,
        topic: &str,
        group: &str,
    ) -> Result<Arc<SubscriptionGroupConfig>, Failed> {
        let config = self.group(group).await?;
        if config.consume_message_orderly
            || !matches!(self.message_types(topic).await, Some([MessageType::Fifo]))
        {
            return Ok(config);
        }

        match self {
            Self::Cluster(cluster) => Box::pin(cluster.group(group, true)).await,
            Self::Local(local) => local.broker.group(group, true),
        }
    }

    /// Declares that all users of this backend check messages against enforced schemas. Otherwise
    /// brokers refuse their messages for such topics; see [`protocol::enforcement`].
    pub fn declare_schema_checks(&self) {
        self.schema_checks().store(true, Ordering::Relaxed);
    }

    pub fn checks_schemas(&self) -> bool {
        self.schema_checks().load(Ordering::Relaxed)
    }

    fn schema_checks(&self) -> &AtomicBool {
        match self {
            Self::Cluster(cluster) => &cluster.checks_schemas,
            Self::Local(local) => &local.checks_schemas,
        }
    }

    /// Stores messages in one queue, and returns one result per message.
    pub async fn send(
        &self,
        broker: &str,
        messages: SendRequest<'_>,
    ) -> Result<Vec<SendResult>, Failed> {
        self.send_for(broker, messages, "", None).await.expect("only a deadline leaves no result")
    }

    /// Like [`Backend::send`], for a client of this proxy. The catalogue lists `client` as the
    /// producer; see [`protocol::body::catalog::CLIENT_FIELD`]. Returns `None` if there is no
    /// result by `until`.
    pub async fn send_for(
        &self,
        broker: &str,
        messages: SendRequest<'_>,
        client: &str,
        until: Option<Instant>,
    ) -> Option<Result<Vec<SendResult>, Failed>> {
        let left = until.map(|until| until.saturating_duration_since(remoting::clock::instant()));
        if left == Some(Duration::ZERO) {
            return None;
        }

        match self {
            Self::Cluster(cluster) => {
                let topic = messages.topic;
                let sending = pin!(cluster.send(broker, messages, client));
                let sent = overdue::watch_until(sending, until, || cluster.invalidate_masters());
                Some(sent.await?.inspect_err(|failed| cluster.doubt(topic, failed)))
            }
            Self::Local(local) => {
                let timeout = left.map_or(ANSWER_TIMEOUT, |left| left.min(ANSWER_TIMEOUT));
                match local.send(broker, messages, client, timeout).await {
                    Err(Failed::Call(CallError::Timeout { .. })) if left == Some(timeout) => None,
                    sent => Some(sent),
                }
            }
        }
    }

    /// Stores messages for any queues of one broker, either all of them or none. With a condition,
    /// the messages are stored only if its key is as expected, and one of them must be the key's
    /// new value.
    pub async fn append_group(
        &self,
        broker: &str,
        condition: Option<Condition<'_>>,
        messages: &[GroupEntry<'_>],
    ) -> Result<Appended, AppendError> {
        append::check_lengths(messages)?;
        let command = || append::append_command(broker, condition, messages);
        append::appended(self.call_master(broker, command).await?, messages.len())
    }

    /// Like [`Backend::append_group`], for messages from another cluster, which the broker stores
    /// unchanged. One of the messages must be for an internal topic of mirrors.
    pub async fn append_copies(
        &self,
        broker: &str,
        condition: Option<Condition<'_>>,
        copies: &[CopyEntry<'_>],
    ) -> Result<Appended, AppendError> {
        if let Some(local) = self.local_for(broker)
            && let Some(outcome) = local.append_copies(broker, condition, copies).await
        {
            return outcome;
        }

        let command = || append::copies_command(broker, condition, copies);
        append::appended(self.call_master(broker, command).await?, copies.len())
    }

    /// Stores the batches of Kafka's producers in their order, and returns one outcome for each.
    /// Concurrent calls have no order. It needs `Feature::WholeBatches`.
    pub async fn append_batches(
        &self,
        broker: &str,
        entries: &[BatchEntry<'_>],
    ) -> Result<Vec<BatchOutcome>, AppendError> {
        if let Some(local) = self.local_for(broker)
            && let Some(outcomes) = local.append_batches(broker, entries).await
        {
            return outcomes;
        }

        let command = || append::batches_command(broker, entries);
        append::batch_outcomes(self.call_master(broker, command).await?, entries.len())
    }

    /// Changes the state of a Kafka producer together with its staged batches. It needs
    /// `Feature::WholeBatches`.
    pub async fn change_staging(
        &self,
        broker: &str,
        change: &staging::Change,
        batches: &[staging::Batch<'_>],
    ) -> Result<staging::Changed, AppendError> {
        let command = || Ok(remoting::sender::named(change.command(batches)));
        append::changed(self.call_master(broker, command).await?)
    }

    /// Sends a request to a broker's master, and returns the response whatever its code is. The
    /// timeout is that of an append.
    pub async fn call(
        &self,
        broker: &str,
        command: &Command<'static>,
    ) -> Result<Command<'static>, AppendError> {
        self.call_master(broker, || Ok(command.clone())).await
    }

    /// Sends a request over the connections for long polls, and returns the response whatever its
    /// code is.
    pub async fn poll(
        &self,
        broker: &str,
        command: Command<'static>,
        timeout: Duration,
    ) -> Result<Command<'static>, Failed> {
        match self.path_to(broker) {
            Path::Network(cluster) => {
                let reply = cluster.poll(broker, command, timeout, None).await?;
                reply.ok_or_else(calls::too_many_polls)
            }
            Path::Direct(local) => local.poll(broker, command, timeout).await,
        }
    }

    /// Reads many queues without a consumer group, and returns one result for each.
    pub async fn read_queues(
        &self,
        broker: &str,
        request: ReadQueues,
        timeout: Duration,
    ) -> Result<Vec<QueueResult>, Failed> {
        if let Some(local) = self.local_for(broker) {
            return local.read_queues(broker, request, timeout).await;
        }

        let reply = self.poll(broker, request.command(), timeout).await?;
        queue_results(reply, &request)
    }

    /// Like [`Self::read_queues`], from the log of the slave at this address.
    pub async fn read_queues_at(
        &self,
        address: &str,
        request: &ReadQueues,
        timeout: Duration,
    ) -> Result<Vec<QueueResult>, Failed> {
        let Self::Cluster(cluster) = self else {
            return Err(Failed::Unreadable("a single broker has no slave".to_owned()));
        };
        let mut command = request.command();
        command.fields = command.fields.with(protocol::read_queues::REPLICA_FIELD, "true");
        let reply = cluster.poll_at(address, command, timeout).await?;
        queue_results(reply.ok_or_else(calls::too_many_polls)?, request)
    }

    /// Returns the master's newest message of a key in a compacted topic, or `None` if the key is
    /// absent or deleted.
    ///
    /// The read includes writes that the replicas have not confirmed yet. The broker responds when
    /// the message is as durable as an acknowledged send, so its offset remains valid after a
    /// failover.
    pub async fn read_key(
        &self,
        broker: &str,
        topic: &str,
        key: &str,
    ) -> Result<Option<KeyValue>, AppendError> {
        let command = || Ok(append::read_command(broker, topic, key));
        append::value(self.call_master(broker, command).await?)
    }

    async fn call_master(
        &self,
        broker: &str,
        command: impl Fn() -> Result<Command<'static>, Failed>,
    ) -> Result<Command<'static>, AppendError> {
        match self.path_to(broker) {
            Path::Network(cluster) => cluster.call_master(broker, command).await,
            Path::Direct(local) => local.call_master(broker, command()?).await,
        }
    }

    /// Pops messages, and waits as long as the request allows. `timeout` limits the whole call to a
    /// remote broker. A FerroMQ broker stops waiting when `gone` is cancelled, but completes a pop
    /// that it has started, because those messages would otherwise not reach the caller.
    pub async fn pop(
        &self,
        broker: &str,
        request: &PopMessage,
        timeout: Duration,
        gone: &Shutdown,
    ) -> Result<PopResult, Failed> {
        match self {
            Self::Cluster(cluster) => Box::pin(cluster.pop(broker, request, timeout, gone)).await,
            Self::Local(local) => local.pop(broker, request, gone).await,
        }
    }

    /// Pops messages from the lite topics that a client subscribes to.
    pub async fn pop_lite(
        &self,
        broker: &str,
        request: &PopLiteMessage,
        timeout: Duration,
        gone: &Shutdown,
    ) -> Result<PopResult, Failed> {
        match self {
            Self::Cluster(cluster) => cluster.pop_lite(broker, request, timeout, gone).await,
            Self::Local(local) => local.pop_lite(broker, request, timeout, gone).await,
        }
    }

    /// Pulls from a queue, and waits up to `polling` for messages.
    pub async fn pull(
        &self,
        broker: &str,
        request: &PullMessage,
        polling: Duration,
    ) -> Result<PullResult, Failed> {
        match self {
            Self::Cluster(cluster) => {
                let pulled = cluster.pull(broker, request, polling).await;
                pulled.inspect_err(|failed| cluster.doubt(&request.topic, failed))
            }
            Self::Local(local) => local.pull(broker, request, polling).await,
        }
    }

    /// Acknowledges messages that `group` popped from `topic` on one broker. Returns one result per
    /// handle.
    pub async fn ack(
        &self,
        broker: &str,
        group: &str,
        topic: &str,
        handles: &[Handle<'_>],
    ) -> Vec<Result<(), Failed>> {
        if handles.iter().any(|handle| handle.lite_topic.is_some()) {
            return Box::pin(self.ack_each(broker, group, topic, handles)).await;
        }

        match self {
            Self::Cluster(cluster) => Box::pin(cluster.ack(broker, group, topic, handles)).await,
            Self::Local(local) => local.ack(broker, group, topic, handles),
        }
    }

    /// Sends one request per handle, because brokers accept no batch acknowledgement for lite
    /// topics.
    async fn ack_each(
        &self,
        broker: &str,
        group: &str,
        topic: &str,
        handles: &[Handle<'_>],
    ) -> Vec<Result<(), Failed>> {
        let mut outcomes = Vec::with_capacity(handles.len());
        for handle in handles {
            let ack = commands::ack(group, topic, handle);
            let ack = Command::request(AckMessage::CODE.to_wire(), &ack);
            let outcome = self.command(broker, ack).await.map(|_| ());
            if let Err(Failed::Call(_)) = &outcome {
                // The broker did not respond, so each remaining request would wait for its timeout
                // too.
                outcomes.resize(handles.len(), outcome);
                break;
            }
            outcomes.push(outcome);
        }
        outcomes
    }

    /// Makes a popped message invisible for `invisible_ms`, starting now.
    pub async fn change_invisible_time(
        &self,
        group: &str,
        topic: &str,
        handle: &Handle<'_>,
        invisible_ms: i64,
        reason: Reason,
    ) -> Result<ChangeInvisibleTimeReply, Failed> {
        let request = ChangeInvisibleTime {
            consumer_group: group.to_owned(),
            topic: handle.real_topic(topic, group).into_owned(),
            queue_id: handle.queue_id,
            extra_info: handle.extra_info.to_owned(),
            offset: handle.offset,
            invisible_time: invisible_ms,
            lite_topic: handle.lite_topic.map(str::to_owned),
            suspend: matches!(reason, Reason::Untried | Reason::Release { is_tried: false }),
        };

        let mut command = Command::request(ChangeInvisibleTime::CODE.to_wire(), &request);
        // An ordered handle stays valid anyway. The field keeps a release from overriding the
        // consumer's own change.
        let is_ordered_release = matches!(reason, Reason::Release { .. }) && handle.is_ordered();
        if reason == Reason::Renewal || is_ordered_release {
            command.fields = command.fields.with(KEEP_HANDLE_FIELD, "true");
        }

        let reply = self.command(handle.broker, command).await?;
        reply.fields.read().map_err(|error| Failed::Unreadable(error.to_string()))
    }

    /// Sends any typed request to a broker, and returns the response header and the whole response.
    pub async fn ask<R: Request>(
        &self,
        broker: &str,
        request: &R,
        body: Vec<u8>,
    ) -> Result<(R::Reply, Command<'static>), Failed> {
        match self {
            Self::Cluster(cluster) => cluster.ask(broker, request, body, ANSWER_TIMEOUT).await,
            Self::Local(local) => local.ask_named(broker, request, body, ANSWER_TIMEOUT).await,
        }
    }

    /// Like [`Backend::ask`], for a command that the caller has built.
    pub async fn command(
        &self,
        broker: &str,
        command: Command<'static>,
    ) -> Result<Command<'static>, Failed> {
        match self {
            Self::Cluster(cluster) => cluster.command(broker, command, ANSWER_TIMEOUT).await,
            Self::Local(local) => local.command(broker, command, ANSWER_TIMEOUT).await,
        }
    }

    /// Returns the name of the broker that listens at this address.
    pub async fn broker_at(&self, address: &str) -> Option<String> {
        match self {
            Self::Cluster(cluster) => cluster.broker_at(address).await,
            Self::Local(local) => local.brokers().pop(),
        }
    }

    /// Whether clients must be authenticated, authorized, or neither.
    pub fn asks(&self) -> Asks {
        match self {
            Self::Cluster(cluster) => cluster.asks(),
            Self::Local(local) => local.broker.asks(),
        }
    }

    /// Whether unsigned requests are served although authentication is enabled.
    pub fn is_permissive(&self) -> bool {
        let mode = match self {
            Self::Cluster(cluster) => cluster.mode(),
            Self::Local(local) => local.broker.mode(),
        };
        mode == Mode::Permissive
    }

    /// Calls `question` with access data that includes the user `name`. A lock may be held, so keep
    /// it short.
    pub async fn user<T>(
        &self,
        name: &str,
        question: impl FnOnce(&Access) -> T,
    ) -> Result<T, Failed> {
        let local = match self {
            Self::Cluster(cluster) => match cluster.own_master() {
                Some(local) => DirectBroker::OwnMaster(local),
                None => return Ok(question(&*cluster.user(name).await?)),
            },
            Self::Local(local) => DirectBroker::Only(local),
        };

        if let Some(catching_up) = local.broker.catching_up() {
            catching_up.await;
        }
        Ok(question(&local.broker.access()))
    }

    /// Returns the address of a broker group's master, or of its member with the lowest id if it
    /// has no master.
    pub async fn address(&self, broker: &str) -> Result<String, Failed> {
        match self {
            Self::Cluster(cluster) => cluster.address(broker).await,
            Self::Local(local) => local.address(broker),
        }
    }

    /// Resolves when the master at `address` has been replaced and no longer responds, which ends
    /// its long polls.
    pub async fn master_replaced(&self, broker: &str, address: &str) -> CallError {
        match self {
            Self::Cluster(cluster) => cluster.master_replaced(broker, address).await,
            Self::Local(_) => std::future::pending().await,
        }
    }

    /// Whether the broker at this address accepts PROXY protocol headers.
    pub async fn reads_proxy_headers(&self, address: &str) -> bool {
        match self {
            Self::Cluster(cluster) => cluster.version(address).await >= version::V5_1_4,
            Self::Local(_) => true,
        }
    }

    /// Marks the cached master addresses as stale, so that they are fetched again before their next
    /// use.
    pub fn invalidate_masters(&self) {
        match self {
            Self::Cluster(cluster) => cluster.invalidate_masters(),
            Self::Local(_) => {}
        }
    }

    /// Sends a client's request to a nameserver. If this proxy has `admitted` the client, the
    /// request is signed with the proxy's credentials. Otherwise it keeps the client's signature.
    pub async fn nameserver(
        &self,
        command: Command<'static>,
        admitted: bool,
    ) -> Result<Command<'static>, Failed> {
        match (self, admitted) {
            (Self::Cluster(cluster), true) => cluster.nameserver(command).await,
            (Self::Cluster(cluster), false) => cluster.forward(command).await,
            (Self::Local(local), true) => local.nameserver(command).await,
            (Self::Local(local), false) => local.forward(command).await,
        }
    }

    /// The proxy's cluster, once the nameservers have listed it. A broker in this process shares
    /// nothing with others.
    pub fn own_cluster(&self) -> Option<&str> {
        match self {
            Self::Cluster(cluster) => cluster.membership.own(),
            Self::Local(_) => None,
        }
    }

    /// The other clusters that the nameservers have listed since the proxy started.
    pub fn other_clusters(&self) -> BTreeSet<String> {
        match self {
            Self::Cluster(cluster) => cluster.membership.others(),
            Self::Local(_) => BTreeSet::new(),
        }
    }

    /// Like [`Self::brokers`], without the groups of other clusters that use the same nameservers.
    pub async fn own_brokers(&self) -> Result<Vec<String>, Failed> {
        match self {
            Self::Cluster(cluster) => cluster.own_brokers().await,
            Self::Local(local) => Ok(local.brokers()),
        }
    }

    /// Returns the names of all broker groups that have a master.
    pub async fn brokers(&self) -> Result<Vec<String>, Failed> {
        match self {
            Self::Cluster(cluster) => cluster.brokers().await,
            Self::Local(local) => Ok(local.brokers()),
        }
    }
}

fn queue_results(
    reply: Command<'static>,
    request: &ReadQueues,
) -> Result<Vec<QueueResult>, Failed> {
    let body = bytes::Bytes::from(remoting::pool::successful(reply)?.body.into_owned());
    let results = QueueResult::decode_all(&body, request.queues.len());
    results.ok_or_else(|| Failed::Unreadable("it lacks queues".to_owned()))
}
