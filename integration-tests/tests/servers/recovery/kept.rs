//! Kept messages after a failover, on a replica that has lost its store, and on one that has not copied them yet.

use std::path::PathBuf;

use integration_tests::ask;
use integration_tests::cluster::{Process, wait_until};
use integration_tests::wire::{self, Wire};
use protocol::header::offset::{GetMinOffset, SearchOffset};
use protocol::header::pop::PopMessage;
use protocol::header::pull::PullMessage;
use protocol::header::query::{QueryMessage, ViewMessage};
use protocol::header::send::Send;
use protocol::header::topic::CreateTopic;
use protocol::record::Record;
use protocol::request::RequestCode;

use crate::recovery::controlled::{Group, master};
use crate::recovery::{Settings, Site, TOPIC, connect, logs, stop};

const SLAVE: Settings<'static> = &[("brokerRole", "SLAVE"), ("brokerId", "1")];
const BUSY: &str = "clicks";
const COPIED: &str = "this slave has the kept files of its master";

/// A message of the topic that is kept for a week. Its body begins with its key.
#[derive(Debug)]
struct Order {
    key: String,
    body: String,
    offset: i64,
    position: i64,
    stored_ms: i64,
}

fn set_attributes(wire: &mut Wire, topic: &str, attributes: &str) {
    let attributes = Some(attributes.to_owned());
    wire.ask(&CreateTopic { attributes, ..ask::topic(topic, 1) }).unwrap();
}

/// Sends ten more orders among messages that expire after a second, and waits until the master has them in kept files.
fn send_orders(wire: &mut Wire, orders: &mut Vec<Order>) {
    set_attributes(wire, TOPIC, "+retention.ms=604800000");
    set_attributes(wire, BUSY, "+retention.ms=1000");

    for _ in 0..10 {
        orders.push(send_order(wire, orders.len() as i64));
        send_clicks(wire, 8);
    }
    send_clicks(wire, 90);
    wait_until_kept(wire, orders);
}

fn send_order(wire: &mut Wire, offset: i64) -> Order {
    let key = format!("order-{offset}");
    let body = format!("{key} {}", "x".repeat(1000));
    let properties = format!("KEYS\u{1}{key}");
    let send = Send { properties: Some(&properties), ..Send::plain("tests", TOPIC, 0) };
    let reply = wire.call(ask::send(RequestCode::SendMessageV2, &send, body.clone().into()));
    assert_eq!(reply.unwrap().code, 0);

    let (_, bytes) = wire.ask(&PullMessage::everything("readers", TOPIC, 0, offset, 1)).unwrap();
    let (record, _) = Record::decode(&bytes).unwrap();
    Order { key, body, offset, position: record.physical_offset, stored_ms: record.store_timestamp }
}

fn send_clicks(wire: &mut Wire, count: usize) {
    for _ in 0..count {
        assert_eq!(wire.call(ask::plain_send(BUSY, 0, &[b'x'; 6000])).unwrap().code, 0);
    }
}

fn wait_until_kept(wire: &mut Wire, orders: &[Order]) {
    let last = orders.last().unwrap().position.cast_unsigned();
    wait_until("the deletion of the log files with the orders", || {
        ask::status(wire, "commitLogMinOffset").unwrap() > last
    });
}

fn min_offset(wire: &mut Wire) -> i64 {
    wire.ask(&GetMinOffset { topic: TOPIC.to_owned(), queue_id: 0 }).unwrap().0.offset
}

/// The bodies of the orders that have a key.
fn query(wire: &mut Wire, key: &str) -> Vec<String> {
    let query = QueryMessage {
        topic: TOPIC.to_owned(),
        key: key.to_owned(),
        max_num: 8,
        begin_timestamp: 0,
        end_timestamp: i64::MAX,
        index_type: None,
        last_key: None,
    };
    wire::bodies(&wire.call(ask::request(&query)).unwrap().body)
}

