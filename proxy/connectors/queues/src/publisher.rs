//! The sink that all four targets share: it keeps connections, and collects a result for each event.

use std::sync::Arc;
use std::time::{Duration, Instant};

use connector::{
    Asked, ColumnShape, CompiledTarget, Delivery, Dialer, Finding, KeyPage, Outgoing, Parameter,
    Receipt, Sink, SinkError,
};
use events::event::Event;
use events::rule::{self, Batch};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use remoting::clock;

use crate::server::Server;
use crate::wire::Wire;

pub(crate) const BATCH: Option<Batch> = Some(Batch { count: 500, bytes: 1 << 20, window_ms: 5 });
pub(crate) const BODY: Parameter =
    Parameter::new("body", "The message body. The default is the data of the event.");
/// An idle connection sends no pings, so it is not reused after a time that is close to the keep-alive interval.
const IDLE_TIME_MAX: Duration = Duration::from_secs(45);
const IDLE_CONNECTIONS_MAX: usize = 16;

pub(crate) type Outcome = Result<(), SinkError>;

/// The part of a target that depends on its protocol.
pub(crate) trait Publisher: Send + Sync + 'static {
    type Client: Send;
    type Message: Send + Sync;

    /// Builds the message for an event to which the target's edits have been applied.
    fn message(
        &self,
        target: &CompiledTarget,
        event: &Event,
        id: &str,
    ) -> Result<Self::Message, SinkError>;

    fn show(&self, message: Self::Message) -> Outgoing;

    fn connect(
        &self,
        server: &Server,
        dialer: &Dialer,
    ) -> impl Future<Output = Result<Self::Client, SinkError>> + Send;

    fn wire(client: &mut Self::Client) -> &mut Wire;

    /// Sends messages in order and returns one outcome for each. After an error, the client is not used again.
    fn send(
        &self,
        client: &mut Self::Client,
        messages: &[Self::Message],
    ) -> impl Future<Output = Result<Vec<Outcome>, SinkError>> + Send;

    /// See [`Sink::keys`]. `None` means that the keys cannot be listed.
    fn keys(
        &self,
        _client: &mut Self::Client,
        _place: &str,
        _key: &[ColumnShape],
        _cursor: Option<&str>,
    ) -> impl Future<Output = Result<Option<KeyPage>, SinkError>> + Send {
        std::future::ready(Ok(None))
    }

    /// Looks for missing objects and rights, and writes nothing.
    fn check(
        &self,
        target: &CompiledTarget,
        client: &mut Self::Client,
    ) -> impl Future<Output = Result<Vec<Finding>, SinkError>> + Send;
}

struct PooledSink<P: Publisher> {
    publisher: P,
    server: Server,
    target: Arc<CompiledTarget>,
    idle: Mutex<Vec<(P::Client, Dialer, Instant)>>,
}

pub(crate) fn sink(
    publisher: impl Publisher,
    server: Server,
    target: Arc<CompiledTarget>,
) -> Box<dyn Sink> {
    Box::new(PooledSink { publisher, server, target, idle: Mutex::default() })
}

/// The value of a parameter that is set and does not depend on the event.
pub(crate) fn constant<'t>(target: &'t CompiledTarget, key: &str) -> Option<&'t str> {
    match target.target.config.get(key)? {
        rule::Parameter::Constant(value) => value.as_str(),
        rule::Parameter::Made(_) => None,
    }
}

/// The values of all parameters whose keys begin with `prefix`.
pub(crate) fn pairs(
    target: &CompiledTarget,
    prefix: &str,
    event: &Event,
) -> Result<Vec<(String, String)>, SinkError> {
    let pairs = target.prefixed(prefix, event)?;
    Ok(pairs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

/// Turns the result of a check of a computed parameter into a refusal of the event.
pub(crate) fn refuse(key: &str, checked: Result<(), String>) -> Outcome {
    checked.map_err(|reason| SinkError::refused(format!("{key}: {reason}")))
}

impl<P: Publisher> PooledSink<P> {
    fn message(&self, delivery: &Delivery<'_>) -> Result<P::Message, SinkError> {
        let event = self.target.outgoing(delivery)?;
        self.publisher.message(&self.target, &event, delivery.id)
    }

    async fn list(
        &self,
        place: &str,
        key: &[ColumnShape],
        cursor: Option<&str>,
    ) -> Result<Option<KeyPage>, SinkError> {
        let listing = async {
            let mut client = self.publisher.connect(&self.server, &self.server.dialer()?).await?;
            self.publisher.keys(&mut client, place, key, cursor).await
        };
        listing.await.map_err(|it| self.server.redact(it))
    }

    fn take_idle(&self, dialer: &Dialer) -> Option<P::Client> {
        self.idle
            .lock()
            .retain(|(_, used, since)| used == dialer && since.elapsed() < IDLE_TIME_MAX);
        loop {
            let (mut client, ..) = self.idle.lock().pop()?;
            if P::wire(&mut client).is_open() {
                return Some(client);
            }
        }
    }

    /// The attempt owns its connection, so a timeout closes a connection that is in the middle of an exchange.
    async fn send(&self, messages: &[P::Message]) -> Result<Vec<Outcome>, SinkError> {
        let dialer = self.server.dialer()?;
        let mut client = match self.take_idle(&dialer) {
            Some(client) => client,
            None => self.publisher.connect(&self.server, &dialer).await?,
        };
        let outcomes = self.publisher.send(&mut client, messages).await?;
        // After a failover, a new connection can reach the new primary while the old one is still refused.
        let is_healthy = !outcomes.iter().any(|it| it.as_ref().is_err_and(|it| it.is_retryable));
        let mut idle = self.idle.lock();
        if is_healthy && idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push((client, dialer, clock::instant()));
        }
        Ok(outcomes)
    }
}

impl<P: Publisher> Sink for PooledSink<P> {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            let mut indexes = Vec::new();
            let mut messages = Vec::new();
            let mut failures = Vec::new();
            for (index, delivery) in batch.iter().enumerate() {
                match self.message(delivery) {
                    Ok(message) => {
                        indexes.push(index);
                        messages.push(message);
                    }
                    Err(error) => failures.push((index, error)),
                }
            }
            if !messages.is_empty() {
                let outcomes = self.send(&messages).await.map_err(|it| self.server.redact(it))?;
                for (index, outcome) in indexes.into_iter().zip(outcomes) {
                    failures.extend(outcome.err().map(|error| (index, self.server.redact(error))));
                }
            }
            failures.sort_by_key(|(index, _)| *index);
            Ok(Receipt { failures, ..Receipt::default() })
        })
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        Ok(self.publisher.show(self.message(delivery)?))
    }

    fn lists_keys<'a>(&'a self, place: &'a str, key: &'a [ColumnShape]) -> Asked<'a, bool> {
        Box::pin(async move { Ok(self.list(place, key, None).await?.is_some()) })
    }

    fn keys<'a>(
        &'a self,
        place: &'a str,
        key: &'a [ColumnShape],
        cursor: Option<&'a str>,
    ) -> Asked<'a, KeyPage> {
        let denied = || connector::SourceError::new("the user may no longer list the keys");
        Box::pin(async move { self.list(place, key, cursor).await?.ok_or_else(denied) })
    }

    fn check(&self) -> BoxFuture<'_, Option<Vec<Finding>>> {
        let checked = async {
            let dialer = self.server.dialer()?;
            let mut client = self.publisher.connect(&self.server, &dialer).await?;
            self.publisher.check(&self.target, &mut client).await
        };
        Box::pin(async { Some(self.server.findings(checked.await)) })
    }
}
