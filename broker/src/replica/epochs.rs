//! Reports the epochs of the log to tools and to other replicas.

use protocol::body::{EpochEntry, EpochEntryCache};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::json::{self, Dialect};
use protocol::reply::{Refusal, ReplyCode};
use store::Epochs;

use crate::answer::{Context, Outcome};
use crate::error::unreadable;

/// Code 1007.
pub(crate) fn tell(context: &Context<'_>) -> Outcome {
    let (config, store) = (context.broker.config.load(), &context.broker.store);
    // The end first: an epoch that begins meanwhile must not pass for a part of the one before.
    let max_offset = store.appended_position().cast_signed();
    let epochs = Epochs::read(store.root()).map_err(unreadable)?;
    if epochs.last().is_none() && !config.replicas.by_controller {
        return Err(Refusal::new(ReplyCode::SystemError, "this request only for controllerMode "));
    }
    let ends = epochs.all().iter().skip(1).map(|next| next.start.cast_signed()).chain([i64::MAX]);
    let entries = epochs.all().iter().zip(ends).map(|(epoch, end_offset)| EpochEntry {
        end_offset,
        epoch: epoch.number,
        start_offset: epoch.start.cast_signed(),
    });
    let told = EpochEntryCache {
        broker_id: config.id,
        broker_name: config.name.clone(),
        cluster_name: config.cluster.clone(),
        epoch_list: entries.collect(),
        max_offset,
    };
    Ok(Command::reply(&Empty {}).with_body(json::write(&told, Dialect::Standard)))
}
