//! Who asks, and whether they may: looked at before any request is served.

pub mod connections;
pub mod permit;
pub mod plain_acl;
pub mod quotas;
pub mod requests;

use std::net::IpAddr;

use auth::signature;
use auth::{Action, Kind, Mode, Named, Principal, Wrong};
use protocol::body::{
    BatchAckMessageRequestBody, CreateTopicListRequestBody, HeartbeatData,
    LiteSubscriptionCtlRequestBody, LockBatchRequestBody, SubscriptionGroupConfig,
    SubscriptionGroupList,
};
use protocol::frame::Command;
use protocol::json;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode as Code;
use remoting::unsigned;
use serde::Deserialize;

use crate::config::Config;
use crate::error::invalid;
use crate::pop::handle::real_topic;
use crate::requests::Request;
use crate::state::users::Users;
use permit::{Check, on_topic};

/// How requests are looked at.
#[derive(Debug, Clone, Default)]
pub struct Guard {
    pub authenticates: bool,
    pub authorizes: bool,
    /// Codes that anybody may send, and that every user may.
    unsigned: Vec<i32>,
    allowed: Vec<i32>,
}

impl Guard {
    pub fn new(config: &Config) -> Self {
        let codes = |key: &str| {
            let codes = config.values[key].split(',');
            codes.filter_map(|code| code.trim().parse().ok()).collect()
        };
        Self {
            authenticates: config.authenticates,
            authorizes: config.authorizes,
            unsigned: codes("authenticationWhitelist"),
            allowed: codes("authorizationWhitelist"),
        }
    }

    /// Whether a request is served though nobody knows who sends it, as `auth.mode=permissive` wants. What is about users
    /// has to be signed all the same, so that nobody makes a user for later.
    pub fn passes_over(
        &self,
        config: &Config,
        users: &Users,
        request: &Command<'_>,
        row: &Request,
    ) -> bool {
        let about_users = Code::AuthCreateUser.to_wire()..=Code::AuthListAcl.to_wire();
        config.mode == Mode::Permissive
            && !about_users.contains(&row.code.to_wire())
            && !self.unsigned.contains(&request.code)
            && unsigned::is_of_nobody(&users.access(), request)
    }

    /// Refuses a request that is not signed by a user who may send it; tells who it is, if that was asked.
    pub fn admit(
        &self,
        users: &Users,
        cluster: &str,
        source: IpAddr,
        request: &Command<'_>,
        row: &Request,
    ) -> Result<Option<Principal>, Refusal> {
        if !self.authenticates || self.unsigned.contains(&request.code) {
            return Ok(None);
        }
        let claim = signature::of_request(request).map_err(unproven)?;
        let access = users.access();
        let principal = access.authenticate(&claim).map_err(unproven)?;
        if self.authorizes && !principal.is_super() && !self.allowed.contains(&request.code) {
            let check = |named: Named<'_>, any: &[Action]| {
                let allowed = access.authorize(&principal, named, any, source);
                allowed.map_err(|denied| Refusal::new(ReplyCode::NoPermission, denied.to_string()))
            };
            each_named(request, row, cluster, &mut |named, any| check(named, any))?;
        }
        Ok(Some(principal))
    }
}

/// Whether a request changes what others rely on.
pub fn is_change(row: &Request) -> bool {
    use Action::{Create, Delete, Update};
    row.needs.any.iter().any(|action| matches!(action, Create | Delete | Update))
        && !matches!(row.code, Code::UpdateConsumerOffset | Code::ExchangeBrokerHaInfo)
}

fn unproven(wrong: Wrong) -> Refusal {
    Refusal::new(ReplyCode::NoPermission, wrong.to_string())
}

/// Calls `check` with everything that a request names and what is done to it.
fn each_named(
    request: &Command<'_>,
    row: &Request,
    cluster: &str,
    check: &mut Check<'_>,
) -> Result<(), Refusal> {
    let is_checked = match row.code {
        // It says what the client will ask for; that is looked at when it does.
        Code::CheckClientConfig => true,
        // The message that they mean says which topic it is of: see `Permit`.
        Code::ViewMessageById | Code::EndTransaction => true,
        // Producers leave without having been asked for anything.
        code => {
            each_in_body(request, row, check)?
                || each_in_header(request, row, check)?
                || code == Code::UnregisterClient
        }
    };
    if is_checked {
        return Ok(());
    }
    // What is about many at once is about the cluster.
    check(Named { kind: Kind::Cluster, name: cluster }, row.needs.any)
}

fn on_group(check: &mut Check<'_>, name: &str, any: &[Action]) -> Result<(), Refusal> {
    check(Named { kind: Kind::Group, name }, any)
}

