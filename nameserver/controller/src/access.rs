//! Admits the cluster's users to the requests of operators.
//!
//! Brokers store the users, but a broker that waits for an election has not loaded them. That is when an administrator
//! may have to elect a master, so the controller keeps its own copy of the super users, sealed with the cluster
//! credentials. The copy counts only while no broker can look a user up.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use auth::nameserver::{authorize, changes_mode, is_for_users_of_controller};
use auth::{Claim, Credentials, Secret, UserInfo, UserStatus, UserType, role, signature};
use machine::atomic_file::write_secret;
use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use protocol::{json, paging};
use remoting::blocking::spawn_blocking;
use remoting::pool::{Failed, Pool, successful};
use remoting::users::{Brokers, Users};
use tracing::{debug, warn};

const FILE: &str = "administrators.json";
/// Limit (Replication): Age of a controller's copy of the super users, while a master runs.
const COPY_PERIOD: Duration = Duration::from_secs(30);
/// The pause after an attempt that found no master, or failed.
const RETRY_PERIOD: Duration = Duration::from_secs(2);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The sealed secrets of each super user.
type Administrators = BTreeMap<String, Vec<String>>;

/// The access control of a controller that has cluster credentials.
#[derive(Debug)]
pub(crate) struct Guard {
    own: Credentials,
    users: Arc<Users>,
    path: PathBuf,
    administrators: Mutex<Administrators>,
}

/// The facts about the cluster that the check of one request needs.
#[derive(Debug, Default)]
pub(crate) struct Context {
    /// The addresses of the running masters.
    pub(crate) masters: Vec<String>,
    /// Those of the other running brokers. Their users may be out of date, so they are asked only without a master.
    pub(crate) replicas: Vec<String>,
    /// A permission on any of these clusters allows the request.
    pub(crate) clusters: BTreeSet<String>,
}

impl Guard {
    /// `pool` leads to brokers, and `folder` is the controller's directory.
    pub(crate) fn new(own: Credentials, pool: Pool, folder: &Path) -> Self {
        let path = folder.join(FILE);
        // The next copy replaces a file that is missing or damaged.
        let stored = std::fs::read(&path).ok().and_then(|it| serde_json::from_slice(&it).ok());
        let administrators = Mutex::new(stored.unwrap_or_default());
        Self { users: Users::new(own.clone(), pool), own, path, administrators }
    }

    /// The outcome for a request, unless it is one that a user may send and has signed.
    pub(crate) fn admit_at_once(&self, request: &Command<'_>) -> Option<Result<(), Refusal>> {
        let claim = match signature::of_request(request) {
            Ok(claim) => claim,
            Err(wrong) => return Some(Err(denied(&wrong))),
        };
        if claim.user == self.own.access_key && self.own.secrets().any(|it| claim.fits(it)) {
            return Some(Ok(()));
        }
        if claim.user != self.own.access_key && is_for_users_of_controller(request) {
            return None;
        }
        let user: String = claim.user.chars().take(100).collect();
        Some(Err(denied(&format!(
            "the request of {user} is not signed with this controller's innerClientAuthenticationCredentials, which \
             the requests of brokers and controllers need"
        ))))
    }

    /// Refuses a request for which [`Self::admit_at_once`] has no outcome, unless its user has the permission.
    pub(crate) async fn admit(
        &self,
        request: &Command<'_>,
        source: IpAddr,
        Context { masters, replicas, clusters }: Context,
    ) -> Result<(), Refusal> {
        let claim = signature::of_request(request).map_err(|wrong| denied(&wrong))?;
        let addresses = if masters.is_empty() { replicas } else { masters };
        let brokers = || Box::pin(std::future::ready(Ok(addresses))) as Brokers;
        let access = match self.users.of(claim.user, brokers).await {
            Ok(access) => access,
            Err(_) if self.is_administrator(&claim) => return Ok(()),
            Err(error) => {
                return Err(denied(&format!(
                    "no broker can look up the user ({error}); until one can, a controller accepts only the super users \
                     that it has seen before, with their secret keys, and the cluster credentials"
                )));
            }
        };

        let principal = access.authenticate(&claim).map_err(|wrong| denied(&wrong))?;
        if principal.is_super() {
            return Ok(());
        }
        if changes_mode(request) {
            return Err(denied(&"auth.mode can only be changed by a super user"));
        }
        let mut outcome =
            Err(denied(&"only a super user can ask a controller that knows no broker"));
        for cluster in &clusters {
            let allowed = authorize(&access, &principal, request, cluster, source);
            outcome = outcome.or_else(|_| allowed.map_err(|error| denied(&error)));
        }
        outcome
    }

    fn is_administrator(&self, claim: &Claim<'_>) -> bool {
        let sealed = self.administrators.lock().get(claim.user).cloned().unwrap_or_default();
        self.opened(claim.user, &sealed).iter().any(|secret| claim.fits(secret))
    }

    fn opened(&self, user: &str, sealed: &[String]) -> Vec<Secret> {
        let sealed = sealed.iter().filter(|text| auth::is_sealed(text));
        sealed.filter_map(|text| self.own.open(user, text).ok()).collect()
    }

