//! The table of operations. Each changes the sites as an operator would, and allows in the model only what its plan names.

mod groups;
mod plan;
pub(crate) mod retention;
mod storage;
mod switches;
mod topics;

use anyhow::Result;

use crate::sequences::kinds::Feature;
use crate::sequences::world::World;

#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) name: &'static str,
    pub(crate) is_possible: fn(&World) -> bool,
    /// A `Refusal` must leave the sites ready for the next operation.
    pub(crate) run: fn(&mut World) -> Result<()>,
}

const fn operation(
    name: &'static str,
    is_possible: fn(&World) -> bool,
    run: fn(&mut World) -> Result<()>,
) -> Operation {
    Operation { name, is_possible, run }
}

#[rustfmt::skip]
pub(crate) static OPERATIONS: &[Operation] = &[
    operation("add-group", |world| world.sites[world.active].can_add_group(), groups::add),
    operation("drain", has_two_groups, groups::drain),
    operation("retire", has_two_groups, groups::retire),
    operation("kill-master", |world| world.sites[world.active].has_replica, groups::kill_master),
    operation("outage", has_two_groups, groups::outage),
    operation("change-queues", |world| world.topics.iter().any(topics::is_ordinary), topics::change_queues),
    operation("change-storage", |world| world.topics.iter().any(topics::has_batches), topics::change_storage),
    operation("move-queue", |world| has_two_groups(world) && world.topics.iter().any(topics::is_static), topics::move_queue),
    operation("purge", |world| world.topics.iter().any(topics::is_ordinary), topics::purge),
    operation("recreate", |world| world.topics.iter().any(topics::is_ordinary), topics::recreate),
    operation("reset-group", |world| world.topics.iter().any(topics::has_group), topics::reset_group),
    operation("rewind-share-group", |world| world.topics.iter().any(topics::has_share_group), topics::rewind_share_group),
    operation("expire", |world| world.has(Feature::Tiered), storage::expire),
    operation("flood", retention::can_flood, retention::flood),
    operation("restore-backup", |_| true, storage::restore_backup),
    operation("restore-to-time", |_| true, storage::restore_to_time),
    operation("restore-store", storage::can_restore_store, storage::restore_store),
    operation("promote", |world| world.standby() == Some(1), switches::promote),
    operation("failover", |world| world.standby().is_some(), switches::fail_over),
    operation("go-back", |world| world.standby() == Some(0), switches::promote),
];

fn has_two_groups(world: &World) -> bool {
    world.sites[world.active].groups.len() >= 2
}
