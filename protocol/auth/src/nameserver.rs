//! The permissions that the requests to nameservers and controllers need: checked by these, and by proxies that
//! forward them.

use std::net::IpAddr;

use protocol::frame::Command;
use protocol::header::controller::LEAVES;
use protocol::request::RequestCode::{self, self as Code};
use protocol::request::Server;
use protocol::{java_properties, name};

use crate::access::Access;
use crate::need::{Action, Kind, Named, Need};
use crate::permissions::Denied;
use crate::principal::Principal;
use crate::settings::MODE;
use crate::sight::Sight;

/// Tools learn from the routes of these topics whether a cluster has rules, flows and mirrors.
const FEATURE_TOPICS: [&str; 4] =
    [name::EVENT_RULES_TOPIC, protocol::internal::RULES_MARKER_TOPIC, "FLOW_PULSE", "MIRROR_PULSE"];

const fn cluster(any: &'static [Action]) -> Need {
    Need { kind: Kind::Cluster, any }
}

/// The permission that a request needs. Returns `None` if neither a nameserver nor a controller
/// serves it to users.
pub const fn need(code: RequestCode) -> Option<Need> {
    const USED: &[Action] = &[Action::Pub, Action::Sub, Action::Get];
    Some(match code {
        Code::GetRouteInfo => Need { kind: Kind::Topic, any: USED },

        Code::GetBrokerClusterInfo
        | Code::GetBrokerMemberGroup
        | Code::QueryDataVersion
        | Code::GetKvConfig
        | Code::GetKvListByNamespace
        | Code::GetNamesrvConfig
        | Code::ControllerGetMetadataInfo
        | Code::ControllerGetReplicaInfo
        | Code::ControllerGetSyncStateData
        | Code::GetControllerConfig => cluster(&[Action::Get]),

        Code::GetAllTopicList
        | Code::GetTopicsByCluster
        | Code::GetSystemTopicListFromNs
        | Code::GetUnitTopicList
        | Code::GetHasUnitSubTopicList
        | Code::GetHasUnitSubUnunitTopicList => cluster(&[Action::List]),

        Code::RegisterBroker
        | Code::UnregisterBroker
        | Code::BrokerHeartbeat
        | Code::WipeWritePermOfBroker
        | Code::AddWritePermOfBroker
        | Code::RegisterTopicInNamesrv
        | Code::DeleteTopicInNamesrv
        | Code::PutKvConfig
        | Code::DeleteKvConfig
        | Code::UpdateNamesrvConfig
        | Code::ControllerElectMaster
        | Code::CleanBrokerData
        | Code::UpdateControllerConfig => cluster(&[Action::Update]),

        _ => return None,
    })
}

/// Whether a user may send this request to a controller. Raft and the requests of brokers need the cluster credentials.
pub fn is_for_users_of_controller(request: &Command<'_>) -> bool {
    let is_of_operator = |code: Code| code.server() == Server::Controller && need(code).is_some();
    // A broker that shuts down asks for an election with this field.
    Code::from_wire(request.code).is_some_and(is_of_operator)
        && request.fields.bytes(LEAVES).is_none()
}

/// The names that a reply may have. It has limits only if the reply is a `TopicList`.
pub fn sight(
    access: &Access,
    principal: &Principal,
    request: &Command<'_>,
    cluster: &str,
    source: IpAddr,
) -> Sight {
    if lists_topics(request) {
        Sight::of(access, principal, cluster, source)
    } else {
        Sight::default()
    }
}

fn lists_topics(request: &Command<'_>) -> bool {
    matches!(
        Code::from_wire(request.code),
        Some(
            Code::GetAllTopicList
                | Code::GetTopicsByCluster
                | Code::GetUnitTopicList
                | Code::GetHasUnitSubTopicList
                | Code::GetHasUnitSubUnunitTopicList
        )
    )
}

/// Whether a team may send a request about the cluster. The keys of the key-value configuration are topics.
fn is_for_teams(request: &Command<'_>) -> bool {
    let names_only_servers = matches!(
        Code::from_wire(request.code),
        Some(
            Code::GetBrokerClusterInfo
                | Code::GetBrokerMemberGroup
                | Code::QueryDataVersion
                | Code::GetNamesrvConfig
                | Code::GetSystemTopicListFromNs
                | Code::ControllerGetMetadataInfo
                | Code::ControllerGetReplicaInfo
                | Code::ControllerGetSyncStateData
                | Code::GetControllerConfig
        )
    );
    names_only_servers || lists_topics(request)
}

