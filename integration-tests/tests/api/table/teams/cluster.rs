//! A server on which two teams have one object of each kind, with messages, offsets and clients.

use std::net::SocketAddr;

use auth::Credentials;
use integration_tests::ask;
use integration_tests::cluster::{Standalone, wait_until};
use integration_tests::shell::{self, Shell};
use integration_tests::wire::Wire;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::send::{Send, SendMessageReply};
use protocol::record::sys_flag;
use protocol::request::RequestCode;
use serde_json::json;
use tempfile::TempDir;

use crate::client::Api;

/// The names of a team begin with the name of its role, which is also the name of its user.
pub(super) const OWN: &str = "adverts";
pub(super) const FOREIGN: &str = "payroll";
/// A user with the base `reader` for the names of [`OWN`].
pub(super) const READER: &str = "adverts-reader";
pub(super) const SECRET: &str = "sesame";

const MANIFEST: &str = "
roles:
  - {name: TEAM, base: admin, names: ['TEAM-*'], users: [TEAM]}
  - {name: TEAM-readers, base: reader, names: ['TEAM-*'], users: [TEAM-reader]}
quotas: [{name: 'Team:TEAM', messages: 100000}, {name: 'User:TEAM', messages: 100000}]
topics: [{name: TEAM-orders, queues: 1}, {name: TEAM-out}, {name: TEAM-later, kind: delay}, {name: TEAM-open, kind: transaction}]
groups: [{name: TEAM-billing}, {name: TEAM-audit}, {name: TEAM-caches, model: broadcasting}]
buses: [{name: TEAM-bus}]
connections: [{name: TEAM-connection, auth: {type: none}}]
schemas: [{bus: TEAM-bus, type: TEAM.paid, schema: {required: [total]}}]
rules: [{bus: TEAM-bus, name: TEAM-rule, targets: [{name: out, type: rocketmq, config: {topic: TEAM-out}}]}]
archives: [{name: TEAM-archive, bus: TEAM-bus}]
flows:
  - name: TEAM-flow
    source: {type: rocketmq, config: {topic: TEAM-orders}}
    targets: [{name: out, type: rocketmq, config: {topic: TEAM-out}}]
teams: [{name: TEAM-owners}]
services:
  - name: TEAM-service
    owner: TEAM-owners
    groups: [TEAM-billing, TEAM-audit]
    users: [TEAM]
    receives: [{channel: 'topic:adverts-orders'}]
";

pub(super) struct Teams {
    pub(super) root: Shell,
    /// The user [`OWN`], with the base `admin`.
    pub(super) member: Shell,
    pub(super) broker: SocketAddr,
    _clients: [Wire; 2],
    _server: (Standalone, TempDir),
}

pub(super) fn connect(address: SocketAddr, user: &str) -> Wire {
    Wire::connect(address).unwrap().signing_as(Some(Credentials::new(user, SECRET)))
}

