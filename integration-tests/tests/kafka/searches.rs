//! Searches by key, tag and id find the records of batches, which have no key index.

use bytes::Bytes;
use integration_tests::cluster::wait_until;
use integration_tests::demo::master_address_of;
use integration_tests::wire::{Wire, bodies};
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::query::{QueryMessage, SCAN_MS, Unsearched};
use protocol::kafka::batch::{self, Record};
use protocol::kafka::codec::Codec;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use serde_json::Value;

use crate::client::{Client, plain, record, retry};
use crate::http::Api;
use crate::setup::Site;

fn keyed(key: &'static str, value: &str) -> Record {
    Record { key: Some(key.into()), ..record(value) }
}

/// Stores a batch at a later millisecond than the previous one.
fn produce(client: &mut Client, partition: i32, batch: &Bytes) {
    let before_ms = clock::now_ms();
    wait_until("the next millisecond", || clock::now_ms() > before_ms);
    retry(|| client.produce("orders", partition, batch.clone()));
}

fn query(key: &str) -> QueryMessage {
    QueryMessage {
        topic: "orders".to_owned(),
        key: key.to_owned(),
        max_num: 32,
        begin_timestamp: 0,
        end_timestamp: i64::MAX,
        index_type: None,
        last_key: None,
    }
}

fn ask(wire: &mut Wire, query: &QueryMessage, extra: Option<(&str, &str)>) -> Command<'static> {
    let mut request = Command::request(RequestCode::QueryMessage.to_wire(), query);
    if let Some((name, value)) = extra {
        request.fields = Fields::of(query).with(name, value);
    }
    wire.call(request).unwrap()
}

fn bodies_of(messages: &Value) -> Vec<&str> {
    let all = messages.as_array().unwrap().iter();
    let mut all = Vec::from_iter(all.map(|message| message["body"].as_str().unwrap()));
    all.sort_unstable();
    all
}

#[test]
fn every_interface_finds_a_key_in_batches_and_in_messages() {
    let site = Site::cluster(1, 1);
    let shell = site.shell;
    let mut client = site.client();
    retry(|| client.create("orders", 2, &[]));
    let tagged =
        Record { headers: vec![("TAGS".into(), Some("paid".into()))], ..keyed("tea", "1") };
    produce(&mut client, 0, &batch::encode(&[keyed("milk", "0"), tagged], Codec::Zstd).unwrap());
    shell.ok("pub orders -k tea 2", "");
    produce(&mut client, 1, &plain(&[keyed("tea", "3"), keyed("milk", "4")]));
    produce(&mut client, 0, &plain(&[keyed("milk", "5")]));

    // RocketMQ's clients
    let mut wire = Wire::connect(master_address_of(shell.nameserver, "broker-0").unwrap()).unwrap();
    assert_eq!(bodies(&ask(&mut wire, &query("tea"), None).body), ["3", "2", "1"]);
    let by_tag = QueryMessage { index_type: Some("T".to_owned()), ..query("paid") };
    assert_eq!(bodies(&ask(&mut wire, &by_tag, None).body), ["1"]);
    assert_eq!(ask(&mut wire, &query("absent"), None).code, ReplyCode::QueryNotFound.to_wire());

    // A scan that runs out of time says so, and is continued at the time that it names.
    let first = ask(&mut wire, &query("absent"), Some((SCAN_MS, "0")));
    assert_eq!((first.code, first.body.len()), (0, 0));
    let left = Unsearched::of(&first.fields).unwrap();
    let rest = QueryMessage { end_timestamp: left.until_ms, ..query("milk") };
    assert_eq!(bodies(&ask(&mut wire, &rest, None).body), ["5", "4", "0"]);

    // The command line, the HTTP API and SQL
    let found = shell.json("message find orders --key tea");
    assert_eq!(bodies_of(&found), ["1", "2", "3"]);
    let api = Api::new(&site, None);
    let search =
        |text: &str| api.send(&format!("GET topics/orders/messages?q={text}"), &Value::Null).1;
    assert_eq!(bodies_of(&search("key:tea")["items"]), ["1", "2", "3"]);
    let sql = |condition: &str| {
        let query = format!("SELECT count(*) AS n FROM topic('orders') WHERE {condition}");
        let table = shell.ok(&format!("sql - -o csv --proxy {}", shell.proxy), &query);
        table.lines().last().unwrap().to_owned()
    };
    assert_eq!(sql("key = 'tea'"), "3");

    // The id of the second record of a batch. Java's client derives arbitrary times from it.
    let message = found.as_array().unwrap().iter().find(|message| message["body"] == "1").unwrap();
    let id = message["id"].as_str().unwrap();
    let by_id = QueryMessage { begin_timestamp: i64::MAX, ..query(id) };
    assert_eq!(bodies(&ask(&mut wire, &by_id, Some(("_UNIQUE_KEY_QUERY", "true"))).body), ["1"]);
    assert_eq!(bodies_of(&shell.json(&format!("message find orders --id {id}"))), ["1"]);
    assert_eq!(bodies_of(&search(id)["items"]), ["1"]);
    assert_eq!(sql(&format!("id = '{id}'")), "1");
}

#[test]
fn the_command_line_continues_a_long_scan_to_its_end() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("orders", 2, &[]));
    let filler = Record { value: Some(vec![b'x'; 1 << 20].into()), ..Record::default() };
    let filler = batch::encode(&vec![filler; 6], Codec::Gzip).unwrap();

    // Decompressing these takes longer than the first query allows.
    for round in 0..3 {
        produce(&mut client, round % 2, &plain(&[keyed("tea", &round.to_string())]));
        for index in 0..15 {
            retry(|| client.produce("orders", index % 2, filler.clone()));
        }
    }

    let found = site.shell.json("message find orders --key tea");
    assert_eq!(bodies_of(&found), ["0", "1", "2"]);
    site.shell.fails("message find orders --key milk", "", &["has no message with the key"]);
}
