//! Tells a follower with a full disk about the purges in the part of the log that it cannot copy.

use std::sync::Arc;

use remoting::detect::{Prefixed, Stream};
use store::Store;

use crate::frame::Frame;
use crate::wire::{LeaderError, send, with_heartbeats};

/// The most queues that one frame names.
const QUEUES_MAX: usize = 10_000;

/// The follower's log must be a part of the master's, and end at `position`.
pub(super) async fn serve(
    store: &Arc<Store>,
    mut stream: Prefixed<Stream>,
    position: u64,
) -> Result<(), LeaderError> {
    let for_list = store.clone();
    let list = move || for_list.purges_for_replica(position);
    let purges = with_heartbeats(&mut stream, &Frame::QueueEnds(Vec::new()), list).await??;
    for purges in purges.chunks(QUEUES_MAX) {
        send(&mut stream, &Frame::QueueEnds(purges.to_vec())).await?;
    }

    let end = store.appended_position();
    Ok(send(&mut stream, &Frame::Beat { confirmed: 0, held_from: 0, end }).await?)
}
