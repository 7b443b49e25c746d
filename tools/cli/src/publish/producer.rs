//! Sends the messages of `ferromq pub` in batches, and retries while a broker is busy or fails over.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use admin::cluster::{BrokerQueue, Cluster, queues};
use admin::ordered_queues::OrderedQueues;
use admin::placement::{Partition, Placement};
use admin::send::batching::{self, Appended, Batching, is_in_doubt};
use admin::send::{Draft, Marks, NEW_TOPIC_QUEUES, SEND_OK, Sent, has_chosen_partitions};
use admin::{Error, ErrorKind};
use anyhow::{Context as _, Result, ensure};
use protocol::id::UniqueIds;
use protocol::perm;
use protocol::properties::{self, name};
use protocol::reply::ReplyCode;
use remoting::clock;

use crate::events::server::Server;
use crate::names;
use crate::outage::Outage;
use crate::target::Target;
use crate::terminal::notice;

/// The size of one send request. It is well below a broker's limit.
pub(super) const BATCH_BYTES_MAX: usize = 512 * 1024;
/// How long a failed send is retried. A failover to a new master takes less time than this.
const SWITCH_MAX: Duration = Duration::from_secs(10);
/// The same for a stream of lines. It also waits for a restart, because its input often cannot be read again.
const RESTART_MAX: Duration = Duration::from_secs(300);
/// How long a send is retried while the broker is busy. A rate quota can delay a batch for a long time.
const BUSY_MAX: Duration = Duration::from_secs(120);
/// The route is read again after this time, so that a long stream follows drains, moves and new broker groups.
const ROUTE_AGE_MAX: Duration = Duration::from_secs(15);
const AGAIN: Duration = Duration::from_millis(200);
/// The room for the properties of a usual message.
const PROPERTIES_BYTES: usize = 160;

pub(super) type Outgoing = batching::Outgoing<Queue>;

/// The queue that a message must go to.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Queue {
    #[default]
    Any,
    /// An index into [`Producer::ordered`].
    Ordered(usize),
    Partition(Partition),
    /// The partition of its key, which was unknown when the message was placed.
    OfKey,
    /// The queue of this order key, which was unknown too.
    OfOrderKey(String),
    /// The partition that has the current value of its key.
    OfValue(i32),
}

/// A message with its id and its stored properties, whose queue is not chosen yet.
pub(super) struct Encoded {
    message: Outgoing,
    origin: Option<(String, i32)>,
}

impl Encoded {
    pub(super) fn new(mut draft: Draft, ids: &mut UniqueIds) -> Self {
        let id = draft.id.take().unwrap_or_else(|| ids.next(clock::now_ms()).encode());
        let delay = draft.delay_ms.map(|ms| ms.to_string());
        let delay = delay.as_deref().map(|ms| (name::TIMER_DELAY_MS, ms));
        let own = [(name::WAIT_STORE_MSG_OK, "true"), (name::UNIQ_KEY, id.as_str())];
        let mut properties = Vec::with_capacity(PROPERTIES_BYTES);
        for (name, value) in draft.ordered_properties().chain(delay).chain(own) {
            properties::append(&mut properties, name, value.as_bytes());
        }

        let origin = draft.origin.take();
        Self { message: Outgoing::new(draft, id, properties, Queue::Any), origin }
    }
}

/// Sends messages to the queues of a topic, round-robin unless they are ordered.
pub(super) struct Producer<'c> {
    cluster: Cluster,
    /// Selects a proxy, in case the topic has an enforced schema. It is `None` after that choice.
    target: Option<&'c Target>,
    topic: &'c str,
    /// The queues at the start. Ordered messages keep their place in this list, even if the route changes.
    ordered: OrderedQueues,
    /// The queues that currently accept messages.
    available: Vec<BrokerQueue>,
    /// Set if the topic places keys as Kafka does.
    placement: Option<Placement>,
    route_read: Instant,
    /// The topic did not exist at the start.
    is_new: bool,
    /// The addresses of the brokers on which this command has created the topic.
    creators: BTreeSet<String>,
    next: usize,
    batching: Batching,
    pub(super) is_stream: bool,
    /// The number of stored messages.
    pub(super) sent: u64,
    /// Messages that the master has stored, but that its disk or its replicas did not confirm in time.
    unconfirmed: usize,
}

