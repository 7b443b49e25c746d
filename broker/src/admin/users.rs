//! Admin requests for users and ACLs (codes 3001 to 3010). Secrets are accepted but never returned.

use auth::{
    ALL_USERS, Access, Acl, AclUpdate, Amendment, NAME_BYTES_MAX, PolicyType, Principal,
    SECRET_BYTES, Secret, User, UserInfo, UserStatus, UserType, is_sealed,
};
use broker_core::access::permit::{sight, takes_super};
use broker_core::answer::{Context, Outcome};
use broker_core::forward::is_forwarded;
use broker_state::error::invalid;
use broker_state::records::Kind;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::auth::{
    CreateAcl, CreateUser, DeleteAcl, DeleteUser, GetAcl, GetUser, ListAcls, ListUsers, UpdateAcl,
    UpdateUser,
};
use protocol::json::{self, Dialect};
use protocol::level::Feature;
use protocol::naming::stored_part;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use serde::Serialize;
use tracing::warn;

use crate::admin::listing;
use crate::admin::once::once;
use crate::records::{self, Change, Content, SECRET, STATUS, TYPE, first_user};
use crate::sessions;

/// Users a broker may have.
const USERS_MAX: usize = 100_000;
/// Limit (Kafka): Policy entries of one user, beyond which CreateAcls adds none. The ACLs with the
/// same resource, host and permission type share one entry.
const ENTRIES_MAX: usize = 1000;

fn done() -> Command<'static> {
    Command::reply(&Empty {})
}

fn body(value: &impl Serialize) -> Outcome {
    Ok(done().with_body(json::write(value, Dialect::Fastjson)))
}

/// The name of a user who is there, as a `plain_acl.yml` or the settings may give any, or one that a new user may have.
fn named(context: &Context<'_>, name: Option<String>) -> Result<String, Refusal> {
    let name = name.unwrap_or_default();
    if context.broker.state.users.kind(&name).is_some() {
        return Ok(name);
    }
    if name == ALL_USERS {
        context.broker.store.level().require(Feature::AclsForAllUsers).map_err(invalid)?;
        return Ok(name);
    }
    let allowed = |letter: char| letter.is_ascii_alphanumeric() || "_-.@".contains(letter);
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.chars().all(allowed) {
        return Err(invalid(format_args!(
            "a username must consist of 1 to {NAME_BYTES_MAX} letters, digits, `_`, `-`, `.` or `@`"
        )));
    }
    Ok(name)
}

fn missing(user: &str) -> Refusal {
    Refusal::new(ReplyCode::UserNotExist, format!("User:{user} does not exist"))
}

fn kind(info: &UserInfo) -> Result<Option<UserType>, Refusal> {
    let read = |name: &str| {
        let kind = UserType::named(name);
        kind.ok_or_else(|| invalid(format_args!("userType must be Super or Normal, not `{name}`")))
    };
    info.user_type.as_deref().filter(|name| !name.is_empty()).map(read).transpose()
}

fn status(info: &UserInfo) -> Result<Option<UserStatus>, Refusal> {
    let read = |name: &str| {
        let status = UserStatus::named(name);
        status.ok_or_else(|| {
            invalid(format_args!("userStatus must be enable or disable, not `{name}`"))
        })
    };
    info.user_status.as_deref().filter(|name| !name.is_empty()).map(read).transpose()
}

/// A new secret: in clear from whoever thought of it, sealed from another broker of this cluster.
fn secret(context: &Context<'_>, user: &str, text: &str) -> Result<Secret, Refusal> {
    let secret = if is_sealed(text) {
        let members = context.broker.config.load().members.clone();
        let opened = members.and_then(|members| members.open(user, text).ok());
        opened.ok_or_else(|| {
            invalid("the password was encrypted by a broker with different innerClientAuthenticationCredentials")
        })?
    } else {
        Secret::new(text)
    };
    if SECRET_BYTES.contains(&secret.reveal().len()) {
        return Ok(secret);
    }
    let (min, max) = SECRET_BYTES.into_inner();
    Err(invalid(format_args!("a password must be {min} to {max} bytes long")))
}

fn has_admin_role(context: &Context<'_>, user: &str) -> bool {
    context.broker.state.users.access().has_admin_role(user)
}

/// Users without limits are made and changed by such users only.
fn may_touch_super(context: &Context<'_>) -> Result<(), Refusal> {
    takes_super(context, "The super user can only be changed by a super user")
}

/// Refuses a change after which nobody could manage the cluster.
fn keep_last_administrator(context: &Context<'_>, user: &str) -> Result<(), Refusal> {
    let broker = context.broker;
    if broker.config.load().authenticates && broker.state.users.access().is_last_administrator(user)
    {
        return Err(invalid(auth::last_administrator(user)));
    }
    Ok(())
}

