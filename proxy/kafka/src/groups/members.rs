//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup.

use auth::Action;
use coordinator::{Blob, Join, MemberDescription, Profile, Reply, Request, Sender};
use kafka_core::context::Decode;
use kafka_core::error::{Refusal, text};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{
    HeartbeatResponse, JoinGroupResponse, LeaveGroupResponse, SyncGroupResponse,
};
use kafka_wire::Reader;
use tracing::warn;

use super::client::{ask, permit, refusal, unavailable};
use super::{subscriptions, withholding};
use crate::context::Context;

/// A member id begins with at most this much of the instance id or the client id.
const PREFIX_CHARS_MAX: usize = 200;

pub(crate) struct JoinGroup {
    group: String,
    join: Join,
}

pub(crate) struct SyncGroup {
    group: String,
    sender: Sender,
    /// By member id. Only the leader sends any.
    assignments: Vec<(String, Blob)>,
}

pub(crate) struct Heartbeat {
    group: String,
    sender: Sender,
}

pub(crate) struct LeaveGroup {
    group: String,
    members: Vec<Sender>,
}

impl Decode for JoinGroup {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let group = reader.string()?;
        let session_ms = reader.i32()?;
        let rebalance_ms = if version >= 1 { reader.i32()? } else { -1 };
        let rebalance_ms = if rebalance_ms > 0 { rebalance_ms } else { session_ms };
        let Sender { member, instance, .. } = identity(reader, version >= 5)?;
        let protocol_type = reader.string()?;
        let protocols = reader.structs(named_blob)?;

        let profile =
            Profile { instance, session_ms, rebalance_ms, protocols, ..Profile::default() };
        let confirms_id = version >= 4;
        let join = Join { member, confirms_id, protocol_type, profile, ..Join::default() };
        Ok(Self { group, join })
    }
}

impl Decode for SyncGroup {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let Heartbeat { group, sender } = Heartbeat::decode(reader, version)?;
        if version >= 5 {
            let _protocol_type_and_name = (reader.nullable_string()?, reader.nullable_string()?);
        }
        Ok(Self { group, sender, assignments: reader.structs(named_blob)? })
    }
}

impl Decode for Heartbeat {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        Ok(Self { group: reader.string()?, sender: sender(reader, version >= 3)? })
    }
}

impl Decode for LeaveGroup {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let group = reader.string()?;
        let members = match version {
            ..3 => vec![identity(reader, false)?],
            _ => reader.structs(|fields| {
                let member = identity(fields, true)?;
                if version >= 5 {
                    let _reason = fields.nullable_string()?;
                }
                Ok(member)
            })?,
        };
        Ok(Self { group, members })
    }
}

pub(crate) fn sender(reader: &mut Reader, has_instance: bool) -> kafka_wire::Result<Sender> {
    let generation = reader.i32()?;
    Ok(Sender { generation, ..identity(reader, has_instance)? })
}

fn identity(reader: &mut Reader, has_instance: bool) -> kafka_wire::Result<Sender> {
    let member = reader.string()?;
    let instance = if has_instance { reader.nullable_string()? } else { None };
    Ok(Sender { member, instance: instance.filter(|id| !id.is_empty()), generation: -1 })
}

fn named_blob(reader: &mut Reader) -> kafka_wire::Result<(String, Blob)> {
    Ok((reader.string()?, Blob(reader.blob()?.to_vec())))
}

/// A group in the consumer protocol can first ask for the topics of the member.
async fn as_member(context: &Context, group: &str, request: Request) -> Result<Reply, Refusal> {
    permit(context, group, &[Action::Sub]).await?;
    let repeated = matches!(request, Request::Join(_) | Request::Heartbeat(_));
    let repeated = repeated.then(|| request.clone());
    let lookup = match ask(context, group, request).await? {
        Reply::Lookup(lookup) => lookup,
        reply => return Ok(reply),
    };

    let found = Box::pin(subscriptions::look_up(context, lookup)).await?;
    let request = match repeated {
        Some(Request::Join(join)) => Request::Join(Join { found: Some(found), ..join }),
        Some(Request::Heartbeat(sender)) => Request::HeartbeatWith(sender, found),
        _ => return Err(unavailable("the coordinator has sent an unexpected reply")),
    };
    Box::pin(ask(context, group, request)).await
}

