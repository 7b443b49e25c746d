//! Copies users with their secrets and permissions to every broker group of the target.
//!
//! The mirror notes each user in its state before it creates it, and changes or deletes only the users that it has noted.

mod accounts;

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use auth::Secret;
use backend::Failed;
use mirror::definition::Definition;
use mirror::pattern;
use mirror::report::ProblemKind;
use protocol::reply::ReplyCode;

use crate::context::Context;
use crate::site::Site;
use accounts::{Account, Accounts, Broker};

pub(crate) const TASK: &str = "users";
const KEY_PREFIX: &str = "user/";
const PERIOD: Duration = Duration::from_secs(5);
/// How long a promotion waits for the last changes of users.
const FINISH_TIME: Duration = Duration::from_secs(30);
const NAMES_SHOWN_MAX: usize = 8;

/// The users of all broker groups of a site.
#[derive(Debug)]
struct Listing {
    brokers: Vec<(String, Accounts)>,
    /// Whether every group has a master. Otherwise a user may exist although it is not listed.
    is_complete: bool,
}

#[derive(Debug, Default)]
struct Copier {
    /// The secrets that this task has written, by broker and user. The target does not show them.
    written: HashMap<(String, String), Secret>,
}

/// Follows the source until it is dropped.
pub(crate) async fn run(context: &Context) {
    let mut copier = Copier::default();
    while !context.definition().users.is_empty() {
        match copier.warning(context).await {
            Some(warning) => context.problems.set(TASK, ProblemKind::Warning, None, warning),
            None => context.problems.clear(TASK),
        }
        tokio::time::sleep(PERIOD).await;
    }
}

/// Copies the last changes during a promotion, and returns a warning if users are missing.
pub(crate) async fn finish(context: &Context, is_failover: bool) -> Option<String> {
    if is_failover || context.definition().users.is_empty() {
        return None;
    }
    let mut copier = Copier::default();
    let outcome = tokio::time::timeout(FINISH_TIME, copier.warning(context)).await;
    outcome.unwrap_or_else(|_| Some("the last changes of users may not be copied".to_owned()))
}

/// The users that the mirror has created at the target.
pub(crate) async fn created(context: &Context) -> worker::Result<BTreeSet<String>> {
    let rows = context.home.scan(KEY_PREFIX).await?;
    Ok(rows.iter().map(|(key, _)| key[KEY_PREFIX.len()..].to_owned()).collect())
}

/// Tests that the mirror can read the users and their secrets. It changes nothing.
pub(crate) async fn test(
    source: &Site,
    target: &Site,
    definition: &Definition,
    created: &BTreeSet<String>,
) -> worker::Result<String> {
    let (wanted, mut warnings) = selected(definition, source, target, &list(source).await?)?;
    let present = list(target).await?;
    let hidden: Vec<_> = wanted.iter().filter(|it| it.1.secret.is_none()).map(|it| it.0).collect();
    if !hidden.is_empty() {
        return Err(without_secrets(source, &hidden).into());
    }
    let existing: Vec<_> =
        wanted.keys().filter(|name| present.has(name) && !created.contains(*name)).collect();
    if !existing.is_empty() {
        warnings.push(format!(
            "the target has {}, and the mirror changes only the users that it has created",
            named(&existing)
        ));
    }
    warnings.insert(0, format!("the mirror may read the matching users ({})", wanted.len()));
    Ok(warnings.join("; "))
}

impl Listing {
    fn has(&self, user: &str) -> bool {
        self.brokers.iter().any(|(_, accounts)| accounts.contains_key(user))
    }
}

impl Copier {
    /// Makes one round, and describes what it has left out.
    async fn warning(&mut self, context: &Context) -> Option<String> {
        match Box::pin(self.round(context)).await {
            Ok(warnings) => (!warnings.is_empty()).then(|| warnings.join("; ")),
            Err(reason) => Some(format!("users are not copied: {reason}")),
        }
    }

    async fn round(&mut self, context: &Context) -> worker::Result<Vec<String>> {
        let definition = context.definition();
        let source = &*context.source;
        let target = &*context.target;
        let at_source = list(source).await?;
        let at_target = list(target).await?;
        let (wanted, mut warnings) = selected(definition, source, target, &at_source)?;
        let noted = created(context).await?;
        let created: BTreeSet<&str> = noted.iter().map(String::as_str).collect();
        let mut foreign = Vec::new();
        let mut hidden = Vec::new();
        let mut failure = None;
        for (name, account) in &wanted {
            let is_created = created.contains(name.as_str());
            if !is_created && at_target.has(name) {
                foreign.push(name);
            } else if account.secret.is_none() && !is_created {
                hidden.push(name);
            } else if !is_created && !at_target.is_complete {
                failure = Some(
                    "new users wait until all broker groups of the target have a master".into(),
                );
            } else {
                if !is_created {
                    context.home.put(&format!("{KEY_PREFIX}{name}"), b"{}").await?;
                }
                hidden.extend(account.secret.is_none().then_some(name));
                let copied = self.copy(target, &at_target, name, account).await;
                failure =
                    failure.or_else(|| copied.err().map(|it| refusal(target, "write", name, &it)));
            }
        }
        let own = own_users(source, target)?;
        let is_deleted = |name: &&str| {
            at_source.is_complete && !at_source.has(name) && definition.has_user(name)
        };
        for name in
            created.into_iter().filter(is_deleted).filter(|it| !own.iter().any(|own| own == it))
        {
            match self.delete(target, &at_target, name).await {
                Ok(()) if at_target.is_complete => {
                    context.home.put(&format!("{KEY_PREFIX}{name}"), b"").await?;
                }
                Ok(()) => {}
                Err(failed) => {
                    failure = failure.or_else(|| Some(refusal(target, "delete", name, &failed)))
                }
            }
        }
        if !foreign.is_empty() {
            warnings.push(format!(
                "the target has {} on its own, and the mirror does not replace them; delete them there, or narrow `users`",
                named(&foreign)
            ));
        }
        warnings.extend((!hidden.is_empty()).then(|| without_secrets(source, &hidden)));
        warnings.extend(failure);
        Ok(warnings)
    }

