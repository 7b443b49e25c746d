//! Polls a future only after it has woken its task. A connection wakes for every request, and would otherwise check
//! its shutdown token and its timer each time.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// A future that rarely wakes its task. Each poll of the inner future costs an allocation.
pub(crate) struct RareEvent<F> {
    future: F,
    /// The waker that the future has, while it is pending.
    signal: Option<Arc<Signal>>,
}

struct Signal {
    has_fired: AtomicBool,
    task: Waker,
}

impl<F> RareEvent<F> {
    pub(crate) fn new(future: F) -> Self {
        Self { future, signal: None }
    }
}

impl<F: Future + Unpin> Future for RareEvent<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        if let Some(signal) = &self.signal
            && !signal.has_fired.load(Ordering::Acquire)
            && signal.task.will_wake(cx.waker())
        {
            return Poll::Pending;
        }
        let signal = Arc::new(Signal { has_fired: false.into(), task: cx.waker().clone() });
        let waker = Waker::from(signal.clone());
        let outcome = Pin::new(&mut self.future).poll(&mut Context::from_waker(&waker));
        self.signal = outcome.is_pending().then_some(signal);
        outcome
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.has_fired.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn an_event_reaches_the_task_that_polled_it_last() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let mut event = RareEvent::new(receiver);
        assert!((&mut event).now_or_never().is_none());
        let waiting = tokio::spawn(event);
        tokio::task::yield_now().await;
        sender.send(7).unwrap();
        assert_eq!(waiting.await.unwrap(), Ok(7));
    }
}
