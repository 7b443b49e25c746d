//! Ordered pops of messages that have a message group.

use broker_state::pops::message_groups::LOOK_AHEAD_MAX;
use protocol::header::pop::PopMessage;

use super::waits;
use crate::consumer::{bodies, pop_request};
use crate::stage::Stage;

/// Sends messages to queue 0. The letter of a body is its message group, and `-` stands for none.
async fn send(stage: &Stage, bodies: &str) {
    for body in bodies.split(' ') {
        let group = body[..1].trim_start_matches('-');
        stage.send(0, body, &format!("t\u{2}__SHARDINGKEY\u{1}{group}")).await;
    }
}

fn of_queue() -> PopMessage {
    PopMessage { order: Some(true), queue_id: 0, ..pop_request() }
}

fn of_all(max_msg_nums: i32) -> PopMessage {
    PopMessage { order: Some(true), max_msg_nums, ..pop_request() }
}

async fn stage_with(bodies: &str) -> Stage {
    let stage = Stage::new().await;
    stage.topic(1).await;
    send(&stage, bodies).await;
    stage
}

#[tokio::test]
async fn only_the_message_group_of_an_unacknowledged_message_waits_also_after_a_kill() {
    let stage = stage_with("a1 b1 a2 b2 c1 a3").await;
    let a1 = stage.pop(&of_all(1)).await;
    let others = stage.pop(&of_all(32)).await;
    assert_eq!(bodies(&others), ["b1", "b2", "c1"]);
    for got in &others {
        assert_eq!(stage.ack(got).await, 0);
    }
    assert_eq!(stage.committed(0).await, 0);

    let stage = Stage::on(stage.killed().await).await;
    send(&stage, "a4 b3").await;
    let b3 = stage.pop(&of_all(32)).await;
    assert_eq!(bodies(&b3), ["b3"]);

    let waiting = PopMessage { poll_time: 20_000, ..of_all(32) };
    let (rest, ()) = tokio::join!(stage.pop(&waiting), async {
        while !waits(&stage).await {
            tokio::task::yield_now().await;
        }
        assert_eq!(stage.ack(&a1[0]).await, 0);
    });
    assert_eq!(bodies(&rest), ["a2", "a3", "a4"]);
    assert!(rest.iter().all(|got| got.times == 0), "waiting uses no attempt");
    for got in rest.iter().chain(&b3) {
        assert_eq!(stage.ack(got).await, 0);
    }
    assert_eq!(stage.committed(0).await, 8);
    stage.end().await;
}

#[tokio::test]
async fn a_redelivery_repeats_the_later_messages_of_its_own_group_only() {
    let stage = stage_with("a1 b1 a2 b2 c1").await;
    let got = stage.pop(&of_all(32)).await;
    for early in &got[2..] {
        assert_eq!(stage.ack(early).await, 0);
    }
    assert_eq!(stage.change_invisible_time(&got[0], 1).await.0, 0);

    let again = stage.pop(&PopMessage { poll_time: 20_000, ..of_all(32) }).await;
    assert_eq!(bodies(&again), ["a1", "a2"]);
    for got in again.iter().chain(&got[1..2]) {
        assert_eq!(stage.ack(got).await, 0);
    }
    assert_eq!(stage.committed(0).await, 5);
    stage.end().await;
}

#[tokio::test]
async fn a_pop_of_one_queue_gets_one_message_group_and_can_repeat_its_attempt() {
    let stage = stage_with("a1 a2 b1 a3 c1").await;
    let attempt = |id: &str| PopMessage { attempt_id: Some(id.to_owned()), ..of_queue() };
    for (id, expected) in [("1", "a1 a2"), ("2", "b1"), ("1", "a1 a2"), ("3", "c1"), ("4", "")] {
        let got = stage.pop(&attempt(id)).await;
        assert_eq!(bodies(&got).join(" "), expected, "attempt {id}");
        assert!(got.iter().all(|got| got.times == 0));
    }
    stage.end().await;
}

#[tokio::test]
async fn a_message_without_a_group_keeps_the_order_of_the_queue() {
    let stage = stage_with("a1 -1 b1").await;
    for expected in ["a1", "-1", "b1"] {
        let got = stage.pop(&of_all(1)).await;
        assert_eq!(bodies(&got), [expected]);
        assert!(stage.pop(&of_all(32)).await.is_empty(), "behind {expected}");
        assert_eq!(stage.ack(&got[0]).await, 0);
    }
    stage.end().await;
}

#[tokio::test]
async fn a_queue_waits_while_its_look_ahead_is_full() {
    let stage = stage_with(&vec!["a"; LOOK_AHEAD_MAX].join(" ")).await;
    send(&stage, "b1").await;
    let first = stage.pop(&of_all(1)).await;
    assert!(stage.pop(&PopMessage { poll_time: 500, ..of_all(32) }).await.is_empty());

    assert_eq!(stage.ack(&first[0]).await, 0);
    assert_eq!(bodies(&stage.pop(&of_queue()).await), ["a"; 32]);
    let behind = stage.pop(&PopMessage { poll_time: 20_000, ..of_queue() }).await;
    assert_eq!(bodies(&behind), ["b1"]);
    stage.end().await;
}
