//! A busy topic with a short retention. Its log files are deleted early, so all other messages move to kept files.

use anyhow::{Result, ensure};
use integration_tests::wire::Wire;
use integration_tests::{ask, retention};
use rand::RngExt as _;
use remoting::clock;

use crate::sequences::client::READABLE;
use crate::sequences::kinds::Feature;
use crate::sequences::setup::FILLER;
use crate::sequences::site::LOG_FILE_BYTES;
use crate::sequences::world::World;

const FILLER_BYTES: usize = 100_000;
/// With each of these, at most the last message stays.
const LIMITS: [&str; 2] =
    ["+retention.ms=200,+retention.bytes=-1", "+retention.ms=3600000,+retention.bytes=1"];

/// With tiered storage, log files stay until their time is over.
pub(crate) fn can_flood(world: &World) -> bool {
    !world.has(Feature::Tiered)
}

/// Every broker group deletes all log files that it has now.
pub(crate) fn flood(world: &mut World) -> Result<()> {
    let limits = LIMITS[world.random.random_range(0..LIMITS.len())];
    let mut filled = Vec::new();
    for group in world.site().groups.clone() {
        let mut wire = world.site().connect(&group)?;
        // A retirement adds queues, and the next one is refused if they were removed again.
        let queues = world.site().client.queues(FILLER, READABLE)?;
        let count = queues.iter().filter(|queue| queue.broker == group).count().max(1);
        retention::set(&mut wire, FILLER, count.try_into()?, limits)?;
        let end = fill(&mut wire)?;
        filled.push((group, wire, end));
    }

    for (group, mut wire, end) in filled {
        world.until("the deletion of log files", |world| {
            world.end_transactions(clock::now_ms());
            let offsets = retention::offsets(&mut wire, FILLER)?;
            ensure!(offsets.end - offsets.start <= 1, "{group} has the filler's {offsets:?}");

            let start = ask::status(&mut wire, "commitLogMinOffset")?;
            ensure!(start >= end, "the log of {group} begins at {start}, before {end}");
            Ok(())
        })?;
        world.log(&format!("{group} has deleted its log before {end}, with {limits}"));
    }
    Ok(())
}

/// Writes until the filler has most of the closed log files. Returns the earlier end of the log.
fn fill(wire: &mut Wire) -> Result<u64> {
    let start = ask::status(wire, "commitLogMinOffset")?;
    let end = ask::status(wire, "commitLogMaxOffset")?;

    let body = " ".repeat(FILLER_BYTES);
    let bytes = end - start + 3 * LOG_FILE_BYTES;
    for _ in 0..bytes.div_ceil(FILLER_BYTES as u64) {
        retention::send(wire, FILLER, &body)?;
    }
    Ok(end)
}
