//! Every kind of state as release 0.5.0 left it after a kill, and Kafka's state in format 20.
//! `recorder/release.py` has recorded the stores.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::Command;

use bytes::Bytes;
use integration_tests::cluster::{PATIENCE, Standalone, wait_until, workspace};
use integration_tests::shell::Shell;
use kafka_protocol::error::ResponseError::UnstableOffsetCommit;
use kafka_protocol::messages::{DescribeTransactionsRequest, OffsetFetchRequest};
use serde_json::{Value, json};

use crate::client::{answer, retry, text};
use crate::setup::Site;
use crate::transactions::producer::Producer;

fn open(format: u32) -> Site {
    let data = tempfile::tempdir().unwrap();
    let archive = workspace().join(format!("integration-tests/golden/format-{format}.tar.gz"));
    let tar = Command::new("tar").arg("-xzf").arg(archive).current_dir(data.path()).status();
    assert!(tar.unwrap().success());

    let members = r#"{"accessKey":"cluster","secretKey":"secret-of-cluster"}"#;
    let settings = [
        ("httpPort", "0"),
        ("mappedFileSizeCommitLog", "1048576"),
        ("maxMessageSize", "262144"),
        ("auth.enabled", "true"),
        ("innerClientAuthenticationCredentials", members),
        // The recorded messages must never expire.
        ("fileReservedTime", "1000000"),
    ];
    let server = Standalone::start(data.path(), &settings).unwrap();
    let shell = Shell { nameserver: server.nameserver, proxy: server.proxy, user: None };
    let shell = shell.signed_in("admin", "secret-of-admin");
    Site { shell, proxies: Vec::new(), brokers: Vec::new(), process: server.process, data }
}

/// Runs a command that needs the proxy.
fn ask(shell: Shell, line: &str) -> String {
    shell.ok(&format!("{line} --proxy {}", shell.proxy), "")
}

#[test]
fn kept_and_delayed_messages_are_whole_and_users_keep_their_permissions() {
    let site = open(15);
    let shell = site.shell;
    let ann = Shell { user: Some(("ann", "secret-of-ann")), ..shell };
    let bob = Shell { user: Some(("bob", "secret-of-bob")), ..shell };

    // All but the last are in a kept file, and ann reads them through her role.
    assert_eq!(ann.read("ledger"), Vec::from_iter((0..=20).map(|number| number.to_string())));
    bob.ok("pub sales {}", "");
    bob.fails("pub ledger x", "", &["bob"]);
    ann.fails("pub sales x", "", &["ann"]);

    assert_eq!(shell.wait_for("reminders", 1), ["due"]);
    let timers = shell.json("message timer list --topic reminders");
    assert_eq!(Vec::from_iter(timers.as_array().unwrap().iter().map(|it| &it["keys"])), ["far"]);
}

#[test]
fn flows_and_a_mirror_continue_and_schemas_keep_their_ids() {
    let site = open(15);
    let shell = site.shell;

    // The flows have read the sales 1 and 2, with totals of 0.1 and 0.2.
    let sales = [(3, "00:40"), (4, "10:00")].map(
        |(id, at)| json!({"id": id, "shop": "a", "total": 1, "at": format!("2026-01-31T08:{at}Z")}),
    );
    shell.publish("sales", sales);
    let results = |flow: &str, count: usize| -> Vec<Value> {
        let bodies = shell.wait_for(&format!("{flow}-out"), count);
        bodies.iter().map(|body| serde_json::from_str(body).unwrap()).collect()
    };
    let figures = |result: &Value| json!([result["n"], result["sum"]]);
    assert_eq!(figures(&results("window", 1)[0]), json!([3, 1.3]));
    assert_eq!(results("state", 4)[2..], [json!([1, 2, 3]), json!([1, 2, 3, 4])]);
    wait_until("the total", || results("total", 3).last().map(figures) == Some(json!([4, 2.3])));

    let from = json!({
        "site": "east", "namespace": "east", "connection": "east",
        "nameserver": shell.nameserver.to_string(),
    });
    let to = json!({"site": "west", "namespace": "west"});
    let mirror = json!({"name": "standby", "topics": ["stock"], "from": from, "to": to});
    shell.apply(&json!({"mirrors": [mirror]}).to_string());
    shell.publish("east%stock", ["3"]);
    ask(shell, "mirror resume standby");
    assert_eq!(shell.wait_for("west%stock", 3), ["1", "2", "3"]);

    for (subject, version, id) in [
        ("orders-value", 1, 1_189_897_504),
        ("orders-value", 2, 2_124_298_735),
        ("clicks-value", 1, 1_965_909_224),
    ] {
        let line = format!("schema show --subject {subject} --version {version} -o json");
        let schema: Value = serde_json::from_str(&ask(shell, &line)).unwrap();
        assert_eq!(schema["id"], id, "{subject} {version}: {schema}");
    }
    let query = format!("sql - -o csv --proxy {}", shell.proxy);
    let decoded = shell.ok(&query, "SELECT body ->> 'id' AS id FROM topic('orders')");
    assert_eq!(decoded.lines().last(), Some("7"));
    shell.fails("event put --type order.paid {}", "", &["total"]);
}

