//! The body of an HTTP response: complete, or streamed in chunks.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use hyper::body::{Frame, SizeHint};

use crate::unread::Unread;

/// A counted body is passed on in slices of this size, which show that the client is reading.
const SLICE_BYTES: usize = 256 * 1024;

pub struct Body(Kind);

enum Kind {
    Whole(Bytes),
    /// The rest of a complete body that counts as unread.
    Sliced(Bytes, Unread),
    Pieces(Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>),
}

impl Body {
    pub fn whole(bytes: Bytes) -> Self {
        Self(Kind::Whole(bytes))
    }

    pub fn stream(pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Self {
        Self(Kind::Pieces(Box::pin(pieces)))
    }

    /// Counts the data as unread until it is written.
    pub(super) fn counted(self, unread: Unread) -> Self {
        match self.0 {
            Kind::Whole(bytes) | Kind::Sliced(bytes, _) => {
                Self(Kind::Sliced(unread.attach(bytes), unread))
            }
            Kind::Pieces(pieces) => Self::stream(pieces.map_ok(move |piece| unread.attach(piece))),
        }
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Kind::Whole(bytes) | Kind::Sliced(bytes, _) => write!(f, "{} bytes", bytes.len()),
            Kind::Pieces(_) => f.write_str("pieces"),
        }
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match &mut self.0 {
            Kind::Whole(bytes) | Kind::Sliced(bytes, _) if bytes.is_empty() => Poll::Ready(None),
            Kind::Sliced(rest, unread) if rest.len() > SLICE_BYTES => {
                unread.progressed();
                Poll::Ready(Some(Ok(Frame::data(rest.split_to(SLICE_BYTES)))))
            }
            Kind::Whole(bytes) | Kind::Sliced(bytes, _) => {
                Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes)))))
            }
            Kind::Pieces(pieces) => {
                pieces.as_mut().poll_next(cx).map(|piece| piece.map(|piece| piece.map(Frame::data)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(&self.0, Kind::Whole(bytes) | Kind::Sliced(bytes, _) if bytes.is_empty())
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Whole(bytes) | Kind::Sliced(bytes, _) => SizeHint::with_exact(bytes.len() as u64),
            Kind::Pieces(_) => SizeHint::default(),
        }
    }
}
