//! Compares the sites with the model. Every check waits for its condition, because rules, flows and mirrors lag.

use std::collections::BTreeSet;
use std::thread::sleep;

use anyhow::{Context, Result, bail, ensure};
use remoting::clock;
use serde_json::{Value, json};

use crate::http;
use crate::sequences::client::{READABLE, READER_GROUP};
use crate::sequences::kinds::{Reader, Sending};
use crate::sequences::model::{self, Path, Place, Topic};
use crate::sequences::site::Site;
use crate::sequences::world::{STEP, World};
use crate::sequences::{client, deliveries, kafka, repeats};
use crate::soak::ledger::Violation;

/// Runs the consumers until everything has arrived that is due at a time, and then checks all stored data.
pub(crate) fn all(world: &mut World, time_ms: i64) -> Result<()> {
    world.resume_mirror(i64::MAX)?;
    settle(world, |world| {
        let proxies = &mut world.sites[world.active].proxies;
        world.topics.iter_mut().try_for_each(|topic| kafka::flush(proxies, topic, time_ms))
    })?;
    world.consume()?;
    settle(world, |world| world.topics.iter().try_for_each(|topic| arrivals(topic, time_ms)))?;
    for index in 0..world.topics.len() {
        settle(world, |world| contents(&mut world.sites, world.active, &world.topics[index]))?;
        settle(world, |world| {
            query(&mut world.sites[world.active], world.topics[index].kind.name)
        })?;
        settle(world, |world| records(&mut world.sites[world.active], &mut world.topics[index]))?;
        settle(world, |world| places(&mut world.sites[world.active], &mut world.topics[index]))?;
        settle(world, |world| {
            let client = &mut world.sites[world.active].client;
            repeats::send(client, &world.topics[index], usize::MAX)?;
            deliveries::check(client, &mut world.topics[index])
        })?;
    }
    settle(world, standby)?;
    settle(world, |world| super::registry::check(world))?;
    replays(world)?;
    world.topics.iter_mut().for_each(Topic::finish_check);
    Ok(())
}

/// Runs the consumers until a check succeeds. A [`Violation`] is final.
fn settle(world: &mut World, mut check: impl FnMut(&mut World) -> Result<()>) -> Result<()> {
    let started = clock::instant();
    let mut reason = String::new();
    while let Err(error) = check(world) {
        if error.is::<Violation>() {
            return Err(error);
        }
        reason = format!("{error:#}");
        ensure!(started.elapsed() < world.patience, "after {:?}: {reason}", world.patience);
        sleep(STEP + started.elapsed() / 10);
        world.consume()?;
    }
    if started.elapsed() > 10 * STEP {
        world.log(&format!("a check has waited for {:.1?}: {reason}", started.elapsed()));
    }
    Ok(())
}

fn arrivals(topic: &Topic, time_ms: i64) -> Result<()> {
    for path in topic.paths.iter().filter(|path| path.is_group() || path.reader == Reader::Rule) {
        let missing = path.overdue(time_ms);
        let instance = topic.kind.broadcasts().then(|| format!(" ({})", path.client));
        let name = format!("{}{}", path.name, instance.unwrap_or_default());
        let topic = topic.kind.name;
        ensure!(missing.is_empty(), "{name} has not received the messages {missing:?} of {topic}");
    }
    Ok(())
}

