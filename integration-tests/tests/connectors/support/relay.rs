//! A TCP relay on loopback that counts connections, and can cut or stall them.
//!
//! Unlike `integration_tests::link`, it never changes the bytes.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::spawn;

/// All connections are closed when the relay is dropped.
pub(crate) struct Relay {
    /// The port that replaces the server's.
    pub(crate) port: u16,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    is_cut: bool,
    holds_replies: bool,
    is_dropped: bool,
    accepted: usize,
    streams: Vec<TcpStream>,
}

impl Relay {
    pub(crate) fn to(server_port: u16) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let relay = Self { port: listener.local_addr().unwrap().port(), shared: Arc::default() };
        let shared = Arc::clone(&relay.shared);
        spawn(move || {
            for client in listener.incoming().flatten() {
                let mut state = shared.state.lock().unwrap();
                if state.is_dropped {
                    return;
                }
                state.accepted += 1;
                if !state.is_cut
                    && let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, server_port))
                {
                    shared.pass(&client, &server, |_| false);
                    shared.pass(&server, &client, |state| state.holds_replies);
                    state.streams.extend([client, server]);
                }
            }
        });
        relay
    }

    /// The number of connections that clients have opened.
    pub(crate) fn connections(&self) -> usize {
        self.shared.state.lock().unwrap().accepted
    }

    /// Closes all connections, and closes new ones at once until [`Self::heal`]. Bytes that a stall holds are lost.
    pub(crate) fn cut(&self) {
        self.change(|state| {
            (state.is_cut, state.holds_replies) = (true, false);
            for stream in state.streams.drain(..) {
                let _ = stream.shutdown(Shutdown::Both);
            }
        });
    }

    /// Passes requests to the server, but holds its replies.
    pub(crate) fn stall_replies(&self) {
        self.change(|state| state.holds_replies = true);
    }

    /// Ends a cut or a stall.
    pub(crate) fn heal(&self) {
        self.change(|state| (state.is_cut, state.holds_replies) = (false, false));
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.shared.state.lock().unwrap());
        self.shared.changed.notify_all();
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.change(|state| state.is_dropped = true);
        self.cut();
        // This wakes the listener's thread, which then ends.
        let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
    }
}

impl Shared {
    /// Copies bytes in a new thread until one side ends.
    fn pass(self: &Arc<Self>, from: &TcpStream, to: &TcpStream, is_held: fn(&State) -> bool) {
        let mut from = from.try_clone().unwrap();
        let mut to = to.try_clone().unwrap();
        let shared = Arc::clone(self);
        spawn(move || {
            let _ = to.set_nodelay(true);
            let mut buffer = vec![0; 64 << 10];
            loop {
                let count = from.read(&mut buffer).unwrap_or(0);
                drop(
                    shared.changed.wait_while(shared.state.lock().unwrap(), |state| is_held(state)),
                );
                if count == 0 || to.write_all(&buffer[..count]).is_err() {
                    break;
                }
            }
            let _ = to.shutdown(Shutdown::Both);
        });
    }
}