/// Accepts one event, and returns its header `authorization` and its body.
fn receive(listener: &TcpListener) -> (String, String) {
    let (stream, _) = wait_until("a delivery", || listener.accept().ok());
    stream.set_nonblocking(false).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut reader = BufReader::new(&stream);
    let lines = reader.by_ref().lines().map(Result::unwrap);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)).unwrap();

    let mut body = vec![0; header("content-length: ").parse().unwrap()];
    reader.read_exact(&mut body).unwrap();
    (&stream).write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").unwrap();
    let body = String::from_utf8(body).unwrap();
    (header("authorization: ").to_owned(), body.trim_matches('"').to_owned())
}

#[test]
fn a_rule_delivers_its_retry_and_its_dead_letter_with_the_secret_of_its_connection() {
    let site = open(15);
    let shell = site.shell;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    let delivery = |body: &str| ("Bearer secret-of-crm".to_owned(), body.to_owned());

    shell.ok(
        &format!("rule target update crm --rule crm --bus shop --set url=http://{address}/"),
        "",
    );
    shell.ok("rule resume crm --bus shop", "");
    ask(shell, "dead redrive --bus shop --yes");
    let mut received = [receive(&listener), receive(&listener)];
    received.sort();
    assert_eq!(received, [delivery("dead"), delivery("retry")]);

    let query = format!("sql - -o csv --proxy {}", shell.proxy);
    wait_until("the archived events", || {
        let ids = shell.ok(&query, "SELECT id FROM archive('audit') ORDER BY id");
        ids.lines().eq(["id", "dead", "retry"])
    });
}

#[test]
fn kafka_keeps_its_records_its_offsets_and_its_transactions() {
    check_kafka(&open(15));
}

#[test]
fn whole_batches_are_read_from_a_kept_file_a_queue_file_and_the_log() {
    let site = open(20);
    let queues = std::fs::read(site.data.path().join("store/ferromq/queues/0000000001.units"));
    assert!(queues.is_ok(), "the recorded queue file was not accepted");

    let expected = Vec::from_iter((0..915).map(|number| number.to_string()));
    assert_eq!(site.shell.read("mixed"), expected);
    let mut client = site.client();
    client.log_in("admin", "secret-of-admin").unwrap();
    assert_eq!(client.values("mixed", 0), expected);

    check_kafka(&site);
}

fn check_kafka(site: &Site) {
    let connect = || {
        let mut client = site.client();
        client.log_in("admin", "secret-of-admin").unwrap();
        client
    };
    let mut client = connect();
    let bytes = |text: &str| Some(Bytes::from(text.to_owned()));

    let records = retry(|| client.read("t", 0, 0));
    assert_eq!(records.len(), 9);
    for (pair, codec) in records.chunks(2).zip(["none", "gzip", "lz4", "zstd"]) {
        let fields = pair.iter().map(|it| (it.key.clone(), it.value.clone(), it.time_ms));
        let expected = [(bytes(codec), bytes(&codec.repeat(100)), 7), (bytes(codec), None, 8)];
        assert_eq!(Vec::from_iter(fields), expected);
        assert_eq!(pair[0].headers, [(Bytes::from("h"), bytes("1")), (Bytes::from("h"), None)]);
    }
    assert_eq!(records[8].value, bytes("committed"));

    let request = OffsetFetchRequest::default().with_group_id(text("readers")).with_topics(None);
    let topics = retry(|| {
        let response = client.call(7, &request);
        answer(response.error_code, response.topics)
    });
    let commit = &topics[0].partitions[0];
    // The Python client sends the end of its C string too.
    assert_eq!((commit.committed_offset, commit.metadata.as_deref()), (3, Some("note\0")));

    // Only the running time of a coordinator counts towards the timeout of a transaction.
    for (name, state) in [("committed", "CompleteCommit"), ("aborted", "CompleteAbort")] {
        assert_eq!(Producer::resume(connect(), name, (-1, -1)).state().unwrap(), state);
    }
    assert_eq!(client.stable_offset("t"), Err(UnstableOffsetCommit));
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![text("open")]);
    let open = client.call(0, &request).transaction_states.remove(0);
    let id = (open.producer_id.0, open.producer_epoch);
    Producer::resume(connect(), "open", id).end(true).unwrap();
    assert_eq!(retry(|| client.stable_offset("t")), 3);
    let later = client.read("t", 0, 9).unwrap();
    assert_eq!(Vec::from_iter(later.into_iter().map(|it| it.value)), [bytes("open")]);
}
