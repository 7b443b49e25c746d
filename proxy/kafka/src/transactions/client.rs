//! Sends requests about transactions to the coordinator, and translates its errors.

use auth::Asks;
use coordinator::transactions::{
    BYTES_MAX, Call, Error, IDS_MAX, Reply, Request, TIMEOUT_MAX_MS, User,
};
use kafka_protocol::ResponseError as Code;

use crate::context::Context;
use crate::error::Refusal;
use crate::groups::client as groups;
use crate::server::Server;

pub(super) async fn ask(server: &Server, call: Call) -> Result<Reply, Refusal> {
    groups::call_transactions(server, call).await?.map_err(refusal)
}

pub(super) async fn ask_number(server: &Server, call: Call) -> Result<u64, Refusal> {
    match ask(server, call).await? {
        Reply::Number(number) => Ok(number),
        _ => Err(unexpected()),
    }
}

/// A request in the name of a client.
pub(super) fn change(context: &Context, id: &str, number: Option<u64>, request: Request) -> Call {
    let caller = context.caller.as_ref().filter(|_| context.server.backend.asks() == Asks::Whether);
    let user = caller.map(|(_, it)| User { name: it.name().to_owned(), is_super: it.is_super() });
    Call::Change { id: id.to_owned(), user, number, request: Box::new(request) }
}

pub(super) fn unexpected() -> Refusal {
    groups::unavailable("the coordinator has sent an unexpected reply")
}

/// For the requests and versions that do not have `PRODUCER_FENCED`.
pub(super) fn without_fenced(it: Refusal) -> Refusal {
    if it.code == Code::ProducerFenced {
        Refusal { code: Code::InvalidProducerEpoch, ..it }
    } else {
        it
    }
}

pub(super) fn refusal(error: Error) -> Refusal {
    let (code, message): (_, &str) = match error {
        Error::NotOwner => (
            Code::TransactionalIdAuthorizationFailed,
            "this transactional.id belongs to another user",
        ),
        Error::UnknownProducer => (
            Code::InvalidProducerIdMapping,
            "the transactional.id has expired, or has another producer id",
        ),
        Error::Fenced => {
            (Code::ProducerFenced, "the transaction has timed out, or another producer has its id")
        }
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
            &format!("the cluster has {IDS_MAX} transactional ids; use existing ids again"),
        ),
        Error::Incomplete(loss) => return Refusal::new(Code::InvalidTxnState, loss),
        Error::Group(error) => return groups::refusal(error),
    };
    Refusal::new(code, message)
}
