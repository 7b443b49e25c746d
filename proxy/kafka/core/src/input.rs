//! Reads the frames of a connection.
//!
//! The Produce requests that have arrived are served together, so the buffer of a busy producer
//! grows until it holds all that the socket has. Frames are slices of the buffer, whose memory is
//! used again once they are dropped.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;
use remoting::budget::{Purpose, Reservation, UNCOUNTED_BYTES_MAX, Upload};
use remoting::clock;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::{timeout, timeout_at};

/// Limit (Kafka): Idle time of a connection.
///
/// Java closes its own idle connections after nine minutes.
const IDLE_MAX: Duration = Duration::from_secs(600);
/// The time limit for the rest of a request, and for writing a response.
pub(crate) const TRANSFER_MAX: Duration = Duration::from_secs(120);
const SMALL_BYTES: usize = UNCOUNTED_BYTES_MAX;
/// The sizes to which the buffer can grow.
const LARGE_BYTES: [usize; 2] = [256 << 10, 2 << 20];
/// A large buffer is released after this time without need.
const LARGE_KEPT_FOR: Duration = Duration::from_secs(2);
const PRODUCE: [u8; 2] = (ApiKey::Produce as i16).to_be_bytes();

#[derive(Debug)]
pub(crate) struct Input {
    buffer: BytesMut,
    /// The size of the buffer's allocation.
    size: usize,
    large: Option<Large>,
}

#[derive(Debug)]
struct Large {
    _reservation: Reservation,
    /// The last time at which a smaller buffer would have been too small.
    needed_at: Instant,
}

