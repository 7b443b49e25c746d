//! Groups in which every instance receives every message.

use std::collections::{BTreeMap, BTreeSet};

use broker_core::pop::{broadcast, retries};
use broker_state::events::Event;
use protocol::broadcast::{EXPIRY_MS, InstanceProgress};
use protocol::frame::Command;
use protocol::header::pop::{JoinBroadcast, LeaveBroadcast, ListInstances, PopMessage};
use protocol::name;
use protocol::request::RequestCode;
use rand::RngExt as _;
use serde_json::json;

use super::{QUEUES, accepted, assert_refused, let_clock_advance, pop_by, seeded, send_request};
use crate::consumer::{GROUP, Got, TOPIC, bodies, pop_request};
use crate::stage::Stage;

impl Stage {
    async fn broadcasting(instances: &[&str]) -> Self {
        let stage = Self::stepped(tempfile::tempdir().unwrap());
        accepted(stage.change_topic(TOPIC, "").await);
        stage.set_model("BROADCASTING").await;
        for instance in instances {
            stage.join(instance, 0).await;
        }
        stage
    }

    async fn set_model(&self, model: &str) {
        let_clock_advance().await;
        accepted(self.change_group(json!({"+message.model": model})).await);
    }

    async fn join(&self, instance: &str, client_age_ms: i64) {
        let_clock_advance().await;
        let join = JoinBroadcast {
            consumer_group: GROUP.to_owned(),
            topic: TOPIC.to_owned(),
            client_id: instance.to_owned(),
            client_age_ms,
        };
        accepted(self.call(Command::request(RequestCode::JoinBroadcast.to_wire(), &join)).await);
    }

    async fn leave(&self, instance: &str) {
        let leave =
            LeaveBroadcast { consumer_group: GROUP.to_owned(), client_id: instance.to_owned() };
        accepted(self.call(Command::request(RequestCode::LeaveBroadcast.to_wire(), &leave)).await);
    }

    /// The name and the lag of each instance, in the order of the names.
    async fn lags(&self) -> Vec<String> {
        let list = ListInstances { consumer_group: GROUP.to_owned(), client_id: None };
        let reply = self.call(Command::request(RequestCode::ListInstances.to_wire(), &list)).await;
        let mut all: Vec<InstanceProgress> = serde_json::from_slice(&accepted(reply).body).unwrap();
        all.sort_by(|one, other| one.instance.cmp(&other.instance));
        all.iter().map(|it| format!("{} {}", it.instance, it.lag)).collect()
    }

    /// Pops and acknowledges the messages of an instance.
    async fn consume(&self, instance: &str) -> String {
        let got = self.pop(&pop_by(instance)).await;
        self.ack_all(&got).await;
        bodies(&got).join(" ")
    }
}

/// The messages that an instance has not acknowledged.
#[derive(Default)]
struct Unacknowledged {
    /// By queue and offset.
    waiting: BTreeSet<(i32, i64)>,
    held: Vec<Got>,
}

impl Unacknowledged {
    fn all(&self) -> impl Iterator<Item = (i32, i64)> {
        self.held.iter().map(|got| (got.queue_id, got.offset)).chain(self.waiting.iter().copied())
    }
}

#[tokio::test]
async fn each_instance_gets_each_message_since_it_joined_once_also_across_restarts() {
    let mut random = seeded();
    let mut stage = Stage::broadcasting(&["a"]).await;
    let mut model = BTreeMap::from([("a", Unacknowledged::default())]);
    let mut ends = [0; QUEUES as usize];
    broadcast::step(&stage.broker);

    for step in 0..500 {
        let name = ["a", "b", "c"][random.random_range(0..3)];
        match (random.random_range(0..30), model.get_mut(name)) {
            (0, _) => stage = stage.restarted().await,
            (1, _) => {
                stage.leave(name).await;
                model.remove(name);
            }
            (2..5, _) => {
                stage.join(name, 0).await;
                model.entry(name).or_default();
            }
            (5..8, _) => {
                broadcast::step(&stage.broker);
                for (queue_id, end) in (0..).zip(ends) {
                    let all = model.values().flat_map(Unacknowledged::all);
                    let slowest = all.filter(|(of, _)| *of == queue_id).map(|(_, at)| at).min();
                    let committed = stage.committed(queue_id).await;
                    assert_eq!(committed, slowest.unwrap_or(end), "step {step}");
                }
            }
            (8..14, Some(own)) => {
                let max = random.random_range(1..4);
                let got = stage.pop(&PopMessage { max_msg_nums: max as i32, ..pop_by(name) }).await;
                assert_eq!(got.len(), own.waiting.len().min(max), "step {step}");
                for got in got {
                    assert!(
                        own.waiting.remove(&(got.queue_id, got.offset)),
                        "step {step}: {got:?}"
                    );
                    own.held.push(got);
                }
            }
            (14..25, Some(own)) if !own.held.is_empty() => {
                let got = own.held.swap_remove(random.random_range(0..own.held.len()));
                if got.times == 0 && random.random_bool(0.2) {
                    stage.give_back(&got).await;
                    own.waiting.insert((got.queue_id, got.offset));
                } else {
                    stage.ack_all(&[got]).await;
                }
            }
            (22.., _) => {
                let queue_id = random.random_range(0..QUEUES);
                stage.send(queue_id, "message", "t").await;
                let end = &mut ends[queue_id as usize];
                for own in model.values_mut() {
                    own.waiting.insert((queue_id, *end));
                }
                *end += 1;
            }
            _ => {}
        }

        let lags = model.iter().map(|(name, own)| format!("{name} {}", own.all().count()));
        assert_eq!(stage.lags().await, Vec::from_iter(lags), "step {step}");
    }
    stage.end().await;
}

