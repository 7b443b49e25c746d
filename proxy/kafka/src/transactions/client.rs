//! Sends requests about transactions to the coordinator, and translates the errors of brokers.

use std::net::IpAddr;

use auth::{Access, Action, Asks, Decision, Kind, Named, Permissions, Principal};
use backend::Failed;
use coordinator::transactions::{
    BYTES_MAX, Call, Error, IDS_MAX, Orphan, Reply, Request, TIMEOUT_MAX_MS, USER_IDS_MAX, User,
};
use kafka_core::error::Refusal;
use kafka_protocol::ResponseError as Code;
use tracing::error;

use crate::context::Context;
use crate::groups::client as groups;
use crate::server::Server;

/// Limit (Kafka transactions): Length of a `transactional.id`. The error is `INVALID_REQUEST`.
const ID_BYTES_MAX: usize = 1024;

pub(super) async fn ask(server: &Server, call: Call) -> Result<Reply, Refusal> {
    groups::call_transactions(server, call).await?.map_err(refusal)
}

pub(super) async fn ask_number(server: &Server, call: Call) -> Result<u64, Refusal> {
    match ask(server, call).await? {
        Reply::Number(number) => Ok(number),
        _ => Err(unexpected()),
    }
}

/// Reports the batches that a later transaction replaces.
pub(super) async fn report_dropped(server: &Server, orphan: Option<Orphan>) {
    if let Some(orphan) = orphan
        && Box::pin(ask(server, Call::Orphan(orphan.clone()))).await.is_err()
    {
        error!(?orphan, "dropping the batches of a Kafka transaction whose outcome was lost");
    }
}

/// The answer of a broker group that had staged batches, or `None` if it has left the cluster.
pub(super) async fn if_group_exists<T>(
    server: &Server,
    group: &str,
    answer: Result<T, Failed>,
) -> Result<Option<T>, Refusal> {
    let failed = match answer {
        Ok(answer) => return Ok(Some(answer)),
        Err(failed) => failed,
    };
    server.outages.report(group, &failed);
    let exists = Box::pin(server.topics.loader.groups()).await?.contains_key(group);
    if exists { Err(failed.into()) } else { Ok(None) }
}

/// A request in the name of a client.
pub(super) fn change(
    context: &Context,
    user: Option<User>,
    id: &str,
    number: Option<u64>,
    request: Request,
) -> Call {
    let receipt = match &request {
        Request::Add { producer, .. }
        | Request::Offsets { producer, .. }
        | Request::End { producer, .. } => context.server.receipts.get(producer.0).map(Box::new),
        _ => None,
    };
    Call::Change { id: id.to_owned(), user, number, request: Box::new(request), receipt }
}

/// The caller as the coordinator sees it, if permissions are checked.
pub(super) async fn user(context: &Context) -> Result<Option<User>, Refusal> {
    let Some((key, principal)) = caller(context) else { return Ok(None) };
    let is_super = principal.is_super();

    // Each name or pattern in the policies is tried as a topic, so that denials and source
    // addresses count.
    let may_write = |access: &Access| {
        let permissions = access.permissions(principal);
        let source = context.remote.ip();
        let mut resources =
            permissions.in_order(source).into_iter().flat_map(|entry| entry.resources());
        resources.any(|resource| {
            let name = resource.split_once(':').map_or("*", |(_, name)| name);
            let topic = Named { kind: Kind::Topic, name };
            permissions.authorize(principal, topic, &[Action::Pub], source).is_ok()
        })
    };
    let may_write = is_super
        || Box::pin(context.server.backend.user(key, may_write))
            .await
            .map_err(groups::unavailable)?;

    Ok(Some(User { name: principal.name().to_owned(), is_super, may_write }))
}

/// The caller, if permissions are checked.
fn caller(context: &Context) -> Option<&(String, Principal)> {
    context.caller.as_ref().filter(|_| context.server.backend.asks() == Asks::Whether)
}

pub(super) fn check_id(id: &str) -> Result<(), Refusal> {
    if id.len() > ID_BYTES_MAX {
        let message = format!("transactional.id has more than {ID_BYTES_MAX} bytes");
        return Err(Refusal::new(Code::InvalidRequest, message));
    }
    Ok(())
}

/// The caller's permissions, as they apply to transactional ids.
pub(super) struct IdPolicy {
    permissions: Permissions,
    source: IpAddr,
}