/// Checks that the queue begins with these orders, and finds each by its offset, key, id and time.
fn assert_finds(wire: &mut Wire, orders: &[Order]) {
    assert_eq!(min_offset(wire), orders[0].offset);

    for order in orders {
        let expected = [order.body.as_str()];
        let pull = PullMessage::everything("readers", TOPIC, 0, order.offset, 1);
        assert_eq!(wire::bodies(&wire.ask(&pull).unwrap().1), expected);
        assert_eq!(query(wire, &order.key), expected);

        let view = ViewMessage { topic: Some(TOPIC.to_owned()), offset: order.position };
        assert_eq!(wire::bodies(&wire.ask(&view).unwrap().1), expected);

        let search = SearchOffset {
            topic: TOPIC.to_owned(),
            queue_id: 0,
            timestamp: order.stored_ms,
            lite_topic: None,
            boundary_type: None,
        };
        let first = orders.iter().find(|other| other.stored_ms >= order.stored_ms).unwrap();
        assert_eq!(wire.ask(&search).unwrap().0.offset, first.offset);
    }
}

/// The kept files of a master, moved away so that no slave can copy them.
struct Hidden(PathBuf);

impl Hidden {
    fn new(site: &Site, store: &str) -> Self {
        let folder = site.store(store).join("kept/segments");
        std::fs::rename(&folder, folder.with_extension("hidden")).unwrap();
        Self(folder)
    }

    fn restore(self) {
        std::fs::rename(self.0.with_extension("hidden"), &self.0).unwrap();
    }
}

/// Starts a master with fixed roles on the store `a`, with ten orders in its kept files.
fn master_with_orders(site: &Site) -> (Process, Vec<Order>) {
    // The master keeps its log for a stopped slave until it has given that slave up.
    let master = site.start("a", &[("slaveAbsenceTimeoutMillis", "1000")]);
    let mut orders = Vec::new();
    send_orders(&mut connect(&master), &mut orders);
    (master, orders)
}

#[test]
fn kept_messages_survive_failovers_to_an_old_and_to_a_new_replica() {
    let group = Group::new();
    let first = group.start("1");
    let mut wire = master(&first);
    let second = group.start("2");
    group.until_in_sync(2);

    let mut orders = Vec::new();
    send_orders(&mut wire, &mut orders);
    wait_until_kept(&mut connect(&second), &orders);
    drop(first);
    let mut wire = master(&second);
    group.until_in_sync(1);
    assert_finds(&mut wire, &orders);

    let third = group.start("3");
    group.until_in_sync(2);

    // The limit leaves the orders of the last kept file. The next send waits until every replica has the purge.
    set_attributes(&mut wire, TOPIC, "+retention.bytes=1");
    let first_left = wait_until("the purge", || Some(min_offset(&mut wire)).filter(|min| *min > 0));
    send_clicks(&mut wire, 1);
    drop(second);

    let mut wire = master(&third);
    let (expired, left) = orders.split_at(first_left as usize);
    assert_finds(&mut wire, left);
    assert!(expired.iter().all(|order| query(&mut wire, &order.key).is_empty()));
}

