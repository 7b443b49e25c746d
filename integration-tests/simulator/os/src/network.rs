//! The simulated network.
//!
//! A program's socket is one end of a pair of Unix sockets, and the network has the other end. It reads what the program writes,
//! and writes that to the peer's pair after a delay. A listener is readable while its pair has a byte for a pending connection.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddrV4};
use std::os::fd::{AsRawFd as _, IntoRawFd as _, RawFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;

use crate::system::{self, checked};
use crate::threads::ProcessId;

/// The usual delay of a write, and that of one write in [`SLOW_ONE_IN`].
const DELAY_MICROS: std::ops::Range<u64> = 100..1500;
const SLOW_DELAY_MICROS: std::ops::Range<u64> = 5000..200_000;
const SLOW_ONE_IN: u32 = 200;
/// The pause before the next write to a socket whose buffer is full.
const FULL_PAUSE: Duration = Duration::from_millis(10);
const FIRST_FREE_PORT: u16 = 32_768;
/// Marks the events of programs' epoll descriptors. Other events have the id of a socket.
const POLLER: u64 = 1 << 63;

type SocketId = u64;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Addresses {
    pub(crate) local: SocketAddrV4,
    pub(crate) remote: SocketAddrV4,
}

#[derive(Debug)]
struct Socket {
    /// The network's end of the pair.
    end: UnixStream,
    process: ProcessId,
    addresses: Addresses,
    peer: Option<SocketId>,
    /// The connections that a listener has not accepted yet.
    pending: VecDeque<UnixStream>,
    /// The writes of the peer with their times of arrival. An empty one is the end of the stream.
    incoming: VecDeque<(Duration, Vec<u8>)>,
    has_sent_end: bool,
}

#[derive(Debug)]
pub(crate) struct Network {
    /// An epoll descriptor for the network's ends, and for the epoll descriptors of programs.
    poller: RawFd,
    sockets: BTreeMap<SocketId, Socket>,
    /// The sockets by the inode of the program's end, which outlives the network's end and is the same for a duplicate.
    inodes: BTreeMap<u64, (SocketId, Addresses)>,
    listeners: BTreeMap<SocketAddrV4, SocketId>,
    arrivals: BinaryHeap<Reverse<(Duration, SocketId)>>,
    /// The end of the stall from one host to another.
    stalls: BTreeMap<(Ipv4Addr, Ipv4Addr), Duration>,
    opened: u64,
    buffer: Vec<u8>,
    random: Xoshiro256PlusPlus,
}

impl Network {
    pub(crate) fn new(random: Xoshiro256PlusPlus) -> Self {
        // SAFETY: the function has no preconditions.
        let poller = checked(unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) });
        Self {
            poller: poller.expect("a descriptor is free"),
            sockets: BTreeMap::new(),
            inodes: BTreeMap::new(),
            listeners: BTreeMap::new(),
            arrivals: BinaryHeap::new(),
            stalls: BTreeMap::new(),
            opened: 0,
            buffer: vec![0; 1 << 20],
            random,
        }
    }

    pub(crate) fn open(&mut self, process: ProcessId, host: Ipv4Addr) -> io::Result<RawFd> {
        let port = FIRST_FREE_PORT + (self.opened % u64::from(FIRST_FREE_PORT)) as u16;
        let local = SocketAddrV4::new(host, port);
        Ok(self.add(process, Addresses { local, remote: local }, None)?.into_raw_fd())
    }

    fn add(
        &mut self,
        process: ProcessId,
        addresses: Addresses,
        peer: Option<SocketId>,
    ) -> io::Result<UnixStream> {
        let (own, end) = UnixStream::pair()?;
        own.set_nonblocking(true)?;
        end.set_nonblocking(true)?;

        self.opened += 1;
        self.watch(libc::EPOLL_CTL_ADD, end.as_raw_fd(), libc::EPOLLIN, self.opened);
        self.inodes.insert(inode(own.as_raw_fd())?, (self.opened, addresses));
        let socket = Socket {
            end,
            process,
            addresses,
            peer,
            pending: VecDeque::new(),
            incoming: VecDeque::new(),
            has_sent_end: false,
        };
        self.sockets.insert(self.opened, socket);
        Ok(own)
    }

    pub(crate) fn addresses(&self, socket: RawFd) -> io::Result<Addresses> {
        Ok(self.find(socket)?.1)
    }

    fn find(&self, socket: RawFd) -> io::Result<(SocketId, Addresses)> {
        let found = self.inodes.get(&inode(socket)?).copied();
        found.ok_or_else(|| io::Error::from_raw_os_error(libc::ENOTSOCK))
    }

    fn change_addresses(&mut self, socket: RawFd, addresses: Addresses) -> io::Result<()> {
        let (id, _) = self.find(socket)?;
        self.inodes.insert(inode(socket)?, (id, addresses));
        self.sockets.entry(id).and_modify(|socket| socket.addresses = addresses);
        Ok(())
    }

    pub(crate) fn bind(&mut self, socket: RawFd, port: u16) -> io::Result<()> {
        let mut addresses = self.addresses(socket)?;
        if port != 0 {
            addresses.local.set_port(port);
        }
        self.change_addresses(socket, addresses)
    }

    pub(crate) fn listen(&mut self, socket: RawFd) -> io::Result<()> {
        let (id, Addresses { local, .. }) = self.find(socket)?;
        if self.listener(local).is_some() {
            return Err(io::Error::from_raw_os_error(libc::EADDRINUSE));
        }
        self.listeners.insert(local, id);
        Ok(())
    }

    /// Returns the socket that listens at this address, unless its program has closed it.
    fn listener(&mut self, address: SocketAddrV4) -> Option<&mut Socket> {
        let socket = self.sockets.get_mut(self.listeners.get(&address)?)?;
        socket.end.read(&mut [0]).is_err().then_some(socket)
    }

    pub(crate) fn connect(&mut self, socket: RawFd, mut remote: SocketAddrV4) -> io::Result<()> {
        let (id, Addresses { local, .. }) = self.find(socket)?;
        if *remote.ip() == Ipv4Addr::LOCALHOST {
            remote.set_ip(*local.ip());
        }
        let refused = || io::Error::from_raw_os_error(libc::ECONNREFUSED);

        let process = self.listener(remote).ok_or_else(refused)?.process;
        let accepted = self.add(process, Addresses { local: remote, remote: local }, Some(id))?;
        let listener = self.listener(remote).ok_or_else(refused)?;
        listener.end.write_all(&[0]).map_err(|_| refused())?;
        listener.pending.push_back(accepted);

        self.sockets.entry(id).and_modify(|socket| socket.peer = Some(self.opened));
        self.change_addresses(socket, Addresses { local, remote })
    }

    pub(crate) fn accept(&mut self, listener: RawFd) -> io::Result<RawFd> {
        let mut byte = 0_u8;
        // SAFETY: the buffer has one byte.
        checked(unsafe { libc::read(listener, (&raw mut byte).cast(), 1) } as i32)?;

        let (id, _) = self.find(listener)?;
        let accepted = self.sockets.get_mut(&id).and_then(|socket| socket.pending.pop_front());
        Ok(accepted.expect("each byte stands for a connection").into_raw_fd())
    }

    pub(crate) fn watch_poller(&self, poller: RawFd) {
        let events = libc::EPOLLIN | libc::EPOLLET;
        self.watch(libc::EPOLL_CTL_ADD, poller, events, POLLER | poller as u64);
    }

    fn watch(&self, operation: i32, descriptor: RawFd, events: i32, token: u64) {
        let mut event = libc::epoll_event { events: events.cast_unsigned(), u64: token };
        // SAFETY: the event is valid.
        let result = unsafe { libc::epoll_ctl(self.poller, operation, descriptor, &raw mut event) };
        checked(result).expect("the descriptor is open");
    }

    /// Takes what programs have written, and calls `wake` for each epoll descriptor that has become ready.
    pub(crate) fn poll(&mut self, now: Duration, mut wake: impl FnMut(RawFd)) {
        const ROOM: usize = 256;

        let mut events = [libc::epoll_event { events: 0, u64: 0 }; ROOM];
        let mut has_more = true;
        while has_more {
            // SAFETY: the array has this many elements.
            let count =
                unsafe { libc::epoll_wait(self.poller, events.as_mut_ptr(), ROOM as i32, 0) };
            // A signal interrupts the call.
            let Ok(count) = usize::try_from(count) else { continue };
            has_more = count == ROOM;

            events[..count].sort_unstable_by_key(|event| event.u64);
            for event in &events[..count] {
                if event.u64 & POLLER == 0 {
                    let is_closed = event.events & libc::EPOLLHUP.cast_unsigned() != 0;
                    self.take_output(event.u64, is_closed, now);
                } else {
                    wake(event.u64 as RawFd);
                }
            }
        }
    }

    fn take_output(&mut self, id: SocketId, is_closed: bool, now: Duration) {
        let Some(socket) = self.sockets.get_mut(&id) else { return };
        let length = match socket.end.read(&mut self.buffer) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return,
            result => result.unwrap_or(0),
        };

        if length > 0 {
            self.send(id, self.buffer[..length].to_vec(), now);
        }
        if is_closed {
            self.close(id, now);
        } else if length == 0 {
            self.send(id, Vec::new(), now);
            // The end of the stream stays readable, so only the closing is of interest now.
            self.watch(libc::EPOLL_CTL_MOD, self.sockets[&id].end.as_raw_fd(), 0, id);
        }
    }

    fn send(&mut self, from: SocketId, bytes: Vec<u8>, now: Duration) {
        let Some(socket) = self.sockets.get_mut(&from).filter(|it| !it.has_sent_end) else {
            return;
        };
        socket.has_sent_end = bytes.is_empty();
        let Addresses { local, remote } = socket.addresses;
        let Some(to) = socket.peer else { return };
        let Some(peer) = self.sockets.get_mut(&to) else { return };

        let is_slow = self.random.random_ratio(1, SLOW_ONE_IN);
        let micros =
            self.random.random_range(if is_slow { SLOW_DELAY_MICROS } else { DELAY_MICROS });
        let stall = self.stalls.get(&(*local.ip(), *remote.ip()));
        let arrival = now.max(stall.copied().unwrap_or_default()) + Duration::from_micros(micros);
        let arrival = arrival.max(peer.incoming.back().map_or(now, |(earlier, _)| *earlier));
        peer.incoming.push_back((arrival, bytes));
        self.arrivals.push(Reverse((arrival, to)));
    }

    fn close(&mut self, id: SocketId, now: Duration) {
        self.send(id, Vec::new(), now);
        self.sockets.remove(&id);
    }

    pub(crate) fn next_arrival(&self) -> Option<Duration> {
        self.arrivals.peek().map(|Reverse((time, _))| *time)
    }

    /// Delivers the bytes that are due, and returns whether there were any.
    pub(crate) fn deliver(&mut self, now: Duration) -> bool {
        let mut has_delivered = false;
        while let Some(&Reverse((time, id))) = self.arrivals.peek()
            && time <= now
        {
            self.arrivals.pop();
            has_delivered = true;
            self.deliver_to(id, now);
        }
        has_delivered
    }

    fn deliver_to(&mut self, id: SocketId, now: Duration) {
        let Some(socket) = self.sockets.get_mut(&id) else { return };
        while let Some((time, mut bytes)) = socket.incoming.pop_front_if(|(time, _)| *time <= now) {
            if bytes.is_empty() {
                // The program may have closed its end already.
                let _ = socket.end.shutdown(Shutdown::Write);
                return;
            }

            let written = match socket.end.write(&bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                result => result.unwrap_or(bytes.len()),
            };
            if written < bytes.len() {
                socket.incoming.push_front((time, bytes.split_off(written)));
                self.arrivals.push(Reverse((now + FULL_PAUSE, id)));
                return;
            }
        }
    }

    pub(crate) fn stall(&mut self, from: Ipv4Addr, to: Ipv4Addr, until: Duration) {
        let end = self.stalls.entry((from, to)).or_default();
        *end = until.max(*end);
    }

    pub(crate) fn disconnect(&mut self, one: Ipv4Addr, other: Ipv4Addr) {
        self.sockets.retain(|_, socket| {
            let hosts = (*socket.addresses.local.ip(), *socket.addresses.remote.ip());
            socket.peer.is_none() || (hosts != (one, other) && hosts != (other, one))
        });
    }

    pub(crate) fn close_all(&mut self, process: ProcessId, now: Duration) {
        let own = self.sockets.iter().filter(|(_, socket)| socket.process == process);
        for id in Vec::from_iter(own.map(|(id, _)| *id)) {
            self.close(id, now);
        }
    }
}

fn inode(descriptor: RawFd) -> io::Result<u64> {
    Ok(system::status(descriptor)?.st_ino)
}