/// Stores a user. `named` are the parts that the request sets.
fn put(context: &Context<'_>, user: User, named: Vec<&'static str>) -> Outcome {
    let name = user.name.clone();
    // Otherwise it could count as the last administrator, although it cannot sign in.
    let status = if name == ALL_USERS { UserStatus::Disable } else { user.status };
    let user = User { status, ..user };
    sessions::end_for_change(context.broker, &name, Some(&user))?;
    let content = Content::of_user(&context.broker.state, user);
    let change = Change { named, ..Change::new(Kind::User, &name, Some(content)) };
    records::record(context.broker, vec![change])?;
    Ok(done())
}

fn put_policies(context: &Context<'_>, name: &str, acl: Acl) -> Outcome {
    let user = context.broker.state.users.access().user(name).cloned();
    let content = Content::User(Box::new(user.ok_or_else(|| missing(name))?), acl.policies);
    records::record(context.broker, vec![Change::new(Kind::User, name, Some(content))])?;
    Ok(done())
}

/// Whether another member of this group or another group may have been asked for the same change before.
fn may_be_repeated(context: &Context<'_>, user: &str) -> bool {
    is_forwarded(context.request) || records::is_from_other_group(context.broker, user)
}

/// Sets a new secret, and keeps or ends the old one. Repeating it changes nothing.
fn change_secret(
    context: &Context<'_>,
    user: &mut User,
    new: Option<Secret>,
    keeps_old: Option<bool>,
) -> Result<(), Refusal> {
    match (new.filter(|new| *new != user.secret), keeps_old) {
        (Some(new), Some(true)) => {
            context.broker.store.level().require(Feature::SecondSecret).map_err(invalid)?;
            if user.old_secret.as_ref().is_some_and(|old| *old != new) {
                return Err(invalid(format_args!(
                    "`{0}` has two passwords already; end the old one first with `ferromq user password {0} --end-old`",
                    user.name
                )));
            }
            user.old_secret = Some(std::mem::replace(&mut user.secret, new));
        }
        (Some(new), _) => (user.secret, user.old_secret) = (new, None),
        (None, Some(false)) => user.old_secret = None,
        (None, _) => {}
    }
    Ok(())
}

/// Code 3001.
pub fn create_user(context: &Context<'_>) -> Outcome {
    let name = named(context, context.header::<CreateUser>()?.username)?;
    let info: UserInfo = context.body()?;
    let kind = kind(&info)?.unwrap_or_default();
    if kind == UserType::Super || has_admin_role(context, &name) {
        may_touch_super(context)?;
    }
    let secret = secret(context, &name, info.password.as_deref().unwrap_or_default())?;
    let status = status(&info)?.unwrap_or_default();
    let user = User { name: name.clone(), secret, old_secret: None, kind, status };
    let _deciding = context.broker.deciding.lock();
    once(context, &name, || {
        let access = context.broker.state.users.access();
        match access.user(&name) {
            Some(known) if *known == user && may_be_repeated(context, &name) => return Ok(done()),
            Some(_) => return Err(invalid(format_args!("User:{name} already exists"))),
            None if access.users().len() >= USERS_MAX => {
                return Err(invalid(format_args!(
                    "the broker has reached its limit of {USERS_MAX} users"
                )));
            }
            None => {}
        }
        drop(access);
        put(context, user, Vec::new())?;
        context.broker.repeats.lock().created(RequestCode::AuthDeleteUser, &name);
        Ok(done())
    })
}

/// Code 3002: what is not said stays.
pub fn update_user(context: &Context<'_>) -> Outcome {
    let name = named(context, context.header::<UpdateUser>()?.username)?;
    let info: UserInfo = context.body()?;
    let _deciding = context.broker.deciding.lock();
    once(context, &name, || {
        let known = context.broker.state.users.access().user(&name).cloned();
        let mut user = known.ok_or_else(|| missing(&name))?;
        let was_super = user.kind == UserType::Super || has_admin_role(context, &name);
        let kind = kind(&info)?;
        let status = status(&info)?;
        let password = info.password.as_deref().filter(|text| !text.is_empty());
        let new_secret = password.map(|text| secret(context, &name, text)).transpose()?;
        user.kind = kind.unwrap_or(user.kind);
        user.status = status.unwrap_or(user.status);
        if was_super || user.kind == UserType::Super {
            may_touch_super(context)?;
        }

        let is_super = user.kind == UserType::Super || has_admin_role(context, &name);
        if !is_super || user.status == UserStatus::Disable {
            keep_last_administrator(context, &name)?;
        }
        change_secret(context, &mut user, new_secret, info.keep_old_password)?;
        let named = [kind.and(Some(TYPE)), status.and(Some(STATUS)), password.and(Some(SECRET))];
        put(context, user, named.into_iter().flatten().collect())
    })
}

