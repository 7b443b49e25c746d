//! Reads the input of a task in the background, into a buffer of limited size.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::task::AbortOnDropHandle;

/// The end of the buffer into which the background task puts items.
#[derive(Debug)]
pub(crate) struct Buffer<T> {
    items: mpsc::UnboundedSender<(T, OwnedSemaphorePermit)>,
    room: Arc<Semaphore>,
    bytes_max: u32,
}

impl<T> Buffer<T> {
    /// Waits for room and adds an item. An item that exceeds the limit waits until the buffer is empty.
    pub(crate) async fn push(&self, item: T, bytes: usize) {
        let bytes = bytes.clamp(1, self.bytes_max as usize) as u32;
        if let Ok(permit) = self.room.clone().acquire_many_owned(bytes).await {
            // Without a receiver, this task is about to be aborted.
            let _ = self.items.send((item, permit));
        }
    }
}

/// Runs the future that `fill` returns until the returned stream is dropped.
pub(crate) fn read<T, F>(bytes_max: u32, fill: impl FnOnce(Buffer<T>) -> F) -> BoxStream<'static, T>
where
    T: Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let (items, mut receiver) = mpsc::unbounded_channel();
    let room = Arc::new(Semaphore::new(bytes_max as usize));
    let task = AbortOnDropHandle::new(tokio::spawn(fill(Buffer { items, room, bytes_max })));
    let next = move |context: &mut std::task::Context<'_>| {
        let _running = &task;
        receiver.poll_recv(context).map(|next| next.map(|(item, _room)| item))
    };
    stream::poll_fn(next).boxed()
}