    async fn copy(
        &mut self,
        site: &Site,
        at_target: &Listing,
        name: &str,
        new: &Account,
    ) -> Result<(), Failed> {
        for (broker, accounts) in &at_target.brokers {
            let key = (broker.clone(), name.to_owned());
            let old = accounts.get(name);
            let broker = Broker { site, name: broker };
            if old.is_none() && new.secret.is_none() {
                continue;
            }
            let has_secret = new.secret.is_none() || self.written.get(&key) == new.secret.as_ref();
            let differs = |old: &Account| {
                (old.kind, old.status) != (new.kind, new.status)
                    || old.is_rotating && !new.is_rotating
            };
            if !has_secret || old.is_none_or(differs) {
                broker.put_user(name, new, old.is_none()).await?;
                self.written.extend(new.secret.clone().map(|secret| (key, secret)));
            }
            broker
                .put_acl(name, &new.acl, &old.map(|it| it.acl.clone()).unwrap_or_default())
                .await?;
        }
        Ok(())
    }

    async fn delete(&mut self, site: &Site, at_target: &Listing, name: &str) -> Result<(), Failed> {
        for (broker, _) in at_target.brokers.iter().filter(|it| it.1.contains_key(name)) {
            Broker { site, name: broker }.delete(name).await?;
            self.written.remove(&(broker.clone(), name.to_owned()));
        }
        Ok(())
    }
}

async fn list(site: &Site) -> worker::Result<Listing> {
    let cannot = |failed: Failed| {
        let advice = match failed.has_code(ReplyCode::NoPermission) {
            true => "; the mirror's user there needs List and Get for `Cluster:NAME`",
            false => "",
        };
        format!("cannot list the users of the site `{}` ({failed}){advice}", site.name())
    };
    let masters = site.backend()?.brokers().await.map_err(cannot)?;
    let groups = site.broker_groups().await.map_err(cannot)?;
    if masters.is_empty() {
        return Err(format!("the site `{}` lists no master", site.name()).into());
    }
    let mut is_complete = groups.keys().all(|group| masters.contains(group));
    let mut brokers = Vec::new();
    for name in masters {
        let accounts = Broker { site, name: &name }.accounts().await;
        match accounts {
            // The backend remembers a stopped group for some time after the nameservers have dropped it.
            Err(Failed::Call(_)) if !groups.is_empty() && !groups.contains_key(&name) => {
                is_complete = false;
            }
            accounts => brokers.push((name, accounts.map_err(cannot)?)),
        }
    }
    Ok(Listing { brokers, is_complete })
}

/// The users to copy, and warnings about `users`. If broker groups differ, the first one decides.
fn selected(
    definition: &Definition,
    source: &Site,
    target: &Site,
    listing: &Listing,
) -> worker::Result<(Accounts, Vec<String>)> {
    let mut wanted = Accounts::new();
    for (name, account) in listing.brokers.iter().flat_map(|(_, accounts)| accounts) {
        if definition.has_user(name) {
            wanted.entry(name.clone()).or_insert_with(|| account.clone());
        }
    }
    let found = wanted.keys().map(String::as_str).collect();
    let unmatched = pattern::unmatched(pattern::Kind::User, definition.users.iter(), &[], &found);
    for own in own_users(source, target)? {
        wanted.remove(&own);
    }
    Ok((wanted, Vec::from_iter(unmatched)))
}

/// The users as which the mirror signs in. It never changes them.
fn own_users(source: &Site, target: &Site) -> worker::Result<Vec<String>> {
    Ok([source.signer()?, target.signer()?].into_iter().flatten().map(|it| it.access_key).collect())
}

fn without_secrets(source: &Site, names: &[&String]) -> String {
    format!(
        "the site `{}` does not show the secrets of {}, so they are not copied; `from.connection` must have its \
         cluster credentials (innerClientAuthenticationCredentials), or a super user if it runs RocketMQ",
        source.name(),
        named(names)
    )
}

fn refusal(target: &Site, verb: &str, user: &str, failed: &Failed) -> String {
    let advice = match failed.has_code(ReplyCode::NoPermission) {
        true => {
            "; the mirror's user there needs Update for `Cluster:NAME`, and the type Super to copy super users"
        }
        false => "",
    };
    format!("cannot {verb} the user `{user}` at the site `{}` ({failed}){advice}", target.name())
}

fn named(names: &[&String]) -> String {
    let shown: Vec<_> = names.iter().take(NAMES_SHOWN_MAX).map(|it| format!("`{it}`")).collect();
    match names.len() - shown.len() {
        0 => format!("the users {}", shown.join(", ")),
        more => format!("the users {} and {more} more", shown.join(", ")),
    }
}
