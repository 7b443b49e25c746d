//! The append of Kafka's batches, and the states of their producers across kills.

use std::collections::BTreeMap;

use broker_core::producers;
use bytes::Bytes;
use protocol::append::{Condition, GroupEntry};
use protocol::append_batches::{self, BatchEntry, BatchOutcome, History};
use protocol::fields::Fields;
use protocol::header::send::ReadKey;
use protocol::kafka::batch::{self, Record};
use protocol::kafka::codec::Codec;
use protocol::kafka::producer_state::{self, Judgement, POSITION_KEY, Sequence, Staging, State};
use protocol::kafka::producers_topic;
use protocol::kafka::stored_batch::{self, Options};
use protocol::level::Level;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use protocol::{copies, properties};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use store::{Access, Disk, DiskSpace, Limits};
use tempfile::TempDir;

use crate::stage::{Stage, request};

const TOPIC: &str = "t";
const TOPIC_ID: u64 = 7;
const PRODUCER: i64 = 5;
/// The partition of queue 0. A broker cannot derive it.
const FIRST_PARTITION: i32 = 4;

/// A batch for the queue `queue_id` of [`TOPIC`].
#[derive(Debug, Clone)]
struct Sent {
    queue_id: i32,
    sequence: Sequence,
    history: History,
    value_bytes: usize,
}

fn sent(first: i32) -> Sent {
    let sequence = Sequence { producer: PRODUCER, epoch: 0, first, count: 2 };
    Sent { queue_id: 0, sequence, history: History::Here, value_bytes: 10 }
}

fn stored(offset: i64) -> BatchOutcome {
    BatchOutcome::Stored { offset }
}

impl Sent {
    fn key(&self) -> String {
        producer_state::key(self.sequence.producer, TOPIC, FIRST_PARTITION + self.queue_id)
    }

    fn body(&self) -> Vec<u8> {
        let Sequence { producer, epoch, first, count } = self.sequence;
        let value = Some(Bytes::from(vec![b'x'; self.value_bytes]));
        let record = Record { time_ms: 1, value, ..Record::default() };
        let whole = batch::encode(&vec![record; count as usize], Codec::None).unwrap();
        let options = Options { append_time_ms: None, bytes_max: 8 << 20, body_max: usize::MAX };

        // Brokers do not verify the batch's own checksum.
        let mut body = stored_batch::prepare(&whole, options).unwrap().body.to_vec();
        let numbers = [&producer.to_be_bytes()[..], &epoch.to_be_bytes(), &first.to_be_bytes()];
        body[35..49].copy_from_slice(&numbers.concat());
        body
    }
}

impl Stage {
    fn for_batches(folder: TempDir) -> Self {
        let disk = Disk::new(|_| Ok(DiskSpace { total_bytes: 1 << 40, available_bytes: 1 << 39 }));
        Self::without_tasks(folder, disk)
    }

    async fn with_kafka_topic() -> Self {
        let stage = Self::for_batches(tempfile::tempdir().unwrap());
        stage.broker.store.raise_level(Level::NEWEST).unwrap();
        stage.set_attributes(&format!("+kafka.id={TOPIC_ID:032x}")).await;
        stage
    }

    async fn restarted_after_kill(self) -> Self {
        Self::for_batches(self.end().await)
    }

    async fn set_attributes(&self, attributes: &str) {
        let fields = Fields::default()
            .with("topic", TOPIC)
            .with("defaultTopic", "TBW102")
            .with("readQueueNums", "2")
            .with("writeQueueNums", "2")
            .with("perm", "6")
            .with("topicFilterType", "SINGLE_TAG")
            .with("attributes", attributes)
            .with("order", "false");
        let reply = self.call(request(17, fields, b"")).await;
        assert_eq!(reply.code, 0, "{:?}", reply.remark);
    }

