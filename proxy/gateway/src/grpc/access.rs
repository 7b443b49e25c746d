//! Authentication and authorization of gRPC calls.

use std::net::IpAddr;

use auth::signature::{self, Wrong};
use auth::{
    Access, Action, Asks, CopyCheck, Credentials, Kind, Named, Principal, Sight, nameserver,
};
use http::HeaderMap;
use protocol::frame::Command;
use protocol::grpc::*;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;

use super::context::Context;
use super::sessions::Consumer;
use super::status::Failure;
use crate::clients::Publisher;
use crate::gateway::Gateway;

const PUB: &[Action] = &[Action::Pub];
const SUB: &[Action] = &[Action::Sub];

/// What a request names, and what is done to it.
pub(super) trait Asked {
    fn each(&self, check: &mut Check<'_>) -> Result<(), Failure>;

    /// Whether it stores messages in the name of its user.
    fn sends(&self) -> bool {
        false
    }

    /// Whether the call checks its user again later, as one that waits for messages does.
    fn waits(&self) -> bool {
        false
    }
}

type Check<'c> = dyn FnMut(Kind, &Option<Resource>, &'static [Action]) -> Result<(), Failure> + 'c;

/// Refuses a call that is not signed by a user who may make it.
pub(super) async fn admit(
    gateway: &Gateway,
    metadata: &HeaderMap,
    context: &mut Context,
    request: &impl Asked,
) -> Result<(), Failure> {
    let asks = gateway.backend.asks();
    let waits = request.waits();
    if asks == Asks::Nothing {
        context.consumer_user = waits.then(|| claimed_user(metadata)).flatten();
        return Ok(());
    }
    let source = context.connection.remote.ip();
    let may = |access: &Access, principal: &Principal| -> Result<(), Failure> {
        if request.sends() {
            context.user = Some(principal.name().to_owned());
        }
        if waits {
            let session = access.begin(principal.clone(), clock::now_ms());
            context.consumer = Some(Consumer { session, source });
            context.consumer_user = Some(principal.name().to_owned());
        }
        if asks < Asks::Whether || principal.is_super() {
            return Ok(());
        }
        request.each(&mut |kind, resource, any| {
            let name = resource.as_ref().map(|resource| resource.name.as_str()).unwrap_or_default();
            let allowed = access.authorize(principal, Named { kind, name }, any, source);
            allowed.map_err(|denied| Failure::new(Code::Forbidden, denied.to_string()))?;
            if kind == Kind::Topic && any == SUB {
                let copies = CopyCheck::new(access, principal, name, any, source);
                context.copies = copies.map_err(|it| Failure::new(Code::Forbidden, it.remark))?;
            }
            Ok(())
        })
    };
    let proven = prove(gateway, metadata, may).await?;
    proven.unwrap_or_else(|| {
        let mut group = String::new();
        request.each(&mut |kind, resource, _| {
            if let Some(resource) = resource.as_ref().filter(|_| kind == Kind::Group) {
                group.clone_from(&resource.name);
            }
            Ok(())
        })?;
        gateway.stats.unsigned.served(source, &group, &name_of(request));
        Ok(())
    })
}

/// The user that a client names, without a check of its signature.
pub(super) fn claimed_user(metadata: &HeaderMap) -> Option<String> {
    let authorization = metadata.get(http::header::AUTHORIZATION)?.to_str().ok()?;
    signature::user_of_grpc(authorization).filter(|user| !user.is_empty()).map(str::to_owned)
}

/// What to sign with for a user who has shown a certificate, if there is such a user.
pub async fn credentials_of(backend: &backend::Backend, user: &str) -> Option<Credentials> {
    if backend.asks() == Asks::Nothing {
        return None;
    }
    backend.user(user, |access| access.credentials_of(user)).await.ok()?
}

/// Signs a call for such a user, unless it is signed.
pub(crate) async fn sign_for(gateway: &Gateway, user: &str, headers: &mut HeaderMap) {
    if headers.get("authorization").is_some_and(|value| !value.is_empty()) {
        return;
    }
    let Some(credentials) = credentials_of(&gateway.backend, user).await else { return };
    let now = signature::date_time(clock::now_ms());
    if let (Ok(authorization), Ok(now)) = (credentials.authorization(&now).parse(), now.parse()) {
        headers.insert("authorization", authorization);
        headers.insert("x-mq-date-time", now);
    }
}

/// The name of a kind of request, without where it stands.
fn name_of<T>(_: &T) -> &'static str {
    let path = std::any::type_name::<T>();
    path.rsplit("::").next().unwrap_or(path)
}