impl<'c> Producer<'c> {
    pub(super) async fn new(cluster: Cluster, target: &'c Target, topic: &'c str) -> Result<Self> {
        let Writable { queues: available, ordered, placement, is_new, .. } =
            writable_queues(&cluster, topic).await?;
        let now = clock::now_ms();
        Ok(Self {
            cluster,
            target: Some(target),
            topic,
            ordered,
            // Start at a varying queue, so that running this command once for each message also uses all queues.
            next: usize::try_from(now).unwrap_or_default() % available.len(),
            available,
            placement,
            route_read: clock::instant(),
            is_new,
            creators: BTreeSet::new(),
            batching: Batching::new(topic, BATCH_BYTES_MAX),
            is_stream: false,
            sent: 0,
            unconfirmed: 0,
        })
    }

    pub(super) async fn is_compacted(&self) -> bool {
        let config = self.cluster.topic_config(&self.available[0].address, self.topic).await;
        config.ok().flatten().is_some_and(|it| protocol::attributes::is_compacted(&it.attributes))
    }

    /// Directs a message for a compacted topic to the partition in which a Kafka producer has stored its key.
    pub(super) async fn follow_value(&self, message: &mut Outgoing) -> Result<()> {
        if !properties::contains(&message.properties, name::KEYS) {
            return Ok(());
        }
        let any = &self.available[0];
        let config = self.cluster.topic_config(&any.address, self.topic).await.ok().flatten();
        if config.is_some_and(|config| has_chosen_partitions(&config.attributes))
            && let Some(found) = self.cluster.queue_of_value(any, &message.properties).await?
        {
            message.queue = Queue::OfValue(found.queue.queue_id);
        }
        Ok(())
    }

    /// Fails if any message was not confirmed.
    pub(super) fn finish(&self) -> Result<()> {
        ensure!(
            self.unconfirmed == 0,
            "{} of the messages are stored on the master but not confirmed, so a failure of the master can lose them; \
             `ferromq doctor` shows the cause",
            self.unconfirmed
        );
        Ok(())
    }

    /// Gives a message its queue.
    pub(super) fn place(&self, Encoded { mut message, origin }: Encoded) -> Outgoing {
        let stored = &message.properties;
        let body = &message.body;
        let by_key = || {
            let key = properties::get_str(stored, name::SHARDING_KEY)?;
            let index = self.ordered.of_key(key);
            Some(index.map_or_else(|_| Queue::OfOrderKey(key.to_owned()), Queue::Ordered))
        };
        let by_origin = origin
            .as_ref()
            .map(|(broker, queue)| Queue::Ordered(self.ordered.like(broker, *queue)));
        let choose = |placement: &Placement| placement.choose(origin.as_ref(), stored, body);
        let queue = match self.placement.as_ref().map(choose) {
            Some(Ok(Some(partition))) => Queue::Partition(partition),
            Some(Err(_)) => Queue::OfKey,
            Some(Ok(None)) | None => by_origin.or_else(by_key).unwrap_or(Queue::Any),
        };
        message.queue = queue;
        if message.queue == Queue::OfKey {
            message.isolate();
        }
        message
    }

