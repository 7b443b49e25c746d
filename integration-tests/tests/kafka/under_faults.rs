//! An idempotent producer, a transactional producer and a group of librdkafka during 20 kills and pauses.

use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::thread::spawn;
use std::time::Duration;

use integration_tests::cluster::{self, PATIENCE, Process, wait_until, workspace};
use integration_tests::demo::{Demo, free_ports};
use integration_tests::image::freeze;
use integration_tests::shell::Shell;
use kafka_protocol::messages::ApiVersionsRequest;
use rustix::process::{Pid, Signal, kill_process};

use crate::client::Client;

pub(crate) const GROUPS: [&str; 2] = ["broker-a", "broker-b"];
const TOPICS: [&str; 2] = ["plain", "atomic"];

#[test]
#[ignore = "needs confluent-kafka"]
fn nothing_is_lost_repeated_or_rebalanced_behind_one_load_balancer() {
    check(|proxies| [balance(proxies); 2]);
}

#[test]
#[ignore = "needs confluent-kafka"]
fn nothing_is_lost_repeated_or_rebalanced_with_several_addresses() {
    check(|proxies| proxies);
}

fn check(advertise: fn([SocketAddr; 2]) -> [SocketAddr; 2]) {
    let demo = Demo::start(&[]).unwrap();
    let (port, _claim) = free_ports().unwrap();
    let addresses = [port, port + 1].map(|it| SocketAddr::new(demo.proxy.ip(), it));
    let advertised = advertise(addresses).map(|it| it.to_string());
    let start = |at: usize| {
        let port = addresses[at].port().to_string();
        let settings =
            [("kafka.port", port.as_str()), ("kafka.advertise", advertised[at].as_str())];
        cluster::proxy(demo.nameserver, &settings).unwrap().0
    };
    let master = |at: usize| demo.master_of(GROUPS[at], "").unwrap();
    let shell = Shell { nameserver: demo.nameserver, proxy: demo.proxy, user: None };
    let mut proxies = [0, 1].map(start);
    let _ = [0, 1].map(master);
    for topic in TOPICS {
        wait_until("a partition on each group", || {
            shell.run(&format!("topic create {topic} --queues 1"), "");
            Client::connect(addresses[0]).leaders(topic) == Ok(vec![true; 2])
        });
    }
    let folder = workspace().join("integration-tests/connectors");
    let mut command = Command::new(folder.join("target/kafka-python/bin/python"));
    command.arg(folder.join("kafka-clients/under_faults.py")).arg(advertised.join(","));
    let mut clients = Process::start(command).unwrap();
    progress(&mut clients, "the start");
    for number in 0..20 {
        let at = number / 4 % 2;
        let fault = format!("fault {number}");
        match number % 4 {
            0 => {
                proxies[at].kill();
                progress(&mut clients, &fault);
                proxies[at] = start(at);
            }
            // The clients of the killed proxy have moved to the other one.
            2 => {
                freeze(&[&proxies[1 - at]]).unwrap();
                progress(&mut clients, &fault);
                proxies[1 - at].resume().unwrap();
            }
            kind => {
                let victim = master(at);
                let pause = (kind == 3).then(|| Pause(victim.pid));
                kill_process(victim.pid, if kind == 3 { Signal::STOP } else { Signal::KILL })
                    .unwrap();
                progress(&mut clients, &fault);
                drop(pause);
            }
        }
        progress(&mut clients, &format!("the end of {fault}"));
    }
    clients.terminate().unwrap();
    let count: usize =
        clients.line(|it| it.strip_prefix("records: ")?.trim().parse().ok()).unwrap();
    // A RocketMQ consumer gets no further record, such as an aborted one.
    assert_eq!(TOPICS.map(|it| shell.read(it)).concat().len(), count);
}

/// Resumes a process also after a failure, so that its cluster can stop it.
struct Pause(Pid);

impl Drop for Pause {
    fn drop(&mut self) {
        let _ = kill_process(self.0, Signal::CONT);
    }
}

/// Waits until all clients have completed work that began after this call.
#[allow(clippy::print_stdout, reason = "a share prints what its tests have done")]
pub(crate) fn progress(clients: &mut Process, after: &str) {
    let count = |it: &Process| it.said().lines().filter(|it| *it == "progress").count();
    let goal = count(clients) + 2;
    let started = remoting::clock::instant();
    while count(clients) < goal {
        let is_alive = clients.exit_status().unwrap().is_none();
        assert!(is_alive && started.elapsed() < 2 * PATIENCE, "after {after}: {}", clients.said());
        cluster::a_moment();
    }
    println!("progress {:.1?} after {after}", started.elapsed());
}

/// Starts a load balancer, which gives connections in turn to the proxies that answer.
fn balance(mut proxies: [SocketAddr; 2]) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    spawn(move || {
        for client in listener.incoming().flatten() {
            proxies.reverse();
            let healthy = proxies.into_iter().find(|it| probe(*it).is_ok());
            let Some(Ok(proxy)) = healthy.map(TcpStream::connect) else { continue };
            let back = (proxy.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, proxy), back] {
                spawn(move || {
                    let _ = to.set_nodelay(true).and_then(|()| std::io::copy(&mut from, &mut to));
                    to.shutdown(Shutdown::Both)
                });
            }
        }
    });
    address
}

fn probe(proxy: SocketAddr) -> std::io::Result<()> {
    let mut client = Client::over(TcpStream::connect(proxy)?, Duration::from_millis(300))?;
    client.try_call(0, &ApiVersionsRequest::default()).map(drop)
}
