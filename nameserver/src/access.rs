//! Authentication and authorization, with the users of the brokers that are registered here.

use std::net::IpAddr;
use std::sync::Arc;

use auth::nameserver::changes_mode;
use auth::{Access, Sight, signature};
use protocol::frame::Command;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use remoting::pool::{Failed, Pool};
use remoting::users::{Brokers, Users};

use crate::server::NameServer;

/// Whom a nameserver serves, if not everybody.
#[derive(Debug)]
pub(crate) struct Guard {
    users: Arc<Users>,
    authorizes: bool,
}

/// What is allowed in any network of these is allowed here, where brokers of all are listed.
const NO_CLUSTER: &str = "DefaultCluster";

impl Guard {
    /// What the configuration asks for; `pool` leads to brokers.
    pub(crate) fn new(
        settings: &auth::Settings,
        pool: Pool,
    ) -> Result<Option<Self>, auth::Refused> {
        let own = settings.to_ask_with()?;
        let authorizes = settings.authorizes;
        Ok(own.map(|own| Self { users: Users::new(own, pool), authorizes }))
    }

    /// The outcome for a process of this cluster, and for whoever says nothing; nothing where a broker has to be asked.
    pub(crate) fn admit_at_once(
        &self,
        server: &NameServer,
        request: &Command<'_>,
        source: IpAddr,
    ) -> Option<Result<(), Refusal>> {
        let is_for_route = request.code == RequestCode::GetRouteInfo.to_wire();
        if is_for_route && server.config.load().has_open_routes {
            return Some(Ok(()));
        }
        let is_signed = signature::signer(request).is_some();
        if server.is_permissive() && !is_signed && !changes_mode(request) {
            server.unsigned.served_remoting(source, request);
            return Some(Ok(()));
        }
        let claim = match signature::of_request(request) {
            Ok(claim) => claim,
            Err(wrong) => return Some(Err(unproven(&wrong))),
        };
        let members = self.users.members(claim.user)?;
        Some(members.authenticate(&claim).map(drop).map_err(|wrong| unproven(&wrong)))
    }

    /// Signs for a user who has shown a certificate, if there is such a user.
    pub(crate) async fn sign_for(
        &self,
        server: &NameServer,
        user: &str,
        request: &mut Command<'static>,
    ) {
        let access = self.user(server, user).await;
        if let Some(credentials) = access.ok().and_then(|access| access.credentials_of(user)) {
            credentials.sign(request);
        }
    }

    async fn user(&self, server: &NameServer, name: &str) -> Result<Arc<Access>, Failed> {
        let brokers = || {
            let addresses = server.routes.read().brokers_with_users();
            Box::pin(std::future::ready(Ok(addresses))) as Brokers
        };
        self.users.of(name, brokers).await
    }

    /// Refuses a request that is not signed by a user who may send it. Returns the names that its reply may have.
    pub(crate) async fn admit(
        &self,
        server: &Arc<NameServer>,
        request: &Command<'_>,
        source: IpAddr,
    ) -> Result<Sight, Refusal> {
        if let Some(admitted) = self.admit_at_once(server, request, source) {
            return admitted.map(|()| Sight::default());
        }
        let claim = signature::of_request(request).map_err(|wrong| unproven(&wrong))?;
        let access = self.user(server, claim.user).await;
        // Brokers that ask nobody yet do not say who their users are.
        let is_known = access.as_ref().is_ok_and(|access| access.knows(claim.user));
        if server.is_permissive() && !is_known && !changes_mode(request) {
            server.unsigned.served_remoting(source, request);
            return Ok(Sight::default());
        }
        let access = access.map_err(unasked)?;
        let principal = access.authenticate(&claim).map_err(|wrong| unproven(&wrong))?;
        if principal.is_super() {
            return Ok(Sight::default());
        }
        if changes_mode(request) {
            // The permission to change settings must not suffice to turn off authentication.
            let remark = "auth.mode can only be changed by a super user";
            return Err(Refusal::new(ReplyCode::NoPermission, remark));
        }
        if !self.authorizes {
            return Ok(Sight::default());
        }
        let allowed = |cluster: &str| {
            let access: &Access = &access;
            auth::nameserver::authorize(access, &principal, request, cluster, source)
                .map(|()| auth::nameserver::sight(access, &principal, request, cluster, source))
        };
        let clusters = server.routes.read().names_of_clusters();
        let mut outcome = allowed(clusters.first().map_or(NO_CLUSTER, String::as_str));
        for cluster in clusters.iter().skip(1) {
            outcome = outcome.or_else(|_| allowed(cluster));
        }
        outcome.map_err(|denied| Refusal::new(ReplyCode::NoPermission, denied.to_string()))
    }
}

fn unproven(wrong: &auth::Wrong) -> Refusal {
    Refusal::new(ReplyCode::NoPermission, wrong.to_string())
}

/// Nobody could say who this is: that may change soon.
fn unasked(failed: Failed) -> Refusal {
    // A broker that waits for an election says so with this code.
    let is_waiting = failed.has_code(ReplyCode::ServiceNotAvailable);
    let code = if is_waiting { ReplyCode::ServiceNotAvailable } else { ReplyCode::SystemError };
    let remark = match failed {
        Failed::Refused { remark, .. } => remark,
        other => other.to_string(),
    };
    Refusal::new(code, remark)
}
