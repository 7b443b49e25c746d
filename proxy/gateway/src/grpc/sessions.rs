//! Checks the user of a waiting call or of a stream again, because it may have been changed since the call began.

use std::net::IpAddr;
use std::time::Duration;

use auth::sessions::Session;
use auth::{Access, Action, Asks, Kind, Named, Principal};
use backend::Backend;
use protocol::grpc::Code;
use remoting::clock;

use super::status::Failure;

/// The interval at which the user of a stream is checked.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The user of a call that waits for messages.
#[derive(Debug, Clone)]
pub struct Consumer {
    pub session: Session,
    pub source: IpAddr,
}

impl Consumer {
    /// Fails if the messages that a wait has brought may no longer be given to this user.
    pub(super) async fn check(
        &self,
        backend: &Backend,
        group: &str,
        topic: &str,
    ) -> Result<(), Failure> {
        self.check_all(backend, &[(Kind::Group, group), (Kind::Topic, topic)]).await
    }

    /// Fails unless this user may subscribe to all these groups and topics.
    pub(super) async fn check_all(
        &self,
        backend: &Backend,
        names: &[(Kind, &str)],
    ) -> Result<(), Failure> {
        let authorizes = backend.asks() == Asks::Whether;
        let check = |access: &Access| -> Result<(), Failure> {
            let principal = access.resume(&self.session);
            let principal =
                principal.map_err(|wrong| Failure::new(Code::Unauthorized, wrong.to_string()))?;
            if !authorizes {
                return Ok(());
            }
            for &(kind, name) in names {
                let allowed =
                    access.authorize(&principal, Named { kind, name }, &[Action::Sub], self.source);
                allowed.map_err(|denied| Failure::new(Code::Forbidden, denied.to_string()))?;
            }
            Ok(())
        };
        Box::pin(backend.user(self.session.name(), check)).await?
    }
}

/// Resolves with the reason when the user of a stream was disabled or deleted, or has signed out.
pub(super) async fn ended(backend: &Backend, principal: Option<Principal>) -> String {
    let Some(principal) = principal else { return std::future::pending().await };
    let opened_ms = clock::now_ms();
    let mut session: Option<Session> = None;
    loop {
        let check = |access: &Access| {
            access.resume(session.get_or_insert_with(|| access.begin(principal.clone(), opened_ms)))
        };
        // A failed lookup does not show that the user has changed.
        if let Ok(Err(wrong)) = backend.user(principal.name(), check).await {
            return wrong.to_string();
        }
        tokio::time::sleep(RECHECK_INTERVAL).await;
    }
}