    async fn append_batches(&self, batches: &[Sent]) -> Vec<BatchOutcome> {
        let bodies = Vec::from_iter(batches.iter().map(Sent::body));
        let entries = Vec::from_iter(batches.iter().zip(&bodies).map(|(sent, body)| BatchEntry {
            topic: TOPIC,
            queue_id: sent.queue_id,
            partition: FIRST_PARTITION + sent.queue_id,
            topic_id: TOPIC_ID,
            born_host: ([127, 0, 0, 1], 1).into(),
            largest_value: sent.value_bytes as u32,
            has_labels: false,
            history: sent.history.clone(),
            body,
        }));

        let reply = self.call(append_batches::request("b-a", &entries, 0).unwrap()).await;
        assert_eq!(reply.code, 0, "{:?}", reply.remark);
        BatchOutcome::decode_all(&reply.body, batches.len()).unwrap()
    }

    /// The offset and the value of a key in the topic of producers.
    async fn read_state(&self, key: &str) -> Option<(i64, State)> {
        let header = ReadKey { broker_name: None, topic: producers_topic("b-a"), key: key.into() };
        let read = protocol::frame::Command::request(RequestCode::ReadKey.to_wire(), &header);
        let reply = self.call(read).await;
        assert_eq!(reply.code, 0, "{:?}", reply.remark);

        let (record, _) = protocol::record::Record::decode(&reply.body).ok()?;
        Some((record.queue_offset, State::decode(record.body, "b-a").unwrap()))
    }

    /// Writes a state as a proxy does, and returns the code of the response.
    async fn write_state(&self, key: &str, expected: Option<i64>, state: &State) -> i32 {
        let topic = producers_topic("b-a");
        let value = state.encode();
        let keys = properties::encode([(properties::name::KEYS, key)]);
        let copy = GroupEntry::plain(&topic, -1, &value, &keys).into();
        let condition = Condition { topic: &topic, key, expected };
        self.call(copies::request("b-a", Some(condition), &[copy], 0).unwrap()).await.code
    }

    fn end_offset(&self, queue_id: i32) -> i64 {
        self.broker.store.next_offset(self.broker.queue(TOPIC, queue_id).unwrap())
    }

    fn bytes_of_states(&self) -> usize {
        let store = &self.broker.store;
        let all = Limits { messages: 1000, bytes: 1 << 20, scan: 1000 };
        let read = |queue| store.read(queue, 0, all, Access::Blocking, store::All).unwrap().bytes;
        store.queues_of(&producers_topic("b-a")).into_iter().map(|(_, queue)| read(queue)).sum()
    }
}

/// One state for each key, which is never lost.
#[derive(Default)]
struct Model {
    states: BTreeMap<String, State>,
    ends: [i64; 2],
}

impl Model {
    /// Mostly the next batch of a producer, and otherwise a duplicate, a gap or another epoch.
    fn choose(&self, random: &mut StdRng) -> Sent {
        let mut sent = Sent { queue_id: random.random_range(0..2), ..sent(0) };
        // The first two share a lock.
        sent.sequence.producer = [5, 21, 6, -1][random.random_range(0..4)];
        let state = self.states.get(&sent.key()).cloned().unwrap_or_default();
        let next = state.batches.last().map_or(0, |(first, count, _)| first + count);

        let (epoch, first) = match random.random_range(0..20) {
            0 => (state.epoch + 1, 0),
            1 => ((state.epoch - 1).max(0), next),
            2 => (state.epoch, next + 2),
            3..8 => (state.epoch, (next - 2 * random.random_range::<i32, _>(1..7)).max(0)),
            _ => (state.epoch, next),
        };
        sent.sequence = Sequence { epoch, first, ..sent.sequence };
        sent
    }

    fn apply(&mut self, sent: &Sent) -> BatchOutcome {
        let end = &mut self.ends[sent.queue_id as usize];
        if sent.sequence.producer >= 0 {
            let state = self.states.entry(sent.key()).or_default();
            match state.judge(TOPIC_ID, sent.sequence, true) {
                Judgement::Append => state.push(TOPIC_ID, sent.sequence),
                Judgement::Stored(offset) => return stored(offset),
                Judgement::OldEpoch => return BatchOutcome::OldEpoch,
                Judgement::OutOfOrder => return BatchOutcome::OutOfOrder,
            }
            state.set_last_offset(*end);
        }
        *end += i64::from(sent.sequence.count);
        stored(*end - i64::from(sent.sequence.count))
    }
}

