//! Switches between the sites. After each, a mirror runs in the other direction, as in the runbook for the way back.

use anyhow::{Result, ensure};
use rand::RngExt as _;
use remoting::clock;

use super::plan::Plan;
use crate::sequences::client::WRITABLE;
use crate::sequences::kinds::{Kind, Reader};
use crate::sequences::setup;
use crate::sequences::world::{Clients, MIRRORS, World};

/// A planned switch loses and repeats nothing, unless its report names a group.
pub(super) fn promote(world: &mut World) -> Result<()> {
    let to = 1 - world.active;
    world.end_transactions(i64::MAX);
    let line =
        format!("mirror promote {} --timeout {}s --yes", MIRRORS[to], world.patience.as_secs());
    let report = Plan(world.run_at(to, Clients::Stopped, &line)?);
    for topic in &mut world.topics {
        if let Some((name, text)) = warning(topic.kind) {
            ensure!(report.says(name, text), "the report does not say `{text}` of {name}");
        }
        // An earlier switch can leave messages at the target that a group has never passed at the source.
        if topic.before_mirror > 0 && topic.paths.iter().any(|it| report.says(it.name, "repeat")) {
            topic.allow_repeats();
        }
        for path in &mut topic.paths {
            // A rule's last position in a queue can disappear with the queue, before the mirror has read it.
            if path.reader == Reader::Rule && report.says(path.name, "repeat") {
                path.before_failover = path.before_failover.max(topic.before_removal);
            }
            if path.is_group() && report.says(topic.kind.name, "before the removal") {
                path.repeatable.extend(1..=topic.before_removal);
            }
            if ["reset", "ahead"].iter().any(|text| report.says(path.name, text)) {
                let rewound = &path.rewound;
                path.ledger.excuse(|number, _| rewound.contains(&number));
            }
        }
        // The producers find the queue of a key by the number of queues.
        let mut queues = |site: usize| world.sites[site].client.queues(topic.kind.name, WRITABLE);
        if queues(0)?.len() != queues(1)?.len() {
            topic.allow_reordering();
        }
    }
    switch(world)?;
    setup::start_mirror(world)?;
    world.produce(2);
    Ok(())
}

pub(super) fn fail_over(world: &mut World) -> Result<()> {
    let from = world.active;
    let to = 1 - world.active;
    if world.random.random() {
        world.pause_mirror(i64::MAX)?;
        world.produce(2);
        world.consume()?;
    }
    world.site().kill_all();
    world.resume_ms = None;
    let report = world.must(to, &format!("mirror failover {} --yes", MIRRORS[to]))?;
    for topic in &mut world.topics {
        topic.fail_over(&world.sites[to].client.numbers(topic.kind.name)?);
        for path in &mut topic.paths {
            let sentence = format!("The flow `{}` has no usable copy", path.name);
            path.lost_states += usize::from(report.contains(&sentence));
        }
    }
    switch(world)?;
    world.produce(2);
    world.consume()?;
    world.sites[from].start()?;
    setup::start_mirror(world)
}

/// The name and the text with which a report must name the state that a switch does not carry.
fn warning(kind: &Kind) -> Option<(&'static str, &'static str)> {
    if kind.broadcasts() {
        Some((kind.readers[0].0, "stay at the source"))
    } else if kind.has_window() {
        Some((kind.name, "begin empty"))
    } else {
        kind.records_deliveries().then_some((kind.name, "stay at the source"))
    }
}

fn switch(world: &mut World) -> Result<()> {
    world.active = 1 - world.active;
    world.topics.iter_mut().for_each(|topic| topic.switch(clock::now_ms()));
    // An instance gets only the messages that follow its connection.
    if world.topics.iter().any(|topic| topic.kind.broadcasts()) {
        world.consume()?;
    }
    Ok(())
}
