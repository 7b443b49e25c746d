//! A master and a replica with many topics and groups: creation, registration, metrics, commands, the console, failover and restarts.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use integration_tests::cluster::{self, Process, until_ok};
use integration_tests::demo::{GROUP, leading_controller, master_address, replicas};
use integration_tests::lists::{fill, topic_name};
use integration_tests::wire::Wire;
use integration_tests::{ask, scrape};
use protocol::header::route::GetRouteInfo;

use crate::scale::{report_idle, timed};

/// After the creation, the servers get this time for their checkpoints and first samples.
const SETTLING: Duration = Duration::from_secs(20);

/// The addresses and folders, which stay the same when processes restart.
struct Layout {
    data: PathBuf,
    nameserver: SocketAddr,
    controller: SocketAddr,
    brokers: [SocketAddr; 2],
    /// The topic that is created last.
    topic: String,
}

pub(crate) fn measure(topics: usize, groups: usize) -> Result<()> {
    println!("{topics} topics with a message each, and {groups} groups with ten offsets each");
    let data = tempfile::tempdir()?;
    let layout = Layout {
        data: data.path().to_owned(),
        nameserver: free_address()?,
        controller: free_address()?,
        brokers: [free_address()?, free_address()?],
        topic: topic_name(topics.checked_sub(1).context("TOPICS must be at least 1")?),
    };
    let _controller = layout.start_controller()?;
    let mut nameserver = layout.start_nameserver()?;
    let mut master = layout.start_broker(0)?;
    until_ok("the first master", || master_address(layout.nameserver))?;
    let replica = layout.start_broker(1)?;
    layout.wait_until_in_sync()?;

    timed("creation", || fill(&mut Wire::connect(layout.brokers[0])?, topics, groups))?;
    timed("registration of the last topic", || layout.wait_for_route())?;
    std::thread::sleep(SETTLING);
    report_idle(&[("master", &master), ("replica", &replica), ("nameserver", &nameserver)])?;
    timed("metrics", || get(scrape::port(&master)?, "/metrics"))?;
    commands(&layout, topics, groups)?;
    console(&layout, topics)?;
    nameserver.kill();
    let _nameserver = timed("restart of the nameserver, until it has the last topic", || {
        let process = layout.start_nameserver()?;
        layout.wait_for_route()?;
        until_ok("the master", || master_address(layout.nameserver)).map(|_| process)
    })?;
    ensure!(master_address(layout.nameserver)? == layout.brokers[0], "the master has changed");
    master.kill();
    timed("failover, until a send succeeds", || layout.wait_for_send(1))?;
    let restarted = timed("start of the killed broker, until it is in sync", || {
        let process = layout.start_broker(0)?;
        layout.wait_until_in_sync().map(|()| process)
    })?;
    print!("its log:\n{}", restarted.said());
    drop((replica, restarted));
    let _brokers = timed("start of both brokers after kill -9, until a send succeeds", || {
        // A broker is ready only when its group has a master, so neither start may wait for the other.
        let (first, second) = std::thread::scope(|scope| {
            let first = scope.spawn(|| layout.start_broker(0));
            let second = layout.start_broker(1);
            (first.join().map_err(|_| anyhow!("the start of a broker panicked")), second)
        });
        let brokers = (first??, second?);
        layout.wait_for_send(2).map(|()| brokers)
    })?;
    Ok(())
}

/// Runs the commands that visit every topic or group, and one for a single topic.
fn commands(layout: &Layout, topics: usize, groups: usize) -> Result<()> {
    let show = format!("topic show {}", layout.topic);
    for (line, marker, lines_min) in [
        ("topic list", "topic-", topics),
        ("group list", "group-", groups),
        (&show, GROUP, 1),
        ("export", "name: topic-", topics),
        ("tools admin topicList", "topic-", topics),
        ("status", GROUP, 1),
    ] {
        timed(&format!("ferromq {line}"), || {
            let mut command = cluster::ferromq();
            command.args(line.split(' ')).env("NAMESRV_ADDR", layout.nameserver.to_string());
            let output = command.output()?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            let found =
                String::from_utf8(output.stdout)?.lines().filter(|it| it.contains(marker)).count();
            ensure!(found >= lines_min, "only {found} of {lines_min} lines contain `{marker}`");
            Ok(())
        })?;
    }
    Ok(())
}