#[test]
fn replicas_keep_the_messages_of_a_popping_group_until_it_has_passed_them() {
    let settings = [("fileReservedTime", "0"), ("readerIdleTimeoutMs", "3600000")];
    let pop = |wire: &mut Wire, tags: &str| {
        let exp = Some(tags.to_owned());
        let exp_type = Some("TAG".to_owned());
        let pop = PopMessage { init_mode: 0, exp, exp_type, ..PopMessage::plain("billing", TOPIC) };
        wire.call(ask::request(&pop)).unwrap();
    };
    let clean = |wire: &mut Wire| {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
    };

    let group = Group::new();
    let first = group.start_with("1", &settings);
    let mut wire = master(&first);
    let second = group.start_with("2", &settings);
    group.until_in_sync(2);
    [TOPIC, BUSY].into_iter().for_each(|topic| set_attributes(&mut wire, topic, ""));
    pop(&mut wire, "*");
    let orders = Vec::from_iter((0..3).map(|offset| send_order(&mut wire, offset)));
    send_clicks(&mut wire, 90);
    for broker in [&first, &second] {
        let mut wire = connect(broker);
        wait_until("the deletion of the log files with the orders", || {
            clean(&mut wire);
            ask::status(&mut wire, "commitLogMinOffset").unwrap() > orders[2].position as u64
        });
    }

    drop(first);
    let mut wire = master(&second);
    let third = group.start_with("3", &settings);
    group.until_in_sync(2);
    let mut replica = connect(&third);
    assert_finds(&mut wire, &orders);
    clean(&mut replica);
    assert_eq!(ask::status(&mut replica, "keptFiles").unwrap(), 1);

    // The filter passes all orders without an acknowledgement.
    pop(&mut wire, "other");
    wait_until("the expiry at the replica", || {
        clean(&mut replica);
        ask::status(&mut replica, "keptFiles").is_err()
    });
}

#[test]
fn a_replica_without_the_kept_files_is_not_in_sync_and_is_not_elected() {
    let group = Group::new();
    let first = group.start("1");
    let mut wire = master(&first);
    let mut orders = Vec::new();
    send_orders(&mut wire, &mut orders);

    let hidden = Hidden::new(&group.site, "1");
    let second = group.start("2");
    logs(&second, "cannot copy the kept files");
    group.site.doctor_reports("has not yet copied the kept files");
    group.until_in_sync(1);

    // Both restart, so the election compares their logs.
    drop((first, second));
    hidden.restore();
    let second = group.start("2");
    logs(&second, "no master");
    let first = group.start("1");
    assert_finds(&mut master(&first), &orders);
    assert_eq!(group.until_in_sync(2).master_broker_id, Some(1));

    drop(first);
    assert_finds(&mut master(&second), &orders);
}

#[test]
fn a_slave_refuses_its_promotion_until_it_has_the_kept_files() {
    let site = Site::new(&[]);
    let (master, orders) = master_with_orders(&site);
    let hidden = Hidden::new(&site, "a");
    let slave = site.start("b", SLAVE);
    logs(&slave, "cannot copy the kept files");
    [slave, master].into_iter().for_each(stop);

    let mut promoted = site.start("b", &[]);
    logs(&promoted, "had not yet copied the kept files");
    assert!(!promoted.ended().unwrap().success());

    hidden.restore();
    let master = site.start("a", &[]);
    let slave = site.start("b", SLAVE);
    logs(&slave, COPIED);
    drop((master, slave));
    assert_finds(&mut connect(&site.start("b", &[])), &orders);
}

#[test]
fn a_slave_copies_the_kept_files_again_after_their_loss_and_with_a_new_log() {
    let site = Site::new(&[]);
    let (master, mut orders) = master_with_orders(&site);
    let follow = || {
        let slave = site.start("b", SLAVE);
        logs(&slave, COPIED);
        stop(slave);
    };
    follow();

    std::fs::remove_dir_all(site.store("b").join("kept")).unwrap();
    follow();
    assert!(!site.store("b").join("commitlog.replaced").exists());

    // The master deletes the part of the log that the slave needs next.
    send_orders(&mut connect(&master), &mut orders);
    follow();
    assert!(site.store("b").join("kept.replaced").exists());

    drop(master);
    assert_finds(&mut connect(&site.start("b", &[])), &orders);
}

/// Changes the body of an order in the files of a folder.
fn damage(folder: &std::path::Path, order: &Order) {
    let mut has_changed = false;
    for file in std::fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        let bytes = std::fs::read(&path).unwrap();
        let body = order.body.as_bytes();
        if let Some(at) = bytes.windows(body.len()).position(|window| window == body) {
            let file = std::fs::File::options().write(true).open(path).unwrap();
            std::os::unix::fs::FileExt::write_all_at(&file, b"X", at as u64).unwrap();
            has_changed = true;
        }
    }
    assert!(has_changed);
}

