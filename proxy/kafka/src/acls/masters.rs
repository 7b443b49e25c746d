//! Reads and changes the policies of users on the masters. Each broker group has a copy.

use std::collections::{BTreeMap, BTreeSet};

use admin::access::{Acl, PolicyEntry};
use admin::cluster::{Cluster, Master};
use admin::masters::MissingBroker;
use auth::{Amendment, Decision, Entry, PolicyType};
use kafka_core::error::Refusal;
use kafka_protocol::error::ResponseError;
use protocol::header::auth::UpdateAcl;
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;

use super::binding::USER_PREFIX;
use super::view::{Account, View};
use crate::server::Server;

/// The policies that the masters have answered with.
#[derive(Debug)]
pub(super) struct Policies {
    /// For each user, the masters that have it.
    pub(super) users: BTreeMap<String, Vec<Replica>>,
    masters: Vec<Master>,
    missing: Vec<MissingBroker>,
}

/// The policies of a user as one master has them.
#[derive(Debug)]
pub(super) struct Replica {
    pub(super) master: Master,
    pub(super) view: View,
}

impl Policies {
    /// Reads the users that these principals name; `None` stands for all users. It fails only if no
    /// master answers.
    pub(super) async fn read(
        server: &Server,
        principals: BTreeSet<Option<&str>>,
    ) -> Result<Self, Refusal> {
        // Brokers can filter by a part of one name.
        let only = principals.first().copied().flatten().filter(|_| principals.len() == 1);
        let part = only.and_then(|principal| principal.strip_prefix(USER_PREFIX));
        let part = part.filter(|name| name.len() <= auth::NAME_BYTES_MAX).map(str::to_owned);

        let read = move |cluster, master| accounts(cluster, master, part.clone());
        let answers = Box::pin(server.admin.ask_masters(read)).await?;
        if answers.found.is_empty() {
            return Err(unavailable(answers.missing.first()));
        }

        let masters = Vec::from_iter(answers.found.iter().map(|(master, _)| master.clone()));
        let mut users = BTreeMap::<String, Vec<Replica>>::new();
        for (master, accounts) in answers.found {
            for (user, account) in accounts {
                let principal = format!("{USER_PREFIX}{user}");
                if principals.contains(&None) || principals.contains(&Some(principal.as_str())) {
                    let view = View::new(&user, &account, &server.config.cluster);
                    users.entry(user).or_default().push(Replica { master: master.clone(), view });
                }
            }
        }
        Ok(Self { users, masters, missing: answers.missing })
    }

    /// Like [`Self::read`], but fails unless each broker group would get a change. A group that
    /// missed it would keep a permission, or lack a denial.
    pub(super) async fn read_for_change(
        server: &Server,
        principals: BTreeSet<Option<&str>>,
    ) -> Result<Self, Refusal> {
        Box::pin(server.admin.cluster().require_one_cluster(None)).await?;
        let policies = Self::read(server, principals).await?;
        if policies.missing.is_empty() || are_shared(server, &policies.masters).await {
            return Ok(policies);
        }
        Err(unavailable(policies.missing.first()))
    }
}

async fn are_shared(server: &Server, masters: &[Master]) -> bool {
    Box::pin(server.admin.cluster().shares_records(masters)).await
}

fn unavailable(missing: Option<&MissingBroker>) -> Refusal {
    let message = match missing {
        Some(MissingBroker { broker, error }) => format!(
            "the broker group {broker} is not available: {error}; nothing was changed, so repeat \
             the request when it is back"
        ),
        None => "no broker is registered".to_owned(),
    };
    Refusal::new(ResponseError::BrokerNotAvailable, message)
}

async fn accounts(
    cluster: Cluster,
    master: Master,
    part: Option<String>,
) -> Result<BTreeMap<String, Account>, admin::Error> {
    let mut accounts = BTreeMap::new();
    for user in cluster.users(&master.address, part.clone()).await? {
        accounts.insert(user.username, Account { entries: Vec::new(), roles: user.roles });
    }

    for Acl { subject, policies } in cluster.acls(&master.address, part, None).await? {
        let user = subject.strip_prefix(USER_PREFIX).unwrap_or(&subject);
        let Some(account) = accounts.get_mut(user) else { continue };
        for policy in policies {
            let is_default = policy.policy_type.as_deref() == Some("Default");
            let kind = if is_default { PolicyType::Default } else { PolicyType::Custom };
            account.entries.extend(policy.entries.into_iter().map(|found| (kind, entry(found))));
        }
    }
    Ok(accounts)
}

fn entry(PolicyEntry { resource, actions, source_ips, decision }: PolicyEntry) -> Entry {
    let allows = decision.is_some_and(|decision| decision.eq_ignore_ascii_case("allow"));
    let decision = if allows { Decision::Allow } else { Decision::Deny };
    Entry { resource, actions, source_ips: source_ips.unwrap_or_default(), decision }
}

/// Sends each master its change of a user's policy. A master applies the whole change or nothing.
///
/// They are asked in turn, so that the first one orders concurrent changes of the same entry.
pub(super) async fn amend(
    server: &Server,
    user: &str,
    changes: Vec<(Master, Amendment)>,
) -> Result<(), Refusal> {
    let mut changed = Vec::new();
    let mut outcome = Ok(());
    for (master, amendment) in changes {
        if amendment.is_empty() {
            continue;
        }
        match Box::pin(amend_one(server, user, master.clone(), amendment)).await {
            Ok(()) => changed.push(master),
            failure => outcome = outcome.and(failure),
        }
    }
    if outcome.is_err() && are_shared(server, &changed).await { Ok(()) } else { outcome }
}

async fn amend_one(
    server: &Server,
    user: &str,
    Master { name, address }: Master,
    amendment: Amendment,
) -> Result<(), Refusal> {
    let request = UpdateAcl { subject: Some(format!("{USER_PREFIX}{user}")) };
    let body = json::write(&amendment, Dialect::Fastjson);
    let Err(error) = server.admin.cluster().ask_with(&address, &request, body).await else {
        return Ok(());
    };

    let (code, message) = match &error {
        admin::Error::Refused { remark, .. }
            if error.is(ReplyCode::InvalidParameter) || error.is(ReplyCode::UserNotExist) =>
        {
            (ResponseError::InvalidRequest, format!("the broker group {name} refuses: {remark}"))
        }
        _ => (
            ResponseError::BrokerNotAvailable,
            format!("the broker group {name} may lack the change, so repeat the request: {error}"),
        ),
    };
    Err(Refusal::new(code, message))
}
