//! What operators see: probes, metrics that are true, boards and alerts that find them, and traces.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ferromq_client::{Filter, Message, Options, Producer, SimpleConsumer};
use integration_tests::ask;
use integration_tests::cluster::{
    Process, Standalone, a_moment, ferromq, until, wait_until, workspace,
};
use integration_tests::scrape::{self, value};
use integration_tests::wire::Wire;
use protocol::frame::Command;
use protocol::header::Empty;
use remoting::clock;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const PATIENCE: Duration = Duration::from_secs(30);
const TRACE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/// A process with its HTTP port.
struct Watched {
    server: Standalone,
    http: SocketAddr,
    proxy: SocketAddr,
}

fn start(command: impl FnOnce(&mut std::process::Command)) -> (tempfile::TempDir, Watched) {
    let data = tempfile::tempdir().unwrap();
    let mut line = Standalone::command(data.path(), &[("httpPort", "0")]);
    command(&mut line);
    let server = Standalone::ready(Process::start(line).unwrap()).unwrap();
    let http = scrape::port(&server.process).unwrap();
    let proxy =
        |line: &str| line.trim().strip_prefix("proxy ")?.split_whitespace().next()?.parse().ok();
    let proxy = server.process.line(proxy).unwrap();
    (data, Watched { server, http, proxy })
}

fn get(address: SocketAddr, path: &str) -> String {
    scrape::get(address, path).unwrap()
}

/// Sends three messages to `orders`, which `billing` receives; it acknowledges one.
async fn work(Watched { server, proxy, .. }: &Watched) {
    Wire::connect(server.broker).unwrap().ask(&ask::topic("orders", 4)).unwrap();
    let options = Options::new(&proxy.to_string()).unwrap().plaintext();
    let producer = Producer::builder(options.clone()).topic("orders").start().await.unwrap();
    for number in 0..3 {
        let message = Message::builder("orders", format!("order {number}"));
        let message = message.trace_context(TRACE).build().unwrap();
        producer.send(&message).await.unwrap();
    }
    let consumer =
        SimpleConsumer::builder(options, "billing").subscribe("orders", Filter::All).start().await;
    let consumer = consumer.unwrap();
    let mut received = Vec::new();
    while received.len() < 3 {
        received.extend(consumer.receive(3, Duration::from_secs(60)).await.unwrap());
    }
    consumer.ack(&received[0]).await.unwrap();
}

