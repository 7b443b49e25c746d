//! The runbooks of docs/operate/mirror-runbooks.md and docs/migrate/mirror.md, with their commands.

use protocol::name::TIMER_TOPIC;
use remoting::clock;
use serde_json::json;

use crate::mirrors::clients::stored_numbers;
use crate::mirrors::harness::{Outgoing, Site, printed};
use integration_tests::load::{Entry, assert_in_order, numbers};

const PAGES: &str = concat!(
    include_str!("../../../../docs/operate/mirror-runbooks.md"),
    include_str!("../../../../docs/migrate/mirror.md"),
);
const KEYS: u64 = 8;

/// Runs a command of the pages at `site`. Their remote nameserver is that of `other`.
#[track_caller]
fn step(site: &Site, other: &Site, line: &str) -> String {
    let pages = PAGES.replace(" \\\n  ", " ");
    assert!(pages.contains(&format!("\nferromq {line}\n")), "no page has the command `{line}`");
    site.ok(&with_address_of(other, line).replace('\'', ""), "")
}

fn with_address_of(site: &Site, text: &str) -> String {
    let text =
        text.replace(&format!("ns.{}.example.com:9876", site.name), &site.nameserver.to_string());
    assert!(!text.contains("example.com"), "an address was not replaced: {text}");
    text
}

#[test]
fn the_file_of_the_manual_creates_a_mirror() {
    let a = Site::ours_with_acl("beijing", &[]);
    let b = Site::ours("singapore");
    a.create_topic("orders", 1);
    a.send("orders", 0, "hello");
    let (_, rest) =
        include_str!("../../../../docs/operate/mirrors.md").split_once("```yaml\n").unwrap();
    let (file, _) = rest.split_once("```").unwrap();
    let file = with_address_of(&a, file);
    b.ok("apply -f - --dry-run", &file);
    b.apply(&file);
    assert_eq!(b.wait_for("orders", 1)[0][0].text(), "hello");
    let commands = [
        "check standby",
        "show standby --all",
        "list",
        "pause standby",
        "resume standby",
        "delete standby --dry-run",
    ];
    for command in commands {
        b.ok(&format!("mirror {command}"), "");
    }
}

#[test]
fn a_failed_site_returns_with_its_uncopied_messages_and_takes_over_again() {
    let mut a = Site::restartable("beijing");
    let b = Site::ours("singapore");
    a.create_consumed_topic("orders", 1, &["billing"]);
    a.send_all("orders", 0, 0..10);
    a.commit("billing", "orders", 0, 4);
    let link = a.link(std::time::Duration::ZERO);
    b.mirror(
        "standby",
        a.remote_at("nameserver", link.address),
        b.local(),
        json!({"topics": ["order*"]}),
    );
    b.wait_for("orders", 10);
    b.wait_for_offset("billing", "orders", 0, 4);
    a.send_message("orders", 0, &delayed("late", 3_600_000));
    b.wait_for_status("standby", |it| it["held"]["messages"] == 1);
    link.cut();
    a.send_all("orders", 0, 10..12);
    a.kill();

    step(&b, &a, "mirror failover standby --dry-run");
    step(&b, &a, "mirror failover standby --yes");
    b.send_all("orders", 0, 100..105);
    b.commit("billing", "orders", 0, 13);

    a.restart();
    let create = "mirror create back --from-site singapore --from-nameserver ns.singapore.example.com:9876 \
                  --to-site beijing --topics 'order*'";
    step(&a, &b, create);
    step(&a, &b, "mirror promote back --yes");
    let expected: Vec<String> = (0..12).chain(100..105).map(|number| number.to_string()).collect();
    assert_eq!(a.texts("orders"), [expected]);
    // The group has consumed 100 to 102, but it has never seen 10 and 11, which come before them.
    assert_eq!(a.offsets("billing", "orders"), [10]);

    link.heal();
    b.fails("mirror resume standby", "", &["restart it"]);
    step(&b, &a, "mirror restart standby --dry-run");
    assert_eq!(b.status("standby")["phase"], "failedOver");
    step(&b, &a, "mirror restart standby --yes");
    a.send("orders", 0, "200");
    let expected = (0..10).chain(100..105).chain([10, 11, 200]);
    let expected: Vec<String> = expected.map(|it| it.to_string()).collect();
    b.wait_for("orders", expected.len());
    assert_eq!(b.texts("orders"), [expected]);
    assert!(b.status("standby")["switch"].is_null());
    switch_again(&a, &b);
    create_again(&a, &b);
}

fn delayed(body: &str, delay_ms: i64) -> Outgoing {
    Outgoing::new(body).with("TIMER_DELIVER_MS", clock::now_ms() + delay_ms)
}

