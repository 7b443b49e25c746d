//! ListGroups and DeleteGroups.

use std::collections::BTreeSet;
use std::time::Duration;

use admin::hazard::Severity;
use auth::Action;
use coordinator::{Call, Description, Reply, Request};
use kafka_core::context::Decode;
use kafka_core::error::{Refusal, text};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{DeleteGroupsResponse, ListGroupsResponse};
use kafka_wire::Reader;
use protocol::kafka::stored_group;
use protocol::reply::ReplyCode;

use super::client::{ask, call, permit, unavailable};
use crate::context::Context;

pub(crate) const READ: &[Action] = &[Action::Sub, Action::Get, Action::View];

/// How often, and after which pause, a removal is planned again while a broker still lists a member
/// that has left.
const REMOVAL_RETRIES_MAX: usize = 10;
const REMOVAL_PAUSE: Duration = Duration::from_millis(300);

/// The states and the types to list, in lower case. An empty set selects all.
pub(crate) struct Filters {
    states: BTreeSet<String>,
    types: BTreeSet<String>,
}

pub(crate) struct Names(pub(super) Vec<String>);

impl Decode for Filters {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let mut filter = |first_version| {
            let names =
                if version >= first_version { reader.array(Reader::string)? } else { Vec::new() };
            kafka_wire::Result::Ok(names.iter().map(|name| name.to_lowercase()).collect())
        };
        Ok(Self { states: filter(4)?, types: filter(5)? })
    }
}

impl Decode for Names {
    fn decode(reader: &mut Reader, _version: i16) -> kafka_wire::Result<Self> {
        // A repeated name must not multiply the size of the response.
        let mut names = reader.array(Reader::string)?;
        let mut seen = BTreeSet::new();
        names.retain(|name| seen.insert(name.clone()));
        Ok(Self(names))
    }
}

pub(crate) async fn list(
    context: &Context,
    Filters { states, types }: Filters,
) -> ListGroupsResponse {
    let mut response = ListGroupsResponse::default();
    let mut after = String::new();
    loop {
        let page = match call(context, &Call::List { after }).await {
            Ok(Ok(Reply::Listed(page))) => page,
            failed => return ListGroupsResponse::default().with_error_code(context.code(&failed)),
        };
        let Some(last) = page.last() else { return response };
        after = stored_group(&last.name);

        for group in page {
            let state = group.state_name();
            let Description { name, kind, protocol_type, .. } = group;
            // Clients ask every node, and join the answers.
            if context.coordinates(&name)
                && (states.is_empty() || states.contains(&state.to_lowercase()))
                && (types.is_empty() || types.contains(kind.name()))
                && permit(context, &name, READ).await.is_ok()
            {
                let listed = ListedGroup::default().with_group_id(text(name).into());
                let listed = listed.with_group_type(text(kind.name()));
                response.groups.push(
                    listed.with_protocol_type(text(protocol_type)).with_group_state(text(state)),
                );
            }
        }
    }
}

pub(crate) async fn description(
    context: &Context,
    group: &str,
    actions: &'static [Action],
) -> Result<Description, Refusal> {
    permit(context, group, actions).await?;
    match ask(context, group, Request::Describe).await? {
        Reply::Described(description) => Ok(description),
        _ => Err(unavailable("the coordinator has sent an unexpected reply")),
    }
}

pub(crate) async fn delete(context: &Context, Names(names): Names) -> DeleteGroupsResponse {
    let mut response = DeleteGroupsResponse::default();
    for name in names {
        let result = Box::pin(delete_one(context, &name)).await;
        context.audit("DeleteGroups", &format!("group={}", stored_group(&name)), &result);
        let row = DeletableGroupResult::default().with_group_id(text(name).into());
        response.results.push(row.with_error_code(context.code(&result)));
    }
    response
}

/// Deletes a group on the brokers. The coordinator then forgets it.
async fn delete_one(context: &Context, group: &str) -> Result<(), Refusal> {
    let admin = &context.server.admin;
    let stored = stored_group(group);
    let members = description(context, group, &[Action::Delete]).await?.members;
    let connected = admin.group_members(&stored).await.map_err(unavailable)?;
    // Brokers may still list a Kafka member that has just left.
    if !members.is_empty() || connected.iter().any(|client| client.language != "KAFKA") {
        return Err(Refusal::new(ResponseError::NonEmptyGroup, "the group has members"));
    }

    let plan = plan_removal(|| admin.plan_delete_group(&stored)).await.map_err(removal_refusal)?;
    if let Some(hazard) =
        plan.hazards.iter().find(|hazard| hazard.summary().severity != Severity::Warning)
    {
        return Err(unavailable(format_args!("the deletion would {}", hazard.summary().effect)));
    }
    plan.apply().await.into_result().map_err(unavailable)
}

/// Plans the removal of a group or of its offsets, after the coordinator has found it empty.
pub(crate) async fn plan_removal<T, F: Future<Output = Result<T, admin::Error>>>(
    plan: impl Fn() -> F,
) -> Result<T, admin::Error> {
    for _ in 0..REMOVAL_RETRIES_MAX {
        match Box::pin(plan()).await {
            Err(error) if error.is(ReplyCode::IllegalOperation) => {}
            outcome => return outcome,
        }
        tokio::time::sleep(REMOVAL_PAUSE).await;
    }
    Box::pin(plan()).await
}

pub(crate) fn removal_refusal(error: admin::Error) -> Refusal {
    if error.is(ReplyCode::IllegalOperation) {
        return Refusal::new(ResponseError::NonEmptyGroup, error);
    }
    unavailable(error)
}
