//! Compares the CPU time of readers that need single messages, for both forms of a topic's storage.

use integration_tests::cluster::{ASYNC_FLUSH, cpu_seconds, use_default_log_files, wait_until};
use integration_tests::demo::master_address;
use integration_tests::wire::{Wire, bodies};
use protocol::body::{BatchAckEntry, BatchAckMessageRequestBody};
use protocol::header::pop::PopMessage;
use protocol::json::{self, Dialect};
use protocol::request::RequestCode;

use super::batches::{Table, loads, number};
use super::load::PARTITIONS;
use crate::client::retry;
use crate::setup::Site;
use crate::share_member::{ACCEPT, Member};

/// Reads so many records of a topic.
type Reader = fn(&Site, &str, usize);

const READERS: [(&str, Reader); 3] = [("pop", pop), ("share", share), ("flow", flow)];

#[test]
#[ignore = "needs an optimized program and an idle machine"]
fn cpu_time() {
    use_default_log_files();
    let batches = number("FERROMQ_KAFKA_BATCHES", "8000");
    let mut table = Table::default();
    for _ in 0..number("FERROMQ_KAFKA_ROUNDS", "5") {
        for load in loads() {
            let site = Site::standalone(&[ASYNC_FLUSH]);
            let used = || cpu_seconds(site.process.id()).unwrap();
            for (reader, read) in READERS {
                for storage in ["messages", "batches"] {
                    let topic = format!("{reader}-{storage}");
                    let flags =
                        format!("--queues {PARTITIONS} --attribute kafka.storage={storage}");
                    site.shell.ok(&format!("topic create {topic} {flags}"), "");
                    let mut client = site.client();
                    retry(|| client.offset(&topic, 0, -1));

                    let before = used();
                    let records = load.produce(&mut client, &topic, batches, None);
                    read(&site, &topic, records);
                    let micros = (used() - before) * 1e6 / records as f64;
                    table.add(&load, &format!("producing and a {reader}, us"), storage, micros);
                }
            }
        }
    }
    table.print();
}

fn pop(site: &Site, topic: &str, records: usize) {
    let mut wire = Wire::connect(master_address(site.shell.nameserver).unwrap()).unwrap();
    let mut left = records;
    for queue_id in 0..PARTITIONS as i32 {
        let request = PopMessage { queue_id, max_msg_nums: 32, ..PopMessage::plain(topic, topic) };
        let mut offset = 0;
        while let Ok((reply, popped)) = wire.ask(&request) {
            let count = bodies(&popped).len();
            let acks = vec![BatchAckEntry {
                bit_set: ((1u64 << count) - 1).to_le_bytes().to_vec(),
                consumer_group: topic.to_owned(),
                invisible_time: reply.invisible_time,
                pop_time: reply.pop_time,
                queue_id,
                retry: "0".to_owned(),
                revive_queue_id: reply.revive_qid,
                start_offset: offset,
                topic: topic.to_owned(),
            }];
            let body = BatchAckMessageRequestBody { acks, ..Default::default() };
            let body = json::write(&body, Dialect::Standard);
            wire.ask_plain(RequestCode::BatchAckMessage, body).unwrap();
            offset += count as i64;
            left -= count;
        }
    }
    assert_eq!(left, 0);
}

fn share(site: &Site, topic: &str, records: usize) {
    site.shell
        .ok(&format!("group create {topic} --attribute share.auto.offset.reset=earliest"), "");
    let mut member = Member::new(site.client(), topic, topic);
    let mut left = records;
    while left > 0 {
        let held = member.take(1);
        member.settle(&held, ACCEPT).unwrap();
        left -= held.len();
    }
}

/// The flow copies each record to another topic.
fn flow(site: &Site, topic: &str, records: usize) {
    let copies = format!("{topic}-copies");
    site.shell.ok(&format!("topic create {copies} --queues 1"), "");
    site.shell.apply(&format!(
        "flows:
  - name: {topic}
    source: {{type: rocketmq, config: {{topic: {topic}, start: earliest}}}}
    targets: [{{name: out, type: rocketmq, config: {{topic: {copies}}}}}]"
    ));
    let mut client = site.client();
    wait_until("the copies", || client.offset(&copies, 0, -1) == Ok(records as i64));
}
