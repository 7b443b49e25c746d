//! Asks the master for its purges when the disk is too full for the part of the log that has them.
//!
//! The follower then lacks messages that are not purged according to its own log. It is therefore marked as
//! [`incomplete`] until its log has the purges.

use bytes::BytesMut;
use remoting::blocking::in_place;
use remoting::server::host_of;
use store::Store;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::connection::{Dialed, Ended, Target, dial, introduce, read_in_time};
use crate::frame::{Frame, Hello};
use crate::wire::LeaderError;
use crate::{SILENCE_MAX, incomplete};

/// `hello` must describe the log as it is now.
pub(super) async fn fetch(store: &Store, target: &Target, hello: Hello) -> Result<(), Ended> {
    let Dialed::Ours(stream) = dial(&target.address, SILENCE_MAX).await? else {
        return Err(LeaderError::Silent.into());
    };
    match &target.tls {
        Some(tls) => {
            let shaking_hands = tls.connect(host_of(&target.address), stream);
            let stream = timeout(SILENCE_MAX, shaking_hands).await??;
            apply(store, target, hello, Box::new(stream)).await
        }
        None => apply(store, target, hello, stream).await,
    }
}

async fn apply(
    store: &Store,
    target: &Target,
    hello: Hello,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
) -> Result<(), Ended> {
    let mut input = BytesMut::new();
    let mut frame = introduce(target, &Frame::PurgesHello(hello), &mut stream, &mut input).await?;
    let mut purges = Vec::new();
    while let Frame::QueueEnds(more) = frame {
        purges.extend(more);
        frame = read_in_time(&mut stream, &mut input).await?;
    }
    let Frame::Beat { end, .. } = frame else { return Err(LeaderError::Unexpected.into()) };

    // The master names most of its queues, and a follower that loses nothing must remain able to replace it.
    purges.retain(|purge| store.is_affected_by(purge));
    if !purges.is_empty() {
        in_place(|| incomplete::record(store, store.min_position(), end))?;
        purges.iter().for_each(|purge| store.purge_ahead(purge));
    }
    Ok(())
}
