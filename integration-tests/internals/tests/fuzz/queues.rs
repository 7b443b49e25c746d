//! The seeds for AMQP and NATS: the bytes that a server sends to a consumer.

use crate::join;

pub(crate) fn amqp() -> Vec<Vec<u8>> {
    let numbers = join(&[
        b"t\x01b\xffB\x01s\xff\xfeu\0\x02I\xff\xff\xff\xfdi\0\0\0\x03D\x02\0\0\x30\x39V",
        b"l\x80\0\0\0\0\0\0\0T\0\0\0\0\x6a\0\0\0f\x3f\xc0\0\0d\x7f\xf8\0\0\0\0\0\0",
    ]);
    let inner = join(&[b"\x01nA", &long(&numbers), b"\x01xx", &long(b"\xff\0")]);
    let table = join(&[b"\x06tenantS", &long(b"acme"), b"\x07x-deathF", &long(&inner)]);
    let all_properties = join(&[
        b"\xff\xf8\x10application/json\x04gzip",
        &long(&table),
        b"\x02\x05\x02c1\x05reply\x0560000\x02m1\0\0\0\0\x6a\0\0\0\x04paid\x05guest\x04shop",
    ]);
    let consume_ok = frame(1, b"\0\x3c\0\x15\x03tag");
    let only_headers = join(&[b"\x20\0", &long(&table)]);
    vec![
        join(&[&consume_ok, &delivery(&all_properties, br#"{"id":7}"#), &frame(8, b"")]),
        join(&[&delivery(&only_headers, b""), &delivery(b"\0\0", b"plain")]),
    ]
}

pub(crate) fn nats() -> Vec<Vec<u8>> {
    let headers = "NATS/1.0\r\nContent-Type: text/plain\r\ntenant: acme\r\nNats-Msg-Id: 7\r\n\r\n";
    let with_headers = message("orders.paid 1 _INBOX.a", headers, "PING\r\n");
    let plain = message("orders.new 1", "", r#"{"id":7}"#);
    vec![
        format!("PONG\r\n{with_headers}PING\r\n+OK\r\n{plain}").into_bytes(),
        format!("INFO {{}}\r\n{plain}").into_bytes(),
    ]
}

pub(crate) fn jetstream() -> Vec<Vec<u8>> {
    let info = r#"{"created":"2026-01-31T08:15:00.25Z","config":{"retention":"limits"},"state":{"messages":2,
        "first_seq":5,"first_ts":"2026-01-31T08:15:01Z","last_seq":6,"last_ts":"2026-01-31T09:15:02.5+01:00"}}"#;
    let headers = "NATS/1.0\r\ntenant: acme\r\n\r\n";
    let parts = [
        "INFO {\"max_payload\":1048576,\"nonce\":\"abc\"}\r\n".to_owned(),
        message("_INBOX.a.0 1", "", info),
        message("orders 1 $JS.ACK.S.C.1.5.1.1769847301000000000.1", "", "first"),
        message("orders 1 $JS.ACK.hub.account.S.C.1.6.2.1769847302500000000.0.x", headers, "{}"),
        message("_INBOX.a.1 1", "NATS/1.0 404 No Messages\r\n\r\n", ""),
    ];
    vec![parts.concat().into_bytes()]
}

fn delivery(properties: &[u8], body: &[u8]) -> Vec<u8> {
    let method = frame(1, b"\0\x3c\0\x3c\x03tag\0\0\0\0\0\0\0\x07\x01\x06orders\x04paid");
    let header = frame(2, &join(&[b"\0\x3c\0\0", &(body.len() as u64).to_be_bytes(), properties]));
    let frames: Vec<u8> = body.chunks(4).flat_map(|part| frame(3, part)).collect();
    [method, header, frames].concat()
}

fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    join(&[&[kind, 0, 1], &long(payload), b"\xce"])
}

fn long(bytes: &[u8]) -> Vec<u8> {
    join(&[&(bytes.len() as u32).to_be_bytes(), bytes])
}

/// `address` is the subject, the subscription and the optional reply subject.
fn message(address: &str, headers: &str, body: &str) -> String {
    match headers.len() {
        0 => format!("MSG {address} {}\r\n{body}\r\n", body.len()),
        bytes => format!("HMSG {address} {bytes} {}\r\n{headers}{body}\r\n", bytes + body.len()),
    }
}
