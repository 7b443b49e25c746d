//! The resources that the handlers share, and the permission to read a single message.

use std::sync::Arc;
use std::time::Duration;

use admin::locate::Located;
use admin::message::Message;
use api::{Call, Caller, Context, Error, Kind, Permission, READ, Result};
use flow_api::Flows;
use protocol::name::DEAD_LETTER_PREFIX;
use protocol::properties::name::RETRY_TOPIC;
use registry::TopicFormats;
use remoting::http::StatusCode;
use rules::{Bridge, DeadLetterIndex};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How long a request waits for a free slot.
const SLOT_WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) context: Context,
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
        bridge: Option<Arc<Bridge>>,
        flows: Option<Arc<Flows>>,
    ) -> Self {
        Self {
            context,
            bridge: bridge.map(|bridge| (bridge.clone(), DeadLetterIndex::new(&bridge))),
            flows,
            searches: Slots::new("concurrent searches", 4),
            tails: Slots::new("open tails", 64),
            transfers: Slots::new("concurrent exports and imports", 8),
        }
    }

    /// The binary formats of the topic in a route's path.
    pub(crate) async fn formats(&self, topic: &str, caller: &Caller) -> Option<TopicFormats> {
        let formats = self.bridge.as_ref()?.0.formats().await;
        Some(formats.of_topic(topic, &|origin| caller.may(Kind::Topic, origin, READ)))
    }

    /// Finds the message that a route with [`message_permission`] names.
    pub(crate) async fn message(&self, call: &Call) -> Result<Located> {
        let (topic, caller) = (call.param("topic"), &call.caller);
        let group = topic.strip_prefix(DEAD_LETTER_PREFIX);
        let group = group.filter(|group| caller.may(Kind::Group, group, READ));
        if group.is_none() {
            caller.require(Kind::Topic, topic, READ)?;
        }
        let located = self.context.admin()?.locate_message(topic, call.param("id")).await?;
        if group.is_some() && !may_read_dead_letter(caller, &located.message) {
            caller.require(Kind::Topic, topic, READ)?;
        }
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

/// Whether a caller who may read a group may also read the content of this dead letter of the group.
pub(crate) fn may_read_dead_letter(caller: &Caller, letter: &Message) -> bool {
    let topics = [Some(letter.topic.as_str()), letter.property(RETRY_TOPIC)];
    topics.into_iter().flatten().any(|topic| caller.may(Kind::Topic, topic, READ))
}
