//! The settings of topics and groups that decide how messages are stored and delivered.

mod broadcasting;
mod deduplication;
mod lanes;
mod recorded_deliveries;

use std::time::Duration;

use protocol::body::{Connection, ConsumerConnection};
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::pop::PopMessage;
use protocol::header::pull::PullMessage;
use protocol::header::send::Send;
use protocol::level::Level;
use protocol::properties;
use protocol::request::RequestCode;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use remoting::clock;
use serde_json::{Value, json};
use store::{Disk, DiskSpace};
use tempfile::TempDir;

use crate::consumer::{GROUP, Got, TOPIC, pop_request};
use crate::stage::{Stage, request};

const QUEUES: i32 = 2;

/// A failed test shows the seed, and the variable `SEED` repeats it.
#[allow(clippy::print_stdout, reason = "the output of a failed test is shown")]
fn seeded() -> StdRng {
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    StdRng::seed_from_u64(seed)
}

#[track_caller]
fn accepted(reply: Command<'static>) -> Command<'static> {
    assert_eq!(reply.code, 0, "{:?}", reply.remark);
    reply
}

#[track_caller]
fn assert_refused(reply: &Command<'_>, words: &str) {
    let remark = reply.remark.as_deref().unwrap_or_default();
    assert!(reply.code != 0 && remark.contains(words), "{words}: {} {remark}", reply.code);
}

/// Store times and invisible times count whole milliseconds.
async fn let_clock_advance() {
    tokio::time::sleep(Duration::from_millis(3)).await;
}

/// A pop that a proxy makes for a client. Its messages stay invisible for the whole test.
fn pop_by(client: &str) -> PopMessage {
    PopMessage { client_id: Some(client.to_owned()), invisible_time: 3_600_000, ..pop_request() }
}

fn send_request(
    topic: &str,
    queue_id: i32,
    body: &str,
    properties: &[(&str, &str)],
) -> Command<'static> {
    let text = String::from_utf8(properties::encode(properties.iter().copied())).unwrap();
    let send = Send { properties: Some(&text), ..Send::plain("p", topic, queue_id) };
    Command::request(RequestCode::SendMessage.to_wire(), &send).with_body(body.as_bytes())
}

impl Stage {
    /// A broker whose background work is left to the test.
    fn stepped(folder: TempDir) -> Self {
        let disk = Disk::new(|_| Ok(DiskSpace { total_bytes: 1 << 40, available_bytes: 1 << 39 }));
        let stage = Self::without_tasks(folder, disk);
        stage.broker.store.raise_level(Level::NEWEST).unwrap();
        stage
    }

    /// Kills a [`Stage::stepped`] broker once its deliveries are in the log, and starts it again.
    async fn restarted(self) -> Self {
        self.broker.state.pops.write(&self.broker.store, clock::now_ms(), true).unwrap();
        Self::stepped(self.end().await)
    }

    async fn change_topic(&self, topic: &str, attributes: &str) -> Command<'static> {
        let fields = Fields::default()
            .with("topic", topic)
            .with("defaultTopic", "TBW102")
            .with("readQueueNums", QUEUES.to_string())
            .with("writeQueueNums", QUEUES.to_string())
            .with("perm", "6")
            .with("topicFilterType", "SINGLE_TAG")
            .with("attributes", attributes)
            .with("order", "false");
        self.call(request(RequestCode::UpdateTopic.to_wire(), fields, b"")).await
    }

    async fn change_group(&self, attributes: Value) -> Command<'static> {
        let config = json!({"groupName": GROUP, "attributes": attributes});
        self.call(Command::request(200, &Empty {}).with_body(config.to_string().as_bytes())).await
    }

    async fn allow_one_retry(&self) {
        let config = json!({"groupName": GROUP, "retryMaxTimes": 1}).to_string();
        accepted(self.call(Command::request(200, &Empty {}).with_body(config)).await);
    }

    /// Deletes the group, but not its offsets.
    async fn delete_group(&self) {
        let fields = Fields::default().with("groupName", GROUP);
        accepted(self.call(request(207, fields, b"")).await);
    }

    /// Names the connected consumers of the group, as a proxy does.
    async fn report_consumers(&self, clients: &[&str]) {
        let connection =
            |client: &&str| Connection { client_id: (*client).to_owned(), ..Connection::default() };
        let connection_set = clients.iter().map(connection).collect();
        let report = ConsumerConnection { connection_set, ..ConsumerConnection::default() };
        let fields = Fields::default().with("consumerGroup", GROUP);
        let code = RequestCode::ReportGrpcConsumers.to_wire();
        accepted(self.call(request(code, fields, &serde_json::to_vec(&report).unwrap())).await);
    }

    async fn ack_all(&self, messages: &[Got]) {
        for got in messages {
            assert_eq!(self.ack(got).await, 0, "{got:?}");
        }
    }

    /// Makes a message due again.
    async fn give_back(&self, got: &Got) {
        assert_eq!(self.change_invisible_time(got, 1).await.0, 0, "{got:?}");
        let_clock_advance().await;
    }

    async fn pull_first_queue(&self, group: &str) -> Command<'static> {
        self.call(Command::request(11, &PullMessage::everything(group, TOPIC, 0, 0, 32))).await
    }

    /// The number of messages in all queues of a topic.
    fn count_stored(&self, topic: &str) -> i64 {
        let store = &self.broker.store;
        store.queues_of(topic).into_iter().map(|(_, queue)| store.max_offset(queue)).sum()
    }
}
