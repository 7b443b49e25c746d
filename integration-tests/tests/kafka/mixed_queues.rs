//! Queues with whole batches and ordinary messages, through everything that happens to stored data.

use std::ops::Range;
use std::path::Path;

use integration_tests::cluster::{self, wait_until};
use integration_tests::demo::master_address_of;
use integration_tests::shell::{broker_groups, printed};
use integration_tests::stock::Release;
use integration_tests::wire::Wire;
use integration_tests::{ask, scrape};
use protocol::kafka::batch;
use protocol::kafka::codec::Codec;
use protocol::properties::{self, name as property};
use protocol::record::{Record, sys_flag};
use protocol::request::RequestCode;

use crate::changes::RETIRE;
use crate::client::{Client, plain, record, retry};
use crate::groups::OUTSIDER;
use crate::setup::Site;

/// The offsets of a batch and of the ordinary message that follows it.
const ROUND: i64 = 101;
const END: i64 = 20 * ROUND;
/// An offset inside the second batch.
const INSIDE: i64 = 150;
/// The batches fit into this size several times. As single messages, they would exceed it several times.
const LIMIT: i64 = 200_000;

fn value(offset: i64) -> String {
    format!("{offset}-{}", "x".repeat(200))
}

fn values(offsets: Range<i64>) -> Vec<String> {
    offsets.map(value).collect()
}

fn master(site: &Site, number: usize) -> Wire {
    let address = master_address_of(site.shell.nameserver, &format!("broker-{number}"));
    Wire::connect(address.unwrap()).unwrap()
}

/// Fills partition 0, which must be on the first broker. Returns the size of the batches.
fn fill(site: &Site, topic: &str) -> i64 {
    let mut client = site.client();
    let mut wire = master(site, 0);
    let mut bytes = 0;
    for first in (0..END).step_by(ROUND as usize) {
        let single = first + ROUND - 1;
        let records = Vec::from_iter(values(first..single).into_iter().map(record));
        let batch = batch::encode(&records, Codec::Zstd).unwrap();
        bytes += batch.len() as i64;

        assert_eq!(retry(|| client.produce(topic, 0, batch.clone())), first);
        assert_eq!(wire.call(ask::plain_send(topic, 0, value(single).as_bytes())).unwrap().code, 0);
    }
    bytes
}

/// Creates a topic with a limit in bytes, fills it, and purges it up to the middle of a batch.
fn create_cut(site: &Site, topic: &str) {
    let mut client = site.client();
    retry(|| client.create(topic, 1, &[("retention.bytes", &LIMIT.to_string())]));
    fill(site, topic);
    assert_eq!(retry(|| client.purge(topic, INSIDE)), INSIDE);
}

/// The values of partition 0 from its first offset on, and that offset.
fn contents(client: &mut Client, topic: &str) -> (i64, Vec<String>) {
    let first = retry(|| client.offset(topic, 0, -2));
    let records = retry(|| client.read(topic, 0, first)).into_iter();
    (
        first,
        records.map(|record| String::from_utf8(record.value.unwrap().into()).unwrap()).collect(),
    )
}

#[track_caller]
fn assert_has(client: &mut Client, topic: &str, first: i64) {
    let (found, all) = contents(client, topic);
    assert_eq!((found, all.len() as i64), (first, END - first), "{topic}");
    assert!(all == values(first..END), "{topic}");
}

fn size(site: &Site, topic: &str) -> i64 {
    let groups = broker_groups(&site.shell.json(&format!("topic show {topic}")));
    groups.iter().filter_map(|group| group["bytes"].as_i64()).sum()
}

/// The bodies and the ids that a RocketMQ consumer gets from an offset of queue 0 on.
fn pull(wire: &mut Wire, topic: &str, first: i64) -> (Vec<String>, Vec<String>) {
    let consumed = ("TOOLS_CONSUMER".to_owned(), topic.to_owned(), 0);
    let mut bodies = Vec::new();
    let mut ids = Vec::new();
    while first + (bodies.len() as i64) < END {
        let (_, bytes) = wire.ask(&ask::pull(&consumed, first + bodies.len() as i64)).unwrap();
        let mut rest = &bytes[..];
        assert!(!rest.is_empty());

        while let Ok((record, size)) = Record::decode(rest) {
            assert_eq!(record.queue_offset, first + bodies.len() as i64);
            assert_eq!(record.sys_flag & sys_flag::INNER_BATCH, 0);
            bodies.push(String::from_utf8(record.body.to_vec()).unwrap());
            let id = properties::get_str(record.properties, property::UNIQ_KEY);
            ids.push(id.unwrap_or_default().to_owned());
            rest = &rest[size..];
        }
    }
    (bodies, ids)
}

