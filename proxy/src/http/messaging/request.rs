//! Converts an HTTP request to the context of a gRPC call, and the status of that call to an HTTP error.

use std::sync::Arc;
use std::time::Duration;

use api::Error;
use definitions::Definitions;
use protocol::grpc::{Code, Resource, Status};
use proxy_gateway::grpc::context::{Connection, Context};
use proxy_gateway::grpc::status::Failure;
use remoting::http::{Request, StatusCode};

pub(super) fn context(request: &Request, timeout: Option<Duration>) -> Context {
    let connection = Arc::new(Connection::new(request.peer, request.local, None));
    Context { timeout, ..Context::anonymous(connection) }
}

pub(super) fn resource(name: &str) -> Option<Resource> {
    Some(Resource { name: name.to_owned(), ..Resource::default() })
}

pub(super) fn checked(status: Option<Status>) -> Result<(), Failure> {
    match status {
        Some(status) if status.code() != Code::Ok => {
            Err(Failure::new(status.code(), status.message))
        }
        _ => Ok(()),
    }
}

/// Converts a failure by its code alone.
fn of_code(Failure { code, message }: Failure) -> Error {
    match code {
        Code::InvalidReceiptHandle => Error::invalid(message).code("invalidReceipt"),
        Code::MessagePropertyConflictWithType => {
            let advice = "the parameter `orderBy` makes a FIFO message, `delay` a DELAY message, `priority` a \
                          PRIORITY message and `liteTopic` a LITE message";
            Error::conflict(format!("{message}; {advice}")).code("wrongMessageType")
        }
        Code::MasterPersistenceTimeout | Code::SlavePersistenceTimeout | Code::HaNotAvailable => {
            Error::unavailable(message).code("notConfirmed")
        }
        Code::MessageBodyEmpty => Error::invalid(message),
        Code::NotImplemented => Error::unsupported(message),
        // The first three digits of a gRPC code are an HTTP status.
        code => match StatusCode::from_u16((i32::from(code) / 100) as u16) {
            Ok(status) if status.is_client_error() => Error::new(status, message),
            _ => Error::unavailable(message),
        },
    }
}

/// Converts the failure of a call that names a topic and perhaps a group.
pub(super) fn error(failure: Failure, topic: &str, group: &str) -> Error {
    match failure.code {
        Code::TopicNotFound => missing("topic", topic),
        Code::ConsumerGroupNotFound => missing("group", group),
        Code::InvalidReceiptHandle => {
            let message = format!(
                "the group `{group}` does not hold this message; a receipt is valid only for the group that \
                 received the message, and only until its invisible time ends ({})",
                failure.message
            );
            Error::invalid(message).code("invalidReceipt")
        }
        // Brokers have no codes for these two refusals, but RocketMQ and FerroMQ use the same words.
        _ if failure.message.starts_with("subscription group no permission") => {
            let message = format!(
                "the group `{group}` is paused; resume it with POST /v1/groups/NAME/resume"
            );
            Error::conflict(message).code("groupPaused").with("group", group)
        }
        _ if failure.message.starts_with("The broker does not support consumer to filter") => {
            Error::unsupported("an SQL92 filter requires enablePropertyFilter=true on the brokers")
        }
        _ => of_code(failure),
    }
}

fn missing(kind: &str, name: &str) -> Error {
    let error = Error::no_such(kind, name);
    let message =
        format!("{error}; create it with PUT /v1/{kind}s/NAME or `ferromq {kind} create`");
    Error { message, ..error }
}

/// The stored definitions, which include the schema registry.
pub(super) fn definitions(proxy: &crate::proxy::Proxy) -> Result<&Arc<Definitions>, Error> {
    let off = || Error::unsupported("schemas need the event bridge, which is off in this proxy");
    proxy.subjects.as_ref().map(|subjects| &subjects.definitions).ok_or_else(off)
}