/// Asks `question` of whoever signed a call; nothing where nobody did who is known, and that is allowed yet.
async fn prove<T>(
    gateway: &Gateway,
    metadata: &HeaderMap,
    question: impl FnOnce(&Access, &Principal) -> T,
) -> Result<Option<T>, Failure> {
    let text = |name: &str| metadata.get(name).and_then(|value| value.to_str().ok());
    let authorization = text("authorization");
    let date_time = text("x-mq-date-time");
    let claim = match signature::of_grpc(authorization, date_time, clock::now_ms()) {
        Err(Wrong::Missing) if gateway.backend.is_permissive() => return Ok(None),
        claim => claim.map_err(unproven)?,
    };
    let proven = |access: &Access| -> Result<Option<T>, Wrong> {
        if gateway.backend.is_permissive() && !access.knows(claim.user) {
            return Ok(None);
        }
        let principal = access.authenticate(&claim)?;
        Ok(Some(question(access, &principal)))
    };
    match gateway.backend.user(claim.user, proven).await {
        // Brokers that ask nobody yet do not say who their users are.
        Err(_) if gateway.backend.is_permissive() => Ok(None),
        known => known?.map_err(unproven),
    }
}

fn unproven(wrong: Wrong) -> Failure {
    Failure::new(Code::Unauthorized, wrong.to_string())
}

/// Refuses a call that nobody signed whom we know; tells who it is, if that was asked.
pub async fn authenticate(
    gateway: &Gateway,
    metadata: &HeaderMap,
) -> Result<Option<Principal>, Failure> {
    if gateway.backend.asks() == Asks::Nothing {
        return Ok(None);
    }
    prove(gateway, metadata, |_, principal| principal.clone()).await
}

/// Like [`authenticate`], for a stream whose user is checked later.
pub(super) async fn consumer(
    gateway: &Gateway,
    metadata: &HeaderMap,
    source: IpAddr,
) -> Result<Option<Consumer>, Failure> {
    if gateway.backend.asks() == Asks::Nothing {
        return Ok(None);
    }
    let begin = |access: &Access, principal: &Principal| Consumer {
        session: access.begin(principal.clone(), clock::now_ms()),
        source,
    };
    prove(gateway, metadata, begin).await
}

/// Fails unless the consumer of a call may subscribe to a group or a topic.
pub(super) async fn check_consumer(
    gateway: &Gateway,
    consumer: Option<&Consumer>,
    kind: Kind,
    name: &str,
) -> Result<(), Failure> {
    let Some(consumer) = consumer else { return Ok(()) };
    consumer.check_all(&gateway.backend, &[(kind, name)]).await
}

/// Whether a client may send to a topic that it says it publishes to.
pub(crate) async fn may_publish(gateway: &Gateway, publisher: &Publisher) -> bool {
    let user = publisher.user.as_ref().filter(|_| gateway.backend.asks() == Asks::Whether);
    let Some((principal, source)) = user else { return true };
    let topic = Named { kind: Kind::Topic, name: &publisher.topic.name };
    let may = |access: &Access| access.still_allows(principal, topic, PUB, *source);
    principal.is_member() || gateway.backend.user(principal.name(), may).await.unwrap_or(false)
}

/// Whether a caller may ask what only operators ask.
pub async fn may_administer(
    gateway: &Gateway,
    metadata: &HeaderMap,
    source: IpAddr,
) -> Result<(), Failure> {
    if gateway.backend.asks() == Asks::Nothing {
        return Ok(());
    }
    let may = |_: &Access, principal: &Principal| {
        let message =
            format!("user {} is not permitted to call the Admin service", principal.name());
        if principal.is_super() { Ok(()) } else { Err(Failure::new(Code::Forbidden, message)) }
    };
    prove(gateway, metadata, may).await?.unwrap_or_else(|| {
        gateway.stats.unsigned.served(source, "", &"Admin");
        Ok(())
    })
}