    /// Sends messages in their order, so that after an error exactly the first [`Self::sent`] of them are stored.
    pub(super) async fn send_all(&mut self, mut rest: &[Outgoing]) -> Result<()> {
        let mut appends = true;
        while !rest.is_empty() {
            let count = self.batching.batch_length(rest);
            if appends && count < rest.len() {
                match Box::pin(self.append(rest, count)).await {
                    Some(0) => {}
                    Some(stored) => {
                        rest = &rest[stored..];
                        continue;
                    }
                    None => appends = false,
                }
            }
            match self.send(&rest[..count]).await {
                Ok(_) => rest = &rest[count..],
                // A broker's message size limit applies to a batch as a whole, so retry with a smaller batch.
                Err(error) if count > 1 && is_illegal(&error) => {
                    self.batching.messages_max = count / 2
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Stores the first messages with a group append, if that takes more than a `batch` of them. Returns their number, or
    /// `None` after a failure. Ordinary sends must then take over, because only they wait for a broker.
    async fn append(&mut self, messages: &[Outgoing], batch: usize) -> Option<usize> {
        let Ok(to) = self.locate(&messages[0]) else { return Some(0) };
        if self.is_new && !self.creators.contains(&to.address) {
            return Some(0);
        }

        let spread = (&self.available[..], self.next);
        let entries = self.batching.entries(&to, spread, messages, |it| self.locate(it).ok());
        let count = entries.len();
        match self.batching.append(&self.cluster, &to, &entries, batch, false).await {
            Appended::Stored(status) => {
                self.count_stored(&to, status, count);
                self.next += 1;
                Some(count)
            }
            Appended::NotTried => Some(0),
            Appended::InDoubt(_) => {
                notice(&format!(
                    "message {}: the result of an attempt is unknown, so {count} messages may be stored twice",
                    self.sent + 1
                ));
                None
            }
            Appended::Failed => None,
        }
    }

    /// Sends messages to one queue in a single request, with retries. Returns the reply to the last attempt.
    pub(super) async fn send(&mut self, messages: &[Outgoing]) -> Result<Sent> {
        let batch = messages.len() > 1;
        let now = clock::now_ms();
        self.follow_route().await;
        let begun = clock::instant();
        let subject = format!("message {}", self.sent + 1);
        let mut outage = Outage::default();
        let mut may_be_stored = false;
        let keeps_queue = matches!(messages[0].queue, Queue::OfValue(_));
        let marks = Marks { keeps_queue, ..Marks::default() };
        loop {
            self.next += 1;
            let sending = async {
                let queue = self.locate(&messages[0])?;
                let sent = batching::send(&self.cluster, &queue, messages, now, marks).await?;
                Ok::<_, Error>((queue, sent))
            };
            match sending.await {
                Ok((broker_queue, sent @ Sent { status, .. })) => {
                    self.count_stored(&broker_queue, status, messages.len());
                    outage.end(&subject);
                    if self.is_new && self.creators.insert(broker_queue.address.clone()) {
                        names::name_new_topic(&self.cluster, &broker_queue.address, self.topic)
                            .await;
                    }
                    if may_be_stored {
                        notice(&format!(
                            "{subject}: the result of an attempt is unknown, so {} may be stored twice",
                            if batch {
                                format!("{} messages", messages.len())
                            } else {
                                "it".into()
                            }
                        ));
                    }
                    return Ok(sent);
                }
                Err(error) if error.is(ReplyCode::NeedsProxy) && self.target.is_some() => {
                    Box::pin(self.use_proxy()).await.with_context(|| {
                        format!(
                            "cannot find a proxy to check the enforced schema of `{}`",
                            self.topic
                        )
                    })?;
                }
                Err(error) if begun.elapsed() < patience(&error, self.is_stream) => {
                    // Nothing was sent for a message without a queue.
                    may_be_stored |= is_in_doubt(&error) && self.locate(&messages[0]).is_ok();
                    // Quotas and moved queues are no outage.
                    if error.kind() == ErrorKind::Unreachable
                        || error.is(ReplyCode::ServiceNotAvailable)
                    {
                        outage.report(&subject, &error);
                    }
                    tokio::time::sleep(AGAIN).await;
                    self.read_route().await;
                }
                Err(error) => {
                    return Err(error).context(format!("cannot send to `{}`", self.topic));
                }
            }
        }
    }

    fn count_stored(&mut self, to: &BrokerQueue, status: &str, messages: usize) {
        if status != SEND_OK {
            if self.unconfirmed == 0 {
                notice(&format!("{} answered {status}", to.address));
            }
            self.unconfirmed += messages;
        }
        self.sent += messages as u64;
    }

    /// Sends all further messages through a proxy.
    async fn use_proxy(&mut self) -> Result<()> {
        if let Some(target) = self.target.take() {
            let proxy = Server::with_target(target.clone());
            self.cluster = proxy.cluster_behind().await?;
            self.read_route().await;
        }
        Ok(())
    }

    /// Reads the route again if it is old. A key's partition depends on the number of partitions.
    pub(super) async fn follow_route(&mut self) {
        if self.route_read.elapsed() > ROUTE_AGE_MAX {
            self.read_route().await;
        }
    }

    fn locate(&self, message: &Outgoing) -> Result<BrokerQueue, Error> {
        if let (Queue::OfKey, Some(placement)) = (&message.queue, &self.placement)
            && let Some(partition) = placement.choose(None, &message.properties, &message.body)?
        {
            return placement.locate(&partition);
        }

        match (&message.queue, &self.placement) {
            (Queue::Partition(partition), Some(placement)) => placement.locate(partition),
            (Queue::Ordered(index), _) => self.ordered.locate(*index),
            (Queue::OfOrderKey(key), _) => self.ordered.locate(self.ordered.of_key(key)?),
            (Queue::OfValue(queue_id), _) => {
                let mut found = self.available[0].clone();
                found.queue.queue_id = *queue_id;
                Ok(found)
            }
            _ => Ok(self.available[self.next % self.available.len()].clone()),
        }
    }

    /// Keeps the known queues if the route cannot be read.
    async fn read_route(&mut self) {
        // A topic has no route while its brokers restart, and must not be created on others then.
        let exists = !self.is_new || self.sent > 0;
        if let Ok(Writable { queues: found, ordered, placement, is_static, is_new }) =
            writable_queues(&self.cluster, self.topic).await
            && !(is_new && exists)
        {
            self.ordered.follow(ordered, is_static);
            self.available = found;
            self.placement = placement.or_else(|| self.placement.take());
        }
        self.batching.forget_brokers();
        self.route_read = clock::instant();
    }
}

fn is_illegal(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Error>().is_some_and(|it| it.is(ReplyCode::MessageIllegal))
}

/// How long a send may be retried after this error, on the same broker or on another one.
fn patience(error: &Error, is_stream: bool) -> Duration {
    let is_retired =
        error.is(ReplyCode::NoPermission) && error.to_string().contains("being retired");
    if error.is(ReplyCode::SystemBusy) {
        BUSY_MAX
    } else if error.is_temporary() && is_stream {
        RESTART_MAX
    } else if error.is_temporary() || is_retired {
        SWITCH_MAX
    } else {
        Duration::ZERO
    }
}

/// The queues that accept the messages of a topic.
struct Writable {
    queues: Vec<BrokerQueue>,
    ordered: OrderedQueues,
    placement: Option<Placement>,
    is_static: bool,
    /// The topic has no route, and the brokers of these queues create it.
    is_new: bool,
}

async fn writable_queues(cluster: &Cluster, topic: &str) -> Result<Writable> {
    let (mut route, is_new) = cluster.route_for_sending(topic).await?;
    let gets_kafka_name = is_new && names::typed_topic(topic) != topic;
    if gets_kafka_name {
        // Each further broker that created the topic would add partitions, and so move the keys.
        let first = queues(topic, &route, perm::WRITE).into_iter().min();
        let first = first.map(|first| first.queue.broker_name);
        route.queue_datas.retain(|group| Some(&group.broker_name) == first.as_ref());
        for group in &mut route.queue_datas {
            group.read_queue_nums = group.write_queue_nums.min(NEW_TOPIC_QUEUES);
            group.write_queue_nums = group.read_queue_nums;
        }
    }

    let mut broker_queues = queues(topic, &route, perm::WRITE);
    if is_new {
        broker_queues.retain(|broker_queue| broker_queue.queue.queue_id < NEW_TOPIC_QUEUES);
    }
    ensure!(!broker_queues.is_empty(), "no broker currently accepts messages for `{topic}`");
    let placement = match is_new {
        true => gets_kafka_name.then(|| Placement::of_new(topic, &route)),
        false => Box::pin(Placement::read(cluster, topic, &route)).await?,
    };
    let ordered = match is_new {
        true => {
            OrderedQueues::new(&protocol::body::TopicRouteData::default(), &broker_queues, false)
        }
        false => Box::pin(OrderedQueues::read(cluster, &route, &broker_queues)).await?,
    };
    let is_static = route.topic_queue_mapping_by_broker.is_some_and(|it| !it.is_empty());
    Ok(Writable { queues: broker_queues, ordered, placement, is_static, is_new })
}