/// Checks the dead letters, the results of flows, the archives, and the topics without a group.
fn contents(sites: &mut [Site], active: usize, topic: &Topic) -> Result<()> {
    for path in &topic.paths {
        let name = path.name;
        let site = &mut sites[active];
        match path.reader {
            Reader::Pull { .. } | Reader::Pop if !path.dead.is_empty() => {
                let found = site.client.numbers(&format!("%DLQ%{name}"))?;
                let missing = difference(&Vec::from_iter(path.dead.iter().copied()), &found);
                ensure!(missing.is_empty(), "{name} lacks the dead letters {missing:?}");
            }
            Reader::Pull { .. } | Reader::Pop | Reader::Rule => {}
            Reader::Stored => compare(topic, path, &site.client.numbers(topic.kind.name)?, 0)?,
            Reader::Archive { .. } => {
                compare(topic, path, &select(site, "data", &format!("archive('{name}')"))?, 0)?;
            }
            Reader::Flow { open_max, .. } => {
                let results = site.client.read(name)?;
                // A late event of a window is a dead letter at the site that was active then.
                let mut late = 0;
                for site in sites.iter_mut().filter(|_| open_max > 0) {
                    late += site.client.read(&format!("FLOW_DLQ_{name}"))?.len();
                }
                compare(topic, path, &client::numbers(&results), open_max + late)?;
                let mut seen = BTreeSet::new();
                // After a failover, each site continues from its own state.
                let previous = results.iter().filter_map(|it| it.previous);
                let starts = previous.clone().filter(|it| *it == 0).count();
                ensure!(
                    starts <= 1 + path.lost_states,
                    "the flow {name} began without a state {starts} times"
                );
                for number in previous.filter(|it| *it > path.before_failover) {
                    ensure!(seen.insert(number), "the flow {name} had the state {number} twice");
                }
            }
        }
    }
    Ok(())
}

fn compare(topic: &Topic, path: &Path, found: &[u64], missing_max: usize) -> Result<()> {
    let mut path = path.clone();
    let now_ms = clock::now_ms();
    let subject = format!("{} of the topic {}", path.name, topic.kind.name);
    for number in found {
        let stamp = model::stamp(&topic.stamps, *number);
        stamp.and_then(|stamp| path.arrive(stamp, now_ms)).with_context(|| subject.clone())?;
    }
    let missing = path.overdue(i64::MAX);
    ensure!(missing.len() <= missing_max, "{subject} lacks the messages {missing:?}");
    Ok(())
}

/// The messages of a topic with its own retention must stay at their offsets.
fn places(site: &mut Site, topic: &mut Topic) -> Result<()> {
    if !topic.kind.has_retention() {
        return Ok(());
    }

    let name = topic.kind.name;
    for queue in site.client.queues(name, READABLE)? {
        for message in site.client.pull(READER_GROUP, name, &queue, 0)?.0 {
            let broker = queue.broker.clone();
            let place = Place { broker, queue_id: queue.id, offset: message.offset };
            topic.locate(message.body.number, place).with_context(|| format!("topic {name}"))?;
        }
    }
    Ok(())
}

/// SQL must return the messages that a consumer can read.
fn query(site: &mut Site, topic: &str) -> Result<()> {
    let read = site.client.numbers(topic)?;
    let selected = select_topic(site, topic)?;
    same(&format!("SQL on {topic}"), &selected, &read)
}

/// Both protocols must return the same messages. Only Kafka's clients also read replaced values.
fn records(site: &mut Site, topic: &mut Topic) -> Result<()> {
    if !topic.kind.is_kafka() {
        return Ok(());
    }
    let pulled = site.client.numbers(topic.kind.name)?;
    let mut fetched = kafka::numbers(&mut site.proxies, topic)?;
    fetched.retain(|it| topic.kind.sending != Sending::Keyed || pulled.contains(it));
    same(&format!("a Kafka consumer of {}", topic.kind.name), &fetched, &pulled)
}

pub(crate) fn select_topic(site: &Site, topic: &str) -> Result<Vec<u64>> {
    select(site, "body", &format!("topic('{topic}')"))
}

/// The sorted numbers of the messages in a table, whose name may be followed by a condition.
fn select(site: &Site, column: &str, table: &str) -> Result<Vec<u64>> {
    column_of(site, &format!("SELECT {column} ->> '$.number' FROM {table} ORDER BY 1"))
}

fn column_of(site: &Site, sql: &str) -> Result<Vec<u64>> {
    let lines = http::call(site.shell().proxy, "POST /v1/sql", &json!({"sql": sql}));
    let lines = lines.with_context(|| sql.to_owned())?;
    let last = lines.last().unwrap_or(&Value::Null);
    ensure!(last["done"].is_object(), "{sql}: {last}");
    let rows = lines.iter().filter_map(|line| line["rows"].as_array()).flatten();
    rows.map(|row| row[0].as_u64().with_context(|| format!("{sql}: the row {row}"))).collect()
}

