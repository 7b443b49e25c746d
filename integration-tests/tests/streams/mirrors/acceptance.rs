//! RocketMQ is lost under load from the official Java client, and its consumers continue at FerroMQ after a failover.

use std::collections::BTreeSet;

use protocol::request::RequestCode;
use serde_json::json;

use crate::mirrors::clients::{number, stored_numbers};
use crate::mirrors::harness::{Site, Stored};
use integration_tests::load::{Consumer, Entry, numbers};

/// Level 3 is not RocketMQ's default, so the mirror must use the times of the source.
const LEVELS: (&str, &str) =
    ("messageDelayLevel", "1s 5s 12s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h");
const DELAY_MS: i64 = 12_000;
/// The consumer at the source always fails the orders whose number this divides.
const FAIL_EVERY: u64 = 10;
const REMINDERS: u64 = 12;
/// The offsets of a group that has no consumer.
const AUDIT: [i64; 4] = [3, 0, 7, 1];

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn groups_and_delayed_messages_survive_the_loss_of_rocketmq_5_5() {
    let kept = (0..REMINDERS).filter(|number| number % 3 != 0).collect();
    let delay = format!("--delay-ms {DELAY_MS} --recall-every 3");
    fails_over(Site::stock_5_5("old", &[LEVELS]), "", &delay, &kept);
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn groups_and_delayed_messages_survive_the_loss_of_rocketmq_4_9() {
    let kept = (0..REMINDERS).collect();
    fails_over(Site::stock_4_9("old", &[LEVELS]), "CLIENT=4.9.8", "--level 3", &kept);
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn a_popping_group_misses_nothing_after_the_loss_of_rocketmq() {
    let mut source = Site::stock_5_5("old", &[]);
    let target = Site::ours("new");
    source.create_consumed_topic("orders", 4, &["billing"]);
    set_pop_mode(&source);
    target.mirror("standby", source.remote(), target.local(), json!({"topics": ["orders"]}));
    let consumer =
        source.consumer("orders", "billing", &format!("--pop --fail-every {FAIL_EVERY}"));
    let producer = source.producer("orders", "--rate 100");
    source.wait("retries", || consumer.failed().iter().any(|it| it.retries > 0).then_some(()));
    target.wait_for_copies(&source, "orders");
    target.wait_for_offsets("billing", "orders", &[0; 4]);
    source.kill();
    let received = numbers(&consumer.received());
    drop((producer, consumer));

    target.ok("mirror failover standby --yes", "");
    set_pop_mode(&target);
    let consumer = target.consumer("orders", "billing", "--pop");
    wait_for_numbers(&target, &consumer, &(&stored_numbers(&target.read("orders")) - &received));
}

/// `delay` are the flags of the producer of reminders, and `kept` are the reminders that it does not recall.
fn fails_over(mut source: Site, client: &str, delay: &str, kept: &BTreeSet<u64>) {
    let target = Site::ours("new");
    source.create_consumed_topic("orders", 4, &["billing", "audit"]);
    source.create_topic("reminders", 1);
    let failing = format!("{client} --fail-every {FAIL_EVERY} --level 3");
    let consumer = source.consumer("orders", "billing", &failing);
    let producer = source.producer("orders", &format!("{client} --rate 100 --keys 4"));
    producer.wait_for(100);
    for (queue, offset) in AUDIT.into_iter().enumerate() {
        source.commit("audit", "orders", queue, offset);
    }
    if source.user.is_some() {
        target.connect_to(&source);
    }
    target.mirror(
        "standby",
        source.remote(),
        target.local(),
        json!({"topics": ["orders", "remind*"]}),
    );
    target.wait_for_offsets("billing", "orders", &[1; 4]);

    let reminders = source.producer("reminders", &format!("{client} --count {REMINDERS} {delay}"));
    reminders.wait_for(REMINDERS as usize);
    // Offsets reach the target after the delayed messages and recalls that were stored before them.
    let behind_reminders: Vec<i64> = source.ends("orders").iter().map(|end| end + 1).collect();
    let translated = target.wait_for_offsets("billing", "orders", &behind_reminders);
    target.wait_for_offsets("audit", "orders", &AUDIT);
    let waiting = kept.len() - source.read("reminders")[0].len();
    source.kill();
    let sent = producer.stop();
    let received = consumer.received();
    drop(consumer);

    target.ok("mirror failover standby --yes", "");
    let report = target.status("standby")["switch"].take();
    let copies = target.read("orders");
    assert_prefixes(&sent, &copies);
    for queue in report["queues"].as_array().unwrap().iter().filter(|it| it["topic"] == "orders") {
        let copied = copies[queue["queueId"].as_u64().unwrap() as usize].len();
        assert_eq!(queue["position"], copied, "{report}");
    }
    assert!(report["scheduledMessages"].as_u64() > Some(0), "nothing was waiting: {report}");
    assert_eq!(target.offsets("audit", "orders"), AUDIT);

    let consumer = target.consumer("orders", "billing", client);
    wait_for_numbers(&target, &consumer, &(&stored_numbers(&copies) - &numbers(&received)));
    assert_reminders(&target, kept);
    let again = numbers(&consumer.stop());
    let repeated: Vec<&Entry> = received.iter().filter(|it| again.contains(&it.number)).collect();
    let committed = repeated.iter().find(|it| it.offset < translated[it.queue as usize]);
    assert_eq!(committed, None, "a message before the offsets {translated:?} was repeated");
    let lost = (&numbers(&sent) - &stored_numbers(&copies)).len();
    let repeated = repeated.len();
    println!("of {} orders, {lost} were not copied and {repeated} were repeated", sent.len());
    println!("{waiting} of {} reminders were waiting", kept.len());
}

/// Checks that each queue of the target is a prefix of the source's queue.
fn assert_prefixes(sent: &[Entry], copies: &[Vec<Stored>]) {
    for entry in sent {
        let copy = copies[entry.queue as usize].get(entry.offset as usize);
        assert!(copy.is_none_or(|copy| number(copy) == entry.number), "{entry:?} became {copy:?}");
    }
}

/// The last reminder is due after all recalled ones, so these would have arrived before it.
fn assert_reminders(target: &Site, kept: &BTreeSet<u64>) {
    let arrived = target.wait("the reminders", || {
        Some(target.read("reminders")).filter(|queues| stored_numbers(queues).is_superset(kept))
    });
    assert_eq!((&stored_numbers(&arrived), arrived[0].len()), (kept, kept.len()));
    for reminder in &arrived[0] {
        // RocketMQ's timer wheel rounds down to a second, and then delivers one second early.
        assert!(reminder.stored_ms >= reminder.born_ms + DELAY_MS - 2000, "early: {reminder:?}");
    }
}

fn wait_for_numbers(site: &Site, consumer: &Consumer, expected: &BTreeSet<u64>) {
    let missing = || expected - &numbers(&consumer.received());
    let waited = integration_tests::cluster::until("orders", || missing().is_empty().then_some(()));
    assert!(waited.is_ok(), "missed {:?}: {}", missing(), site.ok("mirror show standby", ""));
}

fn set_pop_mode(site: &Site) {
    let mode = json!({"topic": "orders", "consumerGroup": "billing", "mode": "POP", "popShareQueueNum": 0});
    site.masters()[0]
        .ask_plain(RequestCode::SetMessageRequestMode, mode.to_string().into())
        .unwrap();
}
