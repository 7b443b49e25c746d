//! Responses from which the Java remoting client must be able to build valid receipt handles.

use protocol::frame::Command;
use protocol::header::pop::{ChangeInvisibleTime, KEEP_HANDLE_FIELD, PopMessage};
use protocol::header::send::Send;
use protocol::header::topic::CreateTopic;

use crate::consumer::{GROUP, Got, TOPIC, bodies, pop_request};
use crate::stage::Stage;

async fn send(stage: &Stage, header: &Send<'_>, body: &'static str) {
    let sent = stage.call(Command::request(10, header).with_body(body)).await;
    assert_eq!(sent.code, 0, "{:?}", sent.remark);
}

async fn create(stage: &Stage, topic: CreateTopic) {
    let created = stage.call(Command::request(17, &topic)).await;
    assert_eq!(created.code, 0, "{:?}", created.remark);
}

/// Pops messages with the shortest invisible time, and waits until that time has passed.
async fn pop_and_abandon(stage: &Stage, request: &PopMessage) -> Vec<Got> {
    let got = stage.pop(&PopMessage { invisible_time: 1, ..request.clone() }).await;
    let popped_ms = remoting::clock::now_ms();
    while remoting::clock::now_ms() <= popped_ms + 1 {
        tokio::task::yield_now().await;
    }
    got
}

async fn acknowledge(stage: &Stage, all: &[Got]) {
    for got in all {
        assert_eq!(stage.ack(got).await, 0, "{got:?}");
    }
}

#[tokio::test]
async fn a_priority_queue_with_a_redelivered_and_a_new_message_is_listed_once() {
    for retries_first in ["100", "0"] {
        let settings = [("popFromRetryProbabilityForPriority", retries_first)];
        let stage = Stage::with(tempfile::tempdir().unwrap(), &settings).await;
        let attributes = Some("+message.type=PRIORITY".to_owned());
        create(&stage, CreateTopic { attributes, ..CreateTopic::plain(TOPIC, 8) }).await;
        stage.send(7, "again", "t").await;
        assert_eq!(bodies(&pop_and_abandon(&stage, &pop_request()).await), ["again"]);
        stage.send(7, "high", "t").await;
        stage.send(6, "low", "t").await;
        let got = stage.pop(&pop_request()).await;
        let order: Vec<&str> = got.iter().map(|got| got.body.as_str()).collect();
        let expected = if retries_first == "100" {
            ["again", "high", "low"]
        } else {
            ["high", "low", "again"]
        };
        assert_eq!(order, expected);
        acknowledge(&stage, &got).await;
        assert_eq!((stage.committed(7).await, stage.committed(6).await), (2, 1));
        stage.end().await;
    }
}

#[tokio::test]
async fn a_message_of_a_light_queue_with_a_reconsume_count_has_a_valid_handle() {
    let stage = Stage::new().await;
    stage.topic(4).await;
    stage.send(2, "not in the light queue", "t").await;
    let properties = Some("INNER_MULTI_DISPATCH\u{1}%LMQ%device");
    let header = Send { properties, ..Send::plain("p", TOPIC, 2) };
    send(&stage, &header, "first").await;
    let request = PopMessage { topic: "%LMQ%device".to_owned(), ..pop_request() };
    assert_eq!(bodies(&pop_and_abandon(&stage, &request).await), ["first"]);
    send(&stage, &header, "new").await;
    send(&stage, &Send { reconsume_times: Some(3), ..header }, "resent").await;
    let got = stage.pop(&request).await;
    let positions: Vec<_> = got.iter().map(|it| (&*it.body, it.offset, it.times)).collect();
    assert_eq!(positions, [("first", 0, 1), ("new", 1, 0), ("resent", 2, 3)]);
    acknowledge(&stage, &got).await;
    assert_eq!(stage.broker.state.offsets.committed(GROUP, "%LMQ%device", 0), Some(3));
    stage.end().await;
}

#[tokio::test]
async fn a_retry_topic_that_is_popped_by_name_has_valid_handles() {
    let stage = Stage::new().await;
    for topic in ["%RETRY%others".to_owned(), format!("%RETRY%{GROUP}")] {
        create(&stage, CreateTopic::plain(&topic, 1)).await;
        send(&stage, &Send::plain("p", &topic, 0), "failed").await;
        let got = stage.pop(&PopMessage { topic: topic.clone(), ..pop_request() }).await;
        assert_eq!(bodies(&got), ["failed"]);
        let (code, renewed) = stage.change_invisible_time(&got[0], 60_000).await;
        assert_eq!(code, 0);
        acknowledge(&stage, &[renewed]).await;
        assert_eq!(stage.broker.state.offsets.committed(GROUP, &topic, 0), Some(1));
    }
    stage.end().await;
}

#[tokio::test]
async fn a_client_with_any_clock_gets_messages_that_have_not_expired_by_that_clock() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    for ahead_ms in [-86_400_000, -2_000, 0, 86_400_000] {
        stage.send(0, "a", "t").await;
        let born_time = remoting::clock::now_ms() + ahead_ms;
        let reply = stage.pop_raw(&PopMessage { born_time, ..pop_request() }).await;
        assert_eq!(reply.code, 0, "{ahead_ms} ms");
        let number = |name| reply.fields.get(name).unwrap().parse::<i64>().unwrap();
        let pop_ms = number("popTime");
        let invisible_ms = number("invisibleTime");
        assert!(
            invisible_ms >= 60_000 && pop_ms + invisible_ms >= born_time + 60_000,
            "{ahead_ms} ms"
        );
        assert!(ahead_ms > 0 || invisible_ms == 60_000);
    }
    stage.end().await;
}

#[tokio::test]
async fn a_renewal_keeps_the_handle_valid_across_a_restart() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    stage.send(0, "a", "t").await;
    let got = pop_and_abandon(&stage, &pop_request()).await;
    let renewal = ChangeInvisibleTime {
        consumer_group: GROUP.to_owned(),
        topic: TOPIC.to_owned(),
        queue_id: 0,
        extra_info: got[0].handle.clone(),
        offset: 0,
        invisible_time: 3_600_000,
        lite_topic: None,
        suspend: false,
    };
    let mut renewal = Command::request(200_053, &renewal);
    renewal.fields = renewal.fields.with(KEEP_HANDLE_FIELD, "true");
    for _repeated in 0..2 {
        assert_eq!(stage.call(renewal.clone()).await.code, 0);
    }
    let stage = Stage::on(stage.end().await).await;
    assert!(stage.pop(&pop_request()).await.is_empty());
    acknowledge(&stage, &got).await;
    assert_eq!(stage.committed(0).await, 1);
    stage.end().await;
}
