//! Groups whose lanes give a part of the messages to chosen consumers.

use std::collections::BTreeSet;

use protocol::header::pop::PopMessage;
use protocol::lanes::{self, Lane, Lanes};
use protocol::properties;
use rand::RngExt as _;
use serde_json::json;

use super::{QUEUES, accepted, assert_refused, pop_by, seeded, send_request};
use crate::consumer::{GROUP, Got, TOPIC, bodies};
use crate::stage::Stage;

/// The consumer of each lane, by its index.
const CONSUMERS: [&str; 2] = ["stable", "canary-1"];
const KEYS: usize = 10;

fn with_share(share: u8) -> Lane {
    let clients = vec!["canary-*".to_owned()];
    Lane { name: "canary".to_owned(), share: Some(share), clients, ..Lane::default() }
}

fn with_filter(filter: &str) -> Lane {
    Lane { share: None, filter: Some(filter.to_owned()), ..with_share(0) }
}

impl Stage {
    async fn with_lane(lane: Lane) -> Self {
        let stage = Self::stepped(tempfile::tempdir().unwrap());
        accepted(stage.change_topic(TOPIC, "").await);
        stage.set_lane(lane).await;
        stage.report_consumers(&CONSUMERS).await;
        stage
    }

    async fn set_lane(&self, lane: Lane) {
        accepted(self.change_group(json!({"+lanes": lanes::encode(&[lane])})).await);
    }

    /// Sends one message for each region, which is also its body.
    async fn send_regions(&self, regions: &[&str]) {
        for region in regions {
            accepted(self.call(send_request(TOPIC, 0, region, &[("region", region)])).await);
        }
    }
}

/// A message is its number. Its key is the remainder of that number.
#[derive(Default)]
struct Model {
    is_ordered: bool,
    lanes: Option<Lanes>,
    waiting: BTreeSet<usize>,
    /// The responses that are not acknowledged.
    held: Vec<Vec<Got>>,
}

fn number(got: &Got) -> usize {
    got.body.parse().unwrap()
}

impl Model {
    /// Pops for the consumer of a lane, and checks that it may have the messages.
    async fn pop(&mut self, stage: &Stage, lane: usize, max_msg_nums: i32) {
        let order = Some(self.is_ordered);
        let got = stage.pop(&PopMessage { order, max_msg_nums, ..pop_by(CONSUMERS[lane]) }).await;
        for message in got.iter().map(number) {
            assert!(self.waiting.remove(&message), "{message} is delivered twice");
            let key = (message % KEYS).to_string();
            if let Some(lanes) = &self.lanes {
                let own = lanes.of_message(&properties::encode([("__SHARDINGKEY", &*key)]), 0);
                assert_eq!(usize::from(own), lane, "the lane of {message}");
            }

            let held = self.held.iter().flatten().map(number);
            let mut before = self.waiting.range(..message).copied().chain(held);
            let blocking = before.find(|other| self.is_ordered && other % KEYS == message % KEYS);
            assert_eq!(blocking, None, "{message} is out of order");
        }
        if !got.is_empty() {
            self.held.push(got);
        }
    }
}