#[test]
fn a_master_and_a_slave_repair_their_kept_files_from_each_other() {
    const REPAIRED: &str = "replaced a damaged kept file";
    let site = Site::new(&[]);
    let (master, orders) = master_with_orders(&site);
    let slave = site.start("b", SLAVE);
    logs(&slave, COPIED);

    // No consumer reads, so only the check in the background can find this.
    damage(&site.store("b").join("kept/segments"), &orders[3]);
    logs(&slave, REPAIRED);

    [slave, master].into_iter().for_each(stop);
    std::fs::remove_dir_all(site.store("a").join("kept/segments")).unwrap();
    let master = site.start("a", &[]);
    let mut wire = connect(&master);
    site.doctor_reports("the kept file segments/");
    assert!(wire.ask(&PullMessage::everything("readers", TOPIC, 0, 0, 1)).is_err());

    let _slave = site.start("b", SLAVE);
    wait_until("the repair", || is_readable(&mut wire, &orders));
    assert_finds(&mut wire, &orders);
}

fn is_readable(wire: &mut Wire, orders: &[Order]) -> bool {
    orders.iter().all(|order| {
        wire.ask(&PullMessage::everything("readers", TOPIC, 0, order.offset, 1)).is_ok()
    })
}

#[test]
fn a_lone_broker_stops_readers_at_damage_until_the_operator_skips_it() {
    let site = Site::new(&[]);
    let (master, mut orders) = master_with_orders(&site);
    let mut wire = connect(&master);
    orders.extend((10..13).map(|offset| send_order(&mut wire, offset)));
    stop(master);
    damage(&site.store("a").join("kept/segments"), &orders[3]);
    damage(&site.store("a").join("commitlog"), &orders[11]);

    let master = site.start("a", &[]);
    let mut wire = connect(&master);
    let mut pull = |offset| {
        let pulled = wire.ask(&PullMessage::everything("readers", TOPIC, 0, offset, 1));
        pulled.map(|(_, bytes)| wire::bodies(&bytes)).map_err(|error| format!("{error:#}"))
    };
    for damaged in [3, 11] {
        assert!(pull(damaged).unwrap_err().contains("skipDamagedData"));
        assert_eq!(pull(damaged + 1).unwrap(), [orders[damaged as usize + 1].body.as_str()]);
    }

    let nameserver = site.nameserver.to_string();
    for (start, intact) in [(["--since", "start"], 0..3), (["--last", "10"], 12..13)] {
        wait_until("`sub` to print the messages up to the damage", || {
            let sub = ["sub", TOPIC, "--no-follow", "-n", &nameserver];
            let output = Site::command(&[&sub[..], &start[..]].concat());
            let printed = String::from_utf8_lossy(&output.stdout);
            let shown = orders.iter().filter(|order| printed.contains(&format!("{} ", order.key)));
            shown.map(|order| order.offset).eq(intact.clone())
                && !output.status.success()
                && String::from_utf8_lossy(&output.stderr).contains("skipDamagedData")
        });
    }

    let positions = format!("{},{}", orders[3].position, orders[11].position);
    site.doctor_reports(&format!("skipDamagedData {positions}"));
    site.output(&["cluster", "broker", "config", "broker-a", "skipDamagedData", &positions]);
    logs(&master, "replaced a damaged kept file");
    for damaged in [3, 11] {
        let pull = PullMessage::everything("readers", TOPIC, 0, damaged, 2);
        let bodies = wire::bodies(&wire.ask(&pull).unwrap().1);
        assert_eq!(bodies[0], orders[damaged as usize + 1].body);
    }
}
