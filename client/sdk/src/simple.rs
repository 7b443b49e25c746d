//! The simple consumer: the application receives messages and chooses when to acknowledge each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt as _;
use parking_lot::RwLock;
use protocol::grpc;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::warn;

use crate::consumer_calls::{self, ReceiveRequest};
use crate::core::{Core, SHUTDOWN_PATIENCE, Started};
use crate::delivery::Delivery;
use crate::error::Error;
use crate::lite::{self, Lite, LiteStart};
use crate::name::{Group, Topic};
use crate::options::Options;
use crate::settings::{Filter, LONG_POLLING_MAX, Negotiated, Role};
use crate::stream::Messages;
pub use stream::Pending;

mod stream;

const AWAIT_DURATION: Duration = Duration::from_secs(15);
/// Limit (SDK): Invisible time of a received message.
const INVISIBLE_MAX: Duration = Duration::from_secs(12 * 3600);

/// Receives messages on request. Create it with [`SimpleConsumer::builder`]. Clones are cheap and
/// share the connections.
#[derive(Debug, Clone)]
pub struct SimpleConsumer {
    core: Arc<Core>,
    group: Group,
    await_duration: Duration,
    subscriptions: Arc<RwLock<BTreeMap<Topic, Filter>>>,
    lite: Lite,
    received: Arc<AtomicUsize>,
    shutdown_patience: Duration,
    /// Ends the client's tasks when the last clone is dropped without [`SimpleConsumer::shutdown`].
    end: Arc<DropGuard>,
}

/// Builds a [`SimpleConsumer`].
#[derive(Debug)]
pub struct Builder {
    options: Options,
    group: Result<Group, Error>,
    subscriptions: Result<BTreeMap<Topic, Filter>, Error>,
    lite: bool,
    await_duration: Duration,
    shutdown_patience: Duration,
}

/// The number of messages that one receive asks for, and their invisible duration.
#[derive(Debug, Clone, Copy)]
struct Batch {
    max: usize,
    invisible: Duration,
}

impl Batch {
    fn new(max: usize, invisible: Duration) -> Result<Self, Error> {
        if max == 0 {
            return Err(Error::invalid("the number of messages", "it must be at least 1"));
        }
        check_invisible(invisible)?;
        Ok(Self { max, invisible })
    }
}

impl SimpleConsumer {
    /// Returns a builder for a consumer in the consumer group `group`.
    pub fn builder(options: Options, group: &str) -> Builder {
        Builder {
            options,
            group: Group::new(group),
            subscriptions: Ok(BTreeMap::new()),
            lite: false,
            await_duration: AWAIT_DURATION,
            shutdown_patience: SHUTDOWN_PATIENCE,
        }
    }

    /// Receives up to `max` messages and makes them invisible to the group for `invisible`. Each
    /// call reads the next subscribed topic in turn. Returns an empty list if no message arrives
    /// within the await duration.
    ///
    /// The call can be cancelled, for example in `select!`. Messages that were on their way are
    /// then returned to the group, and keep their number of attempts.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if `max` is 0, if `invisible` is zero or longer than 12 hours, or
    /// if the consumer has no subscription.
    pub async fn receive(&self, max: usize, invisible: Duration) -> Result<Vec<Delivery>, Error> {
        let batch = Batch::new(max, invisible)?;
        let unfinished = self.core.admit()?;

        let number = self.received.fetch_add(1, Ordering::Relaxed);
        let (topic, filter, turn) = {
            let subscriptions = self.subscriptions.read();
            let count = subscriptions.len();
            let at = number.checked_rem(count);
            let Some((topic, filter)) = at.and_then(|at| subscriptions.iter().nth(at)) else {
                return Err(Error::invalid(
                    "the subscription",
                    "the consumer has not subscribed to any topic",
                ));
            };
            (topic.clone(), filter.clone(), number / count)
        };

        let route = self.core.route(&topic).await?;
        let mut brokers = route.brokers_to_read();
        let Some(at) = turn.checked_rem(brokers.len()) else {
            let why = format!("topic {topic} has no readable queue");
            return Err(Error::invalid("the subscription", why));
        };
        let queue = brokers.swap_remove(at);

        let operation = self.core.instruments.receive(&topic);
        let (offers, mut result) =
            crate::stream::channel(self.core.closing.child_token(), self.end.clone());
        let consumer = self.clone();
        // The task outlives a cancelled call, and releases the messages that the caller has not
        // taken.
        self.core.tasks.spawn(async move {
            let _unfinished = unfinished;
            let received = consumer.receive_from(&topic, &filter, queue, batch, &offers.stop).await;
            if let Err(Ok(left)) = offers.offer(received).await {
                consumer_calls::release(
                    &consumer.core,
                    consumer.group.as_str(),
                    left.iter().collect(),
                )
                .await;
            }
        });

        let received = result.next().await.unwrap_or(Err(Error::Closed));
        operation.received(received.as_deref());
        received
    }

