//! Serves the replication port: accepts followers, sends them the log, and reads their
//! acknowledgements.

use std::net::SocketAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::level::Level;
use remoting::detect::{self, Prefixed, Stream};
use remoting::process::Shutdown;
use remoting::tls::Acceptor;
use store::{Access, CopyError, LogRange, Store, TrailingHold};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tracing::{debug, info, warn};

use super::{Beginning, Leader, Link, POLL_INTERVAL};
use crate::authentication::Entry;
use crate::frame::{Frame, GREETING, Hello, PROBE};
use crate::replica_set::Progress;
use crate::transfer::Transfer;
use crate::wire::{LeaderError, read_frame, send, with_heartbeats};
use crate::{BEAT, SILENCE_MAX, intact, roster, stock};

/// The most bytes of the log in one frame. A single record or group may be larger.
const DATA_BYTES_MAX: usize = 1 << 20;
/// For fewer bytes of the log, a checksum and a copy cost less than avoiding them.
const SHARED_BYTES_MIN: usize = 32 << 10;
/// The most connections on the replication port at a time.
const FOLLOWERS_MAX: usize = 64;
/// The most queues that one frame names.
const QUEUE_ENDS_MAX: usize = 10_000;
/// How often slaves that have long been absent are removed from the roster.
const ROSTER_PERIOD: Duration = Duration::from_secs(10);

impl Leader {
    /// Serves followers until `shutdown`.
    pub fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        tls: Arc<Acceptor>,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut followers = JoinSet::new();
            let watched = self.clone();
            followers.spawn(async move {
                if watched.waits() {
                    watched.watch().await;
                } else {
                    std::future::pending::<()>().await;
                }
            });

            let mut roster_check = tokio::time::interval(ROSTER_PERIOD);
            loop {
                // A slave that hangs sends nothing that would end the wait for it.
                let may_await_slave = self.settings.waits_for_slave && followers.len() > 1;
                tokio::select! {
                    () = shutdown.cancelled() => break,
                    _ = roster_check.tick() => self.forget_absent_slaves(),
                    () = tokio::time::sleep(BEAT), if may_await_slave => self.refresh(),
                    Some(_) = followers.join_next() => {}
                    accepted = listener.accept() => match accepted {
                        Ok((_, remote)) if followers.len() > FOLLOWERS_MAX => {
                            warn!(
                                %remote, limit = FOLLOWERS_MAX,
                                "too many connections on the replication port"
                            );
                        }
                        Ok((stream, remote)) => {
                            let leader = self.clone();
                            let tls = tls.clone();
                            followers.spawn(async move {
                                leader.serve_one(stream, remote, &tls).await;
                            });
                        }
                        Err(error) => {
                            warn!(%error, "cannot accept a connection on the replication port");
                            tokio::time::sleep(Duration::from_millis(50)).await;
                        }
                    }
                }
            }

