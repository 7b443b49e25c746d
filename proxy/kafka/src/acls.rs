//! DescribeAcls, CreateAcls and DeleteAcls.
//!
//! **States.** An ACL is one action, such as `KafkaRead`, of an entry in its user's policy. Nothing
//! else is stored, so a listing shows what other tools have changed, and an ACL ends with its user.
//!
//! **Invariant.** A change begins only if each broker group has a master, and each master adds or
//! removes single actions in one step. Concurrent requests therefore keep each other's changes.
//!
//! **After a crash,** some masters may lack the change, and the client has no success. Until it
//! repeats the request, a listing has the permissions of any master and the denials of all masters,
//! so that it never shows less access than there is.

mod binding;
mod entry;
mod masters;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use auth::{Action, Amendment, Asks, Entry, Kind, Operation, PolicyType};
use kafka_core::context::Decode;
use kafka_core::error::{Refusal, message, text};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{CreateAclsResponse, DeleteAclsResponse, DescribeAclsResponse};
use kafka_wire::Reader;

use crate::context::{ALTER, Context};
use crate::scram_users;
use binding::{ALLOW, Binding, Filter, invalid};
use masters::{Policies, Replica};
use view::{Origin, Rule};

/// Limit (Kafka): ACLs in one CreateAcls request. The error is `INVALID_REQUEST`.
const CREATIONS_MAX: usize = 10_000;
/// Limit (Kafka): Filters in one DeleteAcls request. The error is `INVALID_REQUEST`.
const FILTERS_MAX: usize = 1000;
/// Limit (Kafka): ACLs that the filters of one DeleteAcls request match. The error is
/// `INVALID_REQUEST`.
const MATCHES_MAX: usize = 100_000;

/// The HTTP API shows policies with the same permission.
const READ: &[Action] = &[Action::Get, Action::Kafka(Operation::Describe)];
/// `Update` is listed as `Alter`, which implies `Describe`.
const READ_OR_UPDATE: &[Action] =
    &[Action::Get, Action::Update, Action::Kafka(Operation::Describe)];

type Outcome = Result<(), Refusal>;

pub(crate) struct Creations(Vec<Binding>);
pub(crate) struct Deletions(Vec<Filter>);

impl Decode for Creations {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        reader.structs(|creation| Binding::decode(creation, version)).map(Self)
    }
}

impl Decode for Deletions {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        reader.structs(|filter| Filter::decode(filter, version)).map(Self)
    }
}

async fn permit(context: &Context, any: &[Action]) -> Outcome {
    if context.server.backend.asks() != Asks::Whether {
        let message = "access control is off; start the cluster with auth.enabled=true";
        return Err(Refusal::new(ResponseError::SecurityDisabled, message));
    }
    // Permissive mode serves other requests without a user.
    if context.caller.is_none() {
        let message = "the requests for ACLs need a user; sign in with SASL";
        return Err(Refusal::new(ResponseError::ClusterAuthorizationFailed, message));
    }
    context.authorize(Kind::Cluster, &context.server.config.cluster, any).await
}

/// Checks the caller and the size of a change, and audits a refusal of the whole request.
async fn permit_change(context: &Context, request: &str, count: usize, max: usize) -> Outcome {
    let mut permitted = permit(context, ALTER).await;
    if permitted.is_ok() && count > max {
        permitted = Err(invalid(format!("{request} has {count} items; the limit is {max}")));
    }
    if permitted.as_ref().is_err_and(|refusal| refusal.code != ResponseError::SecurityDisabled) {
        context.audit(request, &format!("count={count}"), &permitted);
    }
    permitted
}