#[tokio::test]
async fn a_broker_judges_like_one_that_never_stops_whatever_is_saved_or_replayed() {
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let mut model = Model::default();
    let mut stage = Stage::with_kafka_topic().await;
    assert_eq!(stage.append_batches(&[sent(0)]).await, [model.apply(&sent(0))]);

    for step in 0..200 {
        let case = format!("SEED={seed}, step {step}");
        match random.random_range(0..20) {
            0 | 1 => stage = stage.restarted_after_kill().await,
            2 => assert_eq!(stage.read_state(POSITION_KEY).await, None, "{case}"),
            3 => {
                let form = ["batches", "batches", "messages"][random.random_range(0..3)];
                stage.set_attributes(&format!("+kafka.storage={form}")).await;
            }
            4 | 5 => {
                let key = model.choose(&mut random).key();
                let mut read = stage.read_state(&key).await.unwrap_or_default().1;
                let expected = model.states.get(&key).cloned().unwrap_or_default();
                // The reader of a state that was stored with its batch finds this offset itself.
                if let (Some((_, _, -1)), Some(last)) =
                    (read.batches.last(), expected.batches.last())
                {
                    read.set_last_offset(last.2);
                }
                assert_eq!(read, expected, "{case}");
            }
            _ => {
                let mut batches = Vec::new();
                let mut expected = Vec::new();
                for _ in 0..random.random_range(1..12) {
                    let sent = model.choose(&mut random);
                    expected.push(model.apply(&sent));
                    batches.push(sent);
                }
                assert_eq!(stage.append_batches(&batches).await, expected, "{case}: {batches:?}");
            }
        }
        assert_eq!([0, 1].map(|queue_id| stage.end_offset(queue_id)), model.ends, "{case}");
    }
}

#[tokio::test]
async fn a_state_is_not_written_for_each_batch_but_before_its_log_file_is_released() {
    let mut stage = Stage::with_kafka_topic().await;
    for number in 0..300 {
        let batch = Sent { value_bytes: 2000, ..sent(2 * number) };
        assert_eq!(stage.append_batches(&[batch]).await, [stored(2 * i64::from(number))]);
        producers::step(&stage.broker).unwrap();
    }
    assert!(stage.bytes_of_states() < 300, "only the position is written");

    stage = stage.restarted_after_kill().await;
    stage.broker.store.ask_holders(u64::MAX);
    producers::step(&stage.broker).unwrap();
    assert!((300..1000).contains(&stage.bytes_of_states()), "{}", stage.bytes_of_states());

    let idle = stage.broker.store.appended_position();
    producers::step(&stage.broker).unwrap();
    assert_eq!(stage.read_state(&sent(0).key()).await.unwrap().1.serial, 300);
    assert_eq!(stage.broker.store.appended_position(), idle);
}

#[tokio::test]
async fn a_conditional_append_sees_the_batches_that_only_memory_has_and_the_reverse() {
    let mut stage = Stage::with_kafka_topic().await;
    let key = sent(0).key();
    let conflict = ReplyCode::PreconditionFailed.to_wire();

    stage.append_batches(&[sent(0)]).await;
    assert_eq!(stage.write_state(&key, None, &State::default()).await, conflict);

    let (offset, state) = stage.read_state(&key).await.unwrap();
    stage.append_batches(&[sent(2)]).await;
    stage = stage.restarted_after_kill().await;
    assert_eq!(stage.write_state(&key, Some(offset), &state).await, conflict);

    let (offset, state) = stage.read_state(&key).await.unwrap();
    assert_eq!(stage.append_batches(&[sent(2)]).await, [stored(2)]);
    let open = State { transaction: Some(Staging::default()), ..state };
    assert_eq!(stage.write_state(&key, Some(offset), &open).await, 0);
    assert_eq!(stage.append_batches(&[sent(4)]).await, [BatchOutcome::InTransaction]);
}

