//! Delivers one message again to one group.

use integration_tests::cluster::wait_until;
use serde_json::json;

use super::{Consumer, run, send, start};

#[test]
fn a_message_is_sent_again_only_to_the_chosen_group() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    for command in
        ["topic create orders", "group create idle", "group create ordered --ordered true"]
    {
        run(server.nameserver, command, "");
    }
    let ids =
        send(&api, "orders", ["a", "b"].map(|it| json!({"body": it, "tag": it, "orderBy": "k"})));
    let [mut billing, mut ordered, mut other] =
        ["billing", "ordered", "other"].map(|group| Consumer::new(server.broker, group, "orders"));
    ordered.request.order = Some(true);
    for consumer in [&mut billing, &mut ordered, &mut other] {
        assert_eq!(consumer.drain(true), ["a", "b"]);
    }
    let resend = |group: &str, query: &str, id: &str| {
        api.send(
            "POST",
            &format!("/v1/groups/{group}/resend{query}"),
            &json!({"topic": "orders", "id": id}),
        )
    };
    assert_eq!(resend("billing", "?dryRun=true", &ids[0]).ok()["id"], ids[0]);
    run(
        server.nameserver,
        &format!("message resend orders {} --group billing --dry-run", ids[0]),
        "",
    );
    resend("billing", "", &ids[1]).ok();
    assert_eq!(billing.drain(true), ["b"]);
    run(server.nameserver, &format!("message resend orders {} --group ordered", ids[0]), "");
    assert_eq!((ordered.drain(true), other.drain(true)), (vec!["a".to_owned()], Vec::new()));
    assert_eq!(api.get("/v1/dead-letters").ok()["total"], 0);

    let retries = || api.get("/v1/topics/%25RETRY%25billing/messages");
    wait_until("the route", || retries().status == 200);
    let copy = retries().ok()["items"][0].clone();
    assert_eq!(
        [&copy["id"], &copy["tag"], &copy["reconsumeTimes"]],
        [&json!(ids[1]), &json!("b"), &json!(0)]
    );

    assert!(
        resend("idle", "", &ids[0]).error(400, "invalid").to_string().contains("does not consume")
    );
    assert_eq!(
        (resend("none", "", &ids[0]).status, resend("billing", "", "none").status),
        (404, 404)
    );
    let delayed = send(&api, "orders", [json!({"body": "later", "delayMs": 3_600_000})]);
    assert!(
        resend("billing", "", &delayed[0]).error(400, "invalid").to_string().contains("is delayed")
    );
}
