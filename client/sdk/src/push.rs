//! A consumer that passes each message to a listener or a stream, and acknowledges or retries it
//! according to the outcome.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::RwLock;
use protocol::grpc::telemetry_command::Command;
use protocol::grpc::{self, Code};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, info, warn};

use crate::core::{Core, SHUTDOWN_PATIENCE, Started};
use crate::delivery::Delivery;
use crate::error::{self, Error};
use crate::lite::{Lite, LiteStart};
use crate::name::{Group, Topic};
use crate::options::Options;
use crate::session::{ProxyCommand, Stub};
use crate::settings::{Filter, Negotiated, Role};
use crate::simple::consumer_role;
use crate::stream::{self, Messages};
use cache::{Amount, Cache};
use consume::{ConsumeService, Handler, Listener};
pub use outcome::{Outcome, Pending};
use queue::Reader;

mod cache;
mod consume;
mod outcome;
mod queue;

const ASSIGNMENTS_PERIOD: Duration = Duration::from_secs(5);
const CACHED_MESSAGES: usize = 1024;
const CACHED_BYTES: usize = 64 << 20;
const CONCURRENCY: usize = 20;
/// By default, a proxy refuses to deliver more unacknowledged messages of lite topics to one
/// client.
const CACHED_LITE_MESSAGES: usize = 100;
/// The number of delivery attempts until the server sends its own setting.
const ATTEMPTS: u32 = 17;

/// Passes each message to a listener or a stream. Create it with [`PushConsumer::builder`]. Clones
/// are cheap and control the same consumer.
///
/// If the consumer group was created as ordered (FIFO), the listener gets the messages of each
/// message group one at a time. Otherwise the listener gets messages concurrently, in no guaranteed
/// order.
#[derive(Debug, Clone)]
pub struct PushConsumer {
    core: Arc<Core>,
    subscriptions: Arc<RwLock<BTreeMap<Topic, Filter>>>,
    /// Notified when the subscriptions change.
    changed: Arc<Notify>,
    lite: Lite,
    shutdown_patience: Duration,
    /// Ends the client's tasks when the last clone is dropped without [`PushConsumer::shutdown`].
    _end: Arc<DropGuard>,
}

/// Builds a [`PushConsumer`].
pub struct Builder {
    options: Options,
    group: Result<Group, Error>,
    subscriptions: Result<BTreeMap<Topic, Filter>, Error>,
    lite: bool,
    limits: Amount,
    concurrency: usize,
    shutdown_patience: Duration,
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("group", &self.group).finish_non_exhaustive()
    }
}

impl PushConsumer {
    /// Returns a builder for a consumer in the consumer group `group`.
    pub fn builder(options: Options, group: &str) -> Builder {
        Builder {
            options,
            group: Group::new(group),
            subscriptions: Ok(BTreeMap::new()),
            lite: false,
            limits: Amount { messages: CACHED_MESSAGES, bytes: CACHED_BYTES },
            concurrency: CONCURRENCY,
            shutdown_patience: SHUTDOWN_PATIENCE,
        }
    }

    /// Subscribes to a topic, or replaces the filter of a subscription.
    pub async fn subscribe(&self, topic: &str, filter: Filter) -> Result<(), Error> {
        self.lite.check_ordinary()?;
        let topic = Topic::new(topic)?;
        filter.check()?;
        self.core.route(&topic).await?;

        self.subscriptions.write().insert(topic, filter);
        self.announce_subscriptions();
        Ok(())
    }

    /// Stops receiving from a topic. Messages that have already arrived are still consumed.
    pub fn unsubscribe(&self, topic: &Topic) {
        self.subscriptions.write().remove(topic);
        self.announce_subscriptions();
    }

    /// Subscribes to a lite topic under the parent topic; see [`Builder::bind_topic`].
    pub async fn subscribe_lite(&self, name: &str) -> Result<(), Error> {
        self.subscribe_lite_from(name, LiteStart::Resume).await
    }

