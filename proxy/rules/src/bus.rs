//! Publishes events to buses, and counts the events of each bus.

pub(crate) mod decoder;
pub(crate) mod missing;
pub(crate) mod past;
pub(crate) mod review;
pub(crate) mod search;
pub(crate) mod shown;
pub(crate) mod stored;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use admin::cluster::Cluster;
use api::Result;
use backend::{Backend, Entry, Failed};
use definitions::Definitions;
use events::event::Event;
use parking_lot::Mutex;
use protocol::id::UniqueIds;
use protocol::kafka::records::send_flags;
use protocol::properties::{self, name};
use protocol::reply::ReplyCode;
use registry_api::{Rejection, Subjects};
use remoting::clock;
use tokio::sync::Semaphore;
use worker::topics::{self, Placement};

use crate::names::QUEUES;
use crate::plan::Configuration;
use crate::plan::validator::{CHECKED, SchemaViolation};

/// Limit (Events): Events in one publish request.
pub(crate) const EVENTS_MAX: usize = 1000;

/// Access to the events of all buses.
#[derive(Debug)]
pub(crate) struct Buses {
    pub(crate) backend: Arc<Backend>,
    pub(crate) definitions: Arc<Definitions>,
    pub(crate) subjects: Arc<Subjects>,
    pub(crate) configuration: Arc<Configuration>,
    /// It is `None` if the backend is a broker in this process.
    pub(crate) cluster: Option<Cluster>,
    body_bytes_max: usize,
    ids: Mutex<UniqueIds>,
    /// The event counters by bus name. Only existing buses are counted, so this map stays small.
    counts: Mutex<BTreeMap<String, BusCounts>>,
    /// Admits one redrive at a time, because a redrive records its progress only after it has sent
    /// the copies.
    pub(crate) redrives: Semaphore,
}

/// The event counters of one bus, since this process started.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct BusCounts {
    /// Events published through this proxy.
    pub(crate) received: u64,
    /// Events that this proxy has compared with the rules.
    pub(crate) compared: u64,
    /// Messages skipped because they are not valid events or violate a schema.
    pub(crate) invalid: u64,
    /// Events whose data cannot be decoded with a schema.
    pub(crate) undecodable: u64,
}

/// The reason why a published event was not stored.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum PublishError {
    /// The event is malformed or too large.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Schema(SchemaViolation),
    #[error("{0}")]
    Broker(Failed),
}

impl From<Failed> for PublishError {
    fn from(failed: Failed) -> Self {
        match failed {
            // For example, the event exceeds the broker's `maxMessageSize`.
            Failed::Refused { code, remark } if code == ReplyCode::MessageIllegal.to_wire() => {
                Self::Invalid(remark)
            }
            failed => Self::Broker(failed),
        }
    }
}

impl From<Rejection> for PublishError {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Violation(violation) => Self::Schema(SchemaViolation {
                message: violation.to_string(),
                faults: violation.faults,
            }),
            Rejection::Unreadable(_) => Self::Invalid(rejection.to_string()),
            Rejection::Unavailable(failed) => Self::Broker(failed),
        }
    }
}

impl PublishError {
    /// Whether publishing the same event again may succeed.
    pub(crate) fn is_retryable(&self) -> bool {
        matches!(self, Self::Broker(_))
    }
}

impl Buses {
    /// `local_address` is an IP address of this proxy; it becomes part of message ids.
    pub(crate) fn new(
        subjects: Arc<Subjects>,
        configuration: Arc<Configuration>,
        body_bytes_max: usize,
        local_address: IpAddr,
        cluster: Option<Cluster>,
    ) -> Self {
        let ids = Mutex::new(UniqueIds::new(local_address, std::process::id(), rand::random()));
        Self {
            backend: subjects.definitions.backend.clone(),
            definitions: subjects.definitions.clone(),
            subjects,
            configuration,
            cluster,
            body_bytes_max,
            ids,
            counts: Mutex::default(),
            redrives: Semaphore::new(1),
        }
    }

    /// Generates a unique message id.
    pub(crate) fn message_id(&self) -> String {
        self.ids.lock().next(clock::now_ms()).encode()
    }