/// Whether a request is an operator's change. Registrations come again and again, and are logged by themselves.
pub fn is_change(request: &Command<'_>) -> bool {
    let is_routine = |code: &Code| matches!(code, Code::RegisterBroker | Code::BrokerHeartbeat);
    let code = Code::from_wire(request.code).filter(|code| !is_routine(code));
    code.and_then(need).is_some_and(|need| need.any.contains(&Action::Update))
}

/// Whether a request sets `auth.mode` of a nameserver or a controller, which takes more than other settings do.
pub fn changes_mode(request: &Command<'_>) -> bool {
    matches!(
        Code::from_wire(request.code),
        Some(Code::UpdateNamesrvConfig | Code::UpdateControllerConfig)
    ) && std::str::from_utf8(&request.body)
        .is_ok_and(|text| java_properties::read(text).contains_key(MODE))
}

/// Whether a user may send this request, in a network of this cluster.
pub fn authorize(
    access: &Access,
    principal: &Principal,
    request: &Command<'_>,
    cluster: &str,
    source: IpAddr,
) -> Result<(), Denied> {
    let Some(Need { kind, any }) = RequestCode::from_wire(request.code).and_then(need) else {
        return Ok(());
    };
    let topic = request.fields.get("topic").unwrap_or_default();
    if request.code == Code::DeleteTopicInNamesrv.to_wire() {
        // This is the last step of deleting a topic, or the retry topic of a group.
        let of_topic = Named { kind: Kind::Topic, name: topic };
        let named =
            name::retry_group(topic).map_or(of_topic, |name| Named { kind: Kind::Group, name });
        let is_unambiguous = request.fields.iter().filter(|it| it.0 == b"topic").count() == 1;
        if is_unambiguous {
            // The refusal names the smaller of the two permissions that allow it.
            let of_cluster = Named { kind, name: cluster };
            let allowed = access.authorize(principal, named, &[Action::Delete], source);
            return allowed.or_else(|denied| {
                access.authorize(principal, of_cluster, any, source).map_err(|_| denied)
            });
        }
    }
    let named = match (kind, name::retry_group(topic)) {
        (Kind::Topic, Some(group)) => Named { kind: Kind::Group, name: group },
        // What a topic would be made like says where brokers are, which every user has to know.
        (Kind::Topic, None) if is_template(topic) => return Ok(()),
        (Kind::Topic, None) => Named { kind, name: topic },
        _ => Named { kind, name: cluster },
    };
    let of_cluster = Named { kind: Kind::Cluster, name: cluster };
    access.authorize_remoting(principal, named, any, source).or_else(|denied| {
        let is_allowed = kind == Kind::Topic
            && FEATURE_TOPICS.contains(&topic)
            && access.authorize(principal, of_cluster, &[Action::Get], source).is_ok();
        if is_allowed { Ok(()) } else { Err(denied) }
    })?;

    let shows_all = kind == Kind::Cluster && !is_for_teams(request);
    if shows_all && Sight::of(access, principal, cluster, source).is_team() {
        return Err(Denied::of_team(principal.name(), cluster, source));
    }
    Ok(())
}

fn is_template(topic: &str) -> bool {
    topic == name::DEFAULT_TOPIC || topic == "AUTO_CREATE_TOPIC_KEY"
}

#[cfg(test)]
mod tests {
    use protocol::header::Empty;

    use super::*;

    #[test]
    fn users_send_a_controller_only_the_requests_of_operators() {
        let request = |code: Code| Command::request(code.to_wire(), &Empty {});
        let allowed = Code::ALL.iter().filter(|code| is_for_users_of_controller(&request(**code)));
        let allowed = Vec::from_iter(allowed.map(|code| code.to_wire()));
        assert_eq!(allowed, [1002, 1004, 1005, 1006, 1009, 1010, 1011]);

        let mut leaving = request(Code::ControllerElectMaster);
        leaving.fields = leaving.fields.with(LEAVES, "true");
        assert!(!is_for_users_of_controller(&leaving));
    }

    #[test]
    fn every_request_to_a_nameserver_needs_something() {
        for code in RequestCode::ALL.iter().filter(|code| code.server() == Server::NameServer) {
            assert!(need(*code).is_some(), "{code:?}");
        }
    }
}