pub(crate) async fn describe(context: &Context, filter: Filter) -> DescribeAclsResponse {
    let found = Box::pin(list(context, &filter)).await;
    let response = DescribeAclsResponse::default()
        .with_error_code(context.code(&found))
        .with_error_message(message(&found));

    let bindings = Vec::from_iter(found.unwrap_or_default());
    let mut resources = Vec::new();
    for same in bindings.chunk_by(|one, other| one.resource == other.resource) {
        let acls = same.iter().map(|binding| {
            AclDescription::default()
                .with_principal(text(filter.principal_of(binding)))
                .with_host(text(&binding.host))
                .with_operation(binding.operation)
                .with_permission_type(binding.permission)
        });
        let resource = DescribeAclsResource::default()
            .with_resource_type(same[0].resource.kind)
            .with_resource_name(text(&same[0].resource.name))
            .with_pattern_type(same[0].resource.pattern);
        resources.push(resource.with_acls(acls.collect()));
    }
    response.with_resources(resources)
}

async fn list(context: &Context, filter: &Filter) -> Result<BTreeSet<Binding>, Refusal> {
    // In a single check, a denial of `Update` would also refuse a reader.
    if permit(context, READ).await.is_err() {
        permit(context, READ_OR_UPDATE).await?;
    }
    filter.check()?;
    let principals = BTreeSet::from([filter.principal.as_deref()]);
    let policies = Policies::read(&context.server, principals).await?;

    let sight = context.sight(&context.server.config.cluster).await?;

    let mut found = BTreeSet::new();
    for (_, replicas) in policies.users.iter().filter(|(user, _)| sight.user(user)) {
        let mut counts = BTreeMap::<&Binding, usize>::new();
        for Replica { view, .. } in replicas {
            let listed = view.rules().iter().filter(|rule| rule.is_listed);
            let matching = listed.map(|rule| &rule.binding).filter(|found| filter.matches(found));
            for binding in BTreeSet::from_iter(matching) {
                *counts.entry(binding).or_default() += 1;
            }
        }
        counts.retain(|binding, count| binding.permission == ALLOW || *count == replicas.len());
        found.extend(counts.into_keys().cloned());
    }
    Ok(found)
}

pub(crate) async fn create(
    context: &Context,
    Creations(bindings): Creations,
) -> CreateAclsResponse {
    let outcomes = match permit_change(context, "CreateAcls", bindings.len(), CREATIONS_MAX).await {
        Ok(()) => Box::pin(add(context, bindings)).await,
        Err(refusal) => vec![Err(refusal); bindings.len()],
    };

    let results = outcomes.iter().map(|outcome| {
        let result = AclCreationResult::default().with_error_code(context.code(outcome));
        result.with_error_message(message(outcome))
    });
    CreateAclsResponse::default().with_results(results.collect())
}

async fn add(context: &Context, mut bindings: Vec<Binding>) -> Vec<Outcome> {
    // These principals need no password, so Kafka's tools do not create their users.
    let mut implied = BTreeSet::new();
    for binding in &mut bindings {
        let renamed = binding::of_certificate(&binding.principal);
        let is_renamed = renamed.map(|principal| binding.principal = principal).is_some();
        let user = entry::of(binding).and_then(|_| entry::user(binding)).ok();
        implied
            .extend(user.filter(|user| is_renamed || *user == auth::ALL_USERS).map(str::to_owned));
    }
    let bindings = &bindings;

    let principals = BTreeSet::from_iter(bindings.iter().map(|it| Some(it.principal.as_str())));
    let mut policies = Policies::read_for_change(&context.server, principals.clone()).await;
    implied.retain(|user| policies.as_ref().is_ok_and(|known| !known.users.contains_key(user)));
    let mut failures = BTreeMap::new();
    for user in &implied {
        // After a concurrent creation, the next read finds the user.
        if let Err(refusal) = Box::pin(scram_users::create_without_password(context, user)).await {
            failures.insert(user.as_str(), invalid(refusal.message));
        }
    }
    if !implied.is_empty() {
        policies = Policies::read_for_change(&context.server, principals).await;
    }

    let mut outcomes = vec![Ok(()); bindings.len()];
    let mut by_user = BTreeMap::<&str, Addition<'_>>::new();
    for (index, binding) in bindings.iter().enumerate() {
        match accept(binding, &policies, &failures) {
            Ok(Accepted { user, replicas, entry }) => {
                let empty = Addition { replicas, indexes: Vec::new(), entries: Vec::new() };
                let addition = by_user.entry(user).or_insert(empty);
                addition.indexes.push(index);
                addition.entries.push(entry);
            }
            Err(refusal) => outcomes[index] = Err(refusal),
        }
    }

    for (user, Addition { replicas, indexes, entries }) in by_user {
        let amendment = Amendment { added: entries, removed: Vec::new() };
        let changes = replicas.iter().map(|replica| (replica.master.clone(), amendment.clone()));
        let changes = Vec::from_iter(changes);
        let outcome = masters::amend(&context.server, user, changes).await;
        for index in indexes {
            outcomes[index].clone_from(&outcome);
        }
    }

    for (binding, outcome) in bindings.iter().zip(&outcomes) {
        context.audit("CreateAcls", &binding.to_string(), outcome);
    }
    outcomes
}

