//! The status of a response, in the codes of the gRPC protocol.

use std::borrow::Cow;

use protocol::grpc::{Code, Status};
use protocol::reply::ReplyCode;
use remoting::pool::Failed;

use crate::schemas::Rejection;

/// The reason why a request failed, as it is reported to the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{code:?}: {message}")]
pub struct Failure {
    pub code: Code,
    pub message: Cow<'static, str>,
}

impl Failure {
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, message: message.into() }
    }

    /// Replaces a code that a client of this version does not know, because some clients crash on
    /// it.
    pub fn told_to(self, version: &str) -> Self {
        let code = match self.code {
            Code::MessageBodyEmpty if is_before(version, BODY_EMPTY_SINCE) => Code::BadRequest,
            code => code,
        };
        Self { code, ..self }
    }

    pub fn status(self) -> Status {
        status(self.code, self.message)
    }
}

/// The first version of the clients that know `MESSAGE_BODY_EMPTY`.
const BODY_EMPTY_SINCE: [u32; 3] = [5, 0, 8];

/// Whether a client's version is below `since`. An invalid version is not.
pub(super) fn is_before(version: &str, since: [u32; 3]) -> bool {
    let digits = |part: &str| part.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok();
    let parts: Option<Vec<u32>> = version.split('.').take(since.len()).map(digits).collect();
    parts.is_some_and(|parts| parts.as_slice() < since.as_slice())
}

/// A status with a message.
pub fn status(code: Code, message: impl Into<Cow<'static, str>>) -> Status {
    Status { code: code.into(), message: message.into().into_owned() }
}

/// Success.
pub fn ok() -> Status {
    status(Code::Ok, "OK")
}

/// The status of a response with many results: their common code, or `MULTIPLE_RESULTS`. The text
/// has the code's name, which clients search for, and the reason.
pub fn overall<'s>(statuses: impl IntoIterator<Item = &'s Option<Status>>) -> Status {
    let mut codes = statuses.into_iter().flatten();
    let Some(first) = codes.next() else { return ok() };
    if codes.all(|other| other.code == first.code) {
        let name = first.code().as_str_name();
        let message = match first.message.as_str() {
            why if why == name => name.to_owned(),
            why => format!("{name}: {why}"),
        };
        Status { code: first.code, message }
    } else {
        status(Code::MultipleResults, "MULTIPLE_RESULTS")
    }
}

/// Translates a broker's failure into the codes of gRPC.
impl From<Failed> for Failure {
    fn from(failed: Failed) -> Self {
        let message = failed.to_string();
        match failed {
            Failed::Refused { code, remark } => Self::new(refused(code, &remark), remark),
            Failed::Call(remoting::peer::CallError::Timeout { .. }) => {
                Self::new(Code::ProxyTimeout, message)
            }
            Failed::Call(_) | Failed::Unreadable(_) => {
                Self::new(Code::InternalServerError, message)
            }
        }
    }
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Unavailable(failed) => failed.into(),
            Rejection::Invalid(reason) => Self::new(Code::BadRequest, reason),
        }
    }
}

/// Brokers report these mistakes of a client as system errors. RocketMQ and FerroMQ begin the
/// remarks with the same words.
const MISTAKES: [(&str, Code); 8] = [
    ("The broker does not support consumer to filter", Code::IllegalFilterExpression),
    ("timer message is not enabled", Code::IllegalDeliveryTime),
    ("look message by offset failed", Code::InvalidReceiptHandle),
    ("Find prepared transaction message failed", Code::InvalidTransactionId),
    ("The producer group wrong", Code::InvalidTransactionId),
    ("The transaction state table offset wrong", Code::InvalidTransactionId),
    ("The commit log offset wrong", Code::InvalidTransactionId),
    // FerroMQ's refusal to end a transaction that has ended in another way.
    ("the transaction ", Code::InvalidTransactionId),
];

fn refused(code: i32, remark: &str) -> Code {
    match ReplyCode::from_wire(code) {
        Some(ReplyCode::Success) => Code::Ok,
        Some(ReplyCode::SystemBusy | ReplyCode::FlowControl) => Code::TooManyRequests,
        Some(ReplyCode::RequestCodeNotSupported) => Code::NotImplemented,
        Some(ReplyCode::SubscriptionGroupNotExist) => Code::ConsumerGroupNotFound,
        Some(ReplyCode::TopicNotExist) => Code::TopicNotFound,
        Some(ReplyCode::SubscriptionParseFailed) => Code::IllegalFilterExpression,
        Some(ReplyCode::NoPermission | ReplyCode::QuotaExceeded | ReplyCode::NeedsProxy) => {
            Code::Forbidden
        }
        Some(ReplyCode::PreconditionFailed) => Code::PreconditionFailed,
        Some(
            ReplyCode::IllegalOperation | ReplyCode::MessageIllegal | ReplyCode::InvalidParameter,
        ) => Code::BadRequest,
        Some(ReplyCode::LmqQuotaExceeded) => Code::LiteTopicQuotaExceeded,
        Some(ReplyCode::LiteSubscriptionQuotaExceeded) => Code::LiteSubscriptionQuotaExceeded,
        Some(ReplyCode::SystemError) => {
            let mistake = MISTAKES.iter().find(|(start, _)| remark.starts_with(start));
            mistake.map_or(Code::InternalServerError, |(_, code)| *code)
        }
        _ => Code::InternalServerError,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_told_no_code_that_is_newer_than_itself() {
        let empty = || Failure::new(Code::MessageBodyEmpty, "empty");
        for (version, code) in [
            ("5.0.0", Code::BadRequest),
            ("5.0.7-SNAPSHOT", Code::BadRequest),
            ("5.0.8", Code::MessageBodyEmpty),
            ("5.1", Code::MessageBodyEmpty),
            ("", Code::MessageBodyEmpty),
            ("v?", Code::MessageBodyEmpty),
        ] {
            assert_eq!(empty().told_to(version).code, code, "{version}");
        }
        assert_eq!(Failure::new(Code::NotFound, "").told_to("5.0.0").code, Code::NotFound);
    }
}
