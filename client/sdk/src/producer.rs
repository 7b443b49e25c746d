//! The producer: sends single messages and batches, and ordered, delayed and transactional
//! messages.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use protocol::grpc::telemetry_command::Command;
use protocol::grpc::{self, Encoding, MessageType};
use protocol::properties::name::EXPECTED_KEY_OFFSET;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::DropGuard;
use tracing::{Instrument as _, debug, debug_span, warn};

use crate::batch::{Batcher, Joined};
use crate::clock;
use crate::core::{Core, SHUTDOWN_PATIENCE, Started};
use crate::delivery::Delivery;
use crate::endpoints::Address;
use crate::error::{self, Error};
use crate::instruments;
use crate::message::{Envelope, Message};
use crate::name::Topic;
use crate::options::Options;
use crate::route::{Queue, Route};
use crate::session::{ProxyCommand, Stub};
use crate::settings::{Negotiated, Role};
use crate::transaction::{Resolution, Transaction};

/// The default number of attempts per message.
const ATTEMPTS: u32 = 3;

/// The limit on concurrent transaction checks. Further requests from the server wait.
const CHECKS_MAX: usize = 16;

/// The result of a message that shared a request. `None` if the whole request was rejected,
/// possibly because of another message, so that this message must be sent alone.
type Shared = Option<Result<(Address, Receipt), BrokerError>>;

/// A failure, with the broker that the next attempt should avoid.
#[derive(Debug, Clone)]
struct BrokerError {
    error: Error,
    broker: String,
}

/// The response to a send.
struct Sent {
    /// The proxy that answered.
    proxy: Address,
    /// One result for each message.
    receipts: Vec<Result<Receipt, Error>>,
}

type Checker = Arc<dyn Fn(Delivery) -> BoxFuture<'static, Resolution> + Send + Sync>;

/// Sends messages. Create a producer with [`Producer::builder`]. Clones are cheap and share the
/// connections.
#[derive(Debug, Clone)]
pub struct Producer {
    core: Arc<Core>,
    sent: Arc<AtomicUsize>,
    batcher: Arc<Batcher<Shared>>,
    compress_from: Option<usize>,
    transactional: bool,
    shutdown_patience: Duration,
    /// Ends the client's tasks when the last clone is dropped without [`Producer::shutdown`].
    _end: Arc<DropGuard>,
}

/// Builds a [`Producer`].
pub struct Builder {
    options: Options,
    topics: Result<Vec<Topic>, Error>,
    attempts_max: u32,
    compress_from: Option<usize>,
    checker: Option<Checker>,
    shutdown_patience: Duration,
}

impl std::fmt::Debug for Builder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Builder").field("topics", &self.topics).finish_non_exhaustive()
    }
}

/// The server's confirmation that a message is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Receipt {
    /// The id that the producer gave the message. Consumers see the same id.
    pub message_id: String,
    /// The offset of the message in its queue.
    pub offset: i64,
    /// The handle that cancels a delayed message; see [`Producer::recall`].
    pub recall_handle: Option<String>,
    pub(crate) transaction_id: String,
}

impl Producer {
    /// Returns a builder for a producer that connects with `options`.
    pub fn builder(options: Options) -> Builder {
        Builder {
            options,
            topics: Ok(Vec::new()),
            attempts_max: ATTEMPTS,
            compress_from: None,
            checker: None,
            shutdown_patience: SHUTDOWN_PATIENCE,
        }
    }

    /// Sends a message and waits until it is stored. If several tasks send normal messages to one
    /// topic at the same time, the producer combines them into one request.
    ///
    /// # Errors
    ///
    /// An error for which [`Error::is_retryable`] is true is returned only after
    /// [`Builder::attempts_max`] attempts. The message may have been stored nevertheless.
    pub async fn send(&self, message: &Message) -> Result<Receipt, Error> {
        let Sent { mut receipts, .. } =
            self.send_all(std::slice::from_ref(message), message.kind()).await?;
        receipts
            .pop()
            .unwrap_or_else(|| Err(Error::Answer("the response has no entries".to_owned())))
    }

