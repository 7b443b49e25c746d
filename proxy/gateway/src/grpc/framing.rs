//! The framing of gRPC on an HTTP/2 stream, for calls that have one request message.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Instant;

use bytes::{Buf as _, Bytes, BytesMut};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};
use hyper::body::Body as _;
use prost::Message;
use tonic::Status;
use tonic::metadata::{GRPC_CONTENT_TYPE, MetadataValue};

use crate::http2::stream::{Gone, Responder, ResponseBody};
use crate::reading::{Counted, PREFIX_BYTES};

/// The buffer of a request grows by at most this factor, whatever length the request claims.
const GROWTH: usize = 16;
/// The first buffer of a response, which holds the result of a send or an acknowledgement.
const FIRST_BYTES: usize = 256;
/// A response with many messages is passed on in pieces of about this size.
const PIECE_BYTES: usize = 32 * 1024;

/// Reads the only message of a request. A message that arrives in one frame is not copied.
pub(super) async fn read(body: &mut Counted, bytes_max: usize) -> Result<Bytes, Status> {
    let mut first = Bytes::new();
    let mut joined = BytesMut::new();
    let mut expected = None;
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await {
        let piece = frame.map_err(Status::from_error)?.into_data().unwrap_or_default();
        if first.is_empty() && joined.is_empty() {
            first = piece;
        } else if !piece.is_empty() {
            let received = first.len() + joined.len() + piece.len();
            if let Some(all) = expected.filter(|_| received > joined.capacity()) {
                joined.reserve(usize::min(all, GROWTH * received) - joined.len());
            }
            joined.extend_from_slice(&std::mem::take(&mut first));
            joined.extend_from_slice(&piece);
        }
        let received: &[u8] = if joined.is_empty() { &first } else { &joined };
        expected = received.first_chunk().map(|prefix| length(*prefix, bytes_max)).transpose()?;
        if expected.is_some_and(|all| received.len() > all) {
            return Err(Status::internal("the call has more than one request message"));
        }
    }
    let mut message = if joined.is_empty() { first } else { joined.freeze() };
    if expected != Some(message.len()) {
        return Err(Status::internal("the request message is missing or incomplete"));
    }
    message.advance(PREFIX_BYTES);
    Ok(message)
}

/// The length of a message with its prefix.
fn length([flag, length @ ..]: [u8; PREFIX_BYTES], bytes_max: usize) -> Result<usize, Status> {
    if flag != 0 {
        let mut status = Status::unimplemented(
            "compressed requests are not supported; turn off gRPC's compression",
        );
        status
            .metadata_mut()
            .insert("grpc-accept-encoding", MetadataValue::from_static("identity"));
        return Err(status);
    }
    match u32::from_be_bytes(length) as usize {
        length if length <= bytes_max => Ok(PREFIX_BYTES + length),
        length => Err(Status::out_of_range(format!(
            "the request is too large: it has {length} bytes, and the limit is {bytes_max}; send less in one call"
        ))),
    }
}

/// The messages of a response that ends with gRPC's status OK.
#[derive(Debug)]
pub(super) struct Writer {
    body: ResponseBody,
    buffer: Vec<u8>,
    /// The number of messages in `buffer`.
    buffered: usize,
}

/// The client has gone, and cannot have received this number of the last messages.
#[derive(Debug)]
pub(super) struct Unsent(pub(super) usize);

impl Writer {
    pub(super) fn begin(responder: &mut Responder, metadata: HeaderMap) -> Result<Self, Gone> {
        let mut head = Response::new(());
        *head.headers_mut() = metadata;
        head.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
        let buffer = Vec::with_capacity(FIRST_BYTES);
        Ok(Self { body: responder.begin(head)?, buffer, buffered: 0 })
    }

    pub(super) fn push(&mut self, message: &impl Message) {
        let length = message.encoded_len();
        if self.buffer.capacity() - self.buffer.len() < PREFIX_BYTES + length {
            // A small message usually follows a large one.
            self.buffer.reserve(PREFIX_BYTES + length + FIRST_BYTES);
        }
        self.buffer.push(0);
        self.buffer.extend_from_slice(&(length as u32).to_be_bytes());
        // `encode` would compute the length again.
        message.encode_raw(&mut self.buffer);
        self.buffered += 1;
    }

    /// Sends the buffer if it is full, so that a slow client holds back the next message. It counts as gone at `deadline`.
    pub(super) async fn make_room(&mut self, deadline: Instant) -> Result<(), Unsent> {
        if self.buffer.len() < PIECE_BYTES {
            return Ok(());
        }
        let piece = self.body.unread.attach(std::mem::take(&mut self.buffer));
        let mut rest = piece.clone();
        let messages = std::mem::take(&mut self.buffered);
        if let Ok(Ok(())) =
            tokio::time::timeout_at(deadline.into(), self.body.send(&mut rest)).await
        {
            return Ok(());
        }
        Err(Unsent(messages - whole_messages(&piece[..piece.len() - rest.len()])))
    }

    pub(super) fn end(self) -> Result<(), Unsent> {
        let mut trailers = HeaderMap::new();
        trailers.insert(Status::GRPC_STATUS, const { HeaderValue::from_static("0") });
        let last = self.body.unread.attach(self.buffer);
        self.body.end(last, trailers).map_err(|Gone| Unsent(self.buffered))
    }
}

/// Counts the messages of a response that end within these bytes.
fn whole_messages(mut bytes: &[u8]) -> usize {
    let mut count = 0;
    while let Some(([_, length @ ..], rest)) = bytes.split_first_chunk::<PREFIX_BYTES>()
        && let Some(next) = rest.get(u32::from_be_bytes(*length) as usize..)
    {
        (bytes, count) = (next, count + 1);
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_counts_when_its_last_byte_is_sent() {
        let bytes = b"\0\0\0\0\x02ab\0\0\0\0\0\0\0\0\0\x01c";
        for (sent, count) in [(0, 0), (4, 0), (6, 0), (7, 1), (11, 1), (12, 2), (17, 2), (18, 3)] {
            assert_eq!(whole_messages(&bytes[..sent]), count, "{sent}");
        }
    }
}
