//! The resources that the handlers share, and the permission to read a single message.

use std::sync::Arc;
use std::time::Duration;

use admin::locate::Located;
use admin::topics::KafkaTopic;
use api::{Call, Caller, Context, Error, Kind, Permission, READ, Result};
use definitions::Definitions;
use flow_api::Flows;
use protocol::name::DEAD_LETTER_PREFIX;
use registry::TopicFormats;
use registry_api::Subjects;
use remoting::http::StatusCode;
use rules::{Bridge, DeadLetterIndex};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::messages::view::View;

/// Limit (Message browser): Wait of a search, tail, export or import while the proxy runs too many.
/// The request then gets the status 429.
const SLOT_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long a request waits for the partition numbers of its topic.
const PARTITIONS_WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) context: Context,
    pub(crate) subjects: Option<Arc<Subjects>>,
    pub(crate) bridge: Option<(Arc<Bridge>, DeadLetterIndex)>,
    pub(crate) flows: Option<Arc<Flows>>,
    pub(crate) searches: Slots,
    pub(crate) tails: Slots,
    pub(crate) transfers: Slots,
}

/// Limits how many requests of one kind a proxy serves at the same time.
#[derive(Debug)]
pub(crate) struct Slots {
    kind: &'static str,
    count: usize,
    free: Arc<Semaphore>,
}

impl Slots {
    fn new(kind: &'static str, count: usize) -> Self {
        Self { kind, count, free: Arc::new(Semaphore::new(count)) }
    }

    pub(crate) async fn take(&self) -> Result<OwnedSemaphorePermit> {
        let permit = tokio::time::timeout(SLOT_WAIT_MAX, self.free.clone().acquire_owned()).await;
        permit.ok().and_then(|permit| permit.ok()).ok_or_else(|| {
            let Self { kind, count, .. } = self;
            let message = format!("this proxy is at its limit of {count} {kind}; try again later");
            Error::new(StatusCode::TOO_MANY_REQUESTS, message)
        })
    }
}

impl State {
    pub(crate) fn new(
        context: Context,
        subjects: Option<Arc<Subjects>>,
        bridge: Option<Arc<Bridge>>,
        flows: Option<Arc<Flows>>,
    ) -> Self {
        Self {
            context,
            subjects,
            bridge: bridge.map(|bridge| (bridge.clone(), DeadLetterIndex::new(&bridge))),
            flows,
            searches: Slots::new("concurrent searches", 4),
            tails: Slots::new("open tails", 64),
            transfers: Slots::new("concurrent exports and imports", 8),
        }
    }

    /// `None` if the event bridge is off.
    pub(crate) fn definitions(&self) -> Option<&Arc<Definitions>> {
        self.subjects.as_ref().map(|subjects| &subjects.definitions)
    }

    /// The binary formats of the topic in a route's path.
    pub(crate) async fn formats(&self, topic: &str, caller: &Caller) -> Option<TopicFormats> {
        let formats = self.definitions()?.current_formats().await;
        Some(formats.of_topic(topic, &|origin| caller.may(Kind::Topic, origin, READ)))
    }

    /// Completes a view for a caller's request about a topic.
    pub(crate) async fn view(&self, view: View, topic: &str, caller: &Caller) -> View {
        let view = view.with_partitions(self.kafka_topic(topic).await);
        view.decoding(self.formats(topic, caller).await).only(caller.readable(topic))
    }

    /// Messages are shown without their partitions if a broker is slow.
    pub(crate) async fn kafka_topic(&self, topic: &str) -> Option<KafkaTopic> {
        let admin = self.context.admin().ok()?;
        let reading = Box::pin(KafkaTopic::read(admin.cluster(), topic));
        tokio::time::timeout(PARTITIONS_WAIT_MAX, reading).await.ok()?
    }

    /// Finds the message that a route with [`message_permission`] names.
    pub(crate) async fn message(&self, call: &Call) -> Result<Located> {
        self.locate(&call.caller, call.param("topic"), call.param("id")).await
    }

    /// Finds a message that the caller may read.
    pub(crate) async fn locate(&self, caller: &Caller, topic: &str, id: &str) -> Result<Located> {
        let group = topic.strip_prefix(DEAD_LETTER_PREFIX);
        let group = group.filter(|group| caller.may(Kind::Group, group, READ));
        if group.is_none() {
            caller.require(Kind::Topic, topic, READ)?;
        }
        let located = self.context.admin()?.locate_message(topic, id).await?;
        require_readable(caller, topic, &located)?;
        Ok(located)
    }
}

/// For a dead-letter topic, [`State::message`] makes the check, because it depends on the message.
pub(crate) fn message_permission() -> Permission {
    let description = "Sub or Get on Topic:{topic}; for a dead letter, alternatively on its group and its original topic";
    Permission::computed(description, |request| {
        let topic = request.param("topic");
        let is_plain = !topic.starts_with(DEAD_LETTER_PREFIX);
        Some(Vec::from_iter(is_plain.then(|| (Kind::Topic, topic.to_owned(), READ))))
    })
}

/// Refuses a message of `topic` that is a copy from a topic which the caller may not read.
pub(crate) fn require_readable(caller: &Caller, topic: &str, located: &Located) -> Result<()> {
    let (message, Some(readable)) = (&located.message, caller.readable(topic)) else {
        return Ok(());
    };
    readable.require(&message.topic, &message.encoded_properties())
}