    /// Subscribes to a lite topic, and moves the group's position in it to `start`.
    pub async fn subscribe_lite_from(&self, name: &str, start: LiteStart) -> Result<(), Error> {
        self.lite.change(name, Some(start)).await
    }

    /// Stops receiving from a lite topic.
    pub async fn unsubscribe_lite(&self, name: &str) -> Result<(), Error> {
        self.lite.change(name, None).await
    }

    fn announce_subscriptions(&self) {
        self.core.change_role(|role| {
            if let Role::Consumer { subscriptions, .. } = role {
                let named = self.subscriptions.read();
                let named = named.iter().map(|(topic, filter)| (topic.to_string(), filter.clone()));
                *subscriptions = named.collect();
            }
        });
        self.changed.notify_one();
    }

    /// Stops receiving, waits for the listener to process the cached messages, and closes the
    /// connections. Messages that are not processed within [`Builder::shutdown_patience`] are
    /// redelivered to the group.
    ///
    /// A stream ends at once. The shutdown waits for each [`Pending`] that the application has
    /// taken from the stream, and releases the other cached messages to the group.
    pub async fn shutdown(self) {
        self.core.shut_down(self.shutdown_patience).await;
    }
}

impl Builder {
    /// Subscribes to a topic with a filter.
    pub fn subscribe(mut self, topic: &str, filter: Filter) -> Self {
        self.subscriptions = self.subscriptions.and_then(|mut subscriptions| {
            filter.check()?;
            subscriptions.insert(Topic::new(topic)?, filter);
            Ok(subscriptions)
        });
        self
    }

    /// Makes this a consumer of the lite topics under `parent`; see
    /// [`PushConsumer::subscribe_lite`]. The group's attribute `lite.bind.topic` must name the same
    /// topic. Such a consumer cannot subscribe to other topics.
    ///
    /// This lowers [`Builder::cached_messages_max`] to 100, the default limit of proxies.
    pub fn bind_topic(mut self, parent: &str) -> Self {
        self.lite = true;
        self.limits.messages = self.limits.messages.min(CACHED_LITE_MESSAGES);
        self.subscribe(parent, Filter::All)
    }

    /// Limits the number of received messages that are not yet consumed. The default is 1024, for
    /// all queues together.
    pub fn cached_messages_max(mut self, messages: usize) -> Self {
        self.limits.messages = messages.max(1);
        self
    }

    /// Limits the total body size of those messages. The default is 64 MiB, for all queues
    /// together. The last receive of each queue can exceed the limit.
    pub fn cached_bytes_max(mut self, bytes: usize) -> Self {
        self.limits.bytes = bytes.max(1);
        self
    }

    /// Limits the number of concurrent calls of the listener. The default is 20.
    pub fn concurrency(mut self, calls: usize) -> Self {
        self.concurrency = calls.clamp(1, Semaphore::MAX_PERMITS);
        self
    }

    /// Sets how long [`PushConsumer::shutdown`] waits for messages to be processed. The default is
    /// 30 seconds.
    pub fn shutdown_patience(mut self, patience: Duration) -> Self {
        self.shutdown_patience = patience;
        self
    }

    /// Connects, and calls `listener` with each message from then on. A panic counts as
    /// [`Outcome::Failure`].
    ///
    /// # Errors
    ///
    /// Fails if an option, a name or a filter is invalid, if no proxy accepts the client, or if a
    /// subscribed topic does not exist.
    pub async fn start<F, R>(self, listener: F) -> Result<PushConsumer, Error>
    where
        F: Fn(Arc<Delivery>) -> R + Send + Sync + 'static,
        R: Future<Output = Outcome> + Send + 'static,
    {
        let listener: Listener = Arc::new(move |delivery| listener(delivery).boxed());
        let permits = Arc::new(Semaphore::new(self.concurrency));
        let (consumer, ()) =
            self.connect(|_, _| (Handler::Listener { listener, permits }, ())).await?;
        Ok(consumer)
    }