    /// Sends messages of one topic and one type in one request. Returns one result per message.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if `messages` is empty, or if the messages differ in their topic,
    /// type, message group or lite topic.
    pub async fn send_batch(
        &self,
        messages: &[Message],
    ) -> Result<Vec<Result<Receipt, Error>>, Error> {
        let invalid = |why: &str| Error::invalid("the batch", why);
        let Some(first) = messages.first() else { return Err(invalid("it is empty")) };
        let topic = &first.topic;
        let kind = first.kind();
        let group = &first.message_group;

        if messages.iter().any(|message| message.topic != *topic) {
            return Err(invalid("all messages must have the same topic"));
        }
        if messages.iter().any(|message| message.kind() != kind) {
            return Err(invalid("all messages must have the same type"));
        }
        if messages.iter().any(|message| message.message_group != *group) {
            return Err(invalid("all messages must have the same message group"));
        }
        if messages.iter().any(|message| message.lite_topic != first.lite_topic) {
            return Err(invalid("all messages must have the same lite topic"));
        }

        Ok(self.send_all(messages, kind).await?.receipts)
    }

    /// Sends a message that consumers see when the transaction is committed. The producer needs a
    /// [`Builder::checker`], which the server calls if the transaction is neither committed nor
    /// rolled back.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if the producer has no checker, or if the message has a message
    /// group, lite topic, delivery time or priority. Unlike [`Producer::send`], this makes only one
    /// attempt.
    pub async fn send_in_transaction(&self, message: &Message) -> Result<Transaction, Error> {
        let invalid = |why: &str| Error::invalid("the transaction", why);
        if !self.transactional {
            return Err(invalid("the producer has no checker; set one with `Builder::checker`"));
        }
        if message.kind() != MessageType::Normal {
            return Err(invalid(
                "a transactional message cannot have a message group, lite topic, delivery time or \
                 priority",
            ));
        }

        let messages = std::slice::from_ref(message);
        let Sent { proxy, mut receipts } =
            self.send_all(messages, MessageType::Transaction).await?;
        let receipt = receipts
            .pop()
            .ok_or_else(|| Error::Answer("the response has no entries".to_owned()))?;

        let core = self.core.clone();
        let topic = message.topic.clone();
        Ok(Transaction { core, proxy, topic, receipt: receipt? })
    }

    /// Cancels a delayed message that has not been delivered yet, given its
    /// [`Receipt::recall_handle`]. Returns the message id.
    pub async fn recall(&self, topic: &Topic, recall_handle: &str) -> Result<String, Error> {
        let _unfinished = self.core.admit()?;

        let request = grpc::RecallMessageRequest {
            topic: Some(self.core.resource(topic.as_str())),
            recall_handle: recall_handle.to_owned(),
        };
        let call = |mut stub: Stub, request| async move {
            stub.recall_message(request).await.map(tonic::Response::into_inner)
        };

        let (_, answer) = self.core.call(&[], request, call).await?;
        error::check(answer.status.as_ref(), topic.as_str())?;
        Ok(answer.message_id)
    }

    /// Waits for the calls in progress on all clones, and closes the connections. New sends fail
    /// with [`Error::Closed`], and so do calls that take longer than
    /// [`Builder::shutdown_patience`].
    pub async fn shutdown(self) {
        self.core.shut_down(self.shutdown_patience).await;
    }

    async fn send_all(&self, messages: &[Message], kind: MessageType) -> Result<Sent, Error> {
        let _unfinished = self.core.admit()?;
        let topic = &messages[0].topic;
        let span = debug_span!("send", %topic, messages = messages.len());
        let operation = self.core.instruments.send(messages);
        let send = async {
            let route = self.core.route(topic).await?;
            self.announce(topic);
            let negotiated = self.core.negotiated();
            check(messages, kind, &route, &negotiated)?;

            let mut encoded: Vec<grpc::Message> =
                messages.iter().map(|message| self.encode(message, kind)).collect();
            operation.inject(&mut encoded);
            self.send_with_retries(topic, messages, encoded, &route, &negotiated).await
        };

        let result = send.instrument(span).await;
        operation.finish(result.as_ref().map(|sent| &sent.receipts[..]));
        result
    }

    /// Announces a topic to the proxies before the first send to that topic.
    fn announce(&self, topic: &Topic) {
        self.core.change_role(|role| {
            if let Role::Producer { topics } = role
                && !topics.iter().any(|known| known == topic.as_str())
            {
                topics.push(topic.as_str().to_owned());
            }
        });
    }

