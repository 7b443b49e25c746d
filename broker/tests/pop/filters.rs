//! Members of one group that pop with different filters.

use protocol::header::pop::PopMessage;

use crate::consumer::{bodies, pop_request};
use crate::stage::Stage;

fn with(tags: &str) -> PopMessage {
    PopMessage { exp: Some(tags.to_owned()), invisible_time: 600_000, ..pop_request() }
}

/// A queue with five messages, after a pop with `new`. The tags `Aa` and `BB` have the same hash.
async fn stage_after(new: &PopMessage) -> Stage {
    let stage = Stage::new().await;
    stage.topic(1).await;
    assert!(stage.pop(new).await.is_empty());
    for (body, tag) in [("1", "Aa"), ("2", "other"), ("3", "BB"), ("4", "Aa"), ("5", "BB")] {
        stage.send(0, body, tag).await;
    }
    stage
}

#[tokio::test]
async fn a_member_leaves_the_messages_that_only_another_one_selects() {
    let sql = PopMessage { exp_type: Some("SQL92".to_owned()), ..with("TAGS = 'BB'") };
    for new in [with("Aa||BB"), sql] {
        let stage = stage_after(&new).await;
        let old = stage.pop(&with("Aa")).await;
        assert_eq!(bodies(&old), ["1", "4"]);
        stage.send(0, "6", "Aa").await;
        let later = stage.pop(&PopMessage { max_msg_nums: 1, ..with("Aa") }).await;
        assert_eq!(bodies(&later), ["6"], "the waiting messages hold back no others");

        let left = stage.pop(&new).await;
        assert_eq!(bodies(&left), ["3", "5"]);
        assert!(left.iter().all(|got| got.times == 0));

        // A failed message returns only to a member that selects it.
        assert_eq!(stage.change_invisible_time(&left[0], 1).await.0, 0);
        assert!(stage.pop(&PopMessage { poll_time: 200, ..with("Aa") }).await.is_empty());
        let again = stage.pop(&PopMessage { poll_time: 20_000, ..new }).await;
        assert_eq!(bodies(&again), ["3"]);

        for got in old.iter().chain(&later).chain(&left[1..]).chain(&again) {
            assert_eq!(stage.ack(got).await, 0);
        }
        assert_eq!(stage.committed(0).await, 6);
        stage.end().await;
    }
}

#[tokio::test]
async fn an_ordered_member_stops_at_a_message_of_another_one() {
    let [old, new] = ["Aa", "Aa||BB"].map(|tags| PopMessage { order: Some(true), ..with(tags) });
    let stage = stage_after(&new).await;

    let first = stage.pop(&old).await;
    assert_eq!(bodies(&first), ["1"]);
    assert_eq!(stage.ack(&first[0]).await, 0);
    assert!(stage.pop(&old).await.is_empty());
    assert_eq!(bodies(&stage.pop(&new).await), ["3", "4", "5"]);
    stage.end().await;
}

#[tokio::test]
async fn the_first_member_after_a_restart_skips_nothing_of_the_others() {
    let stage = stage_after(&with("Aa||BB")).await;
    assert_eq!(bodies(&stage.pop(&with("Aa")).await), ["1", "4"]);
    let stage = Stage::on(stage.end().await).await;

    stage.send(0, "6", "BB").await;
    assert!(stage.pop(&with("Aa")).await.is_empty());
    assert_eq!(bodies(&stage.pop(&with("Aa||BB")).await), ["3", "5", "6"]);
    stage.end().await;
}
