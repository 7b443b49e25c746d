//! `mqadmin` commands for users and permissions.

use admin::Error;
use admin::access::{Acl, Policy, PolicyEntry, User};
use admin::cluster::Cluster;

use super::call::{Call, plain};
use super::java::{list, or_null};
use crate::failure::Failure;

/// Runs `act` on one broker, or on all brokers of a cluster including replicas. It stops at the first error.
async fn everywhere(
    call: &mut Call<'_>,
    said: &str,
    act: impl AsyncFn(&Cluster, &str) -> Result<(), Error>,
) -> Result<(), Failure> {
    let addresses = match (call.get("b"), call.get("c")) {
        (Some(address), _) => vec![address],
        (None, Some(cluster)) => call.members(&cluster).await?,
        (None, None) => return call.usage(),
    };
    for address in addresses {
        act(&call.cluster, &address).await?;
        writeln!(call.out, "{said} to {address} success.")?;
    }
    Ok(())
}

/// The brokers to query: the one given with `-b`, or the masters of a cluster. A cluster without masters is an error.
async fn sources(call: &mut Call<'_>) -> Result<Option<Vec<String>>, Failure> {
    let addresses = call.aimed().await?;
    if addresses.as_ref().is_some_and(Vec::is_empty) {
        return Err(plain(format!(
            "{} command failed, there is no broker in cluster.",
            call.command.class
        )));
    }
    Ok(addresses)
}

fn user(call: &Call<'_>) -> User {
    User {
        username: call.need("u"),
        password: call.get("p"),
        user_type: call.get("t"),
        user_status: call.get("s"),
        ..User::default()
    }
}

pub(super) async fn create_user(call: &mut Call<'_>) -> Result<(), Failure> {
    let user = user(call);
    everywhere(call, "create user", async |it, at| it.put_user(at, &user, true).await).await
}

pub(super) async fn update_user(call: &mut Call<'_>) -> Result<(), Failure> {
    let user = user(call);
    if user.password.is_none() && user.user_type.is_none() && user.user_status.is_none() {
        return call.usage();
    }
    everywhere(call, "update user", async |it, at| it.put_user(at, &user, false).await).await
}

pub(super) async fn delete_user(call: &mut Call<'_>) -> Result<(), Failure> {
    let name = call.need("u");
    everywhere(call, "delete user", async |it, at| it.delete_user(at, &name).await).await
}

fn print_users(call: &mut Call<'_>, users: &[User]) -> Result<(), Failure> {
    if !users.is_empty() {
        writeln!(
            call.out,
            "{:<16}  {:<22}  {:<22}  {:<22}",
            "#UserName", "#Password", "#UserType", "#UserStatus"
        )?;
    }
    for User { username, password, user_type, user_status, .. } in users {
        let [password, kind, status] =
            [password, user_type, user_status].map(|it| or_null(it.as_ref()));
        writeln!(call.out, "{username:<16}  {password:<22}  {kind:<22}  {status:<22}")?;
    }
    Ok(())
}

pub(super) async fn get_user(call: &mut Call<'_>) -> Result<(), Failure> {
    let name = call.get("u").unwrap_or_default();
    let Some(addresses) = sources(call).await? else { return call.usage() };
    for address in addresses {
        if let Some(user) = call.cluster.user(&address, &name).await? {
            return print_users(call, &[user]);
        }
    }
    Ok(())
}

pub(super) async fn list_users(call: &mut Call<'_>) -> Result<(), Failure> {
    let Some(addresses) = sources(call).await? else { return call.usage() };
    for address in addresses {
        let users = call.cluster.users(&address, call.get("f")).await?;
        if users.is_empty() {
            continue;
        }
        print_users(call, &users)?;
        if !call.has("b") {
            writeln!(call.out, "get user from {address} success.")?;
        }
        break;
    }
    Ok(())
}

pub(super) async fn copy_users(call: &mut Call<'_>) -> Result<(), Failure> {
    let from = call.need("f");
    let to = call.need("t");
    let users = match call.get("u").filter(|names| !names.is_empty()) {
        Some(names) => {
            let mut users = Vec::new();
            for name in names.split(',') {
                users.extend(call.cluster.user(&from, name.trim()).await?);
            }
            users
        }
        None => call.cluster.users(&from, None).await?,
    };
    for user in users {
        let new = call.cluster.user(&to, &user.username).await?.is_none();
        if new && user.password.is_none() {
            return Err(Failure::Wrong(format!(
                "{to} lacks the user `{}`, and brokers show secret keys to no user; the broker groups of a cluster at \
                 level 2 share their users by themselves, and any other copy needs the cluster credentials",
                user.username
            )));
        }
        call.cluster.put_user(&to, &user, new).await?;
        writeln!(call.out, "copy user of {} from {from} to {to} success.", user.username)?;
    }
    Ok(())
}