/// It is registered a moment after it serves.
fn until_ready(watched: &Watched) {
    let started = clock::instant();
    while !get(watched.http, "/readyz").starts_with("HTTP/1.1 200 OK") {
        assert!(started.elapsed() < PATIENCE, "{}", get(watched.http, "/readyz"));
        a_moment();
    }
    assert!(get(watched.proxy, "/readyz").starts_with("HTTP/1.1 200 OK"));
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_say_what_happened() {
    let (_data, watched) = start(|_| {});
    until_ready(&watched);
    work(&watched).await;
    let group = [r#"topic="orders""#, r#"consumer_group="billing""#, r#"is_retry="false""#];
    // A scrape omits an age that it cannot read at once.
    let metrics = wait_until("the age of the lag", || {
        let metrics = get(watched.http, "/metrics");
        let age = [&["rocketmq_consumer_lag_latency_milliseconds{"], &group[..]].concat();
        value(&metrics, &age).is_some().then_some(metrics)
    });
    let of_group = |name: &str| value(&metrics, &[&[name], &group[..]].concat());
    for (name, expected) in [
        ("rocketmq_messages_out_total{", 3.0),
        ("rocketmq_consumer_lag_messages{", 2.0),
        ("rocketmq_consumer_inflight_messages{", 2.0),
        ("rocketmq_consumer_ready_messages{", 0.0),
        ("rocketmq_consumer_queueing_latency_milliseconds{", 0.0),
    ] {
        assert_eq!(of_group(name), Some(expected), "{name}\n{metrics}");
    }
    let age = of_group("rocketmq_consumer_lag_latency_milliseconds{").unwrap();
    assert!((0.0..60_000.0).contains(&age), "{age}");
    let sent = ["rocketmq_messages_in_total{", r#"topic="orders",message_type="normal""#];
    assert_eq!(value(&metrics, &sent), Some(3.0), "{metrics}");
    let made = [
        "rocketmq_rpc_latency_milliseconds_count{",
        r#"request_code="update_and_create_topic",response_code="success""#,
    ];
    assert_eq!(value(&metrics, &made), Some(1.0), "{metrics}");
    assert_eq!(value(&metrics, &["ferromq_replica_role{"]), Some(2.0));
    let dead_letters = ["rocketmq_send_to_dlq_messages_total{", r#"consumer_group="billing""#];
    assert_eq!(value(&metrics, &dead_letters), Some(0.0), "{metrics}");
    let proxy_id = format!("node_id=\"ferromq-proxy@{}@", remoting::process::host_name());
    assert_eq!(value(&metrics, &["rocketmq_proxy_up{", &proxy_id]), Some(1.0), "{metrics}");
    let negative: Vec<&str> = metrics.lines().filter(|line| line.contains("} -")).collect();
    assert!(negative.is_empty(), "{negative:?}");
}

#[test]
fn a_refused_request_is_counted_with_its_reason() {
    let (_data, watched) = start(|_| {});
    let unknown = Command::request(99_999, &Empty {});
    Wire::connect(watched.server.broker).unwrap().call(unknown).unwrap();
    let refused = [
        "ferromq_refused_requests_total{",
        r#"request_code="unknown",response_code="request_code_not_supported""#,
        r#"node_type="broker""#,
    ];
    // It is counted when the answer is written, which its reader may notice first.
    let started = clock::instant();
    while value(&get(watched.http, "/metrics"), &refused) != Some(1.0) {
        assert!(started.elapsed() < PATIENCE, "{}", get(watched.http, "/metrics"));
        a_moment();
    }
}

#[test]
fn a_target_reports_zero_dead_letters_before_its_first_event() {
    let (_data, watched) = start(|_| {});
    until_ready(&watched);
    let proxy = watched.proxy.to_string();
    let create = ["rule", "create", "idle", "--stdout", "--proxy", &proxy];
    let created = ferromq().args(create).output().unwrap();
    assert!(created.status.success(), "{created:?}");
    let series = ["ferromq_events_dead_total{", r#"bus="default",rule="idle""#];
    let dead = until("the series", || value(&get(watched.http, "/metrics"), &series));
    assert_eq!(dead.unwrap(), 0.0);
}

/// The words of a text that may be names of metrics.
fn names(text: &str) -> BTreeSet<&str> {
    let words =
        text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    words
        .filter(|word| {
            ["rocketmq_", "ferromq_", "process_"].iter().any(|prefix| word.starts_with(prefix))
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn boards_and_alerts_name_metrics_that_exist() {
    let (_data, watched) = start(|_| {});
    // The metrics of groups and topics appear with the first of them.
    until_ready(&watched);
    work(&watched).await;
    let metrics = get(watched.http, "/metrics");
    // A controller runs in another process.
    let of_controllers: Vec<String> =
        controller::metrics::METRICS.iter().map(telemetry::Metric::shown).collect();
    let known: BTreeSet<&str> = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next())
        .chain(of_controllers.iter().map(String::as_str))
        .collect();
    let folder = workspace().join("deploy/monitoring");
    let mut seen = 0;
    for file in std::fs::read_dir(folder).unwrap() {
        let path = file.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        for name in names(&text) {
            let plain = ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end));
            let exists = known.contains(name) || plain.is_some_and(|plain| known.contains(plain));
            assert!(exists, "{}: there is no metric {name}", path.display());
            seen += 1;
        }
    }
    assert!(seen > 30, "only {seen} names were found");
}

/// Runs the workload with `NAME=value` words in the server's environment, and stops the server with SIGTERM.
/// The export intervals are so long that only the final flush can deliver the spans. Returns the server's log.
async fn work_and_stop(variables: &str) -> String {
    let variables = variables.replace('~', "OTEL_EXPORTER_OTLP_")
        + " OTEL_BSP_SCHEDULE_DELAY=3600000 OTEL_METRIC_EXPORT_INTERVAL=3600000";
    let (_data, mut watched) = start(|line| {
        line.env_remove("NO_PROXY").env_remove("no_proxy");
        line.envs(variables.split_whitespace().filter_map(|word| word.split_once('=')));
    });
    work(&watched).await;
    watched.server.process.terminate().unwrap();
    assert!(watched.server.process.ended().unwrap().success());
    watched.server.process.said()
}

/// An HTTP proxy that records the bytes it receives. It tunnels CONNECT requests to `target`, and answers
/// all other requests itself.
async fn recording_proxy(target: Option<SocketAddr>) -> (SocketAddr, Arc<Mutex<String>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let record = Arc::<Mutex<String>>::default();
    let shared = record.clone();
    let serve = move |mut stream: tokio::io::BufReader<TcpStream>, record: Arc<Mutex<String>>| async move {
        let mut head = String::new();
        while stream.read_line(&mut head).await? > 2 {}
        let length =
            head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        stream.read_exact(&mut body).await?;
        record.lock().unwrap().extend([head.as_str(), &String::from_utf8_lossy(&body)]);
        if let Some(target) = target.filter(|_| head.starts_with("CONNECT ")) {
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
            let mut upstream = TcpStream::connect(target).await?;
            return tokio::io::copy_bidirectional(&mut stream, &mut upstream).await.map(drop);
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(tokio::io::BufReader::new(stream), shared.clone()));
        }
    });
    (address, record)
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_and_metrics_are_flushed_on_sigterm_despite_invalid_variables() {
    let (collector, record) = recording_proxy(None).await;
    let log = work_and_stop(&format!(
        "~ENDPOINT=http://{collector} HTTP_PROXY=http://{collector} ~PROTOCOL=thrift ~TIMEOUT=soon"
    ))
    .await;
    let record = record.lock().unwrap();
    // A request through a proxy has the full URL in its first line.
    let post = format!("POST http://{collector}/v1/traces");
    for text in [&post, "send orders", "receive orders", "ack orders", "rocketmq_messages_in_total"]
    {
        assert!(record.contains(text), "{text} is missing\n{log}");
    }
    assert!(log.contains("ignoring OTEL_EXPORTER_OTLP_PROTOCOL=thrift"), "{log}");
}

/// Starts a Collector that requires client certificates on its `tls` receivers, and writes all it receives
/// to `received.json`. Returns the addresses of gRPC and HTTP, without and with TLS.
fn real_collector(folder: &Path) -> (Process, [SocketAddr; 4]) {
    // One self-signed certificate serves as authority, server certificate and client certificate.
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(folder.join("cert.pem"), made.cert.pem()).unwrap();
    std::fs::write(folder.join("key.pem"), made.signing_key.serialize_pem()).unwrap();
    let listeners = [(); 4].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = listeners.map(|listener| listener.local_addr().unwrap());
    let tls = json!({"cert_file": "cert.pem", "key_file": "key.pem", "client_ca_file": "cert.pem"});
    let pipeline = json!({"receivers": ["otlp", "otlp/tls"], "exporters": ["file"]});
    let config = json!({
        "receivers": {
            "otlp": {"protocols": {"grpc": {"endpoint": addresses[0]}, "http": {"endpoint": addresses[1]}}},
            "otlp/tls": {"protocols": {
                "grpc": {"endpoint": addresses[2], "tls": tls},
                "http": {"endpoint": addresses[3], "tls": tls},
            }},
        },
        "exporters": {"file": {"path": "received.json", "flush_interval": "50ms"}},
        "service": {
            "telemetry": {"metrics": {"level": "none"}},
            "pipelines": {"metrics": pipeline, "traces": pipeline},
        },
    });
    std::fs::write(folder.join("config.yaml"), config.to_string()).unwrap();
    let program = std::env::var_os("OTELCOL").expect("OTELCOL is the absolute path of a Collector");
    let mut command = std::process::Command::new(program);
    command.current_dir(folder).args(["--config", "file:config.yaml"]);
    let collector = Process::start(command).unwrap();
    collector.line(|line| line.contains("Everything is ready").then_some(())).unwrap();
    (collector, addresses)
}

/// The metrics and spans that the Collector has written for one service.
fn received(folder: &Path, service: &str) -> Vec<Value> {
    let text = std::fs::read_to_string(folder.join("received.json")).unwrap_or_default();
    let requests = text.lines().filter(|line| line.contains(&format!("\"{service}\"")));
    let items = |request: Value| {
        assert!(request.to_string().contains("\"service.instance.id\""));
        let lists =
            ["/resourceMetrics/0/scopeMetrics/0/metrics", "/resourceSpans/0/scopeSpans/0/spans"];
        lists.iter().find_map(|list| request.pointer(list)?.as_array().cloned()).unwrap()
    };
    requests.filter_map(|line| serde_json::from_str(line).ok()).flat_map(items).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an OpenTelemetry Collector in $OTELCOL; see integration-tests/collector"]
async fn a_real_collector_receives_metrics_and_spans() {
    let folder = tempfile::tempdir().unwrap();
    let (_collector, [grpc, http, grpc_tls, http_tls]) = real_collector(folder.path());
    let (proxy, tunnelled) = recording_proxy(Some(grpc_tls)).await;
    let tls = "~CERTIFICATE=DIR/cert.pem ~CLIENT_CERTIFICATE=DIR/cert.pem ~CLIENT_KEY=DIR/key.pem"
        .replace("DIR", folder.path().to_str().unwrap());
    let cases = [
        format!("~ENDPOINT=http://{http}"),
        format!(
            "~ENDPOINT={grpc} ~PROTOCOL=GRPC ~INSECURE=true ~METRICS_TEMPORALITY_PREFERENCE=delta"
        ),
        format!("~ENDPOINT=https://{http_tls} ~PROTOCOL=http/json ~COMPRESSION=gzip {tls}"),
        format!(
            "~ENDPOINT={grpc_tls} ~PROTOCOL=grpc ~COMPRESSION=gzip {tls} HTTPS_PROXY=http://{proxy}"
        ),
    ];
    for (number, variables) in cases.iter().enumerate() {
        let service = format!("case-{number}");
        let log = work_and_stop(&format!("{variables} OTEL_SERVICE_NAME={service}")).await;
        let find = |name: &str| {
            let has_orders =
                |item: &Value| item["name"] == name && item.to_string().contains("orders");
            until(name, || received(folder.path(), &service).into_iter().find(has_orders))
                .unwrap_or_else(|error| panic!("{variables}: {error}\n{log}"))
        };
        for name in ["send orders", "receive orders", "ack orders"] {
            let span = find(name);
            assert_eq!(
                (&span["traceId"], &span["parentSpanId"]),
                (&json!(TRACE[3..35]), &json!(TRACE[36..52]))
            );
        }
        let of_orders = |data: &Value| {
            let mut points = data["dataPoints"].as_array().unwrap().iter();
            points.find(|point| point.to_string().contains("\"orders\"")).unwrap().clone()
        };
        let sent = &find("rocketmq_messages_in_total")["sum"];
        assert_eq!(sent["aggregationTemporality"], if variables.contains("delta") { 1 } else { 2 });
        assert_eq!(of_orders(sent)["asInt"], "3");
        assert_eq!(of_orders(&find("rocketmq_message_size")["histogram"])["count"], "3");
    }
    assert!(tunnelled.lock().unwrap().contains(&format!("CONNECT {grpc_tls}")));
}
