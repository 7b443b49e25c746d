//! The errors of a command, with their exit statuses and their advice for the command line.

use std::io;
use std::time::Duration;

use admin::{Error, ErrorKind};

use crate::printable::one_line;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("{}", with_advice(.0))]
    Admin(Error),
    #[error("cannot reach a proxy at {address}: {reason}; use --proxy to give another address")]
    NoProxy { address: String, reason: String },
    /// The certificate of a proxy cannot be verified.
    #[error("cannot connect to {address}: {refusal}")]
    Untrusted { address: String, refusal: remoting::tls::Untrusted },
    /// One address of a cluster did not lead to the other, or a server outside the cluster did not
    /// respond. The exit status is that of the cause.
    #[error("{said}")]
    Undiscovered { said: String, exit: Exit },
    /// An HTTP error response from a proxy.
    #[error("{}", one_line(said))]
    Http { status: u16, said: String },
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Wrong(String),
    /// An operation has made progress, and must be run again.
    #[error("{0}")]
    Unfinished(String),
    #[error("nothing was changed")]
    Declined,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The exit statuses that `docs/reference/command-line.md` documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    Failed = 1,
    Usage = 2,
    NotFound = 3,
    Unreachable = 4,
    NotAllowed = 5,
    Declined = 6,
    Unfinished = 7,
    Interrupted = 130,
}

impl Failure {
    pub(crate) fn silent_proxy(address: &str, timeout: Duration) -> Self {
        let reason = format!("it did not answer within {timeout:?}");
        Self::NoProxy { address: address.to_owned(), reason }
    }

    pub fn exit(&self) -> Exit {
        match self {
            Self::Admin(error) => Exit::of(error),
            Self::NoProxy { .. } | Self::Untrusted { .. } => Exit::Unreachable,
            Self::Undiscovered { exit, .. } => *exit,
            Self::Http { status: 401 | 403, .. } => Exit::NotAllowed,
            Self::Http { status: 404, .. } | Self::NotFound(_) => Exit::NotFound,
            Self::Wrong(_) => Exit::Usage,
            Self::Declined => Exit::Declined,
            Self::Unfinished(_) => Exit::Unfinished,
            Self::Http { .. } | Self::Io(_) => Exit::Failed,
        }
    }
}

// This conversion is written by hand, because `#[from]` would make the error a source and print its message twice.
impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Admin(error)
    }
}

impl Exit {
    fn of(error: &Error) -> Self {
        match error.kind() {
            ErrorKind::Invalid | ErrorKind::AlreadyExists => Self::Usage,
            ErrorKind::NotFound => Self::NotFound,
            ErrorKind::PermissionDenied => Self::NotAllowed,
            ErrorKind::Unreachable => Self::Unreachable,
            ErrorKind::Other => Self::Failed,
        }
    }
}

/// The message of an error, followed by the flag or command that helps.
pub(crate) fn with_advice(error: &Error) -> String {
    let advice = match error {
        Error::ClosedWithoutTls(_) => {
            "if the server accepts only TLS connections, add --tls or set FERROMQ_TLS=true"
        }
        Error::NoNameserver => "add -n HOST:PORT",
        Error::SeveralClusters(_) => "select one with --cluster NAME, or all with --cluster '*'",
        Error::AlreadyExists { kind, .. } => &format!("use `ferromq {kind} update` to change it"),
        Error::NoRoute { .. } => "run `ferromq doctor` to see why",
        Error::NoAutoCreation(topic) => &format!("create it with `ferromq topic create {topic}`"),
        Error::NotAMaster(_) => "`ferromq cluster broker list` shows the masters",
        _ => return one_line(&error.to_string()),
    };
    one_line(&format!("{error}; {advice}"))
}

/// The message of an error with all its causes, and the exit status of the first cause that has one.
pub(crate) fn describe(error: &anyhow::Error) -> (String, Exit) {
    let mut parts = Vec::new();
    let mut exit = None;
    for cause in error.chain() {
        let admin = cause.downcast_ref::<Error>();
        parts.push(admin.map_or_else(|| cause.to_string(), with_advice));
        exit = exit.or_else(|| admin.map(Exit::of));
        exit = exit.or_else(|| cause.downcast_ref().map(Failure::exit));
    }
    (parts.join(": "), exit.unwrap_or(Exit::Failed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_admin_error_gets_advice_and_an_exit_status() {
        let error = Error::AlreadyExists { kind: "topic", name: "orders".to_owned() };
        let text = "cannot create: the topic `orders` already exists; use `ferromq topic update` to change it";
        for error in [anyhow::Error::new(error.clone()), Failure::from(error).into()] {
            assert_eq!(describe(&error.context("cannot create")), (text.to_owned(), Exit::Usage));
        }
    }
}
