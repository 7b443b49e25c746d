//! Operations on topics and on the offsets of their groups. The clients pause between a plan and its execution.

use anyhow::{Context, Result};
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use remoting::clock;

use super::groups;
use super::plan::Plan;
use crate::kafka::readers::Protocol;
use crate::sequences::kinds::{Reader, Sending};
use crate::sequences::model::{self, Path, Topic};
use crate::sequences::world::{Clients, World};
use crate::sequences::{checks, kafka_members, setup};

pub(super) fn is_static(topic: &Topic) -> bool {
    topic.kind.is_static()
}

pub(super) fn is_ordinary(topic: &Topic) -> bool {
    !is_static(topic)
}

pub(super) fn has_batches(topic: &Topic) -> bool {
    topic.kind.is_kafka() && topic.kind.sending != Sending::Keyed
}

pub(super) fn has_group(topic: &Topic) -> bool {
    topic.paths.iter().any(Path::is_group)
}

pub(super) fn has_share_group(topic: &Topic) -> bool {
    topic.kind.member_protocol() == Some(Protocol::Share)
}

/// The index and the name of a topic.
fn choose(world: &mut World, is_eligible: fn(&Topic) -> bool) -> Result<(usize, &'static str)> {
    let topics = world.topics.iter().enumerate().filter(|(_, topic)| is_eligible(topic));
    let (index, topic) = topics.choose(&mut world.random).context("no topic is eligible")?;
    Ok((index, topic.kind.name))
}

/// Runs a command that removes or hides messages, after the standby has them.
fn remove(world: &mut World, line: &str) -> Result<Plan> {
    world.until("the mirror", checks::standby)?;
    let mut plan = Plan::of(world, line)?;
    // A delayed message can become due at any time. The command names it in its own plan, or after the change.
    let output = world.run(Clients::Stopped, &format!("{line} --yes"))?;
    plan.0.extend(output.split_inclusive('\n').filter(|it| it.starts_with("warning:")));
    world.take_deliveries()?;
    Ok(plan)
}

/// A plan that names a topic speaks for its consumers, but not for an archive that is stored in the topic.
fn covers(plan: &Plan, path: &Path) -> bool {
    path.reader != (Reader::Archive { has_pattern: false }) || plan.names(path.name)
}

pub(super) fn change_queues(world: &mut World) -> Result<()> {
    let (index, name) = choose(world, is_ordinary)?;
    let queues = [1, 1, 3, 4][world.random.random_range(0..4)];
    let plan = remove(world, &format!("topic update {name} --queues {queues}"))?;
    plan.allow_reordering(world);
    world.topics[index].allow_removal(clock::now_ms(), |path| {
        let is_archive = matches!(path.reader, Reader::Archive { .. });
        plan.says(name, "hide") && covers(&plan, path) || is_archive && plan.names(path.name)
    });
    world.produce(4);
    Ok(())
}

/// Stores some of Kafka's batches as single messages, and then leaves the topic with either form.
pub(super) fn change_storage(world: &mut World) -> Result<()> {
    let (_, name) = choose(world, has_batches)?;
    let last = if world.random.random() { "batches" } else { "messages" };
    for form in ["messages", last] {
        let line = format!("topic update {name} --attribute kafka.storage={form} --yes");
        world.run(Clients::Running, &line)?;
        world.produce(2);
    }
    Ok(())
}

pub(super) fn move_queue(world: &mut World) -> Result<()> {
    let (_, name) = choose(world, is_static)?;
    let group = groups::choose(world);
    let queue = world.random.random_range(0..2);
    world.run(
        Clients::Running,
        &format!("topic move {name} --queue {queue} --to-broker {group} --yes"),
    )?;
    world.produce(2);
    Ok(())
}

pub(super) fn purge(world: &mut World) -> Result<()> {
    let (index, name) = choose(world, is_ordinary)?;
    let plan = remove(world, &format!("topic purge {name}"))?;
    // A delayed message can become due after the plan.
    let is_delayed = world.topics[index].kind.sending == Sending::Delayed;
    world.topics[index].allow_removal(clock::now_ms(), |path| match path.reader {
        Reader::Rule => plan.0.contains(&format!("EVENTBRIDGE%{name}")),
        _ => is_delayed || plan.0.contains(path.name),
    });
    world.produce(2);
    Ok(())
}

pub(super) fn recreate(world: &mut World) -> Result<()> {
    let (index, name) = choose(world, is_ordinary)?;
    let plan = remove(world, &format!("topic delete {name}"))?;
    setup::create_topic(world, world.active, world.topics[index].kind)?;
    world.topics[index].restart();
    world.topics[index].cancel_waiting();
    let time_ms = if plan.0.contains("delayed") { i64::MAX } else { clock::now_ms() };
    world.topics[index].allow_removal(time_ms, |path| covers(&plan, path));
    world.produce(2);
    Ok(())
}

pub(super) fn reset_group(world: &mut World) -> Result<()> {
    let (index, name) = choose(world, has_group)?;
    let paths = &world.topics[index].paths;
    let group = paths.iter().find(|it| it.is_group()).context("the topic has no group")?.name;
    let is_to_start = world.random.random_ratio(2, 3);
    let to = if is_to_start { "start" } else { "end" };
    let readable = world.site().client.numbers(name)?;
    let line = format!("group reset {group} -t {name} --to {to}");
    let plan = Plan::of(world, &line)?;
    world.run(Clients::Stopped, &format!("{line} --yes"))?;
    let topic = &mut world.topics[index];
    if !is_to_start {
        topic.allow_removal(clock::now_ms(), |path| plan.says(path.name, "skips"));
        return Ok(());
    }
    expect_again(topic, group, &readable)
}

pub(super) fn rewind_share_group(world: &mut World) -> Result<()> {
    let (index, name) = choose(world, has_share_group)?;
    let group = world.topics[index].paths[0].name;
    let readable = world.site().client.numbers(name)?;
    world.until("AlterShareGroupOffsets", |world| {
        kafka_members::rewind(&mut world.site().proxies, group, name)
    })?;
    expect_again(&mut world.topics[index], group, &readable)
}

/// The group was reset to the start, and each of its readers must receive the `readable` messages.
fn expect_again(topic: &mut Topic, group: &str, readable: &[u64]) -> Result<()> {
    topic.allow_reordering();
    for path in topic.paths.iter_mut().filter(|path| path.name == group) {
        // Retries are delivered in addition, and a switch can store a delayed message twice.
        path.repeatable.extend(path.waiting.keys());
        path.repeatable.extend(readable.windows(2).filter(|it| it[0] == it[1]).map(|it| it[0]));
        for &number in readable {
            path.ledger.owe(model::stamp(&topic.stamps, number)?);
            path.rewound.insert(number);
        }
    }
    Ok(())
}
