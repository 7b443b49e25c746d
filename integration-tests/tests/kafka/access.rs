//! Authentication, permissions, quotas and the audit log.

use std::io::Write as _;

use integration_tests::cluster::wait_until;
use integration_tests::demo::master_address;
use integration_tests::wire::Wire;
use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::*;
use kafka_wire::sasl::{Mechanism, Scram};
use protocol::frame::Command;
use protocol::header::send::Send;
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
        site.shell.ok(&format!("user allow {name} Topic:a%b Cluster:DefaultCluster -a {name}"), "");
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
    for line in
        ["topic create %DLQ%g --yes --queues 1", "user create ann", "user allow ann Topic:* -a Sub"]
    {
        site.shell.ok(line, "secret");
    }
    let mut wire = Wire::connect(master_address(site.shell.nameserver).unwrap()).unwrap();
    let send =
        Send { properties: Some("RETRY_TOPIC\u{1}pay\u{2}"), ..Send::plain("p", "%DLQ%g", 0) };
    let request =
        Command::request(RequestCode::SendMessage.to_wire(), &send).with_body(b"x".to_vec());
    assert_eq!(wire.call(request).unwrap().code, 0);
    let mut client = signed_in(&site, "ann");
    assert_eq!(client.values(".DLQ.g", 0), ["x"]);
    site.shell.ok("user deny ann Topic:pay -a Sub", "");
    assert_eq!(client.read(".DLQ.g", 0, 0), Err(TopicAuthorizationFailed));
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
    for mechanism in [Mechanism::ScramSha256, Mechanism::ScramSha512] {
        for (user, password) in [("root", "secret"), ("root", "wrong"), ("nobody", "wrong")] {
            let (mut client, scram) = (site.client(), Scram::new(mechanism, user, "n").unwrap());
            client.call(0, &SaslHandshakeRequest::default().with_mechanism(text(mechanism.name())));
            client.write_frame(scram.first_message().as_bytes()).unwrap();
            let challenge = String::from_utf8(client.read_frame().unwrap().into()).unwrap();
            let (proof, expected) = scram.answer(password, &challenge).unwrap();
            client.write_frame(proof.as_bytes()).unwrap();
            if password == "secret" {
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
        site.shell.ok(&format!("role grant {role} --user sso:{role}"), "");
        let [expired, valid] = [1, i64::MAX].map(|ms| issuer.issue(role, &[], ms).unwrap());
        assert!(site.client().log_in(&expired.access_key, expired.secret.reveal()).is_err());
        let mut client = site.client();
        client.log_in(&valid.access_key, valid.secret.reveal()).unwrap();
        assert_eq!(client.list(), ["pay"]);
        assert_eq!(client.read("pay", 0, 0).map(drop), read);
    }
}
