//! One power cut under load, and the checks after it.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use integration_tests::ask;
use integration_tests::cluster::{a_moment, until, until_ok};
use integration_tests::groups;
use integration_tests::image::freeze;
use integration_tests::wire::Wire;
use protocol::header::topic::CreateTopic;
use remoting::clock;

use crate::power::group::Group;
use crate::power::load::{Acknowledged, Load, number_of};
use crate::power::logs;
use crate::power::plan::{Others, Round};

/// How long the next machine waits for a returning broker to open its port.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(3);
/// One of this many rounds stores Kafka's batches as single messages.
const ROUNDS_PER_MESSAGES_FORM: usize = 5;

/// The figures of a round that passed.
#[derive(Debug)]
pub(crate) struct Figures {
    pub(crate) acknowledged: usize,
    /// Acknowledged batches and conditional groups.
    pub(crate) groups: usize,
    /// Copies of messages that the cut removed from the disks.
    pub(crate) copies_dropped: usize,
    /// Acknowledged messages that are lost because no disk had them after the cut.
    pub(crate) on_no_disk: usize,
    /// From the start of the last machine until a send succeeded.
    pub(crate) writable_after: Duration,
}

/// The state of the logs directly after the cut.
struct Cut {
    /// Later messages were sent after the cut.
    last_sent: u64,
    /// The messages that at least one machine still had.
    surviving: BTreeSet<u64>,
    copies_dropped: usize,
}

impl Cut {
    /// Whether the round may lose the acknowledged write with this number.
    fn may_lose(&self, round: &Round, number: u64) -> bool {
        !round.must_keep_all() && number <= self.last_sent && !self.surviving.contains(&number)
    }
}

pub(crate) fn run(group: &mut Group, round: &Round) -> Result<Figures> {
    let topic = format!("round-{}", round.number);
    until_ok("the creation of a topic", || {
        let mut wire = Wire::connect(group.brokers[group.master()?].address)?;
        groups::create_topics(&mut wire, &topic)?;
        if round.number.is_multiple_of(ROUNDS_PER_MESSAGES_FORM) {
            let attributes = Some("+kafka.storage=messages".to_owned());
            wire.ask(&CreateTopic { attributes, ..ask::topic(&topic, 4) })?;
        }
        Ok(())
    })?;
    settle(group)?;
    let load = Load::default();
    let nameserver = group.nameserver;
    let brokers = Vec::from_iter(group.brokers.iter().map(|broker| broker.address));
    let (outcome, acknowledged, appended) = std::thread::scope(|scope| {
        let producer = scope.spawn(|| load.run(nameserver, &topic));
        let appender = scope.spawn(|| load.run_groups(nameserver, &topic));
        let kafka = scope.spawn(|| load.run_kafka(brokers, &topic));
        let outcome = cut_and_return(group, round, &topic, &load);
        load.stop();
        let appended = appender.join().expect("the producer of groups panicked");
        let mut acknowledged = producer.join().expect("the producer panicked");
        acknowledged.extend(kafka.join().expect("the Kafka producer panicked"));
        (outcome, acknowledged, appended)
    });
    let (cut, writable_after) = outcome?;
    settle(group)?;
    let on_no_disk = check_messages(group, round, &topic, &acknowledged, &cut)?
        + check_groups(group, round, &topic, &appended, &cut)?;
    let acknowledged = acknowledged.len();
    let copies_dropped = cut.copies_dropped;
    Ok(Figures { acknowledged, groups: appended.len(), copies_dropped, on_no_disk, writable_after })
}

fn cut_and_return(
    group: &mut Group,
    round: &Round,
    topic: &str,
    load: &Load,
) -> Result<(Cut, Duration)> {
    until("the first successful send", || load.succeeded_after(0).then_some(()))?;
    until("the first successful Kafka batch", || load.kafka_succeeded_after(0).then_some(()))?;
    sleep(round.load_time);
    // The plan calls the master 0.
    let master = group.master()?;
    let machine = |role: usize| (master + role) % 3;
    let machines = |cut: bool| -> Vec<usize> {
        (0..3).filter(|role| round.loses_power[*role] == cut).map(machine).collect()
    };
    let cut = cut_power(group, round, &machines(true), topic, load)?;
    stop_others(group, round, &machines(false))?;
    let returning = round.return_order.into_iter().filter(|role| round.goes_down(*role));
    for (machine, delay) in returning.map(machine).zip(round.return_delays) {
        let last_sent = load.last_sent();
        wait_at_most(delay, || load.succeeded_after(last_sent));
        for node in group.nodes(&[machine], round.includes_controllers) {
            node.restart()?;
        }
        wait_at_most(LISTEN_TIMEOUT, || group.brokers[machine].is_listening());
    }
    let all_started = clock::instant();
    let last_sent = load.last_sent();
    until("a successful send after all machines returned", || {
        load.succeeded_after(last_sent).then_some(())
    })?;
    let writable_after = all_started.elapsed();
    until("a successful Kafka batch after all machines returned", || {
        load.kafka_succeeded_after(last_sent).then_some(())
    })?;
    group.master()?;
    Ok((cut, writable_after))
}

