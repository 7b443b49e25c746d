//! The ports and host names at which a proxy serves its HTTP API.

use std::net::SocketAddr;
use std::process::Command;

use integration_tests::cluster::Standalone;
use integration_tests::scrape;
use tempfile::TempDir;

/// A server, and its port for probes and metrics.
fn start(settings: &[(&str, &str)]) -> (Standalone, SocketAddr, TempDir) {
    let data = tempfile::tempdir().unwrap();
    let usual = [("httpPort", "0"), ("mappedFileSizeCommitLog", "1048576")];
    let server = Standalone::start(data.path(), &[&usual, settings].concat()).unwrap();
    let port = scrape::port(&server.process).unwrap();
    (server, port, data)
}

/// The status and the body of an answer. While the event bridge starts, the request is repeated.
fn curl(url: &str, flags: &[&str]) -> (u16, String) {
    let mut command = Command::new("curl");
    command.args(["-sk", "--noproxy", "*", "-w", "\n%{http_code}", url]).args(flags);
    let answer = || {
        let output = String::from_utf8(command.output().unwrap().stdout).unwrap();
        let (body, status) = output.rsplit_once('\n').unwrap();
        (status != "503").then(|| (status.parse().unwrap(), body.to_owned()))
    };
    integration_tests::cluster::until("an answer", answer).unwrap()
}

fn assert_refused((status, body): (u16, String), key: &str) {
    assert!(status == 403 && body.contains(key), "{status} {body}");
}

fn assert_monitored(port: SocketAddr) {
    for path in ["livez", "startupz", "readyz", "metrics"] {
        assert_eq!(curl(&format!("http://{port}/{path}"), &["-H", "host: any.test"]).0, 200);
    }
}

#[test]
#[cfg(target_os = "linux")]
fn the_metrics_port_serves_the_api_at_another_address_only_on_request() {
    let (_server, port, _data) = start(&[("httpAddress", "127.0.0.2")]);
    assert_monitored(port);
    assert_refused(curl(&format!("http://{port}/v1/buses"), &[]), "httpServeApi=true");
    let put = ["-X", "PUT", "-H", "content-type: application/json", "-d", "{}"];
    assert_refused(curl(&format!("http://{port}/v1/buses/payroll"), &put), "httpServeApi=true");

    let (_server, port, _data) = start(&[("httpAddress", "127.0.0.2"), ("httpServeApi", "true")]);
    assert_eq!(curl(&format!("http://{port}/v1/buses"), &[]).0, 200);
}

#[test]
fn enforced_tls_keeps_the_api_off_the_metrics_port() {
    let (server, port, _data) = start(&[
        ("tls.enable", "true"),
        ("tls.server.mode", "enforcing"),
        ("httpServeApi", "true"),
    ]);
    assert_monitored(port);
    assert_refused(curl(&format!("http://{port}/v1/buses"), &[]), "tls.server.mode");
    assert_eq!(curl(&format!("https://{}/v1/buses", server.proxy), &[]).0, 200);
}

#[test]
fn a_foreign_host_name_is_refused_on_every_port_and_protocol() {
    let (server, port, _data) = start(&[("httpHosts", "mq.test")]);
    assert_monitored(port);
    let proxy = server.proxy;
    for (base, version) in [
        (format!("http://{port}"), "--http1.1"),
        (format!("http://{proxy}"), "--http1.1"),
        (format!("https://{proxy}"), "--http1.1"),
        // curl sends the host as `:authority`.
        (format!("http://{proxy}"), "--http2-prior-knowledge"),
        (format!("https://{proxy}"), "--http2"),
    ] {
        let get = |path: &str, host: &str| {
            curl(&format!("{base}{path}"), &[version, "-H", &format!("host: {host}")])
        };
        assert_refused(get("/v1/buses", "other.test:8081"), "httpHosts");
        for host in ["localhost:8081", "127.0.0.1", "mq.test"] {
            assert_eq!(get("/v1/buses", host).0, 200, "{base} {version} {host}");
        }
        assert_eq!(get("/readyz", "other.test").0, 200, "{base} {version}");
    }
    let url = format!("http://{proxy}/apache.rocketmq.v2.MessagingService/QueryRoute");
    let grpc = ["--http2-prior-knowledge", "-d", "", "-H", "content-type: application/grpc"];
    let grpc = [&grpc[..], &["-H", "host: other.test"]].concat();
    assert_eq!(curl(&url, &grpc).0, 200);
    let from_page = [&grpc[..], &["-H", "origin: http://other.test"]].concat();
    assert_refused(curl(&url, &from_page), "httpHosts");
}

#[test]
fn a_signed_request_may_use_any_host_name() {
    let first = ("initAuthenticationUser", r#"{"username":"ann","password":"sesame"}"#);
    for (mode, unsigned) in [("enforcing", 401), ("permissive", 403)] {
        let (server, _, _data) = start(&[("auth.enabled", "true"), ("auth.mode", mode), first]);
        let url = format!("http://{}/v1/buses", server.proxy);
        assert_eq!(curl(&url, &["-H", "host: other.test", "-u", "ann:sesame"]).0, 200, "{mode}");
        assert_eq!(curl(&url, &["-H", "host: other.test"]).0, unsigned, "{mode}");
    }
}

#[test]
fn the_topic_list_matches_the_command_line_and_needs_its_permission() {
    let first = ("initAuthenticationUser", r#"{"username":"ann","password":"sesame"}"#);
    let (server, _, _data) = start(&[("auth.enabled", "true"), first]);
    let run = |args: &str, input: &str| {
        let mut command = integration_tests::cluster::ferromq();
        command.args(args.split(' ')).env("NAMESRV_ADDR", server.nameserver.to_string());
        command.envs([("FERROMQ_ACCESS_KEY", "ann"), ("FERROMQ_SECRET_KEY", "sesame")]);
        let (succeeded, output) = crate::access::roles::outcome(&mut command, input);
        assert!(succeeded, "{args}: {output}");
        output
    };
    run("topic create orders --queues 3", "");
    run("user create bob", "open-up");
    let url = format!("http://{}/v1/topics", server.proxy);
    assert_eq!(curl(&url, &[]).0, 401);
    let (status, body) = curl(&url, &["-u", "bob:open-up"]);
    assert!(status == 200 && !body.contains("orders"), "{status} {body}");
    run("user allow bob Topic:* --actions List", "");

    for (query, command) in
        [("", "topic list -o json"), ("?system=true", "topic list --all -o json")]
    {
        let (status, body) = curl(&format!("{url}{query}"), &["-u", "bob:open-up"]);
        assert_eq!(status, 200, "{body}");
        let served: serde_json::Value = serde_json::from_str(&body).unwrap();
        let listed: serde_json::Value = serde_json::from_str(&run(command, "")).unwrap();
        let orders = |topics: &serde_json::Value| {
            topics.as_array().unwrap().iter().find(|topic| topic["name"] == "orders").cloned()
        };
        let served = orders(&served["items"]).unwrap();
        let listed = orders(&listed).unwrap();
        assert_eq!(served["queues"], 3);
        for field in ["queues", "kind", "access"] {
            assert_eq!(served[field], listed[field], "{field}");
        }
        assert_eq!(body.contains("TBW102"), !query.is_empty(), "{body}");
    }
    assert_eq!(curl(&format!("{url}?system=yes"), &["-u", "bob:open-up"]).0, 400);
}
