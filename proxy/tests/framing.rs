//! Requests in every framing that HTTP/2 allows, and in some that gRPC does not.

use bytes::Bytes;
use h2::client::SendRequest;
use prost::Message as _;
use protocol::grpc::*;

use crate::common::*;

async fn connect(stage: &Stage) -> SendRequest<Bytes> {
    let stream = tokio::net::TcpStream::connect(stage.proxy.addresses[0]).await.unwrap();
    let (client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    client
}

/// Sends each piece in its own frame. Returns the response message, or the status of a call without one.
async fn call(
    client: &SendRequest<Bytes>,
    method: &str,
    pieces: &[&[u8]],
    ends: bool,
) -> Result<Vec<u8>, tonic::Code> {
    let uri = format!("http://localhost/apache.rocketmq.v2.MessagingService/{method}");
    let request = http::Request::post(uri).header("content-type", "application/grpc");
    let request = request.header("x-mq-client-id", "c").body(()).unwrap();
    let (response, mut body) =
        client.clone().ready().await.unwrap().send_request(request, false).unwrap();
    // A refused call is reset before its end.
    for piece in pieces {
        let _ = body.send_data(Bytes::copy_from_slice(piece), false);
    }
    if ends {
        let _ = body.send_data(Bytes::new(), true);
    }
    let (head, mut body) =
        tokio::time::timeout(WAIT, response).await.unwrap().unwrap().into_parts();
    if let Some(status) = tonic::Status::from_header_map(&head.headers) {
        return Err(status.code());
    }
    let mut message = Vec::new();
    while let Some(piece) = body.data().await {
        message.extend(piece.unwrap());
    }
    assert_eq!(body.trailers().await.unwrap().unwrap()["grpc-status"], "0");
    Ok(message.split_off(5))
}

fn send_request() -> Vec<u8> {
    let message = Message {
        topic: Some(Resource { name: "t".to_owned(), ..Resource::default() }),
        system_properties: Some(SystemProperties {
            message_id: "id".to_owned(),
            ..Default::default()
        }),
        body: "body".into(),
        ..Message::default()
    };
    let bytes = SendMessageRequest { messages: vec![message] }.encode_to_vec();
    [&[0][..], &(bytes.len() as u32).to_be_bytes(), &bytes].concat()
}

#[tokio::test]
async fn a_request_is_stored_in_any_pieces_but_only_if_it_is_whole() {
    use tonic::Code::{Internal, OutOfRange, Unimplemented};
    let stage = Stage::new(Way::Inside).await;
    stage.topic("t", "NORMAL", 1).await;
    let client = connect(&stage).await;
    let request = send_request();
    let twice = request.repeat(2);
    for (method, bytes, ends, code) in [
        ("SendMessage", &request[..0], true, Internal),
        ("SendMessage", &request[..3], true, Internal),
        ("SendMessage", &request[..request.len() - 1], true, Internal),
        ("SendMessage", &twice, false, Internal),
        ("SendMessage", &[0, 0, 0, 0, 1, 0xff], true, Internal),
        ("SendMessage", &[1, 0, 0, 0, 9], false, Unimplemented),
        ("SendMessage", &[0, 0xff, 0xff, 0xff, 0xff], false, OutOfRange),
        ("AckMessage", &[0, 0, 0x10, 0, 1], false, OutOfRange),
        ("Unknown", &request, true, Unimplemented),
    ] {
        assert_eq!(call(&client, method, &[bytes], ends).await, Err(code), "{method} {bytes:?}");
    }
    for (offset, size) in (0..).zip(1..=request.len()) {
        let pieces = Vec::from_iter(request.chunks(size));
        let response = call(&client, "SendMessage", &pieces, true).await.unwrap();
        let response = SendMessageResponse::decode(response.as_slice()).unwrap();
        assert_eq!(
            (response.status.unwrap().code(), response.entries[0].offset),
            (Code::Ok, offset)
        );
    }
    stage.end().await;
}
