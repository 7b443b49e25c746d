//! Authentication and authorization of each request, before it is served.

pub mod connections;
pub mod permit;
pub mod quotas;
pub mod resources;
pub mod waiting;

use std::net::IpAddr;

use auth::signature;
use auth::{Action, Denied, Kind, Mode, Named, Principal, Sight, Whitelist, Wrong};
use broker_state::config::Config;
use broker_state::users::Users;
use protocol::frame::Command;
use protocol::reply::{Refusal, ReplyCode};
use remoting::unsigned;

use crate::request::Request;

/// Which checks requests have to pass.
#[derive(Debug, Clone, Default)]
pub struct Guard {
    pub authenticates: bool,
    pub authorizes: bool,
    /// Codes that anybody may send, and that every user may.
    pub unsigned: Whitelist,
    pub allowed: Whitelist,
}

impl Guard {
    pub fn new(config: &Config) -> Self {
        Self {
            authenticates: config.authenticates,
            authorizes: config.authorizes,
            unsigned: config.authentication_whitelist.clone(),
            allowed: config.authorization_whitelist.clone(),
        }
    }

    /// Whether a request is served though nobody knows who sends it, as `auth.mode=permissive` wants. What is about users
    /// has to be signed all the same, so that nobody makes a user for later.
    pub fn serves_unsigned(
        &self,
        config: &Config,
        users: &Users,
        request: &Command<'_>,
        row: &Request,
    ) -> bool {
        config.mode == Mode::Permissive
            && !row.always_signed
            && !self.unsigned.has(request.code)
            && unsigned::is_of_nobody(&users.access(), request)
    }

    /// Refuses a request that is not signed by a user who may send it; tells who it is, if that was asked.
    pub fn admit(
        &self,
        users: &Users,
        cluster: &str,
        source: IpAddr,
        request: &Command<'_>,
        row: &Request,
    ) -> Result<Option<Principal>, Refusal> {
        if !self.authenticates || self.unsigned.has(request.code) {
            return Ok(None);
        }
        let claim = signature::of_request(request).map_err(unproven)?;
        let access = users.access();
        let principal = access.authenticate(&claim).map_err(unproven)?;
        if self.authorizes && !principal.is_super() && !self.allowed.has(request.code) {
            let check = |named: Named<'_>, any: &[Action]| {
                let mut allowed = access.authorize_remoting(&principal, named, any, source);
                let shows_all = named.kind == Kind::Cluster && !row.for_teams && allowed.is_ok();
                if shows_all && Sight::of(&access, &principal, cluster, source).is_team() {
                    allowed = Err(Denied::of_team(principal.name(), cluster, source));
                }
                allowed.map_err(|denied| Refusal::new(ReplyCode::NoPermission, denied.to_string()))
            };
            row.resources
                .check_each(request, row.needs, cluster, &mut |named, any| check(named, any))?;
        }
        Ok(Some(principal))
    }
}

fn unproven(wrong: Wrong) -> Refusal {
    Refusal::new(ReplyCode::NoPermission, wrong.to_string())
}