/// Refuses what a remoting client asks of nameservers, unless it is signed by a user who may ask it.
/// The user must also be allowed to publish to `topics`. Returns the names that a list of topics may have.
pub(crate) async fn admit_remoting(
    gateway: &Gateway,
    request: &Command<'_>,
    source: IpAddr,
    topics: &[&str],
) -> Result<Sight, Refusal> {
    let asks = gateway.backend.asks();
    if asks == Asks::Nothing {
        return Ok(Sight::default());
    }
    let refused = |remark: String| Refusal::new(ReplyCode::NoPermission, remark);
    // The nameserver is asked in the name of the cluster, so it cannot see to this itself.
    let changes_mode = nameserver::changes_mode(request);
    let is_permissive = gateway.backend.is_permissive() && !changes_mode;
    if is_permissive && signature::signer(request).is_none() {
        gateway.stats.unsigned.served_remoting(source, request);
        return Ok(Sight::default());
    }
    let claim = signature::of_request(request).map_err(|wrong| refused(wrong.to_string()))?;
    let may = |access: &Access| -> Result<Sight, Refusal> {
        if is_permissive && !access.knows(claim.user) {
            gateway.stats.unsigned.served_remoting(source, request);
            return Ok(Sight::default());
        }
        let principal = access.authenticate(&claim).map_err(|wrong| refused(wrong.to_string()))?;
        if changes_mode && !principal.is_super() {
            return Err(refused("auth.mode can only be changed by a super user".to_owned()));
        }
        if asks < Asks::Whether {
            return Ok(Sight::default());
        }
        let cluster = &gateway.config.cluster;
        let allowed = nameserver::authorize(access, &principal, request, cluster, source);
        let may_publish = |name: &&str| {
            access.authorize(&principal, Named { kind: Kind::Topic, name }, PUB, source)
        };
        allowed
            .and_then(|()| topics.iter().try_for_each(may_publish))
            .map(|()| nameserver::sight(access, &principal, request, cluster, source))
            .map_err(|denied| refused(denied.to_string()))
    };
    match gateway.backend.user(claim.user, may).await {
        Err(_) if is_permissive => {
            gateway.stats.unsigned.served_remoting(source, request);
            Ok(Sight::default())
        }
        known => known.map_err(|error| Refusal::new(ReplyCode::SystemError, error.to_string()))?,
    }
}

macro_rules! asks {
    ($($request:ident { $($kind:ident $field:ident $any:ident),* })*) => {$(
        impl Asked for $request {
            #[allow(unused_variables, reason = "some requests name nothing")]
            fn each(&self, check: &mut Check<'_>) -> Result<(), Failure> {
                $(check(Kind::$kind, &self.$field, $any)?;)*
                Ok(())
            }
        }
    )*};
}

asks! {
    QueryAssignmentRequest { Group group SUB, Topic topic SUB }
    AckMessageRequest { Group group SUB, Topic topic SUB }
    ForwardMessageToDeadLetterQueueRequest { Group group SUB, Topic topic SUB }
    ChangeInvisibleDurationRequest { Group group SUB, Topic topic SUB }
    SyncLiteSubscriptionRequest { Group group SUB, Topic topic SUB }
    EndTransactionRequest { Topic topic PUB }
    RecallMessageRequest { Topic topic PUB }
}

/// Every user may end its client. The position in a broadcasting group has its own check.
impl Asked for NotifyClientTerminationRequest {
    fn each(&self, _: &mut Check<'_>) -> Result<(), Failure> {
        Ok(())
    }

    fn waits(&self) -> bool {
        true
    }
}

const EITHER: &[Action] = &[Action::Pub, Action::Sub, Action::Get];

impl Asked for QueryRouteRequest {
    fn each(&self, check: &mut Check<'_>) -> Result<(), Failure> {
        check(Kind::Topic, &self.topic, EITHER)
    }
}

impl Asked for HeartbeatRequest {
    fn each(&self, check: &mut Check<'_>) -> Result<(), Failure> {
        let consumes = self.group.as_ref().is_some_and(|group| !group.name.is_empty());
        if consumes { check(Kind::Group, &self.group, SUB) } else { Ok(()) }
    }
}

impl Asked for SendMessageRequest {
    fn each(&self, check: &mut Check<'_>) -> Result<(), Failure> {
        self.messages.iter().try_for_each(|message| check(Kind::Topic, &message.topic, PUB))
    }

    fn sends(&self) -> bool {
        true
    }
}

fn queue(queue: &Option<MessageQueue>, check: &mut Check<'_>) -> Result<(), Failure> {
    let topic = queue.as_ref().and_then(|queue| queue.topic.clone());
    check(Kind::Topic, &topic, SUB)
}

impl Asked for ReceiveMessageRequest {
    fn waits(&self) -> bool {
        true
    }

    fn each(&self, check: &mut Check<'_>) -> Result<(), Failure> {
        check(Kind::Group, &self.group, SUB)?;
        queue(&self.message_queue, check)
    }
}

impl Asked for PullMessageRequest {
    fn waits(&self) -> bool {
        true
    }

    fn each(&self, check: &mut Check<'_>) -> Result<(), Failure> {
        check(Kind::Group, &self.group, SUB)?;
        queue(&self.message_queue, check)
    }
}

impl Asked for UpdateOffsetRequest {
    fn each(&self, check: &mut Check<'_>) -> Result<(), Failure> {
        check(Kind::Group, &self.group, SUB)?;
        queue(&self.message_queue, check)
    }
}

impl Asked for GetOffsetRequest {
    fn each(&self, check: &mut Check<'_>) -> Result<(), Failure> {
        check(Kind::Group, &self.group, SUB)?;
        queue(&self.message_queue, check)
    }
}

impl Asked for QueryOffsetRequest {
    fn each(&self, check: &mut Check<'_>) -> Result<(), Failure> {
        queue(&self.message_queue, check)
    }
}
