//! A network link to a cluster on loopback, with a delay and with cuts.
//!
//! The link relays a nameserver or a proxy. It replaces the addresses in their replies with further relays, so a client
//! that starts at [`Link::address`] also reaches the brokers through the link.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use anyhow::Result;
use remoting::clock;

const PIECE_BYTES: usize = 64 * 1024;
/// The most pieces in flight in one direction of one connection.
const PIECES_MAX: usize = 1024;
/// An address in a JSON reply is this text and five digits. A relay's port also has five, so frames keep their length.
const LOOPBACK: &[u8] = b"\"127.0.0.1:";
const PORT_DIGITS: usize = 5;

/// All connections through the link are closed when it is dropped.
#[derive(Debug)]
pub struct Link {
    /// The address that replaces the server's.
    pub address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    one_way: Duration,
    state: Mutex<State>,
    changed: Condvar,
    received_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    is_cut: bool,
    is_closed: bool,
    /// Connections of an earlier epoch carry nothing.
    epoch: u64,
    /// The port of the relay for each port of the cluster.
    relays: BTreeMap<u16, u16>,
    next_connection: u64,
    connections: BTreeMap<u64, [TcpStream; 2]>,
}

impl Link {
    /// Opens a link to a nameserver or a proxy. Each direction takes half of `round_trip`.
    pub fn new(server: SocketAddr, round_trip: Duration) -> Result<Self> {
        Self::open(server, round_trip, true)
    }

    /// Opens a link that replaces no addresses: for replication, or for gRPC clients, whose routes name the address that
    /// they have dialled.
    pub fn transparent(server: SocketAddr, round_trip: Duration) -> Result<Self> {
        Self::open(server, round_trip, false)
    }

    fn open(server: SocketAddr, round_trip: Duration, has_routes: bool) -> Result<Self> {
        let shared = Arc::new(Shared {
            one_way: round_trip / 2,
            state: Mutex::default(),
            changed: Condvar::new(),
            received_bytes: AtomicU64::new(0),
        });
        let port = shared.relay(server.port(), has_routes)?;
        Ok(Self { address: (Ipv4Addr::LOCALHOST, port).into(), shared })
    }

    /// Stops all traffic without closing a connection. New connections are accepted and get no reply.
    pub fn cut(&self) {
        self.shared.change(|state| state.is_cut = true);
    }

    /// Ends a cut. The bytes that were sent meanwhile arrive late, as they do after retransmissions.
    pub fn heal(&self) {
        self.shared.change(|state| state.is_cut = false);
    }

    /// Ends a cut like a firewall that has lost its state: the existing connections stay open and silent.
    pub fn heal_for_new_connections(&self) {
        self.shared.change(|state| (state.is_cut, state.epoch) = (false, state.epoch + 1));
    }

    /// Closes all connections. The bytes in flight are lost.
    pub fn reset(&self) {
        self.shared.change(|state| {
            state.epoch += 1;
            std::mem::take(&mut state.connections).values().for_each(close);
        });
    }

    /// The bytes that the cluster has sent into the link.
    pub fn received_bytes(&self) -> u64 {
        self.shared.received_bytes.load(Ordering::Relaxed)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.shared.change(|state| state.is_closed = true);
        self.reset();
        let ports: Vec<u16> = self.shared.state().relays.values().copied().collect();
        for port in ports {
            // This wakes the listener's thread, which then ends.
            let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, port));
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changed.notify_all();
    }

    /// Returns the port of the relay for a server, and starts the relay if there is none.
    fn relay(self: &Arc<Self>, server_port: u16, has_routes: bool) -> io::Result<u16> {
        let mut state = self.state();
        if let Some(port) = state.relays.get(&server_port) {
            return Ok(*port);
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let port = listener.local_addr()?.port();
        let shared = self.clone();
        state.relays.insert(server_port, port);
        spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !shared.state().is_closed) {
                let shared = shared.clone();
                spawn(move || shared.serve(client, server_port, has_routes));
            }
        });
        Ok(port)
    }

    fn serve(self: &Arc<Self>, client: TcpStream, port: u16, has_routes: bool) -> io::Result<()> {
        let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let streams = [client.try_clone()?, server.try_clone()?];
        let mut state = self.state();
        let id = state.next_connection;
        let epoch = state.epoch;
        state.next_connection += 1;
        state.connections.insert(id, streams);
        drop(state);
        std::thread::scope(|scope| {
            for (from, to, is_reply) in [(&client, &server, false), (&server, &client, true)] {
                let (sender, pieces) = sync_channel(PIECES_MAX);
                scope.spawn(move || self.read(from, &sender, is_reply, is_reply && has_routes));
                scope.spawn(move || self.write(pieces, to, id, epoch));
            }
        });
        Ok(())
    }

    fn read(
        self: &Arc<Self>,
        mut from: &TcpStream,
        pieces: &SyncSender<(Instant, Vec<u8>)>,
        is_reply: bool,
        has_routes: bool,
    ) -> io::Result<()> {
        let mut buffer = vec![0; PIECE_BYTES];
        loop {
            let piece = if has_routes {
                self.read_frame(from)?
            } else {
                let count = from.read(&mut buffer)?;
                buffer[..count].to_vec()
            };
            if is_reply {
                self.received_bytes.fetch_add(piece.len() as u64, Ordering::Relaxed);
            }
            if piece.is_empty() || pieces.send((clock::instant() + self.one_way, piece)).is_err() {
                return Ok(());
            }
        }
    }

    /// Reads one remoting frame, and replaces the addresses in it.
    fn read_frame(self: &Arc<Self>, mut from: &TcpStream) -> io::Result<Vec<u8>> {
        let mut length = [0; 4];
        from.read_exact(&mut length)?;
        let mut frame = length.to_vec();
        from.take(u32::from_be_bytes(length).into()).read_to_end(&mut frame)?;
        for end in LOOPBACK.len()..frame.len().saturating_sub(PORT_DIGITS) {
            if frame[end - 1] == b':' && frame[..end].ends_with(LOOPBACK) {
                let digits = &mut frame[end..end + PORT_DIGITS];
                if let Some(port) = str::from_utf8(digits).ok().and_then(|it| it.parse().ok()) {
                    digits.copy_from_slice(format!("{:05}", self.relay(port, false)?).as_bytes());
                }
            }
        }
        Ok(frame)
    }

    /// Delivers each piece when it is due, and closes the connection after the last one.
    fn write(&self, pieces: Receiver<(Instant, Vec<u8>)>, mut to: &TcpStream, id: u64, epoch: u64) {
        for (due, piece) in pieces {
            sleep(due.saturating_duration_since(clock::instant()));
            if self.carries(epoch) && to.write_all(&piece).is_err() {
                break;
            }
        }
        if self.carries(epoch) {
            self.state().connections.remove(&id).iter().for_each(close);
        }
    }

    /// Waits for the end of a cut, and returns whether a connection of this epoch still works.
    fn carries(&self, epoch: u64) -> bool {
        let state = self.changed.wait_while(self.state(), |it| it.is_cut && it.epoch == epoch);
        state.unwrap_or_else(PoisonError::into_inner).epoch == epoch
    }
}

fn close(streams: &[TcpStream; 2]) {
    for stream in streams {
        // The peer may have closed it.
        let _ = stream.shutdown(Shutdown::Both);
    }
}