    /// Receives continuously from all subscribed topics and all of their brokers at once. For each
    /// topic and broker, the stream holds up to `max` messages, whose invisible duration runs while
    /// they wait.
    ///
    /// The stream retries after temporary errors. It yields other errors, such as a missing
    /// permission, and tries again a second later.
    pub fn stream(
        &self,
        max: usize,
        invisible: Duration,
    ) -> Result<Messages<Result<Pending, Error>>, Error> {
        Ok(stream::start(self.clone(), Batch::new(max, invisible)?))
    }

    /// Receives from one broker. The result can have messages even if `stop` was cancelled.
    async fn receive_from(
        &self,
        topic: &Topic,
        filter: &Filter,
        queue: grpc::MessageQueue,
        batch: Batch,
        stop: &CancellationToken,
    ) -> Result<Vec<Delivery>, Error> {
        let parameters = ReceiveRequest {
            group: self.group.as_str(),
            queue,
            filter,
            batch: batch.max,
            invisible: Some(batch.invisible),
            polling: self.await_duration,
            attempt_id: None,
        };

        let received = consumer_calls::receive(&self.core, parameters, stop).await?;
        for (delivery, damage) in &received.damaged {
            // The message is redelivered until it becomes a dead letter.
            warn!(%topic, delivery.message_id, damage, "skipping a damaged message");
        }
        Ok(received.messages)
    }

    /// Acknowledges a message, so that it is not redelivered.
    ///
    /// # Errors
    ///
    /// Returns [`Error::ReceiptInvalid`] if the server no longer accepts the receipt handle.
    pub async fn ack(&self, delivery: &Delivery) -> Result<(), Error> {
        let _unfinished = self.core.unfinished.token();
        let outcomes =
            consumer_calls::acknowledge(&self.core, self.group.as_str(), &[delivery]).await?;
        outcomes.into_iter().collect()
    }

    /// Acknowledges several messages, with one request per topic and proxy. Returns one result per
    /// message, in the same order.
    pub async fn ack_all(&self, deliveries: &[Delivery]) -> Vec<Result<(), Error>> {
        let _unfinished = self.core.unfinished.token();
        let mut groups: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (at, delivery) in deliveries.iter().enumerate() {
            groups.entry((&delivery.topic, &delivery.proxy)).or_default().push(at);
        }

        let mut outcomes: Vec<Result<(), Error>> = vec![Ok(()); deliveries.len()];
        for indexes in groups.into_values() {
            let batch: Vec<&Delivery> = indexes.iter().map(|at| &deliveries[*at]).collect();
            match consumer_calls::acknowledge(&self.core, self.group.as_str(), &batch).await {
                Ok(results) => {
                    for (at, outcome) in indexes.into_iter().zip(results) {
                        outcomes[at] = outcome;
                    }
                }
                Err(error) => {
                    for at in indexes {
                        outcomes[at] = Err(error.clone());
                    }
                }
            }
        }
        outcomes
    }

    /// Sets the invisible duration of a message, counted from now. A longer duration gives more
    /// time to process the message, and a shorter one causes an earlier redelivery. Updates the
    /// receipt handle in `delivery`.
    pub async fn change_invisible_duration(
        &self,
        delivery: &mut Delivery,
        invisible: Duration,
    ) -> Result<(), Error> {
        check_invisible(invisible)?;
        let _unfinished = self.core.unfinished.token();
        let group = self.group.as_str();
        let handle =
            consumer_calls::change_invisible_time(&self.core, group, delivery, invisible).await?;
        delivery.receipt_handle = handle;
        Ok(())
    }

