//! The `Gateway` struct: its components, and the few operations that several requests share.

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use backend::faults::FaultTracker;
use backend::handle::Handle;
use backend::route::Route;
use backend::{Backend, Failed, Reason};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream;
use parking_lot::Mutex;
use protocol::grpc::{Code, TelemetryCommand};
use protocol::header::pop::ChangeInvisibleTimeReply;
use protocol::reply::ReplyCode;
use remoting::clock;
use remoting::process::Shutdown;
use remoting::sender::Sender;
use remoting::unsigned::Unsigned;
use tokio::sync::Notify;
use tracing::debug;

use crate::broadcast::Instances;
use crate::broker_clocks::BrokerClocks;
use crate::clients::Clients;
use crate::config::Config;
use crate::grpc::status::Failure;
use crate::half_messages::HalfMessages;
use crate::lite::RateLimit;
use crate::receipts::{Left, Receipts, Release};
use crate::receives::Receives;
use crate::request_times::RequestTimes;
use crate::schemas::{SchemaCheck, Schemas};

/// The state that all clients of a proxy share.
#[derive(Debug)]
pub struct Gateway {
    pub config: Config,
    pub backend: Arc<Backend>,
    /// It is set before the first client connects, unless the event bridge is off.
    pub schemas: OnceLock<Box<dyn Schemas>>,
    /// It is set if the proxy has the key `quotas`.
    pub own_rates: OnceLock<Arc<dyn OwnRates>>,
    pub clients: Clients,
    pub faults: FaultTracker,
    pub broker_clocks: BrokerClocks,
    pub receives: Receives,
    pub instances: Instances,
    pub receipts: Mutex<Receipts>,
    pub half_messages: HalfMessages,
    /// Notified when a renewal has ended.
    pub renewed: Notify,
    /// Limits the rate of subscriptions to lite topics.
    pub subscribing: Mutex<RateLimit>,
    /// The counter for round-robin choices among queues, brokers and producers.
    pub turn: AtomicUsize,
    pub stats: Stats,
    pub started_ms: i64,
    /// The start by the monotonic clock.
    pub started: Instant,
    /// The client id with which this proxy registers at brokers.
    pub own_id: String,
    /// Cancelled when the process stops, which ends all long polls.
    pub ending: Shutdown,
}

/// The rates of users that the proxy applies itself, because its brokers cannot.
pub trait OwnRates: std::fmt::Debug + Send + Sync {
    /// Counts a send, unless it comes too soon.
    fn take(&self, sender: &Sender, messages: u64, bytes: u64) -> Result<(), Failed>;
}

/// The counters of a proxy.
#[derive(Debug, Default)]
pub struct Stats {
    pub connections: AtomicU64,
    pub messages_in: AtomicU64,
    pub messages_out: AtomicU64,
    pub request_times: RequestTimes,
    /// The clients that are served without authentication.
    pub unsigned: Unsigned,
    /// Messages per second, in and out, over the last period.
    pub rates: Mutex<(f64, f64)>,
    sampled: Mutex<Option<Sample>>,
}

/// The message counters at one time.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    messages_in: u64,
    messages_out: u64,
}

/// The shortest period over which rates are computed.
const SAMPLE_MIN: Duration = Duration::from_secs(5);

impl Stats {
    /// Computes the rates since the last sample, if that is old enough.
    pub fn sample(&self, at: Instant) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let now = Sample {
            at,
            messages_in: read(&self.messages_in),
            messages_out: read(&self.messages_out),
        };

        let mut sampled = self.sampled.lock();
        let before = *sampled.get_or_insert(now);
        let seconds = at.duration_since(before.at);
        if seconds >= SAMPLE_MIN {
            let rate = |now: u64, before: u64| (now - before) as f64 / seconds.as_secs_f64();
            *self.rates.lock() = (
                rate(now.messages_in, before.messages_in),
                rate(now.messages_out, before.messages_out),
            );
            *sampled = Some(now);
        }
    }
}

/// How long an acknowledgement waits for renewals of its receipts. Clients wait for three seconds,
/// and the broker needs the rest of that time.
const RENEWAL_WAIT: Duration = Duration::from_secs(1);

/// The delay before the messages of a consumer that is gone are redelivered.
pub const RETURN_MS: i64 = 1000;

