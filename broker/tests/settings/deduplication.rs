//! Topics that store a repeated send once.

use std::collections::BTreeMap;

use broker_core::dedup;
use futures_util::future::join_all;
use protocol::dedup::{FIRST_IDS_FIELD, ID_SEPARATOR};
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::send::Send;
use protocol::message::BatchEntry;
use protocol::record::sys_flag::{TRANSACTION_COMMIT, TRANSACTION_ROLLBACK};
use protocol::{id, properties};
use rand::RngExt as _;
use remoting::clock;
use remoting::pool::Pool;
use remoting::process::Shutdown;

use super::{QUEUES, accepted, assert_refused, let_clock_advance, seeded, send_request};
use crate::consumer::TOPIC;
use crate::stage::{Stage, request};

const BY_ID: &str = "+dedup.window.ms=3600000";
const BY_KEY: &str = "+dedup.window.ms=3600000,+dedup.key=KEYS";

/// A message for a random test.
#[derive(Clone, Debug)]
struct Sent {
    id: String,
    key: String,
    body: &'static str,
}

/// The answer to the first send of a message.
#[derive(Debug)]
struct First {
    sent: Sent,
    offset_id: String,
}

impl Sent {
    fn properties(&self) -> [(&str, &str); 2] {
        [("UNIQ_KEY", &self.id), ("KEYS", &self.key)]
    }
}

/// One request for all messages.
fn request_of(messages: &[Sent], queue_id: i32) -> Command<'static> {
    if let [one] = messages {
        return send_request(TOPIC, queue_id, one.body, &one.properties());
    }
    let mut bytes = Vec::new();
    for sent in messages {
        let properties = &properties::encode(sent.properties());
        let entry = BatchEntry { flag: 0, body: sent.body.as_bytes(), properties };
        entry.encode_into(&mut bytes).unwrap();
    }
    let send = Send { batch: true, ..Send::plain("p", TOPIC, queue_id) };
    Command::request(10, &send).with_body(&bytes[..])
}

fn field<'c>(reply: &'c Command<'_>, name: &str) -> &'c str {
    reply.fields.get(name).unwrap_or_default()
}

/// The values of a successful response. It omits the port in `msgId`, which each start chooses anew.
#[track_caller]
fn receipt(reply: &Command<'_>) -> (i64, [String; 4]) {
    assert_eq!(reply.code, 0, "{:?}", reply.remark);
    let names = ["queueId", "queueOffset", "transactionId", "recallHandle"];
    (id::position(field(reply, "msgId")).unwrap(), names.map(|name| field(reply, name).to_owned()))
}

impl Stage {
    async fn with_window(attributes: &str) -> Self {
        let stage = Self::stepped(tempfile::tempdir().unwrap());
        accepted(stage.change_topic(TOPIC, attributes).await);
        stage
    }

    async fn charge(&self, properties: &[(&str, &str)]) -> Command<'static> {
        self.call(send_request(TOPIC, 1, "charge", properties)).await
    }

    async fn begin_transaction(&self, id: &str) -> Command<'static> {
        self.charge(&[("UNIQ_KEY", id), ("KEYS", "k"), ("TRAN_MSG", "true"), ("PGROUP", "p")]).await
    }

    async fn end_transaction(&self, half: &Command<'_>, outcome: i32) {
        let fields = Fields::default()
            .with("producerGroup", "p")
            .with("tranStateTableOffset", field(half, "queueOffset"))
            .with("commitLogOffset", id::position(field(half, "msgId")).unwrap().to_string())
            .with("commitOrRollback", outcome.to_string())
            .with("msgId", field(half, "transactionId"));
        accepted(self.call(request(37, fields, b"")).await);
    }
}