    fn encode(&self, message: &Message, kind: MessageType) -> grpc::Message {
        let now_ms = clock::now_ms();
        Envelope {
            namespace: &self.core.options.namespace,
            hostname: &self.core.hostname,
            id: self.core.ids.next(now_ms),
            kind,
            now_ms,
            compress_from: self.compress_from,
        }
        .encode(message)
    }

    /// Sends the messages, and tries again after a temporary error, on another broker if possible.
    async fn send_with_retries(
        &self,
        topic: &Topic,
        messages: &[Message],
        mut encoded: Vec<grpc::Message>,
        route: &Route,
        negotiated: &Negotiated,
    ) -> Result<Sent, Error> {
        let number = self.sent.fetch_add(1, Ordering::Relaxed);
        let group = messages[0].message_group.as_deref().or(messages[0].lite_topic.as_deref());
        let transaction = encoded.iter().any(|message| {
            let system = message.system_properties.as_ref();
            system.is_some_and(|system| system.message_type() == MessageType::Transaction)
        });

        let mut failed: Vec<String> = Vec::new();
        let mut attempt = 1;
        loop {
            let queue = match group {
                Some(group) => route.queue_of_group(group),
                None => route.queue_in_turn(number + failed.len(), &failed),
            };
            let queue = queue.ok_or_else(|| Error::WrongMessageType {
                reason: format!("topic {topic} has no writable queue"),
            })?;

            for message in &mut encoded {
                if let Some(system) = &mut message.system_properties {
                    system.queue_id = queue.id;
                }
            }

            let mut broker = queue.broker.clone();
            let mut outcome = None;
            if let [message] = &encoded[..]
                && attempt == 1
                && may_share(message)
            {
                outcome = self.share(topic, queue, message).await.map(|shared| match shared {
                    Ok((proxy, receipt)) => Ok(Sent { proxy, receipts: vec![Ok(receipt)] }),
                    Err(failure) => {
                        broker = failure.broker;
                        Err(failure.error)
                    }
                });
            }
            let outcome = match outcome {
                Some(outcome) => outcome,
                None => self.attempt(topic, queue, encoded.clone()).await,
            };

            let error = match outcome {
                Ok(sent) => match &sent.receipts[..] {
                    [Err(error)] if error.is_retryable() => error.clone(),
                    // Part of a batch may be stored, so the caller decides whether to resend the
                    // rest.
                    _ => return Ok(sent),
                },
                Err(error) => error,
            };

            // A retry could store a second half message, which the server would then have to check.
            if !error.is_retryable() || transaction || attempt >= negotiated.retry.attempts_max {
                return Err(error);
            }

            debug!(%topic, attempt, %error, "trying again");
            failed.push(broker);
            // The first retry goes to another server at once, unless the request was throttled.
            if attempt > 1 || matches!(error, Error::Throttled { .. }) {
                tokio::time::sleep(negotiated.retry.backoff.after(attempt)).await;
            }
            attempt += 1;
        }
    }

    /// Sends a message in one request with other messages that are sent concurrently.
    async fn share(&self, topic: &Topic, queue: &Queue, message: &grpc::Message) -> Shared {
        let leader = match self.batcher.join(topic, message) {
            Joined::Leader(leader) => leader,
            Joined::Follower(outcome) => return outcome.await.ok().flatten(),
        };

        let mut messages = vec![message.clone()];
        let mut followers = Vec::new();
        for (mut message, outcome) in leader.others().await {
            if let Some(system) = &mut message.system_properties {
                system.queue_id = queue.id;
            }
            messages.push(message);
            followers.push(outcome);
        }

        let is_alone = followers.is_empty();
        let with_broker = |error| BrokerError { error, broker: queue.broker.clone() };
        let mut outcomes: Vec<Shared> = match self.attempt(topic, queue, messages).await {
            Ok(Sent { proxy, receipts }) => receipts
                .into_iter()
                .map(|result| {
                    Some(result.map(|receipt| (proxy.clone(), receipt)).map_err(with_broker))
                })
                .collect(),
            Err(error) if is_alone || error.is_retryable() => {
                vec![Some(Err(with_broker(error))); followers.len() + 1]
            }
            Err(_) => vec![None; followers.len() + 1],
        };

        let others = outcomes.split_off(1);
        for (sender, outcome) in followers.into_iter().zip(others) {
            // The sending task may have been cancelled.
            let _ = sender.send(outcome);
        }
        outcomes.pop().flatten()
    }

