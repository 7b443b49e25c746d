//! Group appends and batch sends with real processes: through the SDK, across kills and failovers, and with RocketMQ.

use std::collections::BTreeSet;
use std::ops::RangeFrom;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use client::append::Condition;
use client::{Appender, Error, Message};
use integration_tests::cluster::{self, Standalone, a_moment, until_ok, wait_until};
use integration_tests::demo::Demo;
use integration_tests::groups::{self, Counter};
use integration_tests::stock;
use integration_tests::wire::Wire;
use protocol::append::{self, GroupEntry};
use protocol::reply::ReplyCode;
use rustix::process::{Signal, kill_process};

const TOPIC: &str = "orders";
const STATE: &str = "orders-state";

#[tokio::test]
async fn the_sdk_appends_groups_directly_and_through_a_proxy() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let mut wire = Wire::connect(server.broker).unwrap();
    groups::create_topics(&mut wire, TOPIC).unwrap();
    for (address, key) in [(server.nameserver, "direct"), (server.proxy, "relayed")] {
        let appender = Appender::new(&address.to_string()).unwrap();
        let expecting = |expected| Some(Condition { topic: STATE, key, expected });
        let messages = [
            Message::builder(TOPIC, key).message_group("one queue"),
            Message::builder(TOPIC, "later").deliver_after(Duration::from_millis(100)),
            Message::builder(STATE, "1").key(key),
        ];
        let messages = messages.map(|message| message.build().unwrap());
        assert_eq!(appender.read_key(STATE, key).await.unwrap(), None);
        let appended = appender.append(expecting(None), &messages).await.unwrap();
        let again = appender.append(expecting(None), &messages).await;
        assert!(matches!(again, Err(Error::Conflict { .. })), "{again:?}");
        let value = appender.read_key(STATE, key).await.unwrap().unwrap();
        assert_eq!((Some(value.offset), &value.body[..]), (appended.key_offset, &b"1"[..]));
        let first = appended.messages[0];
        assert_eq!(wire.bodies(TOPIC, first.queue_id)[first.queue_offset as usize], key);

        let deletion = [Message::builder(STATE, "").key(key).build().unwrap()];
        appender.append(expecting(appended.key_offset), &deletion).await.unwrap();
        assert_eq!(appender.read_key(STATE, key).await.unwrap(), None);
        let missing =
            appender.append(None, &[Message::builder("missing", "x").build().unwrap()]).await;
        assert!(matches!(missing, Err(Error::TopicNotFound { .. })), "{missing:?}");
    }
    let count = |wire: &mut Wire| (0..4).map(|id| wire.bodies(TOPIC, id).len()).sum::<usize>();
    wait_until("the delayed messages", || count(&mut wire) == 4);
}

/// Writes groups and batches while `disturb` runs. `disturb` gets a function that waits for more acknowledgements.
fn write_during(
    mut numbers: RangeFrom<u64>,
    connect: impl Fn() -> Result<Wire> + Sync,
    disturb: impl FnOnce(&dyn Fn()) + Send,
) -> BTreeSet<u64> {
    let count = AtomicUsize::new(0);
    let mut acknowledged = BTreeSet::new();
    let mut write = || -> Result<()> {
        let mut wire = connect()?;
        let mut counter = Counter::read(&mut wire, TOPIC)?;
        for number in numbers.by_ref().take(50) {
            match number % 2 {
                0 => counter.append(&mut wire, TOPIC, number)?,
                _ => groups::send_batch(&mut wire, TOPIC, number)?,
            }
            acknowledged.insert(number);
            count.fetch_add(1, Ordering::SeqCst);
        }
        Ok(())
    };
    let progress = || {
        let wanted = count.load(Ordering::SeqCst) + 20;
        wait_until("more acknowledgements", || count.load(Ordering::SeqCst) > wanted);
    };
    std::thread::scope(|scope| {
        let disturber = scope.spawn(|| disturb(&progress));
        while !disturber.is_finished() {
            if write().is_err() {
                a_moment();
            }
        }
    });
    acknowledged
}

#[test]
fn groups_and_batches_are_whole_or_absent_after_kills() {
    let data = tempfile::tempdir().unwrap();
    let start =
        || Standalone::start(data.path(), &[("mappedFileSizeCommitLog", "1048576")]).unwrap();
    let mut server = start();
    groups::create_topics(&mut Wire::connect(server.broker).unwrap(), TOPIC).unwrap();
    let mut acknowledged = BTreeSet::new();
    for round in 0..4 {
        let address = server.broker;
        let mut numbers = write_during(
            round << 32..,
            || Wire::connect(address),
            |progress| {
                progress();
                server.process.kill();
            },
        );
        server = start();
        let stored = groups::check(&mut Wire::connect(server.broker).unwrap(), TOPIC).unwrap();
        acknowledged.append(&mut numbers);
        assert!(acknowledged.is_subset(&stored));
    }
}

#[test]
fn groups_and_batches_are_whole_or_absent_after_a_failover() {
    let demo = Demo::start(&[]).unwrap();
    let master = demo.master().unwrap();
    until_ok("the topics", || groups::create_topics(&mut demo.connect()?, TOPIC)).unwrap();
    let nameserver = demo.nameserver;
    let acknowledged = write_during(
        0..,
        || Wire::connect(integration_tests::demo::master_address(nameserver)?),
        |progress| {
            progress();
            kill_process(master.pid, Signal::KILL).unwrap();
            // The first wait may still count responses of the killed master.
            progress();
            progress();
        },
    );
    let stored = until_ok("whole groups", || groups::check(&mut demo.connect()?, TOPIC)).unwrap();
    assert!(acknowledged.is_subset(&stored));
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn rocketmq_reads_a_store_with_groups_and_refuses_the_request() {
    let home = tempfile::tempdir().unwrap();
    let root = home.path().join("store");
    let (_name_server, namesrv) = cluster::nameserver(&home.path().join("nameserver")).unwrap();
    let ours = || cluster::broker(&root, &namesrv.to_string(), &[("brokerName", "one")]).unwrap();
    let stop = |mut process: cluster::Process| {
        process.terminate().unwrap();
        process.ended().unwrap();
    };
    let (process, address) = ours();
    let mut wire = Wire::connect(address).unwrap();
    let mut counter = Counter::default();
    groups::create_topics(&mut wire, TOPIC).unwrap();
    counter.append(&mut wire, TOPIC, 1).unwrap();
    groups::send_batch(&mut wire, TOPIC, 2).unwrap();
    counter.append(&mut wire, TOPIC, 3).unwrap();
    stop(process);
    assert!(
        cluster::ferromq()
            .args(["server", "store", "export"])
            .arg(&root)
            .status()
            .unwrap()
            .success()
    );

    let (process, address) =
        stock::broker_with(home.path(), namesrv, "one", &[cluster::SMALL_LOG_FILES]).unwrap();
    let mut wire = Wire::connect(address).unwrap();
    assert_eq!(groups::stored(&mut wire, TOPIC).unwrap(), [[1, 3].into(), [2].into()]);
    let request = append::request("one", None, &[GroupEntry::plain(TOPIC, 0, b"x", b"")], 0);
    let refused = wire.call(request.unwrap()).unwrap();
    assert_eq!(refused.code, ReplyCode::RequestCodeNotSupported.to_wire());
    until_ok("a batch at RocketMQ", || groups::send_batch(&mut wire, TOPIC, 4)).unwrap();
    stop(process);

    let (_process, address) = ours();
    let stored = groups::check(&mut Wire::connect(address).unwrap(), TOPIC).unwrap();
    assert_eq!(stored, [1, 2, 3, 4].into());
}
