//! Checks the messages that clients send against the enforced subjects of their topics.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::Error;
use backend::Failed;
use definitions::Definitions;
use parking_lot::Mutex;
use protocol::compression::{PLAIN_BYTES_MAX, decompress};
use protocol::enforcement::MARKER_TOPIC;
use protocol::internal;
use protocol::kafka::is_tombstone;
use protocol::kafka::records::Body;
use protocol::record::sys_flag::COMPRESSED;
use registry::name::Owner;
use registry::{Formats, Violation, check_message};
use worker::topics::unavailable;

/// How long a send waits for the first reading of the configuration. Clients time out after three seconds.
const LOAD_WAIT: Duration = Duration::from_secs(1);

/// The number of refused messages, by topic.
pub(crate) type Rejections = Mutex<BTreeMap<String, u64>>;

/// The reason why a message is not stored.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Rejection {
    #[error(transparent)]
    Violation(Violation),
    #[error("the message cannot be checked against the schema of its topic: {0}")]
    Unreadable(String),
    /// The client should send the message again.
    #[error(transparent)]
    Unavailable(#[from] Failed),
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Unavailable(it) => Self::unavailable(it.to_string()),
            other => Self::invalid(other.to_string()),
        }
    }
}

/// The check of the messages of one request.
#[derive(Debug)]
pub struct SendCheck<'a> {
    definitions: &'a Arc<Definitions>,
    /// `None` in a dry run, which is not counted in the metric.
    rejections: Option<&'a Rejections>,
    formats: Option<Arc<Formats>>,
    has_caught_up: bool,
    decompressed_bytes: u64,
}

impl<'a> SendCheck<'a> {
    /// Returns `None` if no topic of the cluster has an enforced subject.
    #[inline]
    pub(crate) fn new(
        definitions: &'a Arc<Definitions>,
        rejections: Option<&'a Rejections>,
    ) -> Option<Self> {
        (definitions.enforces_topics() != Some(false)).then_some(Self {
            definitions,
            rejections,
            formats: None,
            has_caught_up: false,
            decompressed_bytes: 0,
        })
    }

    /// Whether the topic has an enforced subject. Retries and dead letters have none.
    pub async fn applies_to(&self, topic: &str) -> Result<bool, Rejection> {
        let is_of_users = || internal::contents(topic).is_none();
        if self.definitions.enforces_topics().is_none() && is_of_users() {
            Box::pin(load(self.definitions)).await?;
        }
        Ok(self.definitions.enforces(Owner::Topic(topic)) && is_of_users())
    }

    /// Checks a message in its stored form.
    pub async fn message(
        &mut self,
        topic: &str,
        sys_flag: i32,
        properties: &[u8],
        body: &[u8],
    ) -> Result<(), Rejection> {
        if !self.applies_to(topic).await? {
            return Ok(());
        }
        let outcome = Box::pin(self.enforce(topic, sys_flag, properties, body)).await;
        if let Some(rejections) = self.rejections
            && !matches!(outcome, Ok(()) | Err(Rejection::Unavailable(_)))
        {
            *rejections.lock().entry(topic.to_owned()).or_default() += 1;
        }
        outcome
    }

    async fn enforce(
        &mut self,
        topic: &str,
        sys_flag: i32,
        properties: &[u8],
        body: &[u8],
    ) -> Result<(), Rejection> {
        // A null value has no schema.
        if sys_flag & COMPRESSED != 0 && !body.is_empty() && is_tombstone(body, properties) {
            return Ok(());
        }

        let definitions = self.definitions;
        let mut body = Cow::Borrowed(Body::of(properties, body).value);
        if body.is_empty()
            && definitions.backend.topic(topic).await?.is_some_and(|it| it.is_compacted())
        {
            return Ok(());
        }
        if sys_flag & COMPRESSED != 0 {
            body = decompress(&body).map_err(|it| Rejection::Unreadable(it.to_string()))?.into();
            self.decompressed_bytes += body.len() as u64;
            if self.decompressed_bytes > PLAIN_BYTES_MAX {
                return Err(Rejection::Unreadable(format!(
                    "the decompressed bodies of the request exceed {PLAIN_BYTES_MAX} bytes; send smaller batches"
                )));
            }
        }
        loop {
            let formats = self.formats.get_or_insert_with(|| definitions.formats());
            let outcome = check_message(formats, topic, properties, &body);
            if outcome.is_ok() || self.has_caught_up {
                return outcome.map_err(Rejection::Violation);
            }
            // The producer may just have registered its schema through another proxy.
            (self.formats, self.has_caught_up) = (None, true);
            Box::pin(definitions.catch_up()).await;
        }
    }
}

/// Reads the configuration for the first time. Without it, this fails only if the cluster has the marker topic.
pub(crate) async fn load(definitions: &Definitions) -> Result<(), Failed> {
    // A missing topic proves nothing before a broker has registered.
    let has_brokers = definitions.has_brokers().await;
    let _ = tokio::time::timeout(LOAD_WAIT, definitions.catch_up()).await;
    let is_unknown = || definitions.enforces_topics().is_none();
    if is_unknown() && definitions.backend.route(MARKER_TOPIC).await?.is_some() && is_unknown() {
        return Err(unavailable(&format!(
            "the cluster enforces schemas, and this proxy cannot read them yet; try again, or delete the topic \
             `{MARKER_TOPIC}` if the broker with the configuration is lost"
        )));
    }
    if has_brokers {
        definitions.assume_no_enforcement();
    }
    Ok(())
}
