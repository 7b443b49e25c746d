//! One fault under load, and what has to hold after it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration_tests::ask;
use integration_tests::cluster::{a_moment, ferromq, until};
use integration_tests::demo::{Sent, Way, failures, longest_pause, produce};
use integration_tests::wire::{Wire, bodies, success};
use protocol::body::EpochEntryCache;
use protocol::json;
use protocol::request::RequestCode;
use remoting::clock;

use crate::faults::group::{Group, Node};
use crate::faults::kinds::Fault;

/// Has messages at the start of the log that nobody reads.
pub(crate) const OLD_TOPIC: &str = "old";
/// How often one producer asks for the route; the other one stays with the old master.
const ROUTES_EVERY: Duration = Duration::from_millis(100);
/// How long the load runs before and after the fault.
const AROUND: Duration = Duration::from_millis(300);

/// What the producer saw that follows the route, and how long things took.
pub(crate) struct Round {
    pub(crate) failed: usize,
    pub(crate) pause: Duration,
    pub(crate) lasted: Duration,
    /// From the end of the fault until all were in sync.
    pub(crate) healing: Duration,
}

pub(crate) fn prepare(group: &Group) -> Result<()> {
    group.master()?;
    for _ in 0..30 {
        until("a success", || ask::send_one(&mut group.connect().ok()?, OLD_TOPIC, 0).ok())?;
    }
    let topics = std::env::var("FERROMQ_TOPICS").ok().and_then(|text| text.parse().ok());
    topics.map_or(Ok(()), |topics| fill(group, topics))
}

/// Gives the group so many topics, as many messages that wait for an hour, and ten offsets for each topic.
fn fill(group: &Group, topics: usize) -> Result<()> {
    const QUEUES: i32 = 10;
    let master = group.brokers[group.master()?].address;
    let load = format!(
        "tools bench send --broker {master} --topic many --topics {topics} --queues {QUEUES} --limit {topics} --size 64 \
         --warmup 0 --duration 600 --delays 3600000"
    );
    let sent = ferromq().args(load.split(' ')).output()?;
    ensure!(sent.status.success(), "{}", String::from_utf8_lossy(&sent.stderr));
    let mut wire = Wire::connect(master)?;
    ask::make_group(&mut wire, "readers")?;
    for topic in 0..topics {
        for queue_id in 0..QUEUES {
            let consumed = ("readers".to_owned(), format!("many-{topic}"), queue_id);
            wire.push(ask::request(&ask::update_offset(&consumed, 0)));
        }
        wire.flush()?;
        for _ in 0..QUEUES {
            success(RequestCode::UpdateConsumerOffset.to_wire(), wire.receive()?)?;
        }
    }
    Ok(())
}

pub(crate) fn run(group: &mut Group, fault: Fault, name: &str) -> Result<Round> {
    let routed = format!("{name}-routed");
    let stale = format!("{name}-stale");
    for topic in [&routed, &stale] {
        until("a topic", || group.connect().ok()?.ask(&ask::topic(topic, 1)).ok())?;
    }
    let master = group.master()?;
    let old = group.brokers[master].address;
    let nameserver = group.nameserver;
    let end = AtomicBool::new(false);
    let (times, sent, sent_to_old, read) = std::thread::scope(|scope| {
        let sent =
            scope.spawn(|| produce(&routed, Way::Route { nameserver, every: ROUTES_EVERY }, &end));
        let sent_to_old = scope.spawn(|| produce(&stale, Way::Proxy(old), &end));
        let read = scope.spawn(|| consume(old, &stale, &end));
        let times = happen(group, fault, master);
        end.store(true, Ordering::Relaxed);
        let [sent, sent_to_old] =
            [sent, sent_to_old].map(|it| it.join().expect("a producer panics"));
        (times, sent, sent_to_old, read.join().expect("the consumer panics"))
    });
    let (lasted, healing) = times?;
    until("the same log at every replica", || logs_are_equal(group).ok().filter(|it| *it))?;
    kept(group, &routed, &sent)?;
    ensure!(
        kept(group, &stale, &sent_to_old)?.starts_with(&read),
        "a message that was read is gone"
    );
    Ok(Round { failed: failures(&sent).0, pause: longest_pause(&sent), lasted, healing })
}

fn happen(group: &mut Group, fault: Fault, master: usize) -> Result<(Duration, Duration)> {
    std::thread::sleep(AROUND);
    let begun = clock::instant();
    fault(group, master)?;
    let lasted = begun.elapsed();
    group.master()?;
    let healing = begun.elapsed() - lasted;
    until("a success", || ask::send_one(&mut group.connect().ok()?, "probe", 0).ok())?;
    std::thread::sleep(AROUND);
    Ok((lasted, healing))
}

/// All that a broker shows of a queue, as soon as it does.
fn consume(broker: SocketAddr, topic: &str, end: &AtomicBool) -> Vec<String> {
    let consumed = ("readers".to_owned(), topic.to_owned(), 0);
    let mut read = Vec::new();
    let mut wire = None;
    while !end.load(Ordering::Relaxed) {
        wire = wire.or_else(|| Wire::connect(broker).ok());
        let pull = ask::request(&ask::pull(&consumed, read.len() as i64));
        match wire.as_mut().and_then(|wire| wire.call(pull).ok()) {
            Some(reply) => read.extend(bodies(&reply.body)),
            None => wire = None,
        }
        a_moment();
    }
    read
}

/// What the master has of a topic, if all is among it that was acknowledged.
fn kept(group: &Group, topic: &str, sent: &[Sent]) -> Result<Vec<String>> {
    until(&format!("every acknowledged message of {topic}"), || {
        let all = group.connect().ok()?.bodies(topic, 0);
        let found: BTreeSet<usize> = all.iter().filter_map(|body| body.parse().ok()).collect();
        sent.iter().all(|one| !one.acknowledged || found.contains(&one.number)).then_some(all)
    })
}

/// Whether all replicas have the same epochs and the same bytes.
fn logs_are_equal(group: &Group) -> Result<bool> {
    let log = |node: &Node| {
        let told =
            Wire::connect(node.address)?.ask_plain(RequestCode::GetBrokerEpochCache, Vec::new())?;
        let told: EpochEntryCache = json::read(&told)?;
        let files: Result<Vec<_>, _> = node.log_files()?.iter().map(std::fs::read).collect();
        let mut bytes = files.context("a log file is gone")?.concat();
        bytes.truncate(usize::try_from(told.max_offset)?);
        Ok((told.epoch_list, bytes))
    };
    let logs = group.brokers.iter().map(log).collect::<Result<Vec<_>>>()?;
    Ok(logs.iter().all(|log| *log == logs[0]))
}
