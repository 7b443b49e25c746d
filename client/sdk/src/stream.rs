//! The stream through which a consumer passes messages to the application.
//!
//! A message belongs to the consumer until the application takes it. A shutdown can therefore
//! release the messages that are still waiting, and does not depend on the stream being polled.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};

/// An item that either the stream or the consumer takes, and the channel that tells the consumer.
type Slot<T> = Arc<Mutex<Option<(T, oneshot::Sender<()>)>>>;

/// The messages of a consumer, as a [`Stream`]. The stream ends when a shutdown begins, and
/// dropping it stops receiving. Cancelling a call of `next`, for example in `select!`, loses no
/// message.
#[must_use = "a stream does nothing unless it is polled"]
pub struct Messages<T> {
    /// The consumer's cache or batch size limits the length of this queue.
    slots: mpsc::UnboundedReceiver<Slot<T>>,
    stopped: Pin<Box<WaitForCancellationFutureOwned>>,
    _stop: DropGuard,
    /// Keeps the client running if the application holds only the stream.
    _client: Arc<DropGuard>,
}

/// The consumer's end of a stream.
pub(crate) struct Offers<T> {
    slots: mpsc::UnboundedSender<Slot<T>>,
    pub(crate) stop: CancellationToken,
}

/// Creates a stream that ends when `stop` is cancelled, and that cancels `stop` when it is dropped.
pub(crate) fn channel<T>(
    stop: CancellationToken,
    client: Arc<DropGuard>,
) -> (Offers<T>, Messages<T>) {
    let (sender, slots) = mpsc::unbounded_channel();
    let stopped = Box::pin(stop.clone().cancelled_owned());
    let messages = Messages { slots, stopped, _stop: stop.clone().drop_guard(), _client: client };
    (Offers { slots: sender, stop }, messages)
}

impl<T> Offers<T> {
    /// Queues an item at once. The future waits until the application takes the item, or returns
    /// the item if the stream ends first.
    pub(crate) fn offer(&self, item: T) -> impl Future<Output = Result<(), T>> {
        let (notify, taken) = oneshot::channel();
        let slot = Arc::new(Mutex::new(Some((item, notify))));
        // This fails only if the stream was dropped, which also cancels `stop`.
        let _ = self.slots.send(slot.clone());

        async move {
            self.stop.run_until_cancelled(taken).await;
            let left = slot.lock().take();
            left.map_or(Ok(()), |(item, _)| Err(item))
        }
    }
}

impl<T> Stream for Messages<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        while self.stopped.as_mut().poll(cx).is_pending() {
            let Some(slot) = ready!(self.slots.poll_recv(cx)) else { break };
            let offered = slot.lock().take();
            if let Some((item, notify)) = offered {
                let _ = notify.send(());
                return Poll::Ready(Some(item));
            }
        }
        Poll::Ready(None)
    }
}

impl<T> fmt::Debug for Messages<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Messages").field("waiting", &self.slots.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;

    use super::*;

    #[tokio::test]
    async fn an_item_is_either_taken_or_returned() {
        for drop_stream in [false, true] {
            let client = Arc::new(CancellationToken::new().drop_guard());
            let (offers, mut messages) = channel(CancellationToken::new(), client);
            let first = offers.offer(1);
            let second = offers.offer(2);
            assert_eq!(messages.next().await, Some(1));
            if drop_stream {
                drop(messages);
            } else {
                offers.stop.cancel();
                assert_eq!([messages.next().await, messages.next().await], [None, None]);
            }
            assert_eq!((first.await, second.await), (Ok(()), Err(2)));
        }
    }
}
