//! Makes the large messages of a gRPC request wait for the memory budget before they are read.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::body::{Body, Frame, SizeHint};
use remoting::budget::{Busy, Reservation, UNCOUNTED_BYTES_MAX, Upload};
use tonic::Status;

use crate::http2::stream::RequestBody;

/// What stands before each message: whether it is compressed, and its length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// The body of a request, with the reservation for its current message.
pub struct Counted {
    body: RequestBody,
    message: Progress,
    /// Whether one message after the other is served, and not all together at the end.
    streams: bool,
    waiting: Option<BoxFuture<'static, Result<Reservation, Busy>>>,
    upload: Option<Box<Upload>>,
}

/// How much of a message has come.
#[derive(Debug, Default)]
struct Progress {
    prefix: [u8; PREFIX_BYTES],
    bytes: usize,
    whole: bool,
}

impl Counted {
    pub fn new(body: RequestBody, streams: bool) -> Self {
        Self { body, message: Progress::default(), streams, waiting: None, upload: None }
    }

    /// Ends the reservation before the end of the call.
    pub(crate) fn release(&mut self) {
        self.upload = None;
    }

    /// Waits until the rest of the current message may be read.
    fn poll_reserved(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Busy>> {
        let length = self.message.length().filter(|length| *length > UNCOUNTED_BYTES_MAX);
        let Some(length) = length.filter(|_| self.upload.is_none() && !self.message.whole) else {
            return Poll::Ready(Ok(()));
        };

        let waiting = self.waiting.get_or_insert_with(|| self.body.streams.clone().reserve(length));
        let reserved = ready!(waiting.as_mut().poll(context));
        self.waiting = None;
        self.upload = Some(Box::new(Upload::new(reserved?)));
        Poll::Ready(Ok(()))
    }
}

impl std::fmt::Debug for Counted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.message.fmt(f)
    }
}

impl Progress {
    /// The length of the message, if its prefix has arrived.
    fn length(&self) -> Option<usize> {
        let [_, length @ ..] = self.prefix;
        (self.bytes >= PREFIX_BYTES).then(|| u32::from_be_bytes(length) as usize)
    }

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

impl Body for Counted {
    type Data = Bytes;
    type Error = tonic::codegen::StdError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        if let Err(busy) = ready!(this.poll_reserved(context)) {
            return Poll::Ready(Some(Err(Status::resource_exhausted(busy.to_string()).into())));
        }

        let frame = match Pin::new(&mut this.body).poll_frame(context) {
            Poll::Ready(Some(frame)) => frame?,
            Poll::Ready(None) => return Poll::Ready(None),
            Poll::Pending => {
                let Some(upload) = &mut this.upload else { return Poll::Pending };
                let stalled = ready!(upload.poll_stalled(context, this.message.bytes));
                return Poll::Ready(Some(Err(Status::unavailable(stalled.to_string()).into())));
            }
        };

        let mut rest = frame.data_ref().map_or(&[][..], |data| data);
        while !rest.is_empty() {
            this.message.advance(&mut rest);
            if this.streams && this.message.whole {
                this.release();
            }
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
}
