//! Each reader gets the stored records in a form that it decodes, and FerroMQ's own readers get them unchanged.

use std::io::Read as _;

use integration_tests::ask;
use integration_tests::records::{self, RECORDS};
use integration_tests::wire::Wire;
use protocol::frame::Command;
use protocol::header::pop::PopMessage;
use protocol::header::pull::PullMessage;
use protocol::header::query::{QueryMessage, ViewMessage};
use protocol::header::send::ConsumerSendMsgBack;
use protocol::language::Language;
use protocol::record::{Record, sys_flag};
use protocol::{compression, properties};

use crate::safeguards::server::Server;

const JAVA_4_9_8: (Language, i32) = (Language::Java, 409);
const JAVA_5_5_0: (Language, i32) = (Language::Java, 513);
const GO: (Language, i32) = (Language::Go, 317);

fn all(mut bytes: &[u8]) -> Vec<Record<'_>> {
    let next = || {
        let (record, size) = Record::decode(bytes).ok()?;
        bytes = &bytes[size..];
        Some(record)
    };
    std::iter::from_fn(next).collect()
}

fn call(wire: &mut Wire, (language, version): (Language, i32), request: Command<'_>) -> Vec<u8> {
    let reply = wire.call(Command { language, version, ..request }).unwrap();
    assert_eq!(reply.code, 0, "{:?}", reply.remark);
    reply.body.into_owned()
}

/// A pull with the fields that the official clients send.
fn pull(topic: &str, from: i64) -> Command<'static> {
    let expression_type = Some("TAG".to_owned());
    let all = PullMessage::everything("g", topic, 0, from, 32);
    ask::request(&PullMessage { expression_type, max_msg_bytes: Some(i32::MAX), ..all })
}

/// The bodies as a client decodes them. Fails where the client would.
fn decoded(client: (Language, i32), bytes: &[u8]) -> Vec<Vec<u8>> {
    let decode = |record: &Record<'_>| {
        record.check_body().unwrap();
        assert!(client == GO || !record.body.is_empty(), "Java makes null of an empty body");
        let mut plain = Vec::new();
        match record.sys_flag & sys_flag::COMPRESSION_MASK {
            _ if record.sys_flag & sys_flag::COMPRESSED == 0 => plain = record.body.to_vec(),
            sys_flag::COMPRESSION_LZ4 | sys_flag::COMPRESSION_ZSTD if client != GO => {
                plain = compression::decompress(record.body).unwrap();
            }
            _ => drop(flate2::read::ZlibDecoder::new(record.body).read_to_end(&mut plain).unwrap()),
        }
        plain
    };
    all(bytes).iter().map(decode).collect()
}

#[test]
fn every_way_of_reading_returns_bodies_that_the_client_decodes() {
    let server = Server::start(&[]);
    let wire = &mut server.wire();
    records::store_bodies(wire, "t").unwrap();
    let (_, stored) = wire.ask(&PullMessage::everything("own", "t", 0, 0, 32)).unwrap();
    let unchanged: Vec<_> = all(&stored).iter().map(|it| (it.sys_flag, it.body.to_vec())).collect();
    assert_eq!(
        unchanged,
        RECORDS.map(|(_, flags, body)| (flags, const_hex::decode(body).unwrap()))
    );

    let long = b"order ".repeat(1000);
    let expected: [&[u8]; 8] = [b"a", b"", &long, &long, &long, &long, b"damaged", b"b"];
    for client in [JAVA_4_9_8, JAVA_5_5_0, GO] {
        assert_eq!(decoded(client, &call(wire, client, pull("t", 0))), expected, "{client:?}");
        for ((record, (key, ..)), body) in all(&stored).iter().zip(RECORDS).zip(expected) {
            let view = ViewMessage { topic: Some("t".to_owned()), offset: record.physical_offset };
            let query = QueryMessage {
                topic: "t".to_owned(),
                key: key.to_owned(),
                max_num: 8,
                begin_timestamp: 0,
                end_timestamp: i64::MAX,
                index_type: None,
                last_key: None,
            };
            for request in [ask::request(&view), ask::request(&query)] {
                assert_eq!(decoded(client, &call(wire, client, request)), [body], "{key}");
            }
        }
    }
    let pop =
        |group| ask::request(&PopMessage { max_msg_nums: 32, ..PopMessage::plain(group, "t") });
    let named = Command { fields: pop("java").fields.with("bname", "broker-a"), ..pop("java") };
    assert_eq!(decoded(JAVA_5_5_0, &call(wire, JAVA_5_5_0, named)), expected);
    assert_eq!(wire.call(pop("own-pop")).unwrap().body, stored);
}

#[test]
fn a_batch_in_one_record_is_pulled_popped_and_retried_as_its_messages() {
    let server = Server::start(&[]);
    let wire = &mut server.wire();
    records::store_batch(wire, "t").unwrap();
    let places = |bytes: &[u8]| -> Vec<String> {
        let place = |it: &Record<'_>| format!("{}{}", it.body.escape_ascii(), it.queue_offset);
        all(bytes).iter().map(place).collect()
    };
    for client in [JAVA_4_9_8, GO] {
        assert_eq!(places(&call(wire, client, pull("t", 0))), ["a0", "b1", "c2"]);
        assert_eq!(places(&call(wire, client, pull("t", 1))), ["b1", "c2"]);
    }
    assert_eq!(all(&call(wire, JAVA_5_5_0, pull("t", 0))).len(), 1);

    let pop = PopMessage { max_msg_nums: 2, ..PopMessage::plain("poppers", "t") };
    let (_, first) = wire.ask(&pop).unwrap();
    assert_eq!(places(&first), ["a0", "b1"]);
    assert_eq!(places(&wire.ask(&pop).unwrap().1), ["c2"]);

    let second = &all(&first)[1];
    let back = ConsumerSendMsgBack {
        delivery_attempts: None,
        revive_qid: None,
        offset: second.physical_offset,
        group: "poppers".to_owned(),
        delay_level: -1,
        origin_msg_id: properties::get_str(second.properties, "UNIQ_KEY").map(str::to_owned),
        origin_topic: None,
        unit_mode: false,
        max_reconsume_times: None,
    };
    wire.ask(&back).unwrap();
    assert_eq!(wire.bodies("%DLQ%poppers", 0), ["b"]);
}
