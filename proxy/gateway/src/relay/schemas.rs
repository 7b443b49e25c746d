//! Checks the messages in a remoting request against the enforced schemas of their topics.

use std::collections::BTreeSet;
use std::net::IpAddr;

use protocol::frame::Command;
use protocol::header::send::Send;
use protocol::message::batch_entries;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode as Code;
use protocol::{append, mirrors};

use crate::gateway::Gateway;
use crate::grpc::access::admit_remoting;
use crate::schemas::{Rejection, SchemaCheck};

/// Whether a request stores new messages. Retries and the copies of mirrors have other codes.
pub(super) fn has_messages(code: Code) -> bool {
    matches!(
        code,
        Code::SendMessage
            | Code::SendMessageV2
            | Code::SendBatchMessage
            | Code::SendReplyMessage
            | Code::SendReplyMessageV2
            | Code::AppendGroup
    )
}

/// Returns the response if a message of a group append is refused. The client's permission is checked first, because a
/// refusal reveals a part of the schema.
pub(super) async fn check(
    gateway: &Gateway,
    mut check: Box<dyn SchemaCheck + '_>,
    request: &Command<'_>,
    source: IpAddr,
) -> Result<Option<Command<'static>>, Refusal> {
    if request.code == Code::AppendGroup.to_wire() {
        // The broker refuses a malformed group.
        let entries = append::decode(&request.body).unwrap_or_default();
        let mut enforced = Vec::new();
        let topics = BTreeSet::from_iter(entries.iter().map(|it| it.topic));
        for topic in topics {
            enforced.extend(check.applies_to(topic).await.map_err(refusal)?.then_some(topic));
        }
        if enforced.is_empty() {
            return Ok(None);
        }
        Box::pin(admit_remoting(gateway, request, source, &enforced)).await?;
        for (index, it) in entries.iter().enumerate() {
            if let Err(rejection) =
                check.message(it.topic, it.sys_flag, it.properties, it.body).await
            {
                return Ok(Some(append::refusal(index, refusal(rejection))));
            }
        }
        return Ok(None);
    }
    let Send { topic, sys_flag, properties, batch, producer_group, .. } = request.fields.read()?;
    // A mirror uses ordinary sends for the brokers of Apache RocketMQ.
    if producer_group == mirrors::GROUP || !check.applies_to(topic).await.map_err(refusal)? {
        return Ok(None);
    }
    Box::pin(admit_remoting(gateway, request, source, &[topic])).await?;
    if batch || request.code == Code::SendBatchMessage.to_wire() {
        for entry in batch_entries(&request.body) {
            let entry = entry.map_err(|it| refusal(Rejection::unreadable(&it)))?;
            check.message(topic, sys_flag, entry.properties, entry.body).await.map_err(refusal)?;
        }
    } else {
        let properties = properties.unwrap_or_default().as_bytes();
        check.message(topic, sys_flag, properties, &request.body).await.map_err(refusal)?;
    }
    Ok(None)
}

fn refusal(rejection: Rejection) -> Refusal {
    let code = match rejection {
        Rejection::Unavailable(_) => ReplyCode::ServiceNotAvailable,
        Rejection::Invalid(_) => ReplyCode::MessageIllegal,
    };
    Refusal::new(code, rejection.to_string())
}
