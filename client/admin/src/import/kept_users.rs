//! The users that a pruning import keeps, so that the cluster still has an administrator.

use std::collections::{BTreeMap, BTreeSet};

use auth::FIRST_USER;
use auth::role::ADMIN;
use auth::temporary::PERSON_PREFIX;

use crate::cluster::{Cluster, Master};
use crate::error::Error;
use crate::setup::Setup;

/// The users among the `deleted` ones that stay, each with the reason.
pub(super) async fn find(
    cluster: &Cluster,
    masters: &[Master],
    (desired, current): (&Setup, &Setup),
    deleted: &BTreeSet<&str>,
) -> Result<BTreeMap<String, &'static str>, Error> {
    let mut kept = BTreeMap::new();
    if deleted.is_empty() {
        return Ok(kept);
    }
    let mut first = BTreeSet::from([FIRST_USER.to_owned()]);
    for master in masters {
        let users = cluster.users(&master.address, None).await?;
        first.extend(users.into_iter().filter(|user| user.is_first).map(|user| user.username));
    }
    first.retain(|name| deleted.contains(name.as_str()));
    kept.extend(first.into_iter().map(|name| (name, "it is the first user")));

    let role = desired.roles.get(ADMIN).or_else(|| current.roles.get(ADMIN));
    let is_administrator = |name: &str| {
        let account = desired.users.get(name).or_else(|| current.users.get(name));
        let has_role = role.is_some_and(|role| role.users.contains(name));
        account.is_some_and(|account| account.enabled && (account.admin || has_role))
    };
    let has_persons = role.is_some_and(|role| {
        !role.groups.is_empty() || role.users.iter().any(|name| name.starts_with(PERSON_PREFIX))
    });
    let stays = |name: &str| !deleted.contains(name) || kept.contains_key(name);
    let mut names = desired.users.keys().chain(current.users.keys());
    if !has_persons && !names.any(|name| stays(name) && is_administrator(name)) {
        let last = deleted.iter().copied().filter(|name| is_administrator(name));
        kept.extend(last.map(|name| (name.to_owned(), "no other administrator would remain")));
    }
    Ok(kept)
}