            followers.shutdown().await;
            self.end();
        })
    }

    fn forget_absent_slaves(&self) {
        // A follower's connection holds the lock while it writes the roster.
        if let Some(mut roster) = self.roster.as_ref().and_then(Mutex::try_lock) {
            let connected: Vec<i64> = self.ask(|set| {
                set.followers()
                    .filter(|(_, _, is_connected)| *is_connected)
                    .map(|(id, ..)| id)
                    .collect()
            });
            roster.forget_absent(&connected, self.now_ms());
        }
    }

    /// Follows the master's own log, so that positions become safe even while no follower reports.
    async fn watch(&self) {
        if self.settings.synced && self.store.durable(self.begun_at).await.is_ok() {
            intact::note_flushed(self.store.root(), self.begun_at);
        }
        let mut seen = 0;
        loop {
            self.store.appended_beyond(seen).await;
            let end = self.store.appended_position();
            if end <= seen {
                return;
            }
            seen = end;
            self.refresh();
            if self.settings.synced {
                if self.store.durable(seen).await.is_ok() {
                    self.refresh();
                }
            } else if self.is_followed() {
                // Acknowledgements refresh the set too, and they usually decide the safe position.
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Serves one connection. Its first eight bytes are FerroMQ's probe or the position of a stock
    /// slave.
    async fn serve_one(&self, mut stream: TcpStream, remote: SocketAddr, tls: &Acceptor) {
        remoting::socket::prepare_strictly(&stream);
        let mut first = [0; 8];
        let read = tokio::time::timeout(SILENCE_MAX, stream.read_exact(&mut first));
        if !matches!(read.await, Ok(Ok(_))) {
            return;
        }

        let position = i64::from_be_bytes(first);
        let outcome = if first == PROBE {
            self.greet(stream, remote, tls).await
        } else if matches!(*self.entry.lock(), Entry::With(_) | Entry::Nobody) {
            warn!(
                %remote,
                "rejecting an Apache RocketMQ slave: auth.enabled=true requires authentication, \
                 which it does not support"
            );
            return self.count_refusal();
        } else if let Ok(position) = u64::try_from(position) {
            info!(%remote, position, "an Apache RocketMQ slave has connected");
            self.serve_stock(stream, position).await
        } else {
            warn!(
                %remote,
                "closing a connection to the replication port: the peer does not use the \
                 replication protocol"
            );
            return self.count_refusal();
        };

        if let Err(
            LeaderError::Frame(_)
            | LeaderError::Unexpected
            | LeaderError::Beyond { .. }
            | LeaderError::KafkaBatch { .. }
            | LeaderError::Opening(_),
        ) = outcome
        {
            self.count_refusal();
        }
        match outcome {
            Ok(()) => debug!(%remote, "a follower has disconnected"),
            Err(error) => warn!(%remote, %error, "lost the connection to a follower"),
        }
    }

    async fn serve_stock(&self, stream: TcpStream, position: u64) -> Result<(), LeaderError> {
        if position > self.store.appended_position() {
            return Err(LeaderError::Beyond { received: position });
        }

        // A stock slave sends no id, so it gets a negative one.
        let connection = self.next_connection.fetch_add(1, Ordering::Relaxed);
        let id = -1 - i64::try_from(connection).unwrap_or(0);
        let link =
            Link { number: connection, remote: stream.peer_addr()?, transfer: Transfer::default() };
        self.connections.lock().insert(id, link);
        self.change(|set, now_ms| set.joined(id, Progress::default(), now_ms));

        let acked = |received| {
            self.record_received(id, connection, received);
            let progress = Progress { received, synced: received };
            self.change(|set, now_ms| set.acked(id, progress, now_ms)).is_some()
        };

        let outcome = stock::serve_slave(&self.store, stream, position, acked).await;
        self.connections.lock().remove(&id);
        self.change(|set, _| set.left(id));
        outcome
    }

    /// Tells a FerroMQ follower that this master speaks its protocol. The follower may then start
    /// TLS.
    async fn greet(
        &self,
        mut stream: TcpStream,
        remote: SocketAddr,
        tls: &Acceptor,
    ) -> Result<(), LeaderError> {
        stream.write_all(&GREETING).await?;
        let opened = tokio::time::timeout(SILENCE_MAX, detect::open(stream, tls)).await;
        let stream = opened.map_err(|_| LeaderError::Silent)??.into_io();
        self.welcome(stream, remote).await
    }

    /// Serves an admitted follower until its connection ends.
    pub(super) async fn replicate(
        &self,
        stream: Prefixed<Stream>,
        input: BytesMut,
        remote: SocketAddr,
        hello: &Hello,
        Beginning { from, queue_ends, held_from }: Beginning,
    ) -> Result<(), LeaderError> {
        let connection = self.next_connection.fetch_add(1, Ordering::Relaxed);
        self.connections
            .lock()
            .insert(hello.id, Link { number: connection, remote, transfer: Transfer::default() });

        let progress = Progress { received: from, synced: 0 };
        self.change(|set, now_ms| {
            set.joined(hello.id, progress, now_ms);
            // It must not become a member before its first acknowledgement says what it has.
            set.set_lacks_kept(hello.id, !set.in_sync().members.contains(&hello.id));
        });
        if !self.is_of_an_epoch() {
            self.attendance.lock().joined(hello.id, roster::checked(&hello.address));
        }

        let plain = match &stream.stream {
            Stream::Plain(socket) => socket.as_fd().try_clone_to_owned().ok(),
            Stream::Tls(_) => None,
        };
        let (mut reader, mut writer) = tokio::io::split(stream);
        // No write has a time limit, because the link may be slow. The follower's silence ends the
        // connection.
        let sending = async {
            for ends in queue_ends.chunks(QUEUE_ENDS_MAX) {
                send(&mut writer, &Frame::QueueEnds(ends.to_vec())).await?;
            }
            drop(queue_ends);
            self.send_log(&mut writer, plain, from, TrailingHold::new(held_from)).await
        };
        let outcome = tokio::select! {
            outcome = sending => outcome,
            outcome = self.receive_acks(&mut reader, input, hello.id, connection) => outcome,
        };

        if self.link(hello.id).is_some_and(|link| link.number == connection) {
            self.change(|set, _| {
                if matches!(outcome, Err(LeaderError::Silent)) {
                    set.fell_silent(hello.id);
                }
                set.left(hello.id);
            });
            self.attendance.lock().left(hello.id, self.now_ms());
        }
        outcome
    }

    /// Sends the log from a position on, as it grows. `plain` is the socket of `writer`, unless
    /// that uses TLS.
    async fn send_log(
        &self,
        writer: &mut (impl AsyncWrite + Unpin),
        plain: Option<OwnedFd>,
        mut from: u64,
        mut hold: TrailingHold,
    ) -> Result<(), LeaderError> {
        // The follower may have disconnected because of a checksum from before a repair of the log.
        self.checksums.clear();
        let mut held_from = |sent: u64| {
            let held = self.store.held_from();
            let end = self.store.appended_position();
            hold.follow(held, end, sent.min(self.confirmed()))
        };

        let mut announced = Level::FIRST;
        loop {
            let end = self.store.appended_position();
            self.announce_level(writer, &mut announced).await?;
            if end > from {
                let Some(range) = read_log(&self.store, from, writer).await? else {
                    // The rest of a file is blank, and the next one empty.
                    from = end;
                    continue;
                };
                from = range.end();
                // The range can reach beyond `end`.
                self.announce_level(writer, &mut announced).await?;
                self.send_range(writer, plain.as_ref(), range, held_from(from)).await?;
                continue;
            }

            tokio::select! {
                () = self.store.appended_beyond(from) => if self.store.appended_position() <= from {
                    return Err(LeaderError::Closed);
                },
                () = tokio::time::sleep(BEAT) => {
                    let confirmed = self.confirmed();
                    let held_from = held_from(from);
                    send(writer, &Frame::Beat { confirmed, held_from, end: from }).await?;
                }
            }
        }
    }

    async fn announce_level(
        &self,
        writer: &mut (impl AsyncWrite + Unpin),
        announced: &mut Level,
    ) -> std::io::Result<()> {
        let level = self.store.level();
        if std::mem::replace(announced, level) < level {
            send(writer, &Frame::Level(level)).await?;
        }
        Ok(())
    }

    /// Sends one frame of the log. If the log is truncated while the kernel still refers to its
    /// pages, the follower rejects the frame by its checksum.
    async fn send_range(
        &self,
        writer: &mut (impl AsyncWrite + Unpin),
        plain: Option<&OwnedFd>,
        range: LogRange,
        held_from: u64,
    ) -> std::io::Result<()> {
        let frame = Frame::Data { confirmed: self.confirmed(), held_from, range: range.clone() };
        if range.bytes.len() < SHARED_BYTES_MIN {
            return send(writer, &frame).await;
        }

        let (head, tail) = frame.encode_with(&|part| self.checksums.of(part.position, &part.bytes));
        let sent = plain.map_or(0, |socket| self.store.send_log(socket.as_fd(), &head, &range));
        let mut rest = head.freeze().chain(tail);
        rest.advance(sent);
        writer.write_all_buf(&mut rest).await?;
        // Tokio does not see the direct write, and this task must also read the acknowledgements.
        tokio::task::coop::consume_budget().await;
        writer.flush().await
    }

    /// Records the positions that a follower acknowledges.
    async fn receive_acks(
        &self,
        reader: &mut (impl AsyncReadExt + Unpin),
        mut input: BytesMut,
        id: i64,
        connection: u64,
    ) -> Result<(), LeaderError> {
        loop {
            let read = tokio::time::timeout(SILENCE_MAX, read_frame(reader, &mut input)).await;
            let Frame::Ack { received, synced, wanted, lacks_kept } =
                read.map_err(|_| LeaderError::Silent)??
            else {
                return Err(LeaderError::Unexpected);
            };

            if !self.record_received(id, connection, received) {
                return Ok(());
            }

            let progress = Progress { received, synced };
            let known = self.change(|set, now_ms| {
                set.set_lacks_kept(id, lacks_kept);
                set.acked(id, progress, now_ms)
            });
            if known.is_none() {
                return Err(LeaderError::Beyond { received });
            }
            if wanted > 0 {
                self.store.ask_holders(wanted);
            }
        }
    }
}

/// Reads the next records of the log. While they are read from the disk, the follower gets
/// heartbeats.
async fn read_log(
    store: &Arc<Store>,
    from: u64,
    writer: &mut (impl AsyncWrite + Unpin),
) -> Result<Option<LogRange>, LeaderError> {
    match store.log(from, DATA_BYTES_MAX, Access::Cached) {
        Err(CopyError::Cold) => {
            let store = store.clone();
            let read = move || store.log(from, DATA_BYTES_MAX, Access::Blocking);
            // `Frame::Beat` would say that the follower has the whole log. A follower ignores an
            // empty list.
            Ok(with_heartbeats(writer, &Frame::QueueEnds(Vec::new()), read).await??)
        }
        read => Ok(read?),
    }
}
