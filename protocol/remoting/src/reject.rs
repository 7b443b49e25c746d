//! Rejects connections beyond the limit of a listener.
//!
//! A remoting client reconnects at once when its connection is closed, and reports no reason to its user. The
//! connection therefore stays open briefly, and each request gets a delayed "busy" response. gRPC clients
//! back off by themselves.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use protocol::frame::Command;
use protocol::reply::{Refusal, ReplyCode};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tracing::warn;

use crate::connection::{self, Session};
use crate::detect::{self, Opened, Protocol};
use crate::outbox::{Chunk, Outbox, ReplyTo};
use crate::peer::Peer;
use crate::process::Shutdown;
use crate::tls::Acceptor;

/// Limits how many rejected connections stay open; further ones are closed at once.
static KEPT: Semaphore = Semaphore::const_new(128);
/// After this time the connection is closed, so that the client reconnects and may be accepted.
const KEPT_FOR: Duration = Duration::from_secs(3);
/// The delay of a "busy" response. A producer has three seconds for three attempts, and one of them may
/// go to another broker.
const ANSWER_AFTER: Duration = Duration::from_millis(500);

/// Rejects the requests on a connection that exceeds `limit`, then closes it.
pub fn reject(stream: TcpStream, remote: SocketAddr, limit: usize, tls: Arc<Acceptor>) {
    warn!(%remote, limit, "too many connections, refusing a new one");
    let (Ok(kept), Ok(local)) = (KEPT.try_acquire(), stream.local_addr()) else { return };
    let remark = format!(
        "{local} has reached its limit of {limit} connections; close some, or give the server more memory and a \
         higher open file limit"
    );
    tokio::spawn(async move {
        let opened = tokio::time::timeout(KEPT_FOR, detect::open(stream, &tls)).await;
        let Ok(Ok(Opened { stream, head, protocol: Protocol::Remoting, .. })) = opened else {
            return;
        };
        let (peer, commands) = Peer::new(remote, local);
        let end = Shutdown::new();
        let busy = Busy(Refusal::new(ReplyCode::SystemBusy, remark));
        let serving = connection::run(stream, head, busy, Arc::new(peer), commands, end.clone());
        tokio::join!(serving, async {
            tokio::time::sleep(KEPT_FOR).await;
            end.cancel();
        });
        drop(kept);
    });
}

struct Busy(Refusal);

impl Session for Busy {
    fn request(&mut self, request: Command<'_>, out: &mut Outbox) {
        let answer = Chunk::refusal(ReplyTo::new(&request), &self.0);
        out.later(async {
            tokio::time::sleep(ANSWER_AFTER).await;
            answer
        });
    }

    fn flush(&mut self, _: &mut Outbox) {}

    fn closed(&mut self) {}

    fn goes_on_here(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use protocol::header::Empty;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn one_too_many_is_told_the_limit_and_closed() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut request = Vec::new();
        let mut answer = Vec::new();
        Command::request(11, &Empty {}).encode(&mut request);
        client.write_all(&request).await.unwrap();
        let (stream, remote) = listener.accept().await.unwrap();
        reject(stream, remote, 768, Acceptor::disabled());
        client.read_to_end(&mut answer).await.unwrap();
        let answer = Command::decode(&mut answer).unwrap();
        assert_eq!(answer.code, ReplyCode::SystemBusy.to_wire());
        assert!(answer.remark.unwrap().contains("limit of 768 connections"));
    }
}
