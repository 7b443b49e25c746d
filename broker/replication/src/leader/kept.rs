//! Gives the master's kept files to a follower, over a connection of their own.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use remoting::blocking::spawn_blocking;
use remoting::detect::{Prefixed, Stream};
use store::Store;

use crate::frame::Frame;
use crate::wire::{LeaderError, read_frame, send, with_heartbeats};

/// The maximum size of one read.
const READ_BYTES_MAX: u64 = 4 << 20;
/// How long a follower may take for its next request. It flushes a whole file between two of them.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The position after which a follower's log cannot begin without a copy of the kept files.
pub(super) async fn needed_from(store: &Arc<Store>, is_follower_empty: bool) -> io::Result<u64> {
    if let Some(first) = store.kept_files().archive.first_position() {
        return Ok(first);
    }
    if !is_follower_empty || store.min_position() == 0 {
        return Ok(u64::MAX);
    }

    // The follower gets messages before the settings of their topics, and must not delete any that
    // have a retention.
    let store = store.clone();
    let promised =
        spawn_blocking(move || store.promised_bytes()).await.map_err(io::Error::other)?;
    Ok(if promised.is_ok_and(|topics| topics.is_empty()) { u64::MAX } else { 0 })
}

/// Sends the list of the kept files, and then answers reads until the follower disconnects.
pub(super) async fn serve(
    store: &Arc<Store>,
    mut stream: Prefixed<Stream>,
    mut input: BytesMut,
) -> Result<(), LeaderError> {
    // The files are not pinned, because a slow follower could then fill this disk. It asks again if
    // one is gone.
    let list = store.kept_files().archive.encode();
    send(&mut stream, &Frame::KeptBytes(list.into())).await?;

    loop {
        let request = tokio::time::timeout(PAUSE_MAX, read_frame(&mut stream, &mut input)).await;
        let (name, range) = match request.map_err(|_| LeaderError::Silent)? {
            Ok(Frame::ReadKept { name, range }) => (name, range),
            Ok(_) => return Err(LeaderError::Unexpected),
            Err(LeaderError::Io(_)) => return Ok(()),
            Err(error) => return Err(error),
        };
        if range.end.saturating_sub(range.start) > READ_BYTES_MAX {
            let reason = format!("a read of a kept file may have at most {READ_BYTES_MAX} bytes");
            return Ok(send(&mut stream, &Frame::Refused(reason)).await?);
        }

        let store = store.clone();
        let read = move || match store.read_kept(&name, range) {
            Ok(bytes) => Frame::KeptBytes(bytes),
            Err(error) => Frame::Refused(format!("the master cannot read {name}: {error}")),
        };
        let answer = with_heartbeats(&mut stream, &Frame::QueueEnds(Vec::new()), read).await?;
        send(&mut stream, &answer).await?;
    }
}
