//! Tells a broker to end the wait of a pop whose caller has left.

use std::sync::atomic::{AtomicI64, Ordering};

use protocol::frame::Command;
use protocol::header::pop::{CancelPop, POLL_ID_FIELD};
use protocol::request::Request;
use remoting::process::Shutdown;

/// Cancels one pop when `gone` is cancelled.
#[derive(Debug)]
pub(crate) struct Cancellation<'a> {
    group: &'a str,
    topic: &'a str,
    poll_id: i64,
    gone: &'a Shutdown,
}

impl<'a> Cancellation<'a> {
    pub(crate) fn new(group: &'a str, topic: &'a str, gone: &'a Shutdown) -> Self {
        static NEXT_ID: AtomicI64 = AtomicI64::new(1);
        Self { group, topic, poll_id: NEXT_ID.fetch_add(1, Ordering::Relaxed), gone }
    }

    /// Builds the pop, with the id by which it is cancelled.
    pub(crate) fn pop<R: Request>(&self, request: &R) -> Command<'static> {
        let mut command = Command::request(R::CODE.to_wire(), request);
        command.fields = command.fields.with(POLL_ID_FIELD, self.poll_id.to_string());
        command
    }

    /// Waits for the response to the pop, also after a cancellation, because the broker may have
    /// taken messages. `send` must use the connection of the pop. If it fails, the pop waits until
    /// its time ends.
    pub(crate) async fn during<T, Sent: Future>(
        &self,
        response: impl Future<Output = T> + Unpin,
        send: impl FnOnce(Command<'static>) -> Sent,
    ) -> T {
        let cancel = async {
            self.gone.cancelled().await;
            let consumer_group = self.group.to_owned();
            let topic = self.topic.to_owned();
            let request = CancelPop { consumer_group, topic, poll_id: self.poll_id };
            Box::pin(send(Command::request(CancelPop::CODE.to_wire(), &request))).await;
            std::future::pending().await
        };

        tokio::select! {
            // The pop must be sent first.
            biased;
            response = response => response,
            never = cancel => never,
        }
    }
}
