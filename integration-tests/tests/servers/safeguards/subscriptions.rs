//! Each member of a group that pulls has its own subscription, and no member passes the messages of another.

use integration_tests::ask;
use integration_tests::wire::{Wire, bodies};
use protocol::body::{ConsumerData, HeartbeatData, MessageModel, SubscriptionData};
use protocol::header::client::GetConsumerListByGroup;
use protocol::header::pull::PullMessage;
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use serde_json::{Value, json};

use super::server::{Server, send};

/// A server whose topic `orders` has the messages `1` to `4`.
fn shop() -> Server {
    let server = Server::start(&[]);
    server.ok("topic create orders --queues 1");
    server.ok("group create billing");
    for (body, tag) in [("1", "paid"), ("2", "seen"), ("3", "refunded"), ("4", "paid")] {
        send(&mut server.wire(), ("orders", 0), &[("TAGS", tag)], body);
    }
    server
}

fn join(server: &Server, client: &str, message_model: MessageModel, filter: &str) -> Wire {
    let subscription = SubscriptionData {
        topic: "orders".to_owned(),
        sub_string: filter.to_owned(),
        expression_type: if filter.contains('=') { "SQL92" } else { "TAG" }.to_owned(),
        ..Default::default()
    };
    let group = ConsumerData {
        group_name: "billing".to_owned(),
        message_model,
        subscription_data_set: vec![subscription],
        ..Default::default()
    };
    let client_id = client.to_owned();
    let data = HeartbeatData { client_id, consumer_data_set: vec![group], ..Default::default() };

    let mut wire = server.wire();
    wire.ask_plain(RequestCode::Heartbeat, json::write(&data, Dialect::Standard)).unwrap();
    wire
}

/// A pull without a filter, as a push consumer sends it. Returns the code, the bodies and the next offset.
fn pull(member: &mut Wire, from: i64, sub_version: i64) -> (ReplyCode, String, i64) {
    let everything = ask::pull(&("billing".to_owned(), "orders".to_owned(), 0), from);
    send_pull(member, &PullMessage { sys_flag: 0, subscription: None, sub_version, ..everything })
}

fn send_pull(member: &mut Wire, request: &PullMessage) -> (ReplyCode, String, i64) {
    let reply = member.call(ask::request(request)).unwrap();
    let next = reply.fields.get("nextBeginOffset").unwrap().parse().unwrap();
    (ReplyCode::from_wire(reply.code).unwrap(), bodies(&reply.body).concat(), next)
}

fn found(bodies: &str, next: i64) -> (ReplyCode, String, i64) {
    (ReplyCode::Success, bodies.to_owned(), next)
}

#[test]
fn a_member_stops_before_a_new_tag_and_its_queues_go_to_the_member_that_selects_it() {
    let server = shop();
    let mut old = join(&server, "old", MessageModel::Clustering, "paid");
    assert_eq!(pull(&mut old, 0, 0), found("14", 4));

    let mut new = join(&server, "new", MessageModel::Clustering, "paid||refunded");
    assert_eq!(pull(&mut old, 0, 0), found("1", 2));
    assert_eq!(pull(&mut old, 2, 0), (ReplyCode::PullNotFound, String::new(), 2));
    assert_eq!(pull(&mut new, 2, 0), found("34", 4));

    let list = GetConsumerListByGroup { consumer_group: "billing".to_owned() };
    let list: Value = serde_json::from_slice(&old.call(ask::request(&list)).unwrap().body).unwrap();
    assert_eq!(list["consumerIdList"], json!(["new"]));

    let members = server.json("group members billing");
    let shown = |client: &str| {
        let member = members.as_array().unwrap().iter().find(|it| it["client"] == client);
        member.unwrap()["subscriptions"].clone()
    };
    assert_eq!(shown("old"), json!(["orders:paid"]));
    assert_eq!(shown("new"), json!(["orders:paid||refunded"]));
}

#[test]
fn a_member_with_an_sql_filter_gets_what_any_member_selects() {
    let server = shop();
    let mut old = join(&server, "old", MessageModel::Clustering, "TAGS = 'paid'");
    let _new = join(&server, "new", MessageModel::Clustering, "TAGS = 'refunded'");
    assert_eq!(pull(&mut old, 0, 0), found("134", 4));
}

#[test]
fn a_pull_that_is_newer_than_its_heartbeat_gets_all_tags() {
    let server = shop();
    let mut member = join(&server, "one", MessageModel::Clustering, "paid");
    assert_eq!(pull(&mut member, 0, 1), found("1234", 4));
}

#[test]
fn a_new_member_with_an_sql_filter_is_served_although_its_pull_is_newer() {
    let server = shop();
    let mut member = join(&server, "one", MessageModel::Clustering, "TAGS = 'paid'");
    let request = PullMessage {
        sys_flag: 0,
        subscription: None,
        sub_version: 1,
        expression_type: Some("SQL92".to_owned()),
        ..ask::pull(&("billing".to_owned(), "orders".to_owned(), 0), 0)
    };
    assert_eq!(send_pull(&mut member, &request), found("14", 4));
}

#[test]
fn a_reset_reaches_every_broadcasting_member_and_leaves_no_offset() {
    let server = shop();
    let mut members = [("one", "paid"), ("two", "refunded")]
        .map(|(client, tags)| join(&server, client, MessageModel::Broadcasting, tags));
    server.ok("group reset billing --topic orders --to start --yes");

    for (member, expected) in members.iter_mut().zip(["14", "3"]) {
        assert_eq!(pull(member, 4, 0), (ReplyCode::PullOffsetMoved, String::new(), 0));
        assert_eq!(pull(member, 0, 0), found(expected, 4));
    }
    let offsets = server.wire().ask_plain(RequestCode::GetAllConsumerOffset, Vec::new()).unwrap();
    let offsets = String::from_utf8(offsets).unwrap();
    assert!(
        offsets.contains("\"groupTopicMap\":{") && !offsets.contains("\"billing\""),
        "{offsets}"
    );
}

#[test]
fn a_new_group_starts_after_a_purge_if_the_later_messages_are_recent() {
    let server = shop();
    server.ok("topic purge orders --yes");
    send(&mut server.wire(), ("orders", 0), &[], "5");
    send(&mut server.wire(), ("orders", 0), &[], "6");

    let query = ask::query_offset(&("new".to_owned(), "orders".to_owned(), 0));
    assert_eq!(server.wire().ask(&query).unwrap().0.offset, 4);
}

#[test]
fn a_cluster_file_cannot_have_negative_retries_and_needs_no_type_of_policy() {
    let server = Server::start(&[]);
    server.refuses("apply -f -", "groups: [{name: g, retries: -1}]", "retries is -1");

    let file = "groups: [{name: g, retryPolicy: {exponentialRetryPolicy: {initial: 60000}}}]";
    assert!(server.run("apply -f -", file).is_ok);
    assert!(server.ok("tools admin getConsumerConfig -g g").contains("type=EXPONENTIAL"));
}
