//! The floor of a workload: a bare loop that makes a broker's system calls on as many bytes, and does nothing else.
//!
//! The server is one thread. Requests and replies have fixed sizes, so it finds their ends by counting bytes.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use remoting::clock;
use rustix::time::{ClockId, clock_gettime};

use super::disk::RECORD_BYTES;
use super::poll::Poll;

/// The size of a reply without messages, and of a pull request, with binary headers.
const HEADER_BYTES: usize = 200;
const READ_BYTES: usize = 256 * 1024;
/// The size of a log file. The loop continues in a new file, as a broker does.
const FILE_BYTES: u64 = 1 << 30;
/// Pulled messages come from this much memory, which is more than the processor's caches hold.
const BACKLOG_BYTES: usize = 256 << 20;
/// Without synchronous flushes, the log is flushed whenever it has grown by this much.
const FLUSH_BYTES: u64 = 64 << 20;
const SILENCE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    pub(super) connections: usize,
    /// Requests in flight on each connection.
    pub(super) depth: usize,
    pub(super) exchange: Exchange,
    /// The client's pause before each request.
    pub(super) pause: Duration,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Exchange {
    /// Each request is appended to the log. With `sync`, it is flushed before the reply.
    Send { sync: bool },
    /// Each request is appended to the log, and the reply contains the message.
    Relay,
    /// Each reply contains this number of messages from memory.
    Pull { batch: usize },
}

impl Exchange {
    fn request_bytes(self) -> usize {
        match self {
            Self::Send { .. } | Self::Relay => RECORD_BYTES,
            Self::Pull { .. } => HEADER_BYTES,
        }
    }

    fn reply_bytes(self) -> usize {
        match self {
            Self::Send { .. } => HEADER_BYTES,
            Self::Relay => HEADER_BYTES + RECORD_BYTES,
            Self::Pull { batch } => HEADER_BYTES + batch * RECORD_BYTES,
        }
    }

    fn messages(self) -> usize {
        match self {
            Self::Send { .. } | Self::Relay => 1,
            Self::Pull { batch } => batch,
        }
    }
}

/// Runs the load for `seconds` or until `messages_max`. Returns the server's CPU time for a message, in microseconds.
pub(super) fn measure(load: Load, dir: &Path, seconds: f64, messages_max: u64) -> Result<f64> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut clients = Vec::new();
    let mut accepted = Vec::new();
    for _ in 0..load.connections {
        clients.push(TcpStream::connect(listener.local_addr()?)?);
        accepted.push(listener.accept()?.0);
    }
    let client = End::new(clients, load.exchange.reply_bytes())?;
    let dir = dir.join(format!("floor-{}", std::process::id()));
    fs::create_dir_all(&dir)?;
    let outcome = thread::scope(|scope| {
        let serving = scope.spawn(|| serve(accepted, load.exchange, &dir));
        let sent = request(client, load, seconds, messages_max);
        let cost = serving.join().map_err(|_| anyhow!("the server of the floor panicked"))?;
        cost.and_then(|cost| sent.map(|()| cost))
    });
    fs::remove_dir_all(&dir)?;
    outcome
}

fn request(mut client: End, load: Load, seconds: f64, messages_max: u64) -> Result<()> {
    let request_bytes = load.exchange.request_bytes();
    let requests = vec![b'r'; load.depth * request_bytes];
    (0..load.connections).try_for_each(|number| client.write(number, &requests))?;
    let start = clock::instant();
    let mut ready = Vec::new();
    let mut in_flight = load.connections * load.depth;
    let mut messages = 0;
    while in_flight > 0 {
        client.wait(&mut ready)?;
        let is_over = start.elapsed().as_secs_f64() >= seconds || messages >= messages_max;
        for &number in &ready {
            let replies = client.read(number)?.context("the server of the floor failed")?;
            messages += (replies * load.exchange.messages()) as u64;
            if is_over {
                in_flight -= replies;
            } else {
                thread::sleep(load.pause);
                client.write(number, &requests[..replies * request_bytes])?;
            }
        }
    }
    Ok(())
}

