//! `ferromq doctor` reports the faults that stop a cluster, and nothing about the groups of rules and flows.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use integration_tests::cluster::{self, Standalone, wait_until};
use integration_tests::wire::Wire;
use integration_tests::{ask, stock};
use protocol::request::RequestCode;
use remoting::clock;
use serde_json::{Value, json};

use crate::runbooks::limits::http;

/// The state of the test machine's disk must not cause findings.
pub(crate) const SETTINGS: [(&str, &str); 4] = [
    ("httpPort", "0"),
    ("mappedFileSizeCommitLog", "8388608"),
    ("diskSpaceCleanForciblyRatio", "100"),
    ("diskSpaceWarningLevelRatio", "100"),
];

/// The exit status and the findings.
fn doctor(nameserver: SocketAddr) -> (Option<i32>, Vec<Value>) {
    let mut command = cluster::ferromq();
    let output = command.args(["doctor", "-o", "json", "-n", &nameserver.to_string()]).output();
    let output = output.unwrap();
    let findings = serde_json::from_slice(&output.stdout);
    (output.status.code(), findings.unwrap_or_else(|_| panic!("{output:?}")))
}

/// Waits for a finding whose message contains `said`, and that has `text` in any field. Returns the exit status and the finding.
#[track_caller]
fn finding(nameserver: SocketAddr, said: &str, text: &str) -> (Option<i32>, Value) {
    wait_until(&format!("the finding `{said}` with `{text}`"), || {
        let (status, findings) = doctor(nameserver);
        let is_wanted =
            |it: &Value| it["said"].to_string().contains(said) && it.to_string().contains(text);
        Some((status, findings.into_iter().find(is_wanted)?))
    })
}

#[track_caller]
fn healthy(nameserver: SocketAddr) {
    wait_until("a cluster without problems", || doctor(nameserver).0 == Some(0));
}

fn set(broker: SocketAddr, settings: &str) {
    let mut wire = Wire::connect(broker).unwrap();
    wire.ask_plain(RequestCode::UpdateBrokerConfig, settings.into()).unwrap();
}

/// Writes `NAME.pem` and `NAME.key` with a certificate that is valid for so many more days. Returns both paths.
pub(crate) fn certificate(folder: &Path, name: &str, days: i64) -> [String; 2] {
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    let end_ms = clock::now_ms() + days * 86_400_000 + 3_600_000;
    params.not_after =
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(end_ms.cast_unsigned());
    let key = rcgen::KeyPair::generate().unwrap();
    let texts = [("pem", params.self_signed(&key).unwrap().pem()), ("key", key.serialize_pem())];
    texts.map(|(ending, text)| {
        let path = folder.join(format!("{name}.{ending}"));
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    })
}

fn tls([certificate, key]: &[String; 2]) -> [(&str, &str); 2] {
    [("tls.server.certPath", certificate), ("tls.server.keyPath", key)]
}

#[test]
fn a_cluster_that_refuses_every_send_is_a_problem() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &SETTINGS).unwrap();
    healthy(server.nameserver);
    let tomorrow = format!("startAcceptSendRequestTimeStamp={}", clock::now_ms() + 86_400_000);
    for (fault, said, text, repair) in [
        ("brokerPermission=4", "no broker group accepts", "resume broker-a", "brokerPermission=6"),
        (&tomorrow, "refuses all messages", "startAccept", "startAcceptSendRequestTimeStamp=0"),
    ] {
        set(server.broker, fault);
        assert_eq!(finding(server.nameserver, said, text).0, Some(1), "{fault}");
        set(server.broker, repair);
        healthy(server.nameserver);
    }
    let nameserver = server.nameserver.to_string();
    let mut wipe = cluster::ferromq();
    wipe.args(["tools", "admin", "wipeWritePerm", "-b", "broker-a", "-n", &nameserver]);
    assert!(wipe.output().unwrap().status.success());
    assert_eq!(finding(server.nameserver, "no broker group accepts", "").0, Some(1));
}