/// Why messages are given back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Return {
    /// They were not sent to a client. They are available at once, and the delivery does not count
    /// as an attempt.
    Unsent,
    /// Their client has shut down, and its application may not have seen them. The delivery does
    /// not count.
    Terminated,
    /// Their client or this proxy is gone. The delivery counts, because a message may have crashed
    /// the client.
    Lost,
}

/// The limit on concurrent renewals or releases at one broker.
pub const AT_ONCE_MAX: usize = 32;

impl Gateway {
    /// Creates a gateway in front of `backend`.
    pub fn new(config: Config, backend: Backend, ending: Shutdown) -> Arc<Self> {
        let own_id = format!("ferromq-proxy@{}@{}", config.name, std::process::id());
        Arc::new(Self {
            own_id,
            started: clock::instant(),
            ending,
            config,
            backend: Arc::new(backend),
            schemas: OnceLock::new(),
            own_rates: OnceLock::new(),
            clients: Clients::default(),
            faults: FaultTracker::default(),
            broker_clocks: BrokerClocks::default(),
            receives: Receives::default(),
            instances: Instances::default(),
            receipts: Mutex::default(),
            half_messages: HalfMessages::default(),
            renewed: Notify::new(),
            subscribing: Mutex::default(),
            turn: AtomicUsize::new(0),
            stats: Stats::default(),
            started_ms: clock::now_ms(),
        })
    }

