//! The routes that search, follow, import and trace messages, and those for dead letters.

mod browse;
mod compacted;
mod copies;
mod dead_letters;
mod fifo;
mod official;
mod resend;
mod scale;
mod search;
mod trace;

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use integration_tests::cluster::{Standalone, ferromq, wait_until};
use integration_tests::wire::Wire;
use protocol::header::pop::{AckMessage, PopMessage};
use protocol::header::send::ConsumerSendMsgBack;
use protocol::record::Record;
use serde_json::{Value, json};

use crate::client::Api;

const ROOT: (&str, &str) = ("root", "sesame");
const SMALL_LOG: (&str, &str) = ("mappedFileSizeCommitLog", "16777216");

/// Starts a server, and waits until it has read the configuration of its event bridge.
fn start(data: &Path, settings: &[(&str, &str)]) -> (Standalone, Api) {
    let server =
        Standalone::start(data, &[&[SMALL_LOG, ("httpPort", "off")], settings].concat()).unwrap();
    let api = Api::new(server.proxy);
    wait_until("the event bridge", || api.as_user(ROOT.0, ROOT.1).get("/v1/buses").status != 503);
    (server, api)
}

/// Runs a command that must succeed, and returns its output.
#[track_caller]
fn run(nameserver: SocketAddr, args: &str, input: &str) -> String {
    let mut command = ferromq();
    command.args(args.split(' ')).env("NAMESRV_ADDR", nameserver.to_string());
    command.envs([("FERROMQ_ACCESS_KEY", ROOT.0), ("FERROMQ_SECRET_KEY", ROOT.1)]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{args}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Sends messages, and returns their ids.
#[track_caller]
fn send(api: &Api, topic: &str, messages: impl IntoIterator<Item = Value>) -> Vec<String> {
    let path = format!("/v1/topics/{topic}/messages");
    let sent = api.send("POST", &path, &Value::from_iter(messages)).ok();
    serde_json::from_value(sent["ids"].clone()).unwrap()
}

/// One field of each item of a page, separated by spaces.
fn column(items: &Value, field: &str) -> String {
    let text =
        |item: &Value| item[field].as_str().map_or_else(|| item[field].to_string(), str::to_owned);
    items.as_array().unwrap().iter().map(text).collect::<Vec<_>>().join(" ")
}

/// The items of all pages. `path` must have a query.
#[track_caller]
fn all_pages(api: &Api, path: &str) -> Value {
    let mut items = Vec::new();
    let mut after = String::new();
    loop {
        let page = api.get(&format!("{path}&after={after}")).ok();
        items.extend_from_slice(page["items"].as_array().unwrap());
        let Some(next) = page["next"].as_str() else { return json!(items) };
        assert_ne!(next, after, "the cursor must advance");
        after = next.to_owned();
    }
}

/// Makes the message with this offset id a dead letter of the group.
fn dead_letter(wire: &mut Wire, group: &str, topic: &str, offset_id: &Value) {
    let (_, offset) = protocol::id::decode_offset_id(offset_id.as_str().unwrap()).unwrap();
    send_back(wire, group, topic, offset, -1);
}

/// Returns the message at a log position: with the level -1 as a dead letter, and otherwise for a retry.
fn send_back(wire: &mut Wire, group: &str, topic: &str, offset: i64, delay_level: i32) {
    let request = ConsumerSendMsgBack {
        delivery_attempts: None,
        revive_qid: None,
        offset,
        group: group.to_owned(),
        delay_level,
        origin_msg_id: None,
        origin_topic: Some(topic.to_owned()),
        unit_mode: false,
        max_reconsume_times: Some(16),
    };
    wire.ask(&request).unwrap();
}

/// A consumer that pops from one broker.
struct Consumer {
    wire: Wire,
    request: PopMessage,
}

/// A popped message.
struct Popped {
    body: String,
    position: i64,
    failures: i32,
    ack: AckMessage,
}

impl Consumer {
    fn new(broker: SocketAddr, group: &str, topic: &str) -> Self {
        let request = PopMessage { max_msg_nums: 32, ..PopMessage::plain(group, topic) };
        Self { wire: Wire::connect(broker).unwrap(), request }
    }

    /// The messages that are available at present.
    fn pop(&mut self) -> Vec<Popped> {
        let Ok((reply, records)) = self.wire.ask(&self.request) else { return Vec::new() };
        let mut rest = &records[..];
        let mut popped = Vec::new();
        while let Ok((record, bytes)) = Record::decode(rest) {
            rest = &rest[bytes..];
            let Record { queue_id, queue_offset: offset, .. } = record;
            let at = reply.pop_time;
            let invisible = reply.invisible_time;
            let revive = reply.revive_qid;
            let retry = u8::from(record.topic != self.request.topic);
            let ack = AckMessage {
                consumer_group: self.request.consumer_group.clone(),
                topic: self.request.topic.clone(),
                queue_id,
                extra_info: format!(
                    "{offset} {at} {invisible} {revive} {retry} b {queue_id} {offset}"
                ),
                offset,
                lite_topic: None,
            };
            let body = String::from_utf8_lossy(record.body).into_owned();
            popped.push(Popped {
                body,
                position: record.physical_offset,
                failures: record.reconsume_times,
                ack,
            });
        }
        popped
    }

    fn fail(&mut self, popped: &Popped, delay_level: i32) {
        let PopMessage { consumer_group, topic, .. } = &self.request;
        send_back(&mut self.wire, consumer_group, topic, popped.position, delay_level);
        self.wire.ask(&popped.ack).unwrap();
    }

    /// Consumes all available messages, or makes them dead letters, and returns their bodies.
    fn drain(&mut self, succeeds: bool) -> Vec<String> {
        let mut bodies = Vec::new();
        loop {
            let batch = self.pop();
            if batch.is_empty() {
                return bodies;
            }
            for popped in batch {
                match succeeds {
                    true => drop(self.wire.ask(&popped.ack).unwrap()),
                    false => self.fail(&popped, -1),
                }
                bodies.push(popped.body);
            }
        }
    }
}