pub(crate) async fn join(
    context: &Context,
    JoinGroup { group, mut join }: JoinGroup,
) -> JoinGroupResponse {
    let prefix = join.profile.instance.as_ref().unwrap_or(&context.client_id);
    join.new_id = format!("{prefix:.PREFIX_CHARS_MAX$}-{:032x}", rand::random::<u128>());
    join.profile.client = context.client_id.clone();
    join.profile.host = context.remote.ip().to_string();
    let old_id = join.member.clone();
    let new_id = join.new_id.clone();

    let mut reply = as_member(context, &group, Request::Join(join)).await;
    // The group has another type. The response has no message that could say so.
    if let Err(refusal) = &mut reply
        && refusal.code == ResponseError::GroupIdNotFound
    {
        warn!(group, reason = refusal.message, "refusing a consumer of Kafka's classic protocol");
        refusal.code = ResponseError::InconsistentGroupProtocol;
    }

    let response = JoinGroupResponse::default().with_error_code(context.code(&reply));
    let Ok(Reply::Joined { member, group }) = reply else {
        let is_offer = response.error_code == ResponseError::MemberIdRequired.code();
        return response.with_member_id(text(if is_offer { new_id } else { old_id }));
    };

    let listed = |member: MemberDescription| {
        JoinGroupResponseMember::default()
            .with_member_id(text(member.id))
            .with_group_instance_id(member.instance.map(text))
            .with_metadata(member.metadata.0.into())
    };
    response
        .with_generation_id(group.generation)
        .with_protocol_type(Some(text(group.protocol_type)))
        .with_protocol_name(Some(text(group.protocol)))
        .with_leader(text(group.leader))
        .with_member_id(text(member))
        .with_members(group.members.into_iter().map(listed).collect())
}

pub(crate) async fn sync(
    context: &Context,
    SyncGroup { group, sender, assignments }: SyncGroup,
) -> SyncGroupResponse {
    let request = Request::Sync { sender: sender.clone(), assignments };
    let reply = as_member(context, &group, request).await;
    let response = SyncGroupResponse::default().with_error_code(context.code(&reply));
    let Ok(Reply::Synced { assignment, group }) = reply else { return response };

    let assignment = Box::pin(withholding::reduce(context, &group, sender, assignment.0)).await;
    response
        .with_protocol_type(Some(text(group.protocol_type)))
        .with_protocol_name(Some(text(group.protocol)))
        .with_assignment(assignment.into())
}

pub(crate) async fn heartbeat(
    context: &Context,
    Heartbeat { group, sender }: Heartbeat,
) -> HeartbeatResponse {
    let reply = as_member(context, &group, Request::Heartbeat(sender.clone())).await;
    if reply.as_ref().is_err_and(|refusal| refusal.code == ResponseError::RebalanceInProgress)
        && Box::pin(withholding::continues(context, &group, sender)).await
    {
        return HeartbeatResponse::default();
    }
    HeartbeatResponse::default().with_error_code(context.code(&reply))
}

pub(crate) async fn leave(
    context: &Context,
    LeaveGroup { group, members }: LeaveGroup,
) -> LeaveGroupResponse {
    let reply = as_member(context, &group, Request::Leave(members.clone())).await;
    let response = LeaveGroupResponse::default().with_error_code(context.code(&reply));
    let Ok(Reply::Left(results)) = reply else { return response };

    let mut codes = results.into_iter().map(|result| context.code(&result.map_err(refusal)));
    if context.version < 3 {
        return response.with_error_code(codes.next().unwrap_or(0));
    }
    let member = |(sender, code): (Sender, i16)| {
        MemberResponse::default()
            .with_member_id(text(sender.member))
            .with_group_instance_id(sender.instance.map(text))
            .with_error_code(code)
    };
    response.with_members(members.into_iter().zip(codes).map(member).collect())
}