/// Code 3003.
pub fn delete_user(context: &Context<'_>) -> Outcome {
    let name = named(context, context.header::<DeleteUser>()?.username)?;
    let _deciding = context.broker.deciding.lock();
    once(context, &name, || {
        match context.broker.state.users.kind(&name) {
            None => return Ok(done()),
            Some(UserType::Normal) if !has_admin_role(context, &name) => {}
            Some(_) => may_touch_super(context)?,
        }
        keep_last_administrator(context, &name)?;
        sessions::end_for_change(context.broker, &name, None)?;

        // The roles get new versions too, so that no copy of them keeps the member.
        let access = context.broker.state.users.access();
        let mut changes = Vec::new();
        for role in access.roles().filter(|role| role.users.contains(&name)) {
            let mut after = role.clone();
            after.users.remove(&name);
            changes.push(Change::new(Kind::Role, &role.name, Some(Content::of_role(after))));
        }
        drop(access);
        changes.push(Change::new(Kind::User, &name, None));
        records::record(context.broker, changes)?;
        Ok(done())
    })
}

/// Only other processes of the cluster get the secret, and sealed, as they have to know who signs.
fn shown(context: &Context<'_>, access: &Access, user: &User) -> UserInfo {
    let is_member = context.principal.is_some_and(Principal::is_member);
    let config = context.broker.config.load();
    let members = config.members.as_ref().filter(|_| is_member);
    let seal = |secret: &Secret| members?.seal(&user.name, secret).ok();
    UserInfo {
        username: user.name.clone(),
        password: seal(&user.secret),
        old_password: user.old_secret.as_ref().and_then(seal),
        has_old_password: user.old_secret.is_some(),
        is_first: user.name == first_user::name(&config),
        is_last_administrator: config.authenticates && access.is_last_administrator(&user.name),
        user_type: Some(user.kind.name().to_owned()),
        user_status: Some(user.status.name().to_owned()),
        roles: access.roles_of_user(&user.name),
        ..UserInfo::default()
    }
}

/// Refuses a team every other name than its own, so that the answer does not show which users exist.
fn may_see(context: &Context<'_>, user: &str) -> Result<(), Refusal> {
    if user == ALL_USERS || sight(context).user(user) {
        return Ok(());
    }
    let remark = "you have no permission to see other users; that needs Get on the cluster";
    Err(Refusal::new(ReplyCode::NoPermission, remark))
}

/// Code 3004.
pub fn get_user(context: &Context<'_>) -> Outcome {
    let name = named(context, context.header::<GetUser>()?.username)?;
    may_see(context, &name)?;
    let access = context.broker.state.users.access();
    access.user(&name).map_or_else(|| Ok(done()), |user| body(&shown(context, &access, user)))
}

/// Code 3005.
pub fn list_users(context: &Context<'_>) -> Outcome {
    let filter = context.header::<ListUsers>()?.filter.unwrap_or_default();
    let access = context.broker.state.users.access();
    let users = access.users().filter(|user| user.name.contains(&filter));
    listing::sorted(
        context,
        users.map(|user| (user.name.as_str(), || Some(shown(context, &access, user)))),
    )
}

/// `User:ann` as the name of a user who is there.
fn subject(context: &Context<'_>, text: Option<String>) -> Result<String, Refusal> {
    let text = text.unwrap_or_default();
    let name = text
        .strip_prefix("User:")
        .ok_or_else(|| invalid(format_args!("invalid subject `{text}`; expected User:NAME")))?;
    let is_known = context.broker.state.users.access().user(name).is_some();
    if is_known { Ok(name.to_owned()) } else { Err(missing(name)) }
}

/// Codes 3006 and 3007: entries are added, or replace those of the same resource. Denials stay, unless the sender has
/// read them and asks for their removal.
fn merge(context: &Context<'_>, subject: String) -> Outcome {
    let AclUpdate { policies, removes_denials, .. } = context.body()?;
    let mut new = Acl { policies, ..Acl::default() }.tidied();
    new.check().map_err(invalid)?;
    // Stock takes these too, so scripts and exported files may have them.
    let entries = new.policies.iter().flat_map(|policy| &policy.entries);
    for entry in entries {
        if let Some(reason) = entry.why_unmatched() {
            let resource = &entry.resource;
            warn!(user = subject, resource, "this resource matches nothing, because {reason}");
        }
    }
    let _deciding = context.broker.deciding.lock();
    once(context, &subject, || {
        let known = context.broker.state.users.access().acl(&subject).cloned();
        let mut acl = known.unwrap_or_default();
        acl.subject = format!("User:{subject}");
        if !removes_denials {
            new.keep_denials_of(&acl).map_err(invalid)?;
        }
        acl.merge(&new);
        put_policies(context, &subject, acl)
    })
}