/// Answers until the client closes a connection.
fn serve(streams: Vec<TcpStream>, exchange: Exchange, dir: &Path) -> Result<f64> {
    let mut server = End::new(streams, exchange.request_bytes())?;
    let is_pull = matches!(exchange, Exchange::Pull { .. });
    let backlog = vec![b'r'; if is_pull { BACKLOG_BYTES } else { READ_BYTES * 2 }];
    let mut log = Log { file: Log::create(dir, 0)?, dir, written: 0, flushed: 0 };
    let mut ready = Vec::new();
    let mut answers = Vec::new();
    let start = thread_cpu_seconds();
    let mut served = 0;
    let mut cursor = 0;
    loop {
        server.wait(&mut ready)?;
        for &number in &ready {
            let Some(requests) = server.read(number)? else {
                let messages = (served * exchange.messages()).max(1);
                return Ok((thread_cpu_seconds() - start) * 1e6 / messages as f64);
            };
            if !is_pull && requests > 0 {
                log.append(&server.buffer[..requests * RECORD_BYTES])?;
            }
            answers.push((number, requests * exchange.reply_bytes()));
            served += requests;
        }
        log.flush_beyond(match exchange {
            Exchange::Send { sync: true } => 0,
            _ => FLUSH_BYTES,
        })?;
        for (number, bytes) in answers.drain(..) {
            if !is_pull || cursor + bytes > backlog.len() {
                cursor = 0;
            }
            server.write(number, &backlog[cursor..cursor + bytes])?;
            cursor += bytes;
        }
    }
}

fn thread_cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// One end of all connections.
struct End {
    poll: Poll,
    streams: Vec<TcpStream>,
    /// For each connection, the number of bytes that were read of an incomplete frame.
    partial: Vec<usize>,
    frame_bytes: usize,
    buffer: Vec<u8>,
}

impl End {
    fn new(streams: Vec<TcpStream>, frame_bytes: usize) -> io::Result<Self> {
        let poll = Poll::new()?;
        for (number, stream) in streams.iter().enumerate() {
            stream.set_nodelay(true)?;
            poll.add(stream, number)?;
        }
        let partial = vec![0; streams.len()];
        let buffer = vec![0; READ_BYTES + RECORD_BYTES];
        Ok(Self { poll, streams, partial, frame_bytes, buffer })
    }

    fn wait(&mut self, ready: &mut Vec<usize>) -> Result<()> {
        self.poll.wait(SILENCE_MAX, ready)?;
        ensure!(!ready.is_empty(), "the floor received nothing for {SILENCE_MAX:?}");
        Ok(())
    }

    /// Reads once, and returns the number of frames that this completes. Returns `None` if the connection is closed.
    fn read(&mut self, number: usize) -> io::Result<Option<usize>> {
        let bytes = match self.streams[number].read(&mut self.buffer[..READ_BYTES]) {
            Ok(0) => return Ok(None),
            Ok(bytes) => bytes + self.partial[number],
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Some(0)),
            Err(error) => return Err(error),
        };
        self.partial[number] = bytes % self.frame_bytes;
        Ok(Some(bytes / self.frame_bytes))
    }

    fn write(&mut self, number: usize, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.streams[number].write(bytes) {
                Ok(written) => bytes = &bytes[written..],
                // The other end never stops reading, so the socket is full only for a moment.
                Err(error) if error.kind() == ErrorKind::WouldBlock => thread::yield_now(),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

struct Log<'a> {
    dir: &'a Path,
    file: File,
    written: u64,
    flushed: u64,
}

impl Log<'_> {
    fn create(dir: &Path, base: u64) -> io::Result<File> {
        let file = File::create(dir.join(base.to_string()))?;
        machine::file::reserve(&file, FILE_BYTES)?;
        Ok(file)
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.written % FILE_BYTES + bytes.len() as u64 >= FILE_BYTES {
            self.flush_beyond(0)?;
            self.written = self.written.next_multiple_of(FILE_BYTES);
            (self.file, self.flushed) = (Self::create(self.dir, self.written)?, self.written);
        }
        self.file.write_all_at(bytes, self.written % FILE_BYTES)?;
        self.written += bytes.len() as u64;
        Ok(())
    }

    /// Flushes the log if more than `bytes` are not yet flushed.
    fn flush_beyond(&mut self, bytes: u64) -> io::Result<()> {
        if self.written - self.flushed > bytes {
            self.file.sync_data()?;
            self.flushed = self.written;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_exchange_has_a_cost_and_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        for exchange in
            [Exchange::Send { sync: true }, Exchange::Relay, Exchange::Pull { batch: 32 }]
        {
            let load = Load { connections: 2, depth: 3, exchange, pause: Duration::ZERO };
            let cost = measure(load, dir.path(), 60.0, 100).unwrap();
            assert!(cost > 0.0 && cost.is_finite(), "{exchange:?} costs {cost}");
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
        }
    }
}
