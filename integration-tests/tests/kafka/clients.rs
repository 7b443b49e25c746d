//! Real clients with their default settings. The programs are in `integration-tests/connectors/kafka-clients`.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use bytes::Bytes;
use integration_tests::cluster::{self, Process, wait_until, workspace};
use integration_tests::demo::free_ports;
use integration_tests::shell::printed;
use integration_tests::{kafka, scrape};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, OffsetFetchRequest};
use protocol::kafka::batch::Record;

use crate::access::secured;
use crate::brokers;
use crate::client::{Client, answer, plain, record, retry, text};
use crate::setup::Site;

pub(crate) fn path(below: &str) -> PathBuf {
    workspace().join("integration-tests").join(below)
}

/// A program that is ended after five minutes.
pub(crate) fn program(name: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new("timeout");
    command.arg("300").arg(name).current_dir(path("connectors/kafka-clients"));
    command
}

pub(crate) fn java(home: &Path, libraries: &str) -> Command {
    let mut command = program("java");
    command.args(["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
    command.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
    command.arg(format!("-Duser.home={}", home.display()));
    command.arg("-cp").arg(path(libraries).join("*"));
    command
}

/// Runs a program that must succeed, and returns its standard output.
#[track_caller]
pub(crate) fn run(mut command: Command, arguments: &str, input: &str) -> String {
    command.args(arguments.split_whitespace());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", printed(&output));
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn kcat(site: &Site, arguments: &str, input: &str) -> String {
    run(program("kcat"), &format!("-b {} {arguments}", site.shell.proxy), input)
}

#[test]
#[ignore = "needs kcat"]
fn kcat_writes_with_every_codec_and_reads_alone_and_in_a_group() {
    let site = Site::standalone(&[]);
    let line = "hello".repeat(100) + "\n";
    for codec in protocol::kafka::codec::Codec::NAMES {
        kcat(&site, &format!("-P -t demo -X compression.codec={codec}"), &line);
    }
    assert_eq!(kcat(&site, "-C -t demo -e", ""), line.repeat(5));
    assert_eq!(site.shell.read("demo").len(), 5);
    let group = "-G readers -X auto.offset.reset=earliest -e demo";
    assert_eq!(kcat(&site, group, ""), line.repeat(5));
    site.shell.ok("pub demo more", "");
    assert_eq!(kcat(&site, group, ""), "more\n");
}

#[test]
#[ignore = "needs kcat"]
fn kcat_signs_in_with_every_mechanism_with_and_without_tls() {
    let site = secured(&[]);
    for protocol in ["sasl_plaintext", "sasl_ssl -X enable.ssl.certificate.verification=false"] {
        for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
            let login = format!(
                "-X sasl.mechanism={mechanism} -X sasl.username=root -X sasl.password=secret"
            );
            kcat(&site, &format!("-P -t demo -X security.protocol={protocol} {login}"), "x\n");
        }
    }
    let broker = site
        .process
        .line(|line| line.trim().strip_prefix("broker ")?.trim().parse::<SocketAddr>().ok())
        .unwrap();
    let login = "-X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=root -X sasl.password=secret";
    let tls = "-X security.protocol=sasl_ssl -X enable.ssl.certificate.verification=false";
    run(program("kcat"), &format!("-b {broker} -P -t demo {tls} {login}"), "x\n");
    assert_eq!(site.shell.read("demo").len(), 7);
}

/// Two broker groups, with an ordinary topic of four queues on both.
fn spread(topic: &str) -> Site {
    let site = Site::cluster(2, 1);
    site.shell.ok(&format!("topic create {topic} --queues 2"), "");
    site
}

const LIBRARIES: [&str; 7] = ["confluent", "python", "js", "franz", "sarama", "java3", "java"];

/// Runs the steps of the programs' README on the topic that has the library's name.
fn check_library(server: SocketAddr, home: &Path, name: &str) {
    let python = || program(path("connectors/target/kafka-python/bin/python"));
    let (mut command, source) = match name {
        "confluent" => (python(), "with_confluent.py"),
        "python" => (python(), "with_kafka_python.py"),
        "js" => (program("node"), "with_kafkajs.js"),
        "java3" => (java(home, "connectors/target/kafka3"), "WithJava.java"),
        "java" => (java(home, "connectors/target/kafka"), "WithJava.java"),
        _ => (program(path("connectors/target/kafka-go/clients")), ""),
    };
    command.env("NODE_PATH", path("connectors/target/kafkajs/node_modules"));
    assert_eq!(run(command, &format!("{source} {server} {name}"), ""), "ok\n");
    let mut client = Client::connect(server);
    for (suffix, expected) in [("", Some(125)), ("-committed", Some(7)), ("-aborted", None)] {
        let group = format!("{name}{suffix}");
        let request = OffsetFetchRequest::default().with_group_id(text(&group)).with_topics(None);
        // Kafka completes a transaction after its response.
        wait_until(&format!("the offset of {group}"), || {
            let response = client.call(7, &request);
            let mut parts = response.topics.iter().flat_map(|it| &it.partitions);
            let offset = parts.find(|it| it.partition_index == 0).map(|it| it.committed_offset);
            response.error_code == 0 && offset == expected
        });
    }
    let next = format!("-b {server} -C -t {name} -p 0 -o 125 -c 1");
    assert_eq!(run(program("kcat"), &next, ""), "committed\n", "{name}");
}

fn check_rebalances(server: SocketAddr) {
    let python = program(path("connectors/target/kafka-python/bin/python"));
    assert_eq!(run(python, &format!("rebalances.py {server} confluent"), ""), "ok\n");
}

#[test]
#[ignore = "needs confluent-kafka"]
fn eager_cooperative_and_static_members_lose_only_the_expected_partitions() {
    check_rebalances(spread("confluent").shell.proxy);
}

#[test]
#[ignore = "needs confluent-kafka"]
fn librdkafka_with_the_setting_of_the_manual_adds_offsets_after_its_only_proxy_has_restarted() {
    let site = Site::cluster(1, 1);
    let (port, _claim) = free_ports().unwrap();
    retry(|| site.client().create("t", 1, &[]));
    let start =
        || cluster::proxy(site.shell.nameserver, &[("kafka.port", &port.to_string())]).unwrap();
    let (mut proxy, _) = start();
    let mut command = Command::new(path("connectors/target/kafka-python/bin/python"));
    command.arg(path("connectors/kafka-clients/across_restart.py"));
    command.arg(format!("127.0.0.1:{port}")).arg("none");
    let client = Process::start(command).unwrap();
    let prints = |text: &str| client.line(|it| (it.trim() == text).then_some(())).unwrap();
    prints("committed 1");
    proxy.kill();
    prints("down");
    let _proxy = start();
    prints("committed 2");
    assert_eq!(site.client().stable_offset("t"), Ok(2));
}

const GROUP_TOOL: &str = "consumer.group.ConsumerGroupCommand --group tools --timeout 120000";

#[track_caller]
pub(crate) fn check_tool(server: SocketAddr, home: &Path, line: &str, expected: &str) {
    let line = format!("org.apache.kafka.tools.{line} --bootstrap-server {server}");
    let output = run(java(home, "connectors/target/kafka"), &line, "");
    assert!(Vec::from_iter(output.split_whitespace()).join(" ").contains(expected), "{output}");
}

/// Leaves the group `tools` with a lag of 25 in the topic `tools`.
fn check_tools(server: SocketAddr, home: &Path) {
    run(program("kcat"), &format!("-b {server} -P -t tools -p 3"), &"x\n".repeat(125));
    let topics = "TopicCommand --topic a.b";
    let configs = "ConfigCommand --topic a.b";
    let table = "TopicCommand --topic table";
    let table_configs = "ConfigCommand --topic table";
    for (tool, arguments, expected) in [
        (table, "--create --partitions 1", "Created topic table"),
        (table_configs, "--alter --add-config cleanup.policy=compact", "Completed"),
        (table, "--alter --partitions 2", ""),
        (table, "--describe", "PartitionCount: 2 ReplicationFactor: 1"),
        (table_configs, "--describe", "cleanup.policy=compact"),
        (table_configs, "--alter --delete-config cleanup.policy", "Completed"),
        ("LogDirsCommand", "--describe --topic-list table", r#"{"partition":"table-1","size":0,"#),
        (topics, "--create --partitions 2", "Created topic a.b"),
        (configs, "--alter --add-config retention.ms=-1", "Completed"),
        (topics, "--alter --partitions 3", ""),
        (configs, "--describe", "retention.ms=-1"),
        (topics, "--describe", "PartitionCount: 3 ReplicationFactor: 1"),
        (GROUP_TOOL, "--reset-offsets --topic tools --to-offset 100 --execute", "tools 3 100"),
        (GROUP_TOOL, "--describe", "tools 3 100 125 25"),
    ] {
        check_tool(server, home, &format!("{tool} {arguments}"), expected);
    }
    for source in ["WithKafbat.java", "WithTopicChanges.java"] {
        let arguments = format!("{source} {server}");
        assert_eq!(run(java(home, "connectors/target/kafka3"), &arguments, ""), "ok\n");
    }
}

#[test]
#[ignore = "needs Kafka's clients"]
fn each_library_produces_consumes_commits_aborts_and_administers() {
    for name in LIBRARIES {
        let site = spread(name);
        check_library(site.shell.proxy, site.data.path(), name);
    }
}

#[test]
#[ignore = "needs Kafka's clients"]
fn each_library_works_with_brokers_alone_and_with_replicas_that_are_no_nodes() {
    for name in LIBRARIES {
        let site = brokers::masters(&[&[], &[]]);
        let mut slaves = [0, 1].map(|group| brokers::slave(&site, group, 1));
        site.shell.ok(&format!("topic create {name} --queues 2"), "");
        for master in &site.brokers {
            master.line(|line| line.find("follower connected")).unwrap();
        }
        // No Kafka server has started yet, so none lists this slave as a node.
        slaves[1].0.kill();
        check_library(slaves[0].1, site.data.path(), name);
    }
}

#[test]
#[ignore = "needs Java and Kafka's libraries"]
fn the_topic_tool_reports_a_partition_only_while_it_lacks_replicas() {
    let site = brokers::masters(&[&[]]);
    let mut slaves = [1, 2].map(|id| brokers::slave(&site, 0, id));
    let (_proxy, proxy) = cluster::proxy(site.shell.nameserver, &[]).unwrap();
    let minimum = [("min.insync.replicas", "2")];
    wait_until("the slaves", || site.client().create_replicated("t", 1, 3, &minimum) == Ok(3));

    let reports = |server: SocketAddr| {
        ["--under-replicated-partitions", "--under-min-isr-partitions"].map(|flag| {
            let line = format!(
                "org.apache.kafka.tools.TopicCommand --describe {flag} --bootstrap-server {server}"
            );
            run(java(site.data.path(), "connectors/target/kafka"), &line, "").contains("Topic: t")
        })
    };
    for (stopped, expected) in [[false, false], [true, false], [true, true]].into_iter().enumerate()
    {
        slaves[..stopped].iter_mut().for_each(|(slave, _)| slave.kill());
        for server in [site.shell.proxy, proxy] {
            wait_until("the report", || reports(server) == expected);
        }
    }
}

#[test]
#[ignore = "needs Java and Kafka's libraries"]
fn the_tools_and_the_calls_of_kafbat_ui_work_and_agree_with_the_console() {
    let site = spread("tools");
    let server = site.shell.proxy;
    let home = site.data.path();
    check_tools(server, home);
    wait_until("the lag in the console", || {
        scrape::get(server, "/v1/groups/tools").unwrap().contains(r#""offsetLag":25,"#)
    });
    site.shell.ok("group reset tools --topic tools --to start --yes", "");
    check_tool(server, home, &format!("{GROUP_TOOL} --describe"), "tools 3 0 125 125");
}

/// The control: a check that fails only in the other tests shows a fault of FerroMQ.
#[test]
#[ignore = "needs Kafka and its clients"]
fn apache_kafka_passes_the_same_checks() {
    let data = tempfile::tempdir().unwrap();
    let libraries = path("connectors/target/kafka/*");
    let broker = kafka::Broker::start(libraries.to_str().unwrap(), data.path()).unwrap();
    let server: SocketAddr = broker.address.parse().unwrap();
    let mut client = Client::connect(server);
    for name in LIBRARIES.into_iter().chain(["tools"]) {
        let topic = CreatableTopic::default().with_name(text(name)).with_num_partitions(4);
        let request =
            CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(1)]);
        retry(|| answer(client.call(5, &request).topics[0].error_code, ()));
    }
    for name in LIBRARIES {
        check_library(server, data.path(), name);
    }
    check_rebalances(server);
    check_tools(server, data.path());
}

#[test]
#[ignore = "needs Confluent's serializers"]
fn the_serializers_of_confluent_use_the_registry_and_obey_an_enforced_schema() {
    let site = secured(&[]);
    let shell = site.shell;
    let proxy = site.shell.proxy;
    shell.ok("user create shop", "secret");
    shell.ok("user allow shop Topic:shop%* Group:shop%* --actions Pub,Sub,Update", "");
    for format in ["avro", "json", "protobuf"] {
        let exchange = |mode: &str| {
            let python = program(path("connectors/target/kafka-serializers/bin/python"));
            assert_eq!(
                run(python, &format!("with_serializers.py {proxy} {format} {mode}"), ""),
                "ok\n"
            );
        };
        exchange("");
        shell.ok(
            &format!(
                "schema update --subject shop.{format}-value --enforce reject --proxy {proxy}"
            ),
            "",
        );
        exchange("enforced");
        let query = format!("SELECT body ->> 'city' AS city FROM topic('shop%{format}')");
        let cities = shell.ok(&format!("sql - -o csv --proxy {proxy}"), &query);
        assert_eq!(Vec::from_iter(cities.lines()), ["city", "Bern", "Bern"]);
    }
}

#[test]
#[ignore = "needs Java and Kafka's libraries"]
fn kafka_streams_restores_its_state_and_continues_at_its_offsets() {
    let site = spread("spread");
    let arguments = format!("WithStreams.java {}", site.shell.proxy);
    assert_eq!(run(java(site.data.path(), "connectors/target/kafka"), &arguments, ""), "ok\n");
}

#[test]
#[ignore = "needs Java and RocketMQ's clients"]
fn the_official_rocketmq_clients_exchange_records_with_kafka() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    let headers = [("TAGS", "paid"), ("region", "eu")].map(|it| (it.0.into(), Some(it.1.into())));
    let of = |key: &'static [u8], value: Option<&'static str>, time_ms| {
        let key = Some(key.into());
        let value = value.map(Bytes::from);
        Record { key, value, time_ms, headers: headers.to_vec(), ..record("") }
    };
    let mut records = [
        of(b"a", Some("hat"), 1),
        of(b"b", None, -1),
        of(b"\xff", Some(""), 1 << 60),
        of(b"c", None, 0),
    ];
    records[3].headers.push(("trace".into(), Some(vec![b'x'; 40_000].into())));
    for (name, libraries, source, address) in [
        ("old", "java/4.9.8", "WithRemoting.java", site.shell.nameserver),
        ("new", "java/5.5.0", "WithRemoting.java", site.shell.nameserver),
        ("grpc", "java5/5.2.0", "WithGrpc.java", site.shell.proxy),
    ] {
        let topic = format!("shop.{name}");
        retry(|| client.create(&topic, 1, &[]));
        client.produce(&topic, 0, plain(&records)).unwrap();
        let java = java(site.data.path(), &format!("clients/target/{libraries}/lib"));
        let output = run(java, &format!("{source} {address} shop%{name} {name}"), "");
        let expected = "[a paid eu hat, b paid eu , base64:/w== paid eu , c paid eu ]";
        assert!(output.contains(expected), "{name}: {output}");
        let reply = &client.read(&topic, 0, 4).unwrap()[0];
        assert_eq!(
            (&reply.key, &reply.value),
            (&Some("k".into()), &Some("z".repeat(10_000).into()))
        );
        assert!(headers.iter().all(|it| reply.headers.contains(it)), "{:?}", reply.headers);
    }
}
