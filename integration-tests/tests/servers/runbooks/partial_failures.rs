//! Commands and the HTTP API while a process hangs, a nameserver lacks a broker, or a broker restarts.

use std::net::SocketAddr;
use std::time::Duration;

use integration_tests::cluster::{self, Process, Standalone, wait_until};
use integration_tests::image::freeze;
use integration_tests::shell::printed;
use integration_tests::wire::Wire;
use protocol::body::TopicRouteData;
use protocol::header::route::GetRouteInfo;
use remoting::clock;
use tempfile::TempDir;

use crate::runbooks::doctor::SETTINGS;
use crate::runbooks::limits::http;

type Server = (Process, SocketAddr);

/// Two nameservers.
struct Site {
    data: TempDir,
    nameservers: [Server; 2],
    both: String,
}

impl Site {
    fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let start = |name| cluster::nameserver(&data.path().join(name)).unwrap();
        let nameservers = ["one", "two"].map(start);
        let both = format!("{};{}", nameservers[0].1, nameservers[1].1);
        Self { data, nameservers, both }
    }

    fn broker(&self, name: &str, nameservers: &str) -> Server {
        let settings = [&SETTINGS[..], &[("brokerName", name)]].concat();
        cluster::broker(&self.data.path().join(name), nameservers, &settings).unwrap()
    }

    fn proxy(&self) -> Server {
        let mut command = cluster::ferromq();
        command.args(["server", "proxy", "--namesrv", &self.both, "--set=httpPort=off"]);
        command.args(["--set=grpcServerPort=0", "--set=remotingListenPort=0"]);
        let process = Process::start(command).unwrap();
        let address = process.line(|line| cluster::logged_address(line, "proxy ready")).unwrap();
        (process, address)
    }

    fn run(&self, line: &str) -> (Option<i32>, String) {
        run(&self.both, line)
    }

    #[track_caller]
    fn wait_for(&self, line: &str, text: &str) {
        wait_until(line, || matches!(self.run(line), (Some(0), said) if said.contains(text)));
    }
}

/// The exit status and the output of a command.
fn run(nameservers: &str, line: &str) -> (Option<i32>, String) {
    let mut command = cluster::ferromq();
    command.args(line.split(' ')).env("NAMESRV_ADDR", nameservers);
    let output = command.env("FERROMQ_CONTEXTS", "/nonexistent").output().unwrap();
    (output.status.code(), printed(&output))
}

#[track_caller]
fn assert_named(nameservers: &str, flags: &str, hung: &[SocketAddr]) {
    for command in ["doctor", "status"] {
        let started = clock::instant();
        let (status, said) = run(nameservers, &format!("{command}{flags}"));
        assert!(started.elapsed() < Duration::from_secs(10), "{command}: {:?}", started.elapsed());
        assert_ne!(status, Some(0), "{command}: {said}");

        // A healthy server is named too, but in a line that begins with `ok` or with its name.
        let is_failure = |line: &&str| {
            ["problem", "warning", "ferromq:"].iter().any(|start| line.starts_with(start))
        };
        for address in hung {
            let port = format!(":{}", address.port());
            assert!(said.lines().filter(is_failure).any(|it| it.contains(&port)), "{port}: {said}");
        }
    }
}

#[test]
fn doctor_and_status_name_the_processes_that_hang_within_ten_seconds() {
    let site = Site::start();
    let brokers = ["a", "b"].map(|name| site.broker(name, &site.both));
    let proxies = [site.proxy(), site.proxy()];
    site.wait_for("status", "proxies: 2");

    // The command line prefers one of the proxies.
    for (hung, other) in [(&proxies[0], &proxies[1]), (&proxies[1], &proxies[0])] {
        freeze(&[&hung.0]).unwrap();
        let started = clock::instant();
        assert_eq!(site.run("flow list").0, Some(0));
        assert!(started.elapsed() < Duration::from_secs(10));

        assert_named(&site.both, "", &[hung.1]);
        wait_until("the finding", || {
            http(other.1, "GET /v1/findings", b"").1.to_string().contains("proxyUnreachable")
        });
        hung.0.resume().unwrap();
        site.wait_for("status", "proxies: 2");
    }

    let hung = [&site.nameservers[0], &brokers[1], &proxies[0]];
    freeze(&hung.map(|server| &server.0)).unwrap();
    for flags in [String::new(), format!(" --proxy {}", proxies[0].1)] {
        assert_named(&site.both, &flags, &hung.map(|server| server.1));
    }
}

#[test]
fn doctor_and_status_name_a_standalone_server_that_hangs() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &SETTINGS).unwrap();
    freeze(&[&server.process]).unwrap();
    assert_named(&server.nameserver.to_string(), "", &[server.nameserver]);
}

#[test]
fn a_group_that_only_one_nameserver_knows_is_used() {
    let site = Site::start();
    let [first, second] = [0, 1].map(|at| site.nameservers[at].1);
    let _known = site.broker("a", &site.both);
    let _cut_off = site.broker("b", &second.to_string());
    let (_proxy, proxy) = site.proxy();
    site.wait_for("cluster broker list -o json", "\"b\"");
    site.wait_for("topic create orders", "");

    // The relay answers with the route that the proxy itself uses.
    wait_until("both groups in the route", || {
        let request = GetRouteInfo { topic: "orders".to_owned(), accept_standard_json_only: None };
        let (_, body) = Wire::connect(proxy).ok()?.ask(&request).ok()?;
        let route: TopicRouteData = protocol::json::read(&body).unwrap();
        (route.broker_datas.len() == 2).then_some(())
    });
    site.wait_for("status", "disagrees");

    let (status, said) = site.run("doctor");
    assert_eq!(status, Some(1), "{said}");
    assert!(said.contains(&format!("the nameserver {first} disagrees with {second}")), "{said}");
    assert!(!said.contains("is missing") && !said.contains("no master"), "{said}");
}

#[test]
fn the_topic_of_a_broker_that_restarts_is_not_called_missing() {
    let site = Site::start();
    let mut holder = site.broker("a", &site.both).0;
    site.wait_for("topic create orders", "");
    site.wait_for("pub orders old", "");
    let mut other = site.broker("b", &site.both).0;
    other
        .line(|line| line.contains("the list of broker groups has changed").then_some(()))
        .unwrap();
    let (_proxy, proxy) = site.proxy();

    for (stopped, reason) in [(&mut holder, "broker group a"), (&mut other, "no broker")] {
        stopped.terminate().unwrap();
        stopped.ended().unwrap();
        for line in [
            "pub orders new",
            "sub orders --no-follow",
            "topic show orders",
            "topic update orders --queues 9",
            "topic delete orders --yes",
            "message find orders --key k",
            "group show billing",
        ] {
            let (status, said) = site.run(line);
            assert!(status == Some(4) && said.contains(reason), "{line}: {status:?} {said}");
        }
        for request in ["GET /v1/topics/orders", "POST /v1/topics/orders/publish"] {
            let (status, answer) = http(proxy, request, b"{}");
            assert_eq!(status, 503, "{request}: {answer}");
        }
    }

    let mut command = cluster::ferromq();
    command.args(["sub", "orders", "-n", &site.both]);
    let reader = Process::start(command).unwrap();
    reader.line(|line| line.find("trying again")).unwrap();
    let _holder = site.broker("a", &site.both);
    site.wait_for("pub orders fresh", "");
    reader.line(|line| line.find("fresh")).unwrap();
    assert!(!reader.said().lines().any(|line| line == "old"), "{}", reader.said());

    let _other = site.broker("b", &site.both);
    wait_until("a topic that is missing", || site.run("topic show unknown").0 == Some(3));
}