pub fn create_acl(context: &Context<'_>) -> Outcome {
    let named = context.header::<CreateAcl>()?.subject;
    merge(context, subject(context, named)?)
}

pub fn update_acl(context: &Context<'_>) -> Outcome {
    let named = context.header::<UpdateAcl>()?.subject;
    let amendment: Amendment = context.body()?;
    if amendment.is_empty() {
        merge(context, subject(context, named)?)
    } else {
        amend(context, named, &amendment)
    }
}

/// Adds and removes single actions. Repeating it changes nothing.
fn amend(context: &Context<'_>, named: Option<String>, amendment: &Amendment) -> Outcome {
    let Amendment { added, removed } = amendment;
    // One ACL has one operation, and Kafka's requests have at most ten for each entry.
    if added.len().max(removed.len()) > ENTRIES_MAX * auth::Operation::EACH.len() {
        return Err(too_many_entries());
    }
    added.iter().try_for_each(auth::Entry::check).map_err(invalid)?;

    // The lock comes first, so that no entry outlives a user that is being deleted.
    let _deciding = context.broker.deciding.lock();
    let user = subject(context, named)?;
    let known = context.broker.state.users.access().acl(&user).cloned();
    let before = Acl { subject: format!("User:{user}"), ..known.unwrap_or_default() };
    let mut after = before.clone();
    amendment.apply(&mut after);
    // Tools compare the masters, which get concurrent changes in different orders.
    let entries = after.policies.iter_mut().flat_map(|policy| &mut policy.entries);
    entries.filter(|entry| entry.is_of_kafka()).for_each(|entry| entry.actions.sort());

    let count = |acl: &Acl| acl.policies.iter().map(|policy| policy.entries.len()).sum::<usize>();
    if count(&after) > count(&before).max(ENTRIES_MAX) {
        return Err(too_many_entries());
    }
    put_policies(context, &user, after)
}

fn too_many_entries() -> Refusal {
    invalid(format_args!(
        "a user can have at most {ENTRIES_MAX} policy entries; use prefixes instead of names"
    ))
}

/// Code 3008: the entries of a resource, or all.
pub fn delete_acl(context: &Context<'_>) -> Outcome {
    let request: DeleteAcl = context.header()?;
    let subject = subject(context, request.subject)?;
    let kind = match request.policy_type.as_deref() {
        None | Some("") => None,
        Some(kind) if kind.eq_ignore_ascii_case("default") => Some(PolicyType::Default),
        Some(_) => Some(PolicyType::Custom),
    };
    let resource = request.resource.unwrap_or_default();
    let _deciding = context.broker.deciding.lock();
    once(context, &format!("{subject} {kind:?} {resource}"), || {
        let known = context.broker.state.users.access().acl(&subject).cloned();
        let Some(mut acl) = known else {
            if may_be_repeated(context, &subject) {
                return Ok(done());
            }
            let remark = format!("User:{subject} has no policy");
            return Err(Refusal::new(ReplyCode::PolicyNotExist, remark));
        };
        if resource.is_empty() {
            acl.policies.clear();
        } else {
            acl.remove(kind, &resource);
        }
        put_policies(context, &subject, acl)
    })
}

/// Code 3009.
pub fn get_acl(context: &Context<'_>) -> Outcome {
    let named = context.header::<GetAcl>()?.subject;
    let user = named.as_deref().and_then(|text| text.strip_prefix("User:"));
    user.map_or(Ok(()), |user| may_see(context, user))?;
    let subject = subject(context, named)?;
    let access = context.broker.state.users.access();
    access.acl(&subject).map_or_else(|| Ok(done()), body)
}

/// Code 3010: the entries of such resources, of such subjects.
pub fn list_acls(context: &Context<'_>) -> Outcome {
    let request: ListAcls = context.header()?;
    let subject = request.subject_filter.unwrap_or_default();
    let resource = stored_part(&request.resource_filter.unwrap_or_default());
    let access = context.broker.state.users.access();
    let wanted = access.acls().filter(|(_, acl)| acl.subject.contains(&subject));
    let matching = |acl: &Acl| {
        let mut acl = acl.clone();
        for policy in &mut acl.policies {
            policy.entries.retain(|entry| stored_part(&entry.resource).contains(&resource));
        }
        acl.policies.retain(|policy| !policy.entries.is_empty());
        (!acl.policies.is_empty()).then_some(acl)
    };
    listing::sorted(context, wanted.map(|(user, acl)| (user, move || matching(acl))))
}
