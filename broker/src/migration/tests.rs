use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use broker_core::broker::Broker;
use broker_state::compaction::View;
use protocol::record::{Record, body_crc};
use store::stock::files::entries;
use store::{Access, Limits};

use super::import::import;
use super::inspect::inspect;
use super::layout::{Layout, Status, UNFINISHED_IMPORT};
use super::*;
use crate::process::load::load;
use crate::testing::open;

const FILE_BYTES: usize = 1 << 20;
const FIRST: &str = "00000000000000000000";
const TOPICS: &str = r#"{"topicConfigTable":{"t":{"topicName":"t","readQueueNums":1,"writeQueueNums":1,"perm":6},
    "c":{"topicName":"c","readQueueNums":1,"writeQueueNums":1,"perm":6,"attributes":{"cleanup.policy":"COMPACTION"}}}}"#;

fn record(topic: &str, queue_offset: i64, position: usize, key: &str, body: &str) -> Vec<u8> {
    let host = SocketAddr::from(([127, 0, 0, 1], 1));
    let properties = format!("KEYS\u{1}{key}\u{2}");
    let record = Record {
        body_crc: body_crc(body.as_bytes()),
        queue_id: 0,
        flag: 0,
        queue_offset,
        physical_offset: position as i64,
        sys_flag: 0,
        born_timestamp: 1,
        born_host: host,
        store_timestamp: 2,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: body.as_bytes(),
        topic,
        properties: properties.as_bytes(),
    };
    let mut bytes = Vec::new();
    record.encode_into(&mut bytes).unwrap();
    bytes
}

fn write(root: &Path, name: &str, bytes: impl AsRef<[u8]>) {
    let path = root.join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, bytes).unwrap();
}

/// Writes the log file of this number, with one message.
fn write_log(root: &Path, folder: &str, number: usize, (topic, offset, key): (&str, i64, &str)) {
    let mut bytes = record(topic, offset, number * FILE_BYTES, key, "in the log");
    bytes.extend(protocol::record::blank((FILE_BYTES - bytes.len()) as u32));
    bytes.resize(FILE_BYTES, 0);
    write(root, &format!("{folder}/{:020}", number * FILE_BYTES), bytes);
}

/// A stock store whose first log file has expired.
fn stock_store() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), "config/topics.json", TOPICS);
    write_log(dir.path(), "commitlog", 1, ("c", 5, "b"));
    dir
}

fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in entries(folder).unwrap() {
        all.extend(contents(&path));
        all.insert(path.clone(), std::fs::read(&path).unwrap_or_default());
    }
    all
}

fn check_store(root: &Path) -> Result<()> {
    check(&Config::new([("storePathRootDir".to_owned(), root.display().to_string())]).unwrap())
}

fn statuses(root: &Path, item: &str) -> Vec<Status> {
    let found = inspect(&Layout::new(root, |_| None)).unwrap();
    found.iter().filter(|finding| finding.item == item).map(|finding| finding.status).collect()
}

/// A file, its item, a word of the step to take, and its status in a store that FerroMQ has opened.
const REFUSED: &str = "\
config/users/CURRENT|ACL 2.0 users and permissions|createUser|ignored
config/acls/CURRENT|ACL 2.0 users and permissions|createAcl|ignored
config/topics/CURRENT|tables in RocksDB|rocksDBConfigToJson|refused
config/metadata/CURRENT|tables in RocksDB|rocksDBConfigToJson|ignored
config/rdb/CURRENT|tables in RocksDB|slave|refused
consumequeue/CURRENT|consume queues in RocksDB|Move|ignored
kvStore/CURRENT|popped messages in RocksDB|exportPopRecord|ignored
rocksdbstore/CURRENT|timers, transactions or keys in RocksDB|switchTimerEngine|ignored
later/CURRENT|unknown RocksDB database|Move|ignored
config/tieredStoreMetadata.json|tiered storage|consume|ignored
config/topicQueueMapping.json|static topics|delete them|ignored
dledger-n1/data/00000000000000000000|DLedger log|store import|ignored
config/consumerOffset.json|damaged table|Correct|
commitlog/00000000000003145728|incomplete commit log|one folder|
consumequeue/t/0/00000000000000000000|incomplete commit log|one folder|";

#[test]
fn data_that_is_not_imported_is_refused_without_a_change_and_ignored_in_an_opened_store() {
    let moved = r#"{"topicQueueMappingInfoMap":{"t":{"topic":"t","bname":"a","hostedQueues":{4:[{"bname":"a","queueId":0}]}}}}"#;
    let tiered = r#"{"commitLogFileSegmentTable":{"a/t/0":{0:{"baseOffset":0,"size":9}}}}"#;
    let unit = store::Unit { position: 5 << 20, size: 100, tags_code: 0 }.encode();
    for line in REFUSED.lines() {
        let [name, item, step, when_opened] = line.split('|').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let bytes = match item {
            "tiered storage" => tiered.as_bytes(),
            "static topics" => moved.as_bytes(),
            _ => &unit,
        };
        let dir = stock_store();
        write(dir.path(), name, bytes);
        let before = contents(dir.path());
        let error = check_store(dir.path()).expect_err(name).to_string();
        assert!(error.contains(item) && error.contains(step), "{name}: {error}");
        assert_eq!(statuses(dir.path(), item), [Status::Refused], "{name}");
        assert!(contents(dir.path()) == before, "{name}");
        std::fs::create_dir(dir.path().join("ferromq")).unwrap();
        let status = statuses(dir.path(), item).first().map_or("", |status| status.name());
        assert_eq!(status, when_opened, "{name}");
        assert_eq!(check_store(dir.path()).is_err(), when_opened == "refused", "{name}");
    }
}