/// Checks what stands in the body, and says whether that is where this kind of request names things.
fn each_in_body(
    request: &Command<'_>,
    row: &Request,
    check: &mut Check<'_>,
) -> Result<bool, Refusal> {
    let any = row.needs.any;
    match row.code {
        Code::QueryAssignment | Code::SetMessageRequestMode => {
            let asked: GroupOfTopic = read(request)?;
            on_topic(check, &asked.topic, any)?;
            on_group(check, &asked.consumer_group, any)?;
        }
        Code::BatchAckMessage => {
            let data: BatchAckMessageRequestBody = read(request)?;
            for ack in &data.acks {
                on_topic(check, real_topic(&ack.topic, &ack.consumer_group), any)?;
                on_group(check, &ack.consumer_group, any)?;
            }
        }
        Code::Heartbeat => {
            let data: HeartbeatData = read(request)?;
            for consumer in &data.consumer_data_set {
                for subscription in &consumer.subscription_data_set {
                    on_topic(check, &subscription.topic, any)?;
                }
                on_group(check, &consumer.group_name, any)?;
            }
        }
        Code::LiteSubscriptionCtl => {
            let data: LiteSubscriptionCtlRequestBody = read(request)?;
            for change in &data.subscription_set {
                on_topic(check, &change.topic, any)?;
                on_group(check, &change.group, any)?;
            }
        }
        Code::LockBatchMq | Code::UnlockBatchMq => {
            let data: LockBatchRequestBody = read(request)?;
            data.mq_set.iter().try_for_each(|queue| on_topic(check, &queue.topic, any))?;
            on_group(check, &data.consumer_group, any)?;
        }
        Code::UpdateSubscriptionGroup => {
            let config: SubscriptionGroupConfig = read(request)?;
            on_group(check, &config.group_name, any)?;
        }
        Code::UpdateSubscriptionGroupList => {
            let list: SubscriptionGroupList = read(request)?;
            for config in &list.group_config_list {
                on_group(check, &config.group_name, any)?;
            }
        }
        Code::UpdateTopicList => {
            let list: CreateTopicListRequestBody = read(request)?;
            for config in &list.topic_config_list {
                on_topic(check, &config.topic_name, any)?;
            }
        }
        _ => return Ok(false),
    }
    Ok(true)
}

/// Checks what the header names, and says whether it names anything. Handlers read one of several fields, and a request
/// may have more of them than its kind has: all of them count.
fn each_in_header(
    request: &Command<'_>,
    row: &Request,
    check: &mut Check<'_>,
) -> Result<bool, Refusal> {
    let (any, kind) = (row.needs.any, row.needs.kind);
    let mut found = false;
    for (field, value) in request.fields.iter().filter(|(_, value)| !value.is_empty()) {
        let of = match field {
            b"topic" | b"originTopic" | b"parentTopic" => Kind::Topic,
            b"b" if takes_letters(row.code) => Kind::Topic,
            b"consumerGroup" | b"group" | b"groupName" | b"srcGroup" | b"destGroup"
            | b"compareGroup" => Kind::Group,
            _ => continue,
        };
        if kind != of && kind != Kind::GroupAndTopic {
            continue;
        }
        let name = std::str::from_utf8(value)
            .map_err(|_| invalid("the name of a topic or group is not text"))?;
        if of == Kind::Topic {
            on_topic(check, meant_topic(request, row.code, name), any)?
        } else {
            on_group(check, name, any)?
        }
        found = true;
    }
    Ok(found)
}

/// Clients settle a popped retry under `%RETRY%group_topic`, which is not of a group `group_topic`.
fn meant_topic<'t>(request: &Command<'_>, code: Code, topic: &'t str) -> &'t str {
    if !matches!(code, Code::AckMessage | Code::ChangeInvisibleTime) {
        return topic;
    }
    let groups = request.fields.iter().filter(|&(field, _)| field == b"consumerGroup").count();
    match request.fields.get("consumerGroup") {
        Some(group) if groups == 1 => real_topic(topic, group),
        _ => topic,
    }
}

/// Whether fields may have names of one letter; for these requests long names are taken, too.
fn takes_letters(code: Code) -> bool {
    use Code::{
        SendBatchMessage, SendMessage, SendMessageV2, SendReplyMessage, SendReplyMessageV2,
    };
    matches!(
        code,
        SendMessage | SendMessageV2 | SendBatchMessage | SendReplyMessage | SendReplyMessageV2
    )
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct GroupOfTopic {
    topic: String,
    consumer_group: String,
}

fn read<T: serde::de::DeserializeOwned>(request: &Command<'_>) -> Result<T, Refusal> {
    json::read(&request.body).map_err(|error| {
        let remark = format!("the body of request {} is malformed: {error}", request.code);
        Refusal::new(ReplyCode::SystemError, remark)
    })
}

#[cfg(test)]
mod tests;
