//! Limits the bytes of requests in memory over all connections: those being received and those being served. HTTP/2 limits
//! only unread data.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::time::Sleep;
use tonic::Status;

use crate::http2::stream::RequestBody;

/// All requests together; one alone may be larger if that is configured.
const READING_BYTES_MAX: usize = 512 * 1024 * 1024;
/// So many bytes of each message are not counted: most have no more.
const UNCOUNTED_BYTES: usize = 4 * 1024;
/// What stands before each message: whether it is compressed, and its length.
pub(crate) const PREFIX_BYTES: usize = 5;
/// How long a message that is counted may take to arrive, so that nobody keeps others out with what never ends.
const ARRIVES_WITHIN: Duration = Duration::from_secs(120);

/// What is read, in bytes.
#[derive(Debug)]
pub struct Reading {
    bytes: AtomicUsize,
    bytes_max: usize,
}

/// What one request has of it; given back in the end.
#[derive(Debug)]
pub struct Share {
    of: Arc<Reading>,
    bytes: AtomicUsize,
}

/// The body of a request, counted as it comes.
#[derive(Debug)]
pub struct Counted<B = RequestBody> {
    body: B,
    share: Arc<Share>,
    message: Progress,
    /// Whether one message after the other is served, and not all together at the end.
    streams: bool,
    late: Option<Pin<Box<Sleep>>>,
}

/// How much of a message has come.
#[derive(Debug, Default)]
struct Progress {
    prefix: [u8; PREFIX_BYTES],
    bytes: usize,
    whole: bool,
}

impl Reading {
    pub fn new(request_bytes_max: usize) -> Arc<Self> {
        let bytes_max = READING_BYTES_MAX.max(request_bytes_max);
        Arc::new(Self { bytes: AtomicUsize::new(0), bytes_max })
    }

    pub fn share(self: &Arc<Self>) -> Arc<Share> {
        Arc::new(Share { of: self.clone(), bytes: AtomicUsize::new(0) })
    }
}

impl Share {
    /// Has so many bytes from here on, if there is room.
    pub fn set(&self, bytes: usize) -> Result<(), Status> {
        let had = self.bytes.load(Ordering::Relaxed);
        if bytes == had {
            return Ok(());
        }
        if bytes < had {
            self.of.bytes.fetch_sub(had - bytes, Ordering::Relaxed);
        } else {
            let more = bytes - had;
            let all = self.of.bytes.fetch_add(more, Ordering::Relaxed) + more;
            if all > self.of.bytes_max {
                self.of.bytes.fetch_sub(more, Ordering::Relaxed);
                let max = self.of.bytes_max;
                let message = format!(
                    "the proxy has reached its limit of {max} bytes of requests in progress; try again later"
                );
                return Err(Status::resource_exhausted(message));
            }
        }
        self.bytes.store(bytes, Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let bytes = *self.bytes.get_mut();
        if bytes > 0 {
            self.of.bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl<B> Counted<B> {
    pub fn new(body: B, share: Arc<Share>, streams: bool) -> Self {
        Self { body, share, message: Progress::default(), streams, late: None }
    }
}

impl Progress {
    /// Takes what belongs to the message off `bytes`, or to the next one if this is whole.
    fn advance(&mut self, bytes: &mut &[u8]) {
        if self.whole {
            *self = Self::default();
        }
        if self.bytes < PREFIX_BYTES {
            let (now, rest) = bytes.split_at(bytes.len().min(PREFIX_BYTES - self.bytes));
            self.prefix[self.bytes..][..now.len()].copy_from_slice(now);
            self.bytes += now.len();
            *bytes = rest;
            if self.bytes < PREFIX_BYTES {
                return;
            }
        }
        let [_, length @ ..] = self.prefix;
        let open = PREFIX_BYTES + u32::from_be_bytes(length) as usize - self.bytes;
        let now = open.min(bytes.len());
        self.bytes += now;
        *bytes = &bytes[now..];
        self.whole = now == open;
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Counted<B>
where
    B::Error: Into<tonic::codegen::StdError>,
{
    type Data = Bytes;
    type Error = tonic::codegen::StdError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.streams && self.message.whole {
            // Who asks for the next one has dealt with the last.
            self.share.set(0)?;
        }
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
            let Some(late) = &mut self.late else { return Poll::Pending };
            ready!(late.as_mut().poll(context));
            let message =
                format!("the request did not arrive completely within {ARRIVES_WITHIN:?}");
            return Poll::Ready(Some(Err(Status::deadline_exceeded(message).into())));
        };
        let frame = match frame {
            Some(Ok(frame)) => frame,
            Some(Err(error)) => return Poll::Ready(Some(Err(error.into()))),
            None => return Poll::Ready(None),
        };
        let Self { share, message, late, .. } = &mut *self;
        let mut rest = frame.data_ref().map_or(&[][..], |data| data);
        // A message counts until the next one begins, or all has been served.
        while !rest.is_empty() {
            message.advance(&mut rest);
            if let Err(full) = share.set(message.bytes.saturating_sub(UNCOUNTED_BYTES)) {
                return Poll::Ready(Some(Err(full.into())));
            }
        }
        if message.whole || message.bytes <= UNCOUNTED_BYTES {
            *late = None;
        } else if late.is_none() {
            *late = Some(Box::pin(tokio::time::sleep(ARRIVES_WITHIN)));
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_told_apart_however_they_are_cut() {
        let stream = [&[0, 0, 0, 0, 3, 1, 2, 3][..], &[0; 5], &[0, 0, 0, 0, 1, 9]].concat();
        for cut in 1..stream.len() {
            let mut message = Progress::default();
            let mut ends = Vec::new();
            for mut piece in stream.chunks(cut) {
                while !piece.is_empty() {
                    message.advance(&mut piece);
                    ends.extend(message.whole.then_some(message.bytes));
                }
            }
            assert_eq!(ends, [8, 5, 6], "in pieces of {cut}");
        }
    }

    #[test]
    fn what_all_requests_have_is_bounded_and_given_back() {
        let reading = Reading::new(0);
        let one = reading.share();
        let other = reading.share();
        one.set(READING_BYTES_MAX - 10).unwrap();
        assert_eq!(other.set(11).unwrap_err().code(), tonic::Code::ResourceExhausted);
        other.set(10).unwrap();
        // A smaller message has come after the large one.
        one.set(0).unwrap();
        other.set(READING_BYTES_MAX).unwrap();
        drop(other);
        assert_eq!(reading.bytes.load(Ordering::Relaxed), 0);
        one.set(READING_BYTES_MAX).unwrap();
    }
}
