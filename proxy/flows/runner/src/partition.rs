//! Reads one partition of an outside source, and tells the source which of its chunks are committed.

use std::sync::Arc;
use std::time::Duration;

use connector::{Chunk, Intake, Outlet, Reading};
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _};
use remoting::process::Shutdown;
use tokio::sync::{mpsc, watch};

use crate::ahead::{self, Buffer};
use crate::batch::BATCH_BYTES;
use crate::journal::Halt;
use crate::meter::Retry;
use crate::outside::{self, Outside};

/// The size of the chunks that wait for the next job. Small chunks collect here, so that they share a commit.
const AHEAD_BYTES_MAX: u32 = 2 << 20;
/// The memory that an event or an empty chunk needs besides its data.
const OVERHEAD_BYTES: usize = 256;
/// How often a reader looks whether a user has changed its connection.
const CONNECTION_PERIOD: Duration = Duration::from_secs(2);

pub(crate) struct Partition {
    items: BoxStream<'static, Result<Chunk, Halt>>,
    /// The number of committed chunks.
    pub(crate) committed: watch::Sender<u64>,
    /// The reason why reading has ended. All chunks before it have been returned.
    pub(crate) end: Option<Halt>,
}

impl Partition {
    pub(crate) fn open(outside: Arc<Outside>, reading: Reading, shown: Retry) -> Self {
        let (outlet, Intake { chunks, committed, waiting }) = Outlet::channel();
        let items = ahead::read(AHEAD_BYTES_MAX, move |buffer| async move {
            let ended = Shutdown::new();
            let reader = async {
                let _ends = ended.clone().drop_guard();
                read(&outside, reading, outlet).await
            };
            let forwarding = forward(chunks, &buffer, &ended);
            let showing = show(waiting, shown);
            let (end, (), _) = tokio::join!(reader, forwarding, ended.run_until_cancelled(showing));
            buffer.push(Err(end), 0).await;
        });
        Self { items, committed, end: None }
    }

    /// Waits for a chunk, and returns it with those that are ready. This is safe to cancel.
    pub(crate) async fn next(&mut self) -> Vec<Chunk> {
        let mut next = Some(self.items.next().await);
        let mut chunks = Vec::new();
        let mut bytes = 0;
        while let Some(item) = next.take() {
            match item.unwrap_or(Err(Halt::Fenced)) {
                Ok(chunk) => {
                    bytes += size(&chunk);
                    chunks.push(chunk);
                    if bytes < BATCH_BYTES {
                        next = self.items.next().now_or_never();
                    }
                }
                Err(end) => self.end = Some(end),
            }
        }
        chunks
    }
}

/// Runs the source until it fails, or until its connection changes.
async fn read(outside: &Outside, reading: Reading, outlet: Outlet) -> Halt {
    let failed = |reason: worker::Error| Halt::Wait(outside.unavailable(reason));
    if let Err(reason) = outside.check_connection() {
        return failed(reason);
    }
    let dialer = || outside.context.dialer(outside.connection.as_deref()).ok();
    let first = dialer();
    let changed = async {
        while dialer() == first {
            tokio::time::sleep(CONNECTION_PERIOD).await;
        }
    };
    tokio::select! {
        ended = outside::caught(async { outside.source.read(reading, outlet).await }) => {
            failed(ended.map_or_else(|panic| panic, |error| error.0.into()))
        }
        // The task starts again as after a takeover, which shows no reason for waiting.
        () = changed, if outside.connection.is_some() => Halt::Fenced,
    }
}

/// Shows the reasons for which the source waits while it reads.
async fn show(mut waiting: watch::Receiver<Option<String>>, mut shown: Retry) {
    while waiting.changed().await.is_ok() {
        match waiting.borrow_and_update().clone() {
            Some(reason) => drop(shown.failed(reason)),
            None => shown.succeeded(),
        }
    }
}

/// Moves chunks to the buffer, including those that the source has sent just before it ended.
async fn forward(
    mut chunks: mpsc::Receiver<Chunk>,
    buffer: &Buffer<Result<Chunk, Halt>>,
    ended: &Shutdown,
) {
    loop {
        let received = ended.run_until_cancelled(chunks.recv()).await;
        let Some(chunk) = received.unwrap_or_else(|| chunks.try_recv().ok()) else { return };
        let bytes = size(&chunk);
        buffer.push(Ok(chunk), bytes).await;
    }
}

fn size(chunk: &Chunk) -> usize {
    let count = 1 + chunk.events.len() + chunk.rejected.len();
    chunk.bytes() + chunk.position.len() + count * OVERHEAD_BYTES
}
