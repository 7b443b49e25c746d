//! A consumer's subscriptions to lite topics. One task owns them, so that a renewal never overtakes
//! a change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use protocol::grpc::offset_option::{OffsetType, Policy};
use protocol::grpc::telemetry_command::Command;
use protocol::grpc::{self, Code, LiteSubscriptionAction as Action};
use tokio::sync::{mpsc, oneshot};
use tokio::time::MissedTickBehavior;
use tracing::{info, warn};

use crate::core::Core;
use crate::error::{self, Error};
use crate::name::{Group, Topic, check_lite_topic};
use crate::session::{ProxyCommand, Stub};

/// Brokers keep subscriptions in memory, so this is also the longest pause in deliveries after a
/// broker restarts.
const RENEWAL_PERIOD: Duration = Duration::from_secs(10);
/// The limit on queued changes. Further callers wait.
const CHANGES_MAX: usize = 64;

/// The position from which a consumer group reads a lite topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum LiteStart {
    /// The first message that the group has not consumed.
    Resume,
    /// The oldest stored message.
    Earliest,
    /// The next message that is sent.
    Latest,
    /// The message with this [`Delivery::queue_offset`](crate::Delivery::queue_offset).
    Offset(i64),
    /// This number of messages before the first one that the group has not consumed.
    Rewind(u32),
    /// The first message that was stored at this time or later.
    Time(SystemTime),
}

/// The handle through which a consumer changes its subscriptions. It is empty for an ordinary
/// consumer.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lite(Option<mpsc::Sender<Change>>);

#[derive(Debug)]
struct Change {
    name: String,
    /// `None` ends the subscription.
    start: Option<LiteStart>,
    done: oneshot::Sender<Result<(), Error>>,
}

impl Lite {
    /// Starts the task that keeps the subscriptions under `parent`. `commands` has the commands
    /// from proxies.
    pub(crate) fn start(
        core: &Arc<Core>,
        group: &Group,
        parent: Topic,
        commands: mpsc::Receiver<ProxyCommand>,
    ) -> Self {
        let (sender, changes) = mpsc::channel(CHANGES_MAX);
        let group = group.clone();
        let names = BTreeSet::new();
        let subscriptions = Subscriptions { core: core.clone(), group, parent, names };
        core.tasks.spawn(subscriptions.run(changes, commands));
        Self(Some(sender))
    }

    /// Subscribes to a lite topic, or unsubscribes if `start` is `None`.
    pub(crate) async fn change(&self, name: &str, start: Option<LiteStart>) -> Result<(), Error> {
        let Some(changes) = &self.0 else {
            let why = "the consumer has no parent topic; set one with `Builder::bind_topic`";
            return Err(Error::invalid("the lite topic", why));
        };
        check_lite_topic(name)?;

        let (done, result) = oneshot::channel();
        let change = Change { name: name.to_owned(), start, done };
        changes.send(change).await.map_err(|_| Error::Closed)?;
        result.await.unwrap_or(Err(Error::Closed))
    }

    /// Fails for a consumer of lite topics, because the server would reject the whole client.
    pub(crate) fn check_ordinary(&self) -> Result<(), Error> {
        if self.0.is_some() { Err(mixed()) } else { Ok(()) }
    }
}

/// The error for an ordinary subscription of a consumer of lite topics.
pub(crate) fn mixed() -> Error {
    let why = "a consumer that is bound to a parent topic can subscribe only to its lite topics";
    Error::invalid("the subscription", why)
}

struct Subscriptions {
    core: Arc<Core>,
    group: Group,
    parent: Topic,
    names: BTreeSet<String>,
}

impl Subscriptions {
    async fn run(
        mut self,
        mut changes: mpsc::Receiver<Change>,
        mut commands: mpsc::Receiver<ProxyCommand>,
    ) {
        let mut renewal = tokio::time::interval(RENEWAL_PERIOD);
        renewal.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                // A renewal must not reclaim a lite topic whose loss has already been reported.
                biased;
                () = self.core.closing.cancelled() => return,
                Some(incoming) = commands.recv() => self.handle_command(&incoming),
                _ = renewal.tick() => self.renew().await,
                Some(Change { name, start, done }) = changes.recv() => {
                    let _ = done.send(self.change(name, start).await);
                }
            }
        }
    }

    fn handle_command(&mut self, incoming: &ProxyCommand) {
        match &incoming.command {
            Command::NotifyUnsubscribeLiteCommand(lost) => {
                info!(lite_topic = lost.lite_topic, "another consumer has taken over a lite topic");
                self.names.remove(&lost.lite_topic);
            }
            Command::VerifyMessageCommand(command) => {
                let result = grpc::VerifyMessageResult { nonce: command.nonce.clone() };
                let result = Command::VerifyMessageResult(result);
                incoming.reply(Code::VerifyFifoMessageUnsupported, result);
            }
            _ => {}
        }
    }

    /// Sends the whole set of subscriptions, which replaces the one that the server has.
    async fn renew(&self) {
        match self.sync(Action::CompleteAdd, self.names.iter().cloned().collect(), None).await {
            Ok(()) | Err(Error::Closed) => {}
            Err(error) => warn!(%error, "cannot renew the subscriptions to lite topics; retrying"),
        }
    }

    async fn change(&mut self, name: String, start: Option<LiteStart>) -> Result<(), Error> {
        let Some(start) = start else {
            // If the call fails, the next renewal ends the subscription.
            self.names.remove(&name);
            return self.sync(Action::PartialRemove, vec![name], None).await;
        };

        let quota = self.core.negotiated().lite_quota;
        if self.names.len() >= quota && !self.names.contains(&name) {
            let why = format!(
                "a consumer of this group can subscribe to {quota} lite topics; unsubscribe from \
                 one, or raise the group's `lite.sub.client.quota`"
            );
            return Err(Error::invalid("the subscription", why));
        }

        self.sync(Action::PartialAdd, vec![name.clone()], start.to_wire()).await?;
        self.names.insert(name);
        Ok(())
    }

    async fn sync(
        &self,
        action: Action,
        names: Vec<String>,
        offset: Option<OffsetType>,
    ) -> Result<(), Error> {
        let request = grpc::SyncLiteSubscriptionRequest {
            action: action.into(),
            topic: Some(self.core.resource(self.parent.as_str())),
            group: Some(self.core.resource(self.group.as_str())),
            lite_topic_set: names,
            version: None,
            offset_option: offset.map(|offset| grpc::OffsetOption { offset_type: Some(offset) }),
        };
        let call = |mut stub: Stub, request| async move {
            stub.sync_lite_subscription(request).await.map(tonic::Response::into_inner)
        };

        let (_, answer) = self.core.call(&[], request, call).await?;
        error::check(answer.status.as_ref(), self.parent.as_str())
    }
}

impl LiteStart {
    fn to_wire(self) -> Option<OffsetType> {
        Some(match self {
            Self::Resume => return None,
            Self::Earliest => OffsetType::Policy(Policy::Min.into()),
            Self::Latest => OffsetType::Policy(Policy::Max.into()),
            Self::Offset(offset) => OffsetType::Offset(offset),
            Self::Rewind(count) => OffsetType::TailN(count.into()),
            Self::Time(time) => {
                let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
                OffsetType::Timestamp(since.as_millis().try_into().unwrap_or(i64::MAX))
            }
        })
    }
}