    /// Connects, and returns the consumer with a stream of its messages. Call [`Pending::ack`] for
    /// each processed message. The cache limits how many messages the application can hold;
    /// [`Builder::concurrency`] has no effect. In an ordered group, the stream yields the next
    /// message of a message group or lite topic after the previous one is finished.
    pub async fn start_stream(self) -> Result<(PushConsumer, Messages<Pending>), Error> {
        self.connect(|receiving, end| {
            let (offers, messages) = stream::channel(receiving, end);
            (Handler::Stream(Arc::new(offers)), messages)
        })
        .await
    }

    /// `handler` gets the token that stops receiving, and the guard that keeps the client running.
    async fn connect<T>(
        self,
        handler: impl FnOnce(CancellationToken, Arc<DropGuard>) -> (Handler, T),
    ) -> Result<(PushConsumer, T), Error> {
        let group = self.group?;
        let subscriptions = self.subscriptions?;
        let (role, parent) = consumer_role(true, self.lite, &group, &subscriptions)?;
        let defaults = Negotiated::defaults(ATTEMPTS).with_lite(self.lite);

        let Started { core, commands, guard } =
            Core::start(self.options, role, defaults, None).await?;

        core.fetch_initial_routes(subscriptions.keys()).await?;

        let (acks, consumed) = mpsc::channel(self.limits.messages.min(CACHED_MESSAGES));
        let receiving = core.closing.child_token();
        let end = Arc::new(guard);
        let (handler, output) = handler(receiving.clone(), end.clone());

        let service = ConsumeService {
            core: core.clone(),
            receiving: receiving.clone(),
            group,
            handler,
            tasks: core.unfinished.clone(),
            acks,
        };

        let subscriptions = Arc::new(RwLock::new(subscriptions));
        let changed = Arc::new(Notify::new());
        core.tasks.spawn(service.clone().acknowledge_all(consumed));
        let lite = match parent {
            Some(parent) => Lite::start(&core, &service.group, parent, commands),
            None => {
                core.tasks.spawn(verify(service.clone(), commands));
                Lite::default()
            }
        };

        let assignments = Assignments {
            service,
            subscriptions: subscriptions.clone(),
            limits: self.limits,
            stop: receiving,
            queues: Arc::default(),
            readers: HashMap::new(),
        };
        core.tasks.spawn(assignments.run(changed.clone()));

        let shutdown_patience = self.shutdown_patience;
        Ok((
            PushConsumer { core, subscriptions, changed, lite, shutdown_patience, _end: end },
            output,
        ))
    }
}

/// Identifies a queue.
#[derive(PartialEq, Eq, Hash)]
struct QueueKey {
    topic: Topic,
    broker: String,
    id: i32,
}

/// Keeps one reader running for each assigned queue.
struct Assignments {
    service: ConsumeService,
    subscriptions: Arc<RwLock<BTreeMap<Topic, Filter>>>,
    limits: Amount,
    stop: CancellationToken,
    /// How many queues share the limits.
    queues: Arc<AtomicUsize>,
    /// The filter of each running reader, and the token that stops it.
    readers: HashMap<QueueKey, (Filter, CancellationToken)>,
}

impl Assignments {
    async fn run(mut self, changed: Arc<Notify>) {
        let mut next = tokio::time::interval(ASSIGNMENTS_PERIOD);
        next.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = next.tick() => {}
                () = changed.notified() => {}
                () = self.stop.cancelled() => return,
            }