#[test]
fn a_limit_in_bytes_and_the_size_of_a_topic_count_a_batch_once() {
    let site = Site::cluster(1, 1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    let sent = fill(&site, "t");
    let stored = size(&site, "t");
    // Each round also has the header of a batch, and an ordinary message.
    assert!((sent..sent + 20 * 600).contains(&stored), "{sent} {stored}");

    retry(|| client.set("t", "retention.bytes", &(stored / 2).to_string()));
    let first = wait_until("the purge", || client.offset("t", 0, -2).ok().filter(|it| *it > 0));
    assert!((8 * ROUND..=10 * ROUND).contains(&first), "{first}");
    assert!([0, ROUND - 1].contains(&(first % ROUND)), "a limit cuts no batch: {first}");
    assert_has(&mut client, "t", first);
}

#[test]
fn the_lag_of_a_group_with_a_tag_counts_the_matching_records_of_batches() {
    let site = Site::cluster(1, 1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    let tagged = |number: i32| {
        let tag = if number % 10 == 0 { "rare" } else { "usual" };
        batch::Record { headers: vec![("TAGS".into(), Some(tag.into()))], ..record(number) }
    };
    let batch = batch::encode(&Vec::from_iter((0..100).map(tagged)), Codec::Lz4).unwrap();
    retry(|| client.produce("t", 0, batch.clone()));

    let mut wire = master(&site, 0);
    let consumed = ("readers".to_owned(), "t".to_owned(), 0);
    ask::make_group(&mut wire, &consumed.0).unwrap();
    wire.ask(&ask::update_offset(&consumed, 25)).unwrap();
    let mut request = ask::pull(&consumed, 100);
    request.subscription = Some("rare".to_owned());
    wait_until("the lag", || {
        wire.call(ask::request(&request)).unwrap();
        let group = scrape::get(site.shell.proxy, "/v1/groups/readers").unwrap();
        group.contains(r#""lag":7,"lagEstimated":false,"offsetLag":75,"#)
    });
}

#[test]
fn a_backup_restores_the_batches_of_a_broker_and_of_one_topic() {
    let mut site = Site::cluster(1, 1);
    create_cut(&site, "t");
    site.back_up();
    let backups = format!("{}/backups", site.data.path().display());
    site.shell.ok(&format!("backup verify {backups}"), "");

    let mut client = site.client();
    site.shell.ok("topic create single --queues 1 --attribute kafka.storage=messages", "");
    for target in ["copy", "copy", "single", "single"] {
        site.shell.ok(&format!("backup restore {backups} --topic t --as {target}"), "");
        assert!(contents(&mut client, target) == (0, values(INSIDE..END)), "{target}");
    }
    assert!(size(&site, "copy") < LIMIT && size(&site, "single") > 2 * LIMIT);

    site.restore(&[0]);
    assert_has(&mut client, "t", INSIDE);
}

#[test]
fn a_retirement_moves_batches_whole_so_that_they_still_fit_their_limit() {
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    create_cut(&site, "static");
    site.shell
        .ok(&format!("topic create ordinary --queues 1 --attribute retention.bytes={LIMIT}"), "");
    fill(&site, "ordinary");
    retry(|| client.commit(OUTSIDER, "ordinary", 0, END));

    site.brokers.push(site.start_broker(1));
    site.shell.ok(RETIRE, "");
    site.brokers.iter_mut().for_each(cluster::Process::kill);
    site.brokers[1] = site.start_broker(1);
    assert_has(&mut client, "static", INSIDE);
    assert_has(&mut client, "ordinary", 0);

    let mut heir = master(&site, 1);
    assert!(ask::status(&mut heir, "commitLogMaxOffset").unwrap() < 2 * LIMIT as u64);
    let (bodies, ids) = pull(&mut heir, "static", 5 * ROUND + 7);
    let found = site.shell.ok(&format!("message find static --id {} -o json", ids[0]), "");
    assert!(found.contains(&bodies[0]), "{found}");
}

#[test]
#[ignore = "needs half a minute"]
fn a_mirror_keeps_all_records_of_batches_and_copies_none_again_after_a_retirement() {
    let mut site = Site::cluster(1, 1);
    let standby = Site::standalone(&[]);
    let mut client = site.client();
    site.shell.ok(&format!("topic create t --queues 1 --attribute retention.bytes={LIMIT}"), "");
    fill(&site, "t");
    retry(|| client.commit(OUTSIDER, "t", 0, END));
    let from = format!("--from-site a --from-nameserver {} --to-site b", site.shell.nameserver);
    let proxy = standby.shell.proxy;
    standby.shell.ok(&format!("mirror create m {from} --topics t --proxy {proxy}"), "");
    standby.shell.wait_for("t", END as usize);

    site.brokers.push(site.start_broker(1));
    site.shell.ok(RETIRE, "");
    assert_has(&mut client, "t", 0);

    // A new reader of the heir's queue depends on the marks.
    let mut heir = master(&site, 1);
    let consumed = ("TOOLS_CONSUMER".to_owned(), "t".to_owned(), 0);
    let (_, bytes) = heir.ask(&ask::pull(&consumed, INSIDE)).unwrap();
    let (message, _) = Record::decode(&bytes).unwrap();
    let moved = protocol::mirrors::Moved::of(&message, "broker-1").unwrap();
    assert_eq!((moved.broker, moved.offset), ("broker-0", INSIDE));

    let last = batch::encode(&[record(value(END))], Codec::None).unwrap();
    retry(|| client.produce("t", 0, last.clone()));
    let has_last = |all: &Vec<String>| all.contains(&value(END));
    let copies = wait_until("the last copy", || Some(standby.shell.read("t")).filter(has_last));
    assert_eq!(copies.len() as i64, END + 1);
}

#[test]
#[ignore = "needs half a minute"]
fn a_mirror_continues_a_compacted_topic_after_a_retirement_and_translates_earlier_offsets() {
    let mut site = Site::cluster(1, 1);
    let standby = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[("cleanup.policy", "compact")]));
    let produce = |client: &mut Client, offset| {
        let same_key = batch::Record { key: Some("k".into()), ..record(value(offset)) };
        assert_eq!(
            retry(|| client.produce("t", 0, plain(std::slice::from_ref(&same_key)))),
            offset
        );
    };
    (0..6).for_each(|offset| produce(&mut client, offset));
    retry(|| client.commit(OUTSIDER, "t", 0, 1));
    let from = format!("--from-site a --from-nameserver {} --to-site b", site.shell.nameserver);
    let proxy = standby.shell.proxy;
    standby.shell.ok(&format!("mirror create m {from} --topics t --groups * --proxy {proxy}"), "");
    let mut copies = standby.client();
    wait_until("the copies", || copies.offset("t", 0, -1) == Ok(6));

    site.brokers.push(site.start_broker(1));
    site.shell.ok(RETIRE, "");
    produce(&mut client, 6);
    wait_until("the last copy", || copies.values("t", 0).contains(&value(6)));
    assert_eq!(copies.values("t", 0), values(0..7));

    // The copies before this offset name the retired group.
    retry(|| client.commit(OUTSIDER, "t", 0, 4));
    let offset = |copies: &mut Client| copies.committed(Some("t")).unwrap_or_default();
    wait_until("the translated offset", || offset(&mut copies).starts_with('4'));
}

#[test]
fn a_limit_in_bytes_keeps_the_same_records_at_a_standby_also_after_a_switch() {
    let site = Site::cluster(1, 1);
    let standby = Site::standalone(&[]);
    // One topic exists at the target already, and the mirror creates the other.
    let create =
        |topic| format!("topic create {topic} --queues 1 --attribute retention.bytes={LIMIT}");
    standby.shell.ok(&create("t"), "");
    for topic in ["t", "u"] {
        site.shell.ok(&create(topic), "");
        fill(&site, topic);
    }

    let from = format!("--from-site a --from-nameserver {} --to-site b", site.shell.nameserver);
    let proxy = format!("--proxy {}", standby.shell.proxy);
    standby.shell.ok(&format!("mirror create m {from} --topics * {proxy}"), "");
    let mut client = standby.client();
    for topic in ["t", "u"] {
        wait_until("the copies", || client.offset(topic, 0, -1).is_ok_and(|end| end == END));
        assert!(size(&standby, topic) > 2 * LIMIT);
    }
    standby.shell.ok(&format!("mirror failover m --yes {proxy}"), "");

    // The standby's own records displace the copies in `u`, so the broker has applied both limits.
    let large = batch::Record { key: None, ..record("x".repeat(LIMIT as usize)) };
    let large = batch::encode(&[large], Codec::None).unwrap();
    for _ in 0..2 {
        retry(|| client.produce("u", 0, large.clone()));
    }
    wait_until("the purge of the copies", || client.offset("u", 0, -2).is_ok_and(|it| it > END));
    assert_has(&mut client, "t", 0);

    let half = (size(&site, "t") / 2).to_string();
    let [original, copy] = [site.client(), client].map(|mut client| {
        retry(|| client.set("t", "retention.bytes", &half));
        wait_until("the purge", || client.offset("t", 0, -2).ok().filter(|first| *first > 0))
    });
    // The source keeps whole batches, and each window moves in steps.
    assert!((original - copy).abs() < 2 * ROUND, "{original} {copy}");
}

#[test]
fn batches_are_read_from_tiered_storage() {
    let mut site = Site::cluster(1, 1);
    let archive = site.data.path().join("archive").display().to_string();
    let settings = [
        ("mappedFileSizeCommitLog", "262144"),
        ("fileReservedTime", "0"),
        ("messageStorePlugIn", "org.apache.rocketmq.tieredstore.TieredMessageStore"),
        (
            "tieredBackendServiceProvider",
            "org.apache.rocketmq.tieredstore.provider.PosixFileSegment",
        ),
        ("tieredStoreFilePath", &archive),
        ("tieredStoreFileReservedTime", "720"),
    ];
    site.brokers[0].kill();
    std::fs::remove_dir_all(site.data.path().join("broker-0")).unwrap();
    site.brokers[0] = site.start_broker_with(0, &settings);
    create_cut(&site, "t");

    let mut wire = master(&site, 0);
    let end = ask::status(&mut wire, "commitLogMaxOffset").unwrap();
    wire.ask(&ask::topic("filler", 1)).unwrap();
    for _ in 0..8 {
        assert_eq!(wire.call(ask::plain_send("filler", 0, &[0; 100_000])).unwrap().code, 0);
    }
    wait_until("the deletion of the log files", || {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        ask::status(&mut wire, "commitLogMinOffset").unwrap() >= end
    });

    assert_has(&mut site.client(), "t", INSIDE);
    let (bodies, ids) = pull(&mut wire, "t", INSIDE + 1);
    assert!(bodies == values(INSIDE + 1..END));
    let found = site.shell.ok(&format!("message find t --id {} -o json", ids[0]), "");
    assert!(found.contains(&bodies[0]), "{found}");
}

/// Exports a killed broker with the topic `t` to `target`, and returns the ids of its messages.
fn export(site: &mut Site, target: &Path) -> Vec<String> {
    site.shell.ok("topic create t --queues 1", "");
    fill(site, "t");
    let mut client = site.client();
    retry(|| client.purge("t", INSIDE));
    retry(|| client.commit(OUTSIDER, "t", 0, INSIDE + 5));
    let (_, ids) = pull(&mut master(site, 0), "t", INSIDE);
    site.brokers[0].kill();

    let export = |more: &[&Path]| {
        let mut command = cluster::ferromq();
        command.args(["server", "store", "export"]).arg(site.data.path().join("broker-0"));
        let output = command.args(more).output().unwrap();
        (output.status.success(), printed(&output))
    };
    let (succeeded, said) = export(&[]);
    assert!(!succeeded && said.contains("topics: t. Add `--out DIR`"), "{said}");

    let out = ["--out".as_ref(), target];
    let (succeeded, said) = export(&out);
    assert!(succeeded && said.contains("mappedFileSizeCommitLog=67108864"), "{said}");
    let (succeeded, said) = export(&out);
    assert!(!succeeded && said.contains("is not empty"), "{said}");
    ids
}

/// Checks that a broker serves the messages and the offset of [`export`], and continues the queue.
fn assert_is_served(wire: &mut Wire, ids: &[String]) {
    let (bodies, found_ids) = pull(wire, "t", INSIDE);
    assert!(bodies == values(INSIDE..END) && found_ids == ids);

    let consumed = ("g".to_owned(), "t".to_owned(), 0);
    assert_eq!(wire.ask(&ask::query_offset(&consumed)).unwrap().0.offset, INSIDE + 5);
    let reply = wire.call(ask::plain_send("t", 0, b"next")).unwrap();
    assert_eq!(reply.fields.get("queueOffset"), Some(END.to_string().as_str()), "{reply:?}");
}

#[test]
fn the_export_of_batches_needs_a_new_store_and_leaves_the_original_usable() {
    let mut site = Site::cluster(1, 1);
    let target = site.data.path().join("exported");
    let ids = export(&mut site, &target);

    let (_process, address) = cluster::broker(&target, "", &[]).unwrap();
    assert_is_served(&mut Wire::connect(address).unwrap(), &ids);
    site.brokers[0] = site.start_broker(0);
    assert_is_served(&mut master(&site, 0), &ids);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn a_stock_broker_serves_the_messages_of_exported_batches() {
    let mut site = Site::cluster(1, 1);
    let home = site.data.path().join("stock");
    let ids = export(&mut site, &home.join("store"));

    let settings = [&integration_tests::stock::PATIENT[..], &[cluster::SMALL_LOG_FILES]].concat();
    let (_process, address) =
        Release::V5_5_1.broker(&home, site.shell.nameserver, "stock", &settings).unwrap();
    assert_is_served(&mut Wire::connect(address).unwrap(), &ids);
}