struct Accepted<'a> {
    user: &'a str,
    replicas: &'a [Replica],
    entry: Entry,
}

/// The new entries of one user, with the positions of their ACLs in the request.
struct Addition<'a> {
    replicas: &'a [Replica],
    indexes: Vec<usize>,
    entries: Vec<Entry>,
}

fn accept<'a>(
    binding: &'a Binding,
    policies: &'a Result<Policies, Refusal>,
    failed_creations: &BTreeMap<&str, Refusal>,
) -> Result<Accepted<'a>, Refusal> {
    let user = entry::user(binding)?;
    let entry = entry::of(binding)?;
    let replicas = policies.as_ref().map_err(Refusal::clone)?.users.get(user).ok_or_else(|| {
        failed_creations.get(user).cloned().unwrap_or_else(|| invalid(format!(
            "the user `{user}` does not exist, and an ACL is stored with its user; create it first \
             with `ferromq user create`, or give it a SCRAM credential"
        )))
    })?;

    if let Some(denial) = replicas.iter().find_map(|replica| replica.view.cancelling(binding)) {
        return Err(invalid(format!(
            "the ACL would have no effect, because {} denies `{}`, which Kafka's tools cannot \
             show; {}",
            owner(denial),
            denial.entry.resource,
            remedy(denial)
        )));
    }
    Ok(Accepted { user, replicas, entry })
}

pub(crate) async fn delete(context: &Context, Deletions(filters): Deletions) -> DeleteAclsResponse {
    let deleted = match permit_change(context, "DeleteAcls", filters.len(), FILTERS_MAX).await {
        Ok(()) => Box::pin(remove(context, &filters)).await,
        Err(refusal) => Err(refusal),
    };

    let mut response = DeleteAclsResponse::default();
    for filter in &filters {
        let outcomes = deleted.as_ref().map_err(Refusal::clone);
        let outcomes = outcomes.and_then(|outcomes| filter.check().map(|()| outcomes));
        let mut result = DeleteAclsFilterResult::default()
            .with_error_code(context.code(&outcomes))
            .with_error_message(message(&outcomes));

        for (binding, outcome) in outcomes.into_iter().flatten() {
            if filter.matches(binding) {
                result.matching_acls.push(matching_acl(context, filter, binding, outcome));
            }
        }
        // sarama's users see only the error of the filter, so a failed change must be there too.
        let failed = result.matching_acls.iter().find(|acl| acl.error_code != 0).cloned();
        if let Some(failed) = failed {
            result.error_code = failed.error_code;
            result.error_message = failed.error_message;
        }
        response.filter_results.push(result);
    }
    response
}

fn matching_acl(
    context: &Context,
    filter: &Filter,
    binding: &Binding,
    outcome: &Outcome,
) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_code(context.code(outcome))
        .with_error_message(message(outcome))
        .with_resource_type(binding.resource.kind)
        .with_resource_name(text(&binding.resource.name))
        .with_pattern_type(binding.resource.pattern)
        .with_principal(text(filter.principal_of(binding)))
        .with_host(text(&binding.host))
        .with_operation(binding.operation)
        .with_permission_type(binding.permission)
}