#[tokio::test]
async fn the_state_of_a_moved_partition_is_supplied_once_and_then_stays() {
    let mut stage = Stage::with_kafka_topic().await;
    let with = |history: &History, firsts: &[i32]| {
        Vec::from_iter(firsts.iter().map(|first| Sent { history: history.clone(), ..sent(*first) }))
    };
    let asking = stage.append_batches(&with(&History::Moved, &[10, 12])).await;
    assert_eq!(asking, [BatchOutcome::StateElsewhere, BatchOutcome::StateElsewhere]);

    let state = State { topic: TOPIC_ID, serial: 9, batches: vec![(8, 2, 70)], ..State::default() };
    let found = History::Found { state: Box::new(state), is_complete: true };
    let outcomes = stage.append_batches(&with(&found, &[8, 14, 10, 12])).await;
    assert_eq!(outcomes, [stored(70), BatchOutcome::OutOfOrder, stored(0), stored(2)]);

    stage = stage.restarted_after_kill().await;
    let outcomes = stage.append_batches(&with(&History::Moved, &[8, 10, 12, 14])).await;
    assert_eq!(outcomes, [70, 0, 2, 4].map(stored));

    // Another group takes the state over.
    let key = sent(0).key();
    let (offset, state) = stage.read_state(&key).await.unwrap();
    let taken = State { moved: Some("b-b".to_owned()), ..state };
    assert_eq!(stage.write_state(&key, Some(offset), &taken).await, 0);
    assert_eq!(stage.append_batches(&[sent(16)]).await, [BatchOutcome::StateElsewhere]);
}

#[tokio::test]
async fn only_a_producer_whose_state_may_have_expired_can_begin_with_any_number() {
    let stage = Stage::with_kafka_topic().await;
    let old = |first| Sent { history: History::Expired, ..sent(first) };

    let outcomes = stage.append_batches(&[sent(10), old(10), old(20)]).await;
    assert_eq!(outcomes, [BatchOutcome::OutOfOrder, stored(0), BatchOutcome::OutOfOrder]);
}

#[tokio::test]
async fn a_refused_batch_changes_no_state_and_does_not_stop_other_partitions() {
    let stage = Stage::with_kafka_topic().await;
    let code_of = |outcome: &BatchOutcome| match outcome {
        BatchOutcome::Refused(refusal) => refusal.code,
        _ => ReplyCode::Success,
    };

    // The second batch does not fit into a log file of this test, and there is no third queue.
    let large = Sent { value_bytes: 600_000, ..sent(2) };
    let batches = [sent(0), large, Sent { queue_id: 2, ..sent(0) }, sent(2), sent(2)];
    for (form, offset) in [("batches", 2), ("messages", 6)] {
        stage.set_attributes(&format!("+kafka.storage={form}")).await;
        let mut batches = batches.clone();
        batches.iter_mut().for_each(|batch| batch.sequence.producer = offset);

        let outcomes = stage.append_batches(&batches).await;
        let codes = Vec::from_iter(outcomes[..3].iter().map(code_of));
        assert_eq!(
            codes,
            [ReplyCode::Success, ReplyCode::MessageIllegal, ReplyCode::InvalidParameter]
        );
        assert_eq!(outcomes[3..], [stored(offset), stored(offset)], "{form}");
    }

    stage.set_attributes("+min.insync.replicas=2").await;
    assert_eq!(code_of(&stage.append_batches(&[sent(0)]).await[0]), ReplyCode::NotEnoughReplicas);
    assert_eq!(stage.end_offset(0), 8);
}

#[tokio::test]
async fn the_counters_of_a_topic_count_records() {
    let stage = Stage::with_kafka_topic().await;
    let before = stage.broker.stats.flow.sent.sum();

    stage.append_batches(&[sent(0), sent(2), sent(2)]).await;
    assert_eq!(stage.broker.stats.flow.sent.sum() - before, 4);
}