    /// The check for the messages of one request; `None` if no topic has an enforced schema.
    pub(crate) fn send_check(&self) -> Option<Box<dyn SchemaCheck + '_>> {
        self.schemas.get()?.begin_check()
    }

    /// The milliseconds since the start of this proxy, which is the time of [`Receipts`].
    pub fn running_ms(&self) -> i64 {
        self.running_ms_at(clock::instant())
    }

    pub(crate) fn running_ms_at(&self, time: Instant) -> i64 {
        time.duration_since(self.started).as_millis() as i64
    }

    /// The route of a topic. Fails with the client's error code if the topic does not exist.
    pub async fn route(&self, topic: &str) -> Result<Arc<Route>, Failure> {
        if let Some(route) = self.backend.route(topic).await? {
            return Ok(route);
        }

        Err(match Box::pin(self.backend.outage()).await {
            Some(outage) => {
                let message = format!("cannot look up the topic `{topic}`: {outage}; try again");
                Failure::new(Code::InternalServerError, message)
            }
            None => {
                Failure::new(Code::TopicNotFound, format!("the topic `{topic}` does not exist"))
            }
        })
    }

    /// Stops renewing receipts, and returns their newest handles. If a renewal does not end in
    /// time, its receipt is kept and yields an error, so that the client can try again.
    pub async fn release_receipts(
        &self,
        client: &str,
        group: &str,
        handles: &[&str],
    ) -> Vec<Result<String, Failure>> {
        let message = "the receipt handle is being renewed, and the broker that stores the \
                       message does not respond";
        let busy = || Err(Failure::new(Code::ProxyTimeout, message));
        let mut newest: Vec<Result<String, Failure>> = vec![busy(); handles.len()];

        let waiting = async {
            loop {
                let mut renewed = pin!(self.renewed.notified());
                // This must precede the check, or the end of a renewal could be missed.
                renewed.as_mut().enable();

                let mut all_released = true;
                {
                    let mut receipts = self.receipts.lock();
                    let open = newest.iter_mut().zip(handles).filter(|(newest, _)| newest.is_err());
                    for (newest, handle) in open {
                        match receipts.release(client, group, handle, self.running_ms()) {
                            Release::Unknown => *newest = Ok((*handle).to_owned()),
                            Release::Now(handle) => *newest = Ok(handle),
                            Release::Busy => all_released = false,
                        }
                    }
                }

                if all_released {
                    break;
                }
                renewed.await;
            }
        };
        // After a timeout, the handles that were given up are still returned.
        let _ = tokio::time::timeout(RENEWAL_WAIT, waiting).await;
        newest
    }

    /// Like [`Self::release_receipts`], for one message.
    pub async fn release_receipt(
        &self,
        client: &str,
        group: &str,
        handle: &str,
    ) -> Result<String, Failure> {
        let mut newest = self.release_receipts(client, group, &[handle]).await;
        newest.pop().expect("as many as handles")
    }

    /// Acknowledges messages, with one request for each broker. Returns one result for each handle.
    pub async fn ack(
        &self,
        group: &str,
        topic: &str,
        handles: &[Handle<'_>],
    ) -> Vec<Result<(), Failure>> {
        if let [Handle { broker, .. }] = handles {
            let answers = self.backend.ack(broker, group, topic, handles).await.into_iter();
            let convert = |failed| self.receipt_failure(broker, failed);
            return answers.map(|answer| answer.map_err(convert)).collect();
        }

        let mut outcomes: Vec<Result<(), Failure>> = vec![Ok(()); handles.len()];
        let mut done = vec![false; handles.len()];
        while let Some(first) = done.iter().position(|done| !done) {
            let broker = handles[first].broker;
            let indexes: Vec<usize> =
                (first..handles.len()).filter(|at| handles[*at].broker == broker).collect();
            let of_broker: Vec<Handle<'_>> = indexes.iter().map(|at| handles[*at]).collect();
            let answers = self.backend.ack(broker, group, topic, &of_broker).await;
            for (index, answer) in indexes.into_iter().zip(answers) {
                done[index] = true;
                outcomes[index] = answer.map_err(|failed| self.receipt_failure(broker, failed));
            }
        }
        outcomes
    }

    /// Hides a message for `invisible_ms` from now on, and returns the new handle.
    pub async fn change_invisible_time(
        &self,
        group: &str,
        topic: &str,
        handle: &Handle<'_>,
        invisible_ms: i64,
        reason: Reason,
    ) -> Result<String, Failure> {
        let reply =
            self.backend.change_invisible_time(group, topic, handle, invisible_ms, reason).await;
        let ChangeInvisibleTimeReply { pop_time, invisible_time, revive_qid } =
            reply.map_err(|failed| self.receipt_failure(handle.broker, failed))?;
        Ok(handle.renewed(pop_time, invisible_time, revive_qid))
    }

    /// Converts the failure of a request about a receipt. Clients do not repeat a request whose
    /// handle is invalid.
    fn receipt_failure(&self, broker: &str, failed: Failed) -> Failure {
        let Failed::Refused { code, remark } = &failed else { return failed.into() };
        let is_invalid = match ReplyCode::from_wire(*code) {
            Some(
                ReplyCode::NoMessage | ReplyCode::MessageIllegal | ReplyCode::InvalidParameter,
            ) => true,
            // Nameservers do not list a broker while it restarts.
            Some(ReplyCode::BrokerNotExist) => {
                self.broker_clocks.reached_ms(broker, clock::instant()).is_none()
            }
            _ => false,
        };

        if is_invalid {
            Failure::new(Code::InvalidReceiptHandle, remark.clone())
        } else {
            failed.into()
        }
    }

    /// Releases messages whose consumers have left or never got them, at all brokers concurrently.
    pub async fn give_back(&self, left: Vec<Left>, why: Return) {
        let mut by_broker: HashMap<String, Vec<(Left, bool)>> = HashMap::new();
        // One request suspends the whole delivery of a lite topic.
        let mut lite_topics = HashSet::new();
        for left in left {
            if let Ok(handle) = Handle::parse(&left.handle) {
                let suspend = why != Return::Lost
                    && handle.lite_topic.is_none_or(|name| lite_topics.insert(name.to_owned()));
                by_broker.entry(handle.broker.to_owned()).or_default().push((left, suspend));
            }
        }

        let after_ms = if why == Return::Unsent { 1 } else { RETURN_MS };
        join_all(by_broker.into_values().map(|left| self.give_back_to_one(left, after_ms))).await;
    }

    /// Each message comes with whether its delivery is not to count as an attempt.
    async fn give_back_to_one(&self, left: Vec<(Left, bool)>, after_ms: i64) {
        let each = |(left, suspend)| self.return_message(left, suspend, after_ms);
        stream::iter(left).for_each_concurrent(AT_ONCE_MAX, each).await;
    }

    async fn return_message(
        &self,
        Left { group, topic, handle }: Left,
        suspend: bool,
        after_ms: i64,
    ) {
        let Ok(handle) = Handle::parse(&handle) else { return };
        let reason = Reason::Release { is_tried: !suspend };
        if let Err(failure) =
            self.change_invisible_time(&group, &topic, &handle, after_ms, reason).await
        {
            debug!(
                group, topic, %failure,
                "cannot release a message; it is redelivered after its invisible time"
            );
        }
    }

    /// Sends a command on the telemetry stream of a client.
    pub fn tell(&self, client_id: &str, command: TelemetryCommand) -> bool {
        self.clients.tell(client_id, command)
    }
}
