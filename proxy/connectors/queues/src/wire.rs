//! A buffered connection that reads and writes at the same time, without a background task.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use connector::{SinkError, Stream};
use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWrite};

const READ_BYTES: usize = 64 * 1024;
/// The time for which a server that owes an answer may send nothing.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(90);

#[derive(Debug)]
pub(crate) struct Wire {
    stream: Box<dyn Stream>,
    pub(crate) input: BytesMut,
    pub(crate) output: BytesMut,
    /// The number of bytes that are dropped when they arrive.
    unwanted: usize,
}

/// Reads the fields of a packet. A packet that is too short is an error.
#[derive(Debug)]
pub(crate) struct Fields(pub(crate) Bytes);

impl Wire {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Self {
        Self { stream, input: BytesMut::new(), output: BytesMut::new(), unwanted: 0 }
    }

    /// A wire without a server that has received `input`.
    pub(crate) fn recorded(input: &[u8]) -> Self {
        Self { input: BytesMut::from(input), ..Self::new(Box::new(tokio::io::empty())) }
    }

    pub(crate) fn put(&mut self, bytes: &[u8]) {
        self.output.extend_from_slice(bytes);
    }

    /// Drops the next `count` bytes of input, including those that have not arrived yet.
    pub(crate) fn discard(&mut self, count: usize) {
        let present = count.min(self.input.len());
        self.input.advance(present);
        self.unwanted = count - present;
    }

    /// Writes the output, and returns when input has arrived. Without `reads`, it returns only an error. This is safe
    /// to cancel.
    pub(crate) async fn transfer(&mut self, reads: bool) -> Result<(), SinkError> {
        let count = std::future::poll_fn(|context| {
            // A server that closes the connection often sends the reason first, so input has priority over an error.
            let written = self.poll_output(context);
            if reads {
                self.input.reserve(READ_BYTES / 4);
                let read = std::pin::pin!(self.stream.read_buf(&mut self.input)).poll(context);
                if read.is_ready() {
                    return read;
                }
            }
            ready!(written)?;
            Poll::Pending
        });
        if count.await.map_err(broken)? == 0 {
            return Err(SinkError::retryable("the server closed the connection"));
        }
        self.discard(self.unwanted);
        Ok(())
    }

    /// Like [`Self::transfer`], with a time limit.
    pub(crate) async fn receive(&mut self) -> Result<(), SinkError> {
        tokio::time::timeout(SILENCE_MAX, self.transfer(true)).await.map_err(|_| silent())?
    }

    pub(crate) async fn flush(&mut self) -> Result<(), SinkError> {
        let written = std::future::poll_fn(|context| self.poll_output(context));
        tokio::time::timeout(SILENCE_MAX, written).await.map_err(|_| silent())?.map_err(broken)
    }

    /// Whether an idle connection is still open, as far as that is known without waiting.
    pub(crate) fn is_open(&mut self) -> bool {
        while self.input.len() < READ_BYTES {
            match self.transfer(true).now_or_never() {
                None => return true,
                Some(Ok(())) => {}
                Some(Err(_)) => break,
            }
        }
        false
    }

    fn poll_output(&mut self, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        while !self.output.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.output))? {
                0 => return Poll::Ready(Err(std::io::ErrorKind::WriteZero.into())),
                count => self.output.advance(count),
            }
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

impl Fields {
    pub(crate) fn take(&mut self, count: usize) -> Result<Bytes, SinkError> {
        if count > self.0.len() {
            return Err(malformed());
        }
        Ok(self.0.split_to(count))
    }

    /// An unsigned big-endian number of `width` bytes.
    pub(crate) fn number(&mut self, width: usize) -> Result<u64, SinkError> {
        Ok(self.take(width)?.get_uint(width))
    }

    /// Bytes that follow their length, which has `width` bytes.
    pub(crate) fn sized(&mut self, width: usize) -> Result<Bytes, SinkError> {
        let count = self.number(width)?;
        self.take(count as usize)
    }
}

pub(crate) fn malformed() -> SinkError {
    SinkError::retryable(
        "the server's answer does not follow the protocol; check the scheme and the port in `url`",
    )
}

pub(crate) fn silent() -> SinkError {
    SinkError::retryable(format!("the server sent nothing for {} seconds", SILENCE_MAX.as_secs()))
}

fn broken(error: std::io::Error) -> SinkError {
    SinkError::retryable(format!("the connection to the server failed: {error}"))
}

/// A wire that has received `input`, and the server's end of it.
#[cfg(test)]
pub(crate) fn wire_with(input: &[u8]) -> (Wire, tokio::io::DuplexStream) {
    let (ours, theirs) = tokio::io::duplex(1024);
    let mut wire = Wire::new(Box::new(ours));
    wire.input.extend_from_slice(input);
    (wire, theirs)
}
