//! The two directions of an HTTP/2 stream: the body of its request, and its response.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, UNIX_EPOCH};

use bytes::{Buf as _, Bytes};
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::header::{CONTENT_LENGTH, DATE};
use http::{HeaderMap, Response};
use hyper::body::{Body, Frame, SizeHint};
use remoting::budget::Streams;
use remoting::clock;
use remoting::unread::Unread;

use super::arrivals::{Arrival, Arrivals};

/// These headers describe a connection of HTTP/1.1, and HTTP/2 forbids them.
const CONNECTION_HEADERS: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// A larger end of a body is sent as the window allows, which shows that the client is reading.
const LAST_BYTES_MAX: usize = 256 * 1024;

/// The body of a request, without its trailers.
#[derive(Debug)]
pub struct RequestBody {
    pub(super) data: RecvStream,
    /// The bytes that are still to come, if the request states its length.
    pub(super) length: Option<u64>,
    /// The streams of the connection that wait for memory.
    pub streams: Arc<Streams>,
}

pub(super) fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let Some(bytes) = ready!(self.data.poll_data(cx)?) else { return Poll::Ready(None) };
        self.data.flow_control().release_capacity(bytes.len())?;
        self.length = self.length.map(|length| length.saturating_sub(bytes.len() as u64));
        Poll::Ready(Some(Ok(Frame::data(bytes))))
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// The client has reset the stream, or its connection has ended.
#[derive(Debug)]
pub(crate) struct Gone;

impl From<h2::Error> for Gone {
    fn from(error: h2::Error) -> Self {
        tracing::debug!(%error, "cannot respond on an HTTP/2 stream");
        Self
    }
}

/// A response that has not begun. Dropping it resets the stream.
#[derive(Debug)]
pub(crate) struct Responder {
    pub(super) stream: SendResponse<Bytes>,
    /// The response to a HEAD request has the headers of its body, but not the body.
    pub(super) is_head: bool,
    /// While this is present, the call counts as open.
    pub(super) arrivals: Option<Arc<Arrivals>>,
    /// The count of the connection. It includes the data in the queues of `h2`.
    pub(crate) unread: Unread,
}

impl Responder {
    /// Marks `arrival` if the response, whose end follows at once, may not reach the client.
    pub(crate) fn watch(&mut self, arrival: Arc<Arrival>) {
        if let Some(arrivals) = self.arrivals.take() {
            arrivals.watch(self.stream.stream_id().as_u32(), arrival);
        }
    }

    /// Awaits `work` for as long as the client waits for the response.
    pub(crate) async fn await_work<F: Future>(
        &mut self,
        mut work: Pin<&mut F>,
    ) -> Result<F::Output, Gone> {
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => self.stream.poll_reset(cx).map(|_| Err(Gone)),
        })
        .await
    }

    /// Sends the head of a response that has a body. The body takes over `unread`.
    pub(crate) fn begin(&mut self, head: Response<()>) -> Result<ResponseBody, Gone> {
        let stream = self.stream.send_response(head, false)?;
        Ok(ResponseBody { stream, unread: std::mem::take(&mut self.unread) })
    }

    /// Sends a response without a body.
    pub(crate) fn end(&mut self, head: Response<()>) -> Result<(), Gone> {
        Ok(self.stream.send_response(head, true).map(drop)?)
    }

    /// Sends any response. Its body is read only as fast as the client receives it.
    pub(crate) async fn send(
        &mut self,
        response: Response<impl Body<Data = Bytes>>,
    ) -> Result<(), Gone> {
        let (mut head, body) = response.into_parts();
        for name in CONNECTION_HEADERS {
            head.headers.remove(name);
        }
        let now = UNIX_EPOCH + Duration::from_millis(clock::now_ms().unsigned_abs());
        head.headers.extend(httpdate::fmt_http_date(now).parse().ok().map(|date| (DATE, date)));
        if let Some(length) = body.size_hint().exact().filter(|length| *length > 0) {
            head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
        }
        if self.is_head || body.is_end_stream() {
            return self.end(Response::from_parts(head, ()));
        }
        self.begin(Response::from_parts(head, ()))?.copy(pin!(body)).await
    }
}

/// The rest of a response whose head has been sent.
#[derive(Debug)]
pub(crate) struct ResponseBody {
    stream: SendStream<Bytes>,
    pub(crate) unread: Unread,
}

impl ResponseBody {
    /// Sends as fast as the client's window allows, because `h2` buffers any amount of data. After an error, `bytes` has the
    /// part that was not sent.
    pub(crate) async fn send(&mut self, bytes: &mut Bytes) -> Result<(), Gone> {
        while !bytes.is_empty() {
            self.stream.reserve_capacity(bytes.len());
            while self.stream.capacity() == 0 {
                poll_fn(|cx| self.stream.poll_capacity(cx)).await.ok_or(Gone)??;
                self.unread.progressed();
            }
            let count = self.stream.capacity().min(bytes.len());
            self.stream.send_data(bytes.slice(..count), false)?;
            bytes.advance(count);
        }
        Ok(())
    }

    /// Sends the last bytes and the trailers. The stream counts towards the connection's limit until they are written.
    pub(crate) fn end(mut self, bytes: Bytes, trailers: HeaderMap) -> Result<(), Gone> {
        if !bytes.is_empty() {
            self.stream.send_data(bytes, false)?;
        }
        Ok(self.stream.send_trailers(trailers)?)
    }

    async fn copy(mut self, mut body: Pin<&mut impl Body<Data = Bytes>>) -> Result<(), Gone> {
        loop {
            let next = poll_fn(|cx| match self.stream.poll_reset(cx) {
                Poll::Ready(_) => Poll::Ready(Err(Gone)),
                Poll::Pending => body.as_mut().poll_frame(cx).map_err(drop).map(Ok),
            });
            match next.await?.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(bytes))) => {
                    let mut bytes = self.unread.attach(bytes);
                    if body.is_end_stream() && bytes.len() <= LAST_BYTES_MAX {
                        return Ok(self.stream.send_data(bytes, true)?);
                    }
                    self.send(&mut bytes).await?;
                }
                Some(Ok(Err(trailers))) => {
                    return self.end(Bytes::new(), trailers.into_trailers().unwrap_or_default());
                }
                // The client must not take a part of the body for the whole.
                Some(Err(())) => {
                    self.stream.send_reset(Reason::INTERNAL_ERROR);
                    return Ok(());
                }
                None => return Ok(self.stream.send_data(Bytes::new(), true)?),
            }
        }
    }
}