fn acl(call: &Call<'_>) -> Acl {
    let words = |name: &str| -> Option<Vec<String>> {
        call.get(name).map(|text| {
            text.split(',').map(|it| it.trim().to_owned()).filter(|it| !it.is_empty()).collect()
        })
    };
    let entry = |resource| PolicyEntry {
        resource,
        actions: words("a").unwrap_or_default(),
        source_ips: words("i"),
        decision: call.get("d"),
    };
    let entries = words("r").unwrap_or_default().into_iter().map(entry).collect();
    Acl { subject: call.need("s"), policies: vec![Policy { policy_type: None, entries }] }
}

pub(super) async fn create_acl(call: &mut Call<'_>) -> Result<(), Failure> {
    let acl = acl(call);
    everywhere(call, "create acl", async |it, at| it.put_acl(at, &acl, true).await).await
}

pub(super) async fn update_acl(call: &mut Call<'_>) -> Result<(), Failure> {
    let acl = acl(call);
    everywhere(call, "update acl", async |it, at| it.put_acl(at, &acl, false).await).await
}

pub(super) async fn delete_acl(call: &mut Call<'_>) -> Result<(), Failure> {
    let subject = call.need("s");
    let resource = call.get("r");
    let act = async |cluster: &Cluster, address: &str| {
        cluster.delete_acl(address, &subject, resource.clone()).await
    };
    everywhere(call, "delete acl", act).await
}

fn print_acls(call: &mut Call<'_>, acls: &[Acl]) -> Result<(), Failure> {
    let mut line = |cells: [&str; 6]| {
        let [a, b, c, d, e, f] = cells;
        writeln!(call.out, "{a:<16}  {b:<10}  {c:<22}  {d:<20}  {e:<24}  {f:<10}")
    };
    if !acls.is_empty() {
        line(["#Subject", "#PolicyType", "#Resource", "#Actions", "#SourceIp", "#Decision"])?;
    }
    for acl in acls {
        if acl.policies.is_empty() {
            line([&acl.subject, "", "", "", "", ""])?;
        }
        for policy in &acl.policies {
            for it in &policy.entries {
                let kind = or_null(policy.policy_type.as_ref());
                let actions = list(&it.actions);
                let ips = or_null(it.source_ips.as_ref().map(list));
                line([
                    &acl.subject,
                    &kind,
                    &it.resource,
                    &actions,
                    &ips,
                    &or_null(it.decision.as_ref()),
                ])?;
            }
        }
    }
    Ok(())
}

pub(super) async fn get_acl(call: &mut Call<'_>) -> Result<(), Failure> {
    let subject = call.get("s").unwrap_or_default();
    let Some(addresses) = sources(call).await? else { return call.usage() };
    for address in addresses {
        let found = call.cluster.acl(&address, &subject).await?;
        print_acls(call, found.as_slice())?;
    }
    Ok(())
}

pub(super) async fn list_acls(call: &mut Call<'_>) -> Result<(), Failure> {
    let Some(addresses) = sources(call).await? else { return call.usage() };
    for address in addresses {
        let found = call.cluster.acls(&address, call.get("s"), call.get("r")).await?;
        if !found.is_empty() {
            print_acls(call, &found)?;
            break;
        }
    }
    Ok(())
}

pub(super) async fn copy_acls(call: &mut Call<'_>) -> Result<(), Failure> {
    let from = call.need("f");
    let to = call.need("t");
    let acls = match call.get("s").filter(|subjects| !subjects.is_empty()) {
        Some(subjects) => {
            let mut acls = Vec::new();
            for subject in subjects.split(',') {
                acls.extend(call.cluster.acl(&from, subject.trim()).await?);
            }
            acls
        }
        None => call.cluster.acls(&from, None, None).await?,
    };
    for acl in acls {
        let new = call.cluster.acl(&to, &acl.subject).await?.is_none();
        call.cluster.put_acl(&to, &acl, new).await?;
        writeln!(call.out, "copy acl of {} from {from} to {to} success.", acl.subject)?;
    }
    Ok(())
}
