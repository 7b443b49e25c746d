//! The official Java and Go clients against our server. Runs with `FERROMQ_CLIENT_SUITES=1`.

use std::time::Duration;

use integration_tests::cluster::{self, Process, Standalone};
use integration_tests::wire::Wire;
use integration_tests::{ask, records, stock};
use protocol::body::GetConsumerStatusBody;
use protocol::frame::Command;
use protocol::header::client::GetConsumerStatus;
use protocol::json;
use protocol::request::RequestCode;
use remoting::clock;

/// A JVM has to start, and a first commit comes after ten seconds.
const JVM_PATIENCE: Duration = Duration::from_secs(120);

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn java_clients_see_no_difference_where_the_broker_has_settings_of_its_own() {
    let data = tempfile::tempdir().expect("a folder for the server");
    let settings = [
        ("enablePropertyFilter", "true"),
        ("transactionCheckInterval", "1000"),
        ("transactionTimeOut", "1000"),
        ("transactionCheckMax", "3"),
    ];
    let server = Standalone::start(data.path(), &settings).expect("the server starts");
    let address = server.nameserver.to_string();
    let cases = ["--only", "consume-sql,transaction-check-max"];
    for version in ["5.5.0", "4.9.8"] {
        let said = stock::suite(&[&["java", version, &address], &cases[..]].concat(), &[]);
        println!("{}", said.expect("all cases pass").lines().last().unwrap_or_default());
    }
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn java_clients_are_told_to_reset_their_offsets_and_say_where_they_stand() {
    let data = tempfile::tempdir().expect("a folder for the server");
    let settings = [("useServerSideResetOffset", "false")];
    let server = Standalone::start(data.path(), &settings).expect("the server starts");
    let name_server = server.nameserver.to_string();
    let topic = "reset-topic";
    let group = "reset-group";
    let mut wire = Wire::connect(server.broker).expect("a connection");
    wire.ask(&ask::topic(topic, 1)).expect("a topic");
    for _ in 0..10 {
        ask::send_one(&mut wire, topic, 0).expect("a message");
    }
    let consume = ["java-consume", "5.5.0", &name_server, "--topic", topic, "--group", group];
    let consumer = Process::start(stock::client(&consume)).expect("a consumer starts");
    let received = |count: usize| {
        let started = clock::instant();
        while consumer.said().lines().filter(|line| line.ends_with(" hello")).count() < count {
            assert!(started.elapsed() < JVM_PATIENCE, "{}", consumer.said());
            cluster::a_moment();
        }
    };
    received(10);
    // Its first commit comes after ten seconds; without one nothing can be reset.
    let consumed = (group.to_owned(), topic.to_owned(), 0);
    let started = clock::instant();
    while wire.ask(&ask::query_offset(&consumed)).expect("an offset").0.offset < 10 {
        assert!(started.elapsed() < JVM_PATIENCE, "it never committed");
        cluster::a_moment();
    }
    let stands =
        GetConsumerStatus { topic: topic.to_owned(), group: group.to_owned(), client_addr: None };
    let code = RequestCode::InvokeBrokerToGetConsumerStatus.to_wire();
    let told = wire.call(Command::request(code, &stands)).expect("it says where it stands");
    assert_eq!(told.code, 0, "{told:?}");
    let body: GetConsumerStatusBody = json::read(&told.body).expect("a table");
    let offsets: Vec<i64> =
        body.consumer_table.values().flat_map(|queues| queues.values().copied()).collect();
    assert_eq!(offsets, [10]);
    let said = stock::mqadmin(&[
        "resetOffsetByTime",
        "-n",
        &name_server,
        "-g",
        group,
        "-t",
        topic,
        "-s",
        "0",
    ]);
    println!("{}", said.expect("mqadmin resets"));
    received(20);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn every_client_reads_every_special_record() {
    let data = tempfile::tempdir().expect("a folder for the server");
    let server = Standalone::start(data.path(), &[]).expect("the server starts");
    let mut wire = Wire::connect(server.broker).expect("a connection");
    records::store_bodies(&mut wire, records::BODIES).expect("the bodies are stored");
    records::store_batch(&mut wire, records::BATCH).expect("the batch is stored");
    let address = server.nameserver.to_string();
    let only = [records::BODIES, records::BATCH].join(",");
    let read = |client: &[&str]| {
        let said = stock::suite(&[client, &[address.as_str(), "--only", &only]].concat(), &[]);
        println!("{}", said.expect("all cases pass").lines().last().unwrap_or_default());
    };
    // The clients mostly wait for their own timers.
    std::thread::scope(|scope| {
        for client in [&["java", "4.9.8"][..], &["java", "5.5.0"], &["java", "5.5.1"], &["go"]] {
            scope.spawn(move || read(client));
        }
    });
}

fn passes(client: &[&str], environment: &[(&str, &str)]) {
    passes_by(stock::suite, client, &[], environment);
}

fn passes_by(
    suite: impl Fn(&[&str], &[(&str, &str)]) -> anyhow::Result<String>,
    client: &[&str],
    flags: &[&str],
    environment: &[(&str, &str)],
) {
    let data = tempfile::tempdir().expect("a folder for the server");
    let server = Standalone::start(data.path(), &[]).expect("the server starts");
    let address = server.nameserver.to_string();
    let args: Vec<&str> = [client, &[address.as_str()], flags].concat();
    match suite(&args, environment) {
        Ok(said) => println!("{}", said.lines().last().unwrap_or_default()),
        Err(error) => panic!("{error:#}\nthe server said:\n{}", server.process.said()),
    }
    let said = server.process.said();
    assert!(!said.contains("panicked") && !said.contains(" ERROR "), "{said}");
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn java_clients_of_5_5_1_see_no_difference() {
    let client = ["java", "5.5.1"];
    passes_by(stock::suite_again, &client, &[], &[]);
    // The requests that are new or different in this release.
    let cases = "delete-lists,query-by-key,query-by-unique-id,query-by-offset-id";
    passes_by(stock::suite, &client, &["--only", cases], &[]);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn java_clients_of_5_5_0_see_no_difference() {
    passes(&["java", "5.5.0"], &[]);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn java_clients_of_5_5_0_with_binary_headers_see_no_difference() {
    let binary = [("JAVA_OPTS", "-Drocketmq.serialize.type=ROCKETMQ")];
    passes_by(stock::suite_again, &["java", "5.5.0"], &[], &binary);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn java_clients_of_4_9_8_see_no_difference() {
    passes(&["java", "4.9.8"], &[]);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn go_clients_see_no_difference() {
    passes(&["go"], &[]);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn encrypted_clients_see_no_difference() {
    let cases = "send-sync,send-batch,consume-rebalance,consume-tags,order-by-key,body-sizes";
    for version in ["5.5.0", "4.9.8"] {
        let encrypted = [("JAVA_OPTS", "-Dtls.enable=true")];
        passes_by(stock::suite, &["java", version], &["--only", cases], &encrypted);
    }
}
