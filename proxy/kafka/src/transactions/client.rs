//! Sends requests about transactions to the coordinator, and translates its errors.

use auth::{Access, Action, Asks, Decision, Kind, Named, Principal};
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

/// Refuses a transactional id to a user who could add nothing to a transaction.
pub(super) async fn permit_id(context: &Context) -> Result<(), Refusal> {
    let Some((key, user)) = caller(context).filter(|(_, user)| !user.is_super()) else {
        return Ok(());
    };
    let may_add = |access: &Access| {
        let permissions = access.permissions(user);
        let entries = permissions.in_order(context.remote.ip());
        let allowing = entries.iter().filter(|compiled| compiled.entry.decision == Decision::Allow);
        let mut actions = allowing.flat_map(|compiled| compiled.actions());
        actions.any(|action| action.covers(&[Action::Pub, Action::Sub]))
    };
    if Box::pin(context.server.backend.user(key, may_add)).await.map_err(groups::unavailable)? {
        return Ok(());
    }

    let message = "a transactional.id needs a policy that allows Pub or Sub";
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