    /// Makes one request.
    async fn attempt(
        &self,
        topic: &Topic,
        queue: &Queue,
        messages: Vec<grpc::Message>,
    ) -> Result<Sent, Error> {
        let count = messages.len();
        let ids: Vec<String> = messages
            .iter()
            .map(|message| message.system_properties.as_ref())
            .map(|system| system.map(|system| system.message_id.clone()).unwrap_or_default())
            .collect();

        let request = grpc::SendMessageRequest { messages };
        let call = |mut stub: Stub, request| async move {
            stub.send_message(request).await.map(tonic::Response::into_inner)
        };
        let (proxy, answer) = self.core.call(&queue.proxies, request, call).await?;
        error::check(answer.status.as_ref(), topic.as_str())?;

        let receipt = |entry: grpc::SendResultEntry| {
            error::check(entry.status.as_ref(), topic.as_str())?;
            Ok(Receipt {
                message_id: entry.message_id,
                offset: entry.offset,
                recall_handle: Some(entry.recall_handle).filter(|handle| !handle.is_empty()),
                transaction_id: entry.transaction_id,
            })
        };
        let mut receipts: Vec<_> = answer.entries.into_iter().map(receipt).collect();

        if receipts.len() == 1 && count > 1 {
            // Stock proxies answer a batch with a single entry. The messages have consecutive
            // offsets.
            let first = receipts.remove(0);
            receipts = (0..).zip(ids).map(|(at, id)| receipt_in_batch(&first, at, id)).collect();
        }

        if receipts.len() != count {
            return Err(Error::Answer(format!(
                "the response has {} entries for {count} messages",
                receipts.len()
            )));
        }
        Ok(Sent { proxy, receipts })
    }
}

/// Whether a message can share a request: it must be a normal, uncompressed message without an
/// expected offset.
fn may_share(message: &grpc::Message) -> bool {
    let ordinary = message.system_properties.as_ref().is_some_and(|system| {
        system.message_type() == MessageType::Normal && system.body_encoding() == Encoding::Identity
    });
    ordinary && !message.user_properties.contains_key(EXPECTED_KEY_OFFSET)
}

/// The receipt of the message at index `at` of a batch, given the receipt of the first.
fn receipt_in_batch(
    first: &Result<Receipt, Error>,
    at: i64,
    message_id: String,
) -> Result<Receipt, Error> {
    first.clone().map(|first| Receipt { message_id, offset: first.offset + at, ..first })
}

/// Validates messages against the server's settings before they are sent.
fn check(
    messages: &[Message],
    kind: MessageType,
    route: &Route,
    negotiated: &Negotiated,
) -> Result<(), Error> {
    let max = negotiated.body_bytes_max;
    if let Some(message) = messages.iter().find(|message| message.body.len() > max) {
        let why = format!("it has {} bytes, but the server's limit is {max}", message.body.len());
        return Err(Error::invalid("the body", why));
    }

    if negotiated.validate_message_type && !route.accepts(kind) {
        let reason =
            format!("topic {} does not accept {} messages", messages[0].topic, kind.as_str_name());
        return Err(Error::WrongMessageType { reason });
    }
    Ok(())
}

impl Builder {
    /// Declares a topic. [`Builder::start`] fetches its route, and fails if the topic does not
    /// exist.
    pub fn topic(mut self, topic: &str) -> Self {
        self.topics = self.topics.and_then(|mut topics| {
            topics.push(Topic::new(topic)?);
            Ok(topics)
        });
        self
    }

    /// Sets the maximum number of attempts per message. The default is 3. The server sets the
    /// backoff.
    pub fn attempts_max(mut self, attempts: u32) -> Self {
        self.attempts_max = attempts.max(1);
        self
    }

    /// Compresses bodies of at least `bytes` bytes with gzip. By default, bodies are not
    /// compressed.
    pub fn compress_from(mut self, bytes: usize) -> Self {
        self.compress_from = Some(bytes);
        self
    }

    /// Sets how long [`Producer::shutdown`] waits for calls in progress. The default is 30 seconds.
    pub fn shutdown_patience(mut self, patience: Duration) -> Self {
        self.shutdown_patience = patience;
        self
    }

    /// Sets the function that resolves a transaction that was neither committed nor rolled back.
    /// The function receives the original message.
    pub fn checker<F, R>(mut self, check: F) -> Self
    where
        F: Fn(Delivery) -> R + Send + Sync + 'static,
        R: Future<Output = Resolution> + Send + 'static,
    {
        self.checker = Some(Arc::new(move |delivery| check(delivery).boxed()));
        self
    }

