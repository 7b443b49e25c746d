//! A broker on a disk that is full: it starts, remembers what it can, and serves what is there.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use broker_core::consume::offsets::write_pending;
use broker_core::delay;
use broker_state::events::Event;
use protocol::fields::Fields;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use store::{Batch, Disk, DiskSpace, NewMessage};
use tempfile::TempDir;

use crate::consumer::{GROUP, TOPIC, pop_request};
use crate::stage::{Stage, request};

const TOTAL_BYTES: u64 = 1000 << 20;
/// Half of the disk; too little by its share; too little for another log file.
const ROOM: u64 = 500 << 20;
const LITTLE: u64 = 90 << 20;
const NOTHING: u64 = 10 << 20;

/// A disk with as many bytes available as the test says.
#[derive(Default)]
struct FakeDisk(Arc<AtomicU64>);

impl FakeDisk {
    fn start(&self, folder: TempDir, available_bytes: u64) -> Stage {
        self.0.store(available_bytes, Ordering::SeqCst);
        let available = self.0.clone();
        let disk = Disk::new(move |_| {
            let available_bytes = available.load(Ordering::SeqCst);
            Ok(DiskSpace { total_bytes: TOTAL_BYTES, available_bytes })
        });
        Stage::without_tasks(folder, disk)
    }

    fn set_available(&self, stage: &Stage, bytes: u64) {
        self.0.store(bytes, Ordering::SeqCst);
        stage.broker.store.observe_disk();
    }
}

#[tokio::test]
async fn a_broker_starts_on_a_full_disk_and_what_was_popped_is_acknowledged_there() {
    let disk = FakeDisk::default();
    let stage = disk.start(tempfile::tempdir().unwrap(), ROOM);
    stage.topic(1).await;
    for _ in 0..8 {
        stage.send(0, "x", "t").await;
    }
    let got = stage.pop(&pop_request()).await;
    assert_eq!(got.len(), 8);
    assert_eq!(stage.ack(&got[0]).await, 0);
    stage.broker.state.pops.write(&stage.broker.store, clock::now_ms(), true).unwrap();
    assert_eq!(stage.ack(&got[1]).await, 0);
    let mut stage = stage;
    for (at, available_bytes) in [(2, LITTLE), (3, NOTHING), (4, NOTHING)] {
        // The last acknowledgement is beside the log only.
        stage = disk.start(stage.end().await, available_bytes);
        let refused = ReplyCode::ServiceNotAvailable.to_wire();
        assert_eq!(stage.send_raw(0, "x", "t").await.code, refused, "{available_bytes}");
        assert!(stage.pop(&pop_request()).await.is_empty(), "all are hidden or acknowledged");
        assert_eq!(stage.ack(&got[at]).await, 0, "{available_bytes}");
    }
    let stage = disk.start(stage.end().await, ROOM);
    stage.send(0, "x", "t").await;
    let next: Vec<i64> = stage.pop(&pop_request()).await.iter().map(|got| got.offset).collect();
    assert_eq!(next, [8]);
    let committed = stage.broker.state.offsets.committed(GROUP, TOPIC, 0);
    assert_eq!(committed, Some(5), "{}", clock::now_ms());
}

#[tokio::test]
async fn a_full_disk_accepts_cancellations_and_only_the_other_delayed_messages_are_copied() {
    let disk = FakeDisk::default();
    let stage = disk.start(tempfile::tempdir().unwrap(), ROOM);
    stage.topic(1).await;
    let broker = &stage.broker;
    let now_ms = clock::now_ms();
    for id in 0..40 {
        let key = if id % 10 == 0 { "stays" } else { "big" };
        let mut properties = format!("KEYS\u{1}{key}\u{2}UNIQ_KEY\u{1}{id}\u{2}").into_bytes();
        delay::wait_until(&mut properties, TOPIC, 0, now_ms + 3_600_000, now_ms);
        let plain = NewMessage::plain(broker.store_host, now_ms, &[0; 30_000]);
        let message = NewMessage { properties: &[&properties], ..plain };
        let mut batch = Batch::new();
        broker.store.push(&mut batch, broker.timers.queue, &message).unwrap();
        broker.append(&mut batch).unwrap();
    }
    assert!(
        matches!(&delay::usage::bytes_by_topic(broker)[..], [(topic, 1_200_000..)] if topic == TOPIC)
    );

    broker.store.ask_holders(u64::MAX);
    disk.set_available(&stage, LITTLE);
    let fields = Fields::default().with("topic", TOPIC).with("key", "big");
    let answer = stage.call(request(RequestCode::CancelTimers.to_wire(), fields, b"")).await;
    assert_eq!(answer.fields.get("cancelled"), Some("36"), "{:?}", answer.remark);

    let before = broker.store.appended_position();
    delay::deliver::step(broker).unwrap();
    assert_eq!((broker.store.appended_position() - before) / 30_000, 4);
}

#[tokio::test]
async fn a_new_broker_starts_on_a_full_disk() {
    for available_bytes in [LITTLE, NOTHING] {
        let disk = FakeDisk::default();
        let stage = disk.start(tempfile::tempdir().unwrap(), available_bytes);
        stage.topic(1).await;
        assert_eq!(
            stage.send_raw(0, "x", "t").await.code,
            ReplyCode::ServiceNotAvailable.to_wire()
        );
        let stage = disk.start(stage.end().await, available_bytes);
        assert!(stage.broker.state.topics.get(TOPIC).is_some(), "it was answered to be there");
        disk.set_available(&stage, ROOM);
        stage.send(0, "x", "t").await;
    }
}

#[tokio::test]
async fn a_consumer_starts_where_it_was_also_if_nothing_more_can_be_written() {
    let disk = FakeDisk::default();
    let stage = disk.start(tempfile::tempdir().unwrap(), ROOM);
    stage.topic(1).await;
    let commit = |offset| Event::Offset {
        group: GROUP.to_owned(),
        topic: TOPIC.to_owned(),
        queue_id: 0,
        offset,
    };
    stage.broker.record(&[commit(1)]).unwrap();
    disk.set_available(&stage, NOTHING);
    // The broker's own records take the rest of the log file.
    for count in [1000, 1] {
        let events = vec![commit(2); count];
        while stage.broker.record(&events).is_ok() {}
    }
    stage.broker.state.offsets.commit_with_pull(GROUP, TOPIC, 0, 3);
    let fields =
        Fields::default().with("consumerGroup", GROUP).with("topic", TOPIC).with("queueId", "0");
    let told = stage.call(request(14, fields, b"")).await;
    assert_eq!((told.code, told.fields.get("offset")), (0, Some("3")), "{:?}", told.remark);
    let fields = Fields::default()
        .with("consumerGroup", GROUP)
        .with("topic", TOPIC)
        .with("queueId", "0")
        .with("commitOffset", "4");
    let refused = stage.call(request(15, fields, b"")).await;
    assert_ne!(refused.code, 0, "a commit is answered when it is kept");
    disk.set_available(&stage, ROOM);
    write_pending(&stage.broker).unwrap();
    let stage = disk.start(stage.end().await, ROOM);
    assert_eq!(stage.broker.state.offsets.committed(GROUP, TOPIC, 0), Some(3));
}
