//! An administrator's order also holds for the requests that were waiting, and later commands do not undo it.

use auth::Credentials;
use integration_tests::ask;
use integration_tests::cluster::wait_until;
use protocol::header::pop::PopMessage;
use protocol::header::pull::PullMessage;
use protocol::reply::ReplyCode;

use super::roles::{More, Roles, admin, wire};

#[test]
fn a_waiting_request_gets_nothing_after_its_group_or_its_user_was_stopped() {
    const SUSPEND: i32 = 2;
    let roles = Roles::start(&More::default());
    for (name, order) in [
        ("paused", "group update paused --enabled false"),
        ("disabled", "user update disabled --enabled false"),
        ("deleted", "user delete deleted --yes"),
        ("denied", "user deny denied Topic:denied --actions Sub"),
    ] {
        roles.run(&format!("topic create {name} --queues 1"), "");
        roles.run(&format!("group create {name}"), "");
        roles.run(&format!("user create {name}"), "sesame");
        roles.run(&format!("user allow {name} Topic:{name} Group:{name}"), "");

        let pull = PullMessage::everything(name, name, 0, 0, 1);
        let pull = PullMessage {
            sys_flag: pull.sys_flag | SUSPEND,
            suspend_timeout_millis: 20_000,
            ..pull
        };
        let pop = PopMessage { poll_time: 20_000, ..PopMessage::plain(name, name) };
        let mut consumer = wire(roles.broker, Some(&Credentials::new(name, "sesame")));
        consumer.push(ask::request(&pull));
        consumer.push(ask::request(&pop));
        let last = consumer.push(ask::request(&PullMessage::everything(name, name, 0, 0, 1)));
        consumer.flush().unwrap();
        assert_eq!(consumer.receive().unwrap().opaque, last, "{name}: the other requests wait");

        roles.run(order, "");
        ask::send_one(&mut wire(roles.broker, Some(&admin())), name, 0).unwrap();
        for _ in 0..2 {
            let reply = consumer.receive().unwrap();
            assert_eq!(reply.code, ReplyCode::NoPermission.to_wire(), "{name}: {reply:?}");
        }
    }
}

#[test]
fn only_revoke_removes_a_denial() {
    let roles = Roles::start(&More::default());
    roles.run("user create app", "sesame");
    roles.run("user allow app Topic:*", "");
    roles.run("user deny app Topic:hr.pay --actions Sub", "");
    let may = |action: &str| {
        roles.try_run(&format!("user check app Topic:hr.pay {action}"), "").1.contains("true")
    };

    let update = "tools admin updateAcl -s User:app -r Topic:hr%pay -d Allow";
    roles.run(&format!("{update} -b {} -a Pub", roles.broker), "");
    let (_, refusal) = roles.try_run(&format!("{update} -b {} -a Sub", roles.broker), "");
    assert!(refusal.contains("has a denial"), "{refusal}");
    let said = roles.run("user allow app Topic:hr%pay --actions Sub --source-ip 127.0.0.1", "");
    assert!(said.contains("only `revoke` removes it"), "{said}");
    assert_eq!([may("Pub"), may("Sub")], [true, false]);

    roles.run("user revoke app Topic:hr.pay --actions Sub", "");
    assert_eq!([may("Pub"), may("Sub")], [true, true]);
}

#[test]
fn a_broker_names_the_user_who_has_made_a_change_through_http() {
    let roles = Roles::start(&More::default());
    roles.run("user create app", "sesame");
    roles.http("PUT /v1/users/app", r#"{"password": "another"}"#);

    let is_entry = |line: &&str| line.contains("AuthUpdateUser") && line.contains("password=(new)");
    let entry = || roles.processes[1].said().lines().find(is_entry).map(str::to_owned);
    wait_until("the audit entry", || entry().is_some());
    assert!(entry().unwrap().contains("user=\"admin\""), "{:?}", entry());
}