            let subscriptions = self.subscriptions.read().clone();
            self.stop_readers(|key, filter| subscriptions.get(&key.topic) == Some(filter));
            for (topic, filter) in subscriptions {
                match self.query(&topic).await {
                    Ok(queues) => self.assign(&topic, &filter, queues),
                    Err(Error::Closed) => return,
                    Err(error) => {
                        warn!(
                            %topic, %error,
                            "cannot refresh the queue assignment; keeping the previous one"
                        )
                    }
                }
            }
        }
    }

    async fn query(&self, topic: &Topic) -> Result<Vec<grpc::MessageQueue>, Error> {
        let core = &self.service.core;
        let request = grpc::QueryAssignmentRequest {
            topic: Some(core.resource(topic.as_str())),
            group: Some(core.resource(self.service.group.as_str())),
            endpoints: Some(core.options.endpoints.to_wire()),
        };
        let call = |mut stub: Stub, request| async move {
            stub.query_assignment(request).await.map(tonic::Response::into_inner)
        };

        let (_, answer) = core.call(&[], request, call).await?;
        error::check(answer.status.as_ref(), topic.as_str())?;
        Ok(answer
            .assignments
            .into_iter()
            .filter_map(|assignment| assignment.message_queue)
            .collect())
    }

    /// Starts readers for newly assigned queues, and stops the readers of revoked queues.
    fn assign(&mut self, topic: &Topic, filter: &Filter, queues: Vec<grpc::MessageQueue>) {
        let keyed: HashMap<QueueKey, grpc::MessageQueue> = queues
            .into_iter()
            .map(|queue| {
                let broker = queue.broker.clone().unwrap_or_default().name;
                (QueueKey { topic: topic.clone(), broker, id: queue.id }, queue)
            })
            .collect();

        self.stop_readers(|key, _| key.topic != *topic || keyed.contains_key(key));
        for (key, queue) in keyed {
            if self.readers.contains_key(&key) {
                continue;
            }

            info!(%topic, broker = key.broker, queue = key.id, "reading a queue");
            let stop = self.stop.child_token();
            self.readers.insert(key, (filter.clone(), stop.clone()));
            let reader = Reader {
                service: self.service.clone(),
                queue,
                filter: filter.clone(),
                limits: self.limits,
                queues: self.queues.clone(),
                cache: Arc::new(Cache::default()),
                stop,
            };
            self.service.core.tasks.spawn(reader.run());
        }

        self.queues.store(self.readers.len(), Ordering::Relaxed);
    }

    fn stop_readers(&mut self, stays: impl Fn(&QueueKey, &Filter) -> bool) {
        self.readers.retain(|key, (filter, stop)| {
            let stays = stays(key, filter);
            if !stays {
                debug!(
                    topic = %key.topic, broker = key.broker, queue = key.id,
                    "stopped reading the queue"
                );
                stop.cancel();
            }
            stays
        });
        self.queues.store(self.readers.len(), Ordering::Relaxed);
    }
}

/// Calls the listener with an operator's test messages and reports the outcome.
async fn verify(service: ConsumeService, mut commands: mpsc::Receiver<ProxyCommand>) {
    loop {
        let incoming = tokio::select! {
            incoming = commands.recv() => incoming,
            () = service.core.stop.cancelled() => return,
        };

        let Some(incoming) = incoming else { return };
        let Command::VerifyMessageCommand(command) = &incoming.command else { continue };
        let result = grpc::VerifyMessageResult { nonce: command.nonce.clone() };
        let message = command.message.clone().unwrap_or_default();
        let (delivery, damage) = Delivery::open(message, &incoming.proxy);

        let code = match (service.core.negotiated().fifo, damage) {
            (true, _) => Code::VerifyFifoMessageUnsupported,
            (false, Some(_)) => Code::MessageCorrupted,
            (false, None) => {
                let delivery = Arc::new(delivery);
                tokio::select! {
                    outcome = service.process(&delivery, None) => match outcome {
                        Some(Outcome::Success) => Code::Ok,
                        Some(Outcome::Failure) | None => Code::FailedToConsumeMessage,
                    },
                    () = service.core.stop.cancelled() => return,
                }
            }
        };
        incoming.reply(code, Command::VerifyMessageResult(result));
    }
}
