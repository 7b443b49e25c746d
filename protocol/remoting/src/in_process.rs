//! An in-process connection. Requests go directly to a session, without a socket and without encoding.
//! Only the responses are decoded, because the session writes them as frames.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use protocol::frame::{self, Command};
use tokio::sync::{mpsc, oneshot};
use tracing::error;

use crate::connection::Session;
use crate::handoff;
use crate::outbox::{Chunk, Later, Outbox};
use crate::peer::{CallError, Peer};
use crate::process::Shutdown;
use crate::server::Service;
use crate::workers::give_way_in_bulk;

/// The capacity of the session's request queue.
const WAITING_MAX: usize = 4096;
/// The maximum number of requests in one batch.
const GROUP_MAX: usize = 256;

/// The client side of an in-process connection.
#[derive(Debug, Clone)]
pub struct InProcess {
    requests: mpsc::Sender<Asked>,
    opaques: Arc<AtomicI32>,
}

/// A command is large, and each step through a channel or a future would copy it.
type Boxed = Box<Command<'static>>;

#[derive(Debug)]
struct Asked {
    request: Boxed,
    /// `None` for a one-way request.
    answer: Option<oneshot::Sender<Boxed>>,
}

/// The placeholder address of an in-process peer.
const NOWHERE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

impl InProcess {
    /// Opens a session of `service`. The receiver yields the commands that the session pushes to its peer.
    pub fn open<S: Service>(
        service: &Arc<S>,
        shutdown: Shutdown,
    ) -> (Self, mpsc::Receiver<Command<'static>>) {
        let (peer, pushed) = Peer::in_process(NOWHERE);
        let peer = Arc::new(peer);
        let session = service.open(&peer);
        let (requests, asked) = mpsc::channel(WAITING_MAX);
        tokio::spawn(async move {
            let mut serving = Serving {
                session,
                waiting: BTreeMap::new(),
                out: Outbox::default(),
                later: FuturesUnordered::new(),
            };
            // A panic ends only this connection, as with a socket.
            if AssertUnwindSafe(serving.run(asked, shutdown)).catch_unwind().await.is_err() {
                error!("an in-process connection handler panicked");
            }
            peer.close();
            serving.session.closed();
        });
        (Self { requests, opaques: Arc::default() }, pushed)
    }

    /// Sends a request and waits for the response.
    pub fn call(
        &self,
        request: Command<'static>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Command<'static>, CallError>> {
        let mut request = Box::new(request);
        async move {
            request.opaque = self.opaques.fetch_add(1, Ordering::Relaxed);
            let (answer, answered) = oneshot::channel();
            let asked = Asked { answer: (!request.is_oneway()).then_some(answer), request };
            let exchange = async {
                if let Err(full) = self.requests.try_send(asked) {
                    // Earlier requests may be waiting for the disk, and this one queues behind them.
                    Box::pin(self.requests.send(full.into_inner())).await.ok()?;
                }
                answered.await.ok()
            };
            match tokio::time::timeout(timeout, exchange).await {
                Ok(Some(reply)) => Ok(*reply),
                Ok(None) => Err(CallError::Closed(NOWHERE)),
                Err(_) => Err(CallError::Timeout { address: NOWHERE, timeout }),
            }
        }
    }
}

struct Serving<S> {
    session: S,
    waiting: BTreeMap<i32, oneshot::Sender<Boxed>>,
    out: Outbox,
    later: FuturesUnordered<Later>,
}

impl<S: Session> Serving<S> {
    async fn run(&mut self, mut asked: mpsc::Receiver<Asked>, shutdown: Shutdown) {
        loop {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                Some(chunk) = self.later.next(), if !self.later.is_empty() => self.answer(chunk),
                first = asked.recv() => {
                    let Some(first) = first else { return };
                    // Let other tasks submit their requests, so that they share one append.
                    handoff::yield_to_ready().await;
                    self.serve(first, &mut asked).await;
                }
            }
        }
    }

    async fn serve(&mut self, first: Asked, asked: &mut mpsc::Receiver<Asked>) {
        let mut next = Some(first);
        let mut count = 0;
        while let Some(Asked { request, answer }) = next {
            // Forget requests whose callers have stopped waiting.
            if self.waiting.len() > 2 * WAITING_MAX {
                self.waiting.retain(|_, waiting| !waiting.is_closed());
            }
            if let Some(answer) = answer {
                self.waiting.insert(request.opaque, answer);
            }
            self.session.request(*request, &mut self.out);
            give_way_in_bulk(self.out.now.len());
            count += 1;
            next = if count < GROUP_MAX && self.out.pause.is_none() {
                asked.try_recv().ok()
            } else {
                None
            };
        }
        self.session.flush(&mut self.out);
        while let Some(pause) = self.out.pause.take() {
            pause.await;
            self.session.flush(&mut self.out);
        }
        self.later.extend(self.out.later.drain(..).map(|(_, later)| later));
        let now = std::mem::take(&mut self.out.now);
        self.answer(now);
    }

    /// Passes each response in a chunk to its waiting caller.
    fn answer(&mut self, chunk: Chunk) {
        give_way_in_bulk(chunk.len());
        let mut bytes = chunk.into_bytes();
        let mut rest = bytes.as_mut_slice();
        while let Ok(Some(len)) = frame::frame_len(rest) {
            let (one, after) = rest.split_at_mut(len);
            rest = after;
            give_way_in_bulk(len);
            let Ok(reply) = Command::decode(one) else {
                error!("cannot decode a response on an in-process connection");
                return;
            };
            if let Some(waiting) = self.waiting.remove(&reply.opaque) {
                // The caller may have just stopped waiting.
                let _ = waiting.send(Box::new(reply.into_owned()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protocol::header::Empty;

    use super::*;
    use crate::outbox::ReplyTo;

    /// Echoes the body of each request. The response is deferred if the request code is odd.
    struct Echo;

    impl Session for Echo {
        fn request(&mut self, request: Command<'_>, out: &mut Outbox) {
            let to = ReplyTo::new(&request);
            let body = Bytes::from(request.body.into_owned());
            if request.code % 2 == 0 {
                return out.now.reply(to, &Empty {}, &[body]);
            }
            out.later(async move {
                tokio::task::yield_now().await;
                let mut chunk = Chunk::default();
                chunk.reply(to, &Empty {}, &[body]);
                chunk
            });
        }
        fn flush(&mut self, _: &mut Outbox) {}
        fn closed(&mut self) {}
    }

    struct Echoes;

    impl Service for Echoes {
        type Session = Echo;
        fn open(self: &Arc<Self>, _: &Arc<Peer>) -> Echo {
            Echo
        }
    }

    #[tokio::test]
    async fn everybody_gets_the_answer_to_what_was_asked() {
        let (connection, _pushed) = InProcess::open(&Arc::new(Echoes), Shutdown::new());
        let ask = async |code: i32| {
            let body = vec![code as u8; code as usize * 100];
            let request = Command::request(code, &Empty {}).with_body(body.clone());
            let reply = connection.call(request, Duration::from_secs(5)).await.unwrap();
            assert_eq!(reply.body.as_ref(), body);
        };
        futures_util::future::join_all((1..100).map(ask)).await;
    }

    #[tokio::test]
    async fn after_the_end_nobody_waits() {
        let shutdown = Shutdown::new();
        let (connection, _pushed) = InProcess::open(&Arc::new(Echoes), shutdown.clone());
        shutdown.cancel();
        let request = Command::request(2, &Empty {});
        assert!(connection.call(request, Duration::from_secs(5)).await.is_err());
    }
}
