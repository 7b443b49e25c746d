//! Authentication, permissions, quotas and the audit log.

use std::io::Write as _;

use integration_tests::cluster::wait_until;
use integration_tests::demo::master_address;
use integration_tests::wire::Wire;
use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::*;
use kafka_wire::sasl::{Mechanism, Scram};
use protocol::frame::Command;
use protocol::header::pull::PullMessage;
use protocol::header::send::Send;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use crate::client::{Answer, Client, answer, plain, produce_request, record, retry, text};
use crate::setup::Site;

/// A server whose super user is `root`. All passwords are `secret`.
pub(crate) fn secured(settings: &[(&str, &str)]) -> Site {
    let first = ("initAuthenticationUser", r#"{"username":"root","password":"secret"}"#);
    let mut site = Site::standalone(&[&[("auth.enabled", "true"), first], settings].concat());
    site.shell = site.shell.signed_in("root", "secret");
    site
}

pub(crate) fn signed_in(site: &Site, user: &str) -> Client {
    let mut client = site.client();
    client.log_in(user, "secret").unwrap();
    client
}

#[test]
fn every_request_needs_its_permission() {
    type Call = fn(&mut Client) -> Answer<()>;
    let table: [(&str, Call); 12] = [
        ("Create", |it| it.create("a.b", 1, &[])),
        ("Pub", |it| it.produce("a.b", 0, plain(&[record(1)])).map(drop)),
        ("Sub", |it| it.read("a.b", 0, 0).map(drop)),
        ("Pub Sub Get", |it| it.leaders("a.b").map(drop)),
        ("Pub Sub Get", |it| it.offset("a.b", 0, -1).map(drop)),
        ("Pub Sub Get", |it| it.setting(2, "a.b", "retention.ms").map(drop)),
        ("Get", |it| it.setting(4, "1", "num.partitions").map(drop)),
        ("Update", |it| it.grow("a.b", 2)),
        ("Update", |it| it.set("a.b", "segment.ms", "1")),
        ("Update", |it| it.reset_settings("a.b")),
        ("Delete", |it| it.purge("a.b", 1).map(drop)),
        ("Delete", |it| it.delete("a.b")),
    ];
    let site = secured(&[]);
    retry(|| signed_in(&site, "root").create("other", 1, &[]));
    let mut users = ["Pub", "Sub", "Get", "Create", "Update", "Delete"].map(|name| {
        site.shell.ok(&format!("user create {name}"), "secret");
        site.shell.ok(
            &format!("user allow {name} Topic:a%b Cluster:DefaultCluster --actions {name}"),
            "",
        );
        (name, signed_in(&site, name))
    });
    for (row, (actions, call)) in table.into_iter().enumerate() {
        for (name, client) in &mut users {
            match (call(client), actions.contains(*name)) {
                (Ok(()), true)
                | (Err(TopicAuthorizationFailed | ClusterAuthorizationFailed), false) => {}
                (other, _) => panic!("row {row}, {name}: {other:?}"),
            }
        }
        assert_eq!(users[0].1.list(), if row < 11 { vec!["a.b"] } else { vec![] });
    }
    let found = users[1].1.call(3, &FindCoordinatorRequest::default().with_key(text("g")));
    assert_eq!(answer(found.error_code, ()), Err(GroupAuthorizationFailed));
    let parts = ["KafkaDeleteTopics", "topic=a%b", "user=\"Delete\""];
    site.process.line(|line| parts.iter().all(|it| line.contains(it)).then_some(())).unwrap();
}

#[test]
fn the_dead_letters_of_a_denied_topic_are_denied() {
    let site = secured(&[("auth.mode", "permissive")]);
    for line in [
        "topic create %DLQ%g --yes --queues 1",
        "user create ann",
        "user allow ann Topic:* --actions Sub",
    ] {
        site.shell.ok(line, "secret");
    }
    let mut wire = Wire::connect(master_address(site.shell.nameserver).unwrap()).unwrap();
    let send =
        Send { properties: Some("RETRY_TOPIC\u{1}hr%pay\u{2}"), ..Send::plain("p", "%DLQ%g", 0) };
    let request =
        Command::request(RequestCode::SendMessage.to_wire(), &send).with_body(b"x".to_vec());
    assert_eq!(wire.call(request).unwrap().code, 0);
    let mut client = signed_in(&site, "ann");
    assert_eq!(client.values(".DLQ.g", 0), ["x"]);
    site.shell.ok("user deny ann Topic:hr.pay --actions Sub", "");
    assert_eq!(client.read(".DLQ.g", 0, 0), Err(TopicAuthorizationFailed));
}

/// Whether Ann may read a topic, according to a Kafka client, a remoting client and `user check`.
fn ann_reads(site: &Site, kafka_name: &str, stored: &str) -> [bool; 3] {
    let fetched = signed_in(site, "ann").read(kafka_name, 0, 0);
    assert!(matches!(fetched, Ok(_) | Err(TopicAuthorizationFailed)), "{kafka_name}: {fetched:?}");

    let pull = PullMessage::everything("TOOLS_CONSUMER", stored, 0, 0, 1);
    let request = Command::request(RequestCode::PullMessage.to_wire(), &pull);
    let pulled = remoting_client(site, "ann").call(request).unwrap().code;
    assert!([0, ReplyCode::NoPermission.to_wire()].contains(&pulled), "{stored}: {pulled}");

    let checked = site.shell.json(&format!("user check ann Topic:{kafka_name} Sub"));
    [fetched.is_ok(), pulled == 0, checked[0]["allowed"] == true]
}

fn remoting_client(site: &Site, user: &str) -> Wire {
    let address = master_address(site.shell.nameserver).unwrap();
    Wire::connect(address).unwrap().signing_as(Some(auth::Credentials::new(user, "secret")))
}

#[test]
fn kafka_names_in_policies_decide_alike_for_kafka_and_remoting_clients() {
    // The test asks for the broker's address without a signature. Signed requests are still checked.
    let site = secured(&[("auth.mode", "permissive")]);
    let long = format!("hr.{}", "long.".repeat(40));
    let shortened = protocol::kafka::stored_topic(&long);
    let topics = [("hr.pay", "hr%pay"), ("hr.bus", "hr|bus"), (&long, &shortened), ("hrs", "hrs")];

    let mut root = signed_in(&site, "root");
    site.shell.ok("topic create hr|bus --queues 1", "");
    for name in ["hr.pay", &long, "hrs"] {
        retry(|| root.create(name, 1, &[]));
    }
    for (name, _) in topics {
        retry(|| root.produce(name, 0, plain(&[record(1)])));
    }
    site.shell.ok("user create ann", "secret");
    site.shell.ok("user allow ann Group:TOOLS_CONSUMER", "");

    let long_prefix = format!("{}*", &long[..150]);
    for (allowed, denied, expected) in [
        ("*", "hr.pay", [false, true, true, true]),
        ("*", "hr.bus", [true, false, true, true]),
        ("*", "hr%bus", [true, false, true, true]),
        ("*", "hr.*", [false, false, false, true]),
        ("*", &long, [true, true, false, true]),
        ("*", &long_prefix, [true, true, false, true]),
        ("hr.*", "hr.pay", [false, true, true, false]),
        ("hr|bus", "other", [false, true, false, false]),
        ("hr%bus", "other", [false, false, false, false]),
    ] {
        site.shell.ok(&format!("user allow ann Topic:{allowed}"), "");
        site.shell.ok(&format!("user deny ann Topic:{denied}"), "");
        for ((name, stored), reads) in topics.into_iter().zip(expected) {
            assert_eq!(ann_reads(&site, name, stored), [reads; 3], "{allowed}, {denied}: {name}");
        }
        site.shell.ok(&format!("user revoke ann Topic:{allowed} Topic:{denied}"), "");
    }

    site.shell.ok("user role create hr --base reader --names hr.* --user ann", "");
    site.shell.ok("user allow ann Topic:hr%pay", "");
    site.shell.ok("user deny ann Topic:hr.pay", "");
    assert_eq!(ann_reads(&site, "hr.bus", "hr|bus"), [true; 3]);
    assert_eq!(ann_reads(&site, "hr.pay", "hr%pay"), [false; 3]);

    let shown = site.shell.ok("user show ann", "");
    assert!(shown.contains("Topic:hr.pay") && shown.contains("Topic:hr%pay"), "{shown}");
    site.shell.fails("user allow ann Topic:.*", "", &["matches nothing", "Topic:.DLQ.*"]);
}

#[test]
fn a_group_has_its_kafka_name_in_policies() {
    let site = secured(&[]);
    site.shell.ok("user create ann", "secret");
    site.shell.ok("user allow ann Group:shop.* Group:app:v1", "");
    site.shell.ok("user deny ann Group:shop.audit Group:shop.eu:*", "");

    let mut client = signed_in(&site, "ann");
    for (group, is_allowed) in [
        ("shop.billing", true),
        ("app:v1", true),
        ("app:v2", false),
        ("shop.audit", false),
        ("shop.eu:billing", false),
    ] {
        let found = client.call(3, &FindCoordinatorRequest::default().with_key(text(group)));
        let is_refused = answer(found.error_code, ()) == Err(GroupAuthorizationFailed);
        let checked = site.shell.json(&format!("user check ann Group:{group} Sub"));
        assert_eq!([!is_refused, checked[0]["allowed"] == true], [is_allowed; 2], "{group}");
    }
}

#[test]
fn a_connection_is_served_only_while_its_credentials_are_valid() {
    let site = secured(&[]);
    let mut client = site.client();
    client.call(3, &ApiVersionsRequest::default());
    client.send(12, &MetadataRequest::default());
    assert!(client.is_closed());
    let mut client = site.client();
    client.stream.write_all(b"\0\x01\0\x01\0\x12\0\0\0\0\0\0").unwrap();
    assert!(client.is_closed(), "a request above 64 KiB");
    for (user, password) in [("root", "wrong"), ("nobody", "secret")] {
        let mut client = site.client();
        assert_eq!(client.log_in(user, password), Err(SaslAuthenticationFailed));
        assert!(client.is_closed());
    }
    site.shell.ok("user create ann", "secret");
    let mut client = signed_in(&site, "ann");
    assert!(client.list().is_empty());
    site.shell.ok("user delete ann --yes", "");
    client.send(12, &MetadataRequest::default());
    assert!(client.is_closed());
}

#[test]
fn scram_checks_the_password_also_in_the_frames_of_the_first_handshake() {
    let site = secured(&[]);
    site.shell.ok("user password root --keep-old", "newer");
    for mechanism in [Mechanism::ScramSha256, Mechanism::ScramSha512] {
        for (user, password) in
            [("root", "secret"), ("root", "newer"), ("root", "wrong"), ("nobody", "wrong")]
        {
            let mut client = site.client();
            let scram = Scram::new(mechanism, user, "n").unwrap();
            client.call(0, &SaslHandshakeRequest::default().with_mechanism(text(mechanism.name())));
            client.write_frame(scram.first_message().as_bytes()).unwrap();
            let challenge = String::from_utf8(client.read_frame().unwrap().into()).unwrap();
            let (proof, expected) = scram.answer(password, &challenge).unwrap();
            client.write_frame(proof.as_bytes()).unwrap();
            if password != "wrong" {
                assert_eq!(client.read_frame().unwrap(), expected);
                assert!(client.list().is_empty());
            } else {
                assert!(client.is_closed());
            }
        }
    }
}

#[test]
fn quotas_delay_producers_and_the_permissive_mode_serves_those_without_a_user() {
    let quotas = ("quotas", "User:root messages=20; Topic:slow messages=20");
    let site = secured(&[quotas, ("auth.mode", "permissive")]);
    assert_eq!(site.client().log_in("root", "wrong"), Err(SaslAuthenticationFailed));
    for (mut client, topic) in [(site.client(), "slow"), (signed_in(&site, "root"), "fast")] {
        retry(|| client.create(topic, 1, &[]));
        wait_until("a delayed response", || {
            let response = client.call(9, &produce_request(topic, 0, plain(&vec![record(1); 20])));
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            response.throttle_time_ms > 0
        });
    }
}

#[test]
fn temporary_keys_have_the_roles_of_their_person() {
    let cluster = auth::Credentials::new("cluster", "cluster-secret");
    let site = secured(&[("innerClientAuthenticationCredentials", &cluster.text())]);
    retry(|| signed_in(&site, "root").create("pay", 1, &[]));
    let issuer = auth::Access::new(Some(cluster));
    for (role, read) in [("viewer", Err(TopicAuthorizationFailed)), ("reader", Ok(()))] {
        site.shell.ok(&format!("user role grant {role} --user sso:{role}"), "");
        let [expired, valid] = [1, i64::MAX].map(|ms| issuer.issue(role, &[], ms).unwrap());
        assert!(site.client().log_in(&expired.access_key, expired.secret.reveal()).is_err());
        let mut client = site.client();
        client.log_in(&valid.access_key, valid.secret.reveal()).unwrap();
        assert_eq!(client.list(), ["pay"]);
        assert_eq!(client.read("pay", 0, 0).map(drop), read);
    }
}