impl Input {
    pub(crate) fn new() -> Self {
        Self { buffer: BytesMut::new(), size: SMALL_BYTES, large: None }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Waits for the next frame, and removes its length.
    pub(crate) async fn length(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> io::Result<usize> {
        if let Some(Large { needed_at, .. }) = self.large {
            let release_at = needed_at + LARGE_KEPT_FOR;
            if let Ok(filled) = timeout_at(release_at.into(), self.fill(stream, 4)).await {
                return filled.map(|()| self.buffer.get_u32() as usize);
            }
            *self = Self { buffer: BytesMut::from(&self.buffer[..]), ..Self::new() };
        }

        timeout(IDLE_MAX, self.fill(stream, 4)).await??;
        Ok(self.buffer.get_u32() as usize)
    }

    /// Reads the frame behind its length. If it is a Produce request of a client that `is_admitted`,
    /// this also reads what else has arrived.
    pub(crate) async fn frame(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        length: usize,
        is_admitted: bool,
    ) -> io::Result<(Bytes, Reservation)> {
        if self.buffer.len() < PRODUCE.len() {
            timeout(TRANSFER_MAX, self.fill(stream, length.min(PRODUCE.len()))).await??;
        }
        let is_produce = is_admitted && self.buffer.starts_with(&PRODUCE);

        if length > self.buffer.len() {
            let fits = length <= SMALL_BYTES
                || is_produce && (length <= self.size || self.grow_to(length));
            if !fits {
                return Box::pin(self.large_frame(stream, length)).await;
            }
            timeout(TRANSFER_MAX, self.fill(stream, length)).await??;
        }
        if is_produce {
            self.read_available(stream).await;
        }

        let mut frame = self.buffer.split_to(length).freeze();
        if !is_produce && self.large.is_some() {
            // Other requests can be kept for a long time, and would keep the whole buffer.
            frame = Bytes::copy_from_slice(&frame);
        }
        Ok((frame, Reservation::default()))
    }

    /// Removes the next frame if it is a complete Produce request, and returns it without its length.
    pub(crate) fn take_produce(&mut self) -> Option<Bytes> {
        let (length, rest) = self.buffer.split_first_chunk()?;
        let length = u32::from_be_bytes(*length) as usize;
        if !rest.get(..length)?.starts_with(&PRODUCE) {
            return None;
        }

        self.buffer.advance(size_of::<u32>());
        Some(self.buffer.split_to(length).freeze())
    }

    /// Reads a limited number of bytes while a request is served. Fails if the client leaves.
    pub(crate) async fn watch(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
        while self.buffer.len() < SMALL_BYTES {
            self.fill(stream, self.buffer.len() + 1).await?;
        }
        Ok(())
    }

    /// Reads until the buffer has `length` bytes, which must not exceed its size.
    async fn fill(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        length: usize,
    ) -> io::Result<()> {
        while self.buffer.len() < length {
            if self.buffer.capacity() < length {
                if !self.rewind() {
                    self.reallocate();
                }
            } else if self.buffer.len() <= SMALL_BYTES {
                // Moving a few bytes costs less than a read that ends at the end of the buffer.
                self.rewind();
            }
            if stream.read_buf(&mut self.buffer).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }

    /// Reads without waiting, until the buffer is full and cannot grow. After an error, the requests
    /// so far are served, and the next read fails.
    async fn read_available(&mut self, stream: &mut (impl AsyncRead + Unpin)) {
        poll_fn(|task| {
            while self.has_room()
                && let Poll::Ready(Ok(1..)) = pin!(stream.read_buf(&mut self.buffer)).poll(task)
            {
            }
            Poll::Ready(())
        })
        .await;

        if let Some(large) = &mut self.large
            && self.buffer.len() > self.size / 8
        {
            large.needed_at = clock::instant();
        }
    }

    /// Whether another byte fits into the buffer, which is rewound or enlarged if necessary.
    fn has_room(&mut self) -> bool {
        let length = self.buffer.len();
        length < self.buffer.capacity()
            || length < self.size && self.rewind()
            || self.grow_to(self.size + 1)
    }

    /// Moves the bytes to the start of the allocation, if that is possible in place.
    fn rewind(&mut self) -> bool {
        self.buffer.try_reclaim(self.size.saturating_sub(self.buffer.len()))
    }

    fn reallocate(&mut self) {
        let mut buffer = BytesMut::with_capacity(self.size);
        buffer.extend_from_slice(&self.buffer);
        self.buffer = buffer;
    }

    /// Returns false if the buffer cannot have this size, or if the budget has no room.
    fn grow_to(&mut self, bytes: usize) -> bool {
        let size = LARGE_BYTES.into_iter().find(|size| *size >= bytes);
        let Some(size) = size.filter(|size| Purpose::Buffers.has_room(*size)) else { return false };
        let Some(reservation) = Purpose::Buffers.try_reserve(size) else { return false };

        self.large = Some(Large { _reservation: reservation, needed_at: clock::instant() });
        self.size = size;
        self.reallocate();
        true
    }

    /// Waits for memory, and reads a frame into an allocation of its own.
    async fn large_frame(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        length: usize,
    ) -> io::Result<(Bytes, Reservation)> {
        let mut upload = Upload::new(Purpose::ProxyRequests.reserve(length).await);
        let mut frame = Vec::with_capacity(length);
        frame.extend_from_slice(&std::mem::replace(self, Self::new()).buffer);

        let reading = poll_fn(|task| {
            while frame.len() < length {
                let read = pin!(stream.read_buf(&mut frame)).poll(task)?;
                match read {
                    Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                    Poll::Ready(_) => {}
                    Poll::Pending => {
                        let stalled = upload.poll_stalled(task, frame.len());
                        return stalled.map(|stalled| Err(io::Error::other(stalled)));
                    }
                }
            }
            Poll::Ready(Ok(()))
        });
        timeout(TRANSFER_MAX, reading).await??;
        Ok((frame.into(), upload.finish()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    fn framed(key: ApiKey, length: usize, filler: u8) -> Vec<u8> {
        let mut frame = [&(length as u32).to_be_bytes()[..], &(key as i16).to_be_bytes()].concat();
        frame.resize(4 + length, filler);
        frame
    }

    /// The frames that are served together.
    async fn round(input: &mut Input, stream: &mut (impl AsyncRead + Unpin)) -> Vec<Bytes> {
        let length = input.length(stream).await.unwrap();
        let (first, _) = input.frame(stream, length, true).await.unwrap();
        let is_produce = first.starts_with(&PRODUCE);

        let mut frames = vec![first];
        frames.extend(std::iter::from_fn(|| is_produce.then(|| input.take_produce())?));
        frames
    }

    #[tokio::test]
    async fn frames_of_any_size_arrive_unchanged_in_pieces_of_any_size() {
        let sizes =
            [10, 32 << 10, 100, (32 << 10) + 1, 300_000, 17, 2 << 20, (2 << 20) + 1, 16_000];
        let keys = [ApiKey::Produce, ApiKey::Produce, ApiKey::Produce, ApiKey::Fetch];
        let frames =
            Vec::from_iter((0..36).map(|at| framed(keys[at % 4], sizes[at % 9], at as u8)));

        for piece in [1021, 70_001, 5 << 20] {
            let (mut client, mut stream) = tokio::io::duplex(piece);
            let bytes = frames.concat();
            tokio::spawn(async move { client.write_all(&bytes).await });

            let mut input = Input::new();
            let mut count = 0;
            while count < frames.len() {
                for frame in round(&mut input, &mut stream).await {
                    assert!(frame == frames[count][4..], "frame {count} in pieces of {piece}");
                    count += 1;
                }
            }
        }
    }

    #[tokio::test]
    async fn a_backlog_of_produce_requests_is_read_in_few_rounds() {
        let bytes = framed(ApiKey::Produce, 16 << 10, 1).repeat(1000);
        let mut stream = &bytes[..];
        let mut input = Input::new();

        let mut counts = Vec::new();
        while counts.iter().sum::<usize>() < 1000 {
            counts.push(round(&mut input, &mut stream).await.len());
        }
        assert!(counts.len() <= 10, "{counts:?}");
    }
}
