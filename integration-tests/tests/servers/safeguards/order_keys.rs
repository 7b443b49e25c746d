//! No command moves the order keys of a topic without saying so first.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use integration_tests::shell::broker_groups;
use serde_json::{Value, json};

use super::server::Server;

const MOVES: &str = "move order keys to other queues in orders";

/// A server whose FIFO topic `orders` has a message.
fn start() -> Server {
    let server = Server::start(&[]);
    server.ok("topic create orders --queues 4 --kind fifo");
    server.ok("pub orders first --order-by k");
    server
}

/// The number of queues and the broker groups of `orders`.
fn layout(server: &Server) -> Value {
    let topics = server.json("topic list");
    let topic = topics.as_array().unwrap().iter().find(|it| it["name"] == "orders").unwrap();
    json!([topic["queues"], topic["brokers"]])
}

fn says(server: &Server, line: &str, input: &str, words: &str) {
    let ran = server.run(line, input);
    assert!(ran.is_ok && ran.err.contains(words), "{line}: {ran:?}");
}

/// The whole response to a change of `orders` over HTTP.
fn put(server: &Server, body: &Value) -> String {
    let mut stream = TcpStream::connect(server.standalone.proxy).unwrap();
    let body = body.to_string();
    let head = "PUT /v1/topics/orders HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
                content-type: application/json";
    write!(stream, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn a_topic_reaches_another_broker_group_only_on_request() {
    let server = start();
    let _second = server.add_broker("broker-b");
    server.ok("topic update orders --access read-write --attribute reserve.time=5 --yes");
    server.refuses("topic create orders", "", "already exists");
    server.ok("group create billing");
    server.ok("group update billing --retries 3");
    let file = server.ok("export --no-events");
    let changed = file.replace("reserve.time: \"5", "reserve.time: \"6");
    assert!(changed != file && server.run("apply -f -", &changed).is_ok);
    let changed = changed.replace("\"5h\"", "\"6h\"");
    assert!(server.run("apply -f -", "buses: [{name: orders}]").is_ok);
    assert!(put(&server, &json!({"access": "read-write"})).starts_with("HTTP/1.1 200"));
    for (line, input) in [
        ("topic update orders --every-broker", ""),
        ("apply -f - --every-broker", file.as_str()),
        ("apply -f - --every-broker", changed.as_str()),
    ] {
        server.refuses(line, input, "order keys");
    }
    says(
        &server,
        "cluster broker add broker-b --yes",
        "",
        "fifo topics stay where they are: orders",
    );
    assert_eq!(layout(&server), json!([4, ["broker-a"]]));

    says(&server, "topic update orders --every-broker --yes", "", MOVES);
    assert_eq!(layout(&server), json!([8, ["broker-a", "broker-b"]]));
    let described = broker_groups(&server.json("topic show orders"));
    let attributes =
        json!({"message.type": "FIFO", "reserve.time": "6", "retention.ms": "21600000"});
    assert_eq!(described[1]["attributes"], attributes);
    // A drain leaves a FIFO topic writable.
    for line in ["cluster broker drain broker-b --yes", "cluster broker resume broker-b"] {
        let ran = server.run(line, "");
        assert!(ran.is_ok && !ran.err.contains(MOVES), "{line}: {ran:?}");
    }
}

#[test]
fn another_number_of_queues_needs_a_confirmation_if_the_topic_is_ordered_and_used() {
    let server = start();
    let file = server.ok("export --no-events").replace("queues: 4", "queues: 6");
    server.refuses("topic update orders --queues 6", "", MOVES);
    server.refuses("apply -f -", &file, MOVES);
    assert!(server.ok("topic update orders --queues 6 --dry-run").contains(MOVES));
    let refused = put(&server, &json!({"queues": 6}));
    assert!(refused.starts_with("HTTP/1.1 409") && refused.contains("movesOrderKeys"), "{refused}");
    assert_eq!(layout(&server), json!([4, ["broker-a"]]));
    assert!(put(&server, &json!({"queues": 5, "force": true})).contains(MOVES));
    says(&server, "topic update orders --queues 6 --yes", "", MOVES);
    assert_eq!(layout(&server), json!([6, ["broker-a"]]));

    server.ok("topic create unused --kind fifo");
    says(&server, "topic update unused --queues 9", "", "any order keys move");
}
