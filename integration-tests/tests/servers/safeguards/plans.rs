//! The typed administration API: a plan changes nothing until it is applied.

use admin::groups::GroupSpec;
use admin::import::{Action, ImportOptions};
use admin::reset::Target;
use admin::topics::TopicSpec;
use admin::{Admin, ErrorKind};
use serde_json::json;

use super::server::{Server, commit, send};

fn admin(nameservers: &[String]) -> Admin {
    Admin::new(nameservers, None, None).unwrap()
}

fn orders(queues: i32) -> TopicSpec {
    TopicSpec { name: "orders".to_owned(), queues: Some(queues), ..TopicSpec::default() }
}

#[tokio::test]
async fn a_topic_changes_only_when_its_plan_is_applied() {
    let server = Server::start(&[]);
    let admin = admin(&[server.standalone.nameserver.to_string()]);
    let queues = async || {
        admin.topics().await.unwrap().iter().find(|it| it.name == "orders").map(|it| it.queues)
    };
    let error = admin.plan_create_topic(&orders(0)).await.unwrap_err();
    assert_eq!(error.to_string(), "queues must be between 1 and 16384, not 0");
    let plan = admin.plan_create_topic(&orders(2)).await.unwrap();
    assert_eq!(queues().await, None);
    assert_eq!(plan.apply().await.changed, [server.standalone.broker.to_string()]);
    assert_eq!(json!(admin.topics().await.unwrap()), server.json("topic list"));

    send(&mut server.wire(), ("orders", 1), &[], "unread");
    let plan = admin.plan_update_topic(&orders(1)).await.unwrap();
    let places = vec!["in orders on broker-a, 1 message that no group has consumed".to_owned()];
    let topics = vec!["orders".to_owned()];
    assert_eq!(plan.hazards[0], admin::hazard::Hazard::HiddenMessages { topics, places });
    let deletion = admin.plan_delete_topic("orders").await.unwrap();
    assert_eq!((deletion.messages, queues().await), (1, Some(2)));
    assert_eq!(plan.apply().await.errors, []);
    assert_eq!(queues().await, Some(1));
    assert_eq!(deletion.apply().await.errors, []);
    assert_eq!(queues().await, None);
}

#[tokio::test]
async fn offsets_and_imports_change_only_when_their_plans_are_applied() {
    let server = Server::start(&[]);
    let admin = admin(&[server.standalone.nameserver.to_string()]);
    server.ok("topic create orders --queues 1");
    send(&mut server.wire(), ("orders", 0), &[], "unread");
    commit(&mut server.wire(), "billing", ("orders", 0), 0);
    let lag = async || admin.group_lag("billing", Some("orders")).await.unwrap()[0].lag;
    let plan = admin.plan_move_offsets("billing", "orders", &Target::End).await.unwrap();
    assert_eq!(lag().await, 1);
    let outcome = plan.apply().await.unwrap();
    assert_eq!((outcome.queues[0].after, lag().await), (1, 0));

    let mut desired = admin.export().await.unwrap().value;
    desired.groups.remove("billing").unwrap();
    let options = ImportOptions { prune: true, ..ImportOptions::default() };
    let plan = admin.plan_import(desired, options, &|_, _| false).await.unwrap();
    let changes: Vec<_> = plan.changes.iter().map(|it| (&*it.name, it.action)).collect();
    assert_eq!(changes, [("billing", Action::Delete)]);
    admin.group("billing").await.unwrap();
    assert_eq!(plan.apply().await.errors, []);
    assert_eq!(admin.group("billing").await.unwrap_err().kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn a_change_that_misses_one_nameserver_reports_both() {
    let server = Server::start(&[]);
    let nameserver = server.standalone.nameserver.to_string();
    let admin = admin(&["127.0.0.1:0".to_owned(), nameserver.clone()]);
    let (outcome, _) = admin.plan_broker_writable("broker-a", false).await.unwrap().apply().await;
    assert_eq!(outcome.changed, [nameserver, server.standalone.broker.to_string()]);
    assert_eq!(
        outcome.errors.iter().map(admin::Error::kind).collect::<Vec<_>>(),
        [ErrorKind::Unreachable]
    );
}

#[tokio::test]
async fn only_the_command_line_gives_advice_on_commands() {
    let server = Server::start(&[("autoCreateTopicEnable", "false")]);
    let admin = admin(&[server.standalone.nameserver.to_string()]);
    server.ok("topic create orders");
    server.ok("group create billing");
    let billing = GroupSpec { name: "billing".to_owned(), ..GroupSpec::default() };
    for (error, line, advice) in [
        (
            admin.plan_create_topic(&orders(1)).await.unwrap_err(),
            "topic create orders",
            "use `ferromq topic update`",
        ),
        (
            admin.plan_create_group(&billing).await.unwrap_err(),
            "group create billing",
            "use `ferromq group update`",
        ),
        (
            admin.plan_broker_writable("127.0.0.1:0", false).await.unwrap_err(),
            "cluster broker drain 127.0.0.1:0",
            "`ferromq cluster broker list`",
        ),
        (
            admin.cluster().route_for_sending("new").await.unwrap_err(),
            "pub new x",
            "create it with `ferromq topic create new`",
        ),
    ] {
        let message = error.to_string();
        assert!(!message.contains("ferromq") && !message.contains("--"), "{message}");
        server.refuses(line, "", &format!("{message}; {advice}"));
    }
}
