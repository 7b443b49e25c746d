//! Faults in which a machine vanishes, and its process returns under the same name at another address.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ferromq_client::{Filter, Message, Options, Producer, SimpleConsumer};
use integration_tests::ask;
use integration_tests::cluster::{ferromq, until};
use integration_tests::wire::Wire;
use remoting::clock;
use tokio::runtime::Runtime;

use crate::faults::hosts::peers_of;
use crate::faults::named::{CONTROLLERS, MASTER, NAMESERVERS, Named, PROXY, REPLICAS};

/// Chooses the processes that move, given the leading controller and the elected master.
pub(crate) type Move = fn(&'static str, &'static str) -> Vec<&'static str>;

pub(crate) const ALL: [(&str, Move); 7] = [
    ("leading-controller-moved", |leader, _| vec![leader]),
    ("controller-moved", |leader, _| vec![other_controller(&[leader])]),
    ("elected-master-moved", |_, master| vec![master]),
    ("fixed-master-moved", |_, _| vec![MASTER]),
    ("nameserver-moved", |_, _| vec![NAMESERVERS[0]]),
    ("proxy-moved", |_, _| vec![PROXY]),
    ("one-of-each-moved", |leader, _| vec![leader, MASTER, NAMESERVERS[0], PROXY]),
];

/// No connection to a vanished machine may outlive it by more than this.
const NOTICED_WITHIN: Duration = Duration::from_secs(15);
/// The topic of the group under the controllers, and that of the group with fixed roles.
const TOPICS: [&str; 2] = ["at-elected", "at-fixed"];

fn other_controller(than: &[&str]) -> &'static str {
    CONTROLLERS.into_iter().find(|name| !than.contains(name)).expect("there are three")
}

/// Runs each fault so many times, and prints a table.
pub(crate) fn run(chosen: &[(&str, Move)], rounds: usize) -> Result<()> {
    let mut cluster = Named::start()?;
    let clients = prepare(&cluster).with_context(|| cluster.condition())?;
    println!("Seconds after the machine vanished, median / maximum of {rounds} rounds.\n");
    println!("| fault | last old connection closed | messages flow | all links restored |");
    println!("| --- | --- | --- | --- |");
    for (name, choose) in chosen {
        let all: Result<Vec<_>> =
            (0..rounds).map(|_| round(&mut cluster, &clients, *choose)).collect();
        let all = all.context(name.to_string()).with_context(|| cluster.condition())?;
        let columns = [0, 1, 2].map(|column| {
            let mut times: Vec<Duration> = all.iter().map(|times| times[column]).collect();
            times.sort();
            [rounds / 2, rounds - 1].map(|at| format!("{:.1}", times[at].as_secs_f64())).join(" / ")
        });
        println!("| {name} | {} |", columns.join(" | "));
    }
    Ok(())
}

fn prepare(cluster: &Named) -> Result<Clients> {
    for (master, topic) in [cluster.complete()?, MASTER].into_iter().zip(TOPICS) {
        let create = || Wire::connect(cluster.address(master, 10911))?.ask(&ask::topic(topic, 1));
        until("a topic", || create().ok())?;
    }
    let settings = ["tools", "admin", "getNamesrvConfig", "-n", "nameservers:9876"];
    let output = ferromq()
        .args(settings)
        .env("FERROMQ_TLS", "true")
        .env("FERROMQ_INSECURE", "true")
        .output()?;
    let shown = String::from_utf8_lossy(&output.stdout).matches("listenPort").count();
    ensure!(shown == NAMESERVERS.len(), "the command line misses a nameserver: {output:?}");
    let clients = Clients::start()?;
    clients.exchange()?;
    Ok(clients)
}

/// Returns the times of the table.
fn round(cluster: &mut Named, clients: &Clients, choose: Move) -> Result<[Duration; 3]> {
    let moved = choose(cluster.leader()?, cluster.complete()?);
    let begun = clock::instant();
    let old = cluster.relocate(&moved)?;
    let pods = cluster.pods.iter().map(|(name, pod)| (*name, pod.host.process()));
    let hosts: Vec<_> = pods.chain([("the SDK", std::process::id())]).collect();
    let timed = |outcome: Result<()>| outcome.map(|()| begun.elapsed());
    let ([noticed, flowing], restored) = std::thread::scope(|scope| {
        let others = [
            scope.spawn(|| timed(forgotten(&hosts, &old, begun))),
            scope.spawn(|| timed(clients.exchange())),
        ];
        let restored = timed(linked(cluster));
        (others.map(|thread| thread.join().expect("a check panics")), restored)
    });
    let times = [noticed?, flowing?, restored?];
    if let Some(controller) = moved.iter().find(|name| CONTROLLERS.contains(name)) {
        fails_over_with(cluster, clients, controller)?;
    }
    Ok(times)
}