    /// Subscribes to a topic, or replaces the filter of a subscription.
    pub async fn subscribe(&self, topic: &str, filter: Filter) -> Result<(), Error> {
        self.lite.check_ordinary()?;
        let topic = Topic::new(topic)?;
        filter.check()?;
        self.core.route(&topic).await?;

        self.subscriptions.write().insert(topic.clone(), filter.clone());
        self.core.change_role(|role| {
            if let Role::Consumer { subscriptions, .. } = role {
                subscriptions.insert(topic.as_str().to_owned(), filter);
            }
        });
        Ok(())
    }

    /// Stops receiving from a topic.
    pub fn unsubscribe(&self, topic: &Topic) {
        self.subscriptions.write().remove(topic);
        self.core.change_role(|role| {
            if let Role::Consumer { subscriptions, .. } = role {
                subscriptions.remove(topic.as_str());
            }
        });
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

    /// Ends the receives and streams of all clones, and closes the connections. It first waits, for
    /// up to [`Builder::shutdown_patience`], for acknowledgements in progress and for each
    /// [`Pending`] that the application has taken from a stream. Unacknowledged messages are
    /// redelivered to the group.
    pub async fn shutdown(self) {
        self.core.shut_down(self.shutdown_patience).await;
    }
}

fn check_invisible(invisible: Duration) -> Result<(), Error> {
    if invisible.is_zero() || invisible > INVISIBLE_MAX {
        return Err(Error::invalid(
            "the invisible duration",
            "it must be greater than 0 and at most 12 hours",
        ));
    }
    Ok(())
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
    /// [`SimpleConsumer::subscribe_lite`]. The group's attribute `lite.bind.topic` must name the
    /// same topic. Such a consumer cannot subscribe to other topics.
    pub fn bind_topic(mut self, parent: &str) -> Self {
        self.lite = true;
        self.subscribe(parent, Filter::All)
    }

    /// Sets how long [`SimpleConsumer::shutdown`] waits for unfinished work. The default is 30
    /// seconds.
    pub fn shutdown_patience(mut self, patience: Duration) -> Self {
        self.shutdown_patience = patience;
        self
    }

    /// Sets how long a receive waits for the first message. The default is 15 seconds, and the
    /// limit is 5 minutes.
    pub fn await_duration(mut self, duration: Duration) -> Self {
        self.await_duration = duration;
        self
    }

    /// Connects, and waits until a server has answered.
    ///
    /// # Errors
    ///
    /// Fails if an option, a name or a filter is invalid, if no proxy accepts the client, or if a
    /// subscribed topic does not exist.
    pub async fn start(self) -> Result<SimpleConsumer, Error> {
        let group = self.group?;
        let subscriptions = self.subscriptions?;
        let (role, parent) = consumer_role(false, self.lite, &group, &subscriptions)?;
        let defaults = Negotiated::defaults(1).with_lite(self.lite);
        let await_duration = self.await_duration.min(LONG_POLLING_MAX);

        let Started { core, commands, guard } =
            Core::start(self.options, role, defaults, Some(await_duration)).await?;
        core.fetch_initial_routes(subscriptions.keys()).await?;

        Ok(SimpleConsumer {
            lite: parent
                .map(|parent| Lite::start(&core, &group, parent, commands))
                .unwrap_or_default(),
            core,
            group,
            await_duration,
            subscriptions: Arc::new(RwLock::new(subscriptions)),
            received: Arc::new(AtomicUsize::new(rand::random::<u16>().into())),
            shutdown_patience: self.shutdown_patience,
            end: Arc::new(guard),
        })
    }
}

/// The role of a consumer, and its parent topic if it consumes lite topics.
pub(crate) fn consumer_role(
    push: bool,
    lite: bool,
    group: &Group,
    subscriptions: &BTreeMap<Topic, Filter>,
) -> Result<(Role, Option<Topic>), Error> {
    if lite
        && (subscriptions.len() > 1 || subscriptions.values().any(|filter| *filter != Filter::All))
    {
        return Err(lite::mixed());
    }

    let named = subscriptions.iter();
    let role = Role::Consumer {
        push,
        lite,
        group: group.as_str().to_owned(),
        subscriptions: named.map(|(topic, filter)| (topic.to_string(), filter.clone())).collect(),
    };
    Ok((role, subscriptions.keys().next().filter(|_| lite).cloned()))
}