/// Loads the console's overview and its list of topics.
fn console(layout: &Layout, topics: usize) -> Result<()> {
    let (proxy, address) = cluster::proxy(layout.nameserver, &[("httpPort", "off")])?;
    let total = format!("\"total\":{topics}");
    timed("first list of topics in the console", || {
        let page = get(address, "/v1/topics?limit=1")?;
        ensure!(page.contains(&total), "the list lacks {total}: {page}");
        Ok(())
    })?;
    timed("search in the list", || get(address, "/v1/topics?q=77&sort=-messages"))?;
    timed("overview", || get(address, "/v1/overview"))?;
    println!("peak RSS of the proxy: {} MiB", cluster::status_bytes(proxy.id(), "VmHWM:")? >> 20);
    Ok(())
}

impl Layout {
    fn start_controller(&self) -> Result<Process> {
        let mut command = cluster::ferromq();
        command.args([
            "server",
            "controller",
            "--set=httpPort=off",
            "--set=controllerDLegerSelfId=n0",
        ]);
        command.arg(format!("--set=controllerDLegerPeers=n0-{}", self.controller));
        command.arg(format!("--set=controllerStorePath={}/controller", self.data.display()));
        Process::start(command)
    }

    fn start_nameserver(&self) -> Result<Process> {
        let port = self.nameserver.port().to_string();
        let settings = [("listenPort", port.as_str()), ("httpPort", "off")];
        Ok(cluster::nameserver_with(&self.data.join("nameserver"), &settings)?.0)
    }

    fn start_broker(&self, at: usize) -> Result<Process> {
        let port = self.brokers[at].port().to_string();
        let controller = self.controller.to_string();
        let replication_port = free_address()?.port().to_string();
        let settings = [
            ("brokerName", GROUP),
            ("listenPort", &port),
            ("haListenPort", &replication_port),
            ("httpPort", "0"),
            ("enableControllerMode", "true"),
            ("controllerAddr", &controller),
            ("flushDiskType", "ASYNC_FLUSH"),
        ];
        Ok(cluster::broker(&self.data.join(&port), &self.nameserver.to_string(), &settings)?.0)
    }

    fn wait_until_in_sync(&self) -> Result<()> {
        until_ok("both brokers to be in sync", || {
            let group = replicas(&mut leading_controller(&[self.controller])?)?;
            ensure!(group.in_sync_replicas.iter().filter(|it| it.alive).count() == 2, "{group:?}");
            Ok(())
        })
    }

    fn wait_for_route(&self) -> Result<()> {
        let request = GetRouteInfo { topic: self.topic.clone(), accept_standard_json_only: None };
        until_ok("the route", || Wire::connect(self.nameserver)?.ask(&request).map(drop))
    }

    /// Waits until the master accepts a message, and checks that the queue still has its `earlier` messages.
    fn wait_for_send(&self, earlier: i64) -> Result<()> {
        self.wait_for_route()?;
        let sent = until_ok("a send", || {
            ask::send_one(&mut Wire::connect(master_address(self.nameserver)?)?, &self.topic, 0)
        })?;
        ensure!(sent.queue_offset >= earlier, "the send got the offset {}", sent.queue_offset);
        Ok(())
    }
}

fn free_address() -> Result<SocketAddr> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?)
}

fn get(address: SocketAddr, path: &str) -> Result<String> {
    let answer = scrape::get(address, path)?;
    ensure!(answer.starts_with("HTTP/1.1 200"), "{path}: {answer}");
    Ok(answer)
}
