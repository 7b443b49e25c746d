//! Pairs new queues as the mirror of the opposite direction has paired them.
//!
//! Offsets are translated only between the two queues of a pair. If the copies of a queue returned to
//! another one, a group would repeat the messages that it had left unfinished in the first queue.

use backend::Failed;
use backend::append::AppendError;
use mirror::map::{KEY_PREFIX, Place, QueueMap};
use mirror::names;
use serde::Deserialize;

use super::catalog::Found;
use crate::context::Context;
use crate::followers::cache::Cached;
use crate::record::{HomeCluster, Identity};
use crate::site::is_refusal;
use crate::table::Table;

/// The fields of a stored mirror that give its direction and the place of its maps.
#[derive(Deserialize)]
struct Record {
    identity: Identity,
    definition: Direction,
}

#[derive(Deserialize)]
struct Direction {
    from: Side,
    to: Side,
}

#[derive(Deserialize)]
struct Side {
    site: String,
}

/// The mirrors that the source stores.
#[derive(Debug, Default)]
pub(super) struct Opposite {
    records: Cached,
}

impl Opposite {
    /// Adds pairs for those of the `unmapped` queues that receive copies from a free queue of the `target`.
    pub(super) async fn pair(
        &self,
        context: &Context,
        name: &str,
        map: &mut QueueMap,
        unmapped: &[Place],
        target: &Found,
    ) -> worker::Result<()> {
        let writable = target.writable();
        if map.is_static || target.is_static() || map.free(&writable).is_empty() {
            return Ok(());
        }

        for opposite in self.maps(context, name).await? {
            map.invert(&opposite, unmapped, &writable);
        }
        Ok(())
    }

    /// There are no maps if the source does not show them to the mirror's user.
    async fn maps(&self, context: &Context, name: &str) -> worker::Result<Vec<QueueMap>> {
        let site = &context.source;
        let unless_refused = |failed: Failed| match is_refusal(&failed) {
            true => Ok(Vec::new()),
            false => Err(site.describe(&failed)),
        };
        let records = match self.records.read(site).await {
            Ok(records) => records.map(|records| records.under("mirror/")).unwrap_or_default(),
            Err(failed) => return unless_refused(failed),
        };

        let mut maps = Vec::new();
        for record in records.iter().filter_map(|record| record.read::<Record>().ok()) {
            let Record { identity, definition: Direction { from, to } } = record;
            let is_opposite = from.site == context.target.name() && to.site == site.name();
            if !is_opposite || identity.home_cluster != HomeCluster::Local {
                continue;
            }

            let topic = names::state_topic(&identity.id, &identity.home);
            let table = Table::new(site.clone(), &identity.home, topic).stored;
            let row = match table.read(&*site.backend()?, &format!("{KEY_PREFIX}{name}")).await {
                Ok(row) => row,
                Err(AppendError::Failed(failed)) => return unless_refused(failed),
                Err(error) => return Err(error.to_string().into()),
            };
            maps.extend(row.and_then(|row| serde_json::from_slice::<QueueMap>(&row.value).ok()));
        }
        Ok(maps)
    }
}