/// Waits until none of these hosts, each given by a name and a process, has a connection to the old addresses.
fn forgotten(hosts: &[(&str, u32)], old: &[Ipv4Addr], begun: Instant) -> Result<()> {
    const PERIOD: Duration = Duration::from_millis(100);
    loop {
        let asked = begun.elapsed();
        let mut holders = Vec::new();
        for (name, process) in hosts {
            if peers_of(*process)?.iter().any(|peer| old.contains(peer)) {
                holders.push(name);
            }
        }
        if holders.is_empty() {
            return Ok(());
        }
        ensure!(asked < NOTICED_WITHIN, "{holders:?} still have connections after {asked:?}");
        std::thread::sleep(PERIOD);
    }
}

/// Waits until the cluster is complete, and every controller hears the leader and all replicas.
fn linked(cluster: &Named) -> Result<()> {
    for controller in CONTROLLERS {
        until(&format!("the links of {controller}"), || {
            let peers = peers_of(cluster.pods[controller].host.process()).ok()?;
            let leader = Some(cluster.leader().ok()?).filter(|leader| *leader != controller);
            let mut wanted = REPLICAS.into_iter().chain(leader);
            wanted.all(|name| peers.contains(&cluster.pods[name].host.ip)).then_some(())
        })?;
    }
    cluster.complete().map(drop)
}

/// Kills the master and another controller, so that the failover needs the vote of the controller that has moved.
fn fails_over_with(cluster: &mut Named, clients: &Clients, moved: &str) -> Result<()> {
    let killed = [other_controller(&[moved]), cluster.complete()?];
    for name in killed {
        cluster.pods.get_mut(name).context("no such pod")?.process.kill();
    }
    clients.exchange().context("there is no failover")?;
    killed.into_iter().try_for_each(|name| cluster.restart(name))?;
    linked(cluster)
}

/// A producer and long-polling consumers of the SDK, which know the proxy by name.
struct Clients {
    producer: Producer,
    received: Arc<Mutex<BTreeSet<Vec<u8>>>>,
    runtime: Runtime,
}

impl Clients {
    fn start() -> Result<Self> {
        let runtime = Runtime::new()?;
        let options = Options::new(&format!("{PROXY}:8081"))?.insecure();
        let builder = || {
            TOPICS.into_iter().fold(Producer::builder(options.clone()), |it, topic| it.topic(topic))
        };
        let producer = until("a producer", || runtime.block_on(builder().start()).ok())?;
        let received = Arc::<Mutex<BTreeSet<Vec<u8>>>>::default();
        for topic in TOPICS {
            let builder = || {
                let builder =
                    SimpleConsumer::builder(options.clone(), format!("of-{topic}").as_str());
                builder.subscribe(topic, Filter::All).await_duration(Duration::from_secs(20))
            };
            let consumer = until("a consumer", || runtime.block_on(builder().start()).ok())?;
            runtime.spawn(consume(consumer, received.clone()));
        }
        Ok(Self { producer, received, runtime })
    }

    /// Sends to both broker groups until a new message of each has reached its consumer.
    fn exchange(&self) -> Result<()> {
        for topic in TOPICS {
            let body = rand::random::<u64>().to_string();
            let message = Message::builder(topic, body.clone()).build()?;
            until(&format!("a message through {topic}"), || {
                self.runtime.block_on(self.producer.send(&message)).ok()?;
                let received = self.received.lock().unwrap_or_else(PoisonError::into_inner);
                received.contains(body.as_bytes()).then_some(())
            })?;
        }
        Ok(())
    }
}

async fn consume(consumer: SimpleConsumer, received: Arc<Mutex<BTreeSet<Vec<u8>>>>) {
    loop {
        let Ok(deliveries) = consumer.receive(32, Duration::from_secs(30)).await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let bodies = deliveries.iter().map(|delivery| delivery.body.to_vec());
        received.lock().unwrap_or_else(PoisonError::into_inner).extend(bodies);
        // A message whose acknowledgement fails is delivered again.
        let _ = consumer.ack_all(&deliveries).await;
    }
}