#[test]
fn the_certificate_of_each_kind_of_server_is_checked() {
    let data = tempfile::tempdir().unwrap();
    let [of_names, of_controller, of_broker, of_proxy] =
        [("names", 10), ("controller", 11), ("broker", 12), ("proxy", -3)]
            .map(|(name, days)| certificate(data.path(), name, days));
    let controller = format!("127.0.0.1:{}", stock::free_port().unwrap());
    let peers = format!("n0-{controller}");
    let own = [("enableControllerInNamesrv", "true"), ("controllerDLegerPeers", &peers)];
    let settings = [&own[..], &SETTINGS[..1], &tls(&of_controller)].concat();
    let _host = cluster::nameserver_with(&data.path().join("host"), &settings).unwrap();
    let settings = [&SETTINGS[..1], &tls(&of_names)].concat();
    let (_names, nameserver) = cluster::nameserver_with(&data.path().join("n"), &settings).unwrap();
    let own = [("enableControllerMode", "true"), ("controllerAddr", &controller)];
    let settings = [&own[..], &SETTINGS, &tls(&of_broker)].concat();
    let _broker = cluster::broker(&data.path().join("b"), &nameserver.to_string(), &settings);
    let (proxy, _) =
        cluster::proxy(nameserver, &[&SETTINGS[..1], &tls(&of_proxy)].concat()).unwrap();

    let (status, expired) = finding(nameserver, "expired at", "proxy http://");
    assert_eq!(
        (status, &expired["about"]),
        (Some(1), &json!(format!("certificate {}", of_proxy[0])))
    );
    assert!(proxy.said().contains("a certificate has expired"), "{}", proxy.said());
    for (kind, days) in [("nameserver", 10), ("controller", 11), ("broker", 12)] {
        let (_, found) =
            finding(nameserver, &format!("expires in {days} days"), &format!("of {kind} "));
        assert_eq!(found["result"], "warning");
    }
    // RocketMQ does not report its certificate, so it is read in a handshake.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let presented = remoting::tls::presented_certificate(&controller, "127.0.0.1");
    assert_eq!(runtime.block_on(presented).unwrap().subject, "CN=controller");

    certificate(data.path(), "proxy", 365);
    healthy(nameserver);
}

#[test]
fn rules_that_left_with_their_broker_group_are_a_problem() {
    let data = tempfile::tempdir().unwrap();
    let (_names, nameserver) = cluster::nameserver(&data.path().join("names")).unwrap();
    let start = |name: &str| {
        let settings = [&SETTINGS[..], &[("brokerName", name)]].concat();
        cluster::broker(&data.path().join(name), &nameserver.to_string(), &settings).unwrap().0
    };
    let mut first = start("a");
    let _second = start("b");
    finding(nameserver, "no setting differs", "2 brokers");
    let (_proxy, proxy) = cluster::proxy(nameserver, &SETTINGS[..1]).unwrap();
    let rule = json!({"targets": [{"name": "t", "type": "stdout"}]}).to_string();
    assert_eq!(http(proxy, "PUT /v1/buses/default/rules/r", rule.as_bytes()).0, 200);
    healthy(nameserver);
    first.terminate().unwrap();
    first.ended().unwrap();
    assert_eq!(finding(nameserver, "are missing", "EVENTBRIDGE_RULES").0, Some(1));
    let _first = start("a");
    healthy(nameserver);
}

#[test]
fn rules_and_flows_are_checked_without_naming_a_proxy_and_their_groups_are_left_alone() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &SETTINGS).unwrap();
    let send = |request: &str, body: Value| {
        let (status, answer) = http(server.proxy, request, body.to_string().as_bytes());
        assert!(status < 300, "{request}: {answer}");
    };
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic("clicks", 1)).unwrap();
    let source = json!({"type": "rocketmq", "config": {"topic": "clicks", "start": "earliest"}});
    let targets = json!([{"name": "t", "type": "stdout"}]);
    send("PUT /v1/flows/f", json!({"name": "f", "source": source, "targets": targets}));
    send("POST /v1/flows/f/pause", json!({}));
    send("PUT /v1/buses/default/rules/paused", json!({"state": "paused", "targets": targets}));
    let target = json!({"name": "t", "type": "rocketmq", "config": {"topic": "absent"}});
    send("PUT /v1/buses/default/rules/failing", json!({"targets": [target]}));
    ask::send_one(&mut wire, "clicks", 0).unwrap();
    for _ in 0..4 {
        let mut put = cluster::ferromq();
        put.args(["event", "put", "--type", "t", "1", "--proxy", &server.proxy.to_string()]);
        assert!(put.output().unwrap().status.success());
    }
    assert_eq!(finding(server.nameserver, "have all failed", "default/failing/t").0, Some(1));
    finding(server.nameserver, "is paused", "flow f");
    let (_, findings) = doctor(server.nameserver);
    assert!(findings.iter().all(|it| !it.to_string().contains("group delete")), "{findings:?}");
    let log = server.process.said();
    let lines: Vec<_> = log.lines().filter(|it| it.contains("cannot deliver events")).collect();
    assert!(matches!(lines[..], [line] if line.contains("default/failing/t")), "{log}");
}