/// An empty server with access control, and its super user.
pub(super) fn secured() -> ((Standalone, TempDir), Shell) {
    let first = ("initAuthenticationUser", r#"{"username":"root","password":"sesame"}"#);
    let (server, anonymous) = shell::start(&[("auth.enabled", "true"), first]);
    (server, anonymous.signed_in("root", SECRET))
}

impl Teams {
    pub(super) fn start() -> Self {
        let (server, root) = secured();
        let broker = server.0.broker;
        wait_until("the event bridge", || root.run("event bus list", "").status.success());
        let clients = [OWN, FOREIGN].map(|team| fill(root, broker, team));

        // The other team also reads a topic of this one, tries to delete it, and has its own entries.
        let mut wire = connect(broker, "root");
        let consumed = (format!("{FOREIGN}-audit"), format!("{OWN}-orders"), 0);
        wire.ask(&ask::update_offset(&consumed, 1)).unwrap();
        let other = Api::new(root.proxy).as_user(FOREIGN, SECRET);
        other.open("DELETE", &format!("/v1/topics/{OWN}-orders"), "", Vec::new());
        root.ok(&format!("user allow {FOREIGN} Topic:{FOREIGN}-more"), "");

        // Proxies cache the figures, and report their changes after some seconds.
        let api = Api::new(root.proxy).as_user("root", SECRET);
        for (path, text) in [
            (format!("/v1/topics/{OWN}-orders/groups"), format!("{FOREIGN}-audit")),
            ("/v1/dead-letters".to_owned(), FOREIGN.to_owned()),
            ("/v1/transactions".to_owned(), FOREIGN.to_owned()),
            ("/v1/changes?limit=1000".to_owned(), format!("DELETE /v1/topics/{OWN}-orders")),
            ("/v1/catalog/types".to_owned(), format!("{FOREIGN}-orders")),
        ] {
            wait_until(&path, || {
                api.open("GET", &path, "", Vec::new()).text().unwrap().contains(&text)
            });
        }

        let member = Shell { user: Some((OWN, SECRET)), ..root };
        Self { root, member, broker, _clients: clients, _server: server }
    }
}

/// Creates the objects of a team. Returns the connection of its client.
fn fill(root: Shell, broker: SocketAddr, team: &str) -> Wire {
    for user in [team.to_owned(), format!("{team}-reader")] {
        root.ok(&format!("user create {user}"), SECRET);
    }
    root.apply(&MANIFEST.replace("TEAM", team));
    root.ok(&format!("pub {team}-orders --key {team}-key {team}-body"), "");
    root.ok(&format!("pub {team}-later --delay 1h --key {team}-key {team}-body"), "");
    let schema = json!({"schema": json!({"type": "fixed", "size": 1, "name": team}).to_string()});
    let path = format!("/v1/schema-registry/subjects/{team}-out-value/versions");
    let api = Api::new(root.proxy).as_user("root", SECRET);
    assert!(
        api.open("POST", &path, "application/json", schema.to_string().into())
            .status()
            .is_success()
    );

    let mut wire = connect(broker, team);
    let [topic, group] = ["orders", "billing"].map(|name| format!("{team}-{name}"));
    let heartbeat = json!({
        "clientID": format!("{team}-client"),
        "producerDataSet": [{"groupName": format!("{team}-producers")}, {"groupName": "shared-producers"}],
        "consumerDataSet": [{"groupName": group, "subscriptionDataSet": [{"topic": topic, "subString": "*"}]}],
    });
    let heartbeat = Command::request(RequestCode::Heartbeat.to_wire(), &Empty {})
        .with_body(heartbeat.to_string());
    let mut client = connect(broker, team);
    assert_eq!(client.call(heartbeat).unwrap().code, 0);

    let sent = wire.call(ask::plain_send(&topic, 0, team.as_bytes())).unwrap();
    let id = sent.fields.read::<SendMessageReply>().unwrap().msg_id;
    wire.ask(&protocol::header::send::ConsumerSendMsgBack {
        delivery_attempts: None,
        revive_qid: None,
        offset: protocol::id::decode_offset_id(&id).unwrap().1,
        group: group.clone(),
        delay_level: -1,
        origin_msg_id: None,
        origin_topic: Some(topic.clone()),
        unit_mode: false,
        max_reconsume_times: Some(16),
    })
    .unwrap();
    wire.ask(&ask::update_offset(&(group, topic, 0), 1)).unwrap();

    let open = format!("{team}-open");
    let properties = format!("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}{team}-senders\u{2}");
    let half = Send {
        sys_flag: sys_flag::TRANSACTION_PREPARED,
        properties: Some(&properties),
        ..Send::plain("senders", &open, 0)
    };
    let reply = wire.call(ask::send(RequestCode::SendMessageV2, &half, b"x".to_vec())).unwrap();
    assert_eq!(reply.code, 0, "{:?}", reply.remark);
    client
}