async fn check_window(attributes: &str) {
    let identity = |sent: &Sent| if attributes == BY_KEY { &sent.key } else { &sent.id }.clone();
    let mut random = seeded();
    let mut stage = Stage::with_window(attributes).await;
    let mut model = BTreeMap::<String, First>::new();

    for step in 0..400 {
        match random.random_range(0..30) {
            0 => stage = stage.restarted().await,
            1 | 2 => dedup::stored::step(&stage.broker).unwrap(),
            _ => {}
        }

        let count = [1, 1, 2, 5][random.random_range(0..4)];
        let choose = |_| Sent {
            id: format!("id{}", random.random_range(step / 2..step + 3)),
            key: format!("key{}", random.random_range(step / 2..step + 3)),
            body: if random.random_bool(0.05) { "other" } else { "usual" },
        };
        let messages = Vec::from_iter((0..count).map(choose));
        let reply = stage.call(request_of(&messages, random.random_range(0..QUEUES))).await;

        let has_conflict = messages.iter().any(|sent| {
            let earlier = model.get(&identity(sent)).map(|first| &first.sent);
            let mut all = earlier.into_iter().chain(&messages);
            all.any(|other| identity(other) == identity(sent) && other.body != sent.body)
        });
        if has_conflict {
            assert_refused(&reply, "another body");
        } else {
            let reply = accepted(reply);
            let offset_ids = Vec::from_iter(field(&reply, "msgId").split(','));
            assert_eq!(offset_ids.len(), messages.len(), "step {step}");

            let mut first_ids = field(&reply, FIRST_IDS_FIELD).split(ID_SEPARATOR);
            for (sent, offset_id) in messages.into_iter().zip(offset_ids) {
                let first_id = first_ids.next().unwrap_or_default();
                if let Some(first) = model.get(&identity(&sent)) {
                    let expected = (&*first.sent.id, &*first.offset_id);
                    assert_eq!((first_id, offset_id), expected, "step {step}");
                } else {
                    assert_eq!(first_id, "", "step {step}: {sent:?} is new");
                    model.insert(identity(&sent), First { sent, offset_id: offset_id.to_owned() });
                }
            }
        }
        assert_eq!(stage.count_stored(TOPIC), model.len() as i64, "step {step}");
    }
    stage.end().await;
}

#[tokio::test]
async fn an_id_is_stored_once_across_queues_batches_checkpoints_and_kills() {
    check_window(BY_ID).await;
}

#[tokio::test]
async fn a_key_is_stored_once_across_queues_batches_checkpoints_and_kills() {
    check_window(BY_KEY).await;
}

#[tokio::test]
async fn pipelined_repetitions_on_several_connections_get_one_receipt_also_after_a_restart() {
    let stage = Stage::new().await;
    accepted(stage.change_topic(TOPIC, BY_ID).await);
    let address = format!("127.0.0.1:{}", stage.broker.store_host.port());
    let shutdown = Shutdown::new();
    let connections = [(); 3].map(|()| Pool::new(shutdown.clone()));

    let send = async |number: usize| {
        let id = format!("id{}", number / 12);
        let request = send_request(TOPIC, number as i32 % QUEUES, "charge", &[("UNIQ_KEY", &id)]);
        let wait = std::time::Duration::from_secs(60);
        receipt(&connections[number % 3].call(&address, request, wait).await.unwrap())
    };
    let receipts = join_all((0..240).map(send)).await;
    for of_id in receipts.chunks(12) {
        assert!(of_id.iter().all(|receipt| *receipt == of_id[0]), "{of_id:?}");
    }
    shutdown.cancel();

    let stage = Stage::on(stage.end().await).await;
    assert_eq!(receipt(&stage.charge(&[("UNIQ_KEY", "id19")]).await), receipts[239]);
    assert_eq!(stage.count_stored(TOPIC), 20);
    stage.end().await;
}

#[tokio::test]
async fn a_message_without_the_key_is_compared_by_its_id_and_one_without_an_id_is_always_new() {
    let stage = Stage::with_window(BY_KEY).await;
    for (properties, stored) in [(&[("UNIQ_KEY", "a")][..], 1), (&[("TAGS", "a")], 3)] {
        accepted(stage.charge(properties).await);
        accepted(stage.charge(properties).await);
        assert_eq!(stage.count_stored(TOPIC), stored);
    }
    stage.end().await;
}

#[tokio::test]
async fn an_id_is_new_again_when_its_window_has_passed() {
    let stage = Stage::with_window("+dedup.window.ms=1000").await;
    let sent_ms = clock::now_ms();
    while stage.count_stored(TOPIC) < 2 {
        accepted(stage.charge(&[("UNIQ_KEY", "a")]).await);
        let_clock_advance().await;
    }
    assert!(clock::now_ms() - sent_ms > 1000);

    while stage.broker.windows.ids() > 0 {
        dedup::stored::step(&stage.broker).unwrap();
        let_clock_advance().await;
    }
    stage.end().await;
}