    /// Validates events and stores them on a bus. Returns one result for each event, in the same
    /// order.
    pub(crate) async fn publish(
        &self,
        name: &str,
        mut events: Vec<Event>,
    ) -> Result<Vec<Result<Placement, PublishError>>> {
        let Self { backend, configuration, .. } = self;
        configuration.definitions.catch_up_for(name).await;
        let bus = configuration.definitions.bus(name)?;

        let validator = configuration.validator(name);
        let mut validated = match validator {
            Some(validator) => validator.validate_all(&mut events).await.into_iter(),
            None => Vec::new().into_iter(),
        };

        let route = match backend.route(bus.topic()).await? {
            Some(route) => route,
            None => {
                let created = topics::ensure(backend, bus.topic(), QUEUES).await;
                configuration.changed.notify_one();
                created?
            }
        };

        let mut outcomes: Vec<Result<Placement, PublishError>> = Vec::with_capacity(events.len());
        let mut indexes = Vec::new();
        let mut messages = Vec::with_capacity(events.len());
        let mut check = self.subjects.send_check(false);
        for event in &events {
            let valid = validated.next().unwrap_or(Ok(())).map_err(PublishError::Schema);
            let mut entry = valid.and_then(|()| self.entry(event));
            if let (Some(check), Ok(Entry { properties: stored, body, .. })) = (&mut check, &entry)
                && let Err(rejection) =
                    check.message(bus.topic(), send_flags(stored, body), stored, body).await
            {
                entry = Err(rejection.into());
            }

            match entry {
                Ok(entry) => {
                    indexes.push(outcomes.len());
                    messages.push((stored::partition_key(event).map(str::to_owned), entry));
                    // Push a placeholder error, which the broker's result replaces below.
                    outcomes.push(Err(PublishError::Broker(topics::no_broker())));
                }
                Err(error) => outcomes.push(Err(error)),
            }
        }

        let stored = topics::store(backend, bus.topic(), &route, messages).await;
        for (index, stored) in indexes.into_iter().zip(stored) {
            outcomes[index] = stored.and_then(Placement::confirmed).map_err(PublishError::from);
        }

        let received = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
        self.count(name, |counts| counts.received += received as u64);
        Ok(outcomes)
    }

    /// Encodes a new event as a message.
    pub(crate) fn entry(&self, event: &Event) -> Result<Entry, PublishError> {
        let (mut stored, body) = event.to_message();
        properties::append(&mut stored, name::UNIQ_KEY, self.message_id().as_bytes());
        properties::append(&mut stored, CHECKED, stored::IDS_BY_FINGERPRINT);

        for (part, bytes, max) in [
            ("data has", body.len(), self.body_bytes_max),
            ("attributes have", stored.len(), protocol::record::PROPERTIES_BYTES_MAX - 256),
        ] {
            if bytes > max {
                let message = format!("the event's {part} {bytes} bytes; the limit is {max} bytes");
                return Err(PublishError::Invalid(message));
            }
        }
        Ok(Entry { body, properties: stored, reconsume_times: 0 })
    }

    /// Counts events that were compared with the rules of a bus.
    pub(crate) fn count_compared(&self, bus: &str, events: usize) {
        self.count(bus, |counts| counts.compared += events as u64);
    }

    /// Counts one invalid message on a bus, and returns the new total.
    pub(crate) fn count_invalid(&self, bus: &str) -> u64 {
        self.count(bus, |counts| {
            counts.invalid += 1;
            counts.invalid
        })
    }

    /// Like [`Self::count_invalid`], for an event whose data cannot be decoded.
    pub(crate) fn count_undecodable(&self, bus: &str) -> u64 {
        self.count(bus, |counts| {
            counts.undecodable += 1;
            counts.undecodable
        })
    }

    /// A snapshot of the counters, by bus name.
    pub(crate) fn counts(&self) -> BTreeMap<String, BusCounts> {
        self.counts.lock().clone()
    }

    fn count<T>(&self, bus: &str, add: impl FnOnce(&mut BusCounts) -> T) -> T {
        let mut counts = self.counts.lock();
        match counts.get_mut(bus) {
            Some(known) => add(known),
            None => add(counts.entry(bus.to_owned()).or_default()),
        }
    }
}
