//! The stream of a simple consumer: one reader for each subscribed topic and broker.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use protocol::grpc;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::warn;

use super::{Batch, SimpleConsumer};
use crate::consumer_calls;
use crate::delivery::Delivery;
use crate::error::Error;
use crate::name::Topic;
use crate::stream::{self, Messages, Offers};

/// How often new subscriptions and brokers are looked up, and the pause after an error.
const PERIOD: Duration = Duration::from_secs(1);
/// The pause after an empty or throttled receive. Without it, a short await duration would cause a
/// busy loop.
const IDLE_DELAY: Duration = Duration::from_millis(20);

/// A message from [`SimpleConsumer::stream`]. It dereferences to its [`Delivery`]. If it is dropped
/// without [`Pending::ack`], the message is redelivered when its invisible duration ends.
#[derive(Debug)]
#[must_use = "the message is redelivered unless it is acknowledged"]
pub struct Pending {
    delivery: Delivery,
    consumer: SimpleConsumer,
    _unfinished: TaskTrackerToken,
    _in_use: TaskTrackerToken,
}

impl Pending {
    /// Acknowledges the message, so that it is not redelivered.
    pub async fn ack(self) -> Result<(), Error> {
        self.consumer.ack(&self.delivery).await
    }

    /// See [`SimpleConsumer::change_invisible_duration`].
    pub async fn change_invisible_duration(&mut self, invisible: Duration) -> Result<(), Error> {
        self.consumer.change_invisible_duration(&mut self.delivery, invisible).await
    }
}

impl Deref for Pending {
    type Target = Delivery;

    fn deref(&self) -> &Delivery {
        &self.delivery
    }
}

pub(super) fn start(consumer: SimpleConsumer, batch: Batch) -> Messages<Result<Pending, Error>> {
    let core = consumer.core.clone();
    let (offers, messages) = stream::channel(core.closing.child_token(), consumer.end.clone());
    core.tasks.spawn(Arc::new(Feed { consumer, batch, offers }).keep_readers());
    messages
}

/// The shared state of the tasks that fill one stream.
struct Feed {
    consumer: SimpleConsumer,
    batch: Batch,
    offers: Offers<Result<Pending, Error>>,
}

impl Feed {
    async fn keep_readers(self: Arc<Self>) {
        let core = &self.consumer.core;
        let mut readers: HashMap<(Topic, String), JoinHandle<()>> = HashMap::new();

        while !self.offers.stop.is_cancelled() {
            readers.retain(|_, reader| !reader.is_finished());
            let topics: Vec<Topic> = self.consumer.subscriptions.read().keys().cloned().collect();
            for topic in topics {
                match core.route(&topic).await {
                    Ok(route) => {
                        for broker in route.brokers_to_read().iter().map(broker_name) {
                            let key = (topic.clone(), broker.to_owned());
                            readers.entry(key).or_insert_with_key(|(topic, broker)| {
                                core.tasks.spawn(self.clone().read(topic.clone(), broker.clone()))
                            });
                        }
                    }
                    Err(error) => self.report(error).await,
                }
            }

            self.pause(PERIOD).await;
        }
    }

    /// Reads until the stream ends, the subscription ends, or the broker leaves the route.
    async fn read(self: Arc<Self>, topic: Topic, broker: String) {
        let consumer = &self.consumer;
        let stop = &self.offers.stop;
        let Ok(_unfinished) = consumer.core.admit() else { return };

        while !stop.is_cancelled() {
            let Some(filter) = consumer.subscriptions.read().get(&topic).cloned() else { return };
            let Ok(route) = consumer.core.route(&topic).await else { return };
            let mut queues = route.brokers_to_read().into_iter();
            let Some(queue) = queues.find(|queue| broker_name(queue) == broker) else { return };

            let operation = consumer.core.instruments.receive(&topic);
            let received = consumer.receive_from(&topic, &filter, queue, self.batch, stop).await;
            operation.received(received.as_deref());
            match received {
                Ok(deliveries) if !deliveries.is_empty() => self.offer_all(deliveries).await,
                Ok(_) | Err(Error::Throttled { .. }) => self.pause(IDLE_DELAY).await,
                Err(error) => {
                    self.report(error).await;
                    self.pause(PERIOD).await;
                }
            }
        }
    }

    /// Waits until the application has taken the messages, and releases the rest if the stream
    /// ends.
    async fn offer_all(&self, deliveries: Vec<Delivery>) {
        let SimpleConsumer { core, group, .. } = &self.consumer;
        let mut offered = Vec::new();
        let mut left = Vec::new();
        let in_use = TaskTracker::new();
        for delivery in deliveries {
            let consumer = self.consumer.clone();
            let _unfinished = core.unfinished.token();
            let _in_use = in_use.token();
            let pending = Pending { delivery, consumer, _unfinished, _in_use };
            offered.push(self.offers.offer(Ok(pending)));
        }

        for offer in offered {
            if let Err(Ok(pending)) = offer.await {
                left.push(pending.delivery);
            }
        }

        if !left.is_empty() && core.negotiated().lite {
            // A release would include the messages that the application is still processing.
            in_use.close();
            core.stop.run_until_cancelled(in_use.wait()).await;
        }
        consumer_calls::release(core, group.as_str(), left.iter().collect()).await;
    }

    /// Logs a temporary error, and passes any other to the application.
    async fn report(&self, error: Error) {
        if error.is_retryable() {
            warn!(%error, "cannot receive messages; trying again");
        } else {
            // If the stream has ended, the error no longer matters.
            let _ = self.offers.offer(Err(error)).await;
        }
    }

    async fn pause(&self, duration: Duration) {
        self.offers.stop.run_until_cancelled(tokio::time::sleep(duration)).await;
    }
}

fn broker_name(queue: &grpc::MessageQueue) -> &str {
    queue.broker.as_ref().map_or("", |broker| &broker.name)
}
