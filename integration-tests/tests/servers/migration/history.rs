//! Data that a stock broker writes before a move, and the checks that FerroMQ serves it.

use std::path::Path;
use std::process::Output;

use integration_tests::ask::{self, Consumed};
use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::wire::{self, Wire};
use protocol::fields::Sink as _;
use protocol::frame::Command;
use protocol::header::send::SendMessageReply;
use protocol::header::topic::CreateTopic;
use protocol::reply::ReplyCode;

/// Small files, so that a few messages fill one.
pub(crate) const STOCK_FILES: (&str, &str) = ("mappedFileSizeCommitLog", "1048576");

/// Sends until the message is accepted: a stock broker that has just started is busy, or not yet the leader.
pub(crate) fn send(wire: &mut Wire, request: impl Fn() -> Command<'static>) -> SendMessageReply {
    let accepted = cluster::until("a send", || {
        let reply = wire.call(request()).unwrap();
        (reply.code == ReplyCode::Success.to_wire()).then_some(reply)
    });
    accepted.unwrap().fields.read().unwrap()
}

fn send_price(wire: &mut Wire, key: &str, body: &str) {
    send(wire, || {
        let mut request = ask::plain_send("prices", 0, body.as_bytes());
        request.fields.put("i", format!("KEYS\u{1}{key}\u{2}").as_bytes());
        request
    });
}

fn billing() -> Consumed {
    ("billing".to_owned(), "quiet".to_owned(), 0)
}

/// Writes messages into the first log file, and then fills that file and the next.
pub(crate) fn write(wire: &mut Wire) {
    for topic in ["quiet", "unread", "busy"] {
        wire.ask(&ask::topic(topic, 1)).unwrap();
    }
    let attributes = Some("+cleanup.policy=COMPACTION".to_owned());
    wire.ask(&CreateTopic { attributes, ..ask::topic("prices", 1) }).unwrap();
    for group in ["billing", "readers"] {
        ask::make_group(wire, group).unwrap();
    }
    for topic in ["quiet", "unread"].repeat(10) {
        send(wire, || ask::plain_send(topic, 0, b"old"));
    }
    for (key, body) in [("tea", "1"), ("milk", "2"), ("tea", "3")] {
        send_price(wire, key, body);
    }
    for _ in 0..24 {
        send(wire, || ask::plain_send("busy", 0, &[b'x'; 100_000]));
    }
    send_price(wire, "milk", "4");
    wait_until("indexing the messages", || {
        wire.bodies("prices", 0).last().is_some_and(|it| it == "4")
    });
    wire.ask(&ask::update_offset(&billing(), 10)).unwrap();
}

/// Deletes the first log file of a stopped broker, as its retention would.
pub(crate) fn expire(log: &Path) {
    std::fs::remove_file(log.join("00000000000000000000")).unwrap();
}

/// Checks a FerroMQ master that has taken over after [`write`] and [`expire`].
pub(crate) fn assert_is_served(wire: &mut Wire) {
    assert_eq!(wire.bodies("prices", 0), ["3", "4"]);
    assert_eq!(wire.ask(&ask::query_offset(&billing())).unwrap().0.offset, 10);
    for topic in ["quiet", "unread"] {
        let sent = send(wire, || ask::plain_send(topic, 0, b"new"));
        assert_eq!(sent.queue_offset, 10, "{topic}");
    }
    assert_eq!(wire::bodies(&wire.ask(&ask::pull(&billing(), 10)).unwrap().1), ["new"]);
    let busy = ("readers".to_owned(), "busy".to_owned(), 0);
    let (reply, _) = wire.ask(&ask::pull(&busy, 23)).unwrap();
    assert_eq!((reply.min_offset, reply.max_offset), (10, 24));
}

pub(crate) fn stop(mut process: Process) {
    process.terminate().unwrap();
    process.ended().unwrap();
}

/// Runs `ferromq server store COMMAND FOLDERS`, and returns whether it succeeded and all that it printed.
pub(crate) fn store(command: &str, folders: &[&Path]) -> (bool, String) {
    let Output { status, stdout, stderr } = cluster::ferromq()
        .args(["server", "store"])
        .args(command.split(' '))
        .args(folders)
        .output()
        .unwrap();
    (status.success(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned())
}

/// The name, size and modification time of everything below a folder.
pub(crate) fn listing(folder: &Path) -> Vec<String> {
    let mut all = Vec::new();
    for path in store::stock::files::entries(folder).unwrap() {
        let about = path.metadata().unwrap();
        all.push(format!("{} {} {:?}", path.display(), about.len(), about.modified().unwrap()));
        all.extend(listing(&path));
    }
    all
}
