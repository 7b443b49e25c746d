//! Topics that record each delivery and its outcome.

use protocol::body::{DeliveryOutcome, RecordedDelivery};
use protocol::frame::Command;
use protocol::header::pop::{GetDeliveries, PopMessage};
use protocol::request::RequestCode;
use rand::RngExt as _;
use serde_json::json;

use super::{accepted, let_clock_advance, pop_by, seeded};
use crate::consumer::{GROUP, Got, TOPIC, records};
use crate::stage::Stage;

/// The client, the attempt and the outcome of a delivery.
type Summary = (String, i32, DeliveryOutcome);

impl Stage {
    async fn recording() -> Self {
        let stage = Self::new().await;
        accepted(stage.change_topic(TOPIC, "+record.deliveries=true").await);
        stage
    }

    /// The deliveries of a message in queue 0.
    async fn deliveries(&self, offset: i64) -> Vec<RecordedDelivery> {
        let get = GetDeliveries { topic: TOPIC.to_owned(), queue_id: 0, offset, stored_ms: 0 };
        let reply = self.call(Command::request(RequestCode::GetDeliveries.to_wire(), &get)).await;
        serde_json::from_slice(&accepted(reply).body).unwrap()
    }

    async fn summaries(&self, offset: i64) -> Vec<Summary> {
        let all = self.deliveries(offset).await;
        all.into_iter().map(|it| (it.client, it.attempt, it.outcome)).collect()
    }
}

#[tokio::test]
async fn each_pop_is_recorded_with_its_client_attempt_and_outcome_also_across_restarts() {
    use DeliveryOutcome::{Acknowledged, Open, Released, Returned};

    // The messages span two keys of the index.
    const MESSAGES: usize = 70;
    let mut random = seeded();
    let mut stage = Stage::recording().await;
    stage.send_all(0, (0..MESSAGES).map(|number| number.to_string())).await;
    let mut model = vec![Vec::<Summary>::new(); MESSAGES];
    let mut held = Vec::<Got>::new();

    for step in 0..250 {
        if step % 100 == 50 {
            stage = Stage::on(stage.end().await).await;
        }
        if held.is_empty() || random.random_bool(0.3) {
            let client = format!("client-{}", random.random_range(0..3));
            let max_msg_nums = random.random_range(1..6);
            for got in stage.pop(&PopMessage { max_msg_nums, ..pop_by(&client) }).await {
                let earlier = &mut model[got.offset as usize];
                let failures = earlier.iter().filter(|(.., outcome)| *outcome == Returned).count();
                earlier.push((client.clone(), failures as i32 + 1, Open));
                held.push(got);
            }
            continue;
        }

        let got = held.swap_remove(random.random_range(0..held.len()));
        let outcome = [Acknowledged, Released, Returned][random.random_range(0..3)];
        let code = match outcome {
            Acknowledged => stage.ack(&got).await,
            _ => stage.hide_or_suspend(&got, 1, outcome == Released).await.0,
        };
        assert_eq!(code, 0, "step {step}");
        model[got.offset as usize].last_mut().unwrap().2 = outcome;
        let_clock_advance().await;
    }

    for (offset, expected) in (0..).zip(model) {
        assert_eq!(stage.summaries(offset).await, expected, "offset {offset}");
    }
    stage.end().await;
}

#[tokio::test]
async fn a_delivery_without_an_answer_expires_and_the_last_one_ends_as_a_dead_letter() {
    let stage = Stage::recording().await;
    stage.allow_one_retry().await;
    stage.send(0, "poison", "t").await;
    let client_user = Some("billing".to_owned());
    let hasty = PopMessage { invisible_time: 1, client_user, ..pop_by("pod") };
    while stage.broker.state.offsets.committed(GROUP, TOPIC, 0) != Some(1) {
        stage.pop(&hasty).await;
        let_clock_advance().await;
    }

    let expected = [(1, DeliveryOutcome::Expired), (2, DeliveryOutcome::Dead)];
    let expected = expected.map(|(attempt, outcome)| ("pod".to_owned(), attempt, outcome));
    assert_eq!(stage.summaries(0).await, expected);
    let last = stage.deliveries(0).await.remove(1);
    assert_eq!((&*last.group, &*last.user), (GROUP, "billing"));
    assert!(last.outcome_ms > Some(last.at_ms), "{last:?}");
    stage.end().await;
}

#[tokio::test]
async fn each_instance_of_a_broadcasting_group_has_its_own_outcome() {
    let stage = Stage::recording().await;
    accepted(stage.change_group(json!({"+message.model": "BROADCASTING"})).await);
    stage.send(0, "news", "t").await;
    let connected = |name| PopMessage { client_age_ms: Some(3_600_000), ..pop_by(name) };
    let first = stage.pop(&connected("a")).await;
    stage.pop(&connected("b")).await;
    stage.ack_all(&first).await;

    let expected = [("a", DeliveryOutcome::Acknowledged), ("b", DeliveryOutcome::Open)];
    let expected = expected.map(|(client, outcome)| (client.to_owned(), 1, outcome));
    assert_eq!(stage.summaries(0).await, expected);
    stage.end().await;
}

#[tokio::test]
async fn pulls_and_the_return_of_a_pulled_message_are_recorded_while_the_setting_is_on() {
    let stage = Stage::recording().await;
    stage.send_all(0, ["kept".to_owned(), "returned".to_owned()]).await;
    let pulled = accepted(stage.pull_first_queue(GROUP).await);
    assert_eq!(stage.send_back(&records(&pulled.body).nth(1).unwrap(), 0).await, 0);

    accepted(stage.change_topic(TOPIC, "+record.deliveries=false").await);
    accepted(stage.pull_first_queue("other").await);
    let popped =
        stage.pop(&PopMessage { consumer_group: "later".to_owned(), ..pop_by("pod") }).await;
    assert_eq!(popped.len(), 2);

    for (offset, outcome) in [(0, DeliveryOutcome::Pulled), (1, DeliveryOutcome::Returned)] {
        assert_eq!(stage.summaries(offset).await, [(String::new(), 1, outcome)]);
    }
    stage.end().await;
}