#[tokio::test]
async fn a_receipt_counts_only_in_its_topic_while_that_exists_and_has_a_window() {
    let mut stage = Stage::with_window(BY_ID).await;
    let id = [("UNIQ_KEY", "a")];
    accepted(stage.change_topic("other", BY_ID).await);
    accepted(stage.call(send_request("other", 0, "charge", &id)).await);

    for (is_saved, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        accepted(stage.charge(&id).await);
        assert_eq!(stage.count_stored(TOPIC), 1, "saved: {is_saved}, restarts: {restarts}");
        if is_saved {
            dedup::stored::step(&stage.broker).unwrap();
        }
        accepted(stage.call(request(215, Fields::default().with("topic", TOPIC), b"")).await);
        accepted(stage.change_topic(TOPIC, BY_ID).await);
        if restarts {
            stage = stage.restarted().await;
        }
        assert_eq!(stage.count_stored(TOPIC), 0);
    }

    accepted(stage.charge(&id).await);
    accepted(stage.change_topic(TOPIC, "-dedup.window.ms").await);
    accepted(stage.charge(&id).await);
    assert_eq!(stage.count_stored(TOPIC), 2);
    stage.end().await;
}

#[tokio::test]
async fn a_delayed_message_keeps_its_recall_handle_and_can_be_sent_again_after_its_recall() {
    let stage = Stage::with_window(BY_ID).await;
    let delayed = [("UNIQ_KEY", "a"), ("TIMER_DELAY_SEC", "3600")];
    let first = stage.charge(&delayed).await;
    assert_eq!(receipt(&stage.charge(&delayed).await), receipt(&first));

    let stage = stage.restarted().await;
    assert_eq!(receipt(&stage.charge(&delayed).await), receipt(&first));
    let recall =
        Fields::default().with("topic", TOPIC).with("recallHandle", field(&first, "recallHandle"));
    accepted(stage.call(request(370, recall, b"")).await);

    let second = receipt(&stage.charge(&delayed).await);
    assert_ne!(second, receipt(&first));
    assert_eq!(receipt(&stage.charge(&delayed).await), second);
    stage.end().await;
}

#[tokio::test]
async fn a_delayed_message_keeps_its_receipt_after_its_delivery_and_a_restart() {
    let stage = Stage::new().await;
    accepted(stage.change_topic(TOPIC, BY_ID).await);
    let delayed = [("UNIQ_KEY", "a"), ("TIMER_DELAY_MS", "1")];
    let first = receipt(&stage.charge(&delayed).await);
    while stage.count_stored(TOPIC) == 0 {
        let_clock_advance().await;
    }

    let stage = Stage::on(stage.end().await).await;
    assert_eq!(receipt(&stage.charge(&delayed).await), first);
    stage.end().await;
}

#[tokio::test]
async fn a_key_waits_for_its_open_transaction_and_is_free_again_only_after_a_rollback() {
    let stage = Stage::with_window(BY_KEY).await;
    let first = stage.begin_transaction("a").await;
    assert_eq!(receipt(&stage.begin_transaction("a").await), receipt(&first));
    assert_refused(&stage.begin_transaction("b").await, "has no outcome yet");
    stage.end_transaction(&first, TRANSACTION_ROLLBACK).await;

    let second = accepted(stage.begin_transaction("b").await);
    assert_eq!(field(&second, "transactionId"), "b");
    stage.end_transaction(&second, TRANSACTION_COMMIT).await;
    assert_eq!(receipt(&stage.begin_transaction("c").await), receipt(&second));

    let stage = stage.restarted().await;
    assert_eq!(receipt(&stage.begin_transaction("d").await), receipt(&second));
    assert_eq!(stage.count_stored(TOPIC), 1);
    stage.end().await;
}

#[tokio::test]
async fn a_window_that_could_not_hold_is_refused_with_the_reason() {
    let stage = Stage::new().await;
    for (attributes, words) in [
        ("+dedup.window.ms=999", "dedup.window.ms"),
        ("+dedup.key=KEYS", "needs a deduplication window"),
        ("+dedup.window.ms=1000,+cleanup.policy=COMPACTION", "compacted"),
        ("+dedup.window.ms=1000,+queue.type=BatchCQ", "BatchCQ"),
    ] {
        assert_refused(&stage.change_topic(TOPIC, attributes).await, words);
    }
    stage.end().await;
}