fn cut_power(
    group: &mut Group,
    round: &Round,
    machines: &[usize],
    topic: &str,
    load: &Load,
) -> Result<Cut> {
    let from = group.settled_log.len();
    let nodes = group.nodes(machines, round.includes_controllers);
    freeze(&nodes.iter().map(|node| &node.process).collect::<Vec<_>>())?;
    let last_sent = load.last_sent();
    // The other machines are read before they notice the cut, because a failover may truncate their logs.
    let logs = group.brokers.iter().map(|broker| logs::messages(broker, topic, from));
    let mut logs = logs.collect::<Result<Vec<_>>>()?;
    let mut nodes = group.nodes(machines, round.includes_controllers);
    nodes.iter().try_for_each(|node| node.disk.cut_power())?;
    nodes.iter_mut().for_each(|node| node.process.kill());
    if round.others == Others::Killed && round.stop_delay.is_zero() {
        group
            .nodes(&[0, 1, 2], round.includes_controllers)
            .iter_mut()
            .for_each(|it| it.process.kill());
    }
    let nodes = group.nodes(machines, round.includes_controllers);
    nodes.iter().try_for_each(|node| node.disk.remount())?;
    let mut copies_dropped = 0;
    for machine in machines {
        let on_disk = logs::messages(&group.brokers[*machine], topic, from)?;
        copies_dropped += logs[*machine].difference(&on_disk).count();
        logs[*machine] = on_disk;
    }
    Ok(Cut { last_sent, surviving: logs.into_iter().flatten().collect(), copies_dropped })
}

fn stop_others(group: &mut Group, round: &Round, machines: &[usize]) -> Result<()> {
    if round.others == Others::KeepRunning || machines.is_empty() {
        return Ok(());
    }
    sleep(round.stop_delay);
    let mut nodes = group.nodes(machines, round.includes_controllers);
    if round.others == Others::Killed {
        nodes.iter_mut().for_each(|node| node.process.kill());
        return Ok(());
    }
    nodes.iter().try_for_each(|node| node.process.terminate())?;
    nodes.iter_mut().try_for_each(|node| node.process.ended().map(drop))
}

fn wait_at_most(limit: Duration, is_done: impl Fn() -> bool) {
    let started = clock::instant();
    while started.elapsed() < limit && !is_done() {
        a_moment();
    }
}

/// Waits until all logs are equal, and checks that they still begin with the log of the earlier rounds.
fn settle(group: &mut Group) -> Result<()> {
    let log = until_ok("equal logs", || logs::common(&group.brokers))?;
    ensure!(
        log.starts_with(&group.settled_log),
        "the log has changed in a part that every disk had"
    );
    group.brokers.iter().try_for_each(logs::flush)?;
    group.settled_log = log;
    Ok(())
}

/// Checks that a consumer finds each acknowledged message at its offset, and none twice. Returns how many no disk had
/// after the cut.
fn check_messages(
    group: &Group,
    round: &Round,
    topic: &str,
    acknowledged: &Acknowledged,
    cut: &Cut,
) -> Result<usize> {
    let may_be_lost = |number: &u64| cut.may_lose(round, *number);
    let last_offset = acknowledged.last_key_value().map_or(0, |(_, offset)| *offset);
    let queue = until("a consumer to reach the last acknowledged offset", || {
        let master = group.brokers[group.master().ok()?].address;
        let bodies = Wire::connect(master).ok()?.bodies(topic, 0);
        (bodies.len() as i64 > last_offset).then_some(bodies)
    })?;
    let queue: Vec<_> = queue.iter().map(|body| number_of(body.as_bytes())).collect();
    let mut seen = BTreeSet::new();
    let repeated = queue.iter().flatten().find(|number| !seen.insert(**number));
    ensure!(repeated.is_none(), "the message {repeated:?} is stored twice");
    let missing = acknowledged.iter().filter(|(number, offset)| {
        queue.get(**offset as usize).copied().flatten() != Some(**number)
    });
    let (on_no_disk, lost): (Vec<u64>, Vec<u64>) = missing.map(|it| *it.0).partition(may_be_lost);
    ensure!(
        lost.is_empty(),
        "{} of {} acknowledged messages are lost (numbers {} to {}; the cut came after {}); {} of them were on a \
         machine after the cut",
        lost.len(),
        acknowledged.len(),
        lost[0],
        lost[lost.len() - 1],
        cut.last_sent,
        lost.iter().filter(|number| cut.surviving.contains(number)).count()
    );
    Ok(on_no_disk.len())
}

/// Checks that each batch and group is whole or absent, and that the acknowledged ones are there. Returns how many of
/// these no disk had after the cut.
fn check_groups(
    group: &Group,
    round: &Round,
    topic: &str,
    acknowledged: &BTreeSet<u64>,
    cut: &Cut,
) -> Result<usize> {
    until_ok("whole batches and groups", || {
        let mut wire = Wire::connect(group.brokers[group.master()?].address)?;
        let stored = groups::check(&mut wire, topic)?;
        let (on_no_disk, lost): (Vec<u64>, Vec<u64>) =
            acknowledged.difference(&stored).partition(|number| cut.may_lose(round, **number));
        ensure!(lost.is_empty(), "the acknowledged batches or groups {lost:?} are lost");
        Ok(on_no_disk.len())
    })
}
