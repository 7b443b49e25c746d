//! Recorded requests are answered, and malformed or oversized ones are refused.

use std::io::Write as _;

use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Decodable as _;
use protocol::kafka::batch::{self, Record};
use protocol::kafka::codec::Codec;

use crate::client::{answer, fetch_request, patched, plain, record, retry};
use crate::setup::Site;

#[test]
fn each_recorded_request_is_answered_as_the_first_of_a_connection() {
    let site = Site::standalone(&[]);
    for line in include_str!("requests.hex").lines().filter(|it| !it.starts_with('#')) {
        let request = const_hex::decode(line).unwrap();
        let mut client = site.client();
        client.write_frame(&request).unwrap();
        assert_eq!(client.read_frame().expect(line)[..4], request[4..8], "{line}");
    }
}

#[test]
fn a_malformed_request_closes_only_its_connection() {
    let site = Site::standalone(&[]);
    let frames: [&[u8]; 5] = [
        // Metadata with two billion topics, and with a name that is not UTF-8
        b"\0\x03\0\x01\0\0\0\x01\0\0\x7f\xff\xff\xff",
        b"\0\x03\0\x01\0\0\0\x01\0\0\0\0\0\x01\0\x01\xff",
        // An unknown request, an unknown version, and a request without its body
        b"\0\x63\0\0\0\0\0\x01\0\0",
        b"\0\x01\0\x63\0\0\0\x01\0\0",
        b"\0\0\0\x03\0\0\0\x01\0\0",
    ];
    for frame in frames {
        let mut client = site.client();
        client.write_frame(frame).unwrap();
        assert!(client.is_closed(), "{frame:?}");
    }
    let mut client = site.client();
    client.send(4, &fetch_request("t", &vec![(0, 0); 100_001]));
    assert!(client.is_closed());

    let mut client = site.client();
    client.write_frame(b"\0\x12\0\x63\0\0\0\x01\0\0").unwrap();
    let versions =
        ApiVersionsResponse::decode(&mut client.read_frame().unwrap().slice(4..), 0).unwrap();
    assert_eq!(answer(versions.error_code, ()), Err(UnsupportedVersion));
    assert_eq!(versions.api_keys, client.call(4, &ApiVersionsRequest::default()).api_keys);
    client.stream.write_all(&((16_u32 << 20) + 1).to_be_bytes()).unwrap();
    assert!(client.is_closed());
    site.process.line(|it| it.contains("the limit is 16777216").then_some(())).unwrap();
}

#[test]
fn an_invalid_batch_is_refused_and_stores_nothing() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    client
        .create("keys", 1, &[("cleanup.policy", "compact"), ("max.message.bytes", "200")])
        .unwrap();
    let sized = |bytes| Record { value: Some(vec![0; bytes].into()), ..record(1) };
    let two = plain(&[record(1), record(2)]);
    let cases = [
        ("t", [&two[..two.len() - 1], &[9]].concat().into(), CorruptMessage),
        ("t", two.slice(..70), InvalidRecord),
        ("t", two.repeat(2).into(), InvalidRecord),
        ("t", patched(&two, 16, &[1]), InvalidRecord),
        ("t", patched(&two, 22, &[7]), InvalidRecord),
        ("t", patched(&two, 22, &[0x10]), InvalidRecord),
        ("t", patched(&two, 22, &[0x20]), InvalidRecord),
        ("t", patched(&patched(&two, 26, &[0]), 60, &[1]), InvalidRecord),
        ("t", plain(&[sized((4 << 20) + 1)]), MessageTooLarge),
        ("t", batch::encode(&vec![sized(1 << 20); 9], Codec::Zstd).unwrap(), MessageTooLarge),
        ("t", plain(&vec![Record::default(); 65_535]), MessageTooLarge),
        ("keys", plain(&[sized(200)]), MessageTooLarge),
        ("keys", plain(&[record(1), Record { key: None, ..record(2) }]), InvalidRecord),
    ];
    for (index, (topic, batch, error)) in cases.into_iter().enumerate() {
        assert_eq!(client.produce(topic, 0, batch), Err(error), "case {index}");
        assert_eq!(client.offset(topic, 0, -1), Ok(0));
    }
    assert_eq!(client.produce("t", 0, plain(&[sized(4 << 20)])), Ok(0));
    assert!(client.read("t", 0, 0) == Ok(vec![sized(4 << 20)]));
}

#[test]
#[cfg(target_os = "linux")]
fn a_server_does_not_listen_on_the_port_of_kafka_by_default() {
    let site = Site::standalone(&[]);
    let process = format!("/proc/{}", site.process.id());
    let files = std::fs::read_dir(format!("{process}/fd")).unwrap().flatten();
    let own = Vec::from_iter(files.flat_map(|it| std::fs::read_link(it.path())));
    let read =
        |table| std::fs::read_to_string(format!("{process}/net/{table}")).unwrap_or_default();
    let listens = |port: u16| {
        ["tcp", "tcp6"].map(read).concat().lines().any(|line| {
            let fields = Vec::from_iter(line.split_whitespace());
            fields[1].ends_with(&format!(":{port:04X}"))
                && own.contains(&format!("socket:[{}]", fields[9]).into())
        })
    };
    integration_tests::cluster::wait_until("the proxy's port", || listens(site.shell.proxy.port()));
    assert!(!listens(9092));
}
