//! Operations on broker groups.

use anyhow::Result;
use rand::RngExt as _;
use remoting::clock;

use super::plan::Plan;
use crate::sequences::checks;
use crate::sequences::kinds::Reader;
use crate::sequences::model::Topic;
use crate::sequences::world::{Clients, World};

/// How long a mirror stays paused during a retirement.
const LAG_MS: i64 = 5000;

pub(super) fn choose(world: &mut World) -> String {
    let groups = &world.sites[world.active].groups;
    groups[world.random.random_range(0..groups.len())].clone()
}

/// Runs a command that can move order keys.
fn reroute(world: &mut World, line: &str, flags: &str) -> Result<()> {
    Plan::of(world, line)?.allow_reordering(world);
    world.run(Clients::Running, &format!("{line} {flags}")).map(drop)
}

pub(super) fn add(world: &mut World) -> Result<()> {
    let group = world.site().add_group();
    world.site().start()?;
    reroute(world, &format!("cluster broker add {group}"), "--yes")?;
    world.produce(4);
    Ok(())
}

pub(super) fn drain(world: &mut World) -> Result<()> {
    let group = choose(world);
    reroute(world, &format!("cluster broker drain {group}"), "--yes")?;
    world.produce(3);
    reroute(world, &format!("cluster broker resume {group}"), "--yes")
}

/// A retirement may lose nothing: the command runs without `--skip-unconsumed`.
pub(super) fn retire(world: &mut World) -> Result<()> {
    let group = choose(world);
    if world.random.random() {
        world.pause_mirror(clock::now_ms() + LAG_MS)?;
    }
    let line = format!("cluster broker retire {group}");
    let flags = format!("--grace 1s --wait --timeout {}s --yes", world.patience.as_secs());
    if let Err(error) = reroute(world, &line, &flags) {
        // A retirement that has not begun cannot be cancelled.
        let _ = world.run(Clients::Stopped, &format!("{line} --cancel --yes"));
        return Err(error);
    }
    world.site().remove_group(&group);
    Ok(())
}

pub(super) fn kill_master(world: &mut World) -> Result<()> {
    world.site().kill_master()?;
    // Commits and acknowledgements are answered before the replica has them.
    world.topics.iter_mut().for_each(Topic::allow_repeats);
    world.topics.iter_mut().for_each(Topic::allow_unrecorded);
    world.produce(2);
    world.site().start()
}

/// A broker group is down while the proxy starts. A query must fail or be complete.
pub(super) fn outage(world: &mut World) -> Result<()> {
    let chosen = choose(world);
    let site = &world.sites[world.active];
    let last = &site.groups[site.groups.len() - 1];
    let group = if site.is_replicated(&chosen) { last.clone() } else { chosen };
    let mut before = Vec::new();
    for topic in &world.topics {
        before.push((topic.kind.name, world.sites[world.active].client.numbers(topic.kind.name)?));
    }
    world.site().kill(&group);
    world.topics.iter_mut().for_each(Topic::allow_unrecorded);
    world.site().kill_proxy();
    world.site().start_proxy()?;
    for (topic, expected) in before {
        if let Ok(mut found) = checks::select_topic(world.site(), topic) {
            // Delayed messages may have arrived since.
            found.retain(|number| expected.contains(number));
            found.dedup();
            let mut expected = expected;
            expected.dedup();
            checks::same(&format!("SQL on {topic} without {group}"), &found, &expected)?;
        }
    }
    // A rule repeats the events that it had not committed, even if their retries wait and move to the other site.
    for topic in &mut world.topics {
        let count = topic.count();
        let rules = topic.paths.iter_mut().filter(|path| path.reader == Reader::Rule);
        rules.for_each(|path| path.before_failover = count);
    }
    // The kill can lose the record of a pop, so that its retry comes early.
    for path in world.topics.iter_mut().flat_map(|topic| &mut topic.paths) {
        path.repeatable.extend(path.waiting.keys());
    }
    world.site().start()
}