/// The standby must have each message of the active site, and no message more often.
pub(crate) fn standby(world: &mut World) -> Result<()> {
    let Some(standby) = world.standby() else { return Ok(()) };
    for topic in &world.topics {
        let flows = topic.paths.iter().filter(|path| matches!(path.reader, Reader::Flow { .. }));
        for name in flows.map(|path| path.name).chain([topic.kind.name]) {
            let mut read = |site: usize| -> Result<Vec<u64>> {
                let numbers = world.sites[site].client.numbers(name)?.into_iter();
                Ok(numbers.filter(|number| *number > topic.before_mirror).collect())
            };
            let originals = read(world.active)?;
            let copies = read(standby)?;
            let missing = difference(&originals, &copies);
            ensure!(missing.is_empty(), "the standby lacks the messages {missing:?} of {name}");
            if let Some(pair) = copies.windows(2).find(|pair| pair[0] == pair[1]) {
                // After a move, a value is copied again and replaces its first copy. A read can
                // meet both, but the next read must not.
                let is_compacted = topic.kind.sending == Sending::Keyed && name == topic.kind.name;
                ensure!(!is_compacted, "the standby has the value {} of {name} twice", pair[0]);
                return Err(Violation::Duplicate(pair[0]))
                    .context(format!("{name} at the standby"));
            }
        }
    }
    Ok(())
}

/// A replay and a query of the newer half of each archive must return the events of that time.
fn replays(world: &mut World) -> Result<()> {
    let paths =
        world.topics.iter().flat_map(|topic| topic.paths.iter().map(|it| (topic.kind.name, it)));
    let archives = paths.filter(|(_, path)| matches!(path.reader, Reader::Archive { .. }));
    for (bus, archive) in Vec::from_iter(archives.map(|(bus, path)| (bus, path.name))) {
        let table = format!("archive('{archive}')");
        let mut from_ms = 0;
        let mut expected = Vec::new();
        settle(world, |world| {
            let site = world.site();
            let times = column_of(site, &format!("SELECT stored_ms FROM {table} ORDER BY 1"))?;
            from_ms = times.get(times.len() / 2).copied().unwrap_or(0);
            // The plus sign prevents the search by time.
            expected = select(site, "data", &format!("{table} WHERE +stored_ms >= {from_ms}"))?;
            let found = select(site, "data", &format!("{table} WHERE stored_ms >= {from_ms}"))?;
            same(&format!("a search by time in {archive}"), &found, &expected)
        })?;
        let until_ms = clock::now_ms();
        let name = format!("{archive}-{until_ms}");
        let route = format!("/v1/buses/{bus}/replays/{name}");
        let replay = json!({"archive": archive, "rules": ["replays"], "fromMs": from_ms, "untilMs": until_ms});
        settle(world, |world| world.site().http(&format!("PUT {route}"), &replay).map(drop))?;
        settle(world, |world| {
            let state = world.site().http(&format!("GET {route}"), &Value::Null)?["state"].take();
            ensure!(state == "finished", "the replay {name} is {state}");
            Ok(())
        })?;
        world.take_deliveries()?;
        // A replay delivers at least once.
        let delivered = BTreeSet::from_iter(world.replays.remove(&name).unwrap_or_default());
        same(&format!("the replay {name}"), &Vec::from_iter(delivered), &expected)?;
        settle(world, |world| {
            world.site().http(&format!("DELETE {route}"), &Value::Null).map(drop)
        })?;
    }
    Ok(())
}

pub(crate) fn same(subject: &str, found: &[u64], expected: &[u64]) -> Result<()> {
    if found != expected {
        let missing = difference(expected, found);
        let surplus = difference(found, expected);
        bail!(
            "{subject} has {} messages instead of {}: it lacks {missing:?}, and adds {surplus:?}",
            found.len(),
            expected.len()
        );
    }
    Ok(())
}

/// Both lists are sorted.
fn difference(numbers: &[u64], others: &[u64]) -> Vec<u64> {
    numbers.iter().copied().filter(|number| others.binary_search(number).is_err()).collect()
}