#[tokio::test]
async fn an_instance_starts_at_its_connection_but_not_before_the_group_broadcasts() {
    let stage = Stage::broadcasting(&[]).await;
    stage.set_model("CLUSTERING").await;
    stage.send(0, "shared", "t").await;
    stage.set_model("BROADCASTING").await;
    stage.send(0, "early", "t").await;

    stage.join("old", 3_600_000).await;
    stage.join("new", 0).await;
    stage.send(1, "late", "t").await;
    assert_eq!(stage.consume("old").await, "early late");
    assert_eq!(stage.consume("new").await, "late");
    stage.end().await;
}

#[tokio::test]
async fn an_instance_that_has_only_joined_misses_nothing_after_a_kill_or_in_a_new_queue() {
    let stage = Stage::broadcasting(&["a"]).await;
    stage.send(0, "before", "t").await;

    let stage = Stage::stepped(stage.end().await);
    assert_eq!(stage.consume("a").await, "before");

    stage.topic(3).await;
    stage.send(2, "new-queue", "t").await;
    let_clock_advance().await;
    assert_eq!(stage.consume("a").await, "new-queue");
    stage.end().await;
}

#[tokio::test]
async fn a_message_wakes_every_waiting_instance() {
    let stage = Stage::broadcasting(&["a", "b"]).await;
    let [a, b] = ["a", "b"].map(|name| PopMessage { poll_time: 50_000, ..pop_by(name) });
    let instances = stage.broker.state.pops.find(GROUP, TOPIC).unwrap().instances();
    let (a, b, ()) = tokio::join!(stage.pop(&a), stage.pop(&b), async {
        while instances.iter().any(|instance| instance.wait_queues.waiting() == 0) {
            tokio::task::yield_now().await;
        }
        stage.send(1, "news", "t").await;
    });
    assert_eq!([bodies(&a), bodies(&b)], [["news"], ["news"]]);
    stage.end().await;
}

#[tokio::test]
async fn only_the_position_of_an_absent_instance_expires() {
    let stage = Stage::broadcasting(&["absent", "connected"]).await;
    stage.report_consumers(&["connected"]).await;
    stage.send(0, "kept", "t").await;
    // A request could not set so short a time.
    let mut config = (*stage.broker.state.groups.get(GROUP).unwrap()).clone();
    config.attributes.insert(EXPIRY_MS.to_owned(), "2000".to_owned());
    stage.broker.record(&[Event::Group(config)]).unwrap();

    while stage.lags().await.len() == 2 {
        let_clock_advance().await;
        broadcast::step(&stage.broker);
    }
    assert_eq!(stage.lags().await, ["connected 1"]);

    let stage = stage.restarted().await;
    assert_eq!(stage.consume("connected").await, "kept");
    assert_eq!(stage.consume("absent").await, "");
    stage.end().await;
}

#[tokio::test]
async fn the_retries_and_the_dead_letter_of_one_instance_do_not_touch_another() {
    let stage = Stage::broadcasting(&["failing", "healthy", "slow"]).await;
    stage.allow_one_retry().await;
    stage.send(0, "poison", "t").await;
    assert_eq!(stage.consume("healthy").await, "poison");
    for times in 0..2 {
        let got = stage.pop(&pop_by("failing")).await;
        assert_eq!((bodies(&got), got[0].times), (vec!["poison"], times));
        stage.give_back(&got[0]).await;
    }

    assert_eq!(stage.consume("failing").await, "");
    while stage.lags().await != ["failing 0", "healthy 0", "slow 1"] {
        let_clock_advance().await;
    }
    assert_eq!(stage.count_stored(&name::dead_letter_topic(GROUP)), 1);
    assert_eq!(stage.consume("healthy").await, "");
    assert_eq!(stage.pop(&pop_by("slow")).await[0].times, 0);
    stage.end().await;
}

