//! The requests for roles (codes 300170 and 300171), and the data that is hidden from viewers.

use auth::role::{ADMIN, BLOCKED, HIDDEN_REASON, Replacement, Role};
use auth::{Access, Action, Kind, Named, person};
use broker_core::access::permit::{sight, takes_super};
use broker_core::answer::{Context, Outcome, done};
use broker_state::error::{failed, invalid};
use broker_state::records::Kind as RecordKind;
use protocol::body::history::FailingTarget;
use protocol::json::{self, Dialect};

use crate::records::{self, Change, Content};
use crate::sessions;

/// Limit (Sign-in): Roles.
const ROLES_MAX: usize = 1000;
/// Limit (Sign-in): Size of all roles as JSON.
///
/// Proxies and nameservers fetch them in one response.
const BYTES_MAX: usize = 1 << 20;

/// Code 300170.
pub fn list(context: &Context<'_>) -> Outcome {
    let sight = sight(context);
    let access = context.broker.state.users.access();
    let roles = Vec::from_iter(access.roles().filter_map(|role| sight.role(role)));
    Ok(done().with_body(json::write(&roles, Dialect::Standard)))
}

/// Code 300171.
pub fn replace(context: &Context<'_>) -> Outcome {
    takes_super(context, "roles can only be changed by a super user")?;
    let Replacement { name, before, after } = context.body()?;
    let after = after.map(|role| Role { name: name.clone(), ..role });
    after.iter().try_for_each(Role::check).map_err(invalid)?;
    let _deciding = context.broker.deciding.lock();
    let access = context.broker.state.users.access();
    if access.role(&name) == after.as_ref() {
        return Ok(done());
    }
    if access.role(&name) != before.as_ref() {
        return Err(failed("another request has just changed this role; repeat the change"));
    }
    let all = Vec::from_iter(access.roles().filter(|it| it.name != name).chain(&after));
    if all.len() > ROLES_MAX || json::write(&all, Dialect::Standard).len() > BYTES_MAX {
        return Err(invalid(format_args!(
            "a broker stores at most {ROLES_MAX} roles with {BYTES_MAX} bytes in all; delete roles, or list groups instead of users"
        )));
    }
    if context.broker.config.load().authenticates
        && removes_last_administrator(&access, &name, after.as_ref())
    {
        return Err(invalid(format_args!(
            "this change of the role `{name}` would leave the cluster without an administrator; make another user an administrator first"
        )));
    }
    drop(access);
    if name == BLOCKED {
        let [old, new] = [&before, &after].map(|role| role.clone().unwrap_or_default().users);
        sessions::end_all(context.broker, old.symmetric_difference(&new).map(String::as_str))?;
    }
    let change = Change::new(RecordKind::Role, &name, after.map(Content::of_role));
    records::record(context.broker, vec![change])?;
    Ok(done())
}

fn removes_last_administrator(access: &Access, name: &str, after: Option<&Role>) -> bool {
    let mut admin = access.role(ADMIN).cloned();
    let before = access.administrators(admin.as_ref());
    match (name, &mut admin, after) {
        (ADMIN, admin, _) => *admin = after.cloned(),
        (BLOCKED, Some(admin), Some(blocked)) => {
            admin.users.retain(|user| !blocked.users.iter().any(|it| person::is_same(it, user)));
        }
        _ => return false,
    }
    before > 0 && access.administrators(admin.as_ref()) == 0
}

/// Hides the errors of targets from a caller who only views the cluster and may not read their bus.
pub fn redacted(context: &Context<'_>, mut targets: Vec<FailingTarget>) -> Vec<FailingTarget> {
    let config = context.broker.config.load();
    let Some(principal) = context.principal.filter(|_| config.authorizes) else { return targets };
    let access = context.broker.state.users.access();
    let source = context.peer.remote.ip();
    let reads = |kind, name: &str| {
        access
            .authorize(principal, Named { kind, name }, &[Action::Sub, Action::Get], source)
            .is_ok()
    };
    for target in &mut targets {
        if !reads(Kind::Cluster, &config.cluster) && !reads(Kind::Bus, &target.bus) {
            HIDDEN_REASON.clone_into(&mut target.error);
        }
    }
    targets
}
