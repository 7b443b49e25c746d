//! The request for the epochs of a log, which tools and other replicas send.

use std::time::Duration;

use broker_core::answer::{Context, Outcome};
use broker_state::error::unreadable;
use protocol::body::{EpochEntry, EpochEntryCache};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::json::{self, Dialect};
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use remoting::pool::{Failed, Pool};
use store::{Epoch, Epochs};

/// The remark with which a broker without epochs refuses, in RocketMQ's words.
const NO_EPOCHS: &str = "this request only for controllerMode ";
const TIMEOUT: Duration = Duration::from_secs(3);

/// Code 1007.
pub(crate) fn tell(context: &Context<'_>) -> Outcome {
    let config = context.broker.config.load();
    let store = &context.broker.store;
    // The end first: an epoch that begins meanwhile must not pass for a part of the one before.
    let max_offset = store.appended_position().cast_signed();
    let epochs = Epochs::read(store.root()).map_err(unreadable)?;
    if epochs.last().is_none() && !config.replicas.by_controller {
        return Err(Refusal::new(ReplyCode::SystemError, NO_EPOCHS));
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

/// Asks another broker about its log; nothing if that has no epochs.
pub(super) async fn ask(pool: &Pool, address: &str) -> Result<Option<EpochEntryCache>, Failed> {
    match pool.ask_plain(address, RequestCode::GetBrokerEpochCache, Vec::new(), TIMEOUT).await {
        Ok(reply) => {
            json::read(&reply.body).map(Some).map_err(|error| Failed::Unreadable(error.to_string()))
        }
        Err(Failed::Refused { remark, .. }) if remark.trim() == NO_EPOCHS.trim() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The epochs and the end of the log that an answer describes.
pub(super) fn extent(log: &EpochEntryCache) -> (Epochs, u64) {
    let epoch =
        |it: &EpochEntry| Epoch { number: it.epoch, start: it.start_offset.cast_unsigned() };
    let mut epochs = Epochs::new(log.epoch_list.iter().map(epoch));
    let end = log.max_offset.cast_unsigned();
    epochs.truncate(end);
    (epochs, end)
}
