//! Checks the user of a connection: for each request, after a wait for records, and while the connection is idle.

use std::io;
use std::time::Duration;

use auth::{Access, Action, Credentials, Named, Principal, Wrong};
use backend::{Backend, Failed};
use remoting::clock;

use crate::context::Context;
use crate::session::Session;

/// The interval at which the user of a connection is checked without a request.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The access key and the user of a connection, or `None` if it has no credentials.
pub type Verdict = Result<Option<(String, Principal)>, Wrong>;

/// Authenticates the credentials of a connection again. The first call begins its session.
pub async fn verify(backend: &Backend, session: &Session) -> Result<Verdict, Failed> {
    let (credentials, begun_ms) = {
        let login = session.login.lock();
        (login.credentials.clone(), login.begun_ms)
    };
    let Some(Credentials { access_key, secret, .. }) = credentials else { return Ok(Ok(None)) };

    let check = |access: &Access| -> Result<Principal, Wrong> {
        let principal = access.log_in(&access_key, &secret)?;
        let ended = &access.ended_sessions;
        match begun_ms {
            Some(begun_ms) if ended.contains(principal.name(), begun_ms) => {
                return Err(Wrong::Ended);
            }
            Some(_) => {}
            None => {
                let begun_ms = ended.next_start(principal.name(), clock::now_ms());
                session.login.lock().begun_ms = Some(begun_ms);
            }
        }
        Ok(principal)
    };
    let principal = backend.user(&access_key, check).await?;
    Ok(principal.map(|principal| Some((access_key, principal))))
}

/// Resolves when the user of a connection was disabled or deleted, or has signed out.
pub(crate) async fn ended(backend: &Backend, session: &Session) -> Wrong {
    loop {
        tokio::time::sleep(RECHECK_INTERVAL).await;
        // A failed lookup does not show that the user has changed.
        if let Ok(Err(wrong)) = verify(backend, session).await {
            return wrong;
        }
    }
}

/// Fails if the caller of a request that has waited may no longer read one of its topics or its group. The connection
/// then closes, and the client's next request gets the error code.
pub(crate) async fn check_after_wait(context: &Context) -> io::Result<()> {
    let backend = &context.server.backend;
    let verdict = verify(backend, &context.session).await.map_err(io::Error::other)?;
    let Some((key, principal)) = verdict.map_err(io::Error::other)? else { return Ok(()) };

    let source = context.remote.ip();
    let check = |access: &Access| {
        context.consumed.lock().iter().try_for_each(|(kind, name)| {
            access.authorize(&principal, Named { kind: *kind, name }, &[Action::Sub], source)
        })
    };
    backend.user(&key, check).await.map_err(io::Error::other)?.map_err(io::Error::other)
}
