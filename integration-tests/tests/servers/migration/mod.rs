//! From a RocketMQ broker to ours while producers go on: ours follows the stock master, and takes its place.
//! `FERROMQ_PRODUCERS` says how many there are; each sends up to 50 messages a second.

mod dledger;
mod handover;
mod history;
mod retention;
mod stores;

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::demo::{GROUP, Sent, Way, failures, produce};
use integration_tests::wire::Wire;
use integration_tests::{ask, stock};
use protocol::fields::Sink as _;
use protocol::header::offset::GetMaxOffset;
use protocol::request::RequestCode;
use remoting::clock;

/// Larger than the files of the stock broker, which a slave has to follow all the same.
const FILES: (&str, &str) = ("mappedFileSizeCommitLog", "16777216");

fn ours(data: &Path, namesrv: SocketAddr, role: &[(&str, &str)]) -> (Process, SocketAddr) {
    let settings = [&[("brokerName", GROUP), FILES][..], role].concat();
    cluster::broker(data, &namesrv.to_string(), &settings).unwrap()
}

fn stock_master(home: &Path, namesrv: SocketAddr) -> (Process, SocketAddr) {
    let settings = [history::STOCK_FILES, ("brokerIP2", "127.0.0.1")];
    stock::broker_with(home, namesrv, GROUP, &settings).unwrap()
}

/// Where a broker's log ends.
fn end_of_log(wire: &mut Wire) -> u64 {
    // A stock broker rejects this request until it has taken its first sample of statistics.
    cluster::until_ok("the end of the log", || ask::status(wire, "commitLogMaxOffset")).unwrap()
}

/// Waits until the producers have added `count` messages to each topic.
fn await_messages(wire: &mut Wire, topics: &[String], count: i64) {
    let mut end_of_queue = |topic: &String| {
        let request = GetMaxOffset { topic: topic.clone(), queue_id: 0, committed: true };
        wire.ask(&request).unwrap().0.offset
    };
    let ends: Vec<i64> = topics.iter().map(&mut end_of_queue).collect();
    for (topic, before) in topics.iter().zip(ends) {
        wait_until("messages of a producer", || end_of_queue(topic) >= before + count);
    }
}

/// Stops the producers when the test panics. Otherwise their scope would never end.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Sends a message that is delivered in so many seconds.
fn send_timed(wire: &mut Wire, body: &str, seconds: i64) {
    let mut request = ask::plain_send("timed", 0, body.as_bytes());
    request.fields.put("i", format!("TIMER_DELAY_SEC\u{1}{seconds}\u{2}").as_bytes());
    assert_eq!(wire.call(request).unwrap().code, 0);
}

/// Leaves one message with a time that the stock broker has delivered and written down as such, and one that waits.
fn leave_timers(at_old: &mut Wire, slave: &Path) {
    send_timed(at_old, "before", 1);
    wait_until("a timer of stock", || at_old.bodies("timed", 0) == ["before"]);
    let delivered_ms = clock::now_ms();
    wait_until("copying how far timers are", || {
        let check = std::fs::read(slave.join("config/timercheck")).unwrap_or_default();
        check.first_chunk().is_some_and(|until| i64::from_be_bytes(*until) > delivered_ms)
    });
    send_timed(at_old, "after", 20);
}

