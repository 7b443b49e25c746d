//! Copies the master's kept files that this replica lacks, while the log is replicated over another connection.
//!
//! A follower that certainly needs them is marked as [`incomplete`] before it appends anything, and until one comparison
//! has succeeded. Later comparisons only restore what the follower has dropped or lost.

use std::convert::Infallible;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use remoting::blocking::{in_place, spawn_blocking};
use remoting::server::host_of;
use store::Store;
use store::tier::Archive;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::connection::{Dialed, Ended, Target, dial, introduce, read_in_time};
use crate::frame::{Frame, Hello};
use crate::wire::{LeaderError, send};
use crate::{SILENCE_MAX, incomplete};

/// The pause between two comparisons. After a failure it begins at `RETRY_MIN`, and doubles.
const PERIOD: Duration = Duration::from_secs(15);
const RETRY_MIN: Duration = Duration::from_millis(250);

/// The copying of kept files during one replication connection.
#[derive(Debug)]
pub(super) struct Copier {
    store: Arc<Store>,
    /// See [`Frame::Welcome`].
    kept_from: u64,
    is_lacking: AtomicBool,
    may_begin: Notify,
}

/// A read that the store's thread waits for.
struct Read {
    request: Frame,
    answer: oneshot::Sender<Bytes>,
}

impl Copier {
    /// Marks the store if it needs kept files and has none. Waits for the disk.
    pub(super) fn new(store: &Arc<Store>, kept_from: u64) -> io::Result<Self> {
        let is_empty = store.min_position() == store.appended_position();
        let start = if is_empty { u64::MAX } else { store.min_position() };
        let has_none = store.kept_files().archive.first_position().is_none();
        if has_none && start > kept_from {
            incomplete::set_lacks_kept(store.root(), true)?;
        }

        let is_lacking = incomplete::lacks_kept(store.root());
        if is_lacking {
            info!("{}", incomplete::COPYING_KEPT);
        }
        Ok(Self {
            store: store.clone(),
            kept_from,
            is_lacking: is_lacking.into(),
            may_begin: Notify::new(),
        })
    }

    pub(super) fn is_lacking(&self) -> bool {
        self.is_lacking.load(Ordering::Relaxed)
    }

    /// Starts the comparisons. They need the current settings of the topics, which come with the log.
    pub(super) fn begin(&self) {
        self.may_begin.notify_one();
    }

    pub(super) async fn run(&self, target: &Target, hello: &Hello) -> Infallible {
        self.may_begin.notified().await;
        if self.kept_from == u64::MAX && !self.is_lacking() {
            sleep(PERIOD).await;
        }

        let mut retry = RETRY_MIN;
        loop {
            match self.compare(target, hello).await {
                Ok(()) => {
                    retry = RETRY_MIN;
                    sleep(PERIOD).await;
                }
                Err(ended) => {
                    if let Ended::Lost(error) | Ended::Refused(error) = ended {
                        warn!(error, "cannot copy the kept files of the master; retrying");
                    }
                    sleep(retry).await;
                    retry = PERIOD.min(retry * 2);
                }
            }
        }
    }

    async fn compare(&self, target: &Target, hello: &Hello) -> Result<(), Ended> {
        let Dialed::Ours(stream) = dial(&target.address, SILENCE_MAX).await? else {
            return Err(LeaderError::Silent.into());
        };
        match &target.tls {
            Some(tls) => {
                let shaking_hands = tls.connect(host_of(&target.address), stream);
                let stream = timeout(SILENCE_MAX, shaking_hands).await??;
                self.copy(target, hello, Box::new(stream)).await?;
            }
            None => self.copy(target, hello, stream).await?,
        }

        if self.is_lacking() {
            in_place(|| incomplete::set_lacks_kept(self.store.root(), false))?;
            self.is_lacking.store(false, Ordering::Relaxed);
            info!("this slave has the kept files of its master");
        }
        Ok(())
    }

    /// Lets the store copy in the blocking pool, and does its reads. It stops at its next read if this future is dropped.
    async fn copy(
        &self,
        target: &Target,
        hello: &Hello,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> Result<(), Ended> {
        let mut input = BytesMut::new();
        let hello = Frame::KeptHello(hello.clone());
        let Frame::KeptBytes(list) = introduce(target, &hello, &mut stream, &mut input).await?
        else {
            return Err(LeaderError::Unexpected.into());
        };
        let files = Archive::decode(&list)?;

        let (requests, mut reads) = mpsc::channel(1);
        let mut read = move |name: &str, range: Range<u64>| -> io::Result<Bytes> {
            let request = Frame::ReadKept { name: name.to_owned(), range };
            let (answer, answered) = oneshot::channel();
            // If the receiver is gone, the answer is dropped too.
            let _ = requests.blocking_send(Read { request, answer });
            answered.blocking_recv().map_err(io::Error::other)
        };
        let store = self.store.clone();
        let copying = spawn_blocking(move || store.copy_kept(&files, &mut read));

        while let Some(Read { request, answer }) = reads.recv().await {
            send(&mut stream, &request).await?;
            let _ = answer.send(receive(&mut stream, &mut input).await?);
        }
        copying.await??;
        Ok(())
    }
}

async fn receive(
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut BytesMut,
) -> Result<Bytes, Ended> {
    loop {
        match read_in_time(stream, input).await? {
            Frame::KeptBytes(bytes) => return Ok(bytes),
            Frame::Refused(reason) => return Err(Ended::Refused(reason)),
            // The heartbeat of a master that waits for its disk.
            Frame::QueueEnds(_) => {}
            _ => return Err(LeaderError::Unexpected.into()),
        }
    }
}