/// Removes the ACLs that the filters match, and returns the outcome for each.
async fn remove(
    context: &Context,
    filters: &[Filter],
) -> Result<BTreeMap<Binding, Outcome>, Refusal> {
    let principals = filters.iter().map(|filter| filter.principal.as_deref()).collect();
    let policies = Policies::read_for_change(&context.server, principals).await?;
    let matched = matched(&policies, filters)?;

    let mut outcomes = BTreeMap::new();
    for (user, replicas) in &policies.users {
        let mut own = BTreeMap::<Binding, Outcome>::new();
        let mut changes = Vec::new();
        for Replica { master, view } in replicas {
            let mut amendment = Amendment::default();
            for rule in view.rules() {
                if !is_deletable(rule) || !matched.contains(&rule.binding) {
                    continue;
                }
                let outcome = own.entry(rule.binding.clone()).or_insert(Ok(()));
                match check_removal(rule, &matched) {
                    Ok(()) => amendment.removed.push(rule.entry.clone()),
                    refused => *outcome = refused,
                }
            }
            changes.push((master.clone(), amendment));
        }

        let amended = masters::amend(&context.server, user, changes).await;
        for (binding, outcome) in own {
            let outcome = outcome.and_then(|()| amended.clone());
            context.audit("DeleteAcls", &binding.to_string(), &outcome);
            outcomes.insert(binding, outcome);
        }
    }
    Ok(outcomes)
}

fn matched<'p>(
    policies: &'p Policies,
    filters: &[Filter],
) -> Result<BTreeSet<&'p Binding>, Refusal> {
    let replicas = policies.users.values().flatten();
    let rules = replicas.flat_map(|replica| replica.view.rules()).filter(|rule| is_deletable(rule));
    let mut bindings = BTreeSet::from_iter(rules.map(|rule| &rule.binding));

    let mut count = 0;
    bindings.retain(|binding| {
        let matching = filters.iter().filter(|filter| filter.matches(binding)).count();
        count += matching;
        matching > 0
    });
    if count > MATCHES_MAX {
        return Err(invalid(format!(
            "the filters match more than {MATCHES_MAX} ACLs; delete them in several requests"
        )));
    }
    Ok(bindings)
}

/// A permission that no listing has could take effect later, so it goes too. Such a denial stays.
fn is_deletable(rule: &Rule) -> bool {
    rule.is_listed || rule.binding.permission == ALLOW
}

/// Fails unless the request deletes all that the rule's action stands for.
fn check_removal(rule: &Rule, matched: &BTreeSet<&Binding>) -> Outcome {
    let Rule { binding, entry, operations, origin, .. } = rule;
    let is_whole = operations.iter().all(|operation| {
        matched.contains(&Binding { operation: *operation as i8, ..binding.clone() })
    });
    let has_one_kind = entry.target().is_some_and(|(kind, _)| kind.is_some());

    let is_own = *origin == Origin::Own(PolicyType::Custom);
    if is_own && is_whole && has_one_kind && entry.source_ips.len() <= 1 {
        return Ok(());
    }
    Err(invalid(format!(
        "the ACL stays, because it is a part of the action {} on `{}` in {}; {}",
        entry.actions.join(","),
        entry.resource,
        owner(rule),
        remedy(rule)
    )))
}

fn owner(rule: &Rule) -> String {
    match &rule.origin {
        Origin::Own(_) => format!("the policy of {}", rule.binding.principal),
        Origin::Role(role) => format!("the role `{role}`"),
    }
}

fn remedy(rule: &Rule) -> &'static str {
    match rule.origin {
        Origin::Own(_) => "change that entry with `ferromq user`",
        Origin::Role(_) => "change the role or its members with `ferromq user role`",
    }
}