/// Each switch schedules only the new delayed messages, and offsets pass a message that both sites have delivered.
fn switch_again(a: &Site, b: &Site) {
    a.send_message("orders", 0, &delayed("later", 3_600_000));
    b.wait_for_status("standby", |it| it["held"]["messages"] == 1);
    b.ok("mirror failover standby --yes", "");
    assert_eq!(b.texts(TIMER_TOPIC).concat(), ["late", "later"]);

    b.ok("mirror restart standby --yes", "");
    a.send_message("orders", 0, &delayed("soon", 2000));
    // On a slow machine the message may be copied before the failover. The offset must reach the end in both cases.
    b.wait_for_status("standby", |it| it["held"]["messages"] == 1 || it["copiedMessages"] == 14);
    b.ok("mirror failover standby --yes", "");
    let scheduled = b.status("standby")["switch"]["scheduledMessages"].as_i64().unwrap();
    b.ok("mirror restart standby --yes", "");
    a.wait_for("orders", 19);
    b.wait_for("orders", 19 + scheduled as usize);
    a.commit("billing", "orders", 0, 19);
    b.wait_for_offset("billing", "orders", 0, 19 + scheduled);
    assert_eq!(b.texts(TIMER_TOPIC).concat().iter().filter(|it| it.starts_with("late")).count(), 2);
}

/// A mirror that replaces a deleted one either repeats messages or leaves some out, and says so.
fn create_again(a: &Site, b: &Site) {
    b.ok("mirror delete standby --yes", "");
    a.send("orders", 0, "unread");
    let create = format!(
        "mirror create new --from-site beijing --from-nameserver {} --to-site singapore --topics orders",
        a.nameserver
    );
    let plan = printed(&b.run(&format!("{create} --dry-run"), ""));
    assert!(plan.contains("already has copies from `beijing`"), "{plan}");
    b.ok(&format!("{create} --start latest"), "");
    let warning = "the group `billing` will miss";
    b.wait_for_status("new", |it| it["problems"].to_string().contains(warning));
    let report = b.json("mirror failover new --yes")["status"]["switch"].take();
    assert!(report["warnings"].to_string().contains(warning), "{report}");
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn applications_move_from_a_rocksdb_store_and_back_without_a_loss_or_a_repetition() {
    let old = Site::stock_5_5("old", &[("storeType", "defaultRocksDB")]);
    let new = Site::ours("new");
    old.create_consumed_topic("orders", 4, &["billing"]);
    let marker = old.data.path().join("broker-a/store/consumequeue/CURRENT");
    assert!(marker.exists(), "the queues are not in RocksDB");
    let produce = |site: &Site, first: u64| {
        site.producer("orders", &format!("--keys {KEYS} --first {first}"))
    };
    let consumer = old.consumer("orders", "billing", "--orderly");
    let producer = produce(&old, 0);
    producer.wait_for(200);

    let create = "mirror create move --from-site old --from-nameserver ns.old.example.com:9876 --to-site new \
                  --topics '*'";
    step(&new, &old, create);
    step(&new, &old, "mirror check move");
    new.wait_for_copies(&old, "orders");
    step(&new, &old, "mirror show move");

    // The consumers move first, while the producers still write to the old cluster.
    let mut received = consumer.stop();
    let offsets = old.offsets("billing", "orders");
    assert_eq!(new.wait_for_offsets("billing", "orders", &offsets), offsets);
    let consumer = new.consumer("orders", "billing", "--orderly");
    producer.wait_for_more(100);
    let mut sent = producer.stop();
    step(&new, &old, "mirror promote move --yes");
    let producer = produce(&new, 1_000_000);
    let create = "mirror create back --from-site new --to-site old --to-nameserver ns.old.example.com:9876 \
                  --topics '*'";
    step(&new, &old, create);
    new.wait("new orders", || {
        consumer.received().iter().any(|it| it.number > 1_000_100).then_some(())
    });

    // On the way back, the consumers stop first and leave a backlog.
    received.extend(consumer.stop());
    producer.wait_for_more(50);
    sent.extend(producer.stop());
    step(&new, &old, "mirror promote back --yes");
    let consumer = old.consumer("orders", "billing", "--orderly");
    let consumed = numbers(&received);
    let rest: Vec<Entry> = sent.into_iter().filter(|it| !consumed.contains(&it.number)).collect();
    consumer.wait_for_all(&rest);
    received.extend(consumer.stop());

    assert_eq!(numbers(&received).len(), received.len(), "a message was consumed twice");
    assert_in_order(&received, KEYS);
    assert_eq!(stored_numbers(&old.read("orders")), stored_numbers(&new.read("orders")));
    assert_eq!(old.ends("orders"), new.ends("orders"));
}
