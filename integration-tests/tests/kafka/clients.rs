//! Real clients with their default settings. The programs are in `integration-tests/connectors/kafka-clients`.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use bytes::Bytes;
use integration_tests::cluster::workspace;
use integration_tests::shell::printed;
use kafka_wire::batch::Record;

use crate::access::secured;
use crate::client::{plain, record, retry};
use crate::setup::Site;

fn path(below: &str) -> PathBuf {
    workspace().join("integration-tests").join(below)
}

/// A program that is ended after five minutes.
fn program(name: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new("timeout");
    command.arg("300").arg(name).current_dir(path("connectors/kafka-clients"));
    command
}

fn java(site: &Site, libraries: &str) -> Command {
    let mut command = program("java");
    command.args(["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
    command.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
    command.arg(format!("-Duser.home={}", site.data.path().display()));
    command.arg("-cp").arg(path(libraries).join("*"));
    command
}

/// Runs a program that must succeed, and returns its standard output.
#[track_caller]
fn run(mut command: Command, arguments: &str, input: &str) -> String {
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
    let (site, line) = (Site::standalone(&[]), "hello".repeat(100) + "\n");
    for codec in kafka_wire::codec::Codec::NAMES {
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
    assert_eq!(site.shell.read("demo").len(), 6);
}

/// Two broker groups, with the ordinary topic `spread` on both.
fn spread() -> Site {
    let site = Site::cluster(2, 1);
    site.shell.ok("topic create spread --queues 2", "");
    site
}

#[test]
#[ignore = "needs Kafka's Python clients"]
fn the_python_clients_produce_consume_and_administer() {
    for script in ["with_confluent.py", "with_kafka_python.py"] {
        let (site, python) = (spread(), program(path("connectors/target/kafka-python/bin/python")));
        assert_eq!(run(python, &format!("{script} {}", site.shell.proxy), ""), "ok\n");
    }
}

#[test]
#[ignore = "needs KafkaJS"]
fn kafkajs_produces_consumes_and_administers() {
    let (site, mut node) = (spread(), program("node"));
    node.env("NODE_PATH", path("connectors/target/kafkajs/node_modules"));
    assert_eq!(run(node, &format!("with_kafkajs.js {}", site.shell.proxy), ""), "ok\n");
}

#[test]
#[ignore = "needs Java and Kafka's libraries"]
fn the_java_client_and_the_tools_produce_consume_and_administer() {
    let site = spread();
    let kafka = |line: &str| {
        run(java(&site, "connectors/target/kafka"), &format!("{line} {}", site.shell.proxy), "")
    };
    assert_eq!(kafka("WithJava.java"), "ok\n");
    let topics = "org.apache.kafka.tools.TopicCommand --topic a.b";
    let configs = "org.apache.kafka.tools.ConfigCommand --topic a.b";
    let groups = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand --group java";
    for (tool, arguments, expected) in [
        (topics, "--create --partitions 2 --replication-factor 3", "Created topic a.b"),
        (configs, "--alter --add-config retention.ms=-1", "Completed"),
        (topics, "--alter --partitions 3", ""),
        (topics, "--describe", "PartitionCount: 3 ReplicationFactor: 1 Configs: retention.ms=-1"),
        (groups, "--reset-offsets --topic spread --to-offset 100 --execute", "java spread 3 100"),
        (groups, "--describe", "java spread 3 100 125 25"),
    ] {
        let output = kafka(&format!("{tool} {arguments} --bootstrap-server"));
        assert!(Vec::from_iter(output.split_whitespace()).join(" ").contains(expected), "{output}");
    }
}

#[test]
#[ignore = "needs Java and Kafka's libraries"]
fn kafka_streams_restores_its_state_and_continues_at_its_offsets() {
    let site = spread();
    let arguments = format!("WithStreams.java {}", site.shell.proxy);
    assert_eq!(run(java(&site, "connectors/target/kafka"), &arguments, ""), "ok\n");
}

#[test]
#[ignore = "needs Java and RocketMQ's clients"]
fn the_official_rocketmq_clients_exchange_records_with_kafka() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    let headers = [("TAGS", "paid"), ("region", "eu")].map(|it| (it.0.into(), Some(it.1.into())));
    let of = |key: &'static [u8], value: Option<&'static str>, time_ms| {
        let (key, value) = (Some(key.into()), value.map(Bytes::from));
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
        let java = java(&site, &format!("clients/target/{libraries}/lib"));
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
