//! The audit trail.

use integration_tests::access::members;
use integration_tests::ask;
use protocol::request::RequestCode;

use crate::access::roles::{More, Roles, admin, wire};

#[test]
fn every_role_logs_who_changed_what_and_how_it_ended() {
    // More than the log lets through of other lines.
    const TOPICS: usize = 150;
    let roles = Roles::start(&More::default());
    let mut own = wire(roles.broker, Some(&admin()));
    for number in 0..TOPICS {
        own.push(ask::request(&ask::topic(&format!("many-{number}"), 1)));
    }
    own.ask(&ask::topic("no name", 1)).unwrap_err();
    wire(roles.broker, None).ask(&ask::topic("theirs", 1)).unwrap_err();
    let topics = br#"{"topicList":["old-1","old-2"]}"#.to_vec();
    own.ask_plain(RequestCode::DeleteTopicInBrokerList, topics).unwrap();
    let groups = br#"{"groupNameList":["old-1","old-2"]}"#.to_vec();
    own.ask_plain(RequestCode::DeleteSubscriptionGroupList, groups).unwrap();
    roles.run("group create billing", "");
    roles.run("tools admin updateKvConfig -s space -k colour -v red", "");
    roles.run("user create ann --admin", "sesame");
    roles.run("user deny ann Topic:a --actions Pub", "");
    roles.run("event bus create shop", "");
    roles.http("DELETE /v1/buses/nothing", "");
    let setting = b"notifyBrokerRoleChanged=false".to_vec();
    wire(roles.controller, Some(&members()))
        .ask_plain(RequestCode::UpdateControllerConfig, setting)
        .unwrap();

    let [name_server, broker_process, proxy_process] = &roles.processes;
    let many: Vec<_> = (0..TOPICS).map(|number| format!("topic=many-{number}\"")).collect();
    let others = [
        (broker_process, "admin", "topic=no name", "failed"),
        (broker_process, "", "topic=theirs", "denied"),
        (broker_process, "admin", "topic=old-1 topic=old-2", "done"),
        (broker_process, "admin", "group=old-1 group=old-2", "done"),
        (broker_process, "admin", "group=billing", "done"),
        (broker_process, "admin", "username=ann userType=Super password=(new)", "done"),
        (
            broker_process,
            "admin",
            "subject=User:ann resource=Topic:a actions=Pub decision=Deny",
            "done",
        ),
        (name_server, "admin", "namespace=space key=colour", "done"),
        (name_server, "cluster", "key=notifyBrokerRoleChanged", "done"),
        (proxy_process, "admin", "PUT /v1/buses/shop", "done"),
        (proxy_process, "admin", "DELETE /v1/buses/nothing", "failed: 404"),
    ];
    for (process, user, what, outcome) in
        many.iter().map(|it| (broker_process, "admin", it.as_str(), "done")).chain(others)
    {
        let is_it = |line: &str| line.contains("a change was asked for") && line.contains(what);
        let line = process.line(|line| is_it(line).then(|| line.to_owned())).unwrap();
        assert!(line.contains(&format!("user=\"{user}\" source=127.0.0.1")), "{line}");
        assert!(line.contains(&format!("outcome=\"{outcome}")), "{line}");
    }
}
