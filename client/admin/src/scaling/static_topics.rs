//! Moves the queues of static topics off a retiring group. Their stored messages stay there until they are read.

use std::collections::BTreeSet;

use super::copy::Mover;
use super::group::Group;
use super::report::{DependentKind, Handling, Rows};
use crate::error::Error;
use crate::handle::Admin;
use crate::query::message_count;
use crate::static_topics::MovePlan;

pub(super) const UNMOVABLE: &str = "these messages cannot move without their offsets; consume them in a group, give the \
                                    topic its own retention, or skip unconsumed messages";

async fn plans(admin: &Admin, mover: &Mover) -> Result<Vec<MovePlan>, Error> {
    admin.plan_move_off(&mover.source.name, std::slice::from_ref(&mover.target.name)).await
}

pub(super) async fn move_all(admin: &Admin, mover: &Mover) -> Result<(), Error> {
    for plan in plans(admin, mover).await? {
        plan.apply().await?;
    }
    Ok(())
}

pub(super) async fn add_rows(admin: &Admin, mover: &Mover, rows: &mut Rows) -> Result<(), Error> {
    for plan in plans(admin, mover).await? {
        let how = (Handling::Move, "its queues move and keep their order");
        rows.add(DependentKind::StaticTopic, &plan.topic, Some(plan.moves.len() as i64), how);
    }
    for it in admin.unread_in_moved_queues(&mover.source.name, &mover.source.address).await? {
        let name = format!("{} in {}", it.group, it.topic);
        if rows.0.iter().all(|row| row.name != name) {
            let how = (Handling::Wait, "they were stored before their queues moved");
            rows.add(DependentKind::Unread, &name, Some(it.messages), how);
        }
    }
    Ok(())
}

/// Adds the messages of static topics that have no consumer group. A copy would break their order and their offsets.
pub(super) async fn add_unconsumed(
    source: &Group,
    topics: &BTreeSet<String>,
    rows: &mut Rows,
) -> Result<(), Error> {
    for topic in topics {
        let stats = source.cluster.topic_stats_at(&source.address, topic).await?;
        let count: i64 = stats.offset_table.values().map(message_count).sum();
        if count > 0 && source.cluster.groups_of(topic).await?.is_empty() {
            rows.add(DependentKind::Unconsumed, topic, Some(count), (Handling::Manual, UNMOVABLE));
        }
    }
    Ok(())
}