#[test]
fn unused_databases_and_controller_mode_do_not_prevent_a_start() {
    let dir = stock_store();
    write(dir.path(), "rocksdbstore/CURRENT", "MANIFEST-000005\n");
    write(dir.path(), "rocksdbstore/000004.log", "");
    write(
        dir.path(),
        "config/tieredStoreMetadata.json",
        r#"{"topicSerialNumber":-1,"topicMetadataTable":{}}"#,
    );
    write(dir.path(), "brokerIdentity", "DefaultCluster#a#1");
    check_store(dir.path()).unwrap();
    assert_eq!(statuses(dir.path(), "controller mode"), [Status::Manual]);
    write(dir.path(), "rocksdbstore/000004.log", "data");
    assert!(check_store(dir.path()).is_err());
}

fn compacted_messages(broker: &Broker) -> Vec<(i64, String)> {
    let queue = broker.queue("c", 0).unwrap();
    let mut next = 0;
    let mut all = Vec::new();
    loop {
        let compaction = &broker.state.compaction;
        let limits = Limits { messages: 9, bytes: 1 << 20, scan: 99 };
        let read = compaction
            .read(&broker.store, (queue, View::NEWEST), next, limits, Access::Blocking, store::All)
            .unwrap();
        for (offset, bytes) in read.records() {
            all.push((
                offset,
                String::from_utf8_lossy(Record::decode(bytes).unwrap().0.body).into_owned(),
            ));
        }
        if read.next_offset <= next {
            return all;
        }
        next = read.next_offset;
    }
}

fn write_compaction_log(root: &Path) -> Vec<u8> {
    let messages = [("a", "old"), ("b", "replaced"), ("a", "new"), ("gone", "1"), ("gone", "")];
    let records = messages
        .iter()
        .zip(0..)
        .map(|((key, body), at)| record("c", at, 200 * at as usize, key, body));
    let log = records
        .chain([record("c", 5, FILE_BYTES, "b", "in the log"), vec![0; 64]])
        .flatten()
        .collect();
    write(root, &format!("compaction/compactionLog/c/0/{FIRST}"), &log);
    log
}

#[test]
fn the_last_message_of_each_key_is_imported_once() {
    let dir = stock_store();
    write_compaction_log(dir.path());
    for _ in 0..2 {
        check_store(dir.path()).unwrap();
        let broker = open(dir.path(), load);
        assert_eq!(compacted_messages(&broker), [(2, "new".into()), (5, "in the log".into())]);
        let kept = broker.queue(broker_state::compaction::TOPIC, 0).unwrap();
        assert_eq!(broker.store.max_offset(kept), 2);
    }
}

#[test]
fn a_damaged_compaction_log_is_refused() {
    let dir = stock_store();
    let mut log = write_compaction_log(dir.path());
    log[89] ^= 1;
    write(dir.path(), &format!("compaction/compactionLog/c/0/{FIRST}"), log);
    assert!(check_store(dir.path()).unwrap_err().to_string().contains("is damaged at byte 0"));
}

#[test]
fn without_consume_queues_an_expired_queue_continues_at_the_highest_committed_offset() {
    let dir = stock_store();
    write(
        dir.path(),
        "config/consumerOffset.json",
        r#"{"offsetTable":{"t@g":{0:10},"t@h":{0:7},"c@g":{0:99}}}"#,
    );
    for _ in 0..2 {
        let broker = open(dir.path(), load);
        let end = |topic| broker.store.max_offset(broker.queue(topic, 0).unwrap());
        assert_eq!((end("t"), end("c")), (10, 6));
        assert_eq!(broker.state.offsets.committed("g", "t", 0), Some(10));
    }
}

#[test]
fn a_static_topic_with_unchanged_queue_ids_is_imported() {
    let dir = stock_store();
    let mapping = r#"{"topicQueueMappingInfoMap":{"t":{"topic":"t","bname":"a","totalQueues":1,"hostedQueues":{0:[{"bname":"a","queueId":0}]}}}}"#;
    write(dir.path(), "config/topicQueueMapping.json", mapping);
    check_store(dir.path()).unwrap();
    for _ in 0..2 {
        assert_eq!(
            open(dir.path(), load).topic("t").unwrap().mapping.as_ref().unwrap().total_queues,
            1
        );
    }
}

#[test]
fn a_log_in_several_folders_is_imported_also_after_an_interrupted_attempt() {
    let dir = stock_store();
    let new = tempfile::tempdir().unwrap();
    let root = dir.path();
    let new = new.path();
    write_log(root, "second", 2, ("c", 6, "z"));
    write_compaction_log(root);
    let unit = store::Unit { position: 100, size: 100, tags_code: 0 }.encode();
    write(root, &format!("consumequeue/t/0/{FIRST}"), unit.repeat(3));
    let folders = format!("{0}/commitlog,{0}/second", root.display());
    let layout = Layout::new(root, |key| (key == "storePathCommitLog").then(|| folders.clone()));
    write(new, &format!("commitlog/{FIRST}"), "half a file");
    assert!(import(&layout, new).unwrap_err().to_string().contains("is not empty"));
    write(new, UNFINISHED_IMPORT, "");
    assert!(check_store(new).unwrap_err().to_string().contains("Run the same command again"));
    let before = contents(root);
    assert_eq!(import(&layout, new).unwrap().copied_files, 2);
    assert!(contents(root) == before);
    check_store(new).unwrap();
    let broker = open(new, load);
    let offsets: Vec<i64> = compacted_messages(&broker).iter().map(|(offset, _)| *offset).collect();
    assert_eq!(
        (offsets, broker.store.max_offset(broker.queue("t", 0).unwrap())),
        (vec![2, 5, 6], 3)
    );
}
