//! Explains why a server cannot be queried.

use std::net::IpAddr;

use protocol::reply::ReplyCode;

use super::finding::{Finding, Remedy};
use crate::error::{Error, ErrorKind};

/// The finding for a server whose request failed. `fallback` is the advice if the error suggests none.
pub(super) fn failed(subject: String, message: String, error: &Error, fallback: &str) -> Finding {
    let (advice, remedy) = match error {
        _ if error.kind() == ErrorKind::PermissionDenied => (
            "use the credentials of an administrator, who may inspect the whole cluster",
            Some(Remedy::UseAdminCredentials),
        ),
        _ if is_waiting(error) => (
            "start the brokers named in the error message, or follow its instructions to stop waiting for them; until then the group has no master",
            None,
        ),
        _ if error.to_string().contains("certificate expired") => {
            ("renew the server's certificate; it reloads the file without a restart", None)
        }
        _ if error.to_string().contains("certificate") => (
            "correct the server's certificate or the settings that verify it, as the error says",
            None,
        ),
        Error::ClosedWithoutTls(_) => ("connect with TLS", Some(Remedy::UseTls)),
        _ => (fallback, None),
    };
    Finding { remedy, ..Finding::problem(subject, message, advice) }
}

/// Whether a broker refused a request because it has no role yet. The error names the replicas that it waits for.
pub(super) fn is_waiting(error: &Error) -> bool {
    error.is(ReplyCode::ServiceNotAvailable)
}

pub(super) fn is_local(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