    /// Connects, and waits until a server has answered.
    ///
    /// # Errors
    ///
    /// Fails if an option or the name of a topic is invalid, if no proxy accepts the client, or if
    /// a declared topic does not exist.
    pub async fn start(self) -> Result<Producer, Error> {
        let topics = self.topics?;
        let names = topics.iter().map(|topic| topic.as_str().to_owned()).collect();
        let role = Role::Producer { topics: names };
        let defaults = Negotiated::defaults(self.attempts_max);

        let Started { core, commands, guard } =
            Core::start(self.options, role, defaults, None).await?;

        core.fetch_initial_routes(&topics).await?;

        let transactional = self.checker.is_some();
        if let Some(checker) = self.checker {
            core.tasks.spawn(answer_checks(core.clone(), commands, checker));
        }
        Ok(Producer {
            core,
            sent: Arc::new(AtomicUsize::new(rand::random::<u16>().into())),
            batcher: Arc::default(),
            compress_from: self.compress_from,
            transactional,
            shutdown_patience: self.shutdown_patience,
            _end: Arc::new(guard),
        })
    }
}

/// Answers the server's transaction checks, several at a time.
async fn answer_checks(
    core: Arc<Core>,
    mut commands: mpsc::Receiver<ProxyCommand>,
    checker: Checker,
) {
    // Dropping the set cancels the checks that are still running when the client stops.
    let mut checks = JoinSet::new();
    loop {
        let incoming = tokio::select! {
            incoming = commands.recv(), if checks.len() < CHECKS_MAX => incoming,
            Some(_) = checks.join_next() => continue,
            () = core.stop.cancelled() => return,
        };
        let Some(ProxyCommand { proxy, command, .. }) = incoming else { return };
        if let Command::RecoverOrphanedTransactionCommand(command) = command {
            checks.spawn(answer_check(core.clone(), proxy, command, checker.clone()));
        }
    }
}

async fn answer_check(
    core: Arc<Core>,
    proxy: Address,
    command: grpc::RecoverOrphanedTransactionCommand,
    checker: Checker,
) {
    let Some(message) = command.message else { return };
    let (delivery, damage) = Delivery::open(message, &proxy);
    if let Some(damage) = damage {
        warn!(
            message_id = delivery.message_id, %damage,
            "the message in a transaction check is damaged"
        );
        return;
    }

    let receipt = Receipt {
        message_id: delivery.message_id.clone(),
        offset: delivery.queue_offset,
        recall_handle: None,
        transaction_id: command.transaction_id,
    };

    let topic = delivery.topic.clone();
    let id = delivery.message_id.clone();
    let resolution = check_transaction(&checker, delivery).await;
    debug!(message_id = id, ?resolution, "checked the outcome of an unfinished transaction");

    let transaction = Transaction { core, proxy, topic, receipt };
    let source = grpc::TransactionSource::SourceServerCheck;
    if let Err(error) = transaction.resolve(resolution, source).await {
        warn!(
            message_id = id, %error,
            "a transaction could not be ended; the server will ask again"
        );
    }
}

/// Calls the checker. Returns `Unknown` if the checker or its future panics.
async fn check_transaction(checker: &Checker, delivery: Delivery) -> Resolution {
    let id = delivery.message_id.clone();
    let check = async { checker(delivery.clone()).await };
    let checked = AssertUnwindSafe(instruments::in_trace_of(&delivery, check)).catch_unwind().await;
    checked.unwrap_or_else(|_| {
        warn!(message_id = id, "the checker panicked; the server will ask again");
        Resolution::Unknown
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_checker_that_panics_leaves_the_transaction_open() {
        let proxy: Address = "a:1".parse().unwrap();
        let delivery = || Delivery::open(grpc::Message::default(), &proxy).0;
        let at_once: Checker = Arc::new(|_| panic!("before there is a future"));
        let later: Checker = Arc::new(|_| async { panic!("in the future") }.boxed());
        let never: Checker = Arc::new(|_| async { Resolution::Commit }.boxed());
        for (checker, said) in [
            (at_once, Resolution::Unknown),
            (later, Resolution::Unknown),
            (never, Resolution::Commit),
        ] {
            assert_eq!(check_transaction(&checker, delivery()).await, said);
        }
    }
}