/// Returns the sends a second, and the longest time without success.
fn assert_nothing_is_lost(
    wire: &mut Wire,
    topics: &[String],
    sent: &[Vec<Sent>],
) -> (f64, Duration) {
    let mut rate = 0.0;
    let mut gap = Duration::ZERO;
    for (topic, sent) in topics.iter().zip(sent) {
        let last = sent.last().unwrap();
        assert!(last.acknowledged, "producers do not find the new master");
        let found: BTreeSet<String> = wire.bodies(topic, 0).into_iter().collect();
        let acknowledged = sent.iter().filter(|one| one.acknowledged).map(|one| one.number);
        let lost: Vec<usize> = acknowledged.filter(|it| !found.contains(&it.to_string())).collect();
        assert!(lost.is_empty(), "{} of {topic} are lost: {lost:?}", lost.len());
        rate += sent.len() as f64 / (last.ended - sent[0].begun).as_secs_f64();
        gap = gap.max(failures(sent).1);
    }
    (rate, gap)
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn a_broker_of_ours_follows_a_stock_master_and_takes_its_place() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let home = data.path().join("stock");
    let (mut old, address) = stock_with_expired_queues(&home, namesrv);
    let mut at_old = Wire::connect(address).unwrap();
    let producers = std::env::var("FERROMQ_PRODUCERS").map_or(1, |text| text.parse().unwrap());
    let topics: Vec<String> = (0..producers).map(|number| format!("t{number}")).collect();
    for topic in &topics {
        at_old.ask(&ask::topic(topic, 1)).unwrap();
    }
    ask::make_group(&mut at_old, "readers").unwrap();
    let consumed = ("readers".to_owned(), "t0".to_owned(), 0);

    let end = AtomicBool::new(false);
    // As clients do by default.
    let way = Way::Route { nameserver: namesrv, every: Duration::from_secs(30) };
    let (sent, _new, address) = std::thread::scope(|scope| {
        let stop = StopOnDrop(&end);
        let producing: Vec<_> =
            topics.iter().map(|topic| scope.spawn(|| produce(topic, way, &end))).collect();
        // The offset that is committed below must exist.
        await_messages(&mut at_old, &topics, 7);
        let folder = data.path().join("ours");
        let role = [("brokerRole", "SLAVE"), ("brokerId", "1")];
        let (mut slave, copy) = ours(&folder, namesrv, &role);
        let mut at_copy = Wire::connect(copy).unwrap();
        let so_far = end_of_log(&mut at_old);
        wait_until("copying the log", || end_of_log(&mut at_copy) >= so_far);
        slave.kill();
        let (slave, copy) = ours(&folder, namesrv, &role);
        let mut at_copy = Wire::connect(copy).unwrap();
        at_old.ask(&ask::update_offset(&consumed, 7)).unwrap();
        wait_until("copying offsets", || {
            let all = at_copy.ask_plain(RequestCode::GetAllConsumerOffset, Vec::new()).unwrap();
            String::from_utf8_lossy(&all).contains("t0@readers\":{0:7}")
        });
        leave_timers(&mut at_old, &folder);
        old.terminate().unwrap();
        wait_until("closing the old port", || TcpStream::connect(address).is_err());
        slave.terminate().unwrap();
        handover::assert_exits(slave, true);
        let port = address.port().to_string();
        let (new, address) = ours(&folder, namesrv, &[("listenPort", &port)]);
        wait_until("sending to the old address", || {
            let request = ask::plain_send("after", 0, b"x");
            Wire::connect(address).is_ok_and(|mut wire| wire.call(request).is_ok())
        });
        await_messages(&mut Wire::connect(address).unwrap(), &topics, 2);
        drop(stop);
        (producing.into_iter().map(|it| it.join().unwrap()).collect::<Vec<_>>(), new, address)
    });
    let mut wire = Wire::connect(address).unwrap();
    let (rate, gap) = assert_nothing_is_lost(&mut wire, &topics, &sent);
    println!("{rate:.0} sends a second, {} ms without success", gap.as_millis());
    assert_eq!(wire.ask(&ask::query_offset(&consumed)).unwrap().0.offset, 7);
    wait_until("a timer of ours", || wire.bodies("timed", 0).contains(&"after".to_owned()));
    assert_eq!(wire.bodies("timed", 0), ["before", "after"]);
    history::assert_is_served(&mut wire);
    old.ended().unwrap();
    assert_opens_in_place(&home.join("store"));
}

/// A stock master whose first log file is gone, with all messages of some queues.
fn stock_with_expired_queues(home: &Path, namesrv: SocketAddr) -> (Process, SocketAddr) {
    let (first, address) = stock_master(home, namesrv);
    history::write(&mut Wire::connect(address).unwrap());
    history::stop(first);
    history::expire(&home.join("store/commitlog"));
    stock_master(home, namesrv)
}

/// The other way to move: FerroMQ opens the store of the stopped stock broker.
fn assert_opens_in_place(root: &Path) {
    let before = history::listing(root);
    let (ready, said) = history::store("inspect", &[root]);
    assert!(ready && said.contains("compacted topics") && !said.contains("ignored"), "{said}");
    assert_eq!(history::listing(root), before);
    cluster::broker(root, "", &[FILES]).unwrap().0.kill();
    let (_broker, address) = cluster::broker(root, "", &[FILES]).unwrap();
    history::assert_is_served(&mut Wire::connect(address).unwrap());
}