#[tokio::test]
async fn a_redriven_message_also_reaches_an_instance_that_asks_later() {
    let stage = Stage::broadcasting(&["early", "late"]).await;
    let redriven = send_request(&name::retry_topic(GROUP), 0, "again", &[("RETRY_TOPIC", TOPIC)]);
    accepted(stage.call(redriven).await);

    assert_eq!(stage.consume("early").await, "again");
    broadcast::step(&stage.broker);
    retries::commit(&stage.broker);
    assert_eq!(stage.consume("late").await, "again");
    stage.end().await;
}

#[tokio::test]
async fn a_message_group_waits_only_at_the_instance_that_holds_it() {
    let stage = Stage::broadcasting(&["fast", "slow"]).await;
    for body in ["a1", "a2", "b1"] {
        accepted(stage.call(send_request(TOPIC, 0, body, &[("__SHARDINGKEY", &body[..1])])).await);
    }
    let in_order =
        |name, max_msg_nums| PopMessage { order: Some(true), max_msg_nums, ..pop_by(name) };

    let held = stage.pop(&in_order("slow", 1)).await;
    assert_eq!(bodies(&stage.pop(&in_order("slow", 32)).await), ["b1"]);
    let all = stage.pop(&in_order("fast", 32)).await;
    assert_eq!(bodies(&all), ["a1", "a2", "b1"]);
    stage.ack_all(&all).await;

    let stage = stage.restarted().await;
    assert!(stage.pop(&in_order("slow", 32)).await.is_empty());
    stage.ack_all(&held).await;
    assert_eq!(bodies(&stage.pop(&in_order("slow", 32)).await), ["a2"]);
    stage.end().await;
}

#[tokio::test]
async fn a_group_that_stops_broadcasting_continues_at_its_slowest_instance() {
    let stage = Stage::broadcasting(&["fast", "slow"]).await;
    stage.send(0, "1", "t").await;
    assert_eq!(stage.consume("slow").await, "1");
    stage.send(0, "2", "t").await;
    assert_eq!(stage.consume("fast").await, "1 2");
    broadcast::step(&stage.broker);

    stage.set_model("CLUSTERING").await;
    let stage = stage.restarted().await;
    assert_eq!(stage.lags().await, [""; 0]);
    assert_eq!(stage.consume("fast").await, "2");
    assert_eq!(stage.consume("slow").await, "");
    stage.end().await;
}

#[tokio::test]
async fn a_group_that_has_only_pulled_has_no_lag_once_it_broadcasts() {
    let stage = Stage::broadcasting(&[]).await;
    stage.send(0, "unread", "t").await;
    stage.broker.state.offsets.commit_with_pull(GROUP, TOPIC, 0, 0);
    broadcast::step(&stage.broker);
    assert_eq!(stage.committed(0).await, 1);
    stage.end().await;
}

#[tokio::test]
async fn the_instances_end_with_their_group() {
    let stage = Stage::broadcasting(&["a"]).await;
    stage.send(0, "old", "t").await;
    stage.delete_group().await;
    stage.set_model("BROADCASTING").await;
    assert_eq!(stage.lags().await, [""; 0]);
    stage.end().await;
}

#[tokio::test]
async fn a_request_that_cannot_broadcast_is_refused_with_the_reason() {
    let stage = Stage::broadcasting(&[]).await;
    assert_refused(&stage.pop_raw(&pop_request()).await, "names no instance");
    assert_refused(&stage.pop_raw(&pop_by(&"x".repeat(257))).await, "at most 256 bytes");
    assert_refused(&stage.pull_first_queue(GROUP).await, "message model BROADCASTING");
    for (attributes, words) in [
        (json!({"+message.model": "ALL"}), "message.model"),
        (json!({"+broadcast.expiry.ms": "9999"}), "broadcast.expiry.ms"),
        (json!({"+lite.bind.topic": TOPIC}), "lite topics"),
    ] {
        assert_refused(&stage.change_group(attributes).await, words);
    }
    assert_eq!(stage.lags().await, [""; 0]);
    stage.end().await;
}