async fn check_lanes(is_ordered: bool) {
    let mut random = seeded();
    let mut stage = Stage::with_lane(with_share(50)).await;
    let mut model =
        Model { is_ordered, lanes: Lanes::new(vec![with_share(50)]).ok(), ..Model::default() };

    for step in 0..600 {
        match random.random_range(0..40) {
            0 => {
                stage = stage.restarted().await;
                stage.report_consumers(&CONSUMERS).await;
            }
            1 if model.lanes.take().is_some() => {
                accepted(stage.change_group(json!({"-lanes": ""})).await);
            }
            1..4 => {
                let lane = with_share(random.random_range(0..=100));
                model.lanes = Lanes::new(vec![lane.clone()]).ok();
                stage.set_lane(lane).await;
            }
            4..16 => model.pop(&stage, random.random_range(0..2), random.random_range(1..5)).await,
            16..24 if !model.held.is_empty() => {
                let got = model.held.swap_remove(random.random_range(0..model.held.len()));
                if !is_ordered && got[0].times == 0 && random.random_bool(0.3) {
                    stage.give_back(&got[0]).await;
                    model.waiting.insert(number(&got[0]));
                    stage.ack_all(&got[1..]).await;
                } else {
                    stage.ack_all(&got).await;
                }
            }
            _ => {
                let key = random.random_range(0..KEYS);
                let message = step * KEYS + key;
                let group = [("__SHARDINGKEY", &*key.to_string())];
                let send = send_request(TOPIC, key as i32 % QUEUES, &message.to_string(), &group);
                accepted(stage.call(send).await);
                model.waiting.insert(message);
            }
        }
    }

    for turn in 0..200 {
        model.pop(&stage, turn % 2, 32).await;
        stage.ack_all(&std::mem::take(&mut model.held).concat()).await;
    }
    assert_eq!(model.waiting, BTreeSet::new(), "these messages were never delivered");
    assert_eq!(stage.committed(0).await + stage.committed(1).await, stage.count_stored(TOPIC));
    stage.end().await;
}

#[tokio::test]
async fn no_change_of_the_lanes_loses_or_repeats_a_message_or_gives_it_to_another_lane() {
    check_lanes(false).await;
}

#[tokio::test]
async fn no_change_of_the_lanes_breaks_the_order_of_a_message_group() {
    check_lanes(true).await;
}

#[tokio::test]
async fn a_user_enters_a_lane_that_has_a_filter_and_waiting_uses_no_attempt() {
    let users = vec!["next".to_owned()];
    let stage = Stage::with_lane(Lane { users, ..with_filter("region = 'eu'") }).await;
    stage.send_regions(&["eu", "us", "eu", "asia"]).await;
    assert_eq!(bodies(&stage.pop(&pop_by("stable")).await), ["asia", "us"]);

    let got =
        stage.pop(&PopMessage { client_user: Some("next".to_owned()), ..pop_by("pod") }).await;
    assert_eq!(bodies(&got), ["eu", "eu"]);
    assert!(got.iter().all(|got| got.times == 0));
    stage.end().await;
}

#[tokio::test]
async fn a_waiting_pop_of_the_main_lane_gets_the_messages_of_a_lane_whose_consumer_has_left() {
    let fallback = async |order| {
        let stage = Stage::with_lane(with_filter("region = 'eu'")).await;
        let main = PopMessage { order: Some(order), ..pop_by("stable") };
        stage.send_regions(&["eu"]).await;
        assert!(stage.pop(&main).await.is_empty());

        stage.report_consumers(&["stable"]).await;
        let got = stage.pop(&PopMessage { poll_time: 50_000, ..main }).await;
        assert_eq!((bodies(&got), got[0].times), (vec!["eu"], 0), "ordered: {order}");
        stage.end().await;
    };
    tokio::join!(fallback(false), fallback(true));
}

#[tokio::test]
async fn a_group_that_is_created_again_has_its_new_lanes() {
    let stage = Stage::with_lane(with_filter("region = 'eu'")).await;
    assert!(stage.pop(&pop_by("canary-1")).await.is_empty());
    stage.delete_group().await;
    stage.set_lane(with_filter("region = 'us'")).await;

    stage.send_regions(&["eu", "us"]).await;
    assert_eq!(bodies(&stage.pop(&pop_by("canary-1")).await), ["us"]);
    stage.end().await;
}

#[tokio::test]
async fn a_request_that_would_ignore_or_break_the_lanes_is_refused_with_the_reason() {
    let stage = Stage::with_lane(with_share(5)).await;
    assert_refused(&stage.pull_first_queue(GROUP).await, "need consumers that pop");
    for (attributes, words) in [
        (json!({"+message.model": "BROADCASTING"}), "cannot have lanes"),
        (json!({"+lanes": "canary"}), "malformed"),
        (json!({"+lanes": lanes::encode(&[with_share(101)])}), "the limit is 100 %"),
    ] {
        assert_refused(&stage.change_group(attributes).await, words);
    }
    stage.end().await;
}