    /// Keeps the copy of the super users up to date. `pool` signs with the cluster credentials.
    pub(crate) async fn copy_administrators(&self, pool: &Pool, masters: impl Fn() -> Vec<String>) {
        // Each seal differs, so the secrets are compared. The first copy is always written, with the current credentials.
        let mut written = None;
        loop {
            let Some(found) = first_list(pool, masters()).await else {
                tokio::time::sleep(RETRY_PERIOD).await;
                continue;
            };
            let secrets = found.iter().map(|(name, it)| (name.clone(), self.opened(name, it)));
            let secrets = Some(Vec::from_iter(secrets));
            let bytes = serde_json::to_vec(&found).unwrap_or_default();
            *self.administrators.lock() = found;

            if secrets != written {
                let path = self.path.clone();
                match spawn_blocking(move || write_secret(&path, &bytes)).await {
                    Ok(Err(error)) => warn!(%error, "cannot save the copy of the super users"),
                    _ => written = secrets,
                }
            }
            tokio::time::sleep(COPY_PERIOD).await;
        }
    }
}

async fn first_list(pool: &Pool, masters: Vec<String>) -> Option<Administrators> {
    for master in masters {
        match Box::pin(list(pool, &master)).await {
            Ok(found) => return Some(found),
            Err(error) => debug!(master, %error, "cannot list the users of a broker"),
        }
    }
    None
}

async fn list(pool: &Pool, master: &str) -> Result<Administrators, Failed> {
    let mut found = Administrators::new();
    let mut next = Some(String::new());
    while let Some(from) = next {
        let mut request = Command::request(RequestCode::AuthListUser.to_wire(), &Empty {});
        request.fields = request.fields.with(paging::FROM, from);
        let page = successful(pool.call(master, request, ANSWER_TIMEOUT).await?)?;
        next = paging::next(&page).map(str::to_owned);
        if !page.body.is_empty() {
            let users: Vec<UserInfo> =
                json::read(&page.body).map_err(|error| Failed::Unreadable(error.to_string()))?;
            found.extend(users.into_iter().filter_map(administrator));
        }
    }
    Ok(found)
}

/// The name and the sealed secrets of an enabled super user. RocketMQ sends secrets unsealed, and those are not kept.
fn administrator(user: UserInfo) -> Option<(String, Vec<String>)> {
    let is_super = user.user_type.as_deref().and_then(UserType::named) == Some(UserType::Super)
        || user.roles.iter().any(|it| it.name == role::ADMIN);
    let status = user.user_status.as_deref().and_then(UserStatus::named);
    let secrets = user.password.into_iter().chain(user.old_password);
    let sealed = Vec::from_iter(secrets.filter(|text| auth::is_sealed(text)));
    (is_super && status == Some(UserStatus::Enable)).then_some((user.username, sealed))
}

fn denied(reason: &dyn std::fmt::Display) -> Refusal {
    Refusal::new(ReplyCode::NoPermission, reason.to_string())
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use remoting::process::Shutdown;

    use super::*;

    #[tokio::test]
    async fn without_a_broker_only_an_enabled_super_user_of_the_copy_is_admitted() {
        let own = Credentials::new("cluster", "shared");
        let user = |name: &str, kind: &str, status: &str| UserInfo {
            username: name.to_owned(),
            password: own.seal(name, &Secret::new("hunter2")).ok(),
            user_type: Some(kind.to_owned()),
            user_status: Some(status.to_owned()),
            ..UserInfo::default()
        };
        let users = [
            user("admin", "Super", "enable"),
            user("former", "Super", "disable"),
            user("app", "Normal", "enable"),
        ];
        let copy = Administrators::from_iter(users.into_iter().filter_map(administrator));
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(FILE), serde_json::to_vec(&copy).unwrap()).unwrap();
        let guard = Guard::new(own.clone(), Pool::new(Shutdown::new()), folder.path());

        for (name, secret, code, expected) in [
            ("admin", "hunter2", RequestCode::ControllerElectMaster, true),
            ("admin", "hunter2", RequestCode::ControllerAlterSyncStateSet, false),
            ("admin", "wrong", RequestCode::ControllerElectMaster, false),
            ("former", "hunter2", RequestCode::ControllerElectMaster, false),
            ("app", "hunter2", RequestCode::ControllerElectMaster, false),
            ("cluster", "shared", RequestCode::ControllerAlterSyncStateSet, true),
            ("cluster", "wrong", RequestCode::ControllerElectMaster, false),
        ] {
            let mut request = Command::request(code.to_wire(), &Empty {});
            Credentials::new(name, secret).sign(&mut request);
            let outcome = match guard.admit_at_once(&request) {
                Some(outcome) => outcome,
                None => guard.admit(&request, Ipv4Addr::LOCALHOST.into(), Context::default()).await,
            };
            assert_eq!(outcome.is_ok(), expected, "{name} {secret} {code:?}");
        }
    }
}
