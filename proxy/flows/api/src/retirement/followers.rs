//! The copies on a retiring broker group that wait for flows which follow the source of a mirror.

use std::collections::BTreeSet;

use admin::Error;
use admin::scaling::group::{Group, records};
use admin::scaling::owner::Round;
use admin::stored::{Definitions, Stored};
use flow_runner::names;
use protocol::header::offset::UpdateConsumerOffset;
use protocol::mirrors::FROM;
use protocol::properties;

use crate::record::{KIND, Record};
use crate::role::Role;

/// The consumer groups that show the positions of flows.
#[derive(Debug, Default)]
pub(super) struct Groups {
    pub(super) running: BTreeSet<String>,
    pub(super) following: BTreeSet<String>,
}

impl Groups {
    pub(super) fn of(definitions: &Definitions) -> Result<Self, Error> {
        let mut groups = Self::default();
        for Stored::<Record> { name, record, .. } in definitions.of_kind(KIND)? {
            let follows = record.roles.values().any(|role| *role == Role::Follows);
            let set = if follows { &mut groups.following } else { &mut groups.running };
            set.insert(names::default_group(&name));
        }
        Ok(groups)
    }
}

/// Moves the groups of following flows past the copies, which the source must have processed. Other messages stay unread.
pub(super) async fn pass_copies(round: &Round) -> Result<(), Error> {
    let source = &round.mover.source;
    let following = Groups::of(&Definitions::read(&source.cluster, &round.info).await?)?.following;
    if following.is_empty() {
        return Ok(());
    }
    for (topic, mut groups) in source.offsets().await? {
        groups.retain(|group, _| following.contains(group));
        for (group, queues) in groups {
            for (queue_id, old) in queues {
                let commit_offset = first_own(source, (&topic, queue_id), old).await?;
                let consumer_group = group.clone();
                let topic = topic.clone();
                let request =
                    UpdateConsumerOffset { consumer_group, topic, queue_id, commit_offset };
                if commit_offset > old {
                    source.cluster.ask(&source.address, &request).await?;
                }
            }
        }
    }
    Ok(())
}

/// The first offset from `offset` on that has no copy.
async fn first_own(source: &Group, queue: (&str, i32), mut offset: i64) -> Result<i64, Error> {
    while let Some(bytes) = source.read(queue, "*", &mut offset).await? {
        let all = records(&bytes)?;
        if let Some((own, _)) = all.iter().find(|it| !properties::contains(it.0.properties, FROM)) {
            return Ok(own.queue_offset);
        }
    }
    Ok(offset)
}