impl IdPolicy {
    /// `None` if the caller may use each id.
    pub(super) async fn of(context: &Context) -> Result<Option<Self>, Refusal> {
        let Some((key, user)) = caller(context).filter(|(_, user)| !user.is_super()) else {
            return Ok(None);
        };
        let read = context.server.backend.user(key, |access: &Access| access.permissions(user));
        let permissions = Box::pin(read).await.map_err(groups::unavailable)?;
        Ok(Some(Self { permissions, source: context.remote.ip() }))
    }

    /// The decision of the entries for transactional ids. The resource `*` does not count, because
    /// a denial of it has never refused an id.
    pub(super) fn decide(&self, id: &str, action: Action) -> Option<Decision> {
        let named = Named { kind: Kind::TransactionalId, name: id };
        let entry = &self.permissions.deciding_entry(named, &[action], self.source)?.entry;
        entry.target().is_some_and(|(kind, _)| kind.is_some()).then_some(entry.decision)
    }

    /// Whether the caller has `Pub` or `Sub` on anything. Kafka's operations do not count.
    fn sends_or_receives(&self) -> bool {
        let entries = self.permissions.in_order(self.source).into_iter();
        let allowing = entries.filter(|compiled| {
            let is_of_ids =
                matches!(compiled.entry.target(), Some((Some(Kind::TransactionalId), _)));
            compiled.entry.decision == Decision::Allow && !is_of_ids
        });
        let mut actions = allowing.flat_map(|compiled| compiled.actions());
        actions.any(|action| action.covers(&[Action::Pub, Action::Sub]))
    }
}

/// Refuses an id that no entry allows, unless the user may send or receive by RocketMQ's actions.
pub(super) async fn permit_id(context: &Context, id: &str) -> Result<(), Refusal> {
    let Some(policy) = IdPolicy::of(context).await? else { return Ok(()) };

    // Kafka's producers must also describe their id, in order to find its coordinator.
    let is_hidden = policy.decide(id, Action::Get) == Some(Decision::Deny);
    let decision = policy.decide(id, Action::Pub);
    let is_allowed =
        decision.map_or_else(|| policy.sends_or_receives(), |found| found == Decision::Allow);
    if is_allowed && !is_hidden {
        return Ok(());
    }

    let message = "a transactional.id needs an ACL that allows Write on it, or a policy that \
                   allows Pub or Sub; it must not be denied";
    Err(Refusal::new(Code::TransactionalIdAuthorizationFailed, message))
}

pub(super) fn unexpected() -> Refusal {
    groups::unavailable("the coordinator has sent an unexpected reply")
}

/// For the requests and versions that do not have `PRODUCER_FENCED`.
pub(super) fn without_fenced(refusal: Refusal) -> Refusal {
    if refusal.code == Code::ProducerFenced {
        Refusal { code: Code::InvalidProducerEpoch, ..refusal }
    } else {
        refusal
    }
}

pub(super) fn refusal(error: Error) -> Refusal {
    let (code, message): (_, &str) = match error {
        Error::NotOwner => (
            Code::TransactionalIdAuthorizationFailed,
            "another user has this transactional.id; taking it over needs Pub on a topic, and no \
             open transaction",
        ),
        Error::UnknownProducer => (
            Code::InvalidProducerIdMapping,
            "the transactional.id has expired, or has another producer id",
        ),
        Error::Fenced => (
            Code::ProducerFenced,
            "the transaction has timed out or lost writes, or another producer has its id",
        ),
        Error::InvalidState => {
            (Code::InvalidTxnState, "the request is not part of an open transaction")
        }
        Error::Stale => (Code::CoordinatorLoadInProgress, "the transaction has changed; try again"),
        Error::Busy => {
            (Code::ConcurrentTransactions, "a transaction is being completed; try again")
        }
        Error::InvalidTimeout => (
            Code::InvalidTransactionTimeout,
            &format!("transaction.timeout.ms must be 1 to {TIMEOUT_MAX_MS}"),
        ),
        Error::TooLarge => (
            Code::PolicyViolation,
            &format!("the partitions and offsets exceed {BYTES_MAX} bytes; split the transaction"),
        ),
        Error::TooManyIds => (
            Code::PolicyViolation,
            &format!(
                "the cluster has {IDS_MAX} transactional ids, or the user {USER_IDS_MAX}; use \
                 existing ids again"
            ),
        ),
        Error::Incomplete(loss) => return Refusal::new(Code::InvalidTxnState, loss),
        Error::Group(error) => return groups::refusal(error),
    };
    Refusal::new(code, message)
}
