//! A request over a limit gets an answer that names the limit, even if its client sends all of it before reading.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use integration_tests::ask;
use integration_tests::cluster::{PATIENCE, Standalone};
use integration_tests::wire::Wire;
use protocol::frame::FRAME_BYTES_MAX;
use protocol::reply::ReplyCode;
use serde_json::Value;

/// Sends a whole request such as `GET /v1/buses`, and then reads the status and the JSON body.
pub(crate) fn http(proxy: SocketAddr, request: &str, body: &[u8]) -> (u16, Value) {
    let mut stream = TcpStream::connect(proxy).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let head = format!(
        "{request} HTTP/1.1\r\nhost: {proxy}\r\nconnection: close\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), serde_json::from_str(body).unwrap_or_default())
}

#[test]
fn oversized_frames_and_event_batches_are_answered_with_their_limit() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &crate::runbooks::doctor::SETTINGS).unwrap();
    Wire::connect(server.broker).unwrap().ask(&ask::topic("orders", 1)).unwrap();
    let large = vec![0; FRAME_BYTES_MAX];
    for address in [server.broker, server.nameserver, server.proxy] {
        let mut wire = Wire::connect(address).unwrap();
        let sent = [&b"before"[..], &large, b"after"]
            .map(|body| wire.push(ask::plain_send("orders", 0, body)));
        wire.flush().unwrap();
        let replies = sent.map(|_| wire.receive().unwrap());
        let [_, refused, _] =
            sent.map(|it| replies.iter().find(|reply| reply.opaque == it).unwrap());
        assert_eq!(refused.code, ReplyCode::MessageIllegal.to_wire(), "{address}");
        assert!(refused.remark.as_ref().unwrap().contains("16777216 bytes"), "{refused:?}");
    }
    assert_eq!(Wire::connect(server.broker).unwrap().bodies("orders", 0)[..2], ["before", "after"]);

    let batch = vec![b' '; 64 << 20];
    let (status, answer) = http(server.proxy, "POST /v1/buses/default/events", &batch);
    assert_eq!(status, 413);
    assert!(answer["error"].as_str().unwrap().contains("exceeds the limit of"), "{answer}");

    let file = data.path().join("batch");
    std::fs::write(&file, &batch[..20 << 20]).unwrap();
    let mut curl = std::process::Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "--http2-prior-knowledge", "--data-binary"]);
    curl.arg(format!("@{}", file.display()));
    let output = curl.arg(format!("http://{}/v1/buses/default/events", server.proxy)).output();
    let output = output.unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("exceeds the limit of"), "{output:?}");
}
