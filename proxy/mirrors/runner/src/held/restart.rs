//! Continues holding after a switched mirror was restarted.

use mirror::held::{Entry, Phase};
use remoting::clock;

use super::holder::{Holder, Interruption, source_queue};
use super::log::Log;
use super::{feeds, plan, selection};

/// Releases the messages that the last switch has scheduled, so that the next one does not schedule them again. The phase
/// changes last, so another proxy can repeat this after a kill. It does nothing unless the mirror has a new restart.
pub(super) async fn reopen(holder: &mut Holder) -> Result<(), Interruption> {
    let restarts = holder.context.mirror.restarts;
    if holder.state.restarts >= restarts {
        return Ok(());
    }
    // The switch has not recorded which messages the target refused. If there are any, all messages stay held.
    if matches!(&holder.state.phase, Phase::Scheduled(done) if done.left == 0) {
        release(holder).await?;
    }
    (holder.state.phase, holder.state.restarts) = (Phase::Holding, restarts);
    holder.commit().await.map(drop)
}

async fn release(holder: &mut Holder) -> Result<(), Interruption> {
    let context = holder.context.clone();
    let plan = plan::stored(&context, holder.state.restarts).await?.unwrap_or_default();
    let log = Log::new(&context);
    let mut scan = log.scan(holder.state.floor, holder.end());
    while let Some(entries) = scan.next().await? {
        for (key, offset, value) in entries {
            if let Some(entry) = Entry::decode(&value)
                && let Some(record) = &entry.record
                && holder.ledger.is_current(&key, offset)
                && plan.contains_key(&feeds::key(&source_queue(entry.broker, record)))
                && selection::has_message(&context, record)
            {
                holder.ledger.release(key, &entry, clock::now_ms());
            }
        }
        holder.commit().await?;
    }
    Ok(())
}
